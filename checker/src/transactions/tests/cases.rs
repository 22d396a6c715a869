//! Handwritten edge cases for isolation level checking.

use super::histories::history;
use crate::transactions::data::{Builder, Ended, Outcome, Refused, Seen};
use crate::transactions::{Levels, Options};

fn levels(lines: &[&str]) -> Levels {
    Levels::of(&history(lines), &Options::default()).expect("values are unique")
}

fn holds(lines: &[&str], level: &str) -> Option<bool> {
    levels(lines).holds(level.parse().expect("a level"))
}

/// No transaction reads `x`, so no single read reveals the concurrent writes to it.
#[test]
fn two_writers_of_a_key_that_nobody_read_break_snapshots() {
    let lines = ["0 1-9 ok: r y ,; a z 1; a x 1", "1 2-9 ok: r z ,; a y 2; a x 2"];
    assert_eq!(holds(&lines, "si"), Some(false));
    assert_eq!(holds(&lines, "prefix"), Some(true));
}

#[test]
fn a_write_of_unknown_outcome_may_come_late_or_never_but_not_go() {
    let late = ["0 1-2 info: w x 1", "1 3-4 ok: r x", "1 5-6 ok: r x 1"];
    assert_eq!(holds(&late, "strong-ser"), Some(true));
    let gone = ["0 1-2 info: w x 1", "1 3-4 ok: r x 1", "1 5-6 ok: r x"];
    assert_eq!(holds(&gone, "strong-ser"), Some(false));
    assert_eq!(holds(&gone, "ser"), Some(true));
}

#[test]
fn a_clock_that_may_be_wrong_orders_less() {
    let judged = |error_ns| {
        let mut builder = Builder::new(error_ns);
        builder.begins_empty();
        let key = builder.key("x");
        let one = builder.value("1");
        let ended = |invoked_ns, process| Ended {
            process,
            invoked_ns,
            returned_ns: invoked_ns + 1,
            lines: [0, 0],
            outcome: Outcome::Ok,
        };
        builder.write(key, one);
        builder.end(ended(10, 0));
        builder.read(key, Seen::Nothing);
        builder.end(ended(14, 1));
        let all = builder.finish().expect("a history");
        let levels = Levels::of(&all, &Options::default()).expect("values are unique");
        levels.holds("strong-ser".parse().expect("a level"))
    };
    assert_eq!(judged(0), Some(false));
    assert_eq!(judged(2), Some(false));
    assert_eq!(judged(3), Some(true));
}

#[test]
fn what_nobody_wrote_may_have_been_there_before() {
    let judged = |seen: &[&str]| {
        let mut builder = Builder::new(0);
        let key = builder.key("x");
        for (time, seen) in (1..).zip(seen) {
            let value = builder.value(seen);
            builder.read(key, if seen.is_empty() { Seen::Nothing } else { Seen::Value(value) });
            let (invoked_ns, returned_ns) = (10 * time, 10 * time + 1);
            let outcome = Outcome::Ok;
            builder.end(Ended { process: 0, invoked_ns, returned_ns, lines: [0, 0], outcome });
        }
        let all = builder.finish().expect("a history");
        let levels = Levels::of(&all, &Options::default()).expect("values are unique");
        let holds = levels.holds("strong-ser".parse().expect("a level"));
        (holds, levels.before.map(|before| before.value))
    };
    assert_eq!(judged(&["7", "7"]), (Some(true), Some("7".to_owned())));
    assert_eq!(judged(&["7", ""]), (Some(false), None));
    assert_eq!(judged(&["7", "8"]), (Some(false), None));
}

#[test]
fn a_value_that_was_written_twice_may_be_read() {
    let twice = ["0 1-2 ok: w x 1", "1 3-4 ok: w x 1", "0 5-6 ok: r x 1"];
    assert_eq!(holds(&twice, "strong-ser"), Some(true));
    let stale = [&twice[..2], &["1 5-6 ok: w x 2", "0 7-8 ok: r x 1"]].concat();
    assert_eq!(holds(&stale, "strong-ser"), Some(false));
    let unread = levels(&["0 1-2 ok: w x 1", "1 3-4 ok: w x 1"]);
    assert_eq!(unread.n_reads, 0);
}

#[test]
fn a_key_is_a_register_or_a_list() {
    let mut builder = Builder::new(0);
    let key = builder.key("\"x\"");
    let one = builder.value("1");
    builder.append(key, one);
    builder.write(key, one);
    let outcome = Outcome::Ok;
    builder.end(Ended { process: 0, invoked_ns: 1, returned_ns: 2, lines: [0, 0], outcome });
    assert_eq!(builder.finish().unwrap_err(), Refused::MixedKey("\"x\"".to_owned()));
}

/// One transaction writes 2,000 keys and another reads all of them.
#[test]
fn wide_transactions_take_no_time() {
    let writes: Vec<String> = (0..2_000).map(|key| format!("w k{key} {key}")).collect();
    let reads: Vec<String> = (0..2_000).map(|key| format!("r k{key} {key}")).collect();
    let lines = [
        format!("0 1-2 ok: {}", writes.join("; ")),
        format!("1 3-4 ok: {}", reads.join("; ")),
        "2 5-6 ok: r k7".to_owned(),
    ];
    let levels = levels(&lines.each_ref().map(String::as_str));
    assert_eq!(levels.holds("strong-ser".parse().expect("a level")), Some(false));
    assert_eq!(levels.holds("ser".parse().expect("a level")), Some(true));
    assert_eq!(levels.violations[0].transactions.len(), 2);
}
