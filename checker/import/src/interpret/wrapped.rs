//! Detects clients that wrap the value, returning `{"value":7}`, `[7]` or `"7\n"` for a written 7.
//!
//! If no read returns a value exactly as written, but reads match once the same
//! [layers](super::layers) are stripped, the client may have added those layers. The store may also
//! have changed the values, so both interpretations are checked. A single read that returns a
//! written value unchanged shows that the client does not wrap.

use rustc_hash::FxHashSet;
use squall_history::History;
use squall_history::escape::printable;
use squall_history::micro_operations::{MicroOpKind, parse_known_micro_ops};
use squall_history::operation::{OpFunction, Operation, Outcome};
use squall_history::values::{InternedValue, ValueId};

use super::encodings::normalize_scalars;
use super::initial::COUNTER_FUNCTIONS;
use super::layers::{WrapperLayers, find_wrappers, parse_list_or_set, strip_layers};
use super::results::mark_outcome_unknown;
use super::transactions::{TXN, rewrite_micro_ops};

/// Number of distinct values that are sampled to detect whether a client wraps values, as in
/// `{"value":7}` for 7.
const SAMPLE_VALUES: usize = 32;

/// Number of leading operations to examine first. In most files they already rule out wrapping.
const PREFIX_OPERATIONS: usize = 4_096;

/// Number of elements that are sampled from each list.
const SAMPLE_ELEMENTS: usize = 8;

/// Maximum length of a value quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// Names of the operations whose values can be unwrapped, as from `{"value":7}` to 7. Reads,
/// writes, compare-and-sets and [counter operations](COUNTER_FUNCTIONS) can be too, but are not
/// listed here.
const UNWRAPPABLE_FUNCTIONS: [&str; 6] = [TXN, "remove", "contains", "enqueue", "dequeue", "drain"];

/// Selects either the values that clients read or those that they wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AccessDirection {
    Read,
    Written,
}

/// A guess at the data type of a history's keys: register, set, counter or list. The type
/// determines how a read relates to the writes, which is needed to detect wrapped values such as
/// `{"value":7}`.
#[derive(Debug, Clone)]
struct DataTypeGuess<'a> {
    /// The operations to examine.
    operations: &'a [Operation],
    /// Whether the keys hold sets, so that a read returns a list of the added elements.
    are_sets: bool,
    /// Whether the keys hold counters, so that a read returns the sum of the increments.
    are_counters: bool,
    /// The keys, as JSON text, that some transaction appends to. These keys hold lists.
    appended: FxHashSet<String>,
    /// The keys that hold registers, because some transaction overwrites them. Reading `[]` from a
    /// register means that `[]` was written; for any other key it means that the key is empty.
    registers: FxHashSet<String>,
}

