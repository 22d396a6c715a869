//! The node's event loop. Each turn feeds events to the core and executes its effects in the order
//! that the guarantees of the trace and the log require.

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::clock;
use super::journal::Journal;
use super::outbox::Outbox;
use super::schema;
use super::shared::{Inbound, Shared};
use super::trace_file::Sink;
use crate::core::{Core, Effect, Event, Stamp};
use crate::error::NodeError;
use crate::members::NodeIndex;
use crate::message::{Outcome, PeerBody, RequestBody};
use crate::status::Status;
use crate::trace::Tracer;

/// Maximum number of messages per turn. See `journal::PENDING_BYTES_MAX` before raising it.
const TURN_MESSAGES_MAX: usize = 64;

/// Sleep time when the core has no deadline; incoming messages wake the node anyway.
const IDLE_NS: u64 = 60_000_000_000;

/// The event loop that connects a core to its connections, log and trace.
pub(super) struct Node<C: Core> {
    core: C,
    shared: Rc<Shared<C::Message>>,
    tracer: Tracer<Sink>,
    journal: Journal,
    /// Buffer for the core's effects, reused across steps.
    effects: Vec<Effect<C::Message>>,
    /// Outboxes that received data in this turn and must be woken at its end.
    touched: Vec<Rc<Outbox>>,
    started_ns: u64,
    queue_depth_max: u64,
    /// The reason why the core asked to stop, if it did.
    stopped: Option<String>,
}

impl<C: Core> Node<C> {
    pub(super) fn new(
        core: C,
        shared: Rc<Shared<C::Message>>,
        tracer: Tracer<Sink>,
        journal: Journal,
    ) -> Node<C> {
        let (effects, touched) = (Vec::new(), Vec::new());
        Node {
            core,
            shared,
            tracer,
            journal,
            effects,
            touched,
            started_ns: clock::mono_ns(),
            queue_depth_max: 0,
            stopped: None,
        }
    }

    /// Sends the start event to the core.
    ///
    /// # Errors
    /// [`NodeError::TraceFailed`].
    pub(super) fn start(&mut self) -> Result<(), NodeError> {
        self.step(Event::Start { mono_offset_ns: clock::mono_offset_ns() });
        self.release()
    }

    /// Runs the event loop until the disk fails or the core stops the node.
    ///
    /// # Errors
    /// [`NodeError::LogFailed`], [`NodeError::TraceFailed`] or [`NodeError::Stopped`].
    pub(super) async fn run(
        &mut self,
        mut inbox: mpsc::Receiver<Inbound<C::Message>>,
    ) -> Result<(), NodeError> {
        let mut arrived = Vec::with_capacity(TURN_MESSAGES_MAX);
        let timer = sleep_until(Instant::now());
        tokio::pin!(timer);
        loop {
            timer.as_mut().reset(self.wake_at());
            tokio::select! {
                biased;
                committed = self.journal.committed() => self.step(Event::Durable { appended: committed? }),
                _ = inbox.recv_many(&mut arrived, TURN_MESSAGES_MAX), if !self.journal.is_full() => {
                    arrived.drain(..).for_each(|inbound| self.take(inbound));
                }
                () = &mut timer => self.step(Event::Wake),
            }
            self.release()?;
        }
    }

    fn wake_at(&self) -> Instant {
        let wait_ns =
            self.core.wake_at_ns().map_or(IDLE_NS, |at_ns| at_ns.saturating_sub(clock::mono_ns()));
        Instant::now() + Duration::from_nanos(wait_ns)
    }

    fn take(&mut self, inbound: Inbound<C::Message>) {
        match inbound {
            Inbound::Message { from, stamp, message } => {
                self.shared.lamport.borrow_mut().observe(stamp.lamport);
                if let Some(event) = self.core.received(from, &message, stamp) {
                    self.tracer.record(
                        clock::mono_ns(),
                        self.shared.lamport.borrow_mut().tick(),
                        &event,
                    );
                }
                self.step(Event::Message { from, message });
            }
            Inbound::LinkUp { peer } => self.step(Event::LinkUp { peer }),
            Inbound::Request { client, header, body } => {
                self.shared.lamport.borrow_mut().observe(header.lamport.unwrap_or(0));
                match body {
                    RequestBody::Status {} => self.reply(
                        client.connection,
                        client.request,
                        Outcome::Status(Box::new(self.status())),
                    ),
                    body => self.step(Event::Request { client, header, body }),
                }
            }
        }
    }

    /// Steps the core and executes its effects. Outgoing bytes are only buffered until the turn
    /// ends.
    fn step(&mut self, event: Event<C::Message>) {
        let now = clock::now();
        let mut effects = std::mem::take(&mut self.effects);
        self.core.step(now, event, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Append { record } => self.journal.append(&record),
                Effect::Compact { records } => self.journal.replace(records),
                Effect::Stop { reason } => self.stopped = Some(reason),
                Effect::Trace(event) => {
                    self.tracer.record(now.mono_ns, self.shared.lamport.borrow_mut().tick(), &event)
                }
                Effect::Reply { client, outcome } => {
                    self.reply(client.connection, client.request, outcome)
                }
                Effect::Send { to, message } => {
                    if let Some(outbox) = self.shared.link(to) {
                        self.send(now.mono_ns, to, message, outbox);
                    }
                }
            }
        }
        self.effects = effects;
        self.queue_depth_max = self.queue_depth_max.max(self.core.health().open_operations);
    }

    fn send(&mut self, mono_ns: u64, to: NodeIndex, message: C::Message, outbox: Rc<Outbox>) {
        let frame = self.shared.stamped_frame(PeerBody::Message(message));
        let stamp =
            Stamp { incarnation: self.shared.greeting.incarnation, lamport: frame.header.lamport };
        let pushed = match schema::written(&frame) {
            Some(later) => outbox.push(&later),
            None => outbox.push(&frame),
        };
        if !pushed {
            tracing::debug!(peer = %self.shared.members.name(to), "the send queue for this peer is full; dropping a message");
        } else if let PeerBody::Message(message) = &frame.body
            && let Some(event) = self.core.sent(to, message, stamp)
        {
            // Trace the frame's own timestamp, because the receiver's timestamps must exceed this
            // event's.
            self.tracer.record(mono_ns, stamp.lamport, &event);
        }
        self.touch(outbox);
    }

    fn reply(&mut self, connection: u64, request: u64, outcome: Outcome) {
        if let Some(outbox) = self.shared.client(connection) {
            outbox.reply(&self.shared.stamped_reply(request, outcome));
            self.touch(outbox);
        }
    }

    fn touch(&mut self, outbox: Rc<Outbox>) {
        if !self.touched.iter().any(|touched| Rc::ptr_eq(touched, &outbox)) {
            self.touched.push(outbox);
        }
    }

    /// Ends a turn: flushes the trace, submits the log batch and wakes the outboxes. The socket
    /// writers share this thread, so they run only after this function returns.
    fn release(&mut self) -> Result<(), NodeError> {
        self.tracer.flush().map_err(NodeError::TraceFailed)?;
        if let Some(reason) = self.stopped.take() {
            return Err(NodeError::Stopped(reason));
        }
        self.journal.submit()?;
        self.touched.drain(..).for_each(|outbox| outbox.wake());
        Ok(())
    }

    fn status(&self) -> Status {
        let (health, fsyncs) = (self.core.health(), self.journal.times());
        Status {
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
