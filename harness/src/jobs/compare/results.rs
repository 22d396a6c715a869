//! Collects the measurements of a comparison: one cell for each configuration and fault profile.

use std::path::Path;

use anyhow::Result;
use serde::Serialize;

use super::cell::{ComparisonCell, MetricRange, PowerClaim, by_configuration};
use super::combinations::SettingCombination;
use super::isolation::isolation_survey;
use super::options::{CompareOptions, ComparedConfiguration};
use super::predict;
use super::schedule::RunTarget;
use super::theory::{ScalingLawParameters, ScalingPoint};
use crate::jobs::JobAccount;
use crate::jobs::measure::RunMeasurements;
use crate::plan::options::run_options::RunOptions;
use crate::results::LATEST;
use crate::stores::SystemPlan;

/// The faults of the rows with power failures. All nodes fail at once, so that no replica can hide a
/// missing fsync.
pub(super) const POWER_PROFILE: &str = "all-down";

/// The throughput and latency of one system configuration as the number of clients grows.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct ClientScalingSeries {
    pub(crate) setting: String,
    /// One measurement per run.
    pub(crate) points: Vec<ScalingPoint>,
    /// Scaling laws, such as Amdahl's and the Universal Scalability Law, fitted to `points`. `None`
    /// if too few different numbers of clients were measured.
    pub(crate) fits: Option<ScalingLawParameters>,
}

/// All measurements of a comparison.
#[derive(Debug, Clone, Default)]
pub(crate) struct ComparisonResults {
    /// The cells of the comparison table, ordered by system configuration and then by fault
    /// profile.
    pub(crate) cells: Vec<ComparisonCell>,
    /// The additional runs of the `sql` workload at each isolation level.
    pub(super) survey: Vec<ComparisonCell>,
    pub(crate) scaling: Vec<ClientScalingSeries>,
    /// Why a configuration has no row with power failures.
    pub(super) why_no_power: Option<String>,
    /// The runs of `survey` and `scaling`.
    pub(super) other_runs: JobAccount,
    /// The number of runs that the comparison still needs.
    pub(super) n_pending: u64,
}

/// The result of one run of a comparison.
pub(super) struct RecordedComparisonRun {
    /// One line for the progress display.
    pub(super) summary: String,
    /// Whether the reports refer to the run's directory.
    pub(super) is_needed: bool,
}

impl ComparisonResults {
    /// Creates empty results: one table cell per setting and fault profile, and one scaling series
    /// per setting if client counts were given.
    ///
    /// # Errors
    /// If a configuration cannot be run.
    pub(crate) fn new(options: &CompareOptions) -> Result<ComparisonResults> {
        let mut results = ComparisonResults::default();
        for variant in &options.variants {
            for faults in &options.faults {
                let run = options.run_options(variant, faults, 0);
                results.cells.push(empty_cell(options, variant, faults, run)?.0);
            }
            match power_cell(options, variant) {
                Ok(cell) => results.cells.push(cell),
                Err(why) => results.why_no_power = Some(why),
            }
            if !options.client_counts.is_empty() {
                let setting = variant.name.clone();
                results.scaling.push(ClientScalingSeries {
                    setting,
                    points: Vec::new(),
                    fits: None,
                });
            }
        }
        let survey = CompareOptions { compares_settings: true, ..options.clone() };
        for variant in isolation_survey(options)? {
            let run = survey.run_options(&variant, "none", 0);
            results.survey.push(empty_cell(&survey, &variant, "none", run)?.0);
        }
        Ok(results)
    }

    /// Returns the account of the whole comparison.
    pub(crate) fn account(&self) -> JobAccount {
        let parts: Vec<JobAccount> = by_configuration(&self.cells).map(account_of).collect();
        let mut account = JobAccount::combine(&parts);
        account.add_runs(self.other_runs.ran, self.other_runs.conclusive, []);
        account.planned = Some(account.ran + self.n_pending);
        account.interrupted = self.n_pending > 0;
        account
    }

    /// Adds a finished run's measurements to the results, and returns a one-line summary.
    ///
    /// Deletes the run's directory, unless the user asked to keep all runs or it is the first run
    /// with a violation or an anomaly in its table cell.
    pub(super) fn record_run(
        &mut self,
        target: RunTarget,
        measured: RunMeasurements,
        out: &Path,
    ) -> RecordedComparisonRun {
        if !matches!(target, RunTarget::Cell(_)) {
            measured.add_to(&mut self.other_runs);
        }
        let is_kept = measured.folder.is_some();
        let (summary, is_example) = match target {
            RunTarget::Cell(index) => record_in_cell(&mut self.cells[index], measured, out),
            RunTarget::Survey(index) => record_in_cell(&mut self.survey[index], measured, out),
            RunTarget::Scaling(index, clients) => {
                (self.scaling[index].record_run(clients, measured), false)
            }
        };
        RecordedComparisonRun { summary, is_needed: is_kept || is_example }
    }
}

