//! Defines the sequential specification of a key-value store with multi-key transactions.

mod in_place;

use std::collections::BTreeMap;

pub(crate) use self::in_place::InPlaceKvModel;

use super::register::RegisterOp;
use super::{Model, ModelCall, ModelValue, OperationScope, UnsupportedOperation};

/// A key-value store. `read`, `write`, `cas` and `append` (of text) act on the operation's key;
/// `txn` atomically applies a list of `["r", key, value]` and `["w", key, value]`.
///
/// Keys are checked together only if a transaction spans them.
#[derive(Debug, Clone, Copy, Default)]
pub struct KvModel;

/// An operation on a [`KvModel`]: its micro-operations, in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KvOp(pub Vec<KvMicroOp>);

/// A read or update of one key within a [`KvOp`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KvMicroOp {
    /// Name of the key; empty for an operation without a key.
    pub key: String,
    /// The operation on that key's register.
    pub op: RegisterOp,
}

impl Model for KvModel {
    type Op = KvOp;
    /// The keys whose value is not null.
    type State = BTreeMap<String, ModelValue>;

    fn name(&self) -> &'static str {
        "kv"
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<KvOp>, UnsupportedOperation> {
        if call.f == "append" {
            // As in Porcupine's key-value model, a key that was never written holds the empty
            // string.
            let text = call.argument.text().ok_or(UnsupportedOperation)?;
            return Ok(Some(KvOp(vec![to_kv_micro_op(call, RegisterOp::Append(text.into()))])));
        }
        if call.f != "txn" {
            return Ok(
                RegisterOp::from_call(call.f, call)?.map(|op| KvOp(vec![to_kv_micro_op(call, op)]))
            );
        }
        let seen = call.seen.as_ref().map(parse_micro_ops).transpose()?;
        let mut micros = Vec::new();
        for (index, micro_op) in parse_micro_ops(&call.argument)?.into_iter().enumerate() {
            let value = match (&seen, micro_op.is_read) {
                (_, false) => micro_op.value,
                // The result of the read is unknown.
                (None, true) => continue,
                (Some(seen), true) => {
                    let seen =
                        seen.get(index).filter(|seen| seen.is_read && seen.key == micro_op.key);
                    seen.ok_or(UnsupportedOperation)?.value.clone()
                }
            };
            let op =
                if micro_op.is_read { RegisterOp::Read(value) } else { RegisterOp::Write(value) };
            micros.push(KvMicroOp { key: micro_op.key, op });
        }
        Ok((!micros.is_empty()).then_some(KvOp(micros)))
    }

    fn failed(&self, call: &ModelCall<'_>) -> Option<KvOp> {
        RegisterOp::from_failed_cas(call).map(|op| KvOp(vec![to_kv_micro_op(call, op)]))
    }

    fn touches(&self, call: &ModelCall<'_>) -> OperationScope {
        if call.f != "txn" {
            return OperationScope::Key;
        }
        match parse_micro_ops(&call.argument) {
            Ok(parts) => {
                OperationScope::Keys(parts.into_iter().map(|micro_op| micro_op.key).collect())
            }
            Err(UnsupportedOperation) => OperationScope::Any,
        }
    }

    fn initial(&self) -> BTreeMap<String, ModelValue> {
        BTreeMap::new()
    }

    fn step(
        &self,
        state: &BTreeMap<String, ModelValue>,
        op: &KvOp,
    ) -> Option<BTreeMap<String, ModelValue>> {
        let mut after = state.clone();
        for micro in &op.0 {
            let current = after.get(&micro.key).unwrap_or(&ModelValue::Null);
            match micro.op.apply_to(current)? {
                ModelValue::Null => drop(after.remove(&micro.key)),
                value => drop(after.insert(micro.key.clone(), value)),
            }
        }
        Some(after)
    }

    fn advance(&self, state: &mut BTreeMap<String, ModelValue>, op: &KvOp) -> bool {
        op.0.iter().all(|micro| {
            let current = state.get(&micro.key).unwrap_or(&ModelValue::Null);
            let Some(after) = micro.op.apply_to(current) else {
                return false;
            };
            match after {
                ModelValue::Null => drop(state.remove(&micro.key)),
                value => drop(state.insert(micro.key.clone(), value)),
            }
            true
        })
    }

    fn observes(&self, op: &KvOp) -> bool {
        op.0.iter().all(|micro| micro.op.is_read_only())
    }

    fn state_bytes(&self, state: &BTreeMap<String, ModelValue>) -> usize {
        let text = |value: &ModelValue| match value {
            // The text follows the two reference counts of its `Arc`.
            ModelValue::Json(json) => allocation_bytes(2 * size_of::<usize>() + json.len()),
            ModelValue::Null | ModelValue::Integer(_) => 0,
        };
        let entries: usize =
            state.iter().map(|(name, value)| allocation_bytes(name.capacity()) + text(value)).sum();
        // A small map fits in one B-tree node; in a larger one, nodes are at least half full.
        let nodes = if state.len() <= NODE_KEYS {
            state.len().min(1)
        } else {
            state.len() / (NODE_KEYS / 2) + 1
        };
        size_of_val(state)
            + entries
            + nodes
                * allocation_bytes(
                    NODE_KEYS * (size_of::<String>() + size_of::<ModelValue>())
                        + 2 * size_of::<usize>(),
                )
    }
}

/// Capacity of one `BTreeMap` node, in keys.
const NODE_KEYS: usize = 11;

/// Estimates the heap usage of an allocation. A typical allocator adds an 8-byte header and rounds
/// up to a multiple of 16, with a minimum of 32.
fn allocation_bytes(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { (bytes + 8).next_multiple_of(16).max(32) }
}

fn to_kv_micro_op(call: &ModelCall<'_>, op: RegisterOp) -> KvMicroOp {
    let key = call.key.unwrap_or_default().to_owned();
    KvMicroOp { key, op }
}

struct KvReadOrWrite {
    is_read: bool,
    key: String,
    value: ModelValue,
}

fn parse_micro_ops(list: &ModelValue) -> Result<Vec<KvReadOrWrite>, UnsupportedOperation> {
    let parse_item = |item: &ModelValue| {
        let [f, key, value] = <[ModelValue; 3]>::try_from(item.items()?).ok()?;
        // EDN keywords keep their colon.
        let f = f.name();
        let is_read = match f.strip_prefix(':').unwrap_or(&f) {
            "r" | "read" => true,
            "w" | "write" => false,
            _ => return None,
        };
        Some(KvReadOrWrite { is_read, key: key.name(), value })
    };
    list.items()
        .ok_or(UnsupportedOperation)?
        .iter()
        .map(|item| parse_item(item).ok_or(UnsupportedOperation))
        .collect()
}
