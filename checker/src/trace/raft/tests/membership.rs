//! Tests rules T13 and T18: membership changes happen one at a time, and a node uses the
//! configuration in its log or snapshot.

use super::{
    assert_five_node_violations, assert_violations, find_violations, rule_names, scenario_traces,
};

const ELECTED_BY_THREE: &str = "
    n1 vote 1 n1
    n2 vote 1 n1
    n3 vote 1 n1
    n1 leader 1
    ";

/// Returns a scenario that changes the voters from n1, n2, n3 to n1, n4, n5 by joint consensus. The
/// row `between` precedes the second configuration entry.
fn joint_change_scenario(between: &str) -> String {
    format!(
        "n1 config 0 n1,n2,n3 committed
         {ELECTED_BY_THREE}
         n1 append 1.1 config1
         n1 config 1 n1,n4,n5+n1,n2,n3 appended
         n1 fsync 1.1
         n2 append 1.1 config1
         n2 fsync 1.1
         n4 append 1.1 config1
         n4 fsync 1.1
         {between}
         n1 append 2.1 config2
         n1 config 2 n1,n4,n5 appended
         n1 fsync 2.1
         n4 append 2.1 config2
         n4 fsync 2.1
         n1 commit 2.1 count 1"
    )
}

#[test]
fn t13_a_joint_change_violates_no_rule() {
    assert_five_node_violations(&joint_change_scenario("n1 commit 1.1 count 1"), &[]);
}

#[test]
fn t13_a_configuration_waits_until_the_one_before_is_committed() {
    assert_five_node_violations(&joint_change_scenario(""), &["trace T13"]);
}

#[test]
fn t13_the_majorities_of_consecutive_configurations_overlap() {
    let leap = |voters: &str| {
        format!(
            "n1 config 0 n1,n2,n3 committed\n {ELECTED_BY_THREE} n1 append 1.1 config1\n n1 config 1 {voters} appended"
        )
    };
    assert_five_node_violations(&leap("n1,n4,n5"), &["trace T13"]);
    assert_five_node_violations(&leap("n1,n2"), &[]);
    assert_five_node_violations(&leap("n1,n2,n3,n4"), &[]);
    assert_five_node_violations(&leap("n1,n2,n3,n4,n5"), &["trace T13"]);
    assert_five_node_violations(&leap("n1,n4,n5+n1,n2,n3"), &[]);
    assert_five_node_violations(&leap("n1,n4,n5+n2,n3,n4"), &["trace T13"]);
}

#[test]
fn t13_a_node_uses_the_last_configuration_in_its_log() {
    let removed = |config: &str| {
        format!(
            "{ELECTED_BY_THREE}
             n1 append 1.1 noop
             n1 append 2.1 config1
             n1 config 2 n1,n2 appended
             n2 append 1.1 noop
             n2 append 2.1 config1
             n2 config 2 n1,n2 appended
             n2 truncate 2 2
             {config}
             n2 vote 2 n2
             n2 candidate 2"
        )
    };
    assert_violations(&removed("n2 config 0 n1,n2,n3 truncated"), &[]);
    let kept = format!(
        "{ELECTED_BY_THREE}
         n1 append 1.1 config1
         n1 config 1 n1,n2 appended
         n2 append 1.1 config1
         n2 vote 2 n2
         n2 candidate 2"
    );
    assert_violations(&kept, &["trace T13"]);
    assert_violations(
        &kept.replace("n2 vote 2 n2", "n2 config 1 n1,n2 appended\n n2 vote 2 n2"),
        &[],
    );
    let restarted = format!("{kept}\n n2 restart")
        .replace("n2 candidate 2", "n2 config 1 n1,n2 appended")
        + "\n n2 candidate 2";
    assert_violations(&restarted, &["trace T13"]);
    assert_violations(&restarted.replace("restart", "restart voters=n1,n2"), &[]);
}

#[test]
fn t13_an_entry_holds_the_same_configuration_on_all_nodes() {
    let scenario = format!(
        "{ELECTED_BY_THREE} n1 append 1.1 config1\n n1 config 1 n1,n2 appended\n n2 append 1.1 config1\n n2 config 1 n2,n3 appended"
    );
    assert_violations(&scenario, &["trace T13"]);
    assert_violations(&scenario.replace("n2 config 1 n2,n3", "n2 config 1 n1,n2"), &[]);
}

