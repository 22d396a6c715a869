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

use super::error::{HistoryReadError, ReadErrorKind};
use super::read::LINE_BYTES_MAX;
use crate::parallel;

/// Thread count and chunk size for reading a file. Neither affects the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkOptions {
    /// Number of threads that read, parse and consume chunks; 0 counts as 1.
    pub threads: usize,
    /// Chunk size in bytes. A chunk grows if a single line is longer.
    pub bytes: usize,
}

impl ChunkOptions {
    /// Returns the default chunk size with the given number of threads.
    pub fn with_threads(threads: usize) -> ChunkOptions {
        ChunkOptions { threads, ..ChunkOptions::default() }
    }
}

impl Default for ChunkOptions {
    /// One thread and 2 MiB chunks. At that size a chunk and its rows stay in a core's cache until
    /// they are consumed, and spawning threads costs less than a tenth of parsing it.
    fn default() -> ChunkOptions {
        ChunkOptions { threads: 1, bytes: 2 << 20 }
    }
}

/// Maximum pieces per thread and chunk. Several keep a slow last piece from stalling the rest.
const PIECES_PER_THREAD: usize = 4;

/// Smallest piece that is worth a parallel task, unless the chunks are small too.
const PIECE_BYTES_MIN: usize = 64 << 10;

/// Initial size of the read buffer.
const INITIAL_BUFFER_BYTES: usize = 16 << 10;

/// A longer line is too long in every format. Some count the line ending of up to two bytes.
const PARTIAL_LINE_BYTES_MAX: usize = LINE_BYTES_MAX + 2;

/// A reader of one line-based format: a stateless fast-path parser and an in-order consumer.
pub(crate) trait LineConsumer: Send {
    /// A line as parsed by the fast path, without any context.
    type ParsedLine: Send + Sync;

    /// Typical length of a line, used to preallocate rows.
    const TYPICAL_LINE_BYTES: usize;

    /// Parses the line at offset `begin` and returns it with the offset of the next line. Returns
    /// `None` if the line does not fit the fast path or does not end within `piece`.
    fn parse(piece: &[u8], begin: usize) -> Option<(Self::ParsedLine, usize)>;

    /// Consumes the next lines of the file, which the fast path parsed from `piece`.
    fn consume_rows(
        &mut self,
        piece: &[u8],
        rows: &[Self::ParsedLine],
    ) -> Result<(), HistoryReadError>;

    /// Consumes the next line on the slow path. Only the file's last line may lack a newline.
    fn consume_line(&mut self, line: &[u8]) -> Result<(), HistoryReadError>;

    /// Creates an error located at the line after the last consumed one.
    fn error_at_next_line(&self, kind: ReadErrorKind) -> HistoryReadError;
}

/// Reads all lines of `source` and passes them to `consumer` in order.
///
/// # Errors
/// Returns the first error in line order.
pub(crate) fn read_lines<L: LineConsumer>(
    source: impl Read + Send,
    consumer: &mut L,
    chunking: ChunkOptions,
) -> Result<(), HistoryReadError> {
    let mut reader = ChunkReader { source, chunk_bytes: chunking.bytes.max(1) };
    let mut unparsed = Some(reader.read_chunk(Vec::new(), &[]));
    let mut parsed: Option<(FileChunk, Vec<ParsedPiece<L::ParsedLine>>)> = None;
    let mut spare = Vec::new();
    while unparsed.is_some() || parsed.is_some() {
        let tasks = pipeline_tasks(
            &mut reader,
            consumer,
            unparsed.as_ref(),
            parsed.as_ref(),
            &mut spare,
            chunking,
        );
        let mut next = None;
        let mut pieces = Vec::new();
        for output in parallel::map(&tasks, chunking.threads, ChunkTask::priority, ChunkTask::run) {
            match output {
                ChunkTaskOutput::Consumed(result) => result?,
                ChunkTaskOutput::Read(chunk) => next = Some(chunk),
                ChunkTaskOutput::Parsed(piece) => pieces.push(piece),
            }
        }
        drop(tasks);
        if let Some((chunk, _)) = parsed {
            spare = finish_chunk(chunk, consumer)?;
        }
        parsed = unparsed.map(|chunk| (chunk, pieces));
        unparsed = next;
    }
    Ok(())
}

