//! Shrinks a group that violates a level to a small counterexample.
//!
//! Dropping a transaction is not sound by itself: without the delete that explains why a row is
//! missing, a valid group would look invalid. A [`GroupReduction`] removes versions of rows from
//! all answers, and applies only if every order that explains the group also explains the result.

use serde::{Deserialize, Serialize};

use super::super::level::Isolation;
use super::decide::{GroupChecker, GroupVerdict, StopPoll};
use super::group::SqlTransaction;
use super::model::SqlModel;
use super::statement::{RecordedStatement, ReturnedRow, StatementAnswer};
use crate::history::operation::Outcome;

/// The search budget for one smaller group.
const ATTEMPT_BUDGET: u64 = 300_000;

/// The most transactions that shrinking checks, summed over its attempts.
const TOTAL_TRANSACTIONS_MAX: usize = 200_000;

/// A longer transaction counts as several.
const STATEMENTS_PER_TRANSACTION: usize = 4;

/// The most versions that one step may drop, because its cost grows with their square.
const DROPPED_VERSIONS_MAX: usize = 2_000;

/// One step that makes a group smaller. Positions refer to the group before the step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum GroupReduction {
    /// Drops the transactions in this half-open range.
    Transactions(usize, usize),
    /// Drops one statement of a transaction.
    Statement(usize, usize),
    /// Drops the version of a row that a write made: the IDs of the row and the write.
    Version(i64, i64),
}

/// A version of a row that a reduction removes, with all versions after it.
struct DroppedVersion {
    row: i64,
    key: i64,
    value: Option<i64>,
    /// The value of the row's last version that remains.
    kept_value: Option<i64>,
    /// The positions of the transaction and the statement that wrote it.
    writer: (usize, usize),
    /// When a later version of the row was acknowledged, or `u64::MAX`.
    replaced_ns: u64,
}

struct GroupReducer<'a> {
    group: &'a [SqlTransaction],
    model: SqlModel,
    /// The first dropped versions, as the IDs of the row and the write.
    roots: Vec<(i64, i64)>,
    dropped: Vec<DroppedVersion>,
}

impl GroupReduction {
    fn drops(self, transaction: usize, statement: usize) -> bool {
        match self {
            GroupReduction::Transactions(start, end) => (start..end).contains(&transaction),
            GroupReduction::Statement(of, at) => (of, at) == (transaction, statement),
            GroupReduction::Version(..) => false,
        }
    }

    /// Returns the smaller group, or `None` if it could violate `model` although `group` does not.
    pub(super) fn apply(
        self,
        group: &[SqlTransaction],
        model: SqlModel,
    ) -> Option<Vec<SqlTransaction>> {
        let mut roots = Vec::new();
        if let GroupReduction::Version(row, write) = self {
            roots.push((row, write));
        }
        for (_, statement) in writes(group).filter(|((of, at), _)| self.drops(*of, *at)) {
            roots.extend(
                statement.rows().iter().filter_map(|row| Some((row.id(), statement.write?))),
            );
        }
        (roots.len() <= DROPPED_VERSIONS_MAX || model.is_lenient).then_some(())?;
        let mut reducer = GroupReducer { group, model, roots, dropped: Vec::new() };
        reducer.find_dropped_versions()?;
        let mut smaller = Vec::new();
        for (index, transaction) in group.iter().enumerate() {
            let mut statements = Vec::new();
            let all = transaction.statements.iter().enumerate();
            for (at, statement) in all.filter(|(at, _)| !self.drops(index, *at)) {
                if statement.is_undone
                    || statement.found_key_taken() && !model.finds_all_rows(statement)
                {
                    let stays = reducer.keeps_sources_of(statement)
                        || reducer.stays_refused_after_own_delete(transaction, at);
                    statements.extend(stays.then(|| statement.clone()));
                    continue;
                }
                let reduced = reducer.without_dropped_rows(statement);
                match reducer.stays_true((index, at), statement, &reduced) {
                    true => statements.push(reduced),
                    false if reduced.has_effect() => return None,
                    false => {}
                }
            }
            if !statements.is_empty() {
                smaller.push(SqlTransaction { statements, ..*transaction });
            }
        }
        Some(smaller)
    }
}

