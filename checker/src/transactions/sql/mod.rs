//! Checks transactions that read and write rows by predicate (checker/docs/sql.md).
//!
//! ```text
//! group ─► versions ─► constraints ─► solver ─► decide ─► reduce ─► explain
//! ```
//!
//! Groups share no rows, so each is checked by itself. `replay` verifies proofs without the solver.

mod constraints;
mod counterexample;
mod decide;
mod dependency;
mod encode;
mod explain;
mod explain_defect;
mod group;
mod model;
mod proof;
mod reduce;
mod solver;
mod statement;
#[cfg(test)]
mod tests;
mod text;
mod unanswered;
mod verify;
mod versions;
mod wording;

use std::collections::BTreeMap;

use serde::Serialize;

use self::counterexample::SqlCounterexample;
use self::decide::{GroupVerdict, GroupVerdicts, OUT_OF_BUDGET};
use self::group::{GroupOperations, GroupReader, count_observations};
use self::model::{ISOLATIONS, N_MODELS, SqlModel};
pub use self::proof::SqlLevelProof;
use self::proof::SqlProofClaim;
use super::level::{Isolation, IsolationLevel, OrderConstraint};
use super::{IsolationReport, STOPPED_REASON};
use crate::history::History;
use crate::history::operation::Outcome;
use crate::linearizability::Options;
use crate::parallel;
use crate::transactions::IsolationViolation;

/// The search budget for one level of one group, in visits to points and views: about 1 ms.
const QUICK_BUDGET: u64 = 100_000;

/// The budget of a second search, for a level that no other group has violated.
const THOROUGH_BUDGET: u64 = 50_000_000;

/// The most groups that get a second search.
const THOROUGH_GROUPS_MAX: usize = 200;

/// The number of groups from which the smallest counterexample for the required level is chosen.
const CANDIDATE_GROUPS: usize = 6;

/// The number of groups whose anomalies a survey names, for each level.
const SURVEYED_GROUPS: usize = 40;

/// The same for a run. A frequent anomaly can hide another only among more violating groups.
const NAMED_GROUPS: usize = 500;

/// How an SQL history is checked.
#[derive(Clone, Copy)]
pub(crate) struct SqlCheckOptions<'a> {
    /// The level that the store must satisfy, if it is known.
    pub(crate) level: Option<IsolationLevel>,
    /// Whether each client's transactions are also ordered by their times.
    pub(crate) real_time_implies_sessions: bool,
    pub(crate) threads: usize,
    pub(crate) stop: Option<&'a (dyn Fn() -> bool + Sync)>,
}

impl SqlCheckOptions<'_> {
    fn is_stopped(&self) -> bool {
        self.stop.is_some_and(|stop| stop())
    }
}

/// How many groups of an SQL history satisfy one isolation level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct SqlLevelTally {
    /// The short name of the level.
    pub level: String,
    /// Number of groups in the history.
    pub groups: usize,
    /// Number of groups that violate the level.
    pub violated: usize,
    /// Number of groups for which the level could not be decided.
    pub undecided: usize,
}

/// The results for an SQL history that [`IsolationReport`] has no fields for.
#[derive(Debug, Clone)]
pub(super) struct SqlResults {
    /// The verdicts of each group. They are empty if the group could not be read.
    groups: Vec<GroupVerdicts>,
    /// The results in the order of [`SqlModel::all`].
    tallies: Vec<SqlLevelTally>,
    counterexamples: Vec<SqlCounterexample>,
    real_time_implies_sessions: bool,
}

/// A history whose groups have been checked.
struct CheckedGroups<'a> {
    history: &'a History,
    reader: GroupReader<'a>,
    groups: Vec<GroupOperations>,
    verdicts: Vec<GroupVerdicts>,
    n_observations: usize,
    /// Why groups could not be checked at all.
    problems: Vec<String>,
    options: SqlCheckOptions<'a>,
}

