//! Loads the plan, program and violation of the original run that is being replayed.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::de::IgnoredAny;
use squall_checker::history::mark::SystemIdentity;

use crate::jobs::checking::find_violations;
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::jobs::pack::HostMachineInfo;
use crate::jobs::replay::from_history::reconstruct_plan;
use crate::jobs::replay::location::{ClusterDirArgs, ClusterDirNeeds, current_command_with};
use crate::jobs::replay::omissions::ReplayOmissions;
use crate::jobs::{TargetArgs, TargetFailure};
use crate::plan::RunPlan;
use crate::plan::options::plan::checkout::path_in_checkout;
use crate::plan::options::plan::{read_plan, with_cluster_file};
use crate::plan::options::program::{self, ProgramArgs};
use crate::plan::options::run_options::RunOptions;
use crate::plan::options::upgrade::upgrade_args_for_replay;
use crate::plan::upgrade::versions::RollingUpgrade;
use crate::results::run_outcome::RunViolation;
use crate::results::saved_verdict::SavedVerdict;
use crate::results::{CheckInput, RunDirectory};
use crate::run::sim;
use crate::stores::cluster_file::ClusterFile;
use crate::stores::cluster_file::location::{
    cluster_commands, find_cluster_file, move_cluster_dir, rebase_path,
};
use crate::stores::program::TestedProgram;
use crate::support::codec;
use crate::support::console::stdout;
use crate::support::exit::usage;

/// The run to replay, as loaded from its directory or its history.
pub(crate) struct RunToReplay {
    /// Plan that replays the run, with each fault aimed at its recorded targets.
    pub(crate) plan: RunPlan,
    pub(crate) omissions: ReplayOmissions,
    /// Whether Squall has run this plan before, rather than made it from a history and options.
    pub(crate) is_original: bool,
    /// False if the history has been read already, and has no episodes to replay.
    pub(crate) may_have_episodes: bool,
    /// The program that the original run tested.
    original_program: Option<TestedProgram>,
    /// The rolling upgrade of the original run.
    upgrade: Option<RollingUpgrade>,
    /// The cluster file as it is now, if it still exists.
    cluster_file: Option<PathBuf>,
}

impl RunToReplay {
    /// Loads the run's saved plan. Reconstructs it from the history if there is none or `args`
    /// change it.
    pub(crate) fn load(
        input: &CheckInput,
        history: &HistoryArgs,
        args: &[String],
    ) -> Result<RunToReplay> {
        let upgrade = input.run_dir().and_then(|dir| RollingUpgrade::from_run_dir(dir).ok()?);
        let new = |plan, omissions, original_program| RunToReplay {
            plan,
            omissions,
            is_original: true,
            may_have_episodes: true,
            original_program,
            upgrade: upgrade.clone(),
            cluster_file: None,
        };
        if let Some(dir) = input.run_dir().filter(|_| args.is_empty()) {
            let kept =
                [dir.replay_plan_file(), dir.plan()].into_iter().filter(|plan| plan.exists());
            for plan in kept.map(|kept| read_plan(&kept)) {
                let original_program = TestedProgram::from_run_directory(dir);
                match plan {
                    Ok(plan) => return Ok(new(plan, ReplayOmissions::default(), original_program)),
                    Err(error) => stdout::print_note(&format!("{error:#}")),
                }
            }
            stdout::print_note(
                "this run has no readable plan; reconstructing the plan from its history",
            );
        }
        if let CheckInput::File(path) = input
            && args.is_empty()
            && is_plan(path)
        {
            return Ok(new(read_plan(path)?, ReplayOmissions::default(), None));
        }
        let history = history_file::read_history(&input.history_path(), history)?;
        let reconstructed = reconstruct_plan(&history, args)?;
        let header = history.header.as_ref();
        let given = RunOptions::parse_for_job(args)?;
        let system = &reconstructed.plan.system;
        let is_same_system = given.test.system.is_none()
            || header.is_some_and(|it| SystemIdentity::from_header(it).name == system.name());
        let recorded_program =
            header.filter(|_| is_same_system).and_then(TestedProgram::from_header);
        let program = given.program.program_from_flag(system)?.or(recorded_program);
        let upgrade = if reconstructed.is_original {
            header.and_then(RollingUpgrade::from_header)
        } else {
            given.upgrade.resolve_upgrade(system, program.as_ref())?
        };
        let is_original = reconstructed.is_original;
        Ok(RunToReplay {
            is_original,
            may_have_episodes: reconstructed.plan.with_recorded_episodes(&history).is_some(),
            upgrade,
            ..new(reconstructed.plan, reconstructed.omissions, program)
        })
    }

