//! Tests that a damaged trace is reported for its node and the other traces are still checked.

use std::collections::BTreeMap;
use std::io;

use super::{COMMITTED_PUT, all_nodes_exited, rule_names, scenario_traces};
use crate::trace::raft::RaftRules;
use crate::trace::{NodeTraces, TraceCheckRunInfo};

/// Scenario with messages, so that the traces of n1 and n2 depend on each other. n3 votes twice.
const WITH_MESSAGES: &str = "
    n1 vote 1 n1
    n1 send n2 vote 1
    n2 receive n1 2 vote 1
    n2 vote 1 n1
    n2 send n1 vote_reply 1 yes
    n1 receive n2 5 vote_reply 1
    n1 leader 1
    n1 append 1.1 noop
    n1 fsync 1.1
    n1 send n2 append 1
    n2 receive n1 10 append 1
    n2 append 1.1 noop
    n2 fsync 1.1
    n2 send n1 append_reply 1 yes
    n1 receive n2 14 append_reply 1
    n1 commit 1.1 count 1
    n1 send n2 heartbeat 1
    n2 receive n1 17 heartbeat 1
    n2 commit 1.1 leader 1
    n3 vote 1 n2
    n3 vote 1 n3
";

/// Returns the names of the violated rules, and each node's parse errors and warnings.
fn violations_and_warnings(
    traces: &BTreeMap<&str, String>,
    conditions: &TraceCheckRunInfo,
) -> (Vec<&'static str>, Vec<String>) {
    let mut rules = RaftRules::new(["n1", "n2", "n3"]);
    for (node, text) in traces {
        rules.feed(node, text.as_bytes());
    }
    rules.finish();
    let errors = rules.errors().map(|(node, error)| format!("{node}: {error}"));
    let doubts = rules
        .caveats(conditions)
        .into_iter()
        .map(|doubt| format!("{}: {}", doubt.node, doubt.reason));
    (rule_names(&rules.violations(conditions)), errors.chain(doubts).collect())
}

#[track_caller]
fn assert_result_after_damage(
    damage: impl Fn(&str, &str) -> Option<String>,
    rules: &[&str],
    warnings: &[&str],
) {
    let texts = scenario_traces(WITH_MESSAGES)
        .into_iter()
        .filter_map(|(node, text)| Some((node, damage(node, &text)?)));
    let (found, reported) = violations_and_warnings(&texts.collect(), &all_nodes_exited());
    assert_eq!(
        (&found[..], &reported.iter().map(String::as_str).collect::<Vec<_>>()[..]),
        (rules, warnings)
    );
}

fn first_lines(text: &str, n_lines: usize) -> String {
    text.split_inclusive('\n').take(n_lines).collect()
}

#[test]
fn intact_traces_cause_no_warning() {
    assert_result_after_damage(|_, text| Some(text.to_owned()), &["trace T2"], &[]);
}

/// Without its last lines, a voter would appear not to have fsynced or voted.
#[test]
fn a_truncated_trace_is_detected_from_messages_that_peers_received() {
    for kept in 3..6 {
        assert_result_after_damage(
            |node, text| Some(if node == "n2" { first_lines(text, kept) } else { text.to_owned() }),
            &["trace T2"],
            &[
                "n2: the last lines of incarnation 1 are missing: n1 received a message (line 9 of its trace) for which no send was recorded",
            ],
        );
    }
    assert_result_after_damage(
        |node, text| Some(if node == "n1" { first_lines(text, 4) } else { text.to_owned() }),
        &["trace T2"],
        &[
            "n1: the last lines of incarnation 1 are missing: n2 received a message (line 9 of its trace) for which no send was recorded",
        ],
    );
}

#[test]
fn a_missing_trace_is_detected_from_messages_that_peers_received() {
    assert_result_after_damage(
        |node, text| (node != "n1").then(|| text.to_owned()),
        &["trace T2"],
        &[
            "n1: all lines of incarnation 1 are missing: n2 received a message (line 9 of its trace) for which no send was recorded",
        ],
    );
    assert_result_after_damage(|node, text| (node != "n3").then(|| text.to_owned()), &[], &[]);
}

#[test]
fn garbage_ends_a_nodes_trace_and_the_rest_is_checked() {
    let garbage = |text: &str| {
        format!(
            "{}garbage\n{}",
            first_lines(text, 4),
            text.split_inclusive('\n').skip(4).collect::<String>()
        )
    };
    assert_result_after_damage(
        |node, text| Some(if node == "n2" { garbage(text) } else { text.to_owned() }),
        &["trace T2"],
        &["n2: line 5: the line is not a valid trace event: expected a JSON object"],
    );
}

#[test]
fn a_gap_ends_a_nodes_trace_and_the_rest_is_checked() {
    let gap = |text: &str| {
        format!(
            "{}{}",
            first_lines(text, 2),
            text.split_inclusive('\n').skip(3).collect::<String>()
        )
    };
    assert_result_after_damage(
        |node, text| Some(if node == "n2" { gap(text) } else { text.to_owned() }),
        &["trace T2"],
        &["n2: line 3: event 3 follows event 1; lines are missing or duplicated"],
    );
}

