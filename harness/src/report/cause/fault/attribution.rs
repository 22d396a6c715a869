//! The faults that a report names for a violation, and the words for them.

use std::collections::BTreeSet;

use serde::Serialize;
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::timeline::InjectionRecord;
use squall_checker::seconds::seconds;

use super::start_ns;
use crate::report::cause::HistoryDamage;
use crate::report::cause::takeovers::LeaderTakeover;
use crate::report::stats_text::describe_fault_target;

/// Maximum length of a fault's kind or target, in characters.
const NAME_CHARS_MAX: usize = 200;

/// A fault that may have caused a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(in crate::report) struct SuspectFault {
    /// The fault's number in the plan.
    pub(in crate::report) id: u64,
    pub(in crate::report::cause) kind: String,
    target: String,
    from_ns: u64,
    /// When it was requested, from which on it may have had an effect.
    #[serde(skip)]
    asked_ns: u64,
    /// When the heal was requested. As everywhere in a report, the fault is active until then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::report::cause) to_ns: Option<u64>,
}

/// The faults that may have caused a violation, and the leader change that belongs to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(in crate::report) struct FaultAttribution {
    /// The fault that the evidence singles out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::report) likely_fault: Option<SuspectFault>,
    /// The fault that kept the lost writes from the node that the likely fault then promoted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) held_back_by: Option<SuspectFault>,
    /// Otherwise the faults that fit, best first. Empty if the violation began before any fault.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(in crate::report) candidate_faults: Vec<SuspectFault>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) leader_change: Option<LeaderTakeover>,
    /// Whether the likely fault is a change of version that no other fault has followed.
    #[serde(skip)]
    pub(super) is_version_change: bool,
}

/// A change of the members takes effect long before it is confirmed, and so does its reversal.
fn is_gradual(fault_kind: &str) -> bool {
    matches!(fault_kind, "membership" | "shrink" | "grow" | "replace")
}

impl SuspectFault {
    pub(super) fn new(fault: &InjectionRecord) -> SuspectFault {
        SuspectFault {
            id: fault.id,
            kind: fault.kind.clone(),
            target: describe_fault_target(
                &fault.kind,
                fault.asked.as_ref(),
                fault.resolved.as_ref(),
            ),
            from_ns: start_ns(fault).1,
            asked_ns: start_ns(fault).0,
            to_ns: if is_gradual(&fault.kind) {
                fault.healed_ns
            } else {
                fault.heal_asked_ns.or(fault.healed_ns)
            },
        }
    }

    pub(in crate::report::cause) fn is_active_at(&self, time_ns: u64) -> bool {
        (self.asked_ns..=self.to_ns.unwrap_or(u64::MAX)).contains(&time_ns)
    }

    /// Names the fault with its target and time, such as `kill (n1) from 1.700 s to 2.000 s`.
    fn describe(&self) -> String {
        let target = match self.target.as_str() {
            "?" => String::new(),
            target => format!(" ({})", printable(target, NAME_CHARS_MAX)),
        };
        let until = self.to_ns.map(|to_ns| format!(" to {}", seconds(to_ns))).unwrap_or_default();
        let kind = printable(&self.kind, NAME_CHARS_MAX);
        let from_ns = if is_gradual(&self.kind) { self.asked_ns } else { self.from_ns };
        format!("{kind}{target} from {}{until}", seconds(from_ns))
    }
}

impl FaultAttribution {
    pub(in crate::report::cause) fn has_later_failover_than(
        &self,
        earlier: &FaultAttribution,
    ) -> bool {
        let both = self.leader_change.as_ref().zip(earlier.leader_change.as_ref());
        both.is_some_and(|(own, other)| own.time_ns > other.time_ns)
    }

    pub(in crate::report::cause) fn has_same_failover(&self, other: &FaultAttribution) -> bool {
        let is_named = self.likely_fault.iter().any(|own| other.suspects().any(|it| it == own));
        is_named && self.leader_change == other.leader_change
    }

    pub(in crate::report::cause) fn has_same_suspects(&self, later: &FaultAttribution) -> bool {
        let ids = |it: &FaultAttribution| BTreeSet::from_iter(it.suspects().map(|fault| fault.id));
        ids(self) == ids(later) && !later.has_later_failover_than(self)
    }

