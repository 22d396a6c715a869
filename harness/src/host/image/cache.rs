//! Caches unpacked images and downloaded releases. The cache is bounded, evicts the least recently
//! used entry, and stays consistent if the process is killed at any point.
//!
//! ```text
//!  KEY/root, KEY/image.json   an image; it is complete once its directory has this name
//!  KEY.new/                   an incomplete image; the holder of KEY.lock may remove it
//!  KEY.lock                   held by all users of the image; its mtime is the last use
//! ```
//!
//! The files of a release embed their own path, so they are created in place. They are complete
//! once `image.json` exists.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
#[cfg(test)]
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::SystemTime;

use anyhow::{Context, Result, anyhow};
use nix::fcntl::{Flock, FlockArg};
use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

pub(crate) use super::CachedImage;
pub(crate) use super::layer::ImageTooLarge;
use super::layer::UnpackQuota;
use super::{ImageInfo, is_root_with_multiple_uids};
use crate::support::cache_dir::{DIR_VARIABLE, cache_root, variable};
use crate::support::codec;
use crate::support::exit::usage;

/// Name of the subdirectory of a cache entry that holds the root file system.
pub(crate) const ROOTFS_DIR: &str = "root";
const METADATA_FILE: &str = "image.json";

const SIZE_VARIABLE: &str = "SQUALL_CACHE_GB";
const DEFAULT_SIZE_GB: u64 = 10;
const GB: u64 = 1_000_000_000;

/// Version of the way in which entries are built. Entries without a version have 0.
const ENTRY_VERSION: u32 = 3;

/// Locks on the cache entries that this process uses, held until it exits.
static IN_USE: Mutex<Vec<Flock<File>>> = Mutex::new(Vec::new());

/// The current user's cache of images or releases.
pub(crate) struct ArtifactCache {
    dir: PathBuf,
    bytes_max: u64,
    /// True if entries are created at their final path and synced, so that they survive a reboot.
    in_place: bool,
}

impl ArtifactCache {
    /// Opens the cache subdirectory `category`, creating it if necessary.
    ///
    /// # Errors
    /// A usage error if the directory is unusable or the size limit is invalid.
    pub(crate) fn open(category: &str) -> Result<ArtifactCache> {
        let dir = cache_root().join(category);
        let size = match variable(SIZE_VARIABLE) {
            None => Some(DEFAULT_SIZE_GB),
            Some(text) => text.to_str().and_then(|text| text.parse().ok()).filter(|size| *size > 0),
        };
        let size = size.ok_or_else(|| {
            usage(
                format!("{SIZE_VARIABLE} must be a positive integer"),
                "the value is in gigabytes, for example `20` for 20 GB",
            )
        })?;
        let made = fs::create_dir_all(&dir).and_then(|()| dir.canonicalize());
        let dir = made.map_err(|error| {
            usage(
                format!("cannot use the cache directory {}: {error}", dir.display()),
                format!("choose another directory with {DIR_VARIABLE}=DIR"),
            )
        })?;
        Ok(ArtifactCache::new(dir, size.saturating_mul(GB)))
    }

    pub(super) fn new(dir: PathBuf, bytes_max: u64) -> ArtifactCache {
        ArtifactCache { dir, bytes_max, in_place: false }
    }

    /// Makes the cache build each entry directly at its final path instead of moving it there. This
    /// is needed for files that embed their own path.
    pub(crate) fn build_entries_in_place(self) -> ArtifactCache {
        ArtifactCache { in_place: true, ..self }
    }

    /// Returns the entry in `dir`, unless it must be built.
    fn current_entry(dir: &Path) -> Option<CachedImage> {
        if read_metadata(dir)?.version < ENTRY_VERSION {
            return None;
        }
        CachedImage::from_dir(dir)
    }

    /// Returns true if `file` is inside the cache directory.
    pub(crate) fn contains_path(&self, file: &Path) -> bool {
        file.starts_with(&self.dir)
    }

