//! Refutes a level where there are too many transactions to try all orders: it derives which one
//! must commit before which, until one must commit before itself.
//!
//! Each rule is a clause of the definition in `open::definition`, so a cycle is a proof. It shares
//! no code with the judge, whose witnesses it verifies.

use rustc_hash::FxHashMap;

use super::data::{Key, Outcome, Step, Transactions, Value};
use super::level::{Isolation, Level, Order};
use super::open::script::did_before;
use super::start::starts;

/// Maximum number of case splits on the order of two writers that no rule orders.
const GUESSES_MAX: u32 = 10_000;

/// Returns true if no commit order satisfies `level`. A result of `false` is inconclusive.
pub(super) fn has_cycle(all: &Transactions, level: Level) -> bool {
    let rules = Rules::of(all, level);
    let mut before = rules.sees.clone();
    rules.in_lists.iter().for_each(|&(first, second)| before.insert(first, second));
    rules.refute(before, &mut GUESSES_MAX.clone())
}

/// A binary relation on transactions, stored as a bit matrix.
#[derive(Clone)]
struct Pairs(Vec<Vec<u64>>);

impl Pairs {
    fn none(n: usize) -> Pairs {
        Pairs(vec![vec![0; n.div_ceil(64)]; n])
    }

    fn has(&self, first: usize, second: usize) -> bool {
        self.0[first][second / 64] >> (second % 64) & 1 == 1
    }

    fn insert(&mut self, first: usize, second: usize) {
        self.0[first][second / 64] |= 1 << (second % 64);
    }

    fn closed(mut self) -> Pairs {
        for middle in 0..self.0.len() {
            let behind = self.0[middle].clone();
            for first in 0..self.0.len() {
                if self.has(first, middle) {
                    self.0[first].iter_mut().zip(&behind).for_each(|(row, more)| *row |= more);
                }
            }
        }
        self
    }
}

/// A read from another transaction or, if `writer` is `None`, from the initial state.
struct Read {
    reader: usize,
    key: Key,
    writer: Option<usize>,
}

/// The constraints that a history's reads put on its commit order.
struct Rules {
    isolation: Isolation,
    /// All reads, in program order.
    reads: Vec<Read>,
    /// The committed writers of each key.
    writers: FxHashMap<Key, Vec<usize>>,
    /// Direct visibility: wr edges, plus the session or real-time order that the level requires.
    sees: Pairs,
    /// The transitive closure of `visible`.
    causes: Pairs,
    /// The ww edges that list reads reveal.
    in_lists: Vec<(usize, usize)>,
}

impl Rules {
    fn of(all: &Transactions, level: Level) -> Rules {
        let n = all.len();
        let Seen { reads, lists, happened } = Seen::of(all);
        let mut writers: FxHashMap<Key, Vec<usize>> = FxHashMap::default();
        for (place, key, _) in changes(all).filter(|(place, ..)| happened[*place]) {
            let writers = writers.entry(key).or_default();
            writers.extend((writers.last() != Some(&place)).then_some(place));
        }
        let mut in_lists = Vec::new();
        for (key, shown) in &lists {
            in_lists.extend(shown.windows(2).map(|two| (two[0], two[1])));
            let unseen = writers[key].iter().filter(|writer| !shown.contains(writer));
            in_lists.extend(unseen.filter_map(|&writer| Some((*shown.last()?, writer))));
        }
        in_lists.retain(|(first, second)| first != second);
        let mut sees = Pairs::none(n);
        let pairs = (0..n).flat_map(|first| (0..n).map(move |second| (first, second)));
        for (first, second) in pairs.filter(|&(first, second)| happened[first] && happened[second])
        {
            let [one, other] = [first, second].map(|place| &all.transactions[place]);
            let has_ended = one.returned_ns.saturating_add(all.clock_error_ns) < other.invoked_ns;
            if level.order == Order::RealTime && has_ended
                || level.order != Order::Free && did_before(all, first as u32, second as u32)
            {
                sees.insert(first, second);
            }
        }
        let reads = if level.isolation == Isolation::ReadUncommitted { Vec::new() } else { reads };
        for read in &reads {
            read.writer.into_iter().for_each(|writer| sees.insert(writer, read.reader));
        }
        let causes = sees.clone().closed();
        Rules { isolation: level.isolation, reads, writers, sees, causes, in_lists }
    }

    /// Returns whether every commit order that extends `precedes` violates the level.
    fn refute(&self, mut before: Pairs, guesses: &mut u32) -> bool {
        let n = before.0.len();
        loop {
            before = before.closed();
            let Some(forced) = self.forced(&before) else { return true };
            if (0..n).any(|place| before.has(place, place)) {
                return true;
            }
            if forced.iter().all(|&(first, second)| before.has(first, second)) {
                break;
            }
            forced.into_iter().for_each(|(first, second)| before.insert(first, second));
        }
        let open = self.writers.values().find_map(|writers| {
            let mut pairs =
                writers.iter().flat_map(|&one| writers.iter().map(move |&other| (one, other)));
            pairs.find(|&(one, other)| {
                one < other && !before.has(one, other) && !before.has(other, one)
            })
        });
        let Some((one, other)) = open.filter(|_| *guesses > 0) else { return false };
        *guesses -= 1;
        [(one, other), (other, one)].into_iter().all(|(first, second)| {
            let mut before = before.clone();
            before.insert(first, second);
            self.refute(before, guesses)
        })
    }

