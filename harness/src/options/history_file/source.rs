//! Provides a history's bytes as a stream that can be rewound once, even if it comes from a pipe.

use std::fs::{File, Metadata};
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use crate::memory;
use crate::report::stdout;
use crate::report::words::inflect;
use crate::results::{self, STANDARD_INPUT};

/// Maximum number of bytes buffered from a seekable input. Most rewinds happen earlier.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// A type-erased byte stream.
pub(super) type Bytes = Box<dyn Read + Send>;

/// A reader that can be rewound, by buffering its bytes or by reopening its input.
pub(super) struct Source {
    bytes: Bytes,
    given: Vec<u8>,
    origin: Origin,
    /// True if `buffered` holds every byte read so far.
    is_kept: bool,
}

enum Origin {
    Files(Vec<PathBuf>),
    /// Standard input redirected from a file, and its initial offset.
    Place(File, u64),
    /// A pipe, which can be read only once.
    Pipe,
}

impl Source {
    /// Opens the history at `path`, which may be standard input or consist of several files.
    pub(super) fn open(path: &Path) -> io::Result<Source> {
        let is_short = |file: Metadata| file.is_file() && file.len() < KEPT_BYTES_MAX as u64;
        if !path.metadata().is_ok_and(is_short) {
            memory::watch_limit();
        }
        let (bytes, origin): (Bytes, Origin) = if path == Path::new(STANDARD_INPUT) {
            let mut file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
            let is_file = file.metadata()?.is_file();
            let origin = match is_file.then(|| file.stream_position()) {
                Some(Ok(place)) => Origin::Place(file.try_clone()?, place),
                _ => Origin::Pipe,
            };
            (Box::new(file), origin)
        } else {
            let parts = results::parts(path);
            if parts.len() > 1 {
                let n_clients = parts.iter().filter(|part| !part.ends_with("watch.json")).count();
                let clients = inflect(n_clients as u64, "client");
                stdout::note(&format!(
                    "combined the operations of {n_clients} {clients} into one history"
                ));
            }
            let bytes = joined(&parts)?;
            let are_files = parts.iter().all(|part| part.is_file());
            (bytes, if are_files { Origin::Files(parts) } else { Origin::Pipe })
        };
        Ok(Source { bytes, given: Vec::new(), origin, is_kept: true })
    }

    /// Returns a reader that starts again at the first byte.
    pub(super) fn again(self) -> io::Result<Bytes> {
        if self.is_kept {
            return Ok(Box::new(Cursor::new(self.given).chain(self.bytes)));
        }
        match self.origin {
            Origin::Files(parts) => joined(&parts),
            Origin::Place(mut file, place) => {
                file.seek(SeekFrom::Start(place))?;
                Ok(Box::new(file))
            }
            Origin::Pipe => Ok(self.bytes),
        }
    }
}

impl Read for Source {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes.read(into)?;
        if self.is_kept {
            self.given.extend_from_slice(&into[..count]);
            if self.given.len() > KEPT_BYTES_MAX && !matches!(self.origin, Origin::Pipe) {
                self.is_kept = false;
                self.given = Vec::new();
            }
        }
        Ok(count)
    }
}

/// Chains the files, with a newline between them in case one lacks its final newline.
fn joined(parts: &[PathBuf]) -> io::Result<Bytes> {
    let mut bytes: Option<Bytes> = None;
    for part in parts {
        let file = File::open(part)?;
        bytes = Some(match bytes {
            Some(before) => Box::new(before.chain(Cursor::new("\n")).chain(file)),
            None => Box::new(file),
        });
    }
    Ok(bytes.unwrap_or_else(|| Box::new(io::empty())))
}