    /// Returns the entry for `key`. On a miss, calls `populate` with a directory to fill and a size
    /// quota.
    ///
    /// # Errors
    /// If `populate` fails or the cache is unusable.
    pub(crate) fn get_or_create(
        &self,
        key: &str,
        expected_bytes: u64,
        populate: impl FnOnce(&Path, &mut UnpackQuota) -> Result<ImageInfo>,
    ) -> Result<CachedImage> {
        let dir = self.dir.join(key);
        let lock = self.lock_entry(key, FlockArg::LockShared)?.context("cannot lock the cache")?;
        if let Some(unpacked) = Self::current_entry(&dir) {
            return Ok(protect_entry_from_eviction(lock, unpacked));
        }
        drop(lock);
        let lock =
            self.lock_entry(key, FlockArg::LockExclusive)?.context("cannot lock the cache")?;
        // Another process may have created the entry in the meantime.
        if Self::current_entry(&dir).is_none() {
            // Evict nothing for an entry that may be too large for the cache anyway.
            self.evict_to_fit(if expected_bytes > self.bytes_max { 0 } else { expected_bytes })?;
            self.create_entry(key, populate).map_err(|error| self.add_space_hint(error))?;
        }
        lock.relock(FlockArg::LockShared)
            .context("cannot take a shared lock on the cached image")?;
        let unpacked = CachedImage::from_dir(&dir).context("cannot find the unpacked image")?;
        let unpacked = protect_entry_from_eviction(lock, unpacked);
        self.evict_to_fit(0)?;
        Ok(unpacked)
    }

    fn create_entry(
        &self,
        key: &str,
        populate: impl FnOnce(&Path, &mut UnpackQuota) -> Result<ImageInfo>,
    ) -> Result<()> {
        let final_dir = self.dir.join(key);
        let build_dir =
            if self.in_place { final_dir.clone() } else { self.dir.join(format!("{key}.new")) };
        remove_dir_if_exists(&build_dir)?;
        // Remove a stale entry from an earlier boot.
        remove_dir_if_exists(&final_dir)?;
        fs::create_dir_all(build_dir.join(ROOTFS_DIR))
            .context("cannot create a directory for the image")?;
        if !self.in_place {
            // Keep other users out, since the image may contain set-user-ID root programs.
            let owner_only = fs::Permissions::from_mode(0o700);
            fs::set_permissions(&build_dir, owner_only)
                .context("cannot restrict the permissions of the image directory")?;
        }
        let made = populate(&build_dir, &mut UnpackQuota::new(self.bytes_max)).and_then(|image| {
            if self.in_place {
                let metadata = CacheEntryMetadata::synced(image);
                return mark_complete(&build_dir, &metadata);
            }
            let metadata = CacheEntryMetadata {
                version: ENTRY_VERSION,
                boot: boot_id(),
                has_owners: is_root_with_multiple_uids(),
                image,
            };
            fs::write(build_dir.join(METADATA_FILE), codec::to_pretty_json(&metadata))
                .context("cannot write the image's metadata")?;
            fs::rename(&build_dir, &final_dir).context("cannot move the unpacked image into place")
        });
        if made.is_err() {
            remove_dir_if_exists(&build_dir)?;
            remove_lock(&self.dir.join(format!("{key}.lock")))?;
        }
        made
    }

    /// Turns an error from a full disk or a full cache into a usage error with a hint.
    fn add_space_hint(&self, error: anyhow::Error) -> anyhow::Error {
        let is_full = |cause: &(dyn std::error::Error + 'static)| {
            let errno = cause.downcast_ref::<Errno>().copied();
            let io = cause.downcast_ref::<std::io::Error>().and_then(Errno::from_io_error);
            matches!(errno.or(io), Some(Errno::NOSPC | Errno::DQUOT))
        };
        if error.is::<ImageTooLarge>() {
            let (size, next) = (self.bytes_max / GB, 2 * self.bytes_max / GB);
            let message = format!("the unpacked files exceed the cache size limit of {size} GB");
            return usage(message, format!("raise the limit with {SIZE_VARIABLE}={next}"));
        }
        if error.chain().any(is_full) {
            return usage(
                format!("the disk that holds the cache directory {} is full", self.dir.display()),
                format!(
                    "free some space on that disk, or choose another directory with \
                     {DIR_VARIABLE}=DIR"
                ),
            );
        }
        error
    }

