//! Names a crash from the last lines of its log, as releases up to 0.2.2 did. Their histories keep
//! these names, and their corpora and triage files match by them, so this must not change.

use crate::check::normalize_message;
use crate::escape::printable;
use crate::history::timeline::NodeExit;

/// Returns the exit status, followed by the cause if the log shows one.
pub(crate) fn describe_ending(exit: &NodeExit) -> String {
    let why = crash_cause(&exit.log_tail).map(|why| format!(", {why}")).unwrap_or_default();
    format!("{}{why}", exit.status)
}

pub(crate) fn kind_of(exit: &NodeExit) -> String {
    let frame = innermost_python_frame(&exit.log_tail).unwrap_or_default();
    crash_signature(&normalize_message(&describe_ending(exit))).to_owned() + &frame
}

/// Returns the source location in the normalized `ending` of a process, or else its fatal message,
/// its signal or all of it.
pub fn crash_signature(ending: &str) -> &str {
    let mut words = ending.split([' ', ',', ';', '(', ')']);
    let is_location = |word: &&str| word.contains(['/', '.']) && word.contains(':');
    let place = words.clone().find(is_location).map(|word| word.trim_end_matches(':'));
    let fatal = || FATAL_MARKERS.iter().filter_map(|marker| ending.find(marker)).min();
    // Python exceptions start with their type, as in `ValueError: …`.
    let is_type = |word: &&str| {
        ["Error", "Exception"].iter().any(|it| word.trim_end_matches(':').ends_with(it))
    };
    let raised = || ending.find(words.clone().find(is_type)?);
    let message = fatal().or_else(raised).map(|at| &ending[at..]);
    let signal = || words.find(|word| word.len() > 3 && word.starts_with("SIG"));
    place.or(message).or_else(signal).unwrap_or(ending)
}

/// Returns the place of a Python exception, such as ` in store.py:apply`. The line would change with
/// every edit, and the directory with every checkout.
fn innermost_python_frame(log_tail: &[String]) -> Option<String> {
    let frame = log_tail.iter().rev().find_map(|line| line.trim_start().strip_prefix("File \""))?;
    let (path, function) = (frame.split_once('"')?.0, frame.rsplit_once(", in ")?.1);
    let file = path.rsplit('/').next()?;
    Some(printable(&format!(" in {file}:{function}"), CAUSE_CHARS_MAX))
}

/// Substrings that start the fatal error messages of Go, C and C++ programs.
const FATAL_MARKERS: [&str; 4] = ["panic: ", "fatal error: ", "Assertion ", "terminate called"];

/// The first line of a Python traceback. The error itself is on the last line.
const TRACEBACK: &str = "Traceback (most recent call last)";

/// Maximum length of the crash cause in a message, in characters.
const CAUSE_CHARS_MAX: usize = 100;

/// Extracts the cause of a crash from a log, so that different failures get different messages. For
/// a Rust panic it returns only the source location, since the panic message may contain anything.
fn crash_cause(log_tail: &[String]) -> Option<String> {
    let panicked = log_tail.iter().find_map(|line| line.split_once("panicked at "));
    if let Some((_, rest)) = panicked {
        // Before Rust 1.73, the message preceded the location.
        let location = rest.rsplit(", ").next().unwrap_or(rest).trim_end_matches(':');
        return Some(format!("panicked at {}", printable(location, CAUSE_CHARS_MAX)));
    }
    let fatal = log_tail.iter().find_map(|line| {
        let begin = FATAL_MARKERS.iter().filter_map(|marker| line.find(marker)).min()?;
        Some(&line[begin..])
    });
    let has_traceback = || log_tail.iter().any(|line| line.contains(TRACEBACK));
    let raised = || {
        log_tail
            .iter()
            .rfind(|it| !it.trim().is_empty())
            .filter(|_| has_traceback())
            .map(String::as_str)
    };
    fatal.or_else(raised).map(|fatal| printable(fatal, CAUSE_CHARS_MAX))
}

#[cfg(test)]
mod tests {
    use super::crash_cause;

    #[test]
    fn extracts_crash_cause_from_log() {
        let cause_of = |lines: &[&str]| {
            let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
            crash_cause(&lines).unwrap_or_default()
        };
        let rust = ["thread 'main' (7) panicked at src/log.rs:31:5:", "index out of bounds"];
        assert_eq!(cause_of(&rust), "panicked at src/log.rs:31:5");
        assert_eq!(
            cause_of(&["thread 'x' panicked at 'a, b', src/log.rs:31:5"]),
            "panicked at src/log.rs:31:5"
        );
        assert_eq!(
            cause_of(&["ready", "panic: runtime error: nil map", "goroutine 1 [running]:"]),
            "panic: runtime error: nil map"
        );
        assert_eq!(
            cause_of(&["Traceback (most recent call last):", "KeyError: 'k3'"]),
            "KeyError: 'k3'"
        );
        // An ordinary error message is not the cause of the exit.
        assert_eq!(cause_of(&["ready", "Error: n3 refused the connection"]), "");
    }
}
