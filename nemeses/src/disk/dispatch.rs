//! Executes a FUSE request: applies the active disk faults, runs the operation on the file system,
//! and sends the reply.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use fuser::{
    FileHandle, FileType, FopenFlags, Generation, INodeNo, ReplyCreate, ReplyEmpty, ReplyEntry,
    Request,
};

use super::core::{BLOCK_BYTES, CrashSimulatingFs, errno};
use super::delay::{BlockPredicateScope, DeferredOp, FileAction};
use super::fault_state::DiskOperation;
use super::hidden::lookup_cache_ttl;
use super::inode::{InodeKind, InodeOwner};
use super::replies::{file_attr, reply_empty, reply_entry};
use super::serve::{SharedDiskState, WriteCaching};

/// The FUSE request handler for one mount of a simulated disk.
pub(super) struct FuseHandler {
    pub(super) shared: Arc<SharedDiskState>,
    /// The disk's epoch when it was mounted. Each power cut starts a new epoch, after which all
    /// requests to this mount fail.
    pub(super) epoch: u64,
    pub(super) caching: WriteCaching,
    /// Snapshots of the open directories, each taken when reading it began.
    pub(super) listings: Mutex<DirectoryListings>,
}

#[derive(Default)]
pub(super) struct DirectoryListings {
    pub(super) next_handle: u64,
    pub(super) open: HashMap<u64, Vec<(u64, FileType, OsString)>>,
}

impl FuseHandler {
    pub(super) fn new(shared: Arc<SharedDiskState>, caching: WriteCaching) -> FuseHandler {
        let epoch = shared.epoch();
        FuseHandler { shared, epoch, caching, listings: Mutex::default() }
    }

    /// Runs `work` and passes its result to `respond`. Active faults may delay or fail the
    /// operation.
    pub(super) fn run_with_faults<T: 'static>(
        &self,
        request: &Request,
        op: DiskOpDescriptor,
        work: impl FnOnce(&mut CrashSimulatingFs) -> io::Result<T> + Send + 'static,
        respond: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        self.run_pausable_with_faults(None, is_from_node(request), op, work, respond);
    }

    /// Runs a file operation under the active faults. If `pausable_action` is given, a fault
    /// trigger may first block the operation, so that its fault is injected at exactly this point.
    pub(super) fn run_pausable_with_faults<T: 'static>(
        &self,
        pausable_action: Option<(FileAction, PathBuf)>,
        from_node: bool,
        op: DiskOpDescriptor,
        work: impl FnOnce(&mut CrashSimulatingFs) -> io::Result<T> + Send + 'static,
        respond: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        let faults = self.shared.active_faults();
        if faults.is_none() && pausable_action.is_none() {
            return respond(self.run_without_faults(work));
        }
        let failure = faults.as_ref().and_then(|faults| {
            let no_space = || {
                (faults.packed && op.needed_bytes > self.shared.free_bytes())
                    .then_some(libc::ENOSPC)
            };
            faults.injected_errno(op.operation, op.grows).or_else(no_space)
        });
        let (shared, epoch) = (Arc::clone(&self.shared), self.epoch);
        if failure.is_some() {
            self.shared.count_injected_error(from_node);
        }
        let job: DeferredOp = Box::new(move || {
            respond(match failure {
                Some(number) => Err(errno(number)),
                None => shared.lock_fs_for_mount(epoch).and_then(|mut core| work(&mut core)),
            });
        });
        let gated = Arc::clone(&self.shared);
        let job = match pausable_action {
            Some((pausable_action, file)) => {
                Box::new(move || gated.io_gate().run_or_block(pausable_action, &file, job))
            }
            None => job,
        };
        self.shared.run_after_injected_delay(faults.as_ref(), op.io_bytes, from_node, job);
    }

    /// Returns `action` and the file's path if a fault trigger may block this request. That is so
    /// only if the request comes from the node and triggers are watching more than just syncs.
    pub(super) fn action_if_pausable(
        &self,
        request: &Request,
        action: FileAction,
        (ino, name): (INodeNo, Option<&OsStr>),
    ) -> Option<(FileAction, PathBuf)> {
        if !is_from_node(request)
            || self.shared.io_gate().predicate_scope() != BlockPredicateScope::AllActions
        {
            return None;
        }
        let path = self.shared.path_for_blocking_decision(Some(ino.0));
        match name {
            Some(name) if path == Path::new(".") => Some((action, name.into())),
            Some(name) => Some((action, path.join(name))),
            // Skip unnamed files, which do not survive a crash anyway.
            None => (!path.as_os_str().is_empty()).then_some((action, path)),
        }
    }

    pub(super) fn sync(&self, request: &Request, ino: INodeNo, only_data: bool, reply: ReplyEmpty) {
        let (shared, epoch, from_node) =
            (Arc::clone(&self.shared), self.epoch, is_from_node(request));
        let job = move || reply_empty(reply, shared.fsync(epoch, ino.0, only_data, from_node));
        self.shared.schedule_sync(from_node, Some(ino.0), Box::new(job));
    }

    /// Returns whether this request must not see the probe file, which Squall uses to verify disk
    /// faults.
    ///
    /// The file is hidden from the node, which is recognised by its PID namespace. Squall may share
    /// that namespace, so hiding starts only after a request has come from outside it.
    pub(super) fn should_hide_probe_file(&self, request: &Request) -> bool {
        if !is_from_node(request) {
            self.shared.has_outside_probe.store(true, Ordering::Relaxed);
        }
        is_from_node(request) && self.shared.has_outside_probe.load(Ordering::Relaxed)
    }

    /// Creates an inode called `name` in `parent` and replies with its entry.
    pub(super) fn create_entry(
        &self,
        (request, owner): (&Request, fuser::Owner),
        parent: INodeNo,
        name: &OsStr,
        kind: InodeKind,
        mode: u32,
        reply: ReplyEntry,
    ) {
        let (name, owner) = (name.to_owned(), InodeOwner { uid: owner.uid, gid: owner.gid });
        let work = move |core: &mut CrashSimulatingFs| {
            let ino = core.create(parent.0, &name, kind, mode)?;
            core.init_owner(ino, parent.0, owner)?;
            file_attr(core, ino)
        };
        self.run_with_faults(request, DiskOpDescriptor::for_new_dir_entry(), work, |attr| {
            reply_entry(reply, attr)
        });
    }

    /// Creates and opens a file, which is unnamed (`O_TMPFILE`) if `name` is `None`, and sends the
    /// reply.
    pub(super) fn create_file(
        &self,
        (request, owner): (&Request, fuser::Owner),
        parent: INodeNo,
        name: Option<&OsStr>,
        mode: u32,
        reply: ReplyCreate,
    ) {
        let (cached, name) =
            (lookup_cache_ttl(name.unwrap_or_default()), name.map(OsStr::to_owned));
        let work = move |core: &mut CrashSimulatingFs| {
            let ino = match name {
                Some(name) => core.create(parent.0, &name, InodeKind::File, mode)?,
                None => core.create_unnamed(mode)?,
            };
            core.init_owner(ino, parent.0, InodeOwner { uid: owner.uid, gid: owner.gid })?;
            core.open_inode(ino)?;
            file_attr(core, ino)
        };
        self.run_with_faults(request, DiskOpDescriptor::for_new_dir_entry(), work, move |attr| {
            match attr {
                Ok(attr) => {
                    let handle = FileHandle(attr.ino.0);
                    reply.created(&cached, &attr, Generation(0), handle, FopenFlags::empty());
                }
                Err(error) => reply.error(error.into()),
            }
        });
    }

    pub(super) fn run_without_faults<T>(
        &self,
        work: impl FnOnce(&mut CrashSimulatingFs) -> io::Result<T>,
    ) -> io::Result<T> {
        self.shared.lock_fs_for_mount(self.epoch).and_then(|mut core| work(&mut core))
    }
}

