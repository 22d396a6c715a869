//! Tests the quorum trace rules on small handwritten traces that satisfy or violate each rule, and
//! on damaged or malformed files.

mod late;
mod notation;
mod reading;
mod rules;
mod upkeep;
mod writes;

use self::notation::{Settings, traces};
use super::{Conditions, NodeTraces, Violation};

/// Returns the violations in `traces`, assuming that all nodes have exited.
fn broken(traces: &NodeTraces) -> Vec<Violation> {
    traces.check(&settled())
}

/// Returns check conditions in which all nodes have exited and the history starts at time 0.
fn settled() -> Conditions {
    Conditions { settled: true, ..Conditions::default() }
}

/// Asserts that a scenario violates exactly the `expected` rules.
#[track_caller]
fn check(settings: Settings, story: &str, expected: &[&str]) {
    let violations = broken(&traces(settings, story));
    let rules: Vec<&str> = violations.iter().map(|violation| violation.rule).collect();
    assert_eq!(rules, expected, "{violations:#?}");
}
