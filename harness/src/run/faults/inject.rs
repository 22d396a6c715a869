//! Injects a fault: resolves its targets, applies it, and verifies that it took effect.

use std::sync::Arc;

use anyhow::{Context, Result};
use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::{Fault, FaultMechanism, FaultReceipt, ResolvedFault, StateTransition};
use tokio::time::Instant;
use tracing::info;

use super::cues::stranded_nodes;
use super::engine::{FaultEngine, InjectionRetryDeadline};
use super::mechanism::FaultToVerify;
use super::membership::ChangeTimeLimit;
use super::membership::requests::SystemRequest;
use super::membership::secession::SecessionRequest;
use super::run_blocking;
use super::stages::{StageEvent, record_stage, to_json};
use super::triggers::FiredTrigger;
use crate::plan::FaultInjection;
use crate::plan::scope::PROGRAM_SEPARATOR;

/// The outcome of an attempt to inject a fault.
pub(super) enum InjectionOutcome {
    /// The fault was not injected.
    Skipped,
    /// The fault was injected. The fields are:
    ///
    /// - the fault with its target nodes
    /// - the time at which it became active
    /// - for a `secede` fault only, the request that asks the isolated leader to remove all other
    ///   members
    Active(Box<ResolvedFault>, Instant, Option<SecessionRequest>),
    /// The system under test did not confirm a change that the fault asked for, such as adding a
    /// member. The change may still happen.
    Unconfirmed,
    /// The fault was applied, but another fault defeated its command or its probe, for this reason.
    Defeated(Box<ResolvedFault>, String),
}

