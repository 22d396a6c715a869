//! Tests the upsert model against a direct implementation of its guarantee, and `set-full` against
//! every order of small histories.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute::{Op, has_order, history};
use super::verdict;
use crate::history::testing::rounds;
use crate::model::ModelChoice::{SetFull, Upsert};
use crate::verdict::Verdict;

fn list(elements: &[u32]) -> String {
    format!("{elements:?}")
}

fn elements(text: &str) -> Vec<u32> {
    serde_json::from_str(text).expect("a list")
}

/// Generates operations with random times, each by its own process. `fill` sets their function and
/// values.
fn drawn(chance: &mut ChaCha8Rng, next: impl Fn(&mut ChaCha8Rng, Op) -> Op) -> Vec<Op> {
    let mut ops = Vec::new();
    for process in 0..chance.random_range(2..7) {
        // All timestamps are distinct.
        let moment = |time: u64| time * 16 + process * 2;
        let began = chance.random_range(0..9);
        let ended = began + chance.random_range(0..5);
        let is_unknown = chance.random_ratio(1, 8);
        let op = Op::new(process, "read", moment(began), (!is_unknown).then(|| moment(ended) + 1));
        ops.push(next(chance, op));
    }
    ops
}

/// No read may contain two different IDs that upserts returned for the same request.
#[test]
fn an_upsert_makes_one_record() {
    let mut chance = ChaCha8Rng::seed_from_u64(41);
    let mut count = [0; 2];
    for _ in 0..rounds(4_000) {
        let ops = drawn(&mut chance, |chance, op| match chance.random_ratio(1, 3) {
            true => {
                let ids: Vec<u32> = (10..14).filter(|_| chance.random_ratio(1, 2)).collect();
                Op { seen: list(&ids), ..op }
            }
            false => {
                let request = ["\"p\"", "\"q\""][chance.random_range(0..2)];
                let id = chance.random_range(10..14).to_string();
                Op { f: "upsert", argument: request.to_owned(), seen: id, ..op }
            }
        });
        let made = |one: u32, other: u32| {
            let gives = |id: u32, request: &str| {
                ops.iter().any(|op| {
                    op.f == "upsert"
                        && op.ended.is_some()
                        && op.argument == request
                        && op.seen == id.to_string()
                })
            };
            ["\"p\"", "\"q\""].iter().any(|request| gives(one, request) && gives(other, request))
        };
        let mut reads = ops.iter().filter(|op| op.f == "read" && op.ended.is_some());
        let is_twice = reads.any(|read| {
            let ids = elements(&read.seen);
            ids.iter().any(|&one| ids.iter().any(|&other| one != other && made(one, other)))
        });
        let expected = if is_twice { Verdict::Invalid } else { Verdict::Valid };
        assert_eq!(verdict(&history(&ops), Upsert), expected, "{ops:#?}");
        count[usize::from(is_twice)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(400)), "{count:?}");
}

/// The last read must return the whole set. Earlier reads may return any subset, however stale.
#[test]
fn a_full_set_forgets_nothing_that_it_showed() {
    let mut chance = ChaCha8Rng::seed_from_u64(42);
    let mut count = [0; 2];
    for _ in 0..rounds(4_000) {
        let ops = drawn(&mut chance, |chance, op| match chance.random_ratio(1, 2) {
            true => {
                // Make the read instantaneous; otherwise it may observe elements at different
                // times.
                let ended = op.ended.map(|_| op.began + 1);
                let mut seen: Vec<u32> = (0..3).filter(|_| chance.random_ratio(1, 2)).collect();
                if chance.random_ratio(1, 12) {
                    seen.extend(seen.first().copied());
                }
                Op { seen: list(&seen), ended, ..op }
            }
            false => {
                let element = chance.random_range(0..3).to_string();
                Op { f: "add", argument: element.clone(), seen: element, ..op }
            }
        });
        let reads = ops.iter().filter(|op| op.f == "read" && op.ended.is_some());
        let last = reads.max_by_key(|op| op.ended).map(|op| op.process);
        let step = |there: &BTreeSet<u32>, op: &Op| {
            if op.f == "add" {
                let mut there = there.clone();
                there.insert(op.argument.parse().expect("an element"));
                return Some(there);
            }
            let seen = elements(&op.seen);
            let known: BTreeSet<u32> = seen.iter().copied().collect();
            let fits = match last == Some(op.process) {
                true => known == *there,
                false => known.is_subset(there),
            };
            (op.ended.is_none() || fits && known.len() == seen.len()).then(|| there.clone())
        };
        let holds = has_order(&ops, &BTreeSet::new(), &step);
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(verdict(&history(&ops), SetFull), expected, "{ops:#?}");
        count[usize::from(holds)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(400)), "{count:?}");
}
