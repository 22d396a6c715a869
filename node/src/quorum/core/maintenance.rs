//! Background maintenance of a quorum node: hinted handoff, anti-entropy repairs and tombstone
//! purging.

use squall_record::trace::ValueVersion;
use squall_record::trace::quorum::QuorumEvent;

use super::QuorumCore;
use crate::bugs::Bug;
use crate::core::NodeClockTimes;
use crate::members::{NodeIndex, SharedStr};
use crate::quorum::anti_entropy;
use crate::quorum::cell::SiblingSet;
use crate::quorum::config::{QuorumConfig, TombstonePolicy};
use crate::quorum::message::QuorumMessage;
use crate::quorum::outgoing::StepOutput;
use crate::quorum::pushes::{BackgroundWrite, BackgroundWriteCause};
use crate::ring::HashRing;

const NS_PER_MS: u64 = 1_000_000;

/// Maximum number of hints sent to one node at a time; more follow as these are acknowledged.
const HINT_BATCH_MAX: usize = 64;

/// Returns whether this node and `peer` are both home replicas of `key`.
fn both_replicate_key(
    ring: &HashRing,
    config: &QuorumConfig,
    key: &SharedStr,
    peer: NodeIndex,
) -> bool {
    if config.n >= config.members.count() {
        return true;
    }
    let homes = ring.home_replicas(key, config.n);
    homes.contains(&config.me) && homes.contains(&peer)
}

impl QuorumCore {
    /// Stores hints for the writes that home replicas have not acknowledged.
    pub(super) fn store_hints(&mut self, out: &mut StepOutput<'_>) {
        for (to, key, stored) in self.coordinator.take_unacknowledged_writes() {
            let disk = (&self.config.members, &mut self.log);
            self.hints.add_hint(to, &key, &stored, disk, out);
        }
    }

    /// Runs the maintenance tasks that are due.
    pub(super) fn run_maintenance(&mut self, now: NodeClockTimes, out: &mut StepOutput<'_>) {
        self.pushes.expire(now.mono_ns);
        if !self.hints.is_empty() && self.hints_due_ns <= now.mono_ns {
            self.hints_due_ns =
                now.mono_ns.saturating_add(self.config.call_timeout_ms.saturating_mul(NS_PER_MS));
            for peer in self.config.members.indices() {
                self.send_hints(now, peer, out);
            }
        }
        let (ring, config) = (&self.ring, &self.config);
        let is_shared =
            |key: &SharedStr, peer: NodeIndex| both_replicate_key(ring, config, key, peer);
        if let Some((peer, message)) =
            self.anti_entropy.start_round_if_due(now.mono_ns, &self.replica, is_shared)
        {
            out.send(peer, message);
        }
        self.reap_due_tombstones(now, out);
    }

    fn reap_due_tombstones(&mut self, now: NodeClockTimes, out: &mut StepOutput<'_>) {
        let (replica, coordinator) = (&self.replica, &mut self.coordinator);
        let holds = |key: &SharedStr| replica.read(key).cloned();
        self.reaper.retry_timed_out(
            now.mono_ns,
            &self.config.members,
            holds,
            || coordinator.next_op_id(),
            out,
        );
        while let Some(key) = self.reaper.pop_due(now.mono_ns) {
            let Some(cell) = self.replica.read(&key) else { continue };
            match (self.config.upkeep.reaping, cell.tombstone_if_only_sibling()) {
                (TombstonePolicy::Safe, Some(tombstone)) if self.config.planted.has(Bug::Q14) => {
                    let version = tombstone.version.clone();
                    for home in self.ring.home_replicas(&key, self.config.n) {
                        let (key, version, fences) = (key.clone(), version.clone(), Vec::new());
                        out.send(home, QuorumMessage::Reap { key, version, fences });
                    }
                }
                (TombstonePolicy::Safe, Some(_)) => {
                    let (homes, op) = (
                        self.ring.home_replicas(&key, self.config.n),
                        self.coordinator.next_op_id(),
                    );
                    self.reaper.start_purge(now.mono_ns, &key, cell, homes, op, out);
                }
                (TombstonePolicy::Grace, Some(tombstone)) => {
                    let version = tombstone.version.clone();
                    self.replica.log_tombstone_purge(
                        &key,
                        &version,
                        Vec::new(),
                        &mut self.log,
                        out,
                    );
                }
                _ => {}
            }
        }
    }

