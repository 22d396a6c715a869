//! Implements the simulated cluster: its public interface and its discrete-event loop.

mod control;
mod records;

use std::collections::VecDeque;

use super::digest::RunDigest;
use super::disk::SimDisk;
use super::environment::SimEnvironment;
use super::network::{SimNetwork, SimPacket};
use super::panics;
use super::process::{ScheduledWake, SimNodeInput, SimProcess};
use super::queue::SimEventQueue;
use super::rng::SimRng;
use super::trace::SimTraceLog;
use crate::core::{
    ClientRequestId, CoreEffect, CoreEvent, FrameTimestamp, NodeClockTimes, StoreCore,
};
use crate::members::{MemberTable, NodeIndex};
use crate::message::{ReplyBody, RequestBody, RequestFrameHeader};
use crate::quorum::QuorumCore;
use crate::raft::RaftCore;

/// Initial virtual time. It is not 0, which some code treats as "never".
const START_NS: u64 = 1_000_000;

/// Wall-clock time at virtual time 0, in ns since 1970 (a day in 2006).
const EPOCH_NS: u64 = 1 << 60;

/// An event that the simulated cluster reports to its caller.
#[derive(Debug)]
pub enum SimNotification {
    /// A reply reached its client.
    Reply {
        /// The client that sent the request.
        client: ClientRequestId,
        /// The outcome of the request.
        outcome: ReplyBody,
    },
    /// A timer fired; holds the token that the caller set it with.
    Timer(u64),
    /// A node exited on its own: its core panicked or stopped, or it rejected its log.
    Exited {
        /// The node that exited.
        node: NodeIndex,
        /// A human-readable reason.
        reason: String,
    },
}

/// Counters of the work done in a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimCounters {
    /// Number of node starts, including restarts.
    pub starts: u64,
    /// Number of events taken from the queue.
    pub happenings: u64,
    /// Number of calls to `StoreCore::step`.
    pub steps: u64,
    /// Number of messages sent between nodes.
    pub messages: u64,
    /// Number of batches made durable.
    pub fsyncs: u64,
    /// Number of log records replayed by restarted nodes.
    pub replayed: u64,
}

enum SimEvent<M> {
    Message(SimPacket<M>),
    /// A client request or a simulated OS event for a node. It is dropped if the node has restarted
    /// since.
    Inbound {
        at: NodeIndex,
        incarnation: u64,
        inbound: SimNodeInput<M>,
    },
    Reply {
        from: NodeIndex,
        incarnation: u64,
        client: ClientRequestId,
        outcome: ReplyBody,
    },
    Synced {
        at: NodeIndex,
        incarnation: u64,
    },
    Wake {
        at: NodeIndex,
        incarnation: u64,
        due_ns: u64,
    },
    Timer(u64),
}

struct SimNode<C: StoreCore> {
    process: Option<SimProcess<C>>,
    /// The node's current or most recent incarnation number, which grows with each start. It
    /// survives crashes, as a real node persists it before doing anything else.
    incarnation: u64,
    disk: SimDisk,
    trace: SimTraceLog,
    /// Maps true time to the node's wall-clock time, both in ns since 1970.
    wall_clock: Box<dyn Fn(u64) -> u64>,
}

/// Returns a wall clock with a constant skew.
fn wall_clock_with_offset(offset_ns: i64) -> Box<dyn Fn(u64) -> u64> {
    Box::new(move |true_ns| true_ns.saturating_add_signed(offset_ns))
}

/// A simulated cluster whose nodes all run a core of type `C`.
pub struct SimCluster<C: StoreCore> {
    environment: SimEnvironment,
    now_ns: u64,
    queue: SimEventQueue<SimEvent<C::Message>>,
    network: SimNetwork<C::Message>,
    nodes: Vec<SimNode<C>>,
    make_core: Box<dyn Fn(NodeIndex, u64) -> C>,
    /// Notifications to return before the next event is processed.
    notifications: VecDeque<SimNotification>,
    disk_rng: SimRng,
    timer_rng: SimRng,
    client_rng: SimRng,
    /// Buffer for a step's effects, reused to avoid allocation.
    effects: Vec<CoreEffect<C::Message>>,
    digest: RunDigest,
    counts: SimCounters,
}

