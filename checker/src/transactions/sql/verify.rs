//! Executes the transactions of a group on a table, to verify proofs without the solver.
//!
//! The order of the commits is the only choice. A snapshot changes nothing, so it is taken as soon
//! as the table gives its answers.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashSet;

use super::super::level::Isolation;
use super::group::SqlTransaction;
use super::model::SqlModel;
use super::statement::{
    PredicateColumn, RangePredicate, RecordedStatement, ReturnedRow, StatementAnswer, StatementKind,
};
use crate::history::operation::Outcome;

/// The most states that the search for an order visits.
const STATES_MAX: usize = 200_000;

/// Maps the ID of a row to its latest version, and to whether it is still there.
type ReplayTable<'a> = BTreeMap<i64, (&'a ReturnedRow, bool)>;

/// The state after some commits.
#[derive(Clone)]
struct ReplayState<'a> {
    table: ReplayTable<'a>,
    /// Every version that was committed, with its writer.
    versions: Vec<(&'a ReturnedRow, bool, &'a SqlTransaction)>,
    /// For each transaction, how many of its statements have had their snapshot, or `COMMITTED`.
    progress: Vec<usize>,
    /// The matching rows that a write skipped and nobody has changed since, each after the index of
    /// the write's transaction. Such a transaction cannot commit yet.
    skipped: BTreeSet<(usize, i64)>,
    /// The keys that an insert was refused and that no row has had since its snapshot, each after
    /// the index of the insert's transaction. Such a transaction cannot commit yet either.
    refused: BTreeSet<(usize, i64)>,
}

const COMMITTED: usize = usize::MAX;

/// Runs the transactions of one group under one model.
pub(super) struct GroupVerifier<'a> {
    pub(super) transactions: &'a [SqlTransaction],
    pub(super) model: SqlModel,
}

/// Returns the rows that `transaction` wrote before its statement `end`.
fn own_rows(transaction: &SqlTransaction, end: usize) -> ReplayTable<'_> {
    let writes = transaction.live().filter(|(at, it)| *at < end && it.kind.is_write());
    let rows = writes.flat_map(|(_, it)| {
        it.rows().iter().map(|row| (row.id(), (row, it.kind != StatementKind::Delete)))
    });
    rows.collect()
}

/// Returns whether `statement` returns `after` if it finds the row `before`.
fn produces(statement: &RecordedStatement, before: &ReturnedRow, after: &ReturnedRow) -> bool {
    let is_result = match statement.value {
        Some(value) => {
            (before.key, value) == (after.key, after.value)
                && after.trail.split_last() == statement.write.as_ref().zip(Some(&before.trail[..]))
        }
        None => before == after,
    };
    is_result
        && statement.kind != StatementKind::Insert
        && statement.predicate.matches(before.key, Some(before.value))
}

fn is_new_row(statement: &RecordedStatement, row: &ReturnedRow) -> bool {
    statement.kind.is_keyed()
        && (row.key, Some(row.value)) == (statement.predicate.1, statement.value)
        && row.trail == statement.write.as_slice()
}

impl<'a> GroupVerifier<'a> {
    /// Returns whether the statement `at` of `transaction` can have returned its answer in `state`.
    fn gives_answer(
        &self,
        state: &ReplayState<'a>,
        transaction: &SqlTransaction,
        at: usize,
    ) -> bool {
        let (statement, own) = (&transaction.statements[at], own_rows(transaction, at));
        let matches = |(row, exists): &(&ReturnedRow, bool)| {
            *exists && statement.predicate.matches(row.key, Some(row.value))
        };
        let finds_all = self.model.finds_all_rows(statement);
        let may_be_hidden = |row: &ReturnedRow| {
            self.model.isolation != Isolation::Serializable
                && own.values().any(|(own, _)| own.key == row.key)
        };
        // The rows that the statement may find, and whether it must.
        let mut found: Vec<(&ReturnedRow, bool)> = own.values().copied().filter(matches).collect();
        // The older versions that it may find instead.
        let mut older: Vec<&ReturnedRow> = Vec::new();
        for (id, current) in state.table.iter().filter(|(id, _)| !own.contains_key(id)) {
            if finds_all || statement.kind.is_write() {
                found.extend(
                    matches(current).then(|| (current.0, finds_all && !may_be_hidden(current.0))),
                );
                continue;
            }
            let all: Vec<_> = state.versions.iter().filter(|it| it.0.id() == *id).collect();
            let acknowledged =
                all.iter().rposition(|it| statement.is_final && it.2.end_ns < transaction.begin_ns);
            let readable = all[acknowledged.unwrap_or(0)..].iter().map(|it| (it.0, it.1));
            let must = acknowledged.is_some() && readable.clone().all(|it| matches(&it));
            let mut matching: Vec<&ReturnedRow> = match self.model.may_find_old_versions(statement)
            {
                true => readable.filter(matches).map(|it| it.0).collect(),
                false => matches(current).then_some(current.0).into_iter().collect(),
            };
            found.extend(matching.pop().map(|row| (row, must)));
            older.extend(matching);
        }
        let is_possible = |n: usize, key: Option<i64>| {
            let rows = found.iter().filter(|(row, _)| key.is_none_or(|key| key == row.key));
            rows.clone().filter(|it| it.1).count() <= n && n <= rows.count()
        };
        match &statement.answer {
            StatementAnswer::Missing | StatementAnswer::Garbage(_) => false,
            StatementAnswer::Count(n) => is_possible(*n as usize, None),
            StatementAnswer::Keys(keys) => {
                let mut all = keys.iter().copied().chain(found.iter().map(|it| it.0.key));
                all.all(|key| is_possible(keys.iter().filter(|it| **it == key).count(), Some(key)))
            }
            _ if statement.is_refused_insert() => !finds_all || !found.is_empty(),
            StatementAnswer::Rows(rows) => {
                let ids: FxHashSet<i64> = rows.iter().map(ReturnedRow::id).collect();
                let is_explained = |row: &ReturnedRow| {
                    is_new_row(statement, row)
                        || older.contains(&row)
                        || found.iter().any(|(before, _)| produces(statement, before, row))
                };
                ids.len() == rows.len()
                    && (!statement.kind.is_keyed() || rows.len() == 1)
                    && rows.iter().all(is_explained)
                    && found.iter().all(|(row, must)| !must || ids.contains(&row.id()))
            }
        }
    }

