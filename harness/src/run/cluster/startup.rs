//! Starts a node for the first time, in the order that the `after` fields of a cluster file ask for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::sync::watch;

use super::NodeCluster;
use super::programs::ProgramOnNode;
use crate::systems::NodeStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl NodeCluster {
    /// Starts `node` once the roles that it depends on are ready, and waits until it is ready itself.
    /// Returns `None` if one of those roles failed to start.
    ///
    /// `results` is shared by all nodes, and says for each finished start whether it succeeded.
    pub(crate) async fn start_in_order(
        self: &Arc<Self>,
        node: &str,
        results: &watch::Sender<BTreeMap<String, bool>>,
        timeout: Duration,
    ) -> Option<Result<NodeStatus>> {
        let after = self.role_of(node).map_or(&[][..], |role| &role.after);
        let earlier = self.roles().iter().filter(|role| after.contains(&role.name));
        let earlier: Vec<&String> = earlier.flat_map(|role| &role.nodes).collect();
        let can_start = results
            .subscribe()
            .wait_for(|results| earlier.iter().all(|it| results.contains_key(*it)))
            .await
            .is_ok_and(|results| earlier.iter().all(|it| results[*it]));
        let status = if can_start { Some(self.start_and_wait(node, timeout).await) } else { None };
        results.send_modify(|results| {
            results.extend([(node.to_owned(), matches!(status, Some(Ok(_))))])
        });
        status
    }

    async fn start_and_wait(self: &Arc<Self>, node: &str, timeout: Duration) -> Result<NodeStatus> {
        let mut held = self.programs(node);
        held.retain(|it| !it.program.after.is_empty());
        self.create_program_dir(node)?;
        held.iter().try_for_each(ProgramOnNode::hold)?;
        self.start(node).await?;
        let ready = async {
            let status = self.wait_ready(node, "start", timeout).await;
            let role = self.role_of(node).filter(|role| !role.name.is_empty());
            let role = role.map(|role| format!(" (role `{}`)", role.name)).unwrap_or_default();
            status.with_context(|| format!("{node}{role} never became ready"))
        };
        tokio::try_join!(ready, self.release_in_order(held)).map(|(status, ())| status)
    }

    /// Lets each of the `held` programs start once those that it depends on are ready.
    async fn release_in_order(&self, mut held: Vec<ProgramOnNode<'_>>) -> Result<()> {
        while let Some(next) = held.pop() {
            let mut can_start = true;
            for other in &next.program.after {
                can_start &=
                    self.system.check_program_ready(self.member(next.node), other).await.is_ok();
            }
            if can_start {
                next.release()?;
            } else {
                held.insert(0, next);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
