//! Tracks TCP connections from their packets and forges the RSTs that end them.
//!
//! A kernel accepts an RST only if its sequence number is exactly the next expected one. It answers
//! any other in-window RST with a challenge ACK (RFC 5961, section 3.2). A connection is therefore
//! *marked* for reset: each further segment, including that ACK, is dropped and answered with
//! matching RSTs, until a SYN opens a new connection. This corrects a first guess that was wrong
//! because of data in flight.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use super::packet::{
    PROTOCOL_TCP, PacketLayout, TcpSegment, VNET_BYTES, flag, parse_tcp_segment,
    recompute_checksum, recompute_ip_checksum,
};

/// Maximum number of TCP connections to track. A one-off reset misses connections beyond this
/// limit, but a fault that refuses all connections on a link still resets them.
const FLOWS_MAX: usize = 1 << 16;
const IPV4_HEADER_BYTES: usize = 20;
const TCP_HEADER_BYTES: usize = 20;

/// The two socket addresses of a connection, the smaller first.
type ConnectionKey = (SocketAddrV4, SocketAddrV4);

#[derive(Debug, Default)]
struct TrackedConnection {
    /// Sequence numbers of the two peers. The peer with the smaller socket address comes first.
    sides: [TcpSequenceState; 2],
    marked_for_reset: bool,
}

/// The sequence numbers that one peer of a connection has sent.
#[derive(Clone, Copy, Debug, Default)]
struct TcpSequenceState {
    /// The sequence number after the last byte sent.
    next: Option<u32>,
    /// The last acknowledgement number sent, which is the next byte that this peer expects.
    acknowledged: Option<u32>,
}

/// A forged RST and its destination.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResetPacket {
    pub(super) to: Ipv4Addr,
    pub(super) frame: Vec<u8>,
}

/// The TCP connections that the switch has seen and that have not ended with an RST.
#[derive(Debug, Default)]
pub(super) struct ConnectionTracker {
    flows: BTreeMap<ConnectionKey, TrackedConnection>,
}

impl ConnectionTracker {
    /// Updates the state of the packet's TCP connection. Returns `None` if the packet may be
    /// forwarded, or else the RSTs to send instead of it. If `refuse_all` is set, only RSTs are
    /// forwarded.
    pub(super) fn track_or_reset(
        &mut self,
        frame: &[u8],
        layout: &PacketLayout,
        refuse_all: bool,
    ) -> Option<Vec<ResetPacket>> {
        let segment = parse_tcp_segment(frame, layout)?;
        let (from, to) = socket_addresses(layout)?;
        let (key, side) = connection_key(from, to);
        if segment.flags & flag::RST != 0 {
            self.flows.remove(&key);
            return None;
        }
        let opens = segment.flags & (flag::SYN | flag::ACK) == flag::SYN;
        if opens {
            // A new connection may reuse the ports of an earlier one.
            self.flows.remove(&key);
        }
        if self.flows.len() < FLOWS_MAX || self.flows.contains_key(&key) {
            let flow = self.flows.entry(key).or_default();
            flow.sides[side].record_segment(segment);
        }
        let is_marked = self.flows.get(&key).is_some_and(|flow| flow.marked_for_reset);
        (is_marked || refuse_all).then(|| resets_for_segment(from, to, segment))
    }

    /// Answers the further packets of this packet's connection with RSTs.
    pub(super) fn mark_for_reset(&mut self, layout: &PacketLayout) {
        if let Some((from, to)) = socket_addresses(layout) {
            self.flows.entry(connection_key(from, to).0).or_default().marked_for_reset = true;
        }
    }

