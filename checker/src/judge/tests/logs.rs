//! Tests the rules on node logs: forbidden messages and leadership claims.

use serde_json::json;

use super::rules::check;
use super::{Story, good_but, judged};
use crate::judge::Class;
use crate::verdict::Verdict::{Invalid, Unknown, Valid};

fn never(story: &mut Story, time_ms: u64, may_end: bool) {
    let value =
        json!({"node": "n2", "expression": "RACE", "line": " a RACE\u{7}", "may_end": may_end});
    story.finding("logged-never", time_ms, value);
}

fn leads(story: &mut Story, time_ms: u64, (node, group, term): (&str, Option<&str>, u64)) {
    let value = json!({"node": node, "group": group, "term": term});
    story.finding("logged-leader", time_ms, value);
}

#[test]
fn a_line_that_no_node_may_log_is_invalid_with_node_time_and_line() {
    let story = good_but(|story| never(story, 1_500, false));
    check(
        &story,
        Invalid,
        Some(Class::Safety),
        "node n2 logged a forbidden message at 1.500 s: a RACE\\u{7}",
    );
    // A fault that may crash a node excuses only a message that the node logs as it exits.
    let runs_on = good_but(|story| never(story, 1_500, true));
    check(&runs_on, Invalid, Some(Class::Safety), "node n2 logged");
    let gave_up = good_but(|story| {
        never(story, 1_500, true);
        story.exit("n2", 1_510, true);
    });
    check(&gave_up, Valid, None, "linearizable");
    let ended_later = good_but(|story| {
        never(story, 1_500, true);
        story.ready("n2", "restart", true, 1_600);
        story.exit("n2", 1_700, true);
    });
    check(&ended_later, Invalid, Some(Class::Safety), "node n2 logged");
}

#[test]
fn two_leaders_of_one_term_are_noted_once_and_decide_only_if_somebody_says_so() {
    let of = |said: &[(&str, Option<&str>, u64)]| {
        let story = good_but(|story| {
            for (place, line) in said.iter().enumerate() {
                leads(story, 1_100 + place as u64, *line);
            }
        });
        let judgement = judged(&story);
        assert_eq!(judgement.verdict, Valid);
        judgement.notes
    };
    let one = of(&[("n1", None, 7), ("n1", None, 7), ("n2", None, 8), ("n1", None, 9)]);
    assert_eq!(one, Vec::<String>::new(), "a leader may say so again");
    assert_eq!(of(&[("n1", Some("a"), 7), ("n2", Some("b"), 7)]), Vec::<String>::new());
    let two = of(&[("n1", Some("a"), 7), ("n2", Some("a"), 7), ("n3", Some("a"), 7)]);
    assert_eq!(two.len(), 1);
    assert!(
        two[0].starts_with("two nodes were leader of group a in term 7: n1 at 1.100 s and n2"),
        "{two:?}"
    );

    let deciding = good_but(|story| {
        for (node, time_ms) in [("n1", 1_100), ("n3", 1_200)] {
            let value = json!({"node": node, "term": 7, "decides": true});
            story.finding("logged-leader", time_ms, value);
        }
    });
    check(
        &deciding,
        Invalid,
        Some(Class::Safety),
        "two nodes were leader in term 7: n1 at 1.100 s",
    );
}

#[test]
fn a_line_that_cannot_be_read_may_have_decided() {
    let story = good_but(|story| story.finding("logged-never", 1_500, json!({"node": 2})));
    check(
        &story,
        Unknown,
        None,
        "(event `logged-never` from the harness), so the checker may be missing",
    );
}
