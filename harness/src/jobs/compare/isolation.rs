//! Measures which isolation a server really gives at each of its levels, with the `sql` workload.

use std::collections::BTreeMap;

use anyhow::Result;
use serde::Serialize;
use squall_checker::transactions::{IsolationLevel, OrderConstraint, SqlLevelTally};

use super::{CompareOptions, ComparedConfiguration, ComparisonCell, ComparisonResults};
use crate::stores::cluster_file::SQL_ISOLATION_VALUES;

const ISOLATION: &str = "isolation";

/// What the runs of one configuration showed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct MeasuredIsolation {
    pub(crate) setting: String,
    pub(crate) faults: String,
    /// The level that the configuration is held to.
    pub(crate) promises: Option<String>,
    /// The number of runs that violated this promise, and of all conclusive runs.
    pub(crate) failed_runs: (u32, u32),
    /// The strongest levels that held in all groups of all conclusive runs.
    pub(crate) strongest: Vec<String>,
    /// The groups of all runs together, for each level.
    pub(crate) levels: Vec<SqlLevelTally>,
    /// How often each anomaly occurred in a sample of the groups.
    pub(crate) anomalies: BTreeMap<String, usize>,
    /// A run that violated the promise, or else one with an anomaly.
    pub(crate) example: Option<String>,
}

impl MeasuredIsolation {
    /// Returns `None` unless the cell has a conclusive run of the `sql` workload.
    pub(super) fn from_cell(cell: &ComparisonCell) -> Option<MeasuredIsolation> {
        let mut surveys = cell.runs.iter().filter_map(|run| run.sql.as_ref());
        let mut sum = surveys.next()?.clone();
        for survey in surveys {
            for (all, more) in sum.levels.iter_mut().zip(&survey.levels) {
                all.groups += more.groups;
                all.violated += more.violated;
                all.undecided += more.undecided;
            }
            survey
                .anomalies
                .iter()
                .for_each(|(name, n)| *sum.anomalies.entry(name.clone()).or_default() += n);
        }
        let held = sum.levels.iter().filter(|it| it.violated + it.undecided == 0);
        let held: Vec<IsolationLevel> = held.filter_map(|it| it.level.parse().ok()).collect();
        // The table is about isolation, so real time is only an addition to a model.
        let is_strongest = |it: &&IsolationLevel| {
            let free = IsolationLevel { order: OrderConstraint::Free, ..**it };
            held.iter().all(|other| match other.isolation == it.isolation {
                true => other.order <= it.order,
                false => !other.implies_with_predicates(free),
            })
        };
        Some(MeasuredIsolation {
            setting: cell.setting.clone(),
            faults: cell.faults.clone(),
            promises: cell.combination.as_ref().and_then(|it| it.promises.get("sql").cloned()),
            failed_runs: cell.count_violating_and_conclusive_runs(),
            strongest: held.iter().filter(is_strongest).map(ToString::to_string).collect(),
            levels: sum.levels,
            anomalies: sum.anomalies,
            example: cell.example.clone(),
        })
    }
}

/// Returns the configurations of the `sql` workload that a comparison needs besides its own: one for
/// each isolation level of each configuration with a built-in SQL client and its default workload.
pub(super) fn isolation_survey(options: &CompareOptions) -> Result<Vec<ComparedConfiguration>> {
    let mut variants = Vec::new();
    for variant in &options.variants {
        let (args, plan) = (&variant.run.test, variant.run.to_plan()?);
        let has_sql_client = plan.system.spec().protocol.is_some_and(|it| it.is_sql());
        let mut run = variant.run.clone();
        run.test.workload = Some("sql".into());
        run.test.sql = vec![("shape".into(), "standard".into())];
        let names_workload = args.workload.is_some() || !args.sql.is_empty();
        if !has_sql_client
            || plan.workload.name() == "sql"
            || names_workload
            || run.to_plan().is_err()
        {
            continue;
        }
        let with_level = |level: &str| {
            let mut run = run.clone();
            run.test.set.push((ISOLATION.into(), level.into()));
            ComparedConfiguration { name: format!("{} {ISOLATION}={level}", variant.name), run }
        };
        match args.sets(ISOLATION) {
            true => variants.push(ComparedConfiguration { name: variant.name.clone(), run }),
            false => variants.extend(SQL_ISOLATION_VALUES.map(with_level)),
        }
    }
    Ok(variants)
}

impl ComparisonResults {
    /// Returns the isolation that each configuration gave in runs of the `sql` workload.
    pub(super) fn isolation(&self) -> Vec<MeasuredIsolation> {
        let cells = self.cells.iter().filter(|cell| cell.is_claimed()).chain(&self.survey);
        cells.filter_map(MeasuredIsolation::from_cell).collect()
    }

    /// Says why the isolation of the other surveyed configurations was not measured.
    pub(super) fn unmeasured_isolation(&self) -> Vec<String> {
        let failed = self.survey.iter().filter(|it| MeasuredIsolation::from_cell(it).is_none());
        failed
            .map(|it| format!("{}: {}", it.setting, it.trouble.as_deref().unwrap_or("no run")))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use squall_checker::history::History;

    use super::super::samples::{sample_cell, sample_run};
    use super::*;
    use crate::jobs::measure::IsolationTallies;
    use crate::jobs::measure::RunMeasurements;

    /// A run in which two concurrent transactions each find a range empty and insert a row.
    fn run(inserted_values: [u8; 2]) -> RunMeasurements {
        let line = |time: u8, kind: &str, process: usize| {
            let (value, id) = (inserted_values[process], process + 1);
            format!(
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"sql","value":[{{"f":"count","where":["v",{process},{process}],"n":0}},{{"f":"insert","k":{id},"v":{value},"w":{id},"rows":[[{id},{value},[{id}]]]}}]}}"#
            )
        };
        let lines =
            [line(0, "invoke", 0), line(1, "invoke", 1), line(2, "ok", 0), line(3, "ok", 1)];
        let history = History::read(lines.join("\n").as_bytes()).unwrap();
        RunMeasurements {
            sql: Some(IsolationTallies::from_history(&history)),
            ..sample_run(Some(false), 1.0)
        }
    }

    #[test]
    fn the_strongest_model_is_one_that_held_in_every_run() {
        let measure = |runs| MeasuredIsolation::from_cell(&sample_cell("db", true, runs));
        assert_eq!(measure(vec![run([5, 5])]).unwrap().strongest, ["strong-ser"]);
        let both = measure(vec![run([5, 5]), run([1, 0])]).unwrap();
        assert_eq!(both.strongest, ["strong-si", "strong-rr"]);
        assert_eq!(both.anomalies, [("predicate write skew (G2)".into(), 1)].into());
        assert_eq!(measure(vec![sample_run(Some(false), 1.0)]), None);
    }
}
