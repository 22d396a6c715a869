//! Changes the members of a store one at a time, while other faults come and go.
//!
//! The store may refuse a step for a while, apply it without a response, or acknowledge it and roll
//! it back. So only a *confirmed* list of the members counts: one that the same leader reports
//! before and after the store has acknowledged a new write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use squall_checker::history::fault_remarks::REFUSED;
use squall_nemeses::{DesiredState, ProbeEvidence, StateTransition};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout_at};

use super::leader::LeaderReport;
use super::nodes::request_evidence;
use super::requests::{NO_LEADER, RETRY_INTERVAL};
use super::steps::{MemberProcessState, MembershipGoal, MembershipStep};
use super::{ChangeTerms, ChangeTimeLimit, MembershipInjector};
use crate::plan::schedule::episode::FaultMilestone;
use crate::stores::{AdminRequestOutcome, Member};

/// A step that has succeeded gets this long to show in the list of members before it is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The time that removed nodes get to exit by themselves. An episode has less to spare.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const EPISODE_EXIT_TIMEOUT: Duration = Duration::from_millis(300);

/// After a leader has refused to leave this often, a follower leaves instead.
const LEADER_REFUSALS_MAX: u32 = 2;

/// The result of one look at the cluster.
enum StepOutcome {
    /// This leader has confirmed the goal.
    Reached(String),
    Progressed,
    Stuck,
    /// The leader has refused a step for good.
    Refused,
}

/// A list of the members that a leader has reported since some time.
struct MemberListSighting {
    leader: String,
    members: BTreeSet<String>,
    since: Instant,
}

/// A change that is under way.
struct StepwiseChange<'a> {
    injector: &'a MembershipInjector,
    goal: MembershipGoal,
    terms: ChangeTerms,
    /// What the active faults demanded at the latest look.
    faults: DesiredState,
    sighting: Option<MemberListSighting>,
    /// The latest list, which a node needs even if it starts while there is no leader.
    members: BTreeSet<String>,
    /// When a node was last stopped, paused or cut off.
    disturbed_at: Instant,
    /// The nodes that the store has agreed to add, and has not listed since.
    announced: BTreeSet<String>,
    /// When each joining node was started without data.
    started_at: BTreeMap<String, Instant>,
    recent_steps: Vec<(MembershipStep, Instant)>,
    /// The most nodes that have been in their place, and since when.
    best: (usize, Instant),
    /// The most joining nodes that a leader has listed; `None` until there is a leader.
    most_listed: Option<usize>,
    /// When that number last grew. Only this and `best` extend the time limit.
    listed_at: Instant,
    n_leader_refusals: u32,
    /// Why the goal is not reached yet.
    obstacle: String,
}

impl MembershipInjector {
    /// Adds and removes the nodes of `change`, in which a follower may replace the leader. If the
    /// cluster does not confirm the change, only that failure is returned as evidence.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn change_members_one_by_one(
        &self,
        change: &mut StateTransition,
        terms: ChangeTerms,
    ) -> Result<Vec<ProbeEvidence>> {
        let mut goal = MembershipGoal::from_change(change);
        if goal == MembershipGoal::default() {
            return Ok(Vec::new());
        }
        goal.starts_first = self.rules.starts_before_join;
        for node in change.remove.iter().chain(&change.add) {
            self.cluster.with_state(node, |node| node.mark_membership_change_requested());
        }
        let mut running = Vec::from_iter(self.cluster.nodes().iter().map(|it| it.id.clone()));
        running.retain(|node| self.cluster.is_running(node));
        let began = Instant::now();
        let mut attempt = StepwiseChange::new(self, goal, terms);
        let leader = attempt.drive().await?;
        change.remove = &attempt.goal.leave - &change.leave;
        let Some(leader) = leader else {
            return Ok(vec![request_evidence(false, attempt.describe_failure(), began)]);
        };
        let said = format!("the leader {leader} reports the requested membership");
        let mut proofs = vec![request_evidence(true, said, began)];
        for node in &attempt.goal.join {
            proofs.push(request_evidence(true, attempt.describe_join(node), began));
        }
        let mut to_stop = Vec::new();
        for node in &attempt.goal.leave {
            if self.rules.keeps_removed_nodes && change.remove.contains(node) {
                self.start_node(node, None).await?;
            } else if running.contains(node) || self.cluster.is_running(node) {
                to_stop.push(node.clone());
            }
        }
        let is_episode = matches!(terms.limit, ChangeTimeLimit::Until(_));
        let timeout = if is_episode { EPISODE_EXIT_TIMEOUT } else { EXIT_TIMEOUT };
        proofs.extend(self.stop_removed_nodes(&to_stop, timeout).await?);
        Ok(proofs)
    }
}

