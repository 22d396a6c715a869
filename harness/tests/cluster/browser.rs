//! Tests of the HTML pages in a real browser. They must load without console errors, fit wide and
//! narrow windows in both colour schemes, and escape all keys and values.

mod chromium;
mod report;
mod site;

use std::path::PathBuf;

use crate::common::{Squall, check_installed, exit_code};
use chromium::HeadlessChromium;
use serde_json::{Value, json};

const PAGE_BYTES_MAX: u64 = 1 << 20;

/// Window widths in pixels: a desktop screen and a narrow window.
const WIDTHS: [u64; 2] = [1440, 800];

const HOSTILE_TEXT: &str = "k\"></script></style></svg><img src=x onerror=\"document.title='owned'\"><script>document.title='owned'</script>'&\u{202e}\u{0}\u{1b}[31m\u{200b}\r\n";

/// Builds a history from rows of `(process, function, argument, invoked, returned, result)`, with
/// times in milliseconds.
fn build_history(key: &str, rows: &[(u64, &str, Value, u64, u64, Value)]) -> String {
    let mut events: Vec<(u64, bool, String)> = Vec::new();
    for (process, f, argument, invoked, returned, result) in rows {
        let line = |time_ms: &u64, kind: &str, value: &Value| {
            json!({"time": time_ms * 1_000_000, "type": kind, "process": process, "f": f, "key": key, "value": value, "node": key})
                .to_string()
        };
        events.push((*invoked, false, line(invoked, "invoke", argument)));
        events.push((*returned, true, line(returned, "ok", result)));
    }
    events.sort();
    events.into_iter().map(|(.., line)| line + "\n").collect()
}

/// Returns `(name, model, history)` for one violation per model, and for violations with hostile
/// keys, values and node names.
fn invalid_histories() -> Vec<(&'static str, &'static str, String)> {
    let null = || Value::Null;
    let concurrent_enqueue =
        |n: u64| (100 + n, "enqueue", json!(1_000 + n), 11 + n, 60 + n, json!(1_000 + n));
    let mut queue = vec![
        (1, "enqueue", json!(5), 0, 10, json!(5)),
        (2, "enqueue", json!(6), 20, 30, json!(6)),
        (3, "dequeue", null(), 40, 50, json!(6)),
        (4, "dequeue", null(), 60, 70, json!(5)),
    ];
    queue.extend((0..30).map(concurrent_enqueue));
    let set = [
        (1, "add", json!(5), 0, 10, json!(5)),
        (2, "read", null(), 20, 30, json!((6..2_000).collect::<Vec<u64>>())),
        (3, "add", json!(6), 0, 10, json!(6)),
    ];
    let lock = [(1, "acquire", null(), 0, 10, null()), (2, "acquire", null(), 12, 20, null())];
    let counter = [(1, "add", json!(5), 0, 10, json!(5)), (2, "read", null(), 20, 30, json!(4))];
    let stale = |a: &str, b: &str| {
        [
            (1, "write", json!(a), 0, 10, json!(a)),
            (2, "write", json!(b), 20, 30, json!(b)),
            (3, "read", null(), 40, 50, json!(a)),
        ]
    };
    let txn = |parts: Value| (1, "txn", parts.clone(), 0, 10, parts);
    let half = json!([["r", HOSTILE_TEXT, HOSTILE_TEXT], ["r", "y", null]]);
    let store = [
        txn(json!([["w", HOSTILE_TEXT, HOSTILE_TEXT], ["w", "y", HOSTILE_TEXT]])),
        (2, "txn", json!([["r", HOSTILE_TEXT, null], ["r", "y", null]]), 20, 30, half),
    ];
    vec![
        ("register", "cas-register", build_history("k", &stale("17", "18"))),
        ("queue", "queue", build_history("q", &queue)),
        ("set", "set", build_history("s", &set)),
        ("counter", "counter", build_history("c", &counter)),
        ("mutex", "mutex", build_history("m", &lock)),
        (
            "hostile register",
            "register",
            build_history(HOSTILE_TEXT, &stale(HOSTILE_TEXT, &format!("{HOSTILE_TEXT}2"))),
        ),
        (
            "hostile queue",
            "queue",
            build_history(HOSTILE_TEXT, &[(1, "dequeue", null(), 0, 5, json!(HOSTILE_TEXT))]),
        ),
        ("hostile store", "kv", build_history(HOSTILE_TEXT, &store)),
    ]
}

fn render_witness_page(squall: &Squall, name: &str, model: &str, lines: &str) -> PathBuf {
    let path = |extension: &str| squall.dir().join(format!("{name}.{extension}").replace(' ', "-"));
    std::fs::write(path("jsonl"), lines).expect("the history can be saved");
    let text = |path: PathBuf| path.display().to_string();
    let output = squall.run(&[
        "check",
        &text(path("jsonl")),
        "--model",
        model,
        "--picture",
        &text(path("html")),
    ]);
    assert_eq!(exit_code(&output), 1, "{name}: {}", output.text());
    path("html")
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_of_a_violation_loads_fits_and_runs_nothing() {
    if !check_installed("chromium", "chromium") {
        return;
    }
    let squall = Squall::new();
    let mut browser = HeadlessChromium::start(squall.dir());
    // To save screenshots: `SQUALL_SCREENSHOTS=DIR cargo test -p squall --test cluster browser`.
    let screenshot_dir = std::env::var_os("SQUALL_SCREENSHOTS").map(PathBuf::from);
    for (name, model, lines) in invalid_histories() {
        let page = render_witness_page(&squall, name, model, &lines);
        let bytes = std::fs::metadata(&page).expect("the page is there").len();
        assert!(bytes < PAGE_BYTES_MAX, "{name}: {bytes} bytes");
        for (width, scheme) in
            WIDTHS.into_iter().flat_map(|width| ["light", "dark"].map(|scheme| (width, scheme)))
        {
            browser.load(&page, width, scheme);
            let title = browser.evaluate("document.title");
            assert!(
                title.as_str().is_some_and(|title| title.contains("is not ")),
                "{name}: {title}"
            );
            let wide = browser.evaluate(
                "document.documentElement.scrollWidth - document.documentElement.clientWidth",
            );
            assert_eq!(wide, 0, "{name} at {width} px is too wide");
            let inert = browser.evaluate(
                "document.querySelectorAll('img, script, iframe, object, a, foreignObject').length",
            );
            assert_eq!(inert, 0, "{name}: text became an element");
            let text = browser.evaluate("document.body.innerText");
            let text = text.as_str().expect("a page has text");
            assert!(!text.contains(['\u{202e}', '\u{200b}', '\u{1b}', '\u{0}']), "{name}: {text}");
            if name.starts_with("hostile") {
                assert!(
                    text.contains(r"<img src=x onerror="),
                    "{name}: hostile text is shown as text: {text}"
                );
            }
            let background = browser.evaluate("getComputedStyle(document.body).backgroundColor");
            let is_dark = background
                .as_str()
                .is_some_and(|color| color.starts_with("rgb(1") || color.starts_with("rgb(2,"));
            assert_eq!(is_dark, scheme == "dark", "{name}: {background}");
            if let Some(dir) = &screenshot_dir {
                browser.save_screenshot(
                    &dir.join(format!("{name}-{width}-{scheme}.png").replace(' ', "-")),
                );
            }
        }
    }
    assert_eq!(browser.console_messages, Vec::<String>::new(), "the console is empty");
}
