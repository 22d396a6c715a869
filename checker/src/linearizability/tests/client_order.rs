//! Compares the sweep over all clients with brute force.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::simulate::{HistgenAction, HistgenOptions, NULL, simulate};
use crate::history::History;
use crate::history::operation::{KeyId, OpFunction, Operation, Outcome};
use crate::history::testing::{history_from_operations, operation, rounds};
use crate::history::values::ValueId;
use crate::linearizability::finds_order_of_all_clients;

fn history_of_keys(operations: Vec<Operation>, n_keys: usize) -> History {
    let mut history = history_from_operations(operations);
    for key in 1..n_keys {
        history.keys.intern(&key.to_string());
    }
    history
}

/// Three clients on two keys. Reads return any value of their key, and the clock rarely ticks.
fn random_operations(rng: &mut ChaCha8Rng) -> Vec<Operation> {
    let mut times = [1; 3];
    let mut n_written = [0; 2];
    let new_operation = |index| {
        let client = rng.random_range(0..3);
        let key = rng.random_range(0..2);
        let invoked_ns = times[client] + u64::from(rng.random_bool(0.1));
        times[client] = invoked_ns + u64::from(rng.random_bool(0.3));
        let made = if rng.random_bool(0.5) {
            n_written[key] += 1;
            let returned_ns = rng.random_bool(0.8).then_some(times[client]);
            operation(index, OpFunction::Write, Some(n_written[key]), invoked_ns, returned_ns)
        } else {
            let value = Some(rng.random_range(0..=n_written[key])).filter(|it| *it > 0);
            operation(index, OpFunction::Read, value, invoked_ns, Some(times[client]))
        };
        Operation { process: client as u64, key: KeyId::new(key), ..made }
    };
    (0..9).map(new_operation).collect()
}

fn has_order(left: &[Operation], values: [ValueId; 2]) -> bool {
    let is_done = left.iter().all(|it| it.outcome == Outcome::Unknown);
    is_done
        || left.iter().enumerate().any(|(place, next)| {
            let waits = left.iter().enumerate().any(|(earlier, it)| {
                let is_own = it.process == next.process && earlier < place;
                it.outcome == Outcome::Ok && (is_own || it.returned_ns < next.invoked_ns)
            });
            let mut values = values;
            let value = &mut values[next.key.unwrap().index()];
            if waits || next.observed().is_some_and(|it| it != *value) {
                return false;
            }
            if next.f == OpFunction::Write {
                *value = next.argument;
            }
            has_order(&[&left[..place], &left[place + 1..]].concat(), values)
        })
}

#[test]
fn the_sweep_finds_an_order_exactly_if_brute_force_does() {
    let n_seeds = rounds(30_000);
    let mut n_valid = 0;
    for seed in 0..n_seeds as u64 {
        let operations = random_operations(&mut ChaCha8Rng::seed_from_u64(seed));
        let is_valid = has_order(&operations, [ValueId::NULL; 2]);
        let history = history_of_keys(operations, 2);
        assert_eq!(finds_order_of_all_clients(&history), is_valid, "seed {seed}");
        n_valid += usize::from(is_valid);
    }
    assert!((n_seeds / 5..n_seeds * 4 / 5).contains(&n_valid), "{n_valid} are valid");
}

#[test]
fn the_sweep_decides_a_long_history_with_a_coarse_clock() {
    for keys in [1, 10, 100] {
        let options = HistgenOptions { keys, unknown: 0.01, ..HistgenOptions::default() };
        let simulated = simulate(&options).operations;
        let operations = (0..).zip(&simulated).map(|(index, it)| {
            let (f, value) = match it.action {
                HistgenAction::Write(value) => (OpFunction::Write, value),
                _ => (OpFunction::Read, it.observed),
            };
            let value = (value != NULL).then_some(value);
            let returned_ms = (!it.is_unknown()).then_some(it.returned_ns / 1_000_000);
            let made = operation(index, f, value, it.invoked_ns / 1_000_000, returned_ms);
            Operation { process: it.process as u64, key: KeyId::new(it.key as usize), ..made }
        });
        let history = history_of_keys(operations.collect(), keys);
        assert!(finds_order_of_all_clients(&history), "{keys} keys");
    }
}
