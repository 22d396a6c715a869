//! Starts `squall shrink` for a failure of a fuzzing campaign and records the result: the minimised
//! plan, its reproduction rate and its witness.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::batch::FailedSimulation;
use super::compress::compress_run;
use super::store::{CampaignStore, saved_run_path};
use crate::jobs::checking;
use crate::jobs::drive::helper_command;
use crate::jobs::fuzz::identify::{failure_of, must_be_named};
use crate::jobs::fuzz::shrink_queue::ShrinkBudget;
use crate::jobs::fuzz::{RunPurpose, RunRecord};
use crate::jobs::shrink::report::{describe_fault, describe_size};
use crate::jobs::shrink::{self, EXAMPLE, PLAN, ReproductionRate};
use crate::plan::options::plan::simulated_plan_from_args;
use crate::plan::options::run_options::RunOptions;
use crate::results::failure_key::{self, FailureKey};
use crate::results::ownership::RUNNING;
use crate::results::saved_verdict::{read_last_error_line, read_witness_summary};
use crate::results::{OutputFolder, RunDirectory};
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::{escape_text, plural};
use crate::support::files;

/// Identifies the run being shrunk by its purpose and number.
pub(crate) type ShrinkId = (RunPurpose, u64);

/// One line of `shrunk.jsonl`. A resumed shrink appends a line that supersedes the earlier one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShrinkRecord {
    pub(crate) why: RunPurpose,
    pub(crate) number: u64,
    /// The failure that is being shrunk.
    #[serde(flatten, with = "failure_key::as_group")]
    pub(crate) group: FailureKey,
    /// Whether the run tested a running cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) live: bool,
    /// Whether shrinking uses the simulator, because the failure only occurred there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) simulated: bool,
    /// Command that repeats the original run.
    pub(crate) command: String,
    /// Directory of the original run, needed to resume shrinking by hand.
    pub(crate) run: Option<String>,
    /// Output directory of `squall shrink`.
    pub(crate) folder: String,
    /// Number of `squall shrink` processes that have worked on this failure. It exceeds 1 if
    /// shrinking was resumed.
    pub(crate) goes: u32,
    /// Total time spent shrinking, over all sessions.
    pub(crate) took_ms: u64,
    pub(crate) runs: u32,
    pub(crate) end: ShrinkStopReason,
    pub(crate) small: Option<MinimisedPlan>,
    /// Different violations found while shrinking.
    pub(crate) others: Vec<OtherViolationFound>,
}

/// The reason why shrinking stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ShrinkStopReason {
    /// The plan cannot be reduced further.
    Finished,
    /// Shrinking used up its time limit or its allowed number of runs.
    Spent,
    /// The user interrupted the campaign.
    Interrupted,
    /// Rerunning the original plan did not reproduce the violation, so there was nothing to shrink.
    Gone,
    /// Shrinking failed with this error message.
    Failed(String),
}

/// The smallest plan that reproduced the failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MinimisedPlan {
    /// Command that runs the plan.
    pub(crate) command: String,
    /// Path of the plan file.
    pub(crate) plan: String,
    /// Size of the plan, such as `1 fault, 3 nodes and 5 clients, lasting 3.0 s`.
    pub(crate) size: String,
    /// Description of each fault, such as `kill n2 at 1.5 s for 0.3 s`.
    pub(crate) faults: Vec<String>,
    pub(crate) lasts_ms: u64,
    /// Reproduction rate, from runs made only to measure it.
    pub(crate) rate: ReproductionRate,
    /// A one-sentence description of the violation in the last failing run.
    pub(crate) witness: Option<String>,
    /// The distinct descriptions of the violations in the failing runs, with their numbers masked.
    #[serde(default)]
    pub(crate) shapes: BTreeSet<String>,
    /// Whether the plan was minimized in the simulator.
    #[serde(default)]
    pub(crate) simulated: bool,
    /// Directory of the last failing run.
    pub(crate) example: Option<String>,
}

