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

use super::guest::{GuestJob, OUTPUT_FILE};
use super::snapshot::VmSnapshotInfo;
use crate::results::{RunDirectory, versioned_json};
use crate::support::bounded_tar::BoundedTar;
use crate::support::exit::usage;
use crate::support::hash::sha256_hex;

/// Name of the format version field in `recording.json`.
const FORMAT_FIELD: &str = "squall_exact";

const RECORDING_FILE: &str = "recording.json";
const LOG_FILE: &str = "log.gz";

/// Metadata of a run that was recorded with `--exact`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VmRecording {
    pub(crate) machine: VmSnapshotInfo,
    pub(crate) orders: GuestJob,
    /// If this run is a variation of an earlier recording, the number that selected its change in
    /// thread scheduling; otherwise 0.
    #[serde(default)]
    pub(crate) branch: u32,
    /// Duration of the run on the VM's emulated clock.
    pub(crate) took_ms: u64,
    /// SHA-256 of each result file, by name.
    pub(crate) files: BTreeMap<String, String>,
    /// The files from the cluster file's directory that the VM holds; `None` if it holds them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster_files: Option<Vec<String>>,
}

impl VmRecording {
    /// Loads the recording in `run_dir`, or returns `None` if the run was not recorded.
    ///
    /// # Errors
    /// A usage error if the recording cannot be read.
    pub(crate) fn load(run_dir: &RunDirectory) -> Result<Option<VmRecording>> {
        let path = run_dir.replay_recording_dir().join(RECORDING_FILE);
        versioned_json::read(&path, FORMAT_FIELD)
            .map_err(|error| usage(format!("{}: {error}", path.display()), "record the run again"))
    }

    /// Returns a one-line summary: QEMU version, kernel, seed and duration in VM time.
    pub(crate) fn describe(&self) -> String {
        let VmSnapshotInfo { qemu, kernel, .. } = &self.machine;
        format!(
            "recorded with QEMU {qemu}, Linux {kernel} and seed {}; {:.1} s of VM time",
            self.orders.seed,
            self.took_ms as f64 / 1e3
        )
    }

    /// Compresses the replay log in `dir` and writes this metadata next to it.
    pub(super) fn save(&self, dir: &Path) -> Result<()> {
        let uncompressed = dir.join("log");
        let pack = || -> io::Result<()> {
            let mut packed = GzEncoder::new(File::create(dir.join(LOG_FILE))?, Compression::fast());
            io::copy(&mut File::open(&uncompressed)?, &mut packed)?;
            packed.finish()?;
            fs::remove_file(&uncompressed)
        };
        pack().context("cannot compress the replay log")?;
        versioned_json::write(&dir.join(RECORDING_FILE), FORMAT_FIELD, self)
            .context("cannot write the recording")
    }

    /// Checks that the QEMU version and the snapshot match those of the recording.
    pub(super) fn check_compatible(&self, qemu: &str, snapshot: &VmSnapshotInfo) -> Result<()> {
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
        if *snapshot != self.machine {
            return Err(usage(
                format!(
                    "the VM snapshot {} differs from the snapshot that this run was recorded with",
                    snapshot.name
                ),
                "replay the run without `--exact`",
            ));
        }
        Ok(())
    }

    /// Returns the names of the files that differ from the recording, or exist on one side only.
    pub(super) fn differing_files(&self, files: &BTreeMap<String, String>) -> Vec<String> {
        let names = self.files.keys().chain(files.keys());
        let mut differing: Vec<String> =
            names.filter(|name| self.files.get(*name) != files.get(*name)).cloned().collect();
        differing.sort();
        differing.dedup();
        differing
    }
}

/// Decompresses the replay log in `dir` into the file `to`.
pub(super) fn unpack_log(dir: &Path, to: &Path) -> Result<()> {
    let from = dir.join(LOG_FILE);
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
pub(super) fn hash_result_files(results: &[u8]) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for_each_result_file(results, &mut |name, bytes| {
        files.insert(name.display().to_string(), sha256_hex(bytes));
        Ok(())
    })?;
    Ok(files)
}

/// Returns the path and content of each file in a result archive.
pub(super) fn read_result_files(results: &[u8]) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Vec::new();
    for_each_result_file(results, &mut |name, bytes| {
        files.push((name.to_owned(), bytes.to_vec()));
        Ok(())
    })?;
    Ok(files)
}

/// Extracts a result archive into the run directory.
pub(super) fn extract_results(results: &[u8], run_dir: &Path) -> Result<()> {
    for_each_result_file(results, &mut |name, bytes| {
        let path = match name.strip_prefix("run") {
            Ok(relative) => run_dir.join(relative),
            Err(_) => run_dir.join(crate::results::EXACT).join(name),
        };
        let parent = path.parent().unwrap_or(run_dir);
        fs::create_dir_all(parent)
            .with_context(|| format!("cannot create {}", parent.display()))?;
        fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))
    })
}

fn for_each_result_file(
    results: &[u8],
    visit: &mut dyn FnMut(&Path, &[u8]) -> Result<()>,
) -> Result<()> {
    let mut archive = BoundedTar::new(results);
    for entry in archive.entries().context("cannot read the run's result files")? {
        let mut entry = entry.context("cannot read the run's result files")?;
        let name: PathBuf =
            entry.path().context("cannot read the name of a result file")?.into_owned();
        // The archive is untrusted, because programs under test also write to the run directory.
        let is_safe_path = name.components().all(|part| matches!(part, Component::Normal(_)));
        let kind = entry.header().entry_type();
        if !is_safe_path || !(kind.is_file() || kind.is_gnu_sparse()) {
            continue;
        }
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).context("cannot read the run's result files")?;
        visit(&name, &bytes)?;
    }
    Ok(())
}

/// Returns the stdout and stderr of the run inside the VM.
pub(crate) fn guest_output(run_dir: &RunDirectory) -> String {
    fs::read_to_string(run_dir.replay_recording_dir().join(OUTPUT_FILE)).unwrap_or_default()
}
