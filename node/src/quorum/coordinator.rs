//! The coordinator, which tracks this node's pending client operations from request to reply.
//!
//! The protocol of each operation is in `put` and `get`; this module adds replica responses,
//! deadlines and tracing. A put that is answered before all home replicas have acknowledged it is
//! kept as a [`LingeringPut`] for one call timeout. Most acknowledgements arrive shortly
//! afterwards, and those that are still missing become hints.

mod ending;

use std::collections::{BTreeMap, BTreeSet};

use super::cell::{Cell, Stored};
use super::config::QuorumConfig;
use super::get::Step;
use super::message::{OpId, Shown};
use super::outgoing::Outgoing;
use super::version_source::{Made, VersionSource};
use super::work::{Trail, Work};
use crate::bugs::Bug;
use crate::core::{ClientRef, Now};
use crate::members::{NodeIndex, Text};
use crate::message::{Outcome, RequestHeader};
use crate::trace::{ReplySeen, TraceEvent, value_id};

/// Maximum number of pending operations. A synchronous client has one, so thousands mean that
/// operations are not completing.
const OPEN_MAX: usize = 8192;

/// Maximum total size of the keys and values in pending operations.
const OPEN_BYTES_MAX: usize = 128 << 20;

const NS_PER_MS: u64 = 1_000_000;

/// Coordinates the client operations of one incarnation of a node.
#[derive(Debug)]
pub(super) struct Coordinator {
    config: QuorumConfig,
    incarnation: u64,
    pub(super) versions: VersionSource,
    /// Pending operations by number. Boxed, because each response removes and reinserts its
    /// operation.
    open: BTreeMap<u64, Box<Open>>,
    open_bytes: usize,
    trails: BTreeMap<u64, Trail>,
    trail_bytes: usize,
    /// Timers as (time, operation number): operation deadlines, call timeouts and expiries of
    /// lingering puts.
    agenda: BTreeSet<(u64, u64)>,
    /// Puts that are waiting for the hybrid clock to issue a version.
    parked: BTreeSet<u64>,
    last_op: u64,
    /// Writes that home replicas did not acknowledge; the core turns them into hints.
    unacknowledged: Vec<(NodeIndex, Text, Stored)>,
}

#[derive(Debug)]
struct Open {
    client: ClientRef,
    /// Monotonic time at which the request arrived.
    begun_ns: u64,
    /// Monotonic time at which the operation times out.
    deadline_ns: u64,
    timeout_ms: u64,
    /// The time of the operation's entry in `timers`.
    wake_ns: u64,
    /// The operation's name in the trace.
    name: Text,
    work: Work,
}

impl Coordinator {
    pub(super) fn new(config: QuorumConfig, incarnation: u64) -> Coordinator {
        let versions = VersionSource::new(&config, incarnation);
        Coordinator {
            config,
            incarnation,
            versions,
            open: BTreeMap::new(),
            open_bytes: 0,
            trails: BTreeMap::new(),
            trail_bytes: 0,
            agenda: BTreeSet::new(),
            parked: BTreeSet::new(),
            last_op: 0,
            unacknowledged: Vec::new(),
        }
    }

    pub(super) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Returns the time at which [`Coordinator::handle_timers`] next has work to do.
    pub(super) fn wake_at_ns(&self, now: Now) -> Option<u64> {
        let rest = self.versions.clock.rest_ends_ns(self.versions.wall_ns(now), now.mono_ns);
        let rest = rest.filter(|_| !self.parked.is_empty());
        self.agenda.first().map(|(at_ns, _)| *at_ns).into_iter().chain(rest).min()
    }

    /// Allocates an operation ID for a background write or a reaping attempt.
    pub(super) fn next_op(&mut self) -> OpId {
        self.last_op += 1;
        self.op_id(self.last_op)
    }

    /// Returns the most recently allocated operation ID.
    pub(super) fn last(&self) -> OpId {
        self.op_id(self.last_op)
    }

    /// Returns the highest ID up to which all operations have finished. `first_push` is the number
    /// of the oldest pending background write.
    pub(super) fn closed(&self, first_push: Option<u64>) -> OpId {
        let first_open = self.open.first_key_value().map(|(number, _)| *number);
        let first_trail = self.trails.first_key_value().map(|(number, _)| *number);
        let first = first_open.into_iter().chain(first_trail).chain(first_push).min();
        self.op_id(first.map_or(self.last_op, |first| first - 1))
    }

    /// Removes and returns the writes that home replicas did not acknowledge.
    pub(super) fn take_unacknowledged(&mut self) -> Vec<(NodeIndex, Text, Stored)> {
        std::mem::take(&mut self.unacknowledged)
    }

