//! Reads a line-based file in chunks, parses them in parallel, and consumes the lines in order.
//!
//! The pipeline has three concurrent stages: read the next chunk, parse the current one in pieces
//! that end at line boundaries, and consume the parsed lines of the previous one. Parsing is
//! stateless. Everything that depends on earlier lines (interning, pairing, errors) happens while
//! consuming, which is sequential. Neither the thread count nor the chunk boundaries can therefore
//! affect a history or an error; a test checks this with chunks of a few bytes. Three chunks are in
//! memory at any time, however long the file is.

use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use super::error::{ReadError, ReadErrorKind};
use super::read::LINE_BYTES_MAX;
use crate::parallel;

/// Thread count and chunk size for reading a file. Neither affects the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chunking {
    /// Number of threads that read, parse and consume chunks; 0 counts as 1.
    pub threads: usize,
    /// Chunk size in bytes. A chunk grows if a single line is longer.
    pub bytes: usize,
}

impl Chunking {
    /// Returns the default chunk size with the given number of threads.
    pub fn on_threads(threads: usize) -> Chunking {
        Chunking { threads, ..Chunking::default() }
    }
}

impl Default for Chunking {
    /// One thread and 2 MiB chunks. At that size a chunk and its rows stay in a core's cache until
    /// they are consumed, and spawning threads costs less than a tenth of parsing it.
    fn default() -> Chunking {
        Chunking { threads: 1, bytes: 2 << 20 }
    }
}

/// Maximum pieces per thread and chunk. Several keep a slow last piece from stalling the rest.
const PIECES_PER_THREAD: usize = 4;

/// Smallest piece that is worth a parallel task, unless the chunks are small too.
const PIECE_BYTES_MIN: usize = 64 << 10;

/// Initial size of the read buffer.
const FIRST_BYTES: usize = 16 << 10;

/// A longer line is too long in every format. Some count the line ending of up to two bytes.
const UNFINISHED_BYTES_MAX: usize = LINE_BYTES_MAX + 2;

/// A reader of one line-based format: a stateless fast-path parser and an in-order consumer.
pub(crate) trait LineReader: Send {
    /// A line as parsed by the fast path, without any context.
    type Row: Send + Sync;

    /// Typical length of a line, used to preallocate rows.
    const LINE_BYTES_USUAL: usize;

    /// Parses the line at offset `begin` and returns it with the offset of the next line. Returns
    /// `None` if the line does not fit the fast path or does not end within `piece`.
    fn parse(piece: &[u8], begin: usize) -> Option<(Self::Row, usize)>;

    /// Consumes the next lines of the file, which the fast path parsed from `piece`.
    fn take_rows(&mut self, piece: &[u8], rows: &[Self::Row]) -> Result<(), ReadError>;

    /// Consumes the next line on the slow path. Only the file's last line may lack a newline.
    fn take_line(&mut self, line: &[u8]) -> Result<(), ReadError>;

    /// Creates an error located at the line after the last consumed one.
    fn error_at_next(&self, kind: ReadErrorKind) -> ReadError;
}

/// Reads all lines of `source` and passes them to `consumer` in order.
///
/// # Errors
/// Returns the first error in line order.
pub(crate) fn read<L: LineReader>(
    source: impl Read + Send,
    lines: &mut L,
    chunking: Chunking,
) -> Result<(), ReadError> {
    let mut feed = Feed { source, bytes: chunking.bytes.max(1) };
    let mut fresh = Some(feed.next(Vec::new(), &[]));
    let mut parsed: Option<(Chunk, Vec<Piece<L::Row>>)> = None;
    let mut spare = Vec::new();
    while fresh.is_some() || parsed.is_some() {
        let tasks = tasks(&mut feed, lines, fresh.as_ref(), parsed.as_ref(), &mut spare, chunking);
        let mut next = None;
        let mut pieces = Vec::new();
        for done in parallel::map(&tasks, chunking.threads, Task::weight, Task::work) {
            match done {
                Done::TakenUp(result) => result?,
                Done::Read(chunk) => next = Some(chunk),
                Done::Parsed(piece) => pieces.push(piece),
            }
        }
        drop(tasks);
        if let Some((chunk, _)) = parsed {
            spare = finish(chunk, lines)?;
        }
        parsed = fresh.map(|chunk| (chunk, pieces));
        fresh = next;
    }
    Ok(())
}

