//! Finds the first stack trace or panic of Go, Rust, Python, Java, Node.js or C++ in the node logs.

use std::sync::LazyLock;

use regex::bytes::Regex;
use squall_checker::seconds::seconds;

use super::{NodeQuotation, RunLogs};

const LINES_MAX: usize = 40;

const PYTHON_HEAD: &str = "Traceback (most recent call last):";

/// How Python joins the trace of an exception to that of its cause.
const PYTHON_CHAIN: [&str; 2] = ["During handling of the above", "The above exception was"];

/// The last line of a trace of Python.
static PYTHON_MESSAGE: LazyLock<Regex> = LazyLock::new(|| compile(r"^[\w.]+(: |:?$)"));

fn compile(text: &str) -> Regex {
    Regex::new(&format!("(?-u){text}")).expect("it is valid")
}

/// The first line of a trace.
static HEAD: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r#"Traceback \(most recent call last\):|^panic: |panic serving |^fatal error: "#,
        r#"|thread '.*'.* (panicked at |has overflowed its stack)|^Exception in thread ""#,
        r"|terminate called |terminating .*uncaught exception|: Assertion .* failed|\] Check failed",
        r"|ERROR: \w+Sanitizer|^\*\*\* SIG|^Segmentation fault",
    ))
});

/// The first frame of a trace whose message can be any line.
static FIRST_FRAME: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"^\s+at \S.*(\S\(.*\)|[[:alpha:]]:\d+:\d+\)?)( .*)?$|^\s*#0 +0x|^goroutine \d+ \[running",
    )
});

/// A line that continues a trace.
static SEQUEL: LazyLock<Regex> = LazyLock::new(|| {
    compile(r"^(\s|goroutine |created by |Caused by|\[signal |stack backtrace|#\d|\S+\(.*\)$)")
});

/// Returns the time and the lines of the first trace in one log.
fn find_trace(mut log: impl Iterator<Item = (u64, String)>) -> Option<(u64, Vec<String>)> {
    let mut previous = None;
    let (time_ns, mut lines) = log.find_map(|(time_ns, line)| {
        if HEAD.is_match(line.as_bytes()) {
            return Some((time_ns, vec![line]));
        }
        if FIRST_FRAME.is_match(line.as_bytes()) {
            return Some((time_ns, previous.take().into_iter().chain([line]).collect()));
        }
        previous = Some(line).filter(|it| !it.is_empty()).or(previous.take());
        None
    })?;
    // Python ends with its message, and Rust puts it on the second line.
    let (is_python, is_rust) = (lines[0].contains(PYTHON_HEAD), lines[0].contains("panicked at "));
    let mut has_message = false;
    for (_, line) in
        log.take(if is_python { 50 * LINES_MAX } else { LINES_MAX }).filter(|it| !it.1.is_empty())
    {
        let is_sequel = match is_python {
            true => !has_message || PYTHON_CHAIN.iter().any(|it| line.starts_with(it)),
            false => SEQUEL.is_match(line.as_bytes()) || (is_rust && lines.len() == 1),
        };
        if !is_sequel {
            break;
        }
        has_message = PYTHON_MESSAGE.is_match(line.as_bytes());
        lines.push(line);
    }
    if lines.len() > LINES_MAX + 2 {
        lines.splice(1..lines.len() - LINES_MAX, ["…".to_owned()]);
    }
    Some((time_ns, lines))
}

pub(super) fn quote_first(logs: &RunLogs) -> Option<NodeQuotation> {
    let traces = logs.read().filter_map(|(node, log)| Some((find_trace(log)?, node)));
    let ((time_ns, lines), node) = traces.min_by_key(|((time_ns, _), _)| *time_ns)?;
    let innermost = lines.iter().rfind(|it| it.trim_start().starts_with("File "));
    let excerpt = match innermost.filter(|_| lines[0].contains(PYTHON_HEAD)) {
        Some(frame) => vec![frame, lines.last()?],
        None => lines.iter().take(2).collect(),
    };
    Some(NodeQuotation {
        title: format!("first stack trace in the logs, from {node} at {}", seconds(time_ns)),
        excerpt: excerpt.into_iter().map(|it| logs.quote(it.trim_start())).collect(),
        lines: lines.iter().map(|it| logs.quote(it)).collect(),
    })
}
