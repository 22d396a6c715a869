//! Turns the answers of a group into the constraints of one isolation level.

use super::super::level::Isolation;
use super::constraints::{ClaimKind, CountLimit, FixedOrder, OrderConstraints, RowView, ViewClaim};
use super::group::SqlTransaction;
use super::model::SqlModel;
use super::statement::{PredicateColumn, RangePredicate, RecordedStatement, StatementAnswer};
use super::versions::{
    AnswerDefect, AnswerDefectKind, GroupRows, RowHistory, RowVersion, StatementRef, VersionMask,
};

struct ConstraintBuilder<'a> {
    result: OrderConstraints,
    committed: &'a [&'a SqlTransaction],
    group: &'a GroupRows,
    model: SqlModel,
    at: StatementRef,
    /// For each row, its latest view at a snapshot and its latest view at a commit.
    last_views: Vec<[Option<usize>; 2]>,
    /// For each row, the length of its trail after the current transaction's last write, or 0.
    own_length: Vec<usize>,
    /// The rows that the current transaction has written.
    own_rows: Vec<usize>,
    /// Returns true once the check is out of time.
    is_stopped: &'a dyn Fn() -> bool,
    /// A buffer for the rows of other transactions that may match.
    others: Vec<(usize, RowMatch)>,
}

/// The versions of a view with which a statement may find the row, and those with which it must.
#[derive(Clone, Copy, Default)]
struct RowMatch {
    may: VersionMask,
    must: VersionMask,
}

/// What a statement's answer says about the rows of other transactions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadPrecision {
    Nothing,
    /// Each row was read by itself, and may be left out unless this is a final read.
    EachRow,
    /// The answer has exactly the matching rows at the point.
    Snapshot,
}

/// A claim that `min..=max` rows match `predicate`, apart from those in `except`.
struct MatchCount<'a> {
    point: usize,
    precision: ReadPrecision,
    predicate: RangePredicate,
    only_key: Option<i64>,
    except: &'a dyn Fn(usize, &RowHistory) -> bool,
    min: usize,
    max: usize,
    kind: ClaimKind,
}

/// Why the answers of a group give no constraints.
pub(super) enum EncodingFailure {
    Defect(AnswerDefect),
    Stopped,
}

/// A transaction with more statements than this asks after each one whether to stop.
const UNPOLLED_STATEMENTS_MAX: usize = 64;

impl OrderConstraints {
    pub(super) fn build(
        (committed, group): (&[&SqlTransaction], &GroupRows),
        model: SqlModel,
        keeps_claims: bool,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<OrderConstraints, EncodingFailure> {
        let commit_time = |it: &SqlTransaction| match it.end_ns {
            u64::MAX => it.begin_ns,
            end_ns => end_ns,
        };
        let mut builder = ConstraintBuilder {
            result: OrderConstraints {
                points: committed.iter().map(|it| commit_time(it)).enumerate().collect(),
                claims: keeps_claims.then(Vec::new),
                ..OrderConstraints::default()
            },
            committed,
            group,
            model,
            at: StatementRef { transaction: 0, statement: 0 },
            last_views: vec![[None; 2]; group.rows.len()],
            is_stopped,
            own_length: vec![0; group.rows.len()],
            own_rows: Vec::new(),
            others: Vec::new(),
        };
        for (index, row) in group.rows.iter().enumerate() {
            let overwrites = row.versions[1..].windows(2);
            let edge = FixedOrder::Overwrite(index);
            builder.result.edges.extend(overwrites.map(|it| (it[0].writer, it[1].writer, edge)));
        }
        for transaction in 0..committed.len() {
            let first_point = builder.add_transaction(transaction)?;
            builder.add_real_time(transaction, first_point);
        }
        Ok(builder.result)
    }
}

impl<'a> ConstraintBuilder<'a> {
    fn defect(&self, kind: AnswerDefectKind, row: Option<usize>) -> AnswerDefect {
        AnswerDefect { at: self.at, row, kind }
    }

