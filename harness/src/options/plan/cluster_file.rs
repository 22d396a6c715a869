//! Cluster files on the command line: what ends in `.toml` or holds a `/` is a file, as `etcd` is a
//! system.

use std::path::Path;

use anyhow::Result;

use super::file::read_text;
use super::recognize::Kind;
use crate::exit::usage;
use crate::plan::schedule::profiles::Profile;
use crate::systems::SystemPlan;
use crate::systems::cluster_file::Settings;

/// The cluster file that is used where nothing is named.
pub(super) const USUAL_FILE: &str = "squall.toml";

/// Nodes where their number is not said.
pub(super) const USUAL_NODES: u32 = 3;

/// Longest cluster file, in bytes.
const BYTES_MAX: u64 = 1 << 20;

/// Whether a word names a cluster file rather than a system.
pub(crate) fn is_cluster_file(word: &str) -> bool {
    word.ends_with(".toml") || word.contains('/')
}

/// Reads a cluster file.
///
/// # Errors
/// A usage error with line, column and word.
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
