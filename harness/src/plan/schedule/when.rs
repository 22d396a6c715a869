//! Defines fault triggers (the `when` field of a plan): events that a fault waits for.
//!
//! A triggered fault is armed at its scheduled time and fires on the matching event. It may target
//! the node on which the event occurred (`"source"`). If no event matches in time, the fault is
//! skipped with that reason.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::packet::{End, NthPacket, Packet};
use crate::systems::SystemPlan;

/// An event that triggers a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum When {
    /// A node becomes the leader. Systems other than Squall's built-in stores are polled for this
    /// event, so the fault is injected slightly later.
    LeaderElected(Nth),
    /// A node has appended an entry to its log, or added a version to a value, but has not yet made
    /// the change durable or sent it to anyone.
    Append(Nth),
    /// A node calls fsync, and Squall blocks the call, so the written data is not yet durable.
    /// Works with any program, because the data directory is placed on Squall's FUSE disk. Writes
    /// with `O_DSYNC` do not trigger this event.
    BeforeFsync(Nth),
    /// A node is about to write, sync, rename or remove a file, and Squall blocks the call. Squall
    /// picks the crash point at which nodes have been crashed least often, and tries rare points
    /// first. Uses the same mechanism as `before-fsync`.
    CrashPoint {},
    /// A packet is about to be sent over a link, and Squall holds back that packet and all later
    /// packets of its connection. Works with any program, and needs the network back end `switch`.
    BeforePacket(NthPacket),
    /// A given number of client operations have completed since the workload started.
    Operations {
        /// The number of completed operations to wait for.
        completed: u64,
    },
}

/// Selects which occurrence of an event triggers the fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Nth {
    /// Trigger on the nth event after the fault is armed, counting from 1.
    #[serde(default = "first")]
    pub nth: u64,
    /// The node on which the event must occur. Defaults to any node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<On>,
}

/// The node on which an event occurs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum On {
    /// The node with this name.
    Node(String),
    /// A node that currently reports itself as the leader.
    Leader,
    /// Any node other than the leader.
    Follower,
}

pub(super) fn first() -> u64 {
    1
}

/// An event observed on a node, which may fire a trigger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seen {
    /// The node became the leader.
    Leads,
    /// The node is not, or is no longer, the leader.
    Follows,
    /// The node appended to its log.
    Appends,
    /// The node called fsync.
    Syncs,
}

impl When {
    /// Returns true if the trigger needs the nodes' traces, to see the event or to know the leader.
    pub fn is_traced(&self) -> bool {
        match self {
            When::LeaderElected(_) | When::Append(_) => true,
            When::BeforeFsync(_) => self.has_roles(),
            When::BeforePacket(nth) => nth.has_roles(),
            // A crash point includes whether the node is the leader.
            When::CrashPoint {} => true,
            When::Operations { .. } => false,
        }
    }

    /// Returns true if the event is observed on the nodes' FUSE disks.
    pub fn is_of_disks(&self) -> bool {
        matches!(self, When::BeforeFsync(_) | When::CrashPoint {})
    }

    /// Returns true if the event is observed in the network switch.
    pub fn is_of_packets(&self) -> bool {
        matches!(self, When::BeforePacket(_))
    }

    /// Returns the closest substitute for a disk trigger if there are no FUSE disks: `append`, at
    /// which Squall's own nodes have written but not yet synced. `None` for other triggers.
    pub fn without_disks(&self) -> Option<When> {
        match self {
            When::BeforeFsync(nth) => Some(When::Append(nth.clone())),
            When::CrashPoint {} => Some(When::Append(Nth { nth: first(), on: None })),
            _ => None,
        }
    }

    /// Returns the occurrence selector, if this is a trigger on a node's event.
    fn which(&self) -> Option<&Nth> {
        match self {
            When::LeaderElected(nth) | When::Append(nth) | When::BeforeFsync(nth) => Some(nth),
            When::BeforePacket(_) | When::CrashPoint {} | When::Operations { .. } => None,
        }
    }

    /// Returns true if `event` on `node` matches this trigger.
    pub fn fits(&self, node: &str, is_leader: bool, seen: Seen) -> bool {
        let nth = match (self, seen) {
            (When::LeaderElected(nth), Seen::Leads)
            | (When::Append(nth), Seen::Appends)
            | (When::BeforeFsync(nth), Seen::Syncs) => nth,
            _ => return false,
        };
        match &nth.on {
            None => true,
            Some(On::Node(name)) => name == node,
            Some(On::Leader) => is_leader,
            Some(On::Follower) => !is_leader,
        }
    }

