//! Detects clients that wrap the value, returning `{"value":7}`, `[7]` or `"7\n"` for a written 7.
//!
//! If no read returns a value exactly as written, but reads match once the same
//! [layers](super::layers) are stripped, the client may have added those layers. The store may also
//! have changed the values, so both interpretations are checked. A single read that returns a
//! written value unchanged shows that the client does not wrap.

use rustc_hash::FxHashSet;

use super::alike::plain;
use super::answers::doubt;
use super::initial::OF_COUNTERS;
use super::layers::{Layers, elements, layers_around, without};
use super::transactions::{TXN, rewritten};
use crate::escape::visible;
use crate::history::History;
use crate::history::micro_operations::{Part, parts};
use crate::history::operation::{Function, Operation, Outcome};
use crate::history::values::{Entry, ValueId};

/// Number of distinct values that are sampled to detect a wrapper.
const SAMPLE: usize = 32;

/// Number of leading operations to examine first. In most files they already rule out wrapping.
const FIRST: usize = 4_096;

/// Number of elements that are sampled from each list.
const SAMPLE_OF_LIST: usize = 8;

/// Maximum length of a value quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// Functions whose values this module understands, besides those of [counters](OF_COUNTERS).
const FUNCTIONS: [&str; 6] = [TXN, "remove", "contains", "enqueue", "dequeue", "drain"];

/// Selects either the values that clients read or those that they wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Read,
    Written,
}

/// A hypothesis about the data types that the keys of a history hold.
#[derive(Debug, Clone)]
struct Objects<'a> {
    /// The operations to examine.
    operations: &'a [Operation],
    /// Whether `read` returns the list of added elements.
    are_sets: bool,
    /// Whether `read` returns a sum rather than a written value.
    are_counters: bool,
    /// Transaction keys that are appended to, and so hold lists, as JSON text.
    appended: FxHashSet<String>,
    /// Transaction keys that are written. For any other key, `[]` means that the key is empty.
    registers: FxHashSet<String>,
}

