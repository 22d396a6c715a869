//! Executes the runs of a comparison, or those that an interrupted attempt has left.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;

use super::options::CompareOptions;
use super::results::{ComparisonResults, POWER_PROFILE};
use super::schedule::{RunTarget, ScheduledRun, describe_expected_duration};
use crate::jobs::drive::{ChildRunSpec, FinishedRun, Job, JobDriver, JobStop, RunRequest};
use crate::jobs::measure::{RunMeasurements, anomaly_of_latest_run, measure_latest_run};
use crate::results::{LATEST, OutputFolder};
use crate::support::console::stdout;

/// Executes the runs in `queue`, and adds them to `results`. While runs are pending, `publish` gets
/// the results so far before each of them.
///
/// # Errors
/// If a run cannot be started, the disk is full, a running cluster is unhealthy, or `publish` fails.
pub(crate) fn run_comparison(
    options: &CompareOptions,
    mut queue: Vec<ScheduledRun>,
    driver: &mut JobDriver,
    folder: &OutputFolder,
    results: &mut ComparisonResults,
    publish: &dyn Fn(&ComparisonResults) -> Result<()>,
) -> Result<()> {
    // The runs of an earlier attempt come first, in the order in which they ended.
    let position = |run: &ScheduledRun| driver.journal()?.position_of(&run.name);
    queue.sort_by_key(|run| position(run).unwrap_or(usize::MAX));
    let recorded = queue.iter().filter(|run| position(run).is_some());
    let recorded = recorded.map(|run| run.name.clone()).collect();
    let active = Vec::new();
    let mut job = ComparisonJob { options, folder, results, publish, queue, active, recorded };
    if job.recorded.is_empty() {
        job.report_state(None)?;
    }
    driver.drive(&mut job)?;
    if let Some(JobStop::Unhealthy(_)) = driver.stop()
        && job.results.n_pending > 0
    {
        anyhow::bail!("the comparison is incomplete, as the running cluster may not be healthy");
    }
    Ok(())
}

struct ComparisonJob<'a> {
    options: &'a CompareOptions,
    folder: &'a OutputFolder,
    results: &'a mut ComparisonResults,
    publish: &'a dyn Fn(&ComparisonResults) -> Result<()>,
    queue: Vec<ScheduledRun>,
    /// The runs that have left the queue, and have no result.
    active: Vec<ScheduledRun>,
    /// The names of the runs that an earlier attempt made, and that are not in `results` yet.
    recorded: BTreeSet<String>,
}

impl Job for ComparisonJob<'_> {
    /// The name of the run's directory.
    type Tag = String;

    fn next(&mut self, _active: &[&String]) -> Result<Option<(String, RunRequest)>> {
        let Some(index) = self.queue.iter().position(|run| self.can_start(run)) else {
            return Ok(None);
        };
        let run = self.queue.remove(index);
        let args = run.options.to_args().into_iter().chain(self.options.live_args.clone());
        let measure =
            if self.needs_anomaly(&run) { measure_with_anomaly } else { measure_latest_run };
        let out = self.folder.root().join(&run.name);
        let request = RunRequest::new(out, ChildRunSpec::from_args(args)).measured_by(measure);
        let name = run.name.clone();
        self.active.push(run);
        Ok(Some((name, request)))
    }

    fn record(&mut self, name: String, finished: FinishedRun) -> Result<()> {
        let index = self.active.iter().position(|run| run.name == name).expect("a started run");
        let run = self.active.remove(index);
        let mut measured = finished.measurements.unwrap_or_default();
        // While Squall keeps all nodes off, no store can serve.
        let is_dark = matches!(run.target, RunTarget::Cell(index) if self.results.cells[index].faults == POWER_PROFILE);
        measured.untimed |= run.is_shared || is_dark;
        if self.options.keep_runs {
            measured.folder = Some(finished.out.join(LATEST).display().to_string());
        }
        let recorded = self.results.record_run(run.target, measured, &finished.out);
        if !recorded.is_needed {
            self.folder.remove(&name);
        }
        if !self.recorded.remove(&name) {
            self.report_state(Some(&recorded.summary))
        } else if self.recorded.is_empty() {
            self.report_state(None)
        } else {
            Ok(())
        }
    }
}

impl ComparisonJob<'_> {
    /// Returns whether `run` may start beside the active ones.
    fn can_start(&self, run: &ScheduledRun) -> bool {
        self.active
            .iter()
            .all(|other| run.is_shared && other.is_shared && !run.depends_on(other, self.results))
    }

    fn needs_anomaly(&self, run: &ScheduledRun) -> bool {
        match run.target {
            RunTarget::Cell(index) => {
                self.options.compares_settings || self.results.cells[index].power.is_some()
            }
            RunTarget::Survey(_) => true,
            RunTarget::Scaling(..) => false,
        }
    }

    /// Drops the runs that have become needless, and prints the `summary` of the last run, or else
    /// how long the others will take.
    fn report_state(&mut self, summary: Option<&str>) -> Result<()> {
        let results = &mut *self.results;
        self.queue.retain(|run| !run.is_needless(results));
        let pending = Vec::from_iter(self.queue.iter().filter(|run| !run.is_spare(results)));
        results.n_pending = (pending.len() + self.active.len()).max(self.queue.len().min(1)) as u64;
        let ran = results.account().ran;
        stdout::print_note(&match summary {
            Some(summary) => format!("{ran:>3} of {}  {summary}", ran + results.n_pending),
            None => describe_expected_duration(&pending, self.options.jobs),
        });
        if results.n_pending > 0 { (self.publish)(results) } else { Ok(()) }
    }
}

fn measure_with_anomaly(out: &Path) -> RunMeasurements {
    RunMeasurements { anomaly: anomaly_of_latest_run(out), ..measure_latest_run(out) }
}
