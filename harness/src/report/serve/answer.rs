//! Routes the HTTP requests of `squall serve` to pages and files.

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

use super::jobs::{self, JOBS};
use super::query::{Query, ROWS, Sort, VERDICTS, decoded, encoded};
use super::runs::{Runs, goes_on};
use super::{NightsPage, download};
use crate::report::runs_page::{Listing, Row, live};
use crate::results::RunFolder;
use crate::tasks;

/// Path of the campaign trends page. Its links are relative to the results directory.
const NIGHTS: &str = "nights.html";

pub(super) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The files of a run that may be served, with their content types.
pub(in crate::report) const FILES: [(&str, &str); 14] = [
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
pub(super) struct Site {
    runs: Arc<Runs>,
    nights: NightsPage,
    address: SocketAddr,
}

impl Site {
    pub(super) fn of(folder: &Path, nights: NightsPage, address: SocketAddr) -> Site {
        Site { runs: Arc::new(Runs::of(folder)), nights, address }
    }

    /// Fills the run cache in the background, ahead of the first request.
    pub(super) fn prepare(&self) {
        let runs = self.runs.clone();
        tokio::task::spawn_blocking(move || runs.entries());
    }

    pub(super) async fn answer<B>(&self, request: &Request<B>) -> Response<Body> {
        if request.method() != Method::GET && request.method() != Method::HEAD {
            return refused(StatusCode::METHOD_NOT_ALLOWED, "only GET requests are supported");
        }
        if !self.is_ours(request.headers().get(header::HOST)) {
            return refused(StatusCode::MISDIRECTED_REQUEST, "unknown host name");
        }
        let query = Query::read(request.uri().query().unwrap_or_default());
        let path = decoded(request.uri().path().trim_start_matches('/'));
        let (runs, nights) = (self.runs.clone(), self.nights);
        // Routing reads files, so it runs on a blocking thread.
        let answer = tasks::blocking(move || route(&runs, nights, &path, &query)).await;
        answer.unwrap_or_else(|_| {
            refused(StatusCode::INTERNAL_SERVER_ERROR, "failed to render this page")
        })
    }

    /// Checks the `Host` header to prevent DNS rebinding, in which another site points its own name
    /// at this server in order to read its pages.
    fn is_ours(&self, host: Option<&HeaderValue>) -> bool {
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

fn route(runs: &Runs, nights: NightsPage, path: &str, query: &Query) -> Response<Body> {
    let missing = || refused(StatusCode::NOT_FOUND, "page not found");
    if path.is_empty() {
        return whole(HTML, list(runs, query, |listing| listing.html()).into_bytes());
    }
    if path == "runs.json" {
        let twin = |listing: &Listing<'_>| {
            let runs: Vec<_> = listing.rows.iter().map(|row| &row.card).collect();
            json!({"found": listing.found.0, "all": listing.found.1, "runs": runs}).to_string()
        };
        // List only runs by default, because clients of earlier releases do not know about jobs.
        let kind = if query.kind.is_empty() { "run" } else { &query.kind };
        let query = Query { kind: kind.to_owned(), ..query.clone() };
        return whole(JSON, list(runs, &query, twin).into_bytes());
    }
    if path == NIGHTS {
        return match nights(runs.folder()) {
            Ok(Some(page)) => whole(HTML, with_way_back(page.into_bytes(), "")),
            Ok(None) => missing(),
            Err(error) => refused(StatusCode::INTERNAL_SERVER_ERROR, &format!("{error:#}")),
        };
    }
    if let Some(run) = path.strip_suffix(".tar.gz").and_then(|name| runs.find(name)) {
        return archive(run);
    }
    let (name, file) = path.rsplit_once('/').unwrap_or((path, ""));
    let Some(folder) = runs.below(name) else { return missing() };
    let run = RunFolder::at(&folder);
    let job = JOBS.iter().find(|job| folder.join(job.page).is_file());
    let page = job.map_or("report.html", |job| job.page);
    if file.is_empty() && !folder.join(page).exists() {
        return running(&run, name).unwrap_or_else(missing);
    }
    let file = if file.is_empty() { page } else { file };
    let is_log = file == "log.txt" && folder.parent().is_some_and(|it| it.ends_with("nodes"));
    let of_run = FILES.into_iter().find(|(known, _)| *known == file).map(|(_, kind)| kind);
    let of_job = || match file.rsplit('.').next() {
        _ if JOBS.iter().any(|job| job.page == file) => Some(HTML),
        _ if !jobs::FILES.contains(&file) => None,
        Some("json") => Some(JSON),
        _ => Some(TEXT),
    };
    let Some(kind) = of_run.or_else(of_job).or(is_log.then_some(TEXT)) else { return missing() };
    match std::fs::read(folder.join(file)) {
        Ok(bytes) if kind == HTML => whole(kind, with_way_back(bytes, name)),
        Ok(bytes) => whole(kind, bytes),
        Err(_) => missing(),
    }
}

/// Adds links to the run list and to the run's parent job. They work only on the server.
fn with_way_back(page: Vec<u8>, name: &str) -> Vec<u8> {
    let page = match String::from_utf8(page) {
        Ok(page) => page,
        Err(error) => return error.into_bytes(),
    };
    let mut way = "<a href=\"/\">all runs</a>".to_owned();
    if let Some((job, _)) = name.split_once('/') {
        way += &format!(" <a href=\"/{}/\">back</a>", encoded(job));
    }
    // Comparison and gate pages written before 0.2 include the subcommand in the breadcrumb.
    for sign in ["<b>squall</b>", "<b>squall compare</b>", "<b>squall gate</b>"] {
        if page.contains(sign) {
            return page.replacen(sign, &way, 1).into_bytes();
        }
    }
    page.replacen("<main>", &format!("<main>\n<p class=\"crumb\">{way}</p>"), 1).into_bytes()
}

/// Builds the page of the run list that `query` selects, and formats it with `render`.
fn list(runs: &Runs, query: &Query, show: impl FnOnce(&Listing<'_>) -> String) -> String {
    let entries = runs.entries();
    let chosen = query.choose(&entries);
    let page = chosen.iter().skip(query.page * ROWS).take(ROWS);
    let rows = page.map(|entry| {
        let card = &entry.card;
        let is_open = entry.job.is_none() && card.verdict.is_none();
        let alike = card.group.clone().map(|group| Query { group, ..Query::default() }.address());
        Row {
            card,
            at: entry.at.into(),
            job: entry.job.map(|job| jobs::label(job.kind)),
            goes_on: is_open && runs.find(&card.name).is_some_and(|run| goes_on(&run)),
            alike,
        }
    });
    let with = |change: &dyn Fn(&mut Query)| {
        let mut other = Query { page: 0, ..query.clone() };
        change(&mut other);
        other.address()
    };
    let views = std::iter::once(None).chain(VERDICTS.map(Some)).map(|verdict| {
        let name = verdict.map_or("all", |verdict| verdict.word());
        (name.to_owned(), with(&|other| other.verdict = verdict), query.verdict == verdict)
    });
    let has = |kind: &str| entries.iter().any(|entry| entry.kind() == kind);
    let kinds = ["run"].into_iter().chain(JOBS.iter().map(|job| job.kind));
    let kinds: Vec<_> = kinds.filter(|kind| has(kind)).collect();
    let kinds = kinds.iter().filter(|_| kinds.len() > 1).map(|kind| {
        let is_this = query.kind == *kind;
        let other = if is_this { "" } else { kind };
        (format!("{}s", jobs::label(kind)), with(&|query| query.kind = other.to_owned()), is_this)
    });
    let views = views.chain(kinds);
    let has_more = chosen.len() > (query.page + 1) * ROWS;
    let folder = runs.folder().display().to_string();
    show(&Listing {
        folder: &folder,
        rows: rows.collect(),
        found: (chosen.len(), entries.len()),
        nights: has(JOBS[0].kind).then(|| format!("/{NIGHTS}")),
        search: &query.search,
        views: views.collect(),
        sorts: Sort::ALL.map(|(name, sort)| (name, with(&|other| other.sort = sort))),
        next: has_more.then(|| with(&|other| other.page = query.page + 1)),
    })
}

/// Responds with the live page of a run that has no report yet.
fn running(run: &RunFolder, name: &str) -> Option<Response<Body>> {
    // The last line may be incomplete, which the history reader tolerates.
    let bytes = std::fs::read(run.history()).ok()?;
    let history = History::read(bytes.as_slice()).ok()?;
    Some(whole(HTML, live(name, &history).into_bytes()))
}

fn archive(run: RunFolder) -> Response<Body> {
    let (to, body) = Channel::new(4);
    let name = run.name();
    let mut response = Response::new(body.boxed_unsync());
    let kind = HeaderValue::from_static("application/gzip");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    tokio::task::spawn_blocking(move || download::send(run.root(), &name, to));
    response
}

fn refused(status: StatusCode, why: &str) -> Response<Body> {
    let mut response = whole(TEXT, format!("{why}\n").into_bytes());
    *response.status_mut() = status;
    response
}

fn whole(kind: &'static str, bytes: Vec<u8>) -> Response<Body> {
    let body = Full::new(Bytes::from(bytes)).map_err(|never| match never {}).boxed_unsync();
    let mut response = Response::new(body);
    for (name, value) in [
        (header::CONTENT_TYPE, kind),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, "frame-ancestors 'none'; base-uri 'none'"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
