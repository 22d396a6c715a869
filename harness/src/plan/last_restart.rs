//! Plans the faults that follow the final reads. Until the leader is deposed, it can hide a diverged
//! follower. Until all nodes restart, their memory can hide damage on their disks.

use std::collections::BTreeMap;

use squall_checker::history::mark::ObjectKind;
use squall_nemeses::fault::disk::power::{PowerLossFault, PowerLossScope};
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::fault::process::KillFault;
use squall_nemeses::{Fault, RecordedTargets, TargetChoice};

use super::schedule::episode::pace::StorePace;
use super::{FaultInjection, RunPlan, node_names};

/// The most leaders that a run deposes. The store chooses their successors, so those may repeat.
pub(crate) const LAST_FAILOVERS_MAX: u64 = 4;

impl FaultInjection {
    /// Returns whether this isolates the leader, or kills it for longer than a restart would.
    fn deposes_leader(&self) -> bool {
        match &self.fault {
            Fault::Partition(PartitionFault { shape: PartitionShape::IsolateOne { target } }) => {
                *target == TargetChoice::Leader
            }
            Fault::Kill(KillFault { target }) => *target == TargetChoice::Leader && self.for_ms > 1,
            _ => false,
        }
    }
}

impl RunPlan {
    pub(crate) fn last_restart(&self) -> Option<&FaultInjection> {
        self.schedule.iter().find(|it| it.after_final_reads && !it.deposes_leader())
    }

    pub(crate) fn last_failover(&self) -> Option<&FaultInjection> {
        self.schedule.iter().find(|it| it.after_final_reads && it.deposes_leader())
    }

    /// Adds the fault that deposes the leader, if the store has one that can be replaced. It is the
    /// mildest kind that the plan has already.
    pub(crate) fn add_last_failover(&mut self) {
        let roles = self.system.roles();
        let [role] = &roles[..] else { return };
        let can_fail_over = role.has_leader && !role.has_groups && role.nodes.len() > 1;
        if !can_fail_over || !self.can_repeat_final_reads() || self.upgrade.is_some() {
            return;
        }
        let (kinds, target) = (self.fault_kinds(), TargetChoice::Leader);
        let fault = if kinds.contains("partition") {
            Fault::Partition(PartitionFault { shape: PartitionShape::IsolateOne { target } })
        } else if kinds.contains("kill") {
            Fault::Kill(KillFault { target })
        } else {
            return;
        };
        let for_ms = StorePace::from_plan(self).patience_ms.min(self.timing.storm_ms);
        let failover =
            FaultInjection::new(self.unused_fault_id(), self.timing.warm_up_ms, for_ms, fault);
        self.schedule.push(FaultInjection { after_final_reads: true, ..failover });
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
        let restart = FaultInjection::new(self.unused_fault_id(), self.timing.warm_up_ms, 1, fault);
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
        let store = self.system.spec();
        objects.any(|it| matches!(it, ObjectKind::Keys | ObjectKind::Accounts))
            && store.may_hide_lost_writes
            && !store.is_existing_cluster
    }

    pub(super) fn validate_last_restart(&self) -> Result<(), String> {
        for restart in self.schedule.iter().filter(|it| it.after_final_reads) {
            let is_first = [self.last_restart(), self.last_failover()].contains(&Some(restart));
            let need = match restart.fault {
                _ if !is_first => "may be set for only one restart, and one fault on the leader",
                _ if restart.when.is_some() || restart.episode.is_some() => {
                    "cannot be combined with `when` or `episode`"
                }
                _ if !self.can_repeat_final_reads() => {
                    "needs a cluster file whose nodes Squall starts, and a workload with keys or accounts"
                }
                Fault::Kill(_) | Fault::Power(_) => continue,
                _ if restart.deposes_leader() => continue,
                _ => "needs a `kill` or `power` fault, or a `partition` that isolates the leader",
            };
            return Err(format!("injection {}: `after_final_reads` {need}", restart.id));
        }
        Ok(())
    }
}
