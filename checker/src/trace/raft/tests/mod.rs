//! Tests the Raft trace rules on small handwritten traces that satisfy or violate each rule, on
//! damaged files, and on runs of a simulated cluster.

mod bounds;
mod damage;
mod elections;
mod entries;
mod lines;
mod membership;
mod model;

mod notation;
mod random;

mod incremental;
mod reads;
mod restarts;
mod writer;

use std::collections::BTreeMap;

use self::notation::{scenario_traces, scenario_traces_for};
use crate::trace::raft::RaftRules;
use crate::trace::{TraceCheckRunInfo, TraceViolation};

/// Scenario in which n1 and n2 elect n1 in term 1.
const ELECTED: &str = "
    n1 vote 1 n1
    n2 vote 1 n1
    n1 leader 1
";

/// Scenario in which n1 is elected, a no-op and a put are committed and applied on n1 and n2, and
/// the put is acknowledged.
const COMMITTED_PUT: &str = "
    n1 vote 1 n1
    n2 vote 1 n1
    n1 leader 1
    n1 append 1.1 noop
    n1 append 2.1 a
    n1 fsync 2.1
    n2 append 1.1 noop
    n2 append 2.1 a
    n2 fsync 2.1
    n1 commit 2.1 count 1
    n1 apply 1.1 noop
    n1 apply 2.1 a c1:1
    n1 ack 2.1 a ok c1:1
    n2 commit 2.1 leader 1
    n2 apply 1.1 noop
    n2 apply 2.1 a c1:1
";

/// Returns the check conditions for a run in which all nodes have exited.
fn all_nodes_exited() -> TraceCheckRunInfo {
    TraceCheckRunInfo { settled: true, ..TraceCheckRunInfo::default() }
}

/// Feeds complete traces to a new checker and asserts that they parse.
fn check_traces(traces: &BTreeMap<&str, String>) -> RaftRules {
    let mut rules = RaftRules::new(traces.keys().copied());
    for (node, text) in traces {
        rules.feed(node, text.as_bytes());
    }
    rules.finish();
    assert_eq!(rules.errors().map(|(_, error)| error.to_string()).collect::<Vec<_>>(), [""; 0]);
    rules
}

fn find_violations(traces: &BTreeMap<&str, String>) -> Vec<TraceViolation> {
    check_traces(traces).violations(&all_nodes_exited())
}

fn rule_names(violations: &[TraceViolation]) -> Vec<&'static str> {
    violations.iter().map(|violation| violation.rule).collect()
}

/// Asserts that a three-node scenario violates exactly the `expected` rules.
#[track_caller]
fn assert_violations(scenario: &str, expected: &[&str]) {
    let violations = find_violations(&scenario_traces(scenario));
    assert_eq!(rule_names(&violations), expected, "{violations:#?}");
}

/// Asserts that a five-node scenario violates exactly the `expected` rules.
#[track_caller]
fn assert_five_node_violations(scenario: &str, expected: &[&str]) {
    let violations = find_violations(&scenario_traces_for(&notation::NODES, scenario));
    assert_eq!(rule_names(&violations), expected, "{violations:#?}");
}

#[test]
fn an_election_and_a_put_violate_no_rule() {
    assert_violations("", &[]);
    assert_violations(ELECTED, &[]);
    assert_violations(COMMITTED_PUT, &[]);
}

/// Every prefix is a legal trace, because all nodes may be killed at any moment.
#[test]
fn no_prefix_of_a_correct_scenario_violates_a_rule() {
    let rows: Vec<&str> = COMMITTED_PUT.lines().collect();
    for end in 0..=rows.len() {
        assert_violations(&rows[..end].join("\n"), &[]);
    }
}

#[test]
fn a_violation_reports_its_rule_its_two_events_and_the_surrounding_events() {
    let scenario = format!("{COMMITTED_PUT} n3 vote 1 n3\n n3 send n1 vote 1\n n2 vote 1 n3");
    let violations = find_violations(&scenario_traces(&scenario));
    let [violation] = &violations[..] else { panic!("{violations:#?}") };
    let text =
        format!("{}: {}\n{}", violation.rule, violation.message, violation.evidence.join("\n"));
    insta::assert_snapshot!(text, @"
    trace T2: n2 voted twice in term 1: for n1 and for n3
    single vote: a member votes at most once per term, even across restarts, and persists its vote before granting it
    n2, line 2, at 0.002 s: vote for n1 in term 1 is durable
    n2, line 9, at 0.019 s: vote for n3 in term 1 is durable
    ");
    let around = violation.neighbourhood.as_ref().expect("a diagram's data");
    let lanes: Vec<&str> = around.lanes.iter().map(|lane| lane.node.as_str()).collect();
    assert_eq!(lanes, ["n1", "n2", "n3"]);
    let breaks: Vec<(usize, u64, &str)> = around
        .events
        .iter()
        .filter(|event| event.breaks)
        .map(|event| (event.lane, event.line, event.text.as_str()))
        .collect();
    assert_eq!(
        breaks,
        [(1, 2, "term 1 is durable, vote for n1"), (1, 9, "term 1 is durable, vote for n3")]
    );
    assert!(around.events.is_sorted_by_key(|event| event.lamport));
    let [message] = &around.messages[..] else { panic!() };
    assert_eq!(
        (message.from, message.to, message.received, message.kind.as_str()),
        (Some(2), Some(0), None, "vote request")
    );
    assert_eq!(around.events[message.sent.expect("it is among the events")].kind, "send");
}
