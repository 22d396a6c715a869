//! Opens a route for each pair of endpoints and each port in use, and serves all connections.
//!
//! A route is a listener at the address of its destination, on a port of its own. The relay connects
//! on from the address of the source, so both programs see the right peer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::io::Errno;

use super::addresses::{ENDPOINTS_MAX, LoopbackBlock};
use super::bypass::SideChannelTable;
use super::claims::HostClaims;
use super::connection::{RelayLink, RelayedConnection, reset_on_close};
use super::endpoint::RelayEndpoint;
use super::host_files::HostFileTable;
use super::udp_ports::UdpPortTable;
use super::{LoopbackRelay, RelayConfig, sockets};
use crate::gates::LinkGates;
use crate::group_guard::GuardedGroups;
use crate::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use crate::switch::link_model::LinkModel;

/// How soon an idle thread notices that the relay was dropped.
const IDLE_WAIT: Duration = Duration::from_secs(1);

/// A route to a closed listener is removed once it has been unused for this long.
const ROUTE_IDLE_TIME: Duration = Duration::from_secs(10);

const READ_BYTES: usize = 1 << 16;

/// The token of the event that follows a change of the links or the gates.
const WAKEUP_TOKEN: u64 = 0;

/// The events that a relay has seen so far.
#[derive(Debug, Clone, Default)]
pub struct RelayObservations {
    /// Whether a node has tried to reach another.
    pub has_peer_contact: bool,
    /// Whether bytes were relayed from one node to another.
    pub has_peer_traffic: bool,
    /// Names a socket that two endpoints bound. In the sandbox, each has its own.
    pub shared_socket: Option<String>,
    /// How often bytes were relayed to the clients.
    pub client_responses: u64,
    /// How many connections and name lookups of the clients were refused.
    pub client_refusals: u64,
    /// For each node, the first file outside its directory that it opened for writing.
    pub outside_writes: BTreeMap<String, PathBuf>,
    /// For each endpoint, the first file in which it found data of another endpoint or run.
    pub foreign_files: BTreeMap<String, PathBuf>,
    /// Why the relay cannot stand in for a network, so that the store may fail through no fault of
    /// its own.
    pub failure: Option<String>,
}

/// The source, the destination and the port of a connection. Endpoints are indices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RouteKey {
    from: usize,
    to: usize,
    port: u16,
}

#[derive(Debug)]
struct RelayRoute {
    key: RouteKey,
    listener: TcpListener,
    address: SocketAddrV4,
    /// `None` if a program knows the address itself, so that the route must stay.
    last_used: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct RelayEngine {
    pub(super) config: RelayConfig,
    /// The nodes come first.
    pub(crate) endpoints: Vec<RelayEndpoint>,
    pub(crate) side_channels: SideChannelTable,
    pub(crate) udp_ports: UdpPortTable,
    pub(crate) host_files: HostFileTable,
    /// The paths that a sandbox would show to any endpoint so far.
    pub(crate) exposed: BTreeSet<PathBuf>,
    pub(crate) claims: HostClaims,
    pub(crate) groups: GuardedGroups,
    pub(crate) observations: RelayObservations,
    /// One row for each sender.
    links: Vec<RelayLink>,
    pub(super) gates: LinkGates,
    routes: BTreeMap<u64, RelayRoute>,
    connections: BTreeMap<u64, RelayedConnection>,
    /// The connections that need attention even without an event: a time, and a token.
    timers: BTreeSet<(u64, u64)>,
    /// Tokens are even. The second socket of a connection has the odd number after its token.
    last_token: u64,
    epoll: OwnedFd,
    wakeup: OwnedFd,
    pub(super) started: Instant,
    /// It is bound but never listens, so the kernel refuses connections to it.
    closed_port: OwnedFd,
    _block: LoopbackBlock,
}

impl RelayEngine {
    pub(super) fn start(config: RelayConfig) -> io::Result<Arc<Mutex<RelayEngine>>> {
        let block = LoopbackBlock::claim()?;
        let ids = config.nodes.iter().chain(&config.others).enumerate();
        let endpoints = Vec::from_iter(
            ids.map(|(index, id)| RelayEndpoint::new(id, block.addresses_of(index))),
        );
        if endpoints.len() > ENDPOINTS_MAX {
            return Err(io::Error::other(format!("it serves at most {ENDPOINTS_MAX} endpoints")));
        }
        let closed_port = sockets::new_tcp_socket()?;
        let nowhere = block.addresses_of(ENDPOINTS_MAX).unused;
        sockets::bind(closed_port.as_fd(), SocketAddrV4::new(nowhere, 0))?;
        // The jitter must not depend on the block.
        let link = |index: usize| RelayLink {
            ends: (index / endpoints.len(), index % endpoints.len()),
            quality: LinkQuality::default(),
            model: LinkModel::new(config.seed, Ipv4Addr::UNSPECIFIED, (index as u32).into()),
            degraded_at: Instant::now(),
        };
        let wakeup = eventfd(0, EventfdFlags::CLOEXEC)?;
        let gate_wakeup = wakeup.try_clone()?;
        let engine = RelayEngine {
            links: (0..endpoints.len().pow(2)).map(link).collect(),
            // The write fails only if the counter is full, which also wakes the thread.
            gates: LinkGates::new(move || _ = rustix::io::write(&gate_wakeup, &1u64.to_ne_bytes())),
            config,
            endpoints,
            side_channels: SideChannelTable::default(),
            udp_ports: UdpPortTable::default(),
            host_files: HostFileTable::default(),
            exposed: BTreeSet::new(),
            claims: HostClaims::default(),
            groups: GuardedGroups::default(),
            closed_port,
            observations: RelayObservations::default(),
            routes: BTreeMap::new(),
            connections: BTreeMap::new(),
            timers: BTreeSet::new(),
            last_token: 0,
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            wakeup,
            started: Instant::now(),
            _block: block,
        };
        engine.watch(engine.wakeup.as_fd(), WAKEUP_TOKEN)?;
        let epoll = engine.epoll.try_clone()?;
        let engine = Arc::new(Mutex::new(engine));
        let shared = Arc::downgrade(&engine);
        std::thread::Builder::new().name("relay".into()).spawn(move || serve(&shared, &epoll))?;
        Ok(engine)
    }

