//! Finds every read that missed an acknowledged write, and decides what became of that write. It
//! understands registers, sets and lists; other objects are left out of the counts.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::Value;
use squall_checker::check::evidence::WorkloadTable;
use squall_checker::check::timeline::Timeline;
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::history::values::ValueId;

use super::accesses::RegisterAccesses;
use crate::plan::FINAL_PHASE;

/// Limit on the pairs of a read and a write that are compared. A replica that is stale for a whole
/// run makes their number quadratic.
const COMPARISONS_MAX: usize = 30_000_000;

/// Limit on the transactions that are parsed for their appends.
const TRANSACTIONS_MAX: usize = 300_000;

/// What the history proves about a write that a read missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MissOutcome {
    /// The last reads of its object all missed it.
    Lost,
    /// A read that began after the miss returned it.
    Kept,
    /// It was overwritten, or too few reads followed.
    Undecided,
    /// It is a compare-and-set, and a concurrent one replaced the same value.
    Raced,
}

/// An acknowledged write, and a later read that missed it.
#[derive(Debug, Clone, Copy)]
pub(super) struct MissedWrite<'a> {
    pub(super) write: &'a Operation,
    /// The last invocation before `read` that showed the write, or else that of the write.
    pub(super) intact_ns: u64,
    pub(super) read: &'a Operation,
    pub(super) outcome: MissOutcome,
}

/// The missed writes of a history.
#[derive(Debug, Default)]
pub(crate) struct MissedWrites<'a> {
    /// The writes that were never seen again, each with the first read that missed it for good.
    pub(super) vanished: Vec<MissedWrite<'a>>,
    /// The reads that missed a write that is not lost, each with the oldest such write.
    pub(super) stale: Vec<MissedWrite<'a>>,
    /// Pairs of concurrent compare-and-sets that both replaced the same value.
    pub(super) lost_updates: Vec<MissedWrite<'a>>,
    /// When the writes that a last read returned were acknowledged.
    pub(super) survivors_ns: Vec<u64>,
    pub(super) n_writes: u64,
    pub(super) n_reads: u64,
    /// The reads of sets and lists, and how many of them were stale.
    pub(crate) collection_reads: (u64, u64),
    /// Whether further writes may be lost unseen, as one that is overwritten can be.
    pub(super) may_hide_losses: bool,
    n_comparisons: usize,
    staleness: CalmStaleness,
}

/// How stale the reads were that no fault can explain. A final read may be as stale.
#[derive(Debug, Clone, Copy, Default)]
struct CalmStaleness {
    age_ns: u64,
    /// The most writes that one of these reads missed.
    depth: u32,
}

/// The acknowledged writes and the reads of one object, both in invocation order.
#[derive(Default)]
struct ObjectReads<'a> {
    writes: Vec<&'a Operation>,
    reads: Vec<&'a Operation>,
    /// For each write, the indices of the reads that missed it.
    misses: Vec<Vec<u32>>,
    /// For each write, the index of the last read that returned it.
    last_seen: Vec<Option<u32>>,
}

