//! Accounts for the parts of a file that its history does not contain.
//!
//! Every line and field is used, refused, or listed here as ignored. An ignored field may still
//! have a role that the file seems to lack, such as the invocation time under an unknown name. The
//! ledger then keeps the file, so that the checker can read it again with that role. An option that
//! the ledger proposes has therefore been tried.
//!
//! The first lines of a file decide how it is read. If that fails, or a later field could have a
//! role, the file is read again by a sample of all its lines.

use std::io::{self, Cursor, Read};
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use super::interpret::{HistoryInterpretations, leak_option_string};
use super::records::{
    COUNTER_RESULT, DURATION_NAMES, RecordSample, count_distinct_results,
    count_reads_of_written_values, find_role_candidates,
};
pub(crate) use super::records::{CandidateEffect, QUEUE_FUNCTIONS, RoleCandidate};
use super::text::ImportAmbiguities;
use super::{
    EventOrder, FieldMapping, HistoryFileInterpretations, ReadOptions, format_name_list,
    non_history, read_and_interpret, route, unrecognized,
};
use crate::history::History;
use crate::history::error::{HistoryReadError, ReadErrorKind};
use crate::history::event::{EventProcess, EventType};
use crate::history::pairing::NON_CLIENT_PROCESSES;
use crate::history::vocabulary::FieldMeaning;

/// A file up to this size is kept in memory without asking whether it will be needed.
const SMALL_FILE_BYTES: usize = 2 << 20;

/// The same for a source that cannot be opened again, such as a pipe.
const SMALL_STREAM_BYTES: usize = 16 << 20;

/// This many bytes of a larger source decide whether it is kept.
const TRIAL_BYTES: usize = 64 << 10;

/// The roles that are tried for each field of a refused file.
const REPAIR_ROLES: [&str; 9] =
    ["result", "value", "argument", "f", "process", "id", "key", "begin", "end"];

/// Maximum number of fields that are tried in those roles, and of the options that are proposed.
const REPAIR_FIELDS_MAX: usize = 12;
const REPAIRS_MAX: usize = 3;

/// The lines and fields of a file that its history does not use.
#[derive(Debug, Clone, Default)]
pub(crate) struct InputLedger {
    /// The fields that Squall does not recognise, except those that the user chose to ignore.
    pub(crate) ignored_fields: Vec<String>,
    /// The fields that only the user's model can interpret.
    model_fields: Vec<String>,
    /// The functions that the user chose to ignore, each with its number of operations.
    dropped_functions: Vec<(String, usize)>,
    /// The first line that is not an operation, and the number of such lines.
    skipped_lines: Option<(u64, u64)>,
    /// The same for comments and titles.
    comment_lines: Option<(u64, u64)>,
    /// The first `info` line of a client that completes no invocation, and their number.
    unpaired_lines: Option<(u64, u64)>,
    /// Whether no field names the clients, so that each operation got a process of its own.
    pub(crate) lacks_clients: bool,
    /// The roles that the ignored fields could have.
    pub(crate) candidates: Vec<RoleCandidate>,
    source: Option<SavedFile>,
}

/// A function that opens a file again, at its start.
pub type ReopenFile =
    Arc<dyn Fn() -> io::Result<Box<dyn Read + Send>> + Send + Sync + RefUnwindSafe>;

type ReadResult = Result<(HistoryFileInterpretations, ImportAmbiguities), HistoryReadError>;

/// A file that can be read again, and the options to read it with.
#[derive(Clone)]
struct SavedFile {
    open: ReopenFile,
    options: ReadOptions,
    order: Option<EventOrder>,
    /// A sample of the whole file, if its first lines did not suffice.
    sample: Option<RecordSample>,
}

impl std::fmt::Debug for SavedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SavedFile")
    }
}

fn unreadable(error: io::Error) -> HistoryReadError {
    HistoryReadError { line: 1, column: None, operation: None, kind: error.into() }
}

impl SavedFile {
    fn read(&self, fields: FieldMapping) -> ReadResult {
        let options = ReadOptions { fields, ..self.options.clone() };
        let mut source = (self.open)().map_err(unreadable)?;
        read_and_interpret(&mut source, &options, self.order, self.sample.as_ref(), true)
    }

    fn read_with(
        &self,
        fields: FieldMapping,
    ) -> Result<HistoryFileInterpretations, HistoryReadError> {
        self.read(fields).map(|(file, _)| file)
    }

