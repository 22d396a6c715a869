//! Tests rules T1, T2, T3, T7 and T20: election safety, single votes, monotonic terms and indices,
//! leader completeness, and stepping down.

use super::{COMMITTED_PUT, ELECTED, assert_five_node_violations, assert_violations};

#[test]
fn t1_a_term_has_one_leader() {
    let two = format!("{ELECTED} n3 vote 1 n3\n n3 leader 1");
    assert_violations(&two, &["trace T1"]);
    let next_term = format!("{ELECTED} n3 vote 2 n3\n n2 vote 2 n3\n n3 leader 2");
    assert_violations(&next_term, &[]);
    let announced_again = format!("{ELECTED} n1 follower 1\n n1 leader 1");
    assert_violations(&announced_again, &[]);
}

#[test]
fn t1_a_leader_has_the_durable_votes_of_a_majority() {
    let alone = "
        n1 vote 1 n1
        n1 leader 1";
    assert_violations(alone, &["trace T1"]);
    assert_violations(&alone.replace("n1 leader 1", "n2 vote 1 n1\n n1 leader 1"), &[]);
    assert_violations(&alone.replace("n1 leader 1", "n1 leader 1\n n2 vote 1 n1"), &["trace T1"]);
    assert_five_node_violations(ELECTED, &["trace T1"]);
    assert_five_node_violations(&ELECTED.replace("n1 leader", "n5 vote 1 n1\n n1 leader"), &[]);
    let of_another = "
        n1 vote 1 n1
        n2 vote 1 n2
        n1 leader 1";
    assert_violations(of_another, &["trace T1"]);
}

#[test]
fn t1_a_joint_configuration_needs_both_majorities() {
    let joint = |voters: &str| {
        format!(
            "n1 config 1 n1,n4,n5+n1,n2,n3 appended
             n1 vote 1 n1
             {voters}
             n1 leader 1"
        )
    };
    assert_five_node_violations(&joint("n2 vote 1 n1\n n4 vote 1 n1"), &[]);
    assert_five_node_violations(&joint("n2 vote 1 n1\n n3 vote 1 n1"), &["trace T1"]);
    assert_five_node_violations(&joint("n4 vote 1 n1\n n5 vote 1 n1"), &["trace T1"]);
}

#[test]
fn t2_a_member_votes_once_per_term() {
    let twice = "
        n1 vote 1 n1
        n1 vote 1 n2";
    assert_violations(twice, &["trace T2"]);
    assert_violations(&twice.replace("vote 1 n2", "vote 2 n2"), &[]);
    assert_violations(&twice.replace("vote 1 n2", "vote 1 n1"), &[]);
    assert_violations(&twice.replace("n1 vote 1 n2", "n3 vote 1 n2"), &[]);
    assert_violations("n1 vote 1 -\n n1 vote 1 n2", &[]);
    assert_violations("n1 vote 1 n2\n n1 vote 1 -", &["trace T2"]);
}

#[test]
fn t2_a_restart_does_not_forget_a_vote() {
    let kept = "
        n1 vote 1 n2
        n1 restart
        n1 vote 1 n2";
    assert_violations(kept, &[]);
    assert_violations(&kept.replace("restart", "restart vote=-"), &["trace T2"]);
    assert_violations(&kept.replace("restart", "restart vote=n3"), &["trace T2"]);
    assert_violations(
        &kept
            .replace("vote 1 n2\n", "vote 1 -\n")
            .replace("restart", "restart vote=n3")
            .replace("n1 vote 1 n2", ""),
        &[],
    );
}

/// A wiped node rejoins as a new member, which is not bound by the old member's votes.
#[test]
fn t2_a_new_member_on_the_same_node_votes_anew() {
    let wiped = "
        n1 vote 3 n2
        n1 restart member=n1.2 term=0 vote=-
        n1 vote 3 n3";
    assert_violations(wiped, &[]);
    assert_violations(&wiped.replace("member=n1.2 ", ""), &["trace T2", "trace T3"]);
}

#[test]
fn t2_a_vote_is_durable_before_it_is_granted() {
    let granted = "
        n2 vote 1 n1
        n2 send n1 vote_reply 1 yes";
    assert_violations(granted, &[]);
    assert_violations("n2 send n1 vote_reply 1 yes\n n2 vote 1 n1", &["trace T2"]);
    assert_violations("n2 vote 1 n3\n n2 send n1 vote_reply 1 yes", &["trace T2"]);
    assert_violations("n2 vote 1 n3\n n2 send n1 vote_reply 1 no", &[]);
    assert_violations("n2 send n1 pre_vote_reply 1 yes", &[]);
}

