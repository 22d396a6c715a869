//! Reads the trigger events of a finished run from its node traces.

use std::fs;

use litemap::LiteMap;
use squall_checker::history::History;
use squall_record::trace::read_entries;

use super::watcher::{TRIGGER_KINDS, to_trigger_event};
use crate::plan::schedule::trigger::ObservedNodeEvent;
use crate::results::RunDirectory;

/// Each node's events, with times in nanoseconds on the history's clock.
pub(crate) type RecordedEvents = LiteMap<String, Vec<(u64, ObservedNodeEvent)>>;

/// Reads the events in a run's traces. Nodes without a trace or without events are omitted.
pub(crate) fn read_events(run_dir: &RunDirectory, history: &History) -> RecordedEvents {
    let Some(header) = &history.header else { return RecordedEvents::new() };
    let nodes = header.nodes.iter().chain(&header.spares);
    let events = nodes.map(|node| {
        let text = fs::read_to_string(run_dir.node(node).trace()).unwrap_or_default();
        (node.clone(), parse_timed_trigger_events(&text, header.clock.origin_ns))
    });
    events.filter(|(_, events)| !events.is_empty()).collect()
}

fn parse_timed_trigger_events(trace: &str, origin_ns: u64) -> Vec<(u64, ObservedNodeEvent)> {
    let mut events = Vec::new();
    for entry in read_entries(trace.as_bytes(), |kind| TRIGGER_KINDS.contains(&kind)) {
        if let Some(event) = to_trigger_event(&entry.event) {
            events.push((entry.mono_ns.saturating_sub(origin_ns), event));
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_times_are_converted_to_the_history_clock() {
        // Every line has the time 77, and the second one sets the clock's offset to -5.
        let golden = include_str!("../../../../../node/tests/golden/raft_trace.jsonl");
        for (offset, time_ns) in [("-5", 72), ("50", 17)] {
            let trace =
                format!("{}{{\"node\":\"n1", golden.replace(":-5}", &format!(":{offset}}}")));
            let events = parse_timed_trigger_events(&trace, 10);
            assert_eq!(events.len(), 9);
            assert_eq!(events[3], (time_ns, ObservedNodeEvent::Leads));
            assert_eq!(events[8], (time_ns, ObservedNodeEvent::Appends));
        }
    }
}
