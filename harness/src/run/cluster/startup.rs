//! Starts a node or a service for the first time, in the order that the fields `after` and
//! `depends_on` of a cluster file ask for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use squall_checker::history::mark::ReadinessWaitReason;
use squall_nemeses::deadline::AdaptiveDeadline;
use tokio::sync::watch;

use super::NodeCluster;
use super::programs::ProgramOnNode;
use super::ready::SLOW_START_NOTICE;
use super::services::POLL_INTERVAL;
use super::sockets::ListeningScope;
use crate::stores::NodeStatus;
use crate::stores::cluster_file::ClusterService;
use crate::stores::cluster_file::service_table::StartCondition;
use crate::support::console::stdout::print_note;

/// How far the first start of a node or service has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StartStage {
    Started,
    Healthy,
    /// A node is ready, or a service with `once` has completed.
    Done,
    Failed,
}

/// The stage of each start, which all starts share.
type StartStages = watch::Sender<BTreeMap<String, StartStage>>;

impl NodeCluster {
    /// Returns the nodes and services that `node` waits for, each with the stage that it must reach.
    fn prerequisites(&self, node: &str) -> Vec<(&String, StartStage)> {
        let after = self.role_of(node).map_or(&[][..], |role| &role.after);
        let earlier = self.roles().iter().filter(|role| after.contains(&role.name));
        let mut all =
            Vec::from_iter(earlier.flat_map(|it| &it.nodes).map(|it| (it, StartStage::Done)));
        all.extend(self.predecessor_of(node).map(|it| (it, StartStage::Healthy)));
        for (name, condition) in self.service(node).iter().flat_map(|it| &it.table.depends_on) {
            let stage = match condition {
                StartCondition::Started => StartStage::Started,
                StartCondition::Healthy => StartStage::Healthy,
                StartCondition::Completed => StartStage::Done,
            };
            all.extend(
                self.services().iter().find(|it| it.name == *name).map(|it| (&it.id, stage)),
            );
        }
        all
    }

    /// Starts `node` once all that it depends on has come far enough, and waits until it is ready
    /// itself. Returns `None` if one of those failed to start.
    pub(crate) async fn start_in_order(
        self: &Arc<Self>,
        node: &str,
        stages: &StartStages,
        timeout: Duration,
    ) -> Option<Result<NodeStatus>> {
        let earlier = self.prerequisites(node);
        let can_start = stages
            .subscribe()
            .wait_for(|now| earlier.iter().all(|(id, stage)| now.get(*id) >= Some(stage)))
            .await
            .is_ok_and(|now| earlier.iter().all(|(id, _)| now[*id] != StartStage::Failed));
        let reach = |stage| stages.send_modify(|now| now.extend([(node.to_owned(), stage)]));
        let status = match can_start {
            true => Some(self.start_and_wait(node, &reach, timeout).await),
            false => None,
        };
        reach(if matches!(status, Some(Ok(_))) { StartStage::Done } else { StartStage::Failed });
        status
    }

