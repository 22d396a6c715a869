//! Defines the sequential specification of a key-value store whose keys have ETags and can expire.
//!
//! The model stays deterministic by deciding as late as possible. A key expires only when an
//! operation needs it to be absent, and a value's ETag stays unknown until an operation names it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::{
    KvModel, KvOp, Model, ModelCall, ModelValue, OperationScope, RegisterOp, UnsupportedOperation,
};
use crate::history::History;
use crate::history::annotations::KeyMetadata;
use crate::history::operation::{MISMATCH, Operation, Outcome};
use crate::history::value_text::REAL_NULL;
use crate::history::values::ValueId;

/// The model of a key-value store with ETags and expiry, built for one history.
///
/// A [`ModelCall`] has no room for an operation's [`KeyMetadata`]. The model therefore checks a
/// [copy](ObjectStoreModel::replace_arguments_with_indices) of the history in which each argument
/// is the operation's index, and looks up the metadata by that index.
pub(crate) struct ObjectStoreModel {
    operations: Vec<Result<Option<ObjectStoreOp>, UnsupportedOperation>>,
    /// The value that a read of a missing key returns, normally null. If the history declares an
    /// initial value, null stands for that value, so a missing key gets a separate marker.
    missing_key_value: ModelValue,
    /// Maps (key, ETag) to the values that the history shows the key to have had under that ETag.
    values_by_tag: FxHashMap<(Arc<str>, Arc<str>), Vec<ModelValue>>,
    has_expiry: bool,
}

/// An operation on an [`ObjectStoreModel`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ObjectStoreOp {
    steps: Vec<SingleKeyStep>,
    /// Whether the store rejected the operation because a condition, such as an expected ETag, was
    /// not met.
    has_failed_precondition: bool,
    /// For a delete, the number of its keys that existed.
    n_removed: Option<i64>,
    /// Time at which the operation was invoked, or 0 if the history has no expiring keys. Times do
    /// not matter then, and without them the search can treat identical operations as
    /// interchangeable.
    invoked_ns: u64,
    returned_ns: u64,
}

/// The preconditions and the write of an operation for a single key. A multi-key operation has one
/// step per key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct SingleKeyStep {
    key: Arc<str>,
    requires_value: Option<ModelValue>,
    requires_presence: bool,
    requires_tag: Option<Arc<str>>,
    writes: Option<ModelValue>,
    new_tag: Option<Arc<str>>,
    expires_ns: Option<u64>,
}

