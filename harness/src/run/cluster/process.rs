//! Starts and stops node processes, and tracks which of their exits are expected.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::disk::SimulatedDisk;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Command;

use super::NodeCluster;
use super::crash_watch::NodeCrashWatch;
use super::descriptor_shortage::DescriptorShortage;
use super::exit::SupervisedNode;
use super::log::LogPump;
use super::node_state::{NodeLifecycleState, NodeProcess};
use crate::host::sandbox::exec;
use crate::host::sandbox::exposed::paths_to_expose;
use crate::host::sandbox::launch::LaunchSpec;
use crate::host::sandbox::runtime_dir;
use crate::host::sandbox::unconfined::network::route_peers;
use crate::support::deadline::await_with_deadline;
use crate::support::tasks;

/// Environment variable that gives a built-in node its start number. Starts are numbered from 1
/// across all nodes of the run, and seed the node's Lamport clock (see node/src/lamport.rs).
const START_NUMBER_ENV_VAR: &str = "SQUALL_START";

/// Time allowed for the launcher to report the node's init process. Only a broken sandbox exceeds
/// it.
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Time allowed for copying the output of a start that has failed.
const LOG_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

impl NodeCluster {
    /// Starts a node that is not running.
    ///
    /// # Errors
    /// If the process cannot be started. The message includes the output of the process that sets
    /// up the node's sandbox.
    pub(crate) async fn start(self: &Arc<Self>, node: &str) -> Result<()> {
        let _turn = self.node_resources(node).starting.lock().await;
        match self.is_running(node) {
            true if self.with_state(node, |node| node.service.is_restarted) => Ok(()),
            true => bail!("{node} is already running"),
            false => self.launch(node, false).await,
        }
    }

    /// Starts the process of `node`, whose lock `starting` the caller holds.
    pub(super) async fn launch(self: &Arc<Self>, node: &str, is_by_policy: bool) -> Result<()> {
        if self.has_run(node) {
            self.mark_restarting(node);
        }
        let slot = self.node_resources(node);
        let member = self.member(node);
        self.create_program_dir(node)?;
        self.begin_assertions(node)?;
        let mut command = self.start_command(member);
        route_peers(node, &mut command)?;
        let nth = self.n_starts.fetch_add(1, Ordering::Relaxed) + 1;
        // Nodes that write traces use this number in their event timestamps.
        if self.system.traces() {
            command.env.insert(START_NUMBER_ENV_VAR.to_owned(), nth.to_string());
        }
        let launch = LaunchSpec {
            node: node.to_owned(),
            namespace: slot.namespace.clone(),
            run_folder: slot.run_dir.clone(),
            folder: slot.dir.clone(),
            doors: slot.group.procs_files(),
            command,
            reachable: paths_to_expose(self.binaries()),
            disk: self.disks.as_ref().and_then(|disks| disks.mount_spec(node)).cloned(),
            clock: self
                .clocks()
                .filter(|_| !self.is_auxiliary(node))
                .map(|clocks| clocks.launch_settings(node)),
        };
        let mut child = Command::from(launch.command()?)
            .spawn()
            .with_context(|| format!("cannot launch {node}"))?;
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        let crashes = NodeCrashWatch::new(self, node);
        let pump = self.log_pump(node, &crashes);
        let log_end = pump
            .start(File::from(stderr.into_owned_fd()?))
            .with_context(|| format!("cannot read the output of {node}"))?;
        let mut output = BufReader::new(stdout.take(64)).lines();
        let limit = AdaptiveDeadline::for_processes(LAUNCH_TIMEOUT, child.id());
        let reported = await_with_deadline(&limit, async {
            let init_pid =
                output.next_line().await.ok()??.strip_prefix("init ")?.parse::<u32>().ok()?;
            (output.next_line().await.ok()?? == "started").then_some(init_pid)
        });
        let reported = reported.await;
        let is_late = reported.is_none();
        let Some(init_pid) = reported.flatten() else {
            // A failure before the node's program runs is a harness error, not a bug in the system.
            let _ = child.kill().await;
            let _ = tokio::time::timeout(LOG_DRAIN_TIMEOUT, log_end).await;
            let why = match (self.log_tail(node).join("; "), is_late) {
                (output, false) => output,
                (output, true) => format!(
                    "the node did not start within {} s; the machine may be overloaded. {output}",
                    LAUNCH_TIMEOUT.as_secs()
                ),
            };
            bail!("cannot start {node}: {why}");
        };
        exec::register_node(node, init_pid)?;
        let exit_expected = self.is_exit_allowed(node);
        // The built-in stores have one process. The drivers judge those of a workload.
        let is_workload = self.service(node).is_some_and(|it| it.is_workload);
        let watches_children = launch.command.program != runtime_dir::squall() && !is_workload;
        if watches_children {
            self.child_watch.add_node(init_pid, &crashes)?;
        }
        let supervised =
            SupervisedNode { name: node.to_owned(), launcher: child, init_pid, log_end, crashes };
        // Hold the lock, so that the process is stored before the watcher can remove it on exit.
        self.with_state(node, |state| {
            let watcher = tasks::spawn(Arc::clone(self).supervise(supervised));
            state.has_run = true;
            state.is_shut_down = false;
            state.service.record_start();
            state.service.is_restarted = is_by_policy;
            if !is_by_policy {
                state.service.requested_at = state.service.started_at;
            }
            state.process = Some(NodeProcess {
                init_pid,
                exit_expected,
                is_hit_by_fault: false,
                is_being_removed: false,
                descriptor_shortage: DescriptorShortage::default(),
                watcher,
            });
        });
        Ok(())
    }

