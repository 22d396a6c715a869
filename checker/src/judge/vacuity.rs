//! The rule that a run must have proved something.
//!
//! Source: docs/verdicts.md, vacuity (a) to (h). A run whose faults did nothing, or
//! whose clients did nothing, says nothing about the system, however green it looks (the field's
//! tools report such runs as passed: openraft #1975). It is judged only where all phases ran: what
//! is missing from a prefix may just not have come yet.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::RuleFinding;
use super::fruitless;
use super::idle;
use super::rare;
use super::timeline::{Injection, Timeline};
use crate::history::History;
use crate::history::formats::interpret::{has_read, keys_of};
use crate::history::mark::{Header, LATENCY_US, OUT_OF_REACH, REFUSED, REPLICAS_REFUSE};
use crate::history::operation::{Function, KeyId, Operation, Outcome};
use crate::history::values::ValueId;
use crate::model::Value;
use crate::trace::raft::RaftRules;
use crate::verdict::Verdict;

const RULE: &str = "vacuity";

/// Fewest conclusive operations before the first fault, and again after the last heal
/// (docs/verdicts.md gives the number).
pub const OPERATIONS_MIN: usize = 100;

/// One-way trips of an operation on a distant cluster: to the leader, from there to a majority and
/// back, and home.
const TRIPS_PER_OPERATION: u64 = 4;

/// Longest list of keys or nodes that a sentence spells out.
const NAMES_MAX: usize = 5;

/// For a file without a recorded run, and for a run that a person ended early: vacuous only if
/// nothing in it concludes.
pub(super) fn of_nothing(history: &History) -> Vec<RuleFinding> {
    if history.feeds.event_count() > 0
        || history.operations.iter().any(|operation| observes(history, operation))
    {
        return Vec::new();
    }
    vec![RuleFinding::new(RULE, Verdict::Vacuous, "no operation in this history reports a result")]
}

/// Whether an operation says something about the state that it found. A write that was acknowledged
/// does not: any store can answer `ok`. A lock that was granted was free, and a compare-and-set
/// that was done found what it expected.
fn observes(history: &History, operation: &Operation) -> bool {
    let returned_more = |seen: ValueId| seen != ValueId::NULL && seen != operation.argument;
    match (operation.outcome, history.function(operation)) {
        (Outcome::Unknown, _) => false,
        (Outcome::Fail, _) => operation.observed().is_some(),
        (Outcome::Ok, "write") => false,
        // What was taken out of an account was there.
        (Outcome::Ok, "transfer") if takes_out(&Value::of(history, operation.argument)) => true,
        (
            Outcome::Ok,
            "release" | "add" | "remove" | "append" | "enqueue" | "inc" | "dec" | "increment"
            | "decrement" | "transfer",
        ) => operation.observed().is_some_and(returned_more),
        (Outcome::Ok, "txn") => {
            operation.observed().is_some_and(|seen| has_read(&history.value(seen)))
        }
        (Outcome::Ok, _) => true,
    }
}

/// Whether this is an amount below 0, by itself or with its account.
fn takes_out(transfer: &Value) -> bool {
    let amount = transfer.pair().map(|(_, amount)| amount);
    amount.as_ref().unwrap_or(transfer).integer().is_some_and(|amount| amount < 0)
}

/// For a file without a recorded run: what it does not prove, although it may be valid.
pub(super) fn unobserved(history: &History) -> Vec<String> {
    if history.header.is_some() {
        return Vec::new();
    }
    unobserved_keys(history).into_iter().chain(fruitless::faults(history)).collect()
}

/// How many keys have operations, and none that says what it saw.
fn unobserved_keys(history: &History) -> Option<String> {
    if history.keys.len() < 2 {
        return None;
    }
    let (mut done, mut seen) = (vec![false; history.keys.len()], vec![false; history.keys.len()]);
    for operation in &history.operations {
        if let Some(key) = operation.key {
            done[key.index()] = true;
            seen[key.index()] |= observes(history, operation);
        }
    }
    let (all, blind) = (
        done.iter().filter(|done| **done).count(),
        done.iter().zip(&seen).filter(|(done, seen)| **done && !**seen).count(),
    );
    (blind > 0 && blind < all).then(|| {
        format!("{blind} of {all} keys were never observed: no operation on them reports a result")
    })
}

