//! Checks that no consumer moves backwards or skips a message from one poll to the next.
//!
//! A consumer that subscribes gets its keys from the store, which may rebalance them at any time.
//! So only a consumer that assigns its own keys has a known position between polls. An `assign` may
//! start at any offset, or starts at the first message if it has `seek-to-beginning?`.
//!
//! A poll in an aborted transaction may or may not have advanced the consumer, so the next poll may
//! repeat its messages or continue after them. If its result was not recorded, it may have consumed
//! any message whose send had been invoked.

use std::cmp::Reverse;

use rustc_hash::{FxHashMap, FxHashSet};

use super::messages::{LogMessageIndex, MessageAtOffset};
use super::operations::{LogOperation, LogRecord, LogStep, ParsedLog, PartitionId, PolledRecords};
use super::{LogCheckResult, SEEK_TO_BEGINNING, build_violation};
use crate::invariants::object::TimedOperation;

/// Records how much of the log the consumers read, or may have read. This decides whether a message
/// that no poll returned is lost, or was just never reached.
#[derive(Default)]
pub(super) struct PollCoverage<'a> {
    /// The (invocation, completion) times of the polls whose result is unknown, grouped by the key
    /// that they may have read. Polls that may have read any key are under `None`.
    pub(super) unknown_polls: FxHashMap<Option<PartitionId>, Vec<(i64, i64)>>,
    /// For each key, the attempts of consumers to read it from the beginning.
    scans: FxHashMap<PartitionId, Vec<ScanFromLogStart<'a>>>,
}

/// One consumer's pass over a key from its beginning: an `assign` and the polls after it.
#[derive(Clone, Copy)]
pub(super) struct ScanFromLogStart<'a> {
    pub(super) assign: TimedOperation<'a>,
    pub(super) last_poll: TimedOperation<'a>,
    /// Whether the scan reached the end of the log, as shown by an empty poll.
    pub(super) is_complete: bool,
    /// The first offset after all that the scan returned, even in aborted polls.
    pub(super) next_offset: u64,
}

/// The state of a consumer since its last `assign`.
struct ConsumerState<'a> {
    assign: TimedOperation<'a>,
    keys: FxHashSet<PartitionId>,
    is_from_beginning: bool,
    positions: FxHashMap<PartitionId, ConsumerPosition>,
    /// The consumer's most recent poll whose result is unknown, for example after a timeout.
    unknown_poll: Option<TimedOperation<'a>>,
    /// The most recent successful poll. The flag is true if that poll reached the end of the log.
    last_poll: Option<(TimedOperation<'a>, bool)>,
}

#[derive(Default)]
struct ConsumerPosition {
    /// The last successfully polled offset, and the index of that poll.
    last: Option<(u64, usize)>,
    /// The offsets that the consumer has polled in aborted transactions since its last successful
    /// poll.
    aborted: FxHashSet<u64>,
}

/// Replays every consumer's polls and returns which parts of the log they covered.
///
/// # Errors
/// Returns a violation if a consumer moves backwards or skips a message.
pub(super) fn check_consumers<'a>(
    log: &'a ParsedLog<'a>,
    messages: &LogMessageIndex<'_>,
) -> LogCheckResult<PollCoverage<'a>> {
    // If clients use transactions, a standalone poll may be a transaction too.
    let has_transactions = log.operations().any(|parsed| parsed.op.f == "txn");
    let mut consumers: FxHashMap<u64, ConsumerState<'a>> = FxHashMap::default();
    let mut coverage = PollCoverage::default();
    for parsed in log.operations() {
        let op = parsed.op;
        if matches!(op.f, "assign" | "subscribe" | "crash") && !op.is_failed() {
            if let Some(consumer) = consumers.remove(&op.process()) {
                coverage.record_scan_from_log_start(&consumer);
            }
            if op.f == "assign" && op.is_ok() {
                consumers.insert(op.process(), ConsumerState::from_assign_operation(&parsed));
            }
        }
        let is_poll = |step: &&LogStep| matches!(step, LogStep::Poll(..) | LogStep::UnrecordedPoll);
        for &poll in parsed.steps.iter().filter(is_poll) {
            match (log.tables.poll_result(poll), consumers.get_mut(&op.process())) {
                (None, _) if op.is_failed() && !has_transactions => {}
                (None, consumer) if !op.is_ok() => coverage.record_indeterminate_poll(op, consumer),
                (None, _) => {}
                (Some(records), Some(consumer)) if !op.is_ok() => {
                    consumer.record_aborted_poll(log, records)
                }
                (Some(_), None) if !op.is_ok() => {}
                (Some(records), Some(consumer)) => {
                    consumer.check_poll(log, messages, op, records)?
                }
                (Some(records), None) => {
                    ConsumerState::with_unknown_position(op)
                        .check_poll(log, messages, op, records)?;
                }
            }
        }
    }
    consumers.values().for_each(|consumer| coverage.record_scan_from_log_start(consumer));
    for scans in coverage.scans.values_mut() {
        scans.sort_by_key(|scan| Reverse((scan.assign.start_ns, scan.assign.index)));
    }
    Ok(coverage)
}

