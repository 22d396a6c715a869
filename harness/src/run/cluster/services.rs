//! Supervises the services of a cluster file: their restarts, and the exits of auxiliary services.
//!
//! `restart` applies to every exit during the set-up. Afterwards, it applies only to exits that
//! Squall did not ask for, and that are no violation. A bug is a violation in either case.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use squall_checker::history::mark::{HarnessEvent, ReadinessWaitReason};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::process::{Signal, signal};
use tokio::time::sleep;

use super::NodeCluster;
use super::node_state::NodeProcess;
use crate::stores::Member;
use crate::stores::cluster_file::ClusterService;
use crate::stores::cluster_file::service_table::RestartPolicy;
use crate::support::console::stdout::print_note;
use crate::support::tasks;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause before the first restart, which doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The set-up and the recovery last until each service with `restart` has run for this long.
const STABLE_AFTER: Duration = Duration::from_secs(3);

/// The same for a service that was started again after the set-up. It may fail late in its start.
const RECOVERED_AFTER: Duration = Duration::from_secs(10);

/// How often the set-up tries a program that does not exist. Another service may be installing it.
const MISSING_PROGRAM_STARTS_MAX: u32 = 4;

/// Number of log lines in the message about a service that did not start.
const QUOTED_LINES: usize = 3;

/// The starts and exits of a node or an auxiliary service.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ServiceState {
    pub(super) is_in_setup: bool,
    /// The exit code since the last start.
    pub(super) exit_code: Option<i32>,
    pub(super) started_at: Option<Instant>,
    /// The last start that did not follow an exit by itself.
    pub(super) requested_at: Option<Instant>,
    n_starts: u32,
    /// Whether the service was killed or has failed after the set-up, and has not exited with 0 since.
    is_recovering: bool,
    pub(super) is_restart_due: bool,
    /// Whether a task carries out the restarts that are due.
    has_restart_task: bool,
    /// Whether the current process was started because a restart was due.
    pub(super) is_restarted: bool,
    /// When the latest process that failed by itself after the set-up had started, and how long it ran.
    last_failure: Option<(Instant, Duration)>,
    /// Whether the service has been reported as not recovering.
    has_given_up: bool,
}

impl ServiceState {
    pub(super) fn record_start(&mut self) {
        (self.exit_code, self.started_at) = (None, Some(Instant::now()));
        self.is_restart_due = false;
        self.n_starts += 1;
    }

    /// Records that the `process` of `service` exited with `code`, and decides on a restart. After
    /// the set-up, it `may_fail` if a fault explains that.
    pub(super) fn record_exit(
        &mut self,
        service: &ClusterService,
        (process, code): (&NodeProcess, i32),
        may_fail: bool,
    ) {
        let applies = match service.table.restart {
            Some(RestartPolicy::Always) => code != 0 || !service.table.once,
            Some(RestartPolicy::OnFailure) => code != 0,
            Some(RestartPolicy::No) | None => false,
        };
        let is_allowed = if self.is_in_setup {
            !matches!(code, 126 | 127) || self.n_starts < MISSING_PROGRAM_STARTS_MAX
        } else {
            let is_requested = process.exit_expected || process.is_being_removed;
            let is_exempt = is_requested || service.table.store || service.is_workload;
            !is_exempt && !is_fatal_signal(code) && (code == 0 || may_fail)
        };
        self.is_restart_due = applies && is_allowed;
        self.is_recovering = !self.is_in_setup && code != 0 && !service.table.store;
        if self.is_restart_due && !self.is_in_setup && code != 0 {
            self.last_failure = self.started_at.map(|at| (at, at.elapsed()));
        }
    }

    /// Returns whether the service is still failing, or may be about to fail again. `healed_at` is
    /// the time from which no fault explains a failure.
    fn is_unstable(self, healed_at: Instant) -> bool {
        let failure = self.last_failure.filter(|(started_at, _)| *started_at >= healed_at);
        let least = if self.is_recovering { RECOVERED_AFTER } else { STABLE_AFTER };
        let needed = failure.map_or(least, |(_, ran_for)| least.max(2 * ran_for));
        match self.exit_code {
            Some(code) => self.is_restart_due && code != 0,
            None if self.is_restarted && !self.is_recovering => false,
            None => self.started_at.is_some_and(|at| at.elapsed() < needed),
        }
    }
}

/// Returns whether an exit code stands for a signal other than a request to shut down.
pub(super) fn is_fatal_signal(code: i32) -> bool {
    let requests = [libc::SIGHUP, libc::SIGINT, libc::SIGTERM];
    (1..=libc::SIGSYS).contains(&(code - 128)) && !requests.contains(&(code - 128))
}

