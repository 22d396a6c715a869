//! Checks that no consumer moves backwards or skips a message from one poll to the next.
//!
//! A consumer that subscribes gets its keys from the store, which may rebalance them at any time.
//! So only a consumer that assigns its own keys has a known position between polls. An `assign` may
//! start at any offset, or starts at the first message if it has `seek-to-beginning?`.
//!
//! A poll in an aborted transaction may or may not have advanced the consumer, so the next poll may
//! repeat its messages or continue after them. If its result was not recorded, it may have consumed
//! any message whose send had been invoked.

use rustc_hash::{FxHashMap, FxHashSet};

use super::messages::{LogMessageIndex, OffsetEntry};
use super::operations::{LogMessage, LogMicroOp, LogOperation, ParsedLog, PartitionId};
use super::{LogCheckResult, SEEK_TO_BEGINNING, build_violation};
use crate::invariants::object::TimedOperation;

/// Which parts of the log consumers may have read, beyond the messages that they reported.
#[derive(Default)]
pub(super) struct ConsumerCoverage<'a> {
    /// Invocation and completion times of the polls with unknown results, by the key that they may
    /// have read. `None` stands for any key.
    pub(super) unknown_polls: FxHashMap<Option<PartitionId>, Vec<(i64, i64)>>,
    /// For each key, the last read from the beginning.
    pub(super) started: FxHashMap<PartitionId, ReadFromBeginning<'a>>,
    /// For each key, the last read from the beginning that ended with an empty poll.
    pub(super) finished: FxHashMap<PartitionId, ReadFromBeginning<'a>>,
}

/// A series of polls that started at the beginning of the log.
#[derive(Clone, Copy)]
pub(super) struct ReadFromBeginning<'a> {
    pub(super) assign: TimedOperation<'a>,
    pub(super) last_poll: TimedOperation<'a>,
}

/// The state of a consumer since its last `assign`.
struct ConsumerState<'a> {
    assign: TimedOperation<'a>,
    keys: FxHashSet<PartitionId>,
    is_from_beginning: bool,
    positions: FxHashMap<PartitionId, ConsumerPosition>,
    /// The last poll with an unknown result.
    unknown_poll: Option<TimedOperation<'a>>,
    /// The last successful poll, and whether it shows that the consumer reached the end of the log.
    last_poll: Option<(TimedOperation<'a>, bool)>,
}

#[derive(Default)]
struct ConsumerPosition {
    /// The last successfully polled offset, and the index of that poll.
    last: Option<(u64, usize)>,
    /// The offsets that aborted polls have returned since `last`.
    aborted: FxHashSet<u64>,
}

/// Replays every consumer's polls and returns which parts of the log they covered.
///
/// # Errors
/// Returns a violation if a consumer moves backwards or skips a message.
pub(super) fn check_consumers<'a>(
    log: &ParsedLog<'a>,
    messages: &LogMessageIndex<'_>,
) -> LogCheckResult<ConsumerCoverage<'a>> {
    // If clients use transactions, a standalone poll may be a transaction too.
    let has_transactions = log.operations.iter().any(|parsed| parsed.op.f == "txn");
    let mut consumers: FxHashMap<u64, ConsumerState<'a>> = FxHashMap::default();
    let mut coverage = ConsumerCoverage::default();
    for parsed in &log.operations {
        let op = parsed.op;
        if matches!(op.f, "assign" | "subscribe" | "crash") && !op.is_failed() {
            if let Some(consumer) = consumers.remove(&op.process()) {
                coverage.record_read_from_beginning(&consumer);
            }
            if op.f == "assign" && op.is_ok() {
                consumers.insert(op.process(), ConsumerState::from_assign(parsed));
            }
        }
        for micro_op in &parsed.micro_ops {
            let LogMicroOp::Poll(records) = micro_op else { continue };
            let consumer = consumers.get_mut(&op.process());
            match (records, consumer) {
                (None, _) if op.is_failed() && !has_transactions => {}
                (None, consumer) if !op.is_ok() => coverage.record_unknown_poll(op, consumer),
                (None, _) => {}
                (Some(records), Some(consumer)) if !op.is_ok() => {
                    consumer.record_aborted_poll(records)
                }
                (Some(_), None) if !op.is_ok() => {}
                (Some(records), Some(consumer)) => {
                    consumer.check_poll(log, messages, op, records)?
                }
                (Some(records), None) => {
                    ConsumerState::unassigned(op).check_poll(log, messages, op, records)?;
                }
            }
        }
    }
    consumers.values().for_each(|consumer| coverage.record_read_from_beginning(consumer));
    Ok(coverage)
}

impl<'a> ConsumerCoverage<'a> {
    fn record_unknown_poll(
        &mut self,
        poll: TimedOperation<'a>,
        consumer: Option<&mut ConsumerState<'a>>,
    ) {
        let mut keys = vec![None];
        if let Some(consumer) = consumer {
            consumer.unknown_poll = Some(poll);
            if !consumer.keys.is_empty() {
                keys = consumer.keys.iter().copied().map(Some).collect();
            }
        }
        for key in keys {
            self.unknown_polls.entry(key).or_default().push((poll.start_ns, poll.end_ns));
        }
    }

