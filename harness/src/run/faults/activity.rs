//! Tracks the client activity that faults depend on: the keys in use and the operation counts.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use squall_checker::sorting;
use squall_workloads::ClientOutcome;
use tokio::time::Instant;

use super::cues::FaultCues;
use super::recent_writes::RecentWrites;
use crate::run::aimed::RoundClients;
use crate::run::load_pause::LoadPause;
use crate::run::serving::NodeReplyLog;

/// Live view of the clients: each client's current key, which faults can target, and operation
/// counts.
pub(crate) struct ClientActivity {
    keys: Vec<Mutex<Option<Arc<str>>>>,
    completed: AtomicU64,
    succeeded: AtomicU64,
    n_writes: AtomicU64,
    n_finished_clients: AtomicU64,
    /// Whether any client has attempted a write.
    has_writes: AtomicBool,
    /// Latest start time of any write that the store acknowledged.
    acknowledged_write: Mutex<Option<Instant>>,
    /// The nodes that get no reads, because they are being removed.
    leaving_nodes: Mutex<BTreeSet<String>>,
    pub(crate) writes: RecentWrites,
    pub(crate) cues: FaultCues,
    pub(crate) load_pause: LoadPause,
    pub(crate) round_clients: OnceLock<Arc<RoundClients>>,
    /// When each node last served a client.
    pub(crate) replies: Arc<NodeReplyLog>,
}

impl ClientActivity {
    pub(crate) fn record_finished_client(&self) {
        self.n_finished_clients.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn leaving_nodes(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.leaving_nodes.lock().expect("no holder of this lock panics")
    }

    /// Returns whether any client has requests left.
    pub(crate) fn has_busy_clients(&self) -> bool {
        self.n_finished_clients.load(Ordering::Relaxed) < self.keys.len() as u64
    }

    pub(crate) fn new(n_clients: u32) -> Arc<ClientActivity> {
        Arc::new(ClientActivity {
            keys: (0..n_clients).map(|_| Mutex::default()).collect(),
            completed: AtomicU64::new(0),
            succeeded: AtomicU64::new(0),
            n_writes: AtomicU64::new(0),
            n_finished_clients: AtomicU64::new(0),
            has_writes: AtomicBool::new(false),
            acknowledged_write: Mutex::default(),
            leaving_nodes: Mutex::default(),
            writes: RecentWrites::default(),
            load_pause: LoadPause::default(),
            round_clients: OnceLock::new(),
            cues: FaultCues::default(),
            replies: Arc::default(),
        })
    }

    /// Returns the number of completed operations, regardless of outcome.
    pub(crate) fn n_completed(&self) -> u64 {
        self.completed.load(Ordering::Relaxed)
    }

    pub(crate) fn n_succeeded(&self) -> u64 {
        self.succeeded.load(Ordering::Relaxed)
    }

    pub(crate) fn n_acknowledged_writes(&self) -> u64 {
        self.n_writes.load(Ordering::Relaxed)
    }

    /// Records that `client` is starting an operation on `key`.
    pub(crate) fn set_current_key(&self, client: u32, key: &Arc<str>) {
        if let Some(slot) = self.keys.get(client as usize) {
            *slot.lock().expect("no holder of this lock panics") = Some(Arc::clone(key));
        }
    }

    pub(crate) fn record_completion(&self, outcome: &ClientOutcome) {
        self.succeeded
            .fetch_add(u64::from(matches!(outcome, ClientOutcome::Ok(_))), Ordering::Relaxed);
        self.completed.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the outcome of a write attempt. `began` is the start of the write's first attempt.
    pub(crate) fn record_write(&self, began: Instant, outcome: &ClientOutcome) {
        self.has_writes.store(true, Ordering::Relaxed);
        if matches!(outcome, ClientOutcome::Ok(_)) {
            let mut latest = self.acknowledged_write.lock().expect("no holder of this lock panics");
            *latest = (*latest).max(Some(began));
            self.n_writes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns whether no write that began after `since` has succeeded yet. Always false if no
    /// client has ever attempted a write.
    pub(crate) fn has_no_successful_write_since(&self, since: Instant) -> bool {
        let latest = *self.acknowledged_write.lock().expect("no holder of this lock panics");
        self.has_writes.load(Ordering::Relaxed) && latest.is_none_or(|began| began < since)
    }

    /// Returns one of the keys that clients are currently using: the one at `position` in
    /// alphabetical order, wrapping around. Returns `None` if no key is in use.
    pub(crate) fn nth_key_in_use(&self, position: u32) -> Option<Arc<str>> {
        let keys: BTreeSet<Arc<str>> = sorting::collect_set(
            self.keys
                .iter()
                .filter_map(|slot| slot.lock().expect("no holder of this lock panics").clone()),
        );
        let index = (position as usize).checked_rem(keys.len())?;
        keys.into_iter().nth(index)
    }
}
