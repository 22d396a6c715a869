//! Builds the injections of episodes: draws each fault's parameters, links its start and end to
//! other faults, and estimates the earliest time at which it can start.

use std::ops::{Range, RangeInclusive};

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_nemeses::fault::clock::{ClockFault, ClockFaultKind};
use squall_nemeses::fault::disk::power::{PowerLossFault, PowerLossScope, TornWriteFault};
use squall_nemeses::fault::links::LinkSelector;
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::{Fault, FaultMechanism, FaultRng, TargetChoice, Topology};

use super::{EpisodeStep, FaultMilestone, FaultMoment, StepTarget, can_end_on_event};
use crate::codec;
use crate::plan::schedule::aim::FaultAim;
use crate::plan::schedule::trigger::FaultTrigger;
use crate::plan::{FaultInjection, RunPlan, fault_info};
use crate::seed::{generator, shuffle};
use crate::systems::roles::NodeRole;

/// Failover time that is assumed if the system declares none, as a fraction of its settle time.
const SETTLE_TIMES_PER_FAILOVER: u64 = 3;

/// A store is assumed to fail over at most this many times faster than it declares. The estimate
/// decides how many episodes a plan holds.
const SPEED_UP_MAX: u64 = 4;

/// Link delays are derived from the failover time, up to this time. Longer delays take long to
/// verify.
const DELAY_SCALE_MS_MAX: u64 = 1_000;

/// The times that a store needs, from which the episodes' times are derived.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StorePace {
    /// Typical time from the loss of the leader until the store serves again.
    pub(crate) failover_ms: u64,
    /// Time after which a failover is no longer awaited.
    pub(crate) patience_ms: u64,
}

impl StorePace {
    /// Returns the pace of the slowest role.
    pub(crate) fn from_plan(plan: &RunPlan) -> StorePace {
        StorePace::for_role(plan, &plan.system.all_nodes_as_one_role())
    }

    pub(crate) fn for_role(plan: &RunPlan, role: &NodeRole) -> StorePace {
        let latency_ms = plan.topology.as_ref().map_or(0, Topology::max_latency_us).div_ceil(1_000);
        let settings = plan.system.settings();
        match role.times.filter(|it| it.failover_ms > 0).or(settings.recovery_times()) {
            Some(times) if times.failover_ms > 0 => StorePace {
                failover_ms: times.failover_ms,
                patience_ms: times.fault_duration_ms().end() + 25 * latency_ms,
            },
            times => {
                let restart_ms = times.map_or(0, |times| times.restart_ms);
                let patience_ms = settings.settle_time_ms(latency_ms) - restart_ms;
                StorePace { failover_ms: patience_ms / SETTLE_TIMES_PER_FAILOVER, patience_ms }
            }
        }
    }
}

/// The nodes that a step targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepScope {
    One(StepTarget),
    All,
}

/// A step that has been added to the schedule. A step on all nodes may have one injection per node.
#[derive(Debug, Clone)]
pub(super) struct AddedStep {
    ids: Range<u64>,
    pub(super) scope: StepScope,
    pub(super) kind: &'static str,
    /// Whether the fault disables the leader and leaves enough nodes to replace it.
    pub(super) forces_failover: bool,
}

impl AddedStep {
    /// Returns the target of a later step that hits the same nodes.
    pub(super) fn same_nodes(&self) -> StepScope {
        match self.scope {
            StepScope::One(_) => StepScope::One(StepTarget::SameAs(self.ids.start)),
            StepScope::All => StepScope::All,
        }
    }
}

/// Collects the injections of a schedule's episodes. An injection's id is its index.
pub(super) struct EpisodeBuilder<'a> {
    plan: &'a RunPlan,
    intensity: RangeInclusive<u32>,
    /// The role or program that the current episode targets.
    aim: FaultAim,
    pub(super) pace: StorePace,
    pub(super) rng: ChaCha8Rng,
    schedule: Vec<FaultInjection>,
    episode_number: u32,
    /// Index of the first injection of the current episode.
    episode_start: usize,
    /// Earliest time at which the current episode can start.
    earliest_ms: u64,
}

