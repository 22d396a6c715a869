//! Plays the schedule: each fault from its time to its heal.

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
    /// What the faults in force ask for.
    pub(super) world: Arc<Mutex<World>>,
    pub(super) mechanisms: Vec<Arc<dyn Injector>>,
    pub(super) membership: Arc<Membership>,
    pub(super) targets: Arc<Targets>,
    triggers: Triggers,
    network: Arc<Network>,
    pub(super) history: RecorderHandle,
}

impl Engine {
    /// An engine that has done nothing yet.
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

    /// Plays the whole schedule, from the beginning of the load to the end of the storm. Dropping
    /// the future leaves faults in force: call [`Engine::heal_all`] afterwards, always.
    ///
    /// # Errors
    /// When a mechanism fails. A fault that does not take effect is no error but a probe that says
    /// so.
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

    /// Waits until no fault is half injected or half healed, and keeps all of them as they are. The
    /// schedule must not be played any more.
    pub(crate) async fn stand_still(&self) -> MutexGuard<'_, World> {
        self.world.lock().await
    }

    /// Looks for what is left of any fault when all were healed, before everything is read once
    /// more. Each heal proved what it ended. This looks at links and nodes as they are, so it finds
    /// what no heal knew of.
    ///
    /// # Errors
    /// Names what is left: a failure of the harness, since what the system then did is not its own.
    pub(crate) async fn final_check(&self) -> Result<()> {
        for mechanism in &self.mechanisms {
            if let Some(left) = mechanism.find_leftover().await? {
                bail!("a fault is still in effect after all faults were healed: {left}");
            }
        }
        Ok(())
    }

    /// One fault from its time to its heal.
    async fn live(self: Arc<Self>, injection: Injection, times: Times) -> Result<()> {
        let Times { began, end, last } = times;
        let lasts = Duration::from_millis(injection.for_ms);
        tokio::time::sleep_until(began + Duration::from_millis(injection.at_ms)).await;
        let mut event = match &injection.when {
            None if injection.asks().leader => {
                // As for an event: so long that it can still stay as long as it should.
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
            // The nodes are asked to do it, and one at its gate does nothing.
            event.iter_mut().for_each(Event::free_node);
        }
        // Until its end, so that the nodes of an upgrade restart one after another.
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
        // A node that was kept at the event goes on, into the fault.
        let packet = match event {
            Some(event) => event.let_go().await,
            None => None,
        };
        match injected {
            Injected::Not => Ok(()),
            Injected::As(resolved, since, secession) => {
                // It lasts as long as planned, however long it waited for its role and its turn,
                // but never past the storm for that, unless it came after it.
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

    /// What applies and proves such a fault.
    pub(super) fn mechanism_of(&self, fault: &Fault) -> Result<&dyn Injector> {
        let part = fault.mechanism();
        let found = self.mechanisms.iter().find(|mechanism| mechanism.parts().contains(&part));
        found
            .map(AsRef::as_ref)
            .with_context(|| format!("this run cannot inject faults of type {part:?}"))
    }

    /// Applies what all faults in force ask for now, but for what only the system can do. They
    /// asked for `before` until now.
    pub(super) async fn apply(&self, before: State, world: &World) -> Result<Update> {
        // For the progress bar.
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

/// When a fault may be in force.
struct Times {
    /// The beginning of the load.
    began: Instant,
    /// The end of the storm.
    end: Instant,
    /// Of the last of its kind.
    last: Option<Last>,
}

/// How long the last fault of its kind waits if it cannot be yet: without it the kind might never
/// take effect, and the run prove nothing.
#[derive(Clone, Copy)]
pub(super) struct Last {
    /// Until it could not stay any more as long as it should.
    pub(super) in_time: Instant,
    /// The end of the storm, for systems that need longer.
    pub(super) end: Instant,
}

/// Each injection, and whether it is the last of its kind.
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