impl<'a> CheckedGroups<'a> {
    fn check(history: &'a History, options: SqlCheckOptions<'a>) -> CheckedGroups<'a> {
        let reader = GroupReader::new(history);
        let groups = reader.groups();
        let check_group = |group: &GroupOperations| {
            if options.is_stopped() {
                return Err(STOPPED_REASON.to_owned());
            }
            let (transactions, mut verdicts) =
                (reader.read(group, false)?, GroupVerdicts::default());
            verdicts
                .decide(&transactions, [true; N_MODELS], QUICK_BUDGET, &|| options.is_stopped());
            Ok((verdicts, count_observations(&transactions)))
        };
        let results = parallel::map(&groups, options.threads, |_| 0, check_group);
        let (verdicts, problems, n_observations) = (Vec::new(), Vec::new(), 0);
        let mut checked =
            CheckedGroups { history, reader, groups, verdicts, n_observations, problems, options };
        for result in results {
            let (verdicts, n_observations) = result.unwrap_or_else(|why| {
                checked.problems.extend(checked.problems.is_empty().then_some(why));
                Default::default()
            });
            checked.verdicts.push(verdicts);
            checked.n_observations += n_observations;
        }
        checked
    }

    /// Searches longer where the quick search gave up on one of the `wanted` models.
    fn search_thoroughly(&mut self, wanted: [bool; N_MODELS]) {
        let gave_up = |index: &usize| {
            let mut models = SqlModel::all().filter(|it| wanted[it.index()]);
            models.any(|it| {
                self.verdicts[*index].get(it) == Some(&GroupVerdict::Undecided(OUT_OF_BUDGET))
            })
        };
        let open: Vec<usize> =
            (0..self.groups.len()).filter(gave_up).take(THOROUGH_GROUPS_MAX).collect();
        let search = |index: &usize| {
            let mut verdicts = self.verdicts[*index].clone();
            let is_stopped = || self.options.is_stopped();
            if let (Ok(transactions), false) =
                (self.reader.read(&self.groups[*index], false), is_stopped())
            {
                verdicts.decide(&transactions, wanted, THOROUGH_BUDGET, &is_stopped);
            }
            verdicts
        };
        for (index, verdicts) in
            open.iter().zip(parallel::map(&open, self.options.threads, |_| 0, search))
        {
            self.verdicts[*index] = verdicts;
        }
    }

    fn violating(&self, model: SqlModel) -> impl Iterator<Item = usize> {
        (0..self.groups.len()).filter(move |it| self.verdicts[*it].is_violated(model))
    }

    fn tally(&self, model: SqlModel) -> SqlLevelTally {
        let is_open =
            |it: &&GroupVerdicts| matches!(it.get(model), None | Some(GroupVerdict::Undecided(_)));
        SqlLevelTally {
            level: model.level().to_string(),
            groups: self.groups.len(),
            violated: self.violating(model).count(),
            undecided: self.verdicts.iter().filter(is_open).count(),
        }
    }

    fn counterexamples(&self, wanted: &[(SqlModel, usize)]) -> Vec<SqlCounterexample> {
        let find = |(model, index): &(SqlModel, usize)| {
            let (source, is_stopped) = ((self.history, &self.reader), || self.options.is_stopped());
            SqlCounterexample::find(source, &self.groups[*index], *model, &is_stopped)
        };
        parallel::map(wanted, self.options.threads, |_| 0, find).into_iter().flatten().collect()
    }

    /// Returns a counterexample for each of the weakest violated levels.
    fn weakest_violations(&self) -> Vec<SqlCounterexample> {
        let violated: Vec<SqlModel> =
            SqlModel::all().filter(|it| self.violating(*it).next().is_some()).collect();
        let is_weakest =
            |it: &&SqlModel| violated.iter().all(|other| other == *it || !it.implies(*other));
        let weakest: Vec<SqlModel> = violated.iter().filter(is_weakest).copied().collect();
        let required = self.options.level.unwrap_or(IsolationLevel::STRICT_SERIALIZABLE);
        let shown = weakest.iter().find(|it| required.implies_with_predicates(it.level()));
        let wanted: Vec<(SqlModel, usize)> = weakest
            .iter()
            .flat_map(|model| {
                let n_groups = if shown == Some(model) { CANDIDATE_GROUPS } else { 1 };
                self.violating(*model).take(n_groups).map(|index| (*model, index))
            })
            .collect();
        let found = self.counterexamples(&wanted);
        let smallest = |model: &SqlModel| {
            let own = found.iter().filter(|it| it.violation.level == model.level());
            let mut smallest = own.min_by_key(|it| it.size)?.clone();
            smallest.violation.others = self.violating(*model).count() - 1;
            Some(smallest)
        };
        weakest.iter().filter_map(smallest).collect()
    }

    /// Names the anomalies of up to `n_groups` groups, spread over the history, for each of `models`. An
    /// anomaly is named by the weakest level that forbids it in its group.
    fn name_anomalies(&self, models: &[SqlModel], n_groups: usize) -> Vec<IsolationViolation> {
        let sample = models.iter().flat_map(|&model| {
            let is_weakest = |index: &usize| {
                SqlModel::all().all(|it| {
                    it == model || !model.implies(it) || !self.verdicts[*index].is_violated(it)
                })
            };
            let groups: Vec<usize> = self.violating(model).filter(is_weakest).collect();
            let step = groups.len().div_ceil(n_groups).max(1);
            groups.into_iter().step_by(step).map(move |it| (model, it))
        });
        let found = self.counterexamples(&sample.collect::<Vec<_>>());
        found.into_iter().map(|it| it.violation).collect()
    }

    /// Returns why levels are undecided that no group violates.
    fn undecided_reasons(&self) -> Vec<String> {
        let mut reasons = self.problems.clone();
        for model in SqlModel::all().filter(|it| self.violating(*it).next().is_none()) {
            for verdicts in &self.verdicts {
                if let Some(GroupVerdict::Undecided(why)) = verdicts.get(model)
                    && reasons.iter().all(|known| known != why)
                {
                    reasons.push((*why).to_owned());
                }
            }
        }
        reasons
    }
}

