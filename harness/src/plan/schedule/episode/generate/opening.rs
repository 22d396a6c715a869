//! The first episodes of a run, which hold the steps that it must not miss.
//!
//! The number of episodes that fit into a run is not known in advance. A run therefore begins with
//! the pairs that the user asked for, each custom fault, and one outage for each role and program.
//! A kill, a membership change and a pause follow, if the run has had none.

use rand::RngExt;
use squall_nemeses::FaultMechanism;

use super::super::FaultMilestone::{Healed, Injected, Requested, Settled};
use super::super::StepTarget;
use super::super::builder::StepScope;
use super::super::classes::StepAction::{Crash, Isolate, Pause, Solo, StopProgram};
use super::members::MEMBERSHIP;
use super::scripted::RECONNECT_MS;
use super::{EpisodeWalk, SymbolicNode};
use crate::plan::fault_info;
use crate::plan::schedule::aim::FaultAim;

/// The longest outage for the timeouts of an application, which are usually at most 5 s.
const TIMEOUT_OUTAGE_MS: u64 = 6_000;

/// The share of the fault phase that these outages may take together.
const TIMEOUT_OUTAGES_PERCENT: u64 = 55;

impl EpisodeWalk<'_> {
    pub(super) fn open_run(&mut self) {
        let recipe = self.recipe;
        for pair in &recipe.pairs {
            if self.has_room() {
                self.add_overlap(pair);
            }
        }
        // A command that fails on a healthy cluster is the user's to fix, so these come first.
        let is_custom = |kind: &&String| {
            fault_info(kind).is_ok_and(|info| info.mechanism == FaultMechanism::Commands)
        };
        let custom: Vec<&String> = recipe.kinds.iter().filter(is_custom).collect();
        let share_ms = self.steps.fault_phase_ms() / 3 / custom.len().max(1) as u64;
        for kind in &custom {
            let for_ms = if self.action_of(kind) == Solo { share_ms } else { 1 };
            self.add_solo_episode(kind, Some(0), for_ms);
        }
        if self.steps.has_drivers() && !self.steps.is_existing_cluster() {
            self.add_outages_beyond_timeouts();
        }
        let mut restarted = None;
        for aim in 0..self.aims.len() {
            if restarted != Some(aim) {
                restarted = self.add_first_outage(aim).or(restarted);
            }
        }
        if !self.steps.is_existing_cluster() {
            self.add_missing_kinds();
        }
        if self.mix.allows("wipe") && custom.iter().all(|kind| *kind != "wipe") {
            self.add_solo_episode("wipe", None, 200);
        }
    }

    fn add_missing_kinds(&mut self) {
        self.add_outage_if_missing("partition");
        self.add_outage_if_missing("kill");
        // The runs of a campaign begin with pairs, and have no time for all kinds of change.
        let has_pairs = !self.recipe.pairs.is_empty();
        if self.can_change_members() {
            let shrinks = has_pairs && self.steps.is_injectable("shrink") && self.chance(50);
            self.add_change(if shrinks { "shrink" } else { MEMBERSHIP });
        }
        if !self.has_stale_leader() {
            self.add_outage_if_missing("pause");
        }
        if self.can_secede() {
            self.add_secession();
        }
    }

    /// Briefly takes out a leader, whose predecessor may still be catching up.
    fn add_outage_if_missing(&mut self, kind: &str) {
        if self.mix.allows(kind)
            && !self.steps.has_hit(&self.aims[0], kind)
            && self.has_room()
            && self.aims[0].program.is_none()
        {
            if self.style.parity() == 0 && self.has_leader() {
                self.calm_ms = Some(RECONNECT_MS);
            }
            self.add_outage(
                (kind, self.action_of(kind)),
                (0, StepScope::One(StepTarget::Leader)),
                true,
            );
            self.finish_episode();
        }
    }

    /// Takes out a node of each role for several seconds. A pause is best, because the requests that
    /// time out still take effect afterwards.
    fn add_outages_beyond_timeouts(&mut self) {
        let kinds = ["pause", "partition", "kill"];
        let Some(kind) = kinds.into_iter().find(|kind| self.mix.allows(kind)) else { return };
        let mut aims = Vec::from_iter(0..self.aims.len());
        aims.retain(|aim| self.aims[*aim].program.is_none());
        let share_ms = self.steps.fault_phase_ms() * TIMEOUT_OUTAGES_PERCENT / 100;
        let for_ms = TIMEOUT_OUTAGE_MS.min(share_ms / aims.len().max(1) as u64);
        for aim in aims {
            if self.has_room() {
                let after = self.next_moment(false);
                self.steps.aim_at(&self.aims[aim]);
                let step = self.steps.add(kind, StepScope::One(StepTarget::Leader), after);
                self.steps.end_after(&step, for_ms..=for_ms);
                self.cursor = Some((step, Healed));
                self.finish_episode();
            }
        }
    }

    /// Adds an episode with one fault, which lasts as long as a slow failover or `for_ms_max`. Without
    /// an `aim`, it draws a role.
    pub(super) fn add_solo_episode(&mut self, kind: &str, aim: Option<usize>, for_ms_max: u64) {
        let can_hit = |aim: &FaultAim| fault_info(kind).is_ok_and(|it| aim.check_kind(it).is_ok());
        let aim = aim.or_else(|| self.draw_aim(|aim| aim.program.is_none() && can_hit(aim)));
        let Some(aim) = aim.filter(|_| self.has_room()) else { return };
        let (after, scope) = (self.next_moment(false), self.leader_or_follower(aim, 50));
        self.steps.aim_at(&self.aims[aim]);
        let step = self.steps.add(kind, scope, after);
        let for_ms = self.steps.pace.patience_ms.min(for_ms_max);
        self.steps.end_after(&step, for_ms..=for_ms);
        self.cursor = Some((step, Healed));
        self.finish_episode();
    }

    /// Takes out one node of a role, or one program. A leader is cut off from all roles, because it
    /// can then still acknowledge writes that its successor lacks, and needs no time to restart.
    /// A coordinator restarts just before, so that it may forget the leader's lease. Returns its
    /// aim.
    fn add_first_outage(&mut self, aim: usize) -> Option<usize> {
        let target = &self.aims[aim];
        let (is_program, role) = (target.program.is_some(), &target.role);
        let can_fail_over = role.nodes.len() > 1 && (role.has_leader || role.serves_clients);
        let isolates = !is_program && (can_fail_over || role.has_leader);
        let is_brief = !can_fail_over && !role.has_leader;
        let mut kinds = vec!["kill", "pause", "partition"];
        kinds.retain(|kind| self.mix.allows(kind) && !(is_program && *kind == "partition"));
        let kind = match kinds.last() {
            _ if !self.has_room() => return None,
            Some(&"partition") if isolates => "partition",
            Some(_) if self.steps.has_drivers() && kinds[0] == "kill" => "kill",
            Some(_) => kinds[self.steps.rng.random_range(0..kinds.len())],
            None => return None,
        };
        let action = if is_program { StopProgram } else { self.action_of(kind) };
        let scope = StepScope::One(StepTarget::Leader);
        let is_first_cut = aim == 0 && can_fail_over && action == Isolate;
        let (restarted, starting) =
            is_first_cut.then(|| self.restart_coordinator()).flatten().unzip();
        let after = starting.or_else(|| self.next_moment(false));
        self.add_outage_at(after, (kind, action), (aim, scope), is_brief);
        // This failover is never cut short, so that even a run of a slow store has one.
        if let Some(fault) = self.outages.first_mut().filter(|_| can_fail_over) {
            (fault.is_awaited, self.cursor) = (true, Some((fault.step.clone(), Settled)));
        }
        let cut = self.outages.first().filter(|_| is_first_cut).map(|it| it.step.clone());
        self.walk(0);
        cut.inspect(|cut| self.let_leader_fall_behind(cut));
        restarted
    }

    /// Adds an episode in which the two kinds overlap.
    fn add_overlap(&mut self, pair: &[String; 2]) {
        // An outage would hide a later degradation, and a membership change needs a quorum.
        let mut pair = pair.each_ref().map(|kind| (kind.as_str(), self.action_of(kind)));
        pair.rotate_left(usize::from(self.chance(50)));
        pair.sort_by_key(|(kind, action)| {
            (*kind == "transfer", *action != Solo, action.is_outage())
        });
        let [(first_kind, first_action), (kind, action)] = pair;
        let aim = self.draw_role();
        let needs_leader = kind == "transfer" || first_action == Solo;
        let first_scope = self.leader_or_follower(aim, if needs_leader { 0 } else { 60 });
        let after = self.next_moment(false);
        self.steps.aim_at(&self.aims[aim]);
        let first = self.steps.add(first_kind, first_scope, after);
        if self.recipe.repeatable.iter().any(|it| it == first_kind) {
            self.steps.make_repeating(&first);
        }
        let is_alone = self.aims[aim].role.nodes.len() == 1;
        let can_share = match first_action {
            Solo | Crash => false,
            Pause | Isolate => action == Crash,
            _ => first_action != action,
        };
        let must_hit_leaver =
            first_kind == MEMBERSHIP && action == Crash && !self.may_crash_staying_member();
        let target = match first_scope {
            _ if must_hit_leaver => StepTarget::SameAs(first.first_id()),
            _ if kind == "transfer" => StepTarget::Follower,
            _ if first.has_target && (is_alone || (can_share && self.chance(60))) => {
                StepTarget::SameAs(first.first_id())
            }
            StepScope::One(StepTarget::Leader) if first.has_target => StepTarget::Follower,
            _ => StepTarget::Leader,
        };
        let event = if must_hit_leaver { Requested } else { Injected };
        let after = self.steps.moment(&first, event, 30..=200);
        let second = self.steps.add(kind, StepScope::One(target), Some(after));
        let until = self.steps.moment(&second, Injected, 100..=350);
        self.steps.end_at(&first, until);
        // Naming two crashes asks for concurrent kills, but later ones wait for both.
        let crash =
            [(&second, action), (&first, first_action)].into_iter().find(|it| it.1 == Crash);
        if let Some((step, _)) = crash.filter(|_| !self.recipe.concurrent_kills) {
            self.last_crash = Some(step.clone());
        }
        let was_leader = match target {
            StepTarget::SameAs(_) => first_scope == StepScope::One(StepTarget::Leader),
            _ => target == StepTarget::Leader,
        };
        let node = SymbolicNode { aim, fault: second.first_id(), was_leader };
        if action.is_outage() {
            self.keep_active(second, action, node);
            return self.walk(0);
        }
        // Neither fault is an outage, so one usually follows.
        self.steps.end_after(&second, 400..=700);
        self.cursor = Some((second, Injected));
        self.walk(1);
    }
}
