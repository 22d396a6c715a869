//! Injects definite violations into simulated queues, sets, locks and counters, a thousand of each
//! kind. The checker must find every violation and give a proof that verifies.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Write;

use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_checker::history::History;
use squall_checker::linearizability::general::ModelChoice;
use squall_checker::verdict::Verdict;

use super::verified::check_with_model;

const N_INJECTIONS: usize = 1_000;

/// An operation's function, argument and result. `Dequeue(0)` means that the queue was empty.
#[derive(Debug, Clone, PartialEq)]
enum ObjectAction {
    Enqueue(i64),
    Dequeue(i64),
    Insert(i64),
    Elements(BTreeSet<i64>),
    Add,
    Sum(i64),
    Acquire,
    Release,
}

#[derive(Debug, Clone)]
struct SimulatedObjectOp {
    action: ObjectAction,
    process: usize,
    invoked_ns: u64,
    returned_ns: u64,
    unknown: bool,
}

/// Maximum duration of an operation, and maximum delay until an indeterminate one takes effect.
const DURATION_NS_MAX: u64 = 20;
const LATE_NS_MAX: u64 = 100;

/// Simulates closed-loop clients of a linearizable object, with unique values. Only updates of
/// queues, sets and counters can be indeterminate.
fn simulate_object(rng: &mut ChaCha8Rng, model: ModelChoice) -> Vec<SimulatedObjectOp> {
    let clients = rng.random_range(2..=5);
    let unknown_share = if model == ModelChoice::Mutex { 0.0 } else { 0.05 };
    let mut next: Vec<(u64, usize)> = (0..clients).map(|client| (0, client)).collect();
    let mut processes = clients;
    let mut effects: Vec<(u64, usize)> = Vec::new();
    let mut operations: Vec<SimulatedObjectOp> = Vec::new();
    for index in 0..rng.random_range(20..120) {
        let client = (0..next.len()).min_by_key(|&client| next[client]).expect("there are clients");
        let (free_ns, process) = next[client];
        let invoked_ns = free_ns + rng.random_range(0..3);
        let returned_ns = invoked_ns + rng.random_range(0..=DURATION_NS_MAX);
        let is_update = rng.random_ratio(1, 2);
        let unknown = is_update && rng.random_bool(unknown_share);
        next[client] = (returned_ns + 1, process);
        if unknown {
            next[client].1 = processes;
            processes += 1;
        }
        if !unknown || rng.random_ratio(1, 2) {
            let last_ns = if unknown { invoked_ns + LATE_NS_MAX } else { returned_ns };
            effects.push((rng.random_range(invoked_ns..=last_ns), index));
        }
        operations.push(SimulatedObjectOp {
            action: initial_action(model, is_update, index as i64 + 1),
            process,
            invoked_ns,
            returned_ns,
            unknown,
        });
    }
    effects.sort_unstable();
    fill_in_results(&mut operations, &effects);
    operations
}

fn initial_action(model: ModelChoice, is_update: bool, value: i64) -> ObjectAction {
    match (model, is_update) {
        (ModelChoice::Queue, true) => ObjectAction::Enqueue(value),
        (ModelChoice::Queue, false) => ObjectAction::Dequeue(0),
        (ModelChoice::Set, true) => ObjectAction::Insert(value),
        (ModelChoice::Set, false) => ObjectAction::Elements(BTreeSet::new()),
        (ModelChoice::Counter, true) => ObjectAction::Add,
        (ModelChoice::Counter, false) => ObjectAction::Sum(0),
        (ModelChoice::Mutex, _) => ObjectAction::Acquire,
        _ => unreachable!("registers are simulated elsewhere"),
    }
}

