//! Stores the fields of an external file that an [`Operation`] has no member for, such as
//! `if_match`, `ttl` or Jepsen's `final?`.
//!
//! Fields are keyed by line number, which stays the same when operations are filtered or sorted.
//! Most histories have no extra fields and pay nothing for them.

use std::fmt;
use std::sync::Arc;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::History;
use super::line::StringOrIntName;
use super::names::NameTable;
use super::operation::Operation;

/// The extra fields of all lines of one file.
#[derive(Debug, Clone, Default)]
pub struct ExtraFields {
    names: NameTable,
    /// The JSON texts of all values, concatenated.
    texts: String,
    /// One entry per field, sorted by line.
    entries: Vec<ExtraFieldEntry>,
    /// Line number and timestamp of each `info` completion. An [`Operation`] with an unknown
    /// outcome does not store its completion time. The time is needed if its error later turns out
    /// to mean a definite result.
    info_completion_times: Vec<(u64, u64)>,
    /// Names of the fields from which the file's parser took each operation's status (success or
    /// failure).
    pub status_names: Vec<String>,
}

#[derive(Debug, Clone, Copy)]
struct ExtraFieldEntry {
    line: u64,
    name: usize,
    start: usize,
    end: usize,
}

impl ExtraFields {
    /// Records a field of a line, with its value as JSON text.
    pub fn push(&mut self, line: u64, name: &str, json: &str) {
        let start = self.texts.len();
        self.texts.push_str(json);
        let entry =
            ExtraFieldEntry { line, name: self.names.intern(name), start, end: self.texts.len() };
        let index = match self.entries.last() {
            Some(last) if last.line > line => self.entries.partition_point(|it| it.line <= line),
            _ => self.entries.len(),
        };
        self.entries.insert(index, entry);
    }

    /// Records the time of the `info` completion on `line`.
    pub(crate) fn record_info_completion(&mut self, line: u64, time_ns: u64) {
        self.info_completion_times.push((line, time_ns));
    }

    /// Shifts the times of the `info` lines, as when the history's origin moves.
    pub fn delay_info_completions(&mut self, delay_ns: u64) {
        self.info_completion_times.iter_mut().for_each(|(_, time_ns)| *time_ns += delay_ns);
    }

    /// Returns the JSON text of the field `name` on each line that has it.
    pub fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let name = self.names.find(name);
        let entries = self.entries.iter().filter(move |it| Some(it.name) == name);
        entries.map(|it| &self.texts[it.start..it.end])
    }

    /// The names of all fields, in the order of their first appearance.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter()
    }

    /// Returns a copy in which each field is replaced by the fields that `replace` returns for its
    /// name and value, or `None` if no field is replaced.
    pub fn with_fields_replaced(
        &self,
        replace: impl Fn(&str, &str) -> Option<Vec<(String, String)>>,
    ) -> Option<ExtraFields> {
        let fields = || self.entries.iter().map(|entry| (entry.line, self.name_and_value(entry)));
        fields().find_map(|(_, (name, json))| replace(name, json))?;
        let (info_times, status_names) =
            (self.info_completion_times.clone(), self.status_names.clone());
        let mut table = ExtraFields {
            info_completion_times: info_times,
            status_names,
            ..ExtraFields::default()
        };
        for (line, (name, json)) in fields() {
            match replace(name, json) {
                Some(fields) => fields.iter().for_each(|(name, json)| table.push(line, name, json)),
                None => table.push(line, name, json),
            }
        }
        Some(table)
    }

    /// Returns each field name with its first value in the file.
    pub fn first_value_per_field(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut is_seen = vec![false; self.names.len()];
        let firsts =
            self.entries.iter().filter(move |it| !std::mem::replace(&mut is_seen[it.name], true));
        firsts.map(|entry| self.name_and_value(entry))
    }

    fn name_and_value(&self, entry: &ExtraFieldEntry) -> (&str, &str) {
        (self.names.get(entry.name).unwrap_or_default(), &self.texts[entry.start..entry.end])
    }

    /// Returns the line and time of each `info` completion.
    pub fn info_completion_times(&self) -> &[(u64, u64)] {
        &self.info_completion_times
    }

    fn line_fields(&self, line: u64) -> impl Iterator<Item = (&str, &str)> {
        let first = self.entries.partition_point(|entry| entry.line < line);
        self.entries[first..]
            .iter()
            .take_while(move |entry| entry.line == line)
            .map(|it| self.name_and_value(it))
    }

    /// Returns the fields of an operation's invocation, then those of its completion.
    pub fn operation_fields(&self, operation: &Operation) -> impl Iterator<Item = (&str, &str)> {
        let completion = operation.complete_line().filter(|line| *line != operation.invoke_line());
        let lines = std::iter::once(operation.invoke_line()).chain(completion);
        lines.flat_map(|line| self.line_fields(line))
    }
}

