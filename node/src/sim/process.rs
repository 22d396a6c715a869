//! Simulates one incarnation of a node: its core, log and clocks, and its inbox while paused. These
//! mirror the parts of the [`driver`](crate::driver), without sockets.

use std::path::Path;

use super::disk::SimDisk;
use super::panics::caught;
use crate::core::{Core, Effect, Event, Now, Stamp};
use crate::lamport::Lamport;
use crate::wal::{Batch, Wal};

/// The log's path in error messages.
const WAL_NAME: &str = "the simulated disk";

/// An event to deliver to a core.
#[derive(Clone, Debug)]
pub(super) struct Inbound<M> {
    /// The sender's incarnation and Lamport timestamp.
    pub(super) stamp: Stamp,
    pub(super) event: Event<M>,
}

impl<M> Inbound<M> {
    /// Wraps a local event, which has no sender and therefore a zero timestamp.
    pub(super) fn of_kernel(event: Event<M>) -> Inbound<M> {
        let stamp = Stamp { incarnation: 0, lamport: 0 };
        Inbound { stamp, event }
    }
}

/// A wake-up in the event queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EnteredWake {
    /// The time that the core requested.
    pub(super) wanted_ns: u64,
    /// The time at which the timer fires, including its simulated lateness.
    pub(super) due_ns: u64,
}

/// The next disk write: an optional replacement of the log, followed by an append.
#[derive(Debug, Default)]
struct Work {
    content: Option<Vec<Vec<u8>>>,
    /// Number of records, including replacements, that the replacement supersedes.
    covered: u64,
    batch: Batch,
}

/// One running incarnation of a simulated node.
pub(super) struct Process<C: Core> {
    core: C,
    pub(super) lamport: Lamport,
    pub(super) next_seq: u64,
    wal: Wal<SimDisk>,
    /// Writes that accumulate while the disk is busy.
    collecting: Work,
    /// Number of records in the fsync in progress; 0 if the disk is idle.
    at_disk: u64,
    /// Number of records that this incarnation has made durable.
    durable: u64,
    /// Queued inputs; `Some` exactly while the process is paused.
    inbox: Option<Vec<Inbound<C::Message>>>,
    /// The pending wake-up, if any.
    pub(super) wake: Option<EnteredWake>,
}

impl<C: Core> Process<C> {
    /// Replays the log into the core, and returns the process and the number of records replayed.
    /// `start_number` counts starts across all nodes.
    ///
    /// # Errors
    /// Returns the reason why the node refuses to start.
    pub(super) fn start(core: C, nth: u64, disk: SimDisk) -> Result<(Process<C>, u64), String> {
        let mut core = core;
        let replay = || Wal::recover(disk, Path::new(WAL_NAME), &mut |record| core.load(record));
        let (wal, recovered) = caught(replay)?.map_err(|error| error.to_string())?;
        let process = Process {
            core,
            lamport: Lamport::of_start(nth),
            next_seq: 0,
            wal,
            collecting: Work::default(),
            at_disk: 0,
            durable: 0,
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
        now: Now,
        event: Event<C::Message>,
        effects: &mut Vec<Effect<C::Message>>,
    ) -> Result<(), String> {
        // Capture by reference: data that a closure owns is copied twice by `catch_unwind`.
        let mut event = Some(event);
        caught(|| {
            if let Some(event) = event.take() {
                self.core.step(now, event, effects);
            }
        })
    }

    /// Adds a record to the next batch.
    pub(super) fn append(&mut self, record: &[u8]) {
        self.collecting.batch.push(record);
    }

    /// Queues a replacement of the log with `records`, which supersede all pending writes.
    pub(super) fn replace(&mut self, records: Vec<Vec<u8>>) {
        let work = &mut self.collecting;
        work.covered += u64::from(work.batch.records()) + 1;
        work.batch.clear();
        work.content = Some(records);
    }

    /// Writes the pending records unless the disk is busy. Returns true if an fsync starts.
    pub(super) fn submit(&mut self) -> bool {
        let work = &mut self.collecting;
        let records = work.covered + u64::from(work.batch.records());
        if self.at_disk > 0 || records == 0 {
            return false;
        }
        self.at_disk = records;
        let replaced = work.content.take().map_or(Ok(()), |records| self.wal.replace(&records));
        let committed = replaced.and_then(|()| self.wal.commit(&mut work.batch));
        committed.expect("the simulated disk takes every write");
        work.batch.clear();
        work.covered = 0;
        true
    }

    /// Completes the fsync and returns the number of records this incarnation has made durable.
    pub(super) fn synced(&mut self) -> u64 {
        self.durable += std::mem::take(&mut self.at_disk);
        self.durable
    }

    pub(super) fn is_paused(&self) -> bool {
        self.inbox.is_some()
    }

    pub(super) fn pause(&mut self) {
        self.inbox.get_or_insert_default();
    }

    /// Resumes the process and returns its queued inputs, disk events first, as the real driver
    /// does.
    pub(super) fn resume(&mut self) -> Vec<Inbound<C::Message>> {
        let mut inbox = self.inbox.take().unwrap_or_default();
        inbox.sort_by_key(|inbound| !matches!(inbound.event, Event::Durable { .. }));
        inbox
    }

    /// Queues an input for a paused process.
    pub(super) fn keep(&mut self, inbound: Inbound<C::Message>) {
        self.inbox.get_or_insert_default().push(inbound);
    }
}
