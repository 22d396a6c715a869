//! Counts in how many runs of a job each assertion was reached, satisfied and violated.

use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::check::assertions::{AssertionOutcome, quote_message};
use squall_checker::history::driver_events::AssertionKind;

use crate::support::console::formatting::{escape_text, plural};

/// Maximum number of assertions that a summary lists. Its JSON has all.
const LISTED_MAX: usize = 200;

/// The number of runs with each outcome of one assertion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct AssertionCounts {
    pub(crate) message: String,
    pub(crate) kind: AssertionKind,
    /// Whether a catalog listed the assertion.
    declared: bool,
    pub(crate) hit: u64,
    pub(crate) satisfied: u64,
    pub(crate) failed: u64,
}

impl AssertionCounts {
    /// Adds up the `outcomes` of several runs. Failed assertions come first, then those that were
    /// never reached or never true.
    pub(crate) fn from_outcomes<'a>(
        outcomes: impl IntoIterator<Item = &'a AssertionOutcome>,
    ) -> Vec<AssertionCounts> {
        let mut all = BTreeMap::new();
        for outcome in outcomes {
            let (message, kind) = (&outcome.message, outcome.kind);
            let counts = all.entry((message, kind)).or_insert_with(|| {
                let message = message.clone();
                AssertionCounts { message, kind, declared: false, hit: 0, satisfied: 0, failed: 0 }
            });
            counts.declared |= outcome.declared;
            counts.hit += u64::from(outcome.hit);
            counts.satisfied += u64::from(outcome.satisfied);
            counts.failed += u64::from(outcome.failed);
        }
        let mut all: Vec<AssertionCounts> = all.into_values().collect();
        all.sort_by_key(|it| (it.failed == 0, it.satisfied > 0));
        all
    }

    fn describe(&self) -> String {
        let hit = format!("hit in {}", plural(self.hit, "run"));
        let outcome = match (self.hit, self.kind) {
            (0, _) => "never reached".into(),
            _ if self.failed > 0 => format!("{hit}, failed in {}", self.failed),
            (_, AssertionKind::Sometimes) if self.satisfied == 0 => format!("{hit}, never true"),
            (_, AssertionKind::Sometimes) => format!("{hit}, true in {}", self.satisfied),
            _ => hit,
        };
        format!("{} {}: {outcome}", self.kind, escape_text(&quote_message(&self.message)))
    }

    /// Returns a heading and one line for each of `all`, or `None` if there are no assertions.
    pub(crate) fn summarize(all: &[AssertionCounts]) -> Option<(String, Vec<String>)> {
        let mut heading = plural(all.len() as u64, "assertion");
        if all.iter().any(|it| !it.declared) {
            heading += "; this list is incomplete, because at least one program has no catalog, so \
                 its assertions are known only if they were reached";
        }
        let mut lines: Vec<String> = all.iter().take(LISTED_MAX).map(Self::describe).collect();
        lines.extend((all.len() > LISTED_MAX).then(|| format!("{} more", all.len() - LISTED_MAX)));
        (!all.is_empty()).then_some((heading, lines))
    }
}
