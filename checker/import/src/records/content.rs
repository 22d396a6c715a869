//! Infers the role of a field from its name and from its values at the start of the file.

use std::collections::{BTreeMap, BTreeSet};

use squall_history::event::EventType;

use super::clock::RawTimestamp;
use super::mapping::FieldMapping;
use super::name_words::role_by_words;
use super::proposal::has_verb;
use super::record::field_values;
use super::record::{RawRecord, unquote};
use super::result_words::looks_like_absence;
use super::roles::{FieldRole, normalize_name};
use super::synonyms::{EventPhase, FunctionMeaning, parse_flag};

/// Field names whose meaning must be inferred from their values. For example, `kind` may hold
/// function names (`read`) or event types (`invoke`).
const GENERIC_NAMES: [&str; 5] = ["action", "kind", "state", "name", "what"];

/// Substrings of field names that denote the duration of an operation.
pub(super) const DURATION_NAMES: [&str; 6] =
    ["latency", "duration", "elapsed", "took", "timetotal", "responsetime"];

/// The kind of values that a field holds.
#[derive(PartialEq)]
enum FieldContent {
    /// The field holds event types, such as `invoke`, `ok` or `fail`. `has_invocations` is false if
    /// it holds only completions.
    EventTypes {
        has_invocations: bool,
    },
    Functions,
    Other,
}

impl FieldContent {
    /// Classifies a field by the majority of its values, since some records may not be operations.
    fn classify(name: &str, sample: &[RawRecord]) -> FieldContent {
        let values: Vec<String> = sample
            .iter()
            .filter_map(|record| record.get(name))
            .filter(|value| *value != "null")
            .map(unquote)
            .collect();
        let count = |predicate: &dyn Fn(&str) -> bool| {
            values.iter().filter(|value| predicate(value)).count()
        };
        let is_majority = |count: usize| 2 * count > values.len();
        if is_majority(count(&|value| EventPhase::from_synonym(value).is_some())) {
            let begins = values
                .iter()
                .any(|value| EventPhase::from_synonym(value) == Some(EventPhase::Invoked));
            FieldContent::EventTypes { has_invocations: begins }
        } else if is_majority(count(&|value| {
            !matches!(FunctionMeaning::from_name(value), FunctionMeaning::Unknown)
        })) {
            FieldContent::Functions
        } else {
            FieldContent::Other
        }
    }
}

/// Returns whether [`infer_role`] could give a field of this name a role.
pub(super) fn name_suggests_role(name: &str) -> bool {
    let last = normalize_name(name.rsplit('.').next().unwrap_or(name));
    FieldRole::from_field_name(name).is_some() || GENERIC_NAMES.contains(&last.as_str())
}

/// Infers the role of a field from its name and its sampled values, unless `mapping` gives that
/// role to another field.
pub(super) fn infer_role(
    name: &str,
    sample: &[RawRecord],
    mapping: &FieldMapping,
) -> Option<FieldRole> {
    let role = match role_by_name_and_values(name, sample, mapping)? {
        FieldRole::Result if is_flag_of_reads(name, sample, mapping) => FieldRole::Outcome,
        // `call` is the start of an operation in some files, and its function in others.
        FieldRole::Begin if holds_no_times(name, sample) => return None,
        FieldRole::End if is_response_duration(name, sample) => return None,
        role => role,
    };
    let is_only_flag = mapping.is_condition_flag(name)
        && !holds_read_values(name, sample)
        && !has_membership_tests(sample, mapping);
    (!is_only_flag && !mapping.has_role(role)).then_some(role)
}

/// A `responseTime` is the time of the response, or how long that took.
fn is_response_duration(name: &str, sample: &[RawRecord]) -> bool {
    if normalize_name(name) != "responsetime" {
        return false;
    }
    let number = |json: &str| match RawTimestamp::parse(json)? {
        RawTimestamp::Number(time) => Some(time),
        RawTimestamp::Date(_) => Some(i128::MAX),
        RawTimestamp::Never => None,
    };
    let is_before_own_time = |record: &&RawRecord| {
        let is_time = |field: &&(String, String)| {
            matches!(FieldRole::from_field_name(&field.0), Some(FieldRole::Time | FieldRole::Begin))
        };
        let time = record.fields.iter().find(is_time).and_then(|it| number(&it.1));
        record.get(name).and_then(number).zip(time).is_some_and(|(end, time)| end < time / 2)
    };
    2 * sample.iter().filter(is_before_own_time).count() > sample.len()
}

