//! Histories with known answers. Each defeats a simpler rule (checker/docs/sql.md) or shows one
//! anomaly.

use super::{LEVELS, brute_force, level, notation, report};

/// Checks that exactly the levels that `strongest` imply hold, and returns the explanation of the
/// violation of strict serializability.
#[track_caller]
fn check(strongest: &str, anomaly: &str, text: &str) -> String {
    let transactions = notation::parse(text);
    let (_, levels) = report(&transactions, "strong-ser");
    for name in LEVELS {
        let expected =
            strongest.split_whitespace().any(|it| level(it).implies_with_predicates(level(name)));
        assert_eq!(levels.holds(level(name)), Some(expected), "{name}");
        assert_eq!(brute_force::holds(&transactions, name), expected, "brute force, {name}");
    }
    let violation = levels.primary_violation();
    assert_eq!(violation.map_or("", |it| it.anomaly), anomaly, "{violation:#?}");
    violation.map(|it| [it.lines(), it.because.clone()].concat().join("\n")).unwrap_or_default()
}

#[test]
fn a_missing_row_need_not_have_its_oldest_version() {
    check(
        "strong-ser",
        "",
        "0..1 insert k1 v1 w1
        2..3 delete k1 w2 = 1,1,1
        4..5 select k1 =
        6..7 insert k1 v1 w3",
    );
    check(
        "strong-ser",
        "",
        "0..1 insert k1 v1 w1
        2..3 update k1 v2 w2 = 1,2,1,2
        4..5 select v1 = ; select k1 = 1,2,1,2",
    );
}

#[test]
fn a_missing_row_need_not_have_its_newest_version() {
    check(
        "strong-ser",
        "",
        "0..1 select v1 = ; insert k2 v5 w1
        2..3 insert k1 v1 w2; select k2 = 2,5,1
        4..5 delete k1 w3 = 1,1,2",
    );
}

#[test]
fn an_unknown_delete_may_have_committed_although_no_trail_has_it() {
    check(
        "strong-ser",
        "",
        "0..1 insert k1 v1 w1
        2..3 info delete k1 w2 = 1,1,1
        4..5 select v0..9 final =",
    );
}

#[test]
fn a_final_read_follows_acknowledged_commits_at_every_level() {
    let text = "0..1 insert k1 v1 w1
        2..3 fail delete k1 w2 = 1,1,1
        4..5 select v0..9 final =";
    insta::assert_snapshot!(check("", "lost row", text));
    check("ser strong-rr", "phantom", &text.replace(" final", ""));
    check(
        "",
        "lost write",
        "0..1 insert k1 v1 w1
        2..3 update k1 v2 w2 = 1,2,1,2
        4..5 select k0..9 final = 1,1,1",
    );
}

#[test]
fn a_write_at_read_committed_takes_a_second_look() {
    check(
        "strong-statement ser strong-rr",
        "phantom",
        "0..1 insert k1 v1 w1; insert k2 v2 w2
        2..5 update k1 v2 w3 = 1,2,1,3; update k2 v3 w4 = 2,3,2,4
        3..6 delete v2 w5 =",
    );
}

#[test]
fn a_write_at_read_committed_may_find_a_row_that_reads_do_not() {
    check(
        "strong-statement strong-rr",
        "phantom",
        "0..9 select v1 = ; update v1 v2 w2 = 1,2,1,2
        2..3 insert k1 v1 w1",
    );
}

#[test]
fn an_insert_does_not_read_its_snapshot() {
    check(
        "strong-si",
        "duplicate key",
        "0..1 insert k1 v1 w1
        3..4 delete v1 w3 = 1,1,1
        2..6 select k1 = 1,1,1; insert k1 v2 w4; select k1 = 1,1,1 1,2,4",
    );
}

#[test]
fn an_insert_that_is_refused_and_then_accepted_is_a_cycle() {
    insta::assert_snapshot!(check(
        "strong-si strong-rr",
        "phantom",
        "0..1 insert k1 v1 w1
        3..4 delete k1 w2 = 1,1,1
        2..6 insert k1 v1 w3 = ; insert k1 v2 w4",
    ));
}

