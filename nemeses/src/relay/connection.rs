//! Moves the bytes of one relayed connection. A cut holds them back, as TCP retransmits what a real
//! cut drops. The end of a stream waits in the same queue, so it cannot cross a cut either.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use rustix::event::epoll::EventFlags;

use super::sockets::set_dropping;
use crate::gates::{GateTable, HeldDataFate, LinkGates};
use crate::link_quality::LinkQuality;
use crate::switch::link_model::{LinkModel, PacketFate};

/// Beyond this many queued bytes, the relay stops reading, and the sender's buffer fills.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// The state of one directed link.
#[derive(Debug)]
pub(super) struct RelayLink {
    /// The indices of the sender and the receiver.
    pub(super) ends: (usize, usize),
    pub(super) quality: LinkQuality,
    pub(super) model: LinkModel,
    /// When the link last ceased to be healthy.
    pub(super) degraded_at: Instant,
}

impl RelayLink {
    pub(super) fn is_cut(&self, port: u16) -> bool {
        self.quality.cut || self.quality.cut_ports.contains(&port)
    }

    fn delivery_time_ns(&mut self, now_ns: u64) -> u64 {
        if self.quality.delay_us == 0 && self.quality.jitter_us == 0 {
            return now_ns;
        }
        match self.model.decide_fate(&self.quality, 1, now_ns) {
            PacketFate::Delivered(plan) => plan.due_ns,
            PacketFate::Dropped(_) => now_ns + 1_000 * self.quality.delay_us,
        }
    }
}

#[derive(Debug)]
enum StreamItem {
    Bytes(Vec<u8>),
    End,
    Reset,
}

impl StreamItem {
    fn payload_bytes(&self) -> u64 {
        match self {
            StreamItem::Bytes(bytes) => bytes.len() as u64,
            StreamItem::End | StreamItem::Reset => 0,
        }
    }
}

#[derive(Debug)]
struct QueuedItem {
    item: StreamItem,
    due_ns: u64,
    /// Its number at the gate of its link, until it has passed that.
    gate_number: Option<u64>,
}

/// One socket of a connection, and what has been read from it but not yet delivered.
#[derive(Debug)]
struct ConnectionSide {
    socket: TcpStream,
    /// The index of the link over which this side sends.
    link: usize,
    queue: VecDeque<QueuedItem>,
    /// Whether the queue waits for the release of late data.
    is_late: bool,
    queued_bytes: usize,
    is_readable: bool,
    is_writable: bool,
    /// Whether the peer has closed, so that even a short read leaves something to read.
    is_closing: bool,
    has_ended: bool,
    is_broken: bool,
}

impl ConnectionSide {
    fn new(socket: TcpStream, link: usize) -> ConnectionSide {
        ConnectionSide {
            socket,
            link,
            queue: VecDeque::new(),
            is_late: false,
            queued_bytes: 0,
            is_readable: false,
            is_writable: false,
            is_closing: false,
            has_ended: false,
            is_broken: false,
        }
    }

    fn can_read(&self) -> bool {
        self.is_readable && !self.has_ended && self.queued_bytes < QUEUE_BYTES_MAX
    }

    fn read(&mut self, buffer: &mut [u8]) -> Option<StreamItem> {
        match self.socket.read(buffer) {
            Ok(length @ 1..) => {
                self.is_readable = self.is_closing || length == buffer.len();
                self.queued_bytes += length;
                return Some(StreamItem::Bytes(buffer[..length].to_vec()));
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.is_readable = false;
                return None;
            }
            Ok(0) => {}
            Err(_) => self.is_broken = true,
        }
        self.has_ended = true;
        Some(if self.is_broken { StreamItem::Reset } else { StreamItem::End })
    }

    fn enqueue(&mut self, item: StreamItem, link: &mut RelayLink, gates: &LinkGates, now_ns: u64) {
        let (from, to) = link.ends;
        let mut table = gates.lock();
        let gate_number =
            table.has_gate(from, to).then(|| table.number_packet(from, to, item.payload_bytes()));
        self.queue.push_back(QueuedItem {
            item,
            due_ns: link.delivery_time_ns(now_ns),
            gate_number,
        });
    }

    /// Returns how many of the bytes are done with. A broken socket discards all.
    fn write(&mut self, bytes: &[u8]) -> usize {
        match self.socket.write(bytes) {
            Ok(length) => length,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.is_writable = false;
                0
            }
            Err(_) => {
                // Reading again turns the end of this side into a reset for the other.
                if !self.is_broken {
                    self.is_broken = true;
                    self.is_readable = true;
                    self.is_closing = true;
                    self.has_ended = false;
                }
                bytes.len()
            }
        }
    }
}

/// The connecting side, and then the listening side.
#[derive(Debug)]
pub(super) struct RelayedConnection {
    sides: [ConnectionSide; 2],
    port: u16,
    is_reset: bool,
    /// Whether the listening side has sent bytes since the engine last cleared this.
    pub(super) has_response: bool,
    /// Whether a program outside the nodes has opened the connection.
    pub(super) is_from_client: bool,
    /// Whether it connects two nodes.
    pub(super) is_between_peers: bool,
    /// Whether bytes were delivered in either direction.
    pub(super) has_delivered: bool,
}

