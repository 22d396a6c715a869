//! Collects metrics that operations do not reveal (queue lengths, fsyncs, retransmissions, drops)
//! and records them as counters in the history.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall_checker::history::mark::Finding;
use squall_checker::sorting;
use tokio::task::JoinHandle;

use crate::run::cluster::Cluster;
use crate::run::faults::network::Network;
use crate::run::record::RecorderHandle;
use crate::tasks;

/// Interval between status polls. If a node is killed, its metrics since the last poll are lost.
const PAUSE: Duration = Duration::from_millis(500);

type ByNode = BTreeMap<String, BTreeMap<String, u64>>;

/// Polls the nodes' metrics while the workload runs.
pub(super) struct Figures {
    seen: Arc<Mutex<ByNode>>,
    collector: JoinHandle<()>,
}

impl Figures {
    pub(super) fn collect(cluster: Arc<Cluster>) -> Figures {
        let seen: Arc<Mutex<ByNode>> = Arc::default();
        let into = Arc::clone(&seen);
        let collector = tasks::spawn(async move {
            loop {
                tokio::time::sleep(PAUSE).await;
                for member in cluster.nodes() {
                    // Skip a node that is down or partitioned.
                    if let Ok(status) = cluster.system().status(member).await {
                        let mut seen = into.lock().expect("no holder of this lock panics");
                        keep_largest(seen.entry(member.id.clone()).or_default(), status.figures);
                    }
                }
            }
        });
        Figures { seen, collector }
    }

    /// Stops polling and records all metrics, together with each node's network counters.
    pub(super) async fn record(self, history: &RecorderHandle, network: &Arc<Network>) {
        self.collector.abort();
        let network = Arc::clone(network);
        let counted = tasks::blocking(move || network.counters()).await.unwrap_or_default();
        let mut all =
            std::mem::take(&mut *self.seen.lock().expect("no holder of this lock panics"));
        for (node, counters) in counted {
            all.entry(node).or_default().extend(counters);
        }
        for (node, counters) in all {
            history.finding(Finding::Counters { node, counters });
        }
    }
}

/// Records the clients' counters: reconnections, and operations that succeeded after a retry.
pub(super) fn record_clients(history: &RecorderHandle, retries: u64, succeeded_after_retry: u64) {
    history.finding(Finding::Counters {
        node: "clients".into(),
        counters: sorting::map([
            ("retries".into(), retries),
            ("retried_ok".into(), succeeded_after_retry),
        ]),
    });
}

/// Merges `reported` into `known` by taking maxima. Within one incarnation every metric only grows;
/// across incarnations the largest value is kept.
fn keep_largest(known: &mut BTreeMap<String, u64>, said: BTreeMap<String, u64>) {
    for (name, figure) in said {
        let known = known.entry(name).or_default();
        *known = (*known).max(figure);
    }
}