fn holds_no_times(name: &str, sample: &[RawRecord]) -> bool {
    let is_word = |json: &str| {
        unquote(json).starts_with(char::is_alphabetic) && RawTimestamp::parse(json).is_none()
    };
    normalize_name(name) == "call" && field_values(name, sample).iter().all(|it| is_word(it))
        || sample.iter().all(|record| record.get(name).is_some_and(has_verb))
}

/// Returns whether the values that reads returned can only be in this field.
fn holds_read_values(name: &str, sample: &[RawRecord]) -> bool {
    let is_value = |(field, value): &&(String, String)| {
        !matches!(value.as_str(), "null" | "true" | "false")
            && matches!(
                FieldRole::from_field_name(field),
                Some(FieldRole::Value | FieldRole::Result)
            )
    };
    let reads = sample.iter().filter(|record| is_read(record));
    let values = reads.flat_map(|record| &record.fields).filter(is_value);
    let holders: BTreeSet<&str> = values.map(|(field, _)| field.as_str()).collect();
    holders == BTreeSet::from([name])
}

/// Returns whether the sample has a set's `contains`, whose result is a flag too.
fn has_membership_tests(sample: &[RawRecord], mapping: &FieldMapping) -> bool {
    sample.iter().any(|record| calls_any(record, &["contains"], mapping))
}

/// Returns whether the field has the flags that a set's functions return, which are no outcomes.
fn holds_results_of_set(name: &str, sample: &[RawRecord], mapping: &FieldMapping) -> bool {
    let mut flagged = sample.iter().filter(|it| matches!(it.get(name), Some("true" | "false")));
    let mut results = sample.iter().filter_map(|record| record.get(name));
    let has_words = results.any(|json| json.starts_with('"'));
    flagged.clone().any(|it| calls_any(it, &["contains"], mapping))
        || !has_words
            && flagged.clone().any(|it| calls_any(it, &["add"], mapping))
            && flagged.all(|it| calls_any(it, &["add", "remove"], mapping))
}

/// Returns whether some field of `record` names one of Squall's `functions`.
fn calls_any(record: &RawRecord, functions: &[&str], mapping: &FieldMapping) -> bool {
    record.fields.iter().any(|(_, value)| {
        let function = match FunctionMeaning::from_name(value) {
            FunctionMeaning::Known(function) => Some(function),
            _ => None,
        };
        let function = mapping.canonical_function(&unquote(value)).or(function);
        function.is_some_and(|it| functions.contains(&it))
    })
}

/// Returns whether the field is the flag of calls such as `TryDequeue`, whose value is in another field.
fn is_flag_of_reads(name: &str, sample: &[RawRecord], mapping: &FieldMapping) -> bool {
    let is_value = |(other, json): &(String, String)| {
        let role = mapping.role(other).or(FieldRole::from_field_name(other));
        let role = role.or_else(|| role_by_words(other, &["enqueue"]));
        role == Some(FieldRole::Value) && !matches!(json.as_str(), "null" | "true" | "false")
    };
    let is_successful_read = |record: &RawRecord| {
        record.get(name) == Some("true")
            && calls_any(record, &["read", "get", "dequeue"], mapping)
            && record.fields.iter().any(is_value)
    };
    let mut values = sample.iter().filter_map(|record| record.get(name));
    values.all(|it| matches!(it, "null" | "true" | "false"))
        && sample.iter().any(is_successful_read)
        && !has_membership_tests(sample, mapping)
}

fn is_read(record: &RawRecord) -> bool {
    record.fields.iter().any(|(_, value)| {
        matches!(FunctionMeaning::from_name(value), FunctionMeaning::Known("read" | "get"))
    })
}