#[test]
fn a_clock_that_goes_back_is_reported_and_timing_rules_are_skipped() {
    let back = |text: &str| text.replace("\"mono_ns\":9000000", "\"mono_ns\":12000000");
    let mut texts = scenario_traces(COMMITTED_PUT);
    let text = texts.get_mut("n2").expect("a node of the story");
    *text = back(text);
    assert_eq!(violations_and_warnings(&texts, &all_nodes_exited()), (vec!["trace T9"], vec![]));
    let text = texts.get_mut("n2").expect("a node of the story");
    *text = text.replace("\"mono_ns\":14000000", "\"mono_ns\":4000000");
    let doubt = "n2: the node's clock went back by 8000000 ns at line 6, so rules that depend on timing were not checked for this node";
    assert_eq!(
        violations_and_warnings(&texts, &all_nodes_exited()),
        (vec![], vec![doubt.to_owned()])
    );
}

#[test]
fn a_message_received_before_it_was_sent_reveals_clock_skew() {
    let late = |text: &str| text.replace("\"mono_ns\":2000000,", "\"mono_ns\":3500000,");
    let texts: BTreeMap<_, _> = scenario_traces(WITH_MESSAGES)
        .into_iter()
        .map(|(node, text)| (node, if node == "n1" { late(&text) } else { text }))
        .collect();
    let (_, reported) = violations_and_warnings(&texts, &all_nodes_exited());
    assert_eq!(
        reported,
        [
            "n1: according to the nodes' clocks, a message sent to n2 arrived 500000 ns before it was sent, so rules that depend on timing were not checked for this node",
            "n2: according to the nodes' clocks, a message received from n1 arrived 500000 ns before it was sent, so rules that depend on timing were not checked for this node"
        ]
    );
}

/// Clock skew invalidates the evidence for a stale read, even if the skew only shows later.
#[test]
fn a_stale_read_between_clocks_that_disagree_is_not_reported() {
    let scenario = format!(
        "{COMMITTED_PUT} n3 read 0 0 lease 15\n n3 send n1 vote 9\n n1 receive n3 18 vote 9"
    );
    let mut texts = scenario_traces(&scenario);
    assert_eq!(violations_and_warnings(&texts, &all_nodes_exited()).0, ["trace T12"]);
    let text = texts.get_mut("n1").expect("a node of the story");
    *text = text.replace("\"mono_ns\":19000000", "\"mono_ns\":17500000");
    assert_eq!(violations_and_warnings(&texts, &all_nodes_exited()).0, [""; 0]);
}

#[test]
fn a_missing_event_is_no_violation_while_nodes_are_running() {
    let mut texts = scenario_traces(COMMITTED_PUT);
    let text = texts.get_mut("n2").expect("a node of the story");
    *text = first_lines(text, 2);
    assert_eq!(violations_and_warnings(&texts, &all_nodes_exited()).0, ["trace T9"]);
    assert_eq!(violations_and_warnings(&texts, &TraceCheckRunInfo::default()).0, [""; 0]);
}

/// The result must not depend on the chunk size or on checks between chunks.
#[test]
fn a_trace_checked_incrementally_gets_the_same_result() {
    let texts = scenario_traces(WITH_MESSAGES);
    let whole = violations_and_warnings(&texts, &all_nodes_exited());
    for piece in [1, 7, 64, 333] {
        let mut rules = RaftRules::new(texts.keys().copied());
        for round in 0..=texts.values().map(|text| text.len() / piece).max().unwrap_or(0) {
            for (node, text) in &texts {
                let begin = (round * piece).min(text.len());
                rules.feed(node, &text.as_bytes()[begin..(begin + piece).min(text.len())]);
            }
            // The chunks have no known write time, so settle only up to time 0.
            rules.check_until(0);
        }
        rules.finish();
        assert_eq!((rule_names(&rules.violations(&all_nodes_exited())), vec![]), whole, "{piece}");
    }
}

#[test]
fn events_are_checked_once_everything_they_depend_on_has_been_read() {
    let texts = scenario_traces(WITH_MESSAGES);
    let mut rules = RaftRules::new(texts.keys().copied());
    rules.feed("n1", texts["n1"].as_bytes());
    rules.check_until(0);
    assert_eq!(rules.n_events(), 1, "the start alone was stamped by then");
    rules.feed("n2", texts["n2"].as_bytes());
    rules.feed("n3", texts["n3"].as_bytes());
    rules.check_until(19_000_000);
    assert_eq!(rule_names(&rules.violations(&all_nodes_exited())), [""; 0]);
    rules.check_until(21_000_000);
    assert_eq!(rule_names(&rules.violations(&all_nodes_exited())), ["trace T2"]);
}

/// Covers complete files, a missing file and an unreadable file.
#[test]
fn the_trace_files_of_all_nodes_are_read_together() {
    let texts = scenario_traces(WITH_MESSAGES);
    let sources = |missing: &str, kind: io::ErrorKind| {
        let sources = texts.iter().map(|(node, text)| {
            let source = if *node == missing { Err(kind.into()) } else { Ok(text.as_bytes()) };
            ((*node).to_owned(), source)
        });
        NodeTraces::read(sources.collect::<Vec<_>>())
    };
    let whole = sources("", io::ErrorKind::NotFound);
    assert_eq!(rule_names(&whole.check(&all_nodes_exited())), ["trace T2"]);
    assert!(whole.has_trace("n3") && whole.errors().next().is_none());
    let missing = sources("n3", io::ErrorKind::NotFound);
    assert_eq!(rule_names(&missing.check(&all_nodes_exited())), [""; 0]);
    assert!(!missing.has_trace("n3") && missing.errors().next().is_none());
    let refused = sources("n2", io::ErrorKind::PermissionDenied);
    assert_eq!(rule_names(&refused.check(&all_nodes_exited())), ["trace T2"]);
    assert_eq!(refused.errors().map(|(node, _)| node).collect::<Vec<_>>(), ["n2"]);
}
