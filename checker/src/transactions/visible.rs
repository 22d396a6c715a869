//! Applies the visibility rules of the levels up to causal consistency. They all have one form: if
//! a transaction is visible to a reader, the reader must not read an older version of any key that
//! it wrote.
//!
//! | level | visible transactions |
//! |---|---|
//! | monotonic read committed | those that the reader has read from so far |
//! | read atomic | those that it reads from, and its session or real-time predecessors |
//! | causal consistency | the transitive closure of those of read atomic |
//!
//! If the order of the two versions is known, the rule is checked directly. Otherwise the rule
//! orders them, and a cycle of such edges violates the level (Biswas and Enea 2019).

use rustc_hash::FxHashMap;

use super::data::{Key, Outcome};
use super::edges::{Forced, Points};
use super::facts::{Facts, INITIAL, LOOSE, Read};
use super::level::{Isolation, Level, Order};
use super::times::{NONE, Recent};

/// Maximum number of reads in a transaction for which all pairs are compared directly.
const FEW: usize = 16;

/// A read that missed a write of a transaction that is visible to the reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Missed {
    pub(super) reader: u32,
    pub(super) writer: u32,
    pub(super) key: Key,
}

/// The violations and the inferred ww edges that the visibility rules yield.
#[derive(Debug, Default)]
pub(super) struct Visible {
    pub(super) missed: Vec<Missed>,
    pub(super) forced: Vec<Forced>,
}

/// Applies the visibility rules of `level`. Returns `None` if the check is cancelled or needs more
/// than `steps`.
pub(super) fn visible(facts: &Facts<'_>, level: Level, steps: &mut u64) -> Option<Visible> {
    let mut found = Visible::default();
    match level.isolation {
        Isolation::MonotonicReadCommitted => {
            for reader in 0..facts.len() as u32 {
                found.by_reads(facts, reader, true);
            }
        }
        Isolation::ReadAtomic => {
            for reader in 0..facts.len() as u32 {
                found.by_reads(facts, reader, false);
            }
            if level.order != Order::Free {
                found.by_sessions(facts);
            }
            if level.order == Order::RealTime {
                found.by_time(facts);
            }
        }
        Isolation::Causal => found.by_causes(facts, level, steps)?,
        _ => {}
    }
    found.missed.sort_unstable();
    found.missed.dedup();
    found.forced.sort_unstable();
    found.forced.dedup();
    Some(found)
}

impl Visible {
    /// Applies the rule to one read, given that the writer of version `newer` is visible to
    /// `reader`. Returns whether the read violates it.
    fn sees(&mut self, facts: &Facts<'_>, reader: u32, newer: u32, read: Read) -> bool {
        let Read { key, version } = read;
        let writer = facts.versions[newer as usize].transaction;
        if newer == version || writer == reader {
            return false;
        }
        let place = |version: u32| facts.versions[version as usize].place;
        let is_missed = version == INITIAL
            || match (place(newer), place(version)) {
                (LOOSE, LOOSE) => {
                    let second = facts.versions[version as usize].transaction;
                    self.forced.push(Forced { first: writer, second, reader, key });
                    false
                }
                (newer, version) => newer > version,
            };
        if is_missed {
            self.missed.push(Missed { reader, writer, key });
        }
        is_missed
    }

    /// Applies the rule for the transactions that `reader` reads from. With `only_later_reads`, a
    /// writer is visible only to the reads after the one that observed it.
    fn by_reads(&mut self, facts: &Facts<'_>, reader: u32, later: bool) {
        let reads = facts.reads_of(reader);
        if reads.len() < 2 {
            return;
        }
        if reads.len() <= FEW {
            for (place, source) in reads.iter().enumerate() {
                let Some(writer) = facts.writer(source.version) else { continue };
                let begin = if later { place + 1 } else { 0 };
                for &read in &reads[begin..] {
                    if let Some(newer) = facts.version_of(writer, read.key) {
                        self.sees(facts, reader, newer, read);
                    }
                }
            }
            return;
        }
        let mut by_key: Vec<(Key, usize)> =
            reads.iter().enumerate().map(|(place, read)| (read.key, place)).collect();
        by_key.sort_unstable();
        let mut sources: Vec<(u32, usize)> = reads
            .iter()
            .enumerate()
            .filter_map(|(place, read)| Some((facts.writer(read.version)?, place)))
            .collect();
        sources.sort_unstable();
        sources.dedup_by_key(|(writer, _)| *writer);
        for (writer, first) in sources {
            for newer in facts.versions_of(writer) {
                let key = facts.versions[newer as usize].key;
                let begin = by_key.partition_point(|&(other, _)| other < key);
                let same = by_key[begin..].iter().take_while(|(other, _)| *other == key);
                for &(_, place) in same.filter(|(_, place)| !later || *place > first) {
                    self.sees(facts, reader, newer, reads[place]);
                }
            }
        }
    }

    /// Applies the rule for each reader's session predecessors.
    fn by_sessions(&mut self, facts: &Facts<'_>) {
        let mut newest: FxHashMap<(u32, Key), Recent> = FxHashMap::default();
        for reader in 0..facts.len() as u32 {
            if facts.all.transactions[reader as usize].outcome != Outcome::Ok {
                continue;
            }
            let session = facts.all.sessions[reader as usize];
            for &read in facts.reads_of(reader) {
                let Some(recent) = newest.get_mut(&(session, read.key)) else { continue };
                for writer in recent.before(facts.all, reader) {
                    if let Some(newer) = facts.version_of(writer, read.key) {
                        self.sees(facts, reader, newer, read);
                    }
                }
            }
            for version in facts.versions_of(reader) {
                let key = facts.versions[version as usize].key;
                newest.entry((session, key)).or_default().push(reader);
            }
        }
    }

