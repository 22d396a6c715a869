//! Records the crash reports in the output of one start of a node, and the reason for its exit.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use squall_checker::history::crashes::{CrashContext, CrashIdentity, NodeCrashEvent};
use squall_checker::history::mark::HarnessEvent;

use super::NodeCluster;
use crate::crashes::{CrashReport, CrashScanner, CrashSeverity, ExitCause, prepare_scanning};
use crate::secrets::hide;

/// The most reports that are recorded of one start, apart from that of its exit.
const REPORTS_MAX: usize = 10;

pub(super) struct NodeCrashWatch {
    cluster: Arc<NodeCluster>,
    node: String,
    state: Mutex<CrashWatchState>,
}

#[derive(Default)]
struct CrashWatchState {
    /// By the name of the program, which is empty if the node has only one.
    scanners: BTreeMap<String, CrashScanner>,
    /// The times of the lines that the node printed during the port probe.
    probe_ns: Option<Range<u64>>,
    n_recorded: usize,
}

impl NodeCrashWatch {
    pub(super) fn new(cluster: &Arc<NodeCluster>, node: &str) -> Arc<NodeCrashWatch> {
        prepare_scanning();
        let cluster = Arc::clone(cluster);
        Arc::new(NodeCrashWatch { cluster, node: node.to_owned(), state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, CrashWatchState> {
        self.state.lock().expect("no holder of this lock panics")
    }

    pub(super) fn read_line(&self, program: &str, line: &[u8]) {
        let now_ns = self.cluster.clock.now_ns();
        let mut state = self.state();
        if self.cluster.system.is_probing_port(&self.node) {
            state.probe_ns.get_or_insert(now_ns..now_ns).end = now_ns + 1;
        }
        let scanner = state.scanners.entry(program.to_owned()).or_default();
        if let Some(report) = scanner.read_line(now_ns, &hide(&String::from_utf8_lossy(line))) {
            self.record_printed(&mut state, &report);
        }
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
        let scanner = self.state().scanners.remove(program).unwrap_or_default();
        scanner.explain_exit(code, self.cluster.clock.now_ns())
    }

    pub(super) fn record_exit(&self, cause: ExitCause, context: CrashContext) {
        self.record(self.new_event(cause.identity, cause.began_ns, context));
    }

    fn record_printed(&self, state: &mut CrashWatchState, report: &CrashReport) {
        let is_of_probe = report.severity != CrashSeverity::Fatal
            && state.probe_ns.as_ref().is_some_and(|it| it.contains(&report.began_ns));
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

    fn new_event(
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

    fn record(&self, event: NodeCrashEvent) {
        self.cluster.history.record(HarnessEvent::CrashReport(event));
    }
}
