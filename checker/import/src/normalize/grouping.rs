//! Groups the rows of a file into transactions by a transaction ID column.
//!
//! The rows of one process with the same ID form one transaction, in time order. It lasts from the
//! invocation of its first row to the completion of its last. A `commit` or `abort` row decides its
//! outcome. If the file has commits, a transaction with neither row has an unknown outcome.

use rustc_hash::FxHashMap;
use squall_history::error::HistoryReadError;
use squall_history::operation::{NEVER_NS, OpFunction, Operation, Outcome};
use squall_history::sorting::LightSort as _;
use squall_history::values::ValueId;
use squall_history::vocabulary::{FieldMeaning, same_name};

use super::{Normalizer, OperationField, format_micro_op};

/// A statement that starts or ends a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TxnControl {
    Begin,
    Commit,
    Abort,
}

const CONTROLS: [(TxnControl, &[&str]); 3] = [
    (TxnControl::Begin, &["begin", "start", "start_transaction"]),
    (TxnControl::Commit, &["commit"]),
    (TxnControl::Abort, &["abort", "rollback"]),
];

/// Returns whether `function` begins or ends a transaction of several lines.
pub fn is_transaction_control(function: &str) -> bool {
    CONTROLS.iter().flat_map(|it| it.1).any(|name| same_name(name, function))
}

impl<'a> Normalizer<'a> {
    fn control_statement(&self, operation: &Operation) -> Option<TxnControl> {
        let OpFunction::Other(_) = operation.f else { return None };
        let f = self.history.function(operation);
        let has_name = |names: &[&str]| names.iter().any(|name| same_name(name, f));
        CONTROLS.into_iter().find(|(_, names)| has_name(names)).map(|(control, _)| control)
    }

    /// Merges the rows that share a transaction ID into one `txn` operation each.
    ///
    /// Returns `false` and leaves the operations unchanged if there is nothing to merge, or if a
    /// row cannot be part of a transaction, such as a range read.
    pub(super) fn group_transactions(&mut self) -> Result<bool, HistoryReadError> {
        if !self.fields.has_any_meaning(&[FieldMeaning::Transaction]) {
            return Ok(false);
        }
        let groups = self.group_rows();
        let is_grouped =
            |rows: &&Vec<Operation>| rows.len() > 1 || self.control_statement(&rows[0]).is_some();
        let first = groups.iter().find(is_grouped).map(|rows| rows[0]);
        let Some((first, field)) = first.and_then(|it| Some((it, self.transaction_id(&it)?)))
        else {
            return Ok(false);
        };
        let is_step = |row: &Operation| {
            let is_known =
                matches!(self.history.function(row), "read" | "write" | "delete" | "append");
            (is_known && !self.is_multi_key_operation(row)) || self.control_statement(row).is_some()
        };
        if let Some(other) = self.history.operations.iter().find(|row| !is_step(row)).copied() {
            let row = if self.transaction_id(&other).is_some() { other } else { first };
            self.report_uncheckable_field(&row, field, FieldMeaning::Transaction);
            return Ok(false);
        }
        let has_commits = groups
            .iter()
            .flatten()
            .any(|it| self.control_statement(it) == Some(TxnControl::Commit));
        let mut transactions = Vec::with_capacity(groups.len());
        for rows in &groups {
            transactions.extend(self.build_transaction(rows, has_commits)?);
        }
        transactions.light_sort_by_key(|transaction| transaction.invoke_line);
        self.history.operations = transactions;
        self.history.doubts.clear();
        Ok(true)
    }

