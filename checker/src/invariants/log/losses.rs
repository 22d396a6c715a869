//! Decides whether messages are lost or only delayed.
//!
//! | an acknowledged message that was never polled is | verdict |
//! |---|---|
//! | between two polled ones, and no poll with an unknown result can have consumed it | invalid |
//! | missing from a final read from the beginning, which ended with an empty poll | invalid |
//! | missing from a read from the beginning that was cut short, or was not final | unknown |
//! | anything else | counted |
//!
//! A message that was polled before a final read must be in that read too. If it is polled again
//! afterwards, or the read was cut short, the verdict is unknown.
//!
//! A read is final if it began after the last acknowledgement of a send.

use rustc_hash::FxHashMap;

use super::build_violation;
use super::consumers::{PollCoverage, ScanFromLogStart};
use super::messages::{LogMessageIndex, MessageAtOffset};
use super::operations::{LogMessage, ParsedLog, PartitionId};
use crate::invariants::object::TimedOperation;
use crate::invariants::violation::pluralise;
use crate::invariants::{InvariantResult, InvariantViolation, first_violation};

/// An acknowledged message that no poll returned.
pub(super) struct UnpolledMessage<'a> {
    send: TimedOperation<'a>,
    message: LogMessage,
    offset: Option<u64>,
}

/// Returns the acknowledged messages that no poll returned, in send order.
pub(super) fn unpolled_messages<'a>(
    log: &'a ParsedLog<'a>,
    messages: &LogMessageIndex<'_>,
) -> Vec<UnpolledMessage<'a>> {
    let mut unpolled = Vec::new();
    for parsed in log.operations() {
        for (message, record) in parsed.acknowledged_sends() {
            if !record.map_or(messages.message(message).is_polled, |id| messages.is_polled(id)) {
                let offset = record.map(|id| log.record(id).offset);
                unpolled.push(UnpolledMessage { send: parsed.op, message, offset });
            }
        }
    }
    unpolled
}

pub(super) fn check_lost_messages(
    log: &ParsedLog<'_>,
    messages: &LogMessageIndex<'_>,
    coverage: &PollCoverage<'_>,
) -> InvariantResult {
    let sends = log.operations().filter(|parsed| parsed.acknowledged_sends().next().is_some());
    let last_ack_ns = sends.map(|parsed| parsed.op.end_ns).max().unwrap_or(i64::MIN);
    let keys = 0..log.tables.key_spellings.len() as PartitionId;
    let polled = keys.map(|key| {
        let scans = coverage.scans(key);
        let finals = &scans[..scans.partition_point(|scan| scan.assign.start_ns > last_ack_ns)];
        check_polled_messages_remain(log, messages, key, finals)
    });
    first_violation(
        [check_unpolled_messages(log, messages, coverage, last_ack_ns)].into_iter().chain(polled),
    )
}

