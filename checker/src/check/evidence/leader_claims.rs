//! Reads the nodes' claims of leadership from a history, and finds the leader changes in them.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::History;
use crate::history::mark::HarnessEvent;

/// A node's statement that it leads, or that it no longer does.
#[derive(Debug, Clone, Copy)]
pub struct LeaderClaim<'a> {
    /// Name of the node.
    pub node: &'a str,
    /// Whether the node leads from now on.
    pub leads: bool,
    /// The group that the claim is about, in a store with several leaders.
    pub group: Option<&'a str>,
}

/// Returns all leadership claims with their times in nanoseconds, in history order.
pub fn leader_claims(history: &History) -> Vec<(u64, LeaderClaim<'_>)> {
    let claims = history.events().filter_map(|(time_ns, event)| match event {
        HarnessEvent::LeaderClaim { node, leads, group } => {
            Some((time_ns, LeaderClaim { node, leads: *leads, group: group.as_deref() }))
        }
        _ => None,
    });
    claims.collect()
}

/// Returns the times at which a node took over leadership from another.
///
/// Two cases are not takeovers:
/// - A leader steps down and later resumes, with no other leader in between.
/// - A node is already leader when it first responds. This happens in stores with one leader per
///   shard.
pub(super) fn leader_change_times_ns(claims: &[(u64, LeaderClaim<'_>)]) -> Vec<u64> {
    let (mut answered, mut claiming) = (BTreeSet::new(), BTreeSet::new());
    // The nodes that claim to lead; while there are none, the last one that did.
    let mut leaders = BTreeSet::new();
    let mut changes = Vec::new();
    for &(time_ns, LeaderClaim { node, leads, .. }) in claims {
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
pub(super) fn sole_leader_at<'a>(
    claims: &[(u64, LeaderClaim<'a>)],
    time_ns: u64,
) -> Option<&'a str> {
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

/// Returns the times at which a node took over one group from another node.
///
/// A former leader often repeats its claim for a moment when it returns, so its claim counts only
/// once the current leader has withdrawn. A claim that has had a rival since before the first
/// fault, at `faults_ns`, never counts.
pub(super) fn group_change_times_ns(claims: &[(u64, LeaderClaim<'_>)], faults_ns: u64) -> Vec<u64> {
    let (mut has_claimed, mut claiming) = (BTreeSet::new(), BTreeMap::new());
    let (mut leader, mut changes) = (None, Vec::new());
    for &(time_ns, LeaderClaim { node, leads, .. }) in claims {
        let is_newcomer = leads && has_claimed.insert(node) && time_ns >= faults_ns;
        if leads {
            claiming.insert(node, time_ns);
        } else {
            claiming.remove(node);
        }
        if !is_newcomer && leader.is_some_and(|leader| claiming.contains_key(leader)) {
            continue;
        }
        let Some((&successor, &since_ns)) = claiming.iter().max_by_key(|(_, ns)| **ns) else {
            continue;
        };
        let is_change = leader.replace(successor).is_some_and(|former| former != successor);
        if is_change && since_ns >= faults_ns.min(time_ns) {
            changes.push(since_ns);
        }
    }
    changes
}
