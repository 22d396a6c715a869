//! Limits how many tests run clusters at once. Clusters mostly wait, so the limit is above the
//! number of CPUs; with still more, stalls would cause unknown verdicts.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Number of slots in use, and number of tests waiting for exclusive access.
struct ClusterSlots {
    n_taken: usize,
    n_exclusive_waiters: usize,
}

static SLOTS: Mutex<ClusterSlots> = Mutex::new(ClusterSlots { n_taken: 0, n_exclusive_waiters: 0 });
static SLOT_FREED: Condvar = Condvar::new();

/// A test's permission to start clusters, released on drop.
pub struct ClusterPermit {
    n_slots: usize,
}

/// Allows three runs per two CPUs. With four, no CPU is idle and faults are injected late.
fn slot_count() -> usize {
    (std::thread::available_parallelism().map_or(2, usize::from) * 3).div_ceil(2)
}

fn lock() -> MutexGuard<'static, ClusterSlots> {
    SLOTS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ClusterPermit {
    /// Waits for one free slot, giving priority to any test that waits for exclusive access.
    pub fn acquire_shared() -> ClusterPermit {
        let is_full = |slots: &mut ClusterSlots| {
            slots.n_taken >= slot_count() || slots.n_exclusive_waiters > 0
        };
        let mut slots =
            SLOT_FREED.wait_while(lock(), is_full).unwrap_or_else(PoisonError::into_inner);
        slots.n_taken += 1;
        ClusterPermit { n_slots: 1 }
    }

    /// Waits until no other test runs a cluster, then takes all slots.
    pub fn acquire_exclusive() -> ClusterPermit {
        let mut slots = lock();
        slots.n_exclusive_waiters += 1;
        let mut slots = SLOT_FREED
            .wait_while(slots, |slots| slots.n_taken > 0)
            .unwrap_or_else(PoisonError::into_inner);
        slots.n_exclusive_waiters -= 1;
        slots.n_taken = slot_count();
        ClusterPermit { n_slots: slot_count() }
    }
}

impl Drop for ClusterPermit {
    fn drop(&mut self) {
        lock().n_taken -= self.n_slots;
        SLOT_FREED.notify_all();
    }
}
