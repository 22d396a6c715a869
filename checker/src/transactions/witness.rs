//! Finds a small set of transactions that violates a level, by delta debugging from a set of
//! suspects.

use rustc_hash::FxHashSet;

use super::anomaly::DirectAnomaly;
use super::check_level::{LevelResult, ViolationCause, check_level};
use super::cycle::{TxnDependency, find_short_cycle, shortest_path};
use super::data::{MicroOp, Outcome, TxnHistory, TxnKey, TxnValue};
use super::edges::{DependencyGraphBuilder, InferredWwEdge};
use super::facts::{TxnFacts, UNORDERED};
use super::graph::DependencyKind;
use super::level::{Isolation, IsolationLevel};
use super::subhistory::subhistory;
use super::visibility::find_visibility_violations;
use super::writers::WriterIndex;

/// Work budget for checking one subset of transactions, counted in visits to dependency graph
/// edges.
const SUBSET_STEPS: u64 = 1_000_000;

/// Maximum number of subsets to try while shrinking.
const SUBSETS_MAX: usize = 2_000;

/// Work budget for shrinking a witness, counted in transactions checked over all attempts. Eight
/// times the initial size of the witness is added to it.
const TOTAL_TXNS_MAX: usize = 1_000_000;

/// A subset of a history's transactions that is enough to violate an isolation level.
#[derive(Debug, Clone)]
pub(super) struct IsolationWitness {
    /// The witness's transactions, as sorted indexes into the full history.
    pub(super) txns: Vec<u32>,
    /// The history restricted to these transactions.
    pub(super) subhistory: TxnHistory,
    /// How many more times the same anomaly occurs in the history. This is a lower bound.
    pub(super) n_other_occurrences: usize,
}

/// The reason why a witness violates an isolation level. Transaction indexes refer to the witness's
/// sub-history, not the full history.
#[derive(Debug, Clone)]
pub(super) enum WitnessEvidence {
    Anomaly(DirectAnomaly),
    /// A dependency cycle, as its consecutive edges.
    Cycle(Vec<TxnDependency>),
    /// A search found no order of the transactions that satisfies the isolation level.
    NoOrder,
}

/// Returns a small set of transactions that violates `level`, or `None` if none is found. `cause`
/// says where to start looking.
pub(super) fn find_witness(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
    cause: &ViolationCause,
) -> Option<IsolationWitness> {
    let (mut txns, n_others) = find_transactions_involved(facts, level, cause).unwrap_or_default();
    let writers = WriterIndex::new(facts.history);
    let try_subset = |txns: &[u32]| {
        if txns.is_empty() {
            return None;
        }
        let part = subhistory(facts.history, &writers, txns).ok()?;
        let facts = TxnFacts::from_history(&part).ok()?;
        let is_violated = matches!(
            check_level(&facts, level, &mut SUBSET_STEPS.clone()),
            LevelResult::Violated(_)
        );
        drop(facts);
        is_violated.then_some(part)
    };
    txns.extend(writers.txns_with_same_writes(facts.history, &txns));
    txns.sort_unstable();
    txns.dedup();
    let found = match try_subset(&txns) {
        Some(found) => found,
        // The suspects are not sufficient, so start from the whole history unless cancelled.
        None if facts.is_check_cancelled() => return None,
        None => {
            txns = (0..facts.len() as u32).collect();
            try_subset(&txns)?
        }
    };
    let (txns, part) = shrink_witness(txns, found, try_subset, || facts.is_check_cancelled());
    Some(IsolationWitness { txns, subhistory: part, n_other_occurrences: n_others })
}

