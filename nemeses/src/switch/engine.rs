//! Implements the switch's packet processing without I/O or clock: it takes frames and timestamps
//! and produces deliveries.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::delay_queue::PacketDelayQueue;
use super::flows::{ConnectionTracker, ResetPacket};
use super::gate::{PacketHoldPredicate, ReleaseReport, StreamId, TriggerGate};
use super::link_model::{DeliveryPlan, DropCause, LinkModel, PacketFate};
use super::log::{PacketLog, PacketRecord};
use super::packet::{self, PacketLayout, VNET_BYTES};
use super::pcap::PacketCapture;
use super::segments::{for_each_packet, wire_size};
use super::table::{LinkCounts, LinkTable};
use crate::link_quality::LinkQuality;
use crate::ordered::Gather;

/// The destination of the frames that the switch delivers.
pub(super) trait FrameSink {
    /// Delivers a frame to endpoint `to`; returns `false` if its device rejects it.
    fn deliver(&mut self, to: usize, frame: &[u8]) -> bool;
}

/// The complete forwarding state of the switch.
#[derive(Debug)]
pub(super) struct SwitchEngine {
    seed: u64,
    addresses: Vec<Ipv4Addr>,
    index_by_address: BTreeMap<Ipv4Addr, usize>,
    table: Arc<LinkTable>,
    link_models: Vec<Option<Box<LinkModel>>>,
    counts: Vec<LinkCounts>,
    delay_queue: PacketDelayQueue,
    gate: TriggerGate,
    flows: ConnectionTracker,
    log: PacketLog,
    capture: Option<PacketCapture>,
}

/// The source and destination endpoint indices of a frame, and the current time.
#[derive(Clone, Copy)]
struct Transit {
    from: usize,
    to: usize,
    now_ns: u64,
}

impl SwitchEngine {
    pub(super) fn new(seed: u64, addresses: Vec<Ipv4Addr>) -> SwitchEngine {
        let n = addresses.len();
        SwitchEngine {
            seed,
            index_by_address: addresses
                .iter()
                .enumerate()
                .map(|(index, address)| (*address, index))
                .gather(),
            addresses,
            table: Arc::new(LinkTable::new(n)),
            link_models: (0..n * n).map(|_| None).collect(),
            counts: vec![LinkCounts::default(); n * n],
            delay_queue: PacketDelayQueue::default(),
            gate: TriggerGate::default(),
            flows: ConnectionTracker::default(),
            log: PacketLog::default(),
            capture: None,
        }
    }

    pub(super) fn counts(&self) -> &[LinkCounts] {
        &self.counts
    }

    pub(super) fn packets(&self) -> Vec<PacketRecord> {
        self.log.packets()
    }

    /// Starts, replaces or stops the packet capture, and returns the previous one.
    pub(super) fn replace_capture(
        &mut self,
        capture: Option<PacketCapture>,
    ) -> Option<PacketCapture> {
        std::mem::replace(&mut self.capture, capture)
    }

    pub(super) fn next_due_ns(&self) -> Option<u64> {
        self.delay_queue.next_due_ns().into_iter().chain(self.gate.next_expiry_ns()).min()
    }

    /// Installs a trigger that may hold any packet with a payload, for at most `max_hold_ns`.
    pub(super) fn set_trigger(&mut self, trigger: PacketHoldPredicate, max_hold_ns: u64) {
        self.gate.set_trigger(trigger, max_hold_ns);
    }

    /// Releases a held packet and those behind it, in order; returns `None` if it is no longer
    /// held.
    pub(super) fn release(
        &mut self,
        number: u64,
        now_ns: u64,
        out: &mut impl FrameSink,
    ) -> Option<ReleaseReport> {
        let hold = self.gate.remove_hold(number)?;
        let transit = Transit { from: hold.stream.from, to: hold.stream.to, now_ns };
        let n_behind = hold.frames.len() as u64 - 1;
        let lost_before = self.counts_mut(transit).lost.clone();
        let mut lost = None;
        for (index, mut frame) in (0..).zip(hold.frames) {
            let Some(layout) = packet::parse_layout(&frame) else { continue };
            if index == 0 {
                self.enter_link(transit, &mut frame, &layout, None, out);
                let is_new = |(cause, n): &(&DropCause, &u64)| lost_before.get(cause) != Some(n);
                lost = self.counts_mut(transit).lost.iter().find(is_new).map(|(cause, _)| *cause);
            } else {
                // Treat the following packets as new arrivals, so that the trigger may hold them
                // too.
                self.pass_gate(transit, &mut frame, &layout, out);
            }
        }
        Some(ReleaseReport { held_us: now_ns.saturating_sub(hold.since_ns) / 1000, n_behind, lost })
    }

