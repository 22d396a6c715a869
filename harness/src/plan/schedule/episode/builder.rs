//! Builds the injections of episodes: links each fault's start and end to other faults, and
//! estimates how many episodes a run can have time for.

mod parameters;

use std::ops::{Range, RangeInclusive};

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_nemeses::fault::rounds::ROUNDS;

use self::parameters::is_aimed_at_a_node;
use super::pace::StorePace;
use super::{EpisodeStep, FaultMilestone, FaultMoment, StepTarget, can_end_on_event};
use crate::plan::schedule::aim::FaultAim;
use crate::plan::{FaultInjection, RunPlan, fault_info, omission_reason};
use crate::support::seed::generator;

/// A store is assumed to fail over at most this many times faster than it declares. The estimate
/// decides how many episodes a plan holds.
const SPEED_UP_MAX: u64 = 6;

/// Time that is allowed for injecting or healing one fault, when the longest duration of another is
/// estimated.
const MOVE_MS_MAX: u64 = 300;

/// A stretch in which no fault starts or ends lasts at most this many slow failovers.
const STRETCH_FAILOVERS_MAX: u64 = 2;

/// The nodes that a step targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepScope {
    One(StepTarget),
    /// One node that the plan chooses, whatever its state.
    Fixed,
    All,
}

/// A step that has been added to the schedule. A step on all nodes may have one injection per node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AddedStep {
    ids: Range<u64>,
    pub(super) kind: &'static str,
    /// Whether the step chooses a node, to which later steps can refer.
    pub(super) has_target: bool,
    /// The builder's `latest_ms` at the start of the step.
    latest_ms: u64,
}

impl AddedStep {
    pub(super) fn first_id(&self) -> u64 {
        self.ids.start
    }
}

/// Collects the injections of a schedule's episodes. An injection's id is its index.
pub(super) struct EpisodeBuilder<'a> {
    plan: &'a RunPlan,
    intensity: RangeInclusive<u32>,
    /// The role or program that the next step targets.
    aim: FaultAim,
    pub(super) pace: StorePace,
    /// Draws the steps and their order.
    pub(super) rng: ChaCha8Rng,
    /// Draws times and the parameters of faults, which vary when an episode is repeated.
    detail_rng: ChaCha8Rng,
    schedule: Vec<FaultInjection>,
    episode_number: u32,
    /// Index of the first injection of the current episode.
    episode_start: usize,
    /// Earliest time at which the current episode can start.
    start_ms: u64,
    /// Lower and upper estimates of the time that the moves so far take.
    earliest_ms: u64,
    latest_ms: u64,
}

