//! Generates episodes as a random walk over the state of the whole cluster.
//!
//! Each move of the walk starts a fault, ends one, or waits until the store has reacted. It follows
//! an event of the move before it by a delay that is drawn over several orders of magnitude. The
//! walk tracks which nodes are out, and draws the [class](super::classes) of the next step from
//! that. The nodes stay symbolic, such as "the successor of the node of fault 3", until the run.
//!
//! A run opens with the steps that it must not miss ([`opening`]), and goes on in its [`style`].

mod members;
mod opening;
mod scripted;
mod start;
mod style;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use rand::RngExt;

use self::members::MEMBERSHIP;
use self::style::{LastingCondition, ScheduleStyle};
use super::FaultMilestone::{self, Healed, Injected, Ready, Recovered, Settled};
use super::builder::{AddedStep, EpisodeBuilder, StepScope};
use super::classes::{ClusterState, StepAction, StepRelation};
use super::mix::{FaultMix, survives_concurrent_kills};
use super::{FaultMoment, StepTarget};
use crate::plan::schedule::aim::FaultAim;
use crate::plan::{INJECTIONS_MAX, RunPlan};
use crate::support::seed::generator;

/// How long the store serves undisturbed between two episodes.
const GAP_MS: RangeInclusive<u64> = 20..=150;

/// Extra time for a restarted node to catch up before the next kill, if the store does not claim to
/// survive concurrent kills. A node may report that it is ready before it has its data back.
const CATCH_UP_MS: RangeInclusive<u64> = 500..=600;

/// Room for the largest episode: 15 steps on each of 100 nodes.
const EPISODE_INJECTIONS_MAX: usize = 1_500;

/// The parameters from which episodes are generated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EpisodeRecipe {
    /// The fault kinds to choose from.
    pub(crate) kinds: Vec<String>,
    /// Those of `kinds` that are custom faults without `end`.
    pub(crate) repeatable: Vec<String>,
    /// Pairs of fault kinds that each get one of the first episodes, in which they overlap.
    pub(crate) pairs: Vec<[String; 2]>,
    /// Whether the run gets a bout of rounds, if one fits.
    pub(crate) has_bout: bool,
    /// Whether a node may be killed while another is down or restarting.
    pub(crate) concurrent_kills: bool,
    /// Range from which each fault's intensity is drawn, from 0 to 100.
    pub(crate) intensity: RangeInclusive<u32>,
    /// The roles and programs that the episodes target; all of them if empty.
    pub(crate) aims: Vec<FaultAim>,
}

impl RunPlan {
    /// Replaces the schedule with generated episodes. There are more than a run usually has time
    /// for, so only the kind of the first fault is required to take effect.
    pub(crate) fn generate_episodes(&mut self, recipe: &EpisodeRecipe) {
        let mut walk = EpisodeWalk::new(self, recipe);
        walk.open_run();
        walk.continue_in_style();
        self.schedule = walk.steps.into_schedule();
        self.requested = self.schedule.iter().take(1).map(|it| it.fault.kind().into()).collect();
    }

    /// Replaces the schedule with bouts of rounds, each of which follows the recovery from the last.
    pub(crate) fn generate_bouts(&mut self, intensity: RangeInclusive<u32>) {
        let mut steps = EpisodeBuilder::new(self, intensity);
        let mut last_bout = None;
        // A node must catch up before the next bout restarts another.
        let gap_ms = if survives_concurrent_kills(&self.system) { GAP_MS } else { CATCH_UP_MS };
        while steps.has_time_left() && steps.n_injections() < INJECTIONS_MAX {
            let after = last_bout.map(|bout| steps.moment(&bout, Recovered, gap_ms.clone()));
            last_bout = Some(steps.add_bout(after, u64::MAX));
            steps.finish_episode();
        }
        self.schedule = steps.into_schedule();
    }
}

/// A node that a step has hit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SymbolicNode {
    /// Index of the aim, which has the node's role.
    aim: usize,
    /// The id of the first fault that targeted the node.
    fault: u64,
    was_leader: bool,
}

/// An outage that lasts until a later move ends it.
struct LastingOutage {
    step: AddedStep,
    action: StepAction,
    node: SymbolicNode,
    /// Whether the walk has waited for the store since the fault started.
    is_awaited: bool,
}

