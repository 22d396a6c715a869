//! Converts plain reads, writes, compare-and-sets and appends into one transaction each.
//!
//! This allows a level to be checked across all keys. Each key on its own may satisfy a level that
//! the keys together violate.

use std::borrow::Cow;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::value::RawValue;

use super::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnHistoryError, TxnReadResult,
};
use super::from_history::{completion_of, new_txn_history_builder, parse_transactions};
use crate::history::History;
use crate::history::micro_operations::MicroOpKind;
use crate::history::operation::{OpFunction, Operation};
use crate::history::values::ValueId;

/// The operations of a history, converted to transactions.
#[derive(Debug, Clone)]
pub struct ConvertedOperations {
    /// The converted transactions, in invocation order.
    pub transactions: TxnHistory,
    /// Description of an indeterminate compare-and-set, if the history has one. The checker ignores
    /// its expected value. Violations are then still found, but an isolation level cannot be proved
    /// to hold.
    pub open: Option<String>,
    /// Number of failed compare-and-sets that did not report the value they saw. They give the
    /// checker no information.
    pub n_silent: usize,
}

/// Why operations cannot be converted to transactions. Messages are lower case, without a full
/// stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TxnConversionError {
    /// An operation is not a read, write, compare-and-set, append or a transaction of those.
    #[error("line {line}: `{function}` is not a read, a write, a compare-and-set or an append")]
    Function {
        /// The name of the unsupported function.
        function: String,
        /// The 1-based line number of the invocation.
        line: u64,
    },
    /// The converted transactions do not form a valid history.
    #[error(transparent)]
    Refused(#[from] TxnHistoryError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TextMicroOpKind {
    Read,
    Write,
    Append,
}

/// A read, write or append of one key, with the key and value still as text.
struct TextMicroOp<'h> {
    kind: TextMicroOpKind,
    key: Cow<'h, str>,
    value: Cow<'h, str>,
}

type KeyValueText = (String, String);

/// Converts a history of plain operations, possibly mixed with transactions. `starts_empty`
/// declares that the store was initially empty.
///
/// # Errors
/// Fails at the first unsupported operation, or if a key is used as both a register and a list.
pub fn convert_operations(
    history: &History,
    starts_empty: bool,
) -> Result<ConvertedOperations, TxnConversionError> {
    let converter = OperationConverter::new(history)?;
    let mut builder = new_txn_history_builder(history, starts_empty);
    let (mut open, mut n_silent) = (None, 0);
    for operation in &history.operations {
        let mut add_transaction = |accesses: &[TextMicroOp<'_>], outcome: Outcome| {
            accesses.iter().for_each(|access| converter.add_to_builder(&mut builder, access));
            builder.end(TxnCompletion { outcome, ..completion_of(operation) });
        };
        let accesses = converter.to_micro_ops(operation)?;
        let is_cas = operation.f == OpFunction::Cas;
        match operation.outcome {
            Outcome::Fail => {
                if let Some(seen) = operation.observed().filter(|_| is_cas) {
                    add_transaction(
                        &[converter.build_micro_op(operation, TextMicroOpKind::Read, seen)],
                        Outcome::Ok,
                    );
                }
                n_silent += usize::from(is_cas && operation.observed().is_none());
                // If another operation wrote the same value, reads are attributed to that one.
                let is_sole_writer =
                    |access: &TextMicroOp<'_>| converter.n_possible_writers_of_value(access) == 0;
                let writes: Vec<TextMicroOp<'_>> = accesses
                    .into_iter()
                    .filter(|access| access.kind != TextMicroOpKind::Read && is_sole_writer(access))
                    .collect();
                if !writes.is_empty() {
                    add_transaction(&writes, Outcome::Fail);
                }
            }
            // A compare-and-set whose write was observed must have read its expected value.
            Outcome::Unknown
                if is_cas
                    && accesses.last().is_some_and(|new| converter.was_value_observed(new)) =>
            {
                if accesses
                    .last()
                    .is_some_and(|new| converter.n_possible_writers_of_value(new) == 1)
                {
                    add_transaction(&accesses, Outcome::Ok);
                } else {
                    open.get_or_insert_with(|| {
                        format!(
                            "cannot determine whether the compare-and-set on line {} took effect, \
                             because other operations wrote the same value",
                            operation.invoke_line()
                        )
                    });
                    add_transaction(&accesses[1..], Outcome::Unknown);
                }
            }
            Outcome::Unknown => {
                let writes: Vec<TextMicroOp<'_>> = accesses
                    .into_iter()
                    .filter(|access| access.kind != TextMicroOpKind::Read)
                    .collect();
                add_transaction(&writes, Outcome::Unknown);
            }
            Outcome::Ok => add_transaction(&accesses, Outcome::Ok),
        }
    }
    Ok(ConvertedOperations { transactions: builder.finish()?, open, n_silent })
}

