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
use squall_nemeses::balancer::{Balancer, BalancerProbe, BalancerReport, BalancerTrouble, Setup};
use squall_nemeses::disk::Rules;
use squall_nemeses::effect::{EffectReport, LinkProber, Prepared, Turn};
use squall_nemeses::fabric::Leaf;
use squall_nemeses::limits::{Controller, Version};
use squall_nemeses::link::{Pair, Quality};
use squall_nemeses::links::{Abilities, Applied, BackEnd, Links, Shaping};
use squall_nemeses::partition::Cuts;
use squall_nemeses::probe::{ProbeReport, Prober};
use squall_nemeses::switch::{Passing, Released, Switch};
use squall_nemeses::{Fabric, KernelNetwork, NetworkKind, Topology, netns};

use self::counters::retransmits;
use super::triggers::gate::HOLD_BOUND;
use crate::codec;
use crate::plan::Plan;
use crate::results::RunFolder;
use crate::run::record::RunClock;
use crate::sandbox::groups::Provided;
use crate::sandbox::{Address, Star};

/// Timeout for a probe. It takes milliseconds on an idle machine; the rest allows for load.
const PROBE_BOUND: Duration = Duration::from_secs(5);

/// Longest time the switch holds a packet. It exceeds the trigger's own timeout, so that the
/// trigger releases the packet first and learns the result.
const PACKET_BOUND: Duration = Duration::from_secs(HOLD_BOUND.as_secs() + 1);

/// A run's network links and probes. Methods block for milliseconds, so call them outside the async
/// threads.
pub(crate) struct Network {
    nodes: Vec<Address>,
    links: Wires,
    /// Link qualities without faults. Links that are not listed are perfect.
    base: BTreeMap<Pair, Quality>,
    balancer: Option<(Balancer, BalancerProbe)>,
    prober: Mutex<Prober>,
    link_prober: Mutex<LinkProber>,
    /// Packets dropped by partitions so far, by destination node.
    dropped: Mutex<BTreeMap<String, u64>>,
    /// Number of active faults, for the progress bar.
    pub(crate) faults_in_force: AtomicU64,
}

/// The implementation behind a run's links.
enum Wires {
    Kernel(KernelNetwork),
    Fabric(Fabric),
    Switch(Switch),
}

impl Wires {
    fn get(&self) -> &dyn squall_nemeses::Network {
        match self {
            Wires::Kernel(network) => network,
            Wires::Fabric(fabric) => fabric,
            Wires::Switch(switch) => switch,
        }
    }

    /// Returns the link faults that the kernel network supports, if the plan uses any.
    fn abilities(&self) -> Option<&Abilities> {
        match self {
            Wires::Kernel(network) => network.abilities(),
            Wires::Fabric(_) | Wires::Switch(_) => None,
        }
    }

    /// Returns the name of the mechanism that injects link faults other than partitions.
    fn made_bad_by(&self) -> Option<String> {
        match self {
            Wires::Kernel(network) => {
                network.abilities().map(|abilities| abilities.shaping.describe().to_owned())
            }
            Wires::Fabric(_) => None,
            Wires::Switch(_) => Some("switch".to_owned()),
        }
    }

    /// Returns whether random link faults follow the plan's seed. netem uses the kernel's RNG.
    fn has_seed(&self) -> bool {
        match self {
            Wires::Kernel(network) => {
                network.abilities().is_some_and(|abilities| abilities.shaping == Shaping::Emulated)
            }
            Wires::Fabric(_) => false,
            Wires::Switch(_) => true,
        }
    }

    fn refused(&self) -> BTreeMap<String, String> {
        let refused = match self {
            Wires::Kernel(network) => network.refused(),
            Wires::Fabric(fabric) => fabric.refused(),
            Wires::Switch(_) => &[],
        };
        let reason =
            |(back_end, why): &(BackEnd, String)| (back_end.name().to_owned(), why.clone());
        refused.iter().map(reason).collect()
    }
}

/// Contents of `resolved.json`: the mechanisms chosen to run the plan on this machine.
#[derive(Serialize)]
struct Resolved<'a> {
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
    links: Option<&'a Abilities>,
    refused: BTreeMap<String, String>,
    /// The cgroup controllers that limit nodes, with their cgroup version.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    groups: BTreeMap<Controller, Version>,
    /// Durability rules of the nodes' FUSE disks, if those are used.
    #[serde(skip_serializing_if = "Option::is_none")]
    disks: Option<Rules>,
    /// Fault kinds that this machine cannot inject, with reasons.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    left_out: &'a BTreeMap<String, String>,
}