    fn new_point(&mut self, transaction: usize) -> usize {
        self.result.points.push((transaction, self.committed[transaction].begin_ns));
        self.result.points.len() - 1
    }

    /// Adds the constraints of a transaction, and returns its first point.
    fn add_transaction(&mut self, index: usize) -> Result<usize, EncodingFailure> {
        let isolation = self.model.isolation;
        let has_snapshot = isolation == Isolation::SnapshotIsolation;
        let mut point = if has_snapshot { self.new_point(index) } else { index };
        let mut first_point = point;
        for (position, statement) in self.committed[index].statements.iter().enumerate() {
            if position > UNPOLLED_STATEMENTS_MAX && (self.is_stopped)() {
                return Err(EncodingFailure::Stopped);
            }
            self.at = StatementRef { transaction: index, statement: position };
            // A write that no read precedes needs a point for the start of its transaction.
            let uses_snapshot = self.model.finds_unchanged_rows(statement)
                || self.model.is_refused_after_snapshot(statement);
            let needs_point = !statement.is_undone
                && (!statement.kind.is_write() || point == index && uses_snapshot);
            if isolation == Isolation::StatementSnapshot && needs_point {
                let next = self.new_point(index);
                match point == index {
                    true => first_point = next,
                    false => self.result.edges.push((point, next, FixedOrder::Program)),
                }
                point = next;
            }
            if statement.found_key_taken() {
                self.add_refusal(statement, point).map_err(EncodingFailure::Defect)?;
            }
            if !statement.is_undone {
                self.add_statement(statement, point).map_err(EncodingFailure::Defect)?;
            }
        }
        if point != index {
            self.result.edges.push((point, index, FixedOrder::Program));
        }
        self.own_rows.drain(..).for_each(|row| self.own_length[row] = 0);
        Ok(first_point)
    }

    fn add_real_time(&mut self, index: usize, first_point: usize) {
        let transaction = self.committed[index];
        let is_final = transaction.is_final();
        if !is_final && !self.model.is_real_time {
            return;
        }
        let earlier =
            || self.committed.iter().enumerate().filter(|(_, it)| it.end_ns < transaction.begin_ns);
        // A transaction that ended before another one began precedes this one through that one.
        let (latest_begin_ns, reason) = match is_final {
            true => (0, FixedOrder::FinalRead),
            false => (earlier().map(|it| it.1.begin_ns).max().unwrap_or(0), FixedOrder::RealTime),
        };
        let direct = earlier().filter(|(_, it)| it.end_ns >= latest_begin_ns);
        self.result.edges.extend(direct.map(|(other, _)| (other, first_point, reason)));
    }

    /// A key that the statement inserted as `new_row` is free in the table at the commit, with the
    /// transaction's earlier writes.
    fn add_unique_key(&mut self, new_row: usize) -> Result<(), AnswerDefect> {
        self.add_count(&MatchCount {
            point: self.at.transaction,
            precision: ReadPrecision::Snapshot,
            predicate: RangePredicate::for_key(self.group.rows[new_row].key),
            only_key: None,
            except: &|other, _| other == new_row,
            min: 0,
            max: 0,
            kind: ClaimKind::UniqueKey,
        })
    }

