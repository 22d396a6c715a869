//! Matches packets for the `before-packet` trigger by sender, receiver and size.
//!
//! Roles are evaluated per packet, from the known leaders when it reaches the switch. A leader
//! change affects which later packets match, but does not reset the count.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::link_quality::CLIENTS;

/// Selects the packet that triggers a fault. Only TCP packets with a payload count (bare
/// acknowledgements do not), and a large send counts as one packet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "NthPacket")]
pub struct PacketTrigger {
    /// Trigger on the nth matching packet after the fault is armed, counting from 1.
    #[serde(default = "super::trigger::default_occurrence_number")]
    pub nth: u64,
    /// The sender of the packet. Defaults to any sender.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<PacketEndpoint>,
    /// The receiver of the packet. Defaults to any receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<PacketEndpoint>,
    /// Minimum size of the payload, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_bytes: Option<u64>,
}

/// The sender or receiver of a packet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "End")]
pub enum PacketEndpoint {
    /// The node with this name.
    Node(String),
    /// A node that currently reports itself as the leader.
    Leader,
    /// A node that does not report itself as the leader, while another node does.
    Follower,
    /// Any client, including Squall's own status requests to the nodes.
    Clients,
}

/// Sender, receiver and size of a packet that reached the switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ObservedPacket<'a> {
    /// Name of the sending node, or [`CLIENTS`].
    pub from: &'a str,
    /// Name of the receiving node, or [`CLIENTS`].
    pub to: &'a str,
    /// Size of the payload.
    pub bytes: u64,
}

impl ObservedPacket<'_> {
    /// Returns the node that the event is attributed to: the sender, or the receiver if a client
    /// sent it.
    pub(crate) fn node(&self) -> &str {
        if self.from == CLIENTS { self.to } else { self.from }
    }
}

impl PacketTrigger {
    /// Returns true if `packet` matches this trigger, given the current `leaders`.
    pub(crate) fn matches(&self, packet: &ObservedPacket<'_>, leaders: &BTreeSet<String>) -> bool {
        let endpoint_matches = |end: &Option<PacketEndpoint>, id: &str| {
            end.as_ref().is_none_or(|end| end.matches(id, leaders))
        };
        endpoint_matches(&self.from, packet.from)
            && endpoint_matches(&self.to, packet.to)
            && self.min_bytes.is_none_or(|min_bytes| packet.bytes >= min_bytes)
    }

    /// Returns the trigger's `from` and `to` endpoints, skipping any that is unset.
    pub(super) fn endpoints(&self) -> impl Iterator<Item = &PacketEndpoint> {
        self.from.iter().chain(&self.to)
    }

    /// Returns true if matching requires knowing the leader.
    pub(super) fn depends_on_leader(&self) -> bool {
        self.endpoints().any(|end| matches!(end, PacketEndpoint::Leader | PacketEndpoint::Follower))
    }

    /// Returns true if sender and receiver are the same, so that no packet on the network can
    /// match.
    pub(super) fn is_self_addressed(&self) -> bool {
        self.from.is_some() && self.from == self.to && self.from != Some(PacketEndpoint::Follower)
    }
}

impl PacketEndpoint {
    fn matches(&self, id: &str, leaders: &BTreeSet<String>) -> bool {
        match self {
            PacketEndpoint::Node(name) => name == id,
            PacketEndpoint::Leader => leaders.contains(id),
            PacketEndpoint::Follower => {
                id != CLIENTS && !leaders.is_empty() && !leaders.contains(id)
            }
            PacketEndpoint::Clients => id == CLIENTS,
        }
    }
}

impl fmt::Display for PacketEndpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PacketEndpoint::Node(name) => formatter.write_str(name),
            PacketEndpoint::Leader => formatter.write_str("the leader"),
            PacketEndpoint::Follower => formatter.write_str("a follower"),
            PacketEndpoint::Clients => formatter.write_str("clients"),
        }
    }
}

/// Formats the conditions for a report: ` from the leader to n2, of 100 bytes or more`.
impl fmt::Display for PacketTrigger {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (word, end) in [("from", &self.from), ("to", &self.to)] {
            if let Some(end) = end {
                write!(formatter, " {word} {end}")?;
            }
        }
        match self.min_bytes {
            Some(bytes) => write!(formatter, ", of {bytes} bytes or more"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that exactly the `expected` packets match the trigger, given `leaders`.
    fn assert_matches_exactly(nth: &str, leaders: &[&str], expected: &[(&str, &str, u64)]) {
        let nth: PacketTrigger = serde_json::from_str(nth).expect("a packet to wait for");
        let leaders = leaders.iter().map(ToString::to_string).collect();
        let ends = ["n1", "n2", "n3", CLIENTS];
        let pairs = ends.iter().flat_map(|from| ends.iter().map(move |to| (*from, *to)));
        let packets = pairs
            .filter(|(from, to)| from != to)
            .flat_map(|(from, to)| [(from, to, 10), (from, to, 500)]);
        let matching = packets.filter(|(from, to, bytes)| {
            let packet = ObservedPacket { from, to, bytes: *bytes };
            nth.matches(&packet, &leaders)
        });
        assert_eq!(matching.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn packets_are_matched_by_name_role_and_size() {
        assert_matches_exactly(
            r#"{"from":{"node":"n1"},"to":{"node":"n2"}}"#,
            &[],
            &[("n1", "n2", 10), ("n1", "n2", 500)],
        );
        assert_matches_exactly(
            r#"{"from":"leader","to":"follower","min_bytes":11}"#,
            &["n2"],
            &[("n2", "n1", 500), ("n2", "n3", 500)],
        );
        assert_matches_exactly(r#"{"from":"leader"}"#, &[], &[]);
        assert_matches_exactly(r#"{"to":"follower"}"#, &[], &[]);
        assert_matches_exactly(
            r#"{"from":"clients","to":"leader","min_bytes":500}"#,
            &["n1", "n3"],
            &[(CLIENTS, "n1", 500), (CLIENTS, "n3", 500)],
        );
        assert_matches_exactly(
            r#"{"from":"leader","to":"clients","min_bytes":500}"#,
            &["n3"],
            &[("n3", CLIENTS, 500)],
        );
    }

    #[test]
    fn a_packet_belongs_to_its_sender_unless_a_client_sent_it() {
        let node = |from, to| ObservedPacket { from, to, bytes: 1 }.node().to_owned();
        assert_eq!(node("n1", "n2"), "n1");
        assert_eq!(node("n1", CLIENTS), "n1");
        assert_eq!(node(CLIENTS, "n2"), "n2");
    }
}
