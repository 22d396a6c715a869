//! Membership changes and leadership transfers, which the system under test must carry out.
//!
//! The system may refuse a request, or apply it without responding. A request is therefore retried
//! until a leader reports the change or a timeout expires, while other faults continue. Unconfirmed
//! changes are retried after all other faults are healed
//! ([`MembershipInjector::restore_original_members`]).
//!
//! - [`requests`]: retries one request until a leader reports it as applied
//! - [`leader`]: finds the leader, and its list of the members
//! - [`secession`]: sends requests to a partitioned leader
//! - [`spares`]: systems that change several members at once, and take back a node with its data
//! - [`stepwise`], [`steps`], [`nodes`]: systems that change one member at a time

mod leader;
mod nodes;
pub(crate) mod requests;
pub(super) mod secession;
mod spares;
mod steps;
mod stepwise;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use squall_nemeses::{
    ActiveFaults, Capability, Fault, FaultMechanism, ProbeEvidence, ResolvedFault, StateTransition,
    TargetChoice,
};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::info;

use self::requests::{HEAL_TIMEOUT, INJECT_TIMEOUT, NO_LEADER};
use self::steps::MembershipGoal;
use super::activity::ClientActivity;
use super::episodes::progress::EpisodeProgress;
use super::mechanism::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use super::probe::{FaultObservation, FaultVerification};
use crate::plan::schedule::episode::FaultMilestone;
use crate::plan::schedule::episode::pace::StorePace;
use crate::plan::{FaultInjection, RunPlan};
use crate::run::cluster::NodeCluster;
use crate::stores::JoinMode;
use crate::stores::cluster_file::REMOVED_NODES;

/// Injects membership changes and leadership transfers through the system's own API.
pub(super) struct MembershipInjector {
    cluster: Arc<NodeCluster>,
    /// The set of active faults. Its lock is held while a node is started or stopped, so that no
    /// other fault interferes.
    active_faults: Arc<Mutex<ActiveFaults>>,
    activity: Arc<ClientActivity>,
    progress: Arc<EpisodeProgress>,
    rules: MemberChangeRules,
    /// IDs of faults whose healing (removing or re-adding nodes) the system has not confirmed.
    unconfirmed_heals: std::sync::Mutex<BTreeSet<u64>>,
    /// Spare nodes that were started to join the cluster and may still be members.
    active_spares: std::sync::Mutex<BTreeSet<String>>,
    /// Serialises membership changes in systems that allow only one at a time.
    change_lock: Mutex<()>,
    /// When a stepwise change last added or removed a node.
    last_change_at: std::sync::Mutex<Option<Instant>>,
}

/// How a store changes its members.
struct MemberChangeRules {
    can_transfer: bool,
    /// Whether the requests are the user's commands, whose failures prove nothing.
    uses_commands: bool,
    starts_before_join: bool,
    keeps_removed_nodes: bool,
    /// How long a slow failover takes.
    patience: Duration,
    /// How long a node may take to become ready after the last fault.
    recovery_bound: Duration,
}

impl MemberChangeRules {
    fn from_plan(plan: &RunPlan) -> MemberChangeRules {
        MemberChangeRules {
            can_transfer: plan.system.capabilities().contains(&Capability::Transfer),
            uses_commands: plan.system.spec().is_managed_by_commands,
            starts_before_join: plan.system.node_setup().starts_before_join,
            keeps_removed_nodes: plan.system.settings().claims_to_survive(REMOVED_NODES),
            patience: Duration::from_millis(StorePace::from_plan(plan).patience_ms),
            recovery_bound: Duration::from_millis(plan.timing.recovery_bound_ms),
        }
    }
}

/// What changes the time limit of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeTimeLimit {
    Usual,
    /// A step of an episode gives up at the end of the fault phase.
    Until(Instant),
    /// Some systems allow the last fault of its kind to retry for longer.
    LastOfKind {
        phase_end: Instant,
    },
    /// After the last fault, a listed node gets as long to become ready as any other member.
    Recovery,
}

