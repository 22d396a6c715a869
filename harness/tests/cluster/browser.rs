//! Tests of the HTML pages in a real browser. They must load without console errors, fit wide and
//! narrow windows in both colour schemes, and escape all keys and values.

mod chromium;
mod report;

use std::path::PathBuf;

use crate::common::{Squall, exit_code, installed};
use chromium::Browser;
use serde_json::{Value, json};

const PAGE_BYTES_MAX: u64 = 1 << 20;

/// Window widths in pixels: a desktop screen and a narrow window.
const WIDTHS: [u64; 2] = [1440, 800];

const HOSTILE: &str = "k\"></script></style></svg><img src=x onerror=\"document.title='owned'\"><script>document.title='owned'</script>'&\u{202e}\u{0}\u{1b}[31m\u{200b}\r\n";

/// Builds a history from rows of `(process, function, argument, invoked, returned, result)`, with
/// times in milliseconds.
fn history(key: &str, rows: &[(u64, &str, Value, u64, u64, Value)]) -> String {
    let mut events: Vec<(u64, bool, String)> = Vec::new();
    for (process, f, argument, invoked, returned, seen) in rows {
        let line = |time_ms: &u64, kind: &str, value: &Value| {
            json!({"time": time_ms * 1_000_000, "type": kind, "process": process, "f": f, "key": key, "value": value, "node": key})
                .to_string()
        };
        events.push((*invoked, false, line(invoked, "invoke", argument)));
        events.push((*returned, true, line(returned, "ok", seen)));
    }
    events.sort();
    events.into_iter().map(|(.., line)| line + "\n").collect()
}

/// Returns `(name, model, history)` for one violation per model, and for violations with hostile
/// keys, values and node names.
fn violations() -> Vec<(&'static str, &'static str, String)> {
    let null = || Value::Null;
    let crowd = |n: u64| (100 + n, "enqueue", json!(1_000 + n), 11 + n, 60 + n, json!(1_000 + n));
    let mut queue = vec![
        (1, "enqueue", json!(5), 0, 10, json!(5)),
        (2, "enqueue", json!(6), 20, 30, json!(6)),
        (3, "dequeue", null(), 40, 50, json!(6)),
        (4, "dequeue", null(), 60, 70, json!(5)),
    ];
    queue.extend((0..30).map(crowd));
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
    let half = json!([["r", HOSTILE, HOSTILE], ["r", "y", null]]);
    let store = [
        txn(json!([["w", HOSTILE, HOSTILE], ["w", "y", HOSTILE]])),
        (2, "txn", json!([["r", HOSTILE, null], ["r", "y", null]]), 20, 30, half),
    ];
    vec![
        ("register", "cas-register", history("k", &stale("17", "18"))),
        ("queue", "queue", history("q", &queue)),
        ("set", "set", history("s", &set)),
        ("counter", "counter", history("c", &counter)),
        ("mutex", "mutex", history("m", &lock)),
        ("hostile register", "register", history(HOSTILE, &stale(HOSTILE, &format!("{HOSTILE}2")))),
        (
            "hostile queue",
            "queue",
            history(HOSTILE, &[(1, "dequeue", null(), 0, 5, json!(HOSTILE))]),
        ),
        ("hostile store", "kv", history(HOSTILE, &store)),
    ]
}

fn page_of(squall: &Squall, name: &str, model: &str, lines: &str) -> PathBuf {
    let path =
        |extension: &str| squall.folder().join(format!("{name}.{extension}").replace(' ', "-"));
    std::fs::write(path("jsonl"), lines).expect("the history can be saved");
    let text = |path: PathBuf| path.display().to_string();
    let said = squall.run(&[
        "check",
        &text(path("jsonl")),
        "--model",
        model,
        "--picture",
        &text(path("html")),
    ]);
    assert_eq!(exit_code(&said), 1, "{name}: {}", said.text());
    path("html")
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_of_a_violation_loads_fits_and_runs_nothing() {
    if !installed("chromium", "chromium") {
        return;
    }
    let squall = Squall::new();
    let mut browser = Browser::start(squall.folder());
    // To save screenshots: `SQUALL_SCREENSHOTS=DIR cargo test -p squall --test cluster browser`.
    let shots = std::env::var_os("SQUALL_SCREENSHOTS").map(PathBuf::from);
    for (name, model, lines) in violations() {
        let page = page_of(&squall, name, model, &lines);
        let bytes = std::fs::metadata(&page).expect("the page is there").len();
        assert!(bytes < PAGE_BYTES_MAX, "{name}: {bytes} bytes");
        for (width, scheme) in
            WIDTHS.into_iter().flat_map(|width| ["light", "dark"].map(|scheme| (width, scheme)))
        {
            browser.load(&page, width, scheme);
            let title = browser.ask("document.title");
            assert!(
                title.as_str().is_some_and(|title| title.contains("is not ")),
                "{name}: {title}"
            );
            let wide = browser
                .ask("document.documentElement.scrollWidth - document.documentElement.clientWidth");
            assert_eq!(wide, 0, "{name} at {width} px is too wide");
            let inert = browser.ask(
                "document.querySelectorAll('img, script, iframe, object, a, foreignObject').length",
            );
            assert_eq!(inert, 0, "{name}: text became an element");
            let text = browser.ask("document.body.innerText");
            let text = text.as_str().expect("a page has text");
            assert!(!text.contains(['\u{202e}', '\u{200b}', '\u{1b}', '\u{0}']), "{name}: {text}");
            if name.starts_with("hostile") {
                assert!(
                    text.contains(r"<img src=x onerror="),
                    "{name}: hostile text is shown as text: {text}"
                );
            }
            let background = browser.ask("getComputedStyle(document.body).backgroundColor");
            let is_dark = background
                .as_str()
                .is_some_and(|color| color.starts_with("rgb(1") || color.starts_with("rgb(2,"));
            assert_eq!(is_dark, scheme == "dark", "{name}: {background}");
            if let Some(folder) = &shots {
                browser.photograph(
                    &folder.join(format!("{name}-{width}-{scheme}.png").replace(' ', "-")),
                );
            }
        }
    }
    assert_eq!(browser.complaints, Vec::<String>::new(), "the console is empty");
}
