//! Collects metrics that operations do not reveal (queue lengths, fsyncs, retransmissions, drops)
//! and records them as counters in the history.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall_checker::history::mark::HarnessEvent;
use squall_checker::sorting;
use tokio::task::JoinHandle;

use crate::run::cluster::NodeCluster;
use crate::run::faults::network::RunNetwork;
use crate::run::record::RecorderHandle;
use crate::support::tasks;

/// Interval between status polls. If a node is killed, its metrics since the last poll are lost.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

type MetricsByNode = BTreeMap<String, BTreeMap<String, u64>>;

/// Polls the nodes' metrics while the workload runs.
pub(super) struct MetricsCollector {
    metrics: Arc<Mutex<MetricsByNode>>,
    collector: JoinHandle<()>,
}

impl MetricsCollector {
    pub(super) fn start(cluster: Arc<NodeCluster>, has_metrics: bool) -> MetricsCollector {
        let metrics: Arc<Mutex<MetricsByNode>> = Arc::default();
        let into = Arc::clone(&metrics);
        let collector = tasks::spawn(async move {
            if !has_metrics {
                return;
            }
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                for member in cluster.nodes() {
                    // Skip a node that is down or partitioned.
                    if let Ok(status) = cluster.system().status(member).await {
                        let mut metrics = into.lock().expect("no holder of this lock panics");
                        keep_highest_values(
                            metrics.entry(member.id.clone()).or_default(),
                            status.figures,
                        );
                    }
                }
            }
        });
        MetricsCollector { metrics, collector }
    }

    /// Stops polling and records all metrics, together with each node's network counters.
    pub(super) async fn stop_and_record(self, history: &RecorderHandle, network: &Arc<RunNetwork>) {
        self.collector.abort();
        let network = Arc::clone(network);
        let counted = tasks::run_blocking(move || network.counters()).await.unwrap_or_default();
        let mut all =
            std::mem::take(&mut *self.metrics.lock().expect("no holder of this lock panics"));
        for (node, counters) in counted {
            all.entry(node).or_default().extend(counters);
        }
        for (node, counters) in all {
            history.record(HarnessEvent::Counters { node, counters });
        }
    }
}

/// Records the clients' counters: reconnections, and operations that succeeded after a retry.
pub(super) fn record_client_counters(
    history: &RecorderHandle,
    reconnections: u64,
    succeeded_after_retry: u64,
) {
    history.record(HarnessEvent::Counters {
        node: "clients".into(),
        counters: sorting::collect_map([
            // Stored histories have this name.
            ("retries".into(), reconnections),
            ("retried_ok".into(), succeeded_after_retry),
        ]),
    });
}

/// Raises each metric in `known` to its `reported` value, if that is higher. A metric only drops
/// when its node restarts, so this keeps the peak across restarts.
fn keep_highest_values(known: &mut BTreeMap<String, u64>, reported: BTreeMap<String, u64>) {
    for (name, value) in reported {
        let known = known.entry(name).or_default();
        *known = (*known).max(value);
    }
}
