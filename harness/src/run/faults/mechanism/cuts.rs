//! Verifies network partitions by sending datagrams between every pair of nodes. The cuts
//! themselves are applied together with all other link changes.

use std::sync::Arc;

use anyhow::{Context, Result};
use squall_nemeses::{DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault};

use super::links::{probe_healed_links, probe_injected_links};
use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::faults::network::RunNetwork;
use crate::run::faults::probe::FaultVerification;
use crate::run::faults::run_blocking;

/// Injector for network partitions between nodes.
pub(super) struct PartitionInjector {
    network: Arc<RunNetwork>,
}

impl PartitionInjector {
    pub(super) fn new(network: &Arc<RunNetwork>) -> PartitionInjector {
        PartitionInjector { network: Arc::clone(network) }
    }

    /// Probes that the cut links are exactly those in `state`.
    async fn probe_partition(&self, state: &DesiredState) -> Result<ProbeEvidence> {
        let network = Arc::clone(&self.network);
        let (cuts, links) = (state.cuts.clone(), state.links.clone());
        let report = run_blocking(move || network.verify_partitions(&cuts, &links)).await;
        report.map(ProbeEvidence::from).context("cannot probe the links between nodes")
    }
}

impl Injector for PartitionInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Cuts]
    }

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        self.network.back_end_name().to_owned()
    }

    fn save_counters(&self) -> InjectorFuture<'_, ()> {
        let network = Arc::clone(&self.network);
        Box::pin(run_blocking(move || {
            network.accumulate_dropped_packets();
            Ok(())
        }))
    }

    /// Verifies that the partition blocks exactly the expected links between nodes. Any other
    /// changed link is probed too: a fault that isolates a whole failure domain also cuts it off
    /// from the clients.
    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async {
            probe_injected_links(&self.network, fault).await?;
            fault.update.evidence.push(self.probe_partition(&fault.update.after).await?);
            Ok(fault.conclude_injection())
        })
    }

    fn verify_stayed_active<'a>(
        &'a self,
        resolved: &'a ResolvedFault,
        _state: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async { Ok(Vec::from_iter(self.network.find_bypass(&resolved.state))) })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            let better = probe_healed_links(&self.network, &mut fault.update).await?;
            fault.update.evidence.extend(better);
            fault.update.evidence.insert(0, self.probe_partition(&fault.update.after).await?);
            Ok(Some(fault.conclude_heal("no link was cut")))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        _update: &'a mut FaultStateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async { Ok(vec![self.probe_partition(&DesiredState::default()).await?]) })
    }

    fn describe_unhealed_fault(&self) -> InjectorFuture<'_, Option<String>> {
        Box::pin(async {
            let ProbeEvidence { ok, links, .. } =
                self.probe_partition(&DesiredState::default()).await?;
            Ok((!ok).then(|| format!("some links are still cut: {links:?}")))
        })
    }
}