impl RelayedConnection {
    pub(super) fn new([near, far]: [TcpStream; 2], links: [usize; 2], port: u16) -> Self {
        RelayedConnection {
            sides: [ConnectionSide::new(near, links[0]), ConnectionSide::new(far, links[1])],
            port,
            is_reset: false,
            has_response: false,
            is_from_client: false,
            is_between_peers: false,
            has_delivered: false,
        }
    }

    pub(super) fn uses_link(&self, link: usize) -> bool {
        self.sides.iter().any(|side| side.link == link)
    }

    /// Records an edge-triggered event of the socket of `side`.
    pub(super) fn record_readiness(&mut self, side: usize, flags: EventFlags) {
        let side = &mut self.sides[side];
        let has_failed = flags.intersects(EventFlags::HUP | EventFlags::ERR);
        side.is_closing |= has_failed || flags.contains(EventFlags::RDHUP);
        side.is_readable |= side.is_closing || flags.contains(EventFlags::IN);
        side.is_writable |= has_failed || flags.contains(EventFlags::OUT);
    }

    /// Makes both ends see a reset once the connection is dropped.
    pub(super) fn reset(&mut self) {
        self.is_reset = true;
        self.sides.iter().for_each(|side| reset_on_close(&side.socket));
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_reset || self.sides.iter().all(|side| side.has_ended && side.queue.is_empty())
    }

    /// Follows a change of the links. Nothing waits for a delay that has been healed. While both
    /// directions are cut, nothing is acknowledged, so that keepalives and `TCP_USER_TIMEOUT` fire.
    pub(super) fn reschedule(&mut self, links: &[RelayLink], now_ns: u64) {
        let is_cut = self.sides.iter().all(|side| links[side.link].is_cut(self.port));
        for side in &mut self.sides {
            set_dropping(side.socket.as_fd(), is_cut);
            let RelayLink { quality, model, .. } = &links[side.link];
            let latest_ns = model.max_delivery_time_ns(quality, now_ns);
            side.queue.iter_mut().for_each(|it| it.due_ns = latest_ns.min(it.due_ns));
        }
    }

    /// Decides what becomes of the data that was held on the links for which `is_reopened` holds.
    pub(super) fn draw_fates(
        &mut self,
        table: &mut GateTable,
        is_reopened: impl Fn(usize) -> bool,
    ) {
        for sender in 0..2 {
            let side = &mut self.sides[sender];
            if is_reopened(side.link) && !side.queue.is_empty() && !side.is_late {
                match table.draw_fate(side.has_ended) {
                    HeldDataFate::Arrives => {}
                    HeldDataFate::Late => side.is_late = true,
                    HeldDataFate::Lost => return self.reset(),
                }
            }
        }
    }

    pub(super) fn release_late_data(&mut self) {
        for side in self.sides.iter_mut().filter(|it| it.is_late) {
            side.is_late = false;
            side.queue.iter_mut().for_each(|it| it.gate_number = None);
        }
    }

    /// Reads once from each socket, and delivers what is due. Returns when there is more to do even
    /// without an event.
    pub(super) fn advance(
        &mut self,
        links: &mut [RelayLink],
        gates: &LinkGates,
        buffer: &mut [u8],
        clock_ns: &dyn Fn() -> u64,
    ) -> Option<u64> {
        if self.is_reset {
            return None;
        }
        let mut next_ns = u64::MAX;
        for sender in 0..2 {
            let side = &mut self.sides[sender];
            let link = &mut links[side.link];
            if side.can_read()
                && let Some(item) = side.read(buffer)
            {
                // A socket that was aborted retransmits nothing.
                if matches!(item, StreamItem::Reset) && link.is_cut(self.port) {
                    side.queue.clear();
                }
                side.enqueue(item, link, gates, clock_ns());
            }
            if !side.queue.is_empty() && !side.is_late && !link.is_cut(self.port) {
                let due_ns = self.deliver(sender, (link, gates), clock_ns());
                next_ns = next_ns.min(due_ns.unwrap_or(u64::MAX));
            }
        }
        if self.sides[0].can_read() || self.sides[1].can_read() {
            return Some(0);
        }
        (next_ns < u64::MAX).then_some(next_ns)
    }

    /// Returns the time of the next item, if only its time holds it back.
    fn deliver(
        &mut self,
        sender: usize,
        (link, gates): (&RelayLink, &LinkGates),
        now_ns: u64,
    ) -> Option<u64> {
        let [near, far] = &mut self.sides;
        let (from, to) = if sender == 0 { (near, far) } else { (far, near) };
        while to.is_writable {
            let next = from.queue.front_mut()?;
            if next.due_ns > now_ns {
                return Some(next.due_ns);
            }
            if let Some(number) = next.gate_number
                && !gates.lock().admit(link.ends.0, link.ends.1, number, next.item.payload_bytes())
            {
                return None;
            }
            next.gate_number = None;
            match &mut next.item {
                StreamItem::Bytes(bytes) => {
                    let length = to.write(bytes);
                    from.queued_bytes -= length;
                    self.has_response |= sender == 1;
                    self.has_delivered = true;
                    if length < bytes.len() {
                        bytes.drain(..length);
                        continue;
                    }
                }
                StreamItem::End => drop(to.socket.shutdown(Shutdown::Write)),
                StreamItem::Reset => {
                    self.reset();
                    return None;
                }
            }
            from.queue.pop_front();
        }
        None
    }
}

pub(super) fn reset_on_close(socket: &TcpStream) {
    // If this fails, the socket is closed in the usual way.
    let _ = rustix::net::sockopt::set_socket_linger(socket, Some(Duration::ZERO));
}
