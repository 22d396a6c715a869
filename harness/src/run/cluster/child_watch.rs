//! Passes the exits of the nodes' child processes to their crash watches, and says when a fault
//! explains them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use anyhow::{Context, Result};
use squall_nemeses::process_exits::ProcessExitWatch;

use super::crash_watch::NodeCrashWatch;
use super::{NodeCluster, is_disk_full};
use crate::run::crashes::ExitCause;

/// How long after a custom fault's command the exit of a process that it has signalled may be seen.
const COMMAND_REACTION_NS: u64 = 500_000_000;

/// One thread polls for all nodes of the run, as long as any of them is running.
#[derive(Default)]
pub(super) struct ChildWatch(Arc<Mutex<ChildWatchState>>);

#[derive(Default)]
struct ChildWatchState {
    exits: ProcessExitWatch,
    /// By the PID of the node's init process.
    nodes: BTreeMap<u32, Weak<NodeCrashWatch>>,
    /// Nodes whose processes have yet to be found. That is too slow for the async runtime.
    new_init_pids: Vec<u32>,
    has_thread: bool,
}

impl ChildWatch {
    pub(super) fn add_node(&self, init_pid: u32, crashes: &Arc<NodeCrashWatch>) -> Result<()> {
        let mut state = lock(&self.0);
        state.nodes.insert(init_pid, Arc::downgrade(crashes));
        state.new_init_pids.push(init_pid);
        if !state.has_thread {
            let shared = Arc::clone(&self.0);
            std::thread::Builder::new()
                .name("child-watch".into())
                .spawn(move || poll_while_nodes_run(&shared))
                .context("cannot start a thread")?;
            state.has_thread = true;
        }
        Ok(())
    }

    /// Passes on the last exits of a node that has ended.
    pub(super) fn remove_node(&self, init_pid: u32) {
        let mut state = lock(&self.0);
        if state.nodes.contains_key(&init_pid) {
            state.new_init_pids.retain(|it| *it != init_pid);
            state.poll();
            state.nodes.remove(&init_pid);
            state.exits.remove_node(init_pid);
        }
    }
}

fn lock(state: &Mutex<ChildWatchState>) -> MutexGuard<'_, ChildWatchState> {
    state.lock().expect("no holder of this lock panics")
}

fn poll_while_nodes_run(shared: &Mutex<ChildWatchState>) {
    loop {
        let mut state = lock(shared);
        if state.nodes.is_empty() {
            state.has_thread = false;
            return;
        }
        let interval = state.poll();
        drop(state);
        std::thread::sleep(interval);
    }
}

impl ChildWatchState {
    /// Returns the time until the next poll.
    fn poll(&mut self) -> Duration {
        for init_pid in self.new_init_pids.drain(..) {
            self.exits.add_node(init_pid);
        }
        for exit in self.exits.poll() {
            if let Some(crashes) = self.nodes.get(&exit.init_pid).and_then(Weak::upgrade) {
                crashes.add_child_exit(exit);
            }
        }
        self.exits.interval()
    }
}

/// The crashes that a node's situation excuses, from the fewest to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CrashAllowance {
    Nothing,
    /// An abort without a report. The node is leaving, or a watchdog may be reacting to a pause.
    BareAbort,
    /// All but memory errors and failed assertions. The node is short of descriptors.
    GivingUp,
    Everything,
}

impl CrashAllowance {
    pub(super) fn excuses(self, cause: &ExitCause) -> bool {
        match self {
            CrashAllowance::Nothing => false,
            CrashAllowance::BareAbort => !cause.identity.is_bug(),
            CrashAllowance::GivingUp => !cause.identity.is_defect,
            CrashAllowance::Everything => true,
        }
    }
}

impl NodeCluster {
    /// Returns which crashes of the child processes of `node` are excused now.
    pub(super) fn crash_allowance(&self, node: &str) -> CrashAllowance {
        let now_ns = self.clock.now_ns();
        let process = self.with_state(node, |state| {
            let process = state.process.as_ref()?;
            let may_abort = process.exit_expected
                || process.is_being_removed
                || process.descriptor_shortage.is_just_resumed(now_ns);
            Some((process.is_hit_by_fault, may_abort))
        });
        let Some((is_hit_by_fault, may_abort)) = process else { return CrashAllowance::Everything };
        let is_signalled =
            *self.commands_end_ns.lock().expect("no holder of this lock panics") > now_ns;
        if is_hit_by_fault
            || is_signalled
            || self.is_disk_damaged(node)
            || self.has_killed_program(node)
            || is_disk_full(&self.node_resources(node).run_dir)
        {
            CrashAllowance::Everything
        } else if self.is_short_of_descriptors(node, now_ns) {
            CrashAllowance::GivingUp
        } else if may_abort {
            CrashAllowance::BareAbort
        } else {
            CrashAllowance::Nothing
        }
    }

    /// Awaits a custom fault's `command`, which may make any child process crash.
    pub(crate) async fn await_crashing_command<T>(&self, command: impl Future<Output = T>) -> T {
        let set_end =
            |end_ns| *self.commands_end_ns.lock().expect("no holder of this lock panics") = end_ns;
        set_end(u64::MAX);
        let result = command.await;
        set_end(self.clock.now_ns() + COMMAND_REACTION_NS);
        result
    }
}
