//! Socket calls that the standard library lacks.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use nix::sys::socket::{setsockopt, sockopt::IpBindAddressNoPort};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};

use crate::process_table::with_descendants;

pub(super) fn new_tcp_socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(net::socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?)
}

/// Returns the address of a socket that is bound to an IPv4 address.
pub(crate) fn bound_address(socket: BorrowedFd<'_>) -> Option<SocketAddrV4> {
    let address = SocketAddr::try_from(net::getsockname(socket).ok()?).ok()?;
    match address.ip().to_canonical() {
        IpAddr::V4(ip) if !ip.is_unspecified() => Some(SocketAddrV4::new(ip, address.port())),
        _ => None,
    }
}

/// Returns `address` in the form that `socket` takes. An IPv6 socket is opened to IPv4 for that.
fn in_family_of(socket: BorrowedFd<'_>, address: SocketAddrV4) -> io::Result<SocketAddr> {
    if net::getsockname(socket)?.address_family() == AddressFamily::INET {
        return Ok(address.into());
    }
    // This fails only for a bound socket, which has been here before.
    let _ = sockopt::set_ipv6_v6only(socket, false);
    Ok((address.ip().to_ipv6_mapped(), address.port()).into())
}

pub(crate) fn bind(socket: BorrowedFd<'_>, address: SocketAddrV4) -> io::Result<()> {
    Ok(net::bind(socket, &in_family_of(socket, address)?)?)
}

/// Begins a connection without waiting for it. `source` applies unless the socket is bound.
pub(super) fn begin_connection(
    socket: BorrowedFd<'_>,
    source: Ipv4Addr,
    destination: SocketAddrV4,
) -> io::Result<()> {
    if bound_address(socket).is_none() {
        // Otherwise each connection takes a port for itself, until its `TIME_WAIT` ends.
        let _ = setsockopt(&socket, IpBindAddressNoPort, &true);
        bind(socket, SocketAddrV4::new(source, 0))?;
    }
    let destination = in_family_of(socket, destination)?;
    let flags = fcntl_getfl(socket)?;
    fcntl_setfl(socket, flags | OFlags::NONBLOCK)?;
    let result = net::connect(socket, &destination);
    fcntl_setfl(socket, flags)?;
    match result {
        Ok(()) | Err(Errno::INPROGRESS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the inodes of the sockets that the descendants of this process have open.
pub(crate) fn open_in_descendants() -> BTreeSet<u64> {
    let mut processes = with_descendants(&[std::process::id()]);
    processes.remove(&std::process::id());
    let mut open = BTreeSet::new();
    for pid in processes {
        for descriptor in fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            let target = fs::read_link(descriptor.path()).unwrap_or_default();
            let inode = target.to_str().and_then(|it| it.strip_prefix("socket:["));
            open.extend(inode.and_then(|it| it.trim_end_matches(']').parse::<u64>().ok()));
        }
    }
    open
}

/// Returns whether an interface of this machine has `address`.
pub(super) fn is_host_address(address: IpAddr) -> bool {
    !address.is_multicast() && UdpSocket::bind((address, 0)).is_ok()
}

/// Returns whether a listener at `address` is forbidden, or conflicts with another.
pub(super) fn is_unavailable(address: SocketAddrV4) -> bool {
    let bind = |socket: OwnedFd| {
        sockopt::set_socket_reuseaddr(&socket, true)?;
        Ok(net::bind(&socket, &address)?)
    };
    new_tcp_socket().and_then(bind).is_err()
}

/// Makes the kernel drop all packets for `socket`, or ends that. A listener then ignores SYNs, as if
/// they were lost. It demands the highest TTL (RFC 5082), because a socket filter can need a
/// capability. Without this option, connections succeed, and only their bytes are held back.
#[allow(unsafe_code, reason = "no safe wrapper exists for IP_MINTTL")]
pub(super) fn set_dropping(socket: BorrowedFd<'_>, is_dropping: bool) {
    let ttl: libc::c_int = if is_dropping { 255 } else { 0 };
    let length = size_of_val(&ttl) as libc::socklen_t;
    // SAFETY: the kernel only reads `ttl`, which outlives the call.
    unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_IP,
            libc::IP_MINTTL,
            (&raw const ttl).cast(),
            length,
        )
    };
}
