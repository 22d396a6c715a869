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
use squall_checker::history::mark::HarnessFinding;
use squall_checker::trace::TraceConditions;
use squall_checker::trace::raft::{RaftAlarm, RaftRules};

use self::tail::TraceTail;
use super::lifeline::{RunStopReason, StopSignal};
use crate::run::record::{RecorderHandle, RunClock};

/// Interval between rounds, and so the delay in reporting a violation. A round costs a few system
/// calls per node.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// Limit on events that are read but not yet checked (about 100 MiB). They pile up if the rules
/// fall behind or a node's clock is in the future.
const BACKLOG_MAX: usize = 1 << 20;

/// Messages are truncated to this many characters when reported.
const MESSAGE_CHARS_MAX: usize = 200;

/// Handle to the thread that checks node traces online.
pub(super) struct TraceWatch {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl TraceWatch {
    /// Starts the thread. `traces` maps each node to its trace file.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(super) fn start(
        traces: BTreeMap<String, PathBuf>,
        history: RecorderHandle,
        stop_signal: StopSignal,
    ) -> std::io::Result<TraceWatch> {
        let stop = Arc::<AtomicBool>::default();
        let worker = TraceWatchWorker {
            checker: IncrementalTraceChecker::new(traces, BACKLOG_MAX),
            history,
            stop_signal,
            stop: Arc::clone(&stop),
        };
        let thread =
            std::thread::Builder::new().name("trace watch".into()).spawn(move || worker.run())?;
        Ok(TraceWatch { stop, thread: Some(thread) })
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

impl Drop for TraceWatch {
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
            let outcome = self.checker.run_round(|| clock.origin_ns() + clock.now_ns());
            for unreadable in outcome.unreadable {
                self.record_not_checked(unreadable);
            }
            match outcome.status {
                TraceRoundStatus::Clean => {}
                // The first violation stops the run.
                TraceRoundStatus::Violation(alarm) => return self.report_violation(&alarm, &clock),
                TraceRoundStatus::GivenUp(why) => return self.give_up(why),
            }
            std::thread::park_timeout(ROUND_INTERVAL);
        }
        tracing::info!(
            events = self.checker.rules.n_events(),
            "finished checking the node traces online"
        );
    }

    fn report_violation(&self, alarm: &RaftAlarm, clock: &RunClock) {
        let completed_ns = alarm.mono_ns.saturating_sub(clock.origin_ns());
        let reported_ns = self.history.finding(HarnessFinding::Violation {
            key: None,
            operations: Vec::new(),
            completed_ns,
            rule: Some(alarm.rule.to_owned()),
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
        crate::report::stdout::print_note(&format!(
            "the online checker for node traces stopped: {}; the traces will be checked at the \
             end of the run",
            printable(&why, MESSAGE_CHARS_MAX)
        ));
        self.record_not_checked(why);
    }

    fn record_not_checked(&self, reason: String) {
        self.history.finding(HarnessFinding::NotCheckedOnline { key: None, reason });
    }
}

/// The result of one round of online trace checking.
#[derive(Debug)]
struct TraceRoundResult {
    status: TraceRoundStatus,
    /// An error message for each trace that became unreadable in this round.
    unreadable: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum TraceRoundStatus {
    Clean,
    Violation(RaftAlarm),
    /// Checking cannot continue. The reason is in lower case, without a full stop.
    GivenUp(String),
}

/// Checks growing trace files round by round. The caller supplies the thread and the clock.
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

    /// Reads the new lines of every trace and checks the settled events. `mono_ns` reads the
    /// monotonic clock.
    fn run_round(&mut self, mono_ns: impl Fn() -> u64) -> TraceRoundResult {
        // Soundness requires this timestamp to precede all reads; see the module documentation.
        let drained_from_ns = mono_ns();
        let IncrementalTraceChecker { rules, tails, buffer, backlog_max } = self;
        for (node, tail) in tails.iter_mut() {
            let mut n_waiting = rules.n_waiting();
            let read = tail.read_new_lines(buffer, |lines| {
                if n_waiting <= *backlog_max {
                    rules.feed(node, lines);
                    n_waiting = rules.n_waiting();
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
        TraceRoundResult {
            status: self.current_status(),
            unreadable: self.drop_unreadable_traces(),
        }
    }

    fn backlog_overflow_result(&self) -> TraceRoundResult {
        let why = format!("more than {} trace events are waiting to be checked", self.backlog_max);
        TraceRoundResult { status: TraceRoundStatus::GivenUp(why), unreadable: Vec::new() }
    }

    fn current_status(&self) -> TraceRoundStatus {
        if let Some(alarm) = self.rules.alarm() {
            return TraceRoundStatus::Violation(alarm);
        }
        // While nodes run, the only possible doubts concern clocks, and without reliable clocks a
        // round cannot tell which events are settled.
        let doubt = self.rules.caveats(&TraceConditions::default()).into_iter().next();
        doubt.map_or(TraceRoundStatus::Clean, |doubt| {
            TraceRoundStatus::GivenUp(format!("in the trace of {}, {}", doubt.node, doubt.reason))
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
