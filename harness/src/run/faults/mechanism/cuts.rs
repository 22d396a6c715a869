//! Verifies network partitions by sending datagrams between every pair of nodes. The cuts
//! themselves are applied together with all other link changes.

use std::sync::Arc;

use anyhow::{Context, Result};
use squall_nemeses::{Mechanism as Part, Proof, State};

use super::links::{prove_better, prove_changed};
use super::{Injector, Transition, Update, Work};
use crate::run::faults::blocking;
use crate::run::faults::network::Network;
use crate::run::faults::probe::Probe;

/// Injector for network partitions between nodes.
pub(super) struct Cuts {
    network: Arc<Network>,
}

impl Cuts {
    pub(super) fn new(network: &Arc<Network>) -> Cuts {
        Cuts { network: Arc::clone(network) }
    }

    /// Probes that the cut links are exactly those in `state`.
    async fn prove(&self, state: &State) -> Result<Proof> {
        let network = Arc::clone(&self.network);
        let (cuts, links) = (state.cuts.clone(), state.links.clone());
        let report = blocking(move || network.prove(&cuts, &links)).await;
        report.map(Proof::from).context("cannot probe the links between nodes")
    }
}

impl Injector for Cuts {
    fn parts(&self) -> &'static [Part] {
        &[Part::Cuts]
    }

    fn back_end(&self, fault: &Transition<'_>) -> String {
        let links = fault.update.links.as_ref();
        links.map_or(String::new(), |links| links.back_end.name().to_owned())
    }

    fn save_counters(&self) -> Work<'_, ()> {
        let network = Arc::clone(&self.network);
        Box::pin(blocking(move || {
            network.count_drops();
            Ok(())
        }))
    }

    /// Also probes changed links, because losing a failure domain cuts the clients' links too.
    fn verify_injected<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Probe> {
        Box::pin(async {
            let changed = prove_changed(&self.network, &mut fault.update).await?;
            fault.update.proofs.extend(changed);
            fault.update.proofs.push(self.prove(&fault.update.after).await?);
            Ok(fault.injected())
        })
    }

    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            let better = prove_better(&self.network, &mut fault.update).await?;
            fault.update.proofs.extend(better);
            fault.update.proofs.insert(0, self.prove(&fault.update.after).await?);
            Ok(Some(fault.healed("no link was cut")))
        })
    }

    fn verify_all_healed<'a>(&'a self, _update: &'a mut Update) -> Work<'a, Vec<Proof>> {
        Box::pin(async { Ok(vec![self.prove(&State::default()).await?]) })
    }

    fn find_leftover(&self) -> Work<'_, Option<String>> {
        Box::pin(async {
            let Proof { ok, links, .. } = self.prove(&State::default()).await?;
            Ok((!ok).then(|| format!("some links are still cut: {links:?}")))
        })
    }
}
