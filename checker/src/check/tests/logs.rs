//! Tests the rules on node logs: forbidden messages and leadership claims.

use serde_json::json;

use super::rules::assert_finding;
use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::check::ViolationClass;
use crate::verdict::Verdict::{Invalid, Unknown, Valid};

fn log_forbidden_line(run: &mut RunHistoryFixture, time_ms: u64, may_end: bool) {
    let value =
        json!({"node": "n2", "expression": "RACE", "line": " a RACE\u{7}", "may_end": may_end});
    run.add_harness_event("logged-never", time_ms, value);
}

fn log_leadership(
    run: &mut RunHistoryFixture,
    time_ms: u64,
    (node, group, term): (&str, Option<&str>, u64),
) {
    let value = json!({"node": node, "group": group, "term": term, "decides": false});
    run.add_harness_event("logged-leader", time_ms, value);
}

#[test]
fn a_line_that_no_node_may_log_is_invalid_with_node_time_and_line() {
    let run = valid_run_with(|run| log_forbidden_line(run, 1_500, false));
    assert_finding(
        &run,
        Invalid,
        Some(ViolationClass::Safety),
        "node n2 logged a forbidden message at 1.500 s: a RACE\\u{7}",
    );
    // A fault that may crash a node excuses only a message that the node logs as it exits.
    let runs_on = valid_run_with(|run| log_forbidden_line(run, 1_500, true));
    assert_finding(&runs_on, Invalid, Some(ViolationClass::Safety), "node n2 logged");
    let cut_off = valid_run_with(|run| {
        log_forbidden_line(run, 3_900, true);
        run.end = Some("interrupted");
    });
    assert_eq!(check_run(&cut_off).verdict, Valid, "the node may have been about to exit");
    let gave_up = valid_run_with(|run| {
        log_forbidden_line(run, 1_500, true);
        run.add_exit("n2", 1_510, true);
    });
    assert_finding(&gave_up, Valid, None, "linearizable");
    let ended_later = valid_run_with(|run| {
        log_forbidden_line(run, 1_500, true);
        run.add_readiness("n2", "restart", true, 1_600);
        run.add_exit("n2", 1_700, true);
    });
    assert_finding(&ended_later, Invalid, Some(ViolationClass::Safety), "node n2 logged");
}

#[test]
fn two_leaders_in_one_term_are_noted_once_if_the_file_allows_them() {
    let notes_for = |claims: &[(&str, Option<&str>, u64)]| {
        let run = valid_run_with(|run| {
            for (index, line) in claims.iter().enumerate() {
                log_leadership(run, 1_100 + index as u64, *line);
            }
        });
        let result = check_run(&run);
        assert_eq!(result.verdict, Valid);
        result.note_texts()
    };
    let one = notes_for(&[("n1", None, 7), ("n1", None, 7), ("n2", None, 8), ("n1", None, 9)]);
    assert_eq!(one, Vec::<String>::new(), "a leader may say so again");
    assert_eq!(notes_for(&[("n1", Some("a"), 7), ("n2", Some("b"), 7)]), Vec::<String>::new());
    let two = notes_for(&[("n1", Some("a"), 7), ("n2", Some("a"), 7), ("n3", Some("a"), 7)]);
    assert_eq!(two.len(), 1);
    assert!(
        two[0].starts_with("two nodes were leader of group a in term 7: n1 at 1.100 s and n2"),
        "{two:?}"
    );

    let deciding = valid_run_with(|run| {
        for (node, time_ms) in [("n1", 1_100), ("n3", 1_200)] {
            let value = json!({"node": node, "term": 7, "decides": true});
            run.add_harness_event("logged-leader", time_ms, value);
        }
    });
    assert_finding(
        &deciding,
        Invalid,
        Some(ViolationClass::Safety),
        "two nodes were leader in term 7: n1 at 1.100 s",
    );
}

#[test]
fn two_leaders_in_one_term_are_invalid_unless_a_group_or_an_erased_vote_may_explain_them() {
    let run_with = |group: Option<&str>, fault: &'static str| {
        valid_run_with(|run| {
            run.add_fault(
                9,
                fault,
                &[(1_000, "applied"), (1_010, "probed"), (1_040, "heal-asked"), (1_050, "healed")],
            );
            for (node, time_ms) in [("n1", 1_100), ("n3", 1_200)] {
                let value = json!({"node": node, "group": group, "term": 7});
                run.add_harness_event("logged-leader", time_ms, value);
            }
        })
    };
    let safety = Some(ViolationClass::Safety);
    assert_finding(&run_with(Some("a"), "kill"), Invalid, safety, "leader of group a in term 7");
    assert_finding(&run_with(Some("a"), "wipe"), Unknown, None, "(wipe) may have erased a vote");
    let ungrouped = run_with(None, "kill");
    assert_finding(&ungrouped, Unknown, None, "may have led different groups");
    let remedy = check_run(&ungrouped).findings[0].evidence.concat();
    assert!(remedy.contains("`leader_decides = true` in the table `log`"), "{remedy}");
}

#[test]
fn an_unreadable_log_event_makes_the_verdict_unknown() {
    let run =
        valid_run_with(|run| run.add_harness_event("logged-never", 1_500, json!({"node": 2})));
    assert_finding(
        &run,
        Unknown,
        None,
        "(event `logged-never` from the harness), so the checker may be missing",
    );
}
