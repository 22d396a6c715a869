//! The one description of a run that `squall run`, `[usual]`, gates and campaigns share.
//!
//! An option that is not given is `None`, `false` or empty, even if it has a default. Reading and
//! writing go through clap's and serde's descriptions of the fields, and `plan/merge.rs` lists them
//! for merging. docs/cluster-file.md has the order in which the sources are merged.

use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, MutexGuard};

use anyhow::Result;
use clap::{Args, Command, FromArgMatches};
use serde::{Serialize, Serializer};
use serde_json::Value;

use super::near_misses::intended_argument;
use super::plan::{PlanArgs, plan_argument_ids};
use super::program::ProgramArgs;
use super::run_mode::RunModeArgs;
use super::upgrade::UpgradeArgs;
use crate::support::codec;
use crate::support::exit::usage;
use crate::support::parse::duration::format_time_ms;
use crate::support::spelling::did_you_mean;

/// The options that make no sense with `--scenario`.
pub(super) const SCENARIO_CONFLICTS: [&str; 7] =
    ["time", "overlap", "fault_every", "fault_for", "fault_intensity", "upgrade_from", "exact"];

/// The options that describe a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Args)]
pub(crate) struct RunOptions {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) test: PlanArgs,

    /// Run this plan file (JSON or TOML, with at most 100000 faults) instead of generating a plan;
    /// `-` reads standard input. If SYSTEM is a cluster file, Squall uses that file instead of the
    /// copy stored in the plan
    #[arg(long, value_name = "FILE", conflicts_with_all = plan_argument_ids().skip(1))]
    #[serde(serialize_with = "write_path")]
    pub(crate) plan: Option<PathBuf>,

    /// Take the steps in this file, such as `write x 1 at leader as L` and `isolate L`, instead of
    /// random faults (docs/scenarios.md). `-` reads one step at a time from standard input, and
    /// answers each with a line of JSON
    #[arg(long, value_name = "FILE", conflicts_with_all = SCENARIO_CONFLICTS)]
    #[serde(serialize_with = "write_path")]
    pub(crate) scenario: Option<PathBuf>,

    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) upgrade: UpgradeArgs,

    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) program: ProgramArgs,

    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) mode: RunModeArgs,
}

pub(super) fn write_path<S: Serializer>(path: &Option<PathBuf>, to: S) -> Result<S::Ok, S::Error> {
    path.as_deref().map(Path::to_string_lossy).serialize(to)
}

pub(super) fn write_time<S: Serializer>(ms: &Option<u64>, to: S) -> Result<S::Ok, S::Error> {
    ms.map(format_time_ms).serialize(to)
}

/// Returns clap's description of [`RunOptions`]. Campaigns use it thousands of times.
pub(super) fn definition() -> MutexGuard<'static, Command> {
    static COMMAND: LazyLock<Mutex<Command>> = LazyLock::new(|| {
        let command = Command::new("run").no_binary_name(true).disable_help_flag(true);
        Mutex::new(RunOptions::augment_args(command))
    });
    COMMAND.lock().expect("no holder of this lock panics")
}

/// Formats one value of an option. A pair is `NAME=VALUE`.
fn format_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(pair) => pair.iter().map(format_value).collect::<Vec<_>>().join("="),
        other => other.to_string(),
    }
}

impl RunOptions {
    /// Parses arguments of `squall run`.
    ///
    /// # Errors
    /// A usage error with the first paragraph of clap's message.
    pub(crate) fn parse(args: &[impl AsRef<str>]) -> Result<RunOptions> {
        let mut command = definition();
        let matches = command.try_get_matches_from_mut(args.iter().map(AsRef::as_ref));
        matches.and_then(|it| RunOptions::from_arg_matches(&it)).map_err(|error| {
            let text = error.to_string();
            let lines = text.trim_start_matches("error: ").lines().take_while(|it| !it.is_empty());
            let message = lines.map(str::trim).collect::<Vec<_>>().join(" ");
            let tip = intended_argument(&error, &command).as_deref().map(did_you_mean);
            usage(message + &tip.unwrap_or_default(), "see `squall run --help-all`")
        })
    }

    /// Parses the options that a user gives to a job, which decides itself how to execute its runs.
    pub(crate) fn parse_for_job(args: &[impl AsRef<str>]) -> Result<RunOptions> {
        if args.iter().any(|it| it.as_ref() == "--no-sandbox") {
            let hint = "give it to the command itself, before any `--`";
            return Err(usage("`--no-sandbox` applies to all runs of a command", hint));
        }
        let options = RunOptions::parse(args)?;
        let own = RunOptions {
            plan: options.plan.clone(),
            scenario: options.scenario.clone().filter(|path| path == Path::new("-")),
            mode: options.mode.clone(),
            ..RunOptions::default()
        };
        match own.to_args().first() {
            Some(arg) => {
                Err(usage(format!("`{arg}` applies only to `squall run` itself"), "remove it"))
            }
            None => Ok(options),
        }
    }

