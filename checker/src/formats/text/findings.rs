//! What was found out about a file while it was read, for the user.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::formats::interpret::{MayHaveFailed, PossibleKey};
use crate::history::error::ReadError;
use crate::history::moments::Moments;
use crate::history::{CutLine, History};

/// Shared by everything that stands between a file and its reader. Complete when the reader is
/// done.
#[derive(Debug, Clone, Default)]
pub(in crate::formats) struct Findings(Arc<Mutex<Found>>);

/// What a file whose names are not ours leaves open.
#[derive(Debug, Default)]
pub(in crate::formats) struct Open {
    /// Whether some operations have no begin of their own.
    pub(in crate::formats) lacks_begins: bool,
    /// Whether no operation has an end of its own.
    pub(in crate::formats) lacks_ends: bool,
    /// The field that holds the times.
    pub(in crate::formats) time_field: Option<String>,
    /// A field that may name the objects, or a part of their names.
    pub(in crate::formats) possible_key: Option<PossibleKey>,
    /// Whether the times are plain numbers whose unit nothing names.
    pub(in crate::formats) lacks_unit: bool,
    /// Whether no field names the process.
    pub(in crate::formats) lacks_processes: bool,
    /// A status that may or may not mean that nothing happened.
    pub(in crate::formats) vague_status: Option<String>,
    /// The first line that was skipped because it is not an operation.
    pub(in crate::formats) skipped_line: Option<u64>,
    /// Whether the reader has translated the names of the functions.
    pub(in crate::formats) has_translated_functions: bool,
    /// Operations that may have failed.
    pub(in crate::formats) doubted: Vec<MayHaveFailed>,
}

#[derive(Debug, Default)]
struct Found {
    notes: Vec<String>,
    cut_line: Option<CutLine>,
    refusal: Option<ReadError>,
    /// Whether the times were made up: one microsecond from one event to the next.
    without_times: bool,
    open: Open,
}

impl Findings {
    /// Adds a line for the user, once.
    pub(in crate::formats) fn note(&self, note: impl Into<String>) {
        let note = note.into();
        let mut found = self.found();
        if !found.notes.contains(&note) {
            found.notes.push(note);
        }
    }

    /// The file ends within this line, which was left out.
    pub(in crate::formats) fn cut(&self, line: CutLine) {
        self.found().cut_line = Some(line);
    }

    /// The file has no times of its own.
    pub(in crate::formats) fn without_times(&self) {
        self.found().without_times = true;
    }

    /// What the names in the file leave open.
    pub(in crate::formats) fn open(&self, change: impl FnOnce(&mut Open)) {
        change(&mut self.found().open);
    }

    /// The same, for who understands the history.
    pub(in crate::formats) fn take_open(&self) -> Open {
        std::mem::take(&mut self.found().open)
    }

    /// The file is refused, whatever its reader says.
    pub(in crate::formats) fn refuse(&self, refusal: ReadError) {
        self.found().refusal.get_or_insert(refusal);
    }

    /// What became of the file, with what its reader said.
    pub(in crate::formats) fn conclude(
        &self,
        read: Result<History, ReadError>,
    ) -> Result<(History, Vec<String>), ReadError> {
        let found = std::mem::take(&mut *self.found());
        if let Some(refusal) = found.refusal {
            return Err(refusal);
        }
        let mut history = read?;
        if found.without_times {
            history.moments = Moments::Counted;
        }
        if let Some(cut) = found.cut_line {
            history.lines = history.lines.max(cut.line);
            history.cut_line = Some(cut);
        }
        Ok((history, found.notes))
    }

    fn found(&self) -> MutexGuard<'_, Found> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
