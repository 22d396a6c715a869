//! What clients are doing, as far as faults care: the keys in use and the operations done.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use squall_checker::sorting;
use squall_workloads::Outcome;
use tokio::time::Instant;

/// What clients are at: the keys they work on, which is what "a key in use" means to a fault, and
/// how much they have done.
pub(crate) struct Activity {
    keys: Vec<Mutex<Option<Arc<str>>>>,
    completed: AtomicU64,
    succeeded: AtomicU64,
    /// Whether any client has attempted a write.
    has_writes: AtomicBool,
    /// The latest start of a write that the store acknowledged.
    acknowledged_write: Mutex<Option<Instant>>,
}

impl Activity {
    /// For so many clients.
    pub(crate) fn new(clients: u32) -> Arc<Activity> {
        Arc::new(Activity {
            keys: (0..clients).map(|_| Mutex::default()).collect(),
            completed: AtomicU64::new(0),
            succeeded: AtomicU64::new(0),
            has_writes: AtomicBool::new(false),
            acknowledged_write: Mutex::default(),
        })
    }

    /// Operations that came to an end of any kind.
    pub(crate) fn completed(&self) -> u64 {
        self.completed.load(Ordering::Relaxed)
    }

    /// Operations that the store has done.
    pub(crate) fn succeeded(&self) -> u64 {
        self.succeeded.load(Ordering::Relaxed)
    }

    /// Says that a client begins an operation on this key.
    pub(crate) fn begin(&self, client: u32, key: &Arc<str>) {
        if let Some(slot) = self.keys.get(client as usize) {
            *slot.lock().expect("no holder of this lock panics") = Some(Arc::clone(key));
        }
    }

    /// Says that an operation came to an end.
    pub(crate) fn complete(&self, outcome: &Outcome) {
        self.succeeded.fetch_add(u64::from(matches!(outcome, Outcome::Ok(_))), Ordering::Relaxed);
        self.completed.fetch_add(1, Ordering::Relaxed);
    }

    /// Says that an attempt at a write came to an end. The write was first attempted at `began`.
    pub(crate) fn complete_write(&self, began: Instant, outcome: &Outcome) {
        self.has_writes.store(true, Ordering::Relaxed);
        if matches!(outcome, Outcome::Ok(_)) {
            let mut latest = self.acknowledged_write.lock().expect("no holder of this lock panics");
            *latest = (*latest).max(Some(began));
        }
    }

    /// Whether clients write, and no write that began after `since` was acknowledged yet.
    pub(crate) fn lacks_write_since(&self, since: Instant) -> bool {
        let latest = *self.acknowledged_write.lock().expect("no holder of this lock panics");
        self.has_writes.load(Ordering::Relaxed) && latest.is_none_or(|began| began < since)
    }

    /// The key at place `pick`, modulo their number, in alphabetical order.
    pub(crate) fn pick(&self, pick: u32) -> Option<Arc<str>> {
        let keys: BTreeSet<Arc<str>> = sorting::set(
            self.keys
                .iter()
                .filter_map(|slot| slot.lock().expect("no holder of this lock panics").clone()),
        );
        let place = (pick as usize).checked_rem(keys.len())?;
        keys.into_iter().nth(place)
    }
}