    /// Locks the entry `key`. Returns `None` if `operation` is non-blocking and the lock is taken.
    fn lock_entry(&self, key: &str, operation: FlockArg) -> Result<Option<Flock<File>>> {
        let path = self.dir.join(format!("{key}.lock"));
        loop {
            let open = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
            let file = open.with_context(|| format!("cannot open {}", path.display()))?;
            let file = match Flock::lock(file, operation) {
                Ok(locked) => locked,
                Err((_, nix::Error::EWOULDBLOCK)) => return Ok(None),
                Err((_, nix::Error::EINTR)) => continue,
                Err((_, errno)) => return Err(errno).context("cannot lock a cached image"),
            };
            // Evicting an entry unlinks its lock file, so check that this file is still the current
            // one.
            let (held, named) = (file.metadata(), fs::metadata(&path));
            if named.is_ok_and(|named| held.is_ok_and(|held| held.ino() == named.ino())) {
                return Ok(Some(file));
            }
        }
    }

    /// Evicts unused entries, least recently used first, until `bytes` more fit. Also removes the
    /// leftovers of killed processes.
    fn evict_to_fit(&self, bytes: u64) -> Result<()> {
        let mut images = Vec::new();
        for entry in fs::read_dir(&self.dir).context("cannot read the cache directory")? {
            let path = entry.context("cannot read the cache directory")?.path();
            let key = path.file_stem().and_then(OsStr::to_str).unwrap_or_default().to_owned();
            // Skip files of other programs: every entry of Squall's has a lock file.
            if !path.with_extension("lock").is_file() {
                continue;
            }
            match path.extension().and_then(OsStr::to_str) {
                Some("new") => {
                    if let Some(_lock) = self.lock_entry(&key, FlockArg::LockExclusiveNonblock)? {
                        remove_dir_if_exists(&path)?;
                    }
                }
                // An incomplete entry whose lock is free was left by a killed process.
                None if self.in_place && read_metadata(&path).is_none() => {
                    if let Some(_lock) = self.lock_entry(&key, FlockArg::LockExclusiveNonblock)? {
                        remove_dir_if_exists(&path)?;
                    }
                }
                None => {
                    let used = fs::metadata(path.with_extension("lock"))
                        .and_then(|lock| lock.modified())
                        .unwrap_or(SystemTime::UNIX_EPOCH);
                    let bytes = read_metadata(&path).map_or(0, |metadata| metadata.image.bytes);
                    images.push((used, key, bytes));
                }
                Some(_) => {}
            }
        }
        images.sort();
        let mut total_bytes: u64 = images.iter().map(|(_, _, bytes)| bytes).sum();
        let free = rustix::fs::statvfs(&self.dir)
            .context("cannot determine the free space for the cache")?;
        let mut free = free.f_bavail.saturating_mul(free.f_frsize);
        for (_, key, size) in images {
            if total_bytes.saturating_add(bytes) <= self.bytes_max && free >= bytes {
                break;
            }
            let lock = self.lock_entry(&key, FlockArg::LockExclusiveNonblock)?;
            if let Some(_lock) = lock {
                // Rename first, so that an interrupted removal leaves a directory that others clean
                // up.
                let doomed = self.dir.join(format!("{key}.new"));
                remove_dir_if_exists(&doomed)?;
                fs::rename(self.dir.join(&key), &doomed)
                    .context("cannot evict an image from the cache")?;
                remove_dir_if_exists(&doomed)?;
                remove_lock(&self.dir.join(format!("{key}.lock")))?;
                (total_bytes, free) = (total_bytes - size, free.saturating_add(size));
            }
        }
        Ok(())
    }
}

