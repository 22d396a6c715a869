//! Verifies a register proof in one pass, independently of how it was found.
//!
//! A valid verdict relies only on `replay`: fifty lines that share nothing with the algorithms but
//! the history. An invalid verdict relies on this file, which has one short rule per kind of
//! certificate. These rules share with the algorithms the operations' effects, the precedence rule
//! (`a` precedes `b` if a's return plus the clock error is before b's invocation) and, for windows
//! of more than twenty operations, the search.

mod replay;
mod window;

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::{FxHashMap, FxHashSet};

pub use self::replay::Replay;
use super::certificate::{Certificate, Side};
use super::meaning::Meaning;
use super::time::Place;
use crate::history::History;
use crate::history::operation::{Function, KeyId, Operation, Outcome};
use crate::history::values::ValueId;

/// The reason why a register proof was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Rejection(&'static str);

impl Rejection {
    pub(super) fn of(why: &'static str) -> Rejection {
        Rejection(why)
    }
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(Rejection(otherwise)) }
}

/// Replays `order` (indices into [`History::operations`]) as a linearization of the register `key`.
///
/// # Errors
/// If the order omits or repeats an operation, violates real time, or has a read that does not
/// return the last value written.
pub fn valid(history: &History, key: Option<KeyId>, order: &[usize]) -> Result<(), Rejection> {
    Replay::of(history).order(key, order)
}

/// Checks that `certificate` proves the register `key` not linearizable.
///
/// # Errors
/// If one of its claims does not hold in the history.
pub fn invalid(
    history: &History,
    key: Option<KeyId>,
    certificate: &Certificate,
) -> Result<(), Rejection> {
    let check = Check::of(history, key)?;
    match *certificate {
        Certificate::Window(ref window) => check.window(window),
        Certificate::PhantomRead { read } => {
            let (_, End::Unwritten(value)) = check.back(read)? else {
                return Err(Rejection(
                    "the certificate claims that the value read was never written, but it was \
                     written",
                ));
            };
            require(
                !check.refused.contains_key(&value),
                "the certificate claims that no client tried to write the value read, but a \
                 failed write has that value",
            )
        }
        Certificate::RefusedWriteRead { read, write } => {
            let (_, End::Unwritten(value)) = check.back(read)? else {
                return Err(Rejection(
                    "the certificate claims that every write of the value read failed, but one \
                     did not fail",
                ));
            };
            let refused = check.refused.get(&value).is_some_and(|places| places.contains(&write));
            require(refused, "the certificate's write is not a failed write of the value read")
        }
        Certificate::ReadFromTheFuture { read, write } => {
            require(
                check.found(read)? == check.left(write)?,
                "the certificate's read did not return the value of the certificate's write",
            )?;
            require(
                check.only_writer(check.left(write)?)? == write,
                "the value read was also written by another operation",
            )?;
            require(
                check.before(read, write),
                "the certificate's read did not return before the write began",
            )
        }
        Certificate::AgainstChain { first, then } => {
            require(
                check.leads(first, then)?,
                "no chain of compare-and-sets leads from the certificate's first operation to its \
                 second",
            )?;
            require(
                check.before(then, first),
                "the certificate's second operation did not return before its first operation \
                 began",
            )
        }
        Certificate::ReplacedTwice { one, other } => {
            let ((one, _), (other, _)) = (check.back(one)?, check.back(other)?);
            let mut replaced: BTreeMap<ValueId, BTreeSet<Place>> = BTreeMap::new();
            for step in one.iter().chain(&other) {
                let Some(found) = step.found else { continue };
                replaced.entry(found).or_default().insert(step.write);
            }
            let twice = replaced.iter().find(|(_, by)| by.len() > 1);
            let (&value, _) = twice
                .ok_or(Rejection("no value was replaced by two different compare-and-sets"))?;
            // The value must have at most one writer; two writes would explain both replacements.
            require(
                check.writers.get(&value).is_none_or(|writers| writers.len() == 1),
                "the replaced value was written more than once",
            )
        }
        Certificate::Circle { operation } => {
            let (_, end) = check.back(operation)?;
            require(
                end == End::Circle,
                "the certificate's chain of compare-and-sets starts with a write, so it is not \
                 circular",
            )
        }
        Certificate::FailedAlthoughEqual { cas, returned_first, began_last, shown_by } => {
            let Meaning::SawOther(expected) = check.meaning(cas)? else {
                return Err(Rejection(
                    "the certificate refers to an operation as a failed compare-and-set, but it \
                     is not one",
                ));
            };
            let writer = check.only_writer(expected)?;
            let there = returned_first == writer
                || check.meaning(returned_first)? == Meaning::Saw(expected);
            require(
                there,
                "the certificate's first operation neither wrote nor observed the expected value",
            )?;
            require(
                check.found(began_last)? == expected,
                "the certificate's last operation did not observe the expected value",
            )?;
            require(
                check.happened(began_last, shown_by)?,
                "the certificate does not show that its last operation took effect",
            )?;
            require(
                check.before(returned_first, cas),
                "the certificate's first operation did not return before the compare-and-set began",
            )?;
            require(
                check.before(cas, began_last),
                "the certificate's last operation began before the compare-and-set returned",
            )
        }
        Certificate::Overlap { one, other } => {
            require(
                check.side(&one)? != check.side(&other)?,
                "the certificate must compare two different values, but it refers to the same \
                 value twice",
            )?;
            require(
                check.before(one.returned_first, other.began_last),
                "the certificate does not show that the register held the first of its two values \
                 before the second",
            )?;
            require(
                check.before(other.returned_first, one.began_last),
                "the certificate does not show that the register held the second of its two \
                 values before the first",
            )
        }
    }
}

