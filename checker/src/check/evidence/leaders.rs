//! Checks that a run exercised failover. Most data loss in a replicated store needs a leader
//! change, so a run without one proves little.
//!
//! The harness continuously polls every node for whether it is the leader, and records each change.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use super::{EvidenceCheckInputs, RunEvidence};
use crate::check::idle::{NodeFaultEffect, has_connected_majority, parse_fault_effect};
use crate::check::rare_states::intermittent_fault_on_time_ns;
use crate::check::timeline::InjectionRecord;
use crate::history::History;
use crate::seconds::seconds;

/// Function name (`:f`) of the history event that marks the start of leader polling. Its value
/// contains `takes_over_ms` if the cluster file declares a failover time.
pub const LEADER_WATCH: &str = "leader-watch";

/// The `f` of an event that records whether a node claims leadership:
/// `{"node": "n1", "leads": true}`.
pub const LEADER_CLAIM: &str = "leader-claim";

const NS_PER_MS: u64 = 1_000_000;

/// The value of a [`LEADER_CLAIM`] line.
#[derive(Deserialize)]
struct LeaderClaim<'a> {
    node: &'a str,
    leads: bool,
}

/// Counts the leader changes. Reports missing evidence if a fault should have caused a failover,
/// but no new leader was seen.
pub(super) fn check_failover(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let Some(watch) = context.history.harness_events(LEADER_WATCH).next() else { return };
    let claims = leader_claims(context.history);
    let changes = leader_change_times_ns(&claims);
    evidence.leader_changes = Some(changes.len() as u64);
    let failover_ns = watch.value["takes_over_ms"].as_u64().map(|ms| ms.saturating_mul(NS_PER_MS));
    let forcing = failover_ns.and_then(|failover_ns| {
        context
            .timeline
            .injected()
            .find_map(|it| expected_failover_for_fault(context, it, &claims, failover_ns))
    });
    match forcing {
        Some((message, began_ns)) if changes.iter().all(|change_ns| *change_ns < began_ns) => {
            evidence.record_missing_essential_evidence(
                message,
                "measure the failover time with the client self-test and set `takes_over` to it; \
                 remove `takes_over` if the store does not fail over",
            );
        }
        _ if !changes.is_empty() => {}
        _ if claims.iter().all(|(_, claim)| !claim.leads) => evidence
            .record_missing_minor_evidence(
                "no failover was tested: no node ever reported being the leader",
                "check the `leader` setting in the cluster file",
            ),
        _ => evidence.record_missing_minor_evidence(
            "no failover was tested: the leader never changed",
            match (failover_ns, watch.value["described"].as_bool()) {
                (None, Some(true)) => {
                    "set `takes_over` (the failover time) in the cluster file, so that faults \
                     last long enough to cause a failover"
                }
                _ => {
                    "to cause a failover, the leader must be killed, paused or partitioned for \
                     longer than a failover takes; adjust `--faults` and `--time`"
                }
            },
        ),
    }
}

fn leader_claims(history: &History) -> Vec<(u64, LeaderClaim<'_>)> {
    let lines = history.harness_events(LEADER_CLAIM);
    lines
        .filter_map(|line| Some((line.time, LeaderClaim::deserialize(&line.value).ok()?)))
        .collect()
}

