//! Fsync triggers: the FUSE disk holds a matching fsync until the fault is applied.
//!
//! This is the counterpart of `gate.rs` for external systems, and needs no support from the node.

use std::sync::Arc;

use squall_nemeses::disk::SimulatedDisk;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::watcher::{HOLD_TIMEOUT, TriggerWatcher};
use crate::plan::schedule::trigger::ObservedNodeEvent;

/// Makes `disk` report each fsync of `node` to `watcher` beforehand, so that a trigger can block
/// it. With `track_crash_points`, it also reports writes, renames and removals, with their file
/// names.
///
/// Call this on the Tokio runtime: it spawns the tasks that unblock the operations.
pub(crate) fn install_disk_hook(
    node: &str,
    disk: &SimulatedDisk,
    watcher: &Arc<TriggerWatcher>,
    track_crash_points: bool,
) {
    let (node, watcher, held, runtime) =
        (node.to_owned(), Arc::clone(watcher), disk.clone(), Handle::current());
    let hold = move |released: oneshot::Receiver<()>| {
        let disk = held.clone();
        runtime.spawn(async move {
            // The node continues after either a release or the timeout.
            let _ = tokio::time::timeout(HOLD_TIMEOUT, released).await;
            disk.unblock();
        });
    };
    if track_crash_points {
        // Report operations even with no pending trigger: rare points stand out only against all
        // others.
        return disk.block_file_actions_when(move |act, file| {
            watcher.on_file_operation(&node, act, file).map(&hold).is_some()
        });
    }
    disk.block_fsyncs_when(move || {
        watcher.has_pending_triggers()
            && watcher.on_node_event(&node, ObservedNodeEvent::Syncs).map(&hold).is_some()
    });
}