    /// Returns true if `packet` matches this trigger, given the current `leaders`.
    pub fn fits_packet(&self, packet: &Packet<'_>, leaders: &BTreeSet<String>) -> bool {
        matches!(self, When::BeforePacket(nth) if nth.fits(packet, leaders))
    }

    /// Returns which matching event fires the trigger, counting from 1.
    pub fn nth(&self) -> u64 {
        match self {
            When::BeforePacket(nth) => nth.nth,
            _ => self.which().map_or(1, |nth| nth.nth),
        }
    }

    /// Returns the node names that the trigger refers to.
    fn named_nodes(&self) -> impl Iterator<Item = &String> {
        let of_nodes = self.which().and_then(|nth| match nth.on.as_ref()? {
            On::Node(name) => Some(name),
            On::Leader | On::Follower => None,
        });
        let packet = match self {
            When::BeforePacket(nth) => Some(nth),
            _ => None,
        };
        let of_packet = packet.into_iter().flat_map(NthPacket::ends).filter_map(|end| match end {
            End::Node(name) => Some(name),
            _ => None,
        });
        of_nodes.into_iter().chain(of_packet)
    }

    /// Returns true if the trigger refers to the leader or a follower.
    fn has_roles(&self) -> bool {
        match self {
            When::BeforePacket(nth) => nth.has_roles(),
            _ => self.which().is_some_and(|nth| matches!(nth.on, Some(On::Leader | On::Follower))),
        }
    }

    /// Checks that the trigger is valid for `system` and its `nodes`.
    ///
    /// # Errors
    /// A message that names the invalid value, or the event that the system cannot report.
    pub fn validate(&self, system: &SystemPlan, nodes: &[String]) -> Result<(), String> {
        if self.nth() == 0 {
            return Err("`nth` is 0; counting starts at 1".into());
        }
        if let Some(name) = self.named_nodes().find(|name| !nodes.contains(name)) {
            return Err(format!("unknown node `{name}`; the nodes are {}", nodes.join(", ")));
        }
        match (self, system) {
            (When::LeaderElected(_), SystemPlan::Quorum(_)) => {
                Err("`leader-elected`: the `quorum` store has no leader".into())
            }
            (_, SystemPlan::Quorum(_)) if self.has_roles() => {
                let is_of_follower = self.which().is_some_and(|nth| nth.on == Some(On::Follower));
                let word = if is_of_follower { "follower" } else { "leader" };
                Err(format!("`{word}`: the `quorum` store has no leader"))
            }
            (When::BeforePacket(nth), _) if nth.is_to_itself() => {
                Err("`before-packet`: the sender and the receiver are the same; `from` and `to` \
                     must differ"
                    .into())
            }
            (When::Append(_), SystemPlan::Etcd(_)) => Err(String::from(
                "the trigger `append` does not work with etcd, which does not report log appends; \
                 use `before-fsync`, `before-packet` or `operations`, which work with every system",
            )),
            _ => Ok(()),
        }
    }

    /// Returns the trigger's name as it is written in a plan.
    pub fn name(&self) -> &'static str {
        match self {
            When::LeaderElected(_) => "leader-elected",
            When::Append(_) => "append",
            When::BeforeFsync(_) => "before-fsync",
            When::CrashPoint {} => "crash-point",
            When::BeforePacket(_) => "before-packet",
            When::Operations { .. } => "operations",
        }
    }
}

/// Formats the trigger for a report: `append number 5 on the leader`.
impl fmt::Display for When {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let When::Operations { completed } = self {
            return write!(formatter, "{completed} operations completed");
        }
        if let When::CrashPoint {} = self {
            return formatter.write_str(self.name());
        }
        write!(formatter, "{} number {}", self.name(), self.nth())?;
        if let When::BeforePacket(nth) = self {
            return nth.fmt(formatter);
        }
        match self.which().and_then(|nth| nth.on.as_ref()) {
            None => Ok(()),
            Some(On::Node(node)) => write!(formatter, " on {node}"),
            Some(On::Leader) => write!(formatter, " on the leader"),
            Some(On::Follower) => write!(formatter, " on a follower"),
        }
    }
}
