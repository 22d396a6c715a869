//! Builds the history of a test run from a few adjustable facts.

use serde_json::{Value, json};

use crate::history::mark::HistoryHeader;

/// A run of three nodes with one partition. Tests change its fields and then render it as a
/// history.
#[derive(Debug, Clone)]
pub(super) struct RunHistoryFixture {
    /// The header's fields. `None` omits the header, as in an external history.
    pub(super) header: Option<Value>,
    /// Number of operations before the fault phase: alternating writes of a new value and reads of
    /// it.
    pub(super) warm_up: u64,
    /// Number of such operations after the fault phase.
    pub(super) recovery: u64,
    /// The nodes that receive a final read of the only key, each with the completion type.
    pub(super) final_reads: Vec<(&'static str, &'static str)>,
    /// Non-client events as `(time in milliseconds, process, f, value)`.
    pub(super) events: Vec<(u64, &'static str, &'static str, Value)>,
    /// The reason in the end event. `None` omits the event, as in a truncated history.
    pub(super) end: Option<&'static str>,
    /// Extra client events as complete JSON lines, inserted before the final reads.
    pub(super) operations: Vec<Value>,
}

impl RunHistoryFixture {
    /// Returns a run that is valid and not vacuous.
    pub(super) fn valid() -> RunHistoryFixture {
        let mut run = RunHistoryFixture {
            header: Some(
                json!({"squall_history": 1, "requested": ["partition"], "nodes": ["n1", "n2", "n3"], "clients": 1}),
            ),
            warm_up: 100,
            recovery: 100,
            final_reads: vec![("n1", "ok"), ("n2", "ok"), ("n3", "ok")],
            events: Vec::new(),
            end: Some("complete"),
            operations: Vec::new(),
        };
        run.add_fault(
            1,
            "partition",
            &[
                (1_000, "asked"),
                (1_001, "applied"),
                (1_010, "probed"),
                (2_000, "heal-asked"),
                (2_010, "healed"),
            ],
        );
        for node in ["n1", "n2", "n3"] {
            run.add_readiness(node, "start", true, 1);
            run.add_readiness(node, "recovery", true, 2_500);
        }
        run.add_harness_event("stall", 500, json!({"worst_ms": 199}));
        run
    }