/// Updates the entry's last-use time and holds its lock until this process exits.
fn protect_entry_from_eviction(lock: Flock<File>, image: CachedImage) -> CachedImage {
    // Ignore errors: the entry would only be evicted sooner.
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let _ = futimens(&*lock, &Timestamps { last_access: now, last_modification: now });
    IN_USE.lock().expect("no holder of this lock panics").push(lock);
    image
}

/// Content of a cache entry's `image.json`.
#[derive(Serialize, Deserialize)]
struct CacheEntryMetadata {
    #[serde(default)]
    version: u32,
    /// The kernel's boot ID when the image was unpacked. After a reboot the entry is discarded,
    /// because a power failure may have lost unsynced data. Empty if the files were synced and so
    /// stay valid.
    boot: String,
    /// True if the files have the owners that the image specifies.
    has_owners: bool,
    image: ImageInfo,
}

impl CacheEntryMetadata {
    /// Returns the metadata of an entry that stays valid after a reboot.
    fn synced(image: ImageInfo) -> CacheEntryMetadata {
        CacheEntryMetadata { version: ENTRY_VERSION, boot: String::new(), has_owners: true, image }
    }
}

/// Reads the metadata of the cached image in `dir`. Returns `None` if the image must be unpacked
/// again, because:
///
/// - the entry is incomplete
/// - the machine has rebooted and the files were never synced
/// - the files lack their proper owners, and this process could set them
pub(super) fn read_usable_entry(dir: &Path) -> Option<ImageInfo> {
    let is_current =
        |metadata: &CacheEntryMetadata| metadata.boot.is_empty() || metadata.boot == boot_id();
    let is_usable = |metadata: &CacheEntryMetadata| {
        is_current(metadata) && (metadata.has_owners || !is_root_with_multiple_uids())
    };
    read_metadata(dir).filter(is_usable).map(|metadata| metadata.image)
}

/// Returns the path and content of the `image.json` to put into a VM along with a cached image. The
/// host's boot ID is left out, since the VM has a different one and would reject the entry.
pub(crate) fn image_metadata_for_vm(unpacked: &CachedImage) -> (PathBuf, String) {
    let metadata = CacheEntryMetadata::synced(unpacked.image.clone());
    (unpacked.dir.join(METADATA_FILE), codec::to_pretty_json(&metadata))
}

/// Syncs an entry's files to disk and then marks it as complete.
fn mark_complete(dir: &Path, metadata: &CacheEntryMetadata) -> Result<()> {
    let disk = File::open(dir).context("cannot open the release's directory")?;
    rustix::fs::syncfs(&disk).context("cannot sync the release to disk")?;
    let new = dir.join("image.new");
    fs::write(&new, codec::to_pretty_json(metadata))
        .context("cannot write the release's metadata")?;
    File::open(&new)
        .and_then(|file| file.sync_all())
        .context("cannot write the release's metadata")?;
    fs::rename(&new, dir.join(METADATA_FILE)).context("cannot mark the cached release as complete")
}

fn read_metadata(dir: &Path) -> Option<CacheEntryMetadata> {
    codec::from_json(&fs::read_to_string(dir.join(METADATA_FILE)).ok()?).ok()
}

/// Returns the kernel's ID of the current boot.
fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

fn remove_lock(path: &Path) -> Result<()> {
    fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))
}

fn remove_dir_if_exists(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|error| anyhow!("cannot remove {}: {error}", dir.display())),
    }
}

/// Releases this process's locks on all entries of the cache in `dir`.
#[cfg(test)]
pub(super) fn release_locks_in(dir: &Path) {
    let is_there = |lock: &Flock<File>| {
        let path = fs::read_link(format!("/proc/self/fd/{}", lock.as_fd().as_raw_fd()));
        path.is_ok_and(|path| path.starts_with(dir))
    };
    IN_USE.lock().expect("no holder of this lock panics").retain(|lock| !is_there(lock));
}
