//! Compares the isolation checker with the level definitions on small random histories.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::definition;
use super::histories::add;
use crate::transactions::data::{Builder, Ended, Outcome, Transactions};
use crate::transactions::facts::Facts;
use crate::transactions::forced::has_cycle;
use crate::transactions::level::Level;
use crate::transactions::levels::Answers;
use crate::transactions::open::holds_by_definition;
use crate::transactions::witness::{Proof, proof, witness};
use crate::transactions::{Levels, Options, replay};

/// Simulates a store that sometimes serves stale versions. Returns the history and its text.
fn random(seed: u64) -> (Transactions, Vec<String>) {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let is_list = chance.random_bool(0.5);
    let n = chance.random_range(2..=6);
    let keys = ["x", "y", "z"];
    let n_keys = chance.random_range(1..=3);
    let staleness = [0.0, 0.2, 0.5][chance.random_range(0..3)];
    let mut builder = Builder::new(0);
    builder.begins_empty();
    let mut text = Vec::new();
    let mut versions: Vec<Vec<String>> = vec![Vec::new(); n_keys];
    let mut next = 1;
    let mut free_at = [0_u64; 3];
    for _ in 0..n {
        let process = chance.random_range(0..3_usize);
        let begin = free_at[process] + chance.random_range(1..6);
        let end = begin + chance.random_range(1..8);
        free_at[process] = end;
        let outcome = match chance.random_range(0..12) {
            0 => Outcome::Fail,
            1 => Outcome::Unknown,
            _ => Outcome::Ok,
        };
        let mut own: Vec<Vec<String>> = vec![Vec::new(); n_keys];
        let bases: Vec<usize> = versions
            .iter()
            .map(|versions| {
                if chance.random_bool(staleness) {
                    chance.random_range(0..=versions.len())
                } else {
                    versions.len()
                }
            })
            .collect();
        let mut parts = Vec::new();
        for _ in 0..chance.random_range(1..=3) {
            let key = chance.random_range(0..n_keys);
            if chance.random_bool(0.5) {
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
        if outcome != Outcome::Fail || chance.random_bool(0.2) {
            for (versions, own) in versions.iter_mut().zip(own) {
                let place = if chance.random_bool(0.1) {
                    versions.len().saturating_sub(1)
                } else {
                    versions.len()
                };
                for (offset, value) in own.into_iter().enumerate() {
                    versions.insert(place + offset, value);
                }
            }
        }
        parts.iter().for_each(|part| add(&mut builder, part));
        text.push(format!("{process} {begin}-{end} {outcome:?}: {}", parts.join("; ")));
        builder.end(Ended {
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
fn tries() -> u64 {
    std::env::var("SQUALL_TRANSACTION_TRIES").ok().and_then(|text| text.parse().ok()).unwrap_or(400)
}

#[test]
fn every_level_is_what_its_definition_says() {
    for seed in 0..tries() {
        let (all, text) = random(seed);
        let levels = Levels::of(&all, &Options::default()).expect("values are unique");
        for proof in levels.proofs() {
            let proved = replay(&all, &proof);
            let is_known = proved.is_ok_and(|(level, holds)| levels.holds(level) == Some(holds));
            assert!(
                is_known,
                "seed {seed}: {proof:?}, {:?}\n{}",
                replay(&all, &proof),
                text.join("\n")
            );
        }
        let facts = Facts::of(&all).expect("values are unique");
        let answers = Answers::of(&facts, 1_000_000);
        for (level, breach) in answers.weakest_broken() {
            let text = text.join("\n");
            let witness = witness(&facts, level, breach)
                .unwrap_or_else(|| panic!("no witness for seed {seed}, {level}\n{text}"));
            assert!(
                !definition::holds(&witness.part, level),
                "seed {seed}, {level}\n{text}\n{:?}",
                witness.places
            );
            let proof = proof(&witness.part, level).expect("a reason");
            if let Proof::Circle(arrows) = &proof {
                assert!(
                    has_cycle(&witness.part, level),
                    "seed {seed}, {level}\n{text}\n{arrows:?}"
                );
                for (arrow, next) in arrows.iter().zip(arrows.iter().cycle().skip(1)) {
                    assert_eq!(arrow.to, next.from, "seed {seed}, {level}\n{text}\n{arrows:?}");
                }
            }
        }
        for level in Level::all() {
            let is_refuted = has_cycle(&all, level);
            assert!(
                !is_refuted || answers.holds(level) == Some(false),
                "seed {seed}, {level}\n{text:#?}"
            );
            assert_eq!(
                [answers.holds(level), Some(holds_by_definition(&all, level))],
                [Some(definition::holds(&all, level)); 2],
                "seed {seed}, {level}\n{}",
                text.join("\n")
            );
        }
    }
}
