//! Normalisation interprets the extra fields and the responses in a history from another tool,
//! whichever reader parsed it.
//!
//! | module | turns | into |
//! |---|---|---|
//! | [`functions`] | other names of functions, ignored functions | Squall's names |
//! | [`nested`] | `"options":{"nx":true}` | the field `options.nx` |
//! | [`absence`] | 404, `found: false`, the result of a delete | reads of null, conditional deletes |
//! | [`grouping`] | a column with the transaction | transactions |
//! | [`conditions`] | `expected`, `nx`, `if_match` | compare-and-sets, [`KeyMetadata`]s |
//! | [`expiry`] | `ttl`, `lease` | [`KeyMetadata`]s |
//! | [`ranges`] | ranges and lists of keys | transactions over all keys concerned |
//! | [`unrecognized`] | everything else | a list in the verdict, or a refusal with `--strict` |
//!
//! Only names in the [vocabulary](crate::history::vocabulary) or in `--fields` are interpreted. If
//! a name can mean two things, normalisation records a [`FieldAmbiguity`]. The file is then read
//! once for each meaning, and the verdict is unknown if the two results differ.
//!
//! [`KeyMetadata`]: crate::history::annotations::KeyMetadata

mod absence;
mod conditions;
mod entries;
mod expiry;
pub(super) mod functions;
mod grouping;
pub(super) mod nested;
mod ranges;
pub(super) mod unrecognized;

use std::cell::RefCell;
use std::sync::Arc;

use rustc_hash::FxHashMap;

pub(super) use self::ranges::is_batch_read;
use super::records::json_to_name;
use super::text::FileAmbiguities;
use super::{FieldMapping, HistoryFormat};
use crate::escape::printable;
use crate::history::History;
use crate::history::annotations::UncheckedField;
use crate::history::error::{HistoryReadError, ReadErrorKind};
use crate::history::extra_fields::ExtraFields;
use crate::history::operation::{NEVER_NS, OpFunction, Operation, Outcome, SmallId};
use crate::history::pairing;
use crate::history::values::{DEPTH_MAX, ValueId};
use crate::history::vocabulary::{VocabularyTerm, response_codes};

/// Maximum length of a name from the file when it is quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// Two alternative `--fields` items that resolve an ambiguous field, the more likely one first.
pub(super) type FieldAmbiguity = [String; 2];

/// The inputs of normalisation other than the history.
#[derive(Clone, Copy)]
pub(super) struct NormalizeContext<'a> {
    pub(super) mapping: &'a FieldMapping,
    pub(super) format: HistoryFormat,
    pub(super) ambiguities: &'a FileAmbiguities,
    /// The first ambiguity found. Normalisation continues with its more likely meaning.
    pub(super) first_ambiguity: &'a RefCell<Option<FieldAmbiguity>>,
}

/// Returns whether [`apply`] has anything to do. Looks only at name tables, not at operations.
pub(super) fn is_needed(history: &History, mapping: &FieldMapping) -> bool {
    let table = history.extra_field_table();
    let is_applied = |name: &str| {
        field_term(name, mapping).is_some()
            || is_status_field(name, &table, mapping)
            || mapping.is_key(name)
    };
    !history.is_native()
        && (history.extra_field_names().any(is_applied)
            || history.functions.iter().any(|name| name == "delete" || ranges::is_batch(name))
            || history.error_kinds.iter().any(|kind| response_term(kind, mapping).is_some()))
}

/// Applies the meaning of all recognised fields and responses to the history.
///
/// # Errors
/// Fails if a value is nested too deeply or the ranges cover too many keys.
pub(super) fn apply(
    history: &mut History,
    context: NormalizeContext<'_>,
) -> Result<(), HistoryReadError> {
    if !is_needed(history, context.mapping) {
        return Ok(());
    }
    let table = history.extra_field_table();
    let term = |name: &str| Some((name.to_owned(), field_term(name, context.mapping)?));
    let fields = FieldTerms { terms: table.names().filter_map(term).collect(), table };
    let mut pass = Normalizer {
        is_key_value: functions::is_key_value_history(history),
        info_times: fields.table.info_times().iter().copied().collect(),
        may_have_ranges: ranges::may_have_multi_key_operations(history, &fields, context.mapping),
        fields: &fields,
        history,
        context,
        lists_may_be_several_keys: false,
    };
    pass.lists_may_be_several_keys = pass.may_have_ranges && pass.do_key_lists_match_values();
    pass.apply_absence();
    if !pass.group_transactions()? {
        pass.apply_delete_results();
        pass.apply_conditions()?;
        pass.apply_expiry();
        pass.apply_ranges()?;
    }
    pass.finish();
    Ok(())
}

