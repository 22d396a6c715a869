//! Builds the dependency graph of one isolation level.
//!
//! Up to causal consistency, and for serializability, a transaction is one vertex. For the levels
//! in between it is two: it reads at its snapshot vertex and writes at its end (commit) vertex.
//! Every rule of these levels then becomes an edge, and a cycle violates the level:
//!
//! | | one vertex | prefix | snapshot isolation |
//! |---|---|---|---|
//! | wr | a → b | end a → snapshot b | end a → snapshot b |
//! | ww | a → b | end a → end b | end a → snapshot b |
//! | rw | a → b | snapshot a → end b | snapshot a → end b |
//! | session, real time | a → b | end a → snapshot b | end a → snapshot b |

use super::data::Key;
use super::facts::{Facts, INITIAL, LOOSE};
use super::graph::{Graph, Why};
use super::level::{Isolation, Level, Order};
use super::times::NONE;

/// If a key has more unordered versions than this, rw edges reach them through auxiliary fan-out
/// vertices instead of one edge per version.
const DIRECT: usize = 8;

/// The vertex numbering of a level's dependency graph: transactions first, then auxiliary vertices.
pub(super) struct Points<'f, 'a> {
    pub(super) facts: &'f Facts<'a>,
    pub(super) level: Level,
    /// Whether each transaction has separate snapshot and commit vertices.
    pub(super) split: bool,
    /// The first fan-out vertex of each key; only used for keys with many unordered versions.
    fans: Vec<u32>,
    first_moment: u32,
    n_points: u32,
    /// Marks the transactions that get no real-time edges; empty if all get them.
    timeless: Vec<bool>,
}

