//! Health checks for the load balancer, which routes new connections only to ready nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall_checker::sorting;
use tokio::task::JoinHandle;

use crate::run::cluster::Cluster;
use crate::run::faults::network::Network;
use crate::tasks;

const PAUSE: Duration = Duration::from_millis(250);

/// Consecutive failed checks after which a node is taken out; a single request may just be lost.
const MISSES: u32 = 2;

/// Spawns a task that polls all nodes and updates the load balancer's backends. Returns `None` if
/// the run has no load balancer.
pub(super) fn check(cluster: &Arc<Cluster>, network: &Arc<Network>) -> Option<JoinHandle<()>> {
    network.balancer()?;
    let (cluster, network) = (Arc::clone(cluster), Arc::clone(network));
    Some(tasks::spawn(async move {
        let all = || cluster.members().iter().map(|member| member.id.clone());
        let mut serving: BTreeSet<String> = sorting::set(all());
        let mut misses: BTreeMap<String, u32> = sorting::map(all().map(|node| (node, 0)));
        loop {
            tokio::time::sleep(PAUSE).await;
            let asks = cluster.members().iter().map(|member| {
                let (cluster, member) = (Arc::clone(&cluster), member.clone());
                tasks::spawn(async move {
                    let status = cluster.system().status(&member).await;
                    (member.id, status.is_ok_and(|status| status.ready))
                })
            });
            for ask in asks.collect::<Vec<_>>() {
                let Ok((node, is_ready)) = ask.await else { continue };
                let missed = misses.entry(node).or_default();
                *missed = if is_ready { 0 } else { *missed + 1 };
            }
            let now: BTreeSet<String> = sorting::set(
                misses.iter().filter(|(_, n)| **n < MISSES).map(|(node, _)| node.clone()),
            );
            if now == serving {
                continue;
            }
            let (network, nodes) = (Arc::clone(&network), now.clone());
            match tasks::blocking(move || network.serve(&nodes)).await {
                Ok(Ok(())) => serving = now,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot update the load balancer's backends; keeping the previous ones")
                }
                Err(_) => return,
            }
        }
    }))
}
