//! A network that needs no namespaces: each endpoint has a loopback address, and one thread relays
//! the TCP connections between them. `nemeses/docs/network.md` describes how it differs from a real
//! network.
//!
//! - `addresses`: the block of loopback addresses that one run owns
//! - `endpoint`: where an endpoint's sockets are bound, and which of them listen
//! - `engine`: the routes, and the thread that serves them
//! - `connection`: the bytes of one connection, which a cut or a delay holds back
//! - `bypass`, `udp_ports`: the channels between endpoints that the relay does not carry
//! - `claims`, `host_files`: the files and ports that a run shares with others

mod addresses;
mod bypass;
mod claims;
mod connection;
mod endpoint;
mod engine;
mod host_files;
pub(crate) mod sockets;
#[cfg(test)]
mod tests;
mod udp_ports;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

pub(crate) use self::bypass::SideChannel;
use self::endpoint::RelayListener;
use self::engine::RelayEngine;
pub use self::engine::RelayObservations;
pub(crate) use self::host_files::HostFileUse;
pub(crate) use self::udp_ports::BoundUdpPort;
use crate::gates::LinkGates;
use crate::link_control::{BackEnd, LinkChangeSummary, ShapingMechanism};
use crate::link_quality::{DirectedLink, LinkQuality};
use crate::network::{Network, summarize_change};
use crate::{Error, Result};

/// The address of a run's name server. Under the relay none listens there, as all names are in a file.
pub const NAME_SERVER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), 53);

/// The settings of a [`LoopbackRelay`].
#[derive(Debug, Clone, Default)]
pub struct RelayConfig {
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// The names of the other endpoints, such as the clients.
    pub others: Vec<String>,
    /// Whether the connections of the other endpoints are relayed too. Faults on their links need that.
    pub relays_others: bool,
    /// Whether the endpoints' programs are intercepted, so that the relay knows all their sockets.
    pub is_intercepting: bool,
    /// The ports of each node that the others reach at their own loopback address.
    pub localhost_ports: std::collections::BTreeMap<String, Vec<u16>>,
    /// The seed of the jitter.
    pub seed: u64,
}

/// A handle to a running relay. Its thread ends soon after the last handle is dropped.
#[derive(Debug, Clone)]
pub struct LoopbackRelay(Arc<Mutex<RelayEngine>>);

impl LoopbackRelay {
    /// Claims a block of addresses, and starts the thread.
    ///
    /// # Errors
    /// If loopback is down, or there are too many endpoints.
    pub fn start(config: RelayConfig) -> Result<LoopbackRelay> {
        RelayEngine::start(config)
            .map(LoopbackRelay)
            .map_err(Error::wrap_os_error("start the relay"))
    }

    pub(crate) fn engine(&self) -> MutexGuard<'_, RelayEngine> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a relay can impose `quality`. It sees streams, and so cannot act on packets.
    #[must_use]
    pub fn supports(quality: &LinkQuality) -> bool {
        !quality.acts_on_single_packets() && quality.flap.is_none() && quality.stall.is_none()
    }

    /// Returns whether the endpoints' programs are intercepted.
    #[must_use]
    pub fn is_intercepting(&self) -> bool {
        self.engine().config.is_intercepting
    }

    /// Returns the address of each endpoint.
    #[must_use]
    pub fn addresses(&self) -> BTreeMap<String, Ipv4Addr> {
        self.engine().endpoints.iter().map(|it| (it.id.clone(), it.addresses.public)).collect()
    }

    /// Returns the address that a program of the endpoint `from` must use for `destination`, if it
    /// is not intercepted.
    ///
    /// # Errors
    /// If the route cannot be opened.
    pub fn route(&self, from: &str, destination: SocketAddr) -> io::Result<SocketAddr> {
        let mut engine = self.engine();
        let from = engine.index_of(from)?;
        engine.permanent_route(from, destination)
    }

