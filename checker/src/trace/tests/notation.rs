//! A compact notation for quorum store test scenarios, which expands to the traces that nodes would
//! write.
//!
//! Each row is `<node> <event>`, in a possible order of execution. The row number is both its
//! Lamport timestamp and its time in milliseconds. Every node starts before the first row. A
//! version is `counter@node`, from that node's first incarnation.
//!
//! ```text
//! n1 assign 1 k 5@n1 17            n1 get 2 k n1=5@n1 n2=-
//! n2 put k 5@n1 17                 n1 write-back 2 k 5@n1 yes
//! n1 put-done 1 k ok 5@n1 n1,n2    n1 get-done 2 k ok 5@n1 n1,n2
//! n2 restart                       n2 found k 5@n1 17
//! n2 reap k 5@n1                   n2 found-reap k 5@n1
//! n2 put k 5@n1 17 n1:5 n3:2       (with a vector of counts; so may assign)
//! n1 assign 1 k 5@n1 17 since=3    (the request came in row 3)
//! ```

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::trace::NodeTraces;

/// Quorum configuration shared by all nodes of a scenario.
#[derive(Clone, Copy)]
pub(super) struct QuorumSetup {
    pub(super) n: u64,
    pub(super) r: u64,
    pub(super) w: u64,
    pub(super) write_back: bool,
    pub(super) reaping: &'static str,
}

/// Majority read and write quorums, with write-back.
pub(super) const SOUND: QuorumSetup =
    QuorumSetup { n: 3, r: 2, w: 2, write_back: true, reaping: "safe" };

/// Quorums of one, without write-back: the fastest and least safe configuration.
pub(super) const WEAK: QuorumSetup =
    QuorumSetup { n: 3, r: 1, w: 1, write_back: false, reaping: "grace" };

/// Names of the nodes in every scenario.
pub(super) const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// Expands a scenario into the trace text of each node.
pub(super) fn scenario_traces(
    settings: QuorumSetup,
    scenario: &str,
) -> BTreeMap<&'static str, String> {
    let mut writers: BTreeMap<&str, QuorumTraceBuilder> =
        NODES.into_iter().map(|node| (node, QuorumTraceBuilder::new(node))).collect();
    for writer in writers.values_mut() {
        writer.start_incarnation(0, settings);
    }
    let rows = scenario.lines().map(str::trim).filter(|row| !row.is_empty());
    for (row, stamp) in rows.zip(1..) {
        let (node, event) = row.split_once(' ').expect("a row names a node");
        writers.get_mut(node).expect("a node of the story").write_event(stamp, event, settings);
    }
    writers.into_iter().map(|(node, writer)| (node, writer.text)).collect()
}

/// Expands a scenario and parses the resulting traces.
pub(super) fn parse_scenario(settings: QuorumSetup, scenario: &str) -> NodeTraces {
    let mut traces = NodeTraces::default();
    for (node, text) in scenario_traces(settings, scenario) {
        traces.add(node, Ok(text.as_bytes()));
    }
    traces
}

struct QuorumTraceBuilder {
    node: &'static str,
    incarnation: u64,
    seq: u64,
    text: String,
}

impl QuorumTraceBuilder {
    fn new(node: &'static str) -> QuorumTraceBuilder {
        QuorumTraceBuilder { node, incarnation: 0, seq: 0, text: String::new() }
    }

    fn start_incarnation(&mut self, stamp: u64, settings: QuorumSetup) {
        (self.incarnation, self.seq) = (self.incarnation + 1, 0);
        let QuorumSetup { n, r, w, write_back, reaping } = settings;
        let fields = json!({"n": n, "r": r, "w": w, "write_back": write_back, "versions": "quorum", "reaping": reaping, "members": NODES,
            "mono_offset_ns": 0});
        self.write_line(stamp, "start", fields);
    }

    fn write_event(&mut self, stamp: u64, event: &str, settings: QuorumSetup) {
        let tokens: Vec<&str> = event.split_whitespace().collect();
        let op = |number: &str| format!("{}/{}/{number}", self.node, self.incarnation);
        let (kind, fields) = match tokens[..] {
            ["restart"] => return self.start_incarnation(stamp, settings),
            ["assign", number, key, new, value, ref rest @ ..] => {
                let mut fields = json!({"op": op(number), "key": key, "version": parse_version(new), "value_id": value});
                let since = rest.iter().find_map(|word| word.strip_prefix("since="));
                if let Some(row) = since {
                    fields["begun_ns"] = json!(row.parse::<u64>().expect("a row") * 1_000_000);
                }
                let counts = &rest[usize::from(since.is_some())..];
                if !counts.is_empty() {
                    fields["vector"] =
                        counts.iter().map(|count| parse_vector_entry(count)).collect();
                }
                ("assign", fields)
            }
            [kind @ ("put" | "found"), key, held, value, ref counts @ ..] => {
                let mut fields = json!({"key": key, "version": parse_version(held), "value_id": value, "durable": true});
                if kind == "found" {
                    fields["replayed"] = json!(true);
                }
                if !counts.is_empty() {
                    fields["vector"] =
                        counts.iter().map(|count| parse_vector_entry(count)).collect();
                }
                ("put", fields)
            }
            [kind @ ("reap" | "found-reap"), key, held] => {
                let mut fields = json!({"key": key, "version": parse_version(held)});
                if kind == "found-reap" {
                    fields["replayed"] = json!(true);
                }
                ("reap", fields)
            }
            ["get", number, key, ref replies @ ..] => {
                let reply = |text: &&str| {
                    let (node, held) = text.split_once('=').expect("a reply is node=version");
                    json!({"node": node, "version": parse_version(held)})
                };
                let replies: Vec<Value> = replies.iter().map(reply).collect();
                ("get", json!({"op": op(number), "key": key, "replies": replies}))
            }
            ["write-back", number, key, newest, needed] => {
                let fields = json!({"op": op(number), "key": key, "version": parse_version(newest), "needed": needed == "yes", "holders": 1});
                ("write_back", fields)
            }
            [
                f @ ("put-done" | "get-done" | "delete-done"),
                number,
                key,
                outcome,
                op_version,
                acks,
            ] => {
                let acks: Vec<&str> = acks.split(',').filter(|node| *node != "-").collect();
                let f = f.trim_end_matches("-done");
                let fields = json!({"op": op(number), "f": f, "key": key, "outcome": outcome, "version": parse_version(op_version), "acks": acks});
                ("done", fields)
            }
            _ => panic!("no event `{event}`"),
        };
        self.write_line(stamp, kind, fields);
    }

    fn write_line(&mut self, stamp: u64, kind: &str, mut fields: Value) {
        fields["node"] = json!(self.node);
        fields["incarnation"] = json!(self.incarnation);
        fields["seq"] = json!(self.seq);
        fields["mono_ns"] = json!(stamp * 1_000_000);
        fields["lamport"] = json!(stamp);
        fields["kind"] = json!(kind);
        self.text += &format!("{fields}\n");
        self.seq += 1;
    }
}

fn parse_vector_entry(text: &str) -> Value {
    let (node, count) = text.split_once(':').expect("a count is node:count");
    json!([node, 1, count.parse::<u64>().expect("a count")])
}

fn parse_version(text: &str) -> Value {
    match text.split_once('@') {
        Some((counter, node)) => {
            let counter: u64 = counter.parse().expect("a counter");
            json!([counter, node, 1, counter])
        }
        None => Value::Null,
    }
}
