//! Searches for a total order of transactions that explains every read, when a value may come from
//! several writes.
//!
//! The search maintains a total order that respects all certain edges. A read is wrong if the last
//! write before it produced another value. The read then needs one of its candidate sources, and
//! the intervening write must move before that source or after the read. Both choices are solver
//! variables. After each decision the order is repaired, and a cycle yields a conflict to learn
//! from, as in [`search`](crate::transactions::search), which knows the source of each read.

mod guess;
mod readings;
mod rows;
pub(super) mod solver;

use rustc_hash::FxHashMap;

use self::readings::{Origin, Reading, left_by, readings};
use self::rows::{Moved, Rows};
use self::solver::{End, Solver};
use super::versions::{OpenRead, Versions};
use crate::transactions::data::Key;
use crate::transactions::edges::Points;
use crate::transactions::facts::{INITIAL, Version};
use crate::transactions::graph::Graph;
use crate::transactions::level::Isolation;
use crate::transactions::search::choices::{Way, other};
use crate::transactions::search::sequence::Sequence;
use crate::transactions::search::{Found, wishes};

const NONE: u32 = u32::MAX;

/// Number of suspect reads to report when the search gives up.
const WORST: usize = 3;

/// The result of the order search, with the last order that it tried.
pub(super) struct Searched {
    pub(super) found: Found,
    pub(super) order: Vec<u32>,
    /// The transactions whose reads were wrong most often, worst first.
    pub(super) worst: Vec<u32>,
    /// Whether some read has candidate sources that were not tried.
    pub(super) is_cut: bool,
}

/// Searches for an order that extends the acyclic `graph` and explains all reads. With `only_near`,
/// an indeterminate transaction cannot take effect long after its invocation. A step of `budget` is
/// one edge visit.
pub(super) fn search(
    points: &Points<'_, '_>,
    graph: &Graph,
    versions: &Versions,
    only_near: bool,
    budget: &mut u64,
) -> Searched {
    let Some(order) = graph.order_by(wishes(points)) else {
        return Searched {
            found: Found::Unknown,
            order: Vec::new(),
            worst: Vec::new(),
            is_cut: false,
        };
    };
    let sequence = Sequence::new(graph, order, *budget, points.facts.stop);
    let mut search = Search::new(points, sequence, versions);
    search.only_near = only_near;
    let end = search.run();
    *budget = search.solver.sequence.budget;
    let found = match end {
        Ok(()) => Found::Order(search.order()),
        Err(End::Budget) => Found::Unknown,
        Err(End::Impossible(_)) if search.is_cut => Found::Unknown,
        Err(End::Impossible(reasons)) => Found::Impossible(search.involved(reasons)),
    };
    let is_cut = search.is_cut;
    Searched { found, order: search.order(), worst: search.worst(), is_cut }
}

/// The proposition that a solver variable represents. The positive literal asserts it.
#[derive(Clone, Copy)]
enum Matter {
    /// The first version precedes the second in the version order.
    Order(u32, u32),
    /// The read observed this version, which may be the initial one.
    Source { read: u32, version: u32 },
}

struct Search<'s, 'f, 'a> {
    points: &'s Points<'f, 'a>,
    solver: Solver<'s>,
    open: &'s [OpenRead],
    /// The proposition of each solver variable.
    matters: Vec<Matter>,
    /// The positive literal for each pair of versions of a key, with the smaller id first.
    pairs: FxHashMap<(u32, u32), Way>,
    writes: Rows,
    reads: Rows,
    readings: Vec<Reading>,
    /// For each read, the literals of the sources tried so far. Each asserts that source.
    tried: FxHashMap<u32, Vec<Way>>,
    /// Index of each transaction's first read in `register_reads`.
    first_reading: Vec<u32>,
    /// For each indeterminate transaction, the literals that assert a read from it; otherwise
    /// `None`.
    seen_by: Vec<Option<Vec<Way>>>,
    is_missing: Vec<bool>,
    /// The value id that each version wrote. `initial_values` has the initial value id of each row.
    left: Vec<u32>,
    left_at_first: Vec<u32>,
    /// Items to recheck: a read's index, or the number of reads plus a version id.
    queue: Vec<u32>,
    is_queued: Vec<bool>,
    /// Whether some read has candidate sources that were not tried.
    is_cut: bool,
    only_near: bool,
    /// How often each read was found to be wrong.
    n_wrong: Vec<u32>,
}