    pub(crate) fn index_of(&self, id: &str) -> io::Result<usize> {
        let index = self.endpoints.iter().position(|it| it.id == id);
        index.ok_or_else(|| io::Error::other(format!("unknown network endpoint `{id}`")))
    }

    pub(crate) fn owner_of(&self, ip: IpAddr) -> Option<usize> {
        self.endpoints.iter().position(|it| it.addresses.public == ip)
    }

    pub(crate) fn is_node(&self, endpoint: usize) -> bool {
        endpoint < self.config.nodes.len()
    }

    pub(crate) fn are_peers(&self, from: usize, to: usize) -> bool {
        from != to && self.is_node(from) && self.is_node(to)
    }

    fn is_relayed(&self, from: usize, to: usize) -> bool {
        self.are_peers(from, to) || (from != to && self.config.relays_others)
    }

    /// Records the first reason why the run cannot go on. `problem` follows the endpoint's name.
    pub(crate) fn record_failure(&mut self, endpoint: usize, problem: &str) {
        let id = &self.endpoints[endpoint].id;
        self.observations.failure.get_or_insert_with(|| format!("{id} {problem}"));
    }

    /// Returns the indices of the link of `key`, and of the link back.
    fn links_of(&self, RouteKey { from, to, .. }: RouteKey) -> [usize; 2] {
        [from * self.endpoints.len() + to, to * self.endpoints.len() + from]
    }

    fn key_of(&self, link: &DirectedLink, port: u16) -> io::Result<RouteKey> {
        Ok(RouteKey { from: self.index_of(&link.from)?, to: self.index_of(&link.to)?, port })
    }

    /// A handshake needs both directions.
    fn is_blocked(&self, key: RouteKey) -> bool {
        self.links_of(key).iter().any(|link| self.links[*link].is_cut(key.port))
    }

    /// Returns the real address of the listener of `key`, unless the connection is to be refused.
    fn destination_of(&self, key: RouteKey) -> Option<SocketAddrV4> {
        if self.links_of(key).iter().any(|link| self.links[*link].quality.refuse) {
            return None;
        }
        let endpoint = &self.endpoints[key.to];
        if self.shares_port(key.to, key.port)
            && let Some(local) = endpoint.local_listener(Ipv4Addr::LOCALHOST.into(), key.port)
        {
            return Some(local);
        }
        if self.config.is_intercepting {
            return endpoint.public_listener(key.port);
        }
        Some(SocketAddrV4::new(endpoint.addresses.public, key.port))
    }