/// A [`StoreCore`] that the simulator can run. The trait exists so that the event loop is compiled
/// in this crate, because the calling crate may be optimised for size instead of speed.
pub trait SimulatedCore: StoreCore + Sized {
    /// Runs the simulation until it has a notification for the caller. Implementations just call
    /// [`SimCluster::next_notice`], so that the event loop is compiled in this crate.
    fn next_notice(cluster: &mut SimCluster<Self>) -> Option<SimNotification>;
}

impl SimulatedCore for QuorumCore {
    fn next_notice(cluster: &mut SimCluster<QuorumCore>) -> Option<SimNotification> {
        cluster.next_notice()
    }
}

impl SimulatedCore for RaftCore {
    fn next_notice(cluster: &mut SimCluster<RaftCore>) -> Option<SimNotification> {
        cluster.next_notice()
    }
}

impl<C: StoreCore> SimCluster<C> {
    /// Creates a cluster with all nodes down. `make_core` builds the core for a node and an
    /// incarnation number, which starts at 1.
    pub fn new(
        members: &MemberTable,
        environment: SimEnvironment,
        seed: u64,
        make_core: impl Fn(NodeIndex, u64) -> C + 'static,
    ) -> SimCluster<C> {
        panics::install_hook();
        let node = |at: NodeIndex| SimNode {
            process: None,
            incarnation: 0,
            disk: SimDisk::default(),
            trace: SimTraceLog::new(members.name(at).clone()),
            wall_clock: wall_clock_with_offset(
                environment.wall_skew_ns.get(usize::from(at.0)).copied().unwrap_or(0),
            ),
        };
        SimCluster {
            now_ns: START_NS,
            queue: SimEventQueue::default(),
            network: SimNetwork::new(members.count(), seed),
            nodes: members.indices().map(node).collect(),
            make_core: Box::new(make_core),
            notifications: VecDeque::new(),
            disk_rng: SimRng::new(seed, "sim.disk"),
            timer_rng: SimRng::new(seed, "sim.timer"),
            client_rng: SimRng::new(seed, "sim.client"),
            effects: Vec::new(),
            digest: RunDigest::default(),
            counts: SimCounters::default(),
            environment,
        }
    }

    /// Returns the current virtual time.
    pub fn now_ns(&self) -> u64 {
        self.now_ns
    }

    /// Iterates over the indexes of all nodes, up or down.
    pub fn nodes(&self) -> impl Iterator<Item = NodeIndex> + use<C> {
        (0..u16::try_from(self.nodes.len()).expect("at most 1024 members exist")).map(NodeIndex)
    }

    /// Returns whether a node's process is running or paused.
    pub fn is_up(&self, at: NodeIndex) -> bool {
        self.node(at).process.is_some()
    }

    /// Returns whether a node's process is up but paused.
    pub fn is_paused(&self, at: NodeIndex) -> bool {
        self.node(at).process.as_ref().is_some_and(SimProcess::is_paused)
    }

    /// Returns the state machine that implements a node's protocol logic, or `None` if the node is
    /// down.
    pub fn core(&self, node: NodeIndex) -> Option<&C> {
        self.node(node).process.as_ref().map(SimProcess::state_machine)
    }

    /// Returns whether the directed link from `from` to `to` is cut.
    pub fn is_cut(&self, from: NodeIndex, to: NodeIndex) -> bool {
        self.network.is_cut(from, to)
    }

    /// Returns a node's current or most recent incarnation; 0 before its first start.
    pub fn incarnation(&self, node: NodeIndex) -> u64 {
        self.node(node).incarnation
    }

    /// Returns a node's disk, which persists across restarts.
    pub fn disk(&self, at: NodeIndex) -> &SimDisk {
        &self.node(at).disk
    }

