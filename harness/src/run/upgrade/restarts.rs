//! The steps of an upgrade that restart nodes.

use std::time::Duration;

use squall_checker::history::mark::{UpgradeEvent, UpgradeOutage};
use tokio::time::{Instant, sleep, sleep_until};

use super::{StageError, StageResult, UpgradeRunner, WRITES_FOR_SNAPSHOT};
use crate::plan::schedule::episode::mix::survives_concurrent_kills;
use crate::plan::schedule::episode::pace::StorePace;
use crate::plan::upgrade::{NodeVersion, SwitchedNodes};
use crate::run::faults::groups::leaders_by_group;
use crate::run::faults::restarts::{NodeRestart, ShutdownRequest};
use crate::stores::roles::NodeRole;

/// The default time between the stop signal and the kill, as under Docker. A store's `returns` is added.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// The least time between the start of a node and the stop of another, in which it catches up.
const CATCH_UP_MIN: Duration = Duration::from_millis(400);

/// How often each peer may be restarted until a node wins the election.
const ELECTIONS_PER_PEER: usize = 3;

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl UpgradeRunner<'_> {
    fn role_of(&self, node: &str) -> NodeRole {
        self.run.cluster.role_of(node).cloned().unwrap_or_default()
    }

    fn returns(&self, node: &str) -> Duration {
        Duration::from_millis(self.role_of(node).times.map_or(0, |it| it.restart_ms))
    }

    fn same_version(&self, nodes: Vec<String>) -> NodeRestart {
        NodeRestart { id: self.next_fault_id(), kind: "restart", nodes, says: None, to: None }
    }

    fn next_fault_id(&self) -> u64 {
        self.next_fault_id.replace(self.next_fault_id.get() + 1)
    }

    /// Returns the nodes of `role` that say that they lead. Waits for an election.
    async fn leaders(&self, role: &NodeRole) -> Vec<String> {
        let patience =
            Duration::from_millis(StorePace::for_role(&self.run.pool.plan, role).patience_ms);
        let deadline = Instant::now() + patience;
        while role.has_leader && Instant::now() < deadline {
            let leaders = leaders_by_group(&self.run.cluster, &role.nodes).await;
            if !leaders.is_empty() {
                return leaders.into_values().flatten().collect();
            }
            sleep(LEADER_POLL_INTERVAL).await;
        }
        Vec::new()
    }

    /// Returns `which` nodes among those of `role` that run `version`.
    pub(super) async fn choose(
        &self,
        (which, role): (SwitchedNodes, &str),
        version: NodeVersion,
    ) -> Vec<String> {
        let mut nodes = self.nodes_with(version, role);
        let Some(first) = nodes.first() else { return nodes };
        if which == SwitchedNodes::All {
            nodes.sort();
        } else {
            let leaders = self.leaders(&self.role_of(first)).await;
            nodes.sort_by_key(|node| leaders.contains(node) != (which == SwitchedNodes::Leader));
            nodes.truncate(1);
        }
        nodes
    }

    pub(super) async fn restart_unchanged(&self, nodes: Vec<String>) -> StageResult {
        if !nodes.is_empty() {
            self.restart(&self.same_version(nodes), Duration::ZERO, None).await?;
        }
        Ok(())
    }

    /// Restarts `which` nodes of `role` with the version `to`. `crash` says whether their start is
    /// crashed by power failures too, and on all of them.
    pub(super) async fn switch(
        &self,
        (which, role): (SwitchedNodes, &str),
        to: NodeVersion,
        crash: Option<(bool, bool)>,
    ) -> StageResult {
        let [old, new] = &self.versions.settings.names;
        let (from, kind, change) = match to {
            NodeVersion::New => {
                (NodeVersion::Old, "upgrade", format!("upgraded from {old} to {new}"))
            }
            NodeVersion::Old => {
                (NodeVersion::New, "rollback", format!("rolled back from {new} to {old}"))
            }
        };
        let nodes = self.choose((which, role), from).await;
        if nodes.is_empty() {
            return Ok(());
        }
        let verb = if nodes.len() == 1 { "was" } else { "were" };
        let says = (old != new).then(|| format!("{} {verb} {change}", nodes.join(", ")));
        let kind = if says.is_some() { kind } else { "restart" };
        let restart = NodeRestart { id: self.next_fault_id(), kind, nodes, says, to: Some(to) };
        self.restart(&restart, Duration::ZERO, crash).await.map(drop)
    }

    /// Keeps a node of `version` and `role` down for `lag`. If it `leads`, restarts its peers afterwards
    /// until it does.
    pub(super) async fn catch_up(
        &self,
        (version, role): (NodeVersion, &str),
        lag: Duration,
        leads: bool,
    ) -> StageResult {
        let Some(node) = self.nodes_with(version, role).pop() else { return Ok(()) };
        let mut serves = self.restart(&self.same_version(vec![node.clone()]), lag, None).await?;
        let (role, back) = (self.role_of(&node), Instant::now());
        sleep(CATCH_UP_MIN).await;
        let peers: Vec<&String> = role.nodes.iter().filter(|it| leads && **it != node).collect();
        let mut leaders = self.leaders(&role).await;
        // The node's group is unknown, so each leader of a group is restarted once. Without any known
        // leader, each peer is, so that the store needs the node.
        let mut turns = peers.clone();
        turns.retain(|it| !role.has_groups || leaders.contains(it));
        let has_one_leader = role.has_leader && !role.has_groups;
        for peer in turns.repeat(if has_one_leader { ELECTIONS_PER_PEER } else { 1 }) {
            if !serves || leaders.contains(&node) {
                break;
            }
            let leader = leaders.first().filter(|_| has_one_leader);
            let victim = leader.unwrap_or(peer);
            let rivals = peers.iter().filter(|it| **it != victim && leader.is_some());
            let rivals: Vec<String> =
                rivals.take(peers.len() / 2).map(ToString::to_string).collect();
            self.hold_back(&rivals).await?;
            serves = self
                .restart(&self.same_version(vec![victim.clone()]), Duration::ZERO, None)
                .await?;
            self.wait_for_recovery(&rivals, "a restart").await?;
            leaders = self.leaders(&role).await;
        }
        if self.has_client()
            && !leaders.contains(&node)
            && self.load.activity.replies.served_at(&node) < Some(back)
        {
            let what = format!("the data of {node} after its catch-up (it neither served nor led)");
            self.record(&UpgradeEvent::Untested { what });
        }
        Ok(())
    }

    /// Now that all nodes run one version, shows whether the store always needs that node, or
    /// its leader.
    pub(super) async fn repeat_first_unserved_outage(&self) -> StageResult {
        let Some(UpgradeOutage { node, was_leader, .. }) = self.first_unserved.get() else {
            return Ok(());
        };
        let leaders = self.leaders(&self.role_of(node)).await;
        let successor = leaders.first().filter(|_| *was_leader && !leaders.contains(node));
        self.restart_unchanged(vec![successor.unwrap_or(node).clone()]).await
    }

    /// Lets `nodes` miss a write, so that they lose an election that follows at once. They are then
    /// still starting, which the store must claim to survive.
    async fn hold_back(&self, nodes: &[String]) -> StageResult {
        let plan = &self.run.pool.plan;
        if nodes.is_empty() || !survives_concurrent_kills(&plan.system) {
            return Ok(());
        }
        let restart = self.same_version(nodes.to_vec());
        self.stop(&restart).await?;
        let served = self.wait_for_write(Duration::from_millis(plan.outage_limit_ms())).await;
        self.load.faults.start_nodes(&restart).await?;
        served.map(drop)
    }

    /// Returns how long it takes until `groups` have new leaders and a write is acknowledged, if that
    /// is less than `limit`. A write alone may have gone to another group.
    async fn wait_for_service(
        &self,
        role: &NodeRole,
        groups: &[String],
        limit: Duration,
    ) -> StageResult<Option<Duration>> {
        let (began, mut vacant) = (Instant::now(), groups.to_vec());
        while !vacant.is_empty() {
            if began.elapsed() >= limit {
                return Ok(None);
            }
            self.unless_crashed(sleep(LEADER_POLL_INTERVAL)).await?;
            let leaders = leaders_by_group(&self.run.cluster, &role.nodes).await;
            vacant.retain(|group| !leaders.contains_key(group));
        }
        let served = self.wait_for_write(limit.saturating_sub(began.elapsed())).await?;
        Ok(served.map(|_| began.elapsed()))
    }

    fn shutdown_request(&self, node: &str) -> ShutdownRequest {
        let cluster = &self.run.cluster;
        let policy = match self.versions.version_of(node) {
            NodeVersion::Old => self.versions.old.hosting().stop_policy(cluster.member(node)),
            NodeVersion::New => cluster.system().hosting().stop_policy(cluster.member(node)),
        };
        let grace = policy.grace_period.unwrap_or(STOP_GRACE + self.returns(node));
        ShutdownRequest { node: node.to_owned(), signal: policy.signal, grace }
    }

    /// Stops the nodes, and gives them the version of their next start.
    async fn stop(&self, restart: &NodeRestart) -> StageResult {
        let mut requests = Vec::new();
        if !self.plan.kills || self.needs_clean_stop {
            requests.extend(restart.nodes.iter().map(|node| self.shutdown_request(node)));
        }
        let forced = self.load.faults.stop_nodes(restart, &requests).await?;
        for ShutdownRequest { node, signal, grace } in forced.clone() {
            let waited_ms = grace.as_millis().try_into().unwrap_or(u64::MAX);
            self.record(&UpgradeEvent::StopForced { node, signal: signal.to_string(), waited_ms });
        }
        let Some(to) = restart.to else { return Ok(()) };
        if self.needs_clean_stop
            && let Some(ShutdownRequest { node, .. }) = forced.first()
        {
            self.load.faults.start_nodes(restart).await?;
            return Err(StageError::Unverified(format!(
                "{node} kept its version, as it had to be killed and the file has `upgrade.clean_stop`"
            )));
        }
        restart.nodes.iter().for_each(|node| self.versions.set_version(node, to));
        // A node that joins later gets the version of the whole cluster.
        let of_spares =
            if self.nodes_with(NodeVersion::Old, "").is_empty() { to } else { NodeVersion::Old };
        for spare in self.run.cluster.spares() {
            self.versions.set_version(&spare.id, of_spares);
        }
        Ok(())
    }

    /// Stops the nodes, starts them no sooner than after `lag`, and waits until the store has
    /// recovered. Returns `false` if it acknowledged no write while a single node was down.
    async fn restart(
        &self,
        restart: &NodeRestart,
        lag: Duration,
        crash: Option<(bool, bool)>,
    ) -> StageResult<bool> {
        let (plan, nodes) = (&self.run.pool.plan, &restart.nodes);
        let role = self.role_of(&nodes[0]);
        let was_leader = self.leaders(&role).await.contains(&nodes[0]);
        let mut outage = UpgradeOutage { was_leader, ..UpgradeOutage::default() };
        let cluster = &self.run.cluster;
        let groups = match role.has_groups {
            true => cluster.system().leadership().led_groups(cluster.member(&nodes[0])).await,
            false => Vec::new(),
        };
        self.stop(restart).await?;
        let mut serves = true;
        if !self.has_client() {
            sleep(Duration::from_millis(StorePace::for_role(plan, &role).failover_ms)).await;
        } else if nodes.len() == 1 && role.nodes.len() > 1 {
            outage.limit_ms = plan.outage_limit_ms();
            // The node has to start again even if another has crashed.
            let served =
                self.wait_for_service(&role, &groups, Duration::from_millis(outage.limit_ms)).await;
            if let Ok(served) = served {
                serves = served.is_some();
                outage.served_ms = served.and_then(|it| it.as_millis().try_into().ok());
                (outage.node, outage.role) = (nodes[0].clone(), role.name);
                if !serves {
                    self.first_unserved.get_or_init(|| outage.clone());
                }
                self.record(&UpgradeEvent::Outage(outage));
            }
        }
        if serves && !lag.is_zero() {
            self.serve(lag, WRITES_FOR_SNAPSHOT).await;
        }
        if let Some((power, together)) = crash {
            let victims = if together { &nodes[..] } else { &nodes[..1] };
            let limits = (|| self.next_fault_id(), self.bound);
            if self.load.faults.crash_starting_nodes((restart, victims), power, limits).await? == 0
            {
                let what = format!(
                    "a crash in the first start of {} (no file operation was seen)",
                    nodes[0]
                );
                self.record(&UpgradeEvent::Untested { what });
            }
        } else {
            self.load.faults.start_nodes(restart).await?;
        }
        let began = Instant::now();
        let event =
            restart.says.clone().unwrap_or_else(|| format!("the restart of {}", nodes.join(", ")));
        self.wait_for_recovery(nodes, &event).await?;
        sleep_until(began + self.returns(&nodes[0]).max(CATCH_UP_MIN)).await;
        Ok(serves)
    }
}
