//! The faults of a cluster that somebody else runs: the commands of its file, each begun and ended,
//! whatever happens in between.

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

/// How long a fault of the leader waits for one.
const LEADER_BOUND: Duration = Duration::from_secs(5);

/// Between two questions for the leader.
const PAUSE: Duration = Duration::from_millis(200);

/// Begins and ends faults, and records their stages.
pub(super) struct Faults {
    pub(super) own: OwnFaults,
    pub(super) ledger: Ledger,
    /// The folder of the run and the system, for whoever must end what this run has begun.
    pub(super) of: (PathBuf, SystemPlan),
    pub(super) system: Arc<dyn System>,
    pub(super) members: Vec<Member>,
    pub(super) history: RecorderHandle,
    pub(super) switch: StopSwitch,
    pub(super) world: Mutex<World>,
}

impl Faults {
    /// Plays a schedule from the beginning of the load on. Returns when each fault has ended that has
    /// begun, also if the run is to stop.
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

    /// How many faults are in force.
    pub(super) fn in_force(&self) -> u64 {
        self.world().active().count() as u64
    }

    fn world(&self) -> std::sync::MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits, unless the run is to stop before.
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
        // Whoever comes after a crash has to know of it first.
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

    /// One after the other: whoever wrote the commands may not expect two at once.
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

    /// Whom a fault hits now, who counts as hit from then on.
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

/// What was seen of a fault, one proof for each of its nodes.
fn all(proofs: &[Proof]) -> serde_json::Value {
    match proofs {
        [only] => value(only),
        _ => json!({ "ok": proofs.iter().all(|proof| proof.ok), "proofs": value(proofs) }),
    }
}