    /// Begins to connect `socket`, which belongs to the endpoint `from`.
    pub(crate) fn connect(
        &mut self,
        from: usize,
        socket: BorrowedFd<'_>,
        destination: SocketAddr,
    ) -> io::Result<()> {
        let ip = destination.ip().to_canonical();
        let port = destination.port();
        let mut owner = self.owner_of(ip);
        if owner.is_none()
            && (ip.is_loopback() || ip.is_unspecified())
            && !self.shares_port(from, port)
        {
            owner = (0..self.endpoints.len()).find(|other| self.shares_port(*other, port));
        }
        let (source, address) = match owner {
            Some(to) => {
                let address = self.first_hop(RouteKey { from, to, port })?;
                (self.endpoints[from].addresses.public, address)
            }
            None if ip.is_loopback() || ip.is_unspecified() => {
                (Ipv4Addr::LOCALHOST, self.endpoints[from].local_listener(ip, port))
            }
            None => return Err(self.refuse_outside_address(from, ip)),
        };
        let Some(address) = address else {
            return Err(self.refuse(from));
        };
        sockets::begin_connection(socket, source, address)
    }

    /// Refuses a connection or a name lookup of the endpoint `from`.
    pub(crate) fn refuse(&mut self, from: usize) -> io::Error {
        self.observations.client_refusals += u64::from(self.endpoints[from].id == CLIENTS);
        Errno::CONNREFUSED.into()
    }

    /// Begins a connection of `socket` that the kernel refuses.
    pub(crate) fn connect_to_closed_port(&self, socket: BorrowedFd<'_>) -> io::Result<()> {
        let closed = sockets::bound_address(self.closed_port.as_fd()).ok_or(Errno::INVAL)?;
        sockets::begin_connection(socket, Ipv4Addr::LOCALHOST, closed)
    }

    /// Says how traffic between two endpoints can have avoided the relay `since` then.
    pub(super) fn describe_bypass(
        &self,
        one: usize,
        other: usize,
        since: Instant,
    ) -> Option<String> {
        let name = |endpoint: usize| &self.endpoints[endpoint].id;
        for (sender, owner) in [(one, other), (other, one)] {
            if let Some(port) = self.udp_ports.find(owner, since) {
                return Some(format!("{} can reach {port} of {}", name(sender), name(owner)));
            }
        }
        self.side_channels.describe(name(one), name(other))
    }

    /// Says how traffic can have avoided the current fault on `link`.
    pub(super) fn describe_bypass_of_fault(&self, link: &DirectedLink) -> Option<String> {
        let key = self.key_of(link, 0).ok()?;
        self.describe_bypass(key.from, key.to, self.links[self.links_of(key)[0]].degraded_at)
    }

    fn shares_port(&self, endpoint: usize, port: u16) -> bool {
        self.config
            .localhost_ports
            .get(&self.endpoints[endpoint].id)
            .is_some_and(|it| it.contains(&port))
    }

    /// As in the sandbox, no other host can be reached. An address that would have led to a peer
    /// there ends the run.
    pub(crate) fn refuse_outside_address(&mut self, from: usize, ip: IpAddr) -> io::Error {
        let is_of_sandbox = matches!(ip, IpAddr::V4(ip) if ip.octets().starts_with(&[10, 77]));
        if is_of_sandbox || sockets::is_host_address(ip) {
            let problem = format!(
                "tried to reach {ip}, which is no node's address without the sandbox; take \
                 addresses from `$IP` and `$PEERS`, or use names such as `n1`"
            );
            self.record_failure(from, &problem);
        }
        Errno::NETUNREACH.into()
    }

    /// Returns the route or the listener to connect to, or `None` if the connection is refused.
    fn first_hop(&mut self, key: RouteKey) -> io::Result<Option<SocketAddrV4>> {
        self.observations.has_peer_contact |= self.are_peers(key.from, key.to);
        if !self.is_relayed(key.from, key.to) {
            return Ok(self.destination_of(key));
        }
        if !self.is_blocked(key) && self.destination_of(key).is_none() {
            return Ok(None);
        }
        Ok(Some(self.open_route(key)?.address))
    }

