//! Restarts the nodes after the final reads and reads again, which shows what their disks hold.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::faults::FaultEngine;
use super::final_reads::ReadRound;
use super::lifeline::RunStopReason;
use super::phases::{SandboxedRun, UNREADY_READ_TIMEOUT};
use super::serving::ServiceProber;

impl SandboxedRun {
    /// Does nothing if a node is down, because a restart might repair it and hide that.
    pub(super) async fn restart_and_read_again(
        &self,
        faults: &FaultEngine,
        keys: &BTreeSet<Arc<str>>,
    ) -> Result<(), RunStopReason> {
        let (pool, cluster) = (&self.pool, &self.cluster);
        let is_intact = |node: &String| cluster.is_running(node) && !cluster.is_exit_allowed(node);
        let has_recovered = cluster.member_names().iter().all(is_intact);
        let Some(restart) = pool.plan.last_restart().filter(|_| has_recovered) else {
            return Ok(());
        };
        let bound = Duration::from_millis(pool.plan.timing.recovery_bound_ms);
        // An interrupt takes effect afterwards, so that no node is left half stopped.
        faults.run_now(restart, Instant::now() + bound).await?;
        let reads = async {
            let is_any_ready = self.wait_for_ready_nodes("restart", bound).await?;
            let timeout = if is_any_ready { bound } else { UNREADY_READ_TIMEOUT };
            let round = ReadRound { is_repeat: true, ..ReadRound::new(timeout) };
            self.run_final_reads(keys, round).await.map(drop)
        };
        self.await_or_give_up_after_crash(reads).await.unwrap_or(Ok(()))
    }

    /// Waits for up to `bound` until a write succeeds. A store may serve reads before it has a
    /// leader, and the user's last commands expect a store that has recovered.
    pub(super) async fn wait_for_writes_after_restart(
        &self,
        bound: Duration,
    ) -> Result<(), RunStopReason> {
        let nodes = self.members_serving_clients();
        let prober = ServiceProber::new(&self.pool, self.cluster.system());
        let written = tokio::time::timeout(bound, prober.write_until_served(&nodes));
        self.pool.await_unless_run_stops(self.await_or_give_up_after_crash(written)).await.map(drop)
    }
}