#[test]
fn an_own_insert_may_hide_an_earlier_row_with_its_key() {
    check(
        "strong-si",
        "phantom",
        "0..1 insert k1 v1 w1; insert k2 v1 w2
        3..4 delete v1 w3 = 1,1,1 2,1,2
        2..6 select k2 = 2,1,2; insert k1 v2 w4; select k1..2 = 1,2,4 2,1,2",
    );
}

#[test]
fn rows_that_are_left_out_count_but_not_at_repeatable_read() {
    insta::assert_snapshot!(check(
        "strong-si strong-rr",
        "predicate write skew (G2)",
        "0..9 select v1 = ; insert k1 v2 w1
        0..9 select v2 = ; insert k2 v1 w2"
    ));
    insta::assert_snapshot!(check(
        "strong-statement strong-rr",
        "phantom",
        "0..9 select v1 = ; select v1 = 1,1,1
        2..3 insert k1 v1 w1",
    ));
    check(
        "strong-si strong-rr",
        "predicate write skew (G2)",
        "0..1 insert k1 v1 w1; insert k2 v1 w2
        2..9 count v1 = 2; delete k1 w3 = 1,1,1
        2..9 count v1 = 2; delete k2 w4 = 2,1,2",
    );
}

#[test]
fn narrowing_finds_a_row_that_is_missing_between_its_insert_and_its_delete() {
    insta::assert_snapshot!(check(
        "strong-rr",
        "phantom",
        "0..1 insert k1 v1 w1; insert k2 v1 w2
        2..3 select v1 = 2,1,2
        4..5 delete v1 w3 = 1,1,1 2,1,2"
    ));
}

#[test]
fn the_search_finds_a_count_that_no_state_has() {
    insta::assert_snapshot!(check(
        "strong-rr",
        "wrong count",
        "0..1 insert k1 v1 w1; insert k2 v1 w2
        2..3 delete v1 w3 = 1,1,1 2,1,2
        0..5 count v1 = 1"
    ));
    check(
        "strong-rr",
        "wrong count",
        "0..1 insert k1 v1 w1
        2..3 delete k1 w2 = 1,1,1; insert k2 v1 w3
        0..5 count v1 = 2",
    );
}

#[test]
fn an_index_can_disagree_with_its_table() {
    check(
        "strong-rr",
        "index disagrees with table",
        "0..1 insert k1 v1 w1
        2..3 select k1 = 1,1,1; keys v1 =",
    );
    insta::assert_snapshot!(check(
        "",
        "index disagrees with table",
        "0..1 insert k1 v1 w1
        2..3 select k0..9 final = 1,1,1; select v0..9 final ="
    ));
    check(
        "",
        "index disagrees with table",
        "0..1 insert k1 v1 w1
        2..3 update k1 v2 w2 = 1,2,1,2
        4..5 select v1 = 1,1,1,2",
    );
}

#[test]
fn a_key_is_unique_at_every_level() {
    insta::assert_snapshot!(check(
        "",
        "duplicate key",
        "0..9 insert k1 v1 w1
        0..9 insert k1 v2 w2"
    ));
}

#[test]
fn writes_that_did_not_commit_are_invisible() {
    insta::assert_snapshot!(check(
        "",
        "aborted read (G1a)",
        "0..1 insert k1 v1 w1 undone; insert k2 v1 w2
        2..3 select v1 = 1,1,1 2,1,2"
    ));
    check(
        "",
        "aborted read (G1a)",
        "0..1 fail insert k1 v1 w1
        2..3 select v1 = 1,1,1",
    );
    check(
        "",
        "intermediate read (G1b)",
        "0..4 insert k1 v1 w1; update k1 v2 w2 = 1,2,1,2
        2..3 select v1 = 1,1,1",
    );
}

