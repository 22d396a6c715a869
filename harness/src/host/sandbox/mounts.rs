//! Builds the sandbox's mount tree: everything is read-only except the run directory and fresh
//! tmpfs mounts.
//!
//! Paths that must stay reachable are cloned as detached mounts before a tmpfs hides them, and
//! reattached afterwards. The run directory and binaries may therefore be under `/tmp`, and paths
//! are the same inside and outside the sandbox.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::{self, MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags};
use squall_checker::sorting;

use super::exposed::containing_tmpfs_dir;

/// Path of the `squall` binary in the sandbox. It is a copy, because a bind mount cannot be cloned
/// once its file is unlinked, as happens in a rebuild during the run.
pub(super) const SQUALL_PATH: &str = "/run/squall/squall";

/// Path of a hard link to the `squall` binary, which starts a node by calling `exec` on the real
/// program. The link has its own name so that the clock fault injector can recognise it and follow
/// the process through that `exec`.
pub(super) const LAUNCHER_PATH: &str = "/run/squall/squall-start";

/// Directories that get a private tmpfs, so that nodes share them with neither each other nor the
/// host.
pub(super) const SCRATCH_DIRS: [&str; 3] = ["/tmp", "/run", "/dev/shm"];

/// The device files in a minimal `/dev`: those that programs commonly need and that reveal nothing
/// about the host.
const DEVICES: [&str; 5] = ["null", "zero", "full", "random", "urandom"];

/// Programs such as systemd-resolved make these files links into `/run`.
const NAME_FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/hosts"];
const LINKS_MAX: usize = 8;

/// Describes the mount tree of a sandbox or node.
pub(super) struct MountTreeSpec<'a> {
    /// The main writable host directory.
    pub(super) writable: Option<&'a Path>,
    /// The binary to copy to [`SQUALL_PATH`]. A node gets the sandbox's copy instead, read-only,
    /// because copying would take most of the time of its restart.
    pub(super) squall: Option<&'a Path>,
    /// Additional host directories that stay writable.
    pub(super) also_writable: &'a [PathBuf],
    /// Files and directories, such as the system's programs, that stay reachable at their own
    /// paths, read-only.
    pub(super) files: &'a [PathBuf],
    /// A directory that is writable in the parent sandbox but must be read-only in this mount tree,
    /// such as the run directory for a node. Its subdirectory `writable` stays writable.
    pub(super) make_read_only: Option<&'a Path>,
    /// Host directories to mount on entries of [`SCRATCH_DIRS`] instead of a fresh tmpfs.
    pub(super) persistent_scratch: &'a [(&'static str, PathBuf)],
    /// Whether to replace `/dev` with a few harmless devices such as `null`. Mounting the host's
    /// `/dev` read-only would not stop root from writing to its devices.
    pub(super) minimal_dev: bool,
}

