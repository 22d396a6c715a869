//! Tests the checks that combine Raft traces with a history: liveness after the heal, and rare
//! states that a run must reach.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{RunHistoryFixture, valid_run_with};
use crate::check::{CheckResult, NodeTraceAvailability, ViolationClass, check_history};
use crate::finding::Rule;
use crate::history::History;
use crate::trace::NodeTraces;
use crate::verdict::Verdict::{Invalid, Unknown, Vacuous, Valid};

/// A trace event: node, history time in milliseconds, kind and other fields.
type TraceEventRow = (&'static str, u64, &'static str, Value);

fn row(node: &'static str, time_ms: u64, kind: &'static str, fields: Value) -> TraceEventRow {
    (node, time_ms, kind, fields)
}

/// Returns the events of an election: two votes for `node`, which then becomes leader.
fn election_events(
    node: &'static str,
    other: &'static str,
    term: u64,
    time_ms: u64,
) -> [TraceEventRow; 3] {
    [
        row(node, time_ms, "hard", json!({"term": term, "vote": node})),
        row(other, time_ms, "hard", json!({"term": term, "vote": node})),
        row(node, time_ms + 1, "role", json!({"role": "leader", "term": term, "last": [0, 0]})),
    ]
}

/// Builds the traces of three nodes from `rows`. Each row's position is its Lamport timestamp.
fn build_traces(rows: &[TraceEventRow]) -> NodeTraces {
    let mut texts: BTreeMap<&str, (String, u64)> = BTreeMap::new();
    let start = json!({
        "member": "", "term": 0, "vote": null, "base": [0, 0], "last": [0, 0], "commit": 0, "applied": 0, "state_hash": "0000000000000000",
        "members": ["n1", "n2", "n3"], "voters": ["n1", "n2", "n3"], "voters_old": null, "learners": [], "reads": "read-index",
        "sessions": true, "election_ms": 150, "heartbeat_ms": 30, "snapshot_every": 1000, "mono_offset_ns": 0,
    });
    let starts = ["n1", "n2", "n3"].map(|node| {
        let mut start = start.clone();
        start["member"] = json!(node);
        row(node, 0, "raft_start", start)
    });
    for (stamp, (node, time_ms, kind, fields)) in starts.iter().chain(rows).enumerate() {
        let (text, seq) = texts.entry(*node).or_default();
        let mut line = json!({"node": node, "incarnation": 1, "seq": seq, "mono_ns": time_ms * 1_000_000, "lamport": stamp, "kind": kind});
        let all = line.as_object_mut().expect("a line is an object");
        all.extend(fields.as_object().expect("fields are an object").clone());
        *text += &format!("{line}\n");
        *seq += 1;
    }
    NodeTraces::read(
        texts.iter().map(|(node, (text, _))| ((*node).to_owned(), Ok(text.as_bytes()))),
    )
}

fn traced_run(change: impl FnOnce(&mut RunHistoryFixture)) -> RunHistoryFixture {
    valid_run_with(|run| {
        run.header.as_mut().expect("the story has a header")["traces"] = json!(true);
        // A client attempts an operation during the fault.
        let line = |index: u64, time_ms: u64, kind: &str| json!({"index": index, "time": time_ms * 1_000_000, "type": kind, "process": 99, "f": "read", "key": "k", "value": null});
        run.operations.extend([line(99_000, 1_500, "invoke"), line(99_001, 1_600, "fail")]);
        change(run);
    })
}

fn check_with_traces(run: &RunHistoryFixture, rows: &[TraceEventRow]) -> CheckResult {
    let traces = build_traces(rows);
    check_history(
        &History::read(run.to_json_lines().as_bytes()).unwrap(),
        NodeTraceAvailability::AtHand(&traces),
    )
}

#[test]
fn a_broken_raft_rule_is_a_safety_violation_with_surrounding_events() {
    let rows = [election_events("n1", "n2", 1, 1), election_events("n3", "n2", 1, 5)].concat();
    let result = check_with_traces(&traced_run(|_| ()), &rows);
    assert_eq!(result.verdict, Invalid);
    let finding = result.most_severe_finding().expect("a finding");
    assert_eq!((finding.rule.as_str(), finding.class), ("trace T1", Some(ViolationClass::Safety)));
    assert_eq!(finding.neighbourhood.as_ref().map(|around| around.lanes.len()), Some(3));
    let text = serde_json::to_string(finding).expect("a finding is plain data");
    let read: crate::check::RuleFinding = serde_json::from_str(&text).expect("and is read again");
    assert_eq!(&read, finding);
}

/// Returns a run that the online checker stopped because of two leaders in one term.
fn stopped_run() -> RunHistoryFixture {
    traced_run(|run| {
        run.end = Some("violation");
        let seen = json!({"operations": [], "completed_ns": 2_605_000_000_u64, "rule": "trace T1"});
        run.add_harness_event("violation", 2_616, seen);
    })
}

#[test]
fn a_broken_rule_that_was_seen_online_is_confirmed_by_the_traces() {
    let rows = [election_events("n1", "n2", 1, 1), election_events("n3", "n2", 1, 5)].concat();
    let result = check_with_traces(&stopped_run(), &rows);
    assert_eq!(result.verdict, Invalid);
    assert!(result.findings.iter().all(|finding| finding.rule != Rule::Ending), "{result:#?}");
    assert_eq!(
        result.note_texts(),
        ["the run stopped at the first violation, which the online checker detected (rule: \
             trace T1) 11 ms after the event that proved the violation at 2.605 s"]
    );
}

