//! Disks in trouble and without power, and the bytes and operations that prove it.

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

/// How long a torn power cut waits for an fsync to be cut in. A store that is written to asks for
/// one within milliseconds; for one that is not, a cut between two writes is as good as any.
const FSYNC_BOUND: Duration = Duration::from_millis(50);

/// Nodes whose disks change, with what is wrong with them from now on.
type Changed<'a> = Vec<(&'a String, &'a Trouble)>;

/// Disks whose power is about to be cut, with what the probes left on those that are mounted.
pub(super) type PowerCuts = LiteMap<String, (Cut, Option<Witness>)>;

/// Gives nodes disks that fail, and cuts their power.
pub(super) struct Disks {
    cluster: Arc<Cluster>,
    /// Tells the bytes of one probe of a disk from those of another.
    stamp: AtomicU64,
}

impl Injector for Disks {
    fn parts(&self) -> &'static [Part] {
        &[Part::Disks]
    }

    fn back_end(&self, _fault: &Transition<'_>) -> String {
        "fuse".to_owned()
    }

    /// What is wrong with disks from now on, each proved; and probes on disks whose power is about
    /// to be cut.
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

    /// The nodes are killed. Now the power goes, and what the probes left is looked at.
    fn finish<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            let power_cuts = std::mem::take(&mut update.power_cuts);
            update.proofs.extend(self.cut_power(power_cuts).await?);
            // A node that was started on a disk that is still in trouble may end of it again.
            for node in &update.change.restart {
                if update.after.disks.get(node).is_some_and(Trouble::may_end_a_node) {
                    self.cluster.expect_exit(node);
                }
            }
            Ok(())
        })
    }

    /// Only the node's own writes can land elsewhere, so they are counted at the end.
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
            // What was seen while the change was applied is not of the power.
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

    /// The power is back: the nodes run, their disks are mounted and do what disks do.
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

    /// Why nothing was seen of a mended disk. Damage that was done stays: a node that refuses it is
    /// right.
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

    /// The disks that lied and are to lie no more, and the others.
    fn tell_liars<'a>(&self, change: &'a Change) -> Result<(Changed<'a>, Changed<'a>)> {
        let (mut liars, mut others) = (Changed::new(), Changed::new());
        for (node, trouble) in &change.disks {
            let lied = self.disk(node)?.trouble().lies();
            let group = if lied && !trouble.lies() { &mut liars } else { &mut others };
            group.push((node, trouble));
        }
        Ok((liars, others))
    }

    /// A disk that lied is replaced, and with that all of them lose their power at once: only so a
    /// lie comes out.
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
            // From now on, and before the first operation fails.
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
        // Where the disk was well until now, the probe is prepared on it first.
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

    /// A node whose disk failed it is started again on the mended one: it has ended, or it may be
    /// about to. One that met no error goes on, unless its disk was damaged: that comes out when it
    /// reads what it has.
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

    /// Whether a node that ended is to run again, and nothing else starts it. Who is out comes back
    /// with nothing, when it is taken in.
    fn is_started_here(&self, node: &String, change: &Change, after: &State) -> bool {
        !after.down.contains(node)
            && !change.restart.contains(node)
            && !self.cluster.record(node, |node| node.is_out())
    }

    /// Proves what is wrong with a mounted disk; with `prepare` the trouble is made in between, and
    /// the file of the probe before. `None` if the node does not run, or ended this moment.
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
        // It ended by itself this moment, which is its watcher's finding.
        blocking(open).await.ok()
    }

    fn disk(&self, node: &str) -> Result<Disk> {
        let disk = self.cluster.disk(node).cloned();
        disk.with_context(|| format!("{node} does not run on Squall's FUSE disk"))
    }
}

/// What shows that the power of a node's disk went.
pub(in crate::run::faults) enum Witness {
    /// The bytes of a probe.
    Left(Left),
    /// Only the disk of this node itself: it holds something that keeps probes out of its folder.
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

/// The bits that are to flip now: those of a fault in force have flipped.
fn new_rot<'a>(trouble: &'a Trouble, before: &Trouble) -> Option<&'a Rot> {
    trouble.rot.as_ref().filter(|rot| before.rot.as_ref() != Some(rot))
}

/// Names what is left of a fault on a node's disk.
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
