//! The general reader for histories from other recorders, whatever they call their fields, event
//! types and functions.
//!
//! ```text
//! roles, synonyms  field, type and function names with a single meaning
//! mapping          the user's names for the rest, `--fields time=t_ns,write=set`
//! source           JSON lines, EDN maps, tables and calls as name-value records
//! layout           the role of each field
//! harmless         the other fields that cannot change a verdict, judged by their `columns`
//! field_roles      proposals for the remaining fields
//! contradictions   how many results the updates cannot explain, as evidence for proposals
//! key_spellings    keys such as `7` and `7.0`
//! result_words     meanings that words such as `timeout` could have as results; see also `condition_doubts`
//! clock, dates     timestamps from numbers, strings and dates
//! durations        the rounding error of a time and a duration
//! lines            parallel parsing of JSON lines
//! commands         whole commands such as `SET x 1`, and the columns of a transfer
//! proposal         the likeliest `--fields` for the names that a file needs to be read
//! events           records become events, with `event_times` and `outcomes`
//! last_row         whether a row without a line break is whole
//! join, operations events become operations
//! question         errors that ask the user for a `--fields` option
//! ```
//!
//! A file in one of Squall's native formats goes to a dedicated, faster reader. A sample of the
//! file decides which reader is used.

mod access_sets;
mod calls;
mod cells;
mod clock;
mod columns;
mod commands;
mod condition_doubts;
mod content;
mod contradictions;
mod dates;
mod durations;
mod event_times;
mod events;
mod feed;
mod field_roles;
mod functions;
mod harmless;
mod join;
mod key_spellings;
mod last_row;
mod layout;
mod lines;
mod logfmt;
mod mapping;
mod name_words;
mod operations;
mod outcomes;
mod proposal;
mod question;
mod record;
mod result_words;
mod roles;
mod source;
mod step_objects;
mod synonyms;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::hash::BuildHasher as _;
use std::io::Cursor;

use rustc_hash::{FxBuildHasher, FxHashMap};
use squall_history::History;
use squall_history::chunks::ChunkOptions;
use squall_history::error::HistoryReadError;
use squall_history::line::EVENT_FIELDS;
use squall_history::pairing::NON_CLIENT_PROCESSES;

pub(super) use self::cells::cell_to_json;
use self::clock::RawTimestamp;
pub(super) use self::columns::{
    FieldColumn, collect_update_results, count_distinct_results, count_reads_of_written_values,
};
pub(super) use self::condition_doubts::{doubt_conditional_successes, doubt_unknown_conditions};
use self::events::EventCollector;
pub(crate) use self::field_roles::RoleProposal;
pub(super) use self::field_roles::propose_roles;
use self::functions::FunctionMap;
pub(super) use self::harmless::has_harmless_name;
pub(super) use self::key_spellings::has_quoted_and_bare_keys;
pub(super) use self::last_row::find_function_in_text;
use self::layout::FieldLayout;
pub use self::mapping::FieldMapping;
pub(super) use self::proposal::MappingProposal;
pub use self::proposal::guess_function;
use self::record::RawRecord;
pub(super) use self::record::unquote;
pub(crate) use self::result_words::{WordDoubt, says_no_effect};
pub(super) use self::result_words::{find_word_doubts, looks_like_absence, looks_like_failure};
use self::roles::FieldRole;
pub(super) use self::roles::is_request_wrapper;
pub(super) use self::source::RecordSyntax;
use self::synonyms::EventPhase;
pub(super) use self::synonyms::parse_flag;
pub(super) use self::table::{has_table_header, is_rule};
use super::normalize::is_batch_read;
use super::rename::FieldRenames;
use super::text::{ByteSource, ImportAmbiguities, ReadDiagnostics};

/// Returns whether Squall has a function of exactly this name.
pub fn is_known_function(name: &str) -> bool {
    synonyms::FUNCTIONS.contains(&name)
}

/// Returns whether `name` is a function that does not modify data, such as `read` or `contains`.
pub(super) fn is_read_only_function(name: &str) -> bool {
    matches!(name, "read" | "get" | "contains" | "poll") || is_batch_read(name)
}

/// Translates the operation names in a file to Squall's function names. Returns `None` if a name is
/// ambiguous.
pub(super) fn translate_function_names(
    names: &[&str],
    mapping: &FieldMapping,
) -> Option<Vec<String>> {
    // The results are unknown here, so `send` keeps its usual meaning in a log.
    let returns_lists = |_: &str| names.contains(&"send");
    let functions =
        FunctionMap::resolve(names.iter().map(|&name| name.to_owned()), mapping, returns_lists)
            .ok()?;
    Some(names.iter().map(|name| functions.get(name).unwrap_or(name).to_owned()).collect())
}

