//! Tests of online trace checking. Most poll real files directly, with a manual clock and without
//! the watcher thread.

use std::fs::{self, OpenOptions};
use std::io::Write;

use serde_json::json;
use tempfile::TempDir;

use super::{
    BACKLOG_MAX, IncrementalTraceChecker, ROUND_INTERVAL, RaftTraceMonitor, TraceCheckStatus,
    TracePollResult,
};
use crate::run::lifeline::{RunStopReason, StopSignal};
use crate::run::record::test_support::{read_events, temp_recorder};

/// Trace files of three nodes, with their watcher and a manual clock.
struct TraceWatchFixture {
    dir: TempDir,
    rounds: IncrementalTraceChecker,
    now_ns: u64,
}

impl TraceWatchFixture {
    fn new() -> TraceWatchFixture {
        TraceWatchFixture::with_queue_limit(BACKLOG_MAX)
    }

    fn with_queue_limit(n_waiting_max: usize) -> TraceWatchFixture {
        let dir = TempDir::new().expect("tests may write to the temporary folder");
        let traces = ["n1", "n2", "n3"].map(|node| (node.to_owned(), dir.path().join(node)));
        TraceWatchFixture {
            rounds: IncrementalTraceChecker::new(traces.into(), n_waiting_max),
            dir,
            now_ns: 100,
        }
    }

    fn append_trace(&self, node: &str, text: &str) {
        let path = self.dir.path().join(node);
        let mut file =
            OpenOptions::new().append(true).create(true).open(path).expect("the folder is ours");
        file.write_all(text.as_bytes()).expect("there is room");
    }

    fn poll(&mut self) -> TracePollResult {
        self.rounds.check_new_lines(|| self.now_ns)
    }

    #[track_caller]
    fn assert_no_alarm(&mut self) {
        let TracePollResult { status, unreadable } = self.poll();
        assert_eq!((status, unreadable), (TraceCheckStatus::Clean, Vec::new()));
    }

    /// Polls once, expects an alarm and returns the name of the violated rule.
    #[track_caller]
    fn expect_alarm(&mut self) -> &'static str {
        match self.poll().status {
            TraceCheckStatus::Violation(alarm) => alarm.rule,
            status => panic!("{status:?}"),
        }
    }
}

fn trace_line(
    node: &str,
    (incarnation, seq): (u64, u64),
    mono_ns: u64,
    event: &serde_json::Value,
) -> String {
    let mut line = json!({"node": node, "incarnation": incarnation, "seq": seq, "mono_ns": mono_ns, "lamport": mono_ns});
    let fields = event.as_object().expect("an event is an object").clone();
    line.as_object_mut().expect("a line is an object").extend(fields);
    format!("{line}\n")
}

fn start_line(node: &str, incarnation: u64, mono_ns: u64) -> String {
    // A restarted node recovers the vote of its first incarnation.
    let (term, vote) = if incarnation == 1 { (0, None) } else { (1, Some("n1")) };
    let event = json!({
        "kind": "raft_start", "member": node, "term": term, "vote": vote, "base": [0, 0], "last": [0, 0], "commit": 0, "applied": 0,
        "state_hash": "0000000000000000", "members": ["n1", "n2", "n3"], "voters": ["n1", "n2", "n3"], "voters_old": null, "learners": [],
        "reads": "read-index", "sessions": true, "election_ms": 150, "heartbeat_ms": 30, "snapshot_every": 1000, "mono_offset_ns": 0,
    });
    trace_line(node, (incarnation, 0), mono_ns, &event)
}

fn vote_line(node: &str, event_id: (u64, u64), mono_ns: u64, candidate: &str) -> String {
    trace_line(node, event_id, mono_ns, &json!({"kind": "hard", "term": 1, "vote": candidate}))
}

#[test]
fn a_second_vote_is_reported_in_the_round_after_it_was_written() {
    let mut cluster = TraceWatchFixture::new();
    cluster.assert_no_alarm();
    cluster.append_trace("n2", &start_line("n2", 1, 10));
    cluster.append_trace("n2", &vote_line("n2", (1, 1), 20, "n1"));
    cluster.assert_no_alarm();
    cluster.append_trace("n2", &vote_line("n2", (1, 2), 30, "n3"));
    assert_eq!(cluster.expect_alarm(), "trace T2");
}

#[test]
fn an_event_stamped_after_the_start_of_a_round_waits_for_the_next() {
    let mut cluster = TraceWatchFixture::new();
    let lines = [
        start_line("n2", 1, 10),
        vote_line("n2", (1, 1), 20, "n1"),
        vote_line("n2", (1, 2), 101, "n3"),
    ];
    cluster.append_trace("n2", &lines.concat());
    cluster.assert_no_alarm();
    assert_eq!(cluster.rounds.rules.n_buffered_events(), 1);
    cluster.now_ns = 101;
    assert_eq!(cluster.expect_alarm(), "trace T2");
}