    /// Returns a node's trace over all its incarnations.
    pub fn trace(&self, at: NodeIndex) -> &SimTraceLog {
        &self.node(at).trace
    }

    /// Returns the traces of all nodes, in node order.
    pub fn into_traces(self) -> Vec<SimTraceLog> {
        self.nodes.into_iter().map(|node| node.trace).collect()
    }

    /// Returns a hash of all events so far.
    pub fn digest(&self) -> RunDigest {
        self.digest
    }

    /// Returns the counters of the work done so far.
    pub fn counts(&self) -> SimCounters {
        self.counts
    }

    /// Schedules a [`SimNotification::Timer`] with this token for `at_ns`, or for now if that is in
    /// the past.
    pub fn schedule_timer(&mut self, at_ns: u64, token: u64) {
        self.queue.schedule(at_ns.max(self.now_ns), SimEvent::Timer(token));
    }

    /// Sends a client request to a node. Returns false if the node is down. No reply arrives if the
    /// node dies before answering.
    pub fn request(
        &mut self,
        at: NodeIndex,
        client: ClientRequestId,
        header: RequestFrameHeader,
        body: RequestBody,
    ) -> bool {
        if !self.is_up(at) {
            return false;
        }
        let delay_ns = self.client_rng.delay_ns(self.environment.clients);
        let stamp = FrameTimestamp { incarnation: 0, lamport: header.lamport.unwrap_or(0) };
        let event = CoreEvent::Request { client, header, body };
        let inbound = SimNodeInput { stamp, event };
        self.schedule_input(at, delay_ns, inbound);
        true
    }

    /// Advances virtual time to the next notification. Returns `None` if no events remain.
    pub fn next_notice(&mut self) -> Option<SimNotification> {
        loop {
            if let Some(notice) = self.notifications.pop_front() {
                return Some(notice);
            }
            let (at_ns, number, event) = self.queue.pop_earliest()?;
            self.now_ns = at_ns;
            self.counts.happenings += 1;
            self.digest.update(&(at_ns, number));
            if let Some(notice) = self.dispatch_event(event) {
                return Some(notice);
            }
        }
    }

    fn dispatch_event(&mut self, event: SimEvent<C::Message>) -> Option<SimNotification> {
        match event {
            SimEvent::Message(in_flight) => self.on_message_arrival(in_flight),
            SimEvent::Inbound { at, incarnation, inbound } => {
                if self.is_incarnation_alive(at, incarnation) {
                    self.deliver(at, inbound);
                }
            }
            SimEvent::Reply { from, incarnation, client, outcome } => {
                // A killed process resets its connections, so a reply in flight may be lost.
                if self.is_incarnation_alive(from, incarnation)
                    || self.client_rng.bool_per_mille(500)
                {
                    return Some(SimNotification::Reply { client, outcome });
                }
            }
            SimEvent::Synced { at, incarnation } => self.on_fsync_complete(at, incarnation),
            SimEvent::Wake { at, incarnation, due_ns } => {
                self.on_wake_timer(at, incarnation, due_ns)
            }
            SimEvent::Timer(token) => return Some(SimNotification::Timer(token)),
        }
        None
    }

    fn on_message_arrival(&mut self, in_flight: SimPacket<C::Message>) {
        let is_sender_alive = self.is_incarnation_alive(in_flight.from, in_flight.from_incarnation);
        let Some(in_flight) =
            self.network.try_deliver(in_flight, is_sender_alive, &self.environment)
        else {
            return;
        };
        let stamp =
            FrameTimestamp { incarnation: in_flight.from_incarnation, lamport: in_flight.lamport };
        let event = CoreEvent::Message { from: in_flight.from, message: in_flight.message };
        self.deliver(in_flight.to, SimNodeInput { stamp, event });
    }

