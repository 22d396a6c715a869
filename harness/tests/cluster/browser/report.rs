//! Browser tests of `report.html`: keyboard and link navigation, hostile text, corrupt data,
//! printing, and disabled scripts.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::chromium::HeadlessChromium;
use super::{HOSTILE_TEXT, WIDTHS};
use crate::common::{Squall, check_installed, exit_code};

/// Builds a history with a stale read during a partition, using `name` for names, keys and values.
fn stale_read_history(name: &str) -> String {
    let header = json!({
        "squall_history": 1, "run": name, "seed": 7, "system": name, "nodes": [name, "n2"],
        "requested": ["partition"], "workload": name, "clients": 3, "seats": 3,
    });
    let mut lines = vec![(0_u64, header)];
    let mut add = |time_ms: u64, kind: &str, process: Value, f: &str, value: Value| {
        let time = time_ms * 1_000_000;
        lines.push((time + 1, json!({"time": time, "type": kind, "process": process, "f": f, "key": name, "value": value, "node": name})));
    };
    for (time_ms, stage) in
        [(5, "asked"), (6, "applied"), (7, "probed"), (90, "heal-asked"), (91, "healed")]
    {
        let value = json!({"id": 0, "stage": stage, "probe": {"ok": true}, "asked": {"partition": {"shape": name}}});
        add(time_ms, "info", json!("nemesis"), "partition", value);
    }
    for (process, f, result, from_ms, to_ms) in [
        (0, "write", format!("{name}1"), 0, 10),
        (1, "write", format!("{name}2"), 20, 30),
        (2, "read", format!("{name}1"), 40, 50),
    ] {
        let argument = if f == "read" { Value::Null } else { json!(result) };
        add(from_ms, "invoke", json!(process), f, argument);
        add(to_ms, "ok", json!(process), f, json!(result));
    }
    lines.sort_by_key(|(time, _)| *time);
    lines.into_iter().map(|(_, line)| format!("{line}\n")).collect()
}

fn render_report(squall: &Squall, name: &str, text: &str) -> PathBuf {
    let path = |extension: &str| squall.dir().join(format!("{name}.{extension}"));
    std::fs::write(path("jsonl"), text).expect("the history can be saved");
    let (history, page) = (path("jsonl"), path("html"));
    let output = squall.run(&[
        "check",
        history.to_str().expect("a path of ours"),
        "--report",
        page.to_str().expect("a path of ours"),
    ]);
    assert_eq!(exit_code(&output), 1, "{name}: {}", output.text());
    assert!(output.stdout.trim_end().ends_with(&format!("{name}.html")), "{}", output.text());
    page
}

/// Saves a copy of `page` as `name`, modified by `change`.
fn modified_copy(page: &Path, name: &str, change: impl FnOnce(String) -> String) -> PathBuf {
    let text = std::fs::read_to_string(page).expect("the page can be read");
    let path = page.with_file_name(name);
    std::fs::write(&path, change(text)).expect("the page can be saved");
    path
}

const READY_JS: &str = "document.documentElement.dataset.ready ?? null";
const DISPLAY_STYLES_JS: &str = "['canvas', '.stage svg'].map((one) => getComputedStyle(document.querySelector(one)).display).join()";

#[test]
#[ignore = "needs Chromium"]
fn the_report_can_be_navigated_by_keyboard_and_by_links() {
    if !check_installed("chromium", "chromium") {
        return;
    }
    let squall = Squall::new();
    let page = render_report(&squall, "plain", &stale_read_history("k3"));
    let mut browser = HeadlessChromium::start(squall.dir());
    for (width, scheme) in WIDTHS.into_iter().zip(["light", "dark"]) {
        browser.load(&page, width, scheme);
        browser.wait_for(READY_JS);
        assert_eq!(
            browser.evaluate(DISPLAY_STYLES_JS),
            "block,none",
            "the canvas replaces the still picture"
        );
        let wide = "document.documentElement.scrollWidth - document.documentElement.clientWidth";
        assert_eq!(browser.evaluate(wide), 0, "{width} px");
        let first = browser.evaluate("document.querySelector('h1').innerText");
        let first = first.as_str().expect("a heading has text");
        assert!(first.contains("INVALID") && first.contains("1 of 1 read was outdated"), "{first}");
    }
    let full_range = browser.evaluate("range.textContent");
    browser.press_key("v");
    browser.wait_for("/op=3$/.test(location.hash) || null");
    let status = browser.evaluate("said.textContent");
    assert!(status.as_str().is_some_and(|status| status.contains("--op 3")), "{status}");
    browser.press_key("+");
    browser.wait_for(&format!("range.textContent !== {full_range} || null"));
    browser.press_key("0");
    browser.wait_for("/^#t=0-[^&]*$/.test(location.hash) || null");
    browser.evaluate("location.hash = '#op=1'");
    browser.wait_for("/^operation 1:/.test(said.textContent) || null");
    assert_eq!(browser.console_messages, Vec::<String>::new(), "the console is empty");
}

