//! Derives the versions of each row from the trails, and finds the defects that no isolation level
//! allows.

use rustc_hash::{FxHashMap, FxHashSet};

use super::group::SqlTransaction;
use super::statement::{
    RangePredicate, RecordedStatement, ReturnedRow, StatementAnswer, StatementKind,
};

/// A set of versions of one row. Bit 0 means that the row has not been inserted yet.
pub(super) type VersionMask = u128;

/// The position of a statement among the committed transactions of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StatementRef {
    pub(super) transaction: usize,
    pub(super) statement: usize,
}

/// An answer that is wrong in every order of the transactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AnswerDefect {
    pub(super) at: StatementRef,
    /// The index of the wrong row in the answer, if one row is wrong.
    pub(super) row: Option<usize>,
    pub(super) kind: AnswerDefectKind,
}

/// The ways in which an answer can be wrong by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AnswerDefectKind {
    Garbage,
    /// The trail has this write, which no committed transaction made.
    UncommittedWrite(i64),
    /// The trail contradicts the one that this other statement returned.
    DivergentTrail(StatementRef),
    /// The trail has this write, whose own answer does not have this version.
    UnreportedWrite(i64),
    /// The key or the value is not the one that the trail's writes set.
    WrongContent,
    RepeatedRow,
    /// The row does not match the predicate, or an insert changed an existing row.
    OutsidePredicate,
    /// The version was replaced by the transaction that wrote it.
    IntermediateVersion,
    /// The answer contradicts the transaction's own earlier writes.
    MissedOwnWrite,
    /// Fewer rows ever matched than the answer needs.
    TooManyRows,
}

/// A committed state of a row.
#[derive(Debug, Clone, Copy)]
pub(super) struct RowVersion {
    /// The transaction that wrote it; meaningless for version 0.
    pub(super) writer: usize,
    /// The length of its trail.
    pub(super) length: usize,
    /// `None` before the insert and after the delete.
    pub(super) value: Option<i64>,
}

/// One row, from its insert to its delete.
#[derive(Debug)]
pub(super) struct RowHistory {
    pub(super) key: i64,
    /// The row's writes in order, each with the value that it left.
    pub(super) writes: Vec<(i64, Option<i64>)>,
    pub(super) versions: Vec<RowVersion>,
}

impl RowHistory {
    pub(super) fn all(&self) -> VersionMask {
        VersionMask::MAX >> (VersionMask::BITS as usize - self.versions.len())
    }

    pub(super) fn matching(&self, predicate: RangePredicate) -> VersionMask {
        let versions = self.versions.iter().rev();
        versions.fold(0, |mask, it| mask << 1 | u128::from(predicate.matches(self.key, it.value)))
    }

    /// Returns the value after the first `length` writes.
    pub(super) fn value_after(&self, length: usize) -> Option<i64> {
        self.writes[length.checked_sub(1)?].1
    }

    pub(super) fn version_with_length(&self, length: usize) -> Option<usize> {
        self.versions.binary_search_by_key(&length, |it| it.length).ok()
    }
}

/// All rows that the committed transactions of a group wrote.
#[derive(Debug, Default)]
pub(super) struct GroupRows {
    pub(super) rows: Vec<RowHistory>,
    /// Maps the ID of a row's insert to its index in `rows`.
    by_id: FxHashMap<i64, usize>,
    /// The indexes of the rows, sorted by key.
    by_key: Vec<usize>,
}

/// The longest trail of a row so far.
struct LongestTrail {
    trail: Vec<i64>,
    seen_at: StatementRef,
    /// For each write of the trail, whether it returned this row.
    is_reported: Vec<bool>,
}

type RowWriteIndex<'a> = FxHashMap<i64, (usize, &'a RecordedStatement)>;

fn statements<'a>(
    committed: &[&'a SqlTransaction],
) -> impl Iterator<Item = (StatementRef, &'a RecordedStatement)> {
    committed.iter().enumerate().flat_map(|(transaction, it)| {
        it.live().map(move |(statement, it)| (StatementRef { transaction, statement }, it))
    })
}

impl GroupRows {
    pub(super) fn from_transactions(
        committed: &[&SqlTransaction],
    ) -> Result<GroupRows, AnswerDefect> {
        let writes: RowWriteIndex<'_> = statements(committed)
            .filter_map(|(at, it)| Some((it.write?, (at.transaction, it))))
            .collect();
        let mut group = GroupRows::default();
        let trails = group.merge_trails(committed, &writes)?;
        group.rows = trails.iter().map(|it| build_row(&it.trail, &writes)).collect();
        group.by_key = (0..group.rows.len()).collect();
        group.by_key.sort_by_key(|index| group.rows[*index].key);
        let mut returned = FxHashSet::default();
        for (at, statement) in statements(committed) {
            returned.clear();
            for (position, row) in statement.rows().iter().enumerate() {
                let index = group.index_of(row);
                let unreported = row.trail.iter().zip(&trails[index].is_reported).find(|it| !it.1);
                let kind = match unreported {
                    Some((write, _)) => Some(AnswerDefectKind::UnreportedWrite(*write)),
                    None if !returned.insert(index) => Some(AnswerDefectKind::RepeatedRow),
                    None => find_row_defect(statement, row, &group.rows[index], &writes),
                };
                if let Some(kind) = kind {
                    return Err(AnswerDefect { at, row: Some(position), kind });
                }
            }
        }
        for (transaction, it) in committed.iter().enumerate() {
            for (statement, undone) in it.statements.iter().enumerate().filter(|it| it.1.is_undone)
            {
                if let Some((row, kind)) = group.find_undone_defect(undone) {
                    return Err(AnswerDefect {
                        at: StatementRef { transaction, statement },
                        row,
                        kind,
                    });
                }
            }
        }
        Ok(group)
    }

