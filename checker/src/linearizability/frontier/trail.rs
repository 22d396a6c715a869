//! Records the changes that led to each configuration, and rebuilds a full linearization from them.

use super::{Act, Register};

/// One change of the register, with a link to the previous step.
#[derive(Debug, Clone, Copy)]
struct Step {
    before: u32,
    by: By,
    event: u32,
}

/// The operation that made a change to the register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    /// The register item with this index.
    Item(u32),
    /// Some member of this class of indeterminate operations. The member is chosen only when the
    /// order is rebuilt.
    Class(u32),
}

/// Arena of the steps that led to the live configurations, plus uncollected garbage. Common
/// prefixes are shared.
pub(super) struct Trail {
    steps: Vec<Step>,
    swept: usize,
}

/// Step index that stands for the empty trail.
pub(super) const START: u32 = u32::MAX;

/// Minimum number of new steps that justifies a garbage collection.
const SWEEP_MIN: usize = 1 << 16;

impl Trail {
    pub(super) fn new() -> Trail {
        Trail { steps: Vec::new(), swept: 0 }
    }

    pub(super) fn push(&mut self, before: u32, by: By, event: u32) -> u32 {
        self.steps.push(Step { before, by, event });
        self.steps.len() as u32 - 1
    }

    pub(super) fn bytes(&self) -> usize {
        self.steps.capacity() * size_of::<Step>()
    }

    /// Returns whether at least half of the steps may be garbage.
    pub(super) fn is_due(&self) -> bool {
        self.steps.len() > 2 * self.swept + SWEEP_MIN
    }

    /// Drops the steps that are unreachable from `trails`, and rewrites `trails` with the new
    /// indices.
    pub(super) fn sweep<'a>(&mut self, trails: impl Iterator<Item = &'a mut u32>) {
        let trails: Vec<&mut u32> = trails.collect();
        let mut kept = vec![false; self.steps.len()];
        for trail in &trails {
            let mut at = **trail;
            while at != START && !std::mem::replace(&mut kept[at as usize], true) {
                at = self.steps[at as usize].before;
            }
        }
        let mut numbers = vec![START; self.steps.len()];
        let mut count = 0;
        for place in (0..self.steps.len()).filter(|&place| kept[place]) {
            let mut step = self.steps[place];
            // A predecessor has a lower index, so it is already renumbered.
            step.before = numbers.get(step.before as usize).copied().unwrap_or(START);
            self.steps[count] = step;
            numbers[place] = count as u32;
            count += 1;
        }
        self.steps.truncate(count);
        self.swept = count;
        for trail in trails {
            *trail = numbers.get(*trail as usize).copied().unwrap_or(START);
        }
    }

    /// Returns the changes that led to `trail`, oldest first, each with its event number.
    fn changes(&self, trail: u32) -> Vec<(By, u32)> {
        let mut changes = Vec::new();
        let mut at = trail;
        while at != START {
            let step = self.steps[at as usize];
            changes.push((step.by, step.event));
            at = step.before;
        }
        changes.reverse();
        changes
    }

    /// Rebuilds a linearization, as operation indices. A change is placed at its event, a read
    /// after the first change within its interval that writes its value, and an absorbed write
    /// directly before a visible one.
    pub(super) fn order(&self, trail: u32, register: &Register) -> Vec<u32> {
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
        for (number, &(by, event)) in changes.iter().enumerate() {
            let item = match by {
                By::Item(item) => item,
                By::Class(class) => *members[class as usize]
                    .next()
                    .expect("no more of a class were used than there were"),
            };
            changed[item as usize] = true;
            values.extend(register.acts[item as usize].left());
            is_write.push(matches!(register.acts[item as usize], Act::Wrote(_)));
            order.push((number + 1, false, 0, item));
            debug_assert!(
                invoked[item as usize] <= event,
                "an operation cannot take effect before it is invoked"
            );
        }
        // The value of change i lasts from its event until the event of change i + 1.
        let behind = |event: u32| changes.partition_point(|(_, at)| *at < event);
        for item in (0..register.items.len()).filter(|&item| !changed[item]) {
            let last = |number: usize| number == 0 || changes[number - 1].1 <= returned[item];
            let mut numbers =
                (behind(invoked[item])..=changes.len()).take_while(|&number| last(number));
            let (number, before_next) = match register.acts[item] {
                Act::Saw(value) => (numbers.find(|&number| values[number] == value), false),
                Act::SawOther(value) => (numbers.find(|&number| values[number] != value), false),
                Act::Wrote(_) if returned[item] != u32::MAX => {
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
        order.into_iter().filter_map(|(.., item)| register.items[item as usize].place).collect()
    }
}
