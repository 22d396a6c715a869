//! Starts the aimed clients for deletes and transactions. Each stays on one node.

use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{ClientOutcome, RetryPolicy, StoreRequest};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::late::PatientClient;
use super::usual_pause;
use crate::plan::{AimedRequest, RunWorkload};
use crate::run::client_pool::ClientPool;
use crate::run::clients::{ClientDriver, ClientStats, DriverSettings, is_stopped, wait_for_stop};
use crate::run::faults::activity::ClientActivity;
use crate::run::header::total_client_count;
use crate::stores::{Member, System};
use crate::support::seed::generator;

/// An aimed client whose writes the node readers do not learn of, so that its keys can rest.
pub(super) struct GroupClient {
    pub(super) driver: ClientDriver,
    pub(super) node: String,
    pub(super) activity: Arc<ClientActivity>,
    pub(super) rng: rand_chacha::ChaCha8Rng,
    /// The usual pause of an aimed client.
    pub(super) pause: Duration,
    /// The usual timeout, and that of a request which waits for a heal.
    pub(super) timeouts: (Duration, Duration),
    key_prefix: String,
    stop: watch::Receiver<bool>,
}

impl GroupClient {
    /// Performs `request`, and returns whether it succeeded, or `None` if the load has stopped.
    pub(super) async fn send(&mut self, request: impl Into<StoreRequest>) -> Option<bool> {
        let request =
            (!is_stopped(&self.stop)).then(|| request.into().prefixed(&self.key_prefix))?;
        let _permit = self.activity.load_pause.enter(&request, &mut self.stop).await?;
        Some(matches!(self.driver.attempt(&request).await.ok()?, ClientOutcome::Ok(_)))
    }

    /// Waits for `pause`, or until a fault is about to start.
    pub(super) async fn rest(&mut self, pause: Duration) {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = self.activity.cues.wait_for_notice() => {}
            () = wait_for_stop(&mut self.stop) => {}
        }
    }
}

impl ClientPool {
    pub(in crate::run) fn start_aimed_groups(
        &self,
        (system, nodes): (&Arc<dyn System>, &[Member]),
        activity: &Arc<ClientActivity>,
        stop: &watch::Sender<bool>,
    ) -> Vec<JoinHandle<ClientStats>> {
        let (mut tasks, operation_timeout) = (Vec::new(), self.operation_timeout());
        let (keys, n_transactions) = (Arc::default(), Arc::default());
        let mut groups = self.plan.aimed_client_groups(total_client_count(&self.plan));
        for skipped in self.skipped_workloads.get().into_iter().flatten() {
            groups.retain(|group| group.workload != *skipped as usize);
        }
        // A scenario starts its clients as it needs them.
        groups.retain(|group| group.request != AimedRequest::Step);
        for group in groups {
            if group.request == AimedRequest::Round {
                let stop = stop.subscribe();
                tasks.push(self.start_round_clients(&group, (system, nodes), activity, stop));
                continue;
            }
            let has_lists = matches!(
                self.plan.workload.component_workloads()[group.workload],
                RunWorkload::ListAppend(_)
            );
            for (number, node) in group.clients.zip(nodes.iter().cycle()) {
                let inner = system.client(node, &format!("c{number}"));
                let connection = PatientClient {
                    inner,
                    activity: Arc::clone(activity),
                    operation_timeout,
                    stop: stop.subscribe(),
                };
                let settings =
                    DriverSettings { operation_timeout, seed: 0, retry: RetryPolicy::None };
                let index = self.index_among_all_clients(number);
                let mut client = GroupClient {
                    driver: ClientDriver::new(
                        Box::new(connection),
                        self.history.clone(),
                        index,
                        settings,
                    ),
                    node: node.id.clone(),
                    activity: Arc::clone(activity),
                    rng: generator(self.plan.seed, &format!("aimed.{number}")),
                    pause: usual_pause(self.plan.workload.options().rate),
                    timeouts: (operation_timeout, self.late_timeout().unwrap_or(operation_timeout)),
                    key_prefix: self.workload.key_prefix(group.workload).to_owned(),
                    stop: stop.subscribe(),
                };
                let (keys, n_transactions) = (Arc::clone(&keys), Arc::clone(&n_transactions));
                tasks.push(self.clients.spawn(async move {
                    match group.request {
                        AimedRequest::Delete => client.delete_keys(keys).await,
                        _ => client.send_transactions(has_lists, n_transactions).await,
                    };
                    client.driver.report().clone()
                }));
            }
        }
        tasks
    }
}
