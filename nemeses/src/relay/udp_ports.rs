//! Tracks the UDP ports that endpoints have bound. The relay carries no datagrams and does not see
//! most senders, so each open port is a way around it.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::time::Instant;

use super::endpoint::SocketWatch;
use super::sockets;

/// After this many more unbound sockets, the closed ones are forgotten.
const SWEEP_INTERVAL: usize = 1_024;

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

/// A socket that its program has not bound. The kernel gives it a port when it first sends.
#[derive(Debug)]
struct UnboundSocket {
    endpoint: usize,
    /// Whether it is connected to localhost or to another host, and so receives from no peer.
    is_connected_elsewhere: bool,
}

#[derive(Debug, Default)]
pub(crate) struct UdpPortTable {
    bound: Vec<BoundUdpPort>,
    /// By their inodes.
    unbound: BTreeMap<u64, UnboundSocket>,
    n_unbound_after_sweep: usize,
}

impl UdpPortTable {
    pub(crate) fn add_unbound(&mut self, endpoint: usize, inode: u64) {
        if self.unbound.len() >= self.n_unbound_after_sweep + SWEEP_INTERVAL {
            let open = sockets::open_in_descendants();
            // The newest sockets may not have reached their programs yet.
            let newest = self.unbound.keys().nth_back(SWEEP_INTERVAL / 4).copied().unwrap_or(0);
            self.unbound.retain(|inode, _| *inode >= newest || open.contains(inode));
            self.n_unbound_after_sweep = self.unbound.len();
        }
        self.unbound.insert(inode, UnboundSocket { endpoint, is_connected_elsewhere: false });
    }

    pub(crate) fn record_destination(&mut self, inode: u64, is_connected_elsewhere: bool) {
        if let Some(socket) = self.unbound.get_mut(&inode) {
            socket.is_connected_elsewhere = is_connected_elsewhere;
        }
    }

    /// Returns a port that the kernel has given to an open socket of `endpoint`.
    fn find_automatic(&self, endpoint: usize) -> Option<u16> {
        let is_candidate =
            |it: &UnboundSocket| it.endpoint == endpoint && !it.is_connected_elsewhere;
        if !self.unbound.values().any(is_candidate) {
            return None;
        }
        let mut sockets = procfs::net::udp().unwrap_or_default();
        sockets.extend(procfs::net::udp6().unwrap_or_default());
        sockets.retain(|it| self.unbound.get(&it.inode).is_some_and(is_candidate));
        if sockets.is_empty() {
            return None;
        }
        // The supervisor may hold the last copy.
        let open = sockets::open_in_descendants();
        sockets.iter().find(|it| open.contains(&it.inode)).map(|it| it.local_address.port())
    }

    pub(crate) fn add(&mut self, added: BoundUdpPort) {
        self.unbound.remove(&added.inode);
        self.bound.retain(|it| it.watch.is_open() || (it.is_fixed && !it.is_same_port(&added)));
        self.bound.push(added);
    }

    /// Forgets the socket `inode` if it connects to its own `port` of localhost. It then receives
    /// from nobody else.
    pub(crate) fn remove_if_own(&mut self, inode: u64, port: u16) {
        self.bound.retain(|it| !(it.is_local && it.inode == inode && it.port == port));
    }

    /// Notes which ports are open. Call it when a fault begins.
    pub(super) fn record_open_ports(&mut self) {
        for port in self.bound.iter_mut().filter(|it| it.watch.is_open()) {
            port.last_seen_open = Instant::now();
        }
    }

    /// Names a port of `endpoint` that is open, or a fixed one that has been open `since` then.
    /// Runtimes such as Erlang's open and close a random port at every start.
    pub(super) fn find(&self, endpoint: usize, since: Instant) -> Option<String> {
        let mut own = self.bound.iter().filter(|it| it.endpoint == endpoint);
        match own.find(|it| (it.is_fixed && it.last_seen_open >= since) || it.watch.is_open()) {
            Some(port) => Some(port.to_string()),
            None => self.find_automatic(endpoint).map(|port| format!("UDP port {port}")),
        }
    }

    /// Returns the endpoints that hold `port` of localhost.
    pub(crate) fn holders_of_local(&self, port: u16) -> impl Iterator<Item = usize> {
        let same = self.bound.iter().filter(move |it| it.is_local && it.port == port);
        same.filter(|it| it.watch.is_open()).map(|it| it.endpoint)
    }
}
