//! Scenarios that violate a quorum trace rule, paired with near misses that do not.

use super::notation::{QuorumSetup, SOUND, WEAK, parse_scenario, scenario_traces};
use super::{assert_violations, find_violations};
use crate::trace::{NodeTraces, TraceCheckRunInfo};

/// Scenario with a put that is durable on n1 and n2, and a get on n3 that writes it back.
const PUT_THEN_GET: &str = "
    n1 assign 1 k 1@n1 17
    n1 put k 1@n1 17
    n2 put k 1@n1 17
    n1 put-done 1 k ok 1@n1 n1,n2
    n3 get 1 k n3=- n2=1@n1
    n3 write-back 1 k 1@n1 yes
    n3 put k 1@n1 17
    n3 get-done 1 k ok 1@n1 n2,n3";

#[test]
fn a_put_and_a_get_of_it_violate_no_rule() {
    assert_violations(SOUND, PUT_THEN_GET, &[]);
    assert_violations(WEAK, PUT_THEN_GET, &[]);
    assert_violations(SOUND, "", &[]);
}

/// Every prefix is a legal trace, because all nodes may be killed at any moment.
#[test]
fn no_prefix_of_a_correct_scenario_violates_a_rule() {
    let rows: Vec<&str> = PUT_THEN_GET.lines().collect();
    for end in 0..=rows.len() {
        assert_violations(SOUND, &rows[..end].join("\n"), &[]);
    }
}

#[test]
fn k1_an_acknowledged_put_is_durable_on_w_replicas() {
    let too_few = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1";
    assert_violations(SOUND, too_few, &["trace K1"]);
    assert_violations(WEAK, too_few, &[]);
    assert_violations(SOUND, &too_few.replace(" ok ", " unknown "), &[]);

    let one_counted_twice = too_few.replace("1@n1 n1", "1@n1 n1,n1");
    assert_violations(SOUND, &one_counted_twice, &["trace K1"]);
    let unknown_node = too_few.replace("1@n1 n1", "1@n1 n1,n9");
    assert_violations(SOUND, &unknown_node, &["trace K1"]);
    let no_version = too_few.replace("ok 1@n1", "ok -");
    assert_violations(WEAK, &no_version, &["trace K1"]);
}

#[test]
fn k1_an_acknowledgement_before_the_version_is_durable_does_not_count() {
    let early = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2
        n2 put k 1@n1 17";
    assert_violations(SOUND, early, &["trace K1"]);
    let never = early.replace("n2 put k 1@n1 17", "");
    assert_violations(SOUND, &never, &["trace K1"]);
    let other_key = early.replace("n2 put k ", "n2 put j ");
    assert_violations(SOUND, &other_key, &["trace K1", "trace K10"]);
    let late_but_not_counted = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n3 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n3
        n2 put k 1@n1 17";
    assert_violations(SOUND, late_but_not_counted, &[]);
}

#[test]
fn k1_a_replica_with_a_newer_version_may_acknowledge_without_storing() {
    let newer = "
        n2 assign 1 k 5@n2 18
        n2 put k 5@n2 18
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2";
    assert_violations(SOUND, newer, &[]);
    assert_violations(SOUND, &newer.replace("5@n2", "0@n2"), &["trace K1"]);
}

#[test]
fn k1_a_version_traced_only_during_log_replay_counts_as_durable() {
    let replayed = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n2 restart
        n2 found k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2";
    assert_violations(SOUND, replayed, &[]);
}

#[test]
fn k1_a_key_is_held_by_its_home_replicas_only() {
    let three = "
        n1 put k 1@n1 17
        n2 put k 1@n1 17
        n4 put k 1@n1 17
        n5 put j 1@n5 18";
    assert_violations(SOUND, three, &[]);
    let four = three.replace("put j", "put k");
    assert_violations(SOUND, &four, &["trace K1"]);
    assert_violations(QuorumSetup { n: 4, ..SOUND }, &four, &[]);
}

#[test]
fn k2_a_replicas_version_never_goes_back_within_an_incarnation() {
    let back = "
        n1 put k 2@n1 17
        n1 put k 1@n1 18";
    assert_violations(SOUND, back, &["trace K2"]);
    assert_violations(WEAK, back, &["trace K2"]);
    assert_violations(SOUND, &back.replace("1@n1", "3@n1"), &[]);
    assert_violations(SOUND, &back.replace("put k 1", "put j 1"), &[]);
    assert_violations(SOUND, &back.replace("n1 put k 1", "n2 put k 1"), &[]);
}

