//! Runs a node from a container image, on an overlay of the read-only image and a writable layer.
//!
//! ```text
//!  /            overlay: the cached image, below a writable layer in the run directory
//!  /DATA        data directories, which disk faults affect, and other mounts (volumes.rs)
//!  /run         a fresh tmpfs at each start, filled from the image
//!  /dev, /proc, /sys                             as for any other node
//!  /etc/hostname, /etc/hosts, /etc/resolv.conf   written for the node at each start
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
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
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

use super::account::ContainerUser;
use super::exec::report_start_failure;
use super::launch::NodeCommandLine;
use super::mounts::LAUNCHER_PATH;
use super::programs::NodeProgramsSpec;
use super::sdk;
use super::user::{self, sync_tree};
use super::volumes::{ContainerMount, TreeCopier};
use super::{dns, id_namespace};
use crate::host::image::id_map::IdSubstitutes;
use crate::host::image::rootfs::{ImageRootfs, proc_fd_path as fd_path};
use crate::support::codec;

/// The `squall` subcommand that executes the image's program.
const SUBCOMMAND: &str = "__container";

/// Staging directory for the container's mounts, on the node's private tmpfs.
const STAGING_DIR: &str = "/run/squall/image";

/// The container's root directory, as the node's init process sees it.
pub(super) const ROOT_DIR: &str = "/run/squall/image/root";

/// Mount point of the container's own user namespace, if it needs one.
const ID_NAMESPACE_PATH: &str = "/run/squall/image/ids";

/// Directory in the container under which host directories, such as the cluster file's, appear.
pub(crate) const SHARED_DIR: &str = "/run/squall";

/// Name of the node's subdirectory that holds the container's writable layer.
pub(crate) const WRITABLE_LAYER_DIR: &str = "written";

/// Returns the overlay's upper directory within a node's writable layer directory.
pub(crate) fn upper_dir(layer_dir: &Path) -> PathBuf {
    layer_dir.join("upper")
}

/// The capabilities of root in a container; the same as Docker's defaults.
const CONTAINER_CAPABILITIES: CapabilitySet = CapabilitySet::CHOWN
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
pub(crate) struct ContainerSpec {
    /// Directory of the unpacked image.
    pub(crate) files: PathBuf,
    /// Host directory for the overlay's writable layer. It stores everything that the container
    /// writes outside its volumes.
    pub(crate) written: PathBuf,
    /// The node's data directory.
    pub(crate) data: PathBuf,
    /// The data directories and other mounts, each after those that contain it.
    pub(crate) mounts: Vec<ContainerMount>,
    /// The run's directory of volumes, if a mount needs it.
    pub(crate) volumes_dir: Option<PathBuf>,
    /// Whether reading standard input blocks, instead of ending at once.
    pub(crate) is_stdin_open: bool,
    /// Path of a marker file that is created once the volumes have been filled with the image's
    /// initial contents.
    pub(crate) begun: PathBuf,
    /// Host directories to mount, by their name under [`SHARED_DIR`].
    pub(crate) shared: BTreeMap<String, PathBuf>,
    /// The owners on disk for those IDs of the image that the user cannot use.
    pub(crate) id_substitutes: IdSubstitutes,
    /// Environment variables that the image specifies.
    pub(crate) environment: BTreeMap<String, String>,
    /// The image's `user[:group]` setting.
    pub(crate) user: String,
    /// Working directory of the container's process.
    pub(crate) folder: PathBuf,
    /// The command to run in the container: a program and its arguments.
    pub(crate) run: Vec<String>,
    /// Configuration files to write before the first start, by their path in the container.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) config: BTreeMap<String, String>,
}

impl ContainerSpec {
    /// Returns the command that runs the container. `env` overrides the image's environment.
    pub(crate) fn to_command(&self, env: BTreeMap<String, String>) -> NodeCommandLine {
        let args = vec![SUBCOMMAND.to_owned(), codec::to_json(self)];
        NodeCommandLine { program: LAUNCHER_PATH.into(), args, env }
    }

    /// Extracts the container settings from `command`; `None` if it does not run a container.
    pub(super) fn from_command(command: &NodeCommandLine) -> Result<Option<ContainerSpec>> {
        // All programs of a node share one container.
        let several = NodeProgramsSpec::from_command(command);
        let command =
            several.as_ref().and_then(|it| it.programs.first()).map_or(command, |(_, first)| first);
        match &command.args[..] {
            [subcommand, spec]
                if subcommand == SUBCOMMAND && command.program == Path::new(LAUNCHER_PATH) =>
            {
                codec::from_json(spec)
                    .map(Some)
                    .context("cannot parse the container's launch settings")
            }
            _ => Ok(None),
        }
    }

