//! Test clusters whose links can be degraded, on the kernel network or the user-space switch.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use squall_nemeses::effect::{LinkMeter, ProbeFlowConfig};
use squall_nemeses::link_control::{LinkController, ShapingMechanism};
use squall_nemeses::link_quality::{DirectedLink, LinkQuality};
use squall_nemeses::{KernelNetwork, Network, NetworkKind, program_directories};

use super::requirements::report_skip;
use super::{StarNetwork, run_isolated, skip};

const SEED: u64 = 7;

/// A star of nodes and the network implementation that controls their links.
pub(crate) struct NetworkFixture {
    pub(crate) star: StarNetwork,
    pub(crate) network: Box<dyn Network>,
}

/// Runs `body` with `n` nodes on each kind of network, or only the kernel's if [`netem_only`].
pub(crate) fn for_each_network(test: &str, n: u8, body: impl Fn(&NetworkFixture)) {
    run_isolated(test, || {
        let kinds = [NetworkKind::Kernel, NetworkKind::Switch];
        for kind in kinds.into_iter().filter(|kind| *kind == NetworkKind::Kernel || !netem_only()) {
            if let Some(cluster) = NetworkFixture::new(test, kind, n) {
                body(&cluster);
            }
        }
    });
}

/// Returns whether only the kernel network is tested, and must use netem.
pub(crate) fn netem_only() -> bool {
    std::env::var_os("SQUALL_NETEM_ONLY").is_some()
}

impl NetworkFixture {
    pub(crate) fn new(test: &str, kind: NetworkKind, n: u8) -> Option<NetworkFixture> {
        match kind {
            NetworkKind::Kernel => {
                let star = StarNetwork::with_clients(n);
                let links =
                    LinkController::open(&star.router, None, &program_directories()).unwrap();
                let choice = netem_only().then_some(ShapingMechanism::Netem);
                let start = Instant::now();
                let network =
                    KernelNetwork::with_shaping(links, &star.targets, choice, SEED).unwrap();
                let by = network.shaping().unwrap().describe();
                println!("measured on {by}, ready in {} us", start.elapsed().as_micros());
                Some(NetworkFixture { star, network: Box::new(network) })
            }
            NetworkKind::Switch => {
                if let Err(error) = squall_nemeses::switch::check_support() {
                    skip(test, &error.to_string());
                    return None;
                }
                let (star, switch) = StarNetwork::with_switch(n, SEED).unwrap();
                Some(NetworkFixture { star, network: Box::new(switch) })
            }
        }
    }

    pub(crate) fn nodes(&self) -> Vec<String> {
        self.star.ids().into_iter().filter(|id| id != "clients").collect()
    }

    /// Sets the qualities of `links`, and makes all other links healthy.
    pub(crate) fn apply(&self, links: &[(&str, &str, &LinkQuality)]) {
        let links = links
            .iter()
            .map(|(from, to, quality)| (DirectedLink::new(*from, *to), (*quality).clone()));
        self.network.apply(&links.collect()).unwrap();
    }

    /// Returns whether this kernel drops every packet whose payload an NFQUEUE verdict has changed,
    /// although its checksum is valid. Seen on Linux 6.18; the cause is unknown.
    fn drops_modified_packets(&self) -> bool {
        if self.network.name() != NetworkKind::Kernel.name() {
            return false;
        }
        let forged = LinkQuality { corrupt_past_checksum_ppm: 1_000_000, ..LinkQuality::default() };
        self.apply(&[("n1", "n2", &forged)]);
        let there = DirectedLink::new("n1", "n2");
        let flow = ProbeFlowConfig {
            n: 20,
            bytes: 200,
            spacing: Duration::from_millis(1),
            patience: Duration::from_millis(200),
        };
        // A wrong checksum would be Squall's own bug, and would show in the receiver's
        // `InCsumErrors`.
        let checksum_errors = || {
            let statistics = std::fs::read_to_string("/proc/thread-self/net/snmp").unwrap();
            let udp = statistics.lines().filter(|line| line.starts_with("Udp:")).nth(1);
            udp.and_then(|values| values.split_whitespace().nth(7)?.parse::<u64>().ok()).unwrap()
        };
        let before = self.star.on_node("n2", checksum_errors);
        let measured =
            LinkMeter::open(&self.star.targets).unwrap().measure([there.clone()], flow).unwrap();
        let checksum_errors = self.star.on_node("n2", checksum_errors) - before;
        self.apply(&[]);
        measured[&there].n_arrived() == 0 && checksum_errors == 0
    }

    /// Returns whether the network can apply `quality` to the link from n1 to n2.
    /// If it rejects the quality, also checks that applying it fails with the same reason.
    pub(crate) fn supports(&self, quality: &LinkQuality) -> bool {
        let there = DirectedLink::new("n1", "n2");
        let Some(why) = self.network.refuses(&there, quality) else {
            let is_forged = quality.corrupt_past_checksum_ppm > 0;
            if is_forged && self.drops_modified_packets() {
                report_skip(
                    "forged packets",
                    "this kernel drops every packet that NFQUEUE changed",
                );
                return false;
            }
            return true;
        };
        let error = self.network.apply(&BTreeMap::from([(there, quality.clone())])).unwrap_err();
        assert_eq!(error.to_string(), why);
        false
    }
}
