//! Prepares one register's operations for the sweep: numbers the values densely, sorts the events
//! and groups indeterminate operations into classes.

use rustc_hash::FxHashMap;

use super::super::effect::RegisterEffect;
use super::super::time::{OperationTimes, RegisterOpRef};
use crate::history::History;
use crate::history::values::ValueId;

/// A register operation with its effect and real-time interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) struct SweepOperation {
    pub(in super::super) effect: RegisterEffect,
    pub(in super::super) invoked_ns: i64,
    /// Time of the return, or [`OperationTimes::NEVER`] if the operation is indeterminate.
    pub(in super::super) returned_ns: i64,
    /// Index of the operation in the history, or `None` if it does not come from the history.
    pub(in super::super) history_index: Option<u32>,
}

impl SweepOperation {
    pub(in super::super) fn from_history(history: &History, index: u32) -> SweepOperation {
        let times = OperationTimes::new(history);
        let operation = RegisterOpRef::new(index);
        SweepOperation {
            effect: operation.effect(history),
            invoked_ns: times.invoked_ns(operation),
            returned_ns: times.returned_ns(operation),
            history_index: Some(index),
        }
    }
}

/// A [`RegisterEffect`] with its values replaced by small consecutive ids, which can index arrays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum CompactRegisterEffect {
    Observed(u32),
    ObservedOther(u32),
    Wrote(u32),
    Replaced(u32, u32),
}

impl CompactRegisterEffect {
    /// Returns the id of the value that a write or compare-and-set stores; `None` for an operation
    /// that only observes the register.
    pub(super) fn written_value(self) -> Option<u32> {
        match self {
            CompactRegisterEffect::Wrote(value) | CompactRegisterEffect::Replaced(_, value) => {
                Some(value)
            }
            _ => None,
        }
    }

    /// Returns whether this is a read or a failed compare-and-set whose result is consistent with
    /// the register holding `value`.
    pub(super) fn can_observe(self, value: u32) -> bool {
        match self {
            CompactRegisterEffect::Observed(seen) => seen == value,
            CompactRegisterEffect::ObservedOther(expected) => expected != value,
            _ => false,
        }
    }
}

/// A group of indeterminate operations with the same effect, such as all timed-out writes of 3.
/// They differ only in their invocation time.
pub(super) struct IndeterminateOpClass {
    pub(super) effect: CompactRegisterEffect,
    /// Item indices, in invocation order.
    pub(super) members: Vec<u32>,
}

/// An invocation or a return. The fields are its time, `true` for a return, and the index of its
/// operation in `RegisterProblem::items`.
pub(super) type SweepEvent = (i64, bool, u32);

/// One register's operations, prepared for the frontier search.
pub(in super::super) struct RegisterProblem {
    pub(in super::super) items: Vec<SweepOperation>,
    pub(super) effects: Vec<CompactRegisterEffect>,
    pub(super) initial: u32,
    pub(super) n_values: usize,
    pub(super) events: Vec<SweepEvent>,
    pub(super) classes: Vec<IndeterminateOpClass>,
    /// Class index of each indeterminate item.
    pub(super) class_of: FxHashMap<u32, u32>,
    /// Maximum number of concurrent operations, not counting indeterminate ones.
    pub(super) max_concurrency: usize,
}

impl RegisterProblem {
    /// Prepares `operations` for a register that starts with `initial`. Operations without an
    /// effect are dropped. Values that no operation reads or expects are indistinguishable, and
    /// share one id.
    pub(in super::super) fn new(
        operations: impl IntoIterator<Item = SweepOperation>,
        initial: ValueId,
    ) -> RegisterProblem {
        let operations: Vec<SweepOperation> = operations.into_iter().collect();
        let mut dense: FxHashMap<ValueId, u32> = FxHashMap::from_iter([(initial, 0)]);
        for item in &operations {
            if let RegisterEffect::Observed(value)
            | RegisterEffect::ObservedOther(value)
            | RegisterEffect::Replaced(value, _) = item.effect
            {
                let next = dense.len() as u32;
                dense.entry(value).or_insert(next);
            }
        }
        let anonymous = dense.len() as u32;
        let mut register = RegisterProblem {
            items: Vec::new(),
            effects: Vec::new(),
            initial: 0,
            n_values: 0,
            events: Vec::new(),
            classes: Vec::new(),
            class_of: FxHashMap::default(),
            max_concurrency: 0,
        };
        for item in operations {
            let number = |value: ValueId| dense.get(&value).copied().unwrap_or(anonymous);
            let effect = match item.effect {
                RegisterEffect::NoEffect | RegisterEffect::Unsupported => continue,
                RegisterEffect::Observed(value) => CompactRegisterEffect::Observed(number(value)),
                RegisterEffect::ObservedOther(value) => {
                    CompactRegisterEffect::ObservedOther(number(value))
                }
                RegisterEffect::Wrote(value) => CompactRegisterEffect::Wrote(number(value)),
                RegisterEffect::Replaced(expected, new) => {
                    CompactRegisterEffect::Replaced(number(expected), number(new))
                }
            };
            let index = register.items.len() as u32;
            register.events.push((item.invoked_ns, false, index));
            if item.returned_ns != OperationTimes::NEVER {
                register.events.push((item.returned_ns, true, index));
            }
            register.items.push(item);
            register.effects.push(effect);
        }
        register.n_values = dense.len() + 1;
        register.events.sort_unstable();
        register.group_indeterminate_by_effect();
        register
    }

    fn group_indeterminate_by_effect(&mut self) {
        let mut by_effect: FxHashMap<CompactRegisterEffect, u32> = FxHashMap::default();
        let (mut n_pending, mut width) = (0_usize, 0);
        for &(_, is_return, item) in &self.events {
            if self.items[item as usize].returned_ns != OperationTimes::NEVER {
                n_pending = if is_return { n_pending - 1 } else { n_pending + 1 };
                width = width.max(n_pending);
                continue;
            }
            let effect = self.effects[item as usize];
            let class = *by_effect.entry(effect).or_insert(self.classes.len() as u32);
            if class as usize == self.classes.len() {
                self.classes.push(IndeterminateOpClass { effect, members: Vec::new() });
            }
            self.classes[class as usize].members.push(item);
            self.class_of.insert(item, class);
        }
        self.max_concurrency = width;
    }

    /// Returns two lists, indexed by operation: the event number of its invocation, and that of its
    /// return. Events are numbered from 1. An operation that never returns gets `u32::MAX`.
    pub(super) fn event_numbers_by_operation(&self) -> (Vec<u32>, Vec<u32>) {
        let mut invoked = vec![0; self.items.len()];
        let mut returned = vec![u32::MAX; self.items.len()];
        for (number, &(_, is_return, item)) in (1..).zip(&self.events) {
            if is_return {
                returned[item as usize] = number;
            } else {
                invoked[item as usize] = number;
            }
        }
        (invoked, returned)
    }
}
