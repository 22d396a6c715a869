//! The network of a running test: applies link faults, verifies them with probes, and counts
//! dropped and retransmitted packets.

mod counters;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use squall_nemeses::balancer::{
    BalancerConfig, BalancerFaultState, BalancerProbe, BalancerReport, LoadBalancer,
};
use squall_nemeses::disk::DurabilityRules;
use squall_nemeses::effect::{EffectReport, LinkProber, PreparedConnections, QualityChange};
use squall_nemeses::fabric::LeafRouter;
use squall_nemeses::limits::{CgroupController, CgroupVersion};
use squall_nemeses::link_control::{
    AppliedLinks, BackEnd, LinkController, Shaping, ShapingCapabilities,
};
use squall_nemeses::link_quality::{DirectedLink, LinkQuality};
use squall_nemeses::partition::NodeCuts;
use squall_nemeses::probe::{PartitionProber, ProbeReport};
use squall_nemeses::switch::{PassingPacket, ReleaseReport, Switch};
use squall_nemeses::{Fabric, KernelNetwork, NetworkKind, Topology, netns};

use self::counters::read_retransmits;
use super::triggers::gate::HOLD_TIMEOUT;
use crate::codec;
use crate::plan::Plan;
use crate::results::RunDirectory;
use crate::run::record::RunClock;
use crate::sandbox::groups::HostResources;
use crate::sandbox::{NetworkEndpoint, SandboxNetwork};

/// Timeout for a probe. It takes milliseconds on an idle machine; the rest allows for load.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time the switch holds a packet. It exceeds the trigger's own timeout, so that the
/// trigger releases the packet first and learns the result.
const PACKET_HOLD_TIMEOUT: Duration = Duration::from_secs(HOLD_TIMEOUT.as_secs() + 1);

/// A run's network links and probes. Methods block for milliseconds, so call them outside the async
/// threads.
pub(crate) struct RunNetwork {
    nodes: Vec<NetworkEndpoint>,
    links: NetworkImpl,
    /// Link qualities without faults. Links that are not listed are perfect.
    base: BTreeMap<DirectedLink, LinkQuality>,
    balancer: Option<(LoadBalancer, BalancerProbe)>,
    prober: Mutex<PartitionProber>,
    link_prober: Mutex<LinkProber>,
    /// Packets dropped by partitions so far, by destination node.
    dropped: Mutex<BTreeMap<String, u64>>,
    /// Number of active faults, for the progress bar.
    pub(crate) n_active_faults: AtomicU64,
}

/// The implementation behind a run's links.
enum NetworkImpl {
    Kernel(KernelNetwork),
    Fabric(Fabric),
    Switch(Switch),
}

impl NetworkImpl {
    fn as_network(&self) -> &dyn squall_nemeses::Network {
        match self {
            NetworkImpl::Kernel(network) => network,
            NetworkImpl::Fabric(fabric) => fabric,
            NetworkImpl::Switch(switch) => switch,
        }
    }

    /// Returns the link faults that the kernel network supports, if the plan uses any.
    fn abilities(&self) -> Option<&ShapingCapabilities> {
        match self {
            NetworkImpl::Kernel(network) => network.abilities(),
            NetworkImpl::Fabric(_) | NetworkImpl::Switch(_) => None,
        }
    }

    /// Returns the name of the mechanism that injects link faults other than partitions.
    fn shaping_back_end(&self) -> Option<String> {
        match self {
            NetworkImpl::Kernel(network) => {
                network.abilities().map(|abilities| abilities.shaping.describe().to_owned())
            }
            NetworkImpl::Fabric(_) => None,
            NetworkImpl::Switch(_) => Some("switch".to_owned()),
        }
    }

    /// Returns whether random link faults follow the plan's seed. netem uses the kernel's RNG.
    fn is_seeded(&self) -> bool {
        match self {
            NetworkImpl::Kernel(network) => {
                network.abilities().is_some_and(|abilities| abilities.shaping == Shaping::Emulated)
            }
            NetworkImpl::Fabric(_) => false,
            NetworkImpl::Switch(_) => true,
        }
    }

