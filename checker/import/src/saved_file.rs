//! Keeps a file while it is imported, so that it can be read again in other ways.
//!
//! The first lines of a file decide how it is read. If that fails, or a later field could have a
//! role, the file is read again by a sample of all its lines.

use std::io::{self, Cursor, Read};
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use squall_history::error::{HistoryReadError, ReadErrorKind};

use super::records::RecordSample;
use super::repairs::add_repairs;
use super::text::ImportAmbiguities;
use super::{
    EventOrder, FieldMapping, HistoryFileInterpretations, ReadOptions, non_history,
    read_and_interpret, readings, route,
};

/// A file up to this size is kept in memory without asking whether it will be needed.
const SMALL_FILE_BYTES: usize = 2 << 20;

/// The same for a source that cannot be opened again, such as a pipe.
const SMALL_STREAM_BYTES: usize = 16 << 20;

/// This many bytes of a larger source decide whether it is kept.
const TRIAL_BYTES: usize = 64 << 10;

/// A function that opens a file again, at its start.
pub type ReopenFile =
    Arc<dyn Fn() -> io::Result<Box<dyn Read + Send>> + Send + Sync + RefUnwindSafe>;

type ReadResult = Result<(HistoryFileInterpretations, ImportAmbiguities), HistoryReadError>;

/// A file that can be read again, and the options to read it with.
#[derive(Clone)]
pub(crate) struct SavedFile {
    pub(crate) open: ReopenFile,
    pub(crate) options: ReadOptions,
    order: Option<EventOrder>,
    /// A sample of the whole file, if its first lines did not suffice.
    sample: Option<RecordSample>,
}

fn unreadable(error: io::Error) -> HistoryReadError {
    HistoryReadError { line: 1, column: None, operation: None, kind: error.into() }
}

impl SavedFile {
    pub(crate) fn read(&self, fields: FieldMapping) -> ReadResult {
        let options = ReadOptions { fields, ..self.options.clone() };
        let mut source = (self.open)().map_err(unreadable)?;
        read_and_interpret(&mut source, &options, self.order, self.sample.as_ref(), true)
    }

    pub(crate) fn read_with(
        &self,
        fields: FieldMapping,
    ) -> Result<HistoryFileInterpretations, HistoryReadError> {
        self.read(fields).map(|(file, _)| file)
    }

    /// Returns the records from which a reading with `mapping` infers the layout.
    pub(crate) fn sample_for(&self, mapping: &FieldMapping) -> Option<RecordSample> {
        match &self.sample {
            Some(whole) => Some(whole.clone().for_mapping(mapping)),
            None => route::sample_start((self.open)().ok()?, mapping),
        }
    }

    /// Reads the file by a sample of all its lines, if the `first` reading depended on where a field
    /// first appears.
    fn read_by_whole_sample(&mut self, first: ReadResult) -> ReadResult {
        use ReadErrorKind::{Edn, Foreign, Io};
        let is_final = match &first {
            Ok((_, file)) => !file.has_late_role,
            // A sample of the wrong array would mislead all later readings.
            Err(HistoryReadError { kind: ReadErrorKind::Question(question), .. }) => {
                question.answers.iter().flat_map(|it| &it.items).any(|it| it.starts_with("array="))
            }
            Err(error) => matches!(error.kind, Io(_) | Edn(_) | Foreign(_)),
        };
        if !is_final {
            let source = (self.open)().map_err(unreadable)?;
            self.sample = route::sample_whole_file(source, &self.options.fields);
        }
        if self.sample.is_some() { self.read(self.options.fields.clone()) } else { first }
    }
}

/// Reads a file in all of its readings. Also returns what the file leaves open.
pub(crate) fn read_and_keep(
    source: &mut (dyn Read + Send),
    reopen: Option<ReopenFile>,
    options: &ReadOptions,
    order: Option<EventOrder>,
) -> ReadResult {
    let save = |open| SavedFile { open, options: options.clone(), order, sample: None };
    let keep = |bytes: Vec<u8>| {
        let bytes = Arc::<[u8]>::from(bytes);
        save(Arc::new(move || Ok(Box::new(Cursor::new(bytes.clone())))))
    };
    let limit = if reopen.is_some() { SMALL_FILE_BYTES } else { SMALL_STREAM_BYTES };
    let mut bytes = Vec::with_capacity(TRIAL_BYTES);
    source.take(limit as u64).read_to_end(&mut bytes).map_err(unreadable)?;
    if let Some(message) = non_history::describe_printed_objects(&bytes) {
        let kind = ReadErrorKind::Meaning(message.into());
        return Err(HistoryReadError { line: 1, column: None, operation: None, kind });
    }
    let start = (bytes.len() >= SMALL_FILE_BYTES).then(|| keep(bytes[..TRIAL_BYTES].to_vec()));
    let trial = || Some(start.as_ref()?.read_with(options.fields.clone()));
    let is_open = |it: HistoryFileInterpretations| {
        let omissions = &it.interpretations.omissions;
        !(omissions.word_doubts.is_empty() && omissions.gaps.proposals.is_empty())
    };
    let mut is_whole = bytes.len() < limit;
    if !is_whole && reopen.is_none() && trial().is_some_and(|it| it.is_ok_and(is_open)) {
        source.read_to_end(&mut bytes).map_err(unreadable)?;
        is_whole = true;
    }
    let (first, saved) = if is_whole {
        let saved = keep(bytes);
        (saved.read(options.fields.clone()), Some(saved))
    } else {
        let mut source = Cursor::new(bytes).chain(source);
        (read_and_interpret(&mut source, options, order, None, true), reopen.map(save))
    };
    // The start of a large file is enough to find the repairs for an error in it.
    let first = match (first, &start) {
        (Err(error), Some(start))
            if trial().is_some_and(|it| {
                it.is_err_and(|early| early.to_string() == error.to_string())
            }) =>
        {
            return Err(add_repairs(error, start));
        }
        (first, _) => first,
    };
    let Some(mut saved) = saved else {
        let (file, ambiguities) = first?;
        return Ok(readings::add_readings(file, ambiguities, None));
    };
    let (file, ambiguities) = saved
        .read_by_whole_sample(first)
        .map_err(|error| if start.is_some() { error } else { add_repairs(error, &saved) })?;
    Ok(readings::add_readings(file, ambiguities, Some(&saved)))
}
