//! The main loop of the frontier search, which carries the set of configurations from event to
//! event.

use super::antichain::Antichain;
use super::comparison::UsageComparison;
use super::configuration::{Configuration, SlotSet};
use super::counts::{self, UsageCounts};
use super::register::RegisterItem;
use super::trail::{ChangeTrail, START};
use super::useful::UsefulValues;
use super::{
    BudgetMeter, DenseEffect, FrontierProgress, FrontierResult, RegisterProblem, SearchCutoff,
};

/// An operation that has been invoked but has not returned, with its bitset slot.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingItem {
    pub(super) slot: usize,
    pub(super) item: u32,
    pub(super) effect: DenseEffect,
    pub(super) invoked_at: u32,
    pub(super) returned_ns: i64,
}

/// State of one pass through a register's events.
pub(super) struct FrontierSweep<'a, S> {
    pub(super) register: &'a RegisterProblem,
    pub(super) meter: &'a BudgetMeter<'a>,
    /// Pending operations that change the register, sorted by effect and then by return time.
    /// `observers` holds the other pending operations, in any fixed order.
    pub(super) changes: Vec<PendingItem>,
    pub(super) observers: Vec<PendingItem>,
    free_slots: Vec<usize>,
    /// For each value, the number of pending and future operations that must observe it.
    pub(super) n_readers: Vec<u32>,
    /// For each value, the number of pending and future failed compare-and-sets that expect it.
    /// `n_failed_cas` is the sum.
    n_failed_expecting: Vec<u32>,
    pub(super) n_failed_cas: u32,
    /// Classes with an invoked member whose value may still be read or expected.
    /// `forgotten_classes` holds the other invoked classes.
    pub(super) live_classes: Vec<u32>,
    pub(super) forgotten_classes: Vec<u32>,
    /// For each class, the last event at which it ran out while a dropped configuration might still
    /// have had a member, or 0.
    pub(super) blocked: Vec<u32>,
    frontier: Vec<Configuration<S>>,
    pub(super) trail: ChangeTrail,
    pub(super) counts: UsageCounts,
    pub(super) now: u32,
    /// Scratch space, empty between returns and kept to reuse the allocation.
    pub(super) done: Antichain<S>,
    pub(super) seen: Antichain<S>,
    pub(super) worklist: Vec<usize>,
    pub(super) useful: UsefulValues,
    write_invocations: Vec<u32>,
}

