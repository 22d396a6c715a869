//! Waits for crash points and for the store's recovery in between, and counts the crashes that took
//! effect.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_nemeses::fault::disk::power::{PowerLossFault, PowerLossScope, TornWriteFault};
use squall_nemeses::{Fault, ResolvedFault};
use tokio::time::{Instant, sleep, sleep_until};

use super::crash_points::{CrashEffect, CrashReach, CrashRequest};
use super::watcher::HeldCrashPoint;
use super::{FaultTriggers, FiredTrigger};
use crate::plan::FaultInjection;
use crate::plan::schedule::trigger::FaultTrigger;
use crate::run::recovery::{RecoveryNeeds, UnmetNeed};

/// How long a node's file operation is blocked before the node is crashed, which simulates a slow
/// disk. Meanwhile the node's other threads may acknowledge writes that are not yet durable.
const CRASH_POINT_DELAY: Duration = Duration::from_millis(40);
/// How long a crash waits for a majority to reach an infrequent sync. If the blocked node is the
/// leader, the others get there only after an election.
const MAJORITY_WAIT: Duration = Duration::from_millis(1_000);
/// How much longer a crash waits for the remaining nodes, once a majority is blocked.
const MINORITY_WAIT: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The crashes from which the store has not yet recovered.
pub(in crate::run::faults) struct PendingRecovery {
    pub(in crate::run::faults) victims: BTreeSet<String>,
    /// Time of the last restart.
    pub(in crate::run::faults) restarted_at: Instant,
}

impl CrashRequest {
    pub(super) fn from_injection(injection: &FaultInjection, deadline: Instant) -> CrashRequest {
        let scope = power_loss_scope(&injection.fault);
        let hits_all = scope == Some(&PowerLossScope::All);
        CrashRequest {
            cuts_power: scope.is_some(),
            reach: if hits_all { CrashReach::All } else { CrashReach::Some },
            nodes: injection.struck.as_ref().map(|it| it.nodes.clone()).unwrap_or_default(),
            armed_at: Instant::now(),
            deadline,
            sweep: None,
        }
    }
}

fn power_loss_scope(fault: &Fault) -> Option<&PowerLossScope> {
    match fault {
        Fault::Power(PowerLossFault { hits }) | Fault::Torn(TornWriteFault { hits, .. }) => {
            Some(hits)
        }
        _ => None,
    }
}

impl FiredTrigger {
    pub(super) fn crash_point(&self) -> Option<&HeldCrashPoint> {
        self.hold.as_ref()?.point.as_ref()
    }
}

impl FaultTriggers {
    /// Waits until `deadline` for the crash point of one of `crashes`, and returns its index. That
    /// is 0, unless a later power failure of all nodes is needed for a new kind of sync.
    ///
    /// A kill waits for the end of `recovery`, which is then cleared. A power failure may come
    /// earlier, to test a file operation of the recovery itself.
    ///
    /// # Errors
    /// The reason why no crash point was reached.
    pub(in crate::run::faults) async fn wait_for_next_crash(
        &self,
        crashes: &[FaultInjection],
        recovery: &mut Option<PendingRecovery>,
        deadline: Instant,
    ) -> Result<(usize, FiredTrigger), &'static str> {
        let mut request = CrashRequest::from_injection(&crashes[0], deadline);
        let of_all = crashes
            .iter()
            .position(|crash| power_loss_scope(&crash.fault) == Some(&PowerLossScope::All))
            .filter(|_| request.cuts_power);
        if of_all.is_some_and(|index| index > 0) {
            request.reach = CrashReach::AllAtNewSyncs;
        }
        if !request.cuts_power {
            self.wait_for_recovery(recovery, deadline).await.map_err(
                |_| "was not armed, because the store did not recover from the last crash in time",
            )?;
        }
        let event =
            self.wait_for_event(&crashes[0], &FaultTrigger::CrashPoint {}, Some(request), deadline);
        let mut event = std::pin::pin!(event);
        // `biased` marks the store as recovering before the trigger is armed.
        let event = tokio::select! {
            biased;
            _ = self.wait_for_recovery(recovery, deadline) => event.await?,
            event = &mut event => event?,
        };
        let hits_all = event.crash_point().is_some_and(|crash| crash.choice.hits_all);
        Ok((of_all.filter(|_| hits_all).unwrap_or(0), event))
    }

    /// Waits until the victims are ready and the store has acknowledged a write that began after
    /// their restart. Then clears `recovery`.
    async fn wait_for_recovery(
        &self,
        recovery: &mut Option<PendingRecovery>,
        deadline: Instant,
    ) -> Result<(), UnmetNeed> {
        let Some(PendingRecovery { victims, restarted_at }) = recovery else { return Ok(()) };
        self.watch.update_crash_points(|points| points.begin_recovery(*restarted_at));
        let needs =
            RecoveryNeeds::new(&self.activity).ready(&self.cluster, victims.iter().cloned());
        needs.write_since(*restarted_at).wait_until(deadline).await?;
        self.watch.update_crash_points(|points| points.begin_service(Instant::now()));
        *recovery = None;
        Ok(())
    }

    /// Keeps a node blocked at its crash point for a moment, or until its peers have reached the
    /// same kind of sync. The wait for the peers ends by `deadline`.
    pub(super) async fn delay_crash(&self, crash: &HeldCrashPoint, deadline: Instant) {
        let began = Instant::now();
        if crash.choice.awaits_peers {
            let nodes = self.cluster.nodes().iter();
            let n_running = nodes.filter(|node| self.cluster.is_running(&node.id)).count();
            for (n_nodes, wait) in [(n_running / 2 + 1, MAJORITY_WAIT), (n_running, MINORITY_WAIT)]
            {
                let until = deadline.min(Instant::now() + wait);
                while crash.n_blocked_nodes() < n_nodes && Instant::now() < until {
                    sleep(POLL_INTERVAL).await;
                }
            }
            // An infrequent sync is often that of a snapshot, whose predecessor may be gone too early.
            for disk in self.cluster.nodes().iter().filter_map(|node| self.cluster.disk(&node.id)) {
                if let Err(error) = disk.commit_journal_during_file_sync() {
                    // The disk may now be in a state that no real one can reach.
                    self.cluster.report_harness_failure(error.to_string());
                }
            }
        }
        sleep_until(began + CRASH_POINT_DELAY).await;
    }

    /// If `event` is a crash point, records the fault that was injected there. The point counts as
    /// tried only if the fault `took_effect` while the node was still blocked.
    pub(in crate::run::faults) fn record_crash(
        &self,
        event: &FiredTrigger,
        fault: &ResolvedFault,
        took_effect: bool,
    ) {
        let (Some(hold), Some(crash)) = (&event.hold, event.crash_point()) else { return };
        let effect = match fault.state.disks.get(&hold.node).and_then(|disk| disk.power) {
            Some(_) => CrashEffect::PowerFailure,
            None => CrashEffect::Other,
        };
        self.watch.update_crash_points(|points| {
            fault.state.down.iter().for_each(|node| points.record_node_down(node));
            if took_effect && hold.is_still_paused() {
                points.record_try(&crash.point, crash.choice, effect);
            }
        });
    }
}
