//! The sans-IO core interface: a store's protocol as a pure state machine.
//!
//! Each step takes an event and the current time, and produces effects. A core has no sockets,
//! files, clocks or source of randomness, so a simulator can run thousands of cores in one thread
//! and get the same decisions as the real driver.
//!
//! **A driver guarantees the following.**
//! 1. `load` receives every log record in order. `CoreEvent::Start` then arrives once, before any other
//!    event.
//! 2. Effects are executed in order. Trace events are written before any later `Send` or `Reply`
//!    leaves the node.
//! 3. The k-th `Append` or `Compact` since `Start` is durable once `Event::Durable { appended }`
//!    with `appended >= k` arrives. A crash may keep any prefix of the records that were appended
//!    but not yet reported durable.
//! 4. A message may be lost, duplicated, delayed or reordered, and may reach a later incarnation of
//!    its receiver. It is never altered, and `from` is correct.
//! 5. `CoreEvent::Wake` arrives at or soon after `wake_at_ns`. Early and spurious wakes are allowed.

use crate::members::{NodeIndex, SharedStr};
use crate::message::{PeerMessage, ReplyBody, RequestBody, RequestFrameHeader};
use crate::status::RaftStatus;
use crate::trace::NodeTraceEvent;

/// The monotonic and wall-clock time at which a core is stepped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepTime {
    /// CLOCK_MONOTONIC in nanoseconds; used for deadlines.
    pub mono_ns: u64,
    /// CLOCK_REALTIME in nanoseconds since the Unix epoch; used only for clock-based versions.
    pub wall_ns: u64,
}

/// Identifies a client request, so that its reply can be routed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientRef {
    /// The connection ID, assigned by the driver.
    pub connection: u64,
    /// The request ID, assigned by the client.
    pub request: u64,
}

/// An input to a core's state machine.
#[derive(Clone, Debug)]
pub enum CoreEvent<M> {
    /// The log is loaded and the incarnation number is durable, so the core can start serving.
    Start {
        /// Offset of the monotonic clock in the node's time namespace, in ns; for the trace.
        mono_offset_ns: i64,
    },
    /// A client request arrived.
    Request {
        /// The destination of the reply.
        client: ClientRef,
        /// The request's deadline, client ID and sequence number.
        header: RequestFrameHeader,
        /// The requested operation. The driver handles `status` and `hello` itself.
        body: RequestBody,
    },
    /// A peer's message arrived.
    Message {
        /// The sending peer.
        from: NodeIndex,
        /// The received message.
        message: M,
    },
    /// The first `appended` records of this incarnation are durable.
    Durable {
        /// Number of durable records; never decreases.
        appended: u64,
    },
    /// A connection to a peer was established; messages sent earlier may have been lost.
    LinkUp {
        /// The newly connected peer.
        peer: NodeIndex,
    },
    /// A timer tick: the core should check its deadlines.
    Wake,
}

/// An action that a core asks its driver to perform.
#[derive(Clone, Debug)]
pub enum CoreEffect<M> {
    /// Appends a record to the log. Records are numbered in order, starting at 1.
    Append {
        /// The non-empty record, which is opaque to the driver.
        record: Vec<u8>,
    },
    /// Atomically replaces the whole log: after a crash the disk holds either the old log or these
    /// records. Counts as one record, which is durable (with everything that it replaced) once
    /// `CoreEvent::Durable` reaches its number.
    Compact {
        /// The new contents of the log; must not be empty.
        records: Vec<Vec<u8>>,
    },
    /// Sends a message to another node (never to the sender itself). The message may be dropped.
    Send {
        /// The receiving peer.
        to: NodeIndex,
        /// The message to send.
        message: M,
    },
    /// Replies to a client request.
    Reply {
        /// The request being answered.
        client: ClientRef,
        /// The result of the request.
        outcome: ReplyBody,
    },
    /// Writes an event to the trace.
    Trace(NodeTraceEvent),
    /// Stops the node, which must no longer take part in the cluster.
    Stop {
        /// A message for the operator, with the cause and the fix.
        reason: String,
    },
}

/// The incarnation and Lamport timestamp that, with the sender's name, uniquely identify a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameStamp {
    /// The sender's incarnation number.
    pub incarnation: u64,
    /// The frame's Lamport timestamp.
    pub lamport: u64,
}

/// Counters that a core reports in response to a `status` request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoreHealth {
    /// Number of keys stored durably.
    pub keys: u64,
    /// Number of operations accepted but not yet answered.
    pub open_operations: u64,
}

/// One node's share of a store's protocol, as a sans-IO state machine.
pub trait StoreCore {
    /// The message type that nodes of this store exchange.
    type Message: PeerMessage;

    /// Replays one log record during startup.
    ///
    /// # Errors
    /// A message if the record is not a valid record of this core.
    fn load(&mut self, record: &[u8]) -> Result<(), String>;

    /// Handles one event and appends the resulting effects to `effects`.
    fn step(
        &mut self,
        now: StepTime,
        event: CoreEvent<Self::Message>,
        effects: &mut Vec<CoreEffect<Self::Message>>,
    );

    /// Returns the monotonic time, in ns, at which the core next needs a wake event.
    fn wake_at_ns(&self) -> Option<u64>;

    /// Returns the core's counters for the `status` response.
    fn health(&self) -> CoreHealth;

    /// Returns the node's role in its cluster for the `status` response, if the store has roles.
    fn standing(&self) -> Option<RaftStatus> {
        None
    }

    /// Returns the node's configured failure domain for the `status` response.
    fn domain(&self) -> Option<SharedStr> {
        None
    }

    /// Returns the trace event, if any, to write just before `message` is sent.
    fn sent(
        &self,
        to: NodeIndex,
        message: &Self::Message,
        stamp: FrameStamp,
    ) -> Option<NodeTraceEvent> {
        let _ = (to, message, stamp);
        None
    }

    /// Returns the trace event, if any, to write just before the core handles a received `message`.
    fn received(
        &self,
        from: NodeIndex,
        message: &Self::Message,
        stamp: FrameStamp,
    ) -> Option<NodeTraceEvent> {
        let _ = (from, message, stamp);
        None
    }
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    CoreEffect as Effect, CoreEvent as Event, FrameStamp as Stamp, StepTime as Now,
    StoreCore as Core,
};
