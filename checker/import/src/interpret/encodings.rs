//! Detects values that are written in one encoding and read in another: `"1"` for 1, 1 for `"1"`,
//! or `1.0` for `1`.
//!
//! Some clients return every value as a string, others turn strings into numbers, and some tools
//! print integers as floats. In those cases the store is correct and the record is misleading.
//! Other systems distinguish the encodings, as Clojure's `=` does. The file cannot show which
//! applies, so both interpretations are checked.

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::History;
use squall_history::micro_operations::{MicroOpKind, parse_known_micro_ops};
use squall_history::operation::{OpFunction, Operation, Outcome};
use squall_history::scanner::json_string_len;
use squall_history::value_text::unquote_scalar;
use squall_history::values::{InternedValue, ValueId};

use super::initial::COUNTER_FUNCTIONS;
use super::transactions::{TXN, rewrite_micro_ops};
use super::{feed_values, wrapped};
use crate::text::float_to_integer;

/// Whether different encodings of a value, such as `1` and `"1"`, are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueEquality {
    /// Each encoding is a distinct value.
    Exact,
    /// Treats `1`, `1.0` and `"1"` as equal. Also unwraps values if every read returns them
    /// wrapped, so that `[1]` or `{"value":1}` equals `1`.
    Alike,
}

impl ValueEquality {
    /// Returns the command-line option that selects this variant.
    pub fn cli_option(self) -> &'static str {
        match self {
            ValueEquality::Exact => "--values exact",
            ValueEquality::Alike => "--values alike",
        }
    }
}

/// A copy of a history in which all encodings of a value have been made equal.
pub(super) struct NormalizedHistory {
    pub(super) history: History,
    /// Explanation of the encoding mismatch for the user.
    pub(super) note: String,
    /// Whether to prefer this history to the original. True if no read in the original returns a
    /// value exactly as it was written.
    pub(super) is_preferred: bool,
}

/// Returns a copy of the history in which different encodings of a value, such as `1` and `"1"`,
/// are made equal. Returns `None` if reads and feed events already use the encoding of the writes.
pub(super) fn normalize_encodings(history: &History) -> Option<NormalizedHistory> {
    let other = normalize_operation_encodings(history);
    let reencoded =
        feed_values::reencode_feeds(other.as_ref().map_or(history, |other| &other.history));
    let Some(feed_values::ReencodedFeeds { feeds, note, is_preferred: is_likelier }) = reencoded
    else {
        return other;
    };
    let mut other = other.unwrap_or_else(|| NormalizedHistory {
        history: history.clone(),
        note,
        is_preferred: is_likelier,
    });
    other.history.feeds = feeds;
    Some(other)
}

fn normalize_operation_encodings(history: &History) -> Option<NormalizedHistory> {
    let unwrapped = wrapped::unwrap_values(history);
    let mismatch =
        find_encoding_mismatch(unwrapped.as_ref().map_or(history, |(unwrapped, _)| unwrapped));
    match (unwrapped, mismatch) {
        (None, None) => None,
        (None, Some(note)) => Some(NormalizedHistory {
            history: with_normalized_scalars(history),
            note,
            is_preferred: false,
        }),
        (Some((unwrapped, note)), mismatch) => {
            let history =
                if mismatch.is_some() { with_normalized_scalars(&unwrapped) } else { unwrapped };
            // If unwrapping leaves every read empty, the exact encoding is the better explanation.
            let has_value = |operation: &Operation| {
                let seen = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
                operation.f != OpFunction::Write && seen.is_some_and(|seen| seen != ValueId::NULL)
            };
            let is_likelier = history.operations.iter().any(has_value);
            Some(NormalizedHistory { history, note, is_preferred: is_likelier })
        }
    }
}

/// Selects the reads or the writes of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadsOrWrites {
    Read,
    Write,
}

/// Calls `visit` with `value`, or with the value of each selected micro-operation of a transaction.
fn for_each_value(
    history: &History,
    value: ValueId,
    filter: ReadsOrWrites,
    visit: &mut dyn FnMut(&str),
) {
    let text = history.value(value);
    let is_wanted = |[f, ..]: &&[&str; 3]| {
        (MicroOpKind::from_json(f) == Some(MicroOpKind::Read)) == (filter == ReadsOrWrites::Read)
    };
    match parse_known_micro_ops(&text) {
        Some(parts) => parts.iter().filter(is_wanted).for_each(|[_, _, value]| visit(value)),
        None => visit(&text),
    }
}

