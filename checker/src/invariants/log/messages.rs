//! Maps offsets to messages, using all acknowledged sends and successful polls, and checks that
//! they agree.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use rustc_hash::FxHashMap;

use super::operations::{LogMessage, LogMicroOp, ParsedLog, PartitionId};
use super::{LogCheckResult, build_violation};
use crate::invariants::object::TimedOperation;

/// The sends, offsets and polls recorded for one message.
pub(super) struct LogMessageInfo<'a> {
    /// The operation that sent the message. If there are several, this is the earliest one that did
    /// not fail, or the first one if all failed.
    pub(super) sender: TimedOperation<'a>,
    /// Number of sends of the message that did not fail.
    pub(super) n_sends: usize,
    /// Number of offsets at which the message appears.
    n_copies: usize,
    /// The first offset at which the message was seen.
    first_offset: u64,
    /// Whether any poll returned the message, even an aborted one.
    pub(super) is_polled: bool,
}

/// The message at one offset of a key.
pub(super) struct MessageAtOffset {
    pub(super) message: LogMessage,
    /// Index of the first operation that saw the message at this offset.
    pub(super) source: usize,
    /// Completion time of the earliest successful poll of this offset.
    pub(super) polled_ns: Option<i64>,
    /// Whether any poll returned the message at this offset, even an aborted one.
    pub(super) is_polled: bool,
}

/// All messages of a log, indexed by message and by offset.
pub(super) struct LogMessageIndex<'a> {
    /// The sends and polls of each message. Every message in `by_offset` has an entry.
    pub(super) by_message: FxHashMap<LogMessage, LogMessageInfo<'a>>,
    pub(super) by_offset: BTreeMap<(PartitionId, u64), MessageAtOffset>,
}