impl<'a> StepwiseChange<'a> {
    fn new(injector: &'a MembershipInjector, goal: MembershipGoal, terms: ChangeTerms) -> Self {
        let founders = BTreeSet::from_iter(injector.cluster.member_names());
        StepwiseChange {
            injector,
            goal,
            terms,
            faults: DesiredState::default(),
            sighting: None,
            members: &founders - &injector.cluster.non_member_names(),
            disturbed_at: Instant::now(),
            announced: BTreeSet::new(),
            started_at: BTreeMap::new(),
            recent_steps: Vec::new(),
            best: (0, Instant::now()),
            most_listed: None,
            listed_at: Instant::now(),
            n_leader_refusals: 0,
            obstacle: "timed out waiting for other membership changes to finish".to_owned(),
        }
    }

    fn describe_join(&self, node: &str) -> String {
        let how = match (self.started_at.contains_key(node), self.injector.cluster.is_spare(node)) {
            (false, _) => return format!("{node} remained a member"),
            (true, true) => "joined for the first time",
            (true, false) => "rejoined as a new member without data",
        };
        format!("{node} {how}, and is now a voter and serves requests")
    }

    /// Says why the change is unfinished, and how far it has come.
    fn describe_failure(&self) -> String {
        let mut text = self.obstacle.clone();
        if let Some(node) = self.announced.first()
            && self.sighting.is_some()
            && self.injector.rules.uses_commands
        {
            text += &format!("; `join` had succeeded for {node}, so check it and `members`");
        }
        let mut gone = Vec::from_iter(self.goal.leave.iter().map(String::as_str));
        gone.retain(|it| !self.node_state(it).may_be_needed && !self.injector.cluster.is_spare(it));
        if !gone.is_empty() {
            text += &format!("; {} had left by then", gone.join(", "));
        }
        text
    }

    fn deadline(&self) -> Instant {
        let usual = self.best.1.max(self.listed_at) + self.terms.per_node;
        match self.terms.limit {
            ChangeTimeLimit::Recovery if self.has_node_catching_up() => {
                usual.max(self.listed_at + self.injector.rules.recovery_bound)
            }
            ChangeTimeLimit::Usual | ChangeTimeLimit::Recovery => usual,
            ChangeTimeLimit::Until(end) => usual.min(end),
            ChangeTimeLimit::LastOfKind { phase_end } => {
                let last = self.injector.last_change_deadline(phase_end);
                last.map_or(usual, |last| last.max(usual))
            }
        }
    }

    fn has_node_catching_up(&self) -> bool {
        let mut listed = self.goal.join.intersection(&self.members).map(|it| self.node_state(it));
        self.sighting.is_some() && listed.any(|it| it.is_running && it.never_served)
    }

