//! Decides whether a write that all final reads lack is lost, or may only be on its way to the
//! replicas that were read.

use rustc_hash::FxHashMap;

use super::objects::{DataObject, DataObjects, ObjectAccess};
use super::{MissOutcome, MissedWrite};
use crate::history::History;
use crate::history::final_reads::{FinalReadBasis, FinalReads, Replica};
use crate::history::mark::RunPhase;
use crate::history::operation::{OpFunction, Outcome, SmallNameId};
use crate::history::sessions::Sessions;
use crate::history::timeline::Timeline;
use crate::invariants::is_invariant;
use crate::model::ModelChoice;

/// A pause between a set's last add and its first read that suggests a wait for the replicas.
const PAUSE_NS: i64 = 1_000_000_000;

/// For each node, the longest time for which it was seen to lag. `None` stands for unnamed nodes.
pub(super) type NodeLags = FxHashMap<Option<SmallNameId>, i64>;

/// Measures the lag that may also explain final reads. A run makes them after its recovery, so the
/// lag between its first fault and then is left out.
pub(super) fn measure_lags(timeline: &Timeline, stale: &[MissedWrite<'_>]) -> NodeLags {
    let first_ns =
        timeline.injected_under_load().filter_map(|it| it.began_ns()).min().unwrap_or(u64::MAX);
    let healed_ns = timeline.injected_under_load().filter_map(|it| it.healed_ns);
    let restart_ns = timeline.last_restart_ns().unwrap_or(u64::MAX);
    let ready_ns = timeline.readiness.iter().map(|it| it.time_ns).filter(|it| *it < restart_ns);
    let recovered_ns = healed_ns.chain(ready_ns).max();
    let is_run = timeline.phase_began_ns(RunPhase::Final).is_some();
    let mut lags = NodeLags::default();
    for MissedWrite { write, read, .. } in stale.iter().filter(|it| it.outcome == MissOutcome::Kept)
    {
        if !is_run || read.returned_ns < first_ns || Some(write.invoked_ns) > recovered_ns {
            let lag_ns = lags.entry(read.node).or_default();
            *lag_ns = (*lag_ns).max((read.invoked_ns - write.invoked_ns) as i64);
        }
    }
    lags
}

/// Removes the final reads of nodes that the run restarted afterwards, if any read follows that. Where
/// only leaders answer, a former leader's read would otherwise keep every write that the restart lost.
fn drop_reads_before_last_restart(history: &History, reads: &mut Vec<&ObjectAccess<'_>>) {
    let timeline = history.timeline();
    let Some(restart_ns) = timeline.last_restart_ns() else { return };
    let Some(last_ns) = reads.iter().map(|it| it.operation.invoked_ns).max() else { return };
    for fault in timeline.injected() {
        let Some(applied_ns) = fault.applied_ns else { continue };
        if !(restart_ns..last_ns).contains(&applied_ns) {
            continue;
        }
        let effect = fault.effect();
        reads.retain(|read| {
            let is_restarted = history.node(read.operation).is_some_and(|it| effect.stops(it));
            !is_restarted || read.operation.returned_ns > applied_ns
        });
    }
}

/// For each node whose last reads were all refused, when the first of those returned.
pub(super) type NodeWithdrawals = FxHashMap<SmallNameId, u64>;

pub(super) fn find_withdrawals(history: &History) -> NodeWithdrawals {
    let mut withdrawals = NodeWithdrawals::default();
    for read in history.operations.iter().filter(|it| it.f == OpFunction::Read) {
        let Some(node) = read.node else { continue };
        if read.outcome == Outcome::Ok {
            withdrawals.remove(&node);
        } else if read.outcome == Outcome::Fail {
            withdrawals.entry(node).or_insert(read.returned_ns);
        }
    }
    withdrawals
}

/// Removes the final reads of nodes that have stopped serving since, if any read follows that. A
/// replaced primary may answer for a while, and then discard its data.
fn drop_reads_of_withdrawn_nodes(
    withdrawals: &NodeWithdrawals,
    reads: &mut Vec<&ObjectAccess<'_>>,
) {
    let Some(last_ns) = reads.iter().map(|it| it.operation.invoked_ns).max() else { return };
    reads.retain(|read| {
        let withdrawn_ns = read.operation.node.and_then(|node| withdrawals.get(&node));
        withdrawn_ns.is_none_or(|ns| *ns >= last_ns)
    });
}

/// What the final reads of one object can prove.
pub(super) struct FinalState<'o, 'a> {
    history: &'a History,
    pub(super) reads: Vec<&'o ObjectAccess<'a>>,
    /// A write that was acknowledged before this time had time to reach one of the `reads`.
    settled_ns: i64,
    /// A replica that shows a write after this time, and has no later final read, still has it.
    since_ns: i64,
    /// Whether they were made as final reads, so that a write that one of them returns is kept.
    pub(super) are_explicit: bool,
    /// Whether the history may go on to lose a write that the reads returned.
    pub(super) may_miss_losses: bool,
    /// Whether the reads stand for the whole store.
    are_complete: bool,
}

impl<'o, 'a> FinalState<'o, 'a> {
    /// `reads` are the object's successful reads, and `writes` its acknowledged writes.
    pub(super) fn new(
        (objects, model, lags): (&DataObjects<'a>, ModelChoice, &NodeLags),
        object: &DataObject<'_>,
        reads: &[&'o ObjectAccess<'a>],
        writes: &[&ObjectAccess<'_>],
    ) -> FinalState<'o, 'a> {
        let history = objects.history;
        let written_ns = writes.iter().map(|it| it.end_ns).max();
        let select = |written_ns| {
            let plain = reads.iter().filter(|it| it.is_plain_read());
            FinalReads::select(history, plain.map(|it| (it.operation, *it)), written_ns)
        };
        let mut finals = select(written_ns);
        let is_relied_on = model
            .register_guarantees()
            .map_or(is_invariant(model), |it| it.relies_on_final_reads());
        // A read of a set shows all earlier adds, even if others follow.
        if object.is_collection && finals.reads.is_empty() {
            finals = select(None);
            if matches!(finals.basis, FinalReadBasis::Position | FinalReadBasis::LeftUnmarked) {
                finals.reads.drain(..finals.reads.len().saturating_sub(usize::from(is_relied_on)));
                finals.earlier.clear();
            }
        }
        // Without nodes or marks, the models of sets take only the very last read.
        if object.is_collection
            && is_relied_on
            && history.nodes.is_empty()
            && !objects.compares_sessions
            && finals.basis == FinalReadBasis::Position
        {
            finals.reads.drain(..finals.reads.len().saturating_sub(1));
        }
        let FinalReads { reads: mut last, earlier, n_all, basis } = finals;
        // Without marks, a guarantee that relies on final reads defines them as the last ones.
        if basis == FinalReadBasis::Marks || !is_relied_on {
            last.extend(earlier);
        }
        drop_reads_before_last_restart(history, &mut last);
        drop_reads_of_withdrawn_nodes(&objects.withdrawals, &mut last);
        let is_asserted = match basis {
            FinalReadBasis::Marks => true,
            FinalReadBasis::Phase => is_relied_on || !history.is_recorded_by_squall(),
            FinalReadBasis::UnfinishedPhase => !history.is_recorded_by_squall(),
            FinalReadBasis::Position => is_relied_on,
            FinalReadBasis::LeftUnmarked => is_relied_on && object.is_collection,
        };
        let named = history.header.iter().flat_map(|it| &it.nodes).map(String::as_str);
        let was_read = |node: &str| last.iter().any(|it| history.node(it.operation) == Some(node));
        let covers_nodes = n_all > 1
            && !history.nodes.is_empty()
            && named.chain(history.nodes.iter()).all(was_read);
        // A set that is read only at the end has no other reads that could be the final ones.
        let has_waited =
            |it: &&ObjectAccess<'_>| Some(it.start_ns.saturating_sub(PAUSE_NS)) > written_ns;
        let is_read_last = model == ModelChoice::Set
            && n_all == reads.len()
            && (objects.reads_come_last || last.iter().any(has_waited));
        let lag_ns = |read: &ObjectAccess<'_>| lags.get(&read.operation.node).copied().unwrap_or(0);
        // Few reads of a register may all miss a write by chance, however late they are.
        let is_chance = !object.is_collection && n_all <= 2 && last.iter().all(|it| lag_ns(it) > 0);
        let settled_ns =
            last.iter().map(|it| it.start_ns.saturating_sub(lag_ns(it).saturating_mul(2)));
        let is_inferred = matches!(basis, FinalReadBasis::Position | FinalReadBasis::LeftUnmarked);
        let first_ns = last.iter().map(|it| it.start_ns).min();
        FinalState {
            history,
            settled_ns: match is_asserted {
                true => i64::MAX,
                false if is_chance || basis == FinalReadBasis::LeftUnmarked => i64::MIN,
                false => settled_ns.max().unwrap_or(i64::MIN),
            },
            since_ns: match is_relied_on {
                true => i64::MAX,
                false => written_ns.filter(|_| is_inferred).or(first_ns).unwrap_or(i64::MAX),
            },
            are_complete: is_asserted
                || basis == FinalReadBasis::Phase
                || covers_nodes
                || is_read_last,
            are_explicit: !is_inferred,
            may_miss_losses: is_inferred && !is_read_last && !is_relied_on,
            reads: last,
        }
    }

    /// Returns whether `write`, which all final reads lack, is lost. `sighting` is the last read
    /// that returned it, and `is_skipped` says that a final read has a later element of its list.
    pub(super) fn proves_loss(
        &self,
        write: &ObjectAccess<'_>,
        sighting: Option<&ObjectAccess<'_>>,
        is_skipped: bool,
    ) -> bool {
        let replica = |it: &ObjectAccess<'_>| {
            Replica::from_read(&Sessions::from_names(self.history), it.operation)
        };
        let is_kept = sighting.filter(|it| it.end_ns >= self.since_ns).is_some_and(|seen| {
            !self
                .reads
                .iter()
                .any(|it| replica(it) == replica(seen) && it.start_ns >= seen.start_ns)
        });
        (self.are_complete || is_skipped) && write.end_ns < self.settled_ns && !is_kept
    }

    /// Returns the final read that best shows the loss of `write`: that of its own node.
    pub(super) fn best_read(&self, write: &ObjectAccess<'_>) -> Option<&'o ObjectAccess<'a>> {
        let own = self.reads.iter().find(|it| it.operation.node == write.operation.node);
        own.or(self.reads.first()).copied()
    }
}
