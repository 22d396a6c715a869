//! Computes k-atomicity: the smallest k such that each read returns one of the last k values
//! written.

use std::collections::BTreeSet;

use super::gaps::{by_time_known, gaps};
use super::registers::{ALWAYS, Registers, Value};
use super::two::{Block, impossible_part};
use crate::linearizability::Place;

/// The k-atomicity of a history: whether reads return the latest value, one of the last two, or
/// older ones.
///
/// The k of a history is the largest k of its registers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Atomicity {
    /// Each read returns the last value: the registers are linearizable.
    One,
    /// Each read returns one of the last two values.
    Two,
    /// In every order of the writes, some read returns an older value. These operations on one
    /// register prove it, and none of the writes is redundant.
    AtLeastThree(Vec<Place>),
    /// No k is large enough: this read returned a value that had not been written yet.
    Never(Place),
}

/// Work limit for minimising a witness, in blocks examined.
const BLOCKS_MAX: usize = 20_000_000;

/// Determines the k-atomicity of all registers together, up to k = 3.
pub fn atomicity(registers: &Registers<'_>) -> Atomicity {
    if let Some(read) = registers.keys.iter().find_map(|register| register.impossible.first()) {
        return Atomicity::Never(*read);
    }
    let gaps = gaps(registers);
    if gaps.gamma_ns.is_empty() && gaps.lost_writes == 0 {
        return Atomicity::One;
    }
    for register in &registers.keys {
        let values = by_time_known(register);
        let blocks: Vec<Block> = values.iter().map(Block::of).collect();
        if let Some(part) = impossible_part(&blocks) {
            return Atomicity::AtLeastThree(witness(&values, part));
        }
    }
    Atomicity::Two
}

/// Shrinks `subset`, which is not 2-atomic, and returns the operations of a minimal counterexample.
fn witness(values: &[Value], mut part: Vec<usize>) -> Vec<Place> {
    let is_impossible = |part: &[Value]| {
        let blocks: Vec<Block> = part.iter().map(Block::of).collect();
        impossible_part(&blocks).is_some()
    };
    // The search failed at the end of the subset, so its latest values are usually enough.
    part.sort_unstable();
    let all: Vec<Value> = part.into_iter().map(|place| values[place]).collect();
    let mut count = 4;
    while count < all.len() && !is_impossible(&all[all.len() - count..]) {
        count *= 2;
    }
    let latest = &all[all.len().saturating_sub(count)..];
    let mut smallest = smallest(latest.to_vec(), is_impossible);
    let mut places = BTreeSet::new();
    for at in 0..smallest.len() {
        let whole = smallest[at];
        // Drop unnecessary reads too.
        let without_last = Value { last_read_ns: ALWAYS, last_read: whole.write, ..whole };
        let by_write = Value { known_ns: whole.acknowledged_ns, known_by: whole.write, ..whole };
        for simpler in [without_last, by_write] {
            let before = smallest[at];
            smallest[at] = Value {
                last_read_ns: simpler.last_read_ns.min(before.last_read_ns),
                last_read: if simpler.last_read == whole.write {
                    whole.write
                } else {
                    before.last_read
                },
                known_ns: simpler.known_ns.max(before.known_ns),
                known_by: if simpler.known_by == whole.write {
                    whole.write
                } else {
                    before.known_by
                },
                ..before
            };
            if !smallest[at].happened() || !is_impossible(&smallest) {
                smallest[at] = before;
            }
        }
        let Value { write, known_by, last_read, .. } = smallest[at];
        places.extend([write, known_by, last_read]);
    }
    places.into_iter().collect()
}

/// Removes unnecessary values, in large chunks first as in delta debugging, until none can be
/// removed or the work limit is reached.
fn smallest(mut part: Vec<Value>, is_impossible: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let mut looked_at = 0;
    let mut piece = part.len().div_ceil(2);
    while piece > 0 {
        let mut from = 0;
        while from < part.len() {
            looked_at += part.len();
            if looked_at > BLOCKS_MAX {
                return part;
            }
            let to = part.len().min(from + piece);
            let without = [&part[..from], &part[to..]].concat();
            if is_impossible(&without) { part = without } else { from = to }
        }
        piece /= 2;
    }
    part
}
