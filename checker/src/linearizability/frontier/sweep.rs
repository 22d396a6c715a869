//! The main loop of the frontier search, which carries the set of configurations from event to
//! event.

use super::antichain::Antichain;
use super::comparison::DominanceStrictness;
use super::configuration::{Configuration, SlotSet};
use super::counts::{self, UsageCounts};
use super::register::SweepOperation;
use super::trail::{RegisterChangeLog, START};
use super::useful::AwaitedRegisterValues;
use super::{
    BudgetMeter, CompactRegisterEffect, FrontierProgress, FrontierResult, RegisterProblem,
    SearchCutoff,
};

/// An operation that has been invoked but has not returned. `slot` is the bit that stands for it in
/// the search's bitsets.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingSweepOp {
    pub(super) slot: usize,
    pub(super) item: u32,
    pub(super) effect: CompactRegisterEffect,
    pub(super) invoked_at: u32,
    pub(super) returned_ns: i64,
}

/// A linearizability search that visits a register's invocations and returns in time order, and
/// tracks all states that are still possible.
pub(super) struct FrontierSweep<'a, S> {
    pub(super) register: &'a RegisterProblem,
    pub(super) meter: &'a BudgetMeter<'a>,
    /// Pending operations that change the register: writes and compare-and-sets. Sorted by effect,
    /// and then by return time.
    pub(super) changes: Vec<PendingSweepOp>,
    /// Pending operations that only observe the register: reads and failed compare-and-sets. Their
    /// order is arbitrary but fixed.
    pub(super) observers: Vec<PendingSweepOp>,
    free_slots: Vec<usize>,
    /// For each value, the number of pending and future operations that must observe it.
    pub(super) n_readers: Vec<u32>,
    /// For each value, the number of pending and future failed compare-and-sets that expect it.
    n_failed_expecting: Vec<u32>,
    /// Total number of pending and future failed compare-and-sets.
    pub(super) n_failed_cas: u32,
    /// The classes of indeterminate operations that are still useful, because some remaining
    /// operation reads or expects the value that they write. A class is a group of operations with
    /// the same effect; it is listed once one of them has been invoked.
    pub(super) live_classes: Vec<u32>,
    /// The classes (groups of indeterminate operations with the same effect) that have become
    /// useless, because no remaining operation reads or expects the value that they write.
    pub(super) unneeded_classes: Vec<u32>,
    /// For each class (group of indeterminate operations with the same effect), the last event at
    /// which the search needed one of its operations but had used them all; 0 if that never
    /// happened.
    ///
    /// Such a dead end may be caused by pruning, since a pruned configuration may have had one
    /// left. It is not recorded for classes whose counts pruning compares.
    pub(super) exhausted_at: Vec<u32>,
    frontier: Vec<Configuration<S>>,
    pub(super) trail: RegisterChangeLog,
    pub(super) counts: UsageCounts,
    pub(super) now: u32,
    /// Configurations in which the returning operation has taken effect. Empty between returns; it
    /// is a field so that its allocation is reused.
    pub(super) done: Antichain<S>,
    pub(super) seen: Antichain<S>,
    pub(super) worklist: Vec<usize>,
    pub(super) needed_values: AwaitedRegisterValues,
    write_invocations: Vec<u32>,
}

