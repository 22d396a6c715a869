//! The [`Compose`] trait, which merges the desired states of faults that are active at the same
//! time. Each fault mechanism implements the trait for its own part of the state.

use std::collections::{BTreeMap, BTreeSet};

/// The desired state of one fault mechanism, which several faults can contribute to. The default
/// value is healthy.
pub trait Compose: Default {
    /// Merges `other` into `self`. In any order, merging never weakens a fault.
    fn and(&mut self, other: &Self);
}

/// Sets compose by union.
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
