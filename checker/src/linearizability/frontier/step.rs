//! Processes one return event: extends each configuration in every useful way until the returning
//! operation has taken effect.

use super::configuration::{Configuration, SlotSet};
use super::sweep::{FrontierSweep, PendingSweepOp};
use super::trail::RegisterWriter;
use super::{CompactRegisterEffect, SearchCutoff};

/// Signals that the search applied a write rather than a compare-and-set. This matters because only
/// a write can overwrite other pending writes before anything reads them.
#[derive(PartialEq)]
struct WriteWasApplied;

impl<S: SlotSet> FrontierSweep<'_, S> {
    /// Linearizes `returning`, the operation whose return is being processed. Applies operations to
    /// each configuration in `frontier` until `returning` has taken effect, and collects the
    /// resulting configurations in `self.done`.
    pub(super) fn linearize_returning_op(
        &mut self,
        returning: PendingSweepOp,
        frontier: Vec<Configuration<S>>,
    ) -> Result<(), SearchCutoff> {
        for configuration in frontier {
            self.enqueue_configuration(returning, configuration);
        }
        while let Some(index) = self.worklist.pop() {
            let comparisons = self.seen.take_comparison_count() + self.done.take_comparison_count();
            self.meter.charge_search_step(comparisons)?;
            // A configuration inserted since then may dominate this one.
            let Some(configuration) = self.seen.get(index).cloned() else {
                continue;
            };
            self.add_successors(returning, &configuration);
            self.meter.check_memory(
                self.seen.bytes()
                    + self.done.bytes()
                    + self.trail.bytes()
                    + self.counts.memory_bytes(),
            )?;
        }
        self.seen.drain().for_each(drop);
        Ok(())
    }

    /// Queues `configuration` for further steps, or adds it to `self.done` if the operation
    /// `returning` has already taken effect in it.
    fn enqueue_configuration(
        &mut self,
        returning: PendingSweepOp,
        configuration: Configuration<S>,
    ) {
        let needs_expansion = match returning.effect {
            CompactRegisterEffect::Observed(_) | CompactRegisterEffect::ObservedOther(_) => {
                !configuration.satisfied_reads.contains(returning.slot)
            }
            CompactRegisterEffect::Replaced(..) => {
                !configuration.applied_cas.contains(returning.slot)
            }
            CompactRegisterEffect::Wrote(_)
                if configuration.applied_writes.contains(returning.slot) =>
            {
                false
            }
            // The write may have been absorbed. Also try making it visible now, if another
            // operation could observe it.
            CompactRegisterEffect::Wrote(value)
                if configuration.written_at >= returning.invoked_at =>
            {
                self.done.insert(configuration.clone(), &self.counts);
                if self.n_readers[value as usize] == 0 && self.n_failed_cas == 0 {
                    return;
                }
                true
            }
            CompactRegisterEffect::Wrote(_) => true,
        };
        if needs_expansion {
            self.worklist.extend(self.seen.insert(configuration, &self.counts));
        } else {
            self.done.insert(configuration, &self.counts);
        }
    }

    /// Adds the configurations that are one write or compare-and-set away from `from`. That step is
    /// either `returning` (the operation being linearized), or one that enables a pending operation
    /// to take effect.
    fn add_successors(&mut self, returning: PendingSweepOp, from: &Configuration<S>) {
        self.find_values_worth_writing(from);
        let anonymous = self.try_pending_writes_and_cas(returning, from);
        self.try_indeterminate_ops(returning, from, anonymous);
    }

    /// Finds the register values that are worth writing in configuration `from`, and stores them in
    /// `self.needed_values`.
    ///
    /// A value is worth writing if a pending read or compare-and-set needs it. So is a value that
    /// indeterminate compare-and-sets can turn into such a value.
    fn find_values_worth_writing(&mut self, from: &Configuration<S>) {
        self.needed_values.clear();
        for observer in
            self.observers.iter().filter(|observer| !from.satisfied_reads.contains(observer.slot))
        {
            match observer.effect {
                CompactRegisterEffect::Observed(value) => {
                    self.needed_values.insert(value);
                }
                _ => self.needed_values.needs_any_change = true,
            }
        }
        for change in self.changes.iter().filter(|change| !from.applied_cas.contains(change.slot)) {
            if let CompactRegisterEffect::Replaced(expected, _) = change.effect {
                self.needed_values.insert(expected);
            }
        }
        let mut grows = true;
        while grows {
            grows = false;
            for index in 0..self.live_classes.len() {
                let class = self.live_classes[index];
                if let CompactRegisterEffect::Replaced(expected, new) =
                    self.register.classes[class as usize].effect
                    && self.needed_values.could_unblock_operation(new, expected)
                    && self.has_unused_indeterminate_op(from, class)
                {
                    grows |= self.needed_values.insert(expected);
                }
            }
        }
    }

    /// Returns whether configuration `from` can still apply an indeterminate operation of `class`.
    ///
    /// If it cannot, a configuration that was pruned earlier might have been able to. Unless
    /// pruning took this class into account, the current event is recorded, so that a failed search
    /// is retried with less pruning.
    fn has_unused_indeterminate_op(&mut self, from: &Configuration<S>, class: u32) -> bool {
        let has_unused =
            self.counts.count(from.counts, class) < self.counts.available[class as usize];
        if !has_unused && !self.counts.compares_count_of_class(class) {
            self.exhausted_at[class as usize] = self.now;
        }
        has_unused
    }

    /// Tries each useful pending write or compare-and-set as the next step after `from`, and adds
    /// the resulting configurations. Indeterminate operations are not tried here.
    ///
    /// Returns whether one of the steps wrote a value that no remaining operation reads or expects.
    fn try_pending_writes_and_cas(
        &mut self,
        returning: PendingSweepOp,
        from: &Configuration<S>,
    ) -> bool {
        // Among pending changes with the same effect, try only the first to return; the others are
        // no better. All forgotten values count as the same value.
        let mut tried: Option<CompactRegisterEffect> = None;
        let mut anonymous: Option<PendingSweepOp> = None;
        for index in 0..self.changes.len() {
            let change = self.changes[index];
            let is_used =
                from.applied_writes.contains(change.slot) || from.applied_cas.contains(change.slot);
            if is_used || tried == Some(change.effect) {
                continue;
            }
            match change.effect {
                // Rewriting the current value lets other writes be absorbed before a
                // compare-and-set that expects that value.
                CompactRegisterEffect::Wrote(value)
                    if change.slot == returning.slot
                        || self.needed_values.contains(value)
                        || self.needed_values.could_unblock_operation(value, from.value) =>
                {
                    if change.slot != returning.slot && self.is_value_unneeded(value) {
                        let known =
                            anonymous.filter(|known| known.returned_ns <= change.returned_ns);
                        anonymous = known.or(Some(change));
                        continue;
                    }
                }
                CompactRegisterEffect::Replaced(expected, _) if expected == from.value => {}
                _ => continue,
            }
            tried = Some(change.effect);
            self.apply_write_or_cas(returning, from, change);
        }
        if let Some(change) = anonymous {
            self.apply_write_or_cas(returning, from, change);
        }
        anonymous.is_some()
    }

    fn apply_write_or_cas(
        &mut self,
        returning: PendingSweepOp,
        from: &Configuration<S>,
        operation: PendingSweepOp,
    ) {
        let mut to = from.clone();
        if matches!(operation.effect, CompactRegisterEffect::Wrote(_)) {
            to.applied_writes.insert(operation.slot);
            to.written_at = self.now;
        } else {
            to.applied_cas.insert(operation.slot);
        }
        self.add_successor(returning, to, operation.effect, RegisterWriter::Item(operation.item));
    }

    /// Tries each useful indeterminate write or compare-and-set as the next step after `from`, and
    /// adds the resulting configurations.
    ///
    /// A value that no remaining operation reads or expects is "unneeded". Storing one helps only a
    /// pending failed compare-and-set, so it is enough to try one such write.
    /// `tried_unneeded_write` says whether the caller already has. Compare-and-sets that store an
    /// unneeded value are all tried, because their expected value will not recur.
    fn try_indeterminate_ops(
        &mut self,
        returning: PendingSweepOp,
        from: &Configuration<S>,
        mut tried_unneeded_write: bool,
    ) {
        for index in 0..self.live_classes.len() {
            self.try_indeterminate_op(returning, from, self.live_classes[index]);
        }
        if !self.needed_values.needs_any_change {
            return;
        }
        for index in 0..self.unneeded_classes.len() {
            let class = self.unneeded_classes[index];
            let is_write = matches!(
                self.register.classes[class as usize].effect,
                CompactRegisterEffect::Wrote(_)
            );
            if !(is_write && tried_unneeded_write) {
                tried_unneeded_write |=
                    self.try_indeterminate_op(returning, from, class) == Some(WriteWasApplied);
            }
        }
    }

    /// Tries an indeterminate operation of `class` as the next step after `from`, and adds the
    /// resulting configuration. Does nothing if all of them are used up, or if the step would not
    /// help. Returns `Some` only if it applied a write.
    fn try_indeterminate_op(
        &mut self,
        returning: PendingSweepOp,
        from: &Configuration<S>,
        class: u32,
    ) -> Option<WriteWasApplied> {
        let effect = self.register.classes[class as usize].effect;
        let absorbs = match effect {
            CompactRegisterEffect::Wrote(value)
                if self.needed_values.could_unblock_operation(value, from.value) =>
            {
                Some(WriteWasApplied)
            }
            // This write absorbs others and restores the value that a compare-and-set expects.
            CompactRegisterEffect::Wrote(value)
                if self.needed_values.contains(value) && from.written_at < self.now =>
            {
                Some(WriteWasApplied)
            }
            CompactRegisterEffect::Replaced(expected, new)
                if expected == from.value
                    && self.needed_values.could_unblock_operation(new, from.value) =>
            {
                None
            }
            _ => return None,
        };
        if self.has_unapplied_pending_op(from, effect)
            || !self.has_unused_indeterminate_op(from, class)
        {
            return None;
        }
        let mut to = from.clone();
        if absorbs.is_some() {
            to.written_at = self.now;
        }
        to.counts = self.counts.increment(to.counts, class);
        self.add_successor(returning, to, effect, RegisterWriter::Class(class));
        absorbs
    }

    /// Returns whether configuration `from` has yet to apply a pending operation with this
    /// `effect`. Such an operation must take effect anyway, so the search uses it before an
    /// indeterminate one with the same effect.
    fn has_unapplied_pending_op(
        &self,
        from: &Configuration<S>,
        effect: CompactRegisterEffect,
    ) -> bool {
        let begin = self.changes.partition_point(|change| change.effect < effect);
        self.changes[begin..].iter().take_while(|change| change.effect == effect).any(|change| {
            !from.applied_writes.contains(change.slot) && !from.applied_cas.contains(change.slot)
        })
    }

    fn add_successor(
        &mut self,
        returning: PendingSweepOp,
        mut to: Configuration<S>,
        effect: CompactRegisterEffect,
        source: RegisterWriter,
    ) {
        to.value = effect.written_value().expect("every change writes a value");
        for observer in &self.observers {
            if observer.effect.can_observe(to.value) {
                to.satisfied_reads.insert(observer.slot);
            }
        }
        let is_done = match returning.effect {
            CompactRegisterEffect::Observed(_) | CompactRegisterEffect::ObservedOther(_) => {
                to.satisfied_reads.contains(returning.slot)
            }
            CompactRegisterEffect::Replaced(..) => to.applied_cas.contains(returning.slot),
            // A write that another write would absorb now could equally precede that write.
            CompactRegisterEffect::Wrote(_) => to.applied_writes.contains(returning.slot),
        };
        let before = to.last_step;
        let into = if is_done { &mut self.done } else { &mut self.seen };
        if let Some(index) = into.insert(to, &self.counts) {
            into.set_last_step(index, self.trail.push(before, source, self.now));
            if !is_done {
                self.worklist.push(index);
            }
        }
    }
}
