//! Recovers a log after a crash: loads intact batches, truncates a torn tail and rejects any other
//! corruption.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use super::batch::{self, HEADER_BYTES, MAGIC, WalBatchHeader};
use super::storage::WalStorage;

/// An error that prevents recovery of the log.
#[derive(Debug, Error)]
pub enum WalError {
    /// Reading, syncing or truncating the log failed.
    #[error("the log {path} cannot be read or truncated", path = .path.display())]
    Io {
        /// Path of the log.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Data that may have been acknowledged is corrupt.
    #[error("the log {path} is damaged at byte {offset}: {what}; refusing to start", path = .path.display())]
    Damaged {
        /// Path of the log.
        path: PathBuf,
        /// Byte offset of the corrupt batch.
        offset: u64,
        /// A description of the corruption.
        what: String,
    },
}

/// Statistics from the recovery of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalRecoveryStats {
    /// Number of intact batches, which is also the last batch's sequence number.
    pub batches: u64,
    /// Number of records in the intact batches.
    pub records: u64,
    /// Number of bytes truncated from a torn last batch.
    pub bytes_cut: u64,
}

/// Passes every record in `storage` to `load` in order, and truncates a torn last batch. `path` is
/// used only in error messages.
pub(super) fn recover(
    storage: &mut dyn WalStorage,
    path: &Path,
    load: &mut dyn FnMut(&[u8]) -> Result<(), String>,
) -> Result<WalRecoveryStats, WalError> {
    let io_error = |source| WalError::Io { path: path.to_owned(), source };
    let damaged = |offset, what: String| WalError::Damaged { path: path.to_owned(), offset, what };
    let length = storage.length().map_err(io_error)?;
    if length > 0 {
        // A process killed between write and fsync leaves intact batches that are only in the page
        // cache. Loaded data is served, so it must be made durable first. After a failed fsync, the
        // cache may even hold data that never reaches the disk.
        storage.settle().map_err(io_error)?;
    }
    let mut recovered = WalRecoveryStats::default();
    let mut payload = Vec::new();
    let mut offset = 0;
    while offset < length {
        let Some(header) = read_batch(storage, offset, length, &mut payload).map_err(io_error)?
        else {
            if let Some((later_offset, sequence)) =
                find_intact_batch_after(storage, offset + 1, length, recovered.batches)
                    .map_err(io_error)?
            {
                let expected = recovered.batches + 1;
                let what = format!(
                    "batch {expected} is corrupt, but the later batch {sequence} at byte {later_offset} \
                     is intact"
                );
                return Err(damaged(offset, what));
            }
            recovered.bytes_cut = length - offset;
            storage.cut(offset).map_err(io_error)?;
            break;
        };
        if header.sequence != recovered.batches + 1 {
            return Err(damaged(
                offset,
                format!(
                    "found batch {} where batch {} was expected",
                    header.sequence,
                    recovered.batches + 1
                ),
            ));
        }
        let Some(records) = batch::split_records(&payload, header.records) else {
            return Err(damaged(
                offset,
                "the sizes of the records do not add up to the size of the batch".to_owned(),
            ));
        };
        for record in records {
            load(record).map_err(|what| damaged(offset, what))?;
            recovered.records += 1;
        }
        recovered.batches += 1;
        offset += (HEADER_BYTES + payload.len()) as u64;
    }
    Ok(recovered)
}

/// Reads the batch at `offset` into `payload`. Returns `None` if it is incomplete or corrupt. Never
/// allocates more than the rest of the file.
fn read_batch(
    storage: &dyn WalStorage,
    offset: u64,
    length: u64,
    payload: &mut Vec<u8>,
) -> io::Result<Option<WalBatchHeader>> {
    let mut bytes = [0; HEADER_BYTES];
    if storage.read_at(offset, &mut bytes)? < HEADER_BYTES {
        return Ok(None);
    }
    let Some(header) = WalBatchHeader::parse(&bytes) else {
        return Ok(None);
    };
    let start = offset + HEADER_BYTES as u64;
    if header.payload_length as u64 > length - start {
        return Ok(None);
    }
    payload.resize(header.payload_length, 0);
    let is_intact = storage.read_at(start, payload)? == payload.len()
        && header.checksum_matches(&bytes, payload);
    Ok(is_intact.then_some(header))
}

/// Scans past a corrupt batch for an intact later one, and returns its offset and sequence number.
fn find_intact_batch_after(
    storage: &dyn WalStorage,
    start_offset: u64,
    file_length: u64,
    last_good_sequence: u64,
) -> io::Result<Option<(u64, u64)>> {
    const WINDOW: usize = 1 << 20;
    let mut window = vec![0; WINDOW];
    let mut payload = Vec::new();
    let mut start = start_offset;
    while start < file_length {
        let count = storage.read_at(start, &mut window)?;
        for (position, _) in
            window[..count].windows(MAGIC.len()).enumerate().filter(|(_, bytes)| *bytes == MAGIC)
        {
            let offset = start + position as u64;
            if let Some(header) = read_batch(storage, offset, file_length, &mut payload)?
                && header.sequence > last_good_sequence
            {
                return Ok(Some((offset, header.sequence)));
            }
        }
        if count < WINDOW {
            break;
        }
        // Windows overlap by one byte less than the magic, so a magic on the boundary is found
        // exactly once.
        start += (WINDOW - (MAGIC.len() - 1)) as u64;
    }
    Ok(None)
}
