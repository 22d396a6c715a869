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
use squall_nemeses::{
    ActiveFaults, Capability, Fault, FaultMechanism, ProbeEvidence, StateTransition,
};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;

use self::requests::{HEAL_TIMEOUT, INJECT_TIMEOUT, NO_LEADER, SystemRequest};
use self::steps::MembershipGoal;
use super::mechanism::{FaultTransition, Injector, InjectorFuture};
use super::probe::{FaultObservation, StageProbe};
use crate::run::cluster::NodeCluster;
use crate::systems::JoinMode;

/// Injects membership changes and leadership transfers through the system's own API.
pub(super) struct MembershipInjector {
    cluster: Arc<NodeCluster>,
    /// The active faults. Locked while a node is started or stopped.
    active_faults: Arc<Mutex<ActiveFaults>>,
    /// Whether the system supports leadership transfer.
    can_transfer: bool,
    /// IDs of faults whose healing (removing or re-adding nodes) the system has not confirmed.
    unconfirmed_heals: std::sync::Mutex<BTreeSet<u64>>,
    /// Spare nodes that were started and whose removal has not been confirmed.
    active_spares: std::sync::Mutex<BTreeSet<String>>,
    /// Serialises membership changes in systems that allow only one at a time.
    change_lock: Mutex<()>,
    /// Time of the last successful step of a serialised membership change.
    last_change_at: std::sync::Mutex<Option<Instant>>,
}

/// How long to keep retrying a membership change.
#[derive(Debug, Clone, Copy)]
struct ChangeTimeout {
    /// Timeout for each node that joins or leaves.
    per_node: Duration,
    /// End of the fault phase. Set only for the last fault of a kind, for which some systems allow
    /// more time.
    fault_phase_end: Option<Instant>,
}

impl From<Duration> for ChangeTimeout {
    fn from(bound: Duration) -> ChangeTimeout {
        ChangeTimeout { per_node: bound, fault_phase_end: None }
    }
}

impl Injector for MembershipInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::System]
    }

    fn back_end(&self, _fault: &FaultTransition<'_>) -> String {
        "system".to_owned()
    }

    /// Combines the evidence for the membership change and for the affected nodes' state.
    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, StageProbe> {
        Box::pin(async {
            if fault.update.evidence.len() < 2 {
                return Ok(fault.injection_probe());
            }
            let proofs = std::mem::take(&mut fault.update.evidence);
            Ok(StageProbe::from_evidence(proofs.iter().all(|proof| proof.ok), proofs))
        })
    }

    /// An unconfirmed change is not a harness error: a cluster that cannot change its membership
    /// has lost liveness, which the recovery phase detects.
    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, Option<StageProbe>> {
        Box::pin(async {
            fault.release_lock();
            let change = &fault.update.change;
            let mut proofs = self.apply_change(change, HEAL_TIMEOUT).await?;
            let is_retried_later = !change.leave.is_empty()
                || (!change.add.is_empty()
                    && self.cluster.system().joining() == JoinMode::Announced);
            if is_retried_later && proofs.iter().any(|proof| !proof.ok) {
                warn!(id = fault.id, ?proofs, "the membership fault is not healed yet");
                self.unconfirmed_heals
                    .lock()
                    .expect("no holder of this lock panics")
                    .insert(fault.id);
                return Ok(None);
            }
            let ok = proofs.iter().all(|proof| proof.ok || proof.answered.is_some());
            Ok(Some(match proofs.len() {
                0 => StageProbe::One(FaultObservation::no_effect(true, "there is nothing to heal")),
                1 => StageProbe::Request { ok, proof: Box::new(proofs.remove(0)) },
                _ => StageProbe::from_evidence(ok, proofs),
            }))
        })
    }
}

impl MembershipInjector {
    pub(super) fn new(
        cluster: &Arc<NodeCluster>,
        active_faults: &Arc<Mutex<ActiveFaults>>,
        can_transfer: bool,
    ) -> Arc<MembershipInjector> {
        Arc::new(MembershipInjector {
            cluster: Arc::clone(cluster),
            active_faults: Arc::clone(active_faults),
            can_transfer,
            unconfirmed_heals: std::sync::Mutex::default(),
            active_spares: std::sync::Mutex::default(),
            change_lock: Mutex::default(),
            last_change_at: std::sync::Mutex::default(),
        })
    }

