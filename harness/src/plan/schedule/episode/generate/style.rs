//! The styles of schedules. Many short faults find the bugs that need a sequence of events. Others need
//! a rare race, and show only if one condition lasts or one episode recurs.

use squall_nemeses::fault::partition::PartitionShape;

use self::LastingCondition::{Bridge, OneWayCut, SkewedClock, SlowLinks, SlowReplica};
use super::super::FaultMilestone::Healed;
use super::super::FaultMoment;
use super::super::builder::{AddedStep, StepScope};
use super::super::classes::StepAction::{Cut, DegradeLinks, SkewClock};
use super::EpisodeWalk;
use super::members::MEMBERSHIP;
use crate::plan::RunPlan;
use crate::plan::schedule::aim::FaultAim;

/// How often an episode is repeated before a long run goes on to another.
const REPETITIONS: u32 = 16;

/// The store serves undisturbed under a new held fault for this fraction of the fault phase. Races
/// between clients are most frequent while all nodes work at full speed.
const CALM_FRACTION: u64 = 6;

/// The store serves under a passing condition for this fraction of the fault phase.
const PASSING_FRACTION: u64 = 10;

/// How a run goes on after its opening.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScheduleStyle {
    /// Episodes that all differ, while one replica stays slow.
    HeldDelay,
    /// Episodes that all differ.
    Varied,
    /// The same, while a bridge stays in place.
    HeldBridge,
    /// One short episode, many times.
    Repeated,
}

/// A fault under which a store keeps serving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LastingCondition {
    SlowLinks,
    SlowReplica,
    SkewedClock,
    Bridge,
    OneWayCut,
}

impl ScheduleStyle {
    /// The seeds of a series, like consecutive ones, go through the remainders of 4 in order.
    pub(super) fn from_plan(plan: &RunPlan) -> ScheduleStyle {
        match plan.seed % 4 {
            _ if plan.system.spec().is_existing_cluster => ScheduleStyle::Varied,
            0 => ScheduleStyle::HeldDelay,
            1 => ScheduleStyle::Varied,
            2 => ScheduleStyle::HeldBridge,
            _ => ScheduleStyle::Repeated,
        }
    }

    /// Returns 0 or 1, in turn for consecutive seeds.
    pub(super) fn parity(self) -> usize {
        usize::from(matches!(self, ScheduleStyle::Varied | ScheduleStyle::Repeated))
    }

    /// Returns the conditions that last for the whole run, each with its chance in percent.
    fn held_conditions(self) -> &'static [(LastingCondition, u32)] {
        match self {
            ScheduleStyle::Varied => &[],
            ScheduleStyle::HeldDelay => &[(SkewedClock, 100), (SlowReplica, 100)],
            ScheduleStyle::HeldBridge => &[(SkewedClock, 100), (Bridge, 100)],
            ScheduleStyle::Repeated => &[(SlowLinks, 70), (SlowReplica, 30)],
        }
    }

    /// Returns the conditions that each get an episode of their own. With the held ones, any two
    /// consecutive styles then have a slow replica and a bridge. Repetitions need all their time.
    fn passing_conditions(self) -> &'static [LastingCondition] {
        match self {
            ScheduleStyle::HeldDelay => &[Bridge, OneWayCut],
            ScheduleStyle::Varied => &[OneWayCut],
            ScheduleStyle::HeldBridge => &[SlowReplica],
            ScheduleStyle::Repeated => &[],
        }
    }

    /// Returns the conditions that last for one episode, each with its chance in percent.
    pub(super) fn episode_conditions(self) -> &'static [(LastingCondition, u32)] {
        match self {
            ScheduleStyle::Varied => &[(SlowLinks, 70), (SlowReplica, 35), (SkewedClock, 35)],
            ScheduleStyle::HeldDelay => &[(SlowLinks, 35)],
            ScheduleStyle::HeldBridge => &[(SlowLinks, 35), (SlowReplica, 35)],
            ScheduleStyle::Repeated => &[],
        }
    }
}

impl LastingCondition {
    fn kind(self) -> &'static str {
        match self {
            SlowLinks | SlowReplica => "delay",
            SkewedClock => "clock",
            Bridge | OneWayCut => "partition",
        }
    }

    fn fits(self, aim: &FaultAim) -> bool {
        let nodes_min = match self {
            SlowLinks => return true,
            SkewedClock => 1,
            SlowReplica => 2,
            Bridge | OneWayCut => 3,
        };
        aim.program.is_none() && !aim.is_cut_named() && aim.role.nodes.len() >= nodes_min
    }
}

