//! The machine of a run, as far as it can change what comes of it.

use serde::{Deserialize, Serialize};

use crate::results::{RunFolder, stored};

/// The field with the format of that file.
pub(crate) const MACHINE: &str = "squall_machine";

/// What stands in `machine.json` of a run folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// Version of Squall that made the run.
    pub(crate) squall: String,
    /// Release of the kernel.
    pub(crate) kernel: String,
    pub(crate) architecture: String,
    /// Processors that the run could use.
    pub(crate) processors: usize,
}

impl Machine {
    /// This one.
    pub(crate) fn here() -> Machine {
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        Machine {
            squall: crate::build::ID.into(),
            kernel: kernel.trim().into(),
            architecture: std::env::consts::ARCH.into(),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
        }
    }

    /// That of a run, as its folder says.
    pub(crate) fn of_run(folder: &RunFolder) -> Option<Machine> {
        stored::read(&folder.machine(), MACHINE).ok()?
    }

    /// What is another on the machine of the run, one phrase each.
    pub(crate) fn differences(&self, run: &Machine) -> Vec<String> {
        let facts = [
            ("Squall", &self.squall, &run.squall),
            ("kernel", &self.kernel, &run.kernel),
            ("architecture", &self.architecture, &run.architecture),
            ("CPUs", &self.processors.to_string(), &run.processors.to_string()),
        ];
        let differ = facts.into_iter().filter(|(_, here, there)| here != there);
        differ
            .map(|(name, here, there)| format!("{name}: {here} here, {there} in the original run"))
            .collect()
    }
}
