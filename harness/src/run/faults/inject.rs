//! Injects a fault: resolves its targets, applies it, and verifies that it took effect.

use anyhow::Result;
use squall_nemeses::{Change, Fault, Receipt, Resolved};
use tokio::time::Instant;
use tracing::info;

use super::engine::{Engine, Last};
use super::mechanism::Transition;
use super::membership::secession::Secession;
use super::stages::{StageEvent, record_stage, value};
use super::triggers::Event;
use crate::plan::Injection;

/// The outcome of an attempt to inject a fault.
pub(super) enum Injected {
    /// The fault was not injected.
    Not,
    /// The fault has been active since the given time. A `secede` fault also carries its request.
    As(Box<Resolved>, Instant, Option<Secession>),
    /// The system did not confirm the request, but the fault may still take effect.
    Perhaps,
}

impl Engine {
    /// Injects a fault. `event` is the trigger event, if any. `last` is set for the last fault of
    /// its kind and limits how long it may wait.
    pub(super) async fn inject(
        &self,
        injection: &Injection,
        event: Option<&Event>,
        (last, storm_end): (Option<Last>, Instant),
    ) -> Result<Injected> {
        let (id, kind) = (injection.id, injection.fault.kind());
        let mechanism = self.mechanism_of(&injection.fault)?;
        record_stage(&self.history, id, kind, StageEvent::Asked(&injection.fault));
        let asked = Instant::now();
        let (mut world, resolved) = self.targets.resolve_in_time(injection, event, last).await;
        let waited_ms = u64::try_from(asked.elapsed().as_millis()).unwrap_or(u64::MAX);
        mechanism.save_counters().await?;
        let resolved = match resolved {
            Ok(resolved) => resolved,
            Err(why) => return Ok(self.skip(injection, why, Injected::Not)),
        };
        // Faults are serialised, so a slow heal delays all others. Skip late faults so that the run
        // ends.
        if last.is_none() && Instant::now() >= storm_end {
            let why = "the fault phase ended before this fault could be injected".to_owned();
            return Ok(self.skip(injection, why, Injected::Not));
        }
        let before = world.desired();
        world.inject(id, resolved.state.clone());
        let mut fault = Transition {
            id,
            part: injection.fault.mechanism(),
            resolved: &resolved,
            update: self.apply(before, &world).await?,
            world: Some(world),
        };
        let refused = self.membership.request(&mut fault, last.map(|last| last.end)).await?;
        if let Some(why) = refused {
            return self.take_back(injection, &fault.update.change, why).await;
        }
        let since = Instant::now();
        // Send the request before probing, because a partitioned leader soon notices and steps
        // down.
        let seceding =
            resolved.nodes.first().filter(|_| matches!(injection.fault, Fault::Secede(_)));
        let secession = seceding.map(|leader| self.membership.secede(leader));
        let receipt = Receipt {
            back_end: mechanism.back_end(&fault),
            resolved: resolved.clone(),
            links: fault.update.links.take(),
            clocks: std::mem::take(&mut fault.update.clocks),
            beat: injection.fault.pulse(),
            waited_ms,
            trigger: event.map(Event::receipt),
        };
        record_stage(&self.history, id, kind, StageEvent::Applied(&receipt));
        let probe = value(mechanism.verify_injected(&mut fault).await?);
        info!(%probe, "probed");
        record_stage(&self.history, id, kind, StageEvent::Probed(probe));
        drop(fault);
        Ok(Injected::As(Box::new(resolved), since, secession))
    }

    /// Handles a fault that the system did not confirm. It is reverted at once if it killed a node,
    /// and otherwise at its scheduled end, in case it takes effect later.
    async fn take_back(
        &self,
        injection: &Injection,
        change: &Change,
        why: String,
    ) -> Result<Injected> {
        if change.kill.is_empty() {
            let why = format!(
                "{why}; the fault will still be healed on schedule, in case it takes effect later"
            );
            return Ok(self.skip(injection, why, Injected::Perhaps));
        }
        self.undo(injection.id).await?;
        Ok(self.skip(injection, format!("{why}; the fault was healed immediately"), Injected::Not))
    }

    /// Records why a fault was not injected, and returns `outcome`.
    pub(super) fn skip(&self, injection: &Injection, why: String, injected: Injected) -> Injected {
        info!(why, "skipped");
        record_stage(&self.history, injection.id, injection.fault.kind(), StageEvent::Skipped(why));
        injected
    }
}