/// Makes the caller's mount namespace private and read-only as `spec` describes, with a fresh
/// `/proc` for its PID namespace.
///
/// # Errors
/// The error names the step and path. `EPERM` in the first step means that the user namespace has
/// no capabilities (AppArmor).
pub(super) fn build_mount_tree(spec: &MountTreeSpec<'_>) -> Result<()> {
    mount::mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE)
        .context("cannot make the mount tree private")?;
    let writable = spec.writable.into_iter().chain(spec.also_writable.iter().map(PathBuf::as_path));
    let open = writable.map(|path| Ok((path, clone_mount(path)?))).collect::<Result<Vec<_>>>()?;
    let kept = spec
        .persistent_scratch
        .iter()
        .map(|(mount_point, path)| Ok((*mount_point, clone_mount(path)?)));
    let kept = kept.collect::<Result<Vec<_>>>()?;
    let open_file =
        |path: &Path| File::open(path).with_context(|| format!("cannot open {}", path.display()));
    let squall = spec.squall.map(open_file).transpose()?;
    let own_files = [SQUALL_PATH, LAUNCHER_PATH].map(PathBuf::from);
    let files =
        spec.files.iter().chain(own_files.iter().filter(|it| squall.is_none() && it.exists()));
    let devices = if spec.minimal_dev { clone_device_mounts()? } else { Vec::new() };
    // The set removes duplicate paths.
    let reachable: BTreeSet<&PathBuf> =
        sorting::collect_set(files.filter(|file| is_hidden_by_scratch(file)));
    let reachable = reachable
        .into_iter()
        .map(|file| Ok((file, clone_mount(file)?)))
        .collect::<Result<Vec<_>>>()?;
    let (dirs, files): (Vec<_>, Vec<_>) =
        reachable.into_iter().partition(|(path, _)| path.is_dir());
    let name_files = NAME_FILES.map(|path| (Path::new(path), fs::read(path).unwrap_or_default()));

    mount::mount(
        "proc",
        "/proc",
        "proc",
        MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC,
        None,
    )
    .context("cannot mount a fresh /proc")?;
    if spec.minimal_dev {
        attach_devices(&devices)?;
    }
    for path in SCRATCH_DIRS.iter().filter(|path| Path::new(path).is_dir()) {
        if let Some((_, detached)) = kept.iter().find(|(mount_point, _)| mount_point == path) {
            attach_mount(detached, Path::new(path))?;
            continue;
        }
        mount::mount(
            "tmpfs",
            *path,
            "tmpfs",
            MountFlags::NOSUID | MountFlags::NODEV,
            Some(c"mode=1777"),
        )
        .with_context(|| format!("cannot mount a tmpfs on {path}"))?;
    }
    if let Some(closed) = spec.make_read_only.filter(|path| !is_hidden_by_scratch(path)) {
        set_read_only(closed, true, true)?;
    }
    set_read_only(Path::new("/"), true, true)?;
    for path in
        SCRATCH_DIRS.iter().map(Path::new).filter(|path| path.is_dir()).chain([Path::new("/proc")])
    {
        set_read_only(path, false, false)?;
    }

    // Attach these first, because the writable directory may be inside one of them.
    for (path, detached) in &dirs {
        attach_dir(detached, path)?;
        set_read_only(path, true, true)?;
    }
    for (path, detached) in &open {
        attach_dir(detached, path)?;
        set_read_only(path, false, false)?;
    }
    squall.map(copy_program).transpose()?;
    for (path, detached) in &files {
        attach_file(detached, path)?;
        set_read_only(path, true, false)?;
    }
    for (path, contents) in name_files {
        // This fails unless the file is a link into a private directory.
        let _ = restore_link_target(path, &contents);
    }
    protect_proc()
}

/// Creates the missing target of `link`, which is in `/etc`.
fn restore_link_target(link: &Path, contents: &[u8]) -> std::io::Result<()> {
    let mut target = link.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(next) = fs::read_link(&target) else { break };
        target.pop();
        target.push(next);
    }
    target.parent().map(fs::create_dir_all).transpose()?;
    File::create_new(target)?.write_all(contents)
}

fn clone_device_mounts() -> Result<Vec<(&'static str, OwnedFd)>> {
    DEVICES.iter().map(|name| Ok((*name, clone_mount(&Path::new("/dev").join(name))?))).collect()
}

fn attach_devices(devices: &[(&str, OwnedFd)]) -> Result<()> {
    mount::mount(
        "tmpfs",
        "/dev",
        "tmpfs",
        MountFlags::NOSUID | MountFlags::NOEXEC,
        Some(c"mode=755"),
    )
    .context("cannot mount a minimal /dev")?;
    for (name, device) in devices {
        attach_file(device, &Path::new("/dev").join(name))?;
    }
    for (name, target) in
        [("fd", "/proc/self/fd"), ("stdin", "fd/0"), ("stdout", "fd/1"), ("stderr", "fd/2")]
    {
        std::os::unix::fs::symlink(target, Path::new("/dev").join(name))
            .with_context(|| format!("cannot create the link /dev/{name}"))?;
    }
    fs::create_dir("/dev/shm").context("cannot create /dev/shm")
}

fn copy_program(mut program: File) -> Result<()> {
    let to = Path::new(SQUALL_PATH);
    fs::create_dir_all(to.parent().expect("the path has a parent directory"))
        .with_context(|| format!("cannot create the directory for {SQUALL_PATH}"))?;
    let mut copy = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o755)
        .open(to)
        .with_context(|| format!("cannot create {SQUALL_PATH}"))?;
    std::io::copy(&mut program, &mut copy)
        .with_context(|| format!("cannot copy the executable to {SQUALL_PATH}"))?;
    fs::hard_link(to, LAUNCHER_PATH)
        .with_context(|| format!("cannot create the link {LAUNCHER_PATH}"))
}

