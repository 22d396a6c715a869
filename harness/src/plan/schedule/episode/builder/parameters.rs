//! Draws the parameters of a step's faults, such as the shape of a partition or the size of a delay.

use rand::RngExt;
use squall_nemeses::fault::clock::{ClockFault, ClockFaultKind};
use squall_nemeses::fault::disk::power::{PowerLossFault, PowerLossScope, TornWriteFault};
use squall_nemeses::fault::links::LinkSelector;
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::{Fault, FaultMechanism, FaultRng, TargetChoice};

use super::super::StepTarget;
use super::{AddedStep, EpisodeBuilder, StepScope};
use crate::plan::fault_info;
use crate::plan::schedule::trigger::FaultTrigger;
use crate::support::codec;
use crate::support::seed::shuffle;

/// Link delays are derived from the failover time, up to this time. Longer delays take long to
/// verify.
const DELAY_SCALE_MS_MAX: u64 = 1_000;

impl EpisodeBuilder<'_> {
    /// The first failure of all nodes' power, and most later ones, wait for a crash point. That is
    /// when most data is at risk.
    pub(super) fn draw_trigger(&mut self, fault: &Fault) -> Option<FaultTrigger> {
        let Fault::Power(PowerLossFault { hits: PowerLossScope::All }) = fault else { return None };
        let is_first = self.schedule.iter().all(|it| it.when.is_none());
        (self.rng.random_bool(0.7) || is_first).then_some(FaultTrigger::CrashPoint {})
    }

    /// Draws the faults of a step: usually one, or one per node if the kind has no form that
    /// targets all nodes.
    pub(super) fn draw_faults(&mut self, kind: &str, scope: StepScope) -> Vec<Fault> {
        let mut order = self.aim.role.nodes.clone();
        shuffle(&mut order, &mut self.rng);
        let has_leader = self.aim.role.has_leader;
        let is_cluster_wide = matches!(kind, "power" | "torn")
            || fault_info(kind).is_ok_and(|info| info.mechanism == FaultMechanism::Links);
        let targets = match scope {
            StepScope::One(StepTarget::Leader | StepTarget::SuccessorOf(_)) if has_leader => {
                vec![TargetChoice::Leader]
            }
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
        let mut fault_rng = FaultRng::new(order, &capabilities, &mut self.detail_rng);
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
            Fault::Partition(PartitionFault { shape }) => {
                *shape = PartitionShape::IsolateOne { target };
            }
            Fault::Clock(ClockFault { shape, .. }) => self.draw_skew(shape, scope),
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
            // Many stores have special code for a cluster of one.
            Fault::Shrink(shrink) if self.rng.random_bool(0.6) => shrink.to = 1,
            // A removed majority could elect a second leader.
            Fault::Shrink(shrink) => shrink.to = shrink.to.min((shrink.order.len() as u32 - 1) / 2),
            Fault::Reset(reset) => reset.on = self.draw_links(target, is_everywhere),
            _ => {}
        }
        fault
    }

    /// Makes the isolation `step` cut only some links: those to some roles, or to some peers, or in
    /// one direction. When the fault is injected, the step's target replaces the first node of an
    /// order.
    pub(in super::super) fn make_partial_cut(&mut self, step: &AddedStep) {
        let (mut order, mut roles) = (self.aim.role.nodes.clone(), self.aim.roles_to_cut());
        shuffle(&mut order, &mut self.rng);
        shuffle(&mut roles, &mut self.rng);
        let n_nodes = order.len();
        roles.retain(|role| n_nodes > 1 || *role != self.aim.role.name);
        let shape = match self.rng.random_range(0..if roles.len() > 1 { 30 } else { 12 }) {
            _ if self.aim.is_cut_named() => return,
            0..4 if n_nodes > 1 => Some(PartitionShape::OneWay { muted: order[..1].to_vec() }),
            4..7 if n_nodes > 2 => Some(PartitionShape::OneWay { muted: order[1..].to_vec() }),
            7..11 if n_nodes > 4 => Some(PartitionShape::Halves { order }),
            11 if n_nodes > 3 => Some(PartitionShape::MajoritiesRing { order }),
            7..12 if n_nodes > 2 => Some(PartitionShape::Bridge { order }),
            _ => None,
        };
        let n_cut = self.rng.random_range(1..roles.len().max(2));
        roles.truncate(if shape.is_some() { 0 } else { n_cut });
        for injection in self.injections_mut(step) {
            injection.cut_from.clone_from(&roles);
            if let Some(shape) = shape.clone() {
                injection.fault = Fault::Partition(PartitionFault { shape });
            }
        }
    }

    /// Gives the isolation `step` the shape that `from_order` makes of the role's shuffled nodes.
    pub(in super::super) fn shape_cut(
        &mut self,
        step: &AddedStep,
        from_order: impl FnOnce(Vec<String>) -> PartitionShape,
    ) {
        let mut order = self.aim.role.nodes.clone();
        shuffle(&mut order, &mut self.rng);
        let shape = from_order(order);
        for injection in self.injections_mut(step) {
            injection.cut_from.clear();
            injection.fault = Fault::Partition(PartitionFault { shape: shape.clone() });
        }
    }

    /// Gives the `delay` fault `step` a short delay without jitter. On one machine, a message
    /// otherwise arrives too soon for a fault to catch it in flight. A single slow replica gets a
    /// longer one, so that the others can complete several requests meanwhile.
    pub(in super::super) fn make_links_slow(&mut self, step: &AddedStep) {
        let longest_ms = (self.pace.failover_ms.min(DELAY_SCALE_MS_MAX) / 25).max(20);
        let delay_us = self.spread(7..=longest_ms) * 1_000;
        for injection in self.injections_mut(step) {
            if let Fault::Delay(delay) = &mut injection.fault {
                let factor = if delay.on == LinkSelector::Everywhere { 1 } else { 2 };
                (delay.quality.delay_us, delay.quality.jitter_us) = (delay_us * factor, 0);
            }
        }
    }

    /// Makes the `delay` fault `step` hold up the packets to its node for about one heartbeat, and
    /// returns that time in milliseconds.
    pub(in super::super) fn make_responses_late(&mut self, step: &AddedStep) -> u64 {
        let scale_ms = self.pace.failover_ms.min(DELAY_SCALE_MS_MAX);
        let delay_ms = self.spread(scale_ms / 10..=scale_ms / 6).max(10);
        for injection in self.injections_mut(step) {
            if let Fault::Delay(delay) = &mut injection.fault
                && let LinkSelector::From(node)
                | LinkSelector::To(node)
                | LinkSelector::Around(node) = &delay.on
            {
                delay.on = LinkSelector::To(node.clone());
                (delay.quality.delay_us, delay.quality.jitter_us) = (delay_ms * 1_000, 0);
            }
        }
        delay_ms
    }

    fn draw_links(&mut self, target: TargetChoice, is_everywhere: bool) -> LinkSelector {
        match self.rng.random_range(0..3) {
            _ if is_everywhere => LinkSelector::Everywhere,
            0 => LinkSelector::From(target),
            1 => LinkSelector::To(target),
            _ => LinkSelector::Around(target),
        }
    }

    /// Usually stops the clock, or moves it by more than any timeout. A late clock keeps the lease of
    /// a victim alive. An early one on a serving node expires the locks of others, and wins conflicts.
    fn draw_skew(&mut self, shape: &mut ClockFaultKind, scope: StepScope) {
        let is_victim = matches!(scope, StepScope::One(StepTarget::SameAs(_)));
        let offset_ms = -i64::try_from(self.pace.patience_ms * 4).unwrap_or(i64::MAX);
        match self.rng.random_range(0..10) {
            roll if roll % 2 == 0 && !is_victim => {
                *shape = ClockFaultKind::Jump { offset_ms: -offset_ms }
            }
            0..4 => *shape = ClockFaultKind::Freeze,
            4..7 => *shape = ClockFaultKind::Jump { offset_ms },
            _ => {}
        }
    }
}

/// Returns whether a step can choose the node that `fault` targets.
pub(super) fn is_aimed_at_a_node(fault: &Fault) -> bool {
    /// A target is always written as `"leader"`, or as a table with an `order`.
    fn has_target(json: &serde_json::Value) -> bool {
        *json == "leader"
            || json
                .as_object()
                .is_some_and(|it| it.contains_key("order") || it.values().any(has_target))
    }
    matches!(fault, Fault::Partition(_) | Fault::Secede(_)) || has_target(&codec::to_value(fault))
}
