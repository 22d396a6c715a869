//! Defines the [`Injector`] trait, with one implementation for each fault mechanism.
//!
//! An injector applies its part of a state update and verifies the effect. A new one needs a file
//! here and an entry in [`all_injectors`]. It manages one field of [`DesiredState`], which faults
//! select through a variant of `squall_nemeses::FaultMechanism`.

pub(super) mod balancer;
mod certificates;
pub(crate) mod clocks;
pub(in crate::run) mod commands;
mod cuts;
pub(super) mod disks;
pub(super) mod gates;
mod host_addresses;
pub(in crate::run) mod host_inspection;
mod hosts;
mod limits;
mod links;
pub(super) mod processes;
pub(super) mod programs;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use anyhow::Result;
use squall_nemeses::effect::ConnectionsAwaitingReset;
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
use self::disks::{DiskInjector, PendingPowerCuts};
use self::hosts::HostInjector;
use self::limits::ResourceLimitInjector;
use self::links::LinkInjector;
use self::processes::ProcessInjector;
use super::membership::MembershipInjector;
use super::network::RunNetwork;
use super::probe::FaultVerification;
use crate::plan::RunPlan;
use crate::run::cluster::NodeCluster;
use crate::run::faults::activity::ClientActivity;

/// The boxed future that an injector's methods return.
pub(super) type InjectorFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// Creates all injectors, in the order in which they are called to apply a change. The injector
/// that kills and restarts processes must come after these:
///
/// - Resource limits: the kernel can only OOM-kill a running node, and a node needs its memory back
///   before it restarts.
/// - Disks: test data must be written before a node loses power, and a node needs its disk back
///   before it restarts.
/// - Certificates: a node reads its certificate when it starts.
///
/// A running cluster has no `network` of Squall's, and only the faults that its file defines.
pub(super) fn all_injectors(
    cluster: &Arc<NodeCluster>,
    network: Option<&Arc<RunNetwork>>,
    membership: &Arc<MembershipInjector>,
    (commands, activity): (&CommandInjector, &ClientActivity),
    plan: &RunPlan,
) -> Vec<Arc<dyn Injector>> {
    let custom_faults: Arc<dyn Injector> = Arc::new(commands.clone());
    let Some(network) = network else {
        let hosts = commands
            .runner
            .iter()
            .map(|it| Arc::new(HostInjector::new(cluster, it, &activity.replies)) as _);
        return hosts.chain([custom_faults]).collect();
    };
    vec![
        Arc::new(LinkInjector::new(network)),
        Arc::new(PartitionInjector::new(network)),
        Arc::new(ClockInjector::new(cluster)),
        Arc::new(ResourceLimitInjector::new(cluster, plan)),
        Arc::new(BalancerInjector::new(network, cluster)),
        Arc::new(DiskInjector::new(cluster)),
        Arc::new(CertificateInjector::new(cluster)),
        Arc::new(ProcessInjector::new(cluster)),
        Arc::clone(membership) as Arc<dyn Injector>,
        custom_faults,
    ]
}

/// Applies and verifies the faults of one mechanism, such as links, disks or clocks.
pub(super) trait Injector: Send + Sync {
    /// Returns the fault mechanisms that this injector implements.
    fn mechanisms(&self) -> &'static [FaultMechanism];

