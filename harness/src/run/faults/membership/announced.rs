//! Membership changes for systems in which a node is added to the cluster before it starts.
//!
//! A change proceeds one step at a time. Such a cluster refuses additions and most removals until
//! its membership has been stable for a few seconds. That is expected behaviour, so a temporarily
//! refused step is retried until the timeout, which restarts after each successful step.

use std::collections::BTreeSet;

use anyhow::Result;
use squall_checker::sorting;
use squall_nemeses::disk::DiskFaultState;
use squall_nemeses::{ProbeEvidence, StateTransition, SystemResponse};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout_at};

use super::requests::{NO_LEADER, RETRY_INTERVAL};
use super::spares::saturating_micros;
use super::steps::{MemberProcessState, MembershipGoal, MembershipStep};
use super::{ChangeTimeout, MembershipInjector};
use crate::run::faults::mechanism::processes::kill_node;
use crate::systems::{AdminRequestOutcome, Member};

/// Result of one attempt to advance a membership change.
enum StepOutcome {
    /// A leader reports the target membership.
    Reached(String),
    /// One step succeeded.
    Progressed,
    /// No step is possible at the moment. `has_learner` is set while a joining node is a learner.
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
    pub(super) async fn change_announced_members(
        &self,
        change: &StateTransition,
        timeout: ChangeTimeout,
    ) -> Result<Vec<ProbeEvidence>> {
        let goal = MembershipGoal::from_change(change);
        if goal == MembershipGoal::default() {
            return Ok(Vec::new());
        }
        for node in change.remove.iter().chain(&change.add) {
            self.cluster.with_state(node, |node| node.mark_targeted());
        }
        let incarnation_of = |node: &String| self.cluster.with_state(node, |node| node.n_joins());
        let incarnations_before: Vec<u32> = goal.join.iter().map(incarnation_of).collect();
        let running_leavers: Vec<&String> =
            goal.leave.iter().filter(|node| self.cluster.is_running(node)).collect();
        let began = Instant::now();
        let (ok, said) = self.drive_to_goal(&goal, timeout).await?;
        let duration_us = saturating_micros(began.elapsed());
        let mut proofs = vec![ProbeEvidence::from(SystemResponse { ok, said, duration_us })];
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

    /// Records that `node` has joined, so that only a fault may terminate it from here on. Locks
    /// the active faults, because one of them may be about to do so.
    async fn record_joined(&self, node: &str) {
        let active_faults = self.active_faults.lock().await;
        let disk_fault = active_faults.desired().disks.get(node).cloned();
        self.cluster
            .mark_joined(node, disk_fault.as_ref().is_some_and(DiskFaultState::may_crash_node));
    }

    /// Returns the retry deadline of a change whose last step succeeded at `since`.
    fn retry_deadline(&self, timeout: ChangeTimeout, since: Instant) -> Instant {
        let moved = *self.last_change_at.lock().expect("no holder of this lock panics");
        let system = self.cluster.system();
        let last = timeout.fault_phase_end.and_then(|end| system.last_change_deadline(end, moved));
        last.map_or(since + timeout.per_node, |last| last.max(since + timeout.per_node))
    }

    /// Takes steps until a leader reports `goal` or the timeout expires. Blocks other membership
    /// changes while a joining node is still a learner.
    async fn drive_to_goal(
        &self,
        goal: &MembershipGoal,
        timeout: ChangeTimeout,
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
            match self.try_next_step(goal).await? {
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

    /// Tries the possible steps in order until one succeeds.
    async fn try_next_step(&self, goal: &MembershipGoal) -> Result<StepOutcome> {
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
            never_ran: self.cluster.with_state(node, |node| node.is_announced()),
            never_served: self.cluster.with_state(node, |node| node.is_joining()),
            is_kept_down: down.contains(node),
        };
        for node in goal.leave.iter().filter(|node| !list.contains(node)) {
            self.record_departure(node);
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
        let has_learner = goal.has_pending_learner(&list);
        let mut why = "another fault keeps the joining node down".to_owned();
        for step in goal.next_steps(&leader.id, &list, node_state) {
            let members: BTreeSet<&String> =
                sorting::collect_set(list.voters.iter().chain(list.learners));
            match self.execute_step(&step, &leader, &members).await? {
                AdminRequestOutcome::Done => return Ok(StepOutcome::Progressed),
                AdminRequestOutcome::NotYet(message) => {
                    why = format!("{} refused the request: {message}", leader.id)
                }
                AdminRequestOutcome::Unknown(message) => {
                    why = format!("{} did not confirm the request: {message}", leader.id)
                }
                AdminRequestOutcome::Refused(message) => {
                    return Ok(StepOutcome::Refused(format!(
                        "{} refused the request permanently: {message}",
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
                    cluster.with_state(node, |node| node.mark_announced());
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

    /// Starts an announced node: as a new incarnation in a cluster of `members` if given, otherwise
    /// with its existing data. Locks the active faults, because one of them may be about to start
    /// or kill the node.
    async fn start_joining_node(
        &self,
        node: &str,
        members: Option<Vec<Member>>,
    ) -> Result<AdminRequestOutcome> {
        let active_faults = self.active_faults.lock().await;
        if active_faults.desired().down.contains(node) {
            return Ok(AdminRequestOutcome::NotYet(format!("another fault keeps {node} down")));
        }
        if let Some(members) = members {
            kill_node(&self.cluster, node, true).await?;
            self.cluster.with_state(node, |node| node.begin_join(members));
            // A new incarnation represents a new machine, so clear its scratch directory.
            crate::sandbox::scratch::clear(node)?;
        }
        if !self.cluster.is_running(node) {
            self.cluster.start(node).await?;
        }
        Ok(AdminRequestOutcome::Done)
    }

    /// Requests the removal of `node`. From then on the node may exit at any time, unless the
    /// request definitely had no effect.
    pub(super) async fn request_removal(&self, leader: &Member, node: &str) -> AdminRequestOutcome {
        self.cluster.expect_departure(node, true);
        let outcome = self
            .cluster
            .system()
            .change_members(leader, &[], std::slice::from_ref(self.cluster.member(node)))
            .await;
        match outcome {
            AdminRequestOutcome::Done => self.record_departure(node),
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

    fn record_departure(&self, node: &str) {
        self.cluster.expect_departure(node, true);
        self.cluster.with_state(node, |node| node.mark_removed());
    }
}