    /// A row has the key of a refused insert at some moment up to the commit and, if the level has
    /// snapshots, not before `point`.
    fn add_refusal(
        &mut self,
        statement: &RecordedStatement,
        point: usize,
    ) -> Result<(), AnswerDefect> {
        let (group, transaction, key) = (self.group, self.at.transaction, statement.predicate.1);
        let mut rows = group.rows_with_key(key).iter().map(|index| (*index, &group.rows[*index]));
        // Nobody else can take a key that the transaction has written.
        if self.has_written_key(key) {
            let exists = rows.any(|(index, row)| row.value_after(self.own_length[index]).is_some());
            return exists.then_some(()).ok_or(self.defect(AnswerDefectKind::MissedOwnWrite, None));
        }
        let (committed, model) = (self.committed, self.model);
        let rows = rows.filter(|(_, row)| {
            let (first, last) = (row.versions[1], row.versions[row.versions.len() - 1]);
            let is_stale = last.value.is_none()
                && committed[last.writer].end_ns < committed[transaction].begin_ns;
            first.writer != transaction
                && first.value.is_some()
                && (!is_stale || model.allows_stale_refusals())
        });
        let max = rows.clone().count().checked_sub(1);
        let max = max.ok_or(self.defect(AnswerDefectKind::TooManyRows, None))?;
        // At `ser`, the refusal has read the row, which says more.
        if !statement.is_undone && model.finds_all_rows(statement) {
            return Ok(());
        }
        // A row comes too late or goes too early, but not both, so each counts at most once.
        let too_late = rows.clone().map(|(index, _)| ((transaction, index), 1));
        let too_early = rows
            .filter(|_| model.is_refused_after_snapshot(statement))
            .map(|(index, row)| {
                ((point, index), row.all() & !row.matching(statement.predicate) & !1)
            })
            .filter(|(_, deleted)| *deleted != 0);
        self.add_limit(max, too_late.chain(too_early), ClaimKind::Present);
        Ok(())
    }

    /// A row that a write skipped does not have the same matching version at `point` and at the
    /// commit.
    fn add_skipped_rows(&mut self, count: &MatchCount<'_>) {
        let (group, transaction) = (self.group, self.at.transaction);
        for index in self.rows_in_range(count) {
            let row = &group.rows[index];
            if self.has_written_key(row.key) || (count.except)(index, row) {
                continue;
            }
            let matching = row.matching(count.predicate);
            for version in (1..row.versions.len()).filter(|it| matching >> it & 1 == 1) {
                let (mask, next) = (1 << version, row.versions.get(version + 1));
                if row.versions[version].writer == transaction {
                    continue;
                }
                if next.is_none_or(|next| next.writer == transaction) {
                    self.exclude((count.point, index), mask, ClaimKind::Absent);
                    continue;
                }
                let points = [count.point, transaction].into_iter();
                let terms =
                    points.map(|it| (self.claim((it, index), mask, ClaimKind::Absent), mask));
                let terms = terms.collect();
                self.result.limits.push(CountLimit { max: 1, terms, at: self.at });
            }
        }
    }

