//! Tracks the UDP ports that endpoints have bound. The relay carries no datagrams and does not see
//! most senders, so each open port is a way around it.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::time::Instant;

use super::endpoint::SocketWatch;

#[derive(Debug)]
pub(crate) struct BoundUdpPort {
    endpoint: usize,
    inode: u64,
    port: u16,
    /// Whether it is on the real localhost, which all endpoints and runs share.
    is_local: bool,
    /// Whether the program chose the number, so that others can know it in advance.
    is_fixed: bool,
    watch: SocketWatch,
    last_seen_open: Instant,
}

impl BoundUdpPort {
    /// Describes `socket`, which has just been bound for the address `requested`.
    pub(crate) fn new(
        endpoint: usize,
        socket: BorrowedFd<'_>,
        requested: SocketAddr,
        is_local: bool,
    ) -> io::Result<BoundUdpPort> {
        let actual = SocketAddr::try_from(rustix::net::getsockname(socket)?)?;
        Ok(BoundUdpPort {
            endpoint,
            inode: rustix::fs::fstat(socket)?.st_ino,
            port: actual.port(),
            is_local,
            is_fixed: requested.port() != 0,
            watch: SocketWatch::new(socket)?,
            last_seen_open: Instant::now(),
        })
    }

    fn is_same_port(&self, other: &BoundUdpPort) -> bool {
        self.endpoint == other.endpoint
            && self.port == other.port
            && self.is_local == other.is_local
    }
}

impl fmt::Display for BoundUdpPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = if self.is_local { " on localhost" } else { "" };
        write!(formatter, "UDP port {}{place}", self.port)
    }
}

#[derive(Debug, Default)]
pub(crate) struct UdpPortTable(Vec<BoundUdpPort>);

impl UdpPortTable {
    pub(crate) fn add(&mut self, added: BoundUdpPort) {
        self.0.retain(|it| it.watch.is_open() || (it.is_fixed && !it.is_same_port(&added)));
        self.0.push(added);
    }

    /// Forgets the socket `inode` if it connects to its own `port` of localhost. It then receives
    /// from nobody else.
    pub(crate) fn remove_if_own(&mut self, inode: u64, port: u16) {
        self.0.retain(|it| !(it.is_local && it.inode == inode && it.port == port));
    }

    /// Notes which ports are open. Call it when a fault begins.
    pub(super) fn record_open_ports(&mut self) {
        for port in self.0.iter_mut().filter(|it| it.watch.is_open()) {
            port.last_seen_open = Instant::now();
        }
    }

    /// Returns a port of `endpoint` that is open, or a fixed one that has been open `since` then.
    /// Runtimes such as Erlang's open and close a random port at every start.
    pub(super) fn find(&self, endpoint: usize, since: Instant) -> Option<&BoundUdpPort> {
        let mut own = self.0.iter().filter(|it| it.endpoint == endpoint);
        own.find(|it| (it.is_fixed && it.last_seen_open >= since) || it.watch.is_open())
    }

    /// Returns the endpoints that hold `port` of localhost.
    pub(crate) fn holders_of_local(&self, port: u16) -> impl Iterator<Item = usize> {
        let same = self.0.iter().filter(move |it| it.is_local && it.port == port);
        same.filter(|it| it.watch.is_open()).map(|it| it.endpoint)
    }
}