struct EpisodeWalk<'a> {
    recipe: &'a EpisodeRecipe,
    steps: EpisodeBuilder<'a>,
    mix: FaultMix,
    style: ScheduleStyle,
    /// The actions of the faults that last for the rest of the run.
    held: Vec<StepAction>,
    aims: Vec<FaultAim>,
    /// The event that the next move follows; `None` at the start of the run.
    cursor: Option<(AddedStep, FaultMilestone)>,
    /// How long the store serves undisturbed before the next episode, if that is longer than usual.
    calm_ms: Option<RangeInclusive<u64>>,
    outages: Vec<LastingOutage>,
    /// The faults that end with the next outage.
    degradations: Vec<(AddedStep, StepAction)>,
    /// The faults that last until the store has recovered from the episode.
    background: Vec<AddedStep>,
    /// The node that the latest outage hit.
    victim: Option<SymbolicNode>,
    /// The latest crash, for as long as another has to wait for it.
    last_crash: Option<AddedStep>,
    /// The classes of the steps so far.
    drawn: Vec<(StepAction, StepRelation)>,
}

impl<'a> EpisodeWalk<'a> {
    fn new(plan: &'a RunPlan, recipe: &'a EpisodeRecipe) -> EpisodeWalk<'a> {
        let aims = match recipe.aims.is_empty() {
            true => FaultAim::each_role_and_program(&plan.system),
            false => recipe.aims.clone(),
        };
        EpisodeWalk {
            recipe,
            steps: EpisodeBuilder::new(plan, recipe.intensity.clone()),
            mix: FaultMix::generate(&recipe.kinds, &mut generator(plan.seed, "schedule.mix")),
            aims,
            style: ScheduleStyle::from_plan(plan),
            held: Vec::new(),
            cursor: None,
            calm_ms: None,
            outages: Vec::new(),
            degradations: Vec::new(),
            background: Vec::new(),
            victim: None,
            last_crash: None,
            drawn: Vec::new(),
        }
    }

    fn has_room(&self) -> bool {
        self.steps.has_time_left()
            && self.steps.n_injections() + EPISODE_INJECTIONS_MAX <= INJECTIONS_MAX
    }

    fn has_leader(&self) -> bool {
        self.aims.iter().any(|aim| aim.role.has_leader)
    }

    fn is_bridge_held(&self) -> bool {
        self.held.contains(&StepAction::Cut)
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.steps.rng.random_range(0..100) < percent
    }

    /// Draws an index with a probability in proportion to its weight, unless all weights are 0.
    fn draw_index(&mut self, weights: &[u32]) -> Option<usize> {
        let total = Some(weights.iter().sum::<u32>()).filter(|total| *total > 0)?;
        let mut left = self.steps.rng.random_range(0..total);
        weights.iter().position(|weight| left.checked_sub(*weight).map(|it| left = it).is_none())
    }

    fn action_of(&self, kind: &str) -> StepAction {
        StepAction::from_kind(kind, &self.recipe.repeatable)
    }

    /// Adds a random episode. Returns `false` if no step is possible.
    fn add_episode(&mut self) -> bool {
        let (n_before, repeatable) = (self.steps.n_injections(), &self.recipe.repeatable);
        let is_solo = |kind: &str| {
            StepAction::from_kind(kind, repeatable) == StepAction::Solo && kind != MEMBERSHIP
        };
        if self.can_change_members()
            && (self.chance(50) || !self.mix.has(|kind| kind != MEMBERSHIP))
        {
            self.add_any_change();
        } else if self.mix.has(is_solo)
            && self.held.is_empty()
            && (self.chance(25) || !self.mix.has(|kind| !is_solo(kind)))
            && let Some(kind) = self.mix.draw(&mut self.steps.rng, is_solo)
        {
            self.add_solo_episode(&kind, None, u64::MAX);
        } else {
            self.add_background();
            // An episode has only one kill, unless the store survives several.
            let n_steps = if self.recipe.concurrent_kills { 7..=12 } else { 4..=8 };
            let n_steps = self.steps.rng.random_range(n_steps);
            self.walk(n_steps);
        }
        self.steps.n_injections() > n_before
    }

    /// Starts the faults that accompany the whole episode.
    fn add_background(&mut self) {
        for &(condition, percent) in self.style.episode_conditions() {
            if self.can_have(condition) && self.chance(percent) {
                self.start_background(condition);
            }
        }
        for kind in &self.recipe.repeatable {
            if self.chance(45) {
                self.start_repeating(kind);
            }
        }
    }

    fn start_background(&mut self, condition: LastingCondition) {
        let after = self.next_moment(false);
        let step = self.add_condition(condition, after);
        self.cursor = Some((step.clone(), Injected));
        self.background.push(step);
    }

    /// Starts up to `n_steps` further steps, ends all faults, and completes the episode.
    fn walk(&mut self, mut n_steps: u32) {
        while n_steps > 0 || !self.outages.is_empty() {
            let (is_stalled, is_failing) = (self.is_stalled(), self.unawaited_outage().is_some());
            // A replica may return right after a peer, before the store has gone on without it.
            let follows_peer = matches!(self.cursor, Some((_, Healed))) && self.chance(70);
            let weight = |outage: &LastingOutage| match outage.is_awaited {
                true if is_stalled || !is_failing => 3,
                false if is_stalled => 1 + 2 * u32::from(!outage.node.was_leader),
                false if follows_peer && !outage.node.was_leader => 3,
                _ => 0,
            };
            let mut ends: Vec<u32> = self.outages.iter().map(weight).collect();
            // A fault that outlasts an earlier one meets the node that returns. Nodes that crashed
            // together return in any order.
            let is_group = self.outages.iter().all(|it| it.action == StepAction::Crash);
            ends.iter_mut().take(usize::from(!is_group)).for_each(|oldest| *oldest *= 3);
            // The weight of not starting a step, beside those of the classes.
            let rest = match self.state() {
                _ if is_stalled => 4_000,
                ClusterState::Failing => 190,
                _ if self.outages.is_empty() => 0,
                _ => 1_500,
            };
            let mut classes = if n_steps > 0 { self.class_weights() } else { Vec::new() };
            classes.push(rest);
            if n_steps > 0 && self.draw_index(&classes).is_none_or(|it| self.start_step(it)) {
                n_steps -= 1;
            } else if let Some(index) = self.draw_index(&ends) {
                self.end_step(index);
            } else {
                self.await_store();
            }
        }
        self.finish_episode();
    }

    fn finish_episode(&mut self) {
        let mut background = std::mem::take(&mut self.background);
        background.extend(self.degradations.drain(..).map(|(step, _)| step));
        if let Some((last, _)) = self.cursor.take() {
            // Without an outage, the last step may itself be in the background.
            let event = if background.contains(&last) { Settled } else { Recovered };
            let until = self.steps.moment(&last, event, 0..=0);
            background.iter().for_each(|step| self.steps.end_at(step, until));
            self.cursor = Some((last, Recovered));
        }
        self.victim = None;
        self.steps.finish_episode();
    }

    fn unawaited_outage(&self) -> Option<&LastingOutage> {
        self.outages.iter().rfind(|fault| !fault.is_awaited)
    }

    /// Returns the nodes of the role of `aim` that are out.
    fn nodes_out(&self, aim: usize) -> BTreeSet<SymbolicNode> {
        let role = &self.aims[aim].role.name;
        let nodes = self.outages.iter().map(|fault| fault.node);
        nodes.filter(|node| self.aims[node.aim].role.name == *role).collect()
    }

    /// Returns whether some role has lost so many nodes that waiting for the store may be futile.
    /// Of two nodes, the standby may take over.
    fn is_stalled(&self) -> bool {
        self.outages.iter().any(|fault| {
            let n_nodes = self.aims[fault.node.aim].role.nodes.len();
            2 * self.nodes_out(fault.node.aim).len() >= n_nodes + usize::from(n_nodes == 2)
        })
    }

    fn state(&self) -> ClusterState {
        let has_returned = matches!(self.cursor, Some((_, Healed | Ready | Recovered)));
        match self.victim {
            _ if self.unawaited_outage().is_some() => ClusterState::Failing,
            Some(_) if has_returned => ClusterState::Returning,
            _ if !self.outages.is_empty() => ClusterState::Degraded,
            _ => ClusterState::Calm,
        }
    }

    /// Returns when the next move happens: at the cursor's event, plus a delay.
    fn next_moment(&mut self, is_end: bool) -> Option<FaultMoment> {
        if self.steps.n_in_episode() == 0 {
            // A held cut may keep the restarted node from catching up, so no other crash may follow.
            let has_caught_up = !self.is_bridge_held();
            let (step, gap_ms) = match self.last_crash.take_if(|_| has_caught_up) {
                Some(crash) => (crash, CATCH_UP_MS),
                None => (self.cursor.clone()?.0, GAP_MS),
            };
            let calm_ms = self.calm_ms.take().filter(|it| it.start() >= gap_ms.start());
            return Some(self.steps.moment(&step, Recovered, calm_ms.unwrap_or(gap_ms)));
        }
        let (step, event) = self.cursor.clone()?;
        let failover_ms = self.steps.pace.failover_ms;
        let is_replica = self.outages.iter().any(|it| it.step == step && !it.node.was_leader);
        // Without a leader, no event tells when the others have given up on a node or a link.
        let unobserved = self
            .outages
            .iter()
            .find(|it| it.step == step && !self.aims[it.node.aim].role.has_leader);
        let unobserved = unobserved.filter(|_| is_end).map(|it| it.action);
        let delay_ms = match event {
            // No event tells when a store without a majority has reacted.
            Injected if is_end && self.is_stalled() => 10..=failover_ms * 3 / 4,
            _ if is_end && self.is_stalled() => 200..=failover_ms,
            Injected if self.unawaited_outage().is_some() => 10..=failover_ms * 3 / 5,
            Injected => 10..=300,
            Settled if unobserved == Some(StepAction::Cut) => 700..=2_000,
            // Long enough for many stores to compact their logs.
            Settled if is_replica => 300..=1_500,
            Settled if unobserved.is_some() => 80..=1_200,
            Settled => 20..=500,
            // Both sides of a bridge need time to serve.
            _ if self.is_bridge_held() && self.outages.is_empty() && !self.has_leader() => {
                200..=1_200
            }
            // A node needs a moment to reconnect before it catches up.
            Healed => 50..=(failover_ms / 2).max(600),
            _ => 15..=600,
        };
        Some(self.steps.moment(&step, event, delay_ms))
    }

    /// Makes the next move wait until the store has reacted to the faults.
    fn await_store(&mut self) {
        if let Some(fault) = self.unawaited_outage() {
            let (step, node) = (fault.step.clone(), fault.node);
            self.steps.aim_at(&self.aims[node.aim]);
            self.cursor = Some((step, Settled));
        }
        self.outages.iter_mut().for_each(|fault| fault.is_awaited = true);
    }

    fn end_step(&mut self, index: usize) {
        let until = self.next_moment(true);
        let fault = self.outages.remove(index);
        until.into_iter().for_each(|until| self.steps.end_at(&fault.step, until));
        for (step, _) in std::mem::take(&mut self.degradations) {
            let until = self.steps.moment(&fault.step, Healed, 1..=200);
            self.steps.end_at(&step, until);
        }
        self.follow_return(fault.step, fault.action);
    }

    /// Makes the next move follow some stage of the return from the outage `step`.
    fn follow_return(&mut self, step: AddedStep, action: StepAction) {
        // Another outage may keep the node from becoming ready.
        let event = match self.steps.rng.random_range(0..10) {
            _ if !self.outages.is_empty() => Healed,
            0..4 if action == StepAction::Crash => Ready,
            0..6 => Healed,
            _ => Recovered,
        };
        self.cursor = Some((step, event));
    }

    /// Returns the target of a step on any one node of the role of `aim`.
    fn leader_or_follower(&mut self, aim: usize, leader_percent: u32) -> StepScope {
        let is_leader = self.aims[aim].role.nodes.len() == 1 || self.chance(leader_percent);
        StepScope::One(if is_leader { StepTarget::Leader } else { StepTarget::Follower })
    }

    /// Draws one of the roles or programs that `accepts` accepts. Replicated roles with a leader have
    /// the most to go wrong.
    fn draw_aim(&mut self, accepts: impl Fn(&FaultAim) -> bool) -> Option<usize> {
        let weight = |aim: &FaultAim| {
            let replicated = 2 * u32::from(aim.role.nodes.len() > 1);
            let weight = 1 + replicated + replicated * u32::from(aim.role.has_leader);
            (weight + 2 * u32::from(aim.role.serves_clients)) * u32::from(accepts(aim))
        };
        let weights: Vec<u32> = self.aims.iter().map(weight).collect();
        self.draw_index(&weights)
    }

    /// Draws the role that the next steps revolve around. A role with a single node gets its faults
    /// as another role, and the first aim is a program only if all are.
    fn draw_role(&mut self) -> usize {
        let replicated = self.draw_aim(|aim| aim.program.is_none() && aim.role.nodes.len() > 1);
        replicated.or_else(|| self.draw_aim(|aim| aim.program.is_none())).unwrap_or(0)
    }
}
