//! Episodes for the states that a short walk rarely reaches, because each needs several steps in
//! one order. Running clusters get none of them.

use std::ops::RangeInclusive;

use super::super::FaultMilestone::{Healed, Injected, Recovered, Settled};
use super::super::builder::{AddedStep, StepScope};
use super::super::classes::StepAction::{Crash, Isolate, Pause, SkewClock};
use super::super::classes::StepRelation::All;
use super::super::{FaultMoment, StepTarget};
use super::start::{ERRORS_MS, QUICK_RESTART_MS};
use super::style::LastingCondition;
use super::{EpisodeWalk, SymbolicNode};
use crate::plan::schedule::aim::FaultAim;

/// Downtime of a coordinator that must be back before the lease of a leader runs out.
const WITHIN_LEASE_MS: RangeInclusive<u64> = 1..=5;

/// After this time, a node that has returned is usually connected again, and still catching up.
pub(super) const RECONNECT_MS: RangeInclusive<u64> = 150..=450;

/// A leader that is to fall far behind stays out for this fraction of the fault phase after its
/// failover.
const LAG_FRACTION: u64 = 8;

/// A bout of rounds takes at most this fraction of the fault phase.
const BOUT_FRACTION: u64 = 4;

/// A bout needs the time of this many failovers.
const FAILOVERS_PER_BOUT_MIN: u64 = 2;

/// The range of a brief pause for even and odd seeds, in percent of the declared failover time.
/// Stores declare up to twice the time that they take.
const BRIEF_PAUSE_PERCENT: [[u64; 2]; 2] = [[22, 32], [38, 48]];

/// A role may have a leader without saying so, but the length of a brief pause is a guess then.
fn fails_over(FaultAim { role, program, .. }: &FaultAim, is_brief: bool) -> bool {
    let has_failovers = role.has_leader || role.times.is_some_and(|it| it.failover_ms > 0);
    let may_fail_over = has_failovers || (role.serves_clients && !is_brief);
    may_fail_over && role.nodes.len() > 1 && program.is_none()
}

