//! Finds the results that may be no values, but words for an outcome or a missing key, such as `timeout`,
//! `STORED` or `(nil)`. Each becomes another reading of the file.

use std::borrow::Cow;
use std::cmp::Reverse;

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::History;
use squall_history::event::EventType;
use squall_history::operation::{Operation, Outcome};
use squall_history::sorting::LightSort as _;
use squall_history::values::ValueId;
use squall_history::vocabulary::FieldMeaning;

use super::mapping::FieldMapping;
use super::name_words::is_listed;
use super::record::unquote;
use super::roles::{FieldRole, normalize_name};
use super::synonyms::{EventPhase, parse_flag};
use crate::ReadOptions;
use crate::edn::json::form_to_json;
use crate::format_name_list;
use crate::interpret::Relevance;
use crate::interpret::is_acknowledgement;
use crate::normalize::functions::is_key_value_history;
use crate::normalize::{is_set_history, needs_normalization};
use crate::text::{FileOrigin, ImportAmbiguities};

/// Parts of the words for an update that had no effect.
pub(super) const FAILURE_FLAGS: [&str; 22] = [
    "abort",
    "rolledback",
    "rollback",
    "reject",
    "refus",
    "conflict",
    "denied",
    "dryrun",
    "validateonly",
    "preview",
    "simulat",
    "dedup",
    "duplicate",
    "skipped",
    "noop",
    "noeffect",
    "notapplied",
    "discard",
    "revert",
    "replayed",
    "peek",
    "requeue",
];

/// Returns whether a remark such as `rolled_back` says that an update had no effect.
pub(crate) fn says_no_effect(json: &str) -> bool {
    let words = normalize_name(&unquote(json));
    FAILURE_FLAGS.iter().any(|flag| words.starts_with(flag))
}

/// Returns whether a status says that the store did not carry out a request.
pub(super) fn says_refusal(word: &str) -> bool {
    const REASONS: [&str; 8] = [
        "throttl",
        "declin",
        "insufficient",
        "notcommitted",
        "forbidden",
        "unauthor",
        "deadlock",
        "serializ",
    ];
    let plain = normalize_name(word);
    FAILURE_FLAGS.iter().chain(&REASONS).any(|it| plain.contains(it))
}

/// Returns whether a word such as `OK` or `granted` says that a request was carried out.
pub(super) fn says_success(json: &str) -> bool {
    const WORDS: &str = "stored deleted found hit granted acquired released swapped queued added removed fulfilled resolved";
    let plain = normalize_name(json);
    let phase = EventPhase::from_synonym(&plain);
    matches!(phase, Some(EventPhase::Completed(EventType::Ok) | EventPhase::Returned))
        && parse_flag(&plain).is_none()
        && plain.contains(char::is_alphabetic)
        || is_listed(WORDS, &plain)
}

/// Another meaning that some words of a file could have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WordDoubt {
    /// Says which words could mean what.
    pub(crate) reason: String,
    /// The `--fields` items that give the words this meaning, and those that deny it.
    pub(crate) items: Vec<String>,
    pub(crate) denial: Vec<String>,
    /// With [`Relevance::Always`], this meaning is the likelier one.
    pub(crate) relevance: Relevance,
}

// The meanings that words can have.
const OUTCOME_OR_ABSENCE: &str = "an outcome or a missing key, instead of a value";
const UPDATE_OUTCOME: &str = "the outcome of an update";
const COUNTER_RESULT: &str = "the result of an increment, not its amount";
const QUEUE_FUNCTIONS: &str = "those of a queue";
const ABSENCE: &str = "a missing key, instead of a failure";
const NO_ERROR: &str = "the word for a success";

/// Without case and punctuation, so the empty one also stands for `-` and `{}`.
const ABSENCE_WORDS: [&str; 15] = [
    "",
    "optionalempty",
    "nil",
    "null",
    "none",
    "undefined",
    "nothing",
    "empty",
    "missing",
    "miss",
    "absent",
    "novalue",
    "notfound",
    "nan",
    "na",
];

/// Parts of the texts of errors.
const FAILURE_PARTS: [&str; 14] = [
    "timeout",
    "timedout",
    "deadline",
    "error",
    "exception",
    "fail",
    "refused",
    "unavailable",
    "unknown",
    "connection",
    "canceled",
    "cancelled",
    "busy",
    "leader",
];

