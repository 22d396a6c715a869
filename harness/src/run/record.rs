//! The history recorder: clients feed one bounded queue, which a writer thread appends to
//! `history.jsonl`.
//!
//! An invocation is timestamped, then enqueued, and only then sent, and the file keeps the queue's
//! order. Every effect of an operation therefore follows its invocation, and every prefix of the
//! file is causally closed: even a killed harness leaves a checkable history. Queue capacity for
//! both lines of an operation is reserved before the timestamp is taken, so a full queue delays an
//! operation but never widens its interval. Taking timestamps in one central thread, as Jepsen's
//! interpreter does, would make harness load look like concurrency in the store and hide
//! violations.
//!
//! The writer polls the queue every 20 ms, because waking it would add a system call between an
//! operation's timestamp and its send.

mod clock;
mod handle;
pub(crate) mod line;
#[cfg(test)]
mod lost_writes;
mod response_forms;
mod seal;
mod tap;
pub(crate) mod transaction;
mod writer;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::thread::JoinHandle;

use squall_checker::history::mark::{HistoryClock, HistoryHeader};
use squall_checker::history::write::write_header;
use tokio::sync::{Semaphore, watch};

pub use self::clock::RunClock;
pub(crate) use self::handle::RecorderGone;
pub use self::handle::RecorderHandle;
use self::handle::{QUEUE_LINES, RecorderEntry};
pub(crate) use self::seal::{insert_before_end, seal};
pub(crate) use self::tap::TapSender;
pub use self::tap::{TapReceiver, TappedLine, tap};
use self::writer::{HistoryFiles, HistorySink, RecorderThread};

/// The size of a finished history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordingStats {
    /// Number of lines, excluding the header.
    pub events: u64,
    /// File size, including the header.
    pub bytes: u64,
}

/// Writes a history file from a dedicated thread.
///
/// Dropping the recorder without calling [`Recorder::close`] still writes all recorded events, but
/// ignores errors.
pub struct Recorder {
    handle: RecorderHandle,
    failed: watch::Receiver<Option<String>>,
    writer: Option<JoinHandle<io::Result<RecordingStats>>>,
}

impl Recorder {
    /// Creates the file, writes the header and starts the writer. The header's clock is set to
    /// `clock`.
    ///
    /// # Errors
    /// If the file exists already or cannot be written, or the thread cannot be started.
    pub fn create(path: &Path, header: &HistoryHeader, clock: RunClock) -> io::Result<Recorder> {
        Recorder::from_sink(HistoryFiles::create(path)?, header, clock, None)
    }

    /// Like [`Recorder::create`], but also sends a copy of each recorded operation to the online
    /// checker, through the channel `tap`.
    ///
    /// # Errors
    /// The same as for [`Recorder::create`].
    pub fn create_tapped(
        path: &Path,
        header: &HistoryHeader,
        clock: RunClock,
        tap: TapSender,
    ) -> io::Result<Recorder> {
        Recorder::from_sink(HistoryFiles::create(path)?, header, clock, Some(tap))
    }

    fn from_sink(
        mut sink: Box<dyn HistorySink>,
        header: &HistoryHeader,
        clock: RunClock,
        tap: Option<TapSender>,
    ) -> io::Result<Recorder> {
        let mut header = header.clone();
        header.clock = HistoryClock { origin_ns: clock.origin_ns(), ..Default::default() };
        let mut first_line = Vec::new();
        write_header(&mut first_line, &header);
        sink.write_all(&first_line)?;

        let (sender, queue) = mpsc::channel();
        let capacity = Arc::new(Semaphore::new(QUEUE_LINES));
        let (failing, failed) = watch::channel(None);
        let writer = RecorderThread::new(
            sink,
            first_line.len() as u64,
            queue,
            Arc::clone(&capacity),
            failing,
            tap,
        );
        let thread =
            std::thread::Builder::new().name("recorder".into()).spawn(move || writer.run())?;
        let handle = RecorderHandle::new(sender, capacity, thread.thread().clone(), clock);
        Ok(Recorder { handle, failed, writer: Some(thread) })
    }

    /// Returns a new handle for a client, nemesis or watcher to record events with.
    pub fn handle(&self) -> RecorderHandle {
        self.handle.clone()
    }

    /// Returns a channel that receives the error message of the first failed write (a full disk,
    /// for example). After that nothing is written and no operation starts, so the file ends with
    /// at most one truncated line. The run must end, but its history can still be checked.
    pub fn subscribe_to_failure(&self) -> watch::Receiver<Option<String>> {
        self.failed.clone()
    }

    /// Writes and syncs all events recorded so far, blocking until done. Remaining handles record
    /// nothing afterwards.
    ///
    /// # Errors
    /// If any write or the final sync failed.
    pub fn close(mut self) -> io::Result<RecordingStats> {
        self.finish().expect("only closing and dropping take the writer, and each happens once")
    }

    fn finish(&mut self) -> Option<io::Result<RecordingStats>> {
        let writer = self.writer.take()?;
        self.handle.push(RecorderEntry::Close);
        writer.thread().unpark();
        Some(writer.join().unwrap_or_else(|_| {
            Err(io::Error::other("the thread that writes the history panicked"))
        }))
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        // A caller that did not call `close` is already handling another error.
        let _ = self.finish();
    }
}

#[cfg(test)]
pub(crate) mod test_support;

#[cfg(test)]
mod tests;