/// The conditions of one request.
#[derive(Debug, Clone, Copy)]
struct ChangeTerms {
    /// Timeout for each node that joins or leaves.
    per_node: Duration,
    limit: ChangeTimeLimit,
    /// The fault whose milestones the request reaches.
    fault_id: Option<u64>,
    /// Whether a follower may leave in place of a leader that refuses to.
    may_spare_leader: bool,
}

impl Injector for MembershipInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::System]
    }

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        "system".to_owned()
    }

    /// Verifies that a membership fault took effect. The system must have confirmed the change, and
    /// the affected nodes must be in the expected state.
    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async {
            if fault.update.evidence.len() < 2 {
                return Ok(fault.conclude_injection());
            }
            let proofs = std::mem::take(&mut fault.update.evidence);
            Ok(FaultVerification::from_evidence_list(proofs.iter().all(|proof| proof.ok), proofs))
        })
    }

    /// Reverts the fault's membership change and verifies the result. An unconfirmed change is not
    /// a harness error: a cluster that cannot change its membership has lost liveness, which the
    /// recovery phase detects.
    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            fault.unlock_active_faults();
            let change = &mut fault.update.change;
            let is_stepwise = self.needs_stepwise_change(change);
            if is_stepwise {
                change.add.extend(self.members_in_doubt().await);
            } else {
                self.progress.reach(fault.id, FaultMilestone::Joining);
            }
            let terms = ChangeTerms { fault_id: Some(fault.id), ..self.heal_terms() };
            let mut proofs = self.apply_membership_change(change, terms).await?;
            let is_retried_later = is_stepwise || !change.leave.is_empty();
            if is_retried_later && proofs.iter().any(|proof| !proof.ok) {
                info!(
                    id = fault.id,
                    "the membership fault is not healed yet: {}",
                    first_refusal(&proofs)
                );
                self.unconfirmed_heals
                    .lock()
                    .expect("no holder of this lock panics")
                    .insert(fault.id);
                return Ok(None);
            }
            let ok = proofs.iter().all(|proof| proof.ok || proof.answered.is_some());
            Ok(Some(match proofs.len() {
                0 => FaultVerification::One(FaultObservation::no_effect(
                    true,
                    "there is nothing to heal",
                )),
                1 => FaultVerification::Request { ok, proof: Box::new(proofs.remove(0)) },
                _ => FaultVerification::from_evidence_list(ok, proofs),
            }))
        })
    }
}

impl MembershipInjector {
    pub(super) fn new(
        cluster: &Arc<NodeCluster>,
        active_faults: &Arc<Mutex<ActiveFaults>>,
        activity: &Arc<ClientActivity>,
        progress: &Arc<EpisodeProgress>,
        plan: &RunPlan,
    ) -> Arc<MembershipInjector> {
        Arc::new(MembershipInjector {
            cluster: Arc::clone(cluster),
            active_faults: Arc::clone(active_faults),
            activity: Arc::clone(activity),
            progress: Arc::clone(progress),
            rules: MemberChangeRules::from_plan(plan),
            unconfirmed_heals: std::sync::Mutex::default(),
            active_spares: std::sync::Mutex::default(),
            change_lock: Mutex::default(),
            last_change_at: std::sync::Mutex::default(),
        })
    }

    fn heal_terms(&self) -> ChangeTerms {
        ChangeTerms {
            per_node: HEAL_TIMEOUT.max(self.cluster.system().membership().join_bound()),
            limit: ChangeTimeLimit::Usual,
            fault_id: None,
            may_spare_leader: false,
        }
    }

    /// Returns the nodes that should be members, but may not be because of an earlier request.
    async fn members_in_doubt(&self) -> BTreeSet<String> {
        let removed = self.active_faults.lock().await.desired().removed;
        let mut nodes = &self.cluster.members_targeted_for_removal() - &removed;
        nodes.retain(|node| self.cluster.with_state(node, |it| it.may_not_be_a_member()));
        nodes
    }

