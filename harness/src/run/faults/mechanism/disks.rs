//! Injects disk faults and power failures, and verifies them with probe files and test operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use litemap::LiteMap;
use squall_nemeses::disk::probe::{DiskReport, Left, Probe as DiskProbe};
use squall_nemeses::disk::{Cut, Disk, Rot, Trouble};
use squall_nemeses::{Change, Mechanism as Part, Proof, Resolved, State};

use super::processes::kill;
use super::{Injector, Transition, Update, Work};
use crate::run::cluster::Cluster;
use crate::run::faults::blocking;
use crate::run::faults::probe::Probe;

/// How long a torn power cut waits for an fsync to interrupt. A store under write load issues one
/// within milliseconds; for an idle store, any moment is as good as another.
const FSYNC_BOUND: Duration = Duration::from_millis(50);

/// Nodes whose disks change, each with its new fault state.
type Changed<'a> = Vec<(&'a String, &'a Trouble)>;

/// Disks whose power is about to be cut, each with its witness if it is mounted.
pub(super) type PowerCuts = LiteMap<String, (Cut, Option<Witness>)>;

/// Injects faults into the nodes' FUSE disks and cuts their power.
pub(super) struct Disks {
    cluster: Arc<Cluster>,
    /// Counter that makes the data of each disk probe unique.
    stamp: AtomicU64,
}

impl Injector for Disks {
    fn parts(&self) -> &'static [Part] {
        &[Part::Disks]
    }

    fn back_end(&self, _fault: &Transition<'_>) -> String {
        "fuse".to_owned()
    }

    /// Sets and verifies each disk's new fault state, and writes probe data to disks that will lose
    /// power.
    fn apply<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            let (change, after) = (&update.change, &update.after);
            let (liars, others) = self.tell_liars(change)?;
            update.proofs.extend(self.replace_liars(liars, change, after).await?);
            for (node, trouble) in others {
                let changed = self.trouble_disk(node, trouble, change, after).await;
                let changed = changed.with_context(|| {
                    format!("cannot change the fault state of the disk of {node}")
                })?;
                update.proofs.extend(changed);
            }
            for (node, cut) in &update.change.cuts_of_power {
                let left = self.leave_bytes(node, *cut).await;
                let left = left.with_context(|| format!("cannot probe the disk of {node}"))?;
                update.power_cuts.insert(node.clone(), (*cut, left));
            }
            Ok(())
        })
    }

    /// Cuts the power, now that the nodes are killed, and checks which probe data survived.
    fn finish<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            let power_cuts = std::mem::take(&mut update.power_cuts);
            update.proofs.extend(self.cut_power(power_cuts).await?);
            // A node restarted on a disk that is still faulty may exit again.
            for node in &update.change.restart {
                if update.after.disks.get(node).is_some_and(Trouble::may_end_a_node) {
                    self.cluster.expect_exit(node);
                }
            }
            Ok(())
        })
    }

    /// Counts misdirected writes just before the heal, since only the node's own writes are
    /// affected.
    fn verify_held<'a>(&'a self, resolved: &'a Resolved, _now: &'a State) -> Work<'a, Vec<Proof>> {
        Box::pin(async {
            let disks = resolved.state.disks.iter();
            let misdirected = disks.filter(|(_, trouble)| trouble.misdirects.is_some());
            let strays =
                |node: &String| Ok(Proof::from(DiskReport::of_strays(node, &self.disk(node)?)));
            misdirected.map(|(node, _)| strays(node)).collect()
        })
    }

    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            if fault.resolved.state.down.is_empty() {
                return Ok(Some(
                    fault.healed(self.why_unproved(fault.resolved, &fault.update.change)),
                ));
            }
            // Discard the evidence gathered during the update, which says nothing about the power.
            fault.update.proofs = self.prove_power(fault.resolved, &fault.update.after).await?;
            Ok(Some(fault.healed("another fault keeps the node down")))
        })
    }

    fn find_leftover(&self) -> Work<'_, Option<String>> {
        Box::pin(async {
            let runs = |node: &&String| self.cluster.is_running(node);
            let nodes: Vec<&String> = self.cluster.nodes().iter().map(|node| &node.id).collect();
            let trouble = |node| self.cluster.disk(node).map(Disk::trouble).unwrap_or_default();
            Ok(nodes.into_iter().filter(runs).find_map(|node| leftover(node, &trouble(node))))
        })
    }
}

impl Disks {
    pub(super) fn new(cluster: &Arc<Cluster>) -> Disks {
        Disks { cluster: Arc::clone(cluster), stamp: AtomicU64::new(0) }
    }

