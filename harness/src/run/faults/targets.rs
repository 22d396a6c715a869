//! Chooses a fault's target nodes at injection time, from the roles that running nodes report.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_nemeses::{Asks, Ground, KeyRoles, Resolved, Roles, State, Topology, World};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::activity::Activity;
use super::engine::Last;
use super::membership::Membership;
use super::membership::requests::PAUSE;
use super::triggers::Event;
use crate::plan::Injection;
use crate::plan::upgrade::Versions;
use crate::run::cluster::Cluster;
use crate::systems::{Member, Position, System};

/// Overall timeout for querying all nodes about their roles and key replicas.
const ROLES_BOUND: Duration = Duration::from_millis(500);
/// Time to wait for a leader: two slow elections, and much shorter than a fault.
pub(crate) const ELECTION_BOUND: Duration = Duration::from_secs(1);
/// Extra time for two elections, as a multiple of the highest latency between nodes.
const ELECTION_LATENCIES: u32 = 25;
const ELECTION_POLL: Duration = Duration::from_millis(50);
/// Maximum age of role information once the active faults are locked. Older information is queried
/// again, because another fault may have changed the leader.
const FRESH: Duration = Duration::from_millis(20);

/// Resolves a planned fault to its target nodes.
pub(super) struct Targets {
    cluster: Arc<Cluster>,
    membership: Arc<Membership>,
    /// The keys that clients work on.
    activity: Arc<Activity>,
    /// The nodes' failure domains, if the plan has any.
    topology: Option<Topology>,
    /// Names of the initial members.
    nodes: Vec<String>,
    world: Arc<Mutex<World>>,
}

impl Targets {
    pub(super) fn new(
        cluster: &Arc<Cluster>,
        membership: &Arc<Membership>,
        activity: &Arc<Activity>,
        topology: Option<Topology>,
        world: &Arc<Mutex<World>>,
    ) -> Targets {
        Targets {
            cluster: Arc::clone(cluster),
            membership: Arc::clone(membership),
            activity: Arc::clone(activity),
            topology,
            nodes: cluster.member_names(),
            world: Arc::clone(world),
        }
    }

    /// Returns the version that each node runs, if the plan includes upgrades.
    pub(super) fn versions(&self) -> Option<&Versions> {
        self.cluster.versions()
    }

