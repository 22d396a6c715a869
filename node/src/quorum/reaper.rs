//! Safe tombstone purging: a tombstone is purged only when no older value of its key can reach any
//! home replica.
//!
//! Purging a tombstone while an older value is still in flight resurrects the deleted key
//! (basho/riak_kv#1094). The key's first home replica therefore runs this protocol:
//!
//! 1. **Replicate.** It writes the tombstone v to every home replica, and waits until *all N*
//!    acknowledge that v or a superseding value is durable.
//! 2. **Fence.** It asks *every member* for the last operation that it started, which is that
//!    member's fence. It waits until each member reports that all operations up to the fence have
//!    finished and that it holds no hint for the key.
//! 3. **Purge.** It tells every home replica to purge v if v is all that it holds. The replica logs
//!    one record, which also stores the fences and v's counter as its floor. From then on it
//!    rejects every value sent by an operation up to the sender's fence.
//!
//! No home replica ever again accepts a value that is older than v and not superseded by it:
//!
//! - *A value from an operation up to its sender's fence* is rejected, however late it arrives and
//!   in whichever incarnation of the receiver.
//! - *A later operation* started after step 1. The replicas that answered its get or version read
//!   held v, a superseding value, or nothing (purged, with a floor of at least v's counter). So it
//!   writes back nothing older and assigns a higher version. The same holds for a repair, which
//!   sends what a home replica holds. A hint is stored when its operation finishes; at step 2 the
//!   member had no hint for the key, and all operations that could leave an older one had finished.
//!   A hint counts as gone only when its removal record is durable, so no crash restores it.
//! - *In a replica's log*, the older value's record precedes the tombstone's, which precedes the
//!   purge record.
//!
//! Versions that are not derived from replicas (skewed wall clocks, coordinator-local counters) can
//! be lower than v even later. Such a store is unsound even without purging.
//!
//! A home replica that misses step 3 keeps v, and anti-entropy may copy the tombstone (never a
//! value) back to the others. The protocol then runs again. Safety does not depend on clocks; a
//! tombstone's age only decides when the protocol starts.
//!
//! Stores of this kind usually purge a tombstone after a grace period, and assume that no replica,
//! hint or message is delayed for longer. That rule is available as
//! [`TombstonePolicy::Grace`](super::config::TombstonePolicy), to demonstrate its failure.

use std::collections::{BTreeMap, BTreeSet};

use squall_record::trace::ValueVersion;

use super::cell::SiblingSet;
use super::message::{OpId, QuorumMessage};
use super::outgoing::StepOutput;
use crate::members::{MemberTable, NodeIndex, SharedStr};

/// Maximum number of concurrent purges. While a node is unreachable, each purge resends its
/// requests every call timeout.
const ACTIVE_PURGES_MAX: usize = 16;

/// Schedules and runs the purging of the tombstones for which this node is responsible.
#[derive(Debug)]
pub(super) struct TombstoneReaper {
    reap_after_ns: u64,
    call_timeout_ns: u64,
    /// Scheduled tombstones, as (time when due, key).
    waiting: BTreeSet<(u64, SharedStr)>,
    active: BTreeMap<SharedStr, TombstonePurge>,
    /// The key of each active purge, by operation number.
    by_number: BTreeMap<u64, SharedStr>,
}

/// The state of one tombstone's purge protocol.
#[derive(Debug)]
struct TombstonePurge {
    cell: SiblingSet,
    version: ValueVersion,
    homes: Vec<NodeIndex>,
    number: u64,
    retry_at_ns: u64,
    stage: PurgePhase,
}

#[derive(Debug)]
enum PurgePhase {
    /// Step 1: the tombstone is being written to all replicas of its key. Lists those that have
    /// acknowledged it.
    Replicating(Vec<NodeIndex>),
    /// Step 2: waiting for operations that could still write an older value.
    ///
    /// Each member that has responded maps to its fence (the last operation that it had started)
    /// and to whether it is ready. It is ready once all operations up to the fence have finished
    /// and it holds no hint for the key.
    Fencing(BTreeMap<NodeIndex, (OpId, bool)>),
}

impl TombstoneReaper {
    pub(super) fn new(reap_after_ns: u64, call_timeout_ns: u64) -> TombstoneReaper {
        TombstoneReaper {
            reap_after_ns,
            call_timeout_ns,
            waiting: BTreeSet::new(),
            active: BTreeMap::new(),
            by_number: BTreeMap::new(),
        }
    }

