//! Test clusters whose links can be degraded, on the kernel network or the user-space switch.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use squall_nemeses::effect::{Flow, Meter};
use squall_nemeses::link::{Pair, Quality};
use squall_nemeses::links::{Links, Shaping};
use squall_nemeses::{KernelNetwork, Network, NetworkKind, program_folders};

use super::requirements::report_skip;
use super::{Star, inside, skip};

const SEED: u64 = 7;

/// A star of nodes and the network implementation that controls their links.
pub(crate) struct Wired {
    pub(crate) star: Star,
    pub(crate) network: Box<dyn Network>,
}

/// Runs `body` with `n` nodes on each kind of network, or only the kernel's if [`netem_only`].
pub(crate) fn each_network(test: &str, n: u8, body: impl Fn(&Wired)) {
    inside(test, || {
        let kinds = [NetworkKind::Kernel, NetworkKind::Switch];
        for kind in kinds.into_iter().filter(|kind| *kind == NetworkKind::Kernel || !netem_only()) {
            if let Some(wired) = Wired::new(test, kind, n) {
                body(&wired);
            }
        }
    });
}

/// Returns whether only the kernel network is tested, and must use netem.
pub(crate) fn netem_only() -> bool {
    std::env::var_os("SQUALL_NETEM_ONLY").is_some()
}

impl Wired {
    pub(crate) fn new(test: &str, kind: NetworkKind, n: u8) -> Option<Wired> {
        match kind {
            NetworkKind::Kernel => {
                let star = Star::with_clients(n);
                let links = Links::open(&star.router, None, &program_folders()).unwrap();
                let choice = netem_only().then_some(Shaping::Netem);
                let start = Instant::now();
                let network = KernelNetwork::shaped(links, &star.targets, choice, SEED).unwrap();
                let by = network.shaping().unwrap().describe();
                println!("measured on {by}, ready in {} us", start.elapsed().as_micros());
                Some(Wired { star, network: Box::new(network) })
            }
            NetworkKind::Switch => {
                if let Err(error) = squall_nemeses::switch::can_open() {
                    skip(test, &error.to_string());
                    return None;
                }
                let (star, switch) = Star::switched(n, SEED).unwrap();
                Some(Wired { star, network: Box::new(switch) })
            }
        }
    }

    pub(crate) fn nodes(&self) -> Vec<String> {
        self.star.ids().into_iter().filter(|id| id != "clients").collect()
    }

    /// Sets the qualities of `links`, and makes all other links healthy.
    pub(crate) fn apply(&self, links: &[(&str, &str, &Quality)]) {
        let links =
            links.iter().map(|(from, to, quality)| (Pair::new(*from, *to), (*quality).clone()));
        self.network.apply(&links.collect()).unwrap();
    }

    /// Returns whether this kernel drops every packet whose payload an NFQUEUE verdict has changed,
    /// although its checksum is valid. Seen on Linux 6.18; the cause is unknown.
    fn loses_what_a_queue_changed(&self) -> bool {
        if self.network.kind() != NetworkKind::Kernel {
            return false;
        }
        let forged = Quality { corrupt_past_checksum_ppm: 1_000_000, ..Quality::default() };
        self.apply(&[("n1", "n2", &forged)]);
        let there = Pair::new("n1", "n2");
        let flow = Flow {
            n: 20,
            bytes: 200,
            spacing: Duration::from_millis(1),
            patience: Duration::from_millis(200),
        };
        // A wrong checksum would be Squall's own bug, and would show in the receiver's
        // `InCsumErrors`.
        let refused = || {
            let statistics = std::fs::read_to_string("/proc/thread-self/net/snmp").unwrap();
            let udp = statistics.lines().filter(|line| line.starts_with("Udp:")).nth(1);
            udp.and_then(|values| values.split_whitespace().nth(7)?.parse::<u64>().ok()).unwrap()
        };
        let before = self.star.at("n2", refused);
        let seen = Meter::open(&self.star.targets).unwrap().measure([there.clone()], flow).unwrap();
        let refused = self.star.at("n2", refused) - before;
        self.apply(&[]);
        seen[&there].arrived() == 0 && refused == 0
    }

    /// Returns whether the network can apply `quality` to the link from n1 to n2.
    /// If it rejects the quality, also checks that applying it fails with the same reason.
    pub(crate) fn takes(&self, quality: &Quality) -> bool {
        let there = Pair::new("n1", "n2");
        let Some(why) = self.network.refuses(&there, quality) else {
            let is_forged = quality.corrupt_past_checksum_ppm > 0;
            if is_forged && self.loses_what_a_queue_changed() {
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
