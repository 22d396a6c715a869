//! Membership changes and leadership transfers, which the system under test must carry out.
//!
//! The system may refuse a request, or apply it without responding. A request is therefore retried
//! until a leader reports the change or a timeout expires, while other faults continue. Unconfirmed
//! changes are retried after all other faults are healed ([`MembershipInjector::reconcile`]).
//!
//! - [`requests`]: retries one request until a leader reports it as applied
//! - [`secession`]: sends one request to a partitioned leader
//! - [`spares`]: systems whose nodes start before they are added to the cluster
//! - [`announced`], [`steps`]: systems whose nodes are added before they start

mod announced;
pub(crate) mod requests;
pub(super) mod secession;
mod spares;
mod steps;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use squall_nemeses::{Capability, Change, Fault, Mechanism as Part, Proof, World};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;

use self::requests::{HEAL_BOUND, INJECT_BOUND, NO_LEADER, SystemRequest};
use self::steps::Goal;
use super::mechanism::{Injector, Transition, Work};
use super::probe::{Probe, Seen};
use crate::run::cluster::Cluster;
use crate::systems::Joining;

/// Injects membership changes and leadership transfers through the system's own API.
pub(super) struct Membership {
    cluster: Arc<Cluster>,
    /// The active faults. Locked while a node is started or stopped.
    world: Arc<Mutex<World>>,
    /// Whether the system supports leadership transfer.
    can_transfer: bool,
    /// IDs of faults whose healing (removing or re-adding nodes) the system has not confirmed.
    lingering: std::sync::Mutex<BTreeSet<u64>>,
    /// Spare nodes that were started and whose removal has not been confirmed.
    staying: std::sync::Mutex<BTreeSet<String>>,
    /// Serialises membership changes in systems that allow only one at a time.
    turn: Mutex<()>,
    /// Time of the last successful step of a serialised membership change.
    moved: std::sync::Mutex<Option<Instant>>,
}

/// How long to keep retrying a membership change.
#[derive(Debug, Clone, Copy)]
struct Patience {
    /// Timeout for each node that joins or leaves.
    bound: Duration,
    /// End of the fault phase. Set only for the last fault of a kind, for which some systems allow
    /// more time.
    storm_end: Option<Instant>,
}

impl From<Duration> for Patience {
    fn from(bound: Duration) -> Patience {
        Patience { bound, storm_end: None }
    }
}

impl Injector for Membership {
    fn parts(&self) -> &'static [Part] {
        &[Part::System]
    }

    fn back_end(&self, _fault: &Transition<'_>) -> String {
        "system".to_owned()
    }

    /// Combines the evidence for the membership change and for the affected nodes' state.
    fn verify_injected<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Probe> {
        Box::pin(async {
            if fault.update.proofs.len() < 2 {
                return Ok(fault.injected());
            }
            let proofs = std::mem::take(&mut fault.update.proofs);
            Ok(Probe::of_proofs(proofs.iter().all(|proof| proof.ok), proofs))
        })
    }

    /// An unconfirmed change is not a harness error: a cluster that cannot change its membership
    /// has lost liveness, which the recovery phase detects.
    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            fault.release_world();
            let change = &fault.update.change;
            let mut proofs = self.change(change, HEAL_BOUND).await?;
            let is_swept = !change.leave.is_empty()
                || (!change.add.is_empty()
                    && self.cluster.system().joining() == Joining::Announced);
            if is_swept && proofs.iter().any(|proof| !proof.ok) {
                warn!(id = fault.id, ?proofs, "the membership fault is not healed yet");
                self.lingering.lock().expect("no holder of this lock panics").insert(fault.id);
                return Ok(None);
            }
            let ok = proofs.iter().all(|proof| proof.ok || proof.answered.is_some());
            Ok(Some(match proofs.len() {
                0 => Probe::One(Seen::nothing(true, "there is nothing to heal")),
                1 => Probe::Request { ok, proof: Box::new(proofs.remove(0)) },
                _ => Probe::of_proofs(ok, proofs),
            }))
        })
    }
}

impl Membership {
    pub(super) fn new(
        cluster: &Arc<Cluster>,
        world: &Arc<Mutex<World>>,
        can_transfer: bool,
    ) -> Arc<Membership> {
        Arc::new(Membership {
            cluster: Arc::clone(cluster),
            world: Arc::clone(world),
            can_transfer,
            lingering: std::sync::Mutex::default(),
            staying: std::sync::Mutex::default(),
            turn: Mutex::default(),
            moved: std::sync::Mutex::default(),
        })
    }

