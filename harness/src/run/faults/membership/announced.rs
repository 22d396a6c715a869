//! Membership changes for systems in which a node is added to the cluster before it starts.
//!
//! A change proceeds one step at a time. Such a cluster refuses additions and most removals until
//! its membership has been stable for a few seconds. That is expected behaviour, so a temporarily
//! refused step is retried until the timeout, which restarts after each successful step.

use std::collections::BTreeSet;

use anyhow::Result;
use squall_checker::check::fault_remarks::REFUSED;
use squall_checker::sorting;
use squall_nemeses::disk::DiskFaultState;
use squall_nemeses::{AdminRequestResult, ProbeEvidence, StateTransition};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout_at};

use super::requests::{NO_LEADER, RETRY_INTERVAL};
use super::spares::saturating_micros;
use super::steps::{MemberProcessState, MembershipGoal, MembershipStep};
use super::{MembershipChangeTimeout, MembershipInjector};
use crate::run::faults::mechanism::processes::kill_node;
use crate::systems::{AdminRequestOutcome, Member};

/// Result of one attempt to advance a membership change.
enum StepOutcome {
    /// A leader reports the target membership.
    Reached(String),
    /// One step succeeded.
    Progressed,
    /// The membership change cannot advance at the moment, for the reason `why`. `has_learner` says
    /// whether a joining node is still a learner.
    Stuck { why: String, has_learner: bool },
    /// The leader refused the change permanently.
    Refused(String),
}

