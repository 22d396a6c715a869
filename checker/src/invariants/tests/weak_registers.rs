//! Tests the weak guarantees of registers against their definitions in the manual, which an oracle
//! applies by trying every write for every read.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::{check_with_model, object_verdict};
use crate::formats::{ReadOptions, read};
use crate::history::History;
use crate::history::testing::rounds;
use crate::invariants::unsettled_keys;
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown, Vacuous, Valid};

/// A read or a write. The value 0 is null, and the initial value.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Access {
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

fn random_accesses(rng: &mut ChaCha8Rng) -> Vec<Access> {
    let (mut free, mut processes) = ([0; 3], [0, 1, 2]);
    let (n_values, mut accesses) = (rng.random_range(2..5), Vec::<Access>::new());
    for _ in 0..rng.random_range(2..10) {
        let client = rng.random_range(0..3) % rng.random_range(1..4);
        let start = free[client] + rng.random_range(1..5);
        free[client] = start + rng.random_range(0..7);
        let is_write = rng.random_ratio(2, 5);
        let written = accesses.iter().filter(|it| it.is_write).map(|it| it.value);
        let written: Vec<u64> = written.chain([0]).collect();
        let value = match is_write || rng.random_ratio(1, 30) {
            true => rng.random_range(0..n_values),
            false => written[rng.random_range(0..written.len())],
        };
        let outcome = ["info", "fail", "ok"][rng.random_range(0..12).min(2)];
        let process = processes[client];
        accesses.push(Access { process, is_write, value, start, end: free[client], outcome });
        processes[client] += if outcome == "info" { 3 } else { 0 };
    }
    accesses
}

fn to_history(accesses: &[Access]) -> History {
    let mut lines = Vec::new();
    for Access { process, is_write, value, start, end, outcome } in accesses {
        let (f, value) = (if *is_write { "write" } else { "read" }, (*value > 0).then_some(value));
        let line = |time, kind, value| json!({"time": time, "type": kind, "process": process, "f": f, "value": value});
        lines.push((start, 0, line(start, "invoke", value.filter(|_| *is_write))));
        lines.push((end, 1, line(end, outcome, value)));
    }
    lines.sort_by_key(|line| (line.0, line.1));
    let text: String = lines.iter().map(|line| format!("{}\n", line.2)).collect();
    History::read(text.as_bytes()).unwrap()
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

fn can_attribute(all: &[Access], reads: &[Access], seen: &[Access]) -> bool {
    let Some((read, rest)) = reads.split_first() else { return true };
    sources(all, read).into_iter().any(|source| {
        seen.iter().all(|earlier| !precedes(&source, earlier))
            && can_attribute(all, rest, &[seen, &[source]].concat())
    })
}

fn is_monotonic(all: &[Access], reads: &[Access]) -> bool {
    let returns_too_often = |last: usize| {
        let mut runs: Vec<u64> = reads[..=last].iter().map(|read| read.value).collect();
        runs.dedup();
        runs.iter().filter(|it| **it == reads[last].value).count()
            > sources(all, &reads[last]).len()
    };
    can_attribute(all, reads, &[]) && !(0..reads.len()).any(returns_too_often)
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
    let is_final = |read: &&Access| {
        acknowledged.clone().all(|write| precedes(write, read))
            && reads.iter().all(|other| !precedes(read, other))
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
    for _ in 0..rounds(10_000) {
        let accesses = random_accesses(&mut rng);
        let history = to_history(&accesses);
        let is_linearizable = object_verdict(&history, ModelChoice::Register) == Valid;
        let sessions = ["read-your-writes", "monotonic-reads"];
        for guarantee in ["regular", "durable"].into_iter().chain(sessions) {
            let expected = oracle_verdict(&accesses, guarantee);
            let actual = object_verdict(&history, model(guarantee));
            assert_eq!(actual, expected, "{guarantee}: {accesses:#?}");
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
        let results = crate::invariants::check(&history, model("durable"), &Default::default());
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
