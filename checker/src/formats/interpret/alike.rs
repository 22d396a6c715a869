//! Detects values that are written in one encoding and read in another: `"1"` for 1, 1 for `"1"`,
//! or `1.0` for `1`.
//!
//! Some clients return every value as a string, others turn strings into numbers, and some tools
//! print integers as floats. In those cases the store is correct and the record is misleading.
//! Other systems distinguish the encodings, as Clojure's `=` does. The file cannot show which
//! applies, so both interpretations are checked.

use rustc_hash::{FxHashMap, FxHashSet};

use super::initial::OF_COUNTERS;
use super::transactions::{TXN, rewritten};
use super::{events, wrapped};
use crate::formats::text::whole;
use crate::history::History;
use crate::history::micro_operations::{Part, parts};
use crate::history::operation::{Function, Operation, Outcome};
use crate::history::value_text::number_of;
use crate::history::values::{Entry, ValueId};
use crate::scanner::text_length;

/// Whether different encodings of a value, such as `1` and `"1"`, are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spellings {
    /// Each encoding is a distinct value.
    Exact,
    /// `1`, `1.0` and `"1"` are equal. So are `[1]` or `{"value":1}`, if all reads are wrapped so.
    Alike,
}

impl Spellings {
    /// Returns the command-line option that selects this variant.
    pub(crate) fn flag(self) -> &'static str {
        match self {
            Spellings::Exact => "--values exact",
            Spellings::Alike => "--values alike",
        }
    }
}

/// A copy of a history in which all encodings of a value have been made equal.
pub(super) struct Other {
    pub(super) history: History,
    /// Explanation of the encoding mismatch for the user.
    pub(super) told: String,
    /// Whether this interpretation is more likely, because no read fits the exact encoding.
    pub(super) is_likelier: bool,
}

/// Returns the history with normalised encodings, if reads or feed events suggest a mismatch.
pub(super) fn other_reading(history: &History) -> Option<Other> {
    let other = other_reading_of_operations(history);
    let respelled = events::respelled(other.as_ref().map_or(history, |other| &other.history));
    let Some(events::Respelled { feeds, note, is_likelier }) = respelled else { return other };
    let mut other =
        other.unwrap_or_else(|| Other { history: history.clone(), told: note, is_likelier });
    other.history.feeds = feeds;
    Some(other)
}

fn other_reading_of_operations(history: &History) -> Option<Other> {
    let opened = wrapped::opened(history);
    let spelled = differing(opened.as_ref().map_or(history, |(opened, _)| opened));
    match (opened, spelled) {
        (None, None) => None,
        (None, Some(told)) => Some(Other { history: alike(history), told, is_likelier: false }),
        (Some((opened, told)), spelled) => {
            let history = if spelled.is_some() { alike(&opened) } else { opened };
            // If unwrapping leaves every read empty, the exact encoding is the better explanation.
            let has_value = |operation: &Operation| {
                let seen = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
                operation.f != Function::Write && seen.is_some_and(|seen| seen != ValueId::NULL)
            };
            let is_likelier = history.operations.iter().any(has_value);
            Some(Other { history, told, is_likelier })
        }
    }
}

/// Selects the reads or the writes of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Each {
    Read,
    Write,
}

/// Calls `visit` with `value`, or with the value of each selected micro-operation of a transaction.
fn each_value(history: &History, value: ValueId, each: Each, take: &mut dyn FnMut(&str)) {
    let text = history.value(value);
    let is_wanted =
        |[f, ..]: &&[&str; 3]| (Part::of(f) == Some(Part::Read)) == (each == Each::Read);
    match parts(&text) {
        Some(parts) => parts.iter().filter(is_wanted).for_each(|[_, _, value]| take(value)),
        None => take(&text),
    }
}

/// Returns whether an interned value may contain a quoted number or boolean, which is rare.
fn has_number_as_text(entry: &Entry) -> bool {
    let Entry::Text(text) = entry else { return false };
    let bytes = text.as_bytes();
    let is_begin = |place: usize| match bytes[place + 1..] {
        [b'-' | b' ' | b'0'..=b'9', ..] => true,
        [b't' | b'f', ref rest @ ..] => rest.starts_with(b"rue") || rest.starts_with(b"alse"),
        _ => false,
    };
    memchr::memchr_iter(b'"', bytes).any(is_begin)
}

/// Describes the first read that returned a written value in another encoding. Returns `None` if
/// quoted numbers also round-trip unchanged, since the store then preserves types.
fn differing(history: &History) -> Option<String> {
    if !history.values.entries().iter().any(has_number_as_text) {
        return None;
    }
    let mut written: FxHashSet<String> = FxHashSet::default();
    for operation in &history.operations {
        // A completed transaction repeats its writes in its result.
        let is_told = operation.outcome == Outcome::Ok && history.function(operation) == TXN;
        let told = operation.observed().filter(|_| is_told).unwrap_or(operation.argument);
        each_value(history, told, Each::Write, &mut |text| {
            items(text, &mut |item| {
                written.insert(item.to_owned());
            });
        });
    }
    let texts: FxHashMap<&str, &str> =
        written.iter().filter_map(|item| Some((number_of(item)?, item.as_str()))).collect();
    let has_seen = |operation: &&Operation| {
        operation.outcome == Outcome::Ok && operation.observed != operation.argument
    };
    let are_counters = are_counters(history);
    let (mut found, mut is_text) = (None, false);
    for operation in history.operations.iter().filter(has_seen) {
        each_value(history, operation.observed, Each::Read, &mut |text| {
            items(text, &mut |item| {
                let number = number_of(item);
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
                        told(other, operation.complete_line().unwrap_or_default(), item)
                    });
                }
            });
        });
    }
    found.filter(|_| !is_text)
}

