//! Controls how strictly dominance compares the indeterminate operations that configurations have
//! used.

/// Selects which usage counts the dominance test compares. Comparing more keeps more
/// configurations; comparing all of them loses no necessary one.
#[derive(Debug, Clone)]
pub(super) struct UsageComparison {
    /// Disjoint, sorted, inclusive event ranges in which total usage is compared.
    total_ranges: Vec<(u32, u32)>,
    /// For each class, whether its usage count is always compared.
    pub(super) classes: Vec<bool>,
}

/// Totals are first compared within this many events of a failure. Each retry grows the range
/// backwards by `EVENTS_FACTOR`.
const EVENTS_MIN: u32 = 256;
const EVENTS_FACTOR: u32 = 4;

impl UsageComparison {
    pub(super) fn new(n_classes: usize) -> UsageComparison {
        UsageComparison { total_ranges: Vec::new(), classes: vec![false; n_classes] }
    }

    pub(super) fn compares_totals_at(&self, event: u32) -> bool {
        let next = self.total_ranges.partition_point(|&(_, to)| to < event);
        self.total_ranges.get(next).is_some_and(|&(from, _)| from <= event)
    }

    /// Makes the comparison stricter after a sweep failed at `event` because a class ran out.
    /// Compares totals around `event`, or further back if they were already compared there. Once
    /// the range reaches the start, compares the classes that ran out last. `blocked` holds the
    /// event at which each class last ran out, or 0.
    pub(super) fn refine(&mut self, event: u32, blocked: &[u32]) {
        let covering =
            self.total_ranges.iter().copied().find(|&(from, to)| from <= event && event <= to);
        let (from, to) = match covering {
            Some((0, _)) => {
                let last = blocked.iter().max().copied().unwrap_or(0);
                let exhausted =
                    self.classes.iter_mut().zip(blocked).filter(|(_, blocked)| **blocked == last);
                exhausted.for_each(|(compared, _)| *compared = true);
                return;
            }
            Some((from, to)) => (from.saturating_sub((EVENTS_FACTOR - 1) * (to - from)), to),
            None => (event.saturating_sub(EVENTS_MIN), event.saturating_add(EVENTS_MIN)),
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
    use super::UsageComparison;

    #[test]
    fn refines_around_the_failure_then_further_back_then_by_class() {
        let mut compared = UsageComparison::new(2);
        assert!(!compared.compares_totals_at(1_000));
        compared.refine(1_000, &[7, 9]);
        let at = |compared: &UsageComparison| {
            [0, 100, 744, 1_256, 1_257].map(|event| compared.compares_totals_at(event))
        };
        assert_eq!(at(&compared), [false, false, true, true, false]);
        compared.refine(1_000, &[7, 9]);
        assert_eq!(at(&compared), [true, true, true, true, false]);
        assert_eq!(compared.classes, [false, false]);
        compared.refine(1_000, &[7, 9]);
        assert_eq!(compared.classes, [false, true]);
    }

    #[test]
    fn overlapping_ranges_are_merged() {
        let mut compared = UsageComparison::new(0);
        compared.refine(1_000, &[]);
        compared.refine(5_000, &[]);
        compared.refine(1_400, &[]);
        assert_eq!(compared.total_ranges, [(744, 1_656), (4_744, 5_256)]);
    }
}