impl<'a> PollCoverage<'a> {
    /// Returns the scans of `key`, the latest first.
    pub(super) fn scans(&self, key: PartitionId) -> &[ScanFromLogStart<'a>] {
        self.scans.get(&key).map_or(&[], Vec::as_slice)
    }

    fn record_indeterminate_poll(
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

    fn record_scan_from_log_start(&mut self, consumer: &ConsumerState<'a>) {
        let last = consumer.last_poll.or(consumer.unknown_poll.map(|poll| (poll, false)));
        let Some((last_poll, is_complete)) = last.filter(|_| consumer.is_from_beginning) else {
            return;
        };
        for &key in &consumer.keys {
            let offsets = consumer.positions.get(&key).into_iter().flat_map(|position| {
                position.last.map(|(offset, _)| offset).into_iter().chain(position.aborted.clone())
            });
            let next_offset = offsets.max().map_or(0, |offset| offset.saturating_add(1));
            let scan =
                ScanFromLogStart { assign: consumer.assign, last_poll, is_complete, next_offset };
            self.scans.entry(key).or_default().push(scan);
        }
    }
}

impl<'a> ConsumerState<'a> {
    fn from_assign_operation(assign: &LogOperation<'a>) -> ConsumerState<'a> {
        let keys = assign.steps.iter().filter_map(|step| match step {
            LogStep::Assign(key) => Some(*key),
            _ => None,
        });
        ConsumerState {
            keys: keys.collect(),
            is_from_beginning: assign.op.has_flag(SEEK_TO_BEGINNING),
            ..ConsumerState::with_unknown_position(assign.op)
        }
    }

    /// Creates the state of a consumer with no known keys or offsets. It is tracked from the
    /// operation `first_op` on.
    fn with_unknown_position(first_op: TimedOperation<'a>) -> ConsumerState<'a> {
        ConsumerState {
            assign: first_op,
            keys: FxHashSet::default(),
            is_from_beginning: false,
            positions: FxHashMap::default(),
            unknown_poll: None,
            last_poll: None,
        }
    }

    fn record_aborted_poll(&mut self, log: &ParsedLog<'_>, records: PolledRecords<'_>) {
        for LogRecord { message, offset } in records.iter().map(|id| log.record(id)) {
            self.positions.entry(message.key).or_default().aborted.insert(offset);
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
        records: PolledRecords<'_>,
    ) -> LogCheckResult<()> {
        for LogRecord { message, offset } in records.iter().map(|id| log.record(id)) {
            let key = message.key;
            let next = ConsumerPosition {
                last: Some((offset, poll.index)),
                ..ConsumerPosition::default()
            };
            let position = self.positions.insert(key, next).unwrap_or_default();
            self.check_polled_offset_is_next(log, messages, &position, (key, offset), poll.index)?;
        }
        self.last_poll = Some((poll, records.is_empty() && self.unknown_poll.is_none()));
        Ok(())
    }

    fn check_polled_offset_is_next(
        &self,
        log: &ParsedLog<'_>,
        messages: &LogMessageIndex<'_>,
        position: &ConsumerPosition,
        (key, offset): (PartitionId, u64),
        poll_index: usize,
    ) -> LogCheckResult<()> {
        let (expected, previous_poll) = match position.last {
            Some((last, previous_poll)) if offset <= last => {
                let operations = self.witness_indices(None, previous_poll, poll_index);
                let label = format!("after offset {last}");
                return Err(build_violation(
                    log.history,
                    "moved a consumer back to an earlier offset",
                    &operations,
                    label,
                    |phrases| {
                        let (consumer, key) =
                            (phrases.format_process(poll_index), log.display_key(key));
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
        let is_skipped = |slot: &MessageAtOffset| {
            !position.aborted.contains(&slot.offset)
                && unknown_poll
                    .is_none_or(|unknown| unknown.end_ns < messages.earliest_send_ns(slot.message))
        };
        let Some(slot) = messages.in_range(key, expected..offset).find(is_skipped) else {
            return Ok(());
        };
        let skipped = slot.offset;
        let (summary, from) = match position.last {
            Some((last, _)) => ("skipped a message", format!("directly after offset {last}")),
            None => {
                ("lost a message", "as the first message after seeking to the beginning".to_owned())
            }
        };
        let operations = self.witness_indices(Some(slot.source), previous_poll, poll_index);
        Err(build_violation(
            log.history,
            summary,
            &operations,
            format!("skips offset {skipped}"),
            |phrases| {
                format!(
                    "{} polled offset {offset} of {} {from}, skipping message {} at offset {skipped}",
                    phrases.format_process(poll_index),
                    log.display_key(key),
                    log.display_message(slot.message)
                )
            },
        ))
    }

    /// Returns the indices of the operations that show a consumer skipping a message or moving
    /// backwards.
    ///
    /// These are the two polls and, if given, the `source` operation that saw the skipped message.
    /// If the polls differ, the consumer's `assign` is included too.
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
