//! Normalisation interprets the extra fields and the responses in a history from another tool,
//! whichever reader parsed it.
//!
//! | module | turns | into |
//! |---|---|---|
//! | [`functions`] | other names of functions, ignored functions | Squall's names |
//! | [`nested`] | `"options":{"nx":true}` | the field `options.nx` |
//! | [`absence`] | 404, `found: false`, the result of a delete | reads of null, conditional deletes |
//! | [`refusals`] | `"swapped":false` | failed updates |
//! | [`set_results`] | `true` or `false` from a set's `add` | `{"changed":true}` |
//! | [`grouping`] | a column with the transaction | transactions |
//! | [`conditions`] | `expected`, `nx`, `if_match` | compare-and-sets, [`KeyMetadata`]s |
//! | [`expiry`] | `ttl`, `lease` | [`KeyMetadata`]s |
//! | [`ranges`] | ranges and lists of keys | transactions over all keys concerned |
//! | [`unrecognized`] | everything else | a list in the verdict, or a refusal with `--strict` |
//!
//! Only names in the [vocabulary](squall_history::vocabulary) or in `--fields` are interpreted. If
//! a name can mean two things, normalisation records a [`AlternativeFieldMappings`]. The file is
//! then read once for each meaning, and the verdict is unknown if the two results differ.
//!
//! [`KeyMetadata`]: squall_history::annotations::KeyMetadata

mod absence;
mod conditions;
mod entries;
mod expiry;
pub(super) mod functions;
mod grouping;
mod key_range;
pub(super) mod nested;
mod ranges;
mod refusals;
mod set_results;
pub(super) mod unrecognized;

use std::cell::RefCell;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use squall_history::History;
use squall_history::annotations::UnsupportedField;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::escape::printable;
use squall_history::extra_fields::ExtraFields;
use squall_history::operation::{NEVER_NS, OpFunction, Operation, Outcome, SmallNameId};
use squall_history::pairing;
use squall_history::values::{DEPTH_MAX, ValueId};
use squall_history::vocabulary::{FieldMeaning, response_codes};

pub use self::grouping::is_transaction_control;
pub(super) use self::ranges::is_batch_read;
pub(super) use self::set_results::is_set_history;
use super::records::json_to_name;
use super::text::ImportAmbiguities;
use super::{FieldMapping, HistoryFormat};

/// Maximum length of a name from the file when it is quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// The pseudo field name that stands for an update's result in the `--fields` option, whatever the
/// file calls that field.
const RESULT: &str = "result";

/// The two ways to interpret an ambiguous field, each as an argument for `--fields`, such as
/// `["unit=ns", "unit=ms"]`. The more likely interpretation comes first.
pub(super) type AlternativeFieldMappings = [String; 2];

/// The inputs of normalisation other than the history.
#[derive(Clone, Copy)]
pub(super) struct NormalizeOptions<'a> {
    pub(super) mapping: &'a FieldMapping,
    pub(super) format: HistoryFormat,
    pub(super) ambiguities: &'a ImportAmbiguities,
    /// Receives the first case in which the file can be interpreted in two ways. Normalisation then
    /// continues with the more likely interpretation.
    pub(super) first_ambiguity: &'a RefCell<Option<AlternativeFieldMappings>>,
}

/// Returns whether [`normalize_history`] has anything to do. The test is cheap, because it looks
/// only at the distinct field, function and error names, and at the results of a set's updates.
pub(super) fn needs_normalization(history: &History, mapping: &FieldMapping) -> bool {
    let table = history.shared_extra_fields();
    let is_applied = |name: &str| {
        meaning_of_field(name, mapping).is_some()
            || is_status_or_error_field(name, &table, mapping)
            || mapping.is_key_field(name)
    };
    !history.is_recorded_by_squall()
        && (history.extra_field_names().any(is_applied)
            || mapping.name_with_meaning(FieldMeaning::Absent).is_some()
            || history
                .functions
                .iter()
                .any(|name| name == "delete" || ranges::is_multi_key_function(name))
            || history
                .error_kinds
                .iter()
                .any(|kind| classify_response_text(kind, mapping).is_some())
            || !set_results::returned_flags(history, mapping).is_empty())
}

