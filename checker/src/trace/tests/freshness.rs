//! Tests rules K4 (a read sees the last acknowledged put) and K7 (replicas converge).

use std::collections::BTreeSet;

use super::notation::{NODES, SOUND, WEAK, scenario_traces};
use super::{all_nodes_exited, assert_violations};
use crate::trace::{FaultFreePeriod, NodeTraces, SafetyOrLiveness, TraceCheckRunInfo};

#[test]
fn k4_a_read_sees_the_last_put_acknowledged_before_it() {
    let scenario = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n2 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2
        n3 get 1 k n4=- n5=-
        n3 get-done 1 k ok - -";
    assert_violations(SOUND, scenario, &["trace K4"]);
    assert_violations(WEAK, scenario, &[]);
    assert_violations(SOUND, &scenario.replace("put-done 1 k ok", "put-done 1 k unknown"), &[]);
    assert_violations(SOUND, &scenario.replace("get-done 1 k ok", "get-done 1 k failed"), &[]);
    assert_violations(
        SOUND,
        &scenario.replace("n3 get 1 k", "n3 get 1 j").replace("get-done 1 k", "get-done 1 j"),
        &[],
    );
    let overlapping = scenario.replace("n4=- n5=-", "n2=1@n1 n3=-").replace(
        "n3 get-done 1 k ok - -",
        "n3 write-back 1 k 1@n1 yes\n n3 put k 1@n1 17\n n3 get-done 1 k ok 1@n1 n2,n3",
    );
    assert_violations(SOUND, &overlapping, &[]);
}

/// Returns the rules that a scenario violates, given a quiet period that ends at `until_ms`.
fn violations_after_quiet_period(
    scenario: &str,
    anti_entropy: bool,
    until_ms: u64,
    live: &[&str],
) -> Vec<(&'static str, SafetyOrLiveness)> {
    let mut traces = NodeTraces::default();
    for (node, text) in scenario_traces(WEAK, scenario) {
        let start_fields = if anti_entropy {
            r#""anti_entropy_ms":100,"mono_offset_ns""#
        } else {
            r#""mono_offset_ns""#
        };
        traces.add(node, Ok(text.replace(r#""mono_offset_ns""#, start_fields).as_bytes()));
    }
    let live: BTreeSet<String> = live.iter().map(|node| (*node).to_owned()).collect();
    let calm = Some(FaultFreePeriod {
        from_ns: 10_000_000,
        until_ns: until_ms * 1_000_000,
        live,
        spares: BTreeSet::new(),
    });
    let conditions = TraceCheckRunInfo { calm, ..all_nodes_exited() };
    let violations = traces.check(&conditions);
    violations.iter().map(|violation| (violation.rule, violation.promise)).collect()
}

#[test]
fn k7_replicas_agree_some_time_after_the_last_heal() {
    let behind = "
        n1 put k 1@n1 17
        n2 put k 1@n1 17
        n1 put k 2@n1 18";
    let broken = [("trace K7", SafetyOrLiveness::Liveness)];
    assert_eq!(violations_after_quiet_period(behind, true, 2_810, &NODES), broken);
    assert_eq!(violations_after_quiet_period(behind, true, 2_809, &NODES), [], "too short to say");
    assert_eq!(
        violations_after_quiet_period(behind, false, 60_000, &NODES),
        [],
        "nobody promised it"
    );
    assert_eq!(
        violations_after_quiet_period(behind, true, 60_000, &NODES[1..]),
        [],
        "a node was down"
    );
    let repaired = format!("{behind}\n n2 put k 2@n1 18");
    assert_eq!(violations_after_quiet_period(&repaired, true, 60_000, &NODES), []);
}