    /// Returns the faults that are named, best first.
    pub(in crate::report) fn suspects(&self) -> impl Iterator<Item = &SuspectFault> {
        self.likely_fault.iter().chain(&self.held_back_by).chain(&self.candidate_faults)
    }

    /// Returns whether all faults that are named had begun by `time_ns`.
    pub(in crate::report::cause) fn began_by(&self, time_ns: u64) -> bool {
        self.suspects().all(|fault| fault.asked_ns <= time_ns)
    }

    /// Returns whether no fault had begun when the damage showed.
    pub(in crate::report::cause) fn precedes_faults(&self) -> bool {
        self.suspects().next().is_none()
    }

    /// Makes the likely fault a mere candidate if the damage may have been done before it, at `onset_ns`.
    pub(in crate::report::cause) fn doubt_fault_after(&mut self, onset_ns: u64) {
        if let Some(fault) = self.likely_fault.take_if(|it| it.asked_ns > onset_ns) {
            *self = FaultAttribution { candidate_faults: vec![fault], ..Default::default() };
        }
    }

    /// Returns whether only the timing points to the fault. A single event, such as a crash, can
    /// fall into a fault by chance.
    pub(in crate::report::cause) fn rests_on_timing(&self, damage: &HistoryDamage) -> bool {
        damage.lead().is_none() && !self.is_version_change
    }

    /// Returns whether faults may be to blame, but none is singled out.
    pub(in crate::report::cause) fn is_open(&self) -> bool {
        !self.candidate_faults.is_empty()
    }

    pub(in crate::report::cause) fn describe(&self) -> String {
        let has_two = self.held_back_by.is_some() && self.leader_change.is_some();
        if let Some(cause) =
            self.describe_as(if has_two { "likely causes" } else { "likely cause" })
        {
            return cause;
        }
        let faults = Vec::from_iter(self.suspects().map(SuspectFault::describe));
        let text = match &faults[..] {
            [] => "it began before any fault".to_owned(),
            [only] => format!("no fault fits well; the only candidate: {only}"),
            _ => format!("the evidence singles out no fault; candidates: {}", faults.join(", ")),
        };
        text + &self.describe_leader_change()
    }

    /// Names the likely fault after `label`. Returns `None` if there is none.
    pub(in crate::report::cause) fn describe_as(&self, label: &str) -> Option<String> {
        self.likely_fault.as_ref()?;
        let faults = Vec::from_iter(self.suspects().map(SuspectFault::describe));
        let cause = match (&faults[..], &self.leader_change, &self.held_back_by) {
            ([deposer, holder], Some(change), Some(_)) => {
                let to = printable(&change.to, NAME_CHARS_MAX);
                format!("{holder} held {to} back, and {deposer} promoted it")
            }
            _ => faults.join(", "),
        };
        Some(format!("{label}: {cause}{}", self.describe_leader_change()))
    }

    fn describe_leader_change(&self) -> String {
        self.leader_change.as_ref().map(|it| format!("; {}", it.describe())).unwrap_or_default()
    }
}

/// Quotes the last nemesis event before `line` in another tool's history, whose meaning Squall does
/// not know.
pub(in crate::report::cause) fn describe_foreign_nemesis_event(
    history: &History,
    line: u64,
) -> Option<String> {
    let mark = history.marks.iter().rev().find(|mark| mark.is_of_nemesis() && mark.line < line)?;
    let f = printable(&mark.event.f, NAME_CHARS_MAX);
    Some(format!("last nemesis event before it: {f}, on line {}", mark.line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_membership_change_lasts_from_its_request_until_its_reversal_is_confirmed() {
        for (kind, period) in [("membership", "1.000 s to 4.000 s"), ("kill", "2.000 s to 3.000 s")]
        {
            let stages = (1..).zip(["asked", "applied", "heal-asked", "healed"]);
            let lines = String::from_iter(stages.map(|(second, stage): (u64, _)| {
                let event = serde_json::json!({
                    "index": second - 1, "time": second * 1_000_000_000, "type": "info",
                    "process": "nemesis", "f": kind, "value": { "id": 0, "stage": stage },
                });
                format!("{event}\n")
            }));
            let timeline = History::read(lines.as_bytes()).unwrap().timeline().clone();
            let text = SuspectFault::new(&timeline.injections[0]).describe();
            assert!(text.ends_with(period), "{text}");
        }
    }
}
