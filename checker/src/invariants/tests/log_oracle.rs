//! Tests the log checker on random correct and corrupted histories, against an oracle that tries
//! every position of every consumer and every commit order.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::object_verdict;
use crate::formats::{ReadOptions, read};
use crate::history::History;
use crate::history::testing::rounds;
use crate::model::ModelChoice;
use crate::verdict::Verdict;

/// An offset and a message. Operations run sequentially on one key, and each message is the index
/// of the operation that sent it.
type OracleRecord = (u64, usize);

#[derive(Debug, Clone)]
enum OracleLogOp {
    Send {
        offset: u64,
        outcome: &'static str,
    },
    Assign {
        from_beginning: bool,
    },
    Poll(Vec<OracleRecord>),
    /// A poll in an aborted transaction, with its result if that was recorded.
    AbortedPoll(Option<Vec<OracleRecord>>),
}

/// Generates the operations of two clients on a correct log, each with its client index.
fn generate_healthy(rng: &mut ChaCha8Rng) -> Vec<(usize, OracleLogOp)> {
    let (mut ops, mut log) = (Vec::new(), Vec::<OracleRecord>::new());
    let (mut positions, mut consumed) = ([None; 2], 0);
    let length = rng.random_range(6..20);
    for index in 0..length {
        let client = rng.random_range(0..2);
        let sends = rng.random_ratio(if index < length / 2 { 6 } else { 1 }, 10);
        let op = match positions[client] {
            _ if sends => {
                let offset = log.last().map_or(0, |last| last.0 + 1) + rng.random_range(0..2);
                let outcome = if rng.random_ratio(1, 8) { "fail" } else { "ok" };
                log.extend((outcome == "ok").then_some((offset, index)));
                OracleLogOp::Send { offset, outcome }
            }
            Some(position) if rng.random_ratio(5, 6) => {
                let end = log.len().min(position + rng.random_range(1..4));
                let (records, kind) = (log[position..end].to_vec(), rng.random_range(0..8));
                if kind > 1 || rng.random_ratio(1, 2) {
                    positions[client] = Some(end);
                    consumed = consumed.max(end);
                }
                match kind {
                    0 => OracleLogOp::AbortedPoll(None),
                    1 => OracleLogOp::AbortedPoll(Some(records)),
                    _ => OracleLogOp::Poll(records),
                }
            }
            _ => {
                let from_beginning = rng.random_ratio(1, 2);
                positions[client] = Some(if from_beginning { 0 } else { consumed });
                OracleLogOp::Assign { from_beginning }
            }
        };
        ops.push((client, op));
    }
    ops
}

fn corrupt_one_op(ops: &mut [(usize, OracleLogOp)], rng: &mut ChaCha8Rng) {
    let index = rng.random_range(0..ops.len());
    let is_lost_everywhere = rng.random_ratio(2, 3);
    match &mut ops[index].1 {
        OracleLogOp::Send { .. } if is_lost_everywhere => {
            for (_, op) in ops {
                if let OracleLogOp::Poll(records) | OracleLogOp::AbortedPoll(Some(records)) = op {
                    records.retain(|record| record.1 != index);
                }
            }
        }
        OracleLogOp::Send { offset, .. } if rng.random_ratio(2, 3) => {
            *offset = rng.random_range(0..9)
        }
        OracleLogOp::Send { outcome, .. } => *outcome = "fail",
        OracleLogOp::Assign { from_beginning } => *from_beginning = true,
        OracleLogOp::Poll(records) if !records.is_empty() => match rng.random_range(0..4) {
            0 => records.push(records[0]),
            1 => records.clear(),
            _ => drop(records.remove(rng.random_range(0..records.len()))),
        },
        OracleLogOp::Poll(_) => {}
        op @ OracleLogOp::AbortedPoll(_) => *op = OracleLogOp::AbortedPoll(Some(Vec::new())),
    }
}

fn history_from_lines(lines: &[Value]) -> History {
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    read(text.as_bytes(), &ReadOptions::default()).unwrap().history
}

fn to_json_lines(ops: &[(usize, OracleLogOp)]) -> Vec<Value> {
    let mut lines = Vec::new();
    for (index, (client, op)) in ops.iter().enumerate() {
        let poll = json!([["poll"]]);
        let (f, argument, outcome, seen) = match op {
            OracleLogOp::Send { offset, outcome } => {
                let seen = json!([["send", "k", [offset, index]]]);
                ("send", json!([["send", "k", index]]), *outcome, seen)
            }
            OracleLogOp::Assign { .. } => ("assign", json!(["k"]), "ok", json!(["k"])),
            OracleLogOp::Poll(records) => ("poll", poll, "ok", json!([["poll", {"k": records}]])),
            OracleLogOp::AbortedPoll(None) => ("txn", poll.clone(), "fail", poll),
            OracleLogOp::AbortedPoll(Some(records)) => {
                ("txn", poll, "fail", json!([["poll", {"k": records}]]))
            }
        };
        for (kind, value) in [("invoke", argument), (outcome, seen)] {
            let time = lines.len();
            let mut line =
                json!({"time": time, "type": kind, "process": client, "f": f, "value": value});
            if matches!(op, OracleLogOp::Assign { from_beginning: true }) {
                line["seek_to_beginning"] = json!(true);
            }
            lines.push(line);
        }
    }
    lines
}

