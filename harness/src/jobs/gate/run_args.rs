//! Turns a gate check into the options of its runs.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::file::{GateCheck, GateFile, TestedVersion};
use crate::host::download::is_release_spec;
use crate::host::image::is_image_reference;
use crate::jobs::JobIdentity;
use crate::plan::options::plan::checkout::CheckoutSearch;
use crate::plan::options::plan::read_plan;
use crate::plan::options::run_options::RunOptions;
use crate::plan::schedule::profiles::DEFAULT;
use crate::stores::identity::DEFAULT_FILE;
use crate::support::command_line::{SquallCommand, shell_quote_path};
use crate::support::seed::seed_for_run;

impl GateFile {
    /// Identifies this gate for its journal.
    pub(crate) fn identity(&self) -> JobIdentity {
        let versions = [TestedVersion::New, TestedVersion::Old];
        let runs = self.checks.iter().flat_map(|check| versions.map(|it| check.run_options(1, it)));
        let dirs =
            self.checks.iter().filter_map(|check| std::fs::read_dir(check.programs.as_ref()?).ok());
        let programs = dirs.flatten().flatten().map(|entry| entry.path());
        let files = programs.chain(self.checks.iter().filter_map(|check| check.squall.clone()));
        let mut runs: Vec<RunOptions> = runs.collect();
        runs.dedup();
        let files = files.chain(runs.iter().filter_map(|run| run.scenario.clone()));
        JobIdentity::new(&format!("{self:?}"), &runs, files.collect())
    }
}

impl GateCheck {
    /// Returns the options in `run` and those that repeat `plan`, with the check's settings.
    pub(super) fn written_options(&self) -> Result<RunOptions> {
        let mut options = RunOptions::from_line(&self.run)?;
        if let Some(plan) = self.plan_file() {
            if let Some(file) = &self.cluster_file {
                options.test.system = Some(file.display().to_string());
            }
            options.plan = Some(plan);
        }
        options.scenario = self.scenario.clone().or(options.scenario);
        options.test.set.extend(self.settings.clone());
        Ok(options)
    }

    /// Finds the current cluster file for `plan`, unless `run` names it. The gate file is in `gate_dir`.
    ///
    /// # Errors
    /// Why the file is unknown.
    pub(super) fn find_cluster_file(&mut self, gate_dir: &Path) -> Result<(), String> {
        let is_named = self.written_options().is_ok_and(|it| it.test.system.is_some());
        // The validation reports an unreadable plan.
        let Some(Ok(plan)) = self.plan_file().map(|path| read_plan(&path)) else { return Ok(()) };
        let Some(saved) = plan.system.file() else { return Ok(()) };
        let is_of_url = plan.system.server_url().is_some() && saved.files.parent().is_none();
        if is_named || is_of_url {
            return Ok(());
        }
        let search = CheckoutSearch::new(saved, gate_dir);
        match search.current_file() {
            Ok(file) => {
                search.mention_file(&file);
                self.cluster_file = Some(file);
                Ok(())
            }
            // A plan with a relative path belongs to no other checkout.
            Err(_)
                if saved.files.is_relative()
                    && !search.has_other_candidate()
                    && !Path::new(DEFAULT_FILE).exists() =>
            {
                Ok(())
            }
            Err(why) => Err(format!("`plan`: {why}; name the file with `run = \"FILE.toml\"`")),
        }
    }

    /// Returns the program that the nodes run before a rolling upgrade.
    pub(crate) fn upgrade_from_program(&self) -> Option<PathBuf> {
        let written = self.written_options().ok()?;
        written
            .upgrade
            .upgrade_from
            .clone()
            .or_else(|| written.planner().ok()?.options.upgrade.upgrade_from)
    }

    /// Returns the options of one run of a check that has been validated.
    pub(crate) fn run_options(&self, seed: u64, version: TestedVersion) -> RunOptions {
        let mut run = self.written_options().unwrap_or_default();
        if run.upgrade.is_undisturbed() {
            run.test.clear_faults();
            run.test.seed = Some(seed);
        } else if run.plan.is_none() {
            run.test.seed = Some(seed);
            // The printed command must have the gate's faults too.
            let has_other_default =
                run.planner().is_ok_and(|it| it.is_default_run_of_built_in_store());
            if run.scenario.is_none() && (has_other_default || self.needs_single_faults(&run)) {
                run.test.faults = Some(DEFAULT.into());
            }
        }
        let old = self.old_version_program().filter(|_| version == TestedVersion::Old);
        if old.is_some() {
            (run.test.bug, run.upgrade.schema_bug) = (None, false);
        }
        run.program.program = old.or(self.program.clone()).or(run.program.program);
        run
    }

    /// Returns whether the check limits outages or latency, and a cluster file would choose its
    /// faults. Episodes and power failures may leave no majority, which no such limit allows for.
    fn needs_single_faults(&self, run: &RunOptions) -> bool {
        let is_open = self.has_limits() && run.test.named_faults().is_none();
        is_open
            && run.planner().is_ok_and(|it| match it.named_faults() {
                Some(_) => it.plan(1).is_ok_and(|plan| plan.has_episodes()),
                None => !it.store.spec().has_known_pace,
            })
    }

