//! Holds a sample of a file as columns, and joins its rows into operations.

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::extra_fields::object_fields;

use super::super::name_words::{is_listed, split_words};
use super::super::record::{RawRecord, unquote};
use super::super::result_words::looks_like_absence;
use super::super::roles::FieldRole::{F, Id, Process};
use super::MappingDraft;

/// Limits on what is examined. An object with many names is a map, and no record.
const COLUMNS_MAX: usize = 64;
const INNER_FIELDS_MAX: usize = 12;
const DEPTH_MAX: usize = 3;
/// The rows of a sample are consecutive up to here.
const CONSECUTIVE_ROWS_MAX: usize = 1_000;

pub(super) struct SampleTable {
    /// The fields, each followed by those inside it.
    pub(super) columns: Vec<Column>,
    /// The number of leading rows from which the structure of the file is inferred.
    pub(super) n_rows: usize,
}

pub(super) struct Column {
    /// The name in `--fields`, which is a path for a nested field.
    pub(super) name: String,
    /// The record's field that is this column, or contains it.
    pub(super) field: String,
    /// The words of the last part of the name.
    pub(super) words: Vec<String>,
    /// The text in each row. A null or an empty text counts as none.
    cells: Vec<Option<String>>,
    pub(super) n_distinct: usize,
}

impl SampleTable {
    pub(super) fn new(sample: &[&RawRecord]) -> SampleTable {
        let n_rows = sample.len().min(CONSECUTIVE_ROWS_MAX);
        let mut table = SampleTable { columns: Vec::new(), n_rows };
        for (row, record) in sample.iter().enumerate() {
            for (name, json) in &record.fields {
                table.add_cell(row, name, name, json);
            }
        }
        for column in &mut table.columns {
            column.n_distinct = FxHashSet::from_iter(column.texts()).len();
        }
        table
    }

    fn add_cell(&mut self, row: usize, field: &str, name: &str, json: &str) {
        if matches!(json, "null" | "\"\"") {
            return;
        }
        let index = match self.columns.iter().position(|it| it.name == name) {
            Some(index) => index,
            None if self.columns.len() == COLUMNS_MAX => return,
            None => {
                self.columns.push(Column::new(field, name));
                self.columns.len() - 1
            }
        };
        let cells = &mut self.columns[index].cells;
        cells.resize(row, None);
        cells.push(Some(unquote(json)));
        if json.starts_with('{')
            && name.matches('.').count() < DEPTH_MAX
            && let Ok(inner) = object_fields(json.as_bytes())
            && inner.len() <= INNER_FIELDS_MAX
        {
            for (part, value) in inner {
                let path = format!("{name}.{}", part.as_str().trim_start_matches(':'));
                self.add_cell(row, field, &path, value.get());
            }
        }
    }
}

impl Column {
    fn new(field: &str, name: &str) -> Column {
        let words = split_words(name.rsplit('.').next().unwrap_or(name));
        let cells = Vec::new();
        Column { name: name.to_owned(), field: field.to_owned(), words, cells, n_distinct: 0 }
    }

    pub(super) fn cell(&self, row: usize) -> Option<&str> {
        self.cells.get(row)?.as_deref()
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = &str> + Clone {
        self.cells.iter().flatten().map(String::as_str)
    }

    /// Returns the distinct texts with their counts, in the order of their first appearance.
    pub(super) fn counted_texts(&self) -> Vec<(&str, usize)> {
        let mut places = FxHashMap::default();
        let mut counts = Vec::new();
        for text in self.texts() {
            let place = *places.entry(text).or_insert(counts.len());
            if place == counts.len() {
                counts.push((text, 0));
            }
            counts[place].1 += 1;
        }
        counts
    }

    /// Returns whether some word of the name is in `list`.
    pub(super) fn has_word(&self, list: &str) -> bool {
        self.words.iter().any(|word| is_listed(list, word))
    }

    pub(super) fn holds_only_flags(&self) -> bool {
        self.texts().all(|it| matches!(it, "true" | "false" | "t" | "f"))
    }

    pub(super) fn holds_http_statuses(&self) -> bool {
        self.has_word("code status http") && self.texts().any(|it| it == "200")
    }

    /// Returns whether the two are one column, or one is inside the other.
    pub(super) fn overlaps(&self, other: &Column) -> bool {
        let contains = |outer: &str, inner: &str| {
            inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        contains(&self.name, &other.name) || contains(&other.name, &self.name)
    }

    /// Returns what `operation` was invoked with.
    pub(super) fn argument(&self, operation: &SampledCall<'_>) -> Option<&str> {
        self.cell(operation.first_row).filter(|it| *it != "-")
    }

    /// Returns what `operation` returned, unless that is a word for nothing.
    pub(super) fn result(&self, operation: &SampledCall<'_>) -> Option<&str> {
        self.cell(operation.last_row?).filter(|it| !looks_like_absence(&format!("\"{it}\"")))
    }
}

/// The rows of one operation. They are the same if the file has one row for each.
pub(super) struct SampledCall<'s> {
    pub(super) first_row: usize,
    pub(super) last_row: Option<usize>,
    /// The file's name for the function.
    pub(super) name: &'s str,
    /// Squall's name for it, or an empty text.
    pub(super) function: &'static str,
}

impl MappingDraft<'_> {
    pub(super) fn join_rows(&mut self) {
        let Some(functions) = self.column(F) else { return };
        let link = self.column(Id).or(self.column(Process));
        let mut pending = FxHashMap::default();
        let invocations = self.invocation_flags();
        let is_paired = invocations.contains(&false);
        for (row, is_invocation) in invocations.into_iter().enumerate() {
            let client = link.and_then(|it| it.cell(row));
            if !is_invocation {
                if let Some(index) = pending.remove(&client) {
                    let operation: &mut SampledCall<'_> = &mut self.operations[index];
                    operation.last_row = Some(row);
                }
            } else if let Some(name) = functions.cell(row) {
                pending.insert(client, self.operations.len());
                let last_row = if is_paired { None } else { Some(row) };
                self.operations.push(SampledCall { first_row: row, last_row, name, function: "" });
            }
        }
    }
}
