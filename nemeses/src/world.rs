//! The desired state of the cluster: the combined effect of all active faults.
//!
//! A fault has no undo step. Injecting it registers its desired state under its ID, healing it
//! removes that entry, and the combination of the remaining entries is then applied as a whole.
//! Faults therefore compose, a missed heal cannot leave anything behind, and healing everything
//! means applying the default state.
//!
//! The state has one field per fault mechanism. Each field's type implements [`Compose`], which
//! combines two faults on the same mechanism. `change` computes the difference between
//! two per-node or per-link maps.

mod change;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::change::StateTransition;
use crate::balancer::BalancerFaultState;
use crate::clock::ClockSkew;
pub use crate::compose::Compose;
use crate::disk::DiskFaultState;
use crate::limits::ResourceLimits;
use crate::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use crate::partition::NodeCuts;

/// The fault conditions that should be in effect in the cluster. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DesiredState {
    /// Directed pairs of nodes that should not reach each other.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub cuts: NodeCuts,
    /// Links that should be degraded other than by a partition; unlisted links are healthy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<DirectedLink, LinkQuality>,
    /// Nodes between which the packets should pass [gates](crate::gates).
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub gated: BTreeSet<String>,
    /// Nodes whose processes should be stopped.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub paused: BTreeSet<String>,
    /// Nodes that should not run.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub down: BTreeSet<String>,
    /// Wall-clock skew of each affected node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub clocks: BTreeMap<String, ClockSkew>,
    /// Resource limits by node; unlisted nodes are unlimited.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, ResourceLimits>,
    /// Disk faults by node; unlisted nodes have healthy disks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<String, DiskFaultState>,
    /// Faults of the load balancer in front of the nodes.
    #[serde(skip_serializing_if = "is_balancer_healthy")]
    pub balancer: BalancerFaultState,
    /// Nodes whose TLS certificates should have expired.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub expired: BTreeSet<String>,
    /// User-defined fault commands that should be active, as (fault name, node). The node is empty
    /// for a cluster-wide command.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub commands: BTreeSet<(String, String)>,
    /// Nodes that should be removed from the cluster's membership.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<String>,
    /// Spare nodes, not among the initial members, that should be running as members.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub joined: BTreeSet<String>,
    /// The node to which leadership should be transferred. The transfer happens once, when the
    /// fault is injected, and is not undone by healing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub led_by: Option<String>,
}

fn is_balancer_healthy(balancer: &BalancerFaultState) -> bool {
    *balancer == BalancerFaultState::default()
}

impl Compose for DesiredState {
    fn and(&mut self, other: &DesiredState) {
        self.cuts.and(&other.cuts);
        self.links.and(&other.links);
        self.gated.and(&other.gated);
        self.paused.and(&other.paused);
        self.down.and(&other.down);
        self.clocks.and(&other.clocks);
        self.limits.and(&other.limits);
        self.disks.and(&other.disks);
        self.balancer.and(&other.balancer);
        self.expired.and(&other.expired);
        self.commands.and(&other.commands);
        self.removed.and(&other.removed);
        self.joined.and(&other.joined);
        // The later leadership transfer wins.
        self.led_by = other.led_by.clone().or(self.led_by.take());
    }
}

impl DesiredState {
    /// Returns the desired quality of each unhealthy link, including partition cuts.
    #[must_use]
    pub fn link_qualities(&self) -> BTreeMap<DirectedLink, LinkQuality> {
        let mut links = self.links.clone();
        for (from, to) in &self.cuts {
            links.entry(DirectedLink::new(from, to)).or_default().cut = true;
        }
        links
    }

    /// Returns whether at least one of `nodes` has uncut links to and from the clients.
    #[must_use]
    pub fn can_clients_reach_any(&self, nodes: &[String]) -> bool {
        let is_cut = |pair: DirectedLink| self.links.get(&pair).is_some_and(|quality| quality.cut);
        let is_cut_off = |node: &String| {
            is_cut(DirectedLink::new(CLIENTS, node)) || is_cut(DirectedLink::new(node, CLIENTS))
        };
        !nodes.iter().all(is_cut_off)
    }
}