    /// Replaces the qualities of all links and returns the number of connections reset. If a link's
    /// delay shrinks, its pending packets are rescheduled earlier, in order.
    pub(super) fn apply_table(
        &mut self,
        table: Arc<LinkTable>,
        now_ns: u64,
        out: &mut impl FrameSink,
    ) -> u32 {
        let before = std::mem::replace(&mut self.table, table);
        let n = self.addresses.len();
        let mut n_reset = 0;
        let healthy = LinkQuality::default();
        for (from, to) in (0..n).flat_map(|from| (0..n).map(move |to| (from, to))) {
            let table = Arc::clone(&self.table);
            let (old, new) =
                (before.get(from, to).unwrap_or(&healthy), table.get(from, to).unwrap_or(&healthy));
            if old == new {
                continue;
            }
            self.link_model(from, to).change_quality(old, new, now_ns);
            if new.resets > old.resets || (new.refuse && !old.refuse) {
                let (n_connections, resets) =
                    self.flows.reset_between(self.addresses[from], self.addresses[to]);
                n_reset += n_connections;
                self.send_resets(&resets, now_ns, out);
            }
        }
        let (table, models) = (&self.table, &self.link_models);
        self.delay_queue.cap_due_times(|from, to| {
            let line = models[from * n + to].as_ref();
            let quality = table.get(from, to).unwrap_or(&healthy);
            line.map_or(now_ns, |line| line.latest_due_ns(quality, now_ns))
        });
        n_reset
    }

    /// Processes a frame sent by the endpoint with index `from`.
    pub(super) fn handle_frame(
        &mut self,
        from: usize,
        frame: &mut [u8],
        now_ns: u64,
        out: &mut impl FrameSink,
    ) {
        // Ignore non-IPv4 frames, mostly IPv6 router solicitations; the kernel router has no route
        // for them either.
        let Some(layout) = packet::parse_layout(frame) else { return };
        if let Some(capture) = &mut self.capture {
            capture.record(from, now_ns, frame);
        }
        let Some(&to) = self.index_by_address.get(&layout.destination) else {
            let (_, bytes) = wire_size(frame, &layout);
            return self.log.add(now_ns, &layout, bytes, Err(DropCause::NoRoute));
        };
        self.pass_gate(Transit { from, to, now_ns }, frame, &layout, out);
    }

    /// Queues a packet behind the held packets of its stream, or else lets it enter its link.
    fn pass_gate(
        &mut self,
        transit: Transit,
        frame: &mut [u8],
        layout: &PacketLayout,
        out: &mut impl FrameSink,
    ) {
        let stream = match self.gate.is_idle() {
            true => None,
            false => StreamId::from_packet(transit.from, transit.to, layout),
        };
        match stream.and_then(|stream| self.gate.queue_if_held(stream, frame)) {
            None => self.enter_link(transit, frame, layout, stream, out),
            Some(true) => {}
            Some(false) => {
                self.record_drop(transit, layout, wire_size(frame, layout), DropCause::Overflow)
            }
        }
    }

    /// Sends a packet over its link, unless the trigger holds it; `None` for `trigger_stream` skips
    /// the trigger. Packets that are cut or reset never reach the trigger.
    fn enter_link(
        &mut self,
        transit: Transit,
        frame: &mut [u8],
        layout: &PacketLayout,
        trigger_stream: Option<StreamId>,
        out: &mut impl FrameSink,
    ) {
        let size = wire_size(frame, layout);
        let table = Arc::clone(&self.table);
        let quality = table.get(transit.from, transit.to);
        if quality.is_some_and(|quality| self.is_cut(quality, transit, layout.ports)) {
            return self.record_drop(transit, layout, size, DropCause::Cut);
        }
        if let Some(resets) =
            self.flows.track_packet(frame, layout, quality.is_some_and(|quality| quality.refuse))
        {
            self.record_drop(transit, layout, size, DropCause::Reset);
            return self.send_resets(&resets, transit.now_ns, out);
        }
        let bytes = layout.payload.map_or(0, |payload| frame.len() - payload) as u64;
        if bytes > 0
            && trigger_stream.is_some_and(|stream| {
                self.gate.hold_if_triggered(stream, bytes, frame, transit.now_ns)
            })
        {
            return;
        }
        match quality {
            None => {
                self.log.add(transit.now_ns, layout, size.1, Ok(transit.now_ns));
                self.deliver_now(transit, frame, size, out);
            }
            Some(quality) if quality.acts_on_single_packets() => {
                for_each_packet(frame, layout, |packet, layout| {
                    let bytes = (packet.len() - VNET_BYTES) as u64;
                    self.apply_link_model(transit, quality, packet, layout, (1, bytes), out);
                })
            }
            Some(quality) => self.apply_link_model(transit, quality, frame, layout, size, out),
        }
    }

    /// Releases expired holds and delivers the delayed packets that are due.
    pub(super) fn deliver_due(&mut self, now_ns: u64, out: &mut impl FrameSink) {
        while let Some(number) = self.gate.find_expired(now_ns) {
            self.release(number, now_ns, out);
        }
        while let Some(held) = self.delay_queue.pop_due(now_ns) {
            let transit = Transit { from: held.from, to: held.to, now_ns };
            // A corrupted frame may no longer parse.
            let layout = packet::parse_layout(&held.frame);
            let size = layout.map_or((1, (held.frame.len() - VNET_BYTES) as u64), |layout| {
                wire_size(&held.frame, &layout)
            });
            let ports = layout.and_then(|layout| layout.ports);
            let table = Arc::clone(&self.table);
            // A cut also drops the packets that are in flight.
            let cut = table
                .get(held.from, held.to)
                .is_some_and(|quality| self.is_cut(quality, transit, ports));
            if cut {
                self.counts_mut(transit).record_loss(DropCause::Cut, size.0);
            } else {
                self.deliver_now(transit, &held.frame, size, out);
            }
        }
    }

