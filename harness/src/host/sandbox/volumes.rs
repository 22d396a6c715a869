//! Provides the volumes, bind mounts and tmpfs mounts of containers.
//!
//! ```text
//! nodes/volumes/NAME       a named volume, or the copy of a bind mount's source
//! nodes/n1/data/PATH       a mount that only n1 uses, on the disk that faults reach
//! ```
//!
//! No container sees a path of the host: the sandbox copies each source before any node starts.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::{FlockOperation, flock};
use rustix::mount::{MountFlags, mount, mount_bind};
use serde::{Deserialize, Serialize};

use super::container::{ContainerSpec, relative_to_root};
use super::mounts::set_read_only;
use super::user::{is_scratch, sync_tree};
use crate::host::image::rootfs::{ImageRootfs, proc_fd_path};
use crate::host::image::users::uid_before_reexec;

/// Name of the directory of volumes, beside the directories of the nodes.
pub(crate) const VOLUMES_DIR: &str = "volumes";

/// Every file counts as at least this large, which also limits their number.
const FILE_BYTES_MIN: u64 = 4_096;

const NEW_DIR_MODE: u32 = 0o755;

/// A mount in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerMount {
    pub(crate) target: PathBuf,
    pub(crate) storage: MountStorage,
    /// Whether the mount gets the image's files if it is empty.
    pub(crate) is_volume: bool,
    pub(crate) is_read_only: bool,
}

/// Where the files of a mount are. The paths are relative to [`VOLUMES_DIR`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MountStorage {
    /// In the node's data directory, which starts as a copy of `seed`.
    Disk {
        seed: Option<PathBuf>,
    },
    Shared(PathBuf),
    /// In a tmpfs with these options.
    Memory(Option<String>),
}

/// An entry of [`VOLUMES_DIR`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VolumeSource {
    pub(crate) name: String,
    /// The file or directory to copy; `None` for a named volume.
    pub(crate) host_path: Option<PathBuf>,
    pub(crate) limit_mb: u64,
}

impl ContainerMount {
    /// Returns the path in [`VOLUMES_DIR`] that this mount comes from.
    pub(crate) fn source(&self) -> Option<&PathBuf> {
        match &self.storage {
            MountStorage::Disk { seed } => seed.as_ref(),
            MountStorage::Shared(path) => Some(path),
            MountStorage::Memory(_) => None,
        }
    }

    /// Returns the path in [`VOLUMES_DIR`] to which the container can write.
    pub(crate) fn writable_shared_path(&self) -> Option<&PathBuf> {
        let is_shared = matches!(self.storage, MountStorage::Shared(_));
        self.source().filter(|_| is_shared && !self.is_read_only)
    }
}

impl VolumeSource {
    /// Creates this entry in `volumes_dir`, without the directories in `skipped`. As in Docker, a
    /// source that does not exist is an empty directory.
    ///
    /// # Errors
    /// If the source is too large, is unreadable, or is neither a file nor a directory.
    pub(crate) fn create(&self, volumes_dir: &Path, skipped: &[PathBuf]) -> Result<()> {
        let to = volumes_dir.join(&self.name);
        create_dir(volumes_dir)?;
        let host_path = self.host_path.as_ref().filter(|path| !is_scratch(path));
        let Some(from) = host_path.and_then(|path| path.canonicalize().ok()) else {
            return create_dir(&to);
        };
        let mut copier = TreeCopier { skipped, limit_mb: Some(self.limit_mb), bytes: 0 };
        let copied = match from.is_dir() || from.is_file() {
            true => copier.copy(&from, &to),
            false => Err(anyhow::anyhow!("it is a socket, a pipe or a device")),
        };
        copied.with_context(|| format!("cannot copy {} for its bind mount", from.display()))
    }
}

/// Creates a directory that any user of a container may enter, whatever the umask is.
pub(crate) fn create_dir(dir: &Path) -> Result<()> {
    if dir.symlink_metadata().is_ok() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), create_dir)?;
    fs::create_dir(dir)
        .and_then(|()| fs::set_permissions(dir, Permissions::from_mode(NEW_DIR_MODE)))
        .with_context(|| format!("cannot create {}", dir.display()))
}

impl ContainerSpec {
    /// Attaches all mounts, as writable. `is_new` says whether the data directory was just emptied.
    pub(super) fn attach_mounts(&self, tree: &ImageRootfs, is_new: bool) -> Result<()> {
        let mut is_filled = false;
        for mount in &self.mounts {
            let attached = self.attach_mount(mount, tree, is_new);
            is_filled |=
                attached.with_context(|| format!("cannot mount {}", mount.target.display()))?;
        }
        if is_filled {
            sync_tree(&self.data).context("cannot sync the initial data to disk")?;
        }
        Ok(())
    }

