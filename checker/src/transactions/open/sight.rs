//! Checks levels below prefix consistency, which allow stale reads. It searches for a source of
//! each ambiguous read such that no read misses a visible write.
//!
//! A source precedes its reader. If another writer of the same key is visible to the reader, that
//! writer must precede the source. If it cannot, the chosen sources conflict, and the solver learns
//! a clause. The rules are those of [`visibility`](crate::transactions::visibility), which knows
//! the source of each read.

use rustc_hash::FxHashMap;

use super::order::solver::{End, Solver};
use super::versions::{OpenRead, Versions};
use crate::transactions::circle::path;
use crate::transactions::data::{Key, Outcome, Step};
use crate::transactions::edges::Points;
use crate::transactions::facts::{Facts, INITIAL, Read};
use crate::transactions::graph::{Graph, Why};
use crate::transactions::level::{Isolation, Level, Order};
use crate::transactions::search::Found;
use crate::transactions::search::choices::{Way, other};
use crate::transactions::search::sequence::Sequence;
use crate::transactions::times::{NONE, Recent};
use crate::transactions::visible::visible;

/// Maximum number of violations to process after each pass of the causal check.
const CAUSES_MAX: usize = 64;

/// Searches for read sources that keep `graph` acyclic and satisfy the level. `likely` has the
/// source to try first for each ambiguous read. A step of `budget` is roughly one edge visit.
pub(super) fn search(
    points: &Points<'_, '_>,
    graph: &Graph,
    versions: &Versions,
    likely: &[usize],
    budget: &mut u64,
) -> Found {
    let Some(order) = graph.order() else { return Found::Unknown };
    let sequence = |budget: u64| Sequence::new(graph, order.clone(), budget, points.facts.stop);
    // At these levels a read depends on few others, so old decisions are rarely wrong.
    if points.level.isolation < Isolation::Causal {
        let mut search = Search::new(points, sequence(*budget), versions, likely);
        search.settles = true;
        let end = search.run();
        *budget = search.solver.sequence.budget;
        match end {
            Ok(()) => return Found::Order(search.solver.sequence.at),
            Err(End::Budget) => return Found::Unknown,
            Err(End::Impossible(_)) if search.has_settled => {}
            Err(End::Impossible(reasons)) => return search.impossible(reasons),
        }
    }
    let mut search = Search::new(points, sequence(*budget), versions, likely);
    let end = search.run();
    *budget = search.solver.sequence.budget;
    match end {
        Ok(()) => Found::Order(search.solver.sequence.at),
        Err(End::Budget) => Found::Unknown,
        Err(End::Impossible(reasons)) => search.impossible(reasons),
    }
}

/// Number of recent decisions that stay revocable when older ones are frozen.
const OPEN_GUESSES: usize = if cfg!(test) { 2 } else { 128 };

/// The position of a read in program order. Ambiguous reads are not among the stored
/// micro-operations, so they sort by index just before the next stored one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    n_before: usize,
    open: u32,
}

/// A read whose source version is certain or currently assigned.
#[derive(Clone, Copy)]
struct Seen {
    key: Key,
    version: u32,
    turn: Turn,
    /// The literal that asserts the source; `None` if the source is certain.
    way: Option<Way>,
}

struct Search<'s, 'f, 'a> {
    points: &'s Points<'f, 'a>,
    solver: Solver<'s>,
    open: &'s [OpenRead],
    likely: &'s [usize],
    /// For each ambiguous read, the literals of the sources tried so far. Each asserts that source.
    tried: Vec<Vec<Way>>,
    /// The ambiguous read and the source index that each solver variable represents.
    matters: Vec<(u32, u32)>,
    /// Index of each transaction's first ambiguous read.
    first_open: Vec<u32>,
    /// The unambiguous reads of each transaction that also has ambiguous ones.
    certain: FxHashMap<u32, Vec<Seen>>,
    /// For each ambiguous read, the latest earlier writers of its key in the same session.
    before: Vec<Vec<u32>>,
    /// For each key, the versions of completed writers, in completion order.
    ended: Vec<Vec<u32>>,
    queue: Vec<u32>,
    /// Whether some read has candidate sources that were not tried.
    is_cut: bool,
    /// Whether old decisions may be frozen; `has_frozen` records that some were.
    settles: bool,
    has_settled: bool,
}