    /// Leaves out what the simulator lacks.
    ///
    /// # Errors
    /// A message if it cannot run the system at all.
    pub(crate) fn adapt_to_simulator(&mut self) -> Result<(), String> {
        let plan = &mut self.plan;
        let lacking = sim::unsupported_faults(plan);
        plan.remove_fault_kinds(&lacking);
        self.omissions
            .essential
            .extend(lacking.iter().map(|(kind, why)| format!("the fault {kind}: {why}")));
        if plan.upgrade.take().is_some() {
            self.omissions
                .essential
                .push("the upgrade, which the simulator does not support".into());
        }
        match sim::ensure_plan_can_be_simulated(plan) {
            Err(why) if plan.has_built_in_store() && plan.has_episodes() => {
                self.omissions.essential.push(format!("the order of the faults, as {why}"))
            }
            Err(why) if plan.has_built_in_store() => self.omissions.minor.push(why),
            other => other?,
        }
        Ok(())
    }

    /// Points the plan and the programs at the directory that has the cluster file's scripts now.
    ///
    /// # Errors
    /// A usage error if there is no such directory.
    pub(crate) fn locate_cluster_dir(
        &mut self,
        args: &ClusterDirArgs,
        input: &CheckInput,
        needs: ClusterDirNeeds,
    ) -> Result<()> {
        let Some(settings) = self.plan.system.file_mut() else {
            return match args.files {
                Some(_) => {
                    Err(usage("`--files` requires a run of a cluster file", "remove `--files`"))
                }
                None => Ok(()),
            };
        };
        let (old_dir, dir) = (settings.files.clone(), args.find_dir(settings, input, needs)?);
        self.cluster_file = find_cluster_file(settings, &dir).map(|(path, _)| path);
        if dir != old_dir {
            move_cluster_dir(settings, &dir);
        }
        if !needs.runs_nothing {
            settings.read_secrets()?;
        }
        if let Some(upgrade) = &mut self.upgrade {
            upgrade.from.path = rebase_path(&upgrade.from.path, &old_dir, &dir);
        }
        let Some(program) = &mut self.original_program else { return Ok(()) };
        let tests_named_fix =
            needs.tests_fix && program.named && !needs.has_own_program && dir != old_dir;
        // The program may be built elsewhere in the checkout.
        let own_program =
            if tests_named_fix { path_in_checkout(&program.path, &old_dir, &dir) } else { None };
        match own_program {
            Some(own) if own.exists() => program.path = own,
            Some(own) => {
                let message = format!(
                    "the run tested {}, but this checkout has no {}",
                    program.path.display(),
                    own.display()
                );
                return Err(usage(message, "name the program with `--program PATH`"));
            }
            None => program.path = rebase_path(&program.path, &old_dir, &dir),
        }
        Ok(())
    }

    /// Returns the paths of the programs that the original run got with `--program` and
    /// `--upgrade-from`.
    pub(crate) fn named_programs(&self) -> Vec<PathBuf> {
        let named = self.original_program.iter().filter(|program| program.named);
        let all = named.chain(self.upgrade.iter().map(|upgrade| &upgrade.from));
        all.map(|program| program.path.clone()).collect()
    }

