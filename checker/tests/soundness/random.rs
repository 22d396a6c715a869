//! Generates random histories for every model: linearizable, perturbed or arbitrary.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use super::oracle::{
    INITIAL, KEYS, OPERATIONS_MAX, OracleOperation, OracleOutcome, OracleState, OracleTxnStep,
    SoundnessAction, apply_action, queue_front, set_members,
};

/// Type of object that a generated history operates on.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum OracleObjectKind {
    Register,
    /// A register whose failed compare-and-sets do not report the value found.
    BareCas,
    /// A register whose failed compare-and-sets report the value found.
    ReportingCas,
    /// Registers on several keys, with both kinds of compare-and-set and with transactions.
    Kv,
    Counter,
    Set,
    Queue,
    Mutex,
}

/// Parameters of one random history.
#[derive(Debug, Clone, Copy)]
struct RandomHistoryShape {
    object: OracleObjectKind,
    /// Restricts registers and queues to unique values, counters to additions of 1, and sets to
    /// insertions and full reads.
    is_simple: bool,
    keys: usize,
    operations: usize,
    /// Latest invocation time.
    span_ns: u64,
    /// Maximum duration of an operation.
    duration_ns: u64,
}

/// Generates two to ten operations. A third of the histories are linearizable by construction, a
/// third are perturbed, and a third are arbitrary.
pub(crate) fn random_history(
    rng: &mut ChaCha8Rng,
    object: OracleObjectKind,
) -> Vec<OracleOperation> {
    let shape = RandomHistoryShape {
        object,
        is_simple: rng.random_ratio(1, 2),
        keys: match object {
            OracleObjectKind::Kv => KEYS,
            OracleObjectKind::Register
            | OracleObjectKind::BareCas
            | OracleObjectKind::ReportingCas
                if rng.random_ratio(1, 8) =>
            {
                2
            }
            _ => 1,
        },
        operations: rng.random_range(2..=OPERATIONS_MAX),
        span_ns: rng.random_range(0..30),
        duration_ns: rng.random_range(0..14),
    };
    let mut operations = random_intervals(rng, shape);
    if rng.random_ratio(1, 3) {
        for (fresh, operation) in (1..).zip(&mut operations) {
            let state = any_state(rng, shape);
            operation.action = random_action(rng, shape, &state, fresh);
        }
        return resolve_mismatch_outcomes(operations);
    }
    assign_legal_actions(rng, shape, &mut operations);
    if rng.random_ratio(1, 2) {
        for _ in 0..rng.random_range(1..=2) {
            perturb_one_operation(rng, shape, &mut operations);
        }
    }
    resolve_mismatch_outcomes(operations)
}

fn random_intervals(rng: &mut ChaCha8Rng, shape: RandomHistoryShape) -> Vec<OracleOperation> {
    let one = |_| {
        let invoked_ns = rng.random_range(0..=shape.span_ns);
        OracleOperation {
            action: SoundnessAction::Acquire,
            invoked_ns,
            returned_ns: invoked_ns + rng.random_range(0..=shape.duration_ns),
            outcome: *[OracleOutcome::Completed; 8]
                .iter()
                .chain(&[OracleOutcome::Unknown, OracleOutcome::Failed])
                .collect::<Vec<_>>()
                .choose(rng)
                .copied()
                .expect("there are endings"),
        }
    };
    (0..shape.operations).map(one).collect()
}

/// Picks a linearization point for each operation and assigns it an action that is legal there.
fn assign_legal_actions(
    rng: &mut ChaCha8Rng,
    shape: RandomHistoryShape,
    operations: &mut [OracleOperation],
) {
    let mut moments: Vec<(u64, usize)> = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        let until_ns = match operation.outcome {
            OracleOutcome::Unknown => operation.invoked_ns + shape.span_ns + 1,
            _ => operation.returned_ns,
        };
        moments.push((rng.random_range(operation.invoked_ns..=until_ns), index));
    }
    moments.sort_unstable();
    let mut state = INITIAL;
    for (fresh, (_, index)) in (1..).zip(moments) {
        let operation = &mut operations[index];
        operation.action = random_action(rng, shape, &state, fresh);
        let happens = match operation.outcome {
            OracleOutcome::Completed => true,
            OracleOutcome::Failed => false,
            OracleOutcome::Unknown => rng.random_ratio(1, 2),
        };
        if happens {
            state = apply_action(&state, &operation.action, true).unwrap_or(state);
        }
    }
}

/// Returns a random action that is legal in `state`. `fresh` is a value unique to this operation.
fn random_action(
    rng: &mut ChaCha8Rng,
    shape: RandomHistoryShape,
    state: &OracleState,
    fresh: i8,
) -> SoundnessAction {
    let key = rng.random_range(0..shape.keys);
    let half = rng.random_ratio(1, 2);
    let few = rng.random_range(1..=3);
    match shape.object {
        OracleObjectKind::Register if half => SoundnessAction::Read(key, state[key]),
        OracleObjectKind::Register => {
            SoundnessAction::Write(key, value_to_write(rng, shape, fresh))
        }
        OracleObjectKind::Kv if rng.random_ratio(1, 3) => {
            random_transaction(rng, shape, state, fresh)
        }
        OracleObjectKind::BareCas | OracleObjectKind::ReportingCas | OracleObjectKind::Kv => {
            random_cas_register_action(rng, shape, state, fresh, key)
        }
        OracleObjectKind::Counter if half => SoundnessAction::Sum(state[0]),
        OracleObjectKind::Counter if shape.is_simple => SoundnessAction::Add(1),
        OracleObjectKind::Counter => {
            SoundnessAction::Add(*[1, 2, 5, -1].choose(rng).expect("there are amounts"))
        }
        OracleObjectKind::Set if shape.is_simple && half => {
            SoundnessAction::Elements(set_members(state))
        }
        OracleObjectKind::Set if shape.is_simple => {
            SoundnessAction::Insert(if rng.random_ratio(1, 2) { few } else { fresh })
        }
        OracleObjectKind::Set => match rng.random_range(0..9) {
            0 => SoundnessAction::Elements(set_members(state)),
            1..=3 => SoundnessAction::Insert(few),
            4 | 5 => SoundnessAction::Remove(few),
            _ => SoundnessAction::Contains(few, state[few as usize] == 1),
        },
        OracleObjectKind::Queue if half => {
            SoundnessAction::Enqueue(if shape.is_simple { fresh } else { few })
        }
        OracleObjectKind::Queue => SoundnessAction::Dequeue(queue_front(state)),
        OracleObjectKind::Mutex if state[0] == 0 => SoundnessAction::Acquire,
        OracleObjectKind::Mutex => SoundnessAction::Release,
    }
}

