//! Unpacks the archive of a run, which may come from an untrusted source.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};
use flate2::read::GzDecoder;

use super::{CLUSTER_FILES_DIR, FORMAT_VERSION, MANIFEST_FILE, PackManifest};
use crate::results::RunDirectory;
use crate::support::bounded_tar::BoundedTar;
use crate::support::codec;
use crate::support::exit::usage;
use crate::support::hash::sha256;

/// Maximum total size of the unpacked files, as protection against decompression bombs.
const BYTES_MAX: u64 = 8 << 30;
const FILES_MAX: usize = 10_000;

/// Linux has no longer paths.
const PATH_BYTES_MAX: usize = 4_096;

/// Size limit for the manifest.
const MANIFEST_BYTES_MAX: u64 = 16 << 20;

/// The directory of an unpacked run, and the problems found in its archive.
#[derive(Debug)]
pub(crate) struct UnpackedRun {
    pub(crate) run_dir: RunDirectory,
    /// One message for each problem with missing, damaged or skipped files.
    pub(crate) problems: Vec<String>,
}

/// Returns true if the file is a gzipped tar archive, as [`super::build_archive`] writes.
pub(crate) fn is_packed(path: &Path) -> bool {
    let mut block = [0; 512];
    let Ok(file) = File::open(path) else { return false };
    // Check the magic number first: creating a decoder takes longer than reading a small history.
    let is_gzip = file.read_exact_at(&mut block[..2], 0).is_ok() && block[..2] == [0x1f, 0x8b];
    is_gzip && GzDecoder::new(file).read_exact(&mut block).is_ok() && &block[257..262] == b"ustar"
}

/// Returns whether the file is an archive that begins with Squall's manifest.
pub(crate) fn has_manifest(path: &Path) -> bool {
    let first_name = || {
        let mut archive = BoundedTar::new(GzDecoder::new(File::open(path).ok()?));
        Some(archive.entries().ok()?.next()?.ok()?.path().ok()?.into_owned())
    };
    path.is_file() && first_name().is_some_and(|name| name.ends_with(MANIFEST_FILE))
}

/// Unpacks a run into a new directory under `out`, or reuses an earlier copy of the same archive.
///
/// # Errors
/// A usage error if the archive has neither a plan nor a history, or is from a newer Squall.
pub(crate) fn unpack(file: &Path, out: &Path) -> Result<UnpackedRun> {
    let archive_error = |what: String| usage(format!("{}: {what}", file.display()), "");
    let opened = File::open(file)
        .map_err(|error| archive_error(format!("cannot read the archive: {error}")))?;
    let mut archive = BoundedTar::new(GzDecoder::new(BufReader::new(opened)));
    let mut extractor = RunExtractor::default();
    let extracted = extractor.extract_all(&mut archive, out);
    if let Some(manifest) =
        extractor.manifest.as_ref().filter(|manifest| manifest.squall_pack > FORMAT_VERSION)
    {
        let format = manifest.squall_pack;
        extractor.discard();
        let message = format!(
            "the archive was written by a newer version of Squall (format {format}; this \
                 version reads format {FORMAT_VERSION})"
        );
        return Err(archive_error(message));
    }
    if let Some(run_dir) = extractor.existing_dir.take() {
        return Ok(UnpackedRun { run_dir, problems: Vec::new() });
    }
    let Some(run_dir) = extractor.run_dir.clone() else {
        let why = extracted.err().map(|error| format!(": {error:#}")).unwrap_or_default();
        return Err(archive_error(format!(
            "this file is not an archive written by `squall pack`{why}"
        )));
    };
    // The manifest also marks the run as someone else's, and `squall serve` once wrote none.
    let manifest = run_dir.root().join(MANIFEST_FILE);
    if !manifest.exists() {
        fs::write(&manifest, "{}\n")
            .with_context(|| format!("cannot write {}", manifest.display()))?;
    }
    if let Err(error) = extracted {
        let is_too_large = extractor.n_files > FILES_MAX || extractor.bytes == BYTES_MAX;
        let state = if is_too_large { "too large to extract" } else { "truncated or corrupt" };
        extractor.problems.push(format!("the archive is {state}: {error:#}"));
    }
    extractor.verify_files(&run_dir);
    if ![run_dir.plan(), run_dir.replay_plan_file(), run_dir.history()]
        .iter()
        .any(|path| path.is_file())
    {
        extractor.discard();
        return Err(archive_error("the archive contains neither a plan nor a history".into()));
    }
    Ok(UnpackedRun { run_dir, problems: extractor.problems })
}

#[derive(Debug, Default)]
struct RunExtractor {
    manifest: Option<PackManifest>,
    run_dir: Option<RunDirectory>,
    /// The directory into which the same archive was unpacked earlier, if any.
    existing_dir: Option<RunDirectory>,
    problems: Vec<String>,
    bytes: u64,
    n_files: usize,
}

