//! Lets the [joint search](super::super::joint) ask a model program.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use super::super::joint::{
    JointObjects, JointOrder, JointProblem, ObjectEffect, StateIds, search_all_objects,
};
use super::partitions;
use super::transitions::{INITIAL_STATE, TransitionCache};
use crate::history::History;
use crate::history::ties::ClientTies;
use crate::linearizability::Options;
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::model::ExternalModel;

/// The model may be nondeterministic, so each partition has a set of possible states.
struct ProgramPartitions<'a> {
    transitions: TransitionCache<'a>,
    meter: &'a BudgetMeter<'a>,
    sets: Vec<BTreeSet<u32>>,
    ids: FxHashMap<BTreeSet<u32>, u32>,
    states: StateIds,
}

/// Searches a history whose partitions are each linearizable under `model`.
pub(crate) fn search_joint_order_externally(
    history: &History,
    ties: &ClientTies<'_>,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> JointOrder {
    let stopped = JointOrder::Undecided(SearchCutoff::Stopped);
    let Some(initial) = model.initial_state() else { return stopped };
    let Some(partitions) = partitions::split(history, model) else { return stopped };
    let mut problem = JointProblem::new(history, ties, partitions.len());
    for (object, partition) in (0..).zip(&partitions) {
        for &index in &partition.operations {
            problem.operations[index as usize].effect = Some(ObjectEffect { object, class: index });
        }
    }
    let meter = &BudgetMeter::new(options.budget, options.stop);
    let first = BTreeSet::from([INITIAL_STATE]);
    let mut objects = ProgramPartitions {
        transitions: TransitionCache::new(history, model, &initial),
        meter,
        sets: vec![first.clone()],
        ids: FxHashMap::from_iter([(first, 0)]),
        states: StateIds::new(partitions.len()),
    };
    search_all_objects(&problem, &mut objects, meter)
}

impl JointObjects for ProgramPartitions<'_> {
    fn apply(&mut self, index: u32, effect: ObjectEffect) -> Result<bool, SearchCutoff> {
        let mut after = BTreeSet::new();
        for &state in &self.sets[self.states.get(effect.object) as usize] {
            self.transitions.fetch(state, std::iter::once(index), self.meter)?;
            after.extend(self.transitions.successors(state, index));
        }
        if after.is_empty() {
            return Ok(false);
        }
        let id = *self.ids.entry(after).or_insert_with_key(|set| {
            self.sets.push(set.clone());
            self.sets.len() as u32 - 1
        });
        self.states.advance(effect.object, id);
        Ok(true)
    }

    fn undo(&mut self, _: u32, effect: ObjectEffect) {
        self.states.undo(effect.object);
    }

    fn only_observes(&self, _: u32) -> bool {
        false
    }

    fn hash(&mut self, _: i64) -> u128 {
        self.states.hash
    }

    fn memory_bytes(&self) -> usize {
        self.transitions.bytes()
    }
}
