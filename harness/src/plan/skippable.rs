//! Decides whether a run needs all `operations` of a built-in client.
//!
//! A default run may skip those that the server lacks. Its replays may skip only the same ones, or a
//! server could seem fixed because it no longer has the operation that was broken.

use squall_checker::history::History;
use squall_checker::history::parts::skipped_workloads;

use super::RunPlan;

/// Returns the end of the name under which a history lists a workload that lacked `operation`.
pub(crate) fn skipped_operation_suffix(operation: &str) -> String {
    format!(" with `{operation}`")
}

impl RunPlan {
    pub(crate) fn set_operations_required(&mut self, are_required: bool) {
        if let Some(file) = self.system.file_mut() {
            file.cluster.set_skippable_operations(|_| !are_required);
        }
    }

    /// Returns whether the cluster file's `promises` table has an entry for `workload`.
    pub(crate) fn names_workload(&self, workload: &str) -> bool {
        self.system.settings().promise_for(workload).is_listed
    }

    /// Requires all operations but those that the run with this `history` skipped.
    pub(super) fn require_operations_tested_in(&mut self, history: &History) {
        let Some(file) = self.system.file_mut() else { return };
        file.cluster.set_skippable_operations(|operation| {
            let suffix = skipped_operation_suffix(operation.name());
            skipped_workloads(history).iter().any(|it| it.workload.ends_with(&suffix))
        });
    }
}