    fn record_read_from_beginning(&mut self, consumer: &ConsumerState<'a>) {
        let last = consumer.last_poll.or(consumer.unknown_poll.map(|poll| (poll, false)));
        let Some((last_poll, is_finished)) = last.filter(|_| consumer.is_from_beginning) else {
            return;
        };
        let read = ReadFromBeginning { assign: consumer.assign, last_poll };
        let order = |read: &ReadFromBeginning<'_>| (read.assign.start_ns, read.assign.index);
        let finished = is_finished.then_some(&mut self.finished);
        for reads in [&mut self.started].into_iter().chain(finished) {
            for &key in &consumer.keys {
                let latest = reads.entry(key).or_insert(read);
                if order(latest) < order(&read) {
                    *latest = read;
                }
            }
        }
    }
}

impl<'a> ConsumerState<'a> {
    fn from_assign(assign: &LogOperation<'a>) -> ConsumerState<'a> {
        ConsumerState {
            keys: assign.keys.iter().copied().collect(),
            is_from_beginning: assign.op.has_flag(SEEK_TO_BEGINNING),
            ..ConsumerState::unassigned(assign.op)
        }
    }

    /// Creates a consumer whose position before the operation `first` is unknown.
    fn unassigned(first: TimedOperation<'a>) -> ConsumerState<'a> {
        ConsumerState {
            assign: first,
            keys: FxHashSet::default(),
            is_from_beginning: false,
            positions: FxHashMap::default(),
            unknown_poll: None,
            last_poll: None,
        }
    }

    fn record_aborted_poll(&mut self, records: &[(LogMessage, u64)]) {
        for (message, offset) in records {
            self.positions.entry(message.key).or_default().aborted.insert(*offset);
        }
        if let Some((_, is_finished)) = &mut self.last_poll {
            *is_finished &= records.is_empty();
        }
    }

    fn check_poll(
        &mut self,
        log: &ParsedLog<'_>,
        messages: &LogMessageIndex<'_>,
        poll: TimedOperation<'a>,
        records: &[(LogMessage, u64)],
    ) -> LogCheckResult<()> {
        for &(LogMessage { key, .. }, offset) in records {
            let next = ConsumerPosition {
                last: Some((offset, poll.index)),
                ..ConsumerPosition::default()
            };
            let position = self.positions.insert(key, next).unwrap_or_default();
            self.check_next_offset(log, messages, &position, (key, offset), poll.index)?;
        }
        self.last_poll = Some((poll, records.is_empty() && self.unknown_poll.is_none()));
        Ok(())
    }

    fn check_next_offset(
        &self,
        log: &ParsedLog<'_>,
        messages: &LogMessageIndex<'_>,
        position: &ConsumerPosition,
        (key, offset): (PartitionId, u64),
        poll: usize,
    ) -> LogCheckResult<()> {
        let (expected, previous_poll) = match position.last {
            Some((last, previous_poll)) if offset <= last => {
                let operations = self.witness_indices(None, previous_poll, poll);
                let label = format!("after offset {last}");
                return Err(build_violation(
                    log.history,
                    "moved a consumer back to an earlier offset",
                    &operations,
                    label,
                    |phrases| {
                        let (consumer, key) = (phrases.process(poll), log.display_key(key));
                        format!(
                            "{consumer} polled offset {offset} of {key} after it had already polled \
                         offset {last}"
                        )
                    },
                ));
            }
            Some((last, previous_poll)) => (last + 1, previous_poll),
            None if self.is_from_beginning && self.keys.contains(&key) => (0, self.assign.index),
            None => return Ok(()),
        };
        if expected == offset {
            return Ok(());
        }
        let unknown_poll = self.unknown_poll.filter(|unknown| unknown.index > previous_poll);
        let is_skipped = |(offset, slot): &(u64, &OffsetEntry)| {
            !position.aborted.contains(offset)
                && unknown_poll
                    .is_none_or(|unknown| unknown.end_ns < messages.earliest_send_ns(slot))
        };
        let Some((skipped, slot)) = messages.in_range(key, expected..offset).find(is_skipped)
        else {
            return Ok(());
        };
        let (summary, from) = match position.last {
            Some((last, _)) => ("skipped a message", format!("directly after offset {last}")),
            None => {
                ("lost a message", "as the first message after seeking to the beginning".to_owned())
            }
        };
        let operations = self.witness_indices(Some(slot.source), previous_poll, poll);
        Err(build_violation(
            log.history,
            summary,
            &operations,
            format!("skips offset {skipped}"),
            |phrases| {
                format!(
                    "{} polled offset {offset} of {} {from}, skipping message {} at offset {skipped}",
                    phrases.process(poll),
                    log.display_key(key),
                    log.display_message(slot.message)
                )
            },
        ))
    }

    /// Returns the operations that prove a skip or rewind. The `assign` is omitted if both offsets
    /// come from the same poll.
    fn witness_indices(
        &self,
        source: Option<usize>,
        previous_poll: usize,
        poll: usize,
    ) -> Vec<usize> {
        let assign = (previous_poll != poll).then_some(self.assign.index);
        source.into_iter().chain(assign).chain([previous_poll, poll]).collect()
    }
}
