//! Schedules NFQUEUE verdicts from packet IDs and timestamps, without doing any I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use crate::Result;
use crate::link_control::AddressPair;
use crate::link_quality::LinkQuality;
use crate::switch::link_model::{DeliveryPlan, LinkModel, PacketFate};
use crate::switch::packet::{VNET_BYTES, parse_layout, recompute_checksum};

/// The destination of NFQUEUE verdicts and duplicate packets.
pub(super) trait VerdictSink {
    /// Accepts packet `id`, replacing its content with `new_content` if given.
    fn accept(&mut self, id: u32, changed: Option<&[u8]>) -> Result<()>;
    /// Drops packet `id`.
    fn drop(&mut self, id: u32) -> Result<()>;
    /// Sends an additional copy of a packet.
    fn send_duplicate(&mut self, packet: &[u8]) -> Result<()>;
}

/// The state of the emulated links and the packets that await their verdict.
#[derive(Debug)]
pub(super) struct QueuedPackets {
    seed: u64,
    links: BTreeMap<AddressPair, LinkQuality>,
    models: BTreeMap<AddressPair, LinkModel>,
    waiting: BinaryHeap<Reverse<DelayedVerdict>>,
    sequence: u64,
    frame: Vec<u8>,
}

/// A delayed packet, ordered by due time and then by arrival.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DelayedVerdict {
    due_ns: u64,
    sequence: u64,
    pair: AddressPair,
    id: u32,
    delivery: PacketDelivery,
}

/// What to do with a delayed packet when it is due: deliver it unchanged, corrupted or twice.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PacketDelivery {
    /// The packet's content, kept only if it is corrupted or duplicated.
    packet: Option<Vec<u8>>,
    new_content: bool,
    duplicate: bool,
}

impl QueuedPackets {
    pub(super) fn new(seed: u64) -> QueuedPackets {
        QueuedPackets {
            seed,
            links: BTreeMap::new(),
            models: BTreeMap::new(),
            waiting: BinaryHeap::new(),
            sequence: 0,
            frame: Vec::new(),
        }
    }

    /// Returns the time at which the next delayed packet is due.
    pub(super) fn next_due_ns(&self) -> Option<u64> {
        self.waiting.peek().map(|held| held.0.due_ns)
    }

    /// Replaces the link qualities. If a link's delay shrinks, its pending packets are rescheduled
    /// earlier, in order.
    pub(super) fn set_link_qualities(
        &mut self,
        links: BTreeMap<AddressPair, LinkQuality>,
        now_ns: u64,
    ) {
        let before = std::mem::replace(&mut self.links, links);
        let healthy = LinkQuality::default();
        let pairs: Vec<AddressPair> = before.keys().chain(self.links.keys()).copied().collect();
        for pair in pairs {
            let (old, new) =
                (before.get(&pair).unwrap_or(&healthy), self.links.get(&pair).unwrap_or(&healthy));
            if old != new {
                link_model(&mut self.models, self.seed, pair).change_quality(old, new, now_ns);
            }
        }
        let held = std::mem::take(&mut self.waiting).into_vec();
        let (links, models) = (&self.links, &self.models);
        let rescheduled = held.into_iter().map(|Reverse(held)| {
            let quality = links.get(&held.pair).unwrap_or(&healthy);
            let latest_ns = models
                .get(&held.pair)
                .map_or(now_ns, |line| line.max_delivery_time_ns(quality, now_ns));
            Reverse(DelayedVerdict { due_ns: held.due_ns.min(latest_ns), ..held })
        });
        self.waiting = rescheduled.collect();
    }

