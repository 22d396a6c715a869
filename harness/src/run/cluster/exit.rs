//! Waits for the exit of a node, decides whether it is a crash, and records it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::crashes::{CrashContext, NodeCrashEvent};
use squall_checker::history::mark::HarnessEvent;
use tokio::process::Child;
use tokio::sync::oneshot;

use super::NodeCluster;
use super::crash_watch::NodeCrashWatch;
use super::node_state::NodeProcess;
use super::services::ServiceState;
use crate::host::sandbox::exec;
use crate::host::sandbox::launch::describe_exit;
use crate::run::crashes::ExitCause;
use crate::stores::JoinMode;
use crate::stores::trials::TrialRequest;

/// Free disk space below which the run stops: less than a second of history and traces.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// Time allowed for the rest of a node's output. It ends with the node, unless a process that has
/// escaped holds the pipe.
const LOG_END_TIMEOUT: Duration = Duration::from_secs(20);

/// One start of a node.
pub(super) struct SupervisedNode {
    pub(super) name: String,
    pub(super) launcher: Child,
    pub(super) init_pid: u32,
    pub(super) log_end: oneshot::Receiver<()>,
    pub(super) crashes: Arc<NodeCrashWatch>,
}

/// How the first process of a node has ended.
struct NodeEnding<'a> {
    node: &'a str,
    crashes: &'a NodeCrashWatch,
    code: i32,
    status: String,
    cause: ExitCause,
    lacked_descriptors: bool,
    /// Whether a joining node is started again.
    is_join_retried: bool,
    trial_request: Option<String>,
}

impl NodeEnding<'_> {
    fn to_event(&self, context: CrashContext) -> NodeCrashEvent {
        let mut event =
            self.crashes.new_event(self.cause.identity.clone(), self.cause.began_ns, context);
        event.trial_request.clone_from(&self.trial_request);
        event
    }

    /// Returns whether it has died of a bug that no `fd` fault explains.
    fn is_bug(&self) -> bool {
        self.cause.is_abort && self.cause.identity.is_bug() && !self.lacked_descriptors
    }
}

impl NodeCluster {
    pub(super) async fn supervise(self: Arc<Self>, mut supervised: SupervisedNode) {
        let node = &supervised.name;
        let crashes = &supervised.crashes;
        let code = supervised.launcher.wait().await.ok().and_then(|status| status.code());
        exec::unregister_node(node);
        self.child_watch.remove_node(supervised.init_pid);
        self.end_assertions(node);
        // The launcher passes the node's status on as its exit code. If the launcher itself was
        // killed, the node's status is unknown.
        let Some(code) = code else {
            self.failure.send_replace(Some(format!("the launcher process of {node} was killed")));
            self.with_state(node, |state| state.process = None);
            return;
        };
        // The reason for the exit comes last in the output.
        let _ = tokio::time::timeout(LOG_END_TIMEOUT, supervised.log_end).await;
        crashes.finish();
        let ending = self.describe_ending(node, crashes, code);
        let (process, service) = self.remove_process(&ending);
        let is_reported = match process {
            // `stop_all` has removed the process, so this exit is not recorded.
            None => false,
            Some(process) if self.handle_service_exit(node, service) => {
                self.record_service_exit(&ending, &process, service)
            }
            Some(process) => self.record_exit(&ending, &process, service),
        };
        if !is_reported {
            crashes.check_last_child_exits();
        }
    }

