//! Checks that a run exercised failover. Most data loss in a replicated store needs a leader
//! change, so a run without one proves little.
//!
//! The harness continuously polls every node for whether it is the leader, and records each change.

use std::collections::BTreeMap;

use serde::Serialize;

use super::leader_claims::{
    LeaderClaim, group_change_times_ns, leader_change_times_ns, leader_claims, sole_leader_at,
};
use super::leader_faults::LeaderFaults;
use super::{EvidenceCheckInputs, NAME_CHARS_MAX, RunEvidence};
use crate::check::idle::{has_connected_majority, parse_fault_effect};
use crate::check::rare_states::intermittent_fault_on_time_ns;
use crate::escape::printable;
use crate::history::mark::{FaultEffect, HarnessEvent, HistoryHeader, RecordedRole, node_of};
use crate::history::timeline::InjectionRecord;
use crate::seconds::seconds;

const NS_PER_MS: u64 = 1_000_000;

/// The number of leader changes in one role, or in one group of a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FailoverCount {
    /// Name of the role; `None` in a cluster without roles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Name of the group; `None` if the role has a single leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// How often a node took over from another.
    pub leader_changes: u64,
}

/// The claims to one leadership: that of a role, or that of one of its groups.
pub(super) struct LeadershipClaims<'a> {
    pub(super) role: &'a RecordedRole,
    group: Option<&'a str>,
    claims: Vec<(u64, LeaderClaim<'a>)>,
    pub(super) changes_ns: Vec<u64>,
}

impl LeadershipClaims<'_> {
    /// Returns the most recent of the nodes that claim to lead at `time_ns`. A former leader that is
    /// paused or cut off may not have withdrawn its claim.
    pub(super) fn latest_leader_at(&self, time_ns: u64) -> Option<&str> {
        let mut claiming = Vec::new();
        for (_, claim) in self.claims.iter().take_while(|(claimed_ns, _)| *claimed_ns <= time_ns) {
            claiming.retain(|node| *node != claim.node);
            claiming.extend(claim.leads.then_some(claim.node));
        }
        claiming.pop()
    }

    fn has_changed_since(&self, time_ns: u64) -> bool {
        self.changes_ns.iter().any(|change_ns| *change_ns >= time_ns)
    }
}

/// Counts the leader changes of each role and group. Reports missing evidence if a fault should
/// have caused a failover, but no new leader was seen.
pub(super) fn check_failover(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let watch = context.history.events().find_map(|(_, event)| match *event {
        HarnessEvent::LeaderWatch { takes_over_ms, described } => Some((takes_over_ms, described)),
        _ => None,
    });
    let Some((takes_over_ms, is_described)) = watch else { return };
    let (mut counts, mut leader_faults) = (Vec::new(), LeaderFaults::default());
    for mut role in RecordedRole::from_header(context.header).into_iter().filter(|it| it.has_leader)
    {
        if role.name.is_empty() {
            role.takes_over_ms = takes_over_ms;
        }
        let leaderships = leaderships_of_role(context, &role);
        counts.extend(leaderships.iter().map(|leadership| FailoverCount {
            role: Some(role.name.clone()).filter(|name| !name.is_empty()),
            group: leadership.group.map(str::to_owned),
            leader_changes: leadership.changes_ns.len() as u64,
        }));
        leaderships.iter().for_each(|leadership| leader_faults.add(context, leadership));
        if !report_missed_failover(context, &leaderships, evidence) {
            note_untested_failover(&role, &leaderships, is_described, evidence);
        }
    }
    evidence.leader_changes = Some(counts.iter().map(|count| count.leader_changes).sum());
    counts.retain(|count| count.role.is_some() || count.group.is_some());
    evidence.failovers = counts;
    evidence.leader_faults = Some(leader_faults.count());
}

