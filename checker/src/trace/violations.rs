//! Collects violations of trace rules. Of similar ones, the earliest is kept and all are counted.

use super::context::QuorumEventRef;
use super::{CONVERGENCE, PropertyKind, TraceViolation, repeat_count_line};

/// Maximum number of violations kept per rule, each with different assumptions.
const KEPT_MAX: usize = 8;

/// The violations of one rule under the same assumptions.
#[derive(Debug, Clone)]
pub(super) struct ViolationGroup<R, A, T> {
    pub(super) rule: R,
    pub(super) assumptions: A,
    pub(super) earliest: T,
    at_ns: u64,
    pub(super) n_total: u64,
}

/// Collector for violations, with the groups in the order in which they were found.
#[derive(Debug, Clone)]
pub(super) struct ViolationCollector<R, A, T> {
    pub(super) groups: Vec<ViolationGroup<R, A, T>>,
}

impl<R, A, T> Default for ViolationCollector<R, A, T> {
    fn default() -> Self {
        ViolationCollector { groups: Vec::new() }
    }
}

impl<R: PartialEq, A: PartialEq, T> ViolationCollector<R, A, T> {
    /// Counts a violation. `make` runs only if it is earlier than all others of its group.
    pub(super) fn record(&mut self, rule: R, assumptions: A, at_ns: u64, make: impl FnOnce() -> T) {
        let mut of_rule = self.groups.iter_mut().filter(|group| group.rule == rule);
        if let Some(group) = of_rule.find(|group| group.assumptions == assumptions) {
            group.n_total += 1;
            if at_ns < group.at_ns {
                (group.earliest, group.at_ns) = (make(), at_ns);
            }
        } else if self.groups.iter().filter(|group| group.rule == rule).count() < KEPT_MAX {
            let earliest = make();
            self.groups.push(ViolationGroup { rule, assumptions, earliest, at_ns, n_total: 1 });
        }
    }
}

/// A violation's message and evidence lines.
type QuorumViolationText = (String, Vec<String>);

/// Collector for the violations of one quorum rule.
pub(super) type QuorumViolations<'a> =
    ViolationCollector<(), (), Box<dyn FnOnce() -> QuorumViolationText + 'a>>;

impl<'a> QuorumViolations<'a> {
    /// Records a violation that the event `at` proves. `describe` may be slow: it runs at the end,
    /// and only for the earliest violation.
    pub(super) fn add(
        &mut self,
        at: QuorumEventRef<'_>,
        describe: impl FnOnce() -> QuorumViolationText + 'a,
    ) {
        self.record((), (), at.event.mono_ns, || Box::new(describe));
    }

    /// Returns the earliest violation, reported under `rule`, or `None` if the rule held.
    pub(super) fn into_violation(mut self, rule: &'static str) -> Option<TraceViolation> {
        let group = self.groups.pop()?;
        let (message, mut evidence) = (group.earliest)();
        evidence.extend(repeat_count_line(group.n_total));
        Some(TraceViolation {
            rule,
            promise: if rule == CONVERGENCE {
                PropertyKind::Liveness
            } else {
                PropertyKind::Safety
            },
            message,
            evidence,
            neighbourhood: None,
        })
    }
}