/// Returns the log that the acknowledged sends define, or `None` if two share an offset or a
/// producer's offsets do not increase.
fn acknowledged_log(ops: &[(usize, OracleLogOp)]) -> Option<Vec<OracleRecord>> {
    let (mut log, mut last) = (BTreeMap::new(), [None; 2]);
    for (index, (client, op)) in ops.iter().enumerate() {
        if let OracleLogOp::Send { offset, outcome: "ok" } = *op {
            let is_in_order = last[*client].replace(offset) < Some(offset);
            (is_in_order && log.insert(offset, index).is_none()).then_some(())?;
        }
    }
    Some(log.into_iter().collect())
}

/// Returns whether some sequence of positions in `log` explains all polls of `consumer`.
fn can_explain_polls(ops: &[(usize, OracleLogOp)], consumer: usize, log: &[OracleRecord]) -> bool {
    let mut positions = BTreeSet::new();
    for (index, (_, op)) in ops.iter().enumerate().filter(|(_, op)| op.0 == consumer) {
        match op {
            OracleLogOp::Send { .. } => {}
            OracleLogOp::Assign { from_beginning: true } => positions = BTreeSet::from([0]),
            OracleLogOp::Assign { from_beginning: false } => positions = (0..=log.len()).collect(),
            OracleLogOp::Poll(records) => {
                let fitting = positions.iter().filter(|&&at| log[at..].starts_with(records));
                positions = fitting.map(|at| at + records.len()).collect();
                if positions.is_empty() {
                    return false;
                }
            }
            OracleLogOp::AbortedPoll(records) => {
                for (at, record) in log.iter().enumerate() {
                    let is_read =
                        records.as_ref().map_or(record.1 < index, |it| it.contains(record));
                    if is_read && positions.contains(&at) {
                        positions.insert(at + 1);
                    }
                }
            }
        }
    }
    true
}

/// Returns the verdict that follows from an acknowledged record that no consumer polled.
fn unpolled_verdict(ops: &[(usize, OracleLogOp)], (offset, sent): OracleRecord) -> Verdict {
    let polled = ops.iter().enumerate().flat_map(|(index, (_, op))| match op {
        OracleLogOp::Poll(records) => records.iter().map(|record| (record.0, index)).collect(),
        _ => Vec::new(),
    });
    let is_unknown = |op: &OracleLogOp| matches!(op, OracleLogOp::AbortedPoll(None));
    if let Some((_, passed)) = polled.clone().filter(|it| it.0 > offset).min()
        && polled.clone().any(|it| it.0 < offset)
        && !(sent..passed).any(|index| is_unknown(&ops[index].1))
    {
        return Verdict::Invalid;
    }
    let last_send =
        ops.iter().rposition(|op| matches!(op.1, OracleLogOp::Send { outcome: "ok", .. }));
    Verdict::merge((sent..ops.len()).map(|assign| {
        match (Some(assign) > last_send, is_scan_complete(ops, assign)) {
            (true, Some(true)) => Verdict::Invalid,
            (true, Some(false)) | (false, Some(true)) => Verdict::Unknown,
            _ => Verdict::Valid,
        }
    }))
}

/// Returns the verdict that follows from a polled record, given the final reads that lack it.
fn polled_verdict(ops: &[(usize, OracleLogOp)], record: OracleRecord) -> Verdict {
    let returns = |op: &OracleLogOp, test: &dyn Fn(&OracleRecord) -> bool| matches!(op, OracleLogOp::Poll(it) | OracleLogOp::AbortedPoll(Some(it)) if it.iter().any(test));
    let last_send =
        ops.iter().rposition(|op| matches!(op.1, OracleLogOp::Send { outcome: "ok", .. }));
    let finals = (0..ops.len()).filter(|it| Some(*it) > last_send);
    let finals: Vec<_> = finals.filter_map(|it| Some((it, is_scan_complete(ops, it)?))).collect();
    let has_complete = finals.iter().any(|it| it.1);
    Verdict::merge(finals.into_iter().map(|(assign, is_complete)| {
        let is_reached = scan(ops, assign).any(|op| returns(op, &|it| it.0 >= record.0));
        let is_polled_later = ops[assign..].iter().any(|op| returns(&op.1, &|it| *it == record));
        let was_polled = (ops[..assign].iter())
            .any(|op| matches!(&op.1, OracleLogOp::Poll(it) if it.contains(&record)));
        match (is_reached, is_complete, is_polled_later) {
            (false, true, false) => Verdict::Invalid,
            (false, true, true) if was_polled => Verdict::Unknown,
            (false, false, false) if !has_complete => Verdict::Unknown,
            _ => Verdict::Valid,
        }
    }))
}

