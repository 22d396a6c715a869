//! The network of a running test: applies link faults, verifies them with probes, and counts
//! dropped and retransmitted packets.

mod back_end;
mod counters;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use squall_checker::history::fault_remarks::RELAY_BYPASS;
use squall_nemeses::balancer::{
    BalancerConfig, BalancerFaultState, BalancerProbe, BalancerReport, LoadBalancer,
};
use squall_nemeses::disk::DurabilityRules;
use squall_nemeses::effect::{
    ConnectionsAwaitingReset, LinkEffectReport, LinkProber, LinkQualityChange,
};
use squall_nemeses::gates::LinkGates;
use squall_nemeses::limits::{CgroupController, CgroupVersion};
use squall_nemeses::link_control::{LinkChangeSummary, ShapingCapabilities};
use squall_nemeses::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use squall_nemeses::partition::NodeCuts;
use squall_nemeses::probe::{PartitionProber, ProbeReport};
use squall_nemeses::switch::{ReleaseReport, TcpDataPacket};
use squall_nemeses::{AdminRequestResult, DesiredState, ProbeEvidence, Topology, netns};

use self::back_end::NetworkBackEnd;
use self::counters::read_retransmits;
use super::triggers::watcher::HOLD_TIMEOUT;
use crate::host::sandbox::groups::HostResources;
use crate::host::sandbox::{NetworkEndpoint, SandboxNetwork};
use crate::plan::RunPlan;
use crate::results::RunDirectory;
use crate::run::record::RunClock;
use crate::support::codec;
use crate::support::files;

/// Timeout for a probe. It takes milliseconds on an idle machine; the rest allows for load.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time for which the user-space switch delays a packet that has triggered a fault. It
/// exceeds the trigger's own timeout, so that the trigger releases the packet first and learns
/// whether it was delivered.
const PACKET_HOLD_TIMEOUT: Duration = Duration::from_secs(HOLD_TIMEOUT.as_secs() + 1);

/// The network between the nodes of a run, with the probes that verify network faults. Its methods
/// block for milliseconds, so do not call them on async worker threads.
pub(crate) struct RunNetwork {
    nodes: Vec<NetworkEndpoint>,
    /// The IDs of the auxiliary services, whose links to the nodes are like those of the clients.
    auxiliary: Vec<String>,
    links: NetworkBackEnd,
    /// The quality of each link when no fault is active, such as the latency between failure
    /// domains. A link without an entry has no delay or loss.
    baseline_qualities: BTreeMap<DirectedLink, LinkQuality>,
    balancer: Option<(LoadBalancer, BalancerProbe)>,
    /// The relay probes its partitions itself.
    prober: Option<Mutex<PartitionProber>>,
    link_prober: Mutex<LinkProber>,
    /// Packets dropped by partitions so far, by destination node.
    dropped: Mutex<BTreeMap<String, u64>>,
}

