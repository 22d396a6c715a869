//! Reads container images from a file, a directory or a container engine, and unpacks each once
//! into a cache.
//!
//! ```text
//!  name ─► source (file, directory, `docker save`) ─► archive ─► listing ─► layers ─► rootfs ─► cache
//! ```
//!
//! Squall unpacks images itself and uses an engine only to export them, so neither an image file
//! nor a node needs an engine. Nodes started by an engine would have a network, a disk and
//! processes that faults cannot reach.
//!
//! Unpacking never writes outside the cache: the kernel resolves each path below the image's root
//! (`RESOLVE_IN_ROOT` of openat2(2)).

mod archive;
pub(crate) mod cache;
mod compression;
pub(crate) mod id_map;
mod layer;
mod listing;
mod manifest;
pub(crate) mod rootfs;
mod source;
pub(crate) mod users;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

pub(crate) use self::source::{is_image_reference, open_image};
pub(crate) use self::users::is_root_with_multiple_uids;

/// Callback that tells the user about slow steps, so that this module does not depend on the output
/// code.
static PROGRESS_CALLBACK: OnceLock<fn(&str)> = OnceLock::new();

/// Sets the callback that reports slow steps, such as unpacking an image.
pub(crate) fn set_progress_callback(callback: fn(&str)) {
    // Later calls are ignored, since there is only one terminal.
    let _ = PROGRESS_CALLBACK.set(callback);
}

pub(crate) fn report_progress(message: &str) {
    if let Some(callback) = PROGRESS_CALLBACK.get() {
        callback(message);
    }
}

/// Metadata of an unpacked container image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageInfo {
    /// Name or path by which the user referred to the image.
    pub(crate) name: String,
    /// SHA-256 of the image configuration, which lists the hashes of all layers.
    pub(crate) id: String,
    /// Total size of the unpacked files, in bytes.
    pub(crate) bytes: u64,
    /// Settings for starting a container from the image.
    pub(crate) config: ImageConfig,
    /// The owners on disk for those IDs of the image that the user cannot use.
    #[serde(default)]
    pub(crate) id_substitutes: id_map::IdSubstitutes,
}

/// The settings in an image that describe how to start its container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageConfig {
    /// Environment variables, as `NAME=value`.
    pub(crate) environment: Vec<String>,
    /// The image's `ENTRYPOINT`: the program and its first arguments.
    pub(crate) entry_point: Vec<String>,
    /// The image's `CMD`: the arguments that follow the entry point.
    pub(crate) command: Vec<String>,
    /// Working directory of the container.
    pub(crate) folder: PathBuf,
    /// User name or ID, optionally followed by `:group`. Empty means root.
    pub(crate) user: String,
    /// Data directories (`VOLUME`).
    pub(crate) volumes: Vec<PathBuf>,
    /// Exposed TCP ports.
    pub(crate) ports: Vec<u16>,
    /// The `HEALTHCHECK`, such as `["CMD", "ping"]`.
    #[serde(default)]
    pub(crate) health: Vec<String>,
    /// The `STOPSIGNAL`, which is empty if the image has none. Releases up to 0.2.2 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop_signal: Option<String>,
}

impl ImageConfig {
    /// Returns the program and arguments that start the container. As in Docker, `ENTRYPOINT [""]`
    /// means that there is no entry point.
    pub(crate) fn argv(&self) -> impl Iterator<Item = &String> {
        let entry_point = if self.entry_point == [""] { &[] } else { &self.entry_point[..] };
        entry_point.iter().chain(&self.command)
    }

    /// Returns the name and value of each environment variable.
    pub(crate) fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.environment.iter().filter_map(|line| line.split_once('='))
    }

    /// Returns true if the container's first process runs as root.
    pub(crate) fn starts_as_root(&self) -> bool {
        matches!(self.user.split(':').next(), None | Some("" | "0" | "root"))
    }
}

/// An unpacked image in the cache, which is not evicted while this process runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CachedImage {
    pub(crate) image: ImageInfo,
    /// The image's directory in the cache.
    pub(crate) dir: PathBuf,
}

impl CachedImage {
    /// Returns the image in the cache directory `dir`, or `None` if it holds no usable image.
    pub(crate) fn from_dir(dir: &Path) -> Option<CachedImage> {
        cache::read_usable_entry(dir).map(|image| CachedImage { image, dir: dir.to_owned() })
    }

    /// Returns the path of the image's root file system.
    pub(crate) fn root(&self) -> PathBuf {
        self.dir.join(cache::ROOTFS_DIR)
    }

    /// Returns true if `path` exists in the image, resolving symlinks within its root.
    pub(crate) fn contains(&self, path: &Path) -> bool {
        let path = path.strip_prefix("/").unwrap_or(path);
        rootfs::ImageRootfs::open(&self.root(), false).is_ok_and(|rootfs| rootfs.exists(path))
    }
}
