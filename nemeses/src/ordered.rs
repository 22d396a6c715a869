//! Collects iterators into B-tree maps and sets with little generated code.
//!
//! `collect` sorts its input, and the compiler instantiates that sort for each iterator type. For
//! maps of a few nodes and links, that would amount to a fifth of this crate's code.

use std::collections::{BTreeMap, BTreeSet};

/// Marker for `BTreeMap` and `BTreeSet`.
pub(crate) trait BTreeCollection: Default {}

impl<K, V> BTreeCollection for BTreeMap<K, V> {}
impl<K> BTreeCollection for BTreeSet<K> {}

/// Collects an iterator into a `BTreeMap` or `BTreeSet` by inserting each item. This generates less
/// code than `collect`, which sorts first.
pub(crate) trait CollectByInsertion: Iterator + Sized {
    /// Like `collect`, but inserts the items one by one. For duplicate keys, the last value wins.
    fn collect_btree<C: BTreeCollection + Extend<Self::Item>>(self) -> C {
        let mut all = C::default();
        all.extend(self);
        all
    }
}

impl<I: Iterator> CollectByInsertion for I {}
