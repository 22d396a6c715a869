//! Simulates one incarnation of a node: its core, log and clocks, and its inbox while paused. These
//! mirror the parts of the [`driver`](crate::driver), without sockets.

use std::path::Path;

use super::disk::SimDisk;
use super::panics::catch_core_panic;
use crate::core::{CoreEffect, CoreEvent, FrameStamp, StepTime, StoreCore};
use crate::lamport::LamportClock;
use crate::wal::{Wal, WalBatch};

/// The log's path in error messages.
const WAL_NAME: &str = "the simulated disk";

/// An event to deliver to a core.
#[derive(Clone, Debug)]
pub(super) struct CoreInput<M> {
    /// The sender's incarnation and Lamport timestamp.
    pub(super) stamp: FrameStamp,
    pub(super) event: CoreEvent<M>,
}

impl<M> CoreInput<M> {
    /// Wraps a local event, which has no sender and therefore a zero timestamp.
    pub(super) fn from_local_event(event: CoreEvent<M>) -> CoreInput<M> {
        let stamp = FrameStamp { incarnation: 0, lamport: 0 };
        CoreInput { stamp, event }
    }
}

/// A wake-up in the event queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScheduledWake {
    /// The time that the core requested.
    pub(super) requested_ns: u64,
    /// The time at which the timer fires, including its simulated lateness.
    pub(super) due_ns: u64,
}

/// The next disk write: an optional replacement of the log, followed by an append.
#[derive(Debug, Default)]
struct PendingWalWrite {
    replacement: Option<Vec<Vec<u8>>>,
    /// Number of records, including replacements, that the replacement supersedes.
    n_superseded: u64,
    batch: WalBatch,
}

/// One running incarnation of a simulated node.
pub(super) struct SimProcess<C: StoreCore> {
    core: C,
    pub(super) lamport: LamportClock,
    pub(super) next_seq: u64,
    wal: Wal<SimDisk>,
    /// Writes that accumulate while the disk is busy.
    pending: PendingWalWrite,
    /// Number of records in the fsync in progress; 0 if the disk is idle.
    n_syncing: u64,
    /// Number of records that this incarnation has made durable.
    n_durable: u64,
    /// Queued inputs; `Some` exactly while the process is paused.
    inbox: Option<Vec<CoreInput<C::Message>>>,
    /// The pending wake-up, if any.
    pub(super) wake: Option<ScheduledWake>,
}

impl<C: StoreCore> SimProcess<C> {
    /// Replays the log into the core, and returns the process and the number of records replayed.
    /// `start_number` counts starts across all nodes.
    ///
    /// # Errors
    /// Returns the reason why the node refuses to start.
    pub(super) fn start(
        core: C,
        start_number: u64,
        disk: SimDisk,
    ) -> Result<(SimProcess<C>, u64), String> {
        let mut core = core;
        let replay = || Wal::recover(disk, Path::new(WAL_NAME), &mut |record| core.load(record));
        let (wal, recovered) = catch_core_panic(replay)?.map_err(|error| error.to_string())?;
        let process = SimProcess {
            core,
            lamport: LamportClock::from_start_count(start_number),
            next_seq: 0,
            wal,
            pending: PendingWalWrite::default(),
            n_syncing: 0,
            n_durable: 0,
            inbox: None,
            wake: None,
        };
        Ok((process, recovered.records))
    }

    pub(super) fn core(&self) -> &C {
        &self.core
    }

    /// Passes one event to the core.
    ///
    /// # Errors
    /// Returns the panic message if the core panics. A real process would have exited.
    pub(super) fn step(
        &mut self,
        now: StepTime,
        event: CoreEvent<C::Message>,
        effects: &mut Vec<CoreEffect<C::Message>>,
    ) -> Result<(), String> {
        // Capture by reference: data that a closure owns is copied twice by `catch_unwind`.
        let mut event = Some(event);
        catch_core_panic(|| {
            if let Some(event) = event.take() {
                self.core.step(now, event, effects);
            }
        })
    }

    /// Adds a record to the next batch.
    pub(super) fn append(&mut self, record: &[u8]) {
        self.pending.batch.push(record);
    }

    /// Queues a replacement of the log with `records`, which supersede all pending writes.
    pub(super) fn replace_log(&mut self, records: Vec<Vec<u8>>) {
        let pending = &mut self.pending;
        pending.n_superseded += u64::from(pending.batch.records()) + 1;
        pending.batch.clear();
        pending.replacement = Some(records);
    }

    /// Writes the pending records unless the disk is busy. Returns true if an fsync starts.
    pub(super) fn flush_pending(&mut self) -> bool {
        let pending = &mut self.pending;
        let records = pending.n_superseded + u64::from(pending.batch.records());
        if self.n_syncing > 0 || records == 0 {
            return false;
        }
        self.n_syncing = records;
        let replaced =
            pending.replacement.take().map_or(Ok(()), |records| self.wal.replace(&records));
        let committed = replaced.and_then(|()| self.wal.commit(&mut pending.batch));
        committed.expect("the simulated disk takes every write");
        pending.batch.clear();
        pending.n_superseded = 0;
        true
    }

    /// Completes the fsync and returns the number of records this incarnation has made durable.
    pub(super) fn complete_sync(&mut self) -> u64 {
        self.n_durable += std::mem::take(&mut self.n_syncing);
        self.n_durable
    }

    pub(super) fn is_paused(&self) -> bool {
        self.inbox.is_some()
    }

    pub(super) fn pause(&mut self) {
        self.inbox.get_or_insert_default();
    }

    /// Resumes the process and returns its queued inputs, disk events first, as the real driver
    /// does.
    pub(super) fn resume(&mut self) -> Vec<CoreInput<C::Message>> {
        let mut inbox = self.inbox.take().unwrap_or_default();
        inbox.sort_by_key(|inbound| !matches!(inbound.event, CoreEvent::Durable { .. }));
        inbox
    }

    /// Queues an input for a paused process.
    pub(super) fn queue_input(&mut self, inbound: CoreInput<C::Message>) {
        self.inbox.get_or_insert_default().push(inbound);
    }
}