/// A violation found while shrinking a different one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OtherViolationFound {
    #[serde(flatten, with = "failure_key::as_group")]
    pub(crate) group: FailureKey,
    pub(crate) seen: u32,
    /// Directory of the first run that had this violation.
    pub(crate) folder: Option<String>,
}

impl ShrinkRecord {
    /// Creates the record of a shrink that has not started yet.
    pub(in crate::jobs::fuzz) fn new(
        failing_run: &RunRecord,
        failure: &FailureKey,
        dir: String,
    ) -> ShrinkRecord {
        ShrinkRecord {
            why: failing_run.why,
            number: failing_run.number,
            group: failure.clone(),
            live: failing_run.live,
            simulated: false,
            command: SquallCommand::new("run")
                .args(&failing_run.words)
                .flag_if("--live", failing_run.live)
                .to_string(),
            run: failing_run.folder.clone(),
            folder: dir,
            goes: 0,
            took_ms: 0,
            runs: 0,
            end: ShrinkStopReason::Interrupted,
            small: None,
            others: Vec::new(),
        }
    }

    /// Creates the record for a failure seen only in the simulator, before shrinking has started.
    pub(in crate::jobs::fuzz) fn from_simulated_failure(
        failure: &FailedSimulation,
    ) -> ShrinkRecord {
        let name = format!("simulated-{}", failure.number);
        ShrinkRecord {
            why: RunPurpose::FromSimulator,
            number: failure.number,
            group: failure.group.clone(),
            live: false,
            simulated: true,
            command: failure.command(),
            run: Some(format!("failures/{name}")),
            folder: format!("smaller/{name}"),
            goes: 0,
            took_ms: 0,
            runs: 0,
            end: ShrinkStopReason::Interrupted,
            small: None,
            others: Vec::new(),
        }
    }

    /// Repeats the failing simulated run to write its run directory. The original was part of a
    /// batch, which saves no run directories.
    fn recreate_run_dir(&self, store: &CampaignStore, run: &Path) -> Result<()> {
        let hits = store.batches.values().flat_map(|batch| &batch.hits);
        let hit = hits.into_iter().find(|hit| hit.number == self.number && hit.group == self.group);
        let hit = hit.context("cannot find the simulated run to shrink")?;
        checking::simulate_and_check(run, &simulated_plan_from_args(&hit.words)?)
            .map(|dir| compress_run(&dir, store.compress_until))
    }

    /// Returns the `squall shrink` command that starts or resumes shrinking.
    pub(in crate::jobs::fuzz) fn shrink_command(
        &self,
        store: &CampaignStore,
        budget: ShrinkBudget,
        live_args: &[String],
    ) -> Result<Command> {
        let output_file = File::create(store.shrink_scratch_dir().join("says.txt"));
        let name = self.run.as_deref().unwrap_or_default();
        let run = store.root().join(name);
        if self.simulated && !store.folder.owns(name) {
            self.recreate_run_dir(store, &store.folder.create_dir(name)?)?;
        }
        let mut args: Vec<OsString> = vec![saved_run_path(&run).into(), "--to".into()];
        args.push(store.folder.create_dir(&self.folder)?.into());
        args.extend(budget.to_cli_args().into_iter().map(Into::into));
        args.extend(self.simulated.then(|| "--sim".into()));
        args.extend(live_args.iter().map(Into::into));
        // A resumed shrink keeps its target, even if the failure has been renamed since.
        let original = store.records.values().find(|it| it.folder == self.run);
        if shrink::read_progress(&store.root().join(&self.folder)).is_none()
            && must_be_named(
                &self.group,
                original,
                store.records.values().flat_map(RunRecord::failures),
            )
        {
            args.push(format!("--failure={}", self.group).into());
        }
        let output_file =
            output_file.context("cannot create the output file of `squall shrink`")?;
        let mut command = helper_command();
        command.args(["shrink", "--supervised", "--jobs=1"]).args(args).stderr(output_file);
        Ok(command)
    }

