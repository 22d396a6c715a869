//! Tests the upsert model against a direct implementation of its guarantee, and `set-full` against
//! every order of small histories.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute_force::{BruteForceOp, has_linearization, history_from_ops};
use super::object_verdict;
use crate::history::testing::rounds;
use crate::model::ModelChoice::{SetFull, Upsert};
use crate::verdict::Verdict;

fn format_list(elements: &[u32]) -> String {
    format!("{elements:?}")
}

fn parse_list(text: &str) -> Vec<u32> {
    serde_json::from_str(text).expect("a list")
}

/// Generates operations with random times, each by its own process. `fill` sets their function and
/// values.
fn random_ops(
    rng: &mut ChaCha8Rng,
    fill: impl Fn(&mut ChaCha8Rng, BruteForceOp) -> BruteForceOp,
) -> Vec<BruteForceOp> {
    let mut ops = Vec::new();
    for process in 0..rng.random_range(2..7) {
        // All timestamps are distinct.
        let moment = |time: u64| time * 16 + process * 2;
        let began = rng.random_range(0..9);
        let ended = began + rng.random_range(0..5);
        let is_unknown = rng.random_ratio(1, 8);
        let op = BruteForceOp::new(
            process,
            "read",
            moment(began),
            (!is_unknown).then(|| moment(ended) + 1),
        );
        ops.push(fill(rng, op));
    }
    ops
}

/// No read may contain two different IDs that upserts returned for the same request.
#[test]
fn an_upsert_makes_one_record() {
    let mut rng = ChaCha8Rng::seed_from_u64(41);
    let mut count = [0; 2];
    for _ in 0..rounds(4_000) {
        let ops = random_ops(&mut rng, |rng, op| match rng.random_ratio(1, 3) {
            true => {
                let ids: Vec<u32> = (10..14).filter(|_| rng.random_ratio(1, 2)).collect();
                BruteForceOp { observed: format_list(&ids), ..op }
            }
            false => {
                let request = ["\"p\"", "\"q\""][rng.random_range(0..2)];
                let id = rng.random_range(10..14).to_string();
                BruteForceOp { f: "upsert", argument: request.to_owned(), observed: id, ..op }
            }
        });
        let made = |one: u32, other: u32| {
            let gives = |id: u32, request: &str| {
                ops.iter().any(|op| {
                    op.f == "upsert"
                        && op.returned.is_some()
                        && op.argument == request
                        && op.observed == id.to_string()
                })
            };
            ["\"p\"", "\"q\""].iter().any(|request| gives(one, request) && gives(other, request))
        };
        let mut reads = ops.iter().filter(|op| op.f == "read" && op.returned.is_some());
        let is_twice = reads.any(|read| {
            let ids = parse_list(&read.observed);
            ids.iter().any(|&one| ids.iter().any(|&other| one != other && made(one, other)))
        });
        let expected = if is_twice { Verdict::Invalid } else { Verdict::Valid };
        assert_eq!(object_verdict(&history_from_ops(&ops), Upsert), expected, "{ops:#?}");
        count[usize::from(is_twice)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(400)), "{count:?}");
}

/// The last read must return the whole set. Earlier reads may return any subset, however stale.
#[test]
fn a_full_set_forgets_nothing_that_it_showed() {
    let mut rng = ChaCha8Rng::seed_from_u64(42);
    let mut count = [0; 2];
    for _ in 0..rounds(4_000) {
        let ops = random_ops(&mut rng, |rng, op| match rng.random_ratio(1, 2) {
            true => {
                // Make the read instantaneous; otherwise it may observe elements at different
                // times.
                let ended = op.returned.map(|_| op.invoked + 1);
                let mut seen: Vec<u32> = (0..3).filter(|_| rng.random_ratio(1, 2)).collect();
                if rng.random_ratio(1, 12) {
                    seen.extend(seen.first().copied());
                }
                BruteForceOp { observed: format_list(&seen), returned: ended, ..op }
            }
            false => {
                let element = rng.random_range(0..3).to_string();
                BruteForceOp { f: "add", argument: element.clone(), observed: element, ..op }
            }
        });
        let reads = ops.iter().filter(|op| op.f == "read" && op.returned.is_some());
        let last = reads.max_by_key(|op| op.returned).map(|op| op.process);
        let step = |present: &BTreeSet<u32>, op: &BruteForceOp| {
            if op.f == "add" {
                let mut present = present.clone();
                present.insert(op.argument.parse().expect("an element"));
                return Some(present);
            }
            let seen = parse_list(&op.observed);
            let known: BTreeSet<u32> = seen.iter().copied().collect();
            let fits = match last == Some(op.process) {
                true => known == *present,
                false => known.is_subset(present),
            };
            (op.returned.is_none() || fits && known.len() == seen.len()).then(|| present.clone())
        };
        let holds = has_linearization(&ops, &BTreeSet::new(), &step);
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(object_verdict(&history_from_ops(&ops), SetFull), expected, "{ops:#?}");
        count[usize::from(holds)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(400)), "{count:?}");
}