    fn unavailable_back_ends(&self) -> BTreeMap<String, String> {
        let refused = match self {
            NetworkImpl::Kernel(network) => network.refused(),
            NetworkImpl::Fabric(fabric) => fabric.refused(),
            NetworkImpl::Switch(_) => &[],
        };
        let reason =
            |(back_end, why): &(BackEnd, String)| (back_end.name().to_owned(), why.clone());
        refused.iter().map(reason).collect()
    }
}

/// Contents of `resolved.json`: the mechanisms chosen to run the plan on this machine.
#[derive(Serialize)]
struct ResolvedMechanisms<'a> {
    squall_resolved: u32,
    network: NetworkKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    network_seed: Option<u64>,
    /// Number of leaf routers, if the kernel network has a leaf-spine topology.
    #[serde(skip_serializing_if = "is_zero")]
    leaves: usize,
    partitions_by: &'a str,
    /// Mechanism for link faults other than partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    links_by: Option<String>,
    /// Link faults that this mechanism cannot inject here, with reasons. Kernel network only.
    #[serde(skip_serializing_if = "Option::is_none")]
    links: Option<&'a ShapingCapabilities>,
    refused: BTreeMap<String, String>,
    /// The cgroup controllers that limit nodes, with their cgroup version.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    groups: BTreeMap<CgroupController, CgroupVersion>,
    /// Durability rules of the nodes' FUSE disks, if those are used.
    #[serde(skip_serializing_if = "Option::is_none")]
    disks: Option<DurabilityRules>,
    /// Fault kinds that this machine cannot inject, with reasons.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    left_out: &'a BTreeMap<String, String>,
}

impl RunNetwork {
    /// Opens the links and probes of `star`, and writes `resolved.json` with the chosen mechanisms
    /// and the reasons why better ones were unavailable.
    pub(crate) fn open(
        star: &SandboxNetwork,
        run_dir: &RunDirectory,
        plan: &Plan,
        provided: &HostResources,
    ) -> Result<RunNetwork> {
        let links = match star.kind {
            NetworkKind::Kernel if star.leaves.is_empty() => {
                NetworkImpl::Kernel(open_kernel(star, plan)?)
            }
            NetworkKind::Kernel => NetworkImpl::Fabric(open_fabric(star, plan.balancer)?),
            NetworkKind::Switch => NetworkImpl::Switch(star.start_switch(plan.network_seed())?),
        };
        let resolved = ResolvedMechanisms {
            squall_resolved: 1,
            network: star.kind,
            network_seed: links.is_seeded().then(|| plan.network_seed()),
            leaves: star.leaves.len(),
            partitions_by: links.as_network().back_end().name(),
            links_by: links.shaping_back_end(),
            links: links.abilities(),
            refused: links.unavailable_back_ends(),
            groups: provided
                .groups
                .folders
                .iter()
                .map(|(controller, run_dir)| (*controller, run_dir.version))
                .collect(),
            disks: (plan.needs_disks() && provided.no_disks.is_none()).then_some(plan.disk_rules),
            left_out: &provided.left_out,
        };
        let text = codec::to_pretty_json(&resolved) + "\n";
        std::fs::write(run_dir.resolved_plan(), text).context("cannot write resolved.json")?;
        let targets: Vec<_> = star.nodes.iter().map(NetworkEndpoint::target).collect();
        let network = RunNetwork {
            nodes: star.nodes.clone(),
            links,
            base: plan.topology.as_ref().map(Topology::baseline_link_qualities).unwrap_or_default(),
            balancer: plan.balancer.then(|| open_balancer(star, plan)).transpose()?,
            prober: Mutex::new(
                PartitionProber::open(&targets)
                    .context("cannot open the sockets for partition probes")?,
            ),
            link_prober: Mutex::new(
                LinkProber::open(&star.ends())
                    .context("cannot open the sockets for link probes")?,
            ),
            dropped: Mutex::default(),
            n_active_faults: AtomicU64::new(0),
        };
        network.apply_base_latency().context("cannot set the latency between failure domains")?;
        Ok(network)
    }