    /// Returns a copy that records `error` as the reason why shrinking could not start.
    pub(in crate::jobs::fuzz) fn with_error(&self, error: &anyhow::Error) -> ShrinkRecord {
        ShrinkRecord { end: ShrinkStopReason::Failed(format!("{error:#}")), ..self.clone() }
    }

    /// Updates the record after `squall shrink` has exited, and compresses the directories of the
    /// example runs.
    pub(in crate::jobs::fuzz) fn record_exit(
        mut self,
        store: &CampaignStore,
        elapsed: Duration,
        interrupted: bool,
    ) -> ShrinkRecord {
        self.goes += 1;
        self.took_ms += u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        self.load_shrink_result(store.root(), &store.shrink_scratch_dir(), interrupted);
        let dir = store.root().join(&self.folder);
        // A killed process leaves the directory of its current run behind.
        if let Ok(folder) = OutputFolder::open(&dir, None) {
            folder.remove(RUNNING);
        }
        let examples = self.small.iter().filter_map(|small| small.example.as_ref());
        let others = self.others.iter().filter_map(|other| other.folder.as_ref());
        for name in examples.chain(others) {
            compress_run(&RunDirectory::from_path(store.root().join(name)), store.compress_until);
        }
        self
    }

    pub(crate) fn id(&self) -> ShrinkId {
        (self.why, self.number)
    }

    /// Returns whether shrinking stopped early, so that a smaller plan may exist.
    pub(crate) fn is_resumable(&self) -> bool {
        matches!(self.end, ShrinkStopReason::Spent | ShrinkStopReason::Interrupted)
    }

    /// Loads the result that `squall shrink` wrote under `campaign_dir`. If it wrote none, records
    /// the error message from its output in `output_dir`.
    fn load_shrink_result(&mut self, campaign_dir: &Path, output_dir: &Path, interrupted: bool) {
        let dir = campaign_dir.join(&self.folder);
        let Some((state, plan)) = shrink::read_progress(&dir) else {
            let why = read_last_error_line(output_dir);
            self.end = match (interrupted, why.is_empty()) {
                (true, _) => ShrinkStopReason::Interrupted,
                (false, true) => ShrinkStopReason::Failed("`squall shrink` wrote no result".into()),
                (false, false) => ShrinkStopReason::Failed(why),
            };
            return;
        };
        self.runs = state.runs;
        self.end = match (state.finished, interrupted, state.before.hits) {
            (true, ..) => ShrinkStopReason::Finished,
            (_, true, _) => ShrinkStopReason::Interrupted,
            (.., 0) if state.runs > 0 => ShrinkStopReason::Gone,
            _ => ShrinkStopReason::Spent,
        };
        let subpath = |name: &str| format!("{}/{name}", self.folder);
        let others = state.others.into_iter().map(|(name, other)| {
            let key = other.key.unwrap_or_else(|| crate::stored::failure_names::parse_name(&name));
            // Only the campaign knows the identity of the system, and its settings.
            let group = failure_of(&key.in_system_of(&self.group));
            OtherViolationFound {
                group,
                seen: other.seen,
                folder: other.folder.as_deref().map(subpath),
            }
        });
        self.others = others.collect();
        if state.before.hits == 0 {
            return;
        }
        let example = Some(dir.join(EXAMPLE)).filter(|path| path.is_dir());
        self.small = Some(MinimisedPlan {
            command: String::new(),
            plan: subpath(PLAN),
            size: describe_size(&plan),
            faults: plan.schedule.iter().map(describe_fault).collect(),
            lasts_ms: plan.timing.total_ms(),
            rate: if state.after.runs > 0 { state.after } else { state.before },
            witness: state
                .unreported
                .or_else(|| read_witness_summary(&RunDirectory::from_path(example.as_ref()?))),
            shapes: state.witnesses.into_keys().filter(|shape| !shape.is_empty()).collect(),
            simulated: self.simulated,
            example: example.map(|_| subpath(EXAMPLE)),
        });
    }

