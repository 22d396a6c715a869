//! Starts and supervises node processes, and records their exits.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use squall_checker::history::mark::Finding;
use squall_nemeses::disk::Disk;
use squall_nemeses::patience::Patience;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;

use super::Cluster;
use super::log::pump_log;
use super::record::Process;
use crate::patience::within;
use crate::sandbox::place::{Launch, describe_exit};
use crate::sandbox::shown::with_surroundings;
use crate::tasks;

/// Environment variable that gives a built-in node its 1-based position among all node starts of
/// the run (node/src/lamport.rs).
const START: &str = "SQUALL_START";

/// Time allowed for the launcher to report the node's init process. Only a broken sandbox exceeds
/// it.
const LAUNCH_BOUND: Duration = Duration::from_secs(30);
/// Free disk space below which the run stops: less than a second of history and traces.
const FREE_BYTES_MIN: u64 = 1 << 20;
/// Time allowed for copying the rest of an exited process's log.
const LOG_BOUND: Duration = Duration::from_millis(500);

impl Cluster {
    /// Starts a node that is not running.
    ///
    /// # Errors
    /// If the process cannot be started. The message includes the launcher's output.
    pub async fn start(self: &Arc<Self>, node: &str) -> Result<()> {
        if self.is_running(node) {
            bail!("{node} is already running");
        }
        if self.has_run(node) {
            self.starts_again(node);
        }
        let place = self.place(node);
        let member = self.member(node);
        let mut command = self.command(member);
        let nth = self.n_starts.fetch_add(1, Ordering::Relaxed) + 1;
        // Nodes that write traces use this number in their event timestamps.
        if self.system.traces() {
            command.env.insert(START.to_owned(), nth.to_string());
        }
        let launch = Launch {
            node: node.to_owned(),
            namespace: place.namespace.clone(),
            run_folder: place.run_folder.clone(),
            folder: place.folder.clone(),
            doors: place.group.doors(),
            command,
            reachable: with_surroundings(self.binaries()),
            disk: self.disks.as_ref().and_then(|disks| disks.door(node)).cloned(),
            clock: self.clocks.as_ref().map(|clocks| clocks.of_node(node)),
        };
        let mut child = Command::from(launch.command()?)
            .spawn()
            .with_context(|| format!("cannot launch {node}"))?;
        let stdout = child.stdout.take().expect("stdout was asked to be a pipe");
        let stderr = child.stderr.take().expect("stderr was asked to be a pipe");
        let (listening, speaker) = (Arc::clone(self), node.to_owned());
        let pump = tasks::spawn(pump_log(
            stderr,
            place.log.clone(),
            Arc::clone(&place.tail),
            self.clock.clone(),
            move |line| listening.hear(&speaker, line),
        ));
        let mut said = BufReader::new(stdout.take(64)).lines();
        let limit = Patience::with(LAUNCH_BOUND, child.id());
        let heard = within(&limit, async {
            let init_pid =
                said.next_line().await.ok()??.strip_prefix("init ")?.parse::<u32>().ok()?;
            (said.next_line().await.ok()?? == "started").then_some(init_pid)
        });
        let heard = heard.await;
        let is_late = heard.is_none();
        let Some(init_pid) = heard.flatten() else {
            // A failure before the node's program runs is a harness error, not a bug in the system.
            let _ = child.kill().await;
            let _ = tokio::time::timeout(LOG_BOUND, pump).await;
            let why = match (self.log_tail(node).join("; "), is_late) {
                (said, false) => said,
                (said, true) => format!(
                    "the node did not start within {} s; the machine may be overloaded. {said}",
                    LAUNCH_BOUND.as_secs()
                ),
            };
            bail!("cannot start {node}: {why}");
        };
        let exit_expected = self.may_rightly_end(node);
        // Hold the lock, so that the process is stored before the watcher can remove it on exit.
        self.record(node, |record| {
            let watcher = tasks::spawn(Arc::clone(self).watch(node.to_owned(), child, pump));
            record.has_run = true;
            record.process = Some(Process { init_pid, exit_expected, departs: false, watcher });
        });
        Ok(())
    }

    /// Returns the binaries needed by all program versions in this run.
    fn binaries(&self) -> Vec<PathBuf> {
        let old = self.versions().map(|versions| versions.old.binaries());
        self.system.binaries().into_iter().chain(old.into_iter().flatten()).collect()
    }

