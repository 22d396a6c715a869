//! Checks that the requested faults took effect, since otherwise a run proves nothing about them.
//!
//! Other tools report a pass even when the faults did nothing (openraft #1975).

use std::collections::BTreeSet;

use super::{EvidenceCheckInputs, NAME_CHARS_MAX, NAMES_MAX, RunEvidence};
use crate::check::roles::timeline_with_scopes;
use crate::check::{fault_notes, idle, rare_states};
use crate::history::fault_remarks::FaultRemark;
use crate::history::mark::HarnessEvent;
use crate::history::mark::{ProbeResult, RecordedRole};
use crate::history::timeline::{InjectionRecord, Timeline};

/// Reports user-defined faults whose command (from the cluster file) failed or hung. Such a fault
/// had no effect, so the run cannot be `VALID`.
pub(super) fn check_fault_commands(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    for injection in context.timeline.injected().filter(|it| it.bit == Some(false)) {
        if let Some(output) = injection.bite_probe.as_ref().and_then(failed_fault_command_output) {
            let (what, remedy) = match injection.ceased {
                true => {
                    ("did not last", "check the connection to the host, and what restarts its node")
                }
                false => (
                    "had no effect",
                    "fix the fault's command in the cluster file, or what it calls",
                ),
            };
            let message = format!("{} {what}: {output}", injection.name());
            evidence.record_missing_essential_evidence(message, remedy);
        }
    }
}

/// Returns how traffic could avoid a network fault in a run without the sandbox.
fn relay_bypass(injection: &InjectionRecord) -> Option<String> {
    let FaultRemark::Bypassed(how) = injection.remark()? else { return None };
    Some(crate::escape::printable(how, RESPONSE_CHARS_MAX))
}

fn cuts_between_nodes(injection: &InjectionRecord, nodes: &[String]) -> bool {
    let is_node = |name: &str| nodes.iter().any(|node| node == name);
    injection.kind == "rounds"
        || injection.effect().cuts.iter().any(|(from, to)| is_node(from) && is_node(to))
}

/// Checks that every requested fault kind was injected, and took effect while clients were active.
pub(super) fn check_fault_effects(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let EvidenceCheckInputs { header, history, timeline, .. } = *context;
    if let Some((bypass, fault)) = timeline.injected().find_map(|it| Some((relay_bypass(it)?, it)))
    {
        evidence.record_missing_essential_evidence(
            format!("{} does not count, as {bypass}", fault.name()),
            "without the sandbox, Squall cuts only TCP connections; enable the sandbox (see \
             `squall doctor`), or use `--faults kill,pause`",
        );
    } else if history.has_event(|it| matches!(it, HarnessEvent::NoPeerTraffic { .. }))
        && let Some(fault) = timeline.injected().find(|it| cuts_between_nodes(it, &header.nodes))
    {
        evidence.record_missing_essential_evidence(
            format!(
                "{} does not count, as the relay carried no traffic between nodes",
                fault.name()
            ),
            "without the sandbox, Squall cuts only TCP connections, and a store may take every \
             loopback address for its own; enable the sandbox (see `squall doctor`), or use \
             `--faults kill,pause`",
        );
    }
    if let Some(wipe) = timeline.injected().find(|it| it.kind == "wipe")
        && let Some(write) = fault_notes::outside_write_note(history)
    {
        evidence.record_missing_essential_evidence(
            format!("{} does not count, as {write}", wipe.name()),
            "keep the node's files in its working directory or in `$TMPDIR`",
        );
    }
    // A scenario names each step that was not done.
    if !context.has_scenario {
        check_triggers_fired(context, evidence);
        for kind in &header.requested {
            check_fault_kind_was_injected(kind, timeline, evidence);
        }
    }
    check_translated_faults(context, evidence);
    check_disk_fault_coverage(timeline, evidence);
    let messages = timeline.injected().filter_map(|it| Some((no_effect_reason(it)?, it)));
    for (message, InjectionRecord { kind, .. }) in messages {
        let remedy = format!(
            "run `squall doctor` to check that this machine supports the fault, or remove {kind} \
             from `--faults`"
        );
        evidence.record_missing_essential_evidence(message, remedy);
    }
    for message in timeline.injected().filter_map(describe_missing_fault_event) {
        evidence.record_missing_essential_evidence(
            message,
            "the history is incomplete; repeat the run",
        );
    }
    // The clients of a script are idle whenever the recorded ones were.
    if super::load::n_scripted_requests(header).is_none()
        && !context.has_scenario
        && idle::clients_idle_during_faults(header, history, timeline)
    {
        evidence.record_missing_essential_evidence(
            "clients were idle during the faults: no operation was invoked or completed, although \
             a majority of the nodes stayed connected",
            "use a shorter `--operation-timeout` or a longer `--fault-for`",
        );
    }
    if !context.has_scenario
        && let Some(message) = rare_states::warn_if_no_retry_succeeded(header, timeline)
    {
        evidence.record_missing_essential_evidence(
            message,
            "use faults that interrupt operations, such as `--faults kill`, or turn retries off \
             with `--retry none`",
        );
    }
    for injection in timeline.injected() {
        if let Some(reason) = fault_rejection_message(injection) {
            evidence.record_missing_minor_evidence(
                format!("the store rejected the request made by {}: {reason}", injection.name()),
                "this fault combines a request to the store with a network partition, and only \
                 the partition was tested",
            );
        }
    }
}

