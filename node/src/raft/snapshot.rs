//! Takes, sends and installs snapshots to compact the log (Ongaro and Ousterhout 2014, §7).
//!
//! Some entries before the snapshot stay in the log, so that a slightly lagging follower needs no
//! snapshot.

use squall_record::trace::raft::{CommitSource, ConfigStage, LogPosition, RaftEvent};

use super::core::{RaftCore, RaftStepContext};
use super::entry::RaftCommand;
use super::machine::StateMachine;
use super::membership::{MembershipHistory, RaftMembership};
use super::message::{RaftMessageBody, SnapshotChunk};
use super::record::{self, RaftRecord, encode, truncate_at_char_boundary};
use crate::bugs::Bug;
use crate::core::NodeClockTimes;
use crate::members::SharedStr;

/// Maximum snapshot bytes per message. JSON escaping can make them six times larger, which still
/// fits in a frame.
const CHUNK_BYTES_MAX: usize = 128 << 10;

/// Sets how many recent entries survive log compaction: at least the snapshot interval
/// (`--snapshot-every`) divided by this number.
const RETAINED_ENTRIES_DIVISOR: u64 = 4;

/// A serialised state machine and the log position at which it was taken.
#[derive(Clone, Debug)]
pub(super) struct RaftSnapshot {
    /// Index and term of the last entry that the snapshot covers.
    pub(super) last: LogPosition,
    /// The configuration as of `last`.
    membership: RaftMembership,
    data: SharedStr,
}

impl Default for RaftSnapshot {
    fn default() -> RaftSnapshot {
        RaftSnapshot { last: (0, 0), membership: RaftMembership::default(), data: "".into() }
    }
}

/// A snapshot that is being assembled from chunks, read from disk or sent by a leader.
#[derive(Debug)]
pub(super) struct IncomingSnapshot {
    last: LogPosition,
    membership: RaftMembership,
    length: u64,
    data: String,
}

impl IncomingSnapshot {
    pub(super) fn new(
        last: LogPosition,
        membership: RaftMembership,
        length: u64,
    ) -> IncomingSnapshot {
        IncomingSnapshot { last, membership, length, data: String::new() }
    }

    fn is_complete(&self) -> bool {
        self.data.len() as u64 >= self.length
    }
}

/// A snapshot being sent to a follower. The transfer continues even if a newer snapshot is taken.
#[derive(Debug)]
pub(super) struct OutgoingSnapshot {
    snapshot: RaftSnapshot,
    offset: usize,
}

impl OutgoingSnapshot {
    pub(super) fn new(snapshot: &RaftSnapshot) -> OutgoingSnapshot {
        OutgoingSnapshot { snapshot: snapshot.clone(), offset: 0 }
    }

    /// Returns the chunk that the follower needs next.
    pub(super) fn next_chunk(&self) -> SnapshotChunk {
        let RaftSnapshot { last, membership, data } = &self.snapshot;
        SnapshotChunk {
            last: *last,
            membership: membership.clone(),
            offset: self.offset as u64,
            length: data.len() as u64,
            data: truncate_at_char_boundary(&data[self.offset..], CHUNK_BYTES_MAX).into(),
        }
    }

    /// Moves to the offset that the follower requested. Returns false for a stale or invalid reply.
    pub(super) fn seek(&mut self, index: u64, offset: u64) -> bool {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let is_new_offset = index == self.snapshot.last.0
            && offset != self.offset
            && self.snapshot.data.is_char_boundary(offset);
        if is_new_offset {
            self.offset = offset;
        }
        is_new_offset
    }

    /// Returns whether a follower whose log reaches `match_index` no longer needs this snapshot.
    pub(super) fn has_follower_caught_up(&self, match_index: u64) -> bool {
        match_index >= self.snapshot.last.0
    }
}

impl RaftCore {
    /// Snapshots the state machine at the applied index and compacts the log.
    pub(super) fn take_snapshot(&mut self, step: &mut RaftStepContext<'_>) {
        let last_index = self.applied
            + u64::from(self.has_bug(Bug::R22) && self.log.last_index() > self.applied);
        let Some(term_at) = self.log.term_at(last_index) else { return };
        self.snapshot = RaftSnapshot {
            last: (last_index, term_at),
            membership: self.configs.effective_at(self.applied).clone(),
            data: self.machine.encode().into(),
        };
        step.trace(RaftEvent::SnapTake {
            index: self.applied,
            term_at,
            state_hash: self.machine.hash(),
        });
        self.log.compact(self.compaction_index(step.now));
        self.configs.compact(self.applied);
        self.compact_wal(step);
    }

    /// Returns the index up to which the log may be discarded.
    ///
    /// A leader keeps the entries that an active follower still lacks, up to one snapshot interval
    /// of them. Otherwise a follower that lags slightly under load would be sent a whole snapshot,
    /// and fall further behind.
    fn compaction_index(&self, now: NodeClockTimes) -> u64 {
        let every = self.config.snapshot_every;
        let enough = self.applied.saturating_sub(every / RETAINED_ENTRIES_DIVISOR);
        let slowest = self.min_match_index_of_responsive_followers(now).unwrap_or(enough);
        slowest.clamp(self.applied.saturating_sub(every).min(enough), enough)
    }

