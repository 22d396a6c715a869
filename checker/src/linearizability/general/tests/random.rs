//! Generates random histories for every model. Each operation takes effect atomically within its
//! interval, and the history may then be perturbed.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use super::oracle::{OracleAction, TimedOracleAction, apply_action};
use crate::invariants::is_invariant;
use crate::linearizability::general::ModelChoice;

/// Parameters of a random history.
#[derive(Debug, Clone, Copy)]
pub(super) struct ModelHistoryParams {
    pub(super) model: ModelChoice,
    /// Restricts the operations: unique values for a queue, additions of 1 for a counter, and only
    /// additions and full reads for a set.
    pub(super) is_simple: bool,
    pub(super) operations: usize,
    /// Maximum duration of an operation. On average, one operation starts per nanosecond.
    pub(super) duration_ns: u64,
    /// One operation in this many has an unknown outcome; 0 means none.
    pub(super) unknown_one_in: u32,
}

/// Returns the models that are checked for linearizability, except the plain counter, which is
/// checked as a counter.
pub(super) fn linearizability_models() -> Vec<ModelChoice> {
    let is_ordered =
        |model: &ModelChoice| !is_invariant(*model) && *model != ModelChoice::PlainCounter;
    ModelChoice::ALL.into_iter().filter(is_ordered).collect()
}

pub(super) fn initial_state(model: ModelChoice) -> Vec<i64> {
    match model {
        ModelChoice::Set | ModelChoice::Queue => Vec::new(),
        _ => vec![0; 3],
    }
}

/// Generates a history that is linearizable by construction.
pub(super) fn generate_linearizable(
    rng: &mut ChaCha8Rng,
    params: ModelHistoryParams,
) -> Vec<TimedOracleAction> {
    let mut operations: Vec<TimedOracleAction> = Vec::new();
    let mut moments: Vec<(u64, usize)> = Vec::new();
    for index in 0..params.operations {
        let invoked_ns = rng.random_range(0..=params.operations as u64);
        let returned_ns = invoked_ns + rng.random_range(0..=params.duration_ns);
        let unknown = params.unknown_one_in > 0 && rng.random_ratio(1, params.unknown_one_in);
        let moment = match unknown {
            true => invoked_ns + rng.random_range(0..=params.operations as u64 + 1),
            false => rng.random_range(invoked_ns..=returned_ns),
        };
        moments.push((moment, index));
        operations.push(TimedOracleAction {
            action: OracleAction::Acquire,
            invoked_ns,
            returned_ns,
            is_unknown: unknown,
        });
    }
    moments.sort_unstable();
    let mut state = initial_state(params.model);
    let mut fresh = 0;
    for (_, index) in moments {
        fresh += 1;
        let act = random_action(rng, params, &state, fresh);
        let unknown = operations[index].is_unknown;
        // A failed compare-and-set is known to have failed.
        operations[index].is_unknown = unknown && !matches!(act, OracleAction::Mismatch(..));
        if !unknown || rng.random_ratio(1, 2) {
            state = apply_action(&state, &act, unknown).unwrap_or(state);
        }
        operations[index].action = act;
    }
    operations
}

fn random_action(
    rng: &mut ChaCha8Rng,
    params: ModelHistoryParams,
    state: &[i64],
    fresh: i64,
) -> OracleAction {
    let few = rng.random_range(1..=3);
    let key = if params.model == ModelChoice::Kv { rng.random_range(0..3) } else { 0 };
    let half = rng.random_ratio(1, 2);
    match params.model {
        ModelChoice::Register if half => OracleAction::Read(0, state[0]),
        ModelChoice::Register => OracleAction::Write(0, rng.random_range(0..=3)),
        ModelChoice::Kv if rng.random_ratio(1, 4) => {
            let mut written: [Option<i64>; 3] = [None; 3];
            let part = |_| {
                let (reads, key) = (rng.random_ratio(1, 2), rng.random_range(0..3));
                let value = if reads {
                    written[key].unwrap_or(state[key])
                } else {
                    *written[key].insert(rng.random_range(1..=3))
                };
                (reads, key, value)
            };
            OracleAction::Txn((0..2).map(part).collect())
        }
        ModelChoice::CasRegister | ModelChoice::Kv => match rng.random_range(0..4) {
            0 => OracleAction::Read(key, state[key]),
            1 => OracleAction::Write(key, few),
            2 if state[key] != few => OracleAction::Mismatch(key, few),
            _ => OracleAction::Cas(key, state[key], few),
        },
        ModelChoice::Counter if half => OracleAction::Sum(state[0]),
        ModelChoice::Counter if params.is_simple => OracleAction::Increase(1),
        ModelChoice::Counter => OracleAction::Increase(
            *[1, 2, 5, if fresh % 2 == 0 { -1 } else { 1 }].choose(rng).unwrap(),
        ),
        ModelChoice::Set if params.is_simple && half => OracleAction::Elements(state.to_vec()),
        ModelChoice::Set if params.is_simple => {
            OracleAction::Add(if few == 1 { few } else { fresh + 3 })
        }
        ModelChoice::Set => match rng.random_range(0..9) {
            0 => OracleAction::Elements(state.to_vec()),
            1..=3 => OracleAction::Add(few),
            4 | 5 => OracleAction::Remove(few),
            _ => OracleAction::Contains(few, state.contains(&few)),
        },
        ModelChoice::Queue if half => {
            OracleAction::Enqueue(if params.is_simple { fresh } else { few })
        }
        ModelChoice::Queue => OracleAction::Dequeue(state.first().copied().unwrap_or_default()),
        ModelChoice::Mutex if state[0] == 0 => OracleAction::Acquire,
        ModelChoice::Mutex => OracleAction::Release,
        _ => unreachable!("invariants have histories of their own"),
    }
}

/// Perturbs one random operation by changing its result or moving it in time.
pub(super) fn perturb(rng: &mut ChaCha8Rng, operations: &mut [TimedOracleAction]) {
    if operations.len() < 2 {
        return;
    }
    let (one, other) =
        (rng.random_range(0..operations.len()), rng.random_range(0..operations.len()));
    let act = match (&operations[one].action, &operations[other].action) {
        (
            OracleAction::Read(key, _),
            OracleAction::Read(_, value)
            | OracleAction::Write(_, value)
            | OracleAction::Cas(_, _, value),
        ) => OracleAction::Read(*key, *value),
        (OracleAction::Sum(seen), _) => OracleAction::Sum(seen + rng.random_range(-1..=1)),
        (OracleAction::Elements(_), OracleAction::Elements(seen)) => {
            OracleAction::Elements(seen.clone())
        }
        (OracleAction::Elements(seen), OracleAction::Add(value)) => {
            OracleAction::Elements(seen.iter().copied().filter(|other| other != value).collect())
        }
        (OracleAction::Contains(value, there), _) => OracleAction::Contains(*value, !there),
        (OracleAction::Dequeue(_), OracleAction::Dequeue(value) | OracleAction::Enqueue(value)) => {
            OracleAction::Dequeue(*value)
        }
        (OracleAction::Dequeue(_), _) => OracleAction::Dequeue(0),
        (OracleAction::Txn(parts), _) => {
            let mut parts = parts.clone();
            parts[0].2 = rng.random_range(1..=3);
            OracleAction::Txn(parts)
        }
        (act, _) => {
            let length = operations[other].returned_ns - operations[other].invoked_ns;
            let act = act.clone();
            operations[one].invoked_ns = operations[other].invoked_ns;
            operations[one].returned_ns = operations[one].invoked_ns + length;
            act
        }
    };
    operations[one].action = act;
}
