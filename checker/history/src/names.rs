//! Interns the names of keys, nodes, functions and error kinds, so that each is stored once.

use std::sync::Arc;

use rustc_hash::FxHashMap;

/// A string interner that numbers names in order of first appearance. The numbering is
/// deterministic, so it may affect output.
#[derive(Debug, Clone, Default)]
pub struct NameTable {
    names: Vec<Arc<str>>,
    /// Index of each name in `names`. Never iterated, so the hash order cannot affect results.
    indices: FxHashMap<Arc<str>, usize>,
}

impl NameTable {
    /// Returns the index of `name`, appending the name if it is new.
    #[inline]
    pub fn intern(&mut self, name: &str) -> usize {
        if let Some(&index) = self.indices.get(name) {
            return index;
        }
        let index = self.names.len();
        let shared: Arc<str> = name.into();
        self.names.push(shared.clone());
        self.indices.insert(shared, index);
        index
    }

    /// Interns `name` and returns a reference-counted pointer to the stored copy.
    #[inline]
    pub fn intern_shared(&mut self, name: &str) -> Arc<str> {
        let index = self.intern(name);
        self.names[index].clone()
    }

    /// Returns the index of `name`, if it is in the table.
    #[inline]
    pub fn find(&self, name: &str) -> Option<usize> {
        self.indices.get(name).copied()
    }

    /// Returns the name at `index`; `None` if the index is out of range.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&str> {
        self.names.get(index).map(AsRef::as_ref)
    }

    /// Returns the number of distinct names.
    #[inline]
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Returns whether the table has no names.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Iterates over the names in order of first appearance.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(AsRef::as_ref)
    }
}
