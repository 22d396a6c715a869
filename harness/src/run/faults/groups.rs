//! Finds the leaders of a store's groups, such as its shards.

use std::collections::BTreeMap;

use rand::RngExt;

use crate::plan::FaultInjection;
use crate::run::cluster::NodeCluster;
use crate::support::seed::generator;

/// Returns, for each group, those of the running `nodes` that claim to lead it.
pub(in crate::run) async fn leaders_by_group(
    cluster: &NodeCluster,
    nodes: &[String],
) -> BTreeMap<String, Vec<String>> {
    let mut leaders: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| cluster.is_running(node)) {
        for group in cluster.system().leadership().led_groups(cluster.member(node)).await {
            leaders.entry(group).or_default().push(node.clone());
        }
    }
    leaders
}

/// Returns those of `nodes` that lead the group of `injection`, or `None` if the nodes have no groups.
/// If the fault names no group, its id chooses among all that have a leader.
pub(super) async fn leaders_of_targeted_group(
    cluster: &NodeCluster,
    injection: &FaultInjection,
    nodes: &[String],
) -> Option<Vec<String>> {
    injection.roles_in_scope(cluster.roles()).into_iter().find(|role| role.has_groups)?;
    let mut leaders = leaders_by_group(cluster, nodes).await;
    let turn = generator(injection.id, "group").random_range(0..leaders.len().max(1));
    let chosen = match &injection.group {
        Some(group) => leaders.remove(group),
        None => leaders.into_values().nth(turn),
    };
    Some(chosen.unwrap_or_default())
}
