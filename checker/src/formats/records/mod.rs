//! The general reader for histories from other recorders, whatever they call their fields, event
//! types and functions.
//!
//! ```text
//! roles, synonyms  field, type and function names with a single meaning
//! mapping          the user's names for the rest, `--fields time=t_ns,write=set`
//! source           JSON lines, EDN maps, tables and calls as name-value records
//! layout           the role of each field
//! failure_hints    unknown fields that may report a failure
//! clock            timestamps from numbers, strings and dates
//! lines            parallel parsing of JSON lines
//! proposal         guesses for unknown names, suggested in error messages
//! events, join     records become events, and events become operations
//! question         errors that ask the user for a `--fields` option
//! ```
//!
//! A file in one of Squall's native formats goes to a dedicated, faster reader. The start of the
//! file decides which reader is used.

mod calls;
mod clock;
mod content;
mod events;
mod failure_hints;
mod feed;
mod functions;
mod join;
mod layout;
mod lines;
mod logfmt;
mod mapping;
mod possible_key;
mod proposal;
mod question;
mod record;
mod roles;
mod source;
mod synonyms;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::Cursor;

use self::clock::RawTimestamp;
use self::events::EventCollector;
use self::functions::FunctionMap;
use self::layout::FieldLayout;
pub use self::mapping::FieldMapping;
use self::possible_key::find_possible_key;
use self::record::{RawRecord, unquote};
use self::roles::FieldRole;
pub(super) use self::source::RecordSyntax;
use super::interpret::PossibleKeyField;
use super::normalize::is_batch_read;
use super::rename::FieldRenames;
use super::text::{ByteSource, ReadDiagnostics};
use crate::history::History;
use crate::history::chunks::ChunkOptions;
use crate::history::error::HistoryReadError;
use crate::history::line::EVENT_FIELDS;
use crate::history::pairing::NON_CLIENT_PROCESSES;

/// Returns whether Squall has a function of exactly this name.
pub(crate) fn is_known_function(name: &str) -> bool {
    synonyms::FUNCTIONS.contains(&name)
}

/// Returns whether a function only observes its object.
pub(super) fn is_read_only(name: &str) -> bool {
    matches!(name, "read" | "get" | "contains" | "poll") || is_batch_read(name)
}

/// Maps the function names that a fast reader found to Squall's names; `None` if one is ambiguous.
pub(super) fn translate_functions(names: &[&str], mapping: &FieldMapping) -> Option<Vec<String>> {
    let functions =
        FunctionMap::resolve(names.iter().map(|&name| name.to_owned()), mapping, |_| false).ok()?;
    Some(names.iter().map(|name| functions.get(name).unwrap_or(name).to_owned()).collect())
}

/// Converts JSON text to a name: a string loses its quotes and any leading colon.
pub(super) fn json_to_name(json: &str) -> String {
    unquote(json)
}

/// The first records of a file, from which its layout is inferred.
pub(super) struct RecordSample {
    syntax: RecordSyntax,
    records: Vec<RawRecord>,
}

impl RecordSample {
    /// Parses the records in `head`, which may end in the middle of a record.
    pub(super) fn from_head(
        syntax: RecordSyntax,
        head: &[u8],
        mapping: &FieldMapping,
    ) -> RecordSample {
        let mut records = Vec::new();
        let mut collect = |record: RawRecord| {
            records.push(record.flatten_mapped_objects(mapping).into_owned());
            Ok(())
        };
        // Errors are ignored here; they are reported when the whole file is read.
        let source = Box::new(Cursor::new(head.to_vec()));
        drop(syntax.for_each_record(source, &ReadDiagnostics::default(), &mut collect));
        records.retain(|record| !is_non_client_record(record) && !feed::is_feed(record, mapping));
        RecordSample { syntax, records }
    }

    /// Returns whether a fast reader understands every name and timestamp in the sample.
    pub(super) fn suits_fast_reader(&self, mapping: &FieldMapping) -> bool {
        let has = |name: &str| self.records.iter().any(|record| record.get(name).is_some());
        if self.needs_fast_reader() {
            return true;
        }
        let lists_keys =
            |record: &RawRecord| record.get("key").is_some_and(|key| key.starts_with('['));
        if self.syntax == RecordSyntax::Json && self.records.iter().any(lists_keys) {
            return false;
        }
        match self.syntax {
            RecordSyntax::Table(_) | RecordSyntax::Logfmt | RecordSyntax::Calls => false,
            RecordSyntax::Json | RecordSyntax::Edn if self.has_possible_key(mapping) => false,
            RecordSyntax::Json if has("inv") => {
                self.records.iter().all(is_native_row) && self.has_native_functions(mapping)
            }
            _ => self.has_native_events(mapping) && self.has_native_functions(mapping),
        }
    }

    /// Returns whether the general reader cannot handle the file: it has no records, or comes from
    /// etcd's tests.
    pub(super) fn needs_fast_reader(&self) -> bool {
        self.records.is_empty() || self.records.iter().any(|it| it.get("Input.Type").is_some())
    }

    /// Returns whether every old name occurs and no new name collides with another field.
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

    fn has_possible_key(&self, mapping: &FieldMapping) -> bool {
        !self.has_tuples()
            && FieldLayout::infer(&self.records, mapping)
                .is_ok_and(|layout| find_possible_key(&layout, mapping, &self.records).is_some())
    }

