//! Conformance tests for every `Network` implementation: reachability, cuts, heals and degraded
//! links.
//!
//! The tests run on the user-space switch and on the kernel network with the best traffic shaping
//! available. With `SQUALL_NETEM_ONLY` set, they run only on the kernel network with netem. The
//! last
//! test uses this to run the others in a User Mode Linux kernel, which has netem.
//!
//! A network may reject a link quality, and must then report it and leave the links unchanged.
//! It must never accept a quality and apply only part of it.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "part of tests, though outside a #[test]"
)]

#[path = "network_conformance/bad_links.rs"]
mod bad_links;
mod support;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use squall_nemeses::effect::{FlowMeasurement, LinkMeter, ProbeFlowConfig};
use squall_nemeses::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use squall_nemeses::partition::{self, NodeCuts};
use squall_nemeses::probe::PartitionProber;
use support::requirements::report_missing;
use support::uml;
use support::wired::{NetworkFixture, for_each_network};

/// Timeout that is generous enough for a loaded host.
const TIMEOUT: Duration = Duration::from_secs(10);
impl NetworkFixture {
    /// Measures `flow` with `quality` on the link from n1 to n2, then heals the link and checks it.
    /// Returns `None` if the network rejects the quality, after checking that the link is
    /// unaffected.
    fn measure_quality(
        &self,
        quality: &LinkQuality,
        flow: ProbeFlowConfig,
    ) -> Option<BTreeMap<DirectedLink, FlowMeasurement>> {
        let (there, back) = (DirectedLink::new("n1", "n2"), DirectedLink::new("n2", "n1"));
        let qualities = BTreeMap::from([(there.clone(), quality.clone())]);
        let mut meter = LinkMeter::open(&self.star.targets).unwrap();
        if !self.supports(quality) {
            let measured = meter.measure([there], flow).unwrap();
            assert!(
                measured.values().all(|measured| measured.n_lost() == 0),
                "what is refused leaves the link as it was"
            );
            return None;
        }
        let applied = self.network.apply(&qualities).unwrap();
        assert_eq!((applied.back_end, applied.n_bad), (self.network.back_end(), 1));
        assert_eq!(applied.shaping, self.network.shaping());
        let measured = meter.measure([there.clone(), back.clone()], flow).unwrap();
        let untouched = &measured[&back];
        assert_eq!(
            (untouched.n_lost(), untouched.n_duplicated(), keeps_order(untouched)),
            (0, 0, true),
            "the way back is another link"
        );

        self.network.apply(&BTreeMap::new()).unwrap();
        let healed = &meter.measure([there.clone()], FLOW).unwrap()[&there];
        assert_eq!(
            (healed.n_lost(), healed.n_duplicated(), keeps_order(healed), healed.n_damaged),
            (0, 0, true, 0)
        );
        // A stall can delay a whole flow, but nothing makes a link faster than its delay.
        let again = || meter.measure([there.clone()], FLOW).unwrap()[&there].median_us();
        let mut medians =
            [healed.median_us()].into_iter().chain(std::iter::repeat_with(again).take(9));
        let least_us = quality.delay_us.saturating_sub(quality.jitter_us);
        assert!(least_us == 0 || medians.any(|it| it.unwrap() < least_us), "the delay remains");
        Some(measured)
    }
}

const FLOW: ProbeFlowConfig = ProbeFlowConfig {
    n: 1000,
    bytes: 100,
    spacing: Duration::from_micros(100),
    patience: Duration::from_secs(1),
};

/// Returns whether the flow arrived in order, allowing for a few overtaken packets. The kernel has
/// a
/// queue per CPU, so on a busy host a sender that migrates to another CPU may overtake itself.
fn keeps_order(measured: &FlowMeasurement) -> bool {
    measured.n_reordered() <= 5
}

fn cut_links(cuts: &NodeCuts) -> BTreeMap<DirectedLink, LinkQuality> {
    cuts.iter().map(|(from, to)| (DirectedLink::new(from, to), LinkQuality::cut())).collect()
}

#[test]
fn all_nodes_are_connected_and_every_partition_shape_is_exact() {
    for_each_network("all_nodes_are_connected_and_every_partition_shape_is_exact", 5, |cluster| {
        let nodes = cluster.nodes();
        let targets: Vec<_> = cluster
            .star
            .targets
            .iter()
            .filter(|target| nodes.contains(&target.id))
            .cloned()
            .collect();
        let mut prober = PartitionProber::open(&targets).unwrap();
        let shapes = [
            NodeCuts::new(),
            partition::halves(&nodes),
            partition::majorities_ring(&nodes),
            partition::bridge(&nodes),
            partition::one_way(&nodes[1..3], &nodes),
            partition::isolate("n4", &nodes),
            partition::cut_coordinator("n5", &nodes[..3]),
            NodeCuts::new(),
        ];
        for cuts in shapes {
            let applied = cluster.network.apply(&cut_links(&cuts)).unwrap();
            assert_eq!((applied.n_cuts, applied.n_bad), (cuts.len(), 0));
            let report = prober.verify_partition(&cuts, TIMEOUT).unwrap();
            assert!(report.ok, "{}: {cuts:?}: {report:?}", cluster.network.name());
        }
    });
}