    /// Returns the name of the tool or technique that injected `fault`, such as `fuse` or
    /// `sigkill`. The name is recorded in the history.
    fn back_end_name(&self, fault: &FaultToVerify<'_>) -> String;

    /// Saves statistics that the next injection or heal would reset, such as the number of dropped
    /// packets.
    fn save_counters(&self) -> InjectorFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Applies this injector's part of `update`.
    fn apply<'a>(&'a self, _update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Performs the second step of an update, after `apply` has been called on every injector. For
    /// example, disks lose power only once their nodes are killed. This step visits the injectors
    /// in reverse order.
    fn finish_update<'a>(&'a self, _update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Probes whether a fault that was just applied took effect.
    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async { Ok(fault.conclude_injection()) })
    }

    /// Waits until `until` while the fault is active. An injector overrides this if its fault must
    /// be renewed to stay in effect.
    fn keep_active_until<'a>(
        &'a self,
        _resolved: &'a ResolvedFault,
        until: Instant,
    ) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            sleep_until(until).await;
            Ok(())
        })
    }

    /// Probes, just before the heal, whether a fault stayed active throughout. Returns no evidence
    /// if the probe at injection is sufficient.
    fn verify_stayed_active<'a>(
        &'a self,
        _resolved: &'a ResolvedFault,
        _state: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Checks that a fault that was just healed is really gone. Returns `None` if the heal is
    /// deferred to a later call of [`MembershipInjector::restore_original_members`].
    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>>;

    /// Probes whether the faults that were healed together are all gone.
    fn verify_all_healed<'a>(
        &'a self,
        _update: &'a mut FaultStateUpdate,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Describes any fault that is still present although all faults should be healed.
    fn describe_unhealed_fault(&self) -> InjectorFuture<'_, Option<String>> {
        Box::pin(async { Ok(None) })
    }
}

/// A change to the set of active faults, which is passed to each injector in turn. The injectors
/// add what they did and what their probes saw.
#[derive(Default)]
pub(super) struct FaultStateUpdate {
    /// The desired state before the update.
    pub(super) before: DesiredState,
    /// The desired state after the update.
    pub(super) after: DesiredState,
    /// The difference between `before` and `after`.
    pub(super) change: StateTransition,
    /// The network settings that this update installed; `None` if it changed no link between hosts.
    pub(super) links: Option<squall_nemeses::link_control::LinkChangeSummary>,
    /// Test TCP connections that are opened before a network fault is applied. They are used
    /// afterwards to verify that the fault reset connections.
    pub(super) reset_probe_connections: ConnectionsAwaitingReset,
    /// The clock settings that were applied, by node.
    pub(super) clocks: BTreeMap<String, clock::ClockChange>,
    /// The disks whose power is cut once their nodes have been killed.
    pub(super) power_cuts: PendingPowerCuts,
    /// Probe results that show whether the update took effect.
    pub(super) evidence: Vec<ProbeEvidence>,
}

/// A fault that was just injected or healed and is about to be verified.
pub(super) struct FaultToVerify<'a> {
    /// The fault's number in the schedule.
    pub(super) id: u64,
    pub(super) mechanism: FaultMechanism,
    /// The fault with its concrete targets.
    pub(super) resolved: &'a ResolvedFault,
    /// The state change caused by the injection or heal.
    pub(super) update: FaultStateUpdate,
    /// The lock on the set of active faults. Holding it keeps other faults from being injected or
    /// healed until this one is verified.
    pub(super) guard: Option<MutexGuard<'a, ActiveFaults>>,
}

impl FaultToVerify<'_> {
    /// Unlocks the set of active faults, so that other faults can be injected or healed. Call this
    /// before a slow verification.
    pub(super) fn unlock_active_faults(&mut self) {
        self.guard = None;
    }

    /// Returns whether the fault took effect, judging by the probe evidence collected so far. The
    /// evidence is moved into the result.
    pub(super) fn conclude_injection(&mut self) -> FaultVerification {
        FaultVerification::from_injection_evidence(
            self.mechanism,
            self.resolved,
            std::mem::take(&mut self.update.evidence),
        )
    }

    /// Returns whether the fault is gone, judging by the probe evidence collected so far. The
    /// evidence is moved into the result. For a node that was not probed, the result gives
    /// `no_evidence_reason`.
    pub(super) fn conclude_heal(&mut self, no_evidence_reason: &str) -> FaultVerification {
        FaultVerification::from_heal_evidence(
            self.mechanism,
            self.resolved,
            std::mem::take(&mut self.update.evidence),
            no_evidence_reason,
        )
    }
}
