//! Takes, sends and installs snapshots to compact the log (Ongaro and Ousterhout 2014, §7).
//!
//! Some entries before the snapshot stay in the log, so that a slightly lagging follower needs no
//! snapshot.

use super::core::{RaftCore, Step};
use super::entry::Command;
use super::machine::Machine;
use super::membership::{Configs, Membership};
use super::message::{RaftBody, SnapshotPart};
use super::record::{self, Record, encode, first_part};
use crate::bugs::Bug;
use crate::core::Now;
use crate::members::Text;
use crate::trace::{Place, RaftEvent};

/// Snapshot bytes per message, before JSON escaping. A frame holds more than six times as much.
const PART_BYTES_MAX: usize = 128 << 10;

/// Compaction keeps at least `--snapshot-every` divided by this many entries.
const KEPT_PART: u64 = 4;

/// A serialised state machine and the log position at which it was taken.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    /// Index and term of the last entry that the snapshot covers.
    pub(super) last: Place,
    /// The configuration as of `last`.
    membership: Membership,
    data: Text,
}

impl Default for Snapshot {
    fn default() -> Snapshot {
        Snapshot { last: (0, 0), membership: Membership::default(), data: "".into() }
    }
}

/// A snapshot that is being assembled from chunks, read from disk or sent by a leader.
#[derive(Debug)]
pub(super) struct Incoming {
    last: Place,
    membership: Membership,
    length: u64,
    data: String,
}

impl Incoming {
    pub(super) fn new(last: Place, membership: Membership, length: u64) -> Incoming {
        Incoming { last, membership, length, data: String::new() }
    }

    fn is_complete(&self) -> bool {
        self.data.len() as u64 >= self.length
    }
}

/// A snapshot being sent to a follower. The transfer continues even if a newer snapshot is taken.
#[derive(Debug)]
pub(super) struct Delivery {
    snapshot: Snapshot,
    offset: usize,
}

impl Delivery {
    pub(super) fn new(snapshot: &Snapshot) -> Delivery {
        Delivery { snapshot: snapshot.clone(), offset: 0 }
    }

    /// Returns the chunk that the follower needs next.
    pub(super) fn part(&self) -> SnapshotPart {
        let Snapshot { last, membership, data } = &self.snapshot;
        SnapshotPart {
            last: *last,
            membership: membership.clone(),
            offset: self.offset as u64,
            length: data.len() as u64,
            data: first_part(&data[self.offset..], PART_BYTES_MAX).into(),
        }
    }

    /// Moves to the offset that the follower requested. Returns false for a stale or invalid reply.
    pub(super) fn goes_on(&mut self, index: u64, next: u64) -> bool {
        let next = usize::try_from(next).unwrap_or(usize::MAX);
        let is_news = index == self.snapshot.last.0
            && next != self.offset
            && self.snapshot.data.is_char_boundary(next);
        if is_news {
            self.offset = next;
        }
        is_news
    }

    /// Returns whether a follower whose log reaches `index` no longer needs this snapshot.
    pub(super) fn is_contained_in(&self, index: u64) -> bool {
        index >= self.snapshot.last.0
    }
}

impl RaftCore {
    /// Snapshots the state machine at the applied index and compacts the log.
    pub(super) fn take_snapshot(&mut self, step: &mut Step<'_>) {
        let last_index =
            self.applied + u64::from(self.has(Bug::R22) && self.log.last_index() > self.applied);
        let Some(term_at) = self.log.term_at(last_index) else { return };
        self.snapshot = Snapshot {
            last: (last_index, term_at),
            membership: self.configs.at(self.applied).clone(),
            data: self.machine.encode().into(),
        };
        step.trace(RaftEvent::SnapTake {
            index: self.applied,
            term_at,
            state_hash: self.machine.hash(),
        });
        self.log.compact(self.compaction_index(step.now));
        self.configs.forget_before(self.applied);
        self.compact_disk(step);
    }

    /// Returns the index up to which the log may be discarded. A leader keeps the entries that an
    /// active follower lacks, up to one snapshot interval: under load a follower always lags a
    /// little, and sending it a snapshot each time would add to the lag.
    fn compaction_index(&self, now: Now) -> u64 {
        let every = self.config.snapshot_every;
        let enough = self.applied.saturating_sub(every / KEPT_PART);
        let slowest = self.slowest_heard(now).unwrap_or(enough);
        slowest.clamp(self.applied.saturating_sub(every).min(enough), enough)
    }

