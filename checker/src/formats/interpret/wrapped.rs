//! Detects clients that wrap the value, returning `{"value":7}`, `[7]` or `"7\n"` for a written 7.
//!
//! If no read returns a value exactly as written, but reads match once the same
//! [layers](super::layers) are stripped, the client may have added those layers. The store may also
//! have changed the values, so both interpretations are checked. A single read that returns a
//! written value unchanged shows that the client does not wrap.

use rustc_hash::FxHashSet;

use super::encodings::normalize_scalars;
use super::initial::COUNTER_FUNCTIONS;
use super::layers::{WrapperLayers, collection_elements, find_wrappers, strip_layers};
use super::results::mark_ambiguous;
use super::transactions::{TXN, rewrite_micro_ops};
use crate::escape::printable;
use crate::history::History;
use crate::history::micro_operations::{MicroOpKind, parse_known_micro_ops};
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::values::{InternedValue, ValueId};

/// Number of distinct values that are sampled to detect a wrapper.
const SAMPLE_VALUES: usize = 32;

/// Number of leading operations to examine first. In most files they already rule out wrapping.
const PREFIX_OPERATIONS: usize = 4_096;

/// Number of elements that are sampled from each list.
const SAMPLE_ELEMENTS: usize = 8;

/// Maximum length of a value quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// Functions whose values this module understands, besides those of [counters](COUNTER_FUNCTIONS).
const FUNCTIONS: [&str; 6] = [TXN, "remove", "contains", "enqueue", "dequeue", "drain"];

/// Selects either the values that clients read or those that they wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueSide {
    Read,
    Written,
}

/// A hypothesis about the data types that the keys of a history hold.
#[derive(Debug, Clone)]
struct DataTypeGuess<'a> {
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

