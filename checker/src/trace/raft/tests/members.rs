//! Tests rules T13 and T18: membership changes happen one at a time, and a node uses the
//! configuration in its log or snapshot.

use super::{broken, check, check_five, names, texts};

const LEADER: &str = "
    n1 vote 1 n1
    n2 vote 1 n1
    n3 vote 1 n1
    n1 leader 1
    ";

/// Returns a scenario that changes the voters from n1, n2, n3 to n1, n4, n5 by joint consensus. The
/// row `between` precedes the second configuration entry.
fn change(between: &str) -> String {
    format!(
        "n1 config 0 n1,n2,n3 committed
         {LEADER}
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
fn t13_a_joint_change_keeps_every_rule() {
    check_five(&change("n1 commit 1.1 count 1"), &[]);
}

#[test]
fn t13_a_configuration_waits_until_the_one_before_is_committed() {
    check_five(&change(""), &["trace T13"]);
}

#[test]
fn t13_consecutive_configurations_share_a_node_in_every_two_majorities() {
    let leap = |voters: &str| {
        format!(
            "n1 config 0 n1,n2,n3 committed\n {LEADER} n1 append 1.1 config1\n n1 config 1 {voters} appended"
        )
    };
    check_five(&leap("n1,n4,n5"), &["trace T13"]);
    check_five(&leap("n1,n2"), &[]);
    check_five(&leap("n1,n2,n3,n4"), &[]);
    check_five(&leap("n1,n2,n3,n4,n5"), &["trace T13"]);
    check_five(&leap("n1,n4,n5+n1,n2,n3"), &[]);
    check_five(&leap("n1,n4,n5+n2,n3,n4"), &["trace T13"]);
}

#[test]
fn t13_a_node_counts_by_the_last_configuration_of_its_log() {
    let removed = |config: &str| {
        format!(
            "{LEADER}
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
    check(&removed("n2 config 0 n1,n2,n3 truncated"), &[]);
    let kept = format!(
        "{LEADER}
         n1 append 1.1 config1
         n1 config 1 n1,n2 appended
         n2 append 1.1 config1
         n2 vote 2 n2
         n2 candidate 2"
    );
    check(&kept, &["trace T13"]);
    check(&kept.replace("n2 vote 2 n2", "n2 config 1 n1,n2 appended\n n2 vote 2 n2"), &[]);
    let restarted = format!("{kept}\n n2 restart")
        .replace("n2 candidate 2", "n2 config 1 n1,n2 appended")
        + "\n n2 candidate 2";
    check(&restarted, &["trace T13"]);
    check(&restarted.replace("restart", "restart voters=n1,n2"), &[]);
}

#[test]
fn t13_an_entry_stands_for_one_configuration() {
    let story = format!(
        "{LEADER} n1 append 1.1 config1\n n1 config 1 n1,n2 appended\n n2 append 1.1 config1\n n2 config 1 n2,n3 appended"
    );
    check(&story, &["trace T13"]);
    check(&story.replace("n2 config 1 n2,n3", "n2 config 1 n1,n2"), &[]);
}

#[test]
fn t13_that_a_joint_configuration_is_committed_does_not_bring_it_back() {
    // A follower learns of the commit after it has appended the next configuration.
    check_five(
        &format!(
            "{}
             n4 config 1 n1,n4,n5+n1,n2,n3 appended
             n4 config 2 n1,n4,n5 appended
             n4 config 1 n1,n4,n5+n1,n2,n3 committed
             n4 vote 2 n4
             n4 candidate 2",
            change("n1 commit 1.1 count 1")
        ),
        &[],
    );
}

#[test]
fn t13_a_change_that_was_removed_is_not_in_force_any_more() {
    let removed = |told: &str| {
        format!(
            "{LEADER}
             n1 append 1.1 config1
             n1 config 1 n1,n2 appended
             n2 append 1.1 config1
             n2 config 1 n1,n2 appended
             n2 vote 2 -
             n2 truncate 1 2
             {told}
             n2 send n3 append_reply 2 yes"
        )
    };
    check(&removed(""), &["trace T13"]);
    check(&removed("n2 config 0 n1,n2,n3 truncated"), &[]);
    check(&removed("n2 append 1.2 config2\n n2 config 1 n2,n3 appended"), &[]);
    check(&removed("n2 restart"), &[]);
    // The node is killed before it sends any message.
    check(&removed("").replace("n2 send n3 append_reply 2 yes", ""), &[]);
    // The configuration that preceded this incarnation's log is unknown.
    check(&removed("").replace("n2 vote 2 -", "n2 restart voters=n1,n2\n n2 vote 2 -"), &[]);
}

/// Returns a scenario in which n1 and n2 remove n3, which learns of that from a snapshot. The rows
/// in `after` follow the installation.
fn installed(after: &str) -> String {
    format!(
        "{LEADER}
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
    check(&installed("n3 config 1 n1,n2 committed"), &[]);
    check(&installed(""), &["trace T18"]);
    check(&installed("n3 config 1 n1,n3 committed"), &["trace T18"]);
    check(&installed("n3 restart voters=n1,n2"), &[]);
    check(&installed("").replace("n3 send n1 append_reply 1 yes", ""), &[]);
    // A configuration appended after the snapshot takes precedence.
    let later =
        "n3 config 1 n1,n2 committed\n n3 append 2.1 config2\n n3 config 2 n1,n2,n3 appended";
    check(&installed(later), &[]);
}

#[test]
fn t18_a_node_that_joins_under_a_new_name_takes_the_members_of_the_snapshot() {
    let joins = |told: &str| {
        installed(told).replace("n3 receive", "n3 restart member=n3.1 voters=n3.1\n n3 receive")
    };
    check(&joins("n3 config 1 n1,n2 committed"), &[]);
    check(&joins(""), &["trace T18"]);
}

#[test]
fn t18_a_change_that_a_lost_line_told_of_accuses_nobody() {
    let mut texts = texts(&installed("n3 config 1 n1,n2 committed"));
    let text = texts.get_mut("n1").expect("a node of the story");
    *text = text.split_inclusive('\n').take(5).collect();
    assert_eq!(names(&broken(&texts)), [""; 0]);
}
