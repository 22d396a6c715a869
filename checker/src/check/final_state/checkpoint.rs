//! Audits a checkpoint in the middle of a run, for the durability that the store promised.
//!
//! Later writes could hide a loss, and a rollback could undo it. A run therefore sends no more writes
//! after a checkpoint with [`lost_keys`], and that checkpoint becomes its final state.

use std::collections::BTreeSet;
use std::iter::once;

use super::commits::LostUpdates;
use super::{FinalStateDuty, WorkloadAudit, audited_workloads, disclaims_durability};
use crate::check::DroppedKeys;
use crate::history::event::HistoryEvent;
use crate::history::mark::{EndReason, HarnessEvent, RunPhase};
use crate::history::{History, NonClientEvent};
use crate::invariants;

/// Makes the `history` of an unfinished run end as if the reads since `began_ns` were its final reads.
pub fn end_at_checkpoint(history: &mut History, began_ns: u64) {
    let is_phase_or_end = |mark: &&NonClientEvent| {
        matches!(mark.harness_event(), Some(HarnessEvent::Phase { .. } | HarnessEvent::End { .. }))
    };
    let Some(last) = history.marks.iter().rfind(is_phase_or_end).cloned() else { return };
    let events = [
        HarnessEvent::Phase { name: RunPhase::Final, reads_since_ns: Some(began_ns) },
        HarnessEvent::End { reason: EndReason::Complete, detail: None },
    ];
    for event in &events {
        let event = HistoryEvent::from_harness(last.event.index, last.event.time, event);
        history.marks.push(NonClientEvent::new(last.line, event));
    }
}

/// Returns the keys for which the last reads of all nodes lack a write that the store promised to keep.
/// `with_current` adds those whose reads must be up to date, and which are invalid already.
pub fn lost_keys(history: &History, with_current: bool) -> BTreeSet<String> {
    let mut lost = BTreeSet::new();
    if DroppedKeys::from_history(history).is_some() {
        return lost;
    }
    for (_, own, duty) in audited_workloads(history, None, with_current) {
        match duty {
            FinalStateDuty::Agreement => {}
            FinalStateDuty::Commits(_) if disclaims_durability(history) => {}
            FinalStateDuty::Commits(level) => {
                lost.extend(WorkloadAudit::new(&own).lost_keys(LostUpdates::at_level(level)));
            }
            FinalStateDuty::RegisterWrites | FinalStateDuty::Current { is_set: false } => {
                lost.extend(invariants::lost_keys(&own).into_iter().map(str::to_owned));
            }
            FinalStateDuty::SetElements | FinalStateDuty::Current { is_set: true } => {
                lost.extend(WorkloadAudit::new(&own).lost_keys(LostUpdates::Count));
            }
        }
    }
    lost
}

impl WorkloadAudit<'_> {
    fn lost_keys(&self, lost_updates: LostUpdates) -> Vec<String> {
        match &self.ledger {
            Some(_) if self.find_losses(0, lost_updates).is_empty() => Vec::new(),
            Some(ledger) => ledger.accounts().map(str::to_owned).collect(),
            None => {
                let lost = self
                    .keys
                    .iter()
                    .filter(|key| !self.writes.find_losses(once(*key), lost_updates).is_empty());
                lost.map(|key| key.name.clone()).collect()
            }
        }
    }
}