    /// Derives the order constraints that keep each read from missing a visible write. Returns
    /// `None` if a read of the initial state misses one.
    fn forced(&self, before: &Pairs) -> Option<Vec<(usize, usize)>> {
        let mut forced = Vec::new();
        for (number, &Read { reader, key, writer }) in self.reads.iter().enumerate() {
            let others = self.writers.get(&key).into_iter().flatten().copied();
            for other in others.filter(|&other| other != reader && Some(other) != writer) {
                if self.shows(before, number, other) {
                    forced.push((other, writer?));
                }
                if writer.is_some_and(|writer| !before.has(writer, other)) {
                    continue;
                }
                // The other write is newer than the version read, so it must follow the reader's
                // snapshot.
                if self.isolation > Isolation::SnapshotIsolation {
                    forced.push((reader, other));
                } else if self.isolation >= Isolation::Prefix {
                    forced.extend(self.in_snapshot(before, reader).map(|seen| (seen, other)));
                }
                if self.isolation == Isolation::SnapshotIsolation {
                    let is_later = |&rival: &usize| rival == other || before.has(other, rival);
                    forced
                        .extend(self.rivals(reader).filter(is_later).map(|rival| (reader, rival)));
                }
            }
        }
        Some(forced)
    }

    /// Returns whether the level makes the writes of `other` visible to the read at `read_index`.
    fn shows(&self, before: &Pairs, number: usize, other: usize) -> bool {
        let reader = self.reads[number].reader;
        match self.isolation {
            Isolation::ReadUncommitted | Isolation::ReadCommitted => false,
            Isolation::MonotonicReadCommitted => {
                let mut earlier =
                    self.reads[..number].iter().rev().take_while(|read| read.reader == reader);
                earlier.any(|read| read.writer == Some(other))
            }
            Isolation::ReadAtomic => self.sees.has(other, reader),
            Isolation::Causal => self.causes.has(other, reader),
            Isolation::Prefix | Isolation::SnapshotIsolation => self
                .in_snapshot(before, reader)
                .any(|seen| seen == other || before.has(other, seen)),
            Isolation::RepeatableRead | Isolation::Serializable => before.has(other, reader),
        }
    }

    /// Returns the transactions that the snapshot of `reader` must include.
    fn in_snapshot(&self, before: &Pairs, reader: usize) -> impl Iterator<Item = usize> {
        let has_rivals = self.isolation == Isolation::SnapshotIsolation;
        let rivals = has_rivals.then(|| self.rivals(reader)).into_iter().flatten();
        let seen = (0..before.0.len()).filter(move |&seen| self.sees.has(seen, reader));
        seen.chain(rivals.filter(move |&rival| before.has(rival, reader)))
    }

    /// Returns the other transactions that write a key that `txn` writes.
    fn rivals(&self, place: usize) -> impl Iterator<Item = usize> {
        let shared = self.writers.values().filter(move |writers| writers.contains(&place));
        shared.flatten().copied().filter(move |&rival| rival != place)
    }
}

/// Returns the transaction, key and value of every write and append.
fn changes(all: &Transactions) -> impl Iterator<Item = (usize, Key, Value)> {
    (0..all.len()).flat_map(|place| {
        all.steps(place as u32).iter().filter_map(move |packed| match packed.step() {
            Step::Append(value) | Step::Write(value) => Some((place, packed.key(), value)),
            _ => None,
        })
    })
}

/// The reads of a history with their writers. Reads without a unique writer are omitted, which only
/// weakens the constraints.
struct Seen {
    reads: Vec<Read>,
    /// For each list read, the transactions that appended its elements, in order.
    lists: Vec<(Key, Vec<usize>)>,
    happened: Vec<bool>,
}

impl Seen {
    fn of(all: &Transactions) -> Seen {
        let outcome = |place: usize| all.transactions[place].outcome;
        let mut written: FxHashMap<(Key, Value), Option<usize>> = FxHashMap::default();
        for (place, key, value) in changes(all) {
            let writer = Some(place).filter(|_| outcome(place) != Outcome::Fail);
            written.entry((key, value)).and_modify(|twice| *twice = None).or_insert(writer);
        }
        let starts = starts(all);
        let happened: Vec<bool> =
            (0..all.len()).map(|place| outcome(place) == Outcome::Ok).collect();
        let mut seen = Seen { reads: Vec::new(), lists: Vec::new(), happened };
        for reader in (0..all.len()).filter(|&place| outcome(place) == Outcome::Ok) {
            let mut own: Vec<Key> = Vec::new();
            for packed in all.steps(reader as u32) {
                let (key, step) = (packed.key(), packed.step());
                let start = starts.get(&key).cloned().unwrap_or_default();
                let values = match step {
                    Step::Append(_) | Step::Write(_) => {
                        own.push(key);
                        continue;
                    }
                    Step::ReadValue(value) if Some(value) == start.value => Vec::new(),
                    Step::ReadValue(value) => vec![value],
                    _ => match all
                        .list(key, step)
                        .and_then(|list| list.strip_prefix(&start.list[..]))
                    {
                        Some(list) => list.to_vec(),
                        None => continue,
                    },
                };
                let writers = values.iter().map(|&value| *written.get(&(key, value))?);
                let Some(writers) = writers.collect::<Option<Vec<usize>>>() else { continue };
                writers.iter().for_each(|&writer| seen.happened[writer] = true);
                let is_list = !matches!(step, Step::ReadValue(_)) && !writers.is_empty();
                if is_list || !own.contains(&key) {
                    let writer = writers.iter().copied().rfind(|&writer| writer != reader);
                    seen.reads.push(Read { reader, key, writer });
                }
                seen.lists.extend(is_list.then_some((key, writers)));
            }
        }
        seen
    }
}
