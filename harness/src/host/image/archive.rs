//! Reads blobs by name from a saved image, which is a tar archive or an OCI directory.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom, Take};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, bail};
use tar::EntryType;

use crate::support::bounded_tar::BoundedTar;

/// Size limit for a manifest or an image configuration.
const METADATA_BYTES_MAX: u64 = 4 << 20;
/// Maximum number of archive entries; a saved image has only one or two per layer.
const ENTRIES_MAX: usize = 10_000;

const UNREADABLE: &str = "the file is not a tar archive in the format of `docker save`";

/// A saved container image, from which blobs are read by name.
pub(super) enum ImageArchive {
    /// A directory in the OCI image layout.
    Dir(PathBuf),
    /// The output of `docker save`, or a tar archive of an OCI directory.
    Tar { path: PathBuf, blobs: HashMap<String, BlobLocation> },
}

/// Location of a blob within a tar archive.
pub(super) enum BlobLocation {
    Bytes {
        offset: u64,
        length: u64,
    },
    /// Link to another blob. Old archives store identical layers once and link to them.
    Link(String),
}

impl ImageArchive {
    /// Opens an OCI directory, or indexes the entries of a tar archive.
    ///
    /// # Errors
    /// If the archive cannot be read.
    pub(super) fn open(path: &Path) -> Result<ImageArchive> {
        if path.is_dir() {
            return Ok(ImageArchive::Dir(path.to_owned()));
        }
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        let mut archive = BoundedTar::new(BufReader::new(file));
        let mut blobs = HashMap::new();
        for entry in archive.entries_with_seek().context(UNREADABLE)? {
            let entry = entry.context(UNREADABLE)?;
            let name =
                normalize_path(&entry.path().context("cannot read a file name in the archive")?);
            let location = match entry.header().entry_type() {
                EntryType::Regular | EntryType::Continuous => {
                    BlobLocation::Bytes { offset: entry.raw_file_position(), length: entry.size() }
                }
                EntryType::Symlink | EntryType::Link => {
                    let target = entry.link_name().context("cannot read a link in the archive")?;
                    let target = target.unwrap_or_default();
                    let parent = Path::new(&name).parent().unwrap_or(Path::new(""));
                    let is_symlink = entry.header().entry_type() == EntryType::Symlink;
                    BlobLocation::Link(normalize_path(&if is_symlink {
                        parent.join(target)
                    } else {
                        target.into()
                    }))
                }
                _ => continue,
            };
            blobs.insert(name, location);
            if blobs.len() > ENTRIES_MAX {
                bail!(
                    "the archive contains more than {ENTRIES_MAX} files, so it is not a saved \
                     image"
                );
            }
        }
        Ok(ImageArchive::Tar { path: path.to_owned(), blobs })
    }

    pub(super) fn has_blob(&self, name: &str) -> bool {
        match self {
            ImageArchive::Dir(dir) => dir.join(normalize_path(Path::new(name))).is_file(),
            ImageArchive::Tar { blobs, .. } => blobs.contains_key(&normalize_path(Path::new(name))),
        }
    }

    /// Returns a reader for the blob `name`, and its length in bytes.
    ///
    /// # Errors
    /// If the blob is missing or cannot be read.
    pub(super) fn open_blob(&self, name: &str) -> Result<(Take<BufReader<File>>, u64)> {
        let (file, length) = match self {
            ImageArchive::Dir(dir) => {
                let path = dir.join(normalize_path(Path::new(name)));
                let file =
                    File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
                let length =
                    file.metadata().context("cannot read the size of a file in the image")?.len();
                (file, length)
            }
            ImageArchive::Tar { path, blobs } => {
                let mut location = blobs.get(&normalize_path(Path::new(name)));
                // Follow a bounded chain of links.
                for _ in 0..8 {
                    let Some(BlobLocation::Link(target)) = location else { break };
                    location = blobs.get(target);
                }
                let Some(BlobLocation::Bytes { offset, length }) = location else {
                    bail!("the archive does not contain `{name}`");
                };
                let mut file = File::open(path).context("cannot reopen the archive")?;
                file.seek(SeekFrom::Start(*offset)).context("cannot seek in the archive")?;
                (file, *length)
            }
        };
        Ok((BufReader::with_capacity(1 << 17, file).take(length), length))
    }

    /// Reads a small blob, such as a manifest, into memory.
    ///
    /// # Errors
    /// Those of [`ImageArchive::open_blob`], and if the blob is too large.
    pub(super) fn read_small_blob(&self, name: &str) -> Result<Vec<u8>> {
        let (mut blob, length) = self.open_blob(name)?;
        if length > METADATA_BYTES_MAX {
            let limit_mib = METADATA_BYTES_MAX >> 20;
            bail!("`{name}` has {length} bytes, but an image's metadata may have {limit_mib} MiB");
        }
        let mut text = Vec::new();
        blob.read_to_end(&mut text).with_context(|| format!("cannot read `{name}`"))?;
        Ok(text)
    }
}

/// Returns `path` as a relative path with `.` and `..` resolved; it never escapes the root.
fn normalize_path(path: &Path) -> String {
    let mut names: Vec<String> = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.to_string_lossy().into_owned()),
            Component::ParentDir => drop(names.pop()),
            _ => {}
        }
    }
    names.join("/")
}
