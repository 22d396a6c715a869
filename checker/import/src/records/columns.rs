//! Collects the values of one field of a file, by operation.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::History;
use squall_history::extra_fields::{ExtraFields, object_fields};
use squall_history::operation::{OpFunction, Operation, Outcome};
use squall_history::sorting::LightSort as _;
use squall_history::values::ValueId;

use super::roles::normalize_name;
use super::synonyms::RESULT_FUNCTIONS;

/// An object with more names than this is a map, not a record.
const INNER_FIELDS_MAX: usize = 32;

/// The values of one field, by operation. Null counts as absent.
pub(crate) struct FieldColumn<'h> {
    pub(crate) name: String,
    pub(super) history: &'h History,
    /// The first and the last value of each operation.
    pub(super) values: Vec<Option<[&'h str; 2]>>,
    /// Whether the inner rows of a transaction have values that `values` lacks.
    pub(super) has_other_values: bool,
    /// Whether several rows of transactions have one value. An invocation and its completion count once.
    pub(super) has_repeated_rows: bool,
}

impl<'h> FieldColumn<'h> {
    pub(crate) fn new(history: &'h History, table: &'h ExtraFields, name: &str) -> FieldColumn<'h> {
        let values = history.operations.iter().map(|operation| {
            let fields = table.operation_fields(operation);
            let mut values = fields.filter(|(field, json)| *field == name && *json != "null");
            let (_, first) = values.next()?;
            Some([first, values.last().map_or(first, |(_, json)| json)])
        });
        let values = Vec::from_iter(values);
        let mut has_other_values = false;
        let mut has_repeated_rows = false;
        if history.functions.find("txn").is_some() {
            let known = FxHashSet::from_iter(values.iter().flatten().flatten().copied());
            has_other_values =
                table.values(name).any(|json| json != "null" && !known.contains(json));
            let mut n_rows: FxHashMap<&str, usize> = FxHashMap::default();
            for json in table.values(name).filter(|json| *json != "null" && has_other_values) {
                *n_rows.entry(json).or_default() += 1;
            }
            has_repeated_rows = n_rows.values().any(|count| *count > 2);
        }
        FieldColumn { name: name.to_owned(), history, values, has_other_values, has_repeated_rows }
    }

    /// Returns the fields inside the values, with dotted names, if all values are records.
    pub(crate) fn inner_fields(&self) -> Option<Vec<FieldColumn<'h>>> {
        if self.has_other_values {
            return None;
        }
        let mut fields: BTreeMap<String, Vec<Option<[&'h str; 2]>>> = BTreeMap::new();
        for (index, objects) in self.values.iter().enumerate() {
            for object in objects.iter().flatten() {
                for (name, value) in object_fields(object.as_bytes()).ok()? {
                    let name = format!("{}.{}", self.name, name.as_str().trim_start_matches(':'));
                    let values =
                        fields.entry(name).or_insert_with(|| vec![None; self.values.len()]);
                    if value.get() != "null" {
                        values[index].get_or_insert([value.get(); 2])[1] = value.get();
                    }
                    if fields.len() > INNER_FIELDS_MAX {
                        return None;
                    }
                }
            }
        }
        if fields.is_empty() {
            return None;
        }
        let history = self.history;
        Some(
            fields
                .into_iter()
                .map(|(name, values)| FieldColumn {
                    name,
                    history,
                    values,
                    has_other_values: false,
                    has_repeated_rows: false,
                })
                .collect(),
        )
    }

    /// Returns the last part of the name, in lower case and without punctuation.
    pub(super) fn plain_name(&self) -> String {
        normalize_name(self.name.rsplit('.').next().unwrap_or(&self.name))
    }

    /// Returns the operations that have the field, each with its last value.
    pub(super) fn present(&self) -> impl Iterator<Item = (&'h Operation, &'h str)> + Clone + '_ {
        let operations = self.history.operations.iter().zip(&self.values);
        operations.filter_map(|(operation, values)| Some((operation, (*values)?[1])))
    }

    pub(super) fn count_distinct(&self) -> usize {
        FxHashSet::from_iter(self.present().map(|(_, json)| json)).len()
    }

    /// Returns whether no two operations differ in this field. One that never completed may lack it.
    pub(super) fn is_constant(&self) -> bool {
        if self.has_other_values {
            return false;
        }
        let Some(first) = self.values.iter().flatten().max_by_key(|[one, other]| one != other)
        else {
            return true;
        };
        // Elsewhere, the two lines of an operation may differ as `request` and `response` do.
        if first[0] != first[1] && self.history.functions.find("txn").is_some() {
            return false;
        }
        self.history.operations.iter().zip(&self.values).all(|(operation, values)| match values {
            Some(values) if operation.is_open() => values[0] == first[0],
            Some(values) => values == first,
            None => operation.is_open(),
        })
    }
}

pub(super) fn written_value(history: &History, operation: &Operation) -> Option<ValueId> {
    match history.function(operation) {
        "write" | "put" | "add" | "enqueue" => Some(operation.argument),
        "cas" => history.values.pair(operation.argument).map(|(_, new)| new),
        _ => None,
    }
}

pub(super) fn is_completed_read(history: &History, operation: &Operation) -> bool {
    operation.outcome == Outcome::Ok && RESULT_FUNCTIONS.contains(&history.function(operation))
}

/// Returns whether the store may answer an operation and yet not apply it.
pub(super) fn is_conditional(history: &History, operation: &Operation) -> bool {
    let details = history.annotations().and_then(|it| it.metadata(operation));
    matches!(history.function(operation), "cas" | "acquire")
        || details.is_some_and(|it| it.requires_presence || it.requires_tag.is_some())
}

/// Returns the objects that updates returned, as a field called `name`. Interpreting the history
/// discards them, although one of their fields may say that the update did not apply.
pub(crate) fn collect_update_results(history: &History, name: &str) -> ExtraFields {
    let mut results: Vec<(u64, ValueId)> = Vec::new();
    for it in history.operations.iter().filter(|it| it.f != OpFunction::Read) {
        let result = it.observed().filter(|result| *result != it.argument && !result.is_inline());
        let is_update =
            || matches!(history.function(it), "cas" | "acquire" | "write" | "put" | "delete");
        let result = result.filter(|result| is_update() && history.value(*result).starts_with('{'));
        results.extend(it.complete_line().zip(result));
    }
    results.light_sort_by_key(|it| it.0);
    let mut table = ExtraFields::default();
    results.into_iter().for_each(|(line, result)| table.push(line, name, &history.value(result)));
    table
}

/// Counts the different values, other than null and flags, that reads returned.
pub(crate) fn count_distinct_results(history: &History) -> usize {
    let reads = history.operations.iter().filter(|it| is_completed_read(history, it));
    let results = FxHashSet::from_iter(reads.filter_map(Operation::observed));
    results
        .into_iter()
        .filter(|it| !matches!(&*history.value(*it), "null" | "true" | "false"))
        .count()
}

/// Counts the reads that returned a value that some operation wrote.
pub(crate) fn count_reads_of_written_values(history: &History) -> usize {
    let written = history.operations.iter().filter_map(|it| written_value(history, it));
    let written: FxHashSet<ValueId> = written.filter(|value| *value != ValueId::NULL).collect();
    let reads = history.operations.iter().filter(|it| is_completed_read(history, it));
    reads.filter(|read| read.observed().is_some_and(|seen| written.contains(&seen))).count()
}
