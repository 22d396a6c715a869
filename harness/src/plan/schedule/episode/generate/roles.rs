//! Spreads episodes over the roles and programs of a cluster.
//!
//! The number of episodes that fit into a run is not known in advance. A run begins with one short
//! outage for each role and each program. After that, they take turns at full episodes.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::super::builder::{AddedStep, LEADER};
use super::{EpisodeComposer, EpisodeRecipe, is_power_failure};
use crate::plan::RunPlan;
use crate::plan::schedule::aim::FaultAim;
use crate::seed::{generator, shuffle};
use crate::systems::roles::NodeProgram;

/// The fault kinds that an episode uses on a single program.
const PROGRAM_KINDS: [&str; 2] = ["kill", "pause"];

/// The order in which roles and programs get their episodes.
pub(super) struct EpisodeTurns {
    aims: Vec<FaultAim>,
    n_taken: usize,
    rng: ChaCha8Rng,
}

impl EpisodeTurns {
    pub(super) fn new(plan: &RunPlan, recipe: &EpisodeRecipe) -> EpisodeTurns {
        let (mut aims, mut rng) = (recipe.aims.clone(), generator(plan.seed, "schedule.roles"));
        if aims.is_empty() {
            let hits_programs = recipe.kinds.iter().any(|it| PROGRAM_KINDS.contains(&it.as_str()));
            aims = FaultAim::each_role_and_program(&plan.system);
            aims.retain(|aim| hits_programs || aim.program.is_none());
            shuffle(&mut aims, &mut rng);
            aims.sort_by_key(|aim| (aim.program.is_some(), !aim.role.has_leader));
        }
        EpisodeTurns { aims, n_taken: 0, rng }
    }

    pub(super) fn random_role(&mut self) -> &FaultAim {
        let n_roles = self.aims.iter().filter(|aim| aim.program.is_none()).count();
        &self.aims[self.rng.random_range(0..n_roles.max(1))]
    }
}

impl EpisodeComposer<'_> {
    pub(super) fn aim_at(&mut self, aim: &FaultAim) {
        self.steps.aim_at(aim);
        self.n_nodes = aim.role.nodes.len();
    }

    /// Adds the episode of the next role or program, and returns its last step.
    pub(super) fn compose_turn(&mut self, turns: &mut EpisodeTurns) -> Option<AddedStep> {
        let is_first_round = turns.aims.len() > 1 && turns.n_taken < turns.aims.len();
        let aim = &turns.aims[turns.n_taken % turns.aims.len()];
        turns.n_taken += 1;
        self.aim_at(aim);
        match aim.program.as_ref().and_then(|name| aim.role.program(name)) {
            Some(program) => self.program_outage(program),
            None if is_first_round => self.first_outage(aim).or_else(|| self.compose()),
            None => self.compose(),
        }
    }

    /// Takes out one node of a role. A leader is isolated, because it can then still acknowledge
    /// writes that its successor lacks, and because it needs no time to restart.
    fn first_outage(&mut self, aim: &FaultAim) -> Option<AddedStep> {
        let isolates = aim.role.has_leader && self.mix.allows("partition");
        let kind = match isolates {
            true => "partition".to_owned(),
            false => self.draw_outage(|kind| !is_power_failure(kind))?,
        };
        let mut step = self.add(&kind, LEADER, self.start);
        if isolates {
            self.steps.isolate_leader(&mut step);
        }
        if isolates && step.forces_failover {
            self.end_after_failover(&step);
        } else {
            self.steps.end_after(&step, self.steps.share_of_failover(50..=100));
        }
        Some(step)
    }

    /// Stops one program. Its node may go on serving, so no event tells when the store has reacted,
    /// and the fault usually lasts as long as a slow failover.
    fn program_outage(&mut self, program: &NodeProgram) -> Option<AddedStep> {
        let fallback = PROGRAM_KINDS.into_iter().find(|kind| self.mix.allows(kind))?;
        let kind =
            self.draw(|kind| PROGRAM_KINDS.contains(&kind)).unwrap_or_else(|| fallback.into());
        let scope = self.leader_or_follower(80);
        let step = self.add(&kind, scope, self.start);
        let is_restarted_by_parent = kind == "kill" && program.started_by.is_some();
        if is_restarted_by_parent || scope != LEADER || self.percent() < 30 {
            self.steps.end_after(&step, self.steps.share_of_failover(5..=50));
        }
        Some(step)
    }
}