/// Returns Squall's function for a word of a line that could not be read.
pub(super) fn function_for_word(word: &str, mapping: &FieldMapping) -> Option<&'static str> {
    match (mapping.canonical_function(word), synonyms::FunctionMeaning::from_name(word)) {
        (Some(function), _) | (None, synonyms::FunctionMeaning::Known(function)) => Some(function),
        _ => None,
    }
}

/// Converts JSON text to a name: a string loses its quotes and any leading colon.
pub(super) fn json_to_name(json: &str) -> String {
    unquote(json)
}

/// A sample of a whole file has this many of its first records.
const LEADING_RECORDS: usize = 2_000;

/// Such a sample also has this many records for each field name and start of a value.
const RECORDS_PER_VALUE_KIND: usize = 16;

/// The most kinds of values that are told apart, which bounds the size of a sample.
const VALUE_KINDS_MAX: usize = 16_000;

/// Returns whether a reader left a field uninterpreted that its sample lacked, and that could have
/// had a role there.
pub(super) fn has_late_role(history: &History, file: &ImportAmbiguities, has_types: bool) -> bool {
    use FieldRole::{Error, Expected, Node};
    // Where lines have an event type, these fields are interpreted alike by all readers.
    let is_settled = |name| {
        has_types && matches!(FieldRole::from_field_name(name), Some(Error | Expected | Node))
    };
    let known = || file.sampled_fields.iter().chain(file.roles.iter().map(|it| &it.1));
    let mut late = history.extra_field_names().filter(|name| known().all(|it| it != name));
    late.any(|name| content::name_suggests_role(name) && !is_settled(name))
}

/// Some records of a file, usually the first ones, from which its layout is inferred.
#[derive(Debug, Clone)]
pub(super) struct RecordSample {
    syntax: RecordSyntax,
    records: Vec<RawRecord>,
}

impl RecordSample {
    /// Parses the records in `prefix`, the first bytes of a file. The last record may be cut off.
    pub(super) fn from_file_prefix(
        syntax: RecordSyntax,
        prefix: &[u8],
        mapping: &FieldMapping,
    ) -> RecordSample {
        let mut records = Vec::new();
        let mut collect = |record: &RawRecord| {
            records.push(record.clone());
            Ok(())
        };
        // Errors are ignored here; they are reported when the whole file is read.
        let whole_lines = match syntax {
            RecordSyntax::Calls { .. } => memchr::memrchr(b'\n', prefix).unwrap_or(prefix.len()),
            _ => prefix.len(),
        };
        let source = Box::new(Cursor::new(prefix[..whole_lines].to_vec()));
        drop(syntax.for_each_record(source, &ReadDiagnostics::default(), &mut collect));
        RecordSample { syntax, records }.for_mapping(mapping)
    }

    /// Samples all of a file: its first records, and later ones with a rare field or kind of value.
    pub(super) fn from_whole_file(syntax: RecordSyntax, source: ByteSource<'_>) -> RecordSample {
        let (mut records, mut counts) = (Vec::new(), FxHashMap::<_, usize>::default());
        drop(syntax.for_each_record(source, &ReadDiagnostics::default(), &mut |record| {
            let mut is_wanted = records.len() < LEADING_RECORDS;
            for (name, value) in &record.fields {
                let kind = FxBuildHasher.hash_one((name, value.get(..2).unwrap_or(value)));
                if counts.len() < VALUE_KINDS_MAX || counts.contains_key(&kind) {
                    let count = counts.entry(kind).or_default();
                    *count += 1;
                    is_wanted |= *count <= RECORDS_PER_VALUE_KIND;
                }
            }
            records.extend(is_wanted.then(|| record.clone()));
            Ok(())
        }));
        RecordSample { syntax, records }
    }

    /// Keeps the records of clients, and flattens the objects that `mapping` refers to.
    pub(super) fn for_mapping(mut self, mapping: &FieldMapping) -> RecordSample {
        // A status or a time that may be cut must not decide anything.
        if let [.., before, last] = &mut self.records[..]
            && let Some((name, _)) = &last.open_field
            && before.get(name).is_some()
            && FieldRole::from_field_name(name)
                .is_some_and(|it| !it.is_optional() || it == FieldRole::Outcome)
        {
            last.fields.retain(|it| it.0 != *name);
        }
        self.records.retain_mut(|record| {
            *record = record.flatten_for_mapping(mapping).into_owned();
            !is_non_client_record(record) && !feed::is_change_feed_record(record, mapping)
        });
        self
    }

