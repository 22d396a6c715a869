//! The fault state of a disk as plain data, combined from all active faults.

use std::collections::BTreeSet;
use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::PowerCut;
use crate::compose::Compose;

/// A class of disk operations that a fault can affect.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Operation")]
pub enum DiskOperation {
    /// Reads of file contents.
    Read,
    /// Writes, truncations and allocations.
    Write,
    /// `fsync`, `fdatasync`, of files and directories.
    Sync,
    /// Creations, removals, renames, links.
    Names,
}

/// How `fsync` and `fdatasync` misbehave.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "SyncTrouble")]
pub enum SyncFault {
    /// Syncs report success but make nothing durable.
    Lies,
    /// The first sync after a write fails with `EIO` and marks the written pages clean, so that a
    /// second sync succeeds without persisting them (Rebello et al., USENIX ATC 2020; "fsyncgate",
    /// PostgreSQL 2018).
    Fails,
}

/// The faults of one disk; none by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Trouble")]
pub struct DiskFaultState {
    /// The kind of power loss, while the disk is without power.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub power: Option<PowerCut>,
    /// The fault that affects syncs, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync: Option<SyncFault>,
    /// Operations that fail with `EIO`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub broken: BTreeSet<DiskOperation>,
    /// Whether the disk is full: operations that need more space fail with `ENOSPC`.
    #[serde(skip_serializing_if = "is_false")]
    pub full: bool,
    /// Whether the disk's capacity is limited to its usage when the fault starts. As on a
    /// copy-on-write file system, even an overwrite needs free space, and fails with `ENOSPC`
    /// without it. Removing or truncating a file frees space.
    #[serde(skip_serializing_if = "is_false")]
    pub packed: bool,
    /// Whether all modifying operations fail with `EROFS`.
    #[serde(skip_serializing_if = "is_false")]
    pub read_only: bool,
    /// Latency added to every operation, in microseconds.
    #[serde(skip_serializing_if = "is_zero")]
    pub delay_us: u64,
    /// Limit on combined read and write throughput. Operations are served one at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_s: Option<NonZeroU64>,
    /// Bit flips in durable data, applied when the fault starts. Healing does not undo them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rot: Option<BitRot>,
    /// Sends writes to the wrong offsets. Healing does not undo those writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misdirects: Option<MisdirectedWritesFault>,
}

/// Selects the bits that bit rot flips.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Rot")]
pub struct BitRot {
    /// Seed that selects the bits to flip.
    pub seed: u64,
    /// Number of bits to flip.
    pub flips: u32,
    /// Path of the only file to corrupt, relative to the node's data directory; any file by
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

/// Selects the writes that are sent to the wrong offsets.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Misdirects")]
pub struct MisdirectedWritesFault {
    /// Seed that selects the offsets to which writes are misdirected.
    pub seed: u64,
    /// Misdirect the first write, and then one write in every this many.
    pub every: NonZeroU32,
}

fn is_false(value: &bool) -> bool {
    !*value
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// Combines two fault states by taking the worse value of each field and adding the delays.
impl Compose for DiskFaultState {
    fn and(&mut self, other: &DiskFaultState) {
        // The first power cut wins; it leaves no unsynced data for a second one to lose.
        self.power = self.power.or(other.power);
        self.sync = self.sync.max(other.sync);
        self.broken.extend(&other.broken);
        self.full |= other.full;
        self.packed |= other.packed;
        self.read_only |= other.read_only;
        self.bytes_per_s = [self.bytes_per_s, other.bytes_per_s].into_iter().flatten().min();
        // Each fault corrupts data when it starts; the value kept here only serves to detect a
        // change.
        self.rot = self.rot.clone().max(other.rot.clone());
        self.misdirects = self.misdirects.max(other.misdirects);
        self.delay_us = self.delay_us.saturating_add(other.delay_us);
    }
}

/// Returns the time needed to transfer `bytes` at `rate` bytes per second.
pub(super) fn transfer_time(bytes: u64, rate: NonZeroU64) -> Duration {
    Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate)
}

impl DiskFaultState {
    /// Returns whether writes or file creation may fail.
    #[must_use]
    pub fn refuses_writes(&self) -> bool {
        self.full || self.packed || self.read_only || !self.broken.is_empty()
    }

    /// Returns whether these faults keep Squall from verifying a power cut. To verify one, it must
    /// be able to write and sync test records.
    #[must_use]
    pub fn prevents_power_cut_verification(&self) -> bool {
        self.refuses_writes() || self.sync == Some(SyncFault::Fails) || self.misdirects.is_some()
    }

    /// Returns whether syncs report success without making anything durable.
    #[must_use]
    pub fn ignores_syncs(&self) -> bool {
        self.sync == Some(SyncFault::Lies)
    }

    /// Returns whether a correct node may exit because of these faults.
    #[must_use]
    pub fn may_crash_node(&self) -> bool {
        self.sync == Some(SyncFault::Fails)
            || !self.broken.is_empty()
            || self.full
            || self.packed
            || self.read_only
            || self.corrupts_data()
    }

    /// Returns whether these faults corrupt data permanently.
    #[must_use]
    pub fn corrupts_data(&self) -> bool {
        self.rot.is_some() || self.misdirects.is_some()
    }