/// Parts of the errors with which client libraries report a missing key.
const ABSENCE_ERROR_PARTS: [&str; 7] =
    ["norows", "nodocuments", "redisnil", "recordnotfound", "keynotfound", "keyerror", "nosuchkey"];

/// More different words than this are data.
const WORDS_MAX: usize = 16;

/// Limits on the results that are examined.
const TEXTS_MAX: usize = 1_000;
const TEXT_BYTES_MAX: usize = 500;

pub(super) fn known_words() -> impl Iterator<Item = &'static str> {
    ABSENCE_WORDS.into_iter().chain(FAILURE_PARTS).chain(["not_found", "server_error"])
}

/// Returns the name of a result in `--fields`: all of it, or the first word of a message with details.
pub(super) fn option_word(text: &str) -> &str {
    let has_details = text.contains([',', ':'])
        || text.contains(' ') && text.contains(|it: char| it.is_ascii_digit());
    match text.split([' ', ',', ':']).next() {
        _ if text.is_empty() => "\"\"",
        Some(first) if has_details && !first.is_empty() => first,
        _ => text,
    }
}

pub(crate) fn looks_like_failure(json: &str) -> bool {
    let plain = normalize_name(json);
    let is_status = matches!(
        EventPhase::from_synonym(&plain),
        Some(EventPhase::Completed(EventType::Fail | EventType::Info))
    );
    // A message begins with a word, a code or the name of an exception. Html is data.
    json.starts_with('"')
        && !option_word(&unquote(json)).contains("</")
        && plain.contains(char::is_alphabetic)
        && (is_status
            || ["err", "not", "econn"].iter().any(|it| plain.starts_with(it))
            || FAILURE_PARTS.iter().any(|it| plain.contains(it)))
}

/// Returns whether an error without a known meaning resembles "key not found", and fits into `--fields`.
pub(super) fn may_report_absence(error: &str, mapping: &FieldMapping) -> bool {
    let plain = normalize_name(error);
    ABSENCE_ERROR_PARTS.iter().any(|it| plain.contains(it))
        && !error.contains(',')
        && mapping.response_meaning(error).is_none()
}

pub(crate) fn looks_like_absence(json: &str) -> bool {
    let plain = normalize_name(json);
    let is_word = ABSENCE_WORDS.contains(&plain.as_str())
        || ["notfound", "nosuch", "notexist"].iter().any(|it| plain.contains(it))
        || FieldMeaning::from_response_text(&plain) == Some(FieldMeaning::Absent) && plain != "404";
    json == "{}" || json.starts_with('"') && is_word
}

/// The results of successful operations that nobody wrote, the commonest first.
struct UnwrittenResults<'h> {
    of_reads: Vec<Cow<'h, str>>,
    of_writes: Vec<Cow<'h, str>>,
    of_dequeues: Vec<Cow<'h, str>>,
    of_others: Vec<Cow<'h, str>>,
    are_values_numbers: bool,
}

