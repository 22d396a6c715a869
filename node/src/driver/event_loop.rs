//! The node's event loop. Each turn feeds events to the core and executes its effects in the order
//! that the guarantees of the trace and the log require.

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::clock;
use super::journal::WalWriter;
use super::outbox::Outbox;
use super::schema;
use super::shared::{DriverState, InboxItem};
use super::trace_file::TraceSink;
use crate::core::{CoreEffect, CoreEvent, FrameTimestamp, StoreCore};
use crate::error::NodeError;
use crate::members::NodeIndex;
use crate::message::{PeerBody, ReplyBody, RequestBody};
use crate::status::NodeStatusReport;
use crate::trace::TraceLineWriter;

/// Maximum number of messages handled in one iteration of the event loop. See
/// `journal::PENDING_BYTES_MAX` before raising it.
const TURN_MESSAGES_MAX: usize = 64;

/// Time to sleep when the protocol logic has no timer pending. An incoming message still wakes the
/// node at once.
const IDLE_SLEEP_NS: u64 = 60_000_000_000;

/// A node's event loop. It feeds events to the protocol state machine `C`, which does no I/O
/// itself, and performs the sends, log writes and trace writes that it requests.
pub(super) struct NodeEventLoop<C: StoreCore> {
    core: C,
    shared: Rc<DriverState<C::Message>>,
    tracer: TraceLineWriter<TraceSink>,
    journal: WalWriter,
    /// Buffer for the core's effects, reused across steps.
    effects: Vec<CoreEffect<C::Message>>,
    /// Outboxes that received data in this turn and must be woken at its end.
    dirty_outboxes: Vec<Rc<Outbox>>,
    started_ns: u64,
    queue_depth_max: u64,
    /// The reason for stopping the node, if the protocol logic has asked for that.
    stop_reason: Option<String>,
}

impl<C: StoreCore> NodeEventLoop<C> {
    pub(super) fn new(
        state_machine: C,
        shared: Rc<DriverState<C::Message>>,
        tracer: TraceLineWriter<TraceSink>,
        wal: WalWriter,
    ) -> NodeEventLoop<C> {
        let (effects, touched) = (Vec::new(), Vec::new());
        NodeEventLoop {
            core: state_machine,
            shared,
            tracer,
            journal: wal,
            effects,
            dirty_outboxes: touched,
            started_ns: clock::mono_ns(),
            queue_depth_max: 0,
            stop_reason: None,
        }
    }

    /// Tells the protocol logic that the node has started.
    ///
    /// # Errors
    /// [`NodeError::TraceFailed`].
    pub(super) fn start(&mut self) -> Result<(), NodeError> {
        self.step(CoreEvent::Start { mono_offset_ns: clock::time_namespace_offset_ns() });
        self.finish_loop_turn()
    }

    /// Runs the event loop until the disk fails or the core stops the node.
    ///
    /// # Errors
    /// [`NodeError::LogFailed`], [`NodeError::TraceFailed`] or [`NodeError::Stopped`].
    pub(super) async fn run(
        &mut self,
        mut inbox: mpsc::Receiver<InboxItem<C::Message>>,
    ) -> Result<(), NodeError> {
        let mut arrived = Vec::with_capacity(TURN_MESSAGES_MAX);
        let timer = sleep_until(Instant::now());
        tokio::pin!(timer);
        loop {
            timer.as_mut().reset(self.next_wake_time());
            tokio::select! {
                biased;
                committed = self.journal.wait_for_commit() => self.step(
                    CoreEvent::Durable { appended: committed? }
                ),
                _ = inbox.recv_many(&mut arrived, TURN_MESSAGES_MAX),
                    if !self.journal.is_full() => {
                    arrived.drain(..).for_each(|inbound| self.handle_inbound(inbound));
                }
                () = &mut timer => self.step(CoreEvent::Wake),
            }
            self.finish_loop_turn()?;
        }
    }

    fn next_wake_time(&self) -> Instant {
        let wait_ns = self
            .core
            .wake_at_ns()
            .map_or(IDLE_SLEEP_NS, |at_ns| at_ns.saturating_sub(clock::mono_ns()));
        Instant::now() + Duration::from_nanos(wait_ns)
    }

    fn handle_inbound(&mut self, inbound: InboxItem<C::Message>) {
        match inbound {
            InboxItem::Message { from, stamp, message } => {
                self.shared.lamport.borrow_mut().observe(stamp.lamport);
                if let Some(event) = self.core.received(from, &message, stamp) {
                    self.tracer.record(
                        clock::mono_ns(),
                        self.shared.lamport.borrow_mut().tick(),
                        &event,
                    );
                }
                self.step(CoreEvent::Message { from, message });
            }
            InboxItem::LinkUp { peer } => self.step(CoreEvent::LinkUp { peer }),
            InboxItem::Request { client, header, body } => {
                self.shared.lamport.borrow_mut().observe(header.lamport.unwrap_or(0));
                match body {
                    RequestBody::Status {} => self.reply(
                        client.connection,
                        client.request,
                        ReplyBody::Status(Box::new(self.status())),
                    ),
                    body => self.step(CoreEvent::Request { client, header, body }),
                }
            }
        }
    }

