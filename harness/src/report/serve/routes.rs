//! Routes the HTTP requests of `squall serve` to pages and files.

use std::collections::BTreeSet;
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
use super::query::{ListQuery, ROWS_PER_PAGE, SortColumn, VERDICTS, url_decode};
use super::runs::{RunIndex, RunIndexEntry, is_in_progress};
use crate::report::links::served_dir_url;
use crate::report::runs_page::{RunListRow, RunListing, render_live_page};
use crate::results::RunDirectory;
use crate::support::tasks;

/// File name of the page that shows failure trends across the fuzzing campaigns in a directory.
/// The links on that page are relative to that directory.
const TRENDS_PATH: &str = "nights.html";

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
            Ok(Some(page)) => ok_response(HTML, add_back_links(page.into_bytes(), None)),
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
    let (name, file) = path.rsplit_once('/').unwrap_or((path, ""));
    let Some(dir) = runs.resolve_subdir(name) else { return not_found() };
    let run = RunDirectory::from_path(&dir);
    let job = JOB_KINDS.iter().find(|job| dir.join(job.page).is_file());
    let page = job.map_or("report.html", |job| job.page);
    if file.is_empty() && !dir.join(page).exists() {
        return serve_progress_page(&run, name).unwrap_or_else(not_found);
    }
    let file = if file.is_empty() { page } else { file };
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
    let Some(kind) = run_file_type.or_else(job_file_type).or(is_log.then_some(TEXT)) else {
        return not_found();
    };
    match std::fs::read(dir.join(file)) {
        Ok(bytes) if kind == HTML => {
            ok_response(kind, add_back_links(bytes, enclosing_job(runs, name)))
        }
        Ok(bytes) => ok_response(kind, bytes),
        Err(_) => not_found(),
    }
}

/// Returns the name of the nearest directory above `name` that has the page of a job.
fn enclosing_job<'a>(runs: &RunIndex, name: &'a str) -> Option<&'a str> {
    let mut above = name.rmatch_indices('/').map(|(end, _)| &name[..end]);
    above.find(|dir| JOB_KINDS.iter().any(|job| runs.dir().join(dir).join(job.page).is_file()))
}

/// Returns the directories whose trend pages cover all campaigns among `entries`, with the URLs of
/// these pages. A trend page looks two levels down.
fn trend_pages(entries: &[RunIndexEntry]) -> Vec<(&str, String)> {
    let campaigns = entries.iter().filter(|entry| entry.kind() == JOB_KINDS[0].kind);
    let dirs: BTreeSet<&str> =
        campaigns.map(|entry| entry.card.name.rsplitn(3, '/').nth(2).unwrap_or_default()).collect();
    dirs.into_iter().map(|dir| (dir, served_dir_url(dir) + TRENDS_PATH)).collect()
}

/// Adds navigation links to a page: to the list of runs, and to the job that the run belongs to.
/// They are added when serving, because they do not work in a saved file.
fn add_back_links(page: Vec<u8>, job: Option<&str>) -> Vec<u8> {
    let page = match String::from_utf8(page) {
        Ok(page) => page,
        Err(error) => return error.into_bytes(),
    };
    let mut links = "<a href=\"/\">all runs</a>".to_owned();
    if let Some(job) = job {
        links += &format!(" <a href=\"{}\">back</a>", served_dir_url(job));
    }
    // Comparison and gate pages written before 0.2 include the subcommand in the breadcrumb.
    for marker in ["<b>squall</b>", "<b>squall compare</b>", "<b>squall gate</b>"] {
        if page.contains(marker) {
            return page.replacen(marker, &links, 1).into_bytes();
        }
    }
    page.replacen("<main>", &format!("<main>\n<p class=\"crumb\">{links}</p>"), 1).into_bytes()
}

/// Builds the page of the run list that `query` selects, and formats it with `render`.
fn render_listing(
    runs: &RunIndex,
    query: &ListQuery,
    render: impl FnOnce(&RunListing<'_>) -> String,
) -> String {
    let entries = runs.entries();
    let chosen = query.select(&entries);
    let n_skipped = query.page.saturating_mul(ROWS_PER_PAGE);
    let page = chosen.iter().skip(n_skipped).take(ROWS_PER_PAGE);
    let rows = page.map(|entry| {
        let card = &entry.card;
        let is_unchecked = entry.job.is_none() && card.verdict.is_none();
        let alike =
            card.group.clone().map(|group| ListQuery { group, ..ListQuery::default() }.url());
        RunListRow {
            card,
            started_at: entry.started_at.into(),
            job: entry.job.map(|job| jobs::kind_label(job.kind)),
            is_running: is_unchecked
                && runs.find(&card.name).is_some_and(|run| is_in_progress(&run)),
            same_failure_url: alike,
        }
    });
    let url_with = |change: &dyn Fn(&mut ListQuery)| {
        let mut other = ListQuery { page: 0, ..query.clone() };
        change(&mut other);
        other.url()
    };
    let views = std::iter::once(None).chain(VERDICTS.map(Some)).map(|verdict| {
        let name = verdict.map_or("all", |verdict| verdict.label());
        (name.to_owned(), url_with(&|other| other.verdict = verdict), query.verdict == verdict)
    });
    let has = |kind: &str| entries.iter().any(|entry| entry.kind() == kind);
    let kinds = ["run"].into_iter().chain(JOB_KINDS.iter().map(|job| job.kind));
    let kinds: Vec<_> = kinds.filter(|kind| has(kind)).collect();
    let kinds = kinds.iter().filter(|_| kinds.len() > 1).map(|kind| {
        let is_active = query.kind == *kind;
        let other = if is_active { "" } else { kind };
        (
            format!("{}s", jobs::kind_label(kind)),
            url_with(&|query| query.kind = other.to_owned()),
            is_active,
        )
    });
    let views = views.chain(kinds);
    let has_more = chosen.len().saturating_sub(n_skipped) > ROWS_PER_PAGE;
    let dir = runs.dir().display().to_string();
    render(&RunListing {
        dir: &dir,
        rows: rows.collect(),
        counts: (chosen.len(), entries.len()),
        trend_pages: trend_pages(&entries),
        search: &query.search,
        views: views.collect(),
        sort_links: SortColumn::ALL
            .map(|(name, sort)| (name, url_with(&|other| other.sort = sort))),
        next_url: has_more.then(|| url_with(&|other| other.page = query.page + 1)),
    })
}

/// Responds with a progress page for a run that has no report yet.
fn serve_progress_page(run: &RunDirectory, name: &str) -> Option<Response<ResponseBody>> {
    // The last line may be incomplete, which the history reader tolerates.
    let bytes = std::fs::read(run.history()).ok()?;
    let history = History::read(bytes.as_slice()).ok()?;
    Some(ok_response(HTML, render_live_page(name, &history).into_bytes()))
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
