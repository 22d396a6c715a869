//! Intermittent faults, such as repeated restarts, stuttering pauses and repeated custom faults.
//!
//! A pulsing fault alternates between its desired state and the empty state under one fault ID. It
//! therefore composes with all other faults and is healed by its ordinary mechanism.

use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use serde::Serialize;
use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::{DesiredState, DutyCycle};
use tokio::time::{sleep, timeout};

use super::engine::FaultEngine;
use crate::stores::cluster_file::CustomFaultStep;
use crate::support::codec;

/// Statistics of an intermittent fault. `came` is the number of times it was switched on, and `bit`
/// is the number of times a probe confirmed its effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct PulseCounts {
    pub(super) came: u64,
    pub(super) bit: u64,
}

impl FaultEngine {
    /// Toggles a just-injected fault off and on until `over` completes, or until it is healed.
    pub(super) async fn toggle_fault_until(
        &self,
        fault_id: u64,
        state: &DesiredState,
        duty_cycle: DutyCycle,
        over: impl Future<Output = ()>,
    ) -> Result<PulseCounts> {
        let mut pulses = PulseCounts { came: 1, bit: 1 };
        let mut over = pin!(over);
        loop {
            if !sleep_unless(duty_cycle.on_ms, &mut over).await
                || self.apply_new_fault_state(fault_id, DesiredState::default()).await?.is_none()
            {
                return Ok(pulses);
            }
            if !sleep_unless(duty_cycle.off_ms, &mut over).await {
                return Ok(pulses);
            }
            let Some(took_effect) = self.apply_new_fault_state(fault_id, state.clone()).await?
            else {
                return Ok(pulses);
            };
            pulses.came += 1;
            pulses.bit += u64::from(took_effect);
        }
    }

    /// Ends and starts the custom fault in `state` again after each pause, until `over` completes. A
    /// command that is running then is not interrupted.
    pub(super) async fn repeat_until(
        &self,
        state: &DesiredState,
        pause_ms: u64,
        over: impl Future<Output = Result<()>>,
    ) -> Result<PulseCounts> {
        let (mut pulses, mut over) = (PulseCounts { came: 1, bit: 1 }, pin!(over));
        loop {
            tokio::select! {
                biased;
                result = &mut over => return result.map(|()| pulses),
                () = sleep(Duration::from_millis(pause_ms)) => {}
            }
            for fault @ (name, _) in &state.commands {
                let (fault, commands) = (&[fault.clone()].into(), &self.commands);
                if commands
                    .run_fault_commands(fault, CustomFaultStep::End)
                    .await?
                    .iter()
                    .all(|it| it.ok)
                    && let Some(probe) =
                        commands.run_fault_commands(fault, CustomFaultStep::Start).await?.pop()
                {
                    (pulses.came, pulses.bit) = (pulses.came + 1, pulses.bit + u64::from(probe.ok));
                    let probe = codec::to_value(&probe);
                    self.history
                        .record(HarnessEvent::FaultRepeat { fault: name.to_string(), probe });
                }
            }
        }
    }

    /// Replaces the desired state of an active fault, and applies it. Returns `Some(true)` if
    /// probes confirmed the change, `Some(false)` if not, and `None` if the fault has already been
    /// healed.
    async fn apply_new_fault_state(
        &self,
        fault_id: u64,
        state: DesiredState,
    ) -> Result<Option<bool>> {
        let mut active_faults = self.active_faults.lock().await;
        if !active_faults.active().any(|active| active == fault_id) {
            return Ok(None);
        }
        let before = active_faults.desired();
        active_faults.inject(fault_id, state);
        let proofs = self.apply_desired_state(before, &active_faults).await?.evidence;
        Ok(Some(!proofs.is_empty() && proofs.iter().all(|proof| proof.ok)))
    }
}

/// Sleeps for `ms`. Returns `false` if `over` completes first.
async fn sleep_unless(ms: u64, over: impl Future<Output = ()>) -> bool {
    timeout(Duration::from_millis(ms), over).await.is_err()
}
