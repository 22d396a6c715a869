//! Routes the HTTP requests of `squall serve` to pages and files.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use http_body_util::channel::Channel;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use serde_json::json;
use squall_checker::history::History;
use tokio::io::AsyncReadExt;

use super::SiteSources;
use super::jobs::{self, JOB_KINDS};
use super::listing::render_listing;
use super::query::{ListQuery, url_decode};
use super::runs::{RunIndex, is_in_progress};
use crate::report::links::served_dir_url;
use crate::report::runs_page::{RunListing, render_live_page, render_unfinished_page};
use crate::results::RunDirectory;
use crate::support::command_line::SquallCommand;
use crate::support::tasks;

/// File name of the page that shows failure trends across the fuzzing campaigns in a directory.
/// The links on that page are relative to that directory.
pub(super) const TRENDS_PATH: &str = "nights.html";

pub(super) type ResponseBody = UnsyncBoxBody<Bytes, io::Error>;

/// The files of a run that may be served, with their content types.
pub(in crate::report) const RUN_FILES: [(&str, &str); 14] = [
    ("report.html", HTML),
    ("report.json", JSON),
    ("report.txt", TEXT),
    ("verdict.json", JSON),
    ("plan.json", JSON),
    ("replay.json", JSON),
    ("resolved.json", JSON),
    ("history.jsonl", TEXT),
    ("squall.log", TEXT),
    ("witness.txt", TEXT),
    ("witness.html", HTML),
    ("witness.svg", "image/svg+xml"),
    ("spacetime.html", HTML),
    ("spacetime.svg", "image/svg+xml"),
];

const HTML: &str = "text/html; charset=utf-8";
const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// State of the server: the run index and the listening address.
#[derive(Debug)]
pub(super) struct ResultsSite {
    runs: Arc<RunIndex>,
    sources: SiteSources,
    address: SocketAddr,
}

impl ResultsSite {
    pub(super) fn new(dir: &Path, sources: SiteSources, address: SocketAddr) -> ResultsSite {
        ResultsSite { runs: Arc::new(RunIndex::new(dir)), sources, address }
    }

    /// Fills the run cache in the background, ahead of the first request.
    pub(super) fn warm_cache(&self) {
        let runs = self.runs.clone();
        tokio::task::spawn_blocking(move || runs.entries());
    }

    pub(super) async fn response<B>(&self, request: &Request<B>) -> Response<ResponseBody> {
        if request.method() != Method::GET && request.method() != Method::HEAD {
            return error_response(
                StatusCode::METHOD_NOT_ALLOWED,
                "only GET requests are supported",
            );
        }
        if !self.is_allowed_host(request.headers().get(header::HOST)) {
            return error_response(StatusCode::MISDIRECTED_REQUEST, "unknown host name");
        }
        let query = ListQuery::parse(request.uri().query().unwrap_or_default());
        // In a path, unlike in a query, `+` is not a space.
        let path = url_decode(&request.uri().path().trim_start_matches('/').replace('+', "%2B"));
        let (runs, sources) = (self.runs.clone(), self.sources);
        // Routing reads files, so it runs on a blocking thread.
        let answer = tasks::run_blocking(move || route(&runs, sources, &path, &query)).await;
        answer.unwrap_or_else(|_| {
            error_response(StatusCode::INTERNAL_SERVER_ERROR, "failed to render this page")
        })
    }

    /// Checks the `Host` header to prevent DNS rebinding, in which another site points its own name
    /// at this server in order to read its pages.
    fn is_allowed_host(&self, host: Option<&HeaderValue>) -> bool {
        let Some(host) = host.and_then(|host| host.to_str().ok()) else { return false };
        let name = host.rsplit_once(':').map_or(host, |(name, port)| {
            if port.bytes().all(|digit| digit.is_ascii_digit()) { name } else { host }
        });
        let address = name.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
        name == "localhost" || address.is_ok_and(|ip| ip.is_loopback() || !self.is_loopback())
    }

    fn is_loopback(&self) -> bool {
        self.address.ip().is_loopback()
    }
}