#[test]
fn t3_a_term_never_goes_back() {
    assert_violations("n1 vote 2 -\n n1 vote 1 -", &["trace T3"]);
    assert_violations("n1 vote 1 -\n n1 vote 2 -", &[]);
    assert_violations("n1 vote 2 -\n n1 restart term=1", &["trace T3"]);
    assert_violations("n1 vote 2 -\n n1 restart", &[]);
    assert_violations("n1 vote 2 -\n n1 restart term=3", &[]);
    assert_violations("n1 vote 2 n1\n n1 follower 1", &["trace T3"]);
}

#[test]
fn t3_a_leader_has_persisted_its_term() {
    let early = ELECTED.replace("leader 1", "leader 2");
    assert_violations(&early, &["trace T1", "trace T3"]);
    assert_violations("n1 candidate 1\n n1 vote 1 n1", &[]);
}

#[test]
fn t3_commit_and_applied_indices_grow_within_an_incarnation() {
    assert_violations(&format!("{COMMITTED_PUT} n1 commit 1.1 leader 1"), &["trace T3"]);
    assert_violations(&format!("{COMMITTED_PUT} n1 commit 2.1 leader 1"), &[]);
    assert_violations(&format!("{COMMITTED_PUT} n1 apply 2.1 a c1:1"), &["trace T3"]);
    assert_violations(&COMMITTED_PUT.replace("n2 apply 1.1 noop\n", ""), &["trace T3", "trace T6"]);
    let again = format!("{COMMITTED_PUT} n2 restart\n n2 commit 1.1 leader 1\n n2 apply 1.1 noop");
    assert_violations(&again, &[]);
}

/// Scenario in which n3 wins term 2 without the entry that n1 and n2 committed in term 1.
const INCOMPLETE_LEADER: &str = "
    n1 vote 1 n1
    n2 vote 1 n1
    n1 leader 1
    n1 append 1.1 noop
    n1 fsync 1.1
    n2 append 1.1 noop
    n2 fsync 1.1
    n1 commit 1.1 count 1
    n3 vote 2 n3
    n2 vote 2 n3
    n3 leader 2";

#[test]
fn t7_a_leader_has_what_was_committed_in_lower_terms() {
    assert_violations(INCOMPLETE_LEADER, &["trace T7"]);
    let has_it = INCOMPLETE_LEADER
        .replace("n3 vote 2 n3", "n3 append 1.1 noop\n n3 fsync 1.1\n n3 vote 2 n3");
    assert_violations(&has_it, &[]);
    let has_another =
        INCOMPLETE_LEADER.replace("n3 vote 2 n3", "n3 append 1.2 b\n n3 fsync 1.2\n n3 vote 2 n3");
    assert_violations(&has_another, &["trace T7"]);
}

#[test]
fn t7_a_commit_traced_after_the_election_is_checked_too() {
    let late =
        INCOMPLETE_LEADER.replace("n1 commit 1.1 count 1\n", "") + "\n n1 commit 1.1 count 1";
    assert_violations(&late, &["trace T7"]);
}

/// Guards against the false positive of evidence §5.2: a paused candidate wins a stale term long
/// after higher terms have committed entries.
#[test]
fn t7_a_late_winner_of_a_stale_term_may_lack_entries_of_higher_terms() {
    let paused = "
        n1 vote 1 n1
        n2 vote 1 n1
        n3 vote 2 n3
        n2 vote 2 n3
        n3 leader 2
        n3 append 1.2 noop
        n3 fsync 1.2
        n2 append 1.2 noop
        n2 fsync 1.2
        n3 commit 1.2 count 2
        n1 leader 1
        n1 append 1.1 noop";
    assert_violations(paused, &[]);
}

#[test]
fn t7_entries_in_the_leaders_snapshot_count_as_present() {
    let snapshot = format!(
        "{COMMITTED_PUT}
         n3 install 2.1 of=noop,a
         n3 vote 2 n3
         n2 vote 2 n3
         n3 leader 2"
    );
    assert_violations(&snapshot, &[]);
}

#[test]
fn t20_a_leader_that_learns_of_a_higher_term_steps_down() {
    let notified = format!(
        "{ELECTED} n1 send n2 heartbeat 1
         n3 vote 2 n3
         n3 send n1 heartbeat_reply 2
         n1 receive n3 6 heartbeat_reply 2"
    );
    assert_violations(&format!("{notified}\n n1 send n2 heartbeat 1"), &["trace T20"]);
    assert_violations(&format!("{notified}\n n1 send n2 append 1"), &["trace T20"]);
    assert_violations(
        &format!("{notified}\n n1 vote 2 -\n n1 follower 2\n n1 send n3 heartbeat_reply 2"),
        &[],
    );
    assert_violations(&format!("{notified}\n n1 restart"), &[]);
    // A leader may ignore the term in election messages, and need not step down for its own term.
    for harmless in ["vote 2", "pre_vote_reply 2", "heartbeat_reply 1"] {
        let notified = notified.replace("heartbeat_reply 2", harmless);
        assert_violations(&format!("{notified}\n n1 send n2 heartbeat 1"), &[]);
    }
}
