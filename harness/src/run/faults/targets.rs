//! Chooses a fault's target nodes at injection time, from the roles that running nodes report.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_nemeses::{
    ActiveFaults, ClusterLayout, DesiredState, KeyPlacement, NodeRoleQuery, ObservedRoles,
    ResolvedFault, Topology,
};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::activity::ClientActivity;
use super::engine::InjectionRetryDeadline;
use super::groups::leaders_of_targeted_group;
use super::membership::MembershipInjector;
use super::membership::requests::RETRY_INTERVAL;
use super::triggers::FiredTrigger;
use crate::plan::FaultInjection;
use crate::plan::upgrade::versions::NodeVersions;
use crate::run::cluster::NodeCluster;
use crate::stores::{ElectionStatus, Member, System};

/// Total time allowed for asking all nodes who leads and which nodes replicate a key.
const ROLE_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// The same for a running cluster, whose probes may have to log in to other machines.
const REMOTE_ROLE_QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for a leader before injecting a fault. It is enough for two slow elections, yet
/// much shorter than a fault lasts.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// On a slow network, the wait for a leader grows by this many times the highest latency between
/// nodes. That is enough for two elections.
const ELECTION_LATENCY_FACTOR: u32 = 25;
const ELECTION_POLL: Duration = Duration::from_millis(50);
/// Maximum age of the nodes' reported roles when a fault's targets are chosen. Older roles are
/// queried again, because another fault may have changed the leader in the meantime.
const MAX_ROLES_AGE: Duration = Duration::from_millis(20);

/// Resolves a planned fault to its target nodes.
pub(super) struct TargetResolver {
    cluster: Arc<NodeCluster>,
    membership: Arc<MembershipInjector>,
    /// Client activity, used to pick a key that is currently in use.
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
    pub(super) fn node_program_versions(&self) -> Option<&NodeVersions> {
        self.cluster.program_versions()
    }

