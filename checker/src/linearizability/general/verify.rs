//! Verifies results for any model: replays a linearization, or tries every order of a small window.
//! It shares with the search only the model's semantics and the operations' intervals.

pub(super) mod claims;
mod sets;
pub(super) mod texts;

pub use self::claims::claim;

use std::any::type_name;
use std::collections::HashSet;
use std::rc::Rc;

use super::problem::{Problem, meaning};
use super::refusal::Refusal;
use crate::history::History;
use crate::history::interval::{NEVER, interval};
use crate::model::{Call, Kv, KvInPlace, Model, Set, Value};

/// The reason why a proof under a general model was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Rejection(&'static str);

/// The error for a window that is too large for brute force.
pub(super) const TOO_LARGE: Rejection =
    Rejection("the proof's counterexample has too many operations to verify by trying every order");

/// Maximum configurations for checking a window by brute force, which takes seconds.
pub(super) const WINDOW_MAX: usize = 1_000_000;

fn require(holds: bool, otherwise: &'static str) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(Rejection(otherwise)) }
}

/// Replays `order`, in one pass, as a linearization of the object whose operations are at
/// `indices`.
///
/// # Errors
/// If the order omits or repeats an operation, violates real time, or has a step that the model
/// rejects.
pub fn valid<M: Model>(
    history: &History,
    model: &M,
    places: &[u32],
    order: &[usize],
) -> Result<(), Rejection> {
    if is_kv::<M>() {
        // Update in place, or a text of a million appends would be copied a million times.
        return replayed(history, &KvInPlace, places, order);
    }
    if type_name::<M>() == type_name::<Set>() {
        return replayed(history, &sets::SetInPlace, places, order);
    }
    replayed(history, model, places, order)
}

