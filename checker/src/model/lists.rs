//! Defines the sequential specification of list-append transactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Call, Foreign, Model, Touches, Value};

/// A map of lists, initially empty. Each transaction applies its reads and appends atomically, so
/// linearizability of this model is strict serializability.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lists;

/// The micro-operations of a list-append transaction with their keys, in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ListsOp(Vec<(String, ListOp)>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum ListOp {
    Append(Value),
    /// A read that returned these elements.
    Read(Vec<Value>),
}

type List = Arc<Vec<Value>>;

/// Returns whether `call` is a transaction that appends to a list.
pub(crate) fn appends(call: &Call<'_>) -> bool {
    call.f == "txn"
        && parts(&call.argument).is_ok_and(|parts| parts.iter().any(|part| part.0 == Kind::Append))
}

impl Model for Lists {
    type Op = ListsOp;
    type State = BTreeMap<String, List>;

    fn name(&self) -> &'static str {
        "list-append"
    }

    fn read(&self, call: &Call<'_>) -> Result<Option<ListsOp>, Foreign> {
        let asked = parts_of(call, &call.argument)?;
        let seen = call.seen.as_ref().map(|seen| parts_of(call, seen)).transpose()?;
        if seen.as_ref().is_some_and(|seen| seen.len() != asked.len()) {
            return Err(Foreign);
        }
        let mut ops = Vec::new();
        for (place, (kind, key, value)) in asked.into_iter().enumerate() {
            match (kind, &seen) {
                (Kind::Append, _) => ops.push((key, ListOp::Append(value))),
                // The result of the read is unknown.
                (Kind::Read, None) => {}
                (Kind::Read, Some(seen)) => {
                    let (kind, of, value) = &seen[place];
                    if (*kind, of) != (Kind::Read, &key) {
                        return Err(Foreign);
                    }
                    // A list that was never created is empty.
                    let items = if *value == Value::Null {
                        Vec::new()
                    } else {
                        value.items().ok_or(Foreign)?
                    };
                    ops.push((key, ListOp::Read(items)));
                }
            }
        }
        Ok((!ops.is_empty()).then_some(ListsOp(ops)))
    }

    fn touches(&self, call: &Call<'_>) -> Touches {
        match (parts_of(call, &call.argument), call.key) {
            (Ok(parts), _) => Touches::Keys(parts.into_iter().map(|part| part.1).collect()),
            (Err(Foreign), Some(key)) => Touches::Keys(vec![key.to_owned()]),
            (Err(Foreign), None) => Touches::Any,
        }
    }

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(&self, state: &Self::State, op: &ListsOp) -> Option<Self::State> {
        let mut after = state.clone();
        for (key, op) in &op.0 {
            match op {
                ListOp::Append(value) => {
                    Arc::make_mut(after.entry(key.clone()).or_default()).push(value.clone())
                }
                ListOp::Read(seen) => {
                    if after.get(key).map_or(&[][..], |held| held) != &seen[..] {
                        return None;
                    }
                }
            }
        }
        Some(after)
    }

    fn observes(&self, op: &ListsOp) -> bool {
        op.0.iter().all(|(_, op)| matches!(op, ListOp::Read(_)))
    }

    fn state_bytes(&self, state: &Self::State) -> usize {
        // Unchanged lists are shared with the previous state, so they cost only a pointer.
        let longest = state.values().map(|list| list.capacity()).max().unwrap_or_default();
        let keys: usize =
            state.keys().map(|key| key.capacity() + size_of::<(String, List)>() * 3 / 2).sum();
        size_of_val(state) + keys + longest * size_of::<Value>()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Append,
}

/// Parses `value` as the micro-operations of `call`. A single-key operation has exactly one.
fn parts_of(call: &Call<'_>, value: &Value) -> Result<Vec<(Kind, String, Value)>, Foreign> {
    match (call.f, call.key) {
        ("txn", _) => parts(value),
        ("read", Some(key)) => Ok(vec![(Kind::Read, key.to_owned(), value.clone())]),
        ("append", Some(key)) => Ok(vec![(Kind::Append, key.to_owned(), value.clone())]),
        _ => Err(Foreign),
    }
}

fn parts(list: &Value) -> Result<Vec<(Kind, String, Value)>, Foreign> {
    let part = |item: &Value| {
        let [f, key, value] = <[Value; 3]>::try_from(item.items()?).ok()?;
        let f = f.name();
        let kind = match f.strip_prefix(':').unwrap_or(&f) {
            "r" | "read" => Kind::Read,
            "append" => Kind::Append,
            _ => return None,
        };
        Some((kind, key.name(), value))
    };
    list.items().ok_or(Foreign)?.iter().map(|item| part(item).ok_or(Foreign)).collect()
}
