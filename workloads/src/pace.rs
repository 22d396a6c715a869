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
    /// Length of the time slot in which the client issues one operation; `None` if the rate is
    /// unlimited.
    slot_ns: Option<u64>,
    jitter_rng: SeekableRng,
    /// Random offsets within time slots. All clients of a group draw the same offsets, so that
    /// their operations overlap.
    group_jitter_rng: SeekableRng,
    /// Sequence number of the next operation. A client that falls behind schedule skips some
    /// numbers.
    next_sequence_number: u64,
    /// The last due time computed, as `(sequence number, due time in ns)`. It is cached because a
    /// client polls both before and after waiting.
    cached_due: Option<(u64, u64)>,
}

/// The result of polling a client's schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PacerPoll {
    /// An operation is due now. Holds its sequence number.
    Now(u64),
    /// The next operation is due at this time, in nanoseconds since the workload started.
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
            next_sequence_number: 0,
            cached_due: None,
        }
    }

    /// If an operation is due at `now_ns`, returns its sequence number and advances the schedule.
    /// Otherwise returns the time at which the next one is due.
    pub(crate) fn poll(&mut self, now_ns: u64) -> PacerPoll {
        let mut count = self.next_sequence_number;
        if let Some(slot_ns) = self.slot_ns {
            // The previous slot is still eligible: timers fire up to a millisecond late, and a slot
            // may be shorter than an operation.
            count = count.max((now_ns / slot_ns).saturating_sub(1));
            let due_ns = self.due_time_ns(count, slot_ns);
            if due_ns > now_ns {
                return PacerPoll::At(due_ns);
            }
        }
        self.next_sequence_number = count + 1;
        PacerPoll::Now(count)
    }

    /// Returns the lowest operation sequence number that has not been used or skipped.
    pub(crate) fn next_sequence_number(&self) -> u64 {
        self.next_sequence_number
    }

    /// Returns when the time slot of operation `sequence_number` starts, in ns since the workload
    /// started; 0 if the rate is unlimited.
    pub(crate) fn time_slot_start_ns(&self, sequence_number: u64) -> u64 {
        self.slot_ns.map_or(0, |slot_ns| sequence_number.saturating_mul(slot_ns))
    }

    /// Returns when operation `sequence_number` is due: at a random offset within its time slot.
    ///
    /// In even slots, each client picks its own offset, to avoid lockstep. In odd slots, all
    /// clients of a group use the same offset, so that their operations overlap. Otherwise 1 ms
    /// operations in 10 ms slots would rarely be concurrent, and bugs need concurrency: for
    /// example, one read sees a write in progress and the next read does not.
    fn due_time_ns(&mut self, sequence_number: u64, slot_length_ns: u64) -> u64 {
        if let Some((_, due_ns)) =
            self.cached_due.filter(|(cached_count, _)| *cached_count == sequence_number)
        {
            return due_ns;
        }
        let rng = if sequence_number.is_multiple_of(2) {
            &mut self.jitter_rng
        } else {
            &mut self.group_jitter_rng
        };
        let due_ns = sequence_number
            .saturating_mul(slot_length_ns)
            .saturating_add(rng.sample_at(sequence_number, slot_length_ns));
        self.cached_due = Some((sequence_number, due_ns));
        due_ns
    }
}
