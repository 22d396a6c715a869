//! Computes SHA-256 hashes of text and files, in hexadecimal.

use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

const OWN_EXECUTABLE: &str = "/proc/self/exe";

/// A program of this size takes long enough to hash that a job should not repeat it for each run.
const CACHED_BYTES_MIN: u64 = 16 << 20;

/// Number of programs whose hashes the cache holds at most.
const CACHE_SLOTS: u64 = 61;

pub(crate) fn sha256_hex(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Returns a text that changes whenever the file is modified or replaced.
pub(crate) fn file_stamp(it: &Metadata) -> String {
    format!("{:?}", (it.dev(), it.ino(), it.size(), it.mtime_nsec(), it.ctime(), it.ctime_nsec()))
}

/// Returns the hash of a file. Those of Squall itself and of large programs are cached.
pub(crate) fn sha256(path: &Path) -> Result<String> {
    // The running executable may have been replaced on disk since it started.
    let is_this = std::env::current_exe().is_ok_and(|this| this == path);
    let hash = File::open(if is_this { OWN_EXECUTABLE.as_ref() } else { path }).and_then(|file| {
        let own = fs::metadata(OWN_EXECUTABLE).ok().map(|it| file_stamp(&it));
        let metadata = file.metadata()?;
        let is_large_program = metadata.size() >= CACHED_BYTES_MIN && metadata.mode() & 0o111 != 0;
        if is_large_program || own == Some(file_stamp(&metadata)) {
            return hash_once(file, &crate::support::cache_dir::cache_root().join("builds"));
        }
        hash_contents(&file)
    });
    hash.with_context(|| format!("cannot read {}", path.display()))
}

/// Returns the hash of the rest of `file`.
pub(crate) fn hash_contents(mut file: &File) -> io::Result<String> {
    let (mut hash, mut part) = (Sha256::new(), vec![0; 1 << 20]);
    while let read @ 1.. = file.read(&mut part)? {
        hash.update(&part[..read]);
    }
    Ok(hex::encode(hash.finalize()))
}

/// Hashes `file` unless `cache` has its hash. A cache that is unusable only costs time.
fn hash_once(file: File, cache: &Path) -> io::Result<String> {
    // Another user's cache, as under `sudo -E`, is neither trusted nor changed.
    let owner = cache.ancestors().find_map(|it| it.metadata().ok()).map(|it| it.uid());
    if owner != Some(nix::unistd::geteuid().as_raw()) {
        return hash_contents(&file);
    }
    let metadata = file.metadata()?;
    let (slot, stamp) =
        (cache.join((metadata.ino() % CACHE_SLOTS).to_string()), file_stamp(&metadata));
    let saved = fs::read_to_string(&slot).unwrap_or_default();
    if let Some(hash) = saved.strip_suffix(&stamp).filter(|hash| hash.len() == 64) {
        return Ok(hash.into());
    }
    let hash = hash_contents(&file)?;
    let _ = fs::create_dir_all(cache).and_then(|()| fs::write(slot, hash.clone() + &stamp));
    Ok(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_hash_is_used_until_the_file_changes_or_the_cache_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let (path, cache) = (dir.path().join("squall"), dir.path().join("cache"));
        let hash = |cache: &Path| hash_once(File::open(&path).unwrap(), cache).unwrap();
        fs::write(&path, "old").unwrap();
        assert_eq!(hash(&cache), sha256_hex("old"));

        let slot = fs::read_dir(&cache).unwrap().next().unwrap().unwrap().path();
        let marked = fs::read_to_string(&slot).unwrap().replace(&hash(&cache), &sha256_hex("mark"));
        fs::write(&slot, &marked).unwrap();
        assert_eq!(hash(&cache), sha256_hex("mark"), "the file is not read again");
        fs::write(&slot, &marked[..70]).unwrap();
        assert_eq!(hash(&cache), sha256_hex("old"));

        fs::write(&path, "newer").unwrap();
        assert_eq!([hash(&cache), hash(&path)], ["newer"; 2].map(sha256_hex));
    }
}
