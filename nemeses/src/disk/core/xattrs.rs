//! Extended attributes. They become durable, or are lost, together with their file's mode.

use std::ffi::OsStr;
use std::io;

use super::{CrashSimulatingFs, errno};
use crate::disk::names::Ino;

/// The supported namespaces. POSIX ACLs are left out, because nothing would enforce them.
const NAMESPACES: [&[u8]; 3] = [b"user.", b"trusted.", b"security."];

impl CrashSimulatingFs {
    /// Returns the value of an extended attribute, or `ENODATA`.
    pub(in crate::disk) fn xattr(&self, ino: Ino, name: &OsStr) -> io::Result<Vec<u8>> {
        check_name(name)?;
        self.inode(ino)?.xattrs.get(name).cloned().ok_or_else(|| errno(libc::ENODATA))
    }

    /// Returns the names of all extended attributes, each terminated by a NUL byte.
    pub(in crate::disk) fn xattr_names(&self, ino: Ino) -> io::Result<Vec<u8>> {
        let names = self.inode(ino)?.xattrs.keys();
        Ok(names.flat_map(|name| name.as_encoded_bytes().iter().chain(&[0])).copied().collect())
    }

    /// Sets an attribute, or removes it if there is no `value`. `flags` are those of setxattr(2).
    pub(in crate::disk) fn set_xattr(
        &mut self,
        ino: Ino,
        name: &OsStr,
        value: Option<Vec<u8>>,
        flags: i32,
    ) -> io::Result<()> {
        check_name(name)?;
        match self.inode(ino)?.xattrs.contains_key(name) {
            true if flags & libc::XATTR_CREATE != 0 => return Err(errno(libc::EEXIST)),
            false if flags & libc::XATTR_REPLACE != 0 => return Err(errno(libc::ENODATA)),
            _ => {}
        }
        let sequence = self.next_sequence();
        let inode = self.inode_mut(ino)?;
        inode.save_metadata_before_change(sequence);
        match value {
            Some(value) => inode.xattrs.insert(name.to_owned(), value),
            None => inode.xattrs.remove(name),
        };
        self.journal_metadata_change(ino, sequence);
        Ok(())
    }
}

fn check_name(name: &OsStr) -> io::Result<()> {
    let is_stored = NAMESPACES.iter().any(|space| name.as_encoded_bytes().starts_with(space));
    if is_stored { Ok(()) } else { Err(errno(libc::EOPNOTSUPP)) }
}
