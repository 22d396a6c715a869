//! Injects faults into an existing cluster by running the commands in its cluster file. The end
//! command of a started fault runs even if the run is stopped.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use squall_nemeses::{ActiveFaults, FaultReceipt, ObservedRoles, ProbeEvidence, ResolvedFault};
use tokio::time::Instant;
use tracing::info;

use super::ledger::FaultLedger;
use crate::plan::FaultInjection;
use crate::run::faults::stages::{StageEvent, record_stage, to_json};
use crate::run::lifeline::StopSignal;
use crate::run::record::RecorderHandle;
use crate::systems::cluster_file::{CustomFaultRunner, CustomFaultStep};
use crate::systems::{Member, System, SystemPlan};
use crate::tasks;

/// How long a fault that targets the leader waits for a leader to exist.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The nemesis for an existing cluster. It injects and heals faults by running the commands in the
/// cluster file, and records each step in the history.
pub(super) struct LiveNemesis {
    pub(super) commands: CustomFaultRunner,
    pub(super) ledger: FaultLedger,
    /// The run directory and system plan, stored in the ledger so that a later run can heal faults.
    pub(super) origin: (PathBuf, SystemPlan),
    pub(super) system: Arc<dyn System>,
    pub(super) members: Vec<Member>,
    pub(super) history: RecorderHandle,
    pub(super) stop_signal: StopSignal,
    pub(super) active_faults: Mutex<ActiveFaults>,
}

impl LiveNemesis {
    /// Runs `schedule`, with times relative to `began`. Returns only after every injected fault has
    /// ended, even if the run is stopped.
    pub(super) async fn run_schedule(
        self: &Arc<Self>,
        schedule: &[FaultInjection],
        began: Instant,
    ) -> Result<()> {
        let spawn_fault = |injection: &FaultInjection| {
            tasks::spawn(Arc::clone(self).inject_and_heal(injection.clone(), began))
        };
        let handles: Vec<_> = schedule.iter().map(spawn_fault).collect();
        let mut result = Ok(());
        for handle in handles {
            result = result.and(handle.await?);
        }
        result
    }

    pub(super) fn n_active_faults(&self) -> u64 {
        self.lock_active_faults().active().count() as u64
    }

    fn lock_active_faults(&self) -> std::sync::MutexGuard<'_, ActiveFaults> {
        self.active_faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sleeps until `deadline`. Returns `false` if the run is stopped first.
    async fn sleep_unless_stopped(&self, deadline: Instant) -> bool {
        tokio::select! {
            () = tokio::time::sleep_until(deadline) => true,
            _ = self.stop_signal.wait_for_stop() => false,
        }
    }

    async fn inject_and_heal(
        self: Arc<Self>,
        injection: FaultInjection,
        began: Instant,
    ) -> Result<()> {
        let (id, kind) = (injection.id, injection.fault.kind());
        if !self.sleep_unless_stopped(began + Duration::from_millis(injection.at_ms)).await {
            return Ok(());
        }
        record_stage(&self.history, id, kind, StageEvent::Asked(&injection.fault));
        let requested_at = Instant::now();
        let resolved = match self.choose_targets_and_mark_active(&injection).await {
            Ok(resolved) => resolved,
            Err(why) => {
                info!(why, "skipped");
                record_stage(&self.history, id, kind, StageEvent::Skipped(why));
                return Ok(());
            }
        };
        let faults = resolved.state.commands.clone();
        // Persist the fault before injecting it, so that it can be healed after a crash.
        self.ledger.record_about_to_inject((&self.origin.0, &self.origin.1), faults.clone())?;
        let since = Instant::now();
        let receipt = FaultReceipt {
            back_end: "command".into(),
            resolved,
            links: None,
            clocks: Default::default(),
            beat: None,
            waited_ms: u64::try_from(requested_at.elapsed().as_millis()).unwrap_or(u64::MAX),
            trigger: None,
        };
        record_stage(&self.history, id, kind, StageEvent::Applied(&receipt));
        let proofs = self.run_commands(&faults, CustomFaultStep::Start).await;
        record_stage(&self.history, id, kind, StageEvent::Probed(probe_results_to_json(&proofs)));
        self.sleep_unless_stopped(since + Duration::from_millis(injection.for_ms)).await;
        record_stage(&self.history, id, kind, StageEvent::HealAsked);
        let proofs = self.run_commands(&faults, CustomFaultStep::End).await;
        let ok = proofs.iter().all(|proof| proof.ok);
        if ok {
            faults.iter().try_for_each(|fault| self.ledger.record_healed(fault))?;
        }
        self.lock_active_faults().heal(id);
        record_stage(&self.history, id, kind, StageEvent::Healed(probe_results_to_json(&proofs)));
        Ok(())
    }

    /// Runs the `step` command of each fault sequentially; the commands may not be safe to overlap.
    async fn run_commands<'a>(
        &self,
        faults: impl IntoIterator<Item = &'a (String, String)>,
        step: CustomFaultStep,
    ) -> Vec<ProbeEvidence> {
        let mut proofs = Vec::new();
        for (name, node) in faults {
            proofs.push(self.commands.apply((name, node), step).await);
        }
        proofs
    }

    /// Resolves a fault's targets and registers the fault as active.
    async fn choose_targets_and_mark_active(
        &self,
        injection: &FaultInjection,
    ) -> Result<ResolvedFault, String> {
        let mut roles =
            ObservedRoles { struck: injection.struck.clone(), ..ObservedRoles::default() };
        let until = Instant::now() + LEADER_TIMEOUT;
        while injection.roles_to_look_up().leader && roles.leader.is_none() {
            roles.leader = self.find_leader().await;
            if Instant::now() > until {
                break;
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
        let nodes: Vec<String> = self.members.iter().map(|member| member.id.clone()).collect();
        let mut active_faults = self.lock_active_faults();
        let resolved = injection.fault.resolve(&nodes, &active_faults.desired(), &roles);
        let resolved = resolved.map_err(|skipped| skipped.to_string())?;
        active_faults.inject(injection.id, resolved.state.clone());
        Ok(resolved)
    }

    async fn find_leader(&self) -> Option<String> {
        for member in &self.members {
            if let Ok(Some(true)) = self.system.is_leader(member).await {
                return Some(member.id.clone());
            }
        }
        None
    }
}

/// Combines the results of a fault's probes, one per target node, into one JSON value for the
/// history.
fn probe_results_to_json(results: &[ProbeEvidence]) -> serde_json::Value {
    match results {
        [only] => to_json(only),
        _ => json!({ "ok": results.iter().all(|proof| proof.ok), "proofs": to_json(results) }),
    }
}
