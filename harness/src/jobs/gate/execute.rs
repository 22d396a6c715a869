//! Runs the checks of a release gate one after another, or the runs that an interrupted gate has left.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;

use super::evaluate::GateCheckMeasurements;
use super::file::{ExpectedVerdict, GateCheck, GateFile, TestedVersion};
use super::result::GateCheckResult;
use super::upgrade::rules_out_full_stop;
use crate::jobs::drive::{
    ChildRunSpec, JobDriver, JobKind, JobStop, JobTerms, RunRequest, RunTime, expected_duration,
    time_after,
};
use crate::jobs::live::live_run_args;
use crate::jobs::measure::{RunMeasurements, measure_latest_run};
use crate::plan::RunTiming;
use crate::plan::upgrade::UpgradeVariant;
use crate::results::{LATEST, OutputFolder};
use crate::stores::cluster_file::CONCURRENT_KILLS;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;
use crate::support::files;

/// What a gate's checks are run for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GatePurpose {
    /// To decide whether a version may ship.
    Release,
    /// To show a published bug. Every check keeps a run, and none is announced as passed.
    Demo,
}

/// What the runs of all checks share.
pub(crate) struct GateRunner<'a> {
    pub(crate) gate: &'a GateFile,
    pub(crate) seed: u64,
    pub(crate) purpose: GatePurpose,
    pub(crate) driver: &'a mut JobDriver,
    pub(crate) folder: &'a OutputFolder,
    /// Gets the results so far before each run.
    pub(crate) publish: &'a dyn Fn(&[GateCheckResult]) -> Result<()>,
}

/// Identifies one run of a gate. All numbers begin at 0.
#[derive(Clone, Copy)]
struct GateRunId {
    check_index: usize,
    number: u32,
    version: TestedVersion,
}

impl GateRunId {
    /// Returns a name such as `1/3-new`.
    fn dir_name(self) -> String {
        let check = check_dir_name(self.check_index);
        format!("{check}/{}-{:?}", self.number + 1, self.version).to_lowercase()
    }
}

fn check_dir_name(index: usize) -> String {
    (index + 1).to_string()
}

impl GateFile {
    /// Returns the names of the directories for the runs of the checks.
    pub(crate) fn dir_names(&self) -> Vec<String> {
        (0..self.checks.len()).map(check_dir_name).collect()
    }

    /// Returns the terms for the gate's runs. Its budget counts from now.
    pub(crate) fn job_terms(&self, seed: u64) -> JobTerms {
        let (n_runs, load_ms) = self.count_runs_and_load_ms(seed);
        // A budget too long for a `Duration` counts as unlimited.
        let budget = self
            .budget_minutes
            .and_then(|minutes| Duration::try_from_secs_f64(minutes.max(0.0) * 60.0).ok());
        JobTerms {
            last_start: budget.and_then(time_after),
            ..JobTerms::new(JobKind::Comparison, RunTime::from_total(n_runs, load_ms))
        }
    }

    pub(crate) fn describe_expected_duration(&self, seed: u64) -> String {
        let (n_runs, load_ms) = self.count_runs_and_load_ms(seed);
        let time = expected_duration(n_runs, load_ms);
        format!("expected duration: {time} for {}", plural(n_runs, "run"))
    }

    /// A run whose plan cannot be generated counts with the default duration.
    fn count_runs_and_load_ms(&self, seed: u64) -> (u64, u64) {
        let mut n_runs = 0;
        let mut load_ms = 0;
        for check in &self.checks {
            let runs =
                u64::from(check.n_runs()) * (1 + u64::from(check.old_version_program().is_some()));
            let n_variants = check.variants().len().max(1) as u32;
            let of_run = |number| {
                let plan = check.for_run(number).run_options(seed, TestedVersion::New).to_plan();
                plan.map_or(RunTiming::default().total_ms(), |plan| plan.expected_ms())
            };
            n_runs += runs;
            load_ms += runs * (0..n_variants).map(of_run).sum::<u64>() / u64::from(n_variants);
        }
        (n_runs, load_ms)
    }
}