    /// Confirms the members whose removal was still possible when a change ended during an outage.
    /// They would otherwise count as leaving until the next change, and rule out most crashes.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn confirm_members_in_doubt(&self, deadline: Instant) -> Result<()> {
        let add = self.members_in_doubt().await;
        // A node that has left needs more time, and is added back by the next heal.
        let has_left =
            |node: &String| self.cluster.with_state(node, |it| it.is_removed() || it.is_joining());
        let mut change = StateTransition { add, ..StateTransition::default() };
        if !self.needs_stepwise_change(&change) || change.add.iter().any(has_left) {
            return Ok(());
        }
        let terms = ChangeTerms { limit: ChangeTimeLimit::Until(deadline), ..self.heal_terms() };
        self.apply_membership_change(&mut change, terms).await.map(drop)
    }

    /// Checks that the crash of `victim` leaves a majority of both the old and the new members.
    pub(super) async fn check_minority_crash(&self, victim: &str) -> Result<(), String> {
        let mut leaving = self.active_faults.lock().await.desired().removed;
        leaving.extend(self.members_in_doubt().await);
        let n_lost = leaving.len() + usize::from(!leaving.contains(victim));
        if leaving.is_empty() || 2 * n_lost < self.cluster.members().len() {
            return Ok(());
        }
        Err(format!(
            "a membership change is unfinished, and the store does not claim to survive the loss \
             of a majority with {victim}"
        ))
    }

    /// Asks the system for the membership or leadership change of `update`. Returns `None` on success,
    /// or the reason why the system did not confirm it. `resolved` gets the nodes that have left.
    pub(super) async fn request_change(
        &self,
        injection: &FaultInjection,
        resolved: &mut ResolvedFault,
        update: &mut FaultStateUpdate,
        limit: ChangeTimeLimit,
    ) -> Result<Option<String>> {
        let change = &mut update.change;
        let is_stepwise = self.needs_stepwise_change(change);
        let is_slow = is_stepwise || !change.join.is_empty();
        let may_choose = match &injection.fault {
            Fault::Membership(fault) => !matches!(fault.target, TargetChoice::Node(_)),
            fault => matches!(fault, Fault::Shrink(_)),
        };
        let terms = ChangeTerms {
            per_node: if is_slow {
                self.cluster.system().membership().join_bound()
            } else {
                INJECT_TIMEOUT
            },
            limit,
            fault_id: Some(injection.id),
            may_spare_leader: may_choose && self.rules.uses_commands,
        };
        if let Some(node) = change.remove.last() {
            self.progress.record_changing_node(injection.id, node);
        }
        if !is_stepwise {
            self.progress.reach(injection.id, FaultMilestone::Requested);
        }
        let proofs = self.apply_membership_change(change, terms).await?;
        if terms.may_spare_leader && change.remove != resolved.state.removed {
            resolved.nodes = change.remove.iter().cloned().collect();
            resolved.state.removed.clone_from(&change.remove);
        }
        let mut answers = proofs.iter().filter_map(|proof| proof.answered.as_ref());
        if let Some(refused) = answers.find(|answered| !answered.ok) {
            return Ok(Some(refused.said.clone()));
        }
        update.evidence.extend(proofs);
        Ok(None)
    }

    /// Returns how long the run's last membership fault may wait to start, if the system needs more
    /// time than usual. For example, etcd rejects changes until its members have been connected for
    /// a while.
    pub(super) fn deadline_for_last_fault(
        &self,
        fault: &Fault,
        fault_phase_end: Instant,
    ) -> Option<Instant> {
        let is_change =
            |needed: &Capability| matches!(needed, Capability::Membership | Capability::Grow);
        fault
            .info()
            .needs
            .iter()
            .any(is_change)
            .then(|| self.last_change_deadline(fault_phase_end))?
    }

    fn last_change_deadline(&self, fault_phase_end: Instant) -> Option<Instant> {
        let moved = *self.last_change_at.lock().expect("no holder of this lock panics");
        self.cluster.system().membership().last_change_deadline(fault_phase_end, moved)
    }

    fn record_progress(&self) {
        *self.last_change_at.lock().expect("no holder of this lock panics") = Some(Instant::now());
    }

    /// Returns whether `change` adds or removes nodes, in a system that changes one at a time.
    fn needs_stepwise_change(&self, change: &StateTransition) -> bool {
        self.cluster.system().membership().joining() == JoinMode::Announced
            && MembershipGoal::from_change(change) != MembershipGoal::default()
    }

    /// Requests the membership and leadership parts of `change`, starting and stopping nodes as
    /// needed. The returned evidence ends at the first step that failed.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    async fn apply_membership_change(
        &self,
        change: &mut StateTransition,
        terms: ChangeTerms,
    ) -> Result<Vec<ProbeEvidence>> {
        change.join.iter().for_each(|node| {
            self.cluster.with_state(node, |node| node.mark_membership_change_requested())
        });
        match self.cluster.system().membership().joining() {
            JoinMode::Started => self.start_nodes_then_change_members(change, terms.per_node).await,
            JoinMode::Announced => {
                let mut proofs = self.change_members_one_by_one(change, terms).await?;
                if proofs.iter().all(|proof| proof.ok) {
                    proofs.extend(
                        self.send_requests(&leadership_transfer_only(change), terms.per_node).await,
                    );
                }
                Ok(proofs)
            }
        }
    }

    /// Applies `change`, which undoes the membership changes that faults made. A timeout is not an
    /// error here, because the change is tried again after all other faults are healed.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn restore_membership(&self, change: &StateTransition) -> Result<()> {
        self.apply_membership_change(&mut change.clone(), self.heal_terms()).await.map(drop)
    }

    /// Restores the cluster's original members after all other faults are healed. Spare nodes are
    /// removed and stopped, and missing members are added back.
    ///
    /// Returns the verification result, and the IDs of the faults that could not be healed earlier
    /// but now are.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn restore_original_members(
        &self,
    ) -> Result<(FaultVerification, BTreeSet<u64>)> {
        // Include every node that was ever asked to join or leave: an unanswered request may have
        // taken effect later.
        let mut change = StateTransition {
            leave: self.cluster.spares_asked_to_join(),
            add: self.cluster.members_targeted_for_removal(),
            ..StateTransition::default()
        };
        if change.leave.is_empty() && change.add.is_empty() {
            return Ok((FaultVerification::from_evidence_list(true, Vec::new()), BTreeSet::new()));
        }
        let terms = ChangeTerms { limit: ChangeTimeLimit::Recovery, ..self.heal_terms() };
        let proofs = self.apply_membership_change(&mut change, terms).await?;
        // If the cluster has a leader and still refuses the change, healing has failed.
        let without_leader = |proof: &ProbeEvidence| {
            proof.answered.as_ref().is_some_and(|answered| answered.said == NO_LEADER)
        };
        let ok = proofs.iter().all(|proof| proof.ok || without_leader(proof));
        // Only members take part in the recovery and the final reads.
        for node in
            change.add.iter().filter(|node| self.cluster.with_state(node, |it| it.is_removed()))
        {
            self.kill_removed_node(node).await?;
        }
        self.activity.leaving_nodes().clear();
        if proofs.iter().all(|proof| proof.ok) {
            // No fault is active and every node serves through a majority, so any unanswered
            // request has been applied or lost by now.
            change.add.iter().for_each(|node| self.cluster.mark_membership_change_finished(node));
        }
        if !ok {
            info!("the cluster's membership differs from the plan: {}", first_refusal(&proofs));
        }
        let unconfirmed_heals = std::mem::take(
            &mut *self.unconfirmed_heals.lock().expect("no holder of this lock panics"),
        );
        Ok((FaultVerification::from_evidence_list(ok, proofs), unconfirmed_heals))
    }
}

/// Returns the reason why the first failed request among `proofs` failed.
fn first_refusal(proofs: &[ProbeEvidence]) -> &str {
    let mut requests = proofs.iter().filter_map(|proof| proof.answered.as_ref());
    requests.find(|request| !request.ok).map_or("a probe failed", |request| &request.said)
}

/// Returns only the leadership transfer of `change`.
fn leadership_transfer_only(change: &StateTransition) -> StateTransition {
    StateTransition { transfer: change.transfer.clone(), ..StateTransition::default() }
}
