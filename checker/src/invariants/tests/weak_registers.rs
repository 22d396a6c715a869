//! Tests the weak guarantees of registers against their definitions in the manual, which an oracle
//! applies by trying every write for every read.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::{check_with_model, object_verdict};
use crate::check::{NodeTraceAvailability, check_history};
use crate::formats::{ReadOptions, read};
use crate::history::History;
use crate::history::testing::rounds;
use crate::invariants::unsettled_keys;
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown, Vacuous, Valid};

/// A read or a write. The value 0 is null, and the initial value.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Access {
    /// The client, whose operations may overlap.
    process: u64,
    is_write: bool,
    value: u64,
    start: i64,
    end: i64,
    outcome: &'static str,
}

const INITIAL: Access =
    Access { process: 99, is_write: true, value: 0, start: -2, end: -1, outcome: "ok" };

fn model(name: &str) -> ModelChoice {
    ModelChoice::from_name(name).unwrap()
}

/// If `are_named`, a client keeps its number after an unknown outcome, and may overlap itself.
fn random_accesses(rng: &mut ChaCha8Rng, are_named: bool) -> Vec<Access> {
    let (mut free, mut processes) = ([0; 3], [0, 1, 2]);
    let (n_values, mut accesses) = (rng.random_range(2..5), Vec::<Access>::new());
    for _ in 0..rng.random_range(2..10) {
        let client = rng.random_range(0..3) % rng.random_range(1..4);
        // A named client begins at odd times and ends at even ones, so that it never touches.
        let unit = if are_named { 2 } else { 1 };
        let start = free[client] + rng.random_range(1..5) * unit - (unit - 1);
        let end = start + rng.random_range(0..7) * unit + (unit - 1);
        free[client] = if are_named && rng.random_ratio(1, 4) { start + 1 } else { end };
        let is_write = rng.random_ratio(2, 5);
        let written = accesses.iter().filter(|it| it.is_write).map(|it| it.value);
        let written: Vec<u64> = written.chain([0]).collect();
        let value = match is_write || rng.random_ratio(1, 30) {
            true => rng.random_range(0..n_values),
            false => written[rng.random_range(0..written.len())],
        };
        let outcome = ["info", "fail", "ok"][rng.random_range(0..12).min(2)];
        let process = processes[client];
        accesses.push(Access { process, is_write, value, start, end, outcome });
        processes[client] += if outcome == "info" && !are_named { 3 } else { 0 };
    }
    accesses
}

fn to_history(accesses: &[Access], are_named: bool) -> History {
    let mut lines = Vec::new();
    for (id, Access { process, is_write, value, start, end, outcome }) in
        accesses.iter().enumerate()
    {
        let (f, value) = (if *is_write { "write" } else { "read" }, (*value > 0).then_some(value));
        let process = if are_named { id as u64 } else { *process };
        let line = |time, kind, value| json!({"time": time, "type": kind, "process": process, "f": f, "value": value});
        lines.push((start, 0, line(start, "invoke", value.filter(|_| *is_write))));
        lines.push((end, 1, line(end, outcome, value)));
    }
    lines.sort_by_key(|line| (line.0, line.1));
    let text: String = lines.iter().map(|line| format!("{}\n", line.2)).collect();
    let mut history = History::read(text.as_bytes()).unwrap();
    let names = (0..).zip(accesses).map(|(id, it)| (id, format!("c{}", it.process).into()));
    history.process_names.extend(names.filter(|_| are_named));
    history
}

fn precedes(one: &Access, other: &Access) -> bool {
    one.outcome == "ok" && one.end < other.start
}

fn sources(all: &[Access], read: &Access) -> Vec<Access> {
    let fits = |it: &Access| it.is_write && it.value == read.value && it.start <= read.end;
    all.iter().copied().chain([INITIAL]).filter(|it| it.outcome != "fail" && fits(it)).collect()
}