impl NodeCluster {
    /// Tells the cluster which of its nodes are services. Call it before starting any node.
    pub(crate) fn set_services(&self, services: Vec<ClusterService>) {
        for service in self.services.get_or_init(|| services) {
            self.with_state(&service.id, |node| node.service.is_in_setup = true);
        }
    }

    pub(crate) fn services(&self) -> &[ClusterService] {
        self.services.get().map_or(&[], Vec::as_slice)
    }

    pub(crate) fn service(&self, id: &str) -> Option<&ClusterService> {
        self.services().iter().find(|service| service.id == id)
    }

    pub(crate) fn auxiliary(&self) -> &[Member] {
        &self.auxiliary
    }

    pub(crate) fn is_auxiliary(&self, id: &str) -> bool {
        self.auxiliary.iter().any(|service| service.id == id)
    }

    pub(crate) fn nodes_and_services(&self) -> impl Iterator<Item = &Member> {
        self.nodes.iter().chain(&self.auxiliary)
    }

    /// Returns the exit code of a node or service that is not running.
    pub(crate) fn exit_code(&self, id: &str) -> Option<i32> {
        self.with_state(id, |node| node.service.exit_code)
    }

    /// Returns whether a node or service is not running, and is not about to be restarted.
    pub(super) fn has_ended(&self, id: &str) -> bool {
        self.with_state(id, |it| it.process.is_none() && !it.service.is_restart_due)
            && !self.is_running(id)
    }

    fn has_no_port(&self, id: &str) -> bool {
        self.system.hosting().port_of(self.member(id)).is_none_or(|port| port == 0)
    }

    /// Handles the exit of `id`, and returns true, unless it may be a crash.
    pub(super) fn handle_service_exit(&self, id: &str, state: ServiceState) -> bool {
        let Some(service) = self.service(id) else { return false };
        let is_finished = service.is_auxiliary() && state.exit_code == Some(0);
        if (state.is_restart_due && state.is_in_setup) || is_finished {
            return true;
        }
        if service.is_optional() && (state.is_in_setup || service.table.once) {
            return true;
        }
        // Without a port, a node counts as ready although it may be about to fail, or be a job.
        let has_no_port = self.has_no_port(id);
        let is_unproven = has_no_port && !service.table.store && !self.history.has_recorded_fault();
        if is_unproven && state.exit_code == Some(0) && !state.is_restart_due {
            let advice =
                format!("if it is a job, add `once = true` to `[service.{}]`", service.name);
            let message = format!("the service `{}` exited with 0; {advice}", service.name);
            self.failure.send_replace(Some(message));
            return true;
        }
        let is_missing = has_no_port && matches!(state.exit_code, Some(126 | 127));
        if state.is_in_setup && (service.is_auxiliary() || is_unproven || is_missing) {
            self.failure.send_replace(Some(self.describe_failed_start(service, "failed")));
            return true;
        }
        // The drivers record the end of the workload.
        service.is_workload
    }

    /// Returns advice for a node that has exited as if its work were done, or else an empty string.
    pub(super) fn advice_on_exit(&self, id: &str) -> String {
        let state = self.with_state(id, |node| node.service);
        let named = self.service(id).filter(|service| service.name != id);
        let named = named.filter(|_| state.is_in_setup && state.exit_code == Some(0));
        let advice = |it: &ClusterService| {
            format!("; if it runs once, add `once = true` to `[service.{}]`", it.name)
        };
        named.map(advice).unwrap_or_default()
    }

    /// Says that `service` did `what`, and quotes the end of its log.
    pub(super) fn describe_failed_start(&self, service: &ClusterService, what: &str) -> String {
        let ClusterService { name, id, .. } = service;
        self.print_start_advice(id);
        let mut parts = vec![format!("the service `{name}` {what} during the set-up")];
        parts.extend((!self.is_running(id)).then(|| self.exit_description(id)));
        let mut tail = self.log_tail(id);
        tail.dedup();
        let tail = tail[tail.len().saturating_sub(QUOTED_LINES)..].join(" | ");
        parts.extend((!tail.is_empty()).then(|| format!("nodes/{id}/log.txt ends with: {tail}")));
        parts.join("; ")
    }

    /// From now on, starts `id` again whenever a restart is due. Reports call it `name`.
    pub(super) fn restart_whenever_due(self: &Arc<Self>, id: &str, name: &str) {
        let has_task =
            self.with_state(id, |it| std::mem::replace(&mut it.service.has_restart_task, true));
        if !has_task {
            let (cluster, id, name) = (Arc::clone(self), id.to_owned(), name.to_owned());
            tasks::spawn(async move { cluster.carry_out_restarts(&id, &name).await });
        }
    }

