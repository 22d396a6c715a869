//! Stores what normalisation learns about an external file's operations and an [`Operation`] cannot
//! hold: ETag conditions, expiry, and fields that no checker applies.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::History;
use super::operation::Operation;
use super::tie_order::TwinOrder;
use super::values::ValueId;

/// Identifies an operation by its line number and process. Unlike its index, these stay the same
/// when the file is parsed again with other options.
type OperationLineAndProcess = (u64, u64);

fn annotation_key(operation: &Operation) -> OperationLineAndProcess {
    (operation.invoke_line(), operation.process)
}

/// Extra information about a history imported from another tool, such as TTLs and the original form
/// of rewritten operations.
#[derive(Debug, Clone, Default)]
pub struct HistoryAnnotations {
    details: FxHashMap<OperationLineAndProcess, KeyMetadata>,
    /// Each operation's argument and result as they appear in the file. Saved only if the option
    /// `--values alike` rewrote them so that equivalent values compare equal.
    original_values: FxHashMap<OperationLineAndProcess, (ValueId, ValueId)>,
    /// For each operation that was rewritten during import, what it originally was, such as "a
    /// `delete`".
    origins: FxHashMap<OperationLineAndProcess, Cow<'static, str>>,
    /// Names of the file's non-standard fields that the importer recognised and applied to the
    /// operations.
    pub applied_fields: BTreeSet<String>,
    /// Whether the file lacks invocation or completion times, and so has no real-time order.
    pub lacks_real_time: bool,
    /// Whether a client may begin an operation at the time at which it ends another.
    pub has_client_ties: bool,
    /// The order of one client's operations that have the same interval.
    pub twin_order: Option<Arc<TwinOrder>>,
    /// The most rows that begin and end at one and the same time, unless the user chose an order.
    pub n_simultaneous_rows: usize,
    /// The function that a truncated last line still shows.
    pub cut_function: Option<&'static str>,
    /// The last line, if it has no line break and seems to end early.
    pub doubtful_row: Option<DoubtfulRow>,
    /// How wrong the times may be, if some were computed from durations.
    pub rounding: Option<RoundingError>,
    /// The first line on which a read asks for parts of a map, as in `{"a":null}`.
    pub first_partial_read: Option<u64>,
    /// Whether the values were written as EDN.
    pub is_edn: bool,
    /// Whether the import converted any conditional write in the file to a compare-and-set.
    pub has_converted_conditional_write: bool,
    /// Name of the input field that first showed an operation to cover a range or several keys. The
    /// import converts such operations to transactions. `None` if there were none.
    pub multi_key_field: Option<String>,
    /// Name of the first input field, such as `ttl`, that gave an operation [`KeyMetadata`]. `None`
    /// if no operation has any.
    pub first_metadata_field: Option<String>,
    /// Input fields that the importer recognises, but that the checkers cannot take into account.
    pub unsupported_fields: Vec<UnsupportedField>,
}

/// How wrong the times may be that were computed from another time and a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoundingError {
    /// The ends were computed.
    EarlyEnds {
        /// The largest error.
        by_ns: u64,
    },
    /// The starts were computed.
    LateStarts {
        /// The largest error.
        by_ns: u64,
    },
}

/// A last row that can be read, but whose last cell may have been cut.
#[derive(Debug, Clone, Copy)]
pub struct DoubtfulRow {
    /// The row's line.
    pub line: u64,
    /// Whether only the operation's end is in doubt.
    pub is_time: bool,
}

/// Preconditions, version tag and expiry of an operation on a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyMetadata {
    /// The operation takes effect only if the key exists.
    pub requires_presence: bool,
    /// The operation takes effect only if the key has this ETag or version.
    pub requires_tag: Option<Arc<str>>,
    /// The ETag or version of the value that the operation read or wrote.
    pub tag: Option<Arc<str>>,
    /// Time after the invocation at which the key may expire.
    pub ttl_ns: Option<u64>,
    /// Number of keys that a multi-key delete removed.
    pub n_removed: Option<i64>,
}

