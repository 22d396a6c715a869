//! Gives an endpoint ports and a localhost of its own, by binding its sockets to its addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use rustix::event::epoll;
use rustix::io::Errno;
use rustix::net::{SocketType, sockopt};

use super::addresses::EndpointAddresses;
use super::sockets;

/// The relay's own ports begin above the ephemeral range, in which stores often have fixed ones.
const FIRST_SPARE_PORT: u16 = 61_100;

/// A TCP listener of an endpoint.
#[derive(Debug, Clone, Copy)]
pub struct RelayListener {
    /// The address that the program asked for.
    pub requested: SocketAddr,
    /// The number by which `/proc/PID/fd` names the socket.
    pub inode: u64,
    actual: SocketAddrV4,
}

/// Tells whether a socket is open, without keeping it open: an epoll instance forgets a file when
/// its last descriptor is closed (epoll(7)), and `/proc` lists what it knows.
#[derive(Debug)]
pub(super) struct SocketWatch(OwnedFd);

impl SocketWatch {
    pub(super) fn new(socket: BorrowedFd<'_>) -> io::Result<SocketWatch> {
        let watch = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        epoll::add(&watch, socket, epoll::EventData::new_u64(0), epoll::EventFlags::empty())?;
        Ok(SocketWatch(watch))
    }

    pub(super) fn is_open(&self) -> bool {
        let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", self.0.as_raw_fd()));
        info.map_or(true, |text| text.contains("tfd:"))
    }
}

#[derive(Debug)]
pub(crate) struct RelayEndpoint {
    pub(crate) id: String,
    pub(crate) addresses: EndpointAddresses,
    listeners: Vec<(RelayListener, SocketWatch)>,
    /// The substitutes for ports that the host uses, or reserves for root.
    moved_ports: BTreeMap<u16, u16>,
    last_spare_port: u16,
}

impl RelayEndpoint {
    pub(super) fn new(id: &str, addresses: EndpointAddresses) -> RelayEndpoint {
        RelayEndpoint {
            id: id.to_owned(),
            addresses,
            listeners: Vec::new(),
            moved_ports: BTreeMap::new(),
            last_spare_port: u16::MAX,
        }
    }

    /// Binds `socket` to the address that stands for `requested`.
    pub(crate) fn bind(&mut self, socket: BorrowedFd<'_>, requested: SocketAddr) -> io::Result<()> {
        let ip = self.substitute_address(socket, requested.ip().to_canonical())?;
        let mut port = requested.port();
        if port != 0 && sockopt::socket_type(socket)? == SocketType::STREAM {
            port = self.substitute_port(port)?;
        }
        sockets::bind(socket, SocketAddrV4::new(ip, port))
    }

    fn substitute_address(&self, socket: BorrowedFd<'_>, ip: IpAddr) -> io::Result<Ipv4Addr> {
        let own = self.addresses;
        if ip.is_ipv6() && (!ip.is_unspecified() || sockopt::ipv6_v6only(socket)?) {
            return Ok(own.ipv6);
        }
        if ip.is_unspecified() || ip == own.public {
            return Ok(own.public);
        }
        // Some stores find out which peer they are by binding to the address of each.
        let is_peer = matches!(ip, IpAddr::V4(ip) if ip.octets()[..3] == own.public.octets()[..3]);
        if is_peer || !sockets::is_host_address(ip) {
            return Err(Errno::ADDRNOTAVAIL.into());
        }
        Ok(if ip.is_loopback() { own.local } else { own.public })
    }

    fn substitute_port(&mut self, port: u16) -> io::Result<u16> {
        if let Some(moved) = self.moved_ports.get(&port) {
            return Ok(*moved);
        }
        if !sockets::is_unavailable(SocketAddrV4::new(self.addresses.unused, port)) {
            return Ok(port);
        }
        let unused = self.addresses.unused;
        let moved = self.bind_spare_port(unused)?.1.port();
        self.moved_ports.insert(port, moved);
        Ok(moved)
    }

    /// Returns a socket that is bound to one of the relay's own ports, and its address.
    pub(super) fn bind_spare_port(&mut self, ip: Ipv4Addr) -> io::Result<(OwnedFd, SocketAddrV4)> {
        let socket = sockets::new_tcp_socket()?;
        for _ in FIRST_SPARE_PORT..=u16::MAX {
            self.last_spare_port = self.last_spare_port.checked_add(1).unwrap_or(FIRST_SPARE_PORT);
            let address = SocketAddrV4::new(ip, self.last_spare_port);
            let is_reserved = self.moved_ports.values().any(|port| *port == address.port());
            if !is_reserved && rustix::net::bind(&socket, &address).is_ok() {
                return Ok((socket, address));
            }
        }
        Err(Errno::ADDRNOTAVAIL.into())
    }

    /// Makes `socket` listen, after [`RelayEndpoint::bind`] with the same `requested` address.
    pub(crate) fn listen(
        &mut self,
        socket: BorrowedFd<'_>,
        mut requested: SocketAddr,
        backlog: i32,
    ) -> io::Result<()> {
        rustix::net::listen(socket, backlog)?;
        let actual = sockets::bound_address(socket).ok_or(Errno::INVAL)?;
        if requested.port() == 0 {
            requested.set_port(actual.port());
        }
        requested.set_ip(requested.ip().to_canonical());
        let listener =
            RelayListener { requested, actual, inode: rustix::fs::fstat(socket)?.st_ino };
        self.listeners.retain(|(_, watch)| watch.is_open());
        self.listeners.push((listener, SocketWatch::new(socket)?));
        Ok(())
    }

    pub(super) fn listeners(&self) -> Vec<RelayListener> {
        self.listeners.iter().filter(|(_, watch)| watch.is_open()).map(|it| it.0).collect()
    }

    /// Returns the real address of the listener that other endpoints reach at `port`.
    pub(super) fn public_listener(&self, port: u16) -> Option<SocketAddrV4> {
        self.find_listener(port, |it| *it.actual.ip() == self.addresses.public)
    }

    /// Returns the real address of the listener that this endpoint reaches at a loopback address.
    pub(super) fn local_listener(&self, ip: IpAddr, port: u16) -> Option<SocketAddrV4> {
        let is_ipv6 = ip.is_ipv6() || ip == self.addresses.ipv6;
        let substitute = if is_ipv6 { self.addresses.ipv6 } else { self.addresses.local };
        self.find_listener(port, |it| {
            let is_wildcard =
                it.requested.ip().is_unspecified() && *it.actual.ip() == self.addresses.public;
            *it.actual.ip() == substitute || (is_wildcard && (!is_ipv6 || it.requested.is_ipv6()))
        })
    }

    fn find_listener(
        &self,
        port: u16,
        is_reached: impl Fn(&RelayListener) -> bool,
    ) -> Option<SocketAddrV4> {
        let found = self.listeners.iter().find(|(listener, watch)| {
            let has_port = listener.requested.port() == port || listener.actual.port() == port;
            has_port && is_reached(listener) && watch.is_open()
        });
        found.map(|(listener, _)| listener.actual)
    }
}
