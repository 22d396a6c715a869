//! Plans the restart of all nodes that follows the final reads. Until then, the nodes' memory can hide
//! damage on their disks.

use std::collections::BTreeMap;

use squall_checker::history::mark::ObjectKind;
use squall_nemeses::fault::disk::power::{PowerLossFault, PowerLossScope};
use squall_nemeses::fault::process::KillFault;
use squall_nemeses::{Fault, RecordedTargets, TargetChoice};

use super::{FaultInjection, RunPlan, node_names};

impl RunPlan {
    pub(crate) fn last_restart(&self) -> Option<&FaultInjection> {
        self.schedule.iter().find(|it| it.after_final_reads)
    }

    /// Adds the restart as a power failure or a kill, whichever the plan may use.
    pub(crate) fn add_last_restart(&mut self, is_allowed: impl Fn(&str) -> bool) {
        let nodes = node_names(self.system.nodes());
        let (fault, struck) = match () {
            () if !self.can_repeat_final_reads() => return,
            () if is_allowed("power") => {
                (Fault::Power(PowerLossFault { hits: PowerLossScope::All }), None)
            }
            () if is_allowed("kill") => (
                Fault::Kill(KillFault { target: TargetChoice::Any { order: nodes.clone() } }),
                Some(RecordedTargets { nodes, ..RecordedTargets::default() }),
            ),
            () => return,
        };
        let id = self.schedule.iter().map(|it| it.id + 1).max().unwrap_or(0);
        let restart = FaultInjection::new(id, self.timing.warm_up_ms, 1, fault);
        self.schedule.push(FaultInjection { struck, after_final_reads: true, ..restart });
    }

    /// Removes the fault kinds that this machine lacks. A kill replaces the last power failure.
    pub(crate) fn remove_unavailable_faults(&mut self, kinds: &BTreeMap<String, String>) {
        let had_restart = self.last_restart().is_some();
        self.remove_fault_kinds(kinds);
        if had_restart && self.last_restart().is_none() && self.fault_kinds().contains("kill") {
            self.add_last_restart(|kind| kind == "kill");
        }
    }

    fn can_repeat_final_reads(&self) -> bool {
        let parts = self.workload.component_workloads().into_iter();
        let mut objects = parts.filter_map(|part| part.object_kind_for_final_reads());
        objects.any(|it| matches!(it, ObjectKind::Keys | ObjectKind::Accounts))
            && self.system.file().is_some()
            && !self.system.spec().is_existing_cluster
    }

    pub(super) fn validate_last_restart(&self) -> Result<(), String> {
        for (index, restart) in self.schedule.iter().filter(|it| it.after_final_reads).enumerate() {
            let need = match restart.fault {
                _ if index > 0 => "may be set for only one fault",
                _ if restart.when.is_some() || restart.episode.is_some() => {
                    "cannot be combined with `when` or `episode`"
                }
                _ if !self.can_repeat_final_reads() => {
                    "needs a cluster file whose nodes Squall starts, and a workload with keys or accounts"
                }
                Fault::Kill(_) | Fault::Power(_) => continue,
                _ => "needs a `kill` or `power` fault",
            };
            return Err(format!("injection {}: `after_final_reads` {need}", restart.id));
        }
        Ok(())
    }
}
