//! Unpacks the archive of a run, which may come from an untrusted source.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};
use flate2::read::GzDecoder;
use tar::Archive;

use super::{FORMAT, LIST, List};
use crate::codec;
use crate::exit::usage;
use crate::results::RunFolder;
use crate::systems::program::sha256;

/// Limits on the unpacked bytes and files, as protection against decompression bombs.
const BYTES_MAX: u64 = 8 << 30;
const FILES_MAX: usize = 10_000;

/// Size limit for the manifest.
const LIST_BYTES_MAX: u64 = 16 << 20;

/// The directory of an unpacked run, and the problems found in its archive.
#[derive(Debug)]
pub(crate) struct Unpacked {
    pub(crate) folder: RunFolder,
    /// One message for each problem with missing, damaged or skipped files.
    pub(crate) faults: Vec<String>,
}

/// Returns true if the file is a gzipped tar archive, as [`super::pack`] and `squall serve` write.
pub(crate) fn is_packed(path: &Path) -> bool {
    let mut block = [0; 512];
    let Ok(file) = File::open(path) else { return false };
    // Check the magic number first: creating a decoder takes longer than reading a small history.
    let is_gzip = file.read_exact_at(&mut block[..2], 0).is_ok() && block[..2] == [0x1f, 0x8b];
    is_gzip && GzDecoder::new(file).read_exact(&mut block).is_ok() && &block[257..262] == b"ustar"
}

/// Unpacks a run into a new directory under `out`, or reuses an earlier copy of the same archive.
///
/// # Errors
/// A usage error if the archive has neither a plan nor a history, or is from a newer Squall.
pub(crate) fn unpack(file: &Path, out: &Path) -> Result<Unpacked> {
    let refuse = |what: String| usage(format!("{}: {what}", file.display()), "");
    let opened =
        File::open(file).map_err(|error| refuse(format!("cannot read the archive: {error}")))?;
    let mut archive = Archive::new(GzDecoder::new(BufReader::new(opened)));
    let mut unpacking = Unpacking::default();
    let ended = unpacking.take_all(&mut archive, out);
    if let Some(list) = unpacking.list.as_ref().filter(|list| list.squall_pack > FORMAT) {
        let format = list.squall_pack;
        unpacking.discard();
        let message = format!(
            "the archive was written by a newer version of Squall (format {format}; this \
                 version reads format {FORMAT})"
        );
        return Err(refuse(message));
    }
    if let Some(folder) = unpacking.again.take() {
        return Ok(Unpacked { folder, faults: Vec::new() });
    }
    let Some(folder) = unpacking.folder.clone() else {
        let why = ended.err().map(|error| format!(": {error:#}")).unwrap_or_default();
        return Err(refuse(format!("this file is not an archive written by `squall pack`{why}")));
    };
    if let Err(error) = ended {
        unpacking.faults.push(format!("the archive is truncated or corrupt: {error:#}"));
    }
    unpacking.compare(&folder);
    if ![folder.plan(), folder.replay(), folder.history()].iter().any(|path| path.is_file()) {
        unpacking.discard();
        return Err(refuse("the archive contains neither a plan nor a history".into()));
    }
    Ok(Unpacked { folder, faults: unpacking.faults })
}

#[derive(Debug, Default)]
struct Unpacking {
    list: Option<List>,
    folder: Option<RunFolder>,
    /// The directory into which the same archive was unpacked earlier, if any.
    again: Option<RunFolder>,
    faults: Vec<String>,
    bytes: u64,
    files: usize,
}

impl Unpacking {
    fn take_all(&mut self, archive: &mut Archive<impl Read>, out: &Path) -> Result<()> {
        for entry in archive.entries().context("cannot read the archive")? {
            let mut entry = entry.context("cannot read the archive")?;
            let path = entry.path().context("cannot read the archive")?.into_owned();
            let Some((run, name)) = inside(&path) else {
                self.faults.push(format!(
                    "skipped `{}`: the path is outside the run directory",
                    path.display()
                ));
                continue;
            };
            if entry.header().entry_type().is_dir() {
                continue;
            }
            if !entry.header().entry_type().is_file() {
                self.faults.push(format!("skipped `{}`: not a regular file", name.display()));
                continue;
            }
            if name == Path::new(LIST) {
                let mut text = String::new();
                entry
                    .take(LIST_BYTES_MAX)
                    .read_to_string(&mut text)
                    .context("cannot read the archive's file list")?;
                let list: List =
                    codec::from_json(&text).context("cannot read the archive's file list")?;
                if list.squall_pack > FORMAT {
                    self.list = Some(list);
                    return Ok(());
                }
                if let Some(there) = unpacked_before(&out.join(&run), &text) {
                    self.again = Some(there);
                    return Ok(());
                }
                self.list = Some(list);
                self.write(out, &run, &name, &mut text.as_bytes())?;
                continue;
            }
            self.write(out, &run, &name, &mut entry)?;
        }
        Ok(())
    }

