//! Splits a history into groups: transactions that share rows with each other and with no others.

use rustc_hash::FxHashSet;

use super::statement::{
    RecordedStatement, ReturnedRow, StatementAnswer, StatementKind, format_statements,
    parse_statements,
};
use crate::history::History;
use crate::history::micro_operations::SQL_FUNCTION;
use crate::history::operation::{Operation, Outcome};
use crate::history::values::ValueId;

/// A node counts as a primary if it acknowledged one of this many last writing transactions.
const LAST_WRITES: usize = 100;

/// A transaction with its statements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SqlTransaction {
    /// Index in the history's operations.
    pub(super) index: u32,
    pub(super) outcome: Outcome,
    pub(super) begin_ns: u64,
    /// The time by which the commit had been acknowledged, or `u64::MAX`.
    pub(super) end_ns: u64,
    pub(super) statements: Vec<RecordedStatement>,
    /// Whether this is a final read at a node that may lag. Its statements are not marked as final.
    pub(super) is_final_at_replica: bool,
}

impl SqlTransaction {
    /// Returns the statements that were not rolled back, with their indexes.
    pub(super) fn live(&self) -> impl Iterator<Item = (usize, &RecordedStatement)> {
        self.statements.iter().enumerate().filter(|(_, it)| !it.is_undone)
    }

    pub(super) fn is_final(&self) -> bool {
        self.statements.iter().any(|it| it.is_final)
    }

    pub(super) fn has_effect(&self) -> bool {
        self.statements.iter().any(RecordedStatement::has_effect)
    }

    /// Returns the transaction's last write of `key` before its statement `end`, with the row.
    pub(super) fn last_write_of(
        &self,
        key: i64,
        end: usize,
    ) -> Option<(&RecordedStatement, &ReturnedRow)> {
        let mut writes = self.statements[..end].iter().rev().filter(|it| it.has_effect());
        writes.find_map(|it| Some((it, it.rows().iter().find(|row| row.key == key)?)))
    }

    pub(super) fn lacks_answers(&self) -> bool {
        self.live().any(|(_, it)| it.answer == StatementAnswer::Missing)
    }
}

/// The operations of one group, before they are parsed.
pub(super) struct GroupOperations {
    pub(super) name: String,
    pub(super) indexes: Vec<u32>,
}

/// Reads the groups of a history.
pub(super) struct GroupReader<'a> {
    history: &'a History,
    /// The nodes at which a final read must see all acknowledged commits. A replica may lag.
    primaries: Vec<&'a str>,
}

