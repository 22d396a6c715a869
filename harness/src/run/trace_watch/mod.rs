//! Checks the Raft trace rules online: a thread tails every node's trace and stops the run at the
//! first violation.
//!
//! **Soundness.** Each round takes a timestamp, reads all trace files, and then checks events up to
//! that timestamp (`RaftRules::check_until`). A node writes an event before it sends anything that
//! depends on it, so the round has read every cause of the events that it checks. A node that is
//! paused or killed between timestamping and writing an event has sent nothing, so no checked event
//! depends on the missing line. This requires the nodes' clocks to agree; otherwise the online
//! check gives up. Rules that depend on the absence of an event are left to the final check.

mod tail;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use litemap::LiteMap;
use squall_checker::escape::printable;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::trace::TraceCheckRunInfo;
use squall_checker::trace::raft::{LiveRaftViolation, RaftRules};

use self::tail::TraceTail;
use super::lifeline::{RunStopReason, StopSignal};
use crate::run::record::{RecorderHandle, RunClock};

/// Interval at which new trace lines are read and checked, and so the delay in reporting a
/// violation. Each check costs a few system calls per node.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum number of trace events that have been read but not yet checked (about 100 MiB). Events
/// pile up if checking is too slow, or if a node's clock is in the future.
const BACKLOG_MAX: usize = 1 << 20;

/// Messages are truncated to this many characters when reported.
const MESSAGE_CHARS_MAX: usize = 200;

/// Handle to the thread that checks the nodes' Raft traces while the test is running.
pub(super) struct RaftTraceMonitor {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl RaftTraceMonitor {
    /// Starts the thread. `trace_files` maps each node to its trace file.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(super) fn start(
        trace_files: BTreeMap<String, PathBuf>,
        recorder: RecorderHandle,
        stop_signal: StopSignal,
    ) -> std::io::Result<RaftTraceMonitor> {
        let stop = Arc::<AtomicBool>::default();
        let worker = TraceWatchWorker {
            checker: IncrementalTraceChecker::new(trace_files, BACKLOG_MAX),
            history: recorder,
            stop_signal,
            stop: Arc::clone(&stop),
        };
        let thread =
            std::thread::Builder::new().name("trace watch".into()).spawn(move || worker.run())?;
        Ok(RaftTraceMonitor { stop, thread: Some(thread) })
    }

    /// Stops and joins the thread, so that no finding can follow the history's end event.
    pub(super) fn stop(mut self) {
        self.join_thread();
    }

    fn join_thread(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        self.stop.store(true, Ordering::Relaxed);
        thread.thread().unpark();
        if thread.join().is_err() {
            tracing::error!("the online checker for node traces panicked");
        }
    }
}

impl Drop for RaftTraceMonitor {
    fn drop(&mut self) {
        self.join_thread();
    }
}

struct TraceWatchWorker {
    checker: IncrementalTraceChecker,
    history: RecorderHandle,
    stop_signal: StopSignal,
    stop: Arc<AtomicBool>,
}

impl TraceWatchWorker {
    fn run(mut self) {
        let clock = self.history.clock().clone();
        while !self.stop.load(Ordering::Relaxed) {
            let outcome = self.checker.check_new_lines(|| clock.origin_ns() + clock.now_ns());
            for unreadable in outcome.unreadable {
                self.record_not_checked(unreadable);
            }
            match outcome.status {
                TraceCheckStatus::Clean => {}
                // The first violation stops the run.
                TraceCheckStatus::Violation(alarm) => return self.report_violation(&alarm, &clock),
                TraceCheckStatus::GivenUp(why) => return self.give_up(why),
            }
            std::thread::park_timeout(ROUND_INTERVAL);
        }
        tracing::info!(
            events = self.checker.rules.n_events(),
            "finished checking the node traces online"
        );
    }

    fn report_violation(&self, alarm: &LiveRaftViolation, clock: &RunClock) {
        let completed_ns = alarm.mono_ns.saturating_sub(clock.origin_ns());
        let reported_ns = self.history.record(HarnessEvent::Violation {
            key: None,
            operations: Vec::new(),
            completed_ns,
            rule: Some(alarm.rule.into()),
        });
        self.stop_signal.stop(RunStopReason::Violation(format!(
            "{}: {} (detected online, {} ms after the last trace event of the violation)",
            alarm.rule,
            printable(&alarm.message, MESSAGE_CHARS_MAX),
            reported_ns.saturating_sub(completed_ns).div_ceil(1_000_000)
        )));
    }

