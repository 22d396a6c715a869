//! Checks Kafka-style logs, whose messages have offsets: `send` appends a message, `poll` reads
//! from the consumer's position, and `txn` does both atomically.
//!
//! | violated if | Jepsen's name | module |
//! |---|---|---|
//! | a poll shows a message whose send failed, or that was never sent | `G1a` | [`messages`] |
//! | one offset has two messages, or one message two offsets | `inconsistent-offsets`, `duplicate` | [`messages`] |
//! | offsets fall from one acknowledged send of a producer to its next | `nonmonotonic-send` | [`messages`] |
//! | offsets fall within a poll, or from one poll of a consumer to the next | `nonmonotonic-poll` | [`consumers`] |
//! | a consumer skips a message, also the first one when it reads from the beginning | `poll-skip` | [`consumers`] |
//! | transactions read each other's messages in a cycle | `G1c` | [`cycles`] |
//! | an acknowledged message between two that were polled is never polled | `lost-write` | [`losses`] |
//! | an acknowledged or polled message is missing from a final read from the beginning | `unseen` | [`losses`] |
//!
//! A log may deliver messages late. Without a final read, the newest unpolled messages are
//! therefore counted but not reported as lost.

mod consumers;
mod cycles;
mod losses;
mod messages;
mod operations;
mod parser;

use self::messages::LogMessageIndex;
use self::operations::ParsedLog;
use super::object::ObjectHistory;
use super::violation::OperationFormatter;
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::History;

/// Normalised name of `seek-to-beginning?`, the flag of an `assign` that starts at the first
/// message.
pub(crate) const SEEK_TO_BEGINNING: &str = "seektobeginning";

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["send", "poll", "txn", "assign", "subscribe", "crash", "debug-topic-partitions"],
    check: |object, _| check_log(object),
    is_observation: parser::has_polled_message,
    valid_message: "delivered each polled message once, in offset order",
    vacuous_message: "no message was polled",
    count_duplicates: None,
};

fn check_log(object: &ObjectHistory<'_>) -> InvariantResult {
    let calls = ParsedLog::parse(object)?;
    let checked = LogMessageIndex::build(&calls).and_then(|messages| {
        messages::check_producers(&calls)?;
        let coverage = consumers::check_consumers(&calls, &messages)?;
        cycles::check_wr_cycles(&calls, &messages)?;
        Ok((messages, coverage))
    });
    match checked {
        Ok((messages, coverage)) => losses::check_lost_messages(&calls, &messages, &coverage),
        Err(violation) => Ok(Some(*violation)),
    }
}

/// Counts the acknowledged messages that no poll returned.
pub(crate) fn count_unpolled_messages(history: &History, indices: &[u32]) -> usize {
    let Ok(calls) = ParsedLog::parse(&ObjectHistory { history, indices }) else { return 0 };
    LogMessageIndex::build(&calls)
        .map_or(0, |messages| losses::unpolled_messages(&calls, &messages).len())
}

/// The result of one check of a Kafka-style log. `Err` holds the violation that the check found.
type LogCheckResult<T> = Result<T, Box<InvariantViolation>>;

/// Builds a violation with `witness_indices` as its witness operations. Diagrams mark the last one
/// with `diagram_label`.
fn build_violation(
    history: &History,
    summary: &'static str,
    witness_indices: &[usize],
    diagram_label: String,
    explain: impl FnOnce(&OperationFormatter<'_>) -> String,
) -> Box<InvariantViolation> {
    let mut distinct = witness_indices.to_vec();
    distinct.sort_unstable();
    distinct.dedup();
    Box::new(InvariantViolation {
        summary,
        explanation: explain(&OperationFormatter::new(history, &distinct)),
        notes: Vec::new(),
        witnesses: distinct.into_iter().map(WitnessOperation::new).collect(),
        failing_operation: (witness_indices.last().copied().unwrap_or_default(), diagram_label),
    })
}
