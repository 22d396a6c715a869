//! Turns the runs of a gate's checks into their results, and into the account of the whole gate.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use squall_checker::history::mark::SystemIdentity;

use super::evaluate::{GateCheckMeasurements, GateOutcome, RequirementResult, evaluate_check};
use super::file::{ExpectedVerdict, GateCheck, TestedVersion};
use crate::jobs::JobAccount;
use crate::jobs::measure::RunMeasurements;
use crate::report::RunListEntry;
use crate::results::RunDirectory;
use crate::stores::program::TestedProgram;
use crate::support::codec;
use crate::support::console::formatting::plural;

/// The result of one gate check, with the measurements of its runs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct GateCheckResult {
    pub(crate) name: String,
    pub(crate) run: String,
    /// The shell command that repeats the check's first run.
    pub(crate) command: String,
    /// The system under test with its settings, such as `etcd 3.5.1, linearizable reads, 3 nodes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) system: Option<String>,
    #[serde(skip)]
    pub(crate) identity: Option<SystemIdentity>,
    /// The program under test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) program: Option<TestedProgram>,
    /// The old version, if the check runs one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) old_program: Option<TestedProgram>,
    /// The runs of both versions, and the faults of the new one.
    pub(crate) account: JobAccount,
    #[serde(skip)]
    pub(super) expect: ExpectedVerdict,
    /// Whether the check limits outages or latency.
    #[serde(skip)]
    pub(super) has_limits: bool,
    pub(crate) outcome: GateOutcome,
    /// Explanation of the outcome, one sentence per requirement.
    pub(crate) reasons: Vec<String>,
    /// The outcome and measurement of each of the check's requirements.
    pub(crate) answers: Vec<RequirementResult>,
    /// Sentences that name the faults that were left out or not verified.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) caveats: Vec<String>,
    /// The runs whose directories were kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) examples: Vec<GateExampleRun>,
    pub(crate) runs: Vec<RunMeasurements>,
    /// The corresponding runs of the old version, if the check uses one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) old: Vec<RunMeasurements>,
}

/// A run whose directory was kept: it had a violation, did not start, or is a demo's control.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct GateExampleRun {
    /// Path of the run directory.
    pub(crate) run: PathBuf,
    /// The run's result, in one sentence.
    pub(crate) sentence: String,
    /// The damage and the cause, in the words of the run's own summary.
    #[serde(skip)]
    pub(super) findings: Vec<String>,
    #[serde(skip)]
    pub(super) replay: Option<String>,
}

/// The parts of a run's `report.json` that a gate quotes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedReport {
    summary: Vec<String>,
    next: Vec<SavedCommand>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedCommand {
    command: String,
}

impl GateExampleRun {
    fn from_dir(run: &Path) -> GateExampleRun {
        let dir = RunDirectory::from_path(run);
        // Use the real path, since `latest` changes when the run is repeated.
        let run = dir.display_path();
        let sentence =
            RunListEntry::from_run_dir(&dir).map(|card| card.sentence).unwrap_or_default();
        let report = codec::read_file(dir.report_data()).unwrap_or_default();
        let report: SavedReport = codec::from_json(&report).unwrap_or_default();
        let mut findings = report.summary;
        if findings.is_empty() {
            findings.push(sentence.clone());
        }
        if run.parent().is_some_and(|it| it.to_string_lossy().ends_with("-old")) {
            findings[0].insert_str(0, "with the old version: ");
        }
        let replay =
            report.next.into_iter().map(|it| it.command).find(|it| it.contains(" replay "));
        GateExampleRun { run, sentence, findings, replay }
    }
}

impl GateCheckResult {
    /// Creates the result of a check that has not had a run yet.
    pub(super) fn pending(check: &GateCheck, seed: u64) -> GateCheckResult {
        let mut account = JobAccount::default();
        account.interrupted = true;
        account.planned = Some(
            u64::from(check.n_runs()) * (1 + u64::from(check.old_version_program().is_some())),
        );
        GateCheckResult {
            name: check.name.clone(),
            run: match &check.plan {
                Some(plan) => {
                    format!("{} --plan {}", check.run, plan.display()).trim_start().to_owned()
                }
                None => check.run.clone(),
            },
            command: check.command_line(seed, TestedVersion::New),
            system: None,
            identity: None,
            program: None,
            old_program: None,
            account,
            expect: check.expect,
            has_limits: check.has_limits(),
            outcome: GateOutcome::Unknown,
            reasons: vec![INTERRUPTED.into()],
            answers: Vec::new(),
            caveats: Vec::new(),
            examples: Vec::new(),
            runs: Vec::new(),
            old: Vec::new(),
        }
    }