    /// Schedules a newly durable tombstone for purging once it is old enough.
    pub(super) fn schedule(&mut self, mono_ns: u64, key: &SharedStr) {
        self.waiting.insert((mono_ns.saturating_add(self.reap_after_ns), key.clone()));
    }

    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        let waiting = self
            .waiting
            .first()
            .map(|(at_ns, _)| *at_ns)
            .filter(|_| self.active.len() < ACTIVE_PURGES_MAX);
        let open = self.active.values().map(|purge| purge.retry_at_ns).min();
        waiting.into_iter().chain(open).min()
    }

    /// Removes and returns the next key whose tombstone is due, unless too many purges are active.
    pub(super) fn pop_due(&mut self, mono_ns: u64) -> Option<SharedStr> {
        if self.active.len() >= ACTIVE_PURGES_MAX || self.waiting.first()?.0 > mono_ns {
            return None;
        }
        self.waiting.pop_first().map(|(_, key)| key)
    }

    /// Starts the purge protocol for a tombstone, unless its key is already being purged.
    pub(super) fn start_purge(
        &mut self,
        mono_ns: u64,
        key: &SharedStr,
        siblings: &SiblingSet,
        home_replicas: Vec<NodeIndex>,
        op: OpId,
        out: &mut StepOutput<'_>,
    ) {
        let Some(tombstone) =
            siblings.tombstone_if_only_sibling().filter(|_| !self.active.contains_key(key))
        else {
            return;
        };
        let purge = TombstonePurge {
            cell: siblings.clone(),
            version: tombstone.version.clone(),
            homes: home_replicas,
            number: op.number,
            retry_at_ns: mono_ns.saturating_add(self.call_timeout_ns),
            stage: PurgePhase::Replicating(Vec::new()),
        };
        purge.send_tombstone(key, op, out);
        self.by_number.insert(op.number, key.clone());
        self.active.insert(key.clone(), purge);
    }

    /// Records that a replica holds the tombstone or a newer value. Once all replicas do, starts
    /// step 2: asks every member which operations it has in flight.
    pub(super) fn on_tombstone_ack(
        &mut self,
        from: NodeIndex,
        op: OpId,
        members: &MemberTable,
        out: &mut StepOutput<'_>,
    ) {
        let Some((key, purge)) = self.find_active_purge(op.number) else { return };
        let PurgePhase::Replicating(holders) = &mut purge.stage else { return };
        if purge.homes.contains(&from) && !holders.contains(&from) {
            holders.push(from);
        }
        if holders.len() == purge.homes.len() {
            purge.stage = PurgePhase::Fencing(BTreeMap::new());
            purge.ask_members_for_progress(key, op, members, out);
        }
    }

    /// Records a member's report of its operations in flight (step 2). Once no member can still
    /// send an older value, tells the key's replicas to purge the tombstone.
    pub(super) fn record_member_progress(
        &mut self,
        from: NodeIndex,
        op: OpId,
        (last_started, finished_up_to, has_hint): (OpId, OpId, bool),
        members: &MemberTable,
        out: &mut StepOutput<'_>,
    ) {
        let Some((key, purge)) = self.find_active_purge(op.number) else { return };
        let PurgePhase::Fencing(fences) = &mut purge.stage else { return };
        let (fence, is_ready) = fences.entry(from).or_insert((last_started, false));
        *is_ready |= finished_up_to >= *fence && !has_hint;
        if fences.len() < members.count() || !fences.values().all(|(_, is_ready)| *is_ready) {
            return;
        }
        let message = QuorumMessage::Reap {
            key: key.clone(),
            version: purge.version.clone(),
            fences: fences
                .iter()
                .map(|(node, (fence, _))| (members.name(*node).clone(), *fence))
                .collect(),
        };
        for home in &purge.homes {
            out.send(*home, message.clone());
        }
        self.finish_purge(op.number);
    }

    /// Resends the requests of each purge that has timed out. Abandons the purge instead if
    /// `read_local` shows that the tombstone was replaced.
    ///
    /// The requests get a new operation ID, because the purge of another key may have made replicas
    /// reject the old one.
    pub(super) fn retry_timed_out(
        &mut self,
        mono_ns: u64,
        members: &MemberTable,
        read_local: impl Fn(&SharedStr) -> Option<SiblingSet>,
        mut next_op: impl FnMut() -> OpId,
        out: &mut StepOutput<'_>,
    ) {
        let is_due = |purge: &&TombstonePurge| purge.retry_at_ns <= mono_ns;
        let due: Vec<u64> = self.active.values().filter(is_due).map(|purge| purge.number).collect();
        for number in due {
            let Some(key) = self.by_number.remove(&number) else { continue };
            let Some(mut purge) = self.active.remove(&key) else { continue };
            if read_local(&key).as_ref() != Some(&purge.cell) {
                continue;
            }
            let op = next_op();
            purge.number = op.number;
            purge.retry_at_ns = mono_ns.saturating_add(self.call_timeout_ns);
            match &purge.stage {
                PurgePhase::Replicating(_) => purge.send_tombstone(&key, op, out),
                PurgePhase::Fencing(_) => purge.ask_members_for_progress(&key, op, members, out),
            }
            self.by_number.insert(op.number, key.clone());
            self.active.insert(key, purge);
        }
    }

    fn find_active_purge(&mut self, op_number: u64) -> Option<(&SharedStr, &mut TombstonePurge)> {
        let key = self.by_number.get(&op_number)?;
        Some((key, self.active.get_mut(key)?))
    }

    fn finish_purge(&mut self, number: u64) {
        if let Some(key) = self.by_number.remove(&number) {
            self.active.remove(&key);
        }
    }
}

impl TombstonePurge {
    /// Step 1: sends the tombstone to the home replicas that have not acknowledged it.
    fn send_tombstone(&self, key: &SharedStr, op: OpId, out: &mut StepOutput<'_>) {
        let PurgePhase::Replicating(holders) = &self.stage else { return };
        for home in self.homes.iter().filter(|home| !holders.contains(home)) {
            if let Some(message) = QuorumMessage::new_write(op, key.clone(), &self.cell) {
                out.send(*home, message);
            }
        }
    }

    /// Step 2 of a purge: asks members which operations they have in flight. Skips those that are
    /// already known to be unable to send an older value.
    fn ask_members_for_progress(
        &self,
        key: &SharedStr,
        op: OpId,
        members: &MemberTable,
        out: &mut StepOutput<'_>,
    ) {
        let PurgePhase::Fencing(fences) = &self.stage else { return };
        for member in members.indices() {
            if fences.get(&member).is_none_or(|(_, is_ready)| !is_ready) {
                let key = key.clone();
                out.send(member, QuorumMessage::Fence { op, key });
            }
        }
    }
}
