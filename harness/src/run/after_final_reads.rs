//! Reads everything again after the final reads: from other leaders, and after a restart of all nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_checker::history::mark::ReadinessWaitReason;
use tokio::time::Instant;

use super::active_load::ActiveLoad;
use super::checkpoint::CheckpointPurpose;
use super::phases::{ClusterRun, PhaseResult};
use crate::plan::{FaultInjection, LAST_FAILOVERS_MAX};

impl ClusterRun {
    /// Deposes one leader after another and reads from its successor, if the plan says so, until each
    /// node has led. Returns whether the store has kept to its time limits.
    pub(super) async fn depose_and_read_again(
        &self,
        load: &ActiveLoad<'_>,
        keys: &BTreeSet<Arc<str>>,
    ) -> PhaseResult<bool> {
        let Some(planned) = self.pool.plan.last_failover() else { return Ok(true) };
        let members = self.cluster.member_names();
        let mut have_led = BTreeSet::from_iter(load.faults.leaders_among(&members).await);
        for turn in 0..LAST_FAILOVERS_MAX {
            if have_led.len() == members.len() || !self.are_all_nodes_intact().await? {
                break;
            }
            let id = if turn == 0 { planned.id } else { load.faults.take_unused_id() };
            let fault = FaultInjection { id, struck: None, ..planned.clone() };
            let successor = self.finish_despite_stop(load.faults.depose_leader(&fault)).await?;
            let purpose = match successor {
                Some(_) => CheckpointPurpose::Failover,
                None => CheckpointPurpose::Restart,
            };
            let reads = async {
                let limits = self.record_readiness(ReadinessWaitReason::Restart).await;
                self.read_everything(purpose, keys, limits).await
            };
            let checkpoint = self.wait_for_store(reads).await?.transpose()?;
            if !checkpoint.is_some_and(|it| it.is_in_time) {
                return Ok(false);
            }
            let Some(successor) = successor else { break };
            have_led.insert(successor);
        }
        Ok(true)
    }

    /// Restarts the nodes, if the plan says so, and shows what their disks hold.
    pub(super) async fn restart_and_read_again(
        &self,
        load: &ActiveLoad<'_>,
        keys: &BTreeSet<Arc<str>>,
    ) -> PhaseResult {
        let pool = &self.pool;
        let Some(restart) = pool.plan.last_restart() else { return Ok(()) };
        if !self.are_all_nodes_intact().await? {
            return Ok(());
        }
        self.finish_despite_stop(
            load.faults.run_now(restart, Instant::now() + pool.recovery_bound()),
        )
        .await?;
        let checks = async {
            let limits = self.record_readiness(ReadinessWaitReason::Restart).await;
            let checkpoint = self.read_everything(CheckpointPurpose::Restart, keys, limits).await?;
            self.wait_for_services().await;
            if checkpoint.is_in_time {
                load.service.write_after_restart(load.drivers.has_final_commands()).await;
            }
            Ok(())
        };
        self.wait_for_store(checks).await?.unwrap_or(Ok(()))
    }

    async fn are_all_nodes_intact(&self) -> PhaseResult<bool> {
        self.pool.await_unless_run_stops(self.wait_for_services()).await?;
        let cluster = &self.cluster;
        let is_intact = |node: &String| cluster.is_running(node) && !cluster.is_exit_allowed(node);
        Ok(cluster.member_names().iter().all(is_intact))
    }
}
