//! Runs a node from a container image, on an overlay of the read-only image and a writable layer.
//!
//! ```text
//!  /            overlay: the cached image, below a writable layer in the run directory
//!  /DATA        bind mount of the node's data directory, which disk faults affect
//!  /run         a fresh tmpfs at each start, filled from the image
//!  /dev, /proc, /sys, /etc/hosts, /etc/resolv.conf   as for any other node
//! ```
//!
//! Only data directories are on the FUSE disk. The kernel does not accept FUSE as an overlay's
//! upper layer, and the alternative would be to copy the whole image for every node in every run.
//!
//! The node's init process mounts the root file system. Its child then pivots into it, switches to
//! the image's user and executes the image's program.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use nix::sched::CloneFlags;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive,
    mount_change, unmount,
};
use rustix::thread::CapabilitySet;
use serde::{Deserialize, Serialize};

use super::account::Account;
use super::mounts::STARTER;
use super::place::NodeCommand;
use super::user::{self, sync_tree};
use crate::codec;
use crate::image::tree::Tree;

/// The `squall` subcommand that executes the image's program.
const VERB: &str = "__container";

/// Staging directory for the container's mounts, on the node's private tmpfs.
const PLACE: &str = "/run/squall/image";

/// Directory in the container under which host directories, such as the cluster file's, appear.
pub(crate) const SHARED: &str = "/run/squall";

/// Name of the node's subdirectory that holds the container's writable layer.
pub(crate) const WRITTEN: &str = "written";

/// Returns the overlay's upper directory within a node's writable layer directory.
pub(crate) fn above(written: &Path) -> PathBuf {
    written.join("upper")
}

/// The capabilities of root in a container; the same as Docker's defaults.
const RIGHTS: CapabilitySet = CapabilitySet::CHOWN
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FSETID)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::MKNOD)
    .union(CapabilitySet::NET_RAW)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::SETFCAP)
    .union(CapabilitySet::SETPCAP)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::SYS_CHROOT)
    .union(CapabilitySet::KILL)
    .union(CapabilitySet::AUDIT_WRITE);

/// Settings for running a node from an image, passed as a JSON command-line argument.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Container {
    /// Directory of the unpacked image.
    pub(crate) files: PathBuf,
    /// Directory for the writable layer, which takes all writes outside the volumes.
    pub(crate) written: PathBuf,
    /// The node's data directory.
    pub(crate) data: PathBuf,
    /// Container paths that are stored in the data directory.
    pub(crate) volumes: Vec<PathBuf>,
    /// Marker file that exists once the volumes have been initialised from the image.
    pub(crate) begun: PathBuf,
    /// Host directories to mount, by their name under [`SHARED_DIR`].
    pub(crate) shared: BTreeMap<String, PathBuf>,
    /// Environment variables that the image specifies.
    pub(crate) environment: BTreeMap<String, String>,
    /// The image's `user[:group]` setting.
    pub(crate) user: String,
    /// Working directory in the container.
    pub(crate) folder: PathBuf,
    /// The program and its arguments.
    pub(crate) run: Vec<String>,
}

impl Container {
    /// Returns the command that runs the container. `env` overrides the image's environment.
    pub(crate) fn command(&self, env: BTreeMap<String, String>) -> NodeCommand {
        let args = vec![VERB.to_owned(), codec::json(self)];
        NodeCommand { program: STARTER.into(), args, env }
    }

    /// Extracts the container settings from `command`; `None` if it does not run a container.
    pub(super) fn of(command: &NodeCommand) -> Result<Option<Container>> {
        match &command.args[..] {
            [verb, spec] if verb == VERB && command.program == Path::new(STARTER) => {
                codec::from_json(spec)
                    .map(Some)
                    .context("cannot parse the container's launch settings")
            }
            _ => Ok(None),
        }
    }

