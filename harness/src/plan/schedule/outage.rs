//! Computes how long a fault schedule leaves the cluster without a majority of nodes.

use std::collections::BTreeMap;

use crate::plan::RunPlan;
use crate::stores::roles::NodeRole;

/// If the cluster lacks a majority for at least this percentage of the fault phase, too few
/// operations can succeed for the run to prove much.
const OUTAGE_THRESHOLD_PERCENT: u64 = 90;

/// The start or end of a fault that makes nodes unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct OutageEvent {
    at_ms: u64,
    /// True for the end of a fault, false for its start. Starts sort before ends that have the same
    /// time, so that a fault cannot end before it starts.
    is_end: bool,
    extent: AffectedNodeCount,
}

/// Number of nodes that a fault makes unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AffectedNodeCount {
    /// This many nodes, distinct from those that other faults hit.
    Nodes(usize),
    /// A whole failure domain, such as a rack, with this many nodes. They may overlap with the
    /// targets of other faults.
    Domain(usize),
}

/// Counts of the nodes that are unavailable at one moment.
#[derive(Debug, Default)]
struct UnavailableNodes {
    nodes: usize,
    /// Number of active domain failures, by domain size.
    domains: BTreeMap<usize, usize>,
}

impl UnavailableNodes {
    fn apply(&mut self, event: OutageEvent) {
        match (event.extent, event.is_end) {
            (AffectedNodeCount::Nodes(n), false) => self.nodes += n,
            (AffectedNodeCount::Nodes(n), true) => self.nodes -= n,
            (AffectedNodeCount::Domain(size), false) => *self.domains.entry(size).or_default() += 1,
            (AffectedNodeCount::Domain(size), true) => {
                if let Some(times) = self.domains.get_mut(&size) {
                    *times -= 1;
                }
                self.domains.retain(|_, times| *times > 0);
            }
        }
    }

    fn leaves_majority(&self, n_nodes: usize) -> bool {
        let largest = self.domains.last_key_value().map_or(0, |(size, _)| *size);
        2 * n_nodes.saturating_sub(self.nodes.max(largest)) > n_nodes
    }
}

/// Checks whether the cluster would lack a majority of its nodes for nearly the whole fault phase.
/// If so, returns for how long.
///
/// Only faults that are sure to take whole nodes down count. Their targets are assumed to be
/// distinct, since faults skip nodes that are already down. A failed rack or other domain may
/// overlap with any of them.
pub(crate) fn excessive_quorum_loss_ms(plan: &RunPlan) -> Option<u64> {
    let without_ms = total_quorum_loss_ms(plan);
    (without_ms * 100 >= plan.timing.storm_ms * OUTAGE_THRESHOLD_PERCENT).then_some(without_ms)
}

/// Returns the total time for which the schedule leaves no majority, in the role that is hit worst.
fn total_quorum_loss_ms(plan: &RunPlan) -> u64 {
    let roles = plan.system.roles().into_iter().filter(|role| !role.name.is_empty());
    let roles = roles.chain([plan.system.all_nodes_as_one_role()]);
    roles.map(|role| quorum_loss_of_role_ms(plan, &role)).max().unwrap_or(0)
}

fn quorum_loss_of_role_ms(plan: &RunPlan, role: &NodeRole) -> u64 {
    let n_nodes = role.nodes.len();
    let mut events = outage_events(plan, role);
    events.sort_unstable();
    let mut unavailable = UnavailableNodes::default();
    let (mut without_ms, mut since_ms) = (0, 0);
    for event in events {
        if !unavailable.leaves_majority(n_nodes) {
            without_ms += event.at_ms - since_ms;
        }
        since_ms = event.at_ms;
        unavailable.apply(event);
    }
    without_ms
}

