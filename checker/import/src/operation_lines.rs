//! Reads files with one whole operation per line, as `histgen` and the benchmarks write them.
//!
//! In
//! `{"proc":3,"f":"read","key":"17","arg":null,"res":42,"inv":1000,"ret":2500}`, `arg` is the written value or the `[expected,
//! new]` pair of a `cas`, and `res` is the value read or whether a `cas` succeeded. `"ret":null` is
//! an unknown outcome. Times are nanoseconds. Lines should be sorted by `inv`, but unsorted files
//! are accepted.
//!
//! For speed, [`row`] parses exactly this spelling by hand. Only other lines (white space, another
//! field order, values that are not small integers) go through serde.

mod processes;
mod row;

use std::io::Read;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde_json::value::RawValue;
use squall_history::chunks::{self, ChunkOptions, LineConsumer};
use squall_history::error::{HistoryReadError, ReadErrorKind, is_truncated_json};
use squall_history::escape::printable;
use squall_history::extra_fields::unknown_fields;
use squall_history::line::ProcessRef;
use squall_history::operation::{
    KeyId, NEVER_NS, OpFunction, Operation, Outcome, SmallNameId, UNSPECIFIED_ERROR,
};
use squall_history::pairing::{self, FIRST_NAMED_PROCESS, TIME_NS_MAX};
use squall_history::read::LINE_BYTES_MAX;
use squall_history::values::{DEPTH_MAX, NestingTooDeepError, ValueId};
use squall_history::vocabulary::field_reports_missing_key;
use squall_history::{History, TruncatedLine};

use self::processes::OverlapChecker;
use self::row::{DeserializedRow, FastPathRow};

/// Maximum length of a parse error message, which may quote the line.
const ERROR_CHARS_MAX: usize = 200;

/// The standard fields of an operation line.
pub(crate) const ROW_FIELDS: [&str; 7] = ["proc", "f", "key", "arg", "res", "inv", "ret"];

/// Functions that require an `arg` field.
const WITH_ARGUMENT: [&str; 6] = ["write", "put", "append", "add", "enqueue", "remove"];

/// Functions that require a `res` field once they have returned.
const WITH_RESULT: [&str; 3] = ["read", "get", "dequeue"];

/// Reads a file of operation lines into a history.
///
/// # Errors
/// Fails if the source cannot be read, a line is not an operation, or two operations of one process
/// overlap.
pub(crate) fn read(
    source: impl Read + Send,
    chunking: ChunkOptions,
) -> Result<History, HistoryReadError> {
    let mut rows = OperationLineReader::default();
    chunks::read_lines(source, &mut rows, chunking)?;
    rows.finish()
}

/// Builds a history from lines that each hold a whole operation.
#[derive(Default)]
pub struct OperationLineReader {
    history: History,
    processes: OverlapChecker,
    cas_failure_kind: Option<SmallNameId>,
    last_key: Option<KeyId>,
    /// Names of the processes that the file identifies by a string instead of a number. Entry `i`
    /// belongs to process number [`FIRST_NAMED_PROCESS`] + `i`.
    names: Vec<Arc<str>>,
    by_name: FxHashMap<Box<str>, u64>,
}

impl LineConsumer for OperationLineReader {
    type ParsedLine = FastPathRow;

    const TYPICAL_LINE_BYTES: usize = 90;

    fn parse(chunk: &[u8], begin: usize) -> Option<(FastPathRow, usize)> {
        FastPathRow::parse(chunk, begin)
    }

    fn consume_parsed_lines(
        &mut self,
        chunk: &[u8],
        rows: &[FastPathRow],
    ) -> Result<(), HistoryReadError> {
        for row in rows {
            self.history.lines += 1;
            self.add_fast_path_row(chunk, row)?;
        }
        Ok(())
    }

    fn consume_line(&mut self, line: &[u8]) -> Result<(), HistoryReadError> {
        self.history.lines += 1;
        if line.len() > LINE_BYTES_MAX {
            return Err(self.error(ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX }));
        }
        let text = line.trim_ascii();
        if text.is_empty() {
            return Ok(());
        }
        if !text.starts_with(b"{") {
            // Without this check, serde would also accept an array of the fields in order.
            return Err(self.error(ReadErrorKind::Row("expected a JSON object".into())));
        }
        let number = self.history.lines;
        let is_feed = self.history.feeds.try_add_line(text, number);
        if is_feed.map_err(|error| self.error(ReadErrorKind::Row(error.to_string())))? {
            return Ok(());
        }
        match serde_json::from_slice::<DeserializedRow<'_>>(text) {
            Ok(mut row) => {
                self.store_extra_fields(text, &mut row);
                self.add_deserialized_row(&row)
            }
            Err(error) if is_truncated_json(&error, text) && line.last() != Some(&b'\n') => {
                self.history.cut_line =
                    Some(TruncatedLine { line: self.history.lines, bytes: line.len() });
                Ok(())
            }
            Err(error) => {
                let indent = line.len() - line.trim_ascii_start().len();
                let message = error.to_string();
                let reason =
                    message.rsplit_once(" at line ").map_or(message.as_str(), |(reason, _)| reason);
                Err(HistoryReadError {
                    column: (error.column() > 0).then(|| error.column() + indent),
                    ..self.error(ReadErrorKind::Row(printable(reason, ERROR_CHARS_MAX)))
                })
            }
        }
    }

    fn error_at_next_line(&self, kind: ReadErrorKind) -> HistoryReadError {
        HistoryReadError { line: self.history.lines + 1, ..self.error(kind) }
    }
}

