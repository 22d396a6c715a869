//! Verifies a proof file: replays the orders, checks the claims and windows, and ensures that no
//! operation is omitted. It never searches the whole history.
//!
//! It shares with the checker only the [`Model`] semantics, the operations' intervals and the
//! verifiers of single certificates. Register orders too are replayed through the model, which the
//! register algorithms do not use. It makes one pass over the history and one over the proof.

use std::borrow::Cow;

use rustc_hash::{FxHashMap, FxHashSet};

use super::general::{to_model_op, verify_violation};
use super::model_variants::{do_additions_return_values, has_lists};
use super::object_proof::ObjectProof;
use super::verify as registers;
use crate::history::History;
use crate::history::interval::interval;
use crate::history::operation::{KeyId, Operation};
use crate::history::ties::ClientTies;
use crate::model::{
    CasRegisterModel, CounterModel, FetchAddCounterModel, InPlaceKvModel, ListAppendModel, Model,
    ModelCall, ModelChoice, ModelValue, MutexModel, OperationScope, QueueModel, RegisterModel,
    ReportingSetModel, SetModel, has_set_change_results,
};
use crate::verdict::Verdict;

/// The conclusion that a verified proof file supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProofConclusion {
    /// The history is linearizable: the proofs give a valid linearization of every object.
    Valid,
    /// This many objects are proved not linearizable.
    Invalid(usize),
    /// The proofs are inconclusive, because they do not cover the whole history. The string
    /// describes the first part that is not covered.
    Open(String),
}

/// An error found while verifying a proof file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct ProofError {
    /// Zero-based index of the proof that failed verification. `None` if no single proof is to
    /// blame, as when an operation is missing.
    pub proof: Option<usize>,
    /// The error message, in lower case, without a full stop.
    pub why: String,
}

/// Replays the proofs of all objects of a history.
///
/// # Errors
/// If a proof does not hold, or an object's order omits one of its operations.
pub fn verify_proof(
    history: &History,
    choice: ModelChoice,
    proofs: &[ObjectProof],
) -> Result<ProofConclusion, ProofError> {
    match choice {
        ModelChoice::Register => {
            ProofFileVerifier::new(history, &RegisterModel, choice).verify_all(proofs)
        }
        ModelChoice::CasRegister => {
            ProofFileVerifier::new(history, &CasRegisterModel, choice).verify_all(proofs)
        }
        ModelChoice::Kv if has_lists(history) => {
            ProofFileVerifier::new(history, &ListAppendModel, choice).verify_all(proofs)
        }
        ModelChoice::Kv => {
            ProofFileVerifier::new(history, &InPlaceKvModel, choice).verify_all(proofs)
        }
        ModelChoice::Counter if do_additions_return_values(history) => {
            // Adds return either the new value or the old one, consistently throughout.
            let replay = |after| {
                ProofFileVerifier::new(history, &FetchAddCounterModel::new(history, after), choice)
                    .verify_all(proofs)
            };
            replay(true).or_else(|_| replay(false))
        }
        ModelChoice::Counter | ModelChoice::PlainCounter => {
            ProofFileVerifier::new(history, &CounterModel, choice).verify_all(proofs)
        }
        ModelChoice::Set if has_set_change_results(history) => {
            ProofFileVerifier::new(history, &ReportingSetModel, choice).verify_all(proofs)
        }
        ModelChoice::Set => ProofFileVerifier::new(history, &SetModel, choice).verify_all(proofs),
        ModelChoice::Queue => {
            ProofFileVerifier::new(history, &QueueModel, choice).verify_all(proofs)
        }
        ModelChoice::Mutex => {
            ProofFileVerifier::new(history, &MutexModel, choice).verify_all(proofs)
        }
        _ => Err(ProofError {
            proof: None,
            why: format!(
                "the model `{}` checks invariants instead of an order of operations, so there is \
                 no proof to replay",
                choice.name()
            ),
        }),
    }
}

/// The data that an operation accesses: a key and, optionally, one member of it, such as a set
/// element. A proof file may contain at most one linearization for each.
#[derive(PartialEq, Eq, Hash)]
struct TouchedObject<'a>(Option<Cow<'a, str>>, Option<ModelValue>);

struct ProofFileVerifier<'a, M: Model> {
    history: &'a History,
    model: &'a M,
    choice: ModelChoice,
    /// For each operation of the history, whether it appeared in a linearization verified so far.
    used: Vec<bool>,
    /// Index of the proof whose order covers each object.
    owners: FxHashMap<TouchedObject<'a>, usize>,
}

