//! In the node's init: catches the calls of what it starts, and writes back what the kernel holds.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use super::paths;
use crate::error::{Error, Result};
use crate::seccomp::{Listener, Rule};

/// The calls that sync a whole disk.
pub(crate) fn rules() -> [Rule; 2] {
    [libc::SYS_sync, libc::SYS_syncfs].map(|number| Rule { number, conditions: Vec::new() })
}

/// Has the kernel hold each `sync` and `syncfs` of this thread and of all that it starts from now
/// on, until the descriptor's holder answers. Threads that run already are not concerned.
///
/// # Errors
/// If the kernel is older than 5.0, or if a container's engine listens already.
pub fn catch() -> Result<OwnedFd> {
    let listener = Listener::install(&rules(), false).and_then(|it| it.try_clone_fd());
    listener.map_err(Error::system("intercept `sync` and `syncfs`"))
}

/// Starts the thread that writes back what the kernel holds of files, whenever `asked` brings their
/// paths below the mount. To be called before [`catch`], which would have the thread wait for itself.
///
/// # Errors
/// If there are no more threads.
pub fn write_back_when_asked(mut asked: UnixStream, mount: PathBuf) -> Result<()> {
    let serve = move || {
        while let Ok(files) = paths::receive(&mut asked) {
            let written = files.iter().all(|file| write_back(&mount.join(file)).is_ok());
            if asked.write_all(&[u8::from(written)]).is_err() {
                return;
            }
        }
    };
    let thread = std::thread::Builder::new().name("write-back".into()).spawn(serve);
    thread.map(drop).map_err(Error::system("start the disk's write-back thread"))
}

/// Each close of a file waits until its changes have reached the disk's server (`fuse_flush` in
/// `fs/fuse/file.c`). The kernel's own `syncfs` would not wait for a FUSE file system.
fn write_back(file: &Path) -> io::Result<()> {
    match File::open(file) {
        Ok(opened) => Ok(nix::unistd::close(opened)?),
        // A file that was removed meanwhile has nothing to keep.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
