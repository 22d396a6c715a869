//! Writes cpio archives in the "newc" format of an initramfs
//! (linux/Documentation/driver-api/early-userspace/buffer-format.rst).

use std::fs::Metadata;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cpio::NewcBuilder;

const S_IFDIR: u32 = 0o040_000;
const S_IFREG: u32 = 0o100_000;
const S_IFLNK: u32 = 0o120_000;

/// Mode, owner and modification time of a cpio entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CpioAttributes {
    pub(super) mode: u32,
    pub(super) user: u32,
    pub(super) group: u32,
    /// Modification time. Python's bytecode cache is valid only if its source keeps this time.
    pub(super) mtime_s: u32,
}

impl CpioAttributes {
    pub(super) fn root_owned(mode: u32) -> CpioAttributes {
        CpioAttributes { mode, user: 0, group: 0, mtime_s: 0 }
    }

    pub(super) fn from_metadata(metadata: &Metadata) -> CpioAttributes {
        let mtime_s = u32::try_from(metadata.mtime()).unwrap_or_default();
        CpioAttributes {
            mode: metadata.mode() & 0o7777,
            user: metadata.uid(),
            group: metadata.gid(),
            mtime_s,
        }
    }
}

/// Sequential writer of cpio entries. A directory must be written before its contents.
pub(super) struct CpioWriter<'a> {
    out: &'a mut dyn Write,
    last_inode: u32,
}

impl<'a> CpioWriter<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> CpioWriter<'a> {
        CpioWriter { out, last_inode: 0 }
    }

    pub(super) fn append_dir(&mut self, path: &Path, attributes: CpioAttributes) -> io::Result<()> {
        self.append_entry(
            path,
            CpioAttributes { mode: S_IFDIR | attributes.mode, ..attributes },
            b"",
        )
    }

    pub(super) fn append_symlink(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        self.append_entry(
            path,
            CpioAttributes::root_owned(S_IFLNK | 0o777),
            target.as_os_str().as_bytes(),
        )
    }

    pub(super) fn append_file(
        &mut self,
        path: &Path,
        attributes: CpioAttributes,
        bytes: &[u8],
    ) -> io::Result<()> {
        self.append_entry(
            path,
            CpioAttributes { mode: S_IFREG | attributes.mode, ..attributes },
            bytes,
        )
    }

    /// Writes the trailer entry and flushes the archive.
    pub(super) fn finish(self) -> io::Result<()> {
        cpio::newc::trailer(&mut *self.out)?;
        self.out.flush()
    }

    fn append_entry(
        &mut self,
        path: &Path,
        attributes: CpioAttributes,
        bytes: &[u8],
    ) -> io::Result<()> {
        let CpioAttributes { mode, user, group, mtime_s } = attributes;
        let name = path.to_str().ok_or_else(|| io::Error::other("its name is not UTF-8"))?;
        let name = name.strip_prefix('/').unwrap_or(name);
        let too_long =
            || io::Error::other("a file of 4 GB or more does not fit into the VM's initramfs");
        let size = u32::try_from(bytes.len()).map_err(|_| too_long())?;
        self.last_inode += 1;
        let links = if mode & S_IFDIR == S_IFDIR { 2 } else { 1 };
        let header = NewcBuilder::new(name).ino(self.last_inode).nlink(links);
        let header = header.mode(mode).uid(user).gid(group).mtime(mtime_s);
        let mut entry = header.write(&mut *self.out, size);
        entry.write_all(bytes)?;
        entry.finish().map(drop)
    }
}