/// The additions to a set or list, and the elements that each read returned.
#[derive(Default)]
struct CollectionOperations<'a> {
    added: Vec<(&'a Operation, Value)>,
    reads: Vec<(&'a Operation, Vec<Value>)>,
}

impl<'a> MissedWrites<'a> {
    /// Examines the objects of `history`, except the keys for which `is_valid` is true.
    pub(crate) fn find(
        history: &'a History,
        timeline: &Timeline,
        is_valid: impl Fn(&Operation) -> bool,
    ) -> MissedWrites<'a> {
        let first = MissedWrites::scan((history, timeline), &is_valid, CalmStaleness::default());
        match first.staleness.depth > 0 && first.n_lost() > 0 {
            true => MissedWrites::scan((history, timeline), &is_valid, first.staleness),
            false => first,
        }
    }

    /// Examines the objects, and counts no loss that the `allowed` staleness can explain.
    fn scan(
        (history, timeline): (&'a History, &Timeline),
        is_valid: &dyn Fn(&Operation) -> bool,
        allowed: CalmStaleness,
    ) -> MissedWrites<'a> {
        let (mut found, workloads) =
            (MissedWrites::default(), WorkloadTable::from_history(history));
        let (mut by_key, mut transactions) = (BTreeMap::<_, Vec<&Operation>>::new(), Vec::new());
        for operation in &history.operations {
            let is_ok = operation.outcome == Outcome::Ok;
            if is_valid(operation) {
                found.n_writes += u64::from(is_ok && operation.f != OpFunction::Read);
                found.n_reads += u64::from(is_ok && operation.f == OpFunction::Read);
            } else if history.function(operation) == "txn" {
                transactions.extend(is_ok.then_some(operation));
            } else {
                by_key.entry(operation.key.map(|key| key.index())).or_default().push(operation);
            }
        }
        let mut collections = parse_lists(history, &transactions, &mut found.may_hide_losses);
        for operations in by_key.into_values() {
            if let Some(set) = parse_set(history, &operations) {
                collections.push(set);
            } else if operations.iter().all(|it| !matches!(it.f, OpFunction::Other(_))) {
                let register = found.compare_register(history, &operations);
                found.may_hide_losses |= register.writes.len() > 1;
                found.add_object((history, timeline), &register, false, allowed);
            } else {
                let is_write = |it: &&Operation| workloads.object_access(it).is_write();
                found.may_hide_losses |= operations.iter().any(is_write);
            }
        }
        for collection in collections {
            let (object, n_before) =
                (found.compare_collection(history, collection), found.stale.len());
            found.add_object((history, timeline), &object, true, allowed);
            found.collection_reads.0 += object.reads.len() as u64;
            found.collection_reads.1 += (found.stale.len() - n_before) as u64;
        }
        found.may_hide_losses |= found.n_comparisons > COMPARISONS_MAX;
        found.vanished.sort_by_key(|it| it.write.invoked_ns);
        found.stale.sort_by_key(|it| it.read.invoked_ns);
        found.lost_updates.sort_by_key(|it| it.read.invoked_ns);
        found.survivors_ns.sort_unstable();
        found
    }

    /// Adds the stale read of a counterexample. The scan overlooks it if only another read shows which
    /// of two concurrent writes came last.
    pub(super) fn include_stale(&mut self, miss: MissedWrite<'a>) {
        if self.n_reads > 0 && self.stale.iter().all(|it| !std::ptr::eq(it.read, miss.read)) {
            let at = self.stale.partition_point(|it| it.read.invoked_ns < miss.read.invoked_ns);
            self.stale.insert(at, miss);
        }
    }

    pub(super) fn lost(&self) -> impl Iterator<Item = &MissedWrite<'a>> {
        self.vanished.iter().filter(|it| it.outcome == MissOutcome::Lost)
    }

    pub(crate) fn n_lost(&self) -> u64 {
        self.lost().count() as u64
    }

    fn compare_register(
        &mut self,
        history: &'a History,
        operations: &[&'a Operation],
    ) -> ObjectReads<'a> {
        let accesses = RegisterAccesses::from_register(history, operations.iter().copied());
        let is_acknowledged = |it: &&Operation| it.outcome == Outcome::Ok;
        let writes = accesses.all.iter().filter(|it| is_acknowledged(&it.operation));
        let writes: Vec<_> = writes.filter(|it| it.wrote.is_some()).collect();
        let mut object = ObjectReads::new(writes.iter().map(|it| it.operation).collect());
        let mut last_seen: HashMap<ValueId, u32> = HashMap::new();
        let mut replacers: HashMap<ValueId, &Operation> = HashMap::new();
        for (index, read) in (0..).zip(accesses.all.iter().filter(|it| it.saw.is_some())) {
            let seen = read.saw.unwrap_or(ValueId::NULL);
            object.reads.push(read.operation);
            last_seen.insert(seen, index);
            if read.wrote.is_some()
                && accesses.only_write_of(seen).is_some()
                && let Some(write) = replacers.insert(seen, read.operation)
                && !precedes(history, write, read.operation)
            {
                let (intact_ns, outcome) = (write.invoked_ns, MissOutcome::Raced);
                self.lost_updates.push(MissedWrite {
                    write,
                    intact_ns,
                    read: read.operation,
                    outcome,
                });
            }
            let Some(settled_ns) = accesses.settled_ns(read) else { continue };
            let first = writes.partition_point(|it| it.operation.invoked_ns < settled_ns);
            for (at, write) in writes.iter().enumerate().skip(first) {
                self.n_comparisons += 1;
                if write.operation.invoked_ns >= read.operation.invoked_ns
                    || self.n_comparisons > COMPARISONS_MAX
                {
                    break;
                }
                if write.wrote != read.saw && accesses.precedes(write, read) {
                    object.misses[at].push(index);
                }
            }
        }
        // If a value is written again, a read of it does not show which write it saw.
        let unique = |value: ValueId| accesses.writes_of(value).nth(1).is_none().then_some(value);
        let seen = writes.iter().map(|it| last_seen.get(&unique(it.wrote?)?).copied());
        object.last_seen = seen.collect();
        object
    }

    fn compare_collection(
        &mut self,
        history: &History,
        CollectionOperations { mut added, mut reads }: CollectionOperations<'a>,
    ) -> ObjectReads<'a> {
        added.sort_by_key(|it| it.0.invoked_ns);
        reads.sort_by_key(|it| it.0.invoked_ns);
        let mut object = ObjectReads::new(added.iter().map(|it| it.0).collect());
        for (index, (read, elements)) in (0..).zip(&reads) {
            object.reads.push(read);
            if self.n_comparisons > COMPARISONS_MAX {
                continue;
            }
            let elements: HashSet<&Value> = elements.iter().collect();
            let end_ns = read.returned_ns().unwrap_or(u64::MAX);
            let begun = added.iter().take_while(|it| it.0.invoked_ns <= end_ns);
            for (at, (write, element)) in begun.enumerate() {
                if elements.contains(element) {
                    object.last_seen[at] = Some(index);
                } else if precedes(history, write, read) {
                    object.misses[at].push(index);
                    self.n_comparisons += 1;
                }
            }
        }
        object
    }

    fn add_object(
        &mut self,
        (history, timeline): (&History, &Timeline),
        object: &ObjectReads<'a>,
        is_collection: bool,
        allowed: CalmStaleness,
    ) {
        let ObjectReads { writes, reads, misses, last_seen } = object;
        let last_reads = LastReads::find((history, timeline), object, is_collection);
        self.n_writes += writes.len() as u64;
        self.n_reads += reads.len() as u64;
        self.may_hide_losses |= last_reads.first == reads.len() && !writes.is_empty();
        let mut stale: BTreeMap<u32, MissedWrite<'a>> = BTreeMap::new();
        let mut depths = vec![0; reads.len()];
        misses.iter().flatten().for_each(|&index| depths[index as usize] += 1);
        let final_ns = timeline.phase_began_ns(FINAL_PHASE).filter(|_| allowed.depth > 0);
        // The final reads came too soon, or were too few to rule out chance.
        let may_be_stale = |write: &Operation, for_good: &[u32]| {
            let is_shallow = |index: &u32| depths[*index as usize] <= allowed.depth;
            final_ns.is_some_and(|final_ns| {
                write.returned_ns()
                    >= Some(final_ns.saturating_sub(allowed.age_ns.saturating_mul(2)))
                    || !is_collection && for_good.len() <= 2 && for_good.iter().all(is_shallow)
            })
        };
        for ((&write, misses), &last_seen) in writes.iter().zip(misses).zip(last_seen) {
            let seen = last_seen.map(|index| reads[index as usize]);
            let for_good = &misses[misses.partition_point(|index| Some(*index) < last_seen)..];
            let seems_lost = last_reads.prove_loss(history, object, write, for_good);
            let is_lost = seems_lost && !may_be_stale(write, for_good);
            self.may_hide_losses |= seems_lost != is_lost;
            if let Some(&first) = for_good.first() {
                let intact_ns = seen.unwrap_or(write).invoked_ns.max(write.invoked_ns);
                let outcome = if is_lost { MissOutcome::Lost } else { MissOutcome::Undecided };
                self.vanished.push(MissedWrite {
                    write,
                    intact_ns,
                    read: reads[first as usize],
                    outcome,
                });
            } else if last_seen.is_some_and(|index| index as usize >= last_reads.first) {
                self.survivors_ns.push(write.invoked_ns);
            }
            for &index in misses.iter().filter(|_| !is_lost) {
                let (read, intact_ns) = (reads[index as usize], write.invoked_ns);
                let oldest =
                    MissedWrite { write, intact_ns, read, outcome: MissOutcome::Undecided };
                let entry = stale.entry(index).or_insert(oldest);
                if seen.is_some_and(|seen| precedes(history, read, seen)) {
                    entry.outcome = MissOutcome::Kept;
                }
            }
        }
        let first_ns = timeline.injected().filter_map(|fault| fault.began_ns()).min();
        let last_ns = timeline.injected().filter_map(|fault| fault.healed_ns).max();
        let faulty_ns = first_ns.unwrap_or(u64::MAX)..last_ns.unwrap_or(u64::MAX);
        for (&index, MissedWrite { write, read, outcome, .. }) in &stale {
            let is_calm = [write, read].iter().all(|it| !faulty_ns.contains(&it.invoked_ns));
            if is_calm && *outcome == MissOutcome::Kept {
                let CalmStaleness { age_ns, depth } = &mut self.staleness;
                *age_ns = (read.invoked_ns - write.invoked_ns).max(*age_ns);
                *depth = depths[index as usize].max(*depth);
            }
        }
        self.stale.extend(stale.into_values());
    }
}

