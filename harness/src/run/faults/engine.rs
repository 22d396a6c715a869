//! Executes the fault schedule, running each fault from its scheduled time to its heal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use squall_nemeses::{ActiveFaults, Capability, DesiredState, Fault, FaultMechanism};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument, info_span};

use super::activity::ClientActivity;
use super::heal::FaultObservations;
use super::inject::InjectionOutcome;
use super::mechanism::{self, Injector, StateUpdate};
use super::membership::MembershipInjector;
use super::network::RunNetwork;
use super::targets::TargetResolver;
use super::triggers::gate::TriggerWatcher;
use super::triggers::{FaultTriggers, TriggerEvent};
use crate::plan::{Injection, Plan};
use crate::run::cluster::NodeCluster;
use crate::run::record::RecorderHandle;
use crate::systems::cluster_file::CustomFaultRunner;

/// Injects and heals faults, and records their stages.
pub(crate) struct FaultEngine {
    /// The active faults and the state that they request.
    pub(super) active_faults: Arc<Mutex<ActiveFaults>>,
    pub(super) mechanisms: Vec<Arc<dyn Injector>>,
    pub(super) membership: Arc<MembershipInjector>,
    pub(super) targets: Arc<TargetResolver>,
    triggers: FaultTriggers,
    network: Arc<RunNetwork>,
    pub(super) history: RecorderHandle,
}

impl FaultEngine {
    /// Creates an engine with no active faults.
    pub(crate) fn new(
        cluster: &Arc<NodeCluster>,
        network: &Arc<RunNetwork>,
        history: RecorderHandle,
        activity: &Arc<ClientActivity>,
        watch: Arc<TriggerWatcher>,
        plan: &Plan,
        custom_faults: Option<Arc<CustomFaultRunner>>,
    ) -> Arc<FaultEngine> {
        let active_faults = Arc::default();
        let can_transfer = plan.system.capabilities().contains(&Capability::Transfer);
        let membership = MembershipInjector::new(cluster, &active_faults, can_transfer);
        let topology = plan.topology.clone();
        let targets =
            Arc::new(TargetResolver::new(cluster, &membership, activity, topology, &active_faults));
        Arc::new(FaultEngine {
            mechanisms: mechanism::all_injectors(cluster, network, &membership, custom_faults),
            triggers: FaultTriggers::new(cluster, activity, watch, &targets),
            active_faults,
            membership,
            targets,
            network: Arc::clone(network),
            history,
        })
    }

    /// Executes the whole schedule, from the start of the load to the end of the fault phase.
    /// Dropping the future leaves faults active, so always call [`FaultEngine::heal_all`]
    /// afterwards.
    ///
    /// # Errors
    /// If a mechanism fails. A fault that has no effect is not an error; its probe records that.
    pub(crate) async fn run_schedule(
        self: &Arc<Self>,
        schedule: &[Injection],
        began: Instant,
        end: Instant,
    ) -> Result<()> {
        let mut tasks = JoinSet::new();
        for (injection, is_last) in with_last_of_kind(schedule) {
            let last = LastFaultDeadline {
                latest_start: end - Duration::from_millis(injection.for_ms),
                end,
            };
            let span = info_span!("fault", id = injection.id, kind = injection.fault.kind());
            let times = FaultWindow { began, end, last: is_last.then_some(last) };
            tasks.spawn(Arc::clone(self).run_fault(injection.clone(), times).instrument(span));
        }
        while let Some(task) = tasks.join_next().await {
            task.context("the task that runs a fault panicked")??;
        }
        Ok(())
    }