    /// Starts resetting all connections between two addresses. Returns the number of connections
    /// and the RSTs to send now. Later packets on those connections are answered with further RSTs.
    pub(super) fn reset_connections_between(
        &mut self,
        one: Ipv4Addr,
        other: Ipv4Addr,
    ) -> (u32, Vec<ResetPacket>) {
        let (mut n_marked, mut resets) = (0, Vec::new());
        let between = |key: &ConnectionKey| {
            [(one, other), (other, one)].contains(&(*key.0.ip(), *key.1.ip()))
        };
        for (key, flow) in self.flows.iter_mut().filter(|(key, _)| between(key)) {
            flow.marked_for_reset = true;
            n_marked += 1;
            for (side, (at, from)) in [(key.0, key.1), (key.1, key.0)].into_iter().enumerate() {
                // The two guesses agree if nothing is in flight; otherwise one is probably right.
                let (expected, sent) = (flow.sides[side].acknowledged, flow.sides[1 - side].next);
                let guesses =
                    expected.into_iter().chain(sent.filter(|sent| Some(*sent) != expected));
                resets.extend(guesses.map(|sequence| build_reset(from, at, sequence, None)));
            }
        }
        (n_marked, resets)
    }
}

impl TcpSequenceState {
    fn record_segment(&mut self, segment: TcpSegment) {
        // A retransmission must not move the sequence number back.
        let newer = self.next.is_none_or(|next| segment.end.wrapping_sub(next) < 1 << 31);
        if newer {
            self.next = Some(segment.end);
        }
        if segment.flags & flag::ACK != 0 {
            self.acknowledged = Some(segment.acknowledged);
        }
    }
}

/// Builds the RSTs that replace a segment: one to the sender, as from a closed port (RFC 9293,
/// section 3.10.7.1), and one to the receiver, as from the sender.
fn resets_for_segment(
    from: SocketAddrV4,
    to: SocketAddrV4,
    segment: TcpSegment,
) -> Vec<ResetPacket> {
    let acknowledges = segment.flags & flag::ACK != 0;
    let back = if acknowledges {
        build_reset(to, from, segment.acknowledged, None)
    } else {
        build_reset(to, from, 0, Some(segment.end))
    };
    // A dropped SYN created no state at the receiver, so it needs no RST.
    let forth = acknowledges.then(|| build_reset(from, to, segment.sequence, None));
    [Some(back), forth].into_iter().flatten().collect()
}

fn build_reset(
    from: SocketAddrV4,
    to: SocketAddrV4,
    sequence: u32,
    acknowledged: Option<u32>,
) -> ResetPacket {
    let mut frame = vec![0; VNET_BYTES + IPV4_HEADER_BYTES + TCP_HEADER_BYTES];
    let transport = VNET_BYTES + IPV4_HEADER_BYTES;
    frame[VNET_BYTES] = 0x45;
    frame[VNET_BYTES + 2..VNET_BYTES + 4]
        .copy_from_slice(&((IPV4_HEADER_BYTES + TCP_HEADER_BYTES) as u16).to_be_bytes());
    frame[VNET_BYTES + 6] = 0x40; // do not fragment
    frame[VNET_BYTES + 8] = 64; // TTL, the Linux default
    frame[VNET_BYTES + 9] = PROTOCOL_TCP;
    frame[VNET_BYTES + 12..VNET_BYTES + 16].copy_from_slice(&from.ip().octets());
    frame[VNET_BYTES + 16..VNET_BYTES + 20].copy_from_slice(&to.ip().octets());
    frame[transport..transport + 2].copy_from_slice(&from.port().to_be_bytes());
    frame[transport + 2..transport + 4].copy_from_slice(&to.port().to_be_bytes());
    frame[transport + 4..transport + 8].copy_from_slice(&sequence.to_be_bytes());
    frame[transport + 8..transport + 12].copy_from_slice(&acknowledged.unwrap_or(0).to_be_bytes());
    frame[transport + 12] = (TCP_HEADER_BYTES as u8 / 4) << 4;
    frame[transport + 13] = flag::RST | if acknowledged.is_some() { flag::ACK } else { 0 };
    recompute_ip_checksum(&mut frame, transport);
    let layout =
        super::packet::parse_layout(&frame).expect("the packet built above is well formed");
    recompute_checksum(&mut frame, &layout);
    ResetPacket { to: *to.ip(), frame }
}

fn socket_addresses(layout: &PacketLayout) -> Option<(SocketAddrV4, SocketAddrV4)> {
    let (from, to) = layout.ports?;
    Some((SocketAddrV4::new(layout.source, from), SocketAddrV4::new(layout.destination, to)))
}

