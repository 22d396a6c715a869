//! Tests which log entries must survive a restart and which may be lost.

use super::{COMMITTED_PUT, assert_violations};

#[test]
fn t9_durable_entries_survive_a_restart() {
    let kept = format!("{COMMITTED_PUT} n2 restart\n n2 follower 1");
    assert_violations(&kept, &[]);
    assert_violations(&kept.replace("restart", "restart upto=1"), &["trace T9"]);
    // The node is killed before it finishes reporting the recovered log.
    assert_violations(&format!("{COMMITTED_PUT} n2 restart upto=1"), &[]);
    let in_a_snapshot =
        format!("{COMMITTED_PUT} n2 snap 2.1\n n2 restart base=2.1\n n2 follower 1");
    assert_violations(&in_a_snapshot, &[]);
}

#[test]
fn what_was_appended_and_not_fsynced_may_vanish() {
    let scenario = format!("{COMMITTED_PUT} n2 append 3.1 b\n n2 restart upto=2\n n2 follower 1");
    assert_violations(&scenario, &[]);
    assert_violations(&scenario.replace("restart upto=2", "restart"), &[]);
    assert_violations(&scenario.replace("n2 restart", "n2 fsync 3.1\n n2 restart"), &["trace T9"]);
}

#[test]
fn truncated_entries_may_or_may_not_reappear_after_a_restart() {
    let scenario = "
        n1 append 1.1 a
        n1 append 2.1 b
        n1 fsync 2.1
        n1 truncate 2 2
        n1 restart
        n1 follower 0";
    assert_violations(scenario, &[]);
    assert_violations(&scenario.replace("restart", "restart upto=0"), &["trace T9"]);
    let reappeared = "
        n1 append 1.1 a
        n1 append 2.1 b
        n1 fsync 2.1
        n1 restart
        n1 truncate 2 2
        n1 append 2.2 c
        n1 fsync 2.2
        n1 restart
        n1 follower 0";
    assert_violations(reappeared, &[]);
}

#[test]
fn an_fsync_of_a_replaced_entry_does_not_make_the_new_entry_durable() {
    let replaced = "
        n1 vote 1 n1
        n2 vote 1 n1
        n1 leader 1
        n2 append 1.0 x
        n2 truncate 1 1
        n2 append 1.1 a
        n2 fsync 1.0
        n1 append 1.1 a
        n1 fsync 1.1
        n1 commit 1.1 count 1";
    assert_violations(replaced, &["trace T9"]);
    assert_violations(&replaced.replace("fsync 1.0", "fsync 1.1"), &[]);
}

#[test]
fn a_restarted_node_applies_again_from_its_snapshot_on() {
    let scenario = format!(
        "{COMMITTED_PUT}
         n2 restart
         n2 commit 2.1 leader 1
         n2 apply 1.1 noop
         n2 apply 2.1 a c1:1"
    );
    assert_violations(&scenario, &[]);
    assert_violations(
        &scenario.replace("n2 restart", "n2 snap 1.1\n n2 restart base=1.1").replacen(
            "n2 commit 2.1 leader 1\n         n2 apply 1.1 noop",
            "n2 commit 2.1 leader 1",
            1,
        ),
        &[],
    );
}

#[test]
fn a_wiped_node_may_rejoin_empty_as_a_new_member() {
    let scenario =
        format!("{COMMITTED_PUT} n2 restart member=n2.2 upto=0 term=0 vote=-\n n2 follower 0");
    assert_violations(&scenario, &[]);
    assert_violations(&scenario.replace("member=n2.2 ", ""), &["trace T3", "trace T9"]);
}
