//! Probes private mounts: bind mounts, tmpfs, recursive read-only mounts and FUSE.

use std::fs::{self, OpenOptions};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sched::CloneFlags;
use squall_nemeses::disk;

use super::{ProbeFailure, ProbeResultExt, namespaces};

/// Mount point for the probes. It exists on every host, and only this process sees the mounts.
pub(super) const MOUNT_POINT: &str = "/tmp";

pub(super) fn probe_private_mounts() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWIPC)?;
    mount(Some("/"), MOUNT_POINT, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
        .step_context("cannot create a bind mount")?;
    nix::unistd::sethostname("squall-doctor").step_context("sethostname")?;
    Ok(String::new())
}

pub(super) fn probe_tmpfs() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::empty())?;
    mount_tmpfs()?;
    fs::write(format!("{MOUNT_POINT}/written"), "squall")
        .step_context("cannot write to the tmpfs")?;
    Ok(String::new())
}

pub(super) fn probe_recursive_read_only_mounts() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::empty())?;
    // Add a submount that is certainly writable, to verify that the change is recursive.
    mount_tmpfs()?;
    let file = format!("{MOUNT_POINT}/written");
    fs::write(&file, "squall").step_context("cannot write to the tmpfs")?;
    set_read_only_recursively()
        .step_context("cannot make all mounts read-only with mount_setattr")?;
    match fs::write(&file, "again") {
        Err(error) if error.raw_os_error() == Some(Errno::EROFS as i32) => Ok(String::new()),
        Err(error) => Err(ProbeFailure::from_io("test write to a read-only mount", &error)),
        Ok(()) => Err(ProbeFailure::from_message(
            "test write to a read-only mount",
            "the write unexpectedly succeeded",
        )),
    }
}

/// Mounts and unmounts FUSE without a server. The mount does not block, because the kernel only
/// queues its first request.
pub(super) fn probe_fuse() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::empty())?;
    let device = OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/fuse")
        .map_err(|error| device_open_failure("/dev/fuse", &error))?;
    disk::mount(&device.into(), Path::new(MOUNT_POINT))?;
    disk::unmount(Path::new(MOUNT_POINT))?;
    Ok(String::new())
}

/// Classifies an error from opening a device file as missing (`NotFound`) or refused.
pub(super) fn device_open_failure(path: &str, error: &std::io::Error) -> ProbeFailure {
    if error.kind() == std::io::ErrorKind::NotFound {
        ProbeFailure::missing_file(path)
    } else {
        ProbeFailure::from_io(format!("cannot open {path}"), error)
    }
}

pub(super) fn mount_tmpfs() -> Result<(), ProbeFailure> {
    mount(
        Some("tmpfs"),
        MOUNT_POINT,
        Some("tmpfs"),
        MsFlags::MS_NOSUID | MsFlags::MS_NODEV,
        Some("size=1m"),
    )
    .step_context("cannot mount a tmpfs")
}

/// Makes every mount under / read-only for this mount namespace (mount_setattr(2), Linux 5.12).
#[allow(unsafe_code, reason = "neither nix nor rustix wraps mount_setattr")]
fn set_read_only_recursively() -> nix::Result<()> {
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_RDONLY,
        attr_clr: 0,
        propagation: 0,
        userns_fd: 0,
    };
    // SAFETY: the path is a NUL-terminated constant and `attributes` outlives the call; its size is
    // passed as the kernel asks. The call reads both and writes no memory of ours.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            c"/".as_ptr(),
            libc::AT_RECURSIVE,
            &raw const attributes,
            size_of::<libc::mount_attr>(),
        )
    };
    Errno::result(result).map(drop)
}
