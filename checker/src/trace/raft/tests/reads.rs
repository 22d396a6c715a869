//! Tests rules T12 (a read sees all acknowledged writes) and T16 (a majority confirms the leader
//! before it serves a read).

use super::writer::ELECTION_MS;
use super::{
    COMMITTED_PUT, assert_five_node_violations, assert_violations, find_violations, rule_names,
    scenario_traces,
};

/// Row of the base scenario in which the put at index 2 is acknowledged.
const ACK_ROW: u64 = 13;

fn read_scenario(index: u64, applied: u64, basis: &str, start_row: u64) -> String {
    format!("{COMMITTED_PUT} n3 read {index} {applied} {basis} {start_row}")
}

#[test]
fn t12_a_read_sees_writes_acknowledged_before_it_began() {
    assert_violations(&read_scenario(0, 0, "read-index", ACK_ROW + 1), &["trace T12"]);
    assert_violations(&read_scenario(0, 0, "lease", ACK_ROW + 1), &["trace T12"]);
    assert_violations(&read_scenario(1, 1, "lease", ACK_ROW + 1), &["trace T12"]);
    assert_violations(&read_scenario(2, 2, "read-index", ACK_ROW + 1), &[]);
}

#[test]
fn t12_a_read_may_miss_a_write_acknowledged_after_it_began() {
    assert_violations(&read_scenario(0, 0, "read-index", ACK_ROW), &[]);
    assert_violations(&read_scenario(0, 0, "read-index", ACK_ROW - 1), &[]);
}

#[test]
fn t12_a_local_read_may_be_stale() {
    assert_violations(&read_scenario(0, 0, "local", ACK_ROW + 1), &[]);
    assert_violations(&read_scenario(0, 0, "of-a-later-version", ACK_ROW + 1), &[]);
}

#[test]
fn t12_a_read_waits_until_its_index_is_applied() {
    assert_violations(&read_scenario(2, 1, "read-index", 1), &["trace T12"]);
    assert_violations(&read_scenario(1, 2, "read-index", 1), &[]);
}

#[test]
fn t12_a_lease_read_on_a_fresh_leader_sees_all() {
    let fresh = |applied: u64| {
        format!(
            "{COMMITTED_PUT}
             n3 append 1.1 noop
             n3 append 2.1 a
             n3 fsync 2.1
             n3 vote 2 n3
             n2 vote 2 n3
             n3 leader 2
             n3 send n2 heartbeat 2
             n2 receive n3 23 heartbeat 2
             n2 send n3 heartbeat_reply 2
             n3 receive n2 25 heartbeat_reply 2
             n3 read 0 {applied} lease 20"
        )
    };
    assert_violations(&fresh(0), &["trace T12"]);
    assert_violations(&fresh(2), &[]);
}

/// An isolated, deposed leader has a low Lamport clock, so its read is checked before the
/// acknowledgement that it misses.
#[test]
fn t12_a_stale_read_with_a_low_stamp_is_found() {
    let mut texts = scenario_traces(&read_scenario(0, 0, "lease", ACK_ROW + 1));
    let text = texts.get_mut("n3").expect("a node of the story");
    let low = text.replace("\"lamport\":17", "\"lamport\":1");
    assert_ne!(*text, low);
    *text = low;
    assert_eq!(rule_names(&find_violations(&texts)), ["trace T12"]);
}

#[test]
fn t12_the_highest_index_acknowledged_before_the_read_counts() {
    let scenario = |applied: u64, start_row: u64| {
        format!(
            "{COMMITTED_PUT}
             n1 append 3.1 b
             n1 fsync 3.1
             n2 append 3.1 b
             n2 fsync 3.1
             n1 commit 3.1 count 1
             n1 apply 3.1 b c1:2
             n1 ack 3.1 b ok c1:2
             n1 ack 2.1 a ok c1:1
             n3 read 0 {applied} read-index {start_row}"
        )
    };
    assert_violations(&scenario(2, 24), &["trace T12"]);
    assert_violations(&scenario(2, 23), &[]);
    assert_violations(&scenario(3, 25), &[]);
    assert_violations(&scenario(1, 23), &["trace T12"]);
}

