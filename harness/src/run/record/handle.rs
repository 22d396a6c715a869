//! Handles through which clients and the harness add lines to the recorder's queue.
//!
//! The types enforce the order of steps: an [`OperationSlot`] reserves capacity for both lines of
//! an operation, consuming it timestamps and enqueues the invocation, and the resulting
//! [`InvokedOperation`] can be completed only once.

use std::collections::BTreeSet;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::thread::Thread;

use squall_checker::history::mark::{FaultStageEvent, HarnessEvent, InjectionStage};
use squall_workloads::{ClientOutcome, ObservedValue, StoreRequest};
use tokio::sync::{Semaphore, oneshot};

use super::RunClock;
use super::response_forms::ResponseTally;
use crate::stores::client::raw_exchange::SavedResponse;

/// Queue capacity in operation lines (about 10 MB). At 1,000 operations per second, this bridges a
/// disk stall of 30 s.
pub(super) const QUEUE_LINES: usize = 1 << 16;

/// An operation has an invocation line and a completion line.
const LINES_PER_OPERATION: u32 = 2;

/// A history line waiting in the recorder's queue.
#[derive(Debug)]
pub(super) enum RecorderEntry {
    Invoke {
        time_ns: u64,
        process: u64,
        request: StoreRequest,
        node: Arc<str>,
    },
    Complete {
        time_ns: u64,
        process: u64,
        request: StoreRequest,
        node: Arc<str>,
        outcome: ClientOutcome,
        /// The values that a transaction's micro-operations observed.
        observed: Vec<ObservedValue>,
    },
    /// An event of the harness.
    Event {
        time_ns: u64,
        event: Box<HarnessEvent>,
    },
    /// A step in the life of a fault, such as its injection or its healing.
    Fault {
        time_ns: u64,
        kind: String,
        stage: Box<FaultStageEvent>,
    },
    /// A line from a change feed, as its JSON fields.
    Feed {
        time_ns: u64,
        process: String,
        body: serde_json::Map<String, serde_json::Value>,
    },
    /// A line for the file of responses. The reservation of its operation bounds their number.
    Response(Box<SavedResponse>),
    /// Asks the writer to confirm that all earlier entries are in the file.
    Flush(oneshot::Sender<()>),
    /// Tells the writer to stop.
    Close,
}

impl RecorderEntry {
    /// Returns whether queue capacity was reserved for this entry.
    pub(super) fn has_reserved_capacity(&self) -> bool {
        matches!(self, RecorderEntry::Invoke { .. } | RecorderEntry::Complete { .. })
    }
}

/// Error returned when the recorder has been closed or a write has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the history recorder no longer accepts operations")]
pub struct RecorderGone;

/// Records operations and non-client events. Cheap to clone; each client has its own.
#[derive(Debug, Clone)]
pub struct RecorderHandle {
    queue: Sender<RecorderEntry>,
    capacity: Arc<Semaphore>,
    writer: Thread,
    clock: RunClock,
    written_keys: Arc<OnceLock<Mutex<BTreeSet<Arc<str>>>>>,
    first_fault: Arc<OnceLock<()>>,
    pub(super) responses: Arc<OnceLock<Mutex<ResponseTally>>>,
}

impl RecorderHandle {
    pub(super) fn new(
        queue: Sender<RecorderEntry>,
        capacity: Arc<Semaphore>,
        writer: Thread,
        clock: RunClock,
    ) -> RecorderHandle {
        let (written_keys, first_fault, responses) = Default::default();
        RecorderHandle { queue, capacity, writer, clock, written_keys, first_fault, responses }
    }

    /// Notes that a fault begins, without recording it.
    pub(crate) fn mark_first_fault(&self) {
        self.first_fault.get_or_init(|| ());
    }

    /// Returns whether the first fault has begun.
    pub(crate) fn has_recorded_fault(&self) -> bool {
        self.first_fault.get().is_some()
    }

    /// Makes [`RecorderHandle::written_keys`] cover all further operations.
    pub(crate) fn track_written_keys(&self) {
        self.written_keys.get_or_init(Mutex::default);
    }

