//! State shared by a node's tasks, which all run on one thread: the connection registry, the
//! Lamport clock and the core's inbox.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use tokio::sync::mpsc;

use super::outbox::Outbox;
use crate::core::{ClientRequestId, FrameTimestamp};
use crate::lamport::LamportClock;
use crate::members::{MemberTable, NodeIndex};
use crate::message::{
    PeerBody, PeerFrame, PeerGreeting, ReplyBody, ReplyFrame, RequestBody, RequestFrameHeader,
};

/// An input that a connection task passes to the node's event loop.
#[derive(Debug)]
pub(super) enum InboxItem<M> {
    /// A client's request.
    Request { client: ClientRequestId, header: RequestFrameHeader, body: RequestBody },
    /// A peer's message.
    Message { from: NodeIndex, stamp: FrameTimestamp, message: M },
    /// A peer link was established.
    LinkUp { peer: NodeIndex },
}

/// Which node initiated a peer link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkSide {
    /// This node dialled, so it sends the pings.
    Dialled,
    /// The peer dialled.
    Accepted,
}

/// The send buffers of the two connections to a peer. Each node connects to the other, and a
/// message can use either connection, so one that works is enough.
#[derive(Debug, Default)]
struct PeerOutboxes {
    dialled: Option<Rc<Outbox>>,
    accepted: Option<Rc<Outbox>>,
}

impl PeerOutboxes {
    fn outbox_mut(&mut self, side: LinkSide) -> &mut Option<Rc<Outbox>> {
        match side {
            LinkSide::Dialled => &mut self.dialled,
            LinkSide::Accepted => &mut self.accepted,
        }
    }
}

/// The state shared by the event loop and the connection tasks.
#[derive(Debug)]
pub(super) struct DriverState<M> {
    pub(super) members: MemberTable,
    /// The greeting that this node sends to its peers.
    pub(super) greeting: PeerGreeting,
    pub(super) lamport: RefCell<LamportClock>,
    pub(super) inbox: mpsc::Sender<InboxItem<M>>,
    clients: RefCell<BTreeMap<u64, Rc<Outbox>>>,
    links: RefCell<BTreeMap<NodeIndex, PeerOutboxes>>,
    last_connection: Cell<u64>,
}

impl<M> DriverState<M> {
    pub(super) fn new(
        members: MemberTable,
        greeting: PeerGreeting,
        lamport: LamportClock,
        inbox: mpsc::Sender<InboxItem<M>>,
    ) -> DriverState<M> {
        let lamport = RefCell::new(lamport);
        let (clients, links) = (RefCell::default(), RefCell::default());
        DriverState {
            members,
            greeting,
            lamport,
            inbox,
            clients,
            links,
            last_connection: Cell::new(0),
        }
    }

    /// Registers a client under a new connection ID until the guard is dropped.
    pub(super) fn register_client(
        self: &Rc<Self>,
        outbox: &Rc<Outbox>,
    ) -> ClientConnectionGuard<M> {
        let connection_id = self.last_connection.get() + 1;
        self.last_connection.set(connection_id);
        self.clients.borrow_mut().insert(connection_id, Rc::clone(outbox));
        ClientConnectionGuard { shared: Rc::clone(self), connection_id }
    }

    /// Returns the outbox of a client, if it is still connected.
    pub(super) fn client_outbox(&self, connection_id: u64) -> Option<Rc<Outbox>> {
        self.clients.borrow().get(&connection_id).cloned()
    }

    /// Makes a connection to `peer` available for sending, until the guard is dropped. It replaces
    /// any older connection to that peer that was opened in the same direction.
    pub(super) fn register_link(
        self: &Rc<Self>,
        peer: NodeIndex,
        side: LinkSide,
        outbox: &Rc<Outbox>,
    ) -> LinkGuard<M> {
        *self.links.borrow_mut().entry(peer).or_default().outbox_mut(side) =
            Some(Rc::clone(outbox));
        LinkGuard { shared: Rc::clone(self), peer, side, outbox: Rc::clone(outbox) }
    }

    /// Returns an outbox for `peer`, preferring the link that this node dialled.
    pub(super) fn peer_outbox(&self, peer: NodeIndex) -> Option<Rc<Outbox>> {
        let links = self.links.borrow();
        let PeerOutboxes { dialled, accepted } = links.get(&peer)?;
        dialled.as_ref().or(accepted.as_ref()).cloned()
    }

    /// Returns the number of peers with at least one link.
    pub(super) fn peers_connected(&self) -> u64 {
        self.links
            .borrow()
            .values()
            .filter(|links| links.dialled.is_some() || links.accepted.is_some())
            .count() as u64
    }

    /// Builds a reply with the next Lamport timestamp.
    pub(super) fn stamped_reply(&self, id: u64, outcome: ReplyBody) -> ReplyFrame {
        ReplyFrame::new(id, self.lamport.borrow_mut().tick(), self.greeting.node.clone(), outcome)
    }

    /// Builds a peer frame with the next Lamport timestamp.
    pub(super) fn timestamped_peer_frame(&self, body: PeerBody<M>) -> PeerFrame<M> {
        PeerFrame::new(self.lamport.borrow_mut().tick(), body)
    }
}

/// Unregisters a client connection when dropped.
#[derive(Debug)]
pub(super) struct ClientConnectionGuard<M> {
    shared: Rc<DriverState<M>>,
    pub(super) connection_id: u64,
}

impl<M> Drop for ClientConnectionGuard<M> {
    fn drop(&mut self) {
        self.shared.clients.borrow_mut().remove(&self.connection_id);
    }
}

/// Unregisters a peer link when dropped, unless a newer link has replaced it.
#[derive(Debug)]
pub(super) struct LinkGuard<M> {
    shared: Rc<DriverState<M>>,
    peer: NodeIndex,
    side: LinkSide,
    outbox: Rc<Outbox>,
}

impl<M> Drop for LinkGuard<M> {
    fn drop(&mut self) {
        let mut links = self.shared.links.borrow_mut();
        let slot = links.entry(self.peer).or_default().outbox_mut(self.side);
        if slot.as_ref().is_some_and(|outbox| Rc::ptr_eq(outbox, &self.outbox)) {
            *slot = None;
        }
    }
}
