//! Maps offsets to messages, using all acknowledged sends and successful polls, and checks that
//! they agree.

use std::ops::Range;

use rustc_hash::FxHashMap;

use super::operations::{LogMessage, LogRecord, LogStep, ParsedLog, PartitionId, RecordId};
use super::{LogCheckResult, build_violation};
use crate::invariants::object::TimedOperation;

/// The sends, offsets and polls recorded for one message.
#[derive(Clone, Copy, Default)]
pub(super) struct LogMessageInfo {
    /// The operation that sent the message. If there are several, this is the earliest one that did
    /// not fail, or the first one if all failed.
    sender: Option<u32>,
    /// Number of sends of the message that did not fail.
    pub(super) n_sends: u32,
    /// Number of offsets at which the message appears.
    n_copies: u32,
    /// Whether any poll returned the message, even an aborted one.
    pub(super) is_polled: bool,
}

impl LogMessageInfo {
    pub(super) fn sender(self) -> Option<usize> {
        self.sender.map(|index| index as usize)
    }
}

/// The operations that saw a record. Times are those of completions.
#[derive(Clone, Copy)]
struct RecordSightings {
    source: Option<u32>,
    first_polled_ns: i64,
    last_polled_ns: i64,
}

/// A record that a successful operation saw.
#[derive(Clone, Copy)]
pub(super) struct MessageAtOffset {
    pub(super) id: RecordId,
    pub(super) message: LogMessage,
    pub(super) offset: u64,
    /// Index of the first successful operation that saw the message at this offset.
    pub(super) source: usize,
    /// Completion time of the earliest successful poll of this offset.
    pub(super) polled_ns: Option<i64>,
    /// Completion time of the latest poll of the message at this offset, even an aborted one.
    pub(super) last_polled_ns: Option<i64>,
}

/// All messages of a log, indexed by message and by offset.
pub(super) struct LogMessageIndex<'a> {
    log: &'a ParsedLog<'a>,
    by_message: Vec<LogMessageInfo>,
    by_record: Vec<RecordSightings>,
    /// All records, sorted by key and offset.
    by_offset: Vec<RecordId>,
}

