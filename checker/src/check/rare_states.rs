//! Checks that a run reached two rare states: an election after the leader became unavailable, and
//! a success after a retry.
//!
//! Source: evidence-fuzzing §4.3, reading 6, and §6. A client that never succeeded after a timeout
//! hid three bugs, which "at least one operation succeeded after a retry" would have revealed.
//!
//! The election check needs each fault's `resolved.resolved.state` (`down`, `paused`, `cuts`) and,
//! for an intermittent fault, `resolved.beat.on_ms`, the length of one active period. It takes the
//! leader from Raft traces, so it does not apply to other systems.
//!
//! The retry check needs `"retries": true` in the header and `retried_ok`, the number of operations
//! that succeeded after more than one attempt, in the
//! [`Counters`](crate::history::mark::HarnessEvent::Counters) of `clients`.
//! Without that counter it reports nothing.

use super::idle::{has_connected_majority, parse_fault_effect};
use crate::finding::{Rule, RuleFinding, vacuous_finding};
use crate::history::mark::{FaultEffect, HistoryHeader};
use crate::history::timeline::{InjectionRecord, Timeline};
use crate::trace::raft::RaftRules;

const NS_PER_MS: u64 = 1_000_000;

/// A new election is expected once the leader has been unavailable for this many election timeouts.
const ELECTION_TIMEOUTS: u64 = 2;

/// Reports a run in which a fault removed the leader and left a connected majority, yet no leader
/// was elected.
pub(super) fn check_election_after_leader_loss(
    header: &HistoryHeader,
    timeline: &Timeline,
    raft: Option<&RaftRules>,
) -> Option<RuleFinding> {
    let raft = raft?;
    let election_ns = raft.max_election_timeout_ms()?.saturating_mul(NS_PER_MS);
    let origin_ns = header.clock.origin_ns;
    let mut leader_faults = timeline.injected().filter_map(|injection| {
        let (began_ns, ended_ns) = (injection.applied_ns?, injection.heal_asked_ns?);
        let effect = parse_fault_effect(injection)?;
        let leader = raft.leader_at(origin_ns.saturating_add(began_ns))?;
        // For an intermittent fault, only one continuous active period counts.
        let lasted_ns = ended_ns
            .saturating_sub(began_ns)
            .min(intermittent_fault_on_time_ns(injection).unwrap_or(u64::MAX));
        fault_forces_election(
            header,
            &effect,
            leader,
            lasted_ns > election_ns.saturating_mul(ELECTION_TIMEOUTS),
        )
        .then_some((injection, leader, began_ns))
    });
    let (injection, leader, began_ns) = leader_faults.next()?;
    let was_elected =
        raft.election_times_ns().any(|elected_ns| elected_ns > origin_ns.saturating_add(began_ns));
    (!was_elected).then(|| no_election_finding(injection, leader))
}

/// For a fault that repeatedly switches on and off, returns how long it stays on each time. Returns
/// `None` for other faults.
pub(super) fn intermittent_fault_on_time_ns(injection: &InjectionRecord) -> Option<u64> {
    let on_ms = injection.resolved.as_ref()?.on_ms()?;
    Some(on_ms.saturating_mul(NS_PER_MS))
}

fn no_election_finding(injection: &InjectionRecord, leader: &str) -> RuleFinding {
    let name = injection.name();
    let message = format!(
        "{name} made the leader {leader} unavailable, and no new leader was elected afterwards"
    );
    vacuous_finding(
        Rule::Vacuity,
        &message,
        "give the election more time with a longer `--fault-for`",
    )
}

/// Returns whether a fault must lead to a new election: it makes `leader` unavailable, and a
/// majority of the nodes can still communicate. A kill always counts; a pause or partition counts
/// only if `outlasts_election_timeouts`.
fn fault_forces_election(
    header: &HistoryHeader,
    effect: &FaultEffect<'_>,
    leader: &str,
    outlasts_election_timeouts: bool,
) -> bool {
    let is_listed = |nodes: &[&str]| nodes.contains(&leader);
    let cut_off = |node: &&String| {
        let is_between = |&(from, to): &(&str, &str)| {
            (from == leader && to == *node) || (to == leader && from == *node)
        };
        effect.cuts.iter().any(is_between)
    };
    let n_cut_off = header.nodes.iter().filter(cut_off).count();
    let is_isolated =
        2 * (header.nodes.len() - n_cut_off.min(header.nodes.len())) <= header.nodes.len();
    let is_unavailable = is_listed(&effect.down)
        || (outlasts_election_timeouts && (is_listed(&effect.paused) || is_isolated));
    is_unavailable && has_connected_majority(header, std::slice::from_ref(effect))
}

/// Returns a warning if the run never exercised a successful retry, although retries were enabled
/// and faults were injected.
pub(super) fn warn_if_no_retry_succeeded(
    header: &HistoryHeader,
    timeline: &Timeline,
) -> Option<String> {
    let retried_ok = timeline.counters.get("clients")?.get("retried_ok")?;
    let is_missing = header.retries && *retried_ok == 0 && timeline.injected().next().is_some();
    is_missing.then(|| "retries are enabled, but no retried operation succeeded".into())
}
