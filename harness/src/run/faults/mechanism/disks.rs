//! Injects disk faults and power failures, and verifies them with probe files and test operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use litemap::LiteMap;
use squall_nemeses::disk::probe::{DiskProbe, DiskReport, PowerCutProbe};
use squall_nemeses::disk::{BitRot, DiskFaultState, PowerCut, SimulatedDisk};
use squall_nemeses::{DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault, StateTransition};

use super::processes::kill_node;
use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::cluster::NodeCluster;
use crate::run::faults::probe::FaultVerification;
use crate::run::faults::run_blocking;

/// How long a torn-write fault waits for the node to call fsync, so that it can cut the power
/// during the call. If no call comes, the node is idle and the timing does not matter.
const FSYNC_WAIT: Duration = Duration::from_millis(300);

/// How long the probe before a power cut may take while the disk blocks an operation of the node.
/// Another thread of the node may wait for that operation while it has the root directory locked,
/// and the probe would then hang until the operation is released.
const BLOCKED_PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Nodes whose disks change, each with its new fault state.
type DiskFaultChanges<'a> = Vec<(&'a String, &'a DiskFaultState)>;

/// The disks that are about to lose power, by node name. Each entry has the kind of power cut and
/// the way to verify it afterwards, which is `None` if the disk is not mounted.
pub(super) type PendingPowerCuts = LiteMap<String, (PowerCut, Option<PowerCutVerifier>)>;

/// Injects faults into the nodes' FUSE disks and cuts their power.
pub(super) struct DiskInjector {
    cluster: Arc<NodeCluster>,
    /// A counter that is included in the data that each disk probe writes, so that no two probes
    /// write the same data.
    probe_counter: AtomicU64,
}

impl Injector for DiskInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Disks]
    }

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        "fuse".to_owned()
    }

    /// Sets and verifies each disk's new fault state, and writes probe data to disks that will lose
    /// power.
    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            let (change, after) = (&update.change, &update.after);
            let (lying_disks, others) = self.split_off_disks_that_resume_fsync(change)?;
            update.evidence.extend(
                self.power_cycle_disks_that_ignored_fsync(lying_disks, change, after).await?,
            );
            for (node, fault_state) in others {
                let changed = self.apply_disk_fault_change(node, fault_state, change, after).await;
                let changed = changed.with_context(|| {
                    format!("cannot change the fault state of the disk of {node}")
                })?;
                update.evidence.extend(changed);
            }
            for (node, cut) in &update.change.cuts_of_power {
                let witness = self.prepare_power_cut(node).await;
                let witness =
                    witness.with_context(|| format!("cannot probe the disk of {node}"))?;
                update.power_cuts.insert(node.clone(), (*cut, witness));
            }
            self.wait_for_writes_to_tear(update).await
        })
    }

    /// Cuts the power of the disks, whose nodes have been killed by now. Then checks how much of
    /// the test data written before the cut has survived.
    fn finish_update<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            let power_cuts = std::mem::take(&mut update.power_cuts);
            update.evidence.extend(self.cut_power(power_cuts).await?);
            // A node restarted on a disk that is still faulty may exit again.
            for node in &update.change.restart {
                if update.after.disks.get(node).is_some_and(DiskFaultState::may_crash_node) {
                    self.cluster.expect_exit(node);
                }
            }
            Ok(())
        })
    }

    /// Checks, just before the heal, whether a misdirected-write fault misdirected any writes. This
    /// cannot be probed at injection, because the fault affects only the node's own writes.
    fn verify_stayed_active<'a>(
        &'a self,
        resolved: &'a ResolvedFault,
        _now: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async {
            let disks = resolved.state.disks.iter();
            let misdirected = disks.filter(|(_, fault_state)| fault_state.misdirects.is_some());
            let strays = |node: &String| {
                Ok(ProbeEvidence::from(DiskReport::from_misdirected_writes(
                    node,
                    &self.disk(node)?,
                )))
            };
            misdirected.map(|(node, _)| strays(node)).collect()
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            if fault.resolved.state.down.is_empty() {
                return Ok(Some(fault.conclude_heal(
                    self.explain_unverified_heal(fault.resolved, &fault.update.change),
                )));
            }
            // Discard the evidence gathered during the update, which says nothing about the power.
            fault.update.evidence =
                self.verify_power_restored(fault.resolved, &fault.update.after).await?;
            Ok(Some(fault.conclude_heal("another fault keeps the node down")))
        })
    }

    fn describe_unhealed_fault(&self) -> InjectorFuture<'_, Option<String>> {
        Box::pin(async {
            let runs = |node: &&String| self.cluster.is_running(node);
            let nodes: Vec<&String> = self.cluster.nodes().iter().map(|node| &node.id).collect();
            let fault_state =
                |node| self.cluster.disk(node).map(SimulatedDisk::faults).unwrap_or_default();
            Ok(nodes
                .into_iter()
                .filter(runs)
                .find_map(|node| describe_unhealed_disk_fault(node, &fault_state(node))))
        })
    }
}

