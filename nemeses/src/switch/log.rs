//! Keeps a ring buffer of the most recent packets at the switch and their outcomes.

use std::collections::VecDeque;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::link_model::DropCause;
use super::packet::PacketLayout;

/// Capacity of the log: several seconds of a typical run, in 4 MB.
const PACKETS_MAX: usize = 1 << 16;

/// A record of one packet that reached the switch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PacketRecord {
    /// Arrival time, in nanoseconds on the switch's clock.
    pub time_ns: u64,
    /// Source address.
    pub from: Ipv4Addr,
    /// Destination address.
    pub to: Ipv4Addr,
    /// IANA protocol number: 6 is TCP, 17 is UDP.
    pub protocol: u8,
    /// Source and destination ports, if the packet has them.
    pub ports: Option<(u16, u16)>,
    /// Size of the IP packet; for a segmentation offload frame, that of all its segments.
    pub bytes: u64,
    /// Scheduled delivery time, or `None` if the packet was dropped.
    pub due_ns: Option<u64>,
    /// The reason why the packet was dropped, if it was.
    pub lost: Option<DropCause>,
}

/// A ring buffer of the most recent packets.
#[derive(Debug, Default)]
pub(super) struct PacketLog {
    packets: VecDeque<PacketRecord>,
}

impl PacketLog {
    pub(super) fn record_packet(
        &mut self,
        time_ns: u64,
        layout: &PacketLayout,
        bytes: u64,
        delivery_time_or_drop: Result<u64, DropCause>,
    ) {
        if self.packets.len() == PACKETS_MAX {
            self.packets.pop_front();
        }
        self.packets.push_back(PacketRecord {
            time_ns,
            from: layout.source,
            to: layout.destination,
            protocol: layout.protocol,
            ports: layout.ports,
            bytes,
            due_ns: delivery_time_or_drop.ok(),
            lost: delivery_time_or_drop.err(),
        });
    }

    /// Returns the recorded packets, oldest first.
    pub(super) fn packets(&self) -> Vec<PacketRecord> {
        self.packets.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::packet::parse_layout;
    use super::super::packet::tests::udp;
    use super::*;

    #[test]
    fn remembers_the_last_ones() {
        let mut log = PacketLog::default();
        let layout = parse_layout(&udp((1, 2), b"abc")).unwrap();
        for time_ns in 0..PACKETS_MAX as u64 + 3 {
            let fate = if time_ns == 5 { Err(DropCause::Loss) } else { Ok(time_ns) };
            log.record_packet(time_ns, &layout, 31, fate);
        }
        let packets = log.packets();
        assert_eq!((packets.len(), packets[0].time_ns), (PACKETS_MAX, 3));
        assert_eq!(
            (packets[2].lost, packets[2].due_ns, packets[3].due_ns),
            (Some(DropCause::Loss), None, Some(6))
        );
        assert_eq!(packets[0].ports, Some((1, 2)));
    }
}
