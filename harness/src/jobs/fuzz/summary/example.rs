//! Finds a failure in the run that a campaign has kept for it. That run may show others too.

use crate::jobs::fuzz::failures::groups::FailureGroup;
use crate::results::RunDirectory;
use crate::results::run_outcome::{RunOutcome, RunViolation};
use crate::results::saved_verdict::SavedVerdict;

pub(super) struct ExampleRunReport {
    dir: RunDirectory,
    pub(super) outcome: RunOutcome,
    index: usize,
}

impl ExampleRunReport {
    pub(super) fn find(group: &FailureGroup) -> Option<ExampleRunReport> {
        let minimised = group.small.iter().flat_map(|it| &it.example);
        group.folder.iter().chain(minimised).find_map(|path| {
            let dir = RunDirectory::from_path(path);
            let outcome = SavedVerdict::from_run_dir(&dir)?.into_outcome();
            let failure = group.key.without_needs();
            let index = outcome
                .violations
                .iter()
                .position(|it| it.key.in_system_of(&failure).is_same(&failure))?;
            Some(ExampleRunReport { dir, outcome, index })
        })
    }

    pub(super) fn violation(&self) -> &RunViolation {
        &self.outcome.violations[self.index]
    }

    /// Returns the SVG file that shows this failure, if the run has one.
    pub(super) fn diagram(&self) -> Option<Vec<u8>> {
        let path = match self.violation() {
            it if it.key.rule.is_about_traces() => self.dir.root().join("spacetime.svg"),
            it if it.is_reported => self.dir.root().join("witness.svg"),
            _ => self.dir.violation_diagram(self.index),
        };
        std::fs::read(path).ok()
    }
}
