//! Records the changes that led to each configuration, and rebuilds a full linearization from them.

use super::{DenseEffect, RegisterProblem};

/// One change of the register, with a link to the previous step.
#[derive(Debug, Clone, Copy)]
struct TrailStep {
    previous: u32,
    source: ChangeSource,
    event: u32,
}

/// The operation that made a change to the register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeSource {
    /// The register item with this index.
    Item(u32),
    /// Some member of this class of indeterminate operations. The member is chosen only when the
    /// order is rebuilt.
    Class(u32),
}

/// Arena of the steps that led to the live configurations, plus uncollected garbage. Common
/// prefixes are shared.
pub(super) struct ChangeTrail {
    steps: Vec<TrailStep>,
    len_after_gc: usize,
}

/// Step index that stands for the empty trail.
pub(super) const START: u32 = u32::MAX;

/// Minimum number of new steps that justifies a garbage collection.
const GC_STEPS_MIN: usize = 1 << 16;

impl ChangeTrail {
    pub(super) fn new() -> ChangeTrail {
        ChangeTrail { steps: Vec::new(), len_after_gc: 0 }
    }

    pub(super) fn push(&mut self, previous: u32, source: ChangeSource, event: u32) -> u32 {
        self.steps.push(TrailStep { previous, source, event });
        self.steps.len() as u32 - 1
    }

    pub(super) fn bytes(&self) -> usize {
        self.steps.capacity() * size_of::<TrailStep>()
    }

    /// Returns whether at least half of the steps may be garbage.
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

    /// Returns the changes that led to `trail`, oldest first, each with its event number.
    fn changes(&self, trail: u32) -> Vec<(ChangeSource, u32)> {
        let mut changes = Vec::new();
        let mut at = trail;
        while at != START {
            let step = self.steps[at as usize];
            changes.push((step.source, step.event));
            at = step.previous;
        }
        changes.reverse();
        changes
    }

    /// Rebuilds a linearization, as operation indices. A change is placed at its event, a read
    /// after the first change within its interval that writes its value, and an absorbed write
    /// directly before a visible one.
    pub(super) fn linearization(&self, trail: u32, register: &RegisterProblem) -> Vec<u32> {
        let changes = self.changes(trail);
        let (invoked, returned) = register.event_numbers();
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
                ChangeSource::Item(item) => item,
                ChangeSource::Class(class) => *members[class as usize]
                    .next()
                    .expect("no more of a class were used than there were"),
            };
            changed[item as usize] = true;
            values.extend(register.effects[item as usize].written());
            is_write.push(matches!(register.effects[item as usize], DenseEffect::Wrote(_)));
            order.push((number + 1, false, 0, item));
            debug_assert!(
                invoked[item as usize] <= event,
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
                DenseEffect::Observed(value) => {
                    (numbers.find(|&number| values[number] == value), false)
                }
                DenseEffect::ObservedOther(value) => {
                    (numbers.find(|&number| values[number] != value), false)
                }
                DenseEffect::Wrote(_) if returned[item] != u32::MAX => {
                    let visible = |&number: &usize| {
                        number < changes.len()
                            && is_write[number]
                            && changes[number].1 <= returned[item]
                    };
                    (numbers.find(visible), true)
                }
                _ => continue,
            };
            let number = number.expect("the search served every operation that returned");
            order.push((number, before_next, 1 + invoked[item], item as u32));
        }
        order.sort_unstable();
        order.into_iter().filter_map(|(.., item)| register.items[item as usize].index).collect()
    }
}
