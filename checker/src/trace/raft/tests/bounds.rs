//! Tests rules T14 (bounded message and append rates) and T15 (progress after healing), and the
//! checker's memory bounds.

use std::collections::BTreeSet;
use std::fmt::Write;

use squall_record::trace::raft::TraceRole;

use super::writer::{IncarnationStart, RaftTraceBuilder, TestLogEntry, next_state};
use super::{
    COMMITTED_PUT, ELECTED, all_nodes_exited, assert_violations, check_traces, find_violations,
    rule_names, scenario_traces,
};
use crate::trace::raft::RaftRules;
use crate::trace::raft::slots::SLOTS_MAX;
use crate::trace::raft::violation::RaftEventRef;
use crate::trace::{FaultFreePeriod, SafetyOrLiveness, TraceCheckRunInfo};

/// Returns the rules violated by health events with the given message rates. Their timestamps are
/// rewritten to be a second apart, because scenario rows are a millisecond apart.
fn rules_violated_by_load(messages_per_second: &[u64], appends: u64) -> Vec<&'static str> {
    let mut scenario = String::from(ELECTED);
    let mut messages = 0;
    for sent in messages_per_second {
        messages += sent;
        writeln!(scenario, "n1 health 0 {messages} {appends}").expect("a text can grow");
    }
    let mut texts = scenario_traces(&scenario);
    let text = texts.get_mut("n1").expect("a node of the story");
    let mut second = 0u64;
    let spread = text.lines().map(|line| {
        let mut line: serde_json::Value = serde_json::from_str(line).expect("a line is JSON");
        if line["kind"] == "health" {
            second += 1;
            line["mono_ns"] = (second * 1_000_000_000).into();
        }
        format!("{line}\n")
    });
    *text = spread.collect();
    rule_names(&find_violations(&texts))
}

#[test]
fn t14_a_flood_of_messages_is_found_and_a_burst_is_not() {
    let flood = 60_000;
    assert_eq!(
        rules_violated_by_load(&[100, flood, flood, flood, flood, flood, flood], 0),
        ["trace T14"]
    );
    assert_eq!(
        rules_violated_by_load(&[100, flood, flood, flood, flood, 100, flood, flood], 0),
        [""; 0]
    );
    assert_eq!(rules_violated_by_load(&[3_000; 30], 0), [""; 0]);
}

#[test]
fn t14_appending_the_same_entries_over_and_over_is_found() {
    assert_eq!(rules_violated_by_load(&[1], 10_001), ["trace T14"]);
    assert_eq!(rules_violated_by_load(&[1], 10_000), [""; 0]);
}

fn check_after_put(rows: &str) -> RaftRules {
    check_traces(&scenario_traces(&format!("{COMMITTED_PUT}{rows}")))
}

fn quiet_period_conditions(from_ms: u64, until_ms: u64) -> TraceCheckRunInfo {
    let live: BTreeSet<String> = ["n1", "n2", "n3"].into_iter().map(str::to_owned).collect();
    let ns = |ms: u64| ms * 1_000_000;
    TraceCheckRunInfo {
        calm: Some(FaultFreePeriod {
            from_ns: ns(from_ms),
            until_ns: ns(until_ms),
            live,
            spares: BTreeSet::new(),
        }),
        ..all_nodes_exited()
    }
}

#[test]
fn t15_a_leader_is_elected_soon_after_the_heal() {
    let deposed = check_after_put("n1 follower 1");
    let violations = deposed.violations(&quiet_period_conditions(100, 10_000));
    assert_eq!(rule_names(&violations), ["trace T15"]);
    assert_eq!(violations[0].promise, SafetyOrLiveness::Liveness);
    assert_eq!(
        violations[0].message,
        "the cluster had no leader within 5000 ms after the last fault was healed"
    );
    assert_eq!(
        rule_names(&deposed.violations(&quiet_period_conditions(5, 10_000))),
        ["trace T15"],
        "n3 has applied nothing"
    );
    assert_eq!(
        rule_names(&deposed.violations(&quiet_period_conditions(100, 5_099))),
        [""; 0],
        "too short to say"
    );
    assert_eq!(rule_names(&deposed.violations(&all_nodes_exited())), [""; 0]);
}

#[test]
fn t15_spare_nodes_are_no_part_of_the_majority_but_one_of_them_may_lead() {
    let mut rules = RaftRules::new(["n1", "n2", "n3", "n4", "n5", "n6", "n7"]);
    for (node, text) in &scenario_traces(&format!("{COMMITTED_PUT}n1 follower 1")) {
        rules.feed(node, text.as_bytes());
    }
    rules.finish();
    let messages = |rules: &RaftRules, spares: &[&str]| -> Vec<String> {
        let mut conditions = quiet_period_conditions(100, 10_000);
        let named = spares.iter().map(|spare| (*spare).to_owned());
        conditions.calm.as_mut().expect("a calm").spares = named.collect();
        rules.violations(&conditions).into_iter().map(|violation| violation.message).collect()
    };
    let spares = ["n4", "n5", "n6", "n7"];
    let no_leader = "the cluster had no leader within 5000 ms after the last fault was healed";
    assert_eq!(messages(&rules, &spares), [no_leader]);
    let of_seven = messages(&rules, &[]);
    assert!(
        !of_seven.iter().any(|message| message == no_leader),
        "three of seven are no majority: {of_seven:?}"
    );
    let event_ref = RaftEventRef { node: 3, line: 1, mono_ns: 50_000_000 };
    rules.dispatcher.progress.on_role_change(event_ref, TraceRole::Leader, 1);
    assert_eq!(messages(&rules, &spares), [""; 0], "n4 leads");
}