fn check_triggers_fired(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    for (_, event) in context.history.events() {
        if let HarnessEvent::MissedTrigger { fault, trigger } = event {
            let trigger = crate::escape::printable(trigger, RESPONSE_CHARS_MAX);
            evidence.record_missing_essential_evidence(
                format!("the trigger of fault {fault} ({trigger}) never fired"),
                "change its `when`, lengthen `timing.storm_ms`, or write a scenario",
            );
        }
    }
}

/// The remedy for each of those faults that a run did not get to.
const UNREACHED_REMEDY: &str = "use a longer `--time`";

/// Notes the faults that the run was to begin with, but did not get to.
pub(super) fn check_opening_was_reached(
    context: &EvidenceCheckInputs<'_>,
    evidence: &mut RunEvidence,
) {
    let Some(opening) = &context.header.opening else { return };
    for kind in opening.kinds.iter().map(String::as_str) {
        let mut tries = context.timeline.injections.iter().filter(|it| it.kind == kind);
        if tries.clone().all(|it| it.skipped.is_some()) {
            let name = crate::escape::printable(kind, NAME_CHARS_MAX);
            let why = tries.find_map(|it| it.skipped.as_deref()).unwrap_or("the run ended first");
            let why = crate::escape::printable(why, RESPONSE_CHARS_MAX);
            let message = format!("the fault {name} was not tested: {why}");
            evidence.record_untested(format!("{name} ({why})"), message, UNREACHED_REMEDY);
        }
    }
    let has_none = evidence.leader_faults.as_ref().is_some_and(|it| it.isolations == 0);
    if opening.isolates_leader && has_none {
        let message = "no leader was cut off from all other nodes";
        evidence.record_untested("an isolated leader".into(), message, UNREACHED_REMEDY);
    }
}

