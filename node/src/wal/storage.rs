//! Abstracts the file under the write-ahead log, so that tests can substitute a disk that fails or
//! tears writes.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::bugs::{Bug, PlantedBug};
use crate::disk;

/// An append-only file that can be read, truncated and synced.
pub trait WalStorage: Send {
    /// Returns the file's length in bytes.
    ///
    /// # Errors
    /// Returns the I/O error.
    fn length(&self) -> io::Result<u64>;

    /// Prepares for recovery: syncs what an earlier process wrote and drops the page cache, so that
    /// reads return what is really on disk.
    ///
    /// # Errors
    /// Returns the I/O error.
    fn settle(&mut self) -> io::Result<()>;

    /// Reads from `offset` until `into` is full or the file ends, and returns the number of bytes
    /// read.
    ///
    /// # Errors
    /// Returns the I/O error.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize>;

    /// Appends all of `bytes` to the file.
    ///
    /// # Errors
    /// Returns the I/O error. Some of the bytes may have been written.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Makes all written data and the file's length durable.
    ///
    /// # Errors
    /// Returns the I/O error, after which it is unknown which data is durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Truncates the file to `length` bytes and syncs the change.
    ///
    /// # Errors
    /// Returns the I/O error.
    fn cut(&mut self, length: u64) -> io::Result<()>;

    /// Replaces the file's content atomically and durably: a crash leaves either the old or the new
    /// content.
    ///
    /// # Errors
    /// Returns the I/O error, after which the file may have either content.
    fn replace(&mut self, content: &[u8]) -> io::Result<()>;
}

/// Log storage backed by a real file.
#[derive(Debug)]
pub struct FileStorage {
    path: PathBuf,
    file: File,
    planted: PlantedBug,
}

impl FileStorage {
    /// Opens the file. A missing file is created, and its directory entry is synced.
    ///
    /// # Errors
    /// Returns the I/O error.
    pub fn open(path: &Path) -> io::Result<FileStorage> {
        let is_new = !path.try_exists()?;
        let file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        if is_new {
            file.sync_all()?;
            if let Some(directory) = path.parent() {
                disk::sync_directory(directory)?;
            }
        }
        Ok(FileStorage { path: path.to_owned(), file, planted: PlantedBug::default() })
    }

    /// Enables the given planted bugs for this file.
    #[must_use]
    pub fn with_planted_bugs(self, planted: PlantedBug) -> FileStorage {
        FileStorage { planted, ..self }
    }
}

impl WalStorage for FileStorage {
    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn settle(&mut self) -> io::Result<()> {
        self.file.sync_all()?;
        // This is only advice: if the kernel ignores it, reads still come from the page cache.
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
        Ok(())
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < into.len() {
            match self.file.read_at(&mut into[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.planted.has(Bug::R37) || self.planted.has(Bug::Q21) {
            return Ok(());
        }
        // fdatasync is enough: it also syncs the length, which is needed to read the data
        // (fdatasync(2)).
        match self.file.sync_data() {
            Err(_) if self.planted.has(Bug::R38) => self.file.sync_data(),
            outcome => outcome,
        }
    }

    fn cut(&mut self, length: u64) -> io::Result<()> {
        self.file.set_len(length)?;
        self.file.sync_all()
    }

    fn replace(&mut self, content: &[u8]) -> io::Result<()> {
        let (Some(directory), Some(name)) =
            (self.path.parent(), self.path.file_name().and_then(OsStr::to_str))
        else {
            return Err(io::Error::other("the path has no parent directory or no file name"));
        };
        if self.planted.has(Bug::R39) {
            disk::replace_file_without_dir_sync(directory, name, content)?;
        } else {
            disk::replace_file(directory, name, content)?;
        }
        // Reopen after the rename, so that later appends go to the new file.
        self.file = OpenOptions::new().read(true).append(true).open(&self.path)?;
        Ok(())
    }
}
