//! Groups the rows of a file into transactions by a transaction ID column.
//!
//! The rows of one process with the same ID form one transaction, in time order. It lasts from the
//! invocation of its first row to the completion of its last. A `commit` or `abort` row decides its
//! outcome. If the file has commits, a transaction with neither row has an unknown outcome.

use rustc_hash::FxHashMap;

use super::{Field, Pass, step};
use crate::history::error::ReadError;
use crate::history::operation::{Function, NEVER_NS, Operation, Outcome};
use crate::history::values::ValueId;
use crate::history::vocabulary::{Term, same_name};
use crate::sorting::LightSort as _;

/// A statement that starts or ends a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Control {
    Begin,
    Commit,
    Abort,
}

const CONTROLS: [(Control, &[&str]); 3] = [
    (Control::Begin, &["begin", "start", "start_transaction"]),
    (Control::Commit, &["commit"]),
    (Control::Abort, &["abort", "rollback"]),
];

impl<'a> Pass<'a> {
    fn control(&self, operation: &Operation) -> Option<Control> {
        let Function::Other(_) = operation.f else { return None };
        let f = self.history.function(operation);
        let is_it = |names: &[&str]| names.iter().any(|name| same_name(name, f));
        CONTROLS.into_iter().find(|(_, names)| is_it(names)).map(|(control, _)| control)
    }

    /// Replaces all operations by their transactions. Returns false, leaving the operations
    /// unchanged, if no rows belong together or some row cannot be a micro-operation.
    pub(super) fn group_transactions(&mut self) -> Result<bool, ReadError> {
        if !self.fields.has_any(&[Term::Transaction]) {
            return Ok(false);
        }
        let groups = self.groups();
        let is_grouped =
            |rows: &&Vec<Operation>| rows.len() > 1 || self.control(&rows[0]).is_some();
        let first = groups.iter().find(is_grouped).map(|rows| rows[0]);
        let Some((first, field)) = first.and_then(|it| Some((it, self.identifier(&it)?))) else {
            return Ok(false);
        };
        let is_step = |row: &Operation| {
            let is_known =
                matches!(self.history.function(row), "read" | "write" | "delete" | "append");
            (is_known && !self.covers_several_keys(row)) || self.control(row).is_some()
        };
        if let Some(other) = self.history.operations.iter().find(|row| !is_step(row)).copied() {
            let row = if self.identifier(&other).is_some() { other } else { first };
            self.leave_unchecked(&row, field, Term::Transaction);
            return Ok(false);
        }
        let has_commits =
            groups.iter().flatten().any(|it| self.control(it) == Some(Control::Commit));
        let mut transactions = Vec::with_capacity(groups.len());
        for rows in &groups {
            transactions.extend(self.transaction(rows, has_commits)?);
        }
        transactions.light_sort_by_key(|transaction| transaction.invoke_line);
        self.history.operations = transactions;
        self.history.doubts.clear();
        Ok(true)
    }

    fn identifier(&self, operation: &Operation) -> Option<Field<'a>> {
        let field = self.fields.get(operation, Term::Transaction);
        field.filter(|field| !matches!(field.json, "null" | "\"\"") && !field.json.starts_with('['))
    }

    /// Returns the rows of each transaction. A row without an ID is a transaction by itself.
    fn groups(&mut self) -> Vec<Vec<Operation>> {
        let mut rows = self.history.operations.clone();
        rows.light_sort_by_key(|row| row.invoked_ns);
        let mut groups: Vec<Vec<Operation>> = Vec::new();
        let mut open: FxHashMap<(String, &str), usize> = FxHashMap::default();
        for row in rows {
            let Some(field) = self.identifier(&row) else {
                groups.push(vec![row]);
                continue;
            };
            self.mark_applied(field.name);
            let process = match self.context.open.lacks_processes {
                true => String::new(),
                false => self.history.process_name(row.process).into_owned(),
            };
            let id = (process, field.json);
            // A rollback after a failed commit still belongs to the same transaction.
            let has_ended = |index: &usize| {
                let last = groups[*index].last().and_then(|last| self.control(last));
                matches!(last, Some(Control::Commit | Control::Abort))
                    && self.control(&row) != Some(Control::Abort)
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

    fn outcome(&self, rows: &[Operation], has_commits: bool) -> Outcome {
        let row_of = |control| rows.iter().find(|row| self.control(row) == Some(control));
        let changes =
            || rows.iter().filter(|it| it.f != Function::Read && self.control(it).is_none());
        let outcome = match (row_of(Control::Commit), row_of(Control::Abort)) {
            (Some(commit), _) => commit.outcome,
            (None, Some(_)) => Outcome::Fail,
            _ if has_commits && self.identifier(&rows[0]).is_some() => Outcome::Unknown,
            _ if rows.iter().all(|row| row.outcome == Outcome::Ok) => Outcome::Ok,
            _ if rows.iter().all(|row| row.outcome == Outcome::Fail) => Outcome::Fail,
            _ => Outcome::Unknown,
        };
        match outcome {
            Outcome::Ok if changes().any(|row| row.outcome == Outcome::Unknown) => Outcome::Unknown,
            outcome => outcome,
        }
    }

    /// Builds a transaction from its rows; `None` if it has no micro-operations.
    fn transaction(
        &mut self,
        rows: &[Operation],
        has_commits: bool,
    ) -> Result<Option<Operation>, ReadError> {
        let outcome = self.outcome(rows, has_commits);
        let (mut asked, mut seen) = (Vec::new(), Vec::new());
        for row in rows {
            self.leave_condition_unchecked(row);
            self.leave_expiry_unchecked(row);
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
            asked.push(step(f, key, if f == "r" { "null" } else { &value }));
            seen.push(step(f, key, &value));
        }
        let Some(last) = rows.last().filter(|_| !asked.is_empty()) else { return Ok(None) };
        let end_ns = rows.iter().map(|row| row.returned_ns().unwrap_or(row.invoked_ns)).max();
        let mut transaction = Operation {
            returned_ns: end_ns.filter(|_| outcome != Outcome::Unknown).unwrap_or(NEVER_NS),
            complete_line: last.complete_line,
            error_kind: last.error_kind,
            outcome,
            ..rows[0]
        };
        self.make_transaction(&mut transaction, &asked, &seen)?;
        Ok(Some(transaction))
    }
}
