//! Decides all isolation levels of a history with few checks.
//!
//! A history that satisfies a level satisfies all weaker ones, and one that violates a level
//! violates all stronger ones. The search therefore descends from the strongest isolation to the
//! first that holds, and repeats that for each weaker order constraint. A correct store needs a
//! single check.

use super::facts::Facts;
use super::level::{Isolation, Level, Order};
use super::ruling::{Breach, Ruling, ruling};

/// The results of the levels that were checked, from which the other levels follow.
#[derive(Debug, Clone, Default)]
pub(super) struct Answers {
    /// Each level that was checked, with its result.
    pub(super) asked: Vec<(Level, Ruling)>,
}

impl Answers {
    /// Checks the levels, each with its own `budget` of edge visits. No check starts after the
    /// caller has cancelled.
    pub(super) fn of(facts: &Facts<'_>, budget: u64) -> Answers {
        Answers::by(Isolation::Serializable, |level| match facts.is_stopped() {
            true => Ruling::Unknown,
            false => ruling(facts, level, &mut budget.clone()),
        })
    }

    /// Calls `check` on each level that the results so far do not imply. Isolations above
    /// `bisect_up_to` are tried one by one, and the rest by binary search.
    pub(super) fn by(halved: Isolation, mut judge: impl FnMut(Level) -> Ruling) -> Answers {
        let n_halved = Isolation::DISTINCT.partition_point(|isolation| *isolation <= halved);
        let mut answers = Answers { asked: Vec::new() };
        for order in Order::ALL.into_iter().rev() {
            let level = |place: usize| Level { isolation: Isolation::DISTINCT[place], order };
            // Levels below `low` hold; levels from `high` up are violated or unknown.
            let (mut low, mut high) = (0, Isolation::DISTINCT.len());
            let mut next = high - 1;
            while low < high {
                let holds = answers.holds(level(next)).or_else(|| {
                    answers.asked.push((level(next), judge(level(next))));
                    answers.holds(level(next))
                });
                if holds == Some(true) {
                    low = next + 1;
                } else {
                    high = next;
                }
                next = if high > n_halved { high - 1 } else { low + (high - low) / 2 };
            }
        }
        answers
    }

    /// Removes uncommitted transactions from the orders that prove levels.
    pub(super) fn of_those(mut self, happened: &[bool]) -> Answers {
        for (level, ruling) in &mut self.asked {
            let has_snapshots =
                matches!(level.isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
            let n_points = if has_snapshots { 2 } else { 1 };
            if let Ruling::Holds(order) = ruling {
                let is_there = |point: &u32| happened.get((*point / n_points) as usize);
                order.retain(|point| is_there(point).is_some_and(|happened| *happened));
            }
        }
        self
    }

    /// Merges the results of alternative interpretations of a history. A level holds if it holds in
    /// any of them, and is violated if it is violated in all.
    pub(super) fn of_any(readings: &[Answers]) -> Answers {
        let holding = readings.iter().flat_map(|reading| &reading.asked);
        let holding = holding.filter(|(_, ruling)| matches!(ruling, Ruling::Holds(_))).cloned();
        let mut any = Answers { asked: holding.collect() };
        for order in Order::ALL {
            for isolation in Isolation::DISTINCT {
                let level = Level { isolation, order };
                if any.holds(level).is_some() {
                    continue;
                }
                let is_broken = readings.iter().all(|reading| reading.holds(level) == Some(false));
                let ruling =
                    if is_broken { Ruling::Broken(Breach::Fault) } else { Ruling::Unknown };
                any.asked.push((level, ruling));
            }
        }
        any
    }

    /// Returns whether `level` holds, or `None` if it is undecided.
    pub(super) fn holds(&self, level: Level) -> Option<bool> {
        self.asked.iter().find_map(|(asked, ruling)| match ruling {
            Ruling::Holds(_) if asked.implies(level) => Some(true),
            Ruling::Broken(_) if level.implies(*asked) => Some(false),
            _ => None,
        })
    }

    /// Returns the levels that were checked but remain undecided.
    pub(super) fn undecided(&self) -> Vec<Level> {
        let is_open = |(level, ruling): &(Level, Ruling)| {
            let is_open = matches!(ruling, Ruling::Unknown) && self.holds(*level).is_none();
            is_open.then_some(*level)
        };
        self.asked.iter().filter_map(is_open).collect()
    }

    /// Returns the strongest levels that are known to hold.
    pub(super) fn strongest(&self) -> Vec<Level> {
        let holding = self.asked.iter().filter(|(_, ruling)| matches!(ruling, Ruling::Holds(_)));
        let levels: Vec<Level> = holding.map(|(level, _)| *level).collect();
        let is_top =
            |level: &Level| !levels.iter().any(|other| other != level && other.implies(*level));
        levels.iter().copied().filter(is_top).collect()
    }

    /// Returns the weakest violated levels, each with the cause of its violation.
    pub(super) fn weakest_broken(&self) -> Vec<(Level, &Breach)> {
        let broken: Vec<(Level, &Breach)> = self
            .asked
            .iter()
            .filter_map(|(level, ruling)| match ruling {
                Ruling::Broken(breach) => Some((*level, breach)),
                _ => None,
            })
            .collect();
        let is_bottom = |(level, _): &(Level, &Breach)| {
            !broken.iter().any(|(other, _)| other != level && level.implies(*other))
        };
        broken.iter().copied().filter(is_bottom).collect()
    }
}
