//! Finds the node that a step of an episode targets, and points the step's fault at it.

use std::sync::Arc;
use std::time::Duration;

use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::{Fault, RecordedTargets};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::EpisodeRunner;
use super::progress::StepProgress;
use crate::plan::FaultInjection;
use crate::plan::schedule::episode::{FaultMilestone, StepTarget};
use crate::run::faults::groups::{leaders_by_group, leaders_of_targeted_group};

/// Minimum pause between two rounds of leader probes. A slow probe gets a pause of its own length.
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(10);

/// Once one node has claimed to lead, the others get this much longer to answer. A sharded store
/// has several leaders.
const OTHER_CLAIMS_WAIT: Duration = Duration::from_millis(10);

/// Writes that ended longer ago than this say nothing about which node leads.
const RECENT: Duration = Duration::from_millis(150);

/// The node that a step targets.
pub(super) struct StepVictim {
    pub(super) node: String,
    /// Whether the store has exactly one leader, and Squall knows it. Only then does a write on
    /// another node prove that a failover is over or was not needed.
    pub(super) is_leader_known: bool,
    /// The groups that the node leads, in a store with groups or roles. Such a store may acknowledge
    /// writes throughout a failover, which is over only when these groups have new leaders.
    pub(super) groups: Vec<String>,
    /// The groups that only this node leads, with an empty name if its role has one leader. `None` if
    /// that is unknown, as when several nodes claim the same leadership.
    pub(super) led: Option<Vec<String>>,
}

impl EpisodeRunner {
    /// Returns the node that `target` means now. The step's id varies the choice among equals.
    ///
    /// # Errors
    /// The reason why there is no such node.
    pub(super) async fn find_victim(
        &self,
        target: StepTarget,
        step: &FaultInjection,
    ) -> Result<StepVictim, String> {
        let cluster = &self.engine.cluster;
        let roles = step.roles_in_scope(cluster.roles());
        let can_lead = roles.iter().any(|role| role.has_leader || role.serves_clients);
        let earlier =
            target.other_fault().map(|id| self.engine.progress.step(id)).unwrap_or_default();
        let leaders = match target {
            StepTarget::SameAs(other) => {
                let node = earlier.target.ok_or_else(|| format!("fault {other} had no target"))?;
                // A node that is out cannot say what it led.
                let led = match self.unaffected_nodes(step).contains(&node) {
                    true => self.sole_leaderships(step, &node).await,
                    false => earlier.led,
                };
                return Ok(StepVictim { node, is_leader_known: false, groups: Vec::new(), led });
            }
            _ if !can_lead || self.seems_leaderless(step) => Vec::new(),
            StepTarget::Leader => self.wait_for_leaders(step).await,
            StepTarget::SuccessorOf(_) => self.find_successors(step, &earlier).await,
            StepTarget::Follower => {
                self.find_leaders(step, Instant::now() + self.patience(step)).await
            }
            // Nodes that stop together must not wait for each other's probes.
            StepTarget::OtherThan(_) => {
                let leaders = leaders_by_group(cluster, &self.unaffected_nodes(step)).await;
                leaders.into_values().flatten().collect()
            }
        };
        let mut nodes = self.unaffected_nodes(step);
        if matches!(target, StepTarget::Leader | StepTarget::SuccessorOf(_)) && can_lead {
            self.sort_by_hits(&mut nodes);
            nodes.splice(..0, leaders.iter().cloned());
        } else {
            if let StepTarget::OtherThan(_) = target {
                nodes.retain(|node| earlier.target.as_ref() != Some(node));
            }
            let turn = usize::try_from(step.id).unwrap_or(0).checked_rem(nodes.len());
            nodes.rotate_left(turn.unwrap_or(0));
            nodes.sort_by_key(|node| leaders.contains(node));
        }
        let node = nodes
            .into_iter()
            .next()
            .ok_or("every node that it could target is stopped or cut off")?;
        self.latest_hits
            .lock()
            .expect("no holder of this lock panics")
            .insert(node.clone(), step.id);
        let groups = match cluster.roles().len() > 1 || roles.iter().any(|role| role.has_groups) {
            true => cluster.system().leadership().led_groups(cluster.member(&node)).await,
            false => Vec::new(),
        };
        let led = self.sole_leaderships(step, &node).await;
        Ok(StepVictim { node, is_leader_known: leaders.len() == 1, groups, led })
    }

    /// Puts the nodes last that steps have targeted most recently. Among the nodes that claim one
    /// leadership, those are the deposed ones.
    fn sort_by_hits(&self, nodes: &mut [String]) {
        let hits = self.latest_hits.lock().expect("no holder of this lock panics");
        nodes.sort_by_key(|node| hits.get(node).copied());
    }

    /// Returns what [`StepVictim::led`] holds for `node`.
    async fn sole_leaderships(&self, step: &FaultInjection, node: &String) -> Option<Vec<String>> {
        let cluster = &self.engine.cluster;
        cluster.role_of(node).filter(|role| role.has_leader)?;
        let leaders = leaders_by_group(cluster, &self.unaffected_nodes(step)).await;
        let own = leaders.into_iter().filter(|(_, nodes)| nodes.contains(node));
        own.map(|(group, nodes)| (nodes.len() == 1).then_some(group)).collect()
    }

