//! Tests checking while the nodes still write their traces. The complete traces must confirm every
//! early alarm, and lines not yet written must not cause one.

use crate::history::testing::rounds;
use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::model::{ModelBug, ModelCluster};
use super::{COMMITTED_PUT, all_nodes_exited, check_traces, rule_names, scenario_traces};
use crate::trace::raft::{LiveRaftViolation, RaftRules};

const N_STEPS: usize = 800;

/// Kinds of externally visible events. A node flushes all earlier lines before such an event.
const EXTERNAL_EVENT_KINDS: [&str; 3] = [r#""kind":"send""#, r#""kind":"ack""#, r#""kind":"read""#];

/// A node's trace, revealed line by line as if the node were still writing it.
struct GrowingTrace<'a> {
    node: &'a str,
    lines: Vec<(u64, &'a str)>,
    n_read: usize,
}

impl<'a> GrowingTrace<'a> {
    fn new(node: &'a str, text: &'a str) -> GrowingTrace<'a> {
        let timed = |line: &'a str| {
            let event: serde_json::Value = serde_json::from_str(line).expect("a line is JSON");
            (event["mono_ns"].as_u64().expect("a time"), line)
        };
        let lines = text.split_inclusive('\n').map(timed).collect();
        GrowingTrace { node, lines, n_read: 0 }
    }

    /// Returns the new lines that a poll at `poll_ns` finds. A paused node may not have flushed the
    /// lines after its last external event. Otherwise a few lines written during the poll are
    /// included.
    fn poll(&mut self, poll_ns: u64, rng: &mut ChaCha8Rng) -> String {
        let stamped = self.lines.partition_point(|(mono_ns, _)| *mono_ns <= poll_ns);
        let until = if rng.random_bool(0.3) {
            let is_external = |(_, line): &(u64, &str)| {
                EXTERNAL_EVENT_KINDS.iter().any(|kind| line.contains(kind))
            };
            self.lines[..stamped].iter().rposition(is_external).map_or(0, |index| index + 1)
        } else {
            (stamped + rng.random_range(0..8)).min(self.lines.len())
        };
        let begin = self.n_read;
        self.n_read = until.max(begin);
        self.lines[begin..self.n_read].iter().map(|(_, line)| *line).collect()
    }

    fn read_remaining(&mut self) -> String {
        let begin = std::mem::replace(&mut self.n_read, self.lines.len());
        self.lines[begin..].iter().map(|(_, line)| *line).collect()
    }
}

/// Checks the traces in a series of polls. Returns the first alarm and the final checker.
pub(super) fn check_incrementally(
    traces: &BTreeMap<&str, String>,
    seed: u64,
) -> (Option<LiveRaftViolation>, RaftRules) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut nodes: Vec<GrowingTrace<'_>> =
        traces.iter().map(|(node, text)| GrowingTrace::new(node, text)).collect();
    let end_ns = nodes.iter().filter_map(|node| Some(node.lines.last()?.0)).max().expect("lines");
    let mut rules = RaftRules::new(traces.keys().copied());
    let mut alarm = None;
    let mut poll_ns = 0;
    while poll_ns < end_ns {
        poll_ns += rng.random_range(0..=end_ns / 20);
        for node in &mut nodes {
            rules.feed(node.node, node.poll(poll_ns, &mut rng).as_bytes());
        }
        rules.check_until(poll_ns);
        alarm = alarm.or_else(|| rules.alarm());
    }
    for node in &mut nodes {
        rules.feed(node.node, node.read_remaining().as_bytes());
    }
    rules.finish();
    (alarm, rules)
}

/// With seed 44, a node pauses while it reports its recovered log. The entries not yet reported
/// must not count as lost.
#[test]
fn correct_runs_raise_no_alarm_however_their_traces_are_read() {
    for seed in 0..rounds(200) as u64 {
        let (texts, _) = ModelCluster::new(seed, ModelBug::None).run(N_STEPS);
        let (alarm, rules) = check_incrementally(&texts, seed);
        assert_eq!(alarm, None, "seed {seed}");
        assert_eq!(rules.violations(&all_nodes_exited()), [], "seed {seed}");
        assert_eq!(rules.n_events(), check_traces(&texts).n_events(), "seed {seed}");
    }
}

