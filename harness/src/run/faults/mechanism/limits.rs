//! Injects and verifies resource limits on a node's CPU time, memory and file descriptors.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use litemap::LiteMap;
use squall_nemeses::limits::descriptors::Descriptors;
use squall_nemeses::limits::{Controller, NodeGroup, Relimited, Version, load};
use squall_nemeses::{Change, Mechanism as Part, Proof};
use tokio::task::JoinSet;

use super::processes::prove_returns;
use super::{Injector, Transition, Update, Work};
use crate::run::cluster::Cluster;
use crate::run::faults::blocking;
use crate::run::faults::probe::Probe;
use crate::sandbox::groups;

/// Time allowed for verifying a CPU limit. The burner needs 300 ms; the rest allows for a loaded
/// machine.
const BURN_BOUND: Duration = Duration::from_secs(5);
/// Time allowed for a node to become ready before its file descriptors are limited.
const READY_BOUND: Duration = Duration::from_secs(2);
/// Time allowed for the kernel to OOM-kill a node. The memory hog takes 100 MiB in a tenth of a
/// second.
const MEMORY_BOUND: Duration = Duration::from_secs(10);

/// Limits the CPU time, memory and file descriptors of nodes.
pub(super) struct Limits {
    cluster: Arc<Cluster>,
    /// The original descriptor limits of the nodes that are currently limited.
    descriptors: Mutex<LiteMap<String, Descriptors>>,
}

impl Injector for Limits {
    fn parts(&self) -> &'static [Part] {
        &[Part::Limits]
    }

    fn back_end(&self, fault: &Transition<'_>) -> String {
        let Some((node, limits)) = fault.resolved.state.limits.iter().next() else {
            return String::new();
        };
        let controller = match limits {
            squall_nemeses::limits::Limits { cpu_percent: Some(_), .. } => Controller::Cpu,
            squall_nemeses::limits::Limits { spare_memory_kib: Some(_), .. } => Controller::Memory,
            _ => return "prlimit".to_owned(),
        };
        let version = self.cluster.group(node).version(controller);
        version
            .map_or("", |version| match version {
                Version::V1 => "cgroup-v1",
                Version::V2 => "cgroup-v2",
            })
            .to_owned()
    }

    /// Applies the changed limits. A node whose memory is exhausted is killed by the kernel.
    fn apply<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            update.proofs.extend(self.limit_processors(&update.change).await?);
            for (node, Relimited { before, now }) in &update.change.limits {
                if before.spare_memory_kib != now.spare_memory_kib {
                    match now.spare_memory_kib {
                        Some(spare_kib) => {
                            update.proofs.extend(self.exhaust(node, spare_kib).await?);
                        }
                        None => self.lift_memory(node).await?,
                    }
                }
                // A node that is about to restart gets fresh limits, which `finish` handles.
                if before.spare_descriptors != now.spare_descriptors
                    && !update.change.restart.contains(node)
                {
                    let limited = self.limit_descriptors(node, now.spare_descriptors).await?;
                    update.proofs.extend(limited);
                }
            }
            Ok(())
        })
    }

    /// Reapplies descriptor limits to restarted nodes. Other limits persist, as cgroups outlive
    /// processes.
    fn finish<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            for node in &update.change.restart {
                let limits = update.after.limits.get(node);
                if let Some(spare) = limits.and_then(|limits| limits.spare_descriptors) {
                    let proof = self.limit_descriptors(node, Some(spare)).await?;
                    if proof.is_some_and(|proof| !proof.ok) {
                        bail!("{node} lost its file descriptor limit when it was restarted");
                    }
                }
            }
            Ok(())
        })
    }

    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            if fault.resolved.state.down.is_empty() {
                return Ok(Some(fault.healed("the target node is down")));
            }
            // The target nodes were killed, by the OOM killer or by another fault, so verify that
            // they are back.
            Ok(Some(prove_returns(&self.cluster, fault).await))
        })
    }
}

impl Limits {
    pub(super) fn new(cluster: &Arc<Cluster>) -> Limits {
        Limits { cluster: Arc::clone(cluster), descriptors: Mutex::default() }
    }

    /// Applies and probes the CPU limits of all nodes concurrently, as each probe takes a third of
    /// a second.
    async fn limit_processors(&self, change: &Change) -> Result<Vec<Proof>> {
        let mut burning = JoinSet::new();
        for (node, Relimited { before, now }) in &change.limits {
            if before.cpu_percent != now.cpu_percent {
                let (node, group) = (node.clone(), self.cluster.group(node).clone());
                burning.spawn(limit_cpu(node, group, now.cpu_percent));
            }
        }
        let mut proofs = Vec::new();
        while let Some(burnt) = burning.join_next().await {
            proofs.push(burnt.context("the task that applies a resource limit panicked")??);
        }
        Ok(proofs)
    }

    /// Exhausts a node's memory until the kernel kills it. Returns `None` if the node is not
    /// running.
    async fn exhaust(&self, node: &str, spare_kib: u32) -> Result<Option<Proof>> {
        let group = self.cluster.group(node).clone();
        let Some(init_pid) = self.cluster.target(node).init_pid else {
            return Ok(None);
        };
        self.cluster.expect_exit(node);
        let exhaust = move || {
            let hog = |bytes| groups::hog(&group, bytes);
            Ok(load::exhaust(&group, spare_kib, init_pid, hog, MEMORY_BOUND)?)
        };
        let exhausted = blocking(exhaust)
            .await
            .with_context(|| format!("cannot limit the memory of {node}"))?;
        if exhausted.ok {
            self.cluster.wait_gone(node, MEMORY_BOUND).await?;
        }
        Ok(Some(Proof::from(exhausted).on(node)))
    }

    async fn lift_memory(&self, node: &str) -> Result<()> {
        let group = self.cluster.group(node).clone();
        let lift = move || {
            group.limit_memory(None)?;
            Ok(())
        };
        blocking(lift).await.with_context(|| format!("cannot remove the memory limit of {node}"))
    }

    async fn limit_descriptors(&self, node: &str, spare: Option<u32>) -> Result<Option<Proof>> {
        // Wait until the node is ready. While starting it has few files open, so the limit would
        // keep it from starting through no fault of its own.
        if spare.is_some() && self.cluster.ask_ready(node, READY_BOUND).await.is_err() {
            return Ok(None);
        }
        let Some(init_pid) = self.cluster.target(node).init_pid else {
            return Ok(None);
        };
        let limits = self.descriptors.lock().expect("no holder of this lock panics").remove(node);
        let limit = move || {
            let mut limits = limits.unwrap_or_default();
            let done = limits.limit(init_pid, spare)?;
            Ok((limits, done))
        };
        let (limits, done) = blocking(limit)
            .await
            .with_context(|| format!("cannot limit the file descriptors of {node}"))?;
        self.descriptors
            .lock()
            .expect("no holder of this lock panics")
            .insert(node.to_owned(), limits);
        // A failure does not count if the node exited just before the limit was set.
        Ok((done.ok || self.cluster.is_running(node)).then(|| Proof::from(done).on(node)))
    }
}

async fn limit_cpu(node: String, group: NodeGroup, percent: Option<u32>) -> Result<Proof> {
    let prove = move || {
        group.limit_cpu(percent)?;
        Ok(load::prove_cpu(&group, percent, || groups::burner(&group), BURN_BOUND)?)
    };
    let burnt = blocking(prove).await;
    let burnt = burnt.with_context(|| format!("cannot limit the CPU time of {node}"))?;
    Ok(Proof::from(burnt).on(&node))
}