/// Rewrites another tool's history into operations that Squall can check, using its recognised
/// fields and responses. For example, a write with an expected value becomes a compare-and-set.
///
/// # Errors
/// Fails if a value is nested too deeply, or if range operations cover too many keys.
pub(super) fn normalize_history(
    history: &mut History,
    context: NormalizeOptions<'_>,
) -> Result<(), HistoryReadError> {
    if !needs_normalization(history, context.mapping) {
        return Ok(());
    }
    let table = history.shared_extra_fields();
    let term = |name: &str| Some((name.to_owned(), meaning_of_field(name, context.mapping)?));
    let fields = RecognizedFields { meanings: table.names().filter_map(term).collect(), table };
    let mut pass = Normalizer {
        is_key_value: functions::is_key_value_history(history),
        info_times: fields.table.info_completion_times().iter().copied().collect(),
        may_have_ranges: ranges::may_contain_multi_key_operations(
            history,
            &fields,
            context.mapping,
        ),
        fields: &fields,
        history,
        context,
        lists_may_be_several_keys: false,
    };
    pass.lists_may_be_several_keys = pass.may_have_ranges && pass.key_lists_match_value_lists();
    pass.normalize_not_found_results();
    pass.apply_mismatches();
    pass.apply_refusals();
    pass.apply_effect_flags();
    pass.interpret_set_results();
    if !pass.group_transactions()? {
        pass.interpret_delete_results();
        pass.apply_conditions()?;
        pass.apply_expiry();
        pass.convert_multi_key_operations_to_txns()?;
    }
    pass.finish();
    Ok(())
}

/// Returns whether an extra field holds the status or the error of its operation.
fn is_status_or_error_field(
    field_name: &str,
    extra_fields: &ExtraFields,
    mapping: &FieldMapping,
) -> bool {
    !mapping.ignores(field_name)
        && (mapping.is_status_field(field_name)
            || extra_fields.status_names.iter().any(|it| it == field_name))
}

fn meaning_of_field(name: &str, mapping: &FieldMapping) -> Option<FieldMeaning> {
    let named = mapping.meaning_of(name).filter(|term| term.is_for_field_name());
    named.or_else(|| FieldMeaning::from_field(name)).filter(|_| !mapping.ignores(name))
}

/// Recognises a status or error text such as "404 Not Found". Returns its meaning, and the word
/// from which it was recognised.
fn classify_response_text<'t>(
    text: &'t str,
    mapping: &FieldMapping,
) -> Option<(FieldMeaning, &'t str)> {
    if response_codes(text).any(|word| mapping.maps_to_fail_or_info(word)) {
        return None;
    }
    response_codes(text).find_map(|word| {
        let named = mapping
            .meaning_of(word)
            .filter(|term| matches!(term, FieldMeaning::Absent | FieldMeaning::Mismatch));
        Some((named.or_else(|| FieldMeaning::from_response_text(word))?, word))
    })
}

/// The non-standard fields of a history file, and what each recognised name means. For example, a
/// field called `ttl` holds a time to live.
struct RecognizedFields {
    table: Arc<ExtraFields>,
    meanings: FxHashMap<String, FieldMeaning>,
}

/// The name and JSON value of one extra field of an operation.
#[derive(Debug, Clone, Copy)]
struct OperationField<'a> {
    name: &'a str,
    json: &'a str,
}

impl OperationField<'_> {
    /// Returns whether the value is something other than `null`, `false`, `""`, 0 or -1. Many
    /// recorders write every field, and fill the unused ones with such a value.
    fn has_non_default_value(self) -> bool {
        !matches!(self.json, "null" | "false" | "\"\"" | "0" | "\"0\"" | "-1")
    }
}

impl RecognizedFields {
    fn has_any_meaning(&self, meanings: &[FieldMeaning]) -> bool {
        self.meanings.values().any(|term| meanings.contains(term))
    }

    /// Returns the operation's field with this meaning, preferring one that is not null.
    fn find_by_meaning(
        &self,
        operation: &Operation,
        meaning: FieldMeaning,
    ) -> Option<OperationField<'_>> {
        let fields = self
            .table
            .operation_fields(operation)
            .map(|(name, json)| OperationField { name, json });
        let fields = fields.filter(|field| self.meanings.get(field.name) == Some(&meaning));
        fields.max_by_key(|field| field.json != "null")
    }

    fn find_by_name(&self, operation: &Operation, name: &str) -> Option<OperationField<'_>> {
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
    context: NormalizeOptions<'a>,
    fields: &'a RecognizedFields,
    /// Whether all known functions in the history belong to a key-value store.
    is_key_value: bool,
    /// Whether the history may contain range or batch operations, judging by its field and function
    /// names.
    may_have_ranges: bool,
    /// Whether a key such as `["a", "b"]` may mean two keys rather than one composite key.
    lists_may_be_several_keys: bool,
    /// Maps the line number of each `info` (indeterminate) completion to its timestamp.
    info_times: FxHashMap<u64, u64>,
}

impl<'a> Normalizer<'a> {
    fn record_ambiguity(&self, likely_mapping: String, alternative_mapping: String) {
        self.context
            .first_ambiguity
            .borrow_mut()
            .get_or_insert([likely_mapping, alternative_mapping]);
    }

