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
    /// Largest chunk size in bytes. A chunk exceeds it if a single line is longer.
    pub bytes: usize,
}

impl ChunkOptions {
    /// Returns the default chunk size with the given number of threads.
    pub fn with_threads(threads: usize) -> ChunkOptions {
        ChunkOptions { threads, ..ChunkOptions::default() }
    }
}

impl Default for ChunkOptions {
    /// Uses one thread and 2 MiB chunks. A chunk of that size and its parsed lines fit in a core's
    /// cache. It is also large enough that spawning threads costs less than a tenth of the parse
    /// time.
    fn default() -> ChunkOptions {
        ChunkOptions { threads: 1, bytes: 2 << 20 }
    }
}

/// Maximum number of pieces per parser thread into which a chunk is split. With several each, one
/// slow piece does not leave the other threads idle.
const PIECES_PER_THREAD: usize = 4;

/// Minimum number of bytes to give one parser task; less is not worth running in parallel. With
/// small chunks, a quarter of the chunk size is the minimum instead.
const PIECE_BYTES_MIN: usize = 64 << 10;

/// Chunks grow from this size to a fraction of what has been read. For a file of some megabytes, the
/// page faults of three full chunks and their lines would cost more than the parsing.
const FIRST_CHUNK_BYTES: usize = 384 << 10;
const CHUNK_GROWTH_DIVISOR: usize = 64;

/// Initial size of the read buffer.
const INITIAL_BUFFER_BYTES: usize = 16 << 10;

/// Length above which an incomplete line is rejected as too long. The two extra bytes allow for
/// `\r\n`, which some formats count towards the limit.
const PARTIAL_LINE_BYTES_MAX: usize = LINE_BYTES_MAX + 2;

/// A reader for one line-based file format. Lines are first parsed in parallel by `parse`, and then
/// passed to the `consume_*` methods in file order.
pub trait LineConsumer: Send {
    /// The result of parsing one line on its own, without knowing the lines before it.
    type ParsedLine: Send + Sync;

    /// Typical length of a line, used to estimate how many lines a buffer holds.
    const TYPICAL_LINE_BYTES: usize;

    /// Parses the line at offset `begin` of `piece`, which is a slice of the file. Returns it with
    /// the offset of the next line, or `None` if the line is incomplete or needs the slow parser.
    fn parse(piece: &[u8], begin: usize) -> Option<(Self::ParsedLine, usize)>;

