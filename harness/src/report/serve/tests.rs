//! Tests of the report server, with ordinary browser requests and with malicious paths and hosts.

use std::path::Path;
use std::time::SystemTime;

use http_body_util::{BodyExt, Empty};
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use squall_checker::verdict::Verdict;

use super::query::{ListQuery, SortColumn};
use super::routes::ResultsSite;
use super::runs::RunIndexEntry;
use crate::report::RunListEntry;
use crate::results::RunDirectory;

fn sample_card(name: &str, verdict: Verdict, operations: u64) -> RunListEntry {
    RunListEntry {
        name: name.into(),
        verdict: Some(verdict),
        sentence: format!("why {name}"),
        system: "raft, 3 nodes".into(),
        workload: "register".into(),
        faults: ["kill".to_owned()].into(),
        operations,
        seed: 7,
        group: (verdict == Verdict::Invalid).then(|| "raft: linearizability: key … is".into()),
    }
}

/// Creates a results directory with a minimal run directory for each card.
fn results_dir(cards: &[RunListEntry]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for card in cards {
        let run = RunDirectory::create_at_path(&dir.path().join(&card.name)).unwrap();
        let (card_json, more) = (serde_json::to_string(card).unwrap(), "x".repeat(9_000));
        let json = format!("{{\"squall_report\": 1, \"run\": {card_json}, \"more\": \"{more}\"}}");
        std::fs::write(run.report_data(), json).unwrap();
        std::fs::write(run.report_page(), format!("<p>{}</p>", card.name)).unwrap();
        std::fs::write(run.root().join("secret"), "secret").unwrap();
    }
    std::fs::write(dir.path().join("outside.json"), "secret").unwrap();
    dir
}

fn send_request(dir: &Path, method: &str, host: &str, uri: &str) -> (StatusCode, Vec<u8>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().build().unwrap();
    let site = ResultsSite::new(
        dir,
        super::SiteSources {
            trends_page: |_| Ok(Some("<main>nights</main>".into())),
            archive: |run| Ok(std::fs::File::open(run.report_page())?),
        },
        "127.0.0.1:7070".parse().unwrap(),
    );
    let request = Request::builder().method(method).uri(uri).header("host", host);
    let request = request.body(Empty::<Bytes>::new()).unwrap();
    runtime.block_on(async {
        let response = site.response(&request).await;
        let status = response.status();
        (status, response.into_body().collect().await.unwrap().to_bytes().to_vec())
    })
}