#[test]
fn a_broken_rule_that_only_the_online_check_saw_is_unknown() {
    let result = check_with_traces(&stopped_run(), &election_events("n1", "n2", 1, 1));
    let message = "the online checker reported a violation (trace T1) that the offline checker does not \
         confirm";
    assert_eq!((result.verdict, result.findings[0].message.as_str()), (Unknown, message));

    // A client's stale read does not confirm the trace violation either.
    let mut stale = stopped_run();
    stale.add_stale_read();
    let result = check_with_traces(&stale, &election_events("n1", "n2", 1, 1));
    assert_eq!(result.verdict, Invalid);
    assert!(result.findings.iter().any(|finding| finding.message == message), "{result:#?}");
}

#[test]
fn a_broken_rule_that_was_seen_online_is_unknown_without_the_traces() {
    let result = check_history(
        &History::read(stopped_run().to_json_lines().as_bytes()).unwrap(),
        NodeTraceAvailability::Missing,
    );
    let message = "the online checker reported a violation (trace T1) that the offline checker cannot \
         confirm without the node traces";
    assert_eq!((result.verdict, result.findings[0].message.as_str()), (Unknown, message));
    assert_eq!(
        result.findings[0].evidence,
        ["run `squall check` on the run directory, which contains the node traces"]
    );
}

/// Sets the node and link state that the run's fault causes from 1.0 s to 2.0 s.
fn set_fault_state(run: &mut RunHistoryFixture, state: &Value) {
    run.edit_stage("applied", |value| value["resolved"] = json!({"resolved": {"state": state}}));
}

#[test]
fn a_run_that_killed_a_leader_saw_an_election() {
    let killed = traced_run(|run| set_fault_state(run, &json!({"down": ["n1"]})));
    let first = election_events("n1", "n2", 1, 1);
    let result = check_with_traces(&killed, &first);
    assert_eq!(result.verdict, Vacuous, "{:?}", result.findings);
    assert_eq!(
        result.most_severe_finding().expect("a finding").message,
        "fault 1 (partition) made the leader n1 unavailable, and no new leader was elected \
         afterwards"
    );
    let both = [first.clone(), election_events("n2", "n3", 2, 60_000)].concat();
    assert_eq!(check_with_traces(&killed, &both).verdict, Valid);
    let of_a_follower = traced_run(|run| set_fault_state(run, &json!({"down": ["n3"]})));
    assert_eq!(check_with_traces(&of_a_follower, &first).verdict, Valid);
    let nobody_left = traced_run(|run| set_fault_state(run, &json!({"down": ["n1", "n2"]})));
    assert_eq!(check_with_traces(&nobody_left, &first).verdict, Valid);
}

#[test]
fn a_run_that_isolated_or_paused_a_leader_for_long_saw_an_election() {
    let cuts = |pairs: &[(&str, &str)]| json!({ "cuts": pairs });
    let isolated = cuts(&[("n1", "n2"), ("n2", "n1"), ("n1", "n3"), ("n3", "n1")]);
    let first = election_events("n1", "n2", 1, 1);
    let verdict = |state: &Value| {
        check_with_traces(&traced_run(|run| set_fault_state(run, state)), &first).verdict
    };
    assert_eq!(verdict(&isolated), Vacuous);
    assert_eq!(verdict(&json!({"paused": ["n1"]})), Vacuous);
    assert_eq!(verdict(&cuts(&[("n1", "n2"), ("n2", "n1")])), Valid, "it still reaches n3");
    assert_eq!(
        verdict(&json!({"paused": ["n1"], "later": 1})),
        Valid,
        "an effect that is not known"
    );
}

#[test]
fn a_stuttering_leader_is_unavailable_for_the_length_of_one_pause() {
    let first = election_events("n1", "n2", 1, 1);
    let verdict = |on_ms: u64| {
        let stutter = traced_run(|run| {
            let receipt = json!({"resolved": {"state": {"paused": ["n1"]}}, "beat": {"on_ms": on_ms, "off_ms": 20}});
            run.edit_stage("applied", |value| value["resolved"] = receipt);
        });
        check_with_traces(&stutter, &first).verdict
    };
    assert_eq!(verdict(300), Valid, "two election timeouts of 150 ms, and not more");
    assert_eq!(verdict(301), Vacuous);
}

#[test]
fn a_run_whose_clients_retry_saw_a_retry_succeed() {
    let verdict = |retries: bool, counters: Value| {
        let run = valid_run_with(|run| {
            run.header.as_mut().expect("the story has a header")["retries"] = json!(retries);
            run.add_harness_event("counters", 90, json!({"node": "clients", "counters": counters}));
        });
        check_history(
            &History::read(run.to_json_lines().as_bytes()).unwrap(),
            NodeTraceAvailability::Missing,
        )
        .verdict
    };
    assert_eq!(verdict(true, json!({"retried_ok": 0})), Vacuous);
    assert_eq!(verdict(true, json!({"retried_ok": 1})), Valid);
    assert_eq!(verdict(false, json!({"retried_ok": 0})), Valid);
    assert_eq!(verdict(true, json!({})), Valid, "a recorder that does not count");
}

#[test]
fn a_truncated_trace_makes_a_run_unknown() {
    let mut rows = election_events("n1", "n2", 1, 1).to_vec();
    rows.push(row(
        "n3",
        9,
        "receive",
        json!({"from": "n1", "id": "n1/1/77", "m": "append", "term": 1}),
    ));
    let result = check_with_traces(&traced_run(|_| ()), &rows);
    assert_eq!(result.verdict, Unknown);
    assert_eq!(
        result.most_severe_finding().expect("a finding").message,
        "the trace of n1 is incomplete: the last lines of incarnation 1 are missing: n3 received \
         a message (line 2 of its trace) for which no send was recorded"
    );
}
