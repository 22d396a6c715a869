//! Prepares one register's operations for the sweep: numbers the values densely, sorts the events
//! and groups indeterminate operations into classes.

use rustc_hash::FxHashMap;

use super::super::effect::RegisterEffect;
use super::super::time::{OperationTimes, RegisterOpRef};
use crate::history::History;
use crate::history::values::ValueId;

/// A register operation with its effect and real-time interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) struct RegisterItem {
    pub(in super::super) effect: RegisterEffect,
    pub(in super::super) invoked_ns: i64,
    /// [`OperationTimes::NEVER`] if the operation is indeterminate.
    pub(in super::super) returned_ns: i64,
    /// Index in the history, or `None` for a synthetic operation.
    pub(in super::super) index: Option<u32>,
}

impl RegisterItem {
    pub(in super::super) fn from_history(history: &History, index: u32) -> RegisterItem {
        let times = OperationTimes::new(history);
        let operation = RegisterOpRef::new(index);
        RegisterItem {
            effect: RegisterEffect::from_op_ref(history, operation),
            invoked_ns: times.invoked_ns(operation),
            returned_ns: times.returned_ns(operation),
            index: Some(index),
        }
    }
}

/// A [`RegisterEffect`] whose values are dense ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum DenseEffect {
    Observed(u32),
    ObservedOther(u32),
    Wrote(u32),
    Replaced(u32, u32),
}

impl DenseEffect {
    /// Returns the value written, or `None` if the register is unchanged.
    pub(super) fn written(self) -> Option<u32> {
        match self {
            DenseEffect::Wrote(value) | DenseEffect::Replaced(_, value) => Some(value),
            _ => None,
        }
    }

    /// Returns whether this is a read or failed compare-and-set that is consistent with `value`.
    pub(super) fn can_observe(self, value: u32) -> bool {
        match self {
            DenseEffect::Observed(seen) => seen == value,
            DenseEffect::ObservedOther(expected) => expected != value,
            _ => false,
        }
    }
}

/// Indeterminate operations that differ only in their invocation time.
pub(super) struct IndeterminateClass {
    pub(super) effect: DenseEffect,
    /// Item indices, in invocation order.
    pub(super) members: Vec<u32>,
}

/// An invocation or return, as (time, is a return, item index).
pub(super) type SweepEvent = (i64, bool, u32);

/// One register's operations, prepared for the frontier search.
pub(in super::super) struct RegisterProblem {
    pub(in super::super) items: Vec<RegisterItem>,
    pub(super) effects: Vec<DenseEffect>,
    pub(super) initial: u32,
    pub(super) n_values: usize,
    pub(super) events: Vec<SweepEvent>,
    pub(super) classes: Vec<IndeterminateClass>,
    /// Class index of each indeterminate item.
    pub(super) class_of: FxHashMap<u32, u32>,
    /// Maximum number of concurrent operations, not counting indeterminate ones.
    pub(super) width: usize,
}

impl RegisterProblem {
    /// Prepares `items` for a register that starts with `initial`. Items without an effect are
    /// dropped. Values that no operation reads or expects are indistinguishable, and share one id.
    pub(in super::super) fn new(
        items: impl IntoIterator<Item = RegisterItem>,
        initial: ValueId,
    ) -> RegisterProblem {
        let items: Vec<RegisterItem> = items.into_iter().collect();
        let mut dense: FxHashMap<ValueId, u32> = FxHashMap::from_iter([(initial, 0)]);
        for item in &items {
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
            width: 0,
        };
        for item in items {
            let number = |value: ValueId| dense.get(&value).copied().unwrap_or(anonymous);
            let effect = match item.effect {
                RegisterEffect::NoEffect | RegisterEffect::Unsupported => continue,
                RegisterEffect::Observed(value) => DenseEffect::Observed(number(value)),
                RegisterEffect::ObservedOther(value) => DenseEffect::ObservedOther(number(value)),
                RegisterEffect::Wrote(value) => DenseEffect::Wrote(number(value)),
                RegisterEffect::Replaced(expected, new) => {
                    DenseEffect::Replaced(number(expected), number(new))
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
        register.group_indeterminate();
        register
    }

    fn group_indeterminate(&mut self) {
        let mut by_effect: FxHashMap<DenseEffect, u32> = FxHashMap::default();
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
                self.classes.push(IndeterminateClass { effect, members: Vec::new() });
            }
            self.classes[class as usize].members.push(item);
            self.class_of.insert(item, class);
        }
        self.width = width;
    }

    /// Returns the 1-based event numbers of each item's invocation and return. A missing return is
    /// `u32::MAX`.
    pub(super) fn event_numbers(&self) -> (Vec<u32>, Vec<u32>) {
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