    /// Returns whether values may be `[key value]` tuples, as in Jepsen's independent-key
    /// histories.
    fn has_tuples(&self) -> bool {
        let is_pair = |record: &RawRecord| {
            record.get("f").map(unquote).is_some_and(|f| f != "cas")
                && record.get("value").is_some_and(|value| value.starts_with('['))
        };
        self.syntax == RecordSyntax::Edn && self.records.iter().any(is_pair)
    }

    fn has_native_events(&self, mapping: &FieldMapping) -> bool {
        let is_known = |record: &RawRecord| {
            record.get("value").is_none_or(|value| !value.starts_with("[["))
                && record.fields.iter().all(|(name, _)| EVENT_FIELDS.contains(&name.as_str()))
        };
        // If standard fields are merely missing, the fast reader reports that.
        if self.records.iter().all(|record| is_known(record) && record.get("f").is_none()) {
            return true;
        }
        let begins = |record: &RawRecord| {
            record.get("type").map(unquote).is_some_and(|kind| kind == "invoke" || kind == "info")
        };
        // In EDN without processes, completions are matched to invocations by function.
        let may_be_nameless = self.syntax == RecordSyntax::Edn;
        let is_native = |record: &RawRecord| {
            is_native_event(record) && (may_be_nameless || record.get("process").is_some())
        };
        // Only the general reader can combine the two values of a `cas` from separate fields.
        let has_pairs = |layout: &FieldLayout| {
            let mut conditional =
                self.records.iter().filter(|it| layout.get(it, FieldRole::Expected).is_some());
            conditional.all(|record| record.get("f").map(unquote).as_deref() != Some("cas"))
        };
        FieldLayout::infer(&self.records, mapping)
            .is_ok_and(|layout| layout.is_native() && has_pairs(&layout))
            && self.records.iter().all(is_native)
            && self.records.iter().any(begins)
            && !self.has_reused_processes()
    }

    /// Returns whether a process number is used again after an indeterminate operation, which
    /// Squall's own format forbids.
    fn has_reused_processes(&self) -> bool {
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

    fn has_native_functions(&self, mapping: &FieldMapping) -> bool {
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

/// Returns whether a record spells its time and type as Squall's event format does, valid or not.
fn is_native_event(record: &RawRecord) -> bool {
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

fn is_native_row(record: &RawRecord) -> bool {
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
) -> Result<FunctionMap, question::MappingQuestion> {
    let name = |record: &RawRecord| {
        layout.get(record, FieldRole::F).filter(|name| *name != "null").map(unquote)
    };
    let names = records.iter().filter_map(name).filter(|name| !mapping.ignores(name));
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

/// Reads a whole file, with the layout inferred from `sample`.
///
/// # Errors
/// Reports the malformed line, or the `--fields` option that would resolve an ambiguity.
pub(super) fn read(
    source: ByteSource<'_>,
    sample: &RecordSample,
    mapping: &FieldMapping,
    diagnostics: &ReadDiagnostics,
    chunking: ChunkOptions,
) -> Result<History, HistoryReadError> {
    let mut layout = FieldLayout::infer(&sample.records, mapping)
        .map_err(|question| question.into_error(None, mapping))?;
    if !sample.has_tuples()
        && !mapping.is_verbatim()
        && let Some(name) = find_possible_key(&layout, mapping, &sample.records)
    {
        let others = layout.names(FieldRole::Key).map(str::to_owned).collect();
        layout.add_key_field(&name);
        diagnostics.update_ambiguities(|ambiguities| {
            ambiguities.possible_key = Some(PossibleKeyField { name, key_fields: others })
        });
    }
    let functions = resolve_functions(&sample.records, &layout, mapping)
        .map_err(|question| question.into_error(None, mapping))?;
    if sample.syntax == RecordSyntax::Calls {
        diagnostics.add_note("read as transactions in the form `r(key,value,session,transaction)`");
    }
    let is_table = matches!(sample.syntax, RecordSyntax::Table(_) | RecordSyntax::Logfmt);
    let doubts = failure_hints::find_failure_hints(&layout, mapping, &sample.records);
    let mut collector =
        EventCollector::new(layout.clone(), functions, mapping, diagnostics, is_table, doubts);
    let lines = match &sample.syntax {
        RecordSyntax::Json => lines::read(source, &mut collector, diagnostics, chunking)?,
        RecordSyntax::Edn => {
            // Extra fields are indexed by line, so maps on the same line each get their own number.
            let mut line = 0;
            RecordSyntax::Edn.for_each_record(source, diagnostics, &mut |record| {
                line = record.line.max(line + 1);
                collector.add_record(&record, line)
            })?
        }
        other => other.for_each_record(source, diagnostics, &mut |record| {
            collector.add_record(&record, record.line)
        })?,
    };
    collector.extra_fields.status_names =
        collector.layout.names(FieldRole::Outcome).map(str::to_owned).collect();
    let doubted = std::mem::take(&mut collector.possible_failures);
    diagnostics.update_ambiguities(|ambiguities| {
        ambiguities.possible_failures = doubted;
        ambiguities.has_translated_functions = true;
        ambiguities.lacks_processes = !layout.has(FieldRole::Process);
    });
    join::build_history(collector, &layout, lines, diagnostics)
}