    /// Returns the operation's field that has this `meaning`, and records that normalisation has
    /// interpreted that field.
    fn find_field_and_mark_used(
        &mut self,
        operation: &Operation,
        meaning: FieldMeaning,
    ) -> Option<OperationField<'a>> {
        let field = self.fields.find_by_meaning(operation, meaning)?;
        self.mark_field_used(field.name);
        Some(field)
    }

    fn mark_field_used(&mut self, field_name: &str) {
        let applied = &mut self.history.annotations_mut().applied_fields;
        if !applied.contains(field_name) {
            applied.insert(field_name.to_owned());
        }
    }

    /// Returns whether `--fields` defines the meaning of this name.
    fn is_defined_by_fields_option(&self, name: &str) -> bool {
        self.context.mapping.meaning_of(name).is_some()
    }

    /// Classifies an operation's status or error text, for example as "key not found". Returns that
    /// meaning, and the word in the text from which it was recognised.
    fn classify_status_or_error(
        &mut self,
        operation: &Operation,
    ) -> Option<(FieldMeaning, String)> {
        let mapping = self.context.mapping;
        let owned = |text: &str| {
            classify_response_text(text, mapping).map(|(term, it)| (term, it.to_owned()))
        };
        for (name, json) in self.fields.table.operation_fields(operation) {
            if let Some(answer) = is_status_or_error_field(name, &self.fields.table, mapping)
                .then(|| owned(&json_to_name(json)))
                .flatten()
            {
                self.mark_field_used(name);
                return Some(answer);
            }
        }
        owned(self.history.error_kind(operation)?)
    }

    /// Marks an operation as succeeded or failed. Returns `false`, and changes nothing, if its
    /// completion time is unknown.
    fn try_set_ok_or_fail(&self, operation: &mut Operation, outcome: Outcome) -> bool {
        if operation.returned_ns == NEVER_NS {
            let time_ns = operation.complete_line().and_then(|line| self.info_times.get(&line));
            let Some(&time_ns) = time_ns else { return false };
            operation.returned_ns = time_ns;
        }
        operation.outcome = outcome;
        true
    }

    fn mark_failed(&mut self, operation: &mut Operation, error_kind: &str) {
        if self.try_set_ok_or_fail(operation, Outcome::Fail) {
            operation.observed = ValueId::NONE;
            operation.error_kind = pairing::intern_error_kind(self.history, error_kind);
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

    /// Rewrites `operation` as a `txn` operation. Each micro-operation is JSON text, given once as
    /// it was invoked and once as it completed, with the result of a read filled in.
    fn convert_to_transaction(
        &mut self,
        operation: &mut Operation,
        invoked_micro_ops: &[String],
        completed_micro_ops: &[String],
    ) -> Result<(), HistoryReadError> {
        let txn = SmallNameId::new(self.history.functions.intern("txn"));
        operation.f = txn.map_or(operation.f, OpFunction::Other);
        operation.key = None;
        operation.argument =
            self.intern(&format!("[{}]", invoked_micro_ops.join(",")), operation)?;
        operation.observed = match operation.outcome {
            Outcome::Ok => {
                self.intern(&format!("[{}]", completed_micro_ops.join(",")), operation)?
            }
            Outcome::Fail | Outcome::Unknown => ValueId::NONE,
        };
        Ok(())
    }

    /// Records that an operation has a field, such as a TTL or a condition, that Squall recognises
    /// but cannot check on this kind of operation.
    fn report_uncheckable_field(
        &mut self,
        operation: &Operation,
        field: OperationField<'_>,
        meaning: FieldMeaning,
    ) {
        let (what, may_forbid, may_excuse) = match meaning {
            FieldMeaning::Ttl | FieldMeaning::TtlMs | FieldMeaning::Lease => {
                ("an expiry time", false, true)
            }
            FieldMeaning::Transaction => ("a transaction", true, true),
            FieldMeaning::RangeEnd | FieldMeaning::RangeLast | FieldMeaning::Prefix => {
                ("a key range", true, true)
            }
            FieldMeaning::Keys => ("a list of keys", true, true),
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
        let field = UnsupportedField {
            name,
            reason,
            may_hide_violation: may_forbid,
            may_cause_false_positive: may_excuse,
        };
        self.history.annotations_mut().record_unsupported_field(field);
    }

    /// Completes normalisation: turns each remaining delete into a write of the value that stands
    /// for a missing key, and drops the function names that are no longer used.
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
        functions::drop_unused_function_names(self.history);
    }
}

/// Formats one micro-operation as JSON text.
fn format_micro_op(f: &str, key: &str, value: &str) -> String {
    format!("[\"{f}\",{},{value}]", serde_json::Value::from(key))
}
