//! Refutes a level when there are too many transactions to try all orders. It derives commit order
//! constraints until some transaction must precede itself.
//!
//! Each rule is a clause of the definition in `ambiguous::brute_force`, so a cycle is a proof. This
//! module shares no code with the main checker, whose witnesses it verifies.

use rustc_hash::FxHashMap;

use super::ambiguous::extended::precedes_in_session;
use super::data::{MicroOp, Outcome, TxnHistory, TxnKey, TxnValue};
use super::initial::infer_initial_states;
use super::level::{Isolation, IsolationLevel, OrderConstraint};

/// Maximum number of times that the search branches to try both commit orders of two transactions
/// that write the same key.
const CASE_SPLITS_MAX: u32 = 10_000;

/// Returns true if the constraints on the commit order form a cycle, so that no order satisfies
/// `level`. A result of `false` is inconclusive.
pub(super) fn is_level_provably_violated(history: &TxnHistory, level: IsolationLevel) -> bool {
    let rules = CommitConstraints::new(history, level);
    let mut precedes = rules.visible.clone();
    rules.list_order.iter().for_each(|&(first, second)| precedes.insert(first, second));
    rules.is_unsatisfiable(precedes, &mut CASE_SPLITS_MAX.clone())
}

/// A binary relation on transactions, stored as a bit matrix.
#[derive(Clone)]
struct TxnRelation(Vec<Vec<u64>>);

impl TxnRelation {
    fn empty(n: usize) -> TxnRelation {
        TxnRelation(vec![vec![0; n.div_ceil(64)]; n])
    }

    fn contains(&self, first: usize, second: usize) -> bool {
        self.0[first][second / 64] >> (second % 64) & 1 == 1
    }

    fn insert(&mut self, first: usize, second: usize) {
        self.0[first][second / 64] |= 1 << (second % 64);
    }

    fn transitive_closure(mut self) -> TxnRelation {
        for middle in 0..self.0.len() {
            let successors = self.0[middle].clone();
            for first in 0..self.0.len() {
                if self.contains(first, middle) {
                    self.0[first].iter_mut().zip(&successors).for_each(|(row, more)| *row |= more);
                }
            }
        }
        self
    }
}

/// A read of `key` by transaction `reader`, which saw the write of transaction `writer`. `writer`
/// is `None` if the read saw the initial state.
struct ResolvedRead {
    reader: usize,
    key: TxnKey,
    writer: Option<usize>,
}

/// The constraints that a history's reads put on its commit order.
struct CommitConstraints {
    isolation: Isolation,
    /// All reads, in program order.
    reads: Vec<ResolvedRead>,
    /// The committed writers of each key.
    writers: FxHashMap<TxnKey, Vec<usize>>,
    /// Contains `(a, b)` if transaction `b` must see the writes of `a`. That is so if `b` read from
    /// `a`, or follows it in the session or real-time order that the level requires.
    visible: TxnRelation,
    /// The transitive closure of `visible`.
    causal: TxnRelation,
    /// Write-write (ww) edges between transactions, inferred from the order of elements in lists
    /// that were read.
    list_order: Vec<(usize, usize)>,
}

impl CommitConstraints {
    fn new(history: &TxnHistory, level: IsolationLevel) -> CommitConstraints {
        let n = history.len();
        let ResolvedReads { reads, lists, committed } = ResolvedReads::from_history(history);
        let mut writers: FxHashMap<TxnKey, Vec<usize>> = FxHashMap::default();
        for (txn, key, _) in all_writes(history).filter(|(txn, ..)| committed[*txn]) {
            let writers = writers.entry(key).or_default();
            writers.extend((writers.last() != Some(&txn)).then_some(txn));
        }
        let mut list_order = Vec::new();
        for (key, appenders) in &lists {
            list_order.extend(appenders.windows(2).map(|two| (two[0], two[1])));
            let unseen = writers[key].iter().filter(|writer| !appenders.contains(writer));
            list_order.extend(unseen.filter_map(|&writer| Some((*appenders.last()?, writer))));
        }
        list_order.retain(|(first, second)| first != second);
        let mut visible = TxnRelation::empty(n);
        let pairs = (0..n).flat_map(|first| (0..n).map(move |second| (first, second)));
        for (first, second) in
            pairs.filter(|&(first, second)| committed[first] && committed[second])
        {
            let [one, other] = [first, second].map(|txn| &history.transactions[txn]);
            let has_ended =
                one.returned_ns.saturating_add(history.clock_error_ns) < other.invoked_ns;
            if level.order == OrderConstraint::RealTime && has_ended
                || level.order != OrderConstraint::Free
                    && precedes_in_session(history, first as u32, second as u32)
            {
                visible.insert(first, second);
            }
        }
        let reads = if level.isolation == Isolation::ReadUncommitted { Vec::new() } else { reads };
        for read in &reads {
            read.writer.into_iter().for_each(|writer| visible.insert(writer, read.reader));
        }
        let causal = visible.clone().transitive_closure();
        CommitConstraints {
            isolation: level.isolation,
            reads,
            writers,
            visible,
            causal,
            list_order,
        }
    }

