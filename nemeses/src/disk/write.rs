//! Handles FUSE write requests: attributes each to the node or a probe, applies disk faults, and
//! runs the sync that `O_SYNC` or `O_DSYNC` implies.

use std::io;
use std::sync::Arc;

use fuser::{INodeNo, ReplyWrite, Request};

use super::asked::{Asked, Requests};
use super::core::{Astray, Core};
use super::gate::Act;
use super::names::ROOT;
use super::probe::FILE as PROBE;

/// The arguments of a FUSE write request.
pub(super) struct Write<'a> {
    pub(super) ino: INodeNo,
    pub(super) offset: u64,
    pub(super) data: &'a [u8],
    /// The flags of the open file, with those of this call, such as `RWF_DSYNC`.
    pub(super) open_flags: i32,
    /// Whether this is page-cache write-back, for example of mapped memory.
    pub(super) is_write_back: bool,
}

impl Requests {
    /// Performs the write, subject to the active disk faults, and sends the FUSE reply.
    pub(super) fn write_bytes(&self, request: &Request, write: &Write<'_>, reply: ReplyWrite) {
        let Write { ino, offset, data, open_flags, is_write_back } = *write;
        let count = u32::try_from(data.len()).unwrap_or(u32::MAX);
        let write = move |core: &mut Core, data: &[u8]| core.write(ino.0, offset, data);
        let of_node = self.is_write_of_node(request.pid(), ino, is_write_back);
        let answer = self.then_sync_if(open_flags, ino, of_node, move |written| match written {
            Ok(()) => reply.written(count),
            Err(error) => reply.error(error.into()),
        });
        // Write-back carries data that the node wrote earlier, so a kill cannot prevent it.
        let act =
            (!is_write_back).then(|| self.asked_act(request, Act::Write, (ino, None))).flatten();
        let trouble = self.shared.trouble();
        if trouble.is_none() && act.is_none() {
            // Fast path: no fault is active, so the data need not be copied.
            return answer(self.quick(|core| write(core, data)));
        }
        let trouble = trouble.unwrap_or_default();
        let end = offset + data.len() as u64;
        let grows =
            trouble.full && self.quick(|core| Ok(core.inode(ino.0)?.length < end)).unwrap_or(true);
        let data = data.to_vec();
        let astray = self.shared.goes_astray(&trouble, of_node);
        let shared = Arc::clone(&self.shared);
        let work = move |core: &mut Core| {
            let bytes = data.as_slice();
            match astray {
                Some(seed)
                    if shared.misdirect(
                        core,
                        &Astray { ino: ino.0, offset, bytes },
                        seed,
                        of_node,
                    )? =>
                {
                    write(core, &[])
                }
                _ => write(core, bytes),
            }
        };
        self.on_disk_after(act, of_node, Asked::to_write(u64::from(count), grows), work, answer);
    }

    /// Wraps the reply callback so that a write with `O_DSYNC`, `O_SYNC` or `RWF_DSYNC` is synced
    /// before the reply. Like any sync, this one can be stalled, fail or be hit by a power loss.
    fn then_sync_if<A: FnOnce(io::Result<()>) + Send + 'static>(
        &self,
        flags: i32,
        ino: INodeNo,
        of_node: bool,
        answer: A,
    ) -> impl FnOnce(io::Result<()>) + Send + 'static + use<A> {
        let shared = (flags & libc::O_DSYNC != 0).then(|| Arc::clone(&self.shared));
        let (age, only_data) = (self.age, flags & libc::O_SYNC != libc::O_SYNC);
        move |written| match shared.filter(|_| written.is_ok()) {
            Some(shared) => {
                let own = Arc::clone(&shared);
                let job = move || answer(own.sync(age, ino.0, only_data, of_node));
                shared.when_synced(of_node, Some(ino.0), Box::new(job));
            }
            None => answer(written),
        }
    }

    /// Returns whether the write comes from the node rather than a probe. Most kernels send
    /// write-back of mapped memory without a pid, so write-back is attributed by its inode.
    fn is_write_of_node(&self, pid: u32, ino: INodeNo, is_write_back: bool) -> bool {
        if !is_write_back {
            return pid != 0;
        }
        !self.quick(|core| core.lookup(ROOT, PROBE.as_ref())).is_ok_and(|probe| probe == ino.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::inode::Kind;
    use crate::disk::{Caching, Disk, Rules};

    /// Linux 6.1 sends write-back with pid 0, like the requests of a probe.
    #[test]
    fn write_back_without_a_pid_is_the_nodes_unless_it_is_of_the_probe() {
        let folder = tempfile::tempdir().unwrap();
        let (objects, mirror) = (folder.path().join("objects"), folder.path().join("mirror"));
        let disk = Disk::open(&objects, &mirror, Rules::Ext4Ordered).unwrap();
        let requests = Requests::new(disk.shared(), Caching::Through);
        let [log, probe] = ["log", PROBE].map(|name| {
            INodeNo(
                requests.quick(|core| core.create(ROOT, name.as_ref(), Kind::File, 0o644)).unwrap(),
            )
        });
        assert!(requests.is_write_of_node(0, log, true));
        assert!(!requests.is_write_of_node(0, probe, true));
        assert!(!requests.is_write_of_node(0, probe, false));
    }
}
