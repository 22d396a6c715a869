//! Computes the actions that take the cluster from one desired state to another.

use std::collections::{BTreeMap, BTreeSet};

use super::State;
use crate::balancer::BalancerTrouble;
use crate::clock::Skew;
use crate::disk::{Cut, Trouble};
use crate::effect::Turn;
use crate::limits::{Limits, Relimited};
use crate::link::{Pair, Quality};
use crate::ordered::Gather;
use crate::partition::Cuts;

/// Returns the entries whose value differs between `before` and `now`, with the new value. A
/// missing entry counts as the default (healthy) value.
pub fn differing<K: Ord + Clone, V: Clone + Default + PartialEq>(
    now: &BTreeMap<K, V>,
    before: &BTreeMap<K, V>,
) -> BTreeMap<K, V> {
    let healthy = V::default();
    let names: BTreeSet<&K> = now.keys().chain(before.keys()).gather();
    let of = |state: &BTreeMap<K, V>, name: &K| state.get(name).unwrap_or(&healthy).clone();
    names
        .into_iter()
        .filter(|name| of(now, name) != of(before, name))
        .map(|name| (name.clone(), of(now, name)))
        .gather()
}

/// The actions that take the cluster from one desired state to another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The complete new set of partition cuts, if it changed.
    pub cuts: Option<Cuts>,
    /// The new quality of every unhealthy link, including cuts, if any link changed.
    pub network: Option<BTreeMap<Pair, Quality>>,
    /// Links whose quality changes other than by a partition cut, with the old and new quality.
    pub turned: BTreeMap<Pair, Turn>,
    /// New wall-clock skews, for running and stopped nodes alike. Applied first, so that a
    /// restarted node starts with its new clock.
    pub clocks: BTreeMap<String, Skew>,
    /// Nodes whose certificate is replaced (`true`: by an expired one). Applied before kills and
    /// restarts.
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
    pub limits: BTreeMap<String, Relimited>,
    /// Nodes that lose power, with the kind of power cut. Applied after they are killed.
    pub cuts_of_power: BTreeMap<String, Cut>,
    /// The new disk fault state, excluding power cuts, of each node where it changes. Applied
    /// before kills and restarts.
    pub disks: BTreeMap<String, Trouble>,
    /// The old and new fault state of the load balancer, if it changed.
    pub balancer: Option<(BalancerTrouble, BalancerTrouble)>,
    /// User-defined fault commands to start, in the format of [`DesiredState::commands`].
    pub begin: BTreeSet<(String, String)>,
    /// User-defined fault commands to end.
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

impl State {
    /// Returns the transition from `before` to `self`. A node that should be down is never paused.
    /// A node that stops being both down and paused is restarted, not resumed.
    #[must_use]
    pub fn change_from(&self, before: &State) -> Change {
        let paused = |state: &State| -> BTreeSet<String> {
            state.paused.difference(&state.down).cloned().gather()
        };
        let (paused_before, paused_now) = (paused(before), paused(self));
        let certificates: BTreeMap<String, bool> = self
            .expired
            .symmetric_difference(&before.expired)
            .map(|node| (node.clone(), self.expired.contains(node)))
            .gather();
        // Programs read their certificates only at startup, so running nodes must restart.
        let again = |node: &&String| !self.down.contains(*node) && !before.down.contains(*node);
        let again: BTreeSet<String> = certificates.keys().filter(again).cloned().gather();
        let and_again =
            |nodes: BTreeSet<String>| -> BTreeSet<String> { nodes.union(&again).cloned().gather() };
        let stay_paused = paused_now.intersection(&again).cloned();
        Change {
            certificates,
            cuts: (self.cuts != before.cuts).then(|| self.cuts.clone()),
            network: (self.cuts != before.cuts || self.links != before.links)
                .then(|| self.network()),
            turned: self.turned_from(before),
            clocks: differing(&self.clocks, &before.clocks),
            kill: and_again(self.down.difference(&before.down).cloned().gather()),
            restart: and_again(before.down.difference(&self.down).cloned().gather()),
            pause: paused_now.difference(&paused_before).cloned().chain(stay_paused).gather(),
            resume: paused_before
                .difference(&paused_now)
                .filter(|node| !self.down.contains(*node) && !again.contains(*node))
                .cloned()
                .gather(),
            limits: self.limits_from(before),
            cuts_of_power: self.cuts_of_power_from(before),
            disks: differing(&with_power(&self.disks), &with_power(&before.disks)),
            balancer: (self.balancer != before.balancer)
                .then_some((before.balancer, self.balancer)),
            begin: self.commands.difference(&before.commands).cloned().gather(),
            end: before.commands.difference(&self.commands).cloned().gather(),
            remove: self.removed.difference(&before.removed).cloned().gather(),
            add: before.removed.difference(&self.removed).cloned().gather(),
            join: self.joined.difference(&before.joined).cloned().gather(),
            leave: before.joined.difference(&self.joined).cloned().gather(),
            transfer: self.led_by.clone().filter(|_| self.led_by != before.led_by),
        }
    }
}

/// Returns the disk fault states with power cuts removed.
fn with_power(disks: &BTreeMap<String, Trouble>) -> BTreeMap<String, Trouble> {
    disks.iter().map(|(node, trouble)| (node.clone(), trouble.with_power())).gather()
}

impl State {
    fn cuts_of_power_from(&self, before: &State) -> BTreeMap<String, Cut> {
        let had_power =
            |node: &str| before.disks.get(node).is_none_or(|trouble| trouble.power.is_none());
        let cut =
            self.disks.iter().filter_map(|(node, trouble)| Some((node.clone(), trouble.power?)));
        cut.filter(|(node, _)| had_power(node)).gather()
    }

    fn turned_from(&self, before: &State) -> BTreeMap<Pair, Turn> {
        // A cut makes a quality change unobservable, so mark both the old and new quality as cut.
        let cut = |pair: &Pair| self.cuts.contains(&(pair.from.clone(), pair.to.clone()));
        let turn = |(pair, mut now): (Pair, Quality)| {
            let mut was = before.links.get(&pair).cloned().unwrap_or_default();
            if cut(&pair) {
                (was.cut, now.cut) = (true, true);
            }
            (pair, Turn { before: was, now })
        };
        differing(&self.links, &before.links).into_iter().map(turn).gather()
    }

    fn limits_from(&self, before: &State) -> BTreeMap<String, Relimited> {
        let of = |(node, now): (String, Limits)| {
            let before = before.limits.get(&node).cloned().unwrap_or_default();
            (node, Relimited { before, now })
        };
        differing(&self.limits, &before.limits).into_iter().map(of).gather()
    }
}
