//! Reads one output pipe of a command into bounded memory.

use std::io::{self, PipeReader, Read};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// This much of the start of the output is kept. A kernel module is the largest that Squall needs.
const HEAD_BYTES: usize = 16 << 20;

/// This much of the end is kept as well, for error messages. It is the default size of a pipe.
const TAIL_BYTES: usize = 64 << 10;

/// The start and the end of what a command has written to a pipe.
#[derive(Default)]
pub(crate) struct BoundedOutput {
    pipe: Option<PipeReader>,
    bytes: Vec<u8>,
    /// Whether the command had to wait for the last read.
    pub(super) was_full: bool,
}

impl BoundedOutput {
    pub(super) fn new(pipe: PipeReader) -> BoundedOutput {
        BoundedOutput { pipe: Some(pipe), ..BoundedOutput::default() }
    }

    /// Reads what is in the pipe now. The pipe stays blocking, because the watchdog shares its mode.
    pub(super) fn read_pending(&mut self) -> io::Result<()> {
        let Some(pipe) = &self.pipe else { return Ok(()) };
        let n_read = pipe.take(rustix::io::ioctl_fionread(pipe)?).read_to_end(&mut self.bytes)?;
        self.was_full = n_read >= TAIL_BYTES / 2;
        if self.was_full {
            let _ = rustix::pipe::fcntl_setpipe_size(pipe, 1 << 20);
        }
        if self.bytes.len() > HEAD_BYTES + TAIL_BYTES {
            self.bytes.drain(HEAD_BYTES..self.bytes.len() - TAIL_BYTES);
        }
        Ok(())
    }

    /// Returns whether any process can still write to the pipe.
    pub(super) fn is_open(&self) -> bool {
        self.pipe.as_ref().is_some_and(|pipe| {
            // Without other flags, only a hang-up counts.
            poll(&mut [PollFd::new(pipe, PollFlags::empty())], Some(&Timespec::default())) != Ok(1)
        })
    }

    /// Returns the whole output, or fails if a part may have been dropped.
    pub(crate) fn complete_bytes(&self) -> io::Result<&[u8]> {
        let too_long = || io::Error::other(format!("printed more than {} MiB", HEAD_BYTES >> 20));
        (self.bytes.len() <= HEAD_BYTES).then_some(&self.bytes[..]).ok_or_else(too_long)
    }

    /// Returns the start of the output, which is normally all of it.
    pub(crate) fn head(&self) -> String {
        String::from_utf8_lossy(&self.bytes[..self.bytes.len().min(HEAD_BYTES)]).into_owned()
    }

    /// Returns the end of the output.
    pub(crate) fn tail(&self) -> String {
        String::from_utf8_lossy(&self.bytes[self.bytes.len().saturating_sub(TAIL_BYTES)..]).into()
    }
}
