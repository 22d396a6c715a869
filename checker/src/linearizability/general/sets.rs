//! Checks sets. A grow-only set that is read in full is checked by its [chain](super::chain) of
//! read results, directly on the history, because converting it to model operations would take many
//! times the file's size in memory.

use super::chain::GrowOnlySet;
use super::parts::{self, IndependentSubhistory};
use super::problem::SearchProblem;
use super::{
    ModelResult, ModelVerdict, Refutation, check_object, estimate_check_cost, refutation,
    search_cutoff, verify,
};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::operation::{KeyId, OpFunction, Outcome};
use crate::linearizability::Options;
use crate::linearizability::budget::BudgetMeter;
use crate::linearizability::scheduler::check_with_growing_budgets;
use crate::model::{SetModel, SetOp};

/// Checks every set object, in the order of their first operations.
pub(super) fn check_sets(history: &History, options: &Options<'_>) -> Vec<ModelResult> {
    let by_key = OperationsByKey::new(history);
    if !all_keys_are_grow_only_sets(history, &by_key) {
        let check_one = |part: &IndependentSubhistory<SetOp>, options: &Options<'_>| {
            let verdict = check_grow_only_set(history, part.key, &part.indices, options)
                .filter(|_| part.unsupported.is_none());
            match verdict {
                Some(verdict) => build_grow_only_set_result(
                    history,
                    part.key,
                    &part.name,
                    &part.indices,
                    verdict,
                ),
                None => check_object(history, &SetModel, part, &[], options, 0),
            }
        };
        return check_with_growing_budgets(
            &parts::split(history, &SetModel),
            options,
            estimate_check_cost,
            check_one,
            search_cutoff,
        );
    }
    let keys: Vec<Option<KeyId>> = by_key.keys().collect();
    let check_one = |key: &Option<KeyId>, options: &Options<'_>| {
        let indices = by_key.indices(*key);
        match check_grow_only_set(history, *key, indices, options) {
            Some(verdict) => {
                let name = key.and_then(|key| history.keys.get(key.index())).unwrap_or_default();
                build_grow_only_set_result(history, *key, name, indices, verdict)
            }
            None => check_object(
                history,
                &SetModel,
                &parts::single_key_subhistory(history, &SetModel, *key, indices),
                &[],
                options,
                0,
            ),
        }
    };
    check_with_growing_budgets(
        &keys,
        options,
        |key| by_key.indices(*key).len() as u64,
        check_one,
        search_cutoff,
    )
}

/// Returns whether every key is a grow-only set with at least one successful read of the whole set.
/// Such sets have a fast check; others may have to be checked one element at a time.
fn all_keys_are_grow_only_sets(history: &History, by_key: &OperationsByKey) -> bool {
    let is_read = |index: &u32| {
        let operation = &history.operations[*index as usize];
        operation.f == OpFunction::Read && operation.outcome == Outcome::Ok
    };
    let is_add = |f: &str| f == "add";
    let has_others = history
        .operations
        .iter()
        .any(|operation| matches!(operation.f, OpFunction::Write | OpFunction::Cas));
    history.functions.iter().all(is_add)
        && !has_others
        && by_key.keys().all(|key| by_key.indices(key).iter().any(is_read))
}

fn build_grow_only_set_result(
    history: &History,
    key: Option<KeyId>,
    name: &str,
    operation_indices: &[u32],
    verdict: ModelVerdict,
) -> ModelResult {
    let result = ModelResult {
        key,
        name: name.to_owned(),
        places: operation_indices.to_vec(),
        algorithm: "chain",
        answer: verdict,
    };
    #[cfg(test)]
    super::tests::verification::assert_proof_holds(history, &SetModel, &result);
    #[cfg(not(test))]
    let _ = history;
    result
}

/// Checks a grow-only set with a fast algorithm: it sorts the reads so that each contains all
/// elements of the one before. Returns `None` if the algorithm does not apply, or if
/// double-checking its answer fails.
fn check_grow_only_set(
    history: &History,
    key: Option<KeyId>,
    indices: &[u32],
    options: &Options<'_>,
) -> Option<ModelVerdict> {
    let chain = GrowOnlySet::new(history, indices)?;
    let cut = match chain.linearize() {
        Ok(order) => {
            verify::verify_order(history, &SetModel, indices, &order).ok()?;
            return Some(ModelVerdict::Valid(order));
        }
        Err(cut) => cut,
    };
    // Shrink using only the cited operations and elements.
    let part = parts::single_key_subhistory(history, &SetModel, key, &cut.indices);
    let problem = SearchProblem::new(&part.items);
    let stuck = problem.items.iter().position(|item| item.index == cut.failing_op)? as u32;
    let all: Vec<u32> = (0..problem.items.len() as u32).collect();
    let meter = BudgetMeter::new(options.budget, options.stop);
    let refuted = refutation::build_minimal_counterexample(
        &SetModel,
        &problem,
        Vec::new(),
        stuck,
        Some((&all, &cut.values)),
        &meter,
    )?;
    let refuted = Refutation { prefix: cut.prefix, ..refuted };
    Some(ModelVerdict::Invalid(Box::new(refuted)))
}
