//! Injects definite violations into `histgen` register histories, a thousand of each kind. The
//! checker must find each in exactly one register and give a proof that verifies.

use std::collections::HashSet;

use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_checker::formats::{ReadOptions, read};
use squall_checker::history::History;
use squall_checker::linearizability::general::ModelChoice;
use squall_checker::verdict::Verdict;

use super::certain::OverwriteIndex;
use super::simulate::{
    HistgenAction, HistgenOperation, HistgenOptions, InjectedAnomaly, simulate, write_history,
};
use super::verified::{VerifiedVerdict, check_as_registers, check_with_model};

/// Number of violations injected per test.
const N_INJECTIONS: usize = 1_000;

/// Histories generated per violation at most, since some have no suitable operations.
const ATTEMPTS_PER_FAULT: usize = 40;

/// Largest history that is also checked with the general search.
const SEARCHED_MAX: usize = 60;

fn random_options(rng: &mut ChaCha8Rng) -> HistgenOptions {
    HistgenOptions {
        operations: rng.random_range(40..250),
        clients: rng.random_range(2..=6),
        keys: rng.random_range(1..=3),
        unknown: *[0.0, 0.01, 0.05].choose(rng).expect("three"),
        seed: rng.random_range(0..1 << 40),
        ..HistgenOptions::default()
    }
}

/// Asserts that a violation is detected in each of a thousand histories. `generate` returns an
/// invalid history, or `None` if the attempt failed.
#[track_caller]
fn assert_always_detected(
    seed: u64,
    generate: impl Fn(&mut ChaCha8Rng) -> Option<Vec<HistgenOperation>>,
) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut searched = 0;
    let faulty = (0..N_INJECTIONS * ATTEMPTS_PER_FAULT)
        .filter_map(|_| generate(&mut rng))
        .take(N_INJECTIONS);
    let mut found = 0;
    for operations in faulty {
        let mut file = Vec::new();
        write_history(&operations, &mut file).expect("a vector takes everything");
        let history = read(file.as_slice(), &ReadOptions::default())
            .expect("the file is one of ours")
            .history;
        assert_one_invalid_register(&history, &file, check_as_registers(&history));
        found += 1;
        if operations.len() <= SEARCHED_MAX {
            searched += 1;
            assert_one_invalid_register(
                &history,
                &file,
                check_with_model(&history, ModelChoice::CasRegister),
            );
        }
    }
    assert_eq!(found, N_INJECTIONS, "too few histories had a place for the fault");
    assert!(searched > N_INJECTIONS / 50, "the general search was asked {searched} times");
}

#[track_caller]
fn assert_one_invalid_register(
    history: &History,
    file: &[u8],
    result: Result<VerifiedVerdict, String>,
) {
    let file_text = || String::from_utf8_lossy(file).into_owned();
    let result = result.unwrap_or_else(|failure| panic!("{failure}\n{}", file_text()));
    let invalid =
        result.algorithms.iter().filter(|&&(_, verdict)| verdict == Verdict::Invalid).count();
    assert_eq!(invalid, 1, "of {} registers, {result:?}\n{}", history.keys.len(), file_text());
}

/// Tests an anomaly built into `histgen`, with unique or repeated values and with or without
/// compare-and-sets.
#[track_caller]
fn assert_anomaly_detected(seed: u64, fault: InjectedAnomaly) {
    assert_always_detected(seed, |rng| {
        let options = HistgenOptions {
            fault,
            cas: *[0.0, 0.25].choose(rng).expect("two"),
            domain: *[0, 0, 5].choose(rng).expect("three"),
            // Use one register, because with several the lost writes could not be identified.
            keys: 1,
            ..random_options(rng)
        };
        let simulated = simulate(&options);
        simulated.is_certain.then_some(simulated.operations)
    });
}

/// Asserts that the violation that `mutate` injects into a unique-value history is always detected.
#[track_caller]
fn assert_mutation_detected(
    seed: u64,
    cas: f64,
    mutate: impl Fn(&mut ChaCha8Rng, &mut [HistgenOperation]) -> Option<()>,
) {
    assert_always_detected(seed, |rng| {
        let options = HistgenOptions { cas, ..random_options(rng) };
        let mut operations = simulate(&options).operations;
        mutate(rng, &mut operations)?;
        Some(operations)
    });
}

