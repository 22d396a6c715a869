//! Maps offsets to messages, using all acknowledged sends and successful polls, and checks that
//! they agree.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use rustc_hash::FxHashMap;

use super::calls::{Calls, Key, Message, Step};
use super::{Checked, breach};
use crate::invariants::object::Act;

/// The sends, offsets and polls recorded for one message.
pub(super) struct Facts<'a> {
    /// The earliest send that did not fail, or else the first failed send.
    pub(super) sender: Act<'a>,
    /// Number of sends of the message that did not fail.
    pub(super) sends: usize,
    /// Number of offsets at which the message appears.
    copies: usize,
    /// The first offset at which the message was seen.
    first_offset: u64,
    /// Whether any poll returned the message, even an aborted one.
    pub(super) is_polled: bool,
}

/// The message at one offset of a key.
pub(super) struct Slot {
    pub(super) message: Message,
    /// Index of the first operation that saw the message at this offset.
    pub(super) source: usize,
    /// Completion time of the earliest successful poll of this offset.
    pub(super) polled_ns: Option<i64>,
    /// Whether any poll returned the message at this offset, even an aborted one.
    pub(super) is_polled: bool,
}

/// All messages of a log, indexed by message and by offset.
pub(super) struct Messages<'a> {
    /// Includes every message in `by_offset`.
    pub(super) facts: FxHashMap<Message, Facts<'a>>,
    pub(super) slots: BTreeMap<(Key, u64), Slot>,
}

