//! Simulates a store that knows what it lost and what it served late, and records its history.
//!
//! One node leads and the others apply a prefix of its log. A failover drops the end of the log.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

pub(super) const NODES: [&str; 3] = ["n1", "n2", "n3"];
const STEP_NS: u64 = 10_000_000;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Objects {
    Registers,
    RegistersInTransactions,
    Sets,
    Lists,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum FinalMark {
    Field(&'static str),
    Phase,
    /// The clients just stop, while the replicas may still lag.
    Absent,
}

/// A write that the store applied. A delete has no value.
#[derive(Debug, Clone)]
pub(super) struct TrueWrite {
    pub(super) key: String,
    pub(super) value: Option<u64>,
    pub(super) process: u64,
    pub(super) node: &'static str,
    /// When it was acknowledged, if the client learned of it.
    pub(super) acknowledged_ns: Option<u64>,
    pub(super) is_dropped: bool,
}

#[derive(Debug, Clone)]
pub(super) struct TrueRead {
    pub(super) key: String,
    pub(super) values: Vec<u64>,
    pub(super) node: &'static str,
    pub(super) span_ns: (u64, u64),
    /// The writes to its key that were acknowledged before it, and that its node lacked.
    pub(super) missed: Vec<usize>,
    /// Whether its node lacked a write to its key that the store had applied.
    pub(super) is_behind: bool,
    pub(super) is_corrupt: bool,
}

#[derive(Debug)]
pub(super) struct SimulatedStore {
    pub(super) objects: Objects,
    pub(super) mark: FinalMark,
    pub(super) lags: bool,
    pub(super) writes: Vec<TrueWrite>,
    pub(super) reads: Vec<TrueRead>,
    names_nodes: bool,
    rng: ChaCha8Rng,
    /// Indices into `writes`.
    log: Vec<usize>,
    applied: [usize; 3],
    leader: usize,
    now_ns: u64,
    /// Each client's process, and when it is free again.
    clients: [(u64, u64); 4],
    lines: Vec<Value>,
}

impl SimulatedStore {
    pub(super) fn run(seed: u64) -> SimulatedStore {
        use Objects::{Lists, Registers, RegistersInTransactions, Sets};
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let marks = [
            FinalMark::Field("final"),
            FinalMark::Field("final?"),
            FinalMark::Phase,
            FinalMark::Absent,
        ];
        let mut store = SimulatedStore {
            objects: [Registers, Registers, RegistersInTransactions, Sets, Lists]
                [rng.random_range(0..5)],
            mark: marks[rng.random_range(0..4)],
            lags: rng.random_bool(0.7),
            names_nodes: rng.random_bool(0.7),
            writes: Vec::new(),
            reads: Vec::new(),
            log: Vec::new(),
            applied: [0; 3],
            leader: 0,
            now_ns: 0,
            clients: [(0, 0), (1, 0), (2, 0), (3, 0)],
            lines: Vec::new(),
            rng,
        };
        let (n_keys, loses) = (store.rng.random_range(1..4), store.rng.random_bool(0.6));
        for id in 0..store.rng.random_range(8..70) {
            let key = format!("k{}", store.rng.random_range(0..n_keys));
            store.replicate();
            match store.rng.random_range(0..100) {
                ..5 if loses => store.fail_over(id),
                ..50 => store.write(&key),
                _ => {
                    let node = store.rng.random_range(0..3);
                    store.read(&key, node, false);
                }
            }
        }
        if store.mark != FinalMark::Absent {
            (store.now_ns, store.applied) = (store.now_ns + 100 * STEP_NS, [store.log.len(); 3]);
            if store.mark == FinalMark::Phase {
                store.event("harness", "phase", json!({"name": "final"}));
            }
            let n_nodes = store.rng.random_range(1..4);
            for (key, node) in (0..n_keys).flat_map(|key| (0..n_nodes).map(move |node| (key, node)))
            {
                store.read(&format!("k{key}"), node, true);
            }
        }
        store
    }

    pub(super) fn text(&self) -> String {
        let mut lines: Vec<&Value> = self.lines.iter().collect();
        lines.sort_by_key(|line| line["time"].as_u64());
        lines.iter().map(|line| format!("{line}\n")).collect()
    }

    fn is_collection(&self) -> bool {
        matches!(self.objects, Objects::Sets | Objects::Lists)
    }

    fn event(&mut self, process: &str, f: &str, value: Value) {
        self.now_ns += STEP_NS;
        self.lines.push(json!({"time": self.now_ns, "type": "info", "process": process, "f": f, "value": value}));
        self.now_ns += STEP_NS;
    }

    fn replicate(&mut self) {
        for node in 0..3 {
            let is_current = !self.lags || node == self.leader || self.rng.random_bool(0.2);
            self.applied[node] = if is_current { self.log.len() } else { self.applied[node] };
        }
    }

    fn fail_over(&mut self, id: u64) {
        let stage = |stage: &str, node: &str| json!({"id": id, "stage": stage, "resolved": {"resolved": {"nodes": [node]}}, "probe": {"ok": true}});
        let old = NODES[self.leader];
        self.event("harness", "leader-claim", json!({"node": old, "leads": true}));
        self.event(
            "harness",
            "leader-claim",
            json!({"node": NODES[(self.leader + 1) % 3], "leads": false}),
        );
        self.event("nemesis", "kill", stage("applied", old));
        let n_kept = self.log.len().saturating_sub(self.rng.random_range(1..6));
        self.log.drain(n_kept..).for_each(|write| self.writes[write].is_dropped = true);
        self.leader = (self.leader + 1) % 3;
        self.applied = self.applied.map(|n| n.min(n_kept));
        self.event("harness", "leader-claim", json!({"node": NODES[self.leader], "leads": true}));
        self.event("nemesis", "kill", stage("healed", old));
        self.event("harness", "leader-claim", json!({"node": old, "leads": false}));
    }

    fn values(&self, key: &str, n_applied: usize) -> Vec<u64> {
        let own =
            self.log[..n_applied].iter().map(|it| &self.writes[*it]).filter(|it| it.key == key);
        match self.is_collection() {
            true => own.filter_map(|it| it.value).collect(),
            false => own.clone().next_back().and_then(|it| it.value).into_iter().collect(),
        }
    }

    /// Records an operation that takes effect now. Returns its process and its interval.
    fn record(
        &mut self,
        line: Value,
        (outcome, result): (&str, Value),
        node: usize,
        is_final: bool,
    ) -> (u64, (u64, u64)) {
        let client = self.rng.random_range(0..4);
        let (process, free_ns) = self.clients[client];
        self.now_ns = self.now_ns.max(free_ns) + STEP_NS;
        let (early_ns, late_ns) =
            (self.rng.random_range(1..2 * STEP_NS), self.rng.random_range(1..2 * STEP_NS));
        let early_ns = if is_final { 1 } else { early_ns };
        let span_ns =
            (self.now_ns.saturating_sub(early_ns).max(free_ns + 1), self.now_ns + late_ns);
        self.clients[client] = (process + 4 * u64::from(outcome == "info"), span_ns.1);
        let mut line = line;
        line["process"] = process.into();
        if self.names_nodes {
            line["node"] = NODES[node].into();
        }
        if let (FinalMark::Field(name), true) = (self.mark, is_final) {
            line[name] = true.into();
        }
        let mut completion = line.clone();
        (line["time"], line["type"]) = (span_ns.0.into(), "invoke".into());
        (completion["time"], completion["type"], completion["value"]) =
            (span_ns.1.into(), outcome.into(), result);
        if outcome == "fail" {
            completion["error"] =
                json!({"kind": if line["f"] == "cas" { "mismatch" } else { "refused" }});
        }
        self.lines.extend([line, completion]);
        (process, span_ns)
    }

    fn write(&mut self, key: &str) {
        let fresh = self.lines.len() as u64 + 100;
        let value = (self.is_collection() || self.rng.random_bool(0.88)).then_some(fresh);
        let held = self.values(key, self.log.len()).pop();
        let mut outcome = ["info", "fail", "ok"][self.rng.random_range(0..16).min(2)];
        let txn = |f: &str| json!({"f": "txn", "value": [[f, key, value]]});
        let line = match (self.objects, self.rng.random_range(0..10)) {
            (Objects::Sets, _) => json!({"f": "add", "key": key, "value": value}),
            (Objects::Lists, _) => txn("append"),
            (Objects::RegistersInTransactions, ..5) => txn("w"),
            (_, ..2) if outcome != "fail" => {
                json!({"f": "cas", "key": key, "value": [held, value]})
            }
            (_, 2) => {
                outcome = "fail";
                json!({"f": "cas", "key": key, "value": [7, value]})
            }
            _ => json!({"f": "write", "key": key, "value": value}),
        };
        let (is_cas, argument) = (line["f"] == "cas", line["value"].clone());
        // A follower forwards the write to the leader.
        let node =
            if self.rng.random_bool(0.8) { self.leader } else { self.rng.random_range(0..3) };
        let (process, span_ns) = self.record(line, (outcome, argument), node, false);
        if is_cas && outcome == "ok" {
            self.note_read(key, Vec::from_iter(held), (node, self.log.len()), span_ns);
        }
        if outcome == "ok" || outcome == "info" && self.rng.random_bool(0.5) {
            let acknowledged_ns = (outcome == "ok").then_some(span_ns.1);
            self.log.push(self.writes.len());
            let (key, node) = (key.to_owned(), NODES[node]);
            self.writes.push(TrueWrite {
                key,
                value,
                process,
                node,
                acknowledged_ns,
                is_dropped: false,
            });
        }
    }

    fn read(&mut self, key: &str, node: usize, is_final: bool) {
        let mut values = self.values(key, self.applied[node]);
        let is_plain = matches!(self.objects, Objects::Registers | Objects::Sets);
        let is_corrupt =
            is_plain && !is_final && !values.is_empty() && self.rng.random_ratio(1, 150);
        if is_corrupt {
            values.drain(..usize::from(!self.is_collection()));
            values.push(13);
        }
        let result = if self.is_collection() { json!(values) } else { json!(values.first()) };
        let (line, result) = match self.objects {
            Objects::RegistersInTransactions if self.rng.random_bool(0.5) => {
                (json!({"f": "read", "key": key, "value": null}), result)
            }
            _ if is_plain => (json!({"f": "read", "key": key, "value": null}), result),
            _ => (json!({"f": "txn", "value": [["r", key, null]]}), json!([["r", key, result]])),
        };
        let (_, span_ns) = self.record(line, ("ok", result), node, is_final);
        self.note_read(key, values, (node, self.applied[node]), span_ns);
        self.reads.last_mut().unwrap().is_corrupt = is_corrupt;
    }

    fn note_read(
        &mut self,
        key: &str,
        values: Vec<u64>,
        (node, n_applied): (usize, usize),
        span_ns: (u64, u64),
    ) {
        let is_missed = |at: &usize| {
            let write = &self.writes[*at];
            write.key == key
                && write.acknowledged_ns.is_some_and(|ns| ns < span_ns.0)
                && !self.log[..n_applied].contains(at)
        };
        let missed = (0..self.writes.len()).filter(is_missed).collect();
        let n_known =
            self.log[..n_applied].iter().filter(|it| self.writes[**it].key == key).count();
        let is_behind = n_known < self.writes.iter().filter(|it| it.key == key).count();
        self.reads.push(TrueRead {
            is_behind,
            key: key.into(),
            values,
            node: NODES[node],
            span_ns,
            missed,
            is_corrupt: false,
        });
    }
}
