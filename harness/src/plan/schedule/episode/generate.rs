//! Composes episodes of two or three faults.
//!
//! Each episode is built around an outage of the leader, or of all nodes. It may be preceded by a
//! *lead-in*, which degrades the cluster or lets a follower fall behind, and followed by further
//! outages of related nodes: the new leader, the former leader, a bystander or all nodes. The kind,
//! start and end of each fault are drawn separately.
//!
//! The weights follow studies of real failures: most need at most three events in a specific order,
//! and a partition that isolates a single node (Alquraan et al., "An Analysis of
//! Network-Partitioning Failures in Cloud Systems", OSDI 2018).

mod roles;

use std::ops::RangeInclusive;

use rand::RngExt;
use squall_nemeses::FaultMechanism;

use super::FaultMilestone::{Healed, Injected, Recovered, Served};
use super::FaultMoment;
pub(crate) use super::builder::StorePace;
use super::builder::{AddedStep, EpisodeBuilder, FOLLOWER, LEADER, StepScope};
use super::mix::{FaultMix, FaultPart};
use crate::plan::schedule::aim::FaultAim;
use crate::plan::{INJECTIONS_MAX, RunPlan, fault_info};
use crate::seed::generator;

/// How long the store serves undisturbed between two episodes.
const GAP_MS: RangeInclusive<u64> = 30..=150;

/// Extra time for a restarted node to catch up before the next kill, if the store does not claim to
/// survive concurrent kills. A node may report that it is ready before it has its data back.
const CATCH_UP_MS: RangeInclusive<u64> = 500..=600;

/// How long a new leader serves before the old one returns.
const NEW_LEADER_SERVES_MS: RangeInclusive<u64> = 80..=400;

/// Downtime of a node that restarts at once.
const QUICK_RESTART_MS: RangeInclusive<u64> = 1..=15;

/// Duration of a fault that does not wait for a failover.
const BRIEF_MS: RangeInclusive<u64> = 100..=350;

/// How long a follower is left behind: long enough for many stores to compact their logs.
const LAG_MS: RangeInclusive<u64> = 500..=1_500;

/// Delay of all links throughout an episode, including its recovery. On one machine, a message arrives
/// too soon for a fault to catch it in flight.
const SLOW_LINK_MS: RangeInclusive<u64> = 5..=15;

/// The parameters from which episodes are generated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EpisodeRecipe {
    /// The fault kinds to choose from.
    pub(crate) kinds: Vec<String>,
    /// Pairs of fault kinds that each get one of the first episodes, in which they overlap.
    pub(crate) pairs: Vec<[String; 2]>,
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
        let mut composer = EpisodeComposer {
            steps: EpisodeBuilder::new(self, recipe.intensity.clone()),
            mix: FaultMix::generate(&recipe.kinds, &mut generator(self.seed, "schedule.mix")),
            concurrent_kills: recipe.concurrent_kills,
            n_nodes: 0,
            spans_roles: self.system.has_roles() && recipe.aims.is_empty(),
            start: None,
            last_kill: None,
            has_failed_over: false,
        };
        // Leave room for the largest episode: three faults on each of 100 nodes.
        let has_room = |steps: &EpisodeBuilder<'_>| steps.n_injections() + 300 <= INJECTIONS_MAX;
        let mut pairs = recipe.pairs.iter();
        let mut turns = roles::EpisodeTurns::new(self, recipe);
        while composer.steps.has_time_left() && has_room(&composer.steps) {
            let last = match pairs.next() {
                Some(pair) => {
                    composer.aim_at(turns.random_role());
                    Some(composer.overlap(pair))
                }
                None => composer.compose_turn(&mut turns),
            };
            let Some(last) = last else { break };
            composer.steps.finish_episode();
            composer.start = Some(composer.steps.moment(&last, Recovered, GAP_MS));
        }
        self.schedule = composer.steps.into_schedule();
        let end_ms = self.timing.warm_up_ms + self.timing.storm_ms;
        self.retain_injections(|injection| injection.at_ms < end_ms);
        self.requested = self.schedule.iter().take(1).map(|it| it.fault.kind().into()).collect();
    }
}

