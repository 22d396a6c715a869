//! Formats trace events and node states for a script's output.

use std::fmt::Write;

use serde_json::Value;
use squall_node::core::StoreCore;
use squall_node::members::NodeIndex;
use squall_record::trace::raft::RaftEvent;

use super::RaftScriptRunner;

/// The event kinds that are still printed in `quiet` mode.
const DECISIONS: [&str; 9] = [
    "raft_start",
    "role",
    "truncate",
    "commit",
    "config",
    "snap_take",
    "snap_install",
    "ack",
    "read",
];

impl RaftScriptRunner {
    pub(super) fn print_event(&mut self, at: NodeIndex, event: &RaftEvent) {
        self.track_log_terms(at, event);
        let Value::Object(fields) = serde_json::to_value(event).unwrap() else {
            panic!("an event is an object");
        };
        let kind = fields["kind"].as_str().unwrap().to_owned();
        let is_noise = kind == "health"
            || fields.get("m").is_some_and(|m| m.as_str().unwrap().starts_with("heartbeat"));
        if is_noise || self.is_quiet && !DECISIONS.contains(&kind.as_str()) {
            return;
        }
        write!(self.output, "{} {kind}", self.cluster.members.name(at)).unwrap();
        let hidden = |name: &str| {
            let is_fixed = kind == "raft_start"
                && ["reads", "sessions", "snapshot_every", "mono_offset_ns", "members"]
                    .contains(&name);
            let is_fixed = is_fixed || name.ends_with("_ms");
            is_fixed || ["kind", "digest", "state_hash", "id", "begun_ns"].contains(&name)
        };
        for (name, value) in fields_in_order(event)
            .into_iter()
            .filter(|(name, value)| !hidden(name) && !value.is_null())
        {
            let value = value.as_str().map_or_else(|| value.to_string(), ToOwned::to_owned);
            write!(self.output, " {name}={}", value.replace('"', "")).unwrap();
        }
        self.output.push('\n');
    }

    /// Updates the runner's copy of a node's log terms from a trace event.
    pub(super) fn track_log_terms(&mut self, at: NodeIndex, event: &RaftEvent) {
        let log = self.logs.entry(at).or_default();
        match event {
            RaftEvent::Start(_) => log.clear(),
            RaftEvent::Append { index, term, .. } => {
                log.insert(*index, *term);
            }
            RaftEvent::Truncate { from, .. } => {
                log.split_off(from);
            }
            RaftEvent::SnapInstall { .. } => log.clear(),
            _ => {}
        }
    }

    pub(super) fn print_nodes(&mut self) {
        for at in self.cluster.members.indices() {
            let name = self.cluster.members.name(at);
            let Some(status) = self.cluster.core(at).and_then(StoreCore::standing) else {
                writeln!(self.output, "{name} is down").unwrap();
                continue;
            };
            let terms: Vec<String> = self.logs[&at].values().map(u64::to_string).collect();
            writeln!(
                self.output,
                "{name} {} term {}, leader {}, commit {} of {}: {}",
                status.role,
                status.term,
                status.leader.as_deref().unwrap_or("-"),
                status.commit,
                status.last,
                terms.join(" ")
            )
            .unwrap();
        }
    }
}

/// Returns an event's fields in the order in which the trace prints them.
fn fields_in_order(event: &RaftEvent) -> Vec<(String, Value)> {
    let text = serde_json::to_string(event).unwrap();
    let fields: serde_json::Map<String, Value> = serde_json::from_str(&text).unwrap();
    let mut positioned: Vec<(usize, String, Value)> = fields
        .into_iter()
        .map(|(name, value)| (text.find(&format!("\"{name}\":")).unwrap(), name, value))
        .collect();
    positioned.sort_by_key(|(position, ..)| *position);
    positioned.into_iter().map(|(_, name, value)| (name, value)).collect()
}
