//! Reads the trigger events of a finished run from its node traces.

use std::fs;

use litemap::LiteMap;
use serde::Deserialize;
use squall_checker::history::History;

use super::gate::{KINDS, read_line};
use crate::codec;
use crate::plan::schedule::when::Seen;
use crate::results::RunFolder;

/// Each node's events, with times in nanoseconds on the history's clock.
pub(crate) type Past = LiteMap<String, Vec<(u64, Seen)>>;

/// Reads the events in a run's traces. Nodes without a trace or without events are omitted.
pub(crate) fn of(folder: &RunFolder, history: &History) -> Past {
    let Some(header) = &history.header else { return Past::new() };
    let nodes = header.nodes.iter().chain(&header.spares);
    let events = nodes.map(|node| {
        let text = fs::read_to_string(folder.node(node).trace()).unwrap_or_default();
        (node.clone(), read(&text, header.clock.origin_ns))
    });
    events.filter(|(_, events)| !events.is_empty()).collect()
}

fn read(trace: &str, origin_ns: u64) -> Vec<(u64, Seen)> {
    #[derive(Deserialize)]
    struct Line {
        mono_ns: u64,
        /// Offset of the node's monotonic clock, given in the node's first line.
        mono_offset_ns: Option<u64>,
    }
    let (mut events, mut ahead_ns) = (Vec::new(), 0);
    let tells = |line: &&str| {
        line.contains("mono_offset_ns") || KINDS.iter().any(|kind| line.contains(kind))
    };
    for text in trace.lines().filter(tells) {
        let Ok(line) = codec::from_json::<Line>(text) else { continue };
        ahead_ns = line.mono_offset_ns.unwrap_or(ahead_ns);
        let time_ns = line.mono_ns.saturating_sub(ahead_ns).saturating_sub(origin_ns);
        events.extend(read_line(text.as_bytes()).map(|seen| (time_ns, seen)));
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_stand_on_the_axis_of_the_history() {
        let trace = r#"{"node":"n1","mono_ns":9000,"kind":"raft_start","mono_offset_ns":5000}
{"node":"n1","mono_ns":9100,"kind":"send","to":"n2"}
{"node":"n1","mono_ns":9200,"kind":"append","index":4}
{"node":"n1","mono_ns":9300,"kind":"append","index":4,"replayed":true}
{"node":"n1","mono_ns":9400,"kind":"role","role":"leader"}
{"node":"n1","mono_ns":95"#;
        assert_eq!(read(trace, 1_000), [(3_200, Seen::Appends), (3_400, Seen::Leads)]);
    }
}
