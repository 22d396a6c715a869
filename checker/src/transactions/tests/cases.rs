//! Handwritten edge cases for isolation level checking.

use super::notation::parse_transactions;
use crate::transactions::data::{
    Outcome, TxnCompletion, TxnHistoryBuilder, TxnHistoryError, TxnReadResult,
};
use crate::transactions::{IsolationReport, Options};

fn check_levels(lines: &[&str]) -> IsolationReport {
    IsolationReport::check(&parse_transactions(lines), &Options::default())
        .expect("values are unique")
}

fn level_holds(lines: &[&str], level: &str) -> Option<bool> {
    check_levels(lines).holds(level.parse().expect("a level"))
}

/// No transaction reads `x`, so no single read reveals the concurrent writes to it.
#[test]
fn concurrent_writers_of_an_unread_key_violate_snapshot_isolation() {
    let lines = ["0 1-9 ok: r y ,; a z 1; a x 1", "1 2-9 ok: r z ,; a y 2; a x 2"];
    assert_eq!(level_holds(&lines, "si"), Some(false));
    assert_eq!(level_holds(&lines, "prefix"), Some(true));
}

#[test]
fn an_indeterminate_write_may_apply_late_or_never_but_cannot_vanish() {
    let late = ["0 1-2 info: w x 1", "1 3-4 ok: r x", "1 5-6 ok: r x 1"];
    assert_eq!(level_holds(&late, "strong-ser"), Some(true));
    let gone = ["0 1-2 info: w x 1", "1 3-4 ok: r x 1", "1 5-6 ok: r x"];
    assert_eq!(level_holds(&gone, "strong-ser"), Some(false));
    assert_eq!(level_holds(&gone, "ser"), Some(true));
}

#[test]
fn clock_uncertainty_weakens_the_real_time_order() {
    let check = |error_ns| {
        let mut builder = TxnHistoryBuilder::new(error_ns);
        builder.assume_empty_start();
        let key = builder.key("x");
        let one = builder.value("1");
        let ended = |invoked_ns, process| TxnCompletion {
            process,
            invoked_ns,
            returned_ns: invoked_ns + 1,
            lines: [0, 0],
            outcome: Outcome::Ok,
        };
        builder.write(key, one);
        builder.end(ended(10, 0));
        builder.read(key, TxnReadResult::Nothing);
        builder.end(ended(14, 1));
        let all = builder.finish().expect("a history");
        let levels = IsolationReport::check(&all, &Options::default()).expect("values are unique");
        levels.holds("strong-ser".parse().expect("a level"))
    };
    assert_eq!(check(0), Some(false));
    assert_eq!(check(2), Some(false));
    assert_eq!(check(3), Some(true));
}

#[test]
fn a_value_that_was_never_written_may_be_the_initial_value() {
    let check = |seen: &[&str]| {
        let mut builder = TxnHistoryBuilder::new(0);
        let key = builder.key("x");
        for (time, seen) in (1..).zip(seen) {
            let value = builder.value(seen);
            builder.read(
                key,
                if seen.is_empty() { TxnReadResult::Nothing } else { TxnReadResult::Value(value) },
            );
            let (invoked_ns, returned_ns) = (10 * time, 10 * time + 1);
            let outcome = Outcome::Ok;
            builder.end(TxnCompletion {
                process: 0,
                invoked_ns,
                returned_ns,
                lines: [0, 0],
                outcome,
            });
        }
        let all = builder.finish().expect("a history");
        let levels = IsolationReport::check(&all, &Options::default()).expect("values are unique");
        let holds = levels.holds("strong-ser".parse().expect("a level"));
        (holds, levels.before.map(|before| before.value))
    };
    assert_eq!(check(&["7", "7"]), (Some(true), Some("7".to_owned())));
    assert_eq!(check(&["7", ""]), (Some(false), None));
    assert_eq!(check(&["7", "8"]), (Some(false), None));
}

#[test]
fn a_value_that_was_written_twice_may_be_read() {
    let twice = ["0 1-2 ok: w x 1", "1 3-4 ok: w x 1", "0 5-6 ok: r x 1"];
    assert_eq!(level_holds(&twice, "strong-ser"), Some(true));
    let stale = [&twice[..2], &["1 5-6 ok: w x 2", "0 7-8 ok: r x 1"]].concat();
    assert_eq!(level_holds(&stale, "strong-ser"), Some(false));
    let unread = check_levels(&["0 1-2 ok: w x 1", "1 3-4 ok: w x 1"]);
    assert_eq!(unread.n_reads, 0);
}

#[test]
fn a_key_is_a_register_or_a_list() {
    let mut builder = TxnHistoryBuilder::new(0);
    let key = builder.key("\"x\"");
    let one = builder.value("1");
    builder.append(key, one);
    builder.write(key, one);
    let outcome = Outcome::Ok;
    builder.end(TxnCompletion {
        process: 0,
        invoked_ns: 1,
        returned_ns: 2,
        lines: [0, 0],
        outcome,
    });
    assert_eq!(builder.finish().unwrap_err(), TxnHistoryError::MixedKey("\"x\"".to_owned()));
}

/// One transaction writes 2,000 keys and another reads all of them.
#[test]
fn transactions_with_thousands_of_keys_are_checked_quickly() {
    let writes: Vec<String> = (0..2_000).map(|key| format!("w k{key} {key}")).collect();
    let reads: Vec<String> = (0..2_000).map(|key| format!("r k{key} {key}")).collect();
    let lines = [
        format!("0 1-2 ok: {}", writes.join("; ")),
        format!("1 3-4 ok: {}", reads.join("; ")),
        "2 5-6 ok: r k7".to_owned(),
    ];
    let levels = check_levels(&lines.each_ref().map(String::as_str));
    assert_eq!(levels.holds("strong-ser".parse().expect("a level")), Some(false));
    assert_eq!(levels.holds("ser".parse().expect("a level")), Some(true));
    assert_eq!(levels.violations[0].transactions.len(), 2);
}
