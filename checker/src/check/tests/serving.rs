//! Tests the rule for nodes that stop serving, on histories in which n2 is killed and restarted.

use serde_json::{Value, json};

use crate::check::CheckResult;
use crate::check::{NodeTraceAvailability, RuleFinding, ViolationClass, check_history};
use crate::finding::Rule;
use crate::history::History;
use crate::note::{Excuse, Note};
use crate::verdict::Verdict;

/// A run with a kill at 2 s, a recovery phase from 4 s to 25 s, and final reads. By default, it has
/// all that a violation needs.
#[derive(Debug, Clone)]
struct RestartStory {
    header: Value,
    /// The error kind of each node's reads before the faults; empty for success.
    before: [&'static str; 3],
    /// The same after the faults.
    after: [&'static str; 3],
    /// The seconds of the recovery phase at which no client asks n2.
    unasked: std::ops::Range<u64>,
    /// Further events, as `(second, f, value)`.
    events: Vec<(u64, &'static str, Value)>,
    is_healed: bool,
    /// A second request that each node gets beside each read.
    other: Option<OtherRequest>,
}

#[derive(Debug, Clone)]
struct OtherRequest {
    f: &'static str,
    value: Value,
    before: [&'static str; 3],
    after: [&'static str; 3],
}

/// Returns the lines of an operation that fails with the error `kind`, unless that is empty. Each
/// function has a key of its own.
fn request(second: u64, process: u64, f: &str, value: Value, kind: &str) -> [Value; 2] {
    let time = second * 1_000_000_000 + 1;
    let invocation = json!({
        "time": time, "type": "invoke", "process": process, "f": f, "key": f, "value": value,
        "node": format!("n{}", (process - 1) % 3 + 1),
    });
    let mut completion = invocation.clone();
    completion["time"] = json!(time + 1_000_000);
    completion["type"] = json!(if kind.is_empty() { "ok" } else { "fail" });
    if !kind.is_empty() {
        completion["error"] = json!({"kind": kind});
    }
    [invocation, completion]
}

impl RestartStory {
    /// Every node serves reads throughout, and writes as `before` and `after` say.
    fn with_writes(before: [&'static str; 3], after: [&'static str; 3]) -> RestartStory {
        let other = Some(OtherRequest { f: "write", value: json!(1), before, after });
        RestartStory { after: [""; 3], other, ..RestartStory::new() }
    }

    fn new() -> RestartStory {
        RestartStory {
            header: json!({"every_node_serves": true, "recovery_bound_ms": 20_000}),
            before: [""; 3],
            after: ["", "timeout", ""],
            unasked: 0..0,
            events: Vec::new(),
            is_healed: true,
            other: None,
        }
    }

    fn undeclared() -> RestartStory {
        RestartStory { header: json!({"replicas_refuse": true}), ..RestartStory::new() }
    }

    fn lines(&self) -> Vec<Value> {
        let mut lines = Vec::new();
        let mut info = |second: u64, process: &str, f: &str, value: Value| {
            let time = second * 1_000_000_000;
            lines.push(
                json!({"time": time, "type": "info", "process": process, "f": f, "value": value}),
            );
        };
        let resolved = json!({"resolved": {"nodes": ["n2"], "state": {"down": ["n2"]}}});
        info(2, "nemesis", "kill", json!({"id": 7, "stage": "applied", "resolved": resolved}));
        info(3, "nemesis", "kill", json!({"id": 7, "stage": "heal-asked"}));
        if self.is_healed {
            info(3, "nemesis", "kill", json!({"id": 7, "stage": "healed", "probe": {"ok": true}}));
        }
        info(4, "harness", "phase", json!({"name": "recovery"}));
        for node in ["n1", "n2", "n3"] {
            let ready = json!({"node": node, "at": "recovery", "ok": true, "after_ms": 0});
            info(4, "harness", "ready", ready);
        }
        info(26, "harness", "phase", json!({"name": "final"}));
        self.events
            .iter()
            .for_each(|(second, f, value)| info(*second, "harness", f, value.clone()));
        info(27, "harness", "end", json!({"reason": "complete"}));
        for second in [1].into_iter().chain(4..27) {
            let kinds = if second == 1 { self.before } else { self.after };
            for (process, kind) in (1..).zip(kinds) {
                if process == 2 && self.unasked.contains(&second) {
                    continue;
                }
                lines.extend(request(second, process, "read", Value::Null, kind));
                if let Some(other) = &self.other {
                    let kinds = if second == 1 { other.before } else { other.after };
                    let kind = kinds[process as usize - 1];
                    lines.extend(request(second, process + 3, other.f, other.value.clone(), kind));
                }
            }
        }
        lines.sort_by_key(|line| line["time"].as_u64());
        lines
    }

    fn findings(&self, lines: impl IntoIterator<Item = Value>) -> Vec<RuleFinding> {
        self.check(lines).findings
    }

    fn check(&self, lines: impl IntoIterator<Item = Value>) -> CheckResult {
        let fields = self.header.to_string();
        let mut text = format!(r#"{{"squall_history":1,"nodes":["n1","n2","n3"],{}"#, &fields[1..]);
        for (index, mut line) in lines.into_iter().enumerate() {
            line["index"] = json!(index);
            text += &format!("\n{line}");
        }
        let history = History::read((text + "\n").as_bytes()).expect("a well-formed history");
        check_history(&history, NodeTraceAvailability::Missing)
    }

    /// Returns the finding about n2, if there is one.
    fn finding(&self) -> Option<RuleFinding> {
        let findings = self.findings(self.lines());
        findings.into_iter().find(|it| it.rule == Rule::Serving && it.message.contains("node n2"))
    }

    fn verdict(&self) -> Option<Verdict> {
        self.finding().map(|finding| finding.verdict)
    }

    fn probe_every_second(&mut self, node: &str, reply: &str) {
        for second in 4..26_u64 {
            let probe = json!({"node": node, "began_ns": second * 1_000_000_000, "reply": reply});
            self.events.push((second, "service-probe", probe));
        }
    }
}

#[test]
fn a_violation_names_the_node_the_time_and_the_fault() {
    let finding = RestartStory::new().finding().unwrap();
    assert_eq!(finding.class, Some(ViolationClass::Liveness));
    assert_eq!(
        finding.message,
        "node n2 stopped serving clients after 1.001 s; the last fault on n2 was fault 7 (`kill`) \
         at 2.000 s"
    );
}

#[test]
fn a_node_must_serve_each_kind_of_request_again() {
    let read_only = RestartStory::with_writes([""; 3], ["", "refused", ""]);
    let finding = read_only.finding().unwrap();
    assert_eq!(finding.verdict, Verdict::Invalid);
    assert!(finding.message.starts_with("node n2 stopped serving writes after 1.001 s"));

    let write_only =
        RestartStory { after: ["", "timeout", ""], ..RestartStory::with_writes([""; 3], [""; 3]) };
    let finding = write_only.finding().unwrap();
    assert_eq!(finding.verdict, Verdict::Invalid);
    assert!(finding.message.contains("stopped serving `read` requests"), "{}", finding.message);

    assert_eq!(RestartStory { unasked: 8..14, ..read_only }.verdict(), Some(Verdict::Unknown));
    assert_eq!(RestartStory::with_writes([""; 3], [""; 3]).verdict(), None);
}

#[test]
fn a_node_that_was_not_asked_before_the_faults_is_suspected() {
    let writes = RestartStory::with_writes([""; 3], [""; 3]);
    let deletes = RestartStory {
        other: Some(OtherRequest {
            f: "write",
            value: Value::Null,
            before: [""; 3],
            after: ["", "busy", ""],
        }),
        ..writes.clone()
    };
    let is_early = |line: &Value| line["time"].as_u64() < Some(2_000_000_000);
    let mut lines = writes.lines();
    // Process 8 sends deletes to n2, but only after the faults.
    for mut line in deletes.lines() {
        let Some(process @ 4..) = line["process"].as_u64() else { continue };
        line["process"] = json!(process + 3);
        if process != 5 || !is_early(&line) {
            lines.push(line);
        }
    }
    lines.sort_by_key(|line| line["time"].as_u64());
    let finding = writes.findings(lines).into_iter().find(|it| it.rule == Rule::Serving).unwrap();
    assert_eq!(finding.verdict, Verdict::Unknown);
    assert_eq!(finding.message, "node n2 served no `delete` requests after the faults");
}

#[test]
fn a_kind_that_some_node_refused_before_the_faults_may_be_refused_afterwards() {
    let failover =
        RestartStory::with_writes(["refused", "", "refused"], ["", "refused", "refused"]);
    assert_eq!(failover.verdict(), None);
    let never_asked = RestartStory::with_writes(["client", "", ""], ["", "refused", ""]);
    assert_eq!(never_asked.verdict(), None, "n1 may be a replica");
}

#[test]
fn only_a_run_that_meets_every_condition_is_invalid() {
    let changes: [fn(&mut RestartStory); 9] = [
        |run| run.header["every_node_serves"] = json!(false),
        |run| run.before[1] = "timeout",
        |run| run.unasked = 10..17,
        |run| run.after[1] = "client",
        |run| [run.after[0], run.after[2]] = ["timeout"; 2],
        |run| run.events.push((1, "stall", json!({"worst_ms": 200}))),
        |run| run.events.push((4, "nodes-that-need-not-serve", json!(["n2"]))),
        |run| run.events.push((26, "nodes-without-clients", json!(["n2"]))),
        |run| run.is_healed = false,
    ];
    for subset in 0..1_u32 << changes.len() {
        let mut run = RestartStory::new();
        let chosen = changes.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
        chosen.for_each(|(_, change)| change(&mut run));
        assert_eq!(run.verdict() == Some(Verdict::Invalid), subset == 0, "{run:?}");
    }
}

#[test]
fn a_stall_makes_the_verdict_unknown() {
    let mut run = RestartStory::new();
    run.events.push((9, "stall", json!({"worst_ms": 200})));
    assert_eq!(run.verdict(), Some(Verdict::Unknown));
}

#[test]
fn probes_count_only_if_some_node_serves_them() {
    let mut run = RestartStory { unasked: 4..26, ..RestartStory::new() };
    run.probe_every_second("n2", "silent");
    assert_eq!(run.verdict(), Some(Verdict::Vacuous));
    run.probe_every_second("n1", "served");
    assert_eq!(run.verdict(), Some(Verdict::Invalid));
}

#[test]
fn retried_operations_prove_no_violation() {
    let mut run = RestartStory::new();
    run.header["retries"] = json!(true);
    assert_ne!(run.verdict(), Some(Verdict::Invalid));
}

#[test]
fn refusals_violate_liveness_unless_a_node_refused_before_the_faults() {
    let mut run = RestartStory { after: ["", "refused", ""], ..RestartStory::new() };
    assert_eq!(run.verdict(), Some(Verdict::Invalid));
    run.before[2] = "refused";
    assert_eq!(run.verdict(), None);
}

#[test]
fn a_node_that_only_refused_before_the_faults_excuses_later_refusals_in_a_note() {
    let story = RestartStory {
        before: ["", "", "refused"],
        after: ["", "refused", ""],
        ..RestartStory::new()
    };
    let result = story.check(story.lines());
    assert!(result.findings.iter().all(|it| it.rule != Rule::Serving), "{:?}", result.findings);
    let is_excuse =
        |it: &Note| matches!(it, Note::Excused { excuse: Excuse::RefusedBeforeFaults, .. });
    assert!(result.notes.iter().any(is_excuse), "{:?}", result.notes);
}

#[test]
fn the_declaration_is_proposed_only_if_every_node_served() {
    let mut run = RestartStory::undeclared();
    let finding = run.finding().unwrap();
    assert_eq!(finding.verdict, Verdict::Vacuous);
    assert!(finding.evidence[0].contains("`every_node_serves = true`"), "{finding:?}");
    run.before = ["", "refused", "refused"];
    let finding = run.finding().expect("the follower no longer responds at all");
    assert!(!finding.evidence[0].contains("every_node_serves"), "{finding:?}");
}

#[test]
fn a_follower_that_refuses_or_a_broken_client_is_not_a_node_that_stopped_serving() {
    let cases = [
        ([""; 3], "refused"),
        (["http-503", "", "http-503"], "http-503"),
        ([""; 3], "client"),
        ([""; 3], "unreachable"),
    ];
    for (before, kind) in cases {
        let run = RestartStory { before, after: ["", kind, ""], ..RestartStory::undeclared() };
        assert_eq!(run.verdict(), None, "{run:?}");
    }
}

fn verdict_on_writes(changes: &[fn(&mut RestartStory)]) -> Option<Verdict> {
    finding_on_writes(changes).map(|it| it.verdict)
}

/// Returns the finding for a store that serves reads, and refuses writes after the kill.
fn finding_on_writes(changes: &[fn(&mut RestartStory)]) -> Option<RuleFinding> {
    let mut run = RestartStory { after: [""; 3], ..RestartStory::new() };
    run.header["accepts_writes_again"] = true.into();
    for (second, node) in
        [1].into_iter().chain(4..26_u64).flat_map(|it| ["n1", "n2", "n3"].map(|node| (it, node)))
    {
        let reply = if second == 1 { "served" } else { "refused" };
        let probe = json!({"node": node, "began_ns": second * 1_000_000_000, "reply": reply});
        run.events.push((second, "write-probe", probe));
    }
    changes.iter().for_each(|change| change(&mut run));
    let write =
        |kind| json!({"time": 0, "type": kind, "process": 9, "f": "write", "key": "w", "value": 1});
    let findings = run.findings([write("invoke"), write("ok")].into_iter().chain(run.lines()));
    findings.into_iter().find(|it| it.rule == Rule::Recovery)
}

#[test]
fn a_store_that_accepts_no_writes_again_is_invalid_only_with_the_promise_and_the_whole_proof() {
    assert_eq!(verdict_on_writes(&[]), Some(Verdict::Invalid));
    let doubts: [fn(&mut RestartStory); 6] = [
        |run| run.header["accepts_writes_again"] = false.into(),
        |run| run.header["outside_the_fault_model"] = json!(["kill"]),
        |run| run.events.retain(|it| it.0 > 1),
        |run| run.events.retain(|it| it.2["node"] != "n3" || !(10..17).contains(&it.0)),
        |run| run.events.retain(|it| it.0 < 24),
        |run| run.events.push((4, "nodes-that-need-not-serve", json!(["n2"]))),
    ];
    let stall = |run: &mut RestartStory| run.events.push((1, "stall", json!({"worst_ms": 200})));
    assert_eq!(verdict_on_writes(&[stall]), Some(Verdict::Unknown));
    for (index, doubt) in doubts.into_iter().enumerate() {
        assert_eq!(verdict_on_writes(&[doubt]), Some(Verdict::Vacuous), "{index}");
    }
    assert_eq!(verdict_on_writes(&[|run| run.is_healed = false]), None);
    assert_eq!(verdict_on_writes(&[|run| run.events[60].2["reply"] = "served".into()]), None);
}

#[test]
fn a_probe_that_was_not_sent_explains_a_gap_and_is_no_error_of_the_node() {
    fn unsent(second: u64) -> Value {
        let began_ns = second * 1_000_000_000;
        json!({"node": "n2", "began_ns": began_ns, "reply": "unsent", "error": "no process"})
    }
    let mut run = RestartStory::new();
    run.events.push((25, "service-probe", unsent(25)));
    let evidence = run.finding().unwrap().evidence;
    assert!(evidence.iter().all(|it| !it.contains("no process")), "{evidence:?}");

    let finding = finding_on_writes(&[|run| {
        run.events.retain(|it| !(4..11).contains(&it.0));
        run.events.push((5, "write-probe", unsent(5)));
    }]);
    assert_eq!(finding.unwrap().evidence[1..], ["a write at 5.000 s was not sent: no process"]);
}