    /// Handles a newly queued packet: accepts, drops or delays it according to its link's quality.
    pub(super) fn handle_packet(
        &mut self,
        id: u32,
        packet: &[u8],
        now_ns: u64,
        out: &mut impl VerdictSink,
    ) -> Result<()> {
        self.frame.clear();
        self.frame.resize(VNET_BYTES, 0);
        self.frame.extend_from_slice(packet);
        let Some(found) = parse_layout(&self.frame) else {
            return out.accept(id, None);
        };
        let pair = (found.source, found.destination);
        let Some(quality) = self.links.get(&pair) else {
            return out.accept(id, None);
        };
        match link_model(&mut self.models, self.seed, pair).decide_fate(
            quality,
            packet.len() as u64,
            now_ns,
        ) {
            PacketFate::Dropped(_) => out.drop(id),
            PacketFate::Delivered(passage) => {
                let changed = self.corrupt_current_packet(passage);
                let delivery = PacketDelivery {
                    packet: (changed || passage.duplicate)
                        .then(|| self.frame[VNET_BYTES..].to_vec()),
                    new_content: changed,
                    duplicate: passage.duplicate,
                };
                if passage.due_ns <= now_ns {
                    return deliver(id, &delivery, out);
                }
                self.sequence += 1;
                self.waiting.push(Reverse(DelayedVerdict {
                    due_ns: passage.due_ns,
                    sequence: self.sequence,
                    pair,
                    id,
                    delivery,
                }));
                Ok(())
            }
        }
    }

    /// Delivers the packets that are due, but drops those whose link has been cut in the meantime.
    pub(super) fn deliver_due(&mut self, now_ns: u64, out: &mut impl VerdictSink) -> Result<()> {
        while self.next_due_ns().is_some_and(|due_ns| due_ns <= now_ns) {
            let Some(Reverse(held)) = self.waiting.pop() else { break };
            let line = link_model(&mut self.models, self.seed, held.pair);
            if self.links.get(&held.pair).is_some_and(|quality| line.is_down(quality, now_ns)) {
                out.drop(held.id)?;
            } else {
                deliver(held.id, &held.delivery, out)?;
            }
        }
        Ok(())
    }

    /// Flips the bits that `plan` specifies in the packet being processed. Returns whether any bit
    /// was flipped.
    fn corrupt_current_packet(&mut self, plan: DeliveryPlan) -> bool {
        let payload = parse_layout(&self.frame).and_then(|found| Some((found, found.payload?)));
        let forgery =
            plan.payload_bit.zip(payload).filter(|(_, (_, payload))| *payload < self.frame.len());
        if let Some((bit, (found, payload))) = forgery {
            flip_bit(&mut self.frame[payload..], bit);
            recompute_checksum(&mut self.frame, &found);
        }
        if let Some(bit) = plan.corrupt_bit {
            flip_bit(&mut self.frame[VNET_BYTES..], bit);
        }
        forgery.is_some() || plan.corrupt_bit.is_some()
    }
}

fn deliver(id: u32, delivery: &PacketDelivery, out: &mut impl VerdictSink) -> Result<()> {
    out.accept(id, delivery.packet.as_deref().filter(|_| delivery.new_content))?;
    match &delivery.packet {
        Some(packet) if delivery.duplicate => out.send_duplicate(packet),
        _ => Ok(()),
    }
}

fn link_model(
    models: &mut BTreeMap<AddressPair, LinkModel>,
    seed: u64,
    pair: AddressPair,
) -> &mut LinkModel {
    models.entry(pair).or_insert_with(|| LinkModel::new(seed, pair.0, pair.1))
}

