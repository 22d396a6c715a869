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

use super::core::StalePageCacheRange;

/// Invalidates the kernel's page cache for the current mount, if there is one.
pub(super) struct CacheInvalidator {
    notifier: Arc<Mutex<Option<Notifier>>>,
    queue: Sender<StalePageCacheRange>,
}

impl CacheInvalidator {
    /// Starts the background invalidation thread, which exits when the returned value is dropped.
    pub(super) fn start() -> io::Result<CacheInvalidator> {
        let notifier: Arc<Mutex<Option<Notifier>>> = Arc::default();
        let (queue, receiver) = mpsc::channel::<StalePageCacheRange>();
        let thread_notifier = Arc::clone(&notifier);
        thread::Builder::new().name("disk-forget".into()).spawn(move || {
            for stale in receiver {
                invalidate_range(&thread_notifier, &stale);
            }
        })?;
        Ok(CacheInvalidator { notifier, queue })
    }

    /// Sets the notifier of the current mount; `None` after unmounting.
    pub(super) fn set_notifier(&self, notifier: Option<Notifier>) {
        *self.notifier.lock().unwrap_or_else(PoisonError::into_inner) = notifier;
    }

    /// Invalidates the ranges and waits for the kernel to finish.
    pub(super) fn invalidate_now(&self, stale: &[StalePageCacheRange]) {
        stale.iter().for_each(|stale| invalidate_range(&self.notifier, stale));
    }

    /// Queues the ranges for the background thread; safe to call while a reply is pending.
    pub(super) fn invalidate_later(&self, stale: &[StalePageCacheRange]) {
        for stale in stale {
            // Sending cannot fail, because the thread lives as long as `self`.
            let _ = self.queue.send(*stale);
        }
    }
}

fn invalidate_range(notifier: &Mutex<Option<Notifier>>, stale: &StalePageCacheRange) {
    let notifier = notifier.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let (offset, count) = (i64::try_from(stale.offset), i64::try_from(stale.count));
    if let (Some(notifier), Ok(offset), Ok(count)) = (notifier, offset, count) {
        // Ignore errors: an unknown inode or a closed mount has no cached pages.
        let _ = notifier.inval_inode(INodeNo(stale.ino), offset, count);
    }
}
