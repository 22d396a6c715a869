//! Tests every link-cutting back end against the real kernel. Each partition shape is applied to a
//! star of five network namespaces and verified with a full reachability matrix.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "helpers of tests stand outside the tests"
)]

mod support;

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use squall_nemeses::link_control::{BackEnd, BlockedAddressPairs, LinkController};
use squall_nemeses::partition::{self, NodeCuts};
use squall_nemeses::probe::PartitionProber;
use squall_nemeses::program_directories;
use support::requirements::report_missing;
use support::{StarNetwork, run_isolated, skip};

/// Timeout for a loaded host; an idle one needs a few milliseconds.
const TIMEOUT: Duration = Duration::from_secs(10);

const IPTABLES_BACK_ENDS: [BackEnd; 2] = [BackEnd::IptablesLegacy, BackEnd::IptablesNft];
const NETLINK_BACK_ENDS: [BackEnd; 2] = [BackEnd::Nftables, BackEnd::PolicyRules];

fn to_address_cuts(star: &StarNetwork, cuts: &NodeCuts) -> BlockedAddressPairs {
    cuts.iter().map(|(from, to)| (star.address(from), star.address(to))).collect()
}

fn partition_shapes(nodes: &[String]) -> Vec<(&'static str, NodeCuts)> {
    vec![
        ("halves", partition::halves(nodes)),
        ("majorities-ring", partition::majorities_ring(nodes)),
        ("bridge", partition::bridge(nodes)),
        ("one-way", partition::one_way(&nodes[1..2], nodes)),
        ("isolate-one", partition::isolate("n4", nodes)),
        ("cut-coordinator", partition::cut_coordinator("n5", &nodes[..3])),
    ]
}

fn open_back_end(test: &str, star: &StarNetwork, back_end: BackEnd) -> Option<LinkController> {
    match LinkController::open(&star.router, Some(back_end), &program_directories()) {
        Ok(links) => Some(links),
        Err(error) => {
            let report = if IPTABLES_BACK_ENDS.contains(&back_end) { report_missing } else { skip };
            report(test, &error.to_string());
            None
        }
    }
}

fn check_every_shape(test: &str, back_end: BackEnd) {
    run_isolated(test, || {
        let star = StarNetwork::new(5);
        let Some(links) = open_back_end(test, &star, back_end) else { return };
        let mut prober = PartitionProber::open(&star.targets).unwrap();
        let connected = prober.verify_partition(&NodeCuts::new(), TIMEOUT).unwrap();
        assert!(connected.ok, "{connected:?}");
        for (shape, cuts) in partition_shapes(&star.ids()) {
            let applied = links.apply(&to_address_cuts(&star, &cuts)).unwrap();
            assert_eq!((applied.back_end, applied.n_cuts), (back_end, cuts.len()));
            let report = prober.verify_partition(&cuts, TIMEOUT).unwrap();
            assert!(report.ok, "{shape}: {report:?}");
            // A single round that expects every link to be cut reports those that deliver.
            let all = all_pairs(&star);
            prober.set_extra_grace_period(Duration::from_millis(20));
            let delivered = prober.verify_partition(&all, Duration::ZERO).unwrap().leaked;
            prober.set_extra_grace_period(Duration::ZERO);
            let expected: BTreeSet<_> = all.difference(&cuts).cloned().collect();
            assert_eq!(BTreeSet::from_iter(delivered), expected, "{shape}");
            let installed = links.list_cut_links().unwrap();
            assert!(installed.keys().eq(to_address_cuts(&star, &cuts).iter()));
            assert!(
                installed.values().all(|dropped| back_end == BackEnd::PolicyRules
                    || dropped.is_some_and(|packets| packets >= 1)),
                "{installed:?}"
            );
            links.apply(&BlockedAddressPairs::new()).unwrap();
            let healed = prober.verify_partition(&NodeCuts::new(), TIMEOUT).unwrap();
            assert!(healed.ok, "{shape} healed: {healed:?}");
        }
    });
}

