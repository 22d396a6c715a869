//! Tests the quorum trace rules on small handwritten traces that satisfy or violate each rule, and
//! on damaged or malformed files.

mod freshness;
mod notation;
mod parsing;
mod rules;
mod tombstones;
mod writes;

use self::notation::{QuorumSetup, parse_scenario};
use super::{NodeTraces, TraceCheckRunInfo, TraceViolation};

/// Returns the violations in `traces`, assuming that all nodes have exited.
fn find_violations(traces: &NodeTraces) -> Vec<TraceViolation> {
    traces.check(&all_nodes_exited())
}

/// Returns check conditions in which all nodes have exited and the history starts at time 0.
fn all_nodes_exited() -> TraceCheckRunInfo {
    TraceCheckRunInfo { settled: true, ..TraceCheckRunInfo::default() }
}

/// Asserts that a scenario violates exactly the `expected` rules.
#[track_caller]
fn assert_violations(settings: QuorumSetup, scenario: &str, expected: &[&str]) {
    let violations = find_violations(&parse_scenario(settings, scenario));
    let rules: Vec<&str> = violations.iter().map(|violation| violation.rule).collect();
    assert_eq!(rules, expected, "{violations:#?}");
}
