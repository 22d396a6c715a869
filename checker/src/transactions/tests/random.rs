//! Compares the isolation checker with the level definitions on small random histories.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::notation::add_micro_op;
use super::reference;
use crate::transactions::ambiguous::level_holds_by_brute_force;
use crate::transactions::data::{Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder};
use crate::transactions::facts::TxnFacts;
use crate::transactions::level::IsolationLevel;
use crate::transactions::levels::LevelResults;
use crate::transactions::saturation::is_level_provably_violated;
use crate::transactions::witness::{WitnessEvidence, find_evidence, find_witness};
use crate::transactions::{IsolationReport, Options, verify_proof};

/// Simulates a store that sometimes serves stale versions. Returns the history and its text.
fn random_history(seed: u64) -> (TxnHistory, Vec<String>) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let is_list = rng.random_bool(0.5);
    let n = rng.random_range(2..=6);
    let keys = ["x", "y", "z"];
    let n_keys = rng.random_range(1..=3);
    let staleness = [0.0, 0.2, 0.5][rng.random_range(0..3)];
    let mut builder = TxnHistoryBuilder::new(0);
    builder.assume_empty_start();
    let mut text = Vec::new();
    let mut versions: Vec<Vec<String>> = vec![Vec::new(); n_keys];
    let mut next = 1;
    let mut free_at = [0_u64; 3];
    for _ in 0..n {
        let process = rng.random_range(0..3_usize);
        let begin = free_at[process] + rng.random_range(1..6);
        let end = begin + rng.random_range(1..8);
        free_at[process] = end;
        let outcome = match rng.random_range(0..12) {
            0 => Outcome::Fail,
            1 => Outcome::Unknown,
            _ => Outcome::Ok,
        };
        let mut own: Vec<Vec<String>> = vec![Vec::new(); n_keys];
        let bases: Vec<usize> = versions
            .iter()
            .map(|versions| {
                if rng.random_bool(staleness) {
                    rng.random_range(0..=versions.len())
                } else {
                    versions.len()
                }
            })
            .collect();
        let mut parts = Vec::new();
        for _ in 0..rng.random_range(1..=3) {
            let key = rng.random_range(0..n_keys);
            if rng.random_bool(0.5) {
                parts.push(format!("{} {} {next}", if is_list { "a" } else { "w" }, keys[key]));
                own[key].push(next.to_string());
                next += 1;
            } else if outcome == Outcome::Ok {
                let mut seen: Vec<String> = versions[key][..bases[key]].to_vec();
                seen.extend(own[key].iter().cloned());
                let seen = if is_list {
                    format!(",{}", seen.join(","))
                } else {
                    seen.last().cloned().unwrap_or_default()
                };
                parts.push(format!("r {} {seen}", keys[key]));
            }
        }
        if outcome != Outcome::Fail || rng.random_bool(0.2) {
            for (versions, own) in versions.iter_mut().zip(own) {
                let index = if rng.random_bool(0.1) {
                    versions.len().saturating_sub(1)
                } else {
                    versions.len()
                };
                for (offset, value) in own.into_iter().enumerate() {
                    versions.insert(index + offset, value);
                }
            }
        }
        parts.iter().for_each(|part| add_micro_op(&mut builder, part));
        text.push(format!("{process} {begin}-{end} {outcome:?}: {}", parts.join("; ")));
        builder.end(TxnCompletion {
            process: process as u64,
            invoked_ns: begin,
            returned_ns: end,
            lines: [0, 0],
            outcome,
        });
    }
    (builder.finish().expect("a history"), text)
}

/// Returns the number of histories per test, which `SQUALL_TRANSACTION_TRIES` overrides.
fn n_histories() -> u64 {
    std::env::var("SQUALL_TRANSACTION_TRIES").ok().and_then(|text| text.parse().ok()).unwrap_or(400)
}

#[test]
fn every_level_agrees_with_its_definition() {
    for seed in 0..n_histories() {
        let (transactions, text) = random_history(seed);
        let levels =
            IsolationReport::check(&transactions, &Options::default()).expect("values are unique");
        for proof in levels.proofs() {
            let proved = verify_proof(&transactions, &proof);
            let is_known = proved.is_ok_and(|(level, holds)| levels.holds(level) == Some(holds));
            assert!(
                is_known,
                "seed {seed}: {proof:?}, {:?}\n{}",
                verify_proof(&transactions, &proof),
                text.join("\n")
            );
        }
        let facts = TxnFacts::from_history(&transactions).expect("values are unique");
        let answers = LevelResults::check_all_levels(&facts, 1_000_000);
        for (level, cause) in answers.weakest_violated() {
            let text = text.join("\n");
            let witness = find_witness(&facts, level, cause)
                .unwrap_or_else(|| panic!("no witness for seed {seed}, {level}\n{text}"));
            assert!(
                !reference::level_holds(&witness.subhistory, level),
                "seed {seed}, {level}\n{text}\n{:?}",
                witness.txns
            );
            let proof = find_evidence(&witness.subhistory, level).expect("a reason");
            if let WitnessEvidence::Cycle(edges) = &proof {
                assert!(
                    is_level_provably_violated(&witness.subhistory, level),
                    "seed {seed}, {level}\n{text}\n{edges:?}"
                );
                for (edge, next) in edges.iter().zip(edges.iter().cycle().skip(1)) {
                    assert_eq!(edge.to, next.from, "seed {seed}, {level}\n{text}\n{edges:?}");
                }
            }
        }
        for level in IsolationLevel::all() {
            let is_refuted = is_level_provably_violated(&transactions, level);
            assert!(
                !is_refuted || answers.holds(level) == Some(false),
                "seed {seed}, {level}\n{text:#?}"
            );
            assert_eq!(
                [answers.holds(level), Some(level_holds_by_brute_force(&transactions, level))],
                [Some(reference::level_holds(&transactions, level)); 2],
                "seed {seed}, {level}\n{}",
                text.join("\n")
            );
        }
    }
}

#[test]
fn results_and_proofs_agree_with_the_definition_under_a_clock_error() {
    for seed in 0..500 {
        let (mut history, text) = random_history(seed);
        history.clock_error_ns = 1 << (seed % 5);
        let report = IsolationReport::check(&history, &Options::default()).unwrap();
        for level in IsolationLevel::all() {
            let expected = level_holds_by_brute_force(&history, level);
            assert_eq!(report.holds(level), Some(expected), "seed {seed}, {level}\n{text:#?}");
        }
        for proof in report.proofs() {
            assert!(verify_proof(&history, &proof).is_ok(), "seed {seed}: {proof:?}\n{text:#?}");
        }
    }
}
