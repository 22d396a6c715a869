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
    /// The payload size in bytes. For a TCP segmentation offload frame, this is the total of all
    /// its segments.
    pub(super) bytes: u64,
    /// The ID by which the packet can be released if it is held.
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
    /// Number of later packets of the same connection that were queued behind the held packet.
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

/// Holds back TCP packets that match a predicate, until they are released or time out. Later
/// packets in the same direction of that connection wait behind them.
#[derive(Default)]
pub(super) struct PacketInterceptor {
    trigger: Option<(PacketHoldPredicate, u64)>,
    last_number: u64,
    /// The TCP streams that are being held back, keyed by the ID of the packet that matched the
    /// predicate.
    held_streams: BTreeMap<u64, HeldStream>,
    bytes: usize,
}

impl PacketInterceptor {
    /// Sets the predicate that selects packets to hold back. It sees only packets with a payload. A
    /// selected packet is held for at most `max_hold_ns`.
    pub(super) fn set_hold_predicate(
        &mut self,
        should_hold: PacketHoldPredicate,
        max_hold_ns: u64,
    ) {
        self.trigger = Some((should_hold, max_hold_ns));
    }

    /// Returns whether all packets can pass unexamined: no predicate is set, and no packet is being
    /// held back.
    pub(super) fn is_inactive(&self) -> bool {
        self.trigger.is_none() && self.held_streams.is_empty()
    }

    /// If `stream` is being held back, queues `frame` behind its earlier packets to keep their
    /// order. Returns `Some(true)` if it was queued, `Some(false)` if the buffer is full, and
    /// `None` if the stream is not being held.
    pub(super) fn enqueue_if_stream_is_held(
        &mut self,
        stream: StreamId,
        frame: &[u8],
    ) -> Option<bool> {
        let hold = self.held_streams.values_mut().find(|hold| hold.stream == stream)?;
        let has_room = self.bytes + frame.len() <= BYTES_MAX;
        if has_room {
            self.bytes += frame.len();
            hold.frames.push_back(frame.to_vec());
        }
        Some(has_room)
    }

    /// Holds back `frame` if it matches the predicate and the buffer has room. Returns true if it
    /// is now held. `stream` must not have a held packet already.
    pub(super) fn hold_if_predicate_matches(
        &mut self,
        stream: StreamId,
        payload_bytes: u64,
        frame: &[u8],
        now_ns: u64,
    ) -> bool {
        let Some((trigger, max_hold_ns)) = &self.trigger else { return false };
        let number = self.last_number + 1;
        if self.bytes + frame.len() > BYTES_MAX
            || !trigger(&IncomingPacket { stream, bytes: payload_bytes, number })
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
        self.held_streams.insert(number, hold);
        true
    }

    /// Returns the next time at which a held packet times out and must be released.
    pub(super) fn next_expiry_ns(&self) -> Option<u64> {
        self.held_streams.values().map(|hold| hold.until_ns).min()
    }

    /// Returns the ID of a packet that has been held for the maximum time, if there is one.
    pub(super) fn find_timed_out_packet(&self, now_ns: u64) -> Option<u64> {
        let is_over = |(_, hold): &(&u64, &HeldStream)| hold.until_ns <= now_ns;
        self.held_streams.iter().find(is_over).map(|(number, _)| *number)
    }

    /// Stops holding back the packet `packet_id`, and returns it with the packets queued behind it.
    /// The caller must forward them.
    pub(super) fn take_held_stream(&mut self, packet_id: u64) -> Option<HeldStream> {
        let hold = self.held_streams.remove(&packet_id)?;
        self.bytes -= hold.frames.iter().map(Vec::len).sum::<usize>();
        Some(hold)
    }
}

impl fmt::Debug for PacketInterceptor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Gate").field("holds", &self.held_streams).finish_non_exhaustive()
    }
}
