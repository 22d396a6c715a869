//! Records which nodes claim to lead, so that the checker can count leader changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::Capability;
use tokio::task::JoinSet;

use super::record::RecorderHandle;
use crate::plan::RunPlan;
use crate::stores::{Member, System};

/// Interval between leader polls of a node. A shorter term of leadership can go unnoticed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Polls every node for leadership until dropped.
pub(super) struct LeaderWatch {
    _tasks: JoinSet<()>,
}

impl LeaderWatch {
    /// Starts polling. Returns `None` if the system has no leader.
    pub(super) fn start(
        plan: &RunPlan,
        system: &Arc<dyn System>,
        nodes: &[Member],
        is_running: impl Fn(&str) -> bool + Clone + Send + 'static,
        history: &RecorderHandle,
    ) -> Option<LeaderWatch> {
        if !plan.system.capabilities().contains(&Capability::Leader) {
            return None;
        }
        let takes_over_ms =
            plan.system.spec().recovery_times.map(|it| it.failover_ms).filter(|ms| *ms > 0);
        let described = plan.system.spec().is_managed_by_commands;
        history.record(HarnessEvent::LeaderWatch { takes_over_ms, described });
        let mut tasks = JoinSet::new();
        let roles = plan.system.roles();
        for node in nodes {
            let (system, is_running) = (Arc::clone(system), is_running.clone());
            let role = roles.iter().find(|role| role.contains(&node.id)).unwrap_or(&roles[0]);
            if role.has_groups {
                tasks.spawn(watch_groups(system, node.clone(), is_running, history.clone()));
            } else if role.has_leader {
                tasks.spawn(watch_node(system, node.clone(), is_running, history.clone()));
            }
        }
        Some(LeaderWatch { _tasks: tasks })
    }
}

async fn watch_node(
    system: Arc<dyn System>,
    node: Member,
    is_running: impl Fn(&str) -> bool,
    history: RecorderHandle,
) {
    let mut recorded = None;
    loop {
        let leads = is_running(&node.id)
            && matches!(system.leadership().is_leader(&node).await, Ok(Some(true)));
        if recorded.replace(leads) != Some(leads) {
            history.record(HarnessEvent::LeaderClaim { node: node.id.clone(), leads, group: None });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn watch_groups(
    system: Arc<dyn System>,
    node: Member,
    is_running: impl Fn(&str) -> bool,
    history: RecorderHandle,
) {
    let mut recorded = BTreeSet::new();
    loop {
        let mut groups = BTreeSet::new();
        if is_running(&node.id) {
            groups.extend(system.leadership().led_groups(&node).await);
        }
        for group in groups.symmetric_difference(&recorded) {
            history.record(HarnessEvent::LeaderClaim {
                node: node.id.clone(),
                leads: groups.contains(group),
                group: Some(group.clone()),
            });
        }
        recorded = groups;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
