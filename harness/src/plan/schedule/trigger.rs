//! Defines fault triggers (the `when` field of a plan): events that a fault waits for.
//!
//! A triggered fault is armed at its scheduled time and fires on the matching event. It may target
//! the node on which the event occurred (`"source"`). If no event matches in time, the fault is
//! skipped with that reason.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::packet::{ObservedPacket, PacketEndpoint, PacketTrigger};
use crate::stores::SystemPlan;

/// An event that triggers a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "When")]
pub enum FaultTrigger {
    /// A node becomes the leader. Systems other than Squall's built-in stores are polled for this
    /// event, so the fault is injected slightly later.
    LeaderElected(EventOccurrence),
    /// A node has appended an entry to its log, or added a version to a value, but has not yet made
    /// the change durable or sent it to anyone.
    Append(EventOccurrence),
    /// A node calls fsync, and Squall blocks the call, so the written data is not yet durable.
    /// Works with any program, because the data directory is placed on Squall's FUSE disk. Writes
    /// with `O_DSYNC` do not trigger this event.
    BeforeFsync(EventOccurrence),
    /// A node is about to write, sync, rename or remove a file, and Squall blocks the call. Squall
    /// picks the crash point at which nodes have been crashed least often, and tries rare points
    /// first. Uses the same mechanism as `before-fsync`.
    CrashPoint {},
    /// A packet is about to be sent over a link, and Squall holds back that packet and all later
    /// packets of its connection. Works with any program, and needs the network back end `switch`.
    BeforePacket(PacketTrigger),
    /// A given number of client operations have completed since the workload started.
    Operations {
        /// The number of completed operations to wait for.
        completed: u64,
    },
}

/// Selects which occurrence of an event triggers the fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Nth")]
pub struct EventOccurrence {
    /// Trigger on the nth event after the fault is armed, counting from 1.
    #[serde(default = "default_occurrence_number")]
    pub nth: u64,
    /// The node on which the event must occur. Defaults to any node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<TriggerNode>,
}

/// The node on which an event occurs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "On")]
pub enum TriggerNode {
    /// The node with this name.
    Node(String),
    /// A node that currently reports itself as the leader.
    Leader,
    /// Any node other than the leader.
    Follower,
}

pub(super) fn default_occurrence_number() -> u64 {
    1
}

/// An event observed on a node, which may fire a trigger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObservedNodeEvent {
    /// The node became the leader.
    Leads,
    /// The node reported that it is not the leader, for example after stepping down.
    Follows,
    /// The node appended to its log.
    Appends,
    /// The node is about to fsync a file.
    Syncs,
}

impl FaultTrigger {
    /// Returns true if the trigger needs the nodes' traces, to see the event or to know the leader.
    pub(crate) fn needs_traces(&self) -> bool {
        match self {
            FaultTrigger::LeaderElected(_) | FaultTrigger::Append(_) => true,
            FaultTrigger::BeforeFsync(_) => self.depends_on_leader(),
            FaultTrigger::BeforePacket(nth) => nth.depends_on_leader(),
            // A crash point includes whether the node is the leader.
            FaultTrigger::CrashPoint {} => true,
            FaultTrigger::Operations { .. } => false,
        }
    }

    /// Returns true if the event is observed on the nodes' FUSE disks.
    pub(crate) fn is_disk_event(&self) -> bool {
        matches!(self, FaultTrigger::BeforeFsync(_) | FaultTrigger::CrashPoint {})
    }

    /// Returns whether this trigger waits for a network packet.
    pub(crate) fn is_packet_event(&self) -> bool {
        matches!(self, FaultTrigger::BeforePacket(_))
    }

    /// Returns a substitute for a trigger that needs a FUSE disk, for hosts without FUSE. Returns
    /// `None` if this trigger needs no such disk.
    ///
    /// The substitute fires on a log append. At that moment, Squall's own nodes have written their
    /// data but not yet synced it.
    pub(crate) fn fallback_without_fuse(&self) -> Option<FaultTrigger> {
        match self {
            FaultTrigger::BeforeFsync(nth) => Some(FaultTrigger::Append(nth.clone())),
            FaultTrigger::CrashPoint {} => Some(FaultTrigger::Append(EventOccurrence {
                nth: default_occurrence_number(),
                on: None,
            })),
            _ => None,
        }
    }

    /// Returns which occurrence of the event fires the trigger, and on which node. `None` unless
    /// the event is an election, an append or an fsync.
    fn occurrence(&self) -> Option<&EventOccurrence> {
        match self {
            FaultTrigger::LeaderElected(nth)
            | FaultTrigger::Append(nth)
            | FaultTrigger::BeforeFsync(nth) => Some(nth),
            FaultTrigger::BeforePacket(_)
            | FaultTrigger::CrashPoint {}
            | FaultTrigger::Operations { .. } => None,
        }
    }

