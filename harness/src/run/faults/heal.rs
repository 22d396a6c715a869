//! Heals faults: removes the state that a fault requested, keeps that of other active faults, and
//! verifies both.

use anyhow::Result;
use squall_nemeses::ResolvedFault;
use squall_nemeses::switch::ReleaseReport;
use tracing::info;

use super::engine::FaultEngine;
use super::mechanism::FaultTransition;
use super::membership::secession::SecessionRequest;
use super::probe::{HealReport, StageProbe};
use super::pulse::PulseCounts;
use super::stages::{StageEvent, record_stage, to_json};
use crate::plan::Injection;

/// Observations made while a fault was active, which are recorded with its heal.
pub(super) struct FaultObservations {
    /// How often the fault was toggled, if it is intermittent.
    pub(super) pulses: Option<PulseCounts>,
    /// The fate of the packet that triggered the fault, once it was released.
    pub(super) packet: Option<ReleaseReport>,
    /// The request sent to the partitioned leader by a `secede` fault.
    pub(super) secession: Option<SecessionRequest>,
}

impl FaultEngine {
    /// Heals one fault, verifies the heal, and records the probe together with `observations`.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(super) async fn heal(
        &self,
        injection: &Injection,
        resolved: &ResolvedFault,
        observations: FaultObservations,
    ) -> Result<()> {
        let (id, kind, mechanism_kind) =
            (injection.id, injection.fault.kind(), injection.fault.mechanism());
        let mechanism = self.injector_for(&injection.fault)?;
        let mut active_faults = self.active_faults.lock().await;
        mechanism.save_counters().await?;
        let before = active_faults.desired();
        if active_faults.active().any(|active| active == id) {
            let held = mechanism.verify_held(resolved, &before).await?;
            if !held.is_empty() {
                let probe = StageProbe::from_injection(mechanism_kind, resolved, held);
                record_stage(&self.history, id, kind, StageEvent::Probed(to_json(probe)));
            }
        }
        record_stage(&self.history, id, kind, StageEvent::HealAsked);
        if active_faults.heal(id).is_none() {
            return Ok(()); // `heal_all` has already healed the fault.
        }
        let mut fault = FaultTransition {
            id,
            mechanism: mechanism_kind,
            resolved,
            update: self.apply_desired_state(before, &active_faults).await?,
            guard: Some(active_faults),
        };
        let Some(probe) = mechanism.verify_healed(&mut fault).await? else { return Ok(()) };
        drop(fault);
        let FaultObservations { pulses, packet, secession } = observations;
        let request = match secession {
            Some(secession) => Some(self.membership.undo_secession(secession).await?),
            None => None,
        };
        let probe = to_json(HealReport { probe, beats: pulses, packet, request });
        info!(%probe, "healed");
        record_stage(&self.history, id, kind, StageEvent::Healed(probe));
        Ok(())
    }

    /// Reverts a fault that the system was asked for but did not confirm. The history lists the
    /// fault as skipped, so no heal is recorded.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(super) async fn revert_unconfirmed(&self, id: u64) -> Result<()> {
        let mut active_faults = self.active_faults.lock().await;
        let before = active_faults.desired();
        if active_faults.heal(id).is_none() {
            return Ok(());
        }
        let change = self.apply_desired_state(before, &active_faults).await?.change;
        drop(active_faults);
        self.membership.restore(&change).await
    }

    /// Heals every fault that is still active, and restores the plan's cluster membership.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(crate) async fn heal_all(&self) -> Result<()> {
        self.heal_active().await?;
        let (probe, lingering) = self.membership.reconcile().await?;
        self.record_joint_heal(lingering, probe);
        Ok(())
    }

    async fn heal_active(&self) -> Result<()> {
        let mut active_faults = self.active_faults.lock().await;
        let before = active_faults.desired();
        let active: Vec<u64> = active_faults.active().collect();
        if active.is_empty() {
            return Ok(());
        }
        active_faults.heal_all();
        let mut update = self.apply_desired_state(before, &active_faults).await?;
        let mut evidence = std::mem::take(&mut update.evidence);
        for mechanism in &self.mechanisms {
            evidence.extend(mechanism.verify_all_healed(&mut update).await?);
        }
        // Release the lock first, because restarting removed nodes needs it.
        drop(active_faults);
        self.membership.restore(&update.change).await?;
        let ok = evidence.iter().all(|item| item.ok);
        self.record_joint_heal(active, StageProbe::from_evidence(ok, evidence));
        Ok(())
    }

    /// Records one shared heal probe for faults that were healed together.
    fn record_joint_heal(&self, ids: impl IntoIterator<Item = u64>, probe: StageProbe) {
        let probe = to_json(probe);
        for id in ids {
            record_stage(&self.history, id, "heal-all", StageEvent::Healed(probe.clone()));
        }
    }
}