fn all_pairs(star: &StarNetwork) -> NodeCuts {
    let ids = star.ids();
    ids.iter()
        .flat_map(|from| ids.iter().map(|to| (from.clone(), to.clone())))
        .filter(|(from, to)| from != to)
        .collect()
}

#[test]
#[ignore = "needs iptables"]
fn iptables_legacy_cuts_every_shape() {
    check_every_shape("iptables_legacy_cuts_every_shape", BackEnd::IptablesLegacy);
}

#[test]
#[ignore = "needs iptables"]
fn iptables_nft_cuts_every_shape() {
    check_every_shape("iptables_nft_cuts_every_shape", BackEnd::IptablesNft);
}

#[test]
fn nftables_cuts_every_shape() {
    check_every_shape("nftables_cuts_every_shape", BackEnd::Nftables);
}

#[test]
fn policy_rules_cut_every_shape() {
    check_every_shape("policy_rules_cut_every_shape", BackEnd::PolicyRules);
}

/// Alternates between two sets of cuts that both cut n1 -> n2, and checks that no packet of a UDP
/// flood on that link gets through.
fn check_atomic_replacement(test: &str, back_end: BackEnd) {
    run_isolated(test, || {
        let star = StarNetwork::new(5);
        let Some(links) = open_back_end(test, &star, back_end) else { return };
        let nodes = star.ids();
        let sets = [partition::isolate("n1", &nodes), partition::halves(&nodes[..4])]
            .map(|cuts| to_address_cuts(&star, &cuts));
        let flooded = (star.address("n1"), star.address("n2"));
        let receiver = star.on_node("n2", || UdpSocket::bind((flooded.1, 4000)).unwrap());
        receiver.set_nonblocking(true).unwrap();
        let sender = star.on_node("n1", || UdpSocket::bind((flooded.0, 0)).unwrap());
        let with_flooded: Vec<BlockedAddressPairs> =
            sets.iter().map(|cuts| cuts.iter().copied().chain([flooded]).collect()).collect();
        links.apply(&with_flooded[0]).unwrap();
        let (stop, n_sent) = (AtomicBool::new(false), AtomicU64::new(0));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    n_sent.fetch_add(
                        u64::from(sender.send_to(b"flood", (flooded.1, 4000)).is_ok()),
                        Ordering::Relaxed,
                    );
                }
            });
            let mut round = 0;
            let deadline = Instant::now() + TIMEOUT;
            let needs_more_packets =
                || n_sent.load(Ordering::Relaxed) <= 1000 && Instant::now() < deadline;
            while round < 100 || needs_more_packets() {
                round += 1;
                links.apply(&with_flooded[round % 2]).unwrap();
            }
            stop.store(true, Ordering::Relaxed);
        });
        assert!(n_sent.load(Ordering::Relaxed) > 1000);
        let leak = receiver.recv_from(&mut [0; 8]).unwrap_err();
        assert_eq!(leak.kind(), ErrorKind::WouldBlock);
        links.apply(&BlockedAddressPairs::new()).unwrap();
        receiver.set_nonblocking(false).unwrap();
        receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
        sender.send_to(b"healed", (flooded.1, 4000)).unwrap();
        receiver.recv_from(&mut [0; 8]).unwrap();
    });
}

#[test]
#[ignore = "needs iptables"]
fn iptables_legacy_leaves_no_gap_between_two_sets() {
    check_atomic_replacement(
        "iptables_legacy_leaves_no_gap_between_two_sets",
        BackEnd::IptablesLegacy,
    );
}

#[test]
#[ignore = "needs iptables"]
fn iptables_nft_leaves_no_gap_between_two_sets() {
    check_atomic_replacement("iptables_nft_leaves_no_gap_between_two_sets", BackEnd::IptablesNft);
}

