//! Tests the rules on logs, commits, applied entries and client responses: T4, T5, T6, T8, T9, T10,
//! T11, T17 and T19.

use super::{COMMITTED_PUT, ELECTED, assert_five_node_violations, assert_violations};

#[test]
fn t4_logs_with_the_same_term_at_an_index_match_up_to_it() {
    let other_command = format!("{ELECTED} n1 append 1.1 a\n n2 append 1.1 b");
    assert_violations(&other_command, &["trace T4"]);
    assert_violations(&other_command.replace("1.1 b", "1.1 a"), &[]);
    assert_violations(&other_command.replace("n2 append 1.1 b", "n2 append 1.2 b"), &[]);
    let other_before = "
        n1 append 1.1 a
        n1 append 2.3 c
        n2 append 1.2 b
        n2 append 2.3 c";
    assert_violations(other_before, &["trace T4"]);
    assert_violations(&other_before.replace("n2 append 1.2 b", "n2 append 1.1 a"), &[]);
}

#[test]
fn t4_a_log_has_no_hole() {
    assert_violations("n1 append 1.1 a\n n1 append 3.1 c", &["trace T4"]);
    assert_violations("n1 append 1.1 a\n n1 append 1.1 a", &["trace T4"]);
    assert_violations("n1 append 1.1 a\n n1 append 2.2 b\n n1 append 3.2 c", &[]);
}

#[test]
fn t4_the_reported_last_index_matches_the_log() {
    assert_violations("n1 append 1.1 a\n n1 follower 0 last=2.1", &["trace T4"]);
    assert_violations("n1 append 1.1 a\n n1 follower 0 last=1.1", &[]);
}

#[test]
fn t4_only_existing_entries_are_truncated() {
    assert_violations("n1 append 1.1 a\n n1 truncate 2 2", &["trace T4"]);
    assert_violations("n1 append 1.1 a\n n1 truncate 1 2", &[]);
}

#[test]
fn t4_a_snapshot_replaces_a_conflicting_log_as_a_whole() {
    let stale = format!(
        "n3 append 1.0 x
         n3 append 2.0 y
         n3 append 3.0 z
         {COMMITTED_PUT}
         n3 install 2.1 of=noop,a
         n3 follower 1"
    );
    assert_violations(&stale, &[]);
    assert_violations(&stale.replace("n3 follower 1", "n3 follower 1 last=3.1"), &["trace T4"]);
    let agreeing = format!(
        "{COMMITTED_PUT}
         n3 append 1.1 noop
         n3 append 2.1 a
         n3 append 3.1 b
         n3 install 2.1 of=noop,a
         n3 follower 1"
    );
    assert_violations(&agreeing, &[]);
}

#[test]
fn t17_terms_never_fall_along_a_log() {
    assert_violations("n1 append 1.2 a\n n1 append 2.1 b", &["trace T17"]);
    assert_violations("n1 append 1.1 a\n n1 append 2.2 b", &[]);
    // The fsync of an overwritten entry may complete late.
    assert_violations(
        "n1 append 1.1 a\n n1 append 2.1 b\n n1 truncate 2 2\n n1 append 2.2 c\n n1 fsync 2.1",
        &[],
    );
}

/// Returns a scenario in which n3 installs a snapshot but keeps three unreplicated entries of
/// term 0. The rows in `after` follow.
fn stale_suffix_scenario(after: &str) -> String {
    format!(
        "n3 append 1.0 x
         n3 append 2.0 y
         n3 append 3.0 z
         {COMMITTED_PUT}
         n3 install 2.1 of=noop,a keeping
         {after}"
    )
}

#[test]
fn t17_no_entry_of_an_older_term_follows_a_snapshot() {
    assert_violations(&stale_suffix_scenario("n3 fsync 3.0"), &["trace T17"]);
    assert_violations(&stale_suffix_scenario("n3 follower 1 last=3.0"), &["trace T17"]);
    let replaced = stale_suffix_scenario("n3 fsync 2.1\n n3 follower 1").replace(" keeping", "");
    assert_violations(&replaced, &[]);
    assert_violations(&format!("{replaced}\n n3 append 3.1 b\n n3 fsync 3.1"), &[]);
    assert_violations(&format!("{replaced}\n n3 restart\n n3 append 3.2 b\n n3 fsync 3.2"), &[]);
    let agreeing = format!(
        "{COMMITTED_PUT}
         n3 append 1.1 noop
         n3 append 2.1 a
         n3 append 3.1 b
         n3 install 2.1 of=noop,a
         n3 fsync 3.1"
    );
    assert_violations(&agreeing, &[]);
}