fn flip_bit(bytes: &mut [u8], bit: u32) {
    let index = bit as usize % (bytes.len() * 8);
    bytes[index / 8] ^= 1 << (index % 8);
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const MS: u64 = 1_000_000;
    const PAIR: AddressPair = (Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 0, 0, 2));

    /// Records each verdict as (packet ID, accepted); a duplicate has ID 0.
    #[derive(Default)]
    struct RecordedVerdicts(Vec<(u32, bool)>, Vec<Vec<u8>>);

    impl VerdictSink for RecordedVerdicts {
        fn accept(&mut self, id: u32, changed: Option<&[u8]>) -> Result<()> {
            self.0.push((id, true));
            self.1.extend(changed.map(<[u8]>::to_vec));
            Ok(())
        }

        fn drop(&mut self, id: u32) -> Result<()> {
            self.0.push((id, false));
            Ok(())
        }

        fn send_duplicate(&mut self, packet: &[u8]) -> Result<()> {
            self.0.push((0, true));
            self.1.push(packet.to_vec());
            Ok(())
        }
    }

    fn packet() -> Vec<u8> {
        let mut packet = vec![0; 48];
        (packet[0], packet[3], packet[9]) = (0x45, 48, 17);
        packet[12..16].copy_from_slice(&PAIR.0.octets());
        packet[16..20].copy_from_slice(&PAIR.1.octets());
        packet[25] = 28;
        packet
    }

    fn queue_with_quality(quality: LinkQuality) -> QueuedPackets {
        let mut queued = QueuedPackets::new(7);
        queued.set_link_qualities(BTreeMap::from([(PAIR, quality)]), 0);
        queued
    }

    fn delayed_quality() -> LinkQuality {
        LinkQuality { delay_us: 50_000, ..LinkQuality::default() }
    }

    #[test]
    fn a_packet_waits_as_long_as_its_link_delays() {
        let (mut queued, mut out) =
            (queue_with_quality(delayed_quality()), RecordedVerdicts::default());
        for id in 1..=3 {
            queued.handle_packet(id, &packet(), MS * u64::from(id), &mut out).unwrap();
        }
        queued.deliver_due(51 * MS - 1, &mut out).unwrap();
        assert_eq!((out.0.len(), queued.next_due_ns()), (0, Some(51 * MS)));
        queued.deliver_due(52 * MS, &mut out).unwrap();
        assert_eq!(out.0, [(1, true), (2, true)]);
    }

    #[test]
    fn heal_releases_and_cut_drops_packets_in_flight() {
        let (mut healed, mut cut) =
            (queue_with_quality(delayed_quality()), queue_with_quality(delayed_quality()));
        let mut out = RecordedVerdicts::default();
        for id in 1..=2 {
            healed.handle_packet(id, &packet(), MS, &mut out).unwrap();
            cut.handle_packet(id, &packet(), MS, &mut out).unwrap();
        }
        healed.set_link_qualities(BTreeMap::new(), 2 * MS);
        healed.deliver_due(2 * MS, &mut out).unwrap();
        assert_eq!(std::mem::take(&mut out.0), [(1, true), (2, true)]);
        cut.set_link_qualities(
            BTreeMap::from([(PAIR, delayed_quality().combined_with(&LinkQuality::cut()))]),
            2 * MS,
        );
        cut.deliver_due(60 * MS, &mut out).unwrap();
        assert_eq!(out.0, [(1, false), (2, false)]);
    }

    #[test]
    fn corrupted_and_duplicated_packets_carry_their_content() {
        let quality = LinkQuality {
            duplicate_ppm: 1_000_000,
            corrupt_ppm: 1_000_000,
            ..LinkQuality::default()
        };
        let (mut queued, mut out) = (queue_with_quality(quality), RecordedVerdicts::default());
        queued.handle_packet(1, &packet(), MS, &mut out).unwrap();
        assert_eq!(out.0, [(1, true), (0, true)]);
        assert_eq!(out.1[0], out.1[1]);
        let n_turned: u32 =
            out.1[0].iter().zip(packet()).map(|(is, was)| (is ^ was).count_ones()).sum();
        assert_eq!(n_turned, 1);
    }

    #[test]
    fn packets_of_other_links_pass_at_once() {
        let (mut queued, mut out) =
            (queue_with_quality(delayed_quality()), RecordedVerdicts::default());
        let mut other = packet();
        other[19] = 9;
        queued.handle_packet(1, &other, MS, &mut out).unwrap();
        queued.handle_packet(2, &[1, 2, 3], MS, &mut out).unwrap();
        assert_eq!(out.0, [(1, true), (2, true)]);
    }
}
