//! The desired state of the cluster: the combined effect of all active faults.
//!
//! A fault has no undo step. Injecting it registers its desired state under its ID, healing it
//! removes that entry, and the combination of the remaining entries is then applied as a whole.
//! Faults therefore compose, a missed heal cannot leave anything behind, and healing everything
//! means applying the default state.
//!
//! The state has one field per fault mechanism. Each field's type implements [`Compose`], which
//! combines two faults on the same mechanism. [`changed_entries`] computes the difference between
//! two per-node or per-link maps.

mod change;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::change::{Change, differing};
use crate::balancer::BalancerTrouble;
use crate::clock::Skew;
pub use crate::compose::Compose;
use crate::disk::Trouble;
use crate::limits::Limits;
use crate::link::{CLIENTS, Pair, Quality};
use crate::partition::Cuts;

/// The fault conditions that should be in effect in the cluster. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct State {
    /// Directed pairs of nodes that should not reach each other.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub cuts: Cuts,
    /// Links that should be degraded other than by a partition; unlisted links are healthy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<Pair, Quality>,
    /// Nodes whose processes should be stopped.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub paused: BTreeSet<String>,
    /// Nodes that should not run.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub down: BTreeSet<String>,
    /// Wall-clock skew of each affected node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub clocks: BTreeMap<String, Skew>,
    /// Resource limits by node; unlisted nodes are unlimited.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, Limits>,
    /// Disk faults by node; unlisted nodes have healthy disks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<String, Trouble>,
    /// Faults of the load balancer in front of the nodes.
    #[serde(skip_serializing_if = "is_well")]
    pub balancer: BalancerTrouble,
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
    /// The target of a leadership transfer. The transfer happens once, at injection, and needs no
    /// healing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub led_by: Option<String>,
}

fn is_well(balancer: &BalancerTrouble) -> bool {
    *balancer == BalancerTrouble::default()
}

impl Compose for State {
    fn and(&mut self, other: &State) {
        self.cuts.and(&other.cuts);
        self.links.and(&other.links);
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

impl State {
    /// Returns the desired quality of each unhealthy link, including partition cuts.
    #[must_use]
    pub fn network(&self) -> BTreeMap<Pair, Quality> {
        let mut links = self.links.clone();
        for (from, to) in &self.cuts {
            links.entry(Pair::new(from, to)).or_default().cut = true;
        }
        links
    }

    /// Returns whether at least one of `nodes` has uncut links to and from the clients.
    #[must_use]
    pub fn is_reached_by_clients(&self, nodes: &[String]) -> bool {
        let is_cut = |pair: Pair| self.links.get(&pair).is_some_and(|quality| quality.cut);
        let is_cut_off =
            |node: &String| is_cut(Pair::new(CLIENTS, node)) || is_cut(Pair::new(node, CLIENTS));
        !nodes.iter().all(is_cut_off)
    }
}

/// The active faults by ID, each with its desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct World {
    active: BTreeMap<u64, State>,
}

impl World {
    /// Registers the desired state of fault `id`, replacing any previous one.
    pub fn inject(&mut self, id: u64, state: State) {
        self.active.insert(id, state);
    }