/// The active faults by ID, each with its desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActiveFaults {
    active: BTreeMap<u64, DesiredState>,
}

impl ActiveFaults {
    /// Registers the desired state of fault `id`, replacing any previous one.
    pub fn inject(&mut self, id: u64, state: DesiredState) {
        self.active.insert(id, state);
    }

    /// Removes fault `id` and returns its desired state; `None` if it is not active.
    pub fn heal(&mut self, id: u64) -> Option<DesiredState> {
        self.active.remove(&id)
    }

    /// Removes all faults, so that the desired state is the default.
    pub fn heal_all(&mut self) {
        self.active.clear();
    }

    /// Returns the IDs of the active faults, in ascending order.
    pub fn active(&self) -> impl Iterator<Item = u64> + '_ {
        self.active.keys().copied()
    }

    /// Returns the composition of the desired states of all active faults.
    #[must_use]
    pub fn desired(&self) -> DesiredState {
        let mut desired = DesiredState::default();
        for state in self.active.values() {
            desired.and(state);
        }
        desired
    }
}

#[cfg(test)]
mod tests {
    use super::change::changed_entries;
    use super::*;

    fn cut(from: &str, to: &str) -> DesiredState {
        DesiredState { cuts: NodeCuts::from([(from.into(), to.into())]), ..DesiredState::default() }
    }

    fn down(node: &str) -> DesiredState {
        DesiredState { down: BTreeSet::from([node.into()]), ..DesiredState::default() }
    }

    fn paused(node: &str) -> DesiredState {
        DesiredState { paused: BTreeSet::from([node.into()]), ..DesiredState::default() }
    }

    #[test]
    fn a_cut_shared_by_two_faults_remains_after_one_is_healed() {
        let mut faults = ActiveFaults::default();
        faults.inject(1, cut("n1", "n2"));
        faults.inject(2, cut("n1", "n2"));
        faults.inject(3, cut("n3", "n1"));
        assert_eq!(faults.desired().cuts.len(), 2);
        assert!(faults.heal(1).is_some());
        assert_eq!(faults.desired().cuts.len(), 2);
        assert!(faults.heal(2).is_some());
        assert_eq!(faults.desired(), cut("n3", "n1"));
        assert!(faults.heal(2).is_none());
    }

    #[test]
    fn a_certificate_change_restarts_the_node_and_keeps_its_pause() {
        let expired =
            DesiredState { expired: BTreeSet::from(["n1".into()]), ..DesiredState::default() };
        let only = BTreeSet::from(["n1".to_owned()]);
        let change = expired.change_from(&DesiredState::default());
        assert_eq!(change.certificates, BTreeMap::from([("n1".to_owned(), true)]));
        assert_eq!((&change.kill, &change.restart), (&only, &only));
        assert!(change.pause.is_empty());
        let (mut before, mut after) = (expired, paused("n1"));
        before.and(&after);
        let healed = after.change_from(&before);
        assert_eq!((&healed.kill, &healed.restart, &healed.pause), (&only, &only, &only));
        // A node that is down picks up the certificate at its next start.
        (before, after) = (before, DesiredState::default());
        before.and(&down("n1"));
        after.and(&down("n1"));
        let change = after.change_from(&before);
        assert!(change.kill.is_empty() && change.restart.is_empty());
        assert_eq!(change.certificates, BTreeMap::from([("n1".to_owned(), false)]));
    }

    #[test]
    fn healing_everything_is_the_default_state() {
        let mut faults = ActiveFaults::default();
        faults.inject(1, cut("n1", "n2"));
        faults.inject(2, down("n3"));
        faults.heal_all();
        assert_eq!((faults.desired(), faults.active().count()), (DesiredState::default(), 0));
    }