    /// Reads the file by a sample of all its lines, if the `first` reading depended on where a field
    /// first appears.
    fn read_by_whole_sample(&mut self, first: ReadResult) -> ReadResult {
        use ReadErrorKind::{Edn, Foreign, Io};
        let is_final = match &first {
            Ok((_, file)) => !file.has_late_role,
            Err(error) => matches!(error.kind, Io(_) | Edn(_) | Foreign(_)),
        };
        if !is_final {
            let source = (self.open)().map_err(unreadable)?;
            self.sample = route::sample_whole_file(source, &self.options.fields);
        }
        if self.sample.is_some() { self.read(self.options.fields.clone()) } else { first }
    }
}

impl InputLedger {
    pub(super) fn from_history(
        history: &History,
        mapping: &FieldMapping,
        file: &ImportAmbiguities,
        dropped_functions: Vec<(String, usize)>,
    ) -> InputLedger {
        let mut unused = unrecognized::ignored_fields(history, mapping);
        let is_verbatim = mapping.keeps_operations_verbatim();
        // A model also gets the fields that Squall has interpreted.
        unused.retain(|name| !is_verbatim || file.roles.iter().all(|(_, field)| field != name));
        let mut ledger = InputLedger { dropped_functions, ..InputLedger::default() };
        if !history.is_recorded_by_squall() {
            ledger.candidates = find_role_candidates(history, &unused, file, mapping);
            ledger.lacks_clients = file.lacks_processes;
            ledger.skipped_lines = file.skipped_lines;
            ledger.comment_lines = file.comment_lines;
            let mut unpaired = history.marks.iter().filter(|mark| {
                let is_actor = matches!(&mark.event.process, EventProcess::Named(name)
                    if NON_CLIENT_PROCESSES.contains(&name.as_str()));
                mark.event.kind == EventType::Info && !is_actor
            });
            ledger.unpaired_lines =
                unpaired.next().map(|it| (it.line, 1 + unpaired.count() as u64));
        }
        // A tag is checked only against conditions.
        let is_checked =
            |name: &str| history.annotations().is_some_and(|it| it.applied_fields.contains(name));
        unused.extend(
            mapping
                .name_with_meaning(FieldMeaning::Tag)
                .filter(|it| !is_checked(it))
                .map(str::to_owned),
        );
        *(if is_verbatim { &mut ledger.model_fields } else { &mut ledger.ignored_fields }) = unused;
        ledger
    }

    /// Returns one note for each kind of content that was ignored.
    pub(crate) fn notes(&self) -> Vec<String> {
        let fields = |text: &str, names: &[String]| {
            (!names.is_empty()).then(|| format!("{text}: {}", format_name_list(names)))
        };
        let lines = |lines: Option<(u64, u64)>, one: &str, many: &str| match lines? {
            (first, 1) => Some(format!("line {first} {one} and was ignored")),
            (first, n) => {
                Some(format!("{n} lines {many} and were ignored; the first is line {first}"))
            }
        };
        let functions = self.dropped_functions.iter().map(|(name, count)| {
            let operations = if *count == 1 { "operation was" } else { "operations were" };
            format!(
                "{count} {} {operations} skipped, as specified by `--fields`",
                format_name_list(&[name])
            )
        });
        let notes = [
            fields("unrecognized fields were ignored", &self.ignored_fields),
            fields("only the model program interprets these fields", &self.model_fields),
            lines(self.skipped_lines, "is not an operation", "are not operations"),
            lines(self.comment_lines, "is a comment or title", "are comments or titles"),
            lines(self.unpaired_lines, "completes no invocation", "complete no invocation"),
        ];
        notes.into_iter().flatten().chain(functions).collect()
    }

    /// Reads the file again with `fields`. Returns `None` if the file was too large to keep.
    ///
    /// The new ledger has only the candidates that these fields have uncovered, such as the words in a
    /// result that was ignored.
    pub(crate) fn read_with(
        &self,
        fields: FieldMapping,
    ) -> Option<Result<HistoryInterpretations, HistoryReadError>> {
        let file = self.source.as_ref()?.read_with(fields);
        Some(file.map(|HistoryFileInterpretations { mut interpretations, .. }| {
            let ledger = &mut interpretations.ledger;
            ledger.candidates.retain(|new| self.candidates.iter().all(|it| it.items != new.items));
            ledger.source.clone_from(&self.source);
            interpretations
        }))
    }
}