    /// Runs the hooks of a service that has just started, and waits until it is healthy or, with
    /// `once`, has completed.
    async fn wait_for_service(
        self: &Arc<Self>,
        service: &ClusterService,
        reach: &(impl Fn(StartStage) + Sync),
        timeout: Duration,
    ) -> Result<()> {
        let (ClusterService { name, id, table, .. }, member) = (service, self.member(&service.id));
        if service.may_restart() {
            self.restart_whenever_due(id, name);
        }
        if let Err(why) = self.system.hosting().run_post_start(member, timeout).await {
            // The command also fails if the service's own process has just failed.
            let _ = self.wait_for_exit(id, Duration::from_millis(300)).await;
            bail!("{}; {why}", self.describe_failed_start(service, "failed"));
        }
        reach(StartStage::Started);
        let limit = AdaptiveDeadline::for_process_tree(timeout);
        let mut notice_at = Some(Instant::now() + SLOW_START_NOTICE);
        let awaits_health =
            |it: &ClusterService| it.table.depends_on.get(name) == Some(&StartCondition::Healthy);
        // A service may never open a port, or only once its dependants are running.
        let port_limit = (table.store || self.services().iter().any(awaits_health))
            .then(|| AdaptiveDeadline::for_process_tree(timeout / 2));
        while !self.has_ended(id) {
            let before = self.listening_scope(id);
            let is_private = || {
                port_limit.as_ref().is_some_and(|it| !it.is_over())
                    && before != ListeningScope::Network
                    && before.max(self.listening_scope(id)) != ListeningScope::Nowhere
            };
            let why = match table.once {
                true => "it is still running; if it never ends, remove its `once`".into(),
                false => match self.system.hosting().check_health(member).await {
                    Some(Err(why)) => why,
                    // Many entry points first run a temporary server for their own use.
                    Some(Ok(())) if is_private() => {
                        tokio::time::sleep(10 * POLL_INTERVAL).await;
                        "its health check passes, but other services cannot connect to it yet"
                            .into()
                    }
                    Some(Ok(())) => {
                        reach(StartStage::Healthy);
                        return Ok(());
                    }
                    None => return Ok(()),
                },
            };
            if limit.is_over() {
                let what = if table.once { "did not finish" } else { "did not become healthy" };
                let what = format!("{what} within its `start_timeout` of {} s", timeout.as_secs());
                bail!("{}; {why}", self.describe_failed_start(service, &what));
            }
            if notice_at.take_if(|at| *at < Instant::now()).is_some() {
                print_note(&format!("waiting for the service `{name}`: {why}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // The check of a node's readiness reports its exit.
        if service.is_auxiliary() && self.exit_code(id) != Some(0) {
            bail!(self.describe_failed_start(service, "failed"));
        }
        Ok(())
    }

    /// Explains that `node` never became ready.
    fn start_failure(&self, node: &str) -> anyhow::Error {
        let role = self.role_of(node).filter(|role| !role.name.is_empty());
        let role = role.map(|role| format!(" (role `{}`)", role.name)).unwrap_or_default();
        match self.service(node).filter(|service| service.name != node) {
            Some(ClusterService { name, .. }) => {
                anyhow!("{node} (service `{name}`) never became ready")
            }
            None => anyhow!("{node}{role} never became ready"),
        }
    }

    async fn start_and_wait(
        self: &Arc<Self>,
        node: &str,
        reach: &(impl Fn(StartStage) + Sync),
        timeout: Duration,
    ) -> Result<NodeStatus> {
        let mut held = self.programs(node);
        held.retain(|it| !it.program.after.is_empty());
        self.create_program_dir(node)?;
        held.iter().try_for_each(ProgramOnNode::hold)?;
        self.start(node).await?;
        let ready = async {
            let service = self.service(node);
            let timeout = service.map_or(timeout, |service| service.start_timeout(timeout));
            if let Some(service) = service {
                match self.wait_for_service(service, reach, timeout).await {
                    Err(why) if service.is_optional() => print_note(&format!("note: {why}")),
                    result => result?,
                }
            }
            if self.has_joiners.get().is_some() {
                self.wait_for_turn_of_next_joiner(node).await;
                reach(StartStage::Healthy);
            }
            if self.is_auxiliary(node) {
                return Ok(NodeStatus::default());
            }
            self.wait_ready(node, ReadinessWaitReason::Start, timeout)
                .await
                .ok_or_else(|| self.start_failure(node))
        };
        tokio::try_join!(ready, self.release_in_order(held)).map(|(status, ())| status)
    }

    /// Lets each of the `held` programs start once those that it depends on are ready.
    async fn release_in_order(&self, mut held: Vec<ProgramOnNode<'_>>) -> Result<()> {
        while let Some(next) = held.pop() {
            let mut can_start = true;
            for other in &next.program.after {
                can_start &= self
                    .system
                    .hosting()
                    .check_program_ready(self.member(next.node), other)
                    .await
                    .is_ok();
            }
            if can_start {
                next.release()?;
            } else {
                held.insert(0, next);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
