//! Records the properties of the host that can affect a run's outcome.

use serde::{Deserialize, Serialize};

use crate::results::{RunDirectory, versioned_json};

/// Name of the format version field in `machine.json`.
pub(crate) const MACHINE_FORMAT_FIELD: &str = "squall_machine";

/// Description of the host of a run, as stored in its `machine.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostMachineInfo {
    /// Build ID of the Squall executable that performed the run.
    pub(crate) squall: String,
    /// Kernel release, as printed by `uname -r`.
    pub(crate) kernel: String,
    pub(crate) architecture: String,
    /// Number of CPUs available to the run.
    pub(crate) processors: usize,
}

impl HostMachineInfo {
    /// Describes the host on which this process runs.
    pub(crate) fn current() -> HostMachineInfo {
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        HostMachineInfo {
            squall: crate::support::build::ID.into(),
            kernel: kernel.trim().into(),
            architecture: std::env::consts::ARCH.into(),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
        }
    }

    /// Reads the host description from a run directory, if it has a valid one.
    pub(crate) fn from_run_dir(run_dir: &RunDirectory) -> Option<HostMachineInfo> {
        versioned_json::read(&run_dir.machine_info(), MACHINE_FORMAT_FIELD).ok()?
    }

    /// Returns one phrase for each property in which this host differs from `original`, the host of
    /// an earlier run.
    pub(crate) fn describe_differences(&self, original: &HostMachineInfo) -> Vec<String> {
        let facts = [
            ("Squall", &self.squall, &original.squall),
            ("kernel", &self.kernel, &original.kernel),
            ("architecture", &self.architecture, &original.architecture),
            ("CPUs", &self.processors.to_string(), &original.processors.to_string()),
        ];
        let differ = facts.into_iter().filter(|(_, here, there)| here != there);
        differ
            .map(|(name, here, there)| format!("{name}: {here} here, {there} in the original run"))
            .collect()
    }
}