fn writes(group: &[SqlTransaction]) -> impl Iterator<Item = ((usize, usize), &RecordedStatement)> {
    let all = group.iter().enumerate().flat_map(|(index, transaction)| {
        transaction.live().map(move |(at, statement)| ((index, at), statement))
    });
    all.filter(|(_, statement)| statement.has_effect())
}

impl GroupReducer<'_> {
    /// Returns the number of writes in the trail that remain, if the row's version is dropped.
    fn kept_length(&self, statement: &RecordedStatement, row: &ReturnedRow) -> Option<usize> {
        let mut roots = self.roots.iter().filter(|(id, _)| *id == row.id()).peekable();
        roots.peek()?;
        statement.trail_after(row).position(|write| roots.clone().any(|it| it.1 == write))
    }

    /// Fails if a transaction would keep only some of its writes to a row.
    fn find_dropped_versions(&mut self) -> Option<()> {
        for (writer, statement) in writes(self.group) {
            for row in statement.rows() {
                let Some(length) = self.kept_length(statement, row) else { continue };
                let mut kept_value = None;
                if let Some(last) = length.checked_sub(1).map(|it| row.trail[it]) {
                    let ((of, _), kept) = writes(self.group).find(|it| it.1.write == Some(last))?;
                    kept_value = (of != writer.0).then_some(kept.value)?;
                }
                let (key, value, replaced_ns) = (row.key, statement.value, u64::MAX);
                let row = row.id();
                self.dropped.push(DroppedVersion {
                    row,
                    key,
                    value,
                    kept_value,
                    writer,
                    replaced_ns,
                });
            }
        }
        for ((index, _), statement) in writes(self.group) {
            for row in statement.rows() {
                for version in self.dropped.iter_mut().filter(|it| it.row == row.id()) {
                    let write = self.group[version.writer.0].statements[version.writer.1].write;
                    if write.is_some_and(|write| statement.trail_before(row).contains(&write)) {
                        version.replaced_ns = version.replaced_ns.min(self.group[index].end_ns);
                    }
                }
            }
        }
        Some(())
    }

    /// Returns whether a statement stays true that says only that its rows or its key existed.
    fn keeps_sources_of(&self, statement: &RecordedStatement) -> bool {
        let is_source = |version: &DroppedVersion| match statement.found_key_taken() {
            true => version.key == statement.predicate.1 && version.kept_value.is_none(),
            false => statement.rows().iter().any(|row| row.id() == version.row),
        };
        match self.model.is_lenient {
            true => !statement.is_undone,
            false => !self.dropped.iter().any(is_source),
        }
    }

    /// Returns whether the statement `at` is an insert that was refused a key which `transaction`
    /// had deleted, and the delete remains. No other row can explain that.
    fn stays_refused_after_own_delete(&self, transaction: &SqlTransaction, at: usize) -> bool {
        let insert = &transaction.statements[at];
        insert.found_key_taken()
            && !self.model.is_lenient
            && transaction.last_write_of(insert.predicate.1, at).is_some_and(|(write, row)| {
                write.value.is_none() && self.kept_length(write, row).is_none()
            })
    }

    fn has_kept_version(&self, is_wanted: impl Fn(i64, Option<i64>) -> bool) -> bool {
        writes(self.group).any(|(_, statement)| {
            let mut rows = statement.rows().iter();
            rows.any(|row| {
                is_wanted(row.key, statement.value) && self.kept_length(statement, row).is_none()
            })
        })
    }

    fn without_dropped_rows(&self, statement: &RecordedStatement) -> RecordedStatement {
        let mut reduced = statement.clone();
        match &mut reduced.answer {
            StatementAnswer::Rows(rows) => {
                rows.retain(|row| self.kept_length(statement, row).is_none());
            }
            StatementAnswer::Keys(keys) => keys.retain(|key| {
                self.dropped.iter().all(|it| it.key != *key)
                    || self.has_kept_version(|other, _| other == *key)
            }),
            _ => {}
        }
        reduced
    }

    /// Returns whether a serializable `reader`, which sees one state throughout, has a statement that
    /// would have returned `version`, and never met its row.
    fn is_ruled_out_by_own_answers(
        &self,
        reader: &SqlTransaction,
        version: &DroppedVersion,
    ) -> bool {
        let statements = || reader.live().map(|(_, statement)| statement);
        self.model.isolation == Isolation::Serializable
            && statements().flat_map(RecordedStatement::rows).all(|row| row.id() != version.row)
            && statements().any(|it| {
                matches!(it.answer, StatementAnswer::Rows(_))
                    && !it.is_refused_insert()
                    && self.model.finds_all_rows(it)
                    && it.predicate.matches(version.key, version.value)
            })
    }

    /// Returns whether `version` builds on a write that the transaction makes only after the
    /// statement at `position`.
    fn follows_own_later_write(&self, position: (usize, usize), version: &DroppedVersion) -> bool {
        let writer = &self.group[version.writer.0].statements[version.writer.1];
        let later = self.group[position.0].live().filter(|(at, _)| *at > position.1);
        let rows = || writer.rows().iter().filter(|row| row.id() == version.row);
        later
            .filter_map(|(_, it)| it.write)
            .any(|write| rows().any(|row| writer.trail_before(row).contains(&write)))
    }

    /// Returns whether `reduced` is a right answer wherever `original` is. A statement that saw a
    /// dropped version sees the row's last remaining version instead.
    fn stays_true(
        &self,
        position: (usize, usize),
        original: &RecordedStatement,
        reduced: &RecordedStatement,
    ) -> bool {
        if original.kind.is_keyed() && original.rows().len() != reduced.rows().len() {
            return false;
        }
        let (reader, predicate) = (&self.group[position.0], original.predicate);
        let is_timed = self.model.is_real_time || original.is_final;
        let has_rows = matches!(original.answer, StatementAnswer::Rows(_));
        let may_count_old_versions =
            self.model.may_find_old_versions(original) && !has_rows && !original.is_final;
        // An insert also needs its key to be free at the commit.
        let finds_all = self.model.finds_all_rows(original)
            || original.is_final
            || !has_rows
            || (original.kind.is_keyed() && !original.is_refused_insert());
        self.dropped.iter().all(|version| {
            let has_row =
                |it: &RecordedStatement| it.rows().iter().any(|it| it.id() == version.row);
            // Without its own write, the transaction sees the key's rows in its snapshot.
            if version.writer.0 == position.0
                && version.writer.1 < position.1
                && self.has_kept_version(|key, value| {
                    key == version.key && predicate.matches(key, value)
                })
            {
                return false;
            }
            let kept_matches = predicate.matches(version.key, version.kept_value);
            if has_row(original) {
                return has_row(reduced) || !kept_matches;
            }
            let is_untimely = (version.replaced_ns < reader.begin_ns && !may_count_old_versions)
                || reader.end_ns < self.group[version.writer.0].begin_ns;
            let is_invisible = is_untimely
                && (is_timed || self.is_ruled_out_by_own_answers(reader, version))
                || self.follows_own_later_write(position, version);
            let matches = predicate.matches(version.key, version.value);
            let (may_appear, may_vanish) = (kept_matches && !matches, matches && !kept_matches);
            // A write may have skipped the row because of this change.
            if self.model.finds_unchanged_rows(original) {
                return is_invisible || !kept_matches;
            }
            is_invisible
                || !finds_all
                || match &reduced.answer {
                    StatementAnswer::Count(0) => !may_appear,
                    StatementAnswer::Count(_) => !may_appear && !may_vanish,
                    StatementAnswer::Keys(keys) => {
                        !(may_appear || may_vanish && keys.contains(&version.key))
                    }
                    _ if original.is_refused_insert() => !may_vanish,
                    _ => !may_appear,
                }
        })
    }
}

