//! Handles FUSE write requests: attributes each to the node or a probe, applies disk faults, and
//! runs the sync that `O_SYNC` or `O_DSYNC` implies.

use std::io;
use std::sync::Arc;

use fuser::{INodeNo, ReplyWrite, Request};

use super::core::{CrashSimulatingFs, WriteToMisdirect};
use super::delay::FileAction;
use super::dispatch::{DiskOpDescriptor, FuseHandler};
use super::names::ROOT;
use super::probe::FILE as PROBE_FILE;

/// The arguments of a FUSE write request.
pub(super) struct WriteRequest<'a> {
    pub(super) ino: INodeNo,
    pub(super) offset: u64,
    pub(super) data: &'a [u8],
    /// The file's open flags, combined with any flags of this particular write, such as
    /// `RWF_DSYNC`.
    pub(super) open_flags: i32,
    /// Whether this is page-cache write-back, for example of mapped memory.
    pub(super) is_write_back: bool,
}

impl FuseHandler {
    /// Performs the write, subject to the active disk faults, and sends the FUSE reply.
    pub(super) fn handle_write(
        &self,
        request: &Request,
        write: &WriteRequest<'_>,
        reply: ReplyWrite,
    ) {
        let WriteRequest { ino, offset, data, open_flags, is_write_back } = *write;
        let count = u32::try_from(data.len()).unwrap_or(u32::MAX);
        let write =
            move |core: &mut CrashSimulatingFs, data: &[u8]| core.write(ino.0, offset, data);
        let is_from_node = self.is_write_from_node(request.pid(), ino, is_write_back);
        let answer =
            self.sync_before_reply(open_flags, ino, is_from_node, move |written| match written {
                Ok(()) => reply.written(count),
                Err(error) => reply.error(error.into()),
            });
        // Write-back carries data that the node wrote earlier, so a kill cannot prevent it.
        let act = (!is_write_back)
            .then(|| self.action_if_pausable(request, FileAction::Write, (ino, None)))
            .flatten();
        let fault_state = self.shared.active_faults();
        if fault_state.is_none() && act.is_none() {
            // Fast path: no fault is active, so the data need not be copied.
            return answer(self.run_without_faults(|core| write(core, data)));
        }
        let fault_state = fault_state.unwrap_or_default();
        let end = offset + data.len() as u64;
        let grows = fault_state.full
            && self.run_without_faults(|core| Ok(core.inode(ino.0)?.length < end)).unwrap_or(true);
        let data = data.to_vec();
        let misdirect_seed = self.shared.decide_write_misdirection(&fault_state, is_from_node);
        let shared = Arc::clone(&self.shared);
        let work = move |core: &mut CrashSimulatingFs| {
            let bytes = data.as_slice();
            match misdirect_seed {
                Some(seed)
                    if shared.write_to_wrong_location(
                        core,
                        &WriteToMisdirect { ino: ino.0, offset, bytes },
                        seed,
                        is_from_node,
                    )? =>
                {
                    write(core, &[])
                }
                _ => write(core, bytes),
            }
        };
        self.run_pausable_with_faults(
            act,
            is_from_node,
            DiskOpDescriptor::for_write(u64::from(count), grows),
            work,
            answer,
        );
    }

    /// Returns a callback that syncs the file before it calls `reply`, if the write has `O_DSYNC`,
    /// `O_SYNC` or `RWF_DSYNC`. Disk faults affect this sync like any other: it can stall, fail or
    /// be hit by a power cut.
    fn sync_before_reply<A: FnOnce(io::Result<()>) + Send + 'static>(
        &self,
        flags: i32,
        ino: INodeNo,
        is_from_node: bool,
        reply: A,
    ) -> impl FnOnce(io::Result<()>) + Send + 'static + use<A> {
        let shared = (flags & libc::O_DSYNC != 0).then(|| Arc::clone(&self.shared));
        let (age, only_data) = (self.epoch, flags & libc::O_SYNC != libc::O_SYNC);
        move |written| match shared.filter(|_| written.is_ok()) {
            Some(shared) => {
                let own = Arc::clone(&shared);
                let job = move || reply(own.fsync(age, ino.0, only_data, is_from_node));
                shared.schedule_sync(is_from_node, Some(ino.0), Box::new(job));
            }
            None => reply(written),
        }
    }

    /// Returns whether the write comes from the node, rather than from the harness probing the
    /// disk. Most kernels send write-back of mapped memory without a pid, so write-back is
    /// attributed by its inode.
    fn is_write_from_node(&self, pid: u32, ino: INodeNo, is_write_back: bool) -> bool {
        if !is_write_back {
            return pid != 0;
        }
        !self
            .run_without_faults(|core| core.lookup(ROOT, PROBE_FILE.as_ref()))
            .is_ok_and(|probe| probe == ino.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::inode::InodeKind;
    use crate::disk::{DurabilityRules, SimulatedDisk, WriteCaching};

    /// Linux 6.1 sends write-back with pid 0, like the requests of a probe.
    #[test]
    fn write_back_without_a_pid_is_the_nodes_unless_it_is_of_the_probe() {
        let dir = tempfile::tempdir().unwrap();
        let (objects, mirror) = (dir.path().join("objects"), dir.path().join("mirror"));
        let disk = SimulatedDisk::open(&objects, &mirror, DurabilityRules::Ext4Ordered).unwrap();
        let requests = FuseHandler::new(disk.shared_state(), WriteCaching::Through);
        let [log, probe] = ["log", PROBE_FILE].map(|name| {
            INodeNo(
                requests
                    .run_without_faults(|core| {
                        core.create(ROOT, name.as_ref(), InodeKind::File, 0o644)
                    })
                    .unwrap(),
            )
        });
        assert!(requests.is_write_from_node(0, log, true));
        assert!(!requests.is_write_from_node(0, probe, true));
        assert!(!requests.is_write_from_node(0, probe, false));
    }
}