    /// Sends the membership and leadership requests of a fault that was just applied. Returns the
    /// reason if the system did not confirm them. `fault_phase_end` is set only for the last fault
    /// of its kind.
    pub(super) async fn request(
        &self,
        fault: &mut Transition<'_>,
        storm_end: Option<Instant>,
    ) -> Result<Option<String>> {
        if SystemRequest::of(&fault.update.change).is_empty() {
            return Ok(None);
        }
        // The response may have to wait for an election.
        fault.release_world();
        let bound =
            match self.is_announced(&fault.update.change) || !fault.update.change.join.is_empty() {
                true => self.cluster.system().join_bound(),
                false => INJECT_BOUND,
            };
        let proofs = self.change(&fault.update.change, Patience { bound, storm_end }).await?;
        let refused = proofs.iter().filter_map(|proof| proof.answered.as_ref());
        if let Some(refused) = refused.into_iter().find(|answered| !answered.ok) {
            return Ok(Some(refused.said.clone()));
        }
        fault.update.proofs.extend(proofs);
        Ok(None)
    }

    /// Returns the extended deadline for the last membership fault, if the system grants one.
    pub(super) fn last_deadline(&self, fault: &Fault, storm_end: Instant) -> Option<Instant> {
        let is_change =
            |needed: &Capability| matches!(needed, Capability::Membership | Capability::Grow);
        let moved = *self.moved.lock().expect("no holder of this lock panics");
        let system = self.cluster.system();
        system
            .last_change_deadline(storm_end, moved)
            .filter(|_| fault.info().needs.iter().any(is_change))
    }

    /// Returns whether `change` adds or removes nodes in a [`JoinMode::Announced`] system.
    fn is_announced(&self, change: &Change) -> bool {
        self.cluster.system().joining() == Joining::Announced && Goal::of(change) != Goal::default()
    }

    /// Requests the membership and leadership parts of `change`, starting and stopping nodes as
    /// needed. The returned evidence ends at the first step that failed.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    async fn change(&self, change: &Change, patience: impl Into<Patience>) -> Result<Vec<Proof>> {
        let patience = patience.into();
        change.join.iter().for_each(|node| self.cluster.record(node, |node| node.touch()));
        match self.cluster.system().joining() {
            Joining::Started => self.move_started(change, patience.bound).await,
            Joining::Announced => {
                let mut proofs = self.move_announced(change, patience).await?;
                if proofs.iter().all(|proof| proof.ok) {
                    proofs.extend(self.ask_system(&leadership_of(change), patience.bound).await);
                }
                Ok(proofs)
            }
        }
    }

    /// Reverts the membership changes of faults. A timeout is not an error here: the affected nodes
    /// will not become ready, which the checker reports.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn restore(&self, change: &Change) -> Result<()> {
        self.change(change, HEAL_BOUND).await.map(drop)
    }

    /// Restores the planned membership once all other faults are healed: removes and stops spare
    /// nodes, and re-adds missing members. Returns the probe result and the IDs of the faults that
    /// this finally healed.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn sweep(&self) -> Result<(Probe, BTreeSet<u64>)> {
        // Include every node that was ever asked to join or leave: an unanswered request may have
        // taken effect later.
        let change = Change {
            leave: self.cluster.touched_spares(),
            add: self.cluster.touched_members(),
            ..Change::default()
        };
        if change.leave.is_empty() && change.add.is_empty() {
            return Ok((Probe::of_proofs(true, Vec::new()), BTreeSet::new()));
        }
        let proofs = self.change(&change, HEAL_BOUND).await?;
        // If the cluster has a leader and still refuses the change, healing has failed.
        let without_leader = |proof: &Proof| {
            proof.answered.as_ref().is_some_and(|answered| answered.said == NO_LEADER)
        };
        let ok = proofs.iter().all(|proof| proof.ok || without_leader(proof));
        if proofs.iter().all(|proof| proof.ok) {
            // No fault is active and every node serves through a majority, so any unanswered
            // request has been applied or lost by now.
            change.add.iter().for_each(|node| self.cluster.settle(node));
        }
        if !ok {
            warn!(?proofs, "the cluster's membership differs from the plan");
        }
        let lingering =
            std::mem::take(&mut *self.lingering.lock().expect("no holder of this lock panics"));
        Ok((Probe::of_proofs(ok, proofs), lingering))
    }
}

/// Returns only the leadership transfer of `change`.
fn leadership_of(change: &Change) -> Change {
    Change { transfer: change.transfer.clone(), ..Change::default() }
}
