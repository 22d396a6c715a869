//! Self-test for clock faults. Before the load starts, it detects nodes that bypass the clock
//! redirect when they read the time, and records the result in the history.

use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::Finding;
use squall_nemeses::clock::{Past, count_past};

use crate::run::cluster::Cluster;
use crate::run::record::RecorderHandle;
use crate::systems::Member;
use crate::tasks;

/// How long each node's system calls are traced: enough for dozens of status replies and some
/// heartbeats.
const WINDOW: Duration = Duration::from_millis(100);

/// Tests all nodes concurrently, if the run has adjustable clocks, and records the findings.
pub(super) async fn watch(cluster: &Arc<Cluster>, history: &RecorderHandle) {
    let watches: Vec<_> = cluster
        .members()
        .iter()
        .map(|member| tasks::spawn(watch_node(Arc::clone(cluster), member.clone())))
        .collect();
    for watch in watches {
        if let Ok(Some(finding)) = watch.await {
            history.finding(finding);
        }
    }
}

async fn watch_node(cluster: Arc<Cluster>, member: Member) -> Option<Finding> {
    let clocks = cluster.clocks()?;
    let init_pid = cluster.target(&member.id).init_pid?;
    let page = clocks.path(&member.id);
    let mut counting = tokio::task::spawn_blocking(move || count_past(init_pid, &page, WINDOW));
    let counted = loop {
        tokio::select! {
            counted = &mut counting => break counted,
            // The response is irrelevant: the request only makes the node read its clock.
            _ = cluster.system().status(&member) => {}
        }
    };
    let (past, reason) = match counted {
        Ok(Ok(past)) => (past, None),
        Ok(Err(error)) => (Past::default(), Some(error.to_string())),
        Err(panic) => (Past::default(), Some(panic.to_string())),
    };
    clocks.watched(&member.id, past.clone());
    Some(Finding::ClockWatch {
        monotonic_offset_s: clocks.monotonic_offset_s(&member.id),
        node: member.id,
        n_past: past.n_reads,
        n_calls: past.n_calls,
        n_unreached: past.n_unreached,
        program: past.program,
        reason,
    })
}