fn get(dir: &Path, uri: &str) -> (StatusCode, String) {
    let (status, body) = send_request(dir, "GET", "127.0.0.1:7070", uri);
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[test]
fn runs_are_searched_filtered_and_sorted_by_the_query_string() {
    let runs = [
        sample_card("3-valid", Verdict::Valid, 6),
        sample_card("2-bad", Verdict::Invalid, 7),
        sample_card("1-valid", Verdict::Valid, 5),
    ];
    let runs =
        runs.map(|card| RunIndexEntry::from_run(SystemTime::UNIX_EPOCH, &card.name.clone(), card));
    let names = |query: &str| -> Vec<String> {
        ListQuery::parse(query).select(&runs).into_iter().map(|it| it.card.name.clone()).collect()
    };
    assert_eq!(names(""), ["3-valid", "2-bad", "1-valid"]);
    assert_eq!(names("verdict=invalid"), ["2-bad"]);
    assert_eq!(names("q=RAFT+why%203-&sort=seed&odd=1"), ["3-valid"]);
    assert_eq!(names("sort=operations"), ["2-bad", "3-valid", "1-valid"]);
    assert_eq!(names("group=raft%3A+linearizability%3A+key+%E2%80%A6+is"), ["2-bad"]);
    let query = ListQuery {
        search: "a b/&=%é".into(),
        group: "x: y".into(),
        kind: "release check".into(),
        sort: SortColumn::Seed,
        page: 3,
        verdict: None,
    };
    assert_eq!(ListQuery::parse(query.url().split_once('?').unwrap().1), query);
}

#[test]
fn the_list_is_served_as_html_and_json_and_each_run_has_a_page() {
    let dir = results_dir(&[
        sample_card("2-bad", Verdict::Invalid, 7),
        sample_card("3-valid", Verdict::Valid, 6),
    ]);
    let (status, html) = get(dir.path(), "/?verdict=invalid");
    assert!(status == 200 && html.contains("/2-bad/") && !html.contains("/3-valid/"), "{html}");
    let (_, json) = get(dir.path(), "/runs.json?q=valid");
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!((&json["found"], &json["runs"][0]["name"]), (&2.into(), &"3-valid".into()));
    assert_eq!(get(dir.path(), "/2-bad/"), (StatusCode::OK, "<p>2-bad</p>".into()));
    let (status, archive) = send_request(dir.path(), "GET", "localhost", "/2-bad.tar.gz");
    assert_eq!(status, StatusCode::OK);
    assert_eq!(archive, b"<p>2-bad</p>");
}

#[test]
fn a_run_page_links_to_the_list_and_node_logs_are_served() {
    let dir = results_dir(&[sample_card("run", Verdict::Valid, 1)]);
    let run = RunDirectory::from_path(dir.path().join("run"));
    std::fs::write(run.report_page(), "<p><b>squall</b></p>").unwrap();
    std::fs::create_dir_all(run.node("n1").log().parent().unwrap()).unwrap();
    std::fs::write(run.node("n1").log(), "elected").unwrap();
    assert_eq!(get(dir.path(), "/run/").1, "<p><a href=\"/\">all runs</a></p>");
    assert_eq!(get(dir.path(), "/run/nodes/n1/log.txt").1, "elected");
    for other in ["/run/nodes/n2/log.txt", "/run/nodes/../log.txt", "/run/nodes//log.txt"] {
        assert_eq!(get(dir.path(), other).0, StatusCode::NOT_FOUND);
    }
}

#[test]
fn campaigns_comparisons_and_gates_are_listed_and_link_back() {
    let dir = results_dir(&[sample_card("run", Verdict::Valid, 1)]);
    let write = |path: &str, text: &str| {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    write("fuzz-7/night.json", r#"{"squall_fuzz": 1, "seed": 7, "systems": ["raft"]}"#);
    write("fuzz-7/summary.json", r#"{"squall_fuzz": 1, "verdict": "invalid"}"#);
    write("fuzz-7/summary.txt", "INVALID  1 different failure in 9 runs\n  raft: x\n");
    write("fuzz-7/fuzz.html", "<main><b>squall</b> the night</main>");
    write("fuzz-7/failures/search-0-0/run 1/report.html", "<main>a run</main>");
    write("compare-3/compare.json", "{}");
    write("compare-3/compare.txt", "Use N=3 R=2 W=2:\nit holds\n\nsetting");
    write("compare-3/compare.html", "<b>squall compare</b>");
    write("gate-4/gate.json", r#"[{"outcome": "passed"}, {"outcome": "unknown"}]"#);
    write("gate-4/gate.txt", "It is not known\n\npassed  x");
    write("other/file.txt", "nothing of ours");
    let (_, html) = get(dir.path(), "/");
    for part in [
        "1 different failure in 9 runs",
        "✕ invalid",
        "Use N=3 R=2 W=2: it holds",
        "It is not known",
        "? unknown",
        "/nights.html",
        "4 of 4 results",
    ] {
        assert!(html.contains(part), "`{part}` is missing: {html}");
    }
    let (_, campaigns) = get(dir.path(), "/?kind=night");
    assert!(campaigns.contains("/fuzz-7/") && !campaigns.contains("/gate-4/"));
    for page in ["/fuzz-7/", "/compare-3/", "/nights.html"] {
        let (status, page) = get(dir.path(), page);
        assert!(status == 200 && page.contains("<a href=\"/\">all runs</a>"), "{page}");
    }
    let (_, run) = get(dir.path(), "/fuzz-7/failures/search-0-0/run%201/report.html");
    assert!(run.contains("href=\"/fuzz-7/\"") && run.contains("a run"), "{run}");
}

#[test]
fn results_in_subdirectories_are_listed_and_gates_name_their_programs() {
    let dir = results_dir(&[]);
    let write = |path: &str, text: &str| {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    for night in ["nights/a+b #1", "team/nights/2"] {
        write(&format!("{night}/summary.json"), r#"{"verdict": "valid"}"#);
        write(&format!("{night}/summary.txt"), &format!("VALID  {}\n  wrapped\n", "x".repeat(70)));
        write(&format!("{night}/fuzz.html"), "<main>a night</main>");
        write(&format!("{night}/failures/1/report.html"), "<main>a run</main>");
    }
    let program = r#"{"path": "/opt/mystore", "version": "1.2"}"#;
    write("gate/gate.json", &format!(r#"[{{"run": "kv.toml --time 3s", "program": {program}}}]"#));
    let (_, html) = get(dir.path(), "/");
    assert!(html.contains("3 of 3 results") && html.contains("kv.toml (mystore 1.2)"), "{html}");
    assert!(html.contains("xx wrapped"), "{html}");
    for url in ["/nights/a%2Bb%20%231/", "/team/nights/2/", "/nights.html", "/team/nights.html"] {
        assert!(html.contains(&format!("href=\"{url}\"")), "{url}: {html}");
        assert_eq!(get(dir.path(), url).0, StatusCode::OK, "{url}");
    }
    let (_, run) = get(dir.path(), "/team/nights/2/failures/1/");
    assert!(run.contains("<a href=\"/team/nights/2/\">back</a>"), "{run}");
}

#[test]
fn a_page_number_beyond_the_last_gives_an_empty_list() {
    let dir = results_dir(&[sample_card("run", Verdict::Valid, 1)]);
    let (status, html) = get(dir.path(), &format!("/?page={}", usize::MAX));
    assert!(status == 200 && !html.contains("/run/") && !html.contains("Older runs"), "{html}");
}

#[test]
fn a_request_path_cannot_reach_arbitrary_files() {
    let dir = results_dir(&[sample_card("run", Verdict::Valid, 1)]);
    for address in [
        "/run/secret",
        "/run/../outside.json",
        "/run/%2e%2e/outside.json",
        "/../run/report.json",
        "/outside.json",
        "/latest/",
        "/run//report.json",
        "/./",
    ] {
        let (status, body) = get(dir.path(), address);
        assert_eq!(status, StatusCode::NOT_FOUND, "{address}: {body}");
        assert!(!body.contains("secret"), "{address}");
    }
}

#[test]
fn posts_and_unknown_host_headers_are_rejected() {
    let dir = results_dir(&[]);
    let status = |method: &str, host: &str| send_request(dir.path(), method, host, "/").0;
    assert_eq!(status("POST", "localhost"), StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(status("GET", "somewhere.example"), StatusCode::MISDIRECTED_REQUEST);
    assert_eq!(status("GET", "localhost:7070"), StatusCode::OK);
    assert_eq!(status("GET", "[::1]:7070"), StatusCode::OK);
}

fn write_files(dir: &Path, files: &[(&str, &str)]) {
    for (path, text) in files {
        let path = dir.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
}

#[test]
fn every_way_to_name_a_result_leads_to_a_page() {
    let dir = results_dir(&[sample_card("a run", Verdict::Valid, 1)]);
    std::os::unix::fs::symlink("a run", dir.path().join("latest")).unwrap();
    write_files(dir.path(), &[("shard/night.json", "{}"), ("gate.html", "<main>own</main>")]);
    write_files(dir.path(), &[("a run/history.jsonl", ""), ("a run/verdict.json", "{}")]);
    write_files(dir.path(), &[("a run/report.html", "<b>squall</b>"), ("shard/1/plan.json", "")]);
    for (url, target) in [
        ("/latest/", "/a%20run/"),
        ("/latest/report.json", "/a%20run/report.json"),
        ("/a%20run", "/a%20run/"),
    ] {
        assert_eq!(get(dir.path(), url), (StatusCode::FOUND, format!("{target}\n")));
    }
    for (url, part) in [
        ("/", "href=\"gate.html\""),
        ("/gate.html", "own"),
        ("/shard/", "squall merge"),
        ("/shard/", "href=\"/shard/1/\""),
        ("/shard/1/", "recorded no history"),
        ("/a%20run/", "href=\"/a%20run.tar.gz\""),
    ] {
        let (status, page) = get(dir.path(), url);
        assert!(status == 200 && page.contains(part), "{url}: {page}");
    }
}

#[test]
fn a_quiet_run_is_running_only_while_its_history_is_locked() {
    let dir = results_dir(&[]);
    let header = r#"{"squall_history":1,"run":"r","seed":7,"system":"s","nodes":["n1"],"workload":"register"}"#;
    write_files(dir.path(), &[("r/history.jsonl", &format!("{header}\n"))]);
    let history =
        std::fs::File::options().append(true).open(dir.path().join("r/history.jsonl")).unwrap();
    history.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    let stopped = get(dir.path(), "/r/").1;
    assert!(stopped.contains("squall check") && !stopped.contains("reload"), "{stopped}");
    history.lock().unwrap();
    let running = get(dir.path(), "/r/").1;
    assert!(running.contains("RUNNING") && running.contains("reload"), "{running}");
}

#[test]
fn a_jobs_row_has_only_its_headline() {
    let dir = results_dir(&[]);
    let text = format!("INVALID  {} failed\npassed consistent reads\n", "x".repeat(62));
    write_files(dir.path(), &[("gate/gate.json", "[]"), ("gate/gate.txt", &text)]);
    let page = get(dir.path(), "/").1;
    assert!(page.contains("x failed") && !page.contains("consistent"), "{page}");
}
