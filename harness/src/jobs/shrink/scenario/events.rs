//! Reads from a failed run what a scenario must repeat: its faults, and its counterexample's requests.

use std::collections::BTreeMap;

use serde_json::Value;
use squall_checker::history::History;
use squall_checker::history::event::{EventProcess, EventType, HistoryEvent};
use squall_nemeses::{Fault, ResolvedFault};

use crate::plan::replay::{recorded_fault, recorded_receipt};
use crate::plan::scope::recorded_scopes;
use crate::support::codec;

/// A counterexample with more requests would not make a readable scenario.
const REQUESTS_MAX: usize = 12;

#[derive(Debug, Clone)]
pub(super) struct RecordedFault {
    pub(super) id: u64,
    pub(super) fault: Fault,
    pub(super) resolved: ResolvedFault,
    pub(super) program: Option<String>,
    pub(super) asked_ns: u64,
    pub(super) began_ns: u64,
    /// The time at which its heal began.
    pub(super) ended_ns: u64,
}

#[derive(Debug, Clone)]
pub(super) struct CitedRequest {
    pub(super) function: String,
    pub(super) key: Option<String>,
    pub(super) argument: Value,
    pub(super) node: Option<String>,
    pub(super) began_ns: u64,
    /// `None` if it got no response.
    pub(super) ended_ns: Option<u64>,
    pub(super) has_succeeded: bool,
}

/// Returns the faults that took effect, or `None` if the record of one cannot be read.
pub(super) fn recorded_faults(history: &History) -> Option<Vec<RecordedFault>> {
    let scopes = recorded_scopes(history);
    let mut faults: Vec<RecordedFault> = Vec::new();
    for injection in history.timeline().injected().filter(|it| it.was_applied()) {
        let began_ns = injection.applied_ns?;
        // A bout restarts its nodes by itself.
        let is_in_bout =
            |it: &RecordedFault| matches!(it.fault, Fault::Rounds(_)) && began_ns < it.ended_ns;
        if faults.iter().any(is_in_bout) {
            continue;
        }
        faults.push(RecordedFault {
            id: injection.id,
            fault: recorded_fault(injection)?,
            resolved: recorded_receipt(injection)?.resolved,
            program: scopes.get(&injection.id).and_then(|scope| scope.program.clone()),
            asked_ns: injection.asked_ns.unwrap_or(began_ns),
            began_ns,
            ended_ns: injection.heal_asked_ns.unwrap_or(u64::MAX),
        });
    }
    Some(faults)
}

/// Returns the requests in the lines of a counterexample, unless they are too many.
pub(super) fn recorded_requests(counterexample: &str) -> Vec<CitedRequest> {
    let mut requests: Vec<CitedRequest> = Vec::new();
    let mut open = BTreeMap::new();
    for event in counterexample.lines().filter_map(|it| codec::from_json::<HistoryEvent>(it).ok()) {
        let EventProcess::Client(process) = event.process else { continue };
        if event.kind == EventType::Invoke {
            open.insert(process, requests.len());
            requests.push(CitedRequest {
                function: event.f,
                key: event.key,
                argument: event.value,
                node: event.node,
                began_ns: event.time,
                ended_ns: None,
                has_succeeded: false,
            });
        } else if let Some(index) = open.remove(&process)
            && event.kind != EventType::Info
        {
            let request = &mut requests[index];
            request.ended_ns = Some(event.time);
            request.has_succeeded = event.kind == EventType::Ok;
            request.node = event.node.or(request.node.take());
        }
    }
    if requests.len() > REQUESTS_MAX { Vec::new() } else { requests }
}