/// Returns the history as transactions; a standalone read or write becomes a transaction of its
/// own. Returns `None` if an operation cannot be converted. Isolation proofs identify transactions
/// by their index in the result.
pub fn extract_transactions(history: &History, starts_empty: bool) -> Option<TxnHistory> {
    match parse_transactions(history, starts_empty) {
        Some(read) => read.ok(),
        None => convert_operations(history, starts_empty).ok().map(|read| read.transactions),
    }
}

/// Converts operations to transactions, using facts collected from the whole history.
struct OperationConverter<'h> {
    history: &'h History,
    /// The key name used for operations that have no key.
    default_key: String,
    /// Keys that are overwritten rather than appended to. Their values may still be lists.
    registers: FxHashSet<String>,
    /// The number of operations that may have written each value to each key.
    writer_counts: FxHashMap<KeyValueText, usize>,
    /// The key-value pairs that some operation observed.
    observed: FxHashSet<KeyValueText>,
}

impl<'h> OperationConverter<'h> {
    fn new(history: &'h History) -> Result<OperationConverter<'h>, TxnConversionError> {
        let mut default_key = "register".to_owned();
        while history.keys.iter().any(|key| key == default_key) {
            default_key.push('\'');
        }
        let mut converter = OperationConverter {
            history,
            default_key,
            registers: FxHashSet::default(),
            writer_counts: FxHashMap::default(),
            observed: FxHashSet::default(),
        };
        // Writer counts are only needed if some update failed or is indeterminate.
        let is_doubtful = |one: &Operation| one.outcome != Outcome::Ok && one.f != OpFunction::Read;
        let has_doubts = history.operations.iter().any(is_doubtful);
        for operation in &history.operations {
            for access in converter.to_micro_ops(operation)? {
                if access.kind == TextMicroOpKind::Write
                    && !converter.registers.contains(&*access.key)
                {
                    converter.registers.insert(access.key.to_string());
                }
                if !has_doubts {
                    continue;
                }
                let key_value = (access.key.into_owned(), access.value.into_owned());
                if access.kind != TextMicroOpKind::Read && operation.outcome != Outcome::Fail {
                    *converter.writer_counts.entry(key_value).or_default() += 1;
                } else if access.kind == TextMicroOpKind::Read && operation.outcome == Outcome::Ok {
                    converter.observed.insert(key_value);
                }
            }
            if let Some(seen) = operation.observed().filter(|_| {
                has_doubts && operation.f == OpFunction::Cas && operation.outcome == Outcome::Fail
            }) {
                let access = converter.build_micro_op(operation, TextMicroOpKind::Read, seen);
                converter.observed.insert((access.key.into_owned(), access.value.into_owned()));
            }
        }
        Ok(converter)
    }

    fn n_possible_writers_of_value(&self, access: &TextMicroOp<'_>) -> usize {
        // The initial state counts as a write of null.
        let initial = usize::from(access.value == "null");
        let key_value = (access.key.to_string(), access.value.to_string());
        initial + self.writer_counts.get(&key_value).copied().unwrap_or(0)
    }

    fn was_value_observed(&self, access: &TextMicroOp<'_>) -> bool {
        self.observed.contains(&(access.key.to_string(), access.value.to_string()))
    }

    fn build_micro_op(
        &self,
        operation: &Operation,
        kind: TextMicroOpKind,
        value: ValueId,
    ) -> TextMicroOp<'h> {
        let key = match self.history.key(operation) {
            Some(key) => Cow::Borrowed(key),
            None => Cow::Owned(self.default_key.clone()),
        };
        TextMicroOp { kind, key, value: self.history.value(value) }
    }

