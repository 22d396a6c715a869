//! Inspects the hosts of a running cluster before Squall harms them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use tokio::task::JoinSet;

use super::host_addresses::{HostAddresses, own_addresses};
use super::hosts::{KILL, PARTITION, first_failure, link_check, run_checks};
use crate::plan::RunPlan;
use crate::stores::cluster_file::CheckExpectation::Intact;
use crate::stores::cluster_file::{CustomFaultRunner, FaultCheck, HOST_FAULTS};
use crate::support::console::stdout::print_note_once;

/// An address that no host has (RFC 5737). Blocking it tries a partition's command harmlessly.
const UNUSED_ADDRESS: &str = "192.0.2.1";

/// Runs the `inspect` command of `kind` for all `nodes` at once, and returns their outputs.
async fn inspect_all(
    runner: &Arc<CustomFaultRunner>,
    kind: &str,
    nodes: &[String],
) -> Result<Vec<(String, String)>, String> {
    let mut tasks = JoinSet::new();
    for node in nodes {
        let (runner, kind, node) = (Arc::clone(runner), kind.to_owned(), node.clone());
        tasks.spawn(async move { (node.clone(), runner.inspect((&kind, &node)).await) });
    }
    let outputs = BTreeMap::from_iter(tasks.join_all().await);
    outputs.into_iter().map(|(node, output)| Ok((node, output?))).collect()
}

pub(super) async fn find_addresses(
    runner: &Arc<CustomFaultRunner>,
    nodes: &[String],
) -> Result<HostAddresses, String> {
    let mut found = HostAddresses::new(own_addresses());
    for (node, output) in inspect_all(runner, PARTITION, nodes).await? {
        found.add(&node, runner.variable(&node, "IP").unwrap_or_default(), &output);
    }
    Ok(found)
}

/// Returns and prints those of the `known` and the used addresses of `node` that a partition blocks
/// besides its `$IP`.
pub(super) fn select_other_addresses(
    runner: &CustomFaultRunner,
    (found, node): (&HostAddresses, &str),
    known: &BTreeSet<IpAddr>,
) -> BTreeSet<IpAddr> {
    let mut others = known | &found.used_by(node);
    others.retain(|it| {
        found.belongs_only_to(it, node) && runner.variable(node, "IP") != Some(&it.to_string())
    });
    let host = runner.host(node).unwrap_or(node);
    for address in &others {
        print_note_once(&format!(
            "partitions also block {address}, which the store uses on {host}"
        ));
    }
    others
}

/// Prints and returns the host's message if the store of `node` does not run. A store may fail
/// some time after a heal has started it.
pub(in crate::run) async fn report_stopped_store(
    runner: &Arc<CustomFaultRunner>,
    node: &str,
) -> Option<String> {
    let check = runner.is_held(KILL).then(|| FaultCheck::new((KILL, node), Intact))?;
    let why = first_failure(run_checks(runner, vec![check]).await).err()?;
    print_note_once(&format!("warning: {why}"));
    Some(why)
}

/// Confirms that no held fault is in effect, and that the hosts can carry out their faults. With
/// `may_change`, it also tries a partition that blocks nothing.
///
/// # Errors
/// The first problem, with its host.
pub(in crate::run) async fn confirm_hosts_are_ready(
    runner: &Arc<CustomFaultRunner>,
    plan: &RunPlan,
    (nodes, may_change): (&[String], bool),
) -> Result<(), String> {
    let mut kinds = plan.fault_kinds();
    let mut inspected = BTreeSet::from([runner.inspect_command(PARTITION)]);
    for kind in &kinds {
        if inspected.insert(runner.inspect_command(kind)) {
            inspect_all(runner, kind, nodes).await?;
        }
    }
    if !kinds.is_empty() {
        // A short run has only some kinds. A paused node looks ready, as it accepts connections.
        let is_claimed = |kind: &&str| !plan.system.own_faults().disclaims(kind);
        kinds.extend(HOST_FAULTS.into_iter().filter(is_claimed));
    }
    let is_cut = kinds.remove(PARTITION) && runner.is_held(PARTITION);
    if is_cut {
        let found = find_addresses(runner, nodes).await?;
        for node in nodes {
            select_other_addresses(runner, (&found, node), &BTreeSet::new());
        }
        let tried = nodes.iter().filter(|_| may_change);
        let holds = tried.map(|node| runner.hold((PARTITION, node), UNUSED_ADDRESS));
        for mut hold in holds.collect::<Result<Vec<_>, _>>()? {
            hold.wait_until_begun().await?;
            hold.release();
            hold.wait_until_healed().await?;
        }
        for node in nodes {
            let others = nodes.iter().filter(|other| *other != node);
            let checks = others.map(|other| link_check((node, other), Intact)).collect();
            first_failure(run_checks(runner, checks).await)?;
        }
    }
    for kind in kinds.into_iter().filter(|kind| runner.is_held(kind)) {
        let checks = nodes.iter().map(|node| FaultCheck::new((kind, node), Intact)).collect();
        first_failure(run_checks(runner, checks).await)?;
    }
    Ok(())
}
