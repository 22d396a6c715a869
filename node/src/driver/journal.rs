//! The write-ahead log thread, which commits one batch at a time outside the async runtime while
//! the next batch is collected.
//!
//! This yields group commit: records that arrive during an fsync share the next fsync.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Instant;

use tokio::sync::mpsc;

use crate::error::NodeError;
use crate::wal::{FileStorage, Wal, WalBatch};

/// Size of the unwritten batch above which the node accepts no work until the disk catches up. The
/// current iteration of the event loop can still add 64 records of up to one frame each. Even then,
/// the batch stays far below the log reader's limit ([`crate::wal::PAYLOAD_BYTES_MAX`]).
const PENDING_BYTES_MAX: usize = 8 << 20;

/// One unit of work for the thread that writes the log. It first replaces the log's entire content,
/// if `replacement` is set, and then appends `batch`.
#[derive(Debug, Default)]
struct CommitJob {
    replacement: Option<Vec<Vec<u8>>>,
    batch: WalBatch,
    /// Number of writes that this job completes without writing them as part of `batch`. Each
    /// record that `replacement` made obsolete counts as one, and so does each request to replace
    /// the log.
    n_superseded: u64,
}

impl CommitJob {
    fn is_empty(&self) -> bool {
        self.replacement.is_none() && self.batch.is_empty()
    }
}

/// The log thread's report on a finished job.
#[derive(Debug)]
struct CommitReport {
    job: CommitJob,
    outcome: std::io::Result<()>,
    duration_us: u64,
}

/// The count and durations of the log's fsyncs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FsyncTimes {
    pub(super) count: u64,
    pub(super) last_us: u64,
    pub(super) slowest_us: u64,
}

/// The async runtime's handle to the write-ahead log thread.
#[derive(Debug)]
pub(super) struct WalWriter {
    collecting: CommitJob,
    /// An empty job, kept so that its buffers can be reused. It is swapped with `collecting` when a
    /// batch is submitted, and is `None` while the log thread is busy.
    idle: Option<CommitJob>,
    to_disk: SyncSender<CommitJob>,
    from_disk: mpsc::Receiver<CommitReport>,
    durable: u64,
    times: FsyncTimes,
}

impl WalWriter {
    /// Starts the log thread, which exits when this handle is dropped. The thread is never joined,
    /// because an fsync can hang and the node must stop promptly on request.
    pub(super) fn start(wal: Wal<FileStorage>) -> Result<WalWriter, NodeError> {
        let (to_disk, jobs) = sync_channel(1);
        let (reports, from_disk) = mpsc::channel(1);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || run_log_thread(wal, &jobs, &reports))
            .map_err(|source| NodeError::System {
                action: "start the write-ahead log thread",
                source,
            })?;
        let (collecting, idle) = (CommitJob::default(), Some(CommitJob::default()));
        Ok(WalWriter {
            collecting,
            idle,
            to_disk,
            from_disk,
            durable: 0,
            times: FsyncTimes::default(),
        })
    }

    /// Adds a record to the next batch.
    pub(super) fn append(&mut self, record: &[u8]) {
        self.collecting.batch.push(record);
    }

    /// Replaces the whole log with `records`, which must cover all records appended so far.
    pub(super) fn replace_whole_log(&mut self, records: Vec<Vec<u8>>) {
        self.collecting.n_superseded += u64::from(self.collecting.batch.n_records()) + 1;
        self.collecting.batch.clear();
        self.collecting.replacement = Some(records);
    }

    /// Submits the pending batch to the log thread, unless the previous batch is still in progress.
    pub(super) fn submit_batch(&mut self) -> Result<(), NodeError> {
        if self.collecting.is_empty() {
            return Ok(());
        }
        let Some(empty) = self.idle.take() else { return Ok(()) };
        let job = std::mem::replace(&mut self.collecting, empty);
        self.to_disk.send(job).map_err(|_| log_thread_exited_error())
    }

    /// Returns whether the pending batch is so large that the node must stop accepting work.
    pub(super) fn is_full(&self) -> bool {
        self.collecting.batch.byte_count() > PENDING_BYTES_MAX
    }

    /// Waits for the batch in progress, and returns the number of this incarnation's records that
    /// are durable. Cancel-safe.
    ///
    /// # Errors
    /// [`NodeError::LogFailed`], after which the node must exit.
    pub(super) async fn wait_for_commit(&mut self) -> Result<u64, NodeError> {
        let CommitReport { mut job, outcome, duration_us: took_us } =
            self.from_disk.recv().await.ok_or_else(log_thread_exited_error)?;
        outcome.map_err(NodeError::LogFailed)?;
        self.durable += u64::from(job.batch.n_records()) + job.n_superseded;
        self.times.count += 1;
        self.times.last_us = took_us;
        self.times.slowest_us = self.times.slowest_us.max(took_us);
        job.batch.clear();
        job.replacement = None;
        job.n_superseded = 0;
        self.idle = Some(job);
        Ok(self.durable)
    }

    pub(super) fn fsync_times(&self) -> FsyncTimes {
        self.times
    }
}

/// Runs the log thread. After a failure it sends one report and exits.
fn run_log_thread(
    mut wal: Wal<FileStorage>,
    jobs: &Receiver<CommitJob>,
    reports: &mpsc::Sender<CommitReport>,
) {
    while let Ok(mut job) = jobs.recv() {
        let started = Instant::now();
        let replaced = job.replacement.as_deref().map_or(Ok(()), |records| wal.replace(records));
        let outcome = replaced.and_then(|()| wal.commit(&mut job.batch));
        let took_us = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        let has_failed = outcome.is_err();
        if reports.blocking_send(CommitReport { job, outcome, duration_us: took_us }).is_err()
            || has_failed
        {
            return;
        }
    }
}

fn log_thread_exited_error() -> NodeError {
    NodeError::LogFailed(std::io::Error::other("the write-ahead log thread exited"))
}