/// Returns whether some source of `read` was not superseded by a write that `counts`.
fn is_fresh(all: &[Access], read: &Access, counts: impl Fn(&Access) -> bool) -> bool {
    let earlier = all.iter().filter(|it| it.is_write && precedes(it, read) && counts(it));
    sources(all, read).iter().any(|source| earlier.clone().all(|newer| !precedes(source, newer)))
}

/// Tries every source for each of `reads`. `seen` has the reads so far with their sources.
fn can_attribute(all: &[Access], reads: &[Access], seen: &[(Access, Access)]) -> bool {
    let Some((read, rest)) = reads.split_first() else { return true };
    sources(all, read).into_iter().any(|source| {
        seen.iter().all(|(earlier, its)| !precedes(earlier, read) || !precedes(&source, its))
            && can_attribute(all, rest, &[seen, &[(*read, source)]].concat())
    })
}

/// `reads` are in invocation order. Tries every chain of them that do not overlap.
fn is_monotonic(all: &[Access], reads: &[Access]) -> bool {
    let returns_too_often = |subset: usize| {
        let chain: Vec<_> =
            (0..reads.len()).filter(|at| subset >> at & 1 == 1).map(|at| reads[at]).collect();
        let (mut runs, last) =
            (Vec::from_iter(chain.iter().map(|it| it.value)), chain[chain.len() - 1]);
        runs.dedup();
        chain.is_sorted_by(precedes)
            && runs.iter().filter(|it| **it == last.value).count() > sources(all, &last).len()
    };
    can_attribute(all, reads, &[]) && !(1..1 << reads.len()).any(returns_too_often)
}

fn oracle_verdict(all: &[Access], guarantee: &str) -> Verdict {
    let reads: Vec<Access> =
        all.iter().copied().filter(|it| !it.is_write && it.outcome == "ok").collect();
    let session = |read: &Access| -> Vec<Access> {
        reads.iter().copied().filter(|it| it.process == read.process).collect()
    };
    let holds = |read: &Access| match guarantee {
        "regular" => is_fresh(all, read, |_| true),
        "read-your-writes" => is_fresh(all, read, |write| write.process == read.process),
        "monotonic-reads" => is_monotonic(all, &session(read)),
        _ => !sources(all, read).is_empty(),
    };
    if !reads.iter().all(holds) {
        return Invalid;
    }
    let mut acknowledged = all.iter().filter(|it| it.is_write && it.outcome == "ok").peekable();
    if guarantee != "durable" || acknowledged.peek().is_none() {
        return Valid;
    }
    let follows_writes = |read: &Access| acknowledged.clone().all(|write| precedes(write, read));
    let is_final = |read: &&Access| {
        let own = session(read).into_iter().filter(follows_writes);
        own.max_by_key(|it| it.end) == Some(**read)
    };
    let finals = reads.iter().filter(is_final).map(|it| (it.value, is_fresh(all, it, |_| true)));
    match &finals.collect::<Vec<_>>()[..] {
        [] => Unknown,
        finals if finals.iter().all(|(_, is_fresh)| !is_fresh) => Invalid,
        finals if finals.iter().all(|it| *it == finals[0]) => Valid,
        _ => Unknown,
    }
}

