//! Finds out whether the branches of `rounds` can have padded values.

use std::time::Duration;

use anyhow::Result;
use squall_checker::history::mark::ReadinessWaitReason;
use squall_workloads::{
    ClientOperation, ClientOutcome, IdempotencyKey, ObservedValue, PADDED_KEY, StoreRequest,
};
use tokio::time::{sleep, timeout};

use super::phases::ClusterRun;
use crate::stores::client::StoreClient;
use crate::stores::spec::ValuePadding;

const TRIAL_VALUE: i64 = 1_499_999_999;

/// How long a node may take to log an error about the trial, or to exit because of it.
const REACTION_TIME: Duration = Duration::from_millis(150);

impl ClusterRun {
    /// Decides whether the run pads values.
    ///
    /// # Errors
    /// If the trial has ended a node, which then cannot be started.
    pub(super) async fn choose_padding(&self) -> Result<()> {
        let plan = &self.pool.plan;
        let pads = match plan.system.spec().padding {
            // A change feed would deliver the padding.
            _ if !plan.has_rounds() || plan.feeds > 0 || self.is_self_test() => false,
            ValuePadding::Never => false,
            ValuePadding::Always => true,
            ValuePadding::IfReadBack => self.try_padding().await?,
        };
        let _ = self.pool.pads_values.set(pads);
        Ok(())
    }

    /// The cluster file promises nothing about such values, so no reaction to one is a violation.
    async fn try_padding(&self) -> Result<bool> {
        let ClusterRun { pool, cluster, .. } = self;
        let nodes = cluster.member_names();
        nodes.iter().for_each(|node| cluster.expect_exit(node));
        let began_ns = pool.clock.now_ns();
        cluster.excuse_output(began_ns..u64::MAX);
        let clients = cluster.members().iter().map(|it| cluster.system().client(it, "padding"));
        let trial = reads_padded_value_back(clients.collect(), pool.operation_timeout());
        let pads = pool.clients.spawn(trial).await.unwrap_or(false);
        if !pads {
            sleep(REACTION_TIME).await;
        }
        cluster.excuse_output(began_ns..pool.clock.now_ns());
        let (running, ended): (Vec<_>, Vec<_>) =
            nodes.iter().partition(|it| cluster.is_running(it));
        running.iter().for_each(|node| cluster.expect_no_exit(node));
        for node in &ended {
            cluster.start(node).await?;
        }
        for node in &ended {
            cluster.wait_ready(node, ReadinessWaitReason::Start, pool.recovery_bound()).await;
        }
        Ok(pads && ended.is_empty())
    }
}

/// Tries the nodes in turn, until one acknowledges the write. The history does not have these requests.
async fn reads_padded_value_back(clients: Vec<Box<dyn StoreClient>>, limit: Duration) -> bool {
    for mut client in clients {
        let write = ClientOperation::write(PADDED_KEY, TRIAL_VALUE).into();
        match send(&mut *client, &write, limit).await {
            Some(ClientOutcome::Ok(_)) => {
                let read =
                    send(&mut *client, &ClientOperation::read(PADDED_KEY).into(), limit).await;
                return read == Some(ClientOutcome::Ok(ObservedValue::Number(TRIAL_VALUE)));
            }
            Some(ClientOutcome::Failed(_)) => {}
            // The value may have ended this node, and would end the next.
            Some(ClientOutcome::Unknown(_)) | None => return false,
        }
    }
    false
}

async fn send(
    client: &mut dyn StoreClient,
    request: &StoreRequest,
    limit: Duration,
) -> Option<ClientOutcome> {
    let exchange = async {
        client.prepare(request, IdempotencyKey(0), limit).await.ok()?;
        Some(client.perform(request, limit).await.0)
    };
    timeout(limit, exchange).await.ok().flatten()
}
