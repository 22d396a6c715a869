//! Parses logfmt lines such as `time=1 client=a op=write value="a b"`, which may follow a logger's
//! prefix with the date.

use squall_history::event::EventType;

use super::cells::{cell_to_json, go_slice_to_json};
use super::dates::parse_date_ns;
use super::proposal::has_verb;
use super::record::{RawRecord, unquote};
use super::roles::{FieldRole, normalize_name};
use super::synonyms::{EventPhase, FunctionMeaning};

/// Minimum number of fields in an operation line.
const FIELDS_MIN: usize = 3;

const INVOCATION: &str = "invoke";
const UNKNOWN_OUTCOME: &str = "unknown";

/// The levels of loggers, in the order of their severity.
const LEVELS: [&str; 9] =
    ["trace", "debug", "info", "warn", "warning", "error", "severe", "critical", "fatal"];
const FIRST_WARNING_LEVEL: usize = 3;

/// Returns whether a file starts with logfmt lines, at least one of which has a function or
/// several other fields of an operation.
pub(super) fn is_logfmt(head: &str) -> bool {
    let mut lines: Vec<&str> = head.lines().filter(|line| !line.trim().is_empty()).collect();
    // The last line may be truncated.
    if !head.ends_with('\n') && lines.len() > 1 {
        lines.pop();
    }
    lines.retain(|line| !is_log_message(line));
    // Other text may stand among the records, if they are the majority.
    if 2 * lines.iter().filter(|line| has_enough_pairs(line)).count() > lines.len() {
        lines.retain(|line| has_enough_pairs(line) || parse_line(line, 0).is_some());
    }
    let records: Option<Vec<RawRecord>> =
        lines.into_iter().map(|line| parse_line(line, 0)).collect();
    let has_function = |record: &RawRecord| {
        let roles = record.fields.iter().filter_map(|(name, _)| FieldRole::from_field_name(name));
        let names_function = |(_, json): &(String, String)| {
            matches!(FunctionMeaning::from_name(&unquote(json)), FunctionMeaning::Known(_))
        };
        roles.clone().any(|role| role == FieldRole::F)
            || roles.count() > FIELDS_MIN
            || record.fields.iter().any(names_function)
            || record.fields.len() > FIELDS_MIN
                && record.fields.iter().any(|(_, json)| has_verb(&unquote(json)))
    };
    records.is_some_and(|records| records.iter().any(has_function))
}

/// Returns whether a line has enough pairs to be an operation.
pub(super) fn has_enough_pairs(line: &str) -> bool {
    line.matches('=').count() >= FIELDS_MIN
}

/// What only the messages before the pairs of a file say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogMessageContent {
    has_phases: bool,
    has_functions: bool,
}

impl LogMessageContent {
    pub(super) fn detect(head: &str) -> LogMessageContent {
        LogMessageContent {
            has_phases: has_phases_in_messages(head),
            has_functions: has_functions_in_messages(head),
        }
    }

    /// Adds what the message of `line` says, as the fields `phase` and `op`.
    pub(super) fn add_fields(self, record: &mut RawRecord, line: &str) {
        if self.has_phases
            && let Some(phase) = phase_in_message(line).or_else(|| phase_of_warning(line))
        {
            record.fields.insert(0, ("phase".to_owned(), format!("\"{phase}\"")));
        }
        if self.has_functions
            && let Some(function) = function_in_message(line)
        {
            record.fields.insert(0, ("op".to_owned(), format!("\"{function}\"")));
        }
    }
}

/// Returns whether only the messages name the functions, as in `START put key=x value=1`.
fn has_functions_in_messages(head: &str) -> bool {
    let is_function = |(name, value): &(String, String)| {
        FieldRole::from_field_name(name) == Some(FieldRole::F)
            || !matches!(FunctionMeaning::from_name(value), FunctionMeaning::Unknown)
    };
    let mut has_known_function = false;
    for line in head.lines() {
        let Some(record) = parse_line(line, 0) else { continue };
        if record.fields.iter().any(is_function) {
            return false;
        }
        let meaning = function_in_message(line).map(FunctionMeaning::from_name);
        has_known_function |= meaning.is_some_and(|it| !matches!(it, FunctionMeaning::Unknown));
    }
    has_known_function
}

/// Returns the last word of the message that names no phase.
fn function_in_message(line: &str) -> Option<&str> {
    let line = line.trim();
    let words = line[..LoggerPrefix::parse(line)?.n_bytes].split_whitespace().rev();
    let mut words = words.map(|it| it.trim_end_matches(':'));
    let word = words.find(|it| EventPhase::from_synonym(it).is_none())?;
    word.chars().all(|it| it.is_ascii_alphabetic() || it == '_').then_some(word)
}