/// Returns whether an interned value may contain a quoted number or boolean, which is rare.
fn may_have_quoted_scalar(entry: InternedValue<'_>) -> bool {
    let InternedValue::Text(text) = entry else { return false };
    let bytes = text.as_bytes();
    let starts_scalar = |quote: usize| match bytes[quote + 1..] {
        [b'-' | b' ' | b'0'..=b'9', ..] => true,
        [b't' | b'f', ref rest @ ..] => rest.starts_with(b"rue") || rest.starts_with(b"alse"),
        _ => false,
    };
    let is_name = |quote: usize| {
        json_string_len(&bytes[quote..]).is_some_and(|it| bytes.get(quote + it) == Some(&b':'))
    };
    memchr::memchr_iter(b'"', bytes).any(|quote| starts_scalar(quote) && !is_name(quote))
}

/// Describes the first read that returned a value in a different encoding than was written, such as
/// `"1"` for `1`. Returns `None` if no read did.
///
/// Also returns `None` if some quoted number was read back unchanged. That shows that the store
/// preserves types.
fn find_encoding_mismatch(history: &History) -> Option<String> {
    if !history.values.entries().any(may_have_quoted_scalar) {
        return None;
    }
    let mut written: FxHashSet<String> = FxHashSet::default();
    for operation in &history.operations {
        // A completed transaction repeats its writes in its result.
        let has_result = operation.outcome == Outcome::Ok && history.function(operation) == TXN;
        let value = operation.observed().filter(|_| has_result).unwrap_or(operation.argument);
        for_each_value(history, value, ReadsOrWrites::Write, &mut |text| {
            for_each_scalar(text, &mut |item| {
                written.insert(item.to_owned());
            });
        });
    }
    let texts: FxHashMap<&str, &str> =
        written.iter().filter_map(|item| Some((unquote_scalar(item)?, item.as_str()))).collect();
    let has_observation = |operation: &&Operation| {
        operation.outcome == Outcome::Ok && operation.observed != operation.argument
    };
    let are_counters = is_counter_history(history);
    let (mut found, mut is_text) = (None, false);
    for operation in history.operations.iter().filter(has_observation) {
        for_each_value(history, operation.observed, ReadsOrWrites::Read, &mut |text| {
            for_each_scalar(text, &mut |item| {
                let number = unquote_scalar(item);
                if written.contains(item) {
                    is_text |= number.is_some();
                    return;
                }
                let other = match number {
                    Some(number) => written.get(number).map(String::as_str),
                    None => texts.get(item).copied(),
                };
                // A counter's value is a sum, so it need not match any written value.
                if are_counters && number.is_some_and(|number| number.parse::<i64>().is_ok()) {
                    let line = operation.complete_line().unwrap_or_default();
                    found.get_or_insert_with(|| {
                        format!("the client returns numbers as strings: line {line} has {item}")
                    });
                }
                if let Some(other) = other {
                    found.get_or_insert_with(|| {
                        describe_encoding_mismatch(
                            other,
                            operation.complete_line().unwrap_or_default(),
                            item,
                        )
                    });
                }
            });
        });
    }
    found.filter(|_| !is_text)
}

/// Returns whether the history has only counter operations, and no read returns a collection.
fn is_counter_history(history: &History) -> bool {
    let is_list = |operation: &Operation| {
        let seen = operation.observed().filter(|_| operation.f == OpFunction::Read);
        seen.is_some_and(|seen| history.value(seen).starts_with(['[', '{']))
    };
    !history.functions.is_empty()
        && history.functions.iter().all(|name| COUNTER_FUNCTIONS.contains(&name))
        && !history.operations.iter().any(is_list)
}

/// Describes a value that was written as `written` and returned as `item` on `line`.
pub fn describe_encoding_mismatch(written: &str, line: u64, item: &str) -> String {
    let both = format!("{written} was written, but line {line} has");
    match item.strip_suffix(".0\"") {
        Some(_) => format!("{both} {}, which may be a different value", &item[1..item.len() - 1]),
        None if item.starts_with('"') => {
            format!("the client returns numbers as strings: {both} {item}")
        }
        None => format!("the client returns strings as numbers: {both} {item}"),
    }
}

