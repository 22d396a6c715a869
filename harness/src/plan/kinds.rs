//! Decides which fault kinds a system supports, and which it does not claim to tolerate.

use squall_nemeses::{Capability, FaultInfo, Mechanism, Site};

use crate::systems::SystemPlan;

/// Returns why a fault is omitted unless it is named explicitly: it is impossible on the system, or
/// the system does not claim to tolerate it.
pub fn left_out(info: &FaultInfo, system: &SystemPlan, site: Site<'_>) -> Option<String> {
    let disclaimed = || {
        let why = system.settings().disclaims_kind(info)?;
        let name = system.name();
        Some(format!(
            "{name} does not claim to tolerate this fault with these settings, because {why}; \
             list the fault in `--faults` to inject it anyway"
        ))
    };
    let lie = || {
        let why = "no system is expected to tolerate this fault; list it in `--faults` to inject it \
             anyway";
        info.is_beyond_promises().then(|| why.to_owned())
    };
    impossible(info, system, site).or_else(disclaimed).or_else(lie)
}

/// Returns why a fault cannot be injected into `system`, or `None` if it can.
pub fn impossible(info: &FaultInfo, system: &SystemPlan, site: Site<'_>) -> Option<String> {
    if info.mechanism == Mechanism::Commands {
        let is_own = system.settings().own_kinds().iter().any(|own| own.name == info.name);
        return (!is_own).then(|| {
            format!(
                "this is a custom fault, and {} has no `[fault.NAME]` table that defines it",
                system.name()
            )
        });
    }
    if system.settings().is_elsewhere() {
        return Some(
            "built-in faults work only on nodes that Squall starts in its sandbox, and this \
             cluster runs outside it; define your own faults with `[fault.NAME]` in the cluster \
             file"
                .into(),
        );
    }
    let capabilities = system.capabilities();
    let missing: Vec<String> = info
        .needs
        .iter()
        .filter(|need| !capabilities.contains(need))
        .map(ToString::to_string)
        .collect();
    if !missing.is_empty() {
        let field =
            match system.settings().is_described() && info.needs.contains(&Capability::Leader) {
                true => "; set `leader` in the cluster file so that Squall can find the leader",
                false => "",
            };
        return Some(format!("{} cannot {}{field}", system.name(), missing.join(" or ")));
    }
    if let Some(why) = info.impossible_on(site) {
        return Some(why);
    }
    if info.mechanism == Mechanism::Clocks
        && let Err(why) = squall_nemeses::clock::supported()
    {
        return Some(why.to_string());
    }
    let nodes = system.nodes();
    (nodes < info.nodes_min).then(|| {
        format!("this fault needs at least {} nodes, and the cluster has {nodes}", info.nodes_min)
    })
}