    #[test]
    fn a_node_that_comes_back_under_a_pause_is_paused_again() {
        let mut faults = ActiveFaults::default();
        faults.inject(1, paused("n1"));
        let before = faults.desired();
        faults.inject(2, down("n1"));
        let killed = faults.desired();
        assert_eq!(
            killed.change_from(&before),
            StateTransition { kill: BTreeSet::from(["n1".into()]), ..StateTransition::default() }
        );
        faults.heal(2);
        let back = faults.desired();
        let expected = StateTransition {
            restart: BTreeSet::from(["n1".into()]),
            pause: BTreeSet::from(["n1".into()]),
            ..StateTransition::default()
        };
        assert_eq!(back.change_from(&killed), expected);
        faults.heal(1);
        assert_eq!(
            faults.desired().change_from(&back),
            StateTransition { resume: BTreeSet::from(["n1".into()]), ..StateTransition::default() }
        );
    }

    #[test]
    fn healing_readds_a_removed_node_but_does_not_undo_a_transfer() {
        let removed =
            DesiredState { removed: BTreeSet::from(["n2".into()]), ..DesiredState::default() };
        let led = DesiredState { led_by: Some("n3".into()), ..DesiredState::default() };
        let mut faults = ActiveFaults::default();
        faults.inject(1, removed);
        let before = faults.desired();
        assert_eq!(
            before.change_from(&DesiredState::default()).remove,
            BTreeSet::from(["n2".into()])
        );
        faults.inject(2, led);
        let change = faults.desired().change_from(&before);
        assert_eq!((change.transfer.as_deref(), change.remove.len()), (Some("n3"), 0));
        let before = faults.desired();
        faults.heal(2);
        assert_eq!(faults.desired().change_from(&before), StateTransition::default());
        faults.heal(1);
        let change = faults.desired().change_from(&before);
        assert_eq!((change.add, change.transfer), (BTreeSet::from(["n2".into()]), None));
    }

    #[test]
    fn a_spare_node_leaves_when_the_fault_that_added_it_is_healed() {
        let joined = |spare: &str| DesiredState {
            joined: BTreeSet::from([spare.into()]),
            ..DesiredState::default()
        };
        let mut faults = ActiveFaults::default();
        faults.inject(1, joined("n4"));
        let before = faults.desired();
        assert_eq!(
            before.change_from(&DesiredState::default()).join,
            BTreeSet::from(["n4".into()])
        );
        faults.inject(2, joined("n5"));
        faults.heal(1);
        let change = faults.desired().change_from(&before);
        let expected = StateTransition {
            join: BTreeSet::from(["n5".into()]),
            leave: BTreeSet::from(["n4".into()]),
            ..StateTransition::default()
        };
        assert_eq!(change, expected);
    }

    #[test]
    fn a_link_that_is_cut_and_slow_is_both_and_its_heal_leaves_the_cut() {
        let (pair, slow) =
            (DirectedLink::new("n1", "n2"), LinkQuality { delay_us: 5, ..LinkQuality::default() });
        let delayed = DesiredState {
            links: BTreeMap::from([(pair.clone(), slow.clone())]),
            ..DesiredState::default()
        };
        let mut faults = ActiveFaults::default();
        faults.inject(1, delayed.clone());
        let alone = faults.desired();
        let change = alone.change_from(&DesiredState::default());
        assert_eq!(change.network, Some(delayed.links.clone()));
        assert_eq!((change.turned[&pair].now.clone(), change.cuts), (slow.clone(), None));
        faults.inject(2, cut("n1", "n2"));
        let both = faults.desired();
        let change = both.change_from(&alone);
        assert_eq!(
            change.network,
            Some(BTreeMap::from([(pair.clone(), slow.combined_with(&LinkQuality::cut()))]))
        );
        assert!(change.turned.is_empty(), "the cut is proved by itself");
        faults.heal(1);
        let change = faults.desired().change_from(&both);
        assert_eq!(change.network, Some(BTreeMap::from([(pair.clone(), LinkQuality::cut())])));
        assert!(
            change.turned[&pair].now.cut && change.turned[&pair].before.cut,
            "what a cut hides is not looked for"
        );
    }

    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    struct TestSlowdown(u32);

    impl Compose for TestSlowdown {
        fn and(&mut self, other: &TestSlowdown) {
            self.0 = self.0.max(other.0);
        }
    }