    fn may_start(&self, state: &ReplayState<'_>, transaction: &SqlTransaction) -> bool {
        let mut others = self.transactions.iter().zip(&state.progress);
        !(self.model.is_real_time || transaction.is_final())
            || others
                .all(|(it, progress)| it.end_ns >= transaction.begin_ns || *progress == COMMITTED)
    }

    /// Takes every snapshot that the current table allows.
    fn take_snapshots(&self, state: &mut ReplayState<'a>) {
        for (index, transaction) in self.transactions.iter().enumerate() {
            let (done, end) = (state.progress[index], transaction.statements.len());
            if done >= end || !self.may_start(state, transaction) {
                continue;
            }
            let fails =
                |(at, _): &(usize, &RecordedStatement)| !self.gives_answer(state, transaction, *at);
            let mut rest = transaction.live().filter(|(at, _)| *at >= done);
            state.progress[index] = match self.model.isolation {
                Isolation::SnapshotIsolation => rest.find(fails).map_or(end, |_| 0),
                Isolation::StatementSnapshot => {
                    rest.filter(|it| !it.1.kind.is_write()).find(fails).map_or(end, |it| it.0)
                }
                _ => end,
            };
            let reached = state.progress[index];
            let started = || transaction.live().filter(|it| (done..reached).contains(&it.0));
            for (at, insert) in started().filter(|it| self.model.is_refused_after_snapshot(it.1)) {
                let (key, own) = (insert.predicate.1, own_rows(transaction, at));
                if !own.values().chain(state.table.values()).any(|it| it.1 && it.0.key == key) {
                    state.refused.insert((index, key));
                }
            }
            for (at, write) in started().filter(|it| self.model.finds_unchanged_rows(it.1)) {
                let own = own_rows(transaction, at);
                let skipped = state.table.iter().filter(|(id, (row, exists))| {
                    *exists
                        && write.predicate.matches(row.key, Some(row.value))
                        && write.rows().iter().all(|it| it.id() != **id)
                        && own.values().all(|it| it.0.key != row.key)
                });
                state.skipped.extend(skipped.map(|(id, _)| (index, *id)));
            }
        }
    }

    /// Returns whether a row can have had the key that the statement `at` of `transaction` was
    /// refused.
    fn explains_refusal(
        &self,
        state: &ReplayState<'_>,
        transaction: &SqlTransaction,
        at: usize,
    ) -> bool {
        let (key, own) = (transaction.statements[at].predicate.1, own_rows(transaction, at));
        if own.values().any(|it| it.0.key == key) {
            return own.values().any(|it| it.0.key == key && it.1);
        }
        let versions = || state.versions.iter().filter(|it| it.0.key == key);
        let is_stale = |row: &ReturnedRow| {
            versions()
                .any(|it| it.0.id() == row.id() && !it.1 && it.2.end_ns < transaction.begin_ns)
        };
        versions().any(|it| it.1 && (self.model.allows_stale_refusals() || !is_stale(it.0)))
    }

    /// Returns whether each key that `transaction` inserted was free, and each that it was refused
    /// was taken.
    fn respects_keys(&self, state: &ReplayState<'a>, transaction: &'a SqlTransaction) -> bool {
        let mut table = state.table.clone();
        transaction.statements.iter().enumerate().all(|(at, statement)| {
            if statement.found_key_taken() {
                return self.explains_refusal(state, transaction, at);
            }
            let mut same_key = table.values().filter(|it| it.0.key == statement.predicate.1);
            let inserts = statement.rows().iter().any(|row| is_new_row(statement, row));
            let is_free = !(statement.has_effect() && inserts && same_key.any(|it| it.1));
            let written = statement.rows().iter().filter(|_| statement.has_effect());
            table.extend(
                written.map(|row| (row.id(), (row, statement.kind != StatementKind::Delete))),
            );
            is_free
        })
    }