    /// Starts a client operation and sends its first requests, or rejects it if the node is
    /// overloaded.
    pub(super) fn begin(
        &mut self,
        now: Now,
        client: ClientRef,
        header: &RequestHeader,
        work: Work,
        out: &mut Outgoing<'_>,
    ) {
        if self.open.len() >= OPEN_MAX || self.open_bytes + work.byte_count() > OPEN_BYTES_MAX {
            let message = format!("{} operations are already in progress", self.open.len());
            return out.reply(client, Outcome::failed("overloaded", message));
        }
        self.last_op += 1;
        self.open_bytes += work.byte_count();
        let timeout_ms = header.deadline_ms.unwrap_or(u64::MAX).min(self.config.op_timeout_ms);
        let deadline_ns = now.mono_ns.saturating_add(timeout_ms.saturating_mul(NS_PER_MS));
        let begun_ns = now.mono_ns;
        let name = self.op_name(self.last_op);
        let open =
            Box::new(Open { client, begun_ns, deadline_ns, timeout_ms, wake_ns: 0, name, work });
        if matches!(open.work, Work::Put(_)) && !self.versions.asks_replicas() {
            self.assign(now, self.last_op, open, out);
        } else {
            self.call(now, self.last_op, open, out);
        }
    }

    /// Sends an operation's outstanding requests to the replicas and restarts its timer.
    fn call(&mut self, now: Now, number: u64, open: Box<Open>, out: &mut Outgoing<'_>) {
        for (home, message) in open.work.calls(self.op_id(number)) {
            out.send(home, message);
        }
        self.wait(now, number, open);
    }

    /// Stores an operation as pending, with a timer for its call timeout or its deadline, whichever
    /// is earlier.
    fn wait(&mut self, now: Now, number: u64, mut open: Box<Open>) {
        self.agenda.remove(&(open.wake_ns, number));
        let call_ends_ns =
            now.mono_ns.saturating_add(self.config.call_timeout_ms.saturating_mul(NS_PER_MS));
        open.wake_ns = call_ends_ns.min(open.deadline_ns);
        self.agenda.insert((open.wake_ns, number));
        self.open.insert(number, open);
    }

    /// Resends the unanswered requests to a reconnected `peer`, because the earlier ones may have
    /// been lost.
    pub(super) fn call_again(&mut self, peer: NodeIndex, out: &mut Outgoing<'_>) {
        for (number, open) in &self.open {
            if self.parked.contains(number) {
                continue;
            }
            let calls = open.work.calls(self.op_id(*number));
            for (_, message) in calls.into_iter().filter(|(home, _)| *home == peer) {
                out.send(peer, message);
            }
        }
    }

    /// Handles a replica's response to a read or version read.
    pub(super) fn on_read_reply(
        &mut self,
        now: Now,
        from: NodeIndex,
        op: OpId,
        shown: Shown,
        out: &mut Outgoing<'_>,
    ) {
        for stored in shown.cell.iter() {
            self.versions.clock.observe(stored.version.counter);
        }
        let Some(mut open) = self.take(op) else { return };
        let number = op.number;
        match &mut open.work {
            Work::Put(put) => {
                if put.on_version(from, &shown, self.config.majority()) {
                    self.assign(now, number, open, out);
                } else {
                    self.put_back(number, open);
                }
            }
            Work::Get(get) => match get.on_reply(from, shown, self.config.r) {
                Step::Wait => self.put_back(number, open),
                Step::Decide => self.decide_get(now, number, open, out),
                Step::Disagree => self.call(now, number, open, out),
            },
        }
    }

    /// Assigns a version to a put and sends the value, or parks the put until the clock is ready.
    fn assign(&mut self, now: Now, number: u64, mut open: Box<Open>, out: &mut Outgoing<'_>) {
        let Work::Put(put) = &mut open.work else { return };
        let seen = put.seen();
        match self.versions.next(now, &seen) {
            Made::Version(version, vector) => {
                let (op, key) = (open.name.clone(), put.key.clone());
                out.trace(TraceEvent::Assign {
                    op,
                    key,
                    version: version.clone(),
                    value_id: value_id(put.value.as_ref()),
                    vector: vector.clone(),
                    begun_ns: Some(open.begun_ns),
                });
                put.assign(version, vector);
                self.parked.remove(&number);
                self.call(now, number, open, out);
            }
            Made::NotYet => {
                self.parked.insert(number);
                self.wait(now, number, open);
            }
            Made::Exhausted => {
                let message = format!(
                    "cannot assign a higher version: the key's version counter (now {}) or its \
                     version vector has reached its limit",
                    seen.counter
                );
                self.finish(now, number, open, Outcome::failed("version-exhausted", message), out);
            }
        }
    }

    /// Retries version assignment for the puts that are waiting for the hybrid clock.
    pub(super) fn try_parked(&mut self, now: Now, out: &mut Outgoing<'_>) {
        for number in std::mem::take(&mut self.parked) {
            if let Some(open) = self.open.remove(&number) {
                self.assign(now, number, open, out);
            }
        }
    }

