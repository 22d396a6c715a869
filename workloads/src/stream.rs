//! Generates one client's operations for the register, counter and set workloads.
//!
//! Unique values make the exact linearizability check linear instead of exponential (Gibbons and
//! Korach 1997). Few clients share a key, because with fifty writers another write nearly always
//! masks a lost one. Keys live for only a few hundred operations, which keeps the history around a
//! violation small.
//!
//! An operation is a function of (seed, client, count), and [`Pace`] decides which count is due.
//! The only feedback from the store is the expected value of a compare-and-set, which is the value
//! that this client last observed.

use std::sync::Arc;

use crate::chance::Draws;
use crate::client::{Argument, Function, Operation, Outcome, Seen};
use crate::generator::{Generator, Step};
use crate::options::Options;
use crate::pace::{Due, Pace};
use crate::rotation::{Lasting, Rotation};
use crate::workload::Kind;

/// The key that currently occupies a slot of the rotation.
#[derive(Debug, Clone)]
struct Standing {
    number: u64,
    name: Arc<str>,
    /// The value that this client last observed; `None` if it knows of no write.
    seen: Option<i64>,
}

/// The operation generator of one client.
pub(crate) struct Stream {
    kind: Kind,
    client: u64,
    clients: u64,
    reads_percent: u64,
    cas_percent: u64,
    deletes_percent: u64,
    pace: Pace,
    rotation: Rotation,
    functions: Draws,
    changes: Draws,
    places: Draws,
    /// The key last used in each slot.
    standing: Vec<Option<Standing>>,
    /// The key slot and the operation of the last invocation.
    asked: Option<(usize, Operation)>,
}

impl Stream {
    pub(crate) fn new(kind: Kind, options: &Options, lasting: Lasting, client: u32) -> Stream {
        let clients = u64::from(options.clients);
        let rotation = Rotation::new(options, lasting, client);
        Stream {
            kind,
            client: u64::from(client),
            clients,
            reads_percent: u64::from(options.reads_percent),
            cas_percent: u64::from(options.cas_percent),
            deletes_percent: u64::from(options.deletes_percent),
            pace: Pace::new(options, rotation.number(), client),
            standing: vec![None; rotation.places()],
            // All workloads use the `register.` names. Renaming them would change every seeded run.
            functions: Draws::new(options.seed, "register.function", client),
            changes: Draws::new(options.seed, "register.change", client),
            places: Draws::new(options.seed, "register.place", client),
            rotation,
            asked: None,
        }
    }

    pub(crate) fn operation(&mut self, count: u64) -> Operation {
        self.placed(count).1
    }

    /// Returns the key slot and the operation for `count`.
    fn placed(&mut self, count: u64) -> (usize, Operation) {
        let place = self.places.below(count, self.rotation.places() as u64);
        let place = usize::try_from(place).expect("a place is below the number of keys at once");
        let number = self.rotation.key_number(place, count);
        let known = self.standing[place].take().filter(|known| known.number == number);
        let known = known.unwrap_or_else(|| Standing {
            number,
            name: self.rotation.key_name(place, number).into(),
            seen: None,
        });
        let (key, seen) = (Arc::clone(&known.name), known.seen);
        self.standing[place] = Some(known);
        if self.functions.below(count, 100) < self.reads_percent {
            return (place, Operation::new(self.kind.read(), key, Argument::None));
        }
        // The value encodes the client and the count. It is never 0, which buggy stores often
        // return.
        let unique = count * self.clients + self.client + 1;
        let unique = i64::try_from(unique).expect("a count is a moment of the run in slots");
        let change = self.changes.below(count, 100);
        if change < self.cas_percent {
            return (place, Operation::new(Function::Cas, key, Argument::Pair(seen, unique)));
        }
        if change < self.cas_percent + self.deletes_percent {
            return (place, Operation::new(Function::Write, key, Argument::None));
        }
        (place, self.kind.change(key, unique))
    }

    /// Updates the last observed value of the previous operation's key from its outcome.
    fn learn(&mut self, last: &Outcome) {
        let Some((place, operation)) = self.asked.take() else { return };
        let Some(standing) =
            self.standing[place].as_mut().filter(|standing| standing.name == operation.key)
        else {
            return;
        };
        let seen = match (last, operation.argument) {
            (Outcome::Ok(_), Argument::Value(new) | Argument::Pair(_, new)) => Some(new),
            (Outcome::Ok(seen), Argument::None) => number(seen),
            (Outcome::Failed(note), _) => note.seen.as_ref().and_then(number),
            // The write may have taken effect. A later compare-and-set that expects it reveals
            // whether it did.
            (Outcome::Unknown(_), Argument::Value(new) | Argument::Pair(_, new)) => Some(new),
            (Outcome::Unknown(_), Argument::None) => None,
        };
        standing.seen = seen.or(standing.seen);
    }

    fn invoke(&mut self, count: u64) -> Step {
        let (place, operation) = self.placed(count);
        self.asked = Some((place, operation.clone()));
        Step::Invoke(operation)
    }
}

fn number(seen: &Seen) -> Option<i64> {
    match seen {
        Seen::Number(number) => Some(*number),
        Seen::Nothing | Seen::List(_) | Seen::Foreign(_) => None,
    }
}

impl Generator for Stream {
    fn next(&mut self, now_ns: u64, last: Option<&Outcome>) -> Step {
        if let Some(last) = last {
            self.learn(last);
        }
        match self.pace.next(now_ns) {
            Due::Now(count) => self.invoke(count),
            Due::At(due_ns) => Step::WaitUntil(due_ns),
        }
    }
}
