//! Serves reads without a log entry (Ongaro 2014, §6.4). A read is confirmed by a heartbeat round
//! (ReadIndex), relies on a leader lease, or is served locally with no check.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::config::Reads;
use super::core::{NS_PER_MS, RaftCore, Step};
use super::forward::Forwarded;
use super::machine::version;
use super::message::RaftBody;
use crate::bugs::Bug;
use crate::core::{ClientRef, Now};
use crate::members::Text;
use crate::message::{Outcome, Part, RequestHeader};
use crate::trace::RaftEvent;

/// Maximum number of pending reads.
const OPEN_MAX: usize = 8192;

/// Lease length, in tenths of the election timeout. The remaining 10 % allows for response time and
/// clock drift.
const LEASE_TENTHS: u64 = 9;

/// A leader's heartbeat rounds and the lease that they grant.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    last: u64,
    /// Number and wall-clock start time of each round that no quorum has acknowledged yet.
    begun: VecDeque<(u64, u64)>,
    /// Wall-clock time at which the lease expires.
    lease_until_wall_ns: u64,
    /// True once a leadership transfer began in this term, after which an election may start at any
    /// time.
    pub(super) is_lease_revoked: bool,
}

impl Rounds {
    /// Starts a new round and returns its number.
    pub(super) fn begin(&mut self, now: Now) -> u64 {
        self.last += 1;
        self.begun.push_back((self.last, now.wall_ns));
        self.last
    }

    /// Records that a quorum acknowledged `round`. The lease runs from the start of that round.
    fn confirm(&mut self, round: u64, lease_ns: u64) {
        while let Some((_, wall_ns)) =
            self.begun.front().copied().filter(|(begun, _)| *begun <= round)
        {
            self.begun.pop_front();
            self.lease_until_wall_ns = wall_ns.saturating_add(lease_ns);
        }
    }

    /// Returns the number of the latest round.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    fn has_lease(&self, now: Now) -> bool {
        !self.is_lease_revoked && now.wall_ns < self.lease_until_wall_ns
    }
}

/// The reads that have not been answered yet.
#[derive(Debug, Default)]
pub(super) struct OpenReads {
    open: BTreeMap<u64, Read>,
    /// Pairs of deadline and read ID.
    agenda: BTreeSet<(u64, u64)>,
    last: u64,
    /// Reads that arrived after the current heartbeat round began.
    waiting: Vec<u64>,
    asked: Option<Asked>,
    /// Reads that wait for a read index from another node, the leader.
    pub(super) forwarded: Forwarded,
}

#[derive(Debug)]
struct Read {
    asker: Asker,
    begun_ns: u64,
    deadline_ns: u64,
}

/// The client or member that waits for a read.
#[derive(Debug)]
pub(super) enum Asker {
    /// A client of this node.
    Client { client: ClientRef, wanted: Wanted, name: Option<Text>, sequence: Option<u64> },
    /// A follower that needs a read index for its own clients.
    Member { member: Text, id: u64 },
}

/// The key or keys that a client reads.
#[derive(Debug)]
pub(super) enum Wanted {
    /// The value of a key.
    Key(Text),
    /// A read-only transaction, which reads several keys atomically.
    Parts(Vec<Part>),
}

/// Reads that wait for a quorum to acknowledge one heartbeat round.
#[derive(Debug)]
struct Asked {
    round: u64,
    /// The commit index when the round began, which was after all these reads arrived.
    index: u64,
    reads: Vec<u64>,
}

impl Wanted {
    /// Returns the first key, because the trace names only one key per read.
    fn first_key(&self) -> Text {
        match self {
            Wanted::Key(key) => key.clone(),
            Wanted::Parts(parts) => parts.first().map_or("".into(), |part| part.key().clone()),
        }
    }
}

impl OpenReads {
    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        self.agenda.first().map(|(at_ns, _)| *at_ns)
    }

    pub(super) fn count(&self) -> usize {
        self.open.len()
    }

    /// Queues these reads for the next heartbeat round.
    pub(super) fn wait(&mut self, reads: Vec<u64>) {
        self.waiting.extend(reads);
    }

    fn add(&mut self, read: Read) -> u64 {
        self.last += 1;
        self.agenda.insert((read.deadline_ns, self.last));
        self.open.insert(self.last, read);
        self.last
    }

    fn take(&mut self, number: u64) -> Option<Read> {
        let read = self.open.remove(&number)?;
        self.agenda.remove(&(read.deadline_ns, number));
        Some(read)
    }
}

impl RaftCore {
    pub(super) fn begin_read(
        &mut self,
        step: &mut Step<'_>,
        client: ClientRef,
        header: RequestHeader,
        wanted: Wanted,
    ) {
        let read = Read {
            begun_ns: step.now.mono_ns,
            deadline_ns: self.deadline_ns(step.now, &header),
            asker: Asker::Client { client, wanted, name: header.client, sequence: header.seq },
        };
        if self.config.reads == Reads::Local {
            return self.serve(step, &read, self.applied, Reads::Local);
        }
        if self.config.reads == Reads::Lease && self.may_read_by_lease(step.now) {
            return self.serve(step, &read, self.commit, Reads::Lease);
        }
        let leads = self.leading().is_some();
        if leads && self.has(Bug::R15) {
            return self.serve(step, &read, self.commit, Reads::ReadIndex);
        }
        if !leads && (self.leader.is_none() || !self.is_voter()) {
            return step.reply(client, Outcome::not_leader(self.leader_node()));
        }
        if self.reads.count() >= OPEN_MAX {
            let message = format!("{} reads are already in progress", self.reads.count());
            return step.reply(client, Outcome::failed("overloaded", message));
        }
        let number = self.reads.add(read);
        if leads {
            self.reads.waiting.push(number);
            self.ask_for_reads(step);
        } else {
            self.reads.forwarded.wait(number);
            self.ask_leader(step);
        }
    }