fn replayed<M: Model>(
    history: &History,
    model: &M,
    places: &[u32],
    order: &[usize],
) -> Result<(), Rejection> {
    let mut own = places.to_vec();
    own.sort_unstable();
    let mut is_left = vec![true; own.len()];
    // Convert one operation at a time, to avoid a second copy of the whole history.
    let read = |place: usize| {
        let operation = history.operations.get(place);
        let operation =
            operation.ok_or(Rejection("the proof refers to an operation that does not exist"))?;
        let op = meaning(model, &Call::of(history, operation)).map_err(|_| {
            Rejection("the history contains an operation that the model does not support")
        })?;
        Ok(op.map(|op| (op, interval(history, operation))))
    };
    let mut state = model.initial();
    let mut latest_invocation_ns = i64::MIN;
    for &place in order {
        let number = u32::try_from(place).ok().and_then(|place| own.binary_search(&place).ok());
        let is_new = number.is_some_and(|number| std::mem::replace(&mut is_left[number], false));
        require(
            is_new,
            "the proof's order lists an operation twice, or lists an operation on another object",
        )?;
        let (op, (invoked_ns, returned_ns)) = read(place)?.ok_or(Rejection(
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
    for (&place, _) in own.iter().zip(&is_left).filter(|(_, is_left)| **is_left) {
        let need_not =
            read(place as usize)?.is_none_or(|(_, (_, returned_ns))| returned_ns == NEVER);
        require(need_not, "the proof's order omits an operation that took effect")?;
    }
    Ok(())
}

/// Checks by brute force that the window of `refutation` has no linearization. For [`Kv`], the
/// window may omit operations that its texts prove irrelevant.
///
/// # Errors
/// If the window is linearizable, cites another object's operations, or needs more than
/// `configurations`.
pub fn invalid<M: Model>(
    history: &History,
    model: &M,
    places: &[u32],
    refusal: &Refusal,
    configurations: usize,
) -> Result<(), Rejection> {
    let own: HashSet<usize> = places.iter().map(|&place| place as usize).collect();
    let kept = |value: &Value| {
        refusal.values.as_ref().is_none_or(|values| values.binary_search(value).is_ok())
    };
    let mut items = Vec::new();
    let distinct: HashSet<&usize> = refusal.window.iter().collect();
    require(
        distinct.len() == refusal.window.len(),
        "the proof's counterexample lists an operation twice",
    )?;
    for &place in &refusal.window {
        let operation = history.operations.get(place).filter(|_| own.contains(&place));
        let operation = operation
            .ok_or(Rejection("the proof's counterexample lists an operation on another object"))?;
        let op = meaning(model, &Call::of(history, operation)).ok().flatten();
        let op = op.and_then(|op| model.project(&op, &kept)).ok_or(Rejection(
            "the proof's counterexample lists an operation that neither changes nor observes the \
             object",
        ))?;
        let (invoked_ns, returned_ns) = interval(history, operation);
        let by_then =
            u64::try_from(returned_ns).is_ok_and(|returned_ns| returned_ns <= refusal.certain_ns);
        items.push((op, invoked_ns, if by_then { returned_ns } else { NEVER }));
    }
    // The window may omit only observers and all operations on a value.
    for place in own.iter().filter(|place| !distinct.contains(place)) {
        let operation = history
            .operations
            .get(*place)
            .ok_or(Rejection("the proof refers to an operation that does not exist"))?;
        let op = meaning(model, &Call::of(history, operation)).ok().flatten();
        let begun =
            interval(history, operation).0 <= i64::try_from(refusal.certain_ns).unwrap_or(NEVER);
        let missing =
            op.filter(|op| begun && !model.observes(op)).and_then(|op| model.project(&op, &kept));
        if missing.is_some() {
            let refuted = is_kv::<M>() && texts::refutes(history, places, &refusal.window);
            return require(
                refuted,
                "the proof's counterexample omits an operation that could make it linearizable",
            );
        }
    }
    match try_all(model, &items, configurations) {
        Some(false) => Ok(()),
        Some(true) => Err(Rejection(
            "the operations that the proof gives as a counterexample are linearizable",
        )),
        None => Err(TOO_LARGE),
    }
}

/// Returns whether `M` is a `kv` model. Models need not be `'static`, so this compares type names,
/// not `TypeId`s.
fn is_kv<M: Model>() -> bool {
    [type_name::<Kv>(), type_name::<KvInPlace>()].contains(&type_name::<M>())
}

pub(super) fn has_order<M: Model>(
    model: &M,
    problem: &Problem<M::Op>,
    configurations: usize,
) -> Option<bool> {
    let items = (0..).zip(&problem.items);
    let items: Vec<_> = items
        .map(|(number, item)| (problem.op(number).clone(), item.invoked_ns, item.returned_ns))
        .collect();
    try_all(model, &items, configurations)
}

/// Returns whether any order of `items` is a linearization, or `None` beyond `configurations` or 64
/// operations, the size of the exact bitset.
fn try_all<M: Model>(
    model: &M,
    items: &[(M::Op, i64, i64)],
    configurations: usize,
) -> Option<bool> {
    if items.len() > 64 {
        return None;
    }
    let mut tried: HashSet<(u64, Rc<M::State>)> = HashSet::new();
    let mut open = vec![(0_u64, Rc::new(model.initial()))];
    while let Some((done, state)) = open.pop() {
        let left = || items.iter().enumerate().filter(|(place, _)| done >> place & 1 == 0);
        let first_return_ns = left().map(|(_, item)| item.2).min().unwrap_or(NEVER);
        if first_return_ns == NEVER {
            return Some(true);
        }
        if !tried.insert((done, state.clone())) {
            continue;
        }
        if tried.len() > configurations {
            return None;
        }
        for (place, (op, invoked_ns, returned_ns)) in left() {
            if *invoked_ns <= first_return_ns
                && let Some(after) = model.step(&state, op)
                // An optional operation that does not change the state can be skipped.
                && (*returned_ns != NEVER || after != *state)
            {
                open.push((done | 1 << place, Rc::new(after)));
            }
        }
    }
    Some(false)
}