impl MembershipInjector {
    /// Adds and removes the nodes of `change`. If the cluster does not confirm the change, only
    /// that failure is returned as evidence.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn change_members_one_by_one(
        &self,
        change: &StateTransition,
        timeout: MembershipChangeTimeout,
    ) -> Result<Vec<ProbeEvidence>> {
        let goal = MembershipGoal::from_change(change);
        if goal == MembershipGoal::default() {
            return Ok(Vec::new());
        }
        for node in change.remove.iter().chain(&change.add) {
            self.cluster.with_state(node, |node| node.mark_membership_change_requested());
        }
        let incarnation_of =
            |node: &String| self.cluster.with_state(node, |node| node.n_join_attempts());
        let incarnations_before: Vec<u32> = goal.join.iter().map(incarnation_of).collect();
        let running_leavers: Vec<&String> =
            goal.leave.iter().filter(|node| self.cluster.is_running(node)).collect();
        let began = Instant::now();
        let (ok, said) = self.drive_membership_to_goal(&goal, timeout).await?;
        let duration_us = saturating_micros(began.elapsed());
        let mut proofs = vec![ProbeEvidence::from(AdminRequestResult { ok, said, duration_us })];
        if !ok {
            return Ok(proofs);
        }
        for (node, incarnation) in goal.join.iter().zip(incarnations_before) {
            let how = match (incarnation_of(node) == incarnation, self.cluster.is_spare(node)) {
                (true, _) => "remained a member",
                (false, true) => "joined for the first time",
                (false, false) => "rejoined as a new member without data",
            };
            let served = self.wait_until_serving(node, how, timeout.per_node).await;
            if served.ok {
                self.record_joined(node).await;
            }
            proofs.push(ProbeEvidence::from(served));
        }
        for node in &running_leavers {
            proofs.extend(self.wait_for_removed_exit(node).await?);
        }
        Ok(proofs)
    }

    /// Records that `node` has joined, so that from now on it may exit only because of a fault.
    /// Locks the active faults, because one of them may be about to kill it.
    async fn record_joined(&self, node: &str) {
        let active_faults = self.active_faults.lock().await;
        let disk_fault = active_faults.desired().disks.get(node).cloned();
        self.cluster
            .mark_joined(node, disk_fault.as_ref().is_some_and(DiskFaultState::may_crash_node));
    }

    /// Returns the time at which to stop retrying a membership change that has been stuck since
    /// `last_progress`.
    fn retry_deadline(&self, timeout: MembershipChangeTimeout, last_progress: Instant) -> Instant {
        let moved = *self.last_change_at.lock().expect("no holder of this lock panics");
        let system = self.cluster.system();
        let last = timeout.fault_phase_end.and_then(|end| system.last_change_deadline(end, moved));
        last.map_or(last_progress + timeout.per_node, |last| {
            last.max(last_progress + timeout.per_node)
        })
    }

    /// Requests one change after another until a leader reports the membership `goal` or the
    /// timeout expires. Returns whether it succeeded, and a message. Blocks other membership
    /// changes while a joining node is still a learner.
    async fn drive_membership_to_goal(
        &self,
        goal: &MembershipGoal,
        timeout: MembershipChangeTimeout,
    ) -> Result<(bool, String)> {
        let mut since = Instant::now();
        let mut guard: Option<MutexGuard<'_, ()>> = None;
        let mut last_reason = "timed out waiting for other membership changes to finish".to_owned();
        loop {
            if guard.is_none() {
                match timeout_at(self.retry_deadline(timeout, since), self.change_lock.lock()).await
                {
                    Ok(taken) => guard = Some(taken),
                    Err(_) if Instant::now() < self.retry_deadline(timeout, since) => continue,
                    Err(_) => return Ok((false, last_reason)),
                }
            }
            match self.try_step_towards(goal).await? {
                StepOutcome::Reached(message) => return Ok((true, message)),
                StepOutcome::Refused(why) => return Ok((false, why)),
                StepOutcome::Progressed => {
                    since = Instant::now();
                    *self.last_change_at.lock().expect("no holder of this lock panics") =
                        Some(since);
                    continue;
                }
                StepOutcome::Stuck { why, has_learner } => {
                    last_reason = why;
                    if !has_learner {
                        guard = None;
                    }
                }
            }
            if Instant::now() >= self.retry_deadline(timeout, since) {
                return Ok((false, last_reason));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Tries to advance the membership towards `goal` by one step, attempting the possible steps in
    /// order until one succeeds.
    async fn try_step_towards(&self, goal: &MembershipGoal) -> Result<StepOutcome> {
        let stuck = |why: String, has_learner| StepOutcome::Stuck { why, has_learner };
        let Some((leader, status)) = self.find_current_leader().await else {
            return Ok(stuck(NO_LEADER.into(), false));
        };
        let list = status.member_list();
        if !list.is_voter(&leader.id) {
            return Ok(stuck(format!("the leader {} is no longer a member", leader.id), false));
        }
        let down = self.active_faults.lock().await.desired().down;
        let node_state = |node: &str| MemberProcessState {
            is_running: self.cluster.is_running(node),
            never_ran: self.cluster.with_state(node, |node| node.awaits_start_after_add_request()),
            never_served: self.cluster.with_state(node, |node| node.is_joining()),
            is_kept_down: down.contains(node),
        };
        for node in goal.leave.iter().filter(|node| !list.contains(node)) {
            self.mark_node_removed(node);
        }
        for node in goal.join.iter().filter(|node| list.is_voter(node)) {
            self.cluster.with_state(node, |node| node.mark_voter());
        }
        if goal.is_reached(&list) && !goal.join.iter().any(|node| node_state(node).needs_restart())
        {
            return Ok(StepOutcome::Reached(format!(
                "the leader {} reports the requested membership",
                leader.id
            )));
        }
        let has_learner = goal.has_unpromoted_learner(&list);
        let mut why = "another fault keeps the joining node down".to_owned();
        for step in goal.possible_next_steps(&leader.id, &list, node_state) {
            let members: BTreeSet<&String> =
                sorting::collect_set(list.voters.iter().chain(list.learners));
            match self.execute_step(&step, &leader, &members).await? {
                AdminRequestOutcome::Done => return Ok(StepOutcome::Progressed),
                AdminRequestOutcome::NotYet(message) => {
                    why = format!("{} {REFUSED} the request: {message}", leader.id)
                }
                AdminRequestOutcome::Unknown(message) => {
                    why = format!("{} did not confirm the request: {message}", leader.id)
                }
                AdminRequestOutcome::Refused(message) => {
                    return Ok(StepOutcome::Refused(format!(
                        "{} {REFUSED} the request permanently: {message}",
                        leader.id
                    )));
                }
            }
        }
        Ok(stuck(why, has_learner))
    }

    async fn execute_step(
        &self,
        step: &MembershipStep,
        leader: &Member,
        members: &BTreeSet<&String>,
    ) -> Result<AdminRequestOutcome> {
        let (cluster, system) = (&self.cluster, self.cluster.system());
        Ok(match step {
            MembershipStep::Announce(node) => {
                // A removed node that is still running would respond in place of the new member.
                self.kill_removed_node(node).await?;
                let outcome = system
                    .change_members(leader, std::slice::from_ref(cluster.member(node)), &[])
                    .await;
                if matches!(outcome, AdminRequestOutcome::Done | AdminRequestOutcome::Unknown(_)) {
                    cluster.with_state(node, |node| node.mark_add_requested());
                }
                outcome
            }
            MembershipStep::Start(node) => {
                let is_in = |member: &&Member| members.contains(&member.id);
                let members = cluster.nodes().iter().filter(is_in).cloned().collect();
                self.start_joining_node(node, Some(members)).await?
            }
            MembershipStep::Resume(node) => self.start_joining_node(node, None).await?,
            MembershipStep::Promote(node) => system.promote(leader, cluster.member(node)).await,
            MembershipStep::TransferLeadership(node) => {
                system.transfer(leader, cluster.member(node)).await
            }
            MembershipStep::Remove(node) => self.request_removal(leader, node).await,
        })
    }

    /// Starts a node that has already been added to the cluster. If `members_to_join` is given, the
    /// node starts without data, like a new machine. Otherwise it restarts with its data.
    ///
    /// Locks the set of active faults, so that no other fault starts or kills the node meanwhile.
    async fn start_joining_node(
        &self,
        node: &str,
        members_to_join: Option<Vec<Member>>,
    ) -> Result<AdminRequestOutcome> {
        let active_faults = self.active_faults.lock().await;
        if active_faults.desired().down.contains(node) {
            return Ok(AdminRequestOutcome::NotYet(format!("another fault keeps {node} down")));
        }
        if let Some(members_to_join) = members_to_join {
            kill_node(&self.cluster, node, true).await?;
            self.cluster.with_state(node, |node| node.begin_join(members_to_join));
            // A new incarnation stands for a new machine, so clear its scratch directory.
            crate::sandbox::scratch::clear_node_dirs(node)?;
        }
        if !self.cluster.is_running(node) {
            self.cluster.start(node).await?;
        }
        Ok(AdminRequestOutcome::Done)
    }

    /// Asks `leader` to remove `node` from the cluster. A removed node may exit by itself, so from
    /// now on its exit is not treated as a crash, unless the request definitely failed.
    pub(super) async fn request_removal(&self, leader: &Member, node: &str) -> AdminRequestOutcome {
        self.cluster.expect_departure(node, true);
        let outcome = self
            .cluster
            .system()
            .change_members(leader, &[], std::slice::from_ref(self.cluster.member(node)))
            .await;
        match outcome {
            AdminRequestOutcome::Done => self.mark_node_removed(node),
            AdminRequestOutcome::Unknown(_) => {
                self.cluster.with_state(node, |node| node.mark_removal_uncertain())
            }
            AdminRequestOutcome::NotYet(_) | AdminRequestOutcome::Refused(_)
                if self.cluster.with_state(node, |node| node.is_removal_uncertain()) => {}
            AdminRequestOutcome::NotYet(_) | AdminRequestOutcome::Refused(_) => {
                self.cluster.expect_departure(node, false)
            }
        }
        outcome
    }

    fn mark_node_removed(&self, node: &str) {
        self.cluster.expect_departure(node, true);
        self.cluster.with_state(node, |node| node.mark_removed());
    }
}
