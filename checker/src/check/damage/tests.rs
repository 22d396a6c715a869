//! Compares the scan with the definitions of a lost write and a stale read, on random histories.

use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::Damage;
use crate::history::History;

/// A write of its own index, or a read of the writes with these indices.
struct SampleOperation {
    span: (u64, u64),
    seen: Option<Vec<usize>>,
}

const FINAL_NS: u64 = 1_000;

fn random_operations(seed: u64, is_set: bool) -> Vec<SampleOperation> {
    let (mut rng, mut all) =
        (rand_chacha::ChaCha8Rng::seed_from_u64(seed), Vec::<SampleOperation>::new());
    for index in 0..12 {
        let begin = if index < 10 { 10 * index } else { FINAL_NS + index };
        let writes = (0..all.len()).filter(|it| all[*it].seen.is_none());
        let mut seen: Vec<usize> = writes.filter(|_| rng.random_bool(0.8)).collect();
        seen.drain(..if is_set { 0 } else { seen.len().saturating_sub(1) });
        let seen = (index >= 10 || index > 0 && rng.random_bool(0.5)).then_some(seen);
        all.push(SampleOperation { span: (begin, begin + rng.random_range(1..25)), seen });
    }
    all
}

fn to_history(operations: &[SampleOperation], is_set: bool) -> History {
    let phase = json!({"time": FINAL_NS, "type": "info", "process": "harness", "f": "phase", "value": {"name": "final"}});
    let mut lines = vec![phase];
    for (index, SampleOperation { span, seen }) in operations.iter().enumerate() {
        let (f, argument, result) = match seen {
            None => (if is_set { "add" } else { "write" }, json!(index), json!(index)),
            Some(seen) => {
                ("read", json!(null), if is_set { json!(seen) } else { json!(seen.first()) })
            }
        };
        for (time, kind, value) in [(span.0, "invoke", argument), (span.1, "ok", result)] {
            lines.push(json!({"time": time, "type": kind, "process": index, "f": f, "key": "k", "value": value}));
        }
    }
    lines.sort_by_key(|line| line["time"].as_u64());
    History::read(String::from_iter(lines.iter().map(|line| format!("{line}\n"))).as_bytes())
        .unwrap()
}

#[test]
fn the_counts_follow_their_definitions() {
    let (mut n_lost, mut n_stale) = (0, 0);
    for (seed, is_set) in (0..400).map(|seed| (seed, seed % 2 == 0)) {
        let all = random_operations(seed, is_set);
        let reads = || all.iter().filter_map(|it| Some((it.span, it.seen.as_ref()?)));
        // A value is in place once its write or a read of it has returned.
        let settled = |value: &usize| {
            let sightings = reads().filter(|it| it.1.contains(value)).map(|it| it.0.1);
            sightings.fold(all[*value].span.1, u64::min)
        };
        let misses = |(span, seen): ((u64, u64), &Vec<usize>), write: usize| {
            let is_older = is_set || seen.iter().all(|value| settled(value) < all[write].span.0);
            all[write].span.1 < span.0 && !seen.contains(&write) && is_older
        };
        let writes = (0..all.len()).filter(|it| all[*it].seen.is_none());
        let (lost, kept): (Vec<usize>, Vec<usize>) = writes.partition(|write| {
            reads().filter(|it| it.0.0 >= FINAL_NS).all(|it| misses(it, *write))
        });
        let stale = reads().filter(|read| kept.iter().any(|write| misses(*read, *write))).count();
        let history = to_history(&all, is_set);
        let found = Damage::count(&history);
        assert_eq!((found.lost().count(), found.stale.len()), (lost.len(), stale), "seed {seed}");
        (n_lost, n_stale) = (n_lost + lost.len(), n_stale + stale);
    }
    assert!(n_lost > 20 && n_stale > 200, "{n_lost} lost and {n_stale} stale are too few to tell");
}

#[test]
fn a_long_history_of_a_frozen_replica_is_counted_in_full() {
    let step = |at: u64, seen| SampleOperation { span: (2_000 + 2 * at, 2_001 + 2 * at), seen };
    let all = (0..20_000).map(|at| step(at, (at % 2 == 1).then(|| vec![0])));
    let last = step(20_000, Some(vec![19_998]));
    let history = to_history(&Vec::from_iter(all.chain([last])), false);
    assert_eq!(Damage::count(&history).stale.len(), 9_999);
}
