//! The part of `sync` interception that runs in the node's init: installs the seccomp filter, and
//! writes back dirty pages on request.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use super::paths;
use crate::error::{Error, Result};
use crate::seccomp::SeccompRule;

/// Returns the seccomp rules that match `sync` and `syncfs`.
pub(crate) fn sync_rules() -> [SeccompRule; 2] {
    [libc::SYS_sync, libc::SYS_syncfs].map(|number| SeccompRule { number, conditions: Vec::new() })
}

/// Starts a thread that writes back the dirty pages of each file whose path, relative to `mount`,
/// arrives on `socket`. Call it before syncs are intercepted, or it would wait for itself.
///
/// # Errors
/// If the thread cannot be started.
pub fn spawn_write_back_thread(mut socket: UnixStream, mount: PathBuf) -> Result<()> {
    let serve = move || {
        while let Ok(files) = paths::receive_paths(&mut socket) {
            let written = files.iter().all(|file| flush_dirty_pages(&mount.join(file)).is_ok());
            if socket.write_all(&[u8::from(written)]).is_err() {
                return;
            }
        }
    };
    let thread = std::thread::Builder::new().name("write-back".into()).spawn(serve);
    thread.map(drop).map_err(Error::wrap_os_error("start the disk's write-back thread"))
}

/// Flushes a file's dirty pages by opening and closing it. On FUSE, `close` waits until the server
/// has the data (`fuse_flush` in `fs/fuse/file.c`), whereas `syncfs` does not.
fn flush_dirty_pages(file: &Path) -> io::Result<()> {
    match File::open(file) {
        Ok(opened) => Ok(nix::unistd::close(opened)?),
        // A file that was removed in the meantime needs no write-back.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
