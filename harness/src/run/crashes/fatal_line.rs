//! Picks the line with which a program gave up, if it printed no report.

use std::collections::{HashSet, VecDeque};

use super::{CrashReport, CrashSeverity};

/// Bounds on the forms that are remembered, and on the candidates.
const FORMS_MAX: usize = 10_000;
const CANDIDATES_MAX: usize = 50;
const CACHED_FORMS: usize = 32;

/// A line that calls itself fatal may precede an orderly shutdown of this length.
const FATAL_AGE_NS: u64 = 3_000_000_000;

/// Any other line must come this soon before the exit.
const PLAIN_AGE_NS: u64 = 1_000_000_000;

const FATAL_WORDS: [&str; 7] = ["fatal", "panic", "crit", "critical", "emerg", "aborting", "ftl"];
const ERROR_WORDS: [&str; 5] = ["error", "err", "failed", "cannot", "corrupt"];

/// Lines that wrappers add after the program has ended.
const WRAPPER_PREFIXES: [&str; 6] =
    ["squall: ", "exit status ", "Aborted", "Killed", "Terminated", "npm "];

/// The lines that a process has printed for the first time. Routine lines explain no exit.
#[derive(Debug, Default)]
pub(super) struct NovelLines {
    forms: HashSet<u64>,
    /// Some of the `forms`, each at a place that its hash gives. Most lines need no other look-up.
    cached_forms: [u64; CACHED_FORMS],
    latest: VecDeque<(u64, String)>,
    n_lines: u64,
    /// The latest lines that wrappers have added.
    of_wrappers: VecDeque<(u64, String)>,
}

impl NovelLines {
    pub(super) fn read(&mut self, time_ns: u64, line: &str) {
        let form = hash_of_fixed_words(line);
        let cached = &mut self.cached_forms[(form >> 20) as usize % CACHED_FORMS];
        if form == 0 || *cached == form {
            return;
        }
        if self.forms.contains(&form) {
            *cached = form;
            return;
        }
        if is_from_wrapper(line) {
            return push_bounded(&mut self.of_wrappers, time_ns, line);
        }
        if self.forms.len() < FORMS_MAX {
            self.forms.insert(form);
        }
        self.n_lines += 1;
        push_bounded(&mut self.latest, time_ns, line);
    }

    /// Returns how many novel lines there have been.
    pub(super) fn count(&self) -> u64 {
        self.n_lines
    }

    /// Returns the lines since `from_ns` that followed the first `n_lines`, the latest first.
    pub(super) fn after(&self, n_lines: u64, from_ns: u64) -> impl Iterator<Item = &str> {
        let n_later = usize::try_from(self.n_lines - n_lines).unwrap_or(usize::MAX);
        self.since(from_ns).rev().take(n_later).map(|it| it.1.as_str())
    }

    pub(super) fn with_wrappers_since(&self, from_ns: u64) -> impl Iterator<Item = &str> {
        let of_wrappers = self.of_wrappers.iter().filter(move |it| it.0 >= from_ns);
        self.since(from_ns).chain(of_wrappers).map(|it| it.1.as_str())
    }

    fn since(&self, from_ns: u64) -> impl DoubleEndedIterator<Item = &(u64, String)> + Clone {
        self.latest.iter().filter(move |(time_ns, _)| *time_ns >= from_ns)
    }

    /// Returns the lines that call themselves fatal. Either of two may be the specific one.
    pub(super) fn marked_fatal(&self, exit_ns: u64) -> Option<CrashReport> {
        let recent = self.since(exit_ns.saturating_sub(FATAL_AGE_NS));
        let fatal =
            recent.filter(|(_, line)| has_any_word(line, &FATAL_WORDS) || is_glog_fatal(line));
        to_report(fatal.rev().take(2).collect())
    }

