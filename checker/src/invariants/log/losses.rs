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

use super::breach;
use super::calls::{Calls, Key, Message};
use super::consumers::{Coverage, FullRead};
use super::messages::Messages;
use crate::invariants::breach::counted;
use crate::invariants::object::Act;
use crate::invariants::{Breach, Ruling};

/// An acknowledged message that no poll returned.
pub(super) struct Unpolled<'a> {
    send: Act<'a>,
    message: Message,
    offset: Option<u64>,
}

/// Returns the acknowledged messages that no poll returned, in send order.
pub(super) fn unpolled<'a>(calls: &Calls<'a>, messages: &Messages<'_>) -> Vec<Unpolled<'a>> {
    let mut unpolled = Vec::new();
    for call in &calls.all {
        for (message, offset) in call.acknowledged() {
            let is_polled = match offset {
                Some(offset) => messages.slots[&(message.key, offset)].is_polled,
                None => messages.facts[&message].is_polled,
            };
            if !is_polled {
                unpolled.push(Unpolled { send: call.act, message, offset });
            }
        }
    }
    unpolled
}

pub(super) fn check(calls: &Calls<'_>, messages: &Messages<'_>, coverage: &Coverage<'_>) -> Ruling {
    let unpolled = unpolled(calls, messages);
    if unpolled.is_empty() {
        return Ok(None);
    }
    let total = counted(unpolled.len(), "acknowledged message");
    let sends = calls.all.iter().filter(|call| call.acknowledged().next().is_some());
    let last_ack_ns = sends.map(|call| call.act.ended_ns).max().unwrap_or(i64::MIN);
    let is_final = |read: &&FullRead<'_>| read.assign.began_ns > last_ack_ns;
    let lost = between_polled(calls, messages, coverage).or_else(|| {
        unpolled.iter().find_map(|unpolled| {
            let read = coverage.finished.get(&unpolled.message.key).filter(is_final)?;
            Some(missing_at_the_end(calls, unpolled, read))
        })
    });
    if let Some(mut lost) = lost {
        lost.because.push(format!("in total, the history has {total} that no consumer polled"));
        return Ok(Some(*lost));
    }
    for Unpolled { send, message, .. } in &unpolled {
        let is_later = |read: &&FullRead<'_>| read.assign.began_ns > send.ended_ns;
        let (read, why) = if let Some(read) = coverage.started.get(&message.key).filter(is_final) {
            (read, "keep polling until a poll returns no messages")
        } else if let Some(read) = coverage.finished.get(&message.key).filter(is_later) {
            (read, "read from the beginning again after the last send")
        } else {
            continue;
        };
        return Err(format!(
            "the history has {total} that no consumer polled, and the consumer that started from \
             the beginning on line {} did not reach message {} in {}; to distinguish lost \
             messages from delayed ones, {why}",
            read.assign.invoked_line(),
            calls.value(*message),
            calls.key(message.key)
        ));
    }
    Ok(None)
}

fn missing_at_the_end(
    calls: &Calls<'_>,
    Unpolled { send, message, offset }: &Unpolled<'_>,
    FullRead { assign, last_poll }: &FullRead<'_>,
) -> Box<Breach> {
    let (value, key) = (calls.value(*message), calls.key(message.key));
    let offset = offset.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
    let operations = [send.place, assign.place, last_poll.place];
    breach(calls.history, "lost a message", &operations, format!("{value} is missing"), |words| {
        format!(
            "{} sent message {value} to {key}{offset}, but the message is missing: after the last \
             send, {} polled from the beginning until a poll returned nothing, and never received \
             it",
            words.process(send.place),
            words.process(assign.place)
        )
    })
}

/// Finds the first unpolled message that lies between two polled messages of the same key.
fn between_polled(
    calls: &Calls<'_>,
    messages: &Messages<'_>,
    coverage: &Coverage<'_>,
) -> Option<Box<Breach>> {
    let unknown_polls = UnknownPolls::new(coverage);
    let mut previous: Option<(Key, u64)> = None;
    for (&(key, after), slot) in &messages.slots {
        let Some(polled_ns) = slot.polled_ns else { continue };
        let Some((_, before)) = previous.replace((key, after)).filter(|it| it.0 == key) else {
            continue;
        };
        let lost = messages.at(key, before + 1..after).find(|(_, slot)| {
            !slot.is_polled && !unknown_polls.any_during(key, messages.sent_ns(slot), polled_ns)
        });
        let Some((offset, lost)) = lost else { continue };
        let poll_of = |offset: u64| {
            let polls = calls.all.iter().filter(|call| call.act.is_ok());
            let mut polls = polls.filter(|call| {
                call.polled().any(|(message, at)| (message.key, at) == (key, offset))
            });
            polls.next().map(|call| call.act.place)
        };
        let operations: Vec<usize> =
            [before, after].into_iter().filter_map(poll_of).chain([lost.source]).collect();
        let label = "never polled".to_owned();
        return Some(breach(calls.history, "lost a message", &operations, label, |words| {
            format!(
                "{} sent message {} to {} at offset {offset}, but no consumer received it, \
                 although offsets {before} and {after} were both polled",
                words.process(lost.source),
                calls.value(lost.message),
                calls.key(key)
            )
        }));
    }
    None
}

/// Intervals of the polls with unknown results, by key and sorted by invocation time. Each end time
/// is the running maximum, for binary search.
struct UnknownPolls(FxHashMap<Option<Key>, Vec<(i64, i64)>>);

impl UnknownPolls {
    fn new(coverage: &Coverage<'_>) -> UnknownPolls {
        let mut by_key = coverage.unknown_polls.clone();
        for polls in by_key.values_mut() {
            polls.sort_unstable();
            for index in 1..polls.len() {
                polls[index].1 = polls[index].1.max(polls[index - 1].1);
            }
        }
        UnknownPolls(by_key)
    }

    /// Returns whether a poll that may have read `key` overlaps the interval from `from_ns` to
    /// `to_ns`.
    fn any_during(&self, key: Key, from_ns: i64, to_ns: i64) -> bool {
        [Some(key), None].iter().filter_map(|key| self.0.get(key)).any(|polls| {
            let begun = polls.partition_point(|(began_ns, _)| *began_ns <= to_ns);
            begun > 0 && polls[begun - 1].1 >= from_ns
        })
    }
}