impl OperationLineReader {
    /// Adds the operation in `text`, which was converted from another file format. `line` is its
    /// line number in the original file.
    pub(crate) fn add_converted_line(
        &mut self,
        line: u64,
        text: &[u8],
    ) -> Result<(), HistoryReadError> {
        self.history.lines = line - 1;
        self.consume_line(text)
    }

    fn add_fast_path_row(
        &mut self,
        chunk: &[u8],
        row: &FastPathRow,
    ) -> Result<(), HistoryReadError> {
        let key = row.key.slice(chunk);
        let last = self.last_key.and_then(|last| self.history.keys.get(last.index()));
        if last.map(str::as_bytes) != Some(key) {
            self.last_key = self.intern_key(row.key.decode_str(chunk))?;
        }
        let line = u32::try_from(self.history.lines).map_err(|_| self.error(TOO_MANY_LINES))?;
        let mut operation = row.operation;
        operation.key = self.last_key;
        operation.invoke_line = line;
        operation.complete_line = if operation.returned_ns == NEVER_NS { 0 } else { line };
        if operation.f == OpFunction::Cas {
            operation.argument =
                self.history.values.intern_pair(operation.argument, operation.observed);
            operation.observed =
                if operation.outcome == Outcome::Ok { operation.argument } else { ValueId::NONE };
            if operation.outcome == Outcome::Fail {
                operation.error_kind = Some(self.cas_failure_kind());
            }
        }
        self.add_operation(operation)
    }

    /// Stores the non-standard fields of a line. If one of them says that the key was not found,
    /// and the line has no result, sets the result to null.
    fn store_extra_fields(&mut self, text: &[u8], row: &mut DeserializedRow<'_>) {
        let optional = [row.key.is_some(), row.arg.is_some(), row.res.is_some()];
        let n_known = 4 + optional.into_iter().filter(|is_present| *is_present).count();
        for (name, value) in unknown_fields(text, &ROW_FIELDS, n_known) {
            if row.res.is_none() && field_reports_missing_key(name.as_str(), value.get()) {
                row.res = Some(RawValue::NULL);
            }
            let number = self.history.lines;
            self.history.extra_fields_mut().push(number, name.as_str(), value.get());
        }
    }

