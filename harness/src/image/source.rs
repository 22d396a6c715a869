//! Resolves an image reference, which is an archive file, an OCI directory or a name known to a
//! container engine.

use std::fs::File;
use std::io::{BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, anyhow};
use sha2::{Digest, Sha256};

use super::archive::Archive;
use super::cache::Cache;
use super::layer::{self, Room, uncompressed};
use super::manifest::{Manifest, hex};
use super::tree::Tree;
use super::{Image, Unpacked, announce, cache, has_other_users, users};
use crate::exit::{UsageError, usage};

/// Container engines that can export an image, in the order in which they are tried.
const ENGINES: [&str; 2] = ["docker", "podman"];

/// File name of the temporary archive inside a cache entry.
const SAVED: &str = "saved";

/// Returns true if `reference` names an image rather than a program: an archive, an OCI directory,
/// a cached image, or a name with a tag.
pub(crate) fn looks_like_one(word: &Path) -> bool {
    if word.is_dir() {
        return word.join("index.json").is_file() || Unpacked::at(word).is_some();
    }
    if word.is_file() {
        return is_archive(word);
    }
    word.to_str().is_some_and(|word| is_name(word) && word.contains(':'))
}

/// Returns the image for `reference`, unpacking it unless it is cached. Paths are relative to
/// `base_dir`.
///
/// # Errors
/// A usage error with the cause and a suggested command.
pub(crate) fn open(word: &str, beside: &Path) -> Result<Unpacked> {
    users::gain();
    if let Some(unpacked) = Unpacked::at(&beside.join(word)) {
        return Ok(unpacked);
    }
    let mut unpacked = find(&Cache::open("images")?, word, beside)?;
    // The same image may have been unpacked under another name.
    word.clone_into(&mut unpacked.image.name);
    Ok(unpacked)
}

fn find(cache: &Cache, word: &str, beside: &Path) -> Result<Unpacked> {
    let path = beside.join(word);
    let opened = if path.exists() {
        of_file(cache, word, &path)
    } else if is_name(word) && !word.ends_with(".tar") {
        of_engine(cache, word)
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
        usage(format!("image {word}: {error:#}"), hint.to_owned())
    })
}

/// Returns true if `reference` has the syntax of an image name for Docker or Podman.
fn is_name(word: &str) -> bool {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || "._-/:@".contains(letter);
    word.starts_with(|first: char| first.is_ascii_alphanumeric()) && word.chars().all(is_part)
}

/// Returns true if the file starts with the magic number of tar, gzip or zstd.
fn is_archive(path: &Path) -> bool {
    let mut begin = Vec::new();
    let read = File::open(path).and_then(|file| file.take(512).read_to_end(&mut begin));
    let is_tar = begin.get(257..262) == Some(b"ustar");
    read.is_ok() && (is_tar || begin.starts_with(&[0x1f, 0x8b]) || begin.starts_with(&ZSTD))
}

const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

fn of_file(cache: &Cache, name: &str, path: &Path) -> Result<Unpacked> {
    if path.is_dir() || !is_compressed(path)? {
        let archive = Archive::open(path)?;
        let manifest = Manifest::read(&archive)?;
        return cache.image(&manifest.id.clone(), size_of(path), |folder, room| {
            announce(&format!("unpacking the image {name}"));
            unpack(name, &archive, manifest, folder, room)
        });
    }
    // Finding the image ID would require decompressing everything, so key on the file's identity.
    let data = path.metadata().context("cannot read the archive's file metadata")?;
    let stamp =
        (data.dev(), data.ino(), data.size(), data.mtime_nsec(), data.ctime(), data.ctime_nsec());
    let key = hex(&Sha256::digest(format!("{path:?} {stamp:?}")));
    cache.image(&key, 2 * data.size(), |folder, room| {
        announce(&format!("unpacking the image {name}"));
        let saved = folder.join(SAVED);
        let file = File::open(path).context("cannot open the archive")?;
        let mut archive = uncompressed(BufReader::with_capacity(1 << 17, file))?;
        let mut to = File::create(&saved).context("cannot write the archive to the cache")?;
        let limit = room.bytes;
        let bytes = std::io::copy(&mut archive.by_ref().take(limit), &mut to)
            .context("cannot decompress the archive into the cache")?;
        if bytes == limit {
            return Err(layer::TooLarge.into());
        }
        unpack_saved(name, &saved, folder, room)
    })
}

