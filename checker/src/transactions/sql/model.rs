//! The isolation levels that the SQL checker decides, and what each lets a statement leave out.

use super::super::level::{Isolation, IsolationLevel, OrderConstraint};
use super::statement::{RecordedStatement, StatementKind};

/// An isolation level that the checker decides directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SqlModel {
    pub(super) isolation: Isolation,
    pub(super) is_real_time: bool,
    /// Whether the weaker rules of format 1 apply, under which stored proofs may have been written:
    /// writes may skip any row, keys are unique only at the commit, and refusals below `ser` and
    /// statements that were rolled back say nothing.
    pub(super) is_lenient: bool,
}

/// The isolations that the checker decides. Each comes before those that imply it.
pub(super) const ISOLATIONS: [Isolation; 5] = [
    Isolation::ReadCommitted,
    Isolation::StatementSnapshot,
    Isolation::SnapshotIsolation,
    Isolation::RepeatableRead,
    Isolation::Serializable,
];

pub(super) const N_MODELS: usize = 2 * ISOLATIONS.len();

impl SqlModel {
    /// Returns the models, each before those that imply it.
    pub(super) fn all() -> impl DoubleEndedIterator<Item = SqlModel> {
        (0..N_MODELS).map(|index| SqlModel {
            isolation: ISOLATIONS[index % ISOLATIONS.len()],
            is_real_time: index >= ISOLATIONS.len(),
            is_lenient: false,
        })
    }

    /// Returns the model's position in [`SqlModel::all`].
    pub(super) fn index(self) -> usize {
        SqlModel::all().position(|model| model == self).unwrap_or_default()
    }

    pub(super) fn from_level(level: IsolationLevel) -> Option<SqlModel> {
        SqlModel::all().find(|model| model.level() == level)
    }

    pub(super) fn level(self) -> IsolationLevel {
        let order =
            if self.is_real_time { OrderConstraint::RealTime } else { OrderConstraint::Free };
        IsolationLevel { isolation: self.isolation, order }
    }

    pub(super) fn implies(self, other: SqlModel) -> bool {
        self.level().implies_with_predicates(other.level())
    }

    /// Returns whether the rows that `statement` does not return cannot have matched.
    ///
    /// With statement snapshots, a write waits for a row and tests it again, so it can miss a value
    /// that some row had at all times. The unique index has no snapshots, so only under
    /// serializability is a look into it a read.
    pub(super) fn finds_all_rows(self, statement: &RecordedStatement) -> bool {
        match self.isolation {
            Isolation::Serializable => true,
            Isolation::SnapshotIsolation => !statement.kind.is_keyed(),
            Isolation::StatementSnapshot => !statement.kind.is_write(),
            _ => false,
        }
    }

    /// Returns whether `statement` must find the matching rows that no other transaction
    /// changes between the snapshot of its transaction's previous read and the commit.
    pub(super) fn finds_unchanged_rows(self, statement: &RecordedStatement) -> bool {
        self.isolation == Isolation::StatementSnapshot
            && statement.kind.is_write()
            && !statement.kind.is_keyed()
            && !self.is_lenient
    }

    /// Returns whether a row can refuse an insert although its delete was acknowledged before the
    /// insert's transaction began.
    pub(super) fn allows_stale_refusals(self) -> bool {
        !self.is_real_time || self.isolation == Isolation::ReadCommitted
    }

    /// Returns whether `statement` was refused by a row that its transaction's latest snapshot has,
    /// or by a newer one. The unique index has no snapshots, but it is never behind them.
    pub(super) fn is_refused_after_snapshot(self, statement: &RecordedStatement) -> bool {
        matches!(self.isolation, Isolation::StatementSnapshot | Isolation::SnapshotIsolation)
            && statement.found_key_taken()
            && !statement.is_undone
            && !self.is_lenient
    }

    /// Returns whether `statement` may find a row by a version that was replaced earlier.
    ///
    /// A count returns no row, so repeatable read does not protect what it found.
    pub(super) fn may_find_old_versions(self, statement: &RecordedStatement) -> bool {
        match self.isolation {
            Isolation::ReadCommitted => true,
            Isolation::RepeatableRead => statement.kind == StatementKind::Count,
            _ => false,
        }
    }
}