/// Returns the connection's key and the sender's index in it.
fn connection_key(from: SocketAddrV4, to: SocketAddrV4) -> (ConnectionKey, usize) {
    if from <= to { ((from, to), 0) } else { ((to, from), 1) }
}

#[cfg(test)]
mod tests {
    use super::super::packet::parse_layout;
    use super::super::packet::tests::{checksum_remainder, tcp, udp};
    use super::*;

    const ONE: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
    const OTHER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 3);

    fn track(
        flows: &mut ConnectionTracker,
        frame: &[u8],
        refuse: bool,
    ) -> Option<Vec<(Ipv4Addr, TcpSegment)>> {
        let resets = flows.track_or_reset(frame, &parse_layout(frame).unwrap(), refuse)?;
        Some(resets.iter().map(parse_reset).collect())
    }

    fn parse_reset(reset: &ResetPacket) -> (Ipv4Addr, TcpSegment) {
        let layout = parse_layout(&reset.frame).unwrap();
        assert_eq!((checksum_remainder(&reset.frame), layout.destination), (0, reset.to));
        (reset.to, parse_tcp_segment(&reset.frame, &layout).unwrap())
    }

    #[test]
    fn a_live_connection_is_reset_at_both_ends() {
        let mut flows = ConnectionTracker::default();
        assert_eq!(track(&mut flows, &tcp((4000, 80), 100, 500, flag::ACK, b"abc"), false), None);
        assert_eq!(track(&mut flows, &udp((4000, 80), b"abc"), false), None);
        let (n_doomed, resets) = flows.reset_connections_between(OTHER, ONE);
        let seen: Vec<_> = resets
            .iter()
            .map(parse_reset)
            .map(|(to, segment)| (to, segment.sequence, segment.flags))
            .collect();
        assert_eq!((n_doomed, seen), (1, vec![(ONE, 500, flag::RST), (OTHER, 103, flag::RST)]));
    }

    #[test]
    fn marked_connection_gets_matching_resets_until_reopened() {
        let mut flows = ConnectionTracker::default();
        track(&mut flows, &tcp((4000, 80), 100, 500, flag::ACK, b"abc"), false);
        flows.reset_connections_between(ONE, OTHER);
        let answered =
            track(&mut flows, &tcp((4000, 80), 103, 777, flag::ACK, b""), false).unwrap();
        let seen: Vec<_> = answered.iter().map(|(to, segment)| (*to, segment.sequence)).collect();
        assert_eq!(seen, [(ONE, 777), (OTHER, 103)]);
        assert_eq!(track(&mut flows, &tcp((4000, 80), 9, 0, flag::SYN, b""), false), None);
        assert_eq!(track(&mut flows, &tcp((4000, 80), 10, 1, flag::ACK, b""), false), None);
    }

    #[test]
    fn other_connections_are_let_alone() {
        let mut flows = ConnectionTracker::default();
        track(&mut flows, &tcp((4000, 80), 100, 500, flag::ACK, b"abc"), false);
        assert_eq!(flows.reset_connections_between(ONE, Ipv4Addr::new(10, 77, 0, 4)), (0, vec![]));
        assert_eq!(track(&mut flows, &tcp((4000, 80), 103, 500, flag::ACK, b"d"), false), None);
        assert_eq!(track(&mut flows, &tcp((4000, 80), 103, 500, flag::RST, b""), false), None);
        assert_eq!(
            flows.reset_connections_between(ONE, OTHER).0,
            0,
            "a reset of their own ended it"
        );
    }

    #[test]
    fn a_refusing_link_answers_a_syn_as_a_closed_port_does() {
        let mut flows = ConnectionTracker::default();
        let answered = track(&mut flows, &tcp((4000, 80), 100, 0, flag::SYN, b""), true).unwrap();
        let [(to, segment)] = answered.as_slice() else { panic!("{answered:?}") };
        assert_eq!((*to, segment.sequence, segment.acknowledged), (ONE, 0, 101));
        assert_eq!(segment.flags, flag::RST | flag::ACK);
    }
}
