//! Computes the actions that take the cluster from one desired state to another.

use std::collections::{BTreeMap, BTreeSet};

use super::DesiredState;
use crate::balancer::BalancerFaultState;
use crate::clock::ClockSkew;
use crate::disk::{DiskFaultState, PowerCut};
use crate::effect::LinkQualityChange;
use crate::limits::{ResourceLimits, ResourceLimitsChange};
use crate::link_quality::{DirectedLink, LinkQuality};
use crate::ordered::CollectByInsertion;
use crate::partition::NodeCuts;

/// Returns the entries whose value differs between `before` and `now`, with the new value. A
/// missing entry counts as the default (healthy) value.
pub(super) fn changed_entries<K: Ord + Clone, V: Clone + Default + PartialEq>(
    now: &BTreeMap<K, V>,
    before: &BTreeMap<K, V>,
) -> BTreeMap<K, V> {
    let healthy = V::default();
    let names: BTreeSet<&K> = now.keys().chain(before.keys()).collect_btree();
    let value_in = |state: &BTreeMap<K, V>, name: &K| state.get(name).unwrap_or(&healthy).clone();
    names
        .into_iter()
        .filter(|name| value_in(now, name) != value_in(before, name))
        .map(|name| (name.clone(), value_in(now, name)))
        .collect_btree()
}

/// The actions that take the cluster from one desired state to another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateTransition {
    /// All node pairs that partitions separate in the new state; `None` if they are unchanged.
    pub cuts: Option<NodeCuts>,
    /// The new quality of every unhealthy link, including cuts, if any link changed.
    pub network: Option<BTreeMap<DirectedLink, LinkQuality>>,
    /// The links whose delay, loss or other degradation changes, with their old and new settings.
    /// Partitions are not included.
    pub turned: BTreeMap<DirectedLink, LinkQualityChange>,
    /// The new wall-clock skew of each node where it changes, whether or not the node is running.
    /// Applied first, so that a restarted node starts with its new clock.
    pub clocks: BTreeMap<String, ClockSkew>,
    /// Nodes that get a different TLS certificate: an expired one if the value is `true`, otherwise
    /// a valid one. Applied before nodes are killed or restarted.
    pub certificates: BTreeMap<String, bool>,
    /// Nodes to kill. A node that is also in `restart` is restarted immediately.
    pub kill: BTreeSet<String>,
    /// Nodes to restart.
    pub restart: BTreeSet<String>,
    /// Nodes to pause. Applied after the restarts.
    pub pause: BTreeSet<String>,
    /// Paused nodes to resume.
    pub resume: BTreeSet<String>,
    /// Old and new resource limits of the nodes whose limits change. Applied before kills and
    /// restarts.
    pub limits: BTreeMap<String, ResourceLimitsChange>,
    /// Nodes whose disks suffer a simulated power cut, with the kind of cut. Applied after those
    /// nodes are killed.
    pub cuts_of_power: BTreeMap<String, PowerCut>,
    /// The new disk faults of each node where they change; power cuts are listed separately.
    /// Applied before kills and restarts.
    pub disks: BTreeMap<String, DiskFaultState>,
    /// The old and new fault state of the load balancer, if it changed.
    pub balancer: Option<(BalancerFaultState, BalancerFaultState)>,
    /// User-defined faults to start, as (fault name, node); see [`DesiredState::commands`].
    pub begin: BTreeSet<(String, String)>,
    /// User-defined faults to stop, as (fault name, node).
    pub end: BTreeSet<(String, String)>,
    /// Nodes to remove from the cluster's membership.
    pub remove: BTreeSet<String>,
    /// Removed nodes to add back as members. Applied after restarts, resumes and network heals.
    pub add: BTreeSet<String>,
    /// Spare nodes to start and add as members.
    pub join: BTreeSet<String>,
    /// Spare nodes to remove from the membership and then stop.
    pub leave: BTreeSet<String>,
    /// The node to transfer leadership to.
    pub transfer: Option<String>,
}