/// Contents of `resolved.json`, which records how faults were injected on this machine: the network
/// back end, cgroup controllers and so on.
#[derive(Serialize)]
struct FaultMechanismsReport<'a> {
    squall_resolved: u32,
    /// Present only in a run without the sandbox.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    no_sandbox: bool,
    network: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    network_seed: Option<u64>,
    /// Number of leaf routers in the kernel network's leaf-spine topology; 0 without such a
    /// topology.
    #[serde(skip_serializing_if = "is_zero")]
    leaves: usize,
    partitions_by: &'a str,
    /// Name of the traffic shaper that injects delay, loss and other link faults apart from
    /// partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    links_by: Option<String>,
    /// The traffic shaping features that are unavailable on this machine, each with the reason. Set
    /// only for the kernel network.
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
    pub(super) fn gates(&self) -> Option<LinkGates> {
        self.links.network().gates()
    }

    /// Sets up link faults and probes on the network `sandbox`. Writes `resolved.json`, which lists
    /// the chosen mechanisms and the reasons why better ones were unavailable.
    pub(crate) fn open(
        sandbox: &SandboxNetwork,
        run_dir: &RunDirectory,
        plan: &RunPlan,
        host_resources: &HostResources,
    ) -> Result<RunNetwork> {
        let links = NetworkBackEnd::open(sandbox, plan)?;
        let resolved = FaultMechanismsReport {
            squall_resolved: 1,
            no_sandbox: matches!(links, NetworkBackEnd::Relay(_)),
            network: links.network().name(),
            network_seed: links.uses_plan_seed().then(|| plan.network_seed()),
            leaves: sandbox.leaves.len(),
            partitions_by: links.name(),
            links_by: links.traffic_shaper_name(),
            links: links.shaping_capabilities(),
            refused: links.unavailable_back_ends_with_reasons(),
            groups: host_resources
                .groups
                .folders
                .iter()
                .map(|(controller, run_dir)| (*controller, run_dir.version))
                .collect(),
            disks: (plan.needs_disks() && host_resources.no_disks.is_none())
                .then_some(plan.disk_rules),
            left_out: &host_resources.left_out,
        };
        let text = codec::to_pretty_json(&resolved) + "\n";
        files::replace(&run_dir.resolved_plan_file(), text)
            .context("cannot write resolved.json")?;
        let (prober, link_prober) =
            open_probers(&links, sandbox).context("cannot open the sockets for network probes")?;
        let network = RunNetwork {
            nodes: sandbox.nodes.clone(),
            auxiliary: sandbox.auxiliary.iter().map(|end| end.id.clone()).collect(),
            links,
            baseline_qualities: plan
                .topology
                .as_ref()
                .map(Topology::baseline_link_qualities)
                .unwrap_or_default(),
            balancer: plan.balancer.then(|| open_balancer(sandbox, plan)).transpose()?,
            prober: prober.map(Mutex::new),
            link_prober: Mutex::new(link_prober),
            dropped: Mutex::default(),
        };
        network
            .apply_topology_latency()
            .context("cannot set the latency between failure domains")?;
        Ok(network)
    }

    /// Applies and verifies the fault-free link qualities (latency between failure domains).
    fn apply_topology_latency(&self) -> Result<()> {
        if self.baseline_qualities.is_empty() {
            return Ok(());
        }
        self.links.network().apply(&self.baseline_qualities)?;
        let to_transition = |(pair, quality): (&DirectedLink, &LinkQuality)| {
            let to_transition =
                LinkQualityChange { before: LinkQuality::default(), now: quality.clone() };
            (pair.clone(), to_transition)
        };
        let transitions = self.baseline_qualities.iter().map(to_transition).collect();
        let mut prober = self.link_prober.lock().expect("no holder of this lock panics");
        let report = prober.verify_changes(
            &transitions,
            &mut ConnectionsAwaitingReset::default(),
            PROBE_TIMEOUT,
        )?;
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
        let (balancer, _) = self.load_balancer_or_error()?;
        let nodes = nodes.iter().map(String::as_str);
        Ok(balancer.set_backends(nodes, &squall_nemeses::program_directories())?)
    }

    fn load_balancer_or_error(&self) -> Result<&(LoadBalancer, BalancerProbe)> {
        self.balancer.as_ref().context("this run has no load balancer")
    }

    /// Changes the load balancer's fault state from `before` to `after`, and verifies the change
    /// with test connections. If clients cannot reach any node, it inspects the conntrack table
    /// instead.
    pub(crate) fn apply_balancer_fault(
        &self,
        before: BalancerFaultState,
        after: BalancerFaultState,
        can_clients_reach_nodes: bool,
    ) -> Result<BalancerReport> {
        let (balancer, probe) = self.load_balancer_or_error()?;
        if !can_clients_reach_nodes {
            balancer.apply(after)?;
            return Ok(balancer.verify_table(after)?);
        }
        let bound = probe.worst_case_connect_timeout();
        let connection = if before.no_ports { None } else { probe.open_connection(bound)? };
        balancer.apply(after)?;
        Ok(probe.verify_fault_state_change((before, after), connection, bound, || {
            balancer.reoccupy_ports().map(drop)
        })?)
    }

    /// During a port exhaustion fault, occupies the load balancer's ports that have become free
    /// again.
    pub(crate) fn keep_balancer_ports_exhausted(&self) -> Result<()> {
        Ok(self.load_balancer_or_error()?.0.reoccupy_ports().map(drop)?)
    }

    /// Verifies that the load balancer still has no free ports during a port exhaustion fault. It
    /// tries a test connection only if clients can reach a node.
    pub(crate) fn verify_balancer_ports_exhausted(
        &self,
        can_clients_reach_nodes: bool,
    ) -> Result<BalancerReport> {
        let (balancer, probe) = self.load_balancer_or_error()?;
        Ok(balancer.verify_ports_still_exhausted(can_clients_reach_nodes.then_some(probe))?)
    }

    /// Combines a link's injected `quality` with its fault-free quality.
    fn add_baseline_quality(&self, link: &DirectedLink, quality: &LinkQuality) -> LinkQuality {
        self.baseline_qualities
            .get(link)
            .map_or_else(|| quality.clone(), |base| base.combined_with(quality))
    }

    /// Returns the effective quality of every degraded link: the injected faults in `links`
    /// combined with the topology's baseline latency.
    fn effective_link_qualities(
        &self,
        links: &BTreeMap<DirectedLink, LinkQuality>,
    ) -> BTreeMap<DirectedLink, LinkQuality> {
        let mut all = self.baseline_qualities.clone();
        all.extend(
            links
                .iter()
                .map(|(pair, quality)| (pair.clone(), self.add_baseline_quality(pair, quality))),
        );
        for (link, quality) in links.iter().filter(|(it, _)| it.from == CLIENTS || it.to == CLIENTS)
        {
            for service in &self.auxiliary {
                let mut link = link.clone();
                let end = if link.from == CLIENTS { &mut link.from } else { &mut link.to };
                end.clone_from(service);
                all.insert(link, quality.clone());
            }
        }
        all
    }

    fn add_baseline_to_changes(
        &self,
        transitions: &BTreeMap<DirectedLink, LinkQualityChange>,
    ) -> BTreeMap<DirectedLink, LinkQualityChange> {
        let turn = |(pair, turn): (&DirectedLink, &LinkQualityChange)| {
            let turn = LinkQualityChange {
                before: self.add_baseline_quality(pair, &turn.before),
                now: self.add_baseline_quality(pair, &turn.now),
            };
            (pair.clone(), turn)
        };
        transitions.iter().map(turn).collect()
    }

    /// Returns the network back end's name for the history header, or `None` for the default back
    /// end. The name warns readers that performance figures are not comparable with the default's.
    ///
    /// The default is the kernel network without traffic shaping.
    pub(crate) fn back_end_label(&self) -> Option<String> {
        match &self.links {
            NetworkBackEnd::Switch(_) => Some("network switch".to_owned()),
            NetworkBackEnd::Relay(_) => Some("no sandbox".to_owned()),
            NetworkBackEnd::Kernel(_) | NetworkBackEnd::Fabric(_) => {
                self.links.traffic_shaper_name().map(|by| format!("network kernel ({by})"))
            }
        }
    }

    /// Starts capturing all packets to the run directory, with timestamps on the history's clock.
    pub(crate) fn start_capture(&self, dir: &RunDirectory, clock: &RunClock) -> Result<()> {
        let NetworkBackEnd::Switch(switch) = &self.links else {
            anyhow::bail!(
                "packets cannot be captured with `--network kernel`; use `--network switch`"
            );
        };
        let dir = dir.pcap_dir();
        std::fs::create_dir_all(&dir)
            .with_context(|| format!("cannot create {}", dir.display()))?;
        switch.start_capture(&dir, clock.now_ns())?;
        Ok(())
    }

    /// Stops the capture started by [`RunNetwork::start_capture`], if any.
    pub(crate) fn stop_capture(&self) -> Result<()> {
        if let NetworkBackEnd::Switch(switch) = &self.links {
            let n_missed = switch.stop_capture()?;
            tracing::debug!(n_missed, "packet capture finished");
        }
        Ok(())
    }

    /// Installs a hook that sees each packet with a payload before it enters its link. If the hook
    /// returns true, the packet is held back until released; see `Switch::set_packet_trigger`.
    pub(crate) fn set_packet_hook(
        &self,
        hook: impl Fn(&TcpDataPacket<'_>) -> bool + Send + Sync + 'static,
    ) -> Result<()> {
        let NetworkBackEnd::Switch(switch) = &self.links else {
            anyhow::bail!(
                "packets cannot be held back for a fault trigger with `--network kernel`; use \
                 `--network switch`"
            );
        };
        Ok(switch.set_packet_trigger(PACKET_HOLD_TIMEOUT, hook)?)
    }

    /// Releases a held packet. Returns its fate, or `None` if it was no longer held.
    pub(crate) fn release_held_packet(&self, packet_number: u64) -> Option<ReleaseReport> {
        let NetworkBackEnd::Switch(switch) = &self.links else { return None };
        match switch.release_held_packet(packet_number) {
            Ok(released) => released,
            Err(error) => {
                tracing::warn!(%error, "cannot release a held packet; it will be released when its timeout expires");
                None
            }
        }
    }

    /// Sets the quality of all links, including partitions.
    ///
    /// Beforehand, it opens test connections over the links that the change will reset. It returns
    /// them for [`RunNetwork::verify_link_changes`].
    pub(crate) fn apply_links(
        &self,
        links: &BTreeMap<DirectedLink, LinkQuality>,
        transitions: &BTreeMap<DirectedLink, LinkQualityChange>,
    ) -> Result<(LinkChangeSummary, ConnectionsAwaitingReset)> {
        let mut prober = self.link_prober.lock().expect("no holder of this lock panics");
        let changes = self.add_baseline_to_changes(transitions);
        prober.measure_idle_latency(&changes)?;
        let prepared = prober.prepare(&changes)?;
        Ok((self.links.network().apply(&self.effective_link_qualities(links))?, prepared))
    }

    /// Verifies the new behaviour of each changed link, apart from partitions.
    pub(crate) fn verify_link_changes(
        &self,
        transitions: &BTreeMap<DirectedLink, LinkQualityChange>,
        test_connections: &mut ConnectionsAwaitingReset,
    ) -> Result<LinkEffectReport> {
        let mut prober = self.link_prober.lock().expect("no holder of this lock panics");
        Ok(prober.verify_changes(
            &self.add_baseline_to_changes(transitions),
            test_connections,
            PROBE_TIMEOUT,
        )?)
    }

    /// Verifies that packets are dropped between exactly the node pairs in `cuts`. A pair counts as
    /// cut if nothing arrives within the longest delay in `links`.
    pub(crate) fn verify_partitions(
        &self,
        cuts: &NodeCuts,
        links: &BTreeMap<DirectedLink, LinkQuality>,
    ) -> Result<ProbeReport> {
        let links = self.effective_link_qualities(links);
        let slowest_us =
            links.values().map(|quality| quality.delay_us + 3 * quality.jitter_us).max();
        let delay = Duration::from_micros(slowest_us.unwrap_or(0));
        if let NetworkBackEnd::Relay(relay) = &self.links {
            let nodes = Vec::from_iter(self.nodes.iter().map(|node| node.id.clone()));
            return Ok(relay.verify_partition(&nodes, cuts, delay, PROBE_TIMEOUT)?);
        }
        let prober = self.prober.as_ref().expect("every other back end has a prober");
        let mut prober = prober.lock().expect("no holder of this lock panics");
        prober.set_extra_grace_period(delay);
        Ok(prober.verify_partition(cuts, PROBE_TIMEOUT)?)
    }

    /// Returns the name of the mechanism that cuts links.
    pub(crate) fn back_end_name(&self) -> &'static str {
        self.links.name()
    }

    /// Returns failed evidence if traffic can avoid a link that `fault` cuts or degrades.
    pub(crate) fn find_bypass(&self, fault: &DesiredState) -> Option<ProbeEvidence> {
        let NetworkBackEnd::Relay(relay) = &self.links else { return None };
        let cuts = fault.cuts.iter().map(|(from, to)| DirectedLink::new(from, to));
        let how =
            cuts.chain(fault.links.keys().cloned()).find_map(|it| relay.describe_bypass(&it))?;
        let said = format!("{RELAY_BYPASS}: {how}");
        Some(AdminRequestResult { ok: false, said, duration_us: 0 }.into())
    }

    /// Returns, per node, the TCP segments it retransmitted and the packets to it that partitions
    /// dropped.
    pub(crate) fn counters(&self) -> BTreeMap<String, BTreeMap<String, u64>> {
        self.accumulate_dropped_packets();
        let counts = matches!(self.links.network().dropped(), Ok(Some(_)));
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

    /// Adds the number of packets that the current partitions have dropped to the run's totals.
    ///
    /// Changing the partitions resets their counters, so call this first. It may spawn a program,
    /// so call it even before the change is requested.
    pub(crate) fn accumulate_dropped_packets(&self) {
        let network = self.links.network();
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

fn open_probers(
    links: &NetworkBackEnd,
    sandbox: &SandboxNetwork,
) -> Result<(Option<PartitionProber>, LinkProber)> {
    let endpoints = sandbox.probe_targets();
    if let NetworkBackEnd::Relay(relay) = links {
        return Ok((None, LinkProber::for_relay(&endpoints, relay.clone())));
    }
    let nodes = &endpoints[..sandbox.nodes.len()];
    Ok((Some(PartitionProber::open(nodes)?), LinkProber::open(&endpoints)?))
}

/// Sets up the load balancer and verifies that it forwards connections.
fn open_balancer(
    sandbox: &SandboxNetwork,
    plan: &RunPlan,
) -> Result<(LoadBalancer, BalancerProbe)> {
    // The load balancer does not know about nodes that join later.
    let backends = plan.system.nodes_for_clients();
    let members = || sandbox.nodes.iter().filter(|node| backends.contains(&node.id));
    let setup = BalancerConfig {
        router: netns::open(&sandbox.router.namespace)?,
        address: sandbox.balancer,
        port: plan.system.port(),
        nodes: members().map(|node| (node.id.clone(), node.address)).collect(),
    };
    let balancer = LoadBalancer::open(setup, &squall_nemeses::program_directories());
    let balancer = balancer.context(
        "cannot set up a load balancer in front of the nodes; run `squall doctor` to see what \
             is missing",
    )?;
    let nodes: Vec<_> = members().map(NetworkEndpoint::target).collect();
    let probe = BalancerProbe::open(sandbox.clients.target(), &nodes, sandbox.balancer)?;
    ensure!(
        probe.open_connection(probe.worst_case_connect_timeout())?.is_some(),
        "the load balancer does not forward connections to any node"
    );
    Ok((balancer, probe))
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}
