//! Records the state of each key along a transaction order, to guess which snapshot a transaction
//! read.

use rustc_hash::FxHashMap;

use super::extended::{KeyMicroOp, MicroOpTable, TxnKeyState};
use crate::transactions::data::TxnKey;

/// Maximum number of earlier states of a key to search.
const LOOKBACK_MAX: usize = 200;

/// Maximum number of earlier snapshots to try when looking for one that matches all of a
/// transaction's reads.
const SNAPSHOT_STEPS_MAX: usize = 50;

/// The changes to each key along an order of transactions. Each change has its position in that
/// order, the writing transaction and the resulting state.
#[derive(Default)]
pub(super) struct KeyTimeline {
    keys: FxHashMap<TxnKey, Vec<(u32, u32, TxnKeyState)>>,
}

impl KeyTimeline {
    /// Records the writes of transaction `txn` at `position`.
    pub(super) fn record(&mut self, ops: &MicroOpTable, txn: u32, position: u32) {
        for (key, op) in ops.ops_of(txn).iter().filter(|(_, op)| op.is_update()) {
            let changes = self.keys.entry(*key).or_default();
            let before =
                changes.last().map_or_else(|| ops.initial_state(*key), |last| last.2.clone());
            changes.push((position, txn, ops.state_after(&before, op).unwrap_or(before)));
        }
    }

    /// Returns the last transaction that modified `key` before `position`.
    pub(super) fn last_writer(&self, key: TxnKey, position: u32) -> Option<u32> {
        let changes = self.keys.get(&key)?;
        let n_before = changes.partition_point(|(changed, ..)| *changed < position);
        Some(changes[n_before.checked_sub(1)?].1)
    }

    /// Finds the newest snapshot that explains everything `txn` read from other transactions. A
    /// snapshot is identified by a position in the transaction order, up to `max_position`. Returns
    /// `max_position` if none is found.
    pub(super) fn find_snapshot_matching_reads(
        &self,
        ops: &MicroOpTable,
        txn: u32,
        max_position: u32,
    ) -> u32 {
        let steps = ops.ops_of(txn);
        let reads = steps.iter().enumerate().filter_map(|(number, (key, op))| match op {
            KeyMicroOp::Read(state) => {
                let is_own = |(other, op): &(TxnKey, KeyMicroOp)| other == key && op.is_update();
                (!steps[..number].iter().any(is_own)).then_some((*key, state))
            }
            _ => None,
        });
        let reads: Vec<(TxnKey, &TxnKeyState)> = reads.collect();
        let mut latest = max_position;
        for _ in 0..SNAPSHOT_STEPS_MAX {
            let mut earliest = latest;
            for &(key, state) in &reads {
                match self.latest_position_where_key_holds(ops, key, state, earliest) {
                    Some(matching) => earliest = matching,
                    None => return max_position,
                }
            }
            if earliest == latest {
                return latest;
            }
            latest = earliest;
        }
        max_position
    }

    /// Returns the latest position in the transaction order, at or before `position`, at which a
    /// transaction would read `state` from `key`.
    fn latest_position_where_key_holds(
        &self,
        ops: &MicroOpTable,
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