    async fn cut_power(&self, power_cuts: PowerCuts) -> Result<Vec<Proof>> {
        let mut proofs = Vec::new();
        for (node, (cut, left)) in power_cuts {
            let disk = self.disk(&node)?;
            let lies = disk.trouble().lies();
            let report = blocking(move || match left {
                Some(Witness::Left(left)) => Ok(Some(left.cut_power(cut, lies)?)),
                Some(Witness::Held(node)) => Ok(Some(cut_while_held(&disk, node, cut)?)),
                None => disk.cut_power(cut).map(|_| None).map_err(Into::into),
            });
            proofs.extend(
                report
                    .await
                    .with_context(|| format!("cannot simulate a power failure on {node}"))?
                    .map(Proof::from),
            );
            self.cluster.finish_power_failure(&node)?;
        }
        Ok(proofs)
    }

    /// Verifies that power is restored: the nodes run, and their disks are mounted and working.
    async fn prove_power(&self, resolved: &Resolved, now: &State) -> Result<Vec<Proof>> {
        let mut proofs = Vec::new();
        for node in resolved.state.down.difference(&now.down) {
            if self.cluster.has_departed(node) {
                continue;
            }
            let trouble = now.disks.get(node).cloned().unwrap_or_default().with_power();
            let report = self.prove_disk(node, trouble.clone(), trouble, true).await;
            proofs.extend(
                report
                    .with_context(|| format!("cannot probe the disk of {node}"))?
                    .map(Proof::from),
            );
        }
        Ok(proofs)
    }

    /// Explains why a disk's heal has no evidence. Existing damage remains, and a node may rightly
    /// refuse to start on it.
    fn why_unproved(&self, resolved: &Resolved, change: &Change) -> &'static str {
        let is_damaged = |node: &String| self.cluster.disk(node).is_some_and(Disk::is_damaged);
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
    fn tell_liars<'a>(&self, change: &'a Change) -> Result<(Changed<'a>, Changed<'a>)> {
        let (mut liars, mut others) = (Changed::new(), Changed::new());
        for (node, trouble) in &change.disks {
            let lied = self.disk(node)?.trouble().lies();
            let group = if lied && !trouble.lies() { &mut liars } else { &mut others };
            group.push((node, trouble));
        }
        Ok((liars, others))
    }

    /// Ends a lying-fsync fault by cutting the power of all affected disks at once, which is the
    /// only way to expose the lost writes, and then restarts their nodes.
    async fn replace_liars(
        &self,
        liars: Changed<'_>,
        change: &Change,
        after: &State,
    ) -> Result<Vec<Proof>> {
        let mut proofs = Vec::new();
        let mut power_cuts = PowerCuts::new();
        for (node, _) in &liars {
            let left = self.leave_bytes(node, Cut::Clean).await?;
            power_cuts.insert((*node).clone(), (Cut::Clean, left));
        }
        for (node, _) in &liars {
            proofs.extend(kill(&self.cluster, node, false).await?);
        }
        proofs.extend(self.cut_power(power_cuts).await?);
        for (node, trouble) in &liars {
            self.disk(node)?.set_trouble((*trouble).clone());
            if self.is_started_here(node, change, after) {
                self.cluster.start(node).await?;
            }
        }
        for (node, trouble) in &liars {
            let report = self.prove_disk(node, (*trouble).clone(), (*trouble).clone(), true).await;
            proofs.extend(
                report
                    .with_context(|| format!("cannot probe the disk of {node}"))?
                    .map(Proof::from),
            );
        }
        Ok(proofs)
    }

    async fn trouble_disk(
        &self,
        node: &String,
        trouble: &Trouble,
        change: &Change,
        after: &State,
    ) -> Result<Option<Proof>> {
        let disk = self.disk(node)?;
        let before = disk.trouble();
        if trouble.may_end_a_node() {
            // Allow the exit before the first operation can fail.
            self.cluster.expect_exit(node);
            disk.take_failures();
        }
        let is_worse = before == Trouble::default();
        let mut misplaced = 0;
        if !is_worse {
            disk.set_trouble(trouble.clone());
            misplaced = disk.take_misplaced();
            if before.may_end_a_node() && !trouble.may_end_a_node() {
                self.replace_node(node, &disk, change, after).await?;
            }
        }
        let damage_ends = before.damages() && !trouble.damages();
        // If the disk was healthy until now, prepare the probe file before the fault starts.
        let report = self.prove_disk(node, trouble.clone(), before, is_worse).await?;
        Ok(report.map(|mut report| {
            if misplaced > 0 {
                report.said += &format!("; {misplaced} of the node's writes were misdirected");
            }
            if damage_ends && disk.is_damaged() {
                report.said += "; data that is already corrupted stays corrupted";
            }
            Proof::from(report)
        }))
    }

    /// Restarts a node on its healed disk if the node has exited or met an I/O error. A node that
    /// met no error keeps running, unless its disk was damaged, which shows only when it rereads
    /// its data.
    async fn replace_node(
        &self,
        node: &String,
        disk: &Disk,
        change: &Change,
        after: &State,
    ) -> Result<()> {
        if self.cluster.is_running(node) {
            if disk.take_failures() == 0 && !disk.is_damaged() {
                self.cluster.expect_no_exit(node);
                return Ok(());
            }
            kill(&self.cluster, node, true).await?;
        }
        if self.is_started_here(node, change, after) {
            self.cluster.start(node).await?;
        }
        Ok(())
    }

    /// Returns whether this injector must restart a stopped node. Removed nodes are excluded: they
    /// restart with no data when they rejoin.
    fn is_started_here(&self, node: &String, change: &Change, after: &State) -> bool {
        !after.down.contains(node)
            && !change.restart.contains(node)
            && !self.cluster.record(node, |node| node.is_out())
    }

    /// Sets a disk's fault state and probes it. With `prepare`, the probe file is written first.
    /// Returns `None` if the node is not running.
    async fn prove_disk(
        &self,
        node: &str,
        trouble: Trouble,
        before: Trouble,
        prepare: bool,
    ) -> Result<Option<DiskReport>> {
        let disk = self.disk(node)?;
        let Some(probe) = self.probe(node, &disk).await else {
            let rot = new_rot(&trouble, &before).cloned();
            disk.set_trouble(trouble);
            return blocking(move || Ok(rot.map(|rot| disk.rot(&rot)).transpose()?))
                .await
                .map(|_| None);
        };
        let prove = move || {
            if prepare {
                probe.prepare()?;
            }
            disk.set_trouble(trouble.clone());
            let mut report = probe.prove(&trouble, &before)?;
            if let Some(rot) = new_rot(&trouble, &before) {
                let rotten = probe.rot(rot)?;
                report.ok &= rotten.ok;
                report.said = format!("{}; {}", report.said, rotten.said);
                report.flips = rotten.flips;
            }
            Ok(report)
        };
        blocking(prove).await.map(Some)
    }

    async fn leave_bytes(&self, node: &str, cut: Cut) -> Result<Option<Witness>> {
        let disk = self.disk(node)?;
        if disk.holds_folder() {
            return Ok(Some(Witness::Held(node.to_owned())));
        }
        let Some(probe) = self.probe(node, &disk).await else {
            return Ok(None);
        };
        let leave = move || {
            let left = probe.leave()?;
            if matches!(cut, Cut::Torn(_)) {
                disk.hold_fsync(1);
                disk.wait_held(FSYNC_BOUND);
            }
            Ok(Witness::Left(left))
        };
        blocking(leave).await.map(Some)
    }

    async fn probe(&self, node: &str, disk: &Disk) -> Option<DiskProbe> {
        let target = self.cluster.target(node);
        let init_pid = target.init_pid?;
        let (disk, stamp) = (disk.clone(), self.stamp.fetch_add(1, Ordering::Relaxed) + 1);
        let open = move || Ok(DiskProbe::open(&target.id, init_pid, &target.data, &disk, stamp)?);
        // An error means that the node has just exited, which its supervisor task records.
        blocking(open).await.ok()
    }

    fn disk(&self, node: &str) -> Result<Disk> {
        let disk = self.cluster.disk(node).cloned();
        disk.with_context(|| format!("{node} does not run on Squall's FUSE disk"))
    }
}

