//! What normalisation found out about the operations of a foreign file and an
//! [`Operation`] cannot hold: conditions on ETags, expiry, and fields that no checker applies.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::History;
use super::operation::Operation;
use super::values::ValueId;

/// An operation's line and process, which identify it in every reading of its file.
type OperationId = (u64, u64);

fn id(operation: &Operation) -> OperationId {
    (operation.invoke_line(), operation.process)
}

/// The annotations of one history.
#[derive(Debug, Clone, Default)]
pub(crate) struct Annotations {
    details: FxHashMap<OperationId, KeyDetail>,
    /// The argument and the result as the file has them, where `--values alike` changed them.
    recorded_values: FxHashMap<OperationId, (ValueId, ValueId)>,
    /// What an operation is in the file, where normalisation has made something else of it.
    origins: FxHashMap<OperationId, Cow<'static, str>>,
    /// The extra fields whose meaning was applied.
    pub(crate) applied_fields: BTreeSet<String>,
    /// Whether the values were written as EDN.
    pub(crate) is_edn: bool,
    /// Whether a conditional write became a compare-and-set.
    pub(crate) has_conditions: bool,
    /// The field that first made a transaction of an operation on a range or on several keys.
    pub(crate) multi_key_field: Option<String>,
    /// The field that first gave an operation a [`KeyDetail`].
    pub(crate) detail_field: Option<String>,
    /// Fields whose meaning is known and could not be applied.
    pub(crate) unchecked: Vec<UncheckedField>,
}

/// What an operation requires, returns or leaves besides its value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyDetail {
    /// It applies only if the key exists.
    pub(crate) requires_presence: bool,
    /// It applies only if the key has this ETag or version.
    pub(crate) requires_tag: Option<Arc<str>>,
    /// The ETag or version of the value that it read or wrote.
    pub(crate) tag: Option<Arc<str>>,
    /// How long after its invocation the key may expire.
    pub(crate) lifetime_ns: Option<u64>,
    /// How many keys a delete of several keys removed.
    pub(crate) n_removed: Option<i64>,
}

/// A field that changes what an operation means, in a way that no checker applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UncheckedField {
    pub(crate) name: String,
    /// What is not checked, with the line: lower case, without a full stop.
    pub(crate) reason: String,
    /// Whether it may forbid what seems valid.
    pub(crate) may_forbid: bool,
    /// Whether it may explain what seems a violation.
    pub(crate) may_excuse: bool,
}

impl Annotations {
    pub(crate) fn detail(&self, operation: &Operation) -> Option<&KeyDetail> {
        self.details.get(&id(operation))
    }

    /// The detail of an operation, to which the field with this name is about to add something.
    pub(crate) fn detail_mut(&mut self, operation: &Operation, field: &str) -> &mut KeyDetail {
        self.detail_field.get_or_insert_with(|| field.to_owned());
        self.details.entry(id(operation)).or_default()
    }

    /// What an operation is in the file, as the rest of a sentence: "a `delete`".
    pub(crate) fn origin(&self, operation: &Operation) -> Option<&str> {
        self.origins.get(&id(operation)).map(|origin| &**origin)
    }

    /// Records that, unless it is known already.
    pub(crate) fn keep_origin(
        &mut self,
        operation: &Operation,
        origin: impl Into<Cow<'static, str>>,
    ) {
        self.origins.entry(id(operation)).or_insert_with(|| origin.into());
    }

    pub(crate) fn has_expiry(&self) -> bool {
        self.details.values().any(|detail| detail.lifetime_ns.is_some())
    }

    pub(crate) fn recorded_values(&self, line: u64, process: u64) -> Option<(ValueId, ValueId)> {
        self.recorded_values.get(&(line, process)).copied()
    }

    pub(crate) fn keep_recorded_values(&mut self, operation: &Operation) {
        self.recorded_values.insert(id(operation), (operation.argument, operation.observed));
    }

    /// Records a field that is not checked, once for each name.
    pub(crate) fn leave_unchecked(&mut self, field: UncheckedField) {
        self.applied_fields.insert(field.name.clone());
        if self.unchecked.iter().all(|known| known.name != field.name) {
            self.unchecked.push(field);
        }
    }
}

impl History {
    pub(crate) fn annotations(&self) -> Option<&Annotations> {
        self.values.annotations.as_deref()
    }

    pub(crate) fn annotations_mut(&mut self) -> &mut Annotations {
        Arc::make_mut(self.values.annotations.get_or_insert_default())
    }

    /// A field of the file that matters for the verdict and that neither an export nor a proof can
    /// express, such as `ttl` or `if_match`.
    pub fn unportable_field(&self) -> Option<&str> {
        let annotations = self.annotations()?;
        let unchecked = annotations.unchecked.first().map(|field| &field.name);
        let field = annotations.detail_field.as_ref().or(annotations.multi_key_field.as_ref());
        field.or(unchecked).map(String::as_str)
    }
}