/// Returns whether only the messages before the pairs tell invocations from completions, as in
/// `INFO request client=1 …` and `INFO response client=1 …`.
fn has_phases_in_messages(head: &str) -> bool {
    let is_whole_operation = |(name, _): &(String, String)| {
        let role = FieldRole::from_field_name(name);
        matches!(role, Some(FieldRole::End | FieldRole::Duration | FieldRole::Result))
    };
    let is_invocation = |(_, value): &(String, String)| {
        EventPhase::from_synonym(&unquote(value)) == Some(EventPhase::Invoked)
    };
    let mut has_invocation = false;
    let mut has_completion = false;
    for line in head.lines() {
        let Some(record) = parse_line(line, 0) else { continue };
        let Some(phase) = phase_in_message(line) else { continue };
        if record.fields.iter().any(is_invocation) {
            return false;
        }
        if phase != INVOCATION {
            has_completion = true;
        } else if record.fields.iter().any(is_whole_operation) {
            return false;
        } else {
            has_invocation = true;
        }
    }
    has_invocation && has_completion
}

/// Returns the level of a line, and the plain words of its message.
fn split_message(line: &str) -> Option<(Option<&str>, Vec<&str>)> {
    let line = line.trim();
    let words = line[..LoggerPrefix::parse(line)?.n_bytes].split_whitespace();
    let mut words = Vec::from_iter(words.filter(|it| it.contains(char::is_alphabetic)));
    let level = words.iter().position(|it| LEVELS.contains(&normalize_name(it).as_str()));
    Some((level.map(|index| words.remove(index)), words))
}

/// The last word counts, as in `request completed`. A logged failure may be a timeout.
fn phase_in_message(line: &str) -> Option<&'static str> {
    let (_, words) = split_message(line)?;
    let phase = words.into_iter().rev().find_map(EventPhase::from_synonym)?;
    Some(match phase {
        EventPhase::Invoked => INVOCATION,
        EventPhase::Returned | EventPhase::Completed(EventType::Ok) => "return",
        EventPhase::Completed(_) => UNKNOWN_OUTCOME,
    })
}

/// A warning reports no success, whatever its words.
fn phase_of_warning(line: &str) -> Option<&'static str> {
    let level = normalize_name(split_message(line)?.0?);
    LEVELS[FIRST_WARNING_LEVEL..].contains(&level.as_str()).then_some(UNKNOWN_OUTCOME)
}

/// The text that a logger puts before the pairs of a line.
struct LoggerPrefix<'a> {
    time: String,
    thread: Option<&'a str>,
    n_bytes: usize,
}