fn leaderships_of_role<'a>(
    context: &EvidenceCheckInputs<'a>,
    role: &'a RecordedRole,
) -> Vec<LeadershipClaims<'a>> {
    let mut by_group: BTreeMap<Option<&str>, Vec<_>> = BTreeMap::new();
    for (time_ns, claim) in leader_claims(context.history) {
        if role.contains(claim.node) {
            by_group.entry(claim.group).or_default().push((time_ns, claim));
        }
    }
    let faults_ns =
        context.timeline.injected_under_load().filter_map(InjectionRecord::began_ns).min();
    let leaderships = by_group.into_iter().map(|(group, claims)| {
        let changes_ns = match group {
            Some(_) => group_change_times_ns(&claims, faults_ns.unwrap_or(u64::MAX)),
            None => leader_change_times_ns(&claims),
        };
        LeadershipClaims { role, group, claims, changes_ns }
    });
    leaderships.collect()
}

/// Reports the first fault that should have caused a failover in one role and did not. Returns
/// whether there was one.
///
/// A group may have no other replica, so it gets only a note if another group failed over.
fn report_missed_failover(
    context: &EvidenceCheckInputs<'_>,
    leaderships: &[LeadershipClaims<'_>],
    evidence: &mut RunEvidence,
) -> bool {
    let missed = leaderships.iter().filter_map(|leadership| {
        let mut faults = context.timeline.injected_under_load();
        let (message, began_ns) =
            faults.find_map(|fault| expected_failover_for_fault(context, fault, leadership))?;
        (!leadership.has_changed_since(began_ns)).then_some((began_ns, message, leadership.group))
    });
    let Some((_, message, group)) = missed.min() else { return false };
    let faults_ns =
        context.timeline.injected_under_load().filter_map(InjectionRecord::began_ns).min();
    let mut others = leaderships.iter().filter(|other| other.group != group);
    if others.any(|other| other.has_changed_since(faults_ns.unwrap_or_default())) {
        let remedy = "check that the group has another replica, or increase `takes_over`";
        evidence.record_missing_minor_evidence(message, remedy);
    } else {
        evidence.has_missed_failover = true;
        evidence.needs_self_test = true;
        evidence.record_missing_essential_evidence(
            message,
            "measure the failover time with the client self-test and set `takes_over` to it; \
             remove `takes_over` if the store does not fail over",
        );
    }
    true
}

/// Adds a note if no leader of `role` ever changed.
fn note_untested_failover(
    role: &RecordedRole,
    leaderships: &[LeadershipClaims<'_>],
    has_cluster_file: bool,
    evidence: &mut RunEvidence,
) {
    if leaderships.iter().any(|leadership| leadership.has_changed_since(0)) {
        return;
    }
    let mut claims = leaderships.iter().flat_map(|leadership| &leadership.claims);
    let (reason, remedy) = if claims.all(|(_, claim)| !claim.leads) {
        // With `leads`, a node that leads nothing makes no claim at all.
        let remedy = match leaderships {
            [] => "check the `leads` setting in the cluster file",
            _ => "check the `leader` setting in the cluster file",
        };
        ("no node ever reported being the leader", remedy)
    } else if role.nodes.len() == 1 && !role.name.is_empty() {
        ("the role has only one node", "increase its `count`")
    } else if role.takes_over_ms.is_none() && has_cluster_file {
        let remedy = "set `takes_over` (the failover time) in the cluster file, so that faults \
                      last long enough to cause a failover";
        ("the leader never changed", remedy)
    } else {
        let remedy = "to cause a failover, the leader must be killed, paused or partitioned for \
                      longer than a failover takes; adjust `--faults` and `--time`";
        ("the leader never changed", remedy)
    };
    let message = format!("no failover was tested{}: {reason}", describe_scope(role, None));
    evidence.record_untested(
        format!("failover{} ({reason})", describe_scope(role, None)),
        message,
        remedy,
    );
}

/// Returns text such as ` in group 3 of the role store`, or nothing for the whole cluster.
fn describe_scope(role: &RecordedRole, group: Option<&str>) -> String {
    let name = printable(&role.name, NAME_CHARS_MAX);
    match (group.map(|group| printable(group, NAME_CHARS_MAX)), name.is_empty()) {
        (None, true) => String::new(),
        (None, false) => format!(" in the role {name}"),
        (Some(group), true) => format!(" in group {group}"),
        (Some(group), false) => format!(" in group {group} of the role {name}"),
    }
}

/// Checks whether the fault `injection` should have caused a failover. It should if it disabled the
/// sole leader for at least its role's failover time, and other nodes could have taken over.
///
/// If so, returns an error message for the case that no failover followed, and the time at which
/// the fault began.
fn expected_failover_for_fault(
    context: &EvidenceCheckInputs<'_>,
    injection: &InjectionRecord,
    leadership: &LeadershipClaims<'_>,
) -> Option<(String, u64)> {
    let LeadershipClaims { role, group, claims, .. } = leadership;
    let failover_ns = role.takes_over_ms.filter(|ms| *ms > 0)?.saturating_mul(NS_PER_MS);
    let (began_ns, ended_ns) = (injection.began_ns()?, injection.heal_asked_ns?);
    let lasted_ns = ended_ns.saturating_sub(injection.applied_ns?);
    let lasted_ns = lasted_ns.min(intermittent_fault_on_time_ns(injection).unwrap_or(u64::MAX));
    if lasted_ns < failover_ns || injection.bit != Some(true) {
        return None;
    }
    let leader = sole_leader_at(claims, began_ns)?;
    let own = injection.effect();
    // A leader that has lost only one of its programs may go on leading.
    let is_stopped = own.down.iter().chain(&own.paused).any(|node| *node == leader);
    if !is_stopped && !is_isolated(context.header, &own, leader, group.is_some()) {
        return None;
    }
    // A concurrent fault with unknown effects may have prevented the failover. Once the store has
    // shown that it fails over, so may a fault from which its other nodes were still catching up.
    let has_failed_over = leadership.changes_ns.first().is_some_and(|ns| *ns < began_ns);
    let calm_ns = began_ns.saturating_sub(if has_failed_over { failover_ns } else { 0 });
    let overlaps = |other: &&InjectionRecord| {
        other.id != injection.id
            && other.began_ns().is_some_and(|other_ns| other_ns < ended_ns)
            && other.healed_ns.is_none_or(|other_ns| other_ns > calm_ns)
    };
    let others = context.timeline.injected_under_load().filter(overlaps).map(parse_fault_effect);
    let mut effects: Vec<FaultEffect<'_>> = others.collect::<Option<_>>()?;
    let is_only_victim = effects.is_empty()
        && own.down.iter().chain(&own.paused).all(|process| node_of(process) == leader)
        && own.cuts.iter().all(|(from, to)| *from == leader || *to == leader);
    // Any other victim may have been the group's only other replica.
    if group.is_some() && !is_only_victim {
        return None;
    }
    // Of two nodes, the standby takes over without a majority.
    let is_standby_left = role.nodes.len() == 2 && is_stopped && is_only_victim;
    effects.push(own);
    let message = format!(
        "no failover happened{}, although {} made the leader {leader} unavailable for {} and the \
         failover time (`takes_over`) is {}",
        describe_scope(role, *group),
        injection.name(),
        seconds(lasted_ns),
        seconds(failover_ns)
    );
    (is_standby_left || has_connected_majority(context.header, &effects))
        .then_some((message, began_ns))
}

/// Returns whether `effect` leaves `leader` without a majority of any role, since a leader may hold
/// its lease through another role. The leader of a group must be cut off from all nodes, because
/// the history does not name the group's replicas.
fn is_isolated(
    header: &HistoryHeader,
    effect: &FaultEffect<'_>,
    leader: &str,
    leads_group: bool,
) -> bool {
    let is_cut = |from: &str, to: &str| effect.cuts.iter().any(|cut| cut.0 == from && cut.1 == to);
    let is_reachable = |node: &&String| !(is_cut(leader, node) && is_cut(node, leader));
    RecordedRole::from_header(header).iter().all(|role| {
        let mut reachable = role.nodes.iter().filter(is_reachable);
        2 * reachable.clone().count() <= role.nodes.len()
            && (!leads_group || reachable.all(|node| node == leader))
    })
}