    /// Mounts the container's root file system in the node's mount namespace. `clock_file` is made
    /// visible at its own path.
    pub(super) fn mount_rootfs(&self, host_name: &str, clock_file: Option<&Path>) -> Result<()> {
        let staging_path = |name: &str| Path::new(STAGING_DIR).join(name);
        let [files, layer, root] = [staging_path("files"), staging_path("above"), ROOT_DIR.into()];
        for dir in [&files, &layer, &root] {
            fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        }
        let is_new = !self.begun.exists();
        if is_new {
            user::clear_dir(&self.data)?;
            fs::create_dir_all(&self.written)
                .context("cannot create the directory for the container's writable layer")?;
            user::clear_dir(&self.written)?;
        }
        for name in ["upper", "work"] {
            let dir = self.written.join(name);
            fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        }
        if is_new {
            // This is the mode of the container's `/`, which must not depend on the user's umask.
            fs::set_permissions(upper_dir(&self.written), fs::Permissions::from_mode(0o755))
                .context("cannot set the mode of the container's root directory")?;
        }
        // The same goes for the files that the container creates.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        // Use bind mounts, because host paths may contain characters that are special in overlay
        // options.
        mount_bind(&self.files, &files).context("cannot bind-mount the image's files")?;
        mount_bind(&self.written, &layer)
            .context("cannot bind-mount the container's writable layer")?;
        let options = format!(
            "lowerdir={},upperdir={},workdir={},userxattr",
            files.display(),
            layer.join("upper").display(),
            layer.join("work").display()
        );
        let options = std::ffi::CString::new(options).expect("sandbox paths contain no NUL byte");
        mount("overlay", &root, "overlay", MountFlags::NODEV, Some(options.as_c_str())).context(
            "cannot mount the container's writable layer over the image (the results directory \
             must not itself be on an overlay file system)",
        )?;
        let tree = ImageRootfs::open(&root, true)?;
        for path in ["/proc", "/dev", "/sys"] {
            mount_bind_recursive(path, fd_path(&tree.create_dir_all(relative_to_root(path))?))
                .with_context(|| format!("cannot bind-mount {path}"))?;
        }
        self.mount_tmpfs_on_run(&tree, &files)?;
        // Volumes come before Squall's files, so that they are filled only with those of the image.
        self.attach_mounts(&tree, is_new)?;
        self.bind_host_name_files(&tree, host_name)?;
        tree.create_dir_all(Path::new("tmp"))?;
        if let Some(clock_file) = clock_file {
            mount_bind(
                clock_file,
                fd_path(&tree.open_or_create_file(relative_to_root(clock_file))?),
            )
            .context("cannot bind-mount the node's clock file")?;
        }
        bind_sdk_files(&tree).context("cannot mount the files for assertions")?;
        for (name, from) in &self.shared {
            let to = tree.create_dir_all(&relative_to_root(SHARED_DIR).join(name))?;
            mount_bind(from, fd_path(&to))
                .with_context(|| format!("cannot bind-mount {}", from.display()))?;
        }
        if !self.id_substitutes.is_empty() {
            id_namespace::create_at(Path::new(ID_NAMESPACE_PATH), &self.id_substitutes)
                .context("cannot map the image's user and group IDs")?;
        }
        if is_new {
            self.write_config_files(&tree)?;
            fs::write(&self.begun, "")
                .context("cannot record that the data directories are initialized")?;
        }
        self.protect_read_only_mounts(&tree)
    }

    fn write_config_files(&self, rootfs: &ImageRootfs) -> Result<()> {
        for (path, text) in &self.config {
            let write = |file: OwnedFd| fs::write(fd_path(&file), text);
            rootfs
                .open_or_create_file(relative_to_root(&self.folder.join(path)))
                .and_then(write)
                .with_context(|| format!("cannot write the configuration file {path}"))?;
        }
        sync_tree(&self.data).context("cannot sync the configuration files to disk")
    }

