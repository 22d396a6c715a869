//! Reads the keys of a bout at every node, before a snapshot repairs a diverged node or an election
//! frees a stuck one.

use tokio::time::{Instant, sleep};

use super::Bout;
use crate::run::load_pause::HeldLoad;
use crate::run::recovery::RecoveryNeeds;

impl Bout<'_> {
    /// If the store does not recover soon, the load resumes and no other fault follows before it has.
    /// The checks after the fault phase, which ends at `end`, then see the store as the bout left it.
    pub(super) async fn audit(&self, mut pause: Option<HeldLoad>, end: Instant) {
        let (activity, cluster) = (&self.engine.activity, &self.engine.cluster);
        let healed_at = Instant::now();
        let recovered = RecoveryNeeds::new(activity)
            .ready(cluster, cluster.member_names())
            .write_since(healed_at);
        let is_prompt = tokio::select! {
            result = recovered.clone().wait_until(healed_at + self.rules.patience) => result.is_ok(),
            () = self.write_until_acknowledged(healed_at) => unreachable!("it never ends"),
        };
        if !is_prompt {
            pause = None;
            let _ = recovered.wait_until(end).await;
        }
        if let Some(clients) = &self.clients {
            clients.read_bout_everywhere().await;
        }
        drop(pause);
        let serving = self.engine.nodes_that_always_serve.get().map_or(&[][..], Vec::as_slice);
        let _ =
            RecoveryNeeds::new(activity).serving_since(serving, healed_at).wait_until(end).await;
    }

    /// Stands in for the paused load, and then waits for ever.
    async fn write_until_acknowledged(&self, since: Instant) {
        if let Some(clients) = &self.clients {
            for node in (0..self.nodes.len()).cycle() {
                if !self.engine.activity.has_no_successful_write_since(since) {
                    break;
                }
                clients.write(node, 1);
                sleep(self.rules.failover / 20).await;
            }
        }
        std::future::pending().await
    }
}
