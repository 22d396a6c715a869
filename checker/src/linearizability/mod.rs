//! Checks that each key of a history is linearizable: that every operation could have taken effect
//! atomically between its invocation and its return.
//!
//! Keys are checked independently, because linearizability is local: a history is linearizable
//! exactly if each object's subhistory is (Herlihy and Wing 1990, theorem 1). One of two algorithms
//! is chosen per key:
//!
//! - **zones** (A), if all written values are unique, as in Squall's workloads. A read then
//!   identifies its write, and the operations of one value form a contiguous block in any
//!   linearization. The blocks can be ordered unless two must each precede the other, which one
//!   sort detects. Compare-and-sets link blocks into chains. Failed ones that report no observed
//!   value are inserted afterwards (`failed_cas`); if one fits nowhere, a short segment of the
//!   order around it is reordered (`repair`).
//! - **frontier** (B), for any other register: a sweep through time that tracks every possible
//!   state, linearizes an operation only when a return requires it, and prunes dominated states.
//!
//! Each algorithm's module header argues its correctness. A [`certificate`] proves a violation and
//! an `order` proves validity; [`RegisterProof`] serialises either, [`verify_proof()`] checks it and
//! [`witness`] explains it to a person. The general search (Wing and Gong 1993) is exponential in
//! the concurrency where one sort suffices, so [`general`] uses it only for the other models.
//!
//! **Intervals are closed.** An operation that returns at time t is concurrent with one invoked at
//! t, because two threads can read the same clock value in either order. Every comparison of a
//! return with an invocation is therefore strict, and at equal times invocations are swept before
//! returns; see [`history`](crate::history).
//!
//! **Termination.** The frontier solves an NP-complete problem, so its work is limited by a count
//! ([`Budget`]), never by time. If the budget runs out, the verdict is
//! [`Unknown`](Verdict::Unknown), with the time span where the search stopped and how far the key
//! is proved.
//!
//! ```
//! use squall_checker::history::History;
//! use squall_checker::linearizability::{Options, check_objects, first_object_violation};
//! use squall_checker::model::ModelChoice;
//!
//! let file = br#"{"time":10,"type":"invoke","process":3,"f":"write","value":17}
//! {"time":20,"type":"ok","process":3,"f":"write","value":17}
//! {"time":30,"type":"invoke","process":5,"f":"read"}
//! {"time":40,"type":"ok","process":5,"f":"read","value":null}"#;
//! let history = History::read(&file[..])?;
//! let results = check_objects(&history, ModelChoice::Register, &Options::default());
//! let violation = first_object_violation(&results).expect("17 was lost");
//! let witness = violation.witness(&history, ModelChoice::Register);
//! println!("{}", witness.expect("a violation has a witness").text());
//! # Ok::<(), squall_checker::history::error::HistoryReadError>(())
//! ```

mod budget;
mod client_order;
mod effect;
mod failed_cas;
mod frontier;
mod key;
pub(crate) mod model_variants;
mod nearly_sorted;
mod object_proof;
mod objects;
mod order;
mod repair;
mod scheduler;
#[cfg(test)]
pub(crate) mod tests;
mod time;
mod value_index;
mod verify_proof;
mod window;
mod zones;

pub mod certificate;
pub mod general;
pub mod proof;
pub mod verify;
pub mod witness;

pub use self::budget::{Budget, SearchCutoff, SearchStopCallback};
pub use self::certificate::{Certificate, ConflictingValueOps};
pub(crate) use self::client_order::finds_order_of_all_clients;
pub(crate) use self::effect::RegisterEffect;
pub use self::object_proof::ObjectProof;
pub use self::objects::{ObjectResult, check_objects, first_object_violation};
pub use self::proof::RegisterProof;
pub use self::time::RegisterOpRef;
pub use self::verify_proof::{ProofConclusion, verify_proof};
pub(crate) use self::witness::has_multi_key_transactions;
pub use self::witness::{FailingOperation, LinearizabilityWitness, WitnessRow};

