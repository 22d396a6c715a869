//! The trace gate: an external process that receives every trace line and can block the node at
//! that point.
//!
//! The block is exact because each turn writes the trace before it submits the log batch or sends
//! any byte (`driver/event_loop.rs`). A node that waits at the gate may, for example, have appended
//! but not synced, or have won an election but notified no peer. A fault injected during the wait
//! takes effect at exactly that moment.
//!
//! A batch is sent as a four-byte big-endian length followed by its lines. A one-byte response lets
//! the node continue. Once the gate disconnects, it no longer blocks the node.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

/// A node's connection to the trace gate: an external process that receives each trace line, and
/// can block the node there to inject a fault.
#[derive(Debug)]
pub(super) struct TraceGateConnection {
    stream: UnixStream,
}

impl TraceGateConnection {
    /// Connects to the socket at `path`.
    ///
    /// # Errors
    /// If the socket cannot be connected.
    pub(super) fn connect(path: &Path) -> io::Result<TraceGateConnection> {
        Ok(TraceGateConnection { stream: UnixStream::connect(path)? })
    }

    /// Sends trace lines to the external process that watches the trace, and blocks until it lets
    /// the node continue. Returns false if that process has disconnected.
    pub(super) fn send_and_wait_for_ack(&mut self, lines: &[u8]) -> bool {
        let Ok(length) = u32::try_from(lines.len()) else { return true };
        let written = self
            .stream
            .write_all(&length.to_be_bytes())
            .and_then(|()| self.stream.write_all(lines));
        written.and_then(|()| self.stream.read_exact(&mut [0])).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::sync::mpsc::{TryRecvError, channel};

    use super::*;

    #[test]
    fn a_batch_blocks_until_the_gate_responds_or_disconnects() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gate");
        let listener = UnixListener::bind(&path).unwrap();
        let mut gate = TraceGateConnection::connect(&path).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        let (passed, results) = channel();
        let node = std::thread::spawn(move || {
            passed.send(gate.send_and_wait_for_ack(b"one\ntwo\n")).unwrap();
            passed.send(gate.send_and_wait_for_ack(b"three\n")).unwrap();
        });
        let mut batch = [0; 12];
        server.read_exact(&mut batch).unwrap();
        assert_eq!(&batch, b"\0\0\0\x08one\ntwo\n");
        assert_eq!(results.try_recv(), Err(TryRecvError::Empty), "it was not answered");
        server.write_all(&[1]).unwrap();
        assert_eq!(results.recv(), Ok(true));
        drop((server, listener));
        assert_eq!(results.recv(), Ok(false));
        node.join().unwrap();
    }
}
