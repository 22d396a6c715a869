//! Defines the [`Injector`] trait, with one implementation for each fault mechanism.
//!
//! An injector applies its part of a state update and verifies the effect. A new one needs a file
//! here and an entry in [`all_injectors`]. It manages one field of [`State`], which faults select
//! through a variant of `squall_nemeses::Mechanism`.

pub(super) mod balancer;
mod certificates;
pub(crate) mod clocks;
mod commands;
mod cuts;
pub(super) mod disks;
mod limits;
mod links;
pub(super) mod processes;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use anyhow::Result;
use squall_nemeses::effect::Prepared;
use squall_nemeses::{Change, Mechanism as Part, Proof, Resolved, State, World, clock};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep_until};

use self::balancer::Balancer;
use self::certificates::Certificates;
use self::clocks::Clocks;
use self::commands::Commands;
use self::cuts::Cuts;
use self::disks::{Disks, PowerCuts};
use self::limits::Limits;
use self::links::Links;
use self::processes::Processes;
use super::membership::Membership;
use super::network::Network;
use super::probe::Probe;
use crate::run::cluster::Cluster;
use crate::systems::cluster_file::OwnFaults;

/// The boxed future that an injector's methods return.
pub(super) type Work<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// Creates all injectors, in the order in which they apply an update:
///
/// - limits before processes: a node must be running for the kernel to OOM-kill it, and a restarted
///   node needs its memory back
/// - disks before processes: probe data is written before a node loses power, and a restarted node
///   needs its disk
/// - certificates before processes: a node reads its certificate when it starts
pub(super) fn all(
    cluster: &Arc<Cluster>,
    network: &Arc<Network>,
    membership: &Arc<Membership>,
    own: Option<Arc<OwnFaults>>,
) -> Vec<Arc<dyn Injector>> {
    vec![
        Arc::new(Links::new(network)),
        Arc::new(Cuts::new(network)),
        Arc::new(Clocks::new(cluster)),
        Arc::new(Limits::new(cluster)),
        Arc::new(Balancer::new(network, cluster)),
        Arc::new(Disks::new(cluster)),
        Arc::new(Certificates::new(cluster)),
        Arc::new(Processes::new(cluster)),
        Arc::clone(membership) as Arc<dyn Injector>,
        Arc::new(Commands::new(own)),
    ]
}

/// Applies and verifies the faults of one mechanism, such as links, disks or clocks.
pub(super) trait Injector: Send + Sync {
    /// Returns the fault mechanisms that this injector implements.
    fn parts(&self) -> &'static [Part];

    /// Returns the name of the back end that applied `fault`, such as `fuse`, for its receipt.
    fn back_end(&self, fault: &Transition<'_>) -> String;

    /// Saves any counters that the next injection or heal would reset.
    fn save_counters(&self) -> Work<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Applies this injector's part of `update`.
    fn apply<'a>(&'a self, _update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Completes work that must wait until all injectors have applied their parts. Injectors are
    /// called in reverse order.
    fn finish<'a>(&'a self, _update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Probes whether a fault that was just applied took effect.
    fn verify_injected<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Probe> {
        Box::pin(async { Ok(fault.injected()) })
    }

    /// Keeps a fault active until `until`.
    fn hold<'a>(&'a self, _resolved: &'a Resolved, until: Instant) -> Work<'a, ()> {
        Box::pin(async move {
            sleep_until(until).await;
            Ok(())
        })
    }

    /// Probes, just before the heal, whether a fault stayed active throughout. Returns no evidence
    /// if the probe at injection is sufficient.
    fn verify_held<'a>(&'a self, _resolved: &'a Resolved, _now: &'a State) -> Work<'a, Vec<Proof>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Probes whether a fault that was just healed is gone. Returns `None` if it is not gone yet
    /// and [`Membership::sweep`] will remove it.
    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>>;

    /// Probes whether the faults that were healed together are all gone.
    fn verify_all_healed<'a>(&'a self, _update: &'a mut Update) -> Work<'a, Vec<Proof>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Describes any fault that is still present although all faults should be healed.
    fn find_leftover(&self) -> Work<'_, Option<String>> {
        Box::pin(async { Ok(None) })
    }
}

/// A change of the desired state, and the evidence collected while it was applied.
#[derive(Default)]
pub(super) struct Update {
    /// The desired state before the update.
    pub(super) before: State,
    /// The desired state after the update.
    pub(super) after: State,
    /// The difference between `before` and `after`.
    pub(super) change: Change,
    /// The link configuration that was applied, if the links changed.
    pub(super) links: Option<squall_nemeses::links::Applied>,
    /// Probe state set up before the link change, with which its effect is verified.
    pub(super) prepared: Prepared,
    /// The clock settings that were applied, by node.
    pub(super) clocks: BTreeMap<String, clock::Set>,
    /// The disks whose power is cut once their nodes have been killed.
    pub(super) power_cuts: PowerCuts,
    /// Probe evidence from all other mechanisms.
    pub(super) proofs: Vec<Proof>,
}

/// A fault that was just injected or healed and is about to be verified.
pub(super) struct Transition<'a> {
    /// The fault's number in the schedule.
    pub(super) id: u64,
    pub(super) part: Part,
    /// The fault with its concrete targets.
    pub(super) resolved: &'a Resolved,
    /// The state change caused by the injection or heal.
    pub(super) update: Update,
    /// Lock on the active faults, so that no other fault changes the state before this one is
    /// verified.
    pub(super) world: Option<MutexGuard<'a, World>>,
}

impl Transition<'_> {
    /// Lets other faults proceed. Call it before a verification that may take long.
    pub(super) fn release_world(&mut self) {
        self.world = None;
    }

    /// Takes the collected evidence and combines it into the probe result of an injection.
    pub(super) fn injected(&mut self) -> Probe {
        Probe::of_injection(self.part, self.resolved, std::mem::take(&mut self.update.proofs))
    }

    /// Takes the collected evidence and combines it into the probe result of a heal. `reason`
    /// explains why a node has no evidence.
    pub(super) fn healed(&mut self, reason: &str) -> Probe {
        Probe::of_heal(self.part, self.resolved, std::mem::take(&mut self.update.proofs), reason)
    }
}
