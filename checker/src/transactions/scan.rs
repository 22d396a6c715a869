//! A fast parser for transaction histories in the line format of Jepsen and Squall.
//!
//! It accepts one operation per line, in EDN or JSON, and only transactions and nemesis events. At
//! the first line of any other shape it gives up, and the slower, general parsers in
//! [`formats`](crate::formats) read the history instead.

mod clock;
mod cursor;
mod extras;
mod write_hash;

use rustc_hash::{FxHashMap, FxHashSet};

use self::clock::ScanClock;
use self::cursor::{LineCursor, ScalarToken};
pub(crate) use self::extras::RawEventsAndErrors;
use self::write_hash::WriteHash;
use super::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnHistoryError, TxnKey, TxnReadResult,
    TxnValue,
};
use crate::sorting::LightSort as _;

/// The latest invocation of a process, and whether it is still pending.
#[derive(Debug, Clone)]
struct TxnInvocation {
    invoked_ns: u64,
    line: u32,
    /// The invocation's value, as written in the file.
    request: Vec<u8>,
    /// Hash of the values to be written; `None` if the request is only a name such as `:read`.
    written: Option<WriteHash>,
    state: ScannedProcessState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScannedProcessState {
    Idle,
    Pending,
    /// The process had an indeterminate outcome and invokes nothing further.
    Retired,
}

/// More numeric keys than this would not stay in the CPU cache.
const CACHED_KEYS_MAX: usize = 1 << 13;

#[derive(Debug, Clone, Default)]
pub(crate) struct TxnScanner {
    builder: TxnHistoryBuilder,
    /// The first keys that are numbers, which are faster to look up than their text.
    numeric_keys: FxHashMap<u64, TxnKey>,
    invocations: FxHashMap<u64, TxnInvocation>,
    lines: u32,
    clock: ScanClock,
    /// Whether the file is EDN; `None` before the first operation.
    is_edn: Option<bool>,
    /// The closing bracket that is expected, if the operations are wrapped in a list.
    closer: Option<u8>,
    is_closed: bool,
    /// The `:index` of the previous EDN line; the outer `None` means that there was no line yet.
    last_index: Option<Option<u64>>,
    /// Collects nemesis events and errors, if the caller asked for them.
    extras: Option<RawEventsAndErrors>,
    /// The keys from which an empty list was read.
    empty_list_keys: FxHashSet<TxnKey>,
    list: Vec<TxnValue>,
    name: String,
    /// Hash of the values that the most recently parsed transaction wrote.
    written: WriteHash,
}

/// The fields of one history line.
#[derive(Default)]
struct ScannedLine<'l> {
    kind: Option<&'l [u8]>,
    process: Option<u64>,
    is_named_process: bool,
    time: Option<u64>,
    index: Option<u64>,
    f: Option<&'l [u8]>,
    value: Option<&'l [u8]>,
    error: Option<&'l [u8]>,
    /// Whether the micro-operations in the line's `value` field have already been added to the
    /// history.
    is_value_parsed: bool,
    /// Hash of the values that the line's transaction writes; `None` if the line's value has not
    /// been validated yet.
    write_hash: Option<WriteHash>,
}

impl TxnScanner {
    /// Creates a scanner for a history file.
    pub(crate) fn new(store_starts_empty: bool) -> TxnScanner {
        let mut scanner = TxnScanner::default();
        if store_starts_empty {
            scanner.builder.assume_empty_start();
        }
        scanner
    }

    /// Creates a scanner for the history of a run in progress, whose lines may arrive slightly out
    /// of time order. The store is assumed to start empty.
    pub(super) fn for_live_run() -> TxnScanner {
        let mut scanner = TxnScanner::new(true);
        scanner.clock.is_live = true;
        scanner
    }

    /// Makes the scanner keep nemesis events and the errors of failed transactions, which it
    /// otherwise skips.
    pub(crate) fn keep_nemesis_events_and_errors(self) -> TxnScanner {
        TxnScanner { extras: Some(RawEventsAndErrors::default()), ..self }
    }