    /// Handles a get that has R replies: returns its result, or first writes it back to W replicas.
    fn decide_get(&mut self, now: Now, number: u64, mut open: Box<Open>, out: &mut Outgoing<'_>) {
        let op = open.name.clone();
        let Work::Get(get) = &mut open.work else { return };
        out.trace(TraceEvent::Get {
            op: op.clone(),
            key: get.key.clone(),
            replies: get
                .replies()
                .iter()
                .map(|reply| self.reply_seen(reply.from, &reply.shown.cell))
                .collect(),
        });
        let Some(newest) = get.found().newest().filter(|_| self.config.write_back) else {
            return self.finish_get(now, number, open, out);
        };
        let holders = get.holders().len();
        let needed = holders < self.config.holders_enough();
        out.trace(TraceEvent::WriteBack {
            op,
            key: get.key.clone(),
            version: newest.version.clone(),
            needed,
            holders,
        });
        if !needed {
            return self.finish_get(now, number, open, out);
        }
        get.write_back();
        // Replicas that replied with the version hold it durably and count towards W. If they alone
        // reach W, the configuration is unsound anyway (W + majority <= N or R + W <= N), but the
        // other replicas still get the write-back.
        let is_done = holders >= self.config.w || self.config.planted.has(Bug::Q04);
        self.call(now, number, open, out);
        if is_done && let Some(open) = self.open.remove(&number) {
            self.finish_get(now, number, open, out);
        }
    }

    fn reply_seen(&self, from: NodeIndex, cell: &Cell) -> ReplySeen {
        let mut versions = cell.versions();
        ReplySeen {
            node: self.config.members.name(from).clone(),
            version: versions.pop(),
            siblings: versions,
        }
    }

    /// Handles a replica's acknowledgement that it durably holds the write or a superseding one.
    /// Returns false if `op` is not a pending or lingering client operation.
    pub(super) fn on_write_reply(
        &mut self,
        now: Now,
        from: NodeIndex,
        op: OpId,
        out: &mut Outgoing<'_>,
    ) -> bool {
        let Some(mut open) = self.take(op) else {
            return op.incarnation == self.incarnation && self.on_trail(from, op.number);
        };
        let mut w = self.config.w;
        if self.config.planted.has(Bug::Q01)
            && (from == self.config.me || open.work.acks().contains(&self.config.me))
        {
            w -= 1;
        }
        match &mut open.work {
            Work::Put(put) => match put.on_ack(from, w).then(|| put.version().cloned()).flatten() {
                Some(version) => {
                    self.finish(now, op.number, open, Outcome::Stored { version }, out)
                }
                None => self.put_back(op.number, open),
            },
            Work::Get(get) => {
                if get.on_ack(from, w) {
                    self.finish_get(now, op.number, open, out);
                } else {
                    self.put_back(op.number, open);
                }
            }
        }
        true
    }

    /// Fails operations that are past their deadline, resends timed-out requests, and turns expired
    /// lingering puts into hints.
    pub(super) fn keep_time(&mut self, now: Now, out: &mut Outgoing<'_>) {
        while let Some((at_ns, number)) =
            self.agenda.first().copied().filter(|(at_ns, _)| *at_ns <= now.mono_ns)
        {
            self.agenda.remove(&(at_ns, number));
            if let Some(trail) = self.end_trail(number) {
                self.leave(&trail.key, &trail.cell, &trail.missing);
                continue;
            }
            let mut open = self
                .open
                .remove(&number)
                .expect("the agenda names open operations and trails only");
            if now.mono_ns >= open.deadline_ns {
                let outcome = self.timed_out(&open);
                self.finish(now, number, open, outcome, out);
                continue;
            }
            if let Work::Get(get) = &mut open.work {
                get.ask_all_for_values();
            }
            if self.config.planted.has(Bug::Q08)
                && let Some(outcome) = self.count_hints(&mut open)
            {
                self.finish(now, number, open, outcome, out);
                continue;
            }
            if self.parked.contains(&number) {
                self.wait(now, number, open);
            } else {
                self.call(now, number, open, out);
            }
        }
        if !self.parked.is_empty() {
            self.try_parked(now, out);
        }
    }

    /// Planted bug Q08: stores hints for unresponsive home replicas and counts each hint as an
    /// acknowledgement.
    fn count_hints(&mut self, open: &mut Open) -> Option<Outcome> {
        let Work::Put(put) = &mut open.work else { return None };
        let (cell, missing) = put.missing()?;
        self.leave(&put.key, cell, &missing);
        let mut hinted = missing.into_iter().filter(|home| *home != self.config.me);
        let is_done = hinted.any(|home| put.on_ack(home, self.config.w));
        put.version().filter(|_| is_done).cloned().map(|version| Outcome::Stored { version })
    }

    /// Removes and returns a pending operation; `None` if it has finished or belongs to another
    /// incarnation.
    fn take(&mut self, op: OpId) -> Option<Box<Open>> {
        if op.incarnation != self.incarnation {
            return None;
        }
        self.open.remove(&op.number)
    }

    fn put_back(&mut self, number: u64, open: Box<Open>) {
        self.open.insert(number, open);
    }

    fn op_id(&self, number: u64) -> OpId {
        OpId { incarnation: self.incarnation, number }
    }

    fn op_name(&self, number: u64) -> Text {
        format!("{}/{}/{number}", self.config.members.name(self.config.me), self.incarnation).into()
    }
}