impl History {
    /// Returns an operation's extra fields as (name, JSON text): first those of its invocation,
    /// then those of its completion.
    pub fn extra_fields(&self, operation: &Operation) -> impl Iterator<Item = (&str, &str)> {
        self.extra_fields.as_deref().map(|it| it.operation_fields(operation)).into_iter().flatten()
    }

    /// Returns the JSON text of an extra field. The completion's value overrides the invocation's.
    pub fn extra_field(&self, operation: &Operation, name: &str) -> Option<&str> {
        self.extra_fields(operation).filter(|(field, _)| *field == name).last().map(|it| it.1)
    }

    /// Returns whether a flag field of the operation, such as Jepsen's `final?`, is true.
    pub fn has_flag(&self, operation: &Operation, name: &str) -> bool {
        // Tabular formats have no booleans, so `1` and the string `true` count too.
        let is_true =
            |json: &str| json == "1" || json.trim_matches('"').eq_ignore_ascii_case("true");
        self.extra_fields(operation).any(|(field, json)| is_flag(field, name) && is_true(json))
    }

    /// Returns the names of all extra fields in the file.
    pub fn extra_field_names(&self) -> impl Iterator<Item = &str> {
        self.extra_fields.iter().flat_map(|fields| fields.names())
    }

    /// Attaches the extra fields of the file that this history was read from.
    pub fn set_extra_fields(&mut self, fields: ExtraFields) {
        let is_empty = fields.entries.is_empty() && fields.info_completion_times.is_empty();
        self.extra_fields = (!is_empty).then(|| Arc::new(fields));
    }

    /// Returns the table of extra fields for a reader to fill, creating it if needed.
    pub fn extra_fields_mut(&mut self) -> &mut ExtraFields {
        Arc::make_mut(self.extra_fields.get_or_insert_default())
    }

    /// Returns the table of the file's non-standard fields. It is reference-counted, so the caller
    /// can keep reading it while modifying the history.
    pub fn shared_extra_fields(&self) -> Arc<ExtraFields> {
        self.extra_fields.clone().unwrap_or_default()
    }
}

/// Compares a field's name by its letters only, ignoring case. `flag` is in lower case.
pub(crate) fn is_flag(field: &str, flag: &str) -> bool {
    let letters = field.bytes().filter(u8::is_ascii_alphabetic);
    letters.map(|letter| letter.to_ascii_lowercase()).eq(flag.bytes())
}

/// Returns the fields of a JSON object in source order, with their values unparsed.
///
/// # Errors
/// If the text is not one object.
pub fn object_fields(json: &[u8]) -> serde_json::Result<Vec<(StringOrIntName<'_>, &RawValue)>> {
    struct JsonObjectFieldsVisitor;
    impl<'de> Visitor<'de> for JsonObjectFieldsVisitor {
        type Value = Vec<(StringOrIntName<'de>, &'de RawValue)>;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }
        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut fields = Vec::new();
            while let Some(field) = map.next_entry()? {
                fields.push(field);
            }
            Ok(fields)
        }
    }
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    let fields = deserializer.deserialize_map(JsonObjectFieldsVisitor)?;
    deserializer.end()?;
    Ok(fields)
}

/// Returns the fields of a JSON line whose names are not in `known`.
///
/// `n_known_found` is the number of known fields that the caller saw in the line. Every field needs
/// a colon, so a line with only that many colons has no other fields and need not be parsed.
pub fn unknown_fields<'a>(
    line: &'a [u8],
    known: &[&str],
    n_known_found: usize,
) -> Vec<(StringOrIntName<'a>, &'a RawValue)> {
    if memchr::memchr_iter(b':', line).count() <= n_known_found {
        return Vec::new();
    }
    let mut fields = object_fields(line).unwrap_or_default();
    fields.retain(|(name, _)| !known.contains(&name.as_str()));
    fields
}
