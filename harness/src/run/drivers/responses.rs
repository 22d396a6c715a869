//! Notices whether a node sends data to the clients' network, in which the drivers run.
//!
//! A packet does not say which process it is for. A response is therefore the drivers' only if
//! Squall sent no requests of its own meanwhile.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, eth, recv, socket_with};

/// Room for the longest IP and TCP headers.
const HEADER_BYTES_MAX: usize = 120;

/// A raw socket that receives a copy of each incoming IP packet.
pub(super) struct ResponseWatch {
    socket: OwnedFd,
    nodes: Vec<Ipv4Addr>,
    has_any: AtomicBool,
}

impl ResponseWatch {
    /// Watches the calling thread's network for data from `nodes`.
    pub(super) fn open(nodes: Vec<Ipv4Addr>) -> std::io::Result<ResponseWatch> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, Some(eth::IP))?;
        Ok(ResponseWatch { socket, nodes, has_any: AtomicBool::new(false) })
    }

    /// Reads the queued packets, and returns whether one of them is a response. The kernel drops
    /// packets while the queue is full.
    pub(super) fn take_new(&self) -> bool {
        let (mut packet, mut has_new) = ([0; HEADER_BYTES_MAX], false);
        while let Ok((len, _)) = recv(&self.socket, &mut packet, RecvFlags::empty()) {
            has_new |= sender_of_data(&packet[..len]).is_some_and(|it| self.nodes.contains(&it));
        }
        self.has_any.fetch_or(has_new, Ordering::Relaxed);
        has_new
    }

    /// Returns whether any process has had a response since the watch began.
    pub(super) fn has_any(&self) -> bool {
        self.take_new() || self.has_any.load(Ordering::Relaxed)
    }
}

/// Returns the source of a UDP packet, or of a TCP packet with a payload (RFC 791, RFC 9293).
fn sender_of_data(packet: &[u8]) -> Option<Ipv4Addr> {
    let header: &[u8; 20] = packet.first_chunk()?;
    let ip_len = 4 * usize::from(header[0] & 0xf);
    let has_data = match i32::from(header[9]) {
        libc::IPPROTO_TCP => {
            let tcp_len = 4 * usize::from(packet.get(ip_len + 12)? >> 4);
            usize::from(u16::from_be_bytes([header[2], header[3]])) > ip_len + tcp_len
        }
        protocol => protocol == libc::IPPROTO_UDP,
    };
    has_data.then(|| Ipv4Addr::new(header[12], header[13], header[14], header[15]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handshake_or_a_reset_is_no_response() {
        for (protocol, total_len, expected) in
            [(6, 52, false), (6, 53, true), (17, 30, true), (1, 80, false)]
        {
            let mut packet = [0; 53];
            (packet[0], packet[3], packet[9], packet[12], packet[32]) =
                (0x45, total_len, protocol, 10, 0x80);
            assert_eq!(sender_of_data(&packet), expected.then_some([10, 0, 0, 0].into()));
        }
    }
}
