//! Builds FUSE replies: inode attributes, directory listings and error results.

use std::ffi::OsString;
use std::io;
use std::time::{Duration, SystemTime};

use fuser::{
    Errno, FileAttr, FileType, Generation, INodeNo, ReplyAttr, ReplyEmpty, ReplyEntry, ReplyXattr,
};

use super::core::Core;
use super::hidden::is_probe;
use super::inode::{Inode, Kind};

/// How long the kernel may cache entries and attributes; every change goes through the kernel.
pub(super) const BELIEVED: Duration = Duration::from_secs(3_600);

pub(super) fn listing(core: &Core, dir: u64) -> io::Result<Vec<(u64, FileType, OsString)>> {
    let entries = core.entries(dir)?.into_iter().filter(|(_, name)| !is_probe(name));
    entries.map(|(ino, name)| Ok((ino, file_type(core.inode(ino)?), name))).collect()
}

fn file_type(inode: &Inode) -> FileType {
    match inode.kind {
        Kind::File => FileType::RegularFile,
        Kind::Directory => FileType::Directory,
        Kind::Link(_) => FileType::Symlink,
        Kind::Special(libc::S_IFIFO) => FileType::NamedPipe,
        Kind::Special(_) => FileType::Socket,
    }
}

pub(super) fn attributes(core: &Core, ino: u64) -> io::Result<FileAttr> {
    let inode = core.inode(ino)?;
    let size = match &inode.kind {
        Kind::Link(target) => target.len() as u64,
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
        nlink: core.links(ino),
        uid: inode.owner.uid,
        gid: inode.owner.gid,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    })
}

pub(super) fn answer_empty(reply: ReplyEmpty, done: io::Result<()>) {
    match done {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error.into()),
    }
}

pub(super) fn answer_entry(reply: ReplyEntry, made: io::Result<FileAttr>) {
    match made {
        Ok(made) => reply.entry(&BELIEVED, &made, Generation(0)),
        Err(error) => reply.error(error.into()),
    }
}

/// Replies with an extended attribute or a list of names. A `size` of 0 requests only the length.
pub(super) fn answer_xattr(reply: ReplyXattr, size: u32, bytes: io::Result<Vec<u8>>) {
    match bytes {
        Ok(bytes) if size == 0 => reply.size(u32::try_from(bytes.len()).unwrap_or(u32::MAX)),
        Ok(bytes) if bytes.len() > size as usize => reply.error(Errno::ERANGE),
        Ok(bytes) => reply.data(&bytes),
        Err(error) => reply.error(error.into()),
    }
}

pub(super) fn answer_attributes(reply: ReplyAttr, known: io::Result<FileAttr>) {
    match known {
        Ok(known) => reply.attr(&BELIEVED, &known),
        Err(error) => reply.error(error.into()),
    }
}
