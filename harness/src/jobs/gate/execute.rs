//! Runs the checks of a release gate one after another, or the runs that an interrupted gate has left.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::evaluate::GateCheckMeasurements;
use super::file::{ExpectedVerdict, GateCheck, GateFile, TestedVersion};
use super::progress;
use super::result::GateCheckResult;
use super::upgrade::rules_out_full_stop;
use crate::jobs::ChildRunSpec;
use crate::jobs::compare::{MeasuringRunner, RunMeasurements};
use crate::jobs::live::{live_run_args, reason_to_stop};
use crate::plan::upgrade::UpgradeVariant;
use crate::results::LATEST;
use crate::stores::cluster_file::CONCURRENT_KILLS;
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

/// The state that the runs of all checks share.
struct GateExecutor<'a, 'folder> {
    runner: &'a mut MeasuringRunner<'folder>,
    publish: &'a dyn Fn(&[GateCheckResult]) -> Result<()>,
    results: Vec<GateCheckResult>,
    seed: u64,
    purpose: GatePurpose,
    /// The time after which no run starts.
    deadline: Option<Instant>,
    /// The largest number of runs of a check, which sets the width of the progress labels.
    runs_max: u32,
}

/// Identifies one run of a gate. All numbers begin at 0.
#[derive(Clone, Copy)]
struct GateRunId {
    check_index: usize,
    number: u32,
    version: TestedVersion,
    repetition: u32,
}

impl GateRunId {
    /// Returns a name such as `1/3-new`, or `1/3.1-new` for its first repetition.
    fn dir_name(self) -> String {
        let mut name = format!("{}/{}", check_dir_name(self.check_index), self.number + 1);
        if self.repetition > 0 {
            name += &format!(".{}", self.repetition);
        }
        format!("{name}-{:?}", self.version).to_lowercase()
    }
}

struct FinishedGateRun {
    /// The name of its directory.
    name: String,
    measured: RunMeasurements,
    /// Whether it has just tested a running cluster.
    is_live: bool,
}

fn check_dir_name(index: usize) -> String {
    (index + 1).to_string()
}

impl GateFile {
    /// Returns the names of the directories for the runs of the checks.
    pub(crate) fn dir_names(&self) -> Vec<String> {
        (0..self.checks.len()).map(check_dir_name).collect()
    }
}

