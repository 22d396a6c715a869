//! Keeps the frames that wait at the [gates](crate::gates).
//!
//! Handshakes and bare ACKs always pass, and retransmissions of held data are discarded. TCP
//! therefore resumes at once when a gate opens. A closed gate drops datagrams.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::hold::BYTES_MAX;
use super::link_model::DropCause;
use super::packet::{PacketLayout, TcpSegment, flag, parse_tcp_segment};
use crate::gates::{GateTable, HeldDataFate};

/// The source and destination ports of one direction of a connection.
type Ports = (u16, u16);

#[derive(Debug)]
struct GatedFrame {
    frame: Vec<u8>,
    number: u64,
    payload_bytes: u64,
    /// `None` for a datagram.
    stream: Option<(Ports, TcpSegment)>,
    /// Whether its sender has closed the connection, or opened another.
    is_abandoned: bool,
}

impl GatedFrame {
    fn ports(&self) -> Option<Ports> {
        self.stream.map(|(ports, _)| ports)
    }
}

/// The frames of one directed link, each list in the order of their arrival.
#[derive(Debug, Default)]
struct GatedLink {
    waiting: VecDeque<GatedFrame>,
    late: Vec<GatedFrame>,
}

/// What has become of a frame that reached a gate.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GateDecision {
    Passes,
    Held,
    Dropped(DropCause),
}

/// A frame that leaves its gate.
#[derive(Debug)]
pub(super) struct ReleasedFrame {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) frame: Vec<u8>,
    /// Whether its connection is to be reset instead.
    pub(super) is_lost: bool,
}

#[derive(Debug, Default)]
pub(super) struct GatedFrames {
    links: BTreeMap<(usize, usize), GatedLink>,
    n_bytes: usize,
}

impl GatedFrames {
    pub(super) fn offer(
        &mut self,
        table: &mut GateTable,
        (from, to): (usize, usize),
        frame: &[u8],
        layout: &PacketLayout,
    ) -> GateDecision {
        if !table.has_gate(from, to) {
            return GateDecision::Passes;
        }
        let link = self.links.entry((from, to)).or_default();
        let payload_bytes = (frame.len() - layout.payload.unwrap_or(layout.transport)) as u64;
        let stream = layout.ports.zip(parse_tcp_segment(frame, layout));
        let mut is_abandoned = false;
        if let Some((ports, segment)) = stream {
            if segment.flags & (flag::SYN | flag::ACK) == flag::SYN {
                link.abandon_streams_to(ports.1);
            }
            is_abandoned = segment.flags & (flag::FIN | flag::RST) != 0;
            if payload_bytes == 0 && !is_abandoned {
                return GateDecision::Passes;
            }
            if segment.flags & flag::RST == 0 && link.holds_all_of(ports, segment) {
                return GateDecision::Held;
            }
        }
        let number = table.number_packet(from, to, payload_bytes);
        if stream.is_none() && table.is_closed(from, to) {
            return GateDecision::Dropped(DropCause::Cut);
        }
        let ports = stream.map(|(ports, _)| ports);
        let is_late = ports.is_some() && link.late.iter().any(|it| it.ports() == ports);
        if !is_late && link.waiting.is_empty() && table.admit(from, to, number, payload_bytes) {
            return GateDecision::Passes;
        }
        if self.n_bytes + frame.len() > BYTES_MAX {
            return GateDecision::Dropped(DropCause::Overflow);
        }
        self.n_bytes += frame.len();
        let held =
            GatedFrame { frame: frame.to_vec(), number, payload_bytes, stream, is_abandoned };
        if is_late {
            link.late.push(held);
        } else {
            link.waiting.push_back(held);
        }
        GateDecision::Held
    }

    /// Follows a change of the gates, and returns the frames that leave them.
    pub(super) fn release(&mut self, table: &mut GateTable) -> Vec<ReleasedFrame> {
        let mut released = Vec::new();
        let reopened = table.take_reopened();
        let is_late_due = table.take_late_release();
        for (&(from, to), link) in &mut self.links {
            let mut leave = |held: GatedFrame, is_lost: bool| {
                self.n_bytes -= held.frame.len();
                released.push(ReleasedFrame { from, to, frame: held.frame, is_lost });
            };
            if is_late_due {
                link.late.drain(..).for_each(|held| leave(held, false));
            }
            if reopened.contains(&(from, to)) {
                link.draw_fates(table).into_iter().for_each(|held| leave(held, true));
            }
            while let Some(held) =
                link.waiting.pop_front_if(|it| table.admit(from, to, it.number, it.payload_bytes))
            {
                leave(held, false);
            }
        }
        released
    }
}