    fn describe_ending<'a>(
        &self,
        node: &'a str,
        crashes: &'a NodeCrashWatch,
        code: i32,
    ) -> NodeEnding<'a> {
        let program = self.take_crashed_program(node);
        let cause = crashes.explain_exit(program.as_deref().unwrap_or_default(), code);
        let mut status = match program {
            Some(program) => format!("{} in the program `{program}`", describe_exit(code)),
            None => describe_exit(code),
        };
        let lacked_descriptors = self.does_descriptor_shortage_explain(node, code, &cause);
        if lacked_descriptors {
            status += " during or just after an `fd` fault";
        }
        let trial_request = self.find_fatal_trial(node, &cause);
        let is_join_retried = (1..126).contains(&code)
            && !cause.identity.is_defect
            && self.may_have_failed_to_join(node, &self.with_state(node, |it| it.service));
        NodeEnding {
            node,
            crashes,
            code,
            status,
            cause,
            lacked_descriptors,
            is_join_retried,
            trial_request,
        }
    }

    /// Notes the exit in the node's state, and decides on a restart.
    fn remove_process(&self, ending: &NodeEnding<'_>) -> (Option<NodeProcess>, ServiceState) {
        let policy = self.service(ending.node);
        let may_fail = self.history.has_recorded_fault() && !ending.is_bug();
        self.with_state(ending.node, |state| {
            state.exit_status = Some(ending.status.clone());
            state.service.exit_code = Some(ending.code);
            if let Some(process) = &state.process {
                if let Some(policy) = policy {
                    state.service.record_exit(policy, (process, ending.code), may_fail);
                }
                let is_unrequested = !process.exit_expected && !process.is_being_removed;
                state.service.is_restart_due |=
                    is_unrequested && (ending.is_join_retried || ending.lacked_descriptors);
            }
            (state.process.take(), state.service)
        })
    }

    /// Records an exit that the rules of a service allow or report. Returns whether it is reported.
    fn record_service_exit(
        &self,
        ending: &NodeEnding<'_>,
        process: &NodeProcess,
        state: ServiceState,
    ) -> bool {
        let is_optional = self.service(ending.node).is_some_and(|it| it.is_optional());
        let is_crash =
            (state.is_restart_due || is_optional) && ending.is_bug() && !process.is_hit_by_fault;
        let context = if is_crash { CrashContext::Survived } else { CrashContext::Exit };
        self.record_cause(ending, context);
        is_crash || self.failure.borrow().is_some()
    }

    /// Returns whether the exit is a crash.
    fn record_exit(
        &self,
        ending: &NodeEnding<'_>,
        process: &NodeProcess,
        state: ServiceState,
    ) -> bool {
        let NodeEnding { node, cause, .. } = ending;
        // A request to remove the node may take effect long after Squall has given up on it.
        let may_have_left = ending.code == 0
            && self.system.membership().joining() == JoinMode::Announced
            && self.with_state(node, |it| it.had_membership_change_request());
        let may_exit = process.exit_expected || process.is_being_removed || may_have_left;
        if may_have_left && !process.is_hit_by_fault {
            self.with_state(node, |it| it.mark_removal_uncertain());
        }
        let is_removal = may_exit && !process.is_hit_by_fault && !self.is_disk_damaged(node);
        let is_requested = may_exit && !(is_removal && ending.is_bug());
        // Nodes share the disk with the history. An exit caused by a full disk is not the system's
        // fault.
        let is_disk_full = !is_requested && is_disk_full(&self.node_resources(node).run_dir);
        let is_joining =
            ending.is_join_retried && !may_exit && !ending.lacked_descriptors && !is_disk_full;
        let context = if is_removal {
            CrashContext::Removal
        } else if ending.lacked_descriptors {
            CrashContext::Shortage
        } else if !is_joining {
            CrashContext::Exit
        } else if cause.may_be_failed_join() {
            CrashContext::FailedJoin
        } else {
            CrashContext::Survived
        };
        if cause.is_abort || !may_exit {
            self.record_cause(ending, context);
        }
        let expected = is_requested || is_disk_full || state.is_restart_due;
        let mut status = ending.status.clone();
        if is_disk_full {
            status += ", because the disk that holds the run directory is full";
        }
        self.history.record(HarnessEvent::Exit {
            log_tail: if expected { Vec::new() } else { self.log_tail(node) },
            node: (*node).to_owned(),
            expected,
            status,
        });
        if !expected {
            self.has_crashed.send_replace(true);
        }
        !expected || context == CrashContext::Survived
    }

    fn record_cause(&self, ending: &NodeEnding<'_>, context: CrashContext) {
        let mut event = ending.to_event(context);
        if matches!(context, CrashContext::FailedJoin | CrashContext::Survived) {
            event.status.clone_from(&ending.status);
            event.log_tail = self.log_tail(ending.node);
            event.started_ns = Some(ending.crashes.started_ns);
        }
        ending.crashes.record(event);
    }

    /// Returns the request of the opening exchange of which `node` has just died.
    ///
    /// A node with a wrong flag may also exit while it has a request. So the process must have left
    /// a request of its own unanswered, or have printed a crash report after any node got one.
    fn find_fatal_trial(&self, node: &str, cause: &ExitCause) -> Option<String> {
        let trial = if cause.is_abort && !cause.is_about_joining {
            self.unanswered_trial(node).or_else(|| self.recent_trials().pop())
        } else if cause.is_abort || !cause.is_about_joining {
            self.unanswered_trial(node)
        } else {
            None
        };
        trial.map(|it| it.to_string())
    }

    /// Records that no later exit is due to the opening exchange.
    pub(crate) fn end_opening_exchange(&self) {
        self.has_ended_trials.get_or_init(|| ());
    }

    /// Makes the errors that the nodes log at these times no violation.
    pub(crate) fn excuse_output(&self, times_ns: std::ops::Range<u64>) {
        *self.excused_output_ns.lock().expect("no holder of this lock panics") = times_ns;
    }

    pub(super) fn is_output_excused(&self, time_ns: u64) -> bool {
        self.excused_output_ns.lock().expect("no holder of this lock panics").contains(&time_ns)
    }

    fn recent_trials(&self) -> Vec<TrialRequest> {
        if self.has_ended_trials.get().is_some() {
            Vec::new()
        } else {
            self.system.client_setup().recent_trials()
        }
    }

    pub(super) fn unanswered_trial(&self, node: &str) -> Option<TrialRequest> {
        self.recent_trials().into_iter().rfind(|it| it.node == node && !it.is_answered)
    }
}

/// Returns whether the file system of `dir` has too little free space for the run to continue.
pub(crate) fn is_disk_full(dir: &Path) -> bool {
    let Ok(disk) = rustix::fs::statvfs(dir) else { return false };
    // A file system without a limit on inodes reports a total of 0.
    let lacks_inodes = disk.f_files > 0 && disk.f_favail == 0;
    lacks_inodes || disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN
}