impl FaultEngine {
    /// Injects a fault and verifies that it took effect. `event` is the event that triggered the
    /// fault, if any.
    ///
    /// `last_deadline` is set only for the last scheduled fault of each kind. That fault may wait
    /// until the deadline if it cannot be injected yet.
    pub(super) async fn inject(
        &self,
        injection: &FaultInjection,
        event: Option<&FiredTrigger>,
        (last_deadline, phase_end): (Option<InjectionRetryDeadline>, Instant),
    ) -> Result<InjectionOutcome> {
        let (id, kind) = (injection.id, injection.fault.kind());
        let mechanism = self.injector_for(&injection.fault)?;
        record_stage(&self.history, id, kind, StageEvent::Asked(&injection.fault));
        if event.is_some() {
            self.outcomes().triggered.insert(id);
        }
        if injection.scope().first_field().is_some() {
            self.history.record(HarnessEvent::FaultScope { id, scope: injection.scope() });
        }
        let requested_at = Instant::now();
        let (mut active_faults, resolved) =
            self.targets.choose_targets_with_retry(injection, event, last_deadline).await;
        let waited_ms = u64::try_from(requested_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        mechanism.save_counters().await?;
        let mut resolved = match resolved {
            Ok(resolved) => resolved,
            Err(reason) => {
                return Ok(self.record_skipped_fault(injection, reason, InjectionOutcome::Skipped));
            }
        };
        // Faults are serialised, so a slow heal delays all others. Skip late faults so that the run
        // ends.
        if last_deadline.is_none() && Instant::now() >= phase_end {
            let reason = "the fault phase ended before this fault could be injected".to_owned();
            return Ok(self.record_skipped_fault(injection, reason, InjectionOutcome::Skipped));
        }
        let before = active_faults.desired();
        active_faults.inject(id, resolved.state.clone());
        self.recent_faults.record_injection(injection);
        let mut update = self.apply_desired_state(before, &active_faults).await?;
        let mut guard = Some(active_faults);
        if !SystemRequest::from_change(&update.change).is_empty() {
            // The response may have to wait for an election.
            guard = None;
            let limit = match (&injection.episode, last_deadline) {
                (Some(_), _) => ChangeTimeLimit::Until(phase_end),
                (None, Some(_)) => ChangeTimeLimit::LastOfKind { phase_end },
                (None, None) => ChangeTimeLimit::Usual,
            };
            let request =
                self.membership.request_change(injection, &mut resolved, &mut update, limit);
            if let Some(reason) = request.await? {
                return self.handle_unconfirmed_fault(injection, &update.change, reason).await;
            }
        }
        let mut fault = FaultToVerify {
            id,
            mechanism: injection.fault.mechanism(),
            resolved: &resolved,
            update,
            guard,
        };
        if matches!(injection.fault, Fault::Wipe(_)) {
            let (cluster, node) = (Arc::clone(&self.cluster), resolved.nodes[0].clone());
            let wiped = run_blocking(move || cluster.wipe(&node)).await;
            fault.update.evidence.push(wiped.context("cannot erase the node's disk")?);
        }
        // A custom fault takes effect only when its command has returned.
        let command_probe = match fault.mechanism {
            FaultMechanism::Commands => Some(mechanism.verify_injected(&mut fault).await?),
            _ => None,
        };
        let since = Instant::now();
        // Send the request before probing, because a partitioned leader soon notices and steps
        // down.
        let seceding =
            resolved.nodes.first().filter(|_| matches!(injection.fault, Fault::Secede(_)));
        let secession = seceding.map(|leader| self.membership.request_secession(leader));
        let receipt = FaultReceipt {
            back_end: mechanism.back_end_name(&fault),
            resolved: resolved.clone(),
            links: fault.update.links.take(),
            clocks: std::mem::take(&mut fault.update.clocks),
            beat: injection.fault.duty_cycle(),
            waited_ms,
            trigger: event.map(FiredTrigger::to_record),
        };
        record_stage(&self.history, id, kind, StageEvent::Applied(&receipt));
        self.announce_injection(injection, &resolved);
        let verification = match command_probe {
            Some(verification) => verification,
            None => mechanism.verify_injected(&mut fault).await?,
        };
        let probe = to_json(&verification);
        info!(%probe, "probed");
        if let Some(event) = event {
            self.triggers.record_crash(event, &resolved, probe["ok"] == true);
        }
        record_stage(&self.history, id, kind, StageEvent::Probed(probe));
        let failure = match fault.mechanism {
            FaultMechanism::Commands => verification.failed_command_output(),
            _ => verification.saw_nothing().then_some("the probe had nothing to measure"),
        };
        drop(fault);
        if !verification.is_ok() {
            let why = failure.unwrap_or("the fault had no effect, according to its probe");
            self.outcomes().failures.insert(id, why.to_owned());
        }
        if let Some(failure) = failure
            && let Some(when) = self.recent_faults.describe_disturbance(id, requested_at)
        {
            let reason = format!("it failed {when}, which may be the cause: {failure}");
            return Ok(InjectionOutcome::Defeated(Box::new(resolved), reason));
        }
        Ok(InjectionOutcome::Active(Box::new(resolved), since, secession))
    }

    /// Tells the aimed clients and the other steps of an episode that a fault has taken effect.
    fn announce_injection(&self, injection: &FaultInjection, resolved: &ResolvedFault) {
        let stranded = stranded_nodes(resolved, &injection.nodes_in_scope(self.cluster.roles()));
        if injection.episode.is_some() {
            let state = &resolved.state;
            let down = state.down.iter().filter(|target| !target.contains(PROGRAM_SEPARATOR));
            let disabled = stranded.iter().chain(down).cloned().collect();
            let restarts_nodes = !state.down.is_empty() || !state.disks.is_empty();
            self.progress.record_injection(
                injection.id,
                (&resolved.nodes, disabled),
                restarts_nodes,
            );
        }
        self.activity.cues.announce_injection(stranded, injection.quiet);
    }

    /// Handles a fault, such as a membership change, that the system under test did not confirm. If
    /// the fault killed a node, it is undone immediately. Otherwise it is undone at its scheduled
    /// end, in case it still takes effect.
    async fn handle_unconfirmed_fault(
        &self,
        injection: &FaultInjection,
        change: &StateTransition,
        reason: String,
    ) -> Result<InjectionOutcome> {
        if change.kill.is_empty() {
            let reason = format!(
                "{reason}; the fault will still be healed on schedule, in case it takes effect later"
            );
            return Ok(self.record_skipped_fault(injection, reason, InjectionOutcome::Unconfirmed));
        }
        self.revert_unconfirmed_fault(injection.id).await?;
        Ok(self.record_skipped_fault(
            injection,
            format!("{reason}; the fault was healed immediately"),
            InjectionOutcome::Skipped,
        ))
    }

    /// Records why a fault was not injected, and returns `outcome`.
    pub(super) fn record_skipped_fault(
        &self,
        injection: &FaultInjection,
        reason: String,
        outcome: InjectionOutcome,
    ) -> InjectionOutcome {
        info!(why = reason, "skipped");
        self.outcomes().failures.insert(injection.id, reason.clone());
        record_stage(
            &self.history,
            injection.id,
            injection.fault.kind(),
            StageEvent::Skipped(reason),
        );
        outcome
    }
}
