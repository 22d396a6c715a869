//! Tracks the latest writes that the store acknowledged: where, when and on which keys. Episodes
//! wait for them, and aimed clients read them back.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use litemap::LiteMap;
use squall_workloads::{ClientFunction, StoreRequest};
use tokio::time::Instant;

/// Number of keys that are remembered. A failover loses only the last few writes.
const KEYS_MAX: usize = 8;

/// The latest acknowledged writes of a run.
#[derive(Default)]
pub(crate) struct RecentWrites(Mutex<RecentWriteState>);

#[derive(Default)]
struct RecentWriteState {
    /// For each node, the latest start of a write that it acknowledged.
    began_by_node: LiteMap<String, Instant>,
    /// Time of the latest acknowledgement.
    acknowledged_at: Option<Instant>,
    /// The latest keys, newest first, each with the function that wrote it.
    keys: VecDeque<(Arc<str>, ClientFunction)>,
}

impl RecentWrites {
    fn lock(&self) -> MutexGuard<'_, RecentWriteState> {
        self.0.lock().expect("no holder of this lock panics")
    }

    /// Records that `node` acknowledged `request`, which a client began at `began`.
    pub(crate) fn record(&self, node: &str, began: Instant, request: &StoreRequest) {
        let mut state = self.lock();
        match state.began_by_node.get_mut(node) {
            Some(latest) => *latest = began.max(*latest),
            None => drop(state.began_by_node.insert(node.to_owned(), began)),
        }
        state.acknowledged_at = Some(Instant::now());
        if let StoreRequest::Operation(operation) = request {
            state.keys.retain(|(key, _)| *key != operation.key);
            state.keys.push_front((Arc::clone(&operation.key), operation.f));
            state.keys.truncate(KEYS_MAX);
        }
    }

    /// Returns the nodes that acknowledged a write which began at `since` or later, starting with
    /// the node of the latest write.
    pub(crate) fn nodes_since(&self, since: Instant) -> Vec<String> {
        let state = self.lock();
        let mut nodes: Vec<_> = state.began_by_node.iter().filter(|it| *it.1 >= since).collect();
        nodes.sort_by_key(|(_, began)| std::cmp::Reverse(**began));
        nodes.into_iter().map(|(node, _)| node.clone()).collect()
    }

    /// Returns how long the latest write took.
    pub(crate) fn latest_latency(&self) -> Duration {
        let state = self.lock();
        let times = state.acknowledged_at.zip(state.began_by_node.values().max());
        times.map_or(Duration::ZERO, |(end, began)| end.saturating_duration_since(*began))
    }

    /// Returns the time of the latest acknowledgement.
    pub(crate) fn acknowledged_at(&self) -> Option<Instant> {
        self.lock().acknowledged_at
    }

    /// Returns the latest keys that were written by a function that `accepts` accepts, newest
    /// first.
    pub(crate) fn keys(&self, accepts: impl Fn(ClientFunction) -> bool) -> Vec<Arc<str>> {
        let state = self.lock();
        state.keys.iter().filter(|(_, f)| accepts(*f)).map(|(key, _)| Arc::clone(key)).collect()
    }
}