    /// Sends the membership and leadership requests of a fault that was just applied. Returns the
    /// reason if the system did not confirm them. `fault_phase_end` is set only for the last fault
    /// of its kind.
    pub(super) async fn request_change(
        &self,
        fault: &mut FaultTransition<'_>,
        fault_phase_end: Option<Instant>,
    ) -> Result<Option<String>> {
        if SystemRequest::from_change(&fault.update.change).is_empty() {
            return Ok(None);
        }
        // The response may have to wait for an election.
        fault.release_lock();
        let bound = match self.is_announced_change(&fault.update.change)
            || !fault.update.change.join.is_empty()
        {
            true => self.cluster.system().join_bound(),
            false => INJECT_TIMEOUT,
        };
        let proofs = self
            .apply_change(&fault.update.change, ChangeTimeout { per_node: bound, fault_phase_end })
            .await?;
        let refused = proofs.iter().filter_map(|proof| proof.answered.as_ref());
        if let Some(refused) = refused.into_iter().find(|answered| !answered.ok) {
            return Ok(Some(refused.said.clone()));
        }
        fault.update.evidence.extend(proofs);
        Ok(None)
    }

    /// Returns the extended deadline for the last membership fault, if the system grants one.
    pub(super) fn last_change_deadline(
        &self,
        fault: &Fault,
        fault_phase_end: Instant,
    ) -> Option<Instant> {
        let is_change =
            |needed: &Capability| matches!(needed, Capability::Membership | Capability::Grow);
        let moved = *self.last_change_at.lock().expect("no holder of this lock panics");
        let system = self.cluster.system();
        system
            .last_change_deadline(fault_phase_end, moved)
            .filter(|_| fault.info().needs.iter().any(is_change))
    }

    /// Returns whether `change` adds or removes nodes in a [`JoinMode::Announced`] system.
    fn is_announced_change(&self, change: &StateTransition) -> bool {
        self.cluster.system().joining() == JoinMode::Announced
            && MembershipGoal::from_change(change) != MembershipGoal::default()
    }

    /// Requests the membership and leadership parts of `change`, starting and stopping nodes as
    /// needed. The returned evidence ends at the first step that failed.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    async fn apply_change(
        &self,
        change: &StateTransition,
        timeout: impl Into<ChangeTimeout>,
    ) -> Result<Vec<ProbeEvidence>> {
        let timeout = timeout.into();
        change
            .join
            .iter()
            .for_each(|node| self.cluster.with_state(node, |node| node.mark_targeted()));
        match self.cluster.system().joining() {
            JoinMode::Started => self.change_started_members(change, timeout.per_node).await,
            JoinMode::Announced => {
                let mut proofs = self.change_announced_members(change, timeout).await?;
                if proofs.iter().all(|proof| proof.ok) {
                    proofs
                        .extend(self.send_requests(&transfer_only(change), timeout.per_node).await);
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
    pub(super) async fn restore(&self, change: &StateTransition) -> Result<()> {
        self.apply_change(change, HEAL_TIMEOUT).await.map(drop)
    }

    /// Restores the planned membership once all other faults are healed: removes and stops spare
    /// nodes, and re-adds missing members. Returns the probe result and the IDs of the faults that
    /// this finally healed.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn reconcile(&self) -> Result<(StageProbe, BTreeSet<u64>)> {
        // Include every node that was ever asked to join or leave: an unanswered request may have
        // taken effect later.
        let change = StateTransition {
            leave: self.cluster.spares_asked_to_join(),
            add: self.cluster.members_asked_to_leave(),
            ..StateTransition::default()
        };
        if change.leave.is_empty() && change.add.is_empty() {
            return Ok((StageProbe::from_evidence(true, Vec::new()), BTreeSet::new()));
        }
        let proofs = self.apply_change(&change, HEAL_TIMEOUT).await?;
        // If the cluster has a leader and still refuses the change, healing has failed.
        let without_leader = |proof: &ProbeEvidence| {
            proof.answered.as_ref().is_some_and(|answered| answered.said == NO_LEADER)
        };
        let ok = proofs.iter().all(|proof| proof.ok || without_leader(proof));
        if proofs.iter().all(|proof| proof.ok) {
            // No fault is active and every node serves through a majority, so any unanswered
            // request has been applied or lost by now.
            change.add.iter().for_each(|node| self.cluster.settle_membership(node));
        }
        if !ok {
            warn!(?proofs, "the cluster's membership differs from the plan");
        }
        let unconfirmed_heals = std::mem::take(
            &mut *self.unconfirmed_heals.lock().expect("no holder of this lock panics"),
        );
        Ok((StageProbe::from_evidence(ok, proofs), unconfirmed_heals))
    }
}

/// Returns only the leadership transfer of `change`.
fn transfer_only(change: &StateTransition) -> StateTransition {
    StateTransition { transfer: change.transfer.clone(), ..StateTransition::default() }
}
