//! Stores the progress of a shrink on disk, including every smaller plan that still failed, so that
//! it can be resumed after any interruption.

use std::collections::BTreeMap;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};
use squall_checker::check::normalize_message;
use squall_checker::escape::printable;

use super::{PlanReduction, ShrinkHint};
use crate::jobs::TargetFailure;
use crate::plan::RunPlan;
use crate::results::failure_key::{self, FailureKey};
use crate::results::ownership::RUNNING;
use crate::results::saved_verdict::read_witness_summary;
use crate::results::symptom::Symptom;
use crate::results::{OutputFolder, RunDirectory};
use crate::support::codec;
use crate::support::console::formatting::{confidence_interval, plural};
use crate::support::exit::usage;
use crate::support::statistics::wilson_interval;

/// State file, used for resuming and by other tools.
const STATE: &str = "shrink.json";
/// File with the smallest failing plan so far.
pub(crate) const PLAN: &str = "plan.toml";
/// File with the scenario that reproduces the violation, if there is one.
const SCENARIO: &str = "scenario.txt";
/// Directory of the last run that reproduced the violation.
pub(crate) const EXAMPLE: &str = "example";
/// Directory for violations other than the one being shrunk. It keeps the first run of each.
pub(crate) const OTHERS: &str = "others";

/// Directory with the plan of each step.
const STEPS: &str = "steps";

/// The number of runs of a plan, and how many of them reproduced the violation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReproductionRate {
    pub(crate) hits: u32,
    pub(crate) runs: u32,
}

impl ReproductionRate {
    /// Formats the rate like `9 of 20 runs (95 % confidence interval: 26 to 66 %)`.
    pub(crate) fn describe(self) -> String {
        let interval = confidence_interval(wilson_interval(self.hits, self.runs));
        format!("{} of {} ({interval})", self.hits, plural(self.runs.into(), "run"))
    }
}

/// The occurrences of a different violation that was found while shrinking.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnrelatedViolationRecord {
    /// Earlier releases stored only its name.
    #[serde(default)]
    pub(crate) key: Option<FailureKey>,
    /// Number of runs that had this violation.
    pub(crate) seen: u32,
    /// Directory of the first such run, relative to the shrink directory.
    pub(crate) folder: Option<String>,
}

/// A scenario that reproduces the violation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FoundScenario {
    pub(crate) lines: Vec<String>,
    pub(crate) rate: ReproductionRate,
    /// The arguments of `squall run` that go with it; `None` if it needs the smallest plan.
    pub(crate) run: Option<String>,
}

/// The contents of `shrink.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShrinkState {
    pub(crate) squall_shrink: u32,
    /// Name of the run being shrunk.
    pub(crate) run: String,
    /// The failure to reproduce, without its symptom.
    #[serde(flatten, with = "failure_key::as_wanted")]
    pub(crate) wanted: FailureKey,
    /// Whether the user named the failure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_named: bool,
    /// The symptom that the user named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) symptom: Option<Symptom>,
    /// Describes the target violation in the example run, if its report shows another violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unreported: Option<String>,
    /// Reproduction rate of the plan before shrinking.
    pub(crate) before: ReproductionRate,
    /// Reproduction rate of the smallest plan, from runs made only to measure it.
    pub(crate) after: ReproductionRate,
    pub(crate) runs: u32,
    /// Descriptions of the reductions made in each shrink step.
    pub(crate) steps: Vec<Vec<String>>,
    pub(crate) clue: ShrinkHint,
    /// Whether the plan cannot be reduced further.
    pub(crate) finished: bool,
    /// Violations other than the target that turned up while shrinking, by failure group.
    pub(crate) others: BTreeMap<String, UnrelatedViolationRecord>,
    /// How many runs of the smallest plan produced each description of the violation. Numbers and
    /// names that vary between runs are replaced by placeholders, so that similar descriptions are
    /// counted together.
    #[serde(default)]
    pub(crate) witnesses: BTreeMap<String, u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scenario: Option<FoundScenario>,
}

/// The directory and saved state of a shrink.
pub(crate) struct ShrinkStore {
    pub(super) folder: OutputFolder,
    pub(crate) state: ShrinkState,
}