/// A partial line is a write in progress or was left by SIGKILL. A second vote whose line is
/// incomplete was never cast.
#[test]
fn a_partial_line_is_ignored_and_the_next_incarnation_is_still_checked() {
    let mut cluster = TraceWatchFixture::new();
    let complete = [start_line("n2", 1, 10), vote_line("n2", (1, 1), 20, "n1")].concat();
    let second = vote_line("n2", (1, 2), 30, "n3");
    for cut in 0..second.len() {
        let path = cluster.dir.path().join("n2");
        fs::write(&path, format!("{complete}{}", &second[..cut])).expect("the folder is ours");
        cluster.assert_no_alarm();
    }
    let next = [start_line("n2", 2, 40), vote_line("n2", (2, 1), 50, "n3")].concat();
    fs::write(cluster.dir.path().join("n2"), format!("{complete}{next}"))
        .expect("the folder is ours");
    assert_eq!(cluster.expect_alarm(), "trace T2", "both lives' votes are known");
}

#[test]
fn a_malformed_trace_is_reported_once_and_the_others_are_still_checked() {
    let mut cluster = TraceWatchFixture::new();
    cluster.append_trace("n1", &start_line("n1", 1, 10));
    cluster.append_trace("n1", "rubbish\n");
    cluster.append_trace("n2", &start_line("n2", 1, 10));
    let outcome = cluster.poll();
    assert_eq!(outcome.status, TraceCheckStatus::Clean);
    let expected = "cannot read the trace of n1: line 2: the line is not a valid trace event: \
         expected a JSON object";
    assert_eq!(outcome.unreadable, [expected]);
    cluster.append_trace("n1", "more rubbish\n");
    cluster.assert_no_alarm();
    cluster.append_trace(
        "n2",
        &[vote_line("n2", (1, 1), 20, "n1"), vote_line("n2", (1, 2), 30, "n3")].concat(),
    );
    assert_eq!(cluster.expect_alarm(), "trace T2");
}

#[test]
fn a_truncated_trace_is_reported_and_does_not_stop_the_run() {
    let mut cluster = TraceWatchFixture::new();
    cluster.append_trace("n1", &start_line("n1", 1, 10));
    cluster.assert_no_alarm();
    cluster.append_trace("n1", "");
    fs::write(cluster.dir.path().join("n1"), b"\n").expect("the folder is ours");
    let outcome = cluster.poll();
    assert_eq!(outcome.status, TraceCheckStatus::Clean);
    assert!(outcome.unreadable[0].contains("the file shrank to 1 bytes after"), "{outcome:?}");
}

#[test]
fn a_clock_that_goes_back_ends_the_watch() {
    let mut cluster = TraceWatchFixture::new();
    let lines = [
        start_line("n2", 1, 10),
        vote_line("n2", (1, 1), 20, "n1"),
        vote_line("n2", (1, 2), 15, "n3"),
    ];
    cluster.append_trace("n2", &lines.concat());
    let TraceCheckStatus::GivenUp(why) = cluster.poll().status else { panic!("it goes on") };
    let expected = "in the trace of n2, the node's clock went back by 5 ns at line 3";
    assert!(why.starts_with(expected), "{why}");
}

#[test]
fn events_stamped_in_the_far_future_do_not_exhaust_memory() {
    let mut cluster = TraceWatchFixture::with_queue_limit(2);
    let late = u64::MAX;
    cluster.append_trace(
        "n2",
        &[start_line("n2", 1, 10), vote_line("n2", (1, 1), late, "n1")].concat(),
    );
    cluster.assert_no_alarm();
    let more: String = (2..9).map(|seq| vote_line("n2", (1, seq), late, "n1")).collect();
    cluster.append_trace("n2", &more);
    let TraceCheckStatus::GivenUp(why) = cluster.poll().status else { panic!("it goes on") };
    assert_eq!(why, "more than 2 trace events are waiting to be checked");
}

#[test]
fn the_thread_records_a_violation_once_and_stops_the_run() {
    let (dir, recorder) = temp_recorder();
    let traces = TempDir::new().expect("tests may write to the temporary folder");
    let trace = traces.path().join("n1");
    let origin_ns = recorder.handle().clock().origin_ns();
    let lines = [
        start_line("n1", 1, origin_ns),
        vote_line("n1", (1, 1), origin_ns, "n1"),
        vote_line("n1", (1, 2), origin_ns, "n2"),
    ];
    fs::write(&trace, lines.concat()).expect("the folder is ours");
    let switch = StopSignal::new();
    let watch = RaftTraceMonitor::start(
        [("n1".to_owned(), trace)].into(),
        recorder.handle(),
        switch.clone(),
    )
    .expect("a thread can be started");
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let thrown = runtime.block_on(async {
        tokio::time::timeout(100 * ROUND_INTERVAL, switch.wait_for_stop()).await
    });
    watch.stop();
    recorder.close().expect("the file can be written");
    let Ok(RunStopReason::Violation(why)) = thrown else { panic!("{thrown:?}") };
    assert!(
        why.starts_with("trace T2: n1 voted twice in term 1: for n1 and for n2 (detected online, "),
        "{why}"
    );
    let marks: Vec<_> =
        read_events(&dir).into_iter().filter(|event| event.f == "violation").collect();
    let [mark] = &marks[..] else { panic!("{marks:?}") };
    assert_eq!(mark.value, json!({"operations": [], "completed_ns": 0, "rule": "trace T2"}));
}
