//! Writes the archive of a run, with a manifest of its files.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use squall_checker::sorting::LightSort as _;
use tar::{Builder, Header};

use super::{
    CLUSTER_FILES_DIR, ClusterFilesToPack, FORMAT_VERSION, MANIFEST_FILE, PackManifest, PackedFile,
};
use crate::codec;
use crate::hash::{sha256, sha256_hex};
use crate::results::RunDirectory;
use crate::sandbox::container::WRITABLE_LAYER_DIR;
use crate::sandbox::volumes::VOLUMES_DIR;

/// The files and directories needed to replay and check a run. They are written first, in this
/// order, so that a truncated archive is still useful.
const ESSENTIAL_FILES: [&str; 9] = [
    "plan.json",
    "replay.json",
    "program.json",
    "machine.json",
    "resolved.json",
    "verdict.json",
    "witness.jsonl",
    CLUSTER_FILES_DIR,
    "history.jsonl",
];

/// Files and directories that are left out of the archive. Node data and packet captures are large
/// and rarely useful, and the binary history duplicates the JSON one.
const EXCLUDED_NAMES: [&str; 5] = ["data", WRITABLE_LAYER_DIR, "disks", "pcap", "history.sqh"];

/// The mode of all files but those from the cluster file's directory.
const DEFAULT_MODE: u32 = 0o644;

/// What [`pack`] wrote.
#[derive(Debug)]
pub(crate) struct WrittenPack {
    /// Size of the archive.
    pub(crate) bytes: u64,
    /// Number of files from the run directory.
    pub(crate) n_run_files: usize,
    /// The paths in the run directory that could not be read, each with the error.
    pub(crate) unreadable: Vec<(PathBuf, io::Error)>,
}

/// A file on its way into an archive.
struct PendingEntry<'a> {
    file: PackedFile,
    mode: u32,
    content: EntryContent<'a>,
}

enum EntryContent<'a> {
    File(PathBuf),
    Text(&'a str),
}

impl PendingEntry<'_> {
    fn from_file(name: &Path, path: PathBuf, keeps_mode: bool) -> Result<Self> {
        let data =
            fs::metadata(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let name = name.to_string_lossy().into_owned();
        Ok(PendingEntry {
            file: PackedFile { name, bytes: data.len(), sha256: sha256(&path)? },
            mode: if keeps_mode { data.permissions().mode() & 0o777 } else { DEFAULT_MODE },
            content: EntryContent::File(path),
        })
    }
}

/// Archives a run and the files of its cluster into the file `to`, replacing it atomically.
///
/// # Errors
/// If an essential file of the run cannot be read, or the archive cannot be written.
pub(crate) fn pack(
    run_dir: &RunDirectory,
    cluster: Option<&ClusterFilesToPack>,
    to: &Path,
) -> Result<WrittenPack> {
    let (mut names, mut unreadable) = (Vec::new(), Vec::new());
    collect_file_names(run_dir.root(), Path::new(""), &mut names, &mut unreadable)
        .context("cannot list the files of the run")?;
    let n_run_files = names.len();
    let entry = |name: &PathBuf| PendingEntry::from_file(name, run_dir.root().join(name), false);
    let mut entries = names.iter().map(entry).collect::<Result<Vec<_>>>()?;
    let cluster_dir = cluster.map(|cluster| Path::new(CLUSTER_FILES_DIR).join(&cluster.dir_name));
    if let Some((cluster, dir)) = cluster.zip(cluster_dir.as_ref()) {
        let (name, text) = &cluster.cluster_file;
        let name = dir.join(name).to_string_lossy().into_owned();
        let file = PackedFile { name, bytes: text.len() as u64, sha256: sha256_hex(text) };
        entries.push(PendingEntry { file, mode: DEFAULT_MODE, content: EntryContent::Text(text) });
        for name in cluster.selection.files.keys() {
            entries.push(PendingEntry::from_file(&dir.join(name), cluster.dir.join(name), true)?);
        }
    }
    entries.light_sort_by_key(|PendingEntry { file, .. }| {
        (essential_rank(Path::new(&file.name)).unwrap_or(usize::MAX), file.name.clone())
    });
    let run = run_dir.display_path();
    let run = if run.file_name().is_some() { run } else { run_dir.root().canonicalize()? };
    let manifest = PackManifest {
        squall_pack: FORMAT_VERSION,
        run: run.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        files: entries.iter().map(|entry| entry.file.clone()).collect(),
        cluster_dir: cluster_dir.map(|dir| dir.to_string_lossy().into_owned()),
        omitted: cluster.map(|cluster| cluster.selection.omitted.clone()).unwrap_or_default(),
    };
    let cannot_write = || format!("cannot write {}", to.display());
    let temp_path = PathBuf::from(format!("{}.part", to.display()));
    let file = File::create(&temp_path).with_context(cannot_write)?;
    let written = write_archive(&manifest, &entries, file).and_then(|()| {
        fs::rename(&temp_path, to).with_context(cannot_write)?;
        Ok(fs::metadata(to).with_context(cannot_write)?.len())
    });
    if written.is_err() {
        // Ignore a cleanup failure, so that the original error is reported.
        let _ = fs::remove_file(&temp_path);
    }
    Ok(WrittenPack { bytes: written?, n_run_files, unreadable })
}

