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
use super::{FaultTransition, Injector, InjectorFuture, StateUpdate};
use crate::run::cluster::NodeCluster;
use crate::run::faults::probe::StageProbe;
use crate::run::faults::run_blocking;

/// How long a torn power cut waits for an fsync to interrupt. A store under write load issues one
/// within milliseconds; for an idle store, any moment is as good as another.
const FSYNC_WAIT: Duration = Duration::from_millis(50);

/// Nodes whose disks change, each with its new fault state.
type DiskChanges<'a> = Vec<(&'a String, &'a DiskFaultState)>;

/// Disks whose power is about to be cut, each with its witness if it is mounted.
pub(super) type PowerCuts = LiteMap<String, (PowerCut, Option<PowerCutWitness>)>;

/// Injects faults into the nodes' FUSE disks and cuts their power.
pub(super) struct DiskInjector {
    cluster: Arc<NodeCluster>,
    /// Counter that makes the data of each disk probe unique.
    stamp: AtomicU64,
}

impl Injector for DiskInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Disks]
    }

    fn back_end(&self, _fault: &FaultTransition<'_>) -> String {
        "fuse".to_owned()
    }

    /// Sets and verifies each disk's new fault state, and writes probe data to disks that will lose
    /// power.
    fn apply<'a>(&'a self, update: &'a mut StateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            let (change, after) = (&update.change, &update.after);
            let (lying_disks, others) = self.split_off_lying_disks(change)?;
            update.evidence.extend(self.power_cycle_lying_disks(lying_disks, change, after).await?);
            for (node, fault_state) in others {
                let changed = self.set_disk_fault(node, fault_state, change, after).await;
                let changed = changed.with_context(|| {
                    format!("cannot change the fault state of the disk of {node}")
                })?;
                update.evidence.extend(changed);
            }
            for (node, cut) in &update.change.cuts_of_power {
                let witness = self.prepare_power_cut(node, *cut).await;
                let witness =
                    witness.with_context(|| format!("cannot probe the disk of {node}"))?;
                update.power_cuts.insert(node.clone(), (*cut, witness));
            }
            Ok(())
        })
    }

    /// Cuts the power, now that the nodes are killed, and checks which probe data survived.
    fn finish<'a>(&'a self, update: &'a mut StateUpdate) -> InjectorFuture<'a, ()> {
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

    /// Counts misdirected writes just before the heal, since only the node's own writes are
    /// affected.
    fn verify_held<'a>(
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
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, Option<StageProbe>> {
        Box::pin(async {
            if fault.resolved.state.down.is_empty() {
                return Ok(Some(fault.heal_probe(
                    self.unverified_heal_reason(fault.resolved, &fault.update.change),
                )));
            }
            // Discard the evidence gathered during the update, which says nothing about the power.
            fault.update.evidence =
                self.probe_power_restored(fault.resolved, &fault.update.after).await?;
            Ok(Some(fault.heal_probe("another fault keeps the node down")))
        })
    }

    fn find_leftover(&self) -> InjectorFuture<'_, Option<String>> {
        Box::pin(async {
            let runs = |node: &&String| self.cluster.is_running(node);
            let nodes: Vec<&String> = self.cluster.nodes().iter().map(|node| &node.id).collect();
            let fault_state =
                |node| self.cluster.disk(node).map(SimulatedDisk::faults).unwrap_or_default();
            Ok(nodes
                .into_iter()
                .filter(runs)
                .find_map(|node| describe_leftover(node, &fault_state(node))))
        })
    }
}

impl DiskInjector {
    pub(super) fn new(cluster: &Arc<NodeCluster>) -> DiskInjector {
        DiskInjector { cluster: Arc::clone(cluster), stamp: AtomicU64::new(0) }
    }

