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
use sha2::{Digest, Sha256};
use squall_checker::escape::printable;
use tar::{Entry, EntryType};

use super::compression::decompress;
use super::rootfs::{ImageRootfs, LayerFileAttributes, sanitize_layer_path};
use crate::support::bounded_tar::BoundedTar;
use crate::support::exit::{UsageError, usage};

/// Prefix of a whiteout, which deletes a file of a lower layer.
const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// Name of the "opaque whiteout" file, which hides everything that lower layers have in its
/// directory. Other special whiteouts start with this name too, and are ignored.
const OPAQUE_WHITEOUT: &[u8] = b".wh..wh..opq";
const WHITEOUT_META_PREFIX: &[u8] = b".wh..wh.";

/// Key of the PAX header that holds a file's capabilities.
const CAPABILITY_PAX_KEY: &str = "SCHILY.xattr.security.capability";

/// Maximum number of files in an image.
const FILES_MAX: u64 = 5_000_000;

/// Bytes and files that an image may still use while it is unpacked.
pub(crate) struct UnpackQuota {
    pub(crate) bytes: u64,
    pub(super) files: u64,
}

impl UnpackQuota {
    pub(super) fn new(bytes: u64) -> UnpackQuota {
        UnpackQuota { bytes, files: FILES_MAX }
    }

    fn charge_file(&mut self) -> Result<()> {
        if self.files == 0 {
            return Err(usage(
                format!("the image has more than {FILES_MAX} files"),
                "build an image without the files that the store does not need",
            ));
        }
        self.files -= 1;
        Ok(())
    }

    fn charge_bytes(&mut self, bytes: usize) -> Result<()> {
        self.bytes = self.bytes.checked_sub(bytes as u64).ok_or(ImageTooLarge)?;
        Ok(())
    }
}

/// Error for an image that exceeds the cache's size limit.
#[derive(Debug)]
pub(crate) struct ImageTooLarge;

impl std::fmt::Display for ImageTooLarge {
    fn fmt(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        text.write_str("the image exceeds the cache size limit")
    }
}

impl std::error::Error for ImageTooLarge {}

/// A reader that computes the SHA-256 of the bytes read through it.
struct HashingReader<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let count = self.inner.read(into)?;
        self.hash.update(&into[..count]);
        Ok(count)
    }
}

/// Applies a layer to `rootfs` and verifies the layer's hash.
///
/// # Errors
/// Names the offending file and the cause. The root file system must then be discarded.
pub(super) fn apply_layer(
    blob: impl BufRead,
    sha256: &str,
    rootfs: &mut ImageRootfs,
    quota: &mut UnpackQuota,
) -> Result<()> {
    let inner = decompress(blob).context("cannot read a layer")?;
    let mut layer = HashingReader { inner, hash: Sha256::new() };
    let applied = apply_entries(&mut layer, rootfs, quota);
    if applied.as_ref().is_err_and(|error| error.is::<ImageTooLarge>() || error.is::<UsageError>())
    {
        return applied;
    }
    // The hash covers trailing bytes too. A mismatch takes priority, as it explains any other
    // error.
    let rest = std::io::copy(&mut layer, &mut std::io::sink());
    let found = hex::encode(layer.hash.finalize());
    if rest.is_err() || found != sha256 {
        bail!(
            "the image is corrupt: layer {} does not match its hash",
            &sha256[..sha256.len().min(12)]
        );
    }
    applied
}

fn apply_entries(
    layer: &mut impl Read,
    rootfs: &mut ImageRootfs,
    quota: &mut UnpackQuota,
) -> Result<()> {
    let mut layer_paths = HashSet::new();
    let mut archive = BoundedTar::new(layer);
    let mut buffer = vec![0; 1 << 17];
    for entry in archive.entries().context("cannot read a layer")? {
        let mut entry = entry.context("cannot read a layer")?;
        let name = entry.path_bytes().into_owned();
        let quoted_name = || format!("`{}`", printable(&String::from_utf8_lossy(&name), 400));
        let path = sanitize_layer_path(&name).with_context(quoted_name)?;
        apply_entry(&mut entry, path, rootfs, quota, &mut layer_paths, &mut buffer)
            .with_context(quoted_name)?;
    }
    Ok(())
}

