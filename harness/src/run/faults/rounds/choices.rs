//! The random choices of a bout and of its rounds. Each has a stream of its own, so a replay makes the
//! same choices for the same roles, also after other rounds have been removed.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use squall_checker::history::rounds::RoundCut;

use super::openings::{OPENINGS, ScriptedRound};
use crate::support::seed::{generator, shuffle};

/// A branch of more writes than this probably needs several messages.
pub(super) const SMALL_BRANCH_MAX: u32 = 30;

/// The most packets of a short term.
pub(super) const PACKETS_MAX: u32 = 6;

/// The share of rounds that count packets without waiting for a leader, and so cut elections short.
const BLIND_PERCENT: u32 = 15;

/// The opening and the chances, in percent, of a whole bout. One ingredient can mask another.
#[derive(Debug, Clone, Copy)]
pub(super) struct BoutStyle {
    pub(super) restart: u32,
    pub(super) lost_data: u32,
    pub(super) large_branch: u32,
    pub(super) opening: &'static [ScriptedRound],
}

impl BoutStyle {
    pub(super) fn draw(seed: u32) -> BoutStyle {
        let mut rng = generator(seed.into(), "bout");
        let mut pick = |chances: &[u32]| chances[rng.random_range(0..chances.len())];
        BoutStyle {
            restart: pick(&[0, 50]),
            lost_data: pick(&[0, 30]),
            large_branch: pick(&[0, 30, 60]),
            opening: OPENINGS[rng.random_range(0..OPENINGS.len())],
        }
    }

    /// Returns what the opening prescribes for round `number`, which counts from 1.
    pub(super) fn script(self, number: u32) -> Option<&'static ScriptedRound> {
        self.opening.get((number as usize).checked_sub(1)?)
    }
}

/// What the rounds so far have left behind. Nodes are indices.
#[derive(Debug, Default)]
pub(super) struct Aftermath {
    pub(super) majority: Vec<usize>,
    /// The node that was cut off, and the followers that stayed with it.
    pub(super) cut_off: Vec<usize>,
    pub(super) cut: Option<RoundCut>,
}

/// Who has a large branch, from the view of the node that is about to be cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LargeBranch {
    Nobody,
    Leader,
    Rival,
}

pub(super) struct RoundChoices {
    pub(super) bout_seed: u32,
    pub(super) number: u32,
    pub(super) script: Option<&'static ScriptedRound>,
}

impl RoundChoices {
    pub(super) fn rng(&self, purpose: &str) -> ChaCha8Rng {
        generator(self.bout_seed.into(), &format!("round.{}.{purpose}", self.number))
    }

    pub(super) fn chance(&self, purpose: &str, percent: u32) -> bool {
        self.rng(purpose).random_ratio(percent, 100)
    }

    /// Returns a bare majority. It mostly lacks the last leader, and overlaps the last majority little.
    pub(super) fn majority(&self, n_nodes: usize, last: &Aftermath) -> Vec<usize> {
        let mut rng = self.rng("majority");
        // After a long term, the node that fell behind is of more interest than a new leader.
        let percent = if last.cut == Some(RoundCut::Long) { 30 } else { 85 };
        let is_scripted = self.script.is_some();
        let deposes = rng.random_ratio(percent, 100) || is_scripted;
        let mut nodes = Vec::from_iter(0..n_nodes);
        shuffle(&mut nodes, &mut rng);
        nodes.sort_by_cached_key(|node| {
            let was_cut_off = last.cut_off.contains(node);
            let was_in_majority = last.majority.contains(node);
            if deposes {
                (was_cut_off, was_in_majority && (rng.random_ratio(70, 100) || is_scripted))
            } else {
                (!was_cut_off, was_in_majority)
            }
        });
        nodes.truncate(n_nodes / 2 + 1);
        nodes
    }

    pub(super) fn restarts_pivot(&self, style: BoutStyle) -> bool {
        match self.script {
            Some(script) => script.restarts_pivot,
            None => self.chance("restart", style.restart),
        }
    }

    /// Returns whether the round counts packets although the store says who leads.
    pub(super) fn is_blind(&self) -> bool {
        match self.script {
            Some(script) => script.cuts_candidate,
            None => self.chance("blind", BLIND_PERCENT),
        }
    }

