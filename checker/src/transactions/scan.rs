//! Reads transactions from lines as Jepsen and Squall write them, as fast as the bytes come.
//!
//! It knows one shape: one operation each line, in EDN or in JSON, and nothing but transactions and
//! what a nemesis says. At the first line of another shape it gives up, and the history is read by
//! [`formats`](crate::formats), which knows everything and takes longer.

mod aside;
mod clock;
mod cursor;
mod written;

use std::io::{self, BufRead};

use rustc_hash::{FxHashMap, FxHashSet};

pub(crate) use self::aside::Aside;
use self::clock::Clock;
use self::cursor::{Cursor, Word};
use self::written::Written;
use super::data::{Builder, Ended, Key, Outcome, Refused, Seen, Transactions, Value};
use crate::sorting::LightSort as _;

/// Parses the transactions of a file, or returns `None` if the fast parser does not support its
/// format. `starts_empty` declares that the store was initially empty.
///
/// # Errors
/// Fails if the source cannot be read.
pub fn scan(
    source: impl BufRead,
    begins_empty: bool,
) -> io::Result<Option<Result<Transactions, Refused>>> {
    Ok(scan_lines(source, begins_empty)?.map(|read| read.map(|scanned| scanned.transactions)))
}

/// The transactions of a scanned file, and whether their timestamps have ties.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Scanned {
    /// The transactions, in invocation order.
    pub transactions: Transactions,
    /// Whether a completion and the next invocation have the same timestamp, so that only line
    /// order separates them.
    pub has_ties: bool,
}

/// Like [`scan`], but also reports whether timestamps have ties.
///
/// # Errors
/// Fails if the source cannot be read.
pub fn scan_lines(
    mut source: impl BufRead,
    begins_empty: bool,
) -> io::Result<Option<Result<Scanned, Refused>>> {
    let mut scan = Scan::of_file(begins_empty);
    let mut line = Vec::new();
    while source.read_until(b'\n', &mut line)? > 0 {
        if scan.line(&line).is_none() {
            return Ok(None);
        }
        line.clear();
    }
    let has_ties = scan.has_ties();
    Ok(scan.finish().map(|read| read.map(|transactions| Scanned { transactions, has_ties })))
}

/// The latest invocation of a process, and whether it is still pending.
#[derive(Debug, Clone)]
struct Open {
    invoked_ns: u64,
    line: u32,
    /// The invocation's value, as written in the file.
    asked: Vec<u8>,
    /// Hash of the values to be written; `None` if the request is only a name such as `:read`.
    written: Option<Written>,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    Open,
    /// The process had an indeterminate outcome and invokes nothing further.
    Retired,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Scan {
    builder: Builder,
    open: FxHashMap<u64, Open>,
    lines: u32,
    clock: Clock,
    /// Whether the file is EDN; `None` before the first operation.
    is_edn: Option<bool>,
    /// The closing bracket that is expected, if the operations are wrapped in a list.
    closer: Option<u8>,
    is_closed: bool,
    /// The `:index` of the previous EDN line; the outer `None` means that there was no line yet.
    last_index: Option<Option<u64>>,
    /// Collects nemesis events and errors, if the caller asked for them.
    aside: Option<Aside>,
    /// The keys from which an empty list was read.
    empty: FxHashSet<Key>,
    list: Vec<Value>,
    name: String,
    /// Hash of the values that the most recently parsed transaction wrote.
    written: Written,
}

/// The fields of one history line.
#[derive(Default)]
struct Line<'l> {
    kind: Option<&'l [u8]>,
    process: Option<u64>,
    is_named_process: bool,
    time: Option<u64>,
    index: Option<u64>,
    f: Option<&'l [u8]>,
    value: Option<&'l [u8]>,
    error: Option<&'l [u8]>,
    /// Whether the value has already been parsed into the builder.
    is_taken: bool,
    /// Hash of the written values, if the value was already validated as a transaction.
    checked: Option<Written>,
}

impl Scan {
    /// Creates a scanner for a history file.
    pub(crate) fn of_file(begins_empty: bool) -> Scan {
        let mut scan = Scan::default();
        if begins_empty {
            scan.builder.begins_empty();
        }
        scan
    }

    /// Creates a scanner for lines in the order of a recorder's queue, for a store that starts
    /// empty.
    pub(super) fn of_queue() -> Scan {
        let mut scan = Scan::of_file(true);
        scan.clock.is_queue = true;
        scan
    }

    /// Makes the scanner also collect nemesis events and errors.
    pub(crate) fn with_aside(self) -> Scan {
        Scan { aside: Some(Aside::default()), ..self }
    }