fn role_by_name_and_values(
    name: &str,
    sample: &[RawRecord],
    mapping: &FieldMapping,
) -> Option<FieldRole> {
    let by_name = FieldRole::from_field_name(name);
    let last = name.rsplit('.').next().unwrap_or(name);
    // `ret` is the completion time if the file has an invocation time, otherwise the returned
    // value.
    let follows = |record: &RawRecord, begin: &str| {
        let number = |name: &str| match record.get(name).and_then(RawTimestamp::parse) {
            Some(RawTimestamp::Number(time) | RawTimestamp::Date(time)) => Some(time),
            _ => None,
        };
        record.get(name) == Some("null")
            || number(begin).zip(number(name)).is_some_and(|(a, b)| a <= b)
    };
    let has_begin = || {
        let mut begins = mapping.fields.iter().filter(|(role, _)| *role == FieldRole::Begin);
        let has = |name| sample.iter().any(|record| record.get(name).is_some());
        has("inv")
            || has("call") && !holds_no_times("call", sample)
            || !mapping.has_completion_time_field()
                && begins.any(|(_, begin)| sample.iter().all(|it| follows(it, begin)))
    };
    if matches!(&*normalize_name(last), "ret" | "return" | "returned")
        && cannot_be_completion_time(name, sample, mapping)
    {
        return Some(FieldRole::Result);
    }
    if last == "ret" && has_begin() {
        return Some(FieldRole::End);
    }
    if last.eq_ignore_ascii_case("pid") && is_only_name_of_clients(name, sample) {
        return Some(FieldRole::Process);
    }
    if by_name == Some(FieldRole::Result)
        && (is_outcome_field(name, sample) || holds_labels_beside_values(name, sample))
        && !holds_results_of_set(name, sample, mapping)
    {
        return Some(FieldRole::Outcome);
    }
    if let Some(role) = role_of_code_or_variant(name, sample, mapping) {
        return role;
    }
    // A `code` field need not be a status; it may be an identifier.
    if normalize_name(last) == "code" && !is_status_code_field(name, sample) {
        return None;
    }
    let may_be = matches!(by_name, Some(FieldRole::Type | FieldRole::F | FieldRole::Outcome))
        || (by_name.is_none() && name_suggests_role(name));
    if !may_be {
        return by_name;
    }
    let is_function =
        |word: &String| matches!(FunctionMeaning::from_name(word), FunctionMeaning::Known(_));
    match (by_name, FieldContent::classify(name, sample)) {
        // Values such as `begin` and `commit` are functions when they appear among reads and
        // writes.
        (Some(FieldRole::F), _) if field_values(name, sample).iter().any(is_function) => {
            Some(FieldRole::F)
        }
        (_, FieldContent::EventTypes { has_invocations: true }) => Some(FieldRole::Type),
        (Some(FieldRole::F), FieldContent::EventTypes { .. }) => Some(FieldRole::F),
        (role, FieldContent::EventTypes { .. }) => Some(role.unwrap_or(FieldRole::Outcome)),
        (Some(FieldRole::F | FieldRole::Type) | None, FieldContent::Functions) => {
            Some(FieldRole::F)
        }
        (Some(FieldRole::F), FieldContent::Other) => Some(FieldRole::F),
        (Some(FieldRole::Type), FieldContent::Other) if last == "type" => Some(FieldRole::Type),
        // Ignoring unknown outcome values would cause false positives when the store refused a
        // request.
        (Some(FieldRole::Outcome), FieldContent::Other)
            if has_few_distinct_values(name, sample) =>
        {
            Some(FieldRole::Outcome)
        }
        _ => None,
    }
}

/// Returns whether no value of the field resembles the time of the invocation, although some are more than
/// placeholders for operations that never completed.
fn cannot_be_completion_time(name: &str, sample: &[RawRecord], mapping: &FieldMapping) -> bool {
    let time = |json: &str| match RawTimestamp::parse(json)? {
        RawTimestamp::Number(time) | RawTimestamp::Date(time) => Some(time),
        _ => None,
    };
    let is_begin = |field: &str| {
        mapping
            .role(field)
            .or(FieldRole::from_field_name(field))
            .or_else(|| role_by_words(field, &[]))
            == Some(FieldRole::Begin)
    };
    let resembles_invocation = |record: &RawRecord| {
        let value = record.get(name).filter(|it| *it != "null")?;
        let begin = record.fields.iter().filter(|it| is_begin(&it.0)).find_map(|it| time(&it.1))?;
        // A time that is only a little early is a mistake in the file, which must be reported.
        Some(time(value).is_some_and(|end| begin / 1_000 <= end))
    };
    sample.iter().filter_map(resembles_invocation).max() == Some(false)
        && field_values(name, sample).iter().any(|it| {
            it.parse::<i64>()
                .map_or(it != "false" && RawTimestamp::parse(it).is_none(), |it| it > 0)
        })
}