impl<'a> GroupReader<'a> {
    pub(super) fn new(history: &'a History) -> GroupReader<'a> {
        let writes = history.operations.iter().rev().filter(|it| {
            it.outcome == Outcome::Ok
                && it.observed().is_some_and(|value| history.value(value).contains("\"w\":"))
        });
        let primaries = writes.take(LAST_WRITES).filter_map(|it| history.node(it)).collect();
        GroupReader { history, primaries }
    }

    /// Returns the groups in the order of their first transactions.
    pub(super) fn groups(&self) -> Vec<GroupOperations> {
        let names = std::iter::once("").chain(self.history.keys.iter());
        let mut groups: Vec<GroupOperations> =
            names.map(|name| GroupOperations { name: name.into(), indexes: Vec::new() }).collect();
        for (index, operation) in (0..).zip(&self.history.operations) {
            groups[operation.key.map_or(0, |key| key.index() + 1)].indexes.push(index);
        }
        groups.retain(|group| !group.indexes.is_empty());
        groups
    }

    /// Parses the transactions of a group. A failed transaction changed nothing, so it is needed
    /// only to explain a violation.
    ///
    /// # Errors
    /// Why a line cannot be understood.
    pub(super) fn read(
        &self,
        group: &GroupOperations,
        with_failed: bool,
    ) -> Result<Vec<SqlTransaction>, String> {
        let (mut transactions, mut writes) = (Vec::new(), FxHashSet::default());
        for &index in &group.indexes {
            let operation = &self.history.operations[index as usize];
            let has_failed = operation.outcome == Outcome::Fail;
            if has_failed && !with_failed {
                continue;
            }
            let at_line = |why: String| {
                format!("the transaction from line {}: {why}", operation.invoke_line())
            };
            let transaction = match self.read_transaction(index, operation) {
                Err(_) if has_failed => continue,
                result => result.map_err(at_line)?,
            };
            let mut ids = transaction.live().filter_map(|(_, it)| it.write);
            if !has_failed && let Some(id) = ids.find(|id| !writes.insert(*id)) {
                return Err(at_line(format!("another write of this group also has `w` = {id}")));
            }
            drop(ids);
            transactions.push(transaction);
        }
        Ok(transactions)
    }

    fn read_transaction(
        &self,
        index: u32,
        operation: &Operation,
    ) -> Result<SqlTransaction, String> {
        let history = self.history;
        if history.function(operation) != SQL_FUNCTION {
            return Err(format!("`{}` is not an SQL transaction", history.function(operation)));
        }
        let parse = |value: Option<ValueId>| {
            let value = value.filter(|value| *value != ValueId::NULL);
            value.map(|value| parse_statements(&history.value(value))).transpose()
        };
        let mut statements = match (parse(Some(operation.argument))?, parse(operation.observed())?)
        {
            (Some(asked), Some(mut answered)) => {
                let mut pairs = asked.iter().zip(&answered);
                if asked.len() != answered.len() || !pairs.all(|(a, b)| a.asks_same_as(b)) {
                    return Err("the completion has other statements than the invocation".into());
                }
                let is_final = asked.iter().any(|it| it.is_final);
                answered.iter_mut().for_each(|it| it.is_final |= is_final);
                answered
            }
            (asked, answered) => answered.or(asked).ok_or("the statements are missing")?,
        };
        let is_at_primary = history
            .node(operation)
            .is_none_or(|node| self.primaries.is_empty() || self.primaries.contains(&node));
        let is_final = statements.iter().any(|it| it.is_final);
        if is_final && statements.iter().any(|it| it.kind.is_write()) {
            return Err("a transaction with a `final` read must not write".into());
        }
        statements.iter_mut().for_each(|it| it.is_final = is_final && is_at_primary);
        let acknowledged_ns = operation.returned_ns().filter(|_| operation.outcome == Outcome::Ok);
        let transaction = SqlTransaction {
            index,
            outcome: operation.outcome,
            begin_ns: operation.invoked_ns,
            end_ns: acknowledged_ns.unwrap_or(u64::MAX).saturating_add(history.clock_error_ns()),
            statements,
            is_final_at_replica: is_final && !is_at_primary,
        };
        if transaction.outcome == Outcome::Ok && transaction.lacks_answers() {
            return Err("a statement of this committed transaction has no answer".into());
        }
        Ok(transaction)
    }

    /// Formats `transactions` as a history of their own.
    pub(super) fn format_history(&self, name: &str, transactions: &[SqlTransaction]) -> String {
        let mut events: Vec<(u64, bool, String)> = Vec::new();
        let key = serde_json::Value::from(name);
        for transaction in transactions {
            let operation = &self.history.operations[transaction.index as usize];
            let (end, with_answers) = match transaction.outcome {
                Outcome::Ok => ("ok", true),
                Outcome::Fail => ("fail", false),
                Outcome::Unknown => ("info", true),
            };
            let end_ns = operation.returned_ns().unwrap_or(operation.invoked_ns);
            for (time, kind, is_end) in
                [(operation.invoked_ns, "invoke", false), (end_ns, end, true)]
            {
                let value = format_statements(&transaction.statements, is_end && with_answers);
                let line = format!(
                    "{{\"time\":{time},\"type\":\"{kind}\",\"process\":{},\
                     \"f\":\"{SQL_FUNCTION}\",\"key\":{key},\"value\":{value}}}\n",
                    operation.process
                );
                events.push((time, is_end, line));
            }
        }
        events.sort_by_key(|(time, ..)| *time);
        events.into_iter().map(|(.., line)| line).collect()
    }
}

/// If only replicas answered the final reads of a group, returns the group as if primaries had.
pub(super) fn promote_replica_reads(group: &[SqlTransaction]) -> Option<Vec<SqlTransaction>> {
    let committed = || group.iter().filter(|it| it.outcome == Outcome::Ok);
    if !committed().any(|it| it.is_final_at_replica) || committed().any(SqlTransaction::is_final) {
        return None;
    }
    let mut promoted = group.to_vec();
    for read in promoted.iter_mut().filter(|it| it.is_final_at_replica) {
        read.is_final_at_replica = false;
        read.statements.iter_mut().for_each(|it| it.is_final = true);
    }
    Some(promoted)
}

/// Returns the number of statements in committed transactions that reveal the table's contents.
pub(super) fn count_observations(transactions: &[SqlTransaction]) -> usize {
    let committed = transactions.iter().filter(|it| it.outcome == Outcome::Ok);
    committed
        .flat_map(SqlTransaction::live)
        .filter(|(_, it)| it.kind != StatementKind::Insert)
        .count()
}