    pub(super) fn permanent_route(
        &mut self,
        from: usize,
        destination: SocketAddr,
    ) -> io::Result<SocketAddr> {
        let Some(to) = self.owner_of(destination.ip()).filter(|to| *to != from) else {
            return Ok(destination);
        };
        let route = self.open_route(RouteKey { from, to, port: destination.port() })?;
        route.last_used = None;
        Ok(route.address.into())
    }

    fn open_route(&mut self, key: RouteKey) -> io::Result<&mut RelayRoute> {
        if self.routes.values().all(|route| route.key != key) {
            self.remove_idle_routes();
            let endpoint = &mut self.endpoints[key.to];
            let (socket, address) = endpoint.bind_spare_port(endpoint.addresses.public)?;
            sockets::set_dropping(socket.as_fd(), self.is_blocked(key));
            rustix::net::listen(&socket, libc::SOMAXCONN)?;
            self.last_token += 2;
            self.watch(socket.as_fd(), self.last_token)?;
            let last_used = Some(Instant::now());
            let route = RelayRoute { key, listener: socket.into(), address, last_used };
            self.routes.insert(self.last_token, route);
        }
        let route = self.routes.values_mut().find(|it| it.key == key).expect("the route was added");
        route.last_used = route.last_used.and(Some(Instant::now()));
        Ok(route)
    }

    fn remove_idle_routes(&mut self) {
        let mut routes = std::mem::take(&mut self.routes);
        routes.retain(|_, RelayRoute { key, last_used, .. }| {
            last_used.is_none_or(|time| time.elapsed() < ROUTE_IDLE_TIME)
                || self.is_blocked(*key)
                || self.endpoints[key.to].public_listener(key.port).is_some()
        });
        self.routes = routes;
    }

    pub(super) fn open_probe(
        &mut self,
        link: &DirectedLink,
        port: u16,
    ) -> io::Result<[TcpStream; 2]> {
        let key = self.key_of(link, port)?;
        let listener = TcpListener::bind((self.endpoints[key.to].addresses.unused, 0))?;
        let sender = TcpStream::connect(listener.local_addr()?)?;
        let near = listener.accept()?.0;
        let receiver = TcpStream::connect(listener.local_addr()?)?;
        let far = listener.accept()?.0;
        self.add_connection([near, far], key)?;
        sender.set_nodelay(true)?;
        receiver.set_nonblocking(true)?;
        Ok([sender, receiver])
    }

    pub(super) fn apply(&mut self, links: &BTreeMap<DirectedLink, LinkQuality>) -> io::Result<()> {
        let mut qualities = vec![LinkQuality::default(); self.links.len()];
        for (link, quality) in links.iter().filter(|(_, quality)| !quality.is_healthy()) {
            let key = self.key_of(link, 0)?;
            if !self.is_relayed(key.from, key.to) || !LoopbackRelay::supports(quality) {
                return Err(io::Error::other(format!("link {link} does not support this fault")));
            }
            qualities[self.links_of(key)[0]] = quality.clone();
        }
        let now_ns = elapsed_ns(self.started);
        for (index, (link, quality)) in self.links.iter_mut().zip(qualities).enumerate() {
            if quality.resets > link.quality.resets || quality.refuse {
                let affected = self.connections.values_mut().filter(|it| it.uses_link(index));
                affected.for_each(RelayedConnection::reset);
            }
            link.model.change_quality(&link.quality, &quality, now_ns);
            if link.quality.is_healthy() {
                link.degraded_at = Instant::now();
            }
            link.quality = quality;
        }
        self.udp_ports.record_open_ports();
        for route in self.routes.values() {
            sockets::set_dropping(route.listener.as_fd(), self.is_blocked(route.key));
        }
        self.connections.retain(|_, connection| !connection.is_finished());
        for (token, connection) in &mut self.connections {
            connection.reschedule(&self.links, now_ns);
            self.timers.insert((0, *token));
        }
        rustix::io::write(&self.wakeup, &1u64.to_ne_bytes())?;
        Ok(())
    }

    fn watch(&self, socket: BorrowedFd<'_>, token: u64) -> io::Result<()> {
        let flags = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        Ok(epoll::add(&self.epoll, socket, EventData::new_u64(token), flags)?)
    }

    fn add_connection(
        &mut self,
        ends: [TcpStream; 2],
        key: RouteKey,
    ) -> io::Result<&mut RelayedConnection> {
        self.last_token += 2;
        for (token, socket) in (self.last_token..).zip(&ends) {
            socket.set_nonblocking(true)?;
            socket.set_nodelay(true)?;
            self.watch(socket.as_fd(), token)?;
        }
        let connection = RelayedConnection::new(ends, self.links_of(key), key.port);
        Ok(self.connections.entry(self.last_token).or_insert(connection))
    }

