//! Faults of the user's own: commands begin and end them, and a command looks whether they did.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_nemeses::{Mechanism as Part, Proof};

use super::{Injector, Transition, Update, Work};
use crate::run::faults::probe::Probe;
use crate::systems::cluster_file::{OwnFaults, Step};

/// Runs the commands of a cluster file.
pub(super) struct Commands {
    own: Option<Arc<OwnFaults>>,
}

impl Commands {
    pub(super) fn new(own: Option<Arc<OwnFaults>>) -> Commands {
        Commands { own }
    }

    /// Takes one step of each fault, one after the other: they are the user's, who may not expect two
    /// at once.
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