    /// Names the entries of `survives` that no run injects, unless the check chooses its faults.
    pub(crate) fn describe_untested_claims(
        &self,
        seed: u64,
        n_runs: u32,
        took_effect: Option<&dyn Fn(&str) -> bool>,
    ) -> Option<String> {
        let written = self.written_options().ok().filter(|it| it.scenario.is_none())?;
        let is_limited = self.needs_single_faults(&written);
        let why = "limits on outages and latency assume single faults; add a check without limits";
        let planner = self.run_options(seed, TestedVersion::New).planner().ok()?;
        let plans = self.plan.is_none().then(|| planner.first_plans(seed, n_runs))?;
        let claims =
            planner.describe_untested_claims(&plans, is_limited.then_some(why), took_effect);
        let membership = took_effect.and_then(|it| planner.describe_untested_membership(it));
        claims.into_iter().chain(membership).reduce(|one, other| format!("{one}; {other}"))
    }

    /// Returns the plan file to repeat. If `plan` is a run directory, that is the plan saved in it.
    pub(super) fn plan_file(&self) -> Option<PathBuf> {
        let plan = self.plan.as_ref()?;
        let mut kept = ["replay.json", "plan.json"].map(|name| plan.join(name));
        // Episodes follow the leaders of the new run, which their recorded times would miss.
        if read_plan(&kept[1]).is_ok_and(|plan| plan.has_episodes()) {
            kept.reverse();
        }
        Some(kept.into_iter().find(|kept| kept.exists()).unwrap_or_else(|| plan.clone()))
    }

    /// Returns the flag with which a run of `plan` is refused if the machine lacks a requested
    /// fault.
    pub(super) fn flag_requiring_faults_of_plan(&self) -> Option<String> {
        let plan = read_plan(&self.plan_file()?).ok()?;
        if plan.requested.is_empty() {
            return None;
        }
        Some(format!("--asked={}", plan.requested.join(",")))
    }

    /// Returns the options of a run of the new version, changed so that planning the run fetches
    /// nothing: if it names a release or an image, its programs are left out.
    pub(crate) fn run_options_without_downloads(&self, seed: u64) -> RunOptions {
        let mut run = self.run_options(seed, TestedVersion::New);
        if run.program.program.iter().chain(&run.upgrade.upgrade_from).any(|it| needs_download(it))
        {
            (run.program, run.upgrade) = Default::default();
        }
        run
    }

    /// Returns whether the check names the program under test itself.
    pub(crate) fn names_program(&self) -> bool {
        self.run_options(1, TestedVersion::New).program.program.is_some()
    }

    /// Returns the seed of the run with this 0-based number. A saved plan has its own.
    pub(crate) fn seed_of_run(&self, gate_seed: u64, number: u32) -> u64 {
        let saved = self.plan_file().and_then(|plan| read_plan(&plan).ok());
        saved.map_or_else(|| seed_for_run(gate_seed, number.into()), |plan| plan.seed)
    }

    /// Returns the shell command that makes one of the check's runs.
    pub(crate) fn command_line(&self, seed: u64, version: TestedVersion) -> String {
        let args = self.run_options(seed, version).to_args();
        let mut command = SquallCommand::new("run").args(args).args(&self.live_args).to_string();
        if let Some(squall) = &self.squall {
            command = command.replacen("squall", &shell_quote_path(squall), 1);
        }
        match self.programs.as_ref().filter(|_| version == TestedVersion::New) {
            Some(dir) => format!("PATH={}:\"$PATH\" {command}", shell_quote_path(dir)),
            None => command,
        }
    }
}

/// Returns whether `program` is a published release or the name of an image, rather than a file.
pub(crate) fn needs_download(program: &Path) -> bool {
    is_release_spec(program) || (is_image_reference(program) && !program.exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_version_runs_without_the_bugs_of_the_new_one() {
        let run = "quorum --upgrade-from /old/squall --schema-bug --bug Q01".to_owned();
        let check = GateCheck { run, ..GateCheck::default() };
        assert_eq!(check.upgrade_from_program(), Some("/old/squall".into()));
        let old = check.run_options(7, TestedVersion::Old).to_args().join(" ");
        assert_eq!(old, "quorum --seed=7 --upgrade-from=/old/squall --program=/old/squall");
    }

    #[test]
    fn a_printed_command_keeps_the_seed_and_the_programs() {
        let check = GateCheck {
            run: "my.toml --time 3s".into(),
            program: Some("new build/store".into()),
            programs: Some("bin".into()),
            ..GateCheck::default()
        };
        assert_eq!(
            check.command_line(7, TestedVersion::New),
            "PATH=bin:\"$PATH\" squall run my.toml --seed=7 --time=3s '--program=new build/store'"
        );
    }
}
