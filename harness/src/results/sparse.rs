//! Frees disk space by punching holes where files contain only zeros.
//!
//! Stores preallocate their logs (etcd uses 64 MB per file), which makes up most of a run
//! directory's size. File contents do not change.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;

/// Files that occupy less than this are skipped.
const FILE_BYTES_MIN: u64 = 1 << 20;
/// Size of the chunks that are scanned for zeros; a multiple of any file system's block size.
const CHUNK_BYTES: u64 = 1 << 16;
/// Size of the unit of [`MetadataExt::blocks`].
const STAT_BLOCK_BYTES: u64 = 512;

/// Punches holes in the zero-filled ranges of all large files under `dir`.
///
/// # Errors
/// If a file cannot be read or its file system does not support holes. Earlier files stay
/// processed.
pub(super) fn punch_holes(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            punch_holes(&entry.path())?;
        } else if metadata.is_file() && metadata.blocks() * STAT_BLOCK_BYTES >= FILE_BYTES_MIN {
            let file = OpenOptions::new().read(true).write(true).open(entry.path())?;
            punch_holes_in_file(&file, metadata.len())?;
        }
    }
    Ok(())
}

fn punch_holes_in_file(file: &File, length: u64) -> io::Result<()> {
    let mut offset = 0;
    while offset < length {
        // `SEEK_DATA` skips preallocated but unwritten ranges as holes, although they occupy space.
        let written = match seek(file, SeekFrom::Data(offset)) {
            Ok(written) => written.min(length),
            Err(Errno::NXIO) => length,
            Err(error) => return Err(error.into()),
        };
        punch_hole(file, offset, written)?;
        if written == length {
            return Ok(());
        }
        offset = seek(file, SeekFrom::Hole(written))?.min(length);
        punch_zero_chunks(file, written, offset)?;
    }
    Ok(())
}

fn punch_zero_chunks(file: &File, from: u64, to: u64) -> io::Result<()> {
    let mut chunk = vec![0; usize::try_from(CHUNK_BYTES).expect("the chunk size fits in usize")];
    let mut offset = from;
    while offset < to {
        let end = (offset / CHUNK_BYTES * CHUNK_BYTES + CHUNK_BYTES).min(to);
        let bytes =
            &mut chunk[..usize::try_from(end - offset).expect("the length is at most one chunk")];
        file.read_exact_at(bytes, offset)?;
        if bytes.iter().all(|byte| *byte == 0) {
            punch_hole(file, offset, end)?;
        }
        offset = end;
    }
    Ok(())
}

fn punch_hole(file: &File, from: u64, to: u64) -> io::Result<()> {
    if from < to {
        fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, from, to - from)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_is_allocated_in_advance_keeps_its_bytes_and_gives_its_space_back() {
        const LENGTH: u64 = 8 << 20;
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("data/wal")).unwrap();
        let path = dir.path().join("data/wal/0.wal");
        let file = File::create_new(&path).unwrap();
        match fallocate(&file, FallocateFlags::empty(), 0, LENGTH) {
            // This file system cannot preallocate, so there is nothing to test.
            Err(Errno::OPNOTSUPP) => return,
            allocated => allocated.unwrap(),
        }
        file.write_all_at(&[7; 5000], 3).unwrap();
        file.write_all_at(&[0; 1 << 17], 1 << 20).unwrap();
        file.write_all_at(&[9], LENGTH - 1).unwrap();
        let (before, space) = (fs::read(&path).unwrap(), file.metadata().unwrap().blocks());
        assert!(space * STAT_BLOCK_BYTES >= LENGTH, "it takes its full length at first");
        punch_holes(dir.path()).unwrap();
        let left = file.metadata().unwrap().blocks() * STAT_BLOCK_BYTES;
        assert!(left <= 3 * CHUNK_BYTES, "{left} bytes are left");
        assert!(fs::read(&path).unwrap() == before, "the bytes are the same");
    }
}