    #[test]
    fn maps_compose_per_node() {
        let mut all = BTreeMap::from([("n1", TestSlowdown(3)), ("n2", TestSlowdown(1))]);
        all.and(&BTreeMap::from([("n2", TestSlowdown(5)), ("n3", TestSlowdown(2))]));
        assert_eq!(
            all,
            BTreeMap::from([
                ("n1", TestSlowdown(3)),
                ("n2", TestSlowdown(5)),
                ("n3", TestSlowdown(2))
            ])
        );
    }

    #[test]
    fn the_diff_lists_changed_entries_and_resets_removed_ones() {
        let before = BTreeMap::from([
            ("n1", TestSlowdown(3)),
            ("n2", TestSlowdown(1)),
            ("n4", TestSlowdown(0)),
        ]);
        let now = BTreeMap::from([
            ("n1", TestSlowdown(3)),
            ("n3", TestSlowdown(2)),
            ("n5", TestSlowdown(0)),
        ]);
        assert_eq!(
            changed_entries(&now, &before),
            BTreeMap::from([("n2", TestSlowdown(0)), ("n3", TestSlowdown(2))])
        );
        assert_eq!(changed_entries(&now, &now), BTreeMap::new());
    }

    fn clock_offset(node: &str, offset_ms: i64) -> DesiredState {
        let skew = ClockSkew { offset_ms, ..ClockSkew::default() };
        DesiredState { clocks: BTreeMap::from([(node.into(), skew)]), ..DesiredState::default() }
    }

    #[test]
    fn clock_offsets_add_up_and_reset_when_all_faults_are_healed() {
        let mut faults = ActiveFaults::default();
        let set =
            |now: &ActiveFaults, before: &DesiredState| now.desired().change_from(before).clocks;
        faults.inject(1, clock_offset("n1", 300));
        let before = faults.desired();
        faults.inject(2, clock_offset("n1", 40));
        faults.inject(3, clock_offset("n2", 5));
        let expected = [clock_offset("n1", 340).clocks, clock_offset("n2", 5).clocks]
            .into_iter()
            .flatten()
            .collect();
        assert_eq!(set(&faults, &before), expected);
        let before = faults.desired();
        faults.heal(1);
        assert_eq!(set(&faults, &before), clock_offset("n1", 40).clocks);
        let before = faults.desired();
        faults.heal_all();
        assert_eq!(
            set(&faults, &before),
            BTreeMap::from([
                ("n1".into(), ClockSkew::default()),
                ("n2".into(), ClockSkew::default())
            ])
        );
    }

    #[test]
    fn balancer_flushes_add_up_and_ports_return_with_the_last_heal() {
        let balancer_state = |flushes, no_ports| DesiredState {
            balancer: BalancerFaultState { flushes, no_ports },
            ..DesiredState::default()
        };
        let mut faults = ActiveFaults::default();
        faults.inject(1, balancer_state(1, false));
        faults.inject(2, balancer_state(0, true));
        let before = faults.desired();
        faults.inject(3, balancer_state(1, true));
        let now = faults.desired();
        assert_eq!(
            now.change_from(&before).balancer,
            Some((balancer_state(1, true).balancer, balancer_state(2, true).balancer))
        );
        faults.heal(2);
        assert_eq!(
            faults.desired().change_from(&now).balancer,
            None,
            "another fault uses them up still"
        );
        faults.heal_all();
        assert_eq!(
            faults.desired().change_from(&now).balancer,
            Some((balancer_state(2, true).balancer, balancer_state(0, false).balancer))
        );
    }

    #[test]
    fn serialises_without_empty_fields() {
        let text = serde_json::to_string(&cut("n1", "n2")).unwrap();
        assert_eq!(text, r#"{"cuts":[["n1","n2"]]}"#);
        assert_eq!(serde_json::from_str::<DesiredState>(&text).unwrap(), cut("n1", "n2"));
        assert!(serde_json::from_str::<DesiredState>(r#"{"cut":[]}"#).is_err());
    }
}
