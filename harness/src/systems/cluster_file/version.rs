//! Gets a database's version from the `version` command of its cluster file.

use std::path::Path;
use std::time::Duration;

use super::Settings;
use super::tested::PROGRAM;

/// Timeout of the `version` command.
const VERSION_BOUND: Duration = Duration::from_secs(5);

impl Settings {
    /// Runs the `version` command and returns the first line of its output, if any.
    pub(super) fn version(&self, path: &str, program: Option<&Path>) -> Option<String> {
        let mut asked = std::process::Command::new("timeout");
        asked
            .arg(VERSION_BOUND.as_secs().to_string())
            .args(["/bin/sh", "-c", self.cluster.version.as_ref()?])
            .env_clear()
            .envs([("PATH", path), ("FILES", &self.files.to_string_lossy())])
            .envs(program.map(|program| (PROGRAM, program)))
            .current_dir(&self.files)
            .stdin(std::process::Stdio::null());
        let output = asked.output().ok()?;
        let said = String::from_utf8_lossy(&output.stdout);
        let first = said.lines().next()?.trim();
        (!first.is_empty()).then(|| first.chars().take(80).collect())
    }
}
