//! The state of a Raft node, reconstructed from its trace as far as the rules need it.

use std::collections::VecDeque;

use squall_record::trace::SharedStr;
use squall_record::trace::raft::{RaftStartEvent, TraceRole};

use super::deposed::ObservedHigherTerm;
use super::event::{TraceLogIndex, TraceTerm, VoterConfig};
use super::log::ShadowLog;
use super::violation::RaftEventRef;

/// The reconstructed state of a Raft node in its current incarnation.
#[derive(Debug, Clone)]
pub(super) struct TracedNode {
    pub(super) name: String,
    /// The current incarnation; 0 before the first start.
    pub(super) incarnation: u64,
    /// The current incarnation's start event; `None` before the first start.
    pub(super) start: Option<Box<RaftStartEvent>>,
    /// The node's persisted term and vote (Raft's hard state).
    pub(super) hard_state: (TraceTerm, Option<SharedStr>),
    /// The event that reported the persisted term and vote.
    pub(super) hard_state_at: Option<RaftEventRef>,
    pub(super) role: TraceRole,
    pub(super) role_at: Option<RaftEventRef>,
    /// A higher term that the node learned of while it was leader, and which obliges it to step
    /// down.
    pub(super) higher_term: Option<ObservedHigherTerm>,
    pub(super) log: ShadowLog,
    /// The last index included in the node's snapshot.
    pub(super) snapshot: TraceLogIndex,
    pub(super) durable: FsyncHistory,
    /// Entries up to this index may be durable even without an `fsync` event in the trace. Squall
    /// 0.1 nodes omit that event if a snapshot arrives while later entries are being written.
    pub(super) maybe_durable_upto: TraceLogIndex,
    pub(super) commit: TraceLogIndex,
    pub(super) applied: TraceLogIndex,
    pub(super) config: VoterConfig,
    /// Index and term of each configuration entry in the log.
    pub(super) config_entries: Vec<(TraceLogIndex, TraceTerm)>,
    /// The configuration that applies if the log has no configuration entry, if known.
    pub(super) base_config: Option<VoterConfig>,
    /// Set if a log truncation or a snapshot requires the node to change its membership
    /// configuration. The change is checked when the node next sends a message.
    pub(super) config_switch: Option<ConfigChangeCause>,
    /// The last snapshot that the node installed since it started: its last index, the term at that
    /// index, and the trace event.
    pub(super) installed: Option<(TraceLogIndex, TraceTerm, RaftEventRef)>,
    /// For each recent snapshot, its last index and the hash of the log up to that index. After a
    /// restart from a snapshot, the log's hashes continue from there.
    pub(super) snapshot_hashes: VecDeque<(TraceLogIndex, u64)>,
    /// Set while the node is replaying its log after a start.
    pub(super) replay: Option<StartupLogReplay>,
}

/// The reason why a node must switch to another configuration.
#[derive(Debug, Clone, Copy)]
pub(super) enum ConfigChangeCause {
    /// A log truncation removed the node's latest configuration entry.
    Truncated(RaftEventRef),
    /// The node replaced its log with a snapshot that ends at this index.
    Installed(TraceLogIndex, RaftEventRef),
}

/// A log replay in progress, during which a restarted node traces what it recovers from disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct StartupLogReplay {
    pub(super) event_ref: RaftEventRef,
    /// The last fsync before the node restarted. The node must recover all entries that it covered.
    pub(super) must_recover: Option<LogFsync>,
}

/// Maximum number of snapshot prefix hashes kept per node.
const SNAPSHOT_HASHES_MAX: usize = 16;

impl TracedNode {
    /// Creates the state of a node that has not started yet.
    pub(super) fn new(name: &str) -> TracedNode {
        TracedNode {
            name: name.to_owned(),
            incarnation: 0,
            start: None,
            hard_state: (0, None),
            hard_state_at: None,
            role: TraceRole::Follower,
            role_at: None,
            higher_term: None,
            log: ShadowLog::default(),
            snapshot: 0,
            durable: FsyncHistory::default(),
            maybe_durable_upto: 0,
            commit: 0,
            applied: 0,
            config: VoterConfig::default(),
            config_entries: Vec::new(),
            base_config: None,
            config_switch: None,
            installed: None,
            snapshot_hashes: VecDeque::new(),
            replay: None,
        }
    }