impl EpisodeWalk<'_> {
    /// Adds the episodes that follow the opening.
    pub(super) fn continue_in_style(&mut self) {
        if !self.steps.is_existing_cluster() {
            let shrinks = self.style.parity() == 0 && self.steps.is_injectable("shrink");
            if shrinks && self.can_change_members() {
                self.add_change("shrink");
            }
            self.add_stale_leader(true);
            if self.style.parity() == 1 {
                self.add_stale_leader(false);
            }
            if !shrinks && self.can_change_members() {
                self.add_change(MEMBERSHIP);
            }
            self.hold_conditions(|condition| condition == SkewedClock);
            self.add_first_power_failure();
            self.add_bout();
            self.hold_conditions(|condition| matches!(condition, SlowLinks | SlowReplica));
            for condition in self.style.passing_conditions() {
                self.add_passing_condition(*condition);
            }
            self.hold_conditions(|condition| condition == Bridge);
        }
        let is_repeated = self.style == ScheduleStyle::Repeated;
        while self.has_room() && ((is_repeated && self.repeat_episode()) || self.add_episode()) {}
    }

    /// Lets a store without a leader serve for a while with quorums that differ from node to node.
    fn add_passing_condition(&mut self, condition: LastingCondition) {
        if !self.has_leader() && self.has_room() && self.can_have(condition) {
            let (after, for_ms) =
                (self.next_moment(false), self.steps.stretch_ms(PASSING_FRACTION));
            let step = self.add_condition(condition, after);
            self.steps.end_after(&step, for_ms..=for_ms);
            self.cursor = Some((step, Healed));
            self.finish_episode();
        }
    }

    /// Starts those held faults of the style that `accepts` accepts.
    fn hold_conditions(&mut self, accepts: impl Fn(LastingCondition) -> bool) {
        for &(condition, percent) in self.style.held_conditions().iter().filter(|it| accepts(it.0))
        {
            // A bridge prevents many failovers.
            let percent =
                if condition == Bridge && self.has_leader() { percent / 2 } else { percent };
            if self.has_room() && self.can_have(condition) && self.chance(percent) {
                let step = self.add_condition(condition, None);
                self.steps.hold(&step);
                self.steps.finish_episode();
                self.held.push(match condition {
                    SlowLinks | SlowReplica => DegradeLinks,
                    SkewedClock => SkewClock,
                    Bridge | OneWayCut => Cut,
                });
                // A leader orders the requests, so its store needs the time for failovers.
                if matches!(condition, SkewedClock | Bridge) && !self.has_leader() {
                    let calm_ms = self.steps.stretch_ms(CALM_FRACTION);
                    self.calm_ms = Some(calm_ms..=calm_ms);
                }
            }
        }
    }

    /// Adds the same few steps many times, each time with other delays. Returns `false` if no step is
    /// possible.
    fn repeat_episode(&mut self) -> bool {
        let (n_before, n_steps) = (self.steps.n_injections(), 2 + u32::from(self.chance(30)));
        let choices = (self.steps.rng.clone(), self.mix.clone(), self.drawn.len());
        for _ in 0..REPETITIONS {
            if self.has_room() {
                (self.steps.rng, self.mix) = (choices.0.clone(), choices.1.clone());
                self.drawn.truncate(choices.2);
                self.add_background();
                self.walk(n_steps);
            }
        }
        self.steps.n_injections() > n_before
    }

    pub(super) fn can_have(&self, condition: LastingCondition) -> bool {
        self.mix.allows(condition.kind()) && self.aims.iter().any(|aim| condition.fits(aim))
    }

    /// Adds the fault of `condition`, if possible on a node that serves clients.
    pub(super) fn add_condition(
        &mut self,
        condition: LastingCondition,
        after: Option<FaultMoment>,
    ) -> AddedStep {
        let scope = if condition == SlowLinks {
            self.steps.aim_at_all(&self.recipe.aims);
            StepScope::All
        } else {
            let serving = self.draw_aim(|aim| condition.fits(aim) && aim.role.serves_clients);
            let aim = serving.or_else(|| self.draw_aim(|aim| condition.fits(aim)));
            self.steps.aim_at(&self.aims[aim.unwrap_or(0)]);
            StepScope::Fixed
        };
        let step = self.steps.add(condition.kind(), scope, after);
        match condition {
            SlowLinks | SlowReplica => self.steps.make_links_slow(&step),
            Bridge => self.steps.shape_cut(&step, |order| PartitionShape::Bridge { order }),
            OneWayCut => {
                // Either one node cannot send, or it cannot receive.
                let is_mute = self.chance(50);
                self.steps.shape_cut(&step, |mut first| {
                    let others = first.split_off(1);
                    PartitionShape::OneWay { muted: if is_mute { first } else { others } }
                });
            }
            SkewedClock => {}
        }
        step
    }
}