impl<'a> LoggerPrefix<'a> {
    fn parse(line: &'a str) -> Option<LoggerPrefix<'a>> {
        let n_bytes = line.find('=').map_or(Some(line.len()), |end| line[..end].rfind(' '))?;
        let words = Vec::from_iter(line[..n_bytes].split_whitespace());
        let starts = [2, 1].into_iter().filter_map(|count| words.get(..count));
        let mut times = starts.map(|it| it.join(" ").replace(['[', ']'], ""));
        let time = times.find(|it| parse_date_ns(it, false).is_some())?;
        let mut bracketed =
            words.iter().skip(1).filter_map(|it| it.strip_prefix('[')?.strip_suffix(']'));
        let thread = bracketed.find(|it| {
            *it == "main" || it.ends_with(|last: char| last.is_ascii_digit()) && !it.contains(':')
        });
        Some(LoggerPrefix { time, thread, n_bytes })
    }

    /// Adds the time and the thread, unless the line has better ones.
    fn complete(&self, fields: &mut Vec<(String, String)>) {
        let roles =
            Vec::from_iter(fields.iter().filter_map(|it| FieldRole::from_field_name(&it.0)));
        if ![FieldRole::Time, FieldRole::Begin, FieldRole::End].iter().any(|it| roles.contains(it))
        {
            fields.splice(..0, cell_to_json(&self.time).map(|it| ("time".to_owned(), it)));
        }
        if !roles.contains(&FieldRole::Process) {
            fields.splice(
                ..0,
                self.thread.and_then(cell_to_json).map(|it| ("thread".to_owned(), it)),
            );
        }
    }
}

/// Returns whether a line is from `go test`, or has a logger's prefix but no pairs.
pub(super) fn is_log_message(line: &str) -> bool {
    let is_banner = ["=== ", "--- ", "PASS", "FAIL", "ok  "].iter().any(|it| line.starts_with(it));
    if is_banner {
        return !line.trim_start_matches('=').contains('=');
    }
    !line.contains('=') && LoggerPrefix::parse(line.trim()).is_some()
}

/// Returns the pairs in `Op[a=1, b=2]`, as Java, Kotlin and Python print an object.
fn fields_of_printed_object(text: &str) -> Option<&str> {
    let body = text.trim_start_matches(char::is_alphanumeric);
    let brackets = [('[', ']'), ('(', ')'), ('{', '}')];
    brackets.into_iter().find_map(|(open, close)| body.strip_prefix(open)?.strip_suffix(close))
}

/// Returns the length of the value at the start of `text`, whose pairs are separated by commas.
fn end_before_next_pair(text: &str) -> usize {
    text.match_indices('=').find_map(|(next, _)| text[..next].rfind(", ")).unwrap_or(text.len())
}

/// Parses one logfmt line; `None` if it is malformed or has too few fields.
pub(super) fn parse_line(line: &str, line_number: u64) -> Option<RawRecord> {
    let mut fields = Vec::new();
    let prefix = LoggerPrefix::parse(line.trim());
    let mut rest = line.trim()[prefix.as_ref().map_or(0, |it| it.n_bytes)..].trim_start();
    rest = fields_of_printed_object(rest).unwrap_or(rest);
    let has_commas = rest.split_whitespace().next().is_some_and(|it| it.ends_with(','))
        && rest.matches(", ").count() + 1 >= rest.matches('=').count();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let is_name = !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '"');
        let end = match after.strip_prefix('"') {
            Some(text) => {
                let mut escaped = false;
                let quote = text.find(|c: char| {
                    let ends = c == '"' && !escaped;
                    escaped = c == '\\' && !escaped;
                    ends
                });
                quote? + 2
            }
            None if has_commas => end_before_next_pair(after),
            None => {
                let slice = after.find(']').map(|last| last + 1);
                let slice = slice.filter(|end| go_slice_to_json(&after[..*end]).is_some());
                let from = slice.unwrap_or(0);
                after[from..].find(char::is_whitespace).map_or(after.len(), |end| from + end)
            }
        };
        if !is_name {
            return None;
        }
        let cell = &after[..end];
        let text = match cell.strip_prefix('\'').and_then(|it| it.strip_suffix('\'')) {
            // Java's generated `toString` also puts quotes around null.
            Some("null") if has_commas => cell_to_json("null"),
            Some(quoted) if has_commas => serde_json::to_string(quoted).ok(),
            _ if cell.starts_with("\"[")
                && FieldRole::from_field_name(name) != Some(FieldRole::Key) =>
            {
                go_slice_to_json(cell.trim_matches('"')).or_else(|| Some(cell.to_owned()))
            }
            _ if cell.starts_with('"') => Some(cell.to_owned()),
            _ => cell_to_json(cell),
        };
        fields.extend(text.map(|text| (name.to_owned(), text)));
        rest = after[end..].trim_start_matches(',').trim_start();
    }
    prefix.inspect(|it| it.complete(&mut fields));
    (fields.len() >= FIELDS_MIN).then_some(RawRecord::new(line_number, fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_object_has_the_same_fields_as_plain_pairs() {
        let plain = parse_line(r#"op=put key="a, b" value=3 old=null"#, 1).unwrap().fields;
        for text in [
            r#"op=put, key="a, b", value=3, old=null"#,
            "Op[op=put, key=a, b, value=Optional[3], old=Optional.empty]",
            "Op(op='put', key='a, b', value=3, old=None)",
        ] {
            assert_eq!(parse_line(text, 1).unwrap().fields, plain, "{text}");
        }
    }

    #[test]
    fn a_message_that_reports_trouble_is_no_success() {
        let content = LogMessageContent { has_phases: true, has_functions: false };
        for (message, phase) in [
            ("INFO [client-2] return", "return"),
            ("ERROR [client-2] request completed", "return"),
            ("INFO [client-2] timeout", "unknown"),
            ("[client-2] timeout", "unknown"),
            ("WARN [client-2] error", "unknown"),
            ("WARN [client-2] gave up", "unknown"),
        ] {
            let line = format!("2026-03-14 09:20:00.053 {message} op=get key=x");
            let mut record = parse_line(&line, 1).unwrap();
            content.add_fields(&mut record, &line);
            assert_eq!(record.get("phase").map(unquote).as_deref(), Some(phase), "{message}");
        }
    }

    #[test]
    fn names_with_values_are_a_record() {
        let text = r#"time=1 client=a op=write key= value="a \"b\" c""#;
        let fields = parse_line(text, 1).unwrap().fields;
        let formatted: Vec<String> =
            fields.iter().map(|(name, value)| format!("{name}:{value}")).collect();
        assert_eq!(formatted, ["time:1", r#"client:"a""#, r#"op:"write""#, r#"value:"a \"b\" c""#]);
        assert!(is_logfmt(&format!("{text}\n{text}\n")));
        for other in ["a=1 b=2\n", "x=1 y=2 z=3\n", "we read a=1 b=2 c=3\n", "op=\"x a=1 b=2\n"] {
            assert!(!is_logfmt(other), "{other}");
        }
    }
}
