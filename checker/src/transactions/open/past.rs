//! Records the state of each key along a transaction order, to guess which snapshot a transaction
//! read.

use rustc_hash::FxHashMap;

use super::script::{Act, Held, Script};
use crate::transactions::data::Key;

/// Maximum number of earlier states of a key to search.
const LOOKED_AT: usize = 200;

/// Maximum number of rounds of moving a snapshot back until it matches all reads.
const MOVES_MAX: usize = 50;

/// For each key, the position, writer and resulting state of every change.
#[derive(Default)]
pub(super) struct Past {
    keys: FxHashMap<Key, Vec<(u32, u32, Held)>>,
}

impl Past {
    /// Records the writes of transaction `txn` at `position`.
    pub(super) fn add(&mut self, script: &Script, place: u32, moment: u32) {
        for (key, act) in script.steps(place).iter().filter(|(_, act)| act.changes()) {
            let past = self.keys.entry(*key).or_default();
            let before = past.last().map_or_else(|| script.first(*key), |last| last.2.clone());
            past.push((moment, place, script.after(&before, act).unwrap_or(before)));
        }
    }

    /// Returns the last transaction that modified `key` before `position`.
    pub(super) fn writer(&self, key: Key, moment: u32) -> Option<u32> {
        let past = self.keys.get(&key)?;
        let n_before = past.partition_point(|(changed, ..)| *changed < moment);
        Some(past[n_before.checked_sub(1)?].1)
    }

    /// Returns the latest position up to `position` whose snapshot matches all external reads of
    /// `txn`, or `position` itself if none is found.
    pub(super) fn latest(&self, script: &Script, place: u32, moment: u32) -> u32 {
        let steps = script.steps(place);
        let reads = steps.iter().enumerate().filter_map(|(number, (key, act))| match act {
            Act::Read(held) => {
                let is_own = |(other, act): &(Key, Act)| other == key && act.changes();
                (!steps[..number].iter().any(is_own)).then_some((*key, held))
            }
            _ => None,
        });
        let reads: Vec<(Key, &Held)> = reads.collect();
        let mut latest = moment;
        for _ in 0..MOVES_MAX {
            let mut earliest = latest;
            for &(key, held) in &reads {
                match self.latest_with(script, key, held, earliest) {
                    Some(there) => earliest = there,
                    None => return moment,
                }
            }
            if earliest == latest {
                return latest;
            }
            latest = earliest;
        }
        moment
    }

    /// Returns the latest position up to `position` just before which `key` had `state`.
    fn latest_with(&self, script: &Script, key: Key, held: &Held, moment: u32) -> Option<u32> {
        let past = self.keys.get(&key).map_or(&[][..], Vec::as_slice);
        let n_before = past.partition_point(|(changed, ..)| *changed < moment);
        let mut end = moment;
        for (changed, _, there) in past[..n_before].iter().rev().take(LOOKED_AT) {
            if there == held {
                return Some(end);
            }
            end = *changed;
        }
        (n_before <= LOOKED_AT && script.first(key) == *held).then_some(end)
    }
}
