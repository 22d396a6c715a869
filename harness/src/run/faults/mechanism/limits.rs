//! Injects and verifies resource limits on a node's CPU time, memory and file descriptors.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use litemap::LiteMap;
use squall_nemeses::limits::descriptors::DescriptorLimiter;
use squall_nemeses::limits::{
    CgroupController, CgroupVersion, NodeCgroup, ResourceLimitsChange, load,
};
use squall_nemeses::{FaultMechanism, ProbeEvidence, StateTransition};
use tokio::task::JoinSet;

use super::processes::verify_restarts;
use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::host::sandbox::groups;
use crate::plan::RunPlan;
use crate::run::cluster::NodeCluster;
use crate::run::faults::probe::FaultVerification;
use crate::run::faults::run_blocking;
use crate::support::parse::fault::fault_info;

/// Time allowed for verifying a CPU limit. The busy-looping probe process needs 300 ms; the rest
/// allows for a loaded machine.
const CPU_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a node to finish starting before limiting its file descriptors. An earlier
/// limit would keep it from starting at all.
const READY_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for the kernel to OOM-kill a node. The memory hog takes 100 MiB in a tenth of a
/// second.
const OOM_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the CPU time, memory and file descriptors of nodes.
pub(super) struct ResourceLimitInjector {
    cluster: Arc<NodeCluster>,
    /// The original limits to restore on heal, by the init process of the limited node. A node that
    /// has restarted has its own limits again.
    descriptors: Mutex<LiteMap<u32, DescriptorLimiter>>,
    /// Whether the store tolerates a restart, so that a node without descriptors may exit.
    tolerates_restarts: bool,
}

impl Injector for ResourceLimitInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Limits]
    }

    fn back_end_name(&self, fault: &FaultToVerify<'_>) -> String {
        let Some((node, limits)) = fault.resolved.state.limits.iter().next() else {
            return String::new();
        };
        let controller = match limits {
            squall_nemeses::limits::ResourceLimits { cpu_percent: Some(_), .. } => {
                CgroupController::Cpu
            }
            squall_nemeses::limits::ResourceLimits { spare_memory_kib: Some(_), .. } => {
                CgroupController::Memory
            }
            _ => return "prlimit".to_owned(),
        };
        let version = self.cluster.cgroup(node).version(controller);
        version
            .map_or("", |version| match version {
                CgroupVersion::V1 => "cgroup-v1",
                CgroupVersion::V2 => "cgroup-v2",
            })
            .to_owned()
    }

    /// Applies the changed limits. A node whose memory is exhausted is killed by the kernel.
    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            update.evidence.extend(self.limit_cpus(&update.change).await?);
            for (node, ResourceLimitsChange { before, now }) in &update.change.limits {
                if before.spare_memory_kib != now.spare_memory_kib {
                    match now.spare_memory_kib {
                        Some(spare_kib) => {
                            update.evidence.extend(self.trigger_oom_kill(node, spare_kib).await?);
                        }
                        None => self.remove_memory_limit(node).await?,
                    }
                }
                // A node that is about to restart gets fresh limits, which `finish` handles.
                if before.spare_descriptors != now.spare_descriptors
                    && !update.change.restart.contains(node)
                {
                    let limited =
                        self.set_file_descriptor_limit(node, now.spare_descriptors).await?;
                    update.evidence.extend(limited);
                }
            }
            Ok(())
        })
    }

    /// Limits the file descriptors of restarted nodes again, since that limit is per process. CPU
    /// and memory limits are set on the cgroup and survive a restart.
    fn finish_update<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            for node in &update.change.restart {
                let limits = update.after.limits.get(node);
                if let Some(spare) = limits.and_then(|limits| limits.spare_descriptors) {
                    let proof = self.set_file_descriptor_limit(node, Some(spare)).await?;
                    if proof.is_some_and(|proof| !proof.ok) {
                        bail!("{node} lost its file descriptor limit when it was restarted");
                    }
                }
            }
            Ok(())
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            if fault.resolved.state.down.is_empty() {
                return Ok(Some(fault.conclude_heal("the target node is down")));
            }
            // The target nodes were killed, by the OOM killer or by another fault, so verify that
            // they are back.
            Ok(Some(verify_restarts(&self.cluster, fault).await))
        })
    }
}

impl ResourceLimitInjector {
    pub(super) fn new(cluster: &Arc<NodeCluster>, plan: &RunPlan) -> ResourceLimitInjector {
        let kill = fault_info("kill").expect("`kill` is a fault kind");
        ResourceLimitInjector {
            cluster: Arc::clone(cluster),
            descriptors: Mutex::default(),
            tolerates_restarts: plan.system.settings().unsupported_fault_reason(kill).is_none(),
        }
    }

