//! The `fuser::Filesystem` implementation of the simulated disk, with one method per FUSE request.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::PoisonError;

use fuser::{
    Errno, FallocateFlags, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    InitFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs,
    ReplyWrite, ReplyXattr, Request, SecurityContext, SetAttr, TimeOrNow, WriteFlags, XattrFlags,
};

use super::core::{BLOCK_BYTES, CrashSimulatingFs, errno};
use super::delay::FileAction;
use super::dispatch::{DiskOpDescriptor, FuseHandler, is_from_node};
use super::fault_state::DiskOperation;
use super::hidden::{is_probe_file, lookup_cache_ttl};
use super::inode::{InodeKind, now};
use super::replies::{
    file_attr, list_directory, reply_attr, reply_empty, reply_entry, reply_xattr,
};
use super::serve::WriteCaching;
use super::write::WriteRequest;

/// Maximum size of a FUSE write request.
const WRITE_BYTES_MAX: u32 = 1 << 20;

fn permission_bits(mode: Mode, umask: Mode) -> u32 {
    mode.difference(umask).bits().into()
}

impl Filesystem for FuseHandler {
    fn init(&mut self, _request: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let _ = config.set_max_write(WRITE_BYTES_MAX);
        // Without this flag, the kernel queries `security.capability` before every write. The mount
        // is `nosuid`, so there are no privileges to drop.
        let _ = config.add_capabilities(InitFlags::FUSE_HANDLE_KILLPRIV_V2);
        // The parts of a direct write must arrive in order, and a fault may cut one short.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        if self.caching == WriteCaching::Back {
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
        if is_probe_file(name) && self.should_hide_probe_file(request) {
            return reply.error(Errno::ENOENT);
        }
        match self.run_without_faults(|core| file_attr(core, core.lookup(parent.0, name)?)) {
            Ok(found) => reply.entry(&lookup_cache_ttl(name), &found, Generation(0)),
            Err(error) => reply.error(error.into()),
        }
    }

    fn setxattr(
        &self,
        request: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _position: u32,
        _kill_sgid: bool,
        reply: ReplyEmpty,
    ) {
        let (name, value) = (name.to_owned(), value.to_vec());
        let work = move |core: &mut CrashSimulatingFs| {
            core.set_xattr(ino.0, &name, Some(value), flags.bits())
        };
        self.run_with_faults(request, DiskOpDescriptor::for_new_dir_entry(), work, |set| {
            reply_empty(reply, set)
        });
    }

    fn removexattr(&self, request: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        let work = move |core: &mut CrashSimulatingFs| {
            core.set_xattr(ino.0, &name, None, libc::XATTR_REPLACE)
        };
        self.run_with_faults(request, DiskOpDescriptor::new(DiskOperation::Names), work, |set| {
            reply_empty(reply, set)
        });
    }

    fn getxattr(
        &self,
        _request: &Request,
        ino: INodeNo,
        name: &OsStr,
        size: u32,
        reply: ReplyXattr,
    ) {
        reply_xattr(reply, size, self.run_without_faults(|core| core.xattr(ino.0, name)));
    }

    fn listxattr(&self, _request: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        reply_xattr(reply, size, self.run_without_faults(|core| core.xattr_names(ino.0)));
    }

    fn getattr(
        &self,
        _request: &Request,
        ino: INodeNo,
        _handle: Option<FileHandle>,
        reply: ReplyAttr,
    ) {
        reply_attr(reply, self.run_without_faults(|core| file_attr(core, ino.0)));
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _handle: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let SetAttr { mode, uid, gid, size, atime, mtime, .. } = changes;
        let time = |time: TimeOrNow| match time {
            TimeOrNow::SpecificTime(time) => time,
            TimeOrNow::Now => now(),
        };
        let (accessed, modified) = (atime.map(time), mtime.map(time));
        let work = move |core: &mut CrashSimulatingFs| {
            if let Some(mode) = mode {
                core.set_mode(ino.0, mode.bits().into())?;
            }
            if let Some(size) = size {
                core.resize(ino.0, size)?;
            }
            core.set_owner(ino.0, uid, gid)?;
            core.set_times(ino.0, accessed, modified)?;
            file_attr(core, ino.0)
        };
        let operation = if size.is_some() { DiskOperation::Write } else { DiskOperation::Names };
        self.run_with_faults(request, DiskOpDescriptor::new(operation), work, |set| {
            reply_attr(reply, set)
        });
    }

