//! Tests the semaphore checker against every order of small histories.

use std::num::NonZeroU8;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute_force::{BruteForceOp, has_linearization, history_from_ops};
use super::object_verdict;
use crate::history::testing::rounds;
use crate::invariants::max_permits_held;
use crate::model::ModelChoice;
use crate::verdict::Verdict;

fn random_ops(rng: &mut ChaCha8Rng) -> Vec<BruteForceOp> {
    let mut ops: Vec<BruteForceOp> = Vec::new();
    for process in 0..4 {
        let mut now = rng.random_range(0..8);
        for _ in 0..rng.random_range(0..4) {
            let ended = now + rng.random_range(0..4);
            let f = if rng.random_ratio(2, 5) { "release" } else { "acquire" };
            let is_unknown = rng.random_ratio(1, 8);
            ops.push(BruteForceOp::new(process, f, now, (!is_unknown).then_some(ended)));
            if is_unknown || ops.len() == 7 {
                break;
            }
            now = ended + 1 + rng.random_range(0..4);
        }
    }
    ops
}

#[test]
fn agree_with_every_order() {
    let mut rng = ChaCha8Rng::seed_from_u64(32);
    let mut count = [0; 2];
    for _ in 0..rounds(6_000) {
        let ops = random_ops(&mut rng);
        let read = history_from_ops(&ops);
        let most = max_permits_held(&read);
        for permits in 1..4_u8 {
            let step = |free: &i32, op: &BruteForceOp| match op.f {
                "acquire" => (*free > 0).then(|| free - 1),
                _ => Some(free + 1),
            };
            let holds = has_linearization(&ops, &i32::from(permits), &step);
            let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
            let model = ModelChoice::Semaphore(NonZeroU8::new(permits));
            assert_eq!(object_verdict(&read, model), expected, "{permits} {ops:#?}");
            assert_eq!(holds, most <= usize::from(permits), "{permits} {ops:#?}");
            count[usize::from(holds)] += 1;
        }
    }
    assert!(count.iter().all(|&count| count > rounds(900)), "{count:?}");
}