    /// Returns true if `event` on `node` matches this trigger.
    pub(crate) fn matches_event(
        &self,
        node: &str,
        is_leader: bool,
        event: ObservedNodeEvent,
    ) -> bool {
        let nth = match (self, event) {
            (FaultTrigger::LeaderElected(nth), ObservedNodeEvent::Leads)
            | (FaultTrigger::Append(nth), ObservedNodeEvent::Appends)
            | (FaultTrigger::BeforeFsync(nth), ObservedNodeEvent::Syncs) => nth,
            _ => return false,
        };
        match &nth.on {
            None => true,
            Some(TriggerNode::Node(name)) => name == node,
            Some(TriggerNode::Leader) => is_leader,
            Some(TriggerNode::Follower) => !is_leader,
        }
    }

    /// Returns true if `packet` matches this trigger, given the current `leaders`.
    pub(crate) fn matches_packet(
        &self,
        packet: &ObservedPacket<'_>,
        leaders: &BTreeSet<String>,
    ) -> bool {
        matches!(self, FaultTrigger::BeforePacket(nth) if nth.matches(packet, leaders))
    }

    /// Returns which matching event fires the trigger, counting from 1.
    pub(crate) fn occurrence_number(&self) -> u64 {
        match self {
            FaultTrigger::BeforePacket(nth) => nth.nth,
            _ => self.occurrence().map_or(1, |nth| nth.nth),
        }
    }

    /// Returns the node names that the trigger refers to.
    fn mentioned_node_names(&self) -> impl Iterator<Item = &String> {
        let event_node = self.occurrence().and_then(|nth| match nth.on.as_ref()? {
            TriggerNode::Node(name) => Some(name),
            TriggerNode::Leader | TriggerNode::Follower => None,
        });
        let packet = match self {
            FaultTrigger::BeforePacket(nth) => Some(nth),
            _ => None,
        };
        let packet_nodes =
            packet.into_iter().flat_map(PacketTrigger::endpoints).filter_map(|end| match end {
                PacketEndpoint::Node(name) => Some(name),
                _ => None,
            });
        event_node.into_iter().chain(packet_nodes)
    }

    /// Returns true if the trigger refers to the leader or a follower.
    fn depends_on_leader(&self) -> bool {
        match self {
            FaultTrigger::BeforePacket(nth) => nth.depends_on_leader(),
            _ => self.occurrence().is_some_and(|nth| {
                matches!(nth.on, Some(TriggerNode::Leader | TriggerNode::Follower))
            }),
        }
    }

    /// Checks that the trigger is valid for `system` and its `nodes`.
    ///
    /// # Errors
    /// A message that names the invalid value, or the event that the system cannot report.
    pub(crate) fn validate(&self, system: &SystemPlan, nodes: &[String]) -> Result<(), String> {
        if self.occurrence_number() == 0 {
            return Err("`nth` is 0; counting starts at 1".into());
        }
        if let Some(name) = self.mentioned_node_names().find(|name| !nodes.contains(name)) {
            return Err(format!("unknown node `{name}`; the nodes are {}", nodes.join(", ")));
        }
        let (spec, store) = (system.spec(), system.name());
        let is_leaderless = spec.quorums().is_some();
        match self {
            FaultTrigger::LeaderElected(_) if is_leaderless => {
                Err(format!("`leader-elected`: the `{store}` store has no leader"))
            }
            _ if is_leaderless && self.depends_on_leader() => {
                let is_on_follower =
                    self.occurrence().is_some_and(|nth| nth.on == Some(TriggerNode::Follower));
                let role = if is_on_follower { "follower" } else { "leader" };
                Err(format!("`{role}`: the `{store}` store has no leader"))
            }
            FaultTrigger::BeforePacket(nth) if nth.is_self_addressed() => {
                Err("`before-packet`: the sender and the receiver are the same; `from` and `to` \
                     must differ"
                    .into())
            }
            FaultTrigger::Append(_) if !spec.allows_append_trigger => Err(format!(
                "the trigger `append` does not work with {store}, which does not report log appends; \
                 use `before-fsync`, `before-packet` or `operations`, which work with every system",
            )),
            _ => Ok(()),
        }
    }

    /// Returns the trigger's name as it is written in a plan.
    pub fn name(&self) -> &'static str {
        match self {
            FaultTrigger::LeaderElected(_) => "leader-elected",
            FaultTrigger::Append(_) => "append",
            FaultTrigger::BeforeFsync(_) => "before-fsync",
            FaultTrigger::CrashPoint {} => "crash-point",
            FaultTrigger::BeforePacket(_) => "before-packet",
            FaultTrigger::Operations { .. } => "operations",
        }
    }
}

/// Formats the trigger for a report: `append number 5 on the leader`.
impl fmt::Display for FaultTrigger {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let FaultTrigger::Operations { completed } = self {
            return write!(formatter, "{completed} operations completed");
        }
        if let FaultTrigger::CrashPoint {} = self {
            return formatter.write_str(self.name());
        }
        write!(formatter, "{} number {}", self.name(), self.occurrence_number())?;
        if let FaultTrigger::BeforePacket(nth) = self {
            return nth.fmt(formatter);
        }
        match self.occurrence().and_then(|nth| nth.on.as_ref()) {
            None => Ok(()),
            Some(TriggerNode::Node(node)) => write!(formatter, " on {node}"),
            Some(TriggerNode::Leader) => write!(formatter, " on the leader"),
            Some(TriggerNode::Follower) => write!(formatter, " on a follower"),
        }
    }
}
