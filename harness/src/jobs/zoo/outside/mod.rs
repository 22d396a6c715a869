//! `squall zoo --outside`: looks for planted bugs in the way that users test their own stores.
//!
//! Each store runs from a cluster file, with a client program and without traces. Every bug gets
//! the same number of default runs, or one fuzzing campaign. Unlike in the rest of the zoo, the
//! effort is fixed in advance, so that scores of different Squall versions can be compared.

mod catalogue;
mod files;
mod fuzzing;
mod measurement;
mod score;

use std::collections::VecDeque;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;
use squall_checker::verdict::Verdict;
use squall_node::bugs::Bug;

pub(crate) use self::catalogue::{ZooBugSelector, ZooSelection, ZooStore};
use self::measurement::ZooMeasurement;
use self::score::{OutsideZooScore, ZooCaseResults};
use super::{Options, ZooSessionResult, remove_run_dir, require_planted_bugs};
use crate::jobs::drive::{ChildRunSpec, FinishedRun, Job, RunRequest};
use crate::stores::find_program;
use crate::support::codec;
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::seed::seed_for_run;

/// The effort that is spent on each bug.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ZooSearchMethod {
    /// This many runs of `squall run FILE`.
    DefaultRuns(u32),
    /// One campaign of `squall fuzz FILE` with this budget.
    FuzzSeconds(f64),
}

/// The settings of `--outside` beyond those of every zoo session.
#[derive(Debug, Clone)]
pub(crate) struct OutsideZooOptions {
    pub(crate) selection: ZooSelection,
    pub(crate) method: ZooSearchMethod,
    /// Number of default runs of each store without a bug.
    pub(crate) controls: u32,
}

/// How to run one planted bug, or the controls of one store.
struct ZooCase {
    /// The bug's id, or the store's name followed by `-control`.
    name: String,
    /// `None` if the bug cannot be tested.
    cluster_file: Option<PathBuf>,
    /// Number of default runs.
    n_runs: u32,
    /// Selects the seeds. It does not depend on which other bugs are tested.
    number: u64,
}

/// Tests the selected bugs and the controls through cluster files, and scores the results.
///
/// # Errors
/// If a store cannot run with this build or on this machine, or a file cannot be written.
pub(crate) fn run_outside_zoo(
    options: &Options,
    outside: &OutsideZooOptions,
) -> Result<ZooSessionResult> {
    check_requirements(outside)?;
    let (cases, results): (Vec<_>, Vec<_>) = prepare_cases(options, outside)?.into_iter().unzip();
    let queue = list_turns(&cases, &results, outside.method);
    let started = Instant::now();
    let mut session = OutsideZooSession { options, cases, results, queue, n_started: 0, started };
    let mut driver = options.start_driver()?;
    driver.drive(&mut session)?;
    let interrupted = driver.is_interrupted();
    let score = OutsideZooScore::new(options.seed, outside.method, &session.results);
    let (text, json) = (score.render(), codec::to_pretty_json(&score) + "\n");
    fs::write(options.folder.join("zoo.json"), &json).context("cannot write zoo.json")?;
    fs::write(options.folder.join("zoo.txt"), &text).context("cannot write zoo.txt")?;
    let false_alarms = u32::try_from(score.false_alarms).unwrap_or(u32::MAX);
    Ok(ZooSessionResult { text, json, found: score.found, false_alarms, interrupted })
}

fn check_requirements(outside: &OutsideZooOptions) -> Result<()> {
    let built_in_bugs = outside.selection.built_in_bugs();
    if built_in_bugs.contains(&Bug::C1) {
        return Err(usage("C1 is a control, not a bug", "run controls with `--controls NUM`"));
    }
    if !built_in_bugs.is_empty() && outside.method != ZooSearchMethod::DefaultRuns(0) {
        require_planted_bugs()?;
    }
    if outside.selection.stores.contains(&ZooStore::Minikv) && find_program("python3").is_none() {
        return Err(usage("minikv needs `python3`, which is not in PATH", "install Python 3"));
    }
    Ok(())
}

/// Writes the cluster files, and returns the cases with their empty results, ordered by store.
fn prepare_cases(
    options: &Options,
    outside: &OutsideZooOptions,
) -> Result<Vec<(ZooCase, ZooCaseResults)>> {
    let mut cases = Vec::new();
    for &store in &outside.selection.stores {
        let dir = options.folder.join("stores").join(store.name());
        files::write_programs(&dir, store)?;
        let bugs = store.bugs();
        for (number, bug) in (0..).zip([None].into_iter().chain(bugs.iter().map(Some))) {
            let n_runs = match (bug, outside.method) {
                (None, _) => outside.controls,
                (Some(bug), _) if !outside.selection.includes(store, bug) => continue,
                (_, ZooSearchMethod::DefaultRuns(0)) => continue,
                (_, ZooSearchMethod::DefaultRuns(runs)) => runs,
                (_, ZooSearchMethod::FuzzSeconds(_)) => 0,
            };
            let cluster_file = files::write_cluster_file(&dir, store, bug)?;
            let name = bug.map_or_else(|| format!("{}-control", store.name()), |it| it.id.clone());
            if cluster_file.is_none() {
                stdout::print_note(&format!(
                    "{name} is not tested, because a cluster file cannot describe its settings"
                ));
            }
            let results = ZooCaseResults {
                store,
                bug: bug.map(|bug| bug.id.clone()),
                about: bug.map(|bug| bug.about.clone()),
                testable: cluster_file.is_some(),
                runs: Vec::new(),
            };
            cases.push((ZooCase { name, cluster_file, n_runs, number }, results));
        }
    }
    Ok(cases)
}