impl<'s, 'f, 'a> Search<'s, 'f, 'a> {
    fn new(
        points: &'s Points<'f, 'a>,
        sequence: Sequence<'s>,
        versions: &'s Versions,
        likely: &'s [usize],
    ) -> Search<'s, 'f, 'a> {
        let (facts, open) = (points.facts, &versions.open[..]);
        let begins =
            |transaction: u32| open.partition_point(|read| read.reader < transaction) as u32;
        Search {
            points,
            solver: Solver::new(sequence),
            open,
            likely,
            tried: vec![Vec::new(); open.len()],
            matters: Vec::new(),
            first_open: (0..=facts.len() as u32).map(begins).collect(),
            certain: open.iter().map(|read| (read.reader, certain(facts, read.reader))).collect(),
            before: before_in_session(facts, points.level, open),
            ended: ended(facts, points.level),
            queue: (0..open.len() as u32).rev().collect(),
            is_cut: false,
            settles: false,
            has_settled: false,
        }
    }

    /// Converts an unsatisfiability proof into a result, which is unknown if sources were skipped.
    fn impossible(&self, reasons: Vec<u32>) -> Found {
        if self.is_cut {
            return Found::Unknown;
        }
        let involved = self.solver.involved(reasons).into_iter();
        let mut involved: Vec<u32> =
            involved.filter_map(|point| self.points.transaction(point)).collect();
        involved.sort_unstable();
        involved.dedup();
        Found::Impossible(involved)
    }

    fn run(&mut self) -> Result<(), End> {
        loop {
            if let Some(way) = self.solver.next()? {
                self.follow(way)?;
                continue;
            }
            self.has_settled |= self.settles && self.solver.settle(OPEN_GUESSES);
            if let Some(&read) = self.queue.last() {
                if self.source(read).is_some() {
                    self.queue.pop();
                } else {
                    self.guess(read)?;
                }
                continue;
            }
            // Backjumping may have unassigned the source of an earlier read.
            let is_open = |read: &u32| self.source(*read).is_none();
            self.queue = (0..self.open.len() as u32).filter(is_open).collect();
            if self.queue.is_empty() && !self.heed_causes()? {
                return Ok(());
            }
        }
    }

    /// Returns the version currently assigned to an ambiguous read, if any.
    fn source(&self, read: u32) -> Option<Seen> {
        let is_right = |way: &&Way| self.solver.is_right(**way) == Some(true);
        let way = *self.tried[read as usize].iter().find(is_right)?;
        let OpenRead { key, step, .. } = self.open[read as usize];
        let version = self.version(read, self.matters[way as usize / 2].1);
        Some(Seen { key, version, turn: Turn { n_before: step, open: read }, way: Some(way) })
    }

    fn version(&self, read: u32, source: u32) -> u32 {
        let read = &self.open[read as usize];
        let writer = read.sources[source as usize].writer;
        let version = writer.and_then(|writer| self.points.facts.version_of(writer, read.key));
        version.unwrap_or(INITIAL)
    }

    /// Decides on the most likely source that is still possible, or reports a conflict if there is
    /// none.
    fn guess(&mut self, read: u32) -> Result<(), End> {
        let tried = &self.tried[read as usize];
        if let Some(&way) = tried.iter().find(|&&way| self.solver.is_right(way).is_none()) {
            self.solver.guess(way);
            return Ok(());
        }
        let OpenRead { reader, sources, has_more, .. } = &self.open[read as usize];
        let is_new = |source: &usize| {
            !tried.iter().any(|&way| self.matters[way as usize / 2].1 as usize == *source)
        };
        let likely = self.likely.get(read as usize).copied().into_iter();
        if let Some(source) = likely.chain(0..sources.len()).find(is_new) {
            let way = self.solver.add();
            self.matters.push((read, source as u32));
            self.tried[read as usize].push(way);
            self.solver.guess(way);
            return Ok(());
        }
        self.is_cut |= has_more;
        let ends = sources.iter().filter_map(|source| source.writer);
        let ends = ends.map(|writer| self.points.end(writer));
        let involved = ends.chain([self.points.begin(*reader)]).collect();
        let ways = tried.iter().copied().map(other).collect();
        self.solver.contradict(involved, ways)
    }

    fn writer(&self, version: u32) -> Option<u32> {
        self.points.facts.writer(version)
    }

    /// Adds the wr and inferred ww edges that an assigned literal implies.
    fn follow(&mut self, way: Way) -> Result<(), End> {
        if !way.is_multiple_of(2) {
            return Ok(());
        }
        let (read, source) = self.matters[way as usize / 2];
        let OpenRead { reader, key, step, .. } = self.open[read as usize];
        let turn = Turn { n_before: step, open: read };
        let seen = Seen { key, version: self.version(read, source), turn, way: Some(way) };
        if let Some(writer) = self.writer(seen.version) {
            let edge = (self.points.end(writer), self.points.begin(reader));
            if self.solver.insert(edge, &[way])?.is_none() {
                return Ok(());
            }
        }
        let Level { isolation, order } = self.points.level;
        if isolation < Isolation::MonotonicReadCommitted {
            return Ok(());
        }
        let own = self.first_open[reader as usize]..self.first_open[reader as usize + 1];
        let chosen = own.filter(|&other| other != read).filter_map(|other| self.source(other));
        let others: Vec<Seen> = self.certain[&reader].iter().copied().chain(chosen).collect();
        let in_turn = isolation == Isolation::MonotonicReadCommitted;
        for other in others {
            for (first, second) in [(seen, other), (other, seen)] {
                if (!in_turn || first.turn < second.turn)
                    && let Some(writer) = self.writer(first.version)
                    && !self.sees(reader, writer, first.way, second)?
                {
                    return Ok(());
                }
            }
        }
        if in_turn || order == Order::Free {
            return Ok(());
        }
        let earlier = self.before[read as usize].clone();
        for writer in earlier.into_iter().chain(self.ended_before(reader, seen)) {
            if !self.sees(reader, writer, None, seen)? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Given that `writer` is visible to `reader`, orders its version of the key before the one
    /// that was read. Returns `false` if that caused a conflict.
    fn sees(
        &mut self,
        reader: u32,
        writer: u32,
        because: Option<Way>,
        read: Seen,
    ) -> Result<bool, End> {
        let newer = self.points.facts.version_of(writer, read.key);
        if writer == reader || newer.is_none() || newer == Some(read.version) {
            return Ok(true);
        }
        let ways: Vec<Way> = because.into_iter().chain(read.way).collect();
        match self.writer(read.version) {
            Some(source) => {
                let edge = (self.points.end(writer), self.points.end(source));
                Ok(self.solver.insert(edge, &ways)?.is_some())
            }
            None => {
                let involved = vec![self.points.begin(reader), self.points.end(writer)];
                self.solver.contradict(involved, ways)?;
                Ok(false)
            }
        }
    }

    /// Returns the writers of the key that completed before `reader` was invoked, except those that
    /// completed before the read's source was invoked.
    fn ended_before(&self, reader: u32, read: Seen) -> Vec<u32> {
        let facts = self.points.facts;
        let after = facts.times.after[reader as usize];
        if self.points.level.order != Order::RealTime || after == NONE {
            return Vec::new();
        }
        let source = self.writer(read.version);
        let versions = &self.ended[read.key.0 as usize];
        let moment = |version: u32| {
            facts.times.before[facts.versions[version as usize].transaction as usize]
        };
        let n_ended = versions.partition_point(|&version| moment(version) <= after);
        let newest = versions[..n_ended].iter().rev().filter_map(|&version| self.writer(version));
        let is_newer =
            |writer: &u32| source.is_none_or(|source| !facts.times.is_before(*writer, source));
        newest.take_while(is_newer).take(if source.is_none() { 1 } else { usize::MAX }).collect()
    }

    /// Enforces transitive visibility for causal consistency. Returns whether it added an edge or
    /// found a conflict.
    fn heed_causes(&mut self) -> Result<bool, End> {
        let (points, level) = (self.points, self.points.level);
        if level.isolation != Isolation::Causal {
            return Ok(false);
        }
        let Ok(mut facts) = Facts::of(points.facts.all) else { return Err(End::Budget) };
        facts.stop = points.facts.stop;
        (facts.reads, facts.first_read) = self.all_reads();
        let steps = &mut self.solver.sequence.budget;
        let seen = visible(&facts, level, steps).ok_or(End::Budget)?;
        let place = |transaction: u32| self.solver.sequence.place[points.end(transaction) as usize];
        let missed =
            seen.missed.iter().map(|missed| (missed.writer, None, missed.reader, missed.key));
        let forced = seen.forced.iter().filter(|forced| place(forced.first) > place(forced.second));
        let forced =
            forced.map(|forced| (forced.first, Some(forced.second), forced.reader, forced.key));
        let wrong: Vec<(u32, Option<u32>, u32, Key)> =
            missed.chain(forced).take(CAUSES_MAX).collect();
        if wrong.is_empty() {
            return Ok(false);
        }
        let sight = Points::of(&facts, Level { isolation: Isolation::ReadCommitted, ..level });
        let graph = sight.sight();
        for (writer, source, reader, key) in wrong {
            let mut ways = Vec::new();
            let mut involved = vec![points.end(writer), points.begin(reader)];
            for arrow in path(&sight, &graph, writer, reader) {
                involved.push(points.end(arrow.from));
                if arrow.why == Why::Read {
                    ways.extend(self.ways_between(arrow.from, arrow.to));
                }
            }
            let own = self.first_open[reader as usize]..self.first_open[reader as usize + 1];
            let read = own.filter_map(|read| self.source(read)).filter(|seen| seen.key == key);
            ways.extend(read.filter_map(|seen| seen.way));
            match source {
                Some(source) => {
                    let edge = (points.end(writer), points.end(source));
                    if self.solver.insert(edge, &ways)?.is_none() {
                        return Ok(true);
                    }
                }
                None => {
                    self.solver.contradict(involved, ways)?;
                    return Ok(true);
                }
            }
        }
        Ok(true)
    }

    /// Returns the literal that makes `reader` read from `writer`; empty if that read is certain.
    fn ways_between(&self, writer: u32, reader: u32) -> Vec<Way> {
        let is_it = |seen: &Seen| self.writer(seen.version) == Some(writer);
        if self.certain.get(&reader).is_some_and(|certain| certain.iter().any(is_it)) {
            return Vec::new();
        }
        let own = self.first_open[reader as usize]..self.first_open[reader as usize + 1];
        own.filter_map(|read| self.source(read))
            .find(is_it)
            .and_then(|seen| seen.way)
            .into_iter()
            .collect()
    }

    /// Returns the certain and the assigned reads, and the index of each transaction's first read.
    fn all_reads(&self) -> (Vec<Read>, Vec<u32>) {
        let facts = self.points.facts;
        let (mut reads, mut first) = (Vec::new(), Vec::with_capacity(facts.len() + 1));
        for transaction in 0..facts.len() as u32 {
            first.push(reads.len() as u32);
            reads.extend(facts.reads_of(transaction));
            let place = transaction as usize;
            let own = self.first_open[place]..self.first_open[place + 1];
            let chosen = own.filter_map(|read| self.source(read));
            reads.extend(chosen.map(|Seen { key, version, .. }| Read { key, version }));
        }
        first.push(reads.len() as u32);
        (reads, first)
    }
}

/// Returns the reads of `transaction` whose source is certain.
fn certain(facts: &Facts<'_>, transaction: u32) -> Vec<Seen> {
    let [begin, _] = facts.all.transactions[transaction as usize].steps;
    let steps = (begin as usize..).zip(facts.all.steps(transaction));
    let reads =
        steps.filter(|(_, packed)| !matches!(packed.step(), Step::Append(_) | Step::Write(_)));
    let seen = facts.reads_of(transaction).iter().zip(reads);
    let turn = |n_before| Turn { n_before, open: u32::MAX };
    seen.map(|(&Read { key, version }, (step, _))| Seen {
        key,
        version,
        turn: turn(step),
        way: None,
    })
    .collect()
}

/// Returns, for each ambiguous read, the latest earlier writers of its key in the same session.
fn before_in_session(facts: &Facts<'_>, level: Level, open: &[OpenRead]) -> Vec<Vec<u32>> {
    let mut before = vec![Vec::new(); open.len()];
    if level.order == Order::Free || level.isolation < Isolation::ReadAtomic {
        return before;
    }
    let mut newest: FxHashMap<(u32, Key), Recent> = FxHashMap::default();
    let mut open = open.iter().zip(&mut before).peekable();
    for transaction in 0..facts.len() as u32 {
        let session = facts.all.sessions[transaction as usize];
        while let Some((read, before)) = open.next_if(|(read, _)| read.reader == transaction) {
            if let Some(recent) = newest.get_mut(&(session, read.key)) {
                *before = recent.before(facts.all, transaction).collect();
            }
        }
        if facts.all.transactions[transaction as usize].outcome == Outcome::Ok {
            for version in facts.versions_of(transaction) {
                let key = facts.versions[version as usize].key;
                newest.entry((session, key)).or_default().push(transaction);
            }
        }
    }
    before
}

/// Returns, for each key, the versions of completed writers in completion order.
fn ended(facts: &Facts<'_>, level: Level) -> Vec<Vec<u32>> {
    let mut ended = vec![Vec::new(); facts.keys.len()];
    if level.order != Order::RealTime || level.isolation < Isolation::ReadAtomic {
        return ended;
    }
    let moment =
        |version: u32| facts.times.before[facts.versions[version as usize].transaction as usize];
    for version in (0..facts.versions.len() as u32).filter(|&version| moment(version) != NONE) {
        ended[facts.versions[version as usize].key.0 as usize].push(version);
    }
    ended.iter_mut().for_each(|versions| versions.sort_by_key(|&version| moment(version)));
    ended
}