fn outage_events(plan: &RunPlan, role: &NodeRole) -> Vec<OutageEvent> {
    let n_nodes = role.nodes.len();
    let own = plan
        .schedule
        .iter()
        .filter(|it| it.role.as_deref().unwrap_or_default() == role.name && it.program.is_none());
    let mut domain_sizes: BTreeMap<&str, usize> = BTreeMap::new();
    let size = |name: &str| plan.topology.as_ref()?.domain(name).map(|(_, nodes)| nodes.len());
    let mut events = Vec::new();
    // The times of an episode are only bounds.
    for injection in own.filter(|injection| injection.episode.is_none()) {
        let (from_ms, to_ms) = (injection.at_ms, injection.at_ms.saturating_add(injection.for_ms));
        let domain = injection.fault.isolated_domain();
        let domain_size = domain
            .map_or(0, |name| *domain_sizes.entry(name).or_insert_with(|| size(name).unwrap_or(0)));
        let extent = [
            AffectedNodeCount::Nodes(injection.fault.n_unavailable_members(n_nodes)),
            AffectedNodeCount::Domain(domain_size),
        ];
        for extent in extent.into_iter().filter(|extent| {
            !matches!(extent, AffectedNodeCount::Nodes(0) | AffectedNodeCount::Domain(0))
        }) {
            events.extend([(from_ms, false), (to_ms, true)].map(|(at_ms, is_end)| OutageEvent {
                at_ms,
                is_end,
                extent,
            }));
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use serde_json::json;
    use squall_nemeses::topology::TopologyShape;

    use super::*;
    use crate::plan::{FaultInjection, tests::plan_with_faults};
    use crate::support::seed::generator;

    /// Reference implementation: counts the milliseconds without a majority one by one.
    fn naive_time_without_majority(plan: &RunPlan) -> u64 {
        let n_nodes = plan.system.nodes() as usize;
        let has_no_majority = |ms: &u64| {
            let in_force = plan
                .schedule
                .iter()
                .filter(|fault| (fault.at_ms..fault.at_ms + fault.for_ms).contains(ms));
            let nodes: usize =
                in_force.clone().map(|fault| fault.fault.n_unavailable_members(n_nodes)).sum();
            let domains = in_force
                .filter_map(|fault| plan.topology.as_ref()?.domain(fault.fault.isolated_domain()?));
            let largest = domains.map(|(_, inside)| inside.len()).max().unwrap_or(0);
            2 * n_nodes.saturating_sub(nodes.max(largest)) <= n_nodes
        };
        (0..100).filter(has_no_majority).count() as u64
    }

    #[test]
    fn overlapping_faults_are_added_up_as_they_are_moment_by_moment() {
        let mut plan = plan_with_faults(&[]);
        plan.topology = Some("2x2x1".parse::<TopologyShape>().map(Into::into).expect("a shape"));
        plan.system = serde_json::from_value(json!({"raft": {"nodes": 4}})).expect("a system");
        let faults = [
            json!({"kill": {"target": {"node": "n1"}}}),
            json!({"pause": {"target": "majority"}}),
            json!({"power": {"hits": "all"}}),
            json!({"rack-down": {"domain": "rack2"}}),
            json!({"rack-down": {"domain": "zone1"}}),
            json!({"clock": {"target": {"node": "n1"}, "shape": "freeze"}}),
        ];
        let mut rng = generator(7, "outage");
        let mut n_without = 0;
        for _ in 0..500 {
            let mut draw = |id: u64| {
                FaultInjection::new(
                    id,
                    rng.random_range(0..50),
                    rng.random_range(0..50),
                    serde_json::from_value(faults[rng.random_range(0..faults.len())].clone())
                        .expect("a fault"),
                )
            };
            plan.schedule = (0..4).map(&mut draw).collect();
            let expected = naive_time_without_majority(&plan);
            assert_eq!(total_quorum_loss_ms(&plan), expected, "{}", plan.to_json());
            n_without += u32::from(expected > 0);
        }
        assert!((100..500).contains(&n_without), "both are tried: {n_without}");
    }
}