/// Handles the partial line or error that ends the last chunk. Returns the buffer for reuse.
fn finish_chunk<L: LineConsumer>(
    chunk: FileChunk,
    consumer: &mut L,
) -> Result<Vec<u8>, HistoryReadError> {
    match chunk.end {
        Some(StopReason::EndOfFile) if !chunk.partial_line().is_empty() => {
            consumer.consume_line(chunk.partial_line())?
        }
        Some(StopReason::LineTooLong) => {
            return Err(
                consumer.error_at_next_line(ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX })
            );
        }
        Some(StopReason::Failed(error)) => {
            return Err(consumer.error_at_next_line(ReadErrorKind::Io(error)));
        }
        None | Some(StopReason::EndOfFile) => {}
    }
    Ok(chunk.bytes)
}

/// A block of the file that starts at a line boundary.
struct FileChunk {
    bytes: Vec<u8>,
    /// Number of bytes of `bytes` that have been read.
    filled: usize,
    /// Length of the prefix that consists of complete lines.
    complete_len: usize,
    /// The reason why this is the last chunk, if it is.
    end: Option<StopReason>,
}

enum StopReason {
    EndOfFile,
    LineTooLong,
    Failed(io::Error),
}

impl FileChunk {
    fn partial_line(&self) -> &[u8] {
        &self.bytes[self.complete_len..self.filled]
    }

    /// Splits the complete lines into ranges that end at line boundaries.
    fn split_into_pieces(&self, chunking: ChunkOptions) -> Vec<Range<usize>> {
        let share = self.complete_len / (PIECES_PER_THREAD * chunking.threads.max(1));
        let size = share.max(PIECE_BYTES_MIN.min(chunking.bytes / 4)).max(1);
        let mut pieces = Vec::new();
        let mut start = 0;
        while start < self.complete_len {
            let target_end = (start + size).min(self.complete_len);
            let line_end = self.bytes[target_end - 1..self.complete_len]
                .iter()
                .position(|&byte| byte == b'\n');
            let end = line_end.map_or(self.complete_len, |offset| target_end + offset);
            pieces.push(start..end);
            start = end;
        }
        pieces
    }
}

struct ChunkReader<S> {
    source: S,
    chunk_bytes: usize,
}

impl<S: Read> ChunkReader<S> {
    /// Reads the next chunk into `buffer`, starting with the previous chunk's partial last line.
    fn read_chunk(&mut self, mut buffer: Vec<u8>, partial_line: &[u8]) -> FileChunk {
        // Start small: most files are small, and even unused memory takes time to zero.
        buffer.resize(
            buffer
                .len()
                .max(self.chunk_bytes.min(INITIAL_BUFFER_BYTES))
                .max(partial_line.len() + 1),
            0,
        );
        buffer[..partial_line.len()].copy_from_slice(partial_line);
        let mut filled = partial_line.len();
        // `complete_len` is the offset after the last newline in the first `searched` bytes.
        let (mut complete_len, mut searched) = (0, filled);
        let end = loop {
            if filled == buffer.len() && filled < self.chunk_bytes {
                buffer.resize(self.chunk_bytes.min(2 * filled), 0);
            }
            if filled == buffer.len() {
                complete_len = last_line_end(&buffer, searched, filled).unwrap_or(complete_len);
                searched = filled;
                if complete_len > 0 {
                    break None;
                }
                if filled > PARTIAL_LINE_BYTES_MAX {
                    break Some(StopReason::LineTooLong);
                }
                buffer.resize(2 * filled, 0);
            }
            match self.source.read(&mut buffer[filled..]) {
                Ok(0) => break Some(StopReason::EndOfFile),
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break Some(StopReason::Failed(error)),
            }
        };
        complete_len = last_line_end(&buffer, searched, filled).unwrap_or(complete_len);
        FileChunk { bytes: buffer, filled, complete_len, end }
    }
}

/// Returns the offset after the last newline in `start..end`.
fn last_line_end(bytes: &[u8], start: usize, end: usize) -> Option<usize> {
    let offset = bytes[start..end].iter().rposition(|&byte| byte == b'\n')?;
    Some(start + offset + 1)
}

/// The parsed part of a chunk: fast-path rows, interleaved with lines for the slow path.
struct ParsedPiece<R> {
    range: Range<usize>,
    rows: Vec<R>,
    slow_lines: Vec<SlowPathLine>,
}

struct SlowPathLine {
    /// Number of rows of the piece that precede this line.
    rows_before: usize,
    /// Byte range of the line within the piece.
    line: Range<usize>,
}

