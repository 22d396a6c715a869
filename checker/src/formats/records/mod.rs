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
mod doubts;
mod feed;
mod functions;
mod given;
mod join;
mod layout;
mod lines;
mod logfmt;
mod possible_key;
mod proposal;
mod question;
mod record;
mod roles;
mod source;
mod steps;
mod table;
#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeSet;
use std::io::Cursor;

use self::clock::Stamp;
use self::functions::Functions;
pub use self::given::FieldNames;
use self::layout::Layout;
use self::possible_key::possible_key;
use self::record::{Record, words};
use self::roles::Role;
pub(super) use self::source::Writing;
use self::steps::Steps;
use super::interpret::PossibleKey;
use super::normalize::is_batch_read;
use super::rename::Renames;
use super::text::{Findings, Source};
use crate::history::History;
use crate::history::chunks::Chunking;
use crate::history::error::ReadError;
use crate::history::line::EVENT_FIELDS;
use crate::history::pairing::ACTORS;

/// Returns whether Squall has a function of exactly this name.
pub(crate) fn is_function(name: &str) -> bool {
    words::FUNCTIONS.contains(&name)
}

/// Returns whether a function only observes its object.
pub(super) fn is_observer(name: &str) -> bool {
    matches!(name, "read" | "get" | "contains" | "poll") || is_batch_read(name)
}

/// Maps the function names that a fast reader found to Squall's names; `None` if one is ambiguous.
pub(super) fn translate_functions(names: &[&str], given: &FieldNames) -> Option<Vec<String>> {
    let functions =
        Functions::of(names.iter().map(|&name| name.to_owned()), given, |_| false).ok()?;
    Some(names.iter().map(|name| functions.get(name).unwrap_or(name).to_owned()).collect())
}

/// Converts JSON text to a name: a string loses its quotes and any leading colon.
pub(super) fn name_of(json: &str) -> String {
    words(json)
}

/// The first records of a file, from which its layout is inferred.
pub(super) struct Sample {
    writing: Writing,
    records: Vec<Record>,
}

impl Sample {
    /// Parses the records in `head`, which may end in the middle of a record.
    pub(super) fn of(writing: Writing, head: &[u8], given: &FieldNames) -> Sample {
        let mut records = Vec::new();
        let mut take = |record: Record| {
            records.push(record.with_nested(given).into_owned());
            Ok(())
        };
        // Errors are ignored here; they are reported when the whole file is read.
        let source = Box::new(Cursor::new(head.to_vec()));
        drop(writing.each(source, &Findings::default(), &mut take));
        records.retain(|record| !is_of_actor(record) && !feed::is_feed(record, given));
        Sample { writing, records }
    }

    /// Returns whether a fast reader understands every name and timestamp in the sample.
    pub(super) fn is_own(&self, given: &FieldNames) -> bool {
        let has = |name: &str| self.records.iter().any(|record| record.get(name).is_some());
        if self.needs_own_reader() {
            return true;
        }
        let lists_keys =
            |record: &Record| record.get("key").is_some_and(|key| key.starts_with('['));
        if self.writing == Writing::Json && self.records.iter().any(lists_keys) {
            return false;
        }
        match self.writing {
            Writing::Table(_) | Writing::Logfmt | Writing::Calls => false,
            Writing::Json | Writing::Edn if self.has_possible_key(given) => false,
            Writing::Json if has("inv") => {
                self.records.iter().all(is_own_row) && self.has_own_functions(given)
            }
            _ => self.has_own_events(given) && self.has_own_functions(given),
        }
    }

    /// Returns whether the general reader cannot handle the file: it has no records, or comes from
    /// etcd's tests.
    pub(super) fn needs_own_reader(&self) -> bool {
        self.records.is_empty() || self.records.iter().any(|it| it.get("Input.Type").is_some())
    }

