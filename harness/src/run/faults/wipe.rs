//! Keeps a `wipe` from destroying the last copy of any data: it runs alone, between two times at
//! which all nodes have caught up.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep, timeout_at};

use super::engine::{FaultEngine, FaultWindow};
use super::inject::InjectionOutcome;
use super::triggers::FiredTrigger;
use crate::plan::FaultInjection;
use crate::run::recovery::{RecoveryNeeds, UnmetNeed};

/// Time that a node gets to copy data after it serves again, unless it declares a longer restart.
const CATCH_UP_MIN: Duration = Duration::from_secs(1);

impl FaultEngine {
    /// Injects and heals a `wipe`. Other faults wait until its node has caught up.
    pub(super) async fn wipe_alone(
        &self,
        injection: &FaultInjection,
        mut event: Option<FiredTrigger>,
        window: FaultWindow,
    ) -> Result<()> {
        event.iter_mut().for_each(FiredTrigger::unblock_node);
        let alone = async {
            let guard = self.exclusive.write().await;
            if self
                .recent_faults
                .describe_disturbance(injection.id, window.workload_start)
                .is_some()
            {
                self.wait_until_caught_up(window.end).await.ok()?;
            }
            Some(guard)
        };
        let Ok(Some(_guard)) = timeout_at(window.end, alone).await else {
            let why = "the fault phase ended before all nodes had caught up, so the wipe could \
                       have destroyed the last copy of some data";
            self.record_skipped_fault(injection, why.into(), InjectionOutcome::Skipped);
            return Ok(());
        };
        self.run_injection(injection, event, window).await?;
        let _ = timeout_at(window.end, self.wait_until_caught_up(window.end)).await;
        Ok(())
    }

    /// Waits until all members are ready and serve clients again, the store has acknowledged a new
    /// write, and the time for a restart has passed once more.
    async fn wait_until_caught_up(&self, deadline: Instant) -> Result<(), UnmetNeed> {
        let cluster = &self.cluster;
        RecoveryNeeds::new(&self.activity)
            .ready(cluster, cluster.member_names())
            .wait_until(deadline)
            .await?;
        if let Some(node) = cluster.member_names().into_iter().find(|it| !cluster.is_running(it)) {
            return Err(UnmetNeed::Serving { node });
        }
        let ready_at = Instant::now();
        // In many stores only the leader serves, so silence means something only if all nodes do.
        let serving = self.nodes_that_always_serve.get().map_or(&[][..], Vec::as_slice);
        let needs = RecoveryNeeds::new(&self.activity)
            .write_since(ready_at)
            .serving_since(serving, ready_at);
        needs.wait_until(deadline).await?;
        let restart_ms =
            cluster.roles().iter().filter_map(|role| Some(role.times?.restart_ms)).max();
        sleep(Duration::from_millis(restart_ms.unwrap_or(0)).max(CATCH_UP_MIN)).await;
        Ok(())
    }

    /// Notes the roles in which every node has served clients. Call it before the first fault.
    pub(super) fn note_nodes_that_always_serve(&self) {
        let has_served = |node: &String| self.activity.replies.served_at(node).is_some();
        let roles = self.cluster.roles().iter().filter(|role| role.nodes.iter().all(has_served));
        self.nodes_that_always_serve
            .get_or_init(|| roles.flat_map(|it| it.nodes.clone()).collect());
    }
}
