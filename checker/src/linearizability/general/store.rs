//! Checks the objects of the `kv` model: single keys, or several joined by transactions. Plain
//! register keys use the register algorithms, keys with appends use the `texts` algorithm, and the
//! rest use the general search.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::parts::{self, HistoryPart};
use super::problem::SearchProblem;
use super::refutation::{BRUTE_FORCE_CONFIGURATIONS_MAX, Refutation};
use super::texts::{self, TextAnalysis, TextCounterexample};
use super::{ModelResult, ModelVerdict, WindowConfirmation, check_object, verify};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::interval::NEVER;
use crate::history::operation::{KeyId, OpFunction, Operation};
use crate::history::values::ValueId;
use crate::linearizability::effect::RegisterHistory;
use crate::linearizability::scheduler::check_in_rounds;
use crate::linearizability::{Budget, ObjectResult, Options, check_key, objects};
use crate::model::{KvModel, KvOp};

/// One key, or a part of joined keys. A single key's operations are not yet converted to model
/// operations, which for all objects at once could take more memory than the history.
enum KvObject {
    Key(Option<KeyId>, Vec<u32>),
    Part(HistoryPart<KvOp>),
}

/// Checks every object under the `kv` model, without the register algorithms.
pub(super) fn check_with_kv_model(history: &History, options: &Options<'_>) -> Vec<ModelResult> {
    let check_one = |object: &KvObject, options: &Options<'_>| object.check(history, options);
    check_in_rounds(
        &KvObject::split_history(history),
        options,
        KvObject::weight,
        check_one,
        super::search_cutoff,
    )
}

/// Checks every `kv` object. Keys without transactions or appends use the register algorithms.
pub(in crate::linearizability) fn check_kv(
    history: &History,
    options: &Options<'_>,
) -> Vec<ObjectResult> {
    let is_plain = |indices: &[u32]| {
        let mut names =
            indices.iter().map(|&index| history.function(&history.operations[index as usize]));
        names.all(|f| f != "txn" && f != "append")
    };
    // Keyless operations may be mixed with transactions on other keys. A transaction's line may
    // also carry a key, whose operations then differ from those of the object.
    let transactions =
        history.operations.iter().filter(|operation| history.function(operation) == "txn");
    let transaction_keys: BTreeSet<KeyId> =
        transactions.filter_map(|operation| operation.key).collect();
    let is_register = |object: &KvObject| {
        let is_whole = object.key().is_some_and(|key| !transaction_keys.contains(&key));
        is_whole && !object.has_unsupported() && is_plain(object.indices())
    };
    let facts = RegisterHistory::new(history, options.threads);
    let check_one = |object: &KvObject, options: &Options<'_>| {
        if is_register(object) {
            ObjectResult::Register(check_key(&facts, object.key(), object.indices(), options))
        } else {
            ObjectResult::Other(object.check(history, options))
        }
    };
    let cutoff = |result: &ObjectResult, budget: &Budget| match result {
        ObjectResult::Register(result) => objects::search_cutoff(result, budget),
        ObjectResult::Other(result) => super::search_cutoff(result, budget),
    };
    check_in_rounds(&KvObject::split_history(history), options, KvObject::weight, check_one, cutoff)
}

impl KvObject {
    /// Splits a history into its objects, in the order of their first operations.
    fn split_history(history: &History) -> Vec<KvObject> {
        // A keyless operation may act on any object, and unsupported operations must be found
        // first.
        let is_simple = |operation: &Operation| {
            let has_pair = || history.values.pair(operation.argument).is_some();
            operation.key.is_some() && (operation.f != OpFunction::Cas || has_pair())
        };
        if history.operations.iter().all(is_simple)
            && history.functions.iter().all(|f| f == "append")
        {
            let by_key = OperationsByKey::new(history);
            return by_key
                .keys()
                .map(|key| KvObject::Key(key, by_key.indices(key).to_vec()))
                .collect();
        }
        parts::split(history, &KvModel).into_iter().map(KvObject::Part).collect()
    }

    fn key(&self) -> Option<KeyId> {
        match self {
            KvObject::Key(key, _) => *key,
            KvObject::Part(part) => part.key,
        }
    }

