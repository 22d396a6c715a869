//! A depth-first search over all objects at once, which remembers the configurations that failed.
//!
//! Time cannot advance until the operation that returns first has taken effect. So each step considers
//! only what that one depends on: the operations that its client sent before, those on its object, and
//! so on. Any other operation commutes with these, and can wait (a stubborn set; Valmari 1990).

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashSet;

use super::JointOrder;
use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::history::ties::ClientTies;
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::linearizability::general::search::hash_id;
use crate::linearizability::general::space::table_bytes;

/// Keeps the hashes of operations apart from those of states.
const OPERATION_SALT: u64 = u64::MAX;

/// An object and an effect on it. Operations of one class are interchangeable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectEffect {
    pub(crate) object: u32,
    pub(crate) class: u32,
}

#[derive(Clone)]
pub(crate) struct JointOperation {
    pub(super) invoked_ns: i64,
    /// [`NEVER`] if the operation need not take effect.
    pub(super) returned_ns: i64,
    /// An operation without one, such as a failed write, still passes on its client's order.
    pub(crate) effect: Option<ObjectEffect>,
    pub(super) predecessors: Arc<[u32]>,
}

impl JointOperation {
    pub(super) fn touches(&self, from_ns: i64, to_ns: i64) -> bool {
        self.invoked_ns <= to_ns && from_ns <= self.returned_ns
    }
}

/// Why a search has ended.
pub(super) enum JointSearchEnd {
    Finished(JointOrder),
    /// It has spent its patience without getting past this time.
    Stalled {
        at_ns: i64,
    },
}

/// All operations of a history, by their indices.
#[derive(Clone)]
pub(crate) struct JointProblem {
    pub(crate) operations: Vec<JointOperation>,
    pub(super) n_objects: usize,
}

impl JointProblem {
    /// The caller sets the effects.
    pub(crate) fn new(history: &History, ties: &ClientTies<'_>, n_objects: usize) -> JointProblem {
        let mut operations = Vec::with_capacity(history.operations.len());
        for (operation, predecessors) in history.operations.iter().zip(ties.predecessors()) {
            let (invoked_ns, returned_ns) = interval(history, operation);
            operations.push(JointOperation { invoked_ns, returned_ns, effect: None, predecessors });
        }
        JointProblem { operations, n_objects }
    }

    /// Keeps only the ties of the operations that are in progress at `at_ns`, and the objects that those
    /// ties join. Also returns the time from which it keeps them.
    pub(super) fn around(&self, at_ns: i64) -> (JointProblem, i64) {
        let in_progress =
            self.operations.iter().filter(|it| it.returned_ns != NEVER && it.touches(at_ns, at_ns));
        let from_ns = in_progress.map(|it| it.invoked_ns).min().unwrap_or(at_ns);
        let mut near = self.clone();
        let mut is_joined = vec![false; self.n_objects];
        for operation in &mut near.operations {
            if !(from_ns..=at_ns).contains(&operation.invoked_ns) {
                operation.predecessors = Arc::default();
            }
            if let Some(effect) = operation.effect
                && operation.touches(from_ns, at_ns)
            {
                is_joined[effect.object as usize] = true;
            }
        }
        for operation in &mut near.operations {
            operation.effect.take_if(|it| !is_joined[it.object as usize]);
        }
        (near, from_ns)
    }
}

/// The states of all objects.
pub(crate) trait JointObjects {
    /// Applies the operation with this index, unless its object rejects it.
    fn apply(&mut self, index: u32, effect: ObjectEffect) -> Result<bool, SearchCutoff>;

    /// Undoes the last operation that was applied.
    fn undo(&mut self, index: u32, effect: ObjectEffect);

    /// Returns whether operations of this class never change a state.
    fn only_observes(&self, class: u32) -> bool;

    /// Hashes the states, as far as the operations invoked by `horizon_ns` can tell them apart. The
    /// horizon never falls.
    fn hash(&mut self, horizon_ns: i64) -> u128;

    fn memory_bytes(&self) -> usize;
}

/// The choices at one point of the order.
struct JointFrame {
    untried: Vec<u32>,
    /// The operation that is applied at this point.
    chosen: Option<u32>,
}

struct JointSearch<'a> {
    operations: &'a [JointOperation],
    objects: &'a mut dyn JointObjects,
    is_done: Vec<bool>,
    done_hash: u128,
    /// The operations that must still take effect, by their returns.
    due: BTreeSet<(i64, u32)>,
    /// The remaining operations of each object, by their invocations.
    remaining: Vec<BTreeSet<(i64, u32)>>,
    /// The latest time that any attempt has reached.
    horizon_ns: i64,
    failed: FxHashSet<u128>,
}

/// Gives up after `patience` steps in which the horizon has not advanced.
pub(super) fn search_with_patience(
    problem: &JointProblem,
    objects: &mut dyn JointObjects,
    patience: u64,
    meter: &BudgetMeter<'_>,
) -> JointSearchEnd {
    let mut search = JointSearch {
        operations: &problem.operations,
        objects,
        is_done: vec![false; problem.operations.len()],
        done_hash: 0,
        due: BTreeSet::new(),
        remaining: vec![BTreeSet::new(); problem.n_objects],
        horizon_ns: 0,
        failed: FxHashSet::default(),
    };
    for index in 0..problem.operations.len() as u32 {
        search.add_to_remaining(index);
    }
    let end = search.run(patience, meter);
    end.unwrap_or_else(|cutoff| JointSearchEnd::Finished(JointOrder::Undecided(cutoff)))
}

