//! Lists the register reads of the order search, each with a comparable id of the observed value.

use super::super::versions::Versions;
use crate::transactions::data::{Key, Step};
use crate::transactions::facts::{Facts, Version};

const NONE: u32 = u32::MAX;

/// A read of a register, with the observed value and its source.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    pub(super) transaction: u32,
    pub(super) key: Key,
    /// Id of the observed value; equal ids mean equal values.
    pub(super) seen: u32,
    pub(super) source: Origin,
}

/// The version that a read observed, if it is known.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    Version(u32),
    /// One of the candidate sources of the ambiguous read with this index.
    Open(u32),
}

/// Returns the id of the value that each version wrote.
pub(super) fn left_by(facts: &Facts<'_>, versions: &Versions) -> Vec<u32> {
    let left = |version: &Version| {
        let steps = facts.all.steps(version.transaction).iter().rev();
        let mut written = steps.filter_map(|packed| match packed.step() {
            Step::Write(value) if packed.key() == version.key => Some(value),
            _ => None,
        });
        written.next().map_or(NONE, |value| versions.left_by(value))
    };
    facts.versions.iter().map(left).collect()
}

/// Returns the register reads of the keys that satisfy `is_relevant`, and the index of each
/// transaction's first read.
pub(super) fn readings(
    facts: &Facts<'_>,
    versions: &Versions,
    left: &[u32],
    matters: impl Fn(Key) -> bool,
) -> (Vec<Reading>, Vec<u32>) {
    let mut readings: Vec<Reading> = Vec::new();
    let mut first = Vec::with_capacity(facts.len() + 1);
    let mut open = (0_u32..).zip(&versions.open).peekable();
    for transaction in 0..facts.len() as u32 {
        first.push(readings.len() as u32);
        for read in facts.reads_of(transaction) {
            // List reads already determine the order of their writes.
            if !matters(read.key) || facts.keys[read.key.0 as usize].is_list {
                continue;
            }
            let seen = match left.get(read.version as usize) {
                Some(&left) => left,
                None => versions.at_first(read.key),
            };
            let source = Origin::Version(read.version);
            readings.push(Reading { transaction, key: read.key, seen, source });
        }
        while let Some((number, read)) = open.next_if(|(_, read)| read.reader == transaction) {
            let source = Origin::Open(number);
            readings.push(Reading { transaction, key: read.key, seen: read.seen, source });
        }
    }
    first.push(readings.len() as u32);
    (readings, first)
}