    /// Returns the collected nemesis events and errors, and stops collecting.
    pub(crate) fn take_aside(&mut self) -> Aside {
        self.aside.take().unwrap_or_default()
    }

    /// Returns the number of completed transactions.
    pub(super) fn n_ended(&self) -> usize {
        self.builder.len()
    }

    /// Returns the number of lines consumed so far.
    pub(crate) fn n_lines(&self) -> u32 {
        self.lines
    }

    /// Returns whether the file has turned out to be EDN rather than JSON.
    pub(crate) fn is_edn(&self) -> bool {
        self.is_edn == Some(true)
    }

    /// Returns whether a completion and the next invocation had the same timestamp.
    pub(crate) fn has_ties(&self) -> bool {
        self.clock.has_ties
    }

    /// Parses one line. Returns `None` if the fast parser does not support it.
    pub(crate) fn line(&mut self, bytes: &[u8]) -> Option<()> {
        self.lines = self.lines.checked_add(1)?;
        let Some(mut cursor) = self.begin(bytes)? else { return Some(()) };
        let mut line = Line::default();
        let mut is_first = true;
        while cursor.has_more(is_first, b'}')? {
            is_first = false;
            self.field(&mut cursor, &mut line)?;
        }
        if self.closer.is_some() && cursor.next() == self.closer {
            cursor.at += 1;
            self.is_closed = true;
        }
        if !cursor.is_at_end() {
            return None;
        }
        self.operation(&line, bytes)
    }

