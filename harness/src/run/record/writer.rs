//! The recorder's writer thread, which serialises queued entries in order and writes them in large
//! batches.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};

use super::handle::Entry;
use super::tap::Tap;
use super::{Recorded, line};

/// Interval between polls of the queue, and so the most that a killed harness loses. At 200,000
/// operations per second, 8,000 lines (an eighth of the queue) accumulate in this time.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Buffer size at which a write is issued even if more entries are queued. Larger writes are no
/// faster.
const PIECE_BYTES: usize = 256 * 1024;

/// While draining the queue, capacity is released after every this many lines.
const GIVE_BACK_LINES: usize = 1024;

/// The destination of a history; a file except in tests.
pub(super) trait Disk: Write + Send {
    /// Makes all previous writes durable.
    fn sync(&mut self) -> io::Result<()>;
}

impl Disk for File {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_all()
    }
}

/// The state of the thread that writes the history file.
pub(super) struct Writer {
    disk: Box<dyn Disk>,
    queue: Receiver<Entry>,
    room: Arc<Semaphore>,
    failing: watch::Sender<Option<String>>,
    tap: Option<Tap>,
    piece: Vec<u8>,
    recorded: Recorded,
}

/// The state of the queue after it has been drained.
#[derive(PartialEq, Eq)]
enum Look {
    /// More entries may follow.
    Emptied,
    /// The recorder has been closed.
    Closed,
}

impl Writer {
    pub(super) fn new(
        disk: Box<dyn Disk>,
        header_bytes: u64,
        queue: Receiver<Entry>,
        room: Arc<Semaphore>,
        failing: watch::Sender<Option<String>>,
        tap: Option<Tap>,
    ) -> Writer {
        let recorded = Recorded { events: 0, bytes: header_bytes };
        Writer {
            disk,
            queue,
            room,
            failing,
            tap,
            piece: Vec::with_capacity(2 * PIECE_BYTES),
            recorded,
        }
    }

    /// Writes until the recorder is closed or a write fails. No operation can start afterwards.
    pub(super) fn run(mut self) -> io::Result<Recorded> {
        let result = self.write_all();
        // Publish the error before closing the semaphore: clients look it up as soon as they see
        // that.
        if let Err(error) = &result {
            tracing::error!(%error, "cannot continue writing the history file");
            // There is no receiver if the run is already over.
            let _ = self.failing.send(Some(error.to_string()));
        }
        self.room.close();
        result.map(|()| self.recorded)
    }

    fn write_all(&mut self) -> io::Result<()> {
        loop {
            let look = self.take_lines()?;
            self.hand_over()?;
            if look == Look::Closed {
                return self.disk.sync();
            }
            // Unparked early when the recorder closes or a client waits for capacity.
            std::thread::park_timeout(LOOK_EVERY);
        }
    }

    fn take_lines(&mut self) -> io::Result<Look> {
        let mut lines = 0;
        let end = loop {
            match self.queue.try_recv() {
                Ok(Entry::Close) | Err(TryRecvError::Disconnected) => break Look::Closed,
                Err(TryRecvError::Empty) => break Look::Emptied,
                Ok(entry) => {
                    let begin = self.piece.len();
                    line::append(&mut self.piece, self.recorded.events, &entry);
                    if let Some(tap) = &mut self.tap {
                        tap.offer(self.recorded.events, &entry, &self.piece[begin..]);
                    }
                    self.recorded.events += 1;
                    lines += usize::from(entry.took_room());
                }
            }
            if lines == GIVE_BACK_LINES {
                self.room.add_permits(std::mem::take(&mut lines));
            }
            if self.piece.len() >= PIECE_BYTES {
                self.hand_over()?;
            }
        };
        self.room.add_permits(lines);
        Ok(end)
    }

    fn hand_over(&mut self) -> io::Result<()> {
        self.disk.write_all(&self.piece)?;
        self.recorded.bytes += self.piece.len() as u64;
        self.piece.clear();
        Ok(())
    }
}
