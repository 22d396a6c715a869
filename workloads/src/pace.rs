//! Decides when a client's next operation is due.
//!
//! With a fixed rate, a client's time is divided into slots, and an operation's count is its slot
//! number. A client that was blocked skips the slots it missed, so all clients of a key move to the
//! next key together. In a closed loop (rate 0), the count is the number of operations that the
//! client has performed.

use crate::chance::Draws;
use crate::options::Options;

const NS_PER_S: u64 = 1_000_000_000;

/// The schedule of one client's operations.
#[derive(Debug, Clone)]
pub(crate) struct Pace {
    /// Length of a slot; `None` in a closed loop.
    slot_ns: Option<u64>,
    times: Draws,
    /// Source of the offsets that all clients of a group share.
    meetings: Draws,
    /// The lowest unused count.
    next: u64,
    /// The last count and its due time, cached because a waiting client polls twice.
    asked: Option<(u64, u64)>,
}

/// The result of polling a client's schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due {
    /// The operation with this count is due now.
    Now(u64),
    /// Nothing is due until this time, in ns since the workload started.
    At(u64),
}

impl Pace {
    /// Creates the schedule of `client`, a member of `group`.
    pub(crate) fn new(options: &Options, group: u32, client: u32) -> Pace {
        let clients = u64::from(options.clients);
        Pace {
            slot_ns: (clients * NS_PER_S).checked_div(u64::from(options.rate)),
            // All workloads use the `register.` names. Renaming them would change every seeded run.
            times: Draws::new(options.seed, "register.time", client),
            meetings: Draws::new(options.seed, "register.meeting", group),
            next: 0,
            asked: None,
        }
    }

    /// Returns the count that is due at `now_ns` and consumes it, or the time to wait until.
    pub(crate) fn next(&mut self, now_ns: u64) -> Due {
        let mut count = self.next;
        if let Some(slot_ns) = self.slot_ns {
            // The previous slot is still eligible: timers fire up to a millisecond late, and a slot
            // may be shorter than an operation.
            count = count.max((now_ns / slot_ns).saturating_sub(1));
            let due_ns = self.due_ns(count, slot_ns);
            if due_ns > now_ns {
                return Due::At(due_ns);
            }
        }
        self.next = count + 1;
        Due::Now(count)
    }

    /// Returns the lowest unused count.
    pub(crate) fn next_count(&self) -> u64 {
        self.next
    }

    /// Returns the start of slot `count`, in ns since the workload started; 0 in a closed loop.
    pub(crate) fn begin_of(&self, count: u64) -> u64 {
        self.slot_ns.map_or(0, |slot_ns| count.saturating_mul(slot_ns))
    }

    /// Returns when operation `count` is due. In even slots each client picks its own offset, to
    /// avoid lockstep. In odd slots a group shares one offset, so that its operations overlap.
    /// Otherwise 1 ms operations in 10 ms slots would rarely be concurrent, and bugs need
    /// concurrency: for example, one read sees a write in progress and the next read does not.
    fn due_ns(&mut self, count: u64, slot_ns: u64) -> u64 {
        if let Some((_, due_ns)) = self.asked.filter(|(asked, _)| *asked == count) {
            return due_ns;
        }
        let draws = if count.is_multiple_of(2) { &mut self.times } else { &mut self.meetings };
        let due_ns = count.saturating_mul(slot_ns).saturating_add(draws.below(count, slot_ns));
        self.asked = Some((count, due_ns));
        due_ns
    }
}
