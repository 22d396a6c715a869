//! Executes the fault schedule, running each fault from its scheduled time to its heal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use squall_nemeses::{Capability, Fault, Mechanism, State, World};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument, info_span};

use super::activity::Activity;
use super::heal::Course;
use super::inject::Injected;
use super::mechanism::{self, Injector, Update};
use super::membership::Membership;
use super::network::Network;
use super::targets::Targets;
use super::triggers::gate::Watch;
use super::triggers::{Event, Triggers};
use crate::plan::{Injection, Plan};
use crate::run::cluster::Cluster;
use crate::run::record::RecorderHandle;
use crate::systems::cluster_file::OwnFaults;

/// Injects and heals faults, and records their stages.
pub(crate) struct Engine {
    /// The active faults and the state that they request.
    pub(super) world: Arc<Mutex<World>>,
    pub(super) mechanisms: Vec<Arc<dyn Injector>>,
    pub(super) membership: Arc<Membership>,
    pub(super) targets: Arc<Targets>,
    triggers: Triggers,
    network: Arc<Network>,
    pub(super) history: RecorderHandle,
}

impl Engine {
    /// Creates an engine with no active faults.
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        network: &Arc<Network>,
        history: RecorderHandle,
        activity: &Arc<Activity>,
        watch: Arc<Watch>,
        plan: &Plan,
        own: Option<Arc<OwnFaults>>,
    ) -> Arc<Engine> {
        let world = Arc::default();
        let can_transfer = plan.system.capabilities().contains(&Capability::Transfer);
        let membership = Membership::new(cluster, &world, can_transfer);
        let topology = plan.topology.clone();
        let targets = Arc::new(Targets::new(cluster, &membership, activity, topology, &world));
        Arc::new(Engine {
            mechanisms: mechanism::all(cluster, network, &membership, own),
            triggers: Triggers::new(cluster, activity, watch, &targets),
            world,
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
    pub(crate) async fn play(
        self: &Arc<Self>,
        schedule: &[Injection],
        began: Instant,
        end: Instant,
    ) -> Result<()> {
        let mut lives = JoinSet::new();
        for (injection, is_last) in with_last_of_kind(schedule) {
            let last = Last { in_time: end - Duration::from_millis(injection.for_ms), end };
            let span = info_span!("fault", id = injection.id, kind = injection.fault.kind());
            let times = Times { began, end, last: is_last.then_some(last) };
            lives.spawn(Arc::clone(self).live(injection.clone(), times).instrument(span));
        }
        while let Some(life) = lives.join_next().await {
            life.context("the task that runs a fault panicked")??;
        }
        Ok(())
    }

    /// Waits until no fault is half injected or half healed, and freezes all faults while the guard
    /// is held. The schedule must no longer be running.
    pub(crate) async fn stand_still(&self) -> MutexGuard<'_, World> {
        self.world.lock().await
    }

    /// Checks that no fault remains after all were healed, before the final reads. Each heal
    /// verifies only its own fault; this inspects the links and nodes as they are.
    ///
    /// # Errors
    /// If a fault remains. That is a harness failure, since the system's behaviour could be due to
    /// it.
    pub(crate) async fn final_check(&self) -> Result<()> {
        for mechanism in &self.mechanisms {
            if let Some(left) = mechanism.find_leftover().await? {
                bail!("a fault is still in effect after all faults were healed: {left}");
            }
        }
        Ok(())
    }

    /// Waits for one fault's time and trigger, injects it, holds it and heals it.
    async fn live(self: Arc<Self>, injection: Injection, times: Times) -> Result<()> {
        let Times { began, end, last } = times;
        let lasts = Duration::from_millis(injection.for_ms);
        tokio::time::sleep_until(began + Duration::from_millis(injection.at_ms)).await;
        let mut event = match &injection.when {
            None if injection.asks().leader => {
                // As with a trigger, wait only while the fault can still last its full duration.
                self.targets.await_leader(end - lasts).await;
                None
            }
            None => None,
            Some(when) => match self.triggers.wait_for(when, end - lasts).await {
                Ok(event) => Some(event),
                Err(why) => {
                    let why = format!("the fault's trigger ({when}) {why}");
                    self.skip(&injection, why, Injected::Not);
                    return Ok(());
                }
            },
        };
        if injection.fault.mechanism() == Mechanism::System {
            // The nodes must carry out this fault themselves, which a node held at its gate cannot
            // do.
            event.iter_mut().for_each(Event::free_node);
        }
        // Hold the turn until the heal, so that the nodes of an upgrade restart one at a time.
        let turn = match self.targets.versions() {
            Some(versions) => versions.turn(&injection.fault).await,
            None => None,
        };
        let due = Instant::now();
        self.triggers.announce(&injection.fault);
        let injected = self.inject(&injection, event.as_ref(), (last, end)).await?;
        if let (Some(turn), Injected::As(..)) = (&turn, &injected) {
            turn.change_program();
        }
        // Release the node that the trigger held, so that it runs into the fault.
        let packet = match event {
            Some(event) => event.let_go().await,
            None => None,
        };
        match injected {
            Injected::Not => Ok(()),
            Injected::As(resolved, since, secession) => {
                // The fault lasts as long as planned, however long it waited for its target and its
                // turn. That wait does not extend it past the fault phase, unless it started after
                // the phase.
                let until = match last {
                    Some(_) if since >= end => since + lasts,
                    _ => (since + lasts).min(end.max(due + lasts)),
                };
                let pulses = match injection.fault.pulse() {
                    Some(pulse) => {
                        Some(self.pulse(injection.id, &resolved.state, pulse, until).await?)
                    }
                    None => None,
                };
                self.mechanism_of(&injection.fault)?.hold(&resolved, until).await?;
                self.heal(&injection, &resolved, Course { pulses, packet, secession }).await
            }
            Injected::Perhaps => {
                tokio::time::sleep_until(due + lasts).await;
                self.undo(injection.id).await
            }
        }
    }

    /// Returns the injector that applies and verifies `fault`.
    pub(super) fn mechanism_of(&self, fault: &Fault) -> Result<&dyn Injector> {
        let part = fault.mechanism();
        let found = self.mechanisms.iter().find(|mechanism| mechanism.parts().contains(&part));
        found
            .map(AsRef::as_ref)
            .with_context(|| format!("this run cannot inject faults of type {part:?}"))
    }

    /// Changes the cluster from the state `before` to the state that the active faults request.
    /// Changes that only the system itself can make are not included.
    pub(super) async fn apply(&self, before: State, world: &World) -> Result<Update> {
        // The progress bar shows this count.
        self.network.faults_in_force.store(world.active().count() as u64, Ordering::Relaxed);
        let after = world.desired();
        let change = self.membership.without_departed(after.change_from(&before), &after);
        let mut update = Update { before, after, change, ..Update::default() };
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
struct Times {
    /// Start of the load.
    began: Instant,
    /// End of the fault phase.
    end: Instant,
    /// Set if this is the last scheduled fault of its kind.
    last: Option<Last>,
}

/// How long the last fault of a kind waits if it cannot be injected yet. Without waiting, the kind
/// might never take effect and the run would prove nothing about it.
#[derive(Clone, Copy)]
pub(super) struct Last {
    /// Latest start at which the fault can still last its full duration.
    pub(super) in_time: Instant,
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
