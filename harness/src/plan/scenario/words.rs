//! Splits a line of a scenario into words, and reads its numbers, times and results.

use serde_json::Value;
use squall_checker::history::steps::{ExpectedResult, RequestOutcome};

use crate::support::parse::duration::parse_time_ms;
use crate::support::spelling::suggest_or_list;

/// Lists in a result are nested at most this deep.
const DEPTH_MAX: u32 = 2;

/// The words of a step that are not yet read. Commas and brackets are words too.
#[derive(Clone)]
pub(super) struct Words<'a> {
    rest: &'a str,
}

/// Returns `line` without its comment and its outer spaces.
pub(crate) fn without_comment(line: &str) -> &str {
    line.split('#').next().unwrap_or_default().trim()
}

fn is_punctuation(character: char) -> bool {
    matches!(character, ',' | '[' | ']')
}

impl<'a> Words<'a> {
    pub(super) fn new(step: &'a str) -> Words<'a> {
        Words { rest: step.trim() }
    }

    pub(super) fn peek(&self) -> Option<&'a str> {
        let length = match self.rest.find(|it: char| it.is_whitespace() || is_punctuation(it)) {
            Some(length) => length.max(1),
            None => self.rest.len(),
        };
        Some(&self.rest[..length]).filter(|word| !word.is_empty())
    }

    pub(super) fn take(&mut self) -> Option<&'a str> {
        let word = self.peek()?;
        self.rest = self.rest[word.len()..].trim_start();
        Some(word)
    }

    /// Takes the next word if it is `word`.
    pub(super) fn skip(&mut self, word: &str) -> bool {
        let is_next = self.peek() == Some(word);
        if is_next {
            self.take();
        }
        is_next
    }

    pub(super) fn take_rest(&mut self) -> &'a str {
        std::mem::take(&mut self.rest)
    }

    /// Takes the next word, which must exist. `what` describes it.
    pub(super) fn require(&mut self, what: &str) -> Result<&'a str, String> {
        self.take().ok_or_else(|| format!("the line ends where it needs {what}"))
    }

    /// Checks that no word is left. `clauses` are the words with which the step could go on.
    pub(super) fn finish(&self, clauses: &[&str]) -> Result<(), String> {
        match self.peek() {
            None => Ok(()),
            Some(word) if clauses.is_empty() => {
                Err(format!("unexpected `{word}`; write one step on each line"))
            }
            Some(word) if clauses.contains(&word) => Err(format!("`{word}` is given twice")),
            Some(word) => Err(format!("unexpected `{word}`{}", suggest_or_list(word, clauses))),
        }
    }

    pub(super) fn integer(&mut self, what: &str) -> Result<i64, String> {
        let word = self.require(what)?;
        word.parse()
            .map_err(|_| format!("expected {what}, which is a whole number, but found `{word}`"))
    }

    /// Reads a time such as `500ms` or `1.5s`, in milliseconds.
    pub(super) fn time_ms(&mut self) -> Result<u64, String> {
        parse_time(self.require("a time, such as `2s`")?)
    }

    /// Reads a time that may have a sign.
    pub(super) fn offset_ms(&mut self) -> Result<i64, String> {
        let word = self.require("a time, such as `2s`")?;
        let ms = parse_time(word.strip_prefix(['+', '-']).unwrap_or(word))?.cast_signed();
        Ok(if word.starts_with('-') { -ms } else { ms })
    }

    /// Reads the results after `expect`.
    pub(super) fn expected_results(&mut self) -> Result<Vec<ExpectedResult>, String> {
        let mut results = vec![self.expected_result()?];
        while self.skip("or") {
            results.push(self.expected_result()?);
        }
        Ok(results)
    }

    fn expected_result(&mut self) -> Result<ExpectedResult, String> {
        let outcome = match self.peek() {
            Some("ok") => RequestOutcome::Ok,
            Some("mismatch") => RequestOutcome::Mismatch,
            Some("refused") => RequestOutcome::Refused,
            Some("unknown" | "timeout") => RequestOutcome::Unknown,
            _ => return self.value(0).map(ExpectedResult::Value),
        };
        self.take();
        Ok(ExpectedResult::Outcome(outcome))
    }

    fn value(&mut self, depth: u32) -> Result<Value, String> {
        match self.require("a result, such as `1` or `ok`")? {
            "nothing" => Ok(Value::Null),
            "[" if depth < DEPTH_MAX => {
                let mut items = Vec::new();
                while !self.skip("]") {
                    if self.peek().is_none() {
                        return Err("a list lacks its `]`".into());
                    }
                    items.push(self.value(depth + 1)?);
                    self.skip(",");
                }
                Ok(items.into())
            }
            word => word.parse::<i64>().map(Value::from).map_err(|_| {
                let results = ["ok", "nothing", "refused", "unknown", "mismatch"];
                format!("`{word}` is no number or result{}", suggest_or_list(word, &results))
            }),
        }
    }
}

fn parse_time(word: &str) -> Result<u64, String> {
    if word.bytes().all(|it| it.is_ascii_digit()) {
        return Err(format!("`{word}` needs a unit, as in `{word}s` or `{word}ms`"));
    }
    match word.strip_suffix('s').and_then(|it| it.parse::<f64>().ok()) {
        Some(seconds) if seconds > 0.0 && seconds.is_finite() => {
            parse_time_ms(&format!("{:.0}ms", seconds * 1_000.0))
        }
        _ => parse_time_ms(word),
    }
}