/// Calls `visit` with the JSON text of each scalar within `text`, except field names.
fn for_each_scalar(text: &str, visit: &mut dyn FnMut(&str)) {
    let is_separator = |byte| matches!(byte, b'[' | b']' | b'{' | b'}' | b',' | b':' | b' ');
    let mut rest = text;
    while let Some(start) = rest.bytes().position(|it| !is_separator(it)) {
        let item = &rest[start..];
        let end = if item.starts_with('"') {
            json_string_len(item.as_bytes()).unwrap_or(item.len())
        } else {
            item.bytes().position(is_separator).unwrap_or(item.len())
        };
        rest = &item[end..];
        if !rest.starts_with(':') {
            visit(&item[..end]);
        }
    }
}

/// Start of the JSON object that marks an integer written as a float: `12.0` is stored as
/// `{"float":"12.0"}`.
const FLOAT_PREFIX: &str = "{\"float\":\"";

/// Replaces each whole float in `text` with the equal integer.
fn floats_to_integers(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find(FLOAT_PREFIX) {
        let number = &rest[start + FLOAT_PREFIX.len()..];
        let Some(end) = number.find("\"}") else { break };
        out.push_str(&rest[..start]);
        match float_to_integer(&number.as_bytes()[..end]) {
            Some(integer) => out.push_str(&integer),
            None => out.push_str(&rest[start..start + FLOAT_PREFIX.len() + end + 2]),
        }
        rest = &number[end + 2..];
    }
    out + rest
}

/// Converts floats such as `12.0` to integers. Does nothing if the history has both forms of some
/// number, because they may then be distinct values. SQL statements have only integers.
pub(super) fn normalize_whole_floats(history: &mut History) {
    let is_float = |entry: InternedValue<'_>| {
        matches!(
            entry, InternedValue::Text(text) if text.contains(FLOAT_PREFIX)
        )
    };
    if !history.values.entries().any(is_float) {
        return;
    }
    let (mut integers, mut floats) = (FxHashSet::default(), FxHashSet::default());
    for operation in &history.operations {
        for value in [operation.argument, operation.observed] {
            let text = history.value(value);
            for_each_scalar(&text, &mut |item| match item.strip_prefix('"') {
                Some(_) => drop(floats.insert(unquote_scalar(item).map(str::to_owned))),
                None => drop(integers.insert(Some(item.to_owned()))),
            });
        }
    }
    floats.remove(&None);
    if floats.is_disjoint(&integers) || history.has_sql_transactions() {
        *history = map_values(history, floats_to_integers);
    }
}

/// Returns `text` with whole floats, quoted numbers and quoted booleans in their bare form.
pub(super) fn normalize_scalars(text: &str) -> String {
    let text = &floats_to_integers(text);
    let mut out = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(start) = rest.find('"') {
        let length = json_string_len(&rest.as_bytes()[start..]).unwrap_or(rest.len() - start);
        let item = &rest[start..start + length];
        let after = &rest[start + length..];
        out.push_str(&rest[..start]);
        // Field names must remain strings.
        let is_name = after.trim_start().starts_with(':');
        out.push_str(unquote_scalar(item).filter(|_| !is_name).unwrap_or(item));
        rest = after;
    }
    out + rest
}

fn with_normalized_scalars(history: &History) -> History {
    map_values(history, normalize_scalars)
}

/// Returns a copy of the history with `transform` applied to the JSON text of each value.
fn map_values(history: &History, transform: impl Fn(&str) -> String) -> History {
    let mut history = history.clone();
    let mut cache: FxHashMap<ValueId, ValueId> = FxHashMap::default();
    for index in 0..history.operations.len() {
        let mut operation = history.operations[index];
        let is_txn = history.function(&operation) == TXN;
        for value in [&mut operation.argument, &mut operation.observed] {
            if value.is_inline() || *value == ValueId::NONE {
                continue;
            }
            let mapped = match cache.get(value) {
                Some(&mapped) => mapped,
                None if is_txn => rewrite_micro_ops(&mut history, *value, |[f, key, value]| {
                    format!("[{f},{key},{}]", transform(value))
                }),
                None => {
                    let text = transform(&history.value(*value));
                    history.values.intern(&text).unwrap_or(*value)
                }
            };
            cache.insert(*value, mapped);
            *value = mapped;
        }
        history.operations[index] = operation;
    }
    history
}
