//! Writes the archive of a run, with a manifest of its files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use squall_checker::sorting::LightSort as _;
use tar::{Builder, Header};

use super::{FORMAT_VERSION, MANIFEST_FILE, PackManifest, PackedFile};
use crate::codec;
use crate::results::RunDirectory;
use crate::systems::program::sha256;

/// The files needed to replay and check a run. They are written first, in this order, so that a
/// truncated archive is still useful.
const ESSENTIAL_FILES: [&str; 8] = [
    "plan.json",
    "replay.json",
    "program.json",
    "machine.json",
    "resolved.json",
    "verdict.json",
    "witness.jsonl",
    "history.jsonl",
];

/// Files and directories that are left out of the archive. Node data and packet captures are large
/// and rarely useful, and the binary history duplicates the JSON one.
const EXCLUDED_NAMES: [&str; 4] = ["data", "disks", "pcap", "history.sqh"];

/// Archives a run into the file `to`, replacing it atomically, and returns its size in bytes.
///
/// # Errors
/// If a file of the run cannot be read or the archive cannot be written.
pub(crate) fn pack(run_dir: &RunDirectory, to: &Path) -> Result<u64> {
    let cannot_write = || format!("cannot write {}", to.display());
    let manifest = build_manifest(run_dir)?;
    let temp_path = PathBuf::from(format!("{}.part", to.display()));
    let file = File::create(&temp_path).with_context(cannot_write)?;
    let written = write_archive(run_dir, &manifest, file).and_then(|()| {
        fs::rename(&temp_path, to).with_context(cannot_write)?;
        Ok(fs::metadata(to).with_context(cannot_write)?.len())
    });
    if written.is_err() {
        // Ignore a cleanup failure, so that the original error is reported.
        let _ = fs::remove_file(&temp_path);
    }
    written
}

fn build_manifest(run_dir: &RunDirectory) -> Result<PackManifest> {
    let mut names = Vec::new();
    collect_file_names(run_dir.root(), Path::new(""), &mut names)
        .context("cannot list the files of the run")?;
    let rank = |name: &String| ESSENTIAL_FILES.iter().position(|first| first == name);
    names.light_sort_by_key(|name| (rank(name).unwrap_or(ESSENTIAL_FILES.len()), name.clone()));
    let entry = |name: String| {
        let path = run_dir.root().join(&name);
        let bytes =
            fs::metadata(&path).with_context(|| format!("cannot read {}", path.display()))?.len();
        Ok(PackedFile { sha256: sha256(&path)?, name, bytes })
    };
    let files = names.into_iter().map(entry).collect::<Result<Vec<_>>>()?;
    let run = run_dir.display_path();
    let run = run.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(PackManifest { squall_pack: FORMAT_VERSION, run, files })
}

/// Appends the relative paths of the files under `dir` to `names`, skipping links and sockets.
fn collect_file_names(dir: &Path, relative: &Path, names: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        if EXCLUDED_NAMES.iter().any(|excluded| name == *excluded) || name == MANIFEST_FILE {
            continue;
        }
        let relative = relative.join(&name);
        if kind.is_dir() {
            collect_file_names(&entry.path(), &relative, names)?;
        } else if kind.is_file() {
            names.extend(relative.to_str().map(str::to_owned));
        }
    }
    Ok(())
}

fn write_archive(run_dir: &RunDirectory, manifest: &PackManifest, file: File) -> Result<()> {
    let mut archive = Builder::new(GzEncoder::new(file, Compression::default()));
    let text = codec::to_pretty_json(manifest) + "\n";
    let mut add = |name: &str, bytes: u64, content: &mut dyn io::Read| {
        let mut header = Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(0o644);
        let path = Path::new(&manifest.run).join(name);
        archive
            .append_data(&mut header, path, content)
            .with_context(|| format!("cannot add {name} to the archive"))
    };
    add(MANIFEST_FILE, text.len() as u64, &mut text.as_bytes())?;
    for PackedFile { name, bytes, .. } in &manifest.files {
        let path = run_dir.root().join(name);
        let mut content =
            File::open(&path).with_context(|| format!("cannot read {}", path.display()))?;
        add(name, *bytes, &mut content)?;
    }
    let mut file = archive.into_inner()?.finish().context("cannot finish the archive")?;
    file.flush().and_then(|()| file.sync_all()).context("cannot finish the archive")
}