/// Runs the checks of a release gate. `publish` gets the results so far before each run.
///
/// Returns one result per check, and the error that has stopped the gate, such as a full disk.
pub(crate) fn run_checks(
    gate: &GateFile,
    seed: u64,
    purpose: GatePurpose,
    runner: &mut MeasuringRunner<'_>,
    publish: &dyn Fn(&[GateCheckResult]) -> Result<()>,
) -> (Vec<GateCheckResult>, Result<()>) {
    // A budget too long for a `Duration` counts as unlimited.
    let budget = gate
        .budget_minutes
        .and_then(|minutes| Duration::try_from_secs_f64(minutes.max(0.0) * 60.0).ok());
    let mut executor = GateExecutor {
        runner,
        publish,
        results: gate.checks.iter().map(|check| GateCheckResult::pending(check, seed)).collect(),
        seed,
        purpose,
        deadline: budget.and_then(|budget| Instant::now().checked_add(budget)),
        runs_max: gate.checks.iter().map(GateCheck::n_runs).max().unwrap_or(0),
    };
    for (index, check) in gate.checks.iter().enumerate() {
        let position = format!("check {} of {}", index + 1, gate.checks.len());
        stdout::print_note(&format!("{position}: {}", check.name));
        let mut runs = GateCheckMeasurements { is_interrupted: true, ..Default::default() };
        let ended = executor.execute_runs(check, index, &mut runs);
        let result = &mut executor.results[index];
        result.update(check, &runs);
        if runs.is_interrupted {
            if let Err(error) = &ended {
                executor.results.iter_mut().for_each(|result| result.halt(error));
            }
            return (executor.results, ended);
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
        if purpose == GatePurpose::Release {
            let outcome = format!("{:?}", result.outcome).to_lowercase();
            stdout::print_note(&format!("{outcome}: {}", check.name));
        }
    }
    (executor.results, Ok(()))
}

impl GateExecutor<'_, '_> {
    /// Adds the runs of the check with this `index` to `runs`, which stay marked as interrupted unless
    /// the check gets all that it needs.
    fn execute_runs(
        &mut self,
        check: &GateCheck,
        index: usize,
        runs: &mut GateCheckMeasurements,
    ) -> Result<()> {
        let mut versions = vec![TestedVersion::New];
        versions.extend(check.old_version_program().map(|_| TestedVersion::Old));
        // A version that fails to start gets a second attempt.
        for number in 0..check.n_runs().max(2) {
            if number == check.n_runs() && runs.new.iter().any(|run| run.unstarted.is_none()) {
                break;
            }
            let first =
                GateRunId { check_index: index, number, version: versions[0], repetition: 0 };
            if !self.has_time_for(first) {
                runs.timed_out_after = Some(number);
                break;
            }
            let has_no_full_stop = runs.has_no_full_stop;
            let is_full_stop = check.variant_of_run(number) == Some(UpgradeVariant::FullStop);
            if is_full_stop {
                versions.sort_by_key(|version| *version == TestedVersion::New);
            }
            for &version in versions.iter().filter(|_| !(is_full_stop && has_no_full_stop)) {
                let id = GateRunId { version, ..first };
                let Some(finished) = self.finish_run(check, id, runs)? else { return Ok(()) };
                let FinishedGateRun { name, measured, is_live } = finished;
                let dir = self.runner.dir(&name);
                let latest = dir.join(LATEST);
                // A check with no other variant keeps this control, and so is inconclusive.
                let is_optional =
                    is_full_stop && version == TestedVersion::Old && check.variants().len() > 1;
                if is_optional && rules_out_full_stop(&measured) {
                    runs.has_no_full_stop = true;
                    self.runner.remove(&name);
                    break;
                }
                runs.record_run(version, measured, &latest);
                if let Some(why) = is_live.then(|| reason_to_stop(&dir)).flatten() {
                    anyhow::bail!("{why}; see {}", latest.display());
                }
                let is_shown_by_demo = self.purpose == GatePurpose::Demo
                    && (number + 1, version) == (check.n_runs(), TestedVersion::New);
                if is_shown_by_demo && runs.examples.is_empty() && latest.exists() {
                    runs.examples.push(latest.clone());
                }
                if !runs.examples.contains(&latest) {
                    self.runner.remove(&name);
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
        let dir = check_dir_name(index);
        if files::names_in(&self.runner.dir(&dir)).is_empty() {
            self.runner.remove(&dir);
        }
        runs.is_interrupted = false;
        Ok(())
    }

    /// Returns whether the time budget allows the run `id`. A recorded run takes no time.
    fn has_time_for(&self, id: GateRunId) -> bool {
        let is_late = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        !is_late || self.recorded(&id.dir_name()).is_some()
    }

    /// Executes the run `id` unless it is recorded, and repeats it while it is spoiled. Returns
    /// `None` if the user interrupted it before it had a violation.
    fn finish_run(
        &mut self,
        check: &GateCheck,
        mut id: GateRunId,
        runs: &mut GateCheckMeasurements,
    ) -> Result<Option<FinishedGateRun>> {
        loop {
            let name = id.dir_name();
            let mut measured = self.recorded(&name);
            let is_live = measured.is_none() && !check.live_args.is_empty();
            if measured.is_none() {
                self.results[id.check_index].update(check, runs);
                (self.publish)(&self.results)?;
                let live_args = live_run_args(&check.live_args, runs.has_violation());
                measured = self.execute_run(check, id, live_args)?;
            }
            let Some(measured) = measured else { return Ok(None) };
            id.repetition += 1;
            // A running cluster gets no more runs than its user has asked for.
            let may_repeat = check.live_args.is_empty() && self.has_time_for(id);
            if !may_repeat || !runs.should_repeat(&measured, check.n_runs()) {
                return Ok(Some(FinishedGateRun { name, measured, is_live }));
            }
            runs.n_repeated += 1;
            self.runner.remove(&name);
        }
    }

    /// Returns the run with this name if it finished before the gate resumed.
    fn recorded(&self, name: &str) -> Option<RunMeasurements> {
        self.runner.recorded().iter().find(|(known, _)| known == name).map(|(_, run)| run.clone())
    }

    /// Executes and measures one run. Returns `None` if the user interrupted it before it had a
    /// violation.
    fn execute_run(
        &mut self,
        check: &GateCheck,
        id: GateRunId,
        live_args: Vec<String>,
    ) -> Result<Option<RunMeasurements>> {
        let GateRunId { number, version, .. } = id;
        let name = &id.dir_name();
        let seed = check.seed_of_run(self.seed, number);
        let mut run = check.for_run(number).run_options(seed, version);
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
        let spec = ChildRunSpec {
            args: args.into_iter().chain(live_args).map(Into::into).collect(),
            programs_dir: check.programs.clone().filter(|_| version == TestedVersion::New),
            squall: check.squall.clone(),
            ..ChildRunSpec::default()
        };
        let width = self.runs_max.to_string().len();
        let n_runs = check.n_runs();
        let label = if number < n_runs {
            format!("run {:>width$} of {n_runs:<width$}", number + 1)
        } else {
            format!("extra run {}", number + 1 - n_runs)
        };
        let of_version = if version == TestedVersion::Old { "old version, " } else { "" };
        let variant = check.variant_of_run(number).map(|it| format!("{it}, ")).unwrap_or_default();
        if !self.runner.start(name, spec)? {
            return Ok(None);
        }
        let started = if id.repetition > 0 { "started again" } else { "started" };
        let state = format!("{started}: {of_version}{variant}seed {seed}");
        progress::print_line(&label, Duration::ZERO, &state);
        let (began, dir) = (Instant::now(), self.runner.dir(name));
        let finished = progress::while_reporting(&label, &dir, || self.runner.wait(|_, _| ()))?;
        let measured = finished.map(|(_, measured)| measured);
        Ok(measured.inspect(|run| progress::print_verdict(&label, began.elapsed(), run)))
    }
}