#[test]
#[ignore = "needs Chromium"]
fn the_timeline_agrees_with_its_url_and_takes_only_its_own_keys() {
    if !check_installed("chromium", "chromium") {
        return;
    }
    let squall = Squall::new();
    let page = render_report(&squall, "plain", &stale_read_history("k3"));
    let mut browser = HeadlessChromium::start(squall.dir());
    browser.open(&format!("file://{}", page.display()), [1280, 500], "light");
    browser.wait_for(READY_JS);
    let whole = browser.evaluate("view.to - view.from");
    browser.press_key("v");
    let is_in_view = "said.getBoundingClientRect().bottom <= innerHeight";
    assert_eq!(browser.evaluate(is_in_view), true);
    browser.press_key("+");
    browser.press_key("k");
    browser.wait_for("/op=2$/.test(location.hash) || null");
    let zoomed = browser.evaluate("location.hash");

    browser.evaluate("document.querySelector('nav a[href=\"#why\"]').click()");
    assert_eq!(browser.evaluate("location.hash.replace('why&', '')"), zoomed);
    browser.evaluate("location.hash = '#rules'");
    browser.wait_for(&format!("view.to - view.from === {whole} && picked < 0 || null"));
    browser.evaluate("history.back()");
    browser.wait_for(&format!("view.to - view.from < {whole} && picked === 1 || null"));

    let from = browser.evaluate("document.querySelector('nav a').focus(), view.from");
    browser.press_key("ArrowLeft");
    assert_eq!(browser.evaluate("view.from"), from, "the focus is elsewhere");
    browser.evaluate("canvas.focus()");
    browser.press_key("ArrowLeft");
    assert_ne!(browser.evaluate("view.from"), from);
    assert_eq!(browser.evaluate("lasted(1.95e6)"), "1.9 s");
    assert_eq!(browser.console_messages, Vec::<String>::new(), "the console is empty");
}

#[test]
#[ignore = "needs Chromium"]
fn a_cycle_of_transactions_is_readable_on_a_phone() {
    if !check_installed("chromium", "chromium") {
        return;
    }
    let squall = Squall::new();
    let page =
        render_report(&squall, "skew", include_str!("../../../demos/postgres-12.3/found.jsonl"));
    let mut browser = HeadlessChromium::start(squall.dir());
    browser.load(&page, 390, "light");
    browser.wait_for(READY_JS);
    let arrows = "[...document.querySelectorAll('#why svg .mark')].map((arrow) => \
                  arrow.getBoundingClientRect()).map((box) => box.left >= 0 && box.right <= 390)";
    assert_eq!(browser.evaluate(arrows), json!([true, true]));
    let reasons =
        "[...document.querySelectorAll('#why ol li')].map((it) => it.innerText.slice(0, 18))";
    assert_eq!(browser.evaluate(reasons), json!(["T1 must precede T2", "T2 must precede T1"]));
    let text = browser.evaluate("document.body.innerText");
    let text = text.as_str().expect("a page has text");
    assert!(text.contains("Workload\nlist-append") && !text.contains("kv"), "{text}");
}