impl Network {
    /// Opens the links and probes of `star`, and writes `resolved.json` with the chosen mechanisms
    /// and the reasons why better ones were unavailable.
    pub(crate) fn open(
        star: &Star,
        folder: &RunFolder,
        plan: &Plan,
        provided: &Provided,
    ) -> Result<Network> {
        let links = match star.kind {
            NetworkKind::Kernel if star.leaves.is_empty() => {
                Wires::Kernel(open_kernel(star, plan)?)
            }
            NetworkKind::Kernel => Wires::Fabric(open_fabric(star, plan.balancer)?),
            NetworkKind::Switch => Wires::Switch(star.plug_in(plan.network_seed())?),
        };
        let resolved = Resolved {
            squall_resolved: 1,
            network: star.kind,
            network_seed: links.has_seed().then(|| plan.network_seed()),
            leaves: star.leaves.len(),
            partitions_by: links.get().back_end().name(),
            links_by: links.made_bad_by(),
            links: links.abilities(),
            refused: links.refused(),
            groups: provided
                .groups
                .folders
                .iter()
                .map(|(controller, folder)| (*controller, folder.version))
                .collect(),
            disks: (plan.needs_disks() && provided.no_disks.is_none()).then_some(plan.disk_rules),
            left_out: &provided.left_out,
        };
        let text = codec::pretty(&resolved) + "\n";
        std::fs::write(folder.resolved(), text).context("cannot write resolved.json")?;
        let targets: Vec<_> = star.nodes.iter().map(Address::target).collect();
        let network = Network {
            nodes: star.nodes.clone(),
            links,
            base: plan.topology.as_ref().map(Topology::base).unwrap_or_default(),
            balancer: plan.balancer.then(|| open_balancer(star, plan)).transpose()?,
            prober: Mutex::new(
                Prober::open(&targets).context("cannot open the sockets for partition probes")?,
            ),
            link_prober: Mutex::new(
                LinkProber::open(&star.ends())
                    .context("cannot open the sockets for link probes")?,
            ),
            dropped: Mutex::default(),
            faults_in_force: AtomicU64::new(0),
        };
        network.keep_apart().context("cannot set the latency between failure domains")?;
        Ok(network)
    }

    /// Applies and verifies the fault-free link qualities (latency between failure domains).
    fn keep_apart(&self) -> Result<()> {
        if self.base.is_empty() {
            return Ok(());
        }
        self.links.get().apply(&self.base)?;
        let turn = |(pair, quality): (&Pair, &Quality)| {
            let turn = Turn { before: Quality::default(), now: quality.clone() };
            (pair.clone(), turn)
        };
        let turned = self.base.iter().map(turn).collect();
        let mut prober = self.link_prober.lock().expect("no holder of this lock panics");
        let seen = prober.prove(&turned, &mut Prepared::default(), PROBE_BOUND)?;
        ensure!(
            seen.ok,
            "the measured latency of these links does not match the plan: {}",
            codec::json(&seen)
        );
        Ok(())
    }

    /// Returns the load balancer's address, if the run has one.
    pub(crate) fn balancer(&self) -> Option<Ipv4Addr> {
        self.balancer.as_ref().map(|(balancer, _)| balancer.address())
    }

    /// Makes the load balancer route new connections only to `nodes`.
    ///
    /// # Errors
    /// If the run has no balancer, or if the kernel refuses the rules.
    pub(crate) fn serve(&self, nodes: &BTreeSet<String>) -> Result<()> {
        let (balancer, _) = self.balanced()?;
        let nodes = nodes.iter().map(String::as_str);
        Ok(balancer.serve(nodes, &squall_nemeses::program_folders())?)
    }

    fn balanced(&self) -> Result<&(Balancer, BalancerProbe)> {
        self.balancer.as_ref().context("this run has no load balancer")
    }

    /// Changes the load balancer's fault state and verifies it. Verification uses test connections
    /// if `is_reachable`, and only the flow table if clients are cut off from every node.
    pub(crate) fn rebalance(
        &self,
        before: BalancerTrouble,
        now: BalancerTrouble,
        is_reached: bool,
    ) -> Result<BalancerReport> {
        let (balancer, probe) = self.balanced()?;
        if !is_reached {
            balancer.apply(now)?;
            return Ok(balancer.look_up(now)?);
        }
        let bound = probe.bound();
        let standing = if before.no_ports { None } else { probe.prepare(bound)? };
        balancer.apply(now)?;
        Ok(probe.prove((before, now), standing, bound, || balancer.refill().map(drop))?)
    }

