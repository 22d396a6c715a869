//! Injects faults into an existing cluster by running the commands in its cluster file. The end
//! command of a started fault runs even if the run is stopped.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use squall_nemeses::{Proof, Receipt, Resolved, Roles, World};
use tokio::time::Instant;
use tracing::info;

use super::open::Ledger;
use crate::plan::Injection;
use crate::run::faults::stages::{StageEvent, record_stage, value};
use crate::run::lifeline::StopSwitch;
use crate::run::record::RecorderHandle;
use crate::systems::cluster_file::{OwnFaults, Step};
use crate::systems::{Member, System, SystemPlan};
use crate::tasks;

/// How long a fault that targets the leader waits for a leader to exist.
const LEADER_BOUND: Duration = Duration::from_secs(5);

const PAUSE: Duration = Duration::from_millis(200);

/// Injects and heals command faults, and records their stages in the history.
pub(super) struct Faults {
    pub(super) own: OwnFaults,
    pub(super) ledger: Ledger,
    /// The run directory and system plan, stored in the ledger so that a later run can heal faults.
    pub(super) of: (PathBuf, SystemPlan),
    pub(super) system: Arc<dyn System>,
    pub(super) members: Vec<Member>,
    pub(super) history: RecorderHandle,
    pub(super) switch: StopSwitch,
    pub(super) world: Mutex<World>,
}

impl Faults {
    /// Runs `schedule`, with times relative to `began`. Returns only after every injected fault has
    /// ended, even if the run is stopped.
    pub(super) async fn play(
        self: &Arc<Self>,
        schedule: &[Injection],
        began: Instant,
    ) -> Result<()> {
        let live =
            |injection: &Injection| tasks::spawn(Arc::clone(self).live(injection.clone(), began));
        let lives: Vec<_> = schedule.iter().map(live).collect();
        let mut failed = Ok(());
        for life in lives {
            failed = failed.and(life.await?);
        }
        failed
    }

    pub(super) fn in_force(&self) -> u64 {
        self.world().active().count() as u64
    }

    fn world(&self) -> std::sync::MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sleeps until `deadline`. Returns `false` if the run is stopped first.
    async fn wait_until(&self, then: Instant) -> bool {
        tokio::select! {
            () = tokio::time::sleep_until(then) => true,
            _ = self.switch.thrown() => false,
        }
    }

    async fn live(self: Arc<Self>, injection: Injection, began: Instant) -> Result<()> {
        let (id, kind) = (injection.id, injection.fault.kind());
        if !self.wait_until(began + Duration::from_millis(injection.at_ms)).await {
            return Ok(());
        }
        record_stage(&self.history, id, kind, StageEvent::Asked(&injection.fault));
        let asked = Instant::now();
        let resolved = match self.resolve(&injection).await {
            Ok(resolved) => resolved,
            Err(why) => {
                info!(why, "skipped");
                record_stage(&self.history, id, kind, StageEvent::Skipped(why));
                return Ok(());
            }
        };
        let faults = resolved.state.commands.clone();
        // Persist the fault before injecting it, so that it can be healed after a crash.
        self.ledger.begin((&self.of.0, &self.of.1), faults.clone())?;
        let since = Instant::now();
        let receipt = Receipt {
            back_end: "command".into(),
            resolved,
            links: None,
            clocks: Default::default(),
            beat: None,
            waited_ms: u64::try_from(asked.elapsed().as_millis()).unwrap_or(u64::MAX),
            trigger: None,
        };
        record_stage(&self.history, id, kind, StageEvent::Applied(&receipt));
        let proofs = self.tell(&faults, Step::Begin).await;
        record_stage(&self.history, id, kind, StageEvent::Probed(all(&proofs)));
        self.wait_until(since + Duration::from_millis(injection.for_ms)).await;
        record_stage(&self.history, id, kind, StageEvent::HealAsked);
        let proofs = self.tell(&faults, Step::End).await;
        let ok = proofs.iter().all(|proof| proof.ok);
        if ok {
            faults.iter().try_for_each(|fault| self.ledger.end(fault))?;
        }
        self.world().heal(id);
        record_stage(&self.history, id, kind, StageEvent::Healed(all(&proofs)));
        Ok(())
    }

    /// Runs the `step` command of each fault sequentially; the commands may not be safe to overlap.
    async fn tell<'a>(
        &self,
        faults: impl IntoIterator<Item = &'a (String, String)>,
        step: Step,
    ) -> Vec<Proof> {
        let mut proofs = Vec::new();
        for (name, node) in faults {
            proofs.push(self.own.tell((name, node), step).await);
        }
        proofs
    }

    /// Resolves a fault's targets and registers the fault as active.
    async fn resolve(&self, injection: &Injection) -> Result<Resolved, String> {
        let mut roles = Roles { struck: injection.struck.clone(), ..Roles::default() };
        let until = Instant::now() + LEADER_BOUND;
        while injection.asks().leader && roles.leader.is_none() {
            roles.leader = self.leader().await;
            if Instant::now() > until {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        let nodes: Vec<String> = self.members.iter().map(|member| member.id.clone()).collect();
        let mut world = self.world();
        let resolved = injection.fault.resolve(&nodes, &world.desired(), &roles);
        let resolved = resolved.map_err(|skipped| skipped.to_string())?;
        world.inject(injection.id, resolved.state.clone());
        Ok(resolved)
    }

    async fn leader(&self) -> Option<String> {
        for member in &self.members {
            if let Ok(Some(true)) = self.system.is_leader(member).await {
                return Some(member.id.clone());
            }
        }
        None
    }
}

/// Returns the probe result for the history, given the evidence for each target node.
fn all(proofs: &[Proof]) -> serde_json::Value {
    match proofs {
        [only] => value(only),
        _ => json!({ "ok": proofs.iter().all(|proof| proof.ok), "proofs": value(proofs) }),
    }
}