    /// Mounts a fresh tmpfs on `/run`, so that a killed process leaves no stale locks or sockets.
    fn mount_tmpfs_on_run(&self, rootfs: &ImageRootfs, image_dir: &Path) -> Result<()> {
        let run = rootfs.create_dir_all(Path::new("run"))?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        mount("tmpfs", fd_path(&run), "tmpfs", flags, Some(c"mode=755"))
            .context("cannot mount a fresh /run")?;
        let (from, to) = (image_dir.join("run"), rootfs.create_dir_all(Path::new("run"))?);
        if from.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
            TreeCopier::default()
                .copy_contents(&from, &fd_path(&to))
                .context("cannot copy the contents of the image's /run")?;
        }
        Ok(())
    }

    /// Mounts the files that name the node and its peers. As in Docker, the container may change
    /// them, and the changes last until it restarts.
    fn bind_host_name_files(&self, rootfs: &ImageRootfs, host_name: &str) -> Result<()> {
        let hosts = fs::read_to_string("/etc/hosts").ok();
        for (name, contents) in [
            ("hostname", Some(format!("{host_name}\n"))),
            ("hosts", hosts.as_deref().map(dns::without_shared_aliases)),
            ("resolv.conf", Some(dns::RESOLV_CONF.to_owned())),
        ] {
            let target = Path::new("/etc").join(name);
            let is_mounted = self.mounts.iter().any(|mount| mount.target == target);
            let Some(contents) = contents.filter(|_| !is_mounted) else { continue };
            let copy = Path::new(STAGING_DIR).join(name);
            fs::write(&copy, contents)
                .with_context(|| format!("cannot write {}", copy.display()))?;
            let mount_point = rootfs.open_or_create_file(relative_to_root(&target))?;
            mount_bind(&copy, fd_path(&mount_point))
                .with_context(|| format!("cannot bind-mount /etc/{name}"))?;
        }
        Ok(())
    }

    /// Executes the image's program. Returns only on error.
    fn exec(self) -> Result<i32> {
        let id_namespace =
            (!self.id_substitutes.is_empty()).then(|| fs::File::open(ID_NAMESPACE_PATH));
        let id_namespace =
            id_namespace.transpose().context("cannot open the container's user namespace")?;
        pivot_into_rootfs()?;
        if let Some(namespace) = id_namespace {
            nix::sched::setns(namespace, CloneFlags::CLONE_NEWUSER)
                .context("cannot join the container's user namespace")?;
        }
        let account = ContainerUser::resolve(&self.user)?;
        fs::create_dir_all(&self.folder).with_context(|| {
            format!("cannot create the working directory {}", self.folder.display())
        })?;
        drop_capabilities();
        account.switch_process_to_user()?;
        std::env::set_current_dir(&self.folder)
            .with_context(|| format!("cannot change to the directory {}", self.folder.display()))?;
        let Some((program, args)) = self.run.split_first() else {
            bail!("the container has no command to run")
        };
        let mut command = Command::new(program);
        command.args(args).env_clear().env("HOME", &account.home).envs(&self.environment);
        // These variables describe the host, so do not pass them to the container.
        let is_inherited = |(name, _): &(OsString, OsString)| {
            !["HOME", "PATH", "LANG"].iter().any(|it| name == it)
        };
        command.envs(std::env::vars_os().filter(is_inherited));
        if self.is_stdin_open {
            // The program inherits the other end, so the pipe never closes.
            let (reader, writer) = nix::unistd::pipe().context("cannot create a pipe")?;
            command.stdin(reader);
            std::mem::forget(writer);
        }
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

/// Executes a container's program (`squall __container`). Returns only if it cannot start.
pub(crate) fn exec_container(spec: &str) -> i32 {
    let spec = codec::from_json::<ContainerSpec>(spec);
    let spec = spec.context("cannot parse the container's launch settings");
    spec.and_then(ContainerSpec::exec).unwrap_or_else(report_start_failure)
}

/// Mounts the node's assertion file, and the SDK library in place of any stub.
fn bind_sdk_files(rootfs: &ImageRootfs) -> Result<()> {
    if Path::new(sdk::OWN_DIR).is_dir() {
        let dir = rootfs.create_dir_all(relative_to_root(sdk::OWN_DIR))?;
        mount_bind_recursive(sdk::OWN_DIR, fd_path(&dir))?;
        let library = rootfs.open_or_create_file(relative_to_root(sdk::LIBRARY_PATH))?;
        mount_bind(sdk::write_library()?, fd_path(&library))?;
    }
    Ok(())
}

/// Makes the container's file system the root of this process and detaches the old root.
fn pivot_into_rootfs() -> Result<()> {
    nix::sched::unshare(CloneFlags::CLONE_NEWNS).context("cannot create a mount namespace")?;
    mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE)
        .context("cannot make the mount tree private")?;
    std::env::set_current_dir(ROOT_DIR).context("cannot change to the image's root directory")?;
    // This stacks the old root on top of the new one, from where it is unmounted (pivot_root(2)).
    nix::unistd::pivot_root(".", ".").context("cannot make the image the root file system")?;
    unmount(".", UnmountFlags::DETACH).context("cannot unmount the old root file system")?;
    std::env::set_current_dir("/").context("cannot change to the new root directory")
}

/// Drops all capabilities but `CONTAINER_CAPABILITIES` from the bounding set.
fn drop_capabilities() {
    for capability in (CapabilitySet::all() - CONTAINER_CAPABILITIES).iter() {
        // Ignore capabilities that this kernel does not know.
        let _ = rustix::thread::remove_capability_from_bounding_set(capability);
    }
}

/// Converts an absolute container path to one relative to the container's root.
pub(super) fn relative_to_root(path: &(impl AsRef<Path> + ?Sized)) -> &Path {
    let path = path.as_ref();
    path.strip_prefix("/").unwrap_or(path)
}