/// Returns whether an extra field holds the status or the error of its operation.
fn is_status_field(name: &str, table: &ExtraFields, mapping: &FieldMapping) -> bool {
    !mapping.ignores(name)
        && (mapping.is_status(name) || table.status_names.iter().any(|it| it == name))
}

fn field_term(name: &str, mapping: &FieldMapping) -> Option<VocabularyTerm> {
    let named = mapping.term(name).filter(|term| term.is_field());
    named.or_else(|| VocabularyTerm::from_field(name)).filter(|_| !mapping.ignores(name))
}

/// Returns the meaning of a status or error text, and the word in the text that carries it.
fn response_term<'t>(text: &'t str, mapping: &FieldMapping) -> Option<(VocabularyTerm, &'t str)> {
    if response_codes(text).any(|word| mapping.maps_to_fail_or_info(word)) {
        return None;
    }
    response_codes(text).find_map(|word| {
        let named = mapping
            .term(word)
            .filter(|term| matches!(term, VocabularyTerm::Absent | VocabularyTerm::Mismatch));
        Some((named.or_else(|| VocabularyTerm::from_response(word))?, word))
    })
}

/// The extra fields of a file, and the vocabulary term of each recognised field name.
struct FieldTerms {
    table: Arc<ExtraFields>,
    terms: FxHashMap<String, VocabularyTerm>,
}

/// The name and JSON value of one extra field of an operation.
#[derive(Debug, Clone, Copy)]
struct OperationField<'a> {
    name: &'a str,
    json: &'a str,
}

impl OperationField<'_> {
    /// Returns whether the value enables the feature. Many recorders write every field, even if
    /// unused.
    fn is_set(self) -> bool {
        !matches!(self.json, "null" | "false" | "\"\"" | "0" | "\"0\"" | "-1")
    }
}

impl FieldTerms {
    fn has_any(&self, terms: &[VocabularyTerm]) -> bool {
        self.terms.values().any(|term| terms.contains(term))
    }

    /// Returns the operation's field with this meaning, preferring one that is not null.
    fn get(&self, operation: &Operation, term: VocabularyTerm) -> Option<OperationField<'_>> {
        let fields = self
            .table
            .operation_fields(operation)
            .map(|(name, json)| OperationField { name, json });
        let fields = fields.filter(|field| self.terms.get(field.name) == Some(&term));
        fields.max_by_key(|field| field.json != "null")
    }

    fn get_by_name(&self, operation: &Operation, name: &str) -> Option<OperationField<'_>> {
        let fields = self
            .table
            .operation_fields(operation)
            .map(|(name, json)| OperationField { name, json });
        fields.filter(|field| field.name == name).max_by_key(|field| field.json != "null")
    }
}

/// The state of the normalisation of one history.
struct Normalizer<'a> {
    history: &'a mut History,
    context: NormalizeContext<'a>,
    fields: &'a FieldTerms,
    /// Whether all known functions in the history belong to a key-value store.
    is_key_value: bool,
    /// Whether any field or function name may denote a multi-key operation.
    may_have_ranges: bool,
    /// Whether a list in the key field may denote several keys rather than one composite key.
    lists_may_be_several_keys: bool,
    /// Completion time of each `info` event, by line number.
    info_times: FxHashMap<u64, u64>,
}

impl<'a> Normalizer<'a> {
    fn record_ambiguity(&self, likely: String, other: String) {
        self.context.first_ambiguity.borrow_mut().get_or_insert([likely, other]);
    }

