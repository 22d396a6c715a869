//! Runs the simulated Raft cluster with many seeds. Correct runs must violate no rule, and each
//! injected bug must violate an expected rule.

use crate::history::testing::rounds;
use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;

use super::super::RaftRules;
use super::incremental::check_incrementally;
use super::model::{ModelBug, ModelCluster};
use super::{all_nodes_exited, check_traces};

const N_STEPS: usize = 800;

/// Simulates one run. Returns the violated rules, the number of commits and a dump of the
/// violations.
fn simulate_and_check(seed: u64, bug: ModelBug) -> (Vec<&'static str>, u64, String) {
    let (texts, n_commits) = ModelCluster::new(seed, bug).run(N_STEPS);
    let rules = check_traces(&texts);
    let doubts = rules.caveats(&all_nodes_exited());
    assert_eq!(doubts, [], "seed {seed}");
    let violations = rules.violations(&all_nodes_exited());
    let text = format!("{violations:#?}");
    (super::rule_names(&violations), n_commits, text)
}

fn assert_correct_runs_pass(seeds: std::ops::Range<u64>) {
    let mut n_commits_all = 0;
    for seed in seeds.clone() {
        let (rules, n_commits, text) = simulate_and_check(seed, ModelBug::None);
        assert_eq!(rules, [""; 0], "seed {seed}: {text}");
        n_commits_all += n_commits;
    }
    let n_runs = seeds.end - seeds.start;
    assert!(
        n_commits_all > 5 * n_runs,
        "{n_commits_all} commits in {n_runs} runs: the model does nothing"
    );
}

#[test]
#[ignore = "a long sweep"]
fn correct_runs_violate_no_rule() {
    assert_correct_runs_pass(0..350);
}

#[test]
#[ignore = "a long sweep"]
fn more_correct_runs_violate_no_rule() {
    assert_correct_runs_pass(350..700);
}

#[test]
#[ignore = "a long sweep"]
fn still_more_correct_runs_violate_no_rule() {
    assert_correct_runs_pass(700..1_050);
}

/// Adds an offset from `shift` to the Lamport timestamps of each incarnation. This mimics nodes
/// that start without knowing the logical time of their peers.
fn shift_lamport_clocks<'n>(
    traces: &BTreeMap<&'n str, String>,
    mut shift: impl FnMut() -> u64,
) -> BTreeMap<&'n str, String> {
    let mut shifts: BTreeMap<(String, u64), u64> = BTreeMap::new();
    let mut nodes: BTreeMap<String, String> = BTreeMap::new();
    let line =
        |line: &str| -> Value { serde_json::from_str(line).expect("the writer writes JSON") };
    for event in traces.values().flat_map(|text| text.lines()).map(line) {
        let node = event["node"].as_str().expect("a name").to_owned();
        if let Some(member) = event["member"].as_str() {
            nodes.insert(member.to_owned(), node.clone());
        }
        let incarnation = event["incarnation"].as_u64().expect("a number");
        shifts.entry((node, incarnation)).or_insert_with(&mut shift);
    }
    let moved = |node: &str, incarnation: u64, stamp: u64| {
        stamp + shifts.get(&(node.to_owned(), incarnation)).copied().unwrap_or(0)
    };
    let restamp = |text: &str| {
        let mut event = line(text);
        let incarnation = event["incarnation"].as_u64().expect("a number");
        let stamp = moved(
            event["node"].as_str().expect("a name"),
            incarnation,
            event["lamport"].as_u64().expect("a stamp"),
        );
        event["lamport"] = stamp.into();
        if let Some(id) = event["id"].as_str() {
            let parts: Vec<&str> = id.split('/').collect();
            let [member, incarnation, stamp] = parts[..] else { panic!("{id}") };
            let (incarnation, stamp) =
                (incarnation.parse().expect("a number"), stamp.parse().expect("a number"));
            let node = nodes.get(member).map_or(member, String::as_str);
            event["id"] =
                format!("{member}/{incarnation}/{}", moved(node, incarnation, stamp)).into();
        }
        event.to_string() + "\n"
    };
    traces.iter().map(|(node, text)| (*node, text.lines().map(restamp).collect())).collect()
}

/// A receive must be checked after its send regardless of Lamport timestamps, and no rule may
/// assume a stronger order.
#[test]
fn correct_runs_violate_no_rule_with_shifted_lamport_clocks() {
    let mut rng = ChaCha8Rng::seed_from_u64(16);
    for seed in 0..rounds(200) as u64 {
        let (texts, _) = ModelCluster::new(seed, ModelBug::None).run(N_STEPS);
        let texts = shift_lamport_clocks(&texts, || rng.random_range(0..4_000));
        let (alarm, in_rounds) = check_incrementally(&texts, seed);
        assert_eq!(alarm, None, "seed {seed}");
        for rules in [check_traces(&texts), check_interleaved(&texts, &mut rng), in_rounds] {
            let violations = rules.violations(&all_nodes_exited());
            assert_eq!(super::rule_names(&violations), [""; 0], "seed {seed}: {violations:#?}");
            assert_eq!(rules.n_buffered_events(), 0, "seed {seed}");
        }
    }
}