impl EpisodeWalk<'_> {
    /// Restarts a role of one node, such as a coordinator. Returns the index of that role's aim,
    /// and a moment at which the node is still starting.
    pub(super) fn restart_coordinator(&mut self) -> Option<(usize, FaultMoment)> {
        let is_coordinator = |FaultAim { role, program, .. }: &FaultAim| {
            role.nodes.len() == 1 && !role.has_leader && !role.serves_clients && program.is_none()
        };
        let is_possible = self.mix.allows("kill") && !self.steps.is_existing_cluster();
        let aim = self.aims.iter().position(is_coordinator).filter(|_| is_possible)?;
        let after = self.next_moment(false);
        self.steps.aim_at(&self.aims[aim]);
        let kill = self.steps.add("kill", StepScope::One(StepTarget::Leader), after);
        self.steps.end_after(&kill, WITHIN_LEASE_MS);
        let starting = self.steps.moment(&kill, Healed, 10..=50);
        self.last_crash = (!self.recipe.concurrent_kills).then_some(kill);
        Some((aim, starting))
    }

    /// In every second run, keeps the first deposed leader out until the others may have compacted
    /// their logs. The next episode then takes its successor away while it catches up.
    pub(super) fn let_leader_fall_behind(&mut self, outage: &AddedStep) {
        if self.style.parity() == 0 && self.has_leader() && !self.steps.is_existing_cluster() {
            let lag_ms = self.steps.stretch_ms(LAG_FRACTION);
            let until = self.steps.moment(outage, Settled, lag_ms..=lag_ms);
            self.steps.end_at(outage, until);
        }
    }

    fn has_stale_leader_kinds(&self) -> bool {
        ["delay", "pause", "partition"].iter().all(|kind| self.mix.allows(kind))
    }

    /// Returns whether an episode of [`Self::add_stale_leader`] follows the opening.
    pub(super) fn has_stale_leader(&self) -> bool {
        let is_brief = self.style.parity() == 0;
        self.has_stale_leader_kinds() && self.aims.iter().any(|aim| fails_over(aim, is_brief))
    }

    /// Pauses a leader while responses are on their way to it, and resumes it behind a partition.
    /// It then reads those old responses, and nothing newer. A brief pause ends before the leader's
    /// own timeouts do, and a longer one after the failover.
    pub(super) fn add_stale_leader(&mut self, is_brief: bool) {
        let is_possible = self.has_stale_leader_kinds() && self.has_room();
        let Some(aim) = self.draw_aim(|aim| is_possible && fails_over(aim, is_brief)) else {
            return;
        };
        self.calm_ms = Some(RECONNECT_MS);
        let after = self.next_moment(false);
        self.steps.aim_at(&self.aims[aim]);
        let delay = self.steps.add("delay", StepScope::One(StepTarget::Leader), after);
        let delay_ms = self.steps.make_responses_late(&delay);
        let leader = SymbolicNode { aim, fault: delay.first_id(), was_leader: true };
        let same = StepScope::One(StepTarget::SameAs(leader.fault));
        self.victim = Some(leader);

        let after = self.steps.moment(&delay, Injected, delay_ms..=delay_ms);
        let pause = self.steps.add("pause", same, Some(after));
        // The heal delivers the delayed packets, which the partition would drop.
        let until = self.steps.moment(&pause, Injected, 0..=0);
        self.steps.end_at(&delay, until);
        let failover_ms = self.steps.pace.failover_ms;
        let [least, most] =
            BRIEF_PAUSE_PERCENT[self.style.parity()].map(|it| failover_ms * it / 100);
        match is_brief {
            true => self.steps.end_after(&pause, least..=most),
            false => self.keep_active(pause, Pause, leader),
        }
        let after = self.steps.moment(&delay, Healed, 5..=30);
        let cut = self.steps.add("partition", same, Some(after));
        self.keep_active(cut.clone(), Isolate, leader);
        if self.mix.allows("clock") && self.chance(60) {
            self.start_degradation("clock", SkewClock);
        }
        self.await_store();
        if is_brief {
            // Its reads are stale only once the successor has acknowledged a write.
            self.cursor = Some((cut, Settled));
        }
        self.end_step(0);
        self.walk(0);
    }

    /// Adds a bout of rounds, if the run has the time for one.
    pub(super) fn add_bout(&mut self) {
        self.steps.aim_at_all(&[]);
        let for_ms = self.steps.fault_phase_ms() / BOUT_FRACTION;
        let fits = for_ms >= FAILOVERS_PER_BOUT_MIN * self.steps.pace.failover_ms;
        if self.recipe.has_bout && fits && self.has_room() {
            let after = self.next_moment(false);
            let bout = self.steps.add_bout(after, for_ms);
            // Its restart counts as a crash.
            self.last_crash = (!self.recipe.concurrent_kills).then(|| bout.clone());
            self.cursor = Some((bout, Healed));
            self.finish_episode();
        }
    }

    /// Damages all disks, lets the store serve, and cuts all power before a compaction or a peer
    /// can repair the damage.
    pub(super) fn add_first_power_failure(&mut self) {
        let is_claimed = self.recipe.concurrent_kills && self.mix.allows("power");
        if !is_claimed || !self.has_room() || self.aims[0].program.is_some() {
            return;
        }
        // Slow links keep unfinished requests in every snapshot, and put off compactions.
        if self.style.parity() == 1 && self.can_have(LastingCondition::SlowLinks) {
            self.start_background(LastingCondition::SlowLinks);
        }
        let aim = self.draw_role();
        let after = self.damage_disks(aim).or_else(|| self.next_moment(false));
        self.drawn.push((Crash, All));
        self.add_outage_at(after, ("power", Crash), (aim, StepScope::All), true);
        self.walk(0);
    }

    /// Returns a moment at which the store has written behind the damage. Consecutive seeds take
    /// the kinds of damage in turn.
    fn damage_disks(&mut self, aim: usize) -> Option<FaultMoment> {
        let mut kinds = [("torn", QUICK_RESTART_MS), ("fsync", ERRORS_MS)];
        kinds.rotate_left(self.style.parity());
        let (kind, for_ms) = kinds.into_iter().find(|it| self.mix.allows(it.0))?;
        let after = self.next_moment(false);
        self.steps.aim_at(&self.aims[aim]);
        let step = self.steps.add(kind, StepScope::All, after);
        self.steps.end_after(&step, for_ms);
        Some(self.steps.moment(&step, Recovered, 30..=150))
    }
}
