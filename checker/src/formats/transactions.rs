//! A fast path for files that contain only transactions, which avoids building a full [`History`].
//!
//! For a million transactions it takes a tenth of the time and a quarter of the memory. Errors and
//! non-client events are kept, and yield a history without operation values.

use std::io::Read;

use rustc_hash::FxHashMap;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::assemble::{error_json, mark};
use super::detect::Notation;
use super::edn::Form;
use super::edn::operations::entry;
use super::edn::reader::{Item, Reader};
use super::interpret::told_of_spelling;
use super::route::{self, Route};
use super::text::{Findings, Source, Text};
use super::{FieldNames, Format, detect, prepared, without_line_numbers};
use crate::history::event::Event;
use crate::history::line::ErrorNote;
use crate::history::operation::{Function, Operation, Outcome, SmallId};
use crate::history::pairing::error_kind;
use crate::history::read::LINE_BYTES_MAX;
use crate::history::values::ValueId;
use crate::history::{History, Mark};
use crate::transactions::{Aside, OtherSpelling, Scan, Transactions};

/// Initial size of the read buffer.
const READ_BYTES: usize = 256 << 10;

/// Number of leading bytes searched for `txn` to decide whether to try the fast path.
const FIRST_BYTES: usize = 4 << 10;

/// Placeholder result for a transaction that read something.
const HAS_READ: &str = r#"[["r",null,null]]"#;

/// A parsed history file that contains only transactions.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TransactionFile {
    /// The detected format of the file.
    pub format: Format,
    /// Notes for the user on what the reader guessed, one line each.
    pub notes: Vec<String>,
    pub(crate) transactions: Transactions,
    /// Whether some transaction completed at the same time as another was invoked.
    pub(crate) has_ties: bool,
    /// The transactions with numeric strings converted to numbers. Present only if a read spells a
    /// value differently from its write.
    pub(crate) with_numbers: Option<Transactions>,
    /// The history without its operations.
    beside: History,
    /// The error kind of each failed or indeterminate transaction, by completion line.
    failures: FxHashMap<u32, SmallId>,
}

/// Reads a file that contains only transactions in the standard spelling, in any compression,
/// encoding or layout. Returns `None` for any other file, and where an error needs a full
/// [`History`] to report; use [`understand`](super::understand) then. `begins_empty` declares that
/// the store started empty.
pub fn transactions(mut source: impl Read + Send, begins_empty: bool) -> Option<TransactionFile> {
    read(&mut source, begins_empty)
}

/// Not generic, so that it is compiled with this crate's optimisation level.
fn read(source: &mut (dyn Read + Send), begins_empty: bool) -> Option<TransactionFile> {
    let findings = Findings::default();
    let text = Text::open(source, &findings).ok()?;
    let first = &text.head[..text.head.len().min(FIRST_BYTES)];
    memchr::memmem::find(first, b"txn")?;
    let text = without_line_numbers(text, &findings).ok()?;
    if memchr::memmem::find(&text.head, b"squall_history").is_some() {
        return None;
    }
    let Route::Known(text) = route::choose(text, &FieldNames::default(), None, &findings).ok()?
    else {
        return None;
    };
    let text = match Notation::of(&text.head) {
        // The scanner handles enclosing brackets itself, and leaves truncated forms to the full
        // reader.
        Notation::Edn => text,
        Notation::Json if is_plain(&text.head) => text,
        _ => prepared(text, None, &findings).ok()?,
    };
    let format = detect(&text.head);
    if !matches!(format, Format::Squall | Format::Edn) {
        return None;
    }
    let mut scan = Scan::of_file(begins_empty).with_aside();
    scan_all(text.into_source(), &mut scan)?;
    let (is_edn, has_ties, lines) = (scan.is_edn(), scan.has_ties(), scan.n_lines());
    let aside = scan.take_aside();
    let transactions = scan.finish()?.ok()?;
    let begun = History { lines: lines.into(), ..History::default() };
    let (beside, mut notes) = findings.conclude(Ok(begun)).ok()?;
    let other = transactions.other_spelling();
    if other.is_none() && transactions.may_be_wrapped() {
        return None;
    }
    notes.extend(other.as_ref().map(|OtherSpelling { line, written, seen }| {
        told_of_spelling(written, (*line).into(), seen)
    }));
    let with_numbers = match other {
        Some(_) => Some(transactions.with_texts_as_numbers().ok()?),
        None => None,
    };
    let mut file = TransactionFile {
        format,
        notes,
        transactions,
        has_ties,
        with_numbers,
        beside,
        failures: FxHashMap::default(),
    };
    file.take_aside(aside, is_edn)?;
    Some(file)
}

/// Returns whether the first line is one JSON object with a time, so that no reformatting is
/// needed.
fn is_plain(head: &[u8]) -> bool {
    let first = head.split(|&byte| byte == b'\n').next().unwrap_or_default().trim_ascii();
    let has_time = memchr::memmem::find(first, b"\"time\"").is_some();
    has_time && first.starts_with(b"{") && first.ends_with(b"}")
}