/// Feeds the traces to a new checker in randomly sized and interleaved chunks.
fn check_interleaved(traces: &BTreeMap<&str, String>, rng: &mut ChaCha8Rng) -> RaftRules {
    let mut rules = RaftRules::new(traces.keys().copied());
    let mut rest: BTreeMap<&str, &[u8]> =
        traces.iter().map(|(node, text)| (*node, text.as_bytes())).collect();
    while !rest.is_empty() {
        let nodes: Vec<&str> = rest.keys().copied().collect();
        let node = nodes[rng.random_range(0..nodes.len())];
        let (piece, left) = rest[node].split_at(rest[node].len().min(rng.random_range(1..4_000)));
        rules.feed(node, piece);
        match left {
            [] => rest.remove(node),
            _ => rest.insert(node, left),
        };
        rules.advance(|node| rest.contains_key(node));
    }
    rules
}

/// Asserts that `bug` violates one of the `expected` rules within 400 seeds.
#[track_caller]
fn assert_bug_detected(bug: ModelBug, expected: &[&str]) {
    const RUNS_MAX: u64 = 400;
    let mut others = BTreeSet::new();
    for seed in 0..RUNS_MAX {
        let (rules, ..) = simulate_and_check(seed, bug);
        if rules.iter().any(|rule| expected.contains(rule)) {
            return;
        }
        others.extend(rules);
    }
    panic!("{bug:?} broke none of {expected:?} in {RUNS_MAX} runs, but {others:?}");
}

#[test]
fn finds_bugs_of_votes_and_elections() {
    assert_bug_detected(ModelBug::VoteNotDurable, &["trace T2"]);
    assert_bug_detected(ModelBug::TwoVotes, &["trace T2"]);
    assert_bug_detected(ModelBug::TermNotDurable, &["trace T3"]);
    assert_bug_detected(ModelBug::ElectionByMinority, &["trace T1"]);
    assert_bug_detected(ModelBug::StaleLogElected, &["trace T7"]);
}

#[test]
fn finds_bugs_of_commits_and_disks() {
    assert_bug_detected(ModelBug::CommitByMinority, &["trace T9"]);
    assert_bug_detected(ModelBug::ReplyBeforeFsync, &["trace T9"]);
    assert_bug_detected(ModelBug::FsyncedIsLost, &["trace T9"]);
    assert_bug_detected(ModelBug::OldTermCommitted, &["trace T8"]);
    assert_bug_detected(ModelBug::RefusalCountsAsMatch, &["trace T9"]);
}

#[test]
fn finds_bugs_of_logs() {
    assert_bug_detected(ModelBug::PrevNotCompared, &["trace T4"]);
    assert_bug_detected(ModelBug::AlwaysTruncates, &["trace T5"]);
    assert_bug_detected(ModelBug::CommitWithoutMin, &["trace T6"]);
}

#[test]
fn finds_bugs_of_responses_and_reads() {
    assert_bug_detected(ModelBug::ReadUnconfirmed, &["trace T12"]);
    assert_bug_detected(ModelBug::ReadUnconfirmed, &["trace T16"]);
    assert_bug_detected(ModelBug::ReadBeforeNoop, &["trace T12"]);
    assert_bug_detected(ModelBug::RetryTakesEffect, &["trace T10"]);
    assert_bug_detected(ModelBug::FailedOnStepDown, &["trace T11"]);
    assert_bug_detected(ModelBug::AnswerByIndex, &["trace T11"]);
    assert_bug_detected(ModelBug::AnswerOnAppend, &["trace T9"]);
}

#[test]
fn finds_bugs_of_snapshots() {
    assert_bug_detected(ModelBug::SnapshotTooFar, &["trace T6"]);
    assert_bug_detected(ModelBug::SnapshotKeepsSuffix, &["trace T17"]);
    assert_bug_detected(ModelBug::SnapshotKeepsState, &["trace T6"]);
}

#[test]
fn finds_bugs_of_membership() {
    assert_bug_detected(ModelBug::JointIgnored, &["trace T1", "trace T9"]);
    assert_bug_detected(ModelBug::TwoChanges, &["trace T13"]);
    assert_bug_detected(ModelBug::OldConfigAfterTruncation, &["trace T13"]);
}