/// Shrinks `txns` by removing halves, then quarters and finally single transactions, as long as
/// `find_violation` still finds a violation.
pub(super) fn shrink_witness<Part>(
    mut txns: Vec<u32>,
    mut violation: Part,
    find_violation: impl Fn(&[u32]) -> Option<Part>,
    should_stop: impl Fn() -> bool,
) -> (Vec<u32>, Part) {
    let mut size = txns.len().div_ceil(2);
    let mut n_tries = 0;
    let mut n_tried = 0;
    let n_most = TOTAL_TXNS_MAX + 8 * txns.len();
    while size > 0 {
        let mut begin = 0;
        let mut is_smaller = false;
        while begin < txns.len() {
            if n_tries == SUBSETS_MAX || n_tried > n_most || should_stop() {
                return (txns, violation);
            }
            let end = (begin + size).min(txns.len());
            let fewer = [&txns[..begin], &txns[end..]].concat();
            n_tries += 1;
            n_tried += fewer.len();
            match find_violation(&fewer) {
                Some(subhistory) => (txns, violation, is_smaller) = (fewer, subhistory, true),
                None => begin = end,
            }
        }
        if size > 1 || !is_smaller {
            size /= 2;
        }
    }
    (txns, violation)
}

/// Returns the transactions involved in a violation, from which a witness is then shrunk. Also
/// returns how many more times the same anomaly occurs.
pub(super) fn find_transactions_involved(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
    cause: &ViolationCause,
) -> Option<(Vec<u32>, usize)> {
    match cause {
        ViolationCause::Anomaly => {
            let refuting = |isolation| facts.anomalies.examples_violating(isolation).next();
            let (anomaly, count) = Isolation::DISTINCT.into_iter().find_map(refuting)?;
            let mut txns = anomaly_transactions(facts, anomaly);
            if let DirectAnomaly::LostUpdate { version, .. } = anomaly {
                txns.extend(facts.writer_of(version));
            }
            Some((txns, count - 1))
        }
        ViolationCause::MissedWrite(missed) => {
            let all_missed =
                find_visibility_violations(facts, level, &mut u64::MAX.clone())?.missed;
            let layout = DependencyGraphBuilder::new(
                facts,
                IsolationLevel { isolation: Isolation::ReadCommitted, ..level },
            );
            let chain =
                shortest_path(&layout, &layout.visibility_graph(), missed.writer, missed.reader);
            let mut txns = vec![missed.reader, missed.writer];
            txns.extend(chain.iter().flat_map(|dependency| [dependency.from, dependency.to]));
            let read = facts.reads_of(missed.reader).iter().filter(|read| read.key == missed.key);
            let sources: Vec<u32> = read.filter_map(|read| facts.writer_of(read.version)).collect();
            if facts.keys[missed.key.0 as usize].is_inferred {
                // The version order is inferred from reads, so every writer between the two is
                // needed.
                let rank = |writer: &u32| {
                    let version = facts.version_of(*writer, missed.key)?;
                    Some(facts.versions[version as usize].rank as usize)
                };
                let between = sources.iter().filter_map(rank).min().zip(rank(&missed.writer));
                let between = between.and_then(|(first, last)| {
                    facts.versions_with_known_order(missed.key).get(first..last)
                });
                let writers = between.unwrap_or_default().iter();
                txns.extend(writers.filter_map(|&version| facts.writer_of(version)));
            }
            txns.extend(sources);
            txns.extend(facts.readers_showing_append_order(&txns));
            Some((txns, all_missed.len() - 1))
        }
        ViolationCause::Cycle => {
            let uses_visibility =
                (Isolation::MonotonicReadCommitted..=Isolation::Causal).contains(&level.isolation);
            let forced = if uses_visibility {
                find_visibility_violations(facts, level, &mut u64::MAX.clone())?.inferred_edges
            } else {
                Vec::new()
            };
            let layout = DependencyGraphBuilder::new(facts, level);
            let (cycle, n_components) = find_short_cycle(&layout, &layout.build_graph(&forced))?;
            let mut txns: Vec<u32> = cycle.iter().map(|dependency| dependency.from).collect();
            let is_inferred =
                |dependency: &&TxnDependency| dependency.kind == DependencyKind::InferredWriteWrite;
            for dependency in cycle.iter().filter(is_inferred) {
                let is_same_edge = |forced: &&InferredWwEdge| {
                    (forced.first, forced.second) == (dependency.from, dependency.to)
                };
                if let Some(forced) = forced.iter().find(is_same_edge) {
                    let chain = shortest_path(
                        &layout,
                        &layout.visibility_graph(),
                        forced.first,
                        forced.reader,
                    );
                    txns.push(forced.reader);
                    txns.extend(chain.iter().map(|dependency| dependency.from));
                }
            }
            txns.extend(facts.txns_read_from(&txns));
            txns.extend(facts.readers_showing_append_order(&txns));
            Some((txns, n_components - 1))
        }
        ViolationCause::NoOrder(transactions) => {
            let mut txns = transactions.clone();
            txns.extend(facts.txns_read_from(&txns));
            txns.extend(facts.readers_showing_append_order(&txns));
            Some((txns, 0))
        }
    }
}

