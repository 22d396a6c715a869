//! Tracks the log records that are not yet durable, and the acknowledgements that wait for them.
//! The driver numbers an incarnation's records from 1 and reports the highest durable number.

use std::collections::VecDeque;

use super::outgoing::StepOutput;
use super::record::{self, QuorumRecord};
use super::replica::AckRecipient;

/// The records that this incarnation has appended but that are not yet durable.
#[derive(Debug, Default)]
pub(super) struct PendingLog {
    pending: VecDeque<PendingRecord>,
    /// Number of durable records; the front of `pending` is record `n_durable + 1`.
    n_durable: u64,
}

#[derive(Debug)]
struct PendingRecord {
    entry: QuorumRecord,
    waiters: Vec<AckRecipient>,
}

/// A log record that has become durable, with the acknowledgements that waited for it.
#[derive(Debug)]
pub(super) struct DurableRecord {
    pub(super) number: u64,
    pub(super) entry: QuorumRecord,
    pub(super) waiters: Vec<AckRecipient>,
}

impl PendingLog {
    /// Appends a record to the log and returns its number.
    pub(super) fn append_record(&mut self, entry: QuorumRecord, out: &mut StepOutput<'_>) -> u64 {
        out.append(record::encode(&entry));
        self.pending.push_back(PendingRecord { entry, waiters: Vec::new() });
        self.n_durable + self.pending.len() as u64
    }

    /// Registers `waiter` to be acknowledged once a record is durable. The record must still be
    /// pending.
    pub(super) fn add_waiter(&mut self, record_number: u64, waiter: AckRecipient) {
        let index =
            usize::try_from(record_number - self.n_durable - 1).expect("the queue is in memory");
        self.pending[index].waiters.push(waiter);
    }

    /// Removes and returns the oldest pending record if it has become durable. `n_synced_records`
    /// is the number of records that the disk has synced since the node started.
    pub(super) fn pop_durable(&mut self, n_synced_records: u64) -> Option<DurableRecord> {
        if self.n_durable >= n_synced_records {
            return None;
        }
        let PendingRecord { entry, waiters } = self.pending.pop_front()?;
        self.n_durable += 1;
        Some(DurableRecord { number: self.n_durable, entry, waiters })
    }
}
