//! Limits the file descriptors of a running node by calling prlimit(2) on each of its processes.
//!
//! `RLIMIT_NOFILE` bounds descriptor numbers, not the count of open descriptors. Each process
//! therefore gets the limit below which exactly the requested count of numbers is free; open
//! descriptors stay open. Only the soft limit is lowered, because the hard limit could not be
//! raised again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use procfs::process::{LimitValue, Process};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde::{Deserialize, Serialize};

use crate::process_table::namespace_pids;
use crate::{Error, Result};

/// Lowers the descriptor limits of a node's processes and keeps the original limits for the heal.
#[derive(Debug, Default)]
pub struct DescriptorLimiter {
    original: BTreeMap<u32, Option<u64>>,
}

/// The descriptor limits of a node's processes, as read from `/proc` after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DescriptorLimits {
    /// Whether the change took effect: every process has the requested limit, and can open at most
    /// `spare` more descriptors. `false` if the node has no processes.
    pub ok: bool,
    /// Number of additional file descriptors that each process may open. `None` if the change
    /// restored the original limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare: Option<u32>,
    /// The soft limit of each process, by PID in the caller's namespace.
    pub soft: BTreeMap<u32, u64>,
}

impl DescriptorLimiter {
    /// Limits each process of the node to `n_spare_fds` more descriptors, or restores the original
    /// limits if `n_spare_fds` is `None`.
    ///
    /// # Errors
    /// If `prlimit` fails, unless the process has exited.
    pub fn limit(&mut self, init_pid: u32, n_spare_fds: Option<u32>) -> Result<DescriptorLimits> {
        let mut soft = BTreeMap::new();
        let mut ok = true;
        for pid in namespace_pids(init_pid)? {
            let Some(open) = open_descriptors(pid) else { continue };
            let Some(desired) = self.compute_new_soft_limit(pid, &open, n_spare_fds) else {
                continue;
            };
            if !set_soft_limit(pid, desired)? {
                continue; // the process has exited
            }
            let Some(actual) = read_soft_limit(pid) else { continue };
            let free =
                |limit: u64| (0..limit).filter(|number| !open.contains(number)).count() as u64;
            ok &= actual == desired.unwrap_or(u64::MAX)
                && n_spare_fds.is_none_or(|n_spare_fds| free(actual) <= u64::from(n_spare_fds));
            soft.insert(pid, actual);
        }
        if n_spare_fds.is_none() {
            self.original.clear();
        }
        Ok(DescriptorLimits { ok: ok && !soft.is_empty(), spare: n_spare_fds, soft })
    }

    /// Returns the soft `RLIMIT_NOFILE` to set for `pid`: `Some(None)` for unlimited, or `None` if
    /// the process has exited.
    ///
    /// If `n_spare_fds` is `None`, this is the saved original limit. A process that started during
    /// the fault has none, and gets another process's.
    fn compute_new_soft_limit(
        &mut self,
        pid: u32,
        open_fds: &BTreeSet<u64>,
        n_spare_fds: Option<u32>,
    ) -> Option<Option<u64>> {
        let Rlimit { current, .. } = read_limits(pid)?;
        Some(match n_spare_fds {
            Some(n_spare_fds) => {
                self.original.entry(pid).or_insert(current);
                Some(limit_leaving_free_fds(open_fds, n_spare_fds))
            }
            None => *self
                .original
                .get(&pid)
                .or_else(|| self.original.values().next())
                .unwrap_or(&current),
        })
    }
}

/// Returns the `RLIMIT_NOFILE` value that lets a process open exactly `n_free` more descriptors,
/// given the ones in `open`.
fn limit_leaving_free_fds(open: &BTreeSet<u64>, n_free: u32) -> u64 {
    let mut free = (0..).filter(|number| !open.contains(number));
    free.nth(n_free as usize).expect("only finitely many descriptors are open")
}

/// Returns the open descriptor numbers of a process, or `None` if it has exited.
fn open_descriptors(pid: u32) -> Option<BTreeSet<u64>> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
    Some(entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// Sets the soft `RLIMIT_NOFILE` of a process; returns `false` if it has exited.
fn set_soft_limit(pid: u32, soft: Option<u64>) -> Result<bool> {
    let (Some(process), Some(Rlimit { maximum, .. })) =
        (i32::try_from(pid).ok().and_then(Pid::from_raw), read_limits(pid))
    else {
        return Ok(false);
    };
    match prlimit(Some(process), Resource::Nofile, Rlimit { current: soft, maximum }) {
        Ok(_) => Ok(true),
        Err(rustix::io::Errno::SRCH) => Ok(false),
        Err(error) => {
            Err(Error::wrap_os_error(format!("limit the file descriptors of process {pid}"))(error))
        }
    }
}

/// Reads the soft descriptor limit from `/proc`; `u64::MAX` means unlimited.
fn read_soft_limit(pid: u32) -> Option<u64> {
    read_limits(pid).map(|limits| limits.current.unwrap_or(u64::MAX))
}

/// Reads the descriptor limits of a process, or returns `None` if it has exited.
fn read_limits(pid: u32) -> Option<Rlimit> {
    let limit = Process::new(pid.cast_signed()).ok()?.limits().ok()?.max_open_files;
    let number = |value| match value {
        LimitValue::Value(number) => Some(number),
        LimitValue::Unlimited => None,
    };
    Some(Rlimit { current: number(limit.soft_limit), maximum: number(limit.hard_limit) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_leaves_just_so_many_numbers_free() {
        let open = BTreeSet::from([0, 1, 2, 5, 6]);
        assert_eq!(
            [0, 1, 2, 3, 4].map(|spare| limit_leaving_free_fds(&open, spare)),
            [3, 4, 7, 8, 9]
        );
        assert_eq!(limit_leaving_free_fds(&BTreeSet::new(), 0), 0);
    }

    #[test]
    fn reads_the_kernels_table_of_limits() {
        assert_eq!(
            read_limits(std::process::id()),
            Some(rustix::process::getrlimit(Resource::Nofile))
        );
    }
}