use self::effect::RegisterHistory;
use self::key::KeyVerdict;
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::operation::KeyId;
use crate::parallel;
use crate::verdict::Verdict;

/// Budget, parallelism and cancellation of a linearizability check.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// Limit on the work and memory spent on one key.
    pub budget: Budget,
    /// Maximum number of threads, 1 by default. They check different keys, or share a single key.
    /// The result does not depend on this number.
    pub threads: usize,
    /// Polled about every millisecond. Once it returns true, undecided keys are reported as
    /// unknown.
    pub stop: Option<SearchStopCallback<'a>>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Options { budget: Budget::default(), threads: 1, stop: None }
    }
}

/// Result of checking one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyResult {
    /// The key, or `None` for the keyless operations, which are checked as one object.
    pub key: Option<KeyId>,
    /// Number of operations on the key, whatever their outcome.
    pub operations: usize,
    /// Name of the algorithm that produced the verdict. `zones` is used if all written values are
    /// unique, and the slower `frontier` search otherwise.
    ///
    /// `zones` also runs that search on short stretches of the history, around failed
    /// compare-and-sets that do not report the value they found.
    pub algorithm: &'static str,
    /// [`Valid`](Verdict::Valid), [`Unknown`](Verdict::Unknown) or [`Invalid`](Verdict::Invalid).
    pub verdict: Verdict,
    /// Reason for an unknown verdict, in lower case, without a full stop.
    pub reason: Option<String>,
    /// The limit at which the search gave up, if that is why the verdict is unknown.
    pub cutoff: Option<SearchCutoff>,
    /// Proof of the violation, if the verdict is invalid.
    pub certificate: Option<Certificate>,
    /// For a violation, the time at which the last operation of its proof returned.
    pub certain_ns: Option<u64>,
}

/// Checks some operations of one register, and returns the counterexample if they are invalid.
pub(crate) fn check_register_operations(
    history: &History,
    indices: &[u32],
    options: &Options<'_>,
) -> Option<LinearizabilityWitness> {
    let key = history.operations[*indices.first()? as usize].key;
    let registers = RegisterHistory::new(history, options.threads);
    let KeyVerdict::Invalid(certificate) = key::check_register(&registers, indices, options).1
    else {
        return None;
    };
    Some(LinearizabilityWitness::from_certificate(history, key, certificate))
}

/// Preprocesses the history once for all keys. Returns its register view and each key's operations.
fn index_history(history: &History, threads: usize) -> (RegisterHistory<'_>, OperationsByKey) {
    let threads = parallel::effective_threads(threads, history.operations.len());
    parallel::join(
        threads,
        || RegisterHistory::new(history, threads),
        || OperationsByKey::new(history),
    )
}

fn check_key(
    registers: &RegisterHistory<'_>,
    key: Option<KeyId>,
    op_indices: &[u32],
    options: &Options<'_>,
) -> KeyResult {
    let history = registers.history();
    let (algorithm, outcome) = key::check_register(registers, op_indices, options);
    let cutoff = match outcome {
        KeyVerdict::Unknown { cutoff, .. } => cutoff,
        _ => None,
    };
    let (verdict, reason, certificate) = match outcome {
        KeyVerdict::Valid(_) => (Verdict::Valid, None, None),
        KeyVerdict::Unknown { reason, .. } => (Verdict::Unknown, Some(reason), None),
        KeyVerdict::Invalid(certificate) => (Verdict::Invalid, None, Some(certificate)),
    };
    let certain_ns =
        certificate.as_ref().and_then(|certificate| certificate.violation_time_ns(history));
    let result = KeyResult {
        key,
        operations: op_indices.len(),
        algorithm,
        verdict,
        reason,
        cutoff,
        certificate,
        certain_ns,
    };
    #[cfg(test)]
    tests::verification::assert_proof_verifies(registers, op_indices, &result, options);
    result
}
