//! Writes the archive of a run, with a manifest of its files.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use squall_checker::sorting::LightSort as _;
use tar::{Builder, Header};

use super::mask::ArchiveMask;
use super::{
    CLUSTER_FILES_DIR, ClusterFilesToPack, FORMAT_VERSION, MANIFEST_FILE, PackManifest, PackedFile,
};
use crate::host::sandbox::container::WRITABLE_LAYER_DIR;
use crate::host::sandbox::volumes::VOLUMES_DIR;
use crate::results::RunDirectory;
use crate::support::codec;
use crate::support::files;
use crate::support::hash::{hash_contents, sha256, sha256_hex};
use crate::support::secrets::SecretMask;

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
const EXCLUDED_NAMES: [&str; 7] =
    ["data", "data.tar.gz", ".unconfined", WRITABLE_LAYER_DIR, "disks", "pcap", "history.sqh"];

/// The mode of all files but those from the cluster file's directory.
const DEFAULT_MODE: u32 = 0o644;

/// An archive that has no name yet, so that an interruption leaves nothing behind.
#[derive(Debug)]
pub(crate) struct BuiltArchive {
    /// Positioned at its start.
    pub(crate) file: File,
    pub(crate) bytes: u64,
    /// Number of files from the run directory.
    pub(crate) n_run_files: usize,
    /// The paths in the run directory that were left out, each with the reason.
    pub(crate) omitted: Vec<(PathBuf, String)>,
}

impl BuiltArchive {
    /// Replaces the file `to` with the archive.
    pub(crate) fn save(&mut self, to: &Path) -> Result<()> {
        let saved = files::replace_chosen(to, &mut |file| io::copy(&mut self.file, file).map(drop));
        saved.with_context(|| format!("cannot write {}", to.display()))
    }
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
    /// The masked contents, at this offset of the scratch file.
    Masked(u64),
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

    /// Appends the masked contents of the file at `path` to `scratch`.
    fn from_masked_file(
        name: &Path,
        path: &Path,
        mask: &SecretMask,
        mut scratch: &File,
    ) -> io::Result<Self> {
        let start = scratch.seek(SeekFrom::End(0))?;
        let mut writer = BufWriter::new(scratch);
        mask.copy(&mut BufReader::new(File::open(path)?), &mut writer)?;
        writer.flush()?;
        let bytes = scratch.stream_position()? - start;
        scratch.seek(SeekFrom::Start(start))?;
        let name = name.to_string_lossy().into_owned();
        Ok(PendingEntry {
            file: PackedFile { name, bytes, sha256: hash_contents(scratch)? },
            mode: DEFAULT_MODE,
            content: EntryContent::Masked(start),
        })
    }
}

/// Archives a run and the files of its cluster. Everything that leaves the machine as an archive is
/// selected and masked here. `scratch_dir` should have room for the archive.
///
/// # Errors
/// If an essential file of the run cannot be read, or the archive cannot be written.
pub(crate) fn build_archive(
    run_dir: &RunDirectory,
    cluster: Option<&ClusterFilesToPack>,
    mask: &ArchiveMask,
    scratch_dir: &Path,
) -> Result<BuiltArchive> {
    let create_scratch_file = || {
        let file = tempfile::tempfile_in(scratch_dir);
        file.with_context(|| format!("cannot write to {}", scratch_dir.display()))
    };
    let scratch = create_scratch_file()?;
    let (mut names, mut omitted) = (Vec::new(), Vec::new());
    collect_file_names(run_dir.root(), Path::new(""), &mut names, &mut omitted)
        .context("cannot list the files of the run")?;
    let mut entries = Vec::new();
    for name in names {
        let path = run_dir.root().join(&name);
        if let Some(reason) = mask.reason_to_omit(&name) {
            omitted.push((name, reason));
        } else if let Some(mask) = mask.for_file(&name) {
            let entry = PendingEntry::from_masked_file(&name, &path, mask, &scratch);
            entries.push(entry.with_context(|| format!("cannot mask {}", path.display()))?);
        } else {
            entries.push(PendingEntry::from_file(&name, path, false)?);
        }
    }
    let n_run_files = entries.len();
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
    let mut file = create_scratch_file()?;
    write_archive(&manifest, &entries, &scratch, &file)?;
    let bytes = file.stream_position()?;
    file.rewind()?;
    Ok(BuiltArchive { file, bytes, n_run_files, omitted })
}

fn essential_rank(name: &Path) -> Option<usize> {
    ESSENTIAL_FILES.iter().position(|first| name.starts_with(first))
}

/// Appends the relative paths of the files under `dir` to `names`, skipping links and sockets.
fn collect_file_names(
    dir: &Path,
    relative: &Path,
    names: &mut Vec<PathBuf>,
    unreadable: &mut Vec<(PathBuf, String)>,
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
            || name.as_encoded_bytes().starts_with(files::DRAFT_PREFIX.as_bytes())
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
            Err(error) => unreadable.push((relative, format!("it cannot be read: {error}"))),
            Ok(()) => {}
        }
    }
    Ok(())
}

fn write_archive(
    manifest: &PackManifest,
    entries: &[PendingEntry<'_>],
    mut scratch: &File,
    file: &File,
) -> Result<()> {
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
            EntryContent::Masked(start) => {
                scratch.seek(SeekFrom::Start(*start))?;
                add(name, *bytes, *mode, &mut scratch)?;
            }
            EntryContent::File(path) => {
                let opened = File::open(path);
                let mut file = opened.with_context(|| format!("cannot read {}", path.display()))?;
                add(name, *bytes, *mode, &mut file)?;
            }
        }
    }
    archive.into_inner()?.finish().context("cannot finish the archive")?;
    Ok(())
}