#[test]
fn k2_a_restarted_replica_recovers_the_versions_it_held() {
    let kept = "
        n1 put k 2@n1 17
        n1 put j 1@n1 16
        n1 restart
        n1 found j 1@n1 16
        n1 found k 2@n1 17
        n1 put k 3@n1 18";
    assert_violations(SOUND, kept, &[]);
    assert_violations(SOUND, &kept.replace("found k 2@n1 17", "found k 1@n1 15"), &["trace K2"]);
    assert_violations(SOUND, &kept.replace("n1 found k 2@n1 17", ""), &["trace K2"]);
}

/// A replica may be killed after persisting a version but before tracing it.
#[test]
fn k2_a_restarted_replica_may_recover_versions_that_it_never_traced() {
    let more = "
        n1 put k 2@n1 17
        n1 restart
        n1 found j 1@n1 16
        n1 found k 4@n1 18
        n1 put k 5@n1 19";
    assert_violations(SOUND, more, &[]);
}

/// The start and replay events are written as one batch, which a second kill may cut anywhere.
#[test]
fn k2_a_replica_killed_again_during_its_replay_has_lost_nothing() {
    let killed_twice = "
        n1 put k 2@n1 17
        n1 put j 1@n1 16
        n1 restart
        n1 found j 1@n1 16
        n1 restart
        n1 restart
        n1 found j 1@n1 16
        n1 found k 2@n1 17
        n1 put j 3@n1 19";
    assert_violations(SOUND, killed_twice, &[]);
    let lost = killed_twice.replace("n1 found k 2@n1 17", "");
    assert_violations(SOUND, &lost, &["trace K2"]);
    let not_yet = lost.replace("n1 put j 3@n1 19", "");
    assert_violations(SOUND, &not_yet, &[]);
}

#[test]
fn k3_a_version_identifies_one_value() {
    let two_values = "
        n1 assign 1 k 1@n1 17
        n2 put k 1@n1 18";
    for settings in [SOUND, WEAK] {
        assert_violations(settings, two_values, &["trace K3"]);
        assert_violations(settings, &two_values.replace("18", "17"), &[]);
        assert_violations(settings, &two_values.replace("2 put k 1@n1", "2 put k 1@n2"), &[]);
        assert_violations(settings, &two_values.replace("put k", "put j"), &["trace K10"]);
    }
    let assigned_twice = "
        n1 assign 1 k 1@n1 17
        n1 assign 2 k 1@n1 18";
    assert_violations(SOUND, assigned_twice, &["trace K3"]);
    let two_replicas = "
        n2 put k 1@n1 17
        n3 put k 1@n1 18";
    assert_violations(SOUND, two_replicas, &["trace K3"]);
}

/// Scenario in which a majority holds the newest version, so that no write-back is needed.
const REPLICATED: &str = "
    n1 put k 1@n1 17
    n2 put k 1@n1 17
    n1 put k 2@n1 18
    n2 put k 2@n1 18
    n3 put k 1@n1 17\n";

#[test]
fn k5_a_get_returns_the_newest_of_its_replies() {
    let newest = REPLICATED.to_owned()
        + "n4 get 1 k n3=1@n1 n1=2@n1 n2=2@n1
           n4 write-back 1 k 2@n1 no
           n4 get-done 1 k ok 2@n1 n1,n2";
    assert_violations(SOUND, &newest, &[]);
    let older = newest.replace("ok 2@n1", "ok 1@n1");
    assert_violations(SOUND, &older, &["trace K5"]);
    assert_violations(WEAK, &older, &["trace K5"]);
    assert_violations(SOUND, &older.replace(" ok ", " failed "), &[]);
    assert_violations(SOUND, &newest.replace("ok 2@n1", "ok -"), &["trace K5"]);
    let nothing = "
        n4 get 1 k n1=- n2=-
        n4 get-done 1 k ok - -";
    assert_violations(SOUND, nothing, &[]);
    assert_violations(SOUND, &nothing.replace("ok -", "ok 1@n1"), &["trace K5"]);
}