/// Scenario in which follower n2 appends an entry before its leader n1 does.
const FOLLOWER_APPENDS_FIRST: &str = "
    n1 vote 1 n1
    n2 vote 1 n1
    n1 leader 1
    n2 append 1.1 a
    n1 append 1.1 a
    n1 fsync 1.1
    n2 fsync 1.1
    n1 commit 1.1 count 1
    n1 apply 1.1 a";

#[test]
fn t19_an_applied_entry_originates_at_the_leader_of_its_term() {
    assert_violations(FOLLOWER_APPENDS_FIRST, &["trace T19"]);
    assert_violations(&FOLLOWER_APPENDS_FIRST.replace("n1 apply 1.1 a", ""), &[]);
    let in_order = FOLLOWER_APPENDS_FIRST
        .replace("n2 append 1.1 a", "")
        .replace("n2 fsync", "n2 append 1.1 a\n n2 fsync");
    assert_violations(&in_order, &[]);
}

/// A retried command is legitimate, with the same sequence number or a new one.
#[test]
fn t19_a_retried_command_is_no_violation() {
    for (again, effect) in [("a", "c1:1-"), ("b", "c1:2"), ("a", "")] {
        assert_violations(
            &format!(
                "{COMMITTED_PUT}
                 n1 append 3.1 {again}
                 n1 fsync 3.1
                 n2 append 3.1 {again}
                 n2 fsync 3.1
                 n1 commit 3.1 count 1
                 n1 apply 3.1 {again} {effect}"
            ),
            &[],
        );
    }
}

/// Covers a leader that restarts with the entry, and a leader whose trace is truncated.
#[test]
fn t19_missing_lines_cause_no_false_positive() {
    let restarted = "
        n1 vote 1 n1
        n2 vote 1 n1
        n1 leader 1
        n1 append 1.1 a
        n1 restart
        n2 append 1.1 a
        n2 fsync 1.1
        n1 vote 2 n1
        n2 vote 2 n1
        n1 leader 2
        n1 append 2.2 noop
        n1 fsync 2.2
        n2 append 2.2 noop
        n2 fsync 2.2
        n1 commit 2.2 count 2
        n1 apply 1.1 a";
    assert_violations(restarted, &[]);
    let sent = FOLLOWER_APPENDS_FIRST
        .replace("n1 leader 1", "n1 leader 1\n n1 send n2 append 1\n n2 receive n1 4 append 1")
        .replace("n1 apply 1.1 a", "n2 commit 1.1 leader 1\n n2 apply 1.1 a");
    assert_violations(&sent, &["trace T19"]);
    let mut texts = super::scenario_traces(&sent);
    let text = texts.get_mut("n1").expect("a node of the story");
    *text = text.split_inclusive('\n').take(3).collect();
    assert_eq!(super::rule_names(&super::find_violations(&texts)), [""; 0]);
}

#[test]
fn t5_a_leader_never_truncates_its_log() {
    let removes = format!("{ELECTED} n1 append 1.1 noop\n n1 truncate 1 1");
    assert_violations(&removes, &["trace T5"]);
    assert_violations(&removes.replace("n1 truncate 1 1", "n1 follower 1\n n1 truncate 1 2"), &[]);
}

#[test]
fn t5_no_node_truncates_a_committed_entry() {
    let own_commit = format!("{COMMITTED_PUT} n2 truncate 2 1");
    assert_violations(&own_commit, &["trace T5"]);
    let committed_elsewhere = "
        n1 vote 1 n1
        n2 vote 1 n1
        n1 leader 1
        n1 append 1.1 noop
        n1 fsync 1.1
        n2 append 1.1 noop
        n2 fsync 1.1
        n1 commit 1.1 count 1
        n2 truncate 1 1";
    assert_violations(committed_elsewhere, &["trace T5"]);
    let not_committed = committed_elsewhere.replace("n1 commit 1.1 count 1\n", "");
    assert_violations(&not_committed, &[]);
    let another_entry = committed_elsewhere.replace("n2 truncate", "n3 append 1.0 x\n n3 truncate");
    assert_violations(&another_entry, &[]);
}

