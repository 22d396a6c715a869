//! Tests of the NAT load balancer: connection spreading, conntrack flushes and port exhaustion.
//! Each fault is injected, verified by a probe and healed.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "part of tests, though outside a #[test]"
)]

mod support;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use squall_nemeses::balancer::{
    BalancerConfig, BalancerFaultState, BalancerProbe, LoadBalancer, N_PORTS,
};
use squall_nemeses::link_control::LinkController;
use squall_nemeses::netlink::NetlinkSocket;
use squall_nemeses::netlink::wire::NetlinkMessage;
use squall_nemeses::{netns, program_directories};
use support::{StarNetwork, run_isolated, skip};

const TIMEOUT: Duration = Duration::from_secs(10);
const VIP: Ipv4Addr = Ipv4Addr::new(10, 9, 255, 2);
const NO_REFILL: fn() -> squall_nemeses::Result<()> = || Ok(());
const HEALTHY: BalancerFaultState = BalancerFaultState { flushes: 0, no_ports: false };

fn with_balancer(test: &str, body: impl FnOnce(&LoadBalancer, &BalancerProbe)) {
    with_balancer_and_star(test, |_, balancer, probe| body(balancer, probe));
}

/// Runs `body` on a star of three nodes behind a load balancer. A fourth node acts as the clients.
fn with_balancer_and_star(
    test: &str,
    body: impl FnOnce(&StarNetwork, &LoadBalancer, &BalancerProbe),
) {
    run_isolated(test, || {
        let star = StarNetwork::new(4);
        let (nodes, clients) = star.targets.split_at(3);
        let setup = BalancerConfig {
            router: star.router.try_clone().unwrap(),
            address: VIP,
            port: 7000,
            nodes: nodes.iter().map(|node| (node.id.clone(), node.address)).collect(),
        };
        match LoadBalancer::open(setup, &program_directories()) {
            Err(error) => skip(test, &error.to_string()),
            Ok(balancer) => {
                let probe = BalancerProbe::open(clients[0].clone(), nodes, VIP).unwrap();
                body(&star, &balancer, &probe);
            }
        }
    });
}

#[test]
#[ignore = "needs iptables"]
fn closed_connections_release_their_ports() {
    with_balancer("closed_connections_release_their_ports", |_, probe| {
        // Open more connections than the three nodes have ports in total.
        let n = 4 * usize::from(N_PORTS);
        for _ in 0..n {
            assert!(probe.open_connection(TIMEOUT).unwrap().is_some());
        }
    });
}

#[test]
#[ignore = "needs iptables"]
fn connections_go_to_every_node_in_turn() {
    with_balancer("connections_go_to_every_node_in_turn", |_, probe| {
        let mut reached = BTreeSet::new();
        for _ in 0..9 {
            let connection = probe.open_connection(TIMEOUT).unwrap().unwrap();
            reached.insert(connection.server.local_addr().unwrap().ip());
        }
        assert_eq!(reached.len(), 3);
    });
}

#[test]
#[ignore = "needs iptables"]
fn clients_reach_the_nodes_that_serve_and_no_others() {
    let test = "clients_reach_the_nodes_that_serve_and_no_others";
    with_balancer_and_star(test, |star, balancer, _| {
        // Each node responds on its port with its own name.
        let listeners: Vec<_> = star.targets[..3]
            .iter()
            .map(|node| {
                let listen = || std::net::TcpListener::bind((node.address, 7000)).unwrap();
                let namespace = netns::open(&node.namespace).unwrap();
                (node.id.clone(), netns::in_namespace(&namespace, listen).unwrap())
            })
            .collect();
        for (id, listener) in listeners {
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let _ = std::io::Write::write_all(&mut &stream, id.as_bytes());
                }
            });
        }
        let reached = |nodes: &[&str]| -> std::collections::BTreeSet<String> {
            balancer.set_backends(nodes.iter().copied(), &program_directories()).unwrap();
            let request_name = || {
                let at = std::net::SocketAddr::from((VIP, 7000));
                let mut stream = std::net::TcpStream::connect_timeout(&at, TIMEOUT).ok()?;
                let mut response = String::new();
                std::io::Read::read_to_string(&mut stream, &mut response).ok()?;
                Some(response)
            };
            let clients = netns::open(&star.targets[3].namespace).unwrap();
            (0..9).filter_map(|_| netns::in_namespace(&clients, request_name).unwrap()).collect()
        };
        let ids: Vec<&str> = star.targets[..3].iter().map(|node| node.id.as_str()).collect();
        assert_eq!(reached(&ids).len(), 3);
        assert_eq!(reached(&ids[1..2]).into_iter().collect::<Vec<_>>(), [ids[1]]);
        assert!(reached(&[]).is_empty(), "without a node it refuses");
        assert_eq!(reached(&ids).len(), 3);
    });
}