    /// Chooses a fault's target nodes, and retries until `retry_deadline` if that is set. A retry
    /// typically succeeds once a conflicting fault has healed.
    ///
    /// The deadline is set only for the last planned injection of each fault kind.
    pub(super) async fn choose_targets_with_retry(
        &self,
        injection: &FaultInjection,
        event: Option<&FiredTrigger>,
        retry_deadline: Option<InjectionRetryDeadline>,
    ) -> (MutexGuard<'_, ActiveFaults>, Result<ResolvedFault, String>) {
        // A triggered fault is tied to the moment of its event, so it is never retried.
        let retry_deadline = retry_deadline.filter(|_| event.is_none());
        let deadline = |InjectionRetryDeadline { latest_start: in_time, end }| {
            self.membership.deadline_for_last_fault(&injection.fault, end).unwrap_or(in_time)
        };
        loop {
            let (active_faults, resolved) = self.choose_targets_once(injection, event).await;
            match (&resolved, retry_deadline.map(deadline)) {
                (Err(_), Some(until)) if Instant::now() < until => drop(active_faults),
                _ => return (active_faults, resolved),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Makes one attempt to choose a fault's target nodes. Returns the targets, or the reason why
    /// there are none. Also returns the lock on the active faults, because the choice depends on
    /// them.
    ///
    /// While it waits for a leader or candidate it does not hold the lock, so other faults can
    /// proceed. If `event` names the leader, it does not ask the nodes again: the trigger may have
    /// blocked one of them.
    async fn choose_targets_once(
        &self,
        injection: &FaultInjection,
        event: Option<&FiredTrigger>,
    ) -> (MutexGuard<'_, ActiveFaults>, Result<ResolvedFault, String>) {
        let mut query = injection.roles_to_look_up();
        let leader = event.and_then(|event| event.leader.clone());
        query.leader &= leader.is_none();
        let mut roles = ObservedRoles::default();
        if query != NodeRoleQuery::default() {
            let state = self.current_state(&*self.active_faults.lock().await);
            roles = self.wait_for_roles(injection, query, &state.down).await;
        }
        let queried_at = Instant::now();
        let active_faults = self.active_faults.lock().await;
        let state = self.current_state(&active_faults);
        let nodes = self.all_nodes(&state);
        if query != NodeRoleQuery::default() && queried_at.elapsed() > MAX_ROLES_AGE {
            roles = self.query_roles_in_scope(injection, query, &state.down).await;
        }
        roles.leader = leader.or(roles.leader);
        roles.source = event.and_then(|event| event.node.clone());
        if let Some(targets) = &injection.struck {
            roles.key.clone_from(&targets.key);
            roles.struck = Some(targets.clone());
        }
        let ground = ClusterLayout {
            nodes: &nodes,
            spares: &self.membership.available_spare_nodes(&state),
            topology: self.topology.as_ref(),
        };
        let resolved = injection
            .resolve((ground, self.cluster.roles()), state, &roles)
            .map_err(|skipped| skipped.to_string());
        (active_faults, resolved)
    }

    /// Returns the cluster's actual fault state: what the active faults demand, plus the nodes that
    /// are down for other reasons and the removed members that have not rejoined.
    fn current_state(&self, active_faults: &ActiveFaults) -> DesiredState {
        let mut state = active_faults.desired();
        let out = self.cluster.non_member_names();
        state.removed.extend(out.into_iter().filter(|node| !self.cluster.is_spare(node)));
        let nodes = self.all_nodes(&state);
        state.down.extend(nodes.into_iter().filter(|node| !self.cluster.is_running(node)));
        state
    }

    /// Returns the initial members and the spare nodes that have joined the cluster.
    fn all_nodes(&self, state: &DesiredState) -> Vec<String> {
        self.nodes.iter().chain(&state.joined).cloned().collect()
    }

    /// Waits for a leader until `deadline`. Does not lock the active faults, because an election
    /// may depend on a fault being healed.
    pub(super) async fn await_leader(&self, injection: &FaultInjection, deadline: Instant) {
        loop {
            let down =
                self.nodes.iter().filter(|node| !self.cluster.is_running(node)).cloned().collect();
            let leader =
                self.query_roles_in_scope(injection, NodeRoleQuery::LEADER, &down).await.leader;
            if leader.is_some() || Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }

    /// Asks the nodes that are not `down` for their roles and for a key's replicas. If `query`
    /// needs a leader or candidate, waits briefly for one to appear.
    ///
    /// Frequent faults often leave the cluster without a leader. Without the wait, a fault kind
    /// that is planned only once could hit an election and go untested.
    async fn wait_for_roles(
        &self,
        injection: &FaultInjection,
        query: NodeRoleQuery,
        down: &BTreeSet<String>,
    ) -> ObservedRoles {
        let latency_us = self.topology.as_ref().map_or(0, Topology::max_latency_us);
        let latency = Duration::from_micros(latency_us) * ELECTION_LATENCY_FACTOR;
        let deadline = Instant::now() + ELECTION_TIMEOUT + latency;
        loop {
            let roles = self.query_roles_in_scope(injection, query, down).await;
            let is_missing = (query.leader && roles.leader.is_none())
                || (query.candidate && roles.candidate.is_none());
            if !is_missing || Instant::now() >= deadline {
                return roles;
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }

    /// Asks only the nodes of the fault's role, and means the leader of the fault's group.
    pub(super) async fn query_roles_in_scope(
        &self,
        injection: &FaultInjection,
        query: NodeRoleQuery,
        down: &BTreeSet<String>,
    ) -> ObservedRoles {
        let skipped = down | &injection.nodes_out_of_scope(self.cluster.roles());
        let mut nodes = self.nodes.clone();
        nodes.retain(|node| !skipped.contains(node));
        match leaders_of_targeted_group(&self.cluster, injection, &nodes).await {
            Some(mut leaders) => {
                ObservedRoles { leader: leaders.pop(), ..ObservedRoles::default() }
            }
            None => self.query_roles(query, &skipped).await,
        }
    }

    async fn query_roles(&self, query: NodeRoleQuery, down: &BTreeSet<String>) -> ObservedRoles {
        let key = query.key_pick.and_then(|pick| self.activity.nth_key_in_use(pick));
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
        let is_remote = self.cluster.is_existing();
        let deadline =
            Instant::now() + if is_remote { REMOTE_ROLE_QUERY_TIMEOUT } else { ROLE_QUERY_TIMEOUT };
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
                roles.key =
                    Some(KeyPlacement { key: key.to_string(), coordinator: None, replicas });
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
    query: NodeRoleQuery,
    key: Option<&str>,
) -> RoleResponse {
    let leads = query.leader
        && system.leadership().is_leader(&member).await.ok().flatten().unwrap_or(false);
    let position = match query.candidate || query.logs {
        true => system.leadership().position(&member).await.unwrap_or_default(),
        false => ElectionStatus::default(),
    };
    let replicas = match key {
        Some(key) => system.inspection().replicas(&member, key).await.ok().flatten(),
        None => None,
    };
    RoleResponse { node: member.id, is_leader: leads, position, replicas }
}
