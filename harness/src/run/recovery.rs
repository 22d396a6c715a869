//! Says what a store still lacks to have recovered. The phases, upgrades and faults each state their
//! needs and their deadline.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use squall_checker::check::OPERATIONS_MIN;
use tokio::time::{Instant, sleep, timeout_at};

use super::cluster::NodeCluster;
use super::faults::activity::ClientActivity;
use crate::plan::RunPlan;
use crate::support::tasks;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The next fault often follows a recovery at once, so the clients' progress is polled closely.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How long one look at a node waits for it to become ready.
const READY_PATIENCE: Duration = Duration::from_secs(1);

/// What a caller waits for.
#[derive(Clone)]
pub(super) struct RecoveryNeeds<'a> {
    activity: &'a ClientActivity,
    /// The nodes that have yet to say that they are ready.
    unready: Vec<(&'a NodeCluster, String)>,
    write_since: Option<Instant>,
    /// The nodes that must serve a client, each after the given time.
    serving: Vec<(String, Instant)>,
    /// The number of successful operations that the run must reach.
    n_succeeded: u64,
    needs_whole_script: bool,
}

/// The first need that is not met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum UnmetNeed {
    Ready { node: String, why: String },
    Write,
    Serving { node: String },
    Operations,
    Script,
}

impl fmt::Display for UnmetNeed {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnmetNeed::Ready { node, why } => write!(text, "{node} was not ready ({why})"),
            UnmetNeed::Write => text.write_str("no write was acknowledged"),
            UnmetNeed::Serving { node } => write!(text, "{node} served no client"),
            UnmetNeed::Operations => text.write_str("too few operations succeeded"),
            UnmetNeed::Script => text.write_str("the clients had scripted requests left"),
        }
    }
}

impl<'a> RecoveryNeeds<'a> {
    /// Returns needs that are met already.
    pub(super) fn new(activity: &'a ClientActivity) -> RecoveryNeeds<'a> {
        RecoveryNeeds {
            activity,
            unready: Vec::new(),
            write_since: None,
            serving: Vec::new(),
            n_succeeded: 0,
            needs_whole_script: false,
        }
    }

    /// Each of `nodes` must have been ready once, unless it has left the cluster.
    pub(super) fn ready(
        mut self,
        cluster: &'a NodeCluster,
        nodes: impl IntoIterator<Item = String>,
    ) -> Self {
        self.unready.extend(nodes.into_iter().map(|node| (cluster, node)));
        self
    }

    /// A write that began after `since` must be acknowledged, if the clients write at all.
    pub(super) fn write_since(self, since: Instant) -> Self {
        RecoveryNeeds { write_since: Some(since), ..self }
    }

    pub(super) fn serving_since(mut self, nodes: &[String], since: Instant) -> Self {
        self.serving.extend(nodes.iter().map(|node| (node.clone(), since)));
        self
    }

    /// As many operations as a verdict needs must succeed beyond the first `n_before`, if the plan's
    /// rate is high enough for waiting to help.
    pub(super) fn enough_operations(mut self, plan: &RunPlan, n_before: u64) -> Self {
        let rates = plan.workload.component_workloads().into_iter().map(|part| part.options().rate);
        // A rate of 0 means unlimited.
        let per_second: u64 =
            rates.map(|rate| u64::from(if rate == 0 { u32::MAX } else { rate })).sum();
        // Each client may have one operation in flight from before the phase, which does not count.
        let n_required = OPERATIONS_MIN as u64 + u64::from(plan.workload.clients());
        let is_reachable =
            per_second.saturating_mul(plan.timing.extra_warm_up_max_ms()) >= n_required * 1_000;
        // A script has a fixed number of operations, and a scenario needs no minimum.
        if plan.script.is_empty()
            && plan.scenario.is_none()
            && plan.system.has_client()
            && is_reachable
        {
            self.n_succeeded = n_before + n_required;
        }
        self
    }

    /// The load must give the evidence that a verdict needs after the last heal, which is now.
    pub(super) fn evidence_after_faults(self, plan: &RunPlan) -> Self {
        if !plan.script.is_empty() {
            return RecoveryNeeds { needs_whole_script: plan.repeats_history, ..self };
        }
        if plan.scenario.is_some() && plan.system.has_client() {
            // Each workload gets its turn.
            let n_succeeded = self.activity.n_succeeded() + u64::from(plan.workload.clients());
            return RecoveryNeeds { n_succeeded, ..self.write_since(Instant::now()) };
        }
        if !plan.has_faults() {
            return self.enough_operations(plan, 0);
        }
        let n_before = self.activity.n_succeeded();
        self.write_since(Instant::now()).enough_operations(plan, n_before)
    }

    /// Asks all unready nodes at once, as the next fault waits for their answers. Returns the first
    /// node that is still not ready.
    async fn ask_unready_nodes(&mut self) -> Option<UnmetNeed> {
        self.unready.retain(|(cluster, node)| !cluster.is_out_of_service(node));
        let questions = self.unready.clone().into_iter().map(ask_if_ready);
        let mut reasons = BTreeMap::new();
        tasks::for_each_result(Vec::from_iter(questions), |(node, answer)| match answer {
            Ok(()) => self.unready.retain(|(_, other)| *other != node),
            Err(why) => drop(reasons.insert(node, why)),
        })
        .await;
        let (_, node) = self.unready.first()?;
        Some(UnmetNeed::Ready { node: node.clone(), why: reasons.remove(node)? })
    }

    /// Returns what the store still lacks.
    async fn pending(&mut self) -> Option<UnmetNeed> {
        if let Some(unready) = self.ask_unready_nodes().await {
            return Some(unready);
        }
        let activity = self.activity;
        if self.write_since.is_some_and(|since| activity.has_no_successful_write_since(since)) {
            return Some(UnmetNeed::Write);
        }
        for (node, since) in &self.serving {
            if activity.replies.served_at(node) < Some(*since) {
                return Some(UnmetNeed::Serving { node: node.clone() });
            }
        }
        if activity.n_succeeded() < self.n_succeeded {
            return Some(UnmetNeed::Operations);
        }
        (self.needs_whole_script && activity.has_busy_clients()).then_some(UnmetNeed::Script)
    }

    /// Waits until all needs are met.
    ///
    /// # Errors
    /// What the store still lacks at the `deadline`.
    pub(super) async fn wait_until(mut self, deadline: Instant) -> Result<(), UnmetNeed> {
        let mut last_answer = None;
        // Only a question to a node can outlast the deadline.
        while let Ok(pending) = timeout_at(deadline, self.pending()).await {
            let Some(unmet) = pending else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(unmet);
            }
            last_answer = Some(unmet);
            sleep(PROGRESS_POLL_INTERVAL).await;
        }
        let (_, asked) = self.unready.remove(0);
        Err(match last_answer {
            Some(UnmetNeed::Ready { node, why }) if node == asked => UnmetNeed::Ready { node, why },
            _ => UnmetNeed::Ready { node: asked, why: "it did not say so in time".into() },
        })
    }
}

