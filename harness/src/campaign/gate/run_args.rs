//! Turns a gate check into the arguments of `squall run`.

use std::path::{Path, PathBuf};

use super::file::{GateCheck, TestedVersion};
use crate::command_line::{SquallCommand, shell_quote_path};
use crate::download::is_release_spec;
use crate::image::is_image_reference;
use crate::options::plan::{
    cluster_file_path, parse_run_args, plan_from_args, read_plan, setting_arg,
};
use crate::options::program;
use crate::plan::schedule::profiles::DEFAULT;
use crate::seed::seed_for_run;

const PROGRAM: &str = "--program";
const UPGRADE_FROM: &str = "--upgrade-from";
const SCHEMA_BUG: &str = "--schema-bug";

impl GateCheck {
    /// Returns the program that the nodes run before a rolling upgrade.
    pub(crate) fn upgrade_from_program(&self) -> Option<PathBuf> {
        let from_usual_table = || {
            let args: Vec<String> = self.run.split_whitespace().map(str::to_owned).collect();
            parse_run_args(&args).ok()?.upgrade.upgrade_from.filter(|_| self.plan.is_none())
        };
        let named = option_value(self.run.split_whitespace(), UPGRADE_FROM);
        named.map(PathBuf::from).or_else(from_usual_table)
    }

    /// Returns the arguments of `squall run` for one run.
    pub(crate) fn run_args(&self, seed: u64, version: TestedVersion) -> Vec<String> {
        let mut args: Vec<String> = self.run.split_whitespace().map(str::to_owned).collect();
        if let Some(plan) = self.plan_file() {
            // Start the new version from the current cluster file, not the copy in the plan.
            args.extend(read_plan(&plan).ok().as_ref().and_then(cluster_file_path));
            args.push(format!("--plan={}", plan.display()));
        } else {
            args.push(format!("--seed={seed}"));
            args.extend(self.needs_single_faults(&args).then(|| format!("--faults={DEFAULT}")));
        }
        args.extend(self.settings.iter().map(|(name, value)| setting_arg(name, value)));
        let old = self.old_version_program().filter(|_| version == TestedVersion::Old);
        if old.is_some() {
            args = without_option(strip_bug_flags(args), PROGRAM);
        }
        args.extend(old.or(self.program.clone()).as_deref().map(program::program_arg));
        args
    }

    /// Returns whether the check limits outages or latency, and `args` would get episodes only by
    /// default. Overlapping faults may leave no majority, which no such limit allows for.
    fn needs_single_faults(&self, args: &[String]) -> bool {
        let limits = [self.max_outage_ms, self.max_read_p99_ms, self.max_write_p99_ms];
        let ratios = [self.max_outage_ratio, self.max_read_p99_ratio, self.max_write_p99_ratio];
        let names_faults =
            |arg: &String| arg.starts_with("--faults") || arg.starts_with("--overlap");
        limits.iter().chain(&ratios).any(Option::is_some)
            && !args.iter().any(names_faults)
            // An upgrade never has episodes, and planning it would download the old release.
            && self.upgrade_from_program().is_none()
            && plan_from_args(args).is_ok_and(|plan| plan.has_episodes())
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

    /// Returns the arguments of a run of the new version, changed so that planning the run fetches
    /// nothing: if it names a release or an image, its programs are left out.
    pub(crate) fn run_args_without_downloads(&self, seed: u64) -> Vec<String> {
        let args = self.run_args(seed, TestedVersion::New);
        let is_fetched = |option| {
            let value = option_value(args.iter().map(String::as_str), option);
            value.is_some_and(|value| needs_download(Path::new(value)))
        };
        if !is_fetched(PROGRAM) && !is_fetched(UPGRADE_FROM) {
            return args;
        }
        let mut args = without_option(without_option(args, PROGRAM), UPGRADE_FROM);
        args.retain(|arg| arg != SCHEMA_BUG);
        args
    }

    /// Returns whether the check names the program under test itself.
    pub(crate) fn names_program(&self) -> bool {
        self.program.is_some() || option_value(self.run.split_whitespace(), PROGRAM).is_some()
    }

    /// Returns the seed of the run with this 0-based number. A saved plan has its own.
    pub(crate) fn seed_of_run(&self, gate_seed: u64, number: u32) -> u64 {
        let saved = self.plan_file().and_then(|plan| read_plan(&plan).ok());
        saved.map_or_else(|| seed_for_run(gate_seed, number.into()), |plan| plan.seed)
    }

    /// Returns the shell command that makes one of the check's runs.
    pub(crate) fn command_line(&self, seed: u64, version: TestedVersion) -> String {
        let mut command = SquallCommand::new("run").args(self.run_args(seed, version)).to_string();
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

/// Returns the value of `option` in `args`, given as `--name VALUE` or `--name=VALUE`.
fn option_value<'a>(mut args: impl Iterator<Item = &'a str>, option: &str) -> Option<&'a str> {
    let arg = args.find(|arg| arg.split('=').next() == Some(option))?;
    arg.split_once('=').map(|(_, value)| value).or_else(|| args.next())
}

/// Removes every use of `option`, with its value.
fn without_option(args: Vec<String>, option: &str) -> Vec<String> {
    let mut kept = Vec::new();
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        if arg == option {
            args.next();
        } else if arg.split('=').next() != Some(option) {
            kept.push(arg);
        }
    }
    kept
}

/// Removes the arguments that plant a bug.
pub(super) fn strip_bug_flags(args: Vec<String>) -> Vec<String> {
    let mut args = without_option(args, "--bug");
    args.retain(|arg| arg != SCHEMA_BUG);
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_version_runs_without_the_bugs_of_the_new_one() {
        let run = "quorum --upgrade-from /old/squall --schema-bug --bug Q01".to_owned();
        let check = GateCheck { run, ..GateCheck::default() };
        assert_eq!(check.upgrade_from_program(), Some("/old/squall".into()));
        let old = check.run_args(7, TestedVersion::Old).join(" ");
        assert_eq!(old, "quorum --upgrade-from /old/squall --seed=7 --program=/old/squall");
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
            "PATH=bin:\"$PATH\" squall run my.toml --time 3s --seed=7 '--program=new build/store'"
        );
    }
}
