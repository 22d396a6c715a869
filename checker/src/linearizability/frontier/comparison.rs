//! Controls how strictly dominance compares the indeterminate operations that configurations have
//! used.

/// Controls how strictly the dominance test compares the numbers of indeterminate operations that
/// two configurations have used. A looser test prunes more, but may drop a configuration that is
/// needed later. The strictest test never does.
#[derive(Debug, Clone)]
pub(super) struct DominanceStrictness {
    /// Ranges of event numbers in which dominance compares the total number of indeterminate
    /// operations used. They are inclusive, sorted and disjoint.
    total_ranges: Vec<(u32, u32)>,
    /// For each class of indeterminate operations, whether dominance compares how many of them were
    /// used.
    pub(super) classes: Vec<bool>,
    /// Whether an operation of the other classes may take effect any number of times. A sweep then
    /// allows too much, so only its failure means anything.
    pub(super) is_relaxed: bool,
}

/// Initial radius, in events, of the range around a failure in which a retry prunes fewer
/// configurations. Each further retry makes the range `EVENTS_FACTOR` times as long, by extending
/// it backwards.
const RANGE_RADIUS_EVENTS: u32 = 256;
const EVENTS_FACTOR: u32 = 4;

impl DominanceStrictness {
    pub(super) fn new(n_classes: usize) -> DominanceStrictness {
        DominanceStrictness {
            total_ranges: Vec::new(),
            classes: vec![false; n_classes],
            is_relaxed: false,
        }
    }

    /// Returns the strictness of a sweep that counts only the operations of these classes.
    pub(super) fn from_counted_classes(classes: Vec<bool>) -> DominanceStrictness {
        DominanceStrictness { total_ranges: Vec::new(), classes, is_relaxed: true }
    }

    /// Returns whether, at `event`, configurations are compared by the total number of
    /// indeterminate operations that they have used.
    pub(super) fn compares_totals_at_event(&self, event: u32) -> bool {
        let next = self.total_ranges.partition_point(|&(_, to)| to < event);
        self.total_ranges.get(next).is_some_and(|&(from, _)| from <= event)
    }

    /// Makes the next sweep prune fewer configurations. Call this after a sweep failed at `event`
    /// and had run out of indeterminate operations. Each call moves one step down this list:
    ///
    /// 1. Near `event`, compare configurations by how many indeterminate operations they have used.
    /// 2. Do so over a longer range before `event`, until the range reaches the first event.
    /// 3. Compare separate counts for the classes (such as "write 3") that ran out last.
    ///
    /// `exhausted_at` holds the event at which each class last ran out, or 0 if it never did.
    pub(super) fn tighten_after_failure(&mut self, event: u32, exhausted_at: &[u32]) {
        let covering =
            self.total_ranges.iter().copied().find(|&(from, to)| from <= event && event <= to);
        let (from, to) = match covering {
            Some((0, _)) => {
                let last = exhausted_at.iter().max().copied().unwrap_or(0);
                let exhausted = self
                    .classes
                    .iter_mut()
                    .zip(exhausted_at)
                    .filter(|(_, exhausted_at)| **exhausted_at == last);
                exhausted.for_each(|(compared, _)| *compared = true);
                return;
            }
            Some((from, to)) => (from.saturating_sub((EVENTS_FACTOR - 1) * (to - from)), to),
            None => (
                event.saturating_sub(RANGE_RADIUS_EVENTS),
                event.saturating_add(RANGE_RADIUS_EVENTS),
            ),
        };
        let touches = |&(other_from, other_to): &(u32, u32)| other_from <= to && from <= other_to;
        let (touching, mut apart): (Vec<_>, Vec<_>) =
            self.total_ranges.iter().copied().partition(touches);
        apart.push(
            touching
                .into_iter()
                .fold((from, to), |one, other| (one.0.min(other.0), one.1.max(other.1))),
        );
        apart.sort_unstable();
        self.total_ranges = apart;
    }
}

#[cfg(test)]
mod tests {
    use super::DominanceStrictness;

    #[test]
    fn refines_around_the_failure_then_further_back_then_by_class() {
        let mut compared = DominanceStrictness::new(2);
        assert!(!compared.compares_totals_at_event(1_000));
        compared.tighten_after_failure(1_000, &[7, 9]);
        let at = |compared: &DominanceStrictness| {
            [0, 100, 744, 1_256, 1_257].map(|event| compared.compares_totals_at_event(event))
        };
        assert_eq!(at(&compared), [false, false, true, true, false]);
        compared.tighten_after_failure(1_000, &[7, 9]);
        assert_eq!(at(&compared), [true, true, true, true, false]);
        assert_eq!(compared.classes, [false, false]);
        compared.tighten_after_failure(1_000, &[7, 9]);
        assert_eq!(compared.classes, [false, true]);
    }

    #[test]
    fn overlapping_ranges_are_merged() {
        let mut compared = DominanceStrictness::new(0);
        compared.tighten_after_failure(1_000, &[]);
        compared.tighten_after_failure(5_000, &[]);
        compared.tighten_after_failure(1_400, &[]);
        assert_eq!(compared.total_ranges, [(744, 1_656), (4_744, 5_256)]);
    }
}
