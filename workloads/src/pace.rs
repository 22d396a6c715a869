//! Decides when a client's next operation is due.
//!
//! With a fixed rate, a client's time is divided into slots, and an operation's count is its slot
//! number. A client that was blocked skips the slots it missed, so all clients of a key move to the
//! next key together. In a closed loop (rate 0), the count is the number of operations that the
//! client has performed.

use crate::options::Options;
use crate::rng::SeekableRng;

const NS_PER_S: u64 = 1_000_000_000;

/// The schedule of one client's operations.
#[derive(Debug, Clone)]
pub(crate) struct ClientPacer {
    /// Length of a slot; `None` in a closed loop.
    slot_ns: Option<u64>,
    jitter_rng: SeekableRng,
    /// Source of the offsets that all clients of a group share.
    group_jitter_rng: SeekableRng,
    /// The lowest unused count.
    next_count: u64,
    /// The last count and its due time, cached because a waiting client polls twice.
    cached_due: Option<(u64, u64)>,
}

/// The result of polling a client's schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextDue {
    /// The operation with this count is due now.
    Now(u64),
    /// Nothing is due until this time, in ns since the workload started.
    At(u64),
}

impl ClientPacer {
    /// Creates the schedule of `client`, a member of `group`.
    pub(crate) fn new(options: &Options, group: u32, client: u32) -> ClientPacer {
        let clients = u64::from(options.clients);
        ClientPacer {
            slot_ns: (clients * NS_PER_S).checked_div(u64::from(options.rate)),
            // All workloads use the `register.` names. Renaming them would change every seeded run.
            jitter_rng: SeekableRng::new(options.seed, "register.time", client),
            group_jitter_rng: SeekableRng::new(options.seed, "register.meeting", group),
            next_count: 0,
            cached_due: None,
        }
    }

    /// Returns the count that is due at `now_ns` and consumes it, or the time to wait until.
    pub(crate) fn poll(&mut self, now_ns: u64) -> NextDue {
        let mut count = self.next_count;
        if let Some(slot_ns) = self.slot_ns {
            // The previous slot is still eligible: timers fire up to a millisecond late, and a slot
            // may be shorter than an operation.
            count = count.max((now_ns / slot_ns).saturating_sub(1));
            let due_ns = self.due_ns(count, slot_ns);
            if due_ns > now_ns {
                return NextDue::At(due_ns);
            }
        }
        self.next_count = count + 1;
        NextDue::Now(count)
    }

    /// Returns the lowest unused count.
    pub(crate) fn next_count(&self) -> u64 {
        self.next_count
    }

    /// Returns the start of slot `count`, in ns since the workload started; 0 in a closed loop.
    pub(crate) fn slot_start_ns(&self, count: u64) -> u64 {
        self.slot_ns.map_or(0, |slot_ns| count.saturating_mul(slot_ns))
    }

    /// Returns when operation `count` is due. In even slots each client picks its own offset, to
    /// avoid lockstep. In odd slots a group shares one offset, so that its operations overlap.
    /// Otherwise 1 ms operations in 10 ms slots would rarely be concurrent, and bugs need
    /// concurrency: for example, one read sees a write in progress and the next read does not.
    fn due_ns(&mut self, count: u64, slot_ns: u64) -> u64 {
        if let Some((_, due_ns)) =
            self.cached_due.filter(|(cached_count, _)| *cached_count == count)
        {
            return due_ns;
        }
        let rng =
            if count.is_multiple_of(2) { &mut self.jitter_rng } else { &mut self.group_jitter_rng };
        let due_ns = count.saturating_mul(slot_ns).saturating_add(rng.sample_at(count, slot_ns));
        self.cached_due = Some((count, due_ns));
        due_ns
    }
}