    /// Parses the options in one string, as in a gate's `run`. Quotes work as in a shell, unless the
    /// line describes a run with its quotes taken literally. A file's name needs none.
    pub(crate) fn from_line(line: &str) -> Result<RunOptions> {
        if Path::new(line).is_file() {
            return RunOptions::parse_for_job(&[line]);
        }
        let literal = RunOptions::parse_for_job(&line.split_whitespace().collect::<Vec<_>>());
        let has_quotes = |text: &str| text.contains(['\'', '"', '\\']);
        let is_runnable = |options: &RunOptions| {
            let mut paths = options.program.program.iter().chain(&options.upgrade.upgrade_from);
            paths.all(|path| path.exists() || !has_quotes(&path.to_string_lossy()))
                && options.planner().is_ok_and(|planner| planner.plan(1).is_ok())
        };
        match shlex::split(line).filter(|_| has_quotes(line)) {
            Some(words) if !literal.as_ref().is_ok_and(is_runnable) => {
                RunOptions::parse_for_job(&words)
            }
            None if has_quotes(line) => {
                literal.map_err(|it| usage(format!("{it}; is a quote not closed?"), ""))
            }
            _ => literal,
        }
    }

    /// Returns the arguments of `squall run` that give these options, beginning with the system.
    pub(crate) fn to_args(&self) -> Vec<String> {
        let (fields, command) = (codec::to_value(self), definition());
        let args = command.get_arguments().flat_map(|option| {
            let flag = option.get_long().map(|long| format!("--{long}"));
            let prefix = flag.as_ref().map(|flag| format!("{flag}=")).unwrap_or_default();
            match &fields[option.get_id().as_str()] {
                Value::Null | Value::Bool(false) => Vec::new(),
                Value::Bool(true) => Vec::from_iter(flag),
                Value::Array(items) => {
                    items.iter().map(|it| prefix.clone() + &format_value(it)).collect()
                }
                value => vec![prefix + &format_value(value)],
            }
        });
        args.collect()
    }

    /// Returns whether the steps of a scenario come from standard input.
    pub(crate) fn reads_steps_from_input(&self) -> bool {
        self.scenario.as_deref() == Some(Path::new("-"))
    }

    /// Refuses `--scenario` for a command that chooses the faults itself.
    pub(crate) fn refuse_scenario(&self) -> Result<()> {
        match self.scenario {
            Some(_) => Err(usage(
                "this command takes no `--scenario`",
                "use `squall run`, or a check of a gate",
            )),
            None => Ok(()),
        }
    }

    /// Returns the `--program` among `args`, as a list of at most one argument.
    pub(crate) fn program_in(args: &[String]) -> Vec<String> {
        let program = RunOptions::parse(args).unwrap_or_default().program;
        RunOptions { program, ..RunOptions::default() }.to_args()
    }

    /// Checks that each of these options has the option that it refines, here or in `merged`.
    pub(super) fn check_requirements(&self, merged: &RunOptions) -> Result<(), String> {
        let (mode, merged_mode) = (&self.mode, &merged.mode);
        let unmet = [
            (
                self.test.topology.refines_layout() && !merged.test.topology.has_layout(),
                "--cidr, --spines and --latency need `--topology`",
            ),
            (
                self.reads_steps_from_input()
                    && (mode.runs.is_some() || self.plan == self.scenario),
                "--scenario - uses standard input for one run, so it excludes `--runs` and `--plan -`",
            ),
            (
                self.scenario.is_some()
                    && !self.reads_steps_from_input()
                    && self.test.faults.is_some(),
                "the steps of `--scenario` name the faults; remove `--faults`",
            ),
            (mode.keep_going && merged_mode.runs.is_none(), "--keep-going needs `--runs`"),
            (
                mode.hold.is_some() && !merged_mode.stop_on_violation,
                "--hold needs `--stop-on-violation`",
            ),
            (
                self.upgrade.schema_bug && merged.upgrade.upgrade_from.is_none(),
                "--schema-bug needs `--upgrade-from`",
            ),
            (
                self.upgrade.upgrade_variant.is_some()
                    && (merged.upgrade.upgrade_from.is_none() || self.plan.is_some()),
                "--upgrade-variant needs `--upgrade-from`, and cannot change a saved plan",
            ),
        ];
        unmet.iter().find(|it| it.0).map_or(Ok(()), |it| Err(it.1.into()))
    }
}

#[cfg(test)]
mod tests;