/// Extends [`COMMITTED_PUT`] with a request from n1 to n2 and its reply (rows 17 to 20). Then n1
/// serves a read that began in `start_row`.
fn round_trip_scenario(messages: [&str; 2], term: u64, basis: &str, start_row: u64) -> String {
    let [request, reply] = messages;
    format!(
        "{COMMITTED_PUT} n1 send n2 {request} 1
         n2 receive n1 17 {request} 1
         n2 send n1 {reply} {term}
         n1 receive n2 19 {reply} {term}
         n1 read 2 2 {basis} {start_row}"
    )
}

#[test]
fn t16_a_read_needs_confirmation_by_a_majority_after_it_began() {
    for messages in [["heartbeat", "heartbeat_reply"], ["append", "append_reply"]] {
        assert_violations(&round_trip_scenario(messages, 1, "read-index", 16), &[]);
        assert_violations(&round_trip_scenario(messages, 1, "read-index", 17), &[]);
        assert_violations(&round_trip_scenario(messages, 1, "read-index", 18), &["trace T16"]);
    }
    assert_violations(&format!("{COMMITTED_PUT} n1 read 2 2 read-index 16"), &["trace T16"]);
    assert_violations(&format!("{COMMITTED_PUT} n1 read 2 2 local 16"), &[]);
    assert_violations(&format!("{COMMITTED_PUT} n2 read 2 2 read-index 16"), &[]);
}

#[test]
fn t16_a_reply_in_another_term_does_not_confirm_the_leader() {
    assert_violations(
        &round_trip_scenario(["heartbeat", "heartbeat_reply"], 2, "read-index", 16),
        &["trace T16"],
    );
}

/// A confirmation was true when it was sent, even if the sender later moves to a higher term.
#[test]
fn t16_a_message_of_a_higher_term_does_not_revoke_a_confirmation() {
    let round_trip = round_trip_scenario(["heartbeat", "heartbeat_reply"], 1, "read-index", 17);
    let (before, read) = round_trip.rsplit_once('\n').expect("it has rows");
    let with = |message: &str| {
        format!("{before}\n n2 send n1 {message} 2\n n1 receive n2 21 {message} 2\n {read}")
    };
    for message in ["pre_vote", "pre_vote_reply", "vote", "append_reply"] {
        assert_violations(&with(message), &[]);
    }
}

/// A vote or pre-vote request does not acknowledge its receiver as the leader.
#[test]
fn t16_a_vote_request_does_not_confirm_the_leader() {
    for message in ["pre_vote", "vote"] {
        assert_violations(
            &round_trip_scenario(["heartbeat", message], 1, "read-index", 17),
            &["trace T16"],
        );
    }
}

/// An isolated candidate requests votes in ever higher terms, and the leader ignores it.
#[test]
fn t16_repeated_vote_requests_do_not_revoke_a_confirmation() {
    let round_trip = round_trip_scenario(["heartbeat", "heartbeat_reply"], 1, "read-index", 17);
    let (before, read) = round_trip.rsplit_once('\n').expect("it has rows");
    let votes: String = (2..20)
        .map(|term| {
            format!("n2 send n1 vote {term}\n n1 receive n2 {} vote {term}\n", 17 + 2 * term)
        })
        .collect();
    assert_violations(&format!("{before}\n {votes} {read}"), &[]);
}

#[test]
fn t16_a_reply_to_an_earlier_heartbeat_does_not_confirm_a_later_one() {
    let scenario = |start_row: u64, receives_first: bool| {
        let (receive, send) = ("n2 receive n1 18 heartbeat 1", "n2 send n1 heartbeat_reply 1");
        let (first, second) = if receives_first { (receive, send) } else { (send, receive) };
        let reply = if receives_first { 21 } else { 20 };
        format!(
            "{COMMITTED_PUT} n1 send n2 heartbeat 1
             n1 send n2 heartbeat 1
             n2 receive n1 17 heartbeat 1
             {first}
             {second}
             n1 receive n2 {reply} heartbeat_reply 1
             n1 read 2 2 read-index {start_row}"
        )
    };
    assert_violations(&scenario(17, false), &[]);
    assert_violations(&scenario(18, false), &["trace T16"]);
    assert_violations(&scenario(18, true), &[]);
}