impl<'a> ObjectReads<'a> {
    fn new(writes: Vec<&'a Operation>) -> ObjectReads<'a> {
        let (misses, last_seen) = (vec![Vec::new(); writes.len()], vec![None; writes.len()]);
        ObjectReads { writes, reads: Vec::new(), misses, last_seen }
    }
}

/// The reads that show what an object held in the end.
struct LastReads {
    /// The index of the first of them.
    first: usize,
    /// Whether they were made as final reads. Otherwise they merely follow the last write.
    are_final: bool,
}

impl LastReads {
    fn find(
        (history, timeline): (&History, &Timeline),
        ObjectReads { writes, reads, .. }: &ObjectReads<'_>,
        is_collection: bool,
    ) -> LastReads {
        if !timeline.phases.is_empty() {
            let final_ns = timeline.phase_began_ns(FINAL_PHASE).unwrap_or(u64::MAX);
            let first = reads.partition_point(|read| read.invoked_ns < final_ns);
            return LastReads { first, are_final: true };
        }
        let is_marked = |read: &&Operation| history.extra_field(read, "final?") == Some("true");
        if let Some(first) = reads.iter().position(is_marked) {
            return LastReads { first, are_final: true };
        }
        let written_ns = writes.iter().filter_map(|write| write.returned_ns()).max();
        let first = reads.partition_point(|read| Some(read.invoked_ns) <= written_ns);
        // Jepsen's `set` workload reads only once, at the end.
        LastReads { first, are_final: is_collection && reads.len() == 1 }
    }

