//! Reads the trigger events of a finished run from its node traces.

use std::fs;

use litemap::LiteMap;
use serde::Deserialize;
use squall_checker::history::History;

use super::gate::{EVENT_MARKERS, parse_event};
use crate::codec;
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
    #[derive(Deserialize)]
    struct TraceLineTimestamp {
        mono_ns: u64,
        /// Offset of the node's monotonic clock, given in the node's first line.
        mono_offset_ns: Option<u64>,
    }
    let (mut events, mut ahead_ns) = (Vec::new(), 0);
    let is_relevant = |line: &&str| {
        line.contains("mono_offset_ns") || EVENT_MARKERS.iter().any(|kind| line.contains(kind))
    };
    for text in trace.lines().filter(is_relevant) {
        let Ok(line) = codec::from_json::<TraceLineTimestamp>(text) else { continue };
        ahead_ns = line.mono_offset_ns.unwrap_or(ahead_ns);
        let time_ns = line.mono_ns.saturating_sub(ahead_ns).saturating_sub(origin_ns);
        events.extend(parse_event(text.as_bytes()).map(|event| (time_ns, event)));
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_times_are_converted_to_the_history_clock() {
        let trace = r#"{"node":"n1","mono_ns":9000,"kind":"raft_start","mono_offset_ns":5000}
{"node":"n1","mono_ns":9100,"kind":"send","to":"n2"}
{"node":"n1","mono_ns":9200,"kind":"append","index":4}
{"node":"n1","mono_ns":9300,"kind":"append","index":4,"replayed":true}
{"node":"n1","mono_ns":9400,"kind":"role","role":"leader"}
{"node":"n1","mono_ns":95"#;
        assert_eq!(
            parse_timed_trigger_events(trace, 1_000),
            [(3_200, ObservedNodeEvent::Appends), (3_400, ObservedNodeEvent::Leads)]
        );
    }
}
