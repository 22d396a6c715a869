//! Normalisation interprets the extra fields and the responses in a history from another tool,
//! whichever reader parsed it.
//!
//! | module | turns | into |
//! |---|---|---|
//! | [`functions`] | other names of functions, ignored functions | Squall's names |
//! | [`nested`] | `"options":{"nx":true}` | the field `options.nx` |
//! | [`absence`] | 404, `found: false`, the result of a delete | reads of null, conditional deletes |
//! | [`grouping`] | a column with the transaction | transactions |
//! | [`conditions`] | `expected`, `nx`, `if_match` | compare-and-sets, [`KeyDetail`]s |
//! | [`expiry`] | `ttl`, `lease` | [`KeyDetail`]s |
//! | [`ranges`] | ranges and lists of keys | transactions over all keys concerned |
//! | [`leftovers`] | everything else | a list in the verdict, or a refusal with `--strict` |
//!
//! Only names in the [vocabulary](crate::history::vocabulary) or in `--fields` are interpreted. If
//! a name can mean two things, normalisation records a [`FieldAmbiguity`]. The file is then read
//! once for each meaning, and the verdict is unknown if the two results differ.
//!
//! [`KeyDetail`]: crate::history::annotations::KeyDetail

mod absence;
mod conditions;
mod entries;
mod expiry;
pub(super) mod functions;
mod grouping;
pub(super) mod leftovers;
pub(super) mod nested;
mod ranges;

use std::cell::RefCell;
use std::sync::Arc;

use rustc_hash::FxHashMap;

pub(super) use self::ranges::is_batch_read;
use super::records::name_of;
use super::text::Open;
use super::{FieldNames, Format};
use crate::escape::visible;
use crate::history::History;
use crate::history::annotations::UncheckedField;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::extra_fields::ExtraFields;
use crate::history::operation::{Function, NEVER_NS, Operation, Outcome, SmallId};
use crate::history::pairing;
use crate::history::values::{DEPTH_MAX, ValueId};
use crate::history::vocabulary::{Term, answer_words};

/// Maximum length of a name from the file when it is quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// Two alternative `--fields` items that resolve an ambiguous field, the more likely one first.
pub(super) type Question = [String; 2];

/// The inputs of normalisation other than the history.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) given: &'a FieldNames,
    pub(super) format: Format,
    pub(super) open: &'a Open,
    /// The first ambiguity found. Normalisation continues with its more likely meaning.
    pub(super) question: &'a RefCell<Option<Question>>,
}

/// Returns whether [`apply`] has anything to do. Looks only at name tables, not at operations.
pub(super) fn is_needed(history: &History, given: &FieldNames) -> bool {
    let table = history.extra_field_table();
    let is_applied = |name: &str| {
        field_term(name, given).is_some() || is_status(name, &table, given) || given.is_key(name)
    };
    !history.is_recorded()
        && (history.extra_field_names().any(is_applied)
            || history.functions.iter().any(|name| name == "delete" || ranges::is_batch(name))
            || history.error_kinds.iter().any(|kind| answer_term(kind, given).is_some()))
}