/// A field in an imported history that changes what an operation means, but that no checker can
/// take into account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsupportedField {
    /// The field's name in the file.
    pub name: String,
    /// Message that says what cannot be checked, and on which line. It is in lower case and has no
    /// full stop.
    pub reason: String,
    /// Whether ignoring the field may hide a violation.
    pub may_hide_violation: bool,
    /// Whether ignoring the field may make a correct history look like a violation.
    pub may_cause_false_positive: bool,
}

impl HistoryAnnotations {
    /// Returns the conditions, tag and expiry of `operation`, if it has any.
    pub fn metadata(&self, operation: &Operation) -> Option<&KeyMetadata> {
        self.details.get(&annotation_key(operation))
    }

    /// Returns the operation's [`KeyMetadata`], inserting a default if it has none. `source_field`
    /// is the input field, such as `ttl`, that the caller is about to store in it.
    pub fn metadata_mut(&mut self, operation: &Operation, source_field: &str) -> &mut KeyMetadata {
        self.first_metadata_field.get_or_insert_with(|| source_field.to_owned());
        self.details.entry(annotation_key(operation)).or_default()
    }

    /// Describes the operation's original form as a sentence fragment, such as "a `delete`".
    pub fn original_form(&self, operation: &Operation) -> Option<&str> {
        self.origins.get(&annotation_key(operation)).map(|origin| &**origin)
    }

    /// Records the operation's original form, unless one is already recorded.
    pub fn record_origin(&mut self, operation: &Operation, origin: impl Into<Cow<'static, str>>) {
        self.origins.entry(annotation_key(operation)).or_insert_with(|| origin.into());
    }

    /// Returns whether some write lets its key expire.
    pub fn has_any_ttl(&self) -> bool {
        self.details.values().any(|detail| detail.ttl_ns.is_some())
    }

    /// Returns the values that an operation had in the file, if the import changed them.
    pub fn original_argument_and_result(
        &self,
        line: u64,
        process: u64,
    ) -> Option<(ValueId, ValueId)> {
        self.original_values.get(&(line, process)).copied()
    }

    /// Keeps the values of `operation` before the import changes them.
    pub fn save_original_argument_and_result(&mut self, operation: &Operation) {
        self.original_values
            .insert(annotation_key(operation), (operation.argument, operation.observed));
    }

    /// Records an input field that no checker supports. Repeats of the same field name are ignored.
    pub fn record_unsupported_field(&mut self, field: UnsupportedField) {
        self.applied_fields.insert(field.name.clone());
        if self.unsupported_fields.iter().all(|known| known.name != field.name) {
            self.unsupported_fields.push(field);
        }
    }
}

impl History {
    /// Returns what the import recorded beside the operations, if anything.
    #[inline]
    pub fn annotations(&self) -> Option<&HistoryAnnotations> {
        self.annotations.as_deref()
    }

    /// Returns the annotations, which it creates if there are none.
    pub fn annotations_mut(&mut self) -> &mut HistoryAnnotations {
        Arc::make_mut(self.annotations.get_or_insert_default())
    }

    /// Returns whether the file had range or multi-key operations, which became transactions.
    pub fn has_multi_key_operations(&self) -> bool {
        self.annotations().is_some_and(|annotations| annotations.multi_key_field.is_some())
    }

    /// Returns whether the history shows which operations precede others in real time.
    pub fn has_real_time(&self) -> bool {
        self.annotations().is_none_or(|annotations| !annotations.lacks_real_time)
    }

    /// Returns the name of an input field, such as `ttl` or `if_match`, that would be lost if this
    /// history were exported or turned into a proof. Only fields that affect the verdict count.
    pub fn unexportable_field(&self) -> Option<&str> {
        let annotations = self.annotations()?;
        let unchecked = annotations.unsupported_fields.first().map(|field| &field.name);
        let field =
            annotations.first_metadata_field.as_ref().or(annotations.multi_key_field.as_ref());
        field.or(unchecked).map(String::as_str)
    }
}