    /// Resolves a fault's targets. The last fault of its kind retries until a deadline, typically
    /// waiting for conflicting faults to heal.
    pub(super) async fn resolve_in_time(
        &self,
        injection: &Injection,
        event: Option<&Event>,
        last: Option<Last>,
    ) -> (MutexGuard<'_, World>, Result<Resolved, String>) {
        // A triggered fault is tied to the moment of its event, so it is never retried.
        let last = last.filter(|_| event.is_none());
        let deadline = |Last { in_time, end }| {
            self.membership.last_deadline(&injection.fault, end).unwrap_or(in_time)
        };
        loop {
            let (world, resolved) = self.resolve(injection, event).await;
            match (&resolved, last.map(deadline)) {
                (Err(_), Some(until)) if Instant::now() < until => drop(world),
                _ => return (world, resolved),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Resolves a fault's targets once, or returns why it has none, and returns the locked active
    /// faults that the result is based on. The lock is not held while waiting for a role, so other
    /// faults can proceed. The leader known to `event` is not queried again, because the event's
    /// node may be held at its gate and unable to respond.
    async fn resolve(
        &self,
        injection: &Injection,
        event: Option<&Event>,
    ) -> (MutexGuard<'_, World>, Result<Resolved, String>) {
        let mut asks = injection.asks();
        let leader = event.and_then(|event| event.leader.clone());
        asks.leader &= leader.is_none();
        let mut roles = Roles::default();
        if asks != Asks::default() {
            let now = self.now(&*self.world.lock().await);
            roles = self.find_roles(asks, &now.down).await;
        }
        let answered = Instant::now();
        let world = self.world.lock().await;
        let now = self.now(&world);
        let nodes = self.all_nodes(&now);
        if asks != Asks::default() && answered.elapsed() > FRESH {
            roles = self.ask_roles(asks, &now.down).await;
        }
        roles.leader = leader.or(roles.leader);
        roles.source = event.and_then(|event| event.node.clone());
        if let Some(struck) = &injection.struck {
            roles.key.clone_from(&struck.key);
            roles.struck = Some(struck.clone());
        }
        let ground = Ground {
            nodes: &nodes,
            spares: &self.membership.free_spares(&now),
            topology: self.topology.as_ref(),
        };
        let resolved =
            injection.fault.resolve(ground, &now, &roles).map_err(|skipped| skipped.to_string());
        (world, resolved)
    }

    /// Returns the faults' desired state, extended by the nodes that are down for other reasons and
    /// the removed members that have not rejoined.
    fn now(&self, world: &World) -> State {
        let mut now = world.desired();
        let out = self.cluster.out();
        now.removed.extend(out.into_iter().filter(|node| !self.cluster.is_spare(node)));
        let nodes = self.all_nodes(&now);
        now.down.extend(nodes.into_iter().filter(|node| !self.cluster.is_running(node)));
        now
    }

    /// Returns the planned nodes and the spares that have joined.
    fn all_nodes(&self, now: &State) -> Vec<String> {
        self.nodes.iter().chain(&now.joined).cloned().collect()
    }

    /// Waits for a leader until `deadline`. Does not lock the active faults, because an election
    /// may depend on a fault being healed.
    pub(super) async fn await_leader(&self, deadline: Instant) {
        loop {
            let down =
                self.nodes.iter().filter(|node| !self.cluster.is_running(node)).cloned().collect();
            let leader = self.ask_roles(Asks::LEADER, &down).await.leader;
            if leader.is_some() || Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }

    /// Queries the roles and key replicas of the nodes that are not `down`, waiting for a leader or
    /// candidate if one is needed. Dense faults often leave the cluster leaderless, and a fault
    /// kind whose only injection fell into an election would go untested.
    async fn find_roles(&self, asks: Asks, down: &BTreeSet<String>) -> Roles {
        let latency_us = self.topology.as_ref().map_or(0, Topology::farthest_us);
        let latency = Duration::from_micros(latency_us) * ELECTION_LATENCIES;
        let deadline = Instant::now() + ELECTION_BOUND + latency;
        loop {
            let roles = self.ask_roles(asks, down).await;
            let is_missing = (asks.leader && roles.leader.is_none())
                || (asks.candidate && roles.candidate.is_none());
            if !is_missing || Instant::now() >= deadline {
                return roles;
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }

    pub(super) async fn ask_roles(&self, asks: Asks, down: &BTreeSet<String>) -> Roles {
        let key = asks.key_pick.and_then(|pick| self.activity.pick(pick));
        let mut questions = JoinSet::new();
        let is_up =
            |member: &&Member| !down.contains(&member.id) && self.cluster.is_running(&member.id);
        for member in self.cluster.nodes().iter().filter(is_up) {
            let (system, member, key) =
                (Arc::clone(self.cluster.system()), member.clone(), key.clone());
            questions.spawn(async move {
                ask_node(system.as_ref(), member, asks, key.as_deref()).await
            });
        }
        let mut roles = Roles::default();
        let deadline = Instant::now() + ROLES_BOUND;
        while let Ok(Some(answer)) = tokio::time::timeout_at(deadline, questions.join_next()).await
        {
            let Ok(answer) = answer else { continue };
            if answer.leads {
                roles.leader = Some(answer.node.clone());
            }
            if answer.position.campaigns {
                roles.candidate = Some(answer.node.clone());
            }
            roles.logs.extend(answer.position.log_end.map(|end| (answer.node, end)));
            if let (Some(key), Some(replicas)) = (&key, answer.replicas) {
                roles.key = Some(KeyRoles { key: key.to_string(), coordinator: None, replicas });
            }
            let key_known = roles.key.is_some() || key.is_none();
            let leader_known = roles.leader.is_some() || !asks.leader;
            // Finding the most recent log requires responses from all nodes.
            if key_known
                && leader_known
                && (roles.candidate.is_some() || !asks.candidate)
                && !asks.logs
            {
                break;
            }
        }
        roles
    }
}

/// One node's response to a role query.
struct Answer {
    node: String,
    leads: bool,
    position: Position,
    replicas: Option<Vec<String>>,
}

async fn ask_node(system: &dyn System, member: Member, asks: Asks, key: Option<&str>) -> Answer {
    let leads = asks.leader && system.is_leader(&member).await.ok().flatten().unwrap_or(false);
    let position = match asks.candidate || asks.logs {
        true => system.position(&member).await.unwrap_or_default(),
        false => Position::default(),
    };
    let replicas = match key {
        Some(key) => system.replicas(&member, key).await.ok().flatten(),
        None => None,
    };
    Answer { node: member.id, leads, position, replicas }
}