impl<'a> Messages<'a> {
    /// Indexes the messages of all sends and polls.
    ///
    /// # Errors
    /// Returns a violation if a polled message was never sent, or operations disagree about an
    /// offset.
    pub(super) fn index(calls: &Calls<'a>) -> Checked<Messages<'a>> {
        let mut messages = Messages { facts: FxHashMap::default(), slots: BTreeMap::new() };
        for call in &calls.all {
            let answered = call.acknowledged().map(|(message, _)| message);
            // Some files record the value only in the completion.
            let only_answered = answered.filter(|message| !call.sends.contains(message));
            for message in call.sends.iter().copied().chain(only_answered) {
                messages.record_send(call.act, message);
            }
        }
        for call in calls.all.iter().filter(|call| call.act.is_ok()) {
            for step in &call.steps {
                match step {
                    Step::Send(message, Some(offset)) => {
                        messages.record_offset(calls, &call.act, *message, *offset)?;
                    }
                    Step::Poll(Some(records)) => {
                        for &(message, offset) in records {
                            messages.record_poll(calls, &call.act, message, offset)?;
                        }
                    }
                    Step::Send(_, None) | Step::Poll(None) => {}
                }
            }
        }
        for (message, offset) in calls.all.iter().flat_map(|call| call.polled()) {
            if let Some(facts) = messages.facts.get_mut(&message) {
                facts.is_polled = true;
            }
            if let Some(slot) = messages.slots.get_mut(&(message.key, offset)) {
                slot.is_polled |= slot.message == message;
            }
        }
        Ok(messages)
    }

    /// Returns the messages of `key` within a range of offsets.
    pub(super) fn at(&self, key: Key, offsets: Range<u64>) -> impl Iterator<Item = (u64, &Slot)> {
        let slots = self.slots.range((key, offsets.start)..(key, offsets.end));
        slots.map(|((_, offset), slot)| (*offset, slot))
    }

    /// Returns the earliest time at which this message can have entered the log.
    pub(super) fn sent_ns(&self, slot: &Slot) -> i64 {
        self.facts[&slot.message].sender.began_ns
    }

    fn record_send(&mut self, sender: Act<'a>, message: Message) {
        let new = Facts { sender, sends: 0, copies: 0, first_offset: 0, is_polled: false };
        let facts = self.facts.entry(message).or_insert(new);
        if !sender.is_failed() {
            if facts.sends == 0 || sender.began_ns < facts.sender.began_ns {
                facts.sender = sender;
            }
            facts.sends += 1;
        }
    }

    fn record_poll(
        &mut self,
        calls: &Calls<'_>,
        poll: &Act<'_>,
        message: Message,
        offset: u64,
    ) -> Checked<()> {
        let facts = self.facts.get(&message);
        if facts.is_none_or(|facts| facts.sends == 0) {
            let why = if facts.is_some() {
                "although the send of that message had failed (G1a)"
            } else {
                "but no producer sent that message"
            };
            let sender = facts.map(|facts| facts.sender.place);
            let operations: Vec<usize> = sender.into_iter().chain([poll.place]).collect();
            let what = "delivered a message that was never sent successfully";
            return Err(breach(calls.history, what, &operations, "never sent".into(), |words| {
                let (value, key) = (calls.value(message), calls.key(message.key));
                format!("{} polled message {value} from {key}, {why}", words.process(poll.place))
            }));
        }
        self.record_offset(calls, poll, message, offset)?;
        if let Some(slot) = self.slots.get_mut(&(message.key, offset)) {
            slot.polled_ns = Some(slot.polled_ns.unwrap_or(i64::MAX).min(poll.ended_ns));
        }
        Ok(())
    }

    fn record_offset(
        &mut self,
        calls: &Calls<'_>,
        act: &Act<'_>,
        message: Message,
        offset: u64,
    ) -> Checked<()> {
        let (key, value) = (|| calls.key(message.key), || calls.value(message));
        match self.slots.entry((message.key, offset)) {
            Entry::Occupied(slot) if slot.get().message == message => return Ok(()),
            Entry::Occupied(slot) => {
                let (other, source) = (calls.value(slot.get().message), slot.get().source);
                let (what, label) = (
                    "has two different messages at the same offset",
                    format!("offset holds {other}"),
                );
                return Err(breach(calls.history, what, &[source, act.place], label, |words| {
                    format!(
                        "{} and {} saw different messages at offset {offset} of {}: {other} and {}",
                        words.process(source),
                        words.process(act.place),
                        key(),
                        value()
                    )
                }));
            }
            Entry::Vacant(slot) => {
                slot.insert(Slot { message, source: act.place, polled_ns: None, is_polled: false });
            }
        }
        let Some(facts) = self.facts.get_mut(&message) else { return Ok(()) };
        facts.copies += 1;
        if facts.copies == 1 {
            facts.first_offset = offset;
        }
        if facts.copies <= facts.sends {
            return Ok(());
        }
        let other = facts.first_offset;
        let copies = self.slots.values().filter(|slot| slot.message == message);
        let operations: Vec<usize> = copies.map(|slot| slot.source).chain([act.place]).collect();
        let label = format!("{} also at offset {other}", value());
        Err(breach(calls.history, "has a duplicate message", &operations, label, |words| {
            format!(
                "{} saw message {} at offset {offset} of {}, but the same message is also at \
                 offset {other}",
                words.process(act.place),
                value(),
                key()
            )
        }))
    }
}

/// Checks that each producer's offsets increase per key.
///
/// # Errors
/// Returns a violation if an acknowledged send has a lower offset than the producer's previous one.
pub(super) fn check_producers(calls: &Calls<'_>) -> Checked<()> {
    let mut latest: FxHashMap<(u64, Key), (u64, Message, usize)> = FxHashMap::default();
    for call in &calls.all {
        for (message, offset) in call.acknowledged() {
            let Some(offset) = offset else { continue };
            let (producer, send) = ((call.act.process(), message.key), call.act.place);
            let previous = latest.insert(producer, (offset, message, send));
            if let Some((higher, earlier, first)) = previous.filter(|it| it.0 > offset) {
                let (what, label) =
                    ("reordered a producer's messages", format!("after offset {higher}"));
                return Err(breach(calls.history, what, &[first, send], label, |words| {
                    format!(
                        "{} sent message {} to {} and got offset {higher}, then sent message {} \
                         and got the lower offset {offset}",
                        words.process(send),
                        calls.value(earlier),
                        calls.key(message.key),
                        calls.value(message)
                    )
                }));
            }
        }
    }
    Ok(())
}
