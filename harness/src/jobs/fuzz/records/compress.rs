//! Compresses the directories of failed runs and measures their disk usage.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Instant;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::results::{self, LATEST, RunDirectory};

/// Compresses the nodes' data and traces of the latest run in `out`. `squall check` can still read
/// the compressed traces.
pub(in crate::jobs::fuzz) fn compress_latest_run(out: &Path, until: Option<Instant>) {
    let Ok(input) = results::open(Path::new(LATEST), out) else { return };
    if let Some(dir) = input.run_dir() {
        compress_run(dir, until);
    }
}

/// Compresses the nodes' data and traces in a run directory, and removes the binary history. What
/// is not compressed by the time `until` stays as it is.
pub(in crate::jobs::fuzz) fn compress_run(dir: &RunDirectory, until: Option<Instant>) {
    let nodes = fs::read_dir(dir.nodes()).into_iter().flatten().flatten();
    for node in nodes.map(|entry| entry.path()) {
        let packed = gzip_trace(&node.join("trace.jsonl"), until)
            .and_then(|()| archive_data_dir(&node, until));
        if let Err(error) = packed {
            tracing::debug!(%error, "cannot compress a node's files; they are kept uncompressed");
        }
    }
    // The binary history duplicates the JSON history.
    let _ = fs::remove_file(dir.binary_history());
}

fn gzip_trace(path: &Path, until: Option<Instant>) -> io::Result<()> {
    let mut source = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    write_gzip(&path.with_extension("jsonl.gz"), until, |out| {
        io::copy(&mut source, out).map(drop)
    })?;
    fs::remove_file(path)
}

fn archive_data_dir(node: &Path, until: Option<Instant>) -> io::Result<()> {
    let data = node.join("data");
    if !data.is_dir() {
        return Ok(());
    }
    write_gzip(&node.join("data.tar.gz"), until, |out| {
        let mut archive = tar::Builder::new(out);
        archive.follow_symlinks(false);
        archive.append_dir_all("data", &data)?;
        archive.finish()
    })?;
    fs::remove_dir_all(data)
}

/// Creates a gzip file of what `fill` writes. Leaves no file if that fails or runs out of time.
fn write_gzip(
    path: &Path,
    until: Option<Instant>,
    fill: impl FnOnce(&mut TimedEncoder) -> io::Result<()>,
) -> io::Result<()> {
    let encoder = GzEncoder::new(File::create(path)?, Compression::fast());
    let mut out = TimedEncoder { encoder, until };
    let written = fill(&mut out).and_then(|()| out.encoder.finish()?.sync_data());
    written.inspect_err(|_| drop(fs::remove_file(path)))
}

/// A gzip encoder that fails once the time `until` has come.
struct TimedEncoder {
    encoder: GzEncoder<File>,
    until: Option<Instant>,
}

impl Write for TimedEncoder {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.until.is_some_and(|until| Instant::now() >= until) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.encoder.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.encoder.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::files::disk_usage;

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
        compress_latest_run(out.path(), Some(Instant::now()));
        assert_eq!(disk_usage(out.path()), before, "there was no time left");
        compress_latest_run(out.path(), None);
        assert!(disk_usage(out.path()) * 20 < before, "{} of {before}", disk_usage(out.path()));
        assert!(node.root().join("data.tar.gz").is_file() && !node.data().exists());
        let mut text = String::new();
        io::Read::read_to_string(&mut node.open_trace().unwrap(), &mut text).unwrap();
        assert_eq!(text.lines().count(), 50_000);
    }
}
