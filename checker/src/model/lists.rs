//! Defines the sequential specification of list-append transactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Model, ModelCall, ModelValue, OperationScope, UnsupportedOperation};

/// A map of lists, initially empty. Each transaction applies its reads and appends atomically, so
/// linearizability of this model is strict serializability.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListAppendModel;

/// The micro-operations of a list-append transaction with their keys, in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ListAppendTxn(Vec<(String, ListMicroOp)>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum ListMicroOp {
    Append(ModelValue),
    /// A read that returned these elements.
    Read(Vec<ModelValue>),
}

type SharedValueList = Arc<Vec<ModelValue>>;

/// Returns whether `call` is a transaction that appends to a list.
pub(crate) fn is_list_append_txn(call: &ModelCall<'_>) -> bool {
    call.f == "txn"
        && parse_txn_micro_ops(&call.argument)
            .is_ok_and(|parts| parts.iter().any(|part| part.0 == ListMicroOpKind::Append))
}

impl Model for ListAppendModel {
    type Op = ListAppendTxn;
    type State = BTreeMap<String, SharedValueList>;

    fn name(&self) -> &'static str {
        "list-append"
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<ListAppendTxn>, UnsupportedOperation> {
        let requested = parse_txn_or_single_op(call, &call.argument)?;
        let seen = call.seen.as_ref().map(|seen| parse_txn_or_single_op(call, seen)).transpose()?;
        if seen.as_ref().is_some_and(|seen| seen.len() != requested.len()) {
            return Err(UnsupportedOperation);
        }
        let mut ops = Vec::new();
        for (index, (kind, key, value)) in requested.into_iter().enumerate() {
            match (kind, &seen) {
                (ListMicroOpKind::Append, _) => ops.push((key, ListMicroOp::Append(value))),
                // The result of the read is unknown.
                (ListMicroOpKind::Read, None) => {}
                (ListMicroOpKind::Read, Some(seen)) => {
                    let (kind, read_key, value) = &seen[index];
                    if (*kind, read_key) != (ListMicroOpKind::Read, &key) {
                        return Err(UnsupportedOperation);
                    }
                    // A list that was never created is empty.
                    let items = if *value == ModelValue::Null {
                        Vec::new()
                    } else {
                        value.items().ok_or(UnsupportedOperation)?
                    };
                    ops.push((key, ListMicroOp::Read(items)));
                }
            }
        }
        Ok((!ops.is_empty()).then_some(ListAppendTxn(ops)))
    }

    fn touches(&self, call: &ModelCall<'_>) -> OperationScope {
        match (parse_txn_or_single_op(call, &call.argument), call.key) {
            (Ok(parts), _) => OperationScope::Keys(parts.into_iter().map(|part| part.1).collect()),
            (Err(UnsupportedOperation), Some(key)) => OperationScope::Keys(vec![key.to_owned()]),
            (Err(UnsupportedOperation), None) => OperationScope::Any,
        }
    }

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(&self, state: &Self::State, op: &ListAppendTxn) -> Option<Self::State> {
        let mut after = state.clone();
        for (key, op) in &op.0 {
            match op {
                ListMicroOp::Append(value) => {
                    Arc::make_mut(after.entry(key.clone()).or_default()).push(value.clone())
                }
                ListMicroOp::Read(seen) => {
                    if after.get(key).map_or(&[][..], |held| held) != &seen[..] {
                        return None;
                    }
                }
            }
        }
        Some(after)
    }

    fn observes(&self, op: &ListAppendTxn) -> bool {
        op.0.iter().all(|(_, op)| matches!(op, ListMicroOp::Read(_)))
    }

    fn state_bytes(&self, state: &Self::State) -> usize {
        // Unchanged lists are shared with the previous state, so they cost only a pointer.
        let longest = state.values().map(|list| list.capacity()).max().unwrap_or_default();
        let keys: usize = state
            .keys()
            .map(|key| key.capacity() + size_of::<(String, SharedValueList)>() * 3 / 2)
            .sum();
        size_of_val(state) + keys + longest * size_of::<ModelValue>()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListMicroOpKind {
    Read,
    Append,
}

/// Parses `value` into (kind, key, value) triples: one per step of a `txn`, or a single one for a
/// stand-alone `read` or `append`.
fn parse_txn_or_single_op(
    call: &ModelCall<'_>,
    value: &ModelValue,
) -> Result<Vec<(ListMicroOpKind, String, ModelValue)>, UnsupportedOperation> {
    match (call.f, call.key) {
        ("txn", _) => parse_txn_micro_ops(value),
        ("read", Some(key)) => Ok(vec![(ListMicroOpKind::Read, key.to_owned(), value.clone())]),
        ("append", Some(key)) => Ok(vec![(ListMicroOpKind::Append, key.to_owned(), value.clone())]),
        _ => Err(UnsupportedOperation),
    }
}

fn parse_txn_micro_ops(
    list: &ModelValue,
) -> Result<Vec<(ListMicroOpKind, String, ModelValue)>, UnsupportedOperation> {
    let part = |item: &ModelValue| {
        let [f, key, value] = <[ModelValue; 3]>::try_from(item.items()?).ok()?;
        let f = f.name();
        let kind = match f.strip_prefix(':').unwrap_or(&f) {
            "r" | "read" => ListMicroOpKind::Read,
            "append" => ListMicroOpKind::Append,
            _ => return None,
        };
        Some((kind, key.name(), value))
    };
    list.items()
        .ok_or(UnsupportedOperation)?
        .iter()
        .map(|item| part(item).ok_or(UnsupportedOperation))
        .collect()
}