/// Many loggers add the ID of the one OS process, or of one whose threads are the clients.
fn is_only_name_of_clients(name: &str, sample: &[RawRecord]) -> bool {
    let mut fields = sample.iter().flat_map(|record| &record.fields);
    field_values(name, sample).windows(2).any(|two| two[0] != two[1])
        && fields.all(|it| FieldRole::from_field_name(&it.0) != Some(FieldRole::Process))
}

/// Returns the role, or its lack, of a return code or of the `Ok` in Rust's `Result`. Returns `None` for
/// other fields.
fn role_of_code_or_variant(
    name: &str,
    sample: &[RawRecord],
    mapping: &FieldMapping,
) -> Option<Option<FieldRole>> {
    let (wrapper, last) = name.rsplit_once('.').unwrap_or(("", name));
    let mut values = sample.iter().filter_map(|record| record.get(name));
    if last == "Ok" && !wrapper.is_empty() {
        let is_flag = values.all(|it| matches!(it, "true" | "false"));
        return (!is_flag).then_some(Some(FieldRole::Result));
    }
    let code = normalize_name(last);
    let is_return_code = ["rc", "retcode", "returncode"].contains(&code.as_str());
    if !is_return_code && !["errno", "errcode", "exitcode", "exitstatus"].contains(&code.as_str()) {
        return None;
    }
    // Beside an outcome, the code may say something else, such as whether a condition held.
    let gives_outcome = |(other, value): &(String, String)| match mapping
        .role(other)
        .or(FieldRole::from_field_name(other))
    {
        Some(FieldRole::Outcome) => other != name,
        Some(FieldRole::Type) => normalize_name(value) == "ok",
        _ => false,
    };
    if code != "returncode" && sample.iter().flat_map(|it| &it.fields).any(gives_outcome) {
        return Some(None);
    }
    // Some programs return 200, `OK` or 1 for a success.
    if values.clone().any(|it| it == "200" || it.eq_ignore_ascii_case("\"ok\"")) {
        return Some(Some(FieldRole::Outcome));
    }
    if !is_return_code || values.any(|it| it == "0") {
        return Some(Some(FieldRole::Error));
    }
    Some((code == "returncode").then_some(FieldRole::Outcome))
}

/// Returns whether the field contains outcomes such as `OK`, rather than the values that operations
/// returned. It counts as an outcome field only if there is a separate value field, and either each
/// record has that or a read returns a word for success.
fn is_outcome_field(field_name: &str, sample: &[RawRecord]) -> bool {
    let has_value = |record: &RawRecord| {
        record.fields.iter().any(|(other, value)| {
            value != "null"
                && other != field_name
                && FieldRole::from_field_name(other) == Some(FieldRole::Value)
        })
    };
    let is_successful_read = |record: &RawRecord| {
        record.get(field_name).is_some_and(|it| {
            it.starts_with('"')
                && EventPhase::from_synonym(it) == Some(EventPhase::Completed(EventType::Ok))
        }) && (is_read(record) || calls_any(record, &["dequeue"], &FieldMapping::default()))
    };
    // Then it could be a value.
    let is_written = |record: &RawRecord| {
        let word = record.get(field_name);
        let mut fields = sample.iter().flat_map(|it| &it.fields);
        fields.any(|(other, json)| other != field_name && Some(json.as_str()) == word)
    };
    let with_field = sample.iter().filter(|record| record.get(field_name).is_some());
    let successful_read = with_field.clone().find(|it| is_successful_read(it));
    // A field of results would have the values of some reads.
    let words = field_values(field_name, sample);
    let has_only_statuses = words.len() > STATUSES_MIN
        && words.iter().all(|it| parse_flag(it).is_none() && it.parse::<u32>().is_err())
        && words
            .iter()
            .all(|it| matches!(EventPhase::from_synonym(it), Some(EventPhase::Completed(_))))
        && 5 * words.len() > 2 * sample.len()
        && sample.iter().filter(|it| it.get(field_name).is_some()).count() == words.len();
    if has_only_statuses && !with_field.clone().take(1).any(is_written) {
        return true;
    }
    matches!(
        FieldContent::classify(field_name, sample),
        FieldContent::EventTypes { has_invocations: false }
    ) && (with_field.clone().all(has_value)
        || successful_read.is_some_and(|it| sample.iter().any(has_value) || !is_written(it)))
}

