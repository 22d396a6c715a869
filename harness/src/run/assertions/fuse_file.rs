//! An assertion file that is served through FUSE and stores nothing.
//!
//! Several SDKs truncate the file when they open it, and then write from its start. Here that erases
//! nothing: each write is read before it returns. This also slows a flood to the speed of the parser.

use std::ffi::CString;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use fuser::{
    Config, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, LockOwner, OpenFlags,
    ReplyAttr, ReplyData, ReplyEmpty, ReplyOpen, ReplyWrite, Request, Session, SessionACL, SetAttr,
    WriteFlags,
};
use rustix::mount::MountFlags;
use rustix::process::{getegid, geteuid};

use super::channel::SharedLines;

/// Mounts the file over the ordinary file at `path`, for the life of the sandbox.
///
/// # Errors
/// If FUSE is not available.
pub(super) fn mount(path: &Path, lines: SharedLines) -> Result<()> {
    let device = squall_nemeses::disk::open_device()?;
    let (fd, user, group) = (device.as_raw_fd(), geteuid().as_raw(), getegid().as_raw());
    let options = format!("fd={fd},rootmode=100666,user_id={user},group_id={group},allow_other");
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    rustix::mount::mount("squall", path, "fuse.assertions", flags, Some(&*CString::new(options)?))?;
    let file = AssertionFuseFile { lines, n_handles: AtomicU64::new(0) };
    let session = Session::from_fd(file, device, SessionACL::All, Config::default());
    let spawn = |session: Session<_>| {
        std::thread::Builder::new().name("assertions".into()).spawn(move || session.run())
    };
    session.and_then(spawn).inspect_err(|_| drop(squall_nemeses::disk::unmount(path)))?;
    Ok(())
}

struct AssertionFuseFile {
    lines: SharedLines,
    n_handles: AtomicU64,
}

fn reply_with_attributes(ino: INodeNo, reply: ReplyAttr) {
    let time = SystemTime::UNIX_EPOCH;
    let attributes = FileAttr {
        ino,
        size: 0,
        blocks: 0,
        atime: time,
        mtime: time,
        ctime: time,
        crtime: time,
        kind: FileType::RegularFile,
        perm: 0o666,
        nlink: 1,
        uid: geteuid().as_raw(),
        gid: getegid().as_raw(),
        rdev: 0,
        blksize: 4096,
        flags: 0,
    };
    reply.attr(&Duration::from_secs(3600), &attributes);
}

impl Filesystem for AssertionFuseFile {
    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply_with_attributes(ino, reply);
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        _: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        reply_with_attributes(ino, reply);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let handle = FileHandle(self.n_handles.fetch_add(1, Ordering::Relaxed));
        reply.opened(handle, FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        _: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        reply.data(&[]);
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        self.lines.lock().write(handle.0, data);
        reply.written(u32::try_from(data.len()).unwrap_or(u32::MAX));
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.lines.lock().close(handle.0);
        reply.ok();
    }
}