/// Applies the operations in the order of `effects` and fills in their results.
fn fill_in_results(operations: &mut [SimulatedObjectOp], effects: &[(u64, usize)]) {
    let (mut queue, mut set, mut sum, mut held) = (VecDeque::new(), BTreeSet::new(), 0, false);
    for &(_, index) in effects {
        match &mut operations[index].action {
            ObjectAction::Enqueue(value) => queue.push_back(*value),
            ObjectAction::Dequeue(result) => *result = queue.pop_front().unwrap_or_default(),
            ObjectAction::Insert(value) => drop(set.insert(*value)),
            ObjectAction::Elements(result) => result.clone_from(&set),
            ObjectAction::Add => sum += 1,
            ObjectAction::Sum(result) => *result = sum,
            lock @ (ObjectAction::Acquire | ObjectAction::Release) => {
                *lock = if held { ObjectAction::Release } else { ObjectAction::Acquire };
                held = !held;
            }
        }
    }
}

fn to_json_lines(operations: &[SimulatedObjectOp]) -> String {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        events.push((operation.invoked_ns, false, index));
        events.push((operation.returned_ns, true, index));
    }
    // On equal timestamps, invocations precede completions.
    events.sort_by_key(|&(time_ns, completes, index)| {
        (time_ns, completes, operations[index].invoked_ns)
    });
    let mut file = String::new();
    for (time_ns, completes, index) in events {
        let SimulatedObjectOp { action, process, unknown, .. } = &operations[index];
        let (f, argument, result) = match action {
            ObjectAction::Enqueue(value) => ("enqueue", value.to_string(), value.to_string()),
            ObjectAction::Dequeue(0) => ("dequeue", "null".to_owned(), "null".to_owned()),
            ObjectAction::Dequeue(value) => ("dequeue", "null".to_owned(), value.to_string()),
            ObjectAction::Insert(value) => ("add", value.to_string(), value.to_string()),
            ObjectAction::Elements(result) => {
                ("read", "null".to_owned(), format!("{:?}", result.iter().collect::<Vec<_>>()))
            }
            ObjectAction::Add => ("add", "1".to_owned(), "1".to_owned()),
            ObjectAction::Sum(result) => ("read", "null".to_owned(), result.to_string()),
            ObjectAction::Acquire => ("acquire", "null".to_owned(), "null".to_owned()),
            ObjectAction::Release => ("release", "null".to_owned(), "null".to_owned()),
        };
        let (kind, value) = match (completes, unknown) {
            (false, _) => ("invoke", argument),
            (true, true) => ("info", argument),
            (true, false) => ("ok", result),
        };
        writeln!(
            file,
            r#"{{"time":{time_ns},"type":"{kind}","process":{process},"f":"{f}","key":"k","value":{value}}}"#
        )
        .expect("a string takes everything");
    }
    file
}

/// Asserts that a violation is detected in each of a thousand histories. `inject` makes a history
/// invalid, or returns `None` if the history has no suitable operations.
#[track_caller]
fn assert_always_detected(
    seed: u64,
    model: ModelChoice,
    inject: impl Fn(&mut ChaCha8Rng, &mut Vec<SimulatedObjectOp>) -> Option<()>,
) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut n_injected = 0;
    for _ in 0..N_INJECTIONS * 10 {
        let mut operations = simulate_object(&mut rng, model);
        if inject(&mut rng, &mut operations).is_none() {
            continue;
        }
        let file = to_json_lines(&operations);
        let history =
            History::read(file.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{file}"));
        let result =
            check_with_model(&history, model).unwrap_or_else(|failure| panic!("{failure}\n{file}"));
        assert_eq!(result.verdict, Verdict::Invalid, "{result:?}\n{file}");
        n_injected += 1;
        if n_injected == N_INJECTIONS {
            return;
        }
    }
    panic!("only {n_injected} histories had a place for the fault");
}

fn random_matching_index(
    rng: &mut ChaCha8Rng,
    operations: &[SimulatedObjectOp],
    predicate: impl Fn(&SimulatedObjectOp) -> bool,
) -> Option<usize> {
    (0..operations.len()).filter(|&index| predicate(&operations[index])).choose(rng)
}