    /// Returns the keys that clients have tried to write so far, if they are tracked.
    pub(crate) fn written_keys(&self) -> Option<MutexGuard<'_, BTreeSet<Arc<str>>>> {
        Some(self.written_keys.get()?.lock().expect("no holder of this lock panics"))
    }

    /// Returns the clock that timestamps the history.
    pub fn clock(&self) -> &RunClock {
        &self.clock
    }

    /// Waits for queue capacity for an operation's invocation and completion.
    ///
    /// # Errors
    /// If the recorder has been closed or a write has failed.
    pub async fn reserve(&self) -> Result<OperationSlot<'_>, RecorderGone> {
        if self.capacity.available_permits() < LINES_PER_OPERATION as usize {
            // The queue filled up before the writer's next poll.
            self.writer.unpark();
        }
        self.capacity.acquire_many(LINES_PER_OPERATION).await.map_err(|_| RecorderGone)?.forget();
        Ok(OperationSlot(QueueReservation { handle: self, lines: LINES_PER_OPERATION }))
    }

    /// Waits until everything that was recorded is in the file, or the recorder has stopped.
    pub(crate) async fn flush(&self) {
        let (confirm, confirmed) = oneshot::channel();
        self.push(RecorderEntry::Flush(confirm));
        let _ = confirmed.await;
    }

    /// Records an event and returns its timestamp. Never blocks: events do not count against the
    /// queue's capacity.
    pub(crate) fn record(&self, event: HarnessEvent) -> u64 {
        let time_ns = self.clock.now_ns();
        self.push(RecorderEntry::Event { time_ns, event: Box::new(event) });
        time_ns
    }

    /// Records that a fault of `kind` entered a stage, and returns the timestamp. Never blocks.
    pub(crate) fn record_fault(&self, kind: &str, stage: FaultStageEvent) -> u64 {
        let time_ns = self.clock.now_ns();
        if stage.stage != InjectionStage::Skipped {
            self.mark_first_fault();
        }
        if let Some(mut tally) = self.response_tally() {
            tally.note_fault(kind, &stage, time_ns);
        }
        self.push(RecorderEntry::Fault { time_ns, kind: kind.to_owned(), stage: Box::new(stage) });
        time_ns
    }

    /// Records a line from a change feed with the current time. Never blocks.
    pub(crate) fn record_feed_line(
        &self,
        process: &str,
        body: &serde_json::Map<String, serde_json::Value>,
    ) {
        let (process, body) = (process.to_owned(), body.clone());
        self.push(RecorderEntry::Feed { time_ns: self.clock.now_ns(), process, body });
    }

    pub(super) fn push(&self, entry: RecorderEntry) {
        // Sending fails only after the writer has stopped; `Recorder::failed` reports any error.
        let _ = self.queue.send(entry);
    }
}

/// Reserved queue capacity. Dropping it releases the unused part.
struct QueueReservation<'a> {
    handle: &'a RecorderHandle,
    lines: u32,
}

impl QueueReservation<'_> {
    /// Enqueues `entry`, using one line of the reservation. The writer thread frees that capacity
    /// when it dequeues the entry.
    fn push(&mut self, entry: RecorderEntry) {
        self.lines -= 1;
        self.handle.push(entry);
    }
}

impl Drop for QueueReservation<'_> {
    fn drop(&mut self) {
        if self.lines > 0 {
            self.handle.capacity.add_permits(self.lines as usize);
        }
    }
}

/// Reserved queue capacity for one operation's invocation and completion.
#[must_use]
pub struct OperationSlot<'a>(QueueReservation<'a>);

impl<'a> OperationSlot<'a> {
    /// Timestamps and enqueues the invocation. The request must not be sent before this call.
    pub fn invoke(
        self,
        process: u64,
        request: impl Into<StoreRequest>,
        node: &Arc<str>,
    ) -> InvokedOperation<'a> {
        let mut reservation = self.0;
        // Clone first, so that only the enqueue lies between the timestamp and the send.
        let (request, node) = (request.into(), Arc::clone(node));
        let copies = (request.clone(), Arc::clone(&node));
        if let Some(mut keys) = reservation.handle.written_keys() {
            keys.extend(request.written_keys().cloned());
        }
        let invoked_ns = reservation.handle.clock.now_ns();
        reservation.push(RecorderEntry::Invoke { time_ns: invoked_ns, process, request, node });
        let (request, node) = copies;
        InvokedOperation { process, request, node, invoked_ns, reservation }
    }
}

/// An operation that has been invoked but not completed. If it is dropped, the history leaves it
/// indeterminate: it may take effect at any later time, or never.
#[must_use]
pub struct InvokedOperation<'a> {
    process: u64,
    request: StoreRequest,
    node: Arc<str>,
    invoked_ns: u64,
    reservation: QueueReservation<'a>,
}

impl InvokedOperation<'_> {
    /// Returns the invocation's timestamp on the run's clock.
    pub fn invoked_ns(&self) -> u64 {
        self.invoked_ns
    }

    /// Makes the completion name `node`, which answered in place of the node that was asked first.
    pub(crate) fn set_answering_node(&mut self, node: &str) {
        if *self.node != *node {
            self.node = node.into();
        }
    }

    /// Saves what `node` responded, beside the history.
    pub(crate) fn save_response(&self, node: &str, response: String) {
        let (process, invoked_ns) = (self.process, self.invoked_ns);
        let saved = SavedResponse { process, invoked_ns, node: node.into(), response };
        self.reservation.handle.push(RecorderEntry::Response(Box::new(saved)));
    }

    /// Enqueues the completion without blocking. The caller takes `returned_ns` right after reading
    /// the response.
    pub fn complete(self, returned_ns: u64, outcome: ClientOutcome) {
        self.complete_with_reads(returned_ns, outcome, Vec::new());
    }

    /// Enqueues the completion of a transaction, with the values that its micro-operations
    /// observed.
    pub(crate) fn complete_with_reads(
        self,
        returned_ns: u64,
        outcome: ClientOutcome,
        observed: Vec<ObservedValue>,
    ) {
        let InvokedOperation { process, request, node, invoked_ns, mut reservation } = self;
        assert!(invoked_ns <= returned_ns, "an operation cannot return before it is invoked");
        reservation.push(RecorderEntry::Complete {
            time_ns: returned_ns,
            process,
            request,
            node,
            outcome,
            observed,
        });
    }
}