/// One run or campaign of a case.
#[derive(Clone, Copy)]
struct ZooTurn {
    /// The index of the case.
    index: usize,
    round: u32,
    /// The budget, if it is a campaign.
    campaign: Option<Duration>,
}

/// Lists one campaign per bug, if `method` asks for that. Then comes the first default run of every
/// case, then the second, and so on.
fn list_turns(
    cases: &[ZooCase],
    results: &[ZooCaseResults],
    method: ZooSearchMethod,
) -> VecDeque<ZooTurn> {
    let mut turns = VecDeque::new();
    if let ZooSearchMethod::FuzzSeconds(seconds) = method {
        let campaign = Some(Duration::from_secs_f64(seconds));
        for index in (0..cases.len()).filter(|index| results[*index].bug.is_some()) {
            turns.push_back(ZooTurn { index, round: 0, campaign });
        }
    }
    for round in 0..cases.iter().map(|case| case.n_runs).max().unwrap_or(0) {
        for index in (0..cases.len()).filter(|index| round < cases[*index].n_runs) {
            turns.push_back(ZooTurn { index, round, campaign: None });
        }
    }
    turns
}

struct OutsideZooSession<'a> {
    options: &'a Options,
    cases: Vec<ZooCase>,
    /// The results of each element of `cases`.
    results: Vec<ZooCaseResults>,
    queue: VecDeque<ZooTurn>,
    /// Number of default runs.
    n_started: u32,
    started: Instant,
}

impl Job for OutsideZooSession<'_> {
    type Tag = ZooTurn;

    fn next(&mut self, active: &[&ZooTurn]) -> Result<Option<(ZooTurn, RunRequest)>> {
        // A campaign has the machine to itself.
        if active.iter().any(|turn| turn.campaign.is_some())
            || self.options.runs_max.is_some_and(|limit| self.n_started >= limit)
        {
            return Ok(None);
        }
        while let Some(turn) = self.queue.pop_front() {
            let case = &self.cases[turn.index];
            let results = &self.results[turn.index];
            let Some(file) = &case.cluster_file else { continue };
            if self.options.until_found && results.bug.is_some() && results.is_found() {
                continue;
            }
            let (seed, out) = self.seed_and_directory(case, turn.round);
            if let Some(budget) = turn.campaign {
                let command = fuzzing::fuzz_command(file, &out, seed, budget, self.options.jobs)?;
                return Ok(Some((turn, RunRequest::from_helper(out, command))));
            }
            let args = vec![file.into(), format!("--seed={seed}").into()];
            self.n_started += 1;
            let spec = ChildRunSpec { args, ..ChildRunSpec::default() };
            return Ok(Some((turn, RunRequest::new(out, spec))));
        }
        Ok(None)
    }

    fn record(&mut self, turn: ZooTurn, run: FinishedRun) -> Result<()> {
        let (seed, _) = self.seed_and_directory(&self.cases[turn.index], turn.round);
        if turn.campaign.is_some() {
            let seconds = run.ended_by_job_after.unwrap_or(run.elapsed);
            self.add_measurement(turn.index, fuzzing::read_campaign(&run.out, seed, seconds));
        } else {
            self.record_run(turn.index, seed, run);
        }
        Ok(())
    }

    /// A campaign ends at its first violation.
    fn should_end(&self, turn: &ZooTurn, elapsed: Duration) -> bool {
        let (seed, out) = self.seed_and_directory(&self.cases[turn.index], turn.round);
        turn.campaign.is_some() && fuzzing::read_campaign(&out, seed, elapsed).is_violation()
    }
}

impl OutsideZooSession<'_> {
    /// Returns the seed and the output directory of a case's run or campaign.
    fn seed_and_directory(&self, case: &ZooCase, round: u32) -> (u64, PathBuf) {
        // As with `--runs`, each round gets the next style of schedule.
        let seed = seed_for_run(self.options.seed, u64::from(round) * 1_025 + case.number);
        (seed, self.options.folder.join(format!("{}-{seed}", case.name)))
    }

    /// Records a default run. Its directory is kept unless the run is valid, or finds a bug again.
    fn record_run(&mut self, index: usize, seed: u64, run: FinishedRun) {
        let mut measurement = ZooMeasurement::from_run(&run.out, seed, run.elapsed);
        let results = &self.results[index];
        let is_repeat = results.bug.is_some() && results.is_found() && measurement.is_violation();
        if is_repeat || measurement.verdict == Some(Verdict::Valid) {
            remove_run_dir(&run.out);
        } else {
            measurement.directory = Some(run.out);
        }
        self.add_measurement(index, measurement);
    }

    /// Prints a progress line and stores the measurement.
    fn add_measurement(&mut self, index: usize, measurement: ZooMeasurement) {
        let results = &mut self.results[index];
        let outcome = match (measurement.is_violation(), &results.bug) {
            (true, Some(_)) => "found",
            (true, None) => "FALSE POSITIVE",
            (false, _) => measurement.verdict_label(),
        };
        let reason = measurement.reason.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
        stdout::print_note(&format!(
            "{:>5} s  {}  {outcome}, seed {}{reason}",
            self.started.elapsed().as_secs(),
            self.cases[index].name,
            measurement.seed
        ));
        results.runs.push(measurement);
    }
}
