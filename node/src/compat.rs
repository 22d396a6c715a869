//! Forwards the names that methods had in earlier releases to their current names.
//!
//! Code in this workspace uses the current names. Earlier names of types, modules and free
//! functions are hidden re-exports next to the items.

use std::collections::BTreeSet;
use std::hash::Hash;

use crate::bugs::{Bug, BugInfo, PlantedBug};
use crate::core::StoreCore;
use crate::frame::FrameDecoder;
use crate::lamport::LamportClock;
use crate::members::{NodeIndex, SharedStr};
use crate::message::TransactionMicroOp;
use crate::quorum::QuorumConfig;
use crate::quorum::QuorumCore;
use crate::quorum::VersionedValue;
use crate::raft::RaftCore;
use crate::raft::{RaftCommand, RaftConfig, RaftEntry, RaftMembership, StateMachine, StoredValue};
use crate::ring::HashRing;
use crate::sim::SimCluster;
use crate::sim::{RunDigest, SimDisk, SimRng};
use crate::trace::LogPosition;
use crate::wal::FileStorage;
use crate::wal::WalBatch;

#[doc(hidden)]
impl BugInfo {
    pub fn of(bug: Bug) -> &'static BugInfo {
        Self::for_bug(bug)
    }
}

#[doc(hidden)]
impl FrameDecoder {
    pub fn set_bound(&mut self, max_payload_len: usize) {
        self.set_max_payload_len(max_payload_len)
    }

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
impl TransactionMicroOp {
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
        self.min_replicas_to_skip_write_back()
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
        self.shared_settings_checksum()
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
    pub fn is_half(&self, agrees: impl Fn(&SharedStr) -> bool) -> bool {
        self.has_at_least_half(agrees)
    }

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
    pub fn unsynced(&self) -> usize {
        self.unsynced_bytes()
    }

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

#[doc(hidden)]
impl QuorumCore {
    pub fn durable(&self, key: &str) -> Option<&VersionedValue> {
        self.durable_value(key)
    }
}

#[doc(hidden)]
impl WalBatch {
    pub fn records(&self) -> u32 {
        self.n_records()
    }
}

#[doc(hidden)]
impl RaftCore {
    pub fn progress(&self) -> (u64, LogPosition) {
        self.term_and_last_log_position()
    }

    pub fn member(&self) -> &SharedStr {
        self.member_id()
    }
}

#[doc(hidden)]
impl<C: StoreCore> SimCluster<C> {
    pub fn call_at(&mut self, at_ns: u64, token: u64) {
        self.schedule_timer(at_ns, token)
    }
}
