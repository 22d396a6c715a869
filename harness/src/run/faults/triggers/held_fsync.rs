//! Fsync triggers: the FUSE disk holds a matching fsync until the fault is applied.
//!
//! This is the counterpart of `gate.rs` for external systems, and needs no support from the node.

use std::sync::Arc;

use squall_nemeses::disk::Disk;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::gate::{HOLD_BOUND, Watch};
use crate::plan::schedule::when::Seen;

/// Reports each fsync of `node` to `events` before it is carried out. With `track_crash_points`,
/// also reports writes, renames and removals, with their file names. Must be called on the Tokio
/// runtime, whose tasks release the held operations.
pub(crate) fn watch(node: &str, disk: &Disk, events: &Arc<Watch>, learns_points: bool) {
    let (node, events, held, runtime) =
        (node.to_owned(), Arc::clone(events), disk.clone(), Handle::current());
    let hold = move |released: oneshot::Receiver<()>| {
        let disk = held.clone();
        runtime.spawn(async move {
            // The node continues after either a release or the timeout.
            let _ = tokio::time::timeout(HOLD_BOUND, released).await;
            disk.release();
        });
    };
    if learns_points {
        // Report operations even with no pending trigger: rare points stand out only against all
        // others.
        return disk.ask_before_acts(move |act, file| {
            events.saw_act(&node, act, file).map(&hold).is_some()
        });
    }
    disk.ask_before_fsync(move || {
        events.is_awaited() && events.saw(&node, Seen::Syncs).map(&hold).is_some()
    });
}
