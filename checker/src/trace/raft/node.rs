//! The state of a Raft node, reconstructed from its trace as far as the rules need it.

use std::collections::VecDeque;

use super::breach::Sight;
use super::deposed::Overruled;
use super::event::{Config, Index, Role, Start, Term};
use super::log::Log;
use super::names::NameId;

/// The reconstructed state of a Raft node in its current incarnation.
#[derive(Debug, Clone)]
pub(super) struct NodeState {
    pub(super) name: String,
    /// The current incarnation's start event; `None` before the first start.
    pub(super) start: Option<Box<Start>>,
    /// The current member's persisted term and vote. `hard_at` is the event that reported them.
    pub(super) hard: (Term, Option<NameId>),
    pub(super) hard_at: Option<Sight>,
    pub(super) role: Role,
    pub(super) role_at: Option<Sight>,
    /// The higher term that the node learned of while it was leader, if any.
    pub(super) overruled: Option<Overruled>,
    pub(super) log: Log,
    /// The last index included in the node's snapshot.
    pub(super) snapshot: Index,
    pub(super) durable: Durable,
    /// The log may be durable up to this index without an `fsync` event. Nodes of version 0.1 omit
    /// the event if a snapshot arrives while later entries are being written.
    pub(super) untold: Index,
    pub(super) commit: Index,
    pub(super) applied: Index,
    pub(super) config: Config,
    /// Index and term of each configuration entry in the log.
    pub(super) config_entries: Vec<(Index, Term)>,
    /// The configuration that applies if the log has no configuration entry, if known.
    pub(super) config_before: Option<Config>,
    /// The cause of a configuration switch since the node's last send, if any.
    pub(super) turn: Option<Turn>,
    /// The last snapshot installed in this incarnation.
    pub(super) installed: Option<(Index, Term, Sight)>,
    /// Prefix hashes at the indexes of recent snapshots, used to seed the log after a restart.
    pub(super) snapshot_hashes: VecDeque<(Index, u64)>,
    /// Set while the node is replaying its log after a start.
    pub(super) replay: Option<Replay>,
}

/// The reason why a node must switch to another configuration.
#[derive(Debug, Clone, Copy)]
pub(super) enum Turn {
    /// The node truncated its latest configuration entry.
    Truncated(Sight),
    /// The node replaced its log with a snapshot that ends at this index.
    Installed(Index, Sight),
}

/// A log replay in progress, during which a restarted node traces what it recovers from disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replay {
    pub(super) sight: Sight,
    /// The durable position of the member's previous incarnation, which must be recovered.
    pub(super) owed: Option<Mark>,
}

/// Maximum number of snapshot prefix hashes kept per node.
const SNAPSHOT_HASHES_MAX: usize = 16;

impl NodeState {
    /// Creates the state of a node that has not started yet.
    pub(super) fn new(name: &str) -> NodeState {
        NodeState {
            name: name.to_owned(),
            start: None,
            hard: (0, None),
            hard_at: None,
            role: Role::Follower,
            role_at: None,
            overruled: None,
            log: Log::default(),
            snapshot: 0,
            durable: Durable::default(),
            untold: 0,
            commit: 0,
            applied: 0,
            config: Config::default(),
            config_entries: Vec::new(),
            config_before: None,
            turn: None,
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
    pub(super) fn keep_snapshot_hash(&mut self, index: Index, hash: Option<u64>) {
        if let Some(hash) = hash {
            self.snapshot_hashes.push_back((index, hash));
            if self.snapshot_hashes.len() > SNAPSHOT_HASHES_MAX {
                self.snapshot_hashes.pop_front();
            }
        }
    }

    /// Returns the prefix hash at `index`, from the log or from a recent snapshot.
    pub(super) fn known_hash(&self, index: Index) -> Option<u64> {
        let of_snapshot = || {
            self.snapshot_hashes.iter().rev().find(|(at, _)| *at == index).map(|(_, hash)| *hash)
        };
        self.log.hash_at(index).or_else(of_snapshot)
    }

    /// Discards the applied entries and the fsync records up to `index`.
    pub(super) fn forget(&mut self, index: Index) {
        self.log.forget(index.min(self.applied));
        self.durable.forget(index);
    }
}

/// An event at which a node's log became durable up to an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) upto: Index,
    pub(super) term_at: Term,
    pub(super) sight: Sight,
}

/// The history of a node's durable log position, ascending in both index and time.
#[derive(Debug, Clone, Default)]
pub(super) struct Durable {
    marks: VecDeque<Mark>,
}

/// Maximum number of fsync points kept per node.
const MARKS_MAX: usize = 1 << 16;

impl Durable {
    /// Records `point` if it advances the durable position.
    pub(super) fn add(&mut self, mark: Mark) {
        if self.marks.back().is_none_or(|last| last.upto < mark.upto) {
            self.marks.push_back(mark);
            if self.marks.len() > MARKS_MAX {
                self.marks.pop_front();
            }
        }
    }

    /// Lowers the durable position to just before `from`. `term_before` is the term at `from - 1`.
    pub(super) fn truncate(&mut self, from: Index, term_before: Option<Term>) {
        let mut earliest = None;
        while self.marks.back().is_some_and(|mark| mark.upto >= from) {
            earliest = self.marks.pop_back();
        }
        if let (Some(mark), Some(term_at)) = (earliest, term_before) {
            self.add(Mark { upto: from - 1, term_at, ..mark });
        }
    }

    /// Returns the latest durable position, which a restart must recover.
    pub(super) fn last(&self) -> Option<Mark> {
        self.marks.back().copied()
    }

    /// Returns the first fsync that made `index` durable.
    pub(super) fn since(&self, index: Index) -> Option<Mark> {
        let place = self.marks.partition_point(|mark| mark.upto < index);
        self.marks.get(place).copied()
    }

    /// Removes all points, for when the log is discarded or the node becomes another member.
    pub(super) fn clear(&mut self) {
        self.marks.clear();
    }

    /// Discards the points up to `index`, but always keeps the last one.
    fn forget(&mut self, index: Index) {
        while self.marks.len() > 1 && self.marks[0].upto <= index {
            self.marks.pop_front();
        }
    }
}
