//! Stores the progress of a shrink on disk, including every smaller plan that still failed, so that
//! it can be resumed after any interruption.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};
use squall_checker::escape::visible;

use super::{Clue, Cut};
use crate::codec;
use crate::exit::usage;
use crate::plan::Plan;
use crate::report::words::confidence_interval;
use crate::results::RunFolder;
use crate::results::group::{identity, shape};
use crate::results::left::witness;
use crate::statistics::wilson;

/// State file, used for resuming and by other tools.
const STATE: &str = "shrink.json";
/// File with the smallest failing plan so far.
pub(crate) const PLAN: &str = "plan.toml";
/// Directory of the last run that reproduced the violation.
pub(crate) const EXAMPLE: &str = "example";
/// Directory with the first run of each different violation.
pub(crate) const OTHERS: &str = "others";

/// The number of runs of a plan, and how many of them reproduced the violation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rate {
    pub(crate) hits: u32,
    pub(crate) runs: u32,
}

impl Rate {
    /// Formats the rate like `9 of 20 runs (95 % confidence interval: 26 to 66 %)`.
    pub(crate) fn text(self) -> String {
        let interval = confidence_interval(wilson(self.hits, self.runs));
        format!("{} of {} runs ({interval})", self.hits, self.runs)
    }
}

/// The occurrences of a different violation that was found while shrinking.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Other {
    /// Number of runs that had this violation.
    pub(crate) seen: u32,
    /// Directory of the first such run, relative to the shrink directory.
    pub(crate) folder: Option<String>,
}

/// The contents of `shrink.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) squall_shrink: u32,
    /// Name of the run being shrunk.
    pub(crate) run: String,
    /// Name of the failure group to reproduce.
    pub(crate) wanted: String,
    /// Reproduction rate before any cut.
    pub(crate) before: Rate,
    /// Reproduction rate of the smallest plan, from runs made only to measure it.
    pub(crate) after: Rate,
    pub(crate) runs: u32,
    /// Descriptions of the cuts made in each step.
    pub(crate) steps: Vec<Vec<String>>,
    pub(crate) clue: Clue,
    /// Whether the plan cannot be reduced further.
    pub(crate) finished: bool,
    /// Different violations found while shrinking, by failure group.
    pub(crate) others: BTreeMap<String, Other>,
    /// Number of runs of the smallest plan for each witness, with its numbers masked.
    #[serde(default)]
    pub(crate) witnesses: BTreeMap<String, u32>,
}

/// The directory and saved state of a shrink.
pub(crate) struct Store {
    pub(crate) root: PathBuf,
    pub(crate) state: State,
}

/// Reads the state and smallest plan from a shrink directory, or returns `None` if either is
/// missing.
pub(crate) fn read(root: &Path) -> Option<(State, Plan)> {
    let state = codec::from_json(&codec::read_file(root.join(STATE)).ok()?).ok()?;
    let plan = Plan::from_toml(&codec::read_file(root.join(PLAN)).ok()?).ok()?;
    Some((state, plan))
}

/// Returns the failure group that an earlier shrink in `root` tried to reproduce, if any.
pub(crate) fn wanted_in(root: &Path) -> Option<String> {
    let state: State = codec::from_json(&codec::read_file(root.join(STATE)).ok()?).ok()?;
    Some(state.wanted)
}

impl Store {
    /// Opens a shrink directory. Also returns the smallest plan if the same run was shrunk there
    /// before.
    ///
    /// # Errors
    /// Fails if the directory belongs to a different run or cannot be written.
    pub(crate) fn open(root: &Path, run: &str, wanted: &str) -> Result<(Store, Option<Plan>)> {
        fs::create_dir_all(root).with_context(|| format!("cannot create {}", root.display()))?;
        let new = State {
            squall_shrink: 1,
            run: run.to_owned(),
            wanted: wanted.to_owned(),
            ..State::default()
        };
        let mut store = Store { root: root.to_owned(), state: new };
        let Ok(text) = codec::read_file(root.join(STATE)) else { return Ok((store, None)) };
        let there: State = codec::from_json(&text)
            .map_err(|error| usage(format!("{}: {error}", root.join(STATE).display()), ""))?;
        if there.run != run || identity(&there.wanted) != identity(wanted) {
            return Err(usage(
                format!(
                    "{} already contains the shrinking results of a different run: {}",
                    root.display(),
                    there.run
                ),
                "choose another directory with `--to DIR`",
            ));
        }
        let plan = codec::read_file(store.plan()).ok();
        let plan = plan.map(|text| Plan::from_toml(&text)).transpose();
        let plan = plan.map_err(|error| anyhow!("{}: {error}", store.plan().display()))?;
        store.state = there;
        Ok((store, plan))
    }

