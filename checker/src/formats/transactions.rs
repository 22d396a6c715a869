//! A fast path for files that contain only transactions, which avoids building a full [`History`].
//!
//! For a million transactions it takes a tenth of the time and a quarter of the memory. Errors and
//! non-client events are kept, and yield a history without operation values.

use std::io::Read;

use rustc_hash::FxHashMap;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::assemble::{error_json, to_non_client_event};
use super::detect::FileSyntax;
use super::edn::EdnForm;
use super::edn::operations::parse_entry;
use super::edn::reader::{EdnItem, EdnReader};
use super::interpret::describe_encoding_mismatch;
use super::route::{self, ReaderChoice};
use super::text::{ByteSource, PeekedSource, ReadDiagnostics};
use super::{FieldMapping, HistoryFormat, detect, split_into_records, strip_line_number_prefixes};
use crate::history::event::HistoryEvent;
use crate::history::line::ParsedError;
use crate::history::operation::{OpFunction, Operation, Outcome, SmallNameId};
use crate::history::pairing::intern_error_kind;
use crate::history::read::LINE_BYTES_MAX;
use crate::history::values::ValueId;
use crate::history::{History, NonClientEvent};
use crate::transactions::{NumberStringMismatch, RawEventsAndErrors, TxnHistory, TxnScanner};

/// Initial size of the read buffer.
const READ_BYTES: usize = 256 << 10;

/// Number of bytes at the start of a file that are searched for the text `txn`. If it is absent,
/// the file is left to the general reader.
const DETECTION_BYTES: usize = 4 << 10;

/// Dummy result that marks a transaction as having read something, in a history built without the
/// real values.
const READ_PLACEHOLDER: &str = r#"[["r",null,null]]"#;

/// A parsed history file that contains only transactions.
#[derive(Debug, Clone)]
pub struct TransactionFile {
    /// The detected format of the file.
    pub format: HistoryFormat,
    /// One-line notes that tell the user what had to be guessed while parsing the file.
    pub notes: Vec<String>,
    /// The transactions, in invocation order.
    pub transactions: TxnHistory,
    /// Whether some transaction completed at the same time as another was invoked.
    pub(crate) has_ties: bool,
    /// A copy of the transactions with strings such as `"7"` converted to numbers. Present only if
    /// the file mixes the two forms, for example by writing `7` and reading `"7"`.
    pub(crate) with_unquoted_numbers: Option<TxnHistory>,
    /// The history without its operations.
    base_history: History,
    /// The error kind of each failed or indeterminate transaction, by completion line.
    failures: FxHashMap<u32, SmallNameId>,
}

/// Reads a history file that contains only transactions, without building a full [`History`]. The
/// file must use the standard field names. Any supported compression, text encoding and line layout
/// is accepted. `begins_empty` declares that the store started empty.
///
/// Returns `None` for any other file, and for a file with an error that only the general reader can
/// report. Use [`read_interpretations`](super::read_interpretations) in that case.
pub fn read_transactions(
    mut source: impl Read + Send,
    begins_empty: bool,
) -> Option<TransactionFile> {
    read_transactions_inner(&mut source, begins_empty)
}

/// Non-generic body of [`read_transactions`]. Generic code would be compiled in the caller's crate,
/// which may have a lower optimisation level.
fn read_transactions_inner(
    source: &mut (dyn Read + Send),
    begins_empty: bool,
) -> Option<TransactionFile> {
    let diagnostics = ReadDiagnostics::default();
    let text = PeekedSource::open(source, &diagnostics).ok()?;
    let first = &text.head[..text.head.len().min(DETECTION_BYTES)];
    memchr::memmem::find(first, b"txn")?;
    let text = strip_line_number_prefixes(text, &diagnostics).ok()?;
    if memchr::memmem::find(&text.head, b"squall_history").is_some() {
        return None;
    }
    let ReaderChoice::FormatSpecific(text) =
        route::choose_reader(text, &FieldMapping::default(), None, None, &diagnostics).ok()?
    else {
        return None;
    };
    let text = match FileSyntax::detect(&text.head) {
        // The scanner handles enclosing brackets itself, and leaves truncated forms to the full
        // reader.
        FileSyntax::Edn => text,
        FileSyntax::Json if is_timed_json_lines(&text.head) => text,
        _ => split_into_records(text, None, &diagnostics).ok()?,
    };
    let format = detect(&text.head);
    if !matches!(format, HistoryFormat::Squall | HistoryFormat::Edn) {
        return None;
    }
    let mut scan = TxnScanner::new(begins_empty).keep_nemesis_events_and_errors();
    scan_lines(text.into_source(), &mut scan)?;
    let (is_edn, has_ties, lines) = (scan.is_edn(), scan.has_timestamp_ties(), scan.n_lines_read());
    let aside = scan.take_nemesis_events_and_errors();
    let transactions = scan.finish()?.ok()?;
    // Only the general reader lists such lines.
    let file = diagnostics.take_ambiguities();
    if file.skipped_lines.or(file.comment_lines).is_some() || !file.unread_rows.is_empty() {
        return None;
    }
    let begun = History { lines: lines.into(), ..History::default() };
    let (base_history, mut notes) = diagnostics.finish_history(Ok(begun)).ok()?;
    let other = transactions.find_quoting_mismatch();
    if other.is_none() && transactions.reads_never_match_writes() {
        return None;
    }
    notes.extend(other.as_ref().map(|NumberStringMismatch { line, written, returned: seen }| {
        describe_encoding_mismatch(written, (*line).into(), seen)
    }));
    let with_numbers = match other {
        Some(_) => Some(transactions.with_numbers_unquoted().ok()?),
        None => None,
    };
    let mut file = TransactionFile {
        format,
        notes,
        transactions,
        has_ties,
        with_unquoted_numbers: with_numbers,
        base_history,
        failures: FxHashMap::default(),
    };
    file.parse_raw_events_and_errors(aside, is_edn)?;
    Some(file)
}