impl<'a> LogMessageIndex<'a> {
    /// Indexes the messages of all sends and polls.
    ///
    /// # Errors
    /// Returns a violation if a polled message was never sent, or operations disagree about an
    /// offset.
    pub(super) fn build(log: &ParsedLog<'a>) -> LogCheckResult<LogMessageIndex<'a>> {
        let mut messages =
            LogMessageIndex { by_message: FxHashMap::default(), by_offset: BTreeMap::new() };
        for parsed in &log.operations {
            let acknowledged = parsed.acknowledged_sends().map(|(message, _)| message);
            // Some files record the value only in the completion.
            let only_acknowledged = acknowledged.filter(|message| !parsed.sends.contains(message));
            for message in parsed.sends.iter().copied().chain(only_acknowledged) {
                messages.record_send(parsed.op, message);
            }
        }
        for parsed in log.operations.iter().filter(|parsed| parsed.op.is_ok()) {
            for micro_op in &parsed.micro_ops {
                match micro_op {
                    LogMicroOp::Send(message, Some(offset)) => {
                        messages.record_offset(log, &parsed.op, *message, *offset)?;
                    }
                    LogMicroOp::Poll(Some(records)) => {
                        for &(message, offset) in records {
                            messages.record_poll(log, &parsed.op, message, offset)?;
                        }
                    }
                    LogMicroOp::Send(_, None) | LogMicroOp::Poll(None) => {}
                }
            }
        }
        for (message, offset) in log.operations.iter().flat_map(|parsed| parsed.polled_messages()) {
            if let Some(info) = messages.by_message.get_mut(&message) {
                info.is_polled = true;
            }
            if let Some(slot) = messages.by_offset.get_mut(&(message.key, offset)) {
                slot.is_polled |= slot.message == message;
            }
        }
        Ok(messages)
    }

    /// Returns the messages of `key` within a range of offsets.
    pub(super) fn in_range(
        &self,
        key: PartitionId,
        offsets: Range<u64>,
    ) -> impl Iterator<Item = (u64, &MessageAtOffset)> {
        let slots = self.by_offset.range((key, offsets.start)..(key, offsets.end));
        slots.map(|((_, offset), slot)| (*offset, slot))
    }

    /// Returns the earliest time at which this message can have entered the log.
    pub(super) fn earliest_send_ns(&self, entry: &MessageAtOffset) -> i64 {
        self.by_message[&entry.message].sender.start_ns
    }

    fn record_send(&mut self, sender: TimedOperation<'a>, message: LogMessage) {
        let new =
            LogMessageInfo { sender, n_sends: 0, n_copies: 0, first_offset: 0, is_polled: false };
        let info = self.by_message.entry(message).or_insert(new);
        if !sender.is_failed() {
            if info.n_sends == 0 || sender.start_ns < info.sender.start_ns {
                info.sender = sender;
            }
            info.n_sends += 1;
        }
    }

    fn record_poll(
        &mut self,
        log: &ParsedLog<'_>,
        poll: &TimedOperation<'_>,
        message: LogMessage,
        offset: u64,
    ) -> LogCheckResult<()> {
        let info = self.by_message.get(&message);
        if info.is_none_or(|info| info.n_sends == 0) {
            let why = if info.is_some() {
                "although the send of that message had failed (G1a)"
            } else {
                "but no producer sent that message"
            };
            let sender = info.map(|info| info.sender.index);
            let operations: Vec<usize> = sender.into_iter().chain([poll.index]).collect();
            let summary = "delivered a message that was never sent successfully";
            return Err(build_violation(
                log.history,
                summary,
                &operations,
                "never sent".into(),
                |phrases| {
                    let (value, key) = (log.display_message(message), log.display_key(message.key));
                    format!(
                        "{} polled message {value} from {key}, {why}",
                        phrases.format_process(poll.index)
                    )
                },
            ));
        }
        self.record_offset(log, poll, message, offset)?;
        if let Some(slot) = self.by_offset.get_mut(&(message.key, offset)) {
            slot.polled_ns = Some(slot.polled_ns.unwrap_or(i64::MAX).min(poll.end_ns));
        }
        Ok(())
    }

    fn record_offset(
        &mut self,
        log: &ParsedLog<'_>,
        op: &TimedOperation<'_>,
        message: LogMessage,
        offset: u64,
    ) -> LogCheckResult<()> {
        let (key, value) = (|| log.display_key(message.key), || log.display_message(message));
        match self.by_offset.entry((message.key, offset)) {
            Entry::Occupied(slot) if slot.get().message == message => return Ok(()),
            Entry::Occupied(slot) => {
                let (other, source) = (log.display_message(slot.get().message), slot.get().source);
                let (summary, label) = (
                    "has two different messages at the same offset",
                    format!("offset holds {other}"),
                );
                return Err(build_violation(
                    log.history,
                    summary,
                    &[source, op.index],
                    label,
                    |phrases| {
                        format!(
                            "{} and {} saw different messages at offset {offset} of {}: {other} and {}",
                            phrases.format_process(source),
                            phrases.format_process(op.index),
                            key(),
                            value()
                        )
                    },
                ));
            }
            Entry::Vacant(slot) => {
                slot.insert(MessageAtOffset {
                    message,
                    source: op.index,
                    polled_ns: None,
                    is_polled: false,
                });
            }
        }
        let Some(info) = self.by_message.get_mut(&message) else { return Ok(()) };
        info.n_copies += 1;
        if info.n_copies == 1 {
            info.first_offset = offset;
        }
        if info.n_copies <= info.n_sends {
            return Ok(());
        }
        let other = info.first_offset;
        let copies = self.by_offset.values().filter(|slot| slot.message == message);
        let operations: Vec<usize> = copies.map(|slot| slot.source).chain([op.index]).collect();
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

/// Checks that each producer's offsets increase per key.
///
/// # Errors
/// Returns a violation if an acknowledged send has a lower offset than the producer's previous one.
pub(super) fn check_producers(log: &ParsedLog<'_>) -> LogCheckResult<()> {
    let mut latest: FxHashMap<(u64, PartitionId), (u64, LogMessage, usize)> = FxHashMap::default();
    for parsed in &log.operations {
        for (message, offset) in parsed.acknowledged_sends() {
            let Some(offset) = offset else { continue };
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
