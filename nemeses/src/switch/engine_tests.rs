//! Tests that the switch engine delivers, delays, drops and alters packets as link qualities
//! require.

use super::*;
use crate::link_quality::{GateSchedule, ReorderSettings};
use crate::switch::packet::flag;
use crate::switch::packet::tests::{checksum_remainder, icmp, tcp, udp, without_checksum};

const MS: u64 = 1_000_000;
/// The source and destination addresses of the test packets, and that of a third endpoint.
const ADDRESSES: [Ipv4Addr; 3] =
    [Ipv4Addr::new(10, 77, 0, 2), Ipv4Addr::new(10, 77, 0, 3), Ipv4Addr::new(10, 77, 0, 4)];

/// Delivered frames, each with the index of its destination endpoint.
#[derive(Default)]
struct DeliveredByEndpoint(Vec<(usize, Vec<u8>)>);

impl FrameSink for DeliveredByEndpoint {
    fn deliver(&mut self, to: usize, frame: &[u8]) -> bool {
        self.0.push((to, frame.to_vec()));
        true
    }
}

struct EngineFixture {
    engine: SwitchEngine,
    out: DeliveredByEndpoint,
    now_ns: u64,
}

impl EngineFixture {
    fn new(quality: &LinkQuality) -> EngineFixture {
        let mut fixture = EngineFixture {
            engine: SwitchEngine::new(7, ADDRESSES.to_vec()),
            out: DeliveredByEndpoint::default(),
            now_ns: MS,
        };
        fixture.set_quality(quality);
        fixture
    }

    /// Sets the quality of the link from endpoint 0 to 1. Returns the number of connections reset.
    fn set_quality(&mut self, quality: &LinkQuality) -> u32 {
        let mut table = LinkTable::new(3);
        table.set(0, 1, quality);
        self.engine.replace_link_table(Arc::new(table), self.now_ns, &mut self.out)
    }

    fn send(&mut self, frame: &[u8]) {
        self.engine.handle_frame(0, &mut frame.to_vec(), self.now_ns, &mut self.out);
    }

    /// Advances the clock by `ns` and returns the frames delivered since the previous call.
    fn advance(&mut self, ns: u64) -> Vec<Vec<u8>> {
        self.now_ns += ns;
        self.engine.deliver_due(self.now_ns, &mut self.out);
        std::mem::take(&mut self.out.0).into_iter().map(|(_, frame)| frame).collect()
    }

    fn counts(&self) -> &LinkCounts {
        &self.engine.counts()[1]
    }
}

fn datagram(number: u16) -> Vec<u8> {
    udp((number, 80), b"datagram")
}

#[test]
fn a_healthy_link_forwards_frames_unchanged() {
    let mut fixture = EngineFixture::new(&LinkQuality::default());
    let mut large = without_checksum(tcp((4000, 80), 1, 2, flag::ACK, &[7; 5000]));
    large[1] = 1;
    large[4..6].copy_from_slice(&1460u16.to_ne_bytes());
    fixture.send(&large);
    assert_eq!(fixture.out.0, [(1, large)]);
    assert_eq!((fixture.counts().delivered, fixture.counts().bytes), (4, 5000 + 160));
}

#[test]
fn a_cut_drops_packets_in_its_direction_only() {
    let mut fixture = EngineFixture::new(&LinkQuality::cut());
    fixture.send(&datagram(1));
    assert!(fixture.advance(MS).is_empty());
    assert_eq!(fixture.counts().lost, BTreeMap::from([(DropCause::Cut, 1)]));
    let mut back = datagram(1);
    back[VNET_BYTES + 12..VNET_BYTES + 16].copy_from_slice(&ADDRESSES[1].octets());
    back[VNET_BYTES + 16..VNET_BYTES + 20].copy_from_slice(&ADDRESSES[0].octets());
    fixture.engine.handle_frame(1, &mut back, fixture.now_ns, &mut fixture.out);
    assert_eq!(fixture.advance(0).len(), 1);
    fixture.set_quality(&LinkQuality::default());
    fixture.send(&datagram(1));
    assert_eq!(fixture.advance(0).len(), 1);
}

#[test]
fn a_port_cut_drops_packets_of_its_ports_only() {
    let mut fixture =
        EngineFixture::new(&LinkQuality { cut_ports: [80].into(), ..LinkQuality::default() });
    for ports in [(5, 80), (80, 5), (5, 81)] {
        fixture.send(&udp(ports, b"x"));
        fixture.send(&tcp(ports, 1, 1, flag::ACK, b"x"));
    }
    assert_eq!(fixture.advance(0).len(), 2);
    assert_eq!(fixture.counts().lost, BTreeMap::from([(DropCause::Cut, 4)]));
}

