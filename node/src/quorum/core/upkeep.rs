//! Background maintenance of a quorum node: hinted handoff, anti-entropy repairs and tombstone
//! purging.

use super::QuorumCore;
use crate::bugs::Bug;
use crate::core::Now;
use crate::members::{NodeIndex, Text};
use crate::quorum::anti_entropy;
use crate::quorum::cell::Cell;
use crate::quorum::config::{QuorumConfig, Reaping};
use crate::quorum::message::QuorumMessage;
use crate::quorum::outgoing::Outgoing;
use crate::quorum::pushes::{Cause, Push};
use crate::ring::Ring;
use crate::trace::TraceEvent;
use crate::version::Version;

const NS_PER_MS: u64 = 1_000_000;

/// Maximum number of hints sent to one node at a time; more follow as these are acknowledged.
const PUSHES_AT_ONCE: usize = 64;

/// Returns whether this node and `peer` are both home replicas of `key`.
fn are_homes(ring: &Ring, config: &QuorumConfig, key: &Text, peer: NodeIndex) -> bool {
    if config.n >= config.members.count() {
        return true;
    }
    let homes = ring.homes(key, config.n);
    homes.contains(&config.me) && homes.contains(&peer)
}

impl QuorumCore {
    /// Stores hints for the writes that home replicas have not acknowledged.
    pub(super) fn keep_hints(&mut self, out: &mut Outgoing<'_>) {
        for (to, key, stored) in self.coordinator.take_unacknowledged() {
            let disk = (&self.config.members, &mut self.log);
            self.hints.keep(to, &key, &stored, disk, out);
        }
    }

    /// Runs the maintenance tasks that are due.
    pub(super) fn keep_up(&mut self, now: Now, out: &mut Outgoing<'_>) {
        self.pushes.keep_time(now.mono_ns);
        if !self.hints.is_empty() && self.hints_due_ns <= now.mono_ns {
            self.hints_due_ns =
                now.mono_ns.saturating_add(self.config.call_timeout_ms.saturating_mul(NS_PER_MS));
            for peer in self.config.members.indices() {
                self.send_hints(now, peer, out);
            }
        }
        let (ring, config) = (&self.ring, &self.config);
        let shares = |key: &Text, peer: NodeIndex| are_homes(ring, config, key, peer);
        if let Some((peer, message)) = self.anti_entropy.next(now.mono_ns, &self.replica, shares) {
            out.send(peer, message);
        }
        self.keep_reaping(now, out);
    }

    fn keep_reaping(&mut self, now: Now, out: &mut Outgoing<'_>) {
        let (replica, coordinator) = (&self.replica, &mut self.coordinator);
        let holds = |key: &Text| replica.read(key).cloned();
        self.reaper.keep_time(
            now.mono_ns,
            &self.config.members,
            holds,
            || coordinator.next_op(),
            out,
        );
        while let Some(key) = self.reaper.next_due(now.mono_ns) {
            let Some(cell) = self.replica.read(&key) else { continue };
            match (self.config.upkeep.reaping, cell.tombstone()) {
                (Reaping::Safe, Some(tombstone)) if self.config.planted.has(Bug::Q14) => {
                    let version = tombstone.version.clone();
                    for home in self.ring.homes(&key, self.config.n) {
                        let (key, version, fences) = (key.clone(), version.clone(), Vec::new());
                        out.send(home, QuorumMessage::Reap { key, version, fences });
                    }
                }
                (Reaping::Safe, Some(_)) => {
                    let (homes, op) =
                        (self.ring.homes(&key, self.config.n), self.coordinator.next_op());
                    self.reaper.begin(now.mono_ns, &key, cell, homes, op, out);
                }
                (Reaping::Grace, Some(tombstone)) => {
                    let version = tombstone.version.clone();
                    self.replica.reap(&key, &version, Vec::new(), &mut self.log, out);
                }
                _ => {}
            }
        }
    }

    /// Schedules `key` for purging if it holds only a tombstone and this node is responsible for
    /// it.
    pub(super) fn watch_tombstone(&mut self, now: Now, key: &Text) {
        if self.replica.read(key).is_none_or(|cell| cell.tombstone().is_none()) {
            return;
        }
        let is_mine = match self.config.upkeep.reaping {
            Reaping::Safe => self.homes(key).first() == Some(&self.config.me),
            Reaping::Grace => true,
            Reaping::Never => false,
        };
        if is_mine {
            self.reaper.watch(now.mono_ns, key);
        }
    }

    pub(super) fn send_hints(&mut self, now: Now, to: NodeIndex, out: &mut Outgoing<'_>) {
        let has_room = |key: &Text| self.pushes.has_room(to, key, Cause::Hint);
        let due: Vec<(Text, Cell)> = (self.hints.due(to).filter(|(key, _)| has_room(key)))
            .take(PUSHES_AT_ONCE)
            .map(|(key, cell)| (key.clone(), cell.clone()))
            .collect();
        due.into_iter().for_each(|(key, cell)| self.push(now, to, key, cell, Cause::Hint, out));
    }

    pub(super) fn on_compare(
        &mut self,
        now: Now,
        from: NodeIndex,
        range: (Option<&Text>, Option<&Text>),
        told: &[(Text, Vec<Version>)],
        out: &mut Outgoing<'_>,
    ) {
        let shares = |key: &Text| are_homes(&self.ring, &self.config, key, from);
        let difference = anti_entropy::compare(&self.replica, range, told, shares);
        for key in &difference.send {
            self.repair(now, from, key, out);
        }
        if !difference.want.is_empty() {
            out.send(from, QuorumMessage::Want { keys: difference.want });
        }
    }

    /// Sends the local siblings of `key` to a peer, if both nodes replicate the key.
    pub(super) fn repair(&mut self, now: Now, to: NodeIndex, key: &Text, out: &mut Outgoing<'_>) {
        if !are_homes(&self.ring, &self.config, key, to) {
            return;
        }
        if let Some(cell) = self.replica.read(key).cloned() {
            self.push(now, to, key.clone(), cell, Cause::Repair, out);
        }
    }

    /// Sends a hint or repair write, unless the limits on in-flight background writes forbid it.
    fn push(
        &mut self,
        now: Now,
        to: NodeIndex,
        key: Text,
        cell: Cell,
        cause: Cause,
        out: &mut Outgoing<'_>,
    ) {
        let Some(version) = cell.newest().map(|newest| newest.version.clone()) else {
            return;
        };
        let op = self.coordinator.next_op();
        let message = QuorumMessage::write(op, key.clone(), &cell)
            .filter(|_| self.pushes.has_room(to, &key, cause));
        let Some(message) = message else { return };
        if cause == Cause::Hint {
            let (to, key) = (self.config.members.name(to).clone(), key.clone());
            out.trace(TraceEvent::HintSend { to, key, version });
        }
        let ends_ns =
            now.mono_ns.saturating_add(self.config.call_timeout_ms.saturating_mul(NS_PER_MS));
        let push = Push { to, key, cell, cause, ends_ns };
        self.pushes.begin(op.number, push);
        out.send(to, message);
    }
}
