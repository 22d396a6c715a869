//! Checks histories of non-transactional reads, writes and compare-and-sets at every isolation
//! level, and compares the results with brute force.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::definition;
use crate::formats::{EdnValue, ReadOptions, understand};
use crate::history::History;
use crate::history::operation::{Function, Operation, Outcome};
use crate::judge::{Judgement, Judging, Traces, judge_interpretations_at};
use crate::transactions::level::{Isolation, Level, Order};
use crate::transactions::{Levels, Options, of_operations};
use crate::verdict::Verdict::{Invalid, Unknown, Valid};

#[derive(Debug, Clone, Copy)]
enum Does {
    Read(Option<u64>),
    Write(u64),
    Swap(Option<u64>, u64),
}

/// A non-transactional operation for the brute-force oracle.
#[derive(Debug, Clone, Copy)]
struct One {
    process: u64,
    begin: u64,
    /// Completion time, or `None` if the outcome is unknown.
    end: Option<u64>,
    key: usize,
    does: Does,
}

/// Returns whether the operations outside the bit set `done` have a legal serial order that starts
/// from the values in `held` and respects `order`.
fn explained(all: &[One], done: u32, held: [Option<u64>; 2], order: Order) -> bool {
    let is_done = |place: usize| done >> place & 1 == 1;
    let is_before = |first: &One, second: &One| {
        let ended = first.end.is_some_and(|end| end < second.begin);
        let lost = |one: &One| {
            let between = first.begin <= one.begin && one.begin < second.begin;
            one.process == first.process && one.end.is_none() && between
        };
        match order {
            Order::Free => false,
            Order::Session => ended && first.process == second.process && !all.iter().any(lost),
            Order::RealTime => ended,
        }
    };
    (0..all.len()).all(|place| is_done(place) || all[place].end.is_none())
        || (0..all.len()).any(|place| {
            let one = &all[place];
            let waits =
                || (0..all.len()).any(|other| !is_done(other) && is_before(&all[other], one));
            if is_done(place) || waits() {
                return false;
            }
            let mut after = held;
            match one.does {
                Does::Read(seen) if seen != held[one.key] => return false,
                Does::Swap(expected, _) if expected != held[one.key] => return false,
                Does::Read(_) => {}
                Does::Write(new) | Does::Swap(_, new) => after[one.key] = Some(new),
            }
            explained(all, done | 1 << place, after, order)
        })
}

fn text_of(value: Option<u64>) -> String {
    value.map_or("null".to_owned(), |value| value.to_string())
}

