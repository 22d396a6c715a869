//! Schedules the faults of another tool's nemesis, as far as the store claims to tolerate them.

use std::collections::{BTreeMap, BTreeSet};

use squall_checker::sorting::LightSort as _;
use squall_nemeses::fault::partition::PartitionFault;
use squall_nemeses::fault::process::{KillFault, PauseFault};
use squall_nemeses::partition::NodeCuts;
use squall_nemeses::{Fault, RecordedTargets, TargetChoice};

use super::clock::ReplayClock;
use super::nemesis::{ALL_NODES, NemesisFault, NemesisFaultKind, NemesisLog};
use super::nodes::RecordedNodes;
use super::partitions::shapes_for;
use crate::jobs::replay::omissions::ReplayOmissions;
use crate::plan::schedule::episode::mix::survives_concurrent_kills;
use crate::plan::{FaultInjection, RunPlan, fault_info, node_names, unsupported_reason};
use crate::support::console::formatting::plural;

impl NemesisLog {
    pub(in crate::jobs::replay) fn add_to_schedule(
        &self,
        plan: &mut RunPlan,
        nodes: &RecordedNodes,
        clock: &ReplayClock,
        omissions: &mut ReplayOmissions,
    ) {
        let mut omitted: BTreeMap<(String, String), u64> = self.untranslated.clone();
        let mut faults = Vec::from_iter(&self.faults);
        faults.light_sort_by_key(|it| it.from_ns);
        let mut translations = BTreeSet::new();
        for fault in faults {
            let kind = <&str>::from(fault.kind);
            match schedule_fault(plan, fault, nodes, clock) {
                Ok(()) => {
                    translations.insert((&fault.name, format!("a {kind}"), fault.has_unknown_part));
                }
                Err(why) => *omitted.entry((kind.into(), format!("as {why}"))).or_default() += 1,
            }
        }
        for ending in &self.endings {
            let kind = <&str>::from(ending.kind);
            if plan.schedule.iter().any(|it| it.fault.kind() == kind) {
                translations.insert((
                    &ending.name,
                    format!("the end of a {kind}"),
                    ending.has_unknown_part,
                ));
            }
        }
        for (name, action, has_unknown_part) in translations {
            omissions.translations.push(format!("`{name}` is replayed as {action}"));
            if has_unknown_part {
                omissions.essential.push(format!("whatever `{name}` does other than {action}"));
            }
        }
        omissions.translations.dedup();
        for ((name, reason), count) in omitted {
            omissions
                .essential
                .push(format!("{} of type `{name}`, {reason}", plural(count, "fault")));
        }
        plan.request_scheduled_kinds();
    }
}

/// Returns the reason if the fault has to be left out.
fn schedule_fault(
    plan: &mut RunPlan,
    fault: &NemesisFault,
    nodes: &RecordedNodes,
    clock: &ReplayClock,
) -> Result<(), String> {
    let info = fault_info(fault.kind.into())?;
    unsupported_reason(info, &plan.system, plan.deployment_features()).map_or(Ok(()), Err)?;
    if let Some(why) = plan.system.settings().unsupported_fault_reason(info) {
        return Err(format!("the store does not claim to tolerate it: {why}"));
    }
    let members = node_names(plan.system.nodes());
    let targets = if fault.nodes.contains(ALL_NODES) {
        let spared = Vec::from_iter(fault.spared.iter().map(|it| nodes.stand_in(it)));
        Vec::from_iter(members.iter().filter(|it| !spared.contains(it)).cloned())
    } else {
        fault.nodes.iter().map(|it| nodes.stand_in(it)).collect()
    };
    let cuts = NodeCuts::from_iter(
        fault.cuts.iter().map(|(from, to)| (nodes.stand_in(from), nodes.stand_in(to))),
    );
    if targets.is_empty() && cuts.is_empty() {
        return Ok(());
    }
    // A further node would be a bridge.
    if targets.iter().any(|it| !members.contains(it))
        || !cuts.is_empty() && nodes.count() != plan.system.nodes()
    {
        return Err(format!(
            "the cluster has {} instead of {}",
            plural(members.len() as u64, "node"),
            nodes.count()
        ));
    }
    let at_ms = clock.at_us(fault.from_ns) / 1_000;
    let for_ms =
        (clock.at_us(fault.to_ns.unwrap_or(u64::MAX)) / 1_000).saturating_sub(at_ms).max(1);
    let target = match &targets[..] {
        [node] => TargetChoice::Node(node.clone()),
        _ => TargetChoice::Any { order: members.clone() },
    };
    let parts = match fault.kind {
        NemesisFaultKind::Kill => {
            check_concurrent_kills(plan, &targets, at_ms)?;
            end_pauses(plan, &targets, at_ms);
            vec![(Fault::Kill(KillFault { target }), targets)]
        }
        NemesisFaultKind::Pause => vec![(Fault::Pause(PauseFault { target }), targets)],
        NemesisFaultKind::Partition => {
            let shapes = shapes_for(&cuts, &members).into_iter();
            shapes
                .map(|(shape, targets)| (Fault::Partition(PartitionFault { shape }), targets))
                .collect()
        }
    };
    for (fault, nodes) in parts {
        let mut injection = FaultInjection::new(plan.schedule.len() as u64, at_ms, for_ms, fault);
        injection.struck =
            (!nodes.is_empty()).then(|| RecordedTargets { nodes, ..RecordedTargets::default() });
        plan.schedule.push(injection);
    }
    Ok(())
}

fn is_active(injection: &FaultInjection, kind: &str, at_ms: u64) -> bool {
    injection.fault.kind() == kind && at_ms < injection.at_ms + injection.for_ms
}

fn check_concurrent_kills(plan: &RunPlan, targets: &[String], at_ms: u64) -> Result<(), String> {
    let kills = plan.schedule.iter().filter(|it| is_active(it, "kill", at_ms));
    let down = BTreeSet::from_iter(
        kills.flat_map(|it| &it.struck).flat_map(|it| &it.nodes).chain(targets),
    );
    if down.len() > 1 && !survives_concurrent_kills(&plan.system) {
        return Err("several nodes would be down at once; if the store tolerates that, add `survives = [\"concurrent-kills\"]` to its cluster file".into());
    }
    Ok(())
}

/// A pause ends with its process, just after the kill.
fn end_pauses(plan: &mut RunPlan, killed: &[String], at_ms: u64) {
    let lasts_until_kill =
        |it: &FaultInjection| it.fault.kind() == "pause" && at_ms <= it.at_ms + it.for_ms;
    for pause in plan.schedule.iter_mut().filter(|it| lasts_until_kill(it)) {
        if pause.struck.iter().flat_map(|it| &it.nodes).all(|node| killed.contains(node)) {
            pause.for_ms = at_ms - pause.at_ms + 1;
        }
    }
}