/// Notes each role that no fault reached, although faults reached another role.
pub(super) fn check_faults_reach_roles(
    context: &EvidenceCheckInputs<'_>,
    evidence: &mut RunEvidence,
) {
    let reaches = |fault: &InjectionRecord, role: &RecordedRole| {
        let Some(receipt) = &fault.resolved else { return false };
        let scope = receipt.scope();
        if let Some(aimed_at) = scope.role {
            return aimed_at == role.name || scope.cut_from.contains(&role.name);
        }
        let effect = fault.effect();
        role.nodes.iter().any(|node| effect.is_on(node))
    };
    let roles = RecordedRole::from_header(context.header);
    let timeline = timeline_with_scopes(context.history);
    let (reached, spared): (Vec<_>, Vec<_>) =
        roles.iter().partition(|role| timeline.injected_under_load().any(|it| reaches(it, role)));
    let spared: Vec<String> =
        spared.iter().map(|role| crate::escape::printable(&role.name, NAME_CHARS_MAX)).collect();
    if let Some(first) = spared.first().filter(|_| !reached.is_empty()) {
        let noun = if spared.len() == 1 { "role" } else { "roles" };
        evidence.record_untested(
            format!("faults on the {noun} {}", spared.join(" and ")),
            format!("no fault reached the {noun} {}", spared.join(", ")),
            format!("use a longer `--time`, or aim a fault, as in `--faults kill@{first}`"),
        );
    }
}

pub(super) fn find_spared_nodes(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let effective = context.timeline.injected_under_load().filter(|it| it.bit == Some(true));
    let effective = Vec::from_iter(effective);
    let deposed = Vec::from_iter(effective.iter().filter_map(|it| deposed_by_transfer(it)));
    let effects = Vec::from_iter(effective.iter().map(|it| it.effect()).filter(|it| it.has_state));
    let is_hit = |node: &str| deposed.contains(&node) || effects.iter().any(|it| it.affects(node));
    let (hit, spared): (Vec<_>, Vec<_>) =
        context.header.nodes.iter().cloned().partition(|it| is_hit(it));
    evidence.spared_nodes = if hit.is_empty() { Vec::new() } else { spared };
}

/// Returns the leader that stepped down.  
fn deposed_by_transfer(injection: &InjectionRecord) -> Option<&str> {
    if injection.kind != "transfer" {
        return None;
    }
    injection.probe.as_ref()?.deposed_leader()
}

/// Returns the store's error message (`n1 refused: …`) if it refused to carry out a fault. This
/// applies to faults that are injected by sending a request to the store.
pub fn fault_rejection_message(injection: &InjectionRecord) -> Option<String> {
    let FaultRemark::Refused(response) = injection.remark()? else { return None };
    Some(crate::escape::printable(response, RESPONSE_CHARS_MAX))
}

/// Maximum length of a store's response or a command's output in a message, in characters.
const RESPONSE_CHARS_MAX: usize = 300;

/// The replay of another tool's history needs each of its faults, as any may have caused the violation.
fn check_translated_faults(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let Some(n_planned) = context.header.translated_faults else { return };
    let n_injected = context.timeline.injected().count() as u64;
    if n_injected < n_planned {
        let why = context.timeline.injections.iter().find_map(|it| it.skipped.as_deref());
        let why =
            crate::escape::printable(why.unwrap_or("the run ended first"), RESPONSE_CHARS_MAX);
        evidence.record_missing_essential_evidence(
            format!("only {n_injected} of the {n_planned} recorded faults were injected: {why}"),
            "replay with a longer `--time` after `--`",
        );
    }
}

const FUSE_REMEDY: &str =
    "FUSE needs the sandbox and /dev/fuse: omit `--no-sandbox`, or run `squall doctor`";

/// Checks that a requested fault kind was injected at least once.
fn check_fault_kind_was_injected(
    fault_kind: &str,
    timeline: &Timeline,
    evidence: &mut RunEvidence,
) {
    let mut of_kind = timeline.injections.iter().filter(|injection| injection.kind == fault_kind);
    if of_kind.clone().any(|injection| injection.skipped.is_none()) {
        return;
    }
    let leave_out = format!("remove {fault_kind} from `--faults`");
    let more_time = format!(
        "use a longer `--time` to give the fault more chances to be injected, or {leave_out}; \
         in a plan, change `timing.storm_ms` or the fault"
    );
    match of_kind.next().map(|first| (fault_rejection_message(first), first.skipped.as_deref())) {
        Some((Some(answer), _)) => evidence.record_missing_essential_evidence(
            format!("the fault {fault_kind} was requested, but the store rejected it: {answer}"),
            leave_out,
        ),
        Some((None, Some(reason))) => evidence.record_missing_essential_evidence(
            format!(
                "the fault {fault_kind} was requested, but all of its injections were skipped: {reason}"
            ),
            if FaultRemark::from_reason(reason) == Some(FaultRemark::NeedsFuse) { FUSE_REMEDY.to_owned() } else { more_time },
        ),
        _ => evidence.record_missing_essential_evidence(
            format!("the fault {fault_kind} was requested but never injected"),
            more_time,
        ),
    }
}

