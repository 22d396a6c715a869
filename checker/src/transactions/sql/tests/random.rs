//! Compares the checker, its counterexamples and its proofs with the brute force.

use std::collections::BTreeMap;
use std::ops::Range;

use super::super::decide::{GroupChecker, GroupVerdict};
use super::super::group::GroupReader;
use super::super::model::SqlModel;
use super::super::reduce::GroupReduction;
use super::super::verify::GroupVerifier;
use super::{LEVELS, brute_force, check_text, history_text, level, report, simulate};

fn compare_with_brute_force(seeds: Range<u64>, n_max: u64) {
    let mut counts: BTreeMap<(&str, bool), u64> = BTreeMap::new();
    for seed in seeds.clone() {
        let transactions = simulate::history(seed, n_max);
        let (history, levels) = report(&transactions, "strong-ser");
        let context = || format!("seed {seed}:\n{}", history_text(&transactions, "ser"));
        let reader = GroupReader::new(&history);
        let group = reader.read(&reader.groups()[0], false).unwrap();
        for (name, model) in LEVELS.into_iter().zip(SqlModel::all()) {
            let expected = brute_force::holds(&transactions, name);
            assert_eq!(levels.holds(level(name)), Some(expected), "{name}, {}", context());
            let alone = GroupChecker::new(&group).decide(model, u64::MAX, &|| false)
                != GroupVerdict::Violated;
            let replayed = GroupVerifier { transactions: &group, model }.has_order();
            assert_eq!((alone, replayed), (expected, Some(expected)), "{name}, {}", context());
            assert_eq!(
                levels.violation_of(level(name)).is_none(),
                expected,
                "{name}, {}",
                context()
            );
            *counts.entry((name, expected)).or_default() += 1;
        }
        for violation in &levels.violations {
            let again = check_text(&violation.history).1.levels.unwrap();
            assert_eq!(again.holds(violation.level), Some(false), "{}", context());
            assert!(!violation.because.is_empty(), "{}", context());
        }
        let proofs = levels.sql_proofs().unwrap();
        assert_eq!(proofs.len(), levels.strongest.len() + levels.violations.len());
        for proof in proofs {
            let (proved, holds) = proof.verify(&history).unwrap().unwrap();
            assert_eq!(levels.holds(proved), Some(holds), "{}", context());
        }
    }
    assert!(
        counts.len() == 20 && counts.values().all(|n| *n > (seeds.end - seeds.start) / 20),
        "{counts:?}"
    );
}

#[test]
fn every_level_agrees_with_the_brute_force() {
    compare_with_brute_force(0..500, 6);
}

#[test]
#[ignore = "takes a minute"]
fn every_level_agrees_with_the_brute_force_on_many_histories() {
    compare_with_brute_force(500..6_000, 7);
}

fn check_reductions(seeds: Range<u64>) {
    let mut n_applied = 0;
    for seed in seeds.clone() {
        let (history, levels) = report(&simulate::history(seed, 8), "ser");
        let reader = GroupReader::new(&history);
        let group = reader.read(&reader.groups()[0], false).unwrap();
        let mut steps = Vec::new();
        for (index, transaction) in group.iter().enumerate() {
            steps.extend([
                GroupReduction::Transactions(index, index + 1),
                GroupReduction::Transactions(index, 8),
            ]);
            for (at, statement) in transaction.live() {
                steps.push(GroupReduction::Statement(index, at));
                let versions =
                    statement.rows().iter().filter_map(|row| Some((row.id(), statement.write?)));
                steps.extend(versions.map(|(row, write)| GroupReduction::Version(row, write)));
            }
        }
        for model in SqlModel::all().filter(|it| levels.holds(it.level()) == Some(true)) {
            for (step, smaller) in
                steps.iter().filter_map(|it| Some((it, it.apply(&group, model)?)))
            {
                let verdict = GroupChecker::new(&smaller).decide(model, u64::MAX, &|| false);
                let text = || reader.format_history("g0", &group);
                assert_ne!(
                    verdict,
                    GroupVerdict::Violated,
                    "seed {seed}, {model:?}, {step:?}:\n{}",
                    text()
                );
                n_applied += 1;
            }
        }
    }
    assert!(n_applied > 20 * (seeds.end - seeds.start), "{n_applied}");
}

#[test]
#[ignore = "a long sweep"]
fn no_reduction_turns_a_valid_group_into_a_counterexample() {
    check_reductions(0..150);
}

#[test]
#[ignore = "takes half a minute"]
fn no_reduction_turns_one_of_many_valid_groups_into_a_counterexample() {
    check_reductions(150..3_000);
}

#[test]
fn losing_the_answers_of_unknown_commits_causes_no_violation() {
    let mut n_decided = 0;
    for seed in 0..400 {
        let mut transactions = simulate::history(seed, 6);
        let before = report(&transactions, "ser").1;
        let unknown = transactions.iter_mut().filter(|it| it.outcome == "info");
        let statements: Vec<_> = unknown.flat_map(|it| &mut it.statements).collect();
        let has_writes = statements.iter().any(|it| it["w"].is_number());
        for statement in statements {
            statement
                .as_object_mut()
                .unwrap()
                .retain(|name, _| !["rows", "n", "keys"].contains(&&**name));
        }
        let (history, after) = report(&transactions, "ser");
        for name in LEVELS.into_iter().filter(|it| before.holds(level(it)) == Some(true)) {
            assert_ne!(after.holds(level(name)), Some(false), "seed {seed}, {name}");
            n_decided += usize::from(has_writes && after.holds(level(name)) == Some(true));
        }
        assert!(
            after.sql_proofs().unwrap().iter().all(|it| it.verify(&history).is_ok()),
            "seed {seed}"
        );
    }
    assert!(n_decided > 500, "{n_decided}");
}
