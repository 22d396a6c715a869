//! Decides which runs a comparison needs, in which order, and which of them may share the machine.

use super::cell::ComparisonCell;
use super::conclusion::ComparisonGoal;
use super::options::CompareOptions;
use super::results::ComparisonResults;
use crate::jobs::drive::{RunTime, expected_duration};
use crate::plan::options::plan::is_cluster_file;
use crate::plan::options::run_options::RunOptions;
use crate::support::console::formatting::plural;
use crate::support::seed::{generator, seed_for_run, shuffle};

/// Number of clients that share a key in the runs that measure how throughput scales.
const CLIENTS_PER_KEY: u32 = 5;

/// Where the measurements of a run go.
#[derive(Debug, Clone, Copy)]
pub(super) enum RunTarget {
    /// The cell of the comparison table with this index.
    Cell(usize),
    /// The cell of the isolation survey with this index.
    Survey(usize),
    /// A throughput series, given as (index of the configuration, number of clients).
    Scaling(usize, u32),
}

/// One run of a comparison.
pub(crate) struct ScheduledRun {
    /// The name of the run's directory.
    pub(crate) name: String,
    pub(super) target: RunTarget,
    pub(super) options: RunOptions,
    /// Whether the run measures neither latency nor outages, and so may share the machine.
    pub(super) is_shared: bool,
    /// Whether the run is a repetition that earlier results can make needless.
    is_optional: bool,
}

/// Returns all runs of a comparison. The first timed run of each row comes first, so that its losses
/// can make repetitions needless.
pub(crate) fn schedule_runs(
    options: &CompareOptions,
    results: &ComparisonResults,
    goal: &ComparisonGoal,
) -> Vec<ScheduledRun> {
    let mut table: Vec<(RunTarget, RunOptions)> = Vec::new();
    table.extend(
        results
            .cells
            .iter()
            .enumerate()
            .map(|(index, it)| (RunTarget::Cell(index), it.options.clone())),
    );
    for (index, variant) in options.variants.iter().enumerate() {
        for &clients in &options.client_counts {
            let mut run = options.run_options(variant, "none", 0);
            (run.test.clients, run.test.rate) = (Some(clients), Some(0));
            run.test.clients_per_key = Some(clients.min(CLIENTS_PER_KEY));
            table.push((RunTarget::Scaling(index, clients), run));
        }
    }
    let survey = results.survey.iter().enumerate();
    let survey = survey.map(|(index, it)| (RunTarget::Survey(index), it.options.clone())).collect();
    let mut runs = Vec::new();
    for (prefix, round) in [("", table), ("isolation/", survey)] {
        for repetition in 0..options.repetitions {
            let mut order = round.clone();
            shuffle(
                &mut order,
                &mut generator(options.seed.wrapping_add(repetition.into()), "compare"),
            );
            for (index, (target, mut run)) in order.into_iter().enumerate() {
                run.test.seed = Some(seed_for_run(options.seed, repetition.into()));
                let is_extra = repetition > 0 && options.has_default_repetitions;
                let (is_shared, is_optional) = match target {
                    RunTarget::Cell(index) if results.cells[index].power.is_some() => {
                        (true, is_extra)
                    }
                    // The theory of a built-in store is compared with all its runs.
                    RunTarget::Cell(index)
                        if is_extra && is_cluster_file(run.test.system_name()) =>
                    {
                        let cell = &results.cells[index];
                        let is_calm = cell.faults == "none";
                        let mut own = results.cells.iter().filter(|it| it.setting == cell.setting);
                        // The runs with faults also test concurrency, so only speed is left to tell.
                        if is_calm
                            && own.any(|it| it.faults != "none" && it.power.is_none())
                            && !goal.compares_speed_of(cell, &results.cells)
                        {
                            continue;
                        }
                        (!is_calm || !goal.compares_speed_of(cell, &results.cells), true)
                    }
                    RunTarget::Survey(_) => (true, false),
                    _ => (false, false),
                };
                let is_shared = is_shared && options.jobs > 1;
                let name = format!("{prefix}run-{}", repetition as usize * round.len() + index + 1);
                let stage = if is_shared { 1 } else { 2 * repetition.min(1) };
                runs.push((
                    stage,
                    ScheduledRun { name, target, options: run, is_shared, is_optional },
                ));
            }
        }
    }
    runs.sort_by_key(|(stage, _)| *stage);
    runs.into_iter().map(|(_, run)| run).collect()
}

impl ScheduledRun {
    /// Returns whether the run can no longer change the conclusion. That is so once its configuration
    /// has lost writes under faults that it claims to survive, and for power failures once one run
    /// was conclusive.
    pub(super) fn is_needless(&self, results: &ComparisonResults) -> bool {
        let RunTarget::Cell(index) = self.target else { return false };
        let own = &results.cells[index];
        let has_lost = |cell: &ComparisonCell| {
            cell.setting == own.setting && cell.is_claimed() && cell.lost_writes() > 0
        };
        let is_settled = own.power.is_some() || results.cells.iter().any(has_lost);
        self.is_optional && is_settled && own.n_conclusive_runs() > 0
    }

    /// Returns whether the run must wait for `earlier`, whose result may make it needless.
    pub(super) fn depends_on(&self, earlier: &ScheduledRun, results: &ComparisonResults) -> bool {
        matches!((self.target, earlier.target), (RunTarget::Cell(own), RunTarget::Cell(other))
            if own == other && self.is_optional && results.cells[own].power.is_some())
    }

    /// Returns whether the run takes place only if an earlier one is inconclusive.
    pub(super) fn is_spare(&self, results: &ComparisonResults) -> bool {
        self.depends_on(self, results)
    }
}

pub(crate) fn mean_run_time(runs: &[ScheduledRun]) -> RunTime {
    let load_ms = runs.iter().filter_map(|run| run.options.test.time).sum();
    RunTime::from_total(runs.len() as u64, load_ms)
}

/// Describes the number of `runs` and their expected total duration.
pub(super) fn describe_expected_duration(runs: &[&ScheduledRun], jobs: usize) -> String {
    let share = |run: &ScheduledRun| if run.is_shared { 1.0 / jobs as f64 } else { 1.0 };
    let load_ms: f64 =
        runs.iter().map(|run| share(run) * run.options.test.time.unwrap_or(0) as f64).sum();
    let time =
        expected_duration(runs.iter().map(|run| share(run)).sum::<f64>() as u64, load_ms as u64);
    let bound = if runs.iter().any(|run| run.is_optional) { "up to " } else { "" };
    let runs = plural(runs.len() as u64, "run");
    format!("{bound}{runs}, which will take about {time}; adjust with `--time` and `--runs`")
}