impl<'a> DataTypeGuess<'a> {
    /// Returns the hypotheses that fit these operations; none if the history has an unknown
    /// function.
    fn candidates(history: &History, operations: &'a [Operation]) -> Vec<DataTypeGuess<'a>> {
        let has = |names: &[&str]| names.iter().any(|name| history.functions.find(name).is_some());
        let is_known = |name: &str| FUNCTIONS.contains(&name) || COUNTER_FUNCTIONS.contains(&name);
        if !history.functions.iter().all(is_known) {
            return Vec::new();
        }
        let (mut appended, mut registers) = (FxHashSet::default(), FxHashSet::default());
        if has(&[TXN]) {
            for operation in operations {
                let text = history.value(operation.argument);
                for [f, key, _] in parse_known_micro_ops(&text).unwrap_or_default() {
                    match MicroOpKind::from_json(f) {
                        Some(MicroOpKind::Append) => drop(appended.insert(key.to_owned())),
                        Some(MicroOpKind::Write) => drop(registers.insert(key.to_owned())),
                        _ => {}
                    }
                }
            }
        }
        let others =
            DataTypeGuess { operations, are_sets: false, are_counters: false, appended, registers };
        let sets = || DataTypeGuess { are_sets: true, ..others.clone() };
        let counters = || DataTypeGuess { are_counters: true, ..others.clone() };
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
    fn for_each_value(
        &self,
        history: &History,
        operation: &Operation,
        side: ValueSide,
        visit: &mut dyn FnMut(bool, &str),
    ) {
        let observed = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let value = match side {
            ValueSide::Read => observed,
            ValueSide::Written => Some(operation.argument),
        };
        let Some(value) = value.filter(|value| *value != ValueId::NULL) else { return };
        match (side, history.function(operation)) {
            (_, TXN) => {
                for [f, key, value] in
                    parse_known_micro_ops(&history.value(value)).unwrap_or_default()
                {
                    let is_read = MicroOpKind::from_json(f) == Some(MicroOpKind::Read);
                    let is_nothing =
                        value == "null" || value == "[]" && !self.registers.contains(key);
                    if is_read == (side == ValueSide::Read) && !is_nothing {
                        visit(is_read && self.appended.contains(key), value);
                    }
                }
            }
            (ValueSide::Read, "read") => visit(self.are_sets, &history.value(value)),
            (ValueSide::Read, "dequeue") => visit(false, &history.value(value)),
            (ValueSide::Read, "drain") => visit(true, &history.value(value)),
            // An increment returns the counter's value, unless the result only echoes the argument.
            (ValueSide::Read, f)
                if self.are_counters
                    && COUNTER_FUNCTIONS.contains(&f)
                    && value != operation.argument =>
            {
                visit(false, &history.value(value));
            }
            (ValueSide::Written, "cas") => {
                if let Some((expected, new)) = history.values.pair(value) {
                    visit(false, &history.value(expected));
                    visit(false, &history.value(new));
                }
            }
            (ValueSide::Written, f @ ("write" | "add" | "remove" | "contains" | "enqueue")) => {
                visit(false, &history.value(value));
                // The result of an `add` or `enqueue` may itself be the stored element.
                let made = observed.filter(|_| matches!(f, "add" | "enqueue"));
                if let Some(made) = made.filter(|made| ![value, ValueId::NULL].contains(made)) {
                    visit(false, &history.value(made));
                }
            }
            _ => {}
        }
    }

    fn for_all_values(
        &self,
        history: &History,
        side: ValueSide,
        visit: &mut dyn FnMut(bool, &str),
    ) {
        for operation in self.operations {
            self.for_each_value(history, operation, side, visit);
        }
    }

    /// Returns the first distinct values of one side: lists if `in_lists` is set, else single
    /// values.
    fn sample_values(&self, history: &History, side: ValueSide, in_lists: bool) -> Vec<String> {
        let mut sample: Vec<String> = Vec::new();
        let mut n_values = 0;
        for operation in self.operations {
            self.for_each_value(history, operation, side, &mut |is_list, value| {
                n_values += 1;
                let is_empty = in_lists && value == "[]";
                if is_list == in_lists && !is_empty && !sample.iter().any(|one| one == value) {
                    sample.push(value.to_owned());
                }
            });
            if sample.len() >= SAMPLE_VALUES || n_values > PREFIX_OPERATIONS {
                break;
            }
        }
        sample
    }
}

/// Returns whether `result` is `value`, either bare or inside a wrapper.
pub(super) fn equals_or_wraps(value: &str, result: &str) -> bool {
    let value = normalize_scalars(value);
    let is_value = |inner: &str| normalize_scalars(inner) == value;
    is_value(result) || !find_wrappers(result, false, &is_value).is_empty()
}

/// Returns whether any value could be a wrapper. A history of plain numbers has none.
fn may_have_wrappers(history: &History) -> bool {
    let may_wrap = |entry: &InternedValue| match entry {
        InternedValue::Text(text) => text.starts_with(['{', '[', '"']),
        InternedValue::Pair(..) => true,
    };
    // A pair of small integers is not in the value table. Every `cas` has such a pair, so skip
    // those.
    let is_pair = |operation: &Operation| {
        let seen = operation.observed().filter(|_| operation.f != OpFunction::Cas);
        seen.is_some_and(ValueId::is_small_pair)
    };
    history.values.entries().iter().any(may_wrap) || history.operations.iter().any(is_pair)
}

/// Returns the history with its values unwrapped, and a message about the first changed value.
/// Returns `None` if reads return the written values, or something unrelated to them.
pub(super) fn unwrap_values(history: &History) -> Option<(History, String)> {
    if !may_have_wrappers(history) {
        return None;
    }
    let operations = &history.operations;
    if let Some(first) = operations.get(..PREFIX_OPERATIONS) {
        let rules_out_wrapping = |objects: &DataTypeGuess<'_>| {
            let reads =
                [false, true].map(|in_lists| Wrapping::detect_in_reads(history, objects, in_lists));
            reads.contains(&Wrapping::Bare) && !reads.iter().any(Wrapping::is_wrapped)
        };
        if DataTypeGuess::candidates(history, first).iter().any(rules_out_wrapping) {
            return None;
        }
    }
    for objects in DataTypeGuess::candidates(history, operations) {
        let reads =
            [false, true].map(|in_lists| Wrapping::detect_in_reads(history, &objects, in_lists));
        if reads.iter().any(Wrapping::is_wrapped) {
            return Some(strip_wrappers(history, &objects, ValueSide::Read, &reads));
        }
        if reads.contains(&Wrapping::Bare) {
            return None;
        }
        let writes = Wrapping::detect_in_writes(history, &objects);
        if writes.is_wrapped() {
            let around = [writes, Wrapping::NotFound];
            return Some(strip_wrappers(history, &objects, ValueSide::Written, &around));
        }
    }
    None
}

/// The wrapper that was detected around the read or the written values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wrapping {
    /// No wrapper was found whose removal yields the written values.
    NotFound,
    /// The values are not wrapped: at least one read matches a write exactly.
    Bare,
    Found(WrapperLayers),
    /// Two different wrappers fit equally well and leave different values.
    Ambiguous,
}

impl Wrapping {
    fn is_wrapped(&self) -> bool {
        matches!(self, Wrapping::Found(_) | Wrapping::Ambiguous)
    }

