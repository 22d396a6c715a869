//! Injects a fault: resolves its targets, applies it, and verifies that it took effect.

use anyhow::Result;
use squall_nemeses::{Fault, Receipt, ResolvedFault, StateTransition};
use tokio::time::Instant;
use tracing::info;

use super::engine::{FaultEngine, LastFaultDeadline};
use super::mechanism::FaultTransition;
use super::membership::secession::SecessionRequest;
use super::stages::{StageEvent, record_stage, to_json};
use super::triggers::TriggerEvent;
use crate::plan::Injection;

/// The outcome of an attempt to inject a fault.
pub(super) enum InjectionOutcome {
    /// The fault was not injected.
    Skipped,
    /// The fault has been active since the given time. A `secede` fault also carries its request.
    Active(Box<ResolvedFault>, Instant, Option<SecessionRequest>),
    /// The system did not confirm the request, but the fault may still take effect.
    Unconfirmed,
}

impl FaultEngine {
    /// Injects a fault. `event` is the trigger event, if any. `last` is set for the last fault of
    /// its kind and limits how long it may wait.
    pub(super) async fn inject(
        &self,
        injection: &Injection,
        event: Option<&TriggerEvent>,
        (last, phase_end): (Option<LastFaultDeadline>, Instant),
    ) -> Result<InjectionOutcome> {
        let (id, kind) = (injection.id, injection.fault.kind());
        let mechanism = self.injector_for(&injection.fault)?;
        record_stage(&self.history, id, kind, StageEvent::Asked(&injection.fault));
        let requested_at = Instant::now();
        let (mut active_faults, resolved) =
            self.targets.resolve_with_retry(injection, event, last).await;
        let waited_ms = u64::try_from(requested_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        mechanism.save_counters().await?;
        let resolved = match resolved {
            Ok(resolved) => resolved,
            Err(reason) => {
                return Ok(self.record_skip(injection, reason, InjectionOutcome::Skipped));
            }
        };
        // Faults are serialised, so a slow heal delays all others. Skip late faults so that the run
        // ends.
        if last.is_none() && Instant::now() >= phase_end {
            let reason = "the fault phase ended before this fault could be injected".to_owned();
            return Ok(self.record_skip(injection, reason, InjectionOutcome::Skipped));
        }
        let before = active_faults.desired();
        active_faults.inject(id, resolved.state.clone());
        let mut fault = FaultTransition {
            id,
            mechanism: injection.fault.mechanism(),
            resolved: &resolved,
            update: self.apply_desired_state(before, &active_faults).await?,
            guard: Some(active_faults),
        };
        let refused = self.membership.request_change(&mut fault, last.map(|last| last.end)).await?;
        if let Some(reason) = refused {
            return self.handle_unconfirmed(injection, &fault.update.change, reason).await;
        }
        let since = Instant::now();
        // Send the request before probing, because a partitioned leader soon notices and steps
        // down.
        let seceding =
            resolved.nodes.first().filter(|_| matches!(injection.fault, Fault::Secede(_)));
        let secession = seceding.map(|leader| self.membership.request_secession(leader));
        let receipt = Receipt {
            back_end: mechanism.back_end(&fault),
            resolved: resolved.clone(),
            links: fault.update.links.take(),
            clocks: std::mem::take(&mut fault.update.clocks),
            beat: injection.fault.pulse(),
            waited_ms,
            trigger: event.map(TriggerEvent::receipt),
        };
        record_stage(&self.history, id, kind, StageEvent::Applied(&receipt));
        let probe = to_json(mechanism.verify_injected(&mut fault).await?);
        info!(%probe, "probed");
        record_stage(&self.history, id, kind, StageEvent::Probed(probe));
        drop(fault);
        Ok(InjectionOutcome::Active(Box::new(resolved), since, secession))
    }

    /// Handles a fault that the system did not confirm. It is reverted at once if it killed a node,
    /// and otherwise at its scheduled end, in case it takes effect later.
    async fn handle_unconfirmed(
        &self,
        injection: &Injection,
        change: &StateTransition,
        reason: String,
    ) -> Result<InjectionOutcome> {
        if change.kill.is_empty() {
            let reason = format!(
                "{reason}; the fault will still be healed on schedule, in case it takes effect later"
            );
            return Ok(self.record_skip(injection, reason, InjectionOutcome::Unconfirmed));
        }
        self.revert_unconfirmed(injection.id).await?;
        Ok(self.record_skip(
            injection,
            format!("{reason}; the fault was healed immediately"),
            InjectionOutcome::Skipped,
        ))
    }

    /// Records why a fault was not injected, and returns `outcome`.
    pub(super) fn record_skip(
        &self,
        injection: &Injection,
        reason: String,
        outcome: InjectionOutcome,
    ) -> InjectionOutcome {
        info!(why = reason, "skipped");
        record_stage(
            &self.history,
            injection.id,
            injection.fault.kind(),
            StageEvent::Skipped(reason),
        );
        outcome
    }
}
