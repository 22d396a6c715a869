//! Compares the writes in a transaction's request and response by hash, without storing either.

use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;

use super::cursor::ScalarToken;

/// A hash of the values that a transaction writes, in program order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct WriteHash(u64);

impl WriteHash {
    pub(super) fn add(&mut self, value: ScalarToken<'_>) {
        self.0 = FxBuildHasher.hash_one((self.0, value));
    }
}