struct EpisodeComposer<'a> {
    steps: EpisodeBuilder<'a>,
    mix: FaultMix,
    concurrent_kills: bool,
    /// Number of nodes in the role of the current episode.
    n_nodes: usize,
    /// Whether a power failure may hit several roles at once.
    spans_roles: bool,
    /// The start of the next episode; `None` for the first.
    start: Option<FaultMoment>,
    /// The latest kill, for as long as another kill has to wait for it.
    last_kill: Option<AddedStep>,
    /// Whether an earlier fault is certain to last until a failover.
    has_failed_over: bool,
}

fn is_outage(kind: &str) -> bool {
    FaultPart::from_kind(kind) == FaultPart::Outage
}

fn is_power_failure(kind: &str) -> bool {
    matches!(kind, "power" | "torn")
}

fn is_crash(kind: &str) -> bool {
    kind == "kill" || is_power_failure(kind)
}

fn mechanism(kind: &str) -> Option<FaultMechanism> {
    fault_info(kind).ok().map(|info| info.mechanism)
}

impl EpisodeComposer<'_> {
    fn percent(&mut self) -> u32 {
        self.steps.rng.random_range(0..100)
    }

    fn draw(&mut self, accepts: impl Fn(&str) -> bool) -> Option<String> {
        self.mix.draw(&mut self.steps.rng, accepts)
    }

    /// Draws an outage, if possible one that `prefers` accepts and that can start at once.
    fn draw_outage(&mut self, prefers: impl Fn(&str) -> bool) -> Option<String> {
        let must_wait = self.last_kill.is_some();
        let can_start = |kind: &str| is_outage(kind) && !(must_wait && kind == "kill");
        self.draw(|kind| can_start(kind) && prefers(kind))
            .or_else(|| self.draw(can_start))
            .or_else(|| self.draw(is_outage))
    }

    /// Returns whether a fault of this kind has to wait until the last victim of a kill is ready.
    fn must_wait_for_restart(&self, kind: &str) -> bool {
        kind == "kill" && self.last_kill.is_some()
    }

    /// Adds a step, and keeps kills apart if the store needs that.
    fn add(&mut self, kind: &str, scope: StepScope, after: Option<FaultMoment>) -> AddedStep {
        let after = match self.last_kill.clone().filter(|_| kind == "kill") {
            Some(kill) => Some(self.steps.moment(&kill, Recovered, CATCH_UP_MS)),
            None => after,
        };
        let step = self.steps.add(kind, scope, after);
        if self.spans_roles
            && scope == StepScope::All
            && is_power_failure(kind)
            && self.percent() < 50
        {
            self.steps.extend_to_all_roles(&step);
        }
        if kind == "kill" && !self.concurrent_kills {
            self.last_kill = Some(step.clone());
        }
        step
    }

    /// Adds the steps of one episode, and returns the last. Returns `None` if there are no kinds.
    fn compose(&mut self) -> Option<AddedStep> {
        let earlier_kill = self.last_kill.clone();
        let has_slow_links =
            self.has_failed_over && self.mix.allows("delay") && self.percent() < 65;
        let slow_links = has_slow_links.then(|| self.add("delay", StepScope::All, self.start));
        let last = self.compose_steps(has_slow_links);
        if let (Some(slow_links), Some(last)) = (slow_links, &last) {
            self.steps.set_link_delay(&slow_links, SLOW_LINK_MS);
            let until = self.steps.moment(last, Recovered, 0..=0);
            self.steps.end_at(&slow_links, until);
        }
        // After an episode without a kill, the last victim has had time to catch up.
        let is_same = |kill: &AddedStep| {
            earlier_kill.as_ref().is_some_and(|it| it.same_nodes() == kill.same_nodes())
        };
        self.last_kill.take_if(|kill| is_same(kill));
        last
    }

    fn compose_steps(&mut self, has_slow_links: bool) -> Option<AddedStep> {
        let is_solo = |kind: &str| FaultPart::from_kind(kind) == FaultPart::Solo;
        let has_outages = self.mix.has(is_outage);
        if (!has_outages || (self.has_failed_over && self.percent() < 25))
            && let Some(kind) = self.draw(|kind| is_solo(kind) || !has_outages)
        {
            let scope = self.leader_or_follower(50);
            return Some(self.add(&kind, scope, self.start));
        }
        let is_degradation = |kind: &str| {
            FaultPart::from_kind(kind) == FaultPart::Degradation
                && !(has_slow_links && mechanism(kind) == Some(FaultMechanism::Links))
        };
        match self.percent() {
            0..35 if self.mix.has(is_degradation) => {
                let kind = self.draw(is_degradation)?;
                self.degrade_and_fail(&kind)
            }
            35..65 if self.n_nodes > 2 => self.lag_and_fail(),
            _ => {
                let main = self.main_outage(self.start, |_| true)?;
                let n_follow_ups = 1 + u32::from(self.percent() < 45);
                Some(self.follow_up(main, n_follow_ups, None))
            }
        }
    }

    fn leader_or_follower(&mut self, leader_percent: u32) -> StepScope {
        if self.n_nodes == 1 || self.percent() < leader_percent { LEADER } else { FOLLOWER }
    }

    /// Adds the outage that an episode is built around. The caller sets its end.
    fn main_outage(
        &mut self,
        after: Option<FaultMoment>,
        prefers: impl Fn(&str) -> bool,
    ) -> Option<AddedStep> {
        let kind = self.draw_outage(prefers)?;
        // Peers hide the data that one node loses, so most power failures hit all nodes.
        let all_percent = match kind.as_str() {
            "power" | "torn" => 80,
            "kill" if self.concurrent_kills => 15,
            _ => 0,
        };
        let scope = if self.percent() < all_percent { StepScope::All } else { LEADER };
        let step = self.add(&kind, scope, after);
        if self.percent() < 50 {
            self.steps.make_quiet(&step);
        }
        Some(step)
    }

    /// Degrades the cluster, and then causes an outage.
    fn degrade_and_fail(&mut self, kind: &str) -> Option<AddedStep> {
        let n_follow_ups = u32::from(self.percent() < 45);
        if mechanism(kind) == Some(FaultMechanism::Disks) && kind != "slow-disk" {
            // A store that ignores a disk error loses data once no node has it in memory.
            let scope = if self.percent() < 75 { StepScope::All } else { LEADER };
            let errors = self.add(kind, scope, self.start);
            self.steps.end_after(&errors, BRIEF_MS);
            let after = self.steps.moment(&errors, Healed, 0..=100);
            let main = self.main_outage(Some(after), is_crash)?;
            return Some(self.follow_up(main, n_follow_ups, None));
        }
        let (degradation, main) = if kind == "clock" && self.percent() < 70 {
            // A leader renews its lease until it is cut off, so the clock must change afterwards.
            let main = self.main_outage(self.start, |kind| kind == "partition")?;
            let scope = if is_crash(main.kind) { LEADER } else { main.same_nodes() };
            let after = self.steps.moment(&main, Injected, 0..=20);
            (self.add(kind, scope, Some(after)), main)
        } else {
            let is_everywhere =
                mechanism(kind) == Some(FaultMechanism::Links) || kind == "slow-disk";
            let scope = match self.percent() {
                _ if kind == "transfer" => FOLLOWER,
                0..50 if is_everywhere => StepScope::All,
                _ => self.leader_or_follower(80),
            };
            let degradation = self.add(kind, scope, self.start);
            let after = self.steps.moment(&degradation, Injected, BRIEF_MS);
            let is_slow_disk = kind == "slow-disk";
            (degradation, self.main_outage(Some(after), |it| is_slow_disk == is_power_failure(it))?)
        };
        let last = self.follow_up(main.clone(), n_follow_ups, None);
        if kind == "reset" {
            self.steps.end_after(&degradation, BRIEF_MS);
        } else {
            let outlasted = if self.percent() < 50 { &main } else { &last };
            let until = self.steps.moment(outlasted, Healed, 0..=200);
            self.steps.end_at(&degradation, until);
        }
        Some(last)
    }

    /// Lets a follower fall behind, and takes the leader out about when the follower returns.
    fn lag_and_fail(&mut self) -> Option<AddedStep> {
        let kind = self.draw_outage(|kind| !is_power_failure(kind))?;
        let lag = self.add(&kind, FOLLOWER, self.start);
        let can_overlap = self.mix.has(|kind| is_outage(kind) && !self.must_wait_for_restart(kind));
        let after = match self.percent() {
            0..40 if can_overlap => self.steps.moment(&lag, Injected, BRIEF_MS),
            40..55 if can_overlap => self.steps.moment(&lag, Injected, LAG_MS),
            55..70 => self.steps.moment(&lag, Healed, 5..=80),
            _ => self.steps.moment(&lag, Recovered, BRIEF_MS),
        };
        let main = self.main_outage(Some(after), |_| true)?;
        if after.event == Injected {
            let until = self.steps.moment(&main, Injected, 0..=40);
            self.steps.end_at(&lag, until);
        } else {
            self.steps.end_after(&lag, LAG_MS);
        }
        let n_follow_ups = u32::from(self.percent() < 50);
        Some(self.follow_up(main, n_follow_ups, Some(&lag)))
    }

    /// Adds up to `count` outages after `previous`, sets the ends of all of them and of `previous`,
    /// and returns the last. `lag` is the fault that left a follower behind, if any.
    fn follow_up(&mut self, previous: AddedStep, count: u32, lag: Option<&AddedStep>) -> AddedStep {
        let is_paused_leader = previous.kind == "pause" && previous.forces_failover;
        if is_paused_leader && self.mix.allows("partition") && self.percent() < 50 {
            return self.resume_in_isolation(&previous);
        }
        let next = match self.percent() {
            _ if count == 0 => None,
            0..15 if self.mix.has(is_power_failure) => self.cut_all_power(&previous),
            15..30 if previous.forces_failover && self.n_nodes > 2 => self.hit_bystander(&previous),
            30..50 => self.hit_again(&previous, lag.unwrap_or(&previous)),
            50..70 if previous.scope == StepScope::All => self.hit_again(&previous, &previous),
            _ => self.hit_next_leader(&previous),
        };
        match next {
            Some(next) => self.follow_up(next, count - 1, lag),
            None => {
                self.end_on_its_own(&previous);
                previous
            }
        }
    }

    /// Sets the end of an outage without regard to later faults.
    fn end_on_its_own(&mut self, step: &AddedStep) {
        // The first failover is never cut short, so that even a run of a slow store has one.
        let roll = if self.has_failed_over { self.percent() } else { 99 };
        match roll {
            0..20 if is_crash(step.kind) => self.steps.end_after(step, QUICK_RESTART_MS),
            // The old leader returns during the election.
            20..30 if step.forces_failover => {
                self.steps.end_after(step, self.steps.share_of_failover(30..=80));
            }
            _ if step.forces_failover => self.end_after_failover(step),
            _ if is_crash(step.kind) => self.steps.end_after(step, 5..=200),
            _ if step.scope == LEADER => {
                self.steps.end_after(step, self.steps.share_of_failover(70..=130));
            }
            _ => self.steps.end_after(step, BRIEF_MS),
        }
    }

    fn end_after_failover(&mut self, step: &AddedStep) {
        let until = self.steps.moment(step, Served, NEW_LEADER_SERVES_MS);
        self.steps.end_at(step, until);
        self.has_failed_over = true;
    }

    /// Keeps a paused leader cut off until after it resumes. It then serves clients before it can
    /// learn that it has been replaced.
    fn resume_in_isolation(&mut self, pause: &AddedStep) -> AddedStep {
        let after = self.steps.moment(pause, Injected, 15..=40);
        let isolation = self.add("partition", pause.same_nodes(), Some(after));
        self.end_after_failover(pause);
        let until = self.steps.moment(pause, Healed, 60..=200);
        self.steps.end_at(&isolation, until);
        isolation
    }

    /// Continues a chain of failovers.
    fn hit_next_leader(&mut self, previous: &AddedStep) -> Option<AddedStep> {
        let kind = self.draw_outage(|kind| !is_power_failure(kind))?;
        let can_overlap = previous.forces_failover && !self.must_wait_for_restart(&kind);
        let after = match self.percent() {
            // The step waits for the election, and so hits the leader before its first commit.
            0..25 if can_overlap => self.steps.moment(previous, Injected, 0..=0),
            0..55 if can_overlap => self.steps.moment(previous, Served, 0..=30),
            _ if can_overlap => self.steps.moment(previous, Served, NEW_LEADER_SERVES_MS),
            _ => self.steps.moment(previous, Recovered, 0..=150),
        };
        let next = self.add(&kind, LEADER, Some(after));
        if can_overlap && (after.event == Injected || self.percent() < 65) {
            // The old leader, with its outdated log, is needed for the next election.
            let until = self.steps.moment(&next, Injected, 0..=60);
            self.steps.end_at(previous, until);
            self.has_failed_over = true;
        } else if can_overlap {
            self.end_after_failover(previous);
        } else {
            self.end_on_its_own(previous);
        }
        Some(next)
    }

    /// Crashes the nodes of `victim` again, during or soon after the recovery from `previous`.
    fn hit_again(&mut self, previous: &AddedStep, victim: &AddedStep) -> Option<AddedStep> {
        let scope = victim.same_nodes();
        let kind = match scope {
            StepScope::All => self.draw(is_crash)?,
            StepScope::One(_) => self.draw_outage(is_crash)?,
        };
        if scope == StepScope::All && kind == "kill" && !self.concurrent_kills {
            return None;
        }
        let after = match self.percent() {
            0..30 => self.steps.moment(previous, Healed, 10..=250),
            _ => self.steps.moment(previous, Recovered, 20..=250),
        };
        self.end_on_its_own(previous);
        Some(self.add(&kind, scope, Some(after)))
    }

    /// Briefly takes out a voter while the others elect a leader.
    fn hit_bystander(&mut self, previous: &AddedStep) -> Option<AddedStep> {
        let kind = self.draw_outage(is_crash)?;
        let after = self.steps.moment(previous, Injected, self.steps.share_of_failover(20..=80));
        self.end_after_failover(previous);
        Some(self.add(&kind, FOLLOWER, Some(after)))
    }

    /// Cuts the power of all nodes soon after a failover or a recovery.
    fn cut_all_power(&mut self, previous: &AddedStep) -> Option<AddedStep> {
        let kind = self.draw(is_power_failure)?;
        let event = if previous.forces_failover { Served } else { Recovered };
        let after = self.steps.moment(previous, event, 20..=250);
        self.end_on_its_own(previous);
        Some(self.add(&kind, StepScope::All, Some(after)))
    }

    /// Adds an episode in which the two kinds overlap, and returns its last step.
    fn overlap(&mut self, pair: &[String; 2]) -> AddedStep {
        // An outage would hide a later degradation, and a membership change needs a quorum.
        let rank = |kind: &str| match FaultPart::from_kind(kind) {
            _ if kind == "transfer" => 3,
            FaultPart::Solo => 0,
            FaultPart::Degradation => 1,
            FaultPart::Outage => 2,
        };
        let mut pair = [pair[0].as_str(), pair[1].as_str()];
        let is_swapped = self.percent() < 50;
        pair.rotate_left(usize::from(is_swapped));
        pair.sort_by_key(|kind| rank(kind));
        let needs_leader =
            pair[1] == "transfer" || FaultPart::from_kind(pair[0]) == FaultPart::Solo;
        let scope = self.leader_or_follower(if needs_leader { 0 } else { 60 });
        let first = self.add(pair[0], scope, self.start);
        let can_share = self.n_nodes == 1
            || (rank(pair[0]) > 0
                && !is_crash(pair[0])
                && mechanism(pair[0]) != mechanism(pair[1]));
        let scope = match self.percent() {
            _ if pair[1] == "transfer" => FOLLOWER,
            0..60 if can_share && (!is_outage(pair[0]) || is_crash(pair[1])) => first.same_nodes(),
            _ if scope == LEADER && self.n_nodes > 1 => FOLLOWER,
            _ => LEADER,
        };
        let after = self.steps.moment(&first, Injected, 30..=200);
        // Naming `kill` twice asks for concurrent kills.
        self.last_kill.take_if(|_| pair == ["kill", "kill"]);
        let second = self.add(pair[1], scope, Some(after));
        let until = self.steps.moment(&second, Injected, BRIEF_MS);
        self.steps.end_at(&first, until);
        if is_outage(pair[1]) {
            self.end_on_its_own(&second);
            return second;
        }
        self.steps.end_after(&second, 400..=700);
        let after = self.steps.moment(&second, Injected, BRIEF_MS);
        match self.main_outage(Some(after), |_| true) {
            Some(main) => self.follow_up(main, 0, None),
            None => second,
        }
    }
}