/// Returns the transactions of `group` that can have committed.
pub(super) fn without_failed(group: &[SqlTransaction]) -> Vec<SqlTransaction> {
    group.iter().filter(|it| it.outcome != Outcome::Fail).cloned().collect()
}

/// A group that violates a level, and the steps that led to it from the recorded group.
pub(super) struct ReducedGroup<'a> {
    pub(super) transactions: Vec<SqlTransaction>,
    pub(super) steps: Vec<GroupReduction>,
    model: SqlModel,
    n_checked: usize,
    is_stopped: StopPoll<'a>,
}

impl<'a> ReducedGroup<'a> {
    /// Shrinks `transactions`, which violate `model`, until no single step helps.
    pub(super) fn shrink(
        transactions: Vec<SqlTransaction>,
        model: SqlModel,
        is_stopped: StopPoll<'a>,
    ) -> ReducedGroup<'a> {
        let mut group =
            ReducedGroup { transactions, steps: Vec::new(), model, n_checked: 0, is_stopped };
        let mut size = group.transactions.len() / 2;
        loop {
            let n_steps = group.steps.len();
            group.drop_transactions(size.max(1));
            if size <= 2 {
                group.drop_versions_and_statements();
            }
            if size <= 1 && group.steps.len() == n_steps {
                return group;
            }
            size = (size / 2).min(group.transactions.len() / 2);
        }
    }

    pub(super) fn size(&self) -> (usize, usize) {
        (self.transactions.len(), self.transactions.iter().map(|it| it.statements.len()).sum())
    }

    /// Goes backwards, because a version can be dropped only with those after it.
    fn drop_transactions(&mut self, size: usize) {
        let mut end = self.transactions.len();
        while end > 0 {
            let start = end.saturating_sub(size);
            self.attempt(GroupReduction::Transactions(start, end));
            end = start.min(self.transactions.len());
        }
    }

    fn drop_versions_and_statements(&mut self) {
        let versions = writes(&self.transactions).flat_map(|(_, statement)| {
            statement.rows().iter().filter_map(|row| Some((row.id(), statement.write?)))
        });
        for (row, write) in versions.collect::<Vec<_>>() {
            if self.is_exhausted() {
                return;
            }
            let exists = writes(&self.transactions).any(|(_, statement)| {
                statement.write == Some(write) && statement.rows().iter().any(|it| it.id() == row)
            });
            if exists {
                self.attempt(GroupReduction::Version(row, write));
            }
        }
        for index in (0..self.transactions.len()).rev() {
            let length = self.transactions.get(index).map_or(0, |it| it.statements.len());
            for at in (0..length).rev().filter(|_| length > 1) {
                self.attempt(GroupReduction::Statement(index, at));
            }
        }
    }

    fn is_exhausted(&self) -> bool {
        self.n_checked > TOTAL_TRANSACTIONS_MAX || (self.is_stopped)()
    }

    fn attempt(&mut self, step: GroupReduction) {
        if self.is_exhausted() {
            return;
        }
        let (n_transactions, n_statements) = self.size();
        self.n_checked += n_transactions.max(n_statements / STATEMENTS_PER_TRANSACTION);
        let Some(smaller) = step.apply(&self.transactions, self.model) else { return };
        if smaller != self.transactions
            && GroupChecker::new(&smaller).decide(self.model, ATTEMPT_BUDGET, self.is_stopped)
                == GroupVerdict::Violated
        {
            self.transactions = smaller;
            self.steps.push(step);
        }
    }
}
