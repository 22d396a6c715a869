//! Deposes the leader after the final reads, so that the next reads show the data of another node.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

use super::engine::FaultEngine;
use super::groups::leaders_by_group;
use super::heal::FaultObservations;
use super::inject::InjectionOutcome;
use crate::plan::FaultInjection;

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(30);

impl FaultEngine {
    /// Returns those of `nodes` that say that they lead.
    pub(in crate::run) async fn leaders_among(&self, nodes: &[String]) -> Vec<String> {
        leaders_by_group(&self.cluster, nodes).await.into_values().flatten().collect()
    }

    /// Keeps `fault` on the leader until another node leads, but at most for its `for_ms`. Returns
    /// that node.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(in crate::run) async fn depose_leader(
        &self,
        fault: &FaultInjection,
    ) -> Result<Option<String>> {
        let patience = Duration::from_millis(fault.for_ms);
        self.targets.await_leader(fault, Instant::now() + patience).await;
        let deadline = Instant::now() + patience;
        let resolved = match self.inject(fault, None, (None, deadline)).await? {
            InjectionOutcome::Active(resolved, ..) => resolved,
            InjectionOutcome::Defeated(resolved, why) => {
                return self.withdraw(fault, &resolved, why).await.map(|()| None);
            }
            InjectionOutcome::Skipped | InjectionOutcome::Unconfirmed => return Ok(None),
        };
        let mut others = self.cluster.member_names();
        others.retain(|node| !resolved.nodes.contains(node));
        let mut successor = None;
        while successor.is_none() && Instant::now() < deadline {
            sleep(LEADER_POLL_INTERVAL).await;
            successor = self.leaders_among(&others).await.pop();
        }
        self.heal(fault, &resolved, FaultObservations::default()).await?;
        Ok(successor)
    }
}