    /// Returns whether each statement that a committed transaction rolled back found only rows that
    /// a committed transaction wrote.
    fn explains_undone_statements(&self, state: &ReplayState<'_>) -> bool {
        let committed =
            self.transactions.iter().zip(&state.progress).filter(|it| *it.1 == COMMITTED);
        let statements = committed.flat_map(|(it, _)| &it.statements);
        let writes = statements.clone().filter(|it| it.has_effect() && it.value.is_some());
        statements.filter(|it| it.is_undone).all(|undone| {
            let anywhere = RangePredicate(PredicateColumn::Key, i64::MIN, i64::MAX);
            let kind = if undone.kind.is_keyed() { StatementKind::Upsert } else { undone.kind };
            let finder = RecordedStatement { predicate: anywhere, kind, ..undone.clone() };
            let is_explained = |row: &ReturnedRow| {
                let mut written = writes.clone().flat_map(RecordedStatement::rows);
                is_new_row(undone, row) || written.any(|before| produces(&finder, before, row))
            };
            !matches!(undone.answer, StatementAnswer::Garbage(_))
                && undone.rows().iter().all(is_explained)
        })
    }

    fn commit(&self, state: &ReplayState<'a>, index: usize) -> Option<ReplayState<'a>> {
        let transaction = &self.transactions[index];
        let fits = |(at, statement): (usize, &RecordedStatement)| match self.model.isolation {
            // The first committer wins: the rows that it changes are still those of its snapshot.
            Isolation::SnapshotIsolation if statement.kind.is_write() => {
                let own = own_rows(transaction, at);
                statement.rows().iter().all(|row| {
                    let current = own.get(&row.id()).or(state.table.get(&row.id()));
                    current.is_none_or(|(it, exists)| *exists && produces(statement, it, row))
                })
            }
            Isolation::SnapshotIsolation | Isolation::StatementSnapshot
                if !statement.kind.is_write() =>
            {
                true
            }
            _ => self.gives_answer(state, transaction, at),
        };
        if state.progress[index] != transaction.statements.len()
            || !self.may_start(state, transaction)
            || !transaction.live().all(fits)
            || state.skipped.iter().chain(&state.refused).any(|(waiting, _)| *waiting == index)
            || !(self.model.is_lenient || self.respects_keys(state, transaction))
        {
            return None;
        }
        let (mut next, written) = (state.clone(), own_rows(transaction, usize::MAX));
        next.versions.extend(written.values().map(|(row, exists)| (*row, *exists, transaction)));
        next.skipped.retain(|(_, row)| !written.contains_key(row));
        next.refused.retain(|(_, key)| !written.values().any(|it| it.1 && it.0.key == *key));
        next.table.extend(written);
        let mut keys = FxHashSet::default();
        next.table.values().all(|(row, exists)| !exists || keys.insert(row.key)).then_some(())?;
        next.progress[index] = COMMITTED;
        self.take_snapshots(&mut next);
        Some(next)
    }

    fn initial_state(&self) -> ReplayState<'a> {
        let progress = vec![0; self.transactions.len()];
        let (table, skipped, refused) = Default::default();
        let mut state = ReplayState { table, versions: Vec::new(), progress, skipped, refused };
        self.take_snapshots(&mut state);
        state
    }

    fn is_complete(&self, state: &ReplayState<'_>) -> bool {
        let mut all = self.transactions.iter().zip(&state.progress);
        all.all(|(it, progress)| it.outcome != Outcome::Ok || *progress == COMMITTED)
            && (self.model.is_lenient || self.explains_undone_statements(state))
    }

    /// Returns whether the transactions with the history indexes `order` can commit in that order,
    /// and include all that were acknowledged.
    pub(super) fn accepts(&self, order: &[u32]) -> bool {
        let last = order.iter().try_fold(self.initial_state(), |state, index| {
            self.commit(&state, self.transactions.iter().position(|it| it.index == *index)?)
        });
        last.is_some_and(|state| self.is_complete(&state))
    }

    /// Tries all orders. Returns `None` if there are too many.
    pub(super) fn has_order(&self) -> Option<bool> {
        let (mut stack, mut seen) = (vec![self.initial_state()], FxHashSet::default());
        while let Some(state) = stack.pop() {
            if self.is_complete(&state) {
                return Some(true);
            }
            let mut next = Vec::new();
            for (index, transaction) in self.transactions.iter().enumerate().rev() {
                if transaction.outcome != Outcome::Ok && !transaction.has_effect() {
                    continue;
                }
                let Some(after) = self.commit(&state, index) else { continue };
                // A commit that changes nothing never needs to wait.
                if !transaction.has_effect() {
                    next = vec![after];
                    break;
                }
                next.push(after);
            }
            next.retain(|it| {
                seen.insert((it.progress.clone(), it.skipped.clone(), it.refused.clone()))
            });
            stack.extend(next);
            (seen.len() <= STATES_MAX).then_some(())?;
        }
        Some(false)
    }
}
