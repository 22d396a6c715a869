//! Forwards the names that methods had in earlier releases to their current names.
//!
//! Code in this workspace uses the current names. Earlier names of types, modules and free
//! functions are hidden re-exports next to the items.

use std::collections::BTreeSet;
use std::hash::Hash;

use crate::bugs::{Bug, BugInfo, PlantedBug};
use crate::frame::FrameDecoder;
use crate::lamport::LamportClock;
use crate::members::{NodeIndex, SharedStr};
use crate::message::TransactionPart;
use crate::quorum::QuorumConfig;
use crate::raft::{RaftCommand, RaftConfig, RaftEntry, RaftMembership, StateMachine, StoredValue};
use crate::ring::HashRing;
use crate::sim::{RunDigest, SimDisk, SimRng};
use crate::trace::LogPosition;
use crate::wal::FileStorage;

#[doc(hidden)]
impl BugInfo {
    pub fn of(bug: Bug) -> &'static BugInfo {
        Self::for_bug(bug)
    }
}

#[doc(hidden)]
impl FrameDecoder {
    pub fn space(&mut self) -> &mut Vec<u8> {
        self.input_buffer()
    }
}

#[doc(hidden)]
impl LamportClock {
    pub fn of_start(start: u64) -> LamportClock {
        Self::from_start_count(start)
    }
}

#[doc(hidden)]
impl TransactionPart {
    pub fn reads(&self) -> bool {
        self.is_read()
    }
}

#[doc(hidden)]
impl QuorumConfig {
    pub fn asks_replicas(&self) -> bool {
        self.needs_version_read()
    }

    pub fn holders_enough(&self) -> usize {
        self.holders_to_skip_write_back()
    }

    pub fn layout(&self) -> u32 {
        self.layout_checksum()
    }

    pub fn of_one() -> QuorumConfig {
        Self::single_node()
    }
}

#[doc(hidden)]
impl RaftConfig {
    pub fn layout(&self) -> u32 {
        self.layout_checksum()
    }
}

#[doc(hidden)]
impl RaftCommand {
    pub fn request(&self) -> &'static str {
        self.request_name()
    }
}

#[doc(hidden)]
impl RaftEntry {
    pub fn place(&self) -> LogPosition {
        self.position()
    }
}

#[doc(hidden)]
impl StateMachine {
    pub fn all(&self) -> impl Iterator<Item = (&SharedStr, &StoredValue)> {
        self.iter()
    }
}

#[doc(hidden)]
impl RaftMembership {
    pub fn of_voters(voters: BTreeSet<SharedStr>) -> RaftMembership {
        Self::from_voters(voters)
    }

    pub fn everybody(&self) -> BTreeSet<SharedStr> {
        self.all_members()
    }

    pub fn enter(&self, add: &BTreeSet<SharedStr>, remove: &BTreeSet<SharedStr>) -> RaftMembership {
        self.enter_joint(add, remove)
    }

    pub fn leave(&self) -> RaftMembership {
        self.leave_joint()
    }
}

#[doc(hidden)]
impl HashRing {
    pub fn spread_over(self, domains: &[SharedStr]) -> HashRing {
        self.with_failure_domains(domains)
    }

    pub fn homes(&self, key: &str, n: usize) -> Vec<NodeIndex> {
        self.home_replicas(key, n)
    }
}

#[doc(hidden)]
impl RunDigest {
    pub fn take(&mut self, value: &(impl Hash + ?Sized)) {
        self.update(value)
    }
}

#[doc(hidden)]
impl SimDisk {
    pub fn sync_ends(&self) {
        self.complete_sync()
    }
}

#[doc(hidden)]
impl SimRng {
    pub fn happens(&mut self, per_mille: u16) -> bool {
        self.bool_per_mille(per_mille)
    }
}

#[doc(hidden)]
impl FileStorage {
    pub fn with(self, planted: PlantedBug) -> FileStorage {
        self.with_planted_bugs(planted)
    }
}
