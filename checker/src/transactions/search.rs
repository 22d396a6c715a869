//! Searches for a valid order of all transactions when some version orders are unknown.
//!
//! The search maintains a total order that respects all certain edges. That order breaks a rule if
//! a write lies between another write and its reader or, under snapshot isolation, if two writers
//! of a key overlap. The order of those two writes becomes a solver variable. The search decides it
//! and repairs the total order until no rule is broken. A cycle is a conflict: the solver learns a
//! clause and backjumps. A conflict that depends on no decision proves that no order exists.
//!
//! The work therefore grows with the flaws of the initial order, not with the number of unordered
//! pairs. The initial order follows real time, which real stores nearly do.

pub(super) mod choices;
pub(super) mod sequence;

use rustc_hash::FxHashMap;

use self::choices::{Choices, Lesson, Way, other};
use self::sequence::{Full, Sequence};
use super::edges::Points;
use super::graph::Graph;
use super::level::Isolation;

const NONE: u32 = u32::MAX;

/// The result of a search for a valid order.
#[derive(Debug)]
pub(super) enum Found {
    /// A valid order of all vertices.
    Order(Vec<u32>),
    /// No order of these transactions satisfies the level.
    Impossible(Vec<u32>),
    /// The search gave up, usually because the budget ran out.
    Unknown,
}

/// Searches for version orders whose edges add no cycle to `graph`, which must be acyclic. A step
/// of `budget` is one edge visit.
pub(super) fn search(points: &Points<'_, '_>, graph: &Graph, budget: &mut u64) -> Found {
    let Some(order) = graph.order_by(wishes(points)) else { return Found::Unknown };
    let sequence = Sequence::new(graph, order, *budget, points.facts.stop);
    let mut search = Search::new(points, sequence);
    let end = search.run();
    *budget = search.sequence.budget;
    match end {
        Ok(()) => Found::Order(search.sequence.at),
        Err(End::Budget) => Found::Unknown,
        Err(End::Impossible(reasons)) => Found::Impossible(search.involved(reasons)),
    }
}

/// Returns the priority of each vertex in the initial order. A commit comes early if its
/// transaction, or one that read from it, completed early. A transaction that never completed is
/// assumed to take the mean duration.
pub(super) fn wishes<'a>(points: &'a Points<'_, '_>) -> impl Fn(u32) -> u64 + 'a {
    let facts = points.facts;
    let transactions = &facts.all.transactions;
    let durations = transactions
        .iter()
        .filter(|transaction| transaction.returned_ns != u64::MAX)
        .map(|transaction| transaction.returned_ns.saturating_sub(transaction.invoked_ns));
    let (sum, count) = durations
        .fold((0_u128, 0_u128), |(sum, count), duration| (sum + u128::from(duration), count + 1));
    let usual = (sum / count.max(1)) as u64;
    let mut ends: Vec<u64> = transactions
        .iter()
        .map(|transaction| match transaction.returned_ns {
            u64::MAX => transaction.invoked_ns.saturating_add(usual),
            returned_ns => returned_ns,
        })
        .collect();
    for reader in 0..facts.len() as u32 {
        for read in facts.reads_of(reader) {
            if let Some(writer) = facts.writer(read.version) {
                let end = &mut ends[writer as usize];
                *end = (*end).min(transactions[reader as usize].returned_ns);
            }
        }
    }
    // A fan-out vertex gets the time of the writer that it leads to. With priority 0, its whole
    // chain would lie between any two early vertices.
    let rows: FxHashMap<u32, u64> =
        points.fan_rows().map(|(point, writer)| (point, ends[writer as usize])).collect();
    move |point| match points.transaction(point) {
        Some(transaction) if points.split && point == points.begin(transaction) => {
            transactions[transaction as usize].invoked_ns
        }
        Some(transaction) => ends[transaction as usize],
        None => rows.get(&point).copied().unwrap_or(0),
    }
}

enum End {
    Budget,
    /// No order exists, as the reasons with these ids prove.
    Impossible(Vec<u32>),
}

struct Search<'s, 'f, 'a> {
    points: &'s Points<'f, 'a>,
    sequence: Sequence<'s>,
    choices: Choices,
    /// For each pair of versions of a key, smaller id first, the literal that asserts this order.
    numbers: FxHashMap<(u32, u32), Way>,
    /// The two versions that each solver variable orders.
    pairs: Vec<(u32, u32)>,
    /// The number of added edges before each decision.
    n_edges: Vec<usize>,
    /// For each key with an unknown version order, its versions in the current order.
    lists: Vec<Vec<u32>>,
    /// For each version, its list in `version_lists` and its index there.
    listed: Vec<(u32, u32)>,
    readers: Readers,
    /// The versions to recheck.
    queue: Vec<u32>,
    is_queued: Vec<bool>,
}

/// Two adjacent versions whose current order breaks a rule.
struct Broken {
    /// The literal for the current order of the two versions.
    way: Way,
    /// Whether the current order is probably right, so that it should be tried first.
    keep: bool,
}

