//! Episodes in which the members change. The walk requests a change and goes on without waiting, so
//! that outages meet the removal, the smaller cluster, and the node that joins again.

use std::ops::RangeInclusive;

use super::super::FaultMilestone::{Healed, Injected, Joining, Requested, Served, Settled};
use super::super::FaultMoment;
use super::super::StepTarget::{self, Follower, Leader, OtherThan, SameAs};
use super::super::builder::{AddedStep, StepScope};
use super::EpisodeWalk;
use super::start::QUICK_RESTART_MS;
use super::style::LastingCondition;

pub(super) const MEMBERSHIP: &str = "membership";

const OUTAGE_KINDS: [&str; 3] = ["kill", "pause", "partition"];

/// How long the smaller cluster serves after its last outage. Its removed nodes fall behind.
const SMALLER_CLUSTER_MS: RangeInclusive<u64> = 300..=1_500;

/// With this many members, a majority remains if one is leaving and another has crashed.
const MEMBERS_FOR_A_CRASH_MIN: usize = 5;

impl EpisodeWalk<'_> {
    /// Under a held bridge, a new member may never reach the leader.
    pub(super) fn can_change_members(&self) -> bool {
        self.mix.allows(MEMBERSHIP)
            && self.has_room()
            && !self.is_bridge_held()
            && self.aims[0].program.is_none()
    }

    /// Returns whether a member that stays may crash while another one leaves.
    pub(super) fn may_crash_staying_member(&self) -> bool {
        self.recipe.concurrent_kills || self.aims[0].role.nodes.len() >= MEMBERS_FOR_A_CRASH_MIN
    }

    /// Adds an episode with any kind of change.
    pub(super) fn add_any_change(&mut self) {
        match self.draw_index(&[5, 3, 2]) {
            Some(1) if self.steps.is_injectable("shrink") => self.add_change("shrink"),
            Some(2) if self.can_secede() => self.add_secession(),
            _ => self.add_change(MEMBERSHIP),
        }
    }

    /// Adds an episode that removes members with the fault `kind`, and adds them back.
    pub(super) fn add_change(&mut self, kind: &str) {
        // On one machine, a change otherwise commits before an outage can begin.
        if self.can_have(LastingCondition::SlowLinks) && self.chance(50) {
            self.start_background(LastingCondition::SlowLinks);
        }
        self.steps.aim_at(&self.aims[0]);
        let (change, mut outages) = self.add_removal(kind);
        let is_shrink = kind != MEMBERSHIP;
        let mut after = self.steps.moment(&change, Injected, 20..=300);
        if is_shrink && self.recipe.concurrent_kills && self.mix.allows("kill") {
            // Each node must recover the same members from its log.
            for target in [SameAs(change.first_id()), Leader] {
                let kill = self.steps.add("kill", StepScope::One(target), Some(after));
                self.steps.end_after(&kill, QUICK_RESTART_MS);
                self.steps.make_quiet(&kill);
                after = self.steps.moment(&kill, Injected, 0..=0);
                outages.push(kill);
            }
        } else if self.chance(40) {
            outages.extend(self.add_outage_during(&change, after));
        }
        let until = match outages.last() {
            Some(outage) => self.steps.moment(outage, Healed, SMALLER_CLUSTER_MS),
            None => self.steps.moment(&change, Injected, SMALLER_CLUSTER_MS),
        };
        self.steps.end_at(&change, until);
        if self.chance(85) {
            let after = self.steps.moment(&change, Joining, 10..=300);
            self.add_outage_during(&change, after);
        }
        self.finish_change(change);
    }

    /// Adds a change, and an outage that overlaps its request.
    fn add_removal(&mut self, kind: &str) -> (AddedStep, Vec<AddedStep>) {
        let after = self.next_moment(false);
        let is_shrink = kind != MEMBERSHIP;
        let failover_ms = self.steps.pace.failover_ms;
        // Operators mostly remove a node that has failed, and that may come back.
        if !is_shrink
            && self.chance(45)
            && let Some(outage_kind) = self.draw_outage_kind(true)
        {
            let outage = self.steps.add(outage_kind, StepScope::One(Follower), after);
            self.note_crash(&outage);
            let is_own = outage_kind == "kill" || self.chance(75);
            let (target, delay_ms) = if is_own {
                (SameAs(outage.first_id()), failover_ms / 2..=failover_ms * 2)
            } else {
                (OtherThan(outage.first_id()), 10..=100)
            };
            let after = self.steps.moment(&outage, Injected, delay_ms);
            let change = self.steps.add(kind, StepScope::One(target), Some(after));
            let until = self.steps.moment(&change, Requested, failover_ms / 5..=failover_ms);
            self.steps.end_at(&outage, until);
            return (change, vec![outage]);
        }
        let scope = if is_shrink { StepScope::Fixed } else { self.leader_or_follower(0, 35) };
        let change = self.steps.add(kind, scope, after);
        let after = self.steps.moment(&change, Requested, 2..=150);
        let outage = self.add_outage_during(&change, after);
        (change, Vec::from_iter(outage))
    }

    /// Prefers a kind that the run has not had.
    fn draw_outage_kind(&mut self, may_crash: bool) -> Option<&'static str> {
        let may_crash = may_crash && self.last_crash.is_none();
        let weights = OUTAGE_KINDS
            .map(|kind| u32::from(self.mix.allows(kind) && (kind != "kill" || may_crash)));
        let is_new = |index: &usize| {
            weights[*index] > 0 && !self.steps.has_hit(&self.aims[0], OUTAGE_KINDS[*index])
        };
        let index = (0..weights.len()).find(is_new).or_else(|| self.draw_index(&weights))?;
        Some(OUTAGE_KINDS[index])
    }

    fn note_crash(&mut self, step: &AddedStep) {
        if step.kind == "kill" && !self.recipe.concurrent_kills {
            self.last_crash = Some(step.clone());
        }
    }

    /// Hits the leader, the node that leaves or joins, or another member. The outage ends by the clock,
    /// because it may keep the change from finishing.
    fn add_outage_during(&mut self, change: &AddedStep, after: FaultMoment) -> Option<AddedStep> {
        let is_shrink = change.kind != MEMBERSHIP;
        let targets: [StepTarget; 3] =
            [SameAs(change.first_id()), Leader, OtherThan(change.first_id())];
        let target = targets[self.draw_index(&[5, 4, u32::from(!is_shrink)])?];
        let may_crash = self.recipe.concurrent_kills
            || !is_shrink && (target == targets[0] || self.may_crash_staying_member());
        let kind = self.draw_outage_kind(may_crash)?;
        let step = self.steps.add(kind, StepScope::One(target), Some(after));
        let failover_ms = self.steps.pace.failover_ms;
        let is_quick = kind == "kill" && self.chance(40);
        self.steps.end_after(
            &step,
            if is_quick { QUICK_RESTART_MS } else { failover_ms / 2..=failover_ms * 3 / 2 },
        );
        self.note_crash(&step);
        Some(step)
    }

    fn finish_change(&mut self, change: AddedStep) {
        // Like a restarted node, a new member may be ready before it has caught up.
        if !self.recipe.concurrent_kills {
            self.last_crash = Some(change.clone());
        }
        self.cursor = Some((change, Healed));
        self.finish_episode();
    }

    pub(super) fn can_secede(&self) -> bool {
        self.can_change_members()
            && self.mix.allows("partition")
            && self.steps.is_injectable("secede")
    }

    /// Asks an isolated leader to remove all others. Afterwards it leads again, with whatever it has kept
    /// of that request.
    pub(super) fn add_secession(&mut self) {
        let after = self.next_moment(false);
        self.steps.aim_at(&self.aims[0]);
        let step = self.steps.add("secede", StepScope::One(Leader), after);
        // A leader that goes on serving must not end the cut before the others serve too.
        let until = self.steps.moment(&step, Served, 200..=600);
        self.steps.end_at(&step, until);
        self.hand_leadership_back(&step);
        self.finish_change(step);
    }

    /// Lets another follower fall behind, and then cuts the leader off. Of three members, only the
    /// target of `step` can win the election that follows.
    fn hand_leadership_back(&mut self, step: &AddedStep) {
        let after = self.steps.moment(step, Healed, 200..=600);
        let rival = StepScope::One(OtherThan(step.first_id()));
        let lag = self.steps.add("partition", rival, Some(after));
        let after = self.steps.moment(&lag, Settled, 20..=100);
        let cut = self.steps.add("partition", StepScope::One(Leader), Some(after));
        let until = self.steps.moment(&cut, Injected, 0..=0);
        self.steps.end_at(&lag, until);
        let until = self.steps.moment(&cut, Settled, 100..=500);
        self.steps.end_at(&cut, until);
    }
}