    /// Mounts the container's root file system in the node's mount namespace. `clock_file` is made
    /// visible at its own path.
    pub(super) fn build(&self, visible: Option<&Path>) -> Result<()> {
        let place = |name: &str| Path::new(PLACE).join(name);
        let [files, above, root] = ["files", "above", "root"].map(place);
        for folder in [&files, &above, &root] {
            fs::create_dir_all(folder)
                .with_context(|| format!("cannot create {}", folder.display()))?;
        }
        let is_new = !self.begun.exists();
        if is_new {
            user::empty(&self.data)?;
            fs::create_dir_all(&self.written)
                .context("cannot create the directory for the container's writable layer")?;
            user::empty(&self.written)?;
        }
        for name in ["upper", "work"] {
            let folder = self.written.join(name);
            fs::create_dir_all(&folder)
                .with_context(|| format!("cannot create {}", folder.display()))?;
        }
        // Use bind mounts, because host paths may contain characters that are special in overlay
        // options.
        mount_bind(&self.files, &files).context("cannot bind-mount the image's files")?;
        mount_bind(&self.written, &above)
            .context("cannot bind-mount the container's writable layer")?;
        let options = format!(
            "lowerdir={},upperdir={},workdir={},userxattr",
            files.display(),
            above.join("upper").display(),
            above.join("work").display()
        );
        let options = std::ffi::CString::new(options).expect("our own paths hold no zero byte");
        mount("overlay", &root, "overlay", MountFlags::NODEV, Some(options.as_c_str())).context(
            "cannot mount the container's writable layer over the image (the results directory \
             must not itself be on an overlay file system)",
        )?;
        let tree = Tree::open(&root, true)?;
        // Volumes come first, so that they are initialised only with the image's own files.
        self.bind_volumes(&tree)?;
        for path in ["/proc", "/dev", "/sys"] {
            mount_bind_recursive(path, at(&tree.make_all(inside(path))?))
                .with_context(|| format!("cannot bind-mount {path}"))?;
        }
        for path in ["/etc/hosts", "/etc/resolv.conf"] {
            if Path::new(path).exists() {
                mount_bind(path, at(&tree.make_empty(inside(path))?))
                    .with_context(|| format!("cannot bind-mount {path}"))?;
            }
        }
        tree.make_all(Path::new("tmp"))?;
        self.refresh_run(&tree, &files)?;
        if let Some(visible) = visible {
            mount_bind(visible, at(&tree.make_empty(inside(visible))?))
                .context("cannot bind-mount the node's clock file")?;
        }
        for (name, from) in &self.shared {
            let to = tree.make_all(&inside(SHARED).join(name))?;
            mount_bind(from, at(&to))
                .with_context(|| format!("cannot bind-mount {}", from.display()))?;
        }
        if is_new {
            fs::write(&self.begun, "")
                .context("cannot record that the data directories are initialized")?;
        }
        Ok(())
    }

    /// Mounts a fresh tmpfs on `/run`, so that a killed process leaves no stale locks or sockets.
    fn refresh_run(&self, tree: &Tree, files: &Path) -> Result<()> {
        let run = tree.make_all(Path::new("run"))?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        mount("tmpfs", at(&run), "tmpfs", flags, Some(c"mode=755"))
            .context("cannot mount a fresh /run")?;
        let (from, to) = (files.join("run"), tree.make_all(Path::new("run"))?);
        if from.symlink_metadata().is_ok_and(|data| data.is_dir()) {
            copy(&from, &at(&to)).context("cannot copy the contents of the image's /run")?;
        }
        Ok(())
    }

    /// Bind-mounts the volumes from the data directory. A missing volume, such as one added by an
    /// upgrade, is initialised from the image.
    fn bind_volumes(&self, tree: &Tree) -> Result<()> {
        let mut is_filled = false;
        for volume in &self.volumes {
            let name = inside(volume);
            let held = self.data.join(name);
            let shown = tree.make_all(name)?;
            if !held.exists() {
                is_filled = true;
                fs::create_dir_all(&held)
                    .with_context(|| format!("cannot create {}", held.display()))?;
                copy(&at(&shown), &held).with_context(|| {
                    format!("cannot copy the image's contents of {}", volume.display())
                })?;
            }
            mount_bind(&held, at(&shown)).with_context(|| {
                format!("cannot bind-mount the data directory {}", volume.display())
            })?;
        }
        if is_filled {
            sync_tree(&self.data).context("cannot sync the initial data to disk")?;
        }
        Ok(())
    }

