//! Tracks the log records that are not yet durable, and the acknowledgements that wait for them.
//! The driver numbers an incarnation's records from 1 and reports the highest durable number.

use std::collections::VecDeque;

use super::outgoing::Outgoing;
use super::record::{self, Entry};
use super::replica::Waiter;

/// The records that this incarnation has appended but that are not yet durable.
#[derive(Debug, Default)]
pub(super) struct Log {
    pending: VecDeque<Pending>,
    /// Number of durable records; the front of `pending` is record `n_durable + 1`.
    settled: u64,
}

#[derive(Debug)]
struct Pending {
    entry: Entry,
    waiters: Vec<Waiter>,
}

/// A log record that has become durable, with the acknowledgements that waited for it.
#[derive(Debug)]
pub(super) struct Settled {
    pub(super) number: u64,
    pub(super) entry: Entry,
    pub(super) waiters: Vec<Waiter>,
}

impl Log {
    /// Appends a record to the log and returns its number.
    pub(super) fn append(&mut self, entry: Entry, out: &mut Outgoing<'_>) -> u64 {
        out.append(record::encode(&entry));
        self.pending.push_back(Pending { entry, waiters: Vec::new() });
        self.settled + self.pending.len() as u64
    }

    /// Registers `waiter` for an acknowledgement once record `number`, which must still be pending,
    /// is durable.
    pub(super) fn wait(&mut self, number: u64, waiter: Waiter) {
        let place = usize::try_from(number - self.settled - 1).expect("the queue is in memory");
        self.pending[place].waiters.push(waiter);
    }

    /// Removes and returns the oldest pending record if it is among the first `appended`, which are
    /// durable.
    pub(super) fn settle_next(&mut self, appended: u64) -> Option<Settled> {
        if self.settled >= appended {
            return None;
        }
        let Pending { entry, waiters } = self.pending.pop_front()?;
        self.settled += 1;
        Some(Settled { number: self.settled, entry, waiters })
    }
}
