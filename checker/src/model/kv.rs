//! Defines the sequential specification of a key-value store with multi-key transactions.

mod in_place;

use std::collections::BTreeMap;

pub(crate) use self::in_place::KvInPlace;

use super::register::RegisterOp;
use super::{Call, Foreign, Model, Touches, Value};

/// A key-value store. `read`, `write`, `cas` and `append` (of text) act on the operation's key;
/// `txn` atomically applies a list of `["r", key, value]` and `["w", key, value]`.
///
/// Keys are checked together only if a transaction spans them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Kv;

/// An operation on a [`KvModel`]: its micro-operations, in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KvOp(pub Vec<Micro>);

/// A read or update of one key within a [`KvOp`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Micro {
    /// Name of the key; empty for an operation without a key.
    pub key: String,
    /// The operation on that key's register.
    pub op: RegisterOp,
}

impl Model for Kv {
    type Op = KvOp;
    /// The keys whose value is not null.
    type State = BTreeMap<String, Value>;

    fn name(&self) -> &'static str {
        "kv"
    }

    fn read(&self, call: &Call<'_>) -> Result<Option<KvOp>, Foreign> {
        if call.f == "append" {
            // As in Porcupine's key-value model, a key that was never written holds the empty
            // string.
            let text = call.argument.text().ok_or(Foreign)?;
            return Ok(Some(KvOp(vec![on(call, RegisterOp::Append(text.into()))])));
        }
        if call.f != "txn" {
            return Ok(RegisterOp::of(call.f, call)?.map(|op| KvOp(vec![on(call, op)])));
        }
        let seen = call.seen.as_ref().map(parts).transpose()?;
        let mut micros = Vec::new();
        for (place, part) in parts(&call.argument)?.into_iter().enumerate() {
            let value = match (&seen, part.reads) {
                (_, false) => part.value,
                // The result of the read is unknown.
                (None, true) => continue,
                (Some(seen), true) => {
                    let seen = seen.get(place).filter(|seen| seen.reads && seen.key == part.key);
                    seen.ok_or(Foreign)?.value.clone()
                }
            };
            let op = if part.reads { RegisterOp::Read(value) } else { RegisterOp::Write(value) };
            micros.push(Micro { key: part.key, op });
        }
        Ok((!micros.is_empty()).then_some(KvOp(micros)))
    }

    fn failed(&self, call: &Call<'_>) -> Option<KvOp> {
        RegisterOp::of_failed(call).map(|op| KvOp(vec![on(call, op)]))
    }

    fn touches(&self, call: &Call<'_>) -> Touches {
        if call.f != "txn" {
            return Touches::Key;
        }
        match parts(&call.argument) {
            Ok(parts) => Touches::Keys(parts.into_iter().map(|part| part.key).collect()),
            Err(Foreign) => Touches::Any,
        }
    }

    fn initial(&self) -> BTreeMap<String, Value> {
        BTreeMap::new()
    }

    fn step(&self, state: &BTreeMap<String, Value>, op: &KvOp) -> Option<BTreeMap<String, Value>> {
        let mut after = state.clone();
        for micro in &op.0 {
            let held = after.get(&micro.key).unwrap_or(&Value::Null);
            match micro.op.applied(held)? {
                Value::Null => drop(after.remove(&micro.key)),
                value => drop(after.insert(micro.key.clone(), value)),
            }
        }
        Some(after)
    }

    fn advance(&self, state: &mut BTreeMap<String, Value>, op: &KvOp) -> bool {
        op.0.iter().all(|micro| {
            let held = state.get(&micro.key).unwrap_or(&Value::Null);
            let Some(after) = micro.op.applied(held) else {
                return false;
            };
            match after {
                Value::Null => drop(state.remove(&micro.key)),
                value => drop(state.insert(micro.key.clone(), value)),
            }
            true
        })
    }

    fn observes(&self, op: &KvOp) -> bool {
        op.0.iter().all(|micro| micro.op.observes())
    }

    fn state_bytes(&self, state: &BTreeMap<String, Value>) -> usize {
        let text = |value: &Value| match value {
            // The text follows the two reference counts of its `Arc`.
            Value::Json(json) => allocated(2 * size_of::<usize>() + json.len()),
            Value::Null | Value::Integer(_) => 0,
        };
        let entries: usize =
            state.iter().map(|(name, value)| allocated(name.capacity()) + text(value)).sum();
        // A small map fits in one B-tree node; in a larger one, nodes are at least half full.
        let nodes = if state.len() <= NODE_KEYS {
            state.len().min(1)
        } else {
            state.len() / (NODE_KEYS / 2) + 1
        };
        size_of_val(state)
            + entries
            + nodes
                * allocated(
                    NODE_KEYS * (size_of::<String>() + size_of::<Value>()) + 2 * size_of::<usize>(),
                )
    }
}

/// Capacity of one `BTreeMap` node, in keys.
const NODE_KEYS: usize = 11;

/// Estimates the heap usage of an allocation. A typical allocator adds an 8-byte header and rounds
/// up to a multiple of 16, with a minimum of 32.
fn allocated(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { (bytes + 8).next_multiple_of(16).max(32) }
}

fn on(call: &Call<'_>, op: RegisterOp) -> Micro {
    let key = call.key.unwrap_or_default().to_owned();
    Micro { key, op }
}

struct Part {
    reads: bool,
    key: String,
    value: Value,
}

fn parts(list: &Value) -> Result<Vec<Part>, Foreign> {
    let part = |item: &Value| {
        let [f, key, value] = <[Value; 3]>::try_from(item.items()?).ok()?;
        // EDN keywords keep their colon.
        let f = f.name();
        let reads = match f.strip_prefix(':').unwrap_or(&f) {
            "r" | "read" => true,
            "w" | "write" => false,
            _ => return None,
        };
        Some(Part { reads, key: key.name(), value })
    };
    list.items().ok_or(Foreign)?.iter().map(|item| part(item).ok_or(Foreign)).collect()
}