/// Returns whether the file appears to be JSON Lines with timestamps: its first line is a JSON
/// object that contains `"time"`. Such a file can be scanned as it is.
fn is_timed_json_lines(head: &[u8]) -> bool {
    let first = head.split(|&byte| byte == b'\n').next().unwrap_or_default().trim_ascii();
    let has_time = memchr::memmem::find(first, b"\"time\"").is_some();
    has_time && first.starts_with(b"{") && first.ends_with(b"}")
}

/// Feeds every line of `source` to the scanner; `None` if reading or scanning fails.
fn scan_lines(mut source: ByteSource<'_>, scan: &mut TxnScanner) -> Option<()> {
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
            scan.parse_line(&bytes[begin..end])?;
            begin = end;
        }
        if count == 0 {
            // An unterminated last line may be truncated; the full reader then reports that.
            return if filled > 0 { scan.parse_line(&bytes[..filled]) } else { Some(()) };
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

    /// Parses and stores the non-client events and error values that the fast scanner kept as raw
    /// bytes. Returns `None` if any is malformed.
    fn parse_raw_events_and_errors(&mut self, raw: RawEventsAndErrors, is_edn: bool) -> Option<()> {
        for (line, time_ns, bytes) in raw.marks {
            let event = match is_edn {
                true => HistoryEvent { time: time_ns, ..parse_edn_non_client_event(&bytes)? },
                false => serde_json::from_slice(&bytes).ok()?,
            };
            self.base_history.marks.push(NonClientEvent::new(line.into(), event));
        }
        let kind = |bytes: &Vec<u8>| -> Option<Option<SmallNameId>> {
            let json =
                if is_edn { error_json(&parse_single_form(bytes)?) } else { json_text(bytes)? };
            let note = if json == "null" { None } else { ParsedError::parse(&json).kind };
            Some(note.and_then(|kind| intern_error_kind(&mut self.base_history, &kind)))
        };
        let kinds: Option<Vec<Option<SmallNameId>>> = raw.errors.iter().map(kind).collect();
        let kinds = kinds?;
        let failures = raw.failures.into_iter();
        self.failures =
            failures.filter_map(|(line, index)| Some((line, kinds[index as usize]?))).collect();
        Some(())
    }

    /// Builds a [`History`] that has each transaction's process, times and outcome, but not the
    /// values that it read or wrote. `transactions` must have been parsed from this file.
    pub(crate) fn history_without_values(&self, transactions: &TxnHistory) -> History {
        let mut history = self.base_history.clone();
        let txn = SmallNameId::new(history.functions.intern("txn"))
            .expect("`txn` is the first interned function name");
        let read = history.values.intern(READ_PLACEHOLDER).unwrap_or(ValueId::NULL);
        let operation = |index: usize| {
            let transaction = transactions.get(index)?;
            let is_ok = transaction.outcome == Outcome::Ok;
            let has_read = is_ok && transactions.has_read(index);
            Some(Operation {
                process: transaction.process,
                invoked_ns: transaction.invoked_ns,
                returned_ns: transaction.returned_ns,
                argument: ValueId::NULL,
                observed: match (is_ok, has_read) {
                    (true, true) => read,
                    (true, false) => ValueId::NULL,
                    _ => ValueId::NONE,
                },
                key: None,
                invoke_line: transaction.lines[0],
                complete_line: transaction.lines[1],
                f: OpFunction::Other(txn),
                node: None,
                error_kind: self.failures.get(&transaction.lines[1]).copied(),
                outcome: transaction.outcome,
            })
        };
        history.operations = (0..transactions.len()).map_while(operation).collect();
        history
    }
}

/// Returns the text if `bytes` is exactly one JSON value.
fn json_text(bytes: &[u8]) -> Option<String> {
    serde_json::from_slice::<IgnoredAny>(bytes).ok()?;
    serde_json::from_slice::<&RawValue>(bytes).ok().map(|json| json.get().to_owned())
}

/// Returns the form if `bytes` is exactly one EDN form.
fn parse_single_form(bytes: &[u8]) -> Option<EdnForm> {
    let mut reader = EdnReader::new(bytes, 1);
    let Ok(EdnItem::Form(form)) = reader.read_item(None, 0) else { return None };
    matches!(reader.read_item(None, 0), Ok(EdnItem::Eof)).then_some(form)
}

fn parse_edn_non_client_event(bytes: &[u8]) -> Option<HistoryEvent> {
    // Skip the bracket that may enclose all forms.
    let begin = memchr::memchr(b'{', bytes)?;
    let mut reader = EdnReader::new(&bytes[begin..], 1);
    let Ok(EdnItem::Form(form)) = reader.read_item(None, 0) else { return None };
    parse_entry(form, 1, 1, 0).ok().map(to_non_client_event)
}
