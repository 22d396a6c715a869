//! The client self-test steps that measure how long each role needs to replace a leader and to
//! restart a node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::process::{Signal, signal};
use squall_workloads::{ClientOperation, ClientOutcome};

use super::steps::{ClientSelfTest, POLL_INTERVAL, execute};
use super::times::RecoveryTimes;
use super::{SelfTestOutcome, SelfTestStep};
use crate::stores::Member;
use crate::stores::roles::NodeRole;

/// Most leaders that are killed, one after another, in a role with groups.
const GROUP_LEADERS_MAX: usize = 3;

/// Number of keys that are written to reach all shards of a small cluster.
const N_KEYS_FOR_ALL_SHARDS: usize = 16;

/// The nodes that claim to lead each group. A role with one leader has one group, without a name.
type LeadersByGroup<'a> = BTreeMap<String, Vec<&'a Member>>;

impl ClientSelfTest<'_> {
    /// Measures the failover and restart times of `role`, and compares them with the cluster file.
    pub(super) async fn check_recovery_of_role(&self, role: &NodeRole) -> Vec<SelfTestStep> {
        let (mut steps, failover) = self.check_failovers(role).await;
        let needs_takeover = !steps.is_empty();
        let mut restart = self.full_restart.get().copied().filter(|_| role.serves_clients);
        if !role.name.is_empty() || self.serving.is_empty() {
            let measured = self.measure_restart(role).await;
            restart = restart.max(measured.as_ref().ok().copied());
            let result = measured.err().unwrap_or(SelfTestOutcome::Fine);
            steps.push(SelfTestStep { tried: "a killed node restarts".into(), result });
        } else if role.has_groups {
            // Later steps need the keys of all groups, and report it if the cluster does not serve.
            let _ = self.restore_cluster().await;
        }
        let times = RecoveryTimes { restart, failover };
        steps.push(SelfTestStep {
            tried: "faults last long enough for the store to restart and fail over".into(),
            result: times.compare_with_cluster_file(&role.name, role.times, needs_takeover),
        });
        for step in steps.iter_mut().filter(|_| !role.name.is_empty()) {
            step.tried = format!("role {}: {}", role.name, step.tried);
        }
        steps
    }

    /// Returns one step for each leader that was killed, and the longest failover. Two nodes suffice
    /// if the cluster file sets `takes_over`; otherwise three are needed.
    async fn check_failovers(&self, role: &NodeRole) -> (Vec<SelfTestStep>, Option<Duration>) {
        let (mut steps, mut longest, mut tested) = (Vec::new(), None, BTreeSet::new());
        if !role.has_leader || role.nodes.len() < if declares_failover(role) { 2 } else { 3 } {
            return (steps, longest);
        }
        for _ in 0..if role.has_groups { GROUP_LEADERS_MAX } else { 1 } {
            let mut tried = "another node becomes leader after the leader is killed".to_owned();
            let measured = match self.await_leaders(role).await {
                Err(outcome) => Err(outcome),
                Ok(leaders) => {
                    let untested = leaders.iter().find(|(group, _)| !tested.contains(*group));
                    let Some((group, nodes)) = untested else { break };
                    if role.has_groups {
                        tried = format!("group {group}: {tried}");
                    }
                    let led = leaders.iter().filter(|(_, others)| others[0] == nodes[0]);
                    let led: Vec<String> = led.map(|(group, _)| group.clone()).collect();
                    tested.extend(led.iter().cloned());
                    self.measure_failover(role, nodes[0], &led).await
                }
            };
            let took = measured.as_ref().ok().copied();
            if let Some(took) = took.filter(|_| role.has_groups) {
                tried = format!("{tried} ({:.1} s)", took.as_secs_f64());
            }
            steps.push(SelfTestStep {
                tried,
                result: measured.err().unwrap_or(SelfTestOutcome::Fine),
            });
            if took.is_none() {
                break;
            }
            longest = longest.max(took);
        }
        (steps, longest)
    }

    /// Waits until the role has a leader, or exactly one for each group.
    async fn await_leaders(&self, role: &NodeRole) -> Result<LeadersByGroup<'_>, SelfTestOutcome> {
        if role.has_groups || !role.name.is_empty() {
            self.restore_cluster().await?;
        }
        let limit = AdaptiveDeadline::for_process_tree(self.recovery_timeout);
        loop {
            let leaders = self.current_leaders(role).await;
            let contested = leaders.iter().find(|(_, nodes)| role.has_groups && nodes.len() > 1);
            let why = match contested {
                Some((group, nodes)) => format!(
                    "both {} and {} lead the group {group}; `leads` must print only the groups \
                     that its own node leads",
                    nodes[0].id, nodes[1].id
                ),
                None if !leaders.is_empty() => return Ok(leaders),
                None if role.has_groups => format!(
                    "`leads` printed no group on any node {}",
                    self.describe_recovery_timeout()
                ),
                None => format!("no node became leader {}", self.describe_recovery_timeout()),
            };
            if limit.is_over() || !self.has_running_node(role) {
                return Err(SelfTestOutcome::NotExamined(why));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn has_running_node(&self, role: &NodeRole) -> bool {
        role.nodes.iter().any(|node| self.cluster.is_running(node))
    }

    async fn current_leaders(&self, role: &NodeRole) -> LeadersByGroup<'_> {
        let mut leaders = LeadersByGroup::new();
        for member in self.cluster.members() {
            if role.contains(&member.id) && self.cluster.is_running(&member.id) {
                for group in self.cluster.system().leadership().led_groups(member).await {
                    let nodes = leaders.entry(group).or_default();
                    nodes.extend((!nodes.contains(&member)).then_some(member));
                }
            }
        }
        leaders
    }

    /// Kills `leader`, and returns the time until all its `groups` have another leader and writes
    /// succeed.
    async fn measure_failover(
        &self,
        role: &NodeRole,
        leader: &Member,
        groups: &[String],
    ) -> Result<Duration, SelfTestOutcome> {
        let key = self.key_owned_by(leader, "squall-successor").await;
        let began = Instant::now();
        self.kill(&leader.id).await?;
        let limit = AdaptiveDeadline::for_process_tree(self.recovery_timeout);
        let successor = loop {
            let leaders = self.current_leaders(role).await;
            if groups.iter().all(|group| leaders.contains_key(group)) {
                break leaders[&groups[0]][0];
            }
            if limit.is_over() || !self.has_running_node(role) {
                return Err(self.describe_missing_failover(role, leader));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        if !self.await_writes(&key, Some(successor)).await {
            return Err(SelfTestOutcome::NotExamined(format!(
                "{} became leader, but no write succeeded {}",
                successor.id,
                self.describe_recovery_timeout()
            )));
        }
        Ok(began.elapsed())
    }

    fn describe_missing_failover(&self, role: &NodeRole, leader: &Member) -> SelfTestOutcome {
        let mut why = format!(
            "the leader {} was killed, and no other node became leader {}",
            leader.id,
            self.describe_recovery_timeout()
        );
        if role.has_groups {
            why += ". Check that each group has a replica, and keeps its name under a new leader";
        }
        match declares_failover(role) {
            true => SelfTestOutcome::NotExamined(why),
            false => SelfTestOutcome::NotObserved(format!(
                "{why}. Set `takes_over` (the failover time) in the cluster file; otherwise \
                 faults may be too short to cause a failover"
            )),
        }
    }

    /// Returns the time from restarting a killed node of `role` until it is ready and writes succeed.
    async fn measure_restart(&self, role: &NodeRole) -> Result<Duration, SelfTestOutcome> {
        // A failover step leaves its victim stopped.
        let are_all_running = role.nodes.iter().all(|node| self.cluster.is_running(node));
        if let Some(node) = role.nodes.last().filter(|_| are_all_running) {
            self.restore_cluster().await?;
            self.kill(node).await?;
        }
        let began = Instant::now();
        self.restore_cluster().await?;
        Ok(began.elapsed())
    }

    async fn kill(&self, node: &str) -> Result<(), SelfTestOutcome> {
        self.cluster.prepare_kill(node).await;
        if let Some(pid) = self.cluster.target(node).init_pid {
            signal(pid, Signal::Kill).map_err(|it| SelfTestOutcome::NotExamined(it.to_string()))?;
        }
        let limit = AdaptiveDeadline::for_process_tree(self.recovery_timeout);
        while self.cluster.is_running(node) {
            if limit.is_over() {
                return Err(SelfTestOutcome::NotExamined(format!(
                    "{node} did not exit when killed"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Restarts the stopped nodes, and waits until all nodes are ready and writes succeed.
    pub(super) async fn restore_cluster(&self) -> Result<(), SelfTestOutcome> {
        let untested = |why: String| Err(SelfTestOutcome::NotExamined(why));
        for Member { id: node, .. } in self.cluster.members() {
            if !self.cluster.is_running(node)
                && let Err(error) = self.cluster.start(node).await
            {
                return untested(format!("{node} failed to restart: {error:#}"));
            }
        }
        for Member { id: node, .. } in self.cluster.members() {
            if let Err(why) = self.cluster.poll_until_ready(node, self.recovery_timeout).await {
                return untested(format!("{node} did not become ready after a restart: {why}"));
            }
        }
        if !self.await_writes("squall-restored", None).await {
            let timeout = self.describe_recovery_timeout();
            return untested(format!("after a restart, no write succeeded {timeout}"));
        }
        Ok(())
    }

    /// Waits until `key` has been written, and further keys if the store has groups. Tries the nodes
    /// in turn, but only `leader` if that serves all keys. Returns `false` on timeout.
    async fn await_writes(&self, key: &str, leader: Option<&Member>) -> bool {
        if self.serving.is_empty() {
            return true;
        }
        let has_groups = self.cluster.roles().iter().any(|role| role.has_groups);
        let writers = match leader.filter(|it| !has_groups && self.serving.contains(it)) {
            Some(leader) => std::slice::from_ref(leader),
            None => &self.serving,
        };
        let more = (0..N_KEYS_FOR_ALL_SHARDS).filter(|_| has_groups);
        let mut keys: Vec<String> = more.map(|number| format!("{key}-{number}")).collect();
        keys.push(key.to_owned());
        let limit = AdaptiveDeadline::for_process_tree(self.recovery_timeout);
        while !limit.is_over() && writers.iter().any(|it| self.cluster.is_running(&it.id)) {
            for writer in writers {
                let mut client = self.new_client(writer, "successor");
                while self.cluster.is_running(&writer.id)
                    && let Some(write) = keys.last().map(|key| ClientOperation::write(&**key, 4))
                    && matches!(execute(&mut *client, &write).await, ClientOutcome::Ok(_))
                {
                    keys.pop();
                }
                if keys.is_empty() {
                    return true;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }
}

fn declares_failover(role: &NodeRole) -> bool {
    role.times.is_some_and(|times| times.failover_ms > 0)
}
