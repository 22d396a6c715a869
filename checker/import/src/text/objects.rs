//! Reformats JSON objects in any arrangement as one object per line.
//!
//! The input may be one array or many objects, pretty-printed, interleaved with comments, or
//! prefixed by `kubectl logs` or `docker compose logs`. Each object is emitted on the line where it
//! starts, and its other lines become blank. *Plain* lines, which already hold one object each,
//! pass unchanged.
//!
//! Malformed input stays malformed, so that the reader rejects it with the right line number. If
//! the file ends inside its last object, the fragment is emitted without a newline, which readers
//! recognise as a truncated line.

mod lines;
mod numbers;
mod scan;
mod untimed;

use std::io::{self, Read};

use serde::de::IgnoredAny;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::escape::printable;
use squall_history::read::LINE_BYTES_MAX;

pub(crate) use self::lines::has_log_prefix;
use self::lines::{NonObjectText, classify_non_object_text, measure_json_lines_prefix};
pub(crate) use self::numbers::{float_to_integer, replace_non_finite};
use self::scan::{ObjectScanStatus, ObjectScanner};
use self::untimed::TimestampInserter;
use super::{ReadDiagnostics, SkippedLineKind, read_next_chunk};
use crate::unread_rows::UnreadRow;

/// Number of output bytes to buffer before returning them.
const WRITE_BYTES: usize = 256 << 10;

/// Minimum size of the caller's buffer for reading straight into it. Smaller reads are copied
/// through the adapter's own buffer.
const DIRECT_BYTES_MIN: usize = if cfg!(test) { 1 } else { 16 << 10 };

/// Maximum length of an excerpt from the file in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// A buffer of reformatted JSON lines that the caller has not read yet.
struct OutputLineBuffer {
    text: Vec<u8>,
    consumed: usize,
    /// Number of the next output line.
    line: u64,
    /// Whether any object has a higher line number in the output than in the input file.
    has_shifted_lines: bool,
}

impl OutputLineBuffer {
    /// Appends blank lines until the next output line is `line`.
    fn pad_to_line(&mut self, line: u64) {
        while self.line < line {
            self.text.push(b'\n');
            self.line += 1;
        }
    }

    /// Appends `text` as output line number `line`, padding with blank lines to get there. If the
    /// output is already past that line, appends it at the current line.
    fn write_at_line(&mut self, text: &[u8], line: u64, with_newline: bool) {
        self.pad_to_line(line);
        self.has_shifted_lines |= self.line > line;
        self.text.extend_from_slice(text);
        if with_newline {
            self.text.push(b'\n');
            self.line += 1;
        }
    }

    /// Moves pending output into `buffer`, and returns the number of bytes moved.
    fn drain_into(&mut self, buffer: &mut [u8]) -> usize {
        let count = buffer.len().min(self.text.len() - self.consumed);
        buffer[..count].copy_from_slice(&self.text[self.consumed..][..count]);
        self.consumed += count;
        if self.consumed == self.text.len() {
            self.text.clear();
            self.consumed = 0;
        }
        count
    }
}

/// A reader that reformats a stream of JSON objects as one object per line.
pub(super) struct JsonLinesAdapter<S> {
    source: S,
    diagnostics: ReadDiagnostics,
    /// Buffered input. The bytes before `offset` are already processed.
    input: Vec<u8>,
    offset: usize,
    ended: bool,
    /// Number of input bytes, starting at `offset`, that need no reformatting.
    verbatim_bytes: usize,
    out: OutputLineBuffer,
    /// Line number at `offset`, starting at 1.
    line: u64,
    /// Whether only white space precedes `offset` on its line.
    is_line_start: bool,
    in_array: bool,
    /// Whether the file is a log, which is assumed once a line has text such as a timestamp before
    /// its JSON object. In a log, lines without an object are skipped.
    is_log: bool,
    n_skipped_lines: u64,
    /// Whether lines that contain exactly one object may be copied without being parsed.
    is_fast_path_enabled: bool,
    /// Whether every line since the first object has held exactly one object.
    has_one_object_per_line: bool,
    /// Whether reformatting has been abandoned. The remaining input is copied unchanged, so that
    /// the history parser reports the error.
    is_passthrough: bool,
    scan: ObjectScanner,
    time_inserter: Option<TimestampInserter>,
    /// Whether objects without a timestamp get a synthetic one.
    adds_times: bool,
    begun: bool,
}

