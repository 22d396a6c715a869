//! Applies a non-null initial register value. The checkers always start from null, so the initial
//! value is rewritten to null, and a real null to a placeholder.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::micro_operations::{MicroOpKind, parse_micro_ops};
use squall_history::operation::{KeyId, OpFunction, Operation, Outcome, SmallNameId};
use squall_history::value_text::REAL_NULL;
use squall_history::values::{DEPTH_MAX, ValueId};
use squall_history::{History, replace_nulls};

use super::transactions::{TXN, rewrite_micro_ops};
use super::{InterpretContext, error_at_line};
use crate::HistoryFormat;
use crate::edn::EdnForm;
use crate::edn::json::form_to_json;

/// Functions besides read, write and cas that a register history may contain.
const REGISTER_FUNCTIONS: [&str; 2] = [TXN, "append"];

/// The keys that are appended to. They always start empty, whatever the initial value is.
#[derive(Default)]
pub(super) struct AppendedKeys {
    /// Keys of single-key `append` operations.
    pub(super) keys: FxHashSet<Option<KeyId>>,
    /// Keys that transactions append to, as JSON text.
    pub(super) txn_keys: FxHashSet<String>,
}

impl AppendedKeys {
    pub(super) fn from_history(history: &History) -> AppendedKeys {
        let mut appended = AppendedKeys::default();
        if [TXN, "append"].into_iter().all(|f| history.functions.find(f).is_none()) {
            return appended;
        }
        for operation in &history.operations {
            match history.function(operation) {
                "append" => drop(appended.keys.insert(operation.key)),
                TXN => {
                    let text = history.value(operation.argument);
                    let parts = parse_micro_ops(&text).unwrap_or_default().into_iter();
                    let keys = parts
                        .filter(|[f, ..]| is_append_micro_op(f))
                        .map(|[_, key, _]| key.to_owned());
                    appended.txn_keys.extend(keys);
                }
                _ => {}
            }
        }
        appended
    }

    /// Returns whether `history` uses a key that no operation appends to.
    fn has_key_without_appends(&self, history: &History) -> bool {
        history.operations.iter().any(|operation| {
            let txn_has_register = || {
                let text = history.value(operation.argument);
                parse_micro_ops(&text)
                    .unwrap_or_default()
                    .iter()
                    .any(|[_, key, _]| !self.txn_keys.contains(*key))
            };
            match history.function(operation) {
                TXN => txn_has_register(),
                _ => !self.keys.contains(&operation.key),
            }
        })
    }
}

/// Rewrites the history so that registers start at the value given by `--init`, or at the format's
/// default. Returns a note for the user if reads of null had to be ignored.
///
/// # Errors
/// If the history has non-register operations, or every key is appended to.
pub(super) fn apply_initial_register_value(
    history: &mut History,
    context: InterpretContext<'_>,
) -> Result<Option<String>, HistoryReadError> {
    let requested = context.options.initial.as_ref().map(|initial| match &initial.0 {
        EdnForm::Symbol(text) if text == "null" => "null".to_owned(),
        // The shell strips the quotes from a string, so it is parsed as a symbol.
        EdnForm::Symbol(text) => form_to_json(&EdnForm::Text(text.clone())),
        other => form_to_json(other),
    });
    // Porcupine's stores hold an empty string before any write.
    let format_default =
        || (context.format == HistoryFormat::PorcupineKv).then(|| "\"\"".to_owned());
    let Some(initial) =
        requested.clone().or_else(format_default).filter(|initial| initial != "null")
    else {
        normalize_empty_appends(history);
        return Ok(None);
    };
    if let Some(counted) = requested
        .as_ref()
        .and_then(|requested| requested.parse().ok())
        .and_then(|first| with_initial_count(history, first))
    {
        *history = counted;
        return Ok(None);
    }
    if requested.is_some() {
        check_initial_applies(history, &initial)?;
    }
    let nulls = null_read_semantics(context.format);
    let n_dropped = encode_initial_value_as_null(history, &initial, nulls)?;
    Ok((n_dropped > 0 && requested.is_some()).then(|| {
        let reads = if n_dropped == 1 {
            "1 read of nil was"
        } else {
            &*format!("{n_dropped} reads of nil were")
        };
        format!(
            "{reads} ignored, because this format uses nil both for an empty register and for a \
             read whose result was not recorded"
        )
    }))
}

/// Names of the functions that change a counter.
pub(super) const COUNTER_FUNCTIONS: [&str; 5] = ["add", "inc", "dec", "increment", "decrement"];

fn has_only_counter_operations(history: &History) -> bool {
    let is_counter_operation = |operation: &Operation| match operation.f {
        OpFunction::Read => operation
            .observed()
            .is_none_or(|seen| seen == ValueId::NULL || seen.integer().is_some()),
        OpFunction::Other(_) => COUNTER_FUNCTIONS.contains(&history.function(operation)),
        OpFunction::Write => operation.argument.integer().is_some(),
        OpFunction::Cas => false,
    };
    !history.functions.is_empty() && history.operations.iter().all(is_counter_operation)
}

