//! Reads a saved plan, and combines it with the current version of its cluster file.

use std::path::Path;

use anyhow::Result;

use super::cluster_file::read_cluster_file;
use super::file::read_text;
use super::recognize::InputFileKind;
use super::{PlanArgs, is_cluster_file};
use crate::plan::RunPlan;
use crate::support::exit::usage;

/// Size limit for a plan file, enough for 100,000 injections.
const PLAN_BYTES_MAX: u64 = 32 << 20;

/// Maximum number of fields and list items in a plan, estimated from its punctuation. Each takes
/// hundreds of bytes once parsed.
const PLAN_ITEMS_MAX: usize = 5_000_000;

/// In TOML, each dot of a key makes a table, which takes several times as much.
const TOML_DOTS_MAX: usize = 2_000_000;

/// Reads a plan from a file, or from standard input if the path is `-`.
///
/// # Errors
/// A usage error with the file, line and column, or with the kind of file if it is not a plan.
pub(crate) fn read_plan(path: &Path) -> Result<RunPlan> {
    let file_error = |what: &str, hint: &str| usage(format!("{}: {what}", path.display()), hint);
    let text = read_text(path, PLAN_BYTES_MAX).map_err(|error| file_error(&error, ""))?;
    // A JSON plan starts with a brace; a TOML plan cannot.
    let is_json = text.trim_start().starts_with('{');
    let count = |marks: &[u8]| text.bytes().filter(|byte| marks.contains(byte)).count();
    let too_many = |limit: usize, what: &str| {
        file_error(&format!("the plan is too large: it has more than {limit} {what}"), "")
    };
    if count(b",:=[{") > PLAN_ITEMS_MAX {
        return Err(too_many(PLAN_ITEMS_MAX, "fields and list items"));
    }
    if !is_json && count(b".") > TOML_DOTS_MAX {
        return Err(too_many(TOML_DOTS_MAX, "dots in its keys"));
    }
    let plan = if is_json { RunPlan::from_json(&text) } else { RunPlan::from_toml(&text) };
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
    let Some(old) = plan.system.file() else {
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
    plan.system = new.into();
    plan.validate().map_err(wrong)?;
    Ok(plan)
}

/// Returns the path of the plan's cluster file, if that file still exists.
pub(crate) fn cluster_file_path(plan: &RunPlan) -> Option<String> {
    let settings = plan.system.file()?;
    Some(settings.cluster_file_path()?.display().to_string())
}

impl PlanArgs {
    /// If the command line names a cluster file, replaces the copy stored in `plan` with it. Then
    /// applies `--set`.
    ///
    /// # Errors
    /// A usage error if the named system is not a cluster file or is incompatible with the plan.
    pub(super) fn override_cluster_file(&self, plan: RunPlan) -> Result<RunPlan> {
        let mut plan = match self.system.as_deref() {
            Some(file) if is_cluster_file(file) => with_cluster_file(plan, Path::new(file)),
            Some(system) => Err(usage(
                format!(
                    "the plan already specifies the system to test; remove `{system}` from the \
                     command line"
                ),
                "with `--plan`, the only system that you can name is a cluster file, which \
                 replaces the copy of the cluster file stored in the plan",
            )),
            None => Ok(plan),
        }?;
        self.choose_settings(&mut plan.system)?;
        Ok(plan)
    }
}