    /// Returns the nodes that lead what the target of the step `earlier` led, or else any leaders.
    async fn find_successors(&self, step: &FaultInjection, earlier: &StepProgress) -> Vec<String> {
        let mut leaders =
            leaders_by_group(&self.engine.cluster, &self.unaffected_nodes(step)).await;
        let mut named = earlier.led.iter().flatten().filter(|group| !group.is_empty());
        match named.find_map(|group| leaders.remove(group)) {
            Some(mut successors) => {
                self.sort_by_hits(&mut successors);
                successors
            }
            // Its failover has had all the time that it gets.
            None if earlier.reached_at(FaultMilestone::Healed).is_none() => {
                self.find_leaders(step, Instant::now() + self.patience(step)).await
            }
            None => self.wait_for_leaders(step).await,
        }
    }

    /// Returns the running members in the scope of `step` that no step has stopped or cut off.
    pub(super) fn unaffected_nodes(&self, step: &FaultInjection) -> Vec<String> {
        let (active, outsiders) =
            (self.engine.progress.active_steps(), self.engine.cluster.non_member_names());
        let mut nodes = step.nodes_in_scope(self.engine.cluster.roles());
        nodes.retain(|node| {
            self.engine.cluster.is_running(node)
                && !outsiders.contains(node)
                && active.iter().all(|step| !step.disabled.contains(node))
        });
        nodes
    }

    /// Waits for an election, but no longer than a slow failover takes.
    async fn wait_for_leaders(&self, step: &FaultInjection) -> Vec<String> {
        let deadline = Instant::now() + self.patience(step);
        loop {
            let began = Instant::now();
            let leaders = self.find_leaders(step, deadline).await;
            if !leaders.is_empty() || Instant::now() >= deadline {
                return leaders;
            }
            sleep(began.elapsed().max(PROBE_PAUSE_MIN)).await;
        }
    }

    /// Returns the unaffected nodes that lead, starting with the one that acknowledged the latest
    /// write.
    async fn find_leaders(&self, step: &FaultInjection, deadline: Instant) -> Vec<String> {
        let (cluster, candidates) = (&self.engine.cluster, self.unaffected_nodes(step));
        if let Some(mut leaders) = leaders_of_targeted_group(cluster, step, &candidates).await {
            self.sort_by_hits(&mut leaders);
            return leaders;
        }
        let active = self.engine.progress.active_steps();
        let injections = active.iter().filter_map(|step| step.reached_at(FaultMilestone::Injected));
        // In a slow store, even the latest write began a while ago.
        let recent = RECENT + 2 * self.engine.activity.writes.latest_latency();
        let since = injections.fold(Instant::now() - recent, Instant::max);
        let mut writers = self.engine.activity.writes.nodes_since(since);
        if !self.sees_writes {
            // Any node may be the one that takes writes, so they take turns.
            writers.clone_from(&candidates);
            self.sort_by_hits(&mut writers);
        }
        if step.roles_in_scope(cluster.roles()).iter().all(|role| !role.has_leader) {
            writers.retain(|node| candidates.contains(node));
            // If several nodes acknowledge writes, the latest one says nothing about a leader.
            self.sort_by_hits(&mut writers);
            return writers;
        }
        let mut leaders = self.probe_leaders(candidates, deadline).await;
        self.sort_by_hits(&mut leaders);
        leaders.sort_by_key(|node| writers.iter().position(|it| it == node).unwrap_or(usize::MAX));
        leaders
    }

    pub(super) async fn probe_leaders(
        &self,
        nodes: Vec<String>,
        mut deadline: Instant,
    ) -> Vec<String> {
        let (began, mut probes) = (Instant::now(), JoinSet::new());
        for node in nodes {
            let cluster = Arc::clone(&self.engine.cluster);
            probes.spawn(async move {
                let leads =
                    cluster.system().leadership().is_leader_now(cluster.member(&node)).await;
                matches!(leads, Ok(Some(true))).then_some(node)
            });
        }
        let mut leaders = Vec::new();
        while let Ok(Some(answer)) = timeout_at(deadline, probes.join_next()).await {
            if let Ok(Some(node)) = answer {
                leaders.push(node);
                deadline = deadline.min(Instant::now() + began.elapsed() + OTHER_CLAIMS_WAIT);
            }
        }
        leaders
    }
}

/// Makes `injection` target `node`. Most faults keep the role that they name, for reports. A
/// partition that has no target is rearranged so that `node` is on its losing side.
pub(super) fn point_at(injection: &mut FaultInjection, node: &str, members: &[String]) {
    let others = || members.iter().filter(|other| *other != node).cloned();
    let move_to = |order: &mut Vec<String>, index: usize| {
        order.retain(|other| other != node);
        order.insert(index.min(order.len()), node.to_owned());
    };
    if let Fault::Partition(PartitionFault { shape }) = &mut injection.fault {
        match shape {
            PartitionShape::OneWay { muted } if muted.len() == 1 => *muted = vec![node.to_owned()],
            PartitionShape::OneWay { muted } => *muted = others().collect(),
            PartitionShape::Halves { order } | PartitionShape::MajoritiesRing { order } => {
                move_to(order, 0);
            }
            // The first node is the bridge, which reaches all others.
            PartitionShape::Bridge { order } => move_to(order, 1),
            PartitionShape::IsolateOne { .. } | PartitionShape::CutCoordinator { .. } => {}
        }
    }
    injection.struck = Some(RecordedTargets { nodes: vec![node.to_owned()], ..Default::default() });
}