#[test]
#[ignore = "needs iptables"]
fn a_flush_resets_established_connections_and_admits_new_ones() {
    with_balancer(
        "a_flush_resets_established_connections_and_admits_new_ones",
        |balancer, probe| {
            let flushed = BalancerFaultState { flushes: 1, ..HEALTHY };
            for (before, now) in
                [(HEALTHY, flushed), (flushed, BalancerFaultState { flushes: 2, ..HEALTHY })]
            {
                let established = probe.open_connection(TIMEOUT).unwrap();
                assert!(established.is_some());
                balancer.apply(now).unwrap();
                let report = probe
                    .verify_fault_state_change((before, now), established, TIMEOUT, NO_REFILL)
                    .unwrap();
                assert!(report.ok && report.seen.len() == 2, "{report:?}");
            }
            balancer.apply(HEALTHY).unwrap();
            let established = probe.open_connection(TIMEOUT).unwrap();
            let report = probe
                .verify_fault_state_change((flushed, HEALTHY), established, TIMEOUT, NO_REFILL)
                .unwrap();
            assert!(report.ok, "{report:?}");
        },
    );
}

#[test]
#[ignore = "needs iptables"]
fn port_exhaustion_blocks_only_new_connections_until_the_heal() {
    let test = "port_exhaustion_blocks_only_new_connections_until_the_heal";
    with_balancer(test, |balancer, probe| {
        let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
        let established = probe.open_connection(TIMEOUT).unwrap();
        assert!(established.is_some());
        let done = balancer.apply(exhausted).unwrap();
        assert_eq!(
            done.n_flows,
            3 * 2 * usize::from(N_PORTS) - 1,
            "every port of every node, for its clients and for probes, but the one in use"
        );
        let report = probe
            .verify_fault_state_change((HEALTHY, exhausted), established, TIMEOUT, NO_REFILL)
            .unwrap();
        assert!(report.ok && report.seen.len() == 2, "{report:?}");
        balancer.apply(HEALTHY).unwrap();
        let report = probe
            .verify_fault_state_change((exhausted, HEALTHY), None, TIMEOUT, NO_REFILL)
            .unwrap();
        assert!(report.ok, "{report:?}");
    });
}

#[test]
#[ignore = "needs iptables"]
fn a_flush_under_exhaustion_leaves_the_ports_used_up() {
    with_balancer("a_flush_under_exhaustion_leaves_the_ports_used_up", |balancer, probe| {
        let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
        balancer.apply(exhausted).unwrap();
        let both = BalancerFaultState { flushes: 1, no_ports: true };
        balancer.apply(both).unwrap();
        assert!(
            probe
                .verify_fault_state_change((exhausted, both), None, TIMEOUT, NO_REFILL)
                .unwrap()
                .ok
        );
    });
}

#[test]
#[ignore = "needs iptables"]
fn a_released_port_is_exhausted_again() {
    with_balancer("a_released_port_is_exhausted_again", |balancer, probe| {
        let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
        let n_refills = std::cell::Cell::new(0);
        let refill = || {
            n_refills.set(n_refills.get() + 1);
            balancer.apply(exhausted).map(drop)
        };
        // All ports are still free when the probe starts.
        let report =
            probe.verify_fault_state_change((exhausted, exhausted), None, TIMEOUT, refill).unwrap();
        assert!(report.ok, "{report:?}");
        assert!(n_refills.get() > 0, "it saw a connection let through");
    });
}

#[test]
#[ignore = "needs iptables"]
fn the_probe_does_not_confirm_a_fault_that_was_not_injected() {
    with_balancer("the_probe_does_not_confirm_a_fault_that_was_not_injected", |_, probe| {
        const SHORT: Duration = Duration::from_millis(400);
        let flushed = BalancerFaultState { flushes: 1, ..HEALTHY };
        let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
        for now in [flushed, exhausted] {
            let established = probe.open_connection(TIMEOUT).unwrap();
            let report = probe
                .verify_fault_state_change((HEALTHY, now), established, SHORT, NO_REFILL)
                .unwrap();
            assert!(!report.ok, "nothing was done: {report:?}");
        }
    });
}

#[test]
#[ignore = "needs iptables"]
fn the_probe_does_not_confirm_a_heal_that_did_not_happen() {
    // A separate test, with a fresh balancer: an earlier connection would release its port.
    with_balancer("the_probe_does_not_confirm_a_heal_that_did_not_happen", |balancer, probe| {
        const SHORT: Duration = Duration::from_millis(400);
        let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
        balancer.apply(exhausted).unwrap();
        let report =
            probe.verify_fault_state_change((exhausted, HEALTHY), None, SHORT, NO_REFILL).unwrap();
        assert!(!report.ok, "nothing was healed: {report:?}");
    });
}

/// Cuts the links from the clients to the first `n` nodes.
fn cut_clients_from_nodes(star: &StarNetwork, n: usize) -> LinkController {
    let links = LinkController::open(&star.router, None, &program_directories()).unwrap();
    let cuts = star.targets[..n].iter().map(|node| (star.targets[3].address, node.address));
    links.apply(&cuts.collect()).unwrap();
    links
}