impl<'a> EpisodeBuilder<'a> {
    pub(super) fn new(plan: &'a RunPlan, intensity: RangeInclusive<u32>) -> EpisodeBuilder<'a> {
        EpisodeBuilder {
            plan,
            intensity,
            aim: FaultAim::whole_cluster(&plan.system),
            pace: StorePace::from_plan(plan),
            rng: generator(plan.seed, "schedule.episodes"),
            schedule: Vec::new(),
            episode_number: 0,
            episode_start: 0,
            earliest_ms: plan.timing.warm_up_ms,
        }
    }

    /// Makes the following steps target a role or a program.
    pub(super) fn aim_at(&mut self, aim: &FaultAim) {
        self.pace = StorePace::for_role(self.plan, &aim.role);
        self.aim = aim.clone();
    }

    /// Returns whether the fault phase could have time for another episode.
    pub(super) fn has_time_left(&self) -> bool {
        self.earliest_ms < self.phase_end_ms()
    }

    pub(super) fn n_injections(&self) -> usize {
        self.schedule.len()
    }

    fn phase_end_ms(&self) -> u64 {
        self.plan.timing.warm_up_ms + self.plan.timing.storm_ms
    }

    /// Returns a moment that follows a milestone of `step` by a random delay.
    pub(super) fn moment(
        &mut self,
        step: &AddedStep,
        event: FaultMilestone,
        delay_ms: RangeInclusive<u64>,
    ) -> FaultMoment {
        FaultMoment { fault: step.ids.end - 1, event, delay_ms: self.rng.random_range(delay_ms) }
    }

    /// Returns the range of times between two percentages of the failover time.
    pub(super) fn share_of_failover(&self, percent: RangeInclusive<u64>) -> RangeInclusive<u64> {
        let share = |percent: &u64| (self.pace.failover_ms * percent / 100).max(1);
        share(percent.start())..=share(percent.end())
    }

    /// Adds a fault to the current episode. It lasts as long as a slow failover, unless its end is
    /// set afterwards.
    pub(super) fn add(
        &mut self,
        kind: &str,
        scope: StepScope,
        after: Option<FaultMoment>,
    ) -> AddedStep {
        let first_id = self.schedule.len() as u64;
        let mut step =
            AddedStep { ids: first_id..first_id, scope, kind: "", forces_failover: false };

        for fault in self.draw_faults(kind, scope) {
            let on = match scope {
                StepScope::One(target) if is_aimed_at_a_node(&fault) => Some(target),
                _ => None,
            };
            step.kind = fault.kind();
            step.forces_failover = on == Some(StepTarget::Leader) && self.forces_failover(&fault);
            let for_ms = if fault.is_momentary() { 0 } else { self.pace.patience_ms };
            let when = self.draw_trigger(&fault);
            let injection = FaultInjection {
                when,
                episode: Some(EpisodeStep { number: self.episode_number, after, until: None, on }),
                ..FaultInjection::new(step.ids.end, 0, for_ms, fault)
            };
            self.schedule.push(self.aim.apply(injection, &mut self.rng));
            step.ids.end += 1;
        }
        step
    }

    fn injections_mut(&mut self, step: &AddedStep) -> impl Iterator<Item = &mut FaultInjection> {
        let ids = step.ids.clone();
        self.schedule[self.episode_start..].iter_mut().filter(move |it| ids.contains(&it.id))
    }

    /// Makes `step` last for a random time.
    pub(super) fn end_after(&mut self, step: &AddedStep, for_ms: RangeInclusive<u64>) {
        let for_ms = self.rng.random_range(for_ms).max(1);
        self.injections_mut(step).filter(|it| it.for_ms > 0).for_each(|it| it.for_ms = for_ms);
    }

    /// Makes `step` last until `moment`, with time for a failover after each step in between.
    pub(super) fn end_at(&mut self, step: &AddedStep, moment: FaultMoment) {
        let n_failovers = (moment.fault.abs_diff(step.ids.end - 1) + 1).min(3);
        let longest_ms = self.pace.patience_ms * n_failovers + moment.delay_ms;
        for injection in self.injections_mut(step).filter(|it| it.for_ms > 0) {
            if can_end_on_event(injection) {
                injection.for_ms = longest_ms;
                injection.episode.iter_mut().for_each(|it| it.until = Some(moment));
            }
        }
    }

    /// Replaces the delay of the `delay` fault `step` with a random one.
    pub(super) fn set_link_delay(&mut self, step: &AddedStep, delay_ms: RangeInclusive<u64>) {
        let delay_us = self.rng.random_range(delay_ms) * 1_000;
        for injection in self.injections_mut(step) {
            if let Fault::Delay(delay) = &mut injection.fault {
                delay.quality.delay_us = delay_us;
                delay.quality.jitter_us = delay.quality.jitter_us.min(delay_us / 4);
            }
        }
    }

    /// Makes the partition `step` cut the leader off from its role in both directions.
    pub(super) fn isolate_leader(&mut self, step: &mut AddedStep) {
        let fault = Fault::Partition(PartitionFault {
            shape: PartitionShape::IsolateOne { target: TargetChoice::Leader },
        });
        step.forces_failover = self.forces_failover(&fault);
        for injection in self.injections_mut(step) {
            (injection.fault, injection.cut_from) = (fault.clone(), Vec::new());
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

    /// Completes the current episode, and gives each of its faults its earliest start.
    pub(super) fn finish_episode(&mut self) {
        let failover_ms = self.pace.failover_ms / SPEED_UP_MAX;
        let earliest = |injection: &FaultInjection, event: FaultMilestone| {
            let is_timed = injection.episode.as_ref().is_some_and(|step| step.until.is_none());
            match event {
                FaultMilestone::Injected | FaultMilestone::Served => injection.at_ms,
                _ if is_timed => injection.at_ms + injection.for_ms,
                _ => injection.at_ms + failover_ms,
            }
        };
        let start_ms = self.earliest_ms;
        for index in self.episode_start..self.schedule.len() {
            let after = self.schedule[index].episode.as_ref().and_then(|step| step.after);
            let waited = after.and_then(|moment| {
                let other = self.schedule.get(usize::try_from(moment.fault).ok()?)?;
                Some(earliest(other, moment.event) + moment.delay_ms)
            });
            self.schedule[index].at_ms = start_ms.max(waited.unwrap_or(0));
            let end_ms = earliest(&self.schedule[index], FaultMilestone::Healed);
            self.earliest_ms = self.earliest_ms.max(end_ms).max(start_ms + 1);
        }
        self.episode_number += 1;
        self.episode_start = self.schedule.len();
    }

    /// Returns the schedule. Faults may start after the end of the fault phase.
    pub(super) fn into_schedule(mut self) -> Vec<FaultInjection> {
        let end_ms = self.phase_end_ms();
        for injection in &mut self.schedule {
            injection.for_ms = injection.for_ms.min(end_ms.saturating_sub(injection.at_ms));
        }
        self.schedule
    }

    fn forces_failover(&self, fault: &Fault) -> bool {
        let declares_failover = self.aim.role.times.is_some_and(|it| it.failover_ms > 0);
        let has_successor = self.aim.role.nodes.len() >= if declares_failover { 2 } else { 3 };
        let disables_target = match fault {
            Fault::Partition(PartitionFault { shape }) => match shape {
                PartitionShape::OneWay { muted } => muted.len() == 1,
                PartitionShape::IsolateOne { .. } | PartitionShape::Halves { .. } => true,
                _ => false,
            },
            Fault::Kill(_) | Fault::Pause(_) | Fault::Power(_) | Fault::Torn(_) => true,
            _ => false,
        };
        has_successor && disables_target
    }

    /// Most failures of all nodes' power wait for a crash point, which is when most data is at risk.
    fn draw_trigger(&mut self, fault: &Fault) -> Option<FaultTrigger> {
        let Fault::Power(PowerLossFault { hits: PowerLossScope::All }) = fault else { return None };
        self.rng.random_bool(0.7).then_some(FaultTrigger::CrashPoint {})
    }

    /// Draws the faults of a step: usually one, or one per node if the kind has no form that
    /// targets all nodes.
    fn draw_faults(&mut self, kind: &str, scope: StepScope) -> Vec<Fault> {
        let mut order = self.aim.role.nodes.clone();
        shuffle(&mut order, &mut self.rng);
        let has_leader = self.aim.role.has_leader;
        let is_cluster_wide = matches!(kind, "power" | "torn")
            || fault_info(kind).is_ok_and(|info| info.mechanism == FaultMechanism::Links);
        let targets = match scope {
            StepScope::One(StepTarget::Leader) if has_leader => vec![TargetChoice::Leader],
            StepScope::One(StepTarget::Follower) if has_leader => {
                vec![TargetChoice::Follower { order: order.clone() }]
            }
            StepScope::All if !is_cluster_wide => {
                order.iter().map(|node| TargetChoice::Any { order: vec![node.clone()] }).collect()
            }
            _ => vec![TargetChoice::Any { order: order.clone() }],
        };
        targets.into_iter().map(|target| self.draw_fault(kind, target, (scope, &order))).collect()
    }

    fn draw_fault(
        &mut self,
        kind: &str,
        target: TargetChoice,
        (scope, order): (StepScope, &[String]),
    ) -> Fault {
        let capabilities = self.aim.capabilities(&self.plan.system);
        let mut fault_rng = FaultRng::new(order, &capabilities, &mut self.rng);
        fault_rng.topology = self.plan.topology.as_ref();
        fault_rng.intensity = self.intensity.clone();
        fault_rng.aim = Some(target.clone());
        let mut fault = Fault::generate(kind, &mut fault_rng);
        let is_everywhere = scope == StepScope::All;
        match &mut fault {
            Fault::Power(PowerLossFault { hits }) | Fault::Torn(TornWriteFault { hits, .. }) => {
                *hits =
                    if is_everywhere { PowerLossScope::All } else { PowerLossScope::One(target) };
            }
            Fault::Partition(PartitionFault { shape }) if scope != FOLLOWER => {
                *shape = self.draw_partition_shape(target, order);
            }
            Fault::Clock(ClockFault { shape, .. }) => self.favour_late_clocks(shape),
            Fault::Delay(delay) => {
                delay.on = self.draw_links(target, is_everywhere);
                // If every link is as slow as an election timeout, no leader is ever elected.
                let percent = match self.rng.random_range(0..4) {
                    _ if is_everywhere => 3..=12,
                    // Long enough for a message to arrive in a later term.
                    0 => 40..=70,
                    _ => 5..=30,
                };
                let percent = self.rng.random_range(percent);
                let scale_ms = self.pace.failover_ms.min(DELAY_SCALE_MS_MAX);
                delay.quality.delay_us = (scale_ms * percent / 100).max(10) * 1_000;
                delay.quality.jitter_us = delay.quality.jitter_us.min(delay.quality.delay_us / 4);
            }
            Fault::Reset(reset) => reset.on = self.draw_links(target, is_everywhere),
            _ => {}
        }
        fault
    }

    /// Draws the shape of a partition around the first node of `order`. When the fault is injected,
    /// the step's target takes that node's place.
    fn draw_partition_shape(&mut self, target: TargetChoice, order: &[String]) -> PartitionShape {
        let n_nodes = order.len();
        match self.rng.random_range(0..20) {
            0..3 if n_nodes > 2 => PartitionShape::OneWay { muted: order[..1].to_vec() },
            3..5 if n_nodes > 2 => PartitionShape::OneWay { muted: order[1..].to_vec() },
            5 if n_nodes > 2 => PartitionShape::Bridge { order: order.to_vec() },
            6 if n_nodes > 3 => PartitionShape::MajoritiesRing { order: order.to_vec() },
            7..12 if n_nodes > 4 => PartitionShape::Halves { order: order.to_vec() },
            _ => PartitionShape::IsolateOne { target },
        }
    }

    fn draw_links(&mut self, target: TargetChoice, is_everywhere: bool) -> LinkSelector {
        match self.rng.random_range(0..3) {
            _ if is_everywhere => LinkSelector::Everywhere,
            0 => LinkSelector::From(target),
            1 => LinkSelector::To(target),
            _ => LinkSelector::Around(target),
        }
    }

    /// Usually replaces a clock fault with one that stops the clock or sets it back. Those keep a
    /// lease alive, which is how clocks most often break safety.
    fn favour_late_clocks(&mut self, shape: &mut ClockFaultKind) {
        let offset_ms = -i64::try_from(self.pace.patience_ms * 4).unwrap_or(i64::MAX);
        match self.rng.random_range(0..10) {
            0..4 => *shape = ClockFaultKind::Freeze,
            4..7 => *shape = ClockFaultKind::Jump { offset_ms },
            _ => {}
        }
    }
}

pub(super) const LEADER: StepScope = StepScope::One(StepTarget::Leader);
pub(super) const FOLLOWER: StepScope = StepScope::One(StepTarget::Follower);

/// Returns whether a step can choose the node that `fault` targets.
fn is_aimed_at_a_node(fault: &Fault) -> bool {
    /// A target is always written as `"leader"`, or as a table with an `order`.
    fn has_target(json: &serde_json::Value) -> bool {
        *json == "leader"
            || json
                .as_object()
                .is_some_and(|it| it.contains_key("order") || it.values().any(has_target))
    }
    matches!(fault, Fault::Partition(_)) || has_target(&codec::to_value(fault))
}
