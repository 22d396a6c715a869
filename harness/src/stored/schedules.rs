//! Reads the faults of earlier plans, and recovers the schedule of a history whose header has none.

use squall_checker::check::upgrade::UpgradeRecord;
use squall_checker::history::History;
use squall_checker::history::timeline::Timeline;
use squall_nemeses::FaultReceipt;

use crate::plan::replay::{NS_PER_MS, recorded_episode_steps};
use crate::plan::scope::recorded_scopes;
use crate::plan::{FaultInjection, RunPlan};
use crate::support::codec;

impl RunPlan {
    /// Returns whether an empty `requested` means that no fault must take effect, as it did up to
    /// 0.2.3.
    pub(crate) fn may_request_no_kinds(&self) -> bool {
        ["0.1.", "0.2."].iter().any(|release| self.version.starts_with(release))
    }

    /// Fills the schedule for a history that lacks it, as those up to 0.2.2 do. Returns the names of the
    /// faults that cannot be read.
    pub(crate) fn infer_schedule(&mut self, history: &History, timeline: &Timeline) -> Vec<String> {
        let restart_ns = timeline.last_restart_ns();
        let mut scopes = recorded_scopes(history);
        let mut unread = Vec::new();
        let steps = recorded_episode_steps(history);
        if steps.is_none() {
            unread.push("a step of an episode".to_owned());
        }
        let steps = steps.unwrap_or_default();
        // The plan's stages repeat the faults that belong to them.
        let upgrade = UpgradeRecord::from_history(history).filter(|_| self.upgrade.is_some());
        let ids = ..upgrade.map_or(u64::MAX, |it| it.first_fault);
        for injected in timeline.injected().filter(|it| ids.contains(&it.id)) {
            let fault = injected.asked.as_ref().and_then(|it| codec::from_value(it.as_json()).ok());
            let receipt: Option<FaultReceipt> =
                injected.resolved.as_ref().and_then(|it| codec::from_value(it.as_json()).ok());
            let (Some(fault), Some(receipt), Some(from_ns)) = (fault, receipt, injected.applied_ns)
            else {
                unread.push(injected.name());
                continue;
            };
            let for_ms =
                injected.heal_asked_ns.unwrap_or(u64::MAX).saturating_sub(from_ns) / NS_PER_MS;
            let mut injection =
                FaultInjection::new(injected.id, self.timing.warm_up_ms, for_ms.max(1), fault);
            injection.after_final_reads = restart_ns.is_some_and(|it| from_ns >= it);
            injection.quiet =
                self.aimed_clients && steps.iter().any(|(_, it)| it.id == injected.id && it.quiet);
            self.spares = self.spares.max(receipt.resolved.state.joined.len() as u32);
            self.schedule
                .push(injection.with_scope(scopes.remove(&injected.id).unwrap_or_default()));
        }
        self.request_scheduled_kinds();
        unread
    }
}
