//! Finds options whose values contradict each other, so that a default from `[usual]` can give way
//! to the command line.

use squall_workloads::{TransactionWorkloadKind, WorkloadKind};

use super::{PlanArgs, RetryPolicyArg};
use crate::plan::schedule::episode::EPISODES;
use crate::plan::{MIXED, feeds};

impl PlanArgs {
    /// Returns the value of `--faults`, or the one that `--overlap` implies.
    pub(crate) fn named_faults(&self) -> Option<&str> {
        self.faults.as_deref().or((!self.overlap.is_empty()).then_some(EPISODES))
    }

    pub(super) fn has_fixed_fault_times(&self) -> bool {
        self.fault_every.is_some() || self.fault_for.is_some()
    }

    /// Removes the options that choose faults or describe them.
    pub(crate) fn clear_faults(&mut self) {
        (self.faults, self.overlap, self.fault_every, self.fault_for, self.fault_intensity) =
            Default::default();
    }

    /// Describes a contradiction that clap cannot detect, if there is one.
    pub(crate) fn contradiction(&self) -> Option<&'static str> {
        let faults = self.named_faults().unwrap_or_default().split('@').next().unwrap_or_default();
        let is_timed = self.has_fixed_fault_times();
        let workload = self.workload.as_deref().unwrap_or(MIXED);
        let with_registers = [MIXED, WorkloadKind::Register.name(), feeds::FEED_WORKLOAD.name];
        let needs_registers = self.cas.or(self.deletes).or(self.feeds).is_some();
        let topology = self.topology.load_topology().ok().flatten();
        if !self.overlap.is_empty() && faults != EPISODES {
            Some("`overlap` conflicts with `faults`")
        } else if is_timed && [EPISODES, "none"].contains(&faults) {
            Some("fixed fault times conflict with `overlap` or `faults`")
        } else if needs_registers && !with_registers.contains(&workload) {
            Some("an option for registers conflicts with `workload`")
        } else if !self.sql.is_empty()
            && ![MIXED, TransactionWorkloadKind::Sql.name()].contains(&workload)
        {
            Some("`sql` conflicts with `workload`")
        } else if self.retry.is_some_and(|it| it != RetryPolicyArg::None)
            && TransactionWorkloadKind::from_name(workload).is_some()
        {
            Some("`retry` conflicts with `workload`")
        } else if self.topology.node_count(topology.as_ref(), self.total_nodes(), 0).is_err() {
            Some("`topology` conflicts with `nodes`")
        } else {
            None
        }
    }
}