    /// Returns whether files were written to the data directory.
    fn attach_mount(
        &self,
        spec: &ContainerMount,
        tree: &ImageRootfs,
        is_new: bool,
    ) -> Result<bool> {
        let name = relative_to_root(&spec.target);
        let in_volumes = |path: &Path| self.volumes_dir.clone().unwrap_or_default().join(path);
        let (source, is_fresh) = match &spec.storage {
            MountStorage::Memory(options) => {
                let options = std::ffi::CString::new(options.as_deref().unwrap_or("mode=1777"))?;
                let (dir, flags) =
                    (tree.create_dir_all(name)?, MountFlags::NOSUID | MountFlags::NODEV);
                mount("tmpfs", proc_fd_path(&dir), "tmpfs", flags, Some(options.as_c_str()))?;
                return Ok(false);
            }
            MountStorage::Shared(path) => (in_volumes(path), is_new),
            MountStorage::Disk { seed } => {
                let path = self.data.join(name);
                // An upgrade may add a volume.
                let is_fresh = !path.exists() || (is_new && seed.is_some());
                if is_fresh {
                    // A mount that contains this one may have put other files here.
                    let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
                    path.parent().map_or(Ok(()), create_dir)?;
                    match seed {
                        Some(seed) => TreeCopier::default().copy(&in_volumes(seed), &path)?,
                        None => create_dir(&path)?,
                    }
                }
                (path, is_fresh)
            }
        };
        let mount_point = match source.is_dir() {
            true => tree.create_dir_all(name),
            false => tree.open_or_create_file(name),
        };
        let mount_point = mount_point.context("the image has a file of another type there")?;
        if is_fresh && spec.is_volume {
            fill_if_empty(&source, &proc_fd_path(&mount_point))?;
        }
        mount_bind(&source, proc_fd_path(&mount_point))?;
        Ok(is_fresh && matches!(spec.storage, MountStorage::Disk { .. }))
    }

    /// Call this last, because other mounts may need a mount point inside a read-only one.
    pub(super) fn protect_read_only_mounts(&self, tree: &ImageRootfs) -> Result<()> {
        for ContainerMount { target, .. } in self.mounts.iter().filter(|it| it.is_read_only) {
            let mounted = tree.open_or_create_file(relative_to_root(target))?;
            set_read_only(&proc_fd_path(&mounted), true, false)?;
        }
        Ok(())
    }
}

/// Gives an empty volume the files and the owner of the image's directory. An owner or mode that
/// another service has set is kept.
fn fill_if_empty(volume: &Path, image_dir: &Path) -> Result<()> {
    // Services that share the volume may start at the same time. A node's own disk has no locks.
    let lock = fs::File::open(volume)?;
    let _ = flock(&lock, FlockOperation::LockExclusive);
    if fs::read_dir(volume)?.next().is_some() {
        return Ok(());
    }
    let (before, mut copier) = (lock.metadata()?, TreeCopier::default());
    copier.copy_contents(image_dir, volume).context("cannot copy the image's files")?;
    if (before.uid(), before.gid(), before.mode() & 0o777) != (0, 0, NEW_DIR_MODE) {
        copier.copy_owner_and_mode(volume, &before)?;
    }
    Ok(())
}

/// Copies files with their owners, modes and modification times. Skips pipes, sockets and devices.
#[derive(Default)]
pub(super) struct TreeCopier<'a> {
    skipped: &'a [PathBuf],
    /// The size limit, which is set if the files are the host's.
    limit_mb: Option<u64>,
    bytes: u64,
}

impl TreeCopier<'_> {
    fn copy(&mut self, from: &Path, to: &Path) -> Result<()> {
        let fail = || format!("cannot copy {}", from.display());
        let metadata = from.symlink_metadata().with_context(fail)?;
        self.bytes += metadata.len().max(FILE_BYTES_MIN);
        if let Some(limit) = self.limit_mb.filter(|it| self.bytes > it.saturating_mul(1_000_000)) {
            bail!("it is larger than {limit} MB; mount less, or raise `limit_mb` of the mount");
        }
        if metadata.is_dir() {
            fs::create_dir(to).with_context(fail)?;
            return self.copy_contents(from, to);
        } else if metadata.is_symlink() {
            fs::read_link(from)
                .and_then(|it| std::os::unix::fs::symlink(it, to))
                .with_context(fail)?;
        } else if metadata.is_file() {
            let copy = || {
                let mut file = fs::File::create(to)?;
                io::copy(&mut fs::File::open(from)?, &mut file)?;
                file.set_modified(metadata.modified()?)
            };
            copy().with_context(fail)?;
        } else {
            return Ok(());
        }
        self.copy_owner_and_mode(to, &metadata)
    }

    /// Copies into a directory that exists.
    pub(super) fn copy_contents(&mut self, from: &Path, to: &Path) -> Result<()> {
        let fail = || format!("cannot read {}", from.display());
        for entry in fs::read_dir(from).with_context(fail)? {
            let entry = entry.with_context(fail)?;
            if !self.skipped.contains(&entry.path()) {
                self.copy(&entry.path(), &to.join(entry.file_name()))?;
            }
        }
        self.copy_owner_and_mode(to, &fs::metadata(from).with_context(fail)?)
    }

    fn copy_owner_and_mode(&self, path: &Path, metadata: &Metadata) -> Result<()> {
        let is_from_host = self.limit_mb.is_some();
        // The user's own files belong to root here, but have the user's ID in Docker.
        let own = uid_before_reexec().filter(|_| is_from_host && metadata.uid() == 0);
        let (uid, gid) = own.map_or((metadata.uid(), metadata.gid()), |id| (id, id));
        // Some IDs of the host do not exist in the sandbox.
        let is_owned = lchown(path, Some(uid), Some(gid)).is_ok() || is_from_host;
        ensure!(is_owned, "cannot set the owner of {}", path.display());
        if !metadata.is_symlink() {
            fs::set_permissions(path, Permissions::from_mode(metadata.mode() & 0o7777))
                .with_context(|| format!("cannot set the mode of {}", path.display()))?;
        }
        Ok(())
    }
}