impl<'a> Objects<'a> {
    /// Returns the hypotheses that fit these operations; none if the history has an unknown
    /// function.
    fn possible(history: &History, operations: &'a [Operation]) -> Vec<Objects<'a>> {
        let has = |names: &[&str]| names.iter().any(|name| history.functions.find(name).is_some());
        let is_known = |name: &str| FUNCTIONS.contains(&name) || OF_COUNTERS.contains(&name);
        if !history.functions.iter().all(is_known) {
            return Vec::new();
        }
        let (mut appended, mut registers) = (FxHashSet::default(), FxHashSet::default());
        if has(&[TXN]) {
            for operation in operations {
                let text = history.value(operation.argument);
                for [f, key, _] in parts(&text).unwrap_or_default() {
                    match Part::of(f) {
                        Some(Part::Append) => drop(appended.insert(key.to_owned())),
                        Some(Part::Write) => drop(registers.insert(key.to_owned())),
                        _ => {}
                    }
                }
            }
        }
        let others =
            Objects { operations, are_sets: false, are_counters: false, appended, registers };
        let sets = || Objects { are_sets: true, ..others.clone() };
        let counters = || Objects { are_counters: true, ..others.clone() };
        if has(&["inc", "dec", "increment", "decrement"]) {
            vec![counters()]
        } else if has(&["remove", "contains"]) {
            vec![sets()]
        } else if has(&["add"]) {
            vec![sets(), counters()]
        } else {
            vec![others]
        }
    }

    /// Calls `visit` with each value, as JSON text, that an operation read or wrote. The flag says
    /// whether the value is a list of written elements.
    fn values(
        &self,
        history: &History,
        operation: &Operation,
        side: Side,
        take: &mut dyn FnMut(bool, &str),
    ) {
        let observed = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let value = match side {
            Side::Read => observed,
            Side::Written => Some(operation.argument),
        };
        let Some(value) = value.filter(|value| *value != ValueId::NULL) else { return };
        match (side, history.function(operation)) {
            (_, TXN) => {
                for [f, key, value] in parts(&history.value(value)).unwrap_or_default() {
                    let is_read = Part::of(f) == Some(Part::Read);
                    let is_nothing =
                        value == "null" || value == "[]" && !self.registers.contains(key);
                    if is_read == (side == Side::Read) && !is_nothing {
                        take(is_read && self.appended.contains(key), value);
                    }
                }
            }
            (Side::Read, "read") => take(self.are_sets, &history.value(value)),
            (Side::Read, "dequeue") => take(false, &history.value(value)),
            (Side::Read, "drain") => take(true, &history.value(value)),
            // An increment returns the counter's value, unless the result only echoes the argument.
            (Side::Read, f)
                if self.are_counters && OF_COUNTERS.contains(&f) && value != operation.argument =>
            {
                take(false, &history.value(value));
            }
            (Side::Written, "cas") => {
                if let Some((expected, new)) = history.values.pair(value) {
                    take(false, &history.value(expected));
                    take(false, &history.value(new));
                }
            }
            (Side::Written, f @ ("write" | "add" | "remove" | "contains" | "enqueue")) => {
                take(false, &history.value(value));
                // The result of an `add` or `enqueue` may itself be the stored element.
                let made = observed.filter(|_| matches!(f, "add" | "enqueue"));
                if let Some(made) = made.filter(|made| ![value, ValueId::NULL].contains(made)) {
                    take(false, &history.value(made));
                }
            }
            _ => {}
        }
    }

    fn all_values(&self, history: &History, side: Side, take: &mut dyn FnMut(bool, &str)) {
        for operation in self.operations {
            self.values(history, operation, side, take);
        }
    }

    /// Returns the first distinct values of one side: lists if `in_lists` is set, else single
    /// values.
    fn sample(&self, history: &History, side: Side, in_lists: bool) -> Vec<String> {
        let mut sample: Vec<String> = Vec::new();
        let mut n_values = 0;
        for operation in self.operations {
            self.values(history, operation, side, &mut |is_list, value| {
                n_values += 1;
                let is_empty = in_lists && value == "[]";
                if is_list == in_lists && !is_empty && !sample.iter().any(|one| one == value) {
                    sample.push(value.to_owned());
                }
            });
            if sample.len() >= SAMPLE || n_values > FIRST {
                break;
            }
        }
        sample
    }
}

/// Returns whether `result` is `value`, either bare or inside a wrapper.
pub(super) fn is_around(value: &str, answer: &str) -> bool {
    let value = plain(value);
    let is_it = |inner: &str| plain(inner) == value;
    is_it(answer) || !layers_around(answer, false, &is_it).is_empty()
}

/// Returns whether any value could be a wrapper. A history of plain numbers has none.
fn has_layers(history: &History) -> bool {
    let is_more = |entry: &Entry| match entry {
        Entry::Text(text) => text.starts_with(['{', '[', '"']),
        Entry::Pair(..) => true,
    };
    // A pair of small integers is not in the value table. Every `cas` has such a pair, so skip
    // those.
    let is_pair = |operation: &Operation| {
        let seen = operation.observed().filter(|_| operation.f != Function::Cas);
        seen.is_some_and(ValueId::is_small_pair)
    };
    history.values.entries().iter().any(is_more) || history.operations.iter().any(is_pair)
}

/// Returns the history with its values unwrapped, and a message about the first changed value.
/// Returns `None` if reads return the written values, or something unrelated to them.
pub(super) fn opened(history: &History) -> Option<(History, String)> {
    if !has_layers(history) {
        return None;
    }
    let operations = &history.operations;
    if let Some(first) = operations.get(..FIRST) {
        let tells = |objects: &Objects<'_>| {
            let reads = [false, true].map(|in_lists| Around::reads(history, objects, in_lists));
            reads.contains(&Around::Alone) && !reads.iter().any(Around::is_something)
        };
        if Objects::possible(history, first).iter().any(tells) {
            return None;
        }
    }
    for objects in Objects::possible(history, operations) {
        let reads = [false, true].map(|in_lists| Around::reads(history, &objects, in_lists));
        if reads.iter().any(Around::is_something) {
            return Some(without_layers(history, &objects, Side::Read, &reads));
        }
        if reads.contains(&Around::Alone) {
            return None;
        }
        let writes = Around::writes(history, &objects);
        if writes.is_something() {
            let around = [writes, Around::Nothing];
            return Some(without_layers(history, &objects, Side::Written, &around));
        }
    }
    None
}

