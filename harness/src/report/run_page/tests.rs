//! Tests of a run's HTML report and its JSON counterpart, for every verdict.

use base64::Engine;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use squall_checker::check::NodeTraceAvailability;
use squall_checker::history::History;
use squall_checker::trace::NodeTraces;

use super::SCRIPT;
use crate::report::tests::fixture::RunFixture;
use crate::report::{HtmlReportInputs, Report};
use crate::results::RenderedReport;

fn render_page(fixture: &RunFixture) -> RenderedReport {
    let history = History::read(fixture.to_jsonl().as_bytes()).unwrap();
    let traces = NodeTraces::default();
    let report = Report::from_history(&history, NodeTraceAvailability::AtHand(&traces));
    let material =
        HtmlReportInputs { history: &history, traces: Some(&traces), folder: None, named: "a-run" };
    let page = report.page(&material);
    assert_eq!(page, report.page(&material), "it follows from the history alone");
    page
}

/// Returns the text of the page's heading and the parsed JSON report.
fn heading_and_json(fixture: &RunFixture) -> (String, Value) {
    let RenderedReport { html, json } = render_page(fixture);
    let heading = html.split_once("<h1>").unwrap().1.split_once("</h1>").unwrap().0;
    let fragments: Vec<&str> =
        heading.split('<').map(|tag| tag.split_once('>').map_or(tag, |(_, text)| text)).collect();
    (fragments.concat().replace('\n', " ").trim().to_owned(), serde_json::from_str(&json).unwrap())
}

#[test]
fn a_valid_run_shows_what_was_checked_and_the_operation_count() {
    let (heading, data) = heading_and_json(&RunFixture::valid());
    assert_eq!(heading, "✓ VALID All 2 keys are linearizable.");
    assert!(render_page(&RunFixture::valid()).html.contains("697 operations"));
    let rules = data["rules"].as_array().unwrap();
    assert!(rules.len() >= 4 && rules.iter().all(|rule| rule["verdict"] == "valid"), "{rules:?}");
}

#[test]
fn the_page_of_a_debug_build_warns_about_its_latencies() {
    let mut fixture = RunFixture::valid();
    assert!(!render_page(&fixture).html.contains("debug build"));
    fixture.header["debug_build"] = json!(true);
    assert!(render_page(&fixture).html.contains("debug build"));
    assert_eq!(heading_and_json(&fixture).1["debug_build"], true);
}

#[test]
fn a_violation_is_reported_with_its_time_and_active_faults() {
    let mut fixture = RunFixture::valid();
    fixture.add_stale_read("k3");
    let (heading, data) = heading_and_json(&fixture);
    assert!(heading.starts_with("✕ INVALID 1 of 357 reads was stale"), "{heading}");
    assert_eq!(data["sentence"], data["violations"][0]["sentence"]);
    assert_eq!(data["meanwhile"], "Faults active at that time: partition (halves) since 1.501 s.");
    let html = render_page(&fixture).html;
    assert!(html.contains("data-key=\"v\""), "there is a way to the violation");
}

#[test]
fn a_run_that_proves_nothing_names_a_remedy() {
    let mut fixture = RunFixture::valid();
    fixture.header["requested"] = json!(["partition", "kill", "pause"]);
    let (heading, data) = heading_and_json(&fixture);
    assert!(heading.starts_with("∅ VACUOUS "), "{heading}");
    assert_eq!(data["account"]["gaps"][0]["withholds_valid"], true);
    assert!(data["rules"][0]["evidence"][0].as_str().is_some_and(|it| it.starts_with("remedy: ")));
}

#[test]
fn a_truncated_or_unhealed_run_explains_why_it_has_no_verdict() {
    let mut fixture = RunFixture::valid();
    fixture.end = None;
    assert_eq!(
        heading_and_json(&fixture).0,
        "? UNKNOWN The history is incomplete: the harness was killed."
    );
    let mut fixture = RunFixture::valid();
    fixture.change_stage(2, "healed", |value| value["probe"] = json!({"ok": false}));
    assert!(
        heading_and_json(&fixture).0.starts_with("! HARNESS ERROR "),
        "{}",
        heading_and_json(&fixture).0
    );
}

#[test]
fn a_history_without_operations_has_a_page_without_an_axis() {
    let history = History::read(&b""[..]).unwrap();
    let report = Report::from_history(&history, NodeTraceAvailability::Missing);
    let material = HtmlReportInputs { history: &history, traces: None, folder: None, named: "x" };
    let html = report.page(&material).html;
    assert!(!html.contains("<script") && html.contains("VACUOUS"), "{html}");
}

#[test]
fn the_page_fetches_nothing_and_has_no_handler_in_its_markup() {
    let mut fixture = RunFixture::valid();
    fixture.add_stale_read("k\"></script><img src=x onerror=a()>");
    let html = render_page(&fixture).html;
    let markup = html.replace(SCRIPT, "");
    for tag in markup.split('<').filter_map(|piece| piece.split_once('>')).map(|(tag, _)| tag) {
        // Drops the attribute values, which may contain arbitrary text.
        let names: String = tag.split('"').step_by(2).collect();
        for forbidden in [" style=", " on", " src=", "img", "iframe", "object"] {
            assert!(!names.contains(forbidden), "{forbidden} in <{tag}>");
        }
    }
    for forbidden in ["innerHTML", "insertAdjacentHTML", "eval(", "fetch(", "http"] {
        assert!(!SCRIPT.contains(forbidden), "{forbidden}");
    }
}

#[test]
fn the_policy_allows_the_script_of_the_page() {
    let hash = base64::engine::general_purpose::STANDARD.encode(Sha256::digest(SCRIPT));
    let page = crate::report::page::render_document(
        "",
        super::PageKind::Scripted(SCRIPT),
        &maud::html! {},
    );
    assert!(page.contains(&format!("script-src 'sha256-{hash}'")), "{page}");
}

#[test]
fn the_script_stays_short_enough_to_be_read() {
    for file in [include_str!("../assets/axis.js"), include_str!("../assets/axis_controls.js")] {
        assert!(file.lines().count() < 310 && file.lines().all(|line| line.chars().count() <= 100));
    }
}
