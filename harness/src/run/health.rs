//! Health checks for the load balancer, which routes new connections only to ready nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall_checker::sorting;
use tokio::task::JoinHandle;

use crate::run::cluster::NodeCluster;
use crate::run::faults::network::RunNetwork;
use crate::stores::Member;
use crate::support::tasks;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Consecutive failed checks after which a node is taken out; a single request may just be lost.
const FAILURE_THRESHOLD: u32 = 2;

/// Spawns a task that polls all nodes and updates the load balancer's backends. Returns `None` if
/// the run has no load balancer.
pub(super) fn spawn_health_checks(
    cluster: &Arc<NodeCluster>,
    network: &Arc<RunNetwork>,
) -> Option<JoinHandle<()>> {
    network.balancer_address()?;
    let (cluster, network) = (Arc::clone(cluster), Arc::clone(network));
    Some(tasks::spawn(async move {
        let backends = || {
            let is_backend =
                |it: &&Member| cluster.role_of(&it.id).is_none_or(|role| role.serves_clients);
            cluster.members().iter().filter(is_backend)
        };
        let all = || backends().map(|member| member.id.clone());
        let mut serving: BTreeSet<String> = sorting::collect_set(all());
        let mut misses: BTreeMap<String, u32> = sorting::collect_map(all().map(|node| (node, 0)));
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let checks = backends().map(|member| {
                let (cluster, member) = (Arc::clone(&cluster), member.clone());
                tasks::spawn(async move {
                    let status = cluster.system().status(&member).await;
                    (member.id, status.is_ok_and(|status| status.ready))
                })
            });
            for check in checks.collect::<Vec<_>>() {
                let Ok((node, is_ready)) = check.await else { continue };
                let missed = misses.entry(node).or_default();
                *missed = if is_ready { 0 } else { *missed + 1 };
            }
            let healthy: BTreeSet<String> = sorting::collect_set(
                misses
                    .iter()
                    .filter(|(_, n)| **n < FAILURE_THRESHOLD)
                    .map(|(node, _)| node.clone()),
            );
            if healthy == serving {
                continue;
            }
            let (network, nodes) = (Arc::clone(&network), healthy.clone());
            match tasks::run_blocking(move || network.set_balancer_backends(&nodes)).await {
                Ok(Ok(())) => serving = healthy,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot update the load balancer's backends; keeping the previous ones")
                }
                Err(_) => return,
            }
        }
    }))
}