/// Reads a file in all of its interpretations, and keeps it in the ledger if an ignored field could
/// matter. Also returns what the file leaves open.
pub(super) fn read_and_keep(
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
    let has_candidates =
        |it: HistoryFileInterpretations| !it.interpretations.ledger.candidates.is_empty();
    let mut is_whole = bytes.len() < limit;
    if !is_whole && reopen.is_none() && trial().is_some_and(|it| it.is_ok_and(has_candidates)) {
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
    let Some(mut saved) = saved else { return first };
    let (file, ambiguities) = saved
        .read_by_whole_sample(first)
        .map_err(|error| if start.is_some() { error } else { add_repairs(error, &saved) })?;
    let mut file = with_likely_role(file, &saved);
    let ledger = &mut file.interpretations.ledger;
    ledger.source = (!ledger.candidates.is_empty()).then_some(saved);
    Ok((file, ambiguities))
}

/// Makes a likely role the main interpretation. A counterexample then neither mixes different keys
/// nor takes a failed write for a finished one.
fn with_likely_role(
    file: HistoryFileInterpretations,
    saved: &SavedFile,
) -> HistoryFileInterpretations {
    let (plain, mapping) = (&file.interpretations, &saved.options.fields);
    // Values say nothing about a field until the functions are understood.
    if !mapping.keeps_operations_verbatim()
        && !plain.main.history.functions.iter().all(super::is_known_function)
    {
        return file;
    }
    let mut keys =
        plain.ledger.candidates.iter().filter(|it| {
            matches!(it.effect, CandidateEffect::Likely | CandidateEffect::Reinterprets)
        });
    let keyed =
        keys.find_map(|it| Some((it, saved.read_with(mapping.with_items(&it.items)).ok()?)));
    let Some((key, mut keyed)) = keyed else { return file };
    let name = format_name_list(&key.fields);
    let noun = if key.effect == CandidateEffect::Likely { "field" } else { "result" };
    keyed.notes.push(format!("the {noun} {name} may be {}", key.role));
    let [used, ignored] = [key.items.clone(), key.ignoring_items()]
        .map(|items| leak_option_string(mapping.to_fields_option(items)));
    let set = &mut keyed.interpretations;
    // Unlike a key that the user has named, a guessed one may have further parts.
    if key.items[0].starts_with("key=") {
        for part in plain.ledger.candidates.iter().filter(|it| it.role == key.role && *it != key) {
            let items = vec![format!("key={}", part.fields[0])];
            set.ledger.candidates.push(RoleCandidate {
                items,
                effect: CandidateEffect::Excuses,
                ..part.clone()
            });
        }
    }
    std::iter::once(&mut set.main).chain(&mut set.others).for_each(|it| it.flags.push(used));
    for mut other in std::iter::once(file.interpretations.main).chain(file.interpretations.others) {
        other.flags.push(ignored);
        set.others.push(other);
    }
    keyed
}

impl RoleCandidate {
    /// Returns whether `error`, from reading the file with this role, proves that the fields do not
    /// have it: as times, processes or keys, they make a line contradict itself or another line.
    pub(crate) fn is_refuted_by(&self, error: &HistoryReadError) -> bool {
        let roles = ["time=", "begin=", "end=", "duration=", "process=", "key="];
        roles.iter().any(|role| self.items[0].starts_with(role))
            && !matches!(error.kind, ReadErrorKind::Io(_))
            && !error.to_string().contains("type `")
    }

    /// Returns the `--fields` items that deny the role.
    pub(crate) fn ignoring_items(&self) -> Vec<String> {
        match self.effect {
            CandidateEffect::Reinterprets => {
                self.fields.iter().map(|word| format!("ok={word}")).collect()
            }
            _ if self.role == COUNTER_RESULT => vec![format!("value={}", self.fields[0])],
            _ if self.role == QUEUE_FUNCTIONS => vec!["write=put".into(), "read=get".into()],
            CandidateEffect::Answers => vec![format!("info={}", self.fields[0])],
            CandidateEffect::Refuses => vec!["info=false".to_owned()],
            _ => self.fields.iter().map(|name| format!("ignore={name}")).collect(),
        }
    }
}

/// Returns the option that opens the unrecognised objects of a file, if reads then return values
/// that were written.
fn find_wrapper_option(sample: &RecordSample, saved: &SavedFile) -> Option<String> {
    let mapping = &saved.options.fields;
    let fits = sample.ways_to_open_wrappers(mapping).into_iter().rev().filter_map(|items| {
        let file = saved.read_with(mapping.with_items(&items)).ok()?;
        Some((count_reads_of_written_values(&file.interpretations.main.history), items))
    });
    Some(mapping.to_fields_option(fits.filter(|it| it.0 > 0).max_by_key(|it| it.0)?.1))
}

/// Adds to a refusal the options with which the file can be read, unless it already names one.
fn add_repairs(error: HistoryReadError, saved: &SavedFile) -> HistoryReadError {
    let (message, mapping) = (error.kind.to_string(), &saved.options.fields);
    let is_about_syntax =
        matches!(error.kind, ReadErrorKind::Io(_) | ReadErrorKind::Json(_) | ReadErrorKind::Edn(_))
            || matches!(error.kind, ReadErrorKind::Binary(_) | ReadErrorKind::Foreign(_));
    if is_about_syntax {
        return error;
    }
    let sample = (saved.open)().ok().and_then(|it| route::sample_start(it, mapping));
    if let Some(option) = sample.as_ref().and_then(|it| find_wrapper_option(it, saved)) {
        let message = format!("the operations' fields are in nested objects; type `{option}`");
        return HistoryReadError { kind: ReadErrorKind::Meaning(message), ..error };
    }
    if message.contains("type `") && !message.contains("=…") {
        return error;
    }
    let value_names = sample.as_ref().map(|it| it.names_of_results(mapping)).unwrap_or_default();
    let mut names = sample.map(|it| it.unrecognized_names(mapping)).unwrap_or_default();
    // Durations repeat, so reads would seem to return what was written.
    names.retain(|name| !DURATION_NAMES.iter().any(|it| name.to_lowercase().contains(it)));
    // As the named result, the value may be left out when it is empty.
    let values = value_names.iter().map(|name| (&**name, &REPAIR_ROLES[..1]));
    let fields = names.iter().take(REPAIR_FIELDS_MAX).map(|name| (&**name, &REPAIR_ROLES[..]));
    let items = values.chain(fields).filter_map(|(name, roles)| {
        let read_as = |role: &&str| {
            let item = format!("{role}={name}");
            let file = saved.read_with(mapping.with_items(std::slice::from_ref(&item))).ok()?;
            let history = &file.interpretations.main.history;
            let is_word = |name: &str| name.starts_with(char::is_alphabetic) && name != "true";
            if *role == "f" && !history.functions.iter().all(is_word) {
                return None;
            }
            let n_results = count_distinct_results(history);
            // In a field that never changes, every read seems to return a written value.
            let n_matches = count_reads_of_written_values(history).min(n_results);
            Some(((n_matches, n_results > 0, history.has_real_time()), item))
        };
        // Of equally good roles, the first one wins.
        roles.iter().rev().filter_map(read_as).max_by_key(|(fit, _)| *fit)
    });
    let items: Vec<((usize, bool, bool), String)> = items.collect();
    let most = items.iter().map(|(fit, _)| *fit).max();
    let mut best = Vec::from_iter(items.into_iter().filter(|it| Some(it.0) == most).map(|it| it.1));
    // Beside the field that holds the values, any field that reads lack would fit as their result.
    let is_value = |item: &String| value_names.iter().any(|name| *item == format!("result={name}"));
    if best.iter().any(is_value) {
        best.retain(|item| is_value(item) || !item.starts_with("result="));
    }
    best.truncate(REPAIRS_MAX);
    let options: Vec<String> =
        best.into_iter().map(|item| format!("`{}`", mapping.to_fields_option([item]))).collect();
    let mut repairs = Vec::new();
    if !options.is_empty() {
        repairs.push(format!("if it fits the field's meaning, type {}", options.join(" or ")));
    }
    if !mapping.keeps_operations_verbatim() && saved.read_with(mapping.clone().verbatim()).is_ok() {
        repairs.push("a model of your own can read this file: pass `--model-program`".to_owned());
    }
    if repairs.is_empty() {
        return error;
    }
    let message = format!("{message}; {}", repairs.join("; "));
    let kind = match error.kind {
        ReadErrorKind::Meaning(_) => ReadErrorKind::Meaning(message),
        _ => ReadErrorKind::OfClient(message),
    };
    HistoryReadError { kind, ..error }
}
