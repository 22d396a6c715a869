//! Executes the runs of a comparison, or those that an interrupted attempt has left.

use anyhow::Result;

use super::measurements::{RunMeasurements, anomaly_of_latest_run};
use super::options::CompareOptions;
use super::results::{ComparisonResults, POWER_PROFILE};
use super::runner::MeasuringRunner;
use super::schedule::{RunTarget, ScheduledRun, describe_expected_duration};
use crate::jobs::ChildRunSpec;
use crate::results::LATEST;
use crate::support::console::stdout;

/// Executes the runs in `queue`, and adds them to `results`. While runs are pending, `publish` gets
/// the results so far before each of them.
///
/// # Errors
/// If a run cannot be started, the disk is full, or `publish` fails.
pub(crate) fn run_comparison(
    options: &CompareOptions,
    mut queue: Vec<ScheduledRun>,
    runner: &mut MeasuringRunner<'_>,
    results: &mut ComparisonResults,
    publish: impl Fn(&ComparisonResults) -> Result<()>,
) -> Result<()> {
    for (name, measured) in runner.recorded() {
        if let Some(index) = queue.iter().position(|run| run.name == *name) {
            record_run(results, runner, &queue.remove(index), measured.clone());
        }
    }
    let mut active: Vec<ScheduledRun> = Vec::new();
    let mut summary = None;
    loop {
        queue.retain(|run| !run.is_needless(results));
        let pending: Vec<&ScheduledRun> = queue.iter().filter(|it| !it.is_spare(results)).collect();
        results.n_pending = (pending.len() + active.len()).max(queue.len().min(1)) as u64;
        let ran = results.account().ran;
        stdout::print_note(&match summary {
            Some(summary) => format!("{ran:>3} of {}  {summary}", ran + results.n_pending),
            None => describe_expected_duration(&pending, options.jobs),
        });
        if results.n_pending == 0 {
            return Ok(());
        }
        publish(results)?;
        while let Some(index) = next_to_start(&queue, &active, results)
            && active.len() < options.jobs
        {
            let args = queue[index].options.to_args().into_iter().chain(options.live_args.clone());
            let spec =
                ChildRunSpec { args: args.map(Into::into).collect(), ..ChildRunSpec::default() };
            if !runner.start(&queue[index].name, spec)? {
                break;
            }
            active.push(queue.remove(index));
        }
        let complete = |name: &str, measured: &mut RunMeasurements| {
            let Some(run) = active.iter().find(|run| run.name == name) else { return };
            let out = options.out.join(name);
            // While Squall keeps all nodes off, no store can serve.
            let is_dark = matches!(run.target, RunTarget::Cell(at) if results.cells[at].faults == POWER_PROFILE);
            measured.untimed |= run.is_shared || is_dark;
            measured.folder = options.keep_runs.then(|| out.join(LATEST).display().to_string());
            let has_anomalies = match run.target {
                RunTarget::Cell(index) => {
                    options.compares_settings || results.cells[index].power.is_some()
                }
                target => matches!(target, RunTarget::Survey(_)),
            };
            measured.anomaly = has_anomalies.then(|| anomaly_of_latest_run(&out)).flatten();
        };
        let Some((name, measured)) = runner.wait(complete)? else { return Ok(()) };
        let index = active.iter().position(|run| run.name == name).expect("the run was started");
        summary = Some(record_run(results, runner, &active.remove(index), measured));
    }
}

/// Adds a run to `results`, removes its directory unless they need it, and returns its summary.
fn record_run(
    results: &mut ComparisonResults,
    runner: &MeasuringRunner<'_>,
    run: &ScheduledRun,
    measured: RunMeasurements,
) -> String {
    let recorded = results.record_run(run.target, measured, &runner.dir(&run.name));
    if !recorded.is_needed {
        runner.remove(&run.name);
    }
    recorded.summary
}

/// Returns the index of the first run in `queue` that may start beside the `active` ones.
fn next_to_start(
    queue: &[ScheduledRun],
    active: &[ScheduledRun],
    results: &ComparisonResults,
) -> Option<usize> {
    queue.iter().position(|run| {
        active
            .iter()
            .all(|other| run.is_shared && other.is_shared && !run.depends_on(other, results))
    })
}
