//! Supervises the services of a cluster file: restarts during the set-up, and the exits of auxiliary
//! services.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use serde_json::json;
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::process::{Signal, signal};
use tokio::time::sleep;

use super::NodeCluster;
use crate::report::stdout::print_note;
use crate::systems::Member;
use crate::systems::cluster_file::ClusterService;
use crate::systems::cluster_file::service_table::RestartPolicy;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The `f` of the harness event that records a restart during the set-up.
const SERVICE_RESTART: &str = "service-restart";

/// The pause before the first restart, which doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The set-up lasts until each service with `restart` has run for this long. Otherwise one that is
/// still failing to start would be reported as a crash.
const STABLE_AFTER: Duration = Duration::from_secs(3);

/// Number of log lines in the message about a service that did not start.
const QUOTED_LINES: usize = 3;

/// The starts and exits of a node or an auxiliary service.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ServiceState {
    pub(super) is_in_setup: bool,
    /// The exit code since the last start.
    pub(super) exit_code: Option<i32>,
    started_at: Option<Instant>,
    n_starts: u32,
}

impl ServiceState {
    pub(super) fn record_start(&mut self) {
        (self.exit_code, self.started_at) = (None, Some(Instant::now()));
        self.n_starts += 1;
    }

    /// Returns whether `service` has exited and is about to be started again.
    fn will_restart(self, service: &ClusterService) -> bool {
        let applies = |code| match service.table.restart {
            Some(RestartPolicy::Always) => code != 0 || !service.table.once,
            Some(RestartPolicy::OnFailure) => code != 0,
            Some(RestartPolicy::No) | None => false,
        };
        self.is_in_setup && self.exit_code.is_some_and(applies)
    }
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
        let (state, has_process) = self.with_state(id, |it| (it.service, it.process.is_some()));
        let will_restart = self.service(id).is_some_and(|service| state.will_restart(service));
        !has_process && !will_restart && !self.is_running(id)
    }

    /// Handles the exit of `id`, and returns true, unless it may be a crash.
    pub(super) fn handle_service_exit(&self, id: &str, state: ServiceState) -> bool {
        let Some(service) = self.service(id) else { return false };
        let is_finished = service.is_auxiliary() && state.exit_code == Some(0);
        if state.will_restart(service) || is_finished {
            return true;
        }
        if service.is_auxiliary() && state.is_in_setup {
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

    /// Starts `service` again whenever its `restart` field says so, until the set-up is complete.
    pub(super) async fn restart_during_setup(self: Arc<Self>, service: ClusterService) {
        let (id, mut backoff) = (&service.id, BACKOFF_MIN);
        let state = || self.with_state(id, |node| node.service);
        while state().is_in_setup {
            if !state().will_restart(&service) {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let why = self.exit_description(id);
            if backoff == BACKOFF_MIN {
                print_note(&format!("restarting `{}` during the set-up: {why}", service.name));
            }
            sleep(backoff).await;
            backoff = (2 * backoff).min(BACKOFF_MAX);
            if state().is_in_setup {
                self.history
                    .record_info(SERVICE_RESTART.into(), json!({ "service": id, "why": why }));
                if let Err(error) = self.start(id).await {
                    return drop(self.failure.send_replace(Some(format!("{error:#}"))));
                }
            }
        }
    }

    /// Ends the set-up: from now on, no service is restarted, and an unexpected exit is a crash.
    ///
    /// # Errors
    /// If a service keeps exiting for its timeout, which defaults to `timeout`.
    pub(crate) async fn finish_setup(&self, timeout: Duration) -> Result<()> {
        for service in self.services() {
            let (id, timeout) = (&service.id, service.start_timeout(timeout));
            let limit = AdaptiveDeadline::for_process_tree(timeout);
            let may_restart = service.table.restart.is_some_and(|it| it != RestartPolicy::No);
            let try_finish = |state: &mut ServiceState| {
                let is_stable = match state.exit_code {
                    None => state.started_at.is_some_and(|at| at.elapsed() >= STABLE_AFTER),
                    Some(0) if service.is_auxiliary() => true,
                    Some(_) => !state.will_restart(service),
                };
                state.is_in_setup = may_restart && !is_stable;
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
        for request in [Signal::Terminate, Signal::Kill] {
            let Some(init_pid) = self.target(id).init_pid else { return };
            let _ = signal(init_pid, request);
            let _ = self.wait_for_exit(id, grace).await;
        }
    }
}
