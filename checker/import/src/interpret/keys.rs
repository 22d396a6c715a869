//! Extracts keys that are embedded in values: the `[key value]` tuples of Jepsen's independent
//! workloads, and lock names.
//!
//! The text cannot show whether a pair is a tuple: tuples print as vectors (`jepsen.independent`
//! recognises them by class), and a compare-and-set takes a vector too. A read invoked with
//! `[key nil]` is conclusive, because a read has no argument of its own.

use rustc_hash::FxHashMap;
use serde_json::value::RawValue;
use squall_history::History;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::micro_operations::{self, SQL_FUNCTION, lists_statements};
use squall_history::operation::{KeyId, OpFunction, Operation, Outcome};
use squall_history::values::ValueId;

use super::error_at_line;
use crate::HistoryFormat;
use crate::edn::json::json_to_form;
use crate::keys::key_to_name;

/// How likely it is that a history's values are `[key value]` tuples, as in Jepsen's
/// independent-key tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyTupleLikelihood {
    /// Some operation's value cannot be a tuple.
    No,
    /// The values are certainly tuples, because a read names its key.
    Yes,
    /// Every operation's value looks like a tuple.
    Likely,
    /// Unclear: `acquire` and `release` operations carry differing values. These could be lock
    /// names, which are keys, or lock owners, which are not.
    LockNames,
}

impl KeyTupleLikelihood {
    pub(super) fn from_history(history: &History) -> KeyTupleLikelihood {
        let operations = &history.operations;
        if operations.is_empty() || operations.iter().any(|operation| operation.key.is_some()) {
            return KeyTupleLikelihood::No;
        }
        // A read may be invoked with only its key, or with nil. Other operations must then decide.
        let is_bare_read = |operation: &Operation| {
            let seen = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
            let names_key = |seen: ValueId| {
                history.values.pair(seen).is_some_and(|(key, _)| can_be_key(history, key))
            };
            operation.f == OpFunction::Read
                && match operation.argument {
                    ValueId::NULL => seen.is_none_or(names_key),
                    argument => can_be_key(history, argument),
                }
        };
        let fits_tuple =
            |operation: &Operation| is_tuple(history, operation) || is_bare_read(operation);
        if operations.iter().all(fits_tuple)
            && operations.iter().any(|operation| !is_bare_read(operation))
        {
            let names_its_key = |operation: &Operation| {
                let rest = history.values.pair(operation.argument).map(|(_, rest)| rest);
                // Micro-operations such as `[:r 0 nil]` are conclusive too.
                let has_micro_ops =
                    |rest| micro_operations::parse_known_micro_ops(&history.value(rest)).is_some();
                match history.function(operation) {
                    "read" => rest
                        .is_some_and(|rest| is_nil_argument(history, rest) || has_micro_ops(rest)),
                    "txn" => rest.is_some_and(has_micro_ops),
                    SQL_FUNCTION => rest.is_some_and(|rest| lists_statements(&history.value(rest))),
                    _ => false,
                }
            };
            if is_set_without_keys(history) {
                return KeyTupleLikelihood::No;
            }
            return if operations.iter().any(names_its_key) {
                KeyTupleLikelihood::Yes
            } else {
                KeyTupleLikelihood::Likely
            };
        }
        let first = operations[0].argument;
        let all_named = operations.iter().all(|operation| {
            is_lock_operation(history, operation) && can_be_key(history, operation.argument)
        });
        if all_named && operations.iter().any(|operation| operation.argument != first) {
            KeyTupleLikelihood::LockNames
        } else {
            KeyTupleLikelihood::No
        }
    }

    /// Returns the interpretations to try, the more likely first. `true` reads values as
    /// `[key value]` tuples, and `false` leaves them whole.
    pub(super) fn tuple_settings_to_try(self) -> &'static [bool] {
        match self {
            KeyTupleLikelihood::No => &[false],
            KeyTupleLikelihood::Yes => &[true],
            KeyTupleLikelihood::Likely => &[true, false],
            KeyTupleLikelihood::LockNames => &[false, true],
        }
    }

    /// Returns a note that tells the user whether values were read as `[key value]` tuples. The
    /// assumption "not tuples" is noted only for EDN files, where a compare-and-set's
    /// `[expected new]` looks just like a tuple.
    pub(super) fn assumption_note(self, format: HistoryFormat) -> Option<String> {
        let note = match self {
            KeyTupleLikelihood::Yes | KeyTupleLikelihood::Likely => {
                "assuming that values are `[key value]` tuples, so each key is checked \
                 independently; pass `--independent no` if they are not"
            }
            KeyTupleLikelihood::LockNames => {
                "the values of `acquire` and `release` could be either lock names or lock owners"
            }
            KeyTupleLikelihood::No if format == HistoryFormat::Edn => {
                "assuming that values are not `[key value]` tuples, so all operations act on one \
                 object; pass `--independent yes` if they are tuples"
            }
            KeyTupleLikelihood::No => return None,
        };
        Some(note.to_owned())
    }
}

