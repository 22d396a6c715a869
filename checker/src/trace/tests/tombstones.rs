//! Tests what rule K2 allows and forbids with reaped tombstones and version vectors.

use super::assert_violations;
use super::notation::{QuorumSetup, SOUND};

#[test]
fn a_key_whose_tombstone_was_reaped_may_be_gone_after_a_restart() {
    assert_violations(
        SOUND,
        "n1 put k 5@n1 (deleted)
         n1 reap k 5@n1
         n1 restart
         n1 put other 1@n1 x",
        &[],
    );
    assert_violations(
        SOUND,
        "n1 put k 5@n1 (deleted)
         n1 restart
         n1 put other 1@n1 x",
        &["trace K2"],
    );
}

#[test]
fn a_reaping_traced_only_by_the_next_incarnation_is_no_data_loss() {
    assert_violations(
        SOUND,
        "n1 put k 5@n1 (deleted)
         n1 put l 1@n1 y
         n1 restart
         n1 found-reap k 5@n1
         n1 found l 1@n1 y
         n1 put other 1@n1 x",
        &[],
    );
    assert_violations(
        SOUND,
        "n1 put k 5@n1 (deleted)
         n1 put l 1@n1 y
         n1 restart
         n1 found-reap k 5@n1
         n1 put other 1@n1 x",
        &["trace K2"],
    );
}

#[test]
fn after_a_reaping_versions_begin_anew_on_that_replica_and_on_no_other() {
    let grace = QuorumSetup { reaping: "grace", ..SOUND };
    assert_violations(
        grace,
        "n1 put k 5@n1 (deleted)
         n1 reap k 5@n1
         n1 put k 3@n2 old",
        &[],
    );
    assert_violations(
        grace,
        "n1 put k 5@n1 (deleted)
         n2 put k 5@n1 (deleted)
         n1 reap k 5@n1
         n2 put k 3@n2 old",
        &["trace K2"],
    );
}

#[test]
fn a_delete_is_acknowledged_like_a_put() {
    assert_violations(
        SOUND,
        "n1 put k 5@n1 (deleted)
         n2 put k 5@n1 (deleted)
         n1 delete-done 1 k ok 5@n1 n1,n2",
        &[],
    );
    assert_violations(
        SOUND,
        "n1 put k 5@n1 (deleted)
         n1 delete-done 1 k ok 5@n1 n1,n2",
        &["trace K1"],
    );
}

#[test]
fn concurrent_versions_come_in_any_order_but_replaced_ones_never_come_back() {
    assert_violations(
        SOUND,
        "n1 put k 5@n2 b n2:5
         n1 put k 3@n3 a n3:3
         n1 put k 6@n2 c n2:6 n3:3",
        &[],
    );
    assert_violations(
        SOUND,
        "n1 put k 6@n2 c n2:6 n3:3
         n1 put k 3@n3 a n3:3",
        &["trace K2"],
    );
}

#[test]
fn a_restart_recovers_every_sibling_or_its_replacement() {
    let held = "n1 put k 5@n2 b n2:5
         n1 put k 3@n3 a n3:3
         n1 restart\n";
    let and = |found: &str| format!("{held}{found}\nn1 put other 1@n1 x n1:1");
    assert_violations(SOUND, &and("n1 found k 3@n3 a n3:3\nn1 found k 5@n2 b n2:5"), &[]);
    assert_violations(SOUND, &and("n1 found k 6@n2 c n2:6 n3:3"), &[]);
    assert_violations(SOUND, &and("n1 found k 5@n2 b n2:5"), &["trace K2"]);
    assert_violations(SOUND, &and("n1 found-reap k 6@n2"), &[]);
    assert_violations(SOUND, &format!("{held}n1 found k 5@n2 b n2:5"), &[]);
}

#[test]
fn a_version_replaced_by_a_safely_reaped_tombstone_never_returns() {
    let reaped = "n1 put k 3@n2 old
         n1 put k 5@n1 (deleted)
         n1 reap k 5@n1\n";
    let and = |then: &str| format!("{reaped}{then}");
    assert_violations(SOUND, &and("n1 put k 3@n2 old"), &["trace K2"]);
    assert_violations(
        SOUND,
        &and("n1 restart\nn1 found-reap k 5@n1\nn1 put k 4@n3 late"),
        &["trace K2"],
    );
    assert_violations(SOUND, &and("n1 put k 5@n1 (deleted)"), &[]);
    assert_violations(SOUND, &and("n1 put k 6@n2 new\nn1 put k 7@n1 newer"), &[]);
    assert_violations(SOUND, &and("n1 put other 3@n2 old\nn2 put k 3@n2 old"), &[]);
}

#[test]
fn a_version_concurrent_with_a_reaped_tombstone_may_still_arrive() {
    let reaped = "n1 put k 5@n1 (deleted) n1:5 n2:2
         n1 reap k 5@n1\n";
    let and = |then: &str| format!("{reaped}{then}");
    assert_violations(SOUND, &and("n1 put k 2@n2 old n2:2"), &["trace K2"]);
    assert_violations(SOUND, &and("n1 put k 3@n2 beside n2:3"), &[]);
    assert_violations(SOUND, &and("n1 put k 5@n1 (deleted) n1:5 n2:2"), &[]);
}

#[test]
fn a_version_vector_includes_the_vectors_of_the_writes_it_covers() {
    let before = "n1 assign 1 k 1@n1 a n1:1
         n2 assign 1 k 2@n2 b n1:1 n2:2\n";
    let and = |then: &str| format!("{before}{then}");
    assert_violations(SOUND, &and("n3 assign 1 k 3@n3 c n1:1 n2:2 n3:3"), &[]);
    assert_violations(SOUND, &and("n3 assign 1 k 3@n3 c n2:2 n3:3"), &["trace K2"]);
    // The third write saw only the first, or only an earlier write of n2.
    assert_violations(SOUND, &and("n3 assign 1 k 3@n3 c n1:1 n3:3"), &[]);
    assert_violations(SOUND, &and("n3 assign 1 k 3@n3 c n2:1 n3:3"), &[]);
    assert_violations(SOUND, &and("n3 assign 1 other 3@n3 c n2:2 n3:3"), &[]);
}
