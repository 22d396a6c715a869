//! Provides a history's bytes as a stream that can be rewound once, even if it comes from a pipe.

use std::fs::{File, Metadata};
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use crate::host::memory;
use crate::results::{self, STANDARD_INPUT};
use crate::support::console::formatting::inflect;
use crate::support::console::stdout;

/// Maximum number of bytes kept in memory for rewinding a seekable input. Most rewinds happen
/// within this limit; a later one reads the input again.
const BUFFER_BYTES_MAX: usize = 1 << 20;

/// A type-erased byte stream.
pub(super) type BoxedReader = Box<dyn Read + Send>;

/// A reader that can restart from the first byte, either from a buffer or by reopening its input.
pub(super) struct RewindableReader {
    reader: BoxedReader,
    buffered: Vec<u8>,
    origin: InputOrigin,
    /// True if `buffered` holds every byte read so far.
    is_buffering: bool,
}

enum InputOrigin {
    Files(Vec<PathBuf>),
    /// Standard input redirected from a file, and its initial offset.
    SeekableStdin(File, u64),
    /// A pipe, which can be read only once.
    Pipe,
}

impl RewindableReader {
    /// Opens the history at `path`, which may be standard input or consist of several files.
    pub(super) fn open(path: &Path) -> io::Result<RewindableReader> {
        let is_short = |file: Metadata| file.is_file() && file.len() < BUFFER_BYTES_MAX as u64;
        if !path.metadata().is_ok_and(is_short) {
            memory::watch_cgroup_limit();
        }
        let (bytes, origin): (BoxedReader, InputOrigin) = if path == Path::new(STANDARD_INPUT) {
            let mut file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
            let is_file = file.metadata()?.is_file();
            let origin = match is_file.then(|| file.stream_position()) {
                Some(Ok(offset)) => InputOrigin::SeekableStdin(file.try_clone()?, offset),
                _ => InputOrigin::Pipe,
            };
            (Box::new(file), origin)
        } else {
            let parts = results::history_files(path);
            if parts.len() > 1 {
                let n_clients = parts.iter().filter(|part| !part.ends_with("watch.json")).count();
                let clients = inflect(n_clients as u64, "client");
                stdout::print_note(&format!(
                    "combined the operations of {n_clients} {clients} into one history"
                ));
            }
            let bytes = concat_files(&parts)?;
            let are_files = parts.iter().all(|part| part.is_file());
            (bytes, if are_files { InputOrigin::Files(parts) } else { InputOrigin::Pipe })
        };
        Ok(RewindableReader { reader: bytes, buffered: Vec::new(), origin, is_buffering: true })
    }

    /// Returns a reader that starts again at the first byte.
    pub(super) fn rewind(self) -> io::Result<BoxedReader> {
        if self.is_buffering {
            return Ok(Box::new(Cursor::new(self.buffered).chain(self.reader)));
        }
        match self.origin {
            InputOrigin::Files(parts) => concat_files(&parts),
            InputOrigin::SeekableStdin(mut file, offset) => {
                file.seek(SeekFrom::Start(offset))?;
                Ok(Box::new(file))
            }
            InputOrigin::Pipe => Ok(self.reader),
        }
    }
}

impl Read for RewindableReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(into)?;
        if self.is_buffering {
            self.buffered.extend_from_slice(&into[..count]);
            if self.buffered.len() > BUFFER_BYTES_MAX && !matches!(self.origin, InputOrigin::Pipe) {
                self.is_buffering = false;
                self.buffered = Vec::new();
            }
        }
        Ok(count)
    }
}

/// Chains the files, with a newline between them in case one lacks its final newline.
fn concat_files(parts: &[PathBuf]) -> io::Result<BoxedReader> {
    let mut bytes: Option<BoxedReader> = None;
    for part in parts {
        let file = File::open(part)?;
        bytes = Some(match bytes {
            Some(before) => Box::new(before.chain(Cursor::new("\n")).chain(file)),
            None => Box::new(file),
        });
    }
    Ok(bytes.unwrap_or_else(|| Box::new(io::empty())))
}
