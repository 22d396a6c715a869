//! The [`Compose`] trait, which merges the desired states of faults that are active at the same
//! time. Each fault mechanism implements the trait for its own part of the state.

use std::collections::{BTreeMap, BTreeSet};

/// A fault state that can be merged with another of its type. For example, two simultaneous
/// partitions merge into one set of cut links. The default value means no fault.
pub trait Compose: Default {
    /// Merges `other` into `self`, so that both faults apply at once. Neither should become weaker,
    /// whichever of them is merged first.
    fn and(&mut self, other: &Self);
}

/// Merges two sets by taking their union.
impl<T: Ord + Clone> Compose for BTreeSet<T> {
    fn and(&mut self, other: &Self) {
        self.extend(other.iter().cloned());
    }
}

/// Maps compose by union; the values of a shared key are composed.
impl<K: Ord + Clone, V: Compose> Compose for BTreeMap<K, V> {
    fn and(&mut self, other: &Self) {
        for (name, value) in other {
            self.entry(name.clone()).or_default().and(value);
        }
    }
}
