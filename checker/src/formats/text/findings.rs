//! Collects the notes, ambiguities and errors that arise while a file is read.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::formats::interpret::{MayHaveFailed, PossibleKey};
use crate::history::error::ReadError;
use crate::history::moments::Moments;
use crate::history::{CutLine, History};

/// A handle to the diagnostics of one file, shared by its stream adapters and its reader. The
/// contents are complete once the reader has finished.
#[derive(Debug, Clone, Default)]
pub(in crate::formats) struct Findings(Arc<Mutex<Found>>);

/// Missing or ambiguous information in a file from another tool.
#[derive(Debug, Default)]
pub(in crate::formats) struct Open {
    /// Whether some operations have no invocation time.
    pub(in crate::formats) lacks_begins: bool,
    /// Whether no operation has a completion time.
    pub(in crate::formats) lacks_ends: bool,
    /// Name of the field that holds the timestamps.
    pub(in crate::formats) time_field: Option<String>,
    /// An unrecognised field that may be the key or part of it.
    pub(in crate::formats) possible_key: Option<PossibleKey>,
    /// Whether the timestamps are plain numbers of unknown unit.
    pub(in crate::formats) lacks_unit: bool,
    /// Whether the file has no process field.
    pub(in crate::formats) lacks_processes: bool,
    /// A status that could mean either a definite failure or an unknown outcome.
    pub(in crate::formats) vague_status: Option<String>,
    /// The first line that was skipped because it is not an operation.
    pub(in crate::formats) skipped_line: Option<u64>,
    /// Whether the reader has translated the names of the functions.
    pub(in crate::formats) has_translated_functions: bool,
    /// Operations that an unrecognised field marks as possibly failed.
    pub(in crate::formats) doubted: Vec<MayHaveFailed>,
}

#[derive(Debug, Default)]
struct Found {
    notes: Vec<String>,
    cut_line: Option<CutLine>,
    refusal: Option<ReadError>,
    /// Whether the times are synthetic, with one microsecond between consecutive events.
    without_times: bool,
    open: Open,
}

impl Findings {
    /// Adds a note for the user, unless an identical one exists.
    pub(in crate::formats) fn note(&self, note: impl Into<String>) {
        let note = note.into();
        let mut found = self.found();
        if !found.notes.contains(&note) {
            found.notes.push(note);
        }
    }

    /// Records that the last line is truncated and was dropped.
    pub(in crate::formats) fn cut(&self, line: CutLine) {
        self.found().cut_line = Some(line);
    }

    /// Records that the file has no timestamps.
    pub(in crate::formats) fn without_times(&self) {
        self.found().without_times = true;
    }

    pub(in crate::formats) fn open(&self, change: impl FnOnce(&mut Open)) {
        change(&mut self.found().open);
    }

    /// Removes and returns the recorded ambiguities, for use in interpreting the history.
    pub(in crate::formats) fn take_open(&self) -> Open {
        std::mem::take(&mut self.found().open)
    }

    /// Rejects the file with this error, whatever its reader returns. The first such error wins.
    pub(in crate::formats) fn refuse(&self, refusal: ReadError) {
        self.found().refusal.get_or_insert(refusal);
    }

    /// Combines the reader's result with the diagnostics, and returns the history and its notes.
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
