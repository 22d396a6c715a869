//! Repeats the final reads of `durable` registers. Such a store may serve stale values for a while,
//! so a write counts as lost only if it is still missing at the recovery bound.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::History;
use squall_checker::history::parts::workload_parts;
use squall_checker::invariants::unsettled_keys;
use squall_workloads::{ClientOperation, StoreRequest, WorkloadKind};
use tokio::time::Instant;

use super::client_pool::ClientPool;
use super::lifeline::RunStopReason;
use crate::client::final_reads::NodeFinalReads;
use crate::systems::{Member, System};

/// The pause between two rounds of reads doubles from the first to the second of these.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];

impl ClientPool {
    /// Reads the registers that have not settled at every node, until all have or `timeout` ends.
    pub(super) async fn settle_registers(
        &self,
        (system, live_nodes): (&Arc<dyn System>, Vec<Member>),
        history_path: &Path,
        timeout: Duration,
    ) -> Result<(), RunStopReason> {
        let guarantees = self.plan.system.settings().register_guarantees();
        let mut workloads = self.plan.workload.component_workloads().into_iter();
        let index = workloads.position(|it| it.name() == WorkloadKind::Register.name());
        let Some(index) = index.filter(|_| guarantees.is_some_and(|it| it.relies_on_final_reads()))
        else {
            return Ok(());
        };
        let (deadline, [mut pause, longest]) = (Instant::now() + timeout, PAUSES);
        while Instant::now() < deadline {
            self.history.flush().await;
            let path = history_path.to_owned();
            let reads = tokio::task::spawn_blocking(move || reads_to_repeat(&path, index)).await;
            let Some(reads) = reads.ok().flatten().filter(|reads| !reads.is_empty()) else { break };
            let next_round = tokio::time::sleep_until(deadline.min(Instant::now() + pause));
            self.await_unless_run_stops(next_round).await?;
            pause = longest.min(2 * pause);
            let share = |node: &String| NodeFinalReads {
                node: node.clone(),
                required: reads.clone(),
                ..NodeFinalReads::default()
            };
            let probes = reads[..1].to_vec();
            let shares = (|live: &[String]| live.iter().map(share).collect(), probes);
            let limits = (self.operation_timeout(), timeout / 4);
            self.send_final_reads(index as u32, (system, live_nodes.clone()), shares, limits)
                .await?;
        }
        Ok(())
    }
}

/// Returns a read for each register that has not settled. `index` is that of their workload.
fn reads_to_repeat(history_path: &Path, index: usize) -> Option<Vec<StoreRequest>> {
    let history = History::read(File::open(history_path).ok()?).ok()?;
    let history = match history.header.as_ref().and_then(workload_parts) {
        Some(parts) => parts.get(index)?.extract_history(&history),
        None => history,
    };
    let keys = unsettled_keys(&history).into_iter();
    Some(keys.map(|key| ClientOperation::read(Arc::<str>::from(key)).into()).collect())
}
