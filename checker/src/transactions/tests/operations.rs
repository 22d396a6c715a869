//! Checks histories of non-transactional reads, writes and compare-and-sets at every isolation
//! level, and compares the results with brute force.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::reference;
use crate::check::{CheckOptions, CheckResult, NodeTraceAvailability};
use crate::files::check_interpretations;
use crate::formats::{EdnValue, ReadOptions, read_interpretations};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::{IsolationReport, Options, convert_operations};
use crate::verdict::Verdict::{Invalid, Unknown, Valid};

#[derive(Debug, Clone, Copy)]
enum PlainAction {
    Read(Option<u64>),
    Write(u64),
    Cas(Option<u64>, u64),
}

/// A non-transactional operation for the brute-force oracle.
#[derive(Debug, Clone, Copy)]
struct PlainOracleOp {
    process: u64,
    begin: u64,
    /// Completion time, or `None` if the outcome is unknown.
    end: Option<u64>,
    key: usize,
    action: PlainAction,
}

/// Returns whether the operations outside the bit set `done` have a legal serial order that starts
/// from the values in `held` and respects `order`.
fn has_serial_order(
    ops: &[PlainOracleOp],
    done: u32,
    held: [Option<u64>; 2],
    order: OrderConstraint,
) -> bool {
    let is_done = |index: usize| done >> index & 1 == 1;
    let is_before = |first: &PlainOracleOp, second: &PlainOracleOp| {
        let ended = first.end.is_some_and(|end| end < second.begin);
        match order {
            OrderConstraint::Free => false,
            OrderConstraint::Session => ended && first.process == second.process,
            OrderConstraint::RealTime => ended,
        }
    };
    (0..ops.len()).all(|index| is_done(index) || ops[index].end.is_none())
        || (0..ops.len()).any(|index| {
            let op = &ops[index];
            let waits =
                || (0..ops.len()).any(|other| !is_done(other) && is_before(&ops[other], op));
            if is_done(index) || waits() {
                return false;
            }
            let mut after = held;
            match op.action {
                PlainAction::Read(seen) if seen != held[op.key] => return false,
                PlainAction::Cas(expected, _) if expected != held[op.key] => return false,
                PlainAction::Read(_) => {}
                PlainAction::Write(new) | PlainAction::Cas(_, new) => after[op.key] = Some(new),
            }
            has_serial_order(ops, done | 1 << index, after, order)
        })
}

fn value_to_json(value: Option<u64>) -> String {
    value.map_or("null".to_owned(), |value| value.to_string())
}

/// Simulates a store that may return stale values. Returns the history text, in which all
/// timestamps are distinct, and the same operations for the oracle.
fn random_history(seed: u64) -> (String, Vec<PlainOracleOp>) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let (mut lines, mut ops) = (Vec::new(), Vec::new());
    let mut versions = [vec![None], vec![None]];
    let mut free_at = [0, 0, 0];
    let (mut names, is_named) = ([0, 1, 2_u64], seed % 2 == 1);
    for number in 1..=rng.random_range(3..=6_u64) {
        let client = rng.random_range(0..3_usize);
        let process = names[client];
        let begin = free_at[client] + rng.random_range(1..6);
        free_at[client] = begin + rng.random_range(0..4);
        let [begin, end] = [(begin, 0), (free_at[client], 1)]
            .map(|(time, is_end)| 8 * time + 2 * client as u64 + is_end);
        let key = rng.random_range(0..2_usize);
        let old = if rng.random_bool(0.4) { 0 } else { versions[key].len() - 1 };
        let old = versions[key][rng.random_range(old..versions[key].len())];
        let (f, argument, action) = match rng.random_range(0..10) {
            0..5 => ("read", "null".to_owned(), PlainAction::Read(old)),
            5..8 => ("write", number.to_string(), PlainAction::Write(number)),
            _ => {
                ("cas", format!("[{},{number}]", value_to_json(old)), PlainAction::Cas(old, number))
            }
        };
        let (kind, mut end_of, mut effect, mut error) = match rng.random_range(0..8) {
            0 => ("info", None, Some(action), ""),
            1 => ("fail", Some(end), None, ""),
            _ => ("ok", Some(end), Some(action), ""),
        };
        let seen = match action {
            PlainAction::Read(seen) if kind == "ok" => value_to_json(seen),
            _ => argument.clone(),
        };
        let mismatch;
        if let (PlainAction::Cas(old, _), "fail", true) = (action, kind, rng.random_bool(0.7)) {
            mismatch = format!(r#","error":{{"kind":"mismatch","seen":{}}}"#, value_to_json(old));
            (error, effect, end_of) = (&mismatch, Some(PlainAction::Read(old)), Some(end));
        }
        if let Some(action) =
            effect.filter(|action| kind != "info" || !matches!(action, PlainAction::Read(_)))
        {
            ops.push(PlainOracleOp { process, begin, end: end_of, key, action });
        }
        // After an indeterminate outcome, a numbered client continues with a new process id.
        names[client] += if kind == "info" && !is_named { 3 } else { 0 };
        let process = if is_named { format!("\"c{process}\"") } else { process.to_string() };
        if matches!(action, PlainAction::Write(_) | PlainAction::Cas(..)) && kind != "fail" {
            versions[key].push(Some(number));
        }
        let line = |time: u64, kind: &str, value: &str, error: &str| {
            let key = ["x", "y"][key];
            let text = format!(
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","key":"{key}","value":{value}{error}}}"#
            );
            (time, text)
        };
        lines.push(line(begin, "invoke", &argument, ""));
        lines.push(line(end, kind, &seen, error));
    }
    lines.sort();
    (lines.into_iter().map(|(_, line)| line + "\n").collect(), ops)
}

