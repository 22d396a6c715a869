//! Fsyncs that faults wait for: a disk asks before each whether it is to hold it, and does until
//! the fault is applied.
//!
//! The counterpart of `gate.rs` for programs that are not ours: the disk is ours, whoever
//! writes to it.

use std::sync::Arc;

use squall_nemeses::disk::Disk;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::gate::{HOLD_BOUND, Watch};
use crate::plan::schedule::when::Seen;

/// Lets whoever waits know of every fsync of a node, before it is done. To be called on the
/// runtime, whose tasks let the fsyncs go. With `learns_points` they also hear of writes and changes of
/// names, and which file it is.
pub(crate) fn watch(node: &str, disk: &Disk, events: &Arc<Watch>, learns_points: bool) {
    let (node, events, held, runtime) =
        (node.to_owned(), Arc::clone(events), disk.clone(), Handle::current());
    let hold = move |released: oneshot::Receiver<()>| {
        let disk = held.clone();
        runtime.spawn(async move {
            // However it ends, the node goes on.
            let _ = tokio::time::timeout(HOLD_BOUND, released).await;
            disk.release();
        });
    };
    if learns_points {
        // Also while nobody waits: what is rare shows only beside all others.
        return disk.ask_before_acts(move |act, file| {
            events.saw_act(&node, act, file).map(&hold).is_some()
        });
    }
    disk.ask_before_fsync(move || {
        events.is_awaited() && events.saw(&node, Seen::Syncs).map(&hold).is_some()
    });
}
