//! Writes the archive of a run, with a manifest of its files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use squall_checker::sorting::LightSort as _;
use tar::{Builder, Header};

use super::{Entry, FORMAT, LIST, List};
use crate::codec;
use crate::results::RunFolder;
use crate::systems::program::sha256;

/// Files needed to replay and check a run. They come first in the archive, in this order.
const FIRST: [&str; 8] = [
    "plan.json",
    "replay.json",
    "program.json",
    "machine.json",
    "resolved.json",
    "verdict.json",
    "witness.jsonl",
    "history.jsonl",
];

/// Omitted names: node data and packet captures are large and rarely useful, and the binary history
/// duplicates the JSON one.
const LEFT_OUT: [&str; 4] = ["data", "disks", "pcap", "history.sqh"];

/// Archives a run into the file `to`, replacing it atomically, and returns its size in bytes.
///
/// # Errors
/// If a file of the run cannot be read or the archive cannot be written.
pub(crate) fn pack(folder: &RunFolder, to: &Path) -> Result<u64> {
    let cannot_write = || format!("cannot write {}", to.display());
    let list = list(folder)?;
    let beside = PathBuf::from(format!("{}.part", to.display()));
    let file = File::create(&beside).with_context(cannot_write)?;
    let written = write(folder, &list, file).and_then(|()| {
        fs::rename(&beside, to).with_context(cannot_write)?;
        Ok(fs::metadata(to).with_context(cannot_write)?.len())
    });
    if written.is_err() {
        // Ignore a cleanup failure, so that the original error is reported.
        let _ = fs::remove_file(&beside);
    }
    written
}

fn list(folder: &RunFolder) -> Result<List> {
    let mut names = Vec::new();
    collect(folder.root(), Path::new(""), &mut names)
        .context("cannot list the files of the run")?;
    let place = |name: &String| FIRST.iter().position(|first| first == name);
    names.light_sort_by_key(|name| (place(name).unwrap_or(FIRST.len()), name.clone()));
    let entry = |name: String| {
        let path = folder.root().join(&name);
        let bytes =
            fs::metadata(&path).with_context(|| format!("cannot read {}", path.display()))?.len();
        Ok(Entry { sha256: sha256(&path)?, name, bytes })
    };
    let files = names.into_iter().map(entry).collect::<Result<Vec<_>>>()?;
    let run = folder.typed();
    let run = run.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(List { squall_pack: FORMAT, run, files })
}

/// Appends the relative paths of the files under `dir` to `names`, skipping links and sockets.
fn collect(folder: &Path, below: &Path, names: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        if LEFT_OUT.iter().any(|left_out| name == *left_out) || name == LIST {
            continue;
        }
        let below = below.join(&name);
        if kind.is_dir() {
            collect(&entry.path(), &below, names)?;
        } else if kind.is_file() {
            names.extend(below.to_str().map(str::to_owned));
        }
    }
    Ok(())
}

fn write(folder: &RunFolder, list: &List, file: File) -> Result<()> {
    let mut archive = Builder::new(GzEncoder::new(file, Compression::default()));
    let text = codec::pretty(list) + "\n";
    let mut add = |name: &str, bytes: u64, content: &mut dyn io::Read| {
        let mut header = Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(0o644);
        let path = Path::new(&list.run).join(name);
        archive
            .append_data(&mut header, path, content)
            .with_context(|| format!("cannot add {name} to the archive"))
    };
    add(LIST, text.len() as u64, &mut text.as_bytes())?;
    for Entry { name, bytes, .. } in &list.files {
        let path = folder.root().join(name);
        let mut content =
            File::open(&path).with_context(|| format!("cannot read {}", path.display()))?;
        add(name, *bytes, &mut content)?;
    }
    let mut file = archive.into_inner()?.finish().context("cannot finish the archive")?;
    file.flush().and_then(|()| file.sync_all()).context("cannot finish the archive")
}