/// Handles the partial line or error that ends the last chunk. Returns the buffer for reuse.
fn finish<L: LineReader>(chunk: Chunk, lines: &mut L) -> Result<Vec<u8>, ReadError> {
    match chunk.end {
        Some(End::OfFile) if !chunk.rest().is_empty() => lines.take_line(chunk.rest())?,
        Some(End::LineTooLong) => {
            return Err(lines.error_at_next(ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX }));
        }
        Some(End::Failed(error)) => return Err(lines.error_at_next(ReadErrorKind::Io(error))),
        None | Some(End::OfFile) => {}
    }
    Ok(chunk.bytes)
}

/// A block of the file that starts at a line boundary.
struct Chunk {
    bytes: Vec<u8>,
    /// Number of bytes of `bytes` that have been read.
    filled: usize,
    /// Length of the prefix that consists of complete lines.
    whole: usize,
    /// The reason why this is the last chunk, if it is.
    end: Option<End>,
}

enum End {
    OfFile,
    LineTooLong,
    Failed(io::Error),
}

impl Chunk {
    fn rest(&self) -> &[u8] {
        &self.bytes[self.whole..self.filled]
    }

    /// Splits the complete lines into ranges that end at line boundaries.
    fn pieces(&self, chunking: Chunking) -> Vec<Range<usize>> {
        let share = self.whole / (PIECES_PER_THREAD * chunking.threads.max(1));
        let size = share.max(PIECE_BYTES_MIN.min(chunking.bytes / 4)).max(1);
        let mut pieces = Vec::new();
        let mut begin = 0;
        while begin < self.whole {
            let wanted = (begin + size).min(self.whole);
            let line_end =
                self.bytes[wanted - 1..self.whole].iter().position(|&byte| byte == b'\n');
            let end = line_end.map_or(self.whole, |place| wanted + place);
            pieces.push(begin..end);
            begin = end;
        }
        pieces
    }
}

struct Feed<S> {
    source: S,
    bytes: usize,
}

impl<S: Read> Feed<S> {
    /// Reads the next chunk into `buffer`, starting with the previous chunk's partial last line.
    fn next(&mut self, mut buffer: Vec<u8>, unfinished: &[u8]) -> Chunk {
        // Start small: most files are small, and even unused memory takes time to zero.
        buffer.resize(buffer.len().max(self.bytes.min(FIRST_BYTES)).max(unfinished.len() + 1), 0);
        buffer[..unfinished.len()].copy_from_slice(unfinished);
        let mut filled = unfinished.len();
        // `complete_len` is the offset after the last newline in the first `searched` bytes.
        let (mut whole, mut searched) = (0, filled);
        let end = loop {
            if filled == buffer.len() && filled < self.bytes {
                buffer.resize(self.bytes.min(2 * filled), 0);
            }
            if filled == buffer.len() {
                whole = line_end(&buffer, searched, filled).unwrap_or(whole);
                searched = filled;
                if whole > 0 {
                    break None;
                }
                if filled > UNFINISHED_BYTES_MAX {
                    break Some(End::LineTooLong);
                }
                buffer.resize(2 * filled, 0);
            }
            match self.source.read(&mut buffer[filled..]) {
                Ok(0) => break Some(End::OfFile),
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break Some(End::Failed(error)),
            }
        };
        whole = line_end(&buffer, searched, filled).unwrap_or(whole);
        Chunk { bytes: buffer, filled, whole, end }
    }
}

/// Returns the offset after the last newline in `start..end`.
fn line_end(bytes: &[u8], begin: usize, end: usize) -> Option<usize> {
    let place = bytes[begin..end].iter().rposition(|&byte| byte == b'\n')?;
    Some(begin + place + 1)
}

/// The parsed part of a chunk: fast-path rows, interleaved with lines for the slow path.
struct Piece<R> {
    place: Range<usize>,
    rows: Vec<R>,
    others: Vec<Other>,
}

struct Other {
    /// Number of rows of the piece that precede this line.
    rows_before: usize,
    /// Byte range of the line within the piece.
    line: Range<usize>,
}

