//! Counts the faults that hit a leader, and the failovers that followed them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::EvidenceCheckInputs;
use super::leaders::LeadershipClaims;

/// A leader change counts for a fault until this long after its heal, or for the role's failover
/// time if that is longer. An election may outlast a quick restart.
const AFTERMATH_MS_MIN: u64 = 2_000;

/// How long after its request was carried out a leader change may be seen.
const HANDOVER_NS: u64 = 1_000_000_000;

/// The faults of a run that hit a leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct LeaderFaultCount {
    /// Number of faults that stopped or paused a leader or one of its programs, or cut it off from
    /// other nodes.
    pub faults: u64,
    /// Number of those faults after which another node took over, without being asked to.
    pub failovers: u64,
    /// Number of those faults that cut a leader off from all other nodes.
    pub isolations: u64,
}

/// The ids of the faults that make up a [`LeaderFaultCount`].
#[derive(Default)]
pub(super) struct LeaderFaults {
    faults: BTreeSet<u64>,
    failovers: BTreeSet<u64>,
    isolations: BTreeSet<u64>,
}

impl LeaderFaults {
    /// Adds the faults on the leaders of one role or group. Each leader change counts for the latest
    /// such fault before it.
    pub(super) fn add(&mut self, context: &EvidenceCheckInputs<'_>, claims: &LeadershipClaims<'_>) {
        let aftermath_ms = claims.role.takes_over_ms.unwrap_or(0).max(AFTERMATH_MS_MIN);
        // For the start of each fault: its id, and the end of its aftermath.
        let mut hits = BTreeMap::new();
        for fault in context.timeline.injected_under_load().filter(|fault| fault.bit == Some(true))
        {
            let Some(began_ns) = fault.began_ns() else { continue };
            let effect = fault.effect();
            let leader = claims.latest_leader_at(began_ns);
            let Some(leader) = leader.filter(|it| effect.disables(it, &claims.role.nodes)) else {
                continue;
            };
            self.faults.insert(fault.id);
            let is_cut =
                |from: &str, to: &str| effect.cuts.iter().any(|it| it.0 == from && it.1 == to);
            let mut others = context.header.nodes.iter().filter(|node| *node != leader);
            if !effect.cuts.is_empty() && others.all(|it| is_cut(leader, it) && is_cut(it, leader))
            {
                self.isolations.insert(fault.id);
            }
            let healed_ns = fault.heal_asked_ns.unwrap_or(u64::MAX);
            let until_ns = healed_ns.saturating_add(aftermath_ms.saturating_mul(1_000_000));
            hits.insert(began_ns, (fault.id, until_ns));
        }
        for change_ns in claims.changes_ns.iter().filter(|ns| !is_requested(context, claims, **ns))
        {
            let mut earlier = hits.range(..=change_ns).map(|(_, hit)| hit);
            self.failovers.extend(earlier.rfind(|(_, until)| until >= change_ns).map(|hit| hit.0));
        }
    }

    pub(super) fn count(&self) -> LeaderFaultCount {
        let [faults, failovers, isolations] =
            [&self.faults, &self.failovers, &self.isolations].map(|ids| ids.len() as u64);
        LeaderFaultCount { faults, failovers, isolations }
    }
}

/// Returns whether the leader change at `change_ns` is one that Squall asked for: a transfer to the new
/// leader, or the removal of the old one.
fn is_requested(
    context: &EvidenceCheckInputs<'_>,
    claims: &LeadershipClaims<'_>,
    change_ns: u64,
) -> bool {
    context.timeline.injected().any(|fault| {
        let subject = match fault.kind.as_str() {
            "transfer" => claims.latest_leader_at(change_ns.saturating_add(1)),
            "membership" | "shrink" | "replace" => {
                claims.latest_leader_at(change_ns.saturating_sub(1))
            }
            _ => return false,
        };
        let period = fault.asked_ns.zip(fault.applied_ns);
        period.is_some_and(|(from_ns, to_ns)| {
            (from_ns..to_ns.saturating_add(HANDOVER_NS)).contains(&change_ns)
        }) && subject.is_some_and(|node| fault.effect().is_aimed_at(node))
    })
}
