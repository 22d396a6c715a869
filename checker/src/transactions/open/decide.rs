//! Checks one level of a history with ambiguous reads, which have several candidate writers.
//!
//! The history is first checked without its ambiguous reads; a violation found there stands
//! whichever writes they observed. Then a search looks for an order that also explains the
//! ambiguous reads.

use std::rc::Rc;

use super::order::{self, Searched};
use super::past::Past;
use super::script::Script;
use super::sight;
use super::versions::{Matters, Versions};
use crate::transactions::data::Transactions;
use crate::transactions::edges::Points;
use crate::transactions::effort::Effort;
use crate::transactions::facts::Facts;
use crate::transactions::level::{Isolation, Level, Order};
use crate::transactions::ruling::{Breach, Ruling, ruling};
use crate::transactions::search::Found;
use crate::transactions::visible::visible;
use crate::transactions::witness::witness;
use crate::transactions::words::Violation;

/// The result of checking one level of a history with ambiguous reads.
pub(super) enum Answer {
    /// The level holds, as this order of the graph's vertices shows.
    Holds(Vec<u32>),
    /// Some of these transactions violate the level. Includes the anomaly, if it is certain.
    Broken(Vec<u32>, Option<Violation>),
    Unknown,
}

/// Decides levels of one history by graph search, reusing work between levels.
pub(super) struct Deciding<'d> {
    pub(super) whole: &'d Transactions,
    pub(super) script: &'d Script,
    /// Whether to build a witness and an explanation for a certain violation.
    pub(super) explains: bool,
    /// A transaction order that explains most reads, used as a search hint; empty until one is
    /// known.
    pub(super) likely: Vec<u32>,
    /// Transactions that probably violate the last checked level, if it stayed undecided.
    pub(super) suspects: Vec<u32>,
    /// The most recent unique-write histories, each with the level properties that it was built
    /// for.
    pub(super) kept: Vec<(Matters, Rc<Versions>)>,
}

/// Number of cached unique-write histories: one for real-time levels and one for the rest.
const KEPT_MAX: usize = 2;

