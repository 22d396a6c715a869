//! Tests behaviour of correct stores that no feed rule may report as a violation.

use super::cases::{WRITES, with_feed};
use super::{findings, violation_messages};
use crate::history::History;
use crate::verdict::Verdict;

#[track_caller]
fn assert_no_violation(text: &str) {
    assert_eq!(violation_messages(text), Vec::<String>::new());
}

const OPEN: &str = r#""f":"watch","from":1"#;
const OPENED: &str = r#""opened":{"revision":6}"#;

#[test]
fn a_new_subscription_may_resend_old_events() {
    assert_no_violation(&with_feed(&[
        OPEN,
        OPENED,
        "#1@2",
        "#2@3",
        "#3@4",
        r#""closed":"cut""#,
        r#""f":"watch","from":3"#,
        OPENED,
        "#2@3",
        "#3@4",
        "#4@5",
        "#5@6",
    ]));
}

#[test]
fn compacted_changes_need_not_be_delivered() {
    assert_no_violation(&with_feed(&[
        OPEN,
        OPENED,
        "#1@2",
        "#2@3",
        "#3@4",
        "#4@5",
        r#""closed":"cut""#,
        r#""f":"watch","from":2"#,
        OPENED,
        r#""closed":{"why":"compacted","compacted":4}"#,
        r#""f":"watch","from":5"#,
        OPENED,
        "#4@5",
        "#5@6",
    ]));
}

#[test]
fn a_filter_holds_back_other_keys() {
    let other = r#"{"time":200,"type":"feed","process":"x","f":"watch","prefix":"b","from":1}
{"time":201,"type":"feed","process":"x","opened":{"revision":9}}
{"time":202,"type":"feed","process":"x","event":{"key":"b1","value":9,"revision":1}}
{"time":203,"type":"feed","process":"x","bookmark":50}
"#;
    assert_no_violation(&format!(
        "{}{other}",
        with_feed(&[r#""f":"watch","key":"a","from":1"#, OPENED, r#""bookmark":50"#])
    ));
}

#[test]
fn a_write_of_unknown_outcome_may_appear_or_not() {
    let unknown = r#"{"time":12,"type":"invoke","process":1,"f":"write","key":"a","value":9}
{"time":99,"type":"info","process":1,"f":"write","key":"a","value":9}
"#;
    for lines in [&[OPEN, OPENED, "#1@2", "#2@3"][..], &[OPEN, OPENED, "#1@2", "#9@3", "#2@4"]] {
        assert_no_violation(&format!("{unknown}{}", with_feed(lines)));
    }
}

#[test]
fn a_feed_may_be_cut_within_a_transaction() {
    let other = r#"{"time":200,"type":"feed","process":"x","f":"watch","from":1}
{"time":201,"type":"feed","process":"x","opened":{}}
{"time":202,"type":"feed","process":"x","events":[{"key":"a","value":1,"revision":2},{"key":"b","revision":2}]}
"#;
    assert_no_violation(&format!("{}{other}", with_feed(&[OPEN, OPENED, "#1@2"])));
}

#[test]
fn a_bookmark_may_be_far_ahead() {
    assert_no_violation(&with_feed(&[
        OPEN,
        OPENED,
        "#1@12",
        r#""bookmark":{"revision":50}"#,
        "#2@51",
    ]));
}

#[test]
fn deleting_an_absent_key_sends_nothing() {
    let delete = r#"{"time":12,"type":"invoke","process":1,"f":"write","key":"b","value":null}
{"time":13,"type":"ok","process":1,"f":"write","key":"b","value":null}
{"time":14,"type":"invoke","process":1,"f":"delete","key":"b"}
{"time":15,"type":"ok","process":1,"f":"delete","key":"b"}
"#;
    assert_no_violation(&format!("{delete}{}", with_feed(&[OPEN, OPENED, "#1@2", "#2@3"])));
}

#[test]
fn changes_before_the_subscription_need_not_be_delivered() {
    // The feed opens after the second write and reports no revision.
    let text = WRITES.replace(
        "{\"time\":30,",
        "{\"time\":25,\"type\":\"feed\",\"process\":\"w\",\"f\":\"watch\"}\n{\"time\":26,\"type\":\"feed\",\"process\":\"w\",\"opened\":{}}\n{\"time\":30,",
    );
    let event = |time: u64, value: u64| {
        format!(
            "{{\"time\":{time},\"type\":\"feed\",\"process\":\"w\",\"event\":{{\"key\":\"a\",\"value\":{value}}}}}\n"
        )
    };
    assert_no_violation(&format!("{text}{}{}", event(60, 3), event(61, 4)));
    assert_eq!(violation_messages(&format!("{text}{}", event(60, 4))).len(), 1);
}

#[test]
fn weaker_guarantees_allow_duplicated_or_coalesced_events() {
    let header =
        |guarantees: &str| format!("{{\"squall_history\":1,\"feeds\":\"{guarantees}\"}}\n");
    let again = with_feed(&[OPEN, OPENED, "#1@2", "#2@3", "#1@2", "#2@3", "#3@4"]);
    assert_no_violation(&format!("{}{again}", header("at-least-once")));
    let last = with_feed(&[OPEN, OPENED, "#1@2", "#4@5"]);
    assert_no_violation(&format!("{}{last}", header("coalesced")));
    assert_eq!(violation_messages(&format!("{}{last}", header("at-least-once"))).len(), 1);
}

#[test]
fn events_on_keys_that_no_client_uses_are_ignored() {
    assert_no_violation(&with_feed(&[
        OPEN,
        OPENED,
        "#1@2",
        r#""event":{"key":"lease","value":"x","revision":3}"#,
        "#2@4",
    ]));
}

#[test]
fn an_event_with_an_ambiguous_writer_gives_an_unknown_verdict() {
    // The same value is written twice, and the feed has no revisions.
    let text = r#"{"time":10,"type":"invoke","process":0,"f":"write","key":"a","value":1}
{"time":11,"type":"ok","process":0,"f":"write","key":"a","value":1}
{"time":20,"type":"invoke","process":0,"f":"write","key":"a","value":1}
{"time":21,"type":"ok","process":0,"f":"write","key":"a","value":1}
{"time":30,"type":"feed","process":"w","f":"watch"}
{"time":31,"type":"feed","process":"w","event":{"key":"a","value":1}}
"#;
    let history = History::read(text.as_bytes()).expect("a history");
    let found = findings(&history, true, None);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].verdict, Verdict::Unknown);
}
