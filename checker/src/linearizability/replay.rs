//! Verifies a proof file: replays the orders, checks the claims and windows, and ensures that no
//! operation is omitted. It never searches the whole history.
//!
//! It shares with the checker only the [`Model`] semantics, the operations' intervals and the
//! verifiers of single certificates. Register orders too are replayed through the model, which the
//! register algorithms do not use. It makes one pass over the history and one over the proof.

use std::borrow::Cow;

use rustc_hash::{FxHashMap, FxHashSet};

use super::general::{claims_and_windows, meaning};
use super::object_proof::ObjectProof;
use super::told::{has_lists, returns_numbers};
use super::verify as registers;
use crate::history::History;
use crate::history::interval::interval;
use crate::history::operation::{KeyId, Operation};
use crate::model::{
    Call, CasRegister, Counter, KvInPlace, Lists, Model, ModelChoice, Mutex, Queue, Register,
    ReturningCounter, Set, Touches, Value,
};
use crate::verdict::Verdict;

/// The conclusion that a verified proof file supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proved {
    /// Every relevant operation appears in a valid linearization of its object.
    Valid,
    /// This many objects are proved not linearizable.
    Invalid(usize),
    /// The proofs do not cover the whole history. The text describes the first gap.
    Open(String),
}

/// An error found while verifying a proof file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct Wrong {
    /// Index of the faulty proof, from 0, or `None` if the fault is in the proofs as a whole.
    pub proof: Option<usize>,
    /// Description of the fault, in lower case, without a full stop.
    pub why: String,
}

/// Replays the proofs of all objects of a history.
///
/// # Errors
/// If a proof does not hold, or an object's order omits one of its operations.
pub fn replay(
    history: &History,
    choice: ModelChoice,
    proofs: &[ObjectProof],
) -> Result<Proved, Wrong> {
    match choice {
        ModelChoice::Register => Replay::of(history, &Register, choice).all(proofs),
        ModelChoice::CasRegister => Replay::of(history, &CasRegister, choice).all(proofs),
        ModelChoice::Kv if has_lists(history) => Replay::of(history, &Lists, choice).all(proofs),
        ModelChoice::Kv => Replay::of(history, &KvInPlace, choice).all(proofs),
        ModelChoice::Counter if returns_numbers(history) => {
            // Adds return either the new value or the old one, consistently throughout.
            let replay = |after| {
                Replay::of(history, &ReturningCounter::of(history, after), choice).all(proofs)
            };
            replay(true).or_else(|_| replay(false))
        }
        ModelChoice::Counter | ModelChoice::PlainCounter => {
            Replay::of(history, &Counter, choice).all(proofs)
        }
        ModelChoice::Set => Replay::of(history, &Set, choice).all(proofs),
        ModelChoice::Queue => Replay::of(history, &Queue, choice).all(proofs),
        ModelChoice::Mutex => Replay::of(history, &Mutex, choice).all(proofs),
        _ => Err(Wrong {
            proof: None,
            why: format!(
                "the model `{}` checks invariants instead of an order of operations, so there is \
                 no proof to replay",
                choice.name()
            ),
        }),
    }
}

/// An object (by key name) or one member of it. At most one order may cover it.
#[derive(PartialEq, Eq, Hash)]
struct Touched<'a>(Option<Cow<'a, str>>, Option<Value>);

struct Replay<'a, M: Model> {
    history: &'a History,
    model: &'a M,
    choice: ModelChoice,
    /// For each operation index, whether some order contains it.
    used: Vec<bool>,
    /// Index of the proof whose order covers each object.
    owners: FxHashMap<Touched<'a>, usize>,
}

impl<'a, M: Model> Replay<'a, M> {
    fn of(history: &'a History, model: &'a M, choice: ModelChoice) -> Self {
        Replay {
            history,
            model,
            choice,
            used: vec![false; history.operations.len()],
            owners: FxHashMap::default(),
        }
    }