impl<'h> UnwrittenResults<'h> {
    fn from_history(history: &'h History) -> Option<UnwrittenResults<'h>> {
        // Without deletes, a number for a missing key is the initial value.
        let has_deletes = ["delete", "dequeue"].iter().any(|f| history.functions.find(f).is_some());
        let may_be_word =
            |it: ValueId| !it.is_inline() || has_deletes && matches!(it.integer(), Some(-1 | 0));
        if history.values.is_empty() && !has_deletes {
            return None;
        }
        let is_read = |it: &Operation| matches!(history.function(it), "read" | "get");
        let updates =
            history.operations.iter().filter(|it| !is_read(it) && history.function(it) != "delete");
        let arguments =
            updates.map(|it| history.values.pair(it.argument).map_or(it.argument, |pair| pair.1));
        let written = FxHashSet::from_iter(arguments.filter(|it| may_be_word(*it)));
        let mut counts: [FxHashMap<ValueId, usize>; 4] = Default::default();
        for it in history.operations.iter().filter(|it| it.outcome == Outcome::Ok) {
            let is_new = |result: &ValueId| {
                (is_read(it) || *result != it.argument)
                    && may_be_word(*result)
                    && !written.contains(result)
            };
            let Some(result) = it.observed().filter(is_new) else { continue };
            let kind = match history.function(it) {
                "read" | "get" => 0,
                "write" | "put" => 1,
                "dequeue" => 2,
                "generate" => continue,
                _ => 3,
            };
            if !history.value(result).starts_with('[') {
                *counts[kind].entry(result).or_default() += 1;
            }
        }
        let [of_reads, of_writes, of_dequeues, of_others] = counts.map(|counts| {
            let mut results = Vec::from_iter(counts);
            results.light_sort_by_key(|(value, count)| (Reverse(*count), *value));
            Vec::from_iter(
                results
                    .into_iter()
                    .take(TEXTS_MAX)
                    .map(|it| history.value(it.0))
                    .filter(|it| it.len() <= TEXT_BYTES_MAX),
            )
        });
        let are_values_numbers =
            written.iter().all(|it| unquote(&history.value(*it)).parse::<f64>().is_ok());
        Some(UnwrittenResults { of_reads, of_writes, of_dequeues, of_others, are_values_numbers })
    }
}

/// Returns the doubt with a meaning for each word, unless the user has given them one.
fn candidate<'w>(
    meanings: impl Iterator<Item = (&'static str, &'w Cow<'w, str>)>,
    mapping: &FieldMapping,
    role: &str,
    relevance: Relevance,
) -> Option<WordDoubt> {
    let mut words = Vec::new();
    let mut items = Vec::new();
    for (meaning, json) in meanings {
        let word = option_word(&unquote(json)).to_owned();
        if mapping.event_phase_of(&word).is_none() && !words.contains(&word) {
            items.push(format!("{meaning}={word}"));
            words.push(word);
        }
    }
    if !(1..=WORDS_MAX).contains(&words.len()) {
        return None;
    }
    let (noun, otherwise) = match relevance {
        Relevance::IfValid => ("status", "info"),
        Relevance::IfInvalid => ("error", "fail"),
        Relevance::Always | Relevance::IfUndecided => ("result", "ok"),
    };
    let plural = if words.len() == 1 { "" } else { "s" };
    let reason = format!("the {noun}{plural} {} could be {role}", format_name_list(&words));
    let denial = words.iter().map(|word| format!("{otherwise}={word}")).collect();
    Some(WordDoubt { reason, items, denial, relevance })
}

/// Returns the meanings that the results in an uninterpreted history could have.
pub(crate) fn find_word_doubts(
    history: &History,
    file: &ImportAmbiguities,
    options: &ReadOptions,
) -> Vec<WordDoubt> {
    let mapping = &options.fields;
    let mut candidates = Vec::from_iter(doubt_put_and_get(history, file, mapping));
    if let Some(mut results) = UnwrittenResults::from_history(history) {
        let initial = options.initial.as_ref().map(|it| form_to_json(&it.0));
        let is_normalized = needs_normalization(history, mapping);
        let is_understood = |json: &str| {
            initial.as_deref() == Some(json)
                || is_normalized && mapping.response_meaning(&unquote(json)).is_some()
        };
        results.of_reads.retain(|it| !is_understood(it));
        candidates.extend(doubt_results(&results, history, file, mapping));
        let words =
            results.of_writes.iter().filter(|it| it.starts_with('"') && !is_acknowledgement(it));
        let has_acknowledgement = results.of_writes.iter().any(|it| is_acknowledgement(it));
        let success = words.clone().find(|it| !has_acknowledgement && !looks_like_failure(it));
        for otherwise in ["info", "fail"] {
            let meanings =
                words.clone().map(|it| (if Some(it) == success { "ok" } else { otherwise }, it));
            candidates.extend(candidate(meanings, mapping, UPDATE_OUTCOME, Relevance::IfUndecided));
        }
    }
    // If every operation has an error, it may be the recorder's word for none.
    if let Some(error) = &file.first_error
        && history.operations.iter().all(|it| it.outcome != Outcome::Ok)
    {
        let meaning = [("ok", &Cow::from(error))];
        if !looks_like_failure(&format!("\"{error}\"")) {
            candidates.extend(candidate(
                meaning.into_iter(),
                mapping,
                NO_ERROR,
                Relevance::IfUndecided,
            ));
        }
    }
    // Whether it was refused or had nothing to change, such an update of a counter had no effect.
    let changed_nothing = |it: &Operation| {
        history.function(it) == "add"
            && it.observed().is_some_and(|result| history.value(result) == "false")
    };
    if history.functions.find("add").is_some()
        && !is_set_history(history, mapping)
        && history.operations.iter().any(changed_nothing)
    {
        let meaning = [("fail", &Cow::from("false"))];
        candidates.extend(candidate(
            meaning.into_iter(),
            mapping,
            UPDATE_OUTCOME,
            Relevance::IfUndecided,
        ));
    }
    candidates.extend(doubt_increments(history, file, mapping));
    candidates.extend(doubt_failed_reads(history, file, mapping));
    if let Some(error) = &file.absence_error {
        candidates.push(WordDoubt {
            reason: format!("the status {} could be {ABSENCE}", format_name_list(&[error])),
            items: vec![format!("absent={error}")],
            denial: vec![format!("info={error}")],
            relevance: Relevance::IfValid,
        });
    }
    if file.origin == FileOrigin::HomeMade {
        candidates.extend(doubt_errors(history, file, mapping));
    }
    candidates.dedup();
    candidates
}

/// Doubts that `false` is a failure if only reads have it, and nothing else stands for a missing
/// key. That is how Go's `value, ok := get(key)` is recorded.
fn doubt_failed_reads(
    history: &History,
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
) -> Option<WordDoubt> {
    let word = file.ambiguous_status.as_deref().filter(|it| it.eq_ignore_ascii_case("false"))?;
    let fits = |it: &Operation| {
        if matches!(history.function(it), "read" | "get" | "dequeue") {
            it.observed().is_none_or(|result| history.value(result) != "null")
        } else {
            it.outcome == Outcome::Ok
        }
    };
    let is_explained =
        file.fields_with_role("error").next().is_some() || mapping.meaning_of(word).is_some();
    let may_find_nothing =
        is_key_value_history(history) || history.functions.find("dequeue").is_some();
    if is_explained || !may_find_nothing || !history.operations.iter().all(fits) {
        return None;
    }
    let meaning = [("absent", &Cow::from(word))];
    candidate(meaning.into_iter(), mapping, ABSENCE, Relevance::IfValid)
}

/// Doubts that the only value in the row of an increment is its amount, if the values count up as
/// the counter itself does.
fn doubt_increments(
    history: &History,
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
) -> Option<WordDoubt> {
    history.functions.find("inc").or(history.functions.find("increment"))?;
    let name = file.fields_with_role("value").next()?;
    if mapping.has_role(FieldRole::Value) || file.fields_with_role("result").next().is_some() {
        return None;
    }
    let is_row = |it: &&Operation| it.complete_line == it.invoke_line;
    let (updates, reads): (Vec<&Operation>, Vec<&Operation>) = history
        .operations
        .iter()
        .filter(is_row)
        .partition(|it| !matches!(history.function(it), "read" | "get"));
    let values = updates.iter().filter_map(|it| it.argument.integer());
    let (least, most) = (values.clone().min()?, values.max()?);
    let n_unknown = updates.iter().filter(|it| it.outcome == Outcome::Unknown).count() as i64;
    let mut totals = reads.iter().filter_map(|it| it.observed()?.integer());
    let counts_up = (1..=updates.len() as i64).contains(&(most - least))
        && totals.all(|it| it <= most + n_unknown);
    counts_up.then(|| WordDoubt {
        reason: format!("the field {} could be {COUNTER_RESULT}", format_name_list(&[name])),
        items: vec![format!("result={name}")],
        denial: vec![format!("value={name}")],
        relevance: Relevance::Always,
    })
}

/// Python's queues have `put` and `get`, as key-value stores do. A short history with a stale read is
/// valid for a queue too, so the names of the fields or the number of items must speak for one.
fn doubt_put_and_get(
    history: &History,
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
) -> Option<WordDoubt> {
    const ITEMS_MIN: usize = 5;
    let is_unmapped = |name: &&str| {
        history.functions.find(name).is_some() && mapping.canonical_function(name).is_none()
    };
    let names = ["put", "get"];
    if !history.keys.is_empty() || mapping.model().is_some() || !names.iter().all(is_unmapped) {
        return None;
    }
    let is_of_queue = |field: &String| {
        ["queue", "item", "job"].iter().any(|word| normalize_name(field).starts_with(word))
    };
    let gets = history.operations.iter().filter(|it| history.function(it) == "get");
    let n_items = gets.filter_map(Operation::observed).filter(|it| *it != ValueId::NULL).count();
    let is_plausible = file.sampled_fields.iter().any(is_of_queue)
        || n_items >= ITEMS_MIN && super::count_distinct_results(history) == n_items;
    is_plausible.then(|| WordDoubt {
        reason: format!("the functions `put`, `get` could be {QUEUE_FUNCTIONS}"),
        items: vec!["enqueue=put".into(), "dequeue=get".into()],
        denial: vec!["write=put".into(), "read=get".into()],
        relevance: Relevance::IfInvalid,
    })
}

/// Doubts the results that would otherwise count as values or successes.
fn doubt_results(
    results: &UnwrittenResults<'_>,
    history: &History,
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
) -> Option<WordDoubt> {
    // Reads of appended texts return what nobody wrote as a whole.
    let has_appends = history.functions.find("append").is_some();
    // A bank or a set that returns nothing has lost its contents.
    let is_counter = ["inc", "increment"].iter().any(|f| history.functions.find(f).is_some());
    let has_keys = is_key_value_history(history);
    let may_be_error = |json: &str| {
        let is_text = json.starts_with('"')
            && json.contains(char::is_alphabetic)
            && !json.contains(|it: char| it.is_ascii_digit());
        file.has_implicit_outcomes
            && (looks_like_failure(json) || is_text && results.are_values_numbers)
    };
    let reads = results.of_reads.iter().filter_map(|it| match &**it {
        "\"\"" if has_appends => None,
        json if is_counter && looks_like_absence(json) => Some(("absent", it)),
        json if looks_like_absence(json) || matches!(json, "0" | "-1") => {
            has_keys.then_some(("absent", it))
        }
        json => may_be_error(json).then_some(("info", it)),
    });
    let has_success_word = results.of_others.iter().any(|it| says_success(it));
    let others = results.of_others.iter().filter_map(|it| {
        let word = unquote(it);
        let is_plain_word = it.starts_with('"') && !word.contains(|it: char| it.is_ascii_digit());
        if mapping.response_meaning(&word).is_some() {
            None
        } else if looks_like_failure(it) {
            Some(("info", it))
        } else if is_plain_word && (says_refusal(&word) || parse_flag(&word) == Some(false)) {
            Some(("fail", it))
        } else if is_plain_word && has_success_word && !says_success(it) {
            Some(("info", it))
        } else {
            None
        }
    });
    let dequeues = results.of_dequeues.iter().filter_map(|it| {
        let is_zero_value = file.has_implicit_outcomes && matches!(&**it, "0" | "-1");
        if mapping.response_meaning(&unquote(it)).is_some() {
            None
        } else if is_zero_value || looks_like_absence(it) {
            Some(("absent", it))
        } else {
            looks_like_failure(it).then_some(("info", it))
        }
    });
    candidate(reads.chain(dequeues).chain(others), mapping, OUTCOME_OR_ABSENCE, Relevance::Always)
}

/// Doubts the outcomes of updates whose errors would mean another outcome in a status field.
fn doubt_errors(
    history: &History,
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
) -> Vec<WordDoubt> {
    let is_timeout = |error: &&str| {
        let plain = normalize_name(error);
        ["timeout", "timedout", "deadline", "indeterminate"].iter().any(|it| plain.contains(it))
            && !error.contains(',')
    };
    let failed = history.operations.iter().filter(|it| it.outcome == Outcome::Fail);
    let updates = failed.filter(|it| !super::is_read_only_function(history.function(it)));
    let timeouts = Vec::from_iter(
        updates.filter_map(|it| history.error_kind(it)).filter(is_timeout).map(Cow::from),
    );
    let as_unknown = timeouts.iter().map(|error| ("info", error));
    let successes = history.operations.iter().filter(|it| it.outcome == Outcome::Ok);
    let mut contradictions = Vec::from_iter(successes.filter_map(|it| history.error_kind(it)));
    contradictions.sort_unstable();
    contradictions.dedup();
    contradictions.retain(|it| {
        looks_like_failure(&format!("\"{it}\"")) && mapping.response_meaning(it).is_none()
    });
    let contradictions = Vec::from_iter(contradictions.into_iter().map(Cow::from));
    let despite_success = contradictions.iter().map(|error| ("info", error));
    let refusal = file.definite_error.as_deref().map(Cow::from);
    let as_failure = refusal.iter().map(|error| ("fail", error));
    let doubts = [
        candidate(
            as_unknown,
            mapping,
            "an unknown outcome, instead of a failure",
            Relevance::IfInvalid,
        ),
        candidate(
            despite_success,
            mapping,
            "an unknown outcome, instead of a success",
            Relevance::IfInvalid,
        ),
        candidate(as_failure, mapping, "a definite failure", Relevance::IfValid),
    ];
    doubts.into_iter().flatten().collect()
}
