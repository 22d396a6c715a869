//! Implements the write-ahead log, which holds the state that a node must recover after a crash.
//!
//! The log is one file of batches. Each batch is a group commit with one checksum, and is written
//! only after the previous batch's fsync returned. A crash can therefore tear only the last batch.
//! Nothing in that batch was acknowledged, so recovery truncates it. Any other corruption affects
//! acknowledged data, and the node refuses to start.
//!
//! A failed write or fsync is fatal: the kernel may have dropped the dirty pages, and a second
//! fsync would report success without them (Rebello et al., USENIX ATC 2020). Compaction writes a
//! new file and renames it over the log, so a crash leaves either the old file or the new one. The
//! quorum store never compacts.

mod batch;
mod recovery;
mod storage;

pub use batch::{HEADER_BYTES, PAYLOAD_BYTES_MAX, WalBatch};
pub use recovery::WalError;
use recovery::WalRecoveryStats;
pub use storage::{FileStorage, WalStorage};

use std::io;
use std::path::Path;

/// File name of the log in a node's data directory.
pub const FILE: &str = "wal";

/// Size in bytes of the batches into which the log is split when it is rewritten. It is far below
/// the largest batch that recovery accepts.
const REWRITE_BATCH_BYTES: usize = 8 << 20;

/// A recovered write-ahead log, open for appending.
#[derive(Debug)]
pub struct Wal<S> {
    storage: S,
    /// Sequence number of the next batch, from 1.
    next_sequence: u64,
    failed: bool,
}

impl<S: WalStorage> Wal<S> {
    /// Passes every record to `load` in order, truncates a torn last batch, and returns the log
    /// ready for appending. `path` is used only in error messages.
    ///
    /// # Errors
    /// Returns [`WalError`] if I/O fails, a batch before the last is corrupt, or `load` rejects a
    /// record.
    pub fn recover(
        storage: S,
        path: &Path,
        load: &mut dyn FnMut(&[u8]) -> Result<(), String>,
    ) -> Result<(Wal<S>, WalRecoveryStats), WalError> {
        let mut storage = storage;
        let recovered = recovery::recover(&mut storage, path, load)?;
        Ok((Wal { storage, next_sequence: recovered.batches + 1, failed: false }, recovered))
    }

    /// Writes a batch and waits until it is durable. Does nothing if the batch is empty.
    ///
    /// # Errors
    /// Returns the write or fsync error. The log then rejects all writes, and the process must
    /// exit.
    pub fn commit(&mut self, batch: &mut WalBatch) -> io::Result<()> {
        if self.failed {
            return Err(io::Error::other(
                "the log accepts no more writes after an earlier failure",
            ));
        }
        if batch.is_empty() {
            return Ok(());
        }
        let sealed = batch.seal(self.next_sequence);
        let outcome = self.storage.append(sealed).and_then(|()| self.storage.sync());
        self.failed = outcome.is_err();
        self.next_sequence += 1;
        outcome
    }

    /// Replaces the whole log with `records`, atomically and durably. Batch numbers restart at 1.
    ///
    /// # Errors
    /// Returns the I/O error. The log then rejects all writes, and the process must exit.
    pub fn replace(&mut self, records: &[Vec<u8>]) -> io::Result<()> {
        if self.failed {
            return Err(io::Error::other(
                "the log accepts no more writes after an earlier failure",
            ));
        }
        let (mut content, mut batch, mut sequence) = (Vec::new(), WalBatch::default(), 0);
        for (index, record) in records.iter().enumerate() {
            batch.push(record);
            if batch.byte_count() >= REWRITE_BATCH_BYTES || index + 1 == records.len() {
                sequence += 1;
                content.extend_from_slice(batch.seal(sequence));
                batch.clear();
            }
        }
        let outcome = self.storage.replace(&content);
        self.failed = outcome.is_err();
        self.next_sequence = sequence + 1;
        outcome
    }
}

#[cfg(test)]
mod tests;
