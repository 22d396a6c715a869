//! Tests of the packet gate: which packet it holds, which ones queue behind it, and their release.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::engine::{FrameSink, SwitchEngine};
use super::hold::{BYTES_MAX, IncomingPacket};
use super::link_model::DropCause;
use super::packet::tests::{checksum_remainder, tcp, udp, without_checksum};
use super::packet::{VNET_BYTES, flag};
use super::table::LinkTable;
use crate::link_quality::LinkQuality;

const MS: u64 = 1_000_000;
/// The source and destination addresses of the test packets, and that of a third endpoint.
const ADDRESSES: [Ipv4Addr; 3] =
    [Ipv4Addr::new(10, 77, 0, 2), Ipv4Addr::new(10, 77, 0, 3), Ipv4Addr::new(10, 77, 0, 4)];
const HOLD_TIMEOUT_NS: u64 = 5_000 * MS;

#[derive(Default)]
struct DeliveredFrames(Vec<Vec<u8>>);

impl FrameSink for DeliveredFrames {
    fn deliver(&mut self, _to: usize, frame: &[u8]) -> bool {
        self.0.push(frame.to_vec());
        true
    }
}

/// A released packet's hold time in µs, the number queued behind it, and the cause if it was lost.
type ReleaseSummary = (u64, u64, Option<DropCause>);

/// A switch engine with a gate that records every packet offered to it and holds selected ones.
struct GateFixture {
    engine: SwitchEngine,
    out: DeliveredFrames,
    now_ns: u64,
    offered: Arc<Mutex<Vec<IncomingPacket>>>,
}

impl GateFixture {
    /// Creates an engine that holds the offered packets at the 1-based positions `nth`.
    fn holding(nth: &'static [u64]) -> GateFixture {
        let offered = Arc::<Mutex<Vec<IncomingPacket>>>::default();
        let mut engine = SwitchEngine::new(7, ADDRESSES.to_vec());
        let (seen, n_seen) = (Arc::clone(&offered), AtomicU64::new(0));
        let should_hold = move |packet: &IncomingPacket| {
            seen.lock().unwrap().push(*packet);
            nth.contains(&(n_seen.fetch_add(1, Ordering::Relaxed) + 1))
        };
        engine.set_packet_hold_predicate(Arc::new(should_hold), HOLD_TIMEOUT_NS);
        GateFixture { engine, out: DeliveredFrames::default(), now_ns: MS, offered }
    }

    fn set_quality(&mut self, quality: &LinkQuality) {
        let mut table = LinkTable::new(3);
        table.set(0, 1, quality);
        self.engine.replace_link_table(Arc::new(table), self.now_ns, &mut self.out);
    }

    /// Sends `frames` in order from endpoint 0 and returns the frames delivered so far.
    fn send(&mut self, frames: &[&Vec<u8>]) -> Vec<Vec<u8>> {
        for frame in frames {
            self.engine.handle_frame(0, &mut (*frame).clone(), self.now_ns, &mut self.out);
        }
        self.advance(0)
    }

    fn advance(&mut self, ns: u64) -> Vec<Vec<u8>> {
        self.now_ns += ns;
        self.engine.deliver_due(self.now_ns, &mut self.out);
        std::mem::take(&mut self.out.0)
    }

    /// Releases packet `number` and also returns the delivered frames. `None` if it is not held.
    fn release(&mut self, number: u64) -> Option<(ReleaseSummary, Vec<Vec<u8>>)> {
        let released = self.engine.release_held_packet(number, self.now_ns, &mut self.out)?;
        Some(((released.held_us, released.n_behind, released.lost), self.advance(0)))
    }

    fn offered_sizes(&self) -> Vec<u64> {
        self.offered.lock().unwrap().iter().map(|packet| packet.bytes).collect()
    }
}

/// Builds a TCP segment from source port `port` whose payload starts at `sequence`.
fn data_segment(port: u16, sequence: u32, payload: &[u8]) -> Vec<u8> {
    tcp((port, 80), sequence, 500, flag::ACK, payload)
}