impl<'a> DataTypeGuess<'a> {
    /// Returns every guess at the data types that is consistent with `operations`. The list is
    /// empty if the history has an operation whose name is not recognised.
    fn all_plausible(history: &History, operations: &'a [Operation]) -> Vec<DataTypeGuess<'a>> {
        let has = |names: &[&str]| names.iter().any(|name| history.functions.find(name).is_some());
        let is_known =
            |name: &str| UNWRAPPABLE_FUNCTIONS.contains(&name) || COUNTER_FUNCTIONS.contains(&name);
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

    /// Where all updates are appends, a key without any holds a list too.
    fn holds_list(&self, key: &str) -> bool {
        self.appended.contains(key) || self.registers.is_empty() && !self.appended.is_empty()
    }

    /// Calls `visit(is_list, json)` for each value that `operation` read or wrote, as `side`
    /// selects. `is_list` is true if the value is a list of elements, such as the result of reading
    /// a set.
    fn for_each_value(
        &self,
        history: &History,
        operation: &Operation,
        side: AccessDirection,
        visit: &mut dyn FnMut(bool, &str),
    ) {
        let observed = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let value = match side {
            AccessDirection::Read => observed,
            AccessDirection::Written => Some(operation.argument),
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
                    if is_read == (side == AccessDirection::Read) && !is_nothing {
                        visit(is_read && self.holds_list(key), value);
                    }
                }
            }
            (AccessDirection::Read, "read") => visit(self.are_sets, &history.value(value)),
            (AccessDirection::Read, "dequeue") => visit(false, &history.value(value)),
            (AccessDirection::Read, "drain") => visit(true, &history.value(value)),
            // An increment returns the counter's value, unless the result only echoes the argument.
            (AccessDirection::Read, f)
                if self.are_counters
                    && COUNTER_FUNCTIONS.contains(&f)
                    && value != operation.argument =>
            {
                visit(false, &history.value(value));
            }
            (AccessDirection::Written, "cas") => {
                if let Some((expected, new)) = history.values.pair(value) {
                    visit(false, &history.value(expected));
                    visit(false, &history.value(new));
                }
            }
            (
                AccessDirection::Written,
                f @ ("write" | "add" | "remove" | "contains" | "enqueue"),
            ) => {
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

    fn for_each_value_of_all_operations(
        &self,
        history: &History,
        side: AccessDirection,
        visit: &mut dyn FnMut(bool, &str),
    ) {
        for operation in self.operations {
            self.for_each_value(history, operation, side, visit);
        }
    }

    /// Returns the first few distinct values that were read or written, as `side` selects. It
    /// samples lists of elements if `sample_lists` is true, and single values otherwise.
    fn sample_values(
        &self,
        history: &History,
        side: AccessDirection,
        sample_lists: bool,
    ) -> Vec<String> {
        let mut sample: Vec<String> = Vec::new();
        let mut n_values = 0;
        for operation in self.operations {
            self.for_each_value(history, operation, side, &mut |is_list, value| {
                n_values += 1;
                let is_empty = sample_lists && value == "[]";
                if is_list == sample_lists && !is_empty && !sample.iter().any(|one| one == value) {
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
    let may_wrap = |entry: InternedValue<'_>| match entry {
        InternedValue::Text(text) => text.starts_with(['{', '[', '"']),
        InternedValue::Pair(..) => true,
    };
    // A pair of small integers is not in the value table. Every `cas` has such a pair, so skip
    // those.
    let is_pair = |operation: &Operation| {
        let seen = operation.observed().filter(|_| operation.f != OpFunction::Cas);
        seen.is_some_and(ValueId::is_small_pair)
    };
    history.values.entries().any(may_wrap) || history.operations.iter().any(is_pair)
}

/// Removes the wrapper that a client put around its values, turning `{"value":7}` into 7, for
/// example. Returns the new history and a message that shows the first change, or `None` if no
/// wrapper is detected.
pub(super) fn unwrap_values(history: &History) -> Option<(History, String)> {
    if !may_have_wrappers(history) {
        return None;
    }
    let operations = &history.operations;
    if let Some(first) = operations.get(..PREFIX_OPERATIONS) {
        let rules_out_wrapping = |objects: &DataTypeGuess<'_>| {
            let reads = [false, true]
                .map(|in_lists| ValueWrapping::detect_in_reads(history, objects, in_lists));
            reads.contains(&ValueWrapping::Bare) && !reads.iter().any(ValueWrapping::is_wrapped)
        };
        if DataTypeGuess::all_plausible(history, first).iter().any(rules_out_wrapping) {
            return None;
        }
    }
    for objects in DataTypeGuess::all_plausible(history, operations) {
        let reads = [false, true]
            .map(|in_lists| ValueWrapping::detect_in_reads(history, &objects, in_lists));
        if reads.iter().any(ValueWrapping::is_wrapped) {
            return Some(unwrap_history_values(history, &objects, AccessDirection::Read, &reads));
        }
        if reads.contains(&ValueWrapping::Bare) {
            return None;
        }
        let writes = ValueWrapping::detect_in_writes(history, &objects);
        if writes.is_wrapped() {
            let around = [writes, ValueWrapping::NotFound];
            return Some(unwrap_history_values(
                history,
                &objects,
                AccessDirection::Written,
                &around,
            ));
        }
    }
    None
}

/// Whether and how a client wraps its values, for example by returning `{"value":7}` when 7 was
/// written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ValueWrapping {
    /// The values read do not match the values written, and no wrapper explains the difference.
    NotFound,
    /// The values are not wrapped: at least one read matches a write exactly.
    Bare,
    Found(WrapperLayers),
    /// Two different wrappers fit equally well and leave different values.
    Ambiguous,
}

impl ValueWrapping {
    fn is_wrapped(&self) -> bool {
        matches!(self, ValueWrapping::Found(_) | ValueWrapping::Ambiguous)
    }

    /// Detects the wrapper around the values that were read.
    fn detect_in_reads(
        history: &History,
        key_types: &DataTypeGuess<'_>,
        wraps_list_elements: bool,
    ) -> ValueWrapping {
        let sample = key_types.sample_values(history, AccessDirection::Read, wraps_list_elements);
        if sample.is_empty() {
            return ValueWrapping::NotFound;
        }
        if key_types.are_counters {
            let is_number = |value: &str| normalize_scalars(value).parse::<i64>().is_ok();
            return match sample.iter().any(|value| is_number(value)) {
                true => ValueWrapping::Bare,
                false => ValueWrapping::from_sample(&sample, false, sample.len(), &is_number),
            };
        }
        let seen: FxHashSet<String> = sample
            .iter()
            .flat_map(|value| normalized_elements(value, wraps_list_elements, SAMPLE_ELEMENTS))
            .collect();
        // In most histories, one of the first written values is among the sampled reads.
        let mut written: FxHashSet<String> = FxHashSet::default();
        for operation in key_types.operations {
            let mut is_seen = false;
            key_types.for_each_value(
                history,
                operation,
                AccessDirection::Written,
                &mut |_, value| {
                    let value = normalize_scalars(value);
                    is_seen |= seen.contains(&value);
                    written.insert(value);
                },
            );
            if is_seen {
                return ValueWrapping::Bare;
            }
        }
        let is_written = |value: &str| written.contains(&normalize_scalars(value));
        let around = match ValueWrapping::from_sample(&sample, wraps_list_elements, 1, &is_written)
        {
            // The reads may all be wrapped empty values, such as `[]` or `{"value":null}`.
            ValueWrapping::NotFound if !wraps_list_elements && !written.is_empty() => {
                ValueWrapping::from_sample(&sample, false, sample.len(), &|value| value == "null")
            }
            around => around,
        };
        let mut has_exact_match = false;
        if around != ValueWrapping::NotFound {
            key_types.for_each_value_of_all_operations(
                history,
                AccessDirection::Read,
                &mut |is_list, value| {
                    has_exact_match |= is_list == wraps_list_elements
                        && normalized_elements(value, wraps_list_elements, usize::MAX)
                            .iter()
                            .any(|item| written.contains(item));
                },
            );
        }
        if has_exact_match { ValueWrapping::Bare } else { around }
    }

    /// Detects the case in which clients write a wrapped value, such as `{"value":7}`, but read
    /// back the bare 7.
    fn detect_in_writes(history: &History, key_types: &DataTypeGuess<'_>) -> ValueWrapping {
        let sample = key_types.sample_values(history, AccessDirection::Written, false);
        if !sample.iter().any(|value| value.starts_with(['{', '[', '"'])) {
            return ValueWrapping::NotFound;
        }
        let mut seen: FxHashSet<String> = FxHashSet::default();
        key_types.for_each_value_of_all_operations(
            history,
            AccessDirection::Read,
            &mut |is_list, value| {
                seen.extend(normalized_elements(value, is_list, usize::MAX));
            },
        );
        let is_seen = |value: &str| seen.contains(&normalize_scalars(value));
        let mut has_exact_match = false;
        key_types.for_each_value_of_all_operations(
            history,
            AccessDirection::Written,
            &mut |_, value| has_exact_match |= is_seen(value),
        );
        if has_exact_match {
            ValueWrapping::Bare
        } else {
            ValueWrapping::from_sample(&sample, false, 1, &is_seen)
        }
    }

    /// Infers from `sample` how values are wrapped, such as `{"value":7}` for 7.
    ///
    /// Each possible wrapper is stripped from the sample, and scores a match for each result that
    /// satisfies `is_expected_value`. The wrapper with the most matches wins, if it has at least
    /// `min_matches`.
    pub(super) fn from_sample(
        sample: &[String],
        wraps_list_elements: bool,
        min_matches: usize,
        is_expected_value: &dyn Fn(&str) -> bool,
    ) -> ValueWrapping {
        let mut all: Vec<WrapperLayers> = Vec::new();
        for layers in sample
            .iter()
            .flat_map(|value| find_wrappers(value, wraps_list_elements, is_expected_value))
        {
            if !all.contains(&layers) {
                all.push(layers);
            }
        }
        let fits = |layers: &WrapperLayers| {
            let inner = sample.iter().map(|value| strip_layers(layers, value));
            let has_one = |value: &String| {
                normalized_elements(value, wraps_list_elements, SAMPLE_ELEMENTS)
                    .iter()
                    .any(|item| is_expected_value(item))
            };
            inner.filter(has_one).count()
        };
        let Some(most) = all.iter().map(fits).max().filter(|most| *most >= min_matches) else {
            return ValueWrapping::NotFound;
        };
        let mut best = all.into_iter().filter(|layers| fits(layers) == most);
        let Some(first) = best.next() else { return ValueWrapping::NotFound };
        let leaves_the_same = |other: WrapperLayers| {
            sample.iter().all(|value| {
                normalize_scalars(&strip_layers(&first, value))
                    == normalize_scalars(&strip_layers(&other, value))
            })
        };
        if best.all(leaves_the_same) {
            ValueWrapping::Found(first)
        } else {
            ValueWrapping::Ambiguous
        }
    }
}

/// Returns `value` itself or, if `is_list`, up to `elements_max` of its elements, with numbers in
/// canonical spelling.
fn normalized_elements(value: &str, is_list: bool, elements_max: usize) -> Vec<String> {
    if !is_list {
        return vec![normalize_scalars(value)];
    }
    let (_, items) = parse_list_or_set(value).unwrap_or_default();
    items.into_iter().take(elements_max).map(normalize_scalars).collect()
}

/// Returns a copy of the history with values such as `{"value":7}` unwrapped, and a message that
/// describes the change.
///
/// `side` selects the values read or the values written. `wrappings` holds the wrapper of single
/// values, then the wrapper of list elements.
fn unwrap_history_values(
    history: &History,
    key_types: &DataTypeGuess<'_>,
    side: AccessDirection,
    wrappings: &[ValueWrapping; 2],
) -> (History, String) {
    let wrappings = |is_list: bool| &wrappings[usize::from(is_list)];
    let inner = |is_list: bool, value: &str| match wrappings(is_list) {
        ValueWrapping::Found(layers) => strip_layers(layers, value),
        _ => value.to_owned(),
    };
    let mut example = None;
    let mut out = history.clone();
    for index in 0..history.operations.len() {
        let mut operation = history.operations[index];
        let (mut is_unclear, mut is_changed) = (false, false);
        key_types.for_each_value(history, &operation, side, &mut |is_list, value| {
            let without = inner(is_list, value);
            is_unclear |= *wrappings(is_list) == ValueWrapping::Ambiguous;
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
            mark_outcome_unknown(&mut out, index, &mut operation, why);
        } else if is_changed {
            unwrap_operation(&mut out, key_types, &mut operation, side, &inner);
        }
        out.operations[index] = operation;
    }
    (out, example.map_or_else(String::new, |(_, example)| example))
}

fn describe_wrapping(
    operation: &Operation,
    side: AccessDirection,
    value: &str,
    unwrapped: &str,
) -> String {
    let (value, unwrapped) =
        (printable(value, SHOWN_CHARS_MAX), printable(unwrapped, SHOWN_CHARS_MAX));
    match side {
        AccessDirection::Read if value == unwrapped => {
            let line = operation.complete_line().unwrap_or_default();
            format!(
                "reads return the written value wrapped in a larger structure: line {line} has \
                 {value}"
            )
        }
        AccessDirection::Read => {
            let line = operation.complete_line().unwrap_or_default();
            format!(
                "reads return the written value wrapped in a larger structure: line {line} has \
                 {value}, which may stand for the value {unwrapped}"
            )
        }
        AccessDirection::Written => {
            let line = operation.invoke_line();
            format!(
                "reads return only part of the written value: line {line} writes {value}, which \
                 may stand for the value {unwrapped}"
            )
        }
    }
}

/// Unwraps in place the values that `operation` read or wrote, as `side` selects.
fn unwrap_operation(
    history: &mut History,
    key_types: &DataTypeGuess<'_>,
    operation: &mut Operation,
    side: AccessDirection,
    unwrap: &dyn Fn(bool, &str) -> String,
) {
    let f = history.function(operation).to_owned();
    let is_read = side == AccessDirection::Read;
    let mut changed = |value: ValueId| {
        if value == ValueId::NULL || value == ValueId::NONE {
            return value;
        }
        if f == TXN {
            return rewrite_micro_ops(history, value, |[f, key, value]| {
                let is_wanted = (MicroOpKind::from_json(f) == Some(MicroOpKind::Read)) == is_read
                    && value != "null";
                let is_list = is_read && key_types.holds_list(key);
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
        let is_list = is_read && (f == "drain" || f == "read" && key_types.are_sets);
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