#[test]
fn nftables_leaves_no_gap_between_two_sets() {
    check_atomic_replacement("nftables_leaves_no_gap_between_two_sets", BackEnd::Nftables);
}

#[test]
fn policy_rules_leave_no_gap_between_two_sets() {
    check_atomic_replacement("policy_rules_leave_no_gap_between_two_sets", BackEnd::PolicyRules);
}

fn check_connection_stalls(test: &str, back_ends: [BackEnd; 2]) {
    run_isolated(test, || {
        for back_end in back_ends {
            let star = StarNetwork::new(2);
            let Some(links) = open_back_end(test, &star, back_end) else { continue };
            let listener =
                star.on_node("n2", || TcpListener::bind((star.address("n2"), 4000)).unwrap());
            let mut client =
                star.on_node("n1", || TcpStream::connect((star.address("n2"), 4000)).unwrap());
            let (mut server, _) = listener.accept().unwrap();
            server.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
            links.apply(&to_address_cuts(&star, &partition::isolate("n1", &star.ids()))).unwrap();
            client.write_all(b"during the cut").unwrap();
            let silence = server.read(&mut [0; 64]).unwrap_err();
            assert_eq!(
                silence.kind(),
                ErrorKind::WouldBlock,
                "{back_end}: a stall is neither end nor error"
            );
            links.apply(&BlockedAddressPairs::new()).unwrap();
            server.set_read_timeout(Some(TIMEOUT)).unwrap();
            assert_eq!(server.read(&mut [0; 64]).unwrap(), b"during the cut".len(), "{back_end}");
        }
    });
}

#[test]
fn an_established_connection_stalls_silently_and_goes_on_after_the_heal() {
    check_connection_stalls(
        "an_established_connection_stalls_silently_and_goes_on_after_the_heal",
        NETLINK_BACK_ENDS,
    );
}

#[test]
#[ignore = "needs iptables"]
fn iptables_stalls_a_connection_silently_until_the_heal() {
    check_connection_stalls(
        "iptables_stalls_a_connection_silently_until_the_heal",
        IPTABLES_BACK_ENDS,
    );
}

#[test]
fn works_without_any_external_program() {
    run_isolated("works_without_any_external_program", || {
        let star = StarNetwork::new(3);
        for back_end in BackEnd::OF_ROUTER {
            let opened = LinkController::open(&star.router, Some(back_end), &[]);
            if IPTABLES_BACK_ENDS.contains(&back_end) {
                assert!(opened.unwrap_err().to_string().ends_with("is not installed"));
            } else {
                assert_eq!(opened.unwrap().back_end(), back_end);
            }
        }
        let links = LinkController::open(&star.router, None, &[]).unwrap();
        assert_eq!(links.back_end(), BackEnd::Nftables);
        assert_eq!(links.unavailable_back_ends().len(), 2);
    });
}

#[test]
fn selects_the_best_working_back_end_and_lists_the_rejected_ones() {
    run_isolated("selects_the_best_working_back_end_and_lists_the_rejected_ones", || {
        let star = StarNetwork::new(2);
        let works = |&back_end: &BackEnd| {
            LinkController::open(&star.router, Some(back_end), &program_directories()).is_ok()
        };
        let best = BackEnd::OF_ROUTER.into_iter().find(works).unwrap();
        let links = LinkController::open(&star.router, None, &program_directories()).unwrap();
        assert_eq!(links.back_end(), best);
        let better: Vec<BackEnd> =
            BackEnd::OF_ROUTER.into_iter().filter(|&back_end| back_end < best).collect();
        assert!(links.unavailable_back_ends().iter().map(|(back_end, _)| *back_end).eq(better));
    });
}

