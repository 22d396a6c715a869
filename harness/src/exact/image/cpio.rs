//! Writes cpio archives in the "newc" format of an initramfs
//! (linux/Documentation/driver-api/early-userspace/buffer-format.rst).

use std::fs::Metadata;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const FOLDER: u32 = 0o040_000;
const FILE: u32 = 0o100_000;
const LINK: u32 = 0o120_000;

/// Mode, owner and modification time of a cpio entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct About {
    pub(super) mode: u32,
    pub(super) user: u32,
    pub(super) group: u32,
    /// Modification time. Python's bytecode cache is valid only if its source keeps this time.
    pub(super) time_s: u32,
}

impl About {
    pub(super) fn of_root(mode: u32) -> About {
        About { mode, user: 0, group: 0, time_s: 0 }
    }

    pub(super) fn of(data: &Metadata) -> About {
        let time_s = u32::try_from(data.mtime()).unwrap_or_default();
        About { mode: data.mode() & 0o7777, user: data.uid(), group: data.gid(), time_s }
    }
}

/// Sequential writer of cpio entries. A directory must be written before its contents.
pub(super) struct Writer<'a> {
    out: &'a mut dyn Write,
    number: u32,
}

impl<'a> Writer<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> Writer<'a> {
        Writer { out, number: 0 }
    }

    pub(super) fn folder(&mut self, path: &Path, about: About) -> io::Result<()> {
        self.entry(path, About { mode: FOLDER | about.mode, ..about }, b"")
    }

    pub(super) fn link(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        self.entry(path, About::of_root(LINK | 0o777), target.as_os_str().as_bytes())
    }

    pub(super) fn file(&mut self, path: &Path, about: About, bytes: &[u8]) -> io::Result<()> {
        self.entry(path, About { mode: FILE | about.mode, ..about }, bytes)
    }

    /// Writes the trailer entry and flushes the archive.
    pub(super) fn end(mut self) -> io::Result<()> {
        self.entry(Path::new("TRAILER!!!"), About::of_root(0), b"")?;
        self.out.flush()
    }

    fn entry(&mut self, path: &Path, about: About, bytes: &[u8]) -> io::Result<()> {
        let About { mode, user, group, time_s } = about;
        let path = path.as_os_str().as_bytes();
        let name = path.strip_prefix(b"/").unwrap_or(path);
        let too_long =
            || io::Error::other("a file of 4 GB or more does not fit into the VM's initramfs");
        let size = u32::try_from(bytes.len()).map_err(|_| too_long())?;
        self.number += 1;
        let links = if mode & FOLDER == FOLDER { 2 } else { 1 };
        let name_size = u32::try_from(name.len() + 1).map_err(|_| too_long())?;
        // Header fields: inode, mode, uid, gid, nlink, mtime, size, four device numbers, name size,
        // checksum.
        let fields =
            [self.number, mode, user, group, links, time_s, size, 0, 0, 0, 0, name_size, 0];
        self.out.write_all(b"070701")?;
        for field in fields {
            write!(self.out, "{field:08X}")?;
        }
        self.out.write_all(name)?;
        self.out.write_all(b"\0")?;
        self.pad(110 + name.len() + 1)?;
        self.out.write_all(bytes)?;
        self.pad(bytes.len())
    }

    fn pad(&mut self, written: usize) -> io::Result<()> {
        self.out.write_all(&[0; 3][..written.next_multiple_of(4) - written])
    }
}