/// An index from each version to the transactions that read it.
struct Readers {
    begins: Vec<u32>,
    readers: Vec<u32>,
}

impl Readers {
    fn of(points: &Points<'_, '_>) -> Readers {
        let facts = points.facts;
        let mut begins = vec![0_u32; facts.versions.len() + 2];
        for read in &facts.reads {
            if let Some(count) = begins.get_mut((read.version as usize).saturating_add(2)) {
                *count += 1;
            }
        }
        for place in 2..begins.len() {
            begins[place] += begins[place - 1];
        }
        let mut readers = vec![0; begins.last().copied().unwrap_or(0) as usize];
        for reader in 0..facts.len() as u32 {
            for read in facts.reads_of(reader) {
                if facts.writer(read.version).is_some() {
                    let next = &mut begins[read.version as usize + 1];
                    readers[*next as usize] = reader;
                    *next += 1;
                }
            }
        }
        Readers { begins, readers }
    }

    fn range(&self, version: u32) -> std::ops::Range<usize> {
        let place = version as usize;
        self.begins[place] as usize..self.begins[place + 1] as usize
    }

    fn of_version(&self, version: u32) -> &[u32] {
        &self.readers[self.range(version)]
    }
}

impl<'s, 'f, 'a> Search<'s, 'f, 'a> {
    fn new(points: &'s Points<'f, 'a>, sequence: Sequence<'s>) -> Self {
        let facts = points.facts;
        let mut lists: Vec<Vec<u32>> =
            points.open_keys().map(|key| facts.loose(key).to_vec()).collect();
        let mut listed = vec![(NONE, 0); facts.versions.len()];
        for (list, versions) in (0_u32..).zip(&mut lists) {
            let end = |version: &u32| {
                let writer = facts.versions[*version as usize].transaction;
                sequence.place[points.end(writer) as usize]
            };
            versions.sort_by_key(end);
            for (number, &version) in (0_u32..).zip(versions.iter()) {
                listed[version as usize] = (list, number);
            }
        }
        Search {
            points,
            sequence,
            choices: Choices::default(),
            numbers: FxHashMap::default(),
            pairs: Vec::new(),
            n_edges: Vec::new(),
            queue: lists.iter().flatten().rev().copied().collect(),
            is_queued: listed.iter().map(|&(list, _)| list != NONE).collect(),
            lists,
            listed,
            readers: Readers::of(points),
        }
    }

    fn run(&mut self) -> Result<(), End> {
        loop {
            match self.choices.next() {
                Ok(Some(way)) => {
                    if self.order_writers(way)? {
                        self.order_readers(way)?;
                    }
                }
                Err(banned) => {
                    let lesson = self.choices.learn_from(banned);
                    self.heed(lesson)?;
                }
                Ok(None) => {
                    let Some(&version) = self.queue.last() else { return Ok(()) };
                    let Some(broken) = self.broken(version) else {
                        self.queue.pop();
                        self.is_queued[version as usize] = false;
                        continue;
                    };
                    match self.choices.is_right(broken.way) {
                        Some(true) => self.order_readers(broken.way)?,
                        // Should not happen, since the order respects every assigned literal; give
                        // up.
                        Some(false) => return Err(End::Budget),
                        None => {
                            self.n_edges.push(self.sequence.n_added());
                            let way = broken.way;
                            self.choices.guess(if broken.keep { way } else { other(way) });
                        }
                    }
                }
            }
        }
    }

    fn heed(&mut self, lesson: Lesson) -> Result<(), End> {
        match lesson {
            Lesson::Impossible(reasons) => Err(End::Impossible(reasons)),
            Lesson::Back(kept) => {
                if let Some(&n_edges) = self.n_edges.get(kept as usize) {
                    self.sequence.forget(n_edges);
                    self.n_edges.truncate(kept as usize);
                }
                Ok(())
            }
        }
    }

    /// Returns the two versions of `literal`, in the order that it asserts.
    fn pair(&self, way: Way) -> (u32, u32) {
        let (one, two) = self.pairs[way as usize / 2];
        if way.is_multiple_of(2) { (one, two) } else { (two, one) }
    }

    /// Adds the ww edge that `literal` implies. Returns `false` if that caused a conflict.
    fn order_writers(&mut self, way: Way) -> Result<bool, End> {
        let (first, second) = self.pair(way);
        let (writer, follower) = (self.writer(first), self.writer(second));
        let is_snapshot = self.points.level.isolation == Isolation::SnapshotIsolation;
        let next =
            if is_snapshot { self.points.begin(follower) } else { self.points.end(follower) };
        self.insert((self.points.end(writer), next), way)
    }

