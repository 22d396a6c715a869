//! Owns the output folder of a command, in which Squall removes and replaces only what it made.
//!
//! The folder may be any directory, such as a checkout. [`record`] lists what Squall has made there,
//! and [`output_folders`] recognises the results of a folder that lacks this list.

pub(crate) mod record;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use self::record::{EntryState, OwnershipRecord, RECORD_FILE};
use super::ownership::{foreign_file_error, remove_results};
use super::{ResultsError, RunDirectory, results_error_to_anyhow};
use crate::stored::output_folders;
use crate::support::exit::usage;
use crate::support::files;
use crate::support::hash::{sha256, sha256_hex};

/// A directory for the results of a command. All names are relative to it, as in `steps/001.toml`.
pub(crate) struct OutputFolder {
    root: PathBuf,
    /// The option with which the user chooses another directory, if there is one.
    flag: Option<&'static str>,
    record: RefCell<OwnershipRecord>,
    /// Whether this process has created the directory.
    is_new: bool,
}

impl OutputFolder {
    /// Takes the directory `root` for a job that writes `names`, and keeps other jobs out of it.
    ///
    /// # Errors
    /// A usage error if one of the names belongs to someone else, another job uses the directory, or
    /// it is not writable. Nothing has then been written.
    pub(crate) fn for_job(
        root: &Path,
        flag: &'static str,
        names: &[impl AsRef<str>],
    ) -> Result<OutputFolder> {
        let mut folder = OutputFolder::open(root, Some(flag))?;
        folder.take(names)?;
        Ok(folder)
    }

    /// Finds out what Squall has made in `root`, without writing or locking anything.
    ///
    /// # Errors
    /// A usage error if the list of Squall's files is not Squall's own.
    pub(crate) fn open(root: &Path, flag: Option<&'static str>) -> Result<OutputFolder> {
        let Some(record) = OwnershipRecord::read(root).map(RefCell::new) else {
            return Err(foreign_file_error(&root.join(RECORD_FILE), flag));
        };
        Ok(OutputFolder { root: root.to_owned(), flag, record, is_new: false })
    }

    /// Counts the files `names` as Squall's, unless the folder has a list that says what is.
    pub(crate) fn adopt_unlisted(&mut self, names: &[String]) {
        if !self.root.join(RECORD_FILE).exists() {
            for name in names {
                output_folders::adopt(self.record.get_mut(), &self.root, name);
            }
        }
    }

    /// Does the rest of [`OutputFolder::for_job`] for a folder that is open.
    pub(crate) fn take(&mut self, names: &[impl AsRef<str>]) -> Result<()> {
        let names = &Vec::from_iter(names.iter().map(AsRef::as_ref));
        ensure_writable(&self.root)?;
        if self.root.join(RECORD_FILE).exists() {
            // Only what was read under the lock is known to match the files.
            self.lock()?;
            self.record.get_mut().read_again(&self.root);
            return self.ensure_available(names);
        }
        self.ensure_available(names)?;
        self.is_new = !self.root.exists();
        self.lock()
    }

