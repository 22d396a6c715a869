//! The beginning of a fault: resolved, applied, and seen to take effect.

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

/// What came of an attempt to inject a fault.
pub(super) enum Injected {
    /// Nothing was done.
    Not,
    /// It is in force, since then; a `secede` with its request.
    As(Box<Resolved>, Instant, Option<Secession>),
    /// The system was asked and did not confirm it; it may come to be in force.
    Perhaps,
}

impl Engine {
    /// Injects a fault; `event` is what it waited for. `last` is set for the last fault of its kind
    /// and says how long it may wait.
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
        // Faults take turns, and a slow heal holds up all others. A run must end all the same.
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
        // Before the probe: a leader that is cut off soon knows it.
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

    /// What the system did not confirm is undone: when the fault's time is over, in case it happens
    /// later; at once, if a node was killed for it.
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

    /// Records why a fault was not injected.
    pub(super) fn skip(&self, injection: &Injection, why: String, injected: Injected) -> Injected {
        info!(why, "skipped");
        record_stage(&self.history, injection.id, injection.fault.kind(), StageEvent::Skipped(why));
        injected
    }
}
