//! Acts on what the relay of a run without the sandbox observes.

use std::collections::HashSet;
use std::mem::discriminant;
use std::time::Duration;

use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::link_quality::CLIENTS;
use squall_nemeses::relay::LoopbackRelay;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::lifeline::{RunStopReason, StopSignal};
use super::record::RecorderHandle;
use crate::support::secrets::hide_in_file;
use crate::support::tasks;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Records each observation at once, so that even the history of a killed run has it.
pub(super) struct RelayWatch {
    end: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl RelayWatch {
    pub(super) fn start(
        relay: &'static LoopbackRelay,
        history: RecorderHandle,
        stop: StopSignal,
        n_nodes: usize,
    ) -> RelayWatch {
        if relay.is_intercepting() {
            history.record(HarnessEvent::WithoutSandbox);
        }
        let (end, mut ended) = oneshot::channel();
        let task = tasks::spawn(async move {
            let mut recorded = HashSet::new();
            let mut is_last = false;
            while !is_last {
                is_last = tokio::time::timeout(POLL_INTERVAL, &mut ended).await.is_ok();
                for event in describe_observations(relay) {
                    if recorded.insert(discriminant(&event)) {
                        history.record(event);
                    }
                }
                if let Some(failure) = relay.observations().failure {
                    stop.stop(RunStopReason::HarnessError(failure));
                }
            }
            if n_nodes > 1 && !relay.observations().has_peer_traffic {
                let may_have_contact = relay.may_have_peer_contact();
                history.record(HarnessEvent::NoPeerTraffic { may_have_contact });
            }
        });
        RelayWatch { end, task }
    }

    pub(super) async fn finish(self) {
        drop(self.end);
        // A panic has been reported already.
        let _ = self.task.await;
    }
}

fn describe_observations(relay: &LoopbackRelay) -> Vec<HarnessEvent> {
    let seen = relay.observations();
    let mut events = Vec::new();
    let mut distortion = seen.failure;
    if let Some((node, path)) = seen.outside_writes.first_key_value() {
        let path = hide_in_file(&path.to_string_lossy()).to_string();
        events.push(HarnessEvent::OutsideWrite { node: node.to_string(), path });
    }
    for (endpoint, path) in &seen.foreign_files {
        let path = path.display();
        if endpoint == CLIENTS {
            distortion.get_or_insert(format!(
                "without the sandbox, a client or driver used {path}, which a node or another run has \
                 written; keep its files in `$TMPDIR`"
            ));
        } else if !seen.outside_writes.is_empty() {
            distortion.get_or_insert(format!(
                "without the sandbox, {endpoint} opened {path}, which another node or run has written; \
                 keep the node's files in its working directory"
            ));
        }
    }
    if let Some(shared) = seen.shared_socket {
        distortion.get_or_insert(format!("without the sandbox, {shared}"));
    }
    if let Some(resource) = relay.find_overlap() {
        events.push(HarnessEvent::Overlap { resource: hide_in_file(&resource).to_string() });
    }
    if let Some(reason) = distortion {
        events.push(HarnessEvent::Distortion {
            since_ns: 0,
            reason: hide_in_file(&reason).to_string(),
        });
    }
    events
}
