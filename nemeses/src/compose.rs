//! The [`Compose`] trait, which merges the desired states of faults that are active at the same
//! time. Each fault mechanism implements the trait for its own part of the state.

use std::collections::{BTreeMap, BTreeSet};

/// What is asked of one mechanism. By default nothing: that is healthy.
pub trait Compose: Default {
    /// Asks for `other` as well. Whatever the order, nothing that was asked for becomes milder.
    fn and(&mut self, other: &Self);
}

/// Whoever is named by one of them.
impl<T: Ord + Clone> Compose for BTreeSet<T> {
    fn and(&mut self, other: &Self) {
        self.extend(other.iter().cloned());
    }
}

/// Whoever is named by one of them, with what both ask for.
impl<K: Ord + Clone, V: Compose> Compose for BTreeMap<K, V> {
    fn and(&mut self, other: &Self) {
        for (name, value) in other {
            self.entry(name.clone()).or_default().and(value);
        }
    }
}
