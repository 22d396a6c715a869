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

use super::calls::{Call, Calls, Key, Message, Step};
use super::messages::{Messages, Slot};
use super::{Checked, SEEK_TO_BEGINNING, breach};
use crate::invariants::object::Act;

/// Which parts of the log consumers may have read, beyond the messages that they reported.
#[derive(Default)]
pub(super) struct Coverage<'a> {
    /// Invocation and completion times of the polls with unknown results, by the key that they may
    /// have read. `None` stands for any key.
    pub(super) unknown_polls: FxHashMap<Option<Key>, Vec<(i64, i64)>>,
    /// For each key, the last read from the beginning.
    pub(super) started: FxHashMap<Key, FullRead<'a>>,
    /// For each key, the last read from the beginning that ended with an empty poll.
    pub(super) finished: FxHashMap<Key, FullRead<'a>>,
}

/// A series of polls that started at the beginning of the log.
#[derive(Clone, Copy)]
pub(super) struct FullRead<'a> {
    pub(super) assign: Act<'a>,
    pub(super) last_poll: Act<'a>,
}

/// The state of a consumer since its last `assign`.
struct Consumer<'a> {
    assign: Act<'a>,
    keys: FxHashSet<Key>,
    is_from_beginning: bool,
    positions: FxHashMap<Key, Position>,
    /// The last poll with an unknown result.
    unknown_poll: Option<Act<'a>>,
    /// The last successful poll, and whether it shows that the consumer reached the end of the log.
    last_poll: Option<(Act<'a>, bool)>,
}

#[derive(Default)]
struct Position {
    /// The last successfully polled offset, and the index of that poll.
    last: Option<(u64, usize)>,
    /// The offsets that aborted polls have returned since `last`.
    aborted: FxHashSet<u64>,
}

/// Replays every consumer's polls and returns which parts of the log they covered.
///
/// # Errors
/// Returns a violation if a consumer moves backwards or skips a message.
pub(super) fn check<'a>(calls: &Calls<'a>, messages: &Messages<'_>) -> Checked<Coverage<'a>> {
    // If clients use transactions, a standalone poll may be a transaction too.
    let has_transactions = calls.all.iter().any(|call| call.act.f == "txn");
    let mut consumers: FxHashMap<u64, Consumer<'a>> = FxHashMap::default();
    let mut coverage = Coverage::default();
    for call in &calls.all {
        let act = call.act;
        if matches!(act.f, "assign" | "subscribe" | "crash") && !act.is_failed() {
            if let Some(consumer) = consumers.remove(&act.process()) {
                coverage.record_read(&consumer);
            }
            if act.f == "assign" && act.is_ok() {
                consumers.insert(act.process(), Consumer::assigned(call));
            }
        }
        for step in &call.steps {
            let Step::Poll(records) = step else { continue };
            let consumer = consumers.get_mut(&act.process());
            match (records, consumer) {
                (None, _) if act.is_failed() && !has_transactions => {}
                (None, consumer) if !act.is_ok() => coverage.record_unknown(act, consumer),
                (None, _) => {}
                (Some(records), Some(consumer)) if !act.is_ok() => consumer.abort(records),
                (Some(_), None) if !act.is_ok() => {}
                (Some(records), Some(consumer)) => consumer.poll(calls, messages, act, records)?,
                (Some(records), None) => {
                    Consumer::unassigned(act).poll(calls, messages, act, records)?;
                }
            }
        }
    }
    consumers.values().for_each(|consumer| coverage.record_read(consumer));
    Ok(coverage)
}

impl<'a> Coverage<'a> {
    fn record_unknown(&mut self, poll: Act<'a>, consumer: Option<&mut Consumer<'a>>) {
        let mut keys = vec![None];
        if let Some(consumer) = consumer {
            consumer.unknown_poll = Some(poll);
            if !consumer.keys.is_empty() {
                keys = consumer.keys.iter().copied().map(Some).collect();
            }
        }
        for key in keys {
            self.unknown_polls.entry(key).or_default().push((poll.began_ns, poll.ended_ns));
        }
    }