/// Checks that nodes wrote only to directories that disk faults cover.
fn check_disk_fault_coverage(timeline: &Timeline, evidence: &mut RunEvidence) {
    for is_shared in [false, true] {
        check_uncovered_writes(timeline, is_shared, evidence);
    }
}

fn check_uncovered_writes(timeline: &Timeline, is_shared: bool, evidence: &mut RunEvidence) {
    let mut nodes = BTreeSet::new();
    let mut dirs = BTreeSet::new();
    for (node, dir) in &timeline.uncovered_directories {
        if dir.is_shared == is_shared {
            nodes.insert(node.as_str());
            dirs.insert(dir.path.as_str());
        }
    }
    let Some(first) = nodes.first() else { return };
    let others = if nodes.len() > 1 { " and other nodes" } else { "" };
    let listed = |quote: &str| {
        let dirs: Vec<String> =
            dirs.iter().take(NAMES_MAX).map(|it| format!("{quote}{it}{quote}")).collect();
        dirs.join(", ")
    };
    let (what, remedy) = if is_shared {
        (
            "had files changed in the shared mount",
            "give each node a mount of its own, and remove it from the other services".into(),
        )
    } else {
        ("wrote to", format!("add `data = [{}]` to the cluster file", listed("\"")))
    };
    evidence.record_missing_essential_evidence(
        format!("{first}{others} {what} {}, which disk faults do not cover", listed("")),
        remedy,
    );
}

/// Explains why there is no evidence that a fault took effect: for example, the probe that verifies
/// it found no effect, or never ran. Returns `None` if the fault took effect or its failed command
/// is reported elsewhere.
fn no_effect_reason(injection: &InjectionRecord) -> Option<String> {
    let name = injection.name();
    match injection.bit {
        Some(true) => None,
        Some(false)
            if injection.bite_probe.as_ref().and_then(failed_fault_command_output).is_some() =>
        {
            None
        }
        Some(false) if relay_bypass(injection).is_some() => None,
        Some(false) if injection.ceased => Some(format!(
            "{name} took effect, but a probe just before the heal found that the effect had \
                 stopped"
        )),
        Some(false) => {
            Some(format!("{name} had no effect, according to the probe that verifies it"))
        }
        None if injection.was_applied() => Some(format!(
            "{name} was never verified by a probe, so there is no evidence that it took effect"
        )),
        None => Some(format!("{name} was started but never applied")),
    }
}

/// Returns the output of a user-defined fault command if it failed on any node.
pub(in crate::check) fn failed_fault_command_output(probe: &ProbeResult) -> Option<String> {
    Some(crate::escape::printable(probe.failed_command_output()?, RESPONSE_CHARS_MAX))
}

/// Returns a message if one of a fault's events (`asked`, `applied` or `heal-asked`) is missing
/// from the history. An event is missing only if a later one is present. Without it, the time
/// during which the fault was active is unknown.
fn describe_missing_fault_event(injection: &InjectionRecord) -> Option<String> {
    let healed = injection.healed_ns.is_some();
    let missing = [
        ("asked", injection.asked_ns.is_none()),
        ("applied", injection.applied_ns.is_none() && injection.was_applied()),
        ("heal-asked", injection.heal_asked_ns.is_none() && healed),
    ];
    let (stage, _) = missing.into_iter().find(|(_, missing)| *missing)?;
    Some(format!("the history has no `{stage}` event for {}", injection.name()))
}
