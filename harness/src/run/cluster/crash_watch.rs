//! Records the crash reports in the output of one start of a node, and the crashes of its
//! processes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use squall_checker::history::crashes::{CrashContext, CrashIdentity, NodeCrashEvent};
use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::process_exits::ProcessExit;

use super::NodeCluster;
use super::child_watch::CrashAllowance;
use super::log::{OutputLine, to_text};
use crate::host::sandbox::launch::{describe_exit, shell_exit_code};
use crate::run::crashes::{CrashReport, CrashScanner, CrashSeverity, ExitCause, prepare_scanning};
use crate::support::secrets::hide;

/// The most reports that are recorded of one start, apart from that of its exit.
const REPORTS_MAX: usize = 10;

/// How long the output about a child's exit may take to arrive, through wrappers or from its
/// parent. If the node exits in that time, it has passed the child's crash on.
const CHILD_OUTPUT_DELAY_NS: u64 = 400_000_000;

pub(super) struct NodeCrashWatch {
    cluster: Arc<NodeCluster>,
    node: String,
    pub(super) started_ns: u64,
    state: Mutex<CrashWatchState>,
    /// The exits whose output has not been read yet. Adding one does not wait for the scanners.
    child_exits: Mutex<VecDeque<UncheckedExit>>,
}

#[derive(Default)]
struct CrashWatchState {
    /// By the name of the program, which is empty if the node has only one.
    scanners: BTreeMap<String, CrashScanner>,
    /// The times of the lines that the node printed during the port probe.
    probe_ns: Option<Range<u64>>,
    n_recorded: usize,
    /// The key of each recorded crash of a child, and whether it was excused.
    child_crashes: BTreeSet<(String, bool)>,
}

struct UncheckedExit {
    exit: ProcessExit,
    time_ns: u64,
    allowance: CrashAllowance,
}

