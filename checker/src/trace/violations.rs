//! Collects the violations of one quorum rule. The earliest is described, and the rest are counted.

use super::context::QuorumEventRef;
use super::{CONVERGENCE, PropertyKind, TraceViolation, repeat_count_line};

/// A violation's message and evidence lines.
type QuorumViolationText = (String, Vec<String>);

/// Collector for the violations of one quorum rule.
#[derive(Default)]
pub(super) struct QuorumViolations<'a> {
    first: Option<EarliestViolation<'a>>,
    n_total: u64,
}

struct EarliestViolation<'a> {
    mono_ns: u64,
    describe: Box<dyn FnOnce() -> QuorumViolationText + 'a>,
}

impl<'a> QuorumViolations<'a> {
    /// Records a violation that the event `at` proves. `describe` may be slow: it runs at the end,
    /// and only for the earliest violation.
    pub(super) fn add(
        &mut self,
        at: QuorumEventRef<'_>,
        describe: impl FnOnce() -> QuorumViolationText + 'a,
    ) {
        self.n_total += 1;
        let mono_ns = at.event.mono_ns;
        if self.first.as_ref().is_none_or(|first| mono_ns < first.mono_ns) {
            let describe = Box::new(describe);
            self.first = Some(EarliestViolation { mono_ns, describe });
        }
    }

    /// Returns the earliest violation, reported under `rule`, or `None` if the rule held.
    pub(super) fn into_violation(self, rule: &'static str) -> Option<TraceViolation> {
        let (message, mut evidence) = (self.first?.describe)();
        evidence.extend(repeat_count_line(self.n_total));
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