    /// Applies and verifies the fault-free link qualities (latency between failure domains).
    fn apply_base_latency(&self) -> Result<()> {
        if self.base.is_empty() {
            return Ok(());
        }
        self.links.as_network().apply(&self.base)?;
        let to_transition = |(pair, quality): (&DirectedLink, &LinkQuality)| {
            let to_transition =
                QualityChange { before: LinkQuality::default(), now: quality.clone() };
            (pair.clone(), to_transition)
        };
        let transitions = self.base.iter().map(to_transition).collect();
        let mut prober = self.link_prober.lock().expect("no holder of this lock panics");
        let report =
            prober.prove(&transitions, &mut PreparedConnections::default(), PROBE_TIMEOUT)?;
        ensure!(
            report.ok,
            "the measured latency of these links does not match the plan: {}",
            codec::to_json(&report)
        );
        Ok(())
    }

    /// Returns the load balancer's address, if the run has one.
    pub(crate) fn balancer_address(&self) -> Option<Ipv4Addr> {
        self.balancer.as_ref().map(|(balancer, _)| balancer.address())
    }

    /// Makes the load balancer route new connections only to `nodes`.
    ///
    /// # Errors
    /// If the run has no balancer, or if the kernel refuses the rules.
    pub(crate) fn set_balancer_backends(&self, nodes: &BTreeSet<String>) -> Result<()> {
        let (balancer, _) = self.require_balancer()?;
        let nodes = nodes.iter().map(String::as_str);
        Ok(balancer.set_backends(nodes, &squall_nemeses::program_directories())?)
    }

    fn require_balancer(&self) -> Result<&(LoadBalancer, BalancerProbe)> {
        self.balancer.as_ref().context("this run has no load balancer")
    }

    /// Changes the load balancer's fault state and verifies it. Verification uses test connections
    /// if `is_reachable`, and only the flow table if clients are cut off from every node.
    pub(crate) fn apply_balancer_fault(
        &self,
        before: BalancerFaultState,
        now: BalancerFaultState,
        is_reachable: bool,
    ) -> Result<BalancerReport> {
        let (balancer, probe) = self.require_balancer()?;
        if !is_reachable {
            balancer.apply(now)?;
            return Ok(balancer.verify_table(now)?);
        }
        let bound = probe.reach_timeout();
        let connection = if before.no_ports { None } else { probe.prepare(bound)? };
        balancer.apply(now)?;
        Ok(probe.verify_transition((before, now), connection, bound, || {
            balancer.reoccupy_ports().map(drop)
        })?)
    }

    /// Exhausts load balancer ports that have become free again.
    pub(crate) fn exhaust_freed_ports(&self) -> Result<()> {
        Ok(self.require_balancer()?.0.reoccupy_ports().map(drop)?)
    }

    /// Verifies that the load balancer's ports are still exhausted.
    pub(crate) fn verify_ports_exhausted(&self, is_reachable: bool) -> Result<BalancerReport> {
        let (balancer, probe) = self.require_balancer()?;
        Ok(balancer.prove_still_exhausted(is_reachable.then_some(probe))?)
    }

    /// Combines a link's injected `quality` with its fault-free quality.
    fn with_base(&self, pair: &DirectedLink, quality: &LinkQuality) -> LinkQuality {
        self.base.get(pair).map_or_else(|| quality.clone(), |base| base.with(quality))
    }

    /// Returns the quality of every imperfect link, combining `links` with the base qualities.
    fn links_with_base(
        &self,
        links: &BTreeMap<DirectedLink, LinkQuality>,
    ) -> BTreeMap<DirectedLink, LinkQuality> {
        let mut all = self.base.clone();
        all.extend(
            links.iter().map(|(pair, quality)| (pair.clone(), self.with_base(pair, quality))),
        );
        all
    }

    fn transitions_with_base(
        &self,
        transitions: &BTreeMap<DirectedLink, QualityChange>,
    ) -> BTreeMap<DirectedLink, QualityChange> {
        let turn = |(pair, turn): (&DirectedLink, &QualityChange)| {
            let turn = QualityChange {
                before: self.with_base(pair, &turn.before),
                now: self.with_base(pair, &turn.now),
            };
            (pair.clone(), turn)
        };
        transitions.iter().map(turn).collect()
    }

    /// Returns the network's label for the history header, or `None` for the kernel network with
    /// partitions only. The label marks performance figures as not comparable with that default.
    pub(crate) fn label(&self) -> Option<String> {
        match &self.links {
            NetworkImpl::Switch(_) => Some("network switch".to_owned()),
            NetworkImpl::Kernel(_) | NetworkImpl::Fabric(_) => {
                self.links.shaping_back_end().map(|by| format!("network kernel ({by})"))
            }
        }
    }