    /// Consumes the next lines of the file. `rows` are the results of `parse`, and `piece` is the
    /// slice of the file that they were parsed from.
    fn consume_parsed_lines(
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
pub fn read_lines<L: LineConsumer>(
    source: impl Read + Send,
    consumer: &mut L,
    chunking: ChunkOptions,
) -> Result<(), HistoryReadError> {
    let mut reader =
        ChunkReader { source, chunk_bytes_max: chunking.bytes.max(1), n_bytes_read: 0 };
    let mut unparsed = Some(reader.read_chunk(Vec::new(), &[]));
    let mut parsed: Option<(FileChunk, Vec<ParsedChunkSlice<L::ParsedLine>>)> = None;
    let mut spare = Vec::new();
    while unparsed.is_some() || parsed.is_some() {
        let tasks = tasks_for_pipeline_step(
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
            spare = handle_end_of_input(chunk, consumer)?;
        }
        parsed = unparsed.map(|chunk| (chunk, pieces));
        unparsed = next;
    }
    Ok(())
}

/// If `chunk` is the file's last, consumes any final line that lacks a newline, or returns the
/// error that stopped the reading. On success, returns the chunk's buffer for reuse.
fn handle_end_of_input<L: LineConsumer>(
    chunk: FileChunk,
    consumer: &mut L,
) -> Result<Vec<u8>, HistoryReadError> {
    match chunk.end {
        Some(ReadStopReason::EndOfFile) if !chunk.incomplete_last_line().is_empty() => {
            consumer.consume_line(chunk.incomplete_last_line())?
        }
        Some(ReadStopReason::LineTooLong) => {
            return Err(
                consumer.error_at_next_line(ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX })
            );
        }
        Some(ReadStopReason::Failed(error)) => {
            return Err(consumer.error_at_next_line(ReadErrorKind::Io(error)));
        }
        None | Some(ReadStopReason::EndOfFile) => {}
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
    end: Option<ReadStopReason>,
}

enum ReadStopReason {
    EndOfFile,
    LineTooLong,
    Failed(io::Error),
}

impl FileChunk {
    fn incomplete_last_line(&self) -> &[u8] {
        &self.bytes[self.complete_len..self.filled]
    }

    /// Splits the complete lines into ranges that end at line boundaries.
    fn split_for_parallel_parsing(&self, chunking: ChunkOptions) -> Vec<Range<usize>> {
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
    chunk_bytes_max: usize,
    n_bytes_read: usize,
}

impl<S: Read> ChunkReader<S> {
    /// Reads the next chunk into `buffer`, starting with the previous chunk's partial last line.
    fn read_chunk(&mut self, mut buffer: Vec<u8>, partial_line: &[u8]) -> FileChunk {
        let wanted_bytes = (self.n_bytes_read / CHUNK_GROWTH_DIVISOR).max(FIRST_CHUNK_BYTES);
        let chunk_bytes = wanted_bytes.min(self.chunk_bytes_max);
        // Start small: most files are small, and even unused memory takes time to zero.
        let needed = chunk_bytes.min(INITIAL_BUFFER_BYTES).max(partial_line.len() + 1);
        if buffer.len() < needed {
            buffer = vec![0; needed];
        }
        buffer[..partial_line.len()].copy_from_slice(partial_line);
        let mut filled = partial_line.len();
        // `complete_len` is the offset after the last newline in the first `searched` bytes.
        let (mut complete_len, mut searched) = (0, filled);
        let end = loop {
            if filled == buffer.len() && filled < chunk_bytes {
                buffer.resize(chunk_bytes.min(2 * filled), 0);
            }
            if filled == buffer.len() {
                complete_len = last_line_end(&buffer, searched, filled).unwrap_or(complete_len);
                searched = filled;
                if complete_len > 0 {
                    break None;
                }
                if filled > PARTIAL_LINE_BYTES_MAX {
                    break Some(ReadStopReason::LineTooLong);
                }
                buffer.resize(2 * filled, 0);
            }
            match self.source.read(&mut buffer[filled..]) {
                Ok(0) => break Some(ReadStopReason::EndOfFile),
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break Some(ReadStopReason::Failed(error)),
            }
        };
        complete_len = last_line_end(&buffer, searched, filled).unwrap_or(complete_len);
        self.n_bytes_read = self.n_bytes_read.saturating_add(complete_len);
        FileChunk { bytes: buffer, filled, complete_len, end }
    }
}

/// Returns the offset after the last newline in `start..end`.
fn last_line_end(bytes: &[u8], start: usize, end: usize) -> Option<usize> {
    let offset = bytes[start..end].iter().rposition(|&byte| byte == b'\n')?;
    Some(start + offset + 1)
}

/// One thread's share of a chunk after parsing: the lines that the fast parser handled, and the
/// positions of those left for the slow parser.
struct ParsedChunkSlice<R> {
    range: Range<usize>,
    rows: Vec<R>,
    slow_lines: Vec<UnparsedLine>,
}

struct UnparsedLine {
    /// Number of lines that the fast parser handled before it met this one. Used to consume parsed
    /// and unparsed lines in file order.
    n_parsed_before: usize,
    /// Byte range of the line, relative to the slice of the chunk that contains it.
    line: Range<usize>,
}

impl<R> ParsedChunkSlice<R> {
    fn parse<L: LineConsumer<ParsedLine = R>>(
        chunk: &FileChunk,
        range: Range<usize>,
    ) -> ParsedChunkSlice<R> {
        let bytes = &chunk.bytes[range.clone()];
        // With a quarter to spare, shorter lines do not make the rows move.
        let mut rows = Vec::with_capacity(bytes.len() / L::TYPICAL_LINE_BYTES * 5 / 4);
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
            slow_lines.push(UnparsedLine { n_parsed_before: rows.len(), line: start..end });
            start = end;
        }
        ParsedChunkSlice { range, rows, slow_lines }
    }

    fn consume<L: LineConsumer<ParsedLine = R>>(
        &self,
        chunk: &FileChunk,
        consumer: &mut L,
    ) -> Result<(), HistoryReadError> {
        let bytes = &chunk.bytes[self.range.clone()];
        let mut n_consumed = 0;
        for slow in &self.slow_lines {
            consumer.consume_parsed_lines(bytes, &self.rows[n_consumed..slow.n_parsed_before])?;
            n_consumed = slow.n_parsed_before;
            consumer.consume_line(&bytes[slow.line.clone()])?;
        }
        consumer.consume_parsed_lines(bytes, &self.rows[n_consumed..])
    }
}

/// A unit of work in one step of the read, parse and consume pipeline.
enum ChunkTask<'a, S, L: LineConsumer> {
    Consume(Mutex<&'a mut L>, &'a FileChunk, &'a [ParsedChunkSlice<L::ParsedLine>]),
    /// Reads the next chunk, given a buffer to reuse and the previous chunk.
    Read(Mutex<(&'a mut ChunkReader<S>, Vec<u8>)>, &'a FileChunk),
    Parse(&'a FileChunk, Range<usize>),
}

enum ChunkTaskOutput<R> {
    Consumed(Result<(), HistoryReadError>),
    Read(FileChunk),
    Parsed(ParsedChunkSlice<R>),
}

/// Returns the tasks that run in parallel in one step of the pipeline. They consume the already
/// `parsed` chunk, parse the `unparsed` one, and read the next from the file.
fn tasks_for_pipeline_step<'a, S, L: LineConsumer>(
    reader: &'a mut ChunkReader<S>,
    consumer: &'a mut L,
    unparsed: Option<&'a FileChunk>,
    parsed: Option<&'a (FileChunk, Vec<ParsedChunkSlice<L::ParsedLine>>)>,
    spare_buffer: &mut Vec<u8>,
    chunking: ChunkOptions,
) -> Vec<ChunkTask<'a, S, L>> {
    let mut tasks = Vec::new();
    if let Some((chunk, pieces)) = parsed {
        tasks.push(ChunkTask::Consume(Mutex::new(consumer), chunk, pieces));
    }
    if let Some(chunk) = unparsed {
        if chunk.end.is_none() {
            tasks.push(ChunkTask::Read(Mutex::new((reader, std::mem::take(spare_buffer))), chunk));
        }
        tasks.extend(
            chunk
                .split_for_parallel_parsing(chunking)
                .into_iter()
                .map(|range| ChunkTask::Parse(chunk, range)),
        );
    }
    tasks
}

impl<S: Read + Send, L: LineConsumer> ChunkTask<'_, S, L> {
    /// Returns the scheduling priority; higher starts first. Consuming and reading outrank parsing,
    /// because consuming is sequential and reading may block.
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
                    reader.read_chunk(std::mem::take(buffer), previous.incomplete_last_line()),
                )
            }
            ChunkTask::Parse(chunk, range) => {
                ChunkTaskOutput::Parsed(ParsedChunkSlice::parse::<L>(chunk, range.clone()))
            }
        }
    }
}
