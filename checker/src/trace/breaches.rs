//! Collects the violations of one quorum rule. The earliest is described, and the rest are counted.

use super::scene::Sight;
use super::{CONVERGENCE, Promise, Violation, repeat_count_line};

/// A violation's message and evidence lines.
type Told = (String, Vec<String>);

/// Collector for the violations of one quorum rule.
#[derive(Default)]
pub(super) struct Breaches<'a> {
    first: Option<First<'a>>,
    n_all: u64,
}

struct First<'a> {
    mono_ns: u64,
    tell: Box<dyn FnOnce() -> Told + 'a>,
}

impl<'a> Breaches<'a> {
    /// Records a violation that the event `at` proves. `describe` may be slow: it runs at the end,
    /// and only for the earliest violation.
    pub(super) fn add(&mut self, at: Sight<'_>, tell: impl FnOnce() -> Told + 'a) {
        self.n_all += 1;
        let mono_ns = at.event.mono_ns;
        if self.first.as_ref().is_none_or(|first| mono_ns < first.mono_ns) {
            let tell = Box::new(tell);
            self.first = Some(First { mono_ns, tell });
        }
    }

    /// Returns the earliest violation, reported under `rule`, or `None` if the rule held.
    pub(super) fn violation(self, rule: &'static str) -> Option<Violation> {
        let (message, mut evidence) = (self.first?.tell)();
        evidence.extend(repeat_count_line(self.n_all));
        Some(Violation {
            rule,
            promise: if rule == CONVERGENCE { Promise::Liveness } else { Promise::Safety },
            message,
            evidence,
            neighbourhood: None,
        })
    }
}