    /// Returns the names of the fields that have a value other than null.
    pub(super) fn names_with_values(&self) -> Vec<String> {
        layout::field_names(&self.records, |value| value != "null")
    }

    /// Returns whether a fast, format-specific reader can parse the file. It must understand every
    /// field name, function name and timestamp in the sample.
    pub(super) fn can_use_fast_reader(&self, mapping: &FieldMapping) -> bool {
        let has = |name: &str| self.records.iter().any(|record| record.get(name).is_some());
        if self.is_empty_or_from_etcd() {
            return true;
        }
        let lists_keys =
            |record: &RawRecord| record.get("key").is_some_and(|key| key.starts_with('['));
        if self.syntax == RecordSyntax::Json
            && self.records.iter().any(|it| it.needs_general_reader || lists_keys(it))
        {
            return false;
        }
        match self.syntax {
            RecordSyntax::Table(_) | RecordSyntax::Logfmt(_) | RecordSyntax::Calls { .. } => false,
            RecordSyntax::Json if has("inv") => {
                self.records.iter().all(is_standard_operation_line)
                    && self.has_squall_function_names(mapping)
            }
            _ => self.has_squall_event_format(mapping) && self.has_squall_function_names(mapping),
        }
    }

    /// Returns whether the sample is empty or comes from etcd's tests. Such a file needs a
    /// format-specific reader, because its layout cannot be inferred.
    pub(super) fn is_empty_or_from_etcd(&self) -> bool {
        self.records.is_empty() || self.records.iter().any(|it| it.get("Input.Type").is_some())
    }

    /// Returns whether the fields can be renamed as in `renames`: each old name occurs in the
    /// sample, and no new name collides with another field.
    pub(super) fn can_apply_renames(&self, renames: &FieldRenames) -> bool {
        let has = |name: &str| self.records.iter().any(|record| record.get(name).is_some());
        let is_renamed = |name: &str| renames.names.iter().any(|(old, _)| old == name);
        // The fast readers accept only strings and integers as keys, nodes and processes.
        let is_name = |old: &str| {
            let mut values = self.records.iter().filter_map(|record| record.get(old));
            values.all(|it| it.starts_with('"') || it == "null" || it.parse::<u64>().is_ok())
        };
        renames.names.iter().all(|(old, new)| {
            has(old)
                && (!has(new) || is_renamed(new))
                && (!matches!(*new, "key" | "node" | "process") || is_name(old))
        })
    }

    /// Returns the names of the fields to which neither their name nor `mapping` gives a role.
    fn unrecognized_names(&self, mapping: &FieldMapping) -> Vec<String> {
        FieldLayout::from_names(&self.records, mapping).unmapped_fields(mapping)
    }

    /// Proposes meanings for the names that neither Squall nor `mapping` knows.
    pub(super) fn propose_mapping(&self, mapping: &FieldMapping) -> MappingProposal {
        let mut layout = FieldLayout::from_names(&self.records, mapping);
        layout.examine_rows(&self.records, mapping);
        MappingProposal::from_sample(&layout, &self.records, mapping)
    }

    /// Makes a 0 in transactions as text an ordinary value, instead of the initial one.
    pub(super) fn keep_zeros(&mut self) {
        if let RecordSyntax::Calls { keeps_zeros } = &mut self.syntax {
            *keeps_zeros = true;
        }
    }

    fn has_squall_event_format(&self, mapping: &FieldMapping) -> bool {
        let is_known = |record: &RawRecord| {
            record.get("value").is_none_or(|value| !value.starts_with("[["))
                && record.fields.iter().all(|(name, _)| EVENT_FIELDS.contains(&name.as_str()))
        };
        // If standard fields are merely missing, the fast reader reports that.
        if self.records.iter().all(|record| is_known(record) && record.get("f").is_none()) {
            return true;
        }
        let begins = |record: &RawRecord| {
            record.get("type").map(unquote).is_some_and(|kind| kind == "invoke")
        };
        // In EDN without processes, completions are matched to invocations by function.
        let may_be_nameless =
            self.syntax == RecordSyntax::Edn && self.unrecognized_names(mapping).is_empty();
        let is_native = |record: &RawRecord| {
            has_squall_time_and_type(record) && (may_be_nameless || record.get("process").is_some())
        };
        // Only the general reader can combine the two values of a `cas` from separate fields.
        let has_pairs = |layout: &FieldLayout| {
            let mut conditional =
                self.records.iter().filter(|it| layout.get(it, FieldRole::Expected).is_some());
            conditional.all(|record| record.get("f").map(unquote).as_deref() != Some("cas"))
        };
        FieldLayout::infer(&self.records, mapping)
            .is_ok_and(|layout| layout.uses_squall_field_names() && has_pairs(&layout))
            && self.records.iter().all(is_native)
            && self.records.iter().any(begins)
            && !self.reuses_process_after_info()
    }

