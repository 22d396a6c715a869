//! Detects non-repeatable reads: a transaction reads a key twice, without writing it in between,
//! and gets different results.
//!
//! The reads observed two different versions. One of them is older, so one read missed a visible
//! write. That violates read atomic and every stronger level, whichever transactions wrote the two
//! values.

use super::script::{Act, Held, Script, Words, plain};
use crate::transactions::data::{Key, Outcome, Transactions};
use crate::transactions::level::{Isolation, Level};
use crate::transactions::words::{Shown, Violation};

/// Two reads of one key in one transaction that returned different states.
pub(super) struct Unsteady<'s> {
    pub(super) key: Key,
    seen: [&'s Held; 2],
}

impl<'s> Unsteady<'s> {
    /// Returns the first non-repeatable read of transaction `txn`, if `level` forbids it.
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
                // An unsupported operation may have modified the key.
                && !script.touches(place, *key);
            is_unsteady.then_some(Unsteady { key: *key, seen: [first, held] })
        })
    }

    /// Returns the first transaction with a non-repeatable read, and the violation that describes
    /// it.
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