impl DesiredState {
    /// Returns the actions that take the cluster from the state `before` to this one.
    ///
    /// Being down takes precedence over being paused. So a node that is both is only killed, and
    /// when both faults end it is restarted rather than resumed.
    #[must_use]
    pub fn change_from(&self, before: &DesiredState) -> StateTransition {
        let paused = |state: &DesiredState| -> BTreeSet<String> {
            state.paused.difference(&state.down).cloned().collect_btree()
        };
        let (paused_before, paused_now) = (paused(before), paused(self));
        let certificates: BTreeMap<String, bool> = self
            .expired
            .symmetric_difference(&before.expired)
            .map(|node| (node.clone(), self.expired.contains(node)))
            .collect_btree();
        // Programs read their certificates only at startup, so running nodes must restart.
        let again = |node: &&String| !self.down.contains(*node) && !before.down.contains(*node);
        let again: BTreeSet<String> = certificates.keys().filter(again).cloned().collect_btree();
        let with_restarted = |nodes: BTreeSet<String>| -> BTreeSet<String> {
            nodes.union(&again).cloned().collect_btree()
        };
        let stay_paused = paused_now.intersection(&again).cloned();
        StateTransition {
            certificates,
            cuts: (self.cuts != before.cuts).then(|| self.cuts.clone()),
            network: (self.cuts != before.cuts || self.links != before.links)
                .then(|| self.link_qualities()),
            turned: self.link_changes_from(before),
            clocks: changed_entries(&self.clocks, &before.clocks),
            kill: with_restarted(self.down.difference(&before.down).cloned().collect_btree()),
            restart: with_restarted(before.down.difference(&self.down).cloned().collect_btree()),
            pause: paused_now
                .difference(&paused_before)
                .cloned()
                .chain(stay_paused)
                .collect_btree(),
            resume: paused_before
                .difference(&paused_now)
                .filter(|node| !self.down.contains(*node) && !again.contains(*node))
                .cloned()
                .collect_btree(),
            limits: self.limit_changes_from(before),
            cuts_of_power: self.power_cuts_since(before),
            disks: changed_entries(
                &without_power_cuts(&self.disks),
                &without_power_cuts(&before.disks),
            ),
            balancer: (self.balancer != before.balancer)
                .then_some((before.balancer, self.balancer)),
            begin: self.commands.difference(&before.commands).cloned().collect_btree(),
            end: before.commands.difference(&self.commands).cloned().collect_btree(),
            remove: self.removed.difference(&before.removed).cloned().collect_btree(),
            add: before.removed.difference(&self.removed).cloned().collect_btree(),
            join: self.joined.difference(&before.joined).cloned().collect_btree(),
            leave: before.joined.difference(&self.joined).cloned().collect_btree(),
            transfer: self.led_by.clone().filter(|_| self.led_by != before.led_by),
        }
    }
}

/// Returns the disk fault states with power cuts removed.
fn without_power_cuts(
    disks: &BTreeMap<String, DiskFaultState>,
) -> BTreeMap<String, DiskFaultState> {
    disks
        .iter()
        .map(|(node, disk_state)| (node.clone(), disk_state.without_power_cut()))
        .collect_btree()
}

impl DesiredState {
    fn power_cuts_since(&self, before: &DesiredState) -> BTreeMap<String, PowerCut> {
        let had_power =
            |node: &str| before.disks.get(node).is_none_or(|disk_state| disk_state.power.is_none());
        let cut = self
            .disks
            .iter()
            .filter_map(|(node, disk_state)| Some((node.clone(), disk_state.power?)));
        cut.filter(|(node, _)| had_power(node)).collect_btree()
    }

    fn link_changes_from(
        &self,
        before: &DesiredState,
    ) -> BTreeMap<DirectedLink, LinkQualityChange> {
        // A cut makes a quality change unobservable, so mark both the old and new quality as cut.
        let cut = |pair: &DirectedLink| self.cuts.contains(&(pair.from.clone(), pair.to.clone()));
        let link_change = |(pair, mut now): (DirectedLink, LinkQuality)| {
            let mut was = before.links.get(&pair).cloned().unwrap_or_default();
            if cut(&pair) {
                (was.cut, now.cut) = (true, true);
            }
            (pair, LinkQualityChange { before: was, now })
        };
        changed_entries(&self.links, &before.links).into_iter().map(link_change).collect_btree()
    }

    fn limit_changes_from(&self, before: &DesiredState) -> BTreeMap<String, ResourceLimitsChange> {
        let limit_change = |(node, now): (String, ResourceLimits)| {
            let before = before.limits.get(&node).cloned().unwrap_or_default();
            (node, ResourceLimitsChange { before, now })
        };
        changed_entries(&self.limits, &before.limits).into_iter().map(limit_change).collect_btree()
    }
}