    fn log_pump(self: &Arc<Self>, node: &str, crashes: &Arc<NodeCrashWatch>) -> LogPump {
        let slot = self.node_resources(node);
        // What the previous process wrote says nothing about how this one ends.
        slot.tail.lock().expect("no holder of this lock panics").clear();
        let cluster = Arc::clone(self);
        let crashes = Arc::clone(crashes);
        let name = node.to_owned();
        LogPump {
            log: slot.log.clone(),
            programs: self.program_files(node),
            tail: Arc::clone(&slot.tail),
            clock: self.clock.clone(),
            on_lines: Box::new(move |time_ns, lines| {
                for line in lines {
                    cluster.scan_log_line(&name, line.program, &line.text);
                }
                crashes.read_lines(time_ns, lines);
            }),
        }
    }

    /// Returns the binaries needed by all program versions in this run.
    fn binaries(&self) -> Vec<PathBuf> {
        let old = self.program_versions().map(|versions| versions.old.binaries());
        self.system.binaries().into_iter().chain(old.into_iter().flatten()).collect()
    }

    /// Records that a fault is about to kill the node or may make it exit. The exit is then not
    /// reported as a crash, and only the fault's heal starts the node again.
    pub(crate) fn expect_exit(&self, node: &str) {
        self.with_state(node, |node| {
            node.service.is_restart_due = false;
            if let Some(process) = &mut node.process {
                process.exit_expected = true;
                process.is_hit_by_fault = true;
            }
        });
    }

    /// Returns whether a fault is about to kill the node, or may make it exit.
    pub(crate) fn is_exit_expected(&self, node: &str) -> bool {
        self.with_state(node, |node| node.process.as_ref().is_some_and(|it| it.exit_expected))
    }

    /// Sets whether the node is being removed from the cluster. Some systems shut a removed node
    /// down, so its exit is then not reported as a crash. Pass `false` once the removal has
    /// definitely failed.
    pub(crate) fn expect_departure(&self, node: &str, is_being_removed: bool) {
        self.update_process(node, |process| process.is_being_removed = is_being_removed);
    }

    /// Records that no request to change this node's membership can still take effect. From now on,
    /// an exit of the node counts as a crash again.
    pub(crate) fn mark_membership_change_finished(&self, node: &str) {
        self.with_state(node, |node| node.mark_removal_settled());
        let may_exit = self.is_exit_allowed(node);
        self.update_process(node, |process| {
            process.is_being_removed = false;
            process.exit_expected = may_exit || process.is_hit_by_fault;
        });
    }

    /// Undoes [`NodeCluster::expect_exit`], so that an exit of the node counts as a crash again.
    /// The node may still exit if its disk is corrupted or if it may have been removed from the
    /// cluster.
    pub(crate) fn expect_no_exit(&self, node: &str) {
        let may_exit = self.is_exit_allowed(node);
        self.update_process(node, |process| {
            process.exit_expected = may_exit;
            process.is_hit_by_fault = false;
        });
    }

    pub(super) fn update_process(&self, node: &str, change: impl FnOnce(&mut NodeProcess)) {
        self.with_state(node, |node| node.process.as_mut().map(change));
    }

    /// Returns whether the node may exit without that counting as a crash: its disk is permanently
    /// corrupted, or it may be outside the cluster.
    pub(crate) fn is_exit_allowed(&self, node: &str) -> bool {
        self.is_disk_damaged(node) || self.with_state(node, |node| node.may_not_be_a_member())
    }

    /// Returns whether the node's disk is permanently damaged.
    pub(super) fn is_disk_damaged(&self, node: &str) -> bool {
        self.disk(node).is_some_and(SimulatedDisk::is_damaged)
    }

    /// Waits until a node's process has exited and the exit is recorded.
    ///
    /// # Errors
    /// If the process is still running after `timeout`.
    pub(crate) async fn wait_for_exit(&self, node: &str, timeout: Duration) -> Result<()> {
        let limit = AdaptiveDeadline::for_processes(timeout, self.target(node).init_pid);
        while self.is_running(node) {
            if limit.is_over() {
                bail!("{node} is still running {} ms after it was killed", timeout.as_millis());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Kills every node and waits for the processes to exit. These exits are not recorded as
    /// findings.
    pub(crate) async fn stop_all(&self) {
        self.stopped_ns.get_or_init(|| self.clock.now_ns());
        self.stop_log_scan();
        // Removing a process from the node's state keeps its exit from being recorded.
        let take_process = |node: &mut NodeLifecycleState| {
            (node.service.is_in_setup, node.service.is_restart_due) = (false, false);
            node.is_shut_down = true;
            node.process.take()
        };
        let mut stopping: Vec<NodeProcess> = Vec::new();
        for node in self.nodes_and_services().filter(|it| self.slots.contains_key(&it.id)) {
            let _turn = self.node_resources(&node.id).starting.lock().await;
            stopping.extend(self.with_state(&node.id, take_process));
        }
        for NodeProcess { init_pid, .. } in &stopping {
            // Ignore errors: the node may have just exited.
            let _ =
                squall_nemeses::process::signal(*init_pid, squall_nemeses::process::Signal::Kill);
        }
        for NodeProcess { watcher, .. } in stopping {
            let _ = tokio::time::timeout(Duration::from_secs(5), watcher).await;
        }
        self.end_all_assertions();
    }

    /// Awaits `work`. If any node crashes meanwhile, waits only for a further `grace` and then
    /// returns `None`. The run has already failed, and the other nodes might wait for the dead one
    /// for ever.
    pub(crate) async fn await_unless_node_crashes<T>(
        &self,
        grace: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let give_up = async {
            let _ = self.has_crashed.subscribe().wait_for(|has_crashed| *has_crashed).await;
            tokio::time::sleep(grace).await;
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = give_up => None,
        }
    }
}
