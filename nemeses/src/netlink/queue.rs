//! Receives packets from a netfilter queue (NFQUEUE) and returns verdicts
//! (linux/netfilter/nfnetlink_queue.h).
//!
//! The queue does not set `NFQA_CFG_F_GSO`, so the kernel segments offload frames and completes
//! checksums before queueing them.

use std::os::fd::{AsFd, BorrowedFd};

use super::socket::NetlinkSocket;
use super::wire::NetlinkMessage;
use crate::Result;

const SUBSYSTEM: u16 = 3;
const PACKET: u16 = 0;
const VERDICT: u16 = 1;
const CONFIGURE: u16 = 2;
const HEADER_BYTES: usize = 4;

const CONFIGURE_COMMAND: u16 = 1;
const CONFIGURE_COPY: u16 = 2;
const CONFIGURE_LENGTH: u16 = 3;
const BIND: u8 = 1;
const COPY_PACKET: u8 = 2;
const PACKET_HEADER: u16 = 1;
const VERDICT_HEADER: u16 = 2;
const PAYLOAD: u16 = 10;
const DROP: u32 = 0;
const ACCEPT: u32 = 1;

/// Maximum number of packets awaiting a verdict, enough for over 400 ms at 100,000 per second. The
/// kernel drops any more.
const PACKETS_MAX: u32 = 65_536;
/// Size of the largest IPv4 packet.
const BYTES_MAX: u32 = 65_535;

/// A netfilter queue, bound in the network namespace in which it was opened.
#[derive(Debug)]
pub struct PacketQueue {
    netlink: NetlinkSocket,
    number: u16,
}

/// A packet that awaits its NFQUEUE verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NfqueuePacket {
    /// The ID that the kernel assigned to the packet.
    pub id: u32,
    /// The IP packet.
    pub packet: Vec<u8>,
}

impl PacketQueue {
    /// Binds queue `number` of the calling thread's network namespace.
    ///
    /// # Errors
    /// If the kernel lacks NFQUEUE, or another program has bound this queue.
    pub fn open(number: u16) -> Result<PacketQueue> {
        let mut netlink = NetlinkSocket::open_netfilter()?;
        let copy = [&BYTES_MAX.to_be_bytes()[..], &[COPY_PACKET]].concat();
        // The kernel ignores the command's protocol family since Linux 3.8.
        let bind = queue_message(CONFIGURE, number).attribute(CONFIGURE_COMMAND, &[BIND, 0, 0, 0]);
        netlink.request(&format!("bind packet queue {number}"), bind)?;
        let parameters = queue_message(CONFIGURE, number)
            .attribute(CONFIGURE_COPY, &copy)
            .be32(CONFIGURE_LENGTH, PACKETS_MAX);
        netlink.request(&format!("set up packet queue {number}"), parameters)?;
        netlink.ignore_overruns()?;
        Ok(PacketQueue { netlink, number })
    }

    /// Returns the packets that are ready, without blocking.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn receive(&mut self) -> Result<Vec<NfqueuePacket>> {
        let replies = self.netlink.receive("receive queued packets")?;
        let packets = replies.iter().filter(|reply| reply.kind == SUBSYSTEM << 8 | PACKET);
        Ok(packets
            .filter_map(|reply| {
                let attributes = reply.attributes(HEADER_BYTES);
                let id = attributes.clone().find(PACKET_HEADER)?.first_chunk::<4>()?;
                Some(NfqueuePacket {
                    id: u32::from_be_bytes(*id),
                    packet: attributes.find(PAYLOAD)?.to_vec(),
                })
            })
            .collect())
    }

    /// Accepts packet `id`. If `replacement` is given, it replaces the packet's content.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn accept(&mut self, id: u32, replacement: Option<&[u8]>) -> Result<()> {
        let verdict = verdict_message(self.number, id, ACCEPT);
        let verdict = match replacement {
            Some(packet) => verdict.attribute(PAYLOAD, packet),
            None => verdict,
        };
        self.netlink.send_unacknowledged("release a queued packet", verdict)
    }

    /// Drops a packet.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn drop(&mut self, id: u32) -> Result<()> {
        self.netlink
            .send_unacknowledged("drop a queued packet", verdict_message(self.number, id, DROP))
    }
}

impl AsFd for PacketQueue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.netlink.as_fd()
    }
}

/// Starts a queue message with its `struct nfgenmsg`: family, version and big-endian queue number.
fn queue_message(kind: u16, number: u16) -> NetlinkMessage {
    let [high, low] = number.to_be_bytes();
    NetlinkMessage::new(SUBSYSTEM << 8 | kind, 0).append_struct(&[
        libc::AF_UNSPEC as u8,
        0,
        high,
        low,
    ])
}

fn verdict_message(number: u16, id: u32, verdict: u32) -> NetlinkMessage {
    let header = [verdict.to_be_bytes(), id.to_be_bytes()].concat();
    queue_message(VERDICT, number).attribute(VERDICT_HEADER, &header)
}