impl<'a> LogMessageIndex<'a> {
    /// Indexes the messages of all sends and polls.
    ///
    /// # Errors
    /// Returns a violation if a polled message was never sent, or operations disagree about an
    /// offset.
    pub(super) fn build(log: &'a ParsedLog<'a>) -> LogCheckResult<LogMessageIndex<'a>> {
        let n_records = log.tables.records.len();
        let unseen =
            RecordSightings { source: None, first_polled_ns: i64::MAX, last_polled_ns: i64::MIN };
        let mut index = LogMessageIndex {
            log,
            by_message: vec![LogMessageInfo::default(); log.tables.values.len()],
            by_record: vec![unseen; n_records],
            by_offset: (0..n_records as RecordId).collect(),
        };
        index.by_offset.sort_by_key(|id| position(log.record(*id)));
        for parsed in log.operations() {
            let requests = parsed.steps.iter().filter_map(|step| match step {
                LogStep::Request(message) => Some(*message),
                _ => None,
            });
            let acknowledged = parsed.acknowledged_sends().map(|(message, _)| message);
            // Some files record the value only in the completion.
            let only_acknowledged = acknowledged.filter(|it| requests.clone().all(|m| m != *it));
            for message in requests.clone().chain(only_acknowledged) {
                index.record_send(&parsed.op, message);
            }
        }
        for parsed in log.operations() {
            for &step in parsed.steps {
                if let (LogStep::SendAt(id), true) = (step, parsed.op.is_ok()) {
                    index.record_offset(&parsed.op, id)?;
                }
                for id in log.tables.poll_result(step).unwrap_or_default().iter() {
                    index.record_poll(&parsed.op, id)?;
                }
            }
        }
        Ok(index)
    }

    pub(super) fn message(&self, message: LogMessage) -> LogMessageInfo {
        self.by_message[message.number as usize]
    }

    /// Returns whether any poll returned the record, even an aborted one.
    pub(super) fn is_polled(&self, id: RecordId) -> bool {
        self.by_record[id as usize].last_polled_ns != i64::MIN
    }

    fn seen_record(&self, id: RecordId) -> Option<MessageAtOffset> {
        let (LogRecord { message, offset }, seen) =
            (self.log.record(id), self.by_record[id as usize]);
        Some(MessageAtOffset {
            id,
            message,
            offset,
            source: seen.source? as usize,
            polled_ns: Some(seen.first_polled_ns).filter(|it| *it != i64::MAX),
            last_polled_ns: Some(seen.last_polled_ns).filter(|it| *it != i64::MIN),
        })
    }

    /// Returns all messages in the order of their keys and offsets.
    pub(super) fn in_order(&self) -> impl Iterator<Item = MessageAtOffset> {
        self.by_offset.iter().filter_map(|id| self.seen_record(*id))
    }

    /// Returns the messages of `key` within a range of offsets.
    pub(super) fn in_range(
        &self,
        key: PartitionId,
        offsets: Range<u64>,
    ) -> impl Iterator<Item = MessageAtOffset> {
        let at = |id: &RecordId| position(self.log.record(*id));
        let first = self.by_offset.partition_point(|id| at(id) < (key, offsets.start));
        let ids = self.by_offset[first..].iter().take_while(move |id| at(id) < (key, offsets.end));
        ids.filter_map(|id| self.seen_record(*id))
    }

    /// Returns the earliest time at which this message can have entered the log.
    pub(super) fn earliest_send_ns(&self, message: LogMessage) -> i64 {
        let start_ns = |index| TimedOperation::new(self.log.history, index).start_ns;
        self.message(message).sender().map_or(i64::MIN, start_ns)
    }

    fn record_send(&mut self, sender: &TimedOperation<'_>, message: LogMessage) {
        let is_first = self.message(message).n_sends == 0;
        let is_earliest = is_first || sender.start_ns < self.earliest_send_ns(message);
        let info = &mut self.by_message[message.number as usize];
        if info.sender.is_none() || is_earliest && !sender.is_failed() {
            info.sender = Some(sender.index as u32);
        }
        info.n_sends += u32::from(!sender.is_failed());
    }

    fn record_poll(&mut self, poll: &TimedOperation<'_>, id: RecordId) -> LogCheckResult<()> {
        let seen = &mut self.by_record[id as usize];
        let is_new = seen.first_polled_ns == i64::MAX;
        seen.last_polled_ns = seen.last_polled_ns.max(poll.end_ns).max(i64::MIN + 1);
        if poll.is_ok() {
            seen.first_polled_ns = seen.first_polled_ns.min(poll.end_ns.min(i64::MAX - 1));
        }
        if !is_new {
            return Ok(());
        }
        let (log, message) = (self.log, self.log.record(id).message);
        let info = &mut self.by_message[message.number as usize];
        info.is_polled = true;
        if !poll.is_ok() {
            return Ok(());
        }
        if info.n_sends > 0 {
            return self.record_offset(poll, id);
        }
        let why = match info.sender {
            Some(_) => "although the send of that message had failed (G1a)",
            None => "but no producer sent that message",
        };
        let operations: Vec<usize> = info.sender().into_iter().chain([poll.index]).collect();
        let summary = "delivered a message that was never sent successfully";
        Err(build_violation(log.history, summary, &operations, "never sent".into(), |phrases| {
            let (value, key) = (log.display_message(message), log.display_key(message.key));
            format!(
                "{} polled message {value} from {key}, {why}",
                phrases.format_process(poll.index)
            )
        }))
    }

    fn record_offset(&mut self, op: &TimedOperation<'_>, id: RecordId) -> LogCheckResult<()> {
        if self.by_record[id as usize].source.is_some() {
            return Ok(());
        }
        let (log, LogRecord { message, offset }) = (self.log, self.log.record(id));
        let (key, value) = (|| log.display_key(message.key), || log.display_message(message));
        if let Some(slot) = self.in_range(message.key, offset..offset.saturating_add(1)).next() {
            let other = log.display_message(slot.message);
            let summary = "has two different messages at the same offset";
            let (operations, label) = ([slot.source, op.index], format!("offset holds {other}"));
            return Err(build_violation(log.history, summary, &operations, label, |phrases| {
                format!(
                    "{} and {} saw different messages at offset {offset} of {}: {other} and {}",
                    phrases.format_process(slot.source),
                    phrases.format_process(op.index),
                    key(),
                    value()
                )
            }));
        }
        let info = &mut self.by_message[message.number as usize];
        info.n_copies += 1;
        if info.n_copies <= info.n_sends {
            self.by_record[id as usize].source = Some(op.index as u32);
            return Ok(());
        }
        let copies: Vec<_> = self.in_order().filter(|slot| slot.message == message).collect();
        let other = copies.iter().min_by_key(|slot| slot.source).map_or(0, |slot| slot.offset);
        let operations: Vec<usize> = copies.iter().map(|it| it.source).chain([op.index]).collect();
        let label = format!("{} also at offset {other}", value());
        Err(build_violation(
            log.history,
            "has a duplicate message",
            &operations,
            label,
            |phrases| {
                format!(
                    "{} saw message {} at offset {offset} of {}, but the same message is also at \
                 offset {other}",
                    phrases.format_process(op.index),
                    value(),
                    key()
                )
            },
        ))
    }
}

fn position(record: LogRecord) -> (PartitionId, u64) {
    (record.message.key, record.offset)
}

/// Checks that each producer's offsets increase per key.
///
/// # Errors
/// Returns a violation if an acknowledged send has a lower offset than the producer's previous one.
pub(super) fn check_producers(log: &ParsedLog<'_>) -> LogCheckResult<()> {
    let mut latest: FxHashMap<(u64, PartitionId), (u64, LogMessage, usize)> = FxHashMap::default();
    for parsed in log.operations() {
        for (message, record) in parsed.acknowledged_sends() {
            let Some(offset) = record.map(|id| log.record(id).offset) else { continue };
            let (producer, send) = ((parsed.op.process(), message.key), parsed.op.index);
            let previous = latest.insert(producer, (offset, message, send));
            if let Some((higher, earlier, first)) = previous.filter(|it| it.0 > offset) {
                let (summary, label) =
                    ("reordered a producer's messages", format!("after offset {higher}"));
                return Err(build_violation(
                    log.history,
                    summary,
                    &[first, send],
                    label,
                    |phrases| {
                        format!(
                            "{} sent message {} to {} and got offset {higher}, then sent message {} \
                         and got the lower offset {offset}",
                            phrases.format_process(send),
                            log.display_message(earlier),
                            log.display_key(message.key),
                            log.display_message(message)
                        )
                    },
                ));
            }
        }
    }
    Ok(())
}