    /// Rewrites the write-ahead log with only the records that are still needed.
    fn compact_disk(&mut self, step: &mut Step<'_>) {
        let acquaintance = &self.acquaintance;
        let mut records = vec![encode(&Record::Identity(acquaintance.identity.clone()))];
        if acquaintance.is_confirmed {
            records.push(encode(&Record::Confirmed {}));
        }
        records.extend(
            acquaintance.births.iter().map(|(member, birth)| {
                encode(&Record::Met { member: member.clone(), birth: *birth })
            }),
        );
        records.push(encode(&self.hard_record()));
        let Snapshot { last, membership, data } = &self.snapshot;
        records.push(encode(&Record::Snapshot {
            last: *last,
            membership: membership.clone(),
            length: data.len() as u64,
        }));
        records.extend(record::parts(data).map(|part| encode(&Record::Part(part))));
        records.push(encode(&Record::Base(self.log.base())));
        records.extend(self.log.entries().map(|entry| encode(&Record::Entry(entry.clone()))));
        self.record_compaction(step, records);
    }

    /// Loads one snapshot chunk from disk, and restores the snapshot once it is complete.
    pub(super) fn load_part(&mut self, part: &Text) -> Result<(), String> {
        let mut incoming = self.incoming.take().ok_or(
            "the log contains a snapshot chunk that does not follow the start of a snapshot",
        )?;
        incoming.data.push_str(part);
        if !incoming.is_complete() {
            self.incoming = Some(incoming);
            return Ok(());
        }
        self.machine = Machine::decode(&incoming.data)?;
        self.log.reset(incoming.last);
        self.stand_on(incoming);
        Ok(())
    }

    /// Resets the configurations and the commit and applied indexes to match a restored snapshot.
    fn stand_on(&mut self, incoming: Incoming) {
        let Incoming { last, membership, data, .. } = incoming;
        self.configs = Configs::new(last.0, membership.clone());
        for entry in self.log.entries() {
            if let Command::Config(later) = entry.command()
                && entry.index() > last.0
            {
                self.configs.push(entry.index(), later.clone());
            }
        }
        self.snapshot = Snapshot { last, membership, data: data.into() };
        self.commit = self.commit.max(last.0);
        self.applied = last.0;
    }

    pub(super) fn on_snapshot(&mut self, step: &mut Step<'_>, from: &Text, part: SnapshotPart) {
        if part.last.0 <= self.commit && !self.has(Bug::R25) {
            // The snapshot holds nothing new: entries committed here match the leader's log.
            let last = (self.commit, self.log.term_at(self.commit).unwrap_or(0));
            return self.send_after_all(step, from, RaftBody::Appended { last });
        }
        let mut incoming = match self
            .incoming
            .take()
            .filter(|incoming| incoming.last == part.last && incoming.length == part.length)
        {
            Some(incoming) => incoming,
            None => Incoming::new(part.last, part.membership, part.length),
        };
        if part.offset == incoming.data.len() as u64 {
            incoming.data.push_str(&part.data);
        }
        if incoming.is_complete() {
            return self.install(step, from, incoming);
        }
        let (index, next) = (incoming.last.0, incoming.data.len() as u64);
        self.incoming = Some(incoming);
        self.send_after_hard(step, from, RaftBody::SnapshotReply { index, next });
    }

    /// Replaces the state machine with a received snapshot. Later log entries are kept only if the
    /// log contains the snapshot's last entry.
    fn install(&mut self, step: &mut Step<'_>, from: &Text, incoming: Incoming) {
        let Ok(machine) = Machine::decode(&incoming.data) else {
            // The leader runs a different build. Ignoring the snapshot is safe: the leader resends
            // it.
            return;
        };
        let last = incoming.last;
        if !self.has(Bug::R24) {
            self.machine = machine;
        }
        let keeps_suffix =
            self.log.holds(last) || (self.has(Bug::R23) && self.log.last_index() > last.0);
        if keeps_suffix {
            self.log.compact(last.0);
        } else {
            self.log.reset(last);
        }
        self.stand_on(incoming);
        step.trace(RaftEvent::SnapInstall {
            index: last.0,
            term_at: last.1,
            state_hash: self.machine.hash(),
            from: from.clone(),
        });
        step.trace(RaftEvent::Commit {
            to: self.commit,
            term_at: last.1,
            by: "snapshot",
            term: self.hard.term,
        });
        self.trace_config(step, "committed");
        self.compact_disk(step);
        self.disk.replaced(self.log.last(), !keeps_suffix);
        self.send_after_all(step, from, RaftBody::Appended { last });
    }
}