fn anomaly_transactions(facts: &TxnFacts<'_>, anomaly: DirectAnomaly) -> Vec<u32> {
    match anomaly {
        DirectAnomaly::GarbageRead { reader, other, .. } => vec![reader, other],
        DirectAnomaly::DuplicateElement { reader, key, value } => {
            let writers = WriterIndex::new(facts.history);
            let write_indexes = writers.indexes_of_writes(key, value);
            write_indexes.map(|index| writers.write_at(index).transaction).chain([reader]).collect()
        }
        DirectAnomaly::MissedOwnWrite { reader, .. } => vec![reader],
        DirectAnomaly::FutureRead { reader, .. } => vec![reader],
        DirectAnomaly::IncompatibleOrder { reader, key } => {
            txns_in_incompatible_order_anomaly(facts, reader, key)
        }
        DirectAnomaly::InterleavedAppends { reader, one, other, .. } => vec![reader, one, other],
        DirectAnomaly::AbortedRead { reader, writer, .. }
        | DirectAnomaly::IntermediateRead { reader, writer, .. } => {
            vec![reader, writer]
        }
        DirectAnomaly::LostUpdate { one, other, .. } => vec![one, other],
    }
}

/// Returns the transactions that show Elle's `incompatible-order` anomaly on `key`. They are
/// `reader`, a second reader that saw the list in a conflicting order, and the writers of the
/// elements.
fn txns_in_incompatible_order_anomaly(facts: &TxnFacts<'_>, reader: u32, key: TxnKey) -> Vec<u32> {
    let writers = WriterIndex::new(facts.history);
    // Ignore aborted elements, which may disappear at any time.
    let is_not_aborted = |value: &&TxnValue| {
        let writer = writers.unique_writer(facts.history, key, **value);
        writer.is_none_or(|writer| {
            facts.history.transactions[writer as usize].outcome != Outcome::Fail
        })
    };
    let lists = |txn: u32| {
        let reads = facts.history.ops_of(txn).iter().filter(move |packed| packed.key() == key);
        let lists = reads.filter_map(move |packed| facts.history.observed_list(key, packed.op()));
        lists.map(|list| list.iter().filter(is_not_aborted).copied().collect::<Vec<TxnValue>>())
    };
    for other in 0..facts.len() as u32 {
        for list in lists(other) {
            let contradicts =
                |mine: &Vec<TxnValue>| !mine.starts_with(&list) && !list.starts_with(mine);
            if let Some(mine) = lists(reader).find(contradicts) {
                let writer = |value: &TxnValue| writers.unique_writer(facts.history, key, *value);
                let appended = mine.iter().chain(&list).filter_map(writer);
                return [reader, other].into_iter().chain(appended).collect();
            }
        }
    }
    vec![reader]
}