/// Returns what a client did between its `assign` and its next one.
fn scan(ops: &[(usize, OracleLogOp)], assign: usize) -> impl Iterator<Item = &OracleLogOp> {
    let own = ops[assign + 1..].iter().filter(move |op| op.0 == ops[assign].0).map(|op| &op.1);
    own.take_while(|op| !matches!(op, OracleLogOp::Assign { .. }))
}

/// Returns whether a read from the beginning reached the end, or `None` if none starts there.
fn is_scan_complete(ops: &[(usize, OracleLogOp)], assign: usize) -> Option<bool> {
    matches!(ops[assign].1, OracleLogOp::Assign { from_beginning: true }).then_some(())?;
    let (mut has_polled, mut is_recorded, mut is_finished) = (false, true, false);
    for op in scan(ops, assign) {
        match op {
            OracleLogOp::Poll(records) => {
                (has_polled, is_finished) = (true, is_recorded && records.is_empty())
            }
            OracleLogOp::AbortedPoll(None) => (has_polled, is_recorded) = (true, false),
            OracleLogOp::AbortedPoll(Some(records)) => is_finished &= records.is_empty(),
            _ => {}
        }
    }
    has_polled.then_some(is_finished)
}

fn oracle_verdict(ops: &[(usize, OracleLogOp)]) -> Verdict {
    let explains =
        |log: &Vec<OracleRecord>| (0..2).all(|consumer| can_explain_polls(ops, consumer, log));
    let Some(log) = acknowledged_log(ops).filter(explains) else { return Verdict::Invalid };
    let is_polled = |record: &OracleRecord| {
        ops.iter().any(|(_, op)| {
            matches!(op, OracleLogOp::Poll(records) | OracleLogOp::AbortedPoll(Some(records)) if records.contains(record))
        })
    };
    let verdict =
        |it| if is_polled(&it) { polled_verdict(ops, it) } else { unpolled_verdict(ops, it) };
    Verdict::merge(log.into_iter().map(verdict))
}

#[test]
fn agrees_with_the_oracle_and_rejects_no_healthy_log() {
    let mut rng = ChaCha8Rng::seed_from_u64(49);
    let mut count: BTreeMap<String, usize> = BTreeMap::new();
    for round in 0..rounds(3_000) {
        let mut ops = generate_healthy(&mut rng);
        if round % 4 == 0 {
            assert_ne!(oracle_verdict(&ops), Verdict::Invalid, "{ops:?}");
        } else {
            corrupt_one_op(&mut ops, &mut rng);
        }
        let expected = oracle_verdict(&ops);
        assert_eq!(
            object_verdict(&history_from_lines(&to_json_lines(&ops)), ModelChoice::Log),
            expected,
            "{ops:?}"
        );
        *count.entry(expected.to_string()).or_default() += 1;
    }
    assert!(count.len() == 3 && count.values().all(|&count| count > rounds(30)), "{count:?}");
}

/// Returns whether the remaining transactions can commit so that each follows those that it read
/// from.
fn has_commit_order(reads: &[Vec<usize>], committed: &[usize]) -> bool {
    let mut left = (0..reads.len()).filter(|next| !committed.contains(next));
    committed.len() == reads.len()
        || left.any(|next| {
            reads[next].iter().all(|writer| *writer == next || committed.contains(writer))
                && has_commit_order(reads, &[committed, &[next]].concat())
        })
}

#[test]
fn transactions_are_valid_exactly_if_they_have_a_commit_order() {
    let mut rng = ChaCha8Rng::seed_from_u64(50);
    let mut count = [0; 2];
    for _ in 0..rounds(800) {
        let size = rng.random_range(2..7);
        let mut read_by_one = |_| (0..size).filter(|_| rng.random_ratio(1, 4)).collect();
        let reads: Vec<Vec<usize>> = (0..size).map(&mut read_by_one).collect();
        // All transactions are concurrent, and each sends 7 to its own key.
        let line = |process: usize, time: u64, kind: &str, value: Value| json!({"time": time, "type": kind, "process": process, "f": "txn", "value": value});
        let invoke = |own| line(own, 0, "invoke", json!([["send", own, 7], ["poll"]]));
        let complete = |own: usize| {
            let polled: BTreeMap<String, Value> =
                reads[own].iter().map(|key| (key.to_string(), json!([[0, 7]]))).collect();
            line(own, 1, "ok", json!([["send", own, [0, 7]], ["poll", polled]]))
        };
        let history = history_from_lines(
            &(0..size).map(invoke).chain((0..size).map(complete)).collect::<Vec<_>>(),
        );
        assert_eq!(ModelChoice::infer(&history), ModelChoice::Log);
        let holds = has_commit_order(&reads, &[]);
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(object_verdict(&history, ModelChoice::Log), expected, "{reads:?}");
        count[usize::from(holds)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(150)), "{count:?}");
}