    /// Delivers an input to a node, or queues it if the node is paused. Drops it if the node is
    /// down.
    fn deliver(&mut self, at: NodeIndex, inbound: SimNodeInput<C::Message>) {
        let Some(process) = &mut self.node_mut(at).process else { return };
        if process.is_paused() {
            return process.queue_input(inbound);
        }
        let SimNodeInput { stamp, event } = inbound;
        process.lamport.observe(stamp.lamport);
        self.trace_received_message(at, stamp, &event);
        self.step(at, event);
    }

    fn on_fsync_complete(&mut self, at: NodeIndex, incarnation: u64) {
        if !self.is_incarnation_alive(at, incarnation) {
            return;
        }
        self.counts.fsyncs += 1;
        let node = self.node_mut(at);
        node.disk.complete_sync();
        let Some(process) = &mut node.process else { return };
        let event = CoreEvent::Durable { appended: process.complete_sync() };
        // The log thread notifies the node after a delay, during which the node may die.
        let delay_ns = self.disk_rng.below(20_000);
        self.schedule_input(at, delay_ns, SimNodeInput::from_local_event(event));
    }

    fn on_wake_timer(&mut self, at: NodeIndex, incarnation: u64, due_ns: u64) {
        let (is_alive, now_ns) = (self.is_incarnation_alive(at, incarnation), self.now_ns);
        let is_current = |process: &&mut SimProcess<C>| {
            is_alive && process.wake.is_some_and(|wake| wake.due_ns == due_ns)
        };
        let Some(process) = self.node_mut(at).process.as_mut().filter(is_current) else {
            return; // superseded by an earlier wake-up
        };
        if process.is_paused() {
            return; // rescheduled when the node resumes
        }
        process.wake = None;
        if process.state_machine().wake_at_ns().is_some_and(|at_ns| at_ns <= now_ns) {
            self.step(at, CoreEvent::Wake);
        } else {
            self.schedule_wake(at);
        }
    }

    /// Steps a node's core, applies its effects in order, then submits the log batch to the disk.
    fn step(&mut self, at: NodeIndex, event: CoreEvent<C::Message>) {
        self.counts.steps += 1;
        let now_ns = self.now_ns;
        let mut effects = std::mem::take(&mut self.effects);
        let node = self.node_mut(at);
        let Some(process) = &mut node.process else { return };
        let now = NodeClockTimes { mono_ns: now_ns, wall_ns: (node.wall_clock)(EPOCH_NS + now_ns) };
        let stepped = process.step(now, event, &mut effects);
        let mut exit_reason = stepped.err();
        if exit_reason.is_some() {
            // A step that panicked has no effects.
            effects.clear();
        }
        let is_stop = |effect: &CoreEffect<C::Message>| matches!(effect, CoreEffect::Stop { .. });
        if effects.iter().any(is_stop) {
            // A step that stops the node keeps only its trace events.
            effects.retain(|effect| is_stop(effect) || matches!(effect, CoreEffect::Trace(_)));
        }
        for effect in effects.drain(..) {
            match effect {
                CoreEffect::Stop { reason } => exit_reason = Some(reason),
                effect => self.apply_effect(at, effect),
            }
        }
        self.effects = effects;
        match exit_reason {
            None => {
                self.start_log_fsync(at);
                self.schedule_wake(at);
            }
            Some(reason) => {
                self.kill(at);
                self.notifications.push_back(SimNotification::Exited { node: at, reason });
            }
        }
    }

    fn apply_effect(&mut self, at: NodeIndex, effect: CoreEffect<C::Message>) {
        match effect {
            CoreEffect::Append { record } => self.process_mut(at).queue_log_record(&record),
            CoreEffect::Compact { records } => self.process_mut(at).replace_log(records),
            CoreEffect::Stop { .. } => unreachable!("the caller handles `Stop` effects"),
            CoreEffect::Send { to, message } => self.send(at, to, message),
            CoreEffect::Reply { client, outcome } => {
                self.process_mut(at).lamport.tick();
                let delay_ns = self.client_rng.delay_ns(self.environment.clients);
                let incarnation = self.node(at).incarnation;
                let from = at;
                let reply = SimEvent::Reply { from, incarnation, client, outcome };
                self.schedule_after(delay_ns, reply);
            }
            CoreEffect::Trace(event) => self.record_event(at, event),
        }
    }