impl DiskInjector {
    pub(super) fn new(cluster: &Arc<NodeCluster>) -> DiskInjector {
        DiskInjector { cluster: Arc::clone(cluster), probe_counter: AtomicU64::new(0) }
    }

    /// Waits on all disks at once, because one blocked node may stop the writes of the others.
    async fn wait_for_writes_to_tear(&self, update: &FaultStateUpdate) -> Result<()> {
        let mut waits = tokio::task::JoinSet::new();
        for (node, cut) in update.power_cuts.iter() {
            if matches!(cut, (PowerCut::Torn(_), Some(PowerCutVerifier::ProbeData(_))))
                && !update.before.paused.contains(node)
            {
                let disk = self.disk(node)?;
                waits.spawn_blocking(move || disk.block_tearable_fsync(FSYNC_WAIT));
            }
        }
        waits.join_all().await;
        Ok(())
    }

    async fn cut_power(&self, power_cuts: PendingPowerCuts) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        for (node, (cut, witness)) in power_cuts {
            let disk = self.disk(&node)?;
            let lies = disk.faults().ignores_syncs();
            let report = run_blocking(move || match witness {
                Some(PowerCutVerifier::ProbeData(witness)) => {
                    Ok(Some(witness.cut_power(cut, lies)?))
                }
                Some(PowerCutVerifier::HeldOperation(node)) => {
                    Ok(Some(cut_power_during_blocked_operation(&disk, node, cut)?))
                }
                None => disk.cut_power(cut).map(|_| None).map_err(Into::into),
            });
            evidence.extend(
                report
                    .await
                    .with_context(|| format!("cannot simulate a power failure on {node}"))?
                    .map(ProbeEvidence::from),
            );
            self.cluster.finish_power_failure(&node)?;
        }
        Ok(evidence)
    }

    /// Verifies that power is restored: the nodes run, and their disks are mounted and working.
    async fn verify_power_restored(
        &self,
        resolved: &ResolvedFault,
        state: &DesiredState,
    ) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        for node in resolved.state.down.difference(&state.down) {
            if self.cluster.is_down_and_not_a_member(node) {
                continue;
            }
            let fault_state =
                state.disks.get(node).cloned().unwrap_or_default().without_power_cut();
            let report =
                self.set_and_probe_disk(node, fault_state.clone(), fault_state, true).await;
            evidence.extend(
                report
                    .with_context(|| format!("cannot probe the disk of {node}"))?
                    .map(ProbeEvidence::from),
            );
        }
        Ok(evidence)
    }

    /// Explains why there may be no probe result after a disk fault was healed. For example, data
    /// that the fault corrupted is still on the disk, and the node rightly refuses to start.
    fn explain_unverified_heal(
        &self,
        resolved: &ResolvedFault,
        change: &StateTransition,
    ) -> &'static str {
        let is_damaged =
            |node: &String| self.cluster.disk(node).is_some_and(SimulatedDisk::is_damaged);
        let changes = |node: &String| change.disks.contains_key(node);
        if !resolved.state.disks.keys().any(changes) {
            "healing this fault did not change the disk's behavior, because other active faults \
             have the same effect"
        } else if resolved.state.disks.keys().any(is_damaged) {
            "the heal cannot be verified: the fault no longer corrupts data, but earlier \
             corruption remains and the node is not running"
        } else {
            "the target node is down"
        }
    }

    /// Splits the disks that `change` affects into two lists. The first has the disks that have
    /// been ignoring fsync and now stop doing so; the second has the rest.
    fn split_off_disks_that_resume_fsync<'a>(
        &self,
        change: &'a StateTransition,
    ) -> Result<(DiskFaultChanges<'a>, DiskFaultChanges<'a>)> {
        let (mut lying_disks, mut others) = (DiskFaultChanges::new(), DiskFaultChanges::new());
        for (node, fault_state) in &change.disks {
            let lied = self.disk(node)?.faults().ignores_syncs();
            let group =
                if lied && !fault_state.ignores_syncs() { &mut lying_disks } else { &mut others };
            group.push((node, fault_state));
        }
        Ok((lying_disks, others))
    }

    /// Ends a fault in which disks acknowledge fsync without persisting anything. Cuts the power of
    /// all these disks at once, since only that reveals the lost writes, and then restarts their
    /// nodes.
    async fn power_cycle_disks_that_ignored_fsync(
        &self,
        disks: DiskFaultChanges<'_>,
        change: &StateTransition,
        after: &DesiredState,
    ) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        let mut power_cuts = PendingPowerCuts::new();
        for (node, _) in &disks {
            let witness = self.prepare_power_cut(node).await?;
            power_cuts.insert((*node).clone(), (PowerCut::Clean, witness));
        }
        for (node, _) in &disks {
            evidence.extend(kill_node(&self.cluster, node, false).await?);
        }
        evidence.extend(self.cut_power(power_cuts).await?);
        for (node, fault_state) in &disks {
            self.disk(node)?.set_faults((*fault_state).clone());
            if self.should_restart_after_disk_heal(node, change, after) {
                self.cluster.start(node).await?;
            }
        }
        for (node, fault_state) in &disks {
            let report = self
                .set_and_probe_disk(node, (*fault_state).clone(), (*fault_state).clone(), true)
                .await;
            evidence.extend(
                report
                    .with_context(|| format!("cannot probe the disk of {node}"))?
                    .map(ProbeEvidence::from),
            );
        }
        Ok(evidence)
    }

    async fn apply_disk_fault_change(
        &self,
        node: &String,
        fault_state: &DiskFaultState,
        change: &StateTransition,
        desired_state: &DesiredState,
    ) -> Result<Option<ProbeEvidence>> {
        let disk = self.disk(node)?;
        let before = disk.faults();
        if fault_state.may_crash_node() {
            // Allow the exit before the first operation can fail.
            self.cluster.expect_exit(node);
            // If another fault only joins or leaves, the failures so far still explain an exit.
            if !before.may_crash_node() {
                disk.take_failure_count();
            }
        }
        let was_healthy = before == DiskFaultState::default();
        let mut n_misdirected = 0;
        if !was_healthy {
            disk.set_faults(fault_state.clone());
            n_misdirected = disk.take_misdirected_write_count();
            if before.may_crash_node() && !fault_state.may_crash_node() {
                self.restart_if_hit_by_disk_fault(node, &disk, change, desired_state).await?;
            }
        }
        let damage_ends = before.corrupts_data() && !fault_state.corrupts_data();
        // If the disk was healthy until now, prepare the probe file before the fault starts.
        let report =
            self.set_and_probe_disk(node, fault_state.clone(), before, was_healthy).await?;
        Ok(report.map(|mut report| {
            if n_misdirected > 0 {
                report.said += &format!("; {n_misdirected} of the node's writes were misdirected");
            }
            if damage_ends && disk.is_damaged() {
                report.said += "; data that is already corrupted stays corrupted";
            }
            ProbeEvidence::from(report)
        }))
    }

    /// Restarts a node after its disk fault is healed, unless the fault left it unharmed.
    ///
    /// A node is restarted if it exited, saw an I/O error, or has corrupted data on its disk. In
    /// the last case, the restart makes it read that data again.
    async fn restart_if_hit_by_disk_fault(
        &self,
        node: &String,
        disk: &SimulatedDisk,
        change: &StateTransition,
        desired_state: &DesiredState,
    ) -> Result<()> {
        if self.cluster.is_running(node) {
            if disk.take_failure_count() == 0 && !disk.is_damaged() {
                self.cluster.expect_no_exit(node);
                return Ok(());
            }
            kill_node(&self.cluster, node, true).await?;
        }
        if self.should_restart_after_disk_heal(node, change, desired_state) {
            self.cluster.start(node).await?;
        }
        Ok(())
    }

    /// Returns whether this injector should restart a stopped node after healing its disk. It
    /// should not if another fault keeps the node down or restarts it anyway. Nor should it if the
    /// node was removed from the cluster: that node starts with an empty disk when it rejoins.
    fn should_restart_after_disk_heal(
        &self,
        node: &String,
        change: &StateTransition,
        desired_state: &DesiredState,
    ) -> bool {
        !desired_state.down.contains(node)
            && !change.restart.contains(node)
            && !self.cluster.with_state(node, |node| node.is_outside_cluster())
    }

    /// Applies `fault_state` to a node's disk, and tests that the disk behaves accordingly. If
    /// `write_probe_file` is true, the test file is created before the fault starts. Returns `None`
    /// if the node is not running.
    async fn set_and_probe_disk(
        &self,
        node: &str,
        fault_state: DiskFaultState,
        previous_state: DiskFaultState,
        write_probe_file: bool,
    ) -> Result<Option<DiskReport>> {
        let disk = self.disk(node)?;
        let Some(probe) = self.open_disk_probe(node, &disk).await else {
            let rot = newly_requested_bit_rot(&fault_state, &previous_state).cloned();
            disk.set_faults(fault_state);
            return run_blocking(move || Ok(rot.map(|rot| disk.flip_bits(&rot)).transpose()?))
                .await
                .map(|_| None);
        };
        let run_probe = move || {
            if write_probe_file {
                probe.prepare()?;
            }
            disk.set_faults(fault_state.clone());
            let mut report = probe.verify_faults(&fault_state, &previous_state)?;
            if let Some(rot) = newly_requested_bit_rot(&fault_state, &previous_state) {
                let rotten = probe.inject_bit_rot(rot)?;
                report.ok &= rotten.ok;
                report.said = format!("{}; {}", report.said, rotten.said);
                report.flips = rotten.flips;
            }
            Ok(report)
        };
        run_blocking(run_probe).await.map(Some)
    }

    async fn prepare_power_cut(&self, node: &str) -> Result<Option<PowerCutVerifier>> {
        let disk = self.disk(node)?;
        if disk.is_root_dir_locked() {
            return Ok(Some(PowerCutVerifier::HeldOperation(node.to_owned())));
        }
        let Some(probe) = self.open_disk_probe(node, &disk).await else {
            return Ok(None);
        };
        let mut writing = std::pin::pin!(run_blocking(move || Ok(probe.prepare_power_cut()?)));
        let written = loop {
            match tokio::time::timeout(BLOCKED_PROBE_TIMEOUT, &mut writing).await {
                Ok(written) => break written?,
                // The abandoned probe fails when the power is cut.
                Err(_) if disk.wait_for_blocked_operation(Duration::ZERO) => {
                    return Ok(Some(PowerCutVerifier::HeldOperation(node.to_owned())));
                }
                Err(_) => {}
            }
        };
        Ok(Some(PowerCutVerifier::ProbeData(written)))
    }

    async fn open_disk_probe(&self, node: &str, disk: &SimulatedDisk) -> Option<DiskProbe> {
        let target = self.cluster.target(node);
        let init_pid = target.init_pid?;
        let (disk, stamp) = (disk.clone(), self.probe_counter.fetch_add(1, Ordering::Relaxed) + 1);
        let open = move || Ok(DiskProbe::open(&target.id, init_pid, &target.data, &disk, stamp)?);
        // An error means that the node has just exited, which its supervisor task records.
        run_blocking(open).await.ok()
    }

    fn disk(&self, node: &str) -> Result<SimulatedDisk> {
        let disk = self.cluster.disk(node).cloned();
        disk.with_context(|| format!("{node} does not run on Squall's FUSE disk"))
    }
}

