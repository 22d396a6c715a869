//! Caches an external model's transitions within one partition, with states interned as ids.

use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::history::History;
use crate::history::names::NameTable;
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::model::{ExternalModel, operation_json};

/// Id of the initial state.
pub(super) const INITIAL_STATE: u32 = 0;

/// Maximum number of operations per request to the model.
const BATCH_MAX: usize = 64;

/// Search budget charged for each transition that the external model computes. Visiting a
/// configuration costs 1.
const STEP_COST: u64 = 4;

/// Bytes per hash table entry, including the table's room for growth.
const ENTRY_BYTES: usize = 64;

pub(super) struct TransitionCache<'a> {
    history: &'a History,
    model: &'a mut dyn ExternalModel,
    states: NameTable,
    /// Maps a state and an operation index to their range in `successors`.
    cached: FxHashMap<(u32, u32), Range<usize>>,
    successors: Vec<u32>,
    state_bytes: usize,
}

impl<'a> TransitionCache<'a> {
    pub(super) fn new(
        history: &'a History,
        model: &'a mut dyn ExternalModel,
        initial: &str,
    ) -> TransitionCache<'a> {
        let mut transitions = TransitionCache {
            history,
            model,
            states: NameTable::default(),
            cached: FxHashMap::default(),
            successors: Vec::new(),
            state_bytes: 0,
        };
        transitions.intern(initial);
        transitions
    }

    /// Queries the model for those `operations` whose transitions from `state` are not yet cached.
    pub(super) fn fetch(
        &mut self,
        state: u32,
        operations: impl Iterator<Item = u32>,
        meter: &BudgetMeter<'_>,
    ) -> Result<(), SearchCutoff> {
        let missing: Vec<u32> = operations
            .filter(|&operation| !self.cached.contains_key(&(state, operation)))
            .collect();
        for batch in missing.chunks(BATCH_MAX) {
            let history = self.history;
            let json = |&index: &u32| operation_json(history, &history.operations[index as usize]);
            let texts: Vec<String> = batch.iter().map(json).collect();
            let current = self.states.get(state as usize).expect("the state is interned");
            let responses = self.model.next_states(current, &texts);
            let responses =
                responses.filter(|all| all.len() == batch.len()).ok_or(SearchCutoff::Stopped)?;
            for (&operation, states) in batch.iter().zip(responses) {
                let start = self.successors.len();
                for state in states {
                    let id = self.intern(&state);
                    self.successors.push(id);
                }
                self.cached.insert((state, operation), start..self.successors.len());
            }
            meter.charge_without_limit_check(STEP_COST * batch.len() as u64);
            meter.check_memory(self.bytes())?;
        }
        Ok(())
    }

    /// Returns the states that `operation` can lead to. The transition must have been fetched.
    pub(super) fn successors(&self, state: u32, operation: u32) -> &[u32] {
        &self.successors[self.cached[&(state, operation)].clone()]
    }

    pub(super) fn state_json(&self, state: u32) -> &str {
        self.states.get(state as usize).expect("the state is interned")
    }

    pub(super) fn bytes(&self) -> usize {
        self.state_bytes + self.cached.len() * ENTRY_BYTES + self.successors.capacity() * 4
    }

    fn intern(&mut self, state: &str) -> u32 {
        let n_known = self.states.len();
        let id = self.states.intern(state);
        if id == n_known {
            self.state_bytes += state.len() + 2 * ENTRY_BYTES;
        }
        id as u32
    }
}