fn essential_rank(name: &Path) -> Option<usize> {
    ESSENTIAL_FILES.iter().position(|first| name.starts_with(first))
}

/// Appends the relative paths of the files under `dir` to `names`, skipping links and sockets.
fn collect_file_names(
    dir: &Path,
    relative: &Path,
    names: &mut Vec<PathBuf>,
    unreadable: &mut Vec<(PathBuf, io::Error)>,
) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        let relative = relative.join(&name);
        // An unpacked run has these two from its own archive.
        let is_rebuilt = name == MANIFEST_FILE || relative == Path::new(CLUSTER_FILES_DIR);
        // The copies of bind mounts have files that the user did not ask to pack.
        let is_volumes = relative == Path::new("nodes").join(VOLUMES_DIR);
        if is_rebuilt
            || is_volumes
            || EXCLUDED_NAMES.iter().any(|it| name == *it)
            || name.to_str().is_none()
        {
            continue;
        }
        let listed = if kind.is_dir() {
            collect_file_names(&entry.path(), &relative, names, unreadable)
        } else if kind.is_file() {
            File::open(entry.path()).map(|_| names.push(relative.clone()))
        } else {
            Ok(())
        };
        match listed {
            Err(error) if essential_rank(&relative).is_some() => {
                let message = format!("{}: {error}", relative.display());
                return Err(io::Error::new(error.kind(), message));
            }
            Err(error) => unreadable.push((relative, error)),
            Ok(()) => {}
        }
    }
    Ok(())
}

fn write_archive(manifest: &PackManifest, entries: &[PendingEntry<'_>], file: File) -> Result<()> {
    let mut archive = Builder::new(GzEncoder::new(file, Compression::default()));
    let text = codec::to_pretty_json(manifest) + "\n";
    let mut add = |name: &str, bytes: u64, mode: u32, content: &mut dyn Read| {
        let mut header = Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(mode);
        let path = Path::new(&manifest.run).join(name);
        // A log may still be growing.
        archive
            .append_data(&mut header, path, content.take(bytes))
            .with_context(|| format!("cannot add {name} to the archive"))
    };
    add(MANIFEST_FILE, text.len() as u64, DEFAULT_MODE, &mut text.as_bytes())?;
    for PendingEntry { file: PackedFile { name, bytes, .. }, mode, content } in entries {
        match content {
            EntryContent::Text(text) => add(name, *bytes, *mode, &mut text.as_bytes())?,
            EntryContent::File(path) => {
                let opened = File::open(path);
                let mut file = opened.with_context(|| format!("cannot read {}", path.display()))?;
                add(name, *bytes, *mode, &mut file)?;
            }
        }
    }
    let mut file = archive.into_inner()?.finish().context("cannot finish the archive")?;
    file.flush().and_then(|()| file.sync_all()).context("cannot finish the archive")
}
