//! Detects long forks. Each key is written once, in its own transaction, and each read covers a
//! group of keys (a set, in any order).
//!
//! Under snapshot isolation, the reads of a group can be ordered so that each sees all writes that
//! the previous one saw. Two reads that each see a write which the other misses are a long fork.
//! Once sorted by the number of writes seen, every read must include its predecessor, so O(r log r)
//! comparisons find a fork if there is one.
//!
//! A key that may have been written twice, or a value that was never written, reveals nothing about
//! the order and makes the verdict unknown.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use serde_json::value::RawValue;

use super::object::{ObjectHistory, TimedOperation};
use super::violation::{OperationFormatter, display_value};
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["txn", "read", "write"],
    check: |object, _| check_long_fork(object),
    is_observation: |act| act.is_ok() && is_read_transaction(act) == Some(true),
    valid_message: "showed its writes in the same order to all reads",
    vacuous_message: "no group of keys was read",
    count_duplicates: None,
};

/// One read or write within a transaction, such as `["r", key, value]`.
struct LongForkMicroOp<'a> {
    is_read: bool,
    /// The key, as JSON text. `value` is JSON text too.
    key: &'a str,
    value: &'a str,
}

/// Parses a transaction, or returns `None` if it is not a list of micro-operations.
fn parse_micro_ops<'a>(json: &'a str) -> Option<Vec<LongForkMicroOp<'a>>> {
    let micro_ops: Vec<(&RawValue, &RawValue, &RawValue)> = serde_json::from_str(json).ok()?;
    let micro_op = |(f, key, value): (&RawValue, &'a RawValue, &'a RawValue)| {
        // EDN keywords keep their colon.
        let is_read = match f.get() {
            r#""r""# | r#"":r""# | r#""read""# => true,
            r#""w""# | r#"":w""# | r#""write""# => false,
            _ => return None,
        };
        let (key, value) = (key.get(), value.get());
        Some(LongForkMicroOp { is_read, key, value })
    };
    micro_ops.into_iter().map(micro_op).collect()
}

/// Returns `Some(true)` if the transaction only reads, `Some(false)` if it is a single write, and
/// `None` for any other shape.
fn is_read_transaction(op: &TimedOperation<'_>) -> Option<bool> {
    if op.f == "read" {
        return Some(true);
    }
    let json = op.argument_json();
    let micro_ops = parse_micro_ops(&json)?;
    match &micro_ops[..] {
        [] => None,
        [one] if !one.is_read => Some(false),
        micro_ops => micro_ops.iter().all(|micro_op| micro_op.is_read).then_some(true),
    }
}

/// A write in the long fork workload, which writes each key only once.
struct LongForkWrite {
    index: usize,
    line: u64,
    value: String,
}

/// The distinct read results, each with the read that returned it first.
///
/// A result is `(keys read, number of keys found written, keys found written)`. Both lists are
/// sorted.
type ReadsByWritesSeen<'a> = BTreeMap<(Vec<String>, usize, Vec<String>), TimedOperation<'a>>;

fn check_long_fork(object: &ObjectHistory<'_>) -> InvariantResult {
    let mut writes: FxHashMap<String, LongForkWrite> = FxHashMap::default();
    let mut reads = Vec::new();
    for op in object.non_failed_ops() {
        if is_read_transaction(&op).ok_or_else(|| op.describe_invalid_value())? {
            reads.extend(Some(op).filter(TimedOperation::is_ok));
            continue;
        }
        let json = op.argument_json();
        for micro_op in parse_micro_ops(&json).into_iter().flatten() {
            let write = LongForkWrite {
                index: op.index,
                line: op.invoke_line_number(),
                value: micro_op.value.to_owned(),
            };
            if let Some(other) = writes.insert(micro_op.key.to_owned(), write) {
                let key = display_value(&micro_op.key);
                return Err(format!(
                    "lines {} and {} both write key {key}, but this model requires that each key \
                     is written only once",
                    other.line,
                    op.invoke_line_number()
                ));
            }
        }
    }
    let mut views = ReadsByWritesSeen::new();
    for read in reads {
        let view = parse_keys_read_and_writes_seen(&read, &writes)?;
        let first = views.entry(view).or_insert(read);
        if (read.end_ns, read.index) < (first.end_ns, first.index) {
            *first = read;
        }
    }
    Ok(find_long_fork(&views).map(|fork| long_fork_violation(object, &writes, fork)))
}

