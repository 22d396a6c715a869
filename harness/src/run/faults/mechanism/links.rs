//! Applies all link changes at once, including partitions, and verifies them by their effect on
//! test datagrams and connections.

use std::sync::Arc;

use anyhow::{Context, Result};
use squall_nemeses::{FaultMechanism, ProbeEvidence};

use super::{FaultTransition, Injector, InjectorFuture, StateUpdate};
use crate::run::faults::network::RunNetwork;
use crate::run::faults::probe::StageProbe;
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

    fn back_end(&self, fault: &FaultTransition<'_>) -> String {
        let name = |links: &squall_nemeses::link_control::AppliedLinks| match links.shaping {
            Some(shaping) => shaping.name().to_owned(),
            None => links.back_end.name().to_owned(),
        };
        fault.update.links.as_ref().map_or(String::new(), name)
    }

    fn apply<'a>(&'a self, update: &'a mut StateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            let Some(links) = update.change.network.clone() else { return Ok(()) };
            let (network, turned) = (Arc::clone(&self.network), update.change.turned.clone());
            let changed = run_blocking(move || network.apply_links(&links, &turned)).await;
            let (links, prepared) = changed.context("cannot reconfigure the network links")?;
            (update.links, update.prepared) = (Some(links), prepared);
            Ok(())
        })
    }

    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, StageProbe> {
        Box::pin(async {
            let changed = probe_changed_links(&self.network, &mut fault.update).await?;
            fault.update.evidence.extend(changed);
            Ok(fault.injection_probe())
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, Option<StageProbe>> {
        Box::pin(async {
            let better = probe_improved_links(&self.network, &mut fault.update).await?;
            fault.update.evidence.extend(better);
            Ok(Some(
                fault.heal_probe("other active faults have the same effect or mask this fault"),
            ))
        })
    }

    fn verify_all_healed<'a>(
        &'a self,
        update: &'a mut StateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async move {
            Ok(probe_improved_links(&self.network, update).await?.into_iter().collect())
        })
    }
}

/// Probes that each link whose degradation changed behaves as requested. Returns `None` if none
/// changed.
pub(super) async fn probe_changed_links(
    network: &Arc<RunNetwork>,
    update: &mut StateUpdate,
) -> Result<Option<ProbeEvidence>> {
    if update.change.turned.is_empty() {
        return Ok(None);
    }
    let (network, turned) = (Arc::clone(network), update.change.turned.clone());
    let mut prepared = std::mem::take(&mut update.prepared);
    let report = run_blocking(move || network.verify_link_changes(&turned, &mut prepared)).await;
    report.map(ProbeEvidence::from).map(Some).context("cannot probe the links that changed")
}

/// Like [`probe_changed_links`], for links that only improved. A probe that observed nothing is
/// discarded instead of counting as a failure.
pub(super) async fn probe_improved_links(
    network: &Arc<RunNetwork>,
    update: &mut StateUpdate,
) -> Result<Option<ProbeEvidence>> {
    let evidence = probe_changed_links(network, update).await?;
    Ok(evidence
        .filter(|evidence| evidence.effect.as_ref().is_none_or(|effect| !effect.saw_nothing())))
}
