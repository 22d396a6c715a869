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

use super::answers::{answer_empty, answer_entry, attributes};
use super::core::{BLOCK, Core, errno};
use super::gate::{Act, Job, Wants};
use super::hidden::cache_time;
use super::inode::{Kind, Owner};
use super::serve::{Caching, Shared};
use super::trouble::Operation;

/// The FUSE request handler for one mount of a simulated disk.
pub(super) struct Requests {
    pub(super) shared: Arc<Shared>,
    /// The disk's power cycle at mount time; requests fail after the next power cut.
    pub(super) age: u64,
    pub(super) caching: Caching,
    /// Snapshots of the open directories, each taken when reading it began.
    pub(super) listings: Mutex<Listings>,
}

#[derive(Default)]
pub(super) struct Listings {
    pub(super) next: u64,
    pub(super) open: HashMap<u64, Vec<(u64, FileType, OsString)>>,
}

impl Requests {
    pub(super) fn new(shared: Arc<Shared>, caching: Caching) -> Requests {
        let age = shared.age();
        Requests { shared, age, caching, listings: Mutex::default() }
    }

    /// Runs `work` and passes its result to `respond`. Active faults may delay or fail the
    /// operation.
    pub(super) fn on_disk<T: 'static>(
        &self,
        asked_by: &Request,
        asked: Asked,
        work: impl FnOnce(&mut Core) -> io::Result<T> + Send + 'static,
        answer: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        self.on_disk_after(None, is_of_node(asked_by), asked, work, answer);
    }

    /// Dispatches an operation that first passes the crash-point gate if `act` names an action and
    /// a file.
    pub(super) fn on_disk_after<T: 'static>(
        &self,
        act: Option<(Act, PathBuf)>,
        of_node: bool,
        asked: Asked,
        work: impl FnOnce(&mut Core) -> io::Result<T> + Send + 'static,
        answer: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        let trouble = self.shared.trouble();
        if trouble.is_none() && act.is_none() {
            return answer(self.quick(work));
        }
        let failure = trouble.as_ref().and_then(|trouble| {
            let no_room =
                || (trouble.packed && asked.needs > self.shared.room()).then_some(libc::ENOSPC);
            trouble.error(asked.operation, asked.grows).or_else(no_room)
        });
        let (shared, age) = (Arc::clone(&self.shared), self.age);
        if failure.is_some() {
            self.shared.count_failure(of_node);
        }
        let job: Job = Box::new(move || {
            answer(match failure {
                Some(number) => Err(errno(number)),
                None => shared.core_of(age).and_then(|mut core| work(&mut core)),
            });
        });
        let gated = Arc::clone(&self.shared);
        let job = match act {
            Some((act, file)) => Box::new(move || gated.gate().pass(act, &file, job)),
            None => job,
        };
        self.shared.schedule(trouble.as_ref(), asked.moves, of_node, job);
    }

    /// Returns the action and path to report to the gate, if the gate is watching the node's
    /// actions.
    pub(super) fn asked_act(
        &self,
        asked_by: &Request,
        act: Act,
        (ino, name): (INodeNo, Option<&OsStr>),
    ) -> Option<(Act, PathBuf)> {
        if !is_of_node(asked_by) || self.shared.gate().wants() != Wants::Acts {
            return None;
        }
        let path = self.shared.asked_name(Some(ino.0));
        match name {
            Some(name) if path == Path::new(".") => Some((act, name.into())),
            Some(name) => Some((act, path.join(name))),
            // Skip unnamed files, which do not survive a crash anyway.
            None => (!path.as_os_str().is_empty()).then_some((act, path)),
        }
    }

    pub(super) fn sync(
        &self,
        asked_by: &Request,
        ino: INodeNo,
        only_data: bool,
        reply: ReplyEmpty,
    ) {
        let (shared, age, of_node) = (Arc::clone(&self.shared), self.age, is_of_node(asked_by));
        let job = move || answer_empty(reply, shared.sync(age, ino.0, only_data, of_node));
        self.shared.when_synced(of_node, Some(ino.0), Box::new(job));
    }

    /// Returns whether to hide the probe's file from this request. A probe inside the node's PID
    /// namespace looks like the node, so nothing is hidden until a request has come from outside.
    pub(super) fn hides_probe_from(&self, request: &Request) -> bool {
        if !is_of_node(request) {
            self.shared.has_outside_probe.store(true, Ordering::Relaxed);
        }
        is_of_node(request) && self.shared.has_outside_probe.load(Ordering::Relaxed)
    }

    /// Creates an inode called `name` in `parent` and replies with its entry.
    pub(super) fn make(
        &self,
        (asked_by, owner): (&Request, fuser::Owner),
        parent: INodeNo,
        name: &OsStr,
        kind: Kind,
        mode: u32,
        reply: ReplyEntry,
    ) {
        let (name, owner) = (name.to_owned(), Owner { uid: owner.uid, gid: owner.gid });
        let work = move |core: &mut Core| {
            let ino = core.create(parent.0, &name, kind, mode)?;
            core.give(ino, parent.0, owner)?;
            attributes(core, ino)
        };
        self.on_disk(asked_by, Asked::new_name(), work, |made| answer_entry(reply, made));
    }

    /// Creates and opens a file, which is unnamed (`O_TMPFILE`) if `name` is `None`, and sends the
    /// reply.
    pub(super) fn create_file(
        &self,
        (asked_by, owner): (&Request, fuser::Owner),
        parent: INodeNo,
        name: Option<&OsStr>,
        mode: u32,
        reply: ReplyCreate,
    ) {
        let (cached, name) = (cache_time(name.unwrap_or_default()), name.map(OsStr::to_owned));
        let work = move |core: &mut Core| {
            let ino = match name {
                Some(name) => core.create(parent.0, &name, Kind::File, mode)?,
                None => core.create_unnamed(mode)?,
            };
            core.give(ino, parent.0, Owner { uid: owner.uid, gid: owner.gid })?;
            core.open_inode(ino)?;
            attributes(core, ino)
        };
        self.on_disk(asked_by, Asked::new_name(), work, move |made| match made {
            Ok(made) => {
                let handle = FileHandle(made.ino.0);
                reply.created(&cached, &made, Generation(0), handle, FopenFlags::empty());
            }
            Err(error) => reply.error(error.into()),
        });
    }

    pub(super) fn quick<T>(&self, work: impl FnOnce(&mut Core) -> io::Result<T>) -> io::Result<T> {
        self.shared.core_of(self.age).and_then(|mut core| work(&mut core))
    }
}

