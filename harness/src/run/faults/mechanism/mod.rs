//! Defines the [`Injector`] trait, with one implementation for each fault mechanism.
//!
//! An injector applies its part of a state update and verifies the effect. A new one needs a file
//! here and an entry in [`all_injectors`]. It manages one field of [`DesiredState`], which faults select
//! through a variant of `squall_nemeses::FaultMechanism`.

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
use squall_nemeses::effect::PreparedConnections;
use squall_nemeses::{
    ActiveFaults, DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault, StateTransition,
    clock,
};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep_until};

use self::balancer::BalancerInjector;
use self::certificates::CertificateInjector;
use self::clocks::ClockInjector;
use self::commands::CommandInjector;
use self::cuts::PartitionInjector;
use self::disks::{DiskInjector, PowerCuts};
use self::limits::ResourceLimitInjector;
use self::links::LinkInjector;
use self::processes::ProcessInjector;
use super::membership::MembershipInjector;
use super::network::RunNetwork;
use super::probe::StageProbe;
use crate::run::cluster::NodeCluster;
use crate::systems::cluster_file::CustomFaultRunner;

/// The boxed future that an injector's methods return.
pub(super) type InjectorFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// Creates all injectors, in the order in which they apply an update:
///
/// - limits before processes: a node must be running for the kernel to OOM-kill it, and a restarted
///   node needs its memory back
/// - disks before processes: probe data is written before a node loses power, and a restarted node
///   needs its disk
/// - certificates before processes: a node reads its certificate when it starts
pub(super) fn all_injectors(
    cluster: &Arc<NodeCluster>,
    network: &Arc<RunNetwork>,
    membership: &Arc<MembershipInjector>,
    custom_faults: Option<Arc<CustomFaultRunner>>,
) -> Vec<Arc<dyn Injector>> {
    vec![
        Arc::new(LinkInjector::new(network)),
        Arc::new(PartitionInjector::new(network)),
        Arc::new(ClockInjector::new(cluster)),
        Arc::new(ResourceLimitInjector::new(cluster)),
        Arc::new(BalancerInjector::new(network, cluster)),
        Arc::new(DiskInjector::new(cluster)),
        Arc::new(CertificateInjector::new(cluster)),
        Arc::new(ProcessInjector::new(cluster)),
        Arc::clone(membership) as Arc<dyn Injector>,
        Arc::new(CommandInjector::new(custom_faults)),
    ]
}

/// Applies and verifies the faults of one mechanism, such as links, disks or clocks.
pub(super) trait Injector: Send + Sync {
    /// Returns the fault mechanisms that this injector implements.
    fn mechanisms(&self) -> &'static [FaultMechanism];

    /// Returns the name of the back end that applied `fault`, such as `fuse`, for its receipt.
    fn back_end(&self, fault: &FaultTransition<'_>) -> String;

    /// Saves any counters that the next injection or heal would reset.
    fn save_counters(&self) -> InjectorFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Applies this injector's part of `update`.
    fn apply<'a>(&'a self, _update: &'a mut StateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Completes work that must wait until all injectors have applied their parts. Injectors are
    /// called in reverse order.
    fn finish<'a>(&'a self, _update: &'a mut StateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Probes whether a fault that was just applied took effect.
    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, StageProbe> {
        Box::pin(async { Ok(fault.injection_probe()) })
    }

    /// Keeps a fault active until `until`.
    fn hold<'a>(&'a self, _resolved: &'a ResolvedFault, until: Instant) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            sleep_until(until).await;
            Ok(())
        })
    }

    /// Probes, just before the heal, whether a fault stayed active throughout. Returns no evidence
    /// if the probe at injection is sufficient.
    fn verify_held<'a>(
        &'a self,
        _resolved: &'a ResolvedFault,
        _state: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Probes whether a fault that was just healed is gone. Returns `None` if it is not gone yet
    /// and [`MembershipInjector::reconcile`] will remove it.
    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, Option<StageProbe>>;

    /// Probes whether the faults that were healed together are all gone.
    fn verify_all_healed<'a>(
        &'a self,
        _update: &'a mut StateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Describes any fault that is still present although all faults should be healed.
    fn find_leftover(&self) -> InjectorFuture<'_, Option<String>> {
        Box::pin(async { Ok(None) })
    }
}

/// A change of the desired state, and the evidence collected while it was applied.
#[derive(Default)]
pub(super) struct StateUpdate {
    /// The desired state before the update.
    pub(super) before: DesiredState,
    /// The desired state after the update.
    pub(super) after: DesiredState,
    /// The difference between `before` and `after`.
    pub(super) change: StateTransition,
    /// The link configuration that was applied, if the links changed.
    pub(super) links: Option<squall_nemeses::link_control::AppliedLinks>,
    /// Probe state set up before the link change, with which its effect is verified.
    pub(super) prepared: PreparedConnections,
    /// The clock settings that were applied, by node.
    pub(super) clocks: BTreeMap<String, clock::ClockChange>,
    /// The disks whose power is cut once their nodes have been killed.
    pub(super) power_cuts: PowerCuts,
    /// Probe evidence from all other mechanisms.
    pub(super) evidence: Vec<ProbeEvidence>,
}

/// A fault that was just injected or healed and is about to be verified.
pub(super) struct FaultTransition<'a> {
    /// The fault's number in the schedule.
    pub(super) id: u64,
    pub(super) mechanism: FaultMechanism,
    /// The fault with its concrete targets.
    pub(super) resolved: &'a ResolvedFault,
    /// The state change caused by the injection or heal.
    pub(super) update: StateUpdate,
    /// Lock on the active faults, so that no other fault changes the state before this one is
    /// verified.
    pub(super) guard: Option<MutexGuard<'a, ActiveFaults>>,
}

impl FaultTransition<'_> {
    /// Lets other faults proceed. Call it before a verification that may take long.
    pub(super) fn release_lock(&mut self) {
        self.guard = None;
    }

    /// Takes the collected evidence and combines it into the probe result of an injection.
    pub(super) fn injection_probe(&mut self) -> StageProbe {
        StageProbe::from_injection(
            self.mechanism,
            self.resolved,
            std::mem::take(&mut self.update.evidence),
        )
    }

    /// Takes the collected evidence and combines it into the probe result of a heal. `reason`
    /// explains why a node has no evidence.
    pub(super) fn heal_probe(&mut self, reason: &str) -> StageProbe {
        StageProbe::from_heal(
            self.mechanism,
            self.resolved,
            std::mem::take(&mut self.update.evidence),
            reason,
        )
    }
}