    fn lock(&mut self) -> Result<()> {
        let root = self.root.display();
        let is_locked = self.record.get_mut().lock(&self.root);
        if is_locked.with_context(|| format!("cannot write to {root}"))? {
            return Ok(());
        }
        let hint = format!("choose another directory with `{} DIR`", self.flag.unwrap_or("--out"));
        Err(usage(format!("another job is writing to {root}"), hint))
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Checks that each of `names`, and each directory above it, is free or Squall's own.
    ///
    /// # Errors
    /// A usage error that names the first other file.
    pub(crate) fn ensure_available(&self, names: &[&str]) -> Result<()> {
        for name in names.iter().flat_map(|name| with_parents(name)) {
            if self.exists(name) && !self.owns(name) {
                return Err(foreign_file_error(&self.root.join(name), self.flag));
            }
        }
        Ok(())
    }

    fn exists(&self, name: &str) -> bool {
        self.root.join(name).symlink_metadata().is_ok()
    }

    /// Returns whether `name` exists, and is as Squall has made it.
    pub(crate) fn owns(&self, name: &str) -> bool {
        let path = self.root.join(name);
        let record = self.record.borrow();
        match path.symlink_metadata() {
            Ok(found) if found.is_dir() => record.has(name, &EntryState::Directory),
            Ok(found) if found.is_file() && record.mentions(name) => {
                record.has(name, &EntryState::File)
                    || sha256(&path).is_ok_and(|it| record.has(name, &EntryState::Contents(it)))
            }
            _ => false,
        }
    }

    /// Returns the names that Squall owns directly below `dir`, which is empty for the folder itself.
    pub(crate) fn owned_names_in(&self, dir: &str) -> Vec<String> {
        if !dir.is_empty() && !self.owns(dir) {
            return Vec::new();
        }
        let names = files::names_in(&self.root.join(dir)).into_iter();
        let names = names.map(|name| Path::new(dir).join(name).to_string_lossy().into_owned());
        names.filter(|name| self.owns(name)).collect()
    }

    /// Returns the first of `STEM`, `STEM-2` and so on, followed by `suffix`, that does not exist.
    pub(crate) fn free_name(&self, stem: &str, suffix: &str) -> String {
        let mut name = format!("{stem}{suffix}");
        let mut number = 1;
        while self.exists(&name) {
            number += 1;
            name = format!("{stem}-{number}{suffix}");
        }
        name
    }

    /// Creates the directory `name` unless Squall has done so before, and returns its path.
    pub(crate) fn create_dir(&self, name: &str) -> Result<PathBuf> {
        self.ensure_available(&[name])?;
        for dir in with_parents(name) {
            self.list(dir, EntryState::Directory)?;
        }
        let path = self.root.join(name);
        fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(path)
    }

    /// Returns the path of a file that grows, or that users may edit. It stays Squall's whatever it
    /// contains.
    pub(crate) fn claim_file(&self, name: &str) -> Result<PathBuf> {
        self.prepare_file(name, EntryState::File)
    }

    /// Replaces the file `name` atomically. It stays Squall's only until someone else changes it.
    pub(crate) fn write(&self, name: &str, contents: &str) -> Result<()> {
        let path = self.prepare_file(name, EntryState::Contents(sha256_hex(contents)))?;
        files::replace(&path, contents).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Replaces a file of the kind that [`OutputFolder::claim_file`] describes.
    pub(crate) fn write_claimed(&self, name: &str, contents: &str) -> Result<()> {
        let path = self.claim_file(name)?;
        files::replace(&path, contents).with_context(|| format!("cannot write {}", path.display()))
    }

    fn prepare_file(&self, name: &str, state: EntryState) -> Result<PathBuf> {
        self.ensure_available(&[name])?;
        if let Some((dir, _)) = name.rsplit_once('/') {
            self.create_dir(dir)?;
        }
        self.list(name, state)?;
        Ok(self.root.join(name))
    }

    /// Replaces the reports of a job, given by name and contents. A job also calls this while it
    /// runs, as if it had been interrupted, so that its reports are true even if it is killed.
    ///
    /// # Errors
    /// If they cannot be written. The earlier ones are then gone, as they may be another job's.
    pub(crate) fn write_reports(&self, names: &[&str], contents: &[String]) -> Result<()> {
        let attempt = || {
            let written =
                names.iter().zip(contents).try_for_each(|(it, text)| self.write(it, text));
            if written.is_err() {
                for name in names {
                    self.remove(name);
                }
            }
            written
        };
        // On a full disk, the earlier files may have made room.
        let written = attempt().or_else(|_| attempt());
        written.with_context(|| format!("cannot write the reports in {}", self.root.display()))
    }

    /// Removes `name` if it is Squall's. A directory stays if someone else has put files into it, or
    /// if `squall clean` still needs one of its runs.
    pub(crate) fn remove(&self, name: &str) {
        if with_parents(name).all(|it| self.owns(it)) {
            self.remove_owned(name);
        }
        let is_listed = self.record.borrow().mentions(name);
        if is_listed && !self.exists(name) {
            let _ = self.list(name, EntryState::Removed);
        }
    }

    /// What cannot be removed only takes space.
    fn remove_owned(&self, name: &str) {
        let path = self.root.join(name);
        if !path.is_dir() {
            let _ = fs::remove_file(&path);
        } else if RunDirectory::find_with_live_data(&path).is_empty() {
            self.remove_all_in(name);
            remove_folder(&path);
        }
    }

    /// Removes what Squall owns below `dir`.
    pub(crate) fn remove_all_in(&self, dir: &str) {
        for name in self.owned_names_in(dir) {
            self.remove(&name);
        }
    }

    fn list(&self, name: &str, state: EntryState) -> Result<()> {
        let listed = self.record.borrow_mut().add(&self.root, name, state);
        listed.with_context(|| format!("cannot write {}", self.root.join(RECORD_FILE).display()))
    }
}

impl Drop for OutputFolder {
    /// Leaves no trace of a job that has made nothing.
    fn drop(&mut self) {
        if self.record.get_mut().is_locked_and_empty() {
            let _ = fs::remove_file(self.root.join(RECORD_FILE));
            if self.is_new {
                let _ = fs::remove_dir(&self.root);
            }
        }
    }
}

/// Removes a directory that Squall made. It holds runs, or is the output folder of a child process.
fn remove_folder(dir: &Path) {
    if let Ok(inner) = OutputFolder::open(dir, None) {
        inner.remove_all_in("");
        let _ = fs::remove_file(dir.join(RECORD_FILE));
    }
    remove_results(dir);
}

/// Returns `a`, `a/b` and `a/b/c` for the last of them.
fn with_parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(end, _)| &name[..end]).chain([name])
}

/// Checks that Squall can create its files in `dir`, without creating anything.
///
/// # Errors
/// The usage error of `squall run` for such a directory.
pub(crate) fn ensure_writable(dir: &Path) -> Result<()> {
    let existing = dir.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
    match tempfile::tempfile_in(existing) {
        Err(cause) if cause.kind() != std::io::ErrorKind::StorageFull => {
            Err(results_error_to_anyhow(ResultsError::NotWritable { path: dir.to_owned(), cause }))
        }
        _ => Ok(()),
    }
}