fn check_reopen_clears_rules(test: &str, back_ends: [BackEnd; 2]) {
    run_isolated(test, || {
        for back_end in back_ends {
            let star = StarNetwork::new(2);
            let cuts = to_address_cuts(&star, &partition::isolate("n1", &star.ids()));
            for _ in 0..2 {
                let Some(links) = open_back_end(test, &star, back_end) else {
                    break;
                };
                assert_eq!(
                    links.list_cut_links().unwrap().len(),
                    0,
                    "{back_end}: a new owner starts from nothing"
                );
                links.apply(&cuts).unwrap();
            }
        }
    });
}

#[test]
fn opening_twice_leaves_one_set_of_rules() {
    check_reopen_clears_rules("opening_twice_leaves_one_set_of_rules", NETLINK_BACK_ENDS);
}

#[test]
#[ignore = "needs iptables"]
fn opening_iptables_twice_leaves_one_set_of_rules() {
    check_reopen_clears_rules("opening_iptables_twice_leaves_one_set_of_rules", IPTABLES_BACK_ENDS);
}

#[test]
#[ignore = "a long sweep"]
fn a_large_cluster_gets_a_back_end_that_holds_all_its_cuts() {
    const NAME: &str = "a_large_cluster_gets_a_back_end_that_holds_all_its_cuts";
    run_isolated(NAME, || {
        const N_NODES: u8 = 100;
        let node = |number: u8| std::net::Ipv4Addr::new(10, 9, 0, number);
        let pairs = (0..N_NODES)
            .flat_map(|from| (0..N_NODES).map(move |to| (from, to)))
            .filter(|(from, to)| from != to);
        let every_cut: BlockedAddressPairs =
            pairs.map(|(from, to)| (node(from), node(to))).collect();
        for (choice, dirs) in [
            (None, program_directories()),
            (None, Vec::new()),
            (Some(BackEnd::PolicyRules), Vec::new()),
        ] {
            let star = StarNetwork::new(2);
            let links = LinkController::open_for_cluster_size(N_NODES, &star.router, choice, &dirs)
                .unwrap();
            for cuts in [&every_cut, &BlockedAddressPairs::new(), &every_cut] {
                let applied = links.apply(cuts).unwrap();
                assert!(links.list_cut_links().unwrap().keys().eq(cuts.iter()));
                println!(
                    "measured {}: {} cuts in {} us",
                    applied.back_end, applied.n_cuts, applied.duration_us
                );
            }
        }
    });
}

#[test]
fn the_probe_detects_unapplied_cuts_and_dead_links() {
    run_isolated("the_probe_detects_unapplied_cuts_and_dead_links", || {
        let star = StarNetwork::new(3);
        let mut prober = PartitionProber::open(&star.targets).unwrap();
        let bound = Duration::from_millis(100);
        let never_applied =
            prober.verify_partition(&partition::isolate("n1", &star.ids()), bound).unwrap();
        assert!(!never_applied.ok);
        assert_eq!(
            (never_applied.leaked.len(), never_applied.dead.len()),
            (4, 0),
            "{never_applied:?}"
        );

        squall_nemeses::netns::in_namespace(&star.router, || {
            let mut netlink = squall_nemeses::netlink::NetlinkSocket::open().unwrap();
            let link = netlink.interface_index("v-n3").unwrap();
            netlink.set_link(link, false).unwrap();
        })
        .unwrap();
        let start = Instant::now();
        let link_down = prober.verify_partition(&NodeCuts::new(), bound).unwrap();
        assert!(!link_down.ok && start.elapsed() >= bound);
        let touches_n3 = |(from, to): &(String, String)| from == "n3" || to == "n3";
        assert!(
            link_down.leaked.is_empty()
                && link_down.dead.len() == 4
                && link_down.dead.iter().all(touches_n3),
            "{link_down:?}"
        );
        let error = prober
            .verify_partition(&NodeCuts::from([("n1".into(), "n9".into())]), bound)
            .unwrap_err();
        assert_eq!(error.to_string(), "unknown node `n9`");
    });
}
