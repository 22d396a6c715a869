//! The backing storage of a simulated disk: each file's contents under its inode number, and a
//! hard-linked mirror of the current directory tree.
//!
//! Inode numbers keep a file reachable after it is unlinked, renamed or lost in a power cut. The
//! mirror lets users inspect the files from outside, during and after the run.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::names::Ino;

/// The host directories that hold a simulated disk's file contents and its mirror.
#[derive(Clone, Debug)]
pub(super) struct BackingStore {
    objects: PathBuf,
    mirror: PathBuf,
}

impl BackingStore {
    /// Creates both directories if needed, and clears `objects`. They must be on one file system.
    pub(super) fn new(objects: &Path, mirror: &Path) -> io::Result<BackingStore> {
        if objects.try_exists()? {
            fs::remove_dir_all(objects)?;
        }
        fs::create_dir_all(objects)?;
        fs::create_dir_all(mirror)?;
        Ok(BackingStore { objects: objects.to_owned(), mirror: mirror.to_owned() })
    }

    /// Clears both directories.
    pub(super) fn emptied(&self) -> io::Result<BackingStore> {
        for entry in fs::read_dir(&self.mirror)? {
            let entry = entry?;
            let remove =
                if entry.file_type()?.is_dir() { fs::remove_dir_all } else { fs::remove_file };
            remove(entry.path())?;
        }
        BackingStore::new(&self.objects, &self.mirror)
    }

    pub(super) fn mirror_dir(&self) -> &Path {
        &self.mirror
    }

    pub(super) fn create(&self, ino: Ino) -> io::Result<File> {
        OpenOptions::new().read(true).write(true).create_new(true).open(self.object_path(ino))
    }

    pub(super) fn open(&self, ino: Ino) -> io::Result<File> {
        OpenOptions::new().read(true).write(true).open(self.object_path(ino))
    }

    pub(super) fn delete(&self, ino: Ino) -> io::Result<()> {
        fs::remove_file(self.object_path(ino))
    }

    /// Makes the existing file at `path` in the mirror directory the contents of `ino`, by
    /// hard-linking it.
    pub(super) fn register_existing_file(&self, ino: Ino, path: &Path) -> io::Result<()> {
        fs::hard_link(self.mirror.join(path), self.object_path(ino))
    }

    pub(super) fn set_mode(&self, ino: Ino, mode: u16) -> io::Result<()> {
        // Keep the backing file readable and writable; the kernel enforces the mode reported to it.
        fs::set_permissions(self.object_path(ino), Permissions::from_mode(u32::from(mode) | 0o600))
    }

    pub(super) fn mirror_file(&self, ino: Ino, path: &Path) -> io::Result<()> {
        fs::hard_link(self.object_path(ino), self.mirror.join(path))
    }

    pub(super) fn mirror_directory(&self, path: &Path) -> io::Result<()> {
        fs::create_dir(self.mirror.join(path))
    }

    pub(super) fn mirror_symlink(&self, target: &Path, path: &Path) -> io::Result<()> {
        std::os::unix::fs::symlink(target, self.mirror.join(path))
    }

    pub(super) fn remove_from_mirror(
        &self,
        relative_path: &Path,
        is_directory: bool,
    ) -> io::Result<()> {
        let path = self.mirror.join(relative_path);
        if is_directory { fs::remove_dir(path) } else { fs::remove_file(path) }
    }

    pub(super) fn rename_in_mirror(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(self.mirror.join(from), self.mirror.join(to))
    }

    pub(super) fn empty_mirror_dir(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.mirror)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn object_path(&self, ino: Ino) -> PathBuf {
        self.objects.join(ino.to_string())
    }
}
