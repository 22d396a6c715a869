//! Collects violations of trace rules. Of similar ones, the earliest is kept and all are counted.

use super::context::QuorumEventRef;
use super::{CONVERGENCE, SafetyOrLiveness, TraceViolation, format_violation_count};

/// Maximum number of violation groups kept per rule. Violations form one group if they rest on the
/// same assumptions, such as that a node's trace is complete.
const GROUPS_PER_RULE_MAX: usize = 8;

/// The violations of one rule under the same assumptions.
#[derive(Debug, Clone)]
pub(super) struct ViolationGroup<R, A, T> {
    pub(super) rule: R,
    pub(super) assumptions: A,
    pub(super) earliest: T,
    at_ns: u64,
    pub(super) n_total: u64,
}

/// Collects violations, grouped by their rule `R` and their assumptions `A`. Each group keeps the
/// details `T` of its earliest violation. Groups are in order of discovery.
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
    /// Counts a violation of `rule`. Calls `describe` for its details only if it is the earliest so
    /// far with this rule and these assumptions.
    pub(super) fn record(
        &mut self,
        rule: R,
        assumptions: A,
        at_ns: u64,
        describe: impl FnOnce() -> T,
    ) {
        let mut of_rule = self.groups.iter_mut().filter(|group| group.rule == rule);
        if let Some(group) = of_rule.find(|group| group.assumptions == assumptions) {
            group.n_total += 1;
            if at_ns < group.at_ns {
                (group.earliest, group.at_ns) = (describe(), at_ns);
            }
        } else if self.groups.iter().filter(|group| group.rule == rule).count()
            < GROUPS_PER_RULE_MAX
        {
            let earliest = describe();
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
        evidence.extend(format_violation_count(group.n_total));
        Some(TraceViolation {
            rule,
            promise: if rule == CONVERGENCE {
                SafetyOrLiveness::Liveness
            } else {
                SafetyOrLiveness::Safety
            },
            message,
            evidence,
            neighbourhood: None,
        })
    }
}