impl<'a> EpisodeBuilder<'a> {
    pub(super) fn new(plan: &'a RunPlan, intensity: RangeInclusive<u32>) -> EpisodeBuilder<'a> {
        EpisodeBuilder {
            plan,
            intensity,
            aim: FaultAim::whole_cluster(&plan.system),
            pace: StorePace::from_plan(plan),
            rng: generator(plan.seed, "schedule.episodes"),
            detail_rng: generator(plan.seed, "schedule.details"),
            schedule: Vec::new(),
            episode_number: 0,
            episode_start: 0,
            start_ms: plan.timing.warm_up_ms,
            earliest_ms: plan.timing.warm_up_ms,
            latest_ms: 0,
        }
    }

    /// Makes the following steps target a role or a program.
    pub(super) fn aim_at(&mut self, aim: &FaultAim) {
        self.pace = StorePace::for_role(self.plan, &aim.role);
        self.aim = aim.clone();
    }

    /// Makes the following steps target the whole cluster, or the first of the `named` aims.
    pub(super) fn aim_at_all(&mut self, named: &[FaultAim]) {
        let whole = FaultAim::whole_cluster(&self.plan.system);
        self.aim_at(named.first().unwrap_or(&whole));
    }

    /// Returns whether the fault phase could have time for another episode.
    pub(super) fn has_time_left(&self) -> bool {
        self.start_ms < self.plan.timing.warm_up_ms + self.fault_phase_ms()
    }

    pub(super) fn fault_phase_ms(&self) -> u64 {
        self.plan.timing.storm_ms
    }

    /// Returns a fraction of the fault phase, or less in a long run.
    pub(super) fn stretch_ms(&self, fraction: u64) -> u64 {
        (self.fault_phase_ms() / fraction).min(self.pace.patience_ms * STRETCH_FAILOVERS_MAX)
    }

    pub(super) fn is_existing_cluster(&self) -> bool {
        self.plan.system.spec().is_existing_cluster
    }

    pub(super) fn has_drivers(&self) -> bool {
        self.plan.system.driver().is_some_and(|driver| driver.has_workload())
    }

    /// Returns whether the store supports the fault `kind`, and does not disclaim it.
    pub(super) fn is_injectable(&self, kind: &str) -> bool {
        let deployment = self.plan.deployment_features();
        fault_info(kind)
            .is_ok_and(|it| omission_reason(it, &self.plan.system, deployment).is_none())
    }

    /// Returns whether a fault of this kind has hit a whole node of the role of `aim`.
    pub(super) fn has_hit(&self, aim: &FaultAim, kind: &str) -> bool {
        let mut faults =
            self.schedule.iter().filter(|it| it.fault.kind() == kind && it.program.is_none());
        faults.any(|it| it.role.as_ref().is_none_or(|role| *role == aim.role.name))
    }

    pub(super) fn n_injections(&self) -> usize {
        self.schedule.len()
    }

    fn next_id(&self) -> u64 {
        self.schedule.len() as u64
    }

    pub(super) fn n_in_episode(&self) -> usize {
        self.schedule.len() - self.episode_start
    }

    /// Draws a time such that each order of magnitude in `range` is equally likely.
    fn spread(&mut self, range: RangeInclusive<u64>) -> u64 {
        let (least, most) = (*range.start(), *range.end());
        if least == 0 || most <= least {
            return least;
        }
        // Only integers give the same plan on every machine.
        loop {
            let drawn = self.detail_rng.random_range(least..=most);
            if self.detail_rng.random_range(0..drawn) < least {
                return drawn;
            }
        }
    }

    /// Returns a moment that follows a milestone of `step` by a random delay.
    pub(super) fn moment(
        &mut self,
        step: &AddedStep,
        event: FaultMilestone,
        delay_ms: RangeInclusive<u64>,
    ) -> FaultMoment {
        let delay_ms = self.spread(delay_ms);
        // Some delays run at the same time as others.
        self.earliest_ms += delay_ms / 4;
        self.latest_ms += delay_ms + MOVE_MS_MAX;
        match event {
            FaultMilestone::Requested | FaultMilestone::Injected | FaultMilestone::Healed => {}
            FaultMilestone::Ready | FaultMilestone::Recovered => {
                self.latest_ms += self.pace.patience_ms;
            }
            _ => {
                self.earliest_ms += self.pace.failover_ms / SPEED_UP_MAX;
                self.latest_ms += self.pace.patience_ms;
            }
        }
        FaultMoment { fault: step.ids.end - 1, event, delay_ms }
    }

    /// Adds a fault to the current episode. It lasts as long as a slow failover, unless its end is
    /// set afterwards.
    pub(super) fn add(
        &mut self,
        kind: &str,
        scope: StepScope,
        after: Option<FaultMoment>,
    ) -> AddedStep {
        let (ids, latest_ms) = (self.next_id()..self.next_id(), self.latest_ms);
        let mut step = AddedStep { ids, kind: "", has_target: false, latest_ms };
        for fault in self.draw_faults(kind, scope) {
            let on = match scope {
                StepScope::One(target) if is_aimed_at_a_node(&fault) => Some(target),
                _ => None,
            };
            (step.kind, step.has_target) = (fault.kind(), on.is_some());
            let for_ms = if fault.is_momentary() { 0 } else { self.pace.patience_ms };
            let injection = FaultInjection {
                when: self.draw_trigger(&fault),
                episode: Some(EpisodeStep {
                    number: self.episode_number,
                    after,
                    until: None,
                    on,
                    held: false,
                }),
                ..FaultInjection::new(step.ids.end, self.start_ms, for_ms, fault)
            };
            self.schedule.push(self.aim.apply_as_isolation(injection));
            step.ids.end += 1;
        }
        step
    }

    /// Adds a bout of rounds, which ends after its last round or after `for_ms`.
    pub(super) fn add_bout(&mut self, after: Option<FaultMoment>, for_ms: u64) -> AddedStep {
        let step = self.add(ROUNDS.name, StepScope::Fixed, after);
        self.injections_mut(&step).for_each(|it| (it.for_ms, it.role) = (for_ms, None));
        self.earliest_ms += self.pace.failover_ms / 2;
        step
    }

    fn injections_mut(&mut self, step: &AddedStep) -> impl Iterator<Item = &mut FaultInjection> {
        let ids = step.ids.clone();
        self.schedule[ids.start as usize..ids.end as usize].iter_mut()
    }

    /// Makes `step` last for a random time.
    pub(super) fn end_after(&mut self, step: &AddedStep, for_ms: RangeInclusive<u64>) {
        let for_ms = self.spread(for_ms).max(1);
        self.earliest_ms += for_ms / 4;
        self.latest_ms += for_ms;
        self.injections_mut(step).filter(|it| it.for_ms > 0).for_each(|it| it.for_ms = for_ms);
    }

    /// Makes `step` last until `moment`, with time for all moves in between.
    pub(super) fn end_at(&mut self, step: &AddedStep, moment: FaultMoment) {
        let longest_ms = self.latest_ms - step.latest_ms + self.pace.patience_ms;
        for injection in self.injections_mut(step).filter(|it| it.for_ms > 0) {
            if can_end_on_event(injection) {
                injection.for_ms = longest_ms;
                injection.episode.iter_mut().for_each(|it| it.until = Some(moment));
            }
        }
    }

    /// Makes `step` last for the rest of the fault phase, beneath the later episodes.
    pub(super) fn hold(&mut self, step: &AddedStep) {
        for injection in self.injections_mut(step) {
            injection.for_ms = u64::MAX;
            injection.episode.iter_mut().for_each(|it| it.held = true);
        }
    }

    /// Extends the power failure `step` from all nodes of a role to the whole cluster.
    pub(super) fn extend_to_all_roles(&mut self, step: &AddedStep) {
        self.injections_mut(step).for_each(|injection| injection.role = None);
    }

    /// Makes most clients stop writing during `step`.
    pub(super) fn make_quiet(&mut self, step: &AddedStep) {
        let has_aimed_clients = self.plan.aimed_clients;
        self.injections_mut(step).for_each(|injection| injection.quiet = has_aimed_clients);
    }

    /// Makes the custom fault `step` run again a few times per failover.
    pub(super) fn make_repeating(&mut self, step: &AddedStep) {
        let failover_ms = self.pace.failover_ms;
        let repeat_ms = self.spread((failover_ms / 8).max(100)..=failover_ms / 3);
        self.injections_mut(step).for_each(|injection| injection.repeat_ms = Some(repeat_ms));
    }

    pub(super) fn finish_episode(&mut self) {
        self.earliest_ms += 1;
        (self.start_ms, self.episode_start) = (self.earliest_ms, self.schedule.len());
        self.episode_number += 1;
    }

    pub(super) fn into_schedule(mut self) -> Vec<FaultInjection> {
        let end_ms = self.plan.timing.warm_up_ms + self.fault_phase_ms();
        for injection in &mut self.schedule {
            injection.for_ms = injection.for_ms.min(end_ms.saturating_sub(injection.at_ms));
        }
        self.schedule
    }
}
