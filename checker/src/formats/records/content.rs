//! Infers the role of a field from its name and from its values at the start of the file.

use std::collections::{BTreeMap, BTreeSet};

use super::clock::Stamp;
use super::given::FieldNames;
use super::proposal::words_of;
use super::record::{Record, words};
use super::roles::{Role, plain};
use super::words::{Meaning, Stage};

/// Generic field names that hold the function or the event type only if their values suggest it.
const BY_CONTENT: [&str; 5] = ["action", "kind", "state", "name", "what"];

/// Substrings of field names that denote the duration of an operation.
pub(super) const SPANS: [&str; 4] = ["latency", "duration", "elapsed", "took"];

/// The kind of values that a field holds.
#[derive(PartialEq)]
enum Content {
    /// Event types. `has_invocations` is set if any of them denotes an invocation.
    Stages {
        begins: bool,
    },
    Functions,
    Other,
}

impl Content {
    /// Classifies a field by the majority of its values, since some records may not be operations.
    fn of(name: &str, sample: &[Record]) -> Content {
        let values: Vec<String> = sample
            .iter()
            .filter_map(|record| record.get(name))
            .filter(|value| *value != "null")
            .map(words)
            .collect();
        let count =
            |is_one: &dyn Fn(&str) -> bool| values.iter().filter(|value| is_one(value)).count();
        let is_most = |count: usize| 2 * count > values.len();
        if is_most(count(&|value| Stage::of(value).is_some())) {
            let begins = values.iter().any(|value| Stage::of(value) == Some(Stage::Begun));
            Content::Stages { begins }
        } else if is_most(count(&|value| !matches!(Meaning::of(value), Meaning::Unknown))) {
            Content::Functions
        } else {
            Content::Other
        }
    }
}

/// Infers the role of a field from its name and its sampled values.
pub(super) fn role_of(name: &str, sample: &[Record], given: &FieldNames) -> Option<Role> {
    let by_name = Role::of_field(name);
    let last = name.rsplit('.').next().unwrap_or(name);
    // `ret` is the completion time if the file has an invocation time, otherwise the returned
    // value.
    let follows = |record: &Record, begin: &str| {
        let number = |name: &str| match record.get(name).and_then(Stamp::of) {
            Some(Stamp::Number(time) | Stamp::Date(time)) => Some(time),
            _ => None,
        };
        record.get(name) == Some("null")
            || number(begin).zip(number(name)).is_some_and(|(a, b)| a <= b)
    };
    let has_begin = || {
        let mut begins = given.fields.iter().filter(|(role, _)| *role == Role::Begin);
        sample.iter().any(|record| record.get("inv").or(record.get("call")).is_some())
            || !given.says_end()
                && begins.any(|(_, begin)| sample.iter().all(|it| follows(it, begin)))
    };
    if last == "ret" && has_begin() {
        return Some(Role::End);
    }
    if by_name == Some(Role::Result) && says_how_it_ended(name, sample) {
        return Some(Role::Outcome);
    }
    // A `code` field need not be a status; it may be an identifier.
    if plain(last) == "code" && !says_codes(name, sample) {
        return None;
    }
    let may_be = matches!(by_name, Some(Role::Type | Role::F | Role::Outcome))
        || (by_name.is_none() && BY_CONTENT.contains(&plain(last).as_str()));
    if !may_be {
        return by_name;
    }
    let is_function = |word: &String| matches!(Meaning::of(word), Meaning::Is(_));
    match (by_name, Content::of(name, sample)) {
        // Values such as `begin` and `commit` are functions when they appear among reads and
        // writes.
        (Some(Role::F), _) if words_of(name, sample).iter().any(is_function) => Some(Role::F),
        (_, Content::Stages { begins: true }) => Some(Role::Type),
        (Some(Role::F), Content::Stages { .. }) => Some(Role::F),
        (role, Content::Stages { .. }) => Some(role.unwrap_or(Role::Outcome)),
        (Some(Role::F | Role::Type) | None, Content::Functions) => Some(Role::F),
        (Some(Role::F), Content::Other) => Some(Role::F),
        (Some(Role::Type), Content::Other) if last == "type" => Some(Role::Type),
        // Ignoring unknown outcome values would cause false positives when the store refused a
        // request.
        (Some(Role::Outcome), Content::Other) if has_few_words(name, sample) => Some(Role::Outcome),
        _ => None,
    }
}

