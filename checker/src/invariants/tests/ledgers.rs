//! Tests the ledger checker against every order of small histories.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute::{Op, has_order, history};
use super::verdict;
use crate::history::testing::rounds;
use crate::model::{ModelChoice::Ledger, Value};
use crate::verdict::Verdict;

#[test]
fn agree_with_every_order() {
    let mut chance = ChaCha8Rng::seed_from_u64(33);
    let mut count = [0; 2];
    for _ in 0..rounds(6_000) {
        let ops: Vec<Op> = (0..chance.random_range(0..7))
            .map(|process| {
                let began = chance.random_range(0..12);
                let ended = chance.random_ratio(7, 8).then(|| began + chance.random_range(0..5));
                let (account, amount) = (chance.random_range(0..2), chance.random_range(-3_i64..5));
                let argument = format!("[{account},{amount}]");
                Op { argument, ..Op::new(process, "transfer", began, ended) }
            })
            .collect();
        let step = |balances: &[i64; 2], op: &Op| {
            let (account, amount) = Value::of_json(&op.argument).pair()?;
            let (account, amount) = (account.integer()? as usize, amount.integer()?);
            let mut after = *balances;
            after[account] += amount;
            (after[account] >= 0).then_some(after)
        };
        let holds = has_order(&ops, &[0, 0], &step);
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(verdict(&history(&ops), Ledger), expected, "{ops:#?}");
        count[usize::from(holds)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(450)), "{count:?}");
}