    /// Returns the collected nemesis events and errors, and stops collecting.
    pub(crate) fn take_nemesis_events_and_errors(&mut self) -> RawEventsAndErrors {
        self.extras.take().unwrap_or_default()
    }

    /// Returns the number of completed transactions.
    pub(super) fn n_completed(&self) -> usize {
        self.builder.len()
    }

    /// Returns the number of lines consumed so far.
    pub(crate) fn n_lines_read(&self) -> u32 {
        self.lines
    }

    /// Returns whether the file has turned out to be EDN rather than JSON.
    pub(crate) fn is_edn(&self) -> bool {
        self.is_edn == Some(true)
    }

    /// Returns whether any transaction completed at the same timestamp at which the next one was
    /// invoked. Only line order then tells which came first.
    pub(crate) fn has_timestamp_ties(&self) -> bool {
        self.clock.has_ties
    }

    /// Parses one line. Returns `None` if the fast parser does not support it.
    pub(crate) fn parse_line(&mut self, bytes: &[u8]) -> Option<()> {
        self.lines = self.lines.checked_add(1)?;
        let Some(mut cursor) = self.find_first_field(bytes)? else { return Some(()) };
        let mut line = ScannedLine::default();
        let mut is_first = true;
        while cursor.advance_to_next_item(is_first, b'}')? {
            is_first = false;
            self.parse_field(&mut cursor, &mut line)?;
        }
        if self.closer.is_some() && cursor.peek() == self.closer {
            cursor.at += 1;
            self.is_closed = true;
        }
        if !cursor.is_at_end() {
            return None;
        }
        self.record_operation(&line, bytes)
    }