    /// Returns a cursor just past the opening brace of the line's operation, or `Some(None)` if the
    /// line has no operation.
    fn begin<'l>(&mut self, bytes: &'l [u8]) -> Option<Option<Cursor<'l>>> {
        let is_edn = self.is_edn.unwrap_or_default();
        let mut cursor = Cursor::new(bytes, is_edn);
        let Some(mut first) = cursor.next() else { return Some(None) };
        if self.is_edn.is_none() && matches!(first, b'[' | b'(') {
            self.closer = Some(if first == b'[' { b']' } else { b')' });
            cursor.at += 1;
            first = match cursor.next() {
                Some(next) => next,
                None => return Some(None),
            };
        } else if self.closer == Some(first) && !self.is_closed {
            cursor.at += 1;
            self.is_closed = true;
            return cursor.is_at_end().then_some(None);
        }
        if first != b'{' || self.is_closed {
            return None;
        }
        cursor.at += 1;
        let is_keyword = cursor.next()? == b':';
        cursor.is_edn = *self.is_edn.get_or_insert(is_keyword);
        // A JSON array of operations is converted to plain lines before it reaches the scanner.
        let is_known = cursor.is_edn == is_keyword && (is_keyword || self.closer.is_none());
        is_known.then_some(Some(cursor))
    }

    fn field<'l>(&mut self, cursor: &mut Cursor<'l>, line: &mut Line<'l>) -> Option<()> {
        let name = cursor.name()?;
        if !cursor.is_edn {
            cursor.expect(b':')?;
        }
        let next = cursor.next()?;
        // A duplicate field is an error, which the general parser reports.
        match name {
            b"type" if line.kind.is_none() => line.kind = Some(cursor.name()?),
            b"f" if line.f.is_none() => line.f = Some(cursor.name()?),
            b"time" if line.time.is_none() => line.time = Some(cursor.number()?),
            b"index" if line.index.is_none() => line.index = Some(cursor.number()?),
            b"process" if line.process.is_none() && !line.is_named_process => {
                if next.is_ascii_digit() {
                    line.process = Some(cursor.number()?);
                } else {
                    line.is_named_process = matches!(cursor.name()?, b"nemesis" | b"harness");
                    line.is_named_process.then_some(())?;
                }
            }
            b"value" if line.value.is_none() && !line.is_taken => {
                let is_txn = line.f == Some(b"txn");
                if is_txn && line.kind == Some(b"ok") {
                    self.steps(cursor, true)?;
                    line.is_taken = true;
                } else if is_txn && line.kind.is_some() && next == b'[' {
                    let begin = cursor.at;
                    line.checked = Some(check(cursor)?);
                    line.value = Some(&cursor.bytes[begin..cursor.at]);
                } else {
                    line.value = Some(cursor.skip()?);
                }
            }
            b"error" if line.error.is_none() => line.error = Some(cursor.skip()?),
            b"node" if !cursor.is_edn => drop(cursor.name()?),
            // Only live runs have this field.
            b"link" if self.clock.is_queue => drop(cursor.skip()?),
            // Nemesis events may have arbitrary fields.
            _ if line.is_named_process => drop(cursor.skip()?),
            _ => return None,
        }
        Some(())
    }

    fn operation(&mut self, line: &Line<'_>, bytes: &[u8]) -> Option<()> {
        let is_edn = self.is_edn();
        // The `:index` field defines the order in EDN, so it must increase from line to line.
        if is_edn && !self.clock.is_queue {
            let last = self.last_index.replace(line.index);
            let is_next = last.is_none_or(|last| last.is_some() == line.index.is_some())
                && (line.index.is_none() || last.is_none_or(|last| last < line.index));
            is_next.then_some(())?;
        }
        if line.is_named_process {
            (line.kind? == b"info").then_some(())?;
            let time_ns = match is_edn {
                true => self.clock.time_ns(line.time, true)?,
                false => line.time.unwrap_or_default(),
            };
            let number = self.lines;
            if let Some(aside) = &mut self.aside {
                aside.marks.push((number, time_ns, bytes.to_vec()));
            }
            return Some(());
        }
        (line.f? == b"txn").then_some(())?;
        let time_ns = self.clock.time_ns(line.time, is_edn)?;
        let (process, number) = (line.process?, self.lines);
        if line.kind? == b"invoke" {
            let written = self.check_asked(line)?;
            self.clock.has_ties |= self.clock.ended_ns == Some(time_ns);
            let open = self.open.entry(process).or_insert_with(|| Open {
                invoked_ns: 0,
                line: 0,
                asked: Vec::new(),
                written: None,
                state: State::Idle,
            });
            (open.state == State::Idle && line.error.is_none()).then_some(())?;
            open.asked.clear();
            open.asked.extend_from_slice(line.value?);
            open.written = written;
            (open.invoked_ns, open.line, open.state) = (time_ns, number, State::Open);
            return Some(());
        }
        let (outcome, state) = match line.kind? {
            b"ok" => (Outcome::Ok, State::Idle),
            b"fail" => (Outcome::Fail, State::Idle),
            b"info" => (Outcome::Unknown, State::Retired),
            _ => return None,
        };
        let open = self.open.get_mut(&process).filter(|open| open.state == State::Open)?;
        open.state = state;
        let (invoked_ns, lines, asked) = (open.invoked_ns, [open.line, number], open.written);
        if outcome != Outcome::Unknown {
            self.clock.ended_ns = Some(time_ns);
        }
        if outcome != Outcome::Ok {
            let asked = std::mem::take(&mut open.asked);
            line.value.map_or(Some(None), |_| self.check_asked(line))?;
            self.steps(&mut Cursor::new(&asked, is_edn), false)?;
        } else if !line.is_taken {
            let mut cursor = Cursor::new(line.value?, is_edn);
            self.steps(&mut cursor, true)?;
            cursor.is_at_end().then_some(())?;
        }
        // Leave it to the general parser if the response writes other values than the request.
        (self.clock.is_queue || asked.is_none_or(|asked| asked == self.written)).then_some(())?;
        if let (Some(aside), Some(error)) = (&mut self.aside, line.error) {
            aside.keep_error(number, error);
        }
        self.builder.end(Ended { process, invoked_ns, returned_ns: time_ns, lines, outcome });
        Some(())
    }

    /// Validates the value of an invocation and returns the hash of its writes. The value may be
    /// just a name such as `:read`, whose operations are known only on success.
    fn check_asked(&self, line: &Line<'_>) -> Option<Option<Written>> {
        if line.checked.is_some() {
            return Some(line.checked);
        }
        let mut cursor = Cursor::new(line.value?, self.is_edn());
        let written = match cursor.next()? {
            b'[' => Some(check(&mut cursor)?),
            _ => matches!(cursor.word()?, Word::Text(_) | Word::Keyword(_)).then_some(None)?,
        };
        cursor.is_at_end().then_some(written)
    }

    /// Parses the micro-operations of a transaction into the builder, skipping reads unless
    /// `with_reads` is set.
    fn steps(&mut self, cursor: &mut Cursor<'_>, with_reads: bool) -> Option<()> {
        self.written = Written::default();
        cursor.expect(b'[')?;
        let mut is_first = true;
        while cursor.has_more(is_first, b']')? {
            is_first = false;
            let what = begin_step(cursor)?;
            let key = self.key(key(cursor.word()?)?)?;
            cursor.has_more(false, b']')?.then_some(())?;
            match what {
                b"append" | b"w" | b"write" => {
                    let word = cursor.word()?;
                    self.written.add(word);
                    let value = self.value(word)?;
                    match what {
                        b"append" => self.builder.append(key, value),
                        _ => self.builder.write(key, value),
                    }
                }
                b"r" | b"read" if !with_reads => drop(cursor.skip()?),
                b"r" | b"read" => self.read(key, cursor)?,
                _ => return None,
            }
            (!cursor.has_more(false, b']')?).then_some(())?;
        }
        Some(())
    }

    fn key(&mut self, word: Word<'_>) -> Option<Key> {
        if let Word::Number(_, digits) = word {
            return Some(self.builder.key(std::str::from_utf8(digits).ok()?));
        }
        self.name(word)?;
        Some(self.builder.key(&self.name))
    }

    /// Stores a string or keyword in `self.name` as a JSON string. EDN keywords keep their colon.
    fn name(&mut self, word: Word<'_>) -> Option<()> {
        let (begin, name) = match word {
            Word::Text(name) => ("\"", name),
            Word::Keyword(name) => ("\":", name),
            Word::Nothing | Word::Number(..) => return None,
        };
        self.name.clear();
        self.name.push_str(begin);
        self.name.push_str(std::str::from_utf8(name).ok()?);
        self.name.push('"');
        Some(())
    }

    fn value(&mut self, word: Word<'_>) -> Option<Value> {
        if let Word::Number(number, _) = word {
            return Some(
                Value::small(number).unwrap_or_else(|| self.builder.value(&number.to_string())),
            );
        }
        self.name(word)?;
        Some(self.builder.value(&self.name))
    }

    fn read(&mut self, key: Key, cursor: &mut Cursor<'_>) -> Option<()> {
        if cursor.next()? != b'[' {
            match cursor.word()? {
                Word::Nothing => self.builder.read(key, Seen::Nothing),
                word => {
                    let value = self.value(word)?;
                    self.builder.read(key, Seen::Value(value));
                }
            }
            return Some(());
        }
        cursor.at += 1;
        self.list.clear();
        cursor.small_numbers(&mut self.list);
        let mut has_more = !self.list.is_empty() || cursor.has_more(true, b']')?;
        while has_more {
            let value = self.value(cursor.word()?)?;
            self.list.push(value);
            has_more = cursor.has_more(false, b']')?;
        }
        if self.list.is_empty() {
            self.empty.insert(key);
        }
        self.builder.read(key, Seen::List(&self.list));
        Some(())
    }

    /// Returns the history, or `None` if the file is empty, truncated or needs the general parser.
    pub(crate) fn finish(mut self) -> Option<Result<Transactions, Refused>> {
        if self.closer.is_some() && !self.is_closed {
            return None;
        }
        let mut open: Vec<(u64, Open)> =
            self.open.drain().filter(|(_, open)| open.state == State::Open).collect();
        open.light_sort_by_key(|(_, open)| open.line);
        for (process, open) in open {
            self.steps(&mut Cursor::new(&open.asked, self.is_edn()), false)?;
            self.builder.end(Ended {
                process,
                invoked_ns: open.invoked_ns,
                returned_ns: u64::MAX,
                lines: [open.line, 0],
                outcome: Outcome::Unknown,
            });
        }
        // In a register, an empty list differs from null, which this parser cannot represent.
        if self.builder.writes_any_of(&self.empty) {
            return None;
        }
        // An empty file has no recognisable format.
        self.clock.has_times.map(|_| self.builder.finish())
    }
}