/// The wrapper that was detected around the read or the written values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Around {
    /// No wrapper was found whose removal yields the written values.
    Nothing,
    /// The values are not wrapped: at least one read matches a write exactly.
    Alone,
    These(Layers),
    /// Two different wrappers fit equally well and leave different values.
    Unclear,
}

impl Around {
    fn is_something(&self) -> bool {
        matches!(self, Around::These(_) | Around::Unclear)
    }

    /// Detects the wrapper around the values that were read.
    fn reads(history: &History, objects: &Objects<'_>, in_lists: bool) -> Around {
        let sample = objects.sample(history, Side::Read, in_lists);
        if sample.is_empty() {
            return Around::Nothing;
        }
        if objects.are_counters {
            let is_number = |value: &str| plain(value).parse::<i64>().is_ok();
            return match sample.iter().any(|value| is_number(value)) {
                true => Around::Alone,
                false => Around::best(&sample, false, sample.len(), &is_number),
            };
        }
        let seen: FxHashSet<String> =
            sample.iter().flat_map(|value| items(value, in_lists, SAMPLE_OF_LIST)).collect();
        // In most histories, one of the first written values is among the sampled reads.
        let mut written: FxHashSet<String> = FxHashSet::default();
        for operation in objects.operations {
            let mut is_seen = false;
            objects.values(history, operation, Side::Written, &mut |_, value| {
                let value = plain(value);
                is_seen |= seen.contains(&value);
                written.insert(value);
            });
            if is_seen {
                return Around::Alone;
            }
        }
        let is_written = |value: &str| written.contains(&plain(value));
        let around = match Around::best(&sample, in_lists, 1, &is_written) {
            // The reads may all be wrapped empty values, such as `[]` or `{"value":null}`.
            Around::Nothing if !in_lists && !written.is_empty() => {
                Around::best(&sample, false, sample.len(), &|value| value == "null")
            }
            around => around,
        };
        let mut is_told_apart = false;
        if around != Around::Nothing {
            objects.all_values(history, Side::Read, &mut |is_list, value| {
                is_told_apart |= is_list == in_lists
                    && items(value, in_lists, usize::MAX).iter().any(|item| written.contains(item));
            });
        }
        if is_told_apart { Around::Alone } else { around }
    }

    /// Detects a wrapper around the written values, for clients whose reads return bare values.
    fn writes(history: &History, objects: &Objects<'_>) -> Around {
        let sample = objects.sample(history, Side::Written, false);
        if !sample.iter().any(|value| value.starts_with(['{', '[', '"'])) {
            return Around::Nothing;
        }
        let mut seen: FxHashSet<String> = FxHashSet::default();
        objects.all_values(history, Side::Read, &mut |is_list, value| {
            seen.extend(items(value, is_list, usize::MAX));
        });
        let is_seen = |value: &str| seen.contains(&plain(value));
        let mut is_told_apart = false;
        objects.all_values(history, Side::Written, &mut |_, value| is_told_apart |= is_seen(value));
        if is_told_apart { Around::Alone } else { Around::best(&sample, false, 1, &is_seen) }
    }