impl GateRunner<'_> {
    /// Returns one result per check, and the error that has stopped the gate, such as a full disk.
    pub(crate) fn run_checks(&mut self) -> (Vec<GateCheckResult>, Result<()>) {
        let checks = &self.gate.checks;
        let seed = self.seed;
        let mut results =
            Vec::from_iter(checks.iter().map(|it| GateCheckResult::pending(it, seed)));
        for (index, check) in checks.iter().enumerate() {
            stdout::print_note(&format!("check {} of {}: {}", index + 1, checks.len(), check.name));
            let mut runs = GateCheckMeasurements { is_interrupted: true, ..Default::default() };
            let ended = self.execute_runs(index, &mut runs, &mut results);
            let result = &mut results[index];
            result.update(check, &runs);
            if runs.is_interrupted {
                if let Err(error) = &ended {
                    for result in &mut results {
                        result.halt(error);
                    }
                }
                return (results, ended);
            }
            let conclusive = || runs.new.iter().filter(|run| run.violated.is_some());
            let took_effect = |kind: &str| match kind {
                CONCURRENT_KILLS => conclusive().any(|run| run.had_concurrent_kills),
                kind => conclusive().any(|run| run.effective_faults.contains_key(kind)),
            };
            let untested =
                check.describe_untested_claims(seed, runs.new.len() as u32, Some(&took_effect));
            result.caveats.splice(
                ..0,
                check.describe_omitted_variants(runs.has_no_full_stop).into_iter().chain(untested),
            );
            if self.purpose == GatePurpose::Release {
                let outcome = format!("{:?}", result.outcome).to_lowercase();
                stdout::print_note(&format!("{outcome}: {}", check.name));
            }
        }
        (results, Ok(()))
    }

    /// Adds the runs of one check to `runs`, which stay marked as interrupted unless the check gets
    /// all that it needs, or the budget ends.
    fn execute_runs(
        &mut self,
        check_index: usize,
        runs: &mut GateCheckMeasurements,
        results: &mut [GateCheckResult],
    ) -> Result<()> {
        let check = &self.gate.checks[check_index];
        let mut versions = vec![TestedVersion::New];
        versions.extend(check.old_version_program().map(|_| TestedVersion::Old));
        // A version that fails to start gets a second attempt.
        'runs: for number in 0..check.n_runs().max(2) {
            if number == check.n_runs() && runs.new.iter().any(|run| run.unstarted.is_none()) {
                break;
            }
            let is_full_stop = check.variant_of_run(number) == Some(UpgradeVariant::FullStop);
            if is_full_stop {
                versions.sort_by_key(|version| *version == TestedVersion::New);
            }
            for &version in &versions {
                if is_full_stop && runs.has_no_full_stop {
                    break;
                }
                let id = GateRunId { check_index, number, version };
                let Some(measured) = self.execute_run(id, runs, results)? else {
                    if self.driver.stop() != Some(&JobStop::OutOfTime) {
                        return Ok(());
                    }
                    runs.timed_out_after = Some(number);
                    break 'runs;
                };
                self.record_run(id, measured, runs);
                if let Some(JobStop::Unhealthy(why)) = self.driver.stop() {
                    let run = self.latest_run(id);
                    anyhow::bail!(
                        "the running cluster may not be healthy{why}; see {}",
                        run.display()
                    );
                }
            }
            // Interleave the versions and alternate their order, to cancel drift in machine speed.
            versions.reverse();
            // One detection of an expected bug is enough.
            let is_found = check.expect == ExpectedVerdict::Invalid && runs.has_violation();
            if is_found || runs.has_repeated_start_failure() {
                break;
            }
        }
        let dir = check_dir_name(check_index);
        if files::names_in(&self.folder.root().join(&dir)).is_empty() {
            self.folder.remove(&dir);
        }
        runs.is_interrupted = false;
        Ok(())
    }

    fn latest_run(&self, id: GateRunId) -> PathBuf {
        self.folder.root().join(id.dir_name()).join(LATEST)
    }

    /// Adds a run to those of its check, and removes its directory unless it is an example.
    fn record_run(
        &self,
        id: GateRunId,
        measured: RunMeasurements,
        runs: &mut GateCheckMeasurements,
    ) {
        let check = &self.gate.checks[id.check_index];
        let latest = self.latest_run(id);
        runs.n_repeated += measured.details.n_retries;
        // A check with no other variant keeps this control, and so is inconclusive.
        let is_optional = check.variant_of_run(id.number) == Some(UpgradeVariant::FullStop)
            && id.version == TestedVersion::Old
            && check.variants().len() > 1;
        if is_optional && rules_out_full_stop(&measured) {
            runs.has_no_full_stop = true;
        } else {
            runs.record_run(id.version, measured, &latest);
        }
        let is_last = id.number + 1 == check.n_runs() && id.version == TestedVersion::New;
        let is_shown_by_demo = self.purpose == GatePurpose::Demo && is_last;
        if is_shown_by_demo && runs.examples.is_empty() && latest.exists() {
            runs.examples.push(latest.clone());
        }
        let is_unhealthy = matches!(self.driver.stop(), Some(JobStop::Unhealthy(_)));
        if !runs.examples.contains(&latest) && !is_unhealthy {
            self.folder.remove(&id.dir_name());
        }
    }

    /// Executes and measures one run, unless the gate made it before it resumed. Returns `None` if
    /// the driver stopped before the run had a result.
    fn execute_run(
        &mut self,
        id: GateRunId,
        runs: &GateCheckMeasurements,
        results: &mut [GateCheckResult],
    ) -> Result<Option<RunMeasurements>> {
        let check = &self.gate.checks[id.check_index];
        let name = id.dir_name();
        let is_new = self.driver.journal().is_none_or(|it| it.position_of(&name).is_none());
        let label = self.label_of(id);
        if is_new {
            results[id.check_index].update(check, runs);
            (self.publish)(results)?;
            if self.driver.poll_stop()? {
                return Ok(None);
            }
            print_line(&label, Duration::ZERO, &self.describe_start(id));
        }
        let request = RunRequest::new(self.folder.root().join(name), self.spec_of(id, runs))
            .with_retries(runs.repetitions_left(check.n_runs()))
            .measured_by(measure_latest_run);
        let Some(run) = self.driver.run_one(request)? else { return Ok(None) };
        if is_new && let Some(measured) = &run.measurements {
            print_line(&label, run.elapsed, &describe_verdict(measured));
        }
        Ok(run.measurements)
    }

    fn spec_of(&self, id: GateRunId, runs: &GateCheckMeasurements) -> ChildRunSpec {
        let check = &self.gate.checks[id.check_index];
        let seed = check.seed_of_run(self.seed, id.number);
        let live_args = live_run_args(&check.live_args, runs.has_violation());
        let mut run = check.for_run(id.number).run_options(seed, id.version);
        // Continuing after the violation wastes time, unless the check has limits to measure.
        run.mode.stop_on_violation =
            check.expect == ExpectedVerdict::Invalid && !check.has_limits() && live_args.is_empty();
        let mut args = run.to_args();
        // Another build of Squall may not have the flag.
        if check.squall.is_none() {
            args.push("--require-operations".into());
            if self.purpose == GatePurpose::Release {
                args.extend(check.flag_requiring_faults_of_plan());
            }
        }
        args.extend(live_args);
        let mut spec =
            ChildRunSpec { squall: check.squall.clone(), ..ChildRunSpec::from_args(args) };
        if id.version == TestedVersion::New {
            spec.programs_dir.clone_from(&check.programs);
        }
        spec
    }

    /// Returns a label such as `run 3 of 10`, which is equally wide for all checks.
    fn label_of(&self, id: GateRunId) -> String {
        let runs_max = self.gate.checks.iter().map(GateCheck::n_runs).max().unwrap_or(0);
        let width = runs_max.to_string().len();
        let n_runs = self.gate.checks[id.check_index].n_runs();
        if id.number < n_runs {
            format!("run {:>width$} of {n_runs:<width$}", id.number + 1)
        } else {
            format!("extra run {}", id.number + 1 - n_runs)
        }
    }

    fn describe_start(&self, id: GateRunId) -> String {
        let check = &self.gate.checks[id.check_index];
        let of_version = if id.version == TestedVersion::Old { "old version, " } else { "" };
        let variant = check.variant_of_run(id.number).map(|it| format!("{it}, "));
        let seed = check.seed_of_run(self.seed, id.number);
        format!("started: {of_version}{}seed {seed}", variant.unwrap_or_default())
    }
}

fn describe_verdict(run: &RunMeasurements) -> String {
    let verdict = match run.violated {
        Some(true) => "violation found",
        Some(false) => "no violation",
        None if run.unstarted.is_some() => "the program did not start",
        None => "inconclusive",
    };
    let reason = run.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("{verdict}{reason}")
}

/// Prints one line about the run that `label` names.
fn print_line(label: &str, elapsed: Duration, state: &str) {
    stdout::print_note(&format!("  {label}  {:>4} s  {state}", elapsed.as_secs()));
}
