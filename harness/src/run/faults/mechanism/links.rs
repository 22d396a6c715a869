//! Applies all link changes at once, including partitions, and verifies them by their effect on
//! test datagrams and connections.

use std::sync::Arc;

use anyhow::{Context, Result};
use squall_nemeses::{Mechanism as Part, Proof};

use super::{Injector, Transition, Update, Work};
use crate::run::faults::blocking;
use crate::run::faults::network::Network;
use crate::run::faults::probe::Probe;

/// Delays, drops, reorders and corrupts packets on network links.
pub(super) struct Links {
    network: Arc<Network>,
}

impl Links {
    pub(super) fn new(network: &Arc<Network>) -> Links {
        Links { network: Arc::clone(network) }
    }
}

impl Injector for Links {
    fn parts(&self) -> &'static [Part] {
        &[Part::Links]
    }

    fn back_end(&self, fault: &Transition<'_>) -> String {
        let name = |links: &squall_nemeses::links::Applied| match links.shaping {
            Some(shaping) => shaping.name().to_owned(),
            None => links.back_end.name().to_owned(),
        };
        fault.update.links.as_ref().map_or(String::new(), name)
    }

    fn apply<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            let Some(links) = update.change.network.clone() else { return Ok(()) };
            let (network, turned) = (Arc::clone(&self.network), update.change.turned.clone());
            let changed = blocking(move || network.apply(&links, &turned)).await;
            let (links, prepared) = changed.context("cannot reconfigure the network links")?;
            (update.links, update.prepared) = (Some(links), prepared);
            Ok(())
        })
    }

    fn verify_injected<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Probe> {
        Box::pin(async {
            let changed = prove_changed(&self.network, &mut fault.update).await?;
            fault.update.proofs.extend(changed);
            Ok(fault.injected())
        })
    }

    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            let better = prove_better(&self.network, &mut fault.update).await?;
            fault.update.proofs.extend(better);
            Ok(Some(fault.healed("other active faults have the same effect or mask this fault")))
        })
    }

    fn verify_all_healed<'a>(&'a self, update: &'a mut Update) -> Work<'a, Vec<Proof>> {
        Box::pin(
            async move { Ok(prove_better(&self.network, update).await?.into_iter().collect()) },
        )
    }
}

/// Probes that each link whose degradation changed behaves as requested. Returns `None` if none
/// changed.
pub(super) async fn prove_changed(
    network: &Arc<Network>,
    update: &mut Update,
) -> Result<Option<Proof>> {
    if update.change.turned.is_empty() {
        return Ok(None);
    }
    let (network, turned) = (Arc::clone(network), update.change.turned.clone());
    let mut prepared = std::mem::take(&mut update.prepared);
    let report = blocking(move || network.prove_turned(&turned, &mut prepared)).await;
    report.map(Proof::from).map(Some).context("cannot probe the links that changed")
}

/// Like [`probe_changed_links`], for links that only improved. A probe that observed nothing is
/// discarded instead of counting as a failure.
pub(super) async fn prove_better(
    network: &Arc<Network>,
    update: &mut Update,
) -> Result<Option<Proof>> {
    let proof = prove_changed(network, update).await?;
    Ok(proof.filter(|proof| proof.effect.as_ref().is_none_or(|effect| !effect.saw_nothing())))
}
