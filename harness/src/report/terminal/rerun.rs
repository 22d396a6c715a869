//! Builds the commands that run or self-test the cluster file of a finished run again, with the
//! options of that run.

use std::path::{Path, PathBuf};

use squall_checker::history::mark::HistoryHeader;
use squall_workloads::Options;

use crate::codec;
use crate::command_line::{SquallCommand, TypedArguments};
use crate::plan::{MIXED, PLAN_FIELD, RunPlan, RunWorkload};
use crate::results::RunDirectory;
use crate::systems::SystemPlan;
use crate::systems::cluster_file::ClusterFileSettings;
use crate::systems::program::TestedProgram;

/// Options of `squall run` that concern only that one invocation.
const NOT_REPEATED: [&str; 4] = [TypedArguments::POSITIONAL, "--seed", "--runs", "--keep-going"];

/// A finished run of a cluster file that still exists.
pub(crate) struct ClusterFileRun {
    pub(in crate::report) settings: ClusterFileSettings,
    pub(in crate::report) workload: RunWorkload,
    /// The options of `squall run` that give the same cluster, load and faults with a new seed.
    pub(in crate::report) options: TypedArguments,
    file: PathBuf,
}

impl ClusterFileRun {
    /// Returns the run whose history has `header`.
    pub(in crate::report) fn from_header(
        header: &HistoryHeader,
        run_dir: Option<&RunDirectory>,
    ) -> Option<ClusterFileRun> {
        let workload = codec::from_value(&header.extra.get(PLAN_FIELD)?["workload"]).ok()?;
        let program = TestedProgram::from_header(header);
        ClusterFileRun::new(cluster_file_settings(header)?, workload, program, run_dir)
    }

    /// Returns the run of `plan` in `run_dir`.
    pub(crate) fn from_plan(plan: &RunPlan, run_dir: &RunDirectory) -> Option<ClusterFileRun> {
        let SystemPlan::ClusterFile(settings) = &plan.system else { return None };
        let program = TestedProgram::from_run_directory(run_dir);
        ClusterFileRun::new((**settings).clone(), plan.workload.clone(), program, Some(run_dir))
    }

    fn new(
        settings: ClusterFileSettings,
        workload: RunWorkload,
        program: Option<TestedProgram>,
        run_dir: Option<&RunDirectory>,
    ) -> Option<ClusterFileRun> {
        let typed = run_dir.and_then(RunDirectory::typed_arguments);
        let file = typed.as_ref().and_then(|it| it.existing_path(TypedArguments::POSITIONAL));
        let file = file.or_else(|| settings.cluster_file_path().map(|path| shorten(&path)))?;
        let options = match typed {
            Some(typed) if !typed.contains("--plan") => typed.without(&NOT_REPEATED),
            typed => {
                let options = options_from_plan(&settings, &workload, program);
                let out = typed.as_ref().and_then(|typed| typed.value("--out"));
                out.into_iter().fold(options, |options, out| options.with("--out", out))
            }
        };
        Some(ClusterFileRun { settings, workload, options, file })
    }

    /// Returns the command that runs the same cluster file with `options`.
    pub(in crate::report) fn run_command(&self, options: &TypedArguments) -> SquallCommand {
        SquallCommand::new("run").path(&self.file).typed(options)
    }

    /// Returns the command of the client self-test, which needs a cluster that Squall starts.
    pub(crate) fn self_test_command(&self) -> Option<SquallCommand> {
        let options = self.options.clone().only(&["--nodes", "--set", "--program"]);
        (!self.settings.cluster.describes_existing_cluster())
            .then(|| SquallCommand::new("doctor").path(&self.file).typed(&options))
    }
}

/// Returns the settings of the cluster file that the run with `header` tested, if it tested one.
pub(in crate::report) fn cluster_file_settings(
    header: &HistoryHeader,
) -> Option<ClusterFileSettings> {
    codec::from_value(header.extra.get(PLAN_FIELD)?["system"].get("cluster-file")?).ok()
}

/// Reconstructs the main options of a run that was given a plan, or that did not save its options.
fn options_from_plan(
    settings: &ClusterFileSettings,
    workload: &RunWorkload,
    program: Option<TestedProgram>,
) -> TypedArguments {
    let (usual, mut options) = (&settings.cluster.usual, TypedArguments::default());
    if settings.cluster.describes_existing_cluster() {
        options = options.with_flag("--live");
    } else {
        let roles = settings.role_sizes().into_iter().map(|(role, n)| format!("{role}={n}"));
        if let Some(sizes) = roles.reduce(|all, size| format!("{all},{size}")) {
            // The plan does not say which sizes are the file's own.
            options = options.with("--nodes", sizes);
        } else if settings.nodes != usual.nodes.unwrap_or(ClusterFileSettings::DEFAULT_NODES) {
            options = options.with("--nodes", settings.nodes);
        }
        if let Some(program) = program.filter(|program| program.named) {
            let path = || program.path.display().to_string();
            options = options.with("--program", program.release.clone().unwrap_or_else(path));
        }
    }
    for (name, value) in settings.cluster.changed_settings() {
        options = options.with_another("--set", format!("{name}={value}"));
    }
    match workload.name() {
        MIXED => return options,
        "register" if usual.workload.is_none() => {}
        name => options = options.with("--workload", name),
    }
    let (load, default) = (workload.options(), Options::default());
    let usual_clients = usual.options.get("clients").and_then(|it| codec::from_value(it).ok());
    let numbers = [
        ("--clients", load.clients, usual_clients.unwrap_or(default.clients)),
        ("--rate", load.rate, usual.rate.unwrap_or(default.rate)),
    ];
    let changed = numbers.into_iter().filter(|(_, value, default)| value != default);
    changed.fold(options, |options, (name, value, _)| options.with(name, value))
}

/// Makes `path` relative if it is below the current directory.
fn shorten(path: &Path) -> PathBuf {
    let current = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(current).unwrap_or(path).to_owned()
}