#[test]
fn anomalies_of_single_rows_keep_their_usual_names() {
    let setup = "0..1 insert k1 v1 w1; insert k2 v1 w2\n".to_owned();
    for (strongest, anomaly, text) in [
        ("", "lost update", "2..9 update k1 v2 w3 = 1,2,1,3\n 2..9 update k1 v3 w4 = 1,3,1,4"),
        (
            "strong-statement",
            "lost update",
            "2..9 select k1 = 1,1,1; update k1 v3 w4 = 1,3,1,3,4\n 2..9 update k1 v2 w3 = 1,2,1,3",
        ),
        (
            "strong-statement",
            "non-repeatable read",
            "2..9 select k1 = 1,1,1; select k1 = 1,2,1,3\n 2..9 update k1 v2 w3 = 1,2,1,3",
        ),
        (
            "strong-statement",
            "read skew (G-single)",
            "2..9 select k1 = 1,1,1; select k2 = 2,2,2,3\n 2..9 update v1 v2 w3 = 1,2,1,3 2,2,2,3",
        ),
        (
            "strong-si",
            "write skew (G2-item)",
            "2..9 select k1 = 1,1,1; update k2 v2 w3 = 2,2,2,3\n 2..9 select k2 = 2,1,2; update k1 v2 w4 = 1,2,1,4",
        ),
        (
            "ser strong-pl-2",
            "stale read",
            "2..3 update k1 v2 w3 = 1,2,1,3\n 4..5 select k1 = 1,1,1",
        ),
        ("", "missed own write", "2..3 update k1 v2 w3 = 1,2,1,3; select k1 = 1,1,1"),
        ("", "duplicate row", "2..3 select k1 = 1,1,1 1,1,1"),
    ] {
        check(strongest, anomaly, &(setup.clone() + text));
    }
}

#[test]
fn the_explanation_starts_with_what_most_likely_happened() {
    insta::assert_snapshot!(check(
        "strong-si strong-rr",
        "predicate write skew (G2)",
        "0..1 insert k1 v0 w1
        2..5 insert k1 v0 w2 = ; insert k2 v0 w3
        3..6 delete v0 w4 = 1,0,1
        7..8 count k1..2 = 1; count k2 = 1
        9..10 insert k1 v2 w5"
    ));
}

#[test]
fn counts_and_keys_need_committed_rows_at_every_level() {
    check("", "index disagrees with table", "0..1 insert k1 v2 w1\n 2..3 keys v1 = 1");
    check("", "wrong count", "0..1 insert k1 v1 w1\n 2..3 count v1 = 2");
    check("", "lost row", "0..1 insert k1 v1 w1\n 2..3 count v1 final = 0");
    check("", "lost row", "0..1 insert k1 v1 w1\n 2..3 keys v1 final =");
}

#[test]
fn a_write_may_skip_only_rows_that_others_change() {
    let untouched = "0..1 insert k1 v1 w1
        2..7 select k1 = 1,1,1; update k1 v5 w2 = ; select k1 = 1,1,1";
    check("strong-rr", "phantom", untouched);
    let changed = "0..1 insert k1 v1 w1
        2..7 select k1 = 1,1,1; update v1 v5 w2 =
        3..4 update k1 v2 w3 = 1,2,1,3";
    let (_, levels) = report(&notation::parse(changed), "strong-statement");
    assert_eq!(levels.holds(level("strong-statement")), Some(true));
}

#[test]
fn a_key_must_be_free_at_each_insert() {
    let text = "0..1 insert k1 v1 w1\n 2..3 insert k1 v2 w2; delete v1 w3 = 1,1,1";
    insta::assert_snapshot!(check("", "duplicate key", text));
}

#[test]
fn a_refused_insert_needs_a_row_with_its_key() {
    check("", "phantom", "0..1 insert k1 v1 w1\n 2..3 insert k2 v1 w2 =");
    check("strong-ser", "", "0..1 insert k2 v1 w1\n 2..3 insert k2 v1 w2 =");
}

#[test]
fn a_row_that_the_transaction_has_deleted_refuses_no_insert() {
    let earlier_rows = "0..1 insert k1 v1 w1\n 2..3 delete k1 w2 = 1,1,1\n 4..5 insert k1 v1 w3\n";
    let after = |text: &str| earlier_rows.to_owned() + text;
    let refused = after("6..7 delete v1 w4 = 1,1,3; insert k1 v2 w5 =");
    insta::assert_snapshot!(check("", "missed own write", &refused));
    check("", "missed own write", &refused.replace("w5", "w5 undone"));
    check("", "missed own write", &(refused.clone() + "\n 6..9 insert k1 v1 w6"));
    check("", "missed own write", "0..1 insert k1 v1 w1; delete k1 w2 = 1,1,1; insert k1 v1 w3 =");
    check("", "corrupt row", &refused.replace("insert k1 v2", "upsert k1 v2"));
    check("strong-ser", "", &refused.replace("w4", "w4 undone"));
    check("strong-ser", "", &after("6..7 insert k1 v2 w4 = ; delete v1 w5 = 1,1,3"));
    check(
        "strong-ser",
        "",
        &after("6..7 delete v1 w4 = 1,1,3; insert k1 v2 w5; insert k1 v3 w6 ="),
    );
}

