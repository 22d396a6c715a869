//! Runs user-defined faults. Commands in the cluster file start and end each fault and check that
//! this worked.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_nemeses::{Mechanism as Part, Proof};

use super::{Injector, Transition, Update, Work};
use crate::run::faults::probe::Probe;
use crate::systems::cluster_file::{OwnFaults, Step};

/// Runs the fault commands of a cluster file.
pub(super) struct Commands {
    own: Option<Arc<OwnFaults>>,
}

impl Commands {
    pub(super) fn new(own: Option<Arc<OwnFaults>>) -> Commands {
        Commands { own }
    }

    /// Runs `step` for each fault in turn, because user commands may not expect to run
    /// concurrently.
    async fn tell(&self, faults: &BTreeSet<(String, String)>, step: Step) -> Vec<Proof> {
        let mut proofs = Vec::new();
        for (name, node) in faults {
            if let Some(own) = &self.own {
                proofs.push(own.tell((name, node), step).await);
            }
        }
        proofs
    }
}

impl Injector for Commands {
    fn parts(&self) -> &'static [Part] {
        &[Part::Commands]
    }

    fn back_end(&self, _fault: &Transition<'_>) -> String {
        "command".to_owned()
    }

    fn verify_injected<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Probe> {
        Box::pin(async {
            fault.release_world();
            fault.update.proofs = self.tell(&fault.update.change.begin, Step::Begin).await;
            Ok(fault.injected())
        })
    }

    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            fault.release_world();
            fault.update.proofs = self.tell(&fault.update.change.end, Step::End).await;
            Ok(Some(fault.healed("no command had to be run to heal the fault")))
        })
    }

    fn verify_all_healed<'a>(&'a self, update: &'a mut Update) -> Work<'a, Vec<Proof>> {
        Box::pin(async { Ok(self.tell(&update.change.end, Step::End).await) })
    }
}
