//! Splits a history in which several workloads ran concurrently, each with its own clients and
//! keys.
//!
//! The header lists each workload with its client indices (`seats`). A process number is its
//! client's index plus a multiple of the total number of clients, so it identifies the workload.

use super::mark::{ConcurrentWorkload, HarnessEvent, SkippedWorkload};
use super::operation::Operation;
use super::{AmbiguousOperation, History, NonClientEvent};

/// Returns whether every operation of the history belongs to exactly one of these workloads.
pub fn covers_all_operations(parts: &[ConcurrentWorkload], history: &History) -> bool {
    let n_clients = history.header.as_ref().and_then(|header| header.seats);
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

impl History {
    /// Returns the operations of one workload as a separate history, with only the events that
    /// affect how they are checked.
    pub fn extract_workload(&self, part: &ConcurrentWorkload) -> History {
        let mut header = self.header.clone();
        let n_clients = header.as_ref().and_then(|header| header.seats);
        let n_clients = n_clients.unwrap_or(1);
        let mut new_indices = vec![None; self.operations.len()];
        let mut operations: Vec<Operation> = Vec::new();
        for (index, operation) in self.operations.iter().enumerate() {
            if part.is_run_by_process(operation.process, n_clients) {
                new_indices[index] = Some(operations.len());
                operations.push(*operation);
            }
        }
        let doubts = self.doubts.iter().filter_map(|doubt| {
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
            header.workload.clone_from(&part.workload);
            header.parts = None;
            header.settings = part.settings.clone().or(header.settings.clone());
        }
        History {
            header,
            doubts: doubts.collect(),
            operations,
            marks: self.marks.iter().filter(affects_verdict).cloned().collect(),
            ..self.clone()
        }
    }
}