    /// Passes one event to the protocol logic and carries out the actions that it requests.
    /// Outgoing messages are buffered until the current iteration of the event loop ends.
    fn step(&mut self, event: CoreEvent<C::Message>) {
        let now = clock::now();
        let mut effects = std::mem::take(&mut self.effects);
        self.core.step(now, event, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                CoreEffect::Append { record } => self.journal.append(&record),
                CoreEffect::Compact { records } => self.journal.replace_whole_log(records),
                CoreEffect::Stop { reason } => self.stop_reason = Some(reason),
                CoreEffect::Trace(event) => {
                    self.tracer.record(now.mono_ns, self.shared.lamport.borrow_mut().tick(), &event)
                }
                CoreEffect::Reply { client, outcome } => {
                    self.reply(client.connection, client.request, outcome)
                }
                CoreEffect::Send { to, message } => {
                    if let Some(outbox) = self.shared.peer_outbox(to) {
                        self.send(now.mono_ns, to, message, outbox);
                    }
                }
            }
        }
        self.effects = effects;
        self.queue_depth_max = self.queue_depth_max.max(self.core.health().open_operations);
    }

    fn send(&mut self, mono_ns: u64, to: NodeIndex, message: C::Message, outbox: Rc<Outbox>) {
        let frame = self.shared.timestamped_peer_frame(PeerBody::Message(message));
        let stamp = FrameTimestamp {
            incarnation: self.shared.greeting.incarnation,
            lamport: frame.header.lamport,
        };
        let pushed = match schema::rename_field_if_bug_enabled(&frame) {
            Some(later) => outbox.push(&later),
            None => outbox.push(&frame),
        };
        if !pushed {
            tracing::debug!(
                peer = %self.shared.members.name(to),
                "the send queue for this peer is full; dropping a message"
            );
        } else if let PeerBody::Message(message) = &frame.body
            && let Some(event) = self.core.sent(to, message, stamp)
        {
            // Trace the frame's own timestamp, because the receiver's timestamps must exceed this
            // event's.
            self.tracer.record(mono_ns, stamp.lamport, &event);
        }
        self.schedule_outbox_wakeup(outbox);
    }

    fn reply(&mut self, connection: u64, request: u64, outcome: ReplyBody) {
        if let Some(outbox) = self.shared.client_outbox(connection) {
            outbox.push_reply(&self.shared.stamped_reply(request, outcome));
            self.schedule_outbox_wakeup(outbox);
        }
    }

    fn schedule_outbox_wakeup(&mut self, outbox: Rc<Outbox>) {
        if !self.dirty_outboxes.iter().any(|touched| Rc::ptr_eq(touched, &outbox)) {
            self.dirty_outboxes.push(outbox);
        }
    }

    /// Ends a turn (one iteration) of the event loop: flushes the trace, submits the log batch and
    /// wakes the outboxes. The socket writers share this thread, so they run only after this
    /// function returns.
    fn finish_loop_turn(&mut self) -> Result<(), NodeError> {
        self.tracer.flush().map_err(NodeError::TraceFailed)?;
        if let Some(reason) = self.stop_reason.take() {
            return Err(NodeError::Stopped(reason));
        }
        self.journal.submit_batch()?;
        self.dirty_outboxes.drain(..).for_each(|outbox| outbox.wake());
        Ok(())
    }

    fn status(&self) -> NodeStatusReport {
        let (health, fsyncs) = (self.core.health(), self.journal.fsync_times());
        NodeStatusReport {
            ready: true,
            node: self.shared.greeting.node.clone(),
            incarnation: self.shared.greeting.incarnation,
            queue_depth: health.open_operations,
            queue_depth_max: self.queue_depth_max,
            last_fsync_us: fsyncs.last_us,
            slowest_fsync_us: fsyncs.slowest_us,
            fsyncs: fsyncs.count,
            keys: health.keys,
            peers_connected: self.shared.peers_connected(),
            uptime_ms: clock::mono_ns().saturating_sub(self.started_ns) / 1_000_000,
            wall_ns: Some(clock::now().wall_ns),
            lamport: self.shared.lamport.borrow().now(),
            domain: self.core.domain(),
            standing: self.core.standing(),
        }
    }
}
