//! Compresses the directories of failed runs and measures their disk usage.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::results::{self, LATEST, RunDirectory};

/// Size of the blocks that `st_blocks` counts.
const BLOCK_BYTES: u64 = 512;

/// Compresses the nodes' data and traces of the latest run in `out`. `squall check` can still read
/// the compressed traces.
pub(super) fn compress_latest_run(out: &Path) {
    let Ok(input) = results::open(Path::new(LATEST), out) else { return };
    if let Some(dir) = input.run_dir() {
        compress_run(dir);
    }
}

/// Compresses the nodes' data and traces in a run directory, and removes the binary history.
pub(super) fn compress_run(dir: &RunDirectory) {
    let nodes = fs::read_dir(dir.nodes()).into_iter().flatten().flatten();
    for node in nodes.map(|entry| entry.path()) {
        let packed = gzip_trace(&node.join("trace.jsonl")).and_then(|()| archive_data_dir(&node));
        if let Err(error) = packed {
            tracing::debug!(%error, "cannot compress a node's files; they are kept uncompressed");
        }
    }
    // The binary history duplicates the JSON history.
    let _ = fs::remove_file(dir.binary_history());
}

fn gzip_trace(path: &Path) -> io::Result<()> {
    let mut source = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let packed = path.with_extension("jsonl.gz");
    let mut encoder = GzEncoder::new(File::create(packed)?, Compression::fast());
    io::copy(&mut source, &mut encoder)?;
    encoder.finish()?.sync_data()?;
    fs::remove_file(path)
}

fn archive_data_dir(node: &Path) -> io::Result<()> {
    let data = node.join("data");
    if !data.is_dir() {
        return Ok(());
    }
    let encoder = GzEncoder::new(File::create(node.join("data.tar.gz"))?, Compression::fast());
    let mut archive = tar::Builder::new(encoder);
    archive.follow_symlinks(false);
    archive.append_dir_all("data", &data)?;
    archive.into_inner()?.finish()?.sync_data()?;
    fs::remove_dir_all(data)
}

/// Returns the bytes allocated on disk below `dir`. Holes in sparse files do not count.
pub(super) fn disk_usage(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_usage(&entry.path()),
        Ok(found) => found.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    });
    sizes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_files_are_packed_and_nothing_is_lost() {
        let out = tempfile::tempdir().unwrap();
        let run = RunDirectory::create(out.path(), "raft", 7).unwrap();
        let node = run.node("n1");
        node.create().unwrap();
        fs::write(run.history(), "").unwrap();
        fs::write(node.trace(), "{\"kind\":\"role\"}\n".repeat(50_000)).unwrap();
        fs::write(node.data().join("log"), vec![7; 300_000]).unwrap();
        let before = disk_usage(out.path());
        compress_latest_run(out.path());
        assert!(disk_usage(out.path()) * 20 < before, "{} of {before}", disk_usage(out.path()));
        assert!(node.root().join("data.tar.gz").is_file() && !node.data().exists());
        let mut text = String::new();
        io::Read::read_to_string(&mut node.open_trace().unwrap(), &mut text).unwrap();
        assert_eq!(text.lines().count(), 50_000);
    }
}