    /// Adds the given stages of one fault injection, each with a successful probe.
    pub(super) fn add_fault(
        &mut self,
        id: u64,
        kind: &'static str,
        stages: &[(u64, &'static str)],
    ) {
        for &(time_ms, stage) in stages {
            self.events.push((
                time_ms,
                "nemesis",
                kind,
                json!({"id": id, "stage": stage, "probe": {"ok": true}}),
            ));
        }
    }

    /// Edits the value of the first fault event of this stage.
    pub(super) fn edit_stage(&mut self, stage: &str, change: impl FnOnce(&mut Value)) {
        let event = self
            .events
            .iter_mut()
            .find(|event| event.3["stage"] == stage)
            .expect("the story has this stage");
        change(&mut event.3);
    }

    /// Removes all fault events of this stage.
    pub(super) fn remove_stage(&mut self, stage: &str) {
        self.events.retain(|event| event.3["stage"] != stage);
    }

    pub(super) fn add_harness_event(&mut self, f: &'static str, time_ms: u64, value: Value) {
        self.events.push((time_ms, "harness", f, value));
    }

    pub(super) fn add_readiness(&mut self, node: &str, at: &str, ok: bool, time_ms: u64) {
        // The recovery deadline is 400 ms, and starts after the heal was requested at 2 s.
        let value = json!({"node": node, "at": at, "ok": ok, "after_ms": 400, "reason": "refused", "log_tail": ["up", "down"]});
        self.add_harness_event("ready", time_ms, value);
    }

    /// Marks the node's readiness check at `at` (such as `start` or `recovery`) as failed.
    pub(super) fn fail_readiness(&mut self, node: &str, at: &str) {
        let event = self
            .events
            .iter_mut()
            .find(|event| event.3["node"] == node && event.3["at"] == at)
            .expect("the story waits for it");
        event.3["ok"] = json!(false);
    }

    pub(super) fn add_exit(&mut self, node: &str, time_ms: u64, expected: bool) {
        let value = json!({"node": node, "expected": expected, "status": "signal 6 (SIGABRT)", "log_tail": ["panicked"]});
        self.add_harness_event("exit", time_ms, value);
    }

    /// Adds two acknowledged writes by process 50 and a later read by process 51 of the first
    /// value.
    pub(super) fn add_stale_read(&mut self) {
        for (time_ms, kind, process, f, value) in [
            (2_600_u64, "invoke", 50, "write", json!(9_001)),
            (2_601, "ok", 50, "write", json!(9_001)),
            (2_602, "invoke", 50, "write", json!(9_002)),
            (2_603, "ok", 50, "write", json!(9_002)),
            (2_604, "invoke", 51, "read", Value::Null),
            (2_605, "ok", 51, "read", json!(9_001)),
        ] {
            let line = json!({"index": 0, "time": time_ms * 1_000_000, "type": kind, "process": process, "f": f, "key": "stale", "value": value});
            self.operations.push(line);
        }
        self.add_final_read("stale", json!(9_002));
    }

    /// Adds an operation that registers do not support, on a separate key.
    pub(super) fn add_unsupported_operation(&mut self) {
        for (time_ms, kind) in [(2_610_u64, "invoke"), (2_611, "ok")] {
            let time_ns = time_ms * 1_000_000;
            let line = json!({"index": 0, "time": time_ns, "type": kind, "process": 60, "f": "pop", "key": "foreign", "value": 7});
            self.operations.push(line);
        }
        self.add_final_read("foreign", json!(7));
    }

    /// Adds two writes of one value to a separate key, and a read of that value.
    pub(super) fn add_duplicate_write(&mut self) {
        for (time_ms, kind, f, value) in [
            (2_610_u64, "invoke", "write", json!(7)),
            (2_611, "ok", "write", json!(7)),
            (2_612, "invoke", "write", json!(7)),
            (2_613, "ok", "write", json!(7)),
        ] {
            let line = json!({"index": 0, "time": time_ms * 1_000_000, "type": kind, "process": 60, "f": f, "key": "twice", "value": value});
            self.operations.push(line);
        }
        self.add_final_read("twice", json!(7));
    }

    fn add_final_read(&mut self, key: &str, value: Value) {
        for (time_ms, kind, value) in [(3_500_u64, "invoke", Value::Null), (3_501, "ok", value)] {
            let time = time_ms * 1_000_000;
            let process = if key == "stale" { 70 } else { 71 };
            self.operations.push(
                json!({"index": 0, "time": time, "type": kind, "process": process, "f": "read", "key": key, "value": value, "node": "n1"}),
            );
        }
    }

    /// Renders the run as a history in JSON lines.
    pub(super) fn to_json_lines(&self) -> String {
        let mut lines: Vec<Value> = Vec::new();
        let mut written = 0;
        let mut load = |lines: &mut Vec<Value>, count: u64, from_ms: u64| {
            for position in 0..count {
                let (f, argument) = if position % 2 == 0 {
                    ("write", json!(position + from_ms))
                } else {
                    ("read", Value::Null)
                };
                written = if position % 2 == 0 { position + from_ms } else { written };
                let time = (from_ms + 2 * position) * 1_000_000;
                lines.push(json!({"time": time, "type": "invoke", "process": 0, "f": f, "key": "k", "value": argument}));
                lines.push(json!({"time": time + 1_000_000, "type": "ok", "process": 0, "f": f, "key": "k", "value": written}));
            }
        };
        load(&mut lines, self.warm_up, 100);
        load(&mut lines, self.recovery, 2_100);
        lines.extend(self.operations.iter().cloned());
        for (position, (node, kind)) in self.final_reads.iter().enumerate() {
            let process = 100 + position;
            let time = (3_100 + 2 * position as u64) * 1_000_000;
            let value = if *kind == "ok" && written > 0 { json!(written) } else { Value::Null };
            lines.push(json!({"time": time, "type": "invoke", "process": process, "f": "read", "key": "k", "value": null, "node": node}));
            lines.push(json!({"time": time + 1, "type": kind, "process": process, "f": "read", "key": "k", "value": value, "node": node}));
        }
        let mut events = self.events.clone();
        events.push((3_000, "harness", "phase", json!({"name": "final"})));
        events.extend(self.end.map(|reason| {
            (4_000, "harness", "end", json!({"reason": reason, "detail": "disk full"}))
        }));
        events.sort_by_key(|event_line| event_line.0);
        let event_line = |(time_ms, process, f, value)| json!({"time": time_ms * 1_000_000, "type": "info", "process": process, "f": f, "value": value});
        lines.extend(events.into_iter().map(event_line));
        for (index, line) in lines.iter_mut().enumerate() {
            line["index"] = json!(index);
        }
        // Serialise through `HistoryHeader`: a header is recognised by its first field, and a plain
        // JSON object does not keep the field order.
        let header = self.header.clone().map(|header| {
            serde_json::from_value::<HistoryHeader>(header).expect("the story's header is one")
        });
        let header =
            header.map(|header| serde_json::to_string(&header).expect("a header has string keys"));
        header
            .into_iter()
            .chain(lines.iter().map(Value::to_string))
            .map(|line| format!("{line}\n"))
            .collect()
    }
}