/// Rechecks the sub-history of a witness and returns why it violates `level`.
pub(super) fn find_evidence(
    subhistory: &TxnHistory,
    level: IsolationLevel,
) -> Option<WitnessEvidence> {
    let facts = TxnFacts::from_history(subhistory).ok()?;
    let LevelResult::Violated(cause) = check_level(&facts, level, &mut SUBSET_STEPS.clone()) else {
        return None;
    };
    Some(match cause {
        ViolationCause::Anomaly => {
            let refuting = |isolation| facts.anomalies.examples_violating(isolation).next();
            WitnessEvidence::Anomaly(Isolation::DISTINCT.into_iter().find_map(refuting)?.0)
        }
        ViolationCause::MissedWrite(missed) => {
            let layout = DependencyGraphBuilder::new(
                &facts,
                IsolationLevel { isolation: Isolation::ReadCommitted, ..level },
            );
            let mut cycle =
                shortest_path(&layout, &layout.visibility_graph(), missed.writer, missed.reader);
            cycle.push(TxnDependency {
                from: missed.reader,
                to: missed.writer,
                kind: DependencyKind::ReadWrite,
            });
            WitnessEvidence::Cycle(cycle)
        }
        ViolationCause::Cycle => {
            let layout = DependencyGraphBuilder::new(&facts, level);
            let forced =
                find_visibility_violations(&facts, level, &mut u64::MAX.clone())?.inferred_edges;
            WitnessEvidence::Cycle(find_short_cycle(&layout, &layout.build_graph(&forced))?.0)
        }
        ViolationCause::NoOrder(_) => WitnessEvidence::NoOrder,
    })
}

impl TxnFacts<'_> {
    /// Returns the transactions whose writes `readers` observed.
    fn txns_read_from(&self, readers: &[u32]) -> Vec<u32> {
        let reads = readers.iter().flat_map(|&txn| self.reads_of(txn));
        reads.filter_map(|read| self.writer_of(read.version)).collect()
    }

    /// Returns the extra readers that a witness needs to show the order of the appends in `txns`.
    /// One reader is chosen for each list that `txns` appended to more than once: the first to read
    /// the newest of those appends.
    fn readers_showing_append_order(&self, txns: &[u32]) -> Vec<u32> {
        // Unordered versions sort first, so the last version of a key has a rank if any has.
        let mut written: Vec<(TxnKey, Option<u32>)> = Vec::new();
        let txns: FxHashSet<u32> = txns.iter().copied().collect();
        for &index in &txns {
            for version in self.versions_of(index) {
                let version = self.versions[version as usize];
                if self.keys[version.key.0 as usize].is_list {
                    let index = Some(version.rank).filter(|&index| index != UNORDERED);
                    written.push((version.key, index));
                }
            }
        }
        written.sort_unstable();
        let newest: Vec<(TxnKey, u32)> = written
            .chunk_by(|one, other| one.0 == other.0)
            .filter(|chunk| chunk.len() > 1)
            .filter_map(|chunk| chunk.last().and_then(|&(key, index)| Some((key, index?))))
            .collect();
        let element = |(key, index): (TxnKey, u32)| {
            let version = self.versions_with_known_order(key)[index as usize];
            let steps = self.history.ops_of(self.versions[version as usize].transaction).iter();
            let appended =
                steps.filter(|packed| packed.key() == key).find_map(|packed| match packed.op() {
                    MicroOp::Append(value) => Some(value),
                    _ => None,
                });
            let list = &self.history.longest_lists[key.0 as usize];
            Some((key, appended?, list.iter().position(|value| Some(*value) == appended)? as u32))
        };
        let saw = |reader: u32, (key, value, index): (TxnKey, TxnValue, u32)| {
            let reads = self.history.ops_of(reader).iter().filter(|packed| packed.key() == key);
            reads.map(|packed| packed.op()).any(|step| match step {
                MicroOp::ReadPrefix(length) => length > index,
                MicroOp::ReadDivergent(_) => {
                    self.history.observed_list(key, step).is_some_and(|list| list.contains(&value))
                }
                _ => false,
            })
        };
        newest
            .into_iter()
            .filter_map(element)
            .filter_map(|target| (0..self.len() as u32).find(|&reader| saw(reader, target)))
            .collect()
    }
}
