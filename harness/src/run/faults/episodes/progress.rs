//! Records the milestones that the steps of episodes have reached, and lets other steps wait for
//! them.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::plan::schedule::episode::{FaultMilestone, FaultMoment};

/// What is known about one step.
#[derive(Debug, Clone, Default)]
pub(in crate::run::faults) struct StepProgress {
    /// The node that the step chose as its target.
    pub(super) target: Option<String>,
    /// The groups that only the target led, if that is known.
    pub(super) led: Option<Vec<String>>,
    /// The nodes that the fault stopped, paused or cut off.
    pub(super) disabled: Vec<String>,
    /// Whether healing the fault may restart nodes.
    pub(super) restarts_nodes: bool,
    reached: [Option<Instant>; 9],
}

impl StepProgress {
    pub(super) fn reached_at(&self, milestone: FaultMilestone) -> Option<Instant> {
        self.reached[milestone as usize]
    }
}

/// The progress of all steps of a run, by fault id.
#[derive(Default)]
pub(in crate::run::faults) struct EpisodeProgress(watch::Sender<BTreeMap<u64, StepProgress>>);

impl EpisodeProgress {
    pub(super) fn step(&self, id: u64) -> StepProgress {
        self.0.borrow().get(&id).cloned().unwrap_or_default()
    }

    fn update(&self, id: u64, change: impl FnOnce(&mut StepProgress)) {
        self.0.send_modify(|steps| change(steps.entry(id).or_default()));
    }

    /// Records that a step has reached `milestone` now, unless it did so earlier.
    pub(in crate::run::faults) fn reach(&self, id: u64, milestone: FaultMilestone) {
        self.update(id, |step| {
            step.reached[FaultMilestone::Requested as usize].get_or_insert_with(Instant::now);
            step.reached[milestone as usize].get_or_insert_with(Instant::now);
        });
    }

    pub(super) fn record_target(&self, id: u64, node: &str, led: Option<Vec<String>>) {
        self.update(id, |step| (step.target, step.led) = (Some(node.to_owned()), led));
    }

    /// Records that a step removes or adds `node`, which may not be the one that it chose.
    pub(in crate::run::faults) fn record_changing_node(&self, id: u64, node: &str) {
        self.update(id, |step| step.target = Some(node.to_owned()));
    }

    /// Records that a step's fault has taken effect.
    pub(in crate::run::faults) fn record_injection(
        &self,
        id: u64,
        (targets, disabled): (&[String], Vec<String>),
        restarts_nodes: bool,
    ) {
        self.update(id, |step| {
            step.target = step.target.take().or_else(|| targets.first().cloned());
            (step.disabled, step.restarts_nodes) = (disabled, restarts_nodes);
        });
        self.reach(id, FaultMilestone::Injected);
    }

    /// Returns the steps that are injected and not yet healed.
    pub(super) fn active_steps(&self) -> Vec<StepProgress> {
        let is_active = |step: &&StepProgress| {
            step.reached_at(FaultMilestone::Injected).is_some()
                && step.reached_at(FaultMilestone::Healed).is_none()
        };
        self.0.borrow().values().filter(is_active).cloned().collect()
    }

    /// Returns the nodes that steps other than `id` have kept out at some time since `since`.
    pub(super) fn other_outages_since(&self, id: u64, since: Instant) -> Vec<String> {
        let counts = |(other, step): &(&u64, &StepProgress)| {
            **other != id && step.reached_at(FaultMilestone::Ready).is_none_or(|at| at >= since)
        };
        self.0.borrow().iter().filter(counts).flat_map(|(_, step)| step.disabled.clone()).collect()
    }

    /// Returns when a step last took a node out, or brought one back.
    pub(super) fn latest_outage_change(&self) -> Option<Instant> {
        use FaultMilestone::{Healed, Injected, Ready};
        let steps = self.0.borrow();
        let outages = steps.values().filter(|step| !step.disabled.is_empty());
        outages.flat_map(|step| [Injected, Healed, Ready].map(|it| step.reached_at(it))).max()?
    }

    /// Forgets the steps with ids that `is_needed` rejects, so that a long run stays fast.
    pub(super) fn retain(&self, is_needed: impl Fn(u64) -> bool) {
        self.0.send_modify(|steps| steps.retain(|id, _| is_needed(*id)));
    }

    /// Waits until step `id` has reached `milestone`, and returns when it did.
    pub(super) async fn wait_for(&self, id: u64, milestone: FaultMilestone) -> Instant {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(at) =
                changes.borrow_and_update().get(&id).and_then(|it| it.reached_at(milestone))
            {
                return at;
            }
            changes.changed().await.expect("the sender lives as long as `self`");
        }
    }

    pub(in crate::run::faults) async fn wait_until(&self, moment: FaultMoment) {
        let reached_at = self.wait_for(moment.fault, moment.event).await;
        sleep_until(reached_at + Duration::from_millis(moment.delay_ms)).await;
    }
}
