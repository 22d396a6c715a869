//! Keeps idle CPUs out of sleep states while a user-space switch or disk is running.
//!
//! Each packet or disk request wakes one of Squall's threads, which then wakes the node. On an idle
//! machine most of that cost is waking a sleeping CPU: 10 to 20 us for a virtual CPU, which
//! involves the host. Linux keeps all CPUs awake while a process holds [`PM_QOS_DEVICE`] open with
//! a latency limit of 0 us (linux/Documentation/power/pm_qos_interface.rst). Busy CPUs are
//! unaffected; idle ones use more power until the run ends.

use std::os::fd::OwnedFd;

use rustix::fs::{Mode, OFlags};

/// The device that sets the maximum CPU wake-up latency. Usually only root can open it.
const PM_QOS_DEVICE: &str = "/dev/cpu_dma_latency";

/// Keeps CPUs awake until the returned descriptor is closed or the process exits. Returns `None` if
/// that is not permitted, which only makes the run slightly slower.
pub(crate) fn keep_cpus_awake() -> Option<OwnedFd> {
    let held = rustix::fs::open(PM_QOS_DEVICE, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())
        .and_then(|device| {
            rustix::io::write(&device, &0i32.to_ne_bytes())?;
            Ok(device)
        });
    held.inspect_err(|error| tracing::debug!(%error, "cannot keep idle CPUs awake; packets and disk writes may take about 20 us longer"))
        .ok()
}