    fn give_up(&self, why: String) {
        tracing::warn!(why, "the online checker for node traces stopped");
        crate::support::console::stdout::print_note(&format!(
            "the online checker for node traces stopped: {}; the traces will be checked at the \
             end of the run",
            printable(&why, MESSAGE_CHARS_MAX)
        ));
        self.record_not_checked(why);
    }

    fn record_not_checked(&self, reason: String) {
        self.history.record(HarnessEvent::NotCheckedOnline { key: None, reason });
    }
}

/// The result of checking the lines that were added to the traces since the last poll.
#[derive(Debug)]
struct TracePollResult {
    status: TraceCheckStatus,
    /// An error message for each trace that became unreadable in this round.
    unreadable: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum TraceCheckStatus {
    Clean,
    Violation(LiveRaftViolation),
    /// Online checking has stopped for the given reason, which is in lower case and without a full
    /// stop.
    GivenUp(String),
}

/// Checks the nodes' trace files while they grow. Each poll reads and checks the new lines. It has
/// no thread or clock of its own.
#[derive(Debug)]
struct IncrementalTraceChecker {
    rules: RaftRules,
    /// Readers for the traces that are still readable, by node.
    tails: LiteMap<String, TraceTail>,
    buffer: Vec<u8>,
    backlog_max: usize,
}

impl IncrementalTraceChecker {
    fn new(traces: BTreeMap<String, PathBuf>, backlog_max: usize) -> IncrementalTraceChecker {
        IncrementalTraceChecker {
            rules: RaftRules::new(traces.keys().map(String::as_str)),
            tails: traces.into_iter().map(|(node, path)| (node, TraceTail::new(path))).collect(),
            buffer: Vec::new(),
            backlog_max,
        }
    }

    /// Reads the new lines of every trace, and checks the events up to the time at which this call
    /// began. `mono_ns` reads the monotonic clock.
    fn check_new_lines(&mut self, mono_ns: impl Fn() -> u64) -> TracePollResult {
        // Soundness requires this timestamp to precede all reads; see the module documentation.
        let drained_from_ns = mono_ns();
        let IncrementalTraceChecker { rules, tails, buffer, backlog_max } = self;
        for (node, tail) in tails.iter_mut() {
            let mut n_waiting = rules.n_buffered_events();
            let read = tail.read_new_lines(buffer, |lines| {
                if n_waiting <= *backlog_max {
                    rules.feed(node, lines);
                    n_waiting = rules.n_buffered_events();
                }
            });
            if n_waiting > *backlog_max {
                return self.backlog_overflow_result();
            }
            if let Err(error) = read {
                rules.record_io_error(node, error);
            }
        }
        self.rules.check_until(drained_from_ns);
        TracePollResult { status: self.check_status(), unreadable: self.drop_unreadable_traces() }
    }

    fn backlog_overflow_result(&self) -> TracePollResult {
        let why = format!("more than {} trace events are waiting to be checked", self.backlog_max);
        TracePollResult { status: TraceCheckStatus::GivenUp(why), unreadable: Vec::new() }
    }

    fn check_status(&self) -> TraceCheckStatus {
        if let Some(alarm) = self.rules.alarm() {
            return TraceCheckStatus::Violation(alarm);
        }
        // While nodes run, the only possible doubts concern clocks, and without reliable clocks a
        // round cannot tell which events are settled.
        let doubt = self.rules.caveats(&TraceCheckRunInfo::default()).into_iter().next();
        doubt.map_or(TraceCheckStatus::Clean, |doubt| {
            TraceCheckStatus::GivenUp(format!("in the trace of {}, {}", doubt.node, doubt.reason))
        })
    }

    /// Stops tailing the traces that have errors and returns a message for each. The other traces
    /// are still checked.
    fn drop_unreadable_traces(&mut self) -> Vec<String> {
        let failed = self.rules.errors().filter(|(node, _)| self.tails.contains_key(*node));
        let failed: Vec<(String, String)> = failed
            .map(|(node, error)| {
                (node.to_owned(), format!("cannot read the trace of {node}: {error}"))
            })
            .collect();
        for (node, _) in &failed {
            self.tails.remove(node);
        }
        failed.into_iter().map(|(_, why)| why).collect()
    }
}

#[cfg(test)]
mod tests;
