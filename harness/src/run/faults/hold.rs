//! Keeps a fault active until its owner heals it, as the steps of a scenario do.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use squall_nemeses::{Fault, FaultMechanism, ResolvedFault};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::engine::{FaultEngine, InjectionRetryDeadline};
use super::heal::FaultObservations;
use super::inject::InjectionOutcome;
use super::membership::secession::SecessionRequest;
use crate::plan::FaultInjection;

/// No run lasts this long.
const FOREVER: Duration = Duration::from_hours(365 * 24);

/// An active fault. If this is dropped, it stays until [`FaultEngine::heal_all`].
pub(in crate::run) struct HeldFault {
    pub(in crate::run) mechanism: FaultMechanism,
    pub(in crate::run) resolved: ResolvedFault,
    heal: oneshot::Sender<()>,
    task: JoinHandle<Result<bool>>,
}

impl HeldFault {
    /// Heals the fault, and returns whether no probe has found it still active.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(in crate::run) async fn heal(self) -> Result<bool> {
        let _ = self.heal.send(());
        let is_verified =
            self.task.await.context("the task that keeps a fault active panicked")??;
        // A member that cannot return yet does so at the end of the run.
        Ok(is_verified || self.mechanism == FaultMechanism::System)
    }
}

impl FaultEngine {
    /// Injects a fault, or returns why it has not taken effect. A store that must carry it out itself
    /// is asked for as long as `patience`.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(in crate::run) async fn hold(
        self: &Arc<Self>,
        injection: FaultInjection,
        patience: Duration,
    ) -> Result<Result<HeldFault, String>> {
        let end = Instant::now() + patience;
        let mechanism = injection.fault.mechanism();
        let retry = InjectionRetryDeadline { latest_start: end, end };
        let retry = (mechanism == FaultMechanism::System).then_some(retry);
        self.activity.cues.give_notice(None).await;
        match self.inject(&injection, None, (retry, end)).await? {
            InjectionOutcome::Active(resolved, _, secession) => {
                if let Some(why) = self.failure_of(injection.id) {
                    let observations = FaultObservations { secession, ..Default::default() };
                    self.heal(&injection, &resolved, observations).await?;
                    return Ok(Err(why));
                }
                let (heal, is_over) = oneshot::channel();
                let kept =
                    Arc::clone(self).keep(injection, (*resolved).clone(), secession, is_over);
                return Ok(Ok(HeldFault {
                    mechanism,
                    resolved: *resolved,
                    heal,
                    task: tokio::spawn(kept),
                }));
            }
            InjectionOutcome::Defeated(resolved, why) => {
                self.withdraw(&injection, &resolved, why).await?;
            }
            InjectionOutcome::Unconfirmed => self.revert_unconfirmed_fault(injection.id).await?,
            InjectionOutcome::Skipped => {}
        }
        Ok(Err(self.failure_of(injection.id).unwrap_or_default()))
    }

    async fn keep(
        self: Arc<Self>,
        injection: FaultInjection,
        resolved: ResolvedFault,
        secession: Option<SecessionRequest>,
        is_over: oneshot::Receiver<()>,
    ) -> Result<bool> {
        let mut is_to_heal = false;
        let over = async { is_to_heal = is_over.await.is_ok() };
        let mut pulses = None;
        if let Some(cycle) = injection.fault.duty_cycle() {
            pulses =
                Some(self.toggle_fault_until(injection.id, &resolved.state, cycle, over).await?);
        } else {
            let injector = self.injector_for(&injection.fault)?;
            tokio::select! {
                kept = injector.keep_active_until(&resolved, Instant::now() + FOREVER) => kept?,
                () = over => {}
            }
        }
        if !is_to_heal {
            return Ok(false);
        }
        self.announce_return(&injection, &resolved).await;
        self.heal(&injection, &resolved, FaultObservations { pulses, packet: None, secession })
            .await
    }

    /// Plays a bout of rounds, or returns why it could not begin.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(in crate::run) async fn play_alone(
        self: &Arc<Self>,
        bout: &FaultInjection,
        end: Instant,
    ) -> Result<Result<(), String>> {
        let Fault::Rounds(rounds) = &bout.fault else { bail!("this fault has no rounds") };
        self.play_bout(bout, rounds, end).await?;
        Ok(self.failure_of(bout.id).map_or(Ok(()), Err))
    }
}
