//! Splits a history in which several workloads ran concurrently, each with its own clients and
//! keys.
//!
//! The header lists each workload with its client indices (`seats`). A process number is its
//! client's index plus a multiple of the total number of clients, so it identifies the workload.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::mark::{HarnessEvent, HistoryHeader, SkippedWorkload};
use super::operation::Operation;
use super::{AmbiguousOperation, History, NonClientEvent};

/// Header field that lists the workloads, each as a [`ConcurrentWorkload`].
pub const PARTS: &str = "parts";

/// Header field with the total number of clients across all workloads.
pub const SEATS: &str = "seats";

/// One workload in a history of several concurrent workloads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ConcurrentWorkload {
    /// Name of the workload.
    pub workload: String,
    /// The clients that run this workload, as `(start, end)` ranges of client indices with `end`
    /// excluded.
    pub seats: Vec<(u64, u64)>,
    /// Whether the store gives no guarantee for this workload. If so, anomalies in it do not count
    /// as violations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpromised: bool,
    /// Whether it is unpromised only because the cluster file does not mention it. An anomaly in it
    /// then makes the verdict unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unlisted: bool,
    /// The workload's own header fields, which it would have put into the history's header if it
    /// had run alone.
    #[serde(flatten)]
    pub says: Map<String, Value>,
}

/// Returns the workloads that the header lists; `None` if it has no valid list.
pub fn workload_parts(header: &HistoryHeader) -> Option<Vec<ConcurrentWorkload>> {
    Vec::deserialize(header.extra.get(PARTS)?).ok()
}

/// Returns whether every operation of the history belongs to exactly one of these workloads.
pub fn covers_all_operations(parts: &[ConcurrentWorkload], history: &History) -> bool {
    let n_clients = history.header.as_ref().and_then(|header| header.extra.get(SEATS)?.as_u64());
    let has_one = |operation: &Operation, n_clients| {
        parts.iter().filter(|part| part.is_run_by_process(operation.process, n_clients)).count()
            == 1
    };
    n_clients.is_some_and(|n_clients| {
        history.operations.iter().all(|operation| has_one(operation, n_clients))
    })
}

/// Returns the workloads that the harness skipped, with the reasons.
pub fn skipped_workloads(history: &History) -> Vec<SkippedWorkload> {
    let skipped = history.events().filter_map(|(_, event)| match event {
        HarnessEvent::LeftOutWorkload(skipped) => Some(skipped.clone()),
        _ => None,
    });
    skipped.collect()
}

impl ConcurrentWorkload {
    /// Returns whether a process belongs to this workload. `n_clients` counts the clients of all
    /// workloads.
    pub(crate) fn is_run_by_process(&self, process: u64, n_clients: u64) -> bool {
        let client_index = process % n_clients.max(1);
        self.seats.iter().any(|(first, end)| (*first..*end).contains(&client_index))
    }

    /// Returns this workload's operations as a separate history, without non-client events.
    pub fn extract_history(&self, history: &History) -> History {
        let mut header = history.header.clone();
        let n_clients = header.as_ref().and_then(|header| header.extra.get(SEATS)?.as_u64());
        let n_clients = n_clients.unwrap_or(1);
        let mut new_indices = vec![None; history.operations.len()];
        let mut operations: Vec<Operation> = Vec::new();
        for (index, operation) in history.operations.iter().enumerate() {
            if self.is_run_by_process(operation.process, n_clients) {
                new_indices[index] = Some(operations.len());
                operations.push(*operation);
            }
        }
        let doubts = history.doubts.iter().filter_map(|doubt| {
            Some(AmbiguousOperation {
                place: new_indices[doubt.place]?,
                reason: doubt.reason.clone(),
            })
        });
        // These say which reads are final, and which operations share a session.
        let affects_verdict = |it: &&NonClientEvent| {
            use HarnessEvent::{Checkpoint, End, Phase, Session};
            matches!(
                it.harness_event(),
                Some(Phase { .. } | End { .. } | Session { .. } | Checkpoint(_))
            )
        };
        if let Some(header) = &mut header {
            header.workload.clone_from(&self.workload);
            header.extra.remove(PARTS);
            header.extra.extend(self.says.clone());
        }
        History {
            header,
            doubts: doubts.collect(),
            operations,
            marks: history.marks.iter().filter(affects_verdict).cloned().collect(),
            ..history.clone()
        }
    }
}
