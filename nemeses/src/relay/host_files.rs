//! Tells the data of an earlier run from the programs and settings that nodes read on the host.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Beyond this many files in a directory, further ones are not recorded.
const FILES_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct HostFileUse {
    /// The file had content before any node of this run opened it.
    pub(crate) is_old: bool,
    pub(crate) is_read: bool,
    pub(crate) is_written: bool,
}

/// The use of each file, by its directory and name.
#[derive(Debug, Default)]
pub(crate) struct HostFileTable(BTreeMap<PathBuf, BTreeMap<OsString, HostFileUse>>);

impl HostFileTable {
    /// Returns an old file that was read in a directory in which nodes write. In `program_dirs`, they
    /// must write that very file, or one such as `FILE.tmp`.
    pub(crate) fn record(
        &mut self,
        path: &Path,
        added: HostFileUse,
        program_dirs: &[PathBuf],
    ) -> Option<PathBuf> {
        let dir = path.parent()?;
        let files = self.0.entry(dir.to_owned()).or_default();
        if files.len() >= FILES_MAX {
            return None;
        }
        let known = files.entry(path.file_name()?.to_owned()).or_default();
        known.is_old |= added.is_old;
        known.is_read |= added.is_read;
        known.is_written |= added.is_written;
        let has_programs = program_dirs.iter().any(|it| it == dir);
        let written = Vec::from_iter(
            files.iter().filter(|(_, it)| it.is_written).map(|(name, _)| name.as_encoded_bytes()),
        );
        let is_data = |name: &OsString| {
            written.iter().any(|it| !has_programs || it.starts_with(name.as_encoded_bytes()))
        };
        let (name, _) = files.iter().find(|(name, it)| it.is_old && it.is_read && is_data(name))?;
        Some(dir.join(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_file_is_data_only_where_nodes_write() {
        for (old, written, is_data) in [
            ("/files/kv.py", "/files/kv.log", false),
            ("/files/n1.json", "/files/n1.json.tmp", true),
            ("/files/data/1.wal", "/files/data/2.wal", true),
            ("/usr/lib/libc.so", "/files/data/2.wal", false),
        ] {
            let mut table = HostFileTable::default();
            let programs = ["/files".into()];
            let read = HostFileUse { is_old: true, is_read: true, is_written: false };
            assert_eq!(table.record(old.as_ref(), read, &programs), None);
            let write = HostFileUse { is_written: true, ..HostFileUse::default() };
            assert_eq!(
                table.record(written.as_ref(), write, &programs),
                is_data.then(|| old.into())
            );
        }
    }
}