#[test]
fn later_packets_of_a_connection_queue_in_order_behind_a_held_one() {
    let mut fixture = GateFixture::holding(&[2]);
    let (first, second, third) =
        (data_segment(4000, 1, b"a"), data_segment(4000, 2, b"bb"), data_segment(4000, 4, b"ccc"));
    let (ack, end) =
        (data_segment(4000, 7, b""), tcp((4000, 80), 7, 500, flag::FIN | flag::ACK, b""));
    assert_eq!(fixture.send(&[&first, &second, &third, &ack, &end]), [first]);
    assert_eq!(fixture.offered_sizes(), [1, 2], "who is behind is not asked about");
    fixture.now_ns += 3 * MS;
    assert_eq!(fixture.release(1), Some(((3_000, 3, None), vec![second, third, ack, end])));
    assert_eq!(fixture.offered_sizes(), [1, 2, 3], "but when it goes on");
    assert_eq!(fixture.release(1), None, "nothing is held any more");
    let later = data_segment(4000, 8, b"d");
    assert_eq!(fixture.send(&[&later]), [later]);
}

#[test]
fn only_tcp_segments_with_a_payload_can_be_held() {
    let mut fixture = GateFixture::holding(&[1]);
    let others = [
        data_segment(4000, 1, b""),
        udp((4000, 80), b"datagram"),
        tcp((4000, 80), 1, 0, flag::SYN, b""),
    ];
    assert_eq!(fixture.send(&others.each_ref()), others);
    assert_eq!(fixture.offered_sizes(), Vec::<u64>::new());
    assert_eq!(fixture.send(&[&data_segment(4000, 1, b"abc")]), Vec::<Vec<u8>>::new());
    assert_eq!(fixture.offered_sizes(), [3]);
}

#[test]
fn a_held_packet_blocks_only_its_own_connection_and_direction() {
    let mut fixture = GateFixture::holding(&[1]);
    fixture.send(&[&data_segment(4000, 1, b"held")]);
    let others = [data_segment(4001, 1, b"another connection"), udp((4000, 80), b"a probe")];
    assert_eq!(fixture.send(&others.each_ref()), others);
    let mut back = data_segment(4000, 1, b"the way back");
    back[VNET_BYTES + 12..VNET_BYTES + 16].copy_from_slice(&ADDRESSES[1].octets());
    back[VNET_BYTES + 16..VNET_BYTES + 20].copy_from_slice(&ADDRESSES[0].octets());
    back[VNET_BYTES + 20..VNET_BYTES + 24].copy_from_slice(&[
        0,
        80,
        4000u16.to_be_bytes()[0],
        4000u16.to_be_bytes()[1],
    ]);
    fixture.engine.handle_frame(1, &mut back.clone(), fixture.now_ns, &mut fixture.out);
    assert_eq!(fixture.advance(0), [back]);
}

#[test]
fn two_connections_can_be_held_at_once_and_released_separately() {
    let mut fixture = GateFixture::holding(&[1, 2]);
    let (one, other) = (data_segment(4000, 1, b"one"), data_segment(4001, 1, b"other"));
    assert!(fixture.send(&[&one, &other]).is_empty());
    assert_eq!(fixture.release(2), Some(((0, 0, None), vec![other])));
    assert_eq!(fixture.release(1), Some(((0, 0, None), vec![one])));
}

#[test]
fn a_queued_packet_can_be_held_in_turn_without_reordering() {
    let mut fixture = GateFixture::holding(&[1, 2]);
    let packets =
        [data_segment(4000, 1, b"a"), data_segment(4000, 2, b"b"), data_segment(4000, 3, b"c")];
    assert!(fixture.send(&packets.each_ref()).is_empty());
    assert_eq!(fixture.release(1), Some(((0, 2, None), vec![packets[0].clone()])));
    assert_eq!(fixture.release(2), Some(((0, 1, None), packets[1..].to_vec())));
}

#[test]
fn held_packets_are_lost_if_the_link_is_cut_before_their_release() {
    let mut fixture = GateFixture::holding(&[1]);
    fixture.send(&[&data_segment(4000, 1, b"held"), &data_segment(4000, 5, b"behind")]);
    fixture.set_quality(&LinkQuality::cut());
    assert_eq!(fixture.release(1), Some(((0, 1, Some(DropCause::Cut)), vec![])));
    assert_eq!(fixture.engine.counts()[1].lost, BTreeMap::from([(DropCause::Cut, 2)]));
}

