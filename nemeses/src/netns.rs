//! Creates, names and enters network namespaces.
//!
//! Namespace membership is per thread, and a thread that has entered one should not switch back, so
//! the functions here that need to enter one use a short-lived thread. Child processes inherit the
//! namespace of the thread that starts them.

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::thread;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

use crate::{Error, Result};

/// Creates an empty network namespace. It exists as long as a descriptor, a name ([`bind`]) or a
/// thread refers to it.
///
/// # Errors
/// If the caller lacks `CAP_SYS_ADMIN`, or `/proc` is not mounted.
pub fn new_namespace() -> Result<OwnedFd> {
    run_on_new_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(Error::wrap_os_error("create a network namespace"))?;
        own_namespace()
    })
}

/// Opens a namespace by its name, for example `/run/netns/n1`.
///
/// # Errors
/// If there is no such file.
pub fn open(path: &Path) -> Result<OwnedFd> {
    Ok(File::open(path)
        .map_err(Error::wrap_os_error(format!("open the network namespace {}", path.display())))?
        .into())
}

/// Opens the calling thread's network namespace.
///
/// # Errors
/// If /proc is not mounted.
pub fn own_namespace() -> Result<OwnedFd> {
    open(Path::new("/proc/thread-self/ns/net"))
}

/// Names a namespace as `ip netns` does, by creating the file `path` and bind-mounting the
/// namespace on it.
///
/// # Errors
/// If the file cannot be created or mounts are refused.
pub fn bind(namespace: impl AsFd, path: &Path) -> Result<()> {
    let fail = || format!("bind-mount a network namespace on {}", path.display());
    File::create(path).map_err(Error::wrap_os_error(fail()))?;
    let source = format!("/proc/self/fd/{}", namespace.as_fd().as_raw_fd());
    mount(Some(source.as_str()), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)
        .map_err(Error::wrap_os_error(fail()))
}

/// Moves the calling thread into a network namespace permanently.
///
/// # Errors
/// If the descriptor is not a network namespace, or the caller may not enter it.
pub fn enter(namespace: impl AsFd) -> Result<()> {
    setns(namespace, CloneFlags::CLONE_NEWNET)
        .map_err(Error::wrap_os_error("enter a network namespace"))
}

/// Runs `work` on a short-lived thread inside `namespace` and returns its result.
///
/// # Errors
/// If the thread cannot be started or the namespace cannot be entered.
///
/// # Panics
/// A panic in `work` is propagated to the caller.
pub fn in_namespace<R: Send>(namespace: impl AsFd, work: impl FnOnce() -> R + Send) -> Result<R> {
    let namespace = namespace.as_fd();
    run_on_new_thread(move || {
        enter(namespace)?;
        Ok(work())
    })
}

fn run_on_new_thread<R: Send>(work: impl FnOnce() -> Result<R> + Send) -> Result<R> {
    thread::scope(|scope| {
        let thread = thread::Builder::new()
            .name("netns".into())
            .spawn_scoped(scope, work)
            .map_err(Error::wrap_os_error("start a thread"))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