/// Returns 1 if any of 60 runs raises an alarm, else 0. Asserts that the complete traces confirm
/// every reported rule.
#[track_caller]
fn n_alarms(bug: ModelBug) -> usize {
    let is_alarmed = |seed: &u64| {
        let (texts, _) = ModelCluster::new(*seed, bug).run(N_STEPS);
        let (alarm, rules) = check_incrementally(&texts, *seed);
        let whole = rule_names(&check_traces(&texts).violations(&all_nodes_exited()));
        for rule in rule_names(&rules.violations(&all_nodes_exited()))
            .into_iter()
            .chain(alarm.as_ref().map(|alarm| alarm.rule))
        {
            assert!(whole.contains(&rule), "{bug:?}, seed {seed}: {rule} is not in {whole:?}");
        }
        alarm.is_some()
    };
    (0..60).filter(is_alarmed).take(1).count()
}

#[test]
fn bugs_evident_from_written_lines_raise_an_alarm_during_the_run() {
    for bug in [
        ModelBug::VoteNotDurable,
        ModelBug::TwoVotes,
        ModelBug::TermNotDurable,
        ModelBug::FsyncedIsLost,
        ModelBug::PrevNotCompared,
        ModelBug::AlwaysTruncates,
        ModelBug::CommitWithoutMin,
        ModelBug::RetryTakesEffect,
        ModelBug::SnapshotTooFar,
        ModelBug::AnswerByIndex,
    ] {
        assert!(n_alarms(bug) > 0, "{bug:?}");
    }
}

/// An acknowledgement only counts as missing once all nodes have stopped writing.
#[test]
fn a_commit_without_a_majority_is_only_reported_at_the_end() {
    let scenario = "n1 vote 1 n1\n n2 vote 1 n1\n n1 leader 1\n n1 append 1.1 noop\n n1 fsync 1.1\n n1 commit 1.1 count 1";
    let rules = check_traces(&scenario_traces(scenario));
    assert_eq!(rule_names(&rules.violations(&all_nodes_exited())), ["trace T9"]);
    assert_eq!(rules.alarm(), None);
}

#[test]
fn an_alarm_names_the_first_violated_rule_and_the_time_of_its_last_event() {
    let rules = check_traces(&scenario_traces(&format!(
        "{COMMITTED_PUT} n2 vote 1 n3\n n3 vote 2 n3\n n3 vote 1 -"
    )));
    let alarm = rules.alarm().expect("n2 voted twice");
    assert_eq!((alarm.rule, alarm.mono_ns), ("trace T2", 17_000_000));
    assert_eq!(alarm.message, "n2 voted twice in term 1: for n1 and for n3");
}

/// A poll relies on the clocks to decide which events it may check.
#[test]
fn no_alarm_is_raised_while_clocks_disagree() {
    let scenario = format!("{COMMITTED_PUT} n2 vote 1 n3\n n1 vote 3 -");
    let mut texts = scenario_traces(&scenario);
    let text = texts.get_mut("n1").expect("a node of the story");
    *text = text.replace("\"mono_ns\":18000000", "\"mono_ns\":1000000");
    let rules = check_traces(&texts);
    assert_eq!(rule_names(&rules.violations(&all_nodes_exited())), ["trace T2"]);
    assert_eq!(rules.alarm(), None);
}

#[test]
fn events_of_a_clock_that_runs_ahead_wait_and_are_counted() {
    let texts = scenario_traces(COMMITTED_PUT);
    let mut rules = RaftRules::new(texts.keys().copied());
    for (node, text) in &texts {
        rules.feed(node, text.as_bytes());
    }
    let n_all = rules.n_buffered_events();
    rules.check_until(0);
    let n_starts = 3;
    assert_eq!((rules.n_events(), rules.n_buffered_events()), (n_starts, n_all - 3));
    rules.check_until(u64::MAX);
    assert_eq!(rules.n_buffered_events(), 0);
}