/// Applies the meaning of all recognised fields and responses to the history.
///
/// # Errors
/// Fails if a value is nested too deeply or the ranges cover too many keys.
pub(super) fn apply(history: &mut History, context: Context<'_>) -> Result<(), ReadError> {
    if !is_needed(history, context.given) {
        return Ok(());
    }
    let table = history.extra_field_table();
    let term = |name: &str| Some((name.to_owned(), field_term(name, context.given)?));
    let fields = Fields { terms: table.names().filter_map(term).collect(), table };
    let mut pass = Pass {
        is_key_value: functions::are_of_key_value_store(history),
        info_times: fields.table.info_times().iter().copied().collect(),
        may_have_ranges: ranges::may_occur(history, &fields, context.given),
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
fn is_status(name: &str, table: &ExtraFields, given: &FieldNames) -> bool {
    !given.ignores(name)
        && (given.is_status(name) || table.status_names.iter().any(|it| it == name))
}

fn field_term(name: &str, given: &FieldNames) -> Option<Term> {
    let named = given.term(name).filter(|term| term.is_field());
    named.or_else(|| Term::from_field(name)).filter(|_| !given.ignores(name))
}

/// Returns the meaning of a status or error text, and the word in the text that carries it.
fn answer_term<'t>(text: &'t str, given: &FieldNames) -> Option<(Term, &'t str)> {
    if answer_words(text).any(|word| given.calls_it_failure(word)) {
        return None;
    }
    answer_words(text).find_map(|word| {
        let named = given.term(word).filter(|term| matches!(term, Term::Absent | Term::Mismatch));
        Some((named.or_else(|| Term::from_answer(word))?, word))
    })
}

/// The extra fields of a file, and the vocabulary term of each recognised field name.
struct Fields {
    table: Arc<ExtraFields>,
    terms: FxHashMap<String, Term>,
}

/// The name and JSON value of one extra field of an operation.
#[derive(Debug, Clone, Copy)]
struct Field<'a> {
    name: &'a str,
    json: &'a str,
}

impl Field<'_> {
    /// Returns whether the value enables the feature. Many recorders write every field, even if
    /// unused.
    fn is_set(self) -> bool {
        !matches!(self.json, "null" | "false" | "\"\"" | "0" | "\"0\"" | "-1")
    }
}

impl Fields {
    fn has_any(&self, terms: &[Term]) -> bool {
        self.terms.values().any(|term| terms.contains(term))
    }

    /// Returns the operation's field with this meaning, preferring one that is not null.
    fn get(&self, operation: &Operation, term: Term) -> Option<Field<'_>> {
        let fields = self.table.of_operation(operation).map(|(name, json)| Field { name, json });
        let fields = fields.filter(|field| self.terms.get(field.name) == Some(&term));
        fields.max_by_key(|field| field.json != "null")
    }

    fn named(&self, operation: &Operation, name: &str) -> Option<Field<'_>> {
        let fields = self.table.of_operation(operation).map(|(name, json)| Field { name, json });
        fields.filter(|field| field.name == name).max_by_key(|field| field.json != "null")
    }
}

/// The state of the normalisation of one history.
struct Pass<'a> {
    history: &'a mut History,
    context: Context<'a>,
    fields: &'a Fields,
    /// Whether all known functions in the history belong to a key-value store.
    is_key_value: bool,
    /// Whether any field or function name may denote a multi-key operation.
    may_have_ranges: bool,
    /// Whether a list in the key field may denote several keys rather than one composite key.
    lists_may_be_several_keys: bool,
    /// Completion time of each `info` event, by line number.
    info_times: FxHashMap<u64, u64>,
}

impl<'a> Pass<'a> {
    fn ask(&self, likely: String, other: String) {
        self.context.question.borrow_mut().get_or_insert([likely, other]);
    }

    /// Returns the operation's field with this meaning, and marks the field as applied.
    fn take(&mut self, operation: &Operation, term: Term) -> Option<Field<'a>> {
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
    fn is_given(&self, name: &str) -> bool {
        self.context.given.term(name).is_some()
    }

    /// Returns the meaning of an operation's status or error, and the word that carries it.
    fn answer(&mut self, operation: &Operation) -> Option<(Term, String)> {
        let given = self.context.given;
        let owned = |text: &str| answer_term(text, given).map(|(term, it)| (term, it.to_owned()));
        for (name, json) in self.fields.table.of_operation(operation) {
            if let Some(answer) =
                is_status(name, &self.fields.table, given).then(|| owned(&name_of(json))).flatten()
            {
                self.mark_applied(name);
                return Some(answer);
            }
        }
        owned(self.history.error_kind(operation)?)
    }