    fn all(mut self, proofs: &[ObjectProof]) -> Result<Proved, Wrong> {
        let (mut invalid, mut open) = (0, None);
        for (number, proof) in proofs.iter().enumerate() {
            let wrong = |why: String| Wrong { proof: Some(number), why };
            match proof.verdict() {
                Verdict::Valid => {
                    let order = proof.order().ok_or_else(|| {
                        wrong(
                            "the proof's verdict is valid, but it contains no order of operations"
                                .into(),
                        )
                    })?;
                    self.order(number, order).map_err(wrong)?;
                }
                Verdict::Invalid => match self.refuted(proof).map_err(wrong)? {
                    None => invalid += 1,
                    Some(reason) => open = open.or(Some(reason)),
                },
                Verdict::Unknown => {
                    open = open.or_else(|| {
                        Some(format!(
                            "{}: {}",
                            proof.name(),
                            proof.reason().unwrap_or("no reason given")
                        ))
                    });
                }
                other => return Err(wrong(format!("`{other}` is not a verdict"))),
            }
        }
        let uncovered = self.covered()?;
        Ok(match (invalid, open.or(uncovered)) {
            (0, None) => Proved::Valid,
            (0, Some(open)) => Proved::Open(open),
            (invalid, _) => Proved::Invalid(invalid),
        })
    }

    /// Replays one order, checking that each operation appears once, respects real time and is
    /// allowed by the model.
    fn order(&mut self, number: usize, order: &[usize]) -> Result<(), String> {
        let mut state = self.model.initial();
        let mut latest_ns = i64::MIN;
        for &place in order {
            let no = |what: &str| Err(format!("operation {place} {what}"));
            let Some(operation) = self.history.operations.get(place) else {
                return no("does not exist");
            };
            let call = Call::of(self.history, operation);
            let Ok(Some(op)) = meaning(self.model, &call) else {
                return no(
                    "neither changes nor observes the object, or is not supported by the model",
                );
            };
            if std::mem::replace(&mut self.used[place], true) {
                return no("is listed twice in the proof");
            }
            for touched in touched(self.model, &call) {
                if *self.owners.entry(touched).or_insert(number) != number {
                    return no(
                        "belongs to an object that a different order in the proof already covers",
                    );
                }
            }
            let (invoked_ns, returned_ns) = interval(self.history, operation);
            latest_ns = latest_ns.max(invoked_ns);
            if returned_ns < latest_ns {
                return no("is placed after an operation that began after it had returned");
            }
            if !self.model.advance(&mut state, &op) {
                return no("is not allowed by the model at its position in the order");
            }
        }
        Ok(())
    }

    /// Checks the evidence of an invalid verdict. Returns a reason if it cannot be replayed.
    fn refuted(&self, proof: &ObjectProof) -> Result<Option<String>, String> {
        let places = match proof {
            ObjectProof::Register(proof) => {
                proof.certificate.as_ref().map(|certificate| certificate.operations())
            }
            ObjectProof::Other(proof) => proof.operations(),
        };
        let places = places.ok_or("the proof's verdict is invalid, but it contains no evidence")?;
        let first = places.first().and_then(|&place| self.history.operations.get(place));
        let key = first.ok_or("the proof refers to no operation of this history")?.key;
        // An unsupported operation could explain anything in its object, or in any object if it has
        // no key.
        let stranger = |operation: &&Operation| {
            let call = Call::of(self.history, operation);
            meaning(self.model, &call).is_err()
                && (operation.key.is_none()
                    || operation.key == key
                    || self.choice == ModelChoice::Kv)
        };
        if let Some(stranger) = self.history.operations.iter().find(stranger) {
            return Err(format!(
                "line {} has an operation that the model does not support",
                stranger.invoke_line()
            ));
        }
        match proof {
            ObjectProof::Register(proof) => {
                let named = proof
                    .key
                    .as_deref()
                    .map(|name| self.history.keys.find(name).and_then(KeyId::new));
                let key = named
                    .map(|key| key.ok_or("the proof's key does not occur in the history"))
                    .transpose()?;
                if self.spans(key) {
                    return Err(
                        "the proof covers a single key, but multi-key transactions also use that \
                         key"
                        .into(),
                    );
                }
                let certificate =
                    proof.certificate.as_ref().ok_or("the proof contains no certificate")?;
                registers::invalid(self.history, key, certificate)
                    .map_err(|error| error.to_string())?;
                Ok(None)
            }
            ObjectProof::Other(proof) => {
                claims_and_windows(self.history, self.model, self.choice, proof)
            }
        }
    }

