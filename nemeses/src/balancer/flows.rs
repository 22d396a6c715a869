//! Reads and modifies a network namespace's conntrack table through ctnetlink
//! (linux/netfilter/nfnetlink_conntrack.h).

use std::net::Ipv4Addr;

use crate::netlink::NetlinkSocket;
use crate::netlink::socket::{CREATE, EXCLUSIVE};
use crate::netlink::wire::NetlinkMessage;
use crate::{Error, Result};

/// `NFNL_SUBSYS_CTNETLINK`, shifted into the high byte of the message type.
const SUBSYSTEM: u16 = 1 << 8;
const NEW: u16 = SUBSYSTEM;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_STATE: u16 = 4;
const TIMEOUT: u16 = 7;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
const IP_SOURCE: u16 = 1;
const IP_DESTINATION: u16 = 2;
const PROTOCOL_NUMBER: u16 = 1;
const PROTOCOL_SOURCE_PORT: u16 = 2;
const PROTOCOL_DESTINATION_PORT: u16 = 3;
const STATE_TCP: u16 = 1;
const TCP_STATE: u16 = 1;
/// `TCP_CONNTRACK_ESTABLISHED`.
const ESTABLISHED: u8 = 3;
/// `IPS_CONFIRMED | IPS_SEEN_REPLY | IPS_ASSURED`: an assured flow is not dropped early when the
/// table is full.
const STATUS_ASSURED: u32 = 0x0e;
/// Lifetime of the fake conntrack entries that use up the SNAT ports. It is longer than any fault.
const TIMEOUT_S: u32 = 24 * 3600;

/// The source and destination addresses and ports of one direction of a TCP connection. No NAT is
/// applied to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ConntrackTuple {
    pub(super) from: (Ipv4Addr, u16),
    pub(super) to: (Ipv4Addr, u16),
}

/// A handle to the conntrack table of the namespace in which it was opened.
pub(super) struct ConntrackTable {
    netlink: NetlinkSocket,
}

impl ConntrackTable {
    pub(super) fn open() -> Result<ConntrackTable> {
        Ok(ConntrackTable { netlink: NetlinkSocket::open_netfilter()? })
    }

    /// Deletes every entry in the table.
    pub(super) fn flush(&mut self) -> Result<()> {
        self.netlink.request("flush the conntrack table", netfilter_message(DELETE, 0)).map(drop)
    }

    /// Inserts each of `flows` into the table as an established connection, unless its source port
    /// is already in use. Returns the number inserted.
    pub(super) fn insert_missing_flows(&mut self, flows: &[ConntrackTuple]) -> Result<usize> {
        let mut n_made = 0;
        for flow in flows {
            // Look it up first, which evicts an expired entry. Such an entry would block this
            // insert but not a new connection (`nf_conntrack_tuple_taken` in nf_conntrack_core.c).
            if self.contains(flow.reversed())? {
                continue;
            }
            let (there, back) = (*flow, flow.reversed());
            let request = netfilter_message(NEW, CREATE | EXCLUSIVE)
                .nest(TUPLE_ORIGINAL, |tuple| there.encode_into(tuple))
                .nest(TUPLE_REPLY, |tuple| back.encode_into(tuple))
                .be32(STATUS, STATUS_ASSURED)
                .be32(TIMEOUT, TIMEOUT_S)
                .nest(PROTOCOL_STATE, |info| {
                    info.nest(STATE_TCP, |tcp| tcp.attribute(TCP_STATE, &[ESTABLISHED]))
                });
            let is_made = self.send_ignoring_errno(
                nix::errno::Errno::EEXIST,
                "occupy a port of the load balancer",
                request,
            )?;
            n_made += usize::from(is_made);
        }
        Ok(n_made)
    }

    /// Deletes `flows` from the table, which frees their ports. Returns how many of them were
    /// present.
    pub(super) fn delete_flows(&mut self, flows: &[ConntrackTuple]) -> Result<usize> {
        let mut n_freed = 0;
        for flow in flows {
            let request =
                netfilter_message(DELETE, 0).nest(TUPLE_ORIGINAL, |tuple| flow.encode_into(tuple));
            let is_freed = self.send_ignoring_errno(
                nix::errno::Errno::ENOENT,
                "free a port of the load balancer",
                request,
            )?;
            n_freed += usize::from(is_freed);
        }
        Ok(n_freed)
    }

    /// Counts the `flows` that are in the table.
    pub(super) fn count_present(&mut self, flows: &[ConntrackTuple]) -> Result<usize> {
        let mut n_standing = 0;
        for flow in flows {
            n_standing += usize::from(self.contains(*flow)?);
        }
        Ok(n_standing)
    }

    /// Counts the `flows` whose source port is in use. The port may be held by the flow itself, or
    /// by a real connection that NAT mapped to the same port.
    pub(super) fn count_ports_taken(&mut self, flows: &[ConntrackTuple]) -> Result<usize> {
        let mut n_taken = 0;
        for flow in flows {
            n_taken += usize::from(self.contains(flow.reversed())?);
        }
        Ok(n_taken)
    }

    /// Returns whether the table has an entry with this tuple in either direction.
    fn contains(&mut self, tuple_key: ConntrackTuple) -> Result<bool> {
        let request =
            netfilter_message(GET, 0).nest(TUPLE_ORIGINAL, |tuple| tuple_key.encode_into(tuple));
        self.send_ignoring_errno(
            nix::errno::Errno::ENOENT,
            "look up a port of the load balancer",
            request,
        )
    }

    /// Sends `request` and returns whether it succeeded. A failure with the `ignored` errno yields
    /// `Ok(false)`.
    fn send_ignoring_errno(
        &mut self,
        ignored: nix::errno::Errno,
        action: &str,
        request: NetlinkMessage,
    ) -> Result<bool> {
        match self.netlink.request(action, request) {
            Err(Error::Refused { source, .. }) if source.raw_os_error() == Some(ignored as i32) => {
                Ok(false)
            }
            other => other.map(|_| true),
        }
    }
}

impl ConntrackTuple {
    fn reversed(self) -> ConntrackTuple {
        ConntrackTuple { from: self.to, to: self.from }
    }

    fn encode_into(self, tuple: NetlinkMessage) -> NetlinkMessage {
        let ((from, source), (to, destination)) = (self.from, self.to);
        tuple.nest(TUPLE_IP, |ip| ip.address(IP_SOURCE, from).address(IP_DESTINATION, to)).nest(
            TUPLE_PROTOCOL,
            |protocol| {
                protocol
                    .attribute(PROTOCOL_NUMBER, &[libc::IPPROTO_TCP as u8])
                    .attribute(PROTOCOL_SOURCE_PORT, &source.to_be_bytes())
                    .attribute(PROTOCOL_DESTINATION_PORT, &destination.to_be_bytes())
            },
        )
    }
}

/// Starts a message with its `struct nfgenmsg` header: family, version and resource ID.
fn netfilter_message(kind: u16, flags: u16) -> NetlinkMessage {
    NetlinkMessage::new(kind, flags).append_struct(&[libc::AF_INET as u8, 0, 0, 0])
}