impl<'s, 'f, 'a> Search<'s, 'f, 'a> {
    fn new(
        points: &'s Points<'f, 'a>,
        sequence: Sequence<'s>,
        versions: &'s Versions,
    ) -> Search<'s, 'f, 'a> {
        let facts = points.facts;
        let place = |point: u32| sequence.place[point as usize];
        let mut row_of_key = vec![NONE; facts.keys.len()];
        let mut keys: Vec<Key> = points.open_keys().collect();
        keys.extend(versions.open.iter().map(|read| read.key));
        keys.sort_unstable();
        keys.dedup();
        for (row, key) in (0_u32..).zip(&keys) {
            row_of_key[key.0 as usize] = row;
        }
        let left = left_by(facts, versions);
        let left_at_first = keys.iter().map(|key| versions.at_first(*key)).collect();
        let (readings, first_reading) =
            readings(facts, versions, &left, |key| row_of_key[key.0 as usize] != NONE);

        let mut read_rows = vec![Vec::new(); keys.len()];
        for (number, reading) in (0_u32..).zip(&readings) {
            read_rows[row_of_key[reading.key.0 as usize] as usize].push(number);
        }
        let of_reading = |reading: &Reading| place(points.begin(reading.transaction));
        let reads = Rows::of(read_rows, readings.iter().map(of_reading).collect());
        let write_rows = keys
            .iter()
            .map(|&key| facts.known(key).iter().chain(facts.loose(key)).copied().collect())
            .collect();
        let of_version = |version: &Version| place(points.end(version.transaction));
        let writes = Rows::of(write_rows, facts.versions.iter().map(of_version).collect());