#[test]
fn a_delay_set_during_a_hold_applies_on_release_and_keeps_the_order() {
    let mut fixture = GateFixture::holding(&[1]);
    let packets = [data_segment(4000, 1, b"held"), data_segment(4000, 5, b"behind")];
    fixture.send(&packets.each_ref());
    let slow = LinkQuality { delay_us: 10_000, ..LinkQuality::default() };
    fixture.set_quality(&slow);
    assert_eq!(fixture.release(1), Some(((0, 1, None), vec![])));
    assert!(fixture.advance(10 * MS - 1).is_empty());
    assert_eq!(fixture.advance(1), packets);
}

#[test]
fn a_held_packet_of_a_reset_connection_is_answered_with_resets() {
    let mut fixture = GateFixture::holding(&[1]);
    fixture.send(&[&data_segment(4000, 1, b"held")]);
    fixture.set_quality(&LinkQuality { resets: 1, ..LinkQuality::default() });
    fixture.advance(0);
    let ((_, _, lost), resets) = fixture.release(1).expect("it is held");
    assert_eq!((lost, resets.len()), (Some(DropCause::Reset), 2));
    assert!(resets.iter().all(|reset| reset[VNET_BYTES + 20 + 13] & flag::RST != 0));
}

#[test]
fn a_packet_that_would_be_lost_anyway_is_not_held() {
    let mut fixture = GateFixture::holding(&[1]);
    fixture.set_quality(&LinkQuality::cut());
    fixture.send(&[&data_segment(4000, 1, b"lost")]);
    fixture.set_quality(&LinkQuality::default());
    assert_eq!(fixture.offered_sizes(), Vec::<u64>::new());
    assert!(fixture.send(&[&data_segment(4000, 1, b"again")]).is_empty());
    assert_eq!(fixture.offered_sizes(), [5]);
}

#[test]
fn a_large_send_is_held_as_one_packet_and_released_unchanged() {
    let mut fixture = GateFixture::holding(&[1]);
    let mut large = without_checksum(tcp((4000, 80), 1, 2, flag::ACK, &[7; 5000]));
    large[1] = 1;
    large[4..6].copy_from_slice(&1460u16.to_ne_bytes());
    fixture.send(&[&large]);
    assert_eq!(fixture.offered_sizes(), [5000]);
    assert_eq!(fixture.release(1), Some(((0, 0, None), vec![large.clone()])));
    // If the link has per-packet effects, the send is segmented on release and not before.
    let mut fixture = GateFixture::holding(&[1]);
    fixture.send(&[&large]);
    let lossy = LinkQuality { duplicate_ppm: 1, ..LinkQuality::default() };
    fixture.set_quality(&lossy);
    let (_, packets) = fixture.release(1).expect("it is held");
    assert_eq!(
        (packets.len(), packets.iter().all(|packet| checksum_remainder(packet) == 0)),
        (4, true)
    );
}

#[test]
fn no_packet_is_held_beyond_the_timeout() {
    let mut fixture = GateFixture::holding(&[1]);
    let packets = [data_segment(4000, 1, b"held"), data_segment(4000, 5, b"behind")];
    fixture.send(&packets.each_ref());
    assert_eq!(fixture.engine.next_due_ns(), Some(fixture.now_ns + HOLD_TIMEOUT_NS));
    assert!(fixture.advance(HOLD_TIMEOUT_NS - 1).is_empty());
    assert_eq!(fixture.advance(1), packets);
    assert_eq!((fixture.release(1), fixture.engine.next_due_ns()), (None, None));
}

#[test]
fn holds_no_more_bytes_than_its_bound_and_counts_what_it_drops() {
    let mut fixture = GateFixture::holding(&[1]);
    let large = data_segment(4000, 1, &[7; 60_000]);
    let n_fit = BYTES_MAX / large.len();
    for _ in 0..n_fit + 3 {
        fixture.engine.handle_frame(0, &mut large.clone(), fixture.now_ns, &mut fixture.out);
    }
    assert_eq!(fixture.engine.counts()[1].lost, BTreeMap::from([(DropCause::Overflow, 3)]));
    let ((_, n_behind, _), delivered) = fixture.release(1).expect("it is held");
    assert_eq!((n_behind as usize + 1, delivered.len()), (n_fit, n_fit));
    assert!(fixture.send(&[&data_segment(4000, 9, b"room again")]).len() == 1);
}