#[test]
#[ignore = "needs iptables"]
fn one_reachable_node_is_enough_to_verify_a_balancer_fault() {
    with_balancer_and_star(
        "one_reachable_node_is_enough_to_verify_a_balancer_fault",
        |star, balancer, probe| {
            let _links = cut_clients_from_nodes(star, 2);
            let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
            let flushed = BalancerFaultState { flushes: 1, ..HEALTHY };
            let bound = probe.worst_case_connect_timeout();
            let changes = [
                (HEALTHY, flushed),
                (flushed, HEALTHY),
                (HEALTHY, exhausted),
                (exhausted, HEALTHY),
            ];
            // Repeat, so that the result does not depend on which node the round robin picks first.
            for (before, now) in std::iter::repeat_n(changes, 3).flatten() {
                let established =
                    if before.no_ports { None } else { probe.open_connection(bound).unwrap() };
                assert!(established.is_some() || before.no_ports);
                balancer.apply(now).unwrap();
                let report = probe
                    .verify_fault_state_change((before, now), established, bound, NO_REFILL)
                    .unwrap();
                assert!(report.ok, "{before:?} to {now:?}: {report:?}");
            }
            for _ in 0..3 {
                assert!(!probe.prove_exhausted().unwrap().ok, "one node can be had");
            }
        },
    );
}

#[test]
#[ignore = "needs iptables"]
fn the_conntrack_table_shows_exhaustion_when_every_node_is_cut_off() {
    with_balancer_and_star(
        "the_conntrack_table_shows_exhaustion_when_every_node_is_cut_off",
        |star, balancer, _| {
            let _links = cut_clients_from_nodes(star, 3);
            let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
            for (now, other) in [(HEALTHY, exhausted), (exhausted, HEALTHY), (HEALTHY, exhausted)] {
                balancer.apply(now).unwrap();
                let (actual, opposite) =
                    (balancer.verify_table(now).unwrap(), balancer.verify_table(other).unwrap());
                assert!(actual.ok && !opposite.ok, "{now:?}: {actual:?}, {opposite:?}");
            }
        },
    );
}

#[test]
#[ignore = "needs iptables"]
fn ports_released_by_established_connections_are_exhausted_again() {
    with_balancer(
        "ports_released_by_established_connections_are_exhausted_again",
        |balancer, probe| {
            const N_ESTABLISHED: usize = 6;
            let established: Vec<_> = (0..N_ESTABLISHED)
                .map(|_| probe.open_connection(TIMEOUT).unwrap().unwrap())
                .collect();
            let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
            let all = 3 * 2 * usize::from(N_PORTS);
            assert_eq!(balancer.apply(exhausted).unwrap().n_flows, all - established.len());
            assert!(probe.prove_exhausted().unwrap().ok);
            assert_eq!(balancer.reoccupy_ports().unwrap(), 0, "they are in use");
            drop(established);
            let deadline = Instant::now() + TIMEOUT;
            let mut n_back = 0;
            while n_back < N_ESTABLISHED {
                assert!(Instant::now() < deadline, "only {n_back} came back");
                n_back += balancer.reoccupy_ports().unwrap();
            }
            assert!(balancer.verify_table(exhausted).unwrap().ok);
            for probe in [Some(probe), None] {
                let still = balancer.verify_ports_still_exhausted(probe).unwrap();
                assert!(
                    still.ok && still.seen.last().unwrap().seen == N_ESTABLISHED as u64,
                    "{still:?}"
                );
            }
            balancer.apply(HEALTHY).unwrap();
            balancer.reoccupy_ports().unwrap();
            assert!(
                balancer.verify_table(HEALTHY).unwrap().ok,
                "nothing is used up after the heal"
            );
        },
    );
}

#[test]
#[ignore = "needs iptables"]
fn an_external_flush_is_detected_as_the_end_of_port_exhaustion() {
    with_balancer_and_star(
        "an_external_flush_is_detected_as_the_end_of_port_exhaustion",
        |star, balancer, probe| {
            let exhausted = BalancerFaultState { no_ports: true, ..HEALTHY };
            for probe in [Some(probe), None] {
                balancer.apply(exhausted).unwrap();
                assert!(balancer.verify_ports_still_exhausted(probe).unwrap().ok);
                // IPCTNL_MSG_CT_DELETE without a filter simulates another program flushing the
                // table.
                let flush = NetlinkMessage::new((1 << 8) | 2, 0).append_struct(&[2, 0, 0, 0]);
                let flushed = netns::in_namespace(&star.router, || {
                    NetlinkSocket::open_netfilter()?.request("flush the flow table", flush)
                });
                flushed.unwrap().unwrap();
                let still = balancer.verify_ports_still_exhausted(probe).unwrap();
                assert!(!still.ok, "{still:?}");
                balancer.apply(HEALTHY).unwrap();
            }
        },
    );
}