impl<R> ParsedPiece<R> {
    fn parse<L: LineConsumer<ParsedLine = R>>(
        chunk: &FileChunk,
        range: Range<usize>,
    ) -> ParsedPiece<R> {
        let bytes = &chunk.bytes[range.clone()];
        let mut rows = Vec::with_capacity(bytes.len() / L::TYPICAL_LINE_BYTES);
        let mut slow_lines = Vec::new();
        let mut start = 0;
        while start < bytes.len() {
            if let Some((row, end)) = L::parse(bytes, start)
                && end - start <= LINE_BYTES_MAX
            {
                rows.push(row);
                start = end;
                continue;
            }
            let line_end = bytes[start..].iter().position(|&byte| byte == b'\n');
            let end = line_end.map_or(bytes.len(), |range| start + range + 1);
            slow_lines.push(SlowPathLine { rows_before: rows.len(), line: start..end });
            start = end;
        }
        ParsedPiece { range, rows, slow_lines }
    }

    fn consume<L: LineConsumer<ParsedLine = R>>(
        &self,
        chunk: &FileChunk,
        consumer: &mut L,
    ) -> Result<(), HistoryReadError> {
        let bytes = &chunk.bytes[self.range.clone()];
        let mut n_consumed = 0;
        for slow in &self.slow_lines {
            consumer.consume_rows(bytes, &self.rows[n_consumed..slow.rows_before])?;
            n_consumed = slow.rows_before;
            consumer.consume_line(&bytes[slow.line.clone()])?;
        }
        consumer.consume_rows(bytes, &self.rows[n_consumed..])
    }
}

/// A unit of work in one step of the read, parse and consume pipeline.
enum ChunkTask<'a, S, L: LineConsumer> {
    Consume(Mutex<&'a mut L>, &'a FileChunk, &'a [ParsedPiece<L::ParsedLine>]),
    /// Reads the next chunk, given a buffer to reuse and the previous chunk.
    Read(Mutex<(&'a mut ChunkReader<S>, Vec<u8>)>, &'a FileChunk),
    Parse(&'a FileChunk, Range<usize>),
}

enum ChunkTaskOutput<R> {
    Consumed(Result<(), HistoryReadError>),
    Read(FileChunk),
    Parsed(ParsedPiece<R>),
}

/// Returns the tasks of one step: consume `parsed`, parse `unparsed`, and read the next chunk.
fn pipeline_tasks<'a, S, L: LineConsumer>(
    reader: &'a mut ChunkReader<S>,
    consumer: &'a mut L,
    unparsed: Option<&'a FileChunk>,
    parsed: Option<&'a (FileChunk, Vec<ParsedPiece<L::ParsedLine>>)>,
    spare: &mut Vec<u8>,
    chunking: ChunkOptions,
) -> Vec<ChunkTask<'a, S, L>> {
    let mut tasks = Vec::new();
    if let Some((chunk, pieces)) = parsed {
        tasks.push(ChunkTask::Consume(Mutex::new(consumer), chunk, pieces));
    }
    if let Some(chunk) = unparsed {
        if chunk.end.is_none() {
            tasks.push(ChunkTask::Read(Mutex::new((reader, std::mem::take(spare))), chunk));
        }
        tasks.extend(
            chunk
                .split_into_pieces(chunking)
                .into_iter()
                .map(|range| ChunkTask::Parse(chunk, range)),
        );
    }
    tasks
}

impl<S: Read + Send, L: LineConsumer> ChunkTask<'_, S, L> {
    /// Returns the start priority. Consuming is sequential and reading may block, so they go first.
    fn priority(&self) -> u64 {
        match self {
            ChunkTask::Consume(..) => 2,
            ChunkTask::Read(..) => 1,
            ChunkTask::Parse(..) => 0,
        }
    }

    // Each task runs once, on one thread, so the locks are never contended or poisoned.
    fn run(&self) -> ChunkTaskOutput<L::ParsedLine> {
        match self {
            ChunkTask::Consume(consumer, chunk, pieces) => {
                let mut consumer = consumer.lock().unwrap_or_else(PoisonError::into_inner);
                ChunkTaskOutput::Consumed(
                    pieces.iter().try_for_each(|piece| piece.consume(chunk, &mut **consumer)),
                )
            }
            ChunkTask::Read(reader, previous) => {
                let (reader, buffer) = &mut *reader.lock().unwrap_or_else(PoisonError::into_inner);
                ChunkTaskOutput::Read(
                    reader.read_chunk(std::mem::take(buffer), previous.partial_line()),
                )
            }
            ChunkTask::Parse(chunk, range) => {
                ChunkTaskOutput::Parsed(ParsedPiece::parse::<L>(chunk, range.clone()))
            }
        }
    }
}