impl<'a, S: SlotSet> FrontierSweep<'a, S> {
    pub(super) fn new(
        register: &'a RegisterProblem,
        meter: &'a BudgetMeter<'a>,
        comparison: UsageComparison,
    ) -> FrontierSweep<'a, S> {
        // The extra element represents all forgotten values.
        let (mut n_readers, mut n_failed_expecting, mut n_failed_cas) =
            (vec![0; register.n_values + 1], vec![0; register.n_values + 1], 0);
        for effect in &register.effects {
            match *effect {
                DenseEffect::Observed(value) | DenseEffect::Replaced(value, _) => {
                    n_readers[value as usize] += 1
                }
                DenseEffect::ObservedOther(value) => {
                    n_failed_expecting[value as usize] += 1;
                    n_failed_cas += 1;
                }
                DenseEffect::Wrote(_) => {}
            }
        }
        FrontierSweep {
            register,
            meter,
            changes: Vec::new(),
            observers: Vec::new(),
            free_slots: (0..register.width).rev().collect(),
            useful: UsefulValues::new(n_readers.len()),
            n_readers,
            n_failed_expecting,
            n_failed_cas,
            live_classes: Vec::new(),
            forgotten_classes: Vec::new(),
            blocked: vec![0; register.classes.len()],
            frontier: vec![Configuration {
                value: register.initial,
                written_at: 0,
                used: S::empty(register.width),
                replaced: S::empty(register.width),
                served: S::empty(register.width),
                counts: counts::EMPTY_LIST,
                trail: START,
            }],
            trail: ChangeTrail::new(),
            counts: UsageCounts::new(comparison),
            now: 0,
            done: Antichain::new(),
            seen: Antichain::new(),
            worklist: Vec::new(),
            write_invocations: Vec::new(),
        }
    }

    /// Runs the sweep. Returns the result, the last event number, and the event at which each class
    /// last ran out.
    pub(super) fn run(mut self) -> (FrontierResult, u32, Vec<u32>) {
        let register = self.register;
        let mut last_converged = None;
        for &(_, is_return, item) in &register.events {
            self.now += 1;
            if !is_return {
                self.process_invocation(item);
                continue;
            }
            self.counts.advance_to(self.now);
            let n_pending = self.changes.len() + self.observers.len();
            match self.process_return(item) {
                Ok(()) if self.frontier.is_empty() => {
                    return (FrontierResult::Invalid(item as usize), self.now, self.blocked);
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
                    return (FrontierResult::Unknown(progress), self.now, self.blocked);
                }
            }
            if self.frontier.len() == 1 {
                last_converged = Some(item as usize);
            }
        }
        let order = self.trail.linearization(self.frontier[0].trail, register);
        (FrontierResult::Valid(order), self.now, self.blocked)
    }

    fn process_invocation(&mut self, item: u32) {
        let effect = self.register.effects[item as usize];
        if let Some(&class) = self.register.class_of.get(&item) {
            if self.counts.available[class as usize] == 0 {
                match effect.written().is_some_and(|value| self.is_forgotten(value)) {
                    true => self.forgotten_classes.push(class),
                    false => self.live_classes.push(class),
                }
            }
            self.counts.available[class as usize] += 1;
            return;
        }
        let slot = self
            .free_slots
            .pop()
            .expect("there are as many slots as operations are ever under way at once");
        let RegisterItem { returned_ns, .. } = self.register.items[item as usize];
        let pending = PendingItem { slot, item, effect, invoked_at: self.now, returned_ns };
        if effect.written().is_some() {
            let key = |pending: &PendingItem| (pending.effect, pending.returned_ns, pending.item);
            let index = self.changes.partition_point(|known| key(known) < key(&pending));
            self.changes.insert(index, pending);
            return;
        }
        self.observers.push(pending);
        for configuration in &mut self.frontier {
            if effect.can_observe(configuration.value) {
                configuration.served.insert(slot);
            }
        }
    }

    /// Returns whether no pending or future operation reads or expects `value`.
    pub(super) fn is_forgotten(&self, value: u32) -> bool {
        self.n_readers[value as usize] == 0 && self.n_failed_expecting[value as usize] == 0
    }

    fn process_return(&mut self, item: u32) -> Result<(), SearchCutoff> {
        let pending =
            self.changes.iter().chain(&self.observers).find(|pending| pending.item == item);
        let returning = *pending.expect("what returns was invoked");
        let frontier = std::mem::take(&mut self.frontier);
        self.linearize(returning, frontier)?;
        self.release_observed_value(returning);
        self.free_slots.push(returning.slot);
        match returning.effect.written() {
            Some(_) => self.changes.retain(|pending| pending.item != item),
            None => self.observers.retain(|pending| pending.item != item),
        }
        self.rebuild_frontier(returning)
    }

    fn release_observed_value(&mut self, returning: PendingItem) {
        let value = match returning.effect {
            DenseEffect::Observed(value) | DenseEffect::Replaced(value, _) => {
                self.n_readers[value as usize] -= 1;
                value
            }
            DenseEffect::ObservedOther(value) => {
                self.n_failed_expecting[value as usize] -= 1;
                self.n_failed_cas -= 1;
                value
            }
            DenseEffect::Wrote(_) => return,
        };
        if self.is_forgotten(value) {
            self.retire_forgotten_classes();
        }
    }

    fn retire_forgotten_classes(&mut self) {
        let mut classes = std::mem::take(&mut self.live_classes);
        classes.retain(|&class| {
            let value = self.register.classes[class as usize].effect.written();
            let is_live = value.is_some_and(|value| !self.is_forgotten(value));
            if !is_live {
                self.forgotten_classes.push(class);
            }
            is_live
        });
        self.live_classes = classes;
    }

    /// Normalises the configurations after `returning` has returned, and keeps the undominated ones
    /// as the new frontier.
    fn rebuild_frontier(&mut self, returning: PendingItem) -> Result<(), SearchCutoff> {
        self.write_invocations.clear();
        let writes =
            self.changes.iter().filter(|pending| matches!(pending.effect, DenseEffect::Wrote(_)));
        self.write_invocations.extend(writes.map(|pending| pending.invoked_at));
        self.write_invocations.sort_unstable();
        let (n_readers, n_failed_cas, classes) =
            (&self.n_readers, self.n_failed_cas, &self.register.classes);
        let matters = |class: u32| {
            let value = classes[class as usize].effect.written();
            value.is_some_and(|value| n_readers[value as usize] > 0 || n_failed_cas > 0)
        };
        let forgotten = self.register.n_values as u32;
        for mut configuration in self.done.drain() {
            for slots in
                [&mut configuration.used, &mut configuration.replaced, &mut configuration.served]
            {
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
        self.meter.spend(self.seen.take_comparisons())?;
        self.frontier.extend(self.seen.drain());
        if self.trail.needs_gc() {
            self.trail.collect_garbage(
                self.frontier.iter_mut().map(|configuration| &mut configuration.trail),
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