/// Returns the history with every counter starting at `first`, by prepending an addition. Returns
/// `None` if the history has non-counter operations.
pub fn with_initial_count(history: &History, first: i64) -> Option<History> {
    if !has_only_counter_operations(history) {
        return None;
    }
    let mut history = history.clone();
    let add = SmallNameId::new(history.functions.intern("add"))?;
    let argument = ValueId::from_integer(first)?;
    let process =
        history.operations.iter().map(|operation| operation.process).max()?.checked_add(1)?;
    let keys: BTreeSet<Option<KeyId>> =
        history.operations.iter().map(|operation| operation.key).collect();
    let additions = keys.into_iter().zip(process..).map(|(key, process)| Operation {
        process,
        invoked_ns: 0,
        returned_ns: 0,
        argument,
        // The synthetic addition returns no counter value.
        observed: ValueId::NULL,
        key,
        f: OpFunction::Other(add),
        outcome: Outcome::Ok,
        ..history.operations[0]
    });
    let additions: Vec<Operation> = additions.collect();
    for addition in &additions {
        history.process_names.insert(addition.process, "(initial value)".into());
    }
    prepend_operations(&mut history, additions);
    Some(history)
}

/// Inserts `operations` at the start of the history, and adjusts the operation indices in
/// [`History::doubts`].
pub(super) fn prepend_operations(history: &mut History, operations: Vec<Operation>) {
    for doubt in &mut history.doubts {
        doubt.place += operations.len();
    }
    history.operations.splice(0..0, operations);
}

/// The meaning of a read of null when registers have a non-null initial value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NullReadSemantics {
    /// A read that returns null really observed null, which differs from the initial value.
    Seen,
    /// A read that returns null carries no information and is ignored. This matches Knossos, which
    /// accepts such a read in every state.
    Unsaid,
}

pub(super) fn null_read_semantics(format: HistoryFormat) -> NullReadSemantics {
    match format {
        HistoryFormat::Edn | HistoryFormat::PorcupineKv | HistoryFormat::JepsenLog => {
            NullReadSemantics::Unsaid
        }
        _ => NullReadSemantics::Seen,
    }
}

/// Treats `""` as null on keys that are appended to, since stores report an empty key either way.
fn normalize_empty_appends(history: &mut History) {
    if history.functions.find("append").is_none() {
        return;
    }
    let appended = AppendedKeys::from_history(history).keys;
    let Ok(empty) = history.values.intern("\"\"") else { return };
    if appended.is_empty() {
        return;
    }
    let is_null = |operation: &Operation| {
        operation.outcome == Outcome::Ok && operation.observed() == Some(ValueId::NULL)
    };
    if !history
        .operations
        .iter()
        .any(|operation| operation.f == OpFunction::Read && is_null(operation))
    {
        history.initial = Some("\"\"".into());
    }
    let on_appended =
        history.operations.iter_mut().filter(|operation| appended.contains(&operation.key));
    for operation in
        on_appended.filter(|operation| matches!(operation.f, OpFunction::Read | OpFunction::Write))
    {
        for value in [&mut operation.argument, &mut operation.observed] {
            if *value == empty {
                *value = ValueId::NULL;
            }
        }
    }
}

/// Returns the history with registers starting at `initial` instead of null, or `None` if an
/// initial value does not apply to it.
pub fn with_initial_value(
    history: &History,
    initial: &str,
    nulls: NullReadSemantics,
) -> Option<History> {
    let mut history = history.clone();
    check_initial_applies(&history, initial).ok()?;
    encode_initial_value_as_null(&mut history, initial, nulls).ok()?;
    Some(history)
}

fn is_append_micro_op(f: &str) -> bool {
    MicroOpKind::from_json(f) == Some(MicroOpKind::Append)
}

pub(super) fn is_read_micro_op(f: &str) -> bool {
    MicroOpKind::from_json(f) == Some(MicroOpKind::Read)
}