impl Deciding<'_> {
    fn versions(&mut self, level: Level, effort: &mut Effort<'_>) -> Option<Rc<Versions>> {
        let matters = Matters::of(self.script, level);
        if let Some((_, kept)) = self.kept.iter().find(|(of, _)| *of == matters) {
            return Some(Rc::clone(kept));
        }
        let made = Rc::new(Versions::of(self.whole, self.script, level, effort)?);
        self.kept.truncate(KEPT_MAX - 1);
        self.kept.insert(0, (matters, Rc::clone(&made)));
        Some(made)
    }

    /// Checks one level. A step of `budget` is roughly one edge visit.
    pub(super) fn judge(&mut self, level: Level, effort: &mut Effort<'_>) -> Answer {
        self.suspects.clear();
        let Some(versions) = self.versions(level, effort) else { return Answer::Unknown };
        let versions = &*versions;
        let Ok(mut facts) = Facts::of(&versions.all) else { return Answer::Unknown };
        facts.stop = effort.stop;
        if effort.is_over() {
            return Answer::Unknown;
        }
        let found = match level.isolation >= Isolation::Prefix {
            true => self.in_order(&facts, level, versions, effort),
            false => self.by_sight(&facts, level, versions, effort),
        };
        match found {
            Ok(Found::Order(order)) if versions.is_whole => {
                Answer::Holds(of_transactions(&facts, level, order))
            }
            Ok(Found::Impossible(places)) => Answer::Broken(places, None),
            Ok(Found::Order(_) | Found::Unknown) => Answer::Unknown,
            Err(_) if !self.explains => Answer::Broken(Vec::new(), None),
            Err(breach) => match witness(&facts, level, &breach) {
                Some(wrong) => {
                    let violation = Violation::of(&versions.all, level, &wrong);
                    Answer::Broken(wrong.places, violation)
                }
                None => Answer::Broken(Vec::new(), None),
            },
        }
    }

    /// Checks prefix consistency or a stronger level by searching for a total order.
    ///
    /// # Errors
    /// Returns the cause of a violation that does not depend on the ambiguous reads.
    fn in_order(
        &mut self,
        facts: &Facts<'_>,
        level: Level,
        versions: &Versions,
        effort: &mut Effort<'_>,
    ) -> Result<Found, Breach> {
        if facts.faults.weakest_refuted().is_some_and(|refuted| refuted <= level.isolation) {
            return Err(Breach::Fault);
        }
        let points = Points::of(facts, level);
        let graph = points.graph(&[]);
        if graph.order().is_none() {
            return Err(Breach::Circle);
        }
        if level.order != Order::RealTime {
            // An order that also respects real time is found much faster.
            let points = points.in_time();
            let graph = points.graph(&[]);
            let searched = order::search(&points, &graph, versions, true, &mut effort.left);
            if matches!(searched.found, Found::Order(_)) {
                return Ok(self.learn(&points, searched));
            }
        }
        let mut searched = order::search(&points, &graph, versions, true, &mut effort.left);
        if searched.is_cut && matches!(searched.found, Found::Unknown) {
            searched = order::search(&points, &graph, versions, false, &mut effort.left);
        }
        Ok(self.learn(&points, searched))
    }

    fn learn(&mut self, points: &Points<'_, '_>, searched: Searched) -> Found {
        if self.likely.is_empty() {
            let ends = searched.order.iter().filter(|&&point| !points.split || point % 2 == 1);
            self.likely = ends.filter_map(|&point| points.transaction(point)).collect();
        }
        if matches!(searched.found, Found::Unknown) {
            self.suspects = searched.worst;
        }
        searched.found
    }

    /// Checks a level below prefix consistency with the visibility rules.
    ///
    /// # Errors
    /// Returns the cause of a violation that does not depend on the ambiguous reads.
    fn by_sight(
        &self,
        facts: &Facts<'_>,
        level: Level,
        versions: &Versions,
        effort: &mut Effort<'_>,
    ) -> Result<Found, Breach> {
        let order = match ruling(facts, level, &mut effort.left) {
            Ruling::Holds(order) => order,
            Ruling::Broken(breach) => return Err(breach),
            Ruling::Unknown => return Ok(Found::Unknown),
        };
        if versions.open.is_empty() || level.isolation == Isolation::ReadUncommitted {
            return Ok(Found::Order(order));
        }
        let Some(seen) = visible(facts, level, &mut effort.left) else { return Ok(Found::Unknown) };
        let points = Points::of(facts, level);
        let likely = self.sources(versions);
        Ok(sight::search(&points, &points.graph(&seen.forced), versions, &likely, &mut effort.left))
    }

    /// Guesses the source of each ambiguous read, assuming that each transaction read from the
    /// latest snapshot of `likely_order` that matches all its reads.
    fn sources(&self, versions: &Versions) -> Vec<usize> {
        let mut sources = vec![0; versions.open.len()];
        let mut past = Past::default();
        for (moment, &place) in (1_u32..).zip(&self.likely) {
            let begin = versions.open.partition_point(|read| read.reader < place);
            let reads = versions.open[begin..].iter().take_while(|read| read.reader == place);
            let n_reads = reads.count();
            let seen = if n_reads > 0 { past.latest(self.script, place, moment) } else { moment };
            let reads = versions.open[begin..].iter().zip(&mut sources[begin..]);
            for (read, source) in reads.take(n_reads) {
                let writer = past.writer(read.key, seen);
                let found = read.sources.iter().position(|source| source.writer == writer);
                *source = found.unwrap_or(0);
            }
            past.add(self.script, place, moment);
        }
        sources
    }
}

/// Removes auxiliary vertices and uncommitted transactions from `order`.
fn of_transactions(facts: &Facts<'_>, level: Level, mut order: Vec<u32>) -> Vec<u32> {
    let has_snapshots = matches!(level.isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
    let n_points = if has_snapshots { 2 } else { 1 };
    order.retain(|&point| {
        facts.committed.get((point / n_points) as usize).is_some_and(|happened| *happened)
    });
    order
}
