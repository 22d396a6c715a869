//! Executes the runs of a comparison: every setting under every fault profile, one run at a time.

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::Serialize;

use super::cell::{ComparisonCell, MetricRange};
use super::combinations::SettingCombination;
use super::isolation::MeasuredIsolation;
use super::measurements::{RunMeasurements, anomaly_of_latest_run, measure_latest_run};
use super::predict;
use super::theory::{ScalingLawParameters, ScalingPoint};
use crate::campaign::{ChildRunSpec, RunPool};
use crate::options::plan::is_cluster_file;
use crate::options::run_options::RunOptions;
use crate::report::stdout;
use crate::results::{LATEST, RunDirectory};
use crate::seed::generator;
use crate::seed::seed_for_run;
use crate::seed::shuffle;

/// A configuration of the system under test, to be measured against others by `squall compare`.
#[derive(Debug, Clone)]
pub(crate) struct ComparedConfiguration {
    /// The configuration's name in reports.
    pub(crate) name: String,
    pub(crate) run: RunOptions,
}

/// The system configurations, faults and run parameters of a comparison.
#[derive(Debug, Clone)]
pub(crate) struct CompareOptions {
    pub(crate) variants: Vec<ComparedConfiguration>,
    /// Fault profiles, in the syntax of `--faults`.
    pub(crate) faults: Vec<String>,
    /// Whether the user has named no faults.
    pub(crate) has_default_faults: bool,
    /// Numbers of clients at which to measure throughput. Each configuration gets an extra run per
    /// number, without faults or a rate limit.
    pub(crate) client_counts: Vec<u32>,
    pub(crate) time_ms: u64,
    /// The length of runs without faults.
    pub(crate) calm_time_ms: u64,
    /// Whether all configurations are cluster files, of which some have `[settings]`.
    pub(crate) compares_settings: bool,
    pub(crate) repetitions: u32,
    pub(crate) seed: u64,
    pub(crate) out: PathBuf,
    /// Whether to keep the directory of every run.
    pub(crate) keep_runs: bool,
    /// `--live` and its options if the configurations are running clusters, and otherwise nothing.
    pub(crate) live_args: Vec<String>,
}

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
    pub(crate) scaling: Vec<ClientScalingSeries>,
    /// The isolation that each configuration gave in runs of the `sql` workload.
    pub(crate) isolation: Vec<MeasuredIsolation>,
    /// Why the isolation of other configurations could not be measured.
    pub(crate) unmeasured_isolation: Vec<String>,
    /// Whether the user interrupted the comparison.
    pub(crate) interrupted: bool,
}

/// Number of clients that share a key in the runs that measure how throughput scales.
const CLIENTS_PER_KEY: u32 = 5;

/// Identifies one run to execute. A comparison executes each of them once per repetition.
#[derive(Debug, Clone, Copy)]
enum ComparisonRun {
    /// A run whose results go into the comparison table, in the cell with this index.
    Cell(usize),
    /// A run that measures throughput, given as (index of the configuration, number of clients).
    Scaling(usize, u32),
}

/// Executes all runs of a comparison, and adds them to the empty `results`.
///
/// # Errors
/// If a setting cannot be run or its directory cannot be written.
pub(crate) fn run_comparison(
    options: &CompareOptions,
    mut results: ComparisonResults,
) -> Result<ComparisonResults> {
    let loads = |index| {
        options.client_counts.iter().map(move |clients| ComparisonRun::Scaling(index, *clients))
    };
    let jobs: Vec<ComparisonRun> = (0..results.cells.len())
        .map(ComparisonRun::Cell)
        .chain((0..results.scaling.len()).flat_map(loads))
        .collect();
    let mut pool = RunPool::new()?;
    let total = jobs.len() * options.repetitions as usize;
    for repetition in 0..options.repetitions {
        let mut order = jobs.clone();
        shuffle(
            &mut order,
            &mut generator(options.seed.wrapping_add(repetition.into()), "compare"),
        );
        for (index, job) in order.into_iter().enumerate() {
            let number = repetition as usize * jobs.len() + index + 1;
            let out = options.out.join(format!("run-{number}"));
            let args = job.run_options(options, repetition).to_args();
            let args = args.into_iter().chain(options.live_args.clone()).map(Into::into).collect();
            pool.spawn((), out.clone(), ChildRunSpec { args, ..ChildRunSpec::default() })?;
            if pool.wait_next()?.is_some_and(|done| done.interrupted) {
                results.interrupted = true;
                return Ok(results);
            }
            let mut measured = measure_latest_run(&out);
            measured.folder = options.keep_runs.then(|| out.join(LATEST).display().to_string());
            measured.anomaly =
                options.compares_settings.then(|| anomaly_of_latest_run(&out)).flatten();
            let summary = results.record_run(job, measured, &out);
            stdout::print_note(&format!("{number:>3} of {total}  {summary}"));
        }
    }
    for scaling in &mut results.scaling {
        scaling.fits = ScalingLawParameters::from_points(&scaling.points);
    }
    Ok(results)
}