    /// Extracts one file. A truncated file is kept, because a partial history can still be checked.
    fn write(&mut self, out: &Path, run: &str, name: &Path, from: &mut dyn Read) -> Result<()> {
        if self.folder.is_none() {
            self.folder = Some(RunFolder::create_named(out, run)?);
        }
        let root = self.folder.as_ref().expect("it was made above").root();
        self.files += 1;
        anyhow::ensure!(self.files <= FILES_MAX, "the archive has more than {FILES_MAX} files");
        let to = root.join(name);
        let parent = to.parent().unwrap_or(root);
        fs::create_dir_all(parent)
            .with_context(|| format!("cannot create {}", parent.display()))?;
        let file = OpenOptions::new().write(true).create_new(true).open(&to);
        let mut file = file.with_context(|| format!("cannot write {}", to.display()))?;
        let left = BYTES_MAX - self.bytes;
        let copied = io::copy(&mut from.take(left), &mut file)
            .with_context(|| format!("cannot extract `{}`", name.display()))?;
        self.bytes += copied;
        anyhow::ensure!(copied < left, "the archive's contents exceed {} GB", BYTES_MAX >> 30);
        Ok(())
    }

    /// Records the files that are missing, truncated or altered, compared with the manifest.
    fn compare(&mut self, folder: &RunFolder) {
        let Some(list) = &self.list else { return };
        let mut wrong: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for entry in &list.files {
            let path = folder.root().join(&entry.name);
            // Names in the manifest are untrusted and may point outside the run directory.
            let is_inside = inside(&Path::new("run").join(&entry.name)).is_some();
            let length = fs::metadata(&path).map(|data| data.len()).ok().filter(|_| is_inside);
            let what = match length {
                None => "missing",
                Some(length) if length < entry.bytes => "truncated",
                Some(_) if sha256(&path).ok().as_ref() != Some(&entry.sha256) => "altered",
                Some(_) => continue,
            };
            wrong.entry(what).or_default().push(&entry.name);
        }
        self.faults.extend(wrong.iter().map(|(what, names)| format!("{what}: {}", some_of(names))));
    }

    fn discard(&mut self) {
        if let Some(folder) = self.folder.take() {
            // Best effort: a failure only leaves an unused directory behind.
            let _ = fs::remove_dir_all(folder.root());
        }
    }
}

/// Joins the first five names and appends the number of remaining ones.
fn some_of(names: &[&str]) -> String {
    const SHOWN: usize = 5;
    let shown = names[..names.len().min(SHOWN)].join(", ");
    match names.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Splits an archive path into the run's name and the rest. Returns `None` if the path is absolute,
/// contains `..` or has only one component.
fn inside(path: &Path) -> Option<(String, PathBuf)> {
    let mut parts = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(part) => parts.push(part.to_str()?.to_owned()),
            Component::CurDir => {}
            _ => return None,
        }
    }
    let run = parts.first().filter(|_| parts.len() > 1)?.clone();
    Some((run, parts[1..].iter().collect()))
}

/// Returns `dir` as a run if it has the same manifest, and its plans and history are complete.
fn unpacked_before(folder: &Path, list: &str) -> Option<RunFolder> {
    let there = codec::read_file(folder.join(LIST)).ok()?;
    let files: List = codec::from_json(list).ok()?;
    let is_whole = |entry: &super::Entry| {
        fs::metadata(folder.join(&entry.name)).is_ok_and(|data| data.len() == entry.bytes)
    };
    let is_needed = |entry: &&super::Entry| {
        ["plan.json", "replay.json", "history.jsonl"].contains(&entry.name.as_str())
    };
    let is_there = there == list && files.files.iter().filter(is_needed).all(is_whole);
    is_there.then(|| RunFolder::at(folder))
}