    /// Exhausts load balancer ports that have become free again.
    pub(crate) fn refill_balancer(&self) -> Result<()> {
        Ok(self.balanced()?.0.refill().map(drop)?)
    }

    /// Verifies that the load balancer's ports are still exhausted.
    pub(crate) fn prove_exhausted(&self, is_reached: bool) -> Result<BalancerReport> {
        let (balancer, probe) = self.balanced()?;
        Ok(balancer.prove_still_exhausted(is_reached.then_some(probe))?)
    }

    /// Combines a link's injected `quality` with its fault-free quality.
    fn with_base(&self, pair: &Pair, quality: &Quality) -> Quality {
        self.base.get(pair).map_or_else(|| quality.clone(), |base| base.with(quality))
    }

    /// Returns the quality of every imperfect link, combining `links` with the base qualities.
    fn all_links(&self, links: &BTreeMap<Pair, Quality>) -> BTreeMap<Pair, Quality> {
        let mut all = self.base.clone();
        all.extend(
            links.iter().map(|(pair, quality)| (pair.clone(), self.with_base(pair, quality))),
        );
        all
    }

    fn all_turns(&self, turned: &BTreeMap<Pair, Turn>) -> BTreeMap<Pair, Turn> {
        let turn = |(pair, turn): (&Pair, &Turn)| {
            let turn = Turn {
                before: self.with_base(pair, &turn.before),
                now: self.with_base(pair, &turn.now),
            };
            (pair.clone(), turn)
        };
        turned.iter().map(turn).collect()
    }

    /// Returns the network's label for the history header, or `None` for the kernel network with
    /// partitions only. The label marks performance figures as not comparable with that default.
    pub(crate) fn label(&self) -> Option<String> {
        match &self.links {
            Wires::Switch(_) => Some("network switch".to_owned()),
            Wires::Kernel(_) | Wires::Fabric(_) => {
                self.links.made_bad_by().map(|by| format!("network kernel ({by})"))
            }
        }
    }

    /// Starts capturing all packets to the run directory, with timestamps on the history's clock.
    pub(crate) fn capture(&self, folder: &RunFolder, clock: &RunClock) -> Result<()> {
        let Wires::Switch(switch) = &self.links else {
            anyhow::bail!(
                "packets cannot be captured with `--network kernel`; use `--network switch`"
            );
        };
        let folder = folder.packets();
        std::fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        switch.capture(&folder, clock.now_ns())?;
        Ok(())
    }

    /// Stops the capture started by [`RunNetwork::start_capture`], if any.
    pub(crate) fn stop_capture(&self) -> Result<()> {
        if let Wires::Switch(switch) = &self.links {
            let n_missed = switch.stop_capture()?;
            tracing::debug!(n_missed, "packet capture finished");
        }
        Ok(())
    }