    /// Returns the micro-operations that `operation` performs if it takes effect. A read is
    /// included only if it succeeded, since its result is otherwise unknown.
    fn to_micro_ops(
        &self,
        operation: &Operation,
    ) -> Result<Vec<TextMicroOp<'h>>, TxnConversionError> {
        let history = self.history;
        let is_ok = operation.outcome == Outcome::Ok;
        let access =
            |kind: TextMicroOpKind, value: ValueId| self.build_micro_op(operation, kind, value);
        let unknown = || TxnConversionError::Function {
            function: history.function(operation).to_owned(),
            line: operation.invoke_line(),
        };
        Ok(match (operation.f, history.function(operation)) {
            (OpFunction::Read, _) => {
                let seen = operation.observed().filter(|_| is_ok);
                seen.map(|seen| access(TextMicroOpKind::Read, seen)).into_iter().collect()
            }
            (OpFunction::Write, _) => vec![access(TextMicroOpKind::Write, operation.argument)],
            (OpFunction::Cas, _) => {
                let (expected, new) =
                    history.values.pair(operation.argument).ok_or_else(unknown)?;
                vec![access(TextMicroOpKind::Read, expected), access(TextMicroOpKind::Write, new)]
            }
            (_, "append") => vec![access(TextMicroOpKind::Append, operation.argument)],
            (_, "txn") => {
                let value = operation.observed().filter(|_| is_ok).unwrap_or(operation.argument);
                let accesses = parse_micro_ops(&history.value(value)).ok_or_else(unknown)?;
                accesses
                    .into_iter()
                    .filter(|access| is_ok || access.kind != TextMicroOpKind::Read)
                    .collect()
            }
            _ => return Err(unknown()),
        })
    }

    fn add_to_builder(&self, builder: &mut TxnHistoryBuilder, access: &TextMicroOp<'_>) {
        let key = builder.key(&access.key);
        match access.kind {
            TextMicroOpKind::Append => {
                let value = builder.value(&access.value);
                builder.append(key, value);
            }
            TextMicroOpKind::Write => {
                let value = builder.value(&access.value);
                builder.write(key, value);
            }
            TextMicroOpKind::Read if access.value == "null" => {
                builder.read(key, TxnReadResult::Nothing)
            }
            TextMicroOpKind::Read => match parse_json_array(&access.value)
                .filter(|_| !self.registers.contains(&*access.key))
            {
                Some(items) => {
                    let items: Vec<_> =
                        items.iter().map(|item| builder.value(item.get())).collect();
                    builder.read(key, TxnReadResult::List(&items));
                }
                None => {
                    let value = builder.value(&access.value);
                    builder.read(key, TxnReadResult::Value(value));
                }
            },
        }
    }
}

fn parse_json_array(text: &str) -> Option<Vec<&RawValue>> {
    text.starts_with('[').then(|| serde_json::from_str(text).ok()).flatten()
}

/// Parses the micro-operations of a transaction; `None` unless all are reads, writes or appends.
fn parse_micro_ops(text: &str) -> Option<Vec<TextMicroOp<'static>>> {
    let parts: Vec<[&RawValue; 3]> = serde_json::from_str(text).ok()?;
    let access = |[f, key, value]: [&RawValue; 3]| {
        let kind = match MicroOpKind::from_json(f.get())? {
            MicroOpKind::Read => TextMicroOpKind::Read,
            MicroOpKind::Write => TextMicroOpKind::Write,
            MicroOpKind::Append => TextMicroOpKind::Append,
            MicroOpKind::Delete | MicroOpKind::Add => return None,
        };
        // Keys of plain operations are bare names, but keys in transactions are JSON.
        let key = serde_json::from_str(key.get()).unwrap_or_else(|_| key.get().to_owned());
        Some(TextMicroOp { kind, key: key.into(), value: value.get().to_owned().into() })
    };
    parts.into_iter().map(access).collect()
}