    async fn cut_power(&self, power_cuts: PowerCuts) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        for (node, (cut, witness)) in power_cuts {
            let disk = self.disk(&node)?;
            let lies = disk.faults().ignores_syncs();
            let report = run_blocking(move || match witness {
                Some(PowerCutWitness::ProbeData(witness)) => {
                    Ok(Some(witness.cut_power(cut, lies)?))
                }
                Some(PowerCutWitness::HeldOperation(node)) => {
                    Ok(Some(cut_while_held(&disk, node, cut)?))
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
    async fn probe_power_restored(
        &self,
        resolved: &ResolvedFault,
        state: &DesiredState,
    ) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        for node in resolved.state.down.difference(&state.down) {
            if self.cluster.has_departed(node) {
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

    /// Explains why a disk's heal has no evidence. Existing damage remains, and a node may rightly
    /// refuse to start on it.
    fn unverified_heal_reason(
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

    /// Splits the changed disks into those whose lying-fsync fault ends and all others.
    fn split_off_lying_disks<'a>(
        &self,
        change: &'a StateTransition,
    ) -> Result<(DiskChanges<'a>, DiskChanges<'a>)> {
        let (mut lying_disks, mut others) = (DiskChanges::new(), DiskChanges::new());
        for (node, fault_state) in &change.disks {
            let lied = self.disk(node)?.faults().ignores_syncs();
            let group =
                if lied && !fault_state.ignores_syncs() { &mut lying_disks } else { &mut others };
            group.push((node, fault_state));
        }
        Ok((lying_disks, others))
    }

    /// Ends a lying-fsync fault by cutting the power of all affected disks at once, which is the
    /// only way to expose the lost writes, and then restarts their nodes.
    async fn power_cycle_lying_disks(
        &self,
        lying_disks: DiskChanges<'_>,
        change: &StateTransition,
        after: &DesiredState,
    ) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        let mut power_cuts = PowerCuts::new();
        for (node, _) in &lying_disks {
            let witness = self.prepare_power_cut(node, PowerCut::Clean).await?;
            power_cuts.insert((*node).clone(), (PowerCut::Clean, witness));
        }
        for (node, _) in &lying_disks {
            evidence.extend(kill_node(&self.cluster, node, false).await?);
        }
        evidence.extend(self.cut_power(power_cuts).await?);
        for (node, fault_state) in &lying_disks {
            self.disk(node)?.set_faults((*fault_state).clone());
            if self.should_restart(node, change, after) {
                self.cluster.start(node).await?;
            }
        }
        for (node, fault_state) in &lying_disks {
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

    async fn set_disk_fault(
        &self,
        node: &String,
        fault_state: &DiskFaultState,
        change: &StateTransition,
        after: &DesiredState,
    ) -> Result<Option<ProbeEvidence>> {
        let disk = self.disk(node)?;
        let before = disk.faults();
        if fault_state.may_crash_node() {
            // Allow the exit before the first operation can fail.
            self.cluster.expect_exit(node);
            disk.take_failures();
        }
        let was_healthy = before == DiskFaultState::default();
        let mut n_misdirected = 0;
        if !was_healthy {
            disk.set_faults(fault_state.clone());
            n_misdirected = disk.take_misplaced();
            if before.may_crash_node() && !fault_state.may_crash_node() {
                self.restart_if_affected(node, &disk, change, after).await?;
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

    /// Restarts a node on its healed disk if the node has exited or met an I/O error. A node that
    /// met no error keeps running, unless its disk was damaged, which shows only when it rereads
    /// its data.
    async fn restart_if_affected(
        &self,
        node: &String,
        disk: &SimulatedDisk,
        change: &StateTransition,
        after: &DesiredState,
    ) -> Result<()> {
        if self.cluster.is_running(node) {
            if disk.take_failures() == 0 && !disk.is_damaged() {
                self.cluster.expect_no_exit(node);
                return Ok(());
            }
            kill_node(&self.cluster, node, true).await?;
        }
        if self.should_restart(node, change, after) {
            self.cluster.start(node).await?;
        }
        Ok(())
    }

    /// Returns whether this injector must restart a stopped node. Removed nodes are excluded: they
    /// restart with no data when they rejoin.
    fn should_restart(
        &self,
        node: &String,
        change: &StateTransition,
        after: &DesiredState,
    ) -> bool {
        !after.down.contains(node)
            && !change.restart.contains(node)
            && !self.cluster.with_state(node, |node| node.is_out())
    }

    /// Sets a disk's fault state and probes it. With `prepare`, the probe file is written first.
    /// Returns `None` if the node is not running.
    async fn set_and_probe_disk(
        &self,
        node: &str,
        fault_state: DiskFaultState,
        before: DiskFaultState,
        prepare: bool,
    ) -> Result<Option<DiskReport>> {
        let disk = self.disk(node)?;
        let Some(probe) = self.open_probe(node, &disk).await else {
            let rot = pending_bit_rot(&fault_state, &before).cloned();
            disk.set_faults(fault_state);
            return run_blocking(move || Ok(rot.map(|rot| disk.flip_bits(&rot)).transpose()?))
                .await
                .map(|_| None);
        };
        let run_probe = move || {
            if prepare {
                probe.prepare()?;
            }
            disk.set_faults(fault_state.clone());
            let mut report = probe.verify(&fault_state, &before)?;
            if let Some(rot) = pending_bit_rot(&fault_state, &before) {
                let rotten = probe.inject_bit_rot(rot)?;
                report.ok &= rotten.ok;
                report.said = format!("{}; {}", report.said, rotten.said);
                report.flips = rotten.flips;
            }
            Ok(report)
        };
        run_blocking(run_probe).await.map(Some)
    }

    async fn prepare_power_cut(
        &self,
        node: &str,
        cut: PowerCut,
    ) -> Result<Option<PowerCutWitness>> {
        let disk = self.disk(node)?;
        if disk.is_root_dir_locked() {
            return Ok(Some(PowerCutWitness::HeldOperation(node.to_owned())));
        }
        let Some(probe) = self.open_probe(node, &disk).await else {
            return Ok(None);
        };
        let write_probe_data = move || {
            let left = probe.prepare_power_cut()?;
            if matches!(cut, PowerCut::Torn(_)) {
                disk.hold_fsync(1);
                disk.wait_held(FSYNC_WAIT);
            }
            Ok(PowerCutWitness::ProbeData(left))
        };
        run_blocking(write_probe_data).await.map(Some)
    }

    async fn open_probe(&self, node: &str, disk: &SimulatedDisk) -> Option<DiskProbe> {
        let target = self.cluster.target(node);
        let init_pid = target.init_pid?;
        let (disk, stamp) = (disk.clone(), self.stamp.fetch_add(1, Ordering::Relaxed) + 1);
        let open = move || Ok(DiskProbe::open(&target.id, init_pid, &target.data, &disk, stamp)?);
        // An error means that the node has just exited, which its supervisor task records.
        run_blocking(open).await.ok()
    }

    fn disk(&self, node: &str) -> Result<SimulatedDisk> {
        let disk = self.cluster.disk(node).cloned();
        disk.with_context(|| format!("{node} does not run on Squall's FUSE disk"))
    }
}

/// The means by which a power cut on a node's disk is verified.
pub(in crate::run::faults) enum PowerCutWitness {
    /// Data that a probe wrote before the cut.
    ProbeData(PowerCutProbe),
    /// The named node's disk is holding an operation that blocks probes, so only its own report
    /// counts.
    HeldOperation(String),
}

fn cut_while_held(disk: &SimulatedDisk, node: String, cut: PowerCut) -> Result<DiskReport> {
    let began = std::time::Instant::now();
    let lost = Some(disk.cut_power(cut)?);
    let message =
        "the power was cut while a file operation of the node was blocked, so that operation \
         never ran"
            .to_owned();
    let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
    Ok(DiskReport { ok: true, node, said: message, lost, flips: Vec::new(), took_us })
}

/// Returns the bit rot to apply now, or `None` if an already active fault has applied it.
fn pending_bit_rot<'a>(
    fault_state: &'a DiskFaultState,
    before: &DiskFaultState,
) -> Option<&'a BitRot> {
    fault_state.rot.as_ref().filter(|rot| before.rot.as_ref() != Some(rot))
}

/// Describes a node's remaining disk fault, or returns `None` if the disk is healthy.
fn describe_leftover(node: &str, fault_state: &DiskFaultState) -> Option<String> {
    (*fault_state != DiskFaultState::default())
        .then(|| format!("the disk of {node} still has a fault: {fault_state:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_what_is_left_on_a_disk_and_on_which_node() {
        assert_eq!(describe_leftover("n2", &DiskFaultState::default()), None);
        let left =
            describe_leftover("n2", &DiskFaultState { full: true, ..DiskFaultState::default() });
        let left = left.expect("a disk without room");
        assert!(
            left.starts_with("the disk of n2 still has a fault: ") && left.contains("full: true"),
            "{left}"
        );
    }
}