impl NodeCrashWatch {
    pub(super) fn new(cluster: &Arc<NodeCluster>, node: &str) -> Arc<NodeCrashWatch> {
        prepare_scanning();
        Arc::new(NodeCrashWatch {
            cluster: Arc::clone(cluster),
            node: node.to_owned(),
            started_ns: cluster.clock.now_ns(),
            state: Mutex::default(),
            child_exits: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, CrashWatchState> {
        self.state.lock().expect("no holder of this lock panics")
    }

    fn child_exits(&self) -> MutexGuard<'_, VecDeque<UncheckedExit>> {
        self.child_exits.lock().expect("no holder of this lock panics")
    }

    /// Scans the `lines` that the node has printed up to `time_ns`.
    pub(super) fn read_lines(&self, time_ns: u64, lines: &[OutputLine<'_>]) {
        let mut state = self.state();
        if !lines.is_empty() && self.cluster.system.hosting().is_probing_port(&self.node) {
            state.probe_ns.get_or_insert(time_ns..time_ns).end = time_ns + 1;
        }
        for of_program in lines.chunk_by(|one, next| one.program == next.program) {
            let scanner = state.scanners.entry(of_program[0].program.to_owned()).or_default();
            let mut reports = Vec::new();
            for line in of_program {
                reports.append(&mut scanner.read_line(time_ns, &hide(&to_text(&line.text))));
            }
            for report in &reports {
                self.record_printed(&mut state, report);
            }
        }
        self.check_child_exits(&mut state, time_ns.saturating_sub(CHILD_OUTPUT_DELAY_NS));
    }

    pub(super) fn add_child_exit(&self, exit: ProcessExit) {
        if self.cluster.stopped_ns.get().is_none() {
            let allowance = self.cluster.crash_allowance(&self.node);
            let time_ns = self.cluster.clock.now_ns();
            self.child_exits().push_back(UncheckedExit { exit, time_ns, allowance });
        }
    }

    /// Records the crashes of children just before the node's exit, unless that is reported itself.
    pub(super) fn check_last_child_exits(&self) {
        self.check_child_exits(&mut self.state(), u64::MAX);
    }

    fn check_child_exits(&self, state: &mut CrashWatchState, until_ns: u64) {
        loop {
            let mut exits = self.child_exits();
            let n_due = usize::from(exits.front().is_some_and(|it| it.time_ns <= until_ns));
            let Some(child) = exits.drain(..n_due).next() else { return };
            drop(exits);
            self.check_child_exit(state, &child);
        }
    }

    fn check_child_exit(&self, state: &mut CrashWatchState, child: &UncheckedExit) {
        // A node that has printed nothing has no scanner yet.
        state.scanners.entry(String::new()).or_default();
        let causes = state.scanners.values();
        let causes = causes.filter_map(|it| it.explain_child_exit(&child.exit, child.time_ns));
        let Some(cause) = causes.max_by_key(|it| it.has_died_of_report) else { return };
        let is_excused = child.allowance.excuses(&cause);
        if state.child_crashes.len() >= 2 * REPORTS_MAX
            || !state.child_crashes.insert((cause.identity.key.clone(), is_excused))
        {
            return;
        }
        let context = if is_excused { CrashContext::ExcusedChild } else { CrashContext::Child };
        let mut event = self.new_event(cause.identity.clone(), cause.began_ns, context);
        event.trial_request = self.cluster.unanswered_trial(&self.node).map(|it| it.to_string());
        event.status =
            child.exit.status.map(shell_exit_code).map(describe_exit).unwrap_or_default();
        event.log_tail = cause.lines;
        self.record(event);
    }

    /// Records the last reports, once the node's output has ended.
    pub(super) fn finish(&self) {
        let mut state = self.state();
        for report in Vec::from_iter(state.scanners.values_mut().filter_map(CrashScanner::finish)) {
            self.record_printed(&mut state, &report);
        }
    }

    /// Says why `program`, and with it the node, has exited with `code`.
    pub(super) fn explain_exit(&self, program: &str, code: i32) -> ExitCause {
        let mut state = self.state();
        let scanner = state.scanners.entry(program.to_owned()).or_default();
        scanner.explain_exit(code, self.cluster.clock.now_ns())
    }

    fn record_printed(&self, state: &mut CrashWatchState, report: &CrashReport) {
        let is_of_probe = report.severity != CrashSeverity::Fatal
            && state.probe_ns.as_ref().is_some_and(|it| it.contains(&report.began_ns));
        let is_of_probe = is_of_probe || self.cluster.is_output_excused(report.began_ns);
        let is_routine = report.severity == CrashSeverity::Logged || report.is_about_connection();
        // When the run ends, a node may see its peers die before it is killed itself.
        let is_late = self.cluster.stopped_ns.get().is_some_and(|it| report.began_ns >= *it);
        if is_of_probe {
            state.scanners.values_mut().for_each(|scanner| scanner.dismiss(report));
        } else if is_routine || is_late {
            return;
        }
        // Fatal reports have a share of their own.
        let limit = REPORTS_MAX * if report.severity == CrashSeverity::Fatal { 2 } else { 1 };
        if state.n_recorded < limit {
            state.n_recorded += 1;
            let context = if is_of_probe { CrashContext::PortProbe } else { CrashContext::Printed };
            let mut event = self.new_event(report.identity(), report.began_ns, context);
            event.pattern = report.pattern();
            self.record(event);
        }
    }

    pub(super) fn new_event(
        &self,
        crash: CrashIdentity,
        began_ns: u64,
        context: CrashContext,
    ) -> NodeCrashEvent {
        let mut event = NodeCrashEvent::default();
        event.node.clone_from(&self.node);
        event.crash = crash;
        event.began_ns = began_ns;
        event.context = context;
        event
    }

    pub(super) fn record(&self, event: NodeCrashEvent) {
        self.cluster.history.record(HarnessEvent::CrashReport(event));
    }
}
