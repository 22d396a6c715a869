//! Finds the rounds behind a violation.

use serde::Serialize;
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::rounds::RoundRecord;
use squall_checker::seconds::seconds;

use super::fault::{FaultAttribution, ViolationSite};
use crate::report::result_summary::SummaryLine;

/// The most rounds that a short summary lists.
const ROUNDS_SHOWN_MAX: usize = 6;

/// The rounds before the first write involved that a short summary prefers to later ones.
const EARLIER_ROUNDS_SHOWN: usize = 2;

const LINE_CHARS_MAX: usize = 300;

/// The rounds of the suspected bout that had begun when the violation showed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub(in crate::report) struct SuspectRounds {
    rounds: Vec<RoundRecord>,
    /// The index of the first round that a short summary lists.
    #[serde(skip)]
    first_shown: usize,
}

impl SuspectRounds {
    pub(super) fn find(
        history: &History,
        cause: &FaultAttribution,
        site: Option<&ViolationSite<'_>>,
    ) -> SuspectRounds {
        let Some(bout) = cause.suspects().find(|it| it.kind == "rounds") else {
            return SuspectRounds::default();
        };
        let (written_ns, found_ns) = site.map_or((0, u64::MAX), |it| (it.written_ns, it.found_ns));
        let mut rounds = Vec::from_iter(recorded_rounds(history).cloned());
        rounds.retain(|round| round.fault == bout.id && round.began_ns <= found_ns);
        let n_earlier = rounds.partition_point(|round| round.began_ns <= written_ns);
        let first_wanted = n_earlier.saturating_sub(1 + EARLIER_ROUNDS_SHOWN);
        let first_shown = first_wanted.min(rounds.len().saturating_sub(ROUNDS_SHOWN_MAX));
        SuspectRounds { rounds, first_shown }
    }

    pub(in crate::report) fn is_empty(&self) -> bool {
        self.rounds.is_empty()
    }

    pub(in crate::report) fn contains(&self, round: &RoundRecord) -> bool {
        self.rounds.contains(round)
    }

    /// Returns a heading and a line for each round. Only the long form of a summary has all of them.
    pub(in crate::report) fn summary_lines(&self) -> Vec<SummaryLine> {
        let Some(first) = self.rounds.first() else { return Vec::new() };
        let shown = self.first_shown..self.first_shown + ROUNDS_SHOWN_MAX;
        let (began, n_rounds) = (seconds(first.began_ns), self.rounds.len());
        let heading = format!("the rounds from {began}, {n_rounds} in all until the violation:");
        let mut lines = vec![SummaryLine::evidence(heading)];
        for (index, round) in self.rounds.iter().enumerate() {
            let text = format!("round {} at {}: {round}", round.number, seconds(round.began_ns));
            let mut line = SummaryLine::evidence(printable(&text, LINE_CHARS_MAX)).nested();
            line.is_detail = !shown.contains(&index);
            lines.push(line);
        }
        lines
    }
}

pub(in crate::report) fn recorded_rounds(history: &History) -> impl Iterator<Item = &RoundRecord> {
    history.events().filter_map(|(_, event)| match event {
        HarnessEvent::Round(round) => Some(round),
        _ => None,
    })
}
