//! Histories of several workloads that ran side by side, each with clients and objects of its own.
//!
//! The header lists them, with the seats of their clients: every process of a client is its seat plus a
//! multiple of all seats, so a process tells its workload.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::event::Process;
use super::mark::Header;
use super::operation::Operation;
use super::{Doubt, History, Mark};

/// The field of a header that lists the workloads, each as a [`Part`].
pub const PARTS: &str = "parts";

/// The field of a header that says how many seats there are.
pub const SEATS: &str = "seats";

/// The `f` of a line of the harness that says which workload was left out, and why: [`LeftOut`].
pub const LEFT_OUT_WORKLOAD: &str = "left-out-workload";

/// One of several workloads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Part {
    /// Its name.
    pub workload: String,
    /// The seats of its clients: from the first to before the second.
    pub seats: Vec<(u64, u64)>,
    /// Whether the store promises nothing of it, so that it breaks nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpromised: bool,
    /// What else the header of a history of this workload alone would say.
    #[serde(flatten)]
    pub says: Map<String, Value>,
}

/// A workload that was left out before the load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// Its name.
    pub workload: String,
    /// Why, lower case, without a full stop.
    pub reason: String,
}

/// The workloads of a history, if it has several.
pub fn parts(header: &Header) -> Option<Vec<Part>> {
    Vec::deserialize(header.extra.get(PARTS)?).ok()
}

/// Whether each operation of a history belongs to one of these workloads, and to no other.
pub fn cover(parts: &[Part], history: &History) -> bool {
    let seats = history.header.as_ref().and_then(|header| header.extra.get(SEATS)?.as_u64());
    let has_one = |operation: &Operation, seats| {
        parts.iter().filter(|part| part.has(operation.process, seats)).count() == 1
    };
    seats.is_some_and(|seats| history.operations.iter().all(|operation| has_one(operation, seats)))
}

/// The workloads that were left out.
pub fn left_out(history: &History) -> Vec<LeftOut> {
    let is_one = |mark: &&Mark| {
        mark.event.f == LEFT_OUT_WORKLOAD
            && matches!(&mark.event.process, Process::Named(name) if name == "harness")
    };
    let marks = history.marks.iter().filter(is_one);
    marks.filter_map(|mark| LeftOut::deserialize(&mark.event.value).ok()).collect()
}

impl Part {
    /// Whether an operation of a process belongs to it. `seats` counts those of all workloads.
    pub(crate) fn has(&self, process: u64, seats: u64) -> bool {
        let seat = process % seats.max(1);
        self.seats.iter().any(|(first, behind)| (*first..*behind).contains(&seat))
    }

    /// Its operations, as a history of their own.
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