/// The means by which a power cut on a node's disk is verified.
pub(in crate::run::faults) enum Witness {
    /// Data that a probe wrote before the cut.
    Left(Left),
    /// The named node's disk is holding an operation that blocks probes, so only its own report
    /// counts.
    Held(String),
}

fn cut_while_held(disk: &Disk, node: String, cut: Cut) -> Result<DiskReport> {
    let began = std::time::Instant::now();
    let lost = Some(disk.cut_power(cut)?);
    let said =
        "the power was cut while a file operation of the node was blocked, so that operation \
         never ran"
            .to_owned();
    let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
    Ok(DiskReport { ok: true, node, said, lost, flips: Vec::new(), took_us })
}

/// Returns the bit rot to apply now, or `None` if an already active fault has applied it.
fn new_rot<'a>(trouble: &'a Trouble, before: &Trouble) -> Option<&'a Rot> {
    trouble.rot.as_ref().filter(|rot| before.rot.as_ref() != Some(rot))
}

/// Describes a node's remaining disk fault, or returns `None` if the disk is healthy.
fn leftover(node: &str, trouble: &Trouble) -> Option<String> {
    (*trouble != Trouble::default())
        .then(|| format!("the disk of {node} still has a fault: {trouble:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_what_is_left_on_a_disk_and_on_which_node() {
        assert_eq!(leftover("n2", &Trouble::default()), None);
        let left = leftover("n2", &Trouble { full: true, ..Trouble::default() });
        let left = left.expect("a disk without room");
        assert!(
            left.starts_with("the disk of n2 still has a fault: ") && left.contains("full: true"),
            "{left}"
        );
    }
}
