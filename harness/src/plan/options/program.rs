//! Defines `--program`, which names the program under test for all commands that start runs.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::run_options::{RunOptions, write_path};
use crate::host::image::{CachedImage, users};
use crate::stores::SystemPlan;
use crate::stores::program::{TestedProgram, UnvalidatedProgram};
use crate::support::console::stdout;

/// The `--program` option, shared by several commands.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, clap::Args)]
pub(crate) struct ProgramArgs {
    /// Program under test. For a cluster file, this sets the variable `$PROGRAM` in its commands,
    /// or replaces its container `image`; for etcd, it is an `etcd` binary; for the built-in
    /// stores, another build of `squall` [default: the program in the cluster file, the installed
    /// `etcd`, or this binary]
    #[arg(long, value_name = "PATH")]
    #[serde(serialize_with = "write_path")]
    pub(crate) program: Option<PathBuf>,
}

impl ProgramArgs {
    /// Returns the program given by `--program`, if any.
    ///
    /// # Errors
    /// A usage error if the program cannot be tested as `system`.
    pub(crate) fn program_from_flag(&self, system: &SystemPlan) -> Result<Option<TestedProgram>> {
        self.program.as_deref().map(|path| TestedProgram::from_user_path(path, system)).transpose()
    }

    /// Returns the program under test: the one given by `--program`, or else the unpacked container
    /// image that the cluster file names.
    ///
    /// # Errors
    /// A usage error if the program is unavailable or cannot be tested.
    pub(crate) fn program_for_run(&self, system: &SystemPlan) -> Result<Option<TestedProgram>> {
        let program = match self.program_from_flag(system)? {
            None if system.has_image() => TestedProgram::default_for(system).map(Some),
            named => Ok(named),
        }?;
        let image = program.as_ref().and_then(|program| CachedImage::from_dir(&program.path));
        if let (Some(CachedImage { image, .. }), Some(file)) = (&image, system.file())
            && let Some(warning) = file.cluster.overwritten_variables_warning(image)
        {
            stdout::print_note(&warning);
        }
        if let Some(CachedImage { image, .. }) = image
            && image.config.starts_as_root()
            && let Some(why) = users::id_mapping_failure()
        {
            let why = if why.is_empty() { why } else { format!(": {why}") };
            stdout::print_note(&format!(
                "the image {} starts as root and will fail if it switches to another user, \
                 because your account cannot map additional user IDs{why}; run `squall doctor` to \
                 see how to fix this",
                image.name
            ));
        }
        Ok(program)
    }

    /// Decides which of several runs get this `--program`. Returns one entry per run: the program's
    /// path, or `None` if the run names its own program or tests a different system.
    ///
    /// # Errors
    /// A usage error if a program cannot be tested or no run can use it.
    pub(crate) fn programs_for_runs(&self, runs: &[RunOptions]) -> Result<Vec<Option<PathBuf>>> {
        let candidate = self.program.as_deref().map(UnvalidatedProgram::from_path).transpose()?;
        let mut first_error = None;
        let mut programs = Vec::new();
        for run in runs {
            // A program from `[usual]` gives way to that of a job.
            let (plan, own) = (run.planner()?.plan(1)?, &run.program.program);
            if let Some(own) = own {
                TestedProgram::from_user_path(own, &plan.system)?;
            }
            let candidate = candidate.as_ref().filter(|_| own.is_none());
            let program =
                match candidate.map(|candidate| candidate.validate_for_system(&plan.system)) {
                    Some(Ok(program)) => Some(program.path),
                    Some(Err(error)) => {
                        first_error.get_or_insert(error);
                        None
                    }
                    None => None,
                };
            programs.push(program);
        }
        match first_error {
            Some(first_error) if programs.iter().all(Option::is_none) => Err(first_error),
            _ => Ok(programs),
        }
    }
}

/// Formats `program` as a `--program=` argument. Non-UTF-8 paths have been rejected earlier.
pub(crate) fn program_arg(program: &Path) -> String {
    format!("--program={}", program.display())
}