    /// Prefixes all paths with the campaign directory `root`, so that the user can type them.
    pub(in crate::jobs::fuzz) fn with_paths_under(mut self, root: &Path) -> ShrinkRecord {
        let full_path = |name: &String| root.join(name).display().to_string();
        let existing_dir =
            |name: &String| Some(full_path(name)).filter(|path| Path::new(path).is_dir());
        self.run =
            self.run.as_ref().and_then(existing_dir).map(|kept| saved_run_path(kept.as_ref()));
        self.folder = full_path(&self.folder);
        for other in &mut self.others {
            other.folder = other.folder.as_ref().and_then(existing_dir);
        }
        if let Some(small) = &mut self.small {
            small.plan = full_path(&small.plan);
            small.example = small.example.as_ref().and_then(existing_dir);
            // Plans do not record the campaign's `--program`, so the command must repeat it.
            let words = shlex::split(&self.command).unwrap_or_default();
            let program = RunOptions::program_in(words.get(2..).unwrap_or_default());
            small.command = match self.simulated {
                true => {
                    SquallCommand::new("sim").path(&small.plan).option("--runs", 100).to_string()
                }
                false => SquallCommand::new("run")
                    .path_option("--plan", &small.plan)
                    .args(program)
                    .flag_if("--live", self.live)
                    .to_string(),
            };
        }
        self
    }

    /// Replaces the paths with those of copies, which are relative to another campaign directory.
    /// Without a copy of its own directory, the shrink has no result.
    pub(in crate::jobs::fuzz) fn point_to_copies(
        &mut self,
        run: Option<String>,
        folder: Option<String>,
    ) {
        let old_folder = std::mem::replace(&mut self.folder, folder.clone().unwrap_or_default());
        let moved =
            |path: &str| Some(format!("{}{}", folder.as_ref()?, path.strip_prefix(&old_folder)?));
        self.run = run;
        for other in &mut self.others {
            other.folder = other.folder.as_deref().and_then(moved);
        }
        self.small = self.small.take().and_then(|small| {
            let example = small.example.as_deref().and_then(moved);
            Some(MinimisedPlan { plan: moved(&small.plan)?, example, ..small })
        });
    }

    /// Writes `smaller.txt`, which describes the minimised plan, to the original run's directory.
    pub(in crate::jobs::fuzz) fn write_minimised_plan_summary(&self, minimised: &MinimisedPlan) {
        let Some(run) = &self.run else { return };
        let lines =
            [&minimised.size].into_iter().chain(&minimised.faults).chain([&minimised.command]);
        let text: String = lines.map(|line| format!("{}\n", escape_text(line))).collect();
        if let Err(error) = files::replace(&Path::new(run).join("smaller.txt"), text) {
            tracing::warn!(%error, run, "cannot write smaller.txt to the run directory");
        }
    }

