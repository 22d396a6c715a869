//! Converts the trace events of simulated nodes directly to the checker's types, because printing
//! and parsing them would cost more than checking them.
//!
//! Tests verify that this gives the same checker state as parsing the lines that real nodes write.

mod quorum;
mod raft;

use squall_checker::trace::NodeTraces;
use squall_node::sim::SimTraceLog;
use squall_node::trace::NodeTraceEvent;

/// Converts the trace logs of all nodes to the checker's types. Raft events are not stored, but
/// passed directly to the Raft invariant checker.
pub(super) fn convert_traces(logs: &[SimTraceLog]) -> NodeTraces {
    let is_raft = |log: &SimTraceLog| {
        matches!(log.entries().first().map(|entry| &entry.event), Some(NodeTraceEvent::Raft(_)))
    };
    if logs.iter().any(is_raft) {
        return NodeTraces::from_raft_rules(raft::raft_rules_from_logs(logs));
    }
    let mut traces = NodeTraces::default();
    for log in logs.iter().filter(|log| !log.entries().is_empty()) {
        traces.add_events(log.node(), log.entries().iter().map(quorum::convert_trace_entry));
    }
    traces
}
