//! Resolves an image reference, which is an archive file, an OCI directory or a name known to a
//! container engine.

use std::fs::File;
use std::io::{BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, anyhow};

use super::archive::ImageArchive;
use super::cache::ArtifactCache;
use super::compression::{BlobCompression, decompress};
use super::layer::{self, UnpackQuota};
use super::manifest::ImageManifest;
use super::rootfs::ImageRootfs;
use super::{CachedImage, ImageInfo, cache, is_root_with_multiple_uids, report_progress, users};
use crate::host::runner::{QUERY_TIMEOUT, TRANSFER_TIMEOUT, run_tool};
use crate::support::exit::{UsageError, usage};
use crate::support::hash::{file_stamp, sha256_hex};

/// Container engines that can export an image, in the order in which they are tried.
const ENGINES: [&str; 2] = ["docker", "podman"];

/// File name of the temporary archive inside a cache entry.
const TEMP_ARCHIVE: &str = "saved";

/// Returns true if `reference` names an image rather than a program: an archive, an OCI directory,
/// a cached image, or a name with a tag.
pub(crate) fn is_image_reference(reference: &Path) -> bool {
    if reference.is_dir() {
        return ["index.json", "manifest.json"].iter().any(|name| reference.join(name).is_file())
            || CachedImage::from_dir(reference).is_some();
    }
    if reference.is_file() {
        return is_archive(reference);
    }
    reference.to_str().is_some_and(|reference| is_image_name(reference) && reference.contains(':'))
}

/// Returns the image for `reference`, unpacking it unless it is cached. Paths are relative to
/// `base_dir`.
///
/// # Errors
/// A usage error with the cause and a suggested command.
pub(crate) fn open_image(reference: &str, base_dir: &Path) -> Result<CachedImage> {
    users::reexec_with_subordinate_ids();
    if let Some(unpacked) = CachedImage::from_dir(&base_dir.join(reference)) {
        return Ok(unpacked);
    }
    let cache = ArtifactCache::open("images")?;
    let mut unpacked = resolve_image(&cache, reference, base_dir)?;
    // The same image may have been unpacked under another name.
    reference.clone_into(&mut unpacked.image.name);
    Ok(unpacked)
}

fn resolve_image(cache: &ArtifactCache, reference: &str, base_dir: &Path) -> Result<CachedImage> {
    let path = base_dir.join(reference);
    let opened = if path.exists() {
        load_from_path(cache, reference, &path)
    } else if is_image_name(reference) && !reference.ends_with(".tar") {
        load_from_container_engine(cache, reference)
    } else {
        Err(usage(
            "the file does not exist",
            "create an image archive with `docker save NAME -o FILE.tar`",
        ))
    };
    opened.map_err(|error| {
        let hint = error.downcast_ref::<UsageError>().map(UsageError::hint);
        let hint = hint.unwrap_or(
            "rebuild or pull the image, then save it again with `docker save NAME -o FILE.tar`",
        );
        usage(format!("image {reference}: {error:#}"), hint.to_owned())
    })
}

/// Returns true if `reference` has the syntax of an image name for Docker or Podman.
fn is_image_name(reference: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    reference.starts_with(|first: char| first.is_ascii_alphanumeric())
        && reference.chars().all(is_allowed)
}

/// Returns true if the file starts with the magic number of tar or of a compression format.
fn is_archive(path: &Path) -> bool {
    let mut head = Vec::new();
    let read = File::open(path).and_then(|file| file.take(512).read_to_end(&mut head));
    let is_tar = head.get(257..262) == Some(b"ustar");
    read.is_ok() && (is_tar || BlobCompression::detect(&head).is_some())
}

fn load_from_path(cache: &ArtifactCache, name: &str, path: &Path) -> Result<CachedImage> {
    if path.is_dir() || !is_compressed(path)? {
        let archive = ImageArchive::open(path)?;
        let manifest = ImageManifest::read(&archive)?;
        return cache.get_or_create(
            &manifest.id.clone(),
            estimate_unpacked_size(path),
            |dir, quota| {
                report_progress(&format!("unpacking the image {name}"));
                unpack_layers(name, &archive, manifest, dir, quota)
            },
        );
    }
    // Finding the image ID would require decompressing everything, so key on the file's identity.
    let metadata = path.metadata().context("cannot read the archive's file metadata")?;
    let key = sha256_hex(format!("{path:?} {}", file_stamp(&metadata)));
    cache.get_or_create(&key, 2 * metadata.size(), |dir, quota| {
        report_progress(&format!("unpacking the image {name}"));
        let temp_archive = dir.join(TEMP_ARCHIVE);
        let file = File::open(path).context("cannot open the archive")?;
        let mut archive = decompress(BufReader::with_capacity(1 << 17, file))?;
        let mut to =
            File::create(&temp_archive).context("cannot write the archive to the cache")?;
        let limit = quota.bytes;
        let bytes = std::io::copy(&mut archive.by_ref().take(limit), &mut to)
            .context("cannot decompress the archive into the cache")?;
        if bytes == limit {
            return Err(layer::ImageTooLarge.into());
        }
        unpack_temp_archive(name, &temp_archive, dir, quota)
    })
}