#[test]
fn counts_what_a_cut_dropped() {
    for_each_network("counts_what_a_cut_dropped", 2, |cluster| {
        let there = DirectedLink::new("n1", "n2");
        cluster.apply(&[("n1", "n2", &LinkQuality::cut())]);
        let mut meter = LinkMeter::open(&cluster.star.targets).unwrap();
        let flow = ProbeFlowConfig { n: 20, patience: Duration::from_millis(20), ..FLOW };
        assert_eq!(meter.measure([there.clone()], flow).unwrap()[&there].n_lost(), 20);
        assert_eq!(cluster.network.dropped().unwrap(), Some(BTreeMap::from([(there, 20)])));
    });
}

#[test]
fn a_connection_stalls_silently_in_a_cut_and_goes_on_after_the_heal() {
    for_each_network(
        "a_connection_stalls_silently_in_a_cut_and_goes_on_after_the_heal",
        2,
        |cluster| {
            let star = &cluster.star;
            let listener =
                star.on_node("n2", || TcpListener::bind((star.address("n2"), 4000)).unwrap());
            let mut client =
                star.on_node("n1", || TcpStream::connect((star.address("n2"), 4000)).unwrap());
            let (mut server, _) = listener.accept().unwrap();
            server.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
            cluster.apply(&[("n1", "n2", &LinkQuality::cut()), ("n2", "n1", &LinkQuality::cut())]);
            client.write_all(b"during the cut").unwrap();
            assert_eq!(server.read(&mut [0; 64]).unwrap_err().kind(), ErrorKind::WouldBlock);
            cluster.apply(&[]);
            server.set_read_timeout(Some(TIMEOUT)).unwrap();
            assert_eq!(server.read(&mut [0; 64]).unwrap(), b"during the cut".len());
        },
    );
}

#[test]
fn carries_a_stream_of_large_sends_intact() {
    for_each_network("carries_a_stream_of_large_sends_intact", 2, |cluster| {
        let star = &cluster.star;
        let listener =
            star.on_node("n2", || TcpListener::bind((star.address("n2"), 4000)).unwrap());
        let mut client =
            star.on_node("n1", || TcpStream::connect((star.address("n2"), 4000)).unwrap());
        let (mut server, _) = listener.accept().unwrap();
        let sent: Vec<u8> =
            (0..8u32 << 20).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let received = std::thread::scope(|scope| {
            scope.spawn(|| {
                client.write_all(&sent).unwrap();
                client.shutdown(std::net::Shutdown::Write).unwrap();
            });
            let mut received = Vec::new();
            server.set_read_timeout(Some(TIMEOUT)).unwrap();
            server.read_to_end(&mut received).unwrap();
            received
        });
        assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
    });
}

#[test]
fn clients_are_cut_from_a_node_that_the_others_reach() {
    for_each_network("clients_are_cut_from_a_node_that_the_others_reach", 2, |cluster| {
        let links = [(CLIENTS, "n1"), ("n1", CLIENTS), (CLIENTS, "n2"), ("n1", "n2"), ("n2", "n1")];
        let links = links.map(|(from, to)| DirectedLink::new(from, to));
        cluster
            .apply(&[(CLIENTS, "n1", &LinkQuality::cut()), ("n1", CLIENTS, &LinkQuality::cut())]);
        let mut meter = LinkMeter::open(&cluster.star.targets).unwrap();
        let flow = ProbeFlowConfig { n: 20, patience: Duration::from_millis(50), ..FLOW };
        let measured = meter.measure(links.clone(), flow).unwrap();
        assert_eq!(links.clone().map(|pair| measured[&pair].n_arrived()), [0, 0, 20, 20, 20]);
        cluster.apply(&[]);
        let measured = meter.measure(links.clone(), FLOW).unwrap();
        assert!(links.iter().all(|pair| measured[pair].n_lost() == 0));
    });
}

/// Kernel modules for the star, netem and the packet filter; User Mode Linux does not autoload
/// them.
const MODULES: [&str; 15] = [
    "veth",
    "sch_htb",
    "sch_tbf",
    "sch_netem",
    "cls_u32",
    "iptable_filter",
    "nf_tables",
    "xt_tcpudp",
    "xt_multiport",
    "xt_length",
    "ipt_REJECT",
    "xt_connmark",
    "xt_statistic",
    "xt_NFQUEUE",
    "nfnetlink_queue",
];

#[test]
#[ignore = "nightly: needs User Mode Linux"]
fn real_netem_passes_this_suite() {
    let test = "real_netem_passes_this_suite";
    if uml::is_init() {
        uml::set_up(&MODULES);
        let mut suite = std::process::Command::new(std::env::current_exe().unwrap());
        suite.args(["--include-ignored", "--skip", test, "--nocapture", "--test-threads=1"]);
        suite
            .env("SQUALL_NETEM_ONLY", "1")
            .env("SQUALL_FORBID_SKIPS", "1")
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        let status = suite.status().unwrap();
        println!("the suite ended with {status}");
        uml::power_off();
    }
    let Some(kernel) = uml::find_kernel() else {
        return report_missing(
            test,
            "there is no `linux.uml`; install the package `user-mode-linux`",
        );
    };
    let text = uml::boot(&kernel, test);
    assert!(text.contains("the suite ended with exit status: 0"), "{text}");
    assert!(text.contains("measured on netem") && !text.contains("emulated"), "{text}");
    let passed = text
        .lines()
        .filter(|line| line.starts_with("test result: ok.") && !line.contains(" 0 passed"));
    assert_eq!(passed.count(), 1, "{text}");
    let measured =
        text.lines().filter_map(|line| line.find("measured ").map(|start| &line[start..]));
    measured.for_each(|line| println!("{line}, in User Mode Linux"));
}
