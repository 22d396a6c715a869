//! Builds small non-linearizable histories one operation at a time. Times are in milliseconds.

use serde_json::{Value, json};

pub(super) struct WitnessFixture {
    pub(super) header: Value,
    lines: Vec<(u64, String)>,
}

impl WitnessFixture {
    pub(super) fn new() -> WitnessFixture {
        WitnessFixture { header: Value::Null, lines: Vec::new() }
    }

    /// Builds a history that writes 17, later writes 18, and then reads 17 during a partition. It
    /// also has a read of 18, an indeterminate write and an earlier kill.
    pub(super) fn stale_read(key: &str) -> WitnessFixture {
        let mut fixture = WitnessFixture::new();
        fixture.header = json!({"squall_history": 1, "run": "20260214T093012Z-quorum-seed7", "seed": 7,
            "system": "quorum N=3 R=1 W=1, 5 nodes", "workload": "register", "clients": 40});
        fixture.write(6, key, "17", 59_120, Some(59_148));
        fixture.write(13, key, "18", 62_104, Some(62_118));
        fixture.read(8, key, "18", 62_200, 62_231);
        fixture.write(21, key, "19", 61_900, None);
        fixture.read(31, key, "17", 62_391, 62_402);
        let halves = json!({"partition": {"shape": {"halves": {"order": ["n1", "n2"]}}}});
        fixture.add_fault(
            1,
            "kill",
            58_000,
            59_130,
            json!({"kill": {}}),
            json!({"resolved": {"node": "n4"}}),
        );
        fixture.add_fault(2, "partition", 61_990, 66_000, halves, Value::Null);
        fixture
    }

    pub(super) fn write(
        &mut self,
        process: u64,
        key: &str,
        value: &str,
        begin_ms: u64,
        end_ms: Option<u64>,
    ) {
        let end = if end_ms.is_some() { "ok" } else { "info" };
        self.add_line(process, "write", key, value, "invoke", begin_ms);
        self.add_line(process, "write", key, value, end, end_ms.unwrap_or(begin_ms + 1_000));
    }

    pub(super) fn failed_write(
        &mut self,
        process: u64,
        key: &str,
        value: &str,
        begin_ms: u64,
        end_ms: u64,
    ) {
        self.add_line(process, "write", key, value, "invoke", begin_ms);
        self.add_line(process, "write", key, value, "fail", end_ms);
    }

    pub(super) fn read(
        &mut self,
        process: u64,
        key: &str,
        value: &str,
        begin_ms: u64,
        end_ms: u64,
    ) {
        self.add_line(process, "read", key, "null", "invoke", begin_ms);
        self.add_line(process, "read", key, value, "ok", end_ms);
    }

    fn add_fault(
        &mut self,
        id: u64,
        kind: &str,
        begin_ms: u64,
        end_ms: u64,
        requested: Value,
        resolved: Value,
    ) {
        let stages = [
            (
                begin_ms,
                json!({"id": id, "stage": "applied", "asked": requested, "resolved": resolved}),
            ),
            (end_ms, json!({"id": id, "stage": "heal-asked"})),
        ];
        for (time_ms, value) in stages {
            let line = json!({"time": time_ms * 1_000_000, "type": "info", "process": "nemesis", "f": kind, "value": value});
            self.lines.push((time_ms, line.to_string()));
        }
    }

    fn add_line(
        &mut self,
        process: u64,
        f: &str,
        key: &str,
        value: &str,
        kind: &str,
        time_ms: u64,
    ) {
        let (key, time_ns) = (Value::from(key), time_ms * 1_000_000);
        let line = format!(
            r#"{{"time":{time_ns},"type":"{kind}","process":{process},"f":"{f}","key":{key},"value":{value},"node":"n{}"}}"#,
            process % 5 + 1
        );
        self.lines.push((time_ms, line));
    }

    pub(super) fn to_jsonl(&self) -> String {
        let mut lines = self.lines.clone();
        lines.sort_by_key(|(time_ms, _)| *time_ms);
        let mut text = String::new();
        if !self.header.is_null() {
            let header: squall_checker::history::mark::HistoryHeader =
                serde_json::from_value(self.header.clone()).expect("the story's header is one");
            text = serde_json::to_string(&header).expect("a header has string keys") + "\n";
        }
        for (_, line) in lines {
            text.push_str(&line);
            text.push('\n');
        }
        text
    }
}
