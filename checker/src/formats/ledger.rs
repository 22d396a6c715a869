//! Accounts for the parts of a file that its history does not contain.
//!
//! Every line and field is used, refused, or listed here as ignored. An ignored field may still
//! have a role that the file seems to lack, such as the invocation time under an unknown name. The
//! ledger then keeps the file, so that the checker can read it again with that role. An option that
//! the ledger proposes has therefore been tried.

use std::io::{self, Cursor, Read};
use std::sync::Arc;

use super::interpret::{HistoryInterpretations, leak_option_string};
pub(crate) use super::records::{CandidateEffect, RoleCandidate};
use super::records::{count_reads_of_written_values, find_role_candidates};
use super::text::ImportAmbiguities;
use super::{
    EventOrder, FieldMapping, HistoryFileInterpretations, ReadOptions, format_name_list,
    read_and_interpret, route, unrecognized,
};
use crate::history::History;
use crate::history::error::{HistoryReadError, ReadErrorKind};
use crate::history::event::{EventProcess, EventType};
use crate::history::pairing::NON_CLIENT_PROCESSES;

/// A file up to this size is kept in memory without asking whether it will be needed.
const SMALL_FILE_BYTES: usize = 2 << 20;

/// This many bytes of a larger file decide whether it is kept.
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
    /// The first `info` line of a client that completes no invocation, and their number.
    unpaired_lines: Option<(u64, u64)>,
    /// The roles that the ignored fields could have.
    pub(crate) candidates: Vec<RoleCandidate>,
    source: Option<SavedFile>,
}

/// The bytes of a file, and the options to read them with.
#[derive(Debug, Clone)]
struct SavedFile {
    bytes: Arc<Vec<u8>>,
    options: ReadOptions,
    order: Option<EventOrder>,
}

impl SavedFile {
    fn read_with(
        &self,
        fields: FieldMapping,
    ) -> Result<HistoryFileInterpretations, HistoryReadError> {
        let options = ReadOptions { fields, ..self.options.clone() };
        read_and_interpret(&mut &self.bytes[..], &options, self.order, true).map(|(file, _)| file)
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
            ledger.skipped_lines = file.skipped_lines;
            let mut unpaired = history.marks.iter().filter(|mark| {
                let is_actor = matches!(&mark.event.process, EventProcess::Named(name)
                    if NON_CLIENT_PROCESSES.contains(&name.as_str()));
                mark.event.kind == EventType::Info && !is_actor
            });
            ledger.unpaired_lines =
                unpaired.next().map(|it| (it.line, 1 + unpaired.count() as u64));
        }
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
            lines(self.unpaired_lines, "completes no invocation", "complete no invocation"),
        ];
        notes.into_iter().flatten().chain(functions).collect()
    }

    /// Returns whether the file can be read again.
    pub(crate) fn has_source(&self) -> bool {
        self.source.is_some()
    }

    /// Reads the file again with `fields`. Returns `None` if it cannot be read that way.
    pub(crate) fn read_with(&self, fields: FieldMapping) -> Option<HistoryInterpretations> {
        Some(self.source.as_ref()?.read_with(fields).ok()?.interpretations)
    }
}

/// Reads a file in all of its interpretations, and keeps it in the ledger if an ignored field could
/// matter. Also returns what the file leaves open.
pub(super) fn read_and_keep(
    source: &mut (dyn Read + Send),
    options: &ReadOptions,
    order: Option<EventOrder>,
) -> Result<(HistoryFileInterpretations, ImportAmbiguities), HistoryReadError> {
    let unreadable = |error: io::Error| HistoryReadError {
        line: 1,
        column: None,
        operation: None,
        kind: error.into(),
    };
    let read = |source: &mut (dyn Read + Send)| read_and_interpret(source, options, order, true);
    let save = |bytes| SavedFile { bytes: Arc::new(bytes), options: options.clone(), order };
    let mut bytes = Vec::with_capacity(TRIAL_BYTES);
    source.take(SMALL_FILE_BYTES as u64).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() == SMALL_FILE_BYTES {
        let start = bytes[..TRIAL_BYTES].to_vec();
        let trial = read(&mut &start[..]).map(|(file, _)| file.interpretations.ledger.candidates);
        if !trial.as_ref().is_ok_and(|candidates| !candidates.is_empty()) {
            return read(&mut Cursor::new(bytes).chain(source)).map_err(|error| match trial {
                Err(early) if early.line == error.line => add_repairs(error, &save(start)),
                _ => error,
            });
        }
        source.read_to_end(&mut bytes).map_err(unreadable)?;
    }
    let saved = save(bytes);
    let (file, ambiguities) = read(&mut &saved.bytes[..]).map_err(|it| add_repairs(it, &saved))?;
    let mut file = with_likely_key(file, &saved);
    let ledger = &mut file.interpretations.ledger;
    ledger.source = (!ledger.candidates.is_empty()).then_some(saved);
    Ok((file, ambiguities))
}