pub(super) fn check_text_at_level(text: &str, level: IsolationLevel) -> CheckResult {
    let options = ReadOptions { initial: EdnValue::parse("nil"), ..ReadOptions::default() };
    let read = read_interpretations(text.as_bytes(), None, &options, None)
        .unwrap_or_else(|error| panic!("{error}\n{text}"));
    let check_options = CheckOptions::default();
    check_interpretations(
        &read.interpretations,
        NodeTraceAvailability::Missing,
        &check_options,
        Some(level),
    )
}

#[test]
fn results_on_plain_operations_agree_with_brute_force() {
    let mut n_invalid = 0;
    for seed in 0..200 {
        let (text, ops) = random_history(seed);
        let history = History::read(text.as_bytes()).expect("a history");
        let is_read = |one: &Operation| one.f == OpFunction::Read && one.outcome == Outcome::Ok;
        let has_read = history.operations.iter().any(is_read);
        let transactions = convert_operations(&history, true).expect("registers").transactions;
        let levels =
            IsolationReport::check(&transactions, &Options::default()).expect("values are unique");
        for level in IsolationLevel::all() {
            let holds = if level.isolation == Isolation::Serializable {
                has_serial_order(&ops, 0, [None; 2], level.order)
            } else {
                reference::level_holds(&transactions, level)
            };
            assert_eq!(levels.holds(level), Some(holds), "seed {seed}, {level}\n{text}");
            n_invalid += usize::from(!holds);
        }
        for name in ["ser", "sequential", "strong-ser", "causal"] {
            let level = name.parse().expect("a level");
            let verdict = check_text_at_level(&text, level).verdict;
            let holds = levels.holds(level) == Some(true);
            assert_eq!(verdict == Invalid, !holds, "seed {seed}, {level}: {verdict}\n{text}");
            assert!(
                verdict == Valid || !holds || !has_read,
                "seed {seed}, {level}: {verdict}\n{text}"
            );
        }
    }
    assert!(n_invalid > 500, "{n_invalid} levels were broken");
}

/// Builds a history of non-overlapping operations from (process, function, key, argument, result).
fn sequential_history(operations: &[(u64, &str, &str, &str, &str)]) -> String {
    let lines = (0_u64..).zip(operations).map(|(index, (process, f, key, value, seen))| {
        let line = |time: u64, kind: &str, value: &str| {
            format!(
                "{{\"time\":{time},\"type\":\"{kind}\",\"process\":{process},\"f\":\"{f}\",\"key\":\"{key}\",\"value\":{value}}}\n"
            )
        };
        line(10 * index, "invoke", value) + &line(10 * index + 5, "ok", seen)
    });
    lines.collect()
}

fn check_at_level(operations: &[(u64, &str, &str, &str, &str)], level: &str) -> CheckResult {
    check_text_at_level(&sequential_history(operations), level.parse().expect("a level"))
}

