//! Processes one return event: extends each configuration in every useful way until the returning
//! operation has taken effect.

use super::configuration::{Configuration, SlotSet};
use super::sweep::{FrontierSweep, PendingItem};
use super::trail::ChangeSource;
use super::{DenseEffect, SearchCutoff};

/// Marks a change as a write, which can absorb unobserved writes directly before it.
#[derive(PartialEq)]
struct AbsorbingWrite;

impl<S: SlotSet> FrontierSweep<'_, S> {
    /// Fills `done` with the successors of `frontier` in which `returning` has taken effect.
    pub(super) fn linearize(
        &mut self,
        returning: PendingItem,
        frontier: Vec<Configuration<S>>,
    ) -> Result<(), SearchCutoff> {
        for configuration in frontier {
            self.seed_configuration(returning, configuration);
        }
        while let Some(index) = self.worklist.pop() {
            let comparisons = self.seen.take_comparisons() + self.done.take_comparisons();
            self.meter.spend(comparisons)?;
            // A configuration inserted since then may dominate this one.
            let Some(configuration) = self.seen.get(index).cloned() else {
                continue;
            };
            self.expand(returning, &configuration);
            self.meter.check_memory(
                self.seen.bytes() + self.done.bytes() + self.trail.bytes() + self.counts.bytes(),
            )?;
        }
        self.seen.drain().for_each(drop);
        Ok(())
    }

    fn seed_configuration(&mut self, returning: PendingItem, configuration: Configuration<S>) {
        let needs_expansion = match returning.effect {
            DenseEffect::Observed(_) | DenseEffect::ObservedOther(_) => {
                !configuration.served.contains(returning.slot)
            }
            DenseEffect::Replaced(..) => !configuration.replaced.contains(returning.slot),
            DenseEffect::Wrote(_) if configuration.used.contains(returning.slot) => false,
            // The write may have been absorbed. Also try making it visible now, if another
            // operation could observe it.
            DenseEffect::Wrote(value) if configuration.written_at >= returning.invoked_at => {
                self.done.insert(configuration.clone(), &self.counts);
                if self.n_readers[value as usize] == 0 && self.n_failed_cas == 0 {
                    return;
                }
                true
            }
            DenseEffect::Wrote(_) => true,
        };
        if needs_expansion {
            self.worklist.extend(self.seen.insert(configuration, &self.counts));
        } else {
            self.done.insert(configuration, &self.counts);
        }
    }

    /// Applies to `from` every allowed change that is useful or is the returning operation.
    fn expand(&mut self, returning: PendingItem, from: &Configuration<S>) {
        self.compute_useful_values(from);
        let anonymous = self.try_pending_changes(returning, from);
        self.try_indeterminate_changes(returning, from, anonymous);
    }

    /// Computes the useful values: those that a pending operation needs, and those from which
    /// indeterminate compare-and-sets lead to them.
    fn compute_useful_values(&mut self, from: &Configuration<S>) {
        self.useful.clear();
        for observer in
            self.observers.iter().filter(|observer| !from.served.contains(observer.slot))
        {
            match observer.effect {
                DenseEffect::Observed(value) => {
                    self.useful.insert(value);
                }
                _ => self.useful.any_other = true,
            }
        }
        for change in self.changes.iter().filter(|change| !from.replaced.contains(change.slot)) {
            if let DenseEffect::Replaced(expected, _) = change.effect {
                self.useful.insert(expected);
            }
        }
        let mut grows = true;
        while grows {
            grows = false;
            for index in 0..self.live_classes.len() {
                let class = self.live_classes[index];
                if let DenseEffect::Replaced(expected, new) =
                    self.register.classes[class as usize].effect
                    && self.useful.is_useful_change(new, expected)
                    && self.class_has_unused(from, class)
                {
                    grows |= self.useful.insert(expected);
                }
            }
        }
    }

    /// Returns whether `class` has an unused operation. If not, and the class is not compared,
    /// records when it ran out.
    fn class_has_unused(&mut self, from: &Configuration<S>, class: u32) -> bool {
        let has_unused =
            self.counts.count(from.counts, class) < self.counts.available[class as usize];
        if !has_unused && !self.counts.is_compared(class) {
            self.blocked[class as usize] = self.now;
        }
        has_unused
    }

    /// Tries the pending changes that will return. Returns whether one wrote a forgotten value.
    fn try_pending_changes(&mut self, returning: PendingItem, from: &Configuration<S>) -> bool {
        // Among pending changes with the same effect, try only the first to return; the others are
        // no better. All forgotten values count as the same value.
        let mut tried: Option<DenseEffect> = None;
        let mut anonymous: Option<PendingItem> = None;
        for index in 0..self.changes.len() {
            let change = self.changes[index];
            let is_used = from.used.contains(change.slot) || from.replaced.contains(change.slot);
            if is_used || tried == Some(change.effect) {
                continue;
            }
            match change.effect {
                // Rewriting the current value lets other writes be absorbed before a
                // compare-and-set that expects that value.
                DenseEffect::Wrote(value)
                    if change.slot == returning.slot
                        || self.useful.contains(value)
                        || self.useful.is_useful_change(value, from.value) =>
                {
                    if change.slot != returning.slot && self.is_forgotten(value) {
                        let known =
                            anonymous.filter(|known| known.returned_ns <= change.returned_ns);
                        anonymous = known.or(Some(change));
                        continue;
                    }
                }
                DenseEffect::Replaced(expected, _) if expected == from.value => {}
                _ => continue,
            }
            tried = Some(change.effect);
            self.apply_pending_change(returning, from, change);
        }
        if let Some(change) = anonymous {
            self.apply_pending_change(returning, from, change);
        }
        anonymous.is_some()
    }

    fn apply_pending_change(
        &mut self,
        returning: PendingItem,
        from: &Configuration<S>,
        change: PendingItem,
    ) {
        let mut to = from.clone();
        if matches!(change.effect, DenseEffect::Wrote(_)) {
            to.used.insert(change.slot);
            to.written_at = self.now;
        } else {
            to.replaced.insert(change.slot);
        }
        self.add_successor(returning, to, change.effect, ChangeSource::Item(change.item));
    }

    /// Tries the indeterminate changes. Those that write a forgotten value are useful only if any
    /// other value is. One such write suffices, but every compare-and-set is tried, because its
    /// expected value will not recur.
    fn try_indeterminate_changes(
        &mut self,
        returning: PendingItem,
        from: &Configuration<S>,
        mut wrote_forgotten: bool,
    ) {
        for index in 0..self.live_classes.len() {
            self.try_class(returning, from, self.live_classes[index]);
        }
        if !self.useful.any_other {
            return;
        }
        for index in 0..self.forgotten_classes.len() {
            let class = self.forgotten_classes[index];
            let is_write =
                matches!(self.register.classes[class as usize].effect, DenseEffect::Wrote(_));
            if !(is_write && wrote_forgotten) {
                wrote_forgotten |= self.try_class(returning, from, class) == Some(AbsorbingWrite);
            }
        }
    }

    /// Applies one operation of `class`, if that is useful and one is unused.
    fn try_class(
        &mut self,
        returning: PendingItem,
        from: &Configuration<S>,
        class: u32,
    ) -> Option<AbsorbingWrite> {
        let effect = self.register.classes[class as usize].effect;
        let absorbs = match effect {
            DenseEffect::Wrote(value) if self.useful.is_useful_change(value, from.value) => {
                Some(AbsorbingWrite)
            }
            // This write absorbs others and restores the value that a compare-and-set expects.
            DenseEffect::Wrote(value)
                if self.useful.contains(value) && from.written_at < self.now =>
            {
                Some(AbsorbingWrite)
            }
            DenseEffect::Replaced(expected, new)
                if expected == from.value && self.useful.is_useful_change(new, from.value) =>
            {
                None
            }
            _ => return None,
        };
        if self.has_unused_pending(from, effect) || !self.class_has_unused(from, class) {
            return None;
        }
        let mut to = from.clone();
        if absorbs.is_some() {
            to.written_at = self.now;
        }
        to.counts = self.counts.increment(to.counts, class);
        self.add_successor(returning, to, effect, ChangeSource::Class(class));
        absorbs
    }

    /// Returns whether an unused pending operation, which must take effect anyway, has the same
    /// effect.
    fn has_unused_pending(&self, from: &Configuration<S>, effect: DenseEffect) -> bool {
        let begin = self.changes.partition_point(|change| change.effect < effect);
        self.changes[begin..]
            .iter()
            .take_while(|change| change.effect == effect)
            .any(|change| !from.used.contains(change.slot) && !from.replaced.contains(change.slot))
    }

    fn add_successor(
        &mut self,
        returning: PendingItem,
        mut to: Configuration<S>,
        effect: DenseEffect,
        source: ChangeSource,
    ) {
        to.value = effect.written().expect("only what changes the register is a change");
        for observer in &self.observers {
            if observer.effect.can_observe(to.value) {
                to.served.insert(observer.slot);
            }
        }
        let is_done = match returning.effect {
            DenseEffect::Observed(_) | DenseEffect::ObservedOther(_) => {
                to.served.contains(returning.slot)
            }
            DenseEffect::Replaced(..) => to.replaced.contains(returning.slot),
            // A write that another write would absorb now could equally precede that write.
            DenseEffect::Wrote(_) => to.used.contains(returning.slot),
        };
        let before = to.trail;
        let into = if is_done { &mut self.done } else { &mut self.seen };
        if let Some(index) = into.insert(to, &self.counts) {
            into.set_trail(index, self.trail.push(before, source, self.now));
            if !is_done {
                self.worklist.push(index);
            }
        }
    }
}