    /// Applies the rule for the transactions that completed before each reader was invoked.
    fn by_time(&mut self, facts: &Facts<'_>) {
        let times = &facts.times;
        let ended =
            |version: u32| times.before[facts.versions[version as usize].transaction as usize];
        let mut by_key: Vec<Vec<u32>> = vec![Vec::new(); facts.keys.len()];
        for version in (0..facts.versions.len() as u32).filter(|&version| ended(version) != NONE) {
            by_key[facts.versions[version as usize].key.0 as usize].push(version);
        }
        by_key.iter_mut().for_each(|versions| versions.sort_by_key(|&version| ended(version)));
        for reader in 0..facts.len() as u32 {
            let after = times.after[reader as usize];
            for &read in facts.reads_of(reader).iter().filter(|_| after != NONE) {
                let versions = &by_key[read.key.0 as usize];
                let n_ended = versions.partition_point(|&version| ended(version) <= after);
                let source = facts.writer(read.version);
                for &newer in versions[..n_ended].iter().rev() {
                    let writer = facts.versions[newer as usize].transaction;
                    // A writer that completed before the source was invoked is already ordered
                    // before it.
                    if source.is_some_and(|source| times.is_before(writer, source)) {
                        break;
                    }
                    let is_stale = source.is_some_and(|source| times.is_before(source, writer));
                    if self.sees(facts, reader, newer, read) || is_stale {
                        break;
                    }
                }
            }
        }
    }

    /// Applies the rule for all transitive predecessors through wr, session and real-time edges.
    ///
    /// The transactions are partitioned into chains in which each sees its predecessor. For one
    /// chain at a time, the newest visible member is propagated along the edges in topological
    /// order.
    fn by_causes(&mut self, facts: &Facts<'_>, level: Level, steps: &mut u64) -> Option<()> {
        let points = Points::of(facts, Level { isolation: Isolation::ReadCommitted, ..level });
        let graph = points.sight();
        // A cycle here also violates read committed, whose own check reports it.
        let Some(order) = graph.order() else { return Some(()) };
        let mut place = vec![0_u32; graph.len()];
        for (number, &point) in (0_u32..).zip(&order) {
            place[point as usize] = number;
        }
        let mut last_read = vec![0_u32; facts.keys.len()];
        for reader in 0..facts.len() as u32 {
            for read in facts.reads_of(reader) {
                let last = &mut last_read[read.key.0 as usize];
                *last = (*last).max(place[reader as usize]);
            }
        }
        // For each vertex, the chain and the newest member of it that the vertex sees, both
        // 1-based.
        let mut seen = vec![(0_u32, 0_u32); graph.len()];
        for (number, chain) in (1_u32..).zip(chains(facts, level.order)) {
            // Witness extraction passes an unlimited budget and must not be cancelled.
            if *steps < u64::MAX / 2 && facts.is_stopped() {
                return None;
            }
            let mut written: FxHashMap<Key, Vec<(u32, u32)>> = FxHashMap::default();
            let mut end = 0;
            for (member, &transaction) in (1_u32..).zip(&chain) {
                for version in facts.versions_of(transaction) {
                    let key = facts.versions[version as usize].key;
                    written.entry(key).or_default().push((member, version));
                    end = end.max(last_read[key.0 as usize]);
                }
            }
            let mut members = chain.iter().peekable();
            let mut n_members = 0;
            let begin = place[chain[0] as usize];
            *steps = steps.checked_sub(u64::from(end.saturating_sub(begin)))?;
            for &point in order.get(begin as usize..=end as usize).unwrap_or_default() {
                let (of, mut newest) = seen[point as usize];
                newest = if of == number { newest } else { 0 };
                if newest > 0 && point < facts.len() as u32 {
                    for &read in facts.reads_of(point) {
                        let Some(versions) = written.get(&read.key) else { continue };
                        let n_seen = versions.partition_point(|&(member, _)| member <= newest);
                        // Only the newest visible version matters, as the chain's earlier ones
                        // precede it.
                        let newer = versions[..n_seen].last();
                        if let Some(&(_, newer)) = newer {
                            self.sees(facts, point, newer, read);
                        }
                    }
                }
                if members.next_if(|&&member| member == point).is_some() {
                    n_members += 1;
                    newest = n_members;
                }
                if newest == 0 {
                    continue;
                }
                for (to, _) in graph.after(point) {
                    let there = &mut seen[to as usize];
                    *there = if there.0 == number {
                        (number, there.1.max(newest))
                    } else {
                        (number, newest)
                    };
                }
            }
        }
        Some(())
    }
}

/// Partitions the committed writers into chains in which each transaction sees its predecessor.
fn chains(facts: &Facts<'_>, order: Order) -> Vec<Vec<u32>> {
    let mut chains: Vec<Vec<u32>> = Vec::new();
    // Maps the last transaction of each chain to that chain.
    let mut ends_with: FxHashMap<u32, usize> = FxHashMap::default();
    for transaction in 0..facts.len() as u32 {
        if facts.versions_of(transaction).is_empty() && order == Order::Free {
            continue;
        }
        if !facts.committed[transaction as usize] {
            continue;
        }
        let previous = facts.times.previous[transaction as usize];
        let before = if order == Order::Free {
            let mut sources =
                facts.reads_of(transaction).iter().filter_map(|read| facts.writer(read.version));
            sources.find(|source| ends_with.contains_key(source))
        } else {
            Some(previous).filter(|previous| ends_with.contains_key(previous))
        };
        let chain = before.and_then(|before| ends_with.remove(&before)).unwrap_or_else(|| {
            chains.push(Vec::new());
            chains.len() - 1
        });
        chains[chain].push(transaction);
        ends_with.insert(transaction, chain);
    }
    chains
}
