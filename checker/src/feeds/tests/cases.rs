//! Tests each feed rule with a feed that violates it.

use super::{findings, violation_messages};
use crate::check::{NodeTraceAvailability, check_history};
use crate::history::History;
use crate::verdict::Verdict;

/// Five sequential writes by one client, which set `a` to 1 through 5.
pub(super) const WRITES: &str = r#"{"time":10,"type":"invoke","process":0,"f":"write","key":"a","value":1}
{"time":11,"type":"ok","process":0,"f":"write","key":"a","value":1}
{"time":20,"type":"invoke","process":0,"f":"write","key":"a","value":2}
{"time":21,"type":"ok","process":0,"f":"write","key":"a","value":2}
{"time":30,"type":"invoke","process":0,"f":"write","key":"a","value":3}
{"time":31,"type":"ok","process":0,"f":"write","key":"a","value":3}
{"time":40,"type":"invoke","process":0,"f":"write","key":"a","value":4}
{"time":41,"type":"ok","process":0,"f":"write","key":"a","value":4}
{"time":50,"type":"invoke","process":0,"f":"write","key":"a","value":5}
{"time":51,"type":"ok","process":0,"f":"write","key":"a","value":5}
"#;

/// Returns `WRITES` followed by feed lines of process `w`. `#3` abbreviates an event with value 3,
/// and `#3@4` the same event at revision 4.
pub(super) fn with_feed(lines: &[&str]) -> String {
    let mut text = WRITES.to_owned();
    for (line, time) in lines.iter().zip(100..) {
        let body = match line.strip_prefix('#') {
            Some(event) => {
                let (value, revision) = event.split_once('@').unwrap_or((event, ""));
                let revision = if revision.is_empty() {
                    String::new()
                } else {
                    format!(",\"revision\":{revision}")
                };
                format!("\"event\":{{\"key\":\"a\",\"value\":{value}{revision}}}")
            }
            None => (*line).to_owned(),
        };
        text += &format!("{{\"time\":{time},\"type\":\"feed\",\"process\":\"w\",{body}}}\n");
    }
    text
}

const OPEN: &str = r#""f":"watch","from":1"#;
const OPENED: &str = r#""opened":{"revision":0}"#;

fn single_violation(lines: &[&str]) -> String {
    let found = violation_messages(&with_feed(lines));
    assert_eq!(found.len(), 1, "{found:#?}");
    found.into_iter().next().unwrap_or_default()
}