/// Returns the times at which a node took over leadership from another.
///
/// Two cases are not takeovers:
/// - A leader steps down and later resumes, with no other leader in between.
/// - A node is already leader when it first responds. This happens in stores with one leader per
///   shard.
fn leader_change_times_ns(claims: &[(u64, LeaderClaim<'_>)]) -> Vec<u64> {
    let (mut answered, mut claiming) = (BTreeSet::new(), BTreeSet::new());
    // The nodes that claim to lead; while there are none, the last one that did.
    let mut leaders = BTreeSet::new();
    let mut changes = Vec::new();
    for &(time_ns, LeaderClaim { node, leads }) in claims {
        let is_first_answer = answered.insert(node);
        if leads {
            if !is_first_answer && !leaders.is_empty() && !leaders.contains(node) {
                changes.push(time_ns);
            }
            claiming.insert(node);
        } else {
            claiming.remove(node);
        }
        if !claiming.is_empty() {
            leaders.clone_from(&claiming);
        }
    }
    changes
}

/// Returns the node that claimed leadership at `time_ns`, if exactly one did.
fn sole_leader_at<'a>(claims: &[(u64, LeaderClaim<'a>)], time_ns: u64) -> Option<&'a str> {
    let mut claiming = BTreeSet::new();
    for (_, claim) in claims.iter().take_while(|(claimed_ns, _)| *claimed_ns <= time_ns) {
        if claim.leads {
            claiming.insert(claim.node)
        } else {
            claiming.remove(claim.node)
        };
    }
    claiming.first().copied().filter(|_| claiming.len() == 1)
}

/// Checks whether the fault `injection` should have caused a failover. It should if it disabled the
/// sole leader for at least `failover_ns`, and other nodes could have taken over.
///
/// If so, returns an error message for the case that no failover followed, and the time at which
/// the fault began.
fn expected_failover_for_fault(
    context: &EvidenceCheckInputs<'_>,
    injection: &InjectionRecord,
    leader_claims: &[(u64, LeaderClaim<'_>)],
    failover_ns: u64,
) -> Option<(String, u64)> {
    let (began_ns, ended_ns) = (injection.began_ns()?, injection.heal_asked_ns?);
    let lasted_ns = ended_ns.saturating_sub(injection.applied_ns?);
    let lasted_ns = lasted_ns.min(intermittent_fault_on_time_ns(injection).unwrap_or(u64::MAX));
    if lasted_ns < failover_ns || injection.bit != Some(true) {
        return None;
    }
    let (nodes, leader) = (&context.header.nodes, sole_leader_at(leader_claims, began_ns)?);
    let own = disabled_nodes_and_links(injection)?;
    let is_cut = |from: &str, to: &str| own.cuts.iter().any(|cut| cut.0 == from && cut.1 == to);
    let n_cut_off =
        nodes.iter().filter(|node| is_cut(leader, node) && is_cut(node, leader)).count();
    let is_unavailable = own.down.iter().chain(&own.paused).any(|node| node == leader)
        || (n_cut_off > 0 && 2 * (nodes.len() - n_cut_off) <= nodes.len());
    // A concurrent fault with unknown effects may have prevented the failover.
    let overlaps = |other: &&InjectionRecord| {
        other.id != injection.id
            && other.began_ns().is_some_and(|other_ns| other_ns < ended_ns)
            && other.healed_ns.is_none_or(|other_ns| other_ns > began_ns)
    };
    let others = context.timeline.injected().filter(overlaps).map(parse_fault_effect);
    let mut effects: Vec<NodeFaultEffect> = others.collect::<Option<_>>()?;
    // In a two-node cluster, the standby takes over without a majority.
    let is_standby_left =
        nodes.len() == 2 && effects.is_empty() && own.down.len() + own.paused.len() == 1;
    effects.push(own);
    let message = format!(
        "no failover happened, although {} made the leader {leader} unavailable for {} and the \
         failover time (`takes_over`) is {}",
        injection.name(),
        seconds(lasted_ns),
        seconds(failover_ns)
    );
    (is_unavailable && (is_standby_left || has_connected_majority(nodes, &effects)))
        .then_some((message, began_ns))
}

/// Returns the nodes that a fault stopped or paused, and the links that it cut. Other effects, such
/// as data lost in a power failure, are ignored.
fn disabled_nodes_and_links(injection: &InjectionRecord) -> Option<NodeFaultEffect> {
    let mut state =
        injection.resolved.as_ref()?.get("resolved")?.get("state")?.as_object()?.clone();
    state.retain(|field, _| ["cuts", "down", "paused"].contains(&field.as_str()));
    NodeFaultEffect::deserialize(&Value::Object(state)).ok()
}
