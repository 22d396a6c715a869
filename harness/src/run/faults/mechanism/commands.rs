//! Runs user-defined faults. Commands in the cluster file start and end each fault and check that
//! this worked.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_nemeses::{FaultMechanism, ProbeEvidence};

use super::{FaultTransition, Injector, InjectorFuture, StateUpdate};
use crate::run::faults::probe::StageProbe;
use crate::systems::cluster_file::{CustomFaultRunner, CustomFaultStep};

/// Runs the fault commands of a cluster file.
pub(super) struct CommandInjector {
    custom_faults: Option<Arc<CustomFaultRunner>>,
}

impl CommandInjector {
    pub(super) fn new(custom_faults: Option<Arc<CustomFaultRunner>>) -> CommandInjector {
        CommandInjector { custom_faults }
    }

    /// Runs `step` for each fault in turn, because user commands may not expect to run
    /// concurrently.
    async fn run_step(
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

    fn back_end(&self, _fault: &FaultTransition<'_>) -> String {
        "command".to_owned()
    }

    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, StageProbe> {
        Box::pin(async {
            fault.release_lock();
            fault.update.evidence =
                self.run_step(&fault.update.change.begin, CustomFaultStep::Begin).await;
            Ok(fault.injection_probe())
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, Option<StageProbe>> {
        Box::pin(async {
            fault.release_lock();
            fault.update.evidence =
                self.run_step(&fault.update.change.end, CustomFaultStep::End).await;
            Ok(Some(fault.heal_probe("no command had to be run to heal the fault")))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        update: &'a mut StateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async { Ok(self.run_step(&update.change.end, CustomFaultStep::End).await) })
    }
}