impl<S: Read> JsonLinesAdapter<S> {
    pub(super) fn new(source: S, diagnostics: &ReadDiagnostics) -> JsonLinesAdapter<S> {
        JsonLinesAdapter {
            source,
            diagnostics: diagnostics.clone(),
            input: Vec::new(),
            offset: 0,
            ended: false,
            verbatim_bytes: 0,
            out: OutputLineBuffer {
                text: Vec::new(),
                consumed: 0,
                line: 1,
                has_shifted_lines: false,
            },
            line: 1,
            is_line_start: true,
            in_array: false,
            is_log: false,
            n_skipped_lines: 0,
            is_fast_path_enabled: true,
            has_one_object_per_line: true,
            is_passthrough: false,
            scan: ObjectScanner::default(),
            time_inserter: None,
            adds_times: true,
            begun: false,
        }
    }

    /// Disables synthetic timestamps.
    pub(super) fn without_synthetic_times(mut self) -> JsonLinesAdapter<S> {
        self.adds_times = false;
        self
    }

    /// Discards the processed input and reads more.
    fn fill(&mut self) -> io::Result<()> {
        self.input.drain(..self.offset);
        self.offset = 0;
        self.ended = !read_next_chunk(&mut self.source, &mut self.input)?;
        Ok(())
    }

