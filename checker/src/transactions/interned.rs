//! Interns strings as consecutive ids, in order of first appearance.

use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap};

/// A string interner that stores all strings back to back in one buffer.
#[derive(Debug, Clone, Default)]
pub(super) struct TxnStringInterner {
    bytes: String,
    /// The end offset of each string in `bytes`.
    ends: Vec<usize>,
    /// The newest string with each hash. Older strings with that hash are chained through `older`.
    newest: FxHashMap<u32, u32>,
    older: Vec<u32>,
}

impl TxnStringInterner {
    pub(super) fn len(&self) -> u32 {
        self.ends.len() as u32
    }

    /// Returns the id of `text`, if it has been interned.
    pub(super) fn find(&self, text: &str) -> Option<u32> {
        self.find_with_hash(text, hash_of(text))
    }

    fn find_with_hash(&self, text: &str, hash: u32) -> Option<u32> {
        let mut same = self.newest.get(&hash).copied().unwrap_or(u32::MAX);
        while same != u32::MAX {
            if self.resolve(same) == text {
                return Some(same);
            }
            same = self.older[same as usize];
        }
        None
    }

    /// Returns the id of `text`, interning it if it is new.
    pub(super) fn intern(&mut self, text: &str) -> u32 {
        let hash = hash_of(text);
        if let Some(id) = self.find_with_hash(text, hash) {
            return id;
        }
        let id = self.push_to_buffer(text);
        self.older.push(self.newest.insert(hash, id).unwrap_or(u32::MAX));
        id
    }

    /// Stores `text` under a new id, even if it is already stored. Later lookups of `text` do not
    /// find this id.
    pub(super) fn push_without_deduplication(&mut self, text: &str) -> u32 {
        self.older.push(u32::MAX);
        self.push_to_buffer(text)
    }

    fn push_to_buffer(&mut self, text: &str) -> u32 {
        self.bytes.push_str(text);
        self.ends.push(self.bytes.len());
        self.ends.len() as u32 - 1
    }

    pub(super) fn resolve(&self, id: u32) -> &str {
        let id = id as usize;
        let begin = id.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[begin..self.ends[id]]
    }
}

fn hash_of(text: &str) -> u32 {
    (FxBuildHasher.hash_one(text) >> 32) as u32
}