fn random_cas_register_action(
    rng: &mut ChaCha8Rng,
    shape: RandomHistoryShape,
    state: &OracleState,
    fresh: i8,
    key: usize,
) -> SoundnessAction {
    let held = state[key];
    let new = value_to_write(rng, shape, fresh);
    match rng.random_range(0..5) {
        0 | 1 => SoundnessAction::Read(key, held),
        2 => SoundnessAction::Write(key, new),
        3 => SoundnessAction::Cas(key, held, new),
        _ => {
            let expected = any_value(rng, shape);
            let reports_observed = shape.object == OracleObjectKind::ReportingCas
                || (shape.object == OracleObjectKind::Kv && rng.random_ratio(1, 2));
            if expected == held {
                SoundnessAction::Cas(key, held, new)
            } else {
                SoundnessAction::Mismatch(key, expected, reports_observed.then_some(held))
            }
        }
    }
}

fn random_transaction(
    rng: &mut ChaCha8Rng,
    shape: RandomHistoryShape,
    state: &OracleState,
    fresh: i8,
) -> SoundnessAction {
    let mut held = *state;
    let part = |_| {
        let key = rng.random_range(0..shape.keys);
        if rng.random_ratio(1, 2) {
            OracleTxnStep::Read(key, held[key])
        } else {
            held[key] = value_to_write(rng, shape, fresh);
            OracleTxnStep::Write(key, held[key])
        }
    };
    SoundnessAction::Transaction((0..1 + fresh % 3).map(part).collect())
}

/// Returns `fresh` in a simple history, and otherwise one of a few values, including null.
fn value_to_write(rng: &mut ChaCha8Rng, shape: RandomHistoryShape, fresh: i8) -> i8 {
    if shape.is_simple { fresh } else { rng.random_range(0..=3) }
}

/// Returns a value to read or expect, which may be null or never written.
fn any_value(rng: &mut ChaCha8Rng, shape: RandomHistoryShape) -> i8 {
    let operations = i8::try_from(shape.operations).expect("there are few operations");
    rng.random_range(0..=if shape.is_simple { operations + 1 } else { 4 })
}

/// Returns a random state, so that actions generated from it have arbitrary results.
fn any_state(rng: &mut ChaCha8Rng, shape: RandomHistoryShape) -> OracleState {
    let mut state = INITIAL;
    match shape.object {
        OracleObjectKind::Counter => state[0] = rng.random_range(-1..=6),
        OracleObjectKind::Set => state[1..6].fill_with(|| i8::from(rng.random_ratio(1, 2))),
        OracleObjectKind::Queue => {
            (state[0], state[1]) = (rng.random_range(0..=1), any_value(rng, shape).max(1))
        }
        OracleObjectKind::Mutex => state[0] = rng.random_range(0..=1),
        _ => state[..KEYS].fill_with(|| any_value(rng, shape)),
    }
    state
}

/// Changes the interval, outcome or action of one random operation.
fn perturb_one_operation(
    rng: &mut ChaCha8Rng,
    shape: RandomHistoryShape,
    operations: &mut [OracleOperation],
) {
    let (one, other) =
        (rng.random_range(0..operations.len()), rng.random_range(0..operations.len()));
    let interval = (operations[other].invoked_ns, operations[other].returned_ns);
    let operation = &mut operations[one];
    match (rng.random_range(0..5), &operation.action) {
        (0, _) => (operation.invoked_ns, operation.returned_ns) = interval,
        (1, _) => {
            operation.outcome =
                *[OracleOutcome::Completed, OracleOutcome::Unknown, OracleOutcome::Failed]
                    .choose(rng)
                    .expect("three")
        }
        // Duplicate a member, which no set read can return.
        (2, SoundnessAction::Elements(saw)) if !saw.is_empty() => {
            operation.action = SoundnessAction::Elements([&saw[..], &saw[..1]].concat())
        }
        _ => {
            let state = any_state(rng, shape);
            // Write an unused value, so that a simple history keeps its unique values.
            let fresh = i8::try_from(OPERATIONS_MAX + 1 + one).expect("there are few operations");
            operation.action = random_action(rng, shape, &state, fresh.min(15));
        }
    }
}

/// Marks indeterminate mismatches as completed, since an observed mismatch is a known outcome.
fn resolve_mismatch_outcomes(mut operations: Vec<OracleOperation>) -> Vec<OracleOperation> {
    for operation in &mut operations {
        if matches!(operation.action, SoundnessAction::Mismatch(..))
            && operation.outcome == OracleOutcome::Unknown
        {
            operation.outcome = OracleOutcome::Completed;
        }
    }
    operations
}
