//! Tests rules K8, K9 and K10, which cover how a client's write is assigned its version.

use super::notation::{NODES, QuorumSetup, SOUND, WEAK, parse_scenario, scenario_traces};
use super::{assert_violations, find_violations};
use crate::trace::NodeTraces;

#[test]
fn k8_an_operation_has_one_version() {
    let again = "
        n1 assign 1 k 1@n1 17
        n1 assign 1 k 2@n1 17";
    assert_violations(SOUND, again, &["trace K8"]);
    assert_violations(WEAK, again, &["trace K8"]);
    assert_violations(SOUND, &again.replace("2@n1", "1@n1"), &[]);
    // A blind retry is a separate operation, as is the same number in another incarnation.
    assert_violations(SOUND, &again.replace("n1 assign 1 k 2", "n1 assign 2 k 2"), &[]);
    assert_violations(
        SOUND,
        &again.replace("n1 assign 1 k 2", "n1 restart\n n1 assign 1 k 2"),
        &[],
    );
    assert_violations(SOUND, &again.replace("n1 assign 1 k 2@n1", "n2 assign 1 k 2@n2"), &[]);
}

#[test]
fn k8_a_response_names_the_version_that_was_assigned() {
    let answered = "
        n1 assign 1 k 1@n1 17
        n1 assign 2 k 2@n1 18
        n1 put-done 1 k unknown 2@n1 -";
    assert_violations(SOUND, answered, &["trace K8"]);
    assert_violations(SOUND, &answered.replace("unknown 2@n1", "unknown 1@n1"), &[]);
    assert_violations(SOUND, &answered.replace("unknown 2@n1", "unknown -"), &[]);
}

/// Scenario in which version 5 of a key is acknowledged in row 4, and a later put gets version 3.
const VERSION_REGRESSION: &str = "
    n1 assign 1 k 5@n1 17 since=1
    n1 put k 5@n1 17
    n2 put k 5@n1 17
    n1 put-done 1 k ok 5@n1 n1,n2
    n3 put other 1@n4 1
    n3 assign 1 k 3@n3 18 since=5";

#[test]
fn k9_a_version_is_above_all_that_were_acknowledged_before_its_put_began() {
    assert_violations(SOUND, VERSION_REGRESSION, &["trace K9"]);
    assert_violations(SOUND, &VERSION_REGRESSION.replace("3@n3", "6@n3"), &[]);
    assert_violations(SOUND, &VERSION_REGRESSION.replace("1 k 3@n3", "1 j 3@n3"), &[]);
    assert_violations(SOUND, &VERSION_REGRESSION.replace("since=5", "since=4"), &[]);
    assert_violations(SOUND, &VERSION_REGRESSION.replace(" since=5", ""), &[]);
    assert_violations(SOUND, &VERSION_REGRESSION.replace("k ok 5", "k unknown 5"), &[]);
    let restarted = VERSION_REGRESSION.replace("n3 put other 1@n4 1", "n3 restart");
    assert_violations(SOUND, &restarted, &["trace K9"]);
}

/// An older version that is acknowledged late does not hide the newer one.
#[test]
fn k9_the_newest_of_the_acknowledged_versions_counts() {
    let late = VERSION_REGRESSION
        .replace("n3 put other 1@n4 1", "n2 assign 1 k 2@n2 16\n n2 put-done 1 k ok 2@n2 n1,n2\n");
    assert_violations(SOUND, &late.replace("since=5", "since=7"), &["trace K9"]);
}

#[test]
fn k9_applies_only_to_configurations_that_guarantee_it() {
    let violated_rules = |settings: QuorumSetup, versions: &str| -> Vec<&str> {
        let mut traces = NodeTraces::default();
        for (node, text) in scenario_traces(settings, VERSION_REGRESSION) {
            let versions = format!(r#""versions":"{versions}""#);
            let text = text.replace(r#""versions":"quorum""#, &versions);
            traces.add(node, Ok(text.as_bytes()));
        }
        find_violations(&traces).iter().map(|violation| violation.rule).collect()
    };
    for versions in ["quorum", "vector"] {
        assert_eq!(violated_rules(SOUND, versions), ["trace K9"]);
        assert_eq!(
            violated_rules(QuorumSetup { reaping: "never", ..SOUND }, versions),
            ["trace K9"]
        );
        assert_eq!(violated_rules(QuorumSetup { reaping: "grace", ..SOUND }, versions), [""; 0]);
        // With W=1, a majority may consist of the two replicas that lack the write.
        assert_eq!(violated_rules(QuorumSetup { w: 1, ..SOUND }, versions), [""; 0]);
    }
    for versions in ["wall-clock", "hlc", "coordinator-local", "of-a-later-release"] {
        assert_eq!(violated_rules(SOUND, versions), [""; 0], "{versions}");
    }
}

/// According to the clocks, n2 stores the version before n1 assigns it.
#[test]
fn k9_is_skipped_while_clocks_disagree() {
    let texts = scenario_traces(SOUND, VERSION_REGRESSION);
    let mut traces = NodeTraces::default();
    for node in NODES {
        let early = texts[node].replace(r#""mono_ns":3000000"#, r#""mono_ns":999999"#);
        assert_eq!(early != texts[node], node == "n2");
        traces.add(node, Ok(early.as_bytes()));
    }
    assert_eq!(find_violations(&traces), []);
}

/// Scenario in which n1 assigns versions 1 and 2, and n2 stores version 1 under another key.
const UNREQUESTED_VERSION: &str = "
    n1 assign 1 k 1@n1 17
    n1 assign 2 k 2@n1 18
    n2 put j 1@n1 17";

#[test]
fn k10_a_replica_holds_only_versions_that_a_client_requested() {
    assert_violations(SOUND, UNREQUESTED_VERSION, &["trace K10"]);
    assert_violations(WEAK, UNREQUESTED_VERSION, &["trace K10"]);
    assert_violations(SOUND, &UNREQUESTED_VERSION.replace("put j", "put k"), &[]);
    let violations = find_violations(&parse_scenario(SOUND, UNREQUESTED_VERSION));
    assert_eq!(
        violations[0].message,
        "n2 holds version 1@n1.1.1 of key `j`, but n1 never created that version for a client request"
    );
}

#[test]
fn k10_missing_lines_cause_no_false_positive() {
    // The trace of n1 may be truncated, or may start after its data was written.
    assert_violations(SOUND, &UNREQUESTED_VERSION.replace("j 1@n1", "j 3@n1"), &[]);
    assert_violations(SOUND, "n2 put j 1@n1 17", &[]);
    // A version that n1 recovers from its log was assigned before the kill.
    assert_violations(
        SOUND,
        &UNREQUESTED_VERSION.replace("n2 put", "n1 restart\n n1 found j 1@n1 17\n n2 put"),
        &[],
    );
    assert_violations(
        SOUND,
        &UNREQUESTED_VERSION.replace("n2 put", "n2 restart\n n2 found"),
        &["trace K10"],
    );
}
