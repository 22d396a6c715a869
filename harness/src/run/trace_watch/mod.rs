//! Checks the Raft trace rules online: a thread tails every node's trace and stops the run at the
//! first violation.
//!
//! **Soundness.** Each round takes a timestamp, reads all trace files, and then checks events up to
//! that timestamp (`RaftRules::settle`). A node writes an event before it sends anything that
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
use squall_checker::escape::visible;
use squall_checker::history::mark::Finding;
use squall_checker::trace::Conditions;
use squall_checker::trace::raft::{Alarm, RaftRules};

use self::tail::Tail;
use super::lifeline::{Stop, StopSwitch};
use crate::run::record::{RecorderHandle, RunClock};

/// Interval between rounds, and so the delay in reporting a violation. A round costs a few system
/// calls per node.
const BEAT: Duration = Duration::from_millis(250);

/// Limit on events that are read but not yet checked (about 100 MiB). They pile up if the rules
/// fall behind or a node's clock is in the future.
const WAITING_MAX: usize = 1 << 20;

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
        switch: StopSwitch,
    ) -> std::io::Result<TraceWatch> {
        let stop = Arc::<AtomicBool>::default();
        let watcher = Watcher {
            rounds: Rounds::over(traces, WAITING_MAX),
            history,
            switch,
            stop: Arc::clone(&stop),
        };
        let thread =
            std::thread::Builder::new().name("trace watch".into()).spawn(move || watcher.run())?;
        Ok(TraceWatch { stop, thread: Some(thread) })
    }

    /// Stops and joins the thread, so that no finding can follow the history's end event.
    pub(super) fn end(mut self) {
        self.finish();
    }

    fn finish(&mut self) {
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
        self.finish();
    }
}

struct Watcher {
    rounds: Rounds,
    history: RecorderHandle,
    switch: StopSwitch,
    stop: Arc<AtomicBool>,
}

impl Watcher {
    fn run(mut self) {
        let clock = self.history.clock().clone();
        while !self.stop.load(Ordering::Relaxed) {
            let outcome = self.rounds.next(|| clock.origin_ns() + clock.now_ns());
            for unreadable in outcome.unreadable {
                self.say_not_checked(unreadable);
            }
            match outcome.word {
                Word::Nothing => {}
                // The first violation stops the run.
                Word::Alarm(alarm) => return self.report(&alarm, &clock),
                Word::GivenUp(why) => return self.give_up(why),
            }
            std::thread::park_timeout(BEAT);
        }
        tracing::info!(
            events = self.rounds.rules.n_events(),
            "finished checking the node traces online"
        );
    }

    fn report(&self, alarm: &Alarm, clock: &RunClock) {
        let completed_ns = alarm.mono_ns.saturating_sub(clock.origin_ns());
        let said_ns = self.history.finding(Finding::Violation {
            key: None,
            operations: Vec::new(),
            completed_ns,
            rule: Some(alarm.rule.to_owned()),
        });
        self.switch.stop(Stop::Violation(format!(
            "{}: {} (detected online, {} ms after the last trace event of the violation)",
            alarm.rule,
            visible(&alarm.message, MESSAGE_CHARS_MAX),
            said_ns.saturating_sub(completed_ns).div_ceil(1_000_000)
        )));
    }

    fn give_up(&self, why: String) {
        tracing::warn!(why, "the online checker for node traces stopped");
        crate::report::stdout::note(&format!(
            "the online checker for node traces stopped: {}; the traces will be checked at the \
             end of the run",
            visible(&why, MESSAGE_CHARS_MAX)
        ));
        self.say_not_checked(why);
    }

    fn say_not_checked(&self, reason: String) {
        self.history.finding(Finding::NotCheckedOnline { key: None, reason });
    }
}

/// The result of one round of online trace checking.
#[derive(Debug)]
struct Outcome {
    word: Word,
    /// An error message for each trace that became unreadable in this round.
    unreadable: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Word {
    Nothing,
    Alarm(Alarm),
    /// Checking cannot continue. The reason is in lower case, without a full stop.
    GivenUp(String),
}

/// Checks growing trace files round by round. The caller supplies the thread and the clock.
#[derive(Debug)]
struct Rounds {
    rules: RaftRules,
    /// Readers for the traces that are still readable, by node.
    tails: LiteMap<String, Tail>,
    piece: Vec<u8>,
    n_waiting_max: usize,
}

impl Rounds {
    fn over(traces: BTreeMap<String, PathBuf>, n_waiting_max: usize) -> Rounds {
        Rounds {
            rules: RaftRules::new(traces.keys().map(String::as_str)),
            tails: traces.into_iter().map(|(node, path)| (node, Tail::of(path))).collect(),
            piece: Vec::new(),
            n_waiting_max,
        }
    }

    /// Reads the new lines of every trace and checks the settled events. `mono_ns` reads the
    /// monotonic clock.
    fn next(&mut self, mono_ns: impl Fn() -> u64) -> Outcome {
        // Soundness requires this timestamp to precede all reads; see the module documentation.
        let drained_from_ns = mono_ns();
        let Rounds { rules, tails, piece, n_waiting_max } = self;
        for (node, tail) in tails.iter_mut() {
            let mut n_waiting = rules.n_waiting();
            let read = tail.read_on(piece, |lines| {
                if n_waiting <= *n_waiting_max {
                    rules.feed(node, lines);
                    n_waiting = rules.n_waiting();
                }
            });
            if n_waiting > *n_waiting_max {
                return self.fell_behind();
            }
            if let Err(error) = read {
                rules.fail(node, error);
            }
        }
        self.rules.settle(drained_from_ns);
        Outcome { word: self.word(), unreadable: self.leave_unreadable() }
    }

    fn fell_behind(&self) -> Outcome {
        let why =
            format!("more than {} trace events are waiting to be checked", self.n_waiting_max);
        Outcome { word: Word::GivenUp(why), unreadable: Vec::new() }
    }

    fn word(&self) -> Word {
        if let Some(alarm) = self.rules.alarm() {
            return Word::Alarm(alarm);
        }
        // While nodes run, the only possible doubts concern clocks, and without reliable clocks a
        // round cannot tell which events are settled.
        let doubt = self.rules.doubts(&Conditions::default()).into_iter().next();
        doubt.map_or(Word::Nothing, |doubt| {
            Word::GivenUp(format!("in the trace of {}, {}", doubt.node, doubt.reason))
        })
    }

    /// Stops tailing the traces that have errors and returns a message for each. The other traces
    /// are still checked.
    fn leave_unreadable(&mut self) -> Vec<String> {
        let left = self.rules.errors().filter(|(node, _)| self.tails.contains_key(*node));
        let left: Vec<(String, String)> = left
            .map(|(node, error)| {
                (node.to_owned(), format!("cannot read the trace of {node}: {error}"))
            })
            .collect();
        for (node, _) in &left {
            self.tails.remove(node);
        }
        left.into_iter().map(|(_, why)| why).collect()
    }
}

#[cfg(test)]
mod tests;