    /// Sets a definite outcome on an operation. Returns false, and changes nothing, if the time of
    /// the response is unknown.
    fn complete(&self, operation: &mut Operation, outcome: Outcome) -> bool {
        if operation.returned_ns == NEVER_NS {
            let time_ns = operation.complete_line().and_then(|line| self.info_times.get(&line));
            let Some(&time_ns) = time_ns else { return false };
            operation.returned_ns = time_ns;
        }
        operation.outcome = outcome;
        true
    }

    fn fail(&mut self, operation: &mut Operation, kind: &str) {
        if self.complete(operation, Outcome::Fail) {
            operation.observed = ValueId::NONE;
            operation.error_kind = pairing::error_kind(self.history, kind);
        }
    }

    /// Returns the value that represents a missing key in this format.
    fn absent(&mut self) -> ValueId {
        match self.context.format {
            Format::PorcupineKv => self.history.values.intern("\"\"").unwrap_or(ValueId::NULL),
            _ => ValueId::NULL,
        }
    }

    fn intern(&mut self, json: &str, operation: &Operation) -> Result<ValueId, ReadError> {
        self.history.values.intern(json).map_err(|_| ReadError {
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
    fn is_key_change(&self, operation: &Operation) -> bool {
        self.is_key_value
            && (matches!(operation.f, Function::Write | Function::Cas) || self.is_delete(operation))
    }

    /// Turns an operation into a transaction with these invoked and completed micro-operations.
    fn make_transaction(
        &mut self,
        operation: &mut Operation,
        asked: &[String],
        seen: &[String],
    ) -> Result<(), ReadError> {
        let txn = SmallId::new(self.history.functions.intern("txn"));
        operation.f = txn.map_or(operation.f, Function::Other);
        operation.key = None;
        operation.argument = self.intern(&format!("[{}]", asked.join(",")), operation)?;
        operation.observed = match operation.outcome {
            Outcome::Ok => self.intern(&format!("[{}]", seen.join(",")), operation)?,
            Outcome::Fail | Outcome::Unknown => ValueId::NONE,
        };
        Ok(())
    }

    /// Records that an operation has a recognised field whose meaning no checker can apply to it.
    fn leave_unchecked(&mut self, operation: &Operation, field: Field<'_>, term: Term) {
        let (what, may_forbid, may_excuse) = match term {
            Term::Ttl | Term::TtlMs | Term::Lease => ("an expiry time", false, true),
            Term::Transaction => ("a transaction", true, true),
            Term::RangeEnd | Term::RangeLast | Term::Prefix => ("a key range", true, true),
            Term::Keys => ("a list of keys", true, true),
            _ => ("a condition", true, false),
        };
        let reason = format!(
            "the field `{}` on line {} looks like {what}, which Squall cannot check on a `{}` \
             operation",
            visible(field.name, SHOWN_CHARS_MAX),
            operation.invoke_line(),
            visible(self.history.function(operation), SHOWN_CHARS_MAX),
        );
        let name = field.name.to_owned();
        let field = UncheckedField { name, reason, may_forbid, may_excuse };
        self.history.annotations_mut().leave_unchecked(field);
    }

    /// Turns the remaining deletes into writes of the absent value, and prunes the function table.
    fn finish(&mut self) {
        let absent = self.absent();
        for index in 0..self.history.operations.len() {
            if self.is_delete(&self.history.operations[index]) {
                let delete = self.history.operations[index];
                self.history.annotations_mut().keep_origin(&delete, "a `delete`");
                let operation = &mut self.history.operations[index];
                (operation.f, operation.argument) = (Function::Write, absent);
                if operation.outcome == Outcome::Ok {
                    operation.observed = absent;
                }
            }
        }
        functions::drop_unused_names(self.history);
    }
}

/// Formats one micro-operation as JSON text.
fn step(f: &str, key: &str, value: &str) -> String {
    format!("[\"{f}\",{},{value}]", serde_json::Value::from(key))
}
