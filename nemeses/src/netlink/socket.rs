//! Implements a blocking netlink socket with requests, dumps and atomic batches.
//!
//! The kernel processes a request within `send` and has the replies ready when it returns, so an
//! asynchronous socket would gain nothing. A socket stays in the network namespace of the thread
//! that opened it.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{
    self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, sockopt,
};
use nix::sys::time::TimeVal;

use super::wire::{self, HEADER_BYTES, NetlinkMessage, NetlinkReply};
use crate::{Error, Result};

const KIND_ERROR: u16 = libc::NLMSG_ERROR as u16;
const KIND_DONE: u16 = libc::NLMSG_DONE as u16;
pub(crate) const REQUEST: u16 = libc::NLM_F_REQUEST as u16;
pub(crate) const ACK: u16 = libc::NLM_F_ACK as u16;
pub(crate) const DUMP: u16 = libc::NLM_F_DUMP as u16;
pub(crate) const CREATE: u16 = libc::NLM_F_CREATE as u16;
pub(crate) const REPLACE: u16 = libc::NLM_F_REPLACE as u16;
pub(crate) const EXCLUSIVE: u16 = libc::NLM_F_EXCL as u16;
pub(crate) const APPEND: u16 = libc::NLM_F_APPEND as u16;
/// `NLM_F_ACK_TLVS`: the acknowledgement has attributes after the echoed header.
const ACK_HAS_ATTRIBUTES: u16 = 0x200;
const ATTRIBUTE_TEXT: u16 = 1;

/// Receive timeout. Replies are ready when `send` returns, so a timeout means that one was dropped
/// for lack of buffer space.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Socket buffer size, enough for one batch with the rules of a hundred nodes (about 200 bytes per
/// directed link) and the replies.
const BUFFER_BYTES: usize = 4 << 20;

/// Size of the buffer for one read. Dumps arrive in datagrams of at most 32 KiB (`NLMSG_GOODSIZE`
/// and the kernel's limit for dumps).
const READ_BUFFER_BYTES: usize = 64 << 10;

/// Enlarges the socket's send and receive buffers, so that large batches fit.
///
/// Only root outside a user namespace may exceed the system's limit; others get at most that limit.
/// Failure is ignored, because the kernel rejects a batch that does not fit as a whole, with an
/// explicit error.
fn grow_buffers(socket: &OwnedFd) {
    if socket::setsockopt(socket, sockopt::SndBufForce, &BUFFER_BYTES).is_err() {
        let _ = socket::setsockopt(socket, sockopt::SndBuf, &BUFFER_BYTES);
    }
    if socket::setsockopt(socket, sockopt::RcvBufForce, &BUFFER_BYTES).is_err() {
        let _ = socket::setsockopt(socket, sockopt::RcvBuf, &BUFFER_BYTES);
    }
}

/// Enables a `SOL_NETLINK` socket option, for which neither `nix` nor `rustix` has a wrapper.
#[allow(unsafe_code, reason = "setsockopt of an option without a safe wrapper")]
fn enable_option(socket: &OwnedFd, option: libc::c_int) -> nix::Result<()> {
    let on: libc::c_int = 1;
    // SAFETY: the descriptor is open for the length of the call, and the kernel reads
    // `size_of::<c_int>()` bytes from a local of that type.
    let outcome = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_NETLINK,
            option,
            std::ptr::from_ref(&on).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    nix::errno::Errno::result(outcome).map(drop)
}

/// A netlink socket in one network namespace.
#[derive(Debug)]
pub struct NetlinkSocket {
    socket: OwnedFd,
    sequence: u32,
}

