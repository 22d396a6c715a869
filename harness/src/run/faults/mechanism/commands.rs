//! Runs user-defined faults. Commands in the cluster file start and end each fault and check that
//! this worked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;
use squall_nemeses::{DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault};

use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::cluster::NodeCluster;
use crate::run::faults::probe::FaultVerification;
use crate::run::live::fault_journal::FaultJournalWriter;
use crate::stores::cluster_file::{CustomFaultRunner, CustomFaultStep, command_evidence};
use crate::support::tasks;

/// Injects user-defined faults by running the commands that the cluster file gives for them.
#[derive(Clone)]
pub(in crate::run) struct CommandInjector {
    pub(in crate::run) runner: Option<Arc<CustomFaultRunner>>,
    /// Set for a running cluster, whose faults can outlive the run.
    pub(in crate::run) journal: Option<Arc<FaultJournalWriter>>,
    pub(in crate::run) cluster: Arc<NodeCluster>,
}

impl CommandInjector {
    /// Runs the user's command for `step` of each custom fault, given as (fault name, node). The
    /// commands run one at a time, because they may not be safe to run concurrently.
    pub(in crate::run::faults) async fn run_fault_commands(
        &self,
        faults: &BTreeSet<(String, String)>,
        step: CustomFaultStep,
    ) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        for (runner, fault) in self.runner.iter().flat_map(|it| std::iter::repeat(it).zip(faults)) {
            let journal = if runner.is_held(&fault.0) { None } else { self.journal.clone() };
            let Some(journal) = journal else {
                let command = runner.apply((&fault.0, &fault.1), step);
                if runner.may_crash_processes(&fault.0) {
                    evidence.push(self.cluster.await_crashing_command(command).await);
                } else {
                    evidence.push(command.await);
                }
                continue;
            };
            if step == CustomFaultStep::Start {
                journal.record_about_to_inject(fault)?;
            }
            // The task outlives an interruption, as a remote `start` could otherwise follow its `end`.
            let (runner, fault) = (Arc::clone(runner), fault.clone());
            let command = tasks::spawn(async move {
                let proof = runner.apply((&fault.0, &fault.1), step).await;
                if step == CustomFaultStep::End && proof.ok {
                    journal.record_healed(&fault)?;
                }
                anyhow::Ok(proof)
            });
            evidence.push(command.await??);
        }
        Ok(evidence)
    }
}

impl Injector for CommandInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Commands]
    }

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        "command".to_owned()
    }

    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async {
            fault.unlock_active_faults();
            fault.update.evidence =
                self.run_fault_commands(&fault.update.change.begin, CustomFaultStep::Start).await?;
            Ok(fault.conclude_injection())
        })
    }

    fn verify_stayed_active<'a>(
        &'a self,
        resolved: &'a ResolvedFault,
        _state: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async {
            let (mut failures, Some(runner)) = (Vec::new(), &self.runner) else {
                return Ok(Vec::new());
            };
            for (name, node) in resolved.state.commands.iter().filter(|it| runner.is_held(&it.0)) {
                let ended = runner.confirm_held((name, node)).await.err();
                failures.extend(ended.map(|why| command_evidence(node, Instant::now(), Err(why))));
            }
            Ok(failures)
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            fault.unlock_active_faults();
            fault.update.evidence =
                self.run_fault_commands(&fault.update.change.end, CustomFaultStep::End).await?;
            Ok(Some(fault.conclude_heal("no command had to be run to heal the fault")))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        update: &'a mut FaultStateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(self.run_fault_commands(&update.change.end, CustomFaultStep::End))
    }
}
