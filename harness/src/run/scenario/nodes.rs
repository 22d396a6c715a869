//! Finds the nodes that the words of a step stand for, such as `leader` or `follower`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_nemeses::{DesiredState, ResolvedFault};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{ScenarioRun, StepResult, within};
use crate::plan::scenario::step::{NodeChoice, NodeSelection, NodeWord};
use crate::run::faults::cues::stranded_nodes;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a node gets to say whether it leads. The probe of a running cluster may have to log in.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);

impl ScenarioRun<'_> {
    /// Returns the initial members, and the spare nodes that have joined.
    pub(super) fn members(&self) -> Vec<String> {
        let joined = self.faults.iter().flat_map(|it| it.held.resolved.state.joined.clone());
        self.run.cluster.member_names().into_iter().chain(joined).collect()
    }

    pub(super) fn running_members(&self) -> Vec<String> {
        let mut members = self.members();
        members.retain(|node| self.run.cluster.is_running(node));
        members
    }

    fn members_in_scope(&self, choice: &NodeChoice) -> Vec<String> {
        let all = self.run.cluster.roles();
        let roles = choice.roles_in_scope(all);
        let mut members = self.members();
        members.retain(|node| all.len() == 1 || roles.iter().any(|role| role.contains(node)));
        members
    }

    /// Returns whether `node` runs, is not paused, and has not been removed.
    fn is_awake(&self, node: &str) -> bool {
        let mut states = self.faults.iter().map(|it| &it.held.resolved.state);
        let is_stopped = states.any(|it| {
            it.paused.contains(node) || it.down.contains(node) || it.removed.contains(node)
        });
        self.run.cluster.is_running(node) && !is_stopped
    }

    /// Returns those of `nodes` that partitions keep from a majority of them.
    fn cut_off(&self, nodes: &[String]) -> Vec<String> {
        let cuts = self.faults.iter().flat_map(|it| it.held.resolved.state.cuts.clone());
        let state = DesiredState { cuts: cuts.collect(), ..DesiredState::default() };
        let mut stranded =
            stranded_nodes(&ResolvedFault { nodes: Vec::new(), key: None, state }, nodes);
        if stranded.len() == nodes.len() {
            // No side has a majority, so only those count that the steps have cut off.
            let partitions =
                self.faults.iter().filter(|it| !it.held.resolved.state.cuts.is_empty());
            stranded = partitions.flat_map(|it| it.targets.clone()).collect();
        }
        stranded
    }

    /// Returns the nodes that a request without `at` tries, in order.
    pub(super) async fn servers(&self) -> Vec<String> {
        let mut nodes = self.usable_servers();
        let leaders = self.claimants(&nodes, None).await;
        let n_failures = |node: &String| self.n_failures.get(node).copied().unwrap_or(0);
        nodes.sort_by_key(|node| (!leaders.contains(node), n_failures(node)));
        nodes
    }

    /// During an election, a write may get no response at all.
    pub(super) async fn wait_for_any_leader(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        let has_leader =
            self.run.cluster.roles().iter().any(|it| it.has_leader && it.serves_clients);
        while has_leader
            && Instant::now() < deadline
            && self.claimants(&self.usable_servers(), None).await.is_empty()
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the nodes that serve clients, without those that are stopped or cut off, unless all are.
    fn usable_servers(&self) -> Vec<String> {
        let serving = self.run.members_serving_clients();
        let mut nodes = Vec::from_iter(serving.into_iter().map(|member| member.id));
        let cut_off = self.cut_off(&nodes);
        let is_usable = |node: &String| self.is_awake(node) && !cut_off.contains(node);
        if nodes.iter().any(is_usable) {
            nodes.retain(is_usable);
        }
        nodes
    }

    /// Returns those of `nodes` that say that they lead `group`, which by default is the first one.
    async fn claimants(&self, nodes: &[String], group: Option<&String>) -> Vec<String> {
        let cluster = &self.run.cluster;
        let mut questions = JoinSet::new();
        for node in nodes.iter().filter(|node| self.is_awake(node)) {
            let (system, member) = (Arc::clone(cluster.system()), cluster.member(node).clone());
            questions.spawn(async move {
                let groups = timeout(CLAIM_TIMEOUT, system.leadership().led_groups(&member)).await;
                (member.id, groups.unwrap_or_default())
            });
        }
        let mut by_group: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (node, groups) in questions.join_all().await {
            for group in groups {
                by_group.entry(group).or_default().push(node.clone());
            }
        }
        let mut leaders = match group {
            Some(group) => by_group.remove(group).unwrap_or_default(),
            None => by_group.into_values().next().unwrap_or_default(),
        };
        leaders.sort();
        leaders
    }

    /// Waits for a leader that no fault has cut off. While two say so, one usually steps down soon.
    async fn find_leader(&mut self, choice: &NodeChoice, limit: Duration) -> StepResult<String> {
        let leadership = (choice.role.clone(), choice.group.clone());
        let mut nodes = self.members_in_scope(choice);
        let cut_off = self.cut_off(&nodes);
        nodes.retain(|node| !cut_off.contains(node));
        if choice.word == NodeWord::NewLeader {
            let Some(former) = self.last_leaders.get(&leadership) else {
                return Err("no earlier step has chosen a leader; write `leader`"
                    .to_owned()
                    .into());
            };
            nodes.retain(|node| node != former);
        }
        let began = Instant::now();
        let leader = loop {
            let mut leaders = self.claimants(&nodes, choice.group.as_ref()).await;
            let is_settled = leaders.len() == 1 || began.elapsed() >= self.patience().min(limit);
            if is_settled && let Some(leader) = leaders.pop() {
                break leader;
            }
            if began.elapsed() >= limit {
                let mut why = match &nodes[..] {
                    [] => "no node is left that could lead".to_owned(),
                    _ => {
                        format!("none of {} said that it leads {}", nodes.join(", "), within(limit))
                    }
                };
                if let Some(node) = cut_off.first() {
                    why += &format!("; {node} is cut off, so only its name stands for it");
                }
                return Err(why.into());
            }
            sleep(POLL_INTERVAL).await;
        };
        self.last_leaders.insert(leadership, leader.clone());
        Ok(leader)
    }

    /// Returns the nodes that do not lead. Without a fault, an election is awaited first.
    async fn find_followers(&self, choice: &NodeChoice, limit: Duration) -> Vec<String> {
        let mut nodes = self.members_in_scope(choice);
        let deadline = Instant::now() + limit;
        loop {
            let leaders = self.claimants(&nodes, choice.group.as_ref()).await;
            if !leaders.is_empty() || !self.faults.is_empty() || Instant::now() >= deadline {
                nodes.retain(|node| self.is_awake(node) && !leaders.contains(node));
                return nodes;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_named(&self, node: &String) -> bool {
        self.names.values().any(|named| named.contains(node))
    }

    /// Returns the nodes that `choice` stands for, if the step has already chosen `taken`.
    pub(super) async fn resolve(
        &mut self,
        choice: &NodeChoice,
        taken: &[String],
        limit: Duration,
    ) -> StepResult<Vec<String>> {
        let mut nodes = self.members_in_scope(choice);
        let n_members = nodes.len();
        let n_wanted = match &choice.word {
            NodeWord::Named(name) => return self.named(name),
            NodeWord::Leader | NodeWord::NewLeader => {
                return Ok(vec![self.find_leader(choice, limit).await?]);
            }
            NodeWord::Follower | NodeWord::Followers => {
                nodes = self.find_followers(choice, limit).await;
                (choice.word == NodeWord::Follower).then_some(1)
            }
            NodeWord::Others if taken.is_empty() => {
                nodes.retain(|node| !self.is_named(node));
                None
            }
            NodeWord::Others | NodeWord::All => None,
            NodeWord::Any => Some(1),
            NodeWord::Minority => Some((n_members - 1) / 2),
            NodeWord::Majority => Some(n_members / 2 + 1),
        };
        nodes.retain(|node| !taken.contains(node));
        let Some(n_wanted) = n_wanted else {
            return if nodes.is_empty() { Err(no_node_left()) } else { Ok(nodes) };
        };
        let is_hit = |node: &String| self.faults.iter().any(|it| it.targets.contains(node));
        nodes.retain(|node| self.is_awake(node));
        nodes.sort_by_key(|node| (is_hit(node), self.is_named(node)));
        nodes.get(..n_wanted).map(<[String]>::to_vec).ok_or_else(no_node_left)
    }

    fn named(&self, name: &String) -> StepResult<Vec<String>> {
        match self.names.get(name) {
            Some(nodes) => Ok(nodes.clone()),
            None if self.run.pool.plan.node_names().contains(name) => Ok(vec![name.clone()]),
            None => Err(format!("the step that was to name `{name}` has chosen no node").into()),
        }
    }

    /// Returns the nodes of all `choices`, each once.
    pub(super) async fn resolve_all(
        &mut self,
        choices: &[NodeChoice],
        taken: &[String],
        limit: Duration,
    ) -> StepResult<Vec<String>> {
        let mut chosen: Vec<String> = Vec::new();
        for choice in choices {
            let mut nodes = self.resolve(choice, &[taken, &chosen].concat(), limit).await?;
            nodes.retain(|node| !chosen.contains(node));
            chosen.extend(nodes);
        }
        Ok(chosen)
    }

    /// Notes the nodes that the current step has chosen, and gives them their `name`.
    pub(super) fn bind(&mut self, name: Option<&String>, nodes: &[String]) {
        self.report.record.nodes = nodes.to_vec();
        if let Some(name) = name {
            self.names.insert(name.clone(), nodes.to_vec());
        }
    }

    pub(super) async fn wait_for_nodes(
        &mut self,
        selection: &NodeSelection,
        limit: Duration,
    ) -> StepResult {
        let nodes = self.resolve_all(&selection.choices, &[], limit).await?;
        self.bind(selection.name.as_ref(), &nodes);
        // These nodes have just answered.
        if selection.choices.iter().all(|it| it.word.needs_leader()) {
            return Ok(());
        }
        self.wait_until_ready(&nodes, limit).await
    }

    pub(super) async fn wait_until_ready(&self, nodes: &[String], limit: Duration) -> StepResult {
        let deadline = Instant::now() + limit;
        for node in nodes {
            if self.faults.iter().any(|it| it.held.resolved.state.down.contains(node)) {
                return Err(format!("{node} is down; add `start {node}` before").into());
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if let Err(why) = self.run.cluster.poll_until_ready(node, left).await {
                return Err(format!("{node} was not ready {}: {why}", within(limit)).into());
            }
        }
        Ok(())
    }
}

fn no_node_left() -> super::StepFailure {
    "too few running nodes fit this step".to_owned().into()
}