    /// Returns whether a transaction touches `key`, which then cannot be checked as a separate
    /// register.
    fn spans(&self, key: Option<KeyId>) -> bool {
        let name = key.and_then(|key| self.history.keys.get(key.index()));
        self.choice == ModelChoice::Kv
            && self.history.operations.iter().any(|operation| {
                let call = Call::of(self.history, operation);
                let says_something = || matches!(meaning(self.model, &call), Ok(Some(_)));
                let has_key = |names: &[String]| names.iter().any(|of| Some(of.as_str()) == name);
                matches!(self.model.touches(&call), Touches::Keys(names) if has_key(&names))
                    && says_something()
            })
    }

    /// Looks for required operations that appear in no order. Fails if their object has an order,
    /// and otherwise describes the first one.
    fn covered(&self) -> Result<Option<String>, Wrong> {
        for touched in self.owners.keys() {
            let Touched(key, part) = touched;
            let whole = Touched(key.clone(), None);
            if part.is_some()
                && self.owners.get(&whole).is_some_and(|owner| *owner != self.owners[touched])
            {
                let why =
                    "the proof has separate orders for an object and for a part of that object"
                        .to_owned();
                return Err(Wrong { proof: None, why });
            }
        }
        let keys: FxHashSet<&Option<Cow<'_, str>>> =
            self.owners.keys().map(|Touched(key, _)| key).collect();
        let has_order = |touched: &Touched<'_>| match touched {
            Touched(key, None) => keys.contains(key),
            part => {
                self.owners.contains_key(part)
                    || self.owners.contains_key(&Touched(part.0.clone(), None))
            }
        };
        let mut uncovered = None;
        for (place, operation) in
            self.history.operations.iter().enumerate().filter(|(place, _)| !self.used[*place])
        {
            let call = Call::of(self.history, operation);
            let required = match meaning(self.model, &call) {
                Ok(None) => continue,
                Ok(Some(_)) => interval(self.history, operation).1 != i64::MAX,
                Err(_) => true,
            };
            if !required {
                continue;
            }
            let line = operation.invoke_line();
            if touched(self.model, &call).iter().any(has_order) {
                let why = format!(
                    "operation {place}, on line {line}, took effect but is missing from the \
                     proof's order for its object"
                );
                return Err(Wrong { proof: None, why });
            }
            uncovered = uncovered.or_else(|| {
                Some(format!(
                    "the operation on line {line} does not appear in any order in the proof"
                ))
            });
        }
        Ok(uncovered)
    }
}

fn touched<'a, M: Model>(model: &M, call: &Call<'a>) -> Vec<Touched<'a>> {
    let key = || call.key.map(Cow::Borrowed);
    match model.touches(call) {
        Touches::Key | Touches::Any => vec![Touched(key(), None)],
        Touches::Member(value) => vec![Touched(key(), Some(value))],
        Touches::Keys(names) => {
            names.into_iter().map(|name| Touched(Some(name.into()), None)).collect()
        }
    }
}

/// Returns the indices of all operations that share an object with the operations at `indices`.
pub(super) fn related<'a, M: Model>(history: &'a History, model: &M, places: &[usize]) -> Vec<u32> {
    let of = |operation: &'a Operation| touched(model, &Call::of(history, operation));
    let named = places.iter().filter_map(|&place| history.operations.get(place));
    let own: FxHashSet<Touched<'_>> = named.flat_map(of).collect();
    let related = (0..)
        .zip(&history.operations)
        .filter(|(_, operation)| of(operation).iter().any(|touched| own.contains(touched)));
    related.map(|(place, _)| place).collect()
}
