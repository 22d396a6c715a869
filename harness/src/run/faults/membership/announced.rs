//! Membership changes for systems in which a node is added to the cluster before it starts.
//!
//! A change proceeds one step at a time. Such a cluster refuses additions and most removals until
//! its membership has been stable for a few seconds. That is expected behaviour, so a temporarily
//! refused step is retried until the timeout, which restarts after each successful step.

use std::collections::BTreeSet;

use anyhow::Result;
use squall_checker::sorting;
use squall_nemeses::disk::Trouble;
use squall_nemeses::{Answered, Change, Proof};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout_at};

use super::requests::{NO_LEADER, PAUSE};
use super::spares::micros;
use super::steps::{Goal, NodeState, Step};
use super::{Membership, Patience};
use crate::run::faults::mechanism::processes::kill;
use crate::systems::{Asked, Member};

/// Result of one attempt to advance a membership change.
enum Round {
    /// A leader reports the target membership.
    Reached(String),
    /// One step succeeded.
    Done,
    /// No step is possible at the moment. `has_learner` is set while a joining node is a learner.
    Stuck { why: String, under_way: bool },
    /// The leader refused the change permanently.
    Hopeless(String),
}

impl Membership {
    /// Adds and removes the nodes of `change`. If the cluster does not confirm the change, only
    /// that failure is returned as evidence.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn move_announced(
        &self,
        change: &Change,
        patience: Patience,
    ) -> Result<Vec<Proof>> {
        let goal = Goal::of(change);
        if goal == Goal::default() {
            return Ok(Vec::new());
        }
        for node in change.remove.iter().chain(&change.add) {
            self.cluster.record(node, |node| node.touch());
        }
        let lives = |node: &String| self.cluster.record(node, |node| node.life());
        let lives_before: Vec<u32> = goal.enter.iter().map(lives).collect();
        let ran: Vec<&String> =
            goal.leave.iter().filter(|node| self.cluster.is_running(node)).collect();
        let began = Instant::now();
        let (ok, said) = self.pursue(&goal, patience).await?;
        let duration_us = micros(began.elapsed());
        let mut proofs = vec![Proof::from(Answered { ok, said, duration_us })];
        if !ok {
            return Ok(proofs);
        }
        for (node, life) in goal.enter.iter().zip(lives_before) {
            let how = match (lives(node) == life, self.cluster.is_spare(node)) {
                (true, _) => "remained a member",
                (false, true) => "joined for the first time",
                (false, false) => "rejoined as a new member without data",
            };
            let served = self.see_serving(node, how, patience.bound).await;
            if served.ok {
                self.let_stay(node).await;
            }
            proofs.push(Proof::from(served));
        }
        for node in &ran {
            proofs.extend(self.see_gone(node).await?);
        }
        Ok(proofs)
    }

    /// Records that `node` has joined, so that only a fault may terminate it from here on. Locks
    /// the active faults, because one of them may be about to do so.
    async fn let_stay(&self, node: &str) {
        let world = self.world.lock().await;
        let trouble = world.desired().disks.get(node).cloned();
        self.cluster.has_entered(node, trouble.as_ref().is_some_and(Trouble::may_end_a_node));
    }

    /// Returns the retry deadline of a change whose last step succeeded at `since`.
    fn deadline(&self, patience: Patience, since: Instant) -> Instant {
        let moved = *self.moved.lock().expect("no holder of this lock panics");
        let system = self.cluster.system();
        let last = patience.storm_end.and_then(|end| system.last_change_deadline(end, moved));
        last.map_or(since + patience.bound, |last| last.max(since + patience.bound))
    }

    /// Takes steps until a leader reports `goal` or the timeout expires. Blocks other membership
    /// changes while a joining node is still a learner.
    async fn pursue(&self, goal: &Goal, patience: Patience) -> Result<(bool, String)> {
        let mut since = Instant::now();
        let mut turn: Option<MutexGuard<'_, ()>> = None;
        let mut last = "timed out waiting for other membership changes to finish".to_owned();
        loop {
            if turn.is_none() {
                match timeout_at(self.deadline(patience, since), self.turn.lock()).await {
                    Ok(taken) => turn = Some(taken),
                    Err(_) if Instant::now() < self.deadline(patience, since) => continue,
                    Err(_) => return Ok((false, last)),
                }
            }
            match self.take_a_step(goal).await? {
                Round::Reached(said) => return Ok((true, said)),
                Round::Hopeless(why) => return Ok((false, why)),
                Round::Done => {
                    since = Instant::now();
                    *self.moved.lock().expect("no holder of this lock panics") = Some(since);
                    continue;
                }
                Round::Stuck { why, under_way } => {
                    last = why;
                    if !under_way {
                        turn = None;
                    }
                }
            }
            if Instant::now() >= self.deadline(patience, since) {
                return Ok((false, last));
            }
            sleep(PAUSE).await;
        }
    }

    /// Tries the possible steps in order until one succeeds.
    async fn take_a_step(&self, goal: &Goal) -> Result<Round> {
        let stuck = |why: String, under_way| Round::Stuck { why, under_way };
        let Some((leader, standing)) = self.newest_leader().await else {
            return Ok(stuck(NO_LEADER.into(), false));
        };
        let list = standing.members();
        if !list.votes(&leader.id) {
            return Ok(stuck(format!("the leader {} is no longer a member", leader.id), false));
        }
        let down = self.world.lock().await.desired().down;
        let look = |node: &str| NodeState {
            runs: self.cluster.is_running(node),
            never_ran: self.cluster.record(node, |node| node.never_ran()),
            never_served: self.cluster.record(node, |node| node.is_entering()),
            is_kept_down: down.contains(node),
        };
        for node in goal.leave.iter().filter(|node| !list.has(node)) {
            self.has_left(node);
        }
        for node in goal.enter.iter().filter(|node| list.votes(node)) {
            self.cluster.record(node, |node| node.votes());
        }
        if goal.is_reached(&list) && !goal.enter.iter().any(|node| look(node).is_yet_to_run()) {
            return Ok(Round::Reached(format!(
                "the leader {} reports the requested membership",
                leader.id
            )));
        }
        let under_way = goal.is_under_way(&list);
        let mut why = "another fault keeps the joining node down".to_owned();
        for step in goal.steps(&leader.id, &list, look) {
            let members: BTreeSet<&String> = sorting::set(list.voters.iter().chain(list.learners));
            match self.take(&step, &leader, &members).await? {
                Asked::Done => return Ok(Round::Done),
                Asked::NotYet(said) => why = format!("{} refused the request: {said}", leader.id),
                Asked::Unknown(said) => {
                    why = format!("{} did not confirm the request: {said}", leader.id)
                }
                Asked::Refused(said) => {
                    return Ok(Round::Hopeless(format!(
                        "{} refused the request permanently: {said}",
                        leader.id
                    )));
                }
            }
        }
        Ok(stuck(why, under_way))
    }

    async fn take(
        &self,
        step: &Step,
        leader: &Member,
        members: &BTreeSet<&String>,
    ) -> Result<Asked> {
        let (cluster, system) = (&self.cluster, self.cluster.system());
        Ok(match step {
            Step::Announce(node) => {
                // A removed node that is still running would respond in place of the new member.
                self.stop_gone(node).await?;
                let asked = system
                    .change_members(leader, std::slice::from_ref(cluster.member(node)), &[])
                    .await;
                if matches!(asked, Asked::Done | Asked::Unknown(_)) {
                    cluster.record(node, |node| node.announce());
                }
                asked
            }
            Step::Start(node) => {
                let is_in = |member: &&Member| members.contains(&member.id);
                let members = cluster.nodes().iter().filter(is_in).cloned().collect();
                self.start_entering(node, Some(members)).await?
            }
            Step::Resume(node) => self.start_entering(node, None).await?,
            Step::Promote(node) => system.promote(leader, cluster.member(node)).await,
            Step::Lead(node) => system.transfer(leader, cluster.member(node)).await,
            Step::Remove(node) => self.remove(leader, node).await,
        })
    }

    /// Starts an announced node: as a new incarnation in a cluster of `members` if given, otherwise
    /// with its existing data. Locks the active faults, because one of them may be about to start
    /// or kill the node.
    async fn start_entering(&self, node: &str, members: Option<Vec<Member>>) -> Result<Asked> {
        let world = self.world.lock().await;
        if world.desired().down.contains(node) {
            return Ok(Asked::NotYet(format!("another fault keeps {node} down")));
        }
        if let Some(members) = members {
            kill(&self.cluster, node, true).await?;
            self.cluster.record(node, |node| node.begin_life(members));
            // A new incarnation stands for a new machine, so clear its scratch directory.
            crate::sandbox::scratch::empty(node)?;
        }
        if !self.cluster.is_running(node) {
            self.cluster.start(node).await?;
        }
        Ok(Asked::Done)
    }

    /// Requests the removal of `node`. From then on the node may exit at any time, unless the
    /// request definitely had no effect.
    pub(super) async fn remove(&self, leader: &Member, node: &str) -> Asked {
        self.cluster.expect_departure(node, true);
        let asked = self
            .cluster
            .system()
            .change_members(leader, &[], std::slice::from_ref(self.cluster.member(node)))
            .await;
        match asked {
            Asked::Done => self.has_left(node),
            Asked::Unknown(_) => self.cluster.record(node, |node| node.may_have_left()),
            Asked::NotYet(_) | Asked::Refused(_)
                if self.cluster.record(node, |node| node.is_doubtful()) => {}
            Asked::NotYet(_) | Asked::Refused(_) => self.cluster.expect_departure(node, false),
        }
        asked
    }

    fn has_left(&self, node: &str) {
        self.cluster.expect_departure(node, true);
        self.cluster.record(node, |node| node.has_left());
    }
}
