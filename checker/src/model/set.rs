//! Defines the sequential specification of a set.

use std::collections::BTreeSet;

use super::{Model, ModelCall, ModelValue, OperationScope, UnsupportedOperation};

/// A set that starts empty. It supports `add`, `remove`, `contains` (true or false), and `read`,
/// which returns all elements.
#[derive(Debug, Clone, Copy, Default)]
pub struct SetModel;

/// An operation on a [`SetModel`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SetOp {
    /// Inserts this value.
    Add(ModelValue),
    /// Removes this value.
    Remove(ModelValue),
    /// A membership test of this value, with its result.
    Contains(ModelValue, bool),
    /// A read that returned exactly these elements.
    Read(BTreeSet<ModelValue>),
    /// A read whose result contained this element twice, which is illegal for a set.
    Twice(ModelValue),
}

impl Model for SetModel {
    type Op = SetOp;
    type State = BTreeSet<ModelValue>;

    fn name(&self) -> &'static str {
        "set"
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<SetOp>, UnsupportedOperation> {
        let value = || call.argument.clone();
        Ok(match (call.f, &call.seen) {
            ("add", _) => Some(SetOp::Add(value())),
            ("remove", _) => Some(SetOp::Remove(value())),
            ("contains" | "read", None) => None,
            ("contains", Some(seen)) => {
                // Some stores return 1 and 0 instead of booleans.
                let is_present = match seen {
                    ModelValue::Integer(number @ 0..=1) => *number == 1,
                    seen => seen.boolean().ok_or(UnsupportedOperation)?,
                };
                Some(SetOp::Contains(value(), is_present))
            }
            // A set that was never created is empty.
            ("read", Some(ModelValue::Null)) => Some(SetOp::Read(BTreeSet::new())),
            ("read", Some(seen)) => {
                let items = seen.members().ok_or(UnsupportedOperation)?;
                let values: BTreeSet<ModelValue> = items.iter().cloned().collect();
                if values.len() == items.len() {
                    return Ok(Some(SetOp::Read(values)));
                }
                let mut seen = BTreeSet::new();
                items.into_iter().find(|item| !seen.insert(item.clone())).map(SetOp::Twice)
            }
            _ => return Err(UnsupportedOperation),
        })
    }

    /// An `add`, `remove` or `contains` touches only its own element, so elements can be checked
    /// separately. A read touches the whole set.
    fn touches(&self, call: &ModelCall<'_>) -> OperationScope {
        match call.f {
            "add" | "remove" | "contains" => OperationScope::Member(call.argument.clone()),
            _ => OperationScope::Key,
        }
    }

    fn initial(&self) -> BTreeSet<ModelValue> {
        BTreeSet::new()
    }

    fn step(&self, state: &BTreeSet<ModelValue>, op: &SetOp) -> Option<BTreeSet<ModelValue>> {
        let allowed = match op {
            SetOp::Add(_) | SetOp::Remove(_) => true,
            SetOp::Contains(value, is_present) => state.contains(value) == *is_present,
            SetOp::Read(seen) => seen == state,
            SetOp::Twice(_) => false,
        };
        allowed.then(|| {
            let mut after = state.clone();
            match op {
                SetOp::Add(value) => drop(after.insert(value.clone())),
                SetOp::Remove(value) => drop(after.remove(value)),
                _ => {}
            }
            after
        })
    }

    fn advance(&self, state: &mut BTreeSet<ModelValue>, op: &SetOp) -> bool {
        match op {
            SetOp::Add(value) => drop(state.insert(value.clone())),
            SetOp::Remove(value) => drop(state.remove(value)),
            SetOp::Contains(value, is_present) => return state.contains(value) == *is_present,
            SetOp::Read(seen) => return seen == state,
            SetOp::Twice(_) => return false,
        }
        true
    }

    fn observes(&self, op: &SetOp) -> bool {
        matches!(op, SetOp::Contains(..) | SetOp::Read(_) | SetOp::Twice(_))
    }

    fn values(&self, op: &SetOp) -> Vec<ModelValue> {
        match op {
            SetOp::Add(value)
            | SetOp::Remove(value)
            | SetOp::Contains(value, _)
            | SetOp::Twice(value) => vec![value.clone()],
            SetOp::Read(values) => values.iter().cloned().collect(),
        }
    }

    fn project(&self, op: &SetOp, kept: &dyn Fn(&ModelValue) -> bool) -> Option<SetOp> {
        match op {
            SetOp::Read(values) => {
                Some(SetOp::Read(values.iter().filter(|value| kept(value)).cloned().collect()))
            }
            SetOp::Add(value)
            | SetOp::Remove(value)
            | SetOp::Contains(value, _)
            | SetOp::Twice(value) => kept(value).then(|| op.clone()),
        }
    }

    fn state_bytes(&self, state: &BTreeSet<ModelValue>) -> usize {
        // A B-tree's nodes are about two thirds full.
        size_of_val(state) + state.len() * size_of::<ModelValue>() * 3 / 2
    }
}