#[test]
fn t13_committing_a_superseded_joint_configuration_does_not_restore_it() {
    // A follower learns of the commit after it has appended the next configuration.
    assert_five_node_violations(
        &format!(
            "{}
             n4 config 1 n1,n4,n5+n1,n2,n3 appended
             n4 config 2 n1,n4,n5 appended
             n4 config 1 n1,n4,n5+n1,n2,n3 committed
             n4 vote 2 n4
             n4 candidate 2",
            joint_change_scenario("n1 commit 1.1 count 1")
        ),
        &[],
    );
}

#[test]
fn t13_a_change_that_was_removed_is_not_in_force_any_more() {
    let removed = |rows: &str| {
        format!(
            "{ELECTED_BY_THREE}
             n1 append 1.1 config1
             n1 config 1 n1,n2 appended
             n2 append 1.1 config1
             n2 config 1 n1,n2 appended
             n2 vote 2 -
             n2 truncate 1 2
             {rows}
             n2 send n3 append_reply 2 yes"
        )
    };
    assert_violations(&removed(""), &["trace T13"]);
    assert_violations(&removed("n2 config 0 n1,n2,n3 truncated"), &[]);
    assert_violations(&removed("n2 append 1.2 config2\n n2 config 1 n2,n3 appended"), &[]);
    assert_violations(&removed("n2 restart"), &[]);
    // The node is killed before it sends any message.
    assert_violations(&removed("").replace("n2 send n3 append_reply 2 yes", ""), &[]);
    // The configuration that preceded this incarnation's log is unknown.
    assert_violations(
        &removed("").replace("n2 vote 2 -", "n2 restart voters=n1,n2\n n2 vote 2 -"),
        &[],
    );
}

/// Returns a scenario in which n1 and n2 remove n3, which learns of that from a snapshot. The rows
/// in `after` follow the installation.
fn snapshot_install_scenario(after: &str) -> String {
    format!(
        "{ELECTED_BY_THREE}
         n1 append 1.1 config1
         n1 config 1 n1,n2 appended
         n1 fsync 1.1
         n2 append 1.1 config1
         n2 config 1 n1,n2 appended
         n2 fsync 1.1
         n1 commit 1.1 count 1
         n1 apply 1.1 config1
         n1 snap 1.1
         n1 send n3 snapshot 1
         n3 receive n1 14 snapshot 1
         n3 install 1.1 of=config1
         {after}
         n3 send n1 append_reply 1 yes"
    )
}

#[test]
fn t18_after_a_snapshot_its_members_are_in_force() {
    assert_violations(&snapshot_install_scenario("n3 config 1 n1,n2 committed"), &[]);
    assert_violations(&snapshot_install_scenario(""), &["trace T18"]);
    assert_violations(&snapshot_install_scenario("n3 config 1 n1,n3 committed"), &["trace T18"]);
    assert_violations(&snapshot_install_scenario("n3 restart voters=n1,n2"), &[]);
    assert_violations(
        &snapshot_install_scenario("").replace("n3 send n1 append_reply 1 yes", ""),
        &[],
    );
    // A configuration appended after the snapshot takes precedence.
    let later =
        "n3 config 1 n1,n2 committed\n n3 append 2.1 config2\n n3 config 2 n1,n2,n3 appended";
    assert_violations(&snapshot_install_scenario(later), &[]);
}

#[test]
fn t18_a_node_that_joins_under_a_new_name_takes_the_members_of_the_snapshot() {
    let joins = |rows: &str| {
        snapshot_install_scenario(rows)
            .replace("n3 receive", "n3 restart member=n3.1 voters=n3.1\n n3 receive")
    };
    assert_violations(&joins("n3 config 1 n1,n2 committed"), &[]);
    assert_violations(&joins(""), &["trace T18"]);
}

#[test]
fn t18_a_lost_configuration_event_causes_no_false_positive() {
    let mut texts = scenario_traces(&snapshot_install_scenario("n3 config 1 n1,n2 committed"));
    let text = texts.get_mut("n1").expect("a node of the story");
    *text = text.split_inclusive('\n').take(5).collect();
    assert_eq!(rule_names(&find_violations(&texts)), [""; 0]);
}
