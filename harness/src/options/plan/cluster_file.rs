//! Reads a cluster file named on the command line. An argument that ends in `.toml` or contains a
//! `/` is a file; any other, such as `etcd`, is a built-in system.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::file::read_text;
use super::recognize::InputFileKind;
use crate::exit::usage;
use crate::options::usual::{check_usual_table, is_usual_field};
use crate::plan::schedule::profiles::FaultProfile;
use crate::systems::cluster_file::{ClusterFile, ClusterFileSettings, RunDefaults};

/// The cluster file that is used if no system is named.
const DEFAULT_FILE: &str = "squall.toml";

/// Number of nodes if `--nodes` is not given.
pub(super) const DEFAULT_NODES: u32 = ClusterFileSettings::DEFAULT_NODES;

/// Size limit for a cluster file.
const BYTES_MAX: u64 = 1 << 20;

/// Returns true if `arg` names a cluster file rather than a built-in system.
pub(crate) fn is_cluster_file(arg: &str) -> bool {
    arg.ends_with(".toml") || arg.contains('/')
}

/// Reads a cluster file for a cluster of `nodes` nodes.
///
/// # Errors
/// A usage error with the line and column of the problem.
pub(super) fn read_cluster_file(path: &Path, nodes: u32) -> Result<ClusterFileSettings> {
    let file_error = |what: &str, hint: &str| usage(format!("{}: {what}", path.display()), hint);
    let text = read_text(path, BYTES_MAX).map_err(|error| file_error(&error, ""))?;
    let settings =
        ClusterFileSettings::read(path, &text, nodes).map_err(
            |error| match InputFileKind::detect(&text) {
                Some(kind) => {
                    let (what, hint) = kind.description_and_hint(path);
                    file_error(what, &hint)
                }
                None => file_error(&explain_misplaced_option(error), "see docs/your-database.md"),
            },
        )?;
    if let Some(name) =
        settings.cluster.fault.keys().find(|name| FaultProfile::named(name).is_some())
    {
        let what = format!(
            "`fault.{name}`: a built-in fault profile already has this name; choose another name"
        );
        return Err(file_error(&what, ""));
    }
    check_usual_table(&settings.cluster).map_err(|(field, why)| {
        let line = line_of_usual_field(&text, &field).map(|line| format!("line {line}: "));
        let what = format!("{}`usual.{field}`: {why}", line.unwrap_or_default());
        file_error(&what, "see docs/settings.md")
    })?;
    Ok(settings)
}

/// Returns the system to test if none is named.
pub(crate) fn default_system() -> &'static str {
    if Path::new(DEFAULT_FILE).is_file() { DEFAULT_FILE } else { "quorum" }
}

/// Returns the `[usual]` table and the directory of `system`, if it is a valid cluster file.
pub(crate) fn read_usual_table(system: &str) -> Option<(RunDefaults, PathBuf)> {
    let path =
        std::path::absolute(system).ok().filter(|it| is_cluster_file(system) && it.is_file())?;
    let file = ClusterFile::from_toml(&read_text(&path, BYTES_MAX).ok()?).ok()?;
    check_usual_table(&file).ok()?;
    Some((file.usual, path.parent()?.to_owned()))
}

fn line_of_usual_field(text: &str, field: &str) -> Option<usize> {
    let document = toml::de::DeTable::parse(text).ok()?;
    let value = document.get_ref().get("usual")?.get_ref().get(field)?;
    Some(text[..value.span().start].matches('\n').count() + 1)
}

/// Adds to an error about an unknown field that it is an option of `squall run`.
fn explain_misplaced_option(error: String) -> String {
    let Some((position, rest)) = error.split_once("unknown field `") else { return error };
    match rest.split('`').next().filter(|field| is_usual_field(field)) {
        Some(field) if rest.ends_with('?') => {
            format!("{error} The option `{field}` belongs in the table `[usual]`")
        }
        Some(field) => format!("{position}`{field}` belongs in the table `[usual]`"),
        None => error,
    }
}