/// Reads the state and smallest plan from a shrink directory, or returns `None` if either is
/// missing.
pub(crate) fn read_progress(root: &Path) -> Option<(ShrinkState, RunPlan)> {
    let state = codec::from_json(&codec::read_file(root.join(STATE)).ok()?).ok()?;
    let plan = RunPlan::from_toml(&codec::read_file(root.join(PLAN)).ok()?).ok()?;
    Some((state, plan))
}

/// Returns the failure that an earlier shrink in `shrink_dir` tried to reproduce, if any.
pub(crate) fn read_target(shrink_dir: &Path) -> Option<TargetFailure> {
    let state: ShrinkState =
        codec::from_json(&codec::read_file(shrink_dir.join(STATE)).ok()?).ok()?;
    Some(state.target())
}

impl ShrinkState {
    /// Returns whether the original plan or a scenario has reproduced the violation.
    pub(crate) fn has_recurred(&self) -> bool {
        self.before.hits > 0 || self.scenario.is_some()
    }

    pub(crate) fn target(&self) -> TargetFailure {
        let key = self.wanted.with_symptom(self.symptom.clone().unwrap_or_default());
        TargetFailure { key, is_named: self.is_named || self.symptom.is_some() }
    }
}

impl ShrinkStore {
    /// Opens a shrink directory. Also returns the smallest plan if the same run was shrunk there
    /// before.
    ///
    /// # Errors
    /// Fails if the directory belongs to a different run or failure, or cannot be written.
    pub(crate) fn open(
        root: &Path,
        run: &str,
        target: &TargetFailure,
    ) -> Result<(ShrinkStore, Option<RunPlan>)> {
        let names = [STATE, PLAN, SCENARIO, EXAMPLE, OTHERS, STEPS, RUNNING];
        let folder = OutputFolder::for_job(root, "--to", &names)?;
        let new = ShrinkState {
            squall_shrink: 1,
            run: run.to_owned(),
            wanted: target.key.with_symptom(Symptom::default()),
            is_named: target.is_named,
            symptom: Some(target.key.symptom.clone())
                .filter(|it| target.is_named && !it.is_empty()),
            ..ShrinkState::default()
        };
        let mut store = ShrinkStore { folder, state: new };
        let Ok(text) = codec::read_file(root.join(STATE)) else { return Ok((store, None)) };
        let saved: ShrinkState = codec::from_json(&text)
            .map_err(|error| usage(format!("{}: {error}", root.join(STATE).display()), ""))?;
        if saved.run != run || !saved.wanted.in_system_of(&target.key).is_same(&store.state.wanted)
        {
            return Err(usage(
                format!(
                    "{} already contains the shrinking results of a different run: {}",
                    root.display(),
                    saved.run
                ),
                "choose another directory with `--to DIR`",
            ));
        }
        if saved.has_recurred() && saved.symptom != store.state.symptom {
            let dir = root.display();
            return Err(usage(
                format!("{dir} already contains the shrinking results for a different symptom"),
                "choose another directory with `--to DIR`",
            ));
        }
        let plan = codec::read_file(store.plan_path()).ok();
        let plan = plan.map(|text| RunPlan::from_toml(&text)).transpose();
        let plan = plan.map_err(|error| anyhow!("{}: {error}", store.plan_path().display()))?;
        store.state =
            ShrinkState { symptom: store.state.symptom, is_named: target.is_named, ..saved };
        Ok((store, plan))
    }

    /// Returns the path of the smallest plan.
    pub(crate) fn plan_path(&self) -> PathBuf {
        self.folder.root().join(PLAN)
    }

    pub(crate) fn scenario_path(&self) -> PathBuf {
        self.folder.root().join(SCENARIO)
    }

    pub(crate) fn save_scenario(&mut self, scenario: FoundScenario) -> Result<()> {
        let failure = printable(&self.state.target().key.to_string(), 300);
        self.folder.write(SCENARIO, &format!("# {failure}\n{}\n", scenario.lines.join("\n")))?;
        self.state.scenario = Some(scenario);
        self.save_state()
    }

    /// Returns the directory of the last run that reproduced the violation, if any.
    pub(crate) fn last_failing_run(&self) -> Option<RunDirectory> {
        let dir = RunDirectory::from_path(self.folder.root().join(EXAMPLE));
        dir.history().is_file().then_some(dir)
    }