    fn is_cut(
        &mut self,
        quality: &LinkQuality,
        transit: Transit,
        ports: Option<(u16, u16)>,
    ) -> bool {
        let cut_port = |port: u16| quality.cut_ports.contains(&port);
        let by_port = ports.is_some_and(|(from, to)| cut_port(from) || cut_port(to));
        by_port || self.link_model(transit.from, transit.to).is_down(quality, transit.now_ns)
    }

    fn apply_link_model(
        &mut self,
        transit: Transit,
        quality: &LinkQuality,
        frame: &mut [u8],
        layout: &PacketLayout,
        size: (u64, u64),
        out: &mut impl FrameSink,
    ) {
        match self.link_model(transit.from, transit.to).decide_fate(quality, size.1, transit.now_ns)
        {
            PacketFate::Dropped(cause) => self.record_drop(transit, layout, size, cause),
            PacketFate::Delivered(passage) => {
                self.log.add(transit.now_ns, layout, size.1, Ok(passage.due_ns));
                self.corrupt_frame(transit, passage, frame, layout);
                self.counts_mut(transit).kept_back += u64::from(passage.reordered);
                for _ in 0..=usize::from(passage.duplicate) {
                    self.deliver_or_delay(transit, passage.due_ns, frame, size, out);
                }
                self.counts_mut(transit).duplicated += u64::from(passage.duplicate);
            }
        }
    }

    fn deliver_or_delay(
        &mut self,
        transit: Transit,
        due_ns: u64,
        frame: &[u8],
        size: (u64, u64),
        out: &mut impl FrameSink,
    ) {
        if due_ns <= transit.now_ns {
            self.deliver_now(transit, frame, size, out);
        } else if !self.delay_queue.push(due_ns, transit.from, transit.to, frame) {
            self.counts_mut(transit).record_loss(DropCause::Overflow, size.0);
        }
    }

    fn corrupt_frame(
        &mut self,
        transit: Transit,
        passage: DeliveryPlan,
        frame: &mut [u8],
        layout: &PacketLayout,
    ) {
        if let (Some(bit), Some(payload)) =
            (passage.payload_bit, layout.payload.filter(|payload| *payload < frame.len()))
        {
            flip_bit(&mut frame[payload..], bit);
            packet::recompute_checksum(frame, layout);
            self.counts_mut(transit).damaged += 1;
        }
        if let Some(bit) = passage.corrupt_bit {
            flip_bit(&mut frame[VNET_BYTES..], bit);
            self.counts_mut(transit).damaged += 1;
        }
    }

    fn deliver_now(
        &mut self,
        transit: Transit,
        frame: &[u8],
        (n_packets, bytes): (u64, u64),
        out: &mut impl FrameSink,
    ) {
        if !out.deliver(transit.to, frame) {
            return self.counts_mut(transit).record_loss(DropCause::Device, n_packets);
        }
        if let Some(capture) = &mut self.capture {
            capture.record(transit.to, transit.now_ns, frame);
        }
        let counts = self.counts_mut(transit);
        counts.delivered += n_packets;
        counts.bytes += bytes;
    }

    fn record_drop(
        &mut self,
        transit: Transit,
        layout: &PacketLayout,
        (n_packets, bytes): (u64, u64),
        cause: DropCause,
    ) {
        self.log.add(transit.now_ns, layout, bytes, Err(cause));
        self.counts_mut(transit).record_loss(cause, n_packets);
    }

    fn send_resets(&mut self, resets: &[ResetPacket], now_ns: u64, out: &mut impl FrameSink) {
        for reset in resets {
            let Some(&to) = self.index_by_address.get(&reset.to) else { continue };
            // Delivery fails only if the endpoint is gone.
            if out.deliver(to, &reset.frame)
                && let Some(capture) = &mut self.capture
            {
                capture.record(to, now_ns, &reset.frame);
            }
        }
    }

    fn counts_mut(&mut self, transit: Transit) -> &mut LinkCounts {
        &mut self.counts[transit.from * self.addresses.len() + transit.to]
    }

    fn link_model(&mut self, from: usize, to: usize) -> &mut LinkModel {
        let (seed, one, other) = (self.seed, self.addresses[from], self.addresses[to]);
        self.link_models[from * self.addresses.len() + to]
            .get_or_insert_with(|| Box::new(LinkModel::new(seed, one, other)))
    }
}

fn flip_bit(bytes: &mut [u8], bit: u32) {
    let index = bit as usize % (bytes.len() * 8);
    bytes[index / 8] ^= 1 << (index % 8);
}

#[cfg(test)]
#[path = "engine_tests.rs"]
mod tests;
