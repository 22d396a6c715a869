//! Applies an image layer to a root file system, including its deletions.
//!
//! Source: the OCI image specification, "Image Layer Filesystem Changeset". The whiteout `.wh.NAME`
//! deletes `NAME`, and `.wh..wh..opq` deletes everything that lower layers have in its directory.

use std::collections::HashSet;
use std::fs::File;
use std::io::{BufRead, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use flate2::bufread::MultiGzDecoder;
use sha2::{Digest, Sha256};
use tar::{Entry, EntryType};

use super::manifest::hex;
use super::tree::{About, Tree, inside};

/// Prefix of a whiteout, which deletes a file of a lower layer.
const GONE: &[u8] = b".wh.";
/// The opaque whiteout, which empties its directory, and the prefix of other special whiteouts,
/// which are ignored.
const OPAQUE: &[u8] = b".wh..wh..opq";
const NOTES: &[u8] = b".wh..wh.";

/// Key of the PAX header that holds a file's capabilities.
const CAPABILITY: &str = "SCHILY.xattr.security.capability";

/// Maximum number of files in an image.
const FILES_MAX: u64 = 5_000_000;

/// Bytes and files that an image may still use while it is unpacked.
pub(crate) struct Room {
    pub(crate) bytes: u64,
    pub(super) files: u64,
}

impl Room {
    pub(super) fn of(bytes: u64) -> Room {
        Room { bytes, files: FILES_MAX }
    }

    fn take_file(&mut self) -> Result<()> {
        self.files = self.files.checked_sub(1).ok_or(TooLarge)?;
        Ok(())
    }

    fn take_bytes(&mut self, bytes: usize) -> Result<()> {
        self.bytes = self.bytes.checked_sub(bytes as u64).ok_or(TooLarge)?;
        Ok(())
    }
}

/// Error for an image that exceeds the cache's limit on bytes or files.
#[derive(Debug)]
pub(crate) struct TooLarge;

impl std::fmt::Display for TooLarge {
    fn fmt(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        text.write_str("the image exceeds the cache size limit")
    }
}

impl std::error::Error for TooLarge {}

/// A reader that computes the SHA-256 of the bytes read through it.
struct Hashed<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let count = self.inner.read(into)?;
        self.hash.update(&into[..count]);
        Ok(count)
    }
}

/// Returns a reader that decompresses `blob` if it is gzip or zstd, and passes it through
/// otherwise.
pub(super) fn uncompressed<'a>(mut blob: impl BufRead + 'a) -> Result<Box<dyn Read + 'a>> {
    let begin = blob.fill_buf().context("cannot read the start of the archive")?;
    Ok(match begin {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(blob)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(
            ruzstd::decoding::StreamingDecoder::new(blob).context("cannot read the zstd header")?,
        ),
        _ => Box::new(blob),
    })
}

/// Applies a layer to `rootfs` and verifies the layer's hash.
///
/// # Errors
/// Names the offending file and the cause. The root file system must then be discarded.
pub(super) fn apply(
    blob: impl BufRead,
    sha256: &str,
    tree: &mut Tree,
    room: &mut Room,
) -> Result<()> {
    let mut layer = Hashed { inner: uncompressed(blob)?, hash: Sha256::new() };
    let applied = apply_entries(&mut layer, tree, room);
    if applied.as_ref().is_err_and(|error| error.is::<TooLarge>()) {
        return applied;
    }
    // The hash covers trailing bytes too. A mismatch takes priority, as it explains any other
    // error.
    let rest = std::io::copy(&mut layer, &mut std::io::sink());
    let found = hex(&layer.hash.finalize());
    if rest.is_err() || found != sha256 {
        bail!(
            "the image is corrupt: layer {} does not match its hash",
            &sha256[..sha256.len().min(12)]
        );
    }
    applied
}

fn apply_entries(layer: &mut impl Read, tree: &mut Tree, room: &mut Room) -> Result<()> {
    let mut own = HashSet::new();
    let mut archive = tar::Archive::new(layer);
    let mut buffer = vec![0; 1 << 17];
    for entry in archive.entries().context("cannot read a layer")? {
        let mut entry = entry.context("cannot read a layer")?;
        let name = entry.path_bytes().into_owned();
        let shown = || format!("`{}`", String::from_utf8_lossy(&name));
        let path = inside(&name).with_context(shown)?;
        apply_entry(&mut entry, path, tree, room, &mut own, &mut buffer).with_context(shown)?;
    }
    Ok(())
}