    /// Applies and probes the CPU limits of all nodes concurrently, as each probe takes a third of
    /// a second.
    async fn limit_cpus(&self, change: &StateTransition) -> Result<Vec<ProbeEvidence>> {
        let mut probes = JoinSet::new();
        for (node, ResourceLimitsChange { before, now }) in &change.limits {
            if before.cpu_percent != now.cpu_percent {
                let (node, group) = (node.clone(), self.cluster.cgroup(node).clone());
                probes.spawn(set_and_verify_cpu_limit(node, group, now.cpu_percent));
            }
        }
        let mut evidence = Vec::new();
        while let Some(result) = probes.join_next().await {
            evidence.push(result.context("the task that applies a resource limit panicked")??);
        }
        Ok(evidence)
    }

    /// Exhausts a node's memory until the kernel kills it. Returns `None` if the node is not
    /// running.
    async fn trigger_oom_kill(
        &self,
        node: &str,
        headroom_kib: u32,
    ) -> Result<Option<ProbeEvidence>> {
        let group = self.cluster.cgroup(node).clone();
        let Some(init_pid) = self.cluster.target(node).init_pid else {
            return Ok(None);
        };
        self.cluster.expect_exit(node);
        let exhaust = move || {
            let hog = |bytes| groups::memory_hog_command(&group, bytes);
            Ok(load::exhaust_memory(&group, headroom_kib, init_pid, hog, OOM_TIMEOUT)?)
        };
        let exhausted = run_blocking(exhaust)
            .await
            .with_context(|| format!("cannot limit the memory of {node}"))?;
        if exhausted.ok {
            self.cluster.wait_for_exit(node, OOM_TIMEOUT).await?;
        }
        Ok(Some(ProbeEvidence::from(exhausted).with_node(node)))
    }

    async fn remove_memory_limit(&self, node: &str) -> Result<()> {
        let group = self.cluster.cgroup(node).clone();
        let lift = move || {
            group.limit_memory(None)?;
            Ok(())
        };
        run_blocking(lift)
            .await
            .with_context(|| format!("cannot remove the memory limit of {node}"))
    }

    async fn set_file_descriptor_limit(
        &self,
        node: &str,
        n_free_descriptors: Option<u32>,
    ) -> Result<Option<ProbeEvidence>> {
        // Wait until the node is ready. While starting it has few files open, so the limit would
        // keep it from starting through no fault of its own.
        if n_free_descriptors.is_some()
            && self.cluster.poll_until_ready(node, READY_TIMEOUT).await.is_err()
        {
            return Ok(None);
        }
        let Some(init_pid) = self.cluster.target(node).init_pid else {
            return Ok(None);
        };
        if n_free_descriptors.is_some() && self.tolerates_restarts {
            self.cluster.begin_descriptor_shortage(node);
        }
        let limits =
            self.descriptors.lock().expect("no holder of this lock panics").remove(&init_pid);
        let limit = move || {
            let mut limits = limits.unwrap_or_default();
            let done = limits.limit(init_pid, n_free_descriptors)?;
            Ok((limits, done))
        };
        let (limits, done) = run_blocking(limit)
            .await
            .with_context(|| format!("cannot limit the file descriptors of {node}"))?;
        self.descriptors.lock().expect("no holder of this lock panics").insert(init_pid, limits);
        if n_free_descriptors.is_none() {
            self.cluster.end_descriptor_shortage(node);
        }
        // A node without processes has just exited, although that may not be recorded yet.
        let has_exited = done.soft.is_empty() || !self.cluster.is_running(node);
        if !done.ok && has_exited {
            return Ok(None);
        }
        Ok(Some(ProbeEvidence::from(done).with_node(node)))
    }
}

async fn set_and_verify_cpu_limit(
    node: String,
    cgroup: NodeCgroup,
    percent: Option<u32>,
) -> Result<ProbeEvidence> {
    let prove = move || {
        cgroup.limit_cpu(percent)?;
        Ok(load::verify_cpu_limit(
            &cgroup,
            percent,
            || groups::cpu_burner_command(&cgroup),
            CPU_PROBE_TIMEOUT,
        )?)
    };
    let burnt = run_blocking(prove).await;
    let burnt = burnt.with_context(|| format!("cannot limit the CPU time of {node}"))?;
    Ok(ProbeEvidence::from(burnt).with_node(&node))
}
