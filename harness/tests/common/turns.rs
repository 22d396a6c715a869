//! Limits how many tests run clusters at once. Clusters mostly wait, so the limit is above the
//! number of CPUs; with still more, stalls would cause unknown verdicts.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Number of slots in use, and number of tests waiting for exclusive access.
struct Places {
    taken: usize,
    wants_all: usize,
}

static PLACES: Mutex<Places> = Mutex::new(Places { taken: 0, wants_all: 0 });
static LEFT: Condvar = Condvar::new();

/// A test's permission to start clusters, released on drop.
pub struct Turn {
    places: usize,
}

/// Allows three runs per two CPUs. With four, no CPU is idle and faults are injected late.
fn places() -> usize {
    (std::thread::available_parallelism().map_or(2, usize::from) * 3).div_ceil(2)
}

fn lock() -> MutexGuard<'static, Places> {
    PLACES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Turn {
    /// Waits for one free slot, giving priority to any test that waits for exclusive access.
    pub fn beside_others() -> Turn {
        let is_full = |now: &mut Places| now.taken >= places() || now.wants_all > 0;
        let mut now = LEFT.wait_while(lock(), is_full).unwrap_or_else(PoisonError::into_inner);
        now.taken += 1;
        Turn { places: 1 }
    }

    /// Waits until no other test runs a cluster, then takes all slots.
    pub fn alone() -> Turn {
        let mut now = lock();
        now.wants_all += 1;
        let mut now =
            LEFT.wait_while(now, |now| now.taken > 0).unwrap_or_else(PoisonError::into_inner);
        now.wants_all -= 1;
        now.taken = places();
        Turn { places: places() }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        lock().taken -= self.places;
        LEFT.notify_all();
    }
}