    /// Fast path for input that already has one object per line: reads straight into `buffer`, to
    /// avoid a copy. Returns the number of bytes, or 0 if the input needs reformatting or has
    /// ended.
    fn read_lines_without_reformatting(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let kept = self.input.len() - self.offset;
        let is_plain = self.begun
            && self.has_one_object_per_line
            && self.is_fast_path_enabled
            && self.is_line_start
            && self.out.line == self.line
            && !(self.in_array || self.is_passthrough || self.ended);
        if !is_plain || buffer.len() < DIRECT_BYTES_MIN.max(2 * kept) {
            return Ok(0);
        }
        let count = loop {
            match self.source.read(&mut buffer[kept..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other?,
            }
        };
        buffer[..kept].copy_from_slice(&self.input[self.offset..]);
        self.ended = count == 0;
        let (bytes, lines, has_floats) = measure_json_lines_prefix(&buffer[..kept + count]);
        self.has_one_object_per_line = bytes > 0;
        self.is_fast_path_enabled = !has_floats;
        self.line += lines;
        self.out.line += lines;
        // Keep the remainder, to be scanned again once its line is complete.
        self.scan = ObjectScanner::default();
        self.offset = 0;
        self.input.clear();
        self.input.extend_from_slice(&buffer[bytes..kept + count]);
        Ok(bytes)
    }

    /// Processes the next object, separator or run of lines. Returns `false` if more input is
    /// needed.
    fn process_next(&mut self) -> bool {
        let Some(&byte) = self.input.get(self.offset) else { return false };
        if self.is_passthrough {
            self.verbatim_bytes = self.input.len() - self.offset;
            return true;
        }
        if self.is_fast_path_enabled && self.is_line_start && !self.in_array && self.begun {
            let (bytes, lines, has_floats) = measure_json_lines_prefix(&self.input[self.offset..]);
            self.is_fast_path_enabled = !has_floats;
            if bytes > 0 {
                // Discard any partial scan made before the line was complete.
                self.scan = ObjectScanner::default();
                self.out.pad_to_line(self.line);
                self.verbatim_bytes = bytes;
                self.line += lines;
                self.out.line += lines;
                return true;
            }
        }
        match byte {
            b'\n' => {
                self.offset += 1;
                self.line += 1;
                self.is_line_start = true;
                true
            }
            b',' | b' ' | b'\t' | b'\r' => {
                self.offset += 1;
                true
            }
            b']' if self.in_array => {
                self.offset += 1;
                self.in_array = false;
                true
            }
            b'{' => self.process_object(),
            _ => self.process_non_object(),
        }
    }

    /// Processes text between objects. Returns `false` if more input is needed.
    fn process_non_object(&mut self) -> bool {
        let rest = &self.input[self.offset..];
        let Some(length) = memchr::memchr(b'\n', rest).or(self.ended.then_some(rest.len())) else {
            if rest.len() > LINE_BYTES_MAX {
                self.is_passthrough = true;
            }
            return self.is_passthrough;
        };
        match classify_non_object_text(&rest[..length], self.is_line_start) {
            NonObjectText::ArrayStart => {
                self.in_array = true;
                self.offset += 1;
            }
            NonObjectText::Invisible(bytes) => self.offset += bytes,
            NonObjectText::Comment => {
                let has_object = memchr::memmem::find(&rest[..length], b"{\"").is_some();
                let kind = if has_object {
                    SkippedLineKind::PossibleOperation
                } else {
                    SkippedLineKind::Comment
                };
                self.diagnostics.skip_line(self.line, kind);
                self.offset += length;
            }
            NonObjectText::Prefixed(bytes) => {
                if !self.is_log {
                    self.diagnostics.add_note(format!(
                        "line {} has the prefix `{}` before its `{{`; such prefixes were ignored \
                         on all lines",
                        self.line,
                        printable(String::from_utf8_lossy(&rest[..bytes]).trim(), SHOWN_CHARS_MAX)
                    ));
                }
                self.is_log = true;
                self.offset += bytes;
            }
            NonObjectText::LogLine if self.is_log || has_log_prefix(rest) => {
                self.n_skipped_lines += 1;
                let text = String::from_utf8_lossy(&rest[..length]);
                self.diagnostics.keep_unread_row(UnreadRow::from_text(self.line, &text));
                self.offset += length;
            }
            NonObjectText::LogLine | NonObjectText::Broken if !self.is_line_start => {
                let shown = printable(&String::from_utf8_lossy(&rest[..length]), SHOWN_CHARS_MAX);
                self.reject(format!("unexpected `{shown}` after the JSON object"));
            }
            NonObjectText::LogLine | NonObjectText::Broken => {
                let line = rest[..length].to_vec();
                self.offset += length;
                self.out.write_at_line(&line, self.line, true);
            }
        }
        true
    }

    /// Processes the object that starts at `offset`. Returns `false` if more input is needed.
    fn process_object(&mut self) -> bool {
        let rest = &self.input[self.offset..];
        match self.scan.continue_scan(rest) {
            ObjectScanStatus::Unfinished if !self.ended && rest.len() <= LINE_BYTES_MAX => {
                return false;
            }
            ObjectScanStatus::Unfinished => {
                self.process_unterminated_object();
                return true;
            }
            ObjectScanStatus::Complete => {}
        }
        let scan = std::mem::take(&mut self.scan);
        let object = &rest[..scan.length];
        // A line that lost its closing brace may appear to be closed by a later line.
        if scan.lines > 0
            && serde_json::from_slice::<IgnoredAny>(&replace_non_finite(object)).is_err()
        {
            self.pass_line_through();
            return true;
        }
        let mut object = scan.to_single_line(object);
        if !self.begun {
            if self.adds_times {
                self.time_inserter =
                    TimestampInserter::from_first_object(&object, &self.diagnostics);
            }
            self.is_fast_path_enabled =
                self.time_inserter.is_none() && !scan.has_floats && !scan.has_colours;
        }
        self.begun = true;
        if let Some(untimed) = &mut self.time_inserter {
            match untimed.insert_time(&object) {
                Ok(timed) => object = timed.into(),
                Err(message) => {
                    self.reject(message);
                    return true;
                }
            }
        }
        let line = self.line;
        self.offset += scan.length;
        self.line += scan.lines;
        self.is_line_start = false;
        self.out.write_at_line(&object, line, true);
        true
    }

    /// Handles an object that is cut off by the end of the file, or that is never closed.
    fn process_unterminated_object(&mut self) {
        let scan = std::mem::take(&mut self.scan);
        let rest = self.input[self.offset..].trim_ascii_end();
        let is_cut = serde_json::from_slice::<IgnoredAny>(&replace_non_finite(rest))
            .is_err_and(|error| error.is_eof() || scan.lines == 0);
        // An object that contains a second operation is malformed rather than truncated.
        let operations = [&b"\"type\""[..], b"\"proc\"", b"\"ClientId\""]
            .map(|name| memchr::memmem::find_iter(rest, name).count());
        if !self.ended || !is_cut || operations.iter().any(|count| *count > 1) {
            self.pass_line_through();
            return;
        }
        let fragment = scan.to_single_line(rest).into_owned();
        self.offset = self.input.len();
        self.out.write_at_line(&fragment, self.line, false);
    }

    /// Copies the current line to the output unchanged. Used for a malformed object, so that the
    /// history parser reports the syntax error.
    fn pass_line_through(&mut self) {
        let rest = &self.input[self.offset..];
        let length = memchr::memchr(b'\n', rest).unwrap_or(rest.len());
        let line = rest[..length].to_vec();
        self.offset += length;
        self.out.write_at_line(&line, self.line, true);
    }

    /// Rejects the file with a JSON error at the current line.
    fn reject(&mut self, message: String) {
        self.diagnostics.set_fatal_error(HistoryReadError {
            line: self.line,
            column: None,
            operation: None,
            kind: ReadErrorKind::Json(message),
        });
        self.is_passthrough = true;
    }

    /// Finishes at end of file: adds blank lines so that the output has as many lines as the input,
    /// and reports notes such as the number of skipped lines.
    fn finish(&mut self) {
        self.out.pad_to_line(self.line);
        if std::mem::take(&mut self.out.has_shifted_lines) {
            self.diagnostics.add_note(
                "some lines contain several operations; reported line numbers count each \
                     operation as a separate line",
            );
        }
        if self.in_array {
            self.in_array = false;
            self.diagnostics.add_note("the file is truncated: its JSON array is never closed");
        }
        if self.n_skipped_lines > 0 {
            let lines = if self.n_skipped_lines == 1 { "line" } else { "lines" };
            self.diagnostics.add_note(format!(
                "ignored {} log {lines} without a JSON object",
                self.n_skipped_lines
            ));
            self.n_skipped_lines = 0;
        }
    }
}

impl<S: Read> Read for JsonLinesAdapter<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            // Buffered output precedes any lines that are passed through.
            let written = self.out.drain_into(buffer);
            if written > 0 {
                return Ok(written);
            }
            if self.verbatim_bytes > 0 {
                let count = buffer.len().min(self.verbatim_bytes);
                buffer[..count].copy_from_slice(&self.input[self.offset..][..count]);
                self.offset += count;
                self.verbatim_bytes -= count;
                return Ok(count);
            }
            let count = self.read_lines_without_reformatting(buffer)?;
            if count > 0 {
                return Ok(count);
            }
            while self.out.text.len() < WRITE_BYTES && self.verbatim_bytes == 0 {
                if self.process_next() {
                    continue;
                }
                if self.ended {
                    self.finish();
                    if self.out.text.is_empty() {
                        return Ok(0);
                    }
                    break;
                }
                self.fill()?;
            }
        }
    }
}
