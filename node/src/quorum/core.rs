//! The quorum store's core, which dispatches the driver's events to the node's coordinator, replica
//! and background maintenance.

mod maintenance;

use std::collections::VecDeque;

use squall_record::trace::quorum::{QuorumEvent, QuorumStartEvent};

use super::anti_entropy::AntiEntropyScheduler;
use super::cell::{SiblingSet, VersionedValue};
use super::config::QuorumConfig;
use super::coordinator::Coordinator;
use super::get::CoordinatedGet;
use super::hints::HintStore;
use super::log::{DurableRecord, PendingLog};
use super::message::{OpId, QuorumMessage, ReadReplyContent, ReadResponse, sibling_set_from_wire};
use super::outgoing::StepOutput;
use super::pushes::{BackgroundWriteCause, BackgroundWriteTracker};
use super::put::CoordinatedPut;
use super::reaper::TombstoneReaper;
use super::record::{self, QuorumRecord};
use super::replica::{AckRecipient, LocalReplica, ReplicaWriteResult};
use super::work::QuorumOpState;
use crate::bugs::Bug;
use crate::core::{
    ClientRequestId, CoreEffect, CoreEvent, NodeClockTimes, StoreCore, StoreStatusCounters,
};
use crate::members::{NodeIndex, SharedStr};
use crate::message::{ReplyBody, RequestBody, RequestFrameHeader};
use crate::ring::HashRing;
use crate::trace::value_id;

const NS_PER_MS: u64 = 1_000_000;

/// The state machine of one node of the quorum store.
#[derive(Debug)]
pub struct QuorumCore {
    config: QuorumConfig,
    ring: HashRing,
    coordinator: Coordinator,
    replica: LocalReplica,
    log: PendingLog,
    hints: HintStore,
    pushes: BackgroundWriteTracker,
    anti_entropy: AntiEntropyScheduler,
    reaper: TombstoneReaper,
    /// Monotonic time, in ns, at which hints are next resent to all peers.
    hints_due_ns: u64,
    /// The time of the last step.
    now: NodeClockTimes,
    /// Messages that this node sent to itself; empty between steps.
    to_self: VecDeque<QuorumMessage>,
}

impl StoreCore for QuorumCore {
    type Message = QuorumMessage;

    fn load(&mut self, record: &[u8]) -> Result<(), String> {
        match record::decode(record)? {
            QuorumRecord::Put { stored, .. }
                if stored.value.is_none() && self.config.planted.has(Bug::Q19) => {}
            QuorumRecord::Put { key, stored } => {
                self.coordinator.versions.clock.observe_timestamp(stored.version.counter);
                self.replica.on_put_durable(0, &key, stored);
            }
            QuorumRecord::Hint { to, key, stored } => {
                let to = self.member_index(&to)?;
                self.hints.restore_from_log(to, key, stored);
            }
            QuorumRecord::HintEnd { to, key } => {
                let to = self.member_index(&to)?;
                self.hints.replay_removal_from_log(to, key);
            }
            QuorumRecord::Reap { key, version, fences } => {
                self.replica.replay_purge_record(key, version, &fences, &self.config.members);
            }
            QuorumRecord::Clock { ceiling } => {
                self.coordinator.versions.clock.restore_timestamp_bound(ceiling)
            }
        }
        Ok(())
    }

    fn step(
        &mut self,
        now: NodeClockTimes,
        event: CoreEvent<QuorumMessage>,
        effects: &mut Vec<CoreEffect<QuorumMessage>>,
    ) {
        self.now = now;
        let mut to_self = std::mem::take(&mut self.to_self);
        let mut out = StepOutput { me: self.config.me, effects, to_self: &mut to_self };
        self.coordinator.handle_timers(now, &mut out);
        // Store hints immediately: a fence request must find either the pending operation or its
        // hint.
        self.store_hints(&mut out);
        match event {
            CoreEvent::Start { mono_offset_ns } => self.start(now, mono_offset_ns, &mut out),
            CoreEvent::Request { client, header, body } => {
                self.on_request(now, client, &header, body, &mut out)
            }
            CoreEvent::Message { from, message } => self.on_message(now, from, message, &mut out),
            CoreEvent::Durable { appended } => self.on_log_durable(now, appended, &mut out),
            CoreEvent::LinkUp { peer } => {
                self.coordinator.resend_to_peer(peer, &mut out);
                self.send_hints(now, peer, &mut out);
            }
            CoreEvent::Wake => {}
        }
        self.run_maintenance(now, &mut out);
        while let Some(message) = out.to_self.pop_front() {
            self.on_message(now, self.config.me, message, &mut out);
        }
        if let Some(ceiling) = self.coordinator.versions.clock.take_unlogged_timestamp_bound() {
            self.log.append_record(QuorumRecord::Clock { ceiling }, &mut out);
        }
        self.to_self = to_self;
    }