impl<R> Piece<R> {
    fn parse<L: LineReader<Row = R>>(chunk: &Chunk, place: Range<usize>) -> Piece<R> {
        let bytes = &chunk.bytes[place.clone()];
        let mut rows = Vec::with_capacity(bytes.len() / L::LINE_BYTES_USUAL);
        let mut others = Vec::new();
        let mut begin = 0;
        while begin < bytes.len() {
            if let Some((row, end)) = L::parse(bytes, begin)
                && end - begin <= LINE_BYTES_MAX
            {
                rows.push(row);
                begin = end;
                continue;
            }
            let line_end = bytes[begin..].iter().position(|&byte| byte == b'\n');
            let end = line_end.map_or(bytes.len(), |place| begin + place + 1);
            others.push(Other { rows_before: rows.len(), line: begin..end });
            begin = end;
        }
        Piece { place, rows, others }
    }

    fn take_up<L: LineReader<Row = R>>(
        &self,
        chunk: &Chunk,
        lines: &mut L,
    ) -> Result<(), ReadError> {
        let bytes = &chunk.bytes[self.place.clone()];
        let mut taken = 0;
        for other in &self.others {
            lines.take_rows(bytes, &self.rows[taken..other.rows_before])?;
            taken = other.rows_before;
            lines.take_line(&bytes[other.line.clone()])?;
        }
        lines.take_rows(bytes, &self.rows[taken..])
    }
}

/// A unit of work in one step of the read, parse and consume pipeline.
enum Task<'a, S, L: LineReader> {
    TakeUp(Mutex<&'a mut L>, &'a Chunk, &'a [Piece<L::Row>]),
    /// Reads the next chunk, given a buffer to reuse and the previous chunk.
    Read(Mutex<(&'a mut Feed<S>, Vec<u8>)>, &'a Chunk),
    Parse(&'a Chunk, Range<usize>),
}

enum Done<R> {
    TakenUp(Result<(), ReadError>),
    Read(Chunk),
    Parsed(Piece<R>),
}

/// Returns the tasks of one step: consume `parsed`, parse `unparsed`, and read the next chunk.
fn tasks<'a, S, L: LineReader>(
    feed: &'a mut Feed<S>,
    lines: &'a mut L,
    fresh: Option<&'a Chunk>,
    parsed: Option<&'a (Chunk, Vec<Piece<L::Row>>)>,
    spare: &mut Vec<u8>,
    chunking: Chunking,
) -> Vec<Task<'a, S, L>> {
    let mut tasks = Vec::new();
    if let Some((chunk, pieces)) = parsed {
        tasks.push(Task::TakeUp(Mutex::new(lines), chunk, pieces));
    }
    if let Some(chunk) = fresh {
        if chunk.end.is_none() {
            tasks.push(Task::Read(Mutex::new((feed, std::mem::take(spare))), chunk));
        }
        tasks.extend(chunk.pieces(chunking).into_iter().map(|place| Task::Parse(chunk, place)));
    }
    tasks
}

impl<S: Read + Send, L: LineReader> Task<'_, S, L> {
    /// Returns the start priority. Consuming is sequential and reading may block, so they go first.
    fn weight(&self) -> u64 {
        match self {
            Task::TakeUp(..) => 2,
            Task::Read(..) => 1,
            Task::Parse(..) => 0,
        }
    }

    // Each task runs once, on one thread, so the locks are never contended or poisoned.
    fn work(&self) -> Done<L::Row> {
        match self {
            Task::TakeUp(lines, chunk, pieces) => {
                let mut lines = lines.lock().unwrap_or_else(PoisonError::into_inner);
                Done::TakenUp(
                    pieces.iter().try_for_each(|piece| piece.take_up(chunk, &mut **lines)),
                )
            }
            Task::Read(feed, before) => {
                let (feed, buffer) = &mut *feed.lock().unwrap_or_else(PoisonError::into_inner);
                Done::Read(feed.next(std::mem::take(buffer), before.rest()))
            }
            Task::Parse(chunk, place) => Done::Parsed(Piece::parse::<L>(chunk, place.clone())),
        }
    }
}