fn apply_entry(
    entry: &mut Entry<'_, impl Read>,
    path: PathBuf,
    rootfs: &mut ImageRootfs,
    quota: &mut UnpackQuota,
    layer_paths: &mut HashSet<PathBuf>,
    buffer: &mut [u8],
) -> Result<()> {
    let kind = entry.header().entry_type();
    if matches!(kind, EntryType::XGlobalHeader) {
        return Ok(());
    }
    let file_name = path.file_name().map(|name| name.as_bytes().to_owned()).unwrap_or_default();
    if let Some(deleted_name) = file_name.strip_prefix(WHITEOUT_PREFIX) {
        let dir = path.parent().unwrap_or(Path::new(""));
        return apply_whiteout(rootfs, dir, &file_name, deleted_name, layer_paths);
    }
    quota.charge_file()?;
    let header = entry.header();
    let attributes = LayerFileAttributes {
        mode: header.mode().context("cannot read the file mode")?,
        uid: header.uid().unwrap_or(0),
        gid: header.gid().unwrap_or(0),
        modified_s: header.mtime().ok().and_then(|time| i64::try_from(time).ok()).unwrap_or(0),
    };
    match kind {
        EntryType::Directory => rootfs.create_dir(&path, &attributes)?,
        EntryType::Symlink => {
            let target = entry.link_name_bytes().context("the link has no target")?.into_owned();
            rootfs.create_symlink(&path, &target, &attributes)?;
        }
        EntryType::Link => {
            let target = entry.link_name_bytes().context("the link has no target")?;
            let target = sanitize_layer_path(&target).context("invalid link target")?;
            rootfs.create_hard_link(&path, &target)?;
        }
        EntryType::Fifo => rootfs.create_fifo(&path, &attributes)?,
        // Skip device files: a node gets its own /dev.
        EntryType::Char | EntryType::Block => return Ok(()),
        _ => {
            let capability = read_capability(entry)?;
            rootfs.create_file(&path, &attributes, capability.as_deref(), |file| {
                copy_within_quota(entry, file, quota, buffer)
            })?;
        }
    }
    // Protect this layer's file and its parent directories from the layer's own whiteouts.
    for path in path.ancestors() {
        if !layer_paths.insert(path.to_owned()) {
            break;
        }
    }
    Ok(())
}

fn apply_whiteout(
    rootfs: &mut ImageRootfs,
    dir: &Path,
    whiteout: &[u8],
    deleted_name: &[u8],
    layer_paths: &HashSet<PathBuf>,
) -> Result<()> {
    if whiteout == OPAQUE_WHITEOUT {
        return remove_lower_entries(rootfs, dir, layer_paths);
    }
    if whiteout.starts_with(WHITEOUT_META_PREFIX) {
        return Ok(());
    }
    if matches!(deleted_name, b"" | b"." | b"..") {
        bail!(
            "a whiteout entry (deletion marker) in the image layer does not name the file to \
             delete"
        );
    }
    let path = dir.join(std::ffi::OsStr::from_bytes(deleted_name));
    if layer_paths.contains(&path) {
        remove_lower_entries(rootfs, &path, layer_paths)
    } else {
        rootfs.remove(&path)
    }
}

/// Removes the entries that lower layers have in `dir`.
fn remove_lower_entries(
    rootfs: &mut ImageRootfs,
    dir: &Path,
    layer_paths: &HashSet<PathBuf>,
) -> Result<()> {
    for name in rootfs.list_dir(dir)? {
        let path = dir.join(name);
        if layer_paths.contains(&path) {
            remove_lower_entries(rootfs, &path, layer_paths)?;
        } else {
            rootfs.remove(&path)?;
        }
    }
    Ok(())
}

fn read_capability(entry: &mut Entry<'_, impl Read>) -> Result<Option<Vec<u8>>> {
    let Some(extensions) =
        entry.pax_extensions().context("cannot read the file's extended attributes")?
    else {
        return Ok(None);
    };
    let found = extensions.flatten().find(|field| field.key() == Ok(CAPABILITY_PAX_KEY));
    Ok(found.map(|field| field.value_bytes().to_owned()))
}

fn copy_within_quota(
    from: &mut impl Read,
    to: &mut File,
    quota: &mut UnpackQuota,
    buffer: &mut [u8],
) -> Result<()> {
    loop {
        let count = from.read(buffer).context("cannot read the file from the layer")?;
        if count == 0 {
            return Ok(());
        }
        quota.charge_bytes(count)?;
        to.write_all(&buffer[..count]).context("cannot write the file")?;
    }
}