    /// Returns a cursor at the first field of the operation on this line. Returns `Some(None)` if
    /// the line is blank or holds only a bracket, and `None` if the scanner does not support it.
    fn find_first_field<'l>(&mut self, line: &'l [u8]) -> Option<Option<LineCursor<'l>>> {
        let is_edn = self.is_edn.unwrap_or_default();
        let mut cursor = LineCursor::new(line, is_edn);
        let Some(mut first) = cursor.peek() else { return Some(None) };
        if self.is_edn.is_none() && matches!(first, b'[' | b'(') {
            self.closer = Some(if first == b'[' { b']' } else { b')' });
            cursor.at += 1;
            first = match cursor.peek() {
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
        let is_keyword = cursor.peek()? == b':';
        cursor.is_edn = *self.is_edn.get_or_insert(is_keyword);
        // A JSON array of operations is converted to plain lines before it reaches the scanner.
        let is_known = cursor.is_edn == is_keyword && (is_keyword || self.closer.is_none());
        is_known.then_some(Some(cursor))
    }

    fn parse_field<'l>(
        &mut self,
        cursor: &mut LineCursor<'l>,
        line: &mut ScannedLine<'l>,
    ) -> Option<()> {
        let name = cursor.parse_name()?;
        if !cursor.is_edn {
            cursor.expect(b':')?;
        }
        let next = cursor.peek()?;
        // A duplicate field is an error, which the general parser reports.
        match name {
            b"type" if line.kind.is_none() => line.kind = Some(cursor.parse_name()?),
            b"f" if line.f.is_none() => line.f = Some(cursor.parse_name()?),
            b"time" if line.time.is_none() => line.time = Some(cursor.parse_number()?),
            b"index" if line.index.is_none() => line.index = Some(cursor.parse_number()?),
            b"process" if line.process.is_none() && !line.is_named_process => {
                if next.is_ascii_digit() {
                    line.process = Some(cursor.parse_number()?);
                } else {
                    line.is_named_process = matches!(cursor.parse_name()?, b"nemesis" | b"harness");
                    line.is_named_process.then_some(())?;
                }
            }
            b"value" if line.value.is_none() && !line.is_value_parsed => {
                let is_txn = line.f == Some(b"txn");
                if is_txn && line.kind == Some(b"ok") {
                    self.parse_micro_ops(cursor, true)?;
                    line.is_value_parsed = true;
                } else if is_txn && line.kind.is_some() && next == b'[' {
                    let begin = cursor.at;
                    line.write_hash = Some(hash_micro_op_writes(cursor)?);
                    line.value = Some(&cursor.bytes[begin..cursor.at]);
                } else {
                    line.value = Some(cursor.skip_value()?);
                }
            }
            b"error" if line.error.is_none() => line.error = Some(cursor.skip_value()?),
            b"node" if !cursor.is_edn => drop(cursor.parse_name()?),
            // Only live runs have this field.
            b"link" if self.clock.is_live => drop(cursor.skip_value()?),
            // Nemesis events may have arbitrary fields.
            _ if line.is_named_process => drop(cursor.skip_value()?),
            _ => return None,
        }
        Some(())
    }

    fn record_operation(&mut self, line: &ScannedLine<'_>, bytes: &[u8]) -> Option<()> {
        let is_edn = self.is_edn();
        // The `:index` field defines the order in EDN, so it must increase from line to line.
        if is_edn && !self.clock.is_live {
            let last = self.last_index.replace(line.index);
            let is_next = last.is_none_or(|last| last.is_some() == line.index.is_some())
                && (line.index.is_none() || last.is_none_or(|last| last < line.index));
            is_next.then_some(())?;
        }
        if line.is_named_process {
            (line.kind? == b"info").then_some(())?;
            let time_ns = match is_edn {
                true => self.clock.assign_line_time_ns(line.time, true)?,
                false => line.time.unwrap_or_default(),
            };
            let number = self.lines;
            if let Some(extras) = &mut self.extras {
                extras.marks.push((number, time_ns, bytes.to_vec()));
            }
            return Some(());
        }
        (line.f? == b"txn").then_some(())?;
        let time_ns = self.clock.assign_line_time_ns(line.time, is_edn)?;
        let (process, number) = (line.process?, self.lines);
        if line.kind? == b"invoke" {
            let written = self.hash_invocation_writes(line)?;
            self.clock.has_ties |= self.clock.last_completion_ns == Some(time_ns);
            let invocation = self.invocations.entry(process).or_insert_with(|| TxnInvocation {
                invoked_ns: 0,
                line: 0,
                request: Vec::new(),
                written: None,
                state: ScannedProcessState::Idle,
            });
            (invocation.state == ScannedProcessState::Idle && line.error.is_none()).then_some(())?;
            invocation.request.clear();
            invocation.request.extend_from_slice(line.value?);
            invocation.written = written;
            (invocation.invoked_ns, invocation.line, invocation.state) =
                (time_ns, number, ScannedProcessState::Pending);
            return Some(());
        }
        let (outcome, state) = match line.kind? {
            b"ok" => (Outcome::Ok, ScannedProcessState::Idle),
            b"fail" => (Outcome::Fail, ScannedProcessState::Idle),
            b"info" => (Outcome::Unknown, ScannedProcessState::Retired),
            _ => return None,
        };
        let invocation = self
            .invocations
            .get_mut(&process)
            .filter(|invocation| invocation.state == ScannedProcessState::Pending)?;
        invocation.state = state;
        let (invoked_ns, lines, request) =
            (invocation.invoked_ns, [invocation.line, number], invocation.written);
        if outcome != Outcome::Unknown {
            self.clock.last_completion_ns = Some(time_ns);
        }
        if outcome != Outcome::Ok {
            let request = std::mem::take(&mut invocation.request);
            line.value.map_or(Some(None), |_| self.hash_invocation_writes(line))?;
            self.parse_micro_ops(&mut LineCursor::new(&request, is_edn), false)?;
        } else if !line.is_value_parsed {
            let mut cursor = LineCursor::new(line.value?, is_edn);
            self.parse_micro_ops(&mut cursor, true)?;
            cursor.is_at_end().then_some(())?;
        }
        // Leave it to the general parser if the response writes other values than the request.
        (self.clock.is_live || request.is_none_or(|request| request == self.written))
            .then_some(())?;
        if let (Some(extras), Some(error)) = (&mut self.extras, line.error) {
            extras.record_error(number, error);
        }
        self.builder.end(TxnCompletion {
            process,
            invoked_ns,
            returned_ns: time_ns,
            lines,
            outcome,
        });
        Some(())
    }

    /// Validates an invocation's value and returns the hash of its writes. Returns `Some(None)` if
    /// the value is only a name such as `:read` rather than a list of micro-operations, and `None`
    /// if it is invalid.
    fn hash_invocation_writes(&self, line: &ScannedLine<'_>) -> Option<Option<WriteHash>> {
        if line.write_hash.is_some() {
            return Some(line.write_hash);
        }
        let mut cursor = LineCursor::new(line.value?, self.is_edn());
        let written = match cursor.peek()? {
            b'[' => Some(hash_micro_op_writes(&mut cursor)?),
            _ => matches!(cursor.parse_scalar()?, ScalarToken::Text(_) | ScalarToken::Keyword(_))
                .then_some(None)?,
        };
        cursor.is_at_end().then_some(written)
    }

    /// Parses the micro-operations of a transaction into the builder, skipping reads unless
    /// `include_reads` is set.
    fn parse_micro_ops(&mut self, cursor: &mut LineCursor<'_>, include_reads: bool) -> Option<()> {
        self.written = WriteHash::default();
        cursor.expect(b'[')?;
        let mut is_first = true;
        while cursor.advance_to_next_item(is_first, b']')? {
            is_first = false;
            let function = parse_op_function(cursor)?;
            let key = self.intern_key(reject_null_key(cursor.parse_scalar()?)?)?;
            cursor.advance_to_next_item(false, b']')?.then_some(())?;
            match function {
                b"append" | b"w" | b"write" => {
                    let token = cursor.parse_scalar()?;
                    self.written.add(token);
                    let value = self.intern_value(token)?;
                    match function {
                        b"append" => self.builder.append(key, value),
                        _ => self.builder.write(key, value),
                    }
                }
                b"r" | b"read" if !include_reads => drop(cursor.skip_value()?),
                b"r" | b"read" => self.parse_read_result(key, cursor)?,
                _ => return None,
            }
            (!cursor.advance_to_next_item(false, b']')?).then_some(())?;
        }
        Some(())
    }

    fn intern_key(&mut self, token: ScalarToken<'_>) -> Option<TxnKey> {
        if let ScalarToken::Number(number, digits) = token {
            if let Some(&key) = self.numeric_keys.get(&number) {
                return Some(key);
            }
            let key = self.builder.key(std::str::from_utf8(digits).ok()?);
            if self.numeric_keys.len() < CACHED_KEYS_MAX {
                self.numeric_keys.insert(number, key);
            }
            return Some(key);
        }
        self.set_name_from_token(token)?;
        Some(self.builder.key(&self.name))
    }

    /// Stores a string or keyword in `self.name` as a JSON string. EDN keywords keep their colon.
    fn set_name_from_token(&mut self, token: ScalarToken<'_>) -> Option<()> {
        let (begin, name) = match token {
            ScalarToken::Text(name) => ("\"", name),
            ScalarToken::Keyword(name) => ("\":", name),
            ScalarToken::Null | ScalarToken::Number(..) => return None,
        };
        self.name.clear();
        self.name.push_str(begin);
        self.name.push_str(std::str::from_utf8(name).ok()?);
        self.name.push('"');
        Some(())
    }

    fn intern_value(&mut self, token: ScalarToken<'_>) -> Option<TxnValue> {
        if let ScalarToken::Number(number, _) = token {
            return Some(
                TxnValue::from_small_integer(number)
                    .unwrap_or_else(|| self.builder.value(&number.to_string())),
            );
        }
        self.set_name_from_token(token)?;
        Some(self.builder.value(&self.name))
    }

    fn parse_read_result(&mut self, key: TxnKey, cursor: &mut LineCursor<'_>) -> Option<()> {
        if cursor.peek()? != b'[' {
            match cursor.parse_scalar()? {
                ScalarToken::Null => self.builder.read(key, TxnReadResult::Nothing),
                token => {
                    let value = self.intern_value(token)?;
                    self.builder.read(key, TxnReadResult::Value(value));
                }
            }
            return Some(());
        }
        cursor.at += 1;
        self.list.clear();
        cursor.parse_leading_small_integers(&mut self.list);
        let mut has_more = !self.list.is_empty() || cursor.advance_to_next_item(true, b']')?;
        while has_more {
            let value = self.intern_value(cursor.parse_scalar()?)?;
            self.list.push(value);
            has_more = cursor.advance_to_next_item(false, b']')?;
        }
        if self.list.is_empty() {
            self.empty_list_keys.insert(key);
        }
        self.builder.read(key, TxnReadResult::List(&self.list));
        Some(())
    }

    /// Returns the history, or `None` if the file is empty, truncated or needs the general parser.
    pub(crate) fn finish(mut self) -> Option<Result<TxnHistory, TxnHistoryError>> {
        if self.closer.is_some() && !self.is_closed {
            return None;
        }
        let mut pending: Vec<(u64, TxnInvocation)> = self
            .invocations
            .drain()
            .filter(|(_, pending)| pending.state == ScannedProcessState::Pending)
            .collect();
        pending.light_sort_by_key(|(_, pending)| pending.line);
        for (process, pending) in pending {
            self.parse_micro_ops(&mut LineCursor::new(&pending.request, self.is_edn()), false)?;
            self.builder.end(TxnCompletion {
                process,
                invoked_ns: pending.invoked_ns,
                returned_ns: u64::MAX,
                lines: [pending.line, 0],
                outcome: Outcome::Unknown,
            });
        }
        // In a register, an empty list differs from null, which this parser cannot represent.
        if self.builder.overwrites_any_of(&self.empty_list_keys) {
            return None;
        }
        // An empty file has no recognisable format.
        self.clock.has_times.map(|_| self.builder.finish())
    }
}