impl RunExtractor {
    fn extract_all(&mut self, archive: &mut BoundedTar<impl Read>, out: &Path) -> Result<()> {
        for entry in archive.entries().context("cannot read the archive")? {
            let mut entry = entry.context("cannot read the archive")?;
            let path = entry.path().context("cannot read the archive")?.into_owned();
            anyhow::ensure!(path.as_os_str().len() <= PATH_BYTES_MAX, "a file name is too long");
            let Some((run, name)) = split_entry_path(&path) else {
                self.problems.push(format!(
                    "skipped `{}`: the path is outside the run directory",
                    path.display()
                ));
                continue;
            };
            if entry.header().entry_type().is_dir() {
                continue;
            }
            if !entry.header().entry_type().is_file() {
                self.problems.push(format!("skipped `{}`: not a regular file", name.display()));
                continue;
            }
            if name == Path::new(MANIFEST_FILE) {
                let mut text = String::new();
                entry
                    .take(MANIFEST_BYTES_MAX)
                    .read_to_string(&mut text)
                    .context("cannot read the archive's file list")?;
                let manifest: PackManifest =
                    codec::from_json(&text).context("cannot read the archive's file list")?;
                if manifest.squall_pack > FORMAT_VERSION {
                    self.manifest = Some(manifest);
                    return Ok(());
                }
                if let Some(existing) = reuse_unpacked_run(&out.join(&run), &text) {
                    self.existing_dir = Some(existing);
                    return Ok(());
                }
                self.manifest = Some(manifest);
                self.extract_file(out, &run, &name, None, &mut text.as_bytes())?;
                continue;
            }
            let mode = entry.header().mode().ok().filter(|_| name.starts_with(CLUSTER_FILES_DIR));
            self.extract_file(out, &run, &name, mode, &mut entry)?;
        }
        Ok(())
    }

    /// Extracts one file. A truncated file is kept, because a partial history can still be checked.
    fn extract_file(
        &mut self,
        out: &Path,
        run: &str,
        name: &Path,
        mode: Option<u32>,
        from: &mut dyn Read,
    ) -> Result<()> {
        if self.run_dir.is_none() {
            self.run_dir = Some(RunDirectory::create_for_import(out, run)?);
        }
        let root = self.run_dir.as_ref().expect("the run directory was created above").root();
        self.n_files += 1;
        anyhow::ensure!(self.n_files <= FILES_MAX, "the archive has more than {FILES_MAX} files");
        let to = root.join(name);
        let parent = to.parent().unwrap_or(root);
        fs::create_dir_all(parent)
            .with_context(|| format!("cannot create {}", parent.display()))?;
        let file = OpenOptions::new().write(true).create_new(true).open(&to);
        let mut file = file.with_context(|| format!("cannot write {}", to.display()))?;
        if let Some(mode) = mode {
            // No set-user-ID bit, and no write access for other users.
            file.set_permissions(fs::Permissions::from_mode((mode & 0o775) | 0o400))
                .with_context(|| format!("cannot set the mode of {}", to.display()))?;
        }
        let remaining = BYTES_MAX - self.bytes;
        let copied = io::copy(&mut from.take(remaining), &mut file)
            .with_context(|| format!("cannot extract `{}`", name.display()))?;
        self.bytes += copied;
        anyhow::ensure!(
            copied < remaining,
            "the archive's contents exceed {} GiB",
            BYTES_MAX >> 30
        );
        Ok(())
    }

    /// Records the files that are missing, truncated or altered, compared with the manifest.
    fn verify_files(&mut self, run_dir: &RunDirectory) {
        let Some(manifest) = &self.manifest else { return };
        let mut wrong: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for entry in &manifest.files {
            let path = run_dir.root().join(&entry.name);
            // Names in the manifest are untrusted and may point outside the run directory.
            let is_inside = split_entry_path(&Path::new("run").join(&entry.name)).is_some();
            let length = fs::metadata(&path).map(|data| data.len()).ok().filter(|_| is_inside);
            let what = match length {
                None => "missing",
                Some(length) if length < entry.bytes => "truncated",
                Some(_) if sha256(&path).ok().as_ref() != Some(&entry.sha256) => "altered",
                Some(_) => continue,
            };
            wrong.entry(what).or_default().push(&entry.name);
        }
        self.problems.extend(
            wrong.iter().map(|(what, names)| format!("{what}: {}", abbreviate_names(names))),
        );
    }

    fn discard(&mut self) {
        if let Some(run_dir) = self.run_dir.take() {
            // Best effort: a failure only leaves an unused directory behind.
            let _ = fs::remove_dir_all(run_dir.root());
        }
    }
}

/// Joins the first five names and appends the number of remaining ones.
fn abbreviate_names(names: &[&str]) -> String {
    const SHOWN: usize = 5;
    let shown = names[..names.len().min(SHOWN)].join(", ");
    match names.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Splits an archive path into the run's name and the rest. Returns `None` if the path is absolute,
/// contains `..` or has only one component.
fn split_entry_path(path: &Path) -> Option<(String, PathBuf)> {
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

/// Returns `dir` as a run directory if this archive was already unpacked there. Its manifest must
/// equal `manifest`, its plan and history files must have their full size, and the
/// cluster's files must be unchanged.
fn reuse_unpacked_run(dir: &Path, manifest: &str) -> Option<RunDirectory> {
    let existing = codec::read_file(dir.join(MANIFEST_FILE)).ok()?;
    let files: PackManifest = codec::from_json(manifest).ok()?;
    let is_complete = |entry: &super::PackedFile| {
        fs::metadata(dir.join(&entry.name)).is_ok_and(|data| data.len() == entry.bytes)
    };
    let is_needed = |entry: &&super::PackedFile| {
        ["plan.json", "replay.json", "history.jsonl"].contains(&entry.name.as_str())
    };
    let is_unchanged = |entry: &super::PackedFile| {
        !Path::new(&entry.name).starts_with(CLUSTER_FILES_DIR)
            || (is_complete(entry)
                && sha256(&dir.join(&entry.name)).is_ok_and(|it| it == entry.sha256))
    };
    let is_reusable = existing == manifest
        && files.files.iter().filter(is_needed).all(is_complete)
        && files.files.iter().all(is_unchanged);
    is_reusable.then(|| RunDirectory::from_path(dir))
}