fn load_from_container_engine(cache: &ArtifactCache, name: &str) -> Result<CachedImage> {
    let (mut first_installed, mut errors) = (None, Vec::new());
    for engine in ENGINES {
        let inspected =
            run_container_engine(engine, &["image", "inspect", "--format", "{{.Id}}", name]);
        let id = match inspected {
            Ok(output) => output,
            // Another engine may have the image.
            Err(EngineError::NotInstalled) => continue,
            Err(EngineError::Failed(why)) => {
                first_installed.get_or_insert(engine);
                errors.push(format!("{engine} cannot provide the image: {why}"));
                continue;
            }
        };
        // Key on the image ID, so that the same image from a file shares the entry.
        let id = id.trim().trim_start_matches("sha256:");
        let is_hash = id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let key = if is_hash { id.to_owned() } else { sha256_hex(id) };
        return cache.get_or_create(&key, 0, |dir, quota| {
            report_progress(&format!("exporting the image {name} from {engine}"));
            let temp_archive = dir.join(TEMP_ARCHIVE);
            let to = temp_archive
                .to_str()
                .context("the path of the cache directory is not valid UTF-8")?;
            run_container_engine(engine, &["save", "--output", to, name]).map_err(|error| {
                match error {
                    EngineError::NotInstalled => anyhow!("`{engine}` is no longer available"),
                    EngineError::Failed(why) => anyhow!("`{engine} save` failed: {why}"),
                }
            })?;
            unpack_temp_archive(name, &temp_archive, dir, quota)
        });
    }
    Err(match first_installed {
        Some(engine) => usage(
            errors.join("; "),
            format!(
                "get the image with `{engine} pull {name}` or build it; run `{engine} images` to list \
                 the local images, or specify an archive from `docker save`"
            ),
        ),
        None => usage(
            "no such file exists, and Squall cannot look for an image of this name because \
             neither `docker` nor `podman` is installed",
            format!(
                "on a machine that has the image, run `docker save {name} -o image.tar`, then \
                 specify that file"
            ),
        ),
    })
}

/// Failure of a container engine command.
enum EngineError {
    NotInstalled,
    Failed(String),
}

fn run_container_engine(engine: &str, args: &[&str]) -> Result<String, EngineError> {
    let timeout = if args[0] == "save" { TRANSFER_TIMEOUT } else { QUERY_TIMEOUT };
    match run_tool(Command::new(engine).args(args), timeout) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Err(EngineError::NotInstalled)
        }
        Err(error) => Err(EngineError::Failed(error.to_string())),
        Ok(Output { status, stdout, .. }) if status.success() => {
            Ok(String::from_utf8_lossy(&stdout).into_owned())
        }
        Ok(Output { status, stderr, .. }) => {
            let stderr_text = String::from_utf8_lossy(&stderr);
            let last = stderr_text.lines().map(str::trim).rfind(|line| !line.is_empty());
            Err(EngineError::Failed(last.map_or_else(|| status.to_string(), str::to_owned)))
        }
    }
}

fn unpack_temp_archive(
    name: &str,
    temp_archive: &Path,
    dir: &Path,
    quota: &mut UnpackQuota,
) -> Result<ImageInfo> {
    let archive = ImageArchive::open(temp_archive)?;
    let manifest = ImageManifest::read(&archive)?;
    let image = unpack_layers(name, &archive, manifest, dir, quota)?;
    std::fs::remove_file(temp_archive).context("cannot remove the temporary archive")?;
    Ok(image)
}

fn unpack_layers(
    name: &str,
    archive: &ImageArchive,
    manifest: ImageManifest,
    dir: &Path,
    quota: &mut UnpackQuota,
) -> Result<ImageInfo> {
    let mut rootfs = ImageRootfs::open(&dir.join(cache::ROOTFS_DIR), is_root_with_multiple_uids())?;
    let before = quota.bytes;
    for layer in &manifest.layers {
        layer::apply_layer(archive.open_blob(&layer.blob)?.0, &layer.sha256, &mut rootfs, quota)?;
    }
    let ImageManifest { id, config, .. } = manifest;
    let id_substitutes = rootfs.into_id_substitutes(&config.user);
    Ok(ImageInfo { name: name.to_owned(), id, bytes: before - quota.bytes, config, id_substitutes })
}

fn is_compressed(path: &Path) -> Result<bool> {
    let mut head = [0; 16];
    let count = File::open(path)
        .and_then(|mut file| file.read(&mut head))
        .context("cannot read the archive")?;
    Ok(BlobCompression::detect(&head[..count]).is_some())
}

/// Estimates the unpacked size of an archive or an OCI directory, in bytes.
fn estimate_unpacked_size(path: &Path) -> u64 {
    let files = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    match path.metadata() {
        Ok(metadata) if metadata.is_file() => metadata.len(),
        _ => {
            let blobs = files(path.join("blobs/sha256")).filter_map(|blob| blob.metadata().ok());
            blobs.map(|blob| blob.len()).sum()
        }
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