#[test]
fn unroutable_and_malformed_frames_are_dropped() {
    let mut fixture = EngineFixture::new(&LinkQuality::default());
    let mut unroutable = datagram(1);
    unroutable[VNET_BYTES + 19] = 99;
    fixture.send(&unroutable);
    for malformed in [&b""[..], &[0; VNET_BYTES], &[0xff; 100]] {
        fixture.send(malformed);
    }
    assert!(fixture.advance(0).is_empty());
    let logged = fixture.engine.packets();
    assert_eq!((logged.len(), logged[0].lost), (1, Some(DropCause::NoRoute)));
}

#[test]
fn a_delayed_packet_is_lost_in_a_cut_and_delivered_early_after_a_heal() {
    let slow = LinkQuality { delay_us: 50_000, ..LinkQuality::default() };
    let mut fixture = EngineFixture::new(&slow);
    fixture.send(&datagram(1));
    assert!(fixture.advance(50 * MS - 1).is_empty());
    assert_eq!(fixture.advance(1).len(), 1);

    fixture.send(&datagram(2));
    fixture.advance(MS);
    fixture.set_quality(&slow.combined_with(&LinkQuality::cut()));
    assert!(fixture.advance(100 * MS).is_empty());
    fixture.set_quality(&slow);

    fixture.send(&datagram(3));
    fixture.advance(MS);
    fixture.send(&datagram(4));
    fixture.set_quality(&LinkQuality::default());
    assert_eq!(fixture.advance(0), [datagram(3), datagram(4)]);
    fixture.send(&datagram(5));
    assert_eq!(fixture.advance(0), [datagram(5)]);
}

#[test]
fn loss_applies_to_each_segment_of_a_large_send() {
    let mut fixture =
        EngineFixture::new(&LinkQuality { loss_ppm: 500_000, ..LinkQuality::default() });
    let mut large = without_checksum(tcp((4000, 80), 1, 2, flag::ACK, &[7; 60_000]));
    large[1] = 1;
    large[4..6].copy_from_slice(&1000u16.to_ne_bytes());
    fixture.send(&large);
    let arrived = fixture.advance(0);
    assert!((10..50).contains(&arrived.len()), "{} of 60", arrived.len());
    assert!(
        arrived
            .iter()
            .all(|packet| packet.len() == VNET_BYTES + 1040 && checksum_remainder(packet) == 0)
    );
    assert_eq!(fixture.counts().lost[&DropCause::Loss] + fixture.counts().delivered, 60);
}

#[test]
fn an_mtu_black_hole_drops_large_segments_but_not_small_packets() {
    let mut fixture =
        EngineFixture::new(&LinkQuality { mtu: Some(1000), ..LinkQuality::default() });
    let mut large = without_checksum(tcp((4000, 80), 1, 2, flag::ACK, &[7; 2920]));
    large[1] = 1;
    large[4..6].copy_from_slice(&1460u16.to_ne_bytes());
    fixture.send(&large);
    fixture.send(&datagram(1));
    assert_eq!(fixture.advance(0).len(), 1);
    assert_eq!(fixture.counts().lost, BTreeMap::from([(DropCause::TooLarge, 2)]));
}

#[test]
fn corruption_breaks_the_checksum_and_forgery_does_not() {
    for (damage, forgery) in [(1_000_000, 0), (0, 1_000_000)] {
        let mut fixture = EngineFixture::new(&LinkQuality {
            corrupt_ppm: damage,
            corrupt_past_checksum_ppm: forgery,
            ..LinkQuality::default()
        });
        for number in 0..200 {
            let sent = datagram(number);
            fixture.send(&without_checksum(sent.clone()));
            let arrived = fixture.advance(0).remove(0);
            assert_ne!(arrived[VNET_BYTES..], sent[VNET_BYTES..], "a bit is turned");
            let layout = packet::parse_layout(&arrived);
            let header_sum = {
                let mut renewed = arrived.clone();
                packet::recompute_ip_checksum(&mut renewed, VNET_BYTES + 20);
                renewed[VNET_BYTES..VNET_BYTES + 20] == arrived[VNET_BYTES..VNET_BYTES + 20]
            };
            let intact = layout.is_some() && header_sum && checksum_remainder(&arrived) == 0;
            assert_eq!(intact, damage == 0, "packet {number}");
        }
        assert_eq!(fixture.counts().damaged, 200);
    }
}