    /// Installs a hook that decides whether to hold each packet with a payload before it enters its
    /// link; see [`Switch::ask_before_packet`].
    pub(crate) fn ask_before_packet(
        &self,
        asker: impl Fn(&Passing<'_>) -> bool + Send + Sync + 'static,
    ) -> Result<()> {
        let Wires::Switch(switch) = &self.links else {
            anyhow::bail!(
                "packets cannot be held back for a fault trigger with `--network kernel`; use \
                 `--network switch`"
            );
        };
        Ok(switch.ask_before_packet(PACKET_BOUND, asker)?)
    }

    /// Releases a held packet. Returns its fate, or `None` if it was no longer held.
    pub(crate) fn release_packet(&self, number: u64) -> Option<Released> {
        let Wires::Switch(switch) = &self.links else { return None };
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
    pub(crate) fn apply(
        &self,
        links: &BTreeMap<Pair, Quality>,
        turned: &BTreeMap<Pair, Turn>,
    ) -> Result<(Applied, Prepared)> {
        let prober = self.link_prober.lock().expect("no holder of this lock panics");
        let prepared = prober.prepare(&self.all_turns(turned))?;
        Ok((self.links.get().apply(&self.all_links(links))?, prepared))
    }

    /// Verifies the new behaviour of each changed link, apart from partitions.
    pub(crate) fn prove_turned(
        &self,
        turned: &BTreeMap<Pair, Turn>,
        prepared: &mut Prepared,
    ) -> Result<EffectReport> {
        let mut prober = self.link_prober.lock().expect("no holder of this lock panics");
        Ok(prober.prove(&self.all_turns(turned), prepared, PROBE_BOUND)?)
    }

    /// Verifies that exactly `cuts` are cut: all other pairs deliver packets, and cut pairs stay
    /// silent for the longest delay in `links`.
    pub(crate) fn prove(
        &self,
        cuts: &Cuts,
        links: &BTreeMap<Pair, Quality>,
    ) -> Result<ProbeReport> {
        let links = self.all_links(links);
        let slowest_us =
            links.values().map(|quality| quality.delay_us + 3 * quality.jitter_us).max();
        let mut prober = self.prober.lock().expect("no holder of this lock panics");
        prober.wait_longer(Duration::from_micros(slowest_us.unwrap_or(0)));
        Ok(prober.prove(cuts, PROBE_BOUND)?)
    }

    /// Returns, per node, the TCP segments it retransmitted and the packets to it that partitions
    /// dropped.
    pub(crate) fn counters(&self) -> BTreeMap<String, BTreeMap<String, u64>> {
        self.count_drops();
        let counts = self.links.get().dropped().is_ok_and(|dropped| dropped.is_some());
        let dropped = self.dropped.lock().expect("no holder of this lock panics");
        let of_node = |node: &Address| {
            let mut counters = BTreeMap::new();
            // Omit an unavailable counter rather than report 0.
            if counts {
                counters.insert("drops".to_owned(), dropped.get(&node.id).copied().unwrap_or(0));
            }
            counters.extend(retransmits(node).map(|count| ("retransmits".to_owned(), count)));
            (node.id.clone(), counters)
        };
        self.nodes.iter().map(of_node).collect()
    }

    /// Accumulates the drop counters of the current partitions. Call this before changing them,
    /// which discards their counters, and before the change is requested, because reading the
    /// counters may spawn a program.
    pub(crate) fn count_drops(&self) {
        let network = self.links.get();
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

fn open_kernel(star: &Star, plan: &Plan) -> Result<KernelNetwork> {
    let router = netns::open(&star.router.namespace)?;
    let ends = star.ends();
    let n_ends = u8::try_from(ends.len()).context("too many nodes")?;
    let links = Links::open_for(n_ends, &router, None, &squall_nemeses::program_folders())
        .context("cannot set up network partitions on this machine")?;
    if plan.has_bad_links() {
        let network = KernelNetwork::shaped(links, &ends, None, plan.network_seed())
            .context("cannot set up link faults on this machine")?;
        // Repeat the capability check made outside the sandbox; the result in here is
        // authoritative.
        let refused =
            network.abilities().and_then(|abilities| plan.refused_by(abilities).pop_first());
        return match refused {
            Some((kind, why)) => Err(anyhow::anyhow!("fault {kind}: {why}")),
            None => Ok(network),
        };
    }
    let addresses = star.nodes.iter().map(|node| (node.id.clone(), node.underlay)).collect();
    Ok(KernelNetwork::new(links, addresses))
}

fn open_fabric(star: &Star, has_balancer: bool) -> Result<Fabric> {
    let leaf = |(namespace, ends): &(PathBuf, BTreeSet<String>)| -> Result<Leaf> {
        Ok(Leaf { namespace: netns::open(namespace)?, ends: ends.clone() })
    };
    let leaves = star.leaves.iter().map(leaf).collect::<Result<Vec<_>>>()?;
    let ends = star.nodes.iter().chain([&star.clients]).cloned();
    let addresses = ends.map(|end| (end.id, end.underlay)).collect();
    let fabric = Fabric::open(leaves, addresses, &squall_nemeses::program_folders())
        .context("cannot set up network partitions on the leaf routers")?;
    Ok(if has_balancer { fabric.with_balancer(star.balancer) } else { fabric })
}

/// Sets up the load balancer and verifies that it forwards connections.
fn open_balancer(star: &Star, plan: &Plan) -> Result<(Balancer, BalancerProbe)> {
    // The load balancer does not know about nodes that join later.
    let members = || star.nodes.iter().take(plan.system.nodes() as usize);
    let setup = Setup {
        router: netns::open(&star.router.namespace)?,
        address: star.balancer,
        port: plan.system.port(),
        nodes: members().map(|node| (node.id.clone(), node.address)).collect(),
    };
    let balancer = Balancer::open(setup, &squall_nemeses::program_folders());
    let balancer = balancer.context(
        "cannot set up a load balancer in front of the nodes; run `squall doctor` to see what \
             is missing",
    )?;
    let nodes: Vec<_> = members().map(Address::target).collect();
    let probe = BalancerProbe::open(star.clients.target(), &nodes, star.balancer)?;
    ensure!(
        probe.prepare(probe.bound())?.is_some(),
        "the load balancer does not forward connections to any node"
    );
    Ok((balancer, probe))
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}
