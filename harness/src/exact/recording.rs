//! Stores a recorded run: its VM and job, its replay log, and a hash of each result file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use tar::Archive;

use super::guest::{Orders, SAID};
use super::hash;
use super::saved::About;
use crate::exit::usage;
use crate::results::{RunFolder, stored};

/// Name of the format version field in `recording.json`.
const FORMAT: &str = "squall_exact";

const ABOUT: &str = "recording.json";
const LOG: &str = "log.gz";

/// Metadata of a run that was recorded with `--exact`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recording {
    pub(crate) machine: About,
    pub(crate) orders: Orders,
    /// Number of the alternative continuation; 0 for a run recorded from the start.
    #[serde(default)]
    pub(crate) branch: u32,
    /// Emulated time from the first command to the end.
    pub(crate) took_ms: u64,
    /// SHA-256 of each result file, by name.
    pub(crate) files: BTreeMap<String, String>,
}

impl Recording {
    /// Loads the recording in `run_dir`, or returns `None` if the run was not recorded.
    ///
    /// # Errors
    /// A usage error if the recording cannot be read.
    pub(crate) fn of(folder: &RunFolder) -> Result<Option<Recording>> {
        let path = folder.exact().join(ABOUT);
        stored::read(&path, FORMAT)
            .map_err(|error| usage(format!("{}: {error}", path.display()), "record the run again"))
    }

    /// Returns a one-line summary: QEMU version, kernel, seed and duration in VM time.
    pub(crate) fn describe(&self) -> String {
        let About { qemu, kernel, .. } = &self.machine;
        format!(
            "recorded with QEMU {qemu}, Linux {kernel} and seed {}; {:.1} s of VM time",
            self.orders.seed,
            self.took_ms as f64 / 1e3
        )
    }

    /// Compresses the replay log in `dir` and writes this metadata next to it.
    pub(super) fn keep(&self, folder: &Path) -> Result<()> {
        let plain = folder.join("log");
        let pack = || -> io::Result<()> {
            let mut packed = GzEncoder::new(File::create(folder.join(LOG))?, Compression::fast());
            io::copy(&mut File::open(&plain)?, &mut packed)?;
            packed.finish()?;
            fs::remove_file(&plain)
        };
        pack().context("cannot compress the replay log")?;
        stored::write(&folder.join(ABOUT), FORMAT, self).context("cannot write the recording")
    }

    /// Checks that the QEMU version and the snapshot match those of the recording.
    pub(super) fn fits(&self, qemu: &str, machine: &About) -> Result<()> {
        if qemu != self.machine.qemu {
            return Err(usage(
                format!(
                    "this run was recorded with QEMU {}, and cannot be replayed with the \
                     installed QEMU {qemu}",
                    self.machine.qemu
                ),
                "install the QEMU version that recorded the run, or replay without `--exact`",
            ));
        }
        if *machine != self.machine {
            return Err(usage(
                format!(
                    "the VM snapshot {} differs from the snapshot that this run was recorded with",
                    machine.name
                ),
                "replay the run without `--exact`",
            ));
        }
        Ok(())
    }

    /// Returns the names of the files that differ from the recording, or exist on one side only.
    pub(super) fn other(&self, files: &BTreeMap<String, String>) -> Vec<String> {
        let names = self.files.keys().chain(files.keys());
        let mut other: Vec<String> =
            names.filter(|name| self.files.get(*name) != files.get(*name)).cloned().collect();
        other.sort();
        other.dedup();
        other
    }
}

/// Decompresses the replay log in `dir` into the file `to`.
pub(super) fn unpack_log(folder: &Path, to: &Path) -> Result<()> {
    let from = folder.join(LOG);
    let unpack = || io::copy(&mut GzDecoder::new(File::open(&from)?), &mut File::create(to)?);
    match unpack() {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            Err(usage("the disk is full", "free some disk space"))
        }
        Err(error) => Err(usage(
            format!("the replay log {} is missing or corrupt: {error}", from.display()),
            "copy the run directory again, or replay without `--exact`",
        )),
    }
}

/// Returns the SHA-256 of each file in a result archive.
pub(super) fn files_of(left: &[u8]) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    each(left, &mut |name, bytes| {
        files.insert(name.display().to_string(), hash(bytes));
        Ok(())
    })?;
    Ok(files)
}

/// Returns the path and content of each file in a result archive.
pub(super) fn list(left: &[u8]) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Vec::new();
    each(left, &mut |name, bytes| {
        files.push((name.to_owned(), bytes.to_vec()));
        Ok(())
    })?;
    Ok(files)
}

/// Extracts a result archive into the run directory.
pub(super) fn unpack(left: &[u8], folder: &Path) -> Result<()> {
    each(left, &mut |name, bytes| {
        let path = match name.strip_prefix("run") {
            Ok(below) => folder.join(below),
            Err(_) => folder.join(crate::results::EXACT).join(name),
        };
        let parent = path.parent().unwrap_or(folder);
        fs::create_dir_all(parent)
            .with_context(|| format!("cannot create {}", parent.display()))?;
        fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))
    })
}

fn each(left: &[u8], take: &mut dyn FnMut(&Path, &[u8]) -> Result<()>) -> Result<()> {
    let mut archive = Archive::new(left);
    for entry in archive.entries().context("cannot read the run's result files")? {
        let mut entry = entry.context("cannot read the run's result files")?;
        let name: PathBuf =
            entry.path().context("cannot read the name of a result file")?.into_owned();
        // The archive is untrusted, because programs under test also write to the run directory.
        let is_plain = name.components().all(|part| matches!(part, Component::Normal(_)));
        let kind = entry.header().entry_type();
        if !is_plain || !(kind.is_file() || kind.is_gnu_sparse()) {
            continue;
        }
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).context("cannot read the run's result files")?;
        take(&name, &bytes)?;
    }
    Ok(())
}

/// Returns the stdout and stderr of the run inside the VM.
pub(crate) fn said(folder: &RunFolder) -> String {
    fs::read_to_string(folder.exact().join(SAID)).unwrap_or_default()
}