fn route(
    runs: &RunIndex,
    sources: SiteSources,
    path: &str,
    query: &ListQuery,
) -> Response<ResponseBody> {
    let not_found = || error_response(StatusCode::NOT_FOUND, "page not found");
    if path.is_empty() {
        return ok_response(
            HTML,
            render_listing(runs, query, |listing| listing.to_html()).into_bytes(),
        );
    }
    if path == "runs.json" {
        let to_json = |listing: &RunListing<'_>| {
            let runs: Vec<_> = listing.rows.iter().map(|row| &row.card).collect();
            json!({"found": listing.counts.0, "all": listing.counts.1, "runs": runs}).to_string()
        };
        // List only runs by default, because clients of earlier releases do not know about jobs.
        let kind = if query.kind.is_empty() { "run" } else { &query.kind };
        let query = ListQuery { kind: kind.to_owned(), ..query.clone() };
        return ok_response(JSON, render_listing(runs, &query, to_json).into_bytes());
    }
    let trends_dir = match path.rsplit_once('/') {
        Some((name, TRENDS_PATH)) => runs.resolve_subdir(name),
        _ => (path == TRENDS_PATH).then(|| runs.dir().to_owned()),
    };
    if let Some(dir) = trends_dir {
        return match (sources.trends_page)(&dir) {
            Ok(Some(page)) => ok_response(HTML, add_back_links(page.into_bytes(), runs, "")),
            Ok(None) => not_found(),
            Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, &format!("{error:#}")),
        };
    }
    if let Some(run) = path.strip_suffix(".tar.gz").and_then(|name| runs.find(name)) {
        return match (sources.archive)(&run) {
            Ok(archive) => archive_response(archive),
            Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, &format!("{error:#}")),
        };
    }
    if let Some(target) = runs.follow_latest(path) {
        return redirect(&target);
    }
    // The links of a page are relative to its directory.
    if runs.resolve_subdir(path).is_some() {
        return redirect(&format!("{path}/"));
    }
    serve_file(runs, path).unwrap_or_else(not_found)
}

/// Returns the name of the page in `dir`, if it has one.
pub(super) fn page_of(dir: &Path) -> Option<&'static str> {
    let mut pages = JOB_KINDS.iter().map(|job| job.page).chain(["report.html"]);
    pages.find(|page| dir.join(page).is_file())
}

/// Responds with a file of a run or a job. A `path` that ends with a slash stands for its page.
fn serve_file(runs: &RunIndex, path: &str) -> Option<Response<ResponseBody>> {
    let (name, file) = path.rsplit_once('/').unwrap_or(("", path));
    let dir = if name.is_empty() { runs.dir().to_owned() } else { runs.resolve_subdir(name)? };
    let file = match page_of(&dir) {
        _ if !file.is_empty() => file,
        Some(page) => page,
        None => {
            let page = render_page_without_report(runs, name, &dir)?;
            return Some(ok_response(HTML, add_back_links(page.into_bytes(), runs, name)));
        }
    };
    let is_in_nodes = |depth| dir.ancestors().nth(depth).is_some_and(|it| it.ends_with("nodes"));
    let is_log = (file == "log.txt" && is_in_nodes(1))
        || (file.ends_with(".log") && dir.ends_with("programs") && is_in_nodes(2));
    let run_file_type =
        RUN_FILES.into_iter().find(|(known, _)| *known == file).map(|(_, kind)| kind);
    let job_file_type = || match file.rsplit('.').next() {
        _ if JOB_KINDS.iter().any(|job| job.page == file) => Some(HTML),
        _ if !jobs::JOB_FILES.contains(&file) => None,
        Some("json") => Some(JSON),
        _ => Some(TEXT),
    };
    let kind = run_file_type.or_else(job_file_type).or(is_log.then_some(TEXT))?;
    let bytes = std::fs::read(dir.join(file)).ok()?;
    Some(ok_response(kind, if kind == HTML { add_back_links(bytes, runs, name) } else { bytes }))
}

/// Returns the name of the nearest directory above `name` that has the page of a job.
fn enclosing_job<'a>(runs: &RunIndex, name: &'a str) -> Option<&'a str> {
    let mut above = name.rmatch_indices('/').map(|(end, _)| &name[..end]);
    above.find(|dir| JOB_KINDS.iter().any(|job| runs.dir().join(dir).join(job.page).is_file()))
}