    /// Takes steps until a leader confirms the goal, and returns that leader. Blocks other changes
    /// while a node is joining.
    async fn drive(&mut self) -> Result<Option<String>> {
        let mut guard: Option<MutexGuard<'_, ()>> = None;
        while Instant::now() < self.deadline() {
            if guard.is_none() {
                guard = timeout_at(self.deadline(), self.injector.change_lock.lock()).await.ok();
                continue;
            }
            match self.try_step().await? {
                StepOutcome::Reached(leader) => return Ok(Some(leader)),
                StepOutcome::Refused => break,
                StepOutcome::Progressed => {}
                StepOutcome::Stuck => {
                    if self.goal.join.iter().all(|node| !self.node_state(node).never_served) {
                        guard = None;
                    }
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
        Ok(None)
    }

    fn node_state(&self, node: &str) -> MemberProcessState {
        let cluster = &self.injector.cluster;
        let is_running = cluster.is_running(node);
        let is_kept_down = self.faults.down.contains(node) || self.faults.paused.contains(node);
        let started_at = self.started_at.get(node).copied().unwrap_or(self.best.1);
        // An operator gives up sooner on a machine that has died.
        let is_late = if is_kept_down {
            started_at.elapsed() > self.injector.rules.patience / 4
        } else {
            started_at.max(self.disturbed_at).elapsed() > self.terms.per_node / 2
                && (!is_running || !self.members.contains(node))
        };
        cluster.with_state(node, |it| MemberProcessState {
            is_running,
            never_ran: it.awaits_start_after_add_request(),
            never_served: it.is_joining(),
            is_kept_down,
            may_be_needed: !it.is_removed(),
            is_removal_requested: it.is_removal_uncertain(),
            is_overdue: it.is_joining() && is_late,
        })
    }

    /// Returns whether the cluster has had time for a failover since `since` and the last outage.
    fn has_been_calm(&self, since: Instant) -> bool {
        since.max(self.disturbed_at).elapsed() > self.injector.rules.patience
    }

    fn has_outage(&self) -> bool {
        let DesiredState { cuts, paused, down, removed, .. } = &self.faults;
        !cuts.is_empty() || !paused.is_empty() || !down.is_subset(removed)
    }

    async fn try_step(&mut self) -> Result<StepOutcome> {
        let has_lasted = self.sighting.as_ref().is_some_and(|it| self.has_lasted(it));
        let report = self.injector.find_current_leader().await;
        self.faults = self.injector.active_faults.lock().await.desired();
        if self.has_outage() {
            self.disturbed_at = Instant::now();
        }
        self.recent_steps.retain(|(_, at)| at.elapsed() < REPEAT_INTERVAL);
        let Some(report) = report else {
            self.sighting = None;
            self.obstacle = NO_LEADER.into();
            self.restart_possible_voters().await?;
            return Ok(StepOutcome::Stuck);
        };
        let leader = &report.leader.id;
        if !report.members().contains(leader) {
            self.obstacle = format!("the leader {leader} is not in its own list of members");
            self.restart_possible_voters().await?;
            return Ok(StepOutcome::Stuck);
        }
        let is_confirmed = self.record_sighting(&report) && has_lasted;
        if is_confirmed && self.record_confirmed_members(&report).await? {
            return Ok(StepOutcome::Reached(leader.clone()));
        }
        self.restart_possible_voters().await?;
        self.take_next_step(&report).await
    }

    /// Returns whether the list can no longer be rolled back, if its leader still reports it. Where
    /// no client writes, a calm period stands for the write.
    fn has_lasted(&self, sighting: &MemberListSighting) -> bool {
        let writers = self.injector.activity.writes.nodes_since(sighting.since);
        writers.iter().any(|node| sighting.members.contains(node))
            || self.has_been_calm(sighting.since)
    }

    /// Returns whether `report` is the same as the one before.
    fn record_sighting(&mut self, report: &LeaderReport) -> bool {
        let leader = &report.leader.id;
        self.members = report.members();
        self.announced.retain(|node| !self.members.contains(node));
        // An election and the store's refusals must not use up a node's time to catch up.
        let n_listed = Some(self.goal.join.intersection(&self.members).count());
        if !report.is_doubtful && n_listed > self.most_listed {
            self.most_listed = n_listed;
            self.listed_at = Instant::now();
        }
        self.sighting
            .take_if(|it| report.is_doubtful || it.leader != *leader || it.members != self.members);
        if self.sighting.is_some() {
            return true;
        }
        self.obstacle = format!("the store did not confirm the members that {leader} lists");
        if !report.is_doubtful {
            let members = self.members.clone();
            self.sighting =
                Some(MemberListSighting { leader: leader.clone(), members, since: Instant::now() });
        }
        false
    }

    /// Updates the nodes' states from a confirmed list, and returns whether the goal is reached.
    async fn record_confirmed_members(&mut self, report: &LeaderReport) -> Result<bool> {
        let cluster = &self.injector.cluster;
        let list = report.view.member_list();
        let mut n_placed = 0;
        for node in &(&self.goal.join | &self.goal.leave) {
            let state = self.node_state(node);
            let is_leaving = self.goal.leave.contains(node);
            let is_gone = is_leaving
                || state.is_removal_requested
                || state.may_be_needed && !state.never_served;
            if !list.contains(node) && is_gone {
                cluster.expect_departure(node, true);
                cluster.with_state(node, |it| it.mark_removed());
                self.injector.withhold_reads_from(node);
                n_placed += usize::from(is_leaving);
            } else if list.is_voter(node) && !is_leaving {
                n_placed += usize::from(self.settle_voter(node).await?);
            }
        }
        if n_placed > self.best.0 {
            self.best = (n_placed, Instant::now());
            self.injector.record_progress();
        }
        Ok(n_placed == self.goal.join.len() + self.goal.leave.len())
    }

    /// Makes a confirmed voter an ordinary member. Returns `false` if it has yet to serve.
    async fn settle_voter(&mut self, node: &str) -> Result<bool> {
        let cluster = &self.injector.cluster;
        let state = self.node_state(node);
        if state.never_served {
            self.obstacle = format!("{node} was added to the cluster but does not serve requests");
            if state.is_kept_down {
                return Ok(false);
            }
            if let Err(why) = cluster.poll_until_ready(node, RETRY_INTERVAL).await {
                self.obstacle += &format!(": {why}");
                return Ok(false);
            }
            self.injector.record_joined(node).await;
        }
        if cluster.with_state(node, |it| it.may_not_be_a_member()) {
            cluster.with_state(node, |it| it.mark_voter());
            // A paused or isolated node may still hold a request to remove it.
            if !self.has_outage() {
                cluster.mark_membership_change_finished(node);
            }
            self.injector.start_node(node, None).await?;
        }
        self.injector.activity.leaving_nodes().remove(node);
        Ok(true)
    }

    /// If the change has stalled, starts the nodes that are down only because of it. The store may
    /// need their votes to elect a leader, or to finish the change.
    async fn restart_possible_voters(&mut self) -> Result<()> {
        if !self.has_been_calm(self.best.1) {
            return Ok(());
        }
        for node in &(&self.goal.join | &self.goal.leave) {
            let state = self.node_state(node);
            let is_unlisted = self.sighting.as_ref().is_some_and(|it| !it.members.contains(node));
            let step = MembershipStep::Resume(node.clone());
            if self.injector.cluster.is_down_and_not_a_member(node)
                && (state.may_be_needed || state.never_ran)
                && !is_unlisted
                && !self.is_recent(&step)
            {
                self.start_node(node, state.never_ran).await?;
                self.recent_steps.push((step, Instant::now()));
            }
        }
        Ok(())
    }

    fn is_recent(&self, step: &MembershipStep) -> bool {
        self.recent_steps.iter().any(|(done, _)| done == step)
    }

    /// Returns whether the removed nodes still need time for an election. If they have not learned of
    /// their removal, they may form a second cluster, which erasing them would hide.
    fn awaits_split(&self) -> bool {
        self.goal.join.len() > 1
            && self.started_at.is_empty()
            && self.disturbed_at.elapsed() < self.injector.rules.patience / 2
            && self.best.1.elapsed() < self.terms.per_node / 2
    }

    /// Tries the possible steps in order, until one succeeds.
    async fn take_next_step(&mut self, report: &LeaderReport) -> Result<StepOutcome> {
        let leader = &report.leader.id;
        let is_unconfirmed =
            |node: &String| !self.members.contains(node) && self.node_state(node).may_be_needed;
        if self.goal.leave.iter().any(is_unconfirmed) {
            return Ok(StepOutcome::Stuck);
        }
        let list = report.view.member_list();
        let steps = self.goal.possible_next_steps(leader, &list, |node| self.node_state(node));
        for (index, step) in steps.into_iter().enumerate() {
            if self.is_recent(&step)
                || matches!(step, MembershipStep::Stop(_)) && self.awaits_split()
            {
                break;
            }
            let outcome = self.execute_step(&step, &report.leader).await?;
            // The removal of a node that failed to join only prepares another try.
            if !matches!(&step, MembershipStep::Remove(node) if self.goal.join.contains(node)) {
                self.obstacle = describe_outcome(&step, &outcome, leader);
            }
            let is_for_leader = matches!(step, MembershipStep::TransferLeadership(_))
                || step == MembershipStep::Remove(leader.clone());
            let is_addition = matches!(step, MembershipStep::Announce(_));
            match outcome {
                AdminRequestOutcome::Done => {
                    self.recent_steps.push((step, Instant::now()));
                    return Ok(StepOutcome::Progressed);
                }
                AdminRequestOutcome::Unknown(_) => break,
                _ if is_for_leader && self.terms.may_spare_leader => {
                    self.n_leader_refusals += u32::from(index == 0);
                    self.spare_leader_that_refuses(leader).await;
                }
                AdminRequestOutcome::Refused(_) => return Ok(StepOutcome::Refused),
                // The next node would meet the same refusal, or join at the same time.
                AdminRequestOutcome::NotYet(_) if is_addition && self.goal.leave.is_empty() => {
                    break;
                }
                AdminRequestOutcome::NotYet(_) => {}
            }
        }
        Ok(StepOutcome::Stuck)
    }

    async fn spare_leader_that_refuses(&mut self, leader: &str) {
        let cluster = &self.injector.cluster;
        let follower = self
            .members
            .difference(&self.goal.leave)
            .find(|it| cluster.member_names().contains(it));
        if self.n_leader_refusals >= LEADER_REFUSALS_MAX
            && let Some((follower, id)) = follower.cloned().zip(self.terms.fault_id)
        {
            self.n_leader_refusals = 0;
            cluster.with_state(&follower, |it| it.mark_membership_change_requested());
            self.injector.activity.leaving_nodes().remove(leader);
            self.goal.leave.remove(leader);
            self.goal.leave.insert(follower);
            let mut active_faults = self.injector.active_faults.lock().await;
            active_faults.heal(id);
            active_faults.inject(
                id,
                DesiredState { removed: self.goal.leave.clone(), ..DesiredState::default() },
            );
        }
    }

    async fn execute_step(
        &mut self,
        step: &MembershipStep,
        leader: &Member,
    ) -> Result<AdminRequestOutcome> {
        let injector = self.injector;
        let cluster = &injector.cluster;
        let system = cluster.system();
        Ok(match step {
            MembershipStep::Stop(node) => {
                injector.kill_removed_node(node).await?;
                AdminRequestOutcome::Done
            }
            MembershipStep::Announce(node) => self.announce(node, leader).await?,
            MembershipStep::Start(node) => self.start_node(node, true).await?,
            MembershipStep::Resume(node) => self.start_node(node, false).await?,
            MembershipStep::Promote(node) => {
                system.membership().promote(leader, cluster.member(node)).await
            }
            MembershipStep::TransferLeadership(node) => {
                system.leadership().transfer(leader, cluster.member(node)).await
            }
            MembershipStep::Remove(node) => {
                if let Some(id) = self.terms.fault_id {
                    injector.progress.record_changing_node(id, node);
                    injector.progress.reach(id, FaultMilestone::Requested);
                }
                injector.withhold_reads_from(node);
                let outcome = injector.request_removal(leader, node).await;
                self.sighting.iter_mut().for_each(|it| it.since = Instant::now());
                outcome
            }
        })
    }

    async fn announce(&mut self, node: &str, leader: &Member) -> Result<AdminRequestOutcome> {
        let cluster = &self.injector.cluster;
        let member = std::slice::from_ref(cluster.member(node));
        if self.goal.starts_first {
            // The command may return only when the node has joined.
            self.report_joining(node);
        }
        let outcome = cluster.system().membership().change_members(leader, member, &[]).await;
        if outcome == AdminRequestOutcome::Done {
            self.announced.insert(node.to_owned());
        }
        if !self.goal.starts_first && self.injector.may_have_applied(&outcome) {
            cluster.with_state(node, |node| node.mark_add_requested());
            // The store may have no quorum, and so no leader to ask, until the node runs.
            if outcome == AdminRequestOutcome::Done {
                self.start_node(node, true).await?;
            }
        }
        Ok(outcome)
    }

    async fn start_node(&mut self, node: &str, is_new: bool) -> Result<AdminRequestOutcome> {
        let outcome = self.injector.start_node(node, is_new.then_some(&self.members)).await?;
        if is_new && outcome == AdminRequestOutcome::Done {
            self.started_at.insert(node.to_owned(), Instant::now());
            if !self.goal.starts_first {
                self.report_joining(node);
            }
        }
        Ok(outcome)
    }

    fn report_joining(&self, node: &str) {
        let Some(id) = self.terms.fault_id else { return };
        let is_spare = self.injector.cluster.is_spare(node);
        let milestone = if is_spare { FaultMilestone::Requested } else { FaultMilestone::Joining };
        self.injector.progress.record_changing_node(id, node);
        self.injector.progress.reach(id, milestone);
    }
}

/// Says why a change is unfinished if nothing follows `step`.
fn describe_outcome(step: &MembershipStep, outcome: &AdminRequestOutcome, leader: &str) -> String {
    match outcome {
        AdminRequestOutcome::Done => match step {
            MembershipStep::Announce(node) | MembershipStep::Start(node) => {
                format!("{node} was to join, but {leader} does not list it as a member")
            }
            MembershipStep::Resume(node) => format!("{node} exited before it had joined"),
            _ => format!("the request succeeded, but {leader} does not list the requested members"),
        },
        AdminRequestOutcome::NotYet(why) => format!("{leader} {REFUSED} the request: {why}"),
        AdminRequestOutcome::Unknown(why) => format!("{leader} did not confirm the request: {why}"),
        AdminRequestOutcome::Refused(why) => {
            format!("{leader} {REFUSED} the request permanently: {why}")
        }
    }
}
