//! Intermittent faults, such as repeated restarts and stuttering pauses.
//!
//! A pulsing fault alternates between its desired state and the empty state under one fault ID. It
//! therefore composes with all other faults and is healed by its ordinary mechanism.

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;
use squall_nemeses::{DesiredState, DutyCycle};
use tokio::time::{Instant, sleep_until};

use super::engine::FaultEngine;

/// Pulses of an intermittent fault: the total (`came`) and those verified to take effect (`bit`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct PulseCounts {
    pub(super) came: u64,
    pub(super) bit: u64,
}

impl FaultEngine {
    /// Toggles a just-injected fault off and on until the time `until`, or until it is healed.
    pub(super) async fn run_pulses(
        &self,
        id: u64,
        state: &DesiredState,
        pulse: DutyCycle,
        until: Instant,
    ) -> Result<PulseCounts> {
        let mut pulses = PulseCounts { came: 1, bit: 1 };
        loop {
            if !sleep_within_deadline(pulse.on_ms, until).await
                || self.set_fault_state(id, DesiredState::default()).await?.is_none()
            {
                return Ok(pulses);
            }
            if !sleep_within_deadline(pulse.off_ms, until).await {
                return Ok(pulses);
            }
            let Some(took_effect) = self.set_fault_state(id, state.clone()).await? else {
                return Ok(pulses);
            };
            pulses.came += 1;
            pulses.bit += u64::from(took_effect);
        }
    }

    /// Replaces the desired state of fault `id`. Returns whether that had a verified effect, or
    /// `None` if the fault is no longer active.
    async fn set_fault_state(&self, id: u64, state: DesiredState) -> Result<Option<bool>> {
        let mut active_faults = self.active_faults.lock().await;
        if !active_faults.active().any(|active| active == id) {
            return Ok(None);
        }
        let before = active_faults.desired();
        active_faults.inject(id, state);
        let proofs = self.apply_desired_state(before, &active_faults).await?.evidence;
        Ok(Some(!proofs.is_empty() && proofs.iter().all(|proof| proof.ok)))
    }
}

/// Sleeps for `ms`, but not past `deadline`. Returns `false` if the deadline came first.
async fn sleep_within_deadline(ms: u64, deadline: Instant) -> bool {
    let end = Instant::now() + Duration::from_millis(ms);
    sleep_until(end.min(deadline)).await;
    end < deadline
}