/// Makes the parts of `/proc` that affect the host read-only. Real root is mapped to itself, so
/// file ownership alone would let a node write to them. (`/proc/sys/net` belongs to the network
/// namespace and is configured earlier.)
fn protect_proc() -> Result<()> {
    for path in
        ["/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs", "/proc/acpi", "/proc/scsi"]
    {
        if Path::new(path).exists() {
            mount::mount_bind(path, path).with_context(|| format!("cannot bind-mount {path}"))?;
            set_read_only(Path::new(path), true, false)?;
        }
    }
    Ok(())
}

/// Makes `/proc/sys` read-only. Done only for nodes, as the harness still needs `/proc/sys/net`.
pub(super) fn protect_sysctls() -> Result<()> {
    mount::mount_bind("/proc/sys", "/proc/sys").context("cannot bind-mount /proc/sys")?;
    set_read_only(Path::new("/proc/sys"), true, false)
}

/// Returns whether a scratch tmpfs hides the host's `path`.
fn is_hidden_by_scratch(path: &Path) -> bool {
    containing_tmpfs_dir(path).is_some()
}

fn clone_mount(path: &Path) -> Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let cloned = match mount::open_tree(CWD, path, flags) {
        // A user namespace may not uncover what the host's mounts hide (mount_namespaces(7)), so
        // clone those too.
        Err(Errno::INVAL) => return clone_mount_tree(path),
        cloned => cloned,
    };
    cloned.with_context(|| format!("cannot clone the mount of {}", path.display()))
}

/// Clones the mount of `path` together with the mounts below it.
pub(super) fn clone_mount_tree(path: &Path) -> Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    mount::open_tree(CWD, path, flags | OpenTreeFlags::AT_RECURSIVE)
        .with_context(|| format!("cannot clone the mount of {}", path.display()))
}

fn attach_mount(tree: &OwnedFd, path: &Path) -> Result<()> {
    mount::move_mount(tree.as_fd(), "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
        .with_context(|| format!("cannot attach a mount at {}", path.display()))
}

pub(super) fn attach_dir(tree: &OwnedFd, path: &Path) -> Result<()> {
    if is_hidden_by_scratch(path) {
        fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))?;
    }
    attach_mount(tree, path)
}

fn attach_file(tree: &OwnedFd, path: &Path) -> Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)
            .with_context(|| format!("cannot create {}", parent.display()))?;
    }
    // The path may already be this very file, attached earlier, so do not truncate it.
    if !path.exists() {
        File::create_new(path).with_context(|| format!("cannot create {}", path.display()))?;
    }
    attach_mount(tree, path)
}

/// Sets or clears read-only on the mount at `path`, and on all mounts below it if `recursive`.
pub(super) fn set_read_only(path: &Path, read_only: bool, recursive: bool) -> Result<()> {
    let bits = libc::MOUNT_ATTR_RDONLY;
    let attributes = libc::mount_attr {
        attr_set: if read_only { bits } else { 0 },
        attr_clr: if read_only { 0 } else { bits },
        propagation: 0,
        userns_fd: 0,
    };
    mount_setattr(path, if recursive { libc::AT_RECURSIVE } else { 0 }, &attributes).with_context(
        || {
            format!(
                "cannot make {} read-{}",
                path.display(),
                if read_only { "only" } else { "write" }
            )
        },
    )
}

/// Calls `mount_setattr(2)` (Linux 5.12), the only way to make a whole tree read-only at once. No
/// crate wraps it.
#[allow(unsafe_code, reason = "no safe wrapper exists for mount_setattr(2)")]
fn mount_setattr(
    path: &Path,
    flags: libc::c_int,
    attributes: &libc::mount_attr,
) -> std::io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: the path is a valid C string and the attributes a valid structure of the size passed;
    // both outlive the call, and the kernel only reads them.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            path.as_ptr(),
            flags,
            std::ptr::from_ref(attributes),
            size_of::<libc::mount_attr>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}