#[test]
fn accepts_histories_simulated_without_a_fault() {
    let mut rng = ChaCha8Rng::seed_from_u64(20);
    for model in [ModelChoice::Queue, ModelChoice::Set, ModelChoice::Counter, ModelChoice::Mutex] {
        for _ in 0..200 {
            let file = to_json_lines(&simulate_object(&mut rng, model));
            let history =
                History::read(file.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{file}"));
            let result = check_with_model(&history, model)
                .unwrap_or_else(|failure| panic!("{failure}\n{file}"));
            assert_eq!(result.verdict, Verdict::Valid, "{result:?}\n{file}");
        }
    }
}

#[test]
fn finds_every_value_that_was_dequeued_twice() {
    assert_always_detected(21, ModelChoice::Queue, |rng, operations| {
        let takes = |operation: &SimulatedObjectOp| matches!(operation.action, ObjectAction::Dequeue(value) if value > 0);
        let one = random_matching_index(rng, operations, takes)?;
        let other = random_matching_index(rng, operations, |operation| {
            matches!(operation.action, ObjectAction::Dequeue(_))
                && operation.action != operations[one].action
        })?;
        operations[other].action = operations[one].action.clone();
        Some(())
    });
}

#[test]
fn finds_every_lost_enqueue_that_a_later_one_overtook() {
    assert_always_detected(22, ModelChoice::Queue, |rng, operations| {
        let overtaken = random_matching_index(rng, operations, |operation| {
            matches!(operation.action, ObjectAction::Enqueue(_)) && !operation.unknown
        })?;
        let ObjectAction::Enqueue(lost) = operations[overtaken].action else {
            return None;
        };
        let later = |operation: &SimulatedObjectOp| {
            operation.invoked_ns > operations[overtaken].returned_ns
        };
        let overtakes: BTreeSet<i64> = operations
            .iter()
            .filter(|operation| later(operation))
            .filter_map(|operation| match operation.action {
                ObjectAction::Enqueue(value) => Some(value),
                _ => None,
            })
            .collect();
        let taken = |operation: &SimulatedObjectOp| matches!(&operation.action, ObjectAction::Dequeue(value) if overtakes.contains(value));
        random_matching_index(rng, operations, taken)?;
        // Remove the dequeue of the lost value. No indeterminate dequeue could have taken it.
        operations.retain(|operation| operation.action != ObjectAction::Dequeue(lost));
        Some(())
    });
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_element_that_a_set_lost() {
    assert_always_detected(23, ModelChoice::Set, |rng, operations| {
        let read = random_matching_index(rng, operations, |operation| {
            matches!(operation.action, ObjectAction::Elements(_))
        })?;
        let begun_ns = operations[read].invoked_ns;
        let added = random_matching_index(rng, operations, |operation| {
            matches!(operation.action, ObjectAction::Insert(_))
                && !operation.unknown
                && operation.returned_ns < begun_ns
        })?;
        let ObjectAction::Insert(lost) = operations[added].action else { return None };
        if let ObjectAction::Elements(result) = &mut operations[read].action {
            assert!(result.remove(&lost), "an element added before a read is in it");
        }
        Some(())
    });
}

#[test]
fn finds_every_lock_that_was_acquired_twice() {
    assert_always_detected(24, ModelChoice::Mutex, |rng, operations| {
        // All lock operations succeeded, so acquisitions then exceed releases by at least two,
        // which no order allows.
        let release = random_matching_index(rng, operations, |operation| {
            operation.action == ObjectAction::Release
        })?;
        operations[release].action = ObjectAction::Acquire;
        Some(())
    });
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_sum_that_is_too_low_or_too_high() {
    assert_always_detected(25, ModelChoice::Counter, |rng, operations| {
        let read = random_matching_index(rng, operations, |operation| {
            matches!(operation.action, ObjectAction::Sum(_))
        })?;
        let SimulatedObjectOp { invoked_ns, returned_ns, .. } = operations[read];
        let adds = || operations.iter().filter(|operation| operation.action == ObjectAction::Add);
        let least =
            adds().filter(|add| !add.unknown && add.returned_ns < invoked_ns).count() as i64;
        let most = adds().filter(|add| add.invoked_ns <= returned_ns).count() as i64;
        let wrong = if rng.random_ratio(1, 2) { least - 1 } else { most + 1 };
        operations[read].action = ObjectAction::Sum(wrong);
        Some(())
    });
}
