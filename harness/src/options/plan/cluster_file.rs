//! Reads a cluster file named on the command line. An argument that ends in `.toml` or contains a
//! `/` is a file; any other, such as `etcd`, is a built-in system.

use std::path::Path;

use anyhow::Result;

use super::file::read_text;
use super::recognize::Kind;
use crate::exit::usage;
use crate::plan::schedule::profiles::Profile;
use crate::systems::SystemPlan;
use crate::systems::cluster_file::Settings;

/// The cluster file that is used if no system is named.
pub(super) const USUAL_FILE: &str = "squall.toml";

/// Number of nodes if `--nodes` is not given.
pub(super) const USUAL_NODES: u32 = 3;

/// Size limit for a cluster file.
const BYTES_MAX: u64 = 1 << 20;

/// Returns true if `arg` names a cluster file rather than a built-in system.
pub(crate) fn is_cluster_file(word: &str) -> bool {
    word.ends_with(".toml") || word.contains('/')
}

/// Reads a cluster file for a cluster of `nodes` nodes.
///
/// # Errors
/// A usage error with the line and column of the problem.
pub(super) fn read_cluster_file(path: &Path, nodes: u32) -> Result<SystemPlan> {
    let refuse = |what: &str, hint: &str| usage(format!("{}: {what}", path.display()), hint);
    let text = read_text(path, BYTES_MAX).map_err(|error| refuse(&error, ""))?;
    let settings = Settings::read(path, &text, nodes).map_err(|error| match Kind::of(&text) {
        Some(kind) => {
            let (what, hint) = kind.describe(path);
            refuse(what, &hint)
        }
        None => refuse(&error, "see docs/your-database.md"),
    })?;
    if let Some(name) = settings.cluster.fault.keys().find(|name| Profile::named(name).is_some()) {
        let what = format!(
            "`fault.{name}`: a built-in fault profile already has this name; choose another name"
        );
        return Err(refuse(&what, ""));
    }
    Ok(SystemPlan::ClusterFile(Box::new(settings)))
}
