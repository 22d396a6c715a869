//! The `fuser::Filesystem` implementation of the simulated disk, with one method per FUSE request.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::PoisonError;
use std::time::SystemTime;

use fuser::{
    BsdFileFlags, Errno, FileHandle, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr,
    Request, TimeOrNow, WriteFlags,
};

use super::answers::{
    answer_attributes, answer_empty, answer_entry, answer_xattr, attributes, listing,
};
use super::asked::{Asked, Requests, is_of_node};
use super::core::{BLOCK, Core, errno};
use super::gate::Act;
use super::hidden::{cache_time, is_probe};
use super::inode::{Kind, now};
use super::serve::Caching;
use super::trouble::Operation;
use super::write::Write;

/// Maximum size of a FUSE write request.
const WRITE_BYTES_MAX: u32 = 1 << 20;

impl Filesystem for Requests {
    fn init(&mut self, _request: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let _ = config.set_max_write(WRITE_BYTES_MAX);
        // Without this flag, the kernel queries `security.capability` before every write. The mount
        // is `nosuid`, so there are no privileges to drop.
        let _ = config.add_capabilities(InitFlags::FUSE_HANDLE_KILLPRIV_V2);
        if self.caching == Caching::Back {
            let refused = config.add_capabilities(InitFlags::FUSE_WRITEBACK_CACHE);
            refused.map_err(|_| {
                io::Error::new(
                    io::ErrorKind::Unsupported,
                    "this kernel does not support the FUSE write-back cache",
                )
            })?;
        }
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if is_probe(name) && self.hides_probe_from(request) {
            return reply.error(Errno::ENOENT);
        }
        match self.quick(|core| attributes(core, core.lookup(parent.0, name)?)) {
            Ok(found) => reply.entry(&cache_time(name), &found, Generation(0)),
            Err(error) => reply.error(error.into()),
        }
    }

    fn setxattr(
        &self,
        request: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: i32,
        _position: u32,
        reply: ReplyEmpty,
    ) {
        let (name, value) = (name.to_owned(), value.to_vec());
        let work = move |core: &mut Core| core.set_xattr(ino.0, &name, Some(value), flags);
        self.on_disk(request, Asked::new_name(), work, |set| answer_empty(reply, set));
    }

    fn removexattr(&self, request: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        let work = move |core: &mut Core| core.set_xattr(ino.0, &name, None, libc::XATTR_REPLACE);
        self.on_disk(request, Asked::of(Operation::Names), work, |set| answer_empty(reply, set));
    }

    fn getxattr(
        &self,
        _request: &Request,
        ino: INodeNo,
        name: &OsStr,
        size: u32,
        reply: ReplyXattr,
    ) {
        answer_xattr(reply, size, self.quick(|core| core.xattr(ino.0, name)));
    }

    fn listxattr(&self, _request: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        answer_xattr(reply, size, self.quick(|core| core.xattr_names(ino.0)));
    }

    fn getattr(
        &self,
        _request: &Request,
        ino: INodeNo,
        _handle: Option<FileHandle>,
        reply: ReplyAttr,
    ) {
        answer_attributes(reply, self.quick(|core| attributes(core, ino.0)));
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        size: Option<u64>,
        accessed: Option<TimeOrNow>,
        modified: Option<TimeOrNow>,
        _changed: Option<SystemTime>,
        _handle: Option<FileHandle>,
        _created: Option<SystemTime>,
        _flags_changed: Option<SystemTime>,
        _backed_up: Option<SystemTime>,
        _flags: Option<BsdFileFlags>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let time = |time: TimeOrNow| match time {
            TimeOrNow::SpecificTime(time) => time,
            TimeOrNow::Now => now(),
        };
        let (accessed, modified) = (accessed.map(time), modified.map(time));
        let work = move |core: &mut Core| {
            if let Some(mode) = mode {
                core.set_mode(ino.0, mode)?;
            }
            if let Some(size) = size {
                core.resize(ino.0, size)?;
            }
            core.set_owner(ino.0, uid, gid)?;
            core.set_times(ino.0, accessed, modified)?;
            attributes(core, ino.0)
        };
        let operation = if size.is_some() { Operation::Write } else { Operation::Names };
        self.on_disk(request, Asked::of(operation), work, |set| answer_attributes(reply, set));
    }