#[test]
fn t15_live_voters_catch_up() {
    let behind = check_after_put("");
    let violations = behind.violations(&quiet_period_conditions(100, 10_000));
    assert_eq!(rule_names(&violations), ["trace T15"]);
    assert_eq!(
        violations[0].message,
        "n3 had applied entries only up to index 0 by 5000 ms after the last fault was healed, although index 2 was committed before the heal"
    );
    let caught_up = check_after_put(
        "n3 append 1.1 noop\n n3 append 2.1 a\n n3 commit 2.1 leader 1\n n3 apply 1.1 noop\n n3 apply 2.1 a c1:1",
    );
    assert_eq!(rule_names(&caught_up.violations(&quiet_period_conditions(100, 10_000))), [""; 0]);
    let mut without_n3 = quiet_period_conditions(100, 10_000);
    without_n3.calm.as_mut().expect("a calm").live.remove("n3");
    assert_eq!(
        rule_names(&behind.violations(&without_n3)),
        [""; 0],
        "a node that is down owes nothing"
    );
}

#[test]
fn entries_that_every_node_has_applied_are_discarded() {
    let rules = check_long_trace(9_000, 3, SLOTS_MAX);
    assert_eq!(rule_names(&rules.violations(&all_nodes_exited())), [""; 0]);
    assert!(
        rules.dispatcher.slots.get(4_000).is_none() && rules.dispatcher.slots.get(8_999).is_some()
    );
    assert!(rules.dispatcher.nodes.iter().all(|node| node.log.base_index() > 4_000));
    assert_eq!(rules.notes(), [""; 0]);
}

#[test]
fn memory_stays_bounded_and_a_note_is_added_if_a_node_lags_far_behind() {
    let rules = check_long_trace(2_010, 2, 2_000);
    assert_eq!(rule_names(&rules.violations(&all_nodes_exited())), [""; 0]);
    assert!(rules.dispatcher.slots.get(100).is_none());
    let [note] = &rules.notes()[..] else { panic!() };
    assert!(note.starts_with("a node lagged so far behind that its events up to index "), "{note}");
}

/// Checks a trace in which leader n1 commits `n_entries` entries on the first `n_nodes` nodes.
fn check_long_trace(n_entries: u64, n_nodes: usize, n_slots_max: usize) -> RaftRules {
    let nodes = ["n1", "n2", "n3"];
    let voters: Vec<String> = nodes.map(str::to_owned).into();
    let mut rules = RaftRules::new(nodes);
    rules.dispatcher.slots.n_max = n_slots_max;
    let mut writers: Vec<RaftTraceBuilder> = nodes.map(RaftTraceBuilder::new).into();
    for writer in &mut writers {
        let log = &[];
        let (term, vote, base, commit, applied, state) = (0, None, (0, 0), 0, 0, 0);
        let (voters, voters_old, reads) = (&voters[..], None, "read-index");
        writer.start_incarnation(&IncarnationStart {
            term,
            vote,
            base,
            log,
            commit,
            applied,
            state,
            voters,
            voters_old,
            reads,
        });
        writer.stamp = 1;
        writer.hard_state(1, Some("n1"));
    }
    writers[0].stamp = 2;
    writers[0].role("leader", 1, (0, 0));
    let mut state = 0;
    let item = TestLogEntry { term: 1, command: "x".into() };
    for index in 1..=n_entries {
        for writer in &mut writers[..n_nodes] {
            writer.stamp = 10 * index;
            writer.append(index, &item, false);
            writer.fsync(index, 1, false);
        }
        state = next_state(state, index, "x", true);
        for (writer, by) in writers[..n_nodes].iter_mut().zip(["count", "leader", "leader"]) {
            writer.stamp = 10 * index + if by == "count" { 1 } else { 2 };
            writer.commit(index, 1, by, 1);
            writer.apply(index, &item, state, None, true);
        }
        if index % 1_000 == 0 || index == n_entries {
            for writer in &mut writers {
                rules.feed(&writer.node, std::mem::take(&mut writer.text).as_bytes());
            }
            rules.finish();
        }
    }
    rules
}

#[test]
fn an_index_beyond_all_bounds_is_not_kept() {
    assert_violations(
        "n1 append 1.1 a\n n1 commit 18446744073709551615.1 leader 1",
        &["trace T6", "trace T9"],
    );
    assert_violations("n1 append 18446744073709551615.1 a", &["trace T4"]);
    assert_violations(
        "n1 fsync 18446744073709551615.1\n n1 truncate 18446744073709551615 1",
        &["trace T4"],
    );
}