/// Returns whether the history has only counter operations, and no read returns a collection.
fn are_counters(history: &History) -> bool {
    let is_list = |operation: &Operation| {
        let seen = operation.observed().filter(|_| operation.f == Function::Read);
        seen.is_some_and(|seen| history.value(seen).starts_with(['[', '{']))
    };
    !history.functions.is_empty()
        && history.functions.iter().all(|name| OF_COUNTERS.contains(&name))
        && !history.operations.iter().any(is_list)
}

/// Describes a value that was written as `written` and returned as `item` on `line`.
pub(crate) fn told(written: &str, line: u64, item: &str) -> String {
    let both = format!("{written} was written, but line {line} has");
    match item.strip_suffix(".0\"") {
        Some(_) => format!("{both} {}, which may be a different value", &item[1..item.len() - 1]),
        None if item.starts_with('"') => {
            format!("the client returns numbers as strings: {both} {item}")
        }
        None => format!("the client returns strings as numbers: {both} {item}"),
    }
}

/// Calls `visit` with the JSON text of each scalar within `text`.
fn items(text: &str, take: &mut dyn FnMut(&str)) {
    let mut rest = text;
    while let Some(begin) = rest.find(|c: char| !"[]{},: ".contains(c)) {
        let item = &rest[begin..];
        let end = if item.starts_with('"') {
            text_length(item.as_bytes()).unwrap_or(item.len())
        } else {
            item.find(|c: char| "[]{},: ".contains(c)).unwrap_or(item.len())
        };
        take(&item[..end]);
        rest = &item[end..];
    }
}

/// How [`json`](crate::formats::edn::json) tells a fraction that is whole.
const FRACTION: &str = "{\"float\":\"";

/// Replaces each whole float in `text` with the equal integer.
fn with_integers(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(begin) = rest.find(FRACTION) {
        let number = &rest[begin + FRACTION.len()..];
        let Some(end) = number.find("\"}") else { break };
        out.push_str(&rest[..begin]);
        match whole(&number.as_bytes()[..end]) {
            Some(integer) => out.push_str(&integer),
            None => out.push_str(&rest[begin..begin + FRACTION.len() + end + 2]),
        }
        rest = &number[end + 2..];
    }
    out + rest
}

/// Converts whole floats to integers, unless the file also contains one of those integers.
pub(super) fn settle_fractions(history: &mut History) {
    let is_fraction = |entry: &Entry| matches!(entry, Entry::Text(text) if text.contains(FRACTION));
    if !history.values.entries().iter().any(is_fraction) {
        return;
    }
    let (mut integers, mut fractions) = (FxHashSet::default(), FxHashSet::default());
    for operation in &history.operations {
        for value in [operation.argument, operation.observed] {
            let text = history.value(value);
            items(&text, &mut |item| match item.strip_prefix('"') {
                Some(_) => drop(fractions.insert(number_of(item).map(str::to_owned))),
                None => drop(integers.insert(Some(item.to_owned()))),
            });
        }
    }
    fractions.remove(&None);
    if fractions.is_disjoint(&integers) {
        *history = rewritten_by(history, with_integers);
    }
}

/// Returns `text` with whole floats, quoted numbers and quoted booleans in their bare form.
pub(super) fn plain(text: &str) -> String {
    let text = &with_integers(text);
    let mut out = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(begin) = rest.find('"') {
        let length = text_length(&rest.as_bytes()[begin..]).unwrap_or(rest.len() - begin);
        let item = &rest[begin..begin + length];
        let behind = &rest[begin + length..];
        out.push_str(&rest[..begin]);
        // Field names must remain strings.
        let is_name = behind.trim_start().starts_with(':');
        out.push_str(number_of(item).filter(|_| !is_name).unwrap_or(item));
        rest = behind;
    }
    out + rest
}

fn alike(history: &History) -> History {
    rewritten_by(history, plain)
}

/// Returns a copy of the history with `transform` applied to the JSON text of each value.
fn rewritten_by(history: &History, plain: impl Fn(&str) -> String) -> History {
    let mut history = history.clone();
    let mut known: FxHashMap<ValueId, ValueId> = FxHashMap::default();
    for place in 0..history.operations.len() {
        let mut operation = history.operations[place];
        let is_txn = history.function(&operation) == TXN;
        for value in [&mut operation.argument, &mut operation.observed] {
            if value.is_by_itself() || *value == ValueId::NONE {
                continue;
            }
            let mapped = match known.get(value) {
                Some(&mapped) => mapped,
                None if is_txn => rewritten(&mut history, *value, |[f, key, value]| {
                    format!("[{f},{key},{}]", plain(value))
                }),
                None => {
                    let text = plain(&history.value(*value));
                    history.values.intern(&text).unwrap_or(*value)
                }
            };
            known.insert(*value, mapped);
            *value = mapped;
        }
        history.operations[place] = operation;
    }
    history
}