/// Validates and skips the micro-operations of a transaction. Returns the hash of its writes.
fn hash_micro_op_writes(cursor: &mut LineCursor<'_>) -> Option<WriteHash> {
    let mut written = WriteHash::default();
    cursor.expect(b'[')?;
    let mut is_first = true;
    while cursor.advance_to_next_item(is_first, b']')? {
        is_first = false;
        let function = parse_op_function(cursor)?;
        matches!(function, b"append" | b"w" | b"write" | b"r" | b"read").then_some(())?;
        reject_null_key(cursor.parse_scalar()?)?;
        cursor.advance_to_next_item(false, b']')?.then_some(())?;
        if cursor.peek()? == b'[' {
            // A read's result is not known yet, but some clients send an empty list as a
            // placeholder.
            cursor.at += 1;
            (!cursor.advance_to_next_item(true, b']')?).then_some(())?;
        } else if matches!(function, b"r" | b"read") {
            cursor.parse_scalar()?;
        } else {
            written.add(cursor.parse_scalar()?);
        }
        (!cursor.advance_to_next_item(false, b']')?).then_some(())?;
    }
    Some(written)
}

/// Parses the start of a micro-operation and returns its function, leaving the cursor at the key.
fn parse_op_function<'l>(cursor: &mut LineCursor<'l>) -> Option<&'l [u8]> {
    cursor.expect(b'[')?;
    cursor.advance_to_next_item(true, b']')?.then_some(())?;
    let function = cursor.parse_name()?;
    cursor.advance_to_next_item(false, b']')?.then_some(function)
}

/// Returns `token` if it is a valid key, which null is not.
fn reject_null_key(token: ScalarToken<'_>) -> Option<ScalarToken<'_>> {
    (token != ScalarToken::Null).then_some(token)
}
