//! The recorder's writer thread, which serialises queued entries in order and writes them in large
//! batches.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};

use super::handle::RecorderEntry;
use super::tap::TapSender;
use super::{RecordingStats, line};
use crate::results::RESPONSES_FILE;
use crate::support::codec;

/// Interval between polls of the queue, and so the most that a killed harness loses. At 200,000
/// operations per second, 8,000 lines (an eighth of the queue) accumulate in this time.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Buffer size at which a write is issued even if more entries are queued. Larger writes are no
/// faster.
const FLUSH_BYTES: usize = 256 * 1024;

/// Number of lines that the writer takes from the queue before it gives their capacity back to the
/// clients.
const RELEASE_BATCH_LINES: usize = 1024;

/// The destination of a history; a file except in tests.
pub(super) trait HistorySink: Write + Send {
    /// Makes all previous writes durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Appends lines to the file of responses.
    fn write_responses(&mut self, _lines: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

/// A history file, and the path of the responses beside it.
pub(super) struct HistoryFiles(File, PathBuf);

impl HistoryFiles {
    pub(super) fn create(path: &Path) -> io::Result<Box<HistoryFiles>> {
        let file = File::create_new(path)?;
        // `squall serve` tells a quiet run from a killed one by this lock, if the file system has locks.
        let _ = file.try_lock();
        Ok(Box::new(HistoryFiles(file, path.with_file_name(RESPONSES_FILE))))
    }
}

impl Write for HistoryFiles {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl HistorySink for HistoryFiles {
    fn sync(&mut self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn write_responses(&mut self, lines: &[u8]) -> io::Result<()> {
        File::options().create(true).append(true).open(&self.1)?.write_all(lines)
    }
}

/// The state of the thread that writes the history file.
pub(super) struct RecorderThread {
    sink: Box<dyn HistorySink>,
    queue: Receiver<RecorderEntry>,
    capacity: Arc<Semaphore>,
    failure: watch::Sender<Option<String>>,
    tap: Option<TapSender>,
    buffer: Vec<u8>,
    responses: String,
    stats: RecordingStats,
}

/// The state of the queue after it has been drained.
#[derive(PartialEq, Eq)]
enum DrainResult {
    /// The queue is empty for now, but more entries may arrive.
    Empty,
    /// The recorder has been closed.
    Closed,
}

impl RecorderThread {
    pub(super) fn new(
        sink: Box<dyn HistorySink>,
        header_bytes: u64,
        queue: Receiver<RecorderEntry>,
        capacity: Arc<Semaphore>,
        failure: watch::Sender<Option<String>>,
        tap: Option<TapSender>,
    ) -> RecorderThread {
        let stats = RecordingStats { events: 0, bytes: header_bytes };
        RecorderThread {
            sink,
            queue,
            capacity,
            failure,
            tap,
            buffer: Vec::with_capacity(2 * FLUSH_BYTES),
            responses: String::new(),
            stats,
        }
    }

    /// Writes queued lines until the recorder is closed or a write fails. Then closes the queue, so
    /// that clients can start no further operations.
    pub(super) fn run(mut self) -> io::Result<RecordingStats> {
        let result = self.write_until_closed();
        // Publish the error before closing the semaphore: clients look it up as soon as they see
        // that.
        if let Err(error) = &result {
            tracing::error!(%error, "cannot continue writing the history file");
            // There is no receiver if the run is already over.
            let _ = self.failure.send(Some(error.to_string()));
        }
        self.capacity.close();
        result.map(|()| self.stats)
    }

    fn write_until_closed(&mut self) -> io::Result<()> {
        loop {
            let state = self.drain_queue()?;
            self.flush_buffer()?;
            if state == DrainResult::Closed {
                return self.sink.sync();
            }
            // Unparked early when the recorder closes or a client waits for capacity.
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    fn drain_queue(&mut self) -> io::Result<DrainResult> {
        let mut lines = 0;
        let end = loop {
            match self.queue.try_recv() {
                Ok(RecorderEntry::Close) | Err(TryRecvError::Disconnected) => {
                    break DrainResult::Closed;
                }
                Err(TryRecvError::Empty) => break DrainResult::Empty,
                Ok(RecorderEntry::Flush(confirm)) => {
                    self.flush_buffer()?;
                    let _ = confirm.send(());
                }
                Ok(RecorderEntry::Response(saved)) => {
                    self.responses.extend([&codec::to_json(&saved), "\n"]);
                }
                Ok(entry) => {
                    let begin = self.buffer.len();
                    line::append_entry(&mut self.buffer, self.stats.events, &entry);
                    if let Some(tap) = &mut self.tap {
                        tap.try_forward(self.stats.events, &entry, &self.buffer[begin..]);
                    }
                    self.stats.events += 1;
                    lines += usize::from(entry.has_reserved_capacity());
                }
            }
            if lines == RELEASE_BATCH_LINES {
                self.capacity.add_permits(std::mem::take(&mut lines));
            }
            if self.buffer.len() >= FLUSH_BYTES {
                self.flush_buffer()?;
            }
        };
        self.capacity.add_permits(lines);
        Ok(end)
    }

    fn flush_buffer(&mut self) -> io::Result<()> {
        self.sink.write_all(&self.buffer)?;
        self.stats.bytes += self.buffer.len() as u64;
        self.buffer.clear();
        if !self.responses.is_empty() {
            self.sink.write_responses(std::mem::take(&mut self.responses).as_bytes())?;
        }
        Ok(())
    }
}