/// The properties of an operation that determine how disk faults affect it.
#[derive(Clone, Copy)]
pub(super) struct DiskOpDescriptor {
    pub(super) operation: DiskOperation,
    /// Whether the operation extends a file or creates an entry.
    pub(super) grows: bool,
    /// Free space that the operation needs on a nearly full disk.
    pub(super) needed_bytes: u64,
    /// Number of bytes read or written.
    pub(super) io_bytes: u64,
}

impl DiskOpDescriptor {
    pub(super) fn new(operation: DiskOperation) -> DiskOpDescriptor {
        DiskOpDescriptor { operation, grows: false, needed_bytes: 0, io_bytes: 0 }
    }

    pub(super) fn for_new_dir_entry() -> DiskOpDescriptor {
        DiskOpDescriptor {
            grows: true,
            needed_bytes: BLOCK_BYTES,
            ..DiskOpDescriptor::new(DiskOperation::Names)
        }
    }

    pub(super) fn for_read(io_bytes: u64) -> DiskOpDescriptor {
        DiskOpDescriptor { io_bytes, ..DiskOpDescriptor::new(DiskOperation::Read) }
    }

    /// Describes a write. Even an overwrite needs free space, as on a copy-on-write file system.
    pub(super) fn for_write(io_bytes: u64, extends_file: bool) -> DiskOpDescriptor {
        DiskOpDescriptor {
            grows: extends_file,
            needed_bytes: io_bytes.div_ceil(BLOCK_BYTES) * BLOCK_BYTES,
            io_bytes,
            ..DiskOpDescriptor::new(DiskOperation::Write)
        }
    }
}

/// Returns whether the request comes from one of the node's processes. The kernel reports PID 0 for
/// processes outside the mount's PID namespace.
pub(super) fn is_from_node(request: &Request) -> bool {
    request.pid() != 0
}