/// For a complete recorded run: one finding for everything that proved nothing.
pub(super) fn of_run(
    header: &Header,
    history: &History,
    timeline: &Timeline,
    raft: Option<&RaftRules>,
) -> Vec<RuleFinding> {
    let mut found = Vec::new();
    // A command of the user's that fails or hangs is the cause of what else is missing.
    let has_failed = |it: &&Injection| it.bite_probe.as_ref().and_then(failed_command).is_some();
    let (failed, others): (Vec<_>, Vec<_>) = timeline.injected().partition(has_failed);
    found.extend(failed.into_iter().filter_map(without_effect));
    found.extend(too_few_operations(header, history, timeline));
    found.extend(unread_keys(history, timeline));
    found.extend(silent_nodes(header, history, timeline));
    found.extend(kinds_that_never_bit(header, timeline));
    found.extend(data_out_of_reach(timeline));
    found.extend(others.into_iter().filter_map(without_effect));
    found.extend(timeline.injected().filter_map(with_a_gap));
    if idle::during_the_faults(header, history, timeline) {
        found.push(
            "no operation began or ended during the faults, although they left a majority of the nodes connected"
                .into(),
        );
    }
    found.extend(rare::no_election(header, timeline, raft));
    found.extend(rare::no_success_after_a_retry(header, timeline));
    found.into_iter().map(|message| RuleFinding::new(RULE, Verdict::Vacuous, message)).collect()
}

/// Whether an operation says something about the system: it was done, or it failed and reports what
/// it saw instead (`{"kind": "mismatch", "seen": 5}`). A mere refusal proves nothing.
pub fn is_conclusive(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Ok => true,
        Outcome::Fail => operation.observed().is_some(),
        Outcome::Unknown => false,
    }
}

/// How many operations prove something. Across a distance clients do fewer in the same time: what
/// they can do in one second is then enough, if each has done one.
fn operations_min(header: &Header) -> usize {
    let clients = u64::from(header.clients.max(1));
    let latency_us = header.extra.get(LATENCY_US).and_then(serde_json::Value::as_u64).unwrap_or(0);
    let in_a_second = (clients * 1_000_000)
        .checked_div(latency_us.saturating_mul(TRIPS_PER_OPERATION))
        .map_or(usize::MAX, |count| usize::try_from(count.max(clients)).unwrap_or(usize::MAX));
    OPERATIONS_MIN.min(in_a_second)
}

/// (a) at least 100 operations before the first fault, and 100 after the last heal; 100 in all
/// without faults. Fewer where nodes are far from each other ([`operations_min`]).
fn too_few_operations(header: &Header, history: &History, timeline: &Timeline) -> Vec<String> {
    let least = operations_min(header);
    let conclusive = || history.operations.iter().filter(|operation| is_conclusive(operation));
    let too_few = |count: usize, when: &str| {
        (count < least).then(|| {
            format!(
                "{count} conclusive operations {when}, but at least {least} are needed; use a longer `--time` or a higher `--rate`"
            )
        })
    };
    let Some(first_fault_ns) = timeline.injected().filter_map(Injection::began_ns).min() else {
        return too_few(conclusive().count(), "in all").into_iter().collect();
    };
    let before = conclusive()
        .filter(|operation| {
            operation.returned_ns().is_some_and(|returned_ns| returned_ns <= first_fault_ns)
        })
        .count();
    let mut found: Vec<String> = too_few(before, "before the first fault").into_iter().collect();
    match last_heal_ns(timeline) {
        Ok(last_heal_ns) => {
            let after =
                conclusive().filter(|operation| operation.invoked_ns >= last_heal_ns).count();
            found.extend(too_few(after, "after the last heal"));
        }
        Err(unhealed) => found.push(format!(
            "the heal of {} was never verified, so nothing is proved after it",
            unhealed.name()
        )),
    }
    found
}

/// The moment from which no fault was in force, or the first fault that was never seen healed.
fn last_heal_ns(timeline: &Timeline) -> Result<u64, &Injection> {
    let mut last_ns = 0;
    // One that was only asked for never came into force, and (d) says so.
    for injection in timeline.injected().filter(|injection| injection.went_past_asked()) {
        match injection.healed_ns {
            Some(healed_ns) if injection.healed.is_some() => last_ns = last_ns.max(healed_ns),
            _ => return Err(injection),
        }
    }
    Ok(last_ns)
}

