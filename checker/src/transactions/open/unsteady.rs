//! Transactions that read a key twice and saw two things, although they changed nothing between.
//!
//! They saw two writers of the key, or a writer and what was there before. One of the two came
//! first, so what it left was old when the other one was seen. That breaks read atomic and every
//! stronger level, whichever transactions left what was read.

use super::script::{Act, Held, Script, Words, plain};
use crate::transactions::data::{Key, Outcome, Transactions};
use crate::transactions::level::{Isolation, Level};
use crate::transactions::words::{Shown, Violation};

/// What such a transaction saw of a key.
pub(super) struct Unsteady<'s> {
    pub(super) key: Key,
    seen: [&'s Held; 2],
}

impl<'s> Unsteady<'s> {
    /// The first such key of a transaction, if the level forbids that.
    pub(super) fn of(
        all: &Transactions,
        script: &'s Script,
        level: Level,
        place: u32,
    ) -> Option<Unsteady<'s>> {
        let steps = script.steps(place);
        let is_ok = all.transactions[place as usize].outcome == Outcome::Ok;
        if steps.len() < 2 || !is_ok || level.isolation < Isolation::ReadAtomic {
            return None;
        }
        steps.iter().enumerate().skip(1).find_map(|(number, (key, act))| {
            let Act::Read(held) = act else { return None };
            let mut before = steps[..number].iter().filter(|(other, _)| other == key);
            let (_, Act::Read(first)) = before.next()? else { return None };
            let is_unsteady = first != held
                && before.all(|(_, act)| !act.changes())
                // A step that nobody knows may have changed the key.
                && !script.touches(place, *key);
            is_unsteady.then_some(Unsteady { key: *key, seen: [first, held] })
        })
    }

    /// The first such transaction of a history, with what is wrong with it.
    pub(super) fn first(
        all: &Transactions,
        script: &Script,
        level: Level,
    ) -> Option<(u32, Violation)> {
        let found = |place| Some((place, Unsteady::of(all, script, level, place)?));
        let (place, Unsteady { key, seen }) = (0..all.len() as u32).find_map(found)?;
        let words = Words { all, script };
        let [first, second] = seen.map(|held| words.held(held));
        let because = format!(
            "T1 read `{}` twice and got {first}, then {second}, although it did not write that \
             key in between",
            plain(all.key_name(key))
        );
        let shown = Shown {
            place,
            text: words.transaction(place),
            transaction: all.transactions[place as usize],
        };
        let violation = Violation {
            level,
            anomaly: "non-repeatable read (P2)",
            transactions: vec![shown],
            because: vec![because],
            arrows: Vec::new(),
            others: 0,
            history: String::new(),
        };
        Some((place, violation))
    }
}