/// Replaces the value `initial` with null throughout the history, because the checkers assume that
/// registers start as null. Returns how many reads of null were dropped, as `nulls` may require.
fn encode_initial_value_as_null(
    history: &mut History,
    initial: &str,
    nulls: NullReadSemantics,
) -> Result<usize, HistoryReadError> {
    let mut n_dropped = 0;
    let too_deep = |_| error_at_line(1, ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX });
    let rewriter = InitialValueRewriter {
        initial: history.values.intern(initial).map_err(too_deep)?,
        null: history.values.intern(REAL_NULL).map_err(too_deep)?,
        json: initial.to_owned(),
        // An initial `""` applies to appended keys too, so none are exempt.
        appended: if initial == "\"\"" {
            AppendedKeys::default()
        } else {
            AppendedKeys::from_history(history)
        },
    };
    let txn = history.functions.find(TXN);
    for index in 0..history.operations.len() {
        let mut operation = history.operations[index];
        if rewriter.appended.keys.contains(&operation.key) {
            continue;
        }
        match operation.f {
            OpFunction::Read
                if nulls == NullReadSemantics::Unsaid
                    && operation.outcome == Outcome::Ok
                    && operation.observed() == Some(ValueId::NULL) =>
            {
                n_dropped += 1;
                operation.outcome = Outcome::Fail;
                operation.observed = ValueId::NONE;
                operation.error_kind = SmallNameId::new(history.error_kinds.intern("nil"));
            }
            OpFunction::Read => {
                if let Some(observed) = operation.observed() {
                    operation.observed = rewriter.rewrite_value(history, observed, false);
                }
            }
            OpFunction::Write | OpFunction::Cas => {
                let is_cas = operation.f == OpFunction::Cas;
                operation.argument = rewriter.rewrite_value(history, operation.argument, is_cas);
                if let Some(observed) = operation.observed() {
                    // A failed compare-and-set observes the register's value, not a pair.
                    let is_pair = is_cas && operation.outcome == Outcome::Ok;
                    operation.observed = rewriter.rewrite_value(history, observed, is_pair);
                }
            }
            OpFunction::Other(name) if Some(name.index()) == txn => {
                rewriter.rewrite_transaction(history, &mut operation)
            }
            OpFunction::Other(_) => {}
        }
        history.operations[index] = operation;
    }
    history.initial = Some(rewriter.json.into());
    Ok(n_dropped)
}

fn check_initial_applies(history: &History, initial: &str) -> Result<(), HistoryReadError> {
    let reject = |message: String| Err(error_at_line(1, ReadErrorKind::Meaning(message)));
    if let Some(other) = history.functions.iter().find(|name| !REGISTER_FUNCTIONS.contains(name)) {
        return reject(format!(
            "`--init` sets the initial value of registers, but this history contains `{}`, which \
             is not a register operation",
            squall_history::escape::printable(other, 40)
        ));
    }
    if initial != "\"\""
        && !history.operations.is_empty()
        && !AppendedKeys::from_history(history).has_key_without_appends(history)
    {
        return reject(
            "`--init` sets the initial value of registers, but every key in this history is \
             appended to, and such keys always start empty"
                .to_owned(),
        );
    }
    Ok(())
}

struct InitialValueRewriter {
    initial: ValueId,
    null: ValueId,
    json: String,
    appended: AppendedKeys,
}

impl InitialValueRewriter {
    fn rewrite_value(&self, history: &mut History, value: ValueId, is_cas_pair: bool) -> ValueId {
        match history.values.pair(value) {
            Some((expected, new)) if is_cas_pair => {
                let (expected, new) = (
                    self.rewrite_value(history, expected, false),
                    self.rewrite_value(history, new, false),
                );
                history.values.intern_pair(expected, new)
            }
            _ if value == self.initial => ValueId::NULL,
            _ if value == ValueId::NULL => self.null,
            _ if value.is_inline() => value,
            _ => {
                // A null nested in a value is not the initial value, and must not be displayed as
                // it.
                let text = replace_nulls(&history.value(value), REAL_NULL).into_owned();
                history.values.intern(&text).unwrap_or(value)
            }
        }
    }

    /// Rewrites a transaction's written values and read results. The arguments of reads stay null.
    fn rewrite_transaction(&self, history: &mut History, operation: &mut Operation) {
        let value = |json: &str| match json {
            "null" => REAL_NULL.to_owned(),
            json if json == self.json => "null".to_owned(),
            json => replace_nulls(json, REAL_NULL).into_owned(),
        };
        // Increments, deletes and appended keys do not depend on the initial value.
        let is_kept = |f: &str, key: &str| {
            matches!(MicroOpKind::from_json(f), Some(MicroOpKind::Add | MicroOpKind::Delete))
                || self.appended.txn_keys.contains(key)
        };
        operation.argument = rewrite_micro_ops(history, operation.argument, |[f, key, item]| {
            match is_read_micro_op(f) || is_kept(f, key) {
                true => format!("[{f},{key},{item}]"),
                false => format!("[{f},{key},{}]", value(item)),
            }
        });
        if let Some(observed) = operation.observed().filter(|_| operation.outcome == Outcome::Ok) {
            operation.observed =
                rewrite_micro_ops(history, observed, |[f, key, item]| match is_kept(f, key) {
                    true => format!("[{f},{key},{item}]"),
                    false => format!("[{f},{key},{}]", value(item)),
                });
        }
    }
}