    /// Increments the number of runs whose violation had this `description`. The counts show
    /// whether the plan breaks the rule in one way or in several.
    pub(crate) fn count_violation_description(&mut self, description: Option<&str>) {
        *self
            .state
            .witnesses
            .entry(description.map(normalize_message).unwrap_or_default())
            .or_default() += 1;
    }

    /// Saves a smaller failing plan as a new step, and keeps the earlier steps.
    pub(crate) fn save_smaller_plan(
        &mut self,
        plan: &RunPlan,
        reductions: &[PlanReduction],
    ) -> Result<()> {
        // Earlier witnesses may belong to a violation that this plan no longer has.
        self.state.witnesses.clear();
        self.count_violation_description(
            self.last_failing_run().and_then(|run| read_witness_summary(&run)).as_deref(),
        );
        self.state.steps.push(reductions.iter().map(ToString::to_string).collect());
        self.folder.write(&step_name(self.state.steps.len()), &plan.to_toml())?;
        self.folder.write(PLAN, &plan.to_toml())?;
        self.save_state()
    }

    /// Goes back to the plan from before the last shrink step, and returns it; `None` if there was
    /// no step. Used when the smaller plan turns out to reproduce the violation too rarely.
    pub(crate) fn undo_last_shrink_step(&mut self) -> Result<Option<RunPlan>> {
        if self.state.steps.pop().is_none() {
            return Ok(None);
        }
        let before = self.folder.root().join(step_name(self.state.steps.len()));
        let text = codec::read_file(&before).with_context(|| before.display().to_string())?;
        self.folder.write(PLAN, &text)?;
        self.save_state()?;
        RunPlan::from_toml(&text)
            .map(Some)
            .map_err(|error| anyhow!("{}: {error}", before.display()))
    }

    /// Saves the unshrunk plan as step 0.
    pub(crate) fn save_initial_plan(&mut self, plan: &RunPlan) -> Result<()> {
        self.folder.write(&step_name(0), &plan.to_toml())?;
        self.folder.write(PLAN, &plan.to_toml())?;
        self.save_state()
    }

    /// Moves a failed run's directory into the store, replacing the previous example.
    pub(crate) fn save_example(&self, dir: &RunDirectory) {
        self.folder.remove(EXAMPLE);
        if let Err(error) = self.keep_run(dir, EXAMPLE) {
            tracing::warn!(%error, "cannot keep the directory of a run");
        }
    }

    fn keep_run(&self, dir: &RunDirectory, name: &str) -> Result<()> {
        dir.move_to(&self.folder.create_dir(name)?)?;
        Ok(())
    }

    /// Rewrites the plan file with a header comment that gives the violation and its reproduction
    /// rate.
    pub(crate) fn annotate_plan_file(&self, plan: &RunPlan) -> Result<()> {
        let ShrinkState { run, after, .. } = &self.state;
        let rate = match after.runs {
            0 => String::new(),
            _ => format!("# Reproduced in {}.\n", after.describe()),
        };
        // Escape the text, since it comes from a run and a newline would end the TOML comment.
        let wanted = printable(&self.state.target().key.to_string(), 300);
        let text = format!("# {wanted}\n{rate}# Minimized from {run}.\n\n{}", plan.to_toml());
        self.folder.write(PLAN, &text)
    }

    /// Counts a violation other than the one being shrunk, and keeps the directory of its first
    /// run. Returns whether this is its first occurrence.
    pub(crate) fn record_unrelated_violation(
        &mut self,
        key: &FailureKey,
        dir: Option<&RunDirectory>,
    ) -> Result<bool> {
        let number = self.state.others.len() + 1;
        let mut other = self.state.others.remove(&key.to_string()).unwrap_or_default();
        other.key = Some(key.clone());
        other.seen += 1;
        let is_new = other.seen == 1;
        if is_new && let Some(dir) = dir {
            let name = self.folder.free_name(&format!("{OTHERS}/{number}"), "");
            other.folder = self.keep_run(dir, &name).is_ok().then_some(name);
        }
        self.state.others.insert(key.to_string(), other);
        self.save_state()?;
        Ok(is_new)
    }

    /// Writes the state to `shrink.json`.
    pub(crate) fn save_state(&self) -> Result<()> {
        let text = codec::to_pretty_json(&self.state);
        self.folder.write_claimed(STATE, &(text + "\n"))
    }
}

fn step_name(number: usize) -> String {
    format!("{STEPS}/{number:03}.toml")
}