    /// Finds the layers whose removal makes the most sample values, and at least `min_matches`,
    /// satisfy `is_wanted`.
    pub(super) fn best(
        sample: &[String],
        in_lists: bool,
        least: usize,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Around {
        let mut all: Vec<Layers> = Vec::new();
        for layers in sample.iter().flat_map(|value| layers_around(value, in_lists, is_wanted)) {
            if !all.contains(&layers) {
                all.push(layers);
            }
        }
        let fits = |layers: &Layers| {
            let inner = sample.iter().map(|value| without(layers, value));
            let has_one = |value: &String| {
                items(value, in_lists, SAMPLE_OF_LIST).iter().any(|item| is_wanted(item))
            };
            inner.filter(has_one).count()
        };
        let Some(most) = all.iter().map(fits).max().filter(|most| *most >= least) else {
            return Around::Nothing;
        };
        let mut best = all.into_iter().filter(|layers| fits(layers) == most);
        let Some(first) = best.next() else { return Around::Nothing };
        let leaves_the_same = |other: Layers| {
            sample
                .iter()
                .all(|value| plain(&without(&first, value)) == plain(&without(&other, value)))
        };
        if best.all(leaves_the_same) { Around::These(first) } else { Around::Unclear }
    }
}

/// Returns the value, or up to `count` elements of a list, with numbers in canonical spelling.
fn items(value: &str, in_lists: bool, count: usize) -> Vec<String> {
    if !in_lists {
        return vec![plain(value)];
    }
    let (_, items) = elements(value).unwrap_or_default();
    items.into_iter().take(count).map(plain).collect()
}

/// Returns the history with the values of one side unwrapped, and a message about the change.
/// `wrappings` has the wrapper of single values, then that of lists.
fn without_layers(
    history: &History,
    objects: &Objects<'_>,
    side: Side,
    around: &[Around; 2],
) -> (History, String) {
    let around = |is_list: bool| &around[usize::from(is_list)];
    let inner = |is_list: bool, value: &str| match around(is_list) {
        Around::These(layers) => without(layers, value),
        _ => value.to_owned(),
    };
    let mut told = None;
    let mut out = history.clone();
    for place in 0..history.operations.len() {
        let mut operation = history.operations[place];
        let (mut is_unclear, mut is_changed) = (false, false);
        objects.values(history, &operation, side, &mut |is_list, value| {
            let without = inner(is_list, value);
            is_unclear |= *around(is_list) == Around::Unclear;
            is_changed |= without != value;
            // Prefer an example that does not unwrap to null.
            let tells = is_unclear || without != value && without != "null";
            if told.as_ref().is_none_or(|(told, _)| tells && !told) && (tells || without != value) {
                told = Some((tells, sentence(&operation, side, value, &without)));
            }
        });
        if is_unclear {
            let why =
                "several parts of the result could be the value; record only the value itself";
            doubt(&mut out, place, &mut operation, why);
        } else if is_changed {
            change(&mut out, objects, &mut operation, side, &inner);
        }
        out.operations[place] = operation;
    }
    (out, told.map_or_else(String::new, |(_, told)| told))
}

fn sentence(operation: &Operation, side: Side, value: &str, without: &str) -> String {
    let (value, without) = (visible(value, SHOWN_CHARS_MAX), visible(without, SHOWN_CHARS_MAX));
    match side {
        Side::Read if value == without => {
            let line = operation.complete_line().unwrap_or_default();
            format!(
                "reads return the written value wrapped in a larger structure: line {line} has \
                 {value}"
            )
        }
        Side::Read => {
            let line = operation.complete_line().unwrap_or_default();
            format!(
                "reads return the written value wrapped in a larger structure: line {line} has \
                 {value}, which may stand for the value {without}"
            )
        }
        Side::Written => {
            let line = operation.invoke_line();
            format!(
                "reads return only part of the written value: line {line} writes {value}, which \
                 may stand for the value {without}"
            )
        }
    }
}

/// Replaces the values of one side of an operation by their unwrapped form.
fn change(
    history: &mut History,
    objects: &Objects<'_>,
    operation: &mut Operation,
    side: Side,
    inner: &dyn Fn(bool, &str) -> String,
) {
    let f = history.function(operation).to_owned();
    let is_read = side == Side::Read;
    let mut changed = |value: ValueId| {
        if value == ValueId::NULL || value == ValueId::NONE {
            return value;
        }
        if f == TXN {
            return rewritten(history, value, |[f, key, value]| {
                let is_wanted = (Part::of(f) == Some(Part::Read)) == is_read && value != "null";
                let is_list = is_read && objects.appended.contains(key);
                let value = if is_wanted { inner(is_list, value) } else { value.to_owned() };
                format!("[{f},{key},{value}]")
            });
        }
        if let Some((expected, new)) =
            history.values.pair(value).filter(|_| operation.f == Function::Cas)
        {
            let mut one = |value: ValueId| {
                let text = inner(false, &history.value(value));
                history.values.intern(&text).unwrap_or(value)
            };
            let (expected, new) = (one(expected), one(new));
            return history.values.pair_of(expected, new);
        }
        let is_list = is_read && (f == "drain" || f == "read" && objects.are_sets);
        let text = inner(is_list, &history.value(value));
        history.values.intern(&text).unwrap_or(value)
    };
    if !is_read {
        operation.argument = changed(operation.argument);
    }
    if is_read || operation.outcome == Outcome::Ok {
        operation.observed = changed(operation.observed);
    }
}
