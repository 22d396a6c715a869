//! Collects the notes, ambiguities and errors that arise while a file is read.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use squall_history::annotations::{DoubtfulRow, RoundingError};
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::extra_fields::ExtraFields;
use squall_history::time_mapping::TimeMapping;
use squall_history::{History, TruncatedLine};

use crate::unread_rows::UnreadRow;

/// Collects the notes and errors that arise while one file is read.
///
/// The decoders and the parser each hold a clone. The contents are complete once the parser has
/// finished.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReadDiagnostics {
    state: Arc<Mutex<DiagnosticsState>>,
    /// Outlasts `state`, which is emptied when the history is finished.
    has_backslash_after_raw_byte: Arc<AtomicBool>,
}

/// The kind of a line that is left out of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SkippedLineKind {
    Comment,
    /// `--strict` refuses such a line.
    PossibleOperation,
}

/// Who defines what the fields of a file mean.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum FileOrigin {
    /// The user's recorder, so any field may matter.
    #[default]
    HomeMade,
    /// Porcupine, except for the contents of each operation's input and output.
    Porcupine,
    /// Squall, Jepsen, Maelstrom or etcd.
    Tool,
}

/// Missing or ambiguous information in a file from another tool.
#[derive(Debug, Default)]
pub(crate) struct ImportAmbiguities {
    pub(crate) origin: FileOrigin,
    /// Whether the events are ordered only by their lines.
    pub(crate) is_untimed: bool,
    /// The lines that could not be read as operations, apart from comments.
    pub(crate) unread_rows: Vec<UnreadRow>,
    /// The first whole row of a table that was skipped because it begins with `#`.
    pub(crate) commented_row: Option<u64>,
    /// Whether one number is a key in several spellings.
    pub(crate) has_key_spellings: bool,
    /// The statuses and functions in `--fields` that the reader met.
    pub(crate) matched_words: Vec<String>,
    /// The first error that would mean a definite failure in a status field.
    pub(crate) definite_error: Option<String>,
    /// Whether some operations have no invocation time.
    pub(crate) lacks_invocations: bool,
    /// Whether no operation has a completion time.
    pub(crate) lacks_completions: bool,
    /// The time that was added to those of the file, to make room for the missing invocations.
    pub(crate) time_offset_ns: u64,
    /// The fields that the reader used, each after the name of its role in `--fields`.
    pub(crate) roles: Vec<(&'static str, String)>,
    /// The fields that had a value in the sample from which the reader was chosen.
    pub(crate) sampled_fields: Vec<String>,
    /// Whether a field that the sample lacked could have changed how the file is read.
    pub(crate) has_late_role: bool,
    /// The objects that updates returned, under the name of their field.
    pub(crate) update_results: ExtraFields,
    /// The arrays that could hold the operations, if the file is one object and none was chosen.
    pub(crate) arrays: Vec<String>,
    /// Whether operations count as successful because no field says otherwise.
    pub(crate) has_implicit_outcomes: bool,
    /// Whether the timestamps are plain numbers of unknown unit.
    pub(crate) lacks_unit: bool,
    /// Whether the file has no process field.
    pub(crate) lacks_processes: bool,
    /// Whether the format defines that each client runs its operations in line order.
    pub(crate) has_sequential_clients: bool,
    /// A status that could mean either a definite failure or an unknown outcome.
    pub(crate) ambiguous_status: Option<String>,
    /// The first line that was skipped because it is not an operation, and the number of such lines.
    pub(crate) skipped_lines: Option<(u64, u64)>,
    /// The same for comments and titles.
    pub(crate) comment_lines: Option<(u64, u64)>,
    pub(crate) doubtful_row: Option<DoubtfulRow>,
    pub(crate) rounding: Option<RoundingError>,
    /// The first error that made an outcome unknown.
    pub(crate) first_error: Option<String>,
    /// The first error that may be a client library's way to report a missing key.
    pub(crate) absence_error: Option<String>,
    /// Whether the reader has already mapped the file's operation names to Squall's, so that this
    /// is not done twice.
    pub(crate) has_translated_functions: bool,
}

impl ImportAmbiguities {
    pub(crate) fn lacks_real_time(&self) -> bool {
        self.lacks_invocations || self.lacks_completions
    }

