//! Implements the switch's packet processing without I/O or clock: it takes frames and timestamps
//! and produces deliveries.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::delay_queue::PacketDelayQueue;
use super::flows::{ConnectionTracker, ResetPacket};
use super::gated::{GateDecision, GatedFrames, ReleasedFrame};
use super::hold::{PacketHoldPredicate, PacketInterceptor, ReleaseReport, StreamId};
use super::link_model::{DeliveryPlan, DropCause, LinkModel, PacketFate};
use super::log::{PacketLog, PacketRecord};
use super::packet::{self, PacketLayout, VNET_BYTES};
use super::pcap::PacketCapture;
use super::segments::{count_packets_and_bytes, for_each_packet};
use super::table::{LinkCounts, LinkTable};
use crate::gates::LinkGates;
use crate::link_quality::LinkQuality;
use crate::ordered::CollectByInsertion;

/// The destination of the frames that the switch delivers.
pub(super) trait FrameSink {
    /// Delivers a frame to endpoint `to`; returns `false` if its device rejects it.
    fn deliver(&mut self, to: usize, frame: &[u8]) -> bool;
}

/// The switch's packet-forwarding logic and its state. It does no I/O itself.
#[derive(Debug)]
pub(super) struct SwitchEngine {
    seed: u64,
    addresses: Vec<Ipv4Addr>,
    index_by_address: BTreeMap<Ipv4Addr, usize>,
    table: Arc<LinkTable>,
    link_models: Vec<Option<Box<LinkModel>>>,
    counts: Vec<LinkCounts>,
    delay_queue: PacketDelayQueue,
    interceptor: PacketInterceptor,
    gates: LinkGates,
    gated: GatedFrames,
    flows: ConnectionTracker,
    log: PacketLog,
    capture: Option<PacketCapture>,
}