#[test]
fn t16_a_majority_of_five_is_three() {
    let round_trip = |node: &str, row: u64| {
        format!(
            "n1 send {node} heartbeat 1
             {node} receive n1 {} heartbeat 1
             {node} send n1 heartbeat_reply 1
             n1 receive {node} {} heartbeat_reply 1\n",
            row,
            row + 2
        )
    };
    let elected = "n1 vote 1 n1\n n2 vote 1 n1\n n3 vote 1 n1\n n1 leader 1\n";
    let two = round_trip("n2", 5);
    assert_five_node_violations(
        &format!("{elected}{two} n1 read 0 0 read-index 5"),
        &["trace T16"],
    );
    let three = two + &round_trip("n4", 9);
    assert_five_node_violations(&format!("{elected}{three} n1 read 0 0 read-index 5"), &[]);
    assert_five_node_violations(
        &format!("{elected}{three} n1 read 0 0 read-index 6"),
        &["trace T16"],
    );
}

#[test]
fn t16_a_lease_lasts_for_an_election_timeout() {
    let round_trip = round_trip_scenario(["heartbeat", "heartbeat_reply"], 1, "lease", 18);
    assert_violations(&round_trip, &[]);
    // A row is a millisecond.
    let time_passes = "n3 receive n1 17 heartbeat 1\n".repeat(ELECTION_MS as usize);
    let later =
        |start_row: u64| format!("{round_trip}\n {time_passes} n1 read 2 2 lease {start_row}");
    assert_violations(&later(17 + ELECTION_MS), &[]);
    assert_violations(&later(18 + ELECTION_MS), &["trace T16"]);
}

/// The new voters may not know of the change yet. Until it completes, no leader can be elected
/// without a majority of the old voters.
#[test]
fn t16_during_joint_consensus_the_old_voters_can_confirm_a_read() {
    let read = |config: &str| {
        let round_trip = round_trip_scenario(["heartbeat", "heartbeat_reply"], 1, "lease", 18);
        let (before, read) = round_trip.rsplit_once('\n').expect("it has rows");
        format!("{before}\n {config}\n {read}")
    };
    assert_violations(&read("n1 config 3 n1,n3+n1,n2,n3 appended"), &[]);
    assert_violations(&read("n1 config 3 n1,n2,n3+n1,n3 appended"), &["trace T16"]);
}

#[test]
fn t16_a_leader_that_began_a_leadership_transfer_has_no_lease() {
    let scenario = |message: &str, basis: &str| {
        let round_trip = round_trip_scenario(["heartbeat", "heartbeat_reply"], 1, "lease", 18);
        let (before, _) = round_trip.rsplit_once('\n').expect("it has rows");
        format!("{before}\n n1 send n2 {message} 1\n n1 read 2 2 {basis} 17")
    };
    assert_violations(&scenario("timeout_now", "lease"), &["trace T16"]);
    assert_violations(&scenario("timeout_now", "read-index"), &[]);
    assert_violations(&scenario("heartbeat", "lease"), &[]);
}

/// The follower's last lines are lost, so the checker cannot know which replies it sent.
#[test]
fn t16_a_truncated_trace_causes_no_false_positive() {
    let scenario = round_trip_scenario(["heartbeat", "heartbeat_reply"], 1, "read-index", 17);
    let mut texts = scenario_traces(&scenario);
    let text = texts.get_mut("n2").expect("a node of the story");
    let cut: String = text
        .lines()
        .take_while(|line| !line.contains("\"receive\""))
        .map(|line| format!("{line}\n"))
        .collect();
    assert_ne!(*text, cut);
    *text = cut;
    assert_eq!(rule_names(&find_violations(&texts)), [""; 0]);
}
