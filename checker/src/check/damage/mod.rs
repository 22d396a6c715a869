//! Counts the damage in an invalid history: values that nobody wrote, lost writes and stale reads.
//! It understands registers, sets and lists, and leaves other objects out of the counts.
//!
//! The counts use the operations' effects, the sessions and the final reads that the verdict used.

mod collection;
mod counterexample;
mod fate;
mod loss;
mod min_tree;
mod objects;
mod register;
#[cfg(test)]
mod tests;

use rustc_hash::FxHashSet;

pub use self::counterexample::{ViolationAccount, explain_violation};
pub use self::fate::{FollowedWrite, WriteFate};
use self::loss::{NodeLags, measure_lags};
use self::objects::{DataObject, DataObjects, Effect, ObjectAccess};
use super::dropped_keys::DroppedKeys;
use super::linearizable::{CheckOptions, select_model};
use super::mixed::{WorkloadScope, checked_workloads};
use crate::history::History;
use crate::history::operation::Operation;
use crate::history::values::ValueId;
use crate::linearizability::SearchStopCallback;
use crate::model::ModelValue;
use crate::siblings::has_sibling_reads;
use crate::sorting::LightSort as _;

/// A kind of damage, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DamageKind {
    /// A read returned a value that no write had stored.
    UnwrittenValue,
    /// The final reads prove that an acknowledged write is gone.
    LostWrite,
    /// A read missed an acknowledged write that is not proven lost.
    StaleRead,
}

/// What the history proves about a write that a read missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissOutcome {
    /// The final reads of its object all missed it.
    Lost,
    /// A later or a final read returned it, or another write that the read missed.
    Kept,
    /// It was overwritten, or the reads that followed prove no loss.
    Undecided,
    /// It is a compare-and-set, and a concurrent one replaced the same value.
    Raced,
}

/// An acknowledged write, and a later read that missed it.
#[derive(Debug, Clone, Copy)]
pub struct MissedWrite<'a> {
    /// The write.
    pub write: &'a Operation,
    /// The last invocation before `read` that showed the write, or else that of the write.
    pub intact_ns: u64,
    /// The read.
    pub read: &'a Operation,
    /// What became of the write.
    pub outcome: MissOutcome,
    /// Whether a later write had replaced it before `read`. From then on, no
    /// read could show whether the store still had it.
    pub is_overwritten: bool,
    /// Whether any node but the one that acknowledged it has shown it.
    pub has_spread: bool,
}

impl<'a> MissedWrite<'a> {
    fn new(
        write: &ObjectAccess<'a>,
        read: &ObjectAccess<'a>,
        outcome: MissOutcome,
    ) -> MissedWrite<'a> {
        let (write, read) = (write.operation, read.operation);
        MissedWrite {
            write,
            intact_ns: write.invoked_ns,
            read,
            outcome,
            is_overwritten: false,
            has_spread: false,
        }
    }
}

/// The operations from which a counterexample of one kind of damage is built.
#[derive(Debug, Clone)]
struct DamageExample<'a> {
    kind: DamageKind,
    /// The position of its object.
    object: usize,
    write: Option<ObjectAccess<'a>>,
    read: ObjectAccess<'a>,
    /// The value that was missed, or that nobody wrote.
    value: ModelValue,
}

/// The damage that a history proves.
#[derive(Debug, Default)]
pub struct Damage<'a> {
    /// The reads of values that no write had stored.
    pub unwritten: Vec<&'a Operation>,
    /// The writes that were never seen again, each with the first read that missed it for good.
    pub vanished: Vec<MissedWrite<'a>>,
    /// The reads that missed a write that is not lost, each with the oldest such write.
    pub stale: Vec<MissedWrite<'a>>,
    /// Pairs of concurrent compare-and-sets that both replaced the same value.
    pub lost_updates: Vec<MissedWrite<'a>>,
    /// The writes that a final read returned, in invocation order.
    pub survivors: Vec<&'a Operation>,
    /// The acknowledged writes of the objects that were counted.
    pub n_writes: u64,
    /// Their successful reads.
    pub n_reads: u64,
    /// The writes that all final reads of their object missed, whether that proves them lost or not.
    pub n_lacking: u64,
    /// The registers that have a lost write.
    pub n_keys_without_value: u64,
    /// The reads of sets and lists, and how many of them were stale.
    pub collection_reads: (u64, u64),
    /// Whether further writes may be lost unseen, as one that is overwritten can be.
    pub may_hide_losses: bool,
    /// Whether a register had the same value twice, so that a stale read of it can pass for fresh.
    pub may_hide_stale_reads: bool,
    /// Whether the budget ended before all objects were examined.
    pub is_cut_short: bool,
    /// Whether the objects may have held values before the history began.
    may_begin_with_values: bool,
    has_stale_register: bool,
    /// The writes that one final read returned and a later one missed, each with the former.
    final_sightings: Vec<[&'a Operation; 2]>,
    /// The key and value of each write that a transaction lost.
    lost_in_transactions: FxHashSet<(Option<usize>, Option<ValueId>)>,
    /// For each object, its first example of each kind.
    examples: Vec<DamageExample<'a>>,
}

impl<'a> Damage<'a> {
    /// Counts the damage in `history`, whatever its verdict.
    pub fn count(history: &'a History) -> Damage<'a> {
        let workloads =
            checked_workloads(history, &CheckOptions::default(), select_model(history, None).0);
        let objects =
            DataObjects::new(history, if shows_all_changes(history) { &workloads } else { &[] });
        Damage::from_objects(&objects, &workloads, false, None)
    }

    /// Returns the lost writes, in invocation order.
    pub fn lost(&self) -> impl Iterator<Item = &MissedWrite<'a>> {
        self.vanished.iter().filter(|it| it.outcome == MissOutcome::Lost)
    }

