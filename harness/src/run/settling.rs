//! Repeats the final reads of `durable` registers and sets. Such a store may serve stale values for
//! a while, so a write counts as missing only if it still is at the recovery bound.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::History;
use squall_checker::history::mark::MODEL;
use squall_checker::history::parts::workload_parts;
use squall_checker::invariants::{unsettled_keys, unsettled_sets};
use squall_checker::model::ModelChoice;
use squall_workloads::{ClientFunction, ClientOperation, OperationArgument, StoreRequest};
use tokio::time::Instant;

use super::client_pool::ClientPool;
use super::lifeline::RunStopReason;
use crate::client::final_reads::NodeFinalReads;
use crate::systems::{Member, System};

/// The pause between two rounds of reads doubles from the first to the second of these.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];

/// Finds the keys whose final reads should be repeated, and says how they are read.
type UnsettledKeys = (fn(&History) -> Vec<&str>, ClientFunction);

impl ClientPool {
    /// Reads the objects that have not settled at every node, until all have or `timeout` ends.
    pub(super) async fn settle_objects(
        &self,
        nodes: (&Arc<dyn System>, Vec<Member>),
        history_path: &Path,
        timeout: Duration,
    ) -> Result<(), RunStopReason> {
        let settings = self.plan.system.settings();
        for (index, workload) in self.plan.workload.component_workloads().into_iter().enumerate() {
            let fields = settings.workload_header_fields(workload.name());
            let model = fields.get(MODEL).and_then(|it| ModelChoice::from_name(it.as_str()?));
            let guarantees = model.and_then(ModelChoice::register_guarantees);
            let find: UnsettledKeys = match model {
                Some(ModelChoice::TolerantSet) => (unsettled_sets, ClientFunction::ReadSet),
                _ if guarantees.is_some_and(|it| it.relies_on_final_reads()) => {
                    (unsettled_keys, ClientFunction::Read)
                }
                _ => continue,
            };
            self.settle_workload(nodes.clone(), (history_path, index, find), timeout).await?;
        }
        Ok(())
    }

    async fn settle_workload(
        &self,
        (system, live_nodes): (&Arc<dyn System>, Vec<Member>),
        (history_path, index, find): (&Path, usize, UnsettledKeys),
        timeout: Duration,
    ) -> Result<(), RunStopReason> {
        let (deadline, [mut pause, longest]) = (Instant::now() + timeout, PAUSES);
        while Instant::now() < deadline {
            self.history.flush().await;
            let path = history_path.to_owned();
            let reads =
                tokio::task::spawn_blocking(move || reads_to_repeat(&path, index, find)).await;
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

/// Returns a read for each object that has not settled. `index` is that of their workload.
fn reads_to_repeat(
    history_path: &Path,
    index: usize,
    (find, read): UnsettledKeys,
) -> Option<Vec<StoreRequest>> {
    let history = History::read(File::open(history_path).ok()?).ok()?;
    let history = match history.header.as_ref().and_then(workload_parts) {
        Some(parts) => parts.get(index)?.extract_history(&history),
        None => history,
    };
    let keys = find(&history).into_iter();
    Some(keys.map(|key| ClientOperation::new(read, key, OperationArgument::None).into()).collect())
}
