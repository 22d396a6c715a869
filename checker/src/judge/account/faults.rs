//! Checks that the requested faults took effect, since otherwise a run proves nothing about them.
//!
//! Other tools report a pass even when the faults did nothing (openraft #1975).

use std::collections::BTreeSet;

use super::{Account, NAMES_MAX, Run};
use crate::history::mark::OUT_OF_REACH;
use crate::judge::timeline::{Injection, Timeline};
use crate::judge::{idle, rare};

/// Records a gap for each cluster-file fault whose command failed or hung.
pub(super) fn enter_failed_commands(run: &Run<'_>, account: &mut Account) {
    for injection in run.timeline.injected().filter(|it| it.bit == Some(false) && !it.ceased) {
        if let Some(said) = injection.bite_probe.as_ref().and_then(failed_command) {
            let message = format!("{} had no effect: {said}", injection.name());
            account.lacks(message, "fix the fault's command in the cluster file");
        }
    }
}

/// Checks that every requested fault kind was injected, and took effect while clients were active.
pub(super) fn enter_effects(run: &Run<'_>, account: &mut Account) {
    let Run { header, history, timeline, .. } = *run;
    for kind in &header.requested {
        enter_kind(kind, timeline, account);
    }
    enter_data_out_of_reach(timeline, account);
    let messages = timeline.injected().filter_map(|it| Some((without_effect(it)?, it)));
    for (message, Injection { kind, .. }) in messages {
        let remedy = format!(
            "run `squall doctor` to check that this machine supports the fault, or remove {kind} \
             from `--faults`"
        );
        account.lacks(message, remedy);
    }
    for message in timeline.injected().filter_map(missing_stage) {
        account.lacks(message, "the history is incomplete; repeat the run");
    }
    if idle::during_the_faults(header, history, timeline) {
        account.lacks(
            "clients were idle during the faults: no operation was invoked or completed, although \
             a majority of the nodes stayed connected",
            "use a shorter `--operation-timeout` or a longer `--fault-for`",
        );
    }
    if let Some(message) = rare::no_success_after_a_retry(header, timeline) {
        account.lacks(
            message,
            "use faults that interrupt operations, such as `--faults kill`, or turn retries off \
             with `--retry none`",
        );
    }
    for injection in timeline.injected() {
        if let Some(reason) = refusal(injection) {
            account.leaves_untested(
                format!("the store rejected the request made by {}: {reason}", injection.name()),
                "this fault combines a request to the store with a network partition, and only \
                 the partition was tested",
            );
        }
    }
}

/// Returns the store's response (`n1 refused: …`) if it rejected the request that the fault makes.
pub fn refusal(injection: &Injection) -> Option<String> {
    let answer = || injection.probe.as_ref()?.get("request")?.as_str();
    let answer = injection.skipped.as_deref().or_else(answer)?;
    // The response starts with the name of the node that received the request.
    let is_refusal = answer.split([' ', ':']).nth(1) == Some("refused");
    is_refusal.then(|| crate::escape::visible(answer, ANSWER_CHARS_MAX))
}

/// Maximum length of a store's response or a command's output in a message, in characters.
const ANSWER_CHARS_MAX: usize = 300;

/// Checks that a requested fault kind was injected at least once.
fn enter_kind(kind: &str, timeline: &Timeline, account: &mut Account) {
    let mut of_kind = timeline.injections.iter().filter(|injection| injection.kind == kind);
    if of_kind.clone().any(|injection| injection.skipped.is_none()) {
        return;
    }
    let leave_out = format!("remove {kind} from `--faults`");
    let more_time = format!(
        "use a longer `--time` to give the fault more chances to be injected, or {leave_out}"
    );
    match of_kind.next().map(|first| (refusal(first), first.skipped.as_deref())) {
        Some((Some(answer), _)) => account.lacks(
            format!("the fault {kind} was requested, but the store rejected it: {answer}"),
            leave_out,
        ),
        Some((None, Some(reason))) => account.lacks(
            format!(
                "the fault {kind} was requested, but all of its injections were skipped: {reason}"
            ),
            more_time,
        ),
        _ => account.lacks(format!("the fault {kind} was requested but never injected"), more_time),
    }
}

/// Checks that nodes wrote only to directories that disk faults cover.
fn enter_data_out_of_reach(timeline: &Timeline, account: &mut Account) {
    let mut nodes = BTreeSet::new();
    let mut folders = BTreeSet::new();
    for (node, counters) in &timeline.counters {
        let found = counters.keys().filter_map(|name| name.strip_prefix(OUT_OF_REACH));
        for folder in found {
            nodes.insert(node.as_str());
            folders.insert(folder);
        }
    }
    let Some(first) = nodes.first() else { return };
    let others = if nodes.len() > 1 { " and other nodes" } else { "" };
    let listed = |quote: &str| {
        let folders: Vec<String> =
            folders.iter().take(NAMES_MAX).map(|it| format!("{quote}{it}{quote}")).collect();
        folders.join(", ")
    };
    account.lacks(
        format!("{first}{others} wrote to {}, which disk faults do not cover", listed("")),
        format!("add `data = [{}]` to the cluster file", listed("\"")),
    );
}

/// Explains why an injected fault does not count: a probe found no effect, or no probe ran.
fn without_effect(injection: &Injection) -> Option<String> {
    let name = injection.name();
    match injection.bit {
        Some(true) => None,
        Some(false) if injection.ceased => Some(format!(
            "{name} took effect, but a probe just before the heal found that the effect had \
                 stopped"
        )),
        Some(false) if injection.bite_probe.as_ref().and_then(failed_command).is_some() => None,
        Some(false) => {
            Some(format!("{name} had no effect, according to the probe that verifies it"))
        }
        None if injection.went_past_asked() => Some(format!(
            "{name} was never verified by a probe, so there is no evidence that it took effect"
        )),
        None => Some(format!("{name} was started but never applied")),
    }
}

/// Returns the output of a user-defined fault command that failed on any of its nodes.
fn failed_command(probe: &serde_json::Value) -> Option<String> {
    let of_nodes = probe["proofs"].as_array().into_iter().flatten();
    let mut answers = std::iter::once(probe).chain(of_nodes).map(|proof| &proof["answered"]);
    let said = answers.find(|answered| answered["ok"] == false)?["said"].as_str()?;
    // Squall's own requests have responses too; keep only those of `fault.*` commands.
    said.contains(" of `fault.").then(|| crate::escape::visible(said, ANSWER_CHARS_MAX))
}

/// Reports a fault stage that is missing although a later one was recorded. Without it, the
/// interval in which the fault was active is unknown.
fn missing_stage(injection: &Injection) -> Option<String> {
    let healed = injection.healed_ns.is_some();
    let missing = [
        ("asked", injection.asked_ns.is_none()),
        ("applied", injection.applied_ns.is_none() && injection.went_past_asked()),
        ("heal-asked", injection.heal_asked_ns.is_none() && healed),
    ];
    let (stage, _) = missing.into_iter().find(|(_, missing)| *missing)?;
    Some(format!("the history has no `{stage}` event for {}", injection.name()))
}
