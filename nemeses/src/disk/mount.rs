//! Mounts a `/dev/fuse` descriptor on a directory in the caller's mount namespace.
//!
//! Requests to a mount wait until it has a server. The node's init can therefore mount and then
//! pass the descriptor to the disk server, which runs outside and never sees the mount. The mount
//! disappears with its namespace when the node's last process exits.

use std::ffi::CString;
use std::fs::OpenOptions;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use rustix::mount::MountFlags;

use crate::error::{Error, Result};

const FUSE_DEVICE: &str = "/dev/fuse";

/// The file system type of a simulated disk in `/proc/PID/mountinfo`.
pub(super) const FS_TYPE: &str = "fuse.squall";

/// Opens `/dev/fuse`. Call this before `/dev` is replaced.
///
/// # Errors
/// If the device is missing or this user may not open it.
pub fn open_device() -> Result<OwnedFd> {
    let device = OpenOptions::new().read(true).write(true).open(FUSE_DEVICE);
    device.map(OwnedFd::from).map_err(Error::wrap_os_error(format!("open {FUSE_DEVICE}")))
}

/// Mounts a FUSE device on a directory. Access to it blocks until [`super::SimulatedDisk::serve`]
/// is given the device.
///
/// # Errors
/// If mount(2) fails.
pub fn mount(device: &OwnedFd, mount_point: &Path) -> Result<()> {
    // The kernel checks permissions against the reported modes. `allow_other` is needed because a
    // node may run under several user IDs.
    let options = format!(
        "fd={},rootmode=40000,user_id={},group_id={},default_permissions,allow_other",
        device.as_raw_fd(),
        rustix::process::geteuid().as_raw(),
        rustix::process::getegid().as_raw(),
    );
    let options = CString::new(options).expect("mount options contain no NUL byte");
    rustix::mount::mount(
        "squall",
        mount_point,
        FS_TYPE,
        MountFlags::NOSUID | MountFlags::NODEV,
        Some(options.as_c_str()),
    )
    .map_err(Error::wrap_os_error(format!("mount a FUSE disk on {}", mount_point.display())))
}

/// Detaches a mount immediately, even if it is still in use.
///
/// # Errors
/// If umount2(2) fails.
pub fn unmount(mount_point: &Path) -> Result<()> {
    rustix::mount::unmount(mount_point, rustix::mount::UnmountFlags::DETACH)
        .map_err(Error::wrap_os_error(format!("unmount {}", mount_point.display())))
}
