//! Checks the objects of the `kv` model: single keys, or several joined by transactions. Plain
//! register keys use the register algorithms, keys with appends use the `texts` algorithm, and the
//! rest use the general search.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::parts::{self, Part};
use super::problem::Problem;
use super::refusal::{FORCE_CONFIGURATIONS_MAX, Refusal};
use super::texts::{self, Told, Window};
use super::{Answer, Confirmed, ModelResult, result_of, verify};
use crate::history::History;
use crate::history::by_key::ByKey;
use crate::history::interval::NEVER;
use crate::history::operation::{Function, KeyId, Operation};
use crate::history::values::ValueId;
use crate::linearizability::meaning::Facts;
use crate::linearizability::shared::judged;
use crate::linearizability::{Budget, ObjectResult, Options, check_key, objects};
use crate::model::{Kv, KvOp};

/// One key, or a part of joined keys. A single key's operations are not yet converted to model
/// operations, which for all objects at once could take more memory than the history.
enum Object {
    Key(Option<KeyId>, Vec<u32>),
    Part(Part<KvOp>),
}

/// Checks every object under the `kv` model, without the register algorithms.
pub(super) fn check(history: &History, options: &Options<'_>) -> Vec<ModelResult> {
    let judge = |object: &Object, options: &Options<'_>| object.judged(history, options);
    judged(&Object::all(history), options, Object::weight, judge, super::ended)
}

/// Checks every `kv` object. Keys without transactions or appends use the register algorithms.
pub(in crate::linearizability) fn check_kv(
    history: &History,
    options: &Options<'_>,
) -> Vec<ObjectResult> {
    let is_plain = |places: &[u32]| {
        let mut names =
            places.iter().map(|&place| history.function(&history.operations[place as usize]));
        names.all(|f| f != "txn" && f != "append")
    };
    // Keyless operations may be mixed with transactions on other keys. A transaction's line may
    // also carry a key, whose operations then differ from those of the object.
    let transactions =
        history.operations.iter().filter(|operation| history.function(operation) == "txn");
    let of_transactions: BTreeSet<KeyId> =
        transactions.filter_map(|operation| operation.key).collect();
    let is_register = |object: &Object| {
        let is_whole = object.key().is_some_and(|key| !of_transactions.contains(&key));
        is_whole && !object.has_foreign() && is_plain(object.places())
    };
    let facts = Facts::of(history, options.threads);
    let judge = |object: &Object, options: &Options<'_>| {
        if is_register(object) {
            ObjectResult::Register(check_key(&facts, object.key(), object.places(), options))
        } else {
            ObjectResult::Other(object.judged(history, options))
        }
    };
    let ended = |result: &ObjectResult, budget: &Budget| match result {
        ObjectResult::Register(result) => objects::ended(result, budget),
        ObjectResult::Other(result) => super::ended(result, budget),
    };
    judged(&Object::all(history), options, Object::weight, judge, ended)
}

impl Object {
    /// Splits a history into its objects, in the order of their first operations.
    fn all(history: &History) -> Vec<Object> {
        // A keyless operation may act on any object, and unsupported operations must be found
        // first.
        let is_simple = |operation: &Operation| {
            let has_pair = || history.values.pair(operation.argument).is_some();
            operation.key.is_some() && (operation.f != Function::Cas || has_pair())
        };
        if history.operations.iter().all(is_simple)
            && history.functions.iter().all(|f| f == "append")
        {
            let by_key = ByKey::of(history);
            return by_key
                .keys()
                .map(|key| Object::Key(key, by_key.places(key).to_vec()))
                .collect();
        }
        parts::split(history, &Kv).into_iter().map(Object::Part).collect()
    }

    fn key(&self) -> Option<KeyId> {
        match self {
            Object::Key(key, _) => *key,
            Object::Part(part) => part.key,
        }
    }

    fn places(&self) -> &[u32] {
        match self {
            Object::Key(_, places) => places,
            Object::Part(part) => &part.places,
        }
    }

    /// Returns whether the object is known to contain an operation that the model does not support.
    fn has_foreign(&self) -> bool {
        matches!(self, Object::Part(part) if part.foreign.is_some())
    }

    fn weight(&self) -> u64 {
        self.places().len() as u64
    }

    fn judged(&self, history: &History, options: &Options<'_>) -> ModelResult {
        if let Some(answer) = by_texts(history, self.places()) {
            let name = match self {
                Object::Key(key, _) => {
                    key.and_then(|key| history.keys.get(key.index())).unwrap_or_default()
                }
                Object::Part(part) => &part.name,
            };
            let result = ModelResult {
                key: self.key(),
                name: name.to_owned(),
                places: self.places().to_vec(),
                algorithm: "texts",
                answer,
            };
            #[cfg(test)]
            super::tests::proved::prove(history, &Kv, &result);
            return result;
        }
        match self {
            Object::Key(key, places) => {
                // Skip the conversion if it would exceed the memory budget.
                let kept = read_bytes(history, places);
                let places = if kept > options.budget.bytes { &[][..] } else { places };
                let part = parts::of_key(history, &Kv, *key, places);
                let result = result_of(history, &Kv, &part, &[], options, kept);
                ModelResult { places: self.places().to_vec(), ..result }
            }
            Object::Part(part) => {
                result_of(history, &Kv, part, &[], options, read_bytes(history, &part.places))
            }
        }
    }
}

/// Bytes per model operation, which is stored twice: as parsed and in the search problem.
const OPERATION_BYTES: u64 = 400;

/// Estimates the memory needed to convert the operations at `indices` to model operations.
fn read_bytes(history: &History, places: &[u32]) -> u64 {
    let text = |value: ValueId| match history.value(value) {
        Cow::Borrowed(json) => json.len() as u64,
        Cow::Owned(_) => 0,
    };
    let operations = places.iter().map(|&place| &history.operations[place as usize]);
    operations
        .map(|operation| {
            OPERATION_BYTES + text(operation.argument) + operation.observed().map_or(0, text)
        })
        .sum()
}

/// Returns the verdict of the `texts` algorithm on a key, if it reaches one and that is verified.
fn by_texts(history: &History, places: &[u32]) -> Option<Answer> {
    match texts::told(history, places) {
        Told::Nothing => None,
        Told::Order(order) => {
            verify::valid(history, &Kv, places, &order).ok()?;
            Some(Answer::Valid(order))
        }
        Told::Refuted(window) => {
            refused(history, places, window).map(|refusal| Answer::Invalid(Box::new(refusal)))
        }
    }
}

/// Returns a refutation if `window` both refutes the key and has no linearization by itself.
fn refused(history: &History, places: &[u32], window: Window) -> Option<Refusal> {
    let Window { places: named, stuck, certain_ns } = window;
    if !verify::texts::refutes(history, places, &named) {
        return None;
    }
    let alone: Vec<u32> = named.iter().map(|&place| place as u32).collect();
    let mut part = parts::of_key(history, &Kv, None, &alone);
    let late = part.items.iter_mut().filter(|(item, _)| item.returned_ns > certain_ns);
    late.for_each(|(item, _)| item.returned_ns = NEVER);
    let has_order = verify::has_order(&Kv, &Problem::of(&part.items), FORCE_CONFIGURATIONS_MAX);
    (has_order == Some(false)).then(|| Refusal {
        prefix: Vec::new(),
        stuck,
        certain_ns: u64::try_from(certain_ns).unwrap_or_default(),
        window: named,
        values: None,
        confirmed: Confirmed::ByForce,
    })
}