/// Checks that the final reads of `key` contain the messages that were polled before them.
fn check_polled_messages_remain(
    log: &ParsedLog<'_>,
    messages: &LogMessageIndex<'_>,
    key: PartitionId,
    final_reads: &[ScanFromLogStart<'_>],
) -> InvariantResult {
    let has_complete = final_reads.iter().any(|read| read.is_complete);
    first_violation(final_reads.iter().filter(|it| it.is_complete == has_complete).map(|read| {
        let is_before = |time_ns: Option<i64>| time_ns.is_some_and(|it| it < read.assign.start_ns);
        let missing = || messages.in_range(key, read.next_offset..u64::MAX);
        let gone = missing().find(|slot| is_before(slot.last_polled_ns));
        let (slot, advice) = match (gone, read.is_complete) {
            (Some(slot), true) => return Ok(Some(*vanished_message_violation(log, slot, read))),
            (Some(slot), false) => (slot, "keep polling until a poll returns no messages"),
            (None, _) => match missing().find(|slot| has_complete && is_before(slot.polled_ns)) {
                Some(slot) => (slot, "let the replicas catch up before the final reads"),
                None => return Ok(None),
            },
        };
        Err(format!(
            "the consumer that started from the beginning on line {} did not reach message {} in \
             {}, which had been polled before; to distinguish lost messages from delayed ones, \
             {advice}",
            read.assign.invoke_line_number(),
            log.display_message(slot.message),
            log.display_key(key)
        ))
    }))
}

fn vanished_message_violation(
    log: &ParsedLog<'_>,
    slot: MessageAtOffset,
    ScanFromLogStart { assign, last_poll, .. }: &ScanFromLogStart<'_>,
) -> Box<InvariantViolation> {
    let (value, key) = (log.display_message(slot.message), log.display_key(slot.message.key));
    let poll = log.operations().find(|parsed| parsed.polled_records().any(|id| id == slot.id));
    let poll = poll.map_or(slot.source, |parsed| parsed.op.index);
    let operations = [slot.source, poll, assign.index, last_poll.index];
    let label = format!("{value} is missing");
    build_violation(log.history, "lost a message", &operations, label, |phrases| {
        format!(
            "{} polled message {value} from {key} at offset {}, but the message is missing later: \
             after the last send, {} polled from the beginning until a poll returned nothing, and \
             never received it",
            phrases.format_process(poll),
            slot.offset,
            phrases.format_process(assign.index)
        )
    })
}

fn check_unpolled_messages(
    log: &ParsedLog<'_>,
    messages: &LogMessageIndex<'_>,
    coverage: &PollCoverage<'_>,
    last_ack_ns: i64,
) -> InvariantResult {
    let unpolled = unpolled_messages(log, messages);
    if unpolled.is_empty() {
        return Ok(None);
    }
    let total = pluralise(unpolled.len(), "acknowledged message");
    let is_final = |read: &&ScanFromLogStart<'_>| read.assign.start_ns > last_ack_ns;
    let latest_complete = |key| coverage.scans(key).iter().find(|scan| scan.is_complete);
    let lost = find_skipped_message(log, messages, coverage).or_else(|| {
        unpolled.iter().find_map(|unpolled| {
            let read = latest_complete(unpolled.message.key).filter(is_final)?;
            Some(final_read_violation(log, unpolled, read))
        })
    });
    if let Some(mut lost) = lost {
        lost.notes.push(format!("in total, the history has {total} that no consumer polled"));
        return Ok(Some(*lost));
    }
    for UnpolledMessage { send, message, .. } in &unpolled {
        let is_later = |read: &&ScanFromLogStart<'_>| read.assign.start_ns > send.end_ns;
        let (read, advice) =
            if let Some(read) = coverage.scans(message.key).first().filter(is_final) {
                (read, "keep polling until a poll returns no messages")
            } else if let Some(read) = latest_complete(message.key).filter(is_later) {
                (read, "read from the beginning again after the last send")
            } else {
                continue;
            };
        return Err(format!(
            "the history has {total} that no consumer polled, and the consumer that started from \
             the beginning on line {} did not reach message {} in {}; to distinguish lost \
             messages from delayed ones, {advice}",
            read.assign.invoke_line_number(),
            log.display_message(*message),
            log.display_key(message.key)
        ));
    }
    Ok(None)
}

fn final_read_violation(
    log: &ParsedLog<'_>,
    UnpolledMessage { send, message, offset }: &UnpolledMessage<'_>,
    ScanFromLogStart { assign, last_poll, .. }: &ScanFromLogStart<'_>,
) -> Box<InvariantViolation> {
    let (value, key) = (log.display_message(*message), log.display_key(message.key));
    let offset = offset.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
    let operations = [send.index, assign.index, last_poll.index];
    build_violation(
        log.history,
        "lost a message",
        &operations,
        format!("{value} is missing"),
        |phrases| {
            format!(
                "{} sent message {value} to {key}{offset}, but the message is missing: after the last \
             send, {} polled from the beginning until a poll returned nothing, and never received \
             it",
                phrases.format_process(send.index),
                phrases.format_process(assign.index)
            )
        },
    )
}

/// Finds the first unpolled message that lies between two polled messages of the same key.
fn find_skipped_message(
    log: &ParsedLog<'_>,
    messages: &LogMessageIndex<'_>,
    coverage: &PollCoverage<'_>,
) -> Option<Box<InvariantViolation>> {
    let unknown_polls = IndeterminatePollIntervals::new(coverage);
    let mut previous: Option<MessageAtOffset> = None;
    for slot in messages.in_order() {
        let (Some(polled_ns), key) = (slot.polled_ns, slot.message.key) else { continue };
        let Some(earlier) = previous.replace(slot).filter(|it| it.message.key == key) else {
            continue;
        };
        let (before, after) = (earlier.offset, slot.offset);
        let is_lost = |it: &MessageAtOffset| {
            let sent_ns = messages.earliest_send_ns(it.message);
            it.last_polled_ns.is_none() && !unknown_polls.has_poll_during(key, sent_ns, polled_ns)
        };
        let between = (before + 1 < after).then(|| messages.in_range(key, before + 1..after));
        let Some(lost) = between.and_then(|mut slots| slots.find(is_lost)) else { continue };
        let poll_of = |slot: MessageAtOffset| {
            let mut polls = log.operations().filter(|parsed| parsed.op.is_ok());
            Some(polls.find(|parsed| parsed.polled_records().any(|id| id == slot.id))?.op.index)
        };
        let operations: Vec<usize> =
            [earlier, slot].into_iter().filter_map(poll_of).chain([lost.source]).collect();
        let offset = lost.offset;
        let label = "never polled".to_owned();
        return Some(build_violation(
            log.history,
            "lost a message",
            &operations,
            label,
            |phrases| {
                format!(
                    "{} sent message {} to {} at offset {offset}, but no consumer received it, \
                 although offsets {before} and {after} were both polled",
                    phrases.format_process(lost.source),
                    log.display_message(lost.message),
                    log.display_key(key)
                )
            },
        ));
    }
    None
}

/// The time intervals of the polls whose result is unknown, grouped by key.
///
/// The (start, end) pairs are sorted by start, and each end is raised to the maximum of the ends
/// before it. A binary search can then test for an overlap.
struct IndeterminatePollIntervals(FxHashMap<Option<PartitionId>, Vec<(i64, i64)>>);

impl IndeterminatePollIntervals {
    fn new(coverage: &PollCoverage<'_>) -> IndeterminatePollIntervals {
        let mut by_key = coverage.unknown_polls.clone();
        for polls in by_key.values_mut() {
            polls.sort_unstable();
            for index in 1..polls.len() {
                polls[index].1 = polls[index].1.max(polls[index - 1].1);
            }
        }
        IndeterminatePollIntervals(by_key)
    }

    /// Returns whether a poll that may have read `key` overlaps the interval from `from_ns` to
    /// `to_ns`.
    fn has_poll_during(&self, key: PartitionId, from_ns: i64, to_ns: i64) -> bool {
        [Some(key), None].iter().filter_map(|key| self.0.get(key)).any(|polls| {
            let begun = polls.partition_point(|(invoked_ns, _)| *invoked_ns <= to_ns);
            begun > 0 && polls[begun - 1].1 >= from_ns
        })
    }
}
