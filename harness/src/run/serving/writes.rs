//! Probes whether the store accepts writes to fresh keys, before the faults and after them.
//!
//! The workload's own writes prove no outage: its keys may be locked, and its clients may hold dead
//! connections.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use squall_checker::history::mark::ReplyClass;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, PROBE_INTERVAL, ServiceWatch, ServiceWatchState, WARM_UP_REFUSALS_MAX};
use crate::plan::RunTiming;
use crate::stores::Member;

/// The time that the workload gets to write again before probes do.
const HEAD_START: Duration = Duration::from_millis(500);

/// The number of new clients that ask a node during the recovery bound.
const CLIENTS_PER_BOUND: u64 = 4;

impl ServiceWatch {
    /// Waits until a write succeeds after the last restart, as a store may serve reads long before
    /// that. Unless later commands need it, this happens only if the probes worked in the warm-up.
    pub(in crate::run) async fn write_after_restart(&self, is_needed: bool) {
        let Some(shared) = &self.shared else { return };
        let is_worth_trying =
            shared.has_written.load(Ordering::Relaxed) || (is_needed && shared.prober.can_write());
        if !is_worth_trying {
            return;
        }
        // The client of the warm-up need not start first.
        let quick_tries = async {
            for node in shared.nodes.iter().chain(&shared.nodes) {
                if shared.write(node, "write-probe").await == ReplyClass::Served {
                    return;
                }
            }
            pending().await
        };
        tokio::select! {
            () = quick_tries => {}
            // The checker counts the bound from the first probe, which may begin later than now.
            () = shared.await_write(Instant::now() + 2 * HEAD_START, self.timing) => {}
        }
    }
}

impl ServiceWatchState {
    /// Asks one node after another until a write succeeds.
    pub(super) async fn write_in_warm_up(self: Arc<Self>) {
        let mut n_refused = 0;
        for node in
            self.nodes.iter().cycle().take_while(|_| !self.is_warm_up_over.load(Ordering::Relaxed))
        {
            match self.write(node, "write-probe").await {
                ReplyClass::Served => {
                    self.has_written.store(true, Ordering::Relaxed);
                    return self.owes_write.store(false, Ordering::Relaxed);
                }
                ReplyClass::Refused => n_refused += 1,
                _ => {}
            }
            self.owes_write.store(n_refused < WARM_UP_REFUSALS_MAX, Ordering::Relaxed);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts to ask every node, in a recovery phase that `began` then. The future completes when any
    /// write has succeeded, or when each node has failed one after the recovery bound.
    pub(super) fn await_write(
        self: &Arc<Self>,
        began: Instant,
        timing: RunTiming,
    ) -> impl Future<Output = ()> + use<> {
        self.awaits_write.store(true, Ordering::Relaxed);
        let (state, mut tasks) = (Arc::clone(self), JoinSet::new());
        for node in &self.nodes {
            tasks.spawn(Arc::clone(self).write_in_recovery(
                node.clone(),
                began,
                timing.recovery_bound_ms,
            ));
        }
        async move {
            while !tasks.is_empty() && state.lacks_write(began) {
                sleep(POLL_INTERVAL).await;
                while tasks.try_join_next().is_some() {}
            }
        }
    }

    async fn write_in_recovery(self: Arc<Self>, node: Member, began: Instant, bound_ms: u64) {
        sleep(HEAD_START).await;
        let mut elapsed_ms = 0;
        while elapsed_ms <= bound_ms && self.lacks_write(began) {
            elapsed_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            let generation = elapsed_ms.saturating_mul(CLIENTS_PER_BOUND) / bound_ms.max(1);
            let client = format!("write-probe-{}-{generation}", node.id);
            if self.write(&node, &client).await == ReplyClass::Served {
                self.awaits_write.store(false, Ordering::Relaxed);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    fn lacks_write(&self, since: Instant) -> bool {
        self.awaits_write.load(Ordering::Relaxed)
            && self.activity.has_no_successful_write_since(since)
    }

    async fn write(&self, node: &Member, client: &str) -> ReplyClass {
        let number = self.n_probes.fetch_add(1, Ordering::Relaxed) + 1;
        self.prober.probe((node, client), (number, true), pending()).await
    }
}