    /// Detects the wrapper around the values that were read.
    fn detect_in_reads(history: &History, objects: &DataTypeGuess<'_>, in_lists: bool) -> Wrapping {
        let sample = objects.sample_values(history, ValueSide::Read, in_lists);
        if sample.is_empty() {
            return Wrapping::NotFound;
        }
        if objects.are_counters {
            let is_number = |value: &str| normalize_scalars(value).parse::<i64>().is_ok();
            return match sample.iter().any(|value| is_number(value)) {
                true => Wrapping::Bare,
                false => Wrapping::best_fit(&sample, false, sample.len(), &is_number),
            };
        }
        let seen: FxHashSet<String> = sample
            .iter()
            .flat_map(|value| canonical_items(value, in_lists, SAMPLE_ELEMENTS))
            .collect();
        // In most histories, one of the first written values is among the sampled reads.
        let mut written: FxHashSet<String> = FxHashSet::default();
        for operation in objects.operations {
            let mut is_seen = false;
            objects.for_each_value(history, operation, ValueSide::Written, &mut |_, value| {
                let value = normalize_scalars(value);
                is_seen |= seen.contains(&value);
                written.insert(value);
            });
            if is_seen {
                return Wrapping::Bare;
            }
        }
        let is_written = |value: &str| written.contains(&normalize_scalars(value));
        let around = match Wrapping::best_fit(&sample, in_lists, 1, &is_written) {
            // The reads may all be wrapped empty values, such as `[]` or `{"value":null}`.
            Wrapping::NotFound if !in_lists && !written.is_empty() => {
                Wrapping::best_fit(&sample, false, sample.len(), &|value| value == "null")
            }
            around => around,
        };
        let mut has_exact_match = false;
        if around != Wrapping::NotFound {
            objects.for_all_values(history, ValueSide::Read, &mut |is_list, value| {
                has_exact_match |= is_list == in_lists
                    && canonical_items(value, in_lists, usize::MAX)
                        .iter()
                        .any(|item| written.contains(item));
            });
        }
        if has_exact_match { Wrapping::Bare } else { around }
    }

    /// Detects a wrapper around the written values, for clients whose reads return bare values.
    fn detect_in_writes(history: &History, objects: &DataTypeGuess<'_>) -> Wrapping {
        let sample = objects.sample_values(history, ValueSide::Written, false);
        if !sample.iter().any(|value| value.starts_with(['{', '[', '"'])) {
            return Wrapping::NotFound;
        }
        let mut seen: FxHashSet<String> = FxHashSet::default();
        objects.for_all_values(history, ValueSide::Read, &mut |is_list, value| {
            seen.extend(canonical_items(value, is_list, usize::MAX));
        });
        let is_seen = |value: &str| seen.contains(&normalize_scalars(value));
        let mut has_exact_match = false;
        objects.for_all_values(history, ValueSide::Written, &mut |_, value| {
            has_exact_match |= is_seen(value)
        });
        if has_exact_match {
            Wrapping::Bare
        } else {
            Wrapping::best_fit(&sample, false, 1, &is_seen)
        }
    }

