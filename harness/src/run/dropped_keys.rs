//! Records the keys that a server drops by design during a run, such as by eviction, so that the
//! checker does not take them for lost writes.

use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::HarnessEvent;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::client_pool::ClientPool;
use crate::stores::{Member, System};

/// A restart resets a server's count, so the count is read during the run too.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Polls every node until [`DroppedKeyWatch::finish`].
pub(super) struct DroppedKeyWatch {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl DroppedKeyWatch {
    /// Call this before the clients start.
    pub(super) async fn start(
        pool: &ClientPool,
        system: &Arc<dyn System>,
        nodes: &[Member],
    ) -> DroppedKeyWatch {
        let (stop, mut tasks) = (watch::Sender::new(false), JoinSet::new());
        for node in nodes {
            let mut since_ns = pool.clock.now_ns();
            let Some(first) = system.inspection().count_dropped_keys(node) else { continue };
            let mut last = first.await;
            let (system, node, mut stop) = (Arc::clone(system), node.clone(), stop.subscribe());
            let (history, clock) = (pool.history.clone(), pool.clock.clone());
            tasks.spawn(async move {
                let mut is_last = false;
                while !is_last {
                    is_last = tokio::time::timeout(POLL_INTERVAL, stop.changed()).await.is_ok();
                    let asked_ns = clock.now_ns();
                    let Some(count) = system.inspection().count_dropped_keys(&node) else { return };
                    let count = count.await;
                    let dropped = match (&count, &last) {
                        (Some(now), last) => now.dropped_since(last.as_ref()).zip(Some(now.cause)),
                        // The server has taken its last evictions with it.
                        (None, Some(last)) if is_last && last.is_nearly_full => {
                            Some((0, last.cause))
                        }
                        (None, _) => None,
                    };
                    if let Some((keys, cause)) = dropped {
                        let node = node.id.clone();
                        history.record(HarnessEvent::DroppedKeys { node, cause, keys, since_ns });
                    }
                    if let Some(count) = count {
                        is_last |= count.total.is_none();
                        (last, since_ns) = (Some(count), asked_ns);
                    }
                }
            });
        }
        DroppedKeyWatch { stop, tasks }
    }

    /// Polls once more. Call this after the last read.
    pub(super) async fn finish(&mut self) {
        self.stop.send_replace(true);
        std::mem::take(&mut self.tasks).join_all().await;
    }
}
