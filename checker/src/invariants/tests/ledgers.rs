//! Tests the ledger checker against every order of small histories.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute_force::{BruteForceOp, has_linearization, history_from_ops};
use super::object_verdict;
use crate::history::testing::rounds;
use crate::model::{ModelChoice::Ledger, ModelValue};
use crate::verdict::Verdict;

#[test]
fn agree_with_every_order() {
    let mut rng = ChaCha8Rng::seed_from_u64(33);
    let mut count = [0; 2];
    for _ in 0..rounds(6_000) {
        let ops: Vec<BruteForceOp> = (0..rng.random_range(0..7))
            .map(|process| {
                let began = rng.random_range(0..12);
                let ended = rng.random_ratio(7, 8).then(|| began + rng.random_range(0..5));
                let (account, amount) = (rng.random_range(0..2), rng.random_range(-3_i64..5));
                let argument = format!("[{account},{amount}]");
                BruteForceOp { argument, ..BruteForceOp::new(process, "transfer", began, ended) }
            })
            .collect();
        let step = |balances: &[i64; 2], op: &BruteForceOp| {
            let (account, amount) = ModelValue::from_json(&op.argument).pair()?;
            let (account, amount) = (account.integer()? as usize, amount.integer()?);
            let mut after = *balances;
            after[account] += amount;
            (after[account] >= 0).then_some(after)
        };
        let holds = has_linearization(&ops, &[0, 0], &step);
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(object_verdict(&history_from_ops(&ops), Ledger), expected, "{ops:#?}");
        count[usize::from(holds)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(450)), "{count:?}");
}