fn of_engine(cache: &Cache, name: &str) -> Result<Unpacked> {
    let (mut first, mut refusals) = (None, Vec::new());
    for engine in ENGINES {
        let asked = ask(engine, &["image", "inspect", "--format", "{{.Id}}", name]);
        let id = match asked {
            Ok(said) => said,
            // Another engine may have the image.
            Err(Refusal::Missing) => continue,
            Err(Refusal::Said(why)) => {
                first.get_or_insert(engine);
                refusals.push(format!("{engine} cannot provide the image: {why}"));
                continue;
            }
        };
        // Key on the image ID, so that the same image from a file shares the entry.
        let id = id.trim().trim_start_matches("sha256:");
        let is_hash = id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let key = if is_hash { id.to_owned() } else { hex(&Sha256::digest(id)) };
        return cache.image(&key, 0, |folder, room| {
            announce(&format!("exporting the image {name} from {engine}"));
            let saved = folder.join(SAVED);
            let to =
                saved.to_str().context("the path of the cache directory is not valid UTF-8")?;
            ask(engine, &["save", "--output", to, name]).map_err(|refusal| match refusal {
                Refusal::Missing => anyhow!("`{engine}` is no longer available"),
                Refusal::Said(why) => anyhow!("`{engine} save` failed: {why}"),
            })?;
            unpack_saved(name, &saved, folder, room)
        });
    }
    Err(match first {
        Some(engine) => usage(
            refusals.join("; "),
            format!(
                "run `{engine} images` to list the local images, or specify an archive from \
                 `docker save`"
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
enum Refusal {
    Missing,
    Said(String),
}

fn ask(engine: &str, words: &[&str]) -> Result<String, Refusal> {
    let asked = Command::new(engine).args(words).stdin(Stdio::null()).output();
    match asked {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(Refusal::Missing),
        Err(error) => Err(Refusal::Said(error.to_string())),
        Ok(Output { status, stdout, .. }) if status.success() => {
            Ok(String::from_utf8_lossy(&stdout).into_owned())
        }
        Ok(Output { status, stderr, .. }) => {
            let said = String::from_utf8_lossy(&stderr);
            let last = said.lines().map(str::trim).rfind(|line| !line.is_empty());
            Err(Refusal::Said(last.map_or_else(|| status.to_string(), str::to_owned)))
        }
    }
}

fn unpack_saved(name: &str, saved: &Path, folder: &Path, room: &mut Room) -> Result<Image> {
    let archive = Archive::open(saved)?;
    let manifest = Manifest::read(&archive)?;
    let image = unpack(name, &archive, manifest, folder, room)?;
    std::fs::remove_file(saved).context("cannot remove the temporary archive")?;
    Ok(image)
}

fn unpack(
    name: &str,
    archive: &Archive,
    manifest: Manifest,
    folder: &Path,
    room: &mut Room,
) -> Result<Image> {
    let mut tree = Tree::open(&folder.join(cache::ROOT), has_other_users())?;
    let before = room.bytes;
    for layer in &manifest.layers {
        layer::apply(archive.blob(&layer.blob)?.0, &layer.sha256, &mut tree, room)?;
    }
    let Manifest { id, config, .. } = manifest;
    Ok(Image { name: name.to_owned(), id, bytes: before - room.bytes, config })
}

fn is_compressed(path: &Path) -> Result<bool> {
    let mut begin = [0; 4];
    let count = File::open(path)
        .and_then(|mut file| file.read(&mut begin))
        .context("cannot read the archive")?;
    let begin = &begin[..count];
    Ok(begin.starts_with(&[0x1f, 0x8b]) || begin == ZSTD)
}

/// Estimates the unpacked size of an archive or an OCI directory, in bytes.
fn size_of(path: &Path) -> u64 {
    let files = |folder: PathBuf| std::fs::read_dir(folder).into_iter().flatten().flatten();
    match path.metadata() {
        Ok(data) if data.is_file() => data.len(),
        _ => {
            let blobs = files(path.join("blobs/sha256")).filter_map(|blob| blob.metadata().ok());
            blobs.map(|blob| blob.len()).sum()
        }
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
