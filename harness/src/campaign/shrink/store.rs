//! The folder of a shrink: each plan that was smaller and still failed, so that it can go on after
//! any end.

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

/// What is known, for programs and to go on.
const STATE: &str = "shrink.json";
/// The smallest plan so far.
pub(crate) const PLAN: &str = "plan.toml";
/// The last run that failed.
pub(crate) const EXAMPLE: &str = "example";
/// The first run of each other violation.
pub(crate) const OTHERS: &str = "others";

/// How often a plan failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rate {
    pub(crate) hits: u32,
    pub(crate) runs: u32,
}

impl Rate {
    /// The rate in percent with its interval of 95 %: `9 of 20 runs (26 to 66 % at 95 %)`.
    pub(crate) fn text(self) -> String {
        let interval = confidence_interval(wilson(self.hits, self.runs));
        format!("{} of {} runs ({interval})", self.hits, self.runs)
    }
}

/// Another violation that came up on the way.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Other {
    /// How often.
    pub(crate) seen: u32,
    /// The folder of the first run, below that of the shrink.
    pub(crate) folder: Option<String>,
}

/// What stands in `shrink.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) squall_shrink: u32,
    /// The run that is made smaller.
    pub(crate) run: String,
    /// The group of failures that it belongs to.
    pub(crate) wanted: String,
    /// How often it failed before anything was left out.
    pub(crate) before: Rate,
    /// How often the smallest plan failed, in runs made for nothing else.
    pub(crate) after: Rate,
    pub(crate) runs: u32,
    /// What each step left out.
    pub(crate) steps: Vec<Vec<String>>,
    pub(crate) clue: Clue,
    /// Whether nothing more can be left out.
    pub(crate) finished: bool,
    /// By their groups.
    pub(crate) others: BTreeMap<String, Other>,
    /// What the witnesses of the smallest plan say, without numbers, and how often.
    #[serde(default)]
    pub(crate) witnesses: BTreeMap<String, u32>,
}

/// The folder of a shrink.
pub(crate) struct Store {
    pub(crate) root: PathBuf,
    pub(crate) state: State,
}

/// What a shrink left in its folder, and its smallest plan; `None` if it did not begin.
pub(crate) fn read(root: &Path) -> Option<(State, Plan)> {
    let state = codec::from_json(&codec::read_file(root.join(STATE)).ok()?).ok()?;
    let plan = Plan::from_toml(&codec::read_file(root.join(PLAN)).ok()?).ok()?;
    Some((state, plan))
}

/// The group of failures that was looked for in this folder, if one was.
pub(crate) fn wanted_in(root: &Path) -> Option<String> {
    let state: State = codec::from_json(&codec::read_file(root.join(STATE)).ok()?).ok()?;
    Some(state.wanted)
}

impl Store {
    /// Opens the folder. If the same run was made smaller there before, its smallest plan comes
    /// with it.
    ///
    /// # Errors
    /// If another run was made smaller there, or the folder cannot be written.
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

    /// Where the smallest plan is.
    pub(crate) fn plan(&self) -> PathBuf {
        self.root.join(PLAN)
    }

    /// The folder of the last run that failed, if one did.
    pub(crate) fn example(&self) -> Option<RunFolder> {
        let folder = RunFolder::at(self.root.join(EXAMPLE));
        folder.history().is_file().then_some(folder)
    }

    /// Enters what the witness of a run says. Two violations can break the same rule.
    pub(crate) fn note_witness(&mut self, sentence: Option<&str>) {
        *self.state.witnesses.entry(sentence.map(shape).unwrap_or_default()).or_default() += 1;
    }

    /// Keeps a smaller plan that has failed, beside all before it.
    pub(crate) fn keep(&mut self, plan: &Plan, left_out: &[Cut]) -> Result<()> {
        // Those before it may have been of a violation that this plan no longer has.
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

    /// Takes the last step back, as it hardly ever fails; the plan before it, if there is one.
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

    /// Keeps what was there before the first step.
    pub(crate) fn begin(&mut self, plan: &Plan) -> Result<()> {
        fs::create_dir_all(self.root.join("steps"))
            .context("cannot create the `steps` directory")?;
        write_whole(&self.root.join("steps/000.toml"), &plan.to_toml())?;
        write_whole(&self.plan(), &plan.to_toml())?;
        self.write()
    }

    /// Keeps the folder of a run that failed in place of the one before.
    pub(crate) fn keep_example(&self, folder: &RunFolder) {
        let example = self.root.join(EXAMPLE);
        let _ = fs::remove_dir_all(&example);
        if let Err(error) = folder.move_to(&example) {
            tracing::warn!(%error, "cannot keep the directory of a run");
        }
    }

    /// Says in the file of the smallest plan what it shows and how often.
    pub(crate) fn sign(&self, plan: &Plan) -> Result<()> {
        let State { run, wanted, after, .. } = &self.state;
        let rate = match after.runs {
            0 => String::new(),
            _ => format!("# Reproduced in {}.\n", after.text()),
        };
        // The words come from a run, and a line end would leave the comment.
        let wanted = visible(wanted, 300);
        let text = format!("# {wanted}\n{rate}# Minimized from {run}.\n\n{}", plan.to_toml());
        write_whole(&self.plan(), &text)
    }

    /// Enters another violation, and keeps the folder of its first run.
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

    /// Writes what is known.
    pub(crate) fn write(&self) -> Result<()> {
        let text = codec::pretty(&self.state);
        write_whole(&self.root.join(STATE), &(text + "\n"))
    }
}

/// A reader sees the old file or the new one.
fn write_whole(path: &Path, text: &str) -> Result<()> {
    let beside = path.with_extension("new");
    let written = fs::write(&beside, text).and_then(|()| fs::rename(&beside, path));
    written.with_context(|| format!("cannot write {}", path.display()))
}