    /// Prints the commands that a replay runs, unless the input is one of the user's own runs. Call
    /// this before anything is run.
    pub(crate) fn show_commands(&self, input: &CheckInput, program: &ProgramArgs) {
        if input.run_dir().is_some_and(|dir| !dir.is_unpacked()) {
            return;
        }
        let mut rows: Vec<(String, String)> = Vec::new();
        let mut add = |name: &str, value: String| rows.push((name.to_owned(), value));
        let named = self.original_program.iter().filter(|it| it.named).map(|it| &it.path);
        let named = program.program.iter().chain(named).next();
        named.iter().for_each(|path| add("program", path.display().to_string()));
        let planned = self.plan.upgrade.as_ref().map(|it| it.old_program(&self.plan.system));
        let older = self.upgrade.as_ref().map(|it| it.from.path.clone()).or(planned);
        older.inspect(|path| add("upgrade from", path.display().to_string()));
        if let Some(settings) = self.plan.system.file() {
            let cluster = &settings.cluster;
            add("$FILES", settings.files.display().to_string());
            cluster
                .program
                .iter()
                .filter(|_| named.is_none())
                .for_each(|it| add("program", it.clone()));
            cluster.images().iter().for_each(|image| add("image", image.clone()));
            settings.bind_sources().iter().for_each(|it| add("copy of", it.display().to_string()));
            cluster.nodes.iter().for_each(|node| add("running node", node.clone()));
            // Only nodes are masked. A command outside the sandbox must not be able to hide.
            let mask = cluster.literal_mask(Vec::new(), Vec::new());
            for (field, text) in cluster_commands(cluster) {
                let is_on_node = ClusterFile::is_used_on_a_node(&field);
                let is_env = is_on_node && field.contains(".env.\"");
                rows.push((
                    field,
                    if is_env {
                        "***".into()
                    } else if is_on_node {
                        mask.apply(&text)
                    } else {
                        text
                    },
                ));
            }
        }
        if rows.is_empty() {
            return;
        }
        stdout::print_note("replaying this run executes the following with your permissions:");
        let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
        for (name, value) in &rows {
            for (number, line) in value.lines().enumerate() {
                let name = if number == 0 { name } else { "" };
                stdout::print_note(&format!("  {name:width$}  {line}"));
            }
        }
    }

    /// Checks that the user passed `--live` if, and only if, the run tested a running cluster.
    ///
    /// # Errors
    /// A usage error otherwise.
    pub(crate) fn check_live_flag(&self, is_live: bool) -> Result<()> {
        let name = self.plan.system.name();
        match (self.plan.system.spec().is_existing_cluster, is_live) {
            (true, false) => Err(usage(
                format!(
                    "{name} is an already running cluster, which Squall does not modify by default"
                ),
                match self.plan.system.server_url() {
                    Some(url) => format!(
                        "if you trust {url}, create tables or keys there again with `{}`",
                        current_command_with(|it| it.arg("--live").option("--server", &url))
                    ),
                    None => format!(
                        "to write keys that start with `squall-` to it, and to inject the run's \
                         faults again, run `{}`",
                        current_command_with(|command| command.arg("--live"))
                    ),
                },
            )),
            (false, true) => Err(usage(
                format!("--live needs an already running cluster, but Squall starts {name} itself"),
                "remove `--live`",
            )),
            _ => Ok(()),
        }
    }

    /// Returns the arguments of `squall run` that repeat the run's rolling upgrade, if it had one.
    pub(crate) fn upgrade_args(&self) -> Vec<OsString> {
        self.upgrade.iter().flat_map(upgrade_args_for_replay).map(OsString::from).collect()
    }

    /// Returns the program named in `args`, or else in the original run. `None` means the default.
    pub(crate) fn program_to_test(&self, args: &ProgramArgs) -> Result<Option<TestedProgram>> {
        let system = &self.plan.system;
        let current = args.program_from_flag(system)?;
        let Some(original) =
            self.original_program.as_ref().filter(|original| original.named && current.is_none())
        else {
            return Ok(current);
        };
        match original.identify_again(system) {
            Ok(program) => Ok(Some(program)),
            Err(why) => {
                stdout::print_note(&format!(
                    "{why:#}; testing the default program instead (choose another with `--program`)"
                ));
                Ok(None)
            }
        }
    }

    /// Chooses which version of the cluster file to replay with, and tells the user if the file has
    /// changed since the original run. The default is the original version. `use_current_file`
    /// selects the current one, so that a fix can be tested.
    ///
    /// # Errors
    /// Fails if `use_current_file` is set and the file is unreadable or incompatible with the run.
    pub(crate) fn choose_cluster_file_version(&mut self, use_current_file: bool) -> Result<()> {
        let Some(original) = self.plan.system.file() else { return Ok(()) };
        let Some(file) = self.cluster_file.clone() else { return Ok(()) };
        let mut current = match with_cluster_file(self.plan.clone(), &file) {
            Ok(current) => current,
            Err(error) if use_current_file => return Err(error),
            Err(_) => return Ok(()),
        };
        if let Some(current) = current.system.file_mut() {
            // The system of a `squall.toml` is named after its directory, which may be another one.
            current.name.clone_from(&original.name);
        }
        let is_same =
            current.system.file().is_some_and(|current| current.cluster == original.cluster);
        let name = file.display();
        if is_same {
            return Ok(());
        }
        if use_current_file {
            stdout::print_note(&format!(
                "{name} has changed since the original run; testing its current contents"
            ));
            self.plan = current;
        } else {
            stdout::print_note(&format!(
                "{name} has changed since the original run; this replay uses the original \
                 contents (use `--fixed` to test the current contents)"
            ));
        }
        Ok(())
    }

