//! Chooses a fault's target nodes at injection time, from the roles that running nodes report.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_nemeses::{
    ActiveFaults, ClusterLayout, DesiredState, KeyRoles, ObservedRoles, ResolvedFault, RoleQuery,
    Topology,
};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::activity::ClientActivity;
use super::engine::LastFaultDeadline;
use super::membership::MembershipInjector;
use super::membership::requests::RETRY_INTERVAL;
use super::triggers::TriggerEvent;
use crate::plan::Injection;
use crate::plan::upgrade::NodeVersions;
use crate::run::cluster::NodeCluster;
use crate::systems::{ElectionStatus, Member, System};

/// Overall timeout for querying all nodes about their roles and key replicas.
const ROLE_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// Time to wait for a leader: two slow elections, and much shorter than a fault.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Extra time for two elections, as a multiple of the highest latency between nodes.
const ELECTION_LATENCIES: u32 = 25;
const ELECTION_POLL: Duration = Duration::from_millis(50);
/// Maximum age of role information once the active faults are locked. Older information is queried
/// again, because another fault may have changed the leader.
const MAX_ROLES_AGE: Duration = Duration::from_millis(20);

/// Resolves a planned fault to its target nodes.
pub(super) struct TargetResolver {
    cluster: Arc<NodeCluster>,
    membership: Arc<MembershipInjector>,
    /// The keys that clients work on.
    activity: Arc<ClientActivity>,
    /// The nodes' failure domains, if the plan has any.
    topology: Option<Topology>,
    /// Names of the initial members.
    nodes: Vec<String>,
    active_faults: Arc<Mutex<ActiveFaults>>,
}

impl TargetResolver {
    pub(super) fn new(
        cluster: &Arc<NodeCluster>,
        membership: &Arc<MembershipInjector>,
        activity: &Arc<ClientActivity>,
        topology: Option<Topology>,
        active_faults: &Arc<Mutex<ActiveFaults>>,
    ) -> TargetResolver {
        TargetResolver {
            cluster: Arc::clone(cluster),
            membership: Arc::clone(membership),
            activity: Arc::clone(activity),
            topology,
            nodes: cluster.member_names(),
            active_faults: Arc::clone(active_faults),
        }
    }

    /// Returns the version that each node runs, if the plan includes upgrades.
    pub(super) fn versions(&self) -> Option<&NodeVersions> {
        self.cluster.versions()
    }

