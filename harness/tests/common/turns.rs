//! How many runs of clusters go on at once: a few for each processor, since a cluster mostly waits.
//! With more of them stalls would make verdicts unknown.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Who is at work, and whether somebody waits to be alone.
struct Places {
    taken: usize,
    wants_all: usize,
}

static PLACES: Mutex<Places> = Mutex::new(Places { taken: 0, wants_all: 0 });
static LEFT: Condvar = Condvar::new();

/// A test's right to start clusters; it ends with the value.
pub struct Turn {
    places: usize,
}

/// Three runs for two processors. Four leave no processor idle, and then faults come late.
fn places() -> usize {
    (std::thread::available_parallelism().map_or(2, usize::from) * 3).div_ceil(2)
}

fn lock() -> MutexGuard<'static, Places> {
    PLACES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Turn {
    /// Waits for a place beside others.
    pub fn beside_others() -> Turn {
        let is_full = |now: &mut Places| now.taken >= places() || now.wants_all > 0;
        let mut now = LEFT.wait_while(lock(), is_full).unwrap_or_else(PoisonError::into_inner);
        now.taken += 1;
        Turn { places: 1 }
    }

    /// Waits until no other test runs a cluster, and keeps them from it.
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