    /// Waits until no fault is half injected or half healed, and freezes all faults while the guard
    /// is held. The schedule must no longer be running.
    pub(crate) async fn freeze_faults(&self) -> MutexGuard<'_, ActiveFaults> {
        self.active_faults.lock().await
    }

    /// Checks that no fault remains after all were healed, before the final reads. Each heal
    /// verifies only its own fault; this inspects the links and nodes as they are.
    ///
    /// # Errors
    /// If a fault remains. That is a harness failure, since the system's behaviour could be due to
    /// it.
    pub(crate) async fn check_no_leftovers(&self) -> Result<()> {
        for mechanism in &self.mechanisms {
            if let Some(leftover) = mechanism.find_leftover().await? {
                bail!("a fault is still in effect after all faults were healed: {leftover}");
            }
        }
        Ok(())
    }

    /// Waits for one fault's time and trigger, injects it, holds it and heals it.
    async fn run_fault(self: Arc<Self>, injection: Injection, times: FaultWindow) -> Result<()> {
        let FaultWindow { began, end, last } = times;
        let duration = Duration::from_millis(injection.for_ms);
        tokio::time::sleep_until(began + Duration::from_millis(injection.at_ms)).await;
        let mut event = match &injection.when {
            None if injection.required_lookups().leader => {
                // As with a trigger, wait only while the fault can still last its full duration.
                self.targets.await_leader(end - duration).await;
                None
            }
            None => None,
            Some(when) => match self.triggers.wait_for(when, end - duration).await {
                Ok(event) => Some(event),
                Err(why) => {
                    let why = format!("the fault's trigger ({when}) {why}");
                    self.record_skip(&injection, why, InjectionOutcome::Skipped);
                    return Ok(());
                }
            },
        };
        if injection.fault.mechanism() == FaultMechanism::System {
            // The nodes must carry out this fault themselves, which a node held at its gate cannot
            // do.
            event.iter_mut().for_each(TriggerEvent::release_node);
        }
        // Hold the turn until the heal, so that the nodes of an upgrade restart one at a time.
        let turn = match self.targets.versions() {
            Some(versions) => versions.begin_switch(&injection.fault).await,
            None => None,
        };
        let due = Instant::now();
        self.triggers.before_injection(&injection.fault);
        let injected = self.inject(&injection, event.as_ref(), (last, end)).await?;
        if let (Some(turn), InjectionOutcome::Active(..)) = (&turn, &injected) {
            turn.change_program();
        }
        // Release the node that the trigger held, so that it runs into the fault.
        let packet = match event {
            Some(event) => event.release().await,
            None => None,
        };
        match injected {
            InjectionOutcome::Skipped => Ok(()),
            InjectionOutcome::Active(resolved, since, secession) => {
                // The fault lasts as long as planned, however long it waited for its target and its
                // turn. That wait does not extend it past the fault phase, unless it started after
                // the phase.
                let until = match last {
                    Some(_) if since >= end => since + duration,
                    _ => (since + duration).min(end.max(due + duration)),
                };
                let pulses = match injection.fault.pulse() {
                    Some(pulse) => {
                        Some(self.run_pulses(injection.id, &resolved.state, pulse, until).await?)
                    }
                    None => None,
                };
                self.injector_for(&injection.fault)?.hold(&resolved, until).await?;
                self.heal(&injection, &resolved, FaultObservations { pulses, packet, secession })
                    .await
            }
            InjectionOutcome::Unconfirmed => {
                tokio::time::sleep_until(due + duration).await;
                self.revert_unconfirmed(injection.id).await
            }
        }
    }

    /// Returns the injector that applies and verifies `fault`.
    pub(super) fn injector_for(&self, fault: &Fault) -> Result<&dyn Injector> {
        let mechanism_kind = fault.mechanism();
        let found = self
            .mechanisms
            .iter()
            .find(|mechanism| mechanism.mechanisms().contains(&mechanism_kind));
        found
            .map(AsRef::as_ref)
            .with_context(|| format!("this run cannot inject faults of type {mechanism_kind:?}"))
    }

    /// Changes the cluster from the state `before` to the state that the active faults request.
    /// Changes that only the system itself can make are not included.
    pub(super) async fn apply_desired_state(
        &self,
        before: DesiredState,
        active_faults: &ActiveFaults,
    ) -> Result<StateUpdate> {
        // The progress bar shows this count.
        self.network
            .n_active_faults
            .store(active_faults.active().count() as u64, Ordering::Relaxed);
        let after = active_faults.desired();
        let change = self.membership.without_needless_restarts(after.change_from(&before), &after);
        let mut update = StateUpdate { before, after, change, ..StateUpdate::default() };
        for mechanism in &self.mechanisms {
            mechanism.apply(&mut update).await?;
        }
        for mechanism in self.mechanisms.iter().rev() {
            mechanism.finish(&mut update).await?;
        }
        Ok(update)
    }
}

/// The time window in which a fault may be active.
struct FaultWindow {
    /// Start of the load.
    began: Instant,
    /// End of the fault phase.
    end: Instant,
    /// Set if this is the last scheduled fault of its kind.
    last: Option<LastFaultDeadline>,
}

/// How long the last fault of a kind waits if it cannot be injected yet. Without waiting, the kind
/// might never take effect and the run would prove nothing about it.
#[derive(Clone, Copy)]
pub(super) struct LastFaultDeadline {
    /// Latest start at which the fault can still last its full duration.
    pub(super) latest_start: Instant,
    /// End of the fault phase, the deadline for systems that need longer.
    pub(super) end: Instant,
}

/// Pairs each injection with whether it is the last of its kind in the schedule.
fn with_last_of_kind(schedule: &[Injection]) -> Vec<(&Injection, bool)> {
    let mut seen = BTreeSet::new();
    let mut marked: Vec<_> = schedule
        .iter()
        .rev()
        .map(|injection| (injection, seen.insert(injection.fault.kind())))
        .collect();
    marked.reverse();
    marked
}