#[test]
fn a_feed_delivers_only_the_keys_of_its_subscription() {
    let found = single_violation(&[r#""f":"watch","key":"b""#, OPENED, "#1"]);
    assert!(found.contains("`a` = 1, whose key is outside its subscription"), "{found}");
}

#[test]
fn revisions_never_decrease() {
    let found = single_violation(&[OPEN, OPENED, "#1@2", "#3@4", "#2@3", "#4@5"]);
    assert!(found.contains("`a` = 2 at revision 3 arrived after revision 4"), "{found}");
}

#[test]
fn no_event_is_older_than_the_requested_revision() {
    let found = single_violation(&[r#""f":"watch","from":3"#, OPENED, "#1@2", "#2@3"]);
    assert!(found.contains("although the subscription started at revision 3"), "{found}");
}

#[test]
fn events_arrive_in_real_time_order() {
    // Revisions increase, but the first event belongs to the later write.
    let found = single_violation(&[OPEN, OPENED, "#2@2", "#1@3"]);
    assert!(
        found.contains("took effect before another write was invoked, but arrived after"),
        "{found}"
    );
    let found = single_violation(&[OPEN, OPENED, "#2", "#1"]);
    assert!(found.contains("`a` = 1"), "{found}");
}

#[test]
fn no_event_is_duplicated_within_one_subscription() {
    let found = single_violation(&[OPEN, OPENED, "#1@2", "#2@3", "#2@3"]);
    assert!(found.contains("twice"), "{found}");
    let found = single_violation(&[OPEN, OPENED, "#1", "#2", "#1"]);
    assert!(found.contains("`a` = 1 twice"), "{found}");
}

#[test]
fn no_event_is_missing_between_the_first_and_the_last() {
    for lines in [[OPEN, OPENED, "#1@2", "#2@3", "#4@5"], [OPEN, OPENED, "#1", "#2", "#4"]] {
        let found = single_violation(&lines);
        assert!(found.contains("lost `a` = 3"), "{found}");
    }
}

#[test]
fn an_event_that_another_feed_delivered_is_required() {
    // The write of 9 is indeterminate, but one feed delivered it.
    let unknown = r#"{"time":12,"type":"invoke","process":1,"f":"write","key":"b","value":9}
{"time":99,"type":"info","process":1,"f":"write","key":"b","value":9}
"#;
    let other = r#"{"time":200,"type":"feed","process":"x","f":"watch","prefix":"b","from":1}
{"time":201,"type":"feed","process":"x","opened":{}}
{"time":202,"type":"feed","process":"x","event":{"key":"b","value":9,"revision":4}}
"#;
    let feed = with_feed(&[OPEN, OPENED, "#1@2", "#2@3", "#3@5"]);
    let found = violation_messages(&format!("{feed}{unknown}{other}"));
    assert!(
        found[0].contains("disagree on `b` = 9 at revision 4: the change feed of x delivered it"),
        "{found:?}"
    );
    assert_eq!(violation_messages(&format!("{feed}{unknown}")), Vec::<String>::new());
}

#[test]
fn every_event_needs_a_write_that_may_have_happened() {
    let found = single_violation(&[OPEN, OPENED, "#1@2", "#77@3", "#2@4"]);
    assert!(found.contains("`a` = 77 at revision 3, which no client wrote"), "{found}");
    let failed = r#"{"time":12,"type":"invoke","process":1,"f":"write","key":"a","value":9}
{"time":13,"type":"fail","process":1,"f":"write","key":"a","value":9}
"#;
    let found = violation_messages(&format!("{failed}{}", with_feed(&[OPEN, OPENED, "#9@2"])));
    assert!(found[0].contains("although that write definitely failed"), "{found:?}");
}

#[test]
fn a_transaction_is_not_split() {
    let message = |events: &str| format!("\"events\":[{events}]");
    let (one, two) = (r#"{"key":"a","value":1,"revision":2}"#, r#"{"key":"b","revision":2}"#);
    let (first, second) = (message(one), message(two));
    let found = single_violation(&[OPEN, OPENED, &first, &second]);
    assert!(found.contains("one transaction (revision 2) across two messages"), "{found}");
    let whole = message(&format!("{one},{two}"));
    assert_eq!(violation_messages(&with_feed(&[OPEN, OPENED, &whole])), Vec::<String>::new());
    // With one line per event, the history carries no message boundaries.
    let alone = |event: &str| format!("\"event\":{event}");
    let lines = with_feed(&[OPEN, OPENED, &alone(one), &alone(two)]);
    assert_eq!(violation_messages(&lines), Vec::<String>::new());
}

#[test]
fn no_older_event_follows_a_bookmark() {
    let found = single_violation(&[OPEN, OPENED, "#1@2", r#""bookmark":{"revision":4}"#, "#2@3"]);
    assert!(found.contains("after its bookmark at revision 4"), "{found}");
}

#[test]
fn every_acknowledged_change_arrives_in_the_end() {
    let closed = r#""closed":{"why":"end","waited_ms":5000}"#;
    let late = with_feed(&[OPEN, OPENED, "#1@2", "#2@3", "#3@4", "#4@5"]);
    let line = format!("{{\"time\":9000000000,\"type\":\"feed\",\"process\":\"w\",{closed}}}\n");
    let found = violation_messages(&format!("{late}{line}"));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("never delivered `a` = 5"), "{found:?}");
    let history = History::read(format!("{late}{line}").as_bytes()).expect("a history");
    let found = findings(&history, true, Some("the harness itself stalled for 900 ms"));
    assert_eq!(found[0].verdict, Verdict::Unknown);
    // A feed that is cut off before its end need not deliver the remaining changes.
    assert_eq!(violation_messages(&late), Vec::<String>::new());
}

#[test]
fn two_feeds_must_agree_on_each_revision() {
    let other = r#"{"time":200,"type":"feed","process":"x","event":{"key":"a","value":2,"revision":2}}
"#;
    let found = violation_messages(&format!("{}{other}", with_feed(&[OPEN, OPENED, "#1@2"])));
    assert!(found[0].contains("two change feeds disagree on the value of `a` at revision 2"));
}

#[test]
fn a_feed_must_agree_with_the_order_that_reads_observed() {
    // The writes are concurrent; one read returned 2, and a later read returned 1.
    let text = r#"{"time":10,"type":"invoke","process":0,"f":"write","key":"a","value":1}
{"time":11,"type":"invoke","process":1,"f":"write","key":"a","value":2}
{"time":12,"type":"invoke","process":2,"f":"read","key":"a"}
{"time":13,"type":"ok","process":2,"f":"read","key":"a","value":2}
{"time":14,"type":"invoke","process":2,"f":"read","key":"a"}
{"time":15,"type":"ok","process":2,"f":"read","key":"a","value":1}
{"time":16,"type":"ok","process":0,"f":"write","key":"a","value":1}
{"time":17,"type":"ok","process":1,"f":"write","key":"a","value":2}
{"time":20,"type":"feed","process":"w","f":"watch"}
"#;
    let event = |time: u64, value: u64| {
        format!(
            "{{\"time\":{time},\"type\":\"feed\",\"process\":\"w\",\"event\":{{\"key\":\"a\",\"value\":{value}}}}}\n"
        )
    };
    let found = violation_messages(&format!("{text}{}{}", event(21, 1), event(22, 2)));
    assert!(found[0].contains("disagrees with reads on the order of changes"), "{found:?}");
    assert_eq!(
        violation_messages(&format!("{text}{}{}", event(21, 2), event(22, 1))),
        Vec::<String>::new()
    );
}

#[test]
fn feeds_without_revisions_are_compared_with_each_other() {
    // The three writes are concurrent, so only the feeds order them.
    let write = |process: u64| {
        let about =
            format!("\"process\":{process},\"f\":\"write\",\"key\":\"a\",\"value\":{process}");
        format!(
            "{{\"time\":1,\"type\":\"invoke\",{about}}}\n{{\"time\":50,\"type\":\"ok\",{about}}}\n"
        )
    };
    let feed = |name: &str, values: &[u64]| {
        let line = |body: String| {
            format!("{{\"time\":60,\"type\":\"feed\",\"process\":\"{name}\",{body}}}\n")
        };
        let event = |value: &u64| line(format!("\"event\":{{\"key\":\"a\",\"value\":{value}}}"));
        line("\"f\":\"watch\"".to_owned()) + &values.iter().map(event).collect::<String>()
    };
    let writes: String = (1..=3).map(write).collect();
    let found = |other: &[u64]| {
        violation_messages(&format!("{writes}{}{}", feed("v", &[2, 1, 3]), feed("w", other)))
    };
    assert_eq!(found(&[2, 1, 3]), Vec::<String>::new());
    assert_eq!(found(&[1, 3]), Vec::<String>::new());
    assert!(found(&[1, 2])[0].contains("in different orders"));
    assert!(found(&[2, 3])[0].contains("lost `a` = 1, which the change feed of v delivered"));
}

#[test]
fn the_overall_verdict_includes_the_feed_rules() {
    let verdict = |lines: &[&str]| {
        let history = History::read(with_feed(lines).as_bytes()).expect("a history");
        check_history(&history, NodeTraceAvailability::Missing).verdict
    };
    assert_eq!(verdict(&[OPEN, OPENED, "#1", "#2"]), Verdict::Valid);
    assert_eq!(verdict(&[OPEN, OPENED, "#1", "#3"]), Verdict::Invalid);
    assert_eq!(verdict(&[OPEN, OPENED]), Verdict::Vacuous);
}

#[test]
fn an_ignored_prefix_is_a_violation_only_if_the_client_filters() {
    let watch = r#"{"time":200,"type":"feed","process":"x","f":"watch","prefix":"b","from":1}
{"time":200,"type":"feed","process":"x","opened":{}}"#;
    let events = String::from_iter((1..=5).map(|n| {
        let event = serde_json::json!({
            "time": 200 + n, "type": "feed", "process": "x",
            "event": {"key": "a", "value": n, "revision": n},
        });
        format!("{event}\n")
    }));
    for filters in [false, true] {
        let header = serde_json::json!({"squall_history": 1, "run": "r", "feed_filters": filters});
        let found = violation_messages(&format!("{header}\n{}\n{watch}\n{events}", WRITES.trim()));
        assert_eq!(found.len(), usize::from(filters), "{found:?}");
    }
}