    fn accept_all(&mut self, token: u64) -> io::Result<()> {
        while let Some(&RelayRoute { key, ref listener, .. }) = self.routes.get(&token) {
            match listener.accept() {
                Ok((near, _)) => self.connect_onward(near, key)?,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn connect_onward(&mut self, near: TcpStream, key: RouteKey) -> io::Result<()> {
        // The socket may have inherited the setting of a cut that had just begun.
        sockets::set_dropping(near.as_fd(), false);
        let far = sockets::new_tcp_socket()?;
        let source = self.endpoints[key.from].addresses.public;
        let begun = match self.destination_of(key) {
            Some(destination) => sockets::begin_connection(far.as_fd(), source, destination),
            None => Err(Errno::CONNREFUSED.into()),
        };
        if begun.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            reset_on_close(&near);
            return Ok(());
        }
        begun?;
        let is_from_client = self.endpoints[key.from].id == CLIENTS;
        let is_between_peers = self.are_peers(key.from, key.to);
        let connection = self.add_connection([near, far.into()], key)?;
        connection.is_from_client = is_from_client;
        connection.is_between_peers = is_between_peers;
        Ok(())
    }

    /// Handles the events and the timers that are due. Returns the time until the next timer.
    fn handle_events(&mut self, events: &[Event], buffer: &mut [u8]) -> Duration {
        for &Event { flags, data, .. } in events {
            let token = data.u64() & !1;
            if token == WAKEUP_TOKEN {
                self.follow_gates();
            } else if let Some(connection) = self.connections.get_mut(&token) {
                connection.record_readiness((data.u64() & 1) as usize, flags);
                self.advance(token, buffer);
            } else if let Err(error) = self.accept_all(token) {
                self.observations.failure.get_or_insert(format!("the relay failed: {error}"));
            }
        }
        if self.timers.is_empty() {
            return IDLE_WAIT;
        }
        let later = self.timers.split_off(&(elapsed_ns(self.started), u64::MAX));
        for (_, token) in std::mem::replace(&mut self.timers, later) {
            self.advance(token, buffer);
        }
        let Some((next_ns, _)) = self.timers.first() else { return IDLE_WAIT };
        Duration::from_nanos(next_ns.saturating_sub(elapsed_ns(self.started))).min(IDLE_WAIT)
    }

    fn follow_gates(&mut self) {
        let mut table = self.gates.lock();
        let reopened = table.take_reopened();
        let is_late_due = table.take_late_release();
        for (token, connection) in &mut self.connections {
            if is_late_due {
                connection.release_late_data();
            }
            connection.draw_fates(&mut table, |link| reopened.contains(&self.links[link].ends));
            self.timers.insert((0, *token));
        }
    }

    fn advance(&mut self, token: u64, buffer: &mut [u8]) {
        let Some(connection) = self.connections.get_mut(&token) else { return };
        let clock_ns = || elapsed_ns(self.started);
        let next_ns = connection.advance(&mut self.links, &self.gates, buffer, &clock_ns);
        if std::mem::take(&mut connection.has_response) && connection.is_from_client {
            self.observations.client_responses += 1;
        }
        self.observations.has_peer_traffic |=
            connection.is_between_peers && connection.has_delivered;
        if connection.is_finished() {
            self.connections.remove(&token);
        } else if let Some(next_ns) = next_ns {
            self.timers.insert((next_ns, token));
        }
    }
}

fn elapsed_ns(since: Instant) -> u64 {
    since.elapsed().as_nanos() as u64
}

fn serve(engine: &Weak<Mutex<RelayEngine>>, epoll: &OwnedFd) {
    let mut events: Vec<Event> = Vec::with_capacity(256);
    let mut buffer = vec![0; READ_BYTES];
    let mut wait = IDLE_WAIT;
    loop {
        events.clear();
        // After a signal, there are simply no events.
        let _ =
            epoll::wait(epoll, spare_capacity(&mut events), Timespec::try_from(wait).ok().as_ref());
        let Some(engine) = engine.upgrade() else { return };
        let mut engine = engine.lock().unwrap_or_else(PoisonError::into_inner);
        wait = engine.handle_events(&events, &mut buffer);
    }
}