/// Validates and skips the micro-operations of a transaction. Returns the hash of its writes.
fn check(cursor: &mut Cursor<'_>) -> Option<Written> {
    let mut written = Written::default();
    cursor.expect(b'[')?;
    let mut is_first = true;
    while cursor.has_more(is_first, b']')? {
        is_first = false;
        let what = begin_step(cursor)?;
        matches!(what, b"append" | b"w" | b"write" | b"r" | b"read").then_some(())?;
        key(cursor.word()?)?;
        cursor.has_more(false, b']')?.then_some(())?;
        if cursor.next()? == b'[' {
            // A read's result is not known yet, but some clients send an empty list as a
            // placeholder.
            cursor.at += 1;
            (!cursor.has_more(true, b']')?).then_some(())?;
        } else if matches!(what, b"r" | b"read") {
            cursor.word()?;
        } else {
            written.add(cursor.word()?);
        }
        (!cursor.has_more(false, b']')?).then_some(())?;
    }
    Some(written)
}

/// Parses the start of a micro-operation and returns its function, leaving the cursor at the key.
fn begin_step<'l>(cursor: &mut Cursor<'l>) -> Option<&'l [u8]> {
    cursor.expect(b'[')?;
    cursor.has_more(true, b']')?.then_some(())?;
    let what = cursor.name()?;
    cursor.has_more(false, b']')?.then_some(what)
}

/// Returns `token` if it is a valid key, which null is not.
fn key(word: Word<'_>) -> Option<Word<'_>> {
    (word != Word::Nothing).then_some(word)
}