    /// Returns the indexes of the rows that `count` may be about.
    fn rows_in_range(&self, count: &MatchCount<'_>) -> impl Iterator<Item = usize> + use<'a> {
        let key = match count.predicate {
            RangePredicate(PredicateColumn::Key, low, high) if low == high => Some(low),
            _ => None,
        };
        let group: &'a GroupRows = self.group;
        let (all, some) = match count.only_key.or(key) {
            Some(key) => (0..0, group.rows_with_key(key)),
            None => (0..group.rows.len(), &[][..]),
        };
        all.chain(some.iter().copied())
    }

    fn has_written_key(&self, key: i64) -> bool {
        !self.own_rows.is_empty()
            && self.group.rows_with_key(key).iter().any(|row| self.own_length[*row] > 0)
    }

    fn add_statement(
        &mut self,
        statement: &RecordedStatement,
        point: usize,
    ) -> Result<(), AnswerDefect> {
        let precision = match (self.model.finds_all_rows(statement), statement.kind.is_write()) {
            (true, _) => ReadPrecision::Snapshot,
            (false, false) => ReadPrecision::EachRow,
            (false, true) => ReadPrecision::Nothing,
        };
        let exactly = |n| MatchCount {
            point,
            precision,
            predicate: statement.predicate,
            only_key: None,
            except: &|_, _| false,
            min: n,
            max: n,
            kind: ClaimKind::Absent,
        };
        match &statement.answer {
            StatementAnswer::Count(n) => self.add_count(&exactly(*n as usize)),
            StatementAnswer::Keys(keys) => {
                let mut sorted = keys.clone();
                sorted.sort_unstable();
                let unlisted = |_, row: &RowHistory| sorted.binary_search(&row.key).is_ok();
                let none = MatchCount { except: &unlisted, ..exactly(0) };
                self.add_count(&none)?;
                keys.iter().try_for_each(|key| {
                    let n = sorted.partition_point(|it| it <= key)
                        - sorted.partition_point(|it| it < key);
                    let (only_key, except) = (Some(*key), &|_, _: &RowHistory| false);
                    self.add_count(&MatchCount { only_key, except, min: n, max: n, ..none })
                })
            }
            _ if statement.is_refused_insert() => match precision {
                ReadPrecision::Snapshot => {
                    self.add_count(&MatchCount { max: usize::MAX, ..exactly(1) })
                }
                _ => Ok(()),
            },
            _ => {
                let rows = statement.rows();
                let mut ids: Vec<i64> = rows.iter().map(|it| it.id()).collect();
                ids.sort_unstable();
                let returned = |_, row: &RowHistory| ids.binary_search(&row.writes[0].0).is_ok();
                let none = MatchCount { except: &returned, ..exactly(0) };
                self.add_returned_rows(statement, point)?;
                self.add_count(&none)?;
                if self.model.finds_unchanged_rows(statement) {
                    self.add_skipped_rows(&none);
                }
                for row in rows.iter().filter(|_| statement.kind.is_write()) {
                    let index = self.group.index_of(row);
                    if statement.trail_before(row).is_empty() {
                        self.add_unique_key(index)?;
                    }
                    if self.own_length[index] == 0 {
                        self.own_rows.push(index);
                    }
                    self.own_length[index] = statement.trail_before(row).len() + 1;
                }
                Ok(())
            }
        }
    }

    fn add_returned_rows(
        &mut self,
        statement: &RecordedStatement,
        point: usize,
    ) -> Result<(), AnswerDefect> {
        for (position, returned) in statement.rows().iter().enumerate() {
            let (index, length) =
                (self.group.index_of(returned), statement.trail_before(returned).len());
            let row = &self.group.rows[index];
            match self.own_length[index] {
                0 => {}
                own if own == length => continue,
                _ => return Err(self.defect(AnswerDefectKind::MissedOwnWrite, Some(position))),
            }
            let Some(version) = row.version_with_length(length) else {
                return Err(self.defect(AnswerDefectKind::IntermediateVersion, Some(position)));
            };
            match self.model.isolation {
                // The order of the row's writers says all that a write without a snapshot shows.
                Isolation::ReadCommitted | Isolation::StatementSnapshot
                    if statement.kind.is_write() => {}
                // A version that was replaced before a final read began makes a cycle below.
                Isolation::ReadCommitted if version >= self.oldest_readable(row) => {
                    self.exclude((point, index), (1 << version) - 1, ClaimKind::Returned);
                }
                _ => self.exclude((point, index), !(1 << version), ClaimKind::Returned),
            }
        }
        Ok(())
    }

    /// Returns the oldest version that the current transaction may read without snapshots. For a
    /// final read, that is the last one that was acknowledged.
    fn oldest_readable(&self, row: &RowHistory) -> usize {
        let reader = self.committed[self.at.transaction];
        let is_acknowledged = |it: &RowVersion| self.committed[it.writer].end_ns < reader.begin_ns;
        let last = || row.versions[1..].iter().rposition(is_acknowledged);
        reader.is_final().then(last).flatten().map_or(0, |position| position + 1)
    }

    fn row_match(&self, row: &RowHistory, count: &MatchCount<'_>) -> RowMatch {
        let matching = match count.precision {
            ReadPrecision::Nothing => return RowMatch::default(),
            _ => row.matching(count.predicate),
        };
        if count.precision == ReadPrecision::Snapshot || matching == 0 {
            return RowMatch { may: matching, must: matching };
        }
        // The row may have been read at any version from the oldest readable one up to the view.
        let readable = VersionMask::MAX << self.oldest_readable(row);
        let from_first = |versions: VersionMask| versions | versions.wrapping_neg();
        let statement = &self.committed[self.at.transaction].statements[self.at.statement];
        let may = match self.model.may_find_old_versions(statement) {
            true => from_first(matching & readable) & row.all(),
            false => matching,
        };
        RowMatch { may, must: readable & !from_first(!matching & readable) }
    }

    fn add_count(&mut self, count: &MatchCount<'_>) -> Result<(), AnswerDefect> {
        let (mut others, mut n_own) = (std::mem::take(&mut self.others), 0);
        others.clear();
        for index in self.rows_in_range(count) {
            let row = &self.group.rows[index];
            match self.own_length[index] {
                0 => {
                    let found = self.row_match(row, count);
                    if found.may != 0 && !(count.except)(index, row) {
                        others.push((index, found));
                    }
                }
                own => {
                    let matches = count.predicate.matches(row.key, row.value_after(own));
                    n_own += usize::from(matches && !(count.except)(index, row));
                }
            }
        }
        let Some(max) = count.max.checked_sub(n_own) else {
            return Err(self.defect(AnswerDefectKind::MissedOwnWrite, None));
        };
        let Some(max_missing) = (others.len() + n_own).checked_sub(count.min) else {
            return Err(self.defect(AnswerDefectKind::TooManyRows, None));
        };
        if max_missing < others.len() {
            let outside = others.iter().map(|(row, found)| ((count.point, *row), !found.may));
            self.add_limit(max_missing, outside, ClaimKind::Present);
        }
        // After a transaction has inserted a key, its snapshot may hide the key's earlier rows.
        let may_hide =
            count.kind != ClaimKind::UniqueKey && self.model.isolation != Isolation::Serializable;
        let is_hidden = |row: usize| may_hide && self.has_written_key(self.group.rows[row].key);
        others.retain(|(row, found)| found.must != 0 && !is_hidden(*row));
        if max < others.len() {
            let inside = others.iter().map(|(row, found)| ((count.point, *row), found.must));
            self.add_limit(max, inside, count.kind);
        }
        self.others = others;
        Ok(())
    }

    /// At most `max` of the views, each a point and a row, have a version in their masks.
    fn add_limit(
        &mut self,
        max: usize,
        terms: impl Iterator<Item = ((usize, usize), VersionMask)>,
        kind: ClaimKind,
    ) {
        if max == 0 {
            return terms.for_each(|(view, mask)| self.exclude(view, mask, kind));
        }
        let terms = terms.map(|(view, mask)| (self.claim(view, mask, kind), mask)).collect();
        self.result.limits.push(CountLimit { max, terms, at: self.at });
    }

    fn exclude(&mut self, view: (usize, usize), versions: VersionMask, kind: ClaimKind) {
        let view = self.claim(view, versions, kind);
        self.result.candidates[view] &= !versions;
    }

    /// Returns the view of `row` at `point`, and records what the current statement says about it.
    fn claim(
        &mut self,
        (point, row): (usize, usize),
        excluded: VersionMask,
        kind: ClaimKind,
    ) -> usize {
        let result = &mut self.result;
        let last_view = &mut self.last_views[row][usize::from(point == self.at.transaction)];
        let view = last_view.filter(|view| result.views[*view].point == point);
        let view = view.unwrap_or_else(|| {
            result.views.push(RowView { point, row });
            result.candidates.push(self.group.rows[row].all());
            result.views.len() - 1
        });
        *last_view = Some(view);
        if let Some(claims) = &mut result.claims {
            claims.push(ViewClaim { view, excluded, kind, at: self.at });
        }
        view
    }
}