    /// Returns whether a write that does not grow its file still reports success under these
    /// faults. A misdirected write counts as a success.
    pub(super) fn allows_overwrites(&self) -> bool {
        self.injected_errno(DiskOperation::Write, false).is_none() && !self.packed
    }

    /// Returns the minimum duration of an operation of `bytes` bytes.
    pub(super) fn min_latency(&self, bytes: u64) -> Duration {
        let transfer = self.bytes_per_s.map_or(Duration::ZERO, |rate| transfer_time(bytes, rate));
        transfer + Duration::from_micros(self.delay_us)
    }

    pub(super) fn has_same_delay_and_rate_limit(&self, other: &DiskFaultState) -> bool {
        (self.delay_us, self.bytes_per_s) == (other.delay_us, other.bytes_per_s)
    }

    /// Returns whether a delay or a rate limit is active.
    pub(super) fn is_slow(&self) -> bool {
        self.delay_us > 0 || self.bytes_per_s.is_some()
    }

    /// Returns whether a slowdown is the only active fault.
    pub(super) fn is_only_slow(&self) -> bool {
        let slow = DiskFaultState {
            delay_us: self.delay_us,
            bytes_per_s: self.bytes_per_s,
            ..DiskFaultState::default()
        };
        *self == slow && *self != DiskFaultState::default()
    }

    /// Returns a copy with the power cut removed, leaving the faults that affect individual
    /// operations.
    #[must_use]
    pub fn without_power_cut(&self) -> DiskFaultState {
        DiskFaultState { power: None, ..self.clone() }
    }

    /// Returns the errno with which these faults make `operation` fail, if any.
    pub(super) fn injected_errno(
        &self,
        operation: DiskOperation,
        needs_more_space: bool,
    ) -> Option<i32> {
        if self.broken.contains(&operation) {
            Some(libc::EIO)
        } else if self.read_only && matches!(operation, DiskOperation::Write | DiskOperation::Names)
        {
            Some(libc::EROFS)
        } else {
            (self.full && needs_more_space).then_some(libc::ENOSPC)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow(delay_us: u64) -> DiskFaultState {
        DiskFaultState { delay_us, ..DiskFaultState::default() }
    }

    #[test]
    fn two_faults_make_the_worse_of_each_and_the_sum_of_the_delays() {
        let lies = DiskFaultState {
            sync: Some(SyncFault::Lies),
            broken: BTreeSet::from([DiskOperation::Read]),
            ..slow(5)
        };
        let fails = DiskFaultState { sync: Some(SyncFault::Fails), full: true, ..slow(7) };
        let and = |mut one: DiskFaultState, other: &DiskFaultState| {
            one.and(other);
            one
        };
        let both = and(lies.clone(), &fails);
        assert_eq!(both, and(fails, &lies));
        assert_eq!((both.sync, both.full, both.delay_us), (Some(SyncFault::Fails), true, 12));
        assert_eq!(and(both.clone(), &DiskFaultState::default()), both);
    }

    #[test]
    fn a_full_disk_refuses_only_what_needs_room() {
        let full = DiskFaultState { full: true, ..DiskFaultState::default() };
        assert_eq!(full.injected_errno(DiskOperation::Write, false), None);
        assert_eq!(full.injected_errno(DiskOperation::Write, true), Some(libc::ENOSPC));
        assert_eq!(full.injected_errno(DiskOperation::Sync, false), None);
    }

    #[test]
    fn merging_keeps_the_slower_rate_and_adds_the_delays() {
        let rate = |bytes_per_s| DiskFaultState {
            bytes_per_s: NonZeroU64::new(bytes_per_s),
            ..slow(5_000)
        };
        let mut both = rate(1_000);
        both.and(&rate(4_000));
        assert_eq!(both.bytes_per_s, NonZeroU64::new(1_000));
        assert_eq!(both.min_latency(500), Duration::from_millis(510));
        assert!(
            both.is_only_slow()
                && !both.may_crash_node()
                && !DiskFaultState::default().is_only_slow()
        );
        both.and(&slow(0));
        assert_eq!(both.bytes_per_s, NonZeroU64::new(1_000), "no limit is no milder one");
    }

    #[test]
    fn a_read_only_disk_refuses_what_changes_anything_and_nothing_else() {
        let read_only = DiskFaultState { read_only: true, ..DiskFaultState::default() };
        let refused = |operation| read_only.injected_errno(operation, false);
        assert_eq!(
            [DiskOperation::Read, DiskOperation::Write, DiskOperation::Sync, DiskOperation::Names]
                .map(refused),
            [None, Some(libc::EROFS), None, Some(libc::EROFS)]
        );
    }

    #[test]
    fn default_fields_are_not_serialised() {
        assert_eq!(serde_json::to_string(&DiskFaultState::default()).unwrap(), "{}");
        let torn = DiskFaultState { power: Some(PowerCut::Torn(7)), ..slow(3) };
        let text = serde_json::to_string(&torn).unwrap();
        assert_eq!(text, r#"{"power":{"torn":7},"delay_us":3}"#);
        assert_eq!(serde_json::from_str::<DiskFaultState>(&text).unwrap(), torn);
        assert!(serde_json::from_str::<DiskFaultState>(r#"{"lies":true}"#).is_err());
    }
}
