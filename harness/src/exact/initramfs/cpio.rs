//! Writes cpio archives in the "newc" format of an initramfs
//! (linux/Documentation/driver-api/early-userspace/buffer-format.rst).

use std::fs::Metadata;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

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
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.append_entry(Path::new("TRAILER!!!"), CpioAttributes::root_owned(0), b"")?;
        self.out.flush()
    }

    fn append_entry(
        &mut self,
        path: &Path,
        attributes: CpioAttributes,
        bytes: &[u8],
    ) -> io::Result<()> {
        let CpioAttributes { mode, user, group, mtime_s } = attributes;
        let path = path.as_os_str().as_bytes();
        let name = path.strip_prefix(b"/").unwrap_or(path);
        let too_long =
            || io::Error::other("a file of 4 GB or more does not fit into the VM's initramfs");
        let size = u32::try_from(bytes.len()).map_err(|_| too_long())?;
        self.last_inode += 1;
        let links = if mode & S_IFDIR == S_IFDIR { 2 } else { 1 };
        let name_size = u32::try_from(name.len() + 1).map_err(|_| too_long())?;
        // Header fields: inode, mode, uid, gid, nlink, mtime, size, four device numbers, name size,
        // checksum.
        let fields =
            [self.last_inode, mode, user, group, links, mtime_s, size, 0, 0, 0, 0, name_size, 0];
        self.out.write_all(b"070701")?;
        for field in fields {
            write!(self.out, "{field:08X}")?;
        }
        self.out.write_all(name)?;
        self.out.write_all(b"\0")?;
        self.write_padding(110 + name.len() + 1)?;
        self.out.write_all(bytes)?;
        self.write_padding(bytes.len())
    }

    fn write_padding(&mut self, written: usize) -> io::Result<()> {
        self.out.write_all(&[0; 3][..written.next_multiple_of(4) - written])
    }
}
