//! Tests the bank invariant: transfers keep the total balance constant.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{assert_verdict, describe_verdict, history_from_rows, object_verdict};
use crate::model::ModelChoice::{Bank, OverdraftBank};
use crate::verdict::Verdict;

#[test]
fn transfers_leave_the_total_as_it_is() {
    let read = |at: u64, seen: &str| format!("read null {at} {} {seen}\n", at + 1);
    let valid = read(0, r#"{"map":[[0,60],[1,40]]}"#)
        + "transfer null 1 - -\n"
        + &read(9, r#"{"map":[[0,55],[1,45]]}"#);
    assert_verdict(Bank, &valid, Verdict::Valid);
    insta::assert_snapshot!(describe_verdict(Bank, &(valid + &read(12, r#"{"map":[[0,55],[1,40]]}"#))), @"
    invalid: the bank did not keep a constant total
      the balances in the read by process 0 (0.000 s to 0.001 s) add up to 100, but those in the read by process 3 (0.012 s to 0.013 s) add up to 95
      transfers only move money between accounts, so the total must never change
    ");
}

#[test]
fn a_balance_may_be_below_0_where_that_is_allowed() {
    let read = r#"read null 0 1 {"a":-5,"b":105}"#;
    insta::assert_snapshot!(describe_verdict(Bank, read), @"
    invalid: the bank has a negative balance
      the read by process 0 (0.000 s to 0.001 s) returned a balance of -5 for account a
      if negative balances are allowed, use the model `overdraft-bank`
    ");
    assert_verdict(OverdraftBank, read, Verdict::Valid);
    assert_verdict(
        OverdraftBank,
        &format!("{read}\nread null 2 3 {{\"a\":-5,\"b\":104}}"),
        Verdict::Invalid,
    );
}

#[test]
fn an_account_has_a_balance() {
    insta::assert_snapshot!(describe_verdict(Bank, r#"read null 0 1 {"a":null,"b":100}"#), @"
    invalid: the bank is missing an account balance
      the read by process 0 (0.000 s to 0.001 s) returned no balance for account a
    ");
}

#[test]
fn different_accounts_with_one_total_prove_nothing() {
    insta::assert_snapshot!(describe_verdict(Bank, "read null 0 1 {\"a\":100}\nread null 2 3 {\"a\":90,\"b\":10}"), @"unknown: the bank could not be checked: the reads on lines 2 and 4 returned the same total but different sets of accounts; an account may have been opened or closed between them");
    // Reads that return null, fail or are indeterminate prove nothing either.
    assert_verdict(
        Bank,
        "read null 0 1 [5,5]\nread null 2 3 null\nread null 2 3 fail\nread null 2 - -",
        Verdict::Valid,
    );
    for strange in [r#"{"a":1.5}"#, r#"{"a":"x"}"#, "7", "[[1,2]]", r#"{"set":[1]}"#] {
        assert_verdict(Bank, &format!("read null 0 1 {strange}"), Verdict::Unknown);
    }
}

#[test]
fn balances_may_be_rows_or_strings() {
    for [first, then] in [
        [r#"{"a":"6","b":"4"}"#, r#"{"a":"5","b":"5"}"#],
        [r#"[["a",6],["b",4]]"#, r#"[["a",5],["b",5]]"#],
        [r#"[{"n":"a","v":6},{"n":"b","v":4}]"#, r#"[{"n":"a","v":5},{"n":"b","v":5}]"#],
    ] {
        assert_verdict(
            Bank,
            &format!("read null 0 1 {first}\nread null 2 3 {then}"),
            Verdict::Valid,
        );
        let less = then.replacen('5', "3", 1);
        assert_verdict(
            Bank,
            &format!("read null 0 1 {first}\nread null 2 3 {less}"),
            Verdict::Invalid,
        );
    }
    // With two numbers in a row, the balance is ambiguous.
    assert_verdict(Bank, r#"read null 0 1 [{"n":1,"v":6},{"n":2,"v":4}]"#, Verdict::Unknown);
}

/// Atomic transfers keep the total constant whatever their outcomes; a read of a half-applied
/// transfer violates the invariant.
#[test]
fn a_half_transfer_is_found() {
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    let mut n_planted = 0;
    for _ in 0..1_000 {
        let mut balances = [30, 30, 30];
        let planted = rng.random_range(0..20);
        let (mut rows, mut is_broken) = (String::new(), false);
        for at in 0..10 {
            let (from, to) = (rng.random_range(0..3), rng.random_range(0..3));
            let amount = rng.random_range(1..5_i64).min(balances[from]);
            balances[from] -= amount;
            if at == planted && from != to && amount > 0 {
                rows += &format!("read null {at} {at} {balances:?}\n").replace(", ", ",");
                is_broken = true;
            }
            balances[to] += amount;
            rows +=
                &format!("transfer null {at} {}\n", if rng.random() { "- -" } else { "99 null" });
            rows += &format!("read null {at} {at} {balances:?}\n").replace(", ", ",");
        }
        n_planted += usize::from(is_broken);
        let expected = if is_broken { Verdict::Invalid } else { Verdict::Valid };
        assert_eq!(object_verdict(&history_from_rows(&rows), Bank), expected, "{rows}");
    }
    assert!(n_planted > 100, "{n_planted}");
}