/// Simulates a store that may return stale values. Returns the history text, in which all
/// timestamps are distinct, and the same operations for the oracle.
fn random(seed: u64) -> (String, Vec<One>) {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let (mut lines, mut all) = (Vec::new(), Vec::new());
    let mut versions = [vec![None], vec![None]];
    let mut free_at = [0, 0, 0];
    let mut names = [0, 1, 2_u64];
    for number in 1..=chance.random_range(3..=6_u64) {
        let client = chance.random_range(0..3_usize);
        let process = names[client];
        let begin = free_at[client] + chance.random_range(1..6);
        free_at[client] = begin + chance.random_range(0..4);
        let [begin, end] = [(begin, 0), (free_at[client], 1)]
            .map(|(time, is_end)| 8 * time + 2 * client as u64 + is_end);
        let key = chance.random_range(0..2_usize);
        let old = if chance.random_bool(0.4) { 0 } else { versions[key].len() - 1 };
        let old = versions[key][chance.random_range(old..versions[key].len())];
        let (f, asked, does) = match chance.random_range(0..10) {
            0..5 => ("read", "null".to_owned(), Does::Read(old)),
            5..8 => ("write", number.to_string(), Does::Write(number)),
            _ => ("cas", format!("[{},{number}]", text_of(old)), Does::Swap(old, number)),
        };
        let (kind, mut end_of, mut did, mut error) = match chance.random_range(0..8) {
            0 => ("info", None, Some(does), ""),
            1 => ("fail", Some(end), None, ""),
            _ => ("ok", Some(end), Some(does), ""),
        };
        let seen = match does {
            Does::Read(seen) if kind == "ok" => text_of(seen),
            _ => asked.clone(),
        };
        let told;
        if let (Does::Swap(old, _), "fail", true) = (does, kind, chance.random_bool(0.7)) {
            told = format!(r#","error":{{"kind":"mismatch","seen":{}}}"#, text_of(old));
            (error, did, end_of) = (&told, Some(Does::Read(old)), Some(end));
        }
        if let Some(does) = did.filter(|does| kind != "info" || !matches!(does, Does::Read(_))) {
            all.push(One { process, begin, end: end_of, key, does });
        } else if kind == "info" {
            // An indeterminate read has no effect but ends the session, like a write that is never
            // read.
            all.push(One { process, begin, end: None, key, does: Does::Write(99) });
        }
        // After an indeterminate outcome, the client continues with a new process id.
        names[client] += if kind == "info" { 3 } else { 0 };
        if matches!(does, Does::Write(_) | Does::Swap(..)) && kind != "fail" {
            versions[key].push(Some(number));
        }
        let line = |time: u64, kind: &str, value: &str, error: &str| {
            let key = ["x", "y"][key];
            let text = format!(
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","key":"{key}","value":{value}{error}}}"#
            );
            (time, text)
        };
        lines.push(line(begin, "invoke", &asked, ""));
        lines.push(line(end, kind, &seen, error));
    }
    lines.sort();
    (lines.into_iter().map(|(_, line)| line + "\n").collect(), all)
}

fn judged(text: &str, level: Level) -> Judgement {
    let options = ReadOptions { initial: EdnValue::parse("nil"), ..ReadOptions::default() };
    let read = understand(text.as_bytes(), &options, None)
        .unwrap_or_else(|error| panic!("{error}\n{text}"));
    let judging = Judging::default();
    judge_interpretations_at(&read.interpretations, Traces::Missing, &judging, Some(level))
}

#[test]
fn plain_operations_are_judged_as_all_their_orders_say() {
    let mut n_invalid = 0;
    for seed in 0..200 {
        let (text, all) = random(seed);
        let history = History::read(text.as_bytes()).expect("a history");
        let is_read = |one: &Operation| one.f == Function::Read && one.outcome == Outcome::Ok;
        let has_read = history.operations.iter().any(is_read);
        let transactions = of_operations(&history, true).expect("registers").transactions;
        let levels = Levels::of(&transactions, &Options::default()).expect("values are unique");
        for level in Level::all() {
            let holds = if level.isolation == Isolation::Serializable {
                explained(&all, 0, [None; 2], level.order)
            } else {
                definition::holds(&transactions, level)
            };
            assert_eq!(levels.holds(level), Some(holds), "seed {seed}, {level}\n{text}");
            n_invalid += usize::from(!holds);
        }
        for name in ["ser", "sequential", "strong-ser", "causal"] {
            let level = name.parse().expect("a level");
            let verdict = judged(&text, level).verdict;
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
fn story(operations: &[(u64, &str, &str, &str, &str)]) -> String {
    let lines = (0_u64..).zip(operations).map(|(place, (process, f, key, value, seen))| {
        let line = |time: u64, kind: &str, value: &str| {
            format!(
                "{{\"time\":{time},\"type\":\"{kind}\",\"process\":{process},\"f\":\"{f}\",\"key\":\"{key}\",\"value\":{value}}}\n"
            )
        };
        line(10 * place, "invoke", value) + &line(10 * place + 5, "ok", seen)
    });
    lines.collect()
}

fn at(operations: &[(u64, &str, &str, &str, &str)], level: &str) -> Judgement {
    judged(&story(operations), level.parse().expect("a level"))
}

/// Each key alone has a sequential order, but no single order explains both keys.
#[test]
fn each_key_alone_may_be_sequential_while_all_together_are_not() {
    let write = |process, key| (process, "write", key, "1", "1");
    let read = |process, key, seen| (process, "read", key, "null", seen);
    let stale = [write(0, "x"), read(0, "y", "null"), write(1, "y"), read(1, "x", "null")];
    assert_eq!(at(&stale, "sequential").verdict, Invalid);
    assert_eq!(at(&stale[2..], "sequential").verdict, Valid);
    assert_eq!(at(&stale, "causal").verdict, Valid);
    assert_eq!(at(&stale, "ser").verdict, Valid);
}

#[test]
fn a_client_that_misses_its_own_write_breaks_causal_consistency() {
    let missed = [(0, "write", "x", "1", "1"), (0, "read", "x", "null", "null")];
    for (level, verdict) in [("causal", Invalid), ("session-ra", Invalid), ("ser", Valid)] {
        assert_eq!(at(&missed, level).verdict, verdict, "{level}");
    }
    assert_eq!(at(&missed, "transitive").verdict, Valid);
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
    assert_eq!(at(&mixed("1"), "session-ser").verdict, Valid);
    assert_eq!(at(&mixed("null"), "session-ser").verdict, Invalid);
    assert_eq!(at(&mixed("null"), "ser").verdict, Valid);
}

#[test]
fn appends_are_those_of_lists() {
    let lists = |seen: &'static str| {
        [
            (0, "append", "x", "1", "1"),
            (0, "append", "x", "2", "2"),
            (1, "read", "x", "null", "[1,2]"),
            (2, "read", "x", "null", seen),
        ]
    };
    assert_eq!(at(&lists("[1]"), "session-ser").verdict, Valid);
    assert_eq!(at(&lists("[1]"), "strong-ser").verdict, Invalid);
    assert_eq!(at(&lists("[1,2]"), "strong-ser").verdict, Valid);
    assert_eq!(at(&lists("[2]"), "session-ser").verdict, Invalid);
}

/// A string value does not reveal which appends produced it.
#[test]
fn appended_text_is_judged_only_if_it_is_linearizable() {
    let texts = |seen: &'static str| {
        [
            (0, "append", "x", "\"a\"", "\"a\""),
            (0, "append", "x", "\"b\"", "\"b\""),
            (1, "read", "x", "null", seen),
        ]
    };
    for (level, stale) in [("sequential", Unknown), ("strong-ser", Invalid)] {
        assert_eq!(at(&texts("\"ab\""), level).verdict, Valid, "{level}");
        assert_eq!(at(&texts("\"a\""), level).verdict, stale, "{level}");
    }
}

/// Two writes of 1 make the read ambiguous, but a linearizable history satisfies every level.
#[test]
fn values_that_return_do_not_hide_a_level_that_holds() {
    let write = |value| (0, "write", "x", value, value);
    let returned = [write("1"), write("2"), write("1"), (1, "read", "x", "null", "1")];
    for level in ["sequential", "causal", "si", "strong-ser"] {
        assert_eq!(at(&returned, level).verdict, Valid, "{level}");
    }
}

/// Objects such as queues have a sequential model but no isolation levels.
#[test]
fn what_has_no_level_is_unknown_by_name() {
    for (f, value, seen, name) in [
        ("enqueue", "1", "1", "queue"),
        ("acquire", "null", "null", "lock"),
        ("inc", "1", "1", "counter"),
        ("frobnicate", "1", "1", "`frobnicate`"),
    ] {
        let judgement = at(&[(0, f, "x", value, seen)], "si");
        assert_eq!(judgement.verdict, Unknown, "{f}");
        let message = &judgement.decisive().expect("a finding").message;
        assert!(message.contains(name), "{message}");
    }
}