        let mut queue: Vec<u32> = (0..readings.len() as u32).collect();
        queue.sort_by_key(|&read| std::cmp::Reverse(reads.place(read)));
        let seen_by = versions.may_be_missing(facts);
        let n_reads = readings.len();
        let mut is_queued = vec![true; n_reads];
        is_queued.resize(n_reads + facts.versions.len(), false);
        let mut search = Search {
            points,
            solver: Solver::new(sequence),
            open: &versions.open,
            matters: Vec::new(),
            pairs: FxHashMap::default(),
            writes,
            reads,
            readings,
            tried: FxHashMap::default(),
            first_reading,
            is_missing: seen_by.iter().map(Option::is_some).collect(),
            seen_by,
            left,
            left_at_first,
            queue,
            is_queued,
            is_cut: false,
            only_near: false,
            n_wrong: vec![0; n_reads],
        };
        if search.is_snapshot() {
            (0..facts.versions.len() as u32).for_each(|version| search.look_at_version(version));
        }
        search
    }

    fn run(&mut self) -> Result<(), End> {
        loop {
            if let Some(way) = self.solver.next()? {
                self.follow(way)?;
                continue;
            }
            let Some(&thing) = self.queue.last() else { return Ok(()) };
            if !self.mend(thing)? {
                self.queue.pop();
                self.is_queued[thing as usize] = false;
            }
        }
    }

    /// Returns the current order without the omitted transactions.
    fn order(&self) -> Vec<u32> {
        let is_there = |point: &u32| {
            let transaction = self.points.transaction(*point);
            transaction.is_none_or(|transaction| !self.is_missing[transaction as usize])
        };
        self.solver.sequence.at.iter().copied().filter(is_there).collect()
    }

    fn worst(&self) -> Vec<u32> {
        let mut reads: Vec<u32> = (0..self.readings.len() as u32).collect();
        reads.sort_by_key(|&read| std::cmp::Reverse(self.n_wrong[read as usize]));
        reads.iter().take(WORST).map(|&read| self.readings[read as usize].transaction).collect()
    }

    fn is_snapshot(&self) -> bool {
        self.points.level.isolation == Isolation::SnapshotIsolation
    }

    fn writer(&self, version: u32) -> u32 {
        self.points.facts.versions[version as usize].transaction
    }

    /// Adds the edge that an assigned literal implies, if any.
    fn follow(&mut self, way: Way) -> Result<(), End> {
        let is_so = way.is_multiple_of(2);
        let edge = match self.matters[way as usize / 2] {
            Matter::Order(one, two) => {
                let (first, second) = if is_so { (one, two) } else { (two, one) };
                let second = self.writer(second);
                let next = if self.is_snapshot() {
                    self.points.begin(second)
                } else {
                    self.points.end(second)
                };
                (self.points.end(self.writer(first)), next)
            }
            Matter::Source { read, version } if is_so && version != INITIAL => {
                let reader = self.readings[read as usize].transaction;
                self.set_missing(self.writer(version), false);
                (self.points.end(self.writer(version)), self.points.begin(reader))
            }
            Matter::Source { .. } => return Ok(()),
        };
        self.insert(edge, &[way])
    }

    fn insert(&mut self, edge: (u32, u32), ways: &[Way]) -> Result<(), End> {
        if let Some(moved) = self.solver.insert(edge, ways)? {
            self.look_again(&moved);
        }
        Ok(())
    }

    /// Takes one step to repair a read or version. Returns `false` if the current order already
    /// satisfies it.
    fn mend(&mut self, thing: u32) -> Result<bool, End> {
        match thing.checked_sub(self.readings.len() as u32) {
            None => self.mend_read(thing),
            Some(version) => self.mend_version(version),
        }
    }

    /// Repairs a write conflict: under snapshot isolation, writers of one key must not overlap.
    fn mend_version(&mut self, version: u32) -> Result<bool, End> {
        let Some((row, number)) = self.writes.at(version) else { return Ok(false) };
        let later = &self.writes.row(row)[number + 1..];
        let next = later.iter().copied().find(|&next| self.is_there(next));
        let Some(next) = next.filter(|_| self.is_there(version)) else { return Ok(false) };
        let begin = self.points.begin(self.writer(next));
        if self.writes.place(version) <= self.solver.sequence.place[begin as usize] {
            return Ok(false);
        }
        for version in [version, next] {
            if self.is_unseen(self.writer(version)) {
                self.set_missing(self.writer(version), true);
                return Ok(true);
            }
        }
        let way = self.way(version, next);
        if self.solver.is_right(way).is_some() {
            // Should not happen, since the order respects every assigned literal; give up.
            return Err(End::Budget);
        }
        self.solver.guess(way);
        Ok(true)
    }

    /// Returns whether `transaction` is indeterminate and not yet observed, so it can be omitted or
    /// ordered last.
    fn is_unseen(&self, transaction: u32) -> bool {
        let ways = self.seen_by[transaction as usize].as_ref();
        ways.is_some_and(|ways| !ways.iter().any(|&way| self.solver.is_right(way) == Some(true)))
    }

    /// Returns whether the writer of `version` is included in the order.
    fn is_there(&self, version: u32) -> bool {
        !self.is_missing[self.writer(version) as usize]
    }

    fn set_missing(&mut self, transaction: u32, is_missing: bool) {
        if self.is_missing[transaction as usize] != is_missing {
            self.is_missing[transaction as usize] = is_missing;
            for version in self.points.facts.versions_of(transaction) {
                self.look_behind(version, self.writes.place(version));
            }
        }
    }

    fn mend_read(&mut self, read: u32) -> Result<bool, End> {
        let Some((row, _)) = self.reads.at(read) else { return Ok(false) };
        let last = self.last_before(row, self.reads.place(read));
        let there = match last {
            Some(version) => self.left[version as usize],
            None => self.left_at_first[row as usize],
        };
        let Reading { transaction: reader, seen, source, .. } = self.readings[read as usize];
        if there == seen {
            return Ok(false);
        }
        self.n_wrong[read as usize] += 1;
        let (source, why) = match source {
            Origin::Version(version) => (version, None),
            Origin::Open(_) => match self.source(read) {
                Some((source, way)) => (source, Some(way)),
                None => return self.guess_source(read).map(|()| true),
            },
        };
        // A chosen source precedes the read, so there must be an earlier write.
        let Some(last) = last else { return Err(End::Budget) };
        if self.is_unseen(self.writer(last)) {
            self.set_missing(self.writer(last), true);
            return Ok(true);
        }
        let end = self.points.end(self.writer(last));
        let missed = (self.points.begin(reader), end);
        if source == INITIAL {
            self.insert(missed, why.as_slice())?;
            return Ok(true);
        }
        let way = self.way(source, last);
        match self.solver.is_right(way) {
            Some(true) => {
                let ways: Vec<Way> = why.into_iter().chain([way]).collect();
                self.insert(missed, &ways)?;
            }
            Some(false) => return Err(End::Budget),
            None => {
                let keep = self.comes_after(source, last, reader);
                self.solver.guess(if keep { way } else { other(way) });
            }
        }
        Ok(true)
    }

    /// Returns the last included version of `row` before `position`.
    fn last_before(&self, row: u32, place: u32) -> Option<u32> {
        let n_before = place.checked_sub(1).map_or(0, |place| self.writes.n_until(row, place));
        let before = self.writes.row(row)[..n_before].iter().rev();
        before.copied().find(|&version| self.is_there(version))
    }

    /// Returns whether a version between a read and its source should move after the read rather
    /// than before the source.
    fn comes_after(&self, source: u32, between: u32, reader: u32) -> bool {
        // An order that contradicts real time is rarely right, even if the level allows it.
        let times = &self.points.facts.times;
        let (writer, follower) = (self.writer(source), self.writer(between));
        let (keep_is_odd, swap_is_odd) =
            (times.is_before(follower, reader), times.is_before(writer, follower));
        if keep_is_odd != swap_is_odd {
            return swap_is_odd;
        }
        let place = self.writes.place(between);
        let read = self.solver.sequence.place[self.points.begin(reader) as usize];
        read.saturating_sub(place) <= place.saturating_sub(self.writes.place(source))
    }

    /// Returns the literal that orders version `first` before `second`, creating its variable if
    /// needed.
    fn way(&mut self, first: u32, second: u32) -> Way {
        let pair = (first.min(second), first.max(second));
        let way = *self.pairs.entry(pair).or_insert_with(|| {
            self.matters.push(Matter::Order(pair.0, pair.1));
            self.solver.add()
        });
        if first < second { way } else { other(way) }
    }

    /// Updates the positions of the moved vertices' reads and writes, and queues the affected
    /// items.
    fn look_again(&mut self, moved: &[u32]) {
        let points = self.points;
        for &point in moved {
            let Some(transaction) = points.transaction(point) else { continue };
            let place = self.solver.sequence.place[point as usize];
            if points.begin(transaction) == point {
                for read in self.readings_of(transaction) {
                    self.reads.move_to(read, place);
                    self.look_at(read);
                }
            }
            for version in points.facts.versions_of(transaction) {
                if points.end(transaction) == point && self.writes.at(version).is_some() {
                    self.move_version(version, place);
                }
                if self.is_snapshot() {
                    self.look_at_version(version);
                }
            }
        }
    }

    /// Moves a version and queues the reads that it passes. If it passes other versions, the reads
    /// that follow it are queued too.
    fn move_version(&mut self, version: u32, place: u32) {
        let Moved { between: (first, last), has_passed } = self.writes.move_to(version, place);
        let Some((row, _)) = self.writes.at(version).filter(|_| self.is_there(version)) else {
            return;
        };
        for number in self.reads.n_until(row, first)..self.reads.n_until(row, last) {
            self.look_at(self.reads.row(row)[number]);
        }
        if has_passed {
            self.look_behind(version, last);
        }
    }

    fn readings_of(&self, transaction: u32) -> std::ops::Range<u32> {
        let place = transaction as usize;
        self.first_reading[place]..self.first_reading[place + 1]
    }

    /// Queues the reads of `version`'s key from `position` up to the next included version.
    fn look_behind(&mut self, version: u32, place: u32) {
        let Some((row, _)) = self.writes.at(version) else { return };
        let later = &self.writes.row(row)[self.writes.n_until(row, place)..];
        let next = later.iter().copied().find(|&next| self.is_there(next));
        let until = next.map_or(NONE, |next| self.writes.place(next));
        for number in self.reads.n_until(row, place)..self.reads.n_until(row, until) {
            self.look_at(self.reads.row(row)[number]);
        }
        if self.is_snapshot() {
            self.look_at_version(version);
        }
    }

    /// Queues a version and its predecessor for the write conflict check.
    fn look_at_version(&mut self, version: u32) {
        let Some((row, number)) = self.writes.at(version) else { return };
        let n_reads = self.readings.len() as u32;
        self.look_at(n_reads + version);
        let before = self.writes.row(row)[..number].iter().rev();
        if let Some(previous) = before.copied().find(|&previous| self.is_there(previous)) {
            self.look_at(n_reads + previous);
        }
    }

    fn look_at(&mut self, thing: u32) {
        if !std::mem::replace(&mut self.is_queued[thing as usize], true) {
            self.queue.push(thing);
        }
    }

    /// Returns the transactions on all cycles from which these reasons were derived.
    fn involved(&self, reasons: Vec<u32>) -> Vec<u32> {
        let points = self.solver.involved(reasons).into_iter();
        let mut involved: Vec<u32> =
            points.filter_map(|point| self.points.transaction(point)).collect();
        involved.sort_unstable();
        involved.dedup();
        involved
    }
}