/// Returns the account of the runs in `cells`.
pub(super) fn account_of<'a>(cells: impl IntoIterator<Item = &'a ComparisonCell>) -> JobAccount {
    let mut account = JobAccount::default();
    cells.into_iter().flat_map(|cell| &cell.runs).for_each(|run| run.add_to(&mut account));
    account
}

fn empty_cell(
    options: &CompareOptions,
    variant: &ComparedConfiguration,
    faults: &str,
    run: RunOptions,
) -> Result<(ComparisonCell, SystemPlan)> {
    let plan = run.to_plan()?;
    let cell = ComparisonCell {
        setting: variant.name.clone(),
        faults: faults.into(),
        power: None,
        options: run,
        theory: predict(&plan.system),
        combination: SettingCombination::from_plan(&plan).filter(|_| options.compares_settings),
        runs: Vec::new(),
        example: None,
        trouble: None,
    };
    Ok((cell, plan.system))
}

/// Returns the row of `variant` with power failures, or why it has none.
fn power_cell(
    options: &CompareOptions,
    variant: &ComparedConfiguration,
) -> Result<ComparisonCell, String> {
    let mut run = options.run_options(variant, POWER_PROFILE, 0);
    run.test.time = Some(options.power_time_ms.clone()?);
    let (cell, system) = empty_cell(options, variant, POWER_PROFILE, run).map_err(|error| {
        let error = format!("{error:#}");
        error.split_once("these faults: ").map_or(error.clone(), |(_, why)| why.to_owned())
    })?;
    let power = if system.settings().claims_to_survive("power") {
        PowerClaim::Claimed
    } else {
        PowerClaim::Unclaimed
    };
    Ok(ComparisonCell { power: Some(power), ..cell })
}

/// Adds a run to `cell`. Returns a summary, and whether the run has become the cell's example.
fn record_in_cell(
    cell: &mut ComparisonCell,
    mut measured: RunMeasurements,
    out: &Path,
) -> (String, bool) {
    if measured.violated == Some(true) && !cell.is_claimed() {
        (measured.violated, measured.unclaimed_violation) = (Some(false), true);
    }
    let summary = match (measured.violated, &measured.reason) {
        (Some(true), _) => "violation found".to_owned(),
        _ if measured.unclaimed_violation => "an anomaly, but `survives` omits `power`".to_owned(),
        (Some(false), _) if measured.anomaly.is_some() => {
            "valid, with allowed anomalies".to_owned()
        }
        (Some(false), _) => "valid".to_owned(),
        (None, Some(reason)) if !reason.is_empty() => {
            let output = measured.unstarted.iter().map(|it| format!("; its last output: {it}"));
            let reason = reason.clone() + &String::from_iter(output);
            cell.trouble.get_or_insert(reason.clone());
            format!("inconclusive: {reason}")
        }
        (None, _) => "inconclusive".to_owned(),
    };
    let is_first_violation =
        measured.violated == Some(true) && cell.count_violating_and_conclusive_runs().0 == 0;
    let is_example = is_first_violation || (measured.anomaly.is_some() && cell.example.is_none());
    if is_example {
        cell.example = Some(out.join(LATEST).display().to_string());
    }
    cell.runs.push(measured);
    (format!("{}, {}: {summary}", cell.setting, cell.faults_label()), is_example)
}

impl ClientScalingSeries {
    /// Adds a run with this many `clients`, and returns a one-line summary.
    fn record_run(&mut self, clients: u32, measured: RunMeasurements) -> String {
        let latencies = [measured.read, measured.write];
        let means: Vec<f64> = latencies.iter().flatten().map(|latency| latency.mean_ms).collect();
        let mean_ms = means.iter().sum::<f64>() / means.len() as f64;
        let Some(per_second) =
            measured.per_second.filter(|_| !means.is_empty() && !measured.untimed)
        else {
            let reason = measured.reason.unwrap_or_default();
            return format!(
                "{}, {clients} clients: no throughput was measured {reason}",
                self.setting
            );
        };
        self.points.push(ScalingPoint { clients, per_second, mean_ms });
        self.fits = ScalingLawParameters::from_points(&self.points);
        format!("{}, {clients} clients: {per_second:.0} ops/s", self.setting)
    }

    /// Returns the ranges of throughput and mean latency over the runs with this many clients.
    pub(crate) fn throughput_and_latency_ranges(
        &self,
        n_clients: u32,
    ) -> Option<(MetricRange, MetricRange)> {
        let range = |metric: fn(&ScalingPoint) -> f64| {
            MetricRange::from_values(
                self.points.iter().filter(|it| it.clients == n_clients).map(metric).collect(),
            )
        };
        Some((range(|point| point.per_second)?, range(|point| point.mean_ms)?))
    }

    /// Returns the distinct client counts, ascending.
    pub(crate) fn client_counts(&self) -> Vec<u32> {
        let mut loads: Vec<u32> = self.points.iter().map(|point| point.clients).collect();
        loads.sort_unstable();
        loads.dedup();
        loads
    }
}