/// The properties of an operation that determine how disk faults affect it.
#[derive(Clone, Copy)]
pub(super) struct Asked {
    pub(super) operation: Operation,
    /// Whether the operation extends a file or creates an entry.
    pub(super) grows: bool,
    /// Free space that the operation needs on a nearly full disk.
    pub(super) needs: u64,
    /// Number of bytes read or written.
    pub(super) moves: u64,
}

impl Asked {
    pub(super) fn of(operation: Operation) -> Asked {
        Asked { operation, grows: false, needs: 0, moves: 0 }
    }

    pub(super) fn new_name() -> Asked {
        Asked { grows: true, needs: BLOCK, ..Asked::of(Operation::Names) }
    }

    pub(super) fn to_read(moves: u64) -> Asked {
        Asked { moves, ..Asked::of(Operation::Read) }
    }

    /// Describes a write. Even an overwrite needs free space, as on a copy-on-write file system.
    pub(super) fn to_write(moves: u64, grows: bool) -> Asked {
        Asked { grows, needs: moves.div_ceil(BLOCK) * BLOCK, moves, ..Asked::of(Operation::Write) }
    }
}

/// Returns whether the request comes from one of the node's processes. The kernel reports PID 0 for
/// processes outside the mount's PID namespace.
pub(super) fn is_of_node(request: &Request) -> bool {
    request.pid() != 0
}
