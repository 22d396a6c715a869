//! Self-test for clock faults. Before the load starts, it detects nodes that bypass the clock
//! redirect when they read the time, and records the result in the history.

use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::clock::{ClockBypasses, count_bypasses};

use crate::run::cluster::NodeCluster;
use crate::run::record::RecorderHandle;
use crate::stores::Member;
use crate::support::tasks;

/// How long each node's system calls are traced: enough for dozens of status replies and some
/// heartbeats.
const TRACE_WINDOW: Duration = Duration::from_millis(100);

/// Checks that clock faults will reach each node, by tracing how it reads the time, and records the
/// findings in the history. Does nothing if the run has no adjustable clocks.
pub(super) async fn check_clock_faults_reach_nodes(
    cluster: &Arc<NodeCluster>,
    history: &RecorderHandle,
) {
    let watches: Vec<_> = cluster
        .members()
        .iter()
        .map(|member| {
            tasks::spawn(check_clock_faults_reach_node(Arc::clone(cluster), member.clone()))
        })
        .collect();
    for watch in watches {
        if let Ok(Some(finding)) = watch.await {
            history.record(finding);
        }
    }
}

async fn check_clock_faults_reach_node(
    cluster: Arc<NodeCluster>,
    member: Member,
) -> Option<HarnessEvent> {
    let clocks = cluster.clocks()?;
    let init_pid = cluster.target(&member.id).init_pid?;
    let page = clocks.path(&member.id);
    let mut counting =
        tokio::task::spawn_blocking(move || count_bypasses(init_pid, &page, TRACE_WINDOW));
    let counted = loop {
        tokio::select! {
            counted = &mut counting => break counted,
            // The response is irrelevant: the request only makes the node read its clock.
            _ = cluster.system().status(&member) => {}
        }
    };
    let (bypass, reason) = match counted {
        Ok(Ok(bypass)) => (bypass, None),
        Ok(Err(error)) => (ClockBypasses::default(), Some(error.to_string())),
        Err(panic) => (ClockBypasses::default(), Some(panic.to_string())),
    };
    clocks.record_host_clock_reads(&member.id, bypass.clone());
    Some(HarnessEvent::ClockWatch {
        monotonic_offset_s: clocks.monotonic_offset_s(&member.id),
        node: member.id,
        n_past: bypass.n_reads,
        n_calls: bypass.n_calls,
        n_unreached: bypass.n_unreached,
        program: bypass.program,
        reason,
    })
}