impl<'a, S: SlotSet> FrontierSweep<'a, S> {
    pub(super) fn new(
        register: &'a RegisterProblem,
        meter: &'a BudgetMeter<'a>,
        strictness: DominanceStrictness,
    ) -> FrontierSweep<'a, S> {
        // The extra element represents all forgotten values.
        let (mut n_readers, mut n_failed_expecting, mut n_failed_cas) =
            (vec![0; register.n_values + 1], vec![0; register.n_values + 1], 0);
        for effect in &register.effects {
            match *effect {
                CompactRegisterEffect::Observed(value)
                | CompactRegisterEffect::Replaced(value, _) => n_readers[value as usize] += 1,
                CompactRegisterEffect::ObservedOther(value) => {
                    n_failed_expecting[value as usize] += 1;
                    n_failed_cas += 1;
                }
                CompactRegisterEffect::Wrote(_) => {}
            }
        }
        FrontierSweep {
            register,
            meter,
            changes: Vec::new(),
            observers: Vec::new(),
            free_slots: (0..register.max_concurrency).rev().collect(),
            needed_values: AwaitedRegisterValues::new(n_readers.len()),
            n_readers,
            n_failed_expecting,
            n_failed_cas,
            live_classes: Vec::new(),
            unneeded_classes: Vec::new(),
            exhausted_at: vec![0; register.classes.len()],
            frontier: vec![Configuration {
                value: register.initial,
                written_at: 0,
                applied_writes: S::empty(register.max_concurrency),
                applied_cas: S::empty(register.max_concurrency),
                satisfied_reads: S::empty(register.max_concurrency),
                counts: counts::EMPTY_LIST,
                last_step: START,
            }],
            trail: RegisterChangeLog::new(),
            counts: UsageCounts::new(strictness),
            now: 0,
            done: Antichain::new(),
            seen: Antichain::new(),
            worklist: Vec::new(),
            write_invocations: Vec::new(),
        }
    }

    /// Processes all events of the register. Returns the result, the number of the last event
    /// processed, and the field `exhausted_at`. After a failure, the last two show where a retry
    /// should prune less.
    pub(super) fn run(mut self) -> (FrontierResult, u32, Vec<u32>) {
        let register = self.register;
        let mut last_converged = None;
        for &(_, is_return, item) in &register.events {
            self.now += 1;
            if !is_return {
                self.process_invocation(item);
                continue;
            }
            self.counts.set_current_event(self.now);
            let n_pending = self.changes.len() + self.observers.len();
            match self.process_return(item) {
                Ok(()) if self.frontier.is_empty() => {
                    return (FrontierResult::Invalid(item as usize), self.now, self.exhausted_at);
                }
                Ok(()) => {}
                Err(cutoff) => {
                    let progress = FrontierProgress {
                        cutoff,
                        stopped_at: item as usize,
                        last_converged,
                        n_pending,
                        n_indeterminate: self
                            .counts
                            .available
                            .iter()
                            .map(|count| *count as usize)
                            .sum(),
                    };
                    return (FrontierResult::Unknown(progress), self.now, self.exhausted_at);
                }
            }
            if self.frontier.len() == 1 {
                last_converged = Some(item as usize);
            }
        }
        let order = match self.counts.is_relaxed() {
            true => Vec::new(),
            false => self.trail.build_linearization(self.frontier[0].last_step, register),
        };
        (FrontierResult::Valid(order), self.now, self.exhausted_at)
    }

    fn process_invocation(&mut self, item: u32) {
        let effect = self.register.effects[item as usize];
        if let Some(&class) = self.register.class_of.get(&item) {
            if self.counts.available[class as usize] == 0 {
                match effect.written_value().is_some_and(|value| self.is_value_unneeded(value)) {
                    true => self.unneeded_classes.push(class),
                    false => self.live_classes.push(class),
                }
            }
            self.counts.available[class as usize] += 1;
            return;
        }
        let slot = self.free_slots.pop().expect("there is a slot for every concurrent operation");
        let SweepOperation { returned_ns, .. } = self.register.items[item as usize];
        let pending = PendingSweepOp { slot, item, effect, invoked_at: self.now, returned_ns };
        if effect.written_value().is_some() {
            let key =
                |pending: &PendingSweepOp| (pending.effect, pending.returned_ns, pending.item);
            let index = self.changes.partition_point(|known| key(known) < key(&pending));
            self.changes.insert(index, pending);
            return;
        }
        self.observers.push(pending);
        for configuration in &mut self.frontier {
            if effect.can_observe(configuration.value) {
                configuration.satisfied_reads.insert(slot);
            }
        }
    }

    /// Returns whether no pending or future operation reads or expects `value`.
    pub(super) fn is_value_unneeded(&self, value: u32) -> bool {
        self.n_readers[value as usize] == 0 && self.n_failed_expecting[value as usize] == 0
    }

    fn process_return(&mut self, item: u32) -> Result<(), SearchCutoff> {
        let pending =
            self.changes.iter().chain(&self.observers).find(|pending| pending.item == item);
        let returning = *pending.expect("a completing operation is pending");
        let frontier = std::mem::take(&mut self.frontier);
        self.linearize_returning_op(returning, frontier)?;
        self.uncount_returned_reader(returning);
        self.free_slots.push(returning.slot);
        match returning.effect.written_value() {
            Some(_) => self.changes.retain(|pending| pending.item != item),
            None => self.observers.retain(|pending| pending.item != item),
        }
        self.rebuild_frontier(returning)
    }

    fn uncount_returned_reader(&mut self, returning: PendingSweepOp) {
        let value = match returning.effect {
            CompactRegisterEffect::Observed(value) | CompactRegisterEffect::Replaced(value, _) => {
                self.n_readers[value as usize] -= 1;
                value
            }
            CompactRegisterEffect::ObservedOther(value) => {
                self.n_failed_expecting[value as usize] -= 1;
                self.n_failed_cas -= 1;
                value
            }
            CompactRegisterEffect::Wrote(_) => return,
        };
        if self.is_value_unneeded(value) {
            self.retire_unobservable_writes();
        }
    }

    fn retire_unobservable_writes(&mut self) {
        let mut classes = std::mem::take(&mut self.live_classes);
        classes.retain(|&class| {
            let value = self.register.classes[class as usize].effect.written_value();
            let is_live = value.is_some_and(|value| !self.is_value_unneeded(value));
            if !is_live {
                self.unneeded_classes.push(class);
            }
            is_live
        });
        self.live_classes = classes;
    }

    /// Computes the frontier (the set of possible configurations) after the operation `returning`
    /// has returned.
    ///
    /// Each configuration first forgets whatever cannot affect later operations. It is then dropped
    /// if another configuration allows everything that it does.
    fn rebuild_frontier(&mut self, returning: PendingSweepOp) -> Result<(), SearchCutoff> {
        self.write_invocations.clear();
        let writes = self
            .changes
            .iter()
            .filter(|pending| matches!(pending.effect, CompactRegisterEffect::Wrote(_)));
        self.write_invocations.extend(writes.map(|pending| pending.invoked_at));
        self.write_invocations.sort_unstable();
        let (n_readers, n_failed_cas, classes) =
            (&self.n_readers, self.n_failed_cas, &self.register.classes);
        let matters = |class: u32| {
            let value = classes[class as usize].effect.written_value();
            value.is_some_and(|value| n_readers[value as usize] > 0 || n_failed_cas > 0)
        };
        let forgotten = self.register.n_values as u32;
        for mut configuration in self.done.drain() {
            for slots in [
                &mut configuration.applied_writes,
                &mut configuration.applied_cas,
                &mut configuration.satisfied_reads,
            ] {
                slots.remove(returning.slot);
            }
            if n_readers[configuration.value as usize] == 0
                && self.n_failed_expecting[configuration.value as usize] == 0
            {
                configuration.value = forgotten;
            }
            // Only the set of absorbed pending writes matters. Rounding `written_at` down makes
            // more configurations comparable.
            let absorbs = self
                .write_invocations
                .partition_point(|invoked_at| *invoked_at <= configuration.written_at);
            configuration.written_at =
                absorbs.checked_sub(1).map_or(0, |index| self.write_invocations[index]);
            configuration.counts = self.counts.retain_classes(configuration.counts, matters);
            self.seen.insert(configuration, &self.counts);
        }
        self.meter.charge_search_step(self.seen.take_comparison_count())?;
        self.frontier.extend(self.seen.drain());
        if self.trail.needs_gc() {
            self.trail.collect_garbage(
                self.frontier.iter_mut().map(|configuration| &mut configuration.last_step),
            );
        }
        if self.counts.needs_gc() {
            self.counts.collect_garbage(
                self.frontier.iter_mut().map(|configuration| &mut configuration.counts),
            );
        }
        Ok(())
    }
}
