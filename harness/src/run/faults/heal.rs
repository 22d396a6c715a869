//! Heals faults: removes the state that a fault requested, keeps that of other active faults, and
//! verifies both.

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

/// Observations made while a fault was active, which are recorded with its heal.
pub(super) struct Course {
    /// How often the fault was toggled, if it is intermittent.
    pub(super) pulses: Option<Pulses>,
    /// The fate of the packet that triggered the fault, once it was released.
    pub(super) packet: Option<Released>,
    /// The request sent to the partitioned leader by a `secede` fault.
    pub(super) secession: Option<Secession>,
}

impl Engine {
    /// Heals one fault, verifies the heal, and records the probe together with `observations`.
    ///
    /// # Errors
    /// If a mechanism fails.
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
            return Ok(()); // `heal_all` has already healed the fault.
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

    /// Reverts a fault that the system was asked for but did not confirm. The history lists the
    /// fault as skipped, so no heal is recorded.
    ///
    /// # Errors
    /// If a mechanism fails.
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

    /// Heals every fault that is still active, and restores the plan's cluster membership.
    ///
    /// # Errors
    /// If a mechanism fails.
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
        // Release the lock first, because restarting removed nodes needs it.
        drop(world);
        self.membership.restore(&update.change).await?;
        let ok = proofs.iter().all(|proof| proof.ok);
        self.end_together(active, Probe::of_proofs(ok, proofs));
        Ok(())
    }

    /// Records one shared heal probe for faults that were healed together.
    fn end_together(&self, ids: impl IntoIterator<Item = u64>, probe: Probe) {
        let probe = value(probe);
        for id in ids {
            record_stage(&self.history, id, "heal-all", StageEvent::Healed(probe.clone()));
        }
    }
}