fn apply_entry(
    entry: &mut Entry<'_, impl Read>,
    path: PathBuf,
    tree: &mut Tree,
    room: &mut Room,
    own: &mut HashSet<PathBuf>,
    buffer: &mut [u8],
) -> Result<()> {
    let kind = entry.header().entry_type();
    if matches!(kind, EntryType::XGlobalHeader) {
        return Ok(());
    }
    let file_name = path.file_name().map(|name| name.as_bytes().to_owned()).unwrap_or_default();
    if let Some(gone) = file_name.strip_prefix(GONE) {
        let folder = path.parent().unwrap_or(Path::new(""));
        return take_away(tree, folder, &file_name, gone, own);
    }
    room.take_file()?;
    let header = entry.header();
    let about = About {
        mode: header.mode().context("cannot read the file mode")?,
        uid: header.uid().unwrap_or(0),
        gid: header.gid().unwrap_or(0),
        modified_s: header.mtime().ok().and_then(|time| i64::try_from(time).ok()).unwrap_or(0),
    };
    match kind {
        EntryType::Directory => tree.make_folder(&path, &about)?,
        EntryType::Symlink => {
            let target = entry.link_name_bytes().context("the link has no target")?.into_owned();
            tree.make_link(&path, &target, &about)?;
        }
        EntryType::Link => {
            let target = entry.link_name_bytes().context("the link has no target")?;
            let target = inside(&target).context("invalid link target")?;
            tree.make_name(&path, &target)?;
        }
        EntryType::Fifo => tree.make_pipe(&path, &about)?,
        // Skip device files: a node gets its own /dev.
        EntryType::Char | EntryType::Block => return Ok(()),
        _ => {
            let capability = capability_of(entry)?;
            tree.make_file(&path, &about, capability.as_deref(), |file| {
                fill(entry, file, room, buffer)
            })?;
        }
    }
    // Protect this layer's file and its parent directories from the layer's own whiteouts.
    for path in path.ancestors() {
        if !own.insert(path.to_owned()) {
            break;
        }
    }
    Ok(())
}

fn take_away(
    tree: &mut Tree,
    folder: &Path,
    mark: &[u8],
    gone: &[u8],
    own: &HashSet<PathBuf>,
) -> Result<()> {
    if mark == OPAQUE {
        return empty(tree, folder, own);
    }
    if mark.starts_with(NOTES) {
        return Ok(());
    }
    if matches!(gone, b"" | b"." | b"..") {
        bail!(
            "a whiteout entry (deletion marker) in the image layer does not name the file to \
             delete"
        );
    }
    let path = folder.join(std::ffi::OsStr::from_bytes(gone));
    if own.contains(&path) { empty(tree, &path, own) } else { tree.remove(&path) }
}

/// Removes the entries that lower layers have in `dir`.
fn empty(tree: &mut Tree, folder: &Path, own: &HashSet<PathBuf>) -> Result<()> {
    for name in tree.names(folder)? {
        let path = folder.join(name);
        if own.contains(&path) {
            empty(tree, &path, own)?;
        } else {
            tree.remove(&path)?;
        }
    }
    Ok(())
}

fn capability_of(entry: &mut Entry<'_, impl Read>) -> Result<Option<Vec<u8>>> {
    let Some(more) =
        entry.pax_extensions().context("cannot read the file's extended attributes")?
    else {
        return Ok(None);
    };
    let found = more.flatten().find(|field| field.key() == Ok(CAPABILITY));
    Ok(found.map(|field| field.value_bytes().to_owned()))
}

fn fill(from: &mut impl Read, to: &mut File, room: &mut Room, buffer: &mut [u8]) -> Result<()> {
    loop {
        let count = from.read(buffer).context("cannot read the file from the layer")?;
        if count == 0 {
            return Ok(());
        }
        room.take_bytes(count)?;
        to.write_all(&buffer[..count]).context("cannot write the file")?;
    }
}
