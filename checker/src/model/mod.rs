//! Defines [`Model`], the sequential specification of an object: how it behaves when its operations
//! run one at a time.
//!
//! A model converts an operation of the history into its own type (`read`), and returns the state
//! after it or rejects its result (`step`). The [`general`](crate::linearizability::general) search
//! needs nothing more; the provided methods make it faster or its witnesses smaller. States are
//! immutable values with no undo. Each distinct state is interned once, so repeating a step costs
//! one look-up, whatever the state's size.
//!
//! The [crate's first page](crate#write-a-model) has a complete example. Workloads such as the bank
//! need no order of operations, and are checked in [`invariants`](crate::invariants) instead.

use std::hash::Hash;

use crate::history::History;
use crate::history::operation::{Operation, Outcome};

mod counter;
mod external;
mod kv;
mod lists;
mod mutex;
mod object_store;
mod queue;
mod register;

mod reporting_set;
mod returning_counter;

mod set;

pub use self::counter::{CounterModel, CounterOp};
pub use self::external::ExternalModel;
pub(crate) use self::external::{
    final_and_overwritten_extra_fields, operation_json, standard_fields,
};
pub(crate) use self::kv::InPlaceKvModel;
pub use self::kv::{KvModel, KvOp};
pub(crate) use self::lists::{ListAppendModel, is_list_append_txn};
pub use self::mutex::{MutexModel, MutexOp};
pub(crate) use self::object_store::ObjectStoreModel;
pub use self::queue::{QueueModel, QueueOp};
pub use self::register::{CasRegisterModel, RegisterModel, RegisterOp};

pub(crate) use self::reporting_set::{ReportingSetModel, has_set_change_results};
pub(crate) use self::returning_counter::{
    AdditionResultClassifier, FetchAddCounterModel, result_differs_from_argument,
};
pub use self::set::{SetModel, SetOp};
pub use crate::history::models::{ModelChoice, ModelValue, RegisterGuarantees};

/// Error for an operation whose function or value shape the model does not support. The verdict on
/// its object is `unknown`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnsupportedOperation;

/// One operation of a history with its values decoded, as passed to a model.
#[derive(Debug, Clone)]
pub struct ModelCall<'a> {
    /// The function name, such as `read` or `enqueue`.
    pub f: &'a str,
    /// The key of the object acted on, if any.
    pub key: Option<&'a str>,
    /// The argument given at invocation.
    pub argument: ModelValue,
    /// Whether the operation succeeded, failed or is indeterminate.
    pub outcome: Outcome,
    /// The value that the operation returned. `None` if its outcome is unknown, or if it failed
    /// without reporting a value.
    pub seen: Option<ModelValue>,
    /// The error kind, such as `mismatch`.
    pub error: Option<&'a str>,
}

impl<'a> ModelCall<'a> {
    /// Decodes `operation`, looking up its names and values in `history`.
    pub fn from_operation(history: &'a History, operation: &Operation) -> ModelCall<'a> {
        let seen = match operation.outcome {
            Outcome::Ok => Some(
                operation
                    .observed()
                    .map_or(ModelValue::Null, |seen| ModelValue::from_id(history, seen)),
            ),
            Outcome::Fail => operation.observed().map(|seen| ModelValue::from_id(history, seen)),
            Outcome::Unknown => None,
        };
        ModelCall {
            f: history.function(operation),
            key: history.key(operation),
            argument: ModelValue::from_id(history, operation.argument),
            outcome: operation.outcome,
            seen,
            error: history.error_kind(operation),
        }
    }
}

/// The objects that an operation acts on. Objects are checked independently, because
/// linearizability is local (Herlihy and Wing 1990, theorem 1; Horn and Kroening 2015 for parts of
/// an object).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationScope {
    /// The object that the operation's key names.
    Key,
    /// The operation touches only one independent element of its key's object, such as one member
    /// of a set.
    Member(ModelValue),
    /// All the objects with these keys, atomically.
    Keys(Vec<String>),
    /// The operation may touch any object, for example because its keys cannot be determined.
    Any,
}

/// The sequential specification of an object, against which linearizability is checked.
pub trait Model {
    /// An operation in the model's own terms, including its result. Equal operations are
    /// interchangeable.
    type Op: Clone + Eq + Hash;
    /// The object's contents between operations.
    type State: Eq + Hash;

    /// Returns the model's name as used on the command line.
    fn name(&self) -> &'static str;

    /// Converts a successful or indeterminate call into an operation of this model. For an
    /// indeterminate call, `call.seen` is `None`. Returns `None` if the call neither changes nor
    /// observes the object.
    ///
    /// # Errors
    /// [`UnsupportedOperation`] if the model has no such operation.
    fn read(&self, call: &ModelCall<'_>) -> Result<Option<Self::Op>, UnsupportedOperation>;

    /// Returns the object's state before any operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after `op`, or `None` if `op` could not have had its result in `state`.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// Applies [`step`](Model::step) in place, for replaying long histories with large states.
    /// Returns whether `op` is allowed; if not, `state` is unspecified.
    fn advance(&self, state: &mut Self::State, op: &Self::Op) -> bool {
        match self.step(state, op) {
            Some(after) => {
                *state = after;
                true
            }
            None => false,
        }
    }

    /// Converts a call that definitely failed into the operation that its failure implies. For
    /// example, a compare-and-set that fails with a mismatch acts as a read. The default is `None`,
    /// which ignores the call.
    fn failed(&self, call: &ModelCall<'_>) -> Option<Self::Op> {
        let _ = call;
        None
    }

    /// Returns which objects `call` acts on. The default is the single object that its key names.
    fn touches(&self, call: &ModelCall<'_>) -> OperationScope {
        let _ = call;
        OperationScope::Key
    }

    /// Returns whether `op` is read-only. Removing a read-only operation keeps a history
    /// linearizable, so it may be dropped when a witness is minimised.
    fn observes(&self, op: &Self::Op) -> bool {
        let _ = op;
        false
    }

    /// Returns the values that `op` involves, such as queue elements, so that a witness can be
    /// minimised value by value. Implement this only if a linearizable history stays linearizable
    /// when all operations on one value are removed.
    fn values(&self, op: &Self::Op) -> Vec<ModelValue> {
        let _ = op;
        Vec::new()
    }

    /// Returns `op` with only the values that satisfy `kept`, or `None` if none is left. Used to
    /// shrink a witness value by value, such as by dropping a queue element.
    fn project(&self, op: &Self::Op, kept: &dyn Fn(&ModelValue) -> bool) -> Option<Self::Op> {
        let _ = kept;
        Some(op.clone())
    }

    /// Returns the bytes that `state` occupies, including heap data, for the memory budget.
    fn state_bytes(&self, state: &Self::State) -> usize {
        size_of_val(state)
    }
}