    /// Removes fault `id` and returns its desired state; `None` if it is not active.
    pub fn heal(&mut self, id: u64) -> Option<State> {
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
    pub fn desired(&self) -> State {
        let mut desired = State::default();
        for state in self.active.values() {
            desired.and(state);
        }
        desired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(from: &str, to: &str) -> State {
        State { cuts: Cuts::from([(from.into(), to.into())]), ..State::default() }
    }

    fn down(node: &str) -> State {
        State { down: BTreeSet::from([node.into()]), ..State::default() }
    }

    fn paused(node: &str) -> State {
        State { paused: BTreeSet::from([node.into()]), ..State::default() }
    }

    #[test]
    fn a_cut_that_two_faults_ask_for_outlives_the_heal_of_one() {
        let mut world = World::default();
        world.inject(1, cut("n1", "n2"));
        world.inject(2, cut("n1", "n2"));
        world.inject(3, cut("n3", "n1"));
        assert_eq!(world.desired().cuts.len(), 2);
        assert!(world.heal(1).is_some());
        assert_eq!(world.desired().cuts.len(), 2);
        assert!(world.heal(2).is_some());
        assert_eq!(world.desired(), cut("n3", "n1"));
        assert!(world.heal(2).is_none());
    }

    #[test]
    fn a_node_starts_again_with_another_certificate_and_is_as_paused_as_before() {
        let expired = State { expired: BTreeSet::from(["n1".into()]), ..State::default() };
        let only = BTreeSet::from(["n1".to_owned()]);
        let change = expired.change_from(&State::default());
        assert_eq!(change.certificates, BTreeMap::from([("n1".to_owned(), true)]));
        assert_eq!((&change.kill, &change.restart), (&only, &only));
        assert!(change.pause.is_empty());
        let (mut before, mut after) = (expired, paused("n1"));
        before.and(&after);
        let healed = after.change_from(&before);
        assert_eq!((&healed.kill, &healed.restart, &healed.pause), (&only, &only, &only));
        // A node that is down picks up the certificate at its next start.
        (before, after) = (before, State::default());
        before.and(&down("n1"));
        after.and(&down("n1"));
        let change = after.change_from(&before);
        assert!(change.kill.is_empty() && change.restart.is_empty());
        assert_eq!(change.certificates, BTreeMap::from([("n1".to_owned(), false)]));
    }

    #[test]
    fn healing_everything_is_the_default_state() {
        let mut world = World::default();
        world.inject(1, cut("n1", "n2"));
        world.inject(2, down("n3"));
        world.heal_all();
        assert_eq!((world.desired(), world.active().count()), (State::default(), 0));
    }

    #[test]
    fn a_node_that_comes_back_under_a_pause_is_paused_again() {
        let mut world = World::default();
        world.inject(1, paused("n1"));
        let before = world.desired();
        world.inject(2, down("n1"));
        let killed = world.desired();
        assert_eq!(
            killed.change_from(&before),
            Change { kill: BTreeSet::from(["n1".into()]), ..Change::default() }
        );
        world.heal(2);
        let back = world.desired();
        let expected = Change {
            restart: BTreeSet::from(["n1".into()]),
            pause: BTreeSet::from(["n1".into()]),
            ..Change::default()
        };
        assert_eq!(back.change_from(&killed), expected);
        world.heal(1);
        assert_eq!(
            world.desired().change_from(&back),
            Change { resume: BTreeSet::from(["n1".into()]), ..Change::default() }
        );
    }

    #[test]
    fn who_was_removed_is_added_again_and_who_led_is_left_alone() {
        let removed = State { removed: BTreeSet::from(["n2".into()]), ..State::default() };
        let led = State { led_by: Some("n3".into()), ..State::default() };
        let mut world = World::default();
        world.inject(1, removed);
        let before = world.desired();
        assert_eq!(before.change_from(&State::default()).remove, BTreeSet::from(["n2".into()]));
        world.inject(2, led);
        let change = world.desired().change_from(&before);
        assert_eq!((change.transfer.as_deref(), change.remove.len()), (Some("n3"), 0));
        let before = world.desired();
        world.heal(2);
        assert_eq!(world.desired().change_from(&before), Change::default());
        world.heal(1);
        let change = world.desired().change_from(&before);
        assert_eq!((change.add, change.transfer), (BTreeSet::from(["n2".into()]), None));
    }

    #[test]
    fn a_spare_node_that_joined_leaves_when_nobody_asks_for_it_any_more() {
        let joined =
            |spare: &str| State { joined: BTreeSet::from([spare.into()]), ..State::default() };
        let mut world = World::default();
        world.inject(1, joined("n4"));
        let before = world.desired();
        assert_eq!(before.change_from(&State::default()).join, BTreeSet::from(["n4".into()]));
        world.inject(2, joined("n5"));
        world.heal(1);
        let change = world.desired().change_from(&before);
        let expected = Change {
            join: BTreeSet::from(["n5".into()]),
            leave: BTreeSet::from(["n4".into()]),
            ..Change::default()
        };
        assert_eq!(change, expected);
    }

    #[test]
    fn a_link_that_is_cut_and_slow_is_both_and_its_heal_leaves_the_cut() {
        let (pair, slow) = (Pair::new("n1", "n2"), Quality { delay_us: 5, ..Quality::default() });
        let delayed =
            State { links: BTreeMap::from([(pair.clone(), slow.clone())]), ..State::default() };
        let mut world = World::default();
        world.inject(1, delayed.clone());
        let alone = world.desired();
        let change = alone.change_from(&State::default());
        assert_eq!(change.network, Some(delayed.links.clone()));
        assert_eq!((change.turned[&pair].now.clone(), change.cuts), (slow.clone(), None));
        world.inject(2, cut("n1", "n2"));
        let both = world.desired();
        let change = both.change_from(&alone);
        assert_eq!(
            change.network,
            Some(BTreeMap::from([(pair.clone(), slow.with(&Quality::cut()))]))
        );
        assert!(change.turned.is_empty(), "the cut is proved by itself");
        world.heal(1);
        let change = world.desired().change_from(&both);
        assert_eq!(change.network, Some(BTreeMap::from([(pair.clone(), Quality::cut())])));
        assert!(
            change.turned[&pair].now.cut && change.turned[&pair].before.cut,
            "what a cut hides is not looked for"
        );
    }

    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    struct Slow(u32);

    impl Compose for Slow {
        fn and(&mut self, other: &Slow) {
            self.0 = self.0.max(other.0);
        }
    }

    #[test]
    fn a_map_asks_of_each_node_what_any_fault_asks_of_it() {
        let mut all = BTreeMap::from([("n1", Slow(3)), ("n2", Slow(1))]);
        all.and(&BTreeMap::from([("n2", Slow(5)), ("n3", Slow(2))]));
        assert_eq!(all, BTreeMap::from([("n1", Slow(3)), ("n2", Slow(5)), ("n3", Slow(2))]));
    }

    #[test]
    fn only_who_is_treated_otherwise_changes_and_who_is_named_no_more_is_healthy() {
        let before = BTreeMap::from([("n1", Slow(3)), ("n2", Slow(1)), ("n4", Slow(0))]);
        let now = BTreeMap::from([("n1", Slow(3)), ("n3", Slow(2)), ("n5", Slow(0))]);
        assert_eq!(differing(&now, &before), BTreeMap::from([("n2", Slow(0)), ("n3", Slow(2))]));
        assert_eq!(differing(&now, &now), BTreeMap::new());
    }

    fn off_by(node: &str, offset_ms: i64) -> State {
        let skew = Skew { offset_ms, ..Skew::default() };
        State { clocks: BTreeMap::from([(node.into(), skew)]), ..State::default() }
    }

    #[test]
    fn clocks_are_off_by_the_sum_and_right_when_all_is_healed() {
        let mut world = World::default();
        let set = |now: &World, before: &State| now.desired().change_from(before).clocks;
        world.inject(1, off_by("n1", 300));
        let before = world.desired();
        world.inject(2, off_by("n1", 40));
        world.inject(3, off_by("n2", 5));
        let expected =
            [off_by("n1", 340).clocks, off_by("n2", 5).clocks].into_iter().flatten().collect();
        assert_eq!(set(&world, &before), expected);
        let before = world.desired();
        world.heal(1);
        assert_eq!(set(&world, &before), off_by("n1", 40).clocks);
        let before = world.desired();
        world.heal_all();
        assert_eq!(
            set(&world, &before),
            BTreeMap::from([("n1".into(), Skew::default()), ("n2".into(), Skew::default())])
        );
    }

    #[test]
    fn a_balancer_is_flushed_as_often_as_asked_and_gets_its_ports_back_with_the_last_heal() {
        let asks = |flushes, no_ports| State {
            balancer: BalancerTrouble { flushes, no_ports },
            ..State::default()
        };
        let mut world = World::default();
        world.inject(1, asks(1, false));
        world.inject(2, asks(0, true));
        let before = world.desired();
        world.inject(3, asks(1, true));
        let now = world.desired();
        assert_eq!(
            now.change_from(&before).balancer,
            Some((asks(1, true).balancer, asks(2, true).balancer))
        );
        world.heal(2);
        assert_eq!(
            world.desired().change_from(&now).balancer,
            None,
            "another fault uses them up still"
        );
        world.heal_all();
        assert_eq!(
            world.desired().change_from(&now).balancer,
            Some((asks(2, true).balancer, asks(0, false).balancer))
        );
    }

    #[test]
    fn is_stored_without_what_is_empty() {
        let text = serde_json::to_string(&cut("n1", "n2")).unwrap();
        assert_eq!(text, r#"{"cuts":[["n1","n2"]]}"#);
        assert_eq!(serde_json::from_str::<State>(&text).unwrap(), cut("n1", "n2"));
        assert!(serde_json::from_str::<State>(r#"{"cut":[]}"#).is_err());
    }
}
