//! Gets a database's version from the `version` command of its cluster file.

use std::path::Path;
use std::time::Duration;

use super::ClusterFileSettings;
use super::program_under_test::PROGRAM;

/// Timeout of the `version` command.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterFileSettings {
    /// Runs the `version` command and returns the first line of its output, if any.
    pub(super) fn query_version(&self, path: &str, program: Option<&Path>) -> Option<String> {
        let value_of = |name: &str| {
            Some(if name == PROGRAM { program? } else { &self.files }.display().to_string())
        };
        let line = crate::sandbox::quoting::quote_paths(self.cluster.version.as_ref()?, value_of);
        let mut command = std::process::Command::new("timeout");
        command
            .arg(VERSION_TIMEOUT.as_secs().to_string())
            .args(["/bin/sh", "-c", &line])
            .env_clear()
            .envs(self.cluster.current_settings())
            .envs([("PATH", path), ("FILES", &self.files.to_string_lossy())])
            .envs(program.map(|program| (PROGRAM, program)))
            .current_dir(&self.files)
            .stdin(std::process::Stdio::null());
        let output = command.output().ok()?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let first = stdout.lines().next()?.trim();
        (!first.is_empty()).then(|| first.chars().take(80).collect())
    }
}