fn returned_before(history: &History, operation: &Operation, time_ns: u64) -> bool {
    operation
        .returned_ns()
        .is_some_and(|returned_ns| returned_ns.saturating_add(history.clock_error_ns()) < time_ns)
}

struct Check<'a> {
    history: &'a History,
    key: Option<KeyId>,
    /// The operations that wrote, or may have written, each value.
    writers: FxHashMap<ValueId, Vec<Place>>,
    /// The failed operations that tried to write each value.
    refused: FxHashMap<ValueId, Vec<Place>>,
}

/// One link of a chain traced backwards: the only writer of a value and, for a compare-and-set, the
/// value it replaced.
struct Step {
    write: Place,
    found: Option<ValueId>,
}

/// The point where tracing a chain of writers backwards stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// A plain write, or the initial write of null.
    Write,
    /// A value that was never written.
    Unwritten(ValueId),
    /// A value that the trace has already visited.
    Circle,
}

impl<'a> Check<'a> {
    fn of(history: &'a History, key: Option<KeyId>) -> Result<Check<'a>, Rejection> {
        let mut writers: FxHashMap<ValueId, Vec<Place>> =
            FxHashMap::from_iter([(ValueId::NULL, vec![Place::INITIAL])]);
        let mut refused: FxHashMap<ValueId, Vec<Place>> = FxHashMap::default();
        let operations =
            (0..).zip(&history.operations).filter(|(_, operation)| operation.key == key);
        for (place, operation) in operations {
            let meaning = Meaning::of(history, operation);
            require(
                meaning != Meaning::Foreign,
                "the key has an operation that a register does not support",
            )?;
            if let Some(value) = meaning.written() {
                writers.entry(value).or_default().push(Place::of(place));
            }
            let asked = match operation.f {
                Function::Cas => history.values.pair(operation.argument).map(|(_, new)| new),
                Function::Write => Some(operation.argument),
                _ => None,
            };
            if let Some(value) = asked.filter(|_| operation.outcome == Outcome::Fail) {
                refused.entry(value).or_default().push(Place::of(place));
            }
        }
        Ok(Check { history, key, writers, refused })
    }

    fn operation(&self, place: Place) -> Result<Option<&Operation>, Rejection> {
        let Some(place) = place.operation() else { return Ok(None) };
        let operation = self
            .history
            .operations
            .get(place)
            .ok_or(Rejection("the certificate refers to an operation that does not exist"))?;
        require(
            operation.key == self.key,
            "the certificate refers to an operation on another key",
        )?;
        Ok(Some(operation))
    }

    fn meaning(&self, place: Place) -> Result<Meaning, Rejection> {
        self.operation(place)?;
        Ok(Meaning::at(self.history, place))
    }

    /// Returns the value that the operation observed, or an error if it observed none.
    fn found(&self, place: Place) -> Result<ValueId, Rejection> {
        self.meaning(place)?.found().ok_or(Rejection(
            "the certificate refers to an operation as a read, but it observed no value",
        ))
    }

    /// Returns the value that the operation wrote, or an error if it wrote none.
    fn left(&self, place: Place) -> Result<ValueId, Rejection> {
        self.meaning(place)?.written().ok_or(Rejection(
            "the certificate refers to an operation as a write, but it wrote no value",
        ))
    }

    fn only_writer(&self, value: ValueId) -> Result<Place, Rejection> {
        match self.writers.get(&value).map(Vec::as_slice) {
            Some(&[writer]) => Ok(writer),
            _ => Err(Rejection(
                "the certificate relies on a value that was not written exactly once",
            )),
        }
    }

    /// Follows observed values back from `from` through their unique writers. If `from` took
    /// effect, so did every writer returned.
    fn back(&self, from: Place) -> Result<(Vec<Step>, End), Rejection> {
        let mut steps = Vec::new();
        let mut seen = FxHashSet::default();
        let mut found = match self.meaning(from)? {
            Meaning::Saw(value) => value,
            Meaning::Replaced(expected, _)
                if self.operation(from)?.is_some_and(|cas| cas.outcome == Outcome::Ok) =>
            {
                steps.push(Step { write: from, found: Some(expected) });
                expected
            }
            Meaning::Wrote(_) => {
                steps.push(Step { write: from, found: None });
                return Ok((steps, End::Write));
            }
            _ => {
                return Err(Rejection(
                    "the certificate relies on an operation that may not have taken effect",
                ));
            }
        };
        loop {
            if !seen.insert(found) {
                return Ok((steps, End::Circle));
            }
            if !self.writers.contains_key(&found) {
                return Ok((steps, End::Unwritten(found)));
            }
            let write = self.only_writer(found)?;
            let Meaning::Replaced(expected, _) = self.meaning(write)? else {
                steps.push(Step { write, found: None });
                return Ok((steps, End::Write));
            };
            steps.push(Step { write, found: Some(expected) });
            found = expected;
        }
    }

    /// Returns whether a chain of at least one link leads from the value that `first` wrote or
    /// observed to `then`.
    fn leads(&self, first: Place, then: Place) -> Result<bool, Rejection> {
        let (steps, _) = self.back(then)?;
        let replaced = steps.iter().any(|step| {
            step.found.is_some() && step.found == self.meaning(first).ok().and_then(Meaning::found)
        });
        let wrote = steps.iter().any(|step| step.write == first && first != then);
        Ok(wrote || (replaced && matches!(self.meaning(first)?, Meaning::Saw(_))))
    }

    fn happened(&self, place: Place, shown_by: Place) -> Result<bool, Rejection> {
        let known =
            self.operation(place)?.is_none_or(|operation| operation.outcome != Outcome::Unknown);
        Ok(known || self.back(shown_by)?.0.iter().any(|step| step.write == place))
    }

    /// Checks that the operations of `side` belong to one chain. Returns the chain's first write
    /// and its value.
    fn side(&self, side: &Side) -> Result<(Place, ValueId), Rejection> {
        let value = self.left(side.write)?;
        for place in [side.returned_first, side.began_last] {
            if place == side.write {
                continue;
            }
            let from =
                if self.happened(place, place).unwrap_or(false) { place } else { side.shown_by };
            require(
                self.happened(place, from)?,
                "the certificate relies on an operation without showing that the operation took \
                 effect",
            )?;
            let (steps, end) = self.back(from)?;
            let begins =
                end == End::Write && steps.last().is_some_and(|step| step.write == side.write);
            require(
                begins,
                "the certificate cites an operation as evidence for a value that the operation \
                 did not observe",
            )?;
        }
        Ok((side.write, value))
    }

    fn before(&self, first: Place, then: Place) -> bool {
        let (Ok(first), Ok(Some(then))) = (self.operation(first), self.operation(then)) else {
            return false;
        };
        first.is_none_or(|first| returned_before(self.history, first, then.invoked_ns))
    }
}