#[test]
fn a_report_numbers_processes_as_the_terminal_does_and_has_no_backticks() {
    let squall = Squall::new();
    // The header has three clients, so process 62 is the third one after many timeouts.
    let history = stale_read_history("k3").replace("\"process\":2,", "\"process\":62,");
    let page = std::fs::read_to_string(render_report(&squall, "late", &history)).expect("a page");
    let page = page.split("<script").next().expect("the text before the scripts");
    assert!(squall.run(&["check", "late.jsonl"]).stdout.contains("62"));
    assert!(page.contains("Process 62 read") && page.contains("process 62 at k3"), "{page}");
    assert!(!page.to_lowercase().contains("client 2") && !page.contains('`'), "{page}");
}

#[test]
#[ignore = "needs Chromium"]
fn hostile_text_in_a_report_stays_text() {
    if !check_installed("chromium", "chromium") {
        return;
    }
    let squall = Squall::new();
    let page = render_report(&squall, "hostile", &stale_read_history(HOSTILE_TEXT));
    let mut browser = HeadlessChromium::start(squall.dir());
    browser.load(&page, WIDTHS[1], "light");
    browser.wait_for(READY_JS);
    let inert =
        "document.querySelectorAll('img, iframe, object, foreignObject, style ~ style').length";
    assert_eq!(browser.evaluate(inert), 0, "text became an element");
    assert_eq!(browser.evaluate("document.scripts.length"), 3, "two of data, one of ours");
    let text = browser.evaluate("document.title + document.body.innerText");
    let text = text.as_str().expect("a page has text");
    assert!(text.contains("<img src=x onerror="), "{text}");
    assert!(!text.contains(['\u{202e}', '\u{200b}', '\u{1b}', '\u{0}']), "{text}");
    assert_eq!(browser.console_messages, Vec::<String>::new(), "the console is empty");
    // Injects the same text unescaped, to test the Content Security Policy as a second defence.
    let injected = modified_copy(&page, "hole.html", |text| {
        text.replace(
            "<main>",
            &format!(
                "<main>{}<i onclick='1' style='color:red'></i>",
                HOSTILE_TEXT.replace('\0', "")
            ),
        )
    });
    browser.load(&injected, WIDTHS[1], "light");
    browser.wait_for("document.querySelector('img') && 1");
    let title = browser.evaluate("document.title");
    assert!(title.as_str().is_some_and(|title| title.starts_with("invalid")), "{title}");
    let refused =
        browser.console_messages.iter().filter(|text| text.contains("Content Security Policy"));
    assert!(
        refused.count() >= 3,
        "image, script and style are refused: {:?}",
        browser.console_messages
    );
}

#[test]
#[ignore = "needs Chromium"]
fn a_report_is_readable_with_corrupt_data_without_scripts_and_in_print() {
    if !check_installed("chromium", "chromium") {
        return;
    }
    let squall = Squall::new();
    let page = render_report(&squall, "still", &stale_read_history("k3"));
    let damaged = modified_copy(&page, "damaged.html", |text| {
        let (before, data) =
            text.split_once("type=\"text/plain\">").expect("the operations are there");
        format!("{before}type=\"text/plain\">{}AAAA{}", &data[..16], &data[20..])
    });
    let mut browser = HeadlessChromium::start(squall.dir());
    browser.load(&damaged, WIDTHS[0], "light");
    browser.wait_for("document.documentElement.dataset.damaged ?? null");
    let status = browser.evaluate("said.textContent");
    assert!(status.as_str().is_some_and(|status| status.contains("are corrupt")), "{status}");
    assert_eq!(browser.evaluate(DISPLAY_STYLES_JS), "none,block", "the still picture stays");

    browser.load(&page, WIDTHS[0], "light");
    browser.wait_for(READY_JS);
    browser.call("Emulation.setEmulatedMedia", json!({"media": "print"}));
    assert_eq!(
        browser.evaluate(DISPLAY_STYLES_JS),
        "none,block",
        "a canvas would be blank on paper"
    );
    let paper = browser.call("Page.printToPDF", json!({}));
    assert!(paper["data"].as_str().is_some_and(|data| data.len() > 10_000), "it can be printed");

    browser.call("Emulation.setEmulatedMedia", json!({"media": ""}));
    browser.call("Emulation.setScriptExecutionDisabled", json!({"value": true}));
    browser.load(&page, WIDTHS[0], "light");
    assert_eq!(browser.evaluate(DISPLAY_STYLES_JS), "none,block", "no script has run");
}
