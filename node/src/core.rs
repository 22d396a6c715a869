//! The sans-IO core interface: a store's protocol as a pure state machine.
//!
//! Each step takes an event and the current time, and produces effects. A core has no sockets,
//! files, clocks or source of randomness, so a simulator can run thousands of cores in one thread
//! and get the same decisions as the real driver.
//!
//! **A driver guarantees the following.**
//! 1. `load` receives every log record in order. `CoreEvent::Start` then arrives once, before any
//!    other event.
//! 2. Effects are executed in order. Trace events are written before any later `Send` or `Reply`
//!    leaves the node.
//! 3. The k-th `Append` or `Compact` since `Start` is durable once `Event::Durable { appended }`
//!    with `appended >= k` arrives. A crash may keep any prefix of the records that were appended
//!    but not yet reported durable.
//! 4. A message may be lost, duplicated, delayed or reordered, and may reach a later incarnation of
//!    its receiver. It is never altered, and `from` is correct.
//! 5. `CoreEvent::Wake` arrives at or soon after `wake_at_ns`. Early and spurious wakes are
//!    allowed.

use squall_record::trace::NodeTraceEvent;

use crate::members::{NodeIndex, SharedStr};
use crate::message::{PeerMessage, ReplyBody, RequestBody, RequestFrameHeader};
use crate::status::RaftStatus;

/// The current time on the monotonic clock and the wall clock, as passed to [`StoreCore::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeClockTimes {
    /// CLOCK_MONOTONIC in nanoseconds; used for deadlines.
    pub mono_ns: u64,
    /// CLOCK_REALTIME in nanoseconds since the Unix epoch; used only for clock-based versions.
    pub wall_ns: u64,
}

/// Identifies a client request, so that its reply can be routed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientRequestId {
    /// The connection ID, assigned by the driver.
    pub connection: u64,
    /// The request ID, assigned by the client.
    pub request: u64,
}

/// An input to a node's protocol state machine ([`StoreCore`]).
#[derive(Clone, Debug)]
pub enum CoreEvent<M> {
    /// The node has replayed its log and saved its new incarnation number to disk, so it can start
    /// serving.
    Start {
        /// Offset of the monotonic clock in the node's time namespace, in ns; for the trace.
        mono_offset_ns: i64,
    },
    /// A client request arrived.
    Request {
        /// The destination of the reply.
        client: ClientRequestId,
        /// The request's deadline, client ID and sequence number.
        header: RequestFrameHeader,
        /// The requested operation. It is never `status` or `hello`, which the I/O driver answers
        /// itself.
        body: RequestBody,
    },
    /// A peer's message arrived.
    Message {
        /// The sending peer.
        from: NodeIndex,
        /// The received message.
        message: M,
    },
    /// Log records have been fsynced: the first `appended` ones written since the node started are
    /// now durable.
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

/// An I/O action that a node's protocol state machine ([`StoreCore`]) asks its driver to perform.
#[derive(Clone, Debug)]
pub enum CoreEffect<M> {
    /// Appends a record to the write-ahead log. Records are numbered from 1, so that
    /// `CoreEvent::Durable` can report how many are on disk.
    Append {
        /// The non-empty record, which is opaque to the driver.
        record: Vec<u8>,
    },
    /// Atomically replaces the whole log with `records`. After a crash, the disk holds either the
    /// old log or the new one.
    ///
    /// A compaction is numbered like a single appended record. Once `CoreEvent::Durable` reaches
    /// that number, the new log is durable, and so is everything that it replaced.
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
        /// The client connection and request ID that the reply is for.
        client: ClientRequestId,
        /// The result of the request.
        outcome: ReplyBody,
    },
    /// Writes an event to the trace.
    Trace(NodeTraceEvent),
    /// Shuts the node down, because it is not allowed to take part in the cluster any more.
    Stop {
        /// A message for the operator, with the cause and the fix.
        reason: String,
    },
}

/// The incarnation and Lamport timestamp that, with the sender's name, uniquely identify a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameTimestamp {
    /// The sender's incarnation number.
    pub incarnation: u64,
    /// The frame's Lamport timestamp.
    pub lamport: u64,
}

/// Statistics that a node's protocol logic reports in reply to a `status` request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStatusCounters {
    /// Number of keys stored durably.
    pub keys: u64,
    /// Number of operations accepted but not yet answered.
    pub open_operations: u64,
}

/// The protocol logic of one node of a store, as a sans-IO state machine.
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
        now: NodeClockTimes,
        event: CoreEvent<Self::Message>,
        effects: &mut Vec<CoreEffect<Self::Message>>,
    );

    /// Returns the monotonic time, in ns, at which the core next needs a wake event.
    fn wake_at_ns(&self) -> Option<u64>;

    /// Returns the core's counters for the `status` response.
    fn health(&self) -> StoreStatusCounters;

    /// Returns the node's Raft state, such as whether it is the leader, for the reply to a `status`
    /// request. Returns `None` if the store does not use Raft.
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
        stamp: FrameTimestamp,
    ) -> Option<NodeTraceEvent> {
        let _ = (to, message, stamp);
        None
    }

    /// Returns the trace event, if any, to write when `message` arrives from a peer. It is written
    /// just before the message is passed to `step`.
    fn received(
        &self,
        from: NodeIndex,
        message: &Self::Message,
        stamp: FrameTimestamp,
    ) -> Option<NodeTraceEvent> {
        let _ = (from, message, stamp);
        None
    }
}