    /// Returns whether the answers to the last packets pass, even if they were to be held.
    pub(super) fn opens_answers(&self) -> bool {
        match self.script {
            Some(script) => !script.cuts_candidate,
            None => self.chance("answers", 50),
        }
    }

    /// Any commit would erase a large branch. So the terms of its rivals mostly stay empty, and its
    /// own node is cut off when it has sent a part of it.
    pub(super) fn cut_of_leader(&self, branch: LargeBranch) -> RoundCut {
        use RoundCut::{Acknowledged, Counted, First, Long, Transfer};
        if let Some(script) = self.script {
            return script.cut;
        }
        self.draw_cut(match branch {
            LargeBranch::Leader => &[(Transfer, 70), (First, 10), (Counted, 20)],
            LargeBranch::Rival => &[(First, 70), (Counted, 20), (Acknowledged, 10)],
            LargeBranch::Nobody => &[(First, 33), (Counted, 35), (Acknowledged, 22), (Long, 10)],
        })
    }

    /// Draws the cut for a store whose nodes do not say who leads.
    pub(super) fn cut_without_leader(&self) -> RoundCut {
        self.draw_cut(&[(RoundCut::Counted, 75), (RoundCut::Acknowledged, 20), (RoundCut::Long, 5)])
    }

    fn draw_cut(&self, weights: &[(RoundCut, u32)]) -> RoundCut {
        let drawn = weights.choose_weighted(&mut self.rng("cut"), |(_, weight)| *weight);
        drawn.expect("the weights are positive").0
    }

    /// Draws the number of writes in a branch.
    pub(super) fn branch(&self, purpose: &str, style: BoutStyle) -> u32 {
        let mut rng = self.rng(purpose);
        if let Some(script) = self.script {
            return rng.random_range(script.branch.clone());
        }
        if rng.random_ratio(style.large_branch, 100) {
            return rng.random_range(70..=160);
        }
        let sizes = [0, 0, 0, 1, 1, 2, 3, rng.random_range(4..=SMALL_BRANCH_MAX)];
        sizes[rng.random_range(0..sizes.len())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_bare_and_mostly_lacks_the_last_leader() {
        for n_nodes in 3..=7 {
            let last = Aftermath {
                majority: Vec::from_iter(0..=n_nodes / 2),
                cut_off: vec![0],
                cut: Some(RoundCut::First),
            };
            let mut n_depositions = 0;
            for number in 0..400 {
                let choices = RoundChoices { bout_seed: 1, number, script: None };
                let mut majority = choices.majority(n_nodes, &last);
                majority.sort_unstable();
                majority.dedup();
                assert_eq!(majority.len(), n_nodes / 2 + 1);
                n_depositions += u32::from(!majority.contains(&0));
            }
            assert!((310..370).contains(&n_depositions), "{n_nodes} nodes: {n_depositions}");
        }
    }

    #[test]
    fn an_opening_prescribes_only_the_first_rounds_and_always_deposes_the_leader() {
        let last = Aftermath { majority: vec![0, 1], cut_off: vec![0], cut: None };
        let mut lengths = std::collections::BTreeSet::new();
        for bout_seed in 0..100 {
            let style = BoutStyle::draw(bout_seed);
            lengths.insert(style.opening.len());
            assert!(style.script(0).is_none() && style.script(7).is_none());
            for (number, script) in (1..).zip(style.opening) {
                let choices = RoundChoices { bout_seed, number, script: style.script(number) };
                assert!(!choices.majority(3, &last).contains(&0));
                assert_eq!(choices.cut_of_leader(LargeBranch::Rival), script.cut);
                assert!(script.branch.contains(&choices.branch("branch", style)));
            }
        }
        assert_eq!(lengths, [0, 3, 6].into());
    }

    #[test]
    fn a_replay_with_other_leaders_makes_the_same_choices_for_the_same_roles() {
        for number in 0..50 {
            let choices = RoundChoices { bout_seed: 7, number, script: None };
            let roles = |[leader, follower, outsider]: [usize; 3]| {
                let last = Aftermath {
                    majority: vec![leader, follower],
                    cut_off: vec![leader],
                    cut: None,
                };
                let majority = choices.majority(3, &last);
                [leader, follower, outsider].map(|node| majority.contains(&node))
            };
            assert_eq!(roles([0, 1, 2]), roles([2, 0, 1]));
        }
    }
}