/// Returns whether this is the history of a single set: it has only adds and reads, and every read
/// returns a plain list rather than `[key value]`. Its values must then not be split into key and
/// value.
fn is_set_without_keys(history: &History) -> bool {
    let is_list = |value: ValueId| {
        let json = history.value(value);
        json.starts_with('[') || json.starts_with("{\"set\":")
    };
    let is_plain_list = |seen: ValueId| {
        let is_tuple = |(key, _)| can_be_key(history, key);
        is_list(seen) && !history.values.pair(seen).is_some_and(is_tuple)
    };
    let operations = || history.operations.iter();
    let reads = operations().filter(|it| it.f == OpFunction::Read && it.outcome == Outcome::Ok);
    // A read that is invoked with only its key may return only the value.
    let mut reads = reads.filter(|read| !can_be_key(history, read.argument)).peekable();
    operations().all(|operation| matches!(history.function(operation), "add" | "read"))
        && reads.peek().is_some()
        && reads.all(|read| read.observed().is_some_and(is_plain_list))
}

fn is_lock_operation(history: &History, operation: &Operation) -> bool {
    matches!(history.function(operation), "acquire" | "release")
}

/// Returns whether `value` is null, or `[nil nil]`, which is an empty `[version value]` pair.
fn is_nil_argument(history: &History, value: ValueId) -> bool {
    value == ValueId::NULL || history.values.pair(value) == Some((ValueId::NULL, ValueId::NULL))
}

/// Returns whether the argument is `[key value]`, or for a compare-and-set `[key [expected new]]`
/// or `[key expected new]`.
fn is_tuple(history: &History, operation: &Operation) -> bool {
    match history.values.pair(operation.argument) {
        Some((key, rest)) => {
            can_be_key(history, key)
                && (operation.f != OpFunction::Cas || history.values.pair(rest).is_some())
        }
        None => {
            operation.f == OpFunction::Cas
                && parse_cas_triple(history, operation.argument).is_some()
        }
    }
}

fn can_be_key(history: &History, value: ValueId) -> bool {
    if value.integer().is_some() {
        return true;
    }
    let text = history.value(value);
    match text.as_bytes().first() {
        Some(b'[') | None => false,
        // EDN scalars that JSON lacks are encoded as one-field objects.
        Some(b'{') => [
            "{\"char\":",
            "{\"symbol\":",
            "{\"string\":",
            "{\"keyword\":",
            "{\"ratio\":",
            "{\"decimal\":",
        ]
        .iter()
        .any(|kind| text.starts_with(kind)),
        _ => text != "null",
    }
}

/// Splits `[key expected new]` into its three JSON texts.
fn parse_cas_triple(history: &History, value: ValueId) -> Option<[String; 3]> {
    let text = history.value(value);
    let items: [&RawValue; 3] = serde_json::from_str(&text).ok()?;
    let [key, expected, new] = items.map(|item| item.get().to_owned());
    (!key.starts_with(['[', 'n'])).then_some([key, expected, new])
}

