//! Stores what normalisation learns about an external file's operations and an [`Operation`] cannot
//! hold: ETag conditions, expiry, and fields that no checker applies.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::History;
use super::operation::Operation;
use super::values::ValueId;

/// An operation's line and process, which identify it in every interpretation of its file.
type AnnotationKey = (u64, u64);

fn annotation_key(operation: &Operation) -> AnnotationKey {
    (operation.invoke_line(), operation.process)
}

/// Side tables with the normalisation results of one history.
#[derive(Debug, Clone, Default)]
pub(crate) struct HistoryAnnotations {
    details: FxHashMap<AnnotationKey, KeyMetadata>,
    /// The original argument and result of the operations that `--values alike` changed.
    original_values: FxHashMap<AnnotationKey, (ValueId, ValueId)>,
    /// Description of the original form of each operation that normalisation rewrote.
    origins: FxHashMap<AnnotationKey, Cow<'static, str>>,
    /// Names of the extra fields whose meaning normalisation has applied.
    pub(crate) applied_fields: BTreeSet<String>,
    /// Whether the values were written as EDN.
    pub(crate) is_edn: bool,
    /// Whether a conditional write was converted to a compare-and-set.
    pub(crate) has_conditions: bool,
    /// The first field that turned a range or multi-key operation into a transaction.
    pub(crate) multi_key_field: Option<String>,
    /// The first field that gave an operation [`KeyMetadata`].
    pub(crate) detail_field: Option<String>,
    /// Fields whose meaning is known but could not be applied.
    pub(crate) unchecked: Vec<UncheckedField>,
}

/// Preconditions, version tag and expiry of an operation on a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyMetadata {
    /// The operation takes effect only if the key exists.
    pub(crate) requires_presence: bool,
    /// The operation takes effect only if the key has this ETag or version.
    pub(crate) requires_tag: Option<Arc<str>>,
    /// The ETag or version of the value that the operation read or wrote.
    pub(crate) tag: Option<Arc<str>>,
    /// Time after the invocation at which the key may expire.
    pub(crate) ttl_ns: Option<u64>,
    /// Number of keys that a multi-key delete removed.
    pub(crate) n_removed: Option<i64>,
}

/// A field that changes an operation's meaning in a way that no checker models.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UncheckedField {
    pub(crate) name: String,
    /// Description of what is unchecked, with the line; lower case, without a full stop.
    pub(crate) reason: String,
    /// Whether ignoring the field may hide a violation.
    pub(crate) may_hide_violation: bool,
    /// Whether the field may explain an apparent violation.
    pub(crate) may_explain_violation: bool,
}

impl HistoryAnnotations {
    pub(crate) fn metadata(&self, operation: &Operation) -> Option<&KeyMetadata> {
        self.details.get(&annotation_key(operation))
    }

    /// Returns the operation's metadata for updating, and records `field` as a source of metadata.
    pub(crate) fn metadata_mut(&mut self, operation: &Operation, field: &str) -> &mut KeyMetadata {
        self.detail_field.get_or_insert_with(|| field.to_owned());
        self.details.entry(annotation_key(operation)).or_default()
    }

    /// Describes the operation's original form as a sentence fragment, such as "a `delete`".
    pub(crate) fn origin(&self, operation: &Operation) -> Option<&str> {
        self.origins.get(&annotation_key(operation)).map(|origin| &**origin)
    }

    /// Records the operation's original form, unless one is already recorded.
    pub(crate) fn record_origin(
        &mut self,
        operation: &Operation,
        origin: impl Into<Cow<'static, str>>,
    ) {
        self.origins.entry(annotation_key(operation)).or_insert_with(|| origin.into());
    }

    pub(crate) fn has_expiry(&self) -> bool {
        self.details.values().any(|detail| detail.ttl_ns.is_some())
    }

    pub(crate) fn original_values(&self, line: u64, process: u64) -> Option<(ValueId, ValueId)> {
        self.original_values.get(&(line, process)).copied()
    }

    pub(crate) fn save_original_values(&mut self, operation: &Operation) {
        self.original_values
            .insert(annotation_key(operation), (operation.argument, operation.observed));
    }

    /// Records an unchecked field, at most once per field name.
    pub(crate) fn record_unchecked(&mut self, field: UncheckedField) {
        self.applied_fields.insert(field.name.clone());
        if self.unchecked.iter().all(|known| known.name != field.name) {
            self.unchecked.push(field);
        }
    }
}

impl History {
    pub(crate) fn annotations(&self) -> Option<&HistoryAnnotations> {
        self.values.annotations.as_deref()
    }

    pub(crate) fn annotations_mut(&mut self) -> &mut HistoryAnnotations {
        Arc::make_mut(self.values.annotations.get_or_insert_default())
    }

    /// Returns a field that affects the verdict but that no export or proof can express, such as
    /// `ttl` or `if_match`.
    pub fn unportable_field(&self) -> Option<&str> {
        let annotations = self.annotations()?;
        let unchecked = annotations.unchecked.first().map(|field| &field.name);
        let field = annotations.detail_field.as_ref().or(annotations.multi_key_field.as_ref());
        field.or(unchecked).map(String::as_str)
    }
}
