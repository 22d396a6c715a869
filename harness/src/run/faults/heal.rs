//! Heals faults: removes the state that a fault requested, keeps that of other active faults, and
//! verifies both.

use std::time::Duration;

use anyhow::Result;
use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::switch::ReleaseReport;
use squall_nemeses::{FaultMechanism, ResolvedFault};
use tokio::time::Instant;
use tracing::info;

use super::cues::stranded_nodes;
use super::engine::FaultEngine;
use super::inject::InjectionOutcome;
use super::mechanism::FaultToVerify;
use super::membership::secession::SecessionRequest;
use super::probe::{FaultHealReport, FaultVerification};
use super::pulse::PulseCounts;
use super::stages::{StageEvent, record_stage, to_json};
use crate::plan::FaultInjection;
use crate::plan::schedule::episode::FaultMilestone::Healed;

const END_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Observations made while a fault was active, which are recorded with its heal.
#[derive(Default)]
pub(super) struct FaultObservations {
    /// For an intermittent fault, how many times it was switched on and how many of those took
    /// effect.
    pub(super) pulses: Option<PulseCounts>,
    /// If a network packet triggered the fault: how long the packet was held back, and whether it
    /// was then delivered or dropped.
    pub(super) packet: Option<ReleaseReport>,
    /// For a `secede` fault, the request that asked the partitioned leader to remove all other
    /// members.
    pub(super) secession: Option<SecessionRequest>,
}

impl FaultEngine {
    /// Lets the aimed clients reach the nodes that the heal of `injection` will bring back.
    pub(super) async fn announce_return(
        &self,
        injection: &FaultInjection,
        resolved: &ResolvedFault,
    ) {
        let stranded = stranded_nodes(resolved, &injection.nodes_in_scope(self.cluster.roles()));
        self.activity.cues.announce_return(stranded).await;
    }

    /// Heals one fault and verifies that it is gone. Records the evidence in the history, together
    /// with the `observations` made while the fault was active. Returns whether the heal was verified.
    ///
    /// # Errors
    /// If the fault cannot be removed or checked.
    pub(super) async fn heal(
        &self,
        injection: &FaultInjection,
        resolved: &ResolvedFault,
        observations: FaultObservations,
    ) -> Result<bool> {
        let (id, kind, mechanism_kind) =
            (injection.id, injection.fault.kind(), injection.fault.mechanism());
        let mechanism = self.injector_for(&injection.fault)?;
        let mut active_faults = self.active_faults.lock().await;
        mechanism.save_counters().await?;
        let before = active_faults.desired();
        if active_faults.active().any(|active| active == id) {
            let held = mechanism.verify_stayed_active(resolved, &before).await?;
            if !held.is_empty() {
                let probe =
                    FaultVerification::from_injection_evidence(mechanism_kind, resolved, held);
                record_stage(&self.history, id, kind, StageEvent::Probed(to_json(probe)));
            }
        }
        record_stage(&self.history, id, kind, StageEvent::HealAsked);
        if active_faults.heal(id).is_none() {
            return Ok(false); // `heal_all` has already healed the fault.
        }
        let mut fault = FaultToVerify {
            id,
            mechanism: mechanism_kind,
            resolved,
            update: self.apply_desired_state(before, &active_faults).await?,
            guard: Some(active_faults),
        };
        self.activity.cues.announce_heal(injection.quiet);
        self.recent_faults.record_heal(id);
        let is_command = mechanism_kind == FaultMechanism::Commands;
        let announce = || injection.episode.iter().for_each(|_| self.progress.reach(id, Healed));
        if !is_command {
            announce();
        }
        let probe = loop {
            let began = Instant::now();
            let Some(probe) = mechanism.verify_healed(&mut fault).await? else { return Ok(false) };
            announce();
            // The `end` command may need a node that another fault has stopped.
            let is_defeated = is_command && !probe.is_ok();
            if !is_defeated || self.recent_faults.describe_disturbance(id, began).is_none() {
                break probe;
            }
            tokio::time::sleep(END_RETRY_INTERVAL).await;
        };
        drop(fault);
        let is_ok = probe.is_ok();
        let FaultObservations { pulses, packet, secession } = observations;
        let request = match secession {
            Some(secession) => Some(self.membership.undo_secession(secession).await?),
            None => None,
        };
        let probe = to_json(FaultHealReport { probe, beats: pulses, packet, request });
        info!(%probe, "healed");
        record_stage(&self.history, id, kind, StageEvent::Healed(probe));
        Ok(is_ok)
    }

    /// Heals a fault that another has defeated, and records it as skipped. If the heal fails, the
    /// fault still counts, because it may have left something behind.
    ///
    /// # Errors
    /// If the fault cannot be removed or checked.
    pub(super) async fn withdraw(
        &self,
        injection: &FaultInjection,
        resolved: &ResolvedFault,
        reason: String,
    ) -> Result<()> {
        if self.heal(injection, resolved, FaultObservations::default()).await? {
            self.record_skipped_fault(injection, reason, InjectionOutcome::Skipped);
        }
        Ok(())
    }

    /// Undoes a fault, such as a membership change, that the system under test was asked to perform
    /// but never confirmed. The history lists the fault as skipped, so no heal is recorded.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(super) async fn revert_unconfirmed_fault(&self, fault_id: u64) -> Result<()> {
        let mut active_faults = self.active_faults.lock().await;
        let before = active_faults.desired();
        if active_faults.heal(fault_id).is_none() {
            return Ok(());
        }
        self.recent_faults.record_heal(fault_id);
        let change = self.apply_desired_state(before, &active_faults).await?.change;
        drop(active_faults);
        self.membership.restore_membership(&change).await
    }

    /// Heals every fault that is still active, and restores the plan's cluster membership.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(crate) async fn heal_all(&self) -> Result<()> {
        self.heal_active().await?;
        let (probe, lingering) = self.membership.restore_original_members().await?;
        let mut outsiders = self.cluster.member_names();
        outsiders.retain(|node| self.cluster.is_out_of_service(node));
        if !outsiders.is_empty() {
            self.history.record(HarnessEvent::NotRejoined(outsiders));
        }
        self.record_faults_healed_together(lingering, probe);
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
        self.membership.restore_membership(&update.change).await?;
        let ok = evidence.iter().all(|item| item.ok);
        self.record_faults_healed_together(
            active,
            FaultVerification::from_evidence_list(ok, evidence),
        );
        Ok(())
    }

    /// Records in the history that several faults were healed at once. `probe` is the evidence for
    /// all of them.
    fn record_faults_healed_together(
        &self,
        fault_ids: impl IntoIterator<Item = u64>,
        probe: FaultVerification,
    ) {
        let probe = to_json(probe);
        for id in fault_ids {
            record_stage(&self.history, id, "heal-all", StageEvent::Healed(probe.clone()));
        }
    }
}
