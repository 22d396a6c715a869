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
const PIECE: u64 = 1 << 16;
/// Size of the unit of [`MetadataExt::blocks`].
const COUNTED_BLOCK: u64 = 512;

/// Punches holes in the zero-filled ranges of all large files under `dir`.
///
/// # Errors
/// If a file cannot be read or its file system does not support holes. Earlier files stay
/// processed.
pub(super) fn make_holes(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let data = entry.metadata()?;
        if data.is_dir() {
            make_holes(&entry.path())?;
        } else if data.is_file() && data.blocks() * COUNTED_BLOCK >= FILE_BYTES_MIN {
            let file = OpenOptions::new().read(true).write(true).open(entry.path())?;
            make_holes_in(&file, data.len())?;
        }
    }
    Ok(())
}

fn make_holes_in(file: &File, length: u64) -> io::Result<()> {
    let mut at = 0;
    while at < length {
        // `SEEK_DATA` skips preallocated but unwritten ranges as holes, although they occupy space.
        let written = match seek(file, SeekFrom::Data(at)) {
            Ok(written) => written.min(length),
            Err(Errno::NXIO) => length,
            Err(error) => return Err(error.into()),
        };
        make_hole(file, at, written)?;
        if written == length {
            return Ok(());
        }
        at = seek(file, SeekFrom::Hole(written))?.min(length);
        make_holes_for_zeros(file, written, at)?;
    }
    Ok(())
}

fn make_holes_for_zeros(file: &File, from: u64, to: u64) -> io::Result<()> {
    let mut piece = vec![0; usize::try_from(PIECE).expect("it is small")];
    let mut at = from;
    while at < to {
        let end = (at / PIECE * PIECE + PIECE).min(to);
        let bytes = &mut piece[..usize::try_from(end - at).expect("it is within a piece")];
        file.read_exact_at(bytes, at)?;
        if bytes.iter().all(|byte| *byte == 0) {
            make_hole(file, at, end)?;
        }
        at = end;
    }
    Ok(())
}

fn make_hole(file: &File, from: u64, to: u64) -> io::Result<()> {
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
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("data/wal")).unwrap();
        let path = folder.path().join("data/wal/0.wal");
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
        assert!(space * COUNTED_BLOCK >= LENGTH, "it takes its full length at first");
        make_holes(folder.path()).unwrap();
        let left = file.metadata().unwrap().blocks() * COUNTED_BLOCK;
        assert!(left <= 3 * PIECE, "{left} bytes are left");
        assert!(fs::read(&path).unwrap() == before, "the bytes are the same");
    }
}
