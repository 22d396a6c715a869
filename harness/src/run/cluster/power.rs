//! Records the data that nodes lose in power failures, flushes their disks to limit the loss, and
//! erases disks.

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result};
use squall_checker::history::mark::{FileLoss, HarnessEvent, PowerLoss};
use squall_nemeses::disk::LostFile;
use squall_nemeses::disk::probe::DiskProbe;
use squall_nemeses::{AdminRequestResult, ProbeEvidence};

use super::NodeCluster;
use crate::host::sandbox::{scratch, user};

/// Maximum number of files that one power-loss record lists. The limit applies separately to files
/// on disk and to temporary files.
const LOST_FILES_MAX: usize = 20;

impl NodeCluster {
    /// Completes a node's power failure: empties its `/tmp` and `/dev/shm`, and records the files
    /// that lost data.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub(crate) fn finish_power_failure(&self, node: &str) -> Result<()> {
        let files = self.disk(node).map(|disk| disk.take_lost_files()).unwrap_or_default();
        let file = |LostFile { path, bytes, age_ms, lost_name, sync_thwarted, .. }| FileLoss {
            path,
            bytes,
            age_ms,
            lost_name,
            sync_thwarted,
        };
        let scratch = scratch::clear_node_dirs(node)
            .context("cannot clear the node's /tmp and /dev/shm")?
            .into_iter();
        let scratch = scratch.map(|(path, bytes)| (path.to_string_lossy().into_owned(), bytes));
        let loss = PowerLoss {
            node: node.to_owned(),
            files: files.into_iter().take(LOST_FILES_MAX).map(file).collect(),
            scratch: scratch.take(LOST_FILES_MAX).collect(),
        };
        // The built-in stores, which write traces, sync single files.
        let may_have_synced =
            !self.system.traces() && self.disks.as_ref().is_some_and(|it| it.misses_syncs());
        if may_have_synced && !loss.files.is_empty() {
            let reason = format!(
                "a power failure dropped data that {node} may have saved with `sync` or `syncfs`, \
                 which Squall cannot intercept on this machine"
            );
            self.history.record(HarnessEvent::Distortion { since_ns: self.clock.now_ns(), reason });
        }
        if !loss.files.is_empty() || !loss.scratch.is_empty() {
            self.history.record(HarnessEvent::PowerLoss(loss));
        }
        Ok(())
    }

    /// Erases all that a stopped node has stored, so that its next start is like its first. Returns
    /// whether the data directory is empty. Blocks.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub(crate) fn wipe(&self, node: &str) -> Result<ProbeEvidence> {
        let (began, data) = (Instant::now(), self.target(node).data);
        let n_entries = fs::read_dir(&data)?.count();
        match self.disk(node) {
            Some(disk) => disk.erase()?,
            None => user::clear_dir(&data)?,
        }
        scratch::clear_node_dirs(node)?;
        // Without these markers, the node runs `init` again, and a container gets a fresh layer.
        for entry in fs::read_dir(self.node_dir(node))? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it.as_encoded_bytes().starts_with(b"begun")) {
                fs::remove_file(path)?;
            }
        }
        self.with_state(node, |state| state.incarnation = None);
        let n_left = fs::read_dir(&data)?.count();
        let result = AdminRequestResult {
            ok: n_left == 0,
            said: format!("entries in the data directory: {n_entries} before, {n_left} after"),
            duration_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        };
        Ok(ProbeEvidence::from(result).with_node(node))
    }

    /// Makes everything durable that the running nodes have written to their disks. Blocks.
    ///
    /// # Errors
    /// If a disk fails.
    pub(crate) fn flush_disks(&self) -> Result<()> {
        for member in self.nodes() {
            let target = self.target(&member.id);
            if let Some((init_pid, disk)) = target.init_pid.zip(self.disk(&member.id)) {
                DiskProbe::open(&member.id, init_pid, &target.data, disk, 0)?.flush()?;
            }
        }
        Ok(())
    }
}