    /// Resolves a fault's targets. The last fault of its kind retries until a deadline, typically
    /// waiting for conflicting faults to heal.
    pub(super) async fn resolve_with_retry(
        &self,
        injection: &Injection,
        event: Option<&TriggerEvent>,
        last: Option<LastFaultDeadline>,
    ) -> (MutexGuard<'_, ActiveFaults>, Result<ResolvedFault, String>) {
        // A triggered fault is tied to the moment of its event, so it is never retried.
        let last = last.filter(|_| event.is_none());
        let deadline = |LastFaultDeadline { latest_start: in_time, end }| {
            self.membership.last_change_deadline(&injection.fault, end).unwrap_or(in_time)
        };
        loop {
            let (active_faults, resolved) = self.resolve_once(injection, event).await;
            match (&resolved, last.map(deadline)) {
                (Err(_), Some(until)) if Instant::now() < until => drop(active_faults),
                _ => return (active_faults, resolved),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Resolves a fault's targets once, or returns why it has none, and returns the locked active
    /// faults that the result is based on. The lock is not held while waiting for a role, so other
    /// faults can proceed. The leader known to `event` is not queried again, because the event's
    /// node may be held at its gate and unable to respond.
    async fn resolve_once(
        &self,
        injection: &Injection,
        event: Option<&TriggerEvent>,
    ) -> (MutexGuard<'_, ActiveFaults>, Result<ResolvedFault, String>) {
        let mut query = injection.required_lookups();
        let leader = event.and_then(|event| event.leader.clone());
        query.leader &= leader.is_none();
        let mut roles = ObservedRoles::default();
        if query != RoleQuery::default() {
            let state = self.current_state(&*self.active_faults.lock().await);
            roles = self.wait_for_roles(query, &state.down).await;
        }
        let queried_at = Instant::now();
        let active_faults = self.active_faults.lock().await;
        let state = self.current_state(&active_faults);
        let nodes = self.all_nodes(&state);
        if query != RoleQuery::default() && queried_at.elapsed() > MAX_ROLES_AGE {
            roles = self.query_roles(query, &state.down).await;
        }
        roles.leader = leader.or(roles.leader);
        roles.source = event.and_then(|event| event.node.clone());
        if let Some(targets) = &injection.struck {
            roles.key.clone_from(&targets.key);
            roles.struck = Some(targets.clone());
        }
        let ground = ClusterLayout {
            nodes: &nodes,
            spares: &self.membership.free_spares(&state),
            topology: self.topology.as_ref(),
        };
        let resolved =
            injection.fault.resolve(ground, &state, &roles).map_err(|skipped| skipped.to_string());
        (active_faults, resolved)
    }

    /// Returns the faults' desired state, extended by the nodes that are down for other reasons and
    /// the removed members that have not rejoined.
    fn current_state(&self, active_faults: &ActiveFaults) -> DesiredState {
        let mut state = active_faults.desired();
        let out = self.cluster.non_members();
        state.removed.extend(out.into_iter().filter(|node| !self.cluster.is_spare(node)));
        let nodes = self.all_nodes(&state);
        state.down.extend(nodes.into_iter().filter(|node| !self.cluster.is_running(node)));
        state
    }

    /// Returns the planned nodes and the spares that have joined.
    fn all_nodes(&self, state: &DesiredState) -> Vec<String> {
        self.nodes.iter().chain(&state.joined).cloned().collect()
    }

    /// Waits for a leader until `deadline`. Does not lock the active faults, because an election
    /// may depend on a fault being healed.
    pub(super) async fn await_leader(&self, deadline: Instant) {
        loop {
            let down =
                self.nodes.iter().filter(|node| !self.cluster.is_running(node)).cloned().collect();
            let leader = self.query_roles(RoleQuery::LEADER, &down).await.leader;
            if leader.is_some() || Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }

    /// Queries the roles and key replicas of the nodes that are not `down`, waiting for a leader or
    /// candidate if one is needed. Dense faults often leave the cluster leaderless, and a fault
    /// kind whose only injection fell into an election would go untested.
    async fn wait_for_roles(&self, query: RoleQuery, down: &BTreeSet<String>) -> ObservedRoles {
        let latency_us = self.topology.as_ref().map_or(0, Topology::max_latency_us);
        let latency = Duration::from_micros(latency_us) * ELECTION_LATENCIES;
        let deadline = Instant::now() + ELECTION_TIMEOUT + latency;
        loop {
            let roles = self.query_roles(query, down).await;
            let is_missing = (query.leader && roles.leader.is_none())
                || (query.candidate && roles.candidate.is_none());
            if !is_missing || Instant::now() >= deadline {
                return roles;
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }

    pub(super) async fn query_roles(
        &self,
        query: RoleQuery,
        down: &BTreeSet<String>,
    ) -> ObservedRoles {
        let key = query.key_pick.and_then(|pick| self.activity.pick_key(pick));
        let mut requests = JoinSet::new();
        let is_up =
            |member: &&Member| !down.contains(&member.id) && self.cluster.is_running(&member.id);
        for member in self.cluster.nodes().iter().filter(is_up) {
            let (system, member, key) =
                (Arc::clone(self.cluster.system()), member.clone(), key.clone());
            requests.spawn(async move {
                query_node_role(system.as_ref(), member, query, key.as_deref()).await
            });
        }
        let mut roles = ObservedRoles::default();
        let deadline = Instant::now() + ROLE_QUERY_TIMEOUT;
        while let Ok(Some(response)) = tokio::time::timeout_at(deadline, requests.join_next()).await
        {
            let Ok(response) = response else { continue };
            if response.is_leader {
                roles.leader = Some(response.node.clone());
            }
            if response.position.campaigns {
                roles.candidate = Some(response.node.clone());
            }
            roles.logs.extend(response.position.log_end.map(|end| (response.node, end)));
            if let (Some(key), Some(replicas)) = (&key, response.replicas) {
                roles.key = Some(KeyRoles { key: key.to_string(), coordinator: None, replicas });
            }
            let key_known = roles.key.is_some() || key.is_none();
            let leader_known = roles.leader.is_some() || !query.leader;
            // Finding the most recent log requires responses from all nodes.
            if key_known
                && leader_known
                && (roles.candidate.is_some() || !query.candidate)
                && !query.logs
            {
                break;
            }
        }
        roles
    }
}

/// One node's response to a role query.
struct RoleResponse {
    node: String,
    is_leader: bool,
    position: ElectionStatus,
    replicas: Option<Vec<String>>,
}

async fn query_node_role(
    system: &dyn System,
    member: Member,
    query: RoleQuery,
    key: Option<&str>,
) -> RoleResponse {
    let leads = query.leader && system.is_leader(&member).await.ok().flatten().unwrap_or(false);
    let position = match query.candidate || query.logs {
        true => system.position(&member).await.unwrap_or_default(),
        false => ElectionStatus::default(),
    };
    let replicas = match key {
        Some(key) => system.replicas(&member, key).await.ok().flatten(),
        None => None,
    };
    RoleResponse { node: member.id, is_leader: leads, position, replicas }
}