impl SqlResults {
    /// Names the anomalies of the groups of `history` that violate `required`.
    pub(super) fn anomalies(
        &self,
        history: &History,
        required: IsolationLevel,
        &Options { threads, stop, .. }: &Options<'_>,
    ) -> Vec<IsolationViolation> {
        let options =
            SqlCheckOptions { level: None, real_time_implies_sessions: false, threads, stop };
        let reader = GroupReader::new(history);
        let (groups, verdicts, problems) = (reader.groups(), self.groups.clone(), Vec::new());
        let checked = CheckedGroups {
            history,
            reader,
            groups,
            verdicts,
            n_observations: 0,
            problems,
            options,
        };
        let is_required = |it: &SqlModel| required.implies_with_predicates(it.level());
        checked.name_anomalies(&Vec::from_iter(SqlModel::all().filter(is_required)), NAMED_GROUPS)
    }

    /// Returns whether `level` holds, if that follows from the levels that the checker decides.
    pub(super) fn holds(&self, level: IsolationLevel) -> Option<bool> {
        let may_hold = level.order != OrderConstraint::Session || self.real_time_implies_sessions;
        SqlModel::all().zip(&self.tallies).find_map(|(model, tally)| match tally {
            SqlLevelTally { violated: 1.., .. } => {
                level.implies_with_predicates(model.level()).then_some(false)
            }
            SqlLevelTally { undecided: 0, .. } => {
                (may_hold && model.level().implies_with_predicates(level)).then_some(true)
            }
            _ => None,
        })
    }
}