    /// Adds the rw edges that `literal` implies and the current order does not yet respect.
    fn order_readers(&mut self, way: Way) -> Result<(), End> {
        let (first, second) = self.pair(way);
        let follower = self.writer(second);
        let end = self.points.end(follower);
        for place in self.readers.range(first) {
            let reader = self.readers.readers[place];
            let is_late = self.begin_of(reader) > self.sequence.place[end as usize];
            if is_late && !self.insert((self.points.begin(reader), end), way)? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Adds an edge that `literal` implies. If it would close a cycle, learns from the conflict and
    /// returns `false`.
    fn insert(&mut self, edge: (u32, u32), way: Way) -> Result<bool, End> {
        match self.sequence.insert(edge, way) {
            Ok(moved) => {
                self.look_again(&moved);
                Ok(true)
            }
            Err(Full::Budget) => Err(End::Budget),
            Err(Full::Circle(circle)) => {
                let mut ways = circle.choices;
                ways.push(way);
                let lesson = self.choices.learn_of(circle.points, &ways);
                self.heed(lesson)?;
                Ok(false)
            }
        }
    }

    fn begin_of(&self, transaction: u32) -> u32 {
        self.sequence.place[self.points.begin(transaction) as usize]
    }

    fn writer(&self, version: u32) -> u32 {
        self.points.facts.versions[version as usize].transaction
    }

    /// Returns the literal that orders version `first` before `second`, creating its variable if
    /// needed.
    fn way(&mut self, first: u32, second: u32) -> Way {
        let pair = (first.min(second), first.max(second));
        let way = *self.numbers.entry(pair).or_insert_with(|| {
            self.pairs.push(pair);
            self.choices.add()
        });
        if first < second { way } else { other(way) }
    }

    /// Checks `version` against its successor and returns the pair if their current order breaks a
    /// rule.
    fn broken(&mut self, version: u32) -> Option<Broken> {
        let (list, number) = self.listed[version as usize];
        let next = *self.lists[list as usize].get(number as usize + 1)?;
        let (writer, follower) = (self.writer(version), self.writer(next));
        let place = |point: u32| self.sequence.place[point as usize];
        let (end, next_end) = (place(self.points.end(writer)), place(self.points.end(follower)));
        let is_snapshot = self.points.level.isolation == Isolation::SnapshotIsolation;
        if is_snapshot && end > self.begin_of(follower) {
            return Some(Broken { way: self.way(version, next), keep: true });
        }
        let mut readers = self.readers.of_version(version).iter().copied();
        let late = readers.find(|&reader| self.begin_of(reader) > next_end)?;
        // An order that contradicts real time is rarely right, even if the level allows it.
        let times = &self.points.facts.times;
        let (keep_is_odd, swap_is_odd) =
            (times.is_before(follower, late), times.is_before(writer, follower));
        let is_near = self.begin_of(late) - next_end <= next_end - end;
        let keep = if keep_is_odd == swap_is_odd { is_near } else { swap_is_odd };
        Some(Broken { way: self.way(version, next), keep })
    }

    /// Returns the transactions on all cycles from which these reasons were derived.
    fn involved(&self, reasons: Vec<u32>) -> Vec<u32> {
        let points = self.choices.involved(reasons).into_iter();
        let mut involved: Vec<u32> =
            points.filter_map(|point| self.points.transaction(point)).collect();
        involved.sort_unstable();
        involved.dedup();
        involved
    }

    /// Re-sorts the versions of the moved transactions and queues the affected versions.
    fn look_again(&mut self, moved: &[u32]) {
        let facts = self.points.facts;
        for &point in moved {
            let Some(transaction) = self.points.transaction(point) else { continue };
            for version in facts.versions_of(transaction) {
                if self.listed[version as usize].0 != NONE {
                    self.sort(version);
                    self.look_at(version);
                    let (list, number) = self.listed[version as usize];
                    if let Some(before) = number.checked_sub(1) {
                        self.look_at(self.lists[list as usize][before as usize]);
                    }
                }
            }
            for read in facts.reads_of(transaction) {
                if self.listed.get(read.version as usize).is_some_and(|listed| listed.0 != NONE) {
                    self.look_at(read.version);
                }
            }
        }
    }

    fn look_at(&mut self, version: u32) {
        if !std::mem::replace(&mut self.is_queued[version as usize], true) {
            self.queue.push(version);
        }
    }

    /// Moves `version` to its current position among the versions of its key.
    fn sort(&mut self, version: u32) {
        let facts = self.points.facts;
        let (list, number) = self.listed[version as usize];
        let versions = &mut self.lists[list as usize];
        let end = |version: u32| {
            let writer = facts.versions[version as usize].transaction;
            self.sequence.place[self.points.end(writer) as usize]
        };
        let mut number = number as usize;
        let mine = end(version);
        while number > 0 && end(versions[number - 1]) > mine {
            versions.swap(number - 1, number);
            self.listed[versions[number] as usize].1 = number as u32;
            number -= 1;
        }
        while number + 1 < versions.len() && end(versions[number + 1]) < mine {
            versions.swap(number + 1, number);
            self.listed[versions[number] as usize].1 = number as u32;
            number += 1;
        }
        self.listed[version as usize].1 = number as u32;
    }
}
