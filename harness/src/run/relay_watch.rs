//! Acts on what the relay of a run without the sandbox observes.

use std::time::Duration;

use serde_json::json;
use squall_checker::history::mark::{DISTORTION, OUTSIDE_WRITE};
use squall_nemeses::relay::LoopbackRelay;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::lifeline::{RunStopReason, StopSignal};
use super::record::RecorderHandle;
use crate::secrets::hide_in_file;
use crate::tasks;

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
    ) -> RelayWatch {
        let (end, mut ended) = oneshot::channel();
        let task = tasks::spawn(async move {
            let mut recorded: Vec<&str> = Vec::new();
            let mut is_last = false;
            while !is_last {
                is_last = tokio::time::timeout(POLL_INTERVAL, &mut ended).await.is_ok();
                for (name, event) in describe_observations(relay) {
                    if !recorded.contains(&name) {
                        recorded.push(name);
                        history.record_info(name.into(), event);
                    }
                }
                if let Some(failure) = relay.observations().failure {
                    stop.stop(RunStopReason::HarnessError(failure));
                }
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

fn describe_observations(relay: &LoopbackRelay) -> Vec<(&'static str, serde_json::Value)> {
    let seen = relay.observations();
    let mut events = Vec::new();
    let mut distortion = seen.failure;
    if let Some((node, path)) = seen.outside_writes.first_key_value() {
        events.push((
            OUTSIDE_WRITE,
            json!({"node": node, "path": hide_in_file(&path.to_string_lossy())}),
        ));
        if let Some((node, path)) = seen.foreign_file {
            distortion.get_or_insert(format!(
                "without the sandbox, {node} found data of another node or run in {}; keep the \
                 node's files in its working directory",
                path.display()
            ));
        }
    }
    events.extend(
        distortion.map(|it| (DISTORTION, json!({"since_ns": 0, "reason": hide_in_file(&it)}))),
    );
    events
}