impl NetlinkSocket {
    /// Opens rtnetlink (links, addresses, routes, rules) in the calling thread's network namespace.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn open() -> Result<NetlinkSocket> {
        NetlinkSocket::open_protocol(SockProtocol::NetlinkRoute, "rtnetlink")
    }

    /// Opens nfnetlink (nftables) in the calling thread's network namespace.
    ///
    /// # Errors
    /// If the kernel lacks netfilter, or the socket cannot be created.
    pub fn open_netfilter() -> Result<NetlinkSocket> {
        NetlinkSocket::open_protocol(SockProtocol::NetlinkNetFilter, "nfnetlink")
    }

    fn open_protocol(protocol: SockProtocol, name: &str) -> Result<NetlinkSocket> {
        let open = || -> nix::Result<OwnedFd> {
            let socket = socket::socket(
                AddressFamily::Netlink,
                SockType::Raw,
                SockFlag::SOCK_CLOEXEC,
                protocol,
            )?;
            socket::bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
            socket::setsockopt(
                &socket,
                sockopt::ReceiveTimeout,
                &TimeVal::new(REPLY_TIMEOUT.as_secs().cast_signed(), 0),
            )?;
            enable_option(&socket, libc::NETLINK_CAP_ACK)?;
            enable_option(&socket, libc::NETLINK_EXT_ACK)?;
            grow_buffers(&socket);
            Ok(socket)
        };
        Ok(NetlinkSocket {
            socket: open().map_err(Error::wrap_os_error(format!("open a {name} socket")))?,
            sequence: 0,
        })
    }

    /// Sends one request and returns the replies, without acknowledgements; with `NLM_F_DUMP`, the
    /// whole dump. `action` describes the request in errors, after "the kernel refused to".
    ///
    /// # Errors
    /// [`Error::Refused`], with the kernel's message if it sent one, or [`Error::System`] if the
    /// socket fails.
    pub fn request(&mut self, action: &str, message: NetlinkMessage) -> Result<Vec<NetlinkReply>> {
        self.batch(action, vec![message])
    }

    /// Sends several requests in one datagram, waits for the last one's acknowledgement and returns
    /// all replies.
    ///
    /// rtnetlink processes the requests in order and continues after an error. nfnetlink applies
    /// those between `NFNL_MSG_BATCH_BEGIN` and `NFNL_MSG_BATCH_END` atomically.
    ///
    /// # Errors
    /// The first error, as in [`NetlinkSocket::request`].
    pub fn batch(
        &mut self,
        action: &str,
        messages: Vec<NetlinkMessage>,
    ) -> Result<Vec<NetlinkReply>> {
        let last = messages.len().saturating_sub(1);
        self.send_batch_and_await_ack(action, messages, last)
    }

    /// Sends `messages` in one datagram, waits for the acknowledgement of the one at `ack_index`,
    /// and returns all replies. nftables needs this, because it does not acknowledge the last
    /// message of a batch.
    pub(crate) fn send_batch_and_await_ack(
        &mut self,
        action: &str,
        messages: Vec<NetlinkMessage>,
        ack_index: usize,
    ) -> Result<Vec<NetlinkReply>> {
        let mut datagram = Vec::new();
        let first = self.sequence.wrapping_add(1);
        let mut awaited = first;
        for (index, message) in messages.into_iter().enumerate() {
            self.sequence = self.sequence.wrapping_add(1);
            let dump = message.flags() & DUMP == DUMP;
            if index == ack_index {
                awaited = self.sequence;
            }
            let acknowledge = if index == ack_index && !dump { ACK } else { 0 };
            datagram.extend_from_slice(&message.finish(REQUEST | acknowledge, self.sequence));
        }
        socket::send(self.socket.as_raw_fd(), &datagram, MsgFlags::empty())
            .map_err(Error::wrap_os_error(format!("send the request to {action}")))?;
        self.read_replies(action, first, awaited)
    }

    /// Stops the kernel from reporting `ENOBUFS` when the receive buffer overflows. This is for
    /// sockets that receive messages which they did not request.
    pub(crate) fn ignore_overruns(&self) -> Result<()> {
        enable_option(&self.socket, libc::NETLINK_NO_ENOBUFS)
            .map_err(Error::wrap_os_error("disable overflow errors on a netlink socket"))
    }

    /// Returns the unsolicited messages that are ready, without blocking.
    pub(crate) fn receive(&mut self, action: &str) -> Result<Vec<NetlinkReply>> {
        let mut buffer = vec![0; READ_BUFFER_BYTES + READ_BUFFER_BYTES];
        match socket::recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT) {
            Ok(length) => Ok(wire::parse_messages(&buffer[..length])),
            Err(nix::Error::EAGAIN | nix::Error::EINTR) => Ok(Vec::new()),
            Err(error) => Err(Error::wrap_os_error(action)(error)),
        }
    }

    /// Sends a message without requesting an acknowledgement; the kernel replies only on error.
    pub(crate) fn send_unacknowledged(
        &mut self,
        action: &str,
        message: NetlinkMessage,
    ) -> Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let datagram = message.finish(REQUEST, self.sequence);
        socket::send(self.socket.as_raw_fd(), &datagram, MsgFlags::empty())
            .map_err(Error::wrap_os_error(action))?;
        Ok(())
    }

    /// Reads replies until the request numbered `awaited_sequence` is acknowledged or its dump
    /// ends. Replies numbered below `first_sequence` belong to an earlier, failed request and are
    /// skipped.
    fn read_replies(
        &mut self,
        action: &str,
        first_sequence: u32,
        awaited_sequence: u32,
    ) -> Result<Vec<NetlinkReply>> {
        let mut replies = Vec::new();
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        loop {
            let length = match socket::recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty())
            {
                Err(nix::Error::EINTR) => continue,
                Err(nix::Error::EAGAIN) => {
                    return Err(Error::Late {
                        what: format!("the kernel's response to the request to {action}"),
                        limit_ms: REPLY_TIMEOUT.as_millis() as u64,
                    });
                }
                other => other.map_err(Error::wrap_os_error(format!(
                    "receive the kernel's response to the request to {action}"
                )))?,
            };
            for reply in wire::parse_messages(&buffer[..length]) {
                if reply.sequence.wrapping_sub(first_sequence)
                    > awaited_sequence.wrapping_sub(first_sequence)
                {
                    continue;
                }
                match reply.kind {
                    KIND_ERROR | KIND_DONE => {
                        check_error_code(action, &reply)?;
                        if reply.sequence == awaited_sequence {
                            return Ok(replies);
                        }
                    }
                    _ => replies.push(reply),
                }
            }
        }
    }
}