    /// Reports how this machine and program differ from the original run's, and returns the
    /// arguments that select the program to test (none for the default program).
    pub(crate) fn select_program_under_test(
        &self,
        args: &ProgramArgs,
        input: &CheckInput,
    ) -> Result<Vec<OsString>> {
        let here = HostMachineInfo::current();
        let there = input.run_dir().and_then(HostMachineInfo::from_run_dir);
        let differences = there.map(|there| here.describe_differences(&there)).unwrap_or_default();
        differences.iter().for_each(|what| {
            stdout::print_note(&format!(
                "this machine differs from the one that made the original run: {what}"
            ))
        });
        let system = &self.plan.system;
        let current = self.program_to_test(args)?;
        if let Some(original) = &self.original_program {
            let current = current.clone().map_or_else(|| TestedProgram::default_for(system), Ok);
            if let Some(current) = current.ok().filter(|current| current.differs_from(original)) {
                stdout::print_note(&format!("testing a different program: {}", current.describe()));
                stdout::print_note(&format!("  the original run tested {}", original.describe()));
            }
        }
        Ok(current.iter().map(|program| program::program_arg(&program.path).into()).collect())
    }
}

/// Returns whether the file at `path` is a JSON plan, valid or not, rather than a history. Values
/// are skipped, so that [`read_plan`] checks its limits before any are built.
fn is_plan(path: &Path) -> bool {
    let Ok(text) = codec::read_file(path) else { return false };
    let fields: BTreeMap<String, IgnoredAny> = serde_json::from_str(&text).unwrap_or_default();
    let has = |name: &str| fields.contains_key(name);
    // The mistake may be in the name `squall_plan` itself.
    has("squall_plan") || ["seed", "generator", "system", "schedule"].into_iter().all(has)
}

impl TargetFailure {
    /// Returns the failure that `choice` names, or else the one in the run's report, if the run had any.
    ///
    /// # Errors
    /// A usage error if the run did not have the named failure.
    pub(crate) fn from_run(
        input: &CheckInput,
        (history, choice): (&HistoryArgs, &TargetArgs),
    ) -> Result<Option<TargetFailure>> {
        let violations = read_violations(input, history)?;
        choice.select(&violations, violations.iter().find(|it| it.is_reported))
    }

    /// Like [`TargetFailure::from_run`], but a run without a violation is a usage error.
    pub(crate) fn from_run_or_usage_error(
        input: &CheckInput,
        options: (&HistoryArgs, &TargetArgs),
    ) -> Result<TargetFailure> {
        if let Some(target) = TargetFailure::from_run(input, options)? {
            return Ok(target);
        }
        // `latest` may point to a replay of the intended run, so suggest the newest invalid run.
        let has_violation = |run: &RunDirectory| {
            SavedVerdict::from_run_dir(run)
                .is_some_and(|stored| stored.violations().next().is_some())
        };
        let run = input.run_dir().map(RunDirectory::display_path);
        let other = run.and_then(|run| RunDirectory::find_newest(run.parent()?, has_violation));
        let such = other.map(|run| format!(", such as `{}`", run.display_path().display()));
        let hint = format!("choose a run whose verdict is invalid{}", such.unwrap_or_default());
        Err(usage("this run has no violation", &hint))
    }
}

/// Returns the violations of a run, or of a history, with the likeliest root cause first.
pub(crate) fn read_violations(
    input: &CheckInput,
    history: &HistoryArgs,
) -> Result<Vec<RunViolation>> {
    if let Some(stored) = input.run_dir().and_then(SavedVerdict::from_run_dir) {
        return Ok(stored.into_outcome().violations);
    }
    if is_plan(&input.history_path()) {
        read_plan(&input.history_path())?;
        return Ok(Vec::new());
    }
    Ok(find_violations(&history_file::read_history_interpretations(
        &input.history_path(),
        history,
    )?))
}
