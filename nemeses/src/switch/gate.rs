//! Holds the packets that match a trigger, and those that follow on their connections, before they
//! enter their links.
//!
//! A released packet enters the link in its state at that time. It still arrives if its sender was
//! killed in the meantime, as it was already on the wire, and it is lost if the link was cut.
//!
//! Only one direction of one connection is held. This preserves TCP's order without delaying other
//! connections, including the queries and probes that target and verify the triggered fault. There
//! is no ordering guarantee between connections.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::link_model::DropCause;
use super::packet::{PROTOCOL_TCP, PacketLayout};

/// Maximum total size of the held packets, enough for the largest send windows of a few
/// connections. Any more are dropped, and TCP retransmits them.
pub(super) const BYTES_MAX: usize = 64 << 20;

/// One direction of a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamId {
    pub(super) from: usize,
    pub(super) to: usize,
    ports: (u16, u16),
}

impl StreamId {
    /// Returns the stream of a packet between two endpoints, or `None` if it is not TCP.
    pub(super) fn from_packet(from: usize, to: usize, layout: &PacketLayout) -> Option<StreamId> {
        let ports = layout.ports.filter(|_| layout.protocol == PROTOCOL_TCP)?;
        Some(StreamId { from, to, ports })
    }
}

/// A packet with a payload that is about to enter its link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IncomingPacket {
    pub(super) stream: StreamId,
    /// Payload size in bytes; for a segmentation offload frame, that of all its segments.
    pub(super) bytes: u64,
    /// The number that identifies the packet if it is held.
    pub(super) number: u64,
}

/// Decides whether to hold a packet. It is called on the switch's thread.
pub(super) type PacketHoldPredicate = Arc<dyn Fn(&IncomingPacket) -> bool + Send + Sync>;

/// The outcome of releasing a held packet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReleaseReport {
    /// How long the packet was held, in microseconds.
    pub held_us: u64,
    /// Number of later packets of its connection that were queued behind it.
    pub n_behind: u64,
    /// Why the packet, or one of its segments, was dropped; `None` if it passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<DropCause>,
}

/// A stream whose packets are being held.
#[derive(Debug)]
pub(super) struct HeldStream {
    pub(super) stream: StreamId,
    pub(super) since_ns: u64,
    until_ns: u64,
    /// The held packet and those behind it.
    pub(super) frames: VecDeque<Vec<u8>>,
}

/// The installed packet trigger and the streams that it holds.
#[derive(Default)]
pub(super) struct TriggerGate {
    trigger: Option<(PacketHoldPredicate, u64)>,
    last_number: u64,
    /// The held streams, by the number of their first packet.
    holds: BTreeMap<u64, HeldStream>,
    bytes: usize,
}

impl TriggerGate {
    /// Installs a trigger that may hold any packet with a payload, for at most `max_hold_ns`.
    pub(super) fn set_trigger(&mut self, trigger: PacketHoldPredicate, max_hold_ns: u64) {
        self.trigger = Some((trigger, max_hold_ns));
    }

    /// Returns whether no trigger is installed and nothing is held.
    pub(super) fn is_idle(&self) -> bool {
        self.trigger.is_none() && self.holds.is_empty()
    }

    /// Queues a packet behind the held packets of its stream. Returns `None` if the stream is not
    /// held, and `Some(false)` if there is no room.
    pub(super) fn queue_if_held(&mut self, stream: StreamId, frame: &[u8]) -> Option<bool> {
        let hold = self.holds.values_mut().find(|hold| hold.stream == stream)?;
        let has_room = self.bytes + frame.len() <= BYTES_MAX;
        if has_room {
            self.bytes += frame.len();
            hold.frames.push_back(frame.to_vec());
        }
        Some(has_room)
    }

    /// Holds the packet if the trigger matches, and returns whether it did. The stream must not be
    /// held already.
    pub(super) fn hold_if_triggered(
        &mut self,
        stream: StreamId,
        bytes: u64,
        frame: &[u8],
        now_ns: u64,
    ) -> bool {
        let Some((trigger, max_hold_ns)) = &self.trigger else { return false };
        let number = self.last_number + 1;
        if self.bytes + frame.len() > BYTES_MAX
            || !trigger(&IncomingPacket { stream, bytes, number })
        {
            return false;
        }
        self.last_number = number;
        self.bytes += frame.len();
        let hold = HeldStream {
            stream,
            since_ns: now_ns,
            until_ns: now_ns.saturating_add(*max_hold_ns),
            frames: VecDeque::from([frame.to_vec()]),
        };
        self.holds.insert(number, hold);
        true
    }

    /// Returns the time at which the earliest hold expires.
    pub(super) fn next_expiry_ns(&self) -> Option<u64> {
        self.holds.values().map(|hold| hold.until_ns).min()
    }

    /// Returns the number of a hold that has expired, if any.
    pub(super) fn find_expired(&self, now_ns: u64) -> Option<u64> {
        let is_over = |(_, hold): &(&u64, &HeldStream)| hold.until_ns <= now_ns;
        self.holds.iter().find(is_over).map(|(number, _)| *number)
    }

    /// Removes a hold and returns it; the caller must forward its packets.
    pub(super) fn remove_hold(&mut self, number: u64) -> Option<HeldStream> {
        let hold = self.holds.remove(&number)?;
        self.bytes -= hold.frames.iter().map(Vec::len).sum::<usize>();
        Some(hold)
    }
}

impl fmt::Debug for TriggerGate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Gate").field("holds", &self.holds).finish_non_exhaustive()
    }
}