    /// Examines the first of the `objects`, and the others until `stop` returns true.
    fn from_objects(
        objects: &DataObjects<'a>,
        workloads: &[WorkloadScope<'_>],
        may_begin_with_values: bool,
        stop: Option<SearchStopCallback<'_>>,
    ) -> Damage<'a> {
        let scan = |lags: &NodeLags| {
            let may_hide_losses = objects.has_others;
            let mut damage = Damage { may_hide_losses, may_begin_with_values, ..Damage::default() };
            let (mut reads, mut writes) = (Vec::new(), Vec::new());
            for (position, object) in objects.all.iter().enumerate() {
                reads.clear();
                writes.clear();
                for access in &object.accesses {
                    let is_write = matches!(access.effect, Effect::Add(_) | Effect::Remove(_));
                    let is_read = matches!(access.effect, Effect::Contains(..));
                    reads.extend((is_read || access.saw().is_some()).then_some(access));
                    writes.extend(
                        (access.is_ok() && (is_write || access.wrote().is_some()))
                            .then_some(access),
                    );
                }
                damage.n_reads += reads.len() as u64;
                damage.n_writes += writes.len() as u64;
                damage.is_cut_short |= position > 0 && stop.is_some_and(|stop| stop());
                let (model, place) = (workloads[object.workload].model, (position, object));
                match object.is_collection {
                    _ if damage.is_cut_short => {}
                    true => damage.add_collection((objects, model, lags), place, (&reads, &writes)),
                    false => damage.add_register((objects, model, lags), place, (&reads, &writes)),
                }
            }
            damage
        };
        let mut damage = scan(&NodeLags::default());
        if damage.lost().next().is_some() {
            let lags = measure_lags(objects.history.timeline(), &damage.stale);
            if !lags.is_empty() {
                damage = scan(&lags);
            }
        }
        damage.may_hide_losses |=
            damage.is_cut_short || damage.n_lacking > damage.lost().count() as u64;
        damage.unwritten.light_sort_by_key(|it| it.invoked_ns);
        damage.vanished.light_sort_by_key(|it| it.write.invoked_ns);
        damage.stale.light_sort_by_key(|it| it.read.invoked_ns);
        damage.lost_updates.light_sort_by_key(|it| it.read.invoked_ns);
        damage.survivors.light_sort_by_key(|it| it.invoked_ns);
        damage
    }

    /// Keeps the example, unless its object has one of its kind.
    fn add_example(
        &mut self,
        (kind, object): (DamageKind, usize),
        (write, read): (Option<&ObjectAccess<'a>>, &ObjectAccess<'a>),
        value: impl FnOnce() -> ModelValue,
    ) {
        if self.examples.iter().rev().take(3).all(|it| (it.kind, it.object) != (kind, object)) {
            let (write, read, value) = (write.copied(), *read, value());
            self.examples.push(DamageExample { kind, object, write, read, value });
        }
    }

    fn add_unwritten(
        &mut self,
        (position, object): (usize, &DataObject<'a>),
        read: &ObjectAccess<'a>,
        value: ModelValue,
    ) {
        // Isolation levels differ on what a transaction may see of others.
        if !object.has_transactions {
            self.unwritten.push(read.operation);
            self.add_example((DamageKind::UnwrittenValue, position), (None, read), || value);
        }
    }

    fn add_vanished(
        &mut self,
        object: &DataObject<'_>,
        (write, seen): (&ObjectAccess<'a>, Option<&ObjectAccess<'_>>),
        read: &ObjectAccess<'a>,
        is_lost: bool,
    ) -> &mut MissedWrite<'a> {
        if is_lost && object.has_transactions {
            self.lost_in_transactions.insert((object.key, Some(written_value(write))));
        }
        let outcome = if is_lost { MissOutcome::Lost } else { MissOutcome::Undecided };
        let intact_ns = seen.unwrap_or(write).operation.invoked_ns.max(write.operation.invoked_ns);
        self.vanished.push_mut(MissedWrite { intact_ns, ..MissedWrite::new(write, read, outcome) })
    }

    fn add_stale(
        &mut self,
        (objects, position): (&DataObjects<'_>, usize),
        write: &ObjectAccess<'a>,
        read: &ObjectAccess<'a>,
        is_kept: bool,
    ) {
        let outcome = if is_kept { MissOutcome::Kept } else { MissOutcome::Undecided };
        self.has_stale_register |= !objects.all[position].is_collection;
        self.stale.push(MissedWrite::new(write, read, outcome));
        self.add_example((DamageKind::StaleRead, position), (Some(write), read), || {
            objects.value(written_value(write))
        });
    }
}

/// Returns the value or the element that `write` stores.
fn written_value(write: &ObjectAccess<'_>) -> ValueId {
    match write.effect {
        Effect::Add(element) => element,
        _ => write.wrote().unwrap_or(ValueId::NULL),
    }
}

/// Returns false if objects may change without an operation, or a read may return several values.
fn shows_all_changes(history: &History) -> bool {
    let annotations = history.annotations();
    annotations.is_none_or(|it| !it.has_any_ttl() && it.unsupported_fields.is_empty())
        && DroppedKeys::from_history(history).is_none()
        && !has_sibling_reads(history.header.as_ref())
}