    fn readlink(&self, _request: &Request, ino: INodeNo, reply: ReplyData) {
        let target = self.quick(|core| match &core.inode(ino.0)?.kind {
            Kind::Link(target) => Ok(target.clone()),
            _ => Err(errno(libc::EINVAL)),
        });
        match target {
            Ok(target) => reply.data(target.as_encoded_bytes()),
            Err(error) => reply.error(error.into()),
        }
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        _device: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let kind = match mode & libc::S_IFMT {
            libc::S_IFREG => Kind::File,
            kind @ (libc::S_IFIFO | libc::S_IFSOCK) => Kind::Special(kind),
            _ => return reply.error(Errno::EPERM),
        };
        self.make((request, owner), parent, name, kind, mode & !umask, reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        self.make((request, owner), parent, name, Kind::Directory, mode & !umask, reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        self.make((request, owner), parent, name, Kind::Link(target.into()), 0o777, reply);
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let act = self.asked_act(request, Act::Remove, (parent, Some(name)));
        let name = name.to_owned();
        let work = move |core: &mut Core| core.remove(parent.0, &name, false);
        self.on_disk_after(
            act,
            is_of_node(request),
            Asked::of(Operation::Names),
            work,
            |removed| answer_empty(reply, removed),
        );
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        let work = move |core: &mut Core| core.remove(parent.0, &name, true);
        self.on_disk(request, Asked::of(Operation::Names), work, |removed| {
            answer_empty(reply, removed)
        });
    }

    fn rename(
        &self,
        request: &Request,
        from: INodeNo,
        name: &OsStr,
        to: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let act = self.asked_act(request, Act::Rename, (to, Some(new_name)));
        let (name, new_name) = (name.to_owned(), new_name.to_owned());
        let work = move |core: &mut Core| {
            let (from, to) = ((from.0, name.as_os_str()), (to.0, new_name.as_os_str()));
            match flags {
                RenameFlags::RENAME_EXCHANGE => core.exchange(from, to),
                RenameFlags::RENAME_NOREPLACE => core.rename(from, to, false),
                flags if flags.is_empty() => core.rename(from, to, true),
                _ => Err(errno(libc::EINVAL)),
            }
        };
        self.on_disk_after(
            act,
            is_of_node(request),
            Asked::of(Operation::Names),
            work,
            |renamed| answer_empty(reply, renamed),
        );
    }

    fn link(
        &self,
        request: &Request,
        ino: INodeNo,
        parent: INodeNo,
        name: &OsStr,
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        let work = move |core: &mut Core| {
            core.link(ino.0, parent.0, &name)?;
            attributes(core, ino.0)
        };
        self.on_disk(request, Asked::new_name(), work, |linked| answer_entry(reply, linked));
    }

    fn open(
        &self,
        request: &Request,
        ino: INodeNo,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        reply: ReplyOpen,
    ) {
        let is_to_write = flags.0 & libc::O_ACCMODE != libc::O_RDONLY;
        if is_to_write && self.shared.trouble().is_some_and(|trouble| trouble.read_only) {
            self.shared.count_failure(is_of_node(request));
            return reply.error(Errno::EROFS);
        }
        match self.quick(|core| core.open_inode(ino.0)) {
            Ok(()) => reply.opened(FileHandle(ino.0), FopenFlags::FOPEN_KEEP_CACHE),
            Err(error) => reply.error(error.into()),
        }
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        _flags: i32,
        _kill_suid_gid: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        self.create_file((request, owner), parent, Some(name), mode & !umask, reply);
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: u32,
        umask: u32,
        _flags: i32,
        _kill_suid_gid: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        self.create_file((request, owner), parent, None, mode & !umask, reply);
    }

    fn read(
        &self,
        request: &Request,
        ino: INodeNo,
        _handle: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _lock: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let work = move |core: &mut Core| {
            let mut bytes = vec![0; usize::try_from(size).map_err(|_| errno(libc::EINVAL))?];
            let count = core.read(ino.0, offset, &mut bytes)?;
            bytes.truncate(count);
            Ok(bytes)
        };
        self.on_disk(request, Asked::to_read(u64::from(size)), work, |read| match read {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error.into()),
        });
    }

    fn write(
        &self,
        request: &Request,
        ino: INodeNo,
        _handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _lock: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let is_write_back = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let write = Write { ino, offset, data, open_flags: flags.0, is_write_back };
        self.write_bytes(request, &write, reply);
    }

    fn fallocate(
        &self,
        request: &Request,
        ino: INodeNo,
        _handle: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let work = move |core: &mut Core| core.allocate(ino.0, offset, length, mode);
        let grows = mode & libc::FALLOC_FL_PUNCH_HOLE == 0;
        let asked = Asked { moves: 0, ..Asked::to_write(if grows { length } else { 0 }, grows) };
        self.on_disk(request, asked, work, |done| answer_empty(reply, done));
    }

    fn release(
        &self,
        _request: &Request,
        _ino: INodeNo,
        handle: FileHandle,
        _flags: OpenFlags,
        _lock: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        let closed = self.quick(|core| {
            core.close(handle.0);
            Ok(())
        });
        answer_empty(reply, closed);
    }

    fn fsync(
        &self,
        request: &Request,
        ino: INodeNo,
        _handle: FileHandle,
        only_data: bool,
        reply: ReplyEmpty,
    ) {
        self.sync(request, ino, only_data, reply);
    }

    fn fsyncdir(
        &self,
        request: &Request,
        ino: INodeNo,
        _handle: FileHandle,
        only_data: bool,
        reply: ReplyEmpty,
    ) {
        self.sync(request, ino, only_data, reply);
    }

    fn opendir(&self, _request: &Request, _ino: INodeNo, _flags: OpenFlags, reply: ReplyOpen) {
        let mut listings = self.listings.lock().unwrap_or_else(PoisonError::into_inner);
        listings.next += 1;
        reply.opened(FileHandle(listings.next), FopenFlags::empty());
    }

    fn readdir(
        &self,
        _request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let mut listings = self.listings.lock().unwrap_or_else(PoisonError::into_inner);
        if offset == 0 || !listings.open.contains_key(&handle.0) {
            match self.quick(|core| listing(core, ino.0)) {
                Ok(listing) => listings.open.insert(handle.0, listing),
                Err(error) => return reply.error(error.into()),
            };
        }
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        for (place, (ino, kind, name)) in
            listings.open.get(&handle.0).into_iter().flatten().enumerate().skip(from)
        {
            if reply.add(INodeNo(*ino), place as u64 + 1, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(
        &self,
        _request: &Request,
        _ino: INodeNo,
        handle: FileHandle,
        _flags: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.listings.lock().unwrap_or_else(PoisonError::into_inner).open.remove(&handle.0);
        reply.ok();
    }

    fn statfs(&self, _request: &Request, _ino: INodeNo, reply: ReplyStatfs) {
        let trouble = self.shared.trouble().unwrap_or_default();
        if trouble.packed {
            let (all, free) = (self.shared.limit() / BLOCK, self.shared.room() / BLOCK);
            let files =
                self.quick(|core| core.room()).map_or((0, 0), |room| (room.f_files, room.f_ffree));
            let block = u32::try_from(BLOCK).expect("4096");
            return reply.statfs(all, free, free, files.0, files.1, block, 255, block);
        }
        let is_full = trouble.full;
        match self.quick(|core| core.room()) {
            Ok(room) => {
                let (free, available) =
                    if is_full { (0, 0) } else { (room.f_bfree, room.f_bavail) };
                reply.statfs(
                    room.f_blocks,
                    free,
                    available,
                    room.f_files,
                    room.f_ffree,
                    4096,
                    255,
                    u32::try_from(room.f_frsize).unwrap_or(4096),
                );
            }
            Err(error) => reply.error(error.into()),
        }
    }
}