/// Returns whether the field has only words that are no values, such as `Pass`, while reads have their
/// values in another field.
fn holds_labels_beside_values(field_name: &str, sample: &[RawRecord]) -> bool {
    let is_value = |(name, json): &&(String, String)| {
        json != "null" && FieldRole::from_field_name(name) == Some(FieldRole::Value)
    };
    let fields = sample.iter().flat_map(|record| &record.fields);
    let values = BTreeSet::from_iter(fields.filter(is_value).map(|(_, json)| json.as_str()));
    let is_label = |json: &str| {
        json.starts_with('"')
            && !json.contains(|it: char| it.is_ascii_digit())
            && !values.contains(json)
    };
    let has_value_and_label = |record: &RawRecord| {
        is_read(record)
            && record.get(field_name).is_some_and(|it| is_label(it) && !looks_like_absence(it))
            && record.fields.iter().any(|it| is_value(&it))
    };
    let mut results = sample.iter().filter_map(|record| record.get(field_name));
    results.all(|it| it == "null" || is_label(it))
        && sample.iter().any(has_value_and_label)
        && has_few_distinct_values(field_name, sample)
}

/// Returns whether all values are integers and at least one is a success code (0 or HTTP 2xx).
fn is_status_code_field(field_name: &str, sample: &[RawRecord]) -> bool {
    let codes = field_values(field_name, sample);
    let is_success = |code: &String| {
        code == "0" || code.starts_with('2') && EventPhase::from_synonym(code).is_some()
    };
    codes.iter().all(|code| code.parse::<i64>().is_ok()) && codes.iter().any(is_success)
}

/// Fewer results could all be acknowledgements of writes by chance.
const STATUSES_MIN: usize = 8;

/// Maximum number of distinct values in an outcome field.
const OUTCOMES_MAX: usize = 8;

/// Returns whether a field repeats a few distinct values, as opposed to holding free text.
fn has_few_distinct_values(name: &str, sample: &[RawRecord]) -> bool {
    let values: Vec<&str> = sample.iter().filter_map(|record| record.get(name)).collect();
    let kinds: BTreeSet<&str> = values.iter().copied().collect();
    kinds.len() <= OUTCOMES_MAX && (kinds.len() < values.len() || values.len() < 3)
}

/// Returns whether two candidate fields for `role` would give different histories, as two time
/// fields do if they order events differently. `value_pairs` holds both fields' values, record by
/// record.
pub(super) fn candidate_fields_conflict(
    role: FieldRole,
    value_pairs: &[(String, String)],
    first_has_squall_name: bool,
) -> bool {
    match role {
        FieldRole::Time | FieldRole::Begin | FieldRole::End | FieldRole::Duration => {
            let time = |text: &str| match RawTimestamp::parse(text) {
                Some(RawTimestamp::Number(time) | RawTimestamp::Date(time)) => Some(time),
                _ => None,
            };
            let times: Vec<_> =
                value_pairs.iter().filter_map(|(one, other)| time(one).zip(time(other))).collect();
            times.windows(2).any(|two| {
                let [one, other] = [two[0].0.cmp(&two[1].0), two[0].1.cmp(&two[1].1)];
                one != other && one.is_ne() && other.is_ne()
            })
        }
        // A client may have several threads, and then the client's name does not identify the
        // process.
        FieldRole::Process | FieldRole::Key => {
            let mut seen: BTreeMap<&str, &str> = BTreeMap::new();
            value_pairs.iter().any(|(one, other)| *seen.entry(one).or_insert(other) != other)
        }
        FieldRole::Type | FieldRole::F | FieldRole::Outcome => {
            !first_has_squall_name && value_pairs.iter().any(|(one, other)| one != other)
        }
        FieldRole::Value
        | FieldRole::Argument
        | FieldRole::Result
        | FieldRole::Expected
        | FieldRole::New => value_pairs.iter().any(|(one, other)| one != other),
        FieldRole::Index
        | FieldRole::Error
        | FieldRole::Id
        | FieldRole::Node
        | FieldRole::Ignore => false,
    }
}

/// Returns whether an unrecognised name suggests a timestamp.
pub(super) fn is_named_like_time(name: &str) -> bool {
    let plain = normalize_name(name.rsplit('.').next().unwrap_or(name));
    let has = |pieces: &[&str]| pieces.iter().any(|piece| plain.contains(piece));
    let is_named = has(&["time", "stamp", "clock", "date", "nanos", "millis", "micros"])
        || ["_ns", "_us", "_ms", "_at"].iter().any(|end| name.ends_with(end));
    is_named && !has(&DURATION_NAMES) && !has(&["timeout"])
}