/// The state of all keys that operations have touched.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct ObjectStoreState {
    objects: BTreeMap<Arc<str>, StoredObject>,
    /// The time that the store's clock has at least reached. When a key expires, this advances to
    /// its expiry time. An operation that completed earlier can then no longer be linearized.
    now_ns: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct StoredObject {
    value: ModelValue,
    tag: EtagState,
    expires_ns: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum EtagState {
    Known(Arc<str>),
    /// No operation has revealed the value's ETag yet. `excluded` holds the ETags that are ruled
    /// out: the previous value's, and any that failed a conditional request.
    Unknown {
        excluded: BTreeSet<Arc<str>>,
    },
}

impl StoredObject {
    fn with_unknown_etag(value: ModelValue) -> StoredObject {
        StoredObject {
            value,
            tag: EtagState::Unknown { excluded: BTreeSet::new() },
            expires_ns: None,
        }
    }
}

impl ObjectStoreModel {
    /// Builds the model for `history`. Operations for which `should_check` returns `false` are
    /// ignored.
    pub(crate) fn new(
        history: &History,
        should_check: impl Fn(&Operation) -> bool,
    ) -> ObjectStoreModel {
        let annotations = history.annotations();
        let has_expiry = annotations.is_some_and(|annotations| annotations.has_any_ttl());
        let none = KeyMetadata::default();
        let read = |operation: &Operation| {
            let detail = annotations.and_then(|it| it.metadata(operation)).unwrap_or(&none);
            match should_check(operation) {
                true => ObjectStoreOp::new(history, operation, detail, has_expiry),
                false => Ok(None),
            }
        };
        let operations: Vec<_> = history.operations.iter().map(read).collect();
        let mut values_by_tag: FxHashMap<_, Vec<ModelValue>> = FxHashMap::default();
        for op in operations.iter().flatten().flatten().filter(|op| !op.has_failed_precondition) {
            for step in &op.steps {
                let read = step.requires_tag.as_ref().zip(step.requires_value.as_ref());
                for (tag, value) in
                    step.new_tag.as_ref().zip(step.writes.as_ref()).into_iter().chain(read)
                {
                    values_by_tag
                        .entry((step.key.clone(), tag.clone()))
                        .or_default()
                        .push(value.clone());
                }
            }
        }
        let has_other_initial = history.initial.as_deref().is_some_and(|it| it != "\"\"");
        let absent =
            if has_other_initial { ModelValue::from_json(REAL_NULL) } else { ModelValue::Null };
        ObjectStoreModel { operations, missing_key_value: absent, values_by_tag, has_expiry }
    }

    /// Returns a copy of `history` in which the argument of operation number `i` is replaced by
    /// `i`. The model uses that number to look up the operation's ETags and expiry.
    pub(crate) fn replace_arguments_with_indices(history: &History) -> History {
        let mut indexed = history.clone();
        for (operation, index) in indexed.operations.iter_mut().zip(0..) {
            operation.argument = ValueId::from_integer(index).unwrap_or(ValueId::NULL);
        }
        indexed
    }

    fn op_for_call(
        &self,
        call: &ModelCall<'_>,
    ) -> Result<Option<&ObjectStoreOp>, UnsupportedOperation> {
        let index = call.argument.integer().and_then(|index| usize::try_from(index).ok());
        let operation =
            index.and_then(|index| self.operations.get(index)).ok_or(UnsupportedOperation)?;
        operation.as_ref().map(Option::as_ref).map_err(|foreign| *foreign)
    }

    /// Returns whether `object` has the value, existence and ETag that `step` requires. Returns
    /// `None` if the answer depends on the object's ETag, and that is not known yet.
    fn meets_preconditions(&self, step: &SingleKeyStep, object: &StoredObject) -> Option<bool> {
        let needs_key = step.requires_presence || step.requires_tag.is_some();
        if step.requires_value.as_ref().is_some_and(|value| *value != object.value)
            || (needs_key && object.value == self.missing_key_value)
        {
            return Some(false);
        }
        let Some(tag) = &step.requires_tag else { return Some(true) };
        match &object.tag {
            EtagState::Known(known) => Some(known == tag),
            EtagState::Unknown { excluded } => {
                let values = self.values_by_tag.get(&(step.key.clone(), tag.clone()));
                let is_possible = values.is_none_or(|values| values.contains(&object.value));
                (!is_possible || excluded.contains(tag)).then_some(false)
            }
        }
    }

    /// Lets `object` expire before `op` takes effect: deletes it and advances `now_ns` to its
    /// expiry time. Returns `None` if the object never expires, or expires only after `op`
    /// completed.
    fn try_expire_object(
        &self,
        object: &mut StoredObject,
        op: &ObjectStoreOp,
        now_ns: &mut u64,
    ) -> Option<()> {
        let expires_ns = object.expires_ns.filter(|expires_ns| *expires_ns <= op.returned_ns)?;
        *now_ns = expires_ns.max(*now_ns);
        *object = StoredObject::with_unknown_etag(self.missing_key_value.clone());
        Some(())
    }

    /// Expires keys of the multi-key delete `op` until only `n_deleted` exist, the number that the
    /// store reported deleting. Keys with the earliest expiry go first. Returns `None` if that
    /// count cannot be reached.
    fn expire_keys_before_delete(
        &self,
        state: &mut ObjectStoreState,
        op: &ObjectStoreOp,
        n_deleted: i64,
    ) -> Option<()> {
        let is_deleted = |key: &Arc<str>| op.steps.iter().any(|step| step.key == *key);
        for step in &op.steps {
            state
                .objects
                .entry(step.key.clone())
                .or_insert_with(|| StoredObject::with_unknown_etag(ModelValue::Null));
        }
        let objects = state
            .objects
            .iter_mut()
            .filter(|(key, it)| is_deleted(key) && it.value != self.missing_key_value);
        let mut present: Vec<&mut StoredObject> = objects.map(|(_, object)| object).collect();
        present.sort_by_key(|object| object.expires_ns.unwrap_or(u64::MAX));
        let n_expired = present.len().checked_sub(usize::try_from(n_deleted).ok()?)?;
        present
            .into_iter()
            .take(n_expired)
            .try_for_each(|it| self.try_expire_object(it, op, &mut state.now_ns))
    }
}

impl ObjectStoreOp {
    fn new(
        history: &History,
        operation: &Operation,
        metadata: &KeyMetadata,
        history_has_expiry: bool,
    ) -> Result<Option<ObjectStoreOp>, UnsupportedOperation> {
        let mut call = ModelCall::from_operation(history, operation);
        let is_conditional =
            call.f == "cas" || metadata.requires_presence || metadata.requires_tag.is_some();
        let is_refused = call.outcome == Outcome::Fail && call.seen.is_none();
        let op = match call.outcome {
            Outcome::Fail if !is_refused => KvModel.failed(&call),
            Outcome::Fail if is_conditional && call.error == Some(MISMATCH) => {
                KvModel.read(&call)?
            }
            Outcome::Fail => None,
            _ => KvModel.read(&call)?,
        };
        let Some(KvOp(micros)) = op else { return Ok(None) };
        // A failure that reports the current value is a plain read.
        let none = KeyMetadata::default();
        let metadata = if call.seen.take().is_some() && call.outcome == Outcome::Fail {
            &none
        } else {
            metadata
        };
        let (invoked_ns, error_ns) = (operation.invoked_ns, history.clock_error_ns());
        let mut steps = Vec::with_capacity(micros.len());
        for micro in micros {
            let (requires_value, writes) = match micro.op {
                RegisterOp::Read(seen) => (Some(seen), None),
                RegisterOp::Write(new) => (None, Some(new)),
                RegisterOp::Cas(old, new) => (Some(old), Some(new)),
                RegisterOp::NotRead(_) | RegisterOp::Append(_) => return Err(UnsupportedOperation),
            };
            let (required, new_tag) = match writes {
                Some(_) => (&metadata.requires_tag, metadata.tag.clone()),
                None => (&metadata.tag, None),
            };
            steps.push(SingleKeyStep {
                key: micro.key.into(),
                requires_value,
                requires_presence: metadata.requires_presence,
                requires_tag: required.clone(),
                writes: writes.filter(|_| !is_refused),
                new_tag,
                expires_ns: metadata.ttl_ns.map(|it| it.saturating_add(invoked_ns)),
            });
        }
        let returned_ns =
            operation.returned_ns().map_or(u64::MAX, |it| it.saturating_add(error_ns));
        let (invoked_ns, returned_ns) =
            if history_has_expiry { (invoked_ns, returned_ns) } else { (0, 0) };
        Ok(Some(ObjectStoreOp {
            steps,
            has_failed_precondition: is_refused,
            n_removed: metadata.n_removed,
            invoked_ns,
            returned_ns,
        }))
    }
}

impl Model for ObjectStoreModel {
    type Op = ObjectStoreOp;
    type State = ObjectStoreState;

    fn name(&self) -> &'static str {
        "key-value store"
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<ObjectStoreOp>, UnsupportedOperation> {
        self.op_for_call(call).map(Option::<&ObjectStoreOp>::cloned)
    }

    fn failed(&self, call: &ModelCall<'_>) -> Option<ObjectStoreOp> {
        self.op_for_call(call).ok()?.cloned()
    }

    fn touches(&self, call: &ModelCall<'_>) -> OperationScope {
        match self.op_for_call(call) {
            Ok(Some(op)) if call.f == "txn" => {
                OperationScope::Keys(op.steps.iter().map(|step| step.key.to_string()).collect())
            }
            _ => OperationScope::Key,
        }
    }

    fn initial(&self) -> ObjectStoreState {
        ObjectStoreState::default()
    }

    fn step(&self, state: &ObjectStoreState, op: &ObjectStoreOp) -> Option<ObjectStoreState> {
        if op.returned_ns < state.now_ns {
            return None;
        }
        let mut state = state.clone();
        if let Some(count) = op.n_removed {
            self.expire_keys_before_delete(&mut state, op, count)?;
        }
        for step in &op.steps {
            let mut object = state
                .objects
                .remove(&step.key)
                .unwrap_or(StoredObject::with_unknown_etag(ModelValue::Null));
            if self.meets_preconditions(step, &object) == Some(op.has_failed_precondition) {
                self.try_expire_object(&mut object, op, &mut state.now_ns)?;
                (self.meets_preconditions(step, &object) != Some(op.has_failed_precondition))
                    .then_some(())?;
            }
            if let (None, Some(tag)) =
                (self.meets_preconditions(step, &object), step.requires_tag.clone())
            {
                match &mut object.tag {
                    EtagState::Unknown { excluded } if op.has_failed_precondition => {
                        excluded.insert(tag);
                    }
                    open => *open = EtagState::Known(tag),
                }
            }
            if let Some(value) = &step.writes {
                let is_other = *value != object.value && *value != self.missing_key_value;
                let excluded = match object.tag {
                    EtagState::Known(tag) if is_other => BTreeSet::from([tag]),
                    _ => BTreeSet::new(),
                };
                let tag =
                    step.new_tag.clone().map_or(EtagState::Unknown { excluded }, EtagState::Known);
                object = StoredObject { value: value.clone(), tag, expires_ns: step.expires_ns };
            }
            if object != StoredObject::with_unknown_etag(ModelValue::Null) {
                state.objects.insert(step.key.clone(), object);
            }
        }
        // Every later operation completes after this one's invocation, so the bound is redundant.
        if state.now_ns <= op.invoked_ns && !self.observes(op) {
            state.now_ns = 0;
        }
        Some(state)
    }

    fn observes(&self, op: &ObjectStoreOp) -> bool {
        op.steps.iter().all(|step| {
            let may_need_expiry = op.has_failed_precondition
                || step.requires_value.as_ref() == Some(&self.missing_key_value);
            step.writes.is_none()
                && step.requires_tag.is_none()
                && !(self.has_expiry && may_need_expiry)
        })
    }

    fn state_bytes(&self, state: &ObjectStoreState) -> usize {
        /// A `BTreeMap` node has room for eleven entries and is at least half full.
        const NODE_ENTRIES: usize = 11;
        let entries = (2 * state.objects.len()).next_multiple_of(NODE_ENTRIES);
        size_of_val(state) + entries * size_of::<(Arc<str>, StoredObject)>()
    }
}
