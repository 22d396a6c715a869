//! Checks Kafka-style logs, whose messages have offsets: `send` appends a message, `poll` reads
//! from the consumer's position, and `txn` does both atomically.
//!
//! | violated if | Jepsen's name | module |
//! |---|---|---|
//! | a poll shows a message whose send failed, or that nobody sent | `G1a` | [`messages`] |
//! | one offset has two messages, or one message two offsets | `inconsistent-offsets`, `duplicate` | [`messages`] |
//! | offsets fall from one acknowledged send of a producer to its next | `nonmonotonic-send` | [`messages`] |
//! | offsets fall within a poll, or from one poll of a consumer to the next | `nonmonotonic-poll` | [`consumers`] |
//! | a consumer skips a message, also the first one when it reads from the beginning | `poll-skip` | [`consumers`] |
//! | transactions read each other's messages in a cycle | `G1c` | [`cycles`] |
//! | an acknowledged message between two that were polled is never polled | `lost-write` | [`losses`] |
//! | an acknowledged message is still missing after a final read from the beginning | `unseen` | [`losses`] |
//!
//! A log may deliver messages late. Without a final read, the newest unpolled messages are
//! therefore counted but not reported as lost.

mod calls;
mod consumers;
mod cycles;
mod losses;
mod messages;

use self::calls::Calls;
pub(crate) use self::calls::is_log_transaction;
use self::messages::Messages;
use super::breach::Words;
use super::object::Object;
use super::{Breach, Exhibit, Rule, Ruling};
use crate::history::History;

/// Normalised name of `seek-to-beginning?`, the flag of an `assign` that starts at the first
/// message.
pub(crate) const SEEK_TO_BEGINNING: &str = "seektobeginning";

pub(super) static RULE: Rule = Rule {
    functions: &["send", "poll", "txn", "assign", "subscribe", "crash", "debug-topic-partitions"],
    judge: |object, _| judge(object),
    observes: calls::shows_message,
    kept: "delivered each polled message once, in offset order",
    unseen: "no message was polled",
    repeated: None,
};

fn judge(object: &Object<'_>) -> Ruling {
    let calls = Calls::parse(object)?;
    let checked = Messages::index(&calls).and_then(|messages| {
        messages::check_producers(&calls)?;
        let coverage = consumers::check(&calls, &messages)?;
        cycles::check(&calls, &messages)?;
        Ok((messages, coverage))
    });
    match checked {
        Ok((messages, coverage)) => losses::check(&calls, &messages, &coverage),
        Err(breach) => Ok(Some(*breach)),
    }
}

/// Counts the acknowledged messages that no poll returned.
pub(crate) fn unpolled_messages(history: &History, places: &[u32]) -> usize {
    let Ok(calls) = Calls::parse(&Object { history, places }) else { return 0 };
    Messages::index(&calls).map_or(0, |messages| losses::unpolled(&calls, &messages).len())
}

/// The output of one log check, or the violation that it found.
type Checked<T> = Result<T, Box<Breach>>;

/// Builds a violation with `operations` as its witnesses. Diagrams mark the last one with `label`.
fn breach(
    history: &History,
    what: &'static str,
    operations: &[usize],
    label: String,
    sentence: impl FnOnce(&Words<'_>) -> String,
) -> Box<Breach> {
    let mut distinct = operations.to_vec();
    distinct.sort_unstable();
    distinct.dedup();
    Box::new(Breach {
        what,
        sentence: sentence(&Words::about(history, &distinct)),
        because: Vec::new(),
        exhibits: distinct.into_iter().map(Exhibit::whole).collect(),
        heart: (operations.last().copied().unwrap_or_default(), label),
    })
}
