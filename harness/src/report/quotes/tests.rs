//! Tests the quotations on recorded logs.

use super::*;

/// Writes the logs of n1, n2, …, with one line per second from `start`.
fn logs(dir: &std::path::Path, nodes: &[(u64, &str)]) -> RunLogs {
    let run = RunDirectory::from_path(dir);
    for (number, (start, text)) in (1..).zip(nodes) {
        let node = run.node(&format!("n{number}"));
        fs::create_dir_all(node.root()).unwrap();
        let lines =
            (*start..).zip(text.lines()).map(|(at, line)| format!("{at:>5}.000000 {line}\n"));
        fs::write(node.log(), lines.collect::<String>()).unwrap();
    }
    RunLogs::new(&run)
}

fn first_trace(nodes: &[(u64, &str)]) -> Option<NodeQuotation> {
    stack_trace::quote(&logs(tempfile::tempdir().unwrap().path(), nodes), &Default::default())
}

#[test]
fn the_traces_of_six_languages_are_quoted_whole() {
    for (trace, in_excerpt) in [
        (
            "panic: nil map\n\ngoroutine 7 [running]:\nmain.apply(0x1)\n\t/s/raft.go:9 +0x1d",
            "nil map",
        ),
        ("2026/01/01 http: panic serving 10.0.0.9:4: boom\ngoroutine 7 [running]:", "boom"),
        ("thread 'main' (7) panicked at src/raft.rs:9:5:\nindex out of bounds", "out of bounds"),
        (
            "Traceback (most recent call last):\n  File \"a.py\", line 9, in f\n    g()\nKeyError: 7",
            "KeyError",
        ),
        (
            "java.lang.IllegalStateException: term\n\tat a.Raft.apply(Raft.java:9)\nCaused by: x",
            "Raft.java",
        ),
        (
            "TypeError: x is undefined\n    at apply (/s/raft.js:9:5)\n    at /s/a.js:1:2",
            "TypeError",
        ),
        ("terminate called after throwing an instance of 'E'\n  what():  bad log", "bad log"),
        (
            "Traceback (most recent call last):\n  File \"a\"\nKeyError\n\nDuring handling of the above\n\n\
             Traceback (most recent call last):\nException in thread T:\n  File \"b\"\nOSError: last",
            "OSError: last",
        ),
        ("kv: raft.cc:9: void f(): Assertion `i > 0' failed.", "raft.cc"),
    ] {
        let found = first_trace(&[(3, &format!("started\n{trace}\nINFO elected"))]).expect(trace);
        let expected = trace.replace('\t', "    ").replace("\n\n", "\n");
        assert_eq!(found.lines.join("\n"), expected);
        assert!(
            found.excerpt.len() <= 2 && found.excerpt.concat().contains(in_excerpt),
            "{found:?}"
        );
    }
}

#[test]
fn the_earliest_trace_is_quoted_as_text_and_ordinary_lines_are_not() {
    let found = first_trace(&[(5, "panic: late"), (2, "panic: <b>\x1b[31mearly\u{202e}")]).unwrap();
    assert_eq!(found.title, "a stack trace that n2 first logged at 2.000 s");
    assert_eq!(found.lines, [r"panic: <b>early\u{202e}"]);
    assert!(found.to_markup().into_string().contains("&lt;b&gt;"));
    let ordinary =
        "no panic: all is well\nelected\n  at term 7 (of 9)\n  at 12:00:01\nERROR timeout";
    assert_eq!(first_trace(&[(1, ordinary)]), None);
}

#[test]
fn the_most_repeated_line_is_counted_from_the_outage_on() {
    let dir = tempfile::tempdir().unwrap();
    let early = "heartbeat\n".repeat(9) + "rejected index 7\nretry\nrejected index 8";
    let logs = logs(dir.path(), &[(1, &early), (20, "retry\nrejected index 9")]);
    let found = logs.most_repeated_line(10_000_000_000, "then").unwrap();
    assert_eq!(found.title, "since then at 10.000 s, n1, n2 logged 3 lines like this");
    assert_eq!(found.lines, ["rejected index 9"]);
    assert_eq!(logs.most_repeated_line(20_000_000_000, "then"), None);
}

#[test]
fn the_trace_that_is_new_near_the_violation_is_preferred() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = [(1, "panic: old"), (7, "panic: new\npanic: old"), (11, "panic: late")];
    let criteria = stack_trace::TraceCriteria {
        span_ns: (9_000_000_000, 10_000_000_000),
        ..Default::default()
    };
    assert_eq!(
        stack_trace::quote(&logs(dir.path(), &nodes), &criteria).unwrap().lines,
        ["panic: new"]
    );
}

#[test]
fn the_errors_of_an_outage_do_not_hide_a_rare_one() {
    let form = |id: usize, request: &str, example: &str, count: u64| {
        let value = serde_json::json!({
            "id": id, "request": request, "example": example, "count": count, "error": "refused"
        });
        serde_json::from_value(value).unwrap()
    };
    let mut forms = vec![form(0, "read", "QUEUED", 3)];
    for example in ["no leader", "loading", "500", "503"] {
        for request in ["read", "write", "cas"] {
            forms.push(form(forms.len(), request, example, 100));
        }
    }
    let errors = common_errors::rank_errors(forms);
    assert_eq!(errors.len(), 5);
    assert_eq!((&*errors[0].request, errors[0].count), ("read or write or cas", 300));
    assert_eq!(errors[4].example, "QUEUED");
}
