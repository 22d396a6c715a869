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

pub(in crate::formats) use self::lines::has_prefix;
use self::lines::{Line, kind_of, plain_lines};
pub(in crate::formats) use self::numbers::whole;
use self::scan::{Scan, Scanned};
use self::untimed::Untimed;
use super::{Findings, read_more};
use crate::escape::visible;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::read::LINE_BYTES_MAX;

/// Number of output bytes to buffer before returning them.
const WRITE_BYTES: usize = 256 << 10;

/// Smallest caller's buffer that is filled directly, bypassing the input buffer.
const DIRECT_BYTES_MIN: usize = if cfg!(test) { 1 } else { 16 << 10 };

/// Maximum length of an excerpt from the file in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// Reformatted lines that wait to be read.
struct Out {
    text: Vec<u8>,
    given: usize,
    /// Number of the next output line.
    line: u64,
    /// Whether some object was emitted on a later line than in the file.
    has_moved: bool,
}

impl Out {
    /// Appends blank lines until the next output line is `line`.
    fn pad(&mut self, line: u64) {
        while self.line < line {
            self.text.push(b'\n');
            self.line += 1;
        }
    }

    /// Appends `text` at its original line number, or as soon after it as possible.
    fn write(&mut self, text: &[u8], line: u64, has_end: bool) {
        self.pad(line);
        self.has_moved |= self.line > line;
        self.text.extend_from_slice(text);
        if has_end {
            self.text.push(b'\n');
            self.line += 1;
        }
    }

    /// Moves pending output into `buffer`, and returns the number of bytes moved.
    fn give(&mut self, into: &mut [u8]) -> usize {
        let count = into.len().min(self.text.len() - self.given);
        into[..count].copy_from_slice(&self.text[self.given..][..count]);
        self.given += count;
        if self.given == self.text.len() {
            self.text.clear();
            self.given = 0;
        }
        count
    }
}

/// A reader that reformats a stream of JSON objects as one object per line.
pub(super) struct Objects<S> {
    source: S,
    findings: Findings,
    /// Buffered input. The bytes before `offset` are already processed.
    input: Vec<u8>,
    place: usize,
    ended: bool,
    /// Number of bytes from `offset` on that can be passed through unchanged.
    plain: usize,
    out: Out,
    /// Line number at `offset`, starting at 1.
    line: u64,
    /// Whether only white space precedes `offset` on its line.
    is_line_start: bool,
    in_array: bool,
    /// Whether some object had a prefix. The file is then a log, and lines without an object are
    /// skipped.
    is_log: bool,
    passed_over: u64,
    /// Whether one-object lines may be passed through without being scanned.
    may_be_plain: bool,
    /// Whether the file has had only one-object lines since its first object.
    was_plain: bool,
    /// Whether the rest of the input is passed on unchanged, for the reader to reject.
    gave_up: bool,
    scan: Scan,
    untimed: Option<Untimed>,
    /// Whether objects without a timestamp get a synthetic one.
    gives_times: bool,
    begun: bool,
}

impl<S: Read> Objects<S> {
    pub(super) fn new(source: S, findings: &Findings) -> Objects<S> {
        Objects {
            source,
            findings: findings.clone(),
            input: Vec::new(),
            place: 0,
            ended: false,
            plain: 0,
            out: Out { text: Vec::new(), given: 0, line: 1, has_moved: false },
            line: 1,
            is_line_start: true,
            in_array: false,
            is_log: false,
            passed_over: 0,
            may_be_plain: true,
            was_plain: true,
            gave_up: false,
            scan: Scan::default(),
            untimed: None,
            gives_times: true,
            begun: false,
        }
    }

    /// Disables synthetic timestamps.
    pub(super) fn unchanged(mut self) -> Objects<S> {
        self.gives_times = false;
        self
    }

    /// Discards the processed input and reads more.
    fn fill(&mut self) -> io::Result<()> {
        self.input.drain(..self.place);
        self.place = 0;
        self.ended = !read_more(&mut self.source, &mut self.input)?;
        Ok(())
    }

