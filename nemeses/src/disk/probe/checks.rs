//! The operations that the disk probe tries, and their expected results under each fault.

use std::io;

use super::super::{DiskFaultState, DiskOperation, SyncFault};

/// A file operation that the disk probe tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskProbeOp {
    Read,
    Overwrite,
    Append,
    Sync,
    Rename,
    Create,
}

/// A probe operation and its expected errno; `None` if it should succeed.
pub(super) struct DiskCheck {
    pub(super) operation: DiskProbeOp,
    pub(super) expected: Option<i32>,
}

impl DiskProbeOp {
    pub(super) fn name(self) -> &'static str {
        match self {
            DiskProbeOp::Read => "read",
            DiskProbeOp::Overwrite => "overwrite",
            DiskProbeOp::Append => "append",
            DiskProbeOp::Sync => "fsync",
            DiskProbeOp::Rename => "rename",
            DiskProbeOp::Create => "create",
        }
    }
}

/// Returns the probe's operations in execution order, with their expected results under `faults`.
pub(super) fn expected_results(faults: &DiskFaultState) -> Vec<DiskCheck> {
    let broken = |operation: DiskOperation| faults.injected_errno(operation, false);
    let packed = faults.packed.then_some(libc::ENOSPC);
    let write = broken(DiskOperation::Write).or(packed);
    // A failing fsync reports the error only once for the data written before it.
    let first_sync = broken(DiskOperation::Sync)
        .or((faults.sync == Some(SyncFault::Fails) && write.is_none()).then_some(libc::EIO));
    let no_space = faults.full.then_some(libc::ENOSPC);
    let check = |operation, expected| DiskCheck { operation, expected };
    vec![
        check(DiskProbeOp::Read, broken(DiskOperation::Read)),
        check(DiskProbeOp::Overwrite, write),
        check(DiskProbeOp::Sync, first_sync),
        check(DiskProbeOp::Sync, broken(DiskOperation::Sync)),
        check(DiskProbeOp::Append, write.or(no_space)),
        check(DiskProbeOp::Rename, broken(DiskOperation::Names)),
        check(DiskProbeOp::Create, broken(DiskOperation::Names).or(no_space).or(packed)),
    ]
}

/// Returns whether a write and an fsync can both succeed despite `faults`. Only then can the probe
/// test whether synced data is durable.
pub(super) fn allows_write_and_sync(faults: &DiskFaultState) -> bool {
    let syncs =
        faults.sync != Some(SyncFault::Fails) && !faults.broken.contains(&DiskOperation::Sync);
    syncs && faults.allows_overwrites() && faults.misdirects.is_none()
}

pub(super) fn to_errno(result: io::Result<()>) -> Option<i32> {
    result.err().map(|error| error.raw_os_error().unwrap_or(-1))
}

pub(super) fn describe_errno(errno: Option<i32>) -> String {
    match errno {
        None => "works".into(),
        Some(number) => format!("fails ({})", rustix::io::Errno::from_raw_os_error(number)),
    }
}