/// Returns whether a result field holds outcomes such as `OK`, while another field holds the
/// values.
fn says_how_it_ended(name: &str, sample: &[Record]) -> bool {
    let has_value = |record: &Record| {
        record.fields.iter().any(|(other, value)| {
            value != "null" && other != name && Role::of_field(other) == Some(Role::Value)
        })
    };
    matches!(Content::of(name, sample), Content::Stages { begins: false })
        && sample.iter().filter(|record| record.get(name).is_some()).all(has_value)
}

/// Returns whether all values are integers and at least one is a success code (0 or HTTP 2xx).
fn says_codes(name: &str, sample: &[Record]) -> bool {
    let codes = words_of(name, sample);
    let is_success =
        |code: &String| code == "0" || code.starts_with('2') && Stage::of(code).is_some();
    codes.iter().all(|code| code.parse::<i64>().is_ok()) && codes.iter().any(is_success)
}

/// Maximum number of distinct values in an outcome field.
const OUTCOMES_MAX: usize = 8;

/// Returns whether a field repeats a few distinct values, as opposed to holding free text.
fn has_few_words(name: &str, sample: &[Record]) -> bool {
    let values: Vec<&str> = sample.iter().filter_map(|record| record.get(name)).collect();
    let kinds: BTreeSet<&str> = values.iter().copied().collect();
    kinds.len() <= OUTCOMES_MAX && (kinds.len() < values.len() || values.len() < 3)
}

/// Returns whether two fields with the same role disagree, so that the choice between them matters.
pub(super) fn differ(role: Role, pairs: &[(String, String)], first_is_own: bool) -> bool {
    match role {
        Role::Time | Role::Begin | Role::End | Role::Duration => {
            let time = |text: &str| match Stamp::of(text) {
                Some(Stamp::Number(time) | Stamp::Date(time)) => Some(time),
                _ => None,
            };
            let times: Vec<_> =
                pairs.iter().filter_map(|(one, other)| time(one).zip(time(other))).collect();
            times.windows(2).any(|two| {
                let [one, other] = [two[0].0.cmp(&two[1].0), two[0].1.cmp(&two[1].1)];
                one != other && one.is_ne() && other.is_ne()
            })
        }
        // A client may have several threads, and then the client's name does not identify the
        // process.
        Role::Process | Role::Key => {
            let mut seen: BTreeMap<&str, &str> = BTreeMap::new();
            pairs.iter().any(|(one, other)| *seen.entry(one).or_insert(other) != other)
        }
        Role::Type | Role::F | Role::Outcome => {
            !first_is_own && pairs.iter().any(|(one, other)| one != other)
        }
        Role::Value | Role::Argument | Role::Result | Role::Expected | Role::New => {
            pairs.iter().any(|(one, other)| one != other)
        }
        Role::Index | Role::Error | Role::Id | Role::Node | Role::Ignore => false,
    }
}

/// Returns whether a field with an unrecognised name plausibly has this role.
pub(super) fn looks_like(name: &str, role: Role, sample: &[Record]) -> bool {
    let plain = plain(name.rsplit('.').next().unwrap_or(name));
    let has = |pieces: &[&str]| pieces.iter().any(|piece| plain.contains(piece));
    match role {
        Role::Time => {
            let values: Vec<&str> = sample.iter().filter_map(|record| record.get(name)).collect();
            let is_date = |value: &&str| matches!(Stamp::of(value), Some(Stamp::Date(_)));
            let is_time =
                |value: &&str| matches!(Stamp::of(value), Some(Stamp::Date(_) | Stamp::Number(_)));
            let is_named = has(&["time", "stamp", "clock", "date", "nanos", "millis", "micros"])
                || ["_ns", "_us", "_ms", "_at"].iter().any(|end| name.ends_with(end));
            let is_span = has(&SPANS) || has(&["timeout"]);
            !values.is_empty()
                && !is_span
                && (values.iter().all(is_date) || (is_named && values.iter().all(is_time)))
        }
        Role::Process => {
            has(&["client", "worker", "thread", "proc", "session", "user", "conn", "actor"])
        }
        Role::F => has(&["op", "func", "action", "method", "command", "verb", "request", "call"]),
        Role::Type => has(&["type", "event", "phase", "stage", "state", "status", "step", "kind"]),
        _ => has(&["val", "result", "output", "payload", "written", "seen", "returned"]),
    }
}