#[test]
fn a_forged_echo_has_a_valid_checksum_and_a_different_payload() {
    let mut fixture = EngineFixture::new(&LinkQuality {
        corrupt_past_checksum_ppm: 1_000_000,
        ..LinkQuality::default()
    });
    let echo = icmp(8, &[7; 100]);
    fixture.send(&echo);
    let arrived = fixture.advance(0).remove(0);
    assert_eq!((checksum_remainder(&arrived), arrived.len()), (0, echo.len()));
    assert_ne!(arrived[VNET_BYTES + 28..], echo[VNET_BYTES + 28..]);
    let error = icmp(3, &[7; 100]);
    fixture.send(&error);
    assert_eq!(fixture.advance(0), [error], "what a router tells is nobody's payload");
}

#[test]
fn a_forgery_leaves_packets_without_a_payload_alone() {
    let mut fixture = EngineFixture::new(&LinkQuality {
        corrupt_past_checksum_ppm: 1_000_000,
        ..LinkQuality::default()
    });
    let empty = tcp((1, 2), 3, 4, flag::ACK, b"");
    fixture.send(&empty);
    assert_eq!((fixture.advance(0), fixture.counts().damaged), (vec![empty], 0));
}

#[test]
fn duplicated_and_reordered_packets_arrive_and_are_counted() {
    let mut fixture = EngineFixture::new(&LinkQuality {
        duplicate_ppm: 1_000_000,
        reorder: Some(ReorderSettings { share_ppm: 500_000, by_us: 2_000 }),
        ..LinkQuality::default()
    });
    let mut arrived = Vec::new();
    for number in 0..100 {
        fixture.send(&datagram(number));
        arrived.extend(fixture.advance(MS));
    }
    arrived.extend(fixture.advance(10 * MS));
    assert_eq!(arrived.len(), 200);
    let ports: Vec<u16> =
        arrived.iter().map(|frame| packet::read_be16(frame, VNET_BYTES + 20)).collect();
    assert!(!ports.is_sorted(), "some were overtaken");
    let counts = fixture.counts();
    assert!((25..75).contains(&counts.kept_back), "{counts:?}");
    assert_eq!((counts.duplicated, counts.delivered), (100, 200));
}

#[test]
fn connections_are_reset_once_and_new_ones_work() {
    let mut fixture = EngineFixture::new(&LinkQuality::default());
    fixture.send(&tcp((4000, 80), 100, 500, flag::ACK, b"abc"));
    fixture.advance(0);
    let once = LinkQuality { resets: 1, ..LinkQuality::default() };
    assert_eq!(fixture.set_quality(&once), 1);
    assert_eq!(fixture.advance(0).len(), 2, "one to each end");
    assert_eq!(fixture.set_quality(&once), 0, "the same again is no new reset");
    fixture.send(&tcp((4000, 80), 103, 500, flag::ACK, b"d"));
    assert_eq!(fixture.advance(0).len(), 2, "two answers, and the segment itself is gone");
    assert_eq!(fixture.counts().lost, BTreeMap::from([(DropCause::Reset, 1)]));
    fixture.send(&tcp((4001, 80), 1, 0, flag::SYN, b""));
    assert_eq!(fixture.advance(0).len(), 1);
    assert_eq!(
        fixture.set_quality(&LinkQuality { resets: 2, ..once }),
        2,
        "the old one is remembered until it is opened anew"
    );
}

#[test]
fn a_refusing_link_resets_until_it_is_healed() {
    let mut fixture = EngineFixture::new(&LinkQuality { refuse: true, ..LinkQuality::default() });
    let syn = tcp((4000, 80), 1, 0, flag::SYN, b"");
    fixture.send(&syn);
    let arrived = fixture.advance(0);
    assert_eq!(
        (arrived.len(), arrived[0][VNET_BYTES + 16..VNET_BYTES + 20].to_vec()),
        (1, ADDRESSES[0].octets().to_vec())
    );
    fixture.set_quality(&LinkQuality::default());
    fixture.send(&syn);
    assert_eq!(fixture.advance(0), [syn]);
}

#[test]
fn a_stalled_receiver_gets_its_packets_in_batches() {
    let mut fixture = EngineFixture::new(&LinkQuality {
        stall: Some(GateSchedule { first_us: 0, closed_us: 10_000, open_us: 5_000 }),
        ..LinkQuality::default()
    });
    fixture.send(&datagram(1));
    assert!(fixture.advance(9 * MS).is_empty());
    fixture.send(&datagram(2));
    assert_eq!(fixture.advance(MS), [datagram(1), datagram(2)]);
    fixture.send(&datagram(3));
    assert_eq!(fixture.advance(0), [datagram(3)]);
}
