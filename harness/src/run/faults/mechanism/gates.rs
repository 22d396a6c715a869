//! Closes and opens the gates between the nodes, around a bout of [rounds](super::super::rounds).

use std::sync::Arc;

use anyhow::{Context, Result};
use squall_nemeses::gates::{GateTable, HeldDataOdds, LinkGates};
use squall_nemeses::{DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault};
use tokio::sync::Notify;

use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::faults::network::RunNetwork;
use crate::run::faults::probe::FaultVerification;
use crate::run::faults::run_blocking;

#[derive(Clone)]
pub(in crate::run::faults) struct GateInjector {
    network: Arc<RunNetwork>,
    pub(in crate::run::faults) gates: LinkGates,
    /// Notified whenever a packet has met a gate.
    pub(in crate::run::faults) packets: Arc<Notify>,
    seed: u64,
}

impl GateInjector {
    /// Returns `None` if the network has no gates.
    pub(in crate::run::faults) fn new(
        network: &Arc<RunNetwork>,
        seed: u64,
    ) -> Option<GateInjector> {
        let gates = network.gates()?;
        Some(GateInjector { network: Arc::clone(network), gates, packets: Arc::default(), seed })
    }

    /// Probes that the links of `state` behave as if its closed gates were cuts.
    async fn probe(&self, state: &DesiredState) -> Result<ProbeEvidence> {
        let network = Arc::clone(&self.network);
        let DesiredState { cuts, links, .. } = with_gates_as_cuts(state);
        let report = run_blocking(move || network.verify_partitions(&cuts, &links)).await;
        report.map(ProbeEvidence::from).context("cannot probe the gates between nodes")
    }
}

fn with_gates_as_cuts(state: &DesiredState) -> DesiredState {
    let mut cut = state.clone();
    for from in &state.gated {
        let others = state.gated.iter().filter(|to| *to != from);
        cut.cuts.extend(others.map(|to| (from.clone(), to.clone())));
    }
    cut
}

impl Injector for GateInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Gates]
    }

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        self.network.back_end_name().to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            if update.after.gated == update.before.gated {
                return Ok(());
            }
            if update.after.gated.is_empty() {
                self.gates.update(|table| table.open_all(HeldDataOdds::default()));
                return Ok(());
            }
            // The relay looks for a bypass from the last change of its links on.
            let (network, links) = (Arc::clone(&self.network), update.after.link_qualities());
            run_blocking(move || network.apply_links(&links, &Default::default())).await?;
            let packets = Arc::clone(&self.packets);
            let n_nodes = update.after.gated.len();
            let closed = GateTable::new(n_nodes, self.seed, move || packets.notify_one());
            self.gates.update(|table| *table = closed);
            Ok(())
        })
    }

    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async {
            let bypass = self.network.find_bypass(&with_gates_as_cuts(&fault.resolved.state));
            fault.update.evidence.extend(bypass);
            fault.update.evidence.push(self.probe(&fault.update.after).await?);
            Ok(fault.conclude_injection())
        })
    }

    fn verify_stayed_active<'a>(
        &'a self,
        resolved: &'a ResolvedFault,
        _state: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        let bypass = self.network.find_bypass(&with_gates_as_cuts(&resolved.state));
        Box::pin(async { Ok(Vec::from_iter(bypass)) })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            fault.update.evidence.push(self.probe(&fault.update.after).await?);
            Ok(Some(fault.conclude_heal("no gate was closed")))
        })
    }
}