    /// Schedules the tombstone of `key` for purging, if the key has no other value. Under the safe
    /// policy, only the key's first home replica does so.
    pub(super) fn schedule_tombstone_purge(&mut self, now: NodeClockTimes, key: &SharedStr) {
        if self.replica.read(key).is_none_or(|cell| cell.tombstone_if_only_sibling().is_none()) {
            return;
        }
        let is_responsible = match self.config.upkeep.reaping {
            TombstonePolicy::Safe => self.home_replicas(key).first() == Some(&self.config.me),
            TombstonePolicy::Grace => true,
            TombstonePolicy::Never => false,
        };
        if is_responsible {
            self.reaper.schedule(now.mono_ns, key);
        }
    }

    pub(super) fn send_hints(
        &mut self,
        now: NodeClockTimes,
        to: NodeIndex,
        out: &mut StepOutput<'_>,
    ) {
        let has_room = |key: &SharedStr| self.pushes.can_send(to, key, BackgroundWriteCause::Hint);
        let due: Vec<(SharedStr, SiblingSet)> =
            (self.hints.undelivered(to).filter(|(key, _)| has_room(key)))
                .take(HINT_BATCH_MAX)
                .map(|(key, cell)| (key.clone(), cell.clone()))
                .collect();
        due.into_iter().for_each(|(key, cell)| {
            self.send_background_write(now, to, key, cell, BackgroundWriteCause::Hint, out)
        });
    }

    pub(super) fn on_anti_entropy_compare(
        &mut self,
        now: NodeClockTimes,
        from: NodeIndex,
        range: (Option<&SharedStr>, Option<&SharedStr>),
        peer_versions: &[(SharedStr, Vec<ValueVersion>)],
        out: &mut StepOutput<'_>,
    ) {
        let is_shared = |key: &SharedStr| both_replicate_key(&self.ring, &self.config, key, from);
        let difference =
            anti_entropy::diff_with_peer(&self.replica, range, peer_versions, is_shared);
        for key in &difference.send {
            self.send_repair(now, from, key, out);
        }
        if !difference.want.is_empty() {
            out.send(from, QuorumMessage::Want { keys: difference.want });
        }
    }

    /// Sends the local siblings of `key` to a peer, if both nodes replicate the key.
    pub(super) fn send_repair(
        &mut self,
        now: NodeClockTimes,
        to: NodeIndex,
        key: &SharedStr,
        out: &mut StepOutput<'_>,
    ) {
        if !both_replicate_key(&self.ring, &self.config, key, to) {
            return;
        }
        if let Some(cell) = self.replica.read(key).cloned() {
            self.send_background_write(
                now,
                to,
                key.clone(),
                cell,
                BackgroundWriteCause::Repair,
                out,
            );
        }
    }

    /// Sends a hint or repair write, unless the limits on in-flight background writes forbid it.
    fn send_background_write(
        &mut self,
        now: NodeClockTimes,
        to: NodeIndex,
        key: SharedStr,
        siblings: SiblingSet,
        cause: BackgroundWriteCause,
        out: &mut StepOutput<'_>,
    ) {
        let Some(version) = siblings.newest().map(|newest| newest.version.clone()) else {
            return;
        };
        let op = self.coordinator.next_op_id();
        let message = QuorumMessage::new_write(op, key.clone(), &siblings)
            .filter(|_| self.pushes.can_send(to, &key, cause));
        let Some(message) = message else { return };
        if cause == BackgroundWriteCause::Hint {
            let (to, key) = (self.config.members.name(to).clone(), key.clone());
            out.trace(QuorumEvent::HintSend { to, key, version });
        }
        let ends_ns =
            now.mono_ns.saturating_add(self.config.call_timeout_ms.saturating_mul(NS_PER_MS));
        let push = BackgroundWrite { to, key, cell: siblings, cause, expires_ns: ends_ns };
        self.pushes.insert(op.number, push);
        out.send(to, message);
    }
}
