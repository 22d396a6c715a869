//! Invalidates pages in the kernel's cache whose data was corrupted on the disk.
//!
//! Invalidation blocks on a page that a write has locked until that write gets its reply. To avoid
//! a deadlock, it must never run on the FUSE thread, on the thread for delayed replies, or under
//! the file system's lock.

use std::io;
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use fuser::{INodeNo, Notifier};

use super::core::Stale;

/// Invalidates the kernel's page cache for the current mount, if there is one.
pub(super) struct Forgets {
    mount: Arc<Mutex<Option<Notifier>>>,
    soon: Sender<Stale>,
}

impl Forgets {
    /// Starts the background invalidation thread, which exits when the returned value is dropped.
    pub(super) fn start() -> io::Result<Forgets> {
        let mount: Arc<Mutex<Option<Notifier>>> = Arc::default();
        let (soon, asked) = mpsc::channel::<Stale>();
        let of_thread = Arc::clone(&mount);
        thread::Builder::new().name("disk-forget".into()).spawn(move || {
            for stale in asked {
                forget(&of_thread, &stale);
            }
        })?;
        Ok(Forgets { mount, soon })
    }

    /// Sets the notifier of the current mount; `None` after unmounting.
    pub(super) fn serve(&self, mount: Option<Notifier>) {
        *self.mount.lock().unwrap_or_else(PoisonError::into_inner) = mount;
    }

    /// Invalidates the ranges and waits for the kernel to finish.
    pub(super) fn now(&self, stale: &[Stale]) {
        stale.iter().for_each(|stale| forget(&self.mount, stale));
    }

    /// Queues the ranges for the background thread; safe to call while a reply is pending.
    pub(super) fn soon(&self, stale: &[Stale]) {
        for stale in stale {
            // Sending cannot fail, because the thread lives as long as `self`.
            let _ = self.soon.send(*stale);
        }
    }
}

fn forget(mount: &Mutex<Option<Notifier>>, stale: &Stale) {
    let mount = mount.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let (offset, count) = (i64::try_from(stale.offset), i64::try_from(stale.count));
    if let (Some(mount), Ok(offset), Ok(count)) = (mount, offset, count) {
        // Ignore errors: an unknown inode or a closed mount has no cached pages.
        let _ = mount.inval_inode(INodeNo(stale.ino), offset, count);
    }
}
