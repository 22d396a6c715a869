//! The self-test steps that start and end each custom fault of the cluster file.

use super::steps::ClientSelfTest;
use super::{SelfTestOutcome, SelfTestStep};
use crate::plan::RunPlan;
use crate::plan::schedule::aim::FaultAim;
use crate::stores::cluster_file::{CustomFaultRunner, CustomFaultStep};

impl ClientSelfTest<'_> {
    /// Tries each custom fault that the file does not disclaim, on a healthy cluster.
    pub(super) async fn check_custom_faults(
        &self,
        plan: &RunPlan,
        runner: &CustomFaultRunner,
    ) -> Vec<SelfTestStep> {
        let faults = plan.system.own_faults();
        // As in a run, the first try goes to the role that matters most.
        let roles = FaultAim::each_role(&plan.system);
        let mut steps = Vec::new();
        for name in faults.names() {
            if faults.disclaims(name) {
                continue;
            }
            let node = if faults.targets_nodes(name) { roles[0].role.nodes.last() } else { None };
            let target = (name, node.map_or("", String::as_str));
            let result = self.try_custom_fault(runner, target).await;
            let result = result.err().unwrap_or(SelfTestOutcome::Fine);
            steps.push(SelfTestStep { tried: format!("the custom fault `{name}` works"), result });
        }
        steps
    }

    async fn try_custom_fault(
        &self,
        runner: &CustomFaultRunner,
        target: (&str, &str),
    ) -> Result<(), SelfTestOutcome> {
        self.restore_cluster().await?;
        // `end` must also work if `start` has failed.
        let started = runner.apply(target, CustomFaultStep::Start).await;
        let ended = runner.apply(target, CustomFaultStep::End).await;
        let failed = [started, ended].into_iter().find(|probe| !probe.ok);
        failed
            .and_then(|probe| probe.answered)
            .map_or(Ok(()), |it| Err(SelfTestOutcome::Wrong(it.said)))
    }
}
