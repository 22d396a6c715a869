//! Decides whether acknowledged messages that were never polled are lost or only delayed.
//!
//! | the message is | verdict |
//! |---|---|
//! | between two polled ones, and no poll with an unknown result can have consumed it | invalid |
//! | missing from a final read from the beginning, which ended with an empty poll | invalid |
//! | missing from a read from the beginning that was cut short, or was not final | unknown |
//! | anything else | counted |
//!
//! A read is final if it began after the last acknowledgement of a send.

use rustc_hash::FxHashMap;

use super::build_violation;
use super::consumers::{PollCoverage, ScanFromLogStart};
use super::messages::LogMessageIndex;
use super::operations::{LogMessage, ParsedLog, PartitionId};
use crate::invariants::object::TimedOperation;
use crate::invariants::violation::pluralise;
use crate::invariants::{InvariantResult, InvariantViolation};

/// An acknowledged message that no poll returned.
pub(super) struct UnpolledMessage<'a> {
    send: TimedOperation<'a>,
    message: LogMessage,
    offset: Option<u64>,
}

/// Returns the acknowledged messages that no poll returned, in send order.
pub(super) fn unpolled_messages<'a>(
    log: &ParsedLog<'a>,
    messages: &LogMessageIndex<'_>,
) -> Vec<UnpolledMessage<'a>> {
    let mut unpolled = Vec::new();
    for parsed in &log.operations {
        for (message, offset) in parsed.acknowledged_sends() {
            let is_polled = match offset {
                Some(offset) => messages.by_offset[&(message.key, offset)].is_polled,
                None => messages.by_message[&message].is_polled,
            };
            if !is_polled {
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
    let unpolled = unpolled_messages(log, messages);
    if unpolled.is_empty() {
        return Ok(None);
    }
    let total = pluralise(unpolled.len(), "acknowledged message");
    let sends = log.operations.iter().filter(|parsed| parsed.acknowledged_sends().next().is_some());
    let last_ack_ns = sends.map(|parsed| parsed.op.end_ns).max().unwrap_or(i64::MIN);
    let is_final = |read: &&ScanFromLogStart<'_>| read.assign.start_ns > last_ack_ns;
    let lost = find_skipped_message(log, messages, coverage).or_else(|| {
        unpolled.iter().find_map(|unpolled| {
            let read =
                coverage.latest_complete_scans.get(&unpolled.message.key).filter(is_final)?;
            Some(final_read_violation(log, unpolled, read))
        })
    });
    if let Some(mut lost) = lost {
        lost.notes.push(format!("in total, the history has {total} that no consumer polled"));
        return Ok(Some(*lost));
    }
    for UnpolledMessage { send, message, .. } in &unpolled {
        let is_later = |read: &&ScanFromLogStart<'_>| read.assign.start_ns > send.end_ns;
        let (read, advice) = if let Some(read) =
            coverage.latest_scans.get(&message.key).filter(is_final)
        {
            (read, "keep polling until a poll returns no messages")
        } else if let Some(read) = coverage.latest_complete_scans.get(&message.key).filter(is_later)
        {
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
    ScanFromLogStart { assign, last_poll }: &ScanFromLogStart<'_>,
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
    let mut previous: Option<(PartitionId, u64)> = None;
    for (&(key, after), slot) in &messages.by_offset {
        let Some(polled_ns) = slot.polled_ns else { continue };
        let Some((_, before)) = previous.replace((key, after)).filter(|it| it.0 == key) else {
            continue;
        };
        let lost = messages.in_range(key, before + 1..after).find(|(_, slot)| {
            !slot.is_polled
                && !unknown_polls.has_poll_during(key, messages.earliest_send_ns(slot), polled_ns)
        });
        let Some((offset, lost)) = lost else { continue };
        let poll_of = |offset: u64| {
            let polls = log.operations.iter().filter(|parsed| parsed.op.is_ok());
            let mut polls = polls.filter(|parsed| {
                parsed.polled_messages().any(|(message, at)| (message.key, at) == (key, offset))
            });
            polls.next().map(|parsed| parsed.op.index)
        };
        let operations: Vec<usize> =
            [before, after].into_iter().filter_map(poll_of).chain([lost.source]).collect();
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