/// Each key alone has a sequential order, but no single order explains both keys.
#[test]
fn each_key_alone_may_be_sequential_while_all_together_are_not() {
    let write = |process, key| (process, "write", key, "1", "1");
    let read = |process, key, seen| (process, "read", key, "null", seen);
    let stale = [write(0, "x"), read(0, "y", "null"), write(1, "y"), read(1, "x", "null")];
    assert_eq!(check_at_level(&stale, "sequential").verdict, Invalid);
    assert_eq!(check_at_level(&stale[2..], "sequential").verdict, Valid);
    assert_eq!(check_at_level(&stale, "causal").verdict, Valid);
    assert_eq!(check_at_level(&stale, "ser").verdict, Valid);
}

#[test]
fn a_client_that_misses_its_own_write_breaks_causal_consistency() {
    let missed = [(0, "write", "x", "1", "1"), (0, "read", "x", "null", "null")];
    for (level, verdict) in [("causal", Invalid), ("session-ra", Invalid), ("ser", Valid)] {
        assert_eq!(check_at_level(&missed, level).verdict, verdict, "{level}");
    }
    assert_eq!(check_at_level(&missed, "transitive").verdict, Valid);
}

#[test]
fn transactions_and_plain_operations_share_their_keys() {
    let mixed = |seen: &'static str| {
        [
            (0, "txn", "", r#"[["w","x",1],["w","y",1]]"#, r#"[["w","x",1],["w","y",1]]"#),
            (1, "read", "x", "null", "1"),
            (1, "read", "y", "null", seen),
        ]
    };
    assert_eq!(check_at_level(&mixed("1"), "session-ser").verdict, Valid);
    assert_eq!(check_at_level(&mixed("null"), "session-ser").verdict, Invalid);
    assert_eq!(check_at_level(&mixed("null"), "ser").verdict, Valid);
}

#[test]
fn plain_appends_are_checked_as_list_appends() {
    let lists = |seen: &'static str| {
        [
            (0, "append", "x", "1", "1"),
            (0, "append", "x", "2", "2"),
            (1, "read", "x", "null", "[1,2]"),
            (2, "read", "x", "null", seen),
        ]
    };
    assert_eq!(check_at_level(&lists("[1]"), "session-ser").verdict, Valid);
    assert_eq!(check_at_level(&lists("[1]"), "strong-ser").verdict, Invalid);
    assert_eq!(check_at_level(&lists("[1,2]"), "strong-ser").verdict, Valid);
    assert_eq!(check_at_level(&lists("[2]"), "session-ser").verdict, Invalid);
}

/// A string value does not reveal which appends produced it.
#[test]
fn string_appends_are_decided_only_through_linearizability() {
    let texts = |seen: &'static str| {
        [
            (0, "append", "x", "\"a\"", "\"a\""),
            (0, "append", "x", "\"b\"", "\"b\""),
            (1, "read", "x", "null", seen),
        ]
    };
    for (level, stale) in [("sequential", Unknown), ("strong-ser", Invalid)] {
        assert_eq!(check_at_level(&texts("\"ab\""), level).verdict, Valid, "{level}");
        assert_eq!(check_at_level(&texts("\"a\""), level).verdict, stale, "{level}");
    }
}

/// Two writes of 1 make the read ambiguous, but a linearizable history satisfies every level.
#[test]
fn repeated_values_do_not_hide_a_level_that_holds() {
    let write = |value| (0, "write", "x", value, value);
    let returned = [write("1"), write("2"), write("1"), (1, "read", "x", "null", "1")];
    for level in ["sequential", "causal", "si", "strong-ser"] {
        assert_eq!(check_at_level(&returned, level).verdict, Valid, "{level}");
    }
}

/// Objects such as queues have a sequential model but no isolation levels.
#[test]
fn an_object_without_isolation_levels_is_named_in_an_unknown_verdict() {
    for (f, value, seen, name) in [
        ("enqueue", "1", "1", "queue"),
        ("acquire", "null", "null", "lock"),
        ("inc", "1", "1", "counter"),
        ("frobnicate", "1", "1", "`frobnicate`"),
    ] {
        let result = check_at_level(&[(0, f, "x", value, seen)], "si");
        assert_eq!(result.verdict, Unknown, "{f}");
        let message = &result.most_severe_finding().expect("a finding").message;
        assert!(message.contains(name), "{message}");
    }
}