    fn readlink(&self, _request: &Request, ino: INodeNo, reply: ReplyData) {
        let target = self.run_without_faults(|core| match &core.inode(ino.0)?.kind {
            InodeKind::Symlink(target) => Ok(target.clone()),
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
        kind: FileType,
        mode: Mode,
        umask: Mode,
        _device: u32,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = match kind {
            FileType::RegularFile => InodeKind::File,
            FileType::NamedPipe => InodeKind::Special(libc::S_IFIFO),
            FileType::Socket => InodeKind::Special(libc::S_IFSOCK),
            _ => return reply.error(Errno::EPERM),
        };
        self.create_entry(
            (request, owner),
            parent,
            name,
            kind,
            permission_bits(mode, umask),
            reply,
        );
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.create_entry(
            (request, owner),
            parent,
            name,
            InodeKind::Directory,
            permission_bits(mode, umask),
            reply,
        );
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.create_entry(
            (request, owner),
            parent,
            name,
            InodeKind::Symlink(target.into()),
            0o777,
            reply,
        );
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let act = self.action_if_pausable(request, FileAction::Remove, (parent, Some(name)));
        let name = name.to_owned();
        let work = move |core: &mut CrashSimulatingFs| core.remove(parent.0, &name, false);
        self.run_pausable_with_faults(
            act,
            is_from_node(request),
            DiskOpDescriptor::new(DiskOperation::Names),
            work,
            |removed| reply_empty(reply, removed),
        );
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        let work = move |core: &mut CrashSimulatingFs| core.remove(parent.0, &name, true);
        self.run_with_faults(
            request,
            DiskOpDescriptor::new(DiskOperation::Names),
            work,
            |removed| reply_empty(reply, removed),
        );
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
        let act = self.action_if_pausable(request, FileAction::Rename, (to, Some(new_name)));
        let (name, new_name) = (name.to_owned(), new_name.to_owned());
        let work = move |core: &mut CrashSimulatingFs| {
            let (from, to) = ((from.0, name.as_os_str()), (to.0, new_name.as_os_str()));
            match flags {
                RenameFlags::RENAME_EXCHANGE => core.exchange(from, to),
                RenameFlags::RENAME_NOREPLACE => core.rename(from, to, false),
                flags if flags.is_empty() => core.rename(from, to, true),
                _ => Err(errno(libc::EINVAL)),
            }
        };
        self.run_pausable_with_faults(
            act,
            is_from_node(request),
            DiskOpDescriptor::new(DiskOperation::Names),
            work,
            |renamed| reply_empty(reply, renamed),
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
        let work = move |core: &mut CrashSimulatingFs| {
            core.link(ino.0, parent.0, &name)?;
            file_attr(core, ino.0)
        };
        self.run_with_faults(request, DiskOpDescriptor::for_new_dir_entry(), work, |linked| {
            reply_entry(reply, linked)
        });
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
        if is_to_write && self.shared.active_faults().is_some_and(|faults| faults.read_only) {
            self.shared.count_injected_error(is_from_node(request));
            return reply.error(Errno::EROFS);
        }
        match self.run_without_faults(|core| core.open_inode(ino.0)) {
            Ok(()) => reply.opened(FileHandle(ino.0), FopenFlags::FOPEN_KEEP_CACHE),
            Err(error) => reply.error(error.into()),
        }
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _flags: OpenFlags,
        _kill_suid_gid: bool,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        self.create_file((request, owner), parent, Some(name), permission_bits(mode, umask), reply);
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: Mode,
        umask: Mode,
        _flags: OpenFlags,
        _kill_suid_gid: bool,
        owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        self.create_file((request, owner), parent, None, permission_bits(mode, umask), reply);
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
        let work = move |core: &mut CrashSimulatingFs| {
            let mut bytes = vec![0; usize::try_from(size).map_err(|_| errno(libc::EINVAL))?];
            let count = core.read(ino.0, offset, &mut bytes)?;
            bytes.truncate(count);
            Ok(bytes)
        };
        self.run_with_faults(request, DiskOpDescriptor::for_read(u64::from(size)), work, |read| {
            match read {
                Ok(bytes) => reply.data(&bytes),
                Err(error) => reply.error(error.into()),
            }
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
        let write = WriteRequest { ino, offset, data, open_flags: flags.0, is_write_back };
        self.handle_write(request, &write, reply);
    }

    fn fallocate(
        &self,
        request: &Request,
        ino: INodeNo,
        _handle: FileHandle,
        offset: u64,
        length: u64,
        flags: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let mode = flags.bits();
        let work = move |core: &mut CrashSimulatingFs| core.allocate(ino.0, offset, length, mode);
        let grows = mode & libc::FALLOC_FL_PUNCH_HOLE == 0;
        let op = DiskOpDescriptor {
            io_bytes: 0,
            ..DiskOpDescriptor::for_write(if grows { length } else { 0 }, grows)
        };
        self.run_with_faults(request, op, work, |done| reply_empty(reply, done));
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
        let closed = self.run_without_faults(|core| {
            core.close(handle.0);
            Ok(())
        });
        reply_empty(reply, closed);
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
        listings.next_handle += 1;
        reply.opened(FileHandle(listings.next_handle), FopenFlags::empty());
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
            match self.run_without_faults(|core| list_directory(core, ino.0)) {
                Ok(listing) => listings.open.insert(handle.0, listing),
                Err(error) => return reply.error(error.into()),
            };
        }
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        for (index, (ino, kind, name)) in
            listings.open.get(&handle.0).into_iter().flatten().enumerate().skip(from)
        {
            if reply.add(INodeNo(*ino), index as u64 + 1, *kind, name) {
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
        let faults = self.shared.active_faults().unwrap_or_default();
        if faults.packed {
            let (all, free) =
                (self.shared.capacity() / BLOCK_BYTES, self.shared.free_bytes() / BLOCK_BYTES);
            let files = self
                .run_without_faults(|core| core.backing_statvfs())
                .map_or((0, 0), |stats| (stats.f_files, stats.f_ffree));
            let block = u32::try_from(BLOCK_BYTES).expect("the block size fits in u32");
            return reply.statfs(all, free, free, files.0, files.1, block, 255, block);
        }
        let is_full = faults.full;
        match self.run_without_faults(|core| core.backing_statvfs()) {
            Ok(stats) => {
                let (free, available) =
                    if is_full { (0, 0) } else { (stats.f_bfree, stats.f_bavail) };
                reply.statfs(
                    stats.f_blocks,
                    free,
                    available,
                    stats.f_files,
                    stats.f_ffree,
                    4096,
                    255,
                    u32::try_from(stats.f_frsize).unwrap_or(4096),
                );
            }
            Err(error) => reply.error(error.into()),
        }
    }
}
