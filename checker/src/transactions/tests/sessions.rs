//! Tests session order: an indeterminate transaction precedes nothing, and concurrent transactions
//! of one client are unordered.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::notation::{add_micro_op, parse_transactions};
use super::operations::check_text_at_level;
use super::reference;
use crate::transactions::data::{Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::{IsolationReport, Options, verify_proof};
use crate::verdict::Verdict;

fn level_holds(transactions: &TxnHistory, level: &str) -> bool {
    let level: IsolationLevel = level.parse().expect("a level");
    let result = IsolationReport::check(transactions, &Options::default())
        .expect("values are unique")
        .holds(level);
    assert_eq!(result, Some(reference::level_holds(transactions, level)));
    result == Some(true)
}

#[test]
fn a_session_outlasts_an_indeterminate_transaction_which_precedes_nothing() {
    let lines = |outcome: &str| {
        let unknown = format!("1 5-6 {outcome}: w y 1");
        parse_transactions(&["1 1-2 ok: w x 1", &unknown, "1 7-8 ok: r x"])
    };
    assert!(!level_holds(&lines("ok"), "session-ser"));
    assert!(!level_holds(&lines("fail"), "session-ser"));
    assert!(!level_holds(&lines("unknown"), "session-ser"));
    let late = parse_transactions(&["1 1-2 unknown: w x 1", "1 3-4 ok: r x", "1 5-6 ok: r x 1"]);
    assert!(level_holds(&late, "session-ser"));
}

/// Formats `(client, start, end, type, value)` as two events each, or as one record each.
fn file(steps: &[(&str, u64, u64, &str, &str)], as_records: bool) -> String {
    let format_step = |(client, start, end, kind, value): &(&str, u64, u64, &str, &str)| {
        let rest = format!(r#""f":"txn","value":[{value}]}}"#);
        match as_records {
            true => {
                format!(r#"{{"client":{client},"start":{start},"end":{end},"type":"{kind}",{rest}"#)
            }
            false => format!(
                r#"{{"process":{client},"time":{start},"type":"invoke",{rest}
{{"process":{client},"time":{end},"type":"{kind}",{rest}"#
            ),
        }
    };
    steps.iter().map(|it| format_step(it) + "\n").collect()
}

#[test]
fn a_client_that_keeps_its_name_keeps_its_session() {
    let (write, other, stale) = (r#"["w","x",1]"#, r#"["w","y",1]"#, r#"["r","x",null]"#);
    for level in ["sequential", "session-si", "session-ra", "causal"] {
        let check = |text: &str| check_text_at_level(text, level.parse().expect("a level"));
        let assert_invalid = |text: String| {
            let result = check(&text);
            assert_eq!(result.verdict, Verdict::Invalid, "{level}\n{text}");
            let levels = result.levels.expect("a report");
            let witness = &levels.primary_violation().expect("a violation").history;
            assert_eq!(check(witness).verdict, Verdict::Invalid, "{level}\n{witness}");
        };
        for (name, new_name) in [(r#""a""#, r#""b""#), ("7", "8")] {
            let timeout = |last| {
                [(name, 1, 2, "ok", write), (name, 3, 4, "info", other), (last, 5, 6, "ok", stale)]
            };
            for as_records in [false, true] {
                assert_invalid(file(&timeout(name), as_records));
                assert_eq!(check(&file(&timeout(new_name), as_records)).verdict, Verdict::Valid);
            }
            let overlap = |start| {
                [
                    (name, 1, 9, "ok", other),
                    (name, 2, 4, "ok", write),
                    (name, start, 12, "ok", stale),
                ]
            };
            assert_invalid(file(&overlap(10), true));
            assert_eq!(check(&file(&overlap(3), true)).verdict, Verdict::Valid);
        }
    }
}

#[test]
fn a_counterexample_keeps_a_session_that_has_an_indeterminate_transaction() {
    let steps = [
        (r#""a""#, 1, 2, "ok", r#"["w","x",1]"#),
        (r#""a""#, 3, 4, "info", r#"["w","z",1]"#),
        (r#""a""#, 5, 6, "info", r#"["w","y",1]"#),
        (r#""b""#, 7, 8, "ok", r#"["r","y",1],["r","x",null]"#),
    ];
    let check = |text: &str| check_text_at_level(text, "causal".parse().expect("a level"));
    let levels = check(&file(&steps, false)).levels.expect("a report");
    let witness = &levels.primary_violation().expect("a violation").history;
    assert_eq!(check(witness).verdict, Verdict::Invalid, "{witness}");
}

#[test]
fn concurrent_transactions_of_one_client_are_unordered() {
    let lines =
        |begin: u64| parse_transactions(&["1 1-5 ok: w x 1", &format!("1 {begin}-9 ok: r x")]);
    assert!(level_holds(&lines(4), "session-ser"));
    assert!(!level_holds(&lines(6), "session-ser"));
    // An invocation at the very time of the previous completion still follows it.
    assert!(!level_holds(&lines(5), "session-ser"));
}

/// Returns whether `first` precedes `second` in session order, computed independently of the
/// checker.
fn precedes_in_session(transactions: &TxnHistory, first: usize, second: usize) -> bool {
    let [one, other] = [first, second].map(|index| &transactions.transactions[index]);
    one.process == other.process
        && one.returned_ns <= other.invoked_ns
        && first < second
        && one.outcome != Outcome::Unknown
}

/// Generates a history whose clients overlap their transactions and continue after indeterminate
/// outcomes.
fn random_history(seed: u64) -> (TxnHistory, String) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut builder = TxnHistoryBuilder::new(0);
    builder.assume_empty_start();
    let is_list = rng.random_bool(0.5);
    let mut versions = [vec![], vec![]];
    let mut text = String::new();
    let mut begin = 0;
    for number in 1..=rng.random_range(3..=6_u64) {
        begin += rng.random_range(0..4);
        let end = begin + rng.random_range(0..8);
        let process = rng.random_range(0..2);
        let outcome = if rng.random_bool(0.15) { Outcome::Unknown } else { Outcome::Ok };
        let mut parts = Vec::new();
        for (key, versions) in ["x", "y"].into_iter().zip(&mut versions) {
            if rng.random_bool(0.4) && outcome == Outcome::Ok {
                let seen = rng.random_range(0..=versions.len());
                let seen: Vec<String> = versions[..seen].to_vec();
                let last = seen.last().cloned().unwrap_or_default();
                parts.push(format!(
                    "r {key} {}",
                    if is_list { format!(",{}", seen.join(",")) } else { last }
                ));
            } else if rng.random_bool(0.5) {
                parts.push(format!("{} {key} {number}", if is_list { "a" } else { "w" }));
                versions.push(number.to_string());
            }
        }
        parts.iter().for_each(|part| add_micro_op(&mut builder, part));
        text += &format!("{process} {begin}-{end} {outcome:?}: {}\n", parts.join("; "));
        let (invoked_ns, returned_ns) = (begin, end);
        builder.end(TxnCompletion { process, invoked_ns, returned_ns, lines: [0, 0], outcome });
    }
    (builder.finish().expect("a history"), text)
}

#[test]
fn session_levels_agree_with_their_definitions() {
    let mut n_broken = 0;
    for seed in 0..400 {
        let (transactions, text) = random_history(seed);
        let levels =
            IsolationReport::check(&transactions, &Options::default()).expect("values are unique");
        for isolation in Isolation::DISTINCT {
            for order in OrderConstraint::ALL {
                let level = IsolationLevel { isolation, order };
                let defined = reference::level_holds(&transactions, level);
                assert_eq!(levels.holds(level), Some(defined), "seed {seed}, {level}\n{text}");
                n_broken += usize::from(!defined && order == OrderConstraint::Session);
            }
        }
        for proof in levels.proofs() {
            let proved = verify_proof(&transactions, &proof);
            let is_known =
                proved.as_ref().is_ok_and(|&(level, holds)| levels.holds(level) == Some(holds));
            assert!(is_known, "seed {seed}: {proof:?}, {proved:?}\n{text}");
        }
        // The brute-force definition trusts the session numbers, so verify them separately.
        for second in 0..transactions.len() {
            for first in 0..second {
                let [one, other] = [first, second].map(|index| &transactions.transactions[index]);
                let same = transactions.sessions[first] == transactions.sessions[second];
                let is_in_order = same && one.returned_ns <= other.invoked_ns;
                assert_eq!(
                    is_in_order,
                    precedes_in_session(&transactions, first, second),
                    "seed {seed}\n{text}"
                );
            }
        }
    }
    assert!(n_broken > 100, "{n_broken} levels with sessions were broken");
}