    /// Returns the operation's field with this meaning, and marks the field as applied.
    fn use_field(
        &mut self,
        operation: &Operation,
        term: VocabularyTerm,
    ) -> Option<OperationField<'a>> {
        let field = self.fields.get(operation, term)?;
        self.mark_applied(field.name);
        Some(field)
    }

    fn mark_applied(&mut self, name: &str) {
        let applied = &mut self.history.annotations_mut().applied_fields;
        if !applied.contains(name) {
            applied.insert(name.to_owned());
        }
    }

    /// Returns whether `--fields` defines the meaning of this name.
    fn is_user_mapped(&self, name: &str) -> bool {
        self.context.mapping.term(name).is_some()
    }

    /// Returns the meaning of an operation's status or error, and the word that carries it.
    fn classify_response(&mut self, operation: &Operation) -> Option<(VocabularyTerm, String)> {
        let mapping = self.context.mapping;
        let owned =
            |text: &str| response_term(text, mapping).map(|(term, it)| (term, it.to_owned()));
        for (name, json) in self.fields.table.operation_fields(operation) {
            if let Some(answer) = is_status_field(name, &self.fields.table, mapping)
                .then(|| owned(&json_to_name(json)))
                .flatten()
            {
                self.mark_applied(name);
                return Some(answer);
            }
        }
        owned(self.history.error_kind(operation)?)
    }

    /// Sets a definite outcome on an operation. Returns false, and changes nothing, if the time of
    /// the response is unknown.
    fn set_outcome(&self, operation: &mut Operation, outcome: Outcome) -> bool {
        if operation.returned_ns == NEVER_NS {
            let time_ns = operation.complete_line().and_then(|line| self.info_times.get(&line));
            let Some(&time_ns) = time_ns else { return false };
            operation.returned_ns = time_ns;
        }
        operation.outcome = outcome;
        true
    }

    fn mark_failed(&mut self, operation: &mut Operation, kind: &str) {
        if self.set_outcome(operation, Outcome::Fail) {
            operation.observed = ValueId::NONE;
            operation.error_kind = pairing::intern_error_kind(self.history, kind);
        }
    }

    /// Returns the value that represents a missing key in this format.
    fn absent_value(&mut self) -> ValueId {
        match self.context.format {
            HistoryFormat::PorcupineKv => {
                self.history.values.intern("\"\"").unwrap_or(ValueId::NULL)
            }
            _ => ValueId::NULL,
        }
    }

    fn intern(&mut self, json: &str, operation: &Operation) -> Result<ValueId, HistoryReadError> {
        self.history.values.intern(json).map_err(|_| HistoryReadError {
            line: operation.invoke_line(),
            column: None,
            operation: None,
            kind: ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX },
        })
    }

    fn is_delete(&self, operation: &Operation) -> bool {
        self.history.function(operation) == "delete"
    }

    /// Returns whether an operation is a write, compare-and-set or delete on a key-value store.
    fn is_key_mutation(&self, operation: &Operation) -> bool {
        self.is_key_value
            && (matches!(operation.f, OpFunction::Write | OpFunction::Cas)
                || self.is_delete(operation))
    }

    /// Turns an operation into a transaction with these invoked and completed micro-operations.
    fn make_transaction(
        &mut self,
        operation: &mut Operation,
        invoked: &[String],
        completed: &[String],
    ) -> Result<(), HistoryReadError> {
        let txn = SmallId::new(self.history.functions.intern("txn"));
        operation.f = txn.map_or(operation.f, OpFunction::Other);
        operation.key = None;
        operation.argument = self.intern(&format!("[{}]", invoked.join(",")), operation)?;
        operation.observed = match operation.outcome {
            Outcome::Ok => self.intern(&format!("[{}]", completed.join(",")), operation)?,
            Outcome::Fail | Outcome::Unknown => ValueId::NONE,
        };
        Ok(())
    }

    /// Records that an operation has a recognised field whose meaning no checker can apply to it.
    fn report_unchecked(
        &mut self,
        operation: &Operation,
        field: OperationField<'_>,
        term: VocabularyTerm,
    ) {
        let (what, may_forbid, may_excuse) = match term {
            VocabularyTerm::Ttl | VocabularyTerm::TtlMs | VocabularyTerm::Lease => {
                ("an expiry time", false, true)
            }
            VocabularyTerm::Transaction => ("a transaction", true, true),
            VocabularyTerm::RangeEnd | VocabularyTerm::RangeLast | VocabularyTerm::Prefix => {
                ("a key range", true, true)
            }
            VocabularyTerm::Keys => ("a list of keys", true, true),
            _ => ("a condition", true, false),
        };
        let reason = format!(
            "the field `{}` on line {} looks like {what}, which Squall cannot check on a `{}` \
             operation",
            printable(field.name, SHOWN_CHARS_MAX),
            operation.invoke_line(),
            printable(self.history.function(operation), SHOWN_CHARS_MAX),
        );
        let name = field.name.to_owned();
        let field = UncheckedField {
            name,
            reason,
            may_hide_violation: may_forbid,
            may_explain_violation: may_excuse,
        };
        self.history.annotations_mut().record_unchecked(field);
    }

    /// Turns the remaining deletes into writes of the absent value, and prunes the function table.
    fn finish(&mut self) {
        let absent = self.absent_value();
        for index in 0..self.history.operations.len() {
            if self.is_delete(&self.history.operations[index]) {
                let delete = self.history.operations[index];
                self.history.annotations_mut().record_origin(&delete, "a `delete`");
                let operation = &mut self.history.operations[index];
                (operation.f, operation.argument) = (OpFunction::Write, absent);
                if operation.outcome == Outcome::Ok {
                    operation.observed = absent;
                }
            }
        }
        functions::drop_unused_names(self.history);
    }
}

/// Formats one micro-operation as JSON text.
fn format_micro_op(f: &str, key: &str, value: &str) -> String {
    format!("[\"{f}\",{},{value}]", serde_json::Value::from(key))
}
