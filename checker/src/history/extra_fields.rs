//! The fields of a foreign file for which an [`Operation`] has no member, such as `if_match`, `ttl`
//! or Jepsen's `final?`.
//!
//! They are stored by the line of the file, because lines stay the same when operations are
//! filtered or sorted. Most histories have none and pay nothing for them.

use std::sync::Arc;

use super::History;
use super::names::Names;
use super::operation::Operation;

/// The extra fields of all lines of one file.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExtraFields {
    names: Names,
    /// The JSON texts of all values, one after the other.
    texts: String,
    /// Sorted by line.
    entries: Vec<Entry>,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    line: u64,
    name: usize,
    start: usize,
    end: usize,
}

impl ExtraFields {
    /// Records a field of a line, with its value as JSON text.
    pub(crate) fn push(&mut self, line: u64, name: &str, json: &str) {
        let start = self.texts.len();
        self.texts.push_str(json);
        let entry = Entry { line, name: self.names.intern(name), start, end: self.texts.len() };
        let index = match self.entries.last() {
            Some(last) if last.line > line => self.entries.partition_point(|it| it.line <= line),
            _ => self.entries.len(),
        };
        self.entries.insert(index, entry);
    }

    fn of_line(&self, line: u64) -> impl Iterator<Item = (&str, &str)> {
        let first = self.entries.partition_point(|entry| entry.line < line);
        self.entries[first..].iter().take_while(move |entry| entry.line == line).map(|entry| {
            (self.names.get(entry.name).unwrap_or_default(), &self.texts[entry.start..entry.end])
        })
    }
}

impl History {
    /// The fields of an operation that are not among its members, as names and JSON texts: first
    /// those of its invocation, then those of its completion.
    pub fn extra_fields(&self, operation: &Operation) -> impl Iterator<Item = (&str, &str)> {
        let completion = operation.complete_line().filter(|line| *line != operation.invoke_line());
        let lines = std::iter::once(operation.invoke_line()).chain(completion);
        let fields = self.values.extra_fields.as_deref();
        lines.flat_map(move |line| fields.into_iter().flat_map(move |it| it.of_line(line)))
    }

    /// The JSON text of one such field. The completion's value overrides the invocation's.
    pub fn extra_field(&self, operation: &Operation, name: &str) -> Option<&str> {
        self.extra_fields(operation).filter(|(field, _)| *field == name).last().map(|it| it.1)
    }

    /// Attaches the extra fields of the file that this history was read from.
    pub(crate) fn set_extra_fields(&mut self, fields: ExtraFields) {
        self.values.extra_fields = (!fields.entries.is_empty()).then(|| Arc::new(fields));
    }
}