impl<'a, M: Model> ProofFileVerifier<'a, M> {
    fn new(history: &'a History, model: &'a M, choice: ModelChoice) -> Self {
        ProofFileVerifier {
            history,
            model,
            choice,
            used: vec![false; history.operations.len()],
            owners: FxHashMap::default(),
        }
    }

    fn verify_all(mut self, proofs: &[ObjectProof]) -> Result<ProofConclusion, ProofError> {
        let (mut invalid, mut gap) = (0, None);
        for (number, proof) in proofs.iter().enumerate() {
            let error = |why: String| ProofError { proof: Some(number), why };
            match proof.verdict() {
                Verdict::Valid => {
                    let order = proof.order().ok_or_else(|| {
                        error(
                            "the proof's verdict is valid, but it contains no order of operations"
                                .into(),
                        )
                    })?;
                    self.verify_linearization(number, order).map_err(error)?;
                }
                Verdict::Invalid => {
                    match self.verify_counterexample_with_ties(proof).map_err(error)? {
                        None => invalid += 1,
                        Some(reason) => gap = gap.or(Some(reason)),
                    }
                }
                Verdict::Unknown => {
                    gap = gap.or_else(|| {
                        Some(format!(
                            "{}: {}",
                            proof.name(),
                            proof.reason().unwrap_or("no reason given")
                        ))
                    });
                }
                other => return Err(error(format!("`{other}` is not a verdict"))),
            }
        }
        let uncovered = self.check_no_operation_is_omitted()?;
        Ok(match (invalid, gap.or(uncovered)) {
            (0, None) => ProofConclusion::Valid,
            (0, Some(gap)) => ProofConclusion::Open(gap),
            (invalid, _) => ProofConclusion::Invalid(invalid),
        })
    }

    /// Replays one order, checking that each operation appears once, respects real time and is
    /// allowed by the model.
    fn verify_linearization(&mut self, proof_index: usize, order: &[usize]) -> Result<(), String> {
        let mut state = self.model.initial();
        let mut latest_ns = i64::MIN;
        for &index in order {
            let reject = |what: &str| Err(format!("operation {index} {what}"));
            let Some(operation) = self.history.operations.get(index) else {
                return reject("does not exist");
            };
            let call = ModelCall::from_operation(self.history, operation);
            let Ok(Some(op)) = to_model_op(self.model, &call) else {
                return reject(
                    "neither changes nor observes the object, or is not supported by the model",
                );
            };
            if std::mem::replace(&mut self.used[index], true) {
                return reject("is listed twice in the proof");
            }
            for touched in objects_accessed_by(self.model, &call) {
                if *self.owners.entry(touched).or_insert(proof_index) != proof_index {
                    return reject(
                        "belongs to an object that a different order in the proof already covers",
                    );
                }
            }
            let (invoked_ns, returned_ns) = interval(self.history, operation);
            latest_ns = latest_ns.max(invoked_ns);
            if returned_ns < latest_ns {
                return reject("is placed after an operation that began after it had returned");
            }
            if !self.model.advance(&mut state, &op) {
                return reject("is not allowed by the model at its position in the order");
            }
        }
        Ok(())
    }

    /// A counterexample may also rest on a client's own order at equal times.
    fn verify_counterexample_with_ties(
        &self,
        proof: &ObjectProof,
    ) -> Result<Option<String>, String> {
        self.verify_counterexample(proof).or_else(|error| {
            let verify = |it: History| {
                ProofFileVerifier::new(&it, self.model, self.choice)
                    .verify_counterexample(proof)
                    .ok()
            };
            ClientTies::from_history(self.history)
                .and_then(|it| it.proved_orders().find_map(verify))
                .ok_or(error)
        })
    }