    /// Returns whether a process invokes another operation after one that ended in `info`. Squall's
    /// own format forbids this.
    fn reuses_process_after_info(&self) -> bool {
        let mut open = BTreeSet::new();
        let mut retired = BTreeSet::new();
        self.records.iter().any(|record| {
            let Some(process) = record.get("process").filter(|process| !process.starts_with('"'))
            else {
                return false;
            };
            match record.get("type").map(unquote).as_deref() {
                Some("invoke") => {
                    open.insert(process);
                    return retired.contains(process);
                }
                Some("info") if open.remove(process) => drop(retired.insert(process)),
                _ => drop(open.remove(process)),
            }
            false
        })
    }

    fn has_squall_function_names(&self, mapping: &FieldMapping) -> bool {
        let names: BTreeSet<String> =
            self.records.iter().filter_map(|record| record.get("f")).map(unquote).collect();
        let names = names.into_iter().filter(|name| !mapping.ignores(name));
        let functions = FunctionMap::resolve(names, mapping, |_| false);
        // The fast EDN reader would treat the file as Porcupine's format, which has no absent keys.
        let has_deletes =
            |it: &FunctionMap| self.syntax == RecordSyntax::Edn && it.get("delete").is_some();
        functions.is_ok_and(|functions| !functions.has_renames() && !has_deletes(&functions))
    }
}

fn is_non_client_record(record: &RawRecord) -> bool {
    record
        .get("process")
        .map(unquote)
        .is_some_and(|name| NON_CLIENT_PROCESSES.contains(&name.as_str()))
}

/// Returns whether a record's `time` and `type` fields use the syntax of Squall's own history
/// format. Its other fields are not examined.
fn has_squall_time_and_type(record: &RawRecord) -> bool {
    // A string that is not a timestamp goes to the general reader, whose error names the field.
    let is_time = |value: &str| {
        matches!(value, "null" | "-1")
            || value.parse::<u64>().is_ok()
            || RawTimestamp::parse(value).is_none() && !value.starts_with('"')
    };
    let is_type =
        |value: &str| matches!(unquote(value).as_str(), "invoke" | "ok" | "fail" | "info");
    record.get("time").is_none_or(is_time) && record.get("type").is_none_or(is_type)
}

fn is_standard_operation_line(record: &RawRecord) -> bool {
    let is_time = |value: &str| {
        matches!(value, "null" | "-1")
            || value.parse::<u64>().is_ok()
            || RawTimestamp::parse(value).is_none()
    };
    let names = ["proc", "f", "key", "arg", "res", "inv", "ret"];
    let has = |name: &str| record.get(name).is_some();
    record.fields.iter().all(|(name, _)| {
        names.contains(&name.as_str()) || FieldRole::from_field_name(name).is_none()
    }) && ["proc", "f", "inv"].into_iter().all(has)
        && ["inv", "ret"].into_iter().all(|name| record.get(name).is_none_or(is_time))
}

/// Maps the function names in these records to Squall's functions.
fn resolve_functions(
    records: &[RawRecord],
    layout: &FieldLayout,
    mapping: &FieldMapping,
) -> Result<FunctionMap, question::FieldMappingAmbiguity> {
    let name = |record: &RawRecord| {
        layout.get(record, FieldRole::F).filter(|name| *name != "null").map(unquote)
    };
    let operations = records.iter().filter(|record| !layout.is_row_of_totals(record));
    let names = operations.filter_map(name).filter(|name| !mapping.ignores(name));
    let names: BTreeSet<String> = names.collect();
    let returns_lists = |function: &str| {
        let calls = records.iter().filter(|record| name(record).as_deref() == Some(function));
        let mut seen = calls.filter_map(|record| {
            layout.get(record, FieldRole::Result).or_else(|| layout.get(record, FieldRole::Value))
        });
        seen.any(|value| value.starts_with('['))
    };
    FunctionMap::resolve(names.into_iter(), mapping, returns_lists)
}

