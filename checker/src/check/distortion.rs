//! Withdraws the violations that Squall itself may have caused, because this machine did not let it
//! imitate a disk or a network faithfully.

use super::doubt::{Doubt, Recheck};
use crate::escape::printable;
use crate::finding::{Rule, RuleFinding};
use crate::history::History;
use crate::history::mark::HarnessEvent;
use crate::note::{Excuse, Note};
use crate::seconds::seconds;
use crate::verdict::Verdict;

const REASON_CHARS_MAX: usize = 500;

#[derive(Debug)]
pub(super) struct RunDistortion {
    pub(super) since_ns: u64,
    pub(super) reason: String,
}

impl RunDistortion {
    pub(super) fn earliest_in(history: &History) -> Option<RunDistortion> {
        let distortions = history.events().filter_map(|(_, event)| match event {
            HarnessEvent::Distortion { since_ns, reason } => {
                Some(RunDistortion { since_ns: *since_ns, reason: reason.clone() })
            }
            _ => None,
        });
        distortions.chain(super::without_sandbox::distortions(history)).min_by_key(|it| it.since_ns)
    }

    fn undistorted_prefix(&self, history: &History) -> History {
        let mut prefix = history.clone();
        prefix.marks.retain(|mark| mark.event.time < self.since_ns);
        prefix.feeds = Default::default();
        for operation in &mut prefix.operations {
            if operation.returned_ns >= self.since_ns {
                *operation = operation.with_unknown_outcome();
            }
        }
        let last = prefix.operations.iter().rposition(|it| it.invoked_ns < self.since_ns);
        prefix.operations.truncate(last.map_or(0, |index| index + 1));
        prefix
    }
}

impl Doubt for RunDistortion {
    fn weaken(&self, history: &History) -> impl Iterator<Item = History> {
        std::iter::once(self.undistorted_prefix(history))
    }

    fn explain(&self, withdrawn: &[&RuleFinding], _: &History, _: Recheck<'_>) -> RuleFinding {
        let reason = printable(&self.reason, REASON_CHARS_MAX);
        RuleFinding::unknown(
            Rule::Distortion,
            format!("Squall may have caused what it found: {reason}"),
        )
        .with_evidence(withdrawn.iter().map(|it| format!("found: {}", it.message)))
    }

    fn revise_notes(&self, notes: &mut Vec<Note>, verdict: Verdict) {
        if verdict == Verdict::Invalid {
            let observation = format!("there may be more damage after {}", seconds(self.since_ns));
            let reason = printable(&self.reason, REASON_CHARS_MAX);
            notes.push(Note::excused(observation, Excuse::Distorted(reason)));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::check::{NodeTraceAvailability, check_history};
    use crate::verdict::Verdict;

    #[test]
    fn a_violation_counts_only_if_it_was_complete_before_the_distortion() {
        for (read, since_ns, verdict) in [
            (json!(null), 0, Verdict::Unknown),
            (json!(null), 25, Verdict::Unknown),
            (json!(null), 40, Verdict::Unknown),
            (json!(null), 41, Verdict::Invalid),
            (json!(1), 0, Verdict::Valid),
        ] {
            let distortion = json!({"since_ns": since_ns, "reason": "why"});
            let events = [
                json!({"time": 10, "process": 0, "type": "invoke", "f": "write", "value": 1}),
                json!({"time": 20, "process": 0, "type": "ok", "f": "write", "value": 1}),
                json!({"time": 30, "process": 0, "type": "invoke", "f": "read"}),
                json!({"time": 40, "process": 0, "type": "ok", "f": "read", "value": read}),
                json!({"time": 50, "process": "harness", "type": "info", "f": "distortion", "value": distortion}),
            ];
            let text = events.map(|event| format!("{event}\n")).concat();
            let history = crate::history::History::read(text.as_bytes()).unwrap();
            let result = check_history(&history, NodeTraceAvailability::Missing);
            assert_eq!(result.verdict, verdict, "{text}");
            assert_eq!(result.witness.is_some(), verdict == Verdict::Invalid);
        }
    }
}