    fn transaction_id(&self, operation: &Operation) -> Option<OperationField<'a>> {
        let field = self.fields.find_by_meaning(operation, FieldMeaning::Transaction);
        field.filter(|field| !matches!(field.json, "null" | "\"\"") && !field.json.starts_with('['))
    }

    /// Returns the rows of each transaction. A row without an ID is a transaction by itself.
    fn group_rows(&mut self) -> Vec<Vec<Operation>> {
        let mut rows = self.history.operations.clone();
        rows.light_sort_by_key(|row| row.invoked_ns);
        let mut groups: Vec<Vec<Operation>> = Vec::new();
        let mut open: FxHashMap<(String, &str), usize> = FxHashMap::default();
        for row in rows {
            let Some(field) = self.transaction_id(&row) else {
                groups.push(vec![row]);
                continue;
            };
            self.mark_field_used(field.name);
            let process = match self.context.ambiguities.lacks_processes {
                true => String::new(),
                false => self.history.process_name(row.process).into_owned(),
            };
            let id = (process, field.json);
            // A rollback after a failed commit still belongs to the same transaction.
            let has_ended = |index: &usize| {
                let last = groups[*index].last().and_then(|last| self.control_statement(last));
                matches!(last, Some(TxnControl::Commit | TxnControl::Abort))
                    && self.control_statement(&row) != Some(TxnControl::Abort)
            };
            match open.get(&id).copied().filter(|index| !has_ended(index)) {
                Some(index) => groups[index].push(row),
                None => {
                    open.insert(id, groups.len());
                    groups.push(vec![row]);
                }
            }
        }
        groups
    }

    fn infer_transaction_outcome(&self, rows: &[Operation], file_records_commits: bool) -> Outcome {
        let row_of = |control| rows.iter().find(|row| self.control_statement(row) == Some(control));
        let changes = || {
            rows.iter()
                .filter(|it| it.f != OpFunction::Read && self.control_statement(it).is_none())
        };
        let outcome = match (row_of(TxnControl::Commit), row_of(TxnControl::Abort)) {
            (Some(commit), _) => commit.outcome,
            (None, Some(_)) => Outcome::Fail,
            _ if file_records_commits && self.transaction_id(&rows[0]).is_some() => {
                Outcome::Unknown
            }
            _ if rows.iter().all(|row| row.outcome == Outcome::Ok) => Outcome::Ok,
            _ if rows.iter().all(|row| row.outcome == Outcome::Fail) => Outcome::Fail,
            _ => Outcome::Unknown,
        };
        match outcome {
            Outcome::Ok if changes().any(|row| row.outcome == Outcome::Unknown) => Outcome::Unknown,
            outcome => outcome,
        }
    }

    /// Merges the rows of one transaction into a `txn` operation. Returns `None` if the rows yield
    /// no reads or writes.
    fn build_transaction(
        &mut self,
        rows: &[Operation],
        file_records_commits: bool,
    ) -> Result<Option<Operation>, HistoryReadError> {
        let outcome = self.infer_transaction_outcome(rows, file_records_commits);
        let (mut invoked, mut completed) = (Vec::new(), Vec::new());
        for row in rows {
            self.report_uncheckable_condition(row);
            self.report_uncheckable_expiry(row);
            let history = &*self.history;
            let key = history.key(row).unwrap_or_default();
            let (f, value) = match history.function(row) {
                "read" if row.outcome == Outcome::Ok => ("r", row.observed),
                // A transaction may commit although one of its statements failed.
                _ if row.outcome == Outcome::Fail && outcome != Outcome::Fail => continue,
                "write" => ("w", row.argument),
                "append" => ("append", row.argument),
                "delete" => ("delete", ValueId::NULL),
                _ => continue,
            };
            let value = history.value(value);
            invoked.push(format_micro_op(f, key, if f == "r" { "null" } else { &value }));
            completed.push(format_micro_op(f, key, &value));
        }
        let Some(last) = rows.last().filter(|_| !invoked.is_empty()) else { return Ok(None) };
        let end_ns = rows.iter().map(|row| row.returned_ns().unwrap_or(row.invoked_ns)).max();
        let mut transaction = Operation {
            returned_ns: end_ns.filter(|_| outcome != Outcome::Unknown).unwrap_or(NEVER_NS),
            complete_line: last.complete_line,
            error_kind: last.error_kind,
            outcome,
            ..rows[0]
        };
        self.convert_to_transaction(&mut transaction, &invoked, &completed)?;
        Ok(Some(transaction))
    }
}
