//! Intermittent faults, such as repeated restarts and stuttering pauses.
//!
//! A pulsing fault alternates between its desired state and the empty state under one fault ID. It
//! therefore composes with all other faults and is healed by its ordinary mechanism.

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;
use squall_nemeses::{Pulse, State};
use tokio::time::{Instant, sleep_until};

use super::engine::Engine;

/// Pulses of an intermittent fault: the total (`came`) and those verified to take effect (`bit`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct Pulses {
    pub(super) came: u64,
    pub(super) bit: u64,
}

impl Engine {
    /// Toggles a just-injected fault off and on until the time `until`, or until it is healed.
    pub(super) async fn pulse(
        &self,
        id: u64,
        state: &State,
        pulse: Pulse,
        until: Instant,
    ) -> Result<Pulses> {
        let mut pulses = Pulses { came: 1, bit: 1 };
        loop {
            if !sleep_ms(pulse.on_ms, until).await
                || self.ask_for(id, State::default()).await?.is_none()
            {
                return Ok(pulses);
            }
            if !sleep_ms(pulse.off_ms, until).await {
                return Ok(pulses);
            }
            let Some(bit) = self.ask_for(id, state.clone()).await? else {
                return Ok(pulses);
            };
            pulses.came += 1;
            pulses.bit += u64::from(bit);
        }
    }

    /// Replaces the desired state of fault `id`. Returns whether that had a verified effect, or
    /// `None` if the fault is no longer active.
    async fn ask_for(&self, id: u64, state: State) -> Result<Option<bool>> {
        let mut world = self.world.lock().await;
        if !world.active().any(|active| active == id) {
            return Ok(None);
        }
        let before = world.desired();
        world.inject(id, state);
        let proofs = self.apply(before, &world).await?.proofs;
        Ok(Some(!proofs.is_empty() && proofs.iter().all(|proof| proof.ok)))
    }
}

/// Sleeps for `ms`, but not past `deadline`. Returns `false` if the deadline came first.
async fn sleep_ms(ms: u64, until: Instant) -> bool {
    let end = Instant::now() + Duration::from_millis(ms);
    sleep_until(end.min(until)).await;
    end < until
}