    /// Explains why shrinking stopped early, or returns `None` if it finished.
    pub(in crate::jobs::fuzz) fn explain_early_stop(&self) -> Option<String> {
        let resume_hint = self.run.as_ref().filter(|_| !self.folder.is_empty()).map(|run| {
            let command = SquallCommand::new("shrink").path(run).flag_if("--sim", self.simulated);
            let command = command.flag_if("--live", self.live);
            format!("; to continue, run `{}`", command.path_option("--to", &self.folder))
        });
        let resume_hint = resume_hint.unwrap_or_default();
        Some(match (&self.end, &self.small) {
            (ShrinkStopReason::Finished, _) => return None,
            (ShrinkStopReason::Spent, _) => {
                format!("shrinking ran out of budget, so a smaller plan may exist{resume_hint}")
            }
            (ShrinkStopReason::Interrupted, Some(_)) => {
                format!("the campaign ended before the plan was fully minimized{resume_hint}")
            }
            (ShrinkStopReason::Interrupted, None) => {
                format!("the campaign ended before a smaller plan was found{resume_hint}")
            }
            (ShrinkStopReason::Gone, _) => {
                let runs = plural(self.runs.into(), "run");
                format!("the failure did not reproduce in {runs}, so it was not shrunk")
            }
            (ShrinkStopReason::Failed(why), _) => format!("shrinking failed: {why}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::{open_store, sample_manifest, sample_record};
    use super::*;

    /// Writes the files that an exited `squall shrink` leaves in `root`.
    fn write_shrink_output(root: &Path, finished: bool, hits: u32) {
        let words = ["quorum", "--nodes=3", "--time=2s", "--faults=none", "--seed=1"];
        let plan = simulated_plan_from_args(&words.map(str::to_owned)).unwrap();
        let rate = |hits: u32, runs: u32| json!({"hits": hits, "runs": runs});
        let state = json!({
            "squall_shrink": 1, "run": "run", "wanted": "raft: rule", "runs": 9, "steps": [],
            "before": rate(hits, 3), "after": rate(hits, 4), "finished": finished,
            "clue": {"proved_ms": null, "key": null},
            "others": {"raft: other": {"seen": 1, "folder": "others/1"}},
            "witnesses": {"read # after write #": 2, "": 1},
        });
        fs::create_dir_all(root).unwrap();
        fs::write(root.join("plan.toml"), plan.to_toml()).unwrap();
        fs::write(root.join("shrink.json"), state.to_string()).unwrap();
    }

    #[test]
    fn a_shrink_result_includes_the_command_that_runs_the_plan() {
        let root = tempfile::tempdir().unwrap();
        let store = open_store(root.path(), sample_manifest(0, 1), 1 << 30).unwrap();
        let mut hit = sample_record(3, Verdict::Invalid);
        hit.words.push("--program=./mine".into());
        let new = ShrinkRecord::new(&hit, &"raft: rule".into(), "smaller/search-3".into());
        let ended =
            |interrupted| new.clone().record_exit(&store, Duration::from_secs(9), interrupted);
        write_shrink_output(&root.path().join("smaller/search-3"), true, 2);
        let done = ended(true);
        assert_eq!(
            (&done.end, done.runs, done.goes, done.took_ms),
            (&ShrinkStopReason::Finished, 9, 1, 9_000)
        );
        assert_eq!(done.others[0].folder.as_deref(), Some("smaller/search-3/others/1"));
        let seen = done.with_paths_under(Path::new("night"));
        let small = seen.small.unwrap();
        assert_eq!(
            small.command,
            "squall run --plan night/smaller/search-3/plan.toml --program=./mine"
        );
        assert_eq!(small.rate.hits, 2);
        assert!(small.size.starts_with("0 faults, 3 nodes and"), "{}", small.size);
        write_shrink_output(&root.path().join("smaller/search-3"), false, 0);
        assert_eq!(
            (ended(false).end, ended(true).end),
            (ShrinkStopReason::Gone, ShrinkStopReason::Interrupted)
        );
    }

    #[test]
    fn a_shrink_without_a_result_reports_its_last_output() {
        let root = tempfile::tempdir().unwrap();
        let store = open_store(root.path(), sample_manifest(0, 1), 1 << 30).unwrap();
        let new = ShrinkRecord::new(
            &sample_record(3, Verdict::Invalid),
            &"raft: rule".into(),
            "smaller/search-3".into(),
        );
        fs::create_dir_all(store.shrink_scratch_dir()).unwrap();
        fs::write(store.shrink_scratch_dir().join("says.txt"), "error: no space\n").unwrap();
        let ended = |interrupted| new.clone().record_exit(&store, Duration::ZERO, interrupted);
        let failed = ended(false);
        assert_eq!(failed.end, ShrinkStopReason::Failed("no space".into()));
        assert!(!failed.is_resumable(), "it is not tried again");
        assert!(ended(true).is_resumable());
    }
}