/// An entry of term 1 is truncated in term 2 and only committed in term 3, which is legal.
#[test]
fn t5_an_entry_may_be_truncated_in_a_term_before_its_commit() {
    let scenario = "
        n1 vote 1 n1
        n2 vote 1 n1
        n1 leader 1
        n1 append 1.1 a
        n1 fsync 1.1
        n2 append 1.1 a
        n2 fsync 1.1
        n3 vote 2 n3
        n2 vote 2 -
        n1 vote 3 n1
        n3 vote 3 n1
        n1 leader 3
        n1 append 2.3 noop
        n1 fsync 2.3
        n3 append 1.1 a
        n3 append 2.3 noop
        n3 fsync 2.3
        n1 commit 2.3 count 3
        n2 truncate 1 2";
    assert_violations(scenario, &[]);
    assert_violations(
        &scenario.replace("n2 truncate 1 2", "n2 vote 3 -\n n2 truncate 1 3"),
        &["trace T5"],
    );
}

#[test]
fn t6_an_index_is_committed_as_one_entry() {
    let two =
        format!("{COMMITTED_PUT} n3 append 1.1 noop\n n3 append 2.0 z\n n3 commit 2.0 leader 1");
    assert_violations(&two, &["trace T6", "trace T17"]);
    // A follower applies the leader's commit index to its own stale suffix, and reports the term of
    // the leader's entry.
    let stale_tail =
        format!("n3 append 1.0 x\n n3 append 2.0 y\n {COMMITTED_PUT} n3 commit 2.1 leader 1");
    assert_violations(&stale_tail, &["trace T6"]);
    let past_the_end = format!("{COMMITTED_PUT} n3 append 1.1 noop\n n3 commit 2.1 leader 1");
    assert_violations(&past_the_end, &["trace T6"]);
    let behind = format!("{COMMITTED_PUT} n3 append 1.1 noop\n n3 commit 1.1 leader 1");
    assert_violations(&behind, &[]);
}

#[test]
fn t6_an_index_leads_to_one_state() {
    assert_violations(
        &COMMITTED_PUT.replace("n2 apply 2.1 a c1:1", "n2 apply 2.1 a c1:1 =wrong"),
        &["trace T6"],
    );
    assert_violations(
        &COMMITTED_PUT.replace("n2 apply 2.1 a c1:1", "n2 apply 2.1 b c1:1"),
        &["trace T6"],
    );
    assert_violations(
        &COMMITTED_PUT.replace("n2 apply 2.1 a c1:1", "n2 apply 2.1 a c1:1-"),
        &["trace T6"],
    );
    assert_violations(&COMMITTED_PUT.replace("n2 commit 2.1 leader 1", ""), &["trace T6"]);
}

#[test]
fn t6_a_snapshot_holds_the_state_of_its_index() {
    let taken = format!(
        "{COMMITTED_PUT} n1 snap 2.1\n n3 install 2.1 of=noop,a\n n3 append 3.1 b\n n3 fsync 3.1"
    );
    assert_violations(&taken, &[]);
    assert_violations(&taken.replace("of=noop,a", "of=noop,b"), &["trace T6"]);
    assert_violations(
        &taken.replace("n1 snap 2.1", "n1 append 3.1 b\n n1 snap 3.1 of=noop,a"),
        &["trace T6"],
    );
    assert_violations(&taken.replace("install 2.1", "install 2.0"), &["trace T6"]);
    let older = format!("{COMMITTED_PUT} n1 install 1.1 of=noop");
    assert_violations(&older, &["trace T3"]);
}

#[test]
fn t6_state_that_a_snapshot_did_not_replace_is_detected_at_the_next_entry() {
    let scenario = |state: &str| {
        format!(
            "{COMMITTED_PUT}
             n1 append 3.1 b
             n1 fsync 3.1
             n2 append 3.1 b
             n2 fsync 3.1
             n1 commit 3.1 count 1
             n1 apply 3.1 b
             n3 install 2.1 of=noop,a
             n3 append 3.1 b
             n3 commit 3.1 leader 1
             n3 apply 3.1 b {state}"
        )
    };
    assert_violations(&scenario(""), &[]);
    assert_violations(&scenario("=wrong"), &["trace T6"]);
}