    /// Returns the path of the smallest plan.
    pub(crate) fn plan(&self) -> PathBuf {
        self.root.join(PLAN)
    }

    /// Returns the directory of the last run that reproduced the violation, if any.
    pub(crate) fn example(&self) -> Option<RunFolder> {
        let folder = RunFolder::at(self.root.join(EXAMPLE));
        folder.history().is_file().then_some(folder)
    }

    /// Counts a run's witness, which distinguishes different violations of the same rule.
    pub(crate) fn note_witness(&mut self, sentence: Option<&str>) {
        *self.state.witnesses.entry(sentence.map(shape).unwrap_or_default()).or_default() += 1;
    }

    /// Saves a smaller failing plan as a new step, and keeps the earlier steps.
    pub(crate) fn keep(&mut self, plan: &Plan, left_out: &[Cut]) -> Result<()> {
        // Earlier witnesses may belong to a violation that this plan no longer has.
        self.state.witnesses.clear();
        self.note_witness(self.example().and_then(|run| witness(&run)).as_deref());
        self.state.steps.push(left_out.iter().map(ToString::to_string).collect());
        let step = self.root.join(format!("steps/{:03}.toml", self.state.steps.len()));
        fs::create_dir_all(self.root.join("steps"))
            .context("cannot create the `steps` directory")?;
        write_whole(&step, &plan.to_toml())?;
        write_whole(&self.plan(), &plan.to_toml())?;
        self.write()
    }

    /// Undoes the last step because it rarely reproduces. Returns the previous plan, if there is
    /// one.
    pub(crate) fn take_back(&mut self) -> Result<Option<Plan>> {
        if self.state.steps.pop().is_none() {
            return Ok(None);
        }
        let before = self.root.join(format!("steps/{:03}.toml", self.state.steps.len()));
        let text = codec::read_file(&before).with_context(|| before.display().to_string())?;
        write_whole(&self.plan(), &text)?;
        self.write()?;
        Plan::from_toml(&text).map(Some).map_err(|error| anyhow!("{}: {error}", before.display()))
    }

    /// Saves the unshrunk plan as step 0.
    pub(crate) fn begin(&mut self, plan: &Plan) -> Result<()> {
        fs::create_dir_all(self.root.join("steps"))
            .context("cannot create the `steps` directory")?;
        write_whole(&self.root.join("steps/000.toml"), &plan.to_toml())?;
        write_whole(&self.plan(), &plan.to_toml())?;
        self.write()
    }

    /// Moves a failed run's directory into the store, replacing the previous example.
    pub(crate) fn keep_example(&self, folder: &RunFolder) {
        let example = self.root.join(EXAMPLE);
        let _ = fs::remove_dir_all(&example);
        if let Err(error) = folder.move_to(&example) {
            tracing::warn!(%error, "cannot keep the directory of a run");
        }
    }

    /// Rewrites the plan file with a header comment that gives the violation and its reproduction
    /// rate.
    pub(crate) fn sign(&self, plan: &Plan) -> Result<()> {
        let State { run, wanted, after, .. } = &self.state;
        let rate = match after.runs {
            0 => String::new(),
            _ => format!("# Reproduced in {}.\n", after.text()),
        };
        // Escape the text, since it comes from a run and a newline would end the TOML comment.
        let wanted = visible(wanted, 300);
        let text = format!("# {wanted}\n{rate}# Minimized from {run}.\n\n{}", plan.to_toml());
        write_whole(&self.plan(), &text)
    }

    /// Counts a different violation and keeps its first run. Returns whether the violation is new.
    pub(crate) fn note_other(&mut self, group: &str, folder: Option<&RunFolder>) -> Result<bool> {
        let number = self.state.others.len() + 1;
        let other = self.state.others.entry(group.to_owned()).or_default();
        other.seen += 1;
        let is_new = other.seen == 1;
        if let (true, Some(folder)) = (is_new, folder) {
            let name = format!("{OTHERS}/{number}");
            let kept = fs::create_dir_all(self.root.join(OTHERS))
                .and_then(|()| folder.move_to(&self.root.join(&name)));
            other.folder = kept.is_ok().then_some(name);
        }
        self.write()?;
        Ok(is_new)
    }

    /// Writes the state to `shrink.json`.
    pub(crate) fn write(&self) -> Result<()> {
        let text = codec::pretty(&self.state);
        write_whole(&self.root.join(STATE), &(text + "\n"))
    }
}

/// Writes through a temporary file and a rename, so that readers never see a partial file.
fn write_whole(path: &Path, text: &str) -> Result<()> {
    let beside = path.with_extension("new");
    let written = fs::write(&beside, text).and_then(|()| fs::rename(&beside, path));
    written.with_context(|| format!("cannot write {}", path.display()))
}