    /// Rewrites the write-ahead log with only the records that are still needed.
    fn compact_wal(&mut self, step: &mut RaftStepContext<'_>) {
        let acquaintance = &self.identities;
        let mut records = vec![encode(&RaftRecord::Identity(acquaintance.identity.clone()))];
        if acquaintance.is_confirmed {
            records.push(encode(&RaftRecord::Confirmed {}));
        }
        records.extend(acquaintance.births.iter().map(|(member, birth)| {
            encode(&RaftRecord::Met { member: member.clone(), birth: *birth })
        }));
        records.push(encode(&self.hard_state_record()));
        let RaftSnapshot { last, membership, data } = &self.snapshot;
        records.push(encode(&RaftRecord::Snapshot {
            last: *last,
            membership: membership.clone(),
            length: data.len() as u64,
        }));
        records.extend(record::split_into_chunks(data).map(|part| encode(&RaftRecord::Part(part))));
        records.push(encode(&RaftRecord::Base(self.log.base())));
        records.extend(self.log.entries().map(|entry| encode(&RaftRecord::Entry(entry.clone()))));
        self.write_compacted_log(step, records);
    }

    /// Loads one snapshot chunk from disk, and restores the snapshot once it is complete.
    pub(super) fn load_snapshot_chunk(&mut self, chunk: &SharedStr) -> Result<(), String> {
        let mut incoming = self.incoming.take().ok_or(
            "the log contains a snapshot chunk that does not follow the start of a snapshot",
        )?;
        incoming.data.push_str(chunk);
        if !incoming.is_complete() {
            self.incoming = Some(incoming);
            return Ok(());
        }
        self.machine = StateMachine::decode(&incoming.data)?;
        self.log.reset(incoming.last);
        self.adopt_snapshot(incoming);
        Ok(())
    }

    /// Updates the node's Raft state after `incoming` has been loaded into the state machine: the
    /// cluster membership, the commit index and the applied index.
    fn adopt_snapshot(&mut self, incoming: IncomingSnapshot) {
        let IncomingSnapshot { last, membership, data, .. } = incoming;
        self.configs = MembershipHistory::new(last.0, membership.clone());
        for entry in self.log.entries() {
            if let RaftCommand::Config(later) = entry.command()
                && entry.index() > last.0
            {
                self.configs.push(entry.index(), later.clone());
            }
        }
        self.snapshot = RaftSnapshot { last, membership, data: data.into() };
        self.commit = self.commit.max(last.0);
        self.applied = last.0;
    }

    pub(super) fn on_snapshot(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        chunk: SnapshotChunk,
    ) {
        if chunk.last.0 <= self.commit && !self.has_bug(Bug::R25) {
            // The snapshot holds nothing new: entries committed here match the leader's log.
            let last = (self.commit, self.log.term_at(self.commit).unwrap_or(0));
            return self.send_when_durable(step, from, RaftMessageBody::Appended { last });
        }
        let mut incoming = match self
            .incoming
            .take()
            .filter(|incoming| incoming.last == chunk.last && incoming.length == chunk.length)
        {
            Some(incoming) => incoming,
            None => IncomingSnapshot::new(chunk.last, chunk.membership, chunk.length),
        };
        if chunk.offset == incoming.data.len() as u64 {
            incoming.data.push_str(&chunk.data);
        }
        if incoming.is_complete() {
            return self.install_snapshot(step, from, incoming);
        }
        let (index, next) = (incoming.last.0, incoming.data.len() as u64);
        self.incoming = Some(incoming);
        self.send_when_hard_state_durable(
            step,
            from,
            RaftMessageBody::SnapshotReply { index, next },
        );
    }

    /// Replaces the state machine with a received snapshot. Later log entries are kept only if the
    /// log contains the snapshot's last entry.
    fn install_snapshot(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        incoming: IncomingSnapshot,
    ) {
        let Ok(machine) = StateMachine::decode(&incoming.data) else {
            // The leader runs a different build. Ignoring the snapshot is safe: the leader resends
            // it.
            return;
        };
        let last = incoming.last;
        if !self.has_bug(Bug::R24) {
            self.machine = machine;
        }
        let keeps_suffix =
            self.log.contains(last) || (self.has_bug(Bug::R23) && self.log.last_index() > last.0);
        if keeps_suffix {
            self.log.compact(last.0);
        } else {
            self.log.reset(last);
        }
        self.adopt_snapshot(incoming);
        step.trace(RaftEvent::SnapInstall {
            index: last.0,
            term_at: last.1,
            state_hash: self.machine.hash(),
            from: from.clone(),
        });
        step.trace(RaftEvent::Commit {
            to: self.commit,
            term_at: last.1,
            by: CommitSource::Snapshot,
            term: self.hard_state.term,
        });
        self.trace_config(step, ConfigStage::Committed);
        self.compact_wal(step);
        self.disk.on_log_replaced_by_snapshot(self.log.last(), !keeps_suffix);
        self.send_when_durable(step, from, RaftMessageBody::Appended { last });
    }
}