/// (b) every key written has a successful final read. A write of unknown outcome counts as written:
/// it may have happened.
fn unread_keys(history: &History, timeline: &Timeline) -> Option<String> {
    let may_have_written = |operation: &&Operation| {
        matches!(operation.f, Function::Write | Function::Cas) && operation.outcome != Outcome::Fail
    };
    if let Some(message) = unread_of_transactions(history, timeline) {
        return Some(message);
    }
    // In order of first appearance, in which the history numbers its keys.
    let written: BTreeSet<KeyId> = history
        .operations
        .iter()
        .filter(may_have_written)
        .filter_map(|operation| operation.key)
        .collect();
    let read: BTreeSet<KeyId> =
        final_reads(history, timeline).filter_map(|operation| operation.key).collect();
    let unread: Vec<&str> =
        written.difference(&read).filter_map(|key| history.keys.get(key.index())).collect();
    listed(
        &unread,
        "key",
        "was written but has no successful final read",
        "were written but have no successful final read",
    )
}

/// The same for keys that transactions wrote.
fn unread_of_transactions(history: &History, timeline: &Timeline) -> Option<String> {
    let is_txn = |operation: &&Operation| history.function(operation) == "txn";
    let changes = history
        .operations
        .iter()
        .filter(is_txn)
        .filter(|operation| operation.outcome != Outcome::Fail);
    let mut unread: BTreeSet<String> =
        changes.flat_map(|operation| keys_of(&history.value(operation.argument), false)).collect();
    for operation in final_reads(history, timeline).filter(is_txn) {
        for key in keys_of(&history.value(operation.argument), true) {
            unread.remove(&key);
        }
    }
    let unread: Vec<&str> = unread.iter().map(String::as_str).collect();
    listed(
        &unread,
        "key",
        "was written but has no successful final read",
        "were written but have no successful final read",
    )
}

/// (b) every live node answered a final read.
fn silent_nodes(header: &Header, history: &History, timeline: &Timeline) -> Option<String> {
    let final_ns = timeline.phase_began_ns(FINAL).unwrap_or(u64::MAX);
    let may_refuse =
        header.extra.get(REPLICAS_REFUSE).and_then(serde_json::Value::as_bool).unwrap_or(false);
    let refused = |operation: &&Operation| {
        may_refuse
            && operation.invoked_ns >= final_ns
            && history.error_kind(operation) == Some(REFUSED)
    };
    let answered: BTreeSet<&str> = final_reads(history, timeline)
        .chain(history.operations.iter().filter(refused))
        .filter_map(|operation| history.node(operation))
        .collect();
    let dead = dead_at(timeline, final_ns);
    let silent: Vec<&str> = header
        .nodes
        .iter()
        .map(String::as_str)
        .filter(|node| !answered.contains(node) && !dead.contains(node))
        .collect();
    listed(
        &silent,
        "node",
        "is alive but answered no final read",
        "are alive but answered no final read",
    )
}

/// The phase in which every key is read once more, from every live node.
const FINAL: &str = "final";

fn final_reads<'a>(
    history: &'a History,
    timeline: &Timeline,
) -> impl Iterator<Item = &'a Operation> {
    let began_ns = timeline.phase_began_ns(FINAL);
    history.operations.iter().filter(move |operation| {
        operation.outcome == Outcome::Ok
            && began_ns.is_some_and(|began_ns| operation.invoked_ns >= began_ns)
            && (operation.f == Function::Read || observes(history, operation))
    })
}

/// Nodes whose process had ended by `time_ns` and was not seen ready again since.
fn dead_at(timeline: &Timeline, time_ns: u64) -> BTreeSet<&str> {
    let ended: BTreeMap<&str, u64> = timeline
        .exits
        .iter()
        .filter(|exit| exit.time_ns <= time_ns)
        .map(|exit| (exit.node.as_str(), exit.time_ns))
        .collect();
    let back_since = |node: &str, ended_ns: u64| {
        timeline.readiness.iter().any(|ready| {
            ready.ok && ready.node == node && (ended_ns..=time_ns).contains(&ready.time_ns)
        })
    };
    ended
        .into_iter()
        .filter(|(node, ended_ns)| !back_since(node, *ended_ns))
        .map(|(node, _)| node)
        .collect()
}