    fn wake_at_ns(&self) -> Option<u64> {
        let hints = (!self.hints.is_empty()).then_some(self.hints_due_ns);
        [
            self.coordinator.wake_at_ns(self.now),
            self.pushes.wake_at_ns(),
            self.anti_entropy.wake_at_ns(),
            self.reaper.wake_at_ns(),
            hints,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn health(&self) -> StoreStatusCounters {
        StoreStatusCounters {
            keys: self.replica.key_count() as u64,
            open_operations: self.coordinator.n_pending() as u64,
        }
    }

    fn domain(&self) -> Option<SharedStr> {
        self.config.domains.get(usize::from(self.config.me.0)).cloned()
    }
}

impl QuorumCore {
    /// Creates the core for one incarnation. `config` must be validated, and `incarnation` must be
    /// durable and not used before.
    pub fn new(config: QuorumConfig, incarnation: u64) -> QuorumCore {
        let ring =
            HashRing::new(&config.members, config.vnodes).with_failure_domains(&config.domains);
        QuorumCore::with_ring(config, ring, incarnation)
    }

    /// Creates a core with an existing hash ring, which must have been built for the same members,
    /// virtual nodes and failure domains. This is much faster than [`QuorumCore::new`], which
    /// builds the ring.
    pub fn with_ring(config: QuorumConfig, ring: HashRing, incarnation: u64) -> QuorumCore {
        let ns = |ms: u64| ms.saturating_mul(NS_PER_MS);
        let peers = config.members.indices().filter(|peer| *peer != config.me).collect();
        QuorumCore {
            ring,
            coordinator: Coordinator::new(config.clone(), incarnation),
            replica: LocalReplica::default(),
            log: PendingLog::default(),
            hints: HintStore::default(),
            pushes: BackgroundWriteTracker::default(),
            anti_entropy: AntiEntropyScheduler::new(ns(config.upkeep.anti_entropy_ms), peers),
            reaper: TombstoneReaper::new(
                ns(config.upkeep.reap_after_ms),
                ns(config.call_timeout_ms),
            ),
            hints_due_ns: 0,
            now: NodeClockTimes { mono_ns: 0, wall_ns: 0 },
            to_self: VecDeque::new(),
            config,
        }
    }

    /// Returns the newest durable value of `key` on this node, as a read would see it.
    pub fn durable_value(&self, key: &str) -> Option<&VersionedValue> {
        self.replica.read(key).and_then(SiblingSet::newest)
    }

    /// Returns all durable siblings of `key` on this node.
    pub fn siblings(&self, key: &str) -> Option<&SiblingSet> {
        self.replica.read(key)
    }

    fn member_index(&self, name: &str) -> Result<NodeIndex, String> {
        let member = self.config.members.index(name);
        member.ok_or_else(|| {
            format!("a log record refers to `{}`, which is not a member", name.escape_default())
        })
    }

    /// Starts the timers, and writes the configuration and the recovered log contents to the trace.
    ///
    /// The log is traced again because the node may have crashed after an fsync but before tracing
    /// it. The checker would then see acknowledgements for writes that never appear to be durable.
    fn start(&mut self, now: NodeClockTimes, mono_offset_ns: i64, out: &mut StepOutput<'_>) {
        let config = &self.config;
        out.trace(QuorumEvent::Start(QuorumStartEvent {
            n: config.n as u64,
            r: config.r as u64,
            w: config.w as u64,
            write_back: config.write_back,
            versions: config.versions.name().into(),
            reaping: config.upkeep.reaping.name().into(),
            // Peers are contacted round-robin, so this is the interval per peer.
            anti_entropy_ms: config
                .upkeep
                .anti_entropy_ms
                .saturating_mul(config.members.count() as u64 - 1),
            members: config.members.names().to_vec(),
            mono_offset_ns,
        }));
        self.coordinator.versions.clock.start(now.mono_ns);
        self.anti_entropy.start(now.mono_ns);
        for (key, version) in self.replica.take_replayed_purges() {
            let replayed = true;
            out.trace(QuorumEvent::Reap { key, version, replayed });
        }
        let mut tombstones = Vec::new();
        for (key, cell) in self.replica.iter() {
            for stored in cell.iter() {
                out.trace(put_trace_event(key, stored, true));
            }
            tombstones.extend(cell.tombstone_if_only_sibling().map(|_| key.clone()));
        }
        tombstones.iter().for_each(|key| self.schedule_tombstone_purge(now, key));
    }

    fn on_request(
        &mut self,
        now: NodeClockTimes,
        client: ClientRequestId,
        header: &RequestFrameHeader,
        body: RequestBody,
        out: &mut StepOutput<'_>,
    ) {
        match body {
            RequestBody::Replicas { key } => {
                let homes = self.home_replicas(&key);
                let nodes =
                    homes.into_iter().map(|home| self.config.members.name(home).clone()).collect();
                out.reply(client, ReplyBody::Replicas { nodes });
            }
            RequestBody::Get { key } => {
                let homes = self.home_replicas(&key);
                let nearest =
                    homes.iter().find(|home| **home == self.config.me).or(homes.first()).copied();
                let value_replica = nearest.filter(|_| self.config.digest_reads);
                let get = QuorumOpState::Get(CoordinatedGet::new(
                    key,
                    homes,
                    value_replica,
                    self.config.planted,
                ));
                self.coordinator.start_operation(now, client, header, get, out);
            }
            RequestBody::Put { key, value } => {
                self.begin_put(now, client, header, key, Some(value), out)
            }
            RequestBody::Delete { key } => self.begin_put(now, client, header, key, None, out),
            _ => {
                out.reply(
                    client,
                    ReplyBody::failed(
                        "bad-request",
                        "this store does not support this type of request",
                    ),
                );
            }
        }
    }

    fn begin_put(
        &mut self,
        now: NodeClockTimes,
        client: ClientRequestId,
        header: &RequestFrameHeader,
        key: SharedStr,
        value: Option<SharedStr>,
        out: &mut StepOutput<'_>,
    ) {
        let homes = self.home_replicas(&key);
        let put = QuorumOpState::Put(CoordinatedPut::new(key, value, homes));
        self.coordinator.start_operation(now, client, header, put, out);
    }

    fn home_replicas(&self, key: &str) -> Vec<NodeIndex> {
        self.ring.home_replicas(key, self.config.n)
    }

    fn on_message(
        &mut self,
        now: NodeClockTimes,
        from: NodeIndex,
        message: QuorumMessage,
        out: &mut StepOutput<'_>,
    ) {
        match message {
            QuorumMessage::Read { op, key, value_wanted, digest } => {
                let part = match (value_wanted, digest) {
                    (true, _) => ReadReplyContent::Values,
                    (false, true) => ReadReplyContent::Digest,
                    (false, false) => ReadReplyContent::Versions,
                };
                let reply = QuorumMessage::new_read_reply(
                    op,
                    self.replica.read(&key),
                    part,
                    self.replica.max_purged_counter(),
                );
                out.send(from, reply);
            }
            QuorumMessage::ReadReply {
                op,
                version,
                value,
                deleted,
                vector,
                siblings,
                checksum,
                floor,
            } => {
                let has_values = version.is_none() || value.is_some() || deleted;
                let cell = version
                    .map(|version| sibling_set_from_wire(version, value, vector, siblings))
                    .unwrap_or_default();
                let response = ReadResponse { siblings: cell, has_values, checksum, floor };
                self.coordinator.on_read_reply(now, from, op, response, out);
            }
            QuorumMessage::Write { op, key, version, value, vector, siblings } => {
                let cell = sibling_set_from_wire(version, value, vector, siblings);
                self.on_replica_write(from, op, key, &cell, out);
            }
            QuorumMessage::WriteReply { op } => self.on_write_reply(now, from, op, out),
            QuorumMessage::Compare { after, until, held } => self.on_anti_entropy_compare(
                now,
                from,
                (after.as_ref(), until.as_ref()),
                &held,
                out,
            ),
            QuorumMessage::Want { keys } => {
                keys.iter().for_each(|key| self.send_repair(now, from, key, out))
            }
            QuorumMessage::Fence { op, key } => {
                let reply = QuorumMessage::FenceReply {
                    op,
                    last: self.coordinator.last_op_id(),
                    closed: self.coordinator.all_finished_up_to(self.pushes.oldest_in_flight()),
                    hinted: self.hints.contains_key(&key, &self.config.members),
                };
                out.send(from, reply);
            }
            QuorumMessage::FenceReply { op, last, closed, hinted } => {
                if op.incarnation == self.coordinator.last_op_id().incarnation {
                    self.reaper.record_member_progress(
                        from,
                        op,
                        (last, closed, hinted),
                        &self.config.members,
                        out,
                    );
                }
            }
            QuorumMessage::Reap { key, version, fences } => {
                self.replica.log_tombstone_purge(&key, &version, fences, &mut self.log, out)
            }
        }
    }

    fn on_replica_write(
        &mut self,
        from: NodeIndex,
        op: OpId,
        key: SharedStr,
        siblings: &SiblingSet,
        out: &mut StepOutput<'_>,
    ) {
        for stored in siblings.iter() {
            self.coordinator.versions.clock.observe_timestamp(stored.version.counter);
        }
        match self.replica.write(key, siblings, AckRecipient { to: from, op }, &mut self.log, out) {
            ReplicaWriteResult::Pending if self.config.planted.has(Bug::Q15) => {
                out.send(from, QuorumMessage::WriteReply { op })
            }
            ReplicaWriteResult::Durable => out.send(from, QuorumMessage::WriteReply { op }),
            ReplicaWriteResult::Pending | ReplicaWriteResult::Refused => {}
        }
    }

    fn on_write_reply(
        &mut self,
        now: NodeClockTimes,
        from: NodeIndex,
        op: OpId,
        out: &mut StepOutput<'_>,
    ) {
        if op.incarnation != self.coordinator.last_op_id().incarnation
            || self.coordinator.on_write_reply(now, from, op, out)
        {
            return;
        }
        let Some(push) = self.pushes.on_ack(from, op.number) else {
            return self.reaper.on_tombstone_ack(from, op, &self.config.members, out);
        };
        match push.cause {
            BackgroundWriteCause::Hint => {
                let disk = (&self.config.members, &mut self.log);
                self.hints.on_delivered(from, &push.key, &push.cell, disk, out);
                self.send_hints(now, from, out);
            }
            BackgroundWriteCause::Repair => {
                if let Some(newest) = push.cell.newest() {
                    out.trace(QuorumEvent::Repair {
                        to: self.config.members.name(from).clone(),
                        key: push.key,
                        version: newest.version.clone(),
                    });
                }
            }
        }
    }

    fn on_log_durable(
        &mut self,
        now: NodeClockTimes,
        n_durable_records: u64,
        out: &mut StepOutput<'_>,
    ) {
        while let Some(DurableRecord { number, entry, waiters }) =
            self.log.pop_durable(n_durable_records)
        {
            match entry {
                QuorumRecord::Put { key, stored } => {
                    out.trace(put_trace_event(&key, &stored, false));
                    self.replica.on_put_durable(number, &key, stored);
                    self.schedule_tombstone_purge(now, &key);
                }
                QuorumRecord::Hint { to, key, stored } => {
                    out.trace(QuorumEvent::HintStore { to, key, version: stored.version })
                }
                QuorumRecord::HintEnd { to, key } => {
                    if let Some(to) = self.config.members.index(&to) {
                        self.hints.on_removal_durable(number, to, &key);
                    }
                }
                QuorumRecord::Reap { key, version, fences } => {
                    if self.replica.on_purge_durable(
                        number,
                        &key,
                        &version,
                        &fences,
                        &self.config.members,
                    ) {
                        let replayed = false;
                        out.trace(QuorumEvent::Reap { key, version, replayed });
                    }
                }
                QuorumRecord::Clock { ceiling } => {
                    self.coordinator.versions.clock.on_timestamp_bound_durable(ceiling);
                    self.coordinator.retry_puts_waiting_for_clock(now, out);
                }
            }
            for waiter in waiters {
                out.send(waiter.to, QuorumMessage::WriteReply { op: waiter.op });
            }
        }
    }
}

fn put_trace_event(key: &SharedStr, stored: &VersionedValue, replayed: bool) -> QuorumEvent {
    QuorumEvent::Put {
        key: key.clone(),
        version: stored.version.clone(),
        value_id: value_id(stored.value.as_ref()),
        durable: true,
        replayed,
        vector: stored.vector.clone(),
    }
}