#[test]
fn every_guarantee_agrees_with_its_definition() {
    let mut rng = ChaCha8Rng::seed_from_u64(72);
    let mut counts: BTreeMap<(&str, Verdict), usize> = BTreeMap::new();
    for round in 0..rounds(10_000) {
        let accesses = random_accesses(&mut rng, round % 2 == 1);
        let history = to_history(&accesses, round % 2 == 1);
        let is_linearizable = object_verdict(&history, ModelChoice::Register) == Valid;
        let sessions = ["read-your-writes", "monotonic-reads"];
        for guarantee in ["regular", "durable"].into_iter().chain(sessions) {
            let expected = oracle_verdict(&accesses, guarantee);
            let actual = object_verdict(&history, model(guarantee));
            assert_eq!(actual, expected, "{guarantee}: {accesses:#?}");
            if actual == Invalid {
                let lines =
                    check_with_model(&history, model(guarantee)).witness.unwrap().history_lines();
                let alone = check_history(
                    &History::read(&lines[..]).unwrap(),
                    NodeTraceAvailability::Missing,
                );
                assert_eq!(alone.examination.model, model(guarantee));
                assert_eq!(alone.verdict, Invalid, "the witness of {guarantee}: {accesses:#?}");
            }
            assert!(!is_linearizable || actual != Invalid, "{guarantee}: {accesses:#?}");
            *counts.entry((guarantee, expected)).or_default() += 1;
        }
        let both = Verdict::merge(sessions.map(|it| oracle_verdict(&accesses, it)));
        assert_eq!(object_verdict(&history, model(&sessions.join(" "))), both);
    }
    assert!(counts.len() == 9 && counts.values().all(|n| *n > rounds(500)), "{counts:?}");
}

/// Builds a history from lines `process f value [node]`, one after the other. `final` starts the
/// final phase, and `end` completes the run.
fn sequential(rows: &str) -> History {
    let mut text = String::new();
    for (time, row) in (10..).step_by(10).zip(rows.split(", ")) {
        let mark = |f, value| json!({"time": time, "type": "info", "process": "harness", "f": f, "value": value});
        let lines = match row.split_whitespace().collect::<Vec<_>>()[..] {
            ["final"] => vec![mark("phase", json!({"name": "final"}))],
            ["end"] => vec![mark("end", json!({"reason": "complete"}))],
            ["session", process, earlier] => {
                let [process, earlier] = [process, earlier].map(|it| it.parse::<u64>().ok());
                vec![mark("session", json!({"process": process, "continues": earlier}))]
            }
            [process, f, value, ref node @ ..] => {
                let (process, value) =
                    [process, value].map(|it| it.parse::<serde_json::Value>().unwrap()).into();
                let line = |time, kind| json!({"time": time, "type": kind, "process": process, "f": f, "key": "k", "value": value, "node": node.first()});
                vec![line(time, "invoke"), line(time + 5, "ok")]
            }
            _ => panic!("{row}"),
        };
        text.extend(lines.iter().map(|line| format!("{line}\n")));
    }
    read(text.as_bytes(), &ReadOptions::default()).unwrap().history
}

#[test]
fn only_the_last_final_read_of_each_replica_counts() {
    for (finals, expected, is_settled) in [
        ("final, 1 read 2 a, 2 read 2 b, end", Valid, true),
        ("final, 1 read 1 a, 2 read 2 b, 1 read 2 a, end", Valid, true),
        ("final, 1 read 1 a, 2 read 2 b, end", Unknown, false),
        ("final, 1 read 1 a, 2 read null b, end", Invalid, false),
        ("final, 1 read 1 a, 2 read 1 b", Unknown, false),
        ("1 read 2 a, final, end", Unknown, false),
    ] {
        let history = sequential(&format!("0 write 1 a, 0 write 2 b, 0 read 1 a, {finals}"));
        let results = crate::linearizability::general::invariant::check(
            &history,
            model("durable"),
            &Default::default(),
        );
        assert_eq!(results[0].answer.verdict(), expected, "{finals}");
        assert_eq!(unsettled_keys(&history).is_empty(), is_settled, "{finals}");
    }
}

#[test]
fn a_counterexample_says_what_went_wrong() {
    let explanations = [
        ("regular", "0 write 1, 0 write 2, 1 read 1"),
        ("regular", "0 write 1, 0 write 2, 1 cas [1,3]"),
        ("durable", "0 write 1, 1 read null"),
        ("durable", "0 write 1, 1 read 7, 1 read 1"),
        ("read-your-writes", "1 write 1 a, 0 write 2 a, 0 read 1 b"),
        ("monotonic-reads", "0 write 1, 0 write 2, 1 read 2, 1 read 1"),
    ]
    .map(|(guarantee, rows)| {
        let result = check_with_model(&sequential(rows), model(guarantee));
        let finding = result.most_severe_finding().unwrap();
        format!("{}: {}\n  {}", result.verdict, finding.message, finding.evidence.join("\n  "))
    });
    insta::assert_snapshot!(explanations.join("\n"));
}