    /// Replaces the result with that of `runs`.
    pub(super) fn update(&mut self, check: &GateCheck, runs: &GateCheckMeasurements) {
        (self.outcome, self.answers) = evaluate_check(check, runs);
        let mut answers = Vec::from_iter(&self.answers);
        // An upgrade has many requirements, which would bury the one that failed.
        let upgrades = Vec::from_iter(runs.new.iter().flat_map(|run| &run.upgrade));
        answers.sort_by_key(|it| !upgrades.is_empty() && it.outcome != GateOutcome::Failed);
        let reasons = answers.into_iter().map(RequirementResult::reason);
        self.reasons =
            runs.is_interrupted.then(|| INTERRUPTED.into()).into_iter().chain(reasons).collect();
        self.caveats =
            RunMeasurements::describe_unverified_faults(runs.new.iter()).into_iter().collect();
        if runs.n_repeated > 0 {
            let repeated = plural(runs.n_repeated.into(), "inconclusive run");
            self.caveats.push(format!("repeated {repeated} that the store had not caused"));
        }
        let mut stages = upgrades.iter().flat_map(|it| &it.stages);
        let lacks_rollback = !upgrades.is_empty() && stages.all(|it| it.name != "rolled-back");
        let untested = upgrades.iter().flat_map(|it| &it.untested).map(String::as_str);
        let untested = untested.chain(lacks_rollback.then_some("a rollback"));
        self.caveats.extend(untested.map(|what| format!("the upgrade did not test {what}")));
        if let Some(forced) = upgrades.iter().find_map(|it| it.describe_forced_stops()) {
            self.caveats.extend([format!("the upgrade did not test a clean shutdown: {forced}")]);
        }
        let mut stages = upgrades.iter().flat_map(|it| &it.stages);
        if !upgrades.is_empty() && stages.all(|it| it.name == "old" || it.began_ns.is_none()) {
            self.caveats.extend([
                "the new version never ran, as no run got past the stage `old`".to_owned()
            ]);
        }
        self.examples = runs.examples.iter().map(|run| GateExampleRun::from_dir(run)).collect();
        self.system = runs.new.iter().find_map(|run| run.details.system.clone());
        self.identity = runs.new.iter().find_map(|run| run.details.tested_system());
        (self.program, self.old_program) = (tested_program(&runs.new), tested_program(&runs.old));
        (self.runs, self.old) = (runs.new.clone(), runs.old.clone());
        let mut account = JobAccount::default();
        self.add_runs_to(&mut account, true);
        let is_cut = runs.is_interrupted || runs.timed_out_after.is_some();
        account.planned = if is_cut { self.account.planned } else { Some(account.ran) };
        account.interrupted = runs.is_interrupted;
        self.account = account;
    }

    /// Records that `error` has stopped the gate, if this check had not finished.
    pub(super) fn halt(&mut self, error: &anyhow::Error) {
        self.account.halted = self.account.interrupted;
        if let Some(reason) = self.reasons.first_mut().filter(|_| self.account.halted) {
            *reason = format!("the gate stopped before this check finished: {error:#}");
        }
    }

    fn add_runs_to(&self, account: &mut JobAccount, with_faults: bool) {
        for (index, run) in self.runs.iter().chain(&self.old).enumerate() {
            let counts = with_faults && index < self.runs.len();
            let faults = run.effective_faults.keys().filter(|_| counts);
            account.add_runs(1, run.violated.is_some().into(), faults);
            account.crash_notes.extend(run.crash_notes.clone());
            let skipped = run.skipped_workloads.iter().filter(|_| counts);
            account.skipped_workloads.extend(skipped.cloned());
        }
    }
}

const INTERRUPTED: &str = "interrupted before this check finished";

/// Returns the account of a whole gate. The faults of a check that expects a violation say nothing
/// about the release.
pub(crate) fn gate_account(checks: &[GateCheckResult]) -> JobAccount {
    let mut by_store: BTreeMap<Option<&str>, JobAccount> = BTreeMap::new();
    let (expect_valid, others): (Vec<_>, Vec<_>) =
        checks.iter().partition(|check| check.expect == ExpectedVerdict::Valid);
    for check in expect_valid.into_iter().filter(|check| check.account.ran > 0) {
        let store = check.identity.as_ref().map(|it| &*it.name);
        check.add_runs_to(by_store.entry(store).or_default(), true);
    }
    let mut account = JobAccount::combine(&by_store.into_values().collect::<Vec<_>>());
    others.iter().for_each(|check| check.add_runs_to(&mut account, false));
    account.planned = checks.iter().map(|check| check.account.planned).sum();
    account.interrupted = checks.iter().any(|check| check.account.interrupted);
    account.halted = checks.iter().any(|check| check.account.halted);
    account
}

/// Returns the program of `runs`. Without a version, it gets that of its system.
fn tested_program(runs: &[RunMeasurements]) -> Option<TestedProgram> {
    let details = || runs.iter().map(|run| &run.details);
    let mut program = details()
        .filter_map(|it| it.program.clone())
        .max_by_key(|it| (it.starts.is_some(), it.script.is_some()))?;
    if program.version.is_empty() {
        program.version = details().find_map(|it| it.tested_system()?.version).unwrap_or_default();
    }
    Some(program)
}