impl JointSearch<'_> {
    fn run(
        &mut self,
        patience: u64,
        meter: &BudgetMeter<'_>,
    ) -> Result<JointSearchEnd, SearchCutoff> {
        let mut n_idle_steps = 0;
        let mut frames: Vec<JointFrame> = Vec::new();
        while let Some(&(now_ns, urgent)) = self.due.first() {
            n_idle_steps += 1;
            if now_ns > self.horizon_ns {
                self.horizon_ns = now_ns;
                n_idle_steps = 0;
            } else if n_idle_steps > patience {
                return Ok(JointSearchEnd::Stalled { at_ns: self.horizon_ns });
            }
            let configuration = self.configuration();
            let mut untried = Vec::new();
            if !self.failed.contains(&configuration) {
                untried = self.choices(urgent, now_ns)?;
            }
            meter.charge_search_step(untried.len() as u64)?;
            let failed_bytes = table_bytes::<u128>(self.failed.len(), self.failed.capacity());
            meter.check_memory(failed_bytes + self.objects.memory_bytes())?;
            frames.push(JointFrame { untried, chosen: None });
            if !self.take_next_choice(&mut frames)? {
                let at_ns = self.horizon_ns.cast_unsigned();
                return Ok(JointSearchEnd::Finished(JointOrder::Impossible { at_ns }));
            }
        }
        Ok(JointSearchEnd::Finished(JointOrder::Exists))
    }

    fn configuration(&mut self) -> u128 {
        self.done_hash.wrapping_add(self.objects.hash(self.horizon_ns))
    }

    /// Applies an untried operation of the last frame that has one. Returns false if none has.
    fn take_next_choice(&mut self, frames: &mut Vec<JointFrame>) -> Result<bool, SearchCutoff> {
        while let Some(frame) = frames.last_mut() {
            if let Some(index) = frame.chosen.take() {
                self.undo(index);
            }
            while let Some(index) = frame.untried.pop() {
                if self.apply(index)? {
                    frame.chosen = Some(index);
                    return Ok(true);
                }
            }
            let configuration = self.configuration();
            self.failed.insert(configuration);
            frames.pop();
        }
        Ok(false)
    }

    /// Returns the operations to try next, the most promising one last.
    fn choices(&mut self, urgent: u32, now_ns: i64) -> Result<Vec<u32>, SearchCutoff> {
        let operations = self.operations;
        let mut ready = self.find_ready_dependencies(urgent, now_ns);
        // If the history is valid, it is so with such an operation next.
        for &index in &ready {
            let Some(effect) = operations[index as usize].effect else { return Ok(vec![index]) };
            if self.objects.only_observes(effect.class) && self.objects.apply(index, effect)? {
                self.objects.undo(index, effect);
                return Ok(vec![index]);
            }
        }
        // Of interchangeable operations, one that returns earlier can take the place of the others.
        let effect = |index: &u32| operations[*index as usize].effect;
        let returned_ns = |index: &u32| operations[*index as usize].returned_ns;
        ready.sort_unstable_by_key(|index| (effect(index), returned_ns(index), *index));
        ready.dedup_by(|later, kept| {
            let is_less_urgent =
                returned_ns(later) > returned_ns(kept) || returned_ns(kept) == NEVER;
            effect(later) == effect(kept) && is_less_urgent
        });
        ready.sort_unstable_by_key(|index| std::cmp::Reverse((returned_ns(index), *index)));
        Ok(ready)
    }

    /// Returns the operations that `urgent` depends on and that wait for no other, including itself.
    fn find_ready_dependencies(&self, urgent: u32, now_ns: i64) -> Vec<u32> {
        let mut ready = Vec::new();
        let mut visited = FxHashSet::default();
        let mut visited_objects = FxHashSet::default();
        let mut unvisited = vec![urgent];
        while let Some(index) = unvisited.pop() {
            if !visited.insert(index) {
                continue;
            }
            let operation = &self.operations[index as usize];
            if let Some(&first) =
                operation.predecessors.iter().find(|it| !self.is_done[**it as usize])
            {
                unvisited.push(first);
                continue;
            }
            ready.push(index);
            if let Some(effect) = operation.effect
                && visited_objects.insert(effect.object)
            {
                let begun = self.remaining[effect.object as usize].range(..=(now_ns, u32::MAX));
                unvisited.extend(begun.map(|(_, other)| *other));
            }
        }
        ready
    }

    fn apply(&mut self, index: u32) -> Result<bool, SearchCutoff> {
        let operation = &self.operations[index as usize];
        if let Some(effect) = operation.effect {
            if !self.objects.apply(index, effect)? {
                return Ok(false);
            }
            self.remaining[effect.object as usize].remove(&(operation.invoked_ns, index));
        }
        self.due.remove(&(operation.returned_ns, index));
        self.is_done[index as usize] = true;
        self.done_hash = self.done_hash.wrapping_add(hash_id(OPERATION_SALT, index.into()));
        Ok(true)
    }

    fn undo(&mut self, index: u32) {
        if let Some(effect) = self.operations[index as usize].effect {
            self.objects.undo(index, effect);
        }
        self.add_to_remaining(index);
        self.is_done[index as usize] = false;
        self.done_hash = self.done_hash.wrapping_sub(hash_id(OPERATION_SALT, index.into()));
    }

    fn add_to_remaining(&mut self, index: u32) {
        let operation = &self.operations[index as usize];
        if let Some(effect) = operation.effect {
            self.remaining[effect.object as usize].insert((operation.invoked_ns, index));
        }
        if operation.returned_ns != NEVER {
            self.due.insert((operation.returned_ns, index));
        }
    }
}