/// Splits each `[key value]` tuple into the operation's key and its value.
///
/// # Errors
/// If a value is not a tuple, or a completion has a different key from its invocation.
pub(super) fn split_tuples(
    history: &mut History,
    format: HistoryFormat,
) -> Result<(), HistoryReadError> {
    let mut keys = TupleKeyCache { format, ids: FxHashMap::default() };
    if history.operations.iter().any(|operation| operation.key.is_some()) {
        let message = "the operations have a separate key field, so their values are not `[key value]` \
             tuples; remove `--independent yes`";
        return Err(error_at_line(1, ReadErrorKind::Meaning(message.into())));
    }
    for index in 0..history.operations.len() {
        let mut operation = history.operations[index];
        let not_a_tuple = |line: u64| {
            let message = "the value is not a `[key value]` tuple; pass `--independent no` if the values in \
                 this history are not tuples";
            error_at_line(line, ReadErrorKind::Operation(message.into()))
        };
        let is_lock = is_lock_operation(history, &operation);
        let is_read = operation.f == OpFunction::Read;
        if is_read && operation.argument == ValueId::NULL {
            // The key comes from the result. A read without a result is left as it is.
            let Some(observed) = operation.observed().filter(|_| operation.outcome == Outcome::Ok)
            else {
                continue;
            };
            let line = operation.complete_line().unwrap_or_default();
            let (key, seen) =
                split_key(history, operation.f, observed).ok_or_else(|| not_a_tuple(line))?;
            operation.key = Some(keys.intern_key(history, key, line)?);
            operation.observed = seen;
            history.operations[index] = operation;
            continue;
        }
        let (key, rest) = match split_key(history, operation.f, operation.argument) {
            Some(parts) => parts,
            None if (is_lock || is_read) && can_be_key(history, operation.argument) => {
                (operation.argument, if is_read { ValueId::NONE } else { ValueId::NULL })
            }
            None => return Err(not_a_tuple(operation.invoke_line())),
        };
        let id = keys.intern_key(history, key, operation.invoke_line())?;
        if operation.outcome == Outcome::Ok
            && let Some(observed) = operation.observed()
        {
            operation.observed = match split_key(history, operation.f, observed) {
                Some((other, seen)) if other == key => seen,
                Some((other, _)) => {
                    let [found, expected] = [other, key].map(|key| history.value(key).into_owned());
                    let kind = ReadErrorKind::OtherOperation {
                        process: operation.process,
                        field: "key",
                        found,
                        expected,
                        invoke_line: operation.invoke_line(),
                    };
                    return Err(error_at_line(operation.complete_line().unwrap_or_default(), kind));
                }
                // A read that was invoked with only its key returns only the value.
                None if is_read && rest == ValueId::NONE => observed,
                None if is_read => {
                    return Err(not_a_tuple(operation.complete_line().unwrap_or_default()));
                }
                // The result merely echoes the lock's name.
                None if observed == key => ValueId::NULL,
                None => observed,
            };
        }
        operation.key = Some(id);
        operation.argument = if rest == ValueId::NONE { ValueId::NULL } else { rest };
        history.operations[index] = operation;
    }
    Ok(())
}

fn split_key(history: &mut History, f: OpFunction, value: ValueId) -> Option<(ValueId, ValueId)> {
    if let Some(pair) = history.values.pair(value) {
        return Some(pair);
    }
    let parts = (f == OpFunction::Cas).then(|| parse_cas_triple(history, value)).flatten()?;
    let [key, expected, new] = parts.map(|part| history.values.intern(&part).ok());
    Some((key?, history.values.intern_pair(expected?, new?)))
}

/// Caches the key ID for each value that is used as a key.
struct TupleKeyCache {
    format: HistoryFormat,
    ids: FxHashMap<ValueId, KeyId>,
}

impl TupleKeyCache {
    fn intern_key(
        &mut self,
        history: &mut History,
        key: ValueId,
        line: u64,
    ) -> Result<KeyId, HistoryReadError> {
        if let Some(&cached) = self.ids.get(&key) {
            return Ok(cached);
        }
        let json = history.value(key).into_owned();
        let name = match self.format {
            HistoryFormat::Edn | HistoryFormat::PorcupineKv | HistoryFormat::JepsenLog => {
                key_to_name(&json_to_form(&json))
            }
            _ => serde_json::from_str(&json).unwrap_or(json),
        };
        let too_many = || {
            let (what, limit) = ("keys", u64::from(u32::MAX));
            error_at_line(line, ReadErrorKind::TooMany { what, limit })
        };
        let id = KeyId::new(history.keys.intern(&name)).ok_or_else(too_many)?;
        self.ids.insert(key, id);
        Ok(id)
    }
}

/// Replaces each `[version value]` pair, as written by Jepsen's etcd tests, with just the value.
/// Returns whether the history had this format, which is recognised by every read being invoked
/// with `[nil nil]`.
pub(super) fn strip_etcd_versions(history: &mut History) -> bool {
    let mut reads =
        history.operations.iter().filter(|operation| operation.f == OpFunction::Read).peekable();
    let nil_pair = (ValueId::NULL, ValueId::NULL);
    if reads.peek().is_none()
        || !reads.all(|read| history.values.pair(read.argument) == Some(nil_pair))
    {
        return false;
    }
    for index in 0..history.operations.len() {
        let strip = |value: ValueId| history.values.pair(value).map_or(value, |(_, value)| value);
        let mut operation = history.operations[index];
        operation.argument = strip(operation.argument);
        if operation.outcome == Outcome::Ok
            && let Some(observed) = operation.observed()
        {
            operation.observed = strip(observed);
        }
        history.operations[index] = operation;
    }
    true
}