    /// Executes the image's program. Returns only on error.
    fn run(self) -> Result<i32> {
        enter_root()?;
        let account = Account::find(&self.user)?;
        fs::create_dir_all(&self.folder).with_context(|| {
            format!("cannot create the working directory {}", self.folder.display())
        })?;
        leave_rights();
        account.become_it()?;
        std::env::set_current_dir(&self.folder)
            .with_context(|| format!("cannot change to the directory {}", self.folder.display()))?;
        let Some((program, words)) = self.run.split_first() else {
            bail!("the container has no command to run")
        };
        let mut command = Command::new(program);
        command.args(words).env_clear().env("HOME", &account.home).envs(&self.environment);
        // These variables describe the host, so do not pass them to the container.
        let own = |(name, _): &(OsString, OsString)| {
            !["HOME", "PATH", "LANG"].iter().any(|it| name == it)
        };
        command.envs(std::env::vars_os().filter(own));
        let error = command.exec();
        if error.kind() == std::io::ErrorKind::NotFound && Path::new(program).is_file() {
            bail!(
                "cannot start `{program}`: its interpreter or dynamic loader is missing from the \
                 image"
            );
        }
        Err(error).with_context(|| format!("cannot start `{program}` in the image"))
    }
}

/// Executes a container's program (`squall __container`). Returns only on error.
///
/// # Errors
/// The error names the step that failed.
pub(crate) fn enter_and_run(spec: &str) -> Result<i32> {
    codec::from_json::<Container>(spec)
        .context("cannot parse the container's launch settings")?
        .run()
}

/// Makes the container's file system the root of this process and detaches the old root.
fn enter_root() -> Result<()> {
    nix::sched::unshare(CloneFlags::CLONE_NEWNS).context("cannot create a mount namespace")?;
    mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE)
        .context("cannot make the mount tree private")?;
    std::env::set_current_dir(Path::new(PLACE).join("root"))
        .context("cannot change to the image's root directory")?;
    // This stacks the old root on top of the new one, from where it is unmounted (pivot_root(2)).
    nix::unistd::pivot_root(".", ".").context("cannot make the image the root file system")?;
    unmount(".", UnmountFlags::DETACH).context("cannot unmount the old root file system")?;
    std::env::set_current_dir("/").context("cannot change to the new root directory")
}

/// Drops all capabilities but `CONTAINER_CAPABILITIES` from the bounding set.
fn leave_rights() {
    for right in (CapabilitySet::all() - RIGHTS).iter() {
        // Ignore capabilities that this kernel does not know.
        let _ = rustix::thread::remove_capability_from_bounding_set(right);
    }
}

/// Converts an absolute container path to one relative to the container's root.
fn inside(path: &(impl AsRef<Path> + ?Sized)) -> &Path {
    let path = path.as_ref();
    path.strip_prefix("/").unwrap_or(path)
}

/// Returns the `/proc/self/fd` path of an open file.
fn at(file: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Recursively copies a directory's contents, preserving owners, modes and file modification times.
/// Skips pipes, sockets and devices.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let about = |path: &Path, data: &fs::Metadata| -> std::io::Result<()> {
        lchown(path, Some(data.uid()), Some(data.gid()))?;
        if data.is_symlink() {
            return Ok(());
        }
        fs::set_permissions(path, fs::Permissions::from_mode(data.mode() & 0o7777))
    };
    for entry in fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
        let entry = entry.context("cannot read a directory")?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        let data = path.symlink_metadata().context("cannot read a file's metadata")?;
        let fail = || format!("cannot copy {}", path.display());
        if data.is_dir() {
            fs::create_dir(&target).with_context(fail)?;
            copy(&path, &target)?;
            continue;
        } else if data.is_symlink() {
            let leads = fs::read_link(&path).with_context(fail)?;
            std::os::unix::fs::symlink(leads, &target).with_context(fail)?;
        } else if data.is_file() {
            fs::copy(&path, &target).with_context(fail)?;
            let times = data.modified().map(|time| fs::FileTimes::new().set_modified(time));
            let file = fs::File::options().write(true).open(&target).with_context(fail)?;
            times.and_then(|times| file.set_times(times)).with_context(fail)?;
        } else {
            continue;
        }
        about(&target, &data).with_context(fail)?;
    }
    let data = fs::metadata(from)
        .with_context(|| format!("cannot read the metadata of {}", from.display()))?;
    about(to, &data).with_context(|| format!("cannot set the owner and mode of {}", to.display()))
}
