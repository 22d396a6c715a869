//! Simulates one incarnation of a node: its core, log and clocks, and its inbox while paused. These
//! mirror the parts of the [`driver`](crate::driver), without sockets.

use std::path::Path;

use super::disk::SimDisk;
use super::panics::catch_core_panic;
use crate::core::{CoreEffect, CoreEvent, FrameTimestamp, NodeClockTimes, StoreCore};
use crate::lamport::LamportClock;
use crate::wal::{Wal, WalBatch};

/// The log's path in error messages.
const WAL_NAME: &str = "the simulated disk";

/// An event for a simulated node's state machine, such as a message or a completed fsync.
#[derive(Clone, Debug)]
pub(super) struct SimNodeInput<M> {
    /// The sending node's incarnation (which start of its process this is) and Lamport timestamp.
    /// Zero for local events.
    pub(super) stamp: FrameTimestamp,
    pub(super) event: CoreEvent<M>,
}

impl<M> SimNodeInput<M> {
    /// Wraps a local event, which has no sender and therefore a zero timestamp.
    pub(super) fn from_local_event(event: CoreEvent<M>) -> SimNodeInput<M> {
        let stamp = FrameTimestamp { incarnation: 0, lamport: 0 };
        SimNodeInput { stamp, event }
    }
}

/// A timer that a simulated node has set, and that has not fired yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScheduledWake {
    /// The time at which the node asked to be woken.
    pub(super) requested_ns: u64,
    /// The time at which the timer fires, including its simulated lateness.
    pub(super) due_ns: u64,
}

/// The next disk write: an optional replacement of the log, followed by an append.
#[derive(Debug, Default)]
struct PendingWalWrite {
    replacement: Option<Vec<Vec<u8>>>,
    /// Number of queued writes that `replacement` covers: each record that it made obsolete, and
    /// each request to replace the log. They are all reported as durable once `replacement` is
    /// synced.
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
    /// Inputs that arrived while the process is paused; `None` if it is running.
    inbox: Option<Vec<SimNodeInput<C::Message>>>,
    /// The pending wake-up, if any.
    pub(super) wake: Option<ScheduledWake>,
}

impl<C: StoreCore> SimProcess<C> {
    /// Starts a simulated process by replaying the log on `disk` into its state machine, `core`.
    /// Returns the process and the number of records replayed.
    ///
    /// `start_number` counts process starts across the whole cluster. It seeds the Lamport clock,
    /// so that a restarted node's timestamps exceed its earlier ones.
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

    pub(super) fn state_machine(&self) -> &C {
        &self.core
    }

    /// Passes one event to the node's state machine, which adds its outputs to `effects`.
    ///
    /// # Errors
    /// Returns the panic message if the state machine panics. A real process would have exited.
    pub(super) fn step(
        &mut self,
        now: NodeClockTimes,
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
    pub(super) fn queue_log_record(&mut self, record: &[u8]) {
        self.pending.batch.push(record);
    }

    /// Queues a replacement of the log with `records`, which supersede all pending writes.
    pub(super) fn replace_log(&mut self, records: Vec<Vec<u8>>) {
        let pending = &mut self.pending;
        pending.n_superseded += u64::from(pending.batch.n_records()) + 1;
        pending.batch.clear();
        pending.replacement = Some(records);
    }

    /// Writes the pending records unless the disk is busy. Returns true if an fsync starts.
    pub(super) fn start_log_write_if_idle(&mut self) -> bool {
        let pending = &mut self.pending;
        let records = pending.n_superseded + u64::from(pending.batch.n_records());
        if self.n_syncing > 0 || records == 0 {
            return false;
        }
        self.n_syncing = records;
        let replaced =
            pending.replacement.take().map_or(Ok(()), |records| self.wal.replace(&records));
        let committed = replaced.and_then(|()| self.wal.commit(&mut pending.batch));
        committed.expect("writes to the simulated disk cannot fail");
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

    /// Resumes a paused process and returns the inputs that arrived meanwhile. Completed fsyncs
    /// come first, as in a real node's event loop.
    pub(super) fn resume_and_take_inputs(&mut self) -> Vec<SimNodeInput<C::Message>> {
        let mut inbox = self.inbox.take().unwrap_or_default();
        inbox.sort_by_key(|inbound| !matches!(inbound.event, CoreEvent::Durable { .. }));
        inbox
    }

    /// Queues an input for a paused process.
    pub(super) fn queue_input(&mut self, inbound: SimNodeInput<C::Message>) {
        self.inbox.get_or_insert_default().push(inbound);
    }
}
