//! The destination of a node's trace: the file, which each incarnation appends to, and the optional
//! trace gate.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::gate::TraceGateConnection;

/// Writes trace lines to the trace file, and then to the optional gate, an external process that
/// can block the node at any line.
#[derive(Debug)]
pub(super) struct TraceSink {
    file: File,
    gate: Option<TraceGateConnection>,
}

impl TraceSink {
    /// Opens the trace file at `path`. If `gate_socket` is given, also connects to the external
    /// process that listens there, which can block the node at any trace line.
    ///
    /// # Errors
    /// If the file cannot be opened or the connection fails.
    pub(super) fn open(path: &Path, gate_socket: Option<&Path>) -> io::Result<TraceSink> {
        Ok(TraceSink {
            file: open_trace_file(path)?,
            gate: gate_socket.map(TraceGateConnection::connect).transpose()?,
        })
    }
}

impl Write for TraceSink {
    /// Writes to the file first, so that an external observer that blocks the node finds the lines
    /// already there.
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.file.write_all(lines)?;
        if self.gate.as_mut().is_some_and(|gate| !gate.send_and_wait_for_ack(lines)) {
            self.gate = None;
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Opens the trace for appending, and truncates an unterminated last line. Such a line means that
/// SIGKILL interrupted the write, so nothing that depends on it has left the node, and the next
/// line must not be joined to it. Pipes and other non-regular files are not truncated.
///
/// # Errors
/// If the file cannot be opened, read or truncated.
fn open_trace_file(path: &Path) -> io::Result<File> {
    let file =
        OpenOptions::new().read(true).append(true).create(true).open(path).or_else(|error| {
            match error.kind() {
                // A write-only descriptor reached through /dev/fd/N cannot be opened for reading.
                io::ErrorKind::PermissionDenied => OpenOptions::new().append(true).open(path),
                _ => Err(error),
            }
        })?;
    let metadata = file.metadata()?;
    if metadata.is_file() {
        let complete_len = end_of_last_line(&file, metadata.len())?;
        if complete_len < metadata.len() {
            file.set_len(complete_len)?;
        }
    }
    Ok(file)
}

/// Returns the offset just past the file's last newline, or 0 if there is none.
fn end_of_last_line(file: &File, length: u64) -> io::Result<u64> {
    let mut block = [0; 4096];
    let mut end = length;
    while end > 0 {
        let start = end.saturating_sub(block.len() as u64);
        let part =
            &mut block[..usize::try_from(end - start).expect("the length is at most one block")];
        file.read_exact_at(part, start)?;
        if let Some(index) = part.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + index as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_reopen_keeps(before: &[u8], expected: &[u8]) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("trace");
        std::fs::write(&path, before).unwrap();
        open_trace_file(&path).unwrap().write_all(b"next\n").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), [expected, b"next\n"].concat());
    }

    #[test]
    fn cuts_a_line_that_a_kill_left_unfinished() {
        assert_reopen_keeps(b"", b"");
        assert_reopen_keeps(b"one\ntwo\n", b"one\ntwo\n");
        assert_reopen_keeps(b"one\ntw", b"one\n");
        assert_reopen_keeps(b"tw", b"");
        assert_reopen_keeps(&[b"one\n".as_slice(), &[b'x'; 10_000]].concat(), b"one\n");
    }
}
