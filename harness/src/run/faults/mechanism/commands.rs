//! Runs user-defined faults. Commands in the cluster file start and end each fault and check that
//! this worked.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_nemeses::{FaultMechanism, ProbeEvidence};

use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::faults::probe::FaultVerification;
use crate::systems::cluster_file::{CustomFaultRunner, CustomFaultStep};

/// Injects user-defined faults by running the commands that the cluster file gives for them.
pub(super) struct CommandInjector {
    custom_faults: Option<Arc<CustomFaultRunner>>,
}

impl CommandInjector {
    pub(super) fn new(custom_faults: Option<Arc<CustomFaultRunner>>) -> CommandInjector {
        CommandInjector { custom_faults }
    }

    /// Runs the user's command for `step` of each custom fault, given as (fault name, node). The
    /// commands run one at a time, because they may not be safe to run concurrently.
    async fn run_fault_commands(
        &self,
        faults: &BTreeSet<(String, String)>,
        step: CustomFaultStep,
    ) -> Vec<ProbeEvidence> {
        let mut evidence = Vec::new();
        for (name, node) in faults {
            if let Some(custom_faults) = &self.custom_faults {
                evidence.push(custom_faults.apply((name, node), step).await);
            }
        }
        evidence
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
                self.run_fault_commands(&fault.update.change.begin, CustomFaultStep::Start).await;
            Ok(fault.conclude_injection())
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            fault.unlock_active_faults();
            fault.update.evidence =
                self.run_fault_commands(&fault.update.change.end, CustomFaultStep::End).await;
            Ok(Some(fault.conclude_heal("no command had to be run to heal the fault")))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        update: &'a mut FaultStateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async {
            Ok(self.run_fault_commands(&update.change.end, CustomFaultStep::End).await)
        })
    }
}
