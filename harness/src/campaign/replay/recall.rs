//! Loads the plan, program and violation of the original run that is being replayed.

use std::ffi::OsString;
use std::path::Path;

use anyhow::Result;
use squall_checker::history::History;
use squall_checker::judge::{Traces, judge};
use squall_checker::verdict::Verdict;

use crate::campaign::replay::from_history::remember;
use crate::codec;
use crate::exit::usage;
use crate::options::history_file::{self, HistoryArgs};
use crate::options::plan::{read, with_cluster_file};
use crate::options::program::{self, ProgramArgs};
use crate::pack::Machine;
use crate::plan::Plan;
use crate::report::stdout;
use crate::results::group;
use crate::results::left::Left;
use crate::results::{Input, RunFolder};
use crate::systems::SystemPlan;
use crate::systems::program::Program;

/// The run to replay, as loaded from its directory or its history.
pub(crate) struct Recalled {
    /// Plan that replays the run, with each fault aimed at its recorded targets.
    pub(crate) plan: Plan,
    /// One sentence for each part of the run that cannot be replayed.
    pub(crate) left_out: Vec<String>,
    /// The program that the original run tested.
    then: Option<Program>,
}

/// The violation that the original run reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Broken {
    pub(crate) rule: String,
    pub(crate) message: String,
}

impl Recalled {
    /// Loads the run's saved plan. Reconstructs it from the history if there is none or `args`
    /// change it.
    pub(crate) fn of(input: &Input, history: &HistoryArgs, words: &[String]) -> Result<Recalled> {
        if let Some(folder) = input.folder().filter(|_| words.is_empty()) {
            let kept = [folder.replay(), folder.plan()].into_iter().filter(|plan| plan.exists());
            for plan in kept.map(|kept| read(&kept)) {
                let then = Program::in_folder(folder);
                match plan {
                    Ok(plan) => return Ok(Recalled { plan, left_out: Vec::new(), then }),
                    Err(error) => stdout::note(&format!("{error:#}")),
                }
            }
            stdout::note("this run has no readable plan; reconstructing the plan from its history");
        }
        if let Input::File(path) = input
            && words.is_empty()
            && is_plan(path)
        {
            return Ok(Recalled { plan: read(path)?, left_out: Vec::new(), then: None });
        }
        let history = history_file::read(&input.history(), history)?;
        let remembered = remember(&history, words)?;
        let then = history.header.as_ref().and_then(Program::in_header);
        Ok(Recalled { plan: remembered.plan, left_out: remembered.left_out, then })
    }

    /// Returns the program named in `args`, or else in the original run. `None` means the default.
    pub(crate) fn program_to_test(&self, args: &ProgramArgs) -> Result<Option<Program>> {
        let system = &self.plan.system;
        let now = args.of(system)?;
        let Some(then) = self.then.as_ref().filter(|then| then.named && now.is_none()) else {
            return Ok(now);
        };
        match then.again(system) {
            Ok(program) => Ok(Some(program)),
            Err(why) => {
                stdout::note(&format!("{why:#}; testing the default program instead"));
                Ok(None)
            }
        }
    }

    /// Reports whether the run's cluster file has changed since. If `is_fix`, the plan adopts the
    /// current contents, which may hold the fix. Otherwise it keeps the original ones.
    ///
    /// # Errors
    /// Fails if `is_fix` and the file is unreadable or incompatible with the run.
    pub(crate) fn heed_cluster_file(&mut self, is_fix: bool) -> Result<()> {
        let SystemPlan::ClusterFile(then) = &self.plan.system else { return Ok(()) };
        let Some(file) = then.file() else { return Ok(()) };
        let now = match with_cluster_file(self.plan.clone(), &file) {
            Ok(now) => now,
            Err(error) if is_fix => return Err(error),
            Err(_) => return Ok(()),
        };
        let is_same =
            matches!(&now.system, SystemPlan::ClusterFile(now) if now.cluster == then.cluster);
        let name = file.display();
        if is_same {
            return Ok(());
        }
        if is_fix {
            stdout::note(&format!(
                "{name} has changed since the original run; testing its current contents"
            ));
            self.plan = now;
        } else {
            stdout::note(&format!(
                "{name} has changed since the original run; this replay uses the original \
                 contents (use `--fixed` to test the current contents)"
            ));
        }
        Ok(())
    }

    /// Reports how this machine and program differ from the original run's, and returns the
    /// arguments that select the program to test (none for the default program).
    pub(crate) fn program(&self, args: &ProgramArgs, input: &Input) -> Result<Vec<OsString>> {
        let here = Machine::here();
        let there = input.folder().and_then(Machine::of_run);
        let differences = there.map(|there| here.differences(&there)).unwrap_or_default();
        differences.iter().for_each(|what| {
            stdout::note(&format!(
                "this machine differs from the one that made the original run: {what}"
            ))
        });
        let system = &self.plan.system;
        let now = self.program_to_test(args)?;
        if let Some(then) = &self.then {
            let now = now.clone().map_or_else(|| Program::usual(system), Ok);
            if let Some(now) = now.ok().filter(|now| now.sha256 != then.sha256) {
                stdout::note(&format!("testing a different program: {}", now.describe()));
                stdout::note(&format!("  the original run tested {}", then.describe()));
            }
        }
        Ok(now.iter().map(|program| program::word(&program.path).into()).collect())
    }
}

/// Returns whether the file holds a plan, as corpus files do, rather than a history.
fn is_plan(path: &Path) -> bool {
    codec::read_file(path).is_ok_and(|text| Plan::from_json(&text).is_ok())
}

impl Broken {
    /// Returns the first violation of the run, if it had one.
    pub(crate) fn in_run(input: &Input, history: &HistoryArgs) -> Result<Option<Broken>> {
        if let Some(left) = input.folder().and_then(Left::in_folder) {
            let first = left.violations().next();
            return Ok(first.map(|finding| Broken {
                rule: finding.rule.clone(),
                message: finding.message.clone(),
            }));
        }
        if is_plan(&input.history()) {
            return Ok(None);
        }
        Ok(Broken::in_history(&history_file::read(&input.history(), history)?))
    }

    fn in_history(history: &History) -> Option<Broken> {
        let judgement = judge(history, Traces::Missing);
        let broken = judgement.findings.iter().find(|it| it.verdict == Verdict::Invalid)?;
        Some(Broken { rule: broken.rule.clone(), message: broken.message.clone() })
    }

    /// Returns the first violation of the run, or a usage error if it had none.
    pub(crate) fn expected(input: &Input, history: &HistoryArgs) -> Result<Broken> {
        if let Some(broken) = Broken::in_run(input, history)? {
            return Ok(broken);
        }
        // `latest` may point to a replay of the intended run, so suggest the newest invalid run.
        let is_broken = |run: &RunFolder| {
            Left::in_folder(run).is_some_and(|left| left.violations().next().is_some())
        };
        let run = input.folder().map(RunFolder::typed);
        let other = run.and_then(|run| RunFolder::newest(run.parent()?, is_broken));
        let such = other.map(|run| format!(", such as `{}`", run.typed().display()));
        let hint = format!("choose a run whose verdict is invalid{}", such.unwrap_or_default());
        Err(usage("this run has no violation", &hint))
    }

    /// Returns the name of the failure group that this violation belongs to.
    pub(crate) fn group(&self, plan: &Plan) -> String {
        group::name(plan.system.name(), &self.rule, &self.message)
    }
}