    fn add_deserialized_row(&mut self, row: &DeserializedRow<'_>) -> Result<(), HistoryReadError> {
        let f = pairing::intern_function(&mut self.history, row.f.as_str())
            .map_err(|kind| self.error(kind))?;
        let key = match &row.key {
            Some(key) => self.intern_key(key.as_str())?,
            None => None,
        };
        self.require_arg_and_res_fields(row)?;
        let mut value = |json: Option<&RawValue>| match json.map(RawValue::get) {
            None | Some("null") => Ok(ValueId::NULL),
            Some(json) => self.history.values.intern(json),
        };
        // The success flag of a `cas` is not a register value.
        let res = row.res.filter(|_| f != OpFunction::Cas);
        let values = value(row.arg).and_then(|argument| Ok((argument, value(res)?)));
        let (argument, result) = values.map_err(|NestingTooDeepError| {
            self.error(ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX })
        })?;
        let cas_done = match row.res.map(|res| res.get()) {
            Some("true") => Some(true),
            Some("false") => Some(false),
            _ => None,
        };
        let process = self.resolve_process_number(&row.process, row.returned_ns.is_none());
        self.build_operation(
            process,
            f,
            key,
            argument,
            (result, cas_done),
            (row.invoked_ns, row.returned_ns),
        )
    }

    /// Returns the number of `process`, assigning one if the file identifies it by name. An
    /// indeterminate operation of such a process gets a number of its own, because it may overlap
    /// the process's later operations.
    fn resolve_process_number(&mut self, process: &ProcessRef<'_>, is_indeterminate: bool) -> u64 {
        let name = match process {
            ProcessRef::Client(process) => return *process,
            ProcessRef::Named(name) => name.as_ref(),
        };
        if let Some(&known) = self.by_name.get(name).filter(|_| !is_indeterminate) {
            return known;
        }
        let process = FIRST_NAMED_PROCESS + self.names.len() as u64;
        self.names.push(name.into());
        if !is_indeterminate {
            self.by_name.insert(name.into(), process);
        }
        process
    }

    /// Fails if the line lacks an `arg` or `res` field that its function needs. The value cannot be
    /// guessed: Go's `omitempty` omits 0, `""`, `false` and null alike.
    fn require_arg_and_res_fields(
        &self,
        row: &DeserializedRow<'_>,
    ) -> Result<(), HistoryReadError> {
        let f = row.f.as_str();
        let missing = if row.arg.is_none() && WITH_ARGUMENT.contains(&f) {
            "arg"
        } else if row.res.is_none() && row.returned_ns.is_some() && WITH_RESULT.contains(&f) {
            "res"
        } else {
            return Ok(());
        };
        let f = if WITH_RESULT.contains(&f) { "returned but " } else { "" };
        Err(self.error(ReadErrorKind::Row(format!(
            "`{}` {f}has no `{missing}` field; write `null` if there is no value (Go's \
             `omitempty` also drops a 0)",
            row.f.as_str()
        ))))
    }

    fn build_operation(
        &mut self,
        process: u64,
        f: OpFunction,
        key: Option<KeyId>,
        argument: ValueId,
        (result, cas_succeeded): (ValueId, Option<bool>),
        (invoked_ns, returned_ns): (u64, Option<u64>),
    ) -> Result<(), HistoryReadError> {
        let line = u32::try_from(self.history.lines).map_err(|_| self.error(TOO_MANY_LINES))?;
        let mut operation = Operation {
            process,
            invoked_ns,
            returned_ns: returned_ns.unwrap_or(NEVER_NS),
            // The argument of a read is kept, since it may name the key.
            argument,
            observed: ValueId::NONE,
            key,
            invoke_line: line,
            complete_line: if returned_ns.is_some() { line } else { 0 },
            f,
            node: None,
            error_kind: None,
            outcome: if returned_ns.is_some() { Outcome::Ok } else { Outcome::Unknown },
        };
        let latest_ns = returned_ns.unwrap_or(invoked_ns);
        if latest_ns.max(invoked_ns) > TIME_NS_MAX {
            return Err(
                self.error(ReadErrorKind::TimeTooLarge { time_ns: latest_ns.max(invoked_ns) })
            );
        }
        if latest_ns < invoked_ns {
            return Err(self.error(ReadErrorKind::CompletedBeforeInvoked {
                process,
                completed_ns: latest_ns,
                invoked_ns,
                invoke_line: self.history.lines,
            }));
        }
        if f == OpFunction::Cas {
            self.set_cas_outcome(&mut operation, cas_succeeded)?;
        } else if returned_ns.is_some() {
            operation.observed = if f == OpFunction::Write { argument } else { result };
        }
        self.add_operation(operation)
    }

    fn add_operation(&mut self, operation: Operation) -> Result<(), HistoryReadError> {
        self.processes.check_next(&self.history, &operation).map_err(|kind| self.error(kind))?;
        self.history.operations.push(operation);
        Ok(())
    }

    /// Sets the outcome of a completed compare-and-set from its boolean result.
    fn set_cas_outcome(
        &mut self,
        operation: &mut Operation,
        succeeded: Option<bool>,
    ) -> Result<(), HistoryReadError> {
        match (operation.outcome, succeeded) {
            (Outcome::Unknown, _) => {}
            (_, Some(true)) => operation.observed = operation.argument,
            (_, Some(false)) => {
                operation.outcome = Outcome::Fail;
                operation.error_kind = Some(self.cas_failure_kind());
            }
            (_, None) => {
                return Err(self.error(ReadErrorKind::Row(
                    "a completed `cas` must have `true` or `false` in `res`".into(),
                )));
            }
        }
        Ok(())
    }

    fn intern_key(&mut self, name: &str) -> Result<Option<KeyId>, HistoryReadError> {
        KeyId::new(self.history.keys.intern(name)).map(Some).ok_or_else(|| {
            self.error(ReadErrorKind::TooMany { what: "keys", limit: u64::from(u32::MAX) })
        })
    }

    /// Returns the ID of `UNSPECIFIED_ERROR`, the error kind given to every failed `cas`. The file
    /// does not say whether the comparison failed or the store refused for another reason.
    fn cas_failure_kind(&mut self) -> SmallNameId {
        let kinds = &mut self.history.error_kinds;
        *self.cas_failure_kind.get_or_insert_with(|| {
            SmallNameId::new(kinds.intern(UNSPECIFIED_ERROR))
                .expect("this format has only one error kind")
        })
    }

    /// Pairs the operations with their processes. Fails if those of one process overlap.
    pub fn finish(mut self) -> Result<History, HistoryReadError> {
        self.processes
            .finish(&self.history)
            .map_err(|(line, kind)| HistoryReadError { line, ..self.error(kind) })?;
        self.history.operations.shrink_to_fit();
        pairing::renumber_named_processes(&mut self.history, self.names);
        Ok(self.history)
    }

    /// Returns an error located at the current line.
    fn error(&self, kind: ReadErrorKind) -> HistoryReadError {
        HistoryReadError { line: self.history.lines, column: None, operation: None, kind }
    }
}

const TOO_MANY_LINES: ReadErrorKind =
    ReadErrorKind::TooMany { what: "lines", limit: u32::MAX as u64 };