    /// Finds a row that nobody wrote in the answer of a statement that was rolled back.
    fn find_undone_defect(
        &self,
        statement: &RecordedStatement,
    ) -> Option<(Option<usize>, AnswerDefectKind)> {
        if matches!(statement.answer, StatementAnswer::Garbage(_)) {
            return Some((None, AnswerDefectKind::Garbage));
        }
        statement.rows().iter().enumerate().find_map(|(position, row)| {
            let before = statement.trail_before(row);
            let history = self.by_id.get(&row.id()).map(|index| &self.rows[*index]);
            let write = |depth: usize| history?.writes.get(depth).filter(|it| it.1.is_some());
            let unknown =
                (0..).zip(before).find(|(at, id)| write(*at).is_none_or(|it| it.0 != **id));
            if let Some((_, id)) = unknown {
                return Some((Some(position), AnswerDefectKind::UnreportedWrite(*id)));
            }
            let (key, value) = match history.filter(|_| !before.is_empty()) {
                Some(history) => (Some(history.key), history.value_after(before.len())),
                None => (statement.kind.is_keyed().then_some(statement.predicate.1), None),
            };
            let is_right = (Some(row.key), Some(row.value)) == (key, statement.value.or(value))
                && (statement.value.is_none() || row.trail.last() == statement.write.as_ref());
            (!is_right).then_some((Some(position), AnswerDefectKind::WrongContent))
        })
    }

    /// Returns the indexes of the rows with `key`, in ascending order.
    pub(super) fn rows_with_key(&self, key: i64) -> &[usize] {
        let end = self.by_key.partition_point(|index| self.rows[*index].key <= key);
        &self.by_key[self.by_key[..end].partition_point(|index| self.rows[*index].key < key)..end]
    }

    pub(super) fn index_of(&self, row: &ReturnedRow) -> usize {
        self.by_id[&row.id()]
    }

    /// Returns whether the versions of each row fit into a [`VersionMask`].
    pub(super) fn fits_masks(&self) -> bool {
        self.rows.iter().all(|row| row.versions.len() <= VersionMask::BITS as usize)
    }

    fn merge_trails(
        &mut self,
        committed: &[&SqlTransaction],
        writes: &RowWriteIndex<'_>,
    ) -> Result<Vec<LongestTrail>, AnswerDefect> {
        let mut trails: Vec<LongestTrail> = Vec::new();
        for (at, statement) in statements(committed) {
            let n_rows = statement.rows().len();
            if matches!(statement.answer, StatementAnswer::Garbage(_))
                || (statement.kind == StatementKind::Upsert && n_rows != 1)
            {
                return Err(AnswerDefect { at, row: None, kind: AnswerDefectKind::Garbage });
            }
            for (position, row) in statement.rows().iter().enumerate() {
                let defect = |kind| Err(AnswerDefect { at, row: Some(position), kind });
                let index = *self.by_id.entry(row.id()).or_insert(trails.len());
                if index == trails.len() {
                    let (trail, is_reported) = (Vec::new(), Vec::new());
                    trails.push(LongestTrail { trail, seen_at: at, is_reported });
                }
                let (longest, mut last) = (&mut trails[index], (0, 0));
                for (depth, write) in statement.trail_after(row).enumerate() {
                    last = (depth, write);
                    match longest.trail.get(depth) {
                        Some(known) if *known == write => {}
                        _ if !writes.contains_key(&write) => {
                            return defect(AnswerDefectKind::UncommittedWrite(write));
                        }
                        Some(_) => {
                            return defect(AnswerDefectKind::DivergentTrail(longest.seen_at));
                        }
                        None => {
                            longest.trail.push(write);
                            longest.is_reported.push(false);
                            longest.seen_at = at;
                        }
                    }
                }
                match statement.write {
                    Some(own) if own != last.1 => return defect(AnswerDefectKind::WrongContent),
                    Some(_) => longest.is_reported[last.0] = true,
                    None => {}
                }
            }
        }
        Ok(trails)
    }
}

fn build_row(trail: &[i64], writes: &RowWriteIndex<'_>) -> RowHistory {
    let mut row = RowHistory {
        key: writes[&trail[0]].1.predicate.1,
        writes: Vec::with_capacity(trail.len()),
        versions: Vec::with_capacity(trail.len() + 1),
    };
    row.versions.push(RowVersion { writer: usize::MAX, length: 0, value: None });
    for (length, write) in (1..).zip(trail) {
        let (writer, statement) = writes[write];
        row.writes.push((*write, statement.value));
        if row.versions.last().is_some_and(|last| last.writer == writer) {
            row.versions.pop();
        }
        row.versions.push(RowVersion { writer, length, value: statement.value });
    }
    row
}

fn find_row_defect(
    statement: &RecordedStatement,
    row: &ReturnedRow,
    history: &RowHistory,
    writes: &RowWriteIndex<'_>,
) -> Option<AnswerDefectKind> {
    if !writes[&row.id()].1.kind.is_keyed()
        || (row.key, Some(row.value)) != (history.key, history.value_after(row.trail.len()))
    {
        return Some(AnswerDefectKind::WrongContent);
    }
    let length = statement.trail_before(row).len();
    let may_find = statement.kind != StatementKind::Insert
        && statement.predicate.matches(row.key, history.value_after(length));
    (length > 0 && !may_find).then_some(AnswerDefectKind::OutsidePredicate)
}