    /// Returns whether every commit order that extends `precedes` violates the level.
    fn is_unsatisfiable(&self, mut precedes: TxnRelation, branches_left: &mut u32) -> bool {
        let n = precedes.0.len();
        loop {
            precedes = precedes.transitive_closure();
            let Some(derived) = self.derive_edges(&precedes) else { return true };
            if (0..n).any(|txn| precedes.contains(txn, txn)) {
                return true;
            }
            if derived.iter().all(|&(first, second)| precedes.contains(first, second)) {
                break;
            }
            derived.into_iter().for_each(|(first, second)| precedes.insert(first, second));
        }
        let unordered = self.writers.values().find_map(|writers| {
            let mut pairs =
                writers.iter().flat_map(|&one| writers.iter().map(move |&other| (one, other)));
            pairs.find(|&(one, other)| {
                one < other && !precedes.contains(one, other) && !precedes.contains(other, one)
            })
        });
        let Some((one, other)) = unordered.filter(|_| *branches_left > 0) else { return false };
        *branches_left -= 1;
        [(one, other), (other, one)].into_iter().all(|(first, second)| {
            let mut precedes = precedes.clone();
            precedes.insert(first, second);
            self.is_unsatisfiable(precedes, branches_left)
        })
    }

    /// Derives further commit order edges from the known ones in `precedes`. The rule is that a
    /// read must not miss a write that is visible to it. Returns `None` if no order can exist,
    /// because a read returned the initial value although a write was visible.
    fn derive_edges(&self, precedes: &TxnRelation) -> Option<Vec<(usize, usize)>> {
        let mut forced = Vec::new();
        for (number, &ResolvedRead { reader, key, writer }) in self.reads.iter().enumerate() {
            let others = self.writers.get(&key).into_iter().flatten().copied();
            for other in others.filter(|&other| other != reader && Some(other) != writer) {
                if self.must_read_see_txn(precedes, number, other) {
                    forced.push((other, writer?));
                }
                if writer.is_some_and(|writer| !precedes.contains(writer, other)) {
                    continue;
                }
                // The other write is newer than the version read, so it must follow the reader's
                // snapshot.
                if self.isolation > Isolation::SnapshotIsolation {
                    forced.push((reader, other));
                } else if self.isolation >= Isolation::Prefix {
                    forced
                        .extend(self.txns_in_snapshot(precedes, reader).map(|seen| (seen, other)));
                }
                if self.isolation == Isolation::SnapshotIsolation {
                    let is_later = |&conflicting: &usize| {
                        conflicting == other || precedes.contains(other, conflicting)
                    };
                    forced.extend(
                        self.txns_writing_same_keys(reader)
                            .filter(is_later)
                            .map(|conflicting| (reader, conflicting)),
                    );
                }
            }
        }
        Some(forced)
    }

    /// Returns whether the isolation level requires read number `read_index` to see the writes of
    /// `txn`.
    fn must_read_see_txn(&self, precedes: &TxnRelation, read_index: usize, txn: usize) -> bool {
        let reader = self.reads[read_index].reader;
        match self.isolation {
            Isolation::ReadUncommitted
            | Isolation::ReadCommitted
            | Isolation::StatementSnapshot => false,
            Isolation::MonotonicReadCommitted => {
                let mut earlier =
                    self.reads[..read_index].iter().rev().take_while(|read| read.reader == reader);
                earlier.any(|read| read.writer == Some(txn))
            }
            Isolation::ReadAtomic => self.visible.contains(txn, reader),
            Isolation::Causal => self.causal.contains(txn, reader),
            Isolation::Prefix | Isolation::SnapshotIsolation => self
                .txns_in_snapshot(precedes, reader)
                .any(|seen| seen == txn || precedes.contains(txn, seen)),
            Isolation::RepeatableRead | Isolation::Serializable => precedes.contains(txn, reader),
        }
    }

