//! Matches packets for the `before-packet` trigger by sender, receiver and size.
//!
//! Roles are evaluated per packet, from the known leaders when it reaches the switch. A leader
//! change affects which later packets match, but does not reset the count.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::link::CLIENTS;

/// Selects the packet that triggers a fault. Only TCP packets with a payload count (bare
/// acknowledgements do not), and a large send counts as one packet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NthPacket {
    /// Trigger on the nth matching packet after the fault is armed, counting from 1.
    #[serde(default = "super::when::first")]
    pub nth: u64,
    /// The sender of the packet. Defaults to any sender.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<End>,
    /// The receiver of the packet. Defaults to any receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<End>,
    /// Minimum size of the payload, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_bytes: Option<u64>,
}

/// The sender or receiver of a packet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum End {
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
pub struct Packet<'a> {
    /// Name of the sending node, or [`CLIENTS`].
    pub from: &'a str,
    /// Name of the receiving node, or [`CLIENTS`].
    pub to: &'a str,
    /// Size of the payload.
    pub bytes: u64,
}

impl Packet<'_> {
    /// Returns the node that the event is attributed to: the sender, or the receiver if a client
    /// sent it.
    pub fn node(&self) -> &str {
        if self.from == CLIENTS { self.to } else { self.from }
    }
}

impl NthPacket {
    /// Returns true if `packet` matches this trigger, given the current `leaders`.
    pub fn fits(&self, packet: &Packet<'_>, leaders: &BTreeSet<String>) -> bool {
        let is = |end: &Option<End>, id: &str| end.as_ref().is_none_or(|end| end.is(id, leaders));
        is(&self.from, packet.from)
            && is(&self.to, packet.to)
            && self.min_bytes.is_none_or(|least| packet.bytes >= least)
    }

    /// Returns the sender and receiver that are specified.
    pub(super) fn ends(&self) -> impl Iterator<Item = &End> {
        self.from.iter().chain(&self.to)
    }

    /// Returns true if matching requires knowing the leader.
    pub(super) fn has_roles(&self) -> bool {
        self.ends().any(|end| matches!(end, End::Leader | End::Follower))
    }

    /// Returns true if sender and receiver are the same, so that no packet on the network can
    /// match.
    pub(super) fn is_to_itself(&self) -> bool {
        self.from.is_some() && self.from == self.to && self.from != Some(End::Follower)
    }
}

impl End {
    fn is(&self, id: &str, leaders: &BTreeSet<String>) -> bool {
        match self {
            End::Node(name) => name == id,
            End::Leader => leaders.contains(id),
            End::Follower => id != CLIENTS && !leaders.is_empty() && !leaders.contains(id),
            End::Clients => id == CLIENTS,
        }
    }
}

impl fmt::Display for End {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            End::Node(name) => formatter.write_str(name),
            End::Leader => formatter.write_str("the leader"),
            End::Follower => formatter.write_str("a follower"),
            End::Clients => formatter.write_str("clients"),
        }
    }
}

/// Formats the conditions for a report: ` from the leader to n2, of 100 bytes or more`.
impl fmt::Display for NthPacket {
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
    fn check(nth: &str, leaders: &[&str], expected: &[(&str, &str, u64)]) {
        let nth: NthPacket = serde_json::from_str(nth).expect("a packet to wait for");
        let leaders = leaders.iter().map(ToString::to_string).collect();
        let ends = ["n1", "n2", "n3", CLIENTS];
        let ways = ends.iter().flat_map(|from| ends.iter().map(move |to| (*from, *to)));
        let packets = ways
            .filter(|(from, to)| from != to)
            .flat_map(|(from, to)| [(from, to, 10), (from, to, 500)]);
        let fit = packets.filter(|(from, to, bytes)| {
            let packet = Packet { from, to, bytes: *bytes };
            nth.fits(&packet, &leaders)
        });
        assert_eq!(fit.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn names_roles_and_sizes_each_take_their_packets() {
        check(
            r#"{"from":{"node":"n1"},"to":{"node":"n2"}}"#,
            &[],
            &[("n1", "n2", 10), ("n1", "n2", 500)],
        );
        check(
            r#"{"from":"leader","to":"follower","min_bytes":11}"#,
            &["n2"],
            &[("n2", "n1", 500), ("n2", "n3", 500)],
        );
        check(r#"{"from":"leader"}"#, &[], &[]);
        check(r#"{"to":"follower"}"#, &[], &[]);
        check(
            r#"{"from":"clients","to":"leader","min_bytes":500}"#,
            &["n1", "n3"],
            &[(CLIENTS, "n1", 500), (CLIENTS, "n3", 500)],
        );
        check(
            r#"{"from":"leader","to":"clients","min_bytes":500}"#,
            &["n3"],
            &[("n3", CLIENTS, 500)],
        );
    }

    #[test]
    fn the_node_of_a_packet_is_its_sender_or_whoever_is_to_get_what_clients_sent() {
        let node = |from, to| Packet { from, to, bytes: 1 }.node().to_owned();
        assert_eq!(node("n1", "n2"), "n1");
        assert_eq!(node("n1", CLIENTS), "n1");
        assert_eq!(node(CLIENTS, "n2"), "n2");
    }
}
