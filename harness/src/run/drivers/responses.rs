//! Notices whether a node sends data to the clients' network, in which the drivers run.
//!
//! A packet does not say which process it is for. A response is therefore the drivers' only if
//! Squall sent no requests of its own meanwhile.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard};

use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, eth, recv, socket_with};
use squall_nemeses::relay::{LoopbackRelay, NAME_SERVER, RelayObservations};

use crate::host::sandbox::relay;

/// Room for the longest IP and TCP headers.
const HEADER_BYTES_MAX: usize = 120;

const TCP_RESET: u8 = 0x04;
const DNS_NAME_ERROR: u8 = 3;

/// The most that the nodes have sent in some period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeReaction {
    #[default]
    Nothing,
    /// A TCP reset from any address, as from a closed port, or the answer that a name does not exist.
    Refusal,
    Data,
}

enum ResponseSource {
    /// A raw socket that receives a copy of each incoming IP packet.
    Packets {
        socket: OwnedFd,
        nodes: Vec<Ipv4Addr>,
    },
    Relay {
        relay: &'static LoopbackRelay,
        last: Mutex<RelayObservations>,
    },
}

impl ResponseSource {
    /// Returns the most that was sent since the last call.
    fn poll(&self) -> NodeReaction {
        match self {
            ResponseSource::Packets { socket, nodes } => read_packets(socket, nodes),
            ResponseSource::Relay { relay, last } => {
                let mut last = last.lock().expect("no holder of this lock panics");
                let before = std::mem::replace(&mut *last, relay.observations());
                if last.client_responses > before.client_responses {
                    NodeReaction::Data
                } else if last.client_refusals > before.client_refusals {
                    NodeReaction::Refusal
                } else {
                    NodeReaction::Nothing
                }
            }
        }
    }
}

/// Reads the queued packets. The kernel drops packets while the queue is full.
fn read_packets(socket: &OwnedFd, nodes: &[Ipv4Addr]) -> NodeReaction {
    let mut most = NodeReaction::Nothing;
    let mut packet = [0; HEADER_BYTES_MAX];
    while let Ok((len, _)) = recv(socket, &mut packet, RecvFlags::empty()) {
        if let Some((source, reaction)) = classify(&packet[..len])
            && (reaction == NodeReaction::Refusal || nodes.contains(&source))
        {
            most = most.max(reaction);
        }
    }
    most
}

pub(super) struct ResponseWatch {
    source: ResponseSource,
    /// The most that has been sent since the watch began, and since [`ResponseWatch::take_new`].
    seen: Mutex<[NodeReaction; 2]>,
}

impl ResponseWatch {
    /// Watches the calling thread's network for data from `nodes`.
    pub(super) fn open(nodes: Vec<Ipv4Addr>) -> std::io::Result<ResponseWatch> {
        if let Some(relay) = relay() {
            let source = ResponseSource::Relay { relay, last: relay.observations().into() };
            return Ok(ResponseWatch { source, seen: Mutex::default() });
        }
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, Some(eth::IP))?;
        Ok(ResponseWatch {
            source: ResponseSource::Packets { socket, nodes },
            seen: Mutex::default(),
        })
    }

    fn read(&self) -> MutexGuard<'_, [NodeReaction; 2]> {
        let mut seen = self.seen.lock().expect("no holder of this lock panics");
        let new = self.source.poll();
        *seen = seen.map(|most| most.max(new));
        seen
    }

    pub(super) fn take_new(&self) -> NodeReaction {
        std::mem::take(&mut self.read()[1])
    }

    /// Returns whether any process has had a response since the watch began.
    pub(super) fn has_any(&self) -> bool {
        self.read()[0] == NodeReaction::Data
    }
}

/// Returns the source and the meaning of an IPv4 packet (RFC 791, RFC 9293, RFC 1035).
fn classify(packet: &[u8]) -> Option<(Ipv4Addr, NodeReaction)> {
    let header: &[u8; 20] = packet.first_chunk()?;
    let ip_len = 4 * usize::from(header[0] & 0xf);
    let total_len = usize::from(u16::from_be_bytes([header[2], header[3]]));
    let source = Ipv4Addr::new(header[12], header[13], header[14], header[15]);
    let is_name_error = source == *NAME_SERVER.ip()
        && packet.get(ip_len + 11).is_some_and(|flags| flags & 0xf == DNS_NAME_ERROR);
    let reaction = match (i32::from(header[9]), packet.get(ip_len + 12..)) {
        (libc::IPPROTO_UDP, _) if is_name_error => NodeReaction::Refusal,
        (libc::IPPROTO_UDP, _) => NodeReaction::Data,
        (libc::IPPROTO_TCP, Some([_, flags, ..])) if flags & TCP_RESET != 0 => {
            NodeReaction::Refusal
        }
        (libc::IPPROTO_TCP, Some([words, ..]))
            if total_len > ip_len + 4 * usize::from(words >> 4) =>
        {
            NodeReaction::Data
        }
        _ => NodeReaction::Nothing,
    };
    Some((source, reaction))
}

#[cfg(test)]
mod tests {
    use super::NodeReaction::{Data, Nothing, Refusal};
    use super::*;

    #[test]
    fn a_handshake_or_a_reset_is_no_response() {
        for (protocol, total_len, flags, expected) in
            [(6, 52, 0x12, Nothing), (6, 52, 0x14, Refusal), (6, 53, 0, Data), (17, 30, 0, Data)]
        {
            let mut packet = [0; 53];
            (packet[0], packet[3], packet[9], packet[12]) = (0x45, total_len, protocol, 10);
            (packet[32], packet[33]) = (0x80, flags);
            assert_eq!(classify(&packet), Some(([10, 0, 0, 0].into(), expected)));
        }
    }
}
