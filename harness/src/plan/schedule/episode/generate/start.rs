//! Starts a step of the walk: draws its class from the cluster's state, and then its fault kind,
//! its target and whether it lasts.

use std::ops::RangeInclusive;

use super::super::FaultMilestone::{Healed, Injected, Recovered};
use super::super::builder::{AddedStep, StepScope};
use super::super::classes::StepAction::{
    self, Crash, Cut, DegradeDisk, DegradeLinks, Isolate, Operate, Pause, SkewClock, StopProgram,
};
use super::super::classes::StepRelation::{
    self, All, Any, Leader, OtherRole, Replica, Replicas, Same,
};
use super::super::classes::{STEP_CLASSES, StepClass};
use super::super::{FaultMoment, StepTarget};
use super::{CATCH_UP_MS, EpisodeWalk, LastingOutage, SymbolicNode};

/// Duration of errors on disks and connections, which no store can work through.
pub(super) const ERRORS_MS: RangeInclusive<u64> = 100..=350;

/// Downtime of a node that restarts at once.
pub(super) const QUICK_RESTART_MS: RangeInclusive<u64> = 1..=150;

impl EpisodeWalk<'_> {
    /// Returns the weight that each class has now.
    pub(super) fn class_weights(&self) -> Vec<u32> {
        let (kinds, state) = (self.drawable_kinds(), self.state() as usize);
        let weight = |&(action, relation, weights): &StepClass| {
            let is_open = weights[state] > 0
                && kinds.iter().any(|kind| self.fits(*kind, action, relation))
                && self.is_possible(action, relation);
            if is_open { weights[state] * self.weight_factor(action, relation) } else { 0 }
        };
        STEP_CLASSES.iter().map(weight).collect()
    }

    /// Starts a step of the class at `index`. Returns `false` if there is no such class.
    pub(super) fn start_step(&mut self, index: usize) -> bool {
        let Some(&(action, relation, _)) = STEP_CLASSES.get(index) else { return false };
        let kinds = self.drawable_kinds().into_iter().filter(|it| self.fits(*it, action, relation));
        let kinds: Vec<String> = kinds.map(|it| it.0.to_owned()).collect();
        let Some(kind) = self.mix.draw(&mut self.steps.rng, |it| kinds.iter().any(|k| k == it))
        else {
            return true;
        };
        self.drawn.push((action, relation));
        match action.is_outage() {
            true => self.start_outage(&kind, action, relation),
            false => self.start_degradation(&kind, action),
        }
        true
    }

    fn weight_factor(&self, action: StepAction, relation: StepRelation) -> u32 {
        let drawn = || self.drawn.iter().rev().copied();
        // What a disk fault destroys shows only when no node has it in memory any more.
        let exposes = drawn().next().is_some_and(|(last, _)| last == DegradeDisk)
            || (self.cursor.as_ref().is_some_and(|it| it.0.kind == "torn")
                && drawn().take_while(|class| *class == (Crash, All)).count() == 1);
        // A class that the run has not had lately is more likely, so that a short run has variety.
        let is_fresh = drawn().take(STEP_CLASSES.len()).all(|class| class != (action, relation));
        // A restart of several nodes takes as long as a failover, and tests none.
        match relation {
            _ if self.unawaited_outage().is_some()
                && drawn().next() == Some((action, relation)) =>
            {
                0
            }
            // Without a leader, a node that reaches some peers can do more harm than an isolated one.
            _ if action == Cut && !self.has_leader() => 8,
            All if exposes => 50,
            All | Replicas => 1 + 3 * u32::from(is_fresh),
            _ => 2 + u32::from(is_fresh),
        }
    }

    fn drawable_kinds(&self) -> Vec<(&str, StepAction)> {
        self.mix.drawable_kinds().map(|kind| (kind, self.action_of(kind))).collect()
    }

    /// Returns whether a step of this class can have a fault kind now.
    fn fits(
        &self,
        (kind, own): (&str, StepAction),
        action: StepAction,
        relation: StepRelation,
    ) -> bool {
        let may_crash = || self.last_crash.is_none() || self.follows_last_crash();
        match (action, own) {
            // A store that survives it gets the crash instead.
            (Pause, Pause) if relation == Replicas => !self.recipe.concurrent_kills,
            (Crash, Crash) => {
                let is_group = relation == Replicas || (relation == All && kind == "kill");
                if relation == All && kind == "kill" && self.mix.allows("power") {
                    return false;
                }
                self.recipe.concurrent_kills || (may_crash() && !is_group)
            }
            (StopProgram, _) => kind == "pause" || (kind == "kill" && may_crash()),
            (Operate, Operate) => self.background.iter().all(|step| step.kind != kind),
            (_, of_kind) => of_kind == if action == Cut { Isolate } else { action },
        }
    }

    /// Returns whether the node of the latest crash has just returned to a healthy cluster.
    fn follows_last_crash(&self) -> bool {
        self.outages.is_empty()
            && !self.is_bridge_held()
            && self.cursor.as_ref().map(|(step, _)| step) == self.last_crash.as_ref()
    }

    /// Returns whether the cluster has a target for a step of this class.
    fn is_possible(&self, action: StepAction, relation: StepRelation) -> bool {
        if self.degradations.iter().any(|(_, active)| *active == action)
            || (action == Cut && self.is_bridge_held())
        {
            return false;
        }
        if action == StopProgram {
            return self.aims.iter().any(|aim| aim.program.is_some()) && !self.is_stalled();
        }
        let mut roles = self.aims.iter().filter(|aim| aim.program.is_none());
        let Some(victim) = self.victim.filter(|_| matches!(relation, Same | Replica | Replicas))
        else {
            return match relation {
                Same | Replicas => false,
                Replica => roles.any(|aim| aim.role.nodes.len() > 1),
                OtherRole => roles.count() > 1 && !self.free_other_roles().is_empty(),
                _ => roles.next().is_some() && (relation == All || !self.is_stalled()),
            };
        };
        let own =
            || self.outages.iter().filter(|fault| fault.node == victim).map(|fault| fault.action);
        self.aims[victim.aim].program.is_none()
            && match relation {
                Same => own().all(|active| active != action && active != Crash),
                _ => self.n_free_replicas(victim) > usize::from(relation == Replicas),
            }
    }

    fn n_free_replicas(&self, victim: SymbolicNode) -> usize {
        let n_out = self.nodes_out(victim.aim).iter().filter(|node| **node != victim).count();
        self.aims[victim.aim].role.nodes.len().saturating_sub(1 + n_out)
    }

    /// Returns the roles, other than the victim's, that have a node which is not out. Without a
    /// victim, the first role counts as its role.
    fn free_other_roles(&self) -> Vec<String> {
        let own = &self.aims[self.victim.map_or(0, |victim| victim.aim)].role.name;
        let aims = self.aims.iter().enumerate();
        aims.filter(|(index, aim)| {
            aim.role.name != *own && self.nodes_out(*index).len() < aim.role.nodes.len()
        })
        .map(|(_, aim)| aim.role.name.clone())
        .collect()
    }

    pub(super) fn start_outage(&mut self, kind: &str, action: StepAction, relation: StepRelation) {
        let (victim, is_calm) = (self.victim, self.outages.is_empty());
        let of_role = victim.filter(|it| self.aims[it.aim].program.is_none());
        let (aim, scope) = match (relation, of_role) {
            (Same, Some(it)) => (it.aim, StepScope::One(StepTarget::SameAs(it.fault))),
            (Replica | Replicas, Some(it)) => {
                (it.aim, StepScope::One(StepTarget::OtherThan(it.fault)))
            }
            (Leader, Some(it))
                if it.was_leader
                    && self.n_free_replicas(it) > 0
                    && (!is_calm || self.chance(70)) =>
            {
                (it.aim, StepScope::One(StepTarget::SuccessorOf(it.fault)))
            }
            (Replica, _) => {
                let aim = self.draw_aim(|it| it.program.is_none() && it.role.nodes.len() > 1);
                (aim.unwrap_or(0), StepScope::One(StepTarget::Follower))
            }
            (OtherRole | Any, _) => {
                let others = self.free_other_roles();
                let aim = self.draw_aim(|aim| match relation {
                    OtherRole => aim.program.is_none() && others.contains(&aim.role.name),
                    _ => aim.program.is_some(),
                });
                (aim.unwrap_or(0), self.leader_or_follower(aim.unwrap_or(0), 80))
            }
            (All, _) if kind != "kill" => (self.draw_role(), StepScope::All),
            _ => (self.draw_role(), StepScope::One(StepTarget::Leader)),
        };
        let n_nodes = self.aims[aim].role.nodes.len();
        let brief_percent = match (action, relation) {
            _ if scope == StepScope::All => 100,
            (Crash, Same | OtherRole) => 85,
            (_, OtherRole) | (Pause, Same) => 60,
            (_, Replica) if !is_calm => 85,
            (_, Replicas | All) => 0,
            // These outages often stop the whole store.
            _ if self.is_bridge_held() && !self.aims[aim].role.has_leader => 90,
            _ if n_nodes == 1 => 60,
            (Crash | StopProgram, _) => 30,
            _ => 10,
        };
        let is_brief = self.chance(brief_percent);
        let node = self.add_outage((kind, action), (aim, scope), is_brief);
        // Each node of a group has a fault of its own, so that they return in any order.
        let group_of = match relation {
            Replicas => victim,
            All if scope != StepScope::All => Some(node),
            _ => None,
        };
        for _ in 0..group_of.map_or(0, |it| self.n_free_replicas(it)) {
            let scope = StepScope::One(StepTarget::OtherThan(group_of.unwrap_or(node).fault));
            let after = self.cursor.clone().map(|it| self.steps.moment(&it.0, Injected, 0..=0));
            let step = self.steps.add(kind, scope, after);
            let node = SymbolicNode { aim, fault: step.first_id(), was_leader: false };
            self.keep_active(step, action, node);
        }
        // The steps around a failover stay with the node whose loss caused it.
        if matches!(relation, Leader | All) || (is_calm && n_nodes > 1) {
            self.victim = (scope != StepScope::All).then_some(node);
        }
    }

    /// Adds an outage at the next moment of the walk, and returns its node.
    pub(super) fn add_outage(
        &mut self,
        fault: (&str, StepAction),
        target: (usize, StepScope),
        is_brief: bool,
    ) -> SymbolicNode {
        let after = self.next_moment(false);
        self.add_outage_at(after, fault, target, is_brief)
    }

    /// Adds an outage at the moment `after`, unless it must wait for the previous crash.
    pub(super) fn add_outage_at(
        &mut self,
        mut after: Option<FaultMoment>,
        (kind, action): (&str, StepAction),
        (aim, scope): (usize, StepScope),
        is_brief: bool,
    ) -> SymbolicNode {
        let is_crash = self.action_of(kind) == Crash;
        if let Some(crash) = self.last_crash.clone().filter(|_| is_crash) {
            after = Some(self.steps.moment(&crash, Recovered, CATCH_UP_MS));
        }
        self.steps.aim_at(&self.aims[aim]);
        let step = self.steps.add(kind, scope, after);
        match action {
            Cut => self.steps.make_partial_cut(&step),
            _ if scope == StepScope::All && self.recipe.aims.is_empty() && self.chance(50) => {
                self.steps.extend_to_all_roles(&step);
            }
            _ => {}
        }
        if is_crash && !self.recipe.concurrent_kills {
            self.last_crash = Some(step.clone());
        }
        let was_leader =
            matches!(scope, StepScope::One(StepTarget::Leader | StepTarget::SuccessorOf(_)));
        let node = match (scope, self.victim) {
            (StepScope::One(StepTarget::SameAs(_)), Some(victim)) => victim,
            _ => SymbolicNode { aim, fault: step.first_id(), was_leader },
        };
        if (was_leader || scope == StepScope::All) && self.chance(35) {
            self.steps.make_quiet(&step);
        }
        // The program that started a killed one restarts it.
        let aim = &self.aims[aim];
        let program = aim.program.as_ref().and_then(|name| aim.role.program(name));
        if is_brief || (is_crash && program.is_some_and(|it| it.started_by.is_some())) {
            let longest_ms = self.steps.pace.failover_ms / 2;
            self.steps.end_after(&step, if is_crash { QUICK_RESTART_MS } else { 40..=longest_ms });
            // The short steps of a failover are all timed from its start.
            if self.unawaited_outage().is_none() {
                self.follow_return(step, if is_crash { Crash } else { action });
            }
        } else {
            self.keep_active(step, action, node);
        }
        node
    }

    pub(super) fn keep_active(&mut self, step: AddedStep, action: StepAction, node: SymbolicNode) {
        // A second outage of a node that the store has already replaced needs no wait of its own.
        let is_awaited =
            self.outages.iter().any(|it| it.node == node && it.is_awaited && it.action != Cut);
        self.cursor = Some((step.clone(), Injected));
        self.outages.push(LastingOutage { step, action, node, is_awaited });
    }

    pub(super) fn start_degradation(&mut self, kind: &str, action: StepAction) {
        if action == Operate && kind != "transfer" {
            return self.start_repeating(kind);
        }
        let is_running = |node: &SymbolicNode| {
            self.aims[node.aim].program.is_none()
                && self.outages.iter().all(|it| it.node != *node || it.action != Crash)
        };
        let victim = self.victim.filter(is_running);
        let aim = victim.map_or_else(|| self.draw_role(), |victim| victim.aim);
        let is_failing = self.unawaited_outage().is_some();
        let scope = match (action, victim) {
            (Operate, _) => StepScope::One(StepTarget::Follower),
            // Peers hide the data that one node loses.
            (DegradeDisk | DegradeLinks, _) if self.chance(70) => StepScope::All,
            (SkewClock, Some(it)) if is_failing => StepScope::One(StepTarget::SameAs(it.fault)),
            // A step on the leader would wait for the election.
            _ => self.leader_or_follower(aim, if is_failing { 0 } else { 75 }),
        };
        let after = self.next_moment(false);
        self.steps.aim_at(&self.aims[aim]);
        let step = self.steps.add(kind, scope, after);
        let is_error = kind == "reset" || (action == DegradeDisk && kind != "slow-disk");
        let is_brief = is_error || action == Operate;
        match is_brief {
            true => self.steps.end_after(&step, ERRORS_MS),
            false => self.degradations.push((step.clone(), action)),
        }
        if !is_failing {
            self.cursor = Some((step, if is_brief { Healed } else { Injected }));
        }
    }

    /// Starts a custom fault that repeats until the end of the episode.
    pub(super) fn start_repeating(&mut self, kind: &str) {
        let (mut after, aim) = (self.next_moment(false), self.draw_role());
        // The first command of an episode should meet a healthy cluster.
        if self.victim.is_none() && self.steps.n_in_episode() > 0 {
            after.iter_mut().for_each(|moment| moment.delay_ms = 0);
        }
        let scope = self.leader_or_follower(aim, if self.victim.is_none() { 50 } else { 0 });
        self.steps.aim_at(&self.aims[aim]);
        let step = self.steps.add(kind, scope, after);
        self.steps.make_repeating(&step);
        // The walk does not wait for the command, which may be slow.
        if self.cursor.is_none() || self.steps.n_in_episode() == 1 {
            self.cursor = Some((step.clone(), Injected));
        }
        self.background.push(step);
    }
}
