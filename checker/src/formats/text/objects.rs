//! JSON objects in any arrangement, as one object a line.
//!
//! One array or many objects, an object on one line or on twenty, with comments between them,
//! behind the time stamps of `kubectl logs` or the names of `docker compose logs`: each object
//! comes out on the line on which it begins, and blank lines stand for the others. Lines that are
//! plain already are handed on as they are.
//!
//! What is broken stays broken, so that the reader refuses it with its line. Only where the file
//! ends within its last object is the fragment handed on without a line end, by which readers know
//! a cut line.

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

/// Bytes written before they are handed on.
const WRITE_BYTES: usize = 256 << 10;

/// The shortest buffer that is read into without a detour.
const DIRECT_BYTES_MIN: usize = if cfg!(test) { 1 } else { 16 << 10 };

/// Longest piece of the file in a message, in characters.
const SHOWN_CHARS_MAX: usize = 40;

/// Lines that were written.
struct Out {
    text: Vec<u8>,
    given: usize,
    /// The number of the next one.
    line: u64,
    /// Whether a line stands behind its place in the file.
    has_moved: bool,
}

impl Out {
    /// Blank lines up to this one.
    fn pad(&mut self, line: u64) {
        while self.line < line {
            self.text.push(b'\n');
            self.line += 1;
        }
    }

    /// Writes a line in the place of a line of the file.
    fn write(&mut self, text: &[u8], line: u64, has_end: bool) {
        self.pad(line);
        self.has_moved |= self.line > line;
        self.text.extend_from_slice(text);
        if has_end {
            self.text.push(b'\n');
            self.line += 1;
        }
    }

    /// Gives what was not given yet.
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

/// A source of JSON objects as a source of lines.
pub(super) struct Objects<S> {
    source: S,
    findings: Findings,
    /// What was read, and how much of it was taken.
    input: Vec<u8>,
    place: usize,
    ended: bool,
    /// Bytes of `input` from `place` on that are plain lines.
    plain: usize,
    out: Out,
    /// The line of the file at `place`, from 1.
    line: u64,
    /// Whether nothing but white space stands before `place` on its line.
    is_line_start: bool,
    in_array: bool,
    /// Whether an object stood behind a prefix: then the file is a log, and lines without an object
    /// are the log's own.
    is_log: bool,
    passed_over: u64,
    /// Whether whole lines can be handed on unseen.
    may_be_plain: bool,
    /// Whether the file had nothing else since its first object.
    was_plain: bool,
    /// Whether the rest is handed on as it is, for the reader to refuse.
    gave_up: bool,
    scan: Scan,
    untimed: Option<Untimed>,
    /// Whether objects without a time get one.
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

    /// Gives no object a time that it does not have.
    pub(super) fn unchanged(mut self) -> Objects<S> {
        self.gives_times = false;
        self
    }

    /// Reads on; what was taken makes room.
    fn fill(&mut self) -> io::Result<()> {
        self.input.drain(..self.place);
        self.place = 0;
        self.ended = !read_more(&mut self.source, &mut self.input)?;
        Ok(())
    }

    /// Reads plain lines where they are wanted, so that nothing is copied. Returns how many bytes
    /// they are; 0 if something else comes, or nothing.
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
        // The rest is looked at again once its line is whole.
        self.scan = Scan::default();
        self.place = 0;
        self.input.clear();
        self.input.extend_from_slice(&into[bytes..kept + count]);
        Ok(bytes)
    }

    /// Takes up the next thing of the file; `false` if more of it must be read first.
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
                // An object may have been looked at before its line was whole.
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

    /// What stands between objects.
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

    /// The object that begins at `place`.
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
        // A line that lost its end may be closed by a later one.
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

    /// The file ends within an object, or the object never does.
    fn fragment(&mut self) {
        let scan = std::mem::take(&mut self.scan);
        let rest = self.input[self.place..].trim_ascii_end();
        let is_cut = serde_json::from_slice::<IgnoredAny>(rest)
            .is_err_and(|error| error.is_eof() || scan.lines == 0);
        // An object that holds a second operation lost its own end long before.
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

    /// Hands on the line at `place` as it is: it holds an object that is broken.
    fn first_line(&mut self) {
        let rest = &self.input[self.place..];
        let length = memchr::memchr(b'\n', rest).unwrap_or(rest.len());
        let line = rest[..length].to_vec();
        self.place += length;
        self.out.write(&line, self.line, true);
    }

    /// Refuses the object that was just taken.
    fn refuse(&mut self, message: String) {
        self.findings.refuse(ReadError {
            line: self.line,
            column: None,
            operation: None,
            kind: ReadErrorKind::Json(message),
        });
        self.gave_up = true;
    }

    /// What can be said once everything was taken.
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
            // What was written stands before the plain lines behind it.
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
