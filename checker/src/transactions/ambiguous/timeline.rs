//! Records the state of each key along a transaction order, to guess which snapshot a transaction
//! read.

use rustc_hash::FxHashMap;

use super::extended::{ExtendedOp, ExtendedOps, TxnKeyState};
use crate::transactions::data::TxnKey;

/// Maximum number of earlier states of a key to search.
const LOOKBACK_MAX: usize = 200;

/// Maximum number of rounds of moving a snapshot back until it matches all reads.
const MOVES_MAX: usize = 50;

/// For each key, the position, writer and resulting state of every change.
#[derive(Default)]
pub(super) struct KeyTimeline {
    keys: FxHashMap<TxnKey, Vec<(u32, u32, TxnKeyState)>>,
}

impl KeyTimeline {
    /// Records the writes of transaction `txn` at `position`.
    pub(super) fn record(&mut self, ops: &ExtendedOps, txn: u32, position: u32) {
        for (key, op) in ops.ops_of(txn).iter().filter(|(_, op)| op.is_update()) {
            let changes = self.keys.entry(*key).or_default();
            let before =
                changes.last().map_or_else(|| ops.initial_state(*key), |last| last.2.clone());
            changes.push((position, txn, ops.apply(&before, op).unwrap_or(before)));
        }
    }

    /// Returns the last transaction that modified `key` before `position`.
    pub(super) fn last_writer(&self, key: TxnKey, position: u32) -> Option<u32> {
        let changes = self.keys.get(&key)?;
        let n_before = changes.partition_point(|(changed, ..)| *changed < position);
        Some(changes[n_before.checked_sub(1)?].1)
    }

    /// Returns the latest position up to `position` whose snapshot matches all external reads of
    /// `txn`, or `position` itself if none is found.
    pub(super) fn latest_matching_snapshot(
        &self,
        ops: &ExtendedOps,
        txn: u32,
        position: u32,
    ) -> u32 {
        let steps = ops.ops_of(txn);
        let reads = steps.iter().enumerate().filter_map(|(number, (key, op))| match op {
            ExtendedOp::Read(state) => {
                let is_own = |(other, op): &(TxnKey, ExtendedOp)| other == key && op.is_update();
                (!steps[..number].iter().any(is_own)).then_some((*key, state))
            }
            _ => None,
        });
        let reads: Vec<(TxnKey, &TxnKeyState)> = reads.collect();
        let mut latest = position;
        for _ in 0..MOVES_MAX {
            let mut earliest = latest;
            for &(key, state) in &reads {
                match self.latest_position_with(ops, key, state, earliest) {
                    Some(matching) => earliest = matching,
                    None => return position,
                }
            }
            if earliest == latest {
                return latest;
            }
            latest = earliest;
        }
        position
    }

    /// Returns the latest position up to `position` just before which `key` had `state`.
    fn latest_position_with(
        &self,
        ops: &ExtendedOps,
        key: TxnKey,
        state: &TxnKeyState,
        position: u32,
    ) -> Option<u32> {
        let changes = self.keys.get(&key).map_or(&[][..], Vec::as_slice);
        let n_before = changes.partition_point(|(changed, ..)| *changed < position);
        let mut end = position;
        for (changed, _, written) in changes[..n_before].iter().rev().take(LOOKBACK_MAX) {
            if written == state {
                return Some(end);
            }
            end = *changed;
        }
        (n_before <= LOOKBACK_MAX && ops.initial_state(key) == *state).then_some(end)
    }
}
