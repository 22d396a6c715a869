//! Provides what the Antithesis SDKs look for: their library, and a directory with the file to which
//! they write assertions.
//!
//! ```text
//! /usr/lib/libvoidstar.so       Squall's library (voidstar.c), in place of any stub
//! /run/squall/sources/NAME/     a directory for each node and driver
//! /run/squall/sdk/              in a node, its own directory; elsewhere, that of all other commands
//!     sdk.jsonl                 the assertion file
//!     seed                      the seed of the library's random numbers
//! ```
//!
//! None of these is on a node's disk, so disk faults do not reach them.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::mount::{MountFlags, mount, mount_bind};

use super::mounts::{attach_dir, clone_mount_tree};
use super::runtime_dir;

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/libvoidstar.so"));

/// The path from which the SDKs load their library.
pub(crate) const LIBRARY_PATH: &str = "/usr/lib/libvoidstar.so";

/// The directory that the library uses unless `SQUALL_SDK_DIR` names another.
pub(crate) const OWN_DIR: &str = "/run/squall/sdk";

pub(crate) const ASSERTIONS_FILE: &str = "sdk.jsonl";
pub(crate) const SEED_FILE: &str = "seed";

/// Returns the parent of the directories of nodes and drivers.
pub(crate) fn sources_dir() -> PathBuf {
    runtime_dir::path("sources")
}

/// Returns the path at which `node` sees its directory.
pub(super) fn dir_in_node(node: &str) -> PathBuf {
    if runtime_dir::is_in_unconfined_run() { sources_dir().join(node) } else { OWN_DIR.into() }
}

/// Returns the environment variables that direct a program's assertions to `dir`.
pub(crate) fn variables(dir: &Path) -> [(String, String); 4] {
    let file = dir.join(ASSERTIONS_FILE);
    [
        ("SQUALL_ASSERTIONS", &*file),
        ("SQUALL_SDK_DIR", dir),
        ("ANTITHESIS_SDK_LOCAL_OUTPUT", &file),
        ("ANTITHESIS_OUTPUT_DIR", dir),
    ]
    .map(|(name, path)| (name.to_owned(), path.display().to_string()))
}

/// Writes the library into this mount namespace's own `/run`, and returns its path.
pub(super) fn write_library() -> Result<PathBuf> {
    let (dir, path) = (Path::new("/run/squall/lib"), "/run/squall/lib/libvoidstar.so");
    fs::create_dir_all(dir).and_then(|()| fs::write(path, LIBRARY))?;
    for path in [dir, path.as_ref()] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    Ok(path.into())
}

/// Makes the library appear at [`LIBRARY_PATH`] in the sandbox and its nodes.
///
/// # Errors
/// If it cannot be mounted. The SDKs then write to the assertion file themselves.
pub(crate) fn mount_library() -> Result<()> {
    ensure!(!runtime_dir::is_in_unconfined_run(), "there is no sandbox");
    let library = write_library().context("cannot write the library")?;
    if Path::new(LIBRARY_PATH).exists() {
        return Ok(mount_bind(&library, LIBRARY_PATH)?);
    }
    let mounts = procfs::process::Process::myself()?.mountinfo()?;
    let is_below = |point: &Path| point.parent().is_some_and(|it| it.starts_with("/usr/lib"));
    ensure!(
        !mounts.iter().any(|it| is_below(&it.mount_point)),
        "an overlay would hide the mounts below /usr/lib"
    );
    let layers = c"lowerdir=/run/squall/lib:/usr/lib";
    Ok(mount("overlay", "/usr/lib", "overlay", MountFlags::RDONLY, Some(layers))?)
}

/// A node's directory, between the sandbox's mount tree and the node's own.
pub(super) struct DetachedSdkDir(OwnedFd);

impl DetachedSdkDir {
    /// Takes the directory of `node`, if it has one. Call this before `/run` is replaced.
    pub(super) fn from_node(node: &str) -> Result<Option<DetachedSdkDir>> {
        let dir = sources_dir().join(node);
        dir.is_dir().then(|| clone_mount_tree(&dir).map(DetachedSdkDir)).transpose()
    }

    /// Mounts the directory at [`OWN_DIR`].
    pub(super) fn attach(&self) -> Result<()> {
        attach_dir(&self.0, Path::new(OWN_DIR))
    }
}
