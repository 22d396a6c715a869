//! The state of a Raft node, reconstructed from its trace as far as the rules need it.

use std::collections::VecDeque;

use super::deposed::HigherTerm;
use super::event::{RaftStartEvent, TraceLogIndex, TraceRole, TraceTerm, VoterConfig};
use super::log::ShadowLog;
use super::names::NameId;
use super::violation::RaftEventRef;

/// The reconstructed state of a Raft node in its current incarnation.
#[derive(Debug, Clone)]
pub(super) struct TracedNode {
    pub(super) name: String,
    /// The current incarnation's start event; `None` before the first start.
    pub(super) start: Option<Box<RaftStartEvent>>,
    /// The current member's persisted term and vote. `hard_at` is the event that reported them.
    pub(super) hard: (TraceTerm, Option<NameId>),
    pub(super) hard_at: Option<RaftEventRef>,
    pub(super) role: TraceRole,
    pub(super) role_at: Option<RaftEventRef>,
    /// The higher term that the node learned of while it was leader, if any.
    pub(super) higher_term: Option<HigherTerm>,
    pub(super) log: ShadowLog,
    /// The last index included in the node's snapshot.
    pub(super) snapshot: TraceLogIndex,
    pub(super) durable: FsyncHistory,
    /// The log may be durable up to this index without an `fsync` event. Nodes of version 0.1 omit
    /// the event if a snapshot arrives while later entries are being written.
    pub(super) maybe_durable_upto: TraceLogIndex,
    pub(super) commit: TraceLogIndex,
    pub(super) applied: TraceLogIndex,
    pub(super) config: VoterConfig,
    /// Index and term of each configuration entry in the log.
    pub(super) config_entries: Vec<(TraceLogIndex, TraceTerm)>,
    /// The configuration that applies if the log has no configuration entry, if known.
    pub(super) base_config: Option<VoterConfig>,
    /// The cause of a configuration switch since the node's last send, if any.
    pub(super) config_switch: Option<ConfigSwitch>,
    /// The last snapshot installed in this incarnation.
    pub(super) installed: Option<(TraceLogIndex, TraceTerm, RaftEventRef)>,
    /// Prefix hashes at the indexes of recent snapshots, used to seed the log after a restart.
    pub(super) snapshot_hashes: VecDeque<(TraceLogIndex, u64)>,
    /// Set while the node is replaying its log after a start.
    pub(super) replay: Option<LogReplay>,
}

/// The reason why a node must switch to another configuration.
#[derive(Debug, Clone, Copy)]
pub(super) enum ConfigSwitch {
    /// The node truncated its latest configuration entry.
    Truncated(RaftEventRef),
    /// The node replaced its log with a snapshot that ends at this index.
    Installed(TraceLogIndex, RaftEventRef),
}

/// A log replay in progress, during which a restarted node traces what it recovers from disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogReplay {
    pub(super) event_ref: RaftEventRef,
    /// The durable position of the member's previous incarnation, which must be recovered.
    pub(super) must_recover: Option<FsyncPoint>,
}

/// Maximum number of snapshot prefix hashes kept per node.
const SNAPSHOT_HASHES_MAX: usize = 16;

impl TracedNode {
    /// Creates the state of a node that has not started yet.
    pub(super) fn new(name: &str) -> TracedNode {
        TracedNode {
            name: name.to_owned(),
            start: None,
            hard: (0, None),
            hard_at: None,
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
    pub(super) fn member(&self) -> Option<NameId> {
        self.start.as_ref().map(|start| start.member)
    }

    /// Returns whether the node uses client sessions to deduplicate retried commands.
    pub(super) fn has_sessions(&self) -> bool {
        self.start.as_ref().is_some_and(|start| start.sessions)
    }

    /// Records the prefix hash of a snapshot that ends at `index`, if the hash is known.
    pub(super) fn keep_snapshot_hash(&mut self, index: TraceLogIndex, hash: Option<u64>) {
        if let Some(hash) = hash {
            self.snapshot_hashes.push_back((index, hash));
            if self.snapshot_hashes.len() > SNAPSHOT_HASHES_MAX {
                self.snapshot_hashes.pop_front();
            }
        }
    }

    /// Returns the prefix hash at `index`, from the log or from a recent snapshot.
    pub(super) fn known_hash(&self, index: TraceLogIndex) -> Option<u64> {
        let from_snapshot = || {
            self.snapshot_hashes.iter().rev().find(|(at, _)| *at == index).map(|(_, hash)| *hash)
        };
        self.log.hash_at(index).or_else(from_snapshot)
    }

    /// Discards the applied entries and the fsync records up to `index`.
    pub(super) fn compact(&mut self, index: TraceLogIndex) {
        self.log.compact(index.min(self.applied));
        self.durable.compact(index);
    }
}

/// An event at which a node's log became durable up to an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FsyncPoint {
    pub(super) upto: TraceLogIndex,
    pub(super) term_at: TraceTerm,
    pub(super) event_ref: RaftEventRef,
}

/// The history of a node's durable log position, ascending in both index and time.
#[derive(Debug, Clone, Default)]
pub(super) struct FsyncHistory {
    points: VecDeque<FsyncPoint>,
}

/// Maximum number of fsync points kept per node.
const FSYNC_POINTS_MAX: usize = 1 << 16;

impl FsyncHistory {
    /// Records `point` if it advances the durable position.
    pub(super) fn record(&mut self, point: FsyncPoint) {
        if self.points.back().is_none_or(|last| last.upto < point.upto) {
            self.points.push_back(point);
            if self.points.len() > FSYNC_POINTS_MAX {
                self.points.pop_front();
            }
        }
    }

    /// Lowers the durable position to just before `from`. `term_before` is the term at `from - 1`.
    pub(super) fn truncate(&mut self, from: TraceLogIndex, term_before: Option<TraceTerm>) {
        let mut earliest = None;
        while self.points.back().is_some_and(|point| point.upto >= from) {
            earliest = self.points.pop_back();
        }
        if let (Some(point), Some(term_at)) = (earliest, term_before) {
            self.record(FsyncPoint { upto: from - 1, term_at, ..point });
        }
    }

    /// Returns the latest durable position, which a restart must recover.
    pub(super) fn last(&self) -> Option<FsyncPoint> {
        self.points.back().copied()
    }

    /// Returns the first fsync that made `index` durable.
    pub(super) fn first_covering(&self, index: TraceLogIndex) -> Option<FsyncPoint> {
        let position = self.points.partition_point(|point| point.upto < index);
        self.points.get(position).copied()
    }

    /// Removes all points, for when the log is discarded or the node becomes another member.
    pub(super) fn clear(&mut self) {
        self.points.clear();
    }

    /// Discards the points up to `index`, but always keeps the last one.
    fn compact(&mut self, index: TraceLogIndex) {
        while self.points.len() > 1 && self.points[0].upto <= index {
            self.points.pop_front();
        }
    }
}
