//! Builds FUSE replies: inode attributes, directory listings and error results.

use std::ffi::OsString;
use std::io;
use std::time::{Duration, SystemTime};

use fuser::{
    Errno, FileAttr, FileType, Generation, INodeNo, ReplyAttr, ReplyEmpty, ReplyEntry, ReplyXattr,
};

use super::core::CrashSimulatingFs;
use super::hidden::is_probe_file;
use super::inode::{Inode, InodeKind};

/// How long the kernel may cache directory entries and attributes. It can be long, because every
/// change passes through the kernel, which updates its cache.
pub(super) const CACHE_TTL: Duration = Duration::from_secs(3_600);

pub(super) fn list_directory(
    core: &CrashSimulatingFs,
    dir: u64,
) -> io::Result<Vec<(u64, FileType, OsString)>> {
    let entries = core.entries(dir)?.into_iter().filter(|(_, name)| !is_probe_file(name));
    entries.map(|(ino, name)| Ok((ino, file_type(core.inode(ino)?), name))).collect()
}

fn file_type(inode: &Inode) -> FileType {
    match inode.kind {
        InodeKind::File => FileType::RegularFile,
        InodeKind::Directory => FileType::Directory,
        InodeKind::Symlink(_) => FileType::Symlink,
        InodeKind::Special(libc::S_IFIFO) => FileType::NamedPipe,
        InodeKind::Special(_) => FileType::Socket,
    }
}

pub(super) fn file_attr(core: &CrashSimulatingFs, ino: u64) -> io::Result<FileAttr> {
    let inode = core.inode(ino)?;
    let size = match &inode.kind {
        InodeKind::Symlink(target) => target.len() as u64,
        _ => inode.length,
    };
    Ok(FileAttr {
        ino: INodeNo(ino),
        size,
        blocks: size.div_ceil(512),
        atime: inode.accessed,
        mtime: inode.modified,
        ctime: inode.changed,
        crtime: SystemTime::UNIX_EPOCH,
        kind: file_type(inode),
        perm: inode.mode,
        nlink: core.link_count(ino),
        uid: inode.owner.uid,
        gid: inode.owner.gid,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    })
}

pub(super) fn reply_empty(reply: ReplyEmpty, result: io::Result<()>) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error.into()),
    }
}

pub(super) fn reply_entry(reply: ReplyEntry, attr: io::Result<FileAttr>) {
    match attr {
        Ok(attr) => reply.entry(&CACHE_TTL, &attr, Generation(0)),
        Err(error) => reply.error(error.into()),
    }
}

/// Replies with an extended attribute or a list of names. A `size` of 0 requests only the length.
pub(super) fn reply_xattr(reply: ReplyXattr, size: u32, bytes: io::Result<Vec<u8>>) {
    match bytes {
        Ok(bytes) if size == 0 => reply.size(u32::try_from(bytes.len()).unwrap_or(u32::MAX)),
        Ok(bytes) if bytes.len() > size as usize => reply.error(Errno::ERANGE),
        Ok(bytes) => reply.data(&bytes),
        Err(error) => reply.error(error.into()),
    }
}

pub(super) fn reply_attr(reply: ReplyAttr, attr: io::Result<FileAttr>) {
    match attr {
        Ok(attr) => reply.attr(&CACHE_TTL, &attr),
        Err(error) => reply.error(error.into()),
    }
}
