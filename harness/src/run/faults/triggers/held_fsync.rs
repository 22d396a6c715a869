//! Fsync triggers: the FUSE disk holds a matching fsync until the fault is applied.
//!
//! This is the counterpart of `gate.rs` for external systems, and needs no support from the node.

use std::sync::Arc;

use squall_nemeses::disk::SimulatedDisk;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::gate::{HOLD_TIMEOUT, TriggerWatcher};
use crate::plan::schedule::trigger::ObservedNodeEvent;

/// Reports each fsync of `node` to `events` before it is carried out. With `track_crash_points`,
/// also reports writes, renames and removals, with their file names. Must be called on the Tokio
/// runtime, whose tasks release the held operations.
pub(crate) fn install_disk_hook(
    node: &str,
    disk: &SimulatedDisk,
    events: &Arc<TriggerWatcher>,
    track_crash_points: bool,
) {
    let (node, events, held, runtime) =
        (node.to_owned(), Arc::clone(events), disk.clone(), Handle::current());
    let hold = move |released: oneshot::Receiver<()>| {
        let disk = held.clone();
        runtime.spawn(async move {
            // The node continues after either a release or the timeout.
            let _ = tokio::time::timeout(HOLD_TIMEOUT, released).await;
            disk.release();
        });
    };
    if track_crash_points {
        // Report operations even with no pending trigger: rare points stand out only against all
        // others.
        return disk.hold_action_if(move |act, file| {
            events.on_file_operation(&node, act, file).map(&hold).is_some()
        });
    }
    disk.hold_fsync_if(move || {
        events.has_pending_triggers()
            && events.on_node_event(&node, ObservedNodeEvent::Syncs).map(&hold).is_some()
    });
}
