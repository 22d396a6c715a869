//! Computes k-atomicity: the smallest k such that each read returns one of the last k values
//! written.

use std::collections::BTreeSet;

use super::delta_gamma::{confirmed_writes_in_order, delta_gamma};
use super::registers::{RegistersByKey, TIME_MIN, WrittenValue};
use super::two_atomicity::{WriteTimes, find_2_atomicity_violation};
use crate::linearizability::RegisterOpRef;

/// The k-atomicity of a history: whether reads return the latest value, one of the last two, or
/// older ones.
///
/// The k of a history is the largest k of its registers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KAtomicity {
    /// Each read returns the last value: the registers are linearizable.
    One,
    /// Each read returns one of the last two values.
    Two,
    /// However the writes are ordered, some read returns a value older than the last two. Holds
    /// operations on one register that prove this, with no unnecessary write.
    AtLeastThree(Vec<RegisterOpRef>),
    /// No k is large enough: this read returned a value that had not been written yet.
    Never(RegisterOpRef),
}

/// Work limit for minimising a counterexample: the total number of written values examined over all
/// attempts.
const EXAMINED_VALUES_MAX: usize = 20_000_000;

/// Determines the k-atomicity of all registers together, up to k = 3.
pub fn atomicity(registers: &RegistersByKey<'_>) -> KAtomicity {
    if let Some(read) = registers.keys.iter().find_map(|register| register.impossible.first()) {
        return KAtomicity::Never(*read);
    }
    let gaps = delta_gamma(registers);
    if gaps.gamma_ns.is_empty() && gaps.lost_writes == 0 {
        return KAtomicity::One;
    }
    for register in &registers.keys {
        let values = confirmed_writes_in_order(register);
        let blocks: Vec<WriteTimes> = values.iter().map(WriteTimes::from_written_value).collect();
        if let Some(subset) = find_2_atomicity_violation(&blocks) {
            return KAtomicity::AtLeastThree(minimal_witness(&values, subset));
        }
    }
    KAtomicity::Two
}

/// Returns the operations of a minimal counterexample to 2-atomicity. `subset` holds indices into
/// `values` that already form a counterexample, though a larger one.
fn minimal_witness(values: &[WrittenValue], mut subset: Vec<usize>) -> Vec<RegisterOpRef> {
    let violates_2_atomicity = |subset: &[WrittenValue]| {
        let blocks: Vec<WriteTimes> = subset.iter().map(WriteTimes::from_written_value).collect();
        find_2_atomicity_violation(&blocks).is_some()
    };
    // The search failed at the end of the subset, so its latest values are usually enough.
    subset.sort_unstable();
    let all: Vec<WrittenValue> = subset.into_iter().map(|index| values[index]).collect();
    let mut count = 4;
    while count < all.len() && !violates_2_atomicity(&all[all.len() - count..]) {
        count *= 2;
    }
    let latest = &all[all.len().saturating_sub(count)..];
    let mut minimal = shrink_counterexample(latest.to_vec(), violates_2_atomicity);
    let mut operations = BTreeSet::new();
    for at in 0..minimal.len() {
        let original = minimal[at];
        // Drop unnecessary reads too.
        let without_last =
            WrittenValue { last_read_ns: TIME_MIN, last_read: original.write, ..original };
        let by_write = WrittenValue {
            known_ns: original.acknowledged_ns,
            known_by: original.write,
            ..original
        };
        for simpler in [without_last, by_write] {
            let before = minimal[at];
            minimal[at] = WrittenValue {
                last_read_ns: simpler.last_read_ns.min(before.last_read_ns),
                last_read: if simpler.last_read == original.write {
                    original.write
                } else {
                    before.last_read
                },
                known_ns: simpler.known_ns.max(before.known_ns),
                known_by: if simpler.known_by == original.write {
                    original.write
                } else {
                    before.known_by
                },
                ..before
            };
            if !minimal[at].took_effect() || !violates_2_atomicity(&minimal) {
                minimal[at] = before;
            }
        }
        let WrittenValue { write, known_by, last_read, .. } = minimal[at];
        operations.extend([write, known_by, last_read]);
    }
    operations.into_iter().collect()
}

/// Removes unnecessary values, in large chunks first as in delta debugging, until none can be
/// removed or the work limit is reached.
fn shrink_counterexample(
    mut subset: Vec<WrittenValue>,
    violates_2_atomicity: impl Fn(&[WrittenValue]) -> bool,
) -> Vec<WrittenValue> {
    let mut n_examined = 0;
    let mut chunk_len = subset.len().div_ceil(2);
    while chunk_len > 0 {
        let mut from = 0;
        while from < subset.len() {
            n_examined += subset.len();
            if n_examined > EXAMINED_VALUES_MAX {
                return subset;
            }
            let to = subset.len().min(from + chunk_len);
            let without = [&subset[..from], &subset[to..]].concat();
            if violates_2_atomicity(&without) { subset = without } else { from = to }
        }
        chunk_len /= 2;
    }
    subset
}
