//! Applies all link changes at once, including partitions, and verifies them by their effect on
//! test datagrams and connections.

use std::sync::Arc;

use anyhow::{Context, Result};
use squall_nemeses::{DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault};

use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::faults::network::RunNetwork;
use crate::run::faults::probe::FaultVerification;
use crate::run::faults::run_blocking;

/// Delays, drops, reorders and corrupts packets on network links.
pub(super) struct LinkInjector {
    network: Arc<RunNetwork>,
}

impl LinkInjector {
    pub(super) fn new(network: &Arc<RunNetwork>) -> LinkInjector {
        LinkInjector { network: Arc::clone(network) }
    }
}

impl Injector for LinkInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Links]
    }

    fn back_end_name(&self, fault: &FaultToVerify<'_>) -> String {
        let shaping = fault.update.links.as_ref().and_then(|links| links.shaping);
        shaping.map_or(self.network.back_end_name(), |it| it.name()).to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            let Some(links) = update.change.network.clone() else { return Ok(()) };
            let (network, turned) = (Arc::clone(&self.network), update.change.turned.clone());
            let changed = run_blocking(move || network.apply_links(&links, &turned)).await;
            let (links, prepared) = changed.context("cannot reconfigure the network links")?;
            (update.links, update.reset_probe_connections) = (Some(links), prepared);
            Ok(())
        })
    }

    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async {
            probe_injected_links(&self.network, fault).await?;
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
            Ok(Some(
                fault.conclude_heal("other active faults have the same effect or mask this fault"),
            ))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        update: &'a mut FaultStateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async move {
            Ok(probe_healed_links(&self.network, update).await?.into_iter().collect())
        })
    }
}

/// Adds the evidence that the links have changed, and that no traffic avoids them.
pub(super) async fn probe_injected_links(
    network: &Arc<RunNetwork>,
    fault: &mut FaultToVerify<'_>,
) -> Result<()> {
    let changed = probe_changed_links(network, &mut fault.update).await?;
    fault.update.evidence.extend(changed);
    fault.update.evidence.extend(network.find_bypass(&fault.resolved.state));
    Ok(())
}

/// Probes that each link whose degradation changed behaves as requested. Returns `None` if none
/// changed.
async fn probe_changed_links(
    network: &Arc<RunNetwork>,
    update: &mut FaultStateUpdate,
) -> Result<Option<ProbeEvidence>> {
    if update.change.turned.is_empty() {
        return Ok(None);
    }
    let (network, turned) = (Arc::clone(network), update.change.turned.clone());
    let mut prepared = std::mem::take(&mut update.reset_probe_connections);
    let report = run_blocking(move || network.verify_link_changes(&turned, &mut prepared)).await;
    report.map(ProbeEvidence::from).map(Some).context("cannot probe the links that changed")
}

/// Verifies the network links that a heal has changed. If the probe could not measure anything,
/// returns `None` instead of a failure.
pub(super) async fn probe_healed_links(
    network: &Arc<RunNetwork>,
    update: &mut FaultStateUpdate,
) -> Result<Option<ProbeEvidence>> {
    let evidence = probe_changed_links(network, update).await?;
    Ok(evidence.filter(|evidence| {
        evidence.effect.as_ref().is_none_or(|effect| !effect.has_no_measurements())
    }))
}