    /// Returns whether the only times are those of the invocations or those of the completions.
    pub(crate) fn has_one_end(&self) -> bool {
        let has = |role| self.fields_with_role(role).next().is_some();
        !has("time") && has("begin") != has("end")
    }

    pub(crate) fn fields_with_role(&self, role: &str) -> impl Iterator<Item = &str> {
        self.roles.iter().filter(move |it| it.0 == role).map(|(_, name)| name.as_str())
    }
}

#[derive(Debug, Default)]
struct DiagnosticsState {
    notes: Vec<String>,
    cut_line: Option<TruncatedLine>,
    fatal_error: Option<HistoryReadError>,
    /// Whether the times are synthetic, with one microsecond between consecutive events.
    is_untimed: bool,

    ambiguities: ImportAmbiguities,
}

impl ReadDiagnostics {
    pub(super) fn note_backslash_after_raw_byte(&self) {
        self.has_backslash_after_raw_byte.store(true, Ordering::Relaxed);
    }

    /// Adds the likely cause to `error`, if a parser may have taken part of a character for an escape.
    pub(crate) fn add_encoding_hint(&self, error: HistoryReadError) -> HistoryReadError {
        if !self.has_backslash_after_raw_byte.load(Ordering::Relaxed) {
            return error;
        }
        let message = format!(
            "{}; the file is not UTF-8, and one of its characters seems to end in the byte of a backslash; if it is Shift JIS, type `iconv -f CP932 -t UTF-8 FILE | squall check -`",
            error.kind
        );
        HistoryReadError { kind: ReadErrorKind::Meaning(message), ..error }
    }

    /// Adds a note for the user, unless an identical one exists.
    pub(crate) fn add_note(&self, note: impl Into<String>) {
        let note = note.into();
        let mut state = self.lock_state();
        if !state.notes.contains(&note) {
            state.notes.push(note);
        }
    }

    pub(crate) fn skip_line(&self, line: u64, kind: SkippedLineKind) {
        let file = &mut self.lock_state().ambiguities;
        let lines = match kind {
            SkippedLineKind::Comment => &mut file.comment_lines,
            SkippedLineKind::PossibleOperation => &mut file.skipped_lines,
        };
        let (first, count) = lines.unwrap_or((line, 0));
        *lines = Some((first.min(line), count + 1));
    }

    pub(crate) fn keep_unread_row(&self, row: UnreadRow) {
        self.lock_state().ambiguities.unread_rows.push(row);
    }

    /// Records that the last line is truncated and was dropped.
    pub(crate) fn set_truncated_line(&self, line: TruncatedLine) {
        self.lock_state().cut_line = Some(line);
    }

    /// Records that the file has no timestamps.
    pub(crate) fn record_missing_timestamps(&self) {
        self.lock_state().is_untimed = true;
    }

    pub(crate) fn update_ambiguities(&self, change: impl FnOnce(&mut ImportAmbiguities)) {
        change(&mut self.lock_state().ambiguities);
    }

    /// Returns what was found to be missing or unclear in the file, and clears that record.
    pub(crate) fn take_ambiguities(&self) -> ImportAmbiguities {
        std::mem::take(&mut self.lock_state().ambiguities)
    }

    /// Makes reading the file fail with `error`, even if the parser succeeds. Only the first error
    /// is kept.
    pub(crate) fn set_fatal_error(&self, error: HistoryReadError) {
        self.lock_state().fatal_error.get_or_insert(error);
    }

    /// Combines the reader's result with the diagnostics, and returns the history and its notes.
    pub(crate) fn finish_history(
        &self,
        parse_result: Result<History, HistoryReadError>,
    ) -> Result<(History, Vec<String>), HistoryReadError> {
        let state = std::mem::take(&mut *self.lock_state());
        if let Some(refusal) = state.fatal_error {
            return Err(refusal);
        }
        let mut history = parse_result?;
        if state.is_untimed {
            history.moments = TimeMapping::Counted;
        }
        if let Some(cut) = state.cut_line {
            history.lines = history.lines.max(cut.line);
            history.cut_line = Some(cut);
        }
        Ok((history, state.notes))
    }

    fn lock_state(&self) -> MutexGuard<'_, DiagnosticsState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