/// (c) each requested kind bit at least once.
fn kinds_that_never_bit(header: &Header, timeline: &Timeline) -> Vec<String> {
    let mut found = Vec::new();
    for kind in &header.requested {
        let of_kind = || timeline.injections.iter().filter(|injection| injection.kind == *kind);
        let first_reason = of_kind().find_map(|injection| injection.skipped.as_deref());
        match first_reason {
            None if of_kind().next().is_none() => {
                found.push(format!("{kind} was requested but never injected"))
            }
            Some(reason) if of_kind().all(|injection| injection.skipped.is_some()) => {
                found.push(format!(
                    "{kind} was requested, but all injections were skipped: {reason}"
                ));
            }
            // Something of this kind was injected: if it did not bite, (d) says so of each.
            _ => {}
        }
    }
    found
}

/// (h) all that nodes wrote during the load lies on the disks that faults reach.
fn data_out_of_reach(timeline: &Timeline) -> Option<String> {
    let mut nodes = BTreeSet::new();
    let mut folders = BTreeSet::new();
    for (node, counters) in &timeline.counters {
        let found = counters.keys().filter_map(|name| name.strip_prefix(OUT_OF_REACH));
        for folder in found {
            nodes.insert(node.as_str());
            folders.insert(folder);
        }
    }
    let first = nodes.first()?;
    let others = if nodes.len() > 1 { " and others" } else { "" };
    let listed = |quote: &str| {
        let folders: Vec<String> =
            folders.iter().take(NAMES_MAX).map(|it| format!("{quote}{it}{quote}")).collect();
        folders.join(", ")
    };
    Some(format!(
        "{first}{others} wrote to {}, where no fault of a disk reaches; add `data = [{}]` to the cluster file",
        listed(""),
        listed("\"")
    ))
}

/// (d) no injected fault has a negative probe, neither at its beginning nor before its heal, and
/// none went without one.
fn without_effect(injection: &Injection) -> Option<String> {
    let name = injection.name();
    match injection.bit {
        Some(true) => None,
        Some(false) if injection.ceased => {
            Some(format!("{name} took effect, but its probe before the heal saw no effect"))
        }
        Some(false) => Some(match injection.bite_probe.as_ref().and_then(failed_command) {
            Some(said) => format!("{name} had no effect: {said}; mend it in the cluster file"),
            None => format!("{name} had no effect: its probe saw none"),
        }),
        None if injection.went_past_asked() => {
            Some(format!("{name} was never probed, so nothing shows that it took effect"))
        }
        None => Some(format!("{name} was started but never applied")),
    }
}

/// What a command of the user's said that did not do its work, on any of its nodes.
fn failed_command(probe: &serde_json::Value) -> Option<String> {
    let of_nodes = probe["proofs"].as_array().into_iter().flatten();
    let mut answers = std::iter::once(probe).chain(of_nodes).map(|proof| &proof["answered"]);
    let said = answers.find(|answered| answered["ok"] == false)?["said"].as_str()?;
    // Requests of Squall's own are answered, too.
    said.contains(" of `fault.").then(|| crate::escape::visible(said, 300))
}

/// A stage that must have come before one that is there. Without it nobody knows from when to when
/// the fault was in force.
fn with_a_gap(injection: &Injection) -> Option<String> {
    let healed = injection.healed_ns.is_some();
    let missing = [
        ("asked", injection.asked_ns.is_none()),
        ("applied", injection.applied_ns.is_none() && injection.went_past_asked()),
        ("heal-asked", injection.heal_asked_ns.is_none() && healed),
    ];
    let (stage, _) = missing.into_iter().find(|(_, missing)| *missing)?;
    Some(format!("{} has no stage `{stage}` in the history", injection.name()))
}

/// `key k1, k2 and 7 more were written …`; nothing for no names.
fn listed(names: &[&str], noun: &str, one: &str, many: &str) -> Option<String> {
    let spelled = names.iter().take(NAMES_MAX).copied().collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        1 => Some(format!("{noun} {spelled} {one}")),
        count if count <= NAMES_MAX => Some(format!("{noun}s {spelled} {many}")),
        count => Some(format!("{noun}s {spelled} and {} more {many}", count - NAMES_MAX)),
    }
}