    /// Reads one-object lines directly into the caller's buffer, to avoid a copy. Returns their
    /// length, or 0 if the fast path does not apply or the input has ended.
    fn read_plain(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let kept = self.input.len() - self.place;
        let is_plain = self.begun
            && self.was_plain
            && self.may_be_plain
            && self.is_line_start
            && self.out.line == self.line
            && !(self.in_array || self.gave_up || self.ended);
        if !is_plain || into.len() < DIRECT_BYTES_MIN.max(2 * kept) {
            return Ok(0);
        }
        let count = loop {
            match self.source.read(&mut into[kept..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other?,
            }
        };
        into[..kept].copy_from_slice(&self.input[self.place..]);
        self.ended = count == 0;
        let (bytes, lines, has_floats) = plain_lines(&into[..kept + count]);
        self.was_plain = bytes > 0;
        self.may_be_plain = !has_floats;
        self.line += lines;
        self.out.line += lines;
        // Keep the remainder, to be scanned again once its line is complete.
        self.scan = Scan::default();
        self.place = 0;
        self.input.clear();
        self.input.extend_from_slice(&into[bytes..kept + count]);
        Ok(bytes)
    }

    /// Processes the next object, separator or run of lines. Returns `false` if more input is
    /// needed.
    fn step(&mut self) -> bool {
        let Some(&byte) = self.input.get(self.place) else { return false };
        if self.gave_up {
            self.plain = self.input.len() - self.place;
            return true;
        }
        if self.may_be_plain && self.is_line_start && !self.in_array && self.begun {
            let (bytes, lines, has_floats) = plain_lines(&self.input[self.place..]);
            self.may_be_plain = !has_floats;
            if bytes > 0 {
                // Discard any partial scan made before the line was complete.
                self.scan = Scan::default();
                self.out.pad(self.line);
                self.plain = bytes;
                self.line += lines;
                self.out.line += lines;
                return true;
            }
        }
        match byte {
            b'\n' => {
                self.place += 1;
                self.line += 1;
                self.is_line_start = true;
                true
            }
            b',' | b' ' | b'\t' | b'\r' => {
                self.place += 1;
                true
            }
            b']' if self.in_array => {
                self.place += 1;
                self.in_array = false;
                true
            }
            b'{' => self.object(),
            _ => self.other(),
        }
    }

    /// Processes text between objects. Returns `false` if more input is needed.
    fn other(&mut self) -> bool {
        let rest = &self.input[self.place..];
        let Some(length) = memchr::memchr(b'\n', rest).or(self.ended.then_some(rest.len())) else {
            if rest.len() > LINE_BYTES_MAX {
                self.gave_up = true;
            }
            return self.gave_up;
        };
        match kind_of(&rest[..length], self.is_line_start) {
            Line::Array => {
                self.in_array = true;
                self.place += 1;
            }
            Line::Colour(bytes) => self.place += bytes,
            Line::Comment => {
                self.findings.note("comments were ignored");
                self.place += length;
            }
            Line::Prefixed(bytes) => {
                if !self.is_log {
                    self.findings.note(format!(
                        "line {} has the prefix `{}` before its `{{`; such prefixes were ignored \
                         on all lines",
                        self.line,
                        visible(String::from_utf8_lossy(&rest[..bytes]).trim(), SHOWN_CHARS_MAX)
                    ));
                }
                self.is_log = true;
                self.place += bytes;
            }
            Line::OfLog if self.is_log || has_prefix(rest) => {
                self.passed_over += 1;
                self.place += length;
            }
            Line::OfLog | Line::Broken if !self.is_line_start => {
                let shown = visible(&String::from_utf8_lossy(&rest[..length]), SHOWN_CHARS_MAX);
                self.refuse(format!("unexpected `{shown}` after the JSON object"));
            }
            Line::OfLog | Line::Broken => {
                let line = rest[..length].to_vec();
                self.place += length;
                self.out.write(&line, self.line, true);
            }
        }
        true
    }

    /// Processes the object that starts at `offset`. Returns `false` if more input is needed.
    fn object(&mut self) -> bool {
        let rest = &self.input[self.place..];
        match self.scan.go_on(rest) {
            Scanned::Unfinished if !self.ended && rest.len() <= LINE_BYTES_MAX => return false,
            Scanned::Unfinished => {
                self.fragment();
                return true;
            }
            Scanned::Whole => {}
        }
        let scan = std::mem::take(&mut self.scan);
        let object = &rest[..scan.length];
        // A line that lost its closing brace may appear to be closed by a later line.
        if scan.lines > 0 && serde_json::from_slice::<IgnoredAny>(object).is_err() {
            self.first_line();
            return true;
        }
        let mut object = scan.flat(object);
        if !self.begun {
            if self.gives_times {
                self.untimed = Untimed::of_first(&object, &self.findings);
            }
            self.may_be_plain = self.untimed.is_none() && !scan.has_floats && !scan.has_colours;
        }
        self.begun = true;
        if let Some(untimed) = &mut self.untimed {
            match untimed.timed(&object) {
                Ok(timed) => object = timed.into(),
                Err(message) => {
                    self.refuse(message);
                    return true;
                }
            }
        }
        let line = self.line;
        self.place += scan.length;
        self.line += scan.lines;
        self.is_line_start = false;
        self.out.write(&object, line, true);
        true
    }

    /// Handles an object that is cut off by the end of the file, or that is never closed.
    fn fragment(&mut self) {
        let scan = std::mem::take(&mut self.scan);
        let rest = self.input[self.place..].trim_ascii_end();
        let is_cut = serde_json::from_slice::<IgnoredAny>(rest)
            .is_err_and(|error| error.is_eof() || scan.lines == 0);
        // An object that contains a second operation is malformed rather than truncated.
        let operations = [&b"\"type\""[..], b"\"proc\"", b"\"ClientId\""]
            .map(|name| memchr::memmem::find_iter(rest, name).count());
        if !self.ended || !is_cut || operations.iter().any(|count| *count > 1) {
            self.first_line();
            return;
        }
        let fragment = scan.flat(rest).into_owned();
        self.place = self.input.len();
        self.out.write(&fragment, self.line, false);
    }

    /// Passes on the current line unchanged, so that the reader reports its malformed object.
    fn first_line(&mut self) {
        let rest = &self.input[self.place..];
        let length = memchr::memchr(b'\n', rest).unwrap_or(rest.len());
        let line = rest[..length].to_vec();
        self.place += length;
        self.out.write(&line, self.line, true);
    }

    /// Rejects the file with a JSON error at the current line.
    fn refuse(&mut self, message: String) {
        self.findings.refuse(ReadError {
            line: self.line,
            column: None,
            operation: None,
            kind: ReadErrorKind::Json(message),
        });
        self.gave_up = true;
    }

    /// Pads the output and adds the notes that are known only at end of file.
    fn finish(&mut self) {
        self.out.pad(self.line);
        if std::mem::take(&mut self.out.has_moved) {
            self.findings.note(
                "some lines contain several operations; reported line numbers count each \
                     operation as a separate line",
            );
        }
        if self.in_array {
            self.in_array = false;
            self.findings.note("the file is truncated: its JSON array is never closed");
        }
        if self.passed_over > 0 {
            let lines = if self.passed_over == 1 { "line" } else { "lines" };
            self.findings
                .note(format!("ignored {} log {lines} without a JSON object", self.passed_over));
            self.passed_over = 0;
        }
    }
}

impl<S: Read> Read for Objects<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            // Buffered output precedes any lines that are passed through.
            let written = self.out.give(into);
            if written > 0 {
                return Ok(written);
            }
            if self.plain > 0 {
                let count = into.len().min(self.plain);
                into[..count].copy_from_slice(&self.input[self.place..][..count]);
                self.place += count;
                self.plain -= count;
                return Ok(count);
            }
            let count = self.read_plain(into)?;
            if count > 0 {
                return Ok(count);
            }
            while self.out.text.len() < WRITE_BYTES && self.plain == 0 {
                if self.step() {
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
