//! Collects the parts of a transaction file that are not transactions: nemesis events and errors.

use rustc_hash::FxHashMap;

/// The nemesis events and transaction errors that the fast scanner found in a file. They are kept
/// as unparsed bytes, and the full JSON or EDN parser decodes them later.
#[derive(Debug, Clone, Default)]
pub(crate) struct RawEventsAndErrors {
    /// The line number, time and bytes of each non-client event.
    pub(crate) marks: Vec<(u32, u64, Vec<u8>)>,
    /// For each failed or indeterminate transaction, its completion line and an index into
    /// `errors`.
    pub(crate) failures: Vec<(u32, u32)>,
    /// The distinct errors, as written in the file.
    pub(crate) errors: Vec<Vec<u8>>,
    error_indexes: FxHashMap<Vec<u8>, u32>,
}

impl RawEventsAndErrors {
    /// Records the error of the transaction that completes on `line`.
    pub(super) fn record_error(&mut self, line: u32, error: &[u8]) {
        let index = match self.error_indexes.get(error) {
            Some(&index) => index,
            None => {
                let index = self.errors.len() as u32;
                self.errors.push(error.to_vec());
                self.error_indexes.insert(error.to_vec(), index);
                index
            }
        };
        self.failures.push((line, index));
    }
}
