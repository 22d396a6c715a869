//! Verifies results for any model: replays a linearization, or tries every order of a small window.
//! It shares with the search only the model's semantics and the operations' intervals.

pub(super) mod claims;
mod sets;
pub(super) mod texts;

pub use self::claims::verify_claim;

use std::any::type_name;
use std::collections::HashSet;
use std::rc::Rc;

use super::problem::{SearchProblem, to_model_op};
use super::refutation::Refutation;
use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::model::{InPlaceKvModel, KvModel, Model, ModelCall, ModelValue, SetModel};

/// The reason why a proof of linearizability, or of its violation, was rejected. Objects checked as
/// a single register do not use this type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ModelProofError(&'static str);

/// The error for a counterexample with too many operations to verify by trying every order.
pub(super) const TOO_LARGE: ModelProofError = ModelProofError(
    "the proof's counterexample has too many operations to verify by trying every order",
);

/// Maximum number of search states to visit when verifying a counterexample by brute force.
/// Reaching it takes seconds.
pub(super) const WINDOW_CONFIGURATIONS_MAX: usize = 1_000_000;

fn require(holds: bool, message: &'static str) -> Result<(), ModelProofError> {
    if holds { Ok(()) } else { Err(ModelProofError(message)) }
}

/// Replays `order`, in one pass, as a linearization of the object whose operations are at
/// `indices`.
///
/// # Errors
/// If the order omits or repeats an operation, violates real time, or has a step that the model
/// rejects.
pub fn verify_order<M: Model>(
    history: &History,
    model: &M,
    indices: &[u32],
    order: &[usize],
) -> Result<(), ModelProofError> {
    if is_kv_model::<M>() {
        // Update in place, or a text of a million appends would be copied a million times.
        return replay_order(history, &InPlaceKvModel, indices, order);
    }
    if type_name::<M>() == type_name::<SetModel>() {
        return replay_order(history, &sets::SetReplayModel, indices, order);
    }
    replay_order(history, model, indices, order)
}

fn replay_order<M: Model>(
    history: &History,
    model: &M,
    indices: &[u32],
    order: &[usize],
) -> Result<(), ModelProofError> {
    let mut own = indices.to_vec();
    own.sort_unstable();
    let mut is_unused = vec![true; own.len()];
    // Convert one operation at a time, to avoid a second copy of the whole history.
    let read = |index: usize| {
        let operation = history.operations.get(index);
        let operation = operation
            .ok_or(ModelProofError("the proof refers to an operation that does not exist"))?;
        let op =
            to_model_op(model, &ModelCall::from_operation(history, operation)).map_err(|_| {
                ModelProofError("the history contains an operation that the model does not support")
            })?;
        Ok(op.map(|op| (op, interval(history, operation))))
    };
    let mut state = model.initial();
    let mut latest_invocation_ns = i64::MIN;
    for &index in order {
        let number = u32::try_from(index).ok().and_then(|index| own.binary_search(&index).ok());
        let is_new = number.is_some_and(|number| std::mem::replace(&mut is_unused[number], false));
        require(
            is_new,
            "the proof's order lists an operation twice, or lists an operation on another object",
        )?;
        let (op, (invoked_ns, returned_ns)) = read(index)?.ok_or(ModelProofError(
            "the proof's order lists an operation that neither changes nor observes the object",
        ))?;
        latest_invocation_ns = latest_invocation_ns.max(invoked_ns);
        require(
            returned_ns >= latest_invocation_ns,
            "the proof's order violates real-time order: an operation is placed after one that \
             began after it had returned",
        )?;
        require(
            model.advance(&mut state, &op),
            "the proof's order contains a step that the model does not allow",
        )?;
    }
    for (&index, _) in own.iter().zip(&is_unused).filter(|(_, is_unused)| **is_unused) {
        let is_optional =
            read(index as usize)?.is_none_or(|(_, (_, returned_ns))| returned_ns == NEVER);
        require(is_optional, "the proof's order omits an operation that took effect")?;
    }
    Ok(())
}