    /// Returns the node's current member name, or `None` before its first start.
    pub(super) fn member_name(&self) -> Option<&SharedStr> {
        self.start.as_ref().map(|start| &start.member)
    }

    /// Returns whether the node uses client sessions to deduplicate retried commands.
    pub(super) fn has_sessions(&self) -> bool {
        self.start.as_ref().is_some_and(|start| start.sessions)
    }

    /// Records the prefix hash of a snapshot that ends at `index`, if the hash is known.
    pub(super) fn record_snapshot_hash(&mut self, index: TraceLogIndex, hash: Option<u64>) {
        if let Some(hash) = hash {
            self.snapshot_hashes.push_back((index, hash));
            if self.snapshot_hashes.len() > SNAPSHOT_HASHES_MAX {
                self.snapshot_hashes.pop_front();
            }
        }
    }

    /// Returns the hash of the log's entries up to `index`, if the log or a recent snapshot records
    /// it.
    pub(super) fn prefix_hash_at(&self, index: TraceLogIndex) -> Option<u64> {
        let from_snapshot = || {
            self.snapshot_hashes.iter().rev().find(|(at, _)| *at == index).map(|(_, hash)| *hash)
        };
        self.log.hash_at(index).or_else(from_snapshot)
    }

    /// Frees memory by forgetting the log entries and fsyncs up to `index`. Entries that the node
    /// has not applied yet are kept.
    pub(super) fn compact(&mut self, index: TraceLogIndex) {
        self.log.compact(index.min(self.applied));
        self.durable.compact(index);
    }
}

/// A traced fsync, which made a node's log durable up to index `upto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogFsync {
    pub(super) upto: TraceLogIndex,
    pub(super) term_at: TraceTerm,
    pub(super) event_ref: RaftEventRef,
}

/// The history of a node's durable log position, ascending in both index and time.
#[derive(Debug, Clone, Default)]
pub(super) struct FsyncHistory {
    points: VecDeque<LogFsync>,
}

/// Maximum number of fsync points kept per node.
const FSYNC_POINTS_MAX: usize = 1 << 16;

impl FsyncHistory {
    /// Appends `fsync`, unless it covers no more of the log than the previous one.
    pub(super) fn record(&mut self, fsync: LogFsync) {
        if self.points.back().is_none_or(|last| last.upto < fsync.upto) {
            self.points.push_back(fsync);
            if self.points.len() > FSYNC_POINTS_MAX {
                self.points.pop_front();
            }
        }
    }

    /// Handles a log truncation: entries at index `from` and above no longer count as durable.
    /// `term_before` is the term of the entry at `from - 1`.
    pub(super) fn truncate(&mut self, from: TraceLogIndex, term_before: Option<TraceTerm>) {
        let mut earliest = None;
        while self.points.back().is_some_and(|point| point.upto >= from) {
            earliest = self.points.pop_back();
        }
        if let (Some(point), Some(term_at)) = (earliest, term_before) {
            self.record(LogFsync { upto: from - 1, term_at, ..point });
        }
    }

    /// Returns the latest durable position, which a restart must recover.
    pub(super) fn last(&self) -> Option<LogFsync> {
        self.points.back().copied()
    }

    /// Returns the first fsync that made `index` durable.
    pub(super) fn first_fsync_covering(&self, index: TraceLogIndex) -> Option<LogFsync> {
        let position = self.points.partition_point(|point| point.upto < index);
        self.points.get(position).copied()
    }

    /// Forgets all fsyncs. Used when the node discards its log or rejoins under a new member name.
    pub(super) fn clear(&mut self) {
        self.points.clear();
    }

    /// Forgets the fsyncs that reached no further than log `index`, but always keeps the latest
    /// fsync.
    fn compact(&mut self, index: TraceLogIndex) {
        while self.points.len() > 1 && self.points[0].upto <= index {
            self.points.pop_front();
        }
    }
}