#[test]
fn t8_a_leader_counts_entries_of_its_own_term_only() {
    // Figure 8 of the Raft paper: n1 leads again in term 3 and commits an entry of term 1 by
    // counting replicas.
    let figure_8 = "
        n1 vote 1 n1
        n2 vote 1 n1
        n1 leader 1
        n1 append 1.1 a
        n1 fsync 1.1
        n1 vote 3 n1
        n2 vote 3 n1
        n1 leader 3
        n2 append 1.1 a
        n2 fsync 1.1
        n1 commit 1.1 count 3";
    assert_violations(figure_8, &["trace T8"]);
    let with_own = figure_8.replace(
        "n1 commit 1.1 count 3",
        "n1 append 2.3 noop\n n1 fsync 2.3\n n2 append 2.3 noop\n n2 fsync 2.3\n n1 commit 2.3 count 3",
    );
    assert_violations(&with_own, &[]);
    assert_violations(
        &COMMITTED_PUT.replace("n1 commit 2.1 count 1", "n1 follower 1\n n1 commit 2.1 count 1"),
        &["trace T8"],
    );
}

#[test]
fn t9_what_is_committed_is_durable_on_a_majority() {
    assert_violations(&COMMITTED_PUT.replace("n2 fsync 2.1\n", ""), &["trace T9"]);
    assert_violations(&COMMITTED_PUT.replace("n2 fsync 2.1\n", "n2 fsync 1.1\n"), &["trace T9"]);
    assert_violations(&COMMITTED_PUT.replace("n1 fsync 2.1\n", ""), &["trace T9"]);
    let without_the_leader = COMMITTED_PUT
        .replace("n1 fsync 2.1\n", "n3 append 1.1 noop\n n3 append 2.1 a\n n3 fsync 2.1\n");
    assert_violations(&without_the_leader, &[]);
    let only_later = COMMITTED_PUT
        .replace("n2 fsync 2.1\n", "")
        .replace("n2 commit", "n2 fsync 2.1\n n2 commit");
    assert_violations(&only_later, &["trace T9"]);
    assert_five_node_violations(
        &COMMITTED_PUT.replace("n1 leader", "n3 vote 1 n1\n n1 leader"),
        &["trace T9"],
    );
}

/// The fsync completes after the leader commits, but has a lower Lamport timestamp because no
/// message orders the two events.
#[test]
fn t9_an_fsync_that_completed_after_the_commit_does_not_count() {
    let texts = |fsync_ms: u64| {
        let mut texts = super::scenario_traces(COMMITTED_PUT);
        let text = texts.get_mut("n2").expect("a node of the story");
        let line =
            text.lines().find(|line| line.contains("\"fsync\"")).expect("it writes one").to_owned();
        let later = line.replace("\"mono_ns\":9000000", &format!("\"mono_ns\":{}000000", fsync_ms));
        assert_ne!(line, later);
        *text = text.replace(&line, &later);
        texts
    };
    assert_eq!(super::rule_names(&super::find_violations(&texts(10))), [""; 0]);
    assert_eq!(super::rule_names(&super::find_violations(&texts(11))), ["trace T9"]);
}

#[test]
fn t9_entries_kept_after_a_snapshot_may_be_durable_without_an_fsync_event() {
    let counted = |between: &str| {
        format!(
            "{COMMITTED_PUT}
             n1 append 3.1 b
             n1 fsync 3.1
             n3 append 1.1 noop
             n3 append 2.1 a
             n3 append 3.1 b
             {between}
             n1 commit 3.1 count 1"
        )
    };
    let snapshot = "n3 install 2.1 of=noop,a";
    assert_violations(&counted(snapshot), &[]);
    assert_violations(&counted(""), &["trace T9"]);
    assert_violations(&counted(&format!("{snapshot}\n n3 fsync 2.1")), &["trace T9"]);
    assert_violations(&counted(&format!("{snapshot}\n n3 restart upto=2")), &["trace T9"]);
}

#[test]
fn t9_a_joint_configuration_needs_both_majorities() {
    let joint = |second: &str| {
        format!(
            "n1 vote 1 n1
             n2 vote 1 n1
             n3 vote 1 n1
             n1 leader 1
             n1 append 1.1 config
             n1 config 1 n1,n4,n5+n1,n2,n3 appended
             n1 fsync 1.1
             n2 append 1.1 config
             n2 fsync 1.1
             {second} append 1.1 config
             {second} fsync 1.1
             n1 commit 1.1 count 1"
        )
    };
    let of_five = |second| {
        assert_five_node_violations(
            &joint(second),
            if second == "n4" { &[] } else { &["trace T9"] },
        )
    };
    of_five("n4");
    of_five("n3");
}