    async fn carry_out_restarts(self: &Arc<Self>, id: &str, name: &str) {
        let mut backoff = BACKOFF_MIN;
        let state = || self.with_state(id, |node| node.service);
        loop {
            let ServiceState { is_restart_due, is_in_setup, started_at, .. } = state();
            if !is_restart_due {
                let is_stable = started_at.is_some_and(|at| at.elapsed() > STABLE_AFTER);
                backoff = if is_stable { BACKOFF_MIN } else { backoff };
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let why = self.exit_description(id);
            let said =
                self.log_tail(id).into_iter().rfind(|it| it.starts_with(char::is_alphanumeric));
            if is_in_setup && backoff == BACKOFF_MIN {
                print_note(&format!("restarting `{name}` during the set-up: {why}"));
            }
            sleep(backoff).await;
            backoff = (2 * backoff).min(BACKOFF_MAX);
            let _turn = self.node_resources(id).starting.lock().await;
            if state().is_restart_due {
                let name = (!is_in_setup).then(|| name.to_owned());
                self.history.record(HarnessEvent::ServiceRestart {
                    service: id.to_owned(),
                    why,
                    name,
                    said,
                });
                if let Err(error) = self.launch(id, true).await {
                    return drop(self.failure.send_replace(Some(format!("{error:#}"))));
                }
            }
        }
    }

    /// Like [`NodeCluster::expect_exit`], but first waits for a restart that is in progress.
    pub(crate) async fn prepare_kill(&self, node: &str) {
        let _turn = self.node_resources(node).starting.lock().await;
        self.expect_exit(node);
    }

    /// Waits until the services with `restart` keep running, and records those that do not within
    /// `timeout`. Call it after the last heal.
    pub(crate) async fn wait_until_services_stay_up(&self, timeout: Duration) {
        let (began, limit) = (Instant::now(), AdaptiveDeadline::for_process_tree(timeout));
        let healed_at = *self.healed_at.get_or_init(|| began);
        for ClusterService { id, .. } in self.services().iter().filter(|it| it.may_restart()) {
            let state = || self.with_state(id, |node| node.service);
            while state().is_unstable(healed_at) && !state().has_given_up {
                // Only a failure after the limit proves that the service has not recovered.
                if limit.is_over() && state().is_restart_due {
                    self.with_state(id, |node| node.service.has_given_up = true);
                    self.history.record(HarnessEvent::Ready {
                        node: id.clone(),
                        at: ReadinessWaitReason::Recovery,
                        ok: false,
                        after_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
                        log_tail: self.log_tail(id),
                        reason: Some(self.exit_description(id) + " after every restart"),
                    });
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Ends the set-up: from now on, an unexpected exit can be a crash.
    ///
    /// # Errors
    /// If a service keeps exiting for its timeout, which defaults to `timeout`.
    pub(crate) async fn finish_setup(&self, timeout: Duration) -> Result<()> {
        for service in self.services() {
            let (id, timeout) = (&service.id, service.start_timeout(timeout));
            let limit = AdaptiveDeadline::for_process_tree(timeout);
            // A worker may exit after each batch of jobs.
            let may_finish =
                service.is_auxiliary() || (self.has_no_port(id) && !service.table.store);
            let try_finish = |state: &mut ServiceState| {
                let is_stable = match state.exit_code {
                    None => state.started_at.is_some_and(|at| at.elapsed() >= STABLE_AFTER),
                    Some(0) if may_finish => true,
                    Some(_) => !state.is_restart_due,
                };
                state.is_in_setup = service.may_restart() && !is_stable;
                (!state.is_in_setup).then_some(state.n_starts)
            };
            let n_starts = loop {
                if let Some(n_starts) = self.with_state(id, |node| try_finish(&mut node.service)) {
                    break n_starts;
                }
                if limit.is_over() {
                    bail!(self.describe_failed_start(service, "kept exiting"));
                }
                sleep(POLL_INTERVAL).await;
            };
            if n_starts > 1 && !service.is_auxiliary() {
                let ready = self.poll_until_ready(id, timeout).await;
                ready.map_err(|why| {
                    anyhow!("`{}` is not ready after its restart: {why}", service.name)
                })?;
            }
        }
        Ok(())
    }

    /// Ends an auxiliary service: by SIGTERM, and after `grace` by SIGKILL.
    pub(crate) async fn stop_service(&self, id: &str, grace: Duration) {
        self.with_state(id, |node| node.service.is_restart_due = false);
        for request in [Signal::Terminate, Signal::Kill] {
            let Some(init_pid) = self.target(id).init_pid else { return };
            let _ = signal(init_pid, request);
            let _ = self.wait_for_exit(id, grace).await;
        }
    }
}