    /// Returns the last line, after the error that it follows if it is none itself.
    pub(super) fn last_words(&self, exit_ns: u64) -> Option<CrashReport> {
        let mut recent = self.since(exit_ns.saturating_sub(PLAIN_AGE_NS));
        let last = recent.clone().next_back()?;
        let error = recent.rfind(|(_, line)| has_any_word(line, &ERROR_WORDS));
        let is_close =
            |it: &&(u64, String)| *it != last && last.0 - it.0.min(last.0) < PLAIN_AGE_NS / 10;
        to_report([last].into_iter().chain(error.filter(is_close)).collect())
    }
}

fn push_bounded(lines: &mut VecDeque<(u64, String)>, time_ns: u64, line: &str) {
    if lines.len() == CANDIDATES_MAX {
        lines.pop_front();
    }
    lines.push_back((time_ns, line.to_owned()));
}

fn to_report(mut latest_first: Vec<&(u64, String)>) -> Option<CrashReport> {
    latest_first.reverse();
    let messages = Vec::from_iter(latest_first.iter().map(|(_, line)| message_of(line)));
    let mut report = CrashReport::new("fatal", &messages.join("; "), CrashSeverity::Logged);
    report.began_ns = latest_first.first()?.0;
    Some(report)
}

/// Returns 0 for a line without words. This runs for every byte of output, so it calls no function:
/// a debug build would not inline it.
fn hash_of_fixed_words(line: &str) -> u64 {
    let mut of_line = 0u64;
    let mut with_word = 0u64;
    let mut has_digit = false;
    let mut rest = line.as_bytes();
    while let [byte, after @ ..] = rest {
        rest = after;
        match *byte {
            b'a'..=b'z' | b'A'..=b'Z' | 0x80.. => {
                with_word = ((with_word ^ *byte as u64) as u128 * 0x100_0000_01b3) as u64;
            }
            b'0'..=b'9' => has_digit = true,
            _ if has_digit => {
                has_digit = false;
                with_word = of_line;
            }
            _ => of_line = with_word,
        }
    }
    if has_digit { of_line } else { with_word }
}

fn is_from_wrapper(line: &str) -> bool {
    let is_of_bash =
        line.contains(": line ") && (line.contains(" Aborted ") || line.contains(" Killed "));
    is_of_bash || WRAPPER_PREFIXES.iter().any(|it| line.starts_with(it))
}

fn has_any_word(line: &str, words: &[&str]) -> bool {
    let mut own = line.split(|it: char| !it.is_alphanumeric() && it != '-');
    own.any(|word| words.iter().any(|it| it.eq_ignore_ascii_case(word)))
}

/// Such a line begins with `F` and the date.
fn is_glog_fatal(line: &str) -> bool {
    let date = line.split(' ').next().and_then(|word| word.strip_prefix('F'));
    date.is_some_and(|it| it.len() >= 4 && it.parse::<u32>().is_ok())
}

/// Returns a log line without its time, level and thread, or the telling fields of a JSON line.
pub(super) fn message_of(line: &str) -> String {
    if let Ok(fields) = crate::support::codec::from_json::<serde_json::Value>(line) {
        let paths = ["/msg", "/message", "/fields/message", "/error", "/err", "/err/message"];
        let texts = Vec::from_iter(paths.iter().filter_map(|it| fields.pointer(it)?.as_str()));
        if !texts.is_empty() {
            return texts.join(": ");
        }
    }
    let words = Vec::from_iter(line.split_whitespace());
    let start = words.iter().position(|word| !is_log_prefix(word)).unwrap_or(0);
    words[start..].join(" ")
}

fn is_log_prefix(word: &str) -> bool {
    let bare = word.trim_matches(|it: char| !it.is_alphanumeric());
    let is_calendar =
        bare.parse::<chrono::Month>().is_ok() || bare.parse::<chrono::Weekday>().is_ok();
    is_calendar
        || ["", "AM", "PM", "UTC"].contains(&bare)
        || FATAL_WORDS.iter().any(|it| it.eq_ignore_ascii_case(bare))
        || word.contains(|it: char| it.is_ascii_digit())
        || (word.starts_with('[') && word.ends_with(']'))
}
