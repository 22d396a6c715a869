//! Decides which fault kinds a system supports, and which it does not claim to tolerate.

use squall_nemeses::{DeploymentFeatures, FaultInfo, FaultMechanism};

use super::{fault_info, is_rounds};
use crate::stores::SystemPlan;
use crate::stores::cluster_file::HOST_FAULTS;

impl SystemPlan {
    pub(crate) fn has_host_faults(&self) -> bool {
        HOST_FAULTS.iter().any(|kind| self.own_faults().carries_out(kind))
    }
}

/// Returns why a fault is not injected by default, or `None` if it is. Either the fault is
/// impossible on this system, or the system does not claim to tolerate it.
pub(crate) fn omission_reason(
    info: &FaultInfo,
    system: &SystemPlan,
    deployment: DeploymentFeatures<'_>,
) -> Option<String> {
    let disclaimed = || {
        let why = disclaimer(info, system)?;
        let name = system.name();
        Some(format!(
            "{name} does not claim to tolerate this fault with these settings, because {why}; \
             list the fault in `--faults` to inject it anyway"
        ))
    };
    let never_tolerated = || {
        let why = "no system is expected to tolerate this fault; list it in `--faults` to inject it \
             anyway";
        info.is_outside_fault_model().then(|| why.to_owned())
    };
    let unclaimed = || {
        let why = "few systems tolerate the loss of a disk; list the fault in `survives` or \
             `--faults` to inject it";
        is_unclaimed_wipe(info, system).then(|| why.to_owned())
    };
    let unsupported = unsupported_reason(info, system, deployment);
    unsupported.or_else(disclaimed).or_else(never_tolerated).or_else(unclaimed)
}

/// Returns why the store does not claim to tolerate a fault. Rounds consist of partitions.
pub(super) fn disclaimer(info: &FaultInfo, system: &SystemPlan) -> Option<String> {
    let part = if is_rounds(info) { fault_info("partition").ok() } else { None };
    [info].into_iter().chain(part).find_map(|it| system.settings().unsupported_fault_reason(it))
}

/// Returns whether `info` is the built-in `wipe`, rather than a custom fault of that name.
pub(crate) fn is_wipe(info: &FaultInfo) -> bool {
    info.name == "wipe" && info.mechanism == FaultMechanism::Life
}

/// Returns whether `info` is `wipe`, and `survives` does not name it.
pub(crate) fn is_unclaimed_wipe(info: &FaultInfo, system: &SystemPlan) -> bool {
    is_wipe(info) && !system.settings().claims_to_survive("wipe")
}

/// Returns why a fault cannot be injected into `system`, or `None` if it can.
pub(crate) fn unsupported_reason(
    info: &FaultInfo,
    system: &SystemPlan,
    deployment: DeploymentFeatures<'_>,
) -> Option<String> {
    if info.mechanism == FaultMechanism::Commands {
        let is_own = system.own_faults().defines(info.name);
        return (!is_own).then(|| {
            format!(
                "this is a custom fault, and {} has no `[fault.NAME]` table that defines it",
                system.name()
            )
        });
    }
    if system.is_existing_cluster() && !system.own_faults().carries_out(info.name) {
        if is_rounds(info) {
            return Some(
                "rounds need nodes that Squall starts, and this cluster is running".into(),
            );
        }
        let remedy = match HOST_FAULTS.contains(&info.name) {
            true => {
                format!("add `[fault.{}]` to the cluster file, as in `squall init ssh`", info.name)
            }
            false => "define your own faults with `[fault.NAME]` in the cluster file".into(),
        };
        return Some(format!(
            "by itself, this built-in fault works only on nodes that Squall starts in its sandbox, \
             and this cluster runs outside it; {remedy}"
        ));
    }
    let capabilities = system.capabilities();
    let missing =
        Vec::from_iter(info.needs.iter().copied().filter(|it| !capabilities.contains(it)));
    if !missing.is_empty() {
        let abilities = Vec::from_iter(missing.iter().map(ToString::to_string));
        let reason = format!("{} cannot {}", system.name(), abilities.join(" or "));
        return Some(match system.advise_on_capabilities(&missing) {
            Some(advice) => format!("{reason}; {advice}"),
            None => reason,
        });
    }
    if let Some(why) = info.unsupported_reason(deployment) {
        return Some(why);
    }
    if info.mechanism == FaultMechanism::Clocks
        && let Err(why) = squall_nemeses::clock::supported()
    {
        return Some(why.to_string());
    }
    if is_wipe(info) && system.roles().iter().all(|role| role.nodes.len() < 2) {
        return Some("no node has a replica, so this fault would destroy the only copy".into());
    }
    if is_rounds(info) && system.roles().len() > 1 {
        return Some("rounds need equal nodes, and this cluster has several roles".into());
    }
    let nodes = system.nodes();
    (nodes < info.nodes_min).then(|| {
        format!("this fault needs at least {} nodes, and the cluster has {nodes}", info.nodes_min)
    })
}