    /// Returns whether the reads that missed `write` after it was last seen prove it lost. Unless they
    /// are final reads, one replica may just be behind, so they must be several, and not all on one
    /// other node.
    fn prove_loss(
        &self,
        history: &History,
        ObjectReads { reads, .. }: &ObjectReads<'_>,
        write: &Operation,
        misses: &[u32],
    ) -> bool {
        let last = &misses[misses.partition_point(|index| (*index as usize) < self.first)..];
        let Some(&from) = last.first() else { return false };
        let from = if self.are_final { self.first } else { from as usize };
        let nodes: HashSet<_> = last.iter().map(|it| history.node(reads[*it as usize])).collect();
        let is_wide = nodes.len() > 1 || last.len() > 1 && nodes.contains(&history.node(write));
        last.len() == reads.len() - from && (self.are_final || is_wide)
    }
}

fn precedes(history: &History, first: &Operation, then: &Operation) -> bool {
    let over_ns = first.returned_ns().map(|ns| ns.saturating_add(history.clock_error_ns()));
    over_ns.is_some_and(|over_ns| over_ns < then.invoked_ns)
}

fn parse_elements(value: Value) -> Option<Vec<Value>> {
    match value {
        Value::Array(elements) => Some(elements),
        Value::Null => Some(Vec::new()),
        _ => None,
    }
}

/// Returns `None` unless `operations` are those of a set. Elements that may have been removed are
/// left out.
fn parse_set<'a>(
    history: &History,
    operations: &[&'a Operation],
) -> Option<CollectionOperations<'a>> {
    let named = |f| operations.iter().copied().filter(move |it| history.function(it) == f);
    let is_known = |it: &&Operation| {
        ["add", "broadcast", "remove", "contains", "read"].contains(&history.function(it))
    };
    named("add").chain(named("broadcast")).next().filter(|_| operations.iter().all(is_known))?;
    let parse = |value| serde_json::from_str::<Value>(&history.value(value)).ok();
    let removed: HashSet<ValueId> = named("remove").map(|it| it.argument).collect();
    let mut set = CollectionOperations::default();
    for add in named("add").chain(named("broadcast")) {
        if add.outcome == Outcome::Ok && !removed.contains(&add.argument) {
            set.added.push((add, parse(add.argument)?));
        }
    }
    for read in named("read").filter(|it| it.outcome == Outcome::Ok) {
        set.reads.push((read, parse_elements(parse(read.observed()?)?)?));
    }
    // A counter that no read found has the same operations.
    let has_lists = set.reads.iter().any(|(read, _)| read.observed() != Some(ValueId::NULL));
    let elements: HashSet<&Value> = set.added.iter().map(|it| &it.1).collect();
    let is_set = has_lists || elements.len() == set.added.len();
    is_set.then_some(set)
}

