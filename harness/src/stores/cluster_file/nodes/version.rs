//! Gets a database's version from the `version` command of its cluster file.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::program_under_test::PROGRAM;
use crate::host::runner::output_within;
use crate::host::runner::reaper::with_reaper;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::support::secrets::excerpt;

/// Timeout of the `version` command. It grows on a busy machine, because a campaign would take a
/// run without a version for a run of another release.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterFileSettings {
    /// Runs the `version` command and returns the first line of its output, if any.
    pub(in crate::stores::cluster_file) fn query_version(
        &self,
        path: &str,
        program: Option<&Path>,
    ) -> Option<String> {
        let value_of = |name: &str| {
            Some(if name == PROGRAM { program? } else { &self.files }.display().to_string())
        };
        let line =
            crate::host::sandbox::quoting::quote_paths(self.cluster.version.as_ref()?, value_of);
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", &line])
            .env_clear()
            .envs(self.cluster.current_settings())
            .envs(&*self.cluster.secret_values)
            .envs([("PATH", path), ("FILES", &self.files.to_string_lossy())])
            .envs(program.map(|program| (PROGRAM, program)))
            .current_dir(&self.files);
        let stdout = output_within(with_reaper(command), VERSION_TIMEOUT)?;
        let first = stdout.lines().next()?.trim();
        (!first.is_empty()).then(|| excerpt(first, 80))
    }
}
