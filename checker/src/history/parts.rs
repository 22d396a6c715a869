//! Splits a history in which several workloads ran concurrently, each with its own clients and
//! keys.
//!
//! The header lists each workload with its client indices (`seats`). A process number is its
//! client's index plus a multiple of the total number of clients, so it identifies the workload.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::event::Process;
use super::mark::Header;
use super::operation::Operation;
use super::{Doubt, History, Mark};

/// Header field that lists the workloads, each as a [`WorkloadPart`].
pub const PARTS: &str = "parts";

/// Header field with the total number of clients across all workloads.
pub const SEATS: &str = "seats";

/// The `f` of a `harness` event that reports a [`SkippedWorkload`].
pub const LEFT_OUT_WORKLOAD: &str = "left-out-workload";

/// One workload in a history of several concurrent workloads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Part {
    /// Name of the workload.
    pub workload: String,
    /// Half-open ranges of the client indices that run this workload.
    pub seats: Vec<(u64, u64)>,
    /// Whether the store guarantees nothing for this workload, so that its anomalies are not
    /// violations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpromised: bool,
    /// The other header fields that a history of this workload alone would have.
    #[serde(flatten)]
    pub says: Map<String, Value>,
}

/// A workload that was skipped before the run's load started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// Name of the skipped workload.
    pub workload: String,
    /// Why the workload was skipped, in lower case and without a full stop.
    pub reason: String,
}

/// Returns the workloads that the header lists; `None` if it has no valid list.
pub fn parts(header: &Header) -> Option<Vec<Part>> {
    Vec::deserialize(header.extra.get(PARTS)?).ok()
}

/// Returns whether every operation of the history belongs to exactly one of these workloads.
pub fn cover(parts: &[Part], history: &History) -> bool {
    let seats = history.header.as_ref().and_then(|header| header.extra.get(SEATS)?.as_u64());
    let has_one = |operation: &Operation, seats| {
        parts.iter().filter(|part| part.has(operation.process, seats)).count() == 1
    };
    seats.is_some_and(|seats| history.operations.iter().all(|operation| has_one(operation, seats)))
}

/// Returns the workloads that the harness skipped, with the reasons.
pub fn left_out(history: &History) -> Vec<LeftOut> {
    let is_one = |mark: &&Mark| {
        mark.event.f == LEFT_OUT_WORKLOAD
            && matches!(&mark.event.process, Process::Named(name) if name == "harness")
    };
    let marks = history.marks.iter().filter(is_one);
    marks.filter_map(|mark| LeftOut::deserialize(&mark.event.value).ok()).collect()
}

impl Part {
    /// Returns whether a process belongs to this workload. `n_clients` counts the clients of all
    /// workloads.
    pub(crate) fn has(&self, process: u64, seats: u64) -> bool {
        let seat = process % seats.max(1);
        self.seats.iter().any(|(first, behind)| (*first..*behind).contains(&seat))
    }

    /// Returns this workload's operations as a separate history, without non-client events.
    pub fn of(&self, history: &History) -> History {
        let mut header = history.header.clone();
        let seats = header.as_ref().and_then(|header| header.extra.get(SEATS)?.as_u64());
        let seats = seats.unwrap_or(1);
        let mut places = vec![None; history.operations.len()];
        let mut operations: Vec<Operation> = Vec::new();
        for (place, operation) in history.operations.iter().enumerate() {
            if self.has(operation.process, seats) {
                places[place] = Some(operations.len());
                operations.push(*operation);
            }
        }
        let doubts = history.doubts.iter().filter_map(|doubt| {
            Some(Doubt { place: places[doubt.place]?, reason: doubt.reason.clone() })
        });
        if let Some(header) = &mut header {
            header.workload.clone_from(&self.workload);
            header.extra.remove(PARTS);
            header.extra.extend(self.says.clone());
        }
        History {
            header,
            doubts: doubts.collect(),
            operations,
            marks: Vec::new(),
            ..history.clone()
        }
    }
}
