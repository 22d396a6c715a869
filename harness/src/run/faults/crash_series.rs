//! Runs the crashes at crash points one at a time, each as soon as the store has recovered from the
//! last.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep_until};
use tracing::{Instrument, info_span};

use super::engine::FaultEngine;
use super::heal::FaultObservations;
use super::inject::InjectionOutcome;
use super::triggers::{FiredTrigger, PendingRecovery};
use crate::plan::FaultInjection;

impl FaultEngine {
    /// Runs `crashes`, which are ordered by time, until the fault phase ends at `end`.
    ///
    /// Crashes with the same start time are a supply for as many as fit. Those that are left over
    /// are not recorded, unless none was used.
    pub(super) async fn run_crash_series(
        self: Arc<Self>,
        crashes: Vec<FaultInjection>,
        began: Instant,
        end: Instant,
    ) -> Result<()> {
        let mut recovery: Option<PendingRecovery> = None;
        for supply in crashes.chunk_by(|one, next| one.at_ms == next.at_ms) {
            sleep_until(began + Duration::from_millis(supply[0].at_ms)).await;
            let mut unused = supply.to_vec();
            while let Some(next) = unused.first() {
                let deadline = end - Duration::from_millis(next.for_ms);
                match self.triggers.wait_for_next_crash(&unused, &mut recovery, deadline).await {
                    Ok((index, event)) => {
                        let crash = unused.remove(index);
                        let span = info_span!("fault", id = crash.id, kind = crash.fault.kind());
                        self.run_crash(&crash, event, &mut recovery, end).instrument(span).await?;
                    }
                    Err(why) => {
                        if unused.len() == supply.len() {
                            let why = format!("the fault's trigger (crash-point) {why}");
                            self.record_skipped_fault(next, why, InjectionOutcome::Skipped);
                        }
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Crashes the nodes at `event`, restarts them, and adds them to `recovery`.
    async fn run_crash(
        &self,
        crash: &FaultInjection,
        event: FiredTrigger,
        recovery: &mut Option<PendingRecovery>,
        end: Instant,
    ) -> Result<()> {
        // A crash cannot wait at its crash point for a wipe to end.
        let Ok(_shared) = self.exclusive.try_read() else { return Ok(()) };
        let injected = self.inject(crash, Some(&event), (None, end)).await?;
        drop(event);
        let duration = Duration::from_millis(crash.for_ms);
        let InjectionOutcome::Active(resolved, since, _) = injected else {
            if let InjectionOutcome::Defeated(resolved, reason) = injected {
                self.withdraw(crash, &resolved, reason).await?;
            }
            // Whatever prevented this crash would otherwise use up the whole supply at once.
            sleep_until(end.min(Instant::now() + duration)).await;
            return Ok(());
        };
        sleep_until(since + duration).await;
        self.heal(crash, &resolved, FaultObservations::default()).await?;
        let mut victims = recovery.take().map(|earlier| earlier.victims).unwrap_or_default();
        victims.extend(resolved.nodes.iter().cloned());
        *recovery = Some(PendingRecovery { victims, restarted_at: Instant::now() });
        Ok(())
    }
}