impl ComparisonResults {
    /// Creates empty results: one table cell per setting and fault profile, and one scaling series
    /// per setting if client counts were given.
    pub(crate) fn new(options: &CompareOptions) -> Result<ComparisonResults> {
        let mut results = ComparisonResults::default();
        for variant in &options.variants {
            for faults in &options.faults {
                let plan = options.run_options(variant, faults, 0).to_plan()?;
                results.cells.push(ComparisonCell {
                    setting: variant.name.clone(),
                    faults: faults.clone(),
                    theory: predict(&plan.system),
                    combination: SettingCombination::from_plan(&plan)
                        .filter(|_| options.compares_settings),
                    runs: Vec::new(),
                    example: None,
                    trouble: None,
                });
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
        Ok(results)
    }

    /// Adds a finished run's measurements to the results, and returns a one-line summary.
    ///
    /// Deletes the run's directory, unless the user asked to keep all runs or it is the first run
    /// with a violation or an anomaly in its table cell.
    fn record_run(&mut self, job: ComparisonRun, measured: RunMeasurements, out: &Path) -> String {
        let index = match job {
            ComparisonRun::Cell(index) => index,
            ComparisonRun::Scaling(index, clients) => {
                if measured.folder.is_none() {
                    RunDirectory::remove_all_unless_needed(out);
                }
                let latencies = [measured.read, measured.write];
                let means: Vec<f64> =
                    latencies.iter().flatten().map(|latency| latency.mean_ms).collect();
                let mean_ms = means.iter().sum::<f64>() / means.len() as f64;
                let scaling = &mut self.scaling[index];
                let Some(per_second) = measured.per_second.filter(|_| !means.is_empty()) else {
                    let reason = measured.reason.unwrap_or_default();
                    return format!(
                        "{}, {clients} clients: no operation succeeded {reason}",
                        scaling.setting
                    );
                };
                scaling.points.push(ScalingPoint { clients, per_second, mean_ms });
                return format!("{}, {clients} clients: {per_second:.0} ops/s", scaling.setting);
            }
        };
        let cell = &mut self.cells[index];
        let summary = match measured.violated {
            Some(true) => "violation found".to_owned(),
            Some(false) if measured.anomaly.is_some() => "valid, with allowed anomalies".to_owned(),
            Some(false) => "valid".to_owned(),
            None => {
                let reason = measured.reason.clone().unwrap_or_default();
                cell.trouble =
                    cell.trouble.take().or(Some(reason.clone()).filter(|it| !it.is_empty()));
                if reason.is_empty() {
                    "inconclusive".into()
                } else {
                    format!("inconclusive: {reason}")
                }
            }
        };
        let is_first_violation =
            measured.violated == Some(true) && cell.count_violating_and_conclusive_runs().0 == 0;
        if is_first_violation || (measured.anomaly.is_some() && cell.example.is_none()) {
            cell.example = Some(out.join(LATEST).display().to_string());
        } else if measured.folder.is_none() {
            // Delete runs that are not needed as an example, to save disk space.
            RunDirectory::remove_all_unless_needed(out);
        }
        let summary = format!("{}, {}: {summary}", cell.setting, cell.faults);
        cell.runs.push(measured);
        summary
    }
}

impl ComparisonRun {
    fn run_options(self, options: &CompareOptions, repetition: u32) -> RunOptions {
        match self {
            ComparisonRun::Cell(index) => {
                let (variant, faults) =
                    (index / options.faults.len(), index % options.faults.len());
                options.run_options(&options.variants[variant], &options.faults[faults], repetition)
            }
            ComparisonRun::Scaling(index, clients) => {
                let mut run = options.run_options(&options.variants[index], "none", repetition);
                (run.test.clients, run.test.rate) = (Some(clients), Some(0));
                run.test.clients_per_key = Some(clients.min(CLIENTS_PER_KEY));
                run
            }
        }
    }
}

impl CompareOptions {
    /// Returns the length of a run with `faults`.
    pub(crate) fn run_time_ms(&self, faults: &str) -> u64 {
        if faults == "none" { self.calm_time_ms } else { self.time_ms }
    }

    /// Returns how long the slowest configuration would run by default, without `--time`.
    ///
    /// Only cluster files with settings, or with a restart or failover time, count; without any,
    /// the result is 0. Invalid configurations are skipped here and reported when they run.
    pub(crate) fn longest_default_duration_ms(&self) -> u64 {
        let default_ms = |variant: &ComparedConfiguration, faults: &String| {
            let mut run = self.run_options(variant, faults, 0);
            run.test.time = None;
            let plan = run.to_plan().ok().filter(|plan| !plan.schedule.is_empty())?;
            let counts =
                self.compares_settings || plan.system.settings().recovery_times().is_some();
            counts.then(|| plan.timing.total_ms())
        };
        let variant_times =
            |variant| self.faults.iter().filter_map(move |it| default_ms(variant, it));
        self.variants.iter().flat_map(variant_times).max().unwrap_or(0)
    }

    /// Returns the options of one run. The seed depends on `repetition` but not on `variant`, so
    /// that every configuration faces the same operations and faults.
    pub(crate) fn run_options(
        &self,
        variant: &ComparedConfiguration,
        faults: &str,
        repetition: u32,
    ) -> RunOptions {
        let mut own = RunOptions::default();
        // Faults that are left unnamed include those that the store `survives`.
        let is_default = self.has_default_faults
            && variant
                .run
                .planner()
                .is_ok_and(|it| it.faults_spec() == faults && it.named_faults().is_none());
        own.test.faults = (!is_default).then(|| faults.into());
        own.test.time = Some(self.run_time_ms(faults));
        own.test.seed = Some(seed_for_run(self.seed, repetition.into()));
        let mut run = own.or(&variant.run);
        // Default to the register workload, which the theory covers. A cluster file selects its own.
        if !is_cluster_file(run.test.system_name()) {
            run.test.workload.get_or_insert("register".into());
        }
        run
    }
}

impl ClientScalingSeries {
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