    fn record_read(&mut self, consumer: &Consumer<'a>) {
        let last = consumer.last_poll.or(consumer.unknown_poll.map(|poll| (poll, false)));
        let Some((last_poll, is_finished)) = last.filter(|_| consumer.is_from_beginning) else {
            return;
        };
        let read = FullRead { assign: consumer.assign, last_poll };
        let order = |read: &FullRead<'_>| (read.assign.began_ns, read.assign.place);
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

impl<'a> Consumer<'a> {
    fn assigned(assign: &Call<'a>) -> Consumer<'a> {
        Consumer {
            keys: assign.keys.iter().copied().collect(),
            is_from_beginning: assign.act.has_flag(SEEK_TO_BEGINNING),
            ..Consumer::unassigned(assign.act)
        }
    }

    /// Creates a consumer whose position before the operation `first` is unknown.
    fn unassigned(first: Act<'a>) -> Consumer<'a> {
        Consumer {
            assign: first,
            keys: FxHashSet::default(),
            is_from_beginning: false,
            positions: FxHashMap::default(),
            unknown_poll: None,
            last_poll: None,
        }
    }

    fn abort(&mut self, records: &[(Message, u64)]) {
        for (message, offset) in records {
            self.positions.entry(message.key).or_default().aborted.insert(*offset);
        }
        if let Some((_, is_finished)) = &mut self.last_poll {
            *is_finished &= records.is_empty();
        }
    }

    fn poll(
        &mut self,
        calls: &Calls<'_>,
        messages: &Messages<'_>,
        poll: Act<'a>,
        records: &[(Message, u64)],
    ) -> Checked<()> {
        for &(Message { key, .. }, offset) in records {
            let next = Position { last: Some((offset, poll.place)), ..Position::default() };
            let position = self.positions.insert(key, next).unwrap_or_default();
            self.check_step(calls, messages, &position, (key, offset), poll.place)?;
        }
        self.last_poll = Some((poll, records.is_empty() && self.unknown_poll.is_none()));
        Ok(())
    }

    fn check_step(
        &self,
        calls: &Calls<'_>,
        messages: &Messages<'_>,
        position: &Position,
        (key, offset): (Key, u64),
        poll: usize,
    ) -> Checked<()> {
        let (expected, previous_poll) = match position.last {
            Some((last, previous_poll)) if offset <= last => {
                let operations = self.proof(None, previous_poll, poll);
                let label = format!("after offset {last}");
                return Err(breach(
                    calls.history,
                    "moved a consumer back to an earlier offset",
                    &operations,
                    label,
                    |words| {
                        let (consumer, key) = (words.process(poll), calls.key(key));
                        format!(
                            "{consumer} polled offset {offset} of {key} after it had already polled \
                         offset {last}"
                        )
                    },
                ));
            }
            Some((last, previous_poll)) => (last + 1, previous_poll),
            None if self.is_from_beginning && self.keys.contains(&key) => (0, self.assign.place),
            None => return Ok(()),
        };
        if expected == offset {
            return Ok(());
        }
        let unknown_poll = self.unknown_poll.filter(|unknown| unknown.place > previous_poll);
        let is_skipped = |(offset, slot): &(u64, &Slot)| {
            !position.aborted.contains(offset)
                && unknown_poll.is_none_or(|unknown| unknown.ended_ns < messages.sent_ns(slot))
        };
        let Some((skipped, slot)) = messages.at(key, expected..offset).find(is_skipped) else {
            return Ok(());
        };
        let (what, from) = match position.last {
            Some((last, _)) => ("skipped a message", format!("directly after offset {last}")),
            None => {
                ("lost a message", "as the first message after seeking to the beginning".to_owned())
            }
        };
        let operations = self.proof(Some(slot.source), previous_poll, poll);
        Err(breach(calls.history, what, &operations, format!("skips offset {skipped}"), |words| {
            format!(
                "{} polled offset {offset} of {} {from}, skipping message {} at offset {skipped}",
                words.process(poll),
                calls.key(key),
                calls.value(slot.message)
            )
        }))
    }

    /// Returns the operations that prove a skip or rewind. The `assign` is omitted if both offsets
    /// come from the same poll.
    fn proof(&self, source: Option<usize>, previous_poll: usize, poll: usize) -> Vec<usize> {
        let assign = (previous_poll != poll).then_some(self.assign.place);
        source.into_iter().chain(assign).chain([previous_poll, poll]).collect()
    }
}