fn only_completions_lack_keys(
    records: &[RawRecord],
    layout: &FieldLayout,
    mapping: &FieldMapping,
) -> bool {
    let is_invocation = |record: &RawRecord| {
        let word = layout.get(record, FieldRole::Type).map(unquote).unwrap_or_default();
        mapping.event_phase_of(&word).or(EventPhase::from_synonym(&word))
            == Some(EventPhase::Invoked)
    };
    let lacks_key = |record: &&RawRecord| {
        record.open_field.is_none()
            && layout.get(record, FieldRole::Key).is_none_or(|it| it == "null")
    };
    let mut keyless = records.iter().filter(lacks_key).peekable();
    !layout.is_one_line_per_operation && keyless.peek().is_some() && !keyless.any(is_invocation)
}

/// Reads a whole history file. The meaning of each field is inferred from `sample`, the file's
/// first records.
///
/// # Errors
/// Fails if a line is malformed or the file is ambiguous. The error names the line, or the
/// `--fields` option that resolves the ambiguity.
pub(super) fn read(
    source: ByteSource<'_>,
    sample: &RecordSample,
    mapping: &FieldMapping,
    diagnostics: &ReadDiagnostics,
    chunking: ChunkOptions,
) -> Result<History, HistoryReadError> {
    let layout = FieldLayout::infer(&sample.records, mapping)
        .map_err(|question| question.into_error(None, mapping))?;
    let functions = resolve_functions(&sample.records, &layout, mapping)
        .map_err(|question| question.into_error(None, mapping))?;
    if !layout.assumed_items.is_empty() {
        let option = question::format_fields_option(&layout.assumed_items);
        diagnostics.add_note(format!("inferred from the field names: `{option}`"));
    }
    if matches!(sample.syntax, RecordSyntax::Calls { .. }) {
        diagnostics.add_note("read as transactions in the form `r(key,value,session,transaction)`");
        diagnostics.update_ambiguities(|it| it.has_sequential_clients = true);
    }
    let is_table = matches!(sample.syntax, RecordSyntax::Table(_) | RecordSyntax::Logfmt(_));
    let mut syntax = sample.syntax.clone();
    if let RecordSyntax::Table(table) = &mut syntax
        && mapping.reads_commented_rows
    {
        table.allows_leading_hash = true;
    }
    // Elsewhere, `NULL` may mean that a row has no key.
    if let RecordSyntax::Table(table) = &mut syntax
        && !only_completions_lack_keys(&sample.records, &layout, mapping)
        && functions.are_all_on_one_key()
    {
        // A column in which every sampled key is `NA` has no role yet.
        let is_key = |name: &str| {
            layout.role_of(name).or(FieldRole::from_field_name(name)) == Some(FieldRole::Key)
        };
        table.keep_text_of(is_key);
    }
    let mut collector =
        EventCollector::new(layout.clone(), functions, mapping, diagnostics, is_table);
    let lines = match &syntax {
        RecordSyntax::Json => lines::read(source, &mut collector, diagnostics, chunking)?,
        RecordSyntax::Edn => {
            // Extra fields are indexed by line, so maps on the same line each get their own number.
            let mut line = 0;
            RecordSyntax::Edn.for_each_record(source, diagnostics, &mut |record| {
                line = record.line.max(line + 1);
                collector.add_record(record, line)
            })?
        }
        other => {
            other.for_each_record(source, diagnostics, &mut |record| match &record.open_field {
                Some(field) => collector.add_last_row(record, field, sample),
                None => collector.add_record(record, record.line),
            })?
        }
    };
    let mapped = collector.layout.require_mapped_fields(mapping, |_| true);
    mapped.map_err(|question| question.into_error(None, mapping))?;
    collector.extra_fields.status_names =
        collector.layout.names(FieldRole::Outcome).map(str::to_owned).collect();
    diagnostics.update_ambiguities(|ambiguities| {
        ambiguities.roles = collector.layout.roles_by_option_name();
        ambiguities.has_implicit_outcomes = !collector.layout.has_role(FieldRole::Outcome)
            && collector.events.iter().any(|event| event.phase == EventPhase::Returned);
        ambiguities.has_translated_functions = true;
        ambiguities.has_key_spellings = collector.key_spellings.are_mixed;
        ambiguities.matched_words = std::mem::take(&mut collector.matched_words);
        ambiguities.lacks_processes = !layout.has_role(FieldRole::Process);
    });
    join::build_history(collector, &layout, lines, diagnostics)
}
