//! Builds the command that self-tests the cluster file of a finished run, with that run's options.

use std::path::{Path, PathBuf};

use squall_checker::history::mark::HistoryHeader;

use crate::plan::RunPlan;
use crate::plan::recorded::RecordedPlan;
use crate::results::RunDirectory;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::stores::program::TestedProgram;
use crate::support::command_line::{SquallCommand, TypedArguments};

/// A finished run of a cluster file that still exists.
pub(crate) struct ClusterFileRun {
    settings: ClusterFileSettings,
    /// The options that give the same cluster.
    options: TypedArguments,
    file: PathBuf,
}

impl ClusterFileRun {
    /// Returns the run whose history has `header`.
    pub(in crate::report) fn from_header(
        header: &HistoryHeader,
        run_dir: Option<&RunDirectory>,
    ) -> Option<ClusterFileRun> {
        let program = TestedProgram::from_header(header);
        ClusterFileRun::new(cluster_file_settings(header)?, program, run_dir)
    }

    /// Returns the run of `plan` in `run_dir`.
    pub(crate) fn from_plan(plan: &RunPlan, run_dir: &RunDirectory) -> Option<ClusterFileRun> {
        let settings = plan.system.file()?;
        let program = TestedProgram::from_run_directory(run_dir);
        ClusterFileRun::new(settings.clone(), program, Some(run_dir))
    }

    fn new(
        settings: ClusterFileSettings,
        program: Option<TestedProgram>,
        run_dir: Option<&RunDirectory>,
    ) -> Option<ClusterFileRun> {
        let typed = run_dir.and_then(RunDirectory::typed_arguments);
        let file = typed.as_ref().and_then(|it| it.existing_path(TypedArguments::POSITIONAL));
        let file = file.or_else(|| settings.cluster_file_path().map(|path| shorten(&path)))?;
        let options = match typed {
            Some(typed) if !typed.contains("--plan") => {
                typed.only(&["--nodes", "--set", "--program"])
            }
            _ => options_from_plan(&settings, program),
        };
        Some(ClusterFileRun { settings, options, file })
    }

    /// Returns the command of the client self-test, which needs a cluster that Squall starts.
    pub(crate) fn self_test_command(&self) -> Option<SquallCommand> {
        (!self.settings.cluster.describes_existing_cluster())
            .then(|| SquallCommand::new("doctor").path(&self.file).typed(&self.options))
    }
}

/// Returns the settings of the cluster file that the run with `header` tested, if it tested one.
pub(in crate::report) fn cluster_file_settings(
    header: &HistoryHeader,
) -> Option<ClusterFileSettings> {
    RecordedPlan::from_header(header)?.cluster_file().cloned()
}

/// Reconstructs the main options of a run that was given a plan, or that did not save its options.
fn options_from_plan(
    settings: &ClusterFileSettings,
    program: Option<TestedProgram>,
) -> TypedArguments {
    let (usual, mut options) = (&settings.cluster.usual, TypedArguments::default());
    if !settings.cluster.describes_existing_cluster() {
        let roles = settings.role_sizes().into_iter().map(|(role, n)| format!("{role}={n}"));
        if let Some(sizes) = roles.reduce(|all, size| format!("{all},{size}")) {
            // The plan does not say which sizes are the file's own.
            options = options.with("--nodes", sizes);
        } else if settings.nodes != usual.node_count().unwrap_or(ClusterFileSettings::DEFAULT_NODES)
        {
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
    options
}

/// Makes `path` relative if it is below the current directory.
fn shorten(path: &Path) -> PathBuf {
    let current = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(current).unwrap_or(path).to_owned()
}