impl GatedLink {
    fn abandon_streams_to(&mut self, port: u16) {
        for held in &mut self.waiting {
            held.is_abandoned |= held.ports().is_some_and(|(_, destination)| destination == port);
        }
    }

    /// Returns whether `segment` ends within the data that is held already.
    fn holds_all_of(&self, ports: Ports, segment: TcpSegment) -> bool {
        let latest = self.late.iter().chain(&self.waiting).rfind(|it| it.ports() == Some(ports));
        let Some((_, held)) = latest.and_then(|it| it.stream) else { return false };
        held.end.wrapping_sub(segment.end) < 1 << 31
    }

    /// Sets aside the streams that are late, and returns the frames of those that are lost.
    fn draw_fates(&mut self, table: &mut GateTable) -> Vec<GatedFrame> {
        let abandoned = self.waiting.iter().filter(|it| it.is_abandoned);
        let abandoned = BTreeSet::from_iter(abandoned.filter_map(GatedFrame::ports));
        let mut fates = BTreeMap::new();
        let mut lost = Vec::new();
        for held in std::mem::take(&mut self.waiting) {
            let fate = match held.ports() {
                Some(ports) => *fates
                    .entry(ports)
                    .or_insert_with(|| table.draw_fate(abandoned.contains(&ports))),
                None => HeldDataFate::Arrives,
            };
            match fate {
                HeldDataFate::Arrives => self.waiting.push_back(held),
                HeldDataFate::Late => self.late.push(held),
                HeldDataFate::Lost => lost.push(held),
            }
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::super::packet::parse_layout;
    use super::super::packet::tests::{tcp, udp};
    use super::*;
    use crate::gates::{Allowance, HeldDataOdds};

    struct GatedPair {
        table: GateTable,
        frames: GatedFrames,
    }

    impl GatedPair {
        fn closed() -> GatedPair {
            GatedPair { table: GateTable::new(2, 0, || {}), frames: GatedFrames::default() }
        }

        fn offer(&mut self, frame: &[u8]) -> GateDecision {
            self.frames.offer(&mut self.table, (0, 1), frame, &parse_layout(frame).unwrap())
        }

        fn release(&mut self) -> Vec<(Vec<u8>, bool)> {
            let released = self.frames.release(&mut self.table);
            released.into_iter().map(|it| (it.frame, it.is_lost)).collect()
        }
    }

    fn data(port: u16, sequence: u32) -> Vec<u8> {
        tcp((port, 80), sequence, 1, flag::ACK, b"abc")
    }

    #[test]
    fn a_closed_gate_holds_each_byte_once_and_passes_handshakes() {
        let mut pair = GatedPair::closed();
        for sequence in [10, 13, 10, 13] {
            assert_eq!(pair.offer(&data(4000, sequence)), GateDecision::Held);
        }
        assert_eq!(pair.offer(&tcp((4001, 81), 1, 0, flag::SYN, b"")), GateDecision::Passes);
        assert_eq!(pair.offer(&tcp((4000, 80), 16, 1, flag::ACK, b"")), GateDecision::Passes);
        assert_eq!(pair.offer(&udp((1, 2), b"x")), GateDecision::Dropped(DropCause::Cut));
        pair.table.allow(0, 1, Allowance::Packets(1));
        assert_eq!(pair.release(), [(data(4000, 10), false)]);
        pair.table.allow(0, 1, Allowance::Open);
        assert_eq!(pair.release(), [(data(4000, 13), false)]);
        assert_eq!((pair.offer(&data(4000, 16)), pair.frames.n_bytes), (GateDecision::Passes, 0));
    }

    #[test]
    fn only_an_abandoned_stream_can_be_late_and_it_then_ignores_its_gate() {
        let mut pair = GatedPair::closed();
        let end = tcp((4000, 80), 13, 1, flag::ACK | flag::FIN, b"");
        for frame in [&data(4000, 10), &end, &data(4001, 10)] {
            pair.offer(frame);
        }
        pair.table.connect(|_, _| true, HeldDataOdds { lost: 100, late: 100 });
        assert_eq!(pair.release(), [(data(4001, 10), true)]);
        pair.table.allow(0, 1, Allowance::CLOSED);
        pair.table.release_late_data();
        assert_eq!(pair.release(), [(data(4000, 10), false), (end, false)]);
    }
}