/// Adds navigation links to a page of the directory `name`: to the list of runs, and to a run's job
/// and archive. They are added when serving, because they do not work in a saved file.
fn add_back_links(page: Vec<u8>, runs: &RunIndex, name: &str) -> Vec<u8> {
    let page = match String::from_utf8(page) {
        Ok(page) => page,
        Err(error) => return error.into_bytes(),
    };
    let mut links = "<a href=\"/\">all runs</a>".to_owned();
    if let Some(job) = enclosing_job(runs, name) {
        links += &format!(" <a href=\"{}\">back</a>", served_dir_url(job));
    }
    if runs.find(name).is_some_and(|run| run.history().is_file() && run.verdict().is_file()) {
        let url = served_dir_url(name);
        links += &format!(" <a href=\"{}.tar.gz\">download the run</a>", url.trim_end_matches('/'));
    }
    // Comparison and gate pages written before 0.2 include the subcommand in the breadcrumb.
    for marker in ["<b>squall</b>", "<b>squall compare</b>", "<b>squall gate</b>"] {
        if page.contains(marker) {
            return page.replacen(marker, &links, 1).into_bytes();
        }
    }
    page.replacen("<main>", &format!("<main>\n<p class=\"crumb\">{links}</p>"), 1).into_bytes()
}

/// Renders the page of a run or a job that is in progress, or that ended without a report.
fn render_page_without_report(runs: &RunIndex, name: &str, dir: &Path) -> Option<String> {
    let run = RunDirectory::from_path(dir);
    // The last line may be incomplete, which the history reader tolerates.
    let bytes = std::fs::read(run.history()).unwrap_or_default();
    let history = History::read(bytes.as_slice()).ok();
    if let Some(history) = history.filter(|it| it.header.is_some() && !run.verdict().exists()) {
        return Some(render_live_page(&dir.display().to_string(), &history, is_in_progress(&run)));
    }
    let entries = runs.entries_below(name);
    let command = |name: &'static str| SquallCommand::new(name).path(dir);
    let advice = if dir.join("night.json").is_file() {
        format!(
            "The campaign is running, was interrupted, or is a shard. `{}` reports on its runs so far.",
            command("merge")
        )
    } else if run.history().is_file() {
        format!("`{}` judges this run.", command("check"))
    } else if run.plan().is_file() {
        "The run has recorded no history.".to_owned()
    } else if !entries.is_empty() {
        "This directory holds other results.".to_owned()
    } else {
        return None;
    };
    Some(render_unfinished_page(name, &advice, &Vec::from_iter(entries.iter().map(|it| &it.card))))
}

/// Redirects to `path`, which is relative to the results directory and not yet encoded.
fn redirect(path: &str) -> Response<ResponseBody> {
    let url = served_dir_url(path);
    let url = if path.ends_with('/') { &url } else { url.trim_end_matches('/') };
    let mut response = error_response(StatusCode::FOUND, url);
    let location = HeaderValue::from_str(url).expect("the URL is percent-encoded");
    response.headers_mut().insert(header::LOCATION, location);
    response
}

fn archive_response(archive: File) -> Response<ResponseBody> {
    let (mut sender, body) = Channel::new(4);
    let mut response = Response::new(body.boxed_unsync());
    let kind = HeaderValue::from_static("application/gzip");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    tokio::spawn(async move {
        let mut archive = tokio::fs::File::from_std(archive);
        let mut chunk = vec![0; 64 << 10];
        // After an error, the client notices that gzip's trailer is missing.
        while let Ok(length @ 1..) = archive.read(&mut chunk).await {
            if sender.send_data(Bytes::copy_from_slice(&chunk[..length])).await.is_err() {
                break;
            }
        }
    });
    response
}

fn error_response(status: StatusCode, message: &str) -> Response<ResponseBody> {
    let mut response = ok_response(TEXT, format!("{message}\n").into_bytes());
    *response.status_mut() = status;
    response
}

fn ok_response(content_type: &'static str, bytes: Vec<u8>) -> Response<ResponseBody> {
    let body = Full::new(Bytes::from(bytes)).map_err(|never| match never {}).boxed_unsync();
    let mut response = Response::new(body);
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, "frame-ancestors 'none'; base-uri 'none'"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
