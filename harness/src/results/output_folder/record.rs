//! The list of what Squall has made in an output folder.
//!
//! It has one JSON line for each change, which is synced before the change is made. Lines are only
//! appended, so the file can also be the folder's lock.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use crate::stored::output_folders;
use crate::support::codec;

pub(crate) const RECORD_FILE: &str = ".squall-files";

const HEADER: &str = r#"{"squall_files":1}"#;

/// A state in which a name is Squall's.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum EntryState {
    Directory,
    /// A regular file with any contents.
    File,
    /// A regular file with this SHA-256 hash.
    Contents(String),
    /// Ends all earlier states.
    Removed,
}

#[derive(Default)]
pub(crate) struct OwnershipRecord {
    states: BTreeMap<String, BTreeSet<EntryState>>,
    /// The lines of what was adopted, which are written along with the first change.
    unwritten: String,
    lock: Option<Flock<File>>,
}

impl OwnershipRecord {
    /// Reads the list in `root`, or else recognises the results there. Returns `None` if another
    /// file has the name of the list.
    pub(crate) fn read(root: &Path) -> Option<OwnershipRecord> {
        let path = root.join(RECORD_FILE);
        let bytes = match path.symlink_metadata() {
            Ok(found) if found.is_file() => fs::read(&path).unwrap_or_default(),
            Ok(_) => return None,
            Err(_) => Vec::new(),
        };
        let mut record = OwnershipRecord::default();
        if bytes.is_empty() {
            output_folders::adopt_results(&mut record, root);
            return Some(record);
        }
        let text = String::from_utf8_lossy(&bytes);
        // A line that a full disk has cut off describes a change that was never made.
        for line in text.strip_prefix(HEADER)?.lines() {
            if let Ok((name, state)) = serde_json::from_str::<(String, EntryState)>(line) {
                record.apply(&name, state);
            }
        }
        Some(record)
    }

    pub(crate) fn read_again(&mut self, root: &Path) {
        if let Some(current) = OwnershipRecord::read(root) {
            self.states = current.states;
            self.unwritten = current.unwritten;
        }
    }

    /// Creates and locks the list. Returns `false` if another process has the lock.
    pub(crate) fn lock(&mut self, root: &Path) -> io::Result<bool> {
        if self.lock.is_some() {
            return Ok(true);
        }
        match Flock::lock(open_for_appending(root)?, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => self.lock = Some(lock),
            Err((_, Errno::EWOULDBLOCK)) => return Ok(false),
            // The file system has no locks.
            Err(_) => {}
        }
        Ok(true)
    }

    pub(crate) fn is_locked_and_empty(&self) -> bool {
        self.lock.as_ref().is_some_and(|file| file.metadata().is_ok_and(|it| it.len() == 0))
    }

    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.states.contains_key(name)
    }

    pub(crate) fn has(&self, name: &str, state: &EntryState) -> bool {
        self.states.get(name).is_some_and(|states| states.contains(state))
    }

    /// Counts something that exists already as Squall's.
    pub(crate) fn adopt(&mut self, name: &str, state: EntryState) {
        self.unwritten += &format_line(name, &state);
        self.apply(name, state);
    }

    /// Appends a line to the list in `root`, unless it would add nothing.
    pub(crate) fn add(&mut self, root: &Path, name: &str, state: EntryState) -> io::Result<()> {
        if self.has(name, &state) && self.unwritten.is_empty() {
            return Ok(());
        }
        let mut file = open_for_appending(root)?;
        let header = if file.metadata()?.len() == 0 { HEADER } else { "" };
        file.write_all([header, &self.unwritten, &format_line(name, &state)].concat().as_bytes())?;
        file.sync_data()?;
        self.unwritten.clear();
        self.apply(name, state);
        Ok(())
    }

    fn apply(&mut self, name: &str, state: EntryState) {
        if state == EntryState::Removed {
            self.states.remove(name);
        } else {
            self.states.entry(name.to_owned()).or_default().insert(state);
        }
    }
}

/// The line break comes first, so that it also ends a line that was cut off.
fn format_line(name: &str, state: &EntryState) -> String {
    format!("\n{}", codec::to_json(&(name, state)))
}

fn open_for_appending(root: &Path) -> io::Result<File> {
    fs::create_dir_all(root)?;
    File::options().append(true).create(true).open(root.join(RECORD_FILE))
}