/// Verifies by brute force that the operations listed in `refutation` have no linearization. For
/// [`KvModel`], the list may omit operations that the strings read and written prove irrelevant.
///
/// # Errors
/// If the operations are linearizable or belong to another object, or if the search needs more than
/// `configurations_max` states.
pub fn verify_refutation<M: Model>(
    history: &History,
    model: &M,
    indices: &[u32],
    refutation: &Refutation,
    configurations_max: usize,
) -> Result<(), ModelProofError> {
    let own: HashSet<usize> = indices.iter().map(|&index| index as usize).collect();
    let kept = |value: &ModelValue| {
        refutation.values.as_ref().is_none_or(|values| values.binary_search(value).is_ok())
    };
    let mut items = Vec::new();
    let distinct: HashSet<&usize> = refutation.window.iter().collect();
    require(
        distinct.len() == refutation.window.len(),
        "the proof's counterexample lists an operation twice",
    )?;
    for &index in &refutation.window {
        let operation = history.operations.get(index).filter(|_| own.contains(&index));
        let operation = operation.ok_or(ModelProofError(
            "the proof's counterexample lists an operation on another object",
        ))?;
        let op = to_model_op(model, &ModelCall::from_operation(history, operation)).ok().flatten();
        let op = op.and_then(|op| model.project(&op, &kept)).ok_or(ModelProofError(
            "the proof's counterexample lists an operation that neither changes nor observes the \
             object",
        ))?;
        let (invoked_ns, returned_ns) = interval(history, operation);
        let has_returned = u64::try_from(returned_ns)
            .is_ok_and(|returned_ns| returned_ns <= refutation.certain_ns);
        items.push((op, invoked_ns, if has_returned { returned_ns } else { NEVER }));
    }
    // The window may omit only observers and all operations on a value.
    for index in own.iter().filter(|index| !distinct.contains(index)) {
        let operation = history
            .operations
            .get(*index)
            .ok_or(ModelProofError("the proof refers to an operation that does not exist"))?;
        let op = to_model_op(model, &ModelCall::from_operation(history, operation)).ok().flatten();
        let begun =
            interval(history, operation).0 <= i64::try_from(refutation.certain_ns).unwrap_or(NEVER);
        let missing =
            op.filter(|op| begun && !model.observes(op)).and_then(|op| model.project(&op, &kept));
        if missing.is_some() {
            let refuted = is_kv_model::<M>()
                && texts::proves_not_linearizable(history, indices, &refutation.window);
            return require(
                refuted,
                "the proof's counterexample omits an operation that could make it linearizable",
            );
        }
    }
    match is_linearizable_by_brute_force(model, &items, configurations_max) {
        Some(false) => Ok(()),
        Some(true) => Err(ModelProofError(
            "the operations that the proof gives as a counterexample are linearizable",
        )),
        None => Err(TOO_LARGE),
    }
}

/// Returns whether `M` is one of the key-value models. It compares type names, because `TypeId`
/// would require `M: 'static`.
fn is_kv_model<M: Model>() -> bool {
    [type_name::<KvModel>(), type_name::<InPlaceKvModel>()].contains(&type_name::<M>())
}

pub(super) fn is_problem_linearizable<M: Model>(
    model: &M,
    problem: &SearchProblem<M::Op>,
    max_states: usize,
) -> Option<bool> {
    let items = (0..).zip(&problem.items);
    let items: Vec<_> = items
        .map(|(number, item)| (problem.op(number).clone(), item.invoked_ns, item.returned_ns))
        .collect();
    is_linearizable_by_brute_force(model, &items, max_states)
}

/// Returns whether some order of `timed_ops`, each `(operation, invoked_ns, returned_ns)`, is a
/// linearization. Returns `None` after `max_states` search states, or if there are more than 64
/// operations (the size of its bitset).
fn is_linearizable_by_brute_force<M: Model>(
    model: &M,
    timed_ops: &[(M::Op, i64, i64)],
    max_states: usize,
) -> Option<bool> {
    if timed_ops.len() > 64 {
        return None;
    }
    let mut tried: HashSet<(u64, Rc<M::State>)> = HashSet::new();
    let mut stack = vec![(0_u64, Rc::new(model.initial()))];
    while let Some((done, state)) = stack.pop() {
        let remaining = || timed_ops.iter().enumerate().filter(|(index, _)| done >> index & 1 == 0);
        let first_return_ns = remaining().map(|(_, item)| item.2).min().unwrap_or(NEVER);
        if first_return_ns == NEVER {
            return Some(true);
        }
        if !tried.insert((done, state.clone())) {
            continue;
        }
        if tried.len() > max_states {
            return None;
        }
        for (index, (op, invoked_ns, returned_ns)) in remaining() {
            if *invoked_ns <= first_return_ns
                && let Some(after) = model.step(&state, op)
                // An optional operation that does not change the state can be skipped.
                && (*returned_ns != NEVER || after != *state)
            {
                stack.push((done | 1 << index, Rc::new(after)));
            }
        }
    }
    Some(false)
}