impl IsolationReport {
    /// Checks a history whose operations are SQL transactions.
    pub(crate) fn from_sql_history(
        history: &History,
        options: SqlCheckOptions<'_>,
    ) -> IsolationReport {
        let mut checked = CheckedGroups::check(history, options);
        let mut is_open = [false; N_MODELS];
        SqlModel::all().for_each(|it| is_open[it.index()] = checked.violating(it).next().is_none());
        checked.search_thoroughly(is_open);
        let results = SqlResults {
            tallies: SqlModel::all().map(|model| checked.tally(model)).collect(),
            counterexamples: checked.weakest_violations(),
            real_time_implies_sessions: options.real_time_implies_sessions,
            groups: Vec::new(),
        };
        let levels = |holds: Option<bool>| -> Vec<IsolationLevel> {
            SqlModel::all()
                .rev()
                .map(SqlModel::level)
                .filter(|it| results.holds(*it) == holds)
                .collect()
        };
        let (holding, mut open_because) = (levels(Some(true)), checked.undecided_reasons());
        let is_strongest = |it: &&IsolationLevel| {
            holding.iter().all(|other| other == *it || !other.implies_with_predicates(**it))
        };
        if options
            .level
            .is_some_and(|it| results.holds(it).is_none() && SqlModel::from_level(it).is_none())
        {
            open_because.push(
                "for SQL histories, the checker decides `pl-2`, `statement`, `si`, `rr` and `ser`, \
                 with or without `strong-`"
                    .into(),
            );
        }
        let count = |outcome| history.operations.iter().filter(|it| it.outcome == outcome).count();
        IsolationReport {
            strongest: holding.iter().filter(is_strongest).copied().collect(),
            violations: results.counterexamples.iter().map(|it| it.violation.clone()).collect(),
            undecided: levels(None),
            open_because,
            n_reads: checked.n_observations.max(checked.problems.len()),
            outcomes: [Outcome::Ok, Outcome::Fail, Outcome::Unknown].map(|it| count(it) as u64),
            promised: options.level,
            sql: Some(Box::new(SqlResults { groups: checked.verdicts, ..results })),
            ..IsolationReport::empty()
        }
    }

    /// Returns the isolations that the checker tells apart for this history, weakest first.
    pub fn isolations(&self) -> &'static [Isolation] {
        if self.sql.is_some() { &ISOLATIONS } else { &Isolation::DISTINCT }
    }

    /// Returns the number of violating groups for each level, if this is a report on SQL
    /// transactions.
    pub fn sql_tallies(&self) -> Option<&[SqlLevelTally]> {
        self.sql.as_ref().map(|it| &it.tallies[..])
    }

    /// Returns proofs for the strongest levels that hold and the weakest that are violated, if this
    /// is a report on SQL transactions.
    pub fn sql_proofs(&self) -> Option<Vec<SqlLevelProof>> {
        let results = self.sql.as_ref()?;
        let holding = self.strongest.iter().filter_map(|level| {
            let model = SqlModel::from_level(*level)?;
            let orders = results.groups.iter().map(|verdicts| match verdicts.get(model)? {
                GroupVerdict::Holds(order) => Some((order.transactions.clone(), order.guess)),
                _ => None,
            });
            let claim = SqlProofClaim::Holds(orders.collect::<Option<_>>()?);
            Some(SqlLevelProof { level: level.to_string(), claim })
        });
        let violated = results.counterexamples.iter().map(|it| SqlLevelProof {
            level: it.violation.level.to_string(),
            claim: SqlProofClaim::Violated {
                group: it.group.clone(),
                reductions: it.reductions.clone(),
            },
        });
        Some(holding.chain(violated).collect())
    }
}

/// The isolation that an SQL history shows, whatever its store guarantees.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct SqlIsolationSurvey {
    /// The result for each level that the checker decides. A level precedes those that imply it.
    pub levels: Vec<SqlLevelTally>,
    /// The names of the anomalies in a sample of the violating groups, and how often each occurred.
    pub anomalies: BTreeMap<&'static str, usize>,
}

impl SqlIsolationSurvey {
    /// Checks `history`, whose operations must be SQL transactions.
    pub fn from_history(history: &History) -> SqlIsolationSurvey {
        let options = SqlCheckOptions {
            level: None,
            real_time_implies_sessions: false,
            threads: 1,
            stop: None,
        };
        let mut checked = CheckedGroups::check(history, options);
        checked.search_thoroughly([true; N_MODELS]);
        let mut anomalies = BTreeMap::new();
        for found in checked.name_anomalies(&Vec::from_iter(SqlModel::all()), SURVEYED_GROUPS) {
            *anomalies.entry(found.anomaly).or_default() += 1;
        }
        SqlIsolationSurvey {
            levels: SqlModel::all().map(|it| checked.tally(it)).collect(),
            anomalies,
        }
    }
}
