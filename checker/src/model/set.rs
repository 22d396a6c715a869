//! Defines the sequential specification of a set.

use std::collections::BTreeSet;

use super::{Call, Foreign, Model, Touches, Value};

/// A set that starts empty. It supports `add`, `remove`, `contains` (true or false), and `read`,
/// which returns all elements.
#[derive(Debug, Clone, Copy, Default)]
pub struct Set;

/// An operation on a [`SetModel`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SetOp {
    /// Inserts this value.
    Add(Value),
    /// Removes this value.
    Remove(Value),
    /// A membership test of this value, with its result.
    Contains(Value, bool),
    /// A read that returned exactly these elements.
    Read(BTreeSet<Value>),
    /// A read that returned this value twice, which is never legal.
    Twice(Value),
}

impl Model for Set {
    type Op = SetOp;
    type State = BTreeSet<Value>;

    fn name(&self) -> &'static str {
        "set"
    }

    fn read(&self, call: &Call<'_>) -> Result<Option<SetOp>, Foreign> {
        let value = || call.argument.clone();
        Ok(match (call.f, &call.seen) {
            ("add", _) => Some(SetOp::Add(value())),
            ("remove", _) => Some(SetOp::Remove(value())),
            ("contains" | "read", None) => None,
            ("contains", Some(seen)) => {
                // Some stores return 1 and 0 instead of booleans.
                let there = match seen {
                    Value::Integer(number @ 0..=1) => *number == 1,
                    seen => seen.boolean().ok_or(Foreign)?,
                };
                Some(SetOp::Contains(value(), there))
            }
            // A set that was never created is empty.
            ("read", Some(Value::Null)) => Some(SetOp::Read(BTreeSet::new())),
            ("read", Some(seen)) => {
                let items = seen.members().ok_or(Foreign)?;
                let values: BTreeSet<Value> = items.iter().cloned().collect();
                if values.len() == items.len() {
                    return Ok(Some(SetOp::Read(values)));
                }
                let mut seen = BTreeSet::new();
                items.into_iter().find(|item| !seen.insert(item.clone())).map(SetOp::Twice)
            }
            _ => return Err(Foreign),
        })
    }

    /// Elements are independent of each other, except that a read of the whole set observes them
    /// together.
    fn touches(&self, call: &Call<'_>) -> Touches {
        match call.f {
            "add" | "remove" | "contains" => Touches::Member(call.argument.clone()),
            _ => Touches::Key,
        }
    }

    fn initial(&self) -> BTreeSet<Value> {
        BTreeSet::new()
    }

    fn step(&self, state: &BTreeSet<Value>, op: &SetOp) -> Option<BTreeSet<Value>> {
        let allowed = match op {
            SetOp::Add(_) | SetOp::Remove(_) => true,
            SetOp::Contains(value, there) => state.contains(value) == *there,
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

    fn advance(&self, state: &mut BTreeSet<Value>, op: &SetOp) -> bool {
        match op {
            SetOp::Add(value) => drop(state.insert(value.clone())),
            SetOp::Remove(value) => drop(state.remove(value)),
            SetOp::Contains(value, there) => return state.contains(value) == *there,
            SetOp::Read(seen) => return seen == state,
            SetOp::Twice(_) => return false,
        }
        true
    }

    fn observes(&self, op: &SetOp) -> bool {
        matches!(op, SetOp::Contains(..) | SetOp::Read(_) | SetOp::Twice(_))
    }

    fn values(&self, op: &SetOp) -> Vec<Value> {
        match op {
            SetOp::Add(value)
            | SetOp::Remove(value)
            | SetOp::Contains(value, _)
            | SetOp::Twice(value) => vec![value.clone()],
            SetOp::Read(values) => values.iter().cloned().collect(),
        }
    }

    fn project(&self, op: &SetOp, kept: &dyn Fn(&Value) -> bool) -> Option<SetOp> {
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

    fn state_bytes(&self, state: &BTreeSet<Value>) -> usize {
        // A B-tree's nodes are about two thirds full.
        size_of_val(state) + state.len() * size_of::<Value>() * 3 / 2
    }
}
