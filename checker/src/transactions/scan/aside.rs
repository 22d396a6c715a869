//! Collects the parts of a transaction file that are not transactions: nemesis events and errors.

use rustc_hash::FxHashMap;

/// The raw nemesis events and errors of a scanned file, for the general parsers to interpret.
#[derive(Debug, Clone, Default)]
pub(crate) struct Aside {
    /// The line number, time and bytes of each non-client event.
    pub(crate) marks: Vec<(u32, u64, Vec<u8>)>,
    /// For each failed or indeterminate transaction, its completion line and an index into
    /// `errors`.
    pub(crate) failures: Vec<(u32, u32)>,
    /// The distinct errors, as written in the file.
    pub(crate) errors: Vec<Vec<u8>>,
    places: FxHashMap<Vec<u8>, u32>,
}

impl Aside {
    /// Records the error of the transaction that completes on `line`.
    pub(super) fn keep_error(&mut self, line: u32, error: &[u8]) {
        let place = match self.places.get(error) {
            Some(&place) => place,
            None => {
                let place = self.errors.len() as u32;
                self.errors.push(error.to_vec());
                self.places.insert(error.to_vec(), place);
                place
            }
        };
        self.failures.push((line, place));
    }
}
