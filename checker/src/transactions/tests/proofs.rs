//! Tests that forged proofs are rejected and that proofs respect the clock error.

use super::notation::parse_transactions;
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::{IsolationReport, LevelProof, Options, verify_proof};

#[test]
fn a_real_time_violation_within_the_clock_error_has_no_proof() {
    let mut history = parse_transactions(&["0 10-20 ok: w x 1", "1 25-30 ok: r x"]);
    let level = IsolationLevel::STRICT_SERIALIZABLE;
    let proof = LevelProof::Broken { level: level.to_string(), transactions: vec![0, 1] };
    for (clock_error_ns, is_valid) in [(0, true), (4, true), (5, false)] {
        history.clock_error_ns = clock_error_ns;
        assert_eq!(verify_proof(&history, &proof).is_ok(), is_valid, "{clock_error_ns} ns");
    }
}

/// The order of `x` is explained by the failed append, and the order of `y` by the clock error.
#[test]
fn a_retried_append_and_a_clock_error_do_not_add_up_to_a_violation() {
    let mut history = parse_transactions(&[
        "0 1-2 fail: a x 1",
        "1 20-21 ok: a x 2",
        "2 50-51 ok: a x 1",
        "3 100-101 ok: a y 1",
        "4 105-106 ok: a y 2",
        "5 200-201 ok: r x 1,2; r y 2,1",
    ]);
    let level =
        IsolationLevel { isolation: Isolation::ReadUncommitted, order: OrderConstraint::RealTime };
    for (clock_error_ns, is_violated) in [(0, true), (10, false)] {
        history.clock_error_ns = clock_error_ns;
        let report = IsolationReport::check(&history, &Options::default()).unwrap();
        assert_eq!(report.holds(level) == Some(false), is_violated, "{clock_error_ns} ns");
    }
}

/// The second transaction precedes the third on `y`. On `x` it follows it, as an unread append.
#[test]
fn every_unread_append_must_follow_the_observed_ones() {
    let history = parse_transactions(&[
        "0 1-9 ok: a x 1",
        "1 2-9 ok: a x 2; a y 1",
        "2 3-9 ok: a x 3; a y 2",
        "3 4-9 ok: r x 3,; r y 1,2",
    ]);
    let report = IsolationReport::check(&history, &Options::default()).unwrap();
    for level in ["pl-1", "read-committed"] {
        assert_eq!(report.holds(level.parse().unwrap()), Some(false), "{level}");
        let forged = LevelProof::Holds { level: level.to_owned(), order: vec![1, 2, 0, 3] };
        assert!(verify_proof(&history, &forged).is_err(), "{level}");
    }
}
