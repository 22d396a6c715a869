//! Reads a saved plan, and combines it with the current version of its cluster file.

use std::path::Path;

use anyhow::Result;

use super::cluster_file::read_cluster_file;
use super::file::read_text;
use super::recognize::InputFileKind;
use super::{parse_run_args, plan_from_args};
use crate::exit::usage;
use crate::plan::RunPlan;
use crate::systems::SystemPlan;

/// Size limit for a plan file, enough for 100,000 injections.
const PLAN_BYTES_MAX: u64 = 32 << 20;

/// Maximum number of fields and list items in a plan, estimated from its punctuation. Each takes
/// hundreds of bytes once parsed.
const PLAN_ITEMS_MAX: usize = 5_000_000;

/// Reads a plan from a file, or from standard input if the path is `-`.
///
/// # Errors
/// A usage error with the file, line and column, or with the kind of file if it is not a plan.
pub(crate) fn read_plan(path: &Path) -> Result<RunPlan> {
    let file_error = |what: &str, hint: &str| usage(format!("{}: {what}", path.display()), hint);
    let text = read_text(path, PLAN_BYTES_MAX).map_err(|error| file_error(&error, ""))?;
    if text.bytes().filter(|byte| b",:=[{".contains(byte)).count() > PLAN_ITEMS_MAX {
        return Err(file_error(
            &format!(
                "the plan is too large: it has more than {PLAN_ITEMS_MAX} fields and list items"
            ),
            "",
        ));
    }
    // A JSON plan starts with a brace; a TOML plan cannot.
    let plan = if text.trim_start().starts_with('{') {
        RunPlan::from_json(&text)
    } else {
        RunPlan::from_toml(&text)
    };
    plan.map_err(|error| {
        match InputFileKind::detect(&text).filter(|kind| *kind != InputFileKind::Plan) {
            Some(kind) => {
                let (what, hint) = kind.description_and_hint(path);
                file_error(what, &hint)
            }
            None => file_error(&error, "run `squall plan` to see an example of a valid plan"),
        }
    })
}

/// Replaces the plan's copy of the cluster file with `file`, keeping its faults, its workload
/// and what the command line chose.
///
/// # Errors
/// A usage error if the plan is for another kind of system or is incompatible with the file.
pub(crate) fn with_cluster_file(mut plan: RunPlan, file: &Path) -> Result<RunPlan> {
    let SystemPlan::ClusterFile(old) = &plan.system else {
        let name = plan.system.name();
        return Err(usage(
            format!(
                "{}: this plan tests `{name}`, which does not use a cluster file",
                file.display()
            ),
            "remove the cluster file from the command line",
        ));
    };
    let wrong = |error: String| usage(format!("{}: {error}", file.display()), "");
    let mut new = read_cluster_file(file)?;
    new.keep_choices_of(old).map_err(wrong)?;
    plan.system = SystemPlan::ClusterFile(Box::new(new));
    plan.validate().map_err(wrong)?;
    Ok(plan)
}

/// Returns the path of the plan's cluster file, if that file still exists.
pub(crate) fn cluster_file_path(plan: &RunPlan) -> Option<String> {
    let SystemPlan::ClusterFile(settings) = &plan.system else { return None };
    Some(settings.cluster_file_path()?.display().to_string())
}

/// Returns the plan for `squall run` with `args`: read from `--plan=FILE`, or else generated.
///
/// # Errors
/// Those of [`plan_from_args`] and [`read_plan`].
pub(crate) fn read_or_generate_plan(args: &[String]) -> Result<RunPlan> {
    let Some(plan) = args.iter().find_map(|arg| arg.strip_prefix("--plan=")) else {
        return plan_from_args(args);
    };
    let plan = read_plan(Path::new(plan))?;
    let file = args.first().filter(|arg| !arg.starts_with('-'));
    let changes = file.into_iter().chain(
        args.iter().filter(|arg| arg.starts_with("--set=") || arg.starts_with("--promises=")),
    );
    parse_run_args(&changes.cloned().collect::<Vec<_>>())?.plan.override_cluster_file(plan)
}