    /// Returns the transactions that the snapshot of `reader` must include.
    fn txns_in_snapshot(
        &self,
        precedes: &TxnRelation,
        reader: usize,
    ) -> impl Iterator<Item = usize> {
        let checks_conflicts = self.isolation == Isolation::SnapshotIsolation;
        let conflicts =
            checks_conflicts.then(|| self.txns_writing_same_keys(reader)).into_iter().flatten();
        let seen = (0..precedes.0.len()).filter(move |&seen| self.visible.contains(seen, reader));
        seen.chain(conflicts.filter(move |&conflicting| precedes.contains(conflicting, reader)))
    }

    /// Returns the other transactions that write a key that `txn` writes.
    fn txns_writing_same_keys(&self, txn: usize) -> impl Iterator<Item = usize> {
        let shared = self.writers.values().filter(move |writers| writers.contains(&txn));
        shared.flatten().copied().filter(move |&conflicting| conflicting != txn)
    }
}

/// Returns the transaction, key and value of every write and append.
fn all_writes(history: &TxnHistory) -> impl Iterator<Item = (usize, TxnKey, TxnValue)> {
    (0..history.len()).flat_map(|txn| {
        history.ops_of(txn as u32).iter().filter_map(move |packed| match packed.op() {
            MicroOp::Append(value) | MicroOp::Write(value) => Some((txn, packed.key(), value)),
            _ => None,
        })
    })
}

/// The reads of a history, each paired with the transaction whose write it saw. A read with no
/// unique writer is left out, which can hide a violation but never invent one.
struct ResolvedReads {
    reads: Vec<ResolvedRead>,
    /// For each list read, the transactions that appended its elements, in order.
    lists: Vec<(TxnKey, Vec<usize>)>,
    committed: Vec<bool>,
}

impl ResolvedReads {
    fn from_history(history: &TxnHistory) -> ResolvedReads {
        let outcome = |txn: usize| history.transactions[txn].outcome;
        let mut written: FxHashMap<(TxnKey, TxnValue), Option<usize>> = FxHashMap::default();
        for (txn, key, value) in all_writes(history) {
            let writer = (outcome(txn) != Outcome::Fail).then_some(txn);
            written.entry((key, value)).and_modify(|twice| *twice = None).or_insert(writer);
        }
        let starts = infer_initial_states(history);
        let committed: Vec<bool> =
            (0..history.len()).map(|txn| outcome(txn) == Outcome::Ok).collect();
        let mut resolved = ResolvedReads { reads: Vec::new(), lists: Vec::new(), committed };
        for reader in (0..history.len()).filter(|&txn| outcome(txn) == Outcome::Ok) {
            let mut own: Vec<TxnKey> = Vec::new();
            for packed in history.ops_of(reader as u32) {
                let (key, step) = (packed.key(), packed.op());
                let start = starts.get(&key).cloned().unwrap_or_default();
                let values = match step {
                    MicroOp::Append(_) | MicroOp::Write(_) => {
                        own.push(key);
                        continue;
                    }
                    MicroOp::ReadValue(value) if Some(value) == start.value => Vec::new(),
                    MicroOp::ReadValue(value) => vec![value],
                    _ => match history
                        .observed_list(key, step)
                        .and_then(|list| list.strip_prefix(&start.list[..]))
                    {
                        Some(list) => list.to_vec(),
                        None => continue,
                    },
                };
                let writers = values.iter().map(|&value| *written.get(&(key, value))?);
                let Some(writers) = writers.collect::<Option<Vec<usize>>>() else { continue };
                writers.iter().for_each(|&writer| resolved.committed[writer] = true);
                let is_list = !matches!(step, MicroOp::ReadValue(_)) && !writers.is_empty();
                if is_list || !own.contains(&key) {
                    let writer = writers.iter().copied().rfind(|&writer| writer != reader);
                    resolved.reads.push(ResolvedRead { reader, key, writer });
                }
                resolved.lists.extend(is_list.then_some((key, writers)));
            }
        }
        resolved
    }
}
