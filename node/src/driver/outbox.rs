//! The send buffer of one connection. The whole buffer is written at once, so a busy connection
//! needs one write for many messages.

use std::cell::{Cell, RefCell};
use std::io;

use serde::Serialize;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

use crate::frame;

/// Maximum number of bytes queued for a peer. Further messages are dropped like lost packets, and
/// the protocol retries them. Blocking the event loop instead could deadlock two nodes.
const PEER_BYTES_MAX: usize = 8 << 20;

/// Maximum number of pending requests per client. The next request is read only after a reply has
/// been written to the socket.
const OPEN_REQUESTS_MAX: usize = 256;

/// A write buffer with more capacity than this is freed after use.
const RETAINED_CAPACITY_MAX: usize = 256 << 10;

/// The send buffer of one connection, shared by the producers and the writer task on a single
/// thread.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    buffer: RefCell<Vec<u8>>,
    /// Number of replies in `buffer`.
    replies: Cell<usize>,
    /// Number of requests read whose replies have not been written to the socket yet.
    n_pending: Cell<usize>,
    is_closing: Cell<bool>,
    filled: Notify,
    drained: Notify,
}

impl Outbox {
    /// Queues a message for a peer, or drops it and returns false if the buffer is full. Call
    /// [`Outbox::wake`] to send it.
    pub(super) fn push(&self, message: &impl Serialize) -> bool {
        let mut buffer = self.buffer.borrow_mut();
        if buffer.len() > PEER_BYTES_MAX {
            return false;
        }
        append_frame(&mut buffer, message);
        true
    }

    /// Queues the reply to a request counted by [`Outbox::increment_pending_requests`]. Call
    /// [`Outbox::wake`] to send it.
    pub(super) fn push_reply(&self, reply: &impl Serialize) {
        append_frame(&mut self.buffer.borrow_mut(), reply);
        self.replies.set(self.replies.get() + 1);
    }

    /// Wakes the writer task, which sends the queued bytes.
    pub(super) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Waits until the number of pending requests is below the limit.
    pub(super) async fn wait_for_capacity(&self) {
        while self.n_pending.get() >= OPEN_REQUESTS_MAX {
            self.drained.notified().await;
        }
    }

    /// Counts a newly read request as pending.
    pub(super) fn increment_pending_requests(&self) {
        self.n_pending.set(self.n_pending.get() + 1);
    }

    /// Records that no more requests will arrive on this connection. The writer task exits once it
    /// has sent the replies to all pending requests.
    pub(super) fn close(&self) {
        self.is_closing.set(true);
        self.filled.notify_one();
    }

    /// Writes queued bytes until the connection fails or, after [`Outbox::close`], every request is
    /// answered.
    pub(super) async fn write_to(&self, mut socket: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut writing = Vec::new();
        loop {
            std::mem::swap(&mut writing, &mut *self.buffer.borrow_mut());
            let replies = self.replies.take();
            if writing.is_empty() {
                if self.is_closing.get() && self.n_pending.get() == 0 {
                    return socket.shutdown().await;
                }
                self.filled.notified().await;
                continue;
            }
            socket.write_all(&writing).await?;
            self.n_pending.set(self.n_pending.get().saturating_sub(replies));
            self.drained.notify_one();
            if writing.capacity() > RETAINED_CAPACITY_MAX {
                writing = Vec::new();
            }
            writing.clear();
        }
    }
}

fn append_frame(buffer: &mut Vec<u8>, message: &impl Serialize) {
    frame::encode(buffer, |buffer| serde_json::to_writer(buffer, message))
        .expect("plain data always serialises to a Vec");
}