/// If an ignored field is probably the key, makes that the main interpretation. A counterexample
/// then does not mix the operations of different keys.
fn with_likely_key(
    file: HistoryFileInterpretations,
    saved: &SavedFile,
) -> HistoryFileInterpretations {
    let (plain, mapping) = (&file.interpretations, &saved.options.fields);
    let mut keys =
        plain.ledger.candidates.iter().filter(|it| it.effect == CandidateEffect::LikelyKey);
    let keyed =
        keys.find_map(|it| Some((it, saved.read_with(mapping.with_items(&it.items)).ok()?)));
    let Some((key, mut keyed)) = keyed else { return file };
    let name = format_name_list(&key.fields);
    keyed.notes.push(format!("the field {name} may be the key of the operations"));
    let [used, ignored] = [key.items.clone(), key.ignoring_items()]
        .map(|items| leak_option_string(mapping.to_fields_option(items)));
    let set = &mut keyed.interpretations;
    std::iter::once(&mut set.main).chain(&mut set.others).for_each(|it| it.flags.push(used));
    for mut other in std::iter::once(file.interpretations.main).chain(file.interpretations.others) {
        other.flags.push(ignored);
        set.others.push(other);
    }
    keyed
}

impl RoleCandidate {
    /// Returns the `--fields` items that deny the role.
    pub(crate) fn ignoring_items(&self) -> Vec<String> {
        self.fields.iter().map(|name| format!("ignore={name}")).collect()
    }
}

/// Adds to a refusal the options with which the file can be read, unless it already names one.
fn add_repairs(error: HistoryReadError, saved: &SavedFile) -> HistoryReadError {
    let (message, mapping) = (error.kind.to_string(), &saved.options.fields);
    let is_about_syntax =
        matches!(error.kind, ReadErrorKind::Io(_) | ReadErrorKind::Json(_) | ReadErrorKind::Edn(_))
            || matches!(error.kind, ReadErrorKind::Binary(_) | ReadErrorKind::Foreign(_));
    if is_about_syntax || message.contains("type `") && !message.contains("=…") {
        return error;
    }
    let names = route::unrecognized_names(&saved.bytes, mapping);
    // As the named result, the value may be left out when it is empty.
    let value = ("value", &REPAIR_ROLES[..1]);
    let fields = names.iter().take(REPAIR_FIELDS_MAX).map(|name| (&**name, &REPAIR_ROLES[..]));
    let items = fields.chain([value]).filter_map(|(name, roles)| {
        let read_as = |role: &&str| {
            let item = format!("{role}={name}");
            let file = saved.read_with(mapping.with_items(std::slice::from_ref(&item))).ok()?;
            let history = &file.interpretations.main.history;
            Some(((count_reads_of_written_values(history), history.has_real_time()), item))
        };
        // Of equally good roles, the first one wins.
        roles.iter().rev().filter_map(read_as).max_by_key(|(fit, _)| *fit)
    });
    let items: Vec<((usize, bool), String)> = items.collect();
    let most = items.iter().map(|(fit, _)| *fit).max();
    let best = items.into_iter().filter(|(fit, _)| Some(*fit) == most).take(REPAIRS_MAX);
    let options: Vec<String> =
        best.map(|(_, item)| format!("`{}`", mapping.to_fields_option([item]))).collect();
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