    /// Starts capturing all packets to the run directory, with timestamps on the history's clock.
    pub(crate) fn start_capture(&self, dir: &RunDirectory, clock: &RunClock) -> Result<()> {
        let NetworkImpl::Switch(switch) = &self.links else {
            anyhow::bail!(
                "packets cannot be captured with `--network kernel`; use `--network switch`"
            );
        };
        let dir = dir.packets();
        std::fs::create_dir_all(&dir)
            .with_context(|| format!("cannot create {}", dir.display()))?;
        switch.capture(&dir, clock.now_ns())?;
        Ok(())
    }

    /// Stops the capture started by [`RunNetwork::start_capture`], if any.
    pub(crate) fn stop_capture(&self) -> Result<()> {
        if let NetworkImpl::Switch(switch) = &self.links {
            let n_missed = switch.stop_capture()?;
            tracing::debug!(n_missed, "packet capture finished");
        }
        Ok(())
    }

    /// Installs a hook that decides whether to hold each packet with a payload before it enters its
    /// link; see [`Switch::set_packet_trigger`].
    pub(crate) fn set_packet_hook(
        &self,
        hook: impl Fn(&PassingPacket<'_>) -> bool + Send + Sync + 'static,
    ) -> Result<()> {
        let NetworkImpl::Switch(switch) = &self.links else {
            anyhow::bail!(
                "packets cannot be held back for a fault trigger with `--network kernel`; use \
                 `--network switch`"
            );
        };
        Ok(switch.set_packet_trigger(PACKET_HOLD_TIMEOUT, hook)?)
    }

    /// Releases a held packet. Returns its fate, or `None` if it was no longer held.
    pub(crate) fn release_packet(&self, number: u64) -> Option<ReleaseReport> {
        let NetworkImpl::Switch(switch) = &self.links else { return None };
        match switch.release(number) {
            Ok(released) => released,
            Err(error) => {
                tracing::warn!(%error, "cannot release a held packet; it will be released when its timeout expires");
                None
            }
        }
    }

    /// Sets the quality of all links, including partitions. Also returns the baseline that
    /// [`RunNetwork::verify_link_changes`] needs.
    pub(crate) fn apply_links(
        &self,
        links: &BTreeMap<DirectedLink, LinkQuality>,
        transitions: &BTreeMap<DirectedLink, QualityChange>,
    ) -> Result<(AppliedLinks, PreparedConnections)> {
        let prober = self.link_prober.lock().expect("no holder of this lock panics");
        let prepared = prober.prepare(&self.transitions_with_base(transitions))?;
        Ok((self.links.as_network().apply(&self.links_with_base(links))?, prepared))
    }

    /// Verifies the new behaviour of each changed link, apart from partitions.
    pub(crate) fn verify_link_changes(
        &self,
        transitions: &BTreeMap<DirectedLink, QualityChange>,
        prepared: &mut PreparedConnections,
    ) -> Result<EffectReport> {
        let mut prober = self.link_prober.lock().expect("no holder of this lock panics");
        Ok(prober.prove(&self.transitions_with_base(transitions), prepared, PROBE_TIMEOUT)?)
    }

    /// Verifies that exactly `cuts` are cut: all other pairs deliver packets, and cut pairs stay
    /// silent for the longest delay in `links`.
    pub(crate) fn verify_cuts(
        &self,
        cuts: &NodeCuts,
        links: &BTreeMap<DirectedLink, LinkQuality>,
    ) -> Result<ProbeReport> {
        let links = self.links_with_base(links);
        let slowest_us =
            links.values().map(|quality| quality.delay_us + 3 * quality.jitter_us).max();
        let mut prober = self.prober.lock().expect("no holder of this lock panics");
        prober.wait_longer(Duration::from_micros(slowest_us.unwrap_or(0)));
        Ok(prober.prove(cuts, PROBE_TIMEOUT)?)
    }

    /// Returns, per node, the TCP segments it retransmitted and the packets to it that partitions
    /// dropped.
    pub(crate) fn counters(&self) -> BTreeMap<String, BTreeMap<String, u64>> {
        self.count_drops();
        let counts = self.links.as_network().dropped().is_ok_and(|dropped| dropped.is_some());
        let dropped = self.dropped.lock().expect("no holder of this lock panics");
        let node_counters = |node: &NetworkEndpoint| {
            let mut counters = BTreeMap::new();
            // Omit an unavailable counter rather than report 0.
            if counts {
                counters.insert("drops".to_owned(), dropped.get(&node.id).copied().unwrap_or(0));
            }
            counters.extend(read_retransmits(node).map(|count| ("retransmits".to_owned(), count)));
            (node.id.clone(), counters)
        };
        self.nodes.iter().map(node_counters).collect()
    }

    /// Accumulates the drop counters of the current partitions. Call this before changing them,
    /// which discards their counters, and before the change is requested, because reading the
    /// counters may spawn a program.
    pub(crate) fn count_drops(&self) {
        let network = self.links.as_network();
        let Ok(Some(by_link)) = network.dropped() else { return };
        let mut dropped = self.dropped.lock().expect("no holder of this lock panics");
        if !network.forgets() {
            dropped.clear();
        }
        let to_nodes = by_link
            .into_iter()
            .filter(|(pair, _)| self.nodes.iter().any(|node| node.id == pair.to));
        for (pair, packets) in to_nodes {
            *dropped.entry(pair.to).or_default() += packets;
        }
    }
}

fn open_kernel(star: &SandboxNetwork, plan: &Plan) -> Result<KernelNetwork> {
    let router = netns::open(&star.router.namespace)?;
    let ends = star.ends();
    let n_ends = u8::try_from(ends.len()).context("too many nodes")?;
    let links =
        LinkController::open_for(n_ends, &router, None, &squall_nemeses::program_directories())
            .context("cannot set up network partitions on this machine")?;
    if plan.has_link_faults() {
        let network = KernelNetwork::with_shaping(links, &ends, None, plan.network_seed())
            .context("cannot set up link faults on this machine")?;
        // Repeat the capability check made outside the sandbox; the result in here is
        // authoritative.
        let refused = network
            .abilities()
            .and_then(|abilities| plan.unsupported_link_faults(abilities).pop_first());
        return match refused {
            Some((kind, why)) => Err(anyhow::anyhow!("fault {kind}: {why}")),
            None => Ok(network),
        };
    }
    let addresses = star.nodes.iter().map(|node| (node.id.clone(), node.underlay)).collect();
    Ok(KernelNetwork::new(links, addresses))
}

fn open_fabric(star: &SandboxNetwork, has_balancer: bool) -> Result<Fabric> {
    let leaf = |(namespace, ends): &(PathBuf, BTreeSet<String>)| -> Result<LeafRouter> {
        Ok(LeafRouter { namespace: netns::open(namespace)?, ends: ends.clone() })
    };
    let leaves = star.leaves.iter().map(leaf).collect::<Result<Vec<_>>>()?;
    let ends = star.nodes.iter().chain([&star.clients]).cloned();
    let addresses = ends.map(|end| (end.id, end.underlay)).collect();
    let fabric = Fabric::open(leaves, addresses, &squall_nemeses::program_directories())
        .context("cannot set up network partitions on the leaf routers")?;
    Ok(if has_balancer { fabric.with_balancer(star.balancer) } else { fabric })
}

/// Sets up the load balancer and verifies that it forwards connections.
fn open_balancer(star: &SandboxNetwork, plan: &Plan) -> Result<(LoadBalancer, BalancerProbe)> {
    // The load balancer does not know about nodes that join later.
    let members = || star.nodes.iter().take(plan.system.nodes() as usize);
    let setup = BalancerConfig {
        router: netns::open(&star.router.namespace)?,
        address: star.balancer,
        port: plan.system.port(),
        nodes: members().map(|node| (node.id.clone(), node.address)).collect(),
    };
    let balancer = LoadBalancer::open(setup, &squall_nemeses::program_directories());
    let balancer = balancer.context(
        "cannot set up a load balancer in front of the nodes; run `squall doctor` to see what \
             is missing",
    )?;
    let nodes: Vec<_> = members().map(NetworkEndpoint::target).collect();
    let probe = BalancerProbe::open(star.clients.target(), &nodes, star.balancer)?;
    ensure!(
        probe.prepare(probe.reach_timeout())?.is_some(),
        "the load balancer does not forward connections to any node"
    );
    Ok((balancer, probe))
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}