#[test]
fn t9_a_follower_commits_only_what_a_leader_has_committed() {
    let early = COMMITTED_PUT
        .replace("n1 commit 2.1 count 1", "n2 commit 2.1 leader 1\n n1 commit 2.1 count 1");
    assert_violations(&early, &["trace T9"]);
    let behind = COMMITTED_PUT
        .replace(
            "n2 commit 2.1 leader 1",
            "n2 commit 1.1 leader 1\n n2 apply 1.1 noop\n n2 commit 2.1 leader 1",
        )
        .replacen("n2 apply 1.1 noop\n    n2 apply 2.1", "n2 apply 2.1", 1);
    assert_violations(&behind, &[]);
}

#[test]
fn t9_an_acknowledgement_follows_the_commit() {
    let early = format!("{COMMITTED_PUT} n1 append 3.1 b\n n1 fsync 3.1\n n1 ack 3.1 b ok c1:2");
    assert_violations(&early, &["trace T9"]);
    assert_violations(&early.replace(" ok ", " unknown "), &[]);
}

#[test]
fn t10_a_command_of_a_session_takes_effect_once() {
    let again = |apply: &str| {
        format!(
            "{COMMITTED_PUT}
             n1 append 3.1 a
             n1 fsync 3.1
             n2 append 3.1 a
             n2 fsync 3.1
             n1 commit 3.1 count 1
             n1 apply 3.1 a {apply}"
        )
    };
    assert_violations(&again("c1:1"), &["trace T10"]);
    assert_violations(&again("c1:1-"), &[]);
    assert_violations(&again("c1:2"), &[]);
    assert_violations(&again("c2:1"), &[]);
    assert_violations(&again(""), &[]);
}

#[test]
fn t10_out_of_order_sequence_numbers_are_not_mistaken_for_duplicates() {
    let numbers = |sequences: &[u64]| {
        let applies = (3u64..).zip(sequences).map(|(index, sequence)| {
            format!(
                "n1 append {index}.1 x{sequence}
                 n1 fsync {index}.1
                 n2 append {index}.1 x{sequence}
                 n2 fsync {index}.1
                 n1 commit {index}.1 count 1
                 n1 apply {index}.1 x{sequence} c1:{sequence}
                 "
            )
        });
        format!("{COMMITTED_PUT}{}", applies.collect::<String>())
    };
    assert_violations(&numbers(&[9, 2, 5, 4, 3, 7, 6, 8, 10]), &[]);
    for twice in [1, 9, 2, 5, 4, 3, 7, 6, 8, 10] {
        assert_violations(&numbers(&[9, 2, 5, 4, 3, 7, 6, 8, 10, twice]), &["trace T10"]);
    }
}

#[test]
fn t11_an_acknowledgement_matches_the_entry_it_names() {
    assert_violations(
        &COMMITTED_PUT.replace("n1 ack 2.1 a ok c1:1", "n1 ack 2.1 b ok c1:1"),
        &["trace T11"],
    );
    assert_violations(
        &COMMITTED_PUT.replace("n1 ack 2.1 a ok c1:1", "n1 ack 2.0 a ok c1:1"),
        &["trace T11"],
    );
    assert_violations(
        &COMMITTED_PUT.replace("n1 ack 2.1 a ok c1:1", "n1 ack 2.1 a ok c2:1"),
        &["trace T11"],
    );
    assert_violations(
        &COMMITTED_PUT.replace("n1 ack 2.1 a ok c1:1", "n1 ack 2.0 b unknown c2:1"),
        &[],
    );
}

#[test]
fn t11_a_command_reported_as_failed_never_takes_effect() {
    let failed = COMMITTED_PUT.replace("n1 ack 2.1 a ok c1:1", "n1 ack 2.1 a failed c1:1 put");
    assert_violations(&failed, &["trace T11"]);
    // A compare-and-set that finds another value fails, although its entry is applied.
    assert_violations(&failed.replace("c1:1 put", "c1:1 cas"), &[]);
    // The failure refers to an entry of another term at the same index.
    assert_violations(&failed.replace("ack 2.1", "ack 2.0"), &[]);
    let before = "n3 append 1.1 noop\n n3 append 2.1 a\n n3 ack 2.1 a failed c1:1 put";
    assert_violations(
        &COMMITTED_PUT
            .replace("n1 apply 1.1 noop", &format!("{before}\n n1 apply 1.1 noop"))
            .replace("n1 ack 2.1 a ok c1:1", ""),
        &["trace T11"],
    );
    // A leader that steps down may report an unknown outcome.
    assert_violations(&failed.replace("failed", "unknown"), &[]);
}