/// The sender and receiver (as endpoint indices) of the frame being forwarded, and the current
/// time.
#[derive(Clone, Copy)]
struct FrameContext {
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
                .collect_btree(),
            addresses,
            table: Arc::new(LinkTable::new(n)),
            link_models: (0..n * n).map(|_| None).collect(),
            counts: vec![LinkCounts::default(); n * n],
            delay_queue: PacketDelayQueue::default(),
            interceptor: PacketInterceptor::default(),
            gates: LinkGates::new(|| {}),
            gated: GatedFrames::default(),
            flows: ConnectionTracker::default(),
            log: PacketLog::default(),
            capture: None,
        }
    }

    pub(super) fn with_gates(self, gates: LinkGates) -> SwitchEngine {
        SwitchEngine { gates, ..self }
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
        self.delay_queue.next_due_ns().into_iter().chain(self.interceptor.next_expiry_ns()).min()
    }

    /// Sets the predicate that decides which data packets to pause until a fault is injected. A
    /// packet stays paused for at most `max_hold_ns`.
    pub(super) fn set_packet_hold_predicate(
        &mut self,
        should_hold: PacketHoldPredicate,
        max_hold_ns: u64,
    ) {
        self.interceptor.set_hold_predicate(should_hold, max_hold_ns);
    }

    /// Sends on a paused packet, and then the packets queued behind it on its TCP stream. Returns
    /// `None` if the packet was already released.
    pub(super) fn release_held_packet(
        &mut self,
        packet_number: u64,
        now_ns: u64,
        out: &mut impl FrameSink,
    ) -> Option<ReleaseReport> {
        let hold = self.interceptor.take_held_stream(packet_number)?;
        let context = FrameContext { from: hold.stream.from, to: hold.stream.to, now_ns };
        let n_behind = hold.frames.len() as u64 - 1;
        let lost_before = self.counts_mut(context).lost.clone();
        let mut lost = None;
        for (index, mut frame) in (0..).zip(hold.frames) {
            let Some(layout) = packet::parse_layout(&frame) else { continue };
            if index == 0 {
                self.send_over_link(context, &mut frame, &layout, None, out);
                let is_new = |(cause, n): &(&DropCause, &u64)| lost_before.get(cause) != Some(n);
                lost = self.counts_mut(context).lost.iter().find(is_new).map(|(cause, _)| *cause);
            } else {
                // Treat the following packets as new arrivals, so that the trigger may hold them
                // too.
                self.forward_in_stream_order(context, &mut frame, &layout, out);
            }
        }
        Some(ReleaseReport { held_us: now_ns.saturating_sub(hold.since_ns) / 1000, n_behind, lost })
    }

    /// Replaces the fault settings (delay, loss, cuts and so on) of all links, and returns how many
    /// TCP connections this reset. If a link's delay shrinks, its queued packets are delivered
    /// sooner, in the same order.
    pub(super) fn replace_link_table(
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
                    self.flows.reset_connections_between(self.addresses[from], self.addresses[to]);
                n_reset += n_connections;
                self.send_resets(&resets, now_ns, out);
            }
        }
        let (table, models) = (&self.table, &self.link_models);
        self.delay_queue.cap_delivery_times(|from, to| {
            let line = models[from * n + to].as_ref();
            let quality = table.get(from, to).unwrap_or(&healthy);
            line.map_or(now_ns, |line| line.max_delivery_time_ns(quality, now_ns))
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
            let (_, bytes) = count_packets_and_bytes(frame, &layout);
            return self.log.record_packet(now_ns, &layout, bytes, Err(DropCause::NoRoute));
        };
        let context = FrameContext { from, to, now_ns };
        let decision = self.gated.offer(&mut self.gates.lock(), (from, to), frame, &layout);
        match decision {
            GateDecision::Passes => self.forward_in_stream_order(context, frame, &layout, out),
            GateDecision::Held => {}
            GateDecision::Dropped(cause) => {
                self.record_drop(context, &layout, count_packets_and_bytes(frame, &layout), cause);
            }
        }
    }

    /// Sends on the frames that the gates no longer hold.
    pub(super) fn follow_gates(&mut self, now_ns: u64, out: &mut impl FrameSink) {
        let released = self.gated.release(&mut self.gates.lock());
        for ReleasedFrame { from, to, mut frame, is_lost } in released {
            let Some(layout) = packet::parse_layout(&frame) else { continue };
            if is_lost {
                self.flows.mark_for_reset(&layout);
            }
            let context = FrameContext { from, to, now_ns };
            self.forward_in_stream_order(context, &mut frame, &layout, out);
        }
    }

    /// Forwards a packet. If an earlier packet of the same TCP stream is paused until a fault is
    /// injected, queues this one behind it instead.
    fn forward_in_stream_order(
        &mut self,
        context: FrameContext,
        frame: &mut [u8],
        layout: &PacketLayout,
        out: &mut impl FrameSink,
    ) {
        let stream = match self.interceptor.is_inactive() {
            true => None,
            false => StreamId::from_packet(context.from, context.to, layout),
        };
        match stream.and_then(|stream| self.interceptor.enqueue_if_stream_is_held(stream, frame)) {
            None => self.send_over_link(context, frame, layout, stream, out),
            Some(true) => {}
            Some(false) => self.record_drop(
                context,
                layout,
                count_packets_and_bytes(frame, layout),
                DropCause::Overflow,
            ),
        }
    }

    /// Sends a packet over its link, or drops it if the link is cut or its connection is being
    /// reset.
    ///
    /// If `pausable_stream` is given, a fault that waits for a packet may pause this one first.
    fn send_over_link(
        &mut self,
        context: FrameContext,
        frame: &mut [u8],
        layout: &PacketLayout,
        pausable_stream: Option<StreamId>,
        out: &mut impl FrameSink,
    ) {
        let size = count_packets_and_bytes(frame, layout);
        let table = Arc::clone(&self.table);
        let quality = table.get(context.from, context.to);
        if quality.is_some_and(|quality| self.is_blocked_by_link(quality, context, layout.ports)) {
            return self.record_drop(context, layout, size, DropCause::Cut);
        }
        if let Some(resets) =
            self.flows.track_or_reset(frame, layout, quality.is_some_and(|quality| quality.refuse))
        {
            self.record_drop(context, layout, size, DropCause::Reset);
            return self.send_resets(&resets, context.now_ns, out);
        }
        let bytes = layout.payload.map_or(0, |payload| frame.len() - payload) as u64;
        if bytes > 0
            && pausable_stream.is_some_and(|stream| {
                self.interceptor.hold_if_predicate_matches(stream, bytes, frame, context.now_ns)
            })
        {
            return;
        }
        match quality {
            None => {
                self.log.record_packet(context.now_ns, layout, size.1, Ok(context.now_ns));
                self.deliver_now(context, frame, size, out);
            }
            Some(quality) if quality.acts_on_single_packets() => {
                for_each_packet(frame, layout, |packet, layout| {
                    let bytes = (packet.len() - VNET_BYTES) as u64;
                    self.apply_link_faults(context, quality, packet, layout, (1, bytes), out);
                })
            }
            Some(quality) => self.apply_link_faults(context, quality, frame, layout, size, out),
        }
    }

    /// Delivers the packets whose time has come: paused packets that have reached their time limit,
    /// and delayed packets that are due.
    pub(super) fn deliver_due(&mut self, now_ns: u64, out: &mut impl FrameSink) {
        while let Some(number) = self.interceptor.find_timed_out_packet(now_ns) {
            self.release_held_packet(number, now_ns, out);
        }
        while let Some(held) = self.delay_queue.pop_due(now_ns) {
            let context = FrameContext { from: held.from, to: held.to, now_ns };
            // A corrupted frame may no longer parse.
            let layout = packet::parse_layout(&held.frame);
            let size = layout.map_or((1, (held.frame.len() - VNET_BYTES) as u64), |layout| {
                count_packets_and_bytes(&held.frame, &layout)
            });
            let ports = layout.and_then(|layout| layout.ports);
            let table = Arc::clone(&self.table);
            // A cut also drops the packets that are in flight.
            let cut = table
                .get(held.from, held.to)
                .is_some_and(|quality| self.is_blocked_by_link(quality, context, ports));
            if cut {
                self.counts_mut(context).record_dropped_packets(DropCause::Cut, size.0);
            } else {
                self.deliver_now(context, &held.frame, size, out);
            }
        }
    }

    fn is_blocked_by_link(
        &mut self,
        quality: &LinkQuality,
        context: FrameContext,
        ports: Option<(u16, u16)>,
    ) -> bool {
        let cut_port = |port: u16| quality.cut_ports.contains(&port);
        let by_port = ports.is_some_and(|(from, to)| cut_port(from) || cut_port(to));
        by_port || self.link_model(context.from, context.to).is_down(quality, context.now_ns)
    }

    fn apply_link_faults(
        &mut self,
        context: FrameContext,
        quality: &LinkQuality,
        frame: &mut [u8],
        layout: &PacketLayout,
        packets_and_bytes: (u64, u64),
        out: &mut impl FrameSink,
    ) {
        match self.link_model(context.from, context.to).decide_fate(
            quality,
            packets_and_bytes.1,
            context.now_ns,
        ) {
            PacketFate::Dropped(cause) => {
                self.record_drop(context, layout, packets_and_bytes, cause)
            }
            PacketFate::Delivered(passage) => {
                self.log.record_packet(
                    context.now_ns,
                    layout,
                    packets_and_bytes.1,
                    Ok(passage.due_ns),
                );
                self.corrupt_frame(context, passage, frame, layout);
                self.counts_mut(context).kept_back += u64::from(passage.reordered);
                for _ in 0..=usize::from(passage.duplicate) {
                    self.deliver_or_delay(context, passage.due_ns, frame, packets_and_bytes, out);
                }
                self.counts_mut(context).duplicated += u64::from(passage.duplicate);
            }
        }
    }

    fn deliver_or_delay(
        &mut self,
        context: FrameContext,
        due_ns: u64,
        frame: &[u8],
        packets_and_bytes: (u64, u64),
        out: &mut impl FrameSink,
    ) {
        if due_ns <= context.now_ns {
            self.deliver_now(context, frame, packets_and_bytes, out);
        } else if !self.delay_queue.push(due_ns, context.from, context.to, frame) {
            self.counts_mut(context)
                .record_dropped_packets(DropCause::Overflow, packets_and_bytes.0);
        }
    }

    fn corrupt_frame(
        &mut self,
        context: FrameContext,
        delivery_plan: DeliveryPlan,
        frame: &mut [u8],
        layout: &PacketLayout,
    ) {
        if let (Some(bit), Some(payload)) =
            (delivery_plan.payload_bit, layout.payload.filter(|payload| *payload < frame.len()))
        {
            flip_bit(&mut frame[payload..], bit);
            packet::recompute_checksum(frame, layout);
            self.counts_mut(context).damaged += 1;
        }
        if let Some(bit) = delivery_plan.corrupt_bit {
            flip_bit(&mut frame[VNET_BYTES..], bit);
            self.counts_mut(context).damaged += 1;
        }
    }

    fn deliver_now(
        &mut self,
        context: FrameContext,
        frame: &[u8],
        (n_packets, bytes): (u64, u64),
        out: &mut impl FrameSink,
    ) {
        if !out.deliver(context.to, frame) {
            return self.counts_mut(context).record_dropped_packets(DropCause::Device, n_packets);
        }
        if let Some(capture) = &mut self.capture {
            capture.record(context.to, context.now_ns, frame);
        }
        let counts = self.counts_mut(context);
        counts.delivered += n_packets;
        counts.bytes += bytes;
    }

    fn record_drop(
        &mut self,
        context: FrameContext,
        layout: &PacketLayout,
        (n_packets, bytes): (u64, u64),
        cause: DropCause,
    ) {
        self.log.record_packet(context.now_ns, layout, bytes, Err(cause));
        self.counts_mut(context).record_dropped_packets(cause, n_packets);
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

    fn counts_mut(&mut self, context: FrameContext) -> &mut LinkCounts {
        &mut self.counts[context.from * self.addresses.len() + context.to]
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