fn parse_keys_read_and_writes_seen(
    read: &TimedOperation<'_>,
    writes: &FxHashMap<String, LongForkWrite>,
) -> Result<(Vec<String>, usize, Vec<String>), String> {
    let json = read.result_json();
    let micro_ops = parse_micro_ops(&json)
        .filter(|micro_ops| micro_ops.iter().all(|micro_op| micro_op.is_read));
    let micro_ops = micro_ops.ok_or_else(|| read.describe_invalid_value())?;
    let (mut keys, mut seen) = (Vec::with_capacity(micro_ops.len()), Vec::new());
    for micro_op in micro_ops {
        keys.push(micro_op.key.to_owned());
        if micro_op.value == "null" {
            continue;
        }
        if writes.get(micro_op.key).is_none_or(|write| write.value != micro_op.value) {
            let (key, value) = (display_value(&micro_op.key), display_value(&micro_op.value));
            return Err(format!(
                "the read on line {} returned {value} for key {key}, but no operation wrote that \
                 value",
                read.result_line_number()
            ));
        }
        seen.push(micro_op.key.to_owned());
    }
    keys.sort_unstable();
    seen.sort_unstable();
    if keys.windows(2).any(|two| two[0] == two[1]) {
        return Err(read.describe_invalid_value());
    }
    Ok((keys, seen.len(), seen))
}

/// Two reads that each saw a write which the other missed.
struct LongFork<'a> {
    reads: [TimedOperation<'a>; 2],
    /// For each read, a key whose write only that read saw.
    exclusive_keys: [&'a str; 2],
}

/// Finds two reads that each saw a write which the other missed. Of several such pairs, returns the
/// one that completed first.
///
/// It is enough to compare neighbours, because the map sorts reads by their keys and then by the
/// number of writes seen.
fn find_long_fork<'a>(distinct_reads: &'a ReadsByWritesSeen<'a>) -> Option<LongFork<'a>> {
    let neighbours = distinct_reads.iter().zip(distinct_reads.iter().skip(1));
    let forks = neighbours.filter(|((one, _), (other, _))| one.0 == other.0).filter_map(
        |((one, read), (other, next))| {
            let lacks = |view: &'a [String], other: &[String]| {
                view.iter().find(|key| other.binary_search(key).is_err())
            };
            let exclusive_keys = [lacks(&one.2, &other.2)?, lacks(&other.2, &one.2)?];
            Some(LongFork {
                reads: [*read, *next],
                exclusive_keys: exclusive_keys.map(String::as_str),
            })
        },
    );
    forks.min_by_key(|fork| fork.reads.map(|read| read.end_ns).into_iter().max())
}

fn long_fork_violation(
    object: &ObjectHistory<'_>,
    writes: &FxHashMap<String, LongForkWrite>,
    fork: LongFork<'_>,
) -> InvariantViolation {
    let [one, other] = fork.reads.map(|read| read.index);
    let [x, y] = fork.exclusive_keys;
    let phrases = OperationFormatter::new(object.history, &[one, other]);
    let value = |key: &str| writes.get(key).map_or("null", |write| &write.value);
    let (x_name, y_name) = (display_value(&x), display_value(&y));
    let write_witnesses = [x, y]
        .into_iter()
        .filter_map(|key| writes.get(key))
        .map(|write| WitnessOperation::new(write.index));
    let read_witness = |index, x_seen: &str, y_seen: &str| {
        let micro_ops = [format!(r#"["r",{x},{x_seen}]"#), format!(r#"["r",{y},{y_seen}]"#)];
        WitnessOperation::with_result_excerpt(index, &micro_ops)
    };
    let read_witnesses =
        [read_witness(one, value(x), "null"), read_witness(other, "null", value(y))];
    InvariantViolation {
        summary: "showed two writes in opposite orders to two reads",
        explanation: format!(
            "{} saw the write to key {x_name} but not the write to key {y_name}, while {} saw the \
             write to {y_name} but not the write to {x_name}",
            phrases.describe_read(one),
            phrases.describe_read(other)
        ),
        notes: vec![
            "this is a long fork: each key was written only once, so all reads must agree on \
             which write came first"
                .to_owned(),
        ],
        witnesses: write_witnesses.chain(read_witnesses).collect(),
        failing_operation: (other, format!("{x_name} is missing")),
    }
}