fn random_matching_index(
    rng: &mut ChaCha8Rng,
    operations: &[HistgenOperation],
    predicate: impl Fn(&HistgenOperation) -> bool,
) -> Option<usize> {
    (0..operations.len()).filter(|&index| predicate(&operations[index])).choose(rng)
}

fn is_successful_read(operation: &HistgenOperation) -> bool {
    operation.action == HistgenAction::Read && !operation.is_unknown()
}

fn is_successful_cas(operation: &HistgenOperation) -> bool {
    matches!(operation.action, HistgenAction::Cas(..))
        && operation.cas_succeeded
        && !operation.is_unknown()
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_stale_read() {
    assert_anomaly_detected(10, InjectedAnomaly::Stale);
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_observable_lost_write() {
    assert_anomaly_detected(11, InjectedAnomaly::Lost);
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_write_that_observably_takes_effect_twice() {
    assert_anomaly_detected(12, InjectedAnomaly::Double);
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_read_from_the_future() {
    assert_mutation_detected(13, 0.2, |rng, operations| {
        let read = random_matching_index(rng, operations, is_successful_read)?;
        let HistgenOperation { key, returned_ns, .. } = operations[read];
        let later = |write: &HistgenOperation| {
            write.key == key && write.invoked_ns > returned_ns && write.possible_write().is_some()
        };
        let write = random_matching_index(rng, operations, later)?;
        operations[read].observed = operations[write].possible_write()?;
        Some(())
    });
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_read_of_a_value_that_was_never_written() {
    assert_mutation_detected(14, 0.2, |rng, operations| {
        let read = random_matching_index(rng, operations, is_successful_read)?;
        operations[read].observed = 1_000_000_007;
        Some(())
    });
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_read_of_the_old_value_after_a_read_of_the_new_one() {
    assert_mutation_detected(15, 0.0, |rng, operations| {
        // Both reads overlap the write of the new value, so that neither is wrong on its own.
        let write =
            random_matching_index(rng, operations, |write| write.definite_write().is_some())?;
        let new = operations[write];
        let during = |read: &HistgenOperation| {
            is_successful_read(read)
                && read.key == new.key
                && read.invoked_ns <= new.returned_ns
                && read.returned_ns >= new.invoked_ns
        };
        let first = random_matching_index(rng, operations, during)?;
        let then = random_matching_index(rng, operations, |read| {
            during(read) && read.invoked_ns > operations[first].returned_ns
        })?;
        let before = |write: &HistgenOperation| {
            write.key == new.key
                && write.definite_write().is_some()
                && write.returned_ns < new.invoked_ns
        };
        let old = random_matching_index(rng, operations, before)?;
        operations[first].observed = new.definite_write()?;
        operations[then].observed = operations[old].definite_write()?;
        Some(())
    });
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_compare_and_set_that_found_what_was_overwritten() {
    assert_mutation_detected(16, 0.3, |rng, operations| {
        let cas = random_matching_index(rng, operations, is_successful_cas)?;
        let HistgenOperation { action: HistgenAction::Cas(_, new), key, invoked_ns, .. } =
            operations[cas]
        else {
            return None;
        };
        let overwritten = OverwriteIndex::new(operations, 3);
        let gone = |write: &HistgenOperation| {
            let newer_ns = |value| overwritten.latest_overwrite_ns(key, invoked_ns, value);
            write.key == key
                && write.definite_write().is_some_and(|value| write.returned_ns < newer_ns(value))
        };
        let write = random_matching_index(rng, operations, gone)?;
        operations[cas].action = HistgenAction::Cas(operations[write].definite_write()?, new);
        Some(())
    });
}

#[test]
#[ignore = "a long sweep"]
fn finds_every_value_that_two_compare_and_sets_replaced() {
    assert_mutation_detected(17, 0.4, |rng, operations| {
        let written: HashSet<(u32, i64)> = operations
            .iter()
            .filter_map(|write| Some((write.key, write.possible_write()?)))
            .collect();
        let first = random_matching_index(rng, operations, is_successful_cas)?;
        let HistgenOperation { action: HistgenAction::Cas(expected, _), key, .. } =
            operations[first]
        else {
            return None;
        };
        let other = random_matching_index(rng, operations, |cas| {
            is_successful_cas(cas)
                && cas.key == key
                && cas.invoked_ns != operations[first].invoked_ns
        })?;
        let HistgenAction::Cas(_, new) = operations[other].action else { return None };
        operations[other].action = HistgenAction::Cas(expected, new);
        written.contains(&(key, expected)).then_some(())
    });
}