#[test]
fn a_row_that_no_commit_left_in_the_table_refuses_no_insert() {
    check("", "phantom", "0..5 insert k1 v1 w1; delete k1 w2 = 1,1,1\n 2..3 insert k1 v1 w3 =");
    check("", "phantom", "0..1 insert k1 v1 w1 = ; insert k1 v1 w2");
    check("", "aborted read (G1a)", "0..5 fail insert k1 v1 w1\n 2..3 insert k1 v1 w2 =");
    check("strong-ser", "", "0..1 info insert k1 v1 w1\n 2..3 insert k1 v1 w2 =");
}

#[test]
fn in_real_time_a_refusal_needs_a_row_that_exists_while_its_transaction_runs() {
    let deleted = "0..1 insert k1 v1 w1\n 2..3 delete k1 w2 = 1,1,1\n 4..5 insert k1 v2 w3 =";
    insta::assert_snapshot!(check("ser strong-pl-2", "phantom", deleted));
    check("ser strong-pl-2", "phantom", &deleted.replace("w3", "w3 undone"));
    let between = format!("{deleted}\n 6..7 insert k1 v1 w4");
    insta::assert_snapshot!(check("ser strong-pl-2", "phantom", &between));
    check("ser", "phantom", "0..1 insert k1 v1 w1 =\n 2..3 insert k1 v1 w2");
    check("strong-ser", "", &deleted.replace("2..3", "2..4"));
    check("strong-ser", "", &deleted.replace("2..3", "2..3 info"));
    check("strong-ser", "", &between.replace("6..7", "5..7"));
}

#[test]
fn a_refusal_may_be_ahead_of_the_snapshot_but_not_behind_it() {
    let behind = "0..1 insert k1 v1 w1
        2..9 delete k1 w2 = 1,1,1; insert k2 v1 w3
        2..9 select k2 = 2,1,3; insert k1 v2 w4 =";
    insta::assert_snapshot!(check("strong-rr", "phantom", behind));
    // The row comes and goes between the snapshot and the commit.
    check(
        "strong-si strong-rr",
        "phantom",
        "0..9 select k1 = ; insert k1 v2 w3 = ; select k1 = ; insert k1 v2 w4
        2..3 insert k1 v1 w1
        4..5 delete k1 w2 = 1,1,1",
    );
}

#[test]
fn a_key_that_only_an_aborted_write_explains_is_an_aborted_read() {
    let aborted = "aborted read (G1a)";
    insta::assert_snapshot!(check("", aborted, "0..1 fail insert k1 v1 w1\n 2..3 keys v1 = 1"));
    for writes in [
        "0..1 fail upsert k1 v1 w1 = ?",
        "0..1 insert k1 v1 w1 undone",
        "0..1 insert k1 v2 w1\n 2..3 fail update v2 v1 w2 = ?",
        "0..1 insert k1 v2 w1\n 2..3 update k1 v1 w2 undone = 1,1,1,2",
    ] {
        check("", aborted, &format!("{writes}\n 4..5 keys v1 = 1"));
    }
    for writes in
        ["0..1 fail insert k1 v2 w1", "0..1 fail update v2 v1 w1 = ?", "6..7 fail insert k1 v1 w1"]
    {
        check("", "index disagrees with table", &format!("{writes}\n 4..5 keys v1 = 1"));
    }
}

#[test]
fn a_statement_that_is_rolled_back_returns_only_rows_that_were_written() {
    let text =
        "0..1 insert k1 v1 w1\n 2..3 update k0..9 v5 w2 undone = 7,5,99,2; select k1 = 1,1,1";
    check("", "corrupt row", text);
}