impl<'f, 'a> Points<'f, 'a> {
    pub(super) fn of(facts: &'f Facts<'a>, level: Level) -> Points<'f, 'a> {
        let isolation = level.isolation;
        let split = matches!(isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
        let mut n_points = facts.len() as u32 * if split { 2 } else { 1 };
        let mut fans = Vec::new();
        if isolation >= Isolation::Prefix {
            for key in 0..facts.keys.len() as u32 {
                let n_loose = facts.loose(Key(key)).len();
                fans.push(n_points);
                if n_loose > DIRECT {
                    n_points += 2 * n_loose as u32;
                }
            }
        }
        let first_moment = n_points;
        if level.order == Order::RealTime {
            n_points += facts.times.n_moments;
        }
        Points { facts, level, split, fans, first_moment, n_points, timeless: Vec::new() }
    }

    /// Returns the layout with real-time edges added, except for transactions that those edges
    /// would put on a cycle. An order for this graph also satisfies the original level and is found
    /// much faster, because most stores nearly always respect real time.
    pub(super) fn in_time(&self) -> Points<'f, 'a> {
        let level = Level { order: Order::RealTime, ..self.level };
        let mut points = Points::of(self.facts, level);
        let mut timeless = vec![false; self.facts.len()];
        for point in points.graph(&[]).circles().into_iter().flatten() {
            if let Some(transaction) = points.transaction(point) {
                timeless[transaction as usize] = true;
            }
        }
        points.timeless = timeless;
        points
    }

    /// Returns the vertex at which a transaction reads.
    pub(super) fn begin(&self, transaction: u32) -> u32 {
        if self.split { 2 * transaction } else { transaction }
    }

    /// Returns the vertex at which a transaction's writes take effect.
    pub(super) fn end(&self, transaction: u32) -> u32 {
        if self.split { 2 * transaction + 1 } else { transaction }
    }

    /// Returns the transaction that owns `vertex`, or `None` for an auxiliary vertex.
    pub(super) fn transaction(&self, point: u32) -> Option<u32> {
        let transaction = if self.split { point / 2 } else { point };
        (transaction < self.facts.len() as u32).then_some(transaction)
    }

    /// Returns the keys whose version order is unknown and matters to the level. No read observed
    /// the unordered versions of a list, so their order matters only for the write conflict rule of
    /// snapshot isolation.
    pub(super) fn open_keys(&self) -> impl Iterator<Item = Key> {
        let is_snapshot = self.level.isolation == Isolation::SnapshotIsolation;
        let keys = (0..self.facts.keys.len() as u32).map(Key);
        keys.filter(move |&key| {
            self.facts.loose(key).len() > 1
                && (is_snapshot || !self.facts.keys[key.0 as usize].is_list)
        })
    }

    pub(super) fn is_open(&self) -> bool {
        self.open_keys().next().is_some()
    }

    pub(super) fn graph(&self, more: &[Forced]) -> Graph {
        Graph::of(self.n_points as usize, |add| {
            self.edges(add);
            more.iter().for_each(|forced| add(forced.first, forced.second, Why::Seen));
        })
    }

    /// Builds the visibility graph, which has only wr, session and real-time edges.
    pub(super) fn sight(&self) -> Graph {
        Graph::of(self.n_points as usize, |add| {
            self.outer_order(add);
            self.sources(add);
        })
    }

    fn sources(&self, add: &mut dyn FnMut(u32, u32, Why)) {
        for reader in 0..self.facts.len() as u32 {
            for read in self.facts.reads_of(reader) {
                if let Some(writer) = self.facts.writer(read.version) {
                    add(self.end(writer), self.begin(reader), Why::Read);
                }
            }
        }
    }

    fn edges(&self, add: &mut dyn FnMut(u32, u32, Why)) {
        let facts = self.facts;
        if self.split {
            for transaction in 0..facts.len() as u32 {
                add(self.begin(transaction), self.end(transaction), Why::Own);
            }
        }
        self.outer_order(add);
        for key in 0..facts.keys.len() as u32 {
            self.overwrites(Key(key), add);
        }
        if self.level.isolation == Isolation::ReadUncommitted {
            return;
        }
        self.sources(add);
        if self.level.isolation < Isolation::Prefix {
            return;
        }
        for reader in 0..facts.len() as u32 {
            for read in facts.reads_of(reader) {
                self.missed(reader, read.key, read.version, add);
            }
        }
    }

    fn outer_order(&self, add: &mut dyn FnMut(u32, u32, Why)) {
        let times = &self.facts.times;
        if self.level.order == Order::Free {
            return;
        }
        for (transaction, &previous) in (0_u32..).zip(&times.previous) {
            if previous != NONE {
                add(self.end(previous), self.begin(transaction), Why::Session);
            }
        }
        for &(previous, transaction) in &times.also_previous {
            add(self.end(previous), self.begin(transaction), Why::Session);
        }
        if self.level.order == Order::Session {
            return;
        }
        let moment = |number: u32| self.first_moment + number;
        for number in 1..times.n_moments {
            add(moment(number - 1), moment(number), Why::Time);
        }
        for transaction in 0..self.facts.len() as u32 {
            if self.timeless.get(transaction as usize).is_some_and(|timeless| *timeless) {
                continue;
            }
            let (before, after) =
                (times.before[transaction as usize], times.after[transaction as usize]);
            if before != NONE {
                add(self.end(transaction), moment(before), Why::Time);
            }
            if after != NONE && self.facts.committed[transaction as usize] {
                add(moment(after), self.begin(transaction), Why::Time);
            }
        }
    }

    fn overwrites(&self, key: Key, add: &mut dyn FnMut(u32, u32, Why)) {
        let facts = self.facts;
        if self.level.isolation == Isolation::ReadUncommitted && facts.keys[key.0 as usize].by_reads
        {
            return;
        }
        let writer = |version: u32| facts.versions[version as usize].transaction;
        let mut overwrite = |first: u32, second: u32| {
            let second = if self.level.isolation == Isolation::SnapshotIsolation {
                self.begin(writer(second))
            } else {
                self.end(writer(second))
            };
            add(self.end(writer(first)), second, Why::Overwrite);
        };
        let (known, loose) = (facts.known(key), facts.loose(key));
        known.windows(2).for_each(|pair| overwrite(pair[0], pair[1]));
        if let Some(&last) = known.last() {
            loose.iter().for_each(|&version| overwrite(last, version));
        }
        if let Some(fan) = self.fan(key) {
            let n = loose.len() as u32;
            for (place, &version) in (0_u32..).zip(loose) {
                add(fan + place, self.end(writer(version)), Why::Missed);
                add(fan + n + place, self.end(writer(version)), Why::Missed);
                if place > 0 {
                    add(fan + place - 1, fan + place, Why::Missed);
                    add(fan + n + place, fan + n + place - 1, Why::Missed);
                }
            }
        }
    }

    /// Returns the first fan-out vertex of `key`, if it has any. They form two chains: one reaches
    /// all later unordered versions, the other all earlier ones.
    fn fan(&self, key: Key) -> Option<u32> {
        let fan = self.fans.get(key.0 as usize)?;
        (self.facts.loose(key).len() > DIRECT).then_some(*fan)
    }

    /// Returns each vertex of the forward fan-out chains with the first writer that it reaches.
    pub(super) fn fan_rows(&self) -> impl Iterator<Item = (u32, u32)> {
        (0..self.fans.len() as u32).map(Key).flat_map(move |key| {
            let fan = self.fan(key).into_iter();
            fan.flat_map(move |fan| (fan..).zip(self.facts.loose(key)))
                .map(|(point, &version)| (point, self.facts.versions[version as usize].transaction))
        })
    }

    /// Adds rw edges from `reader` to the writers of the versions that may directly follow
    /// `version`.
    fn missed(&self, reader: u32, key: Key, version: u32, add: &mut dyn FnMut(u32, u32, Why)) {
        let facts = self.facts;
        let mut before = |writer: u32| {
            if writer != reader {
                add(self.begin(reader), self.end(writer), Why::Missed);
            }
        };
        let writer = |version: u32| facts.versions[version as usize].transaction;
        let next = match facts.versions.get(version as usize) {
            None => 0,
            Some(seen) if seen.place == LOOSE => {
                let follower = facts.followers[version as usize];
                if follower != INITIAL {
                    before(writer(follower));
                }
                return;
            }
            Some(seen) => seen.place as usize + 1,
        };
        if let Some(&next) = facts.known(key).get(next) {
            before(writer(next));
            return;
        }
        let loose = facts.loose(key);
        let Some(fan) = self.fan(key) else {
            loose.iter().for_each(|&version| before(writer(version)));
            return;
        };
        let begin = self.begin(reader);
        let own = facts.version_of(reader, key).and_then(|own| loose.binary_search(&own).ok());
        match own.map(|own| own as u32) {
            None => add(begin, fan, Why::Missed),
            Some(own) => {
                let n = loose.len() as u32;
                if own + 1 < n {
                    add(begin, fan + own + 1, Why::Missed);
                }
                if own > 0 {
                    add(begin, fan + n + own - 1, Why::Missed);
                }
            }
        }
    }
}

/// An inferred ww dependency: `first` wrote `key` before `second`, because `first` is visible to
/// `reader`, which read the key from `second`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Forced {
    pub(super) first: u32,
    pub(super) second: u32,
    pub(super) reader: u32,
    pub(super) key: Key,
}