impl AsFd for NetlinkSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Returns the error in an acknowledgement or end of dump, if any. The body holds a negated errno
/// and, in an acknowledgement, the request's header.
fn check_error_code(action: &str, reply: &NetlinkReply) -> Result<()> {
    let code = reply.body.first_chunk::<4>().map_or(0, |code| i32::from_ne_bytes(*code));
    if code == 0 {
        return Ok(());
    }
    let fixed = if reply.kind == KIND_ERROR { 4 + HEADER_BYTES } else { 4 };
    let text = (reply.flags & ACK_HAS_ATTRIBUTES != 0)
        .then(|| reply.attributes(fixed).find(ATTRIBUTE_TEXT))
        .flatten()
        .map(|text| String::from_utf8_lossy(text).trim_end_matches('\0').to_string());
    Err(Error::Refused {
        what: action.to_string(),
        source: io::Error::from_raw_os_error(code.saturating_neg()),
        text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_links_of_this_machine() {
        let mut netlink = NetlinkSocket::open().unwrap();
        let links = netlink
            .request(
                "list links",
                NetlinkMessage::new(libc::RTM_GETLINK, DUMP).append_struct(&[0; 16]),
            )
            .unwrap();
        assert!(
            links.iter().any(|link| link.attributes(16).find(libc::IFLA_IFNAME) == Some(b"lo\0"))
        );
    }

    #[test]
    fn stays_usable_after_a_refused_request() {
        let mut netlink = NetlinkSocket::open().unwrap();
        let error = netlink.interface_index("no-such-link").unwrap_err();
        assert!(
            error.to_string().starts_with(
                "the kernel refused to find the network interface `no-such-link`: No such \
                     device"
            ),
            "{error}"
        );
        netlink.interface_index("lo").unwrap();
    }

    #[test]
    fn includes_the_extended_ack_message() {
        let body =
            [(-22i32).to_ne_bytes().as_slice(), &[0; HEADER_BYTES], &[12, 0, 1, 0], b"bad ego\0"]
                .concat();
        let reply = NetlinkReply { kind: KIND_ERROR, flags: ACK_HAS_ATTRIBUTES, sequence: 1, body };
        assert_eq!(
            check_error_code("add it", &reply).unwrap_err().to_string(),
            "the kernel refused to add it: Invalid argument (os error 22) (bad ego)"
        );
    }
}
