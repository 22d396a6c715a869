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

use super::core::{BLOCK_BYTES, CrashableFs, errno};
use super::fault_state::DiskOperation;
use super::gate::{DeferredOp, FileAction, HoldScope};
use super::hidden::entry_ttl;
use super::inode::{InodeKind, InodeOwner};
use super::replies::{file_attr, reply_empty, reply_entry};
use super::serve::{SharedDiskState, WriteCaching};

/// The FUSE request handler for one mount of a simulated disk.
pub(super) struct FuseHandler {
    pub(super) shared: Arc<SharedDiskState>,
    /// The disk's power cycle at mount time; requests fail after the next power cut.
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
    pub(super) fn dispatch<T: 'static>(
        &self,
        request: &Request,
        op: OperationProfile,
        work: impl FnOnce(&mut CrashableFs) -> io::Result<T> + Send + 'static,
        respond: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        self.dispatch_gated(None, is_from_node(request), op, work, respond);
    }

    /// Dispatches an operation that first passes the crash-point gate if `act` names an action and
    /// a file.
    pub(super) fn dispatch_gated<T: 'static>(
        &self,
        act: Option<(FileAction, PathBuf)>,
        from_node: bool,
        op: OperationProfile,
        work: impl FnOnce(&mut CrashableFs) -> io::Result<T> + Send + 'static,
        respond: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        let faults = self.shared.active_faults();
        if faults.is_none() && act.is_none() {
            return respond(self.run_without_faults(work));
        }
        let failure = faults.as_ref().and_then(|faults| {
            let no_space = || {
                (faults.packed && op.needed_bytes > self.shared.free_bytes())
                    .then_some(libc::ENOSPC)
            };
            faults.errno_for(op.operation, op.grows).or_else(no_space)
        });
        let (shared, epoch) = (Arc::clone(&self.shared), self.epoch);
        if failure.is_some() {
            self.shared.count_failure(from_node);
        }
        let job: DeferredOp = Box::new(move || {
            respond(match failure {
                Some(number) => Err(errno(number)),
                None => shared.core_for_epoch(epoch).and_then(|mut core| work(&mut core)),
            });
        });
        let gated = Arc::clone(&self.shared);
        let job = match act {
            Some((act, file)) => Box::new(move || gated.gate().run_or_hold(act, &file, job)),
            None => job,
        };
        self.shared.schedule(faults.as_ref(), op.io_bytes, from_node, job);
    }

    /// Returns the action and path to report to the gate, if the gate is watching the node's
    /// actions.
    pub(super) fn gated_action(
        &self,
        request: &Request,
        act: FileAction,
        (ino, name): (INodeNo, Option<&OsStr>),
    ) -> Option<(FileAction, PathBuf)> {
        if !is_from_node(request) || self.shared.gate().scope() != HoldScope::AllActions {
            return None;
        }
        let path = self.shared.path_for_gate(Some(ino.0));
        match name {
            Some(name) if path == Path::new(".") => Some((act, name.into())),
            Some(name) => Some((act, path.join(name))),
            // Skip unnamed files, which do not survive a crash anyway.
            None => (!path.as_os_str().is_empty()).then_some((act, path)),
        }
    }

    pub(super) fn sync(&self, request: &Request, ino: INodeNo, only_data: bool, reply: ReplyEmpty) {
        let (shared, epoch, from_node) =
            (Arc::clone(&self.shared), self.epoch, is_from_node(request));
        let job = move || reply_empty(reply, shared.sync(epoch, ino.0, only_data, from_node));
        self.shared.schedule_sync(from_node, Some(ino.0), Box::new(job));
    }

    /// Returns whether to hide the probe's file from this request. A probe inside the node's PID
    /// namespace looks like the node, so nothing is hidden until a request has come from outside.
    pub(super) fn hides_probe_from(&self, request: &Request) -> bool {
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
        let work = move |core: &mut CrashableFs| {
            let ino = core.create(parent.0, &name, kind, mode)?;
            core.init_owner(ino, parent.0, owner)?;
            file_attr(core, ino)
        };
        self.dispatch(request, OperationProfile::for_new_entry(), work, |attr| {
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
        let (cached, name) = (entry_ttl(name.unwrap_or_default()), name.map(OsStr::to_owned));
        let work = move |core: &mut CrashableFs| {
            let ino = match name {
                Some(name) => core.create(parent.0, &name, InodeKind::File, mode)?,
                None => core.create_unnamed(mode)?,
            };
            core.init_owner(ino, parent.0, InodeOwner { uid: owner.uid, gid: owner.gid })?;
            core.open_inode(ino)?;
            file_attr(core, ino)
        };
        self.dispatch(request, OperationProfile::for_new_entry(), work, move |attr| match attr {
            Ok(attr) => {
                let handle = FileHandle(attr.ino.0);
                reply.created(&cached, &attr, Generation(0), handle, FopenFlags::empty());
            }
            Err(error) => reply.error(error.into()),
        });
    }

    pub(super) fn run_without_faults<T>(
        &self,
        work: impl FnOnce(&mut CrashableFs) -> io::Result<T>,
    ) -> io::Result<T> {
        self.shared.core_for_epoch(self.epoch).and_then(|mut core| work(&mut core))
    }
}

/// The properties of an operation that determine how disk faults affect it.
#[derive(Clone, Copy)]
pub(super) struct OperationProfile {
    pub(super) operation: DiskOperation,
    /// Whether the operation extends a file or creates an entry.
    pub(super) grows: bool,
    /// Free space that the operation needs on a nearly full disk.
    pub(super) needed_bytes: u64,
    /// Number of bytes read or written.
    pub(super) io_bytes: u64,
}

impl OperationProfile {
    pub(super) fn new(operation: DiskOperation) -> OperationProfile {
        OperationProfile { operation, grows: false, needed_bytes: 0, io_bytes: 0 }
    }

    pub(super) fn for_new_entry() -> OperationProfile {
        OperationProfile {
            grows: true,
            needed_bytes: BLOCK_BYTES,
            ..OperationProfile::new(DiskOperation::Names)
        }
    }

    pub(super) fn for_read(io_bytes: u64) -> OperationProfile {
        OperationProfile { io_bytes, ..OperationProfile::new(DiskOperation::Read) }
    }

    /// Describes a write. Even an overwrite needs free space, as on a copy-on-write file system.
    pub(super) fn for_write(io_bytes: u64, grows: bool) -> OperationProfile {
        OperationProfile {
            grows,
            needed_bytes: io_bytes.div_ceil(BLOCK_BYTES) * BLOCK_BYTES,
            io_bytes,
            ..OperationProfile::new(DiskOperation::Write)
        }
    }
}

/// Returns whether the request comes from one of the node's processes. The kernel reports PID 0 for
/// processes outside the mount's PID namespace.
pub(super) fn is_from_node(request: &Request) -> bool {
    request.pid() != 0
}