    /// Starts a ReadIndex read on the leader for another member. A majority always confirms it.
    pub(super) fn begin_confirmed_read(&mut self, step: &mut Step<'_>, asker: Asker) {
        if self.reads.count() >= OPEN_MAX {
            return; // the requester will retry
        }
        let begun_ns = step.now.mono_ns;
        let number = self.reads.add(Read {
            asker,
            begun_ns,
            deadline_ns: begun_ns
                .saturating_add(self.config.op_timeout_ms.saturating_mul(NS_PER_MS)),
        });
        self.reads.waiting.push(number);
        self.ask_for_reads(step);
    }

    /// Returns whether the lease is valid on the leader's wall clock and the commit index is
    /// current.
    fn may_read_by_lease(&self, now: Now) -> bool {
        self.has_committed_in_its_term()
            && self.leading().is_some_and(|leader| leader.rounds.has_lease(now))
    }

    /// Starts a heartbeat round for the waiting reads, unless one is in progress or the leader has
    /// not yet committed in its term.
    pub(super) fn ask_for_reads(&mut self, step: &mut Step<'_>) {
        if self.reads.asked.is_some()
            || self.reads.waiting.is_empty()
            || !(self.has_committed_in_its_term() || self.has(Bug::R16))
        {
            return;
        }
        self.send_heartbeats(step);
        let Some(leader) = self.leading() else { return };
        self.reads.asked = Some(Asked {
            round: leader.rounds.last,
            index: self.commit,
            reads: std::mem::take(&mut self.reads.waiting),
        });
        self.settle_rounds(step);
    }

    /// Extends the lease and serves reads for the heartbeat rounds that a quorum has acknowledged.
    pub(super) fn settle_rounds(&mut self, step: &mut Step<'_>) {
        let tenths = if self.has(Bug::R17) { 4 * LEASE_TENTHS } else { LEASE_TENTHS };
        let lease_ns = self.config.election_ms.saturating_mul(NS_PER_MS) / 10 * tenths;
        let own = self.member().clone();
        let (_, membership) = self.configs.latest();
        let Some(leader) = self.leading() else { return };
        let answered = |member: &Text| match leader.progress.get(member) {
            Some(progress) => progress.round,
            None if *member == own => leader.rounds.last,
            None => 0,
        };
        let confirmed = membership.quorum_index(answered);
        if let Some(leader) = self.leader_mut() {
            leader.rounds.confirm(confirmed, lease_ns);
        }
        if let Some(Asked { index, reads, .. }) =
            self.reads.asked.take_if(|asked| asked.round <= confirmed)
        {
            self.serve_all(step, reads, index);
            self.ask_for_reads(step);
        }
    }

    /// Answers the reads whose read index was confirmed as `index`.
    pub(super) fn serve_all(&mut self, step: &mut Step<'_>, reads: Vec<u64>, index: u64) {
        for number in reads {
            if let Some(read) = self.reads.take(number) {
                self.serve(step, &read, index, Reads::ReadIndex);
            }
        }
    }

    /// Answers a read from the state machine, which has applied `index`.
    fn serve(&mut self, step: &mut Step<'_>, read: &Read, index: u64, basis: Reads) {
        let (client, wanted, name, sequence) = match &read.asker {
            Asker::Member { member, id } => {
                let (member, id) = (member.clone(), *id);
                return self.send(step, &member, RaftBody::Index { id, index });
            }
            Asker::Client { client, wanted, name, sequence } => (*client, wanted, name, *sequence),
        };
        step.trace(RaftEvent::Read {
            client: name.clone(),
            sequence,
            key: wanted.first_key(),
            index,
            applied: self.applied,
            basis: basis.name(),
            begun_ns: read.begun_ns,
            term: self.hard.term,
        });
        let outcome = match wanted {
            Wanted::Key(key) => {
                let held = self.machine.get(key);
                Outcome::Value {
                    value: held.map(|held| held.value.clone()),
                    version: held.map(|held| version(held.at)),
                }
            }
            Wanted::Parts(parts) => {
                let at = (self.applied, self.log.term_at(self.applied).unwrap_or(0));
                self.machine.read_all(at, parts).outcome()
            }
        };
        step.reply(client, outcome);
    }

    /// Fails all pending client reads, which is safe because reads change nothing. Members retry
    /// theirs.
    pub(super) fn abandon_reads(&mut self, step: &mut Step<'_>) {
        for read in std::mem::take(&mut self.reads.open).into_values() {
            if let Asker::Client { client, .. } = read.asker {
                step.reply(client, Outcome::not_leader(self.leader_node()));
            }
        }
        self.reads.agenda.clear();
        self.reads.waiting.clear();
        self.reads.asked = None;
    }

    pub(super) fn end_late_reads(&mut self, step: &mut Step<'_>) {
        while let Some((_, number)) =
            self.reads.agenda.first().copied().filter(|(at_ns, _)| *at_ns <= step.now.mono_ns)
        {
            let Some(read) = self.reads.take(number) else { return };
            self.reads.waiting.retain(|waiting| *waiting != number);
            if let Asker::Client { client, .. } = read.asker {
                let message = "a majority did not confirm this node's leadership in time";
                step.reply(client, Outcome::failed("no-quorum", message));
            }
        }
    }
}
