//! The end of a fault: what it asked for is taken away, what others ask for stays, and both are
//! seen.

use anyhow::Result;
use squall_nemeses::Resolved;
use squall_nemeses::switch::Released;
use tracing::info;

use super::engine::Engine;
use super::mechanism::Transition;
use super::membership::secession::Secession;
use super::probe::{Healed, Probe};
use super::pulse::Pulses;
use super::stages::{StageEvent, record_stage, value};
use crate::plan::Injection;

/// What happened while a fault was in force.
pub(super) struct Course {
    /// How often it came, if it came and went.
    pub(super) pulses: Option<Pulses>,
    /// What became of the packet that it waited for, if it did, when it was let go.
    pub(super) packet: Option<Released>,
    /// What a leader was asked for behind its cut.
    pub(super) secession: Option<Secession>,
}

impl Engine {
    /// Takes a fault away, and says with its proof what happened in its `course`.
    ///
    /// # Errors
    /// When a mechanism fails.
    pub(super) async fn heal(
        &self,
        injection: &Injection,
        resolved: &Resolved,
        course: Course,
    ) -> Result<()> {
        let (id, kind, part) = (injection.id, injection.fault.kind(), injection.fault.mechanism());
        let mechanism = self.mechanism_of(&injection.fault)?;
        let mut world = self.world.lock().await;
        mechanism.save_counters().await?;
        let before = world.desired();
        if world.active().any(|active| active == id) {
            let held = mechanism.verify_held(resolved, &before).await?;
            if !held.is_empty() {
                let probe = Probe::of_injection(part, resolved, held);
                record_stage(&self.history, id, kind, StageEvent::Probed(value(probe)));
            }
        }
        record_stage(&self.history, id, kind, StageEvent::HealAsked);
        if world.heal(id).is_none() {
            return Ok(()); // healed with all others meanwhile
        }
        let mut fault = Transition {
            id,
            part,
            resolved,
            update: self.apply(before, &world).await?,
            world: Some(world),
        };
        let Some(probe) = mechanism.verify_healed(&mut fault).await? else { return Ok(()) };
        drop(fault);
        let Course { pulses, packet, secession } = course;
        let request = match secession {
            Some(secession) => Some(self.membership.reunite(secession).await?),
            None => None,
        };
        let probe = value(Healed { probe, beats: pulses, packet, request });
        info!(%probe, "healed");
        record_stage(&self.history, id, kind, StageEvent::Healed(probe));
        Ok(())
    }

    /// Takes back what the system was asked for and did not confirm. The history has it as skipped,
    /// so nothing is said of its end.
    ///
    /// # Errors
    /// When a mechanism fails.
    pub(super) async fn undo(&self, id: u64) -> Result<()> {
        let mut world = self.world.lock().await;
        let before = world.desired();
        if world.heal(id).is_none() {
            return Ok(());
        }
        let change = self.apply(before, &world).await?.change;
        drop(world);
        self.membership.restore(&change).await
    }

    /// Takes every fault away that is still in force, and brings back the members of the plan.
    ///
    /// # Errors
    /// When a mechanism fails.
    pub(crate) async fn heal_all(&self) -> Result<()> {
        self.heal_active().await?;
        let (probe, lingering) = self.membership.sweep().await?;
        self.end_together(lingering, probe);
        Ok(())
    }

    async fn heal_active(&self) -> Result<()> {
        let mut world = self.world.lock().await;
        let before = world.desired();
        let active: Vec<u64> = world.active().collect();
        if active.is_empty() {
            return Ok(());
        }
        world.heal_all();
        let mut update = self.apply(before, &world).await?;
        let mut proofs = std::mem::take(&mut update.proofs);
        for mechanism in &self.mechanisms {
            proofs.extend(mechanism.verify_all_healed(&mut update).await?);
        }
        // Nodes that come back are started with the world in hand.
        drop(world);
        self.membership.restore(&update.change).await?;
        let ok = proofs.iter().all(|proof| proof.ok);
        self.end_together(active, Probe::of_proofs(ok, proofs));
        Ok(())
    }

    /// Records the heal of faults that were not healed one by one.
    fn end_together(&self, ids: impl IntoIterator<Item = u64>, probe: Probe) {
        let probe = value(probe);
        for id in ids {
            record_stage(&self.history, id, "heal-all", StageEvent::Healed(probe.clone()));
        }
    }
}