    /// Finds the layers whose removal makes the most sample values, and at least `min_matches`,
    /// satisfy `is_wanted`.
    pub(super) fn best_fit(
        sample: &[String],
        in_lists: bool,
        min_matches: usize,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Wrapping {
        let mut all: Vec<WrapperLayers> = Vec::new();
        for layers in sample.iter().flat_map(|value| find_wrappers(value, in_lists, is_wanted)) {
            if !all.contains(&layers) {
                all.push(layers);
            }
        }
        let fits = |layers: &WrapperLayers| {
            let inner = sample.iter().map(|value| strip_layers(layers, value));
            let has_one = |value: &String| {
                canonical_items(value, in_lists, SAMPLE_ELEMENTS).iter().any(|item| is_wanted(item))
            };
            inner.filter(has_one).count()
        };
        let Some(most) = all.iter().map(fits).max().filter(|most| *most >= min_matches) else {
            return Wrapping::NotFound;
        };
        let mut best = all.into_iter().filter(|layers| fits(layers) == most);
        let Some(first) = best.next() else { return Wrapping::NotFound };
        let leaves_the_same = |other: WrapperLayers| {
            sample.iter().all(|value| {
                normalize_scalars(&strip_layers(&first, value))
                    == normalize_scalars(&strip_layers(&other, value))
            })
        };
        if best.all(leaves_the_same) { Wrapping::Found(first) } else { Wrapping::Ambiguous }
    }
}

/// Returns the value, or up to `count` elements of a list, with numbers in canonical spelling.
fn canonical_items(value: &str, in_lists: bool, count: usize) -> Vec<String> {
    if !in_lists {
        return vec![normalize_scalars(value)];
    }
    let (_, items) = collection_elements(value).unwrap_or_default();
    items.into_iter().take(count).map(normalize_scalars).collect()
}

/// Returns the history with the values of one side unwrapped, and a message about the change.
/// `wrappings` has the wrapper of single values, then that of lists.
fn strip_wrappers(
    history: &History,
    objects: &DataTypeGuess<'_>,
    side: ValueSide,
    wrappings: &[Wrapping; 2],
) -> (History, String) {
    let wrappings = |is_list: bool| &wrappings[usize::from(is_list)];
    let inner = |is_list: bool, value: &str| match wrappings(is_list) {
        Wrapping::Found(layers) => strip_layers(layers, value),
        _ => value.to_owned(),
    };
    let mut example = None;
    let mut out = history.clone();
    for index in 0..history.operations.len() {
        let mut operation = history.operations[index];
        let (mut is_unclear, mut is_changed) = (false, false);
        objects.for_each_value(history, &operation, side, &mut |is_list, value| {
            let without = inner(is_list, value);
            is_unclear |= *wrappings(is_list) == Wrapping::Ambiguous;
            is_changed |= without != value;
            // Prefer an example that does not unwrap to null.
            let is_informative = is_unclear || without != value && without != "null";
            if example.as_ref().is_none_or(|(example, _)| is_informative && !example)
                && (is_informative || without != value)
            {
                example =
                    Some((is_informative, describe_wrapping(&operation, side, value, &without)));
            }
        });
        if is_unclear {
            let why =
                "several parts of the result could be the value; record only the value itself";
            mark_ambiguous(&mut out, index, &mut operation, why);
        } else if is_changed {
            unwrap_operation(&mut out, objects, &mut operation, side, &inner);
        }
        out.operations[index] = operation;
    }
    (out, example.map_or_else(String::new, |(_, example)| example))
}

fn describe_wrapping(
    operation: &Operation,
    side: ValueSide,
    value: &str,
    unwrapped: &str,
) -> String {
    let (value, unwrapped) =
        (printable(value, SHOWN_CHARS_MAX), printable(unwrapped, SHOWN_CHARS_MAX));
    match side {
        ValueSide::Read if value == unwrapped => {
            let line = operation.complete_line().unwrap_or_default();
            format!(
                "reads return the written value wrapped in a larger structure: line {line} has \
                 {value}"
            )
        }
        ValueSide::Read => {
            let line = operation.complete_line().unwrap_or_default();
            format!(
                "reads return the written value wrapped in a larger structure: line {line} has \
                 {value}, which may stand for the value {unwrapped}"
            )
        }
        ValueSide::Written => {
            let line = operation.invoke_line();
            format!(
                "reads return only part of the written value: line {line} writes {value}, which \
                 may stand for the value {unwrapped}"
            )
        }
    }
}

/// Replaces the values of one side of an operation by their unwrapped form.
fn unwrap_operation(
    history: &mut History,
    objects: &DataTypeGuess<'_>,
    operation: &mut Operation,
    side: ValueSide,
    unwrap: &dyn Fn(bool, &str) -> String,
) {
    let f = history.function(operation).to_owned();
    let is_read = side == ValueSide::Read;
    let mut changed = |value: ValueId| {
        if value == ValueId::NULL || value == ValueId::NONE {
            return value;
        }
        if f == TXN {
            return rewrite_micro_ops(history, value, |[f, key, value]| {
                let is_wanted = (MicroOpKind::from_json(f) == Some(MicroOpKind::Read)) == is_read
                    && value != "null";
                let is_list = is_read && objects.appended.contains(key);
                let value = if is_wanted { unwrap(is_list, value) } else { value.to_owned() };
                format!("[{f},{key},{value}]")
            });
        }
        if let Some((expected, new)) =
            history.values.pair(value).filter(|_| operation.f == OpFunction::Cas)
        {
            let mut one = |value: ValueId| {
                let text = unwrap(false, &history.value(value));
                history.values.intern(&text).unwrap_or(value)
            };
            let (expected, new) = (one(expected), one(new));
            return history.values.intern_pair(expected, new);
        }
        let is_list = is_read && (f == "drain" || f == "read" && objects.are_sets);
        let text = unwrap(is_list, &history.value(value));
        history.values.intern(&text).unwrap_or(value)
    };
    if !is_read {
        operation.argument = changed(operation.argument);
    }
    if is_read || operation.outcome == Outcome::Ok {
        operation.observed = changed(operation.observed);
    }
}