    /// Begins a connection of the endpoint `from`. The socket is non-blocking.
    ///
    /// # Errors
    /// If the connection fails at once.
    pub fn connect(&self, from: &str, destination: SocketAddr) -> io::Result<TcpStream> {
        let socket = sockets::new_tcp_socket()?;
        let mut engine = self.engine();
        let from = engine.index_of(from)?;
        engine.connect(from, socket.as_fd(), destination)?;
        Ok(socket.into())
    }

    /// Opens a non-blocking listener of `endpoint`.
    ///
    /// # Errors
    /// If the endpoint does not have that address, or uses it already.
    pub fn listen(&self, endpoint: &str, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = sockets::new_tcp_socket()?;
        rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
        let mut engine = self.engine();
        let index = engine.index_of(endpoint)?;
        engine.endpoints[index].bind(socket.as_fd(), address)?;
        engine.endpoints[index].listen(socket.as_fd(), address, libc::SOMAXCONN)?;
        Ok(socket.into())
    }

    /// Returns the open TCP listeners of an intercepted endpoint.
    #[must_use]
    pub fn listeners(&self, endpoint: &str) -> Vec<RelayListener> {
        let engine = self.engine();
        engine.index_of(endpoint).map(|it| engine.endpoints[it].listeners()).unwrap_or_default()
    }

    /// Says how traffic over `link` can have avoided the relay since its fault began, if it can.
    #[must_use]
    pub fn describe_bypass(&self, link: &DirectedLink) -> Option<String> {
        self.engine().describe_bypass_of_fault(link)
    }

    /// Returns whether a node has tried to reach another, or may have done so unseen.
    #[must_use]
    pub fn may_have_peer_contact(&self) -> bool {
        let engine = self.engine();
        let n_nodes = engine.config.nodes.len();
        let mut pairs = (0..n_nodes).flat_map(|one| (0..one).map(move |other| (one, other)));
        engine.observations.has_peer_contact
            || pairs
                .any(|(one, other)| engine.describe_bypass(one, other, engine.started).is_some())
    }

    /// Names a file or port that another run on this machine has used during this one.
    #[must_use]
    pub fn find_overlap(&self) -> Option<String> {
        self.engine().claims.find_overlap().map(|resource| resource.to_string())
    }

    /// Returns what the relay has seen so far.
    #[must_use]
    pub fn observations(&self) -> RelayObservations {
        self.engine().observations.clone()
    }

    /// Returns the sending and the receiving socket of a connection to `port` over `link`. It is
    /// established whatever the link's quality, so that it can probe a cut in one direction.
    pub(crate) fn open_probe(&self, link: &DirectedLink, port: u16) -> io::Result<[TcpStream; 2]> {
        self.engine().open_probe(link, port)
    }
}

impl Network for LoopbackRelay {
    fn name(&self) -> &'static str {
        BackEnd::Relay.name()
    }

    fn back_end(&self) -> BackEnd {
        BackEnd::Relay
    }

    fn shaping(&self) -> Option<ShapingMechanism> {
        None
    }

    fn refuses(&self, _pair: &DirectedLink, quality: &LinkQuality) -> Option<String> {
        (!LoopbackRelay::supports(quality)).then(|| "a relay sees streams, not packets".to_owned())
    }

    fn apply(&self, links: &BTreeMap<DirectedLink, LinkQuality>) -> Result<LinkChangeSummary> {
        let began = Instant::now();
        self.engine().apply(links).map_err(Error::wrap_os_error("change the relay's links"))?;
        Ok(summarize_change(BackEnd::Relay, links, began.elapsed()))
    }

    fn dropped(&self) -> Result<Option<BTreeMap<DirectedLink, u64>>> {
        Ok(None)
    }

    fn forgets(&self) -> bool {
        false
    }

    fn gates(&self) -> Option<LinkGates> {
        Some(self.engine().gates.clone())
    }
}