    /// Returns whether every old name occurs and no new name collides with another field.
    pub(super) fn can_take(&self, renames: &Renames) -> bool {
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

    fn has_possible_key(&self, given: &FieldNames) -> bool {
        !self.has_tuples()
            && Layout::of(&self.records, given)
                .is_ok_and(|layout| possible_key(&layout, given, &self.records).is_some())
    }

    /// Returns whether values may be `[key value]` tuples, as in Jepsen's independent-key
    /// histories.
    fn has_tuples(&self) -> bool {
        let is_pair = |record: &Record| {
            record.get("f").map(words).is_some_and(|f| f != "cas")
                && record.get("value").is_some_and(|value| value.starts_with('['))
        };
        self.writing == Writing::Edn && self.records.iter().any(is_pair)
    }

    fn has_own_events(&self, given: &FieldNames) -> bool {
        let is_known = |record: &Record| {
            record.get("value").is_none_or(|value| !value.starts_with("[["))
                && record.fields.iter().all(|(name, _)| EVENT_FIELDS.contains(&name.as_str()))
        };
        // If standard fields are merely missing, the fast reader reports that.
        if self.records.iter().all(|record| is_known(record) && record.get("f").is_none()) {
            return true;
        }
        let begins = |record: &Record| {
            record.get("type").map(words).is_some_and(|kind| kind == "invoke" || kind == "info")
        };
        // In EDN without processes, completions are matched to invocations by function.
        let may_be_nameless = self.writing == Writing::Edn;
        let is_own = |record: &Record| {
            is_own_event(record) && (may_be_nameless || record.get("process").is_some())
        };
        // Only the general reader can combine the two values of a `cas` from separate fields.
        let has_pairs = |layout: &Layout| {
            let mut conditional =
                self.records.iter().filter(|it| layout.get(it, Role::Expected).is_some());
            conditional.all(|record| record.get("f").map(words).as_deref() != Some("cas"))
        };
        Layout::of(&self.records, given).is_ok_and(|layout| layout.is_own() && has_pairs(&layout))
            && self.records.iter().all(is_own)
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
            match record.get("type").map(words).as_deref() {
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

    fn has_own_functions(&self, given: &FieldNames) -> bool {
        let names: BTreeSet<String> =
            self.records.iter().filter_map(|record| record.get("f")).map(words).collect();
        let names = names.into_iter().filter(|name| !given.ignores(name));
        let functions = Functions::of(names, given, |_| false);
        // The fast EDN reader would treat the file as Porcupine's format, which has no absent keys.
        let has_deletes =
            |it: &Functions| self.writing == Writing::Edn && it.get("delete").is_some();
        functions.is_ok_and(|functions| !functions.rename() && !has_deletes(&functions))
    }
}

fn is_of_actor(record: &Record) -> bool {
    record.get("process").map(words).is_some_and(|name| ACTORS.contains(&name.as_str()))
}

/// Returns whether a record spells its time and type as Squall's event format does, valid or not.
fn is_own_event(record: &Record) -> bool {
    // A string that is no timestamp goes to the general reader, whose error names the field.
    let is_time = |value: &str| {
        matches!(value, "null" | "-1")
            || value.parse::<u64>().is_ok()
            || Stamp::of(value).is_none() && !value.starts_with('"')
    };
    let is_type = |value: &str| matches!(words(value).as_str(), "invoke" | "ok" | "fail" | "info");
    record.get("time").is_none_or(is_time) && record.get("type").is_none_or(is_type)
}

fn is_own_row(record: &Record) -> bool {
    let is_time = |value: &str| {
        matches!(value, "null" | "-1") || value.parse::<u64>().is_ok() || Stamp::of(value).is_none()
    };
    let names = ["proc", "f", "key", "arg", "res", "inv", "ret"];
    let has = |name: &str| record.get(name).is_some();
    record
        .fields
        .iter()
        .all(|(name, _)| names.contains(&name.as_str()) || Role::of_field(name).is_none())
        && ["proc", "f", "inv"].into_iter().all(has)
        && ["inv", "ret"].into_iter().all(|name| record.get(name).is_none_or(is_time))
}

/// Maps the function names in these records to Squall's functions.
fn functions_of(
    records: &[Record],
    layout: &Layout,
    given: &FieldNames,
) -> Result<Functions, question::Question> {
    let name =
        |record: &Record| layout.get(record, Role::F).filter(|name| *name != "null").map(words);
    let names = records.iter().filter_map(name).filter(|name| !given.ignores(name));
    let names: BTreeSet<String> = names.collect();
    let sees_lists = |function: &str| {
        let of = records.iter().filter(|record| name(record).as_deref() == Some(function));
        let mut seen = of.filter_map(|record| {
            layout.get(record, Role::Result).or_else(|| layout.get(record, Role::Value))
        });
        seen.any(|value| value.starts_with('['))
    };
    Functions::of(names.into_iter(), given, sees_lists)
}

/// Reads a whole file, with the layout inferred from `sample`.
///
/// # Errors
/// Reports the malformed line, or the `--fields` option that would resolve an ambiguity.
pub(super) fn read(
    source: Source<'_>,
    sample: &Sample,
    given: &FieldNames,
    findings: &Findings,
    chunking: Chunking,
) -> Result<History, ReadError> {
    let mut layout =
        Layout::of(&sample.records, given).map_err(|question| question.asked(None, given))?;
    if !sample.has_tuples()
        && !given.is_verbatim()
        && let Some(name) = possible_key(&layout, given, &sample.records)
    {
        let others = layout.names(Role::Key).map(str::to_owned).collect();
        layout.take_key(&name);
        findings.open(|open| open.possible_key = Some(PossibleKey { name, others }));
    }
    let functions = functions_of(&sample.records, &layout, given)
        .map_err(|question| question.asked(None, given))?;
    if sample.writing == Writing::Calls {
        findings.note("read as transactions in the form `r(key,value,session,transaction)`");
    }
    let is_table = matches!(sample.writing, Writing::Table(_) | Writing::Logfmt);
    let doubts = doubts::doubts(&layout, given, &sample.records);
    let mut steps = Steps::new(layout.clone(), functions, given, findings, is_table, doubts);
    let lines = match &sample.writing {
        Writing::Json => lines::read(source, &mut steps, findings, chunking)?,
        Writing::Edn => {
            // Extra fields are indexed by line, so maps on the same line each get their own number.
            let mut line = 0;
            Writing::Edn.each(source, findings, &mut |record| {
                line = record.line.max(line + 1);
                steps.take(&record, line)
            })?
        }
        other => other.each(source, findings, &mut |record| steps.take(&record, record.line))?,
    };
    steps.extra_fields.status_names =
        steps.layout.names(Role::Outcome).map(str::to_owned).collect();
    let doubted = std::mem::take(&mut steps.doubted);
    findings.open(|open| {
        open.doubted = doubted;
        open.has_translated_functions = true;
        open.lacks_processes = !layout.has(Role::Process);
    });
    join::history(steps, &layout, lines, findings)
}
