//! Differential tests on large histories: the zone algorithm against the frontier search for unique
//! values, and the frontier search against the general search for repeated values. `checker/tests`
//! compares all three with brute force on small histories.

use super::registers::check;
use super::simulate::{HistgenOptions, InjectedAnomaly, simulate, write_history};
use crate::formats::{ReadOptions, read};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::testing::rounds;
use crate::history::values::ValueId;
use crate::linearizability::budget::{Budget, BudgetMeter};
use crate::linearizability::frontier::{FrontierResult, RegisterProblem, SweepOperation, search};
use crate::linearizability::general::{self, ModelChoice, check_model};
use crate::verdict::Verdict;

/// Limit for one search, a few seconds of work. Fifty clients on one register can exceed it.
const CONFIGURATIONS_MAX: u64 = 2_000_000;

/// Returns a simulated history, and its expected verdict if that is known by construction.
fn simulated_history(flags: &HistgenOptions) -> (History, Option<Verdict>) {
    let simulated = simulate(flags);
    let mut file = Vec::new();
    write_history(&simulated.operations, &mut file).unwrap();
    let verdict = match flags.fault {
        InjectedAnomaly::None => Verdict::Valid,
        _ => Verdict::Invalid,
    };
    let history = read(file.as_slice(), &ReadOptions::default()).unwrap().history;
    (history, simulated.is_certain.then_some(verdict))
}

/// Number of comparisons by verdict.
#[derive(Debug, Default)]
struct ComparisonCounts {
    valid: usize,
    invalid: usize,
    undecided: usize,
}

/// Checks that the zone algorithm and the frontier search agree on every key.
fn compare_with_frontier(flags: &HistgenOptions, tally: &mut ComparisonCounts) {
    let (history, expected) = simulated_history(flags);
    let by_key = OperationsByKey::new(&history);
    let results = check(&history);
    let verdict = Verdict::merge(results.iter().map(|result| result.verdict));
    assert!(expected.is_none_or(|expected| expected == verdict), "{flags:?}: {verdict:?}");
    for result in results.into_iter().filter(|result| result.algorithm == "zones") {
        let items = by_key
            .indices(result.key)
            .iter()
            .map(|&index| SweepOperation::from_history(&history, index));
        let register = RegisterProblem::new(items, ValueId::NULL);
        let budget = Budget { configurations: CONFIGURATIONS_MAX, ..Budget::default() };
        match search(&register, &BudgetMeter::new(budget, None)) {
            FrontierResult::Valid(_) => {
                tally.valid += 1;
                assert_eq!(result.verdict, Verdict::Valid, "{flags:?}: {result:?}");
            }
            FrontierResult::Invalid(item) => {
                tally.invalid += 1;
                assert_eq!(result.verdict, Verdict::Invalid, "{flags:?}: {result:?}");
                // The frontier search stops at the first completion that cannot be linearized, so
                // no certificate can establish the violation earlier.
                let returned_ns = register.items[item].returned_ns;
                let certain_ns =
                    result.certain_ns.and_then(|certain_ns| i64::try_from(certain_ns).ok());
                assert!(
                    certain_ns >= Some(returned_ns),
                    "{flags:?}: {result:?} before {returned_ns}"
                );
            }
            FrontierResult::Unknown(_) => tally.undecided += 1,
        }
    }
}

/// Pairs of an injected fault and the fraction of compare-and-set operations.
const FAULTS: [(InjectedAnomaly, f64); 6] = [
    (InjectedAnomaly::None, 0.0),
    (InjectedAnomaly::None, 0.3),
    (InjectedAnomaly::Stale, 0.0),
    (InjectedAnomaly::Stale, 0.3),
    (InjectedAnomaly::Lost, 0.0),
    (InjectedAnomaly::Double, 0.0),
];

/// Compares the algorithms for each client count and each entry of `FAULTS`.
#[track_caller]
fn assert_zones_match_frontier(operations: usize, client_counts: &[usize], seeds: u64) {
    let mut tally = ComparisonCounts::default();
    for &clients in client_counts {
        for seed in 0..seeds {
            for (fault, cas) in FAULTS {
                let flags = HistgenOptions {
                    operations,
                    clients,
                    fault,
                    cas,
                    keys: 1 + seed as usize % 2,
                    unknown: [0.0, 0.01][seed as usize % 2],
                    seed,
                    // Try few seeds: a history is still compared if its fault did not show.
                    seeds: 3,
                    ..HistgenOptions::default()
                };
                compare_with_frontier(&flags, &mut tally);
            }
        }
    }
    let decided = tally.valid + tally.invalid;
    assert!(tally.valid > 0 && tally.invalid > 0 && tally.undecided * 10 <= decided, "{tally:?}");
}

#[test]
#[ignore = "a very large input"]
fn zones_and_the_frontier_agree_on_a_thousand_operations_of_up_to_fifty_clients() {
    assert_zones_match_frontier(1_000, &[2, 3, 5, 10, 20, 50], rounds(30).div_ceil(10) as u64);
}

#[test]
#[ignore = "a very large input"]
fn zones_and_the_frontier_agree_on_ten_thousand_operations() {
    assert_zones_match_frontier(10_000, &[2, 5, 10, 20], 2);
}

#[test]
fn zones_and_the_frontier_agree_on_a_hundred_thousand_operations() {
    assert_zones_match_frontier(rounds(100_000), &[2, 5], 1);
}

#[test]
fn the_frontier_and_the_general_search_agree_where_values_repeat() {
    let mut tally = ComparisonCounts::default();
    for seed in 0..rounds(300) as u64 {
        let flags = HistgenOptions {
            operations: 40 + seed as usize % 160,
            clients: 2 + seed as usize % 5,
            read: 0.4,
            cas: [0.0, 0.3][seed as usize % 2],
            domain: 3 + seed % 4,
            unknown: [0.0, 0.02][seed as usize / 2 % 2],
            fault: [InjectedAnomaly::None, InjectedAnomaly::Stale][seed as usize / 4 % 2],
            seed,
            ..HistgenOptions::default()
        };
        let (history, expected) = simulated_history(&flags);
        let result = check(&history).remove(0);
        assert!(
            expected.is_none_or(|expected| expected == result.verdict),
            "{flags:?}: {result:?}"
        );
        let options = general::Options {
            budget: crate::linearizability::Budget {
                configurations: CONFIGURATIONS_MAX,
                ..crate::linearizability::Budget::default()
            },
            ..general::Options::default()
        };
        let searched = check_model(&history, ModelChoice::CasRegister, &options).remove(0);
        match searched.answer.verdict() {
            Verdict::Unknown => tally.undecided += 1,
            verdict => {
                assert_eq!(verdict, result.verdict, "{flags:?}: {result:?}, {searched:?}");
                tally.valid += usize::from(verdict == Verdict::Valid);
                tally.invalid += usize::from(verdict == Verdict::Invalid);
            }
        }
    }
    assert!(
        tally.valid > rounds(100) && tally.invalid > rounds(50) && tally.undecided < 10,
        "{tally:?}"
    );
}