async fn ask_if_ready((cluster, node): (&NodeCluster, String)) -> (String, Result<(), String>) {
    let answer = cluster.poll_until_ready(&node, READY_PATIENCE).await;
    (node, answer.map(drop))
}

pub(super) async fn wait_while(deadline: Instant, condition: impl Fn() -> bool) {
    while condition() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::{ClientOutcome, ObservedValue, OperationError};

    use super::*;
    use crate::plan::tests::plan_with_faults;

    const OK: ClientOutcome = ClientOutcome::Ok(ObservedValue::Nothing);

    async fn unmet(needs: &RecoveryNeeds<'_>) -> Option<UnmetNeed> {
        needs.clone().wait_until(Instant::now()).await.err()
    }

    fn refused() -> ClientOutcome {
        ClientOutcome::Failed(OperationError::new("refused", ""))
    }

    #[tokio::test]
    async fn a_phase_goes_on_until_enough_of_its_own_operations_have_succeeded() {
        let (plan, activity) = (plan_with_faults(&["kill"]), ClientActivity::new(1));
        let warm_up = RecoveryNeeds::new(&activity).enough_operations(&plan, 0);
        for _ in 0..OPERATIONS_MIN as u32 + plan.workload.clients() {
            assert_eq!(unmet(&warm_up).await, Some(UnmetNeed::Operations));
            activity.record_completion(&refused());
            activity.record_completion(&OK);
        }
        assert_eq!(unmet(&warm_up).await, None);
        let recovery = RecoveryNeeds::new(&activity).evidence_after_faults(&plan);
        assert_eq!(unmet(&recovery).await, Some(UnmetNeed::Operations));
    }

    #[tokio::test]
    async fn the_recovery_waits_for_a_write_that_began_after_the_last_heal() {
        let (plan, activity) = (plan_with_faults(&["kill"]), ClientActivity::new(1));
        let before = Instant::now() - Duration::from_millis(1);
        let recovery = RecoveryNeeds::new(&activity).evidence_after_faults(&plan);
        (0..1_000).for_each(|_| activity.record_completion(&OK));
        assert_eq!(unmet(&recovery).await, None, "nobody writes");
        activity.record_write(before, &OK);
        activity.record_write(Instant::now(), &refused());
        assert_eq!(unmet(&recovery).await, Some(UnmetNeed::Write));
        activity.record_write(Instant::now(), &OK);
        assert_eq!(unmet(&recovery).await, None);
    }

    #[tokio::test]
    async fn no_phase_grows_at_a_rate_that_cannot_give_enough_operations() {
        let (mut plan, activity) = (plan_with_faults(&["kill"]), ClientActivity::new(1));
        plan.workload.set_rate(1);
        assert_eq!(unmet(&RecoveryNeeds::new(&activity).enough_operations(&plan, 0)).await, None);
    }
}