    fn send(&mut self, from: NodeIndex, to: NodeIndex, message: C::Message) {
        assert_ne!(from, to, "a node sent a message to itself");
        self.counts.messages += 1;
        let from_incarnation = self.node(from).incarnation;
        let lamport = self.process_mut(from).lamport.tick();
        self.record_sent(from, to, &message, lamport);
        let in_flight = SimPacket { from, from_incarnation, to, lamport, message };
        let delivery = self.network.sample_message_delays(&self.environment);
        if let Some(delay_ns) = delivery.duplicate {
            self.schedule_after(delay_ns, SimEvent::Message(in_flight.clone()));
        }
        if let Some(delay_ns) = delivery.original {
            self.schedule_after(delay_ns, SimEvent::Message(in_flight));
        }
    }

    fn start_log_fsync(&mut self, node: NodeIndex) {
        let incarnation = self.node(node).incarnation;
        if self.process_mut(node).start_log_write_if_idle() {
            let delay_ns = self.disk_rng.delay_ns(self.environment.fsync);
            self.schedule_after(delay_ns, SimEvent::Synced { at: node, incarnation });
        }
    }

    /// Schedules the node's next wake-up unless an earlier one is pending. A spurious wake-up is
    /// cheaper than rescheduling on every step.
    fn schedule_wake(&mut self, at: NodeIndex) {
        let node = self.node_mut(at);
        let incarnation = node.incarnation;
        let Some(process) = &node.process else { return };
        let Some(requested_ns) = process.state_machine().wake_at_ns() else { return };
        if process.wake.is_some_and(|wake| wake.requested_ns <= requested_ns) {
            return;
        }
        let late_ns = 1 + self.timer_rng.below(self.environment.timer_late_ns_max);
        let due_ns = requested_ns.max(self.now_ns) + late_ns;
        self.process_mut(at).wake = Some(ScheduledWake { requested_ns, due_ns });
        self.queue.schedule(due_ns, SimEvent::Wake { at, incarnation, due_ns });
    }

    /// Schedules `LinkUp` on both nodes, if both are up and neither direction is cut.
    fn connect_nodes(&mut self, one: NodeIndex, other: NodeIndex) {
        let is_open = !self.network.is_cut(one, other) && !self.network.is_cut(other, one);
        if !is_open || !self.is_up(one) || !self.is_up(other) {
            return;
        }
        for (at, peer) in [(one, other), (other, one)] {
            let delay_ns = self.network.sample_delay_ns(&self.environment);
            let event = CoreEvent::LinkUp { peer };
            self.schedule_input(at, delay_ns, SimNodeInput::from_local_event(event));
        }
    }

    fn schedule_after(&mut self, delay_ns: u64, event: SimEvent<C::Message>) {
        self.queue.schedule(self.now_ns + delay_ns, event);
    }

    /// Schedules an input for the current incarnation of a node.
    fn schedule_input(&mut self, at: NodeIndex, delay_ns: u64, inbound: SimNodeInput<C::Message>) {
        let incarnation = self.node(at).incarnation;
        self.schedule_after(delay_ns, SimEvent::Inbound { at, incarnation, inbound });
    }

    fn is_incarnation_alive(&self, at: NodeIndex, incarnation: u64) -> bool {
        let node = self.node(at);
        node.process.is_some() && node.incarnation == incarnation
    }

    fn node(&self, at: NodeIndex) -> &SimNode<C> {
        &self.nodes[usize::from(at.0)]
    }

    fn node_mut(&mut self, at: NodeIndex) -> &mut SimNode<C> {
        &mut self.nodes[usize::from(at.0)]
    }

    /// Returns the process of a node, which must be up.
    fn process_mut(&mut self, at: NodeIndex) -> &mut SimProcess<C> {
        self.node_mut(at).process.as_mut().expect("only a running process has effects")
    }
}