#[test]
fn a_session_guarantee_needs_a_session_that_could_violate_it() {
    let verdict = |guarantee, rows| check_with_model(&sequential(rows), model(guarantee)).verdict;
    for guarantee in ["read-your-writes", "monotonic-reads"] {
        assert_eq!(verdict(guarantee, "0 write 1, 1 read 1, 2 read null"), Vacuous);
        assert_eq!(verdict(guarantee, "0 write 1, 0 read 1, 0 read 1, 2 read null"), Valid);
    }
}

#[test]
fn a_compare_and_set_cannot_read_its_own_write() {
    let verdict = |guarantee, rows| check_with_model(&sequential(rows), model(guarantee)).verdict;
    for guarantee in ["regular", "read-your-writes", "monotonic-reads"] {
        assert_eq!(verdict(guarantee, "0 cas [5,5], 0 read 5"), Invalid);
        assert_eq!(verdict(guarantee, "0 write 5, 0 write 6, 0 read 6, 0 cas [5,5]"), Invalid);
        assert_eq!(verdict(guarantee, "0 write 5, 0 cas [5,5], 0 read 5"), Valid);
    }
}

#[test]
fn each_session_guarantee_needs_its_own_evidence() {
    let verdict = |guarantees, rows| check_with_model(&sequential(rows), model(guarantees)).verdict;
    let (reads_twice, reads_own) = ("0 write 1, 1 read 1, 1 read 1", "0 write 1, 0 read 1");
    for (guarantees, rows, expected) in [
        ("read-your-writes monotonic-reads", reads_twice, Vacuous),
        ("read-your-writes monotonic-reads", reads_own, Vacuous),
        ("durable read-your-writes", reads_twice, Vacuous),
        ("regular monotonic-reads", reads_own, Vacuous),
        ("regular monotonic-reads", reads_twice, Valid),
        ("durable read-your-writes", reads_own, Valid),
    ] {
        assert_eq!(verdict(guarantees, rows), expected, "{guarantees}: {rows}");
    }
}

#[test]
fn a_run_says_where_a_session_outlives_its_process_or_ends_before_it() {
    for (rows, expected) in [
        ("5 read 1", Valid),
        ("session 5 0, 5 read 1", Invalid),
        ("session 5 0, session 9 5, 9 read 1", Invalid),
        ("0 read 1", Invalid),
        ("session 0 none, 0 read 1", Valid),
        ("session 0 none, session 5 0, 5 read 1", Valid),
    ] {
        let history = sequential(&format!("0 write 1, 0 write 2, 0 read 2, 0 read 2, {rows}"));
        for guarantee in ["read-your-writes", "monotonic-reads"] {
            assert_eq!(check_with_model(&history, model(guarantee)).verdict, expected, "{rows}");
        }
    }
}

#[test]
fn the_order_in_which_nodes_are_read_decides_nothing() {
    for (guarantee, writes, [old, new], in_a_run) in [
        ("durable", "0 write 1 a, 0 write 2 a", ["1", "2"], Unknown),
        ("tolerant-set", "0 add 1 a, 0 add 2 a", ["[1]", "[1,2]"], Invalid),
    ] {
        let verdict = |rows: String| check_with_model(&sequential(&rows), model(guarantee)).verdict;
        for reads in
            [format!("1 read {old} b, 2 read {new} a"), format!("1 read {new} a, 2 read {old} b")]
        {
            assert_eq!(verdict(format!("{writes}, {reads}")), Unknown, "{reads}");
            assert_eq!(verdict(format!("{writes}, final, {reads}, end")), in_a_run, "{reads}");
            assert_eq!(verdict(format!("{writes}, {reads}, 3 read {new} b")), Valid, "{reads}");
        }
    }
}
