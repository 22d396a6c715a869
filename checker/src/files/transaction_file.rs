//! A fast path for files that contain only transactions, which avoids building a full [`History`].
//!
//! For a million transactions it takes a tenth of the time and a quarter of the memory. Errors and
//! non-client events are kept, and yield a history without operation values.

use std::io::Read;

use rustc_hash::FxHashMap;

use crate::formats::HistoryFormat;
use crate::formats::interpret::describe_encoding_mismatch;
use crate::formats::transaction_lines::{ScannedLines, parse_error_json, parse_non_client_event};
use crate::history::line::ParsedError;
use crate::history::operation::{OpFunction, Operation, Outcome, SmallNameId};
use crate::history::pairing::intern_error_kind;
use crate::history::values::ValueId;
use crate::history::{History, NonClientEvent};
use crate::transactions::{NumberStringMismatch, RawEventsAndErrors, TxnHistory, TxnScanner};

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
/// report. Use [`read_interpretations`](crate::formats::read_interpretations) in that case.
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
    let mut scan = TxnScanner::new(begins_empty).keep_nemesis_events_and_errors();
    let file = ScannedLines::scan(source, &mut |line| scan.parse_line(line))?;
    let format = file.format;
    let (is_edn, has_ties, lines) = (scan.is_edn(), scan.has_timestamp_ties(), scan.n_lines_read());
    let aside = scan.take_nemesis_events_and_errors();
    let transactions = scan.finish()?.ok()?;
    let (base_history, mut notes) = file.finish(lines.into())?;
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
            let event = parse_non_client_event(&bytes, time_ns, is_edn)?;
            self.base_history.marks.push(NonClientEvent::new(line.into(), event));
        }
        let kind = |bytes: &Vec<u8>| -> Option<Option<SmallNameId>> {
            let json = parse_error_json(bytes, is_edn)?;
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

/// Gives the operations of `history`, which was built from `transactions` without values, the values
/// that they read and wrote. A transaction that is not known to have committed gets only its writes.
pub(super) fn restore_values(history: &mut History, transactions: &TxnHistory) {
    let mut json = String::new();
    for (index, operation) in history.operations.iter_mut().enumerate() {
        let mut intern = |is_completion| {
            json.clear();
            transactions.push_transaction(&mut json, index, is_completion);
            // The scanner accepts no nested values.
            history.values.intern(&json).unwrap_or(ValueId::NULL)
        };
        operation.argument = intern(false);
        if operation.outcome == Outcome::Ok {
            operation.observed = intern(true);
        }
    }
}
