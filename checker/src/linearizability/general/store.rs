//! Checks the objects of the `kv` model: single keys, or several joined by transactions. Plain
//! register keys use the register algorithms, keys with appends use the `texts` algorithm, and the
//! rest use the general search.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::parts::{self, IndependentSubhistory};
use super::problem::SearchProblem;
use super::refutation::{BRUTE_FORCE_CONFIGURATIONS_MAX, Refutation};
use super::texts::{self, StringKeyAnalysis, TextCounterexample};
use super::{CounterexampleConfirmation, ModelResult, ModelVerdict, check_object, verify};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::interval::NEVER;
use crate::history::operation::{KeyId, OpFunction, Operation};
use crate::history::values::ValueId;
use crate::linearizability::effect::RegisterHistory;
use crate::linearizability::scheduler::check_with_growing_budgets;
use crate::linearizability::{Budget, ObjectResult, Options, check_key};
use crate::model::{KvModel, KvOp};

/// The unit that is checked independently: one key, or a group of keys joined by transactions.
///
/// A single key holds only operation indices. Converting all keys to model operations at once could
/// take more memory than the history.
enum KvObject {
    Key(Option<KeyId>, Vec<u32>),
    Part(IndependentSubhistory<KvOp>),
}

/// Checks every key with the general-purpose `kv` model, even where a faster register algorithm
/// would apply. Keys that share a transaction are checked together.
pub(super) fn check_with_kv_model(history: &History, options: &Options<'_>) -> Vec<ModelResult> {
    let check_one = |object: &KvObject, options: &Options<'_>| object.check(history, options);
    check_with_growing_budgets(
        &KvObject::split_history(history),
        options,
        KvObject::n_operations,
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
        is_whole && !object.has_unsupported_operation() && is_plain(object.operation_indices())
    };
    let facts = RegisterHistory::new(history, options.threads);
    let check_one = |object: &KvObject, options: &Options<'_>| {
        if is_register(object) {
            ObjectResult::Register(check_key(
                &facts,
                object.key(),
                object.operation_indices(),
                options,
            ))
        } else {
            ObjectResult::Other(object.check(history, options))
        }
    };
    let cutoff = |result: &ObjectResult, budget: &Budget| match result {
        ObjectResult::Register(result) => result.cutoff,
        ObjectResult::Other(result) => super::search_cutoff(result, budget),
    };
    check_with_growing_budgets(
        &KvObject::split_history(history),
        options,
        KvObject::n_operations,
        check_one,
        cutoff,
    )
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

    fn operation_indices(&self) -> &[u32] {
        match self {
            KvObject::Key(_, indices) => indices,
            KvObject::Part(part) => &part.indices,
        }
    }

    /// Returns whether the object is known to contain an operation that the model does not support.
    fn has_unsupported_operation(&self) -> bool {
        matches!(self, KvObject::Part(part) if part.unsupported.is_some())
    }

    fn n_operations(&self) -> u64 {
        self.operation_indices().len() as u64
    }

    fn check(&self, history: &History, options: &Options<'_>) -> ModelResult {
        if let Some(verdict) = check_string_key(history, self.operation_indices()) {
            let name = match self {
                KvObject::Key(key, _) => {
                    key.and_then(|key| history.keys.get(key.index())).unwrap_or_default()
                }
                KvObject::Part(part) => &part.name,
            };
            let result = ModelResult {
                key: self.key(),
                name: name.to_owned(),
                places: self.operation_indices().to_vec(),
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
                let reserved_bytes = estimate_model_op_memory(history, indices);
                let indices = if reserved_bytes > options.budget.bytes { &[][..] } else { indices };
                let part = parts::single_key_subhistory(history, &KvModel, *key, indices);
                let result = check_object(history, &KvModel, &part, &[], options, reserved_bytes);
                ModelResult { places: self.operation_indices().to_vec(), ..result }
            }
            KvObject::Part(part) => check_object(
                history,
                &KvModel,
                part,
                &[],
                options,
                estimate_model_op_memory(history, &part.indices),
            ),
        }
    }
}

/// Bytes per model operation, which is stored twice: as parsed and in the search problem.
const OPERATION_BYTES: u64 = 400;

/// Estimates the memory needed to convert the operations at `indices` to model operations.
fn estimate_model_op_memory(history: &History, indices: &[u32]) -> u64 {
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

/// Checks one string-valued key with the fast algorithm of the `texts` module. Returns `None` if
/// that is inconclusive or its result fails verification.
fn check_string_key(history: &History, indices: &[u32]) -> Option<ModelVerdict> {
    match texts::analyse_string_key(history, indices) {
        StringKeyAnalysis::Unknown => None,
        StringKeyAnalysis::Order(order) => {
            verify::verify_order(history, &KvModel, indices, &order).ok()?;
            Some(ModelVerdict::Valid(order))
        }
        StringKeyAnalysis::Refuted(window) => verify_counterexample(history, indices, window)
            .map(|refutation| ModelVerdict::Invalid(Box::new(refutation))),
    }
}

/// Double-checks a counterexample for one key, and returns it as a `Refutation` if it passes two
/// tests. Its operations must prove that the key's whole history is not linearizable. Brute force
/// must also fail to linearize those operations on their own.
fn verify_counterexample(
    history: &History,
    indices: &[u32],
    counterexample: TextCounterexample,
) -> Option<Refutation> {
    let TextCounterexample { indices: cited, stuck, certain_ns } = counterexample;
    if !verify::texts::proves_not_linearizable(history, indices, &cited) {
        return None;
    }
    let alone: Vec<u32> = cited.iter().map(|&index| index as u32).collect();
    let mut part = parts::single_key_subhistory(history, &KvModel, None, &alone);
    let late = part.items.iter_mut().filter(|(item, _)| item.returned_ns > certain_ns);
    late.for_each(|(item, _)| item.returned_ns = NEVER);
    let has_order = verify::is_problem_linearizable(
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
        confirmed: CounterexampleConfirmation::ByForce,
    })
}