/// Feeds every line of `source` to the scanner; `None` if reading or scanning fails.
fn scan_all(mut source: Source<'_>, scan: &mut Scan) -> Option<()> {
    let mut bytes = vec![0; READ_BYTES];
    let mut filled = 0;
    loop {
        if filled == bytes.len() {
            if filled > LINE_BYTES_MAX {
                return None;
            }
            bytes.resize(2 * filled, 0);
        }
        let count = match source.read(&mut bytes[filled..]) {
            Ok(count) => count,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
            Err(_) => return None,
        };
        let searched = filled;
        filled += count;
        let mut begin = 0;
        for end in memchr::memchr_iter(b'\n', &bytes[searched..filled]) {
            let end = searched + end + 1;
            scan.line(&bytes[begin..end])?;
            begin = end;
        }
        if count == 0 {
            // An unterminated last line may be truncated; the full reader then reports that.
            return if filled > 0 { scan.line(&bytes[..filled]) } else { Some(()) };
        }
        bytes.copy_within(begin..filled, 0);
        filled -= begin;
    }
}

impl TransactionFile {
    /// Returns the number of transactions.
    pub fn len(&self) -> usize {
        self.transactions.len()
    }

    /// Returns whether the file has no transactions.
    pub fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// Parses the non-client events and errors that the scanner set aside; `None` if one is
    /// malformed.
    fn take_aside(&mut self, aside: Aside, is_edn: bool) -> Option<()> {
        for (line, time_ns, bytes) in aside.marks {
            let event = match is_edn {
                true => Event { time: time_ns, ..edn_mark(&bytes)? },
                false => serde_json::from_slice(&bytes).ok()?,
            };
            self.beside.marks.push(Mark { line: line.into(), event });
        }
        let kind = |bytes: &Vec<u8>| -> Option<Option<SmallId>> {
            let json = if is_edn { error_json(&only_form(bytes)?) } else { json_text(bytes)? };
            let note = if json == "null" { None } else { ErrorNote::of(&json).kind };
            Some(note.and_then(|kind| error_kind(&mut self.beside, &kind)))
        };
        let kinds: Option<Vec<Option<SmallId>>> = aside.errors.iter().map(kind).collect();
        let kinds = kinds?;
        let failures = aside.failures.into_iter();
        self.failures =
            failures.filter_map(|(line, place)| Some((line, kinds[place as usize]?))).collect();
        Some(())
    }

    /// Builds a history with the processes, times and outcomes of the transactions, but without
    /// their values. `transactions` is one interpretation of this file.
    pub(crate) fn history(&self, all: &Transactions) -> History {
        let mut history = self.beside.clone();
        let txn = SmallId::new(history.functions.intern("txn")).expect("it is the first name");
        let read = history.values.intern(HAS_READ).unwrap_or(ValueId::NULL);
        let operation = |place: usize| {
            let one = all.get(place)?;
            let is_ok = one.outcome == Outcome::Ok;
            let has_read = is_ok && all.has_read(place);
            Some(Operation {
                process: one.process,
                invoked_ns: one.invoked_ns,
                returned_ns: one.returned_ns,
                argument: ValueId::NULL,
                observed: match (is_ok, has_read) {
                    (true, true) => read,
                    (true, false) => ValueId::NULL,
                    _ => ValueId::NONE,
                },
                key: None,
                invoke_line: one.lines[0],
                complete_line: one.lines[1],
                f: Function::Other(txn),
                node: None,
                error_kind: self.failures.get(&one.lines[1]).copied(),
                outcome: one.outcome,
            })
        };
        history.operations = (0..all.len()).map_while(operation).collect();
        history
    }
}

/// Returns the text if `bytes` is exactly one JSON value.
fn json_text(bytes: &[u8]) -> Option<String> {
    serde_json::from_slice::<IgnoredAny>(bytes).ok()?;
    serde_json::from_slice::<&RawValue>(bytes).ok().map(|json| json.get().to_owned())
}

/// Returns the form if `bytes` is exactly one EDN form.
fn only_form(bytes: &[u8]) -> Option<Form> {
    let mut reader = Reader::new(bytes, 1);
    let Ok(Item::Form(form)) = reader.item(None, 0) else { return None };
    matches!(reader.item(None, 0), Ok(Item::End)).then_some(form)
}

fn edn_mark(bytes: &[u8]) -> Option<Event> {
    // Skip the bracket that may enclose all forms.
    let begin = memchr::memchr(b'{', bytes)?;
    let mut reader = Reader::new(&bytes[begin..], 1);
    let Ok(Item::Form(form)) = reader.item(None, 0) else { return None };
    entry(form, 1, 1, 0).ok().map(mark)
}