    fn indices(&self) -> &[u32] {
        match self {
            KvObject::Key(_, indices) => indices,
            KvObject::Part(part) => &part.indices,
        }
    }

    /// Returns whether the object is known to contain an operation that the model does not support.
    fn has_unsupported(&self) -> bool {
        matches!(self, KvObject::Part(part) if part.unsupported.is_some())
    }

    fn weight(&self) -> u64 {
        self.indices().len() as u64
    }

    fn check(&self, history: &History, options: &Options<'_>) -> ModelResult {
        if let Some(verdict) = check_by_texts(history, self.indices()) {
            let name = match self {
                KvObject::Key(key, _) => {
                    key.and_then(|key| history.keys.get(key.index())).unwrap_or_default()
                }
                KvObject::Part(part) => &part.name,
            };
            let result = ModelResult {
                key: self.key(),
                name: name.to_owned(),
                places: self.indices().to_vec(),
                algorithm: "texts",
                answer: verdict,
            };
            #[cfg(test)]
            super::tests::verification::assert_proof_holds(history, &KvModel, &result);
            return result;
        }
        match self {
            KvObject::Key(key, indices) => {
                // Skip the conversion if it would exceed the memory budget.
                let reserved_bytes = model_op_bytes(history, indices);
                let indices = if reserved_bytes > options.budget.bytes { &[][..] } else { indices };
                let part = parts::single_key_part(history, &KvModel, *key, indices);
                let result = check_object(history, &KvModel, &part, &[], options, reserved_bytes);
                ModelResult { places: self.indices().to_vec(), ..result }
            }
            KvObject::Part(part) => check_object(
                history,
                &KvModel,
                part,
                &[],
                options,
                model_op_bytes(history, &part.indices),
            ),
        }
    }
}

/// Bytes per model operation, which is stored twice: as parsed and in the search problem.
const OPERATION_BYTES: u64 = 400;

/// Estimates the memory needed to convert the operations at `indices` to model operations.
fn model_op_bytes(history: &History, indices: &[u32]) -> u64 {
    let text = |value: ValueId| match history.value(value) {
        Cow::Borrowed(json) => json.len() as u64,
        Cow::Owned(_) => 0,
    };
    let operations = indices.iter().map(|&index| &history.operations[index as usize]);
    operations
        .map(|operation| {
            OPERATION_BYTES + text(operation.argument) + operation.observed().map_or(0, text)
        })
        .sum()
}

/// Returns the verdict of the `texts` algorithm on a key, if it reaches one and that is verified.
fn check_by_texts(history: &History, indices: &[u32]) -> Option<ModelVerdict> {
    match texts::analyse_texts(history, indices) {
        TextAnalysis::Unknown => None,
        TextAnalysis::Order(order) => {
            verify::verify_order(history, &KvModel, indices, &order).ok()?;
            Some(ModelVerdict::Valid(order))
        }
        TextAnalysis::Refuted(window) => confirm_window(history, indices, window)
            .map(|refutation| ModelVerdict::Invalid(Box::new(refutation))),
    }
}

/// Returns a refutation if `window` both refutes the key and has no linearization by itself.
fn confirm_window(
    history: &History,
    indices: &[u32],
    window: TextCounterexample,
) -> Option<Refutation> {
    let TextCounterexample { indices: cited, stuck, certain_ns } = window;
    if !verify::texts::window_refutes_key(history, indices, &cited) {
        return None;
    }
    let alone: Vec<u32> = cited.iter().map(|&index| index as u32).collect();
    let mut part = parts::single_key_part(history, &KvModel, None, &alone);
    let late = part.items.iter_mut().filter(|(item, _)| item.returned_ns > certain_ns);
    late.for_each(|(item, _)| item.returned_ns = NEVER);
    let has_order = verify::is_linearizable(
        &KvModel,
        &SearchProblem::new(&part.items),
        BRUTE_FORCE_CONFIGURATIONS_MAX,
    );
    (has_order == Some(false)).then(|| Refutation {
        prefix: Vec::new(),
        stuck,
        certain_ns: u64::try_from(certain_ns).unwrap_or_default(),
        window: cited,
        values: None,
        confirmed: WindowConfirmation::ByForce,
    })
}