/// Returns the lists to which the committed `transactions` append.
fn parse_lists<'a>(
    history: &History,
    transactions: &[&'a Operation],
    has_other_writes: &mut bool,
) -> Vec<CollectionOperations<'a>> {
    let (mut lists, mut others) = (BTreeMap::<String, CollectionOperations<'a>>::new(), Vec::new());
    if transactions.len() > TRANSACTIONS_MAX {
        *has_other_writes = true;
        return Vec::new();
    }
    for &transaction in transactions {
        let text = history.value(transaction.observed().unwrap_or(transaction.argument));
        let Ok(steps) = serde_json::from_str::<Vec<(String, Value, Value)>>(&text) else {
            *has_other_writes = true;
            continue;
        };
        for (f, key, value) in steps {
            let list = lists.entry(key.to_string()).or_default();
            match (f.as_str(), value) {
                ("append", value) => list.added.push((transaction, value)),
                ("r", value @ (Value::Array(_) | Value::Null)) => {
                    list.reads.extend(parse_elements(value).map(|it| (transaction, it)));
                }
                _ => others.push(key.to_string()),
            }
        }
    }
    *has_other_writes |= !others.is_empty();
    others.iter().for_each(|key| drop(lists.remove(key)));
    lists.into_values().filter(|list| !list.added.is_empty()).collect()
}

#[cfg(test)]
mod tests;