#[test]
fn k5_a_get_uses_replies_of_r_nodes() {
    let two = REPLICATED.to_owned()
        + "n4 get 1 k n1=2@n1 n2=2@n1
           n4 write-back 1 k 2@n1 no
           n4 get-done 1 k ok 2@n1 n1,n2";
    assert_violations(SOUND, &two, &[]);
    let one = two.replace("n1=2@n1 n2=2@n1", "n2=2@n1");
    assert_violations(SOUND, &one, &["trace K5"]);
    assert_violations(WEAK, &one, &[]);
    assert_violations(SOUND, &two.replace("n1=2@n1 n2=2@n1", "n2=2@n1 n2=2@n1"), &["trace K5"]);
    let no_replies = REPLICATED.to_owned() + "n4 get-done 1 k ok 2@n1 n1,n2";
    assert_violations(SOUND, &no_replies, &["trace K5"]);
    assert_violations(SOUND, &no_replies.replace("get-done 1 k ok", "get-done 1 k failed"), &[]);
    let earlier_incarnation = two.replace("n4 get-done", "n4 restart\nn4 get-done");
    assert_violations(SOUND, &earlier_incarnation, &["trace K5"]);
}

#[test]
fn k5_a_reply_shows_what_is_durable() {
    let shown = "
        n2 put k 1@n1 17
        n3 get 1 k n2=1@n1 n3=-
        n3 get-done 1 k failed 1@n1 n2";
    assert_violations(SOUND, shown, &[]);
    assert_violations(SOUND, &shown.replace("n2 put k 1@n1 17", ""), &["trace K5"]);
    let newer_is_not_the_same = shown.replace("put k 1@n1", "put k 2@n1");
    assert_violations(SOUND, &newer_is_not_the_same, &["trace K5"]);
    let pending = "
        n3 get 1 k n2=1@n1 n3=-
        n2 put k 1@n1 17";
    assert_violations(SOUND, pending, &["trace K5"]);
}

#[test]
fn k5_an_underreplicated_version_is_written_back_before_it_is_returned() {
    let skipped = "
        n2 put k 1@n1 17
        n3 get 1 k n3=- n2=1@n1
        n3 write-back 1 k 1@n1 no
        n3 get-done 1 k ok 1@n1 n2";
    assert_violations(SOUND, skipped, &["trace K5"]);
    assert_violations(SOUND, &skipped.replace("n3 write-back 1 k 1@n1 no", ""), &["trace K5"]);
    assert_violations(
        QuorumSetup { write_back: false, ..SOUND },
        &skipped.replace("n3 write-back 1 k 1@n1 no", ""),
        &[],
    );
    let marked = skipped.replace("1@n1 no", "1@n1 yes");
    let without = QuorumSetup { write_back: false, ..SOUND };
    assert_violations(without, &marked, &["trace K5"]);
    let unacknowledged = marked.replace("ok 1@n1 n2", "failed 1@n1 n2");
    assert_violations(SOUND, &unacknowledged, &[]);
    let early = marked.replace("ok 1@n1 n2", "ok 1@n1 n2,n3") + "\nn3 put k 1@n1 17";
    assert_violations(SOUND, &early, &["trace K5"]);
    // With W=1 the replying replica alone satisfies the rule, although that is unsafe.
    assert_violations(QuorumSetup { r: 1, w: 1, write_back: true, ..SOUND }, &marked, &[]);
}

/// With N=5 and R=4, the usual bound of N - R + 1 = 2 holders is too low: a later put reads the
/// versions of 3 replicas and may miss both.
#[test]
fn k5_a_write_back_is_skipped_only_if_every_majority_includes_a_holder() {
    let settings = QuorumSetup { n: 5, r: 4, w: 3, ..SOUND };
    let two_of_four = "
        n1 put k 1@n1 17
        n2 put k 1@n1 17
        n3 put k 0@n1 16
        n5 get 1 k n1=1@n1 n2=1@n1 n3=0@n1 n4=-
        n5 write-back 1 k 1@n1 no
        n5 get-done 1 k ok 1@n1 n1,n2";
    assert_violations(settings, two_of_four, &["trace K5"]);
    let three_of_four =
        two_of_four.replace("n3=0@n1", "n3=1@n1").replace("n3 put k 0@n1 16", "n3 put k 1@n1 17");
    assert_violations(settings, &three_of_four, &[]);
}

#[test]
fn k6_a_failed_put_leaves_its_value_nowhere() {
    let left = "
        n1 assign 1 k 1@n1 17
        n1 put-done 1 k failed 1@n1 -
        n2 put k 1@n1 17";
    assert_violations(SOUND, left, &["trace K6"]);
    assert_violations(SOUND, &left.replace("failed 1@n1", "failed -"), &["trace K6"]);
    assert_violations(SOUND, &left.replace(" failed ", " unknown "), &[]);
    assert_violations(SOUND, &left.replace("n2 put k 1@n1", "n2 put k 1@n2"), &[]);
    assert_violations(SOUND, &left.replace("n2 put k", "n2 put j"), &["trace K10"]);
    let never_assigned =
        left.replace("n1 assign 1 k 1@n1 17", "").replace("failed 1@n1", "failed -");
    assert_violations(SOUND, &never_assigned, &[]);
    let other_operation =
        left.replace("failed 1@n1", "failed -").replace("put-done 1", "put-done 2");
    assert_violations(SOUND, &other_operation, &[]);
    let next_incarnation =
        left.replace("failed 1@n1", "failed -").replace("n1 put-done", "n1 restart\nn1 put-done");
    assert_violations(SOUND, &next_incarnation, &[]);
}