    /// Verifies a proof that an object is not linearizable. Returns `Ok(Some(reason))` if the
    /// counterexample is too large to verify by brute force.
    fn verify_counterexample(&self, proof: &ObjectProof) -> Result<Option<String>, String> {
        let indices = match proof {
            ObjectProof::Register(proof) => {
                proof.certificate.as_ref().map(|certificate| certificate.operations())
            }
            ObjectProof::Other(proof) => proof.operations(),
        };
        let indices =
            indices.ok_or("the proof's verdict is invalid, but it contains no evidence")?;
        let first = indices.first().and_then(|&index| self.history.operations.get(index));
        let key = first.ok_or("the proof refers to no operation of this history")?.key;
        // An unsupported operation could explain anything in its object, or in any object if it has
        // no key.
        let unsupported = |operation: &&Operation| {
            let call = ModelCall::from_operation(self.history, operation);
            to_model_op(self.model, &call).is_err()
                && (operation.key.is_none()
                    || operation.key == key
                    || self.choice == ModelChoice::Kv)
        };
        if let Some(unsupported) = self.history.operations.iter().find(unsupported) {
            return Err(format!(
                "line {} has an operation that the model does not support",
                unsupported.invoke_line()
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
                if self.is_used_by_transaction(key) {
                    return Err(
                        "the proof covers a single key, but multi-key transactions also use that \
                         key"
                        .into(),
                    );
                }
                let certificate =
                    proof.certificate.as_ref().ok_or("the proof contains no certificate")?;
                registers::verify_certificate(self.history, key, certificate)
                    .map_err(|error| error.to_string())?;
                Ok(None)
            }
            ObjectProof::Other(proof) => {
                verify_violation(self.history, self.model, self.choice, proof)
            }
        }
    }

    /// Returns whether a transaction touches `key`, which then cannot be checked as a separate
    /// register.
    fn is_used_by_transaction(&self, key: Option<KeyId>) -> bool {
        let name = key.and_then(|key| self.history.keys.get(key.index()));
        self.choice == ModelChoice::Kv
            && self.history.operations.iter().any(|operation| {
                let call = ModelCall::from_operation(self.history, operation);
                let is_relevant = || matches!(to_model_op(self.model, &call), Ok(Some(_)));
                let has_key =
                    |names: &[String]| names.iter().any(|other| Some(other.as_str()) == name);
                matches!(self.model.touches(&call), OperationScope::Keys(names) if has_key(&names))
                    && is_relevant()
            })
    }

    /// Checks that the linearizations omit no operation that took effect.
    ///
    /// An omission is an error if the operation's object has a linearization. If the object has
    /// none, the proof is merely incomplete, and `Ok(Some(message))` describes the first such
    /// operation.
    fn check_no_operation_is_omitted(&self) -> Result<Option<String>, ProofError> {
        for touched in self.owners.keys() {
            let TouchedObject(key, part) = touched;
            let whole = TouchedObject(key.clone(), None);
            if part.is_some()
                && self.owners.get(&whole).is_some_and(|owner| *owner != self.owners[touched])
            {
                let why =
                    "the proof has separate orders for an object and for a part of that object"
                        .to_owned();
                return Err(ProofError { proof: None, why });
            }
        }
        let keys: FxHashSet<&Option<Cow<'_, str>>> =
            self.owners.keys().map(|TouchedObject(key, _)| key).collect();
        let has_order = |touched: &TouchedObject<'_>| match touched {
            TouchedObject(key, None) => keys.contains(key),
            part => {
                self.owners.contains_key(part)
                    || self.owners.contains_key(&TouchedObject(part.0.clone(), None))
            }
        };
        let mut uncovered = None;
        for (index, operation) in
            self.history.operations.iter().enumerate().filter(|(index, _)| !self.used[*index])
        {
            let call = ModelCall::from_operation(self.history, operation);
            let required = match to_model_op(self.model, &call) {
                Ok(None) => continue,
                Ok(Some(_)) => interval(self.history, operation).1 != i64::MAX,
                Err(_) => true,
            };
            if !required {
                continue;
            }
            let line = operation.invoke_line();
            if objects_accessed_by(self.model, &call).iter().any(has_order) {
                let why = format!(
                    "operation {index}, on line {line}, took effect but is missing from the \
                     proof's order for its object"
                );
                return Err(ProofError { proof: None, why });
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

fn objects_accessed_by<'a, M: Model>(model: &M, call: &ModelCall<'a>) -> Vec<TouchedObject<'a>> {
    let key = || call.key.map(Cow::Borrowed);
    match model.touches(call) {
        OperationScope::Key | OperationScope::Any => vec![TouchedObject(key(), None)],
        OperationScope::Member(value) => vec![TouchedObject(key(), Some(value))],
        OperationScope::Keys(names) => {
            names.into_iter().map(|name| TouchedObject(Some(name.into()), None)).collect()
        }
    }
}

/// Finds the objects that the operations at `indices` access, and returns the indices of all
/// operations on those objects.
pub(super) fn operations_on_same_objects<'a, M: Model>(
    history: &'a History,
    model: &M,
    indices: &[usize],
) -> Vec<u32> {
    let objects = |operation: &'a Operation| {
        objects_accessed_by(model, &ModelCall::from_operation(history, operation))
    };
    let named = indices.iter().filter_map(|&index| history.operations.get(index));
    let own: FxHashSet<TouchedObject<'_>> = named.flat_map(objects).collect();
    let related = (0..)
        .zip(&history.operations)
        .filter(|(_, operation)| objects(operation).iter().any(|touched| own.contains(touched)));
    related.map(|(index, _)| index).collect()
}