/// How a power cut on a node's disk will be verified.
pub(in crate::run::faults) enum PowerCutVerifier {
    /// Test data was written before the power cut; check how much of it survives.
    ProbeData(PowerCutProbe),
    /// The disk of this node has paused an I/O operation, so test data cannot be written. Rely on
    /// the simulated disk's own report instead.
    HeldOperation(String),
}

fn cut_power_during_blocked_operation(
    disk: &SimulatedDisk,
    node: String,
    cut: PowerCut,
) -> Result<DiskReport> {
    let began = std::time::Instant::now();
    let lost = Some(disk.cut_power(cut)?);
    let message =
        "the power was cut while a file operation of the node was blocked, so that operation \
         never ran"
            .to_owned();
    let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
    Ok(DiskReport { ok: true, node, said: message, lost, flips: Vec::new(), took_us })
}

/// Returns the bit flips that still have to be made: those in `fault_state`, unless
/// `previous_state` had the same ones.
fn newly_requested_bit_rot<'a>(
    fault_state: &'a DiskFaultState,
    previous_state: &DiskFaultState,
) -> Option<&'a BitRot> {
    fault_state.rot.as_ref().filter(|rot| previous_state.rot.as_ref() != Some(rot))
}

/// Returns a message that names the fault still set on the disk of `node`, or `None` if the disk is
/// healthy.
fn describe_unhealed_disk_fault(node: &str, fault_state: &DiskFaultState) -> Option<String> {
    (*fault_state != DiskFaultState::default())
        .then(|| format!("the disk of {node} still has a fault: {fault_state:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_what_is_left_on_a_disk_and_on_which_node() {
        assert_eq!(describe_unhealed_disk_fault("n2", &DiskFaultState::default()), None);
        let left = describe_unhealed_disk_fault(
            "n2",
            &DiskFaultState { full: true, ..DiskFaultState::default() },
        );
        let left = left.expect("a disk without room");
        assert!(
            left.starts_with("the disk of n2 still has a fault: ") && left.contains("full: true"),
            "{left}"
        );
    }
}