#[test]
fn the_first_violation_is_reported_with_its_events_and_the_rest_are_counted() {
    let scenario = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2
        n1 assign 2 k 2@n1 18
        n1 put k 2@n1 18
        n1 put-done 2 k ok 2@n1 n1,n3
        n2 put k 1@n1 17";
    let [violation] = &find_violations(&parse_scenario(SOUND, scenario))[..] else { panic!() };
    let text =
        format!("{}: {}\n{}", violation.rule, violation.message, violation.evidence.join("\n"));
    insta::assert_snapshot!(text, @"
    trace K1: a put of key `k` succeeded with W=2, but version 1@n1.1.1 was durable on only 1 of the replicas that acknowledged it
    n1, line 4, at 0.003 s: put of key `k` completes as ok, version 1@n1.1.1, acknowledged by n1, n2
    durable too late: n2, line 2, at 0.007 s: key `k` version 1@n1.1.1, value `17`, durable
    this is the first of 2 violations of this rule
    ");
}

#[test]
fn events_missing_from_a_damaged_trace_cause_no_false_positive() {
    let scenario = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n2 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2
        n1 put k 0@n2 16";
    let texts = scenario_traces(SOUND, scenario);
    let check = |n2: Option<&str>, expected: &[&str]| {
        let mut traces = NodeTraces::default();
        for (node, text) in &texts {
            if let Some(text) = if *node == "n2" { n2 } else { Some(text.as_str()) } {
                traces.add(node, Ok(text.as_bytes()));
            }
        }
        let rules: Vec<&str> =
            find_violations(&traces).iter().map(|violation| violation.rule).collect();
        assert_eq!(rules, expected, "{n2:?}");
    };
    let whole = texts["n2"].as_str();
    check(Some(whole), &["trace K2"]);
    check(None, &["trace K2"]);
    check(Some(&whole.replace("\"put\"", "\"put")), &["trace K2"]);
    let start = whole.split_inclusive('\n').next();
    check(start, &["trace K1", "trace K2"]);
}

#[test]
fn a_missing_event_is_no_violation_while_nodes_are_running() {
    let scenario = "
        n1 assign 1 k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2
        n1 put k 2@n1 18
        n1 put k 1@n1 17";
    let traces = parse_scenario(SOUND, scenario);
    assert_eq!(find_violations(&traces).len(), 2);
    let [violation] = &traces.check(&TraceCheckRunInfo::default())[..] else { panic!() };
    assert_eq!(violation.rule, "trace K2");
}

/// If a node restarts below its last Lamport timestamp, a lower timestamp does not imply an earlier
/// event.
#[test]
fn lamport_timestamps_that_go_back_imply_no_order() {
    let early = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2
        n2 put k 1@n1 17";
    let texts = scenario_traces(SOUND, early);
    let last = texts["n1"].lines().last().expect("n1 did something");
    let fields: serde_json::Value = serde_json::from_str(last).expect("a line");
    let mut traces = NodeTraces::default();
    for (node, text) in &texts {
        let back = match *node {
            "n1" => text.replace(&format!("\"lamport\":{}", fields["lamport"]), "\"lamport\":1"),
            _ => text.clone(),
        };
        traces.add(node, Ok(back.as_bytes()));
    }
    assert_eq!(find_violations(&traces), []);
}

/// Nodes ignore Lamport timestamps above 2^53, which only a faulty client sends. Beyond that limit,
/// a lower timestamp does not imply an earlier event.
#[test]
fn lamport_timestamps_beyond_the_limit_imply_no_order() {
    let early = "
        n1 assign 1 k 1@n1 17
        n1 put k 1@n1 17
        n1 put-done 1 k ok 1@n1 n1,n2
        n2 put k 1@n1 17";
    assert_violations(SOUND, early, &["trace K1"]);
    let mut traces = NodeTraces::default();
    for (node, text) in scenario_traces(SOUND, early) {
        let pushed = text.replace("\"lamport\":", "\"lamport\":90071992547409930");
        traces.add(node, Ok(pushed.as_bytes()));
    }
    assert_eq!(find_violations(&traces), []);
}