    /// Records that a fault will or may terminate the node's process, so that its exit is no crash.
    pub fn expect_exit(&self, node: &str) {
        self.change_process(node, |process| process.exit_expected = true);
    }

    /// Records that a node is about to be removed from the cluster, which makes some systems exit.
    /// `departs == false` records that it definitely was not removed.
    pub fn expect_departure(&self, node: &str, departs: bool) {
        self.change_process(node, |process| process.departs = departs);
    }

    /// Records that any membership change requested for a member has completed or never will, so
    /// that the node must keep running.
    pub fn settle(&self, node: &str) {
        self.record(node, |node| node.settle());
        self.expect_departure(node, false);
        self.expect_no_exit(node);
    }

    /// Records that an exit of the node is a crash again, unless the node is damaged or not a
    /// member.
    pub fn expect_no_exit(&self, node: &str) {
        let may_end = self.may_rightly_end(node);
        self.change_process(node, |process| process.exit_expected = may_end);
    }

    fn change_process(&self, node: &str, change: impl FnOnce(&mut Process)) {
        self.record(node, |node| node.process.as_mut().map(change));
    }

    /// Returns whether the node may exit on its own after any start, because its disk is
    /// permanently damaged or it may not be a member.
    fn may_rightly_end(&self, node: &str) -> bool {
        self.is_damaged(node) || self.record(node, |node| node.may_end())
    }

    /// Returns whether the node's disk is permanently damaged.
    pub(super) fn is_damaged(&self, node: &str) -> bool {
        self.disk(node).is_some_and(Disk::is_damaged)
    }

    /// Waits until a node's process has exited and the exit is recorded.
    ///
    /// # Errors
    /// If the process is still running after `timeout`.
    pub async fn wait_gone(&self, node: &str, bound: Duration) -> Result<()> {
        let limit = Patience::with(bound, self.target(node).init_pid);
        while self.is_running(node) {
            if limit.is_over() {
                bail!("{node} is still running {} ms after it was killed", bound.as_millis());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Kills every node and waits for the processes to exit. These exits are not recorded as
    /// findings.
    pub async fn stop_all(&self) {
        self.listen_no_more();
        // Removing a process from the node's state keeps its exit from being recorded.
        let stopping: Vec<Process> = self
            .nodes
            .iter()
            .filter_map(|node| self.record(&node.id, |node| node.process.take()))
            .collect();
        for Process { init_pid, .. } in &stopping {
            // Ignore errors: the node may have just exited.
            let _ =
                squall_nemeses::process::signal(*init_pid, squall_nemeses::process::Signal::Kill);
        }
        for Process { watcher, .. } in stopping {
            let _ = tokio::time::timeout(Duration::from_secs(2), watcher).await;
        }
    }

    async fn watch(self: Arc<Self>, node: String, mut child: Child, pump: JoinHandle<()>) {
        let status = child.wait().await.ok().and_then(|status| status.code());
        // Wait for the end of the log, because the finding includes its tail.
        let _ = tokio::time::timeout(LOG_BOUND, pump).await;
        let Some(code) = status else {
            // The launcher passes the node's status on as its exit code. If the launcher itself was
            // killed, the node's status is unknown.
            self.failure.send_replace(Some(format!("the launcher process of {node} was killed")));
            self.record(&node, |node| node.process = None);
            return;
        };
        let ended = self.record(&node, |node| {
            node.end = Some(describe_exit(code));
            node.process.take()
        });
        // `stop_all` has removed the process, so this exit is not recorded.
        let Some(ended) = ended else { return };
        // Nodes share the disk with the history. An exit caused by a full disk is not the system's
        // fault.
        let asked_for = ended.exit_expected || ended.departs;
        let no_room = !asked_for && is_full(&self.places[&node].run_folder);
        let expected = asked_for || no_room;
        let status = describe_exit(code)
            + if no_room { ", because the disk that holds the run directory is full" } else { "" };
        self.history.finding(Finding::Exit {
            log_tail: if expected { Vec::new() } else { self.log_tail(&node) },
            node,
            expected,
            status,
        });
        if !expected {
            self.has_crashed.send_replace(true);
        }
    }

    /// Awaits `work`, giving up `grace` after any node crashes. The run has failed by then, and the
    /// other nodes may wait for the dead one for ever.
    pub(crate) async fn unless_crashed<T>(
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

/// Returns whether the file system of `dir` has too little free space for the run to continue.
pub(crate) fn is_full(folder: &Path) -> bool {
    rustix::fs::statvfs(folder)
        .is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN)
}
