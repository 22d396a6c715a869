//! Decides which of the fields that Squall does not interpret cannot change a verdict.
//!
//! `docs/formats.md` has the same table of names.

use squall_history::event::EventType;
use squall_history::operation::Outcome;
use squall_history::vocabulary::FieldMeaning;

use super::clock::RawTimestamp;
use super::columns::FieldColumn;
use super::mapping::FieldMapping;
use super::name_words::split_words;
use super::record::unquote;
use super::result_words::looks_like_failure;
use super::roles::FieldRole;
use super::synonyms::{EventPhase, means_no_error};
use crate::text::ImportAmbiguities;

/// Names that say where an operation ran, or how to find it in other logs.
const LABELS: [&str; 14] = [
    "host",
    "hostname",
    "node",
    "server",
    "replica",
    "endpoint",
    "pod",
    "ip",
    "trace",
    "span",
    "traceparent",
    "correlation",
    "logger",
    "caller",
];
/// Names that add nothing to an operation's start and end.
const TIMINGS: [&str; 5] = ["latency", "duration", "elapsed", "took", "rtt"];
/// Names of the time at which a row was logged. One that only some rows have could be a snapshot's.
const LOG_TIMES: [&str; 4] = ["time", "timestamp", "ts", "date"];
/// Names that number the operations. One that repeats could be the key.
const SERIALS: [&str; 8] = ["id", "uuid", "index", "seq", "sequence", "row", "line", "unnamed"];
/// Words that may accompany those names, as in `request_latency_ms` or `hostName`.
const QUALIFIERS: [&str; 21] = [
    "op",
    "operation",
    "request",
    "req",
    "client",
    "log",
    "id",
    "name",
    "no",
    "num",
    "number",
    "0",
    "ns",
    "us",
    "ms",
    "s",
    "sec",
    "seconds",
    "millis",
    "micros",
    "nanos",
];

/// Returns whether a field is harmless by its name alone.
pub(crate) fn has_harmless_name(name: &str, file: &ImportAmbiguities) -> bool {
    match FieldRole::from_field_name(name) {
        // Of two fields that name the client, the reader uses the more precise one.
        Some(FieldRole::Process) => !file.lacks_processes,
        _ => is_named(name, &LABELS) || has_intervals(file) && is_named(name, &TIMINGS),
    }
}

fn has_intervals(file: &ImportAmbiguities) -> bool {
    !file.lacks_real_time() && !file.has_one_end() && !file.is_untimed
}

fn is_named(name: &str, table: &[&str]) -> bool {
    let words = split_words(name.rsplit('.').next().unwrap_or(name));
    let is_listed = |word: &String| table.contains(&word.as_str());
    let fits = |word: &String| is_listed(word) || QUALIFIERS.contains(&word.as_str());
    let joined = words.concat();
    words.iter().any(is_listed) && words.iter().all(fits)
        || table.contains(&joined.strip_suffix("id").unwrap_or(&joined))
}

impl FieldColumn<'_> {
    /// Returns whether the values of the field show that it is harmless.
    pub(crate) fn has_harmless_values(
        &self,
        file: &ImportAmbiguities,
        mapping: &FieldMapping,
    ) -> bool {
        let is_unset = |json: &str| !mapping.is_set(json);
        match FieldMeaning::from_field(&self.name) {
            // A tag matters only to conditions, and those have been applied.
            Some(FieldMeaning::Tag) => return true,
            Some(_) => return self.present().all(|(_, json)| is_unset(json)),
            None => {}
        }
        if self.is_constant() {
            let says_more = |(_, json): (_, &str)| {
                looks_like_failure(json) && unquote(json).to_lowercase() != "info"
            };
            // An operation may have taken as long as every other one.
            return !self.present().take(1).any(says_more) && !is_named(&self.name, &TIMINGS);
        }
        match FieldRole::from_field_name(&self.name) {
            Some(FieldRole::Time) => has_intervals(file) && self.is_log_time(),
            _ if is_named(&self.name, &LOG_TIMES) => has_intervals(file) && self.is_log_time(),
            Some(FieldRole::Error | FieldRole::Outcome) => {
                !self.has_other_values && self.repeats_outcomes()
            }
            Some(FieldRole::Id | FieldRole::Index) => self.is_serial(),
            // pandas writes the numbers of the rows in a first column without a name.
            _ => (self.name == "1" || is_named(&self.name, &SERIALS)) && self.is_serial(),
        }
    }

    /// Returns whether a second status or error field has no bad news about a successful operation.
    fn repeats_outcomes(&self) -> bool {
        let is_error = FieldRole::from_field_name(&self.name) == Some(FieldRole::Error);
        let mut successes =
            self.present().filter(|(operation, _)| operation.outcome == Outcome::Ok);
        successes.all(|(_, json)| {
            if is_error {
                means_no_error(json)
            } else {
                EventPhase::from_synonym(&unquote(json))
                    == Some(EventPhase::Completed(EventType::Ok))
            }
        })
    }

    /// Returns whether every successful operation has a time in this field.
    fn is_log_time(&self) -> bool {
        let mut operations = self.history.operations.iter().zip(&self.values);
        operations.all(|(operation, values)| match values {
            Some([_, json]) => RawTimestamp::parse(json).is_some(),
            None => operation.outcome != Outcome::Ok,
        })
    }

    /// Returns whether no client has the same value twice.
    fn is_serial(&self) -> bool {
        let is_per_client =
            is_named(&self.name, &["seq", "sequence", "index", "request", "req", "op"]);
        if self.has_repeated_rows && !is_per_client {
            return false;
        }
        let mut seen = rustc_hash::FxHashSet::default();
        self.present().all(|(operation, json)| {
            let client = if is_per_client { operation.process } else { 0 };
            seen.insert((client, json))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_same_table() {
        let manual = include_str!("../../../../docs/formats.md");
        for names in [&LABELS[..], &TIMINGS, &LOG_TIMES, &SERIALS] {
            let cell = format!("| `{}` |", names.join("`, `"));
            assert!(manual.contains(&cell), "docs/formats.md lacks {cell}");
        }
    }
}
