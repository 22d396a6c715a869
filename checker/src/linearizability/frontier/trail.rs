//! Records the changes that led to each configuration, and rebuilds a full linearization from them.

use super::{CompactRegisterEffect, RegisterProblem};

/// One change of the register's value, linked to the change before it.
#[derive(Debug, Clone, Copy)]
struct RecordedChange {
    previous: u32,
    source: RegisterWriter,
    event: u32,
}

/// Identifies the operation that changed the register's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RegisterWriter {
    /// The operation with this index in the register's list of operations.
    Item(u32),
    /// One of the interchangeable indeterminate operations in this class. Which one is decided only
    /// when the linearization is rebuilt.
    Class(u32),
}

/// Records the sequence of register changes that led to each configuration. Each step links to its
/// predecessor, so configurations share common prefixes. Unreachable steps stay until garbage
/// collection.
pub(super) struct RegisterChangeLog {
    steps: Vec<RecordedChange>,
    len_after_gc: usize,
}

/// Step index that stands for the empty trail.
pub(super) const START: u32 = u32::MAX;

/// Minimum number of new steps that justifies a garbage collection.
const GC_STEPS_MIN: usize = 1 << 16;

impl RegisterChangeLog {
    pub(super) fn new() -> RegisterChangeLog {
        RegisterChangeLog { steps: Vec::new(), len_after_gc: 0 }
    }

    pub(super) fn push(&mut self, previous: u32, source: RegisterWriter, event_number: u32) -> u32 {
        self.steps.push(RecordedChange { previous, source, event: event_number });
        self.steps.len() as u32 - 1
    }

    pub(super) fn bytes(&self) -> usize {
        self.steps.capacity() * size_of::<RecordedChange>()
    }

    /// Returns whether garbage collection is due, because the log has more than doubled since the
    /// last collection.
    pub(super) fn needs_gc(&self) -> bool {
        self.steps.len() > 2 * self.len_after_gc + GC_STEPS_MIN
    }

    /// Drops the steps that are unreachable from `trails`, and rewrites `trails` with the new
    /// indices.
    pub(super) fn collect_garbage<'a>(&mut self, trails: impl Iterator<Item = &'a mut u32>) {
        let trails: Vec<&mut u32> = trails.collect();
        let mut kept = vec![false; self.steps.len()];
        for trail in &trails {
            let mut at = **trail;
            while at != START && !std::mem::replace(&mut kept[at as usize], true) {
                at = self.steps[at as usize].previous;
            }
        }
        let mut numbers = vec![START; self.steps.len()];
        let mut count = 0;
        for index in (0..self.steps.len()).filter(|&index| kept[index]) {
            let mut step = self.steps[index];
            // A predecessor has a lower index, so it is already renumbered.
            step.previous = numbers.get(step.previous as usize).copied().unwrap_or(START);
            self.steps[count] = step;
            numbers[index] = count as u32;
            count += 1;
        }
        self.steps.truncate(count);
        self.len_after_gc = count;
        for trail in trails {
            *trail = numbers.get(*trail as usize).copied().unwrap_or(START);
        }
    }

    /// Returns the changes of the register up to and including `last_step`, oldest first. Each is
    /// the writer and the number of the event at which it took effect.
    fn changes_up_to(&self, last_step: u32) -> Vec<(RegisterWriter, u32)> {
        let mut changes = Vec::new();
        let mut at = last_step;
        while at != START {
            let step = self.steps[at as usize];
            changes.push((step.source, step.event));
            at = step.previous;
        }
        changes.reverse();
        changes
    }

    /// Builds a full linearization, as operation indices, from the register changes up to
    /// `last_step`.
    ///
    /// The recorded writes and compare-and-sets keep their order, and the other operations are
    /// inserted between them. A read follows the first change within its interval that writes its
    /// value. A write that nothing observed goes directly before a write that overwrites it.
    pub(super) fn build_linearization(
        &self,
        last_step: u32,
        register: &RegisterProblem,
    ) -> Vec<u32> {
        let changes = self.changes_up_to(last_step);
        let (invoked, returned) = register.event_numbers_by_operation();
        let mut members: Vec<_> =
            register.classes.iter().map(|class| class.members.iter()).collect();
        let mut changed = vec![false; register.items.len()];
        // Sort key per operation: preceding change, whether it directly precedes the next change,
        // invocation event, item index.
        let mut order: Vec<(usize, bool, u32, u32)> = Vec::new();
        let mut values = vec![register.initial];
        let mut is_write = Vec::new();
        for (number, &(source, event)) in changes.iter().enumerate() {
            let item = match source {
                RegisterWriter::Item(item) => item,
                RegisterWriter::Class(class) => *members[class as usize]
                    .next()
                    .expect("the search uses no more operations than a class has"),
            };
            changed[item as usize] = true;
            values.extend(register.effects[item as usize].written_value());
            is_write
                .push(matches!(register.effects[item as usize], CompactRegisterEffect::Wrote(_)));
            order.push((number + 1, false, 0, item));
            assert!(
                !cfg!(test) || invoked[item as usize] <= event,
                "an operation cannot take effect before it is invoked"
            );
        }
        // The value of change i lasts from its event until the event of change i + 1.
        let changes_before = |event: u32| changes.partition_point(|(_, at)| *at < event);
        for item in (0..register.items.len()).filter(|&item| !changed[item]) {
            let last = |number: usize| number == 0 || changes[number - 1].1 <= returned[item];
            let mut numbers =
                (changes_before(invoked[item])..=changes.len()).take_while(|&number| last(number));
            let (number, before_next) = match register.effects[item] {
                CompactRegisterEffect::Observed(value) => {
                    (numbers.find(|&number| values[number] == value), false)
                }
                CompactRegisterEffect::ObservedOther(value) => {
                    (numbers.find(|&number| values[number] != value), false)
                }
                CompactRegisterEffect::Wrote(_) if returned[item] != u32::MAX => {
                    let visible = |&number: &usize| {
                        number < changes.len()
                            && is_write[number]
                            && changes[number].1 <= returned[item]
                    };
                    (numbers.find(visible), true)
                }
                _ => continue,
            };
            let number = number.expect("the search linearized every completed operation");
            order.push((number, before_next, 1 + invoked[item], item as u32));
        }
        order.sort_unstable();
        order
            .into_iter()
            .filter_map(|(.., item)| register.items[item as usize].history_index)
            .collect()
    }
}
